//! The commands of a handshake: one round trip after `HELLO` for a new client on a node that was used before, otherwise
//! two. A missing marker and a group's confirmation take more.
//!
//! If an ACL forbids any of them, the client works without it: a lock needs only `SET` and scripts.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{OptionFuture, join, join5};
use redis::aio::MultiplexedConnection;
use redis::{RedisResult, Value};

use super::pushes::{Pushes, Subscription};
use crate::config::LONGEST_CONNECT;
use crate::node::redis::address::Address;
use crate::node::redis::command::{Capabilities, holder_probe, release_probes, sources};
use crate::node::redis::failure::{Aborted, Failed};
use crate::node::redis::group::confirm::{Confirming, Kind, Refusal, Verdict};
use crate::node::redis::names;
use crate::node::redis::permissions::Permissions;
use crate::node::redis::probe::canary::Canary;
use crate::node::redis::probe::health::Health;
use crate::node::redis::probe::info::Info;
use crate::node::redis::probe::reading::{self, Probe};
use crate::node::redis::probe::{counter, marker, old_connections};
use crate::node::redis::query::{Response, command, is_forbidden, query, query_all, query_some};
use crate::node::redis::settings::Settings;
use crate::protocol::message::ServerMessage;
use crate::protocol::restart::{Adoption, Role};

/// If only some nodes have a marker, the client waits this long before it marks the others: another client may be marking
/// all of them at this moment.
const ADOPTED_BY_OTHERS: Duration = Duration::from_millis(200);

/// What the handshake found out about a connection.
#[derive(Debug, Default)]
pub(crate) struct Negotiated {
    pub(crate) capabilities: Capabilities,
    /// Whether the session must check the capabilities and increment the probe counter, ahead of its first request.
    pub(crate) defers_checks: bool,
    pub(crate) subscription: Subscription,
    /// Whether the server announces the loss of the marker.
    pub(crate) tracked: bool,
    pub(crate) run_id: Option<Arc<str>>,
    pub(crate) client_id: Option<u64>,
    /// The first confirmation, if the node needs one.
    pub(crate) confirmation: Option<(Confirming, Verdict)>,
}

/// The result of the first round trip.
struct Greeting {
    probe: Probe,
    permissions: Permissions,
    client_id: Option<u64>,
    /// Whether the node may lack scripts, and this user may load them.
    needs_scripts: bool,
}

/// Shakes hands. `polls` is a reason not to subscribe.
pub(super) async fn run(
    connection: &MultiplexedConnection,
    settings: &Settings,
    address: &Address,
    health: &mut Health,
    pushes: Option<&Pushes>,
    polls: Option<ServerMessage>,
) -> Result<Negotiated, Aborted> {
    // Only a client that remembers a probe counter can learn of a rollback by incrementing it.
    let is_first = health.run_to_count().is_none() && !health.has_marker();
    // Last, because a subscription may shift the replies behind it.
    let subscribe = async {
        match (pushes, polls) {
            _ if !settings.in_queue => Ok(Subscription::Ready),
            (None, _) => Ok(Subscription::Absent("the server speaks RESP2 only".into())),
            (_, Some(reason)) => Ok(Subscription::Absent(reason)),
            (Some(pushes), None) => pushes.subscribe(connection, settings, address).await,
        }
    };
    let (greeting, subscription) =
        join(greet(connection, settings, health, pushes.is_some()), subscribe).await;
    let Greeting { mut probe, mut permissions, client_id, needs_scripts } = greeting?;
    let subscription = subscription?;
    if matches!(subscription, Subscription::Unproven(_)) {
        return Ok(Negotiated { subscription, ..Negotiated::default() });
    }
    let (round_trip, tracked) = (probe.received.since(probe.sent), probe.tracked == Some(true));
    probe.info.redact(address);
    check_role(connection, settings, address, &probe.info).await?;
    health.log.note_missing(&permissions.missing);
    if address.topology().confirm.is_none() && !probe.info.replicas.is_empty() {
        health.log.lacks_confirm = !supports_confirm(connection).await?;
    }
    health.handle_probe(&probe);
    health.share_lists(&mut probe, &settings.lists_in_use);
    let needs_marker = health.needs_marker();
    if needs_marker {
        mark(connection, settings, health, tracked).await?;
    }
    let mut confirmation = None;
    if let Some(acks) = address.topology().required_acks() {
        let mut confirming = Confirming::new(connection, settings, acks);
        let verdict = confirming.run(settings, address).await?;
        if let Err(Refusal { kind: Kind::Unsupported, reason }) = verdict {
            return Err(Aborted::Unusable(Failed::misconfigured(reason.to_string())));
        }
        confirmation = Some((confirming, verdict));
    }

    let (by_version, sent) = (probe.info.capabilities(), settings.clock.now());
    let lacks_canary = !needs_marker && health.may_leave_canary() && probe.has_canary == Some(false);
    let has_set_get = by_version.set_get && health.has_marker();
    let defers_checks =
        is_first && permissions.allow_scripts() && !(needs_marker || lacks_canary || needs_scripts);
    let mut capabilities = Capabilities { set_get: has_set_get, ..permissions.capabilities(by_version) };
    if defers_checks {
        settings.node_table.note_round_trip(settings.node, round_trip);
    } else {
        let (_, count, set_get, loaded, checked) = join5(
            query_some(connection, [lacks_canary.then(|| Canary::of(settings).load())]),
            OptionFuture::from(
                health.run_to_count().map(|run| counter::increment(connection, settings, run, true)),
            ),
            OptionFuture::from(has_set_get.then(|| query(connection, holder_probe(&settings.prefix)))),
            query_all(
                connection,
                sources().filter(|_| needs_scripts).map(|code| command!("SCRIPT", "LOAD", code)),
            ),
            async {
                // A user without `EVAL` can run scripts once they are loaded.
                if needs_scripts && !permissions.allow_scripts() {
                    permissions = Permissions::check(connection, &settings.prefix, settings.in_queue).await?;
                }
                permissions.check_native(connection, &settings.prefix, by_version).await
            },
        )
        .await;
        // The second round trip is a sample only if it carried a command.
        let second = settings.clock.now().since(sent);
        settings.node_table.note_round_trip(
            settings.node,
            if count.is_some() || set_get.is_some() { round_trip.min(second) } else { round_trip },
        );
        loaded?;
        checked?;
        health.log.note_missing(&permissions.missing);
        if let Some(count) = count.transpose()? {
            health.handle_count(&count);
        }
        let set_get = matches!(set_get.transpose()?, Some(Ok(Value::BulkString(_))));
        capabilities = Capabilities { set_get, ..permissions.capabilities(by_version) };
    }
    health.handle_capabilities(capabilities);
    Ok(Negotiated {
        capabilities,
        defers_checks,
        subscription,
        tracked,
        run_id: probe.info.run_id,
        client_id,
        confirmation,
    })
}

/// Fails if the server is a Sentinel.
pub(super) async fn reject_sentinel(
    connection: &MultiplexedConnection,
    settings: &Settings,
    address: &Address,
) -> Result<(), Aborted> {
    let mut info = Info::default();
    info.read(&query(connection, command!("INFO", "server")).await?.unwrap_or(Value::Nil));
    check_role(connection, settings, address, &info).await
}

/// Whether `confirm` could work here, given the right permissions. Hosted services may lack `WAIT`, or emulate replication.
async fn supports_confirm(connection: &MultiplexedConnection) -> RedisResult<bool> {
    let commands = [Some(command!("WAIT", 0, 1)), Some(command!("INFO", "stats"))];
    let [wait, stats] = query_some(connection, commands).await?;
    let mut info = Info::default();
    info.read(&stats.and_then(Result::ok).unwrap_or(Value::Nil));
    Ok(info.syncs().is_some() && !matches!(wait, Some(Err(error)) if error.code() == Some("ERR")))
}

/// Rejects a Sentinel, and a replica in place of a group's primary.
async fn check_role(
    connection: &MultiplexedConnection,
    settings: &Settings,
    address: &Address,
    info: &Info,
) -> Result<(), Aborted> {
    let mut monitored = None;
    if info.is_sentinel {
        let mut info = Info::default();
        info.read(&query(connection, command!("INFO", "sentinel")).await?.unwrap_or(Value::Nil));
        info.redact(address);
        monitored = Some(info.groups);
    }
    settings.node_table.update_group(settings.node, |group| group.monitored = monitored);
    let topology = address.topology();
    Err(Aborted::Unusable(match info.role {
        _ if info.is_sentinel => Failed::misconfigured(
            "this is a Sentinel, which stores no locks: use one redis+sentinel://host:port/NAME address"
                .into(),
        ),
        // Discovery names the successor within moments. An address that stays with a replica must not be hammered.
        Some(Role::Replica) if topology.discovery.is_some() => Failed::away("the server is a replica".into()),
        Some(Role::Replica) if topology.is_group() => Failed::refused(
            "the server is a replica, but the address must lead to the group's primary".into(),
        ),
        _ => return Ok(()),
    }))
}

/// Names the client, probes the server, and checks permissions and scripts, in one round trip.
async fn greet(
    connection: &MultiplexedConnection,
    settings: &Settings,
    health: &Health,
    resp3: bool,
) -> RedisResult<Greeting> {
    let plan = health.plan(settings, true, resp3);
    let setup = [
        Some(command!("CLIENT", "SETNAME", &settings.client_name)),
        // For the connection's id. Without a version, some servers would fall back to RESP2.
        Some(command!("HELLO", if resp3 { 3 } else { 2 })),
        // Only for the key that the client names, which is the marker, and not for its own writes.
        plan.tracked.then(|| command!("CLIENT", "TRACKING", "ON", "OPTIN", "NOLOOP")),
        // Shows the permission.
        Some(command!("SCRIPT", "LOAD", "return 1")),
    ];
    let (ping, setup, releases, probe, permissions) = join5(
        // By itself, since a server that turns the client away may send one error and hang up.
        query(connection, command!("PING")),
        query_some(connection, setup),
        query_all(connection, release_probes(&names::none(&settings.prefix))),
        reading::read(connection, &settings.clock, &plan),
        Permissions::check(connection, &settings.prefix, settings.in_queue),
    )
    .await;
    let ping = match ping? {
        // LOADING, MASTERDOWN or NOAUTH: the server is not ready, so the other replies do not matter.
        Err(error) if !is_forbidden(&error) => return Err(error),
        ping => Some(ping),
    };
    let [name, hello, _, load] = setup?;
    let is_missing =
        |response: &Option<Response>| matches!(response, Some(Err(error)) if is_forbidden(error));
    let missing = [("PING", &ping), ("CLIENT SETNAME", &name), ("SCRIPT LOAD", &load)]
        .map(|(command, response)| is_missing(response).then_some(command));
    let (mut probe, mut permissions) = (probe?, permissions?);
    permissions.missing.extend(missing.into_iter().flatten());
    if settings.delay.is_some() && !resp3 {
        probe.forbidden.push("CLIENT TRACKING (RESP2 only)");
    }
    let may_load = matches!(load, Some(Ok(_)));
    // Clients that may load no scripts leave no canary.
    probe.has_served = probe.has_canary.filter(|_| may_load);
    let has_scripts = permissions.runs_scripts && releases?.iter().all(Result::is_ok);
    let client_id = hello.and_then(|hello| old_connections::number(&hello.ok()?));
    Ok(Greeting { probe, permissions, client_id, needs_scripts: may_load && !has_scripts })
}

/// Gives the node a marker, if enough is known of the other nodes to date it. Otherwise the session does this later, and the
/// node does not vote until then.
async fn mark(
    connection: &MultiplexedConnection,
    settings: &Settings,
    health: &mut Health,
    tracked: bool,
) -> RedisResult<()> {
    // Without a restart delay the client does not need the age of the data, and a date that is too late does no harm.
    let mut adoption = Adoption::Renew;
    if settings.delay.is_some() && !health.has_marker() {
        // A long connect timeout must not let one hung node hold up the handshakes of the others.
        let limit = settings.stall_timeout().min(LONGEST_CONNECT);
        adoption = settings.node_table.adopt_within(settings.node, limit / 2, &settings.clock).await;
        if adoption == Adoption::Renew {
            tokio::time::sleep(ADOPTED_BY_OTHERS.min(limit / 4)).await;
        }
    }
    let Some(age) = adoption.age(health.uptime()) else { return Ok(()) };
    let plan = health.plan(settings, false, tracked);
    let mut marked = marker::set(connection, &settings.clock, &plan, age).await?;
    health.handle_probe(&marked);
    health.share_lists(&mut marked, &settings.lists_in_use);
    Ok(())
}
