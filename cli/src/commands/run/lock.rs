//! The kinds of lock that `run` can acquire, behind one guard type.

use std::time::{Duration, Instant};

use futures::future::select_all;
use redquorum::{
    AcquireError, CauseKind, Guard, LockGuard, LockRequest, Lost, MultiLockGuard, OnceGuard,
    OnceStart, ReadGuard, Redlock, ReleaseError, SemaphorePermit,
};

use super::args::Args;
use super::job::Job;
use crate::client::delay_wait::DelayWait;
use crate::client::errors::{WAIT_LONGER, refusal};
use crate::client::nodes::warn_about_rejected_connections;
use crate::config::duration::Wait;
use crate::exit::Failure;
use crate::output::json::Event;

/// The guard that is held while the command runs.
pub enum Lock {
    Exclusive(LockGuard),
    All(MultiLockGuard),
    Permit(SemaphorePermit),
    Shared(ReadGuard),
    Once(OnceGuard),
}

impl Lock {
    /// Acquires the kind of lock that the flags select. Returns `None` if the job has already
    /// succeeded in this period.
    pub async fn acquire(
        redlock: &Redlock,
        job: &Job<'_>,
        wait: Wait,
        began: Instant,
    ) -> Result<Option<Self>, Failure> {
        warn_about_rejected_connections(redlock);
        let delay_wait = DelayWait::new(job.args.wait);
        if job.args.hold_at_least.is_none() || job.period.is_some() || wait == Wait::No {
            return Self::request(redlock, job, wait, began, delay_wait).await;
        }
        if let Ok(lock) = Self::request(redlock, job, Wait::No, began, delay_wait).await {
            return Ok(lock);
        }
        let lock = Self::request(redlock, job, wait, began, delay_wait).await?;
        let text = "warning: this run had to wait, so another host may just have run the command; \
                    with --hold-at-least, add --nonblock to skip it instead";
        job.event(Event::WARNING, text);
        Ok(lock)
    }

    async fn request(
        redlock: &Redlock,
        job @ Job { args, config, .. }: &Job<'_>,
        wait: Wait,
        began: Instant,
        mut delay_wait: DelayWait,
    ) -> Result<Option<Self>, Failure> {
        let key = &args.key;
        let options = Options { args, wait, began };
        let wait_hint = if wait == Wait::No { "" } else { WAIT_LONGER };

        let acquired: Result<_, AcquireError> = if let Some(period) = &job.period {
            let request = options.apply(redlock.lock(key));
            match job.begin(redlock, period, request).await? {
                Ok(OnceStart::Due(guard)) => Ok(Self::Once(guard)),
                Ok(OnceStart::AlreadyDone) => return Ok(None),
                Ok(OnceStart::InProgress) => return Err(job.give_up(redlock, wait).await),
                Err(error) => Err(error),
            }
        } else if let Some(permits) = args.permits {
            options.apply(redlock.semaphore(key, permits.into()).acquire()).await.map(Self::Permit)
        } else if args.shared {
            options.apply(redlock.rw_lock(key).read()).await.map(Self::Shared)
        } else if args.writer {
            options.apply(redlock.rw_lock(key).write()).await.map(Self::Exclusive)
        } else if args.also.is_empty() {
            options.apply(redlock.lock(key)).await.map(Self::Exclusive)
        } else {
            options.apply(redlock.lock_all(args.keys())).await.map(Self::All)
        };

        match (acquired, args.permits) {
            (Ok(lock), _) => Ok(Some(lock)),
            (Err(error), _) if delay_wait.outlast(&error).await => {
                Box::pin(Self::request(redlock, job, wait, began, delay_wait)).await
            }
            (Err(error), Some(permits)) if error.is_contention() => {
                let what = format!(
                    "no permit of \"{key}\" is free: {permits} of {permits} are in use or \
                     reserved for earlier waiters{wait_hint}"
                );
                Err(Failure { what, ..Failure::from(error) }
                    .next("wait longer with --wait; `redquorum list` shows the holders"))
            }
            (Err(error), _) => Err(refusal(redlock, &config.prefix, error, began).await),
        }
    }

    pub fn locks(&self) -> &[LockGuard] {
        match self {
            Self::Exclusive(guard) => guard.locks(),
            Self::All(guard) => guard.locks(),
            Self::Permit(guard) => guard.locks(),
            Self::Shared(guard) => guard.locks(),
            Self::Once(guard) => guard.locks(),
        }
    }

    /// Returns the guard for the key `name`, or the first guard if none matches, as for a permit.
    pub fn named(&self, prefix: &str, name: &str) -> &LockGuard {
        let key = [prefix, name].concat();
        self.locks().iter().find(|lock| *lock.key() == *key).unwrap_or(&self.locks()[0])
    }

    /// Records the reason for a failed attempt in the job's history. Does nothing for other kinds
    /// of lock.
    pub async fn mark_failed(&self, reason: &str) {
        if let Self::Once(guard) = self {
            guard.mark_failed(reason).await;
        }
    }

    pub fn slot(&self) -> Option<usize> {
        if let Self::Permit(permit) = self { Some(permit.slot()) } else { None }
    }

    pub fn remaining(&self) -> Duration {
        self.locks().iter().map(LockGuard::remaining).min().unwrap_or_default()
    }

    /// Returns `reason`, followed by the cause of the last failed extension if there is one.
    pub fn with_cause(&self, reason: &str) -> String {
        let cause = self.locks().iter().find_map(LockGuard::extension_failure);
        cause.map_or_else(|| reason.to_owned(), |cause| format!("{reason}: {cause}"))
    }

    /// Whether the last extension of any key has failed for a cause of this kind.
    pub fn has_cause(&self, kind: CauseKind) -> bool {
        self.locks().iter().filter_map(LockGuard::extension_cause).any(|cause| cause.kind == kind)
    }

    pub fn is_valid(&self) -> bool {
        !self.remaining().is_zero()
    }

    pub async fn lost(&self) -> Lost {
        select_all(self.locks().iter().map(|lock| Box::pin(lock.lost()))).await.0
    }

    pub async fn release(self) -> Result<(), ReleaseError> {
        match self {
            Self::Exclusive(guard) => guard.release().await,
            Self::All(guard) => guard.release().await,
            Self::Permit(guard) => guard.release().await,
            Self::Shared(guard) => guard.release().await,
            Self::Once(guard) => guard.release().await,
        }
    }
}

/// The settings that all kinds of request share.
struct Options<'a> {
    args: &'a Args,
    wait: Wait,
    began: Instant,
}

impl Options<'_> {
    fn apply<G>(&self, request: LockRequest<G>) -> LockRequest<G> {
        let Args { fenced, shared, hold_at_least, .. } = self.args;
        let request =
            self.wait.of(request, self.began).hold_at_least(hold_at_least.unwrap_or_default());
        let request = if *fenced { request.fenced() } else { request };
        if *shared { request } else { request.metadata(self.args.identity()) }
    }
}
