//! What one search covers: who there is, what they may do, what may go wrong, and for how long.

use std::time::Duration;

use redquorum::protocol::lease::Terms;
use redquorum::protocol::message::{Key, Owner};
use redquorum::protocol::quorum::{NodeId, Quorum};
use redquorum::protocol::time::Instant;
use redquorum::protocol::validity::{Drift, Ttl};

use super::symmetry::Turn;
use crate::simulation::bugs::Bug;

/// Nodes of every scope: the fewest of which one may be away.
pub const NODES: usize = 3;

/// Time goes by in steps of this length. It is longer than all pauses and margins of the protocol, so that nothing
/// which is to happen "soon" is left for a later step.
const STEP: Duration = Duration::from_secs(10);

/// The same with a wait queue: longer than a vote lives, and than a waiter waits before it looks again.
const STEP_IN_QUEUE: Duration = Duration::from_millis(1_100);

/// The step at which a search begins: clocks are far from their origin.
const BEGIN: u32 = 1_000;

/// What a client may do at most.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Program {
    /// How often it asks for the lock, under a new owner each time.
    pub tries: u8,
    pub extensions: u8,
    /// Whether it may hand its lock on to another process, and whether that has the same clock.
    pub hands_on: Option<Clocks>,
    /// It does not ask for the lock, but resumes one that was handed on.
    pub resumes: bool,
    /// It waits in the queue.
    pub waits: bool,
}

impl Program {
    /// Asks for the lock so often, and lets go.
    pub const fn tries(tries: u8) -> Self {
        Self { tries, extensions: 0, hands_on: None, resumes: false, waits: false }
    }
}

/// What two processes have in common.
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
    /// How many steps time goes on.
    pub steps: u8,
    /// For how many steps a key lives.
    pub life: u32,
    /// The connections that may end, once each, by client and node. Where all clients and nodes are alike, one of them
    /// stands for all others.
    pub cuts: &'static [(u8, u8)],
    /// The node that may be restarted, with its memory or without, and how often each.
    pub crashing: u8,
    pub restarts: u8,
    pub wipes: u8,
    pub fenced: bool,
    /// The clients have two lists without a common node, as during a change of nodes.
    pub joint: bool,
    /// There is a wait queue. The first client has the lock, and the others stand there in their order. One client may
    /// die.
    pub queue: bool,
    /// Tries each order, also where it makes no difference, and folds nothing: to compare with.
    pub plain: bool,
    /// What is broken on purpose.
    pub broken: Option<Bug>,
}

impl Scope {
    pub fn key(&self) -> Key {
        Key::new(*b"k")
    }

    /// The present at a step.
    pub fn moment(&self, step: u8) -> Instant {
        Instant::default().after(self.step() * (BEGIN + u32::from(step)))
    }

    fn step(&self) -> Duration {
        if self.queue { STEP_IN_QUEUE } else { STEP }
    }

    /// The life given to a key: it ends just before a step, and the validity with it. So a validity that were a little
    /// too long would outlast its keys.
    pub fn ttl(&self) -> Ttl {
        Ttl::unchecked(self.step() * self.life - Duration::from_millis(1))
    }

    /// A client may stop waiting for answers at any moment, also at once.
    pub fn terms(&self) -> Terms {
        Terms {
            quorum: self.quorum(),
            ttl: self.ttl(),
            drift: Drift::default(),
            min_validity: self.ttl().duration() / 10,
            timeouts: redquorum::protocol::timeout::Timeouts::fixed(Duration::ZERO),
        }
    }

    pub fn quorum(&self) -> Quorum {
        let list = |nodes: std::ops::Range<usize>| nodes.map(NodeId::new).collect();
        let quorum = if self.joint { Quorum::joint(list(0..1), list(1..NODES)) } else { Quorum::of(NODES) };
        quorum.expect("three nodes")
    }

    /// The life that an extension asks for: the last of a lease asks for that which the key had at first, those before
    /// for a step less.
    pub fn extension_ttl(&self, left: u8) -> Ttl {
        if left == 0 { self.ttl() } else { self.short_ttl() }
    }

    pub fn short_ttl(&self) -> Ttl {
        Ttl::unchecked(self.step() * (self.life.max(2) - 1) - Duration::from_millis(1))
    }

    /// The owner of a client's try.
    pub fn owner(&self, client: u8, number: u8) -> Owner {
        let number = if self.broken == Some(Bug::OwnerReused) { 0 } else { number };
        let mut bytes = [0; 16];
        bytes[..2].copy_from_slice(&[client, number]);
        Owner::from_bytes(bytes)
    }

    /// Whether it is as before if clients and nodes get other names: the same connections may end, and the same node.
    pub fn is_same_for(&self, turn: &Turn) -> bool {
        let same = |(client, node): &(u8, u8)| {
            self.cuts.contains(&(turn.clients[usize::from(*client)], turn.nodes[usize::from(*node)]))
        };
        let crashes = self.restarts + self.wipes > 0;
        self.cuts.iter().all(same) && (!crashes || turn.nodes[usize::from(self.crashing)] == self.crashing)
    }

    /// Whether a lock may go from one client to another.
    pub fn hands_on(&self) -> bool {
        self.clients.iter().any(|client| client.resumes)
    }

    /// Whether these two clients may do the same, and would go on in the same way.
    pub fn is_alike(&self, client: usize, other: usize) -> bool {
        let clocks_differ = self.fenced || matches!(self.broken, Some(Bug::WallClock | Bug::ClockSleeps));
        client == other || (self.clients[client] == self.clients[other] && !clocks_differ)
    }

    /// What a client's wall clock suggests for a fencing counter. Only the first client's is right, all others are far
    /// behind.
    pub fn candidate(&self, client: u8, now: Instant) -> u64 {
        if client == 0 { now.as_nanos() / 1_000 } else { u64::from(client) }
    }
}

/// What people call a client.
pub fn name(client: usize) -> char {
    char::from(b'A' + client as u8)
}

/// Whose owner it is.
pub fn client_of(owner: Owner) -> usize {
    usize::from(owner.to_hex()[1] - b'0')
}

/// Which of its client's owners it is.
pub fn number_of(owner: Owner) -> u8 {
    owner.to_hex()[3] - b'0'
}
