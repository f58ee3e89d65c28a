//! One thread that works for a client until the client is gone.
//!
//! `tests/loom` checks every interleaving of its start and shutdown.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{io, process};

use crate::sync::{Condvar, Mutex, oneshot, thread};

/// The thread. Dropping this ends it, and waits for its end, for a limited time.
#[derive(Debug)]
pub(crate) struct Worker {
    /// Dropping it tells the thread to end.
    running: Option<oneshot::Sender<Infallible>>,
    thread: Option<thread::JoinHandle<()>>,
    end: Arc<End>,
    /// How long a drop waits. The work may be blocked in the application's code, such as a log
    /// writer.
    timeout: Duration,
    /// The process that the thread belongs to: a fork copies everything but threads.
    process: u32,
}

impl Worker {
    /// Runs `work` on a new thread. The receiver resolves, with an error, when the work must stop.
    ///
    /// # Errors
    ///
    /// The operating system refused the thread.
    pub(crate) fn start(
        name: &str,
        timeout: Duration,
        work: impl FnOnce(oneshot::Receiver<Infallible>) + Send + 'static,
    ) -> io::Result<Self> {
        let (running, over) = oneshot::channel();
        let end = Arc::<End>::default();
        let ending = EndOnDrop(end.clone());
        let thread = thread::Builder::new().name(name.to_owned()).spawn(move || {
            let _ending = ending;
            work(over);
        })?;
        Ok(Self {
            running: Some(running),
            thread: Some(thread),
            end,
            timeout,
            process: process::id(),
        })
    }

    /// Whether this is a forked process, which lacks the thread.
    pub(crate) fn is_elsewhere(&self) -> bool {
        self.process != process::id()
    }

    /// Tells the thread to end, without waiting for it.
    pub(crate) fn detach(mut self) {
        self.thread = None;
    }

    /// Simulates the worker as a forked child sees it. A real fork would need unsafe code.
    #[cfg(test)]
    pub(crate) fn forked(mut self) -> Self {
        self.process = self.process.wrapping_add(1);
        self
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.running = None;
        let Some(thread) = self.thread.take() else { return };
        if self.is_elsewhere() || thread.thread().id() == thread::current().id() {
            return;
        }
        // Wait, or the program might exit before the last releases are written.
        if self.end.wait(self.timeout) {
            // Only its end matters here, not a panic.
            let _ = thread.join();
        }
    }
}

/// The end of the work. Unlike a join, the wait for it can time out.
#[derive(Debug, Default)]
struct End {
    has_come: Mutex<bool>,
    changed: Condvar,
}

impl End {
    /// Returns whether the work has ended within `timeout`.
    fn wait(&self, timeout: Duration) -> bool {
        let started = Instant::now();
        let mut has_come = self.has_come.lock();
        while !*has_come && let Some(left) = timeout.checked_sub(started.elapsed()) {
            has_come = self.changed.wait(has_come, Some(left));
        }
        *has_come
    }
}

/// Signals the end, also if the work panics.
struct EndOnDrop(Arc<End>);

impl Drop for EndOnDrop {
    fn drop(&mut self) {
        *self.0.has_come.lock() = true;
        self.0.changed.notify_one();
    }
}
