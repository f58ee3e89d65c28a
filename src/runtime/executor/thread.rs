//! A client's own thread, with a Tokio runtime that runs nothing of the application.

use std::cell::Cell;
use std::convert::Infallible;
use std::io;
use std::time::{Duration, Instant};

use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use super::worker::Worker;

pub(crate) const THREAD_NAME: &str = "redquorum";

/// How long the tasks of a dropped client may keep running. Longer than a connection waits for its
/// last replies.
pub(crate) const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// Poll interval for the end of the tasks.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Task polls between two checks of the sockets. Tokio's default of 61 suits small tasks, but one
/// poll here serves all nodes.
const EVENT_INTERVAL: u32 = 8;

thread_local! {
    static IS_CLIENT_THREAD: Cell<bool> = const { Cell::new(false) };
}

/// The current Tokio runtime, unless it is a client's own. An executor that runs a task inside
/// `wake` can bring the application's code onto a client's thread.
pub(crate) fn applications_runtime() -> Option<Handle> {
    if IS_CLIENT_THREAD.get() { None } else { Handle::try_current().ok() }
}

/// The thread. Dropping this waits until its tasks have ended, for up to [`SHUTDOWN_TIMEOUT`].
#[derive(Debug)]
pub(crate) struct ClientThread {
    handle: Handle,
    ended: CancellationToken,
    worker: Worker,
}

// Guards refer to the thread, and must stay unwind-safe. Its join handle and channel are used only
// when it is dropped.
impl std::panic::UnwindSafe for ClientThread {}
impl std::panic::RefUnwindSafe for ClientThread {}

impl ClientThread {
    /// Starts the thread.
    ///
    /// # Errors
    ///
    /// The operating system refused the thread, or the file descriptors of the I/O driver.
    pub(crate) fn start() -> io::Result<Self> {
        let mut builder = Builder::new_current_thread();
        let runtime =
            builder.enable_all().event_interval(EVENT_INTERVAL).thread_name(THREAD_NAME).build()?;
        let handle = runtime.handle().clone();
        let runtime = Detached(Some(runtime));
        let ended = CancellationToken::new();
        let running = ended.clone().drop_guard();
        let worker = Worker::start(THREAD_NAME, SHUTDOWN_TIMEOUT, move |over| {
            let _running = running;
            serve(runtime, over);
        })?;
        Ok(Self { handle, ended, worker })
    }

    pub(crate) fn handle(&self) -> &Handle {
        &self.handle
    }

    /// Cancelled when the thread has done its last work.
    pub(super) fn ended(&self) -> &CancellationToken {
        &self.ended
    }

    /// Whether this is a forked process, which lacks the thread.
    pub(crate) fn is_elsewhere(&self) -> bool {
        self.worker.is_elsewhere()
    }

    /// Tells the thread to end with its tasks, without waiting for that.
    pub(super) fn detach(self) {
        self.worker.detach();
    }

    /// Simulates the thread as a forked child sees it.
    #[cfg(all(test, feature = "blocking"))]
    pub(crate) fn forked(self) -> Self {
        Self { worker: self.worker.forked(), ..self }
    }
}

/// A runtime whose drop waits for nothing. Tokio's own drop would wait for a name lookup, which may
/// take minutes, and would panic inside the caller's task if the thread cannot be started.
struct Detached(Option<Runtime>);

impl Drop for Detached {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

/// Runs the tasks of a client until it is gone, and they have ended.
fn serve(runtime: Detached, over: oneshot::Receiver<Infallible>) {
    let Some(runtime) = &runtime.0 else { return };
    IS_CLIENT_THREAD.set(true);
    runtime.block_on(async {
        // Nothing is ever sent: it ends when the sender is dropped.
        let _ = over.await;
        let tasks = runtime.metrics();
        let until = Instant::now() + SHUTDOWN_TIMEOUT;
        while tasks.num_alive_tasks() > 0 && Instant::now() < until {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clients_runtime_is_not_the_applications() {
        let thread = ClientThread::start().expect("a thread");
        let found =
            futures::executor::block_on(thread.handle.spawn(async { applications_runtime() }));
        assert!(found.expect("the task ends").is_none());
    }

    #[test]
    fn dropping_the_thread_waits_for_its_tasks_only_until_a_timeout() {
        let thread = ClientThread::start().expect("a thread");
        thread.handle.spawn(std::future::pending::<()>());
        let before = Instant::now();
        drop(thread);
        assert!(before.elapsed() >= SHUTDOWN_TIMEOUT);
    }

    #[test]
    fn a_forked_process_does_not_wait_for_the_thread() {
        let (dropped, was_dropped) = std::sync::mpsc::channel();
        let (report, outcome) = std::sync::mpsc::channel();
        let work = move |_| {
            report.send(was_dropped.recv_timeout(Duration::from_secs(60))).expect("a receiver")
        };
        drop(Worker::start(THREAD_NAME, Duration::MAX, work).expect("a thread").forked());
        assert_eq!((dropped.send(()), outcome.recv()), (Ok(()), Ok(Ok(()))));
    }
}
