//! The bookkeeping of a breadth-first search, which all model checkers share.

use std::collections::{HashSet, VecDeque};
use std::hash::{BuildHasher, Hash};

/// The states to expand, nearest first, and the shortest path to each. States with the same key `K` count as one.
pub struct Frontier<S, K, E, H> {
    pub seen: HashSet<K, H>,
    open: VecDeque<S>,
    /// For each state but the first, in the order of their discovery: its predecessor's number, and the event between.
    steps: Vec<(u32, E)>,
    /// The number of states that [`Frontier::pop`] has returned.
    pub expanded: usize,
}

impl<S, K: Eq + Hash, E: Copy, H: BuildHasher + Default> Frontier<S, K, E, H> {
    pub fn new(first: S, key: K) -> Self {
        Self { seen: HashSet::from_iter([key]), open: [first].into(), steps: Vec::new(), expanded: 0 }
    }

    /// The next state to expand.
    pub fn pop(&mut self) -> Option<S> {
        self.open.pop_front().inspect(|_| self.expanded += 1)
    }

    /// Adds a successor of the state that is being expanded, unless its key is known.
    pub fn push(&mut self, event: E, state: S, key: K) {
        if self.seen.insert(key) {
            self.steps.push((self.expanded as u32 - 1, event));
            self.open.push_back(state);
        }
    }

    /// The events that lead to the state that is being expanded.
    pub fn path(&self) -> Vec<E> {
        let step_to = |number: usize| number.checked_sub(1).map(|index| self.steps[index]);
        let steps =
            std::iter::successors(step_to(self.expanded - 1), |(before, _)| step_to(*before as usize));
        let mut path: Vec<_> = steps.map(|(_, event)| event).collect();
        path.reverse();
        path
    }
}
