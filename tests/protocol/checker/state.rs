//! One state of the whole world as a few numbers, and what can happen next in it.

use super::scope::NODES;

/// Most clients of a scope.
pub(super) const CLIENTS: usize = 3;

/// Numbers of nodes, clients and wires, and what is left.
pub(super) const WORDS: usize = NODES + CLIENTS + CLIENTS * NODES + 1;

/// The bit for a client that may still die.
pub(super) const MAY_DIE: u8 = 128;

/// One state: the numbers of its parts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct State {
    pub(super) words: [u32; WORDS],
}

/// What a state has beside its parts.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rest {
    pub(super) step: u8,
    /// A bit for each connection that may still end, and [`MAY_DIE`].
    pub(super) cuts: u8,
    /// Four bits for restarts, four for wipes.
    pub(super) crashes: u8,
    /// The number of the highest token that was handed out, from one; zero for none.
    pub(super) token: u8,
}

impl State {
    pub(super) fn client(&self, client: usize) -> u32 {
        self.words[NODES + client]
    }

    pub(super) fn wire_place(client: usize, node: usize) -> usize {
        NODES + CLIENTS + client * NODES + node
    }

    pub(super) fn wire(&self, client: usize, node: usize) -> u32 {
        self.words[Self::wire_place(client, node)]
    }

    pub(super) fn rest(&self) -> Rest {
        let [step, cuts, crashes, token] = self.words[WORDS - 1].to_le_bytes();
        Rest { step, cuts, crashes, token }
    }

    pub(super) fn set_rest(&mut self, Rest { step, cuts, crashes, token }: Rest) {
        self.words[WORDS - 1] = u32::from_le_bytes([step, cuts, crashes, token]);
    }

    /// A number that differs for nearly all states.
    pub fn hash(&self) -> u64 {
        let mix = |hash: u64, word: &u32| {
            (hash.rotate_left(5) ^ u64::from(*word)).wrapping_mul(0x9e37_79b9_7f4a_7c15)
        };
        let hash = self.words.iter().fold(0, mix);
        hash ^ (hash >> 32)
    }
}

/// Something that can happen next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Event {
    Try(u8),
    Extend(u8),
    Drop(u8),
    TimeOut(u8),
    HandOn(u8),
    /// A client resumes the lock that another one took apart.
    Resume(u8, u8),
    /// A client's process ends.
    Die(u8),
    /// A client hears that this node has given it its vote.
    Wake(u8, u8),
    /// A node executes the next request on a wire.
    Execute(u8, u8),
    /// A client reads the next reply.
    Deliver(u8, u8),
    /// A node executes this call of a connection that ended in this step.
    Stray(u8, u8, u32, u8),
    Cut(u8, u8),
    Connect(u8, u8),
    /// A node is restarted, with its memory or without.
    Restart(u8),
    Wipe(u8),
    Step,
}
