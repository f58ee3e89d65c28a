//! One thread that works for a client until the client is gone.
//!
//! `tests/loom` checks every interleaving of its start and shutdown.

use std::convert::Infallible;
use std::{io, process};

use crate::sync::{oneshot, thread};

/// The thread. Dropping this ends it, and waits for its end.
#[derive(Debug)]
pub(crate) struct Worker {
    /// Dropping it tells the thread to end.
    running: Option<oneshot::Sender<Infallible>>,
    thread: Option<thread::JoinHandle<()>>,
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
        work: impl FnOnce(oneshot::Receiver<Infallible>) + Send + 'static,
    ) -> io::Result<Self> {
        let (running, over) = oneshot::channel();
        let thread = thread::Builder::new().name(name.to_owned()).spawn(move || work(over))?;
        Ok(Self { running: Some(running), thread: Some(thread), process: process::id() })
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
        // Join the thread, or the program might exit before its last releases are written.
        if !self.is_elsewhere() && thread.thread().id() != thread::current().id() {
            // Only its end matters here, not a panic.
            let _ = thread.join();
        }
    }
}
