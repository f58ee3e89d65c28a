//! One connection attempt: fetching credentials, choosing the RESP version, and enforcing timeouts.
//!
//! RESP3 is tried first, because it supports push messages. If a server or proxy rejects `HELLO`,
//! the attempt falls back to RESP2.

pub(super) mod credentials;
mod exchange;
mod last_server;
pub(super) mod pushes;

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use redis::{AsyncConnectionConfig, ProtocolVersion, RedisError};

use self::credentials::Fetch;
pub(super) use self::exchange::Negotiated;
use self::last_server::{LastServer, not_found, require_run};
use self::pushes::{Pushes, Subscription};
use super::address::Address;
use super::connect::bounds::Unread;
use super::connect::fallback::Located;
use super::connect::{Connected, Dialer};
use super::failure::{Aborted, Failed, HelloSupport, hello_support, is_dropped};
use super::group::discovery::{Locator, Named, members};
use super::group::seed::{Server, redirect};
use super::group::watch::Discovered;
use super::probe::findings::Findings;
use super::query::is_unknown_command;
use super::settings::Settings;
use crate::config::LONGEST_CONNECT;
use crate::protocol::lock::message::NodeFault;
use crate::protocol::nodes::reconnect::Failure;
use crate::protocol::nodes::restart::Id;

/// The maximum number of servers that one attempt tries, following `MOVED` errors or a newly
/// announced primary.
const MAX_REDIRECTS: usize = 5;

/// A connection that is ready for requests.
pub(super) struct Link {
    pub(super) connected: Connected,
    /// The address with the credentials used on this connection, which must be masked in all
    /// output.
    pub(super) address: Address,
    pub(super) unread: Arc<Unread>,
    /// `None` with RESP2.
    pub(super) pushes: Option<Arc<Pushes>>,
    pub(super) negotiated: Negotiated,
    pub(super) discovered: Option<Discovered>,
}

/// Opens the connections to one node, and keeps state between attempts.
#[derive(Debug, Default)]
pub(super) struct Connector {
    dialer: Dialer,
    last_server: LastServer,
    route: Route,
    credentials: Fetch,
    /// The address of the last connection, with the credentials that its server has last accepted.
    pub(super) last_login: Option<Address>,
    locator: Option<Arc<Locator>>,
    /// The cluster node IDs of the seeds that announced the primary. The primary must know one of them, which proves
    /// that it is in the same cluster.
    seed_ids: Vec<Id>,
    /// The cluster node IDs reported by the server of the last attempt.
    members: Vec<Id>,
    has_connected: bool,
    /// Whether a server has closed a connection during the handshake.
    was_dropped: bool,
    has_found_primary: bool,
    /// A `HELLO` error that also occurred after falling back to RESP2. If it recurs, the fallback is skipped.
    not_about_hello: Option<String>,
}

/// How the current attempt has found its server.
#[derive(Clone, Copy, Debug, Default)]
enum Route {
    /// By its IP address, or through the resolver.
    #[default]
    Direct,
    /// At the last address of its name, where this process must be running.
    LastAddress(Id),
    /// The same for a cluster seed that has named itself as the primary.
    LastAddressOfSeed(Id),
}

impl Route {
    fn required_run(self) -> Option<Id> {
        match self {
            Self::Direct => None,
            Self::LastAddress(run) | Self::LastAddressOfSeed(run) => Some(run),
        }
    }
}

impl Connector {
    /// Creates the connector, and logs warnings about settings that weaken this node's safety.
    pub(super) fn new(settings: &Settings) -> Self {
        let Settings { node, address, delay, .. } = settings;
        if address.is_insecure() {
            tracing::warn!(
                safety = true, %node, address = %address.name(),
                "#insecure: the certificate is not verified, so anyone on the path can read the password and forge grants"
            );
        }
        if delay.is_none() && address.topology().required_acks().is_some() {
            tracing::warn!(
                safety = true, %node, address = %address.name(),
                "`without_restart_delay` turns off the guarantee of confirm: after a failover, the new primary can grant \
                 a lock that is still held"
            );
        }
        Self { dialer: Dialer::for_node(address.topology()), ..Self::default() }
    }

    /// Records that the client has left its server on purpose, so that it does not return to that address by itself.
    pub(super) fn handle_left(&mut self) {
        self.last_server.last.handle_left();
    }

    pub(super) async fn connect(
        &mut self,
        settings: &Settings,
        findings: &mut Findings,
    ) -> Result<Link, Failed> {
        // The credentials provider reports no progress, so only the overall timeout applies to it.
        let overall = settings.connect_timeout.unwrap_or(LONGEST_CONNECT);
        let deadline = tokio::time::sleep(overall);
        tokio::pin!(deadline);
        let address = tokio::select! {
            biased;
            address = self.credentials.address(settings) => address.map_err(Failed::refused)?,
            () = &mut deadline => {
                let reason = format!("no connection within {overall:?} (the credentials provider has not returned)");
                return Err(Failed::away(reason).with_fault(NodeFault::Timeout));
            }
        };
        let attempt = self.connect_with_either(settings, &address, findings);
        tokio::select! {
            biased;
            link = attempt => link,
            () = deadline => Err(self.timed_out(settings, overall)),
        }
    }

    /// Connects with the provider's credentials. If the server does not know them yet, uses the last ones that it accepted.
    async fn connect_with_either(
        &mut self,
        settings: &Settings,
        address: &Address,
        findings: &mut Findings,
    ) -> Result<Link, Failed> {
        let fault = |result: &Result<Link, Failed>| result.as_ref().err().map(|failed| failed.reason.fault());
        let result = self.connect_with(settings, address, findings).boxed().await;
        // A refusal at a name's last address may be a stranger's, so it is reported as the lookup's failure.
        let may_be_refused = matches!(
            fault(&result),
            Some(NodeFault::LoginRefused | NodeFault::Unresolved | NodeFault::LookupTimeout)
        );
        let last = self.last_login.as_ref().filter(|last| last.credentials() != address.credentials());
        let Some(last) = last.filter(|_| may_be_refused) else { return result };
        let fallback =
            self.connect_with(settings, &address.with_credentials_of(last), findings).boxed().await;
        if fault(&fallback) == Some(NodeFault::LoginRefused) {
            self.last_login = None;
        }
        if let (Err(failed), Ok(link)) = (&result, &fallback) {
            credentials::warn_not_renewed(settings, &link.address.redact(&failed.reason));
        }
        fallback.or(result)
    }

    async fn connect_with(
        &mut self,
        settings: &Settings,
        address: &Address,
        findings: &mut Findings,
    ) -> Result<Link, Failed> {
        self.dialer.addresses.clear();
        self.route = Route::Direct;
        match &settings.address.topology().discovery {
            Some(discovery) => {
                let locator =
                    self.locator.get_or_insert_with(|| Arc::new(Locator::new(discovery.clone()))).clone();
                self.connect_to_primary(settings, address, findings, locator).boxed().await
            }
            None => self
                .connect_to(settings, address, findings, &Arc::default())
                .await
                .map_err(|(failed, _)| failed),
        }
    }

    /// Asks the Sentinels or cluster seeds for the primary, and connects to it.
    async fn connect_to_primary(
        &mut self,
        settings: &Settings,
        address: &Address,
        findings: &mut Findings,
        locator: Arc<Locator>,
    ) -> Result<Link, Failed> {
        let mut named = locator.primary(settings, address).await?;
        let mut primary = named.choice.primary.clone();
        let mut tried = Vec::new();
        while tried.len() < MAX_REDIRECTS {
            tried.push(address.redact(&primary.to_string()));
            let server = address.at(&primary.endpoint);
            let unread = Arc::<Unread>::default();
            self.dialer.addresses.clone_from(&primary.addresses);
            self.route = primary.required_run.map_or(Route::Direct, Route::LastAddressOfSeed);
            self.seed_ids.clone_from(&named.seed_ids);
            self.members.clear();
            // Keep asking the seeds while connecting, or a frozen primary would delay the failover by a whole timeout.
            // Switch to another server only if this attempt has stalled, since the seeds may be out of date.
            let replaced = async {
                loop {
                    let progress = unread.progress();
                    let successor = locator.successor(settings, address, &primary).await;
                    if unread.progress() == progress {
                        return successor;
                    }
                }
            };
            let result = tokio::select! {
                biased;
                result = self.connect_to(settings, &server, findings, &unread) => Ok(result),
                successor = replaced => Err(successor),
            };
            match result {
                Ok(Ok(link)) => {
                    // The announced host name has led to a server, so it cannot be an echoed password and is shown
                    // unmasked.
                    let shown = Some(primary.to_string().into());
                    settings.node_table.update_group(settings.node, |group| group.primary = shown);
                    if !named.choice.has_majority && !self.has_found_primary {
                        tracing::warn!(
                            safety = true, node = %settings.node, address = %address.name(), %primary,
                            "no majority of the seeds has named this primary: if the others are down, and one that replied \
                             has been given to another group, a lock can have two holders"
                        );
                    }
                    self.has_found_primary = true;
                    locator.handle_connected(named.choice, std::mem::take(&mut self.members));
                    return Ok(Link { discovered: Some(Discovered { locator, primary }), ..link });
                }
                Ok(Err((failed, error))) => match error.and_then(|error| redirect(&error, &primary)) {
                    // Follow a redirect only from a server that is known to belong to the seeds'
                    // cluster.
                    Some(owner) if !self.seed_ids.is_empty() && !self.members.is_empty() => primary = owner,
                    Some(_) if address.topology().is_cluster() => {
                        let failed = Failed::away("it does not own the slot".into());
                        return Err(self.explain(failed, &primary, &named, address));
                    }
                    _ => return Err(self.explain(failed, &primary, &named, address)),
                },
                Err(successor) => {
                    primary = successor.choice.primary.clone();
                    named = successor;
                }
            }
        }
        Err(Failed::away(format!(
            "redirect loop: the servers disagree on the primary ({})",
            tried.join(" → ")
        )))
    }

    /// Adds to the error which seed announced `primary`, and configuration advice if the client has
    /// never reached this group.
    fn explain(&self, failed: Failed, primary: &Server, named: &Named, address: &Address) -> Failed {
        let primary = address.redact(&primary.to_string());
        let mut reason = format!("primary {primary}, announced by {}: {}", named.seed, failed.reason);
        if !self.has_connected && !self.dialer.is_accepted {
            let settings = if address.topology().is_cluster() {
                "cluster-announce-ip and cluster-announce-port"
            } else {
                "replica-announce-ip and replica-announce-port, and the address in `sentinel monitor`"
            };
            let scheme = if address.is_tls() { "rediss" } else { "redis" };
            let confirm = address.topology().confirm.unwrap_or(1);
            reason += &format!(
                " (if it has failed, locks resume after its failover. If it runs, but clients need another address for it, as \
                 with published container ports: set {settings}, or give the primary as {scheme}://HOST:PORT?confirm={confirm})"
            );
        }
        Failed { reason: failed.reason.reworded(reason), ..failed }
    }

    /// Connects to one server. A failure comes with the server's error, if there was one.
    async fn connect_to(
        &mut self,
        settings: &Settings,
        address: &Address,
        findings: &mut Findings,
        unread: &Arc<Unread>,
    ) -> Result<Link, (Failed, Option<RedisError>)> {
        let result = loop {
            let result = tokio::select! {
                biased;
                result = self.negotiate(settings, address, findings, unread).boxed() => result,
                limit = stalled(settings, unread) => return Err((self.timed_out(settings, limit), None)),
            };
            // A server that shuts down closes a connection just as a TLS port does, but it refuses the next one.
            let is_ambiguous =
                matches!(&result, Err(Aborted::Error(error)) if is_dropped(error)) && unread.why().is_none();
            if self.has_connected || !is_ambiguous || std::mem::replace(&mut self.was_dropped, true) {
                break result;
            }
        };
        match (result, unread.why()) {
            (Ok(mut link), _) => {
                self.has_connected = true;
                self.not_about_hello = None;
                self.last_server.handle_connected(&link);
                if let (Some(_), Some(peer)) = (self.route.required_run(), &mut link.connected.peer) {
                    tracing::warn!(
                        node = %settings.node, address = %settings.address.name(),
                        "the name was not resolved in time: reconnected to the same server at its last address"
                    );
                    peer.unanswered = Some(self.dialer.resolver.clone());
                }
                Ok(link)
            }
            (Err(_), Some(reason)) => Err((Failed::refused(reason.clone()), None)),
            (Err(Aborted::Unusable(failed)), None) => {
                self.handle_left();
                Err((failed, None))
            }
            (Err(Aborted::Error(error)), None) => Err((
                Failed::of(&error, address, self.has_connected, self.dialer.resolver.is_unknown),
                Some(error),
            )),
        }
    }

    fn timed_out(&self, settings: &Settings, limit: Duration) -> Failed {
        let seeds_await_lookups = self.locator.as_ref().is_some_and(|locator| locator.awaits_lookups());
        let (fault, hint) = if seeds_await_lookups || self.dialer.resolver.is_pending() {
            (NodeFault::LookupTimeout, " (the name lookup has not returned)")
        } else if self.dialer.resolver.is_unknown {
            (NodeFault::Unresolved, " (the name lookup has failed, and the last address does not reply)")
        } else if settings.address.is_tls() && !self.has_connected && self.dialer.is_accepted {
            // A plain-text server reads a TLS hello as an incomplete command, and never replies.
            (
                NodeFault::TlsTimeout,
                " (does this port speak TLS? servers have one of their own for it, tls-port)",
            )
        } else {
            (NodeFault::Timeout, "")
        };
        // Back off if the server accepted the connection. It may be overloaded, and immediate
        // retries from all clients would keep it so.
        let failure = if self.dialer.is_accepted { Failure::Refused } else { Failure::Away };
        Failed { failure, ..Failed::away(format!("no connection within {limit:?}{hint}")).with_fault(fault) }
    }

    /// Chooses the IP addresses to connect to, if the host name has led to a server before. Otherwise the dialer resolves it.
    async fn locate(
        &mut self,
        settings: &Settings,
        address: &Address,
        unread: &Arc<Unread>,
    ) -> Result<(), Aborted> {
        self.dialer.is_accepted = false;
        self.dialer.resolver.is_unknown = false;
        if let Route::LastAddressOfSeed(run) = self.route
            && self.last_server.last.has_left(run)
        {
            return Err(not_found(
                "the name was not resolved, and the client has left the server at its last address",
            ));
        }
        if !self.dialer.addresses.is_empty() {
            return Ok(());
        }
        let located = self.last_server.locate(&mut self.dialer.resolver, settings, address, unread).await;
        match located.map_err(RedisError::from)? {
            Some(Located::Resolved(addresses)) => {
                self.dialer.addresses = addresses;
                unread.note_progress();
            }
            Some(Located::Remembered(address, run)) => {
                self.dialer.addresses = vec![address];
                self.route = Route::LastAddress(run);
            }
            None => {}
        }
        Ok(())
    }

    async fn negotiate(
        &mut self,
        settings: &Settings,
        address: &Address,
        findings: &mut Findings,
        unread: &Arc<Unread>,
    ) -> Result<Link, Aborted> {
        self.locate(settings, address, unread).boxed().await?;
        let required_run = self.route.required_run();
        // The loop retries with fewer features. `hello_error` is set when it falls back to RESP2, and `polls` when the
        // subscription test has failed.
        let mut hello_error = None;
        let mut polls = None;
        let error = loop {
            let pushes = hello_error.is_none().then(Arc::<Pushes>::default);
            let protocol = if pushes.is_some() { ProtocolVersion::RESP3 } else { ProtocolVersion::RESP2 };
            let info = address.with_protocol(protocol);
            let config = config(settings, pushes.as_ref());
            let mut connected =
                match self.dialer.connect(&settings.connection, info, config, unread).boxed().await {
                    Ok(connected) => connected,
                    Err(error)
                        if required_run.is_none() && address.database() != 0 && lacks_select(&error) =>
                    {
                        self.reject_sentinel(settings, address, unread).await?;
                        return Err(error.into());
                    }
                    Err(error) => match hello_support(&error, address.has_password()) {
                        _ if pushes.is_none() => break error,
                        HelloSupport::Yes => break error,
                        HelloSupport::Unknown if self.not_about_hello == Some(error.to_string()) => {
                            break error;
                        }
                        HelloSupport::Unknown | HelloSupport::No => {
                            hello_error = Some(error.to_string());
                            continue;
                        }
                    },
                };
            if let Some(run) = required_run {
                require_run(&mut connected, address, run).boxed().await?;
            }
            if address.topology().is_cluster() {
                self.members = connected.io.run(members(&connected.connection, &self.seed_ids)).await?;
            }
            let exchange = exchange::run(
                &connected.connection,
                settings,
                address,
                findings,
                pushes.as_deref(),
                polls.take(),
            )
            .boxed();
            match connected.io.run(exchange).await {
                Ok(Negotiated { subscription: Subscription::Unproven(reason), .. }) => polls = Some(reason),
                Ok(negotiated) => {
                    return Ok(Link {
                        connected,
                        address: address.clone(),
                        unread: unread.clone(),
                        pushes,
                        negotiated,
                        discovered: None,
                    });
                }
                Err(Aborted::Error(error)) => break error,
                Err(unusable) => return Err(unusable),
            }
        };
        if let Some(text) = hello_error {
            self.not_about_hello = (text == error.to_string()).then_some(text);
        }
        Err(error.into())
    }

    /// Fails if the server is a Sentinel. A Sentinel rejects `SELECT`, which ends the handshake
    /// before its usual role check.
    async fn reject_sentinel(
        &mut self,
        settings: &Settings,
        address: &Address,
        unread: &Arc<Unread>,
    ) -> Result<(), Aborted> {
        let (user, password) = address.credentials();
        let info = address.with_login(user, password).with_protocol(ProtocolVersion::RESP2);
        let mut connected =
            self.dialer.connect(&settings.connection, info, config(settings, None), unread).boxed().await?;
        connected.io.run(exchange::reject_sentinel(&connected.connection, settings, address)).await
    }
}

fn lacks_select(error: &RedisError) -> bool {
    is_unknown_command(error) && error.to_string().contains("SELECT")
}

fn config(settings: &Settings, pushes: Option<&Arc<Pushes>>) -> AsyncConnectionConfig {
    let config = AsyncConnectionConfig::new()
        // The handshake and the session enforce their own timeouts.
        .set_connection_timeout(None)
        .set_response_timeout(None)
        // The crate's command buffer must never fill up, or calls could be written out of order. A node accepts up to
        // twice its backlog limit, and twice that leaves room for probes and fallbacks.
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
