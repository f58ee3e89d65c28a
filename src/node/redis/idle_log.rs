//! The log lines about an idle timeout, which ends connection after connection without costing a
//! lock.

use std::time::Duration;

use super::settings::Settings;
use crate::node::silence_log::RateLimit;
use crate::protocol::lock::Instant;

/// Idle timeouts are set in whole seconds, and a proxy starts to count before the client has read
/// its last reply.
const SHORTEST_TIMEOUT: Duration = Duration::from_millis(500);

const WARNING_INTERVAL: Duration = Duration::from_secs(3_600);

#[derive(Debug, Default)]
pub(super) struct IdleLog {
    closes: IdleCloses,
    warnings: RateLimit,
}

/// The closes of idle connections since the last failed attempt, or other end of a connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum IdleCloses {
    #[default]
    None,
    Single {
        at: Instant,
    },
    /// Two came in quick succession. Later ones count however far apart they are, since a busy
    /// client is rarely idle.
    Recurring,
}

impl IdleLog {
    pub(super) fn handle_failed_attempt(&mut self) {
        self.closes = IdleCloses::None;
    }

    /// Records the end of a connection, and returns whether an idle timeout explains it. One close
    /// does not show that, since a restart looks the same. `idle` is how long it was idle, if the
    /// other side has closed it.
    pub(super) fn explains(&mut self, idle: Option<Duration>, settings: &Settings) -> bool {
        let Some(idle) = idle.filter(|idle| *idle >= SHORTEST_TIMEOUT) else {
            self.closes = IdleCloses::None;
            return false;
        };

        // A timeout ends an idle client's next connection before its second probe.
        let window = settings.connection.probe_interval.saturating_mul(2);
        let now = settings.clock.now();
        self.closes = match self.closes {
            IdleCloses::Single { at } if now.since(at) <= window => IdleCloses::Recurring,
            IdleCloses::None | IdleCloses::Single { .. } => IdleCloses::Single { at: now },
            IdleCloses::Recurring => IdleCloses::Recurring,
        };
        if self.closes != IdleCloses::Recurring {
            return false;
        }

        if self.warnings.allows_every(WARNING_INTERVAL, now) {
            tracing::warn!(
                node = %settings.node, address = %settings.address.name(),
                "connections keep being closed while idle, the last after {idle:.1?}. The client reconnects at once. If a proxy \
                 or the server has an idle timeout, raise it above the probe interval of {:?}",
                settings.connection.probe_interval
            );
        }
        true
    }
}
