//! Running a job once per period: a lock, and for each period a count of its attempts and a record
//! of its success.
//!
//! The count and the record are read and written under the lock. If a quorum confirms a write while
//! the lock is valid, the next holder sees it: that holder reads from a quorum later, and any two
//! quorums share a node. Two facts may also be read without the lock, because they are final: that
//! the period has succeeded, and that its attempts are used up.
//!
//! A replicated group confirms a write only once its replicas have it. If attempts are limited, the
//! replicas must also have the lock before an attempt is counted there. Otherwise a primary that is
//! being replaced could use up an attempt whose work never starts, or is stopped at the first
//! renewal.

mod durability;
mod history;
mod known;
mod records;
mod replication;
#[cfg(test)]
mod tests;
mod wait;
mod write_back;

use std::time::Duration;

pub use self::durability::{Storage, VolatileNodes};
pub use self::history::{History, MAX_HISTORY, Run};
pub use self::known::{Knowledge, KnownRecords};
use self::records::{Attempts, Keys, Reading};
pub use self::records::{
    Call, MAX_PERIOD, Period, history_key, is_read, is_recorded, record_key, success,
};
pub use self::replication::{Acks, Followers};
use self::replication::{Progress, Replication};
pub use self::wait::JobWait;
pub use self::write_back::WriteBack;
use super::nodes_where;
use crate::protocol::lock::message::{Auxiliary, Key, Reply};
use crate::protocol::lock::wait::Wait;
use crate::protocol::lock::{Instant, NodeSet, Quorum, Ttl};

/// The pause before a record is read or written again.
const RECORD_RETRY_PAUSE: Duration = Duration::from_millis(50);

/// While a replicated group lacks a replica, a job's record counts only after a settling time. This
/// is the interval between checks during that time.
const SETTLING_PAUSE: Duration = Duration::from_millis(200);

/// With replicated groups, writing the success record is retried for this long beyond the lock's
/// validity, so that the record reaches the new primary after a failover.
const FAILOVER_ALLOWANCE: Duration = Duration::from_secs(10);

/// How many times a job may release and reacquire its lock because a failover prevented its attempt
/// from being recorded.
const MAX_RELOCKS: u32 = 2;

/// The settings for running one period of a job.
#[derive(Clone, Debug)]
pub struct Params {
    pub period: Vec<u8>,
    /// How long the period's records are kept.
    pub retention: Ttl,
    /// The most attempts in the period; `None` for no limit.
    pub max_attempts: Option<u32>,
    /// Whether to run even if the period has already succeeded or used up its attempts.
    pub again: bool,
    /// A description of the caller, for the history.
    pub runner: String,
    /// The UTC offset in seconds of the time zone that the period is named in, for the history.
    pub utc_offset: Option<i32>,
}

/// What the driver knows when it reports an event.
#[derive(Clone, Copy, Debug)]
pub struct Context {
    /// The lock's quorum, or the client's current quorum while no lock is held.
    pub quorum: Quorum,
    /// The nodes that are replicated groups with a `confirm` of at least 1.
    pub groups: NodeSet,
    /// The client's monotonic time.
    pub now: Instant,
    /// Milliseconds since 1970, for the history.
    pub wall: u64,
    /// The lock's remaining validity; zero while no lock is held.
    pub validity: Duration,
}

/// What the driver does next.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Step {
    /// Wait until each node's first connection attempt has ended, since the slowest may have the
    /// only copy of a record. Then call [`Job::handle_connected`].
    Connect,
    /// Release the lock if there is one, acquire it, and call [`Job::handle_lock`].
    Lock,
    /// Become the only standby for this period on this host, unless another caller there is one.
    /// Then call [`Job::handle_standby`].
    ClaimStandby,
    /// Make these calls, and pass their replies to [`Job::handle_replies`].
    Send(Batch),
    /// Run the work if the lock is still valid, and call [`Job::handle_result`].
    Start,
    /// Release the lock, if there is one.
    End(End),
}

/// Calls that are sent together.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Batch {
    /// The pause before sending.
    pub delay: Duration,
    pub calls: Vec<Call>,
    /// How long to wait for the replies to the calls.
    pub until: Until,
}

/// How long the driver waits for the replies to a [`Batch`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Until {
    /// The driver does not wait.
    Sent,
    /// Until a quorum has confirmed each call.
    Confirmed,
    /// Until all nodes have replied, so that the process can exit afterwards without losing a
    /// write. Once a quorum has replied, the other nodes are given only the short reply timeout.
    Replied,
    /// Until all nodes have replied. Unlike `Replied`, slow nodes get the round's full timeout even
    /// after a quorum has replied.
    Exhaustive,
}

/// How a period ended for this caller.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum End {
    /// The period has already succeeded.
    AlreadyDone,
    /// Another client has the lock.
    InProgress,
    /// The period has not succeeded, and its attempts are used up.
    Exhausted {
        /// How many attempts were made.
        attempts: u32,
        /// The last attempt, if the history has it.
        last: Option<Run>,
    },
    /// Too few nodes replied to tell whether the period is due. These are their replies.
    Unknown(Vec<Reply>),
    /// The work was not started, because its attempt could not be recorded. The value is the nodes'
    /// replies: too few of them confirm the write, or they arrived after the lock had ended.
    StartUnrecorded(Vec<Reply>),
    /// The work has ended.
    Finished {
        /// Whether a quorum confirmed the success record, or that no attempt is left.
        recorded: bool,
    },
}

/// The state machine of one caller for one period. It begins with [`Step::Connect`], and each
/// handler returns the next step.
#[derive(Clone, Debug)]
pub struct Job {
    params: Params,
    keys: Keys,
    state: State,
    /// The lock's value on the nodes.
    owner: Vec<u8>,
    relocks: u32,
    wait: JobWait,
    /// See [`Job::set_volatile_nodes`].
    volatile: NodeSet,
    /// The latest run of this period when the job last looked.
    awaited_run: Option<Run>,
    /// Whether an attempt may have been counted.
    has_sent_count: bool,
    /// Whether a failure has used up the period's attempts. A forced run does not change that.
    is_closed: bool,
    /// Whether the lock was valid when the work ended.
    has_ended_locked: bool,
    met_failover: bool,
    /// When the current read was sent.
    sent: Instant,
    /// Until when writing the attempt count or the success record is retried.
    deadline: Instant,
    history: History,
    /// The expiry times of the job's records, as read under the lock. Later writes keep at least
    /// these, so that no record's TTL is shortened.
    expiries: Vec<(Key, Instant)>,
    run: Run,
}

/// What the current batch is for.
#[derive(Clone, Debug)]
enum State {
    /// Reading the success record before asking for the lock.
    Peeking,
    /// Reading the records after a wait that has ended behind another holder.
    Blocked,
    Reading {
        is_retry: bool,
    },
    /// Writing the attempt count before the work starts, for a job with an attempt limit.
    Starting,
    /// Writing the period's outcome: its success record, or the count that closes it.
    Recording,
    /// Waiting until the replicas have a value.
    Replicating(Value, Replication),
    /// Sending calls whose replies are ignored. The job then continues with the contained step.
    Before(Step),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Value {
    Lock,
    Count,
    Outcome,
}

impl Job {
    /// A job that runs under the lock `key`. `prefix` is the client's key prefix.
    pub fn new(key: &Key, prefix: &[u8], params: Params) -> Self {
        Self {
            keys: Keys::new(key, prefix, &params.period),
            run: Run {
                period: params.period.clone(),
                runner: params.runner.clone(),
                utc_offset: params.utc_offset,
                ..Run::default()
            },
            params,
            state: State::Before(Step::Connect),
            owner: Vec::new(),
            relocks: 0,
            wait: JobWait::fixed(Wait::Unlimited, Instant::default()),
            volatile: NodeSet::EMPTY,
            awaited_run: None,
            has_sent_count: false,
            is_closed: false,
            has_ended_locked: false,
            met_failover: false,
            sent: Instant::default(),
            deadline: Instant::default(),
            history: History::default(),
            expiries: Vec::new(),
        }
    }

    /// Limits the wait. After its end, the job does not acquire its lock again. Nor does it retry a
    /// start, unless giving up could waste an attempt that is already counted.
    pub fn set_wait(&mut self, wait: JobWait) {
        self.wait = wait;
    }

    pub fn period(&self) -> &[u8] {
        &self.params.period
    }

    /// The most attempts in the period; `None` for no limit.
    pub fn max_attempts(&self) -> Option<u32> {
        self.params.max_attempts
    }

    /// Names the nodes that can lose records. They do not count towards the quorum that finds a
    /// period due, since one of them may have been all that it shares with the quorum that recorded
    /// a success.
    pub fn set_volatile_nodes(&mut self, nodes: NodeSet) {
        self.volatile = nodes;
    }

    /// How long a repeated [`Step::Lock`] may wait.
    pub fn remaining_wait(&self, now: Instant) -> Wait {
        self.wait.remaining(now)
    }

    /// The number of the attempt that [`Step::Start`] begins, from 1.
    pub fn attempt(&self) -> u32 {
        self.run.attempt
    }

    /// Whether a failover probably happened just after the work had succeeded under a valid lock.
    /// The sign is that the success record had to be rewritten on a replicated group. A lock lost
    /// in such a failover does not affect the finished work.
    pub fn met_failover(&self) -> bool {
        self.met_failover
    }

    /// Begins by reading the records without the lock. If the period is already done, the caller
    /// then need not wait while another period's run holds the lock.
    pub fn handle_connected(&mut self, context: Context) -> Step {
        if self.params.again {
            return Step::Lock;
        }
        self.read(State::Peeking, Duration::ZERO, Until::Replied, context)
    }

    /// Handles the result of [`Step::Lock`]: the lock's value on the nodes, or `None` if another
    /// client has the lock.
    pub fn handle_lock(&mut self, owner: Option<&[u8]>, context: Context) -> Step {
        let Some(owner) = owner else {
            if self.params.again && !self.wait.may_restart() {
                return Step::End(End::InProgress);
            }
            return self.read(State::Blocked, Duration::ZERO, Until::Replied, context);
        };
        self.owner = owner.into();
        self.read(State::Reading { is_retry: false }, Duration::ZERO, Until::Exhaustive, context)
    }

    /// Handles a [`Step::Lock`] whose wait has ended in an outage that `began` behind another
    /// holder. A standby gives each outage a whole wait. Returns `None` if the job gives up.
    pub fn handle_outage(&mut self, began: Instant, now: Instant) -> Option<Step> {
        self.wait.restart(began, now).then_some(Step::Lock)
    }

    /// Handles the result of [`Step::ClaimStandby`]. `has_other_standby` must be false in doubt,
    /// since a host without a standby cannot take over.
    pub fn handle_standby(&self, has_other_standby: bool) -> Step {
        if has_other_standby { Step::End(End::InProgress) } else { Step::Lock }
    }

    /// The batch has ended. `replies` has a list for each call, with an entry for each node.
    pub fn handle_replies(&mut self, replies: &[Vec<Reply>], context: Context) -> Step {
        let reading = Reading::new(replies, context.now.since(self.sent));
        let first = replies.first().map_or(&[][..], Vec::as_slice);
        let is_confirmed = is_recorded(context.quorum, first);

        match self.state.clone() {
            State::Before(step) => step,
            State::Peeking => {
                self.awaited_run = self.latest_run(&reading);
                self.skip_if_done(&reading, context).unwrap_or(Step::Lock)
            }
            State::Blocked => self
                .skip_if_done(&reading, context)
                .or_else(|| self.skip_if_exhausted(&reading, context))
                .unwrap_or_else(|| self.stand_by_or_leave(&reading, context)),
            State::Reading { is_retry } => self.decide(&reading, is_retry, context),
            State::Starting if is_confirmed => {
                let count = self.stored_count().to_string();
                match Replication::after_write(
                    &self.keys.attempts,
                    count.as_bytes(),
                    first,
                    context,
                ) {
                    Some(replication) => {
                        self.replicate(Value::Count, replication, Duration::ZERO, context)
                    }
                    None => self.start_if_locked(first, context),
                }
            }
            State::Starting => self.retry_start(first, context),
            State::Recording if is_confirmed => {
                let (key, value) = if self.has_succeeded() {
                    (&self.keys.done, self.run.encode())
                } else {
                    (&self.keys.attempts, self.stored_count().to_string())
                };
                match Replication::after_write(key, value.as_bytes(), first, context) {
                    Some(replication) => {
                        self.replicate(Value::Outcome, replication, Duration::ZERO, context)
                    }
                    None => Step::End(End::Finished { recorded: true }),
                }
            }
            State::Recording => self.retry_outcome(context),
            State::Replicating(value, replication) => {
                self.handle_replicas(value, replication, first, context)
            }
        }
    }

    /// The work has succeeded, or failed for this reason. A success is recorded even if the lock
    /// has ended.
    pub fn handle_result(&mut self, result: Result<(), String>, context: Context) -> Step {
        self.end_run(result, context);
        if self.has_succeeded() {
            return self.record_outcome(Duration::ZERO, context);
        }
        // Rewrite the attempt count, so that its retention starts at the end of the work, like that
        // of a success record.
        let mut calls = self.under_lock([self.count(context), self.log(context)], context);
        // The nodes may have lost the count with the lock, and this process may be about to exit.
        if calls.is_empty() && self.params.max_attempts.is_some() {
            let copy = |call: Call| {
                Some(Call { request: known::without_overwriting(&call.request, Some)?, ..call })
            };
            calls.extend([self.count(context), self.log(context)].into_iter().filter_map(copy));
        }
        self.send_before(Step::End(End::Finished { recorded: false }), calls, Until::Replied)
    }

    /// The work has failed in a way that another attempt would only repeat. That uses up the
    /// period's attempts, and is recorded with the same care as a success.
    pub fn handle_final_failure(&mut self, reason: String, context: Context) -> Step {
        self.end_run(Err(reason), context);
        self.is_closed = true;
        self.record_outcome(Duration::ZERO, context)
    }

    fn end_run(&mut self, result: Result<(), String>, context: Context) {
        self.run.ended = Some((context.wall, result));
        self.has_ended_locked = !context.validity.is_zero();
        let allowance = if context.groups.is_empty() { Duration::ZERO } else { FAILOVER_ALLOWANCE };
        self.deadline = context.now.after(context.validity).after(allowance);
    }

    fn has_succeeded(&self) -> bool {
        matches!(self.run.ended, Some((_, Ok(()))))
    }

    /// The job's latest run, if it belongs to this period.
    fn latest_run(&self, reading: &Reading<'_>) -> Option<Run> {
        reading.history().runs().first().filter(|run| run.period == self.params.period).cloned()
    }

    /// Waits again if the holder may be running this period.
    fn stand_by_or_leave(&mut self, reading: &Reading<'_>, context: Context) -> Step {
        let latest = self.latest_run(reading);
        // After a run that has just failed, the next host may have the lock but no entry yet.
        let is_running =
            latest.as_ref().is_some_and(|run| run.ended.is_none() || latest != self.awaited_run);
        self.awaited_run = latest;

        let is_unknown = !is_read(context.quorum, reading.done);
        if (is_running || is_unknown) && self.wait.restart(context.now, context.now) {
            return Step::ClaimStandby;
        }
        Step::End(End::InProgress)
    }

    fn read(&mut self, state: State, delay: Duration, until: Until, context: Context) -> Step {
        self.state = state;
        self.sent = context.now.after(delay);
        Step::Send(Batch { delay, calls: self.keys.read(context.quorum.all()), until })
    }

    fn skip_if_done(&mut self, reading: &Reading<'_>, context: Context) -> Option<Step> {
        let Period::Done { missing } = Period::of(context.quorum, reading.done) else {
            return None;
        };
        let repair = reading.repair_success(&self.keys, missing).into_iter().collect();
        (!self.params.again)
            .then(|| self.send_before(Step::End(End::AlreadyDone), repair, Until::Replied))
    }

    /// Ends the job if a read without the lock shows that the period's attempts are used up. This
    /// requires that the last attempt is over: it has failed, or a later run has started. Otherwise
    /// it may still be running, and succeed.
    fn skip_if_exhausted(&self, reading: &Reading<'_>, context: Context) -> Option<Step> {
        let attempts = reading.attempts();
        if self.params.again || !attempts.are_used_up(self.params.max_attempts) {
            return None;
        }

        let attempts = attempts.made;
        let history = reading.history();
        let (position, last) =
            history.runs().iter().enumerate().find(|(_, run)| run.period == self.params.period)?;
        let has_failed = last.ended.as_ref().map_or(position > 0, |(_, result)| result.is_err());
        (last.attempt == attempts && has_failed && is_read(context.quorum, reading.done))
            .then(|| Step::End(End::Exhausted { attempts, last: Some(last.clone()) }))
    }

    fn decide(&mut self, reading: &Reading<'_>, is_retry: bool, context: Context) -> Step {
        if let Some(step) = self.skip_if_done(reading, context) {
            return step;
        }

        let limit = self.params.max_attempts;
        let done = durability::without_absences(reading.done, self.volatile);
        let unread = match is_read(context.quorum, &done) {
            true => {
                (limit.is_some() && !reading.is_counted(context.quorum)).then_some(reading.counts)
            }
            false => Some(&done[..]),
        };
        match unread {
            Some(replies) if is_retry => return Step::End(End::Unknown(replies.to_vec())),
            Some(_) => {
                return self.read(
                    State::Reading { is_retry: true },
                    RECORD_RETRY_PAUSE,
                    Until::Exhaustive,
                    context,
                );
            }
            None => {}
        }

        let attempts = reading.attempts();
        self.history = reading.history();
        self.expiries = reading.expiries(&self.keys, context.now);
        if !self.params.again && attempts.are_used_up(limit) {
            let last =
                self.history.runs().iter().find(|run| run.period == self.params.period).cloned();
            let repair = reading.repair_count(&self.keys).into_iter().collect();
            return self.send_before(
                Step::End(End::Exhausted { attempts: attempts.made, last }),
                repair,
                Until::Replied,
            );
        }

        self.run.serial = self.history.next_serial();
        self.run.attempt = attempts.made + 1;
        self.is_closed = attempts.is_closed;
        self.run.started = context.wall;
        match limit {
            None => self.start(context),
            Some(_) if context.validity.is_zero() => {
                Step::End(End::StartUnrecorded(reading.counts.to_vec()))
            }
            Some(_) => {
                self.deadline = context.now.after(context.validity);
                self.prepare_start(Duration::ZERO, context)
            }
        }
    }

    /// Begins counting an attempt of a job with an attempt limit. If the quorum depends on
    /// replicated groups, their replicas must first have the lock.
    fn prepare_start(&mut self, delay: Duration, context: Context) -> Step {
        let granted = vec![Reply::Granted; context.quorum.node_count()];
        match Replication::after_write(&self.keys.lock, &self.owner, &granted, context) {
            Some(replication) => self.replicate(Value::Lock, replication, delay, context),
            None => self.record_start(delay, context),
        }
    }

    fn record_start(&mut self, delay: Duration, context: Context) -> Step {
        self.state = State::Starting;
        self.has_sent_count = true;
        Step::Send(Batch { delay, calls: vec![self.count(context)], until: Until::Confirmed })
    }

    fn replicate(
        &mut self,
        value: Value,
        replication: Replication,
        delay: Duration,
        context: Context,
    ) -> Step {
        let calls = vec![replication.call()];
        self.state = State::Replicating(value, replication);
        self.sent = context.now.after(delay);
        Step::Send(Batch { delay, calls, until: Until::Replied })
    }

    fn handle_replicas(
        &mut self,
        value: Value,
        mut replication: Replication,
        replies: &[Reply],
        context: Context,
    ) -> Step {
        let progress = replication.handle_replies(replies, self.sent, context);
        let replies = &replication.replies;
        let absent = nodes_where(replies, |reply| *reply == Reply::Absent);

        match (value, progress) {
            (Value::Lock | Value::Count, _) if context.validity.is_zero() => {
                self.relock(replies, context)
            }
            (_, Progress::Settling) => self.replicate(value, replication, SETTLING_PAUSE, context),
            (Value::Lock, Progress::Safe) => self.record_start(Duration::ZERO, context),
            (Value::Count, Progress::Safe) => self.start(context),
            (Value::Outcome, Progress::Safe) => Step::End(End::Finished { recorded: true }),
            // Too many nodes lack the lock's key, so the lock was granted by a primary that has
            // since been replaced.
            (Value::Lock, _) if !context.quorum.is_reached_without(absent) => {
                self.relock(replies, context)
            }
            (Value::Lock | Value::Count, Progress::Failed) => self.retry_start(replies, context),
            (Value::Outcome, Progress::Failed) => self.retry_outcome(context),
        }
    }

    fn start_if_locked(&mut self, replies: &[Reply], context: Context) -> Step {
        if context.validity.is_zero() { self.relock(replies, context) } else { self.start(context) }
    }

    fn retry_start(&mut self, replies: &[Reply], context: Context) -> Step {
        let forbidden = nodes_where(replies, |reply| matches!(reply, Reply::Forbidden(_)));
        let is_overdue = context.now >= self.wait.end() && !self.has_sent_count;
        if is_overdue || !context.quorum.is_reached_without(forbidden) {
            Step::End(End::StartUnrecorded(replies.to_vec()))
        } else if context.now < self.deadline && !context.validity.is_zero() {
            self.prepare_start(RECORD_RETRY_PAUSE, context)
        } else {
            self.relock(replies, context)
        }
    }

    /// Handles an attempt that could not be recorded. With replicated groups, the job reacquires
    /// the lock a few times, since after a failover the new primary may grant it with the attempt
    /// still unused. Otherwise the job gives up.
    fn relock(&mut self, replies: &[Reply], context: Context) -> Step {
        if context.groups.is_empty()
            || self.relocks == MAX_RELOCKS
            || context.now >= self.wait.end()
        {
            return Step::End(End::StartUnrecorded(replies.to_vec()));
        }
        self.relocks += 1;
        Step::Lock
    }

    /// Starts the work without waiting for any write. With an attempt limit, a quorum has already
    /// confirmed the count. Without a limit, the count only serves the history and is sent here.
    fn start(&mut self, context: Context) -> Step {
        let count = self.params.max_attempts.is_none().then(|| self.count(context));
        let calls = self.under_lock(count.into_iter().chain([self.log(context)]), context);
        self.send_before(Step::Start, calls, Until::Sent)
    }

    fn retry_outcome(&mut self, context: Context) -> Step {
        self.met_failover = self.has_ended_locked && !context.groups.is_empty();
        match context.now < self.deadline {
            true => self.record_outcome(RECORD_RETRY_PAUSE, context),
            false => Step::End(End::Finished { recorded: false }),
        }
    }

    fn record_outcome(&mut self, delay: Duration, context: Context) -> Step {
        self.state = State::Recording;
        let outcome =
            if self.has_succeeded() { self.success(context) } else { self.count(context) };
        let mut calls = vec![outcome];
        calls.extend(self.under_lock([self.log(context)], context));
        Step::Send(Batch { delay, calls, until: Until::Replied })
    }

    fn send_before(&mut self, next: Step, calls: Vec<Call>, until: Until) -> Step {
        if calls.is_empty() {
            return next;
        }
        self.state = State::Before(next);
        Step::Send(Batch { delay: Duration::ZERO, calls, until })
    }

    /// Returns the calls only while the lock is valid. Once it has ended, they could overwrite the
    /// next holder's records.
    fn under_lock(&self, calls: impl IntoIterator<Item = Call>, context: Context) -> Vec<Call> {
        calls.into_iter().filter(|_| !context.validity.is_zero()).collect()
    }

    /// The call that writes the attempt count. With an attempt limit, a late write must not lower
    /// the count, so a script is used that only raises it. Jobs without a limit use a plain write,
    /// so that they work on servers without scripts.
    fn count(&self, context: Context) -> Call {
        let count = self.stored_count();
        let ttl = self.params.retention;
        let plain = self.write(&self.keys.attempts, &count.to_string(), context);
        match self.params.max_attempts {
            Some(_) => Call { request: Auxiliary::RaiseCount { count, ttl }, ..plain },
            None => plain,
        }
    }

    fn stored_count(&self) -> u32 {
        Attempts { made: self.run.attempt, is_closed: self.is_closed }.encode()
    }

    fn success(&self, context: Context) -> Call {
        self.write(&self.keys.done, &self.run.encode(), context)
    }

    fn log(&self, context: Context) -> Call {
        self.write(&self.keys.history, &self.history.encode_with(&self.run), context)
    }

    /// Returns the call that writes a record. Its TTL is the longest of the retention, the record's
    /// current TTL and the TTL of the period's attempt count. So a rerun with a shorter retention
    /// keeps the retention of the first attempt.
    fn write(&self, key: &Key, value: &str, context: Context) -> Call {
        let expiries =
            self.expiries.iter().filter(|(record, _)| [key, &self.keys.attempts].contains(&record));
        let left = expiries.map(|(_, at)| at.since(context.now)).max().unwrap_or_default();
        let ttl = Ttl::unchecked(left.max(self.params.retention.duration()));
        let request = Auxiliary::WriteRecord { value: value.as_bytes().into(), ttl };
        Call { nodes: context.quorum.all(), key: key.clone(), request }
    }
}
