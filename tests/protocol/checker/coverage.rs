//! What must happen somewhere in a scope. In a search in which no client ever gets the lock, every invariant would hold.

use std::fmt;

use crate::simulation::counters::counters;

counters! {
    /// A client held the lock.
    Held,
    /// A loser of a split vote got the lock later.
    HeldAfterSplit,
    /// No contender had a quorum.
    SplitVote,
    /// Another held the lock, or the vote was split.
    Contended,
    /// Too few nodes answered.
    Unavailable,
    /// Failed by the restart delay alone.
    TooYoung,
    /// Enough grants, and too late.
    Exhausted,
    /// A grant that does not count.
    YoungNode,
    /// A lock was extended.
    Extended,
    /// An extension was not confirmed, and the old validity stood.
    Unconfirmed,
    /// An extension found the quorum gone.
    ExtensionLost,
    /// An extension's quorum came after the old validity.
    ExtensionTooLate,
    /// An answer settled a cleanup.
    CleanupSettled,
    /// A cleanup was left to the TTL.
    CleanupLeftToTtl,
    /// A validity ended while its holder was still there.
    Expired,
    /// A set was executed after its connection had ended.
    StraySet,
    /// A fenced acquire took a second round.
    Raised,
    /// A key was set again where it was missing.
    Healed,
    /// A lock was handed on to another process.
    HandedOn,
    /// Another process went on with a lock.
    Resumed,
    /// A woken waiter got the lock.
    HandedOver,
    /// A waiter got the lock after a look at its node: it was not woken, or not in time.
    VoteFound,
    /// A claim from the queue failed, and the waiter kept its vote.
    VoteKept,
    /// A hand-over went to a waiter behind one that had died.
    DeadPassedOver,
    /// A wake-up came for an owner that had been released.
    StaleWakeUp,
}

/// What was seen.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub struct Sights(u64);

impl Sights {
    pub fn add(&mut self, seen: Seen) {
        self.0 |= 1 << seen as u32;
    }

    pub fn merge(&mut self, other: Sights) {
        self.0 |= other.0;
    }

    pub fn has(self, seen: Seen) -> bool {
        self.0 & (1 << seen as u32) != 0
    }
}

impl fmt::Debug for Sights {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(ALL.iter().map(|(seen, _)| seen).filter(|seen| self.has(**seen))).finish()
    }
}
