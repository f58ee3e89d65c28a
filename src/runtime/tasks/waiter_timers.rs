//! One task per client that runs the timers of its waiter cohorts, so that the waiters need no such
//! timers themselves. The task replaces a cohort's leader that has stopped polling, and paces
//! waiters into the queue. It sleeps while no leader can be replaced and no paced request is
//! pending.

use std::sync::Arc;

use tokio_util::sync::{CancellationToken, DropGuard};

use crate::clock::Clock;
use crate::registry::Wakeups;

/// Runs until the client shuts down. `_alive` is dropped with this task, which tells the waiters
/// that the task has ended.
pub(crate) async fn run(
    wakeups: Arc<Wakeups>,
    clock: Clock,
    shutdown: CancellationToken,
    _alive: DropGuard,
) {
    let watch = async {
        loop {
            let Some(due) = wakeups.poll_timeout() else {
                wakeups.notified().await;
                continue;
            };
            tokio::select! {
                biased;
                () = clock.sleep_until(due) => wakeups.handle_timeout(),
                () = wakeups.notified() => {}
            }
        }
    };
    shutdown.run_until_cancelled(watch).await;
}
