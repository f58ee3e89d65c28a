//! A holder turns its lock into parts, and a task of any client resumes it, as `into_parts` and
//! `resume` do.

use redquorum::protocol::lock::fencing::FencingToken;
use redquorum::protocol::lock::lease::{
    Connections, Event as LeaseEvent, Failure, Lease, Options, Resumed, TransferHealing,
};
use redquorum::protocol::lock::message::{Auxiliary, Operation, Reply};
use redquorum::protocol::lock::{Instant, NodeId, NodeSet, Ttl};
use redquorum::protocol::primitives::nodes_where;

use super::task::State;
use crate::features::Feature;
use crate::simulation::checks::counters::Seen;
use crate::simulation::checks::invariants::{Invariant, require};
use crate::simulation::client::broadcast::Topic;
use crate::simulation::client::leases::Driver;
use crate::simulation::engine::clock::TrueTime;
use crate::simulation::engine::trace::note;
use crate::simulation::engine::world::World;
use crate::simulation::injection::bugs::Bug;

/// A lock in transfer, like `LockParts`.
#[derive(Clone, Copy, Debug)]
pub struct Parts {
    owner: usize,
    longest_ttl: Ttl,
    is_portable: bool,
    may_be_rewritten: bool,
    has_uncounted_key: bool,
    token: Option<FencingToken>,
    /// The end of its validity. Only a receiver on the same machine can read it.
    until: TrueTime,
    /// The nodes on which the giver could not remove its queue entries.
    queue_entries: NodeSet,
}

impl World {
    pub fn prepare_transfer(&mut self, task: usize, driver: usize) {
        if !self.plan.heals_early {
            return self.make_portable(task, driver);
        }
        let now = self.lease_now(driver);
        self.heal_for_transfer(
            task,
            driver,
            TransferHealing::new(&self.drivers[driver].lease, now),
        );
    }

    /// Takes a step, and polls for the replies.
    pub fn heal_for_transfer(&mut self, task: usize, driver: usize, mut healing: TransferHealing) {
        let client = self.drivers[driver].client;
        let is_usable = |node: &NodeId| {
            let link = &self.links[self.link_of(client, node.index())];
            link.connection.is_some() && !link.suspect
        };
        let usable = self.plan.quorums[client].all().filter(is_usable).collect();
        let connections = Connections { usable, ..Connections::default() };
        let now = self.lease_now(driver);
        let lease = &mut self.drivers[driver].lease;
        let call = lease.call();
        let Some(due) = healing.advance(lease, connections, self.plan.reply_timeout, now) else {
            return self.make_portable(task, driver);
        };
        if lease.call() != call {
            self.counters.add(Seen::CheckedForTransfer);
        }
        self.tasks[task].state = State::HealingForTransfer { driver, healing };
        self.wake_after(task, (due.since(now).as_nanos() as u64).clamp(1, self.plan.latency));
        self.drain(driver);
    }

    /// Tries to make the lease portable: removes its queue entry, and waits for the replies to its
    /// writes.
    fn make_portable(&mut self, task: usize, driver: usize) {
        let timeout = self.plan.reply_timeout.as_nanos() as u64;
        self.tasks[task].state = State::Transferring { driver, deadline: self.now + timeout };
        let Driver { client, ref mut lease, .. } = self.drivers[driver];
        lease.stop_healing();
        let nodes = lease.queue_entries();
        if nodes.is_empty() {
            return self.wake_after(task, 0);
        }
        let request =
            Auxiliary::LeaveQueue { owner: lease.owner(), client: self.clients[client].id };
        let operation = Operation::Auxiliary { key: lease.key().clone(), request };
        self.broadcast(client, vec![(nodes, operation)], Topic::QueueEntry(driver));
        self.wake_after(task, 2 * timeout);
    }

    pub fn left_queue(&mut self, driver: usize, replies: &[Reply]) {
        let Some(task) = self.drivers[driver].task else { return };
        if !matches!(self.tasks[task].state, State::Transferring { driver: own, .. } if own == driver)
        {
            return;
        }
        if replies.iter().any(Reply::is_granted) {
            self.counters.add(Seen::LeftQueueForTransfer);
        }
        self.drivers[driver].lease.handle_left_queues(nodes_where(replies, Reply::is_granted));
        self.wake_after(task, 0);
    }

    /// Ends the lease without a release, once its writes are answered or the deadline has passed.
    pub fn transfer(&mut self, task: usize, driver: usize, deadline: TrueTime) {
        let Driver { client, owner, ref lease, .. } = self.drivers[driver];
        if !lease.is_answered() && self.now < deadline {
            return self.wake_after(task, self.plan.latency.min(deadline - self.now));
        }
        let validity =
            lease.validity().filter(|validity| validity.holds_at(self.client_now(client)));
        let Some(validity) = validity.filter(|_| !self.is_excused(client)) else {
            return self.drop_guard(driver);
        };
        let parts = Parts {
            owner,
            longest_ttl: lease.longest_ttl(),
            is_portable: lease.is_portable()
                || self.injected_bug == Some(Bug::WritesInFlightIgnored),
            may_be_rewritten: lease.may_be_rewritten(),
            has_uncounted_key: lease.has_uncounted_key(),
            token: lease.fencing_token(),
            until: self.client_when(client, validity.until()),
            queue_entries: lease.queue_entries(),
        };
        note!(self, "task {task} transfers {parts:?}");
        self.owners[owner].is_transferred = true;
        self.leave_to_ttl(driver);
        self.drain(driver);
        self.forget_lease(task);
        self.send_parts(parts);
    }

    fn leave_to_ttl(&mut self, driver: usize) {
        let holder = &mut self.drivers[driver];
        holder.lease.transfer();
        (holder.task, holder.shown_until, holder.dropped) = (None, None, true);
        self.owners[holder.owner].nodes.iter_mut().for_each(|node| node.left_to_ttl = true);
    }

    /// Gives the parts to an idle task, mostly soon. They are lost if there is none.
    fn send_parts(&mut self, parts: Parts) {
        let is_idle = |task: &usize| {
            self.tasks[*task].state == State::Thinking && self.tasks[*task].parts.is_none()
        };
        let idle: Vec<_> = (0..self.tasks.len()).filter(is_idle).collect();
        if !idle.is_empty() && !self.healed {
            let task = self.draw.pick(&idle);
            let longest = if self.draw.chance(800) {
                4 * self.plan.latency
            } else {
                self.plan.restart_delay()
            };
            let delay = self.draw.below(longest);
            self.tasks[task].parts = Some(parts);
            self.wake_after(task, delay);
        }
    }

    pub fn resume(&mut self, task: usize, parts: Parts) {
        let Parts {
            owner,
            longest_ttl,
            is_portable,
            may_be_rewritten,
            has_uncounted_key,
            token,
            ..
        } = parts;
        let client = self.tasks[task].client;
        let now = self.client_now(client);
        let before = match self.draw.chance(500) {
            true => self.clients[client].clock.at(parts.until),
            false if is_portable => Instant::FAR_FUTURE,
            false => return self.think(task),
        };
        if now >= before {
            return self.think(task);
        }
        note!(self, "c{client} task {task} resumes o{owner} before {before:?}");
        let (key, ttl) = (self.owners[owner].key, self.draw_lock_ttl(self.tasks[task].client));
        let options = Options {
            queues: self.queues(client, key),
            contended: self.clients[client].contended_keys.contains(&self.keys[key]),
            fence: token.map(|token| self.fencing.carry(token)),
            ..Options::default()
        };
        let resumed = Resumed {
            longest_ttl,
            before,
            has_write_in_flight: !is_portable,
            may_be_rewritten: may_be_rewritten && !is_portable,
            has_uncounted_key,
        };
        let params = self.plan.params(client, ttl);
        let lease = Lease::resume(
            params,
            self.keys[key].clone(),
            self.owners[owner].owner,
            resumed,
            options,
            now,
        );
        self.witness_resume(client, parts, ttl);
        let driver = self.drivers.len();
        let mut holder = Driver::new(lease, client, task, owner, ttl.as_millis(), self.now);
        holder.parts = Some(parts);
        self.drivers.push(holder);
        self.tasks[task].state = State::Resuming(driver);
        self.grow_impatient(task, 4 * self.plan.latency);
        self.drain(driver);
    }

    /// The receiver takes over the owner's keys on the nodes that it knows.
    fn witness_resume(&mut self, client: usize, parts: Parts, ttl: Ttl) {
        let now = self.client_now(client);
        let record = &mut self.owners[parts.owner];
        record.client = client;
        record.longest_ttl = record.longest_ttl.max(ttl.max(parts.longest_ttl).as_millis());
        for (index, node) in record.nodes.iter_mut().enumerate() {
            // A queue entry may get a reservation at any time. That expires by itself.
            let has_entry = parts.queue_entries.contains(NodeId::new(index));
            node.written = self.plan.quorums[client].all().contains(NodeId::new(index));
            node.left_to_ttl = has_entry || !node.written;
            node.effective_late |= has_entry;
            (node.last_sent, node.last_granted) = (now, now);
        }
    }

    pub fn resume_ended(&mut self, task: usize, driver: usize, event: LeaseEvent) {
        match (event, self.drivers[driver].parts) {
            (LeaseEvent::Held(_), Some(parts)) => {
                self.counters.add(if parts.is_portable {
                    Seen::Resumed
                } else {
                    Seen::ResumedInDoubt
                });
                self.features[self.owners[parts.owner].key].insert(Feature::Transfer);
                self.begin_to_hold(task, vec![driver]);
            }
            (LeaseEvent::Failed(Failure::Unavailable), Some(parts)) => {
                self.counters.add(Seen::ResumeUnconfirmed);
                self.leave_to_ttl(driver);
                // It may have extended keys, by a TTL that the next holder does not know.
                self.owners[parts.owner]
                    .nodes
                    .iter_mut()
                    .for_each(|node| node.effective_late = true);
                self.forget_lease(task);
                if self.draw.chance(700) {
                    self.send_parts(parts);
                }
            }
            _ => {
                self.counters.add(Seen::ResumeRefused);
                self.abandon(driver);
            }
        }
    }

    /// Checks that nobody else has held a resumed lock's key since its acquire. Call it when the
    /// lease becomes valid: a client that is paused before it reads the event gets a guard that has
    /// expired.
    pub fn see_continuity(&mut self, driver: usize) {
        let Driver { owner, client, .. } = self.drivers[driver];
        let last = self.last_holders[self.owners[owner].key];
        let finding =
            require(last == self.owners[owner].holder_at_grant || self.is_excused(client), || {
                format!("o{owner} is resumed, and o{last:?} held the lock in between")
            });
        self.demand(Invariant::TransferIsContinuous, finding);
    }
}
