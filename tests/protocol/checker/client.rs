//! One client: carries the messages of the library's `Request`, `Lease` and `CleanupQueue`, as the
//! runtime does.
//!
//! It makes no decisions. The search chooses its next action (acquire, extend, drop, time out), and
//! tries each one at every point where it is possible.

use redquorum::protocol::lock::answer::Answer;
use redquorum::protocol::lock::fencing::{Carry, Fence, FencingToken, Retention};
use redquorum::protocol::lock::in_doubt::CleanupQueue;
use redquorum::protocol::lock::lease::{Event, Lease, Options, Resumed};
use redquorum::protocol::lock::message::{
    ConnectionId, Holder, HolderValue, NotSent, Operation, Owner, Reply,
};
use redquorum::protocol::lock::{Instant, NodeId, NodeSet};
use redquorum::protocol::nodes::restart::Eligibility;
use redquorum::protocol::primitives::owner::OwnerKind;
use redquorum::protocol::request::Request;
use redquorum::protocol::waiting::waiter::Waiter;

use super::coverage::{Seen, Sights};
use super::host::Requester;
use super::restarts::{LossEvidence, Present};
use super::scope::{Clocks, NODES, Scope, name};
use super::trace;
use super::wire::{Call, Purpose};
use super::witness::Witness;
use crate::simulation::checks::invariants::{Finding, Invariant, require};
use crate::simulation::injection::bugs::Bug;

/// An input to a client: an action of its caller, or an event from outside.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Stimulus {
    /// The client sends an acquire to all nodes.
    Try,
    Extend,
    /// The future or guard is dropped.
    Drop,
    /// The current round times out.
    TimeOut,
    /// The client turns its lock into parts, to transfer it to another process.
    Transfer,
    /// The client's process exits.
    Die,
    /// A wake-up arrives: the node has reserved the key for this owner.
    Wake {
        node: u8,
        owner: Owner,
    },
    /// The client resumes a lock that another process transferred.
    Resume(LockParts),
    /// Another client has taken the parts of the lock that this one transferred.
    Forget,
    Answer {
        node: u8,
        call: u32,
        reply: u32,
    },
    /// The connection to a node ended.
    Lose {
        node: u8,
    },
    /// The client reconnects to a node. `present` is that node's current run.
    Connect {
        node: u8,
        present: Present,
    },
    /// Time has advanced: due cleanups are retried, and a waiter polls its queue.
    Settle,
}

/// A lock in transfer to another process.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct LockParts {
    pub owner: Owner,
    /// The end of its validity, if the other process has the same clock.
    pub(super) before: Option<Instant>,
    has_write_in_flight: bool,
    may_be_rewritten: bool,
    has_uncounted_key: bool,
    token: Option<FencingToken>,
}

/// A client's connection to one node.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Door {
    open: bool,
    connection: ConnectionId,
    /// The client's evidence of data loss on the node; `None` if the scope restarts no node.
    known: Option<LossEvidence>,
}

/// The most leases of one request.
pub const LEASES: usize = 2;

/// One lease of a client, and what is recorded about it.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Driver {
    pub lease: Option<Lease>,
    /// The lease's event that the request has yet to take.
    pub event: Option<Event>,
    pub witness: Witness,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Client {
    pub(super) number: u8,
    /// By their index in the request. Only the first is ever extended, transferred or resumed.
    pub(super) drivers: [Driver; LEASES],
    pub(super) requester: Requester,
    pub(super) cleanup_queue: CleanupQueue,
    /// The number of cleanup retries in flight.
    settling: u8,
    doors: [Door; NODES],
    pub(super) tries: u8,
    extensions: u8,
    /// A lock that the client has turned into parts, or could not resume.
    pub(super) parts: Option<LockParts>,
    /// The parts from which the current lease is resumed.
    pub(super) resumed: Option<LockParts>,
    /// A bit for each of its owners for which a release was sent.
    pub(super) released: u16,
    /// Whether it has lost a split vote.
    pub(super) split: bool,
    /// Replies that an injected bug holds back.
    pub(super) withheld: Vec<Answer>,
    dead: bool,
}

/// The outputs of a stimulus, besides the client's new state.
#[derive(Debug, Default)]
pub struct Effects {
    pub sends: Vec<(NodeId, Call)>,
    pub sights: Sights,
    /// The fencing token of a lock that was just acquired.
    pub token: Option<u64>,
    /// The first invariant that did not hold.
    pub violation: Option<(Invariant, String)>,
    /// A readable trace of what happened; `None` unless one was requested.
    pub trace: Option<Vec<String>>,
    pub broken: Option<Bug>,
}

impl Effects {
    pub fn record(&mut self, line: impl FnOnce() -> String) {
        if let Some(trace) = &mut self.trace {
            trace.push(line());
        }
    }

    pub(super) fn demand(&mut self, invariant: Invariant, finding: Finding) {
        let counts = self.broken.is_none_or(|bug| bug.invariant() == invariant);
        if let (Err(detail), None, true) = (finding, &self.violation, counts) {
            self.violation = Some((invariant, detail));
        }
    }
}

/// The part of a lease's state that the search reads.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LeaseSummary {
    pub owner: Owner,
    pub is_on_main_key: bool,
    /// Until when the holder relies on the lease.
    pub valid_until: Option<Instant>,
    /// Whether it relies on that deadline although the lock was reported lost.
    pub is_lost: bool,
    pub token: Option<FencingToken>,
}

/// The part of a client's state that the search reads, cached for each distinct client.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Summary {
    leases: [Option<LeaseSummary>; LEASES],
    /// The owner of its queue entry.
    pub waiter: Option<Owner>,
    pub parts: Option<LockParts>,
    /// Whether it has started an acquire yet.
    pub begun: bool,
    pub can_try: bool,
    pub can_resume: bool,
    pub can_extend: bool,
    pub can_transfer: bool,
    /// Whether a round is waiting for replies.
    pub waits: bool,

    pub dead: bool,
    pub settles: bool,
    pub connected: NodeSet,
    /// The nodes for which it has pending cleanups.
    pub pending_cleanups: NodeSet,
}

impl Summary {
    pub fn leases(&self) -> impl Iterator<Item = LeaseSummary> + Clone + use<> {
        self.leases.into_iter().flatten()
    }

    /// The owners of its leases, or else of its queue entry.
    pub fn owners(&self) -> impl Iterator<Item = Owner> + use<> {
        let waiter = self.waiter.filter(|_| self.leases().next().is_none());
        self.leases().map(|lease| lease.owner).chain(waiter)
    }

    /// Whether it was granted a lease, and has not ended it.
    pub fn holds(&self) -> bool {
        self.leases().any(|lease| lease.valid_until.is_some())
    }
}

impl Client {
    pub fn new(number: u8, scope: &Scope) -> Self {
        let program = scope.clients[usize::from(number)];
        let door =
            Door { open: true, connection: ConnectionId(1), known: LossEvidence::new(scope) };
        Self {
            number,
            drivers: Default::default(),
            requester: Requester::new(number),
            cleanup_queue: CleanupQueue::default(),
            settling: 0,
            doors: [door; NODES],
            tries: program.tries,
            extensions: program.extensions,
            parts: None,
            resumed: None,
            released: 0,
            split: false,
            withheld: Vec::new(),
            dead: false,
        }
    }

    /// The state of this client after its process has exited.
    fn dead(&self, scope: &Scope) -> Self {
        let mut dead =
            Self { dead: true, tries: 0, extensions: 0, ..Self::new(self.number, scope) };
        dead.doors.iter_mut().for_each(|door| door.open = false);
        dead
    }

    pub fn summary(&self, scope: &Scope) -> Summary {
        let program = scope.clients[usize::from(self.number)];
        let nodes = |is: &dyn Fn(NodeId) -> bool| {
            let mut set = NodeSet::EMPTY;
            (0..NODES).map(NodeId::new).filter(|node| is(*node)).for_each(|node| set.insert(node));
            set
        };
        let lease = self.drivers[0].lease.as_ref();
        let held = lease.is_some_and(|lease| lease.validity().is_some());
        let waiter = self.requester.waiter();
        let pauses = self
            .requester
            .request
            .as_ref()
            .map_or(self.leases().next().is_none(), Request::is_waiting);
        let idle = pauses && waiter.is_none() && !self.requester.is_probing() && self.tries > 0;
        let summarize = |Driver { lease, witness, .. }: &Driver| {
            lease.as_ref().map(|lease| LeaseSummary {
                owner: lease.owner(),
                is_on_main_key: *lease.key() == scope.key(),
                valid_until: witness.acts_until,
                is_lost: witness.works_after_loss,
                token: lease.fencing_token(),
            })
        };
        Summary {
            leases: self.drivers.each_ref().map(summarize),
            waiter: waiter.map(Waiter::owner),
            parts: self.parts,
            begun: self.tries < program.tries,
            can_try: idle && !program.resumes,
            can_resume: idle && program.resumes,
            can_extend: held && self.extensions > 0,
            // A transfer to another machine requires that no write is in flight.
            can_transfer: held
                && program.transfers.is_some_and(|there| {
                    there == Clocks::Same || lease.is_some_and(Lease::is_portable)
                }),
            waits: self.leases().any(|lease| lease.poll_timeout().is_some()),

            dead: self.dead,
            settles: self.cleanup_queue.poll_timeout().is_some()
                || waiter
                    .is_some_and(|waiter| waiter.poll_timeout().is_some() || waiter.stands_aside()),
            connected: nodes(&|node| self.doors[node.index()].open),
            pending_cleanups: nodes(&|node| self.cleanup_queue.open_on(node) > 0),
        }
    }

    /// Processes one stimulus. For [`Stimulus::Answer`], `answered` has the call and the reply that
    /// its IDs refer to.
    pub fn take(
        &mut self,
        scope: &Scope,
        stimulus: Stimulus,
        answered: Option<(&Call, &Reply)>,
        step: u8,
        effects: &mut Effects,
    ) {
        let now = scope.client_moment(self.number, step);
        let mut awaited = false;
        match stimulus {
            Stimulus::Try => self.ask(scope, now, effects),
            Stimulus::Extend => {
                self.extensions -= 1;
                effects.record(|| format!("{} extends its lock", self.name()));
                let ttl = scope.extension_ttl(self.extensions);
                if scope.clients[usize::from(self.number)].checks {
                    self.change(scope, 0, now, Lease::check);
                } else {
                    self.change(scope, 0, now, |lease, now| {
                        lease.extend(ttl, now);
                        lease.expect_renewal();
                    });
                }
            }
            Stimulus::Drop => {
                effects.record(|| format!("{} lets go", self.name()));
                // A writer releases its key before its gate.
                for index in (0..LEASES).rev() {
                    self.stop_work_after_loss(index);
                    self.change(scope, index, now, Lease::abandon);
                }
                self.abandon_request(scope, now, effects);
            }
            Stimulus::TimeOut => {
                effects.record(|| format!("{} waits for no more answers", self.name()));
                for index in 0..LEASES {
                    self.falsify_timeout(scope, index, now);
                    self.change(scope, index, now, |lease, now| {
                        lease.handle_timeout(lease.reply_deadline().unwrap_or(now).max(now))
                    });
                }
            }
            Stimulus::Die => {
                effects.record(|| format!("{} dies", self.name()));
                *self = self.dead(scope);
            }
            Stimulus::Wake { node, owner } => {
                self.wake(scope, NodeId::new(usize::from(node)), owner, now, effects);
            }
            Stimulus::Transfer => self.transfer(scope, effects),
            Stimulus::Forget => self.parts = None,
            Stimulus::Resume(parts) => self.resume(scope, parts, now, effects),
            Stimulus::Answer { node, .. } => {
                if let Some((call, reply)) = answered {
                    awaited = *reply == Reply::Awaited;
                    self.hear(scope, NodeId::new(usize::from(node)), call, reply, now, effects);
                }
            }
            Stimulus::Lose { node } => self.doors[usize::from(node)].open = false,
            Stimulus::Connect { node, present } => {
                effects.record(|| format!("{} connects to n{}", self.name(), node + 1));
                let door = &mut self.doors[usize::from(node)];
                door.open = true;
                door.connection.0 += 1;
                if let Some(known) = &mut door.known {
                    known.probe(scope, present, door.connection, step);
                }
                self.cleanup_queue.handle_usable(NodeId::new(usize::from(node)), now);
            }
            Stimulus::Settle => self.poll_again(scope, now, effects),
        }
        loop {
            (0..LEASES).rev().for_each(|index| self.drain(scope, index, now, effects));
            if !self.drive(scope, now, effects) {
                break;
            }
        }
        (0..LEASES).for_each(|index| self.forget_ended_lease(index, now));
        self.see_wait(effects);
        self.settle(scope, now, effects);
        let hands_over =
            |(_, call): &(_, Call)| matches!(call.operation, Operation::HandOver { .. });
        let follows = !awaited || effects.sends.iter().any(hands_over);
        effects.demand(
            Invariant::ReleaseHandsOver,
            require(follows, || {
                format!("{} knows of a waiter, and hands nothing over", self.name())
            }),
        );
        // States that differ only in these fields are merged, which keeps the scopes exhaustible.
        self.drivers.iter_mut().flat_map(|driver| &mut driver.lease).for_each(Lease::erase_timings);
        self.requester.request.iter_mut().for_each(Request::erase_report);
    }

    pub(super) fn leases(&self) -> impl Iterator<Item = &Lease> {
        self.drivers.iter().filter_map(|driver| driver.lease.as_ref())
    }

    pub fn number(&self) -> u8 {
        self.number
    }

    pub(super) fn name(&self) -> char {
        name(self.number.into())
    }

    /// Changes the lease, if there is one.
    fn change(
        &mut self,
        scope: &Scope,
        index: usize,
        now: Instant,
        change: impl FnOnce(&mut Lease, Instant),
    ) {
        let now = self.lease_now(scope, index, now);
        if let Some(lease) = &mut self.drivers[index].lease {
            change(lease, now);
        }
    }

    /// Turns the lock into parts, as `LockGuard::into_parts` does.
    fn transfer(&mut self, scope: &Scope, effects: &mut Effects) {
        effects.record(|| format!("{} takes its lock apart, for another process", self.name()));
        let Some(lease) = &mut self.drivers[0].lease else { return };
        let there = scope.clients[usize::from(self.number)].transfers;
        let before = lease
            .validity()
            .map(|validity| validity.until())
            .filter(|_| there == Some(Clocks::Same));
        self.parts = Some(LockParts {
            owner: lease.owner(),
            before,
            has_write_in_flight: !lease.is_portable(),
            may_be_rewritten: lease.may_be_rewritten(),
            has_uncounted_key: lease.has_uncounted_key(),
            token: lease.fencing_token(),
        });
        lease.transfer();
        effects.sights.add(Seen::Transferred);
    }

    fn resume(&mut self, scope: &Scope, parts: LockParts, now: Instant, effects: &mut Effects) {
        self.tries -= 1;
        effects.record(|| format!("{} resumes the lock", self.name()));
        let carry =
            |token| Fence::Carry(Carry { token, retention: Retention::new(Retention::LONGEST) });
        let options = Options { fence: parts.token.map(carry), ..Options::default() };
        self.resumed = Some(parts);
        let before = parts.before.unwrap_or(Instant::FAR_FUTURE);
        let resumed = Resumed {
            longest_ttl: scope.ttl(),
            before,
            has_write_in_flight: parts.has_write_in_flight,
            may_be_rewritten: parts.may_be_rewritten,
            has_uncounted_key: parts.has_uncounted_key,
        };
        self.drivers[0].lease = Some(Lease::resume(
            scope.params(self.number),
            scope.key(),
            parts.owner,
            resumed,
            options,
            now,
        ));
    }

    fn hear(
        &mut self,
        scope: &Scope,
        node: NodeId,
        call: &Call,
        reply: &Reply,
        now: Instant,
        effects: &mut Effects,
    ) {
        effects.record(|| format!("{} hears of {node}: {}", self.name(), trace::of_reply(reply)));
        if let Some(cleanup) = call.cleanup.clone()
            && let Some(left) = cleanup.after(call.connection, reply, now)
            && !scope.settles_falsely(reply)
        {
            self.cleanup_queue.push(scope.falsify_cleanup(left, now), scope.cleanup_now(now));
        }
        let number = match call.purpose {
            Purpose::Lease(number) => number,
            Purpose::Release => return,
            Purpose::Probe => return self.hear_probe(scope, node, reply, now, effects),
            Purpose::Poll(number) => {
                let (connection, reply, eligibility) =
                    (call.connection, reply.clone(), Eligibility::COUNTS);
                let answer = Answer {
                    node,
                    call: number,
                    connection,
                    creates: true,
                    reply,
                    eligibility,
                    read: now,
                };
                return self.hear_poll(scope, answer, effects);
            }
            Purpose::Settlement(cleanup) => {
                self.settling -= 1;
                // The injected bug reports "deleted" in place of the real reply.
                let reply = if scope.settles_falsely(reply) { &Reply::Granted } else { reply };
                return self.cleanup_queue.handle_reply(
                    cleanup,
                    call.connection,
                    reply,
                    scope.cleanup_now(now),
                );
            }
        };
        let own = |index: usize| {
            let lease = self.drivers[index].lease.as_ref()?;
            (Some(lease.owner()) == call.owner()).then_some((index, lease))
        };
        let Some((index, lease)) = (0..LEASES).find_map(own) else { return };
        let answer = Answer {
            node,
            call: number,
            connection: call.connection,
            creates: call.operation.creates(),
            reply: reply.clone(),
            eligibility: self.doors[node.index()]
                .known
                .map_or(Eligibility::COUNTS, |known| known.eligibility(scope)),
            read: now,
        };
        let weighed = lease.weighed(&answer);
        if matches!(weighed, Reply::Uncounted(_)) {
            effects.sights.add(Seen::YoungNode);
        }
        if let Reply::Held(Holder { value: HolderValue::Owner(holder), .. }) = weighed
            && OwnerKind::of(holder) == OwnerKind::Writer
            && scope.reads(self.number.into())
        {
            effects.sights.add(Seen::RefusedAtGate);
        }
        if self.drivers[index].witness.round == Some(number) {
            let witness = &mut self.drivers[index].witness;
            witness.answered.insert(node);
            witness.has_seen_key |= call.operation.extends() && reply.is_granted();
        }
        if weighed.is_granted() && call.operation.creates() {
            self.drivers[index].witness.granted.insert(node);
        } else if weighed.is_granted() && self.drivers[index].witness.round == Some(number) {
            self.drivers[index].witness.confirmed.insert(node);
        }
        self.feed(scope, index, call, answer, now, effects);
        self.see_decision(scope, index, number, &call.operation, effects);
    }

    /// Drains the lease: first its sends, then its events, until there are none.
    pub(super) fn drain(
        &mut self,
        scope: &Scope,
        index: usize,
        now: Instant,
        effects: &mut Effects,
    ) {
        loop {
            self.see_validity(scope, index, now, effects);
            let Some(lease) = &mut self.drivers[index].lease else { return };
            if let Some(send) = lease.poll_send() {
                let (owner, cleanup) = (lease.owner(), send.cleanup.clone());
                let releases = send.operation.releases();
                self.see_send(
                    scope,
                    index,
                    owner,
                    send.node,
                    send.call,
                    &send.operation,
                    now,
                    effects,
                );
                if releases
                    && scope.swallows_release(self.drivers[index].witness.granted, send.node)
                {
                    continue;
                }
                if let Operation::Queue { key, .. } = &send.operation {
                    effects.sights.add(Seen::HolderQueued);
                    self.listen_as_holder(owner, key);
                }
                let purpose = if releases { Purpose::Release } else { Purpose::Lease(send.call) };
                let hand_over =
                    cleanup.as_ref().and_then(|cleanup| cleanup.hand_over_for(&send.operation));
                let call = Call {
                    connection: ConnectionId::default(),
                    purpose,
                    operation: hand_over
                        .filter(|_| scope.hands_over_at_once)
                        .unwrap_or(send.operation),
                    cleanup: send.cleanup,
                };
                self.falsify_send(scope, index, send.node, &call, now, effects);
                let admitted = self.send(send.node, call, effects);
                if let (Err(_), Some(cleanup), false) =
                    (&admitted, cleanup, scope.has(Bug::CleanupForgottenAtDoor))
                {
                    self.cleanup_queue.push(cleanup, scope.cleanup_now(now));
                }
                if admitted.is_err() && self.drivers[index].witness.round == Some(send.call) {
                    self.drivers[index].witness.answered.insert(send.node);
                }
                if let Some(lease) = &mut self.drivers[index].lease {
                    lease.handle_sent(send.node, send.call, admitted, now);
                }
                continue;
            }
            let Some(event) = lease.poll_event() else { return };
            self.happened(scope, index, event, now, effects);
        }
    }

    /// Puts a call on the connection to a node, if that is open.
    pub(super) fn send(
        &self,
        node: NodeId,
        call: Call,
        effects: &mut Effects,
    ) -> Result<ConnectionId, NotSent> {
        let door = self.doors[node.index()];
        if !door.open {
            return Err(NotSent::Suspect);
        }
        effects.record(|| format!("  {} sends {} to {node}", self.name(), call.operation.name()));
        effects.sends.push((node, Call { connection: door.connection, ..call }));
        Ok(door.connection)
    }

    /// Sends the cleanups that are due.
    fn settle(&mut self, scope: &Scope, now: Instant, effects: &mut Effects) {
        let now = scope.cleanup_now(now);
        let before = self.cleanup_queue.balance().settled;
        while let Some(settlement) = self.cleanup_queue.poll_send(now) {
            let call = Call {
                connection: ConnectionId::default(),
                purpose: Purpose::Settlement(settlement.cleanup),
                operation: settlement.operation,
                cleanup: None,
            };
            match self.send(settlement.node, call, effects) {
                Ok(_) => self.settling += 1,
                Err(reason) => {
                    let reply = Reply::NotSent(reason);
                    self.cleanup_queue.handle_reply(
                        settlement.cleanup,
                        ConnectionId::default(),
                        &reply,
                        now,
                    );
                }
            }
        }
        let after = self.cleanup_queue.balance().settled;
        if after.expired > before.expired {
            effects.sights.add(Seen::CleanupLeftToTtl);
        }
        if after.answered > 0 {
            effects.sights.add(Seen::CleanupSettled);
        }
        if self.cleanup_queue.open() == 0 && self.settling == 0 {
            // An empty cleanup queue differs from a new one only in its counters. Reset it, so that
            // equal states compare equal.
            self.cleanup_queue = CleanupQueue::default();
        }
    }
}
