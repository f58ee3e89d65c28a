//! Carries out the [check for several servers](crate::protocol::nodes::address_check) behind one
//! address, for a client and for `doctor`.
//!
//! It has a resolver and connections of its own, so it cannot affect the node's last address or
//! back-off.
//!
//! Each connection of the check sends the login and two commands, and `QUIT` if few are free.

use std::net::SocketAddr;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{join, join_all};
use redis::aio::MultiplexedConnection;
use redis::{Cmd, RedisResult};
use tokio::time::timeout;

use super::address::Address;
use super::connect::dns::Resolver;
use super::connect::open_brief;
use super::names;
use super::probe::info::Info;
use super::probe::pruning::prune;
use super::probe::reading::{MarkerValue, read_marker};
use super::probe::{dated_field, marker};
use super::query::{Response, command, query_some, query_some_unproven};
use super::settings::Settings;
use crate::config::ConnectionOptions;
use crate::protocol::lock::message::NodeFault;
use crate::protocol::nodes::address_check::{
    CONNECTIONS, CheckResult, FIRST_SAMPLES, Pace, Sample, Servers,
};
use crate::protocol::nodes::restart::Id;

/// A new connection of a client's check may take this many round trips, or this long.
const ROUND_TRIPS_PER_SAMPLE: u32 = 8;
const TIME_PER_SAMPLE: Duration = Duration::from_secs(1);

/// Checks the address of an `established` connection for a client, and stores a pass on the server.
/// The samples take about `limit` at most.
pub(super) async fn run(
    settings: &Settings,
    login: &Address,
    established: &MultiplexedConnection,
    limit: Duration,
) -> CheckResult {
    let Settings { node, node_table, prefix, .. } = settings;
    let round_trip = node_table.round_trip(*node).smoothed().unwrap_or_default();
    let sampler = Sampler {
        options: &settings.connection,
        login,
        prefix,
        timeout: (ROUND_TRIPS_PER_SAMPLE * round_trip).max(TIME_PER_SAMPLE).min(limit / 2),
    };
    let on_established = async || {
        timeout(settings.stall_timeout(), sampler.on_established(established)).await.ok()?
    };

    let first = timeout(settings.stall_timeout(), sampler.begin(established)).await;
    let Ok(Some((own, pace))) = first else { return CheckResult::Unclear };
    let mut others = Vec::new();
    let _ = timeout(limit, sampler.on_new_connections(established, own, pace, &mut others)).await;
    let now = if own.compare(&others) == Servers::One { None } else { on_established().await };
    let verdict = own.judge(&others, now);

    if let CheckResult::Passed { is_thorough } = verdict {
        let record = record_pass(settings, login, established, is_thorough);
        // Without this record, the next client checks again.
        let _ = timeout(limit.max(settings.stall_timeout()), record).await;
    }
    let address = login.name();
    tracing::debug!(%node, %address, ?verdict, "checked this address for several servers");
    verdict
}

/// Stores a thorough check's pass for later clients, and makes room for further ones.
async fn record_pass(
    settings: &Settings,
    login: &Address,
    connection: &MultiplexedConnection,
    is_thorough: bool,
) {
    let Settings { node, node_table, prefix, clock, .. } = settings;
    let run = node_table.server_info(*node).run_id.unwrap_or_default();
    let field = dated_field::alone(login);
    let time = node_table.time(*node, clock.now()).filter(|_| is_thorough);
    let pass = time.map(|time| dated_field::set(prefix, &field, &run, time));
    let _ = join(query_some(connection, [pass]), prune(connection, settings, [&run, &field])).await;
}

/// Whether the address of an `established` connection also leads to another server of any kind.
/// `None` if that could not be checked.
pub(crate) async fn diagnose_address(
    sampler: Sampler<'_>,
    established: &MultiplexedConnection,
) -> Option<bool> {
    let (own, pace) =
        sampler.begin(established).await.filter(|(own, _)| own.identifies_server())?;
    let mut others = Vec::new();
    sampler.on_new_connections(established, own, pace, &mut others).await;
    if others.is_empty() {
        return None;
    }

    let found = match own.compare(&others) {
        Servers::One => Servers::One,
        found => own.verify(found, sampler.on_established(established).await),
    };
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

/// Why a new connection has given no sample.
enum NoSample {
    ServerFull,
    Failed,
    TimedOut,
}

impl Sampler<'_> {
    /// Takes the established connection's sample, and finds out how many more its server can bear.
    async fn begin(&self, established: &MultiplexedConnection) -> Option<(Sample, Pace)> {
        let [marker, info] = self.commands();
        let commands = [marker, info, Some(command!("INFO", "clients"))];
        let [marker, info, clients] = query_some(established, commands).await.ok()?;

        let free = Info::of(&clients?, self.login).free_connections();
        Some((self.read([marker, info])?, Pace::for_free_connections(free)))
    }

    /// Takes all samples of new connections. A small server gets the first ones more slowly.
    async fn on_new_connections(
        &self,
        established: &MultiplexedConnection,
        own: Sample,
        pace: Pace,
        samples: &mut Vec<Sample>,
    ) {
        let mut targets = self.targets().await;
        if pace == Pace::Concurrent {
            return self.take(CONNECTIONS, pace, &mut targets, samples).await;
        }

        let before = self.load(established).await;
        self.take(FIRST_SAMPLES, pace, &mut targets, samples).await;
        let after = self.load(established).await;

        let counts = before.accepted_connections.zip(after.accepted_connections);
        let accepted = counts.map(|(before, after)| after.saturating_sub(before));
        let own_samples = samples.iter().filter(|sample| **sample == own).count();
        let pace = Pace::after_first_samples(after.free_connections(), accepted, own_samples);
        self.take(CONNECTIONS - FIRST_SAMPLES, pace, &mut targets, samples).await;
    }

    /// What the server tells of its connections.
    async fn load(&self, established: &MultiplexedConnection) -> Info {
        let sections = ["clients", "stats"].map(|section| Some(command!("INFO", section)));
        let responses = query_some(established, sections).await.unwrap_or_default();
        Info::of(responses.iter().flatten().flatten(), self.login)
    }

    /// Connects to each of the host's IP addresses in turn. If they raced, as for a regular
    /// connection, the same one could win each time.
    async fn take(
        &self,
        mut left: usize,
        mut pace: Pace,
        targets: &mut Vec<Option<SocketAddr>>,
        samples: &mut Vec<Sample>,
    ) {
        while left > 0 && !targets.is_empty() {
            let count = left.min(pace.connections_at_once());
            let round: Vec<_> = targets.iter().copied().cycle().take(count).collect();
            let next = round.len() % targets.len();
            targets.rotate_left(next);
            left -= round.len();

            let results =
                join_all(round.iter().map(|target| self.on_new_connection(*target, pace))).await;
            for (target, result) in round.iter().zip(results) {
                match result {
                    Ok(sample) => samples.push(sample),
                    // The check goes on, since a balancer's other servers may have room.
                    Err(NoSample::ServerFull) => pace = Pace::SERIAL,
                    // A balancer may give the next connection to a server that works.
                    Err(NoSample::Failed) if **targets == [*target] => {}
                    // Leave the tries to the other addresses. One without a route would take as
                    // long each time.
                    Err(_) => {
                        targets.retain(|other| other != target);
                        left += 1;
                    }
                }
            }
        }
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
        pace: Pace,
    ) -> Result<Sample, NoSample> {
        match timeout(self.timeout, self.query_new_connection(target, pace).boxed()).await {
            Ok(Ok(responses)) => self.read(responses).ok_or(NoSample::Failed),
            Ok(Err(error)) if NodeFault::of_error(&error) == NodeFault::TooManyClients => {
                Err(NoSample::ServerFull)
            }
            Ok(Err(_)) => Err(NoSample::Failed),
            Err(_) => Err(NoSample::TimedOut),
        }
    }

    async fn query_new_connection(
        &self,
        target: Option<SocketAddr>,
        pace: Pace,
    ) -> RedisResult<[Option<Response>; 2]> {
        let mut brief = open_brief(self.options, self.login, target.as_slice()).await?;

        // If the client closed the connection, the server could see the next one first.
        let quit = (pace != Pace::Concurrent).then(|| command!("QUIT"));
        let [marker, info] = self.commands();
        let query = query_some_unproven(&brief.connection, [marker, info, quit]);
        let responses = brief.io.run(query).await;
        let [marker, info, _] = responses.map_err(|error| brief.first_error.explain(error))?;
        Ok([marker, info])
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
