//! Durations and wait limits in flags and in the configuration file.

use std::time::{Duration, Instant};

use redquorum::LockRequest;
use redquorum::shared_settings::{Setting, WaitLimit};
pub use redquorum::shared_settings::{WrittenTtl, parse_duration};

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
    pub nonblock: bool,
}

pub fn parse_wait(text: &str) -> Result<Wait, String> {
    WaitLimit::parse(text).map(Wait::from)
}

pub fn parse_ttl(text: &str) -> Result<WrittenTtl, String> {
    WrittenTtl::parse(text)
}
