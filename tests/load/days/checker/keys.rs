//! The checks that look at the nodes: what an ended call has left there, and what `close` and `inspect` say about it.

use std::collections::BTreeSet;
use std::ops::Range;

use super::{Lock, Verdicts, require};
use crate::allowances::*;
use crate::history::{Call, Failure, Fault, History, NEVER, Seen, StoredKey, TTL, Time};
use crate::score::Check;

/// When the last call ended that can have had a use for this key. A claim in flight can pass to another caller of its client.
/// So can a reservation whose wake-up was lost, for as long as that client has waiting callers.
fn last_use(key: &StoredKey, calls: &[&Call], grace: Time) -> Time {
    // A waiter keeps its reservation during the pause before its next claim. Beside a hung node, that claim stays in flight for a
    // reply timeout.
    let longest_claim = grace + PAUSE_AFTER_CLAIM + REPLY_TIMEOUT;
    let is_undecided = key.is_reservation || key.during.end <= key.during.start + longest_claim;
    let mut last = key.during.start;
    for call in calls {
        let may_inherit = is_undecided && call.waits() && call.started <= last;
        let may_use = match key.client {
            Some(client) => {
                call.client == client && (call.started <= key.during.start + grace || may_inherit)
            }
            None => {
                call.target.is_read()
                    && call.started <= key.during.start.max(key.during.end.saturating_sub(TTL))
            }
        };
        if may_use {
            last = last.max(call.life().end);
        }
    }
    last
}

/// The key, from when no call had a use for it.
pub(super) fn leftover(history: &History, key: &StoredKey, calls: &[&Call]) -> Option<StoredKey> {
    let grace = RELEASE_ROUND_TRIPS * history.round_trip_in(&key.during);
    if key.during.end <= key.during.start + grace {
        return None;
    }
    // No later call of the client can use an owner that has been released (rule 2).
    let unused = last_use(key, calls, grace).min(key.released.max(key.during.start));
    (key.during.end > unused + grace).then(|| StoredKey { during: unused..key.during.end, ..key.clone() })
}

impl Lock<'_> {
    /// The times in which leftovers, with the nodes that it could not use, kept a client from a majority: a list for each key.
    pub(super) fn blockades(&self, history: &History, client: usize) -> Vec<Vec<Range<Time>>> {
        let keys: BTreeSet<_> = self.leftovers.iter().map(|left| &left.key).collect();
        let of_key = |key: &String| {
            let left = self.leftovers.iter().filter(|left| left.key == *key);
            let mut obstacles: Vec<_> = left.map(|left| (left.node, left.during.clone())).collect();
            for fault in history.faults_for(client) {
                obstacles.extend(fault.nodes.iter().map(|node| (*node, fault.without_vote())));
            }
            let mut changes: Vec<_> = obstacles.iter().flat_map(|(_, span)| [span.start, span.end]).collect();
            changes.sort();
            let is_blocked = |span: &Range<Time>| {
                let present = obstacles.iter().filter(|(_, during)| during.contains(&span.start));
                history.is_majority(present.map(|(node, _)| node).collect::<BTreeSet<_>>().len())
            };
            changes.windows(2).map(|pair| pair[0]..pair[1]).filter(is_blocked).collect()
        };
        keys.into_iter().map(of_key).collect()
    }

    /// Readers share one value, so theirs is not judged here.
    pub(super) fn check_leftovers(&self, history: &History, verdicts: &mut Verdicts) {
        for left in &self.leftovers {
            let Some(client) = left.client else { continue };
            let round_trip = history.round_trip_in(&left.during);
            let mut sending = left.during.start..left.during.start + RELEASE_ROUND_TRIPS * round_trip;
            if left.released == sending.start {
                // That is when the release arrived on another node.
                sending.start = sending.start.saturating_sub(round_trip / 2);
            }
            let hinders = |fault: &Fault| {
                let mut away = fault.during.clone();
                if fault.failure == Failure::LostReplies {
                    // The node executes requests until the client gives the connection up.
                    away.start = away.end.min(away.start + QUORUM_TIMEOUT);
                }
                fault.nodes.contains(&left.node) && overlap(&away, &sending)
            };
            // After an unconfirmed resume the keys belong to the parts, and a hung node starts their TTL only when it returns.
            let extends_parts = |fault: &Fault| {
                let has_met_it = |call: &&Call| {
                    call.client == client && call.has_left_parts() && overlap(&call.life(), &fault.during)
                };
                fault.failure == Failure::Hang
                    && fault.nodes.contains(&left.node)
                    && left.released == NEVER
                    && left.during.end <= fault.during.end + TTL
                    && self.calls.iter().any(has_met_it)
            };
            let is_excused = history.is_killed(client, sending.end)
                || history.closes.iter().any(|close| close.client == client && close.ended <= sending.end)
                || history.faults_for(client).any(|fault| hinders(fault) || extends_parts(fault));
            verdicts.add(Check::KeyLeftBehind, &sending, require(is_excused, || format!("{left:?}")));
        }
    }
}

pub(super) fn check_closes(history: &History, verdicts: &mut Verdicts) {
    for close in &history.closes {
        let Some(is_clean) = close.is_clean else { continue };
        let span = close.at..close.ended;
        let own = || history.keys.iter().filter(|key| key.client == Some(close.client));
        if is_clean {
            // Parts that could not be resumed are no longer the client's.
            let has_parts =
                history.calls.iter().any(|call| call.client == close.client && call.has_left_parts());
            let left = own().find(|key| key.during.end > close.ended);
            verdicts.add(
                Check::FalseCleanClose,
                &span,
                require(left.is_none() || has_parts, || format!("{close:?} left {left:?}")),
            );
        } else {
            let unconfirmed = close.ended.saturating_sub(history.round_trip_in(&span));
            let has_cause = own().any(|key| key.during.end >= unconfirmed)
                || history.calls.iter().any(|call| {
                    call.client == close.client && call.hold().is_some() && call.life().end >= unconfirmed
                })
                || history.faults_for(close.client).any(|fault| overlap(&fault.during, &span));
            verdicts.add(Check::FalseUncleanClose, &span, require(has_cause, || format!("{close:?}")));
        }
    }
}

pub(super) fn check_inspections(history: &History, verdicts: &mut Verdicts) {
    for inspection in &history.inspections {
        let span = &inspection.during;
        let stored = history.keys.iter().filter(|it| overlap(&it.during, span) && it.key == inspection.key);
        let nodes = stored.map(|it| it.node).collect::<BTreeSet<_>>().len();
        let holds_throughout = |call: &Call| {
            call.work().is_some_and(|work| work.start < span.start && span.end < work.end)
                && call.target.names().contains(&inspection.key)
        };
        let is_true = match inspection.seen {
            Seen::Held => history.is_majority(nodes),
            Seen::Free => !history.calls.iter().any(holds_throughout),
            Seen::Unknown => {
                nodes > 0
                    || history.is_disturbed(span)
                    || history.is_closed(inspection.client, span.end)
                    || history.is_killed(inspection.client, span.end)
            }
        };
        verdicts.add(Check::FalseInspection, span, require(is_true, || format!("{inspection:?}")));
    }
}
