//! One task per client that runs the timers of its waiters, which would otherwise need one each. It replaces a group's
//! leader that has stopped polling, and paces waiters into the queue. It sleeps while no waiter depends on another.

use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::{CancellationToken, DropGuard};

use crate::clock::Clock;
use crate::registry::Wakeups;

/// A wake-up can make a leader overdue earlier than expected, so the groups are checked this often.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Runs until the client shuts down. Dropping `_alive` tells the waiters that this task has ended.
pub(crate) async fn run(wakeups: Arc<Wakeups>, clock: Clock, shutdown: CancellationToken, _alive: DropGuard) {
    let watch = async {
        loop {
            let Some(due) = wakeups.poll_timeout() else {
                wakeups.notified().await;
                continue;
            };
            let now = clock.now();
            tokio::select! {
                biased;
                () = clock.doze_until(due.max(now).min(now.after(CHECK_INTERVAL))) => wakeups.handle_timeout(),
                () = wakeups.notified() => {}
            }
        }
    };
    tokio::select! {
        biased;
        () = shutdown.cancelled() => {}
        () = watch => {}
    }
}
