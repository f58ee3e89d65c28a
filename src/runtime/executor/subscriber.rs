//! Passes the caller's `tracing` subscriber to the client's thread, which would miss one that is
//! set for a thread or task.
//!
//! A global subscriber takes precedence. While any thread has one of its own, `Span::current()`
//! finds nothing inside a formatter, on all threads, so the application's own log lines would lose
//! their spans.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tracing::Dispatch;
use tracing::dispatcher::{self, WeakDispatch};
use tracing::subscriber::NoSubscriber;

use crate::sync::Mutex;

/// The first subscriber under which the client was built or used. Once that has been dropped, the
/// next caller's follows.
#[derive(Debug, Default)]
pub(super) struct CallersSubscriber {
    is_known: AtomicBool,
    dispatch: Mutex<Option<WeakDispatch>>,
}

impl CallersSubscriber {
    /// Adopts the calling thread's subscriber, unless one is known.
    pub(super) fn adopt(&self) {
        if self.is_known.load(Ordering::Relaxed) {
            return;
        }
        dispatcher::get_default(|current| {
            // Setting even an empty subscriber would make `tracing` stop forwarding events to
            // `log`.
            if !current.is::<NoSubscriber>() {
                let mut dispatch = self.dispatch.lock();
                *dispatch = Some(current.downgrade());
                self.is_known.store(true, Ordering::Relaxed);
            }
        });
    }

    /// Polls `task` under the subscriber, unless there is a global one.
    pub(super) async fn scope(self: Arc<Self>, task: impl Future<Output = ()>) {
        let mut task = pin!(task);
        poll_fn(|cx| {
            let _default = self.current().map(|subscriber| dispatcher::set_default(&subscriber));
            task.as_mut().poll(cx)
        })
        .await;
    }

    /// The subscriber to set on the client's thread, which must be the caller.
    fn current(&self) -> Option<Dispatch> {
        let has_global = dispatcher::get_default(|global| !global.is::<NoSubscriber>());
        if has_global {
            return None;
        }
        let dispatch = self.dispatch.lock();
        let current = dispatch.as_ref()?.upgrade();
        if current.is_none() {
            self.is_known.store(false, Ordering::Relaxed);
        }
        current
    }
}
