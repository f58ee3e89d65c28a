//! Durations and wait limits in flags and in the configuration file.

use std::time::{Duration, Instant};

pub use redquorum::shared_settings::{WrittenTtl, parse_duration};
use redquorum::shared_settings::{Setting, WaitLimit};
use redquorum::{AcquireError, CauseKind, LockRequest, NodeStatus, NodeVote, Redlock};

/// How long to wait for a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    No,
    AtMost(Duration),
    /// The library's default, which does not count a restart delay.
    Default,
    Forever,
}

impl From<WaitLimit> for Wait {
    fn from(limit: WaitLimit) -> Self {
        match limit {
            WaitLimit::AtMost(Duration::ZERO) => Self::No,
            WaitLimit::AtMost(limit) => Self::AtMost(limit),
            WaitLimit::Forever => Self::Forever,
        }
    }
}

impl Wait {
    /// Applies this wait limit to `request`. An explicit limit is counted from `began`.
    pub fn of<G>(self, request: LockRequest<G>, began: Instant) -> LockRequest<G> {
        match self {
            Self::No => request.without_waiting(),
            Self::Default => request,
            Self::Forever => request.wait_forever(),
            Self::AtMost(limit) => request.wait(limit.saturating_sub(began.elapsed())),
        }
    }
}

// The flags that limit the wait for a lock. This is not a doc comment, because clap would use that
// as the command's description.
#[derive(clap::Args, Clone, Copy, Debug, Default)]
pub struct WaitArgs {
    /// How long to wait for the lock, and for nodes that are down: a time, 0 for one attempt, or
    /// `forever` [default: 30s, plus up to 3m of restart delay; a scheduled job also waits while
    /// another host runs its period]
    #[arg(
        short,
        long,
        visible_alias = "timeout",
        value_name = "TIME",
        value_parser = parse_wait,
        default_value_if("nonblock", "true", "0")
    )]
    pub(super) wait: Option<Wait>,

    // Like `flock -n`, but without a short form, since `-n` means `--nodes`.
    /// Fails at once if the lock is held, like --wait 0. It waits only, once and for at most 35s,
    /// for the restart delay of a server that has just evicted keys, or that hides its uptime
    #[arg(long, aliases = ["nb", "nonblocking"], conflicts_with = "wait")]
    nonblock: bool,
}

/// The longest restart delay that `--nonblock` waits out. A replicated group's default is 33 s.
const LONGEST_DELAY_WAIT: Duration = Duration::from_secs(35);

impl WaitArgs {
    pub fn delay_wait(self) -> DelayWait {
        DelayWait { is_allowed: self.nonblock }
    }
}

/// Lets `--nonblock` wait out one restart delay that an eviction has begun, or the connection to a
/// server that hides its uptime. Each run of a cron job could otherwise be the one that begins such
/// a delay, and so never get its lock.
#[derive(Clone, Copy)]
pub struct DelayWait {
    is_allowed: bool,
}

impl DelayWait {
    /// Returns whether it has waited, so that the caller should try again.
    pub async fn outlast(&mut self, error: &AcquireError, redlock: &Redlock) -> bool {
        let AcquireError::NodesTooYoung { remaining: Some(remaining), report, .. } = error else {
            return false;
        };
        let can_recur = report.cause_kind() == CauseKind::Eviction
            || redlock.nodes().iter().any(delays_each_connection);
        if !self.is_allowed || !can_recur || *remaining > LONGEST_DELAY_WAIT {
            return false;
        }

        self.is_allowed = false;
        tracing::info!(?remaining, "waiting for a restart delay that the next run could meet too");
        tokio::time::sleep(*remaining).await;
        true
    }
}

/// Without the server's time, a new client cannot tell the age of its marker either.
fn delays_each_connection(node: &NodeStatus) -> bool {
    let hides_age = node.uptime.is_none() || node.time.is_none();
    hides_age && matches!(node.vote, NodeVote::TooYoung { remaining: Some(_) })
}

pub fn parse_wait(text: &str) -> Result<Wait, String> {
    WaitLimit::parse(text).map(Wait::from)
}

pub fn parse_ttl(text: &str) -> Result<WrittenTtl, String> {
    WrittenTtl::parse(text)
}
