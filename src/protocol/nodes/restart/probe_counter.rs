//! Detects rollbacks with a counter that every probe increments.
//!
//! A node has one counter per run ID, and no client increments the counter of a finished run. After
//! a restart, the previous run's counter therefore shows whether the writes up to the last probe
//! survived.
//!
//! One counter for all runs would not work: after a rollback, other clients could raise it past the
//! remembered value before this client reads it.

use super::Id;

/// The last counter value that this client wrote, and the run ID of the server process that it
/// belongs to.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct ProbeCounter {
    run: Option<Id>,
    count: u64,
}

/// What the counter shows about a node's data.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum State {
    /// The node still has the increment from the last probe, so its data was not rolled back.
    Intact,
    RolledBack,
    Unknown,
}

impl ProbeCounter {
    /// Compares the remembered value with `stored`, the node's counter for the remembered run ID.
    /// `run` is the server's current run ID.
    pub(super) fn handle_read(&mut self, run: Option<Id>, stored: Option<u64>) -> State {
        let state = match (self.run, stored) {
            (Some(_), Some(stored)) if stored < self.count => {
                // Continue from the lower value, so that one rollback is reported once.
                self.count = stored;
                State::RolledBack
            }
            (Some(_), Some(_)) => State::Intact,
            _ => State::Unknown,
        };
        if self.run != run {
            *self = Self::default();
        }
        state
    }

    /// Records the result of an increment. Returns whether it shows a rollback.
    pub(super) fn handle_incremented(&mut self, run: Option<Id>, count: u64) -> bool {
        let older = run.is_some() && self.run == run && count <= self.count;
        *self = Self { run, count };
        older
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(name: &str) -> Option<Id> {
        Some(Id::of(name.as_bytes()))
    }

    /// A lower counter shows a rollback, in the same run and after a restart. Increments by other
    /// clients do not.
    #[test]
    fn a_lower_probe_counter_indicates_a_rollback() {
        let mut probe_counter = ProbeCounter::default();
        assert_eq!(probe_counter.handle_read(run("a"), Some(3)), State::Unknown);
        assert!(!probe_counter.handle_incremented(run("a"), 7));

        for (now, stored, state) in [
            ("a", Some(9), State::Intact),
            ("a", Some(7), State::Intact),
            ("a", Some(6), State::RolledBack),
            ("a", None, State::Unknown),
            ("b", Some(7), State::Intact),
            ("b", Some(6), State::RolledBack),
            ("b", Some(0), State::RolledBack),
            ("b", None, State::Unknown),
        ] {
            assert_eq!(
                probe_counter.clone().handle_read(run(now), stored),
                state,
                "{now} {stored:?}"
            );
        }

        for (now, raised, older) in
            [("a", 8, false), ("a", 7, true), ("a", 1, true), ("b", 1, false)]
        {
            assert_eq!(
                probe_counter.clone().handle_incremented(run(now), raised),
                older,
                "{now} {raised}"
            );
        }
    }

    #[test]
    fn a_rollback_is_reported_once() {
        let mut probe_counter = ProbeCounter::default();
        probe_counter.handle_incremented(run("a"), 7);
        assert_eq!(probe_counter.handle_read(run("a"), Some(3)), State::RolledBack);
        assert_eq!(probe_counter.handle_read(run("a"), Some(3)), State::Intact);
        assert!(!probe_counter.handle_incremented(run("a"), 4));
    }

    #[test]
    fn probe_counters_of_different_run_ids_are_independent() {
        let mut probe_counter = ProbeCounter::default();
        probe_counter.handle_incremented(run("a"), 7);
        assert_eq!(probe_counter.handle_read(run("b"), Some(7)), State::Intact);
        assert_eq!(
            probe_counter.handle_read(run("b"), Some(0)),
            State::Unknown,
            "nothing was raised in this run"
        );
        assert!(
            !probe_counter.handle_incremented(run("b"), 1)
                && probe_counter.handle_incremented(run("b"), 1)
        );
    }
}
