//! What the servers do with a judge's actions, which take no time here.

use redquorum::protocol::nodes::address_check::{CONNECTIONS, CheckResult};
use redquorum::protocol::nodes::judge::{Action, AddressCheck, Departure};
use redquorum::protocol::nodes::restart::{Marker, Role, marker_date};

use super::bugs::Bug;
use super::server::micros;
use super::world::World;
use crate::simulation::node_client::{Increment, Response, UsedBefore};

impl World {
    /// Carries out the actions that are due.
    pub fn drive_judge(&mut self, index: usize) {
        let Some(server) = self.clients[index].server else { return };
        self.continue_address_check(index, server);

        while let Some(action) = self.clients[index].task.poll(&mut UsedBefore, self.now) {
            let Some(response) = self.serve(index, server, action) else { return };
            if let Some(cause) = self.clients[index].task.handle_response(response, self.now) {
                self.note(format!("c{index}: s{server} is too young: {cause}"));
            }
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
            Action::Probe => Some(self.observe(index, server)),
            Action::WriteMarker { age } => {
                let is_forbidden = self.settings.forbids_time || self.settings.forbids_marker;
                if !is_forbidden && self.servers[server].role == Role::Primary {
                    let replaces = self.servers[server].marker.is_some();
                    let since = marker_date(micros(self.now), age, replaces);
                    self.servers[server].marker = Some(Marker { id: self.new_id(), since });
                    self.tell_of_marker(server);
                }
                Some(self.observe(index, server))
            }
            Action::FollowUp(follow_up) => {
                self.servers[server].has_canary |= follow_up.leaves_canary;
                let count = if follow_up.counts {
                    Increment::Done(self.new_number())
                } else {
                    Increment::NotSent
                };
                let ledger = follow_up.tests_ledger.then(|| self.test_ledger(server));
                Some(Response::FollowedUp { count, ledger })
            }
            Action::CheckAddress => self.begin_address_check(index, server),
            Action::Reconnect(departure) => self.leave(index, server, departure),
        }
    }

    fn observe(&mut self, index: usize, server: usize) -> Response {
        let mut observation = self.servers[server].observe(self.settings, self.now);
        self.falsify_evictions(index, &mut observation);
        self.clients[index].probed = self.now;
        self.clients[index].saw_replicas = self.servers[server].replicas;
        Response::Observed(observation)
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
    /// the real client's timeouts do not allow.
    fn begin_address_check(&mut self, index: usize, server: usize) -> Option<Response> {
        let checks_only_once = self.has(Bug::ChecksAddressOnlyOnce);
        let client = &mut self.clients[index];
        match client.task.judge.address_check() {
            AddressCheck::Periodic if checks_only_once => Some(Response::Failed),
            AddressCheck::BesideRenewals => {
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
