//! Repeats a round immediately if it failed only because connections broke or stalled, or an
//! extension because nodes lacked the key.

use std::time::Duration;

use super::NodeStates;
use crate::protocol::lock::round::Round;
use crate::protocol::lock::{Instant, NodeSet, Quorum, Timeouts};

/// The most immediate retries. One is not enough, because a round can end before the client has
/// noticed all its broken connections.
const MAX_RETRIES: u8 = 2;

/// The bounds of the pause between two checks of a node that has stopped replying. Within these
/// bounds, the pause is an eighth of the time since the round began.
const MIN_RECHECK: Duration = Duration::from_millis(1);
const MAX_RECHECK: Duration = Duration::from_millis(50);

/// What follows a failed round.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Retry {
    /// Start another round now. An acquire uses a new owner for the round, so no write with an
    /// unknown outcome is repeated.
    Now,
    /// Call [`Retries::after`] again at this time, because the nodes that have stopped replying may
    /// only be slow.
    CheckAt(Instant),
    No,
}

/// The immediate retries that one request or extension has used.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Retries(u8);

impl Retries {
    /// Decides whether to repeat a failed round. If a quorum depends on nodes that have stopped
    /// replying, the decision is postponed in case they recover, for up to `timeouts.limit` from
    /// the round's start. With a fixed reply timeout it is never postponed.
    pub fn after(
        &mut self,
        round: &Round,
        quorum: Quorum,
        timeouts: Timeouts,
        nodes: &impl NodeStates,
        now: Instant,
    ) -> Retry {
        let Some(cut) = round.cut_off().filter(|_| self.0 < MAX_RETRIES) else { return Retry::No };
        let usable =
            round.granted() | round.pending() | cut.filter(|node| nodes.is_usable(*node)).collect();
        if quorum.is_reached_by(usable) {
            self.0 += 1;
            return Retry::Now;
        }
        let suspect: NodeSet = cut.filter(|node| nodes.is_suspect(*node)).collect();
        let deadline = round.started().after(timeouts.limit.unwrap_or_default());
        if now < deadline && quorum.is_reached_by(usable | suspect) {
            return recheck(round, deadline, now);
        }
        self.0 += 1;
        Retry::No
    }

    /// Like [`Retries::after`], for an unconfirmed extension. That is also repeated once the lease
    /// has [healed](crate::protocol::lock::lease) enough nodes, which it does when a quorum has
    /// replied.
    pub fn after_extension(
        &mut self,
        round: &Round,
        quorum: Quorum,
        timeouts: Timeouts,
        nodes: &impl NodeStates,
        now: Instant,
    ) -> Retry {
        let replied = round.with_key() | round.denied();
        if self.0 < MAX_RETRIES && !round.denied().is_empty() {
            if quorum.is_reached_by(replied) {
                self.0 += 1;
                return Retry::Now;
            }
            let deadline = round.started().after(timeouts.longest());
            if now < deadline && quorum.is_reached_by(replied | round.pending()) {
                return recheck(round, deadline, now);
            }
        }
        self.after(round, quorum, timeouts, nodes, now)
    }
}

fn recheck(round: &Round, deadline: Instant, now: Instant) -> Retry {
    let pause = (now.since(round.started()) / 8).clamp(MIN_RECHECK, MAX_RECHECK);
    Retry::CheckAt(now.after(pause).min(deadline))
}
