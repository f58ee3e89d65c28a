//! Servers that evict locks or are flushed while they run, and the readings behind each grant by
//! which clients notice that in time.

use std::time::Duration;

use redquorum::protocol::lock::NodeId;
use redquorum::protocol::nodes::judge::{Demand, Readback};
use redquorum::protocol::nodes::restart::{EvictionCount, MarkerSeen};

use crate::simulation::checks::counters::Seen;
use crate::simulation::engine::trace::note;
use crate::simulation::engine::world::World;
use crate::simulation::injection::bugs::Bug;
use crate::simulation::nodes::network::{Call, Connection};

/// A server's count of evictions, and the record of it that clients keep there.
#[derive(Clone, Copy, Debug, Default)]
pub struct Evicted {
    count: u64,
    /// A count, and the server's time in microseconds at which a client first read it.
    record: Option<(u64, u64)>,
}

/// What a client has read behind a command that may grant.
#[derive(Clone, Copy, Debug)]
pub struct Readings {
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

    /// What the client reads behind a call that it writes now. In histories without evictions it
    /// reads nothing, so that they show that probes and invalidations suffice there.
    pub fn readback(&self, call: usize) -> Readback {
        if !self.plan.evictions {
            return Readback::default();
        }
        let Connection { client, node, .. } = self.connections[self.calls[call].connection];
        let mut readback = self.links[self.link_of(client, node)].judge.readback();
        readback.evictions &= self.injected_bug != Some(Bug::OnlyProbesSeeEvictions);
        readback.marker &= self.injected_bug != Some(Bug::OnlyProbesSeeFlushes);
        readback.behind([&self.calls[call].operation])
    }

    /// The server executes the readings that follow a call.
    pub fn read_back(&mut self, call: usize) {
        let server = &self.servers[self.connections[self.calls[call].connection].server];
        self.calls[call].readings =
            Some(Readings { evicted: server.evicted.count, marker: server.marker() });
    }

    /// The client passes those readings to its judge, before it counts the call's reply.
    pub fn judge_readings(&mut self, call: usize) {
        let Call { connection, readback, readings: Some(readings), .. } = self.calls[call] else {
            return;
        };
        let Connection { client, node, .. } = self.connections[connection];
        let (link, now) = (self.link_of(client, node), self.client_now(client));

        let judge = &mut self.links[link].judge;
        if readback.evictions && judge.handle_evicted_keys(Some(readings.evicted), now).is_some() {
            self.counters.add(Seen::EvictionSeenBehindGrant);
            note!(self, "c{client}: {} has evicted a key", NodeId::new(node));
        }
        if readback.marker && self.links[link].judge.handle_marker(readings.marker) == Demand::Probe
        {
            self.doubt(link);
        }
    }
}
