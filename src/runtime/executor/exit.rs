//! The waits that get a client's last releases to the nodes, since a process does not wait for the
//! client's thread.
//!
//! This file knows how long to wait. [`main_thread`](super::main_thread) and
//! [`callers_runtime`](super::callers_runtime) know when.

use std::fmt::Debug;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant};
use std::{process, thread};

use tokio_util::sync::CancellationToken;

use super::thread::{ClientThread, POLL_INTERVAL, SHUTDOWN_TIMEOUT};
use crate::node::redis::LINGER;
use crate::sync::Mutex;

/// The releases of one epoch's dropped guards.
pub(in crate::runtime) trait Releases: Debug + Send + Sync {
    /// Whether the client and all guards of the epoch are gone. Its tasks may still wait for
    /// replies.
    fn is_dropped(&self) -> bool;

    /// Whether those tasks are gone too.
    fn has_ended(&self) -> bool;

    /// Whether a guard or a request has yet to be dropped.
    fn are_more_to_come(&self) -> bool;

    /// Whether each node has replied or is away. Also true once the epoch is dropped.
    fn have_reached_all(&self) -> bool;

    /// Whether a quorum has replied, or no reply is outstanding.
    fn have_reached_quorum(&self) -> bool;

    /// Warns if the program's end leaves locks behind.
    fn warn_of_leftovers(&self);
}

/// What the end of a runtime or of the main thread needs to know of a client. It does not keep the
/// client alive.
#[derive(Debug)]
pub(super) struct Exit {
    process: u32,
    pub(super) thread_ended: CancellationToken,
    epochs: Mutex<Vec<Arc<dyn Releases>>>,
    /// Whether the main thread has used this client, and has not ended.
    pub(super) is_known_to_main: AtomicBool,
}

impl Exit {
    pub(super) fn new(thread: &ClientThread) -> Arc<Self> {
        Arc::new(Self {
            process: process::id(),
            thread_ended: thread.ended().clone(),
            epochs: Mutex::default(),
            is_known_to_main: AtomicBool::new(false),
        })
    }

    pub(super) fn register(&self, epoch: Arc<dyn Releases>) {
        let mut epochs = self.epochs.lock();
        epochs.retain(|earlier| !earlier.has_ended());
        epochs.push(epoch);
    }

    /// Whether the client's thread runs in this process.
    pub(super) fn is_running(&self) -> bool {
        self.process == process::id() && !self.thread_ended.is_cancelled()
    }

    /// Waits for all nodes, and warns of what is left.
    pub(super) fn handle_program_end(&self) {
        let epochs = self.epochs();
        if epochs.iter().all(|epoch| epoch.is_dropped()) {
            // The thread of a dropped client ends once it has the replies, and warns by itself.
            self.wait_until(SHUTDOWN_TIMEOUT, || false);
        } else {
            self.wait_until(LINGER, || epochs.iter().all(|epoch| epoch.have_reached_all()));
            epochs.iter().for_each(|epoch| epoch.warn_of_leftovers());
        }
    }

    /// Waits for a quorum, unless the client is still in use. The program may go on, so a hung
    /// minority must not delay this, and there is nothing to warn of.
    pub(super) fn handle_runtime_end(&self) {
        if !self.is_running() {
            return;
        }
        let epochs = self.epochs();
        if !epochs.iter().any(|epoch| epoch.are_more_to_come()) {
            self.wait_until(LINGER, || epochs.iter().all(|epoch| epoch.have_reached_quorum()));
        }
    }

    fn epochs(&self) -> Vec<Arc<dyn Releases>> {
        self.epochs.lock().clone()
    }

    fn wait_until(&self, limit: Duration, is_done: impl Fn() -> bool) {
        let started = Instant::now();
        while !self.thread_ended.is_cancelled() && !is_done() && started.elapsed() < limit {
            thread::sleep(POLL_INTERVAL);
        }
    }
}
