//! Servers that evict locks or are flushed while they run, and the readings behind each grant by
//! which clients notice that in time.

use redquorum::protocol::lock::NodeId;
use redquorum::protocol::lock::message::Reply;
use redquorum::protocol::nodes::judge::{Demand, Readback};
use redquorum::protocol::nodes::ledger::{self, Birth};
use redquorum::protocol::nodes::restart::{EvictionCheck, EvictionNews, MarkerSeen};

use crate::simulation::checks::counters::Seen;
use crate::simulation::engine::trace::note;
use crate::simulation::engine::world::World;
use crate::simulation::injection::bugs::Bug;
use crate::simulation::nodes::network::{Call, Connection};

/// What a server has replied behind a command.
#[derive(Clone, Copy, Debug)]
pub struct Readings {
    evicted_keys: u64,
    /// The birth that the ledger's script has returned, or that a reading has found.
    birth: Option<Birth>,
    marker: MarkerSeen,
}

impl World {
    /// Evicts one key: on this server, or on all at once, as caches with the same load do.
    pub fn evict(&mut self, server: usize) {
        let key = self.draw.below(self.keys.len() as u64) as usize;
        let are_all_full = self.draw.chance(500);
        let loses_ledger = self.faults.is_multiple_of(4);
        for other in 0..self.servers.len() {
            let place = &mut self.servers[other];
            let is_full = other == server || are_all_full;
            if is_full
                && place.answers()
                && !place.membership.is_replica
                && place.store.remove(&self.keys[key])
            {
                place.evicted_keys += 1;
                place.evicted_at.insert(key, self.now);
                self.counters.add(Seen::Evicted);
                if loses_ledger {
                    place.store.remove_ledger();
                }
                let birth = place.store.birth(place.run, place.clock.at(self.now));
                let covered_for = birth.map_or(0, |birth| birth.age.as_nanos() as u64);
                place.unrecorded_at.insert(key, self.now.saturating_sub(covered_for));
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
        readback.marker &= self.injected_bug != Some(Bug::OnlyProbesSeeFlushes);
        readback.behind([&self.calls[call].operation])
    }

    /// The server executes the readings that follow a call, and the ledger's script.
    pub fn read_back(&mut self, call: usize) {
        if !self.calls[call].readback.is_needed() {
            return;
        }
        let Connection { client, node, server, .. } = self.connections[self.calls[call].connection];
        let delay = self.links[self.link_of(client, node)].judge.rules().delay;
        let is_blind = self.injected_bug == Some(Bug::OnlyProbesSeeEvictions);
        let (server, call) = (&mut self.servers[server], &mut self.calls[call]);
        let (run, now) = (server.run, server.clock.at(self.now));

        let mut birth = server.store.birth(run, now).filter(|_| !is_blind);
        if call.readback.evictions == EvictionCheck::Ledger {
            let retention = ledger::token_retention(delay.map(|it| it.min_age()));
            let (born, findings) = server.store.record(run, &call.operation, retention, now);
            let weigh = |reply| {
                let findings = findings.iter().filter(|_| !is_blind);
                findings.fold(reply, |reply, found| ledger::weigh(&call.operation, reply, found))
            };
            call.reply = call.reply.take().map(weigh);
            birth = born;
        }
        let evicted_keys = if is_blind { 0 } else { server.evicted_keys };
        call.readings = Some(Readings { evicted_keys, birth, marker: server.marker() });
    }

    /// The client passes those readings to its judge, before it counts the call's reply.
    pub fn judge_readings(&mut self, call: usize) {
        let Call { connection, readback, readings, .. } = self.calls[call];
        let Connection { client, node, .. } = self.connections[connection];
        let link = self.link_of(client, node);
        if let Some(readings) = readings {
            self.judge_evictions(link, readback.evictions, readings);
            let judge = &self.links[link].judge;
            if readback.marker && judge.handle_marker(readings.marker) == Demand::Probe {
                self.doubt(link);
            }
        }

        let needed = self.links[link].judge.readback();
        let call = &mut self.calls[call];
        let is_met = |reply: &Reply| needed.is_met_by(readback.evictions, &call.operation, reply);
        if !call.reply.as_ref().is_none_or(is_met) {
            call.reply = Some(ledger::uncovered());
        }
    }

    fn judge_evictions(&mut self, link: usize, check: EvictionCheck, readings: Readings) {
        let news = [
            readings.birth.filter(|_| check == EvictionCheck::Ledger).map(EvictionNews::ScriptRan),
            readings.birth.filter(|_| check.reads_birth()).map(|_| EvictionNews::Ledger),
            check.reads_count().then_some(EvictionNews::Count(Some(readings.evicted_keys))),
        ];
        let (client, node) = (link / self.plan.nodes, NodeId::new(link % self.plan.nodes));
        let now = self.client_now(client);
        for news in news.into_iter().flatten() {
            if self.links[link].judge.handle_evictions(news, now).is_some() {
                self.counters.add(Seen::EvictionSeenBehindGrant);
                note!(self, "c{client}: {node} has evicted a key");
            }
        }
    }
}
