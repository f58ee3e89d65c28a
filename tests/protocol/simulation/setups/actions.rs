//! What the servers do with a judge's actions, which take no time here.

use std::time::Duration;

use redquorum::protocol::nodes::address_check::{CONNECTIONS, CheckResult};
use redquorum::protocol::nodes::judge::{Action, AddressCheck, Departure, Observation};
use redquorum::protocol::nodes::restart::{Marker, Role, marker_date};

use super::bugs::Bug;
use super::coverage::Seen;
use super::server::{Server, id, micros};
use super::world::{Kind, World};
use crate::simulation::node_client::{Increment, Response, UsedBefore};
use crate::simulation::server_side::ProbeCount;

impl World {
    /// Carries out the actions that are due.
    pub fn drive_judge(&mut self, index: usize) {
        let Some(server) = self.clients[index].server else { return };
        self.continue_address_check(index, server);

        while let Some(action) = self.clients[index].task.poll(&mut UsedBefore, self.now) {
            let Some(response) = self.serve(index, server, action) else { return };
            let cause = self.clients[index].task.handle_response(response, self.now);
            if let Some(cause) = cause {
                self.note(format!("c{index}: s{server} is too young: {cause}"));
            }
            self.watch_records(index, cause.is_some());
            if self.is_unconfirmed(server) {
                return self.clients[index].disconnect();
            }
        }
    }

    /// Whether the server is the primary of a group, and no replica follows it.
    pub fn is_unconfirmed(&self, server: usize) -> bool {
        self.is_group && self.servers[server].replicas == 0
    }

    /// `None` if the action has no response yet, or has ended the connection.
    fn serve(&mut self, index: usize, server: usize, action: Action) -> Option<Response> {
        match action {
            Action::Probe => Some(Response::Observed(self.observe(index, server))),
            Action::WriteMarker { age } => Some(self.write_marker(index, server, age)),
            Action::FollowUp(follow_up) => {
                self.servers[server].has_canary |= follow_up.leaves_canary;
                let count =
                    if follow_up.counts { self.count(index, server) } else { Increment::NotSent };
                let ledger = follow_up.tests_ledger.then(|| self.test_ledger(server));
                Some(Response::FollowedUp { count, ledger })
            }
            Action::CheckAddress => self.begin_address_check(index, server),
            Action::Reconnect(departure) => self.leave(index, server, departure),
        }
    }

    fn observe(&mut self, index: usize, server: usize) -> Observation {
        let (Server { run, role, replicas, .. }, client) =
            (&self.servers[server], &mut self.clients[index]);
        let known = client.runs.last().copied();
        if known != Some(*run) {
            if client.runs.contains(run) && !self.settings.hides_run_id {
                client.returned_at = self.now;
            }
            client.runs.push(*run);
        }
        if client.probed <= self.evicts_since {
            client.saw_policy = self.now;
        }
        client.probed_before = std::mem::replace(&mut client.probed, self.now);
        (client.saw_role, client.saw_replicas) = (*role, *replicas);

        let mut observation = self.servers[server].observe(self.settings, known, self.now);
        self.falsify_evictions(index, &mut observation);
        if self.has(Bug::TrustsIoThreads) {
            observation.persistence.has_io_threads = false;
        }
        observation
    }

    fn write_marker(&mut self, index: usize, server: usize, age: Duration) -> Response {
        let replaces = self.servers[server].marker.is_some();
        let is_kept = replaces && self.settings.keeps_marker;
        let is_forbidden = self.settings.forbids_time || self.settings.forbids_marker || is_kept;
        if !is_forbidden && self.servers[server].role == Role::Primary {
            let since = marker_date(micros(self.now), age, replaces);
            self.servers[server].marker = Some(Marker { id: id(self.new_number()), since });
            self.changed_at = self.now;
            self.tell_of_marker(server);
        }

        let mut observation = self.observe(index, server);
        observation.forbidden.marker_write = is_kept;
        Response::Observed(observation)
    }

    /// Increments the probe counter, which a server has only under its run ID.
    fn count(&mut self, index: usize, server: usize) -> Increment {
        if self.settings.hides_run_id || self.has(Bug::TrustsDurableCache) {
            return Increment::NotSent;
        }
        if self.settings.forbids_counter {
            self.seen.insert(Seen::CounterRefused);
            self.clients[index].counted = None;
            let is_ignored = self.has(Bug::IgnoresRefusedCounter);
            return if is_ignored { Increment::NotSent } else { Increment::Refused };
        }

        let Server { run, ref mut probe_counters, .. } = self.servers[server];
        let count = probe_counters.increment(run);
        self.clients[index].counted = Some(ProbeCount { run, count });
        Increment::Done(count)
    }

    fn leave(&mut self, index: usize, server: usize, departure: Departure) -> Option<Response> {
        let stays = match departure {
            Departure::Outdated => self.has(Bug::NeverLeavesRefusedServer),
            Departure::Deserted => self.has(Bug::StaysWithDesertedPrimary),
            Departure::Demoted | Departure::Elsewhere => false,
        };
        if stays {
            return Some(Response::Failed);
        }
        self.note(format!("c{index} leaves s{server}: {departure:?}"));
        self.clients[index].disconnect();
        None
    }

    /// A server tells the clients that track its marker of a change.
    pub fn tell_of_marker(&mut self, server: usize) {
        if self.settings.tracks_marker && !self.settings.forbids_marker {
            self.make_clients_doubt(server);
        }
    }

    pub fn make_clients_doubt(&mut self, server: usize) {
        let connected = self.clients.iter_mut().filter(|client| client.server == Some(server));
        connected.for_each(|client| client.task.doubt());
    }

    /// A check beside the renewals takes some steps. During the faults it can take minutes, which
    /// the real client's timeouts do not allow. That would hold up a job's write-back.
    fn begin_address_check(&mut self, index: usize, server: usize) -> Option<Response> {
        let checks_only_once = self.has(Bug::ChecksAddressOnlyOnce);
        let client = &mut self.clients[index];
        match client.task.judge.address_check() {
            AddressCheck::Periodic if checks_only_once => Some(Response::Failed),
            AddressCheck::BesideRenewals if self.kind != Kind::Jobs => {
                client.address_check = Some(client.task.actions);
                None
            }
            _ => Some(self.check_address(server)),
        }
    }

    fn continue_address_check(&mut self, index: usize, server: usize) {
        let client = &mut self.clients[index];
        client.address_check.take_if(|check| !client.task.awaits(*check));
        if client.address_check.is_some() && (self.draw.chance(30) || self.has_healed) {
            client.address_check = None;
            let response = self.check_address(server);
            self.clients[index].task.handle_response(response, self.now);
        }
    }

    fn check_address(&mut self, server: usize) -> Response {
        let sample = |server: &usize| self.servers[*server].sample(self.settings);
        let own = sample(&server);
        let others: Vec<_> = self.route.iter().cycle().take(CONNECTIONS).map(sample).collect();
        let result = own.judge(&others, Some(own));

        if matches!(result, CheckResult::Passed { .. }) {
            self.servers[server].passed = Some(self.now);
        }
        Response::AddressChecked(result)
    }
}
