//! The one wait that `--nonblock` makes.

use std::time::Duration;

use redquorum::{AcquireError, CauseKind};

use crate::config::duration::WaitArgs;

/// The longest restart delay that `--nonblock` waits out. A replicated group's default is 33 s.
const LONGEST_DELAY_WAIT: Duration = Duration::from_secs(35);

/// Lets `--nonblock` wait out one restart delay that an eviction has begun, or the connection to a
/// server that hides its age. Each run of a cron job could otherwise be the one that begins such a
/// delay, and so never get its lock.
#[derive(Clone, Copy)]
pub struct DelayWait {
    is_allowed: bool,
}

impl DelayWait {
    pub fn new(flags: WaitArgs) -> Self {
        Self { is_allowed: flags.nonblock }
    }

    /// Returns whether it has waited, so that the caller should try again.
    pub async fn outlast(&mut self, error: &AcquireError) -> bool {
        let AcquireError::NodesTooYoung { remaining: Some(remaining), report, .. } = error else {
            return false;
        };
        let can_recur = matches!(
            report.cause_kind(),
            CauseKind::Eviction | CauseKind::RestartDelay { is_age_hidden: true }
        );
        if !self.is_allowed || !can_recur || *remaining > LONGEST_DELAY_WAIT {
            return false;
        }

        self.is_allowed = false;
        tracing::info!(?remaining, "waiting for a restart delay that the next run could meet too");
        tokio::time::sleep(*remaining).await;
        true
    }
}
