//! Watching work under a guard, and judging its result by the lock's fate.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

use super::guard::{LockGuard, any_lost};
use super::guard_trait::{Guard, first_loss};
use super::scope::Scope;
use crate::client::error::{AcquireError, Error};
use crate::client::{ReleaseError, WithLockError};
use crate::clock::Process;
use crate::config::InvalidRequest;
use crate::protocol::lock::Instant;
use crate::protocol::lock::message::Explanation;
use crate::runtime::epoch::watched::Lost;
use crate::runtime::lease::cause::CauseKind;

/// The guard for work that may be skipped; `None` if somebody else has the lock.
pub(crate) fn unless_held<G>(acquired: Result<G, AcquireError>) -> Result<Option<G>, Error> {
    match acquired {
        Ok(guard) => Ok(Some(guard)),
        Err(error) if error.is_contention() => Ok(None),
        Err(AcquireError::Invalid(InvalidRequest::HeldByOwnWork { .. })) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Polls the work as long as the lock is held. The guard must be new.
pub(crate) async fn watched<T>(
    guard: &Arc<impl Guard>,
    work: impl Future<Output = T>,
) -> Result<T, WithLockError<T>> {
    let mut scope = Scope::new(guard.clone());
    let mut work = pin!(work);
    let locks = guard.locks();
    let mut lost = pin!(any_lost(locks, Process::HasClientTasks));
    let clock = &locks[0].epoch().clock;
    let mut valid_until = Instant::default();

    poll_fn(|cx| {
        // Also check the clock: after a suspend, this task may be polled before any timer has
        // fired.
        let reason = match lost.as_mut().poll(cx) {
            Poll::Ready(reason) => Some(reason),
            // With several keys, only the earliest deadline is compared. `lost` reports any other
            // end.
            Poll::Pending if locks.len() > 1 && clock.now() < valid_until => None,
            Poll::Pending => {
                if locks.len() > 1 {
                    valid_until = clock.now().after(guard.remaining());
                }
                first_loss(locks).map(|(_, reason)| reason)
            }
        };
        if let Some(reason) = reason {
            return Poll::Ready(Err(lost_to(locks, reason, None)));
        }

        scope.enter(|| work.as_mut().poll(cx)).map(|output| judge(locks, output))
    })
    .await
}

/// Checks the lock once more after the work has finished. Its last step may have outlasted the lock
/// while blocking the renewal and all timers.
pub(crate) fn judge<T>(locks: &[LockGuard], output: T) -> Result<T, WithLockError<T>> {
    match first_loss(locks) {
        Some((_, reason)) => Err(lost_to(locks, reason, Some(output))),
        None => Ok(output),
    }
}

/// The error for a guard that is lost, with the cause.
pub(super) fn loss(locks: &[LockGuard]) -> Error {
    let reason = first_loss(locks).map_or(Lost::Expired, |(_, reason)| reason);
    Error::from(lost_to::<()>(locks, reason, None)).caused_by(loss_cause(locks))
}

/// Why a lost key of this guard was not renewed.
pub(crate) fn loss_cause(locks: &[LockGuard]) -> Option<Explanation> {
    let mut lost = locks.iter().filter(|lock| lock.lost_now().is_some());
    lost.find_map(|lock| lock.extension_cause()?.explanation)
}

fn lost_to<T>(locks: &[LockGuard], reason: Lost, output: Option<T>) -> WithLockError<T> {
    let key = first_loss(locks).map_or(locks[0].key(), |(key, _)| key).clone();
    WithLockError::Lost { key, reason, output }
}

/// Releases the lock after the work, and combines both results.
pub(crate) async fn finish<T>(
    guard: Arc<impl Guard>,
    ended: Result<T, WithLockError<T>>,
) -> Result<T, WithLockError<T>> {
    let output = ended?;
    // Otherwise inner work or a clone has the guard, and the last of them releases the lock.
    let Some(guard) = Arc::into_inner(guard) else { return Ok(output) };
    released(release_after_work(guard).await, output)
}

/// Releases the lock as its request asked. The release of a lost lock is always awaited, so that
/// the loss is reported.
pub(crate) async fn release_after_work(guard: impl Guard) -> Result<(), ReleaseError> {
    if guard.locks()[0].watched().is_cut_off() {
        // Inner work may have a write on its way. The guard's drop leaves the lock to expire.
        return Ok(());
    }
    if guard.locks()[0].releases_in_background() && guard.is_valid() {
        for lock in guard.locks() {
            lock.queue_release().await;
        }
        return Ok(());
    }
    guard.release().await
}

/// Combines the output of work that ended in time with the result of the release. The release may
/// be the first to reveal that the nodes lost the lock after its last extension, which is an error.
/// Other failures are only logged.
pub(crate) fn released<T>(
    release: Result<(), ReleaseError>,
    output: T,
) -> Result<T, WithLockError<T>> {
    let Err(error) = release else { return Ok(output) };
    if error.report().cause_kind() == CauseKind::RanOut {
        // That was after the work, as while a job's success was being recorded.
        return Ok(output);
    }

    let (key, reason) = match error {
        ReleaseError::TakenOver { key, .. } => (key, Lost::TakenOver),
        ReleaseError::Expired { key, .. } => (key, Lost::Forgotten),
        ReleaseError::Closed { .. } | ReleaseError::Unconfirmed { .. } => {
            tracing::warn!(
                error = format!("{error:#}"),
                "the work under a lock is done, but no quorum has confirmed its release: it may \
                 stay held until it expires"
            );
            return Ok(output);
        }
    };
    tracing::warn!(%key, why = %reason, "lock lost before its work had ended");
    Err(WithLockError::Lost { key, reason, output: Some(output) })
}
