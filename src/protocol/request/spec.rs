//! What a request asks for, and the role that each of its keys plays.

use std::sync::Arc;
use std::time::Duration;

use super::Host;
use crate::protocol::lock::Ttl;
use crate::protocol::lock::lease::{Options, Params, QueueNodes};
use crate::protocol::lock::message::Key;
use crate::protocol::lock::wait::Wait;
use crate::protocol::nodes::rank::Ranks;
use crate::protocol::primitives::owner::OwnerKind;
use crate::protocol::primitives::slots::Semaphore;
use crate::protocol::waiting::SILENT_AFTER;
use crate::protocol::waiting::backoff::Backoff;

/// The most keys of one request: an eighth of the most attempts that a client has in flight.
pub const MAX_KEYS: usize = 256;

/// The gate that a waiting writer holds has a short TTL. That TTL is at least this many round-trip
/// timeouts, so that there is time to renew it on slow links.
const GATE_ROUND_TRIPS: u32 = 6;

/// A validated request.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Spec {
    pub target: Target,
    /// The parameters of each lease.
    pub params: Params,
    /// How long the request may wait.
    pub wait: Wait,
    /// Whether the request may wait in a queue.
    pub queues: bool,
    /// The pauses between attempts outside the queue.
    pub backoff: Backoff,
    /// Whether each lease gets a fencing token.
    pub fenced: bool,
    /// The longest time for which each lease may be held.
    pub max_hold: Option<Duration>,
    /// Whether to assume that the key has waiters, as in an election.
    pub contended: bool,
    /// Whether the lock is for a job, whose records follow it.
    pub is_job: bool,
}

/// The kind of lock that a request asks for, with its keys.
///
/// A queue alone cannot make readers wait for a writer: it lives on one node, and readers could
/// still win a quorum on the other nodes. So a read-write lock has a second ordinary lock, the
/// *gate*. A writer acquires the gate before it waits for the key, and holds the gate until it has
/// released the key. Nodes on which a writer has the gate refuse new readers, who then wait in the
/// gate's queue. The gate affects order, never exclusion.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Target {
    /// An exclusive lock on one key.
    Lock(Key),
    /// All of these keys, which are sorted and distinct. There is at least one.
    All(Arc<[Key]>),
    /// A permit of a semaphore, which is a lock on any one of its slots.
    Permit(Semaphore),
    /// A read lock: the key, shared with other readers.
    Read { key: Key, gate: Key },
    /// A write lock: first the gate, which keeps new readers out, and then the key itself.
    Write { key: Key, gate: Key },
}

/// The purpose of one of a request's leases, which determines how it is acquired and where it
/// queues.
#[derive(Clone, Copy, Debug)]
pub(super) enum Role<'a> {
    Lock(&'a Key),
    Gate(&'a Key),
    Reader { key: &'a Key, gate: &'a Key },
    Permit(&'a Semaphore),
}

impl Target {
    /// The number of leases that the request acquires.
    pub fn leases(&self) -> usize {
        match self {
            Self::All(keys) => keys.len(),
            Self::Write { .. } => 2,
            Self::Lock(_) | Self::Permit(_) | Self::Read { .. } => 1,
        }
    }

    /// The index of the first lease that provides exclusion: 1 for a writer, whose lease 0 is the
    /// gate, and otherwise 0.
    pub fn first_guarded(&self) -> usize {
        usize::from(matches!(self, Self::Write { .. }))
    }

    /// The key that errors and logs name for a lease.
    pub fn key(&self, index: usize) -> Key {
        match self {
            Self::Lock(key) | Self::Read { key, .. } | Self::Write { key, .. } => key.clone(),
            Self::All(keys) => keys[index].clone(),
            Self::Permit(semaphore) => semaphore.slot(0),
        }
    }

    pub(super) fn role(&self, index: usize) -> Role<'_> {
        match self {
            Self::Write { gate, .. } if index == 0 => Role::Gate(gate),
            Self::Lock(key) | Self::Write { key, .. } => Role::Lock(key),
            Self::All(keys) => Role::Lock(&keys[index]),
            Self::Permit(semaphore) => Role::Permit(semaphore),
            Self::Read { key, gate } => Role::Reader { key, gate },
        }
    }
}

impl<'a> Role<'a> {
    /// The key in whose queue the request waits.
    pub(super) fn queue(self) -> &'a Key {
        match self {
            Self::Lock(key) | Self::Gate(key) | Self::Reader { gate: key, .. } => key,
            Self::Permit(semaphore) => semaphore.queue(),
        }
    }

    /// The nodes that may host the request's queue, in order of preference. For a semaphore they
    /// are ranked by its first slot's key. Plain locks may queue for a slot, and this puts the
    /// semaphore's queue on a node where it can see them.
    pub(super) fn ranks(self, host: &impl Host) -> Option<Ranks> {
        match self {
            Self::Permit(semaphore) => host.ranks(&semaphore.slot(0)),
            _ => host.ranks(self.queue()),
        }
    }

    /// The same for the key that is locked, which for a reader is not the one that it queues under.
    pub(super) fn ranks_of_lock(self, host: &impl Host) -> Option<Ranks> {
        if let Self::Reader { key, .. } = self { host.ranks(key) } else { self.ranks(host) }
    }

    /// The kind of owner that waits in the queue.
    pub(super) fn waiter_kind(self) -> OwnerKind {
        match self {
            Self::Lock(_) => OwnerKind::Plain,
            Self::Gate(_) => OwnerKind::Writer,
            Self::Reader { .. } => OwnerKind::QueuedReader,
            Self::Permit(semaphore) => semaphore.waiter_kind(),
        }
    }
}

impl Spec {
    /// Whether other waiters are known or expected for the key.
    pub(super) fn is_contended(&self, role: Role<'_>, host: &impl Host) -> bool {
        self.contended || host.is_contended(role.queue())
    }

    /// Whether the wait is too short to queue for a key.
    pub(super) fn has_short_wait(&self, host: &impl Host) -> bool {
        let now = host.now();
        self.wait.deadline(now) <= now.after(host.slowest().timeout())
    }

    pub(super) fn is_multi_key_try(&self, host: &impl Host) -> bool {
        matches!(self.target, Target::All(_)) && self.has_short_wait(host)
    }

    /// The parameters of a lease that starts now.
    pub(super) fn params(&self, role: Role<'_>, host: &impl Host) -> Params {
        let mut params = self.params;
        let slowest = host.slowest();
        if let Role::Gate(_) = role {
            // Give the gate a short TTL, so that a writer that dies while waiting blocks others no
            // longer than any other dead waiter does.
            let ttl = SILENT_AFTER.max(slowest.timeout().saturating_mul(GATE_ROUND_TRIPS));
            if ttl < params.ttl.duration() {
                params.ttl = Ttl::unchecked(ttl);
                params.min_validity = params.min_validity.min(ttl / 10);
            }
        }
        params.adapted(slowest)
    }

    /// The options of a lease that starts now.
    pub(super) fn options(&self, role: Role<'_>, host: &mut impl Host) -> Options {
        let queues =
            role.ranks_of_lock(host).map(|ranks| ranks.queues(host.client(), self.params.quorum));
        let (queues, contended) = match role {
            // Release a permit with the hand-over script on every node. Only that script checks
            // both the semaphore's shared queue and the slot's own queue, and the latter may be on
            // any node.
            Role::Permit(_) => (
                queues.map(|queues| QueueNodes { nodes: self.params.quorum.all(), ..queues }),
                true,
            ),
            Role::Reader { key, .. } => (queues, host.is_contended(key)),
            // Always release the gate with the hand-over script, because readers may have queued
            // for it unnoticed. Asking for waiters first would delay them by a round trip.
            Role::Gate(_) => (queues, true),
            Role::Lock(_) => (queues, self.is_contended(role, host)),
        };
        let is_gate = matches!(role, Role::Gate(_));
        let base =
            if self.fenced && !is_gate { host.fenced_lease_options() } else { Options::default() };
        Options { max_hold: self.max_hold.filter(|_| !is_gate), queues, contended, ..base }
    }
}
