//! Servers that evict locks or are flushed while they run, and the transport of the readings behind
//! each write, by which clients notice that in time.

use redquorum::protocol::lock::NodeId;
use redquorum::protocol::lock::message::{Auxiliary, Operation};
use redquorum::protocol::nodes::judge::Readings;
use redquorum::protocol::nodes::ledger::Readback;

use crate::simulation::checks::counters::Seen;
use crate::simulation::engine::trace::note;
use crate::simulation::engine::world::{Event, World};
use crate::simulation::injection::bugs::Bug;
use crate::simulation::injection::inject_ledger::falsify_ledger;
use crate::simulation::node_client::{EvictingServer, Request, Write};
use crate::simulation::nodes::network::{Call, Connection};
use crate::simulation::nodes::server::UnrecordedEviction;

impl World {
    /// Evicts one key: on this server, or on all at once, as caches with the same load do.
    pub fn evict(&mut self, server: usize) {
        let key = self.draw.below(self.keys.len() as u64) as usize;
        let are_all_full = self.draw.chance(500);
        let loses_ledger = self.faults.is_multiple_of(4);
        for other in 0..self.servers.len() {
            let place = &mut self.servers[other];
            let is_full = other == server || are_all_full;
            if !is_full || !place.answers() || place.membership.is_replica {
                continue;
            }
            let now = place.clock.at(self.now);
            let Some(holder) = place.store.holder(&self.keys[key], now) else { continue };

            let readers = place.store.readers(&self.keys[key], now);
            place.store.remove(&self.keys[key]);
            place.evicted_keys += 1;
            place.evicted_at.insert(key, self.now);
            self.counters.add(Seen::Evicted);
            if loses_ledger {
                place.store.remove_ledger();
            }

            // A live entry stands for the key, however young the ledger is.
            let entries = place.store.entries_of(&self.keys[key], now);
            let is_recorded = if holder.value.is_shared() {
                readers.iter().all(|reader| entries.readers.contains(reader))
            } else {
                entries.holder.as_ref() == Some(&holder.value)
            };
            if !is_recorded {
                let birth = place.store.birth(place.run, now);
                let covered_for = birth.map_or(0, |birth| birth.age.as_nanos() as u64);
                let at = self.now.saturating_sub(covered_for);
                place.unrecorded.push(UnrecordedEviction { key, value: holder.value, at });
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
        let task = &self.links[self.link_of(client, node)].task;
        let mut readback = task.readback(&self.calls[call].operation);
        readback.marker &= self.injected_bug != Some(Bug::OnlyProbesSeeFlushes);
        readback
    }

    /// The server executes the readings that follow a call, and the ledger's script.
    pub fn read_back(&mut self, call: usize) {
        if !self.plan.evictions || self.calls[call].readings.is_some() {
            return;
        }
        let Connection { client, node, server, .. } = self.connections[self.calls[call].connection];
        let retention = self.links[self.link_of(client, node)].task.token_retention();
        let before = self.before_ledger(server, call);
        let place = &mut self.servers[server];
        let Call { readback, ref operation, .. } = self.calls[call];
        let (run, evicted_keys, now) = (place.run, place.evicted_keys, place.clock.at(self.now));
        let marker = readback.marker.then(|| place.marker());

        let store = &mut place.store;
        let unmarked =
            matches!(operation, Operation::Auxiliary { request: Auxiliary::Revoke(_), .. })
                && self.injected_bug == Some(Bug::RevocationLeavesNoMark);
        let query = Operation::Inspect { key: operation.key().clone() };
        let recorded = if unmarked { &query } else { operation };
        let mut evictions = EvictingServer { store, run, evicted_keys, now }.read(
            readback.evictions,
            recorded,
            retention,
        );
        falsify_ledger(self.injected_bug, &mut evictions, &mut place.store, operation, now);

        self.calls[call].readings = Some(Readings { evictions, marker, replication: None });
        if let Some(before) = before {
            self.see_ledger(server, call, &before);
        }
    }

    /// The client gets those readings. Returns whether it holds the call's reply back.
    pub fn holds_back(&mut self, call: usize) -> bool {
        let Some(readings) = self.calls[call].readings.take() else { return false };
        let Connection { client, node, .. } = self.connections[self.calls[call].connection];
        let (link, now) = (self.link_of(client, node), self.client_now(client));
        let may_repeat = !self.calls[call].operation.creates() || self.may_repeat(call);
        let answered = &mut self.calls[call];
        let write = match (answered.cover.take(), answered.reply.take()) {
            (Some(Write::Cover(mut held)), _) => {
                held.call.may_repeat = may_repeat;
                Write::Cover(held)
            }
            (_, Some(reply)) => {
                let operation = answered.operation.clone();
                let ends_valid_lock =
                    answered.cleanup.as_ref().is_some_and(|it| it.ends_valid_lock());
                Write::New(Request { operation, may_repeat, ends_valid_lock }, reply)
            }
            (_, None) => return false,
        };

        let result = self.links[link].task.handle_write(write, &readings, now);
        if result.cause.is_some() {
            self.counters.add(Seen::EvictionSeenBehindGrant);
            note!(self, "c{client}: {} has evicted a key", NodeId::new(node));
        }
        (self.calls[call].reply, self.calls[call].cover) = (result.reply, result.next);
        self.see_evicted_release(call);
        let is_held_back = self.calls[call].cover.is_some();
        if is_held_back {
            self.write_cover(call);
        }
        self.drive_judge(link);
        is_held_back
    }

    /// Sends the readings alone. If they are lost, the call times out with its connection.
    fn write_cover(&mut self, call: usize) {
        note!(self, "the reply for o{} is held back", self.calls[call].owner);
        self.counters.add(Seen::ReplyHeldBack);
        self.calls[call].readback = self.readback(call);
        if let Some(at) = self.arrival_in_order(self.calls[call].connection) {
            self.schedule(at, Event::CoverArrives(call));
        }
    }

    pub fn cover_arrives(&mut self, call: usize) {
        if self.reaches_server(self.calls[call].connection) {
            self.respond(call);
        }
    }
}
