//! Notices the stalls of one node: the times in which it is silent, although it was quick a moment
//! ago.
//!
//! A late reply would be simpler evidence, but it may be the client that was late. A pause of the
//! client delays only the replies that are in flight, and those are mostly the farthest node's.

use std::time::Duration;

use crate::protocol::lock::Instant;

/// What a silence may add to two round trips before the reply is overdue.
pub const OVERDUE_MARGIN: Duration = Duration::from_millis(40);

/// How much longer it must last, from when the client notices it. A client that was paused reads
/// its sockets in this time.
const CONFIRMATION: Duration = Duration::from_millis(10);

/// A long silence counts again after this time, or the worst nodes would have the fewest stalls.
const RECOUNT_AFTER: Duration = Duration::from_millis(600);

/// How often one silence counts at most. That is too few to make a node erratic.
pub(super) const MAX_STALLS_PER_SILENCE: usize = 3;

/// What a silence amounts to so far.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StallCheck {
    /// Ask again at this time, if a reply is still outstanding.
    RepeatAt(Instant),
    /// Count a stall, and ask again.
    Stall,
    /// Only a reply or a new connection changes anything now.
    FullyCounted,
}

/// The stall detector of one connection.
#[derive(Clone, Copy, Debug, Default)]
pub struct StallWatch {
    last_reply: Instant,
    /// When the silence counts next, once a reply is overdue.
    counts_at: Option<Instant>,
    counted: usize,
}

impl StallWatch {
    pub fn handle_reply(&mut self, now: Instant) {
        *self = Self { last_reply: now, ..Self::default() };
    }

    /// Judges the wait for the oldest unanswered call, which was `sent` then.
    ///
    /// The node is expected to take as long as for its `latest` reply, so a backlog or a step in
    /// the distance is at most one silence. It may also take as long as a quorum usually does, or
    /// jitter on all links would count only against the nearest.
    pub fn handle_silence(
        &mut self,
        sent: Instant,
        latest: Duration,
        of_quorum: Duration,
        now: Instant,
    ) -> StallCheck {
        if self.counted == MAX_STALLS_PER_SILENCE {
            return StallCheck::FullyCounted;
        }
        let overdue_at =
            sent.max(self.last_reply).after(2 * latest.max(of_quorum) + OVERDUE_MARGIN);
        if now < overdue_at {
            return StallCheck::RepeatAt(overdue_at);
        }
        let counts_at = *self.counts_at.get_or_insert(now.after(CONFIRMATION));
        if now < counts_at {
            return StallCheck::RepeatAt(counts_at);
        }
        self.counted += 1;
        self.counts_at = Some(now.after(RECOUNT_AFTER));
        StallCheck::Stall
    }
}

#[cfg(test)]
mod tests {
    use super::StallCheck::*;
    use super::*;
    use crate::protocol::fixtures::{at, ms};

    fn silence(watch: &mut StallWatch, now: u64) -> StallCheck {
        watch.handle_silence(at(0), ms(1), ms(1), at(now))
    }

    #[test]
    fn each_silence_counts_up_to_three_times() {
        let watch = &mut StallWatch::default();
        for began in [0, 10_000] {
            let stalls: Vec<_> =
                (0..10_000).filter(|now| silence(watch, began + now) == Stall).collect();
            assert_eq!(stalls, [52, 652, 1_252]);
            assert_eq!(silence(watch, began + 10_000), FullyCounted);
            watch.handle_reply(at(began + 10_000));
        }
    }

    #[test]
    fn a_paused_client_gets_time_to_read_its_replies() {
        let watch = &mut StallWatch::default();
        assert_eq!(silence(watch, 500), RepeatAt(at(510)));

        watch.handle_reply(at(501));

        assert_eq!(silence(watch, 510), RepeatAt(at(543)));
    }

    #[test]
    fn a_node_may_take_twice_its_own_round_trip_or_twice_a_quorums() {
        for (own, of_quorum) in [(100, 1), (1, 100)] {
            let silence =
                StallWatch::default().handle_silence(at(0), ms(own), ms(of_quorum), at(0));
            assert_eq!(silence, RepeatAt(at(240)));
        }
    }
}
