//! Waits for releases when the caller's runtime ends, if the end of the main thread will not.
//! `main` returns only after its runtime has shut down, so that is the last chance.
//!
//! A runtime drops its tasks in no fixed order, so guards may be dropped after the
//! [`ShutdownHook`]. Each of them spawns another, which the runtime drops too. The one that follows
//! the last guard waits.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::runtime::{Handle, Id};

use super::exit::Exit;
use super::main_thread;
use super::thread::ClientThread;

/// Owns an async client's thread, and watches the runtime in which the client is used.
#[derive(Debug)]
pub(super) struct ExitGuard {
    /// `None` only while this is dropped.
    thread: Option<ClientThread>,
    own_runtime: Id,
    pub(super) exit: Arc<Exit>,
    /// Whether a runtime has a [`ShutdownHook`] of this client.
    is_watched: Arc<AtomicBool>,
}

impl ExitGuard {
    pub(super) fn new(thread: ClientThread) -> Self {
        Self {
            own_runtime: thread.handle().id(),
            exit: Exit::new(&thread),
            is_watched: Arc::default(),
            thread: Some(thread),
        }
    }

    pub(super) fn is_elsewhere(&self) -> bool {
        self.thread.as_ref().is_some_and(ClientThread::is_elsewhere)
    }

    pub(super) fn watch_callers_runtime(&self) {
        if self.is_watched.load(Ordering::SeqCst) || main_thread::will_wait_for(&self.exit) {
            return;
        }
        let runtime = match Handle::try_current() {
            Ok(runtime) => runtime,
            // The thread is ending, and may be dropping a runtime in a thread-local.
            Err(error) if error.is_thread_local_destroyed() => {
                return self.exit.handle_runtime_end();
            }
            Err(_) => return,
        };
        if runtime.id() == self.own_runtime || self.is_watched.swap(true, Ordering::SeqCst) {
            return;
        }
        let hook = ShutdownHook { exit: self.exit.clone(), is_watched: self.is_watched.clone() };
        crate::task::spawn(
            &runtime,
            Box::pin(async move {
                let hook = hook;
                hook.exit.thread_ended.cancelled().await;
            }),
        );
    }
}

impl Drop for ExitGuard {
    fn drop(&mut self) {
        main_thread::watch(&self.exit);
        self.watch_callers_runtime();
        let Some(thread) = self.thread.take() else { return };
        // Dropping the thread waits for it, which a task must not do.
        if Handle::try_current().is_ok() {
            thread.detach();
        }
    }
}

/// Lives in a task of the caller's runtime, which drops it when it shuts down.
struct ShutdownHook {
    exit: Arc<Exit>,
    is_watched: Arc<AtomicBool>,
}

impl Drop for ShutdownHook {
    fn drop(&mut self) {
        // First, so that a guard which another worker drops now either is seen below or spawns the
        // next hook.
        self.is_watched.store(false, Ordering::SeqCst);
        if !main_thread::will_wait_for(&self.exit) {
            self.exit.handle_runtime_end();
        }
    }
}
