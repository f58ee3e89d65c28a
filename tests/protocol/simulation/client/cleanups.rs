//! A client's cleanups: drives the real `CleanupQueue` as its contract says, and checks that each
//! cleanup ends at the right time.

use redquorum::protocol::lock::in_doubt::{Cleanup, CleanupId, Leftover};
use redquorum::protocol::lock::message::{ConnectionId, Reply};
use redquorum::protocol::lock::{Instant, NodeId};

use crate::simulation::checks::counters::Seen;
use crate::simulation::checks::invariants::{self, Invariant};
use crate::simulation::checks::witness::CleanupWitness;
use crate::simulation::engine::trace::note;
use crate::simulation::engine::world::{Event, World};
use crate::simulation::nodes::network::{Purpose, connection_id};

/// The ID that the cleanup queue gives to a client's cleanup with this index.
pub fn id(number: usize) -> CleanupId {
    CleanupId(number as u64)
}

impl World {
    /// Processes the reply to a release. It either settles the cleanup that was sent with it, or
    /// leaves that to the following hand-over or to the cleanup queue.
    pub fn release_answered(
        &mut self,
        client: usize,
        call: usize,
        cleanup: Cleanup,
        reply: &Reply,
    ) {
        let (owner, connection) =
            (self.calls[call].owner, connection_id(self.calls[call].connection));
        let (node, leftover) = (cleanup.node.index(), cleanup.leftover());
        let left = cleanup.after(connection, reply, self.cleanup_now(client));
        if leftover == Leftover::Tombstone {
            return left.into_iter().for_each(|left| self.retry_clearing(client, owner, left));
        }

        let Some(cleanup) = left.filter(|_| !self.settles_falsely(reply)) else {
            self.counters.add(Seen::CleanupSettledByRelease);
            return self.settled_by_answer(owner, node, connection);
        };
        if reply.denies_ownership() {
            self.counters.add(Seen::CleanupKeptOpen);
        }
        if *reply == Reply::Awaited {
            let (operation, purpose, pending_cleanup) =
                (cleanup.operation(), Purpose::Nobody, cleanup.clone());
            let sent = self.send(client, node, owner, operation, purpose, Some(cleanup));
            return self.release_went(
                client,
                owner,
                pending_cleanup.node,
                Some(pending_cleanup),
                sent.is_ok(),
            );
        }
        self.push(client, owner, cleanup);
    }

    /// Processes the reply to a cleanup's retry.
    pub fn settlement_answered(
        &mut self,
        client: usize,
        cleanup: CleanupId,
        connection: ConnectionId,
        reply: Reply,
    ) {
        let number = cleanup.0 as usize;
        let CleanupWitness { owner, node, is_extra, .. } = self.clients[client].cleanups[number];
        let reply = if self.settles_falsely(&reply) { Reply::Granted } else { reply };
        let now = self.cleanup_now(client);
        let actor = &mut self.clients[client];
        let before = actor.cleanup_queue.balance().settled.answered;
        actor.cleanup_queue.handle_reply(cleanup, connection, &reply, now);
        let (left, witness) = (actor.cleanup_queue.ends(cleanup), &mut actor.cleanups[number]);
        witness.ends = left.unwrap_or(witness.ends);
        let first = reply.answers_release() && !std::mem::replace(&mut witness.heard, true);
        if let (true, Some(ends)) = (first, left) {
            let finding = invariants::answer_bounds_cleanup(&self.owners[owner], node, ends, now);
            self.demand(Invariant::CleanupsAreBounded, finding);
        }
        let actor = &mut self.clients[client];
        let open = actor.pending_cleanups.contains(&number);
        if actor.cleanup_queue.balance().settled.answered > before {
            actor.pending_cleanups.retain(|other| *other != number);
            self.counters.add(Seen::CleanupSettledByRepetition);
            // An extra cleanup says nothing about other open requests.
            if !is_extra {
                self.settled_by_answer(owner, node, connection);
            }
        } else if open && reply.denies_ownership() {
            self.counters.add(Seen::CleanupKeptOpen);
        }
        self.drive_cleanup_queue(client);
    }

    fn settled_by_answer(&mut self, owner: usize, node: usize, connection: ConnectionId) {
        if connection != self.owners[owner].nodes[node].connection {
            self.counters.add(Seen::CleanupSettledElsewhere);
        }
        self.settle(owner, node);
    }

    /// Records that the protocol considers an owner gone from a node, and checks that it is.
    pub fn settle(&mut self, owner: usize, node: usize) {
        let record = &mut self.owners[owner];
        record.nodes[node].settled = true;
        if self.servers[node].carries(&self.keys[record.key], record.owner, self.now) {
            self.demand(
                Invariant::SettledStaysClear,
                invariants::settled_stays_clear(&self.owners[owner], node),
            );
        }
    }

    /// Adds a cleanup to the client's cleanup queue.
    pub fn push(&mut self, client: usize, owner: usize, cleanup: Cleanup) {
        self.take_on(client, owner, cleanup, false);
    }

    /// Like `push`. A cleanup `is_extra` if it does not stand for the owner's release: it deletes a
    /// tombstone, or comes from a wake-up for an owner that has left.
    pub fn take_on(&mut self, client: usize, owner: usize, cleanup: Cleanup, is_extra: bool) {
        let node = cleanup.node.index();
        let (record, now) = (&self.owners[owner], self.cleanup_now(client));
        let finding = if cleanup.has_replied() {
            invariants::answer_bounds_cleanup(record, node, cleanup.ends(), now)
        } else {
            invariants::cleanup_is_bounded(record, &cleanup)
        };
        self.demand(Invariant::CleanupsAreBounded, finding);
        self.owners[owner].nodes[node].released |= cleanup.leftover() != Leftover::Tombstone;
        let (unanswered, heard) = (!cleanup.is_answered(), cleanup.has_replied());
        let cleanup = self.falsify_cleanup(cleanup, now);
        let actor = &mut self.clients[client];
        let (number, to) = (actor.cleanups.len(), cleanup.node);
        actor.cleanup_queue.push(cleanup, now);
        let ends = actor.cleanup_queue.ends(id(number)).unwrap_or(now);
        actor.pending_cleanups.push(number);
        actor.cleanups.push(CleanupWitness { owner, node, ends, unanswered, heard, is_extra });
        note!(self, "c{client} must clean up o{owner} on {to} until {ends:?}");
        self.drive_cleanup_queue(client);
    }

    /// A node accepts calls again.
    pub fn node_is_usable(&mut self, client: usize, node: usize) {
        let now = self.cleanup_now(client);
        self.clients[client].cleanup_queue.handle_usable(NodeId::new(node), now);
        let link = self.link_of(client, node);
        self.links[link].usable_since = self.client_now(client);
        self.tell_usable(client, node);
        self.watch_for_loss(client, node);
        self.drive_cleanup_queue(client);
    }

    /// Drains a client's cleanup queue, and sets its timer.
    pub fn drive_cleanup_queue(&mut self, client: usize) {
        let now = self.cleanup_now(client);
        while let Some(settlement) = self.clients[client].cleanup_queue.poll_send(now) {
            let cleanup = settlement.cleanup;
            let owner = self.clients[client].cleanups[cleanup.0 as usize].owner;
            let purpose = Purpose::Settlement { cleanup };
            let sent = self.send(
                client,
                settlement.node.index(),
                owner,
                settlement.operation,
                purpose,
                None,
            );
            if let Err(refusal) = sent {
                let refusal = self.falsify_refusal(refusal);
                let cleanup_queue = &mut self.clients[client].cleanup_queue;
                cleanup_queue.handle_reply(cleanup, ConnectionId(0), &Reply::NotSent(refusal), now);
            }
        }
        self.see_cleanups_end(client, now);
        let Some(wake) = self.clients[client].cleanup_queue.poll_timeout() else { return };
        let at = self.cleanup_when(client, wake).max(self.now + 1);
        let actor = &mut self.clients[client];
        if at < actor.cleanup_timer || actor.cleanup_timer <= self.now {
            actor.cleanup_timer = at;
            self.schedule(at, Event::CleanupTimer(client));
        }
    }

    /// Cleanups whose end has come are left to the TTL.
    fn see_cleanups_end(&mut self, client: usize, told: Instant) {
        let now = told.max(self.client_now(client));
        let mut open = std::mem::take(&mut self.clients[client].pending_cleanups);
        open.retain(|number| {
            let cleanup = self.clients[client].cleanups[*number];
            if cleanup.ends <= now {
                self.counters.add(Seen::CleanupEndedByTtl);
                note!(
                    self,
                    "c{client}: o{} on {} is left to the TTL",
                    cleanup.owner,
                    NodeId::new(cleanup.node)
                );
                self.owners[cleanup.owner].nodes[cleanup.node].left_to_ttl = true;
                // If the clock is advanced after a pause, earlier cleanups and leases end that much
                // sooner.
                if self.clients[client].client_clock.paused().is_none() {
                    let finding = invariants::cleanup_outlasts_its_key(self, &cleanup);
                    self.demand(Invariant::CleanupsOutlastTheirKey, finding);
                    let executes = self.may_still_be_set(cleanup.owner, cleanup.node);
                    self.demand(
                        Invariant::CleanupsOutlastTheirKey,
                        invariants::silence_ends_no_cleanup(&cleanup, executes),
                    );
                }
            }
            cleanup.ends > now
        });
        self.clients[client].pending_cleanups = open;
        self.demand(
            Invariant::CleanupsAreBounded,
            invariants::cleanups_are_bounded(&self.clients[client]),
        );
    }
}
