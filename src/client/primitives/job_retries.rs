//! Acquiring for scheduled jobs, which outlast an outage.

use std::time::Duration;

use crate::client::Redlock;
use crate::client::error::AcquireError;
use crate::client::lock::target::{Acquired, Target};
use crate::protocol::waiting::backoff::Backoff;
use crate::protocol::waiting::job_retries::JobRetries;
use crate::protocol::waiting::strategy::Wait;

/// Acquires `target`, and then retries until another client has the lock or `outages` is over.
pub(crate) async fn acquire(
    redlock: &Redlock,
    mut target: Target,
    outages: Wait,
) -> Result<Acquired, AcquireError> {
    let clock = redlock.epochs.clock();
    let (least, most) = redlock.epochs.config().retry;
    let mut retries = JobRetries::new(outages, clock.now(), Backoff::new(least, most));
    loop {
        let error = match target.acquire(&redlock.epochs).await {
            Ok(acquired) => return Ok(acquired),
            Err(error) => error,
        };
        let last = if let AcquireError::TimedOut { last, .. } = &error { last } else { &error };
        let lasts = match last {
            AcquireError::NoQuorum { .. } | AcquireError::TooSlow { .. } => Duration::ZERO,
            AcquireError::NodesTooYoung { remaining, .. } => remaining.unwrap_or_default(),
            _ => return Err(error),
        };
        let random = redlock.epoch().random.number();
        clock.pause(retries.handle_outage(lasts, random, clock.now()).ok_or(error)?).await;
        target.options.wait = Some(Wait::No);
    }
}
