//! The log lines about one node's silences. A node that keeps stalling would otherwise fill the
//! log.

use std::time::Duration;

use crate::protocol::lock::{Instant, NodeId};

const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Allows one warning a minute, or in another interval.
#[derive(Debug, Default)]
pub(super) struct RateLimit {
    next_warning: Instant,
}

impl RateLimit {
    pub(super) fn allows(&mut self, now: Instant) -> bool {
        self.allows_every(WARNING_INTERVAL, now)
    }

    pub(super) fn allows_every(&mut self, interval: Duration, now: Instant) -> bool {
        if now < self.next_warning {
            return false;
        }
        self.next_warning = now.after(interval);
        true
    }
}

#[derive(Debug, Default)]
pub(super) struct SilenceLog {
    warnings: RateLimit,
    /// Whether the latest silence has had a warning.
    has_warned: bool,
}

impl SilenceLog {
    pub(super) fn began(&mut self, node: NodeId, address: &str, now: Instant) {
        self.has_warned = self.warnings.allows(now);
        if self.has_warned {
            tracing::warn!(%node, %address, "node is silent: not used until it answers");
        } else {
            tracing::debug!(%node, %address, "node has stalled again");
        }
    }

    pub(super) fn ended(&self, node: NodeId, address: &str) {
        if self.has_warned {
            tracing::info!(%node, %address, "node answers again");
        }
    }
}
