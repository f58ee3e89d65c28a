//! What really happened in the queues: the waiters and their positions, the reservations and the
//! polls.
//!
//! It is written while commands are executed and owners are sent. The nodes' own data is compared
//! with it.

use redquorum::node::store::WakeUp;
use redquorum::protocol::lock::message::{ConnectionId, HolderValue, Operation, Owner, Reply};
use redquorum::protocol::lock::{NodeId, NodeSet};

use super::counters::Seen;
use super::invariants::{self, Invariant};
use super::{queue_invariants, request_invariants};
use crate::simulation::client::host::Queued;
use crate::simulation::engine::clock::{MICRO, TrueTime};
use crate::simulation::engine::trace::note;
use crate::simulation::engine::world::World;
use crate::simulation::nodes::server::Health;
use crate::simulation::workload::primitives::Primitive;

/// The queue for one key at one node.
#[derive(Clone, Debug, Default)]
pub struct QueueWitness {
    /// The waiters in the order of their arrival.
    pub waiting: Vec<usize>,
    /// The waiters that got a reservation, in that order, and neither hold the lock nor have left.
    pub reserved: Vec<usize>,
    /// The owner that has the reservation and has not claimed yet.
    pub unclaimed: Option<usize>,
    /// The last owner whose reservation expired.
    lapsed: Option<usize>,
    /// The deadline for the hand-over that must follow a release that left the key free.
    awaited: Option<TrueTime>,
}

/// A key before and after a command.
#[derive(Clone, Debug)]
pub struct Change {
    pub before: Option<HolderValue>,
    pub after: Option<HolderValue>,
}

/// A command that a node has executed.
#[derive(Clone, Copy)]
struct Execution<'a> {
    key: usize,
    node: usize,
    /// The command's owner.
    subject: usize,
    /// The owner that has the key afterwards.
    holder: Option<usize>,
    operation: &'a Operation,
    reply: &'a Reply,
    change: &'a Change,
}

impl World {
    /// The index of an owner, which is encoded in the bytes after its `OwnerKind` mark.
    pub fn owner_number(&self, owner: Owner) -> Option<usize> {
        let number = u32::from_be_bytes(owner.to_bytes()[4..8].try_into().ok()?) as usize;
        self.owners.get(number).filter(|record| record.owner == owner).map(|_| number)
    }

    fn owner_of(&self, value: Option<&HolderValue>) -> Option<usize> {
        match value {
            Some(HolderValue::Owner(owner)) => self.owner_number(*owner),
            _ => None,
        }
    }

    pub fn queue_record(&mut self, key: usize, node: usize) -> &mut QueueWitness {
        let place = key * self.plan.nodes + node;
        &mut self.queue_records[place]
    }

    /// A node executed a command. `subject` is the command's owner.
    pub fn witness_queue(
        &mut self,
        node: usize,
        subject: usize,
        operation: &Operation,
        reply: &Reply,
        change: &Change,
        wake_ups: &[WakeUp],
    ) {
        let key = self.key_number(operation.key());
        let holder = self.owner_of(change.after.as_ref());
        let execution = Execution { key, node, subject, holder, operation, reply, change };
        // The waiters that were woken without a reservation: readers, and waiters for a permit.
        let woken = wake_ups.iter().filter_map(|wake_up| self.owner_number(wake_up.owner));
        let mut turns: Vec<_> = woken.filter(|owner| Some(*owner) != holder).collect();

        self.see_lapsed_reservation(key, node, subject, operation, change);
        match operation {
            Operation::Queue { rename_from, yields, .. } => {
                let earlier = rename_from.and_then(|earlier| self.owner_number(earlier));
                self.see_poll(execution, earlier, *yields, &mut turns);
            }
            Operation::HandOver { .. } | Operation::Release { .. } => self.see_release(execution),
            _ => {}
        }

        turns.into_iter().for_each(|owner| self.see_turn(node, owner, true));
        self.see_taken(key, node, change);
    }

    /// A waiter has polled. Its owner takes the place of the `earlier` one, if there is one.
    fn see_poll(
        &mut self,
        execution: Execution<'_>,
        earlier: Option<usize>,
        yields: bool,
        turns: &mut Vec<usize>,
    ) {
        let Execution { key, node, subject, holder, reply, change, .. } = execution;
        let is_accepted =
            matches!(reply, Reply::Queued(_) | Reply::Offered { .. } | Reply::Reserved);
        if let Some(earlier) = earlier.filter(|_| is_accepted) {
            self.owners[earlier].nodes[node].in_queue = false;
        }

        match reply {
            Reply::Queued(place) => {
                self.see_place(key, node, subject, place.entered, yields);
                if let Some(next) = holder.filter(|_| change.before != change.after) {
                    self.see_handed(key, node, next);
                    self.counters.add(Seen::HandedOverByPoll);
                }
            }
            Reply::Offered { score, .. } => {
                // The waiters that the poll has woken come before its own.
                turns.drain(..).for_each(|owner| self.see_turn(node, owner, true));
                self.see_offer(execution, earlier.is_some(), score.is_some());
            }
            Reply::Reserved => self.see_own_reservation(execution, earlier.is_some()),
            _ => {}
        }
    }

    /// A poll has been offered a slot.
    fn see_offer(&mut self, execution: Execution<'_>, is_rename: bool, has_position: bool) {
        let Execution { node, subject, operation, .. } = execution;
        let waits = self.owners[subject].nodes[node].in_queue;
        let is_newcomer = self
            .waiter_of(subject)
            .is_some_and(|waiter| waiter.arrival.is_none() && !waiter.had_turn);
        if !is_rename && (waits || is_newcomer) {
            self.see_turn(node, subject, false);
        }
        if has_position && let Some(waiter) = self.owners[subject].waiter {
            self.waiters[waiter].arrival.get_or_insert(self.now);
        }

        // An owner that missed an offer may have re-entered. Repeating that offer leaves the new
        // entry.
        let server = &mut self.servers[node];
        let entries = server.store.in_queue(operation.key(), server.clock.at(self.now));
        self.owners[subject].nodes[node].in_queue =
            waits && entries.contains(&self.owners[subject].owner);
    }

    /// A poll has found the key reserved for its own owner, or has reserved it.
    fn see_own_reservation(&mut self, execution: Execution<'_>, is_rename: bool) {
        let Execution { key, node, subject, change, .. } = execution;
        // A claim without a wake-up is a reason for the client's next waiter to poll early.
        self.idle_polls.remove(&(self.owners[subject].client, key, node));

        let is_new = change.before != change.after;
        if !is_new && self.owners[subject].wake_lost {
            self.counters.add(Seen::LostWakeUpMadeUpFor);
        }
        if is_new && !is_rename {
            self.see_reservation(key, node, subject, false);
        }

        // A waiter that claimed the free key before its turn had kept its entry until now.
        self.owners[subject].nodes[node].in_queue = false;
        let waiter = self.owners[subject].waiter;
        let queue = self.queue_record(key, node);
        queue.waiting.retain(|other| Some(*other) != waiter);
        queue.unclaimed = Some(subject);
    }

    /// An owner has been released, with or without a hand-over.
    fn see_release(&mut self, execution: Execution<'_>) {
        let Execution { key, node, subject, holder, operation, reply, change } = execution;
        // An entry names its client, so the receiver of a transfer cannot remove the giver's.
        if let Operation::HandOver { client, .. } = operation
            && self
                .waiter_of(subject)
                .is_none_or(|waiter| self.clients[waiter.client].id == *client)
        {
            self.witness_dequeue(node, subject);
        }

        let own = self.owner_of(change.before.as_ref()) == Some(subject);
        if let Some(waiter) = self.owners[subject].waiter.filter(|_| own) {
            // It has returned its reservation, although it leaves only with the reply.
            self.queue_record(key, node).reserved.retain(|other| *other != waiter);
        }

        match holder {
            Some(next) if next != subject && change.before != change.after => {
                self.see_handed(key, node, next);
                if own && self.owners[subject].undone {
                    self.counters.add(Seen::UndoHandedOver);
                }
            }
            None if own => self.witness_release_that_asked(node, subject, reply),
            _ => {}
        }
    }

    /// A node removes the owner's entry, if it has one.
    pub fn witness_dequeue(&mut self, node: usize, owner: usize) {
        let had_entry = std::mem::take(&mut self.owners[owner].nodes[node].in_queue);
        if let (true, Some(waiter)) = (had_entry, self.owners[owner].waiter) {
            self.queue_record(self.owners[owner].key, node)
                .waiting
                .retain(|other| *other != waiter);
        }
    }

    /// The newest waiter has taken the position of one that gave up. From now on it counts as
    /// having arrived with that one.
    pub fn witness_donation(&mut self, node: usize, donor: Owner, recipient: Owner, score: u64) {
        let waiter = |owner| self.owners[self.owner_number(owner)?].waiter;
        let (Some(donor), Some(recipient)) = (waiter(donor), waiter(recipient)) else { return };
        note!(self, "w{donor} donates its turn to w{recipient}");
        self.counters.add(Seen::TurnDonated);
        let Queued { key, arrival, had_turn, .. } = self.waiters[donor];
        if self.plan.calm {
            let finding =
                invariants::require(had_turn, || format!("w{donor} donates before its turn"));
            self.demand(Invariant::FirstComeFirstServed, finding);
        }
        self.waiters[recipient].arrival = arrival;
        self.waiters[recipient].donations.push(score);
        let waiting = &mut self.queue_record(key, node).waiting;
        waiting.retain(|other| *other != recipient);
        waiting.insert(0, recipient);
    }

    fn waiter_of(&self, owner: usize) -> Option<&Queued> {
        Some(&self.waiters[self.owners[owner].waiter?])
    }

    /// A node offers a slot to an owner, or wakes it behind another reader.
    fn see_turn(&mut self, node: usize, owner: usize, woken: bool) {
        let is_reader = self.plan.primitive == Primitive::ReadWrite;
        self.counters.add(if is_reader { Seen::ReadersWokenTogether } else { Seen::SlotOffered });
        self.see_reservation(self.owners[owner].key, node, owner, woken);
        self.owners[owner].nodes[node].in_queue = false;
    }

    /// A release left the key free. If a client waits, the reply says so, and a hand-over follows.
    pub fn witness_release_that_asked(&mut self, node: usize, subject: usize, reply: &Reply) {
        let key = self.owners[subject].key;
        let is_free = self.servers[node].value(&self.keys[key], self.now).is_none();
        let mut waiting = self.queue_record(key, node).waiting.clone();
        waiting.retain(|waiter| !self.waiters[*waiter].may_be_skipped);
        if *reply == Reply::Awaited {
            self.counters.add(Seen::ReleaseAwaited);
            let until = self.now + queue_invariants::REPLY_AND_COMMAND * self.plan.latency;
            let queue = self.queue_record(key, node);
            queue.awaited =
                queue.awaited.or(Some(until)).filter(|_| is_free && !waiting.is_empty());
        } else if is_free && self.plan.calm {
            let finding = queue_invariants::release_hands_over(&waiting, node);
            self.demand(Invariant::ReleaseHandsOver, finding);
        }
    }

    /// A key that was left free for a hand-over has an owner again, or no waiter is left.
    fn see_taken(&mut self, key: usize, node: usize, change: &Change) {
        let now = self.now;
        let queue = self.queue_record(key, node);
        if change.after.is_none() {
            queue.awaited = queue.awaited.filter(|_| !queue.waiting.is_empty());
            return;
        }
        let Some(until) = queue.awaited.take() else { return };
        if self.plan.calm {
            let finding = queue_invariants::hand_over_follows(now, until, node);
            self.demand(Invariant::ReleaseHandsOver, finding);
        }
    }

    fn see_handed(&mut self, key: usize, node: usize, next: usize) {
        self.see_reservation(key, node, next, true);
        self.owners[next].nodes[node].in_queue = false;
        self.queue_record(key, node).unclaimed = Some(next);
    }

    /// Detects a reservation that expired unused.
    fn see_lapsed_reservation(
        &mut self,
        key: usize,
        node: usize,
        subject: usize,
        operation: &Operation,
        change: &Change,
    ) {
        let Some(reserved) = self.queue_record(key, node).unclaimed else { return };
        let renames = matches!(operation, Operation::Queue { rename_from: Some(earlier), .. }
            if self.owner_number(*earlier) == Some(reserved));
        if self.owner_of(change.before.as_ref()) == Some(reserved) {
            if reserved == subject || renames {
                self.queue_record(key, node).unclaimed = None;
            }
            return;
        }
        self.queue_record(key, node).unclaimed = None;
        self.queue_record(key, node).lapsed = Some(reserved);
        for waiter in self.queue_record(key, node).waiting.clone() {
            self.waiters[waiter].may_be_skipped |=
                self.waiters[waiter].client == self.owners[reserved].client;
        }
        note!(self, "the reservation of {} for o{reserved} has run out", NodeId::new(node));
        self.counters.add(Seen::VoteRanOut);
        // A waiter that claimed before its turn may have won on the other nodes. While it holds the
        // lock, the reservation delays nobody.
        let is_holder = self.holders.iter().any(|driver| self.drivers[*driver].owner == reserved);
        if self.plan.calm && !is_holder && !self.owners[reserved].has_queued_as_holder {
            self.demand(
                Invariant::ReservationsAreUsed,
                queue_invariants::reservations_are_used(Some(reserved), node),
            );
        }
    }

    fn see_place(&mut self, key: usize, node: usize, subject: usize, entered: bool, yields: bool) {
        self.owners[subject].nodes[node].in_queue = true;
        let finding = invariants::settled_stays_clear(&self.owners[subject], node);
        self.demand(Invariant::SettledStaysClear, finding);
        if self.owners[subject].retired && entered {
            self.counters.add(Seen::DeadOwnerInQueue);
        }
        let Some(waiter) = self.owners[subject].waiter else { return };
        // A waiter that yields has had the reservation, so nobody on this node came before it.
        let arrival =
            *self.waiters[waiter].arrival.get_or_insert(if yields { 0 } else { self.now });
        let QueueWitness { waiting, reserved, .. } =
            &mut self.queue_records[key * self.plan.nodes + node];
        reserved.retain(|other| !yields || *other != waiter);
        if !waiting.contains(&waiter) {
            // After a failed claim, a reader, a waiter for a permit or one that yields re-enters at
            // its old position. Waiters that arrived in the same instant came over one connection,
            // in the order in which they began to wait.
            let is_later = |other: &usize| {
                (yields || self.waiters[waiter].takes_turns)
                    && (self.waiters[*other].arrival, *other) > (Some(arrival), waiter)
            };
            waiting.insert(waiting.iter().position(is_later).unwrap_or(waiting.len()), waiter);
        }
        let elsewhere = (0..self.plan.nodes).any(|other| {
            let live = |waiter: &usize| !self.waiters[*waiter].over;
            other != node
                && self.queue_records[key * self.plan.nodes + other].waiting.iter().any(live)
        });
        if elsewhere {
            self.counters.add(Seen::TwoQueues);
        }
    }

    /// A node reserves the key for an owner: by a hand-over, or because its poll found the key
    /// free.
    fn see_reservation(&mut self, key: usize, node: usize, owner: usize, handed: bool) {
        if handed {
            let finding =
                queue_invariants::handed_only_to_the_queue(&self.owners[owner], node, owner);
            self.demand(Invariant::HandedOnlyToTheQueue, finding);
            self.demand(
                Invariant::SettledStaysClear,
                invariants::settled_stays_clear(&self.owners[owner], node),
            );
            self.counters.add(Seen::HandedOver);
        }
        let Some(waiter) = self.owners[owner].waiter else { return };
        if handed && self.clients[self.waiters[waiter].client].deaf {
            self.counters.add(Seen::PollerHandedTo);
        }
        let mut waiting = self.queue_record(key, node).waiting.clone();
        waiting.retain(|other| {
            *other == waiter
                || !self.are_tied(waiter, *other) && !self.waiters[*other].has_used_a_donation()
        });
        for skipped in
            waiting.iter().take_while(|other| **other != waiter && waiting.contains(&waiter))
        {
            self.see_skipped(key, node, *skipped);
        }
        // A node skips a client that lets a reservation expire. One that crosses its waiter's own
        // claim can do so.
        waiting.retain(|other| *other == waiter || !self.waiters[*other].may_be_skipped);
        if self.plan.calm {
            self.demand(
                Invariant::FirstComeFirstServed,
                queue_invariants::first_come_first_served(&waiting, waiter),
            );
        }
        self.waiters[waiter].had_turn = true;
        // Readers and waiters for a permit claim concurrently, so their order is not recorded.
        let left = self.waiters[waiter].over || self.waiters[waiter].takes_turns;
        let queue = self.queue_record(key, node);
        queue.waiting.retain(|other| *other != waiter);
        if !left && !queue.reserved.contains(&waiter) {
            queue.reserved.push(waiter);
        }
    }

    /// Whether two waiters may have the same position after one has re-entered. Positions count
    /// microseconds, and a simulated server, unlike a real one, can execute two commands in the
    /// same microsecond.
    fn are_tied(&self, waiter: usize, other: usize) -> bool {
        let (waiter, other) = (&self.waiters[waiter], &self.waiters[other]);
        let gap = waiter.arrival.zip(other.arrival).map(|(one, other)| one.abs_diff(other));
        (waiter.had_turn || other.had_turn) && gap.is_some_and(|gap| gap < MICRO)
    }

    /// An earlier waiter was passed over.
    fn see_skipped(&mut self, key: usize, node: usize, waiter: usize) {
        let Queued { client, owner, .. } = self.waiters[waiter];
        let listens = |connection: &crate::simulation::nodes::network::Connection| {
            connection.listens && (connection.client, connection.node) == (client, node)
        };
        let present = self.connections.iter().any(listens);
        let lapsed = self.queue_record(key, node).lapsed;
        let hangs = lapsed.is_some_and(|lapsed| self.owners[lapsed].client == client);
        if !present {
            self.counters.add(Seen::DeadClientSkipped);
        } else if hangs || owner.is_some() && self.clients[client].paused_until > self.now {
            self.counters.add(Seen::HungClientSkipped);
        }
    }

    /// The waiter's claim was granted.
    pub fn grant_in_queue(&mut self, waiter: usize) {
        let Queued { key, node, takes_turns, arrival, .. } = self.waiters[waiter];
        self.counters.add(Seen::HandOverClaimed);
        let mut reserved = self.queue_record(key, node).reserved.clone();
        // A later waiter can get the reservation if this one has already removed its entry. It is
        // not overtaken.
        reserved.retain(|other| arrival.is_none() || self.waiters[*other].arrival <= arrival);
        // After a release by its own client, the next waiter claims without a reservation. It
        // cannot know that the node has made one for another waiter since its last poll, for one
        // that is first again after a failed claim, or after skipping its client.
        let was_first = self.waiters[waiter].place.is_some_and(|(_, _, position)| position == 0);
        let was_skipped = self.waiters[waiter].may_be_skipped;
        let has_failed = |first: &usize| self.waiters[*first].owners.len() > 1;
        let has_claimed_early = !reserved.contains(&waiter)
            && (was_first || was_skipped || reserved.first().is_some_and(has_failed));
        if self.plan.calm && !takes_turns && !has_claimed_early {
            let finding = queue_invariants::grants_follow_reservations(&reserved, waiter);
            self.demand(Invariant::FirstComeFirstServed, finding);
        }
        let holders = match self.plan.primitive {
            Primitive::Semaphore(permits) => permits,
            Primitive::ReadWrite => self.tasks.len(),
            Primitive::Lock | Primitive::Multi => 1,
        };
        for other in self.tasks.iter().filter_map(|task| task.acquiring.waiter).collect::<Vec<_>>()
        {
            let earlier = &mut self.waiters[other];
            if self.plan.calm
                && earlier.key == key
                && earlier.arrival.is_some_and(|first| arrival.is_none_or(|own| first < own))
                && other != waiter
                && !earlier.has_used_a_donation()
                && (earlier.claim.is_none() || earlier.claim != earlier.overtaken_in)
            {
                earlier.overtaken_in = earlier.claim;
                earlier.overtaken += 1;
                let finding =
                    request_invariants::overtaken_rarely(other, earlier.overtaken, holders);
                self.demand(Invariant::OvertakenRarely, finding);
            }
        }
        for node in 0..self.plan.nodes {
            self.queue_record(key, node).reserved.retain(|other| *other != waiter);
        }
    }

    /// A lease that never queued was acquired. Counts it if the key was reserved for a waiter.
    pub fn grant_beside_the_queue(&mut self, key: usize) {
        let overtaken =
            (0..self.plan.nodes).any(|node| self.queue_record(key, node).unclaimed.is_some());
        if overtaken {
            self.counters.add(Seen::NewcomerWon);
        }
    }

    /// A waiter has left. On every node, each of its owners was released, or another owner took its
    /// place over.
    pub fn witness_leaving(&mut self, waiter: usize, claimed: bool) {
        let Queued { key, owner, .. } = self.waiters[waiter];
        for place in 0..self.waiters[waiter].owners.len() {
            let one = self.waiters[waiter].owners[place];
            if claimed && Some(one) == owner {
                continue;
            }
            let finding = invariants::release_reaches_every_write(&self.owners[one]);
            self.demand(Invariant::ReleaseReachesEveryWrite, finding);
        }
        for node in 0..self.plan.nodes {
            self.queue_record(key, node).reserved.retain(|other| *other != waiter);
        }
    }

    /// A rename is sent: the earlier owner is never sent again.
    pub fn witness_take_over(&mut self, node: usize, operation: &Operation) {
        let Operation::Queue { rename_from: Some(earlier), .. } = operation else { return };
        let Some(earlier) = self.owner_number(*earlier) else { return };
        let record = &mut self.owners[earlier];
        record.retired = true;
        record.nodes[node].taken_over = true;
    }

    /// A rename got its reply. If all requests of the earlier owner went over the same connection,
    /// no trace of it is left. Otherwise it has been released as well.
    pub fn taken_over(&mut self, earlier: usize, node: usize, connection: ConnectionId) {
        if self.owners[earlier].nodes[node].released {
            self.counters.add(Seen::TakenOverElsewhere);
        } else {
            let same = self.owners[earlier].nodes[node].connection == connection;
            self.counters.add(if same { Seen::TakenOver } else { Seen::TakenOverElsewhere });
            self.settle(earlier, node);
        }
    }

    /// A waiter stops waiting for the pacer: it enters the queue, or gives up.
    pub fn witness_turn(&mut self, waiter: usize) {
        let Some(since) = self.waiters[waiter].enters.take() else { return };
        let client = self.waiters[waiter].client;
        let polled_from = self.tasks[self.waiters[waiter].task].polled_from;
        let resumed =
            self.clients[client].clock.at(self.clients[client].paused_until.max(polled_from));
        // A correction of the clock is no time that the waiter has spent.
        let since = since.max(resumed).max(self.clients[client].clock_advanced);
        let waited = self.client_now(client).since(since);
        let finding = queue_invariants::turn_comes(waiter, waited);
        self.demand(Invariant::TurnComes, finding);
    }

    /// A waiter polls its queue.
    pub fn witness_poll(&mut self, waiter: usize, node: usize, operation: &Operation) {
        let Operation::Queue { owner, rename_from, polls, .. } = operation else { return };
        let Queued { client, key, place, takes_turns, had_turn, .. } = self.waiters[waiter];
        // After a failed claim, a waiter polls when its slot is no longer withheld.
        let urged = std::mem::take(&mut self.waiters[waiter].urged) || (takes_turns && had_turn);
        let now = self.client_now(client);
        self.witness_turn(waiter);
        let polled_before =
            self.owner_number(*owner).is_some_and(|owner| self.owners[owner].nodes[node].written);
        let idle = place.is_some_and(|(at, _, before)| at == node && before > 1);
        if rename_from.is_some() || *polls || !polled_before {
            return;
        }
        self.counters.add(Seen::Polled);
        if idle && !urged {
            let previous = self.idle_polls.insert((client, key, node), now);
            if self.plan.calm {
                self.demand(
                    Invariant::OnePollsForAll,
                    queue_invariants::one_polls_for_all(previous, now),
                );
            }
        }
    }

    /// Checks that no waiter stays on a lower-ranked node longer than it has to.
    pub fn see_where_it_stands(&mut self, waiter: usize) {
        if self.waiters[waiter].stands_aside {
            return;
        }
        let client = self.waiters[waiter].client;
        let now = self.client_now(client);
        let resumed = self.clients[client].clock.at(self.clients[client].paused_until);
        // The waiter could not act in the time that its clock has skipped.
        let resumed = resumed.max(self.clients[client].clock_advanced);
        let Queued { node, key, takes_turns, had_turn, .. } = self.waiters[waiter];
        // While its client lacks a quorum, a waiter's claims fail before a better node can reply to
        // them.
        let quorum = self.plan.quorums[client];
        let usable = quorum.all().filter(|node| self.is_usable(client, node.index()));
        let usable =
            usable.map(|node| (self.links[self.link_of(client, node.index())].usable_since, node));
        let mut resumed = match had_turn {
            true => resumed.max(quorum.reached_at(NodeSet::EMPTY, usable).unwrap_or(now)),
            false => resumed,
        };
        if self.groups.skew > 0 && node < self.plan.nodes {
            // A successor whose clock is behind looks stopped at first, and a waiter ignores such a
            // node's replies.
            resumed = resumed.max(self.links[self.link_of(client, node)].usable_since);
        }
        // A semaphore's queue is at the nodes of its first slot.
        let (node, ranks) =
            (NodeId::new(node), self.ranks(client, &self.keys[if takes_turns { 0 } else { key }]));
        for better in ranks.as_slice().iter().copied().take_while(|better| *better != node) {
            let link = self.link_of(client, better.index());
            let since = self.links[link].usable_since.max(self.waiters[waiter].since).max(resumed);
            // One waiter tries the node for all of its client's.
            let tried = self
                .failed_entries
                .get(&(client, key, better.index()))
                .copied()
                .unwrap_or_default();
            let since = since.max(self.clients[client].ranked).max(tried);
            let refuses_for_long = self.plan.only_a_minority_fails
                && self.servers[self.links[link].server].health == Health::Refusing;
            if self.is_usable(client, better.index()) && !refuses_for_long {
                let finding =
                    queue_invariants::queues_at_the_best_node(waiter, now.since(since), better);
                self.demand(Invariant::QueuesAtTheBestNode, finding);
            }
        }
    }

    /// The queues of a node are gone.
    pub fn forget_queues(&mut self, node: usize) {
        for key in 0..self.keys.len() {
            *self.queue_record(key, node) = QueueWitness::default();
        }
        for record in &mut self.owners {
            record.nodes[node].in_queue = false;
        }
    }
}
