//! Histories in which only a minority of the nodes fails at a time, while holders renew on schedule
//! and rivals keep trying. No renewed lock may be lost there, unless a node of its bare quorum
//! loses its data before the holder could heal it.
//!
//! Faults begin at least a TTL apart, and each only once the nodes of the last one vote again. So
//! the same majority works for the last half of every validity.

use redquorum::protocol::lock::lease::Event as LeaseEvent;
use redquorum::protocol::lock::renewal::{Due, Renewal};

use super::task::State;
use crate::simulation::checks::counters::Seen;
use crate::simulation::checks::invariants::{Invariant, require};
use crate::simulation::checks::witness::{OwnerWitness, RoundKind};
use crate::simulation::engine::clock::MILLI;
use crate::simulation::engine::trace::note;
use crate::simulation::engine::world::{Event, World};
use crate::simulation::injection::bugs::Bug;
use crate::simulation::nodes::faults::Fault;
use crate::simulation::nodes::server::Health;

/// The time in which clients reconnect to a node that is back.
const RECONNECTION: u64 = 200 * MILLI;

/// A new client dates a restart up to a second late.
const UPTIME_RESOLUTION: u64 = 1_100 * MILLI;

/// The longest time from a grant that a node has refused to the extension that heals it, on a slow
/// clock.
const FIRST_HEAL: u64 = 205 * MILLI;

impl World {
    /// Makes a minority of the nodes fail, and schedules the next fault.
    pub fn strike_minority(&mut self) {
        let ttl = self.plan.restart_delay();
        let first = self.draw.below(self.plan.nodes as u64) as usize;
        let mut next = self.now + ttl;
        for offset in 0..self.draw.between(1, self.plan.nodes as u64 / 2) as usize {
            let server = (first + offset) % self.plan.nodes;
            let fault =
                self.draw.pick(&[Fault::Crash, Fault::Amnesia, Fault::Freeze, Fault::Refuse]);
            let duration = self.draw.between(MILLI, 3 * ttl / 2);
            note!(self, "fault: {fault:?}, s{server}, {} ms", duration / MILLI);
            self.faults += 1;
            let mut votes = self.now + duration + RECONNECTION;
            match fault {
                Fault::Freeze => {
                    self.freeze(server, duration);
                    // It then executes old sets, and is not free until those of live rivals have
                    // expired.
                    votes += ttl;
                }
                Fault::Refuse => {
                    self.servers[server].health = Health::Refusing;
                    self.schedule(self.now + duration, Event::Recover(server));
                }
                _ => {
                    self.crash(server, duration, fault == Fault::Amnesia);
                    if fault == Fault::Amnesia {
                        self.see_lost_quorums();
                    }
                    votes = self.servers[server].down_until
                        + RECONNECTION
                        + UPTIME_RESOLUTION
                        + ttl * 102 / 100;
                }
            }
            next = next.max(votes);
        }
        self.schedule(next, Event::Fault);
    }

    /// Notes the leases that a loss of data has just left without their key on a quorum.
    fn see_lost_quorums(&mut self) {
        for driver in 0..self.drivers.len() {
            if self.drivers[driver].lease.end().is_none() && !self.is_healing_overdue(driver) {
                let owner = self.drivers[driver].owner;
                let carriers =
                    (0..self.plan.nodes).filter(|node| self.has_lock_of(owner, *node)).count();
                self.drivers[driver].has_lost_its_quorum |= carriers <= self.plan.nodes / 2;
            }
        }
    }

    /// Whether a node refused this lock long ago, and its holder has not tried to heal it.
    fn is_healing_overdue(&self, driver: usize) -> bool {
        let holder = &self.drivers[driver];
        let round = &holder.round;
        let granted_by =
            round.started + self.plan.reply_timeout.as_nanos() as u64 + self.plan.latency;
        self.plan.heals_early
            && holder.task.is_some_and(|task| self.tasks[task].state == State::Holding(driver))
            && round.kind == RoundKind::Acquire
            && !holder.lease.round().held().is_empty()
            && self.now > granted_by + FIRST_HEAL
    }

    /// A waiter that wins on the other nodes still has its queue entry. A reservation for that
    /// entry is no grant, and expires unclaimed. It counts only if the holder has asked for it.
    fn has_lock_of(&mut self, owner: usize, node: usize) -> bool {
        let OwnerWitness { key, owner: value, has_queued_as_holder, .. } = self.owners[owner];
        let is_stray =
            self.queue_record(key, node).unclaimed == Some(owner) && !has_queued_as_holder;
        !is_stray && self.servers[node].carries(&self.keys[key], value, self.now)
    }

    /// Occupies a minority of the nodes for a moment, so that the next lock is won like a race.
    pub fn occupy_minority(&mut self) {
        let first = self.draw.below(self.plan.nodes as u64) as usize;
        for offset in 0..self.plan.nodes / 2 {
            for key in 0..self.keys.len() {
                self.put_foreign((first + offset) % self.plan.nodes, key, 2 * self.plan.think);
            }
        }
    }

    /// The task renews its lock on schedule, for a few TTLs.
    pub fn hold_renewed(&mut self, task: usize, driver: usize) {
        let renewal = self.new_renewal(driver);
        let holder = &self.drivers[driver];
        if holder.round.granted.len() == self.plan.quorums[holder.client].fewest()
            && !holder.round.held.is_empty()
        {
            self.counters.add(Seen::RaceWon);
        }
        let ttl = holder.lease.longest_ttl();
        let is_renewed = self.injected_bug != Some(Bug::LossReleasesKeys);
        self.tasks[task].renewal =
            Some(if is_renewed { renewal } else { Renewal::checks_only(ttl) });
        self.tasks[task].holds_until = self.now + self.draw.below(4 * self.plan.restart_delay());
        self.schedule_renewal(task, driver);
    }

    /// Sets the task's timer for its next renewal. Each reply may bring that forward.
    pub fn schedule_renewal(&mut self, task: usize, driver: usize) {
        let (Some(renewal), true) =
            (self.tasks[task].renewal, self.tasks[task].state == State::Holding(driver))
        else {
            return;
        };
        let due = match renewal.due(&self.drivers[driver].lease) {
            Due::Extension(at) | Due::Verdict(at) => self.client_when(self.tasks[task].client, at),
            Due::Nothing => self.now + self.plan.restart_delay() / 10,
        };
        let due = due.min(self.tasks[task].holds_until);
        self.wake_after(task, due.saturating_sub(self.now).max(1));
    }

    pub fn renew(&mut self, task: usize, driver: usize) {
        if self.healed || self.now >= self.tasks[task].holds_until {
            self.occupy_minority();
            return self.release(task, driver);
        }
        let now = self.lease_now(driver);
        let lease = &mut self.drivers[driver].lease;
        let Some(renewal) = &mut self.tasks[task].renewal else { return };
        match renewal.due(lease) {
            Due::Extension(at) if at <= now => renewal.extend(lease, now),
            Due::Verdict(at) if at <= now => return self.lease_timer(driver),
            Due::Nothing => renewal.handle_data_loss(now),
            _ => {}
        }
        self.drain(driver);
        self.schedule_renewal(task, driver);
    }

    /// Checks the event that ends a lock in such a history.
    pub fn see_survival(&mut self, driver: usize, event: LeaseEvent) {
        let owner = self.drivers[driver].owner;
        let may_be_lost =
            !self.plan.only_a_minority_fails || self.drivers[driver].has_lost_its_quorum;
        let finding = require(may_be_lost, || format!("o{owner} is lost: {event:?}"));
        self.demand(Invariant::RenewedLockSurvives, finding);
    }
}
