//! Dropping spawned work when the last validity of its lock, or of an enclosing one, has ended.
//!
//! Nobody else gets a lock before then, so short work still finishes after a loss.

use std::future::{pending, poll_fn};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::select_all;

use super::guard::LockGuard;
use super::guard::enclosing::HeldLocks;
use super::work::loss;
use crate::client::error::Error;
use crate::clock::Process;
use crate::protocol::lock::Instant;
use crate::runtime::epoch::watched::LOSS_LEAD_TIME;

/// Polls the work for as long as nobody else can get any of its locks. The error names the lock
/// that has ended first.
pub(super) async fn while_exclusive<T>(
    locks: &[LockGuard],
    work: Pin<&mut impl Future<Output = T>>,
) -> Result<T, Error> {
    let enclosing = locks[0].enclosing_guards();
    let mut enclosing_loss = (!enclosing.is_empty()).then(|| Box::pin(first_to_end(enclosing)));
    let mut work = pin!(within_last_validity(locks, Process::HasClientTasks, work));
    let mut watch = CutOffWatch { locks, is_suspended: false };

    poll_fn(|cx| {
        if let Some(Poll::Ready(level)) = enclosing_loss.as_mut().map(|end| end.as_mut().poll(cx)) {
            // The work of the guards outside the lost one goes on, and gets the error.
            watch.cut_off(&enclosing[level + 1..]);
            return Poll::Ready(Err(loss(enclosing[level].held_locks())));
        }
        watch.poll(work.as_mut(), cx).map(|output| output.ok_or_else(|| loss(locks)))
    })
    .await
}

/// The position of the first guard whose last validity ends. Each has its own client's clock.
async fn first_to_end(guards: &[Arc<dyn HeldLocks>]) -> usize {
    let ends = guards.iter().map(|guard| {
        Box::pin(async {
            let endless = pin!(pending::<()>());
            within_last_validity(guard.held_locks(), Process::MayHaveForked, endless).await
        })
    });
    let (_, position, _) = select_all(ends).await;
    position
}

/// Polls the work until the last validity that these locks have shown ends. Returns `None` if the
/// work has not, and a lock is then lost.
async fn within_last_validity<T>(
    locks: &[LockGuard],
    mut process: Process,
    mut work: Pin<&mut impl Future<Output = T>>,
) -> Option<T> {
    let clock = &locks[0].epoch().clock;
    let mut deadline = last_deadline(locks);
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
        for lock in locks {
            lock.watched().expire_by(deadline);
        }
        let renewed = last_deadline(locks);
        if renewed <= deadline {
            return None;
        }
        deadline = renewed;
        process = Process::MayHaveForked;
    }
}

fn last_deadline(locks: &[LockGuard]) -> Instant {
    locks.iter().map(|lock| lock.watched().last_deadline()).min().unwrap_or_default()
}

/// Work that is dropped at an `await` may have a write on its way, so its locks are left to expire,
/// as after a crash. Work that panics is dropped within its poll, and frees them.
struct CutOffWatch<'a> {
    locks: &'a [LockGuard],
    is_suspended: bool,
}

impl CutOffWatch<'_> {
    fn poll<F: Future>(&mut self, work: Pin<&mut F>, cx: &mut Context<'_>) -> Poll<F::Output> {
        self.is_suspended = false;
        let poll = work.poll(cx);
        self.is_suspended = poll.is_pending();
        poll
    }

    /// If the work is at an `await`, leaves its own locks and those of `enclosing` to expire.
    fn cut_off(&mut self, enclosing: &[Arc<dyn HeldLocks>]) {
        if std::mem::take(&mut self.is_suspended) {
            let enclosing = enclosing.iter().flat_map(|guard| guard.held_locks());
            self.locks.iter().chain(enclosing).for_each(|lock| lock.watched().note_cut_off());
        }
    }
}

/// The work's runtime has ended.
impl Drop for CutOffWatch<'_> {
    fn drop(&mut self) {
        self.cut_off(self.locks[0].enclosing_guards());
    }
}
