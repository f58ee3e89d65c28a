//! A global state as an array of IDs, and the events that lead from one state to the next.

use super::scope::NODES;

/// The most clients of a scope.
pub(super) const CLIENTS: usize = 3;

/// The length of a state: one ID for each node, client and wire, and one word for [`Rest`].
pub(super) const WORDS: usize = NODES + CLIENTS + CLIENTS * NODES + 1;

/// One state: the interned IDs of its nodes, clients and wires.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct State {
    pub(super) words: [u32; WORDS],
}

/// The fields that are packed into a state's last word.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rest {
    pub(super) step: u8,
    /// A bit for each connection that may still be cut, of at most seven.
    pub(super) cuts: u8,
    /// Whether a client may still die.
    pub(super) may_die: bool,
    /// How many restarts with data remain, and how many without. Each is below 16.
    pub(super) restarts: u8,
    pub(super) wipes: u8,
    /// The index of the last issued token in `Transitions::tokens`, plus one; zero if there is
    /// none.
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
        let (restarts, wipes) = (crashes % 16, crashes / 16);
        Rest { step, cuts: cuts % 128, may_die: cuts >= 128, restarts, wipes, token }
    }

    pub(super) fn set_rest(&mut self, rest: Rest) {
        let cuts = rest.cuts + 128 * u8::from(rest.may_die);
        let crashes = rest.restarts + 16 * rest.wipes;
        self.words[WORDS - 1] = u32::from_le_bytes([rest.step, cuts, crashes, rest.token]);
    }
}

/// A transition of the search. Its numbers are the client and then the node, where both apply.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Event {
    Try(u8),
    Extend(u8),
    Drop(u8),
    TimeOut(u8),
    Transfer(u8),
    /// The first client resumes the lock that the second one transferred.
    Resume(u8, u8),
    /// A client's process ends.
    Die(u8),
    /// A client receives a wake-up from this node.
    Wake(u8, u8),
    /// A node executes the next request on a wire.
    Execute(u8, u8),
    /// A client reads the next reply.
    Deliver(u8, u8),
    /// A node executes this call, whose connection was cut in this step.
    Stray(u8, u8, u32, u8),
    Cut(u8, u8),
    Connect(u8, u8),
    Fault(u8, Fault),
    Step,
}

/// What can happen to a node without a client's request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    /// It restarts with its data.
    Restart,
    /// It restarts without its data.
    Wipe,
    /// An operator revokes the exclusive lock that it has.
    Revocation,
}
