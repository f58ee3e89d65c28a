//! Guesses the cause of a failed acquire and the setting that fixes it.

use std::time::Duration;

use crate::protocol::lock::lease::{Failure, Params};
use crate::protocol::lock::message::{HolderValue, Uncounted};
use crate::protocol::lock::obstacle::{Kind, Obstacle};
use crate::protocol::lock::{Instant, NodeId, NodeSet};
use crate::protocol::nodes::group::CONFIRMATION_VALIDITY;
use crate::protocol::nodes::restart::Eligibility;
use crate::protocol::primitives::revocation::may_be_owner;
use crate::protocol::waiting::strategy::Failed;
use crate::runtime::epoch::{DATA_HINT, Epoch};
use crate::runtime::lease::cause;

/// Follows advice to use a longer TTL.
pub(super) const RAISE_TTL: &str = "before you raise a TTL, set `restart_delay` to the new TTL on \
                                    every client of the lock. Otherwise a server's restart can \
                                    give the lock two holders";

/// A clause for the error's message, without addresses.
pub(super) fn of(failed: &Failed, params: &Params, epoch: &Epoch) -> Option<String> {
    match failed.failure {
        Failure::TooYoung { .. } => {
            new_term(failed, epoch).or_else(|| restart_delay(failed, epoch))
        }
        Failure::Unavailable if failed.round.timed_out().is_empty() => refusal(failed, epoch),
        Failure::Unavailable => refusal(failed, epoch).or_else(|| distance(failed, params, epoch)),
        Failure::Exhausted { .. } => distance(failed, params, epoch),
        Failure::Contended => of_holder(failed.round.majority_holder()?),
    }
}

/// Why no request can get a quorum, if too many addresses lead to no server of their own.
pub(super) fn misrouted(epoch: &Epoch) -> Option<String> {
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
    Some(format!(
        "{}. Each address must always lead to one server of its own; once that is so again, the \
         node counts after a minute or more",
        reasons.join("; ")
    ))
}

/// Why an acquire has met a restart delay, if evictions have caused it.
pub(super) fn evictions(failed: &Failed, epoch: &Epoch) -> Option<String> {
    let table = &epoch.node_table;
    let has_evicted =
        |node: &NodeId| table.server_info(*node).evictions.delay_grants(failed.round.started());
    let nodes: Vec<_> = epoch.quorum.all().filter(has_evicted).collect();
    let separator = epoch.option_separator(*nodes.first()?);
    let names: Vec<_> = nodes.iter().map(ToString::to_string).collect();
    Some(format!(
        "{} {} evicted keys, which may have been held locks. Free memory there, or keep locks on a \
         server with maxmemory-policy noeviction. To accept that an evicted lock gets a second \
         holder, add {separator}eviction=allow to the address",
        names.join(", "),
        if nodes.len() == 1 { "has" } else { "have" },
    ))
}

/// Why no request can get a quorum, if the client has refused too many nodes.
pub(super) fn refused_nodes(epoch: &Epoch) -> Option<String> {
    let refused: NodeSet =
        epoch.quorum.all().filter(|node| epoch.node_table.refusal(*node).is_some()).collect();
    (!epoch.quorum.is_reached_without(refused)).then(|| cause::describe_refused(refused, epoch))
}

/// The hint for a refusal by a key with this value.
pub(super) fn of_holder(value: &HolderValue) -> Option<String> {
    (!may_be_owner(value)).then(|| DATA_HINT.to_owned())
}

/// Why a node did not vote, unless the error already says as much.
fn refusal(failed: &Failed, epoch: &Epoch) -> Option<String> {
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

fn new_term(failed: &Failed, epoch: &Epoch) -> Option<String> {
    let node = epoch.quorum.all().find(|node| {
        let eligibility = epoch.node_table.last_verdict(*node).eligibility;
        matches!(eligibility, Eligibility::Confirmed { from, .. } if from > failed.round.started())
    })?;
    Some(format!(
        "{node} is a replicated group, which waits for the delay plus {} s after its first use, a \
         failover, or a change of replicas that could have hidden one",
        CONFIRMATION_VALIDITY.as_secs()
    ))
}

fn distance(failed: &Failed, params: &Params, epoch: &Epoch) -> Option<String> {
    let trips = epoch.quorum.all().filter_map(|node| epoch.node_table.round_trip(node).smoothed());
    let trip = trips.max()?;
    let waited = failed.at.since(failed.round.started());
    let times = |factor: u32| {
        Duration::from_millis(((trip * factor).as_millis() as u64 + 1).next_multiple_of(10))
    };
    Some(if params.timeouts.limit.is_none() && params.timeouts.reply < times(3) {
        format!(
            "a round trip takes {trip:.1?}: set a reply timeout of at least {:?}, or none",
            times(3)
        )
    } else if params.ttl.duration() < times(10) {
        format!(
            "a round trip takes {trip:.1?}: use a TTL of at least {:?} on all clients; {RAISE_TTL}",
            times(10)
        )
    } else {
        format!(
            "the round took {waited:.1?}, where a round trip usually takes {trip:.1?}: the nodes \
             or this process stalled"
        )
    })
}

fn restart_delay(failed: &Failed, epoch: &Epoch) -> Option<String> {
    let table = &epoch.node_table;
    let young = epoch
        .quorum
        .all()
        .filter(|node| !table.last_verdict(*node).counts_grant(failed.round.started()));

    young.map(|node| table.server_info(node)).find_map(|server_info| {
        (server_info.delayed_by.is_some() && server_info.uptime.is_none()).then(|| {
            "the nodes report no uptime, so every new connection waits out the delay: allow INFO \
             (ACL +info), or, if the service has no uptime to report, keep one client connected or \
             wait longer than the delay"
                .to_owned()
        })
    })
}
