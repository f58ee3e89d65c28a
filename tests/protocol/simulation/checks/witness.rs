//! A record of what really happened. The invariants are checked with it.
//!
//! The simulated world writes it when commands pass. The protocol neither writes nor reads it.

use redquorum::protocol::lock::in_doubt::{Cleanup, TRANSIT_MARGIN};
use redquorum::protocol::lock::lease::{End, TOMBSTONE_CALL};
use redquorum::protocol::lock::message::{
    Auxiliary, CallId, ConnectionId, Operation, Owner, Reply, Unknown,
};
use redquorum::protocol::lock::{Instant, NodeId, NodeSet, Quorum};

use super::counters::Seen;
use super::invariants::{self, Invariant};
use crate::simulation::client::leases::Driver;
use crate::simulation::engine::clock::TrueTime;
use crate::simulation::engine::world::World;
use crate::simulation::nodes::network::{Call, Purpose, connection_id};
use crate::simulation::workload::primitives::exclusive_form;

/// The round of a lease's acquire. Later ones are extensions and the release.
pub const FIRST_CALL: CallId = CallId(0);

/// The most nodes of a history.
pub const MOST_NODES: usize = 7;

/// One owner, from its first command on.
#[derive(Clone, Debug)]
pub struct OwnerWitness {
    pub owner: Owner,
    pub key: usize,
    pub client: usize,
    pub is_reader: bool,
    /// The waiter whose owner it is or was.
    pub waiter: Option<usize>,
    /// Whether it has entered a queue as the holder, to get its key back on that node.
    pub has_queued_as_holder: bool,
    /// Whether one of its wake-ups was lost.
    pub wake_lost: bool,
    /// Whether it was ever turned into parts.
    pub is_transferred: bool,
    /// The key's last recorded holder after this owner's grant. That is another owner if this one's
    /// client was excused then.
    pub holder_at_grant: Option<usize>,
    /// When its revocation was confirmed.
    pub revoked: Option<TrueTime>,
    /// Whether it has sent tombstones, or joined the readers again.
    pub has_tombstones: bool,
    /// Its lease was never held.
    pub undone: bool,
    /// An undo or release of it was sent somewhere, or tried.
    pub retired: bool,
    /// Nodes that its lease has sent a release to, or tried to.
    pub told: NodeSet,
    /// The longest TTL asked for, in milliseconds.
    pub longest_ttl: u64,
    pub nodes: [NodeWitness; MOST_NODES],
}

/// One owner on one node.
#[derive(Clone, Copy, Debug, Default)]
pub struct NodeWitness {
    /// A set or claim was handed to a connection.
    pub written: bool,
    /// The connection of the latest of them.
    pub connection: ConnectionId,
    /// Whether a release was handed to a connection, is a pending cleanup, or was not needed.
    pub released: bool,
    /// The protocol believes that the node will never have this owner again.
    pub settled: bool,
    /// A cleanup was left to the TTL here.
    pub left_to_ttl: bool,
    /// When the last set, claim or extension was sent, on the client's clock.
    pub last_sent: Instant,
    /// When a grant was last read, on the client's clock.
    pub last_granted: Instant,
    /// Whether a write took effect so late that no cleanup can be expected to wait for it.
    pub effective_late: bool,
    /// A set was executed.
    pub executed: bool,
    pub executed_release: bool,
    /// The client has read a grant, and no denial since.
    pub heard_grant: bool,
    /// Whether a grant counted.
    pub claim_counted: bool,
    /// Whether it has sent a queue poll to this node.
    pub queued: bool,
    /// It waits in the queue here.
    pub in_queue: bool,
    /// Whether it gave up its reservation, and still has to leave the queue.
    pub given_back: bool,
    /// Whether a rename was sent, in which another owner takes over its entry.
    pub taken_over: bool,
    /// When a wake-up last named it, on the client's clock.
    pub named: Instant,
}

/// The current round of a lease, with its real replies.
#[derive(Clone, Copy, Debug)]
pub struct RoundWitness {
    pub call: CallId,
    pub kind: RoundKind,
    pub started: TrueTime,
    /// The client's clock at the first send.
    pub started_locally: Instant,
    /// The nodes that got its request, and those that got its healing.
    pub asked: NodeSet,
    pub healed: NodeSet,
    /// The nodes whose result the client knows.
    pub answered: NodeSet,
    /// The nodes that refused, and may be asked again.
    pub refused: NodeSet,
    /// The nodes that really granted, and said so: this round set the key, or it still had this
    /// owner.
    pub granted: NodeSet,
    /// The nodes that still had this owner, whether their grants count or not.
    pub still: NodeSet,
    /// The nodes that said whether they have this owner, even after a timeout, and those among them
    /// that have it.
    pub replied: NodeSet,
    pub with_key: NodeSet,
    /// The grants of the claims before a raise.
    pub claimed: NodeSet,
    /// The nodes on which another owner held the key, those whose fencing counter was exhausted,
    /// and those whose grants did not count, in this round or in earlier ones.
    pub held: NodeSet,
    pub spent: NodeSet,
    pub uncounted: NodeSet,
    /// The nodes that had no usable connection, or lost it. In this round or in earlier ones.
    pub cut_off: NodeSet,
    /// The value of each node's fencing counter when the node last executed a command of this round
    /// and had the owner.
    pub stands: [u64; MOST_NODES],
    /// The counters that the nodes returned in this round, and the highest plausible one.
    pub numbers: [u64; MOST_NODES],
    pub expected: u64,
    /// The lease has reported its verdict.
    pub decided: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RoundKind {
    Acquire,
    /// The second round of a fenced acquire.
    Raise,
    Extend,
    Release,
}

/// One cleanup in a cleanup queue.
#[derive(Clone, Copy, Debug)]
pub struct CleanupWitness {
    pub owner: usize,
    pub node: usize,
    pub ends: Instant,
    /// Whether one of its sets never got a reply.
    pub unanswered: bool,
    /// Whether the node has replied to one of its releases.
    pub heard: bool,
    /// Whether it is for a wake-up or a tombstone, and so says nothing about other requests.
    pub is_extra: bool,
}

impl OwnerWitness {
    /// An owner that has not been used. Its key is set when it is.
    pub fn new(owner: Owner, client: usize) -> Self {
        Self {
            owner,
            key: 0,
            client,
            is_reader: false,
            waiter: None,
            has_queued_as_holder: false,
            wake_lost: false,
            is_transferred: false,
            holder_at_grant: None,
            revoked: None,
            has_tombstones: false,
            undone: false,
            retired: false,
            told: NodeSet::EMPTY,
            longest_ttl: 0,
            nodes: Default::default(),
        }
    }
}

impl NodeWitness {
    /// The latest time from which the key's TTL may count, as far as the client knows.
    pub fn last_effect(&self) -> Instant {
        self.last_sent.max(self.last_granted)
    }
}

impl RoundWitness {
    /// A round before its first send. No lease uses its call ID.
    pub fn unstarted() -> Self {
        Self {
            call: CallId(u64::MAX - 1),
            kind: RoundKind::Acquire,
            started: 0,
            started_locally: Instant::default(),
            asked: NodeSet::EMPTY,
            healed: NodeSet::EMPTY,
            answered: NodeSet::EMPTY,
            refused: NodeSet::EMPTY,
            granted: NodeSet::EMPTY,
            still: NodeSet::EMPTY,
            replied: NodeSet::EMPTY,
            with_key: NodeSet::EMPTY,
            claimed: NodeSet::EMPTY,
            held: NodeSet::EMPTY,
            spent: NodeSet::EMPTY,
            uncounted: NodeSet::EMPTY,
            cut_off: NodeSet::EMPTY,
            stands: [0; MOST_NODES],
            numbers: [0; MOST_NODES],
            expected: u64::MAX,
            decided: false,
        }
    }

    /// The node whose counter is implausibly high and matched by no other node. Always `None` if a
    /// list has fewer than three nodes.
    pub fn lone_number(&self, quorum: Quorum) -> Option<NodeId> {
        let highest = *self.numbers.iter().max()?;
        let mut at = quorum.all().filter(|node| self.numbers[node.index()] == highest);
        let first = at.next().filter(|_| highest > self.expected && least_list(quorum) >= 3)?;
        at.next().is_none().then_some(first)
    }
}

/// How many nodes the shorter list has.
pub fn least_list(quorum: Quorum) -> usize {
    quorum.lists().map(NodeSet::len).min().unwrap_or(0)
}

impl World {
    /// A command was handed to a connection.
    pub fn witness_send(
        &mut self,
        client: usize,
        node: usize,
        owner: usize,
        connection: usize,
        operation: &Operation,
    ) {
        let local = self.client_now(client);
        let record = &mut self.owners[owner];
        let on_node = &mut record.nodes[node];
        let operation = &*exclusive_form(operation);
        match operation {
            Operation::Auxiliary { request: Auxiliary::SetTombstone { .. }, .. } => {}
            Operation::Release { .. }
            | Operation::HandOver { .. }
            | Operation::Inspect { .. }
            | Operation::Reader { .. }
            | Operation::Auxiliary { .. }
            | Operation::Raise { .. } => return,
            Operation::Set { ttl, .. }
            | Operation::SetFenced { ttl, .. }
            | Operation::Claim { ttl, .. } => {
                if on_node.written && on_node.connection != connection_id(connection) {
                    self.counters.add(Seen::SetOnTwoConnections);
                }
                on_node.written = true;
                on_node.connection = connection_id(connection);
                record.longest_ttl = record.longest_ttl.max(ttl.as_millis());
            }
            Operation::Queue { .. } => {
                (on_node.written, on_node.queued) = (true, true);
                on_node.connection = connection_id(connection);
            }
            Operation::Extend { ttl, .. } => {
                record.longest_ttl = record.longest_ttl.max(ttl.as_millis())
            }
        }
        on_node.last_sent = local;
        if matches!(operation, Operation::Extend { .. }) {
            let finding =
                invariants::nothing_follows_release(&self.owners[owner], NodeId::new(node));
            self.demand(Invariant::NothingFollowsRelease, finding);
        }
    }

    /// A lease sends a request. A new call ID begins a new round. The claims with which an
    /// extension heals have the extension's ID.
    pub fn witness_call(
        &mut self,
        driver: usize,
        node: NodeId,
        call: CallId,
        operation: &Operation,
    ) {
        let (started, started_locally) = (self.now, self.client_now(self.drivers[driver].client));
        let Driver { owner, round, valid_until, resuming, .. } = &mut self.drivers[driver];
        let kind = match operation {
            Operation::Release { .. } | Operation::HandOver { .. } => RoundKind::Release,
            Operation::Extend { .. } => RoundKind::Extend,
            Operation::Raise { .. } => RoundKind::Raise,
            Operation::Set { .. } | Operation::SetFenced { .. } | Operation::Claim { .. } => {
                RoundKind::Acquire
            }
            Operation::Queue { .. }
            | Operation::Inspect { .. }
            | Operation::Reader { .. }
            | Operation::Auxiliary { .. } => return,
        };
        if round.call != call {
            // The undo of a failed round begins before the task learns of the failure.
            let RoundWitness {
                granted: claimed, held, spent, uncounted, cut_off, expected, ..
            } = *round;
            *round = RoundWitness {
                call,
                kind,
                started,
                started_locally,
                claimed,
                held,
                spent,
                uncounted,
                cut_off,
                expected,
                ..RoundWitness::unstarted()
            };
        }
        let asked = match kind {
            RoundKind::Release => &mut self.owners[*owner].told,
            _ if round.kind == kind => &mut round.asked,
            _ => &mut round.healed,
        };
        let once = invariants::asked_once(*asked, node, operation);
        asked.insert(node);
        // A client that was paused between two sends had no chance to check its clock.
        let (until, resuming) = (*valid_until, *resuming);
        self.see_raise(driver, operation);
        self.demand(Invariant::AskedOnce, once);
        if let (RoundKind::Extend, Some(until), false) = (kind, until, resuming) {
            let finding = invariants::expired_is_not_extended(started_locally, until);
            self.demand(Invariant::ExpiredIsNotExtended, finding);
        }
    }

    /// Checks a claim that is sent after the acquire, which heals a missing key.
    pub fn witness_healing(&mut self, purpose: Purpose, operation: &Operation) {
        let Purpose::Lease { driver, call } = purpose else { return };
        let holder = &self.drivers[driver];
        if operation.creates() && ![FIRST_CALL, TOMBSTONE_CALL].contains(&call) && !holder.resuming
        {
            let now = self.client_now(holder.client);
            let finding = invariants::heals_only_while_valid(now, holder.valid_until);
            self.demand(Invariant::HealsOnlyWhileValid, finding);
            let Driver { ref round, client, .. } = self.drivers[driver];
            let finding = invariants::heals_after_quorum(round, self.plan.quorums[client]);
            if !self.plan.quorums[client].is_reached_by(round.granted) {
                self.counters.add(Seen::HealedUnconfirmed);
            }
            self.demand(Invariant::HealsAfterQuorum, finding);
        }
    }

    /// A lease sends a release.
    pub fn witness_release(&mut self, driver: usize, node: NodeId, cleanup: Option<&Cleanup>) {
        let holder = &self.drivers[driver];
        let (now, owner) = (self.client_now(holder.client), holder.owner);
        let undone = holder.lease.end() == Some(End::NotAcquired);
        self.demand(
            Invariant::SilentBeforeRelease,
            invariants::silent_before_release(now, holder.valid_until),
        );
        let record = &mut self.owners[owner];
        record.retired = true;
        record.undone |= undone;
        let on_node = &record.nodes[node.index()];
        if on_node.executed && !on_node.heard_grant && cleanup.is_some() {
            self.counters.add(Seen::LostReplyUndone);
        }
    }

    /// A node executed a command that created the owner's key, or found it and did not remove it.
    pub fn witness_execution(&mut self, node: usize, call: usize, made: bool, kept: bool) {
        let Call { owner, connection, sent, .. } = self.calls[call];
        let record = &mut self.owners[owner];
        let on_a_dead_connection = self.connections[connection].closed;
        if on_a_dead_connection {
            self.counters.add(Seen::LateExecution);
            if made && record.retired {
                self.counters.add(Seen::LateSetOfDeadOwner);
            }
        }
        let on_node = &mut record.nodes[node];
        on_node.executed |= made;
        // A tenth of the margin is for differences between clocks.
        let queued = matches!(self.calls[call].operation, Operation::Queue { .. });
        on_node.effective_late |=
            (made || kept || queued) && self.now - sent > TRANSIT_MARGIN.as_nanos() as u64 / 10 * 9;
        // If a poll is executed late, its owner enters the queue again, and may get a reservation
        // at any time. For this case, rule 4 relies on the wake-up, and on the reservation's TTL.
        on_node.effective_late |= queued && on_a_dead_connection;
    }

    /// A client learned the result of a call.
    ///
    /// `told` is the fencing counter in the reply, even if its grant does not count.
    pub fn witness_reply(
        &mut self,
        driver: usize,
        node: usize,
        call: usize,
        reply: &Reply,
        told: u64,
    ) {
        let now = self.client_now(self.drivers[driver].client);
        let answered = &self.calls[call];
        let Purpose::Lease { call: number, .. } = answered.purpose else { return };
        let Driver { round, owner, patient, .. } = &mut self.drivers[driver];
        let votes = match round.kind {
            RoundKind::Acquire => answered.operation.creates(),
            RoundKind::Extend => answered.operation.extends(),
            RoundKind::Raise => matches!(answered.operation, Operation::Raise { .. }),
            RoundKind::Release => false,
        };
        let of_round = votes && round.call == number;
        let counts = !matches!(reply, Reply::Uncounted(_));
        let granted = (reply.is_granted() || !counts) && answered.truly_granted;
        if !counts {
            self.counters.add(Seen::Uncounted);
        }
        if *reply == Reply::CounterExhausted {
            // A fenced set may have set the key before.
            self.owners[*owner].nodes[node].last_granted = now;
        }
        self.owners[*owner].nodes[node].heard_grant &= !reply.denies_ownership();
        if granted && answered.operation.creates() {
            let on_node = &mut self.owners[*owner].nodes[node];
            on_node.heard_grant = true;
            on_node.last_granted = now;
            on_node.claim_counted |= counts;
            if number != FIRST_CALL {
                self.counters.add(Seen::HealedByExtension);
            } else if round.decided || !of_round {
                self.counters.add(Seen::StragglingGrant);
            }
        }
        if of_round && (granted || reply.denies_ownership()) {
            round.replied.insert(NodeId::new(node));
        }
        if of_round && granted {
            round.with_key.insert(NodeId::new(node));
        }
        if of_round && *patient && !round.decided && matches!(reply, Reply::Held(_)) {
            // This reply is not final: the node may be asked again.
            round.asked.remove(NodeId::new(node));
            round.refused.insert(NodeId::new(node));
            return;
        }
        if of_round && granted && round.refused.contains(NodeId::new(node)) {
            self.counters.add(Seen::GrantedAfterAll);
        }
        if of_round && !round.answered.contains(NodeId::new(node)) {
            round.answered.insert(NodeId::new(node));
            if granted {
                round.still.insert(NodeId::new(node));
            }
            round.numbers[node] = told;
            match reply {
                Reply::Held(_) => round.held.insert(NodeId::new(node)),
                Reply::Unknown(Unknown::ConnectionLost(_)) => {
                    round.cut_off.insert(NodeId::new(node))
                }
                Reply::CounterExhausted => round.spent.insert(NodeId::new(node)),
                Reply::Uncounted(_) => round.uncounted.insert(NodeId::new(node)),
                _ => {}
            }
            // A raise shows only that the key has this owner. That may be a reservation of the
            // queue, which expires soon.
            let full =
                round.kind != RoundKind::Raise || self.owners[*owner].nodes[node].claim_counted;
            if granted && counts && full {
                round.granted.insert(NodeId::new(node));
            }
        }
    }
}
