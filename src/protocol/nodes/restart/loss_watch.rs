//! Decides when a client must check its held leases because a node may have lost their keys.
//!
//! The restart delay protects a lock only from clients whose configured delay covers the lock's
//! TTL. Any other client may count the node's vote too early, so the holder must restore its key or
//! learn of the loss as soon as possible.

use std::time::Duration;

use super::Eligibility;
use crate::protocol::lock::Instant;

/// The end of a replicated group's restart delay is estimated anew at each confirmation of its
/// primary, and varies with latency. Only a change larger than this is taken for a new primary. A
/// false alarm merely costs one extra check of the held leases.
const CONFIRMATION_JITTER: Duration = Duration::from_millis(250);

/// Watches one node's [`Eligibility`] for signs that it may have lost the keys of held locks. Both
/// data loss and a failover show as a new restart delay.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct LossWatch {
    /// The end time of the last restart delay for which the held leases were checked. The same
    /// delay causes no second check, unless the node was unreachable in between.
    checked: Instant,
    /// The same for the server that is a group's primary, without the group's own wait.
    checked_server: Instant,
    /// Whether the node's eligibility has ever been known.
    was_known: bool,
    /// Whether the node has just become reachable again, and its eligibility has not been evaluated
    /// yet.
    has_returned: bool,
    was_connected: bool,
    /// Whether the node is a group whose primary was last seen unconfirmed. Its denials do not
    /// count meanwhile, so the held leases must be checked at its next confirmation.
    awaits_confirmation: bool,
}

impl LossWatch {
    /// Records that the node was unreachable for a while, so the last check of the held leases may
    /// not have reached it.
    pub fn handle_interruption(&mut self) {
        self.checked = Instant::default();
        self.has_returned = self.was_known;
    }

    /// Records that the node accepts calls, and returns whether to check all held leases now, so
    /// that the node gets the keys that it missed.
    ///
    /// A new client starts locking as soon as a quorum is connected, and a lock on a bare quorum
    /// would not survive the restart of one node. Only a node's first connection triggers this,
    /// since a flapping node could otherwise do so ten times a second.
    pub fn handle_connected(&mut self, has_missed_lock: bool) -> bool {
        !std::mem::replace(&mut self.was_connected, true) && has_missed_lock
    }

    /// Processes the current eligibility of a connected `node`, and that of its `server` by the
    /// probes alone. Returns whether the node may have lost keys, so that all held leases must be
    /// checked now.
    pub fn handle_verdicts(
        &mut self,
        node: Eligibility,
        server: Eligibility,
        now: Instant,
    ) -> bool {
        // A group's longer wait after a failover hides the delay of a further loss.
        let is_hidden_loss =
            matches!(node, Eligibility::Confirmed { .. }) && self.handle_server(server, now);
        self.handle_eligibility(node, now) || is_hidden_loss
    }

    fn handle_server(&mut self, server: Eligibility, now: Instant) -> bool {
        let Some(remaining) = server.remaining(now) else { return false };
        let ends = now.after(remaining);
        std::mem::replace(&mut self.checked_server, ends) < ends
    }

    fn handle_eligibility(&mut self, eligibility: Eligibility, now: Instant) -> bool {
        let has_returned = std::mem::take(&mut self.has_returned);
        if eligibility == Eligibility::UNSEEN {
            // A node that has just returned may have restarted. Its eligibility then stays unknown
            // until another probe confirms its new marker. Check the leases now instead of waiting
            // for that probe.
            return has_returned;
        }
        self.was_known = true;
        self.awaits_confirmation |= eligibility == Eligibility::Unconfirmed;
        let is_group = matches!(eligibility, Eligibility::Confirmed { .. });
        let is_newly_confirmed = is_group && std::mem::take(&mut self.awaits_confirmation);
        let Some(remaining) = eligibility.remaining(now) else { return is_newly_confirmed };
        let jitter = if is_group { CONFIRMATION_JITTER } else { Duration::ZERO };
        let ends = now.after(remaining);
        let is_new = ends > self.checked.after(jitter);
        if is_new {
            self.checked = ends;
        }
        is_new || is_newly_confirmed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::fixtures::at;

    #[test]
    fn held_leases_are_rechecked_once_each_time_a_restart_delay_starts() {
        let mut watch = LossWatch::default();
        let delayed = |until| Eligibility::CountsFrom(at(until));
        for settled in
            [delayed(900), Eligibility::UNSEEN, Eligibility::Unconfirmed, Eligibility::Replica]
        {
            assert!(!watch.handle_eligibility(settled, at(1_000)), "{settled:?}");
        }

        assert!(watch.handle_eligibility(delayed(11_000), at(1_000)));
        assert!(!watch.handle_eligibility(delayed(11_000), at(1_001)));
        assert!(watch.handle_eligibility(delayed(11_002), at(1_002)));

        watch.handle_interruption();
        assert!(watch.handle_eligibility(delayed(11_002), at(5_000)));
        watch.handle_interruption();
        assert!(!watch.handle_eligibility(delayed(11_002), at(12_000)));
        watch.handle_interruption();
        assert!(watch.handle_eligibility(Eligibility::UNSEEN, at(13_000)));
        assert!(!watch.handle_eligibility(Eligibility::UNSEEN, at(13_001)));
    }

    #[test]
    fn reconfirming_the_same_primary_does_not_recheck_held_leases() {
        let mut watch = LossWatch::default();
        let checks = [14_000, 14_030, 13_990, 14_200, 15_000].map(|from| {
            watch.handle_eligibility(
                Eligibility::Confirmed { from: at(from), extends_from: at(4_000) },
                at(2_000),
            )
        });
        assert_eq!(checks, [true, false, false, false, true]);
    }

    #[test]
    fn a_flush_during_a_groups_longer_wait_rechecks_held_leases_once() {
        let mut watch = LossWatch::default();
        let group = Eligibility::Confirmed { from: at(33_000), extends_from: at(0) };
        let checks = [0, 0, 12_000, 12_000].map(|until| {
            watch.handle_verdicts(group, Eligibility::CountsFrom(at(until)), at(2_000))
        });
        assert_eq!(checks, [true, false, true, false]);
    }

    #[test]
    fn a_check_that_an_unconfirmed_primary_may_have_answered_is_repeated() {
        let mut watch = LossWatch::default();
        let confirmed = Eligibility::Confirmed { from: at(14_000), extends_from: at(4_000) };
        let checks = [confirmed, Eligibility::Unconfirmed, confirmed, confirmed]
            .map(|eligibility| watch.handle_eligibility(eligibility, at(2_000)));
        assert_eq!(checks, [true, false, true, false]);
    }

    #[test]
    fn held_leases_are_rechecked_on_a_nodes_first_connection_if_it_missed_a_lock() {
        for has_missed_lock in [true, false] {
            let mut watch = LossWatch::default();
            assert_eq!(watch.handle_connected(has_missed_lock), has_missed_lock);
            assert!(!watch.handle_connected(true));
        }
    }
}
