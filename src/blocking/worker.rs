//! One thread that works for a client until the client is gone.
//!
//! Knows threads, and nothing of futures. `tests/loom` tries every order of its steps.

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
    /// Starts a thread that does this work. The receiver is ready, without a value, when the work has to end.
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

    /// The same as a forked process has it: a fork itself needs unsafe code.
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
        // A program may end right after this, and its last releases would not have been written.
        if !self.is_elsewhere() && thread.thread().id() != thread::current().id() {
            // Only its end matters here, not a panic.
            let _ = thread.join();
        }
    }
}
