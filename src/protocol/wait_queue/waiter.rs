//! One waiter in a key's queue: entering, polling, being woken, moving to another node, and leaving.
//!
//! The waiter does not acquire the lock itself. When the queue node has reserved the key, the waiter emits
//! [`Event::Claim`]. The caller then runs a lease, and reports back if it fails. The waiter has no clock or connection,
//! and the caller supplies its owners.
//!
//! # Contract
//!
//! Mutate once, then drain. After each `handle_*`, [`Waiter::supply`], [`Waiter::claim_failed`] or [`Waiter::give_up`],
//! supply owners while [`Waiter::wants_owner`]. Call [`Waiter::poll_send`] until it returns `None`, and report each
//! call with [`Waiter::handle_sent`]. Then call [`Waiter::poll_event`], and wait for [`Waiter::poll_timeout`] or the
//! next reply.
//!
//! Upholds rules 2 to 4: an owner that was released on any node is never queued again. A failed claim releases its
//! owner on the other nodes, so a new owner atomically takes over the queue entry and the reservation (a *rename*).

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
use crate::protocol::wait_queue::rank::{QUEUE_TTL, Ranks};

/// How often one waiter polls for all of its client's waiters on a key. Up to 40 ms of jitter is subtracted. The polls
/// also tell the node that the client is alive.
pub const POLL_INTERVAL: Duration = Duration::from_millis(1_050);

/// The poll interval of the first waiter in a queue if its client cannot receive wake-ups. The n-th waiter uses n times
/// this interval, up to 20 times.
const UNWOKEN_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The pause after a poll that hit the limit for skipping dead entries, so that the server can run other commands. Up
/// to 1 ms of jitter is added.
const UNFINISHED_POLL_PAUSE: Duration = Duration::from_millis(1);

/// The poll interval of the first waiter while a different Redlock library holds the key. Such a library's release
/// sends no wake-up.
const FOREIGN_HOLDER_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How long a waiter stays with a node that is unreachable or refuses temporarily. It covers a reconnection, which
/// takes about 300 ms.
const FAILOVER_GRACE: Duration = Duration::from_millis(400);

/// After this long on a lower-ranked node, a waiter tries a usable higher-ranked node again. A timer is needed because
/// the waiter may have left that node over a few lost replies, in which case no reconnect signals its recovery.
const RETURN_AFTER: Duration = Duration::from_secs(2);

/// While the holder's key has no TTL, the first waiter tries to acquire the lock at this interval. Such a key may exist
/// on a minority of the nodes only.
const NO_TTL_CLAIM_INTERVAL: Duration = Duration::from_secs(1);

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
    /// Whether the operation releases the waiter's current owner. The client must then unregister that owner, so that a
    /// reservation that arrives for it later is passed on to the next waiter.
    pub leaves: bool,
}

/// A short-lived key that the queue node has written for a waiter. The waiter must now acquire (*claim*) the key on a
/// quorum.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Reservation {
    /// The queue node that reserved the key.
    pub node: NodeId,
    /// The record of the owner's writes to the queue node. The claiming lease takes it over.
    pub doubt: Doubt,
    /// Whether the claim asks refusing nodes again within its round, since the previous holder's release may not have
    /// reached them yet.
    pub retries_refusals: bool,
}

/// What a waiter reports to its driver.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Event {
    /// Claim the key on all nodes with [`Waiter::owner`] and this reservation.
    Claim(Reservation),
    /// A poll showed the waiter in the queue.
    Queued {
        place: Place,
        /// Whether the node had dropped the entry, and this poll restored it.
        dropped: bool,
    },
    /// No queue is usable, so the waiter has left. The caller falls back to retries with backoff.
    Unable(Reply),
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
enum State {
    /// The waiter is waiting for the client's rate limiter to let it enter the queue. This state has no timeout, since
    /// all delayed waiters would then enter at the same time.
    Entering,
    /// A poll is in flight.
    Polling {
        since: Instant,
        until: Instant,
        renaming: Option<Entry>,
    },
    /// The waiter is in the queue, and polls again at this time.
    Queued {
        poll: Instant,
    },
    /// A claim is in progress. The claim's lease, not the waiter, now tracks the owner's writes to the queue node.
    Claiming,
    /// The claim failed. The waiter keeps its reservation, and claims again at this time.
    Reserved {
        until: Instant,
    },
    /// The reservation was given up, or the node is unreachable. The waiter re-enters at this time.
    BackingOff {
        until: Instant,
    },
    /// The waiter needs a new owner value, for the given purpose.
    Wanting(Want),
    Out,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Want {
    /// The new owner will enter the queue on the node at this index of the ranking.
    Enter(usize),
    /// The new owner takes over the current owner's queue entry and reservation.
    Rename,
}

/// An owner value that the waiter uses, with the record of its writes to the queue node.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
struct Entry {
    owner: Owner,
    doubt: Doubt,
}

impl Entry {
    fn of(owner: Owner) -> Self {
        Self { owner, doubt: Doubt::default() }
    }
}

/// The state machine of one waiter. The module documentation has the driver's contract.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Waiter {
    key: Key,
    settings: WaiterSettings,
    ranks: Ranks,
    /// The index in `ranks` of the node on which the waiter queues.
    rank: usize,
    /// When the waiter moved to its current node.
    since: Instant,
    own: Entry,
    /// The sort key of the waiter's queue entry, which is its arrival time. The waiter reuses the score on other nodes,
    /// so that earlier waiters stay ahead.
    score: Option<u64>,
    /// Whether the waiter has had a queue entry on its current node.
    had_entry: bool,
    /// Whether the rate limiter has already admitted the waiter to the node that it is moving to.
    passed_pacer: bool,
    /// The node whose poll last timed out, and how long the waiter waited for it. [`Waiter::poll_missed`] takes this
    /// value.
    missed: Option<(NodeId, Duration)>,
    /// Set while the holder's key has no TTL: when the waiter first saw that, or last tried to claim the key.
    no_ttl_since: Option<Instant>,
    /// Whether the last claim failed because of keys without a TTL.
    blocked_by_no_ttl: bool,
    /// Whether the last claim was refused because of a foreign value: see [`ClaimFailure::foreign`].
    blocked_by_foreign: bool,
    /// Whether the poll after the last failed claim gives up the reservation: see [`Waiter::claim_failed`].
    yields: bool,
    /// Whether the latest claim started with plain sets, whose replies never show a TTL.
    claimed_with_sets: bool,
    /// Whether the client gets no wake-ups from this node, so that the waiter relies on polling.
    polls: bool,
    /// Whether this waiter polls for all of its client's waiters on this key and node.
    leads: bool,
    state: State,
    /// When the waiter last polled.
    asked: Instant,
    call: CallId,
    /// The ID of the first call made with the current owner. Replies with lower IDs belong to previous owners, and are
    /// ignored.
    first_call: CallId,
    misses: u32,
    failed_claims: u32,
    /// The number of consecutive claims that failed although no other client seemed to hold the lock, as in a split
    /// vote.
    claims_without_holder: u32,
    jitter: u64,
    /// Whether the waiter has given up its reservation but may still have a queue entry. It must remove that entry
    /// before it enters a queue again.
    must_leave: bool,
    /// See [`Waiter::wait_for_turns`].
    waits_for_turns: bool,
    /// The semaphore slot that the queue most recently offered to this waiter.
    slot: u8,
    /// The slots that the queue may still withhold because this waiter failed to claim them. No wake-up announces the
    /// end of that, so this waiter polls then, or passes the slots on if it leaves.
    withheld: Vec<u8>,
    sends: VecDeque<ToSend>,
    event: Option<Event>,
}

impl Waiter {
    /// A waiter that is about to enter the queue on the first of `ranks`, which must not be empty. `jitter` seeds its
    /// random numbers.
    pub fn new(key: Key, ranks: Ranks, settings: WaiterSettings, jitter: u64) -> Self {
        Self {
            key,
            settings,
            ranks,
            rank: 0,
            since: Instant::default(),
            own: Entry::of(Owner::from_bytes([0; 16])),
            score: None,
            had_entry: false,
            passed_pacer: false,
            missed: None,
            no_ttl_since: None,
            blocked_by_no_ttl: false,
            blocked_by_foreign: false,
            yields: false,
            claimed_with_sets: false,
            polls: false,
            leads: true,
            state: State::Wanting(Want::Enter(0)),
            asked: Instant::default(),
            call: CallId::default(),
            first_call: CallId::default(),
            misses: 0,
            failed_claims: 0,
            claims_without_holder: 0,
            jitter,
            must_leave: false,
            waits_for_turns: false,
            slot: 0,
            withheld: Vec::new(),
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

    /// Declares that this waiter queues under a different key than it locks. That applies to a semaphore's waiter, and
    /// to a reader that queues at a read-write lock's gate. Such a waiter acquires its lock with a separate owner, so
    /// it must leave the queue explicitly even after it succeeds.
    pub fn wait_for_turns(&mut self) {
        self.waits_for_turns = true;
    }

    /// Whether [`Waiter::wait_for_turns`] was called.
    pub fn waits_for_turns(&self) -> bool {
        self.waits_for_turns
    }

    /// The key that the waiter may claim when its turn comes: the offered slot for a semaphore, and otherwise the key
    /// that it queues for.
    pub fn offered_key(&self) -> Key {
        self.semaphore().map_or_else(|| self.key.clone(), |semaphore| semaphore.slot(self.slot))
    }

    fn semaphore(&self) -> Option<Semaphore> {
        Semaphore::of_waiter(&self.key, self.own.owner)
    }

    /// Records the slot that a semaphore's queue offers for the next claim. Returns false if the waiter's semaphore has
    /// no such slot.
    fn accept_offer(&mut self, slot: u8) -> bool {
        let exists = self.semaphore().is_some_and(|semaphore| semaphore.slots().contains(&slot));
        if exists {
            self.slot = slot;
        }
        exists
    }

    /// Whether the waiter still has its reservation after a failed claim.
    pub fn keeps_reservation(&self) -> bool {
        matches!(
            self.state,
            State::Reserved { .. } | State::Polling { renaming: Some(_), .. } | State::Wanting(Want::Rename)
        )
    }

    /// Whether the waiter needs a fresh owner value to enter a queue, or to replace the owner of a failed claim.
    pub fn wants_owner(&self) -> bool {
        matches!(self.state, State::Wanting(_))
    }

    /// The node on which the waiter queues, or is about to queue.
    pub fn node(&self) -> NodeId {
        let rank = match self.state {
            State::Wanting(Want::Enter(rank)) => rank,
            _ => self.rank,
        };
        self.ranks.as_slice().get(rank).copied().unwrap_or(NodeId::new(0))
    }

    /// The nodes that are preferred over the waiter's current node as the host of the queue.
    pub fn better(&self) -> NodeSet {
        self.ranks.as_slice().iter().take(self.rank).copied().collect()
    }

    /// Replaces the ranking, which changes when a node connects for the first time or gets a new marker. The waiter
    /// stays on its node for now, and moves to a better one later, as it does after a failover.
    ///
    /// Call it before [`Waiter::handle_signals`], [`Waiter::handle_timeout`] and [`Waiter::claim_failure`]. Updating
    /// the ranking only on polls is not enough, because only a cohort's leader polls.
    pub fn rank_anew(&mut self, ranks: Ranks) {
        let node = self.current_node();
        let ranks = ranks.and(node);
        let rank = ranks.as_slice().iter().position(|ranked| *ranked == node);
        // The state `Want::Enter` holds an index into the ranking, so the ranking must not be replaced in that state.
        if let (false, Some(rank)) = (self.wants_owner(), rank) {
            self.ranks = ranks;
            self.rank = rank;
        }
    }

    /// Sets whether the waiter must rely on polling because the client gets no wake-ups from the node. This can change
    /// during a wait if the client's ACL permissions change.
    pub fn set_polls(&mut self, polls: bool) {
        self.polls = polls;
    }

    /// Sets the reply timeout for the waiter's next requests, since round trips may have changed during a long wait.
    pub fn set_reply_timeout(&mut self, reply_timeout: Duration) {
        self.settings.reply_timeout = reply_timeout;
    }

    /// Whether the waiter has been on a lower-ranked node long enough to retry a higher-ranked one.
    pub fn wants_back(&self, now: Instant) -> bool {
        self.rank > 0 && now.since(self.since) >= RETURN_AFTER
    }

    /// When the waiter last polled.
    pub fn asked(&self) -> Instant {
        self.asked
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

    /// Whether the waiter is about to enter a queue, and still needs permission from the client's rate limiter.
    pub fn wants_turn(&self) -> bool {
        matches!(self.state, State::Wanting(Want::Enter(_))) && !self.passed_pacer
    }

    /// Supplies the new owner that [`Waiter::wants_owner`] asks for. The owner must already be registered for wake-ups.
    ///
    /// `polls` means that the client gets no wake-ups from [`Waiter::node`]. Unless `at_once`, the waiter enters only
    /// on [`Signal::Enter`](crate::protocol::wait_queue::signal::Signal::Enter).
    pub fn supply(&mut self, owner: Owner, polls: bool, at_once: bool, now: Instant) {
        let State::Wanting(want) = self.state else { return };
        self.polls = polls;
        let renaming = match want {
            Want::Enter(rank) => {
                if rank != self.rank {
                    self.had_entry = false;
                    self.since = now;
                }
                self.rank = rank;
                None
            }
            Want::Rename => Some(self.own),
        };
        self.own = Entry::of(owner);
        self.first_call = CallId(self.call.0 + 1);
        if at_once || self.passed_pacer || renaming.is_some() {
            self.passed_pacer = false;
            self.send_poll(renaming, now);
        } else {
            self.state = State::Entering;
        }
    }

    /// Returns the node and the time waited if a poll has timed out since the last call. The caller passes that time to
    /// the client's rate limiter as a round-trip sample.
    pub fn poll_missed(&mut self) -> Option<(NodeId, Duration)> {
        self.missed.take()
    }

    /// Sets whether this waiter polls for all of its client's waiters on the key. If so, it sends its next poll no
    /// later than `poll`. If not, it has no poll timer, except for a withheld slot.
    pub fn set_leads(&mut self, leads: bool, poll: Instant) {
        self.leads = leads;
        if let State::Queued { poll: own } = &mut self.state {
            if leads {
                *own = poll.min(*own);
            } else if self.withheld.is_empty() {
                *own = Instant::FAR_FUTURE;
            }
        }
    }

    pub fn leads(&self) -> bool {
        self.leads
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

    /// Reports whether the node admitted a call.
    pub fn handle_sent(&mut self, call: CallId, admitted: Result<ConnectionId, NotSent>, now: Instant) {
        match admitted {
            Ok(connection) if call >= self.first_call => {
                self.own.doubt.polled(connection, now, self.settings.hand_over, QUEUE_TTL);
            }
            Ok(_) => {}
            Err(reason) => {
                self.handle_reply(call, ConnectionId::default(), Reply::NotSent(reason), now);
            }
        }
    }

    /// Processes the reply to a poll. Returns the round trip, if the reply has a position or a reservation.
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
        let State::Polling { renaming, since, .. } = self.state.clone() else { return None };
        let took = matches!(reply, Reply::Reserved | Reply::Offered { .. } | Reply::Queued(_))
            .then(|| now.since(since));
        match reply {
            Reply::Reserved | Reply::Offered { .. } | Reply::Queued(_) => {
                if let Some(earlier) = &renaming
                    && !earlier.doubt.is_all_on(connection)
                {
                    // A command of the previous owner may still be in flight on another connection.
                    self.release(*earlier);
                }
                self.misses = 0;
                if let Reply::Offered { slot, score } = reply {
                    self.accept_offer(slot);
                    self.score = score.or(self.score);
                }
                match reply {
                    Reply::Queued(place) => self.handle_place(place, now),
                    _ if renaming.is_some() => {
                        self.state = State::Reserved { until: now.after(self.retry_pause()) };
                    }
                    _ => self.claim(!self.is_outlasted()),
                }
            }
            Reply::NotSent(NotSent::Backlog) => {
                // The node's send backlog is full, but drains within a few round trips. Only clients with thousands of
                // waiters get here.
                self.release_renamed(renaming);
                self.state = State::Queued { poll: now.after(self.poll_interval() / 8) };
            }
            Reply::QueueFull | Reply::SlotQueuesInUse | Reply::Forbidden(_) => {
                self.release_renamed(renaming);
                self.unable(reply);
            }
            // A timeout, a lost connection or a busy server may be temporary.
            reply => self.missed(renaming, reply, now),
        }
        took
    }

    /// Call this once [`Waiter::poll_timeout`] has passed.
    pub fn handle_timeout(&mut self, now: Instant) {
        if self.poll_timeout().is_none_or(|due| now < due) {
            return;
        }
        match self.state.clone() {
            // This timer fired late, so the client may have been too busy to read the node's reply. Wait one more
            // timeout before failing over. If the node really is unresponsive, its connection will be closed anyway.
            State::Polling { renaming, since, until }
                if now.since(until) >= self.settings.reply_timeout / 4 =>
            {
                self.state =
                    State::Polling { renaming, since, until: now.after(self.settings.reply_timeout) };
            }
            State::Polling { renaming, .. } => {
                self.missed(renaming, Reply::Unknown(Unknown::Timeout(self.settings.reply_timeout)), now);
            }
            State::Queued { .. } => self.send_poll(None, now),
            State::Reserved { .. } => self.claim(false),
            State::BackingOff { .. } => {
                // After giving up a reservation, start again from the best node.
                let rank = if self.must_leave { 0 } else { self.rank };
                self.leave_if_pending();
                self.state = State::Wanting(Want::Enter(rank));
            }
            State::Entering | State::Claiming | State::Wanting(_) | State::Out => {}
        }
    }

    /// When the next poll, claim or timeout is due.
    pub fn poll_timeout(&self) -> Option<Instant> {
        match self.state {
            State::Queued { poll } if poll == Instant::FAR_FUTURE => None,
            State::Queued { poll } => Some(poll),
            State::Reserved { until } | State::BackingOff { until } | State::Polling { until, .. } => {
                Some(until)
            }
            State::Entering | State::Claiming | State::Wanting(_) | State::Out => None,
        }
    }

    pub fn poll_event(&mut self) -> Option<Event> {
        match self.event.take() {
            // A reply to an earlier poll may have arrived since this event was queued. So give the claim the current
            // record of the owner's writes.
            Some(Event::Claim(reservation)) => {
                Some(Event::Claim(Reservation { doubt: self.own.doubt, ..reservation }))
            }
            event => event,
        }
    }

    fn send_poll(&mut self, renaming: Option<Entry>, now: Instant) {
        let WaiterSettings { client, hand_over, .. } = self.settings;
        self.yields &= renaming.is_some();
        let operation = Operation::Queue {
            key: self.key.clone(),
            owner: self.own.owner,
            client,
            polls: self.polls,
            rename_from: renaming.map(|earlier| earlier.owner),
            yields: self.yields,
            score: self.score,
            hand_over,
        };
        self.call = CallId(self.call.0 + 1);
        self.asked = now;
        self.state = State::Polling { since: now, until: now.after(self.settings.reply_timeout), renaming };
        self.push(operation, None);
    }

    fn claim(&mut self, retries_refusals: bool) {
        self.state = State::Claiming;
        self.claimed_with_sets = retries_refusals;
        self.event = Some(Event::Claim(Reservation {
            node: self.current_node(),
            doubt: self.own.doubt,
            retries_refusals,
        }));
    }

    fn handle_place(&mut self, place: Place, now: Instant) {
        let dropped = place.entered && self.had_entry && !self.yields;
        self.score = Some(place.score);
        self.had_entry = true;
        if self.semaphore().is_some() {
            // A semaphore's waiter needs no backoff of its own. The queue waits before it offers a failed slot again,
            // and may offer a different one.
            self.failed_claims = 0;
        }
        let mut pause = if self.polls {
            UNWOKEN_POLL_INTERVAL * place.before.saturating_add(1).min(20)
        } else {
            POLL_INTERVAL
        };
        pause = pause.min(self.poll_interval());
        let remaining = place.holder.as_ref().and_then(|holder| holder.remaining);
        // A withheld slot is reported like a held one, and is withheld for at most the length of an offer.
        if !place.unfinished && remaining.is_none_or(|left| left > self.settings.hand_over.duration()) {
            self.withheld.clear();
        }
        if place.before <= 1 || !self.withheld.is_empty() {
            // Add a millisecond, because a server still shows the key in the millisecond in which it expires.
            pause = remaining.map_or(pause, |left| pause.min(left.saturating_add(Duration::from_millis(1))));
        }
        let foreign =
            place.holder.as_ref().is_some_and(|holder| !matches!(holder.value, HolderValue::Owner(_)));
        if place.before == 0 && foreign {
            pause = pause.min(FOREIGN_HOLDER_POLL_INTERVAL);
        }
        let endless = place.before == 0 && place.holder.is_some() && remaining.is_none();
        self.no_ttl_since = endless.then(|| self.no_ttl_since.unwrap_or(now));
        if let Some(since) = self.no_ttl_since {
            if now.since(since) >= NO_TTL_CLAIM_INTERVAL {
                self.no_ttl_since = Some(now);
                if let Some(semaphore) = self.semaphore() {
                    self.slot = semaphore.random_slot(self.draw(u64::MAX));
                }
                self.claim(false);
                return;
            }
            pause = pause.min(since.after(NO_TTL_CLAIM_INTERVAL).since(now));
        }
        if self.yields && place.holder.is_none() {
            pause = self.yield_pause(now.since(self.asked));
        }
        if place.unfinished {
            pause = UNFINISHED_POLL_PAUSE + Duration::from_micros(self.draw(1_000));
        }
        // Always set the poll timer here. `Cohorts` clears it if another waiter of this client polls for the key.
        self.state = State::Queued { poll: now.after(pause) };
        self.event = Some(Event::Queued { place, dropped });
    }

    /// Handles a poll that timed out, could not be sent or was refused temporarily. If the waiter already had an entry
    /// on the node, it retries there once. Otherwise it fails over to the next node in the ranking, or stops queueing
    /// if none is left.
    fn missed(&mut self, renaming: Option<Entry>, reply: Reply, now: Instant) {
        self.misses += 1;
        if let Reply::Unknown(Unknown::Timeout(waited)) = reply {
            self.missed = Some((self.current_node(), waited));
        }
        let loses_reservation = renaming.is_some();
        self.release_renamed(renaming);
        if self.misses == 1 && self.had_entry {
            if loses_reservation {
                // This poll was to move the queue entry to a new owner, and the node did not confirm that, so release
                // both owners. That loses the reservation, but the waiter keeps its position when it re-enters.
                self.leave();
                self.state = State::BackingOff { until: now.after(FAILOVER_GRACE) };
            } else {
                self.state = State::Queued { poll: now.after(FAILOVER_GRACE) };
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

    fn current_node(&self) -> NodeId {
        self.ranks.as_slice().get(self.rank).copied().unwrap_or(NodeId::new(0))
    }

    fn push(&mut self, operation: Operation, cleanup: Option<Cleanup>) {
        // Releases need no call ID, because their cleanups track the outcome.
        let call = if operation.releases() { CallId::default() } else { self.call };
        let leaves = operation.releases() && operation.owner() == Some(self.own.owner);
        self.sends.push_back(ToSend { node: self.current_node(), call, operation, cleanup, leaves });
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
