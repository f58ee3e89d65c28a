//! The waiting strategy for one key: when to attempt, queue, back off or give up.
//!
//! It also decides how to wait out a restart delay, and which failure to report. Time and random
//! numbers are arguments. Each attempt is a [`Lease`](crate::protocol::lock::lease) of its own, and
//! each stay in the queue a [`Waiter`](crate::protocol::waiting::waiter).

mod availability;
mod refusal;
#[cfg(test)]
mod tests;

use std::time::Duration;

use crate::protocol::lock::lease::{Asking, Failure};
use crate::protocol::lock::message::{Holder, Reply, Unknown};
use crate::protocol::lock::round::Round;
use crate::protocol::lock::wait::Wait;
use crate::protocol::lock::{Instant, NodeId, Quorum};
use crate::protocol::primitives::revocation::may_be_owner;
use crate::protocol::waiting::backoff::{Backoff, RetryReason};

pub use availability::Availability;

/// The shortest pause, which lets other tasks on the thread run.
const MIN_PAUSE: Duration = Duration::from_millis(1);

/// The interval between checks while the restart delay prevents a quorum. A node that returns or is
/// promoted may change the availability before the delay ends.
const RECHECK_INTERVAL: Duration = Duration::from_millis(250);

/// After a queue node has refused a waiter permanently, the queue is tried again after this long:
/// ACL permissions may change, and a full queue may drain.
const QUEUE_RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// The settings of a request.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    pub quorum: Quorum,
    pub wait: Wait,
    /// The pauses between attempts outside the wait queue.
    pub backoff: Backoff,
    /// Whether the request may use the wait queue.
    pub queues: bool,
    /// Whether the key was recently contended, so that the first attempt is skipped in favour of
    /// the queue.
    pub contended: bool,
    /// Whether the wait is over before it starts. On a contended key, the request then asks the
    /// queue but does not stay.
    pub is_single: bool,
}

/// What a request does next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// Make one attempt with a new owner, and report a failure to [`WaitStrategy::handle_failure`].
    Attempt(Asking),
    /// Wait in the queue. Report to [`WaitStrategy::handle_queued`],
    /// [`WaitStrategy::handle_claim_failed`], [`WaitStrategy::handle_unable`] and, at the deadline,
    /// [`WaitStrategy::handle_timeout`].
    Queue { until: Instant },
    /// Sleep until this time, then call [`WaitStrategy::handle_timeout`].
    Sleep(Instant),
    /// Pass the nodes' current [`Availability`] to [`WaitStrategy::handle_availability`].
    CheckAvailability,
    /// Give up. [`WaitStrategy::into_end`] has the reason.
    Fail,
}

/// A failed attempt or claim.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Failed {
    pub failure: Failure,
    pub round: Round,
    pub at: Instant,
}

/// Why a request gave up.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct End {
    /// The last failure. If the request only ever waited in the queue, this is `Failure::Contended`
    /// with an empty round.
    pub last: Box<Failed>,
    /// The time waited, if the request gave up because it reached its wait limit.
    pub waited: Option<Duration>,
    /// The holder, as the queue node last reported it.
    pub holder: Option<(NodeId, Holder)>,
    /// When the nodes last showed that the key is taken, if they did.
    pub contended_at: Option<Instant>,
    /// Whether the nodes that last confirmed the queue node's report had no lock's value either.
    pub is_data_confirmed: bool,
}

impl End {
    /// The end of a request that has not waited.
    pub fn at_once(last: Box<Failed>) -> Self {
        Self { last, waited: None, holder: None, contended_at: None, is_data_confirmed: false }
    }

    /// When the outage began, if one has ended a wait behind another holder.
    pub fn outage_began(&self) -> Option<Instant> {
        let is_outage = self.last.failure != Failure::Contended && !self.last.is_final();
        if is_outage && self.waited.is_some() { self.contended_at } else { None }
    }

    /// Whether the key is taken by a value that can be no lock's. The queue node's report is the
    /// more recent, but it is only one node's.
    pub fn is_blocked_by_data(&self) -> bool {
        let round = &self.last.round;
        let on_majority = round.majority_holder().is_some_and(|value| !may_be_owner(value));
        match &self.holder {
            _ if self.last.failure != Failure::Contended => false,
            Some((_, holder)) => {
                let is_alone = round.quorum().node_count() == 1;
                !may_be_owner(&holder.value) && (on_majority || self.is_data_confirmed || is_alone)
            }
            None => on_majority,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum State {
    Attempting,
    Queueing,
    Pausing {
        until: Instant,
    },
    /// The last failure was caused by a restart delay, and the request is checking when a quorum
    /// can vote. `again` is set if it has checked before. `queued` is set if the failure was a
    /// claim from the queue.
    CheckingAvailability {
        again: bool,
        queued: bool,
    },
    TooYoung {
        until: Instant,
        queued: bool,
    },
    Over {
        waited: Option<Duration>,
    },
}

/// The waiting strategy for one key.
///
/// # Contract
///
/// After [`WaitStrategy::new`] and each `handle_*`, perform [`WaitStrategy::step`] and report the
/// result. Events that do not belong to the current step are ignored. Drop the strategy once an
/// attempt or claim succeeds.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct WaitStrategy {
    quorum: Quorum,
    wait: Wait,
    started: Instant,
    deadline: Instant,
    /// The latest known end of a restart delay that has kept the request waiting.
    delay_end: Instant,
    backoff: Backoff,
    asking: Asking,
    is_single: bool,
    /// The time from which the request may use the queue; `None` if never.
    queues_from: Option<Instant>,
    state: State,
    last: Option<Box<Failed>>,
    /// The holder, as the queue node last reported it.
    holder: Option<(NodeId, Holder)>,
    /// Whether another waiter goes first. A wait assumes so until the queue node has replied.
    is_behind_a_waiter: bool,
    /// Since when the queue node has shown a key that may belong to a waiter which has yet to claim
    /// the other nodes.
    possible_claim_since: Option<Instant>,
    /// See [`WaitStrategy::plan_to_ask_again`].
    asks_again_at: Option<Instant>,
    /// When other nodes last confirmed that the key is taken.
    confirmed_at: Option<Instant>,
    /// See [`End::contended_at`].
    contended_at: Option<Instant>,
    /// See [`End::is_data_confirmed`].
    is_data_confirmed: bool,
}

impl Failed {
    /// Whether retrying is pointless, because too many nodes have exhausted fencing counters,
    /// forbid the commands, or are unsafe.
    pub fn is_final(&self) -> bool {
        self.tokens_exhausted() || self.failure == Failure::Unavailable && self.round.is_forbidden()
    }

    /// Whether the client itself kept the attempt from a quorum, because it had too many in flight.
    pub fn is_overload(&self) -> bool {
        self.failure == Failure::Unavailable && self.round.is_overload()
    }

    /// Whether exhausted fencing counters prevented the quorum.
    pub fn tokens_exhausted(&self) -> bool {
        self.failure == Failure::Unavailable && self.round.tokens_exhausted()
    }

    /// Classifies the failure for the backoff.
    fn cause(&self) -> RetryReason {
        match self.failure {
            Failure::Contended if self.round.majority_holder().is_some() => {
                RetryReason::Held(self.round.shortest_remaining())
            }
            Failure::Contended => RetryReason::Split,
            Failure::Unavailable | Failure::TooYoung { .. } | Failure::Exhausted { .. } => {
                RetryReason::Unavailable
            }
        }
    }
}

impl WaitStrategy {
    pub fn new(rules: Rules, now: Instant) -> Self {
        let Rules { quorum, wait, backoff, queues, contended, is_single } = rules;
        let deadline = wait.deadline(now);
        Self {
            quorum,
            wait,
            started: now,
            deadline,
            delay_end: Instant::default(),
            backoff,
            asking: Asking::Set,
            is_single,
            queues_from: queues.then_some(now),
            state: if queues && contended { State::Queueing } else { State::Attempting },
            last: None,
            holder: None,
            is_behind_a_waiter: !is_single,
            possible_claim_since: None,
            asks_again_at: None,
            confirmed_at: None,
            contended_at: None,
            is_data_confirmed: false,
        }
    }

    pub fn step(&self) -> Step {
        match self.state {
            State::Attempting => Step::Attempt(self.asking),
            State::Queueing => match self.asks_again_at {
                // A single attempt has no entry to keep.
                Some(until) if self.is_single => Step::Sleep(until),
                Some(until) => Step::Queue { until },
                None => Step::Queue { until: self.deadline },
            },
            State::Pausing { until } | State::TooYoung { until, .. } => Step::Sleep(until),
            State::CheckingAvailability { .. } => Step::CheckAvailability,
            State::Over { .. } => Step::Fail,
        }
    }

    /// Whether the request would enter the queue if an attempt found the lock held at `now`.
    pub fn would_queue(&self, now: Instant) -> bool {
        self.queues(now) && now < self.deadline
    }

    /// Whether the request was allowed to wait, and its deadline has passed.
    pub fn is_overdue(&self, now: Instant) -> bool {
        self.started < self.deadline && self.deadline <= now
    }

    /// See [`Rules::is_single`].
    pub fn is_single(&self) -> bool {
        self.is_single
    }

    /// When the wait began.
    pub fn started(&self) -> Instant {
        self.started
    }

    /// When the wait ends. A restart delay may postpone it.
    pub fn deadline(&self) -> Instant {
        self.deadline
    }

    /// See [`Request::erase_report`](crate::protocol::request::Request::erase_report).
    pub(crate) fn erase_report(&mut self) {
        self.contended_at = None;
        self.is_data_confirmed = false;
        if let Some(last) = &mut self.last {
            **last = Failed {
                failure: last.failure,
                round: Round::new(self.quorum, self.started),
                at: self.started,
            };
        }
    }

    /// Replaces the wait with one that began at `started`.
    pub fn change_wait(&mut self, wait: Wait, started: Instant) {
        self.wait = wait;
        self.started = started;
        self.deadline = wait.deadline_after(started, self.delay_end);
    }

    /// Postpones a [`Wait::AfterDelay`] for a restart delay that ends at `end`.
    pub fn handle_delay(&mut self, end: Instant) {
        self.delay_end = self.delay_end.max(end);
        self.change_wait(self.wait, self.started);
    }

    /// Takes back the time that restart delays have added to a [`Wait::AfterDelay`], because the
    /// present one may never end.
    pub fn handle_endless_delay(&mut self) {
        if let Wait::AfterDelay { limit, .. } = self.wait {
            self.change_wait(Wait::AfterDelay { limit, for_delays: Duration::ZERO }, self.started);
        }
    }

    /// Whether the last attempt failed for another reason than contention.
    pub fn follows_outage(&self) -> bool {
        self.last.as_ref().is_some_and(|last| last.failure != Failure::Contended)
    }

    /// Whether no failure has been reported yet.
    pub fn is_first_attempt(&self) -> bool {
        self.last.is_none()
    }

    /// Handles a failed attempt. `random` is a uniformly distributed number for the backoff's
    /// jitter.
    pub fn handle_failure(&mut self, failed: Failed, random: u64, now: Instant) {
        if self.state != State::Attempting {
            return;
        }
        self.allow_for_delay(failed.failure);
        let is_final = failed.is_final();
        let contended = failed.failure == Failure::Contended;
        if contended {
            self.contended_at = Some(now);
        }
        self.last = Some(Box::new(failed));
        if is_final {
            self.state = State::Over { waited: None };
        } else if self.wait == Wait::No || now >= self.deadline {
            self.wait_is_over(now);
        } else if self.queues(now) && contended {
            self.state = State::Queueing;
        } else {
            self.step_back(random, now);
        }
    }

    /// Handles a failed claim from the queue. The waiter stays queued unless the wait is over or
    /// the failure is final. If a restart delay caused the failure, no claim can succeed for now,
    /// so the waiter leaves the queue and re-enters after the delay.
    pub fn handle_claim_failed(&mut self, failed: Failed, now: Instant) {
        if self.state != State::Queueing {
            return;
        }
        self.allow_for_delay(failed.failure);
        let is_final = failed.is_final();
        let failure = failed.failure;
        self.possible_claim_since = None;
        self.last = Some(Box::new(failed));
        if is_final {
            self.state = State::Over { waited: None };
        } else if now >= self.deadline {
            self.wait_is_over(now);
        } else if matches!(failure, Failure::TooYoung { .. }) {
            self.state = State::CheckingAvailability { again: false, queued: true };
        }
    }

    /// Falls back to retries with backoff, because no queue node is usable. `reply` is the last
    /// one's refusal. After a temporary refusal, the queue is tried again as soon as an attempt
    /// finds the lock held. After a permanent one, it is not tried for 10 s.
    pub fn handle_unable(&mut self, reply: &Reply, random: u64, now: Instant) {
        if self.state != State::Queueing {
            return;
        }
        self.holder = None;
        let is_temporary = matches!(
            reply,
            Reply::NotSent(_)
                | Reply::Refused(_)
                | Reply::Unknown(
                    Unknown::Timeout(_) | Unknown::ConnectionLost(_) | Unknown::Closed
                )
        );
        if !is_temporary {
            self.queues_from = self.queues_from.map(|_| now.after(QUEUE_RETRY_INTERVAL));
        }
        if now < self.deadline {
            self.step_back(random, now);
        } else if self.is_first_attempt() || !self.can_prove_contention(now) {
            self.state = State::Attempting;
        } else {
            self.wait_is_over(now);
        }
    }

    /// Decides how to wait out a restart delay. Until a quorum can vote, the request makes no
    /// attempts and only rechecks the availability. It fails immediately if the first check shows
    /// that the restart delay ends after the wait limit.
    pub fn handle_availability(&mut self, availability: Availability, random: u64, now: Instant) {
        let State::CheckingAvailability { again, queued } = self.state else { return };
        if let Availability::Surely(until) = availability {
            self.allow_for_delay(Failure::TooYoung { until });
        }

        let until = match availability {
            Availability::Open if again && queued => {
                self.state = State::Queueing;
                return;
            }
            Availability::Open if again => {
                self.state = State::Attempting;
                return;
            }
            Availability::Open => return self.pause(self.retry_reason(), random, now),
            _ if now >= self.deadline => {
                self.state = State::Attempting;
                return;
            }
            Availability::Surely(until) if until > self.deadline && !again => {
                self.state = State::Over { waited: None };
                return;
            }
            Availability::Surely(until) => until,
            Availability::Perhaps => Instant::FAR_FUTURE,
        };

        let until = until.min(self.deadline).min(now.after(RECHECK_INTERVAL));
        self.state = State::TooYoung { until, queued };
    }

    /// Ends a wait in the queue that is over with an attempt, which finds the real cause. Call this
    /// if the queue proves no holder, for example because its node is disconnected.
    pub fn end_with_attempt(&mut self, now: Instant) {
        if self.state == State::Queueing && now >= self.deadline {
            self.state = State::Attempting;
        }
    }

    /// Replaces a retry that is due with another pause, because the client lacks a quorum. The
    /// retry would only occupy nodes that other clients need.
    pub fn skip_retry(&mut self, random: u64, now: Instant) {
        if let State::Pausing { .. } = self.state {
            self.pause(RetryReason::Unavailable, random, now);
        }
    }

    /// Call this at the time of [`Step::Sleep`] or [`Step::Queue`].
    pub fn handle_timeout(&mut self, now: Instant) {
        match self.state {
            State::Pausing { until } if now >= until => self.state = State::Attempting,
            State::TooYoung { until, queued } if now >= until => {
                self.state = State::CheckingAvailability { again: true, queued };
            }
            State::Queueing if self.asks_again_at.is_some() => {}
            State::Queueing if !self.can_prove_contention(now) => self.end_with_attempt(now),
            State::Queueing if now >= self.deadline => self.wait_is_over(now),
            _ => {}
        }
    }

    /// The reason for [`Step::Fail`].
    pub fn into_end(self) -> End {
        let waited = match self.state {
            State::Over { waited } => waited,
            _ => None,
        };
        let quorum = self.quorum;
        let started = self.started;
        let is_single = self.is_single;
        let last = self.last.unwrap_or_else(|| {
            let round = Round::new(quorum, started);
            Box::new(Failed { failure: Failure::Contended, round, at: started })
        });
        let holder = self
            .holder
            .filter(|_| (waited.is_some() || is_single) && last.failure == Failure::Contended);
        End {
            last,
            waited,
            holder,
            contended_at: self.contended_at,
            is_data_confirmed: self.is_data_confirmed,
        }
    }

    fn allow_for_delay(&mut self, failure: Failure) {
        if let Failure::TooYoung { until } = failure
            && until != Instant::FAR_FUTURE
        {
            self.handle_delay(until);
        }
    }

    /// Waits without being queued: until the restart delay ends if that caused the last failure,
    /// and otherwise for a backoff pause.
    fn step_back(&mut self, random: u64, now: Instant) {
        match self.last.as_ref().map(|last| last.failure) {
            Some(Failure::TooYoung { .. }) => {
                self.state = State::CheckingAvailability { again: false, queued: false }
            }
            _ => self.pause(self.retry_reason(), random, now),
        }
    }

    /// Backs off before the next attempt. The last pause is cut off at the deadline, and one more
    /// attempt follows it.
    fn pause(&mut self, cause: RetryReason, random: u64, now: Instant) {
        let pause = self.backoff.next(cause, random).max(MIN_PAUSE);
        self.state = State::Pausing { until: now.after(pause).min(self.deadline) };
        // Without the queue, use the claim script. Unlike a plain set, it returns the holder's
        // remaining TTL, which bounds the backoff.
        self.asking = if self.queues(now) { Asking::Set } else { Asking::Claim };
    }

    fn retry_reason(&self) -> RetryReason {
        self.last.as_ref().map_or(RetryReason::Held(None), |last| last.cause())
    }

    fn queues(&self, now: Instant) -> bool {
        self.queues_from.is_some_and(|from| from <= now)
    }

    fn wait_is_over(&mut self, now: Instant) {
        self.state =
            State::Over { waited: (self.wait != Wait::No).then(|| now.since(self.started)) };
    }
}
