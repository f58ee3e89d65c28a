//! Lets callers that are ready to run add their calls before a write.
//!
//! Tokio's multi-thread runtime runs a newly woken task ahead of the other callers, and the
//! client's own thread takes calls faster than they are made. Each call would then be written
//! separately, and releases would never be batched. So under concurrent use the node's task yields
//! before writing. It never waits for a timer or a reply.

use std::time::Duration;

use crate::clock::Clock;
use crate::node::Inbox;
use crate::protocol::lock::Instant;

/// The most calls that one caller usually has open on a node: a release, its hand-over and the next
/// acquire.
const MAX_CALLS_OF_ONE_CALLER: usize = 3;

/// More gain nothing with 64 callers, and slow 8 callers down.
const MAX_YIELDS: u8 = 8;

/// No further yield begins after this time. On an application's busy runtime, one takes longer.
const MAX_DELAY: Duration = Duration::from_micros(25);

/// Decides when the node's task yields.
#[derive(Default)]
pub(super) struct Coalescing {
    /// The yields for the next write.
    yields: u8,
    first_yield: Instant,
    /// The number of calls in the last write.
    last: usize,
}

impl Coalescing {
    /// Whether to yield before taking the queued calls.
    pub(super) fn should_yield(&mut self, inbox: &Inbox, clock: &Clock) -> bool {
        let is_concurrent = inbox.open_calls().max(self.last) > MAX_CALLS_OF_ONE_CALLER;
        if is_concurrent && inbox.has_calls() && self.try_yield(clock.now()) {
            return true;
        }
        self.yields = 0;
        false
    }

    /// Counts a yield, if the limits allow another.
    fn try_yield(&mut self, now: Instant) -> bool {
        if self.yields == 0 {
            self.first_yield = now;
        }
        self.yields += 1;
        self.yields <= MAX_YIELDS && now.since(self.first_yield) < MAX_DELAY
    }

    pub(super) fn handle_taken(&mut self, calls: usize) {
        if calls > 0 {
            self.last = calls;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The yields before a write, if each takes this long.
    fn yields(each: Duration) -> usize {
        let mut coalescing = Coalescing::default();
        (1..100).take_while(|n| coalescing.try_yield(Instant::default().after(each * *n))).count()
    }

    #[test]
    fn a_write_waits_for_few_yields_and_on_a_busy_runtime_for_one() {
        assert_eq!(yields(Duration::ZERO), 8);
        assert_eq!(yields(Duration::from_micros(10)), 3);
        assert_eq!(yields(Duration::from_millis(1)), 1);
    }
}
