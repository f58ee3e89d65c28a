//! A count that every look raises. It shows whether a node went back to an older state.
//!
//! A node keeps one count for each of its runs, and no client raises the count of a run that has ended. So after a restart
//! the count of the run before shows whether the node still has what was written at the last look. A single count would not
//! show it: other clients raise it after the restart, beyond the remembered value.

use super::Id;

/// The count that a client remembers of a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct ProbeCounter {
    run: Option<Id>,
    count: u64,
}

/// The meaning of the counts for a node's state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum State {
    /// It has what was written at the last look.
    AsSeen,
    /// It has an older state.
    Older,
    /// Unknown.
    Unknown,
}

impl ProbeCounter {
    /// The count of the last known run, as the node has it now; zero if there is none. `run` is the present run.
    pub(super) fn handle_kept(&mut self, run: Option<Id>, kept: Option<u64>) -> State {
        let state = match (self.run, kept) {
            (Some(_), Some(kept)) if kept < self.count => {
                // The next count goes on from there, and is no second loss.
                self.count = kept;
                State::Older
            }
            (Some(_), Some(_)) => State::AsSeen,
            _ => State::Unknown,
        };
        if self.run != run {
            *self = Self::default();
        }
        state
    }

    /// The count of the present run, raised. Returns whether that shows an older state: counts only rise.
    pub(super) fn handle_raised(&mut self, run: Option<Id>, count: u64) -> bool {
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

    /// A count lower than remembered shows an older state, in the same run and after a restart. A count that other clients
    /// raised since does not.
    #[test]
    fn a_lower_count_is_an_older_state() {
        let mut probe_counter = ProbeCounter::default();
        assert_eq!(probe_counter.handle_kept(run("a"), Some(3)), State::Unknown);
        assert!(!probe_counter.handle_raised(run("a"), 7));
        for (now, kept, state) in [
            ("a", Some(9), State::AsSeen),
            ("a", Some(7), State::AsSeen),
            ("a", Some(6), State::Older),
            ("a", None, State::Unknown),
            ("b", Some(7), State::AsSeen),
            ("b", Some(6), State::Older),
            ("b", Some(0), State::Older),
            ("b", None, State::Unknown),
        ] {
            assert_eq!(probe_counter.clone().handle_kept(run(now), kept), state, "{now} {kept:?}");
        }
        for (now, raised, older) in [("a", 8, false), ("a", 7, true), ("a", 1, true), ("b", 1, false)] {
            assert_eq!(probe_counter.clone().handle_raised(run(now), raised), older, "{now} {raised}");
        }
    }

    /// An older state is told once.
    #[test]
    fn counts_go_on_from_the_older_state() {
        let mut probe_counter = ProbeCounter::default();
        probe_counter.handle_raised(run("a"), 7);
        assert_eq!(probe_counter.handle_kept(run("a"), Some(3)), State::Older);
        assert_eq!(probe_counter.handle_kept(run("a"), Some(3)), State::AsSeen);
        assert!(!probe_counter.handle_raised(run("a"), 4));
    }

    /// The count of one run says nothing of another.
    #[test]
    fn each_run_has_its_count() {
        let mut probe_counter = ProbeCounter::default();
        probe_counter.handle_raised(run("a"), 7);
        assert_eq!(probe_counter.handle_kept(run("b"), Some(7)), State::AsSeen);
        assert_eq!(
            probe_counter.handle_kept(run("b"), Some(0)),
            State::Unknown,
            "nothing was raised in this run"
        );
        assert!(!probe_counter.handle_raised(run("b"), 1) && probe_counter.handle_raised(run("b"), 1));
    }
}
