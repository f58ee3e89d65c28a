//! A lease: the client's state machine for one owner of one key, from the first round to the
//! release.
//!
//! It decides what each node is sent, when a round is over, how long the lock is valid, and which
//! nodes an undo must reach. It has no clock, connection or task.
//!
//! # Contract
//!
//! Mutate once, then drain. After each `handle_*`, [`Lease::extend`], [`Lease::release`] or
//! [`Lease::abandon`], call [`Lease::poll_send`] until it returns `None`, and report each call with
//! [`Lease::handle_sent`]. Then call [`Lease::poll_event`], and wait for [`Lease::poll_timeout`] or
//! the next reply.
//!
//! This file holds the state, and routes each reply. `acquiring.rs`, `extending.rs` and
//! `releasing.rs` have the steps of each kind of round. Together they uphold rules 1 to 7 of the
//! design.

mod acquiring;
mod extending;
mod fenced;
mod healing;
mod queue_duties;
mod reader;
mod releasing;
mod retry_budget;
#[cfg(test)]
mod tests;
mod tombstones;
mod transfer;
mod transfer_healing;

use std::fmt;
use std::time::Duration;

use self::queue_duties::QueueDuties;
pub use self::queue_duties::{
    HOLDER_SCORE, MIN_RESERVATION, QUEUE_TTL, QueueNodes, Reservation, reservation_ttl,
};
pub use self::tombstones::TOMBSTONE_CALL;
pub use self::transfer_healing::{Connections, TransferHealing};
use crate::protocol::lock::answer::{Answer, DeferrableGrants};
use crate::protocol::lock::eligibility::Eligibility;
use crate::protocol::lock::fencing::{Carry, Fence, Fencing};
use crate::protocol::lock::in_doubt::{Cleanup, Doubt};
use crate::protocol::lock::lease::healing::Healing;
use crate::protocol::lock::lease::retry_budget::RetryBudget;
use crate::protocol::lock::message::{CallId, ConnectionId, Key, NotSent, Operation, Owner, Reply};
use crate::protocol::lock::per_node::PerNode;
use crate::protocol::lock::round::{Round, Tally};
use crate::protocol::lock::{
    Drift, Instant, NodeId, NodeSet, Quorum, RoundTrip, Timeouts, Ttl, Validity,
};

/// The validated parameters of a lease.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Params {
    pub quorum: Quorum,
    /// The TTL that the acquire requests.
    pub ttl: Ttl,
    pub drift: Drift,
    /// An acquire that leaves less validity than this fails.
    pub min_validity: Duration,
    /// The reply timeouts of each round.
    pub timeouts: Timeouts,
}

impl Params {
    /// Adapts the timeouts to the slowest node's round trip. The adapted timeouts are capped,
    /// because a grant that leaves less than the minimum validity is not worth waiting for.
    #[must_use]
    pub fn adapted(self, slowest: RoundTrip) -> Self {
        let Timeouts { reply, limit: Some(limit) } = self.timeouts.adapted(slowest) else {
            return self;
        };
        let unusable = self.drift.allowance(self.ttl).saturating_add(self.min_validity);
        let most = self.ttl.duration().saturating_sub(unusable);
        Self { timeouts: Timeouts { reply: reply.min(most), limit: Some(limit.min(most)) }, ..self }
    }
}

/// The command that an acquire uses.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Asking {
    /// A plain `SET NX`: the fast path, for a key that is probably free.
    Set,
    /// A script that also returns the holder's remaining TTL: the contended path.
    Claim,
}

/// An operation that the driver must hand to a node now.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ToSend {
    pub node: NodeId,
    /// Identifies the round within the lease. The reply must carry it back.
    pub call: CallId,
    pub operation: Operation,
    /// For a release: the cleanup to queue for retry if the reply does not prove that the key is
    /// gone. It travels with the command because the lease may be dropped before the reply arrives.
    pub cleanup: Option<Cleanup>,
}

/// Optional settings of a lease, given before its first command.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Options {
    /// `max_hold`: the lease ends this long after the start of its first round, however often it is
    /// extended.
    pub max_hold: Option<Duration>,
    /// The nodes that may keep the key's queue, where a release must check for waiters.
    pub queues: Option<QueueNodes>,
    /// Whether the key has or recently had waiters. The release then sends a hand-over directly,
    /// instead of checking for waiters first.
    pub contended: bool,
    /// Present if a queued waiter makes this acquire: the short-lived key that the queue node has
    /// reserved for it. A failed acquire is not undone on that node, so that the waiter can keep
    /// the reservation. See [`Lease::surrender`].
    pub reservation: Option<Reservation>,
    /// Nodes that the acquire does not wait for once it has met a rival. Two attempts that split
    /// the fast nodes would otherwise block the key until these reply. Only for an attempt that
    /// another will follow, or for nodes that have just timed out.
    pub skipped: NodeSet,
    /// Makes the lease fenced, with a new token ([`Fence::Advance`]) or a resumed one
    /// ([`Fence::Carry`]). If the granting nodes' counters disagree, the acquire takes a second
    /// round. The validity still counts from the start of the first round.
    pub fence: Option<Fence>,
    /// Whether the first fenced attempt may use plain commands instead of a script. See
    /// [`is_near`](crate::protocol::lock::fencing::is_near).
    pub near: bool,
    /// The highest fencing counter that a node can plausibly report. See
    /// [`max_plausible`](crate::protocol::lock::fencing::max_plausible).
    pub expected: Option<u64>,
}

/// The state of a lease that was transferred from another process.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Resumed {
    /// The longest TTL ever requested for the key.
    pub longest_ttl: Ttl,
    /// The lock's original deadline, before which the resume must succeed.
    ///
    /// [`Instant::FAR_FUTURE`] means that the deadline is unknown. That is allowed only if no write
    /// of the owner is in flight: a node that still has the owner has then had it since the
    /// acquire, with no other holder in between.
    pub before: Instant,
    /// Whether a write from the other process may still be in flight. This process will never see
    /// its reply.
    pub has_write_in_flight: bool,
    /// See [`Lease::may_be_rewritten`].
    pub may_be_rewritten: bool,
    /// See [`Lease::has_uncounted_key`].
    pub has_uncounted_key: bool,
}

/// The call ID of an *undo*, the release that follows a failed acquire or the end of `max_hold`.
/// Its replies are not counted in a round, so that the report still shows the failed round's votes.
pub const UNDO: CallId = CallId(u64::MAX);

/// The result of an acquire, extension or release.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Event {
    Held(Validity),
    /// The acquire or resume failed. A failed acquire ends the lease and releases whatever it
    /// wrote. A failed resume releases nothing; that is up to the caller.
    Failed(Failure),
    Extended(Validity),
    NotExtended(NotExtended),
    /// The release is decided.
    Released(Released),
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Failure {
    /// Another client holds the lock, or several split the votes. For a resume: the nodes no longer
    /// have the owner.
    Contended,
    /// Too few nodes replied.
    Unavailable,
    /// The round would have a quorum, or still could, if nodes in their restart delay were allowed
    /// to vote.
    TooYoung {
        /// When enough of the delayed nodes will vote again; [`Instant::FAR_FUTURE`] if unknown.
        until: Instant,
    },
    /// Enough nodes granted, but too late: less than the minimum validity was left.
    Exhausted { remaining: Duration },
}

impl Failure {
    /// Why an acquire's round did not reach a quorum.
    pub fn of(round: &Round) -> Self {
        match round.delayed_until() {
            Some(until) if round.is_young_only() => Self::TooYoung { until },
            _ if round.is_contention() => Self::Contended,
            Some(until) if !round.pending().is_empty() => Self::TooYoung { until },
            _ => Self::Unavailable,
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Contended => f.write_str("held by another, or votes were split"),
            Self::Unavailable => f.write_str("too few nodes answered"),
            Self::TooYoung { .. } => f.write_str("too few nodes may vote yet"),
            Self::Exhausted { remaining } => {
                write!(f, "granted too late, {remaining:.1?} of validity left")
            }
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum NotExtended {
    /// Too few nodes confirmed. The old validity still applies, and the extension can be retried
    /// until it ends.
    Unconfirmed,
    /// Too few nodes still have this owner. The lease is over.
    Lost,
    /// The validity ended before a quorum had confirmed. The lease is over.
    Expired,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Released {
    /// Q nodes deleted the key. For a lock that was still valid, a node that never had it counts
    /// too.
    Confirmed,
    /// The key had already expired or been lost.
    Gone,
    /// The lock was lost before the release, probably to another client: most of the nodes without
    /// this owner report a different one.
    TakenOver,
    /// Too few nodes replied. Cleanups keep retrying.
    Unconfirmed,
}

/// Why a lease is over.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum End {
    /// The lease was never held.
    NotAcquired,
    /// The lease was released or abandoned.
    Released,
    /// The validity ended before an extension was confirmed.
    Expired,
    /// Too few nodes still have this owner.
    Lost,
    /// The lock was lost, probably to another client: most of the nodes without this owner report a
    /// different one.
    TakenOver,
    /// The lease reached `max_hold`.
    MaxHoldReached,
    /// The lease ended without a release: it was transferred, or left to expire during a minimum
    /// hold.
    Transferred,
}

/// What the current round does.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Purpose {
    Acquire(Asking),
    /// The second round of a fenced acquire, which raises the nodes' fencing counters to the token.
    Raise(Carry),
    /// Confirms a transferred lease. The round must succeed before the deadline `before`.
    Resume {
        before: Instant,
    },
    Extend {
        asked: Ttl,
        /// The TTL sent to the nodes: `asked`, or more if that is needed to cover the remaining
        /// validity.
        sent: Ttl,
        /// See [`Lease::overwrite_ttl`].
        overwrite: Ttl,
    },
    Release,
    Undo,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Phase {
    Acquiring,
    Held(Validity),
    /// The owner is never set again (rule 2).
    Over(End),
}

/// The state machine for one owner of one key. The module documentation has the driver's contract.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Lease {
    params: Params,
    key: Key,
    owner: Owner,
    phase: Phase,
    request: Purpose,
    call: CallId,
    round: Round,
    /// The nodes to which the current request has yet to be sent.
    unsent: NodeSet,
    /// The longest TTL ever sent, which bounds how long a cleanup must be retried.
    longest_ttl: Ttl,
    doubts: PerNode<Doubt>,
    /// The nodes that voted for this lock and are not known to have lost its key since. They may
    /// confirm extensions even during their restart delay. A node with an unanswered write is not
    /// added, because that write could restore the key unnoticed after data loss.
    voters: NodeSet,
    event: Option<Event>,
    /// The deadline set by `max_hold`.
    limit: Instant,
    /// The limit that has capped the present validity. It is earlier than `limit` from
    /// [`Lease::postpone_limit`] until an extension is confirmed.
    confirmed_limit: Instant,
    queue: QueueDuties,
    healing: Healing,
    /// See [`Options::skipped`].
    skipped: NodeSet,
    /// Whether the lock was still valid when its release began.
    was_valid_at_release: bool,
    /// The nodes that were sent a release and have not replied to it.
    releasing: NodeSet,
    retry_budget: Option<Box<RetryBudget>>,
    fencing: Option<Box<Fencing>>,
    reader: Option<Box<reader::Reader>>,
    tombstones: Option<Box<tombstones::Tombstones>>,
    /// The end of the minimum hold (`hold_at_least`), before which the key is not released.
    hold_until: Instant,
}

impl Lease {
    /// Makes the acquire ask refusing nodes again within the same round. A woken waiter needs this,
    /// because the previous holder's release may not have reached all nodes. Call it before the
    /// first send.
    pub fn retry_refusals(&mut self) {
        let started = self.round.started();
        let budget = RetryBudget::new(
            self.params.quorum,
            started,
            started.after(self.params.timeouts.reply),
        );
        self.retry_budget = Some(Box::new(budget));
    }

    /// Whether the current round retries refusing nodes.
    pub fn retries_refusals(&self) -> bool {
        self.retry_budget.is_some()
    }

    /// The next call to make. Report each with [`Lease::handle_sent`] before the next.
    ///
    /// Before it sends an [`Operation::Queue`], the driver must listen for the owner's wake-ups,
    /// and set `polls` if its client gets none from that node.
    #[inline]
    pub fn poll_send(&mut self) -> Option<ToSend> {
        // A tombstone's deletion comes first, so that the release can hand the free key over.
        if self.has_unsent_tombstone() {
            return self.poll_tombstone();
        }
        let is_release = matches!(self.request, Purpose::Release | Purpose::Undo);
        let (node, mut operation) = match self.queue.pop_next(&mut self.unsent, is_release) {
            Some(node) => (node, self.operation(node)),
            None => self.poll_heal()?,
        };
        if let Some(reader) = &self.reader {
            operation = self.for_reader(reader, operation);
        }
        let call = if self.request == Purpose::Undo { UNDO } else { self.call };
        let cleanup = if is_release { self.cleanup(node) } else { None };
        Some(ToSend { node, call, operation, cleanup })
    }

    /// The current round's request to a node.
    fn operation(&self, node: NodeId) -> Operation {
        let key = self.key.clone();
        let owner = self.owner;
        let ttl = self.params.ttl;
        let carry = self.carry();
        match self.request {
            Purpose::Acquire(asking) => self.acquire_operation(node, key, asking),
            Purpose::Raise(carry) => Operation::Raise { key, owner, carry },
            Purpose::Resume { .. } => Operation::Extend { key, owner, ttl, carry },
            Purpose::Extend { sent: ttl, .. } => Operation::Extend { key, owner, ttl, carry },
            Purpose::Release | Purpose::Undo => self.release_operation(node, key),
        }
    }

    /// Whether [`Lease::poll_send`] has a call.
    pub fn has_unsent(&self) -> bool {
        !(self.unsent | self.healing.due).is_empty() || self.has_unsent_tombstone()
    }

    /// Reports whether the node accepted a call: on which connection, or why not.
    pub fn handle_sent(
        &mut self,
        node: NodeId,
        call: CallId,
        accepted: Result<ConnectionId, NotSent>,
        now: Instant,
    ) {
        if call == TOMBSTONE_CALL {
            return self.handle_tombstone_sent(node, accepted, now);
        }
        let connection = match accepted {
            Ok(connection) => connection,
            Err(reason) => return self.record(node, call, Reply::NotSent(reason), now),
        };

        let is_heal = self.healing.done.contains(node);
        let hand_over = (is_heal && self.queues_to_enter(node).is_some()).then(|| self.hand_over());
        // The lease does not know whether the node has scripts.
        let ttl = self.overwrite_ttl();
        let Some(doubt) = self.doubts.get_mut(node.index()) else { return };
        match (self.request, hand_over) {
            (Purpose::Release | Purpose::Undo, _) => self.releasing.insert(node),
            (Purpose::Raise(_), _) => {}
            (_, Some(hand_over)) => doubt.polled(connection, now, hand_over, QUEUE_TTL),
            (Purpose::Resume { .. } | Purpose::Extend { .. }, None) if !is_heal => {
                doubt.lengthened(now, ttl)
            }
            (_, None) => doubt.wrote(connection, now, ttl),
        }
    }

    /// The TTL that the current round and its heals send.
    fn ttl_of_round(&self) -> Ttl {
        if let Purpose::Extend { sent, .. } = self.request { sent } else { self.params.ttl }
    }

    /// For the model checker: erases the measured latencies. They decide only reports, pauses and
    /// the TTL of a reservation.
    pub fn erase_timings(&mut self) {
        self.round.erase_timings();
        self.queue.round_trip = Duration::ZERO;
        if let Some(displaced_at) = &mut self.healing.displaced_at {
            *displaced_at = self.round.started();
        }
    }

    /// Returns the node's reply as it counts in the current round: a grant from an ineligible node
    /// becomes [`Reply::Uncounted`].
    ///
    /// A node in its restart delay cannot grant a lock. It can confirm an extension if it voted for
    /// this lock and has had the key ever since. It cannot if this client had to restore the key
    /// there, because the node may also have lost a grant on which another client still relies.
    pub fn weighed(&self, answer: &Answer) -> Reply {
        if self.shows_own_tombstone(answer) {
            return Reply::Absent;
        }
        let reply = answer.reply.clone();
        let eligibility = answer.eligibility;

        // A reply that raises the fencing counter needs an eligible node, just as a new grant does.
        let is_new = answer.creates || matches!(self.request, Purpose::Raise(_));
        if !is_new
            && self.asks_about_valid_lock()
            && let Some(refusal) = eligibility.discount_denial(&reply, self.owner)
        {
            return refusal;
        }

        match self.request {
            Purpose::Release | Purpose::Undo if !is_new => reply,
            // The lock's original deadline is unknown, so the lock may have expired before this
            // resume. A group's new primary can still have a replicated copy of the expired key. So
            // apply the stricter eligibility of a new grant (rule G5).
            Purpose::Resume { before: Instant::FAR_FUTURE }
                if matches!(eligibility, Eligibility::Confirmed { .. }) =>
            {
                eligibility.weigh(reply, self.round.started())
            }
            _ if !is_new && self.voters.contains(answer.node) => {
                eligibility.weigh_extension(reply, self.round.started())
            }
            _ => eligibility.weigh(reply, self.round.started()),
        }
    }

    /// Whether a denial in the current round would show the loss of a lock that its holder relies
    /// on.
    fn asks_about_valid_lock(&self) -> bool {
        match self.request {
            Purpose::Extend { .. } | Purpose::Resume { .. } => true,
            Purpose::Release => self.was_valid_at_release,
            Purpose::Acquire(_) | Purpose::Raise(_) | Purpose::Undo => false,
        }
    }

    /// Processes a reply to a call of this or an earlier round.
    pub fn handle_answer(&mut self, answer: Answer, now: Instant) {
        if answer.call == TOMBSTONE_CALL {
            return self.handle_tombstone_answer(&answer, now);
        }
        let reply = self.weighed(&answer);
        // This reply may have waited in the mailbox, because it could not decide the round, or came
        // after the lock was granted. Use the time at which it was read from the socket, so that
        // the report shows the node's real latency.
        let is_deferrable = answer.reply.is_granted()
            && self.deferrable_grants().is_some_and(|grants| grants.count > 0);
        let may_have_waited = is_deferrable || (self.is_attempt() && self.validity().is_some());

        let Answer { node, call, connection, creates, eligibility, .. } = answer;
        let has_other_key =
            !creates && matches!(reply, Reply::Held(_)) && !reply.revokes(self.owner);
        if has_other_key
            && call == self.call
            && eligibility.remaining(self.round.started()).is_some()
        {
            self.round.note_delayed_holder(node);
        }
        if call == UNDO || (call == self.call && self.request == Purpose::Release) {
            self.releasing.remove(node);
        }
        if let (true, Some(doubt)) = (creates, self.doubts.get_mut(node.index())) {
            doubt.answered(connection, &reply, now);
            self.queue.settle_polls(&answer, doubt);
        }

        if reply.is_granted() && self.doubts.get(node.index()).is_some_and(Doubt::is_answered) {
            self.voters.insert(node);
        } else if reply.denies_ownership() {
            self.voters.remove(node);
        }

        if self.accepts_counter(&answer, &reply, now) {
            // Use the raw reply: a node whose grant does not count may still have the highest
            // counter.
            self.see_number(call, &answer.reply);
            self.note_number(node, call, &reply);
        } else if reply.is_granted() {
            return self.give_up_doubted(now);
        }
        self.record(node, call, reply, if may_have_waited { answer.read } else { now });
    }

    /// Call this once [`Lease::poll_timeout`] has passed.
    pub fn handle_timeout(&mut self, now: Instant) {
        // Test for the timeout first, because recording a held-back refusal below can postpone the
        // round's deadline.
        let was_due = self.reply_deadline().is_some_and(|deadline| deadline <= now);
        if self.round.tally() == Tally::Pending {
            while let Some(node) =
                self.retry_budget.as_mut().and_then(|retry_budget| retry_budget.poll_again(now))
            {
                self.unsent.insert(node);
            }
            while let Some((node, refusal)) =
                self.retry_budget.as_mut().and_then(|retry_budget| retry_budget.poll_final(now))
            {
                self.count(node, refusal, now);
                self.give_up_doubted(now);
            }
        }
        if self.reply_deadline().is_some_and(|deadline| was_due || deadline <= now) {
            self.refuse_doubted(now);
            self.expire_round(now);
        }
    }

    fn expire_round(&mut self, now: Instant) {
        if self.is_undecided() {
            self.round.expire(now);
            self.decided(now);
        }
    }

    /// Whether the current round's event is still to come.
    fn is_undecided(&self) -> bool {
        self.round.tally() == Tally::Pending
            || self.release_awaits_replies()
            || self.resume_awaits_replies()
    }

    /// When the current round times out or retries a node; `None` once it is decided.
    pub fn poll_timeout(&self) -> Option<Instant> {
        let deadline = self.reply_deadline()?;
        let again = self.retry_budget.as_ref().and_then(|retry_budget| retry_budget.poll_timeout());
        Some(again.map_or(deadline, |again| again.min(deadline)))
    }

    /// When the current round stops waiting for replies; `None` once it is decided.
    pub fn reply_deadline(&self) -> Option<Instant> {
        if !self.is_undecided() {
            return None;
        }
        let timeouts = self.params.timeouts;
        Some(match self.phase {
            Phase::Held(validity) if timeouts.limit.is_some() => self.extension_deadline(validity),
            Phase::Held(_) => self.fixed_extension_deadline(),
            _ => self.round.started().after(timeouts.of_round(self.round.quorum_replied())),
        })
    }

    /// Tells the mailbox which grants it may buffer without waking the driver, because they cannot
    /// cause a send, an event or a new timeout. Returns `None` if the driver must see every reply
    /// at once.
    pub fn deferrable_grants(&self) -> Option<DeferrableGrants> {
        let is_plain = matches!(self.request, Purpose::Acquire(_) | Purpose::Release)
            && self.retry_budget.is_none()
            && self.fencing.as_ref().is_none_or(|fencing| !fencing.has_doubted());
        // Once the round is decided, any reply may complete an undo.
        if !is_plain || self.round.tally() != Tally::Pending {
            return None;
        }
        Some(DeferrableGrants { call: self.call, count: self.round.deferrable_votes()? })
    }

    pub fn poll_event(&mut self) -> Option<Event> {
        self.event.take()
    }

    /// The lock's validity; `None` before it is acquired and after it is over.
    pub fn validity(&self) -> Option<Validity> {
        match self.phase {
            Phase::Held(validity) => Some(validity),
            _ => None,
        }
    }

    /// The deadline set by `max_hold`, or [`Instant::FAR_FUTURE`].
    pub fn limit(&self) -> Instant {
        self.limit
    }

    /// Whether a limit has cut the present validity short.
    fn ends_at_limit(&self) -> bool {
        self.validity().is_some_and(|validity| validity.until() >= self.confirmed_limit)
    }

    /// Whether the validity ends because of `max_hold`. A limit that has been postponed since is no
    /// such end: the extension that should have passed it has failed.
    pub fn ends_at_max_hold(&self) -> bool {
        self.validity().is_some_and(|validity| validity.until() >= self.limit)
    }

    /// Moves the limit, for a key that has waited for the others of its request. The validity stays
    /// as it is until a quorum confirms an extension. If none does, the lease ends at its old
    /// limit.
    pub fn postpone_limit(&mut self, limit: Instant) {
        self.limit = self.limit.max(limit);
    }

    /// Why the lease is over; `None` while it is being acquired or held.
    pub fn end(&self) -> Option<End> {
        match self.phase {
            Phase::Over(end) => Some(end),
            _ => None,
        }
    }

    /// Whether a node may still resend a set or claim of this lease in another form. Once the lease
    /// is over, its owner may have been released (rule 2): by the lease, by its waiter, or by the
    /// process that it was transferred to.
    pub fn may_resend_writes(&self) -> bool {
        self.end().is_none()
    }

    /// The key, including the prefix.
    pub fn key(&self) -> &Key {
        &self.key
    }

    pub fn owner(&self) -> Owner {
        self.owner
    }

    /// The ID that the current round's calls carry.
    pub fn call(&self) -> CallId {
        self.call
    }

    pub fn round(&self) -> &Round {
        &self.round
    }

    fn begin(&mut self, request: Purpose, now: Instant) {
        self.request = request;
        self.call = CallId(self.call.0 + 1);
        self.unsent = self.params.quorum.all();
        self.event = None;
        self.retry_budget = None;
        self.healing = Healing::default();
        self.round.restart(now);
    }

    fn record(&mut self, node: NodeId, call: CallId, reply: Reply, now: Instant) {
        if call != self.call {
            return;
        }
        // `Awaited` and `HandedOver` both mean that the node deleted this owner's key, so they
        // count as a successful release.
        let taken = matches!(reply, Reply::Awaited | Reply::HandedOver);
        let reply = if taken { Reply::Granted } else { reply };
        let reply = self.weigh_raise(node, reply);
        let reply = match &mut self.retry_budget {
            Some(retry_budget) if self.round.tally() == Tally::Pending => {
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
        if let (Purpose::Extend { .. } | Purpose::Resume { .. }, Reply::Held(_)) =
            (self.request, &reply)
        {
            self.healing.displaced_at.get_or_insert(now);
        }
        let was_undecided = self.is_undecided();
        self.round.record(node, reply, now);
        if !was_undecided {
            self.straggler(now);
        } else if !self.is_undecided() {
            self.decided(now);
        } else if self.waits_only_for_skipped_nodes() {
            self.expire_round(now);
        }
    }

    /// Whether the current round asks for a new lock.
    pub fn is_attempt(&self) -> bool {
        matches!(self.request, Purpose::Acquire(_))
    }

    /// See [`Options::skipped`].
    fn waits_only_for_skipped_nodes(&self) -> bool {
        self.is_attempt()
            && !self.skipped.is_empty()
            && (self.round.pending() - self.skipped).is_empty()
            && !self.round.held().is_empty()
            && self.round.quorum_replied().is_some()
    }

    fn decided(&mut self, now: Instant) {
        match (self.request, self.round.tally()) {
            (_, Tally::Pending) | (Purpose::Undo, _) => {}
            (Purpose::Acquire(_), Tally::Reached) if !self.is_agreed() => self.raise(now),
            (Purpose::Acquire(_) | Purpose::Raise(_), Tally::Reached) => self.acquired(now),
            (Purpose::Acquire(_) | Purpose::Raise(_), Tally::OutOfReach) => {
                self.fail(Failure::of(&self.round))
            }
            (Purpose::Resume { before }, Tally::Reached) => self.resumed(before, now),
            (Purpose::Resume { .. }, Tally::OutOfReach) => {
                let lost = self.is_lost_without(self.round.denied());
                self.event = Some(Event::Failed(if lost {
                    Failure::Contended
                } else {
                    Failure::Unavailable
                }));
            }
            (Purpose::Extend { asked, .. }, Tally::Reached) => self.extended(asked, now),
            (Purpose::Extend { .. }, Tally::OutOfReach) => self.not_extended(now),
            (Purpose::Release, verdict) => {
                self.event = Some(Event::Released(self.released(verdict)))
            }
        }
    }
}
