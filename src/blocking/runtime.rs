//! How a blocking client waits for its futures.
//!
//! The caller's thread polls the caller's future and sleeps between polls, while node tasks, timers
//! and renewal run on the client's thread. Unlike Tokio's `block_on`, this also works on a thread
//! that is already inside a runtime.

use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use super::signal::Signal;
use crate::runtime::executor::thread::ClientThread;

/// The thread of one client. Shared by clones and guards: dropping the last of them waits for its
/// end.
#[derive(Debug)]
pub(super) struct Runtime(pub(super) ClientThread);

impl Runtime {
    /// Waits for a future on the caller's thread. `None` in a forked process: it lacks the hidden
    /// thread, so the future would never be ready.
    pub(super) fn wait<F: Future>(&self, future: F) -> Option<F::Output> {
        if self.0.is_elsewhere() {
            return None;
        }
        let signal = Arc::new(Signal::default());
        let waker = Waker::from(signal.clone());
        let mut cx = Context::from_waker(&waker);
        // This thread may be running a task of the caller's runtime. Tokio would charge these polls
        // to that task's cooperative budget, and once that is spent, no future here would become
        // ready.
        let mut future = pin!(tokio::task::unconstrained(future));
        loop {
            let polled = {
                // Enter the hidden runtime even if the caller is inside another one, whose timers
                // may not fire while its thread is blocked here.
                let _inside = self.0.handle().enter();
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
        Self(ClientThread::start().expect("a thread").forked())
    }
}

#[cfg(test)]
mod tests {
    use std::thread;
    use std::time::Duration;

    use super::*;
    use crate::runtime::executor::thread::THREAD_NAME;

    /// An event on the hidden thread wakes the caller.
    #[test]
    fn a_task_on_the_background_thread_wakes_the_blocked_caller() {
        let runtime = Runtime(ClientThread::start().expect("a thread"));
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
        let runtime = Runtime(ClientThread::start().expect("a thread"));
        let (returned, has_returned) = std::sync::mpsc::channel();
        thread::spawn(move || {
            thread::current().unpark();
            runtime.wait(tokio::task::yield_now());
            runtime.wait(async { tokio::time::sleep(Duration::from_millis(5)).await });
            thread::park();
            returned.send(())
        });
        assert_eq!(has_returned.recv_timeout(Duration::from_secs(60)), Ok(()));
    }

    #[test]
    fn a_forked_process_does_not_wait() {
        assert_eq!(Runtime::forked().wait(std::future::pending::<()>()), None);
    }
}
