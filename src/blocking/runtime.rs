//! The hidden runtime of a blocking client: one thread for all work in the background.
//!
//! The caller's thread polls the caller's future and sleeps between polls, while node tasks, timers and renewal run on
//! the hidden thread. Unlike Tokio's `block_on`, this also works on a thread that is already inside a runtime.

use std::convert::Infallible;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use tokio::runtime::{self, Handle};
use tokio::sync::oneshot;

use super::signal::Signal;
use super::worker::Worker;

const THREAD_NAME: &str = "redquorum";

/// How long the tasks of a dropped client may keep running. Longer than a connection waits for its last replies.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// Poll interval for the end of the tasks.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The runtime of one client, and its thread. Shared by clones and guards: dropping the last of them ends it.
#[derive(Debug)]
pub(super) struct Runtime {
    handle: Handle,
    worker: Worker,
}

impl Runtime {
    /// Starts the thread.
    ///
    /// # Errors
    ///
    /// The operating system refused the thread, or the file descriptors of the I/O driver.
    pub(super) fn start() -> io::Result<Self> {
        let runtime = runtime::Builder::new_current_thread().enable_all().thread_name(THREAD_NAME).build()?;
        let handle = runtime.handle().clone();
        Ok(Self { handle, worker: Worker::start(THREAD_NAME, move |over| serve(runtime, over))? })
    }

    /// Waits for a future on the caller's thread. `None` in a forked process: it lacks the hidden thread, so the future
    /// would never be ready.
    pub(super) fn wait<F: Future>(&self, future: F) -> Option<F::Output> {
        if self.worker.is_elsewhere() {
            return None;
        }
        let signal = Arc::new(Signal::default());
        let waker = Waker::from(signal.clone());
        let mut cx = Context::from_waker(&waker);
        // This thread may be running a task of the caller's runtime. Tokio would charge these polls to that task's
        // cooperative budget, and once that is spent, no future here would become ready.
        let mut future = pin!(tokio::task::unconstrained(future));
        loop {
            let polled = {
                // Enter the hidden runtime even if the caller is inside another one, whose timers may not fire while
                // its thread is blocked here.
                let _inside = self.handle.enter();
                future.as_mut().poll(&mut cx)
            };
            match polled {
                Poll::Ready(output) => return Some(output),
                Poll::Pending => signal.wait(),
            }
        }
    }

    /// Simulates the runtime as a forked child sees it.
    #[cfg(test)]
    pub(super) fn forked() -> Self {
        let Self { handle, worker } = Self::start().expect("a thread");
        Self { handle, worker: worker.forked() }
    }
}

/// Runs the tasks of a client until it is gone, and they have ended.
fn serve(runtime: runtime::Runtime, over: oneshot::Receiver<Infallible>) {
    runtime.block_on(async {
        // Nothing is ever sent: it ends when the sender is dropped.
        let _ = over.await;
        let tasks = Handle::current().metrics();
        let until = Instant::now() + SHUTDOWN_TIMEOUT;
        while tasks.num_alive_tasks() > 0 && Instant::now() < until {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    });
    // Resolving a name may take minutes. Do not wait for it.
    runtime.shutdown_background();
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    /// An event on the hidden thread wakes the caller.
    #[test]
    fn a_task_on_the_background_thread_wakes_the_blocked_caller() {
        let runtime = Runtime::start().expect("a thread");
        let name = runtime.wait(async {
            let task = tokio::spawn(async {
                tokio::time::sleep(Duration::from_millis(5)).await;
                thread::current().name().map(str::to_owned)
            });
            task.await.expect("no panic")
        });
        assert_eq!(name.flatten().as_deref(), Some(THREAD_NAME));
    }

    /// Waiting does not consume the caller's `thread::park` token.
    #[test]
    fn waiting_does_not_consume_the_threads_park_token() {
        let runtime = Runtime::start().expect("a thread");
        thread::current().unpark();
        runtime.wait(tokio::task::yield_now());
        runtime.wait(async { tokio::time::sleep(Duration::from_millis(5)).await });
        let before = Instant::now();
        thread::park_timeout(Duration::from_secs(10));
        assert!(before.elapsed() < Duration::from_secs(5));
    }

    /// In a forked process nothing is waited for, neither by a call nor by a drop.
    #[test]
    fn a_forked_process_does_not_wait() {
        let runtime = Runtime::forked();
        let before = Instant::now();
        assert_eq!(runtime.wait(std::future::pending::<()>()), None);
        runtime.handle.spawn(std::future::pending::<()>());
        drop(runtime);
        assert!(before.elapsed() < SHUTDOWN_TIMEOUT);
    }

    /// Dropping a runtime waits for its tasks, but for a limited time.
    #[test]
    fn dropping_the_runtime_waits_for_its_tasks_only_until_a_timeout() {
        let runtime = Runtime::start().expect("a thread");
        runtime.handle.spawn(std::future::pending::<()>());
        let before = Instant::now();
        drop(runtime);
        assert!(before.elapsed() >= SHUTDOWN_TIMEOUT && before.elapsed() < 5 * SHUTDOWN_TIMEOUT);
    }
}
