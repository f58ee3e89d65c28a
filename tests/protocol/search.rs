//! The bookkeeping of a breadth-first search, which all model checkers share.

use std::collections::{HashMap, HashSet, VecDeque};
use std::hash::{BuildHasherDefault, Hash, Hasher};

/// A map with a hash that is quick for numbers. Nobody chooses the keys here to do harm.
pub type Map<K, V> = HashMap<K, V, BuildHasherDefault<Mix>>;
pub type Set<K> = HashSet<K, BuildHasherDefault<Mix>>;

/// The hash of a [`Map`] or [`Set`].
#[derive(Default)]
pub struct Mix(u64);

impl Hasher for Mix {
    fn finish(&self) -> u64 {
        self.0 ^ (self.0 >> 32)
    }

    fn write(&mut self, bytes: &[u8]) {
        let (words, rest) = bytes.as_chunks();
        words.iter().for_each(|word| self.write_u64(u64::from_le_bytes(*word)));
        rest.iter().for_each(|byte| self.write_u8(*byte));
    }

    fn write_u8(&mut self, number: u8) {
        self.write_u64(number.into());
    }

    fn write_u32(&mut self, number: u32) {
        self.write_u64(number.into());
    }

    fn write_usize(&mut self, number: usize) {
        self.write_u64(number as u64);
    }

    fn write_u64(&mut self, number: u64) {
        self.0 = (self.0.rotate_left(26) ^ number).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    }
}

/// The states to expand, nearest first, and the shortest path to each. States with the same key `K`
/// count as one.
pub struct Frontier<S, K, E> {
    pub seen: Set<K>,
    open: VecDeque<S>,
    /// For each state but the first, in the order of their discovery: its predecessor's number, and
    /// the event between.
    steps: Vec<(u32, E)>,
    /// The number of states that [`Frontier::pop`] has returned.
    pub expanded: usize,
}

impl<S, K: Eq + Hash, E: Copy> Frontier<S, K, E> {
    pub fn new(first: S, key: K) -> Self {
        Self {
            seen: HashSet::from_iter([key]),
            open: [first].into(),
            steps: Vec::new(),
            expanded: 0,
        }
    }

    /// The next state to expand.
    pub fn pop(&mut self) -> Option<S> {
        self.open.pop_front().inspect(|_| self.expanded += 1)
    }

    /// Adds a successor of the state that is being expanded, unless its key is known. Returns
    /// whether it was new.
    pub fn push(&mut self, event: E, state: S, key: K) -> bool {
        let is_new = self.seen.insert(key);
        if is_new {
            self.steps.push((self.expanded as u32 - 1, event));
            self.open.push_back(state);
        }
        is_new
    }

    /// The events that lead to the state that is being expanded.
    pub fn path(&self) -> Vec<E> {
        let step_to = |number: usize| number.checked_sub(1).map(|index| self.steps[index]);
        let steps = std::iter::successors(step_to(self.expanded - 1), |(before, _)| {
            step_to(*before as usize)
        });
        let mut path: Vec<_> = steps.map(|(_, event)| event).collect();
        path.reverse();
        path
    }
}
