//! A client's connection to a replicated group: drives the shipped `Schedule`, `Confirmer` and
//! `Followers`.

use std::time::Duration;

use redquorum::protocol::lock::message::{Data, Reply, Uncounted};
use redquorum::protocol::lock::{Drift, Instant, NodeId};
use redquorum::protocol::nodes::group::{
    ACK_TIMEOUT, CONFIRM_INTERVAL, Confirmation, Reading, Schedule,
};
use redquorum::protocol::nodes::restart::{PROBE_INTERVAL, RestartDelay};
use redquorum::protocol::primitives::once::Followers;

use crate::groups::monitor::Monitor;
use crate::simulation::checks::counters::Seen;
use crate::simulation::engine::trace::note;
use crate::simulation::engine::world::{Event, World};
use crate::simulation::injection::bugs::Bug;
use crate::simulation::nodes::network::{Call, Connection};
use crate::simulation::nodes::server::Health;
use crate::simulation::workload::task::Task;

/// How often a client looks at its schedule. On any clock, a confirmation is due by then.
const TICK: u64 = CONFIRM_INTERVAL.as_nanos() as u64 / 100 * 101;

/// The state of one connection's confirmations.
#[derive(Debug)]
pub struct Confirmations {
    monitor: Monitor,
    schedule: Schedule,
    followers: Followers,
    /// Whether the client notices a failover by asking the seeds, or only because its confirmations
    /// fail.
    asks_seeds: bool,
    /// The number of the last round trip, and when it was sent. Earlier ones are abandoned.
    serial: u32,
    sent: Instant,
    /// Its replies, unless the server refused the write.
    reading: Option<Reading>,
}

impl World {
    fn confirmations(&mut self, connection: usize) -> &mut Confirmations {
        self.connections[connection].confirmations.as_mut().expect("a connection to a group")
    }

    /// A client's confirmation of a node. `None` if the node is no group.
    pub fn confirmation(&self, client: usize, node: usize) -> Option<Confirmation> {
        self.plan.groups.contains(NodeId::new(node)).then(|| {
            let connection = self.links[self.link_of(client, node)].connection;
            let confirmations =
                connection.and_then(|it| self.connections[it].confirmations.as_ref());
            confirmations.map(|it| it.monitor.confirmation).unwrap_or_default()
        })
    }

    /// Confirms a new connection to a group. Like the rest of the handshake, that takes no time.
    pub fn begin_confirmations(&mut self, connection: usize) {
        let Connection { client, node, server, .. } = self.connections[connection];
        let Some(setup) = self.groups.setup(node) else { return };
        let (now, delay) = (
            self.client_now(client),
            RestartDelay::new(self.plan.ttls_of(client)[2], Drift::default()),
        );
        let bug = self.injected_bug.and_then(Bug::in_confirmation);
        self.connections[connection].confirmations = Some(Box::new(Confirmations {
            monitor: Monitor::new(setup, self.plan.quorums[client], delay, bug),
            schedule: Schedule::new(PROBE_INTERVAL, now),
            followers: Followers::new(setup.confirm),
            asks_seeds: self.groups.draw.chance(500) || self.plan.has_short_delays,
            serial: 0,
            sent: now,
            reading: None,
        }));
        loop {
            let request = self.confirmations(connection).monitor.request();
            let reading = self.read_term(server, request, now);
            if self.handle_reading(connection, reading) {
                break;
            }
        }
        let first = self.groups.draw.below(TICK);
        self.schedule(self.now + first, Event::ConfirmationTimer(connection));
    }

    /// Sends a confirmation ahead of a request, if one is due.
    pub fn confirm_before_request(&mut self, connection: usize) {
        if self.connections[connection].confirmations.is_some() {
            let now = self.client_now(self.connections[connection].client);
            self.confirmations(connection).schedule.handle_requests(now);
            self.confirm_if_due(connection, now);
        }
    }

    /// Sends a confirmation if one is due, or leaves the server. This repeats while any task may
    /// still want a lock.
    pub fn confirmation_timer(&mut self, connection: usize) {
        let Connection { client, server, closed, .. } = self.connections[connection];
        if closed || self.tasks.iter().all(Task::is_done) {
            return;
        }
        let now = self.client_now(client);
        let Confirmations { schedule, asks_seeds, .. } = *self.confirmations(connection);
        let leaves =
            if asks_seeds { self.is_replaced(server) } else { schedule.should_reconnect(now) };
        if leaves {
            if !asks_seeds {
                self.counters.add(Seen::LeftUnconfirmedPrimary);
            }
            self.break_connection(connection, true);
            return self.lose_connection(connection);
        }
        self.confirm_if_due(connection, now);
        self.schedule(self.now + TICK, Event::ConfirmationTimer(connection));
    }

    fn confirm_if_due(&mut self, connection: usize, now: Instant) {
        let confirmations = self.confirmations(connection);
        if confirmations.schedule.poll_due(now) {
            confirmations.monitor.reset();
            self.send_confirmation(connection);
        }
    }

    /// Sends one round trip, in order with the other requests on its connection.
    fn send_confirmation(&mut self, connection: usize) {
        let now = self.client_now(self.connections[connection].client);
        let confirmations = self.confirmations(connection);
        confirmations.serial += 1;
        confirmations.sent = now;
        let serial = confirmations.serial;
        let way = self.way(connection);
        let line = &mut self.connections[connection];
        if !line.stalled && !line.broken {
            line.last_arrival = line.last_arrival.max(self.now + way);
            let at = line.last_arrival;
            self.schedule(at, Event::ConfirmationArrives { connection, serial });
        }
    }

    pub fn confirmation_arrives(&mut self, connection: usize, serial: u32) {
        let Connection { server, closed, broken, mute, .. } = self.connections[connection];
        if closed
            || broken
            || !self.servers[server].answers()
            || self.confirmations(connection).serial != serial
        {
            return;
        }
        let (request, sent) =
            (self.confirmations(connection).monitor.request(), self.confirmations(connection).sent);
        let is_healthy = self.servers[server].health == Health::Normal;
        let reading = is_healthy.then(|| self.read_term(server, request, sent)).flatten();
        // `WAIT` blocks the connection if too few replicas acknowledge. A real client does not
        // count that as silence, so here it ends before the node would be suspect.
        let blocks = reading.as_ref().is_some_and(|reading| reading.acks < request.acks);
        let blocked =
            if blocks { ACK_TIMEOUT.min(self.plan.reply_timeout).as_nanos() as u64 } else { 0 };
        self.confirmations(connection).reading = reading;
        if !mute {
            let way = self.way(connection);
            let at = self.reply_arrival(connection, blocked + way);
            self.schedule(at, Event::ConfirmationAnswered { connection, serial });
        }
    }

    pub fn confirmation_answered(&mut self, connection: usize, serial: u32) {
        if self.connections[connection].closed || self.confirmations(connection).serial != serial {
            return;
        }
        let reading = self.confirmations(connection).reading.take();
        if !self.handle_reading(connection, reading) {
            self.send_confirmation(connection);
        }
        let Connection { client, node, .. } = self.connections[connection];
        self.watch_for_loss(client, node);
    }

    /// A client has put its clock forward, to make up for a pause.
    pub fn correct_confirmations(&mut self, client: usize, by: Duration) {
        for node in self.plan.groups {
            if let Some(connection) = self.links[self.link_of(client, node.index())].connection
                && let Some(confirmations) = &mut self.connections[connection].confirmations
            {
                let confirmation = &mut confirmations.monitor.confirmation;
                *confirmation = confirmation.after_clock_correction(by);
            }
        }
    }

    /// Processes the replies to a round trip. Returns whether the confirmation has ended.
    fn handle_reading(&mut self, connection: usize, reading: Option<Reading>) -> bool {
        let Connection { client, node, .. } = self.connections[connection];
        let received = self.client_now(client);
        let mut monitor = self.confirmations(connection).monitor.clone();
        let verdict = reading.map_or(Some(false), |reading| {
            let history = reading.counters.history;
            monitor.handle_reading(Reading { received, ..reading }, || self.uptimes(node, history))
        });
        note!(
            self,
            "c{client}: #{connection} at {received:?}: confirmed {verdict:?}, {:?}",
            monitor.confirmation
        );
        let confirmations = self.confirmations(connection);
        confirmations.monitor = monitor;
        verdict
            .inspect(|is_confirmed| confirmations.schedule.handle_result(*is_confirmed, received))
            .is_some()
    }

    /// The reply to a call, given what the primary reported about its replicas.
    pub fn weigh_acks(&mut self, call: usize, reply: Reply) -> Reply {
        let Call { connection, sent, acks, .. } = self.calls[call];
        let Some(acks) = acks.filter(|_| matches!(reply, Reply::Granted | Reply::Absent)) else {
            return reply;
        };
        let clock = self.clients[self.connections[connection].client].clock;
        let (sent, received) = (clock.at(sent), clock.at(self.now));
        match self.confirmations(connection).followers.handle_acks(acks, sent, received) {
            _ if reply == Reply::Absent => reply,
            Reply::Data(Data::PartlyReplicated(_))
                if self.injected_bug == Some(Bug::JobIgnoresMissingReplica) =>
            {
                reply
            }
            verdict @ Reply::Data(_) => {
                self.counters.add(Seen::JobAwaitedMissingReplica);
                verdict
            }
            verdict => verdict,
        }
    }

    /// Counts what a group's reply to a lease covers.
    pub fn see_group_reply(&mut self, driver: usize, call: usize, weighed: &Reply) {
        if !self.groups.has_failed_over {
            return;
        }
        let Call { connection, ref operation, .. } = self.calls[call];
        let server = self.connections[connection].server;
        let promoted = self.servers[server].membership.promoted;
        let grants = weighed.is_granted() && operation.creates();
        let holder = &self.drivers[driver];
        let survives = self.plan.nodes == 1 && operation.extends() && promoted > Some(holder.began);
        let seen = [
            (Seen::PrimaryUnconfirmed, *weighed == Reply::Uncounted(Uncounted::Unconfirmed)),
            (Seen::ReplacedPrimaryCounted, grants && self.is_replaced(server)),
            (Seen::SuccessorCounted, grants && promoted.is_some()),
            (Seen::SurvivedFailover, survives && weighed.is_granted()),
        ];
        seen.into_iter()
            .filter(|(_, happened)| *happened)
            .for_each(|(seen, _)| self.counters.add(seen));
    }
}
