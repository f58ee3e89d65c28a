//! The guard of a job that is due, which records the result of its work.

use std::sync::atomic::{AtomicBool, Ordering};

use super::lock::JobLock;
use crate::client::LockGuard;
use crate::client::lock::guard_trait::{Leniency, impl_guard};
use crate::protocol::lock::fencing::FencingToken;
use crate::protocol::primitives::once::{Context, End, Job, Step};
use crate::runtime::query::job::{context, exchange, remember_own, volatile_nodes};

/// The lock of a job that is due. Releasing it without [`mark_done`](Self::mark_done) leaves the
/// job due.
#[derive(Debug)]
#[must_use = "dropping the guard releases the lock at once"]
pub struct OnceGuard {
    locks: Vec<LockGuard>,
    job: Box<Job>,
    has_failure_reason: AtomicBool,
    /// See [`Job::met_failover`].
    met_failover: AtomicBool,
    /// Whether the job succeeded under a valid guard, and its record used up the validity.
    record_outlasted_lock: AtomicBool,
}

impl OnceGuard {
    pub(super) fn new(lock: JobLock, job: Job) -> Self {
        Self {
            locks: lock.into_guard().into_iter().collect(),
            job: job.into(),
            has_failure_reason: AtomicBool::new(false),
            met_failover: AtomicBool::new(false),
            record_outlasted_lock: AtomicBool::new(false),
        }
    }

    /// Records the period as done, and returns whether a quorum confirmed it. It retries for the
    /// lock's remaining validity, and on a
    /// [replicated group](crate::docs::reference::jobs#on-a-replicated-group) for 10 s more. If the
    /// future is dropped, the period may or may not be recorded.
    ///
    /// Call it after the job's last step. If the lock runs out during these retries, the work was
    /// still covered, so [`release`](Self::release) reports no loss.
    ///
    /// On a group with `confirm`, it waits for all replicas to copy the record. If one of two
    /// replicas is down, it goes on without that replica after a few seconds.
    pub async fn mark_done(&self) -> bool {
        self.record(Ok(())).await
    }

    /// Notes in the job's [history](crate::Redlock::history) that this attempt failed, with up to
    /// 128 bytes of `reason`. If the future is dropped, the note may or may not be stored.
    pub async fn mark_failed(&self, reason: impl Into<String>) {
        self.has_failure_reason.store(true, Ordering::Relaxed);
        self.record(Err(reason.into())).await;
    }

    /// Like [`mark_failed`](Self::mark_failed), and uses up the period's attempts, whatever their
    /// limit. Returns whether a quorum confirmed that. For the CLI, which knows when another
    /// attempt would repeat finished work.
    #[doc(hidden)]
    pub async fn mark_failed_finally(&self, reason: impl Into<String>) -> bool {
        self.has_failure_reason.store(true, Ordering::Relaxed);
        let reason = reason.into();
        self.write(|job, context| job.handle_final_failure(reason, context)).await
    }

    /// Records what the work returned. A reason that it gave with `mark_failed` stays.
    pub(crate) async fn record_outcome(&self, result: Result<(), String>) -> bool {
        let is_recorded = result.is_err() && self.has_failure_reason.load(Ordering::Relaxed);
        !is_recorded && self.record(result).await
    }

    async fn record(&self, result: Result<(), String>) -> bool {
        let succeeded = result.is_ok();
        let was_valid = self.is_valid();
        let recorded = self.write(|job, context| job.handle_result(result, context)).await;

        if succeeded && was_valid && !(recorded && self.is_valid()) {
            self.record_outlasted_lock.store(true, Ordering::Relaxed);
        }
        if succeeded && !recorded {
            tracing::warn!(
                key = %self.locks[0].key(),
                "too few nodes recorded the job as done: it may run again"
            );
        }
        recorded
    }

    /// Carries out the steps that follow `end_work`, and returns whether a quorum confirmed them.
    async fn write(&self, end_work: impl FnOnce(&mut Job, Context) -> Step) -> bool {
        let epoch = self.locks[0].epoch();
        let mut job = self.job.clone();

        let mut step = end_work(&mut job, context(epoch, self.remaining()));
        remember_own(epoch, &job);
        while let (Step::Send(batch), false) = (&step, epoch.is_shut_down()) {
            let replies = exchange(epoch, batch.clone()).await;
            step = job.handle_replies(&replies, context(epoch, self.remaining()));
        }

        self.met_failover.fetch_or(job.met_failover(), Ordering::Relaxed);
        step == Step::End(End::Finished { recorded: true })
    }

    fn leniency(&self) -> Leniency {
        if self.met_failover.load(Ordering::Relaxed) {
            Leniency::AnyLoss
        } else if self.record_outlasted_lock.load(Ordering::Relaxed) {
            Leniency::RunningOut
        } else {
            Leniency::None
        }
    }

    /// The period that is due, as it was given to [`once_per`](crate::LockRequest::once_per). Bytes
    /// that are not UTF-8 are replaced.
    pub fn period(&self) -> String {
        String::from_utf8_lossy(self.job.period()).into_owned()
    }

    /// The number of this attempt within the period, from 1.
    pub fn attempt(&self) -> u32 {
        self.job.attempt()
    }

    /// Whether any node can lose the period's records, because it can evict keys or keeps no
    /// append-only file. A group with `confirm` needs no such file, since its replicas have them.
    pub fn has_volatile_records(&self) -> bool {
        !volatile_nodes(self.locks[0].epoch(), None).all().is_empty()
    }

    /// The fencing token, if the request was fenced.
    pub fn fencing_token(&self) -> Option<FencingToken> {
        self.locks.first()?.fencing_token()
    }
}

impl_guard!(OnceGuard, leniency: OnceGuard::leniency);
