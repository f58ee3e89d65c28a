//! One lease: the client's side of one lock's life, from the first round to its end.
//!
//! It makes every decision between "acquire" and "released": what each node is sent, when a round is decided, how long the
//! holder may act, which nodes an undo must reach. It knows no clock, no connection and no task.
//!
//! # Contract
//!
//! Mutate once, then drain. After each `handle_*`, [`Lease::extend`], [`Lease::release`] or [`Lease::abandon`], take
//! [`Lease::poll_send`] until it is empty, and report each call with [`Lease::handle_sent`]. Then take
//! [`Lease::poll_event`], and wait until [`Lease::poll_timeout`] or the next reply.
//!
//! Upholds rules 1 to 7 of the design.

mod extending;
mod fenced;
mod reader;
mod releasing;
mod retry_budget;
#[cfg(test)]
mod tests;

use std::fmt;
use std::time::Duration;

use crate::protocol::answer::{Answer, DeferrableGrants};
use crate::protocol::fencing::{Carry, Fence, Fencing};
use crate::protocol::in_doubt::{Cleanup, Doubt};
use crate::protocol::lease::retry_budget::RetryBudget;
use crate::protocol::message::{CallId, ConnectionId, Key, NotSent, Operation, Owner, Reply};
use crate::protocol::per_node::PerNode;
use crate::protocol::quorum::{NodeId, NodeSet, Quorum};
use crate::protocol::round::{Round, Verdict, Vote};
use crate::protocol::time::Instant;
use crate::protocol::timeout::{RoundTrip, Timeouts};
use crate::protocol::validity::{Drift, Ttl, Validity};
use crate::protocol::wait_queue::rank::QueueNodes;
use crate::protocol::wait_queue::waiter::QueueVote;

/// The terms of a lease: the numbers of one request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Terms {
    /// The nodes, and which of them decide.
    pub quorum: Quorum,
    /// The life given to the key.
    pub ttl: Ttl,
    /// The allowance for clocks.
    pub drift: Drift,
    /// The least validity after an acquire. With less there is no lock.
    pub min_validity: Duration,
    /// How long one round waits for replies.
    pub timeouts: Timeouts,
}

impl Terms {
    /// With timeouts that fit the slowest node's round trip, but end before a grant would be too late.
    #[must_use]
    pub fn adapted(self, slowest: RoundTrip) -> Self {
        let Timeouts { reply, limit: Some(limit) } = self.timeouts.adapted(slowest) else { return self };
        let unusable = self.drift.allowance(self.ttl).saturating_add(self.min_validity);
        let most = self.ttl.duration().saturating_sub(unusable);
        Self { timeouts: Timeouts { reply: reply.min(most), limit: Some(limit.min(most)) }, ..self }
    }
}

/// The form in which an acquire asks for votes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Asking {
    /// One plain command per node: the fast path, if the key is expected to be free.
    Set,
    /// A script that also tells the holder's remaining life: the contended path.
    Claim,
}

/// One operation to be handed to one node, now.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ToSend {
    /// The node.
    pub node: NodeId,
    /// The number of the call's round within its lease. The answer has it, too.
    pub call: CallId,
    /// What to send.
    pub operation: Operation,
    /// For a release: what is owed if its answer does not settle it. It travels with the command, so that the duty
    /// outlives the lease.
    pub cleanup: Option<Cleanup>,
}

/// Optional settings of a lease, given before its first command.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Options {
    /// The lease ends after this time, counted from the start of its first round, however often it is extended.
    pub longest: Option<Duration>,
    /// The nodes that may keep the queue of the key. Releases there hand over.
    pub queues: Option<QueueNodes>,
    /// A client is known to wait for the key, or to have waited of late: its release begins with the hand-over.
    pub contended: bool,
    /// Makes this the claim of a waiter that has a node's vote. If the claim fails, the undo leaves that node out, because
    /// the vote there belongs to the waiter: see [`Lease::surrender`].
    pub vote: Option<QueueVote>,
    /// Makes this a fenced lease, whose holder has a token that rises from holder to holder: a new one ([`Fence::Advance`]),
    /// or an existing one ([`Fence::Carry`]). If the nodes that grant do not agree on a number, the acquire takes a second
    /// round. The validity still counts from before the first one.
    pub fence: Option<Fence>,
    /// No node's clock is far behind the candidate of the fence, see [`is_near`](crate::protocol::fencing::is_near). So plain
    /// commands can serve for the first attempt.
    pub near: bool,
    /// The highest number that clocks explain, see [`most_expected`](crate::protocol::fencing::most_expected).
    pub expected: Option<u64>,
}

/// What is known of a lease that another process held.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Resumed {
    /// The longest life that was ever given to the key.
    pub longest: Ttl,
    /// The end of the old validity. It may be [`Instant::FAR_FUTURE`] only if no command that sets the owner is on its way
    /// to any node. Then a node that has the owner has had it since the acquire, and there was no other holder in between.
    pub before: Instant,
    /// Whether a set may still be on its way to any node, from the process that handed the lease on. This process will never
    /// see its answer.
    pub owed: bool,
}

/// The number of an undo's calls. They belong to no round, because the report needs the votes of the failed round. Their
/// cleanups handle the outcome.
pub const UNDO: CallId = CallId(u64::MAX);

/// What happened to a lease.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Event {
    /// Acquired: the holder may act until then.
    Held(Validity),
    /// Not acquired. What was set is being undone; this lease is over.
    Failed(Failure),
    /// Extended: the holder may act until then.
    Extended(Validity),
    /// Not extended.
    NotExtended(NotExtended),
    /// Released, or found gone.
    Released(Released),
}

/// Why an acquire failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Failure {
    /// Another client holds the lock, or several split the votes.
    Contended,
    /// Too few nodes answered.
    Unavailable,
    /// Enough nodes granted, or still may, but too few of them count: the others may have forgotten a lock.
    TooYoung {
        /// When enough of them count, as far as they answered; the end of time if that is not known.
        until: Instant,
    },
    /// Enough nodes granted, but too late: less than the minimum validity was left.
    Exhausted {
        /// What was left.
        remaining: Duration,
    },
}

/// In a few words, for logs.
impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Contended => f.write_str("held by another, or votes were split"),
            Self::Unavailable => f.write_str("too few nodes answered"),
            Self::TooYoung { .. } => f.write_str("too few nodes may vote yet"),
            Self::Exhausted { remaining } => write!(f, "granted too late, {remaining:.1?} of validity left"),
        }
    }
}

/// Why an extension failed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NotExtended {
    /// Too few nodes confirmed. The old validity stays. Try again within it.
    Unconfirmed,
    /// Too few nodes still have this owner. The lease is over.
    Lost,
    /// The validity ended before a quorum had confirmed. The lease is over.
    Expired,
}

/// How a release ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Released {
    /// Q nodes deleted the key.
    Confirmed,
    /// The key was gone already.
    Gone,
    /// Most of the nodes that no longer have this owner have another one.
    TakenOver,
    /// Too few nodes answered. The rest goes on as cleanups.
    Unconfirmed,
}

/// Why a lease is over.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum End {
    /// It was never held.
    NotAcquired,
    /// Released or abandoned.
    Released,
    /// Its validity ended before an extension was confirmed.
    Expired,
    /// Too few nodes still have this owner.
    Lost,
    /// Too few nodes still have this owner, and most of the others have another one.
    TakenOver,
    /// It was held for its longest time.
    MaxHoldReached,
    /// Another process takes it over.
    HandedOn,
}

/// The operation of the current round.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Purpose {
    Acquire(Asking),
    /// All granting nodes are raised to the highest number among them.
    Raise(Carry),
    /// To be confirmed before this moment.
    Resume {
        before: Instant,
    },
    Extend {
        asked: Ttl,
        /// The request to the nodes.
        sent: Ttl,
    },
    Heal(Ttl),
    Release,
    Undo,
}

/// The state of the lease.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    Acquiring,
    Held(Validity),
    /// A release or undo has been started; the owner is never set again (rule 2).
    Over(End),
}

/// The client's side of one lock's life. See the module's contract.
#[derive(Clone, Debug)]
pub struct Lease {
    terms: Terms,
    key: Key,
    owner: Owner,
    phase: Phase,
    request: Purpose,
    call: CallId,
    round: Round,
    /// The nodes that must still get the current request.
    unsent: NodeSet,
    /// The longest TTL that was ever sent: how long a cleanup may have to live.
    longest: Ttl,
    doubts: PerNode<Doubt>,
    /// The nodes that have had this owner's key ever since a grant that counted, as far as is known.
    voters: NodeSet,
    event: Option<Event>,
    /// When it ends even if it is extended.
    limit: Instant,
    /// The nodes on which a release hands over.
    queues: Option<QueueNodes>,
    /// A client is known to wait for the key, or to have waited.
    contended: bool,
    /// The worst round trip of a granting node, which a hand-over must allow for.
    round_trip: Duration,
    /// The node that gave its vote to this claim.
    voted_by: Option<NodeId>,
    /// The looks that this node had not answered when it gave its vote, because a wake-up can overtake an answer: their
    /// connection, and their number. The waiter gets the answers. The first answer to a claim there shows that they were
    /// executed.
    looks: (ConnectionId, u8),
    /// The claim failed. The waiter may take over the doubt of that node.
    surrenders: bool,
    retry_budget: Option<Box<RetryBudget>>,
    fencing: Option<Box<Fencing>>,
    reader: Option<Box<reader::Reader>>,
    /// The end of the minimum hold.
    hold_until: Instant,
}

impl Lease {
    /// A lease that is about to be acquired, with its clock started at `now` (rule 1) and an `owner` that was never
    /// sent before (rule 2).
    pub fn acquire(
        terms: Terms,
        key: Key,
        owner: Owner,
        asking: Asking,
        options: Options,
        now: Instant,
    ) -> Self {
        let mut doubts = PerNode::<Doubt>::new(terms.quorum.places());
        let voted = options.vote.and_then(|vote| Some((vote, doubts.get_mut(vote.node.index())?)));
        let voted_by = voted.map(|(vote, own)| {
            *own = vote.doubt;
            vote.node
        });
        let looks = options.vote.map(|vote| vote.doubt.unanswered_here()).unwrap_or_default();
        let deadline = now.after(terms.timeouts.reply);
        let patient = options.vote.filter(|vote| vote.patient);
        Self {
            terms,
            key,
            owner,
            phase: Phase::Acquiring,
            request: Purpose::Acquire(asking),
            call: CallId(0),
            round: Round::new(terms.quorum, now),
            unsent: terms.quorum.all(),
            longest: terms.ttl,
            doubts,
            voters: NodeSet::EMPTY,
            event: None,
            limit: options.longest.map_or(Instant::FAR_FUTURE, |longest| now.after(longest)),
            // Others may wait behind this waiter, whatever the ranks are now.
            queues: options.queues.map(|queues| voted_by.map_or(queues, |node| queues.and(node))),
            contended: options.contended || options.vote.is_some(),
            round_trip: Duration::ZERO,
            voted_by,
            looks,
            surrenders: false,
            reader: None,
            hold_until: Instant::default(),
            retry_budget: patient.map(|_| Box::new(RetryBudget::new(terms.quorum, now, deadline))),
            fencing: options
                .fence
                .map(|fence| Box::new(Fencing::new(fence, options.near, options.expected, now))),
        }
    }

    /// The next call to make. Report each with [`Lease::handle_sent`] before the next.
    pub fn poll_send(&mut self) -> Option<ToSend> {
        let node = self.next_unsent()?;
        let (key, owner) = (self.key.clone(), self.owner);
        let (ttl, carry) = (self.terms.ttl, self.carry());
        let mut operation = match self.request {
            Purpose::Acquire(asking) => match &self.fencing {
                None if asking == Asking::Set || self.is_expected_free(node) => {
                    Operation::Set { key, owner, ttl }
                }
                None => Operation::Claim { key, owner, ttl, fence: None },
                Some(fencing) => match fencing.plain().filter(|_| asking == Asking::Set) {
                    Some((candidate, retention)) => {
                        Operation::SetFenced { key, owner, ttl, candidate, retention }
                    }
                    None => Operation::Claim { key, owner, ttl, fence: Some(fencing.advance()) },
                },
            },
            Purpose::Raise(carry) => Operation::Raise { key, owner, carry },
            Purpose::Resume { .. } => Operation::Extend { key, owner, ttl, carry },
            Purpose::Extend { sent: ttl, .. } => Operation::Extend { key, owner, ttl, carry },
            Purpose::Heal(ttl) => Operation::Claim { key, owner, ttl, fence: carry.map(Fence::Carry) },
            Purpose::Release | Purpose::Undo => {
                match self.queues.filter(|queues| queues.nodes.contains(node)) {
                    Some(QueueNodes { client, .. }) if self.hands_over_at_once() => {
                        Operation::HandOver { key, owner, client, hand_over: self.hand_over() }
                    }
                    queues => {
                        let asks = queues.is_some_and(|queues| self.asks(node, queues));
                        Operation::Release { key, owner, asks }
                    }
                }
            }
        };
        if let Some(reader) = &self.reader {
            operation = self.for_reader(reader, operation);
        }
        let (call, cleanup) = match self.request {
            Purpose::Release => (self.call, self.cleanup(node)),
            Purpose::Undo => (UNDO, self.cleanup(node)),
            _ => (self.call, None),
        };
        Some(ToSend { node, call, operation, cleanup })
    }

    /// Whether [`Lease::poll_send`] has a call.
    pub fn has_unsent(&self) -> bool {
        !self.unsent.is_empty()
    }

    /// Whether a patient claim asks this node for the first time. The node has just been released, and a plain set is
    /// quicker there than a script. If the set is refused nevertheless, the next claim tells the holder.
    fn is_expected_free(&self, node: NodeId) -> bool {
        self.retry_budget.is_some() && !self.doubts.get(node.index()).is_some_and(Doubt::is_written)
    }

    fn next_unsent(&mut self) -> Option<NodeId> {
        // The order matters if a client waits: to hand over, and to take over.
        let ordered = self.voted_by.is_some() || matches!(self.request, Purpose::Release | Purpose::Undo);
        let Some(queues) = self.queues.filter(|_| ordered) else { return self.unsent.pop() };
        let node = queues.next(self.unsent)?;
        self.unsent.remove(node);
        Some(node)
    }

    /// Whether the node admitted the call: on which connection, or why not.
    pub fn handle_sent(
        &mut self,
        node: NodeId,
        call: CallId,
        admitted: Result<ConnectionId, NotSent>,
        now: Instant,
    ) {
        let connection = match admitted {
            Ok(connection) => connection,
            Err(reason) => return self.record(node, call, Reply::NotSent(reason), now),
        };
        let Some(doubt) = self.doubts.get_mut(node.index()) else { return };
        match self.request {
            Purpose::Acquire(_) => doubt.wrote(connection, now, self.terms.ttl),
            Purpose::Heal(ttl) => doubt.wrote(connection, now, ttl),
            Purpose::Resume { .. } => doubt.lengthened(now, self.terms.ttl),
            Purpose::Extend { sent, .. } => doubt.lengthened(now, sent),
            Purpose::Raise(_) | Purpose::Release | Purpose::Undo => {}
        }
    }

    /// The vote of an answer in the current round. An uncounted grant to a set or claim is no grant for an acquire. An
    /// extension only asks whether the key is still there. So a node that may have forgotten other locks counts, if it has not
    /// forgotten this one. If it has, the client set the key again, and another client may still rely on this node's vote.
    pub fn weighed(&self, answer: &Answer) -> Reply {
        let (reply, eligibility) = (answer.reply.clone(), answer.eligibility);
        // A token, like a lock, must not rest on a node that has no vote.
        let is_new = answer.creates || matches!(self.request, Purpose::Raise(_));
        match self.request {
            Purpose::Release | Purpose::Undo if !is_new => reply,
            _ if !is_new && self.voters.contains(answer.node) => eligibility.weigh_extension(reply),
            _ => eligibility.weigh(reply, self.round.started()),
        }
    }

    /// The answer to a call, of this round or an earlier one, as it is read at `now`.
    pub fn handle_answer(&mut self, answer: Answer, now: Instant) {
        let reply = self.weighed(&answer);
        // The caller may have slept through this one, and the report shows how long the node took.
        let may_have_waited =
            answer.reply.is_granted() && self.deferrable_grants().is_some_and(|grants| grants.count > 0);
        let Answer { node, call, connection, creates, .. } = answer;
        if reply.is_granted() {
            self.voters.insert(node);
        } else if reply.denies_ownership() {
            self.voters.remove(node);
        }
        if let (true, Some(doubt)) = (creates, self.doubts.get_mut(node.index())) {
            doubt.answered(connection, &reply, now);
            let (looked_on, looks) = self.looks;
            let is_answer = !matches!(reply, Reply::Unknown(_));
            if looks > 0 && is_answer && self.voted_by == Some(node) && connection == looked_on {
                doubt.executed(connection, looks);
                self.looks = (looked_on, 0);
            }
        }
        if self.believes(&answer, &reply, now) {
            // Before the answer is weighed: a node whose grant does not count may have a higher number than the others.
            self.see_number(call, &answer.reply);
            self.note_number(node, call, &reply);
        } else if reply.is_granted() {
            return self.give_up_doubted(now);
        }
        self.record(node, call, reply, if may_have_waited { answer.read } else { now });
    }

    /// The moment of [`Lease::poll_timeout`] has come.
    pub fn handle_timeout(&mut self, now: Instant) {
        // A refusal that is counted below must not postpone a deadline that has passed.
        let was_due = self.reply_deadline().is_some_and(|deadline| deadline <= now);
        if self.round.verdict() == Verdict::Pending {
            while let Some(node) =
                self.retry_budget.as_mut().and_then(|retry_budget| retry_budget.poll_again(now))
            {
                self.unsent.insert(node);
            }
            while let Some((node, refusal)) =
                self.retry_budget.as_mut().and_then(|retry_budget| retry_budget.poll_final(now))
            {
                self.count(node, refusal, now);
            }
        }
        if self.reply_deadline().is_some_and(|deadline| was_due || deadline <= now) {
            self.refuse_doubted(now);
            if self.round.expire(now) {
                self.decided(now);
            }
        }
    }

    /// When the current round stops waiting for answers, or asks a node again; `None` once it is decided.
    pub fn poll_timeout(&self) -> Option<Instant> {
        let deadline = self.reply_deadline()?;
        let again = self.retry_budget.as_ref().and_then(|retry_budget| retry_budget.poll_timeout());
        Some(again.map_or(deadline, |again| again.min(deadline)))
    }

    /// When the current round stops waiting for replies; `None` once it is decided.
    pub fn reply_deadline(&self) -> Option<Instant> {
        if self.round.verdict() != Verdict::Pending {
            return None;
        }
        let (started, timeouts) = (self.round.started(), self.terms.timeouts);
        Some(match self.phase {
            // An extension counts until the validity ends. A new round can only do better if a node failed in this one, so
            // only then is half of the time left for it.
            Phase::Held(validity) if timeouts.limit.is_some() => match self.round.is_unanimous() {
                true => validity.until(),
                false => started.after((validity.remaining(started) / 2).max(timeouts.reply)),
            },
            _ => started.after(timeouts.of_round(self.round.quorum_replied())),
        })
    }

    /// The current round, and how many of its next grants cause no send, event or new timeout, whether they count or not. Nor
    /// do grants of earlier rounds. So the caller may sleep through them. `None` if any reply may matter.
    pub fn deferrable_grants(&self) -> Option<DeferrableGrants> {
        let is_plain = matches!(self.request, Purpose::Acquire(_) | Purpose::Release)
            && self.retry_budget.is_none()
            && self.fencing.as_ref().is_none_or(|fencing| !fencing.has_doubted());
        let count = self.round.deferrable_votes().filter(|_| is_plain)?;
        Some(DeferrableGrants { call: self.call, count })
    }

    /// What happened, once.
    pub fn poll_event(&mut self) -> Option<Event> {
        self.event.take()
    }

    /// Until when the holder may act; `None` before the lock is held and after it is over.
    pub fn validity(&self) -> Option<Validity> {
        match self.phase {
            Phase::Held(validity) => Some(validity),
            _ => None,
        }
    }

    /// When the lease ends even if it is extended; [`Instant::FAR_FUTURE`] if it has no such end.
    pub fn limit(&self) -> Instant {
        self.limit
    }

    /// Why the lease is over; `None` while it is being acquired or held.
    pub fn end(&self) -> Option<End> {
        match self.phase {
            Phase::Over(end) => Some(end),
            _ => None,
        }
    }

    /// The key.
    pub fn key(&self) -> &Key {
        &self.key
    }

    /// The owner of this lease.
    pub fn owner(&self) -> Owner {
        self.owner
    }

    /// The votes of the current round, in the order of the nodes.
    pub fn votes(&self) -> impl Iterator<Item = Vote<'_>> {
        self.round.votes()
    }

    /// The number of the current round's calls.
    pub fn call(&self) -> CallId {
        self.call
    }

    /// The current round.
    pub fn round(&self) -> &Round {
        &self.round
    }

    fn begin(&mut self, request: Purpose, now: Instant) {
        self.request = request;
        self.call = CallId(self.call.0 + 1);
        self.unsent = self.terms.quorum.all();
        self.event = None;
        self.retry_budget = None;
        self.round.restart(now);
    }

    fn record(&mut self, node: NodeId, call: CallId, reply: Reply, now: Instant) {
        if call != self.call {
            return;
        }
        // The node removed this owner, as it was asked. The next holder does not matter to this lease.
        let taken = matches!(reply, Reply::Awaited | Reply::HandedOver);
        let reply = if taken { Reply::Granted } else { reply };
        let reply = self.weigh_raise(node, reply);
        let reply = match &mut self.retry_budget {
            Some(retry_budget) if self.round.verdict() == Verdict::Pending => {
                retry_budget.take(node, reply, now)
            }
            _ => Some(reply),
        };
        if let Some(reply) = reply {
            self.count(node, reply, now);
        }
        self.give_up_doubted(now);
    }

    fn count(&mut self, node: NodeId, reply: Reply, now: Instant) {
        let absent = reply == Reply::Absent;
        if self.round.record(node, reply, now) {
            self.decided(now);
        } else {
            self.straggler(node, absent, now);
        }
    }

    fn decided(&mut self, now: Instant) {
        match (self.request, self.round.verdict()) {
            (_, Verdict::Pending) | (Purpose::Heal(_) | Purpose::Undo, _) => {}
            (Purpose::Acquire(_), Verdict::Reached) if !self.is_agreed() => self.raise(now),
            (Purpose::Acquire(_) | Purpose::Raise(_), Verdict::Reached) => self.acquired(now),
            (Purpose::Acquire(_) | Purpose::Raise(_), Verdict::OutOfReach) => self.fail(self.refusal()),
            (Purpose::Resume { before }, Verdict::Reached) => self.resumed(before, now),
            (Purpose::Resume { .. }, Verdict::OutOfReach) => {
                let lost = self.is_denied_by_each_list();
                self.event =
                    Some(Event::Failed(if lost { Failure::Contended } else { Failure::Unavailable }));
            }
            (Purpose::Extend { asked, sent }, Verdict::Reached) => self.extended(asked, sent, now),
            (Purpose::Extend { .. }, Verdict::OutOfReach) => self.not_extended(now),
            (Purpose::Release, verdict) => self.event = Some(Event::Released(self.released(verdict))),
        }
    }

    /// The obstacle of an acquire.
    fn refusal(&self) -> Failure {
        let round = &self.round;
        match round.guarded_until() {
            Some(until) if round.is_young_only() => Failure::TooYoung { until },
            _ if round.is_contention() => Failure::Contended,
            Some(until) if !round.pending().is_empty() => Failure::TooYoung { until },
            _ => Failure::Unavailable,
        }
    }

    /// Q nodes granted, and the last needed reply has been read. Only now is the validity computed and checked (rule 1).
    fn acquired(&mut self, now: Instant) {
        let validity = match self.fresh_validity(now) {
            Ok(validity) => validity,
            Err(exhausted) => return self.fail(exhausted),
        };
        self.settle_token();
        let granted = self.round.votes().filter(|vote| vote.reply == Some(&Reply::Granted));
        self.round_trip = granted.map(|vote| vote.elapsed).max().unwrap_or_default();
        self.phase = Phase::Held(validity);
        self.event = Some(Event::Held(validity));
    }

    /// The validity of an acquire, counted from before its first command.
    fn fresh_validity(&self, now: Instant) -> Result<Validity, Failure> {
        let started = self.fencing.as_ref().map_or(self.round.started(), |fencing| fencing.started());
        let granted = Validity::new(started, self.terms.ttl, self.terms.drift);
        let validity = granted.until_at_most(self.limit);
        // A lock that ends early because its user says so was not granted too late.
        let remaining = granted.remaining(now);
        if remaining < self.terms.min_validity || validity.remaining(now).is_zero() {
            return Err(Failure::Exhausted { remaining });
        }
        Ok(validity)
    }
}
