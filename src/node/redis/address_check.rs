//! Carries out the [check for several servers](crate::protocol::nodes::address_check) behind one
//! address, for a client and for `doctor`.
//!
//! It has a resolver and connections of its own, and writes to no state of the node. So it cannot
//! affect the last address, the back-off or a vote.
//!
//! Each connection of the check sends the login and two commands.

use std::convert::Infallible;
use std::future::pending;
use std::net::SocketAddr;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use redis::Cmd;
use redis::aio::MultiplexedConnection;
use tokio::time::error::Elapsed;
use tokio::time::{sleep, timeout};

use super::address::Address;
use super::connect::dns::Resolver;
use super::connect::open_brief;
use super::handshake::Link;
use super::names;
use super::probe::info::Info;
use super::probe::marker;
use super::probe::reading::{MarkerValue, read_marker};
use super::query::{Response, command, query_some, query_some_unproven};
use super::settings::Settings;
use crate::config::{ConnectionOptions, LONGEST_CONNECT};
use crate::hazard::{Hazard, Lasting};
use crate::protocol::nodes::address_check::{CheckPolicy, Effort, START_AFTER, Sample, Servers};
use crate::protocol::nodes::restart::Id;

/// The checks of one node, across its connections.
pub(super) struct AddressCheck {
    policy: CheckPolicy,
    hazard: Lasting,
}

impl AddressCheck {
    pub(super) fn new() -> Self {
        Self { policy: CheckPolicy::default(), hazard: Lasting::absent(Hazard::SeveralServers) }
    }

    /// The check of one connection, to run beside its session and to drop with it.
    pub(super) fn beside<'a>(
        &'a mut self,
        settings: &'a Settings,
        link: &Link,
    ) -> BoxFuture<'a, Infallible> {
        // A group has several servers on purpose, and its confirmation tells them apart.
        if !settings.connection.checks_address || link.address.topology().is_group() {
            return pending().boxed();
        }

        let established = link.connected.connection.clone();
        let login = link.address.clone();
        Box::pin(async move {
            sleep(START_AFTER).await;
            self.run(settings, &established, &login).boxed().await;
            pending().await
        })
    }

    async fn run(
        &mut self,
        settings: &Settings,
        established: &MultiplexedConnection,
        login: &Address,
    ) {
        let known = settings.node_table.server_info(settings.node);
        let Some(marker) = known.marker else { return };
        if !self.policy.begin(Id::of(&marker), self.hazard.is_present()) {
            return;
        }

        let own = Sample {
            marker: marker::seen(&MarkerValue::Found(marker)),
            role: known.role,
            replication: known.replication.map(|id| Id::of(id.as_bytes())),
        };
        let sampler = Sampler {
            options: &settings.connection,
            login,
            prefix: &settings.prefix,
            timeout: settings.connect_timeout.unwrap_or(LONGEST_CONNECT),
        };
        let Some(found) = sampler.compare(own, established, Effort::CLIENT).await else { return };

        if found == Servers::Independent {
            self.hazard.raise(
                settings.details(),
                "this address leads to several independent servers, and each can grant the same \
                 lock: give every server its own address, and list them all",
            );
        } else {
            self.hazard.clear();
        }
        let (node, address) = (settings.node, login.name());
        tracing::debug!(%node, %address, ?found, "checked this address for several servers");
    }
}

/// Whether the address of an `established` connection also leads to another server of any kind.
/// `None` if that could not be checked.
pub(crate) async fn diagnose_address(
    sampler: Sampler<'_>,
    established: &MultiplexedConnection,
) -> Option<bool> {
    let own = sampler.on_established(established).await.filter(Sample::identifies_server)?;
    let found = sampler.compare(own, established, Effort::DOCTOR).await?;
    Some(found != Servers::One)
}

/// Takes the samples of one address.
pub(crate) struct Sampler<'a> {
    pub(crate) options: &'a ConnectionOptions,
    /// The address, with the credentials that its server has accepted.
    pub(crate) login: &'a Address,
    pub(crate) prefix: &'a [u8],
    /// The limit for the lookup, and for each new connection.
    pub(crate) timeout: Duration,
}

impl Sampler<'_> {
    /// Returns `None` if no new connection has given a sample.
    async fn compare(
        &self,
        own: Sample,
        established: &MultiplexedConnection,
        effort: Effort,
    ) -> Option<Servers> {
        let others = self.on_new_connections(effort).await;
        if others.is_empty() {
            return None;
        }

        match own.compare(&others) {
            Servers::One => Some(Servers::One),
            found => Some(own.verify(found, self.on_established(established).await)),
        }
    }

    /// Connects to each of the host's IP addresses in turn. If they raced, as for a regular
    /// connection, the same one could win each time.
    async fn on_new_connections(&self, effort: Effort) -> Vec<Sample> {
        let mut targets = self.targets().await;
        let mut samples = Vec::new();
        let mut left = effort.connections;

        while left > 0 && !targets.is_empty() {
            let round: Vec<_> =
                targets.iter().copied().cycle().take(left.min(effort.at_once)).collect();
            let next = round.len() % targets.len();
            targets.rotate_left(next);
            left -= round.len();

            let results =
                join_all(round.iter().map(|target| self.on_new_connection(*target))).await;
            for (target, result) in round.iter().zip(results) {
                match result {
                    Ok(sample) => samples.extend(sample),
                    // Each further try of an address without a route would take as long.
                    Err(_) => targets.retain(|other| other != target),
                }
            }
        }
        samples
    }

    /// The host's IP addresses, or one `None` for a Unix socket.
    async fn targets(&self) -> Vec<Option<SocketAddr>> {
        let Some(name) = self.login.endpoint() else { return vec![None] };
        match timeout(self.timeout, Resolver::default().resolve(&name).boxed()).await {
            Ok(Ok(addresses)) => addresses.into_iter().map(Some).collect(),
            _ => Vec::new(),
        }
    }

    async fn on_new_connection(
        &self,
        target: Option<SocketAddr>,
    ) -> Result<Option<Sample>, Elapsed> {
        let sample = async {
            let mut brief = open_brief(self.options, self.login, target.as_slice()).await.ok()?;
            let query = query_some_unproven(&brief.connection, self.commands());
            self.read(brief.io.run(query).await.ok()?)
        };
        timeout(self.timeout, sample.boxed()).await
    }

    async fn on_established(&self, connection: &MultiplexedConnection) -> Option<Sample> {
        self.read(query_some(connection, self.commands()).await.ok()?)
    }

    fn commands(&self) -> [Option<Cmd>; 2] {
        [Some(command!("GET", names::marker(self.prefix))), Some(command!("INFO", "replication"))]
    }

    fn read(&self, [marker, info]: [Option<Response>; 2]) -> Option<Sample> {
        let info = Info::of(&info?, self.login);
        Some(Sample {
            marker: marker::seen(&read_marker(marker?).unwrap_or(MarkerValue::Unread)),
            role: info.role,
            replication: info.replication.map(|id| Id::of(id.as_bytes())),
        })
    }
}
