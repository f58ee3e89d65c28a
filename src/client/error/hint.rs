//! Guesses the cause of a failed acquire and the setting that fixes it.

use std::time::Duration;

use crate::protocol::acquire::Failed;
use crate::protocol::group::CONFIRMATION_VALIDITY;
use crate::protocol::lease::{Failure, Terms};
use crate::protocol::restart::{Eligibility, Evidence};
use crate::runtime::shared::Shared;

/// A clause for the error's message, without addresses.
pub(super) fn of(failed: &Failed, terms: &Terms, shared: &Shared) -> Option<String> {
    if let Some(hint) = group(failed, shared) {
        return Some(hint);
    }
    match failed.failure {
        Failure::TooYoung { .. } => restart_delay(failed, shared),
        Failure::Unavailable if !failed.round.timed_out().is_empty() => distance(failed, terms, shared),
        Failure::Exhausted { .. } => distance(failed, terms, shared),
        Failure::Unavailable | Failure::Contended => None,
    }
}

/// Why a replicated group did not vote, if one did not.
fn group(failed: &Failed, shared: &Shared) -> Option<String> {
    let table = &shared.node_table;
    shared.quorum.all().find_map(|node| match (failed.failure, table.last_eligibility(node)) {
        (Failure::Unavailable, _) => Some(format!("{node} is not confirmed: {}", table.group(node).unconfirmed?)),
        (Failure::TooYoung { .. }, Eligibility::Confirmed { from, .. }) if from > failed.round.started() => Some(format!(
            "{node} is a replicated group, which waits for the delay plus {} s after its first use and after each failover",
            CONFIRMATION_VALIDITY.as_secs()
        )),
        _ => None,
    })
}

fn distance(failed: &Failed, terms: &Terms, shared: &Shared) -> Option<String> {
    let trips = shared.quorum.all().filter_map(|node| shared.node_table.round_trip(node).smoothed());
    let (trip, waited) = (trips.max()?, failed.at.since(failed.round.started()));
    let times =
        |factor: u32| Duration::from_millis(((trip * factor).as_millis() as u64 + 1).next_multiple_of(10));
    Some(if terms.timeouts.limit.is_none() && terms.timeouts.reply < times(3) {
        format!("a round trip takes {trip:.1?}: set a reply timeout of at least {:?}, or none", times(3))
    } else if terms.ttl.duration() < times(10) {
        format!("a round trip takes {trip:.1?}: use a TTL of at least {:?}", times(10))
    } else {
        format!(
            "the round took {waited:.1?}, where a round trip usually takes {trip:.1?}: the nodes or this process stalled"
        )
    })
}

fn restart_delay(failed: &Failed, shared: &Shared) -> Option<String> {
    let table = &shared.node_table;
    let young = shared
        .quorum
        .all()
        .filter(|node| table.last_eligibility(*node).objection(failed.round.started()).is_some());
    young.map(|node| table.server_info(node)).find_map(|server_info| match (server_info.delayed_by?, server_info.eviction) {
        _ if server_info.uptime.is_none() => Some(
            "the nodes report no uptime, so every new connection waits out the delay: allow INFO (ACL +info), or, if the \
             service has no uptime to report, keep one client connected or wait longer than the delay"
                .to_owned(),
        ),
        (Evidence::MarkerLost | Evidence::MarkerChanged | Evidence::MarkedLately | Evidence::WentBack, Some(policy))
            if policy.starts_with("allkeys") =>
        {
            Some(format!("a node may have evicted its marker, and locks with it: change maxmemory-policy from {policy} to noeviction"))
        }
        _ => None,
    })
}
