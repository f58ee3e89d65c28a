//! One acquisition: attempts, or a stay in the wait queue, until the lock is held or waiting does not help.
//!
//! Knows in which form to ask, when to wait in the queue and how long to pause. Knows what the restart delay means for the
//! wait, and which failure to report at the end. It knows no node, no owner, no connection and no clock: time and random
//! numbers are arguments. Each attempt is a [`Lease`](crate::protocol::lease) of its own, and each stay a
//! [`Waiter`](crate::protocol::wait_queue::waiter).

mod availability;
#[cfg(test)]
mod tests;

use std::time::Duration;

use crate::protocol::backoff::{Backoff, RetryReason};
use crate::protocol::lease::{Asking, Failure};
use crate::protocol::message::{Holder, Reply, Unknown};
use crate::protocol::quorum::{NodeId, Quorum};
use crate::protocol::round::Round;
use crate::protocol::time::Instant;

pub use availability::Availability;

/// The least pause, so that other tasks of the same thread get a turn.
const LEAST_PAUSE: Duration = Duration::from_millis(1);

/// Interval between checks while too many nodes are too young. A node that returns or is promoted may change the availability
/// before the delay ends.
const RECHECK_INTERVAL: Duration = Duration::from_millis(250);

/// After this time a refused queue is tried again: rights may have been granted, and a full queue may be shorter.
const QUEUE_AGAIN: Duration = Duration::from_secs(10);

/// How long an acquisition may wait for the lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    /// One round, no waiting.
    No,
    /// At most this long.
    AtMost(Duration),
    /// Without limit.
    Unlimited,
}

impl Wait {
    /// When a wait that began at `started` ends.
    pub fn deadline(self, started: Instant) -> Instant {
        match self {
            Self::No => started,
            Self::AtMost(limit) => started.after(limit),
            Self::Unlimited => Instant::FAR_FUTURE,
        }
    }
}

/// The rules of an acquisition.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    /// The nodes, and which of them decide.
    pub quorum: Quorum,
    /// How long it may wait.
    pub wait: Wait,
    /// The pauses between attempts outside the wait queue.
    pub backoff: Backoff,
    /// Whether it may use the wait queue.
    pub queues: bool,
    /// Whether the key was contended of late. Then it enters the queue at once.
    pub contended: bool,
}

/// What an acquisition does next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// Asks all nodes once, in this form and under an owner that was never sent before. If the attempt fails,
    /// [`Acquisition::handle_failure`] follows.
    Attempt(Asking),
    /// Waits in the queue. [`Acquisition::handle_queued`], [`Acquisition::handle_claim_failed`] and
    /// [`Acquisition::handle_unable`] tell what happens there, and [`Acquisition::handle_timeout`] that its end has come.
    Queue {
        /// When the wait ends.
        until: Instant,
    },
    /// Sleeps until this moment; then [`Acquisition::handle_timeout`].
    Sleep(Instant),
    /// Looks at what the grants of the nodes are worth; then [`Acquisition::handle_availability`].
    CheckAvailability,
    /// Gives up. [`Acquisition::into_end`] says why.
    Fail,
}

/// An attempt that failed, or a claim from the wait queue.
#[derive(Clone, Debug)]
pub struct Failed {
    /// The obstacle.
    pub failure: Failure,
    /// What each node answered.
    pub round: Round,
    /// When that was known.
    pub at: Instant,
}

/// How an acquisition ended that did not acquire.
#[derive(Clone, Debug)]
pub struct End {
    /// The last failure. If the acquisition only waited in the queue, it is contention, with a round without answers.
    pub last: Box<Failed>,
    /// How long was waited, if the wait is what ended it.
    pub waited: Option<Duration>,
    /// The holder, as the queue's node told it. That node was asked after the last failure.
    pub holder: Option<(NodeId, Holder)>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum State {
    Attempting,
    Queueing,
    Pausing {
        until: Instant,
    },
    /// The last attempt, or claim from the queue, failed by the restart delay. `again` after a first look.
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

/// One acquisition. See the module.
///
/// # Contract
///
/// Mutate once, then drain: after [`Acquisition::new`] and after each `handle_*`, do what [`Acquisition::step`] says, and
/// tell how that went. An event that does not belong to the step changes nothing. When an attempt or a claim succeeds, drop
/// the acquisition.
#[derive(Clone, Debug)]
pub struct Acquisition {
    quorum: Quorum,
    wait: Wait,
    started: Instant,
    deadline: Instant,
    backoff: Backoff,
    asking: Asking,
    /// From when on it may use the queue.
    queues_from: Option<Instant>,
    state: State,
    last: Option<Box<Failed>>,
    holder: Option<(NodeId, Option<Holder>)>,
}

impl Failed {
    /// Whether waiting does not help: too many nodes have no fencing token left, or forbid the commands.
    pub fn is_final(&self) -> bool {
        self.is_spent() || self.failure == Failure::Unavailable && self.round.is_forbidden()
    }

    /// Whether too few nodes have a fencing token left.
    pub fn is_spent(&self) -> bool {
        self.failure == Failure::Unavailable && self.round.is_spent()
    }

    /// What the next pause depends on.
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

impl Acquisition {
    /// An acquisition that begins at `now`.
    pub fn new(rules: Rules, now: Instant) -> Self {
        let Rules { quorum, wait, backoff, queues, contended } = rules;
        let deadline = wait.deadline(now);
        let at_once = queues && contended && deadline > now;
        Self {
            quorum,
            wait,
            started: now,
            deadline,
            backoff,
            asking: Asking::Set,
            queues_from: queues.then_some(now),
            state: if at_once { State::Queueing } else { State::Attempting },
            last: None,
            holder: None,
        }
    }

    /// What comes next. Asking changes nothing.
    pub fn step(&self) -> Step {
        match self.state {
            State::Attempting => Step::Attempt(self.asking),
            State::Queueing => Step::Queue { until: self.deadline },
            State::Pausing { until } | State::TooYoung { until, .. } => Step::Sleep(until),
            State::CheckingAvailability { .. } => Step::CheckAvailability,
            State::Over { .. } => Step::Fail,
        }
    }

    /// Whether contention at `now` leads into the queue.
    pub fn would_queue(&self, now: Instant) -> bool {
        self.queues(now) && now < self.deadline
    }

    /// Whether it had time to wait, and that time is over.
    pub fn is_overdue(&self, now: Instant) -> bool {
        self.started < self.deadline && self.deadline <= now
    }

    /// Whether no failure has been reported yet.
    pub fn is_first_attempt(&self) -> bool {
        self.last.is_none()
    }

    /// An attempt failed. `random` is uniform over all its values.
    pub fn handle_failure(&mut self, failed: Failed, random: u64, now: Instant) {
        if self.state != State::Attempting {
            return;
        }
        let (is_final, contended) = (failed.is_final(), failed.failure == Failure::Contended);
        self.last = Some(Box::new(failed));
        if is_final || self.wait == Wait::No {
            self.state = State::Over { waited: None };
        } else if now >= self.deadline {
            self.wait_is_over(now);
        } else if self.queues(now) && contended {
            self.state = State::Queueing;
        } else {
            self.step_back(random, now);
        }
    }

    /// The node that keeps the queue told who holds the lock, or that it is free.
    pub fn handle_queued(&mut self, node: NodeId, holder: Option<Holder>) {
        if self.state == State::Queueing {
            self.holder = Some((node, holder));
        }
    }

    /// A claim from the queue failed. The waiter stays there, with two exceptions. If the wait is over, nothing more begins.
    /// If the claim failed by the restart delay, the waiter leaves the queue and enters it again after the delay, because
    /// until then no claim can succeed.
    pub fn handle_claim_failed(&mut self, failed: Failed, now: Instant) {
        if self.state != State::Queueing {
            return;
        }
        let (is_final, failure) = (failed.is_final(), failed.failure);
        self.last = Some(Box::new(failed));
        if is_final {
            self.state = State::Over { waited: None };
        } else if now >= self.deadline {
            self.wait_is_over(now);
        } else if matches!(failure, Failure::TooYoung { .. }) {
            self.state = State::CheckingAvailability { again: false, queued: true };
        }
    }

    /// No queue can be used; `reply` is the last answer. If a queue could not be reached, or refused for now, it is tried
    /// again at the next contention. After any other refusal it is tried again after 10 s.
    pub fn handle_unable(&mut self, reply: &Reply, random: u64, now: Instant) {
        if self.state != State::Queueing {
            return;
        }
        self.holder = None;
        let passes = matches!(
            reply,
            Reply::NotSent(_)
                | Reply::Refused(_)
                | Reply::Unknown(Unknown::Timeout(_) | Unknown::ConnectionLost(_) | Unknown::Closed)
        );
        if !passes {
            self.queues_from = self.queues_from.map(|_| now.after(QUEUE_AGAIN));
        }
        if now >= self.deadline {
            self.wait_is_over(now);
        } else {
            self.step_back(random, now);
        }
    }

    /// What the grants of the nodes are worth at `now`.
    ///
    /// As long as no quorum of them counts, there is no attempt, only another look. If only time is missing, and the wait is
    /// too short for it, the first look shows that.
    pub fn handle_availability(&mut self, availability: Availability, random: u64, now: Instant) {
        let State::CheckingAvailability { again, queued } = self.state else { return };
        let until = match availability {
            Availability::Open if again && queued => return self.state = State::Queueing,
            Availability::Open if again => return self.state = State::Attempting,
            Availability::Open => return self.pause(random, now),
            _ if now >= self.deadline => return self.state = State::Attempting,
            Availability::Surely(until) if until > self.deadline && !again => {
                return self.state = State::Over { waited: None };
            }
            Availability::Surely(until) => until,
            Availability::Perhaps => Instant::FAR_FUTURE,
        };
        let until = until.min(self.deadline).min(now.after(RECHECK_INTERVAL));
        self.state = State::TooYoung { until, queued };
    }

    /// The moment of [`Step::Sleep`] has come, or that of [`Step::Queue`].
    pub fn handle_timeout(&mut self, now: Instant) {
        match self.state {
            State::Pausing { until } if now >= until => self.state = State::Attempting,
            State::TooYoung { until, queued } if now >= until => {
                self.state = State::CheckingAvailability { again: true, queued };
            }
            State::Queueing if now >= self.deadline => self.wait_is_over(now),
            _ => {}
        }
    }

    /// Why it did not acquire, after [`Step::Fail`].
    pub fn into_end(self) -> End {
        let waited = match self.state {
            State::Over { waited } => waited,
            _ => None,
        };
        let (quorum, started) = (self.quorum, self.started);
        let last = self.last.unwrap_or_else(|| {
            let round = Round::new(quorum, started);
            Box::new(Failed { failure: Failure::Contended, round, at: started })
        });
        let holder = self.holder.and_then(|(node, holder)| Some((node, holder?)));
        let holder = holder.filter(|_| waited.is_some() && last.failure == Failure::Contended);
        End { last, waited, holder }
    }

    /// After a failure that a stay in the queue does not help, or without a queue.
    fn step_back(&mut self, random: u64, now: Instant) {
        match self.last.as_ref().map(|last| last.failure) {
            Some(Failure::TooYoung { .. }) => {
                self.state = State::CheckingAvailability { again: false, queued: false }
            }
            _ => self.pause(random, now),
        }
    }

    /// Pauses. The last pause ends with the wait, and the last attempt follows it at once.
    fn pause(&mut self, random: u64, now: Instant) {
        let cause = self.last.as_ref().map_or(RetryReason::Held(None), |last| last.cause());
        let pause = self.backoff.next(cause, random).max(LEAST_PAUSE);
        self.state = State::Pausing { until: now.after(pause).min(self.deadline) };
        // Only a script tells how long the holder's key will live. The pauses outside the queue depend on that.
        self.asking = if self.queues(now) { Asking::Set } else { Asking::Claim };
    }

    fn queues(&self, now: Instant) -> bool {
        self.queues_from.is_some_and(|from| from <= now)
    }

    fn wait_is_over(&mut self, now: Instant) {
        self.state = State::Over { waited: Some(now.since(self.started)) };
    }
}
