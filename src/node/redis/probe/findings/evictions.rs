//! A server's evictions, which count as a loss of data unless its address allows them.

use redis::{Cmd, Value};

use super::Findings;
use crate::node::redis::probe::info::Info;
use crate::node::redis::probe::reading::Probe;
use crate::protocol::nodes::restart::EvictionCount;
use crate::registry::can_evict;

impl Findings {
    /// Whether an eviction starts the restart delay.
    pub(super) fn counts_evictions(&self) -> bool {
        self.has_delay && !self.allows_eviction
    }

    /// Whether the server's settings let it evict, if the probe has read them.
    pub(super) fn can_evict(&self, probe: &Probe) -> Option<bool> {
        let Info { eviction, max_memory, .. } = &probe.info;
        let has_read = probe.whole || eviction.is_some();
        (has_read && self.counts_evictions()).then(|| can_evict(eviction.as_deref(), *max_memory))
    }

    pub(super) fn eviction_count(&self, probe: &Probe) -> Option<EvictionCount> {
        let count = probe.info.evicted_keys.filter(|_| self.counts_evictions())?;
        let unchanged_for = probe.evictions_unchanged_for().unwrap_or_default();
        Some(EvictionCount { count: Some(count), unchanged_for })
    }

    /// The command that tells later clients of the probe's count, if they need that.
    pub(crate) fn record_evictions(&self, probe: &Probe, prefix: &[u8]) -> Option<Cmd> {
        probe.record_evictions(prefix).filter(|_| self.counts_evictions() && !self.is_replica())
    }

    /// Applies a reply to `INFO stats`.
    pub(super) fn handle_stats(&mut self, stats: &Value) {
        let now = self.clock.now();
        let count = EvictionCount::undated(Info::evicted_keys_in(stats));
        let cause = self.memory.handle_evictions(count, now);
        if self.server_info.evictions != self.memory.evictions() {
            self.publish(cause);
            self.log.vote(self.memory.eligibility(), cause, now);
        }
    }
}
