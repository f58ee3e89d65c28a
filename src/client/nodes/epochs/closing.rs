//! The two halves of `close`.
//!
//! In the first half of its deadline, work under one of the client's locks still gets further
//! locks, or it would stop with some of its steps done. In the second half nobody does, so work
//! that takes lock after lock stops between two of them, and its last one still has time to finish.

use std::collections::HashSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::join_all;

use super::{Epochs, Pauses, RunningEpoch, lock_names};
use crate::protocol::lock::Instant;
use crate::protocol::lock::message::Key;
use crate::sync::Mutex;

/// `close` names the guards that it still waits for after this time. The work of an ordinary
/// shutdown has ended by then.
const NAME_GUARDS_AFTER: Duration = Duration::from_secs(5);

/// How far a client has got with closing.
#[derive(Default)]
pub(super) struct Closing {
    has_begun: AtomicBool,
    /// The outer locks of the work that was refused a lock.
    refused_work: Mutex<HashSet<Key>>,
}

impl Epochs {
    pub(crate) fn close_has_begun(&self) -> bool {
        self.closing.has_begun.load(Ordering::SeqCst)
    }

    /// Whether `close` has begun, or the client's tasks have ended.
    pub(crate) fn is_closing(&self) -> bool {
        // A change of nodes cancels this token too, but only once its epoch is an earlier one.
        self.in_use.read().present.epoch.wake_waiters.is_cancelled()
    }

    /// Resolves once the client [is closing](Self::is_closing).
    pub(crate) async fn closing(&self) {
        while !self.is_closing() {
            let signal = self.present().epoch.wake_waiters.clone();
            signal.cancelled().await;
        }
    }

    /// Closes all epochs. Returns whether nothing was left open, and no work was refused a lock.
    pub(crate) async fn close(&self, deadline: Duration) -> bool {
        let now = self.clock().now();
        let epochs = {
            // Under the lock, so that a concurrent change either precedes this or sees it.
            let in_use = self.in_use.read();
            self.closing.has_begun.store(true, Ordering::SeqCst);
            in_use.all()
        };
        epochs.iter().for_each(|running| running.epoch.wake_requests());

        let warning = async {
            if !deadline.is_zero() {
                self.clock().sleep_until(now.after(deadline.min(NAME_GUARDS_AFTER))).await;
                self.name_open_guards();
            }
            std::future::pending::<Infallible>().await
        };
        let ending = async {
            self.until_work_has_ended(&epochs, now.after(deadline / 2)).await;
            self.present().epoch.closing.cancel();

            let ends = epochs.iter().map(|running| running.end(now.after(deadline)));
            let are_idle = join_all(ends).await.into_iter().all(|is_idle| is_idle);
            are_idle && self.closing.refused_work.lock().is_empty()
        };
        tokio::select! {
            biased;
            never = warning => match never {},
            is_clean = ending => is_clean,
        }
    }

    /// Records that the work under the lock `outer` was refused the lock `inner`. It warns once for
    /// each outer lock, since the work may ask again in a loop.
    pub(crate) fn note_refused_work(&self, outer: Key, inner: &Key) {
        let is_first = self.closing.refused_work.lock().insert(outer.clone());
        if is_first {
            tracing::warn!(
                key = %outer, inner_key = %inner,
                "running work was refused a lock, because `close` has used half of its time: allow \
                 twice your longest work, and let long work stop once the client `is_closing`"
            );
        }
    }

    /// Waits until no epoch has a lock or a request, since work under a lock of an earlier epoch
    /// asks the present one.
    async fn until_work_has_ended(&self, epochs: &[Arc<RunningEpoch>], until: Instant) {
        let has_work = |running: &Arc<RunningEpoch>| {
            running.epoch.open_work.leases.load(Ordering::SeqCst) > 0 && !running.epoch.has_ended()
        };
        let mut pauses = Pauses::new();
        while epochs.iter().any(has_work) && self.clock().now() < until {
            pauses.next(self.clock()).await;
        }
    }

    fn name_open_guards(&self) {
        let keys = self.present().epoch.open_work.guarded_keys();
        if keys.is_empty() {
            return;
        }

        tracing::warn!(
            locks = %lock_names(&keys),
            count = keys.len(),
            "`close` is waiting for locks that are still in use: unless their work is about to \
             end, drop their guards before you call it"
        );
    }
}
