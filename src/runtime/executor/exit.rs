//! Gets a client's last releases to the nodes before the program ends.
//!
//! A process does not wait for the client's thread, and a drop inside a task must not either. But `main` returns only after its
//! runtime has shut down, so that shutdown does the waiting. Without a runtime, the last drop does. What is in a `static`
//! is never dropped, so the end of the main thread waits too.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::task::{Context, Wake, Waker};
use std::time::{Duration, Instant};
use std::{process, thread};

use tokio::runtime::{Handle, Id};
use tokio::time::Sleep;
use tokio_util::sync::CancellationToken;

use super::main_thread;
use super::thread::{ClientThread, POLL_INTERVAL, SHUTDOWN_TIMEOUT};
use crate::node::redis::LINGER;
use crate::runtime::shared::Shared;

/// Warns once that locks are left to their TTL because the client was not closed.
#[derive(Clone, Debug, Default)]
pub(crate) struct Leftovers(Arc<AtomicBool>);

impl Leftovers {
    pub(crate) fn warn(&self, cause: &str) {
        // Log nothing while unwinding: a subscriber that panics then would abort the process.
        if !thread::panicking() && !self.0.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                "{cause}, so they may stay until their TTL ends: release the guards and call `close` before the program exits"
            );
        }
    }
}

/// Owns an async client's thread.
#[derive(Debug)]
pub(super) struct ExitGuard {
    /// `None` only while this is dropped.
    thread: Option<ClientThread>,
    pub(super) exit: Arc<Exit>,
}

/// What the end of a runtime or of the main thread needs to know of a client. It does not keep the client alive.
#[derive(Debug)]
pub(super) struct Exit {
    process: u32,
    own_runtime: Id,
    thread_ended: CancellationToken,
    epochs: Mutex<Vec<Weak<Shared>>>,
    /// Whether a runtime has a [`Sentinel`] of this client.
    is_watched: AtomicBool,
    /// Whether the main thread waits for this client when it ends.
    is_known_to_main: AtomicBool,
}

impl ExitGuard {
    pub(super) fn new(thread: ClientThread) -> Self {
        Self { exit: Exit::new(&thread), thread: Some(thread) }
    }

    pub(super) fn is_elsewhere(&self) -> bool {
        self.thread.as_ref().is_some_and(ClientThread::is_elsewhere)
    }

    pub(super) fn watch_callers_runtime(&self) {
        let exit = &self.exit;
        if exit.is_watched.load(Ordering::SeqCst) {
            return;
        }
        let Ok(runtime) = Handle::try_current() else { return };
        if runtime.id() == exit.own_runtime || exit.is_watched.swap(true, Ordering::SeqCst) {
            return;
        }
        let is_spawned = Arc::new(AtomicBool::new(false));
        let sentinel = Sentinel { exit: exit.clone(), is_spawned: is_spawned.clone() };
        crate::task::spawn(
            &runtime,
            Box::pin(async move {
                let sentinel = sentinel;
                sentinel.exit.thread_ended.cancelled().await;
            }),
        );
        is_spawned.store(true, Ordering::SeqCst);
    }
}

impl Drop for ExitGuard {
    fn drop(&mut self) {
        self.watch_callers_runtime();
        let Some(thread) = self.thread.take() else { return };
        // Otherwise dropping the thread waits for it.
        if self.exit.is_watched.load(Ordering::SeqCst) {
            thread.detach();
        }
    }
}

impl Exit {
    pub(super) fn new(thread: &ClientThread) -> Arc<Self> {
        Arc::new(Self {
            process: process::id(),
            own_runtime: thread.handle().id(),
            thread_ended: thread.ended().clone(),
            epochs: Mutex::default(),
            is_watched: AtomicBool::new(false),
            is_known_to_main: AtomicBool::new(false),
        })
    }

    pub(super) fn register(&self, epoch: &Arc<Shared>) {
        let mut epochs = self.epochs.lock().unwrap_or_else(PoisonError::into_inner);
        epochs.retain(|earlier| earlier.strong_count() > 0);
        epochs.push(Arc::downgrade(epoch));
    }

    /// If the caller is the main thread, makes its end wait for this client.
    pub(super) fn watch_main_thread(self: &Arc<Self>) {
        if !self.is_known_to_main.load(Ordering::Relaxed) && main_thread::wait_at_end(self) {
            self.is_known_to_main.store(true, Ordering::Relaxed);
        }
    }

    /// Whether the client's thread runs in this process.
    pub(super) fn is_running(&self) -> bool {
        self.process == process::id() && !self.thread_ended.is_cancelled()
    }

    fn epochs(&self) -> Vec<Arc<Shared>> {
        self.epochs.lock().unwrap_or_else(PoisonError::into_inner).iter().filter_map(Weak::upgrade).collect()
    }

    /// Blocks until the nodes have replied to the releases of all dropped guards, for a limited time. The warning names what
    /// has `ended`.
    pub(super) fn wait_for_releases(&self, ended: &str) {
        let started = Instant::now();
        while !self.thread_ended.is_cancelled() {
            let epochs = self.epochs();
            // The thread of a dropped client ends once it has the replies.
            let limit = if epochs.is_empty() { SHUTDOWN_TIMEOUT } else { LINGER };
            let has_released = !epochs.is_empty() && epochs.iter().all(|epoch| epoch.has_sent_releases());
            if has_released || started.elapsed() >= limit {
                break;
            }
            thread::sleep(POLL_INTERVAL);
        }
        for epoch in self.epochs().iter().filter(|epoch| !epoch.closes()) {
            if epoch.holds_valid_locks() {
                epoch.leftovers.warn(&format!("{ended} has ended while locks are held"));
            } else if started.elapsed() >= LINGER && !epoch.is_quorum_idle() {
                epoch
                    .leftovers
                    .warn(&format!("{ended} has ended before the release of some locks was confirmed"));
            }
        }
        self.is_watched.store(false, Ordering::SeqCst);
    }
}

/// Lives in a task of the caller's runtime, which drops it when it shuts down.
struct Sentinel {
    exit: Arc<Exit>,
    /// False if the runtime was already shutting down, and refused the task.
    is_spawned: Arc<AtomicBool>,
}

impl Drop for Sentinel {
    fn drop(&mut self) {
        let exit = &self.exit;
        if !exit.is_running() {
            return;
        }
        if !self.is_spawned.load(Ordering::SeqCst) {
            return exit.is_watched.store(false, Ordering::SeqCst);
        }
        // Tasks that the runtime has yet to drop may own guards.
        let has_leases = exit.epochs().iter().any(|epoch| epoch.leases.load(Ordering::SeqCst) > 0);
        if !has_leases || !AfterTasks::schedule(exit) {
            exit.wait_for_releases("a runtime");
        }
    }
}

/// Waits for the releases once a runtime has dropped all its tasks. It drops them in no fixed order, but stops its timers only
/// afterwards, and then wakes whoever sleeps on one.
struct AfterTasks {
    exit: Arc<Exit>,
    /// The timer owns this waker until it fires, which ends the cycle.
    timer: Mutex<Option<Pin<Box<Sleep>>>>,
}

impl AfterTasks {
    /// Returns false if the runtime has no timers. Tokio offers no query for that, and panics.
    fn schedule(exit: &Arc<Exit>) -> bool {
        let after = Arc::new(Self { exit: exit.clone(), timer: Mutex::default() });
        let set_timer = || {
            let mut timer = Box::pin(tokio::time::sleep(Duration::from_secs(86_400)));
            let waker = Waker::from(after.clone());
            let polled =
                Pin::new(&mut tokio::task::unconstrained(&mut timer)).poll(&mut Context::from_waker(&waker));
            *after.timer.lock().unwrap_or_else(PoisonError::into_inner) = Some(timer);
            polled.is_pending()
        };
        catch_unwind(AssertUnwindSafe(set_timer)).unwrap_or(false)
    }
}

impl Wake for AfterTasks {
    fn wake(self: Arc<Self>) {
        self.exit.wait_for_releases("a runtime");
    }
}
