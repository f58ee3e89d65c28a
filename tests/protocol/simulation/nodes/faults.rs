//! The faults of nodes, connections and clients, and the end of all faults, after which every task
//! must make progress.

use std::time::Duration;

use redquorum::protocol::lock::in_doubt::CleanupQueue;

use super::server::{Health, Presence};
use crate::simulation::checks::counters::Seen;
use crate::simulation::checks::invariants::{self, Invariant};
use crate::simulation::engine::clock::MILLI;
use crate::simulation::engine::draw::{Draw, PerMille};
use crate::simulation::engine::trace::note;
use crate::simulation::engine::world::{Event, World};
use crate::simulation::injection::bugs::Bug;
use crate::simulation::workload::primitives::Primitive;
use crate::simulation::workload::task::State;

/// One kind of fault.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    /// A connection ends.
    Reset,
    /// Requests on a connection are stuck. They are lost or executed late.
    Stall,
    /// Requests on a connection are stuck when it ends, so that others overtake them on the next
    /// one.
    Detour,
    /// Replies on a connection are lost.
    Mute,
    /// A node is paused, and later executes all requests that have reached it.
    Freeze,
    /// A node crashes, and restarts with its data.
    Crash,
    /// A node crashes, and restarts empty.
    Amnesia,
    /// A node refuses to write.
    Refuse,
    /// A node fails in the middle of commands.
    Fail,
    /// A client is paused.
    Pause,
    /// A client's process is killed: its connections end, and no process clears the keys that it
    /// leaves.
    Kill,
    /// A waiter is told that it was woken, although it was not.
    FalseWake,
    /// A waiter's future is not polled for some time, or never again.
    Unpolled,
    /// An operator revokes a lock.
    Revoke,
    /// A foreign client's value takes a free key, on one node or wherever it can.
    Foreign,
    /// A full server evicts a lock's key. It occurs only in plans with `evictions`.
    Evict,
    /// A node is flushed while it runs, in the same plans.
    Flush,
    /// All nodes are, in the plans with short delays.
    FlushAll,
    /// An operator deletes the keys, in the same plans.
    Delete,
    /// A client's wall clock steps. Harmless, since the protocol never reads it.
    WallStep,
    /// A node's clock jumps ahead. The protocol does not promise to survive that, so it occurs only
    /// with its injected bug.
    ServerStep,
}

const ALL: [Fault; 16] = [
    Fault::Reset,
    Fault::Stall,
    Fault::Detour,
    Fault::Mute,
    Fault::Freeze,
    Fault::Crash,
    Fault::Amnesia,
    Fault::Refuse,
    Fault::Fail,
    Fault::Pause,
    Fault::Kill,
    Fault::FalseWake,
    Fault::Unpolled,
    Fault::Revoke,
    Fault::Foreign,
    Fault::WallStep,
];

impl Fault {
    /// The kinds of faults of one history: all of them, or a few that then come often.
    pub fn draw_choice(draw: &mut Draw) -> Vec<Fault> {
        if draw.chance(300) {
            return ALL.to_vec();
        }
        (0..draw.between(1, 5)).map(|_| draw.pick(&ALL)).collect()
    }
}

impl World {
    /// A server handles commands normally again. After the long refusals of a failing minority,
    /// waiters need time to return.
    pub fn recover(&mut self, server: usize) {
        self.servers[server].health = Health::Normal;
        for link in 0..self.links.len() {
            if self.plan.only_a_minority_fails && self.links[link].server == server {
                self.links[link].usable_since = self.client_now(link / self.plan.nodes);
            }
        }
    }

    /// Injects one fault, and schedules the next.
    pub fn strike(&mut self) {
        if self.healed || self.faults >= self.plan.most_faults {
            return;
        }
        if self.plan.only_a_minority_fails {
            return self.strike_minority();
        }
        let fault = match self.injected_bug {
            _ if self.plan.has_short_delays => self.draw.pick(&self.plan.faults),
            // Data loss would excuse a second start.
            Some(bug) if bug.is_about_groups() => self.draw.pick(&[Fault::Reset, Fault::Pause]),
            Some(Bug::ServerClockSteps) if self.draw.chance(200) => Fault::ServerStep,
            Some(Bug::WallClock) if self.draw.chance(200) => Fault::WallStep,
            Some(Bug::RanksAreKept | Bug::CountsOnRefusedNode) if self.draw.chance(300) => {
                Fault::Amnesia
            }
            Some(bug) if bug.is_about_moving() && self.draw.chance(800) => {
                self.draw.pick(&[Fault::Stall, Fault::Mute, Fault::Foreign])
            }
            Some(Bug::OneTombstoneSuffices) if self.draw.chance(500) => Fault::Revoke,
            Some(Bug::ClockSleeps) if self.draw.chance(200) => Fault::Pause,
            Some(Bug::OnlyProbesSeeEvictions) if self.draw.chance(500) => Fault::Evict,
            Some(Bug::RevocationLeavesNoMark) if self.draw.chance(300) => Fault::Revoke,
            Some(bug) if bug.is_about_the_ledger() && self.draw.chance(700) => Fault::Evict,
            Some(Bug::OnlyProbesSeeFlushes) if self.draw.chance(800) => Fault::Flush,
            _ if self.plan.evictions && self.draw.chance(300) => {
                self.draw.pick(&[Fault::Evict, Fault::Evict, Fault::Evict, Fault::Flush])
            }
            _ => self.draw.pick(&self.plan.faults),
        };
        self.befall(fault);
        self.befall_memory();
        let pause = self.draw.between(self.plan.fault_pause / 4, 2 * self.plan.fault_pause);
        self.schedule(self.now + pause, Event::Fault);
    }

    fn befall(&mut self, fault: Fault) {
        let node = self.draw.below(self.plan.nodes as u64) as usize;
        let client = self.draw.below(self.clients.len() as u64) as usize;
        let connection = self.links[self.link_of(client, node)].connection;
        let server = self.find_primary(node);
        let duration = self.draw.spread(2 * self.plan.latency, 2 * self.plan.restart_delay());
        let duration =
            if self.plan.has_short_delays { duration.min(500 * MILLI) } else { duration };
        self.faults += 1;
        self.last_fault = self.now;
        self.lose_counters(node);
        self.forge_counter();
        self.spend_counters();
        note!(self, "fault: {fault:?}, c{client}, s{server}, {} ms", duration / MILLI);
        match fault {
            Fault::Reset | Fault::Stall | Fault::Detour | Fault::Mute => {
                if let Some(connection) = connection {
                    self.befall_connection(fault, connection, duration);
                }
            }
            Fault::Freeze => self.freeze(server, duration),
            Fault::Crash | Fault::Amnesia => self.crash(server, duration, fault == Fault::Amnesia),
            Fault::Refuse | Fault::Fail => {
                self.servers[server].health =
                    if fault == Fault::Fail { Health::Failing } else { Health::Refusing };
                self.schedule(self.now + duration.min(100 * MILLI), Event::Recover(server));
            }
            Fault::Pause => self.pause(client, duration),
            Fault::Kill => self.kill(client),
            Fault::FalseWake => self.wake_falsely(),
            Fault::Unpolled => self.stop_polling(),
            Fault::Revoke => self.revoke(client),
            Fault::Flush => {
                self.flush(server);
                self.counters.add(Seen::Flushed);
            }
            Fault::FlushAll => self.flush_all(),
            Fault::Delete => self.delete_keys(),
            Fault::Foreign if self.draw.chance(500) => {
                let key = self.draw.below(self.keys.len() as u64) as usize;
                // A waiter has 4 s to move.
                let is_long = self.injected_bug.is_some_and(Bug::is_about_moving);
                let duration = if is_long { duration + 5_000 * MILLI } else { duration };
                (0..self.servers.len()).for_each(|server| self.put_foreign(server, key, duration));
            }
            Fault::Foreign => {
                let key = self.draw.below(self.keys.len() as u64) as usize;
                self.put_foreign(server, key, duration);
            }
            Fault::Evict => self.evict(server),
            Fault::WallStep => self.step_wall_clock(client, duration),
            Fault::ServerStep => self.servers[server].clock.step(duration as i64),
        }
    }

    fn befall_connection(&mut self, fault: Fault, connection: usize, duration: u64) {
        let line = &mut self.connections[connection];
        match fault {
            Fault::Stall => {
                line.stalled = true;
                self.schedule(self.now + duration, Event::Flow(connection));
            }
            Fault::Detour => {
                line.stalled = true;
                let ends = self.now + self.draw.spread(self.plan.latency, 20 * self.plan.latency);
                self.schedule(ends, Event::Break(connection));
            }
            Fault::Mute => line.mute = true,
            _ => self.break_connection(connection, true),
        }
    }

    /// A connection may fail just when a set is handed to it, which is the worst moment.
    pub fn ambush(&mut self, connection: usize) {
        if self.healed || !self.draw.happens(self.plan.ambush) {
            return;
        }
        self.faults += 1;
        let fault = self.draw.pick(&[Fault::Detour, Fault::Detour, Fault::Stall, Fault::Mute]);
        let duration = self.draw.spread(2 * self.plan.latency, 2 * self.plan.restart_delay());
        note!(self, "fault: {fault:?} on #{connection}");
        self.befall_connection(fault, connection, duration);
    }

    pub fn freeze(&mut self, server: usize, duration: u64) {
        if self.servers[server].presence == Presence::Up {
            self.servers[server].presence = Presence::Frozen;
            self.schedule(self.now + duration, Event::Thaw(server));
        }
    }

    /// A node that was frozen reads the waiting requests now: in order on each connection, and in
    /// any order across connections.
    pub fn thaw(&mut self, server: usize) {
        if self.servers[server].presence != Presence::Frozen {
            return;
        }
        self.servers[server].presence = Presence::Up;
        let mut unread = std::mem::take(&mut self.servers[server].unread);
        note!(self, "s{server} thaws with {} unread", unread.len());
        if !unread.is_empty() {
            self.counters.add(Seen::ThawedWithBacklog);
        }
        while !unread.is_empty() {
            let some = self.calls[unread[self.draw.below(unread.len() as u64) as usize]].connection;
            let first =
                unread.iter().position(|call| self.calls[*call].connection == some).unwrap_or(0);
            let call = unread.remove(first);
            self.read_request(call);
        }
    }

    pub fn crash(&mut self, server: usize, duration: u64, forgets: bool) {
        if self.servers[server].presence == Presence::Down {
            return;
        }
        // A node that lost its data mostly restarts soon, since only then can it do harm.
        let down =
            if forgets && self.draw.chance(700) { duration.min(10 * MILLI) } else { duration };
        if forgets {
            self.forget(server);
        }
        let place = &mut self.servers[server];
        place.presence = Presence::Down;
        place.down_until = self.now + down;
        place.unread.clear();
        place.health = Health::Normal;
        self.schedule(self.now + down, Event::Restart(server));
        self.drop_replicas(server);
        self.drop_clients(server);
    }

    /// A server closes the connections of all clients.
    pub fn drop_clients(&mut self, server: usize) {
        for connection in 0..self.connections.len() {
            if self.connections[connection].server == server {
                self.break_connection(connection, false);
                self.connections[connection].loses_what_is_under_way();
                self.unsubscribe(connection);
            }
        }
    }

    pub fn forget(&mut self, server: usize) {
        self.counters.add(Seen::MemoryLost);
        self.servers[server].forget();
        self.fencing.counters_lost();
        self.forget_queues(self.servers[server].node);
        self.forget_term(server);
        self.servers[server].lost_memory = Some(self.now);
    }

    pub fn restart(&mut self, server: usize) {
        let place = &mut self.servers[server];
        if place.presence == Presence::Down && place.down_until <= self.now {
            place.presence = Presence::Up;
            place.start(self.now);
            self.counters.add(Seen::Restarted);
            note!(self, "s{server} is back");
            self.restart_primary(server);
        }
    }

    /// Pauses a client: it receives nothing, and its timers do not fire.
    pub fn pause(&mut self, client: usize, duration: u64) {
        let actor = &mut self.clients[client];
        if actor.paused_until < self.now + duration {
            actor.slept += self.now + duration - actor.paused_until.max(self.now);
            actor.paused_until = self.now + duration;
        }
        note!(self, "c{client} stands still for {} µs", duration / 1_000);
    }

    /// A client's process ends: it never sends anything again, and its keys end with their TTL.
    fn kill(&mut self, client: usize) {
        let living = self.clients.iter().filter(|client| !client.dead).count();
        if living < 2 || self.clients[client].dead || !self.draw.chance(300) {
            return;
        }
        note!(self, "c{client} is killed");
        self.counters.add(Seen::Killed);
        self.clients[client].dead = true;
        for connection in 0..self.connections.len() {
            if self.connections[connection].client == client {
                self.break_connection(connection, true);
                self.connections[connection].closed = true;
                self.release_stuck(connection, true);
            }
        }
        for task in self.tasks.iter_mut().filter(|task| task.client == client) {
            task.state = State::Done;
        }
        for driver in self.drivers.iter_mut().filter(|driver| driver.client == client) {
            (driver.valid_until, driver.shown_until, driver.dropped, driver.task) =
                (None, None, true, None);
        }
        let drivers = &self.drivers;
        self.holders.retain(|driver| drivers[*driver].client != client);
        for waiter in self.waiters.iter_mut().filter(|waiter| waiter.client == client) {
            waiter.over = true;
        }
        for record in self.owners.iter_mut().filter(|record| record.client == client) {
            record.nodes.iter_mut().for_each(|node| node.left_to_ttl = true);
        }
        self.clients[client].cleanup_queue = CleanupQueue::default();
        self.clients[client].pending_cleanups.clear();
    }

    pub fn put_foreign(&mut self, server: usize, key: usize, duration: u64) {
        let place = &mut self.servers[server];
        let local = place.clock.at(self.now);
        if place.presence == Presence::Up && place.store.holder(&self.keys[key], local).is_none() {
            let ttl = Duration::from_millis(1 + duration / MILLI);
            place.store.put_foreign(&self.keys[key], b"another client's", Some(ttl), local);
        }
    }

    fn step_wall_clock(&mut self, client: usize, size: u64) {
        self.counters.add(Seen::WallClockStepped);
        let size = size as i64;
        self.clients[client].wall_shift += if self.draw.chance(500) { size } else { -size };
        self.fencing.step(client);
        for place in 0..self.holders.len() {
            let finding = invariants::mutual_exclusion(self, self.holders[place]);
            self.demand(Invariant::MutualExclusion, finding);
        }
    }

    /// Ends all faults: nodes come back at once, and the network is fast and loses nothing.
    pub fn heal(&mut self) {
        note!(self, "everything heals");
        self.healed = true;
        self.healed_at = self.now;
        self.plan.latency = (self.plan.latency / 4).max(1);
        self.plan.slow = PerMille(0);
        // A request that renews some keys while it asks for another needs room for both. Real
        // clients have room for thousands.
        if matches!(self.plan.primitive, Primitive::Multi | Primitive::ReadWrite) {
            self.plan.backlog = self.plan.backlog.max(2 * self.keys.len());
        }
        self.poll_all();
        if !self.plan.calm && self.plan.faults.contains(&Fault::Unpolled) {
            self.stop_polling();
        }
        for server in 0..self.servers.len() {
            if self.servers[server].health != Health::Normal {
                self.recover(server);
            }
            self.thaw(server);
            self.servers[server].down_until = self.now;
            self.schedule(self.now, Event::Restart(server));
        }
        self.reunite_groups();
        for connection in 0..self.connections.len() {
            if self.connections[connection].mute {
                self.break_connection(connection, true);
            }
            self.release_stuck(connection, false);
        }
    }
}
