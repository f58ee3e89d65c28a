//! Scheduled jobs: the shipped `Job` machine, under the real lock.

use std::time::Duration;

use redquorum::protocol::lock::lease::Failure;
use redquorum::protocol::lock::message::{Operation, Reply};
use redquorum::protocol::lock::{NodeSet, Ttl};
use redquorum::protocol::primitives::once::{Batch, Context, End, Job, Params, Step};
use redquorum::protocol::request::Target;
use redquorum::protocol::waiting::strategy;

use super::task::State;
use crate::features::Feature;
use crate::simulation::checks::counters::Seen;
use crate::simulation::checks::invariants::{Invariant, require};
use crate::simulation::client::broadcast::Topic;
use crate::simulation::engine::clock::MILLI;
use crate::simulation::engine::trace::note;
use crate::simulation::engine::world::World;
use crate::simulation::injection::bugs::Bug;
use redquorum::protocol::lock::Instant;
use redquorum::protocol::lock::wait::Wait;
use redquorum::protocol::primitives::once::JobWait;

/// The most periods of each key's job.
pub const PERIODS: usize = 8;

/// Longer than any history.
const RETENTION: Duration = Duration::from_secs(3_600);

/// One task's run of a job.
#[derive(Debug)]
pub struct JobRun {
    job: Job,
    /// Whether its requests wait for a holder, and for the end of an outage.
    waits: bool,
    key: usize,
    period: usize,
    lock: Option<usize>,
    /// What it does when its task's timer fires.
    next: Option<Next>,
}

#[derive(Debug)]
enum Next {
    Send(Batch),
    EndWork,
}

/// What happened in one period.
#[derive(Clone, Copy, Debug, Default)]
pub struct PeriodWitness {
    starts: u32,
    has_succeeded: bool,
    /// Whether a quorum confirmed the success while the lock was valid.
    is_confirmed: bool,
}

fn is_only_standby(job: &mut Job, _: Context) -> Step {
    job.handle_standby(false)
}

impl World {
    pub fn begin_job(&mut self, task: usize) {
        let key = self.draw_plain_key();
        // Histories with groups are longer, and some periods must still be due at a failover.
        let periods = if self.plan.groups.is_empty() { 3 } else { PERIODS };
        let period = self.draw.below(periods as u64) as usize;
        note!(self, "task {task} runs period {period} of {}", self.keys[key]);
        let params = Params {
            period: vec![period as u8],
            retention: Ttl::unchecked(RETENTION),
            max_attempts: self.plan.max_attempts,
            again: false,
            runner: task.to_string(),
            utc_offset: None,
        };
        let waits = self.draw.chance(700);
        let mut job = Job::new(&self.keys[key], b"", params);
        if waits {
            // Each request draws its own limit, so this one only has to allow standing by.
            let now = self.client_now(self.tasks[task].client);
            job.set_wait(JobWait::standing_by(Wait::AtMost(RETENTION), now, Instant::FAR_FUTURE));
        }
        self.tasks[task].job =
            Some(Box::new(JobRun { job, waits, key, period, lock: None, next: None }));
        self.advance_job(task, Job::handle_connected);
    }

    fn run_of(&mut self, task: usize) -> &mut JobRun {
        self.tasks[task].job.as_mut().expect("a job")
    }

    /// The remaining validity of a job's lock, as its holder sees it.
    fn job_validity(&mut self, task: usize) -> Duration {
        if self.injected_bug == Some(Bug::JobRunsWithoutLock) {
            return self.plan.longest_ttl().duration();
        }
        let now = self.client_now(self.tasks[task].client);
        let until = self.run_of(task).lock.and_then(|driver| self.drivers[driver].valid_until);
        until.unwrap_or_default().since(now)
    }

    fn period_of(&mut self, task: usize) -> &mut PeriodWitness {
        let JobRun { key, period, .. } = *self.run_of(task);
        &mut self.periods[key][period]
    }

    fn after(&mut self, task: usize, pause: u64, next: Next) {
        self.run_of(task).next = Some(next);
        self.wake_after(task, pause);
    }

    fn advance_job(&mut self, task: usize, handle: impl FnOnce(&mut Job, Context) -> Step) {
        self.tasks[task].state = State::RunningJob;
        self.wake_after(task, None);
        let client = self.tasks[task].client;
        let ignores_replicas = self.injected_bug == Some(Bug::JobIgnoresReplicas);
        let context = Context {
            quorum: self.plan.quorums[client],
            groups: if ignores_replicas {
                NodeSet::EMPTY
            } else {
                self.plan.groups & self.plan.quorums[client].all()
            },
            now: self.client_now(client),
            wall: self.now / MILLI,
            validity: self.job_validity(task),
        };
        match handle(&mut self.run_of(task).job, context) {
            Step::Connect => unreachable!("only the first step"),
            // Each task stands for a host of its own.
            Step::ClaimStandby => self.advance_job(task, is_only_standby),
            Step::Lock => {
                if let Some(driver) = self.run_of(task).lock.take() {
                    self.counters.add(Seen::JobRelocked);
                    self.drop_driver(driver);
                }
                let JobRun { key, waits, .. } = *self.run_of(task);
                self.request(task, Target::Lock(self.keys[key].clone()), waits);
            }
            Step::Send(batch) => self.after(task, batch.delay.as_nanos() as u64, Next::Send(batch)),
            Step::Start => self.start_work(task, context.validity),
            Step::End(end) => self.end_job(task, &end, context.validity),
        }
    }

    pub fn job_timer(&mut self, task: usize) {
        match self.run_of(task).next.take() {
            Some(Next::Send(Batch { calls, until, .. })) => {
                let calls = calls.into_iter().map(|call| {
                    (call.nodes, Operation::Auxiliary { key: call.key, request: call.request })
                });
                let topic = Topic::JobBatch { task, cycle: self.tasks[task].cycle, until };
                self.broadcast(self.tasks[task].client, calls.collect(), topic);
            }
            Some(Next::EndWork) => {
                let succeeds = self.draw.chance(400);
                self.period_of(task).has_succeeded |= succeeds;
                let result = succeeds.then_some(()).ok_or_else(String::new);
                self.advance_job(task, |job, context| job.handle_result(result, context));
            }
            None => {}
        }
    }

    pub fn job_answered(&mut self, task: usize, replies: &[Vec<Reply>]) {
        self.advance_job(task, |job, context| job.handle_replies(replies, context));
    }

    pub fn job_locked(&mut self, task: usize, driver: usize) {
        self.run_of(task).lock = Some(driver);
        let owner = self.drivers[driver].lease.owner().to_hex();
        self.advance_job(task, |job, context| job.handle_lock(Some(&owner), context));
    }

    /// The job's request for its lock has failed.
    pub fn job_not_locked(&mut self, task: usize, end: &strategy::End) {
        self.tasks[task].state = State::RunningJob;
        self.wake_after(task, None);
        match end.last.failure {
            _ if end.last.is_final() => self.think(task),
            Failure::Contended => {
                let owner =
                    (self.injected_bug == Some(Bug::JobRunsWithoutLock)).then_some(&b"none"[..]);
                self.advance_job(task, |job, context| job.handle_lock(owner, context));
            }
            _ => {
                let now = self.client_now(self.tasks[task].client);
                let job = &mut self.run_of(task).job;
                match end.outage_began().and_then(|began| job.handle_outage(began, now)) {
                    Some(step) => self.advance_job(task, |_, _| step),
                    None => self.think(task),
                }
            }
        }
    }

    /// Checks that a period starts neither after its success nor more often than its limit allows.
    fn start_work(&mut self, task: usize, validity: Duration) {
        if validity.is_zero() {
            return self.think(task);
        }
        self.counters.add(Seen::JobStarted);
        let key = self.run_of(task).key;
        self.features[key].insert(Feature::Job);
        self.period_of(task).starts += 1;
        let period = *self.period_of(task);
        // The records are not promised to survive data loss together with lost messages, and the
        // lock of a client whose clock was paused proves nothing.
        let is_excused = self.fencing.has_lost_data()
            || self.probes.has_paused_a_clock
            || self.groups.may_have_lost_records;
        let is_due = !period.is_confirmed
            && self.plan.max_attempts.is_none_or(|limit| period.starts <= limit);
        self.demand(
            Invariant::JobStartsOnlyIfDue,
            require(is_due || is_excused, || format!("starts after {period:?}")),
        );
        let longest = if self.draw.chance(900) || self.healed {
            8 * self.plan.latency
        } else {
            self.plan.restart_delay()
        };
        let work = self.draw.below(longest);
        self.after(task, work, Next::EndWork);
    }

    fn end_job(&mut self, task: usize, end: &End, validity: Duration) {
        note!(self, "task {task}'s job ends: {end:?}");
        match end {
            End::Finished { recorded } => {
                self.period_of(task).is_confirmed |= *recorded && !validity.is_zero()
            }
            End::AlreadyDone => {
                self.counters.add(Seen::JobAlreadyDone);
                let finding = require(self.period_of(task).has_succeeded, || {
                    "skips a period that has not succeeded".into()
                });
                self.demand(Invariant::JobStartsOnlyIfDue, finding);
            }
            End::Exhausted { .. } => self.counters.add(Seen::JobExhausted),
            End::InProgress | End::Unknown(_) | End::StartUnrecorded(_) => {}
        }
        match self.tasks[task].job.take().and_then(|run| run.lock) {
            Some(driver) => self.release(task, driver),
            None => self.think(task),
        }
    }

    /// Forgets a task's job, and drops its lock.
    pub fn drop_job(&mut self, task: usize) {
        if let Some(driver) = self.tasks[task].job.take().and_then(|run| run.lock) {
            self.drop_driver(driver);
        }
    }
}
