//! Events that must occur somewhere in a scope. If no client ever got the lock, every invariant
//! would hold trivially.

use std::fmt;

use crate::simulation::checks::counters::counters;

counters! {
    /// A client held the lock.
    Held,
    /// A loser of a split vote got the lock later.
    HeldAfterSplit,
    /// No contender had a quorum.
    SplitVote,
    /// Another client held the lock, or the vote was split.
    Contended,
    /// Too few nodes replied.
    Unavailable,
    /// An acquire failed only because of the restart delay.
    TooYoung,
    /// A quorum granted, but too late.
    Exhausted,
    /// A grant did not count, because its node was in the restart delay.
    YoungNode,
    /// Two readers held the lock together.
    TwoReaders,
    /// A node refused a reader, because a writer had the gate.
    RefusedAtGate,
    /// A request held its first key while it waited for the second.
    WaitedWithKey,
    /// A client held both keys.
    BothKeys,
    /// A client probed a semaphore's slots.
    SlotsProbed,
    /// Two clients held one permit each.
    TwoPermits,
    /// A lock was revoked on a node.
    Revoked,
    /// A lock was extended.
    Extended,
    /// An extension was not confirmed, and the old validity remained.
    Unconfirmed,
    /// An extension found that too few nodes still had the key.
    ExtensionLost,
    /// An extension reached its quorum after the old validity had ended.
    ExtensionTooLate,
    /// A reply settled a cleanup.
    CleanupSettled,
    /// A cleanup was left to the TTL.
    CleanupLeftToTtl,
    /// A lock expired before its holder released it.
    Expired,
    /// A set was executed after its connection had ended.
    StraySet,
    /// A fenced acquire took a second round.
    Raised,
    /// A key was set again where it was missing.
    Healed,
    /// An extension that was not confirmed set the key again.
    HealedUnconfirmed,
    /// A holder entered a queue to get its key back on a node.
    HolderQueued,
    /// A lock was transferred to another process.
    Transferred,
    /// Another process resumed a lock.
    Resumed,
    /// A woken waiter got the lock.
    HandedOver,
    /// A waiter found its reservation by polling: it was not woken, or not in time.
    VoteFound,
    /// A claim from the queue failed, and the waiter kept its reservation.
    VoteKept,
    /// A waiter gave its reservation up after failed claims, and stayed first in the queue.
    Yielded,
    /// A waiter passed its reservation on, because its client lacked a quorum.
    StoodAside,
    /// A hand-over went to a waiter behind one that had died.
    DeadPassedOver,
    /// A wake-up came for an owner that had been released.
    StaleWakeUp,
}

/// A set of [`Seen`] events.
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
        f.debug_list()
            .entries(ALL.iter().map(|(seen, _)| seen).filter(|seen| self.has(**seen)))
            .finish()
    }
}
