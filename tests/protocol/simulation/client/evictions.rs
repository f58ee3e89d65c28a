//! Servers that evict locks or are flushed while they run, and the readings behind each grant by
//! which clients notice that in time.

use std::time::Duration;

use redquorum::protocol::lock::NodeId;
use redquorum::protocol::nodes::restart::{EvictionCount, MarkerSeen};

use crate::simulation::checks::counters::Seen;
use crate::simulation::engine::trace::note;
use crate::simulation::engine::world::World;
use crate::simulation::injection::bugs::Bug;
use crate::simulation::nodes::network::Connection;

/// A server's count of evictions, and the record of it that clients keep there.
#[derive(Clone, Copy, Debug, Default)]
pub struct Evicted {
    count: u64,
    /// A count, and the server's time in microseconds at which a client first read it.
    record: Option<(u64, u64)>,
}

/// What a client has read behind a command that may grant.
#[derive(Clone, Copy, Debug)]
pub struct Testimony {
    evicted: u64,
    marker: MarkerSeen,
}

impl Evicted {
    /// A probe's reading at the server's `time`. The client then records the count.
    pub fn read(&mut self, time: u64) -> EvictionCount {
        let record = self.record.filter(|(count, _)| *count == self.count);
        let (_, since) = *self.record.insert(record.unwrap_or((self.count, time)));
        let unchanged_for = Duration::from_micros(time.saturating_sub(since));
        EvictionCount { count: Some(self.count), unchanged_for }
    }
}

impl World {
    /// Evicts one key: on this server, or on all at once, as caches with the same load do.
    pub fn evict(&mut self, server: usize) {
        let key = self.draw.below(self.keys.len() as u64) as usize;
        let are_all_full = self.draw.chance(500);
        for other in 0..self.servers.len() {
            let place = &mut self.servers[other];
            let is_full = other == server || are_all_full;
            if is_full
                && place.answers()
                && !place.membership.is_replica
                && place.store.remove(&self.keys[key])
            {
                place.evicted.count += 1;
                place.evicted_at.insert(key, self.now);
                self.counters.add(Seen::Evicted);
            }
        }
    }

    /// The server executes the readings that follow a call, if it needs any.
    pub fn testify(&mut self, call: usize) {
        if self.plan.evictions && self.calls[call].operation.creates() {
            let server = &self.servers[self.connections[self.calls[call].connection].server];
            self.calls[call].testimony =
                Some(Testimony { evicted: server.evicted.count, marker: server.marker() });
        }
    }

    /// The client applies those readings, before it counts the call's reply.
    pub fn take_testimony(&mut self, call: usize) {
        let Some(Testimony { evicted, marker }) = self.calls[call].testimony else { return };
        let Connection { client, node, .. } = self.connections[self.calls[call].connection];
        let (link, now) = (self.link_of(client, node), self.client_now(client));

        let memory = &mut self.links[link].memory;
        if memory.evictions().need_watching()
            && self.injected_bug != Some(Bug::OnlyProbesSeeEvictions)
            && memory.handle_evictions(EvictionCount::undated(Some(evicted)), now).is_some()
        {
            self.counters.add(Seen::EvictionSeenBehindGrant);
            note!(self, "c{client}: {} has evicted a key", NodeId::new(node));
        }

        let has_changed = Some(marker) != self.links[link].probed.marker;
        if has_changed && !self.probes.told && self.injected_bug != Some(Bug::OnlyProbesSeeFlushes)
        {
            self.doubt(link);
        }
    }
}
