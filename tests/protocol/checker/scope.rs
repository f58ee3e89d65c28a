//! What one search covers: the clients, their actions, the faults, and the number of time steps.

use std::time::Duration;

use redquorum::protocol::lock::lease::Params;
use redquorum::protocol::lock::message::{Key, Owner};
use redquorum::protocol::lock::{Drift, Instant, NodeId, Quorum, Ttl};
use redquorum::protocol::primitives::owner::OwnerKind;
use redquorum::protocol::primitives::slots::Semaphore;
use redquorum::protocol::request::Target;

use super::symmetry::Turn;
use crate::simulation::checks::invariants::Invariant;
use crate::simulation::injection::bugs::Bug;

/// The number of nodes in every scope: the fewest that tolerate one failure.
pub const NODES: usize = 3;

/// Time advances in steps of this length. It exceeds all pauses and margins of the protocol, so a
/// short timer never lasts beyond the next step.
const STEP: Duration = Duration::from_secs(10);

/// The step length with a wait queue: longer than a reservation's TTL, and than the poll interval.
const STEP_IN_QUEUE: Duration = Duration::from_millis(1_100);

/// The step at which a search begins, so that clocks are far from their origin.
const BEGIN: u32 = 1_000;

/// What a client may do at most.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Program {
    /// How many attempts it may make, each with a new owner.
    pub tries: u8,
    pub extensions: u8,
    /// Whether its extensions are the checks of a lock that is not renewed.
    pub checks: bool,
    /// Whether it may transfer its lock to another process, and whether that has the same clock.
    pub transfers: Option<Clocks>,
    /// Whether it resumes a transferred lock instead of acquiring one.
    pub resumes: bool,
    /// Whether it waits in the queue.
    pub waits: bool,
    /// Whether it finds no quorum usable, from when it has queued until the first step.
    pub is_cut_off: bool,
    pub asks: Asks,
    /// Whether its TTL is [`Scope::short_ttl`].
    pub is_brief: bool,
}

impl Program {
    /// A client that makes this many attempts, and does nothing with a lock but release it.
    pub const fn tries(tries: u8) -> Self {
        Self {
            tries,
            extensions: 0,
            checks: false,
            transfers: None,
            resumes: false,
            waits: false,
            is_cut_off: false,
            asks: Asks::Lock,
            is_brief: false,
        }
    }
}

/// What a client asks for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Asks {
    /// A plain lock on the main key.
    Lock,
    /// A plain lock on the first key.
    First,
    /// The main key, shared with other readers.
    Read,
    /// The gate, and then the main key.
    Write,
    /// Both keys.
    Both,
    /// Either key, as a permit of a semaphore.
    Permit,
}

/// Whether the two processes of a transfer share a clock.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Clocks {
    /// They run on one machine.
    Same,
    Different,
}

#[derive(Clone, Copy, Debug)]
pub struct Scope {
    pub name: &'static str,
    pub clients: &'static [Program],
    /// How many times the clock may advance.
    pub steps: u8,
    /// The TTL of a key, in steps.
    pub life: u32,
    /// The connections that may be cut, once each, as (client, node). If all clients and nodes are
    /// symmetric, one connection represents all.
    pub cuts: &'static [(u8, u8)],
    /// The node that may be restarted: `restarts` times with its data, and `wipes` times without.
    pub crashing: u8,
    pub restarts: u8,
    pub wipes: u8,
    /// Whether an operator may revoke an exclusive lock on any node at any time.
    pub revokes: bool,
    /// Shrinks the scope: a reply arrives as its request is executed, and no client gives up before
    /// it has the lock. A request may still be delayed without limit, which also stands for its
    /// loss.
    pub is_coarse: bool,
    pub fenced: bool,
    /// Whether the clients have two disjoint node lists, as during a change of nodes.
    pub joint: bool,
    /// Whether there is a wait queue. If so, the first client starts with the lock, the others are
    /// queued in order, and one client may die unless the lock is transferred.
    pub queue: bool,
    /// Whether the hand-over replaces a release that checks for waiters, as it does outside a
    /// batch.
    pub hands_over_at_once: bool,
    /// Turns off the partial-order and symmetry reductions, for comparison.
    pub is_unreduced: bool,
    /// The injected bug, if any.
    pub broken: Option<Bug>,
}

impl Scope {
    /// The main key.
    pub fn key(&self) -> Key {
        let [_, key] = self.keys();
        key
    }

    /// The two keys, in the order in which requests take them. The first is a read-write lock's
    /// gate.
    pub fn keys(&self) -> [Key; 2] {
        if self.is_asked_for(Asks::Permit) {
            return [0, 1].map(|slot| semaphore().slot(slot));
        }
        [Key::new(*b"gate"), Key::new(*b"k")]
    }

    pub fn target(&self, client: u8) -> Target {
        let [first, key] = self.keys();
        match self.clients[usize::from(client)].asks {
            Asks::Lock => Target::Lock(key),
            Asks::First => Target::Lock(first),
            Asks::Read => Target::Read { key, gate: first },
            Asks::Write => Target::Write { key, gate: first },
            Asks::Both => Target::All([first, key].into()),
            Asks::Permit => Target::Permit(semaphore()),
        }
    }

    pub fn is_asked_for(&self, asks: Asks) -> bool {
        self.clients.iter().any(|client| client.asks == asks)
    }

    pub fn reads(&self, client: usize) -> bool {
        self.clients[client].asks == Asks::Read
    }

    /// The time in this step.
    pub fn moment(&self, step: u8) -> Instant {
        Instant::default().after(self.step() * (BEGIN + u32::from(step)))
    }

    fn step(&self) -> Duration {
        if self.queue { STEP_IN_QUEUE } else { STEP }
    }

    /// The TTL of a key. The key and its validity both end just before a step, so a validity that
    /// is slightly too long outlasts its keys.
    pub fn ttl(&self) -> Ttl {
        Ttl::unchecked(self.step() * self.life - Duration::from_millis(1))
    }

    /// The reply timeout is zero, so that the search may time out a round at any point.
    pub fn params(&self, client: u8) -> Params {
        Params {
            quorum: self.quorum(),
            ttl: if self.clients[usize::from(client)].is_brief {
                self.short_ttl()
            } else {
                self.ttl()
            },
            drift: Drift::default(),
            min_validity: self.ttl().duration() / 10,
            timeouts: redquorum::protocol::lock::Timeouts::fixed(Duration::ZERO),
        }
    }

    pub fn quorum(&self) -> Quorum {
        let list = |nodes: std::ops::Range<usize>| nodes.map(NodeId::new).collect();
        let quorum =
            if self.joint { Quorum::joint(list(0..1), list(1..NODES)) } else { Quorum::of(NODES) };
        quorum.expect("three nodes")
    }

    /// The TTL of an extension, when `left` more may follow. The last one requests the original
    /// TTL, and earlier ones a step less.
    pub fn extension_ttl(&self, left: u8) -> Ttl {
        if left == 0 { self.ttl() } else { self.short_ttl() }
    }

    pub fn short_ttl(&self) -> Ttl {
        Ttl::unchecked(self.step() * (self.life.max(2) - 1) - Duration::from_millis(1))
    }

    /// The owner of a client's attempt with this number.
    pub fn owner(&self, client: u8, number: u8, kind: OwnerKind) -> Owner {
        let number = if self.broken == Some(Bug::OwnerReused) { 0 } else { number };
        let mut bytes = [0; 16];
        // The leading bytes are for the mark of the kind.
        bytes[4..6].copy_from_slice(&[client, number]);
        kind.owner(bytes)
    }

    /// Whether a renaming of clients and nodes preserves the scope: the connections that may be
    /// cut, and the node that may crash.
    pub fn is_same_for(&self, turn: &Turn) -> bool {
        let same = |(client, node): &(u8, u8)| {
            self.cuts
                .contains(&(turn.clients[usize::from(*client)], turn.nodes[usize::from(*node)]))
        };
        let crashes = self.restarts + self.wipes > 0;
        self.cuts.iter().all(same)
            && (!crashes || turn.nodes[usize::from(self.crashing)] == self.crashing)
    }

    /// Whether the search reports a violation of this invariant. With an injected bug, only the
    /// invariant that must catch it counts; for readers, permits and revocations, so does its
    /// effect on exclusion.
    pub fn checks(&self, invariant: Invariant) -> bool {
        let excludes =
            matches!(invariant, Invariant::MutualExclusion | Invariant::ValidityIsCovered);
        let shares =
            self.revokes || self.is_asked_for(Asks::Read) || self.is_asked_for(Asks::Permit);
        self.broken.is_none_or(|bug| bug.invariant() == invariant) || (shares && excludes)
    }

    /// Whether a lock may be transferred between clients.
    pub fn transfers(&self) -> bool {
        self.clients.iter().any(|client| client.resumes)
    }

    /// Whether these two clients are interchangeable: they have the same program and the same
    /// clock.
    pub fn is_alike(&self, client: usize, other: usize) -> bool {
        let clocks_differ =
            self.fenced || matches!(self.broken, Some(Bug::WallClock | Bug::ClockSleeps));
        client == other || (self.clients[client] == self.clients[other] && !clocks_differ)
    }

    /// A client's candidate for a fencing token. Only the first client's wall clock is right; all
    /// others are far behind.
    pub fn candidate(&self, client: u8, now: Instant) -> u64 {
        if client == 0 { now.as_nanos() / 1_000 } else { u64::from(client) }
    }
}

fn semaphore() -> Semaphore {
    Semaphore::new(b"s", 2).expect("two permits")
}

/// The letter that names a client in traces.
pub fn name(client: usize) -> char {
    char::from(b'A' + client as u8)
}

/// The client that an owner belongs to.
pub fn client_of(owner: Owner) -> usize {
    usize::from(owner.to_hex()[9] - b'0')
}

/// The index of an owner among those of its client.
pub fn number_of(owner: Owner) -> u8 {
    owner.to_hex()[11] - b'0'
}
