//! How a server executes the requests that reach it, and the checks of each execution.

use redquorum::protocol::lock::fencing::{Fence, FencingToken};
use redquorum::protocol::lock::message::{Holder, HolderValue, Operation, Reply, Unknown};

use super::network::{Call, Connection, NO_OWNER, Purpose};
use super::server::{Health, Presence, Server};
use crate::simulation::checks::counters::Seen;
use crate::simulation::checks::invariants::{self, Invariant};
use crate::simulation::checks::queue_witness::Change;
use crate::simulation::checks::request_invariants::gate_refuses_readers;
use crate::simulation::checks::witness::{FIRST_CALL, OwnerWitness};
use crate::simulation::engine::trace::note;
use crate::simulation::engine::world::{Event, World};
use crate::simulation::injection::bugs::Bug;
use crate::simulation::injection::{inject, inject_tombstones};
use crate::simulation::workload::primitives::{exclusive_form, holder_for, meets_writer};

impl World {
    /// A request has reached the node.
    pub fn read_request(&mut self, call: usize) {
        let connection = &mut self.connections[self.calls[call].connection];
        if connection.divided {
            return connection.behind.push(call);
        }
        let server = connection.server;
        match self.servers[server].presence {
            Presence::Up => self.perform(server, call),
            Presence::Frozen => self.servers[server].unread.push(call),
            Presence::Down => {}
        }
    }

    fn perform(&mut self, server: usize, call: usize) {
        if let Some(batch) = self.batch_of(call) {
            return self.perform_batch(server, batch);
        }
        let health = self.servers[server].health;
        let reply = match health {
            Health::Normal if self.lacks_script(call) => {
                Reply::Refused(self.messages.no_script.clone())
            }
            Health::Normal if self.is_divided(server, call) => {
                return self.first_command(server, call);
            }
            Health::Normal => self.execute(server, call),
            Health::Refusing => {
                self.counters.add(Seen::ServerRefused);
                Reply::Refused(self.messages.refused.clone())
            }
            Health::Failing => {
                self.counters.add(Seen::ServerInDoubt);
                if self.draw.chance(500) {
                    self.execute(server, call);
                    self.calls[call].truly_granted = false;
                }
                Reply::Unknown(Unknown::Error(self.messages.failed.clone()))
            }
        };
        self.answer_with(server, call, reply);
    }

    fn answer_with(&mut self, server: usize, call: usize, reply: Reply) {
        let done = &self.calls[call];
        note!(self, "s{server} executes {} o{}: {reply:?}", done.operation.name(), done.owner);
        self.calls[call].reply = Some(reply);
        self.respond(call);
    }

    /// Whether a request is two commands, between which other clients' commands may run.
    fn is_divided(&self, server: usize, call: usize) -> bool {
        match self.calls[call].operation {
            Operation::SetFenced { .. } => self.injected_bug != Some(Bug::TokenOfAllNodes),
            Operation::Release { asks: true, .. } => self.servers[server].deletes_natively,
            _ => false,
        }
    }

    /// Executes the first of a request's two commands, and schedules the second. A release deletes
    /// the key and then checks for waiters; an injected bug reverses that. A fenced set sets the
    /// key and then raises its counter.
    fn first_command(&mut self, server: usize, call: usize) {
        // The removal of its entry precedes a release.
        if self.calls[call].operation.releases() {
            self.read_back(call);
        }
        let reply = match self.calls[call].operation.clone() {
            Operation::SetFenced { key, owner, ttl, .. } => {
                self.execute_instead(server, call, Operation::Set { key, owner, ttl })
            }
            _ if self.injected_bug == Some(Bug::AsksBeforeDeleting) => self.ask(server, call),
            _ => self.execute(server, call),
        };
        self.calls[call].reply = Some(reply);
        self.connections[self.calls[call].connection].divided = true;
        let pause = self.draw.below(self.plan.latency);
        self.schedule(self.now + pause, Event::SecondCommand(call));
    }

    /// Executes the second of a request's two commands, and then the requests that arrived
    /// meanwhile on the same connection.
    pub fn second_command(&mut self, call: usize) {
        let connection = self.calls[call].connection;
        let Connection { node, server, .. } = self.connections[connection];
        let first = self.calls[call].reply.take().unwrap_or(Reply::Absent);
        let reply = if let Operation::SetFenced { .. } = self.calls[call].operation {
            self.count(server, call, first)
        } else {
            let (deleted, asked) = match first {
                asked if self.injected_bug == Some(Bug::AsksBeforeDeleting) => {
                    (self.execute(server, call), asked)
                }
                deleted => (deleted, self.ask(server, call)),
            };
            let was_ours = matches!(deleted, Reply::Granted | Reply::Awaited);
            let reply = if was_ours { asked } else { deleted };
            if was_ours {
                self.witness_release_that_asked(node, self.calls[call].owner, &reply);
            }
            reply
        };
        self.answer_with(server, call, reply);
        self.connections[connection].divided = false;
        for next in std::mem::take(&mut self.connections[connection].behind) {
            self.read_request(next);
        }
    }

    /// The second part of a fenced set: raises the counter. If the key was set, and the counter is
    /// as high as the candidate already, the claim that follows is made at once.
    fn count(&mut self, server: usize, call: usize, set: Reply) -> Reply {
        let Operation::SetFenced { key, owner, ttl, candidate, retention } =
            self.calls[call].operation.clone()
        else {
            return set;
        };
        let place = &mut self.servers[server];
        let taken =
            place.store.offer_candidate(&key, candidate, retention, place.clock.at(self.now));
        let taken = match self.injected_bug {
            Some(Bug::CandidateAlwaysTaken) => Some(Reply::Fenced(FencingToken::new(candidate))),
            _ => taken,
        };
        match taken {
            _ if set != Reply::Granted => {
                self.counters.add(Seen::RaisedByRefused);
                set
            }
            Some(fenced) => {
                self.counters.add(Seen::CandidateTaken);
                self.witness_counter(server, call, &fenced);
                fenced
            }
            // It was released in between, on a later connection. Then the client sends no claim.
            None if !self.servers[server].carries(&key, owner, self.now) => {
                Reply::Unknown(Unknown::Error(self.messages.failed.clone()))
            }
            None => {
                self.counters.add(Seen::CandidateTooLow);
                let fence = Some(Fence::Advance { candidate, retention });
                self.execute_instead(server, call, Operation::Claim { key, owner, ttl, fence })
            }
        }
    }

    /// Executes `part` as one of the commands of a call.
    fn execute_instead(&mut self, server: usize, call: usize, part: Operation) -> Reply {
        let whole = std::mem::replace(&mut self.calls[call].operation, part);
        let reply = self.execute(server, call);
        self.calls[call].operation = whole;
        reply
    }

    /// Checks for waiters. Returns the reply of a release that has deleted the key.
    fn ask(&mut self, server: usize, call: usize) -> Reply {
        let place = &mut self.servers[server];
        let local = place.clock.at(self.now);
        let awaited = place.store.is_awaited(self.calls[call].operation.key(), local);
        if awaited { Reply::Awaited } else { Reply::Granted }
    }

    /// Executes one operation on the store, and checks what that does to the key.
    pub fn execute(&mut self, server: usize, call: usize) -> Reply {
        let (node, owner) = (self.servers[server].node, self.calls[call].owner);
        if owner == NO_OWNER {
            return self.execute_auxiliary(server, call);
        }
        let is_reader = self.owners[owner].is_reader;
        let protected = if is_reader { self.protected_by(server, Some(owner)) } else { Vec::new() };
        let is_gated = self.is_gated(server, call);
        let before = self.obstacle_or_own_key(server, call);

        let reply = self.execute_on_store(server, call);
        let wake_ups = self.servers[server].store.take_wake_ups();

        let after = self.obstacle_or_own_key(server, call);
        let operation = exclusive_form(&self.calls[call].operation).into_owned();
        self.see_own_key(server, call, &reply, before.as_ref(), after.as_ref());
        let change = Change { before: before.map(|it| it.value), after: after.map(|it| it.value) };
        let finding =
            invariants::others_are_untouched(self.owners[owner].owner, &operation, &change);
        self.demand(Invariant::OthersAreUntouched, finding);
        self.demand(Invariant::GateRefusesReaders, gate_refuses_readers(is_gated, &reply));
        if is_reader {
            self.see_still_protected(server, Some(owner), &protected);
        }

        if operation.tombstone_owner().is_none() {
            self.witness_queue(node, owner, &operation, &reply, &change, &wake_ups);
        }
        self.witness_counter(server, call, &reply);
        self.publish(server, wake_ups);
        reply
    }

    fn execute_on_store(&mut self, server: usize, call: usize) -> Reply {
        let Call { owner, ref operation, .. } = self.calls[call];
        let released = match self.injected_bug {
            Some(Bug::HandsOverToReleased) => self.retired_before(owner),
            _ => None,
        };
        let Server { ref mut store, clock, .. } = self.servers[server];
        let (bug, local) = (self.injected_bug, clock.at(self.now));
        if !self.calls[call].is_for_tombstone() {
            return inject::execute(bug, store, operation, &self.plan.ttls, released, local);
        }

        let before = store.holder(operation.key(), local);
        let reply = inject_tombstones::execute(bug, store, operation, local);
        if operation.creates() {
            let after = store.holder(operation.key(), local);
            self.see_tombstone_written(owner, before, after);
        }
        reply
    }

    /// Whether the call is a new reader's attempt while a writer has the gate. A reader that comes
    /// from the gate's queue, or heals its key, may pass.
    fn is_gated(&mut self, server: usize, call: usize) -> bool {
        let Call { purpose, ref operation, .. } = self.calls[call];
        let Purpose::Lease { driver, call: FIRST_CALL } = purpose else { return false };
        let Server { ref mut store, clock, .. } = self.servers[server];
        self.drivers[driver].bypasses.is_some()
            && meets_writer(store, operation, &self.keys[0], clock.at(self.now))
    }

    /// The call's key, as it concerns the call's owner. The other readers are no obstacle to a
    /// reader.
    fn obstacle_or_own_key(&mut self, server: usize, call: usize) -> Option<Holder> {
        let Call { owner, ref operation, .. } = self.calls[call];
        let OwnerWitness { owner, is_reader, .. } = self.owners[owner];
        let Server { ref mut store, clock, .. } = self.servers[server];
        holder_for(store, operation.key(), owner, clock.at(self.now))
            .filter(|holder| !(is_reader && holder.value.is_shared()))
    }

    /// Records and checks what a call has done to its owner's key.
    fn see_own_key(
        &mut self,
        server: usize,
        call: usize,
        reply: &Reply,
        before: Option<&Holder>,
        after: Option<&Holder>,
    ) {
        let (node, owner) = (self.servers[server].node, self.calls[call].owner);
        let operation = exclusive_form(&self.calls[call].operation).into_owned();
        let own = HolderValue::Owner(self.owners[owner].owner);
        let [before, after] = [before, after].map(|key| key.filter(|key| key.value == own));

        self.owners[owner].nodes[node].executed_release |= operation.releases();
        self.calls[call].truly_granted =
            reply.is_granted() && (operation.creates() || before.is_some());
        if self.plan.without_scripts && reply.is_granted() {
            self.overwrite_ttl(server, call);
        }
        if matches!(&operation, Operation::Extend { ttl, .. } if !self.plan.ttls.contains(ttl)) {
            self.counters.add(Seen::AskedForWhatIsLeft);
        }
        let is_created = operation.creates() && before.is_none() && after.is_some();
        self.witness_execution(node, call, is_created, before.is_some() && after.is_some());

        let Some(after) = after else { return };
        let finding = invariants::settled_stays_clear(&self.owners[owner], node);
        self.demand(Invariant::SettledStaysClear, finding);

        let Some(before) = before else { return };
        if self.owners[owner].is_transferred && *reply == Reply::HandedOver {
            // The release cannot remove the queue entry of the lock's giver.
            note!(self, "s{server} hands a transferred lock's key to its own owner");
        } else {
            let finding =
                invariants::lives_only_grow(&operation, before.remaining, after.remaining);
            self.demand(Invariant::LivesOnlyGrow, finding);
        }
    }
}
