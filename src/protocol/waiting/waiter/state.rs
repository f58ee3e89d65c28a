//! The parts of a waiter's state.

use crate::protocol::lock::in_doubt::Doubt;
use crate::protocol::lock::message::{CallId, Owner};
use crate::protocol::lock::{Instant, NodeId};
use crate::protocol::nodes::rank::Ranks;

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum State {
    /// The waiter is waiting for the client's rate limiter to let it enter the queue. This state
    /// has no timeout, since all delayed waiters would then enter at the same time.
    Entering,
    /// A poll is in flight.
    Polling {
        poll: Poll,
        until: Instant,
    },
    /// The waiter is in the queue, and polls again at this time.
    Queued {
        poll: Instant,
    },
    /// A claim is in progress. The claim's lease, not the waiter, now tracks the owner's writes to
    /// the queue node.
    Claiming {
        /// Whether the claim started with plain sets, whose replies never show a TTL.
        with_sets: bool,
    },
    /// The claim failed. The waiter keeps its reservation, and claims again at this time.
    Reserved {
        until: Instant,
    },
    /// The waiter has freed the key, but may still have a queue entry. At this time it removes that
    /// entry, and starts again from the best node.
    GivingWay {
        until: Instant,
    },
    /// The waiter has left a node that did not reply, and re-enters there at this time.
    BackingOff {
        until: Instant,
    },
    /// The waiter is in no queue, because its client lacks a quorum.
    StandingAside,
    /// The waiter needs a new owner value, for the given purpose.
    Wanting(Want),
    Out,
}

/// What a poll does besides entering the queue or reading the position.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum Poll {
    Plain,
    /// Takes over the queue entry and the reservation of this earlier owner.
    Rename(Entry),
    /// Takes over the position of this earlier owner, and frees the key.
    Yield(Entry),
}

impl Poll {
    /// The owner that the poll replaces.
    pub(super) fn earlier(self) -> Option<Entry> {
        match self {
            Self::Plain => None,
            Self::Rename(earlier) | Self::Yield(earlier) => Some(earlier),
        }
    }

    pub(super) fn yields(self) -> bool {
        matches!(self, Self::Yield(_))
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum Want {
    /// The new owner will enter the queue on the node at this index of the ranking.
    Enter { rank: usize, pacing: Pacing },
    /// The new owner sends [`Poll::Rename`].
    Rename,
    /// The new owner sends [`Poll::Yield`].
    Yield,
}

/// Whether a waiter still needs the permission of the client's rate limiter to enter a queue.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum Pacing {
    Needed,
    Passed,
}

/// An owner value that the waiter uses, with the record of its writes to the queue node.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) struct Entry {
    pub(super) owner: Owner,
    pub(super) doubt: Doubt,
}

impl Entry {
    pub(super) fn of(owner: Owner) -> Self {
        Self { owner, doubt: Doubt::default() }
    }
}

/// What the waiter locks when its turn comes.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) enum Target {
    /// The key that it queues under, with the owner that it queues with.
    QueuedKey,
    /// Another key, with a separate owner: a semaphore's slot, or the key behind a read-write
    /// lock's gate.
    OtherKey(Offers),
}

/// The slots that a semaphore's queue has offered to a waiter.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Offers {
    pub(super) latest: u8,
    /// The slots that the queue may still withhold because this waiter failed to claim them. No
    /// wake-up announces the end of that, so this waiter polls then, or passes the slots on if it
    /// leaves.
    pub(super) withheld: Vec<u8>,
}

/// The waiter's role among its client's waiters on one key and node.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum Role {
    /// It polls for all of them.
    Leader,
    Follower,
}

/// The node on which the waiter queues.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct QueueNode {
    pub(super) ranks: Ranks,
    /// The node's index in `ranks`.
    pub(super) rank: usize,
    /// When the waiter moved there.
    pub(super) since: Instant,
    /// Whether the waiter has had a queue entry there.
    pub(super) had_entry: bool,
    /// Whether the client gets no wake-ups from the node, so that the waiter relies on polling.
    pub(super) needs_polling: bool,
    /// How many polls in a row got no usable reply.
    pub(super) misses: u32,
}

impl QueueNode {
    pub(super) fn id(&self) -> NodeId {
        self.at(self.rank)
    }

    pub(super) fn at(&self, rank: usize) -> NodeId {
        self.ranks.as_slice().get(rank).copied().unwrap_or(NodeId::new(0))
    }

    pub(super) fn rank_of(&self, node: NodeId) -> Option<usize> {
        self.ranks.as_slice().iter().position(|ranked| *ranked == node)
    }

    /// Whether no node is left to fail over to.
    pub(super) fn is_last(&self) -> bool {
        self.rank + 1 >= self.ranks.as_slice().len()
    }
}

/// The polls that the waiter has sent.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Polls {
    pub(super) latest: CallId,
    /// When the latest was sent.
    pub(super) sent: Instant,
    /// The first of the current owner. Replies with lower IDs belong to previous owners, and are
    /// ignored.
    pub(super) first_of_owner: CallId,
}

/// What the waiter has learnt from its failed claims.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct FailedClaims {
    /// Their number, which is also the exponent of the backoff. It is lowered when the holder's key
    /// is about to expire.
    pub(super) count: u32,
    /// How many failed in a row although no other client seemed to hold the lock, as in a split
    /// vote.
    pub(super) without_holder: u32,
    pub(super) blocker: Blocker,
}

/// What refused the last claim.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(super) enum Blocker {
    /// A key whose release wakes the waiter.
    #[default]
    Owner,
    /// Another library's value, or readers.
    Foreign,
    /// Keys without a TTL.
    NoTtl,
}
