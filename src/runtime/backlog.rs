//! The task that runs the timer of a client's admission control, and warns of overload. It sleeps while no request waits
//! for a turn.

use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use crate::clock::Clock;
use crate::protocol::time::Instant;
use crate::registry::Turns;

const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Runs until the client shuts down.
pub(super) async fn run(turns: Arc<Turns>, clock: Clock, shutdown: CancellationToken) {
    let watch = async {
        let mut next_warning = Instant::default();
        loop {
            let Some(due) = turns.change(|admission| admission.poll_timeout()) else {
                turns.notified().await;
                continue;
            };
            clock.sleep_until(due).await;
            let now = clock.now();
            let overload = turns.change(|admission| {
                admission.handle_timeout(now);
                admission.is_overloaded(now).then(|| (admission.backlog(), admission.limit()))
            });
            if let Some((waiting, in_flight)) = overload
                && now >= next_warning
            {
                next_warning = now.after(WARNING_INTERVAL);
                tracing::warn!(
                    waiting,
                    in_flight,
                    "the client is overloaded: it is asked for more locks than this process or its nodes can serve, so \
                     requests wait inside it, and the newest go first. Logged at most once a minute"
                );
            }
        }
    };
    shutdown.run_until_cancelled(watch).await;
}
