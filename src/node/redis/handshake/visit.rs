//! Performs the steps of a connection attempt on one server, and reports each result as an
//! [`Event`]. It repeats nothing.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use redis::{AsyncConnectionConfig, ProtocolVersion};

use super::exchange::{self, Negotiated, check_role, read_info};
use super::pushes::{Pushes, Subscription};
use crate::hazard::{Details, Hazard};
use crate::node::redis::address::Address;
use crate::node::redis::connect::bounds::Unread;
use crate::node::redis::connect::{Connected, Dialer, open_brief};
use crate::node::redis::failure::{Aborted, is_dropped, lacks_select, setback};
use crate::node::redis::group::discovery::{Locator, Named, members};
use crate::node::redis::group::seed::{Server, redirect};
use crate::node::redis::group::watch::Discovered;
use crate::node::redis::probe::findings::Findings;
use crate::node::redis::settings::Settings;
use crate::protocol::lock::message::{NodeFault, ServerMessage};
use crate::protocol::nodes::attempt::{Attempt, Event, Location, Setback, Step, Target};
use crate::protocol::nodes::last_address::Sighting;
use crate::protocol::nodes::reconnect::{Failed, Failure};
use crate::protocol::nodes::restart::Id;

/// A connection that is ready for requests.
pub(crate) struct Link {
    pub(crate) connected: Connected,
    /// The address with the credentials used on this connection, which must be masked in all
    /// output.
    pub(crate) address: Address,
    pub(crate) unread: Arc<Unread>,
    /// `None` with RESP2.
    pub(crate) pushes: Option<Arc<Pushes>>,
    pub(crate) negotiated: Negotiated,
    pub(crate) discovered: Option<Discovered>,
}

/// The result of a step on the server.
type Performed = Result<Event, Aborted>;

/// The part of an attempt that concerns one destination.
pub(super) struct Visit<'a> {
    settings: &'a Settings,
    locator: Option<&'a Arc<Locator>>,
    /// Whether the node has had no connection yet.
    is_first: bool,
    /// The primary, once a group's seeds have named it.
    named: Option<Named>,
    /// The cluster node IDs that the server has reported on this connection. Empty until the
    /// handshake.
    members: Vec<Id>,
    pub(super) unread: Arc<Unread>,
    /// The progress of `unread` at the start of the last dial.
    dialed_at: usize,
    pushes: Option<Arc<Pushes>>,
    /// The result of a dial.
    connected: Option<Connected>,
    /// The result of the handshake.
    pub(super) link: Option<Link>,
}

impl<'a> Visit<'a> {
    pub(super) fn new(
        settings: &'a Settings,
        locator: Option<&'a Arc<Locator>>,
        is_first: bool,
    ) -> Self {
        let (named, members, unread, dialed_at, pushes, connected, link) = Default::default();
        Self {
            settings,
            locator,
            is_first,
            named,
            members,
            unread,
            dialed_at,
            pushes,
            connected,
            link,
        }
    }

    /// The destination's address, with the credentials of `login`.
    pub(super) fn address(&self, login: &Address) -> Address {
        self.named.as_ref().map_or_else(|| login.clone(), |named| login.at(&named.server.endpoint))
    }

    /// Performs the attempt's step with this login.
    pub(super) async fn perform(
        &mut self,
        attempt: &Attempt<'_>,
        login: &Address,
        is_lookup_running: bool,
        dialer: &mut Dialer,
        findings: &mut Findings,
    ) -> Event {
        let result = match attempt.step() {
            Step::Find => Ok(self.find(login, is_lookup_running).boxed().await),
            Step::LookUp => pending().await,
            Step::Dial => self.dial(dialer, login, attempt.target()).boxed().await,
            Step::Greet => self.greet(findings, login, attempt.target()).boxed().await,
        };
        result.unwrap_or_else(|aborted| self.failed(aborted, login))
    }

    /// Begins the visit of the next destination.
    async fn find(&mut self, login: &Address, is_lookup_running: bool) -> Event {
        *self = Self::new(self.settings, self.locator, self.is_first);
        match (self.locator, login.endpoint()) {
            (Some(locator), _) => match locator.primary(self.settings, login).await {
                Ok(named) => self.named.insert(named).server.found(is_lookup_running),
                Err(failed) => Event::Failed(Setback::Other, failed),
            },
            (None, Some(endpoint)) => Server::new(endpoint).found(is_lookup_running),
            (None, None) => Event::Found(login.name().clone(), Location::Known(Vec::new())),
        }
    }

    /// Resolves if the visit stalls. It also keeps asking a group's seeds, or a frozen primary
    /// would delay the failover by a whole timeout. They may be out of date, so their word counts
    /// only while the visit makes no progress.
    pub(super) fn interruption(&self, login: &Address) -> impl Future<Output = Event> + use<'a> {
        let Self { settings, locator, .. } = *self;
        let (named, unread, login) = (self.named.clone(), self.unread.clone(), login.clone());
        async move {
            let replaced = async {
                let (Some(locator), Some(named)) = (locator, named) else { return pending().await };
                loop {
                    let progress = unread.progress();
                    let successor = locator.successor(settings, &login, &named.server).await;
                    if unread.progress() == progress {
                        return locator.redirect_to(successor);
                    }
                }
            };
            tokio::select! {
                biased;
                limit = stalled(settings, &unread) => Event::Stalled(limit),
                () = replaced => Event::Replaced,
            }
        }
    }

    async fn dial(&mut self, dialer: &mut Dialer, login: &Address, target: &Target) -> Performed {
        let options = &self.settings.connection;
        self.connected = None;
        self.members.clear();
        self.dialed_at = self.unread.progress();
        self.pushes = target.hello_error.is_none().then(Arc::default);

        let protocol =
            if self.pushes.is_some() { ProtocolVersion::RESP3 } else { ProtocolVersion::RESP2 };
        let config = config(self.settings, self.pushes.as_ref());
        let info = login.with_protocol(protocol);
        let opened =
            dialer.open(options, info, &target.addresses, config, &self.unread).boxed().await;

        // A Sentinel rejects `SELECT`, which ends the attempt before the handshake's check of the
        // role.
        if !target.requires_run_id() && opened.as_ref().is_err_and(lacks_select) {
            let (user, password) = login.credentials();
            let mut brief =
                open_brief(options, &login.with_login(user, password), &target.addresses).await?;
            let info = brief.io.run(read_info(&brief.connection, "server", login)).await?;
            brief.io.run(check_role(&brief.connection, self.settings, login, &info)).await?;
        }

        let Connected { connection, io, .. } = self.connected.insert(opened?);
        if !target.requires_run_id() {
            return Ok(Event::Opened);
        }
        let run = io.run(read_info(connection, "server", login)).await?.run();
        let sighting = run.map_or(Sighting::Unidentified, Sighting::Identified);
        Ok(Event::Sighted(target.addresses.iter().map(|address| (*address, sighting)).collect()))
    }

    async fn greet(
        &mut self,
        findings: &mut Findings,
        login: &Address,
        target: &Target,
    ) -> Performed {
        let Some(mut connected) = self.connected.take() else { return pending().await };
        let Connected { connection, io, peer, .. } = &mut connected;
        if let Some(named) = self.named.as_ref().filter(|_| login.topology().is_cluster()) {
            self.members = io.run(members(connection, &named.seed_ids)).await?;
        }

        let (pushes, polls) = (self.pushes.take(), target.wakeup_error.clone());
        let exchange =
            exchange::run(connection, self.settings, login, findings, pushes.as_deref(), polls);
        let negotiated = match io.run(exchange.boxed()).await {
            // The server has answered `HELLO`, so neither TLS nor a proxy's route is the cause.
            Err(Aborted::Error(error))
                if pushes.is_some() && is_dropped(&error) && self.unread.why().is_none() =>
            {
                let failed = Failed::dropped_subscriber(&self.settings.prefix);
                return Ok(Event::Failed(Setback::Dropped, failed));
            }
            negotiated => negotiated?,
        };
        if let Subscription::Unproven(reason) = negotiated.subscription {
            return Ok(Event::Failed(Setback::NoWakeups, Failed::refused(reason)));
        }

        // If the `redis` crate drives the connection, it has also opened it, and cannot be given an
        // address.
        let address =
            peer.as_ref().filter(|_| io.is_inline()).and_then(|it| it.addresses.first().copied());
        let run = negotiated.run_id.as_ref().map(|run| Id::of(run.as_bytes()));
        let discovered = self.publish_primary();
        let unread = self.unread.clone();
        self.link = Some(Link {
            connected,
            address: login.clone(),
            unread,
            pushes,
            negotiated,
            discovered,
        });
        Ok(Event::Connected(address, run))
    }

    /// Records that the seeds' choice has led to a working primary. `None` if the node has no
    /// seeds.
    fn publish_primary(&mut self) -> Option<Discovered> {
        let Settings { node, node_table, .. } = self.settings;
        let locator = self.locator?.clone();
        let Named { choice, server: primary, .. } = self.named.take()?;
        // The announced host name has led to a server, so it cannot be an echoed password and is
        // shown unmasked.
        node_table.update_group(*node, |group| group.primary = Some(primary.to_string().into()));
        if !choice.has_majority && self.is_first {
            Hazard::SeedFailed.report(
                Details { primary: Some(&primary), ..self.settings.details() },
                "only a minority of the Sentinels or cluster nodes in the address has named this \
                 primary: bring the others back. If those that replied now belong to another \
                 group, a lock can have two holders",
            );
        }
        locator.handle_connected(choice, std::mem::take(&mut self.members));
        Some(Discovered { locator, primary })
    }

    /// Whether the last dial has connected its socket.
    fn is_accepted(&self) -> bool {
        self.unread.progress() != self.dialed_at
    }

    fn failed(&self, aborted: Aborted, login: &Address) -> Event {
        let error = match (aborted, self.unread.why()) {
            (_, Some(too_much)) => {
                return Event::Failed(Setback::Other, Failed::refused(too_much.clone()));
            }
            (Aborted::Unusable(failed), None) => return Event::Failed(Setback::Unusable, failed),
            (Aborted::Error(error), None) => error,
        };

        if let (Some(locator), Some(named)) = (self.locator, &self.named)
            && let Some(server) =
                redirect(&error, &named.server).filter(|_| login.topology().is_cluster())
        {
            // Follow a redirect only from a server that is known to belong to the seeds' cluster.
            // One that has not shown a required run ID gets no handshake, and so has reported no
            // members.
            if named.seed_ids.is_empty() || self.members.is_empty() {
                return Event::Failed(
                    Setback::Other,
                    Failed::away("it does not own the slot".into()),
                );
            }
            locator.redirect_to(Named { server, ..named.clone() });
            return Event::Replaced;
        }

        let failed = Failed::of(&error, login, !self.is_first);
        Event::Failed(setback(&error, login, self.is_accepted()), failed)
    }

    /// Adds to the attempt's error what a timeout has waited for, and which seed has announced the
    /// server.
    pub(super) fn explain(&self, mut failed: Failed, login: &Address) -> Failed {
        let mut reason = failed.reason.explanation().clone();
        let is_timeout = failed.reason.fault() == NodeFault::Timeout;
        if is_timeout && self.is_accepted() {
            // The server may be overloaded, and immediate retries from all clients would keep it
            // so.
            failed.failure = Failure::Refused;
            // A plain-text server reads a TLS hello as an incomplete command, and never replies.
            if login.is_tls() && self.is_first {
                reason = reason.followed_by(
                    " (does this port speak TLS? servers have one of their own for it, tls-port)",
                );
                failed = failed.with_fault(NodeFault::TlsTimeout);
            } else if self.is_first {
                failed = failed.with_fault(NodeFault::HandshakeTimeout);
            }
        } else if is_timeout && self.locator.is_some_and(|locator| locator.awaits_lookups()) {
            reason = reason.followed_by(" (the name lookup has not returned)");
            failed = failed.with_fault(NodeFault::LookupTimeout);
        }

        let Some(Named { server, seed, .. }) = &self.named else {
            return Failed { reason: failed.reason.reworded(reason), ..failed };
        };

        // An announced name may be an echo of the password.
        let primary = login.redact(&server.to_string());
        reason = reason.masked(|text| login.redact(text));
        if self.is_first && !self.is_accepted() {
            reason = reason.with_cure(announcement_advice(login));
        }
        let fault = failed.reason.fault();
        Failed {
            reason: ServerMessage::announced(fault, &reason, primary, seed.to_string()),
            ..failed
        }
    }
}

/// The advice for a client that has never reached the primary that its seeds announce.
fn announcement_advice(address: &Address) -> String {
    let settings = if address.topology().is_cluster() {
        "cluster-announce-ip and cluster-announce-port"
    } else {
        "replica-announce-ip and replica-announce-port, and the address in `sentinel monitor`"
    };
    let scheme = if address.is_tls() { "rediss" } else { "redis" };
    let database = match address.database() {
        0 => String::new(),
        database => format!("/{database}"),
    };
    let confirm = address.topology().confirm.unwrap_or(1);
    format!(
        "If that server is down, wait for the failover, or start it. If it runs, but clients \
         cannot reach it at that address, as with published container ports, you have two options. \
         Set {settings}. Or connect directly with \
         {scheme}://HOST:PORT{database}?confirm={confirm}, which does not follow a failover"
    )
}

fn config(settings: &Settings, pushes: Option<&Arc<Pushes>>) -> AsyncConnectionConfig {
    let config = AsyncConnectionConfig::new()
        // The handshake and the session enforce their own timeouts.
        .set_connection_timeout(None)
        .set_response_timeout(None)
        // The crate's command buffer must never fill up, or calls could be written out of order. A
        // node accepts up to twice its backlog limit, and twice that leaves room for probes and
        // fallbacks.
        .set_pipeline_buffer_size(4 * settings.backlog + 16);
    match pushes {
        Some(pushes) => config.set_push_sender(pushes.clone().handler(settings)),
        None => config,
    }
}

/// Resolves when a connection attempt has made no progress for the stall timeout, and returns that
/// timeout.
async fn stalled(settings: &Settings, unread: &Unread) -> Duration {
    const CHECKS: u32 = 16;
    let limit = settings.stall_timeout();
    let mut seen = unread.progress();
    let mut unchanged = 0;
    while unchanged < CHECKS {
        tokio::time::sleep(limit / CHECKS).await;
        let before = std::mem::replace(&mut seen, unread.progress());
        unchanged = if before == seen { unchanged + 1 } else { 0 };
    }
    limit
}
