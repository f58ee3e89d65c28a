//! The faults that a client detects only by a probe or an invalidation.

use redquorum::protocol::lock::{NodeId, NodeSet};

use super::server::Presence;
use crate::simulation::checks::counters::Seen;
use crate::simulation::engine::clock::{MILLI, TrueTime};
use crate::simulation::engine::trace::note;
use crate::simulation::engine::world::{Event, World};
use crate::simulation::injection::bugs::Bug;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Fault {
    /// All nodes are flushed at the same moment.
    FlushAll,
    /// A node comes back with an older state of itself.
    Restore,
    /// Another server takes a node's place: its replica, which has everything except the latest
    /// keys.
    Replace,
    /// All clients are paused until their probes have expired, and the nodes are flushed just
    /// before the clients resume.
    StopAndFlush,
    /// A client is paused together with its clock.
    StandStill,
}

impl World {
    /// Sometimes injects one of this file's faults, alongside an ordinary one.
    pub fn befall_memory(&mut self) {
        if !self.probes.draw.chance(self.probes.share) {
            return;
        }
        let fault = match self.injected_bug {
            Some(Bug::FlushUnheard) => Fault::FlushAll,
            Some(Bug::OlderStateUnnoticed) => Fault::Restore,
            Some(Bug::ReplicaIsRestart | Bug::CopyUnnoticed) => Fault::Replace,
            Some(Bug::EligibilityNeverExpires) => Fault::StopAndFlush,
            Some(Bug::StandstillUnnoticed) => Fault::StandStill,
            _ if self.probes.told => {
                self.probes.draw.pick(&[Fault::FlushAll, Fault::Restore, Fault::Replace])
            }
            _ => self.probes.draw.pick(&[
                Fault::Restore,
                Fault::Replace,
                Fault::StopAndFlush,
                Fault::StandStill,
            ]),
        };
        let node = self.probes.draw.below(self.plan.nodes as u64) as usize;
        let client = self.probes.draw.below(self.clients.len() as u64) as usize;
        note!(self, "fault: {fault:?}, c{client}, {}", NodeId::new(node));
        match fault {
            Fault::FlushAll => self.flush_all(),
            Fault::Restore => {
                let server = self.find_primary(node);
                self.restore(server);
            }
            // A group has real failovers instead.
            Fault::Replace if self.plan.groups.contains(NodeId::new(node)) => {}
            Fault::Replace => self.replace(node),
            Fault::StopAndFlush => self.stop_and_flush(),
            Fault::StandStill => self.stand_still(client),
        }
    }

    /// Flushes every running node, which then sends invalidations if the history has them.
    pub fn flush_all(&mut self) {
        self.counters.add(Seen::FlushedTogether);
        for server in 0..self.servers.len() {
            self.flush(server);
        }
    }

    /// Flushes one server, if it runs as a primary.
    pub fn flush(&mut self, server: usize) {
        if self.servers[server].answers() && !self.servers[server].membership.is_replica {
            self.forget(server);
            if self.probes.told {
                self.tell_of_loss(server);
            }
        }
    }

    /// Deletes the node's keys, but not its marker or its probe counters.
    fn lose_keys(&mut self, server: usize) {
        self.servers[server].store.wipe();
        self.fencing.counters_lost();
        self.forget_queues(self.servers[server].node);
        self.servers[server].lost_memory = Some(self.now);
    }

    /// Restarts the node with data that is older than each client's last probe.
    fn restore(&mut self, server: usize) {
        if self.servers[server].presence == Presence::Down {
            return;
        }
        let links =
            (0..self.clients.len()).map(|client| self.link_of(client, self.servers[server].node));
        let probed: Vec<_> =
            links.filter_map(|link| self.links[link].probed.probe_counter).collect();
        // Nothing is older than a count of 0. `docs/safety.md` lists such a return as undetected.
        if probed.iter().any(|known| known.count == 0) {
            return;
        }
        self.counters.add(Seen::Restored);
        self.servers[server].probe_counters.roll_back(probed);
        self.lose_keys(server);
        let down = self.probes.draw.below(10 * MILLI);
        self.crash(server, down, false);
    }

    /// Replaces the node with another server, which has been running and has copies of its marker
    /// and probe counters.
    fn replace(&mut self, node: usize) {
        if self.servers[node].presence != Presence::Up {
            return;
        }
        self.counters.add(Seen::Replaced);
        self.lose_keys(node);
        self.servers[node].is_another_run();
        self.servers[node].is_replaced_until = self.now + 2 * self.plan.restart_delay();
        for connection in 0..self.connections.len() {
            if self.connections[connection].node == node {
                self.break_connection(connection, false);
                self.unsubscribe(connection);
            }
        }
    }

    fn stop_and_flush(&mut self) {
        let lasts = self.probes.validity().as_nanos() as u64;
        // A probe expires by its client's clock. A flush before that is one of the undetected cases
        // of `docs/safety.md`.
        let pauses = self.clients.iter().filter_map(|client| client.unnoticed_pause);
        let all_clocks_run = pauses.map(|(resumes, _)| resumes).fold(self.now, TrueTime::max);
        let stopped = all_clocks_run - self.now + lasts + lasts / 50 + 20 * self.plan.latency;
        for client in 0..self.clients.len() {
            self.pause(client, stopped);
        }
        self.schedule(self.now + stopped - 1, Event::FlushAll);
    }

    fn stand_still(&mut self, client: usize) {
        let actor = &mut self.clients[client];
        if actor.dead || actor.unnoticed_pause.is_some() || actor.paused_until > self.now {
            return;
        }
        // A pause of less than a second would not be detected as a jump.
        let still = self.probes.draw.between(1_200, 4_000) * MILLI;
        let resumes = self.now + still;
        self.pause(client, still);
        self.probes.has_paused_a_clock = true;
        let actor = &mut self.clients[client];
        // The time that its own clock would have shown.
        let missed = actor.clock.at(resumes).since(actor.clock.at(self.now));
        actor.clock.step(-(missed.as_nanos() as i64));
        actor.unnoticed_pause = Some((resumes, NodeSet::EMPTY));
    }
}
