//! One waiter in a key's queue: entering, polling, being woken, moving to another node, and
//! leaving.
//!
//! The waiter does not acquire the lock itself. When the queue node has reserved the key, the
//! waiter emits [`Event::Claim`]. The caller then runs a lease, and reports back if it fails. The
//! waiter has no clock or connection, and the caller supplies its owners.
//!
//! # Contract
//!
//! Mutate once, then drain. After each `handle_*`, [`Waiter::supply`], [`Waiter::claim_failed`] or
//! [`Waiter::give_up`], supply owners while [`Waiter::wants_owner`]. Call [`Waiter::poll_send`]
//! until it returns `None`, and report each call with [`Waiter::handle_sent`]. Then call
//! [`Waiter::poll_event`], and wait for [`Waiter::poll_timeout`] or the next reply.
//!
//! Upholds rules 2 to 4: an owner that was released on any node is never queued again. A failed
//! claim releases its owner on the other nodes, so a new owner atomically takes over the queue
//! entry and the reservation (a *rename*).

mod claims;
mod donation;
mod leaving;
mod replies;
mod signals;
mod standing_aside;
mod state;

use std::collections::VecDeque;
use std::time::Duration;

pub use self::claims::ClaimFailure;
use self::donation::LongQueue;
use self::state::{
    Entry, FailedClaims, Offers, Pacing, Poll, Polls, QueueNode, Role, State, Target, Want,
};
use crate::protocol::lock::in_doubt::{Cleanup, Doubt};
use crate::protocol::lock::lease::{QUEUE_TTL, Reservation};
use crate::protocol::lock::message::{
    CallId, ClientId, ConnectionId, Key, NotSent, Operation, Owner, Position, Reply, Unknown,
};
use crate::protocol::lock::{Drift, Instant, NodeId, NodeSet, Ttl};
use crate::protocol::nodes::rank::Ranks;
use crate::protocol::primitives::slots::Semaphore;

/// How often one waiter polls for all of its client's waiters on a key. Up to 40 ms of jitter is
/// subtracted. The polls also tell the node that the client is alive.
pub const POLL_INTERVAL: Duration = Duration::from_millis(1_050);

/// The poll interval of the first waiter while a different Redlock library holds the key. Such a
/// library's release sends no wake-up.
const FOREIGN_HOLDER_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// After this long on a lower-ranked node, a waiter tries a usable higher-ranked node again. A
/// timer is needed because the waiter may have left that node over a few lost replies, in which
/// case no reconnect signals its recovery.
const RETURN_AFTER: Duration = Duration::from_secs(2);

/// While the key on the queue node has no TTL or a foreign value, the first waiter tries to acquire
/// the lock at this interval. Such a key may be a stray one, which exists on a minority of the
/// nodes only.
const STRAY_CLAIM_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct WaiterSettings {
    pub client: ClientId,
    /// The TTL of a reservation.
    pub hand_over: Ttl,
    /// How long to wait for the reply to a poll.
    pub reply_timeout: Duration,
    /// The drift allowance, which cleanups add to their lifetime.
    pub drift: Drift,
}

/// An operation that the driver must hand to a node now.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct ToSend {
    pub node: NodeId,
    /// The ID that the reply must carry back.
    pub call: CallId,
    pub operation: Operation,
    /// For a release: the cleanup to queue if its reply does not settle it.
    pub cleanup: Option<Cleanup>,
    /// Whether the operation releases the waiter's current owner. The client must then unregister
    /// that owner, so that a reservation that arrives for it later is passed on to the next waiter.
    pub leaves: bool,
}

/// What a waiter reports to its driver.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Event {
    /// Claim the key on all nodes with [`Waiter::owner`] and this reservation.
    Claim(Reservation),
    /// A poll showed the waiter in the queue.
    Queued {
        position: Position,
        /// Whether the node had dropped the entry, and this poll restored it.
        dropped: bool,
    },
    /// No queue is usable, so the waiter has left. The caller falls back to retries with backoff.
    Unable(Reply),
}

/// The state machine of one waiter. The module documentation has the driver's contract.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Waiter {
    key: Key,
    settings: WaiterSettings,
    target: Target,
    node: QueueNode,
    own: Entry,
    /// The sort key of the waiter's queue entry, which is its arrival time. The waiter reuses the
    /// score on other nodes, so that earlier waiters stay ahead.
    score: Option<u64>,
    long_queue: Option<LongQueue>,
    role: Role,
    state: State,
    polls: Polls,
    failed_claims: FailedClaims,
    /// Set while the holder's key may be a stray one: when the waiter first saw that, or last tried
    /// to claim the key.
    stray_since: Option<Instant>,
    jitter: u64,
    sends: VecDeque<ToSend>,
    event: Option<Event>,
}

impl Waiter {
    /// A waiter that is about to enter the queue on the first of `ranks`, which must not be empty.
    /// `jitter` seeds its random numbers.
    pub fn new(key: Key, ranks: Ranks, settings: WaiterSettings, jitter: u64) -> Self {
        Self {
            key,
            settings,
            target: Target::QueuedKey,
            node: QueueNode { ranks, ..QueueNode::default() },
            own: Entry::of(Owner::from_bytes([0; 16])),
            score: None,
            long_queue: None,
            role: Role::Leader,
            state: State::Wanting(Want::Enter { rank: 0, pacing: Pacing::Needed }),
            polls: Polls::default(),
            failed_claims: FailedClaims::default(),
            stray_since: None,
            jitter,
            sends: VecDeque::new(),
            event: None,
        }
    }

    /// Starts the waiter with the position that it had in another queue.
    #[must_use]
    pub fn with_score(self, score: Option<u64>) -> Self {
        Self { score, ..self }
    }

    /// The waiter's position in the queue, once a node has assigned one.
    pub fn score(&self) -> Option<u64> {
        self.score
    }

    /// Whether a poll is in flight, and no node has replied to an earlier one.
    pub fn awaits_first_poll(&self) -> bool {
        matches!(self.state, State::Polling { poll: Poll::Plain, .. })
            && self.score.is_none()
            && !self.has_failed_claim()
    }

    /// Declares that this waiter queues under a different key than it locks. That applies to a
    /// semaphore's waiter, and to a reader that queues at a read-write lock's gate. Such a waiter
    /// acquires its lock with a separate owner, so it must leave the queue explicitly even after it
    /// succeeds.
    pub fn wait_for_turns(&mut self) {
        self.target = Target::OtherKey(Offers::default());
    }

    /// Whether [`Waiter::wait_for_turns`] was called.
    pub fn waits_for_turns(&self) -> bool {
        self.target != Target::QueuedKey
    }

    /// The key that the waiter may claim when its turn comes: the offered slot for a semaphore, and
    /// otherwise the key that it queues for.
    pub fn offered_key(&self) -> Key {
        match (self.semaphore(), &self.target) {
            (Some(semaphore), Target::OtherKey(offers)) => semaphore.slot(offers.latest),
            _ => self.key.clone(),
        }
    }

    /// The slots that were offered to a semaphore's waiter; `None` for any other waiter.
    fn offers(&mut self) -> Option<&mut Offers> {
        match (self.semaphore(), &mut self.target) {
            (Some(_), Target::OtherKey(offers)) => Some(offers),
            _ => None,
        }
    }

    fn has_withheld_slots(&self) -> bool {
        matches!(&self.target, Target::OtherKey(offers) if !offers.withheld.is_empty())
    }

    fn semaphore(&self) -> Option<Semaphore> {
        Semaphore::of_waiter(&self.key, self.own.owner)
    }

    /// Records the slot that a semaphore's queue offers for the next claim. Returns false if the
    /// waiter's semaphore has no such slot.
    fn accept_offer(&mut self, slot: u8) -> bool {
        let exists = self.semaphore().is_some_and(|semaphore| semaphore.slots().contains(&slot));
        if exists && let Some(offers) = self.offers() {
            offers.latest = slot;
        }
        exists
    }

    /// Whether the waiter still has its reservation after a failed claim.
    pub fn keeps_reservation(&self) -> bool {
        match self.state {
            State::Reserved { .. } | State::Wanting(Want::Rename | Want::Yield) => true,
            State::Polling { poll, .. } => poll != Poll::Plain,
            _ => false,
        }
    }

    /// Whether the waiter needs a fresh owner value to enter a queue, or to replace the owner of a
    /// failed claim.
    pub fn wants_owner(&self) -> bool {
        matches!(self.state, State::Wanting(_))
    }

    /// The node on which the waiter queues, or is about to queue.
    pub fn node(&self) -> NodeId {
        match self.state {
            State::Wanting(Want::Enter { rank, .. }) => self.node.at(rank),
            _ => self.node.id(),
        }
    }

    /// The nodes that are preferred over the waiter's current node as the host of the queue.
    pub fn better(&self) -> NodeSet {
        self.node.ranks.as_slice().iter().take(self.node.rank).copied().collect()
    }

    /// Replaces the ranking, which changes when a node connects for the first time or gets a new
    /// marker. The waiter stays on its node for now, and moves to a better one later, as it does
    /// after a failover.
    ///
    /// Call it before [`Waiter::handle_signals`], [`Waiter::handle_timeout`] and
    /// [`Waiter::claim_failure`]. Updating the ranking only on polls is not enough, because only a
    /// cohort's leader polls.
    pub fn rank_anew(&mut self, ranks: Ranks) {
        let node = self.node.id();
        let ranks = ranks.and(node);
        let rank = ranks.as_slice().iter().position(|ranked| *ranked == node);
        // The state `Want::Enter` holds an index into the ranking, so the ranking must not be
        // replaced in that state.
        if let (false, Some(rank)) = (self.wants_owner(), rank) {
            self.node.ranks = ranks;
            self.node.rank = rank;
        }
    }

    /// Sets whether the waiter must rely on polling because the client gets no wake-ups from the
    /// node. This can change during a wait if the client's ACL permissions change.
    pub fn set_polls(&mut self, polls: bool) {
        self.node.needs_polling = polls;
    }

    /// Sets the reply timeout for the waiter's next requests, since round trips may have changed
    /// during a long wait.
    pub fn set_reply_timeout(&mut self, reply_timeout: Duration) {
        self.settings.reply_timeout = reply_timeout;
    }

    /// Whether the waiter has been on a lower-ranked node long enough to retry a higher-ranked one.
    pub fn wants_back(&self, now: Instant) -> bool {
        self.node.rank > 0 && now.since(self.node.since) >= RETURN_AFTER
    }

    /// The TTL of this waiter's reservations.
    pub fn hand_over(&self) -> Ttl {
        self.settings.hand_over
    }

    /// When the waiter last polled.
    pub fn asked(&self) -> Instant {
        self.polls.sent
    }

    pub fn key(&self) -> &Key {
        &self.key
    }

    pub fn owner(&self) -> Owner {
        self.own.owner
    }

    /// The record of the current owner's writes to the queue node.
    pub fn doubt(&self) -> Doubt {
        self.own.doubt
    }

    /// Whether the waiter is about to enter a queue, and still needs permission from the client's
    /// rate limiter.
    pub fn needs_pacing(&self) -> bool {
        matches!(self.state, State::Wanting(Want::Enter { pacing: Pacing::Needed, .. }))
    }

    /// Supplies the new owner that [`Waiter::wants_owner`] asks for. The owner must already be
    /// registered for wake-ups.
    ///
    /// `polls` means that the client gets no wake-ups from [`Waiter::node`]. Unless `at_once`, the
    /// waiter enters only on [`Signal::Enter`](crate::protocol::waiting::signal::Signal::Enter).
    pub fn supply(&mut self, owner: Owner, polls: bool, at_once: bool, now: Instant) {
        let State::Wanting(want) = self.state else { return };
        self.node.needs_polling = polls;
        let at_once = at_once || !self.needs_pacing();
        let poll = match want {
            Want::Enter { rank, .. } => {
                if rank != self.node.rank {
                    self.node.had_entry = false;
                    self.node.since = now;
                }
                self.node.rank = rank;
                Poll::Plain
            }
            Want::Rename => Poll::Rename(self.own),
            Want::Yield => Poll::Yield(self.own),
        };
        self.replace_owner(owner);
        if at_once {
            self.send_poll(poll, now);
        } else {
            self.state = State::Entering;
        }
    }

    /// Sets whether this waiter polls for all of its client's waiters on the key. If so, it sends
    /// its next poll no later than `poll`. If not, it has no poll timer, except for a withheld
    /// slot.
    pub fn set_leads(&mut self, leads: bool, poll: Instant) {
        self.role = if leads { Role::Leader } else { Role::Follower };
        let has_withheld_slots = self.has_withheld_slots();
        if let State::Queued { poll: own } = &mut self.state {
            if leads {
                *own = poll.min(*own);
            } else if !has_withheld_slots {
                *own = Instant::FAR_FUTURE;
            }
        }
    }

    pub fn leads(&self) -> bool {
        self.role == Role::Leader
    }

    /// The next call to make. Report each with [`Waiter::handle_sent`] before the next.
    pub fn poll_send(&mut self) -> Option<ToSend> {
        let send = self.sends.pop_front();
        if send.is_none() {
            // Free the buffer: most waiters send nothing more for a long time.
            self.sends.shrink_to_fit();
        }
        send
    }

    /// Reports whether the node accepted a call.
    pub fn handle_sent(
        &mut self,
        call: CallId,
        accepted: Result<ConnectionId, NotSent>,
        now: Instant,
    ) {
        match accepted {
            Ok(connection) if call >= self.polls.first_of_owner => {
                self.own.doubt.polled(connection, now, self.settings.hand_over, QUEUE_TTL);
                self.update_unsent_release();
            }
            Ok(_) => {}
            Err(reason) => {
                self.handle_reply(call, ConnectionId::default(), Reply::NotSent(reason), now)
            }
        }
    }

    /// Call this once [`Waiter::poll_timeout`] has passed.
    pub fn handle_timeout(&mut self, now: Instant) {
        if self.poll_timeout().is_none_or(|due| now < due) {
            return;
        }

        match self.state {
            // This timer fired late, so the client may have been too busy to read the node's reply.
            // Wait one more timeout before failing over. If the node really is unresponsive, its
            // connection will be closed anyway.
            State::Polling { poll, until }
                if now.since(until) >= self.settings.reply_timeout / 4 =>
            {
                self.state = State::Polling { poll, until: now.after(self.settings.reply_timeout) };
            }
            State::Polling { poll, .. } => {
                self.missed(
                    poll,
                    Reply::Unknown(Unknown::Timeout(self.settings.reply_timeout)),
                    now,
                );
            }
            State::Queued { .. } => self.send_poll(Poll::Plain, now),
            State::Reserved { .. } => self.claim(false),
            State::GivingWay { .. } => self.go_to(0, Pacing::Needed),
            State::BackingOff { .. } => {
                self.state =
                    State::Wanting(Want::Enter { rank: self.node.rank, pacing: Pacing::Needed });
            }
            State::Entering
            | State::Claiming { .. }
            | State::Wanting(_)
            | State::StandingAside
            | State::Out => {}
        }
    }

    /// When the next poll, claim or timeout is due.
    pub fn poll_timeout(&self) -> Option<Instant> {
        match self.state {
            State::Queued { poll } if poll == Instant::FAR_FUTURE => None,
            State::Queued { poll } => Some(poll),
            State::Reserved { until }
            | State::GivingWay { until }
            | State::BackingOff { until }
            | State::Polling { until, .. } => Some(until),
            State::Entering
            | State::Claiming { .. }
            | State::Wanting(_)
            | State::StandingAside
            | State::Out => None,
        }
    }

    pub fn poll_event(&mut self) -> Option<Event> {
        match self.event.take() {
            // A reply to an earlier poll may have arrived since this event was queued. So give the
            // claim the current record of the owner's writes.
            Some(Event::Claim(reservation)) => {
                Some(Event::Claim(Reservation { doubt: self.own.doubt, ..reservation }))
            }
            event => event,
        }
    }

    fn replace_owner(&mut self, owner: Owner) {
        self.own = Entry::of(owner);
        self.polls.first_of_owner = CallId(self.polls.latest.0 + 1);
    }

    fn send_poll(&mut self, poll: Poll, now: Instant) {
        let WaiterSettings { client, hand_over, .. } = self.settings;
        let operation = Operation::Queue {
            key: self.key.clone(),
            owner: self.own.owner,
            client,
            polls: self.node.needs_polling,
            rename_from: poll.earlier().map(|earlier| earlier.owner),
            yields: poll.yields(),
            score: self.score,
            hand_over,
        };
        self.polls.latest = CallId(self.polls.latest.0 + 1);
        self.polls.sent = now;
        self.state = State::Polling { poll, until: now.after(self.settings.reply_timeout) };
        self.push(operation, None);
    }

    fn claim(&mut self, retries_refusals: bool) {
        self.state = State::Claiming { with_sets: retries_refusals };
        self.event = Some(Event::Claim(Reservation {
            node: self.node.id(),
            doubt: self.own.doubt,
            retries_refusals,
        }));
    }

    fn unable(&mut self, reply: Reply) {
        self.leave();
        self.state = State::Out;
        self.event = Some(Event::Unable(reply));
    }

    fn push(&mut self, operation: Operation, cleanup: Option<Cleanup>) {
        // Only polls need a call ID. The outcome of a release is tracked by its cleanup.
        let call = if operation.creates() { self.polls.latest } else { CallId::default() };
        let leaves = operation.releases() && operation.owner() == Some(self.own.owner);
        self.sends.push_back(ToSend { node: self.node.id(), call, operation, cleanup, leaves });
    }

    fn poll_interval(&mut self) -> Duration {
        POLL_INTERVAL - Duration::from_millis(self.draw(40))
    }

    /// The next random number, below `limit`.
    fn draw(&mut self, limit: u64) -> u64 {
        self.jitter = self
            .jitter
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (self.jitter >> 33) % limit
    }
}

#[cfg(test)]
mod tests;
