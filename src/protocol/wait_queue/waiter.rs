//! One waiter in the queue for a key: entering, looking, being woken, claiming, moving on, leaving.
//!
//! Knows its node, its owner, and the doubt there. It does not claim by itself: it says *claim now*, and learns the outcome.
//! It knows no clock, no connection and no randomness: owners are supplied.
//!
//! # Contract
//!
//! Mutate once, then drain. After each `handle_*`, [`Waiter::supply`], [`Waiter::claim_failed`] or [`Waiter::give_up`],
//! supply owners while [`Waiter::wants_owner`]. Take [`Waiter::poll_send`] until it is empty, and report each call with
//! [`Waiter::handle_sent`]. Then take [`Waiter::poll_event`], and wait until [`Waiter::poll_timeout`] or the next reply.
//!
//! Upholds rules 2 to 4 for its commands: an owner that was released on any node is never queued again. After a failed claim
//! a new owner takes over entry and vote atomically.

mod claims;
mod leaving;
mod signals;

use std::collections::VecDeque;
use std::time::Duration;

pub use self::claims::ClaimFailure;
use crate::protocol::in_doubt::{Cleanup, Doubt};
use crate::protocol::message::{
    CallId, ClientId, ConnectionId, HolderValue, Key, NotSent, Operation, Owner, Place, Reply, Unknown,
};
use crate::protocol::primitives::slots::Semaphore;
use crate::protocol::quorum::{NodeId, NodeSet};
use crate::protocol::time::Instant;
use crate::protocol::validity::{Drift, Ttl};
use crate::protocol::wait_queue::rank::{QUEUE_LIFE, Ranks};

/// Interval between looks of the client's leading waiter, less up to 40 ms at random. It is also the client's sign of life.
pub const POLL_INTERVAL: Duration = Duration::from_millis(1_050);

/// Interval between looks of a waiter that cannot be woken, times its place in the queue, counted from one.
const POLL: Duration = Duration::from_millis(50);

/// The pause after a look that could not skip all dead entries before it, up to twice as long. Meanwhile the server executes
/// other commands.
const GO_ON: Duration = Duration::from_millis(1);

/// Interval between looks of the first waiter while another kind of client holds the key: no release will wake it.
const FOREIGN: Duration = Duration::from_millis(100);

/// How long a waiter waits for a node that cannot be reached, or refuses for now, before it leaves the queue. A new
/// connection takes some 300 ms, and a place is worth that.
const GRACE: Duration = Duration::from_millis(400);

/// After this time at a worse node a waiter tries a better one again, if that takes work. It may have left that node after a
/// few lost answers, and nothing tells that the node answers again.
const RETURN_AFTER: Duration = Duration::from_secs(2);

/// Interval between claims of the first waiter while the lock's key has no end, at its node or at others.
const ENDLESS: Duration = Duration::from_secs(1);

/// The settings of one waiter.
#[derive(Clone, Copy, Debug)]
pub struct WaiterSettings {
    /// Its client.
    pub client: ClientId,
    /// The life of a vote.
    pub hand_over: Ttl,
    /// How long an answer is waited for.
    pub reply_timeout: Duration,
    /// The allowance for clocks, for cleanups.
    pub drift: Drift,
}

/// One call to be handed to one node, now.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ToSend {
    /// The node.
    pub node: NodeId,
    /// The number of the call. Its reply has it, too.
    pub call: CallId,
    /// What to send.
    pub operation: Operation,
    /// What is owed if the answer to a release does not settle it.
    pub cleanup: Option<Cleanup>,
    /// Whether the present owner leaves with it. Once it was handed to the node, a wake-up for that owner comes too late and
    /// must be passed on. So the client must stop listening for it.
    pub leaves: bool,
}

/// The vote of a queue's node behind a claim.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct QueueVote {
    /// The node that gave its vote.
    pub node: NodeId,
    /// The doubt of that node, for the claiming owner.
    pub doubt: Doubt,
    /// Whether nodes that refuse are asked again within the round.
    pub patient: bool,
}

/// What a waiter wants.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Event {
    /// Claim all nodes under [`Waiter::owner`], with this vote behind the claim.
    Claim(QueueVote),
    /// It is in the queue, or has looked again.
    Queued {
        /// The place.
        place: Place,
        /// Whether the node had dropped the entry, and took it back.
        dropped: bool,
    },
    /// No queue can be used: poll instead. The waiter has left.
    Unable(Reply),
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum State {
    /// About to enter: when it is its turn. A time limit would let a slow crowd enter all at once.
    Entering,
    /// A look has no answer yet.
    Asking {
        since: Instant,
        until: Instant,
        renaming: Option<Entry>,
    },
    /// In queue, to look again then.
    Queued {
        poll: Instant,
    },
    /// A claim is under way. The lease has the doubt of the node.
    Claiming,
    /// The claim failed. The vote is kept, to be claimed again then.
    KeepAlive {
        until: Instant,
    },
    /// The vote was given back, or the node cannot be reached; enters again then.
    Aside {
        until: Instant,
    },
    /// A new owner is needed.
    Wanting(Want),
    Out,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Want {
    /// To wait in the queue at the node of this rank.
    Enter(usize),
    /// To take over entry and vote of the present owner.
    Rename,
}

/// One owner at one node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Entry {
    owner: Owner,
    /// Its doubt there.
    doubt: Doubt,
}

impl Entry {
    fn of(owner: Owner) -> Self {
        Self { owner, doubt: Doubt::default() }
    }
}

/// One waiter. See the module's contract.
#[derive(Clone, Debug)]
pub struct Waiter {
    key: Key,
    settings: WaiterSettings,
    ranks: Ranks,
    /// The rank of its node.
    rank: usize,
    /// Since when.
    since: Instant,
    own: Entry,
    /// The place. The waiter takes it along from node to node: a place is a moment, so earlier waiters stay before it.
    score: Option<u64>,
    /// It had a place at this node.
    stood: bool,
    /// It is its turn to enter.
    turn: bool,
    /// A node did not answer in time.
    missed: Option<(NodeId, Duration)>,
    /// Since when the key has no end, or when it last claimed nevertheless.
    endless: Option<Instant>,
    /// The last claim failed by keys that have no end.
    rarely: bool,
    /// Whether wake-ups of this node do not reach the client.
    polls: bool,
    /// The best-placed of its client's waiters at this node, which looks for all.
    leads: bool,
    state: State,
    /// When it looked last.
    asked: Instant,
    call: CallId,
    /// The first call under the present owner.
    first_call: CallId,
    misses: u32,
    failed_claims: u32,
    /// Of them the last ones in which no holder was seen.
    futile: u32,
    jitter: u64,
    /// It returned its vote, but may still be in the queue if it was woken too late. It leaves the queue when it goes on.
    leaves: bool,
    /// See [`Waiter::wait_for_turns`].
    waits_for_turns: bool,
    /// The slot that a semaphore's queue offered last.
    slot: u8,
    sends: VecDeque<ToSend>,
    event: Option<Event>,
}

impl Waiter {
    /// A waiter for `key`, about to enter the queue at the best of `ranks`, which must not be empty. `jitter` is random.
    pub fn new(key: Key, ranks: Ranks, settings: WaiterSettings, jitter: u64) -> Self {
        Self {
            key,
            settings,
            ranks,
            rank: 0,
            since: Instant::default(),
            own: Entry::of(Owner::from_bytes([0; 16])),
            score: None,
            stood: false,
            turn: false,
            missed: None,
            endless: None,
            rarely: false,
            polls: false,
            leads: true,
            state: State::Wanting(Want::Enter(0)),
            asked: Instant::default(),
            call: CallId::default(),
            first_call: CallId::default(),
            misses: 0,
            failed_claims: 0,
            futile: 0,
            jitter,
            leaves: false,
            waits_for_turns: false,
            slot: 0,
            sends: VecDeque::new(),
            event: None,
        }
    }

    /// Gives it the position that it had in another queue.
    #[must_use]
    pub fn with_score(self, score: Option<u64>) -> Self {
        Self { score, ..self }
    }

    /// Its position, once a node has assigned one.
    pub fn score(&self) -> Option<u64> {
        self.score
    }

    /// Makes it wait for a turn to acquire another key: a slot of the semaphore, or the key behind the gate. That claim has an
    /// owner of its own, so the waiter has to leave the queue even after a success.
    pub fn wait_for_turns(&mut self) {
        self.waits_for_turns = true;
    }

    /// See [`Waiter::wait_for_turns`].
    pub fn waits_for_turns(&self) -> bool {
        self.waits_for_turns
    }

    /// The key that the queue offers: the slot of a semaphore, and otherwise the queue's own key.
    pub fn offered_key(&self) -> Key {
        self.semaphore().map_or_else(|| self.key.clone(), |semaphore| semaphore.slot(self.slot))
    }

    fn semaphore(&self) -> Option<Semaphore> {
        Semaphore::of_waiter(&self.key, self.own.owner)
    }

    /// A semaphore's queue names the slot that the next claim is for. Returns whether the waiter has such a slot.
    fn accept_offer(&mut self, slot: u8) -> bool {
        let exists = self.semaphore().is_some_and(|semaphore| semaphore.slots().contains(&slot));
        if exists {
            self.slot = slot;
        }
        exists
    }

    /// Whether it keeps a reservation after a failed claim.
    pub fn keeps_reservation(&self) -> bool {
        matches!(
            self.state,
            State::KeepAlive { .. } | State::Asking { renaming: Some(_), .. } | State::Wanting(Want::Rename)
        )
    }

    /// Whether it needs an owner that was never sent before.
    pub fn wants_owner(&self) -> bool {
        matches!(self.state, State::Wanting(_))
    }

    /// Its present or next node.
    pub fn node(&self) -> NodeId {
        let rank = match self.state {
            State::Wanting(Want::Enter(rank)) => rank,
            _ => self.rank,
        };
        self.ranks.as_slice().get(rank).copied().unwrap_or(NodeId::new(0))
    }

    /// The nodes that rank better than the one at which it stands.
    pub fn better(&self) -> NodeSet {
        self.ranks.as_slice().iter().take(self.rank).copied().collect()
    }

    /// Nodes that connected after the wait began have names now, and a node that lost its marker has another name. So others
    /// may rank better than its own, which may even be none of the best now. It goes there as after an outage.
    ///
    /// To be called before [`Waiter::handle_signals`], [`Waiter::handle_timeout`] and [`Waiter::claim_failure`], which depend on
    /// the ranks. Only the leader of a group looks by itself, so the others would keep their first ranks for days.
    pub fn rank_anew(&mut self, ranks: Ranks) {
        let node = self.node_now();
        let ranks = ranks.and(node);
        let rank = ranks.as_slice().iter().position(|ranked| *ranked == node);
        // A waiter that is about to enter a queue names it by its rank.
        if let (false, Some(rank)) = (self.wants_owner(), rank) {
            (self.ranks, self.rank) = (ranks, rank);
        }
    }

    /// Whether wake-ups of its node reach the client. The client may have lost or got the right to hear them since the waiter
    /// entered.
    pub fn set_polls(&mut self, polls: bool) {
        self.polls = polls;
    }

    /// The reply timeout for its next requests, since round trips may have changed during a long wait.
    pub fn set_reply_timeout(&mut self, reply_timeout: Duration) {
        self.settings.reply_timeout = reply_timeout;
    }

    /// Whether it has been at a worse node long enough to try a better one that takes work.
    pub fn wants_back(&self, now: Instant) -> bool {
        self.rank > 0 && now.since(self.since) >= RETURN_AFTER
    }

    /// When it looked last.
    pub fn asked(&self) -> Instant {
        self.asked
    }

    /// What it waits for.
    pub fn key(&self) -> &Key {
        &self.key
    }

    /// The owner that waits in the queue.
    pub fn owner(&self) -> Owner {
        self.own.owner
    }

    /// The doubt of the node for that owner.
    pub fn doubt(&self) -> Doubt {
        self.own.doubt
    }

    /// Whether the owner that it wants is for entering a queue, and it is not its turn yet.
    pub fn wants_turn(&self) -> bool {
        matches!(self.state, State::Wanting(Want::Enter(_))) && !self.turn
    }

    /// Gives it the owner that it wanted. `polls`: wake-ups of [`Waiter::node`] do not reach this client. `at_once`: it
    /// enters now, and not with [`Signal::Enter`](crate::protocol::wait_queue::signal::Signal::Enter). Register the owner
    /// for wake-ups before its first command is sent.
    pub fn supply(&mut self, owner: Owner, polls: bool, at_once: bool, now: Instant) {
        let State::Wanting(want) = self.state else { return };
        self.polls = polls;
        let renaming = match want {
            Want::Enter(rank) => {
                if rank != self.rank {
                    (self.stood, self.since) = (false, now);
                }
                self.rank = rank;
                None
            }
            Want::Rename => Some(self.own),
        };
        self.own = Entry::of(owner);
        self.first_call = CallId(self.call.0 + 1);
        if at_once || self.turn || renaming.is_some() {
            self.turn = false;
            self.ask(renaming, now);
        } else {
            self.state = State::Entering;
        }
    }

    /// The node that did not answer in time since the last call of this function, and how long it was given.
    pub fn poll_missed(&mut self) -> Option<(NodeId, Duration)> {
        self.missed.take()
    }

    /// Sets whether this waiter now looks for all waiters of its client at this node, next at `poll` at the latest.
    pub fn set_leads(&mut self, leads: bool, poll: Instant) {
        self.leads = leads;
        if let State::Queued { poll: own } = &mut self.state {
            *own = if leads { poll.min(*own) } else { Instant::FAR_FUTURE };
        }
    }

    /// Whether it looks for all waiters of its client at this node.
    pub fn leads(&self) -> bool {
        self.leads
    }

    /// The next call to make. Report each with [`Waiter::handle_sent`] before the next.
    pub fn poll_send(&mut self) -> Option<ToSend> {
        self.sends.pop_front()
    }

    /// Whether the node admitted a call.
    pub fn handle_sent(&mut self, call: CallId, admitted: Result<ConnectionId, NotSent>, now: Instant) {
        match admitted {
            Ok(connection) if call >= self.first_call => {
                self.own.doubt.polled(connection, now, self.settings.hand_over, QUEUE_LIFE);
            }
            Ok(_) => {}
            Err(reason) => {
                self.handle_reply(call, ConnectionId::default(), Reply::NotSent(reason), now);
            }
        }
    }

    /// The answer to a look. Returns how long the node took, if it gave the waiter a place or its vote.
    pub fn handle_reply(
        &mut self,
        call: CallId,
        connection: ConnectionId,
        reply: Reply,
        now: Instant,
    ) -> Option<Duration> {
        if call < self.first_call {
            return None;
        }
        if !matches!(reply, Reply::NotSent(_)) {
            self.own.doubt.answered(connection, &reply, now);
        }
        if call != self.call {
            return None;
        }
        let State::Asking { renaming, since, .. } = self.state.clone() else { return None };
        let took =
            matches!(reply, Reply::Voted | Reply::Offered(_) | Reply::Queued(_)).then(|| now.since(since));
        match reply {
            Reply::Voted | Reply::Offered(_) | Reply::Queued(_) => {
                if let Some(earlier) = &renaming
                    && !earlier.doubt.is_all_on(connection)
                {
                    // A command of the earlier owner may still be on its way on another connection.
                    self.release(*earlier);
                }
                self.misses = 0;
                if let Reply::Offered(slot) = reply {
                    self.accept_offer(slot);
                }
                match reply {
                    Reply::Queued(place) => self.stand(place, now),
                    _ if renaming.is_some() => {
                        self.state = State::KeepAlive { until: now.after(self.retry_pause()) };
                    }
                    _ => self.claim(true),
                }
            }
            Reply::NotSent(NotSent::Backlog) => {
                // It takes some round trips. Only clients with thousands of waiters see this.
                self.forget(renaming);
                self.state = State::Queued { poll: now.after(self.poll_interval() / 8) };
            }
            Reply::QueueFull | Reply::SlotQueuesInUse | Reply::Forbidden(_) => {
                self.forget(renaming);
                self.unable(reply);
            }
            // Silent, away, or busy: this may be over soon.
            reply => self.missed(renaming, reply, now),
        }
        took
    }

    /// The moment of [`Waiter::poll_timeout`] has come.
    pub fn handle_timeout(&mut self, now: Instant) {
        if self.poll_timeout().is_none_or(|due| now < due) {
            return;
        }
        match self.state.clone() {
            // The client itself is late, so it may have read no answer in time. If the node is silent, its connection ends.
            State::Asking { renaming, since, until }
                if now.since(until) >= self.settings.reply_timeout / 4 =>
            {
                self.state = State::Asking { renaming, since, until: now.after(self.settings.reply_timeout) };
            }
            State::Asking { renaming, .. } => {
                self.missed(renaming, Reply::Unknown(Unknown::Timeout(self.settings.reply_timeout)), now);
            }
            State::Queued { .. } => self.ask(None, now),
            State::KeepAlive { .. } => self.claim(false),
            State::Aside { .. } => {
                // If a better node answers, the waiter returns its vote and goes there.
                let rank = if self.leaves { 0 } else { self.rank };
                self.leave_at_last();
                self.state = State::Wanting(Want::Enter(rank));
            }
            State::Entering | State::Claiming | State::Wanting(_) | State::Out => {}
        }
    }

    /// When something is due.
    pub fn poll_timeout(&self) -> Option<Instant> {
        match self.state {
            State::Queued { poll } if poll == Instant::FAR_FUTURE => None,
            State::Queued { poll } => Some(poll),
            State::KeepAlive { until } | State::Aside { until } | State::Asking { until, .. } => Some(until),
            State::Entering | State::Claiming | State::Wanting(_) | State::Out => None,
        }
    }

    /// The next event, once.
    pub fn poll_event(&mut self) -> Option<Event> {
        match self.event.take() {
            // An answer to an earlier look may have come in between.
            Some(Event::Claim(vote)) => Some(Event::Claim(QueueVote { doubt: self.own.doubt, ..vote })),
            event => event,
        }
    }

    fn ask(&mut self, renaming: Option<Entry>, now: Instant) {
        let WaiterSettings { client, hand_over, .. } = self.settings;
        let operation = Operation::Queue {
            key: self.key.clone(),
            owner: self.own.owner,
            client,
            polls: self.polls,
            rename_from: renaming.map(|earlier| earlier.owner),
            score: self.score,
            hand_over,
        };
        self.call = CallId(self.call.0 + 1);
        self.asked = now;
        self.state = State::Asking { since: now, until: now.after(self.settings.reply_timeout), renaming };
        self.push(operation, None);
    }

    fn claim(&mut self, patient: bool) {
        self.state = State::Claiming;
        self.event = Some(Event::Claim(QueueVote { node: self.node_now(), doubt: self.own.doubt, patient }));
    }

    fn stand(&mut self, place: Place, now: Instant) {
        let dropped = place.entered && self.stood;
        (self.score, self.stood) = (Some(place.score), true);
        if self.semaphore().is_some() {
            // The queue paces the claims for a slot that failed, and the next offer may be for another one.
            self.failed_claims = 0;
        }
        let mut pause =
            if self.polls { POLL * place.before.saturating_add(1).min(20) } else { POLL_INTERVAL };
        pause = pause.min(self.poll_interval());
        let remaining = place.holder.as_ref().and_then(|holder| holder.remaining);
        if place.before <= 1 {
            // One millisecond more: a server still shows the key in the millisecond in which it ends.
            pause = remaining.map_or(pause, |left| pause.min(left.saturating_add(Duration::from_millis(1))));
        }
        let foreign =
            place.holder.as_ref().is_some_and(|holder| !matches!(holder.value, HolderValue::Owner(_)));
        if place.before == 0 && foreign {
            pause = pause.min(FOREIGN);
        }
        let endless = place.before == 0 && place.holder.is_some() && remaining.is_none();
        self.endless = endless.then(|| self.endless.unwrap_or(now));
        if let Some(since) = self.endless {
            if now.since(since) >= ENDLESS {
                self.endless = Some(now);
                if let Some(semaphore) = self.semaphore() {
                    self.slot = semaphore.random_slot(self.draw(u64::MAX));
                }
                self.claim(false);
                return;
            }
            pause = pause.min(since.after(ENDLESS).since(now));
        }
        if place.unfinished {
            pause = GO_ON + Duration::from_micros(self.draw(1_000));
        }
        // The caller finds out whether this waiter leads.
        self.state = State::Queued { poll: now.after(pause) };
        self.event = Some(Event::Queued { place, dropped });
    }

    /// The node did not answer, could not be asked, or refused for now.
    fn missed(&mut self, renaming: Option<Entry>, reply: Reply, now: Instant) {
        self.misses += 1;
        if let Reply::Unknown(Unknown::Timeout(waited)) = reply {
            self.missed = Some((self.node_now(), waited));
        }
        let lost_vote = renaming.is_some();
        self.forget(renaming);
        if self.misses == 1 && self.stood {
            if lost_vote {
                // Both owners are released, so the vote is lost. The score restores the place.
                self.leave();
                self.state = State::Aside { until: now.after(GRACE) };
            } else {
                self.state = State::Queued { poll: now.after(GRACE) };
            }
            return;
        }
        self.misses = 0;
        if self.rank + 1 < self.ranks.as_slice().len() {
            self.go_to(self.rank + 1);
        } else {
            self.unable(reply);
        }
    }

    fn unable(&mut self, reply: Reply) {
        self.leave();
        self.state = State::Out;
        self.event = Some(Event::Unable(reply));
    }

    fn node_now(&self) -> NodeId {
        self.ranks.as_slice().get(self.rank).copied().unwrap_or(NodeId::new(0))
    }

    fn push(&mut self, operation: Operation, cleanup: Option<Cleanup>) {
        // A release belongs to no look. Its cleanup handles the outcome.
        let call = if operation.releases() { CallId::default() } else { self.call };
        let leaves = operation.releases() && operation.owner() == Some(self.own.owner);
        self.sends.push_back(ToSend { node: self.node_now(), call, operation, cleanup, leaves });
    }

    fn poll_interval(&mut self) -> Duration {
        POLL_INTERVAL - Duration::from_millis(self.draw(40))
    }

    /// The next random number, below `limit`.
    fn draw(&mut self, limit: u64) -> u64 {
        self.jitter =
            self.jitter.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.jitter >> 33) % limit
    }
}

#[cfg(test)]
mod tests;
