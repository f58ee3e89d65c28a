//! Watching work under a guard, and judging its result by the lock's fate.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::Poll;

use super::guard_trait::{Guard, any_lost, first_loss};
use crate::client::error::{AcquireError, Error};
use crate::client::{ReleaseError, WithLockError};
use crate::clock::Process;
use crate::protocol::lock::Instant;
use crate::protocol::lock::message::Explanation;
use crate::runtime::epoch::watched::{LOSS_LEAD_TIME, Lost};
use crate::runtime::lease::cause::CauseKind;

/// The guard for work that may be skipped; `None` if somebody else has the lock.
pub(crate) fn unless_held<G>(acquired: Result<G, AcquireError>) -> Result<Option<G>, Error> {
    match acquired {
        Ok(guard) => Ok(Some(guard)),
        Err(error) if error.is_contention() => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Polls the work as long as the lock is held. The guard must be new.
pub(crate) async fn watched<T>(
    guard: &impl Guard,
    work: impl Future<Output = T>,
) -> Result<T, WithLockError<T>> {
    let mut work = pin!(work);
    let mut lost = pin!(any_lost(guard.locks(), Process::HasClientTasks));
    let clock = &guard.locks()[0].epoch().clock;
    let mut valid_until = Instant::default();

    poll_fn(|cx| {
        // Also check the clock: after a suspend, this task may be polled before any timer has
        // fired.
        let reason = match lost.as_mut().poll(cx) {
            Poll::Ready(reason) => Some(reason),
            // With several keys, only the earliest deadline is compared. `lost` reports any other
            // end.
            Poll::Pending if guard.locks().len() > 1 && clock.now() < valid_until => None,
            Poll::Pending => {
                if guard.locks().len() > 1 {
                    valid_until = clock.now().after(guard.remaining());
                }
                first_loss(guard).map(|(_, reason)| reason)
            }
        };
        if let Some(reason) = reason {
            return Poll::Ready(Err(lost_to(guard, reason, None)));
        }

        work.as_mut().poll(cx).map(|output| judge(guard, output))
    })
    .await
}

/// Polls the work until the last validity that its guard has shown ends. Nobody else gets the lock
/// before then, so short work still finishes after a loss. Returns `None` if the work has not, and
/// the guard is then lost.
pub(super) async fn within_last_validity<T>(
    guard: &impl Guard,
    mut work: Pin<&mut impl Future<Output = T>>,
) -> Option<T> {
    let clock = &guard.locks()[0].epoch().clock;
    let mut deadline = last_deadline(guard);
    let mut process = Process::HasClientTasks;
    loop {
        let stop_at = deadline.before(LOSS_LEAD_TIME);
        let mut timer = pin!(clock.wake_at(stop_at, process));
        let output = poll_fn(|cx| {
            // After a pause, this task may be polled before any timer has fired.
            if clock.now() >= stop_at {
                return Poll::Ready(None);
            }
            if let Poll::Ready(output) = work.as_mut().poll(cx) {
                return Poll::Ready(Some(output));
            }
            timer.as_mut().poll(cx).map(|()| None)
        });
        if let Some(output) = output.await {
            return Some(output);
        }

        // Make the expiry final before reading the deadline again, so that no renewal undoes it.
        for lock in guard.locks() {
            lock.watched().expire_by(deadline);
        }
        let renewed = last_deadline(guard);
        if renewed <= deadline {
            return None;
        }
        deadline = renewed;
        process = Process::MayHaveForked;
    }
}

fn last_deadline(guard: &impl Guard) -> Instant {
    guard.locks().iter().map(|lock| lock.watched().last_deadline()).min().unwrap_or_default()
}

/// Checks the lock once more after the work has finished. Its last step may have outlasted the lock
/// while blocking the renewal and all timers.
pub(crate) fn judge<T>(guard: &impl Guard, output: T) -> Result<T, WithLockError<T>> {
    match first_loss(guard) {
        Some((_, reason)) => Err(lost_to(guard, reason, Some(output))),
        None => Ok(output),
    }
}

/// The error for a guard that is lost, with the cause.
pub(super) fn loss(guard: &impl Guard) -> Error {
    let reason = first_loss(guard).map_or(Lost::Expired, |(_, reason)| reason);
    Error::from(lost_to::<()>(guard, reason, None)).caused_by(loss_cause(guard))
}

/// Why a lost key of this guard was not renewed.
pub(crate) fn loss_cause(guard: &impl Guard) -> Option<Explanation> {
    let mut lost = guard.locks().iter().filter(|lock| !lock.is_valid());
    lost.find_map(|lock| lock.extension_cause()?.explanation)
}

fn lost_to<T>(guard: &impl Guard, reason: Lost, output: Option<T>) -> WithLockError<T> {
    let key = first_loss(guard).map_or(guard.locks()[0].key(), |(key, _)| key).clone();
    WithLockError::Lost { key, reason, output }
}

/// Releases the lock after the work, and combines both results.
pub(crate) async fn finish<T>(
    guard: impl Guard,
    ended: Result<T, WithLockError<T>>,
) -> Result<T, WithLockError<T>> {
    let output = ended?;
    released(release_after_work(guard).await, output)
}

/// Releases the lock as its request asked. The release of a lost lock is always awaited, so that
/// the loss is reported.
pub(crate) async fn release_after_work(guard: impl Guard) -> Result<(), ReleaseError> {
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
