//! Guesses the cause of a failed acquire and the setting that fixes it.

use std::time::Duration;

use crate::client::report::format::rounded;
use crate::config::BuilderOption::RestartDelay;
use crate::config::{DEFAULT_WAIT, Delay};
use crate::protocol::lock::lease::{Failure, Params};
use crate::protocol::lock::message::{Explanation, HolderValue, Key, LEDGER_KEY, Uncounted};
use crate::protocol::lock::obstacle::{Kind, Obstacle};
use crate::protocol::lock::{Instant, NodeId, NodeSet};
use crate::protocol::nodes::group::CONFIRMATION_VALIDITY;
use crate::protocol::nodes::restart::Eligibility;
use crate::protocol::primitives::revocation::may_be_owner;
use crate::protocol::waiting::strategy::Failed;
use crate::runtime::epoch::Epoch;
use crate::runtime::epoch::notices::data_hint;
use crate::runtime::lease::cause;

/// Follows advice to use a longer TTL.
fn raise_ttl() -> String {
    format!(
        "before you raise a TTL, set {RestartDelay} to the new TTL on every client of the lock. \
         Otherwise a server's restart can give the lock two holders"
    )
}

/// What is special about the restart delay that an acquire has met.
pub(super) fn restart_delay(failed: &Failed, epoch: &Epoch) -> Option<Explanation> {
    new_term(failed, epoch)
        .or_else(|| hidden_uptime(failed, epoch))
        .or_else(|| hidden_evictions(failed, epoch))
        .or_else(|| long_ttl(failed, epoch))
}

/// Why a lock was granted too late.
pub(super) fn slowness(failed: &Failed, params: &Params, epoch: &Epoch) -> Explanation {
    distance(failed, params, epoch).unwrap_or_else(|| {
        let cure =
            format!("use nearer nodes, or a longer TTL on all of its clients; {}", raise_ttl());
        Explanation::clauses("the nodes have replied slowly", cure)
    })
}

/// Why too few nodes have voted.
pub(super) fn outage(failed: &Failed, params: &Params, epoch: &Epoch) -> Option<Explanation> {
    let refusal = refusal(failed, epoch);
    if refusal.is_some() || failed.round.timed_out().is_empty() {
        return refusal;
    }
    distance(failed, params, epoch)
}

/// Why no request can get a quorum, if too many addresses lead to no server of their own.
pub(super) fn misrouted(epoch: &Epoch) -> Option<Explanation> {
    let objection = |node| match epoch
        .node_table
        .last_verdict(node)
        .eligibility
        .objection(Instant::default())
    {
        Some(why @ (Uncounted::SameServer(_) | Uncounted::SeveralServers)) => Some((node, why)),
        _ => None,
    };
    let nodes = || epoch.quorum.all().filter_map(objection);
    if epoch.quorum.is_reached_without(nodes().map(|(node, _)| node).collect()) {
        return None;
    }
    let reasons: Vec<_> =
        nodes().map(|(node, why)| format!("{node} has no vote, since {why}")).collect();
    Some(Explanation::sentences(
        reasons.join("; "),
        "Each address must always lead to one server of its own; once that is so again, the node \
         counts after a minute or more",
    ))
}

/// Why an acquire has met a restart delay, if evictions have caused it.
pub(super) fn evictions(failed: &Failed, epoch: &Epoch) -> Option<Explanation> {
    let (table, started) = (&epoch.node_table, failed.round.started());
    let is_delayed = |node: &NodeId| {
        let server = table.server_info(*node);
        let has_lost_own_key =
            server.may_have_evicted_own_key() && !table.last_verdict(*node).counts_grant(started);
        server.evictions.are_delaying_grants(started) || has_lost_own_key
    };
    let nodes: Vec<_> = epoch.quorum.all().filter(is_delayed).collect();
    let separator = epoch.option_separator(*nodes.first()?);
    let names: Vec<_> = nodes.iter().map(ToString::to_string).collect();
    let have = if nodes.len() == 1 { "has" } else { "have" };
    let observed =
        format!("{} {have} evicted keys, which may have been held locks", names.join(", "));

    if let Some(node) = nodes.iter().find(|node| table.server_info(**node).has_foreign_ledger) {
        let key = Key::new([&epoch.config.prefix[..], LEDGER_KEY].concat());
        return Some(Explanation::sentences(
            observed,
            format_args!(
                "Each eviction pauses locking, since the key \"{key}\" on {node} is no sorted set, \
                 and this client needs it to keep track of locks. Find out which program has \
                 written that key, and move it away with RENAME"
            ),
        ));
    }
    if !nodes.iter().any(|node| table.server_info(*node).evictions.is_script_refused()) {
        return Some(Explanation::sentences(
            observed,
            "This pause ends once the clients' ledger there is one restart delay old. An allkeys \
             policy can evict that too: if the pause returns, use volatile-lru, or another server \
             for locks",
        ));
    }
    Some(Explanation::sentences(
        observed,
        format_args!(
            "Each eviction pauses locking, since this client cannot run the script that would keep \
             track of locks. That needs EVAL, and within scripts TIME, GET, DEL, ZADD, ZCARD, \
             ZRANGE, ZREM and ZSCORE. On a cluster it needs a prefix with a hash tag: see \
             \"Change a prefix\" in docs/operations.md. To accept instead that an evicted lock gets \
             a second holder, add {separator}eviction=allow to the address"
        ),
    ))
}

/// Why no request can get a quorum, if the client has refused too many nodes.
pub(super) fn refused_nodes(epoch: &Epoch) -> Option<Explanation> {
    let refused: NodeSet =
        epoch.quorum.all().filter(|node| epoch.node_table.refusal(*node).is_some()).collect();
    (!epoch.quorum.is_reached_without(refused)).then(|| cause::describe_refused(refused, epoch))
}

/// The hint for a refusal by a key with this value.
pub(super) fn of_holder(value: &HolderValue) -> Option<Explanation> {
    (!may_be_owner(value)).then(data_hint)
}

/// Why a node did not vote, unless the error already says as much.
fn refusal(failed: &Failed, epoch: &Epoch) -> Option<Explanation> {
    let has_reached = |node| epoch.node_table.server_info(node).scripts.is_some();
    let obstacle = Obstacle::of(&failed.round).filter(|obstacle| match obstacle.kind {
        Kind::KeyMissing | Kind::TooYoung | Kind::Failing | Kind::Backlog => false,
        // A group that this client has never reached may well be misconfigured.
        Kind::Unreachable => {
            epoch.node_table.needs_confirmation(obstacle.node) && has_reached(obstacle.node)
        }
        _ => true,
    });
    Some(cause::describe(obstacle?, epoch))
}

fn new_term(failed: &Failed, epoch: &Epoch) -> Option<Explanation> {
    let node = epoch.quorum.all().find(|node| {
        let eligibility = epoch.node_table.last_verdict(*node).eligibility;
        matches!(eligibility, Eligibility::Confirmed { from, .. } if from > failed.round.started())
    })?;
    let observed = format!(
        "{node} is a replicated group, which waits for the delay plus {} s after its first use, a \
         failover, or a change of replicas that could have hidden one",
        CONFIRMATION_VALIDITY.as_secs()
    );
    Some(observed.into())
}

/// Relates the timeouts and the TTL to the time that the nodes take.
fn distance(failed: &Failed, params: &Params, epoch: &Epoch) -> Option<Explanation> {
    let trips = epoch.quorum.all().filter_map(|node| epoch.node_table.round_trip(node).smoothed());
    let trip = trips.max()?;
    let waited = failed.at.since(failed.round.started());
    let times = |factor: u32| {
        Duration::from_millis(((trip * factor).as_millis() as u64 + 1).next_multiple_of(10))
    };
    let observed = format!("a round trip takes {trip:.1?}");
    Some(if params.timeouts.limit.is_none() && params.timeouts.reply < times(3) {
        let cure = format!("set a reply timeout of at least {:?}, or none", times(3));
        Explanation::clauses(observed, cure)
    } else if params.ttl.duration() < times(10) {
        let cure = format!("use a TTL of at least {:?} on all clients; {}", times(10), raise_ttl());
        Explanation::clauses(observed, cure)
    } else {
        format!(
            "the round took {waited:.1?}, where a round trip usually takes {trip:.1?}: the nodes \
             or this process stalled"
        )
        .into()
    })
}

/// Names the TTL, if it makes the restart delay longer than a request waits by default.
fn long_ttl(failed: &Failed, epoch: &Epoch) -> Option<Explanation> {
    let ttl = epoch.config.max_ttl();
    // The nodes may turn out to need no delay.
    let is_being_checked = failed.failure == Failure::TooYoung { until: Instant::FAR_FUTURE };
    if epoch.config.delay != Delay::MaxTtl || ttl <= DEFAULT_WAIT || is_being_checked {
        return None;
    }
    Some(Explanation::clauses(
        format!("the delay is this long because the TTL is {}", rounded(ttl)),
        "use a short TTL and renew the lock, on all clients alike",
    ))
}

/// The nodes whose grants did not count because they may have lost data.
fn delayed_nodes(failed: &Failed, epoch: &Epoch) -> impl Iterator<Item = NodeId> {
    let table = &epoch.node_table;
    epoch.quorum.all().filter(|node| {
        !table.last_verdict(*node).counts_grant(failed.round.started())
            && table.server_info(*node).delayed_by.is_some()
    })
}

fn hides_uptime(node: NodeId, epoch: &Epoch) -> bool {
    epoch.node_table.server_info(node).uptime.is_none()
}

/// Whether a delayed node hides its uptime, or its time, by which a client dates its marker.
pub(super) fn is_age_hidden(failed: &Failed, epoch: &Epoch) -> bool {
    let hides_time = |node| epoch.node_table.time(node, failed.at).is_none();
    delayed_nodes(failed, epoch).any(|node| hides_uptime(node, epoch) || hides_time(node))
        || hidden_evictions(failed, epoch).is_some()
}

fn hidden_evictions(failed: &Failed, epoch: &Epoch) -> Option<Explanation> {
    let evictions = |node| epoch.node_table.server_info(node).evictions;
    let node = delayed_nodes(failed, epoch)
        .find(|node| evictions(*node).hidden_count_delays(failed.round.started()))?;
    Some(Explanation::clauses(
        format!("{node} does not show whether it has evicted keys, and its ledger of locks is new"),
        "wait: this pause comes once for each prefix and each start of the server",
    ))
}

fn hidden_uptime(failed: &Failed, epoch: &Epoch) -> Option<Explanation> {
    delayed_nodes(failed, epoch).any(|node| hides_uptime(node, epoch)).then(|| {
        Explanation::clauses(
            "the nodes report no uptime, so every new connection waits out the delay",
            "allow INFO (ACL +info), or, if the service has no uptime to report, keep one client \
             connected or wait longer than the delay",
        )
    })
}
