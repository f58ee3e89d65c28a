//! Wake-ups: the delivery of a node's `PUBLISH` to its clients, and of the real `Cohorts`' signals
//! to their waiters.

use std::time::Duration;

use redquorum::node::store::WakeUp;
use redquorum::protocol::lock::message::{ClientId, Operation, Owner, Reply};
use redquorum::protocol::lock::{Instant, NodeId};
use redquorum::protocol::waiting::contended_keys::QueueHint;
use redquorum::protocol::waiting::signal::Signal;

use crate::simulation::checks::counters::Seen;
use crate::simulation::checks::invariants::{Invariant, require};
use crate::simulation::checks::queue_invariants;
use crate::simulation::engine::clock::{MILLI, TrueTime};
use crate::simulation::engine::draw::PerMille;
use crate::simulation::engine::trace::note;
use crate::simulation::engine::world::{Event, World};
use crate::simulation::injection::bugs::Bug;
use crate::simulation::nodes::network::Purpose;

/// A wake-up on its way.
#[derive(Clone, Debug)]
pub struct Publication {
    pub connection: usize,
    pub owner: usize,
    pub key: usize,
}

/// The id of a client in the queues.
pub fn client_id(client: usize) -> ClientId {
    let mut bytes = [0xc1; 16];
    bytes[0] = client as u8;
    ClientId::from_bytes(bytes)
}

impl World {
    /// Sends a node's publish to the clients that listen there.
    pub fn publish(&mut self, server: usize, wake_ups: Vec<WakeUp>) {
        for wake_up in wake_ups {
            let client = self.clients.iter().position(|client| client.id == wake_up.client);
            let key = self.keys.iter().position(|key| *key == wake_up.key);
            let (Some(client), Some(key), Some(owner)) =
                (client, key, self.owner_number(wake_up.owner))
            else {
                continue;
            };
            if self.injected_bug == Some(Bug::NeverWokenNorPolling) {
                continue;
            }
            self.strike_at_hand_over(owner);
            for connection in 0..self.connections.len() {
                let line = &self.connections[connection];
                if line.listens && (line.client, line.server) == (client, server) {
                    self.send_wake_up(Publication { connection, owner, key });
                }
            }
        }
    }

    fn send_wake_up(&mut self, publication: Publication) {
        let connection = publication.connection;
        let line = &self.connections[connection];
        let trouble = self.plan.wake_faults > PerMille(0)
            && !self.healed
            && self.draw.happens(self.plan.wake_faults);
        let lost = line.closed || line.broken || line.mute || (trouble && self.draw.chance(500));
        if lost {
            note!(self, "wake-up of o{} is lost on #{connection}", publication.owner);
            self.counters.add(Seen::WakeUpLost);
            self.owners[publication.owner].wake_lost = true;
            return;
        }
        let way = self.way(connection);
        let mut at = self.reply_arrival(connection, way);
        if trouble {
            self.faults += 1;
            let late = self.draw.spread(self.plan.latency, 1_500 * MILLI);
            if self.draw.chance(500) {
                self.counters.add(Seen::WakeUpTwice);
                self.arrive_at_client(publication.clone(), at + late);
            } else {
                at += late;
            }
        }
        let at = at.max(self.aimed_at_the_end(publication.owner).unwrap_or(at));
        self.arrive_at_client(publication, at);
    }

    /// A wake-up may come just when the wait of its waiter ends.
    fn aimed_at_the_end(&mut self, owner: usize) -> Option<TrueTime> {
        let waiter = &self.waiters[self.owners[owner].waiter?];
        let deadline = self.tasks[waiter.task].acquiring.deadline;
        if self.healed || self.plan.calm || waiter.over || deadline == Instant::FAR_FUTURE {
            return None;
        }
        let ends = self.client_when(waiter.client, deadline);
        let soon = ends > self.now && ends < self.now + 1_500 * MILLI;
        let latency = self.plan.latency;
        (soon && self.draw.happens(self.plan.bad_timing))
            .then(|| ends.saturating_sub(latency) + self.draw.below(2 * latency))
    }

    fn arrive_at_client(&mut self, publication: Publication, at: u64) {
        let number = self.publications.len();
        self.publications.push(publication);
        self.schedule(at, Event::WakeUp(number));
    }

    /// A waiter learns that it was woken, although it was not.
    pub fn wake_falsely(&mut self) {
        let standing = (0..self.waiters.len()).filter(|waiter| !self.waiters[*waiter].over);
        let standing: Vec<usize> = standing.collect();
        if standing.is_empty() {
            return;
        }
        let waiter = &self.waiters[self.draw.pick(&standing)];
        let (client, node) = (waiter.client, waiter.node);
        // The first key is the gate, or a slot of the semaphore.
        let (owner, key) = (waiter.owner, if waiter.takes_turns { 0 } else { waiter.key });
        let link = self.link_of(client, node);
        if let (Some(owner), Some(connection)) = (owner, self.links[link].connection) {
            self.counters.add(Seen::WokenFalsely);
            self.arrive_at_client(Publication { connection, owner, key }, self.now + 1);
        }
    }

    /// A wake-up is read by its client.
    pub fn hear(&mut self, number: usize) {
        let Publication { connection, owner, key } = self.publications[number];
        let (client, node) =
            (self.connections[connection].client, self.connections[connection].node);
        if self.connections[connection].closed {
            note!(self, "wake-up of o{owner} is lost with #{connection}");
            self.counters.add(Seen::WakeUpLost);
            self.owners[owner].wake_lost = true;
            return;
        }
        note!(self, "c{client} ⇐ {}: wake-up of o{owner}", NodeId::new(node));
        if self.injected_bug == Some(Bug::WakeUpsUnheard) {
            return;
        }
        let (now, subject) = (self.client_now(client), self.owners[owner].owner);
        let cohorts = &mut self.clients[client].cohorts;
        let cleanup =
            cohorts.handle_wake_up(NodeId::new(node), subject, self.keys[key].clone(), now);
        let cleanup = cleanup.filter(|_| self.injected_bug != Some(Bug::StaleWakeUpIgnored));
        self.deliver_signals(client, false);
        if self.owners[owner].is_transferred {
            self.counters.add(Seen::WokenAfterTransfer);
            // It may have resumed and released the lock since.
            let finding = require(cleanup.is_none() || self.owners[owner].retired, || {
                format!("c{client} releases o{owner}, which it has transferred")
            });
            return self.demand(Invariant::TransferKeepsKey, finding);
        }
        // If a wake-up arrives twice within a short time, only the first is passed on: that release
        // is in flight or done.
        let named = self.owners[owner].nodes[node].named;
        let just_answered =
            self.owners[owner].retired && now.since(named) < Duration::from_millis(100);
        let answered = cleanup.is_some() || just_answered;
        let finding = queue_invariants::stale_wake_up_is_answered(
            owner,
            self.owners[owner].retired,
            answered,
        );
        self.demand(Invariant::StaleWakeUpIsAnswered, finding);
        if let Some(cleanup) = cleanup {
            self.counters.add(Seen::StaleWakeUpAnswered);
            let record = &mut self.owners[owner];
            record.retired = true;
            record.nodes[node].named = now;
            self.take_on(client, owner, cleanup, true);
        }
    }

    /// Updates the client's contended keys from the reply to a release.
    pub fn note_queue(&mut self, client: usize, node: usize, call: usize, reply: &Reply) {
        if let Operation::HandOver { key, .. } | Operation::Release { key, asks: true, .. } =
            &self.calls[call].operation
        {
            let hint = match self.calls[call].purpose {
                Purpose::Lease { call, .. } | Purpose::Line { call, .. } => {
                    QueueHint::of_call(call, reply)
                }
                Purpose::Settlement { .. } | Purpose::Nobody | Purpose::Broadcast { .. } => {
                    QueueHint::of_success(reply)
                }
            };
            self.clients[client].contended_keys.released(key, NodeId::new(node), hint);
            let now = self.client_now(client);
            self.clients[client].possible_waiters.released(key, NodeId::new(node), reply, now);
        }
    }

    /// Puts signals into the waiters' mailboxes, and returns whether there were any. Signals for an
    /// earlier owner of a waiter are lost. `urged` means that the last leader had a reason to poll
    /// early, which the new leader inherits.
    pub fn deliver_signals(&mut self, client: usize, urged: bool) -> bool {
        let mut any = false;
        while let Some((owner, signal)) = self.clients[client].cohorts.poll_signal() {
            self.deliver_signal(owner, signal, urged);
            any = true;
        }
        self.set_cohorts_timer(client);
        any
    }

    fn deliver_signal(&mut self, owner: Owner, signal: Signal, urged: bool) {
        let number =
            self.owner_number(owner).and_then(|owner| Some((owner, self.owners[owner].waiter?)));
        let Some((owner, number)) = number else { return };
        if self.waiters[number].over
            || self.waiters[number].owner != Some(owner)
            || self.keeps_signal_back(number, signal)
        {
            return;
        }
        let waiter = &mut self.waiters[number];
        let node = NodeId::new(waiter.node);
        match signal {
            Signal::Leads(Some(_)) => {
                self.counters.add(Seen::LeadPassedOn);
                waiter.urged |= urged;
            }
            Signal::Nudged => waiter.urges = true,
            Signal::Usable(usable) => waiter.urges |= usable == node,
            Signal::Enter(_) => waiter.urges = true,
            Signal::Woken | Signal::Offered(_) | Signal::Leads(None) | Signal::Useless(_) => {}
        }
        let quiet = waiter.signals.is_empty();
        waiter.signals.add(signal);
        if quiet {
            self.schedule(self.now, Event::Signal(number));
        }
    }

    /// Sets the timer of a client's cohorts.
    pub fn set_cohorts_timer(&mut self, client: usize) {
        let Some(due) = self.clients[client].cohorts.poll_timeout() else { return };
        let at = self.client_when(client, due).max(self.now + 1);
        let actor = &mut self.clients[client];
        if at < actor.cohorts_timer || actor.cohorts_timer <= self.now {
            actor.cohorts_timer = at;
            self.schedule(at, Event::Cohorts(client));
        }
    }

    /// The timer of a client's cohorts fires: a leader is overdue, or a paced request is due.
    pub fn cohorts_timer(&mut self, client: usize) {
        let now = self.client_now(client);
        self.clients[client].cohorts.handle_timeout(now);
        while let Some((owner, signal)) = self.clients[client].cohorts.poll_signal() {
            if !self.keeps_leader(signal) {
                self.deliver_signal(owner, signal, true);
            }
        }
        self.set_cohorts_timer(client);
    }

    /// A node accepts calls again.
    pub fn tell_usable(&mut self, client: usize, node: usize) {
        self.clients[client].cohorts.handle_usable(NodeId::new(node));
        self.deliver_signals(client, false);
    }
}
