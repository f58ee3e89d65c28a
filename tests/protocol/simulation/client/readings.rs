//! The transport of the readings behind each write, by which clients notice an eviction or a flush
//! in time, and of the replies that they hold back.

use redquorum::protocol::lock::NodeId;
use redquorum::protocol::lock::message::{Auxiliary, Operation, Reply};
use redquorum::protocol::nodes::judge::Readings;
use redquorum::protocol::nodes::ledger::{EvictionReadings, Readback, Step, steps};

use crate::simulation::checks::counters::Seen;
use crate::simulation::engine::draw::PerMille;
use crate::simulation::engine::trace::note;
use crate::simulation::engine::world::{Event, World};
use crate::simulation::injection::bugs::Bug;
use crate::simulation::injection::inject_ledger::falsify_ledger;
use crate::simulation::node_client::{Part, Request};
use crate::simulation::nodes::network::{Call, Connection};
use crate::simulation::server_side::{EvictingServer, joined};

impl World {
    /// What the client reads behind a call that it writes now.
    pub fn readback(&self, call: usize) -> Readback {
        if !self.plan.has_readings() {
            return Readback::default();
        }
        let Connection { client, node, .. } = self.connections[self.calls[call].connection];
        let task = &self.links[self.link_of(client, node)].task;
        let mut readback = task.readback(&self.calls[call].operation);
        readback.marker &= self.injected_bug != Some(Bug::OnlyProbesSeeFlushes);
        readback
    }

    /// Whether the server lacks the script of a release, as after `SCRIPT FLUSH`. The removal of
    /// its entry needs none, and so is executed twice.
    pub fn lacks_script(&mut self, call: usize) -> bool {
        let Call { readback, ref operation, .. } = self.calls[call];
        let may_lack = readback.evictions.keeps_ledger && operation.releases();
        may_lack && self.draws_missing_script()
    }

    /// The same for the ledger's script behind a grant or an extension, which is held back.
    fn lacks_ledger_script(&mut self, call: usize) -> bool {
        let Call { readback, ref operation, ref held_back, .. } = self.calls[call];
        let may_lack = readback.evictions.keeps_ledger
            && matches!(steps(operation).next(), Some(Step::Grant { .. } | Step::Extend { .. }))
            && held_back.is_none();
        may_lack && self.draws_missing_script()
    }

    fn draws_missing_script(&mut self) -> bool {
        self.plan.missing_scripts > PerMille(0) && self.draw.happens(self.plan.missing_scripts)
    }

    /// The server executes the readings that follow a call or its batch, and the ledger's script.
    pub fn read_back(&mut self, call: usize) {
        if !self.plan.has_readings() || self.calls[call].readings.is_some() {
            return;
        }
        let Call { connection, readback, .. } = self.calls[call];
        let server = self.connections[connection].server;
        let marker = readback.marker.then(|| self.servers[server].marker());

        if self.lacks_ledger_script(call) {
            let check = readback.evictions;
            let evicted_keys = check.reads_count.then_some(self.servers[server].evicted_keys);
            let evictions = EvictionReadings { check, evicted_keys, ..EvictionReadings::default() };
            self.calls[call].readings = Some(Readings { evictions, marker, replication: None });
            return;
        }

        let each = self.calls_of_write(call).into_iter().map(|call| {
            self.calls[call].readback = readback;
            self.check_evictions(server, call)
        });
        let evictions = each.reduce(joined).expect("a call");
        self.calls[call].readings = Some(Readings { evictions, marker, replication: None });
    }

    fn check_evictions(&mut self, server: usize, call: usize) -> EvictionReadings {
        let Connection { client, node, .. } = self.connections[self.calls[call].connection];
        let retention = self.links[self.link_of(client, node)].task.token_retention();
        let before = self.before_ledger(server, call);

        let Call { readback, ref operation, .. } = self.calls[call];
        let is_unrecorded = match operation {
            Operation::Auxiliary { request: Auxiliary::Revoke(_), .. } => {
                self.injected_bug == Some(Bug::RevocationLeavesNoMark)
            }
            Operation::Auxiliary { request: Auxiliary::SetTombstone { .. }, .. } => {
                self.injected_bug == Some(Bug::TombstoneHasNoEntry)
            }
            _ => false,
        };
        let query = Operation::Inspect { key: operation.key().clone() };
        let recorded = if is_unrecorded { &query } else { operation };

        let place = &mut self.servers[server];
        let (run, evicted_keys, now) = (place.run, place.evicted_keys, place.clock.at(self.now));
        let evicting = EvictingServer { store: &mut place.store, run, evicted_keys, now };
        let mut readings = evicting.read(readback.evictions, recorded, retention);
        falsify_ledger(self.injected_bug, &mut readings, &mut place.store, operation, now);

        if let Some(before) = before {
            self.see_ledger(server, call, &before);
        }
        readings
    }

    /// The client gets the readings behind the write of `carrier`, with the reply of each of its
    /// calls, or `None` for one that it must send again. It is left with the replies that count.
    pub fn cover(
        &mut self,
        carrier: usize,
        replies: Vec<(usize, Option<Reply>)>,
    ) -> Vec<(usize, Reply)> {
        let Some(readings) = self.calls[carrier].readings.take() else {
            return replies.into_iter().filter_map(|(call, reply)| Some((call, reply?))).collect();
        };
        let Connection { client, node, .. } = self.connections[self.calls[carrier].connection];
        let (link, now) = (self.link_of(client, node), self.client_now(client));
        if replies.len() > 1 && readings.evictions.check.keeps_ledger {
            self.counters.add(Seen::BatchRecorded);
        }

        let parts = replies.into_iter().map(|(call, reply)| self.part(call, reply)).collect();
        let result = self.links[link].task.handle_write(parts, &readings, now);
        if result.cause.is_some() {
            self.counters.add(Seen::EvictionSeenBehindGrant);
            note!(self, "c{client}: {} has evicted a key", NodeId::new(node));
        }

        for held in result.held_back {
            let call = held.call.id;
            (self.calls[call].held_back, self.calls[call].batch) = (Some(held), None);
            self.write_cover(call);
        }
        for (request, reply) in &result.replies {
            self.see_evicted_release(request.id, reply);
        }
        self.drive_judge(link);
        self.watch_for_loss(client, node);
        result.replies.into_iter().map(|(request, reply)| (request.id, reply)).collect()
    }

    fn part(&mut self, call: usize, reply: Option<Reply>) -> Part {
        let may_repeat = !self.calls[call].operation.creates() || self.may_repeat(call);
        let Call { ref operation, ref cleanup, ref mut held_back, .. } = self.calls[call];
        if let Some(mut held) = held_back.take() {
            held.call.may_repeat = may_repeat;
            return Part::HeldBack(held);
        }

        let ends_valid_lock = cleanup.as_ref().is_some_and(|it| it.ends_valid_lock());
        let request =
            Request { id: call, operation: operation.clone(), may_repeat, ends_valid_lock };
        match reply {
            Some(reply) => Part::Answered(request, reply),
            None if self.injected_bug == Some(Bug::ResendForgetsEntry) => {
                Part::Answered(request, Reply::Refused(self.messages.no_script.clone()))
            }
            None => Part::Resent(request),
        }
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
