//! Acquiring several keys without deadlock.
//!
//! The keys have an order that all clients share. A request holds only a prefix of its keys while it waits, and waits
//! for the key that follows this prefix. So waiting requests cannot form a cycle.

use std::ops::Range;
use std::time::Duration;

use crate::protocol::time::Instant;
use crate::protocol::validity::Ttl;

/// The most keys of one request. Their commands take an eighth of what a node admits.
pub const MAX_KEYS: usize = 256;

/// What the request does next. Keys are numbered in their order.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Step {
    /// Try these keys concurrently, without waiting.
    Try(Range<usize>),
    /// Wait for this key, and renew the held ones meanwhile.
    Wait(usize),
    /// All keys are held.
    Done,
    /// Release everything, and report the last failure.
    Fail,
}

/// One request for several keys. After each `handle_*`, release all keys from [`MultiAcquisition::held`] on.
#[derive(Clone, Debug)]
pub struct MultiAcquisition {
    keys: usize,
    held: usize,
    deadline: Instant,
    /// The key after the prefix was refused.
    blocked: bool,
    failed: bool,
}

impl MultiAcquisition {
    /// A request for this many keys that may wait until `deadline`.
    pub fn new(keys: usize, deadline: Instant) -> Self {
        Self { keys, held: 0, deadline, blocked: false, failed: false }
    }

    /// The length of the prefix that the request keeps.
    pub fn held(&self) -> usize {
        self.held
    }

    /// The next step. A key that is known to be `contended` is waited for, so that its queue keeps its order.
    pub fn step(&self, contended: impl Fn(usize) -> bool, now: Instant) -> Step {
        if self.failed {
            return Step::Fail;
        }
        if self.held == self.keys {
            return Step::Done;
        }
        let end =
            (self.held..self.keys).find(|key| now < self.deadline && contended(*key)).unwrap_or(self.keys);
        if self.blocked || end == self.held { Step::Wait(self.held) } else { Step::Try(self.held..end) }
    }

    /// Whether each key of the step was acquired.
    pub fn handle_outcome(&mut self, step: &Step, acquired: impl IntoIterator<Item = bool>, now: Instant) {
        self.blocked = false;
        for acquired in acquired {
            if !acquired {
                self.blocked = true;
                self.failed = matches!(step, Step::Wait(_)) || now >= self.deadline;
                return;
            }
            self.held += 1;
        }
    }

    /// A held key was lost, or has too little validity left. The request starts again if there is time.
    pub fn handle_loss(&mut self, now: Instant) {
        (self.held, self.blocked, self.failed) = (0, false, now >= self.deadline);
    }
}

/// Whether a key is extended before the guard is returned, so that the caller gets nearly a whole TTL. `lag` is how much
/// earlier its validity ends than that of the last key.
pub fn is_stale(lag: Duration, ttl: Ttl) -> bool {
    lag > ttl.duration() / 10
}
