//! The checks that look at the nodes: what an ended call has left there, and what `close` and
//! `inspect` say about it.

use std::collections::BTreeSet;
use std::ops::Range;

use super::excuses::{self, RELEASE_ROUND_TRIPS};
use super::{Lock, Verdicts, require};
use crate::conditions::overlap;
use crate::history::{Call, History, Seen, StoredKey, TTL, Time};
use crate::score::Check;

/// When the last call ended that can have had a use for this key.
fn last_use(history: &History, key: &StoredKey, calls: &[&Call], grace: Time) -> Time {
    let mut last = key.during.start;
    for call in calls {
        let may_inherit = excuses::may_pass_to(history, call, key, grace) && call.started <= last;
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
    let unused = last_use(history, key, calls, grace).min(key.released.max(key.during.start));
    (key.during.end > unused + grace)
        .then(|| StoredKey { during: unused..key.during.end, ..key.clone() })
}

impl Lock<'_> {
    /// The times in which leftovers, with the nodes that it could not use, kept a client from a
    /// majority: a list for each key.
    pub(super) fn blockades(&self, history: &History, client: usize) -> Vec<Vec<Range<Time>>> {
        let keys: BTreeSet<_> = self.leftovers.iter().map(|left| &left.key).collect();
        let of_key = |key: &String| {
            let left = self.leftovers.iter().filter(|left| left.key == *key);
            let mut obstacles: Vec<_> = left.map(|left| (left.node, left.during.clone())).collect();
            for fault in history.faults_for(client) {
                obstacles.extend(fault.nodes.iter().map(|node| (*node, fault.without_vote())));
            }
            let mut changes: Vec<_> =
                obstacles.iter().flat_map(|(_, span)| [span.start, span.end]).collect();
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
            let mut sending =
                left.during.start..left.during.start + RELEASE_ROUND_TRIPS * round_trip;
            if left.released == sending.start {
                // That is when the release arrived on another node.
                sending.start = sending.start.saturating_sub(round_trip / 2);
            }
            let excuse = || self.excuse_leftover(history, left, client, &sending);
            verdicts.add(Check::KeyLeftBehind, &sending, Err(format!("{left:?}")), excuse);
        }
    }
}

pub(super) fn check_closes(history: &History, verdicts: &mut Verdicts) {
    for close in &history.closes {
        let Some(is_clean) = close.is_clean else { continue };
        let span = close.at..close.ended;
        let own = || history.keys.iter().filter(|key| key.client == Some(close.client));
        let excuse = || excuses::of_close(history, close);
        if is_clean {
            let left = own().find(|key| key.during.end > close.ended);
            let finding = require(left.is_none(), || format!("{close:?} left {left:?}"));
            verdicts.add(Check::FalseCleanClose, &span, finding, excuse);
        } else {
            let unconfirmed = close.ended.saturating_sub(history.round_trip_in(&span));
            let is_true = own().any(|key| key.during.end >= unconfirmed)
                || history.calls.iter().any(|call| {
                    call.client == close.client
                        && call.hold().is_some()
                        && call.life().end >= unconfirmed
                });
            verdicts.add(
                Check::FalseUncleanClose,
                &span,
                require(is_true, || format!("{close:?}")),
                excuse,
            );
        }
    }
}

pub(super) fn check_inspections(history: &History, verdicts: &mut Verdicts) {
    for inspection in &history.inspections {
        let span = &inspection.during;
        let stored =
            history.keys.iter().filter(|it| overlap(&it.during, span) && it.key == inspection.key);
        let tombstones = history
            .tombstones
            .iter()
            .filter(|it| overlap(&it.during, span) && it.key == inspection.key);
        let nodes = stored.map(|it| it.node).chain(tombstones.map(|it| it.node));
        let nodes = nodes.collect::<BTreeSet<_>>().len();
        let holds_throughout = |call: &Call| {
            call.work().is_some_and(|work| work.start < span.start && span.end < work.end)
                && call.target.names().contains(&inspection.key)
        };
        let is_true = match inspection.seen {
            Seen::Held => history.is_majority(nodes),
            Seen::Free => !history.calls.iter().any(holds_throughout),
            Seen::Unknown => nodes > 0,
        };
        let excuse = || excuses::of_inspection(history, inspection);
        verdicts.add(
            Check::FalseInspection,
            span,
            require(is_true, || format!("{inspection:?}")),
            excuse,
        );
    }
}
