//! Servers that evict locks.

use super::server::UnrecordedEviction;
use crate::simulation::checks::counters::Seen;
use crate::simulation::engine::world::World;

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
            place.removed_at.insert(key, self.now);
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
                place.unrecorded.push(UnrecordedEviction { key, value: holder.value, entries, at });
            }
        }
    }
}
