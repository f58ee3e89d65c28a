//! How clients detect data loss after they have connected: by probes, by a node's invalidation of
//! its marker, and by noticing pauses of their own clock. Also the faults that only these detect.
//!
//! It has random numbers of its own, so that histories without these faults stay the same.

use std::time::Duration;

use redquorum::protocol::lock::{Drift, Instant, NodeId, NodeSet};
use redquorum::protocol::nodes::judge::{Judge, Observation, Rules};
use redquorum::protocol::nodes::restart::{Eligibility, MarkerSeen, Reading, RestartDelay};

use crate::simulation::checks::counters::Seen;
use crate::simulation::checks::invariants::{self, Invariant};
use crate::simulation::engine::clock::{MILLI, TrueTime};
use crate::simulation::engine::draw::Draw;
use crate::simulation::engine::plan::Plan;
use crate::simulation::engine::trace::note;
use crate::simulation::engine::world::{Event, World};
use crate::simulation::injection::bugs::Bug;
use crate::simulation::nodes::network::Connection;
use crate::simulation::nodes::server::{Presence, ProbeCount};

/// How clients watch their nodes in one history.
#[derive(Debug)]
pub struct Probes {
    draw: Draw,
    /// Whether a node sends its connected clients an invalidation when it loses data. Otherwise
    /// only regular probes show it.
    pub told: bool,
    /// The time between two probes, on the client's clock.
    every: u64,
    /// Per mille of ordinary faults that are accompanied by one of this file's faults.
    share: u64,
    probes: Vec<Probe>,
    pub has_paused_a_clock: bool,
}

/// One probe in flight, with its reply.
#[derive(Debug)]
struct Probe {
    connection: usize,
    doubts: u64,
    began: Instant,
    sent: TrueTime,
    /// The node's readings, and the new value of its probe counter.
    told: Option<([Reading; 2], ProbeCount)>,
}

/// What a client keeps beside its judge, to send that the right probes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Probed {
    /// When the last probe was sent.
    pub began: Instant,
    /// How many invalidations the node has sent.
    pub doubts: u64,
    /// Whether another probe is scheduled, because an invalidation is unchecked.
    again: bool,
    /// Since when the client has kept its evidence about the node's present server.
    pub known_since: TrueTime,
    /// The node's last known run, and the value of its probe counter.
    pub probe_counter: Option<ProbeCount>,
}

/// The replies to one probe.
pub struct ProbeReplies {
    /// Before and after the client has set a missing marker.
    pub readings: [Reading; 2],
    pub raised: ProbeCount,
    pub is_first: bool,
    pub doubts: u64,
    pub sent: TrueTime,
}

/// A fault that only probes detect.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Fault {
    /// All nodes are flushed at the same moment.
    FlushAll,
    /// A node comes back with an older state of itself.
    Restore,
    /// Another server takes a node's place: its replica, which has everything except the latest
    /// keys.
    Replace,
    /// All clients are paused until their probes have expired, and the nodes are flushed just
    /// before the clients resume.
    StopAndFlush,
    /// A client is paused together with its clock.
    StandStill,
}

impl Probes {
    pub fn draw(seed: u64, plan: &Plan, injected_bug: Option<Bug>) -> Self {
        let mut draw = Draw::new(seed ^ 0x6c6f_6f6b_7321);
        let told = match injected_bug {
            Some(Bug::FlushUnheard) => true,
            Some(
                Bug::EligibilityNeverExpires | Bug::StandstillUnnoticed | Bug::OnlyProbesSeeFlushes,
            ) => false,
            _ => draw.chance(700),
        };
        let share = if plan.calm || injected_bug.is_some_and(Bug::is_about_groups) {
            0
        } else {
            draw.pick(&[0, 50, 200])
        };
        let share = if injected_bug.is_some_and(Bug::is_about_probes) { 500 } else { share };
        let every = plan.restart_delay() / 16;
        Self { draw, told, every, share, probes: Vec::new(), has_paused_a_clock: false }
    }

    /// The connection of a probe.
    pub fn connection(&self, probe: usize) -> usize {
        self.probes[probe].connection
    }

    /// The judge of a client that has not probed a node yet.
    pub fn new_judge(&self, plan: &Plan, node: usize, injected_bug: Option<Bug>) -> Judge {
        let is_too_short = injected_bug == Some(Bug::RestartDelayTooShort);
        let longest = if is_too_short { plan.ttls[0] } else { plan.longest_ttl() };
        let expires = self.are_regular() && injected_bug != Some(Bug::EligibilityNeverExpires);
        Judge::new(Rules {
            probe_validity: if expires { self.lasts() } else { Duration::MAX },
            is_group: plan.groups.contains(NodeId::new(node)),
            ..Rules::new(Some(RestartDelay::new(longest, Drift::default())))
        })
    }

    /// Regular probes would only slow down the histories in which they can find nothing.
    fn are_regular(&self) -> bool {
        !self.told && self.share > 0
    }

    fn lasts(&self) -> Duration {
        Duration::from_nanos(2 * self.every)
    }
}

impl World {
    /// Schedules each client's first regular probe of each node.
    pub fn begin_probes(&mut self) {
        if self.probes.are_regular() {
            for link in 0..self.links.len() {
                let first = self.probes.draw.below(self.probes.every);
                self.schedule(first, Event::Probe(link));
            }
        }
    }

    /// Sends a regular probe, and schedules the next one while any task may still want a lock.
    pub fn probe_regularly(&mut self, link: usize) {
        self.probe(link);
        if !self.tasks.iter().all(crate::simulation::workload::task::Task::is_done) {
            self.schedule(self.now + self.probes.every, Event::Probe(link));
        }
    }

    /// Sends a probe, in order with the other requests on its connection.
    fn probe(&mut self, link: usize) {
        let client = link / self.plan.nodes;
        let Some(connection) = self.links[link].connection else { return };
        let began = self.client_now(client);
        let is_doubted = self.is_doubted(link);
        let probed = &mut self.links[link].probed;
        probed.began = began;
        if is_doubted && !std::mem::replace(&mut probed.again, true) {
            self.schedule(self.now + self.probes.every, Event::ProbeAgain(link));
        }
        if self.connections[connection].stalled || self.connections[connection].broken {
            return;
        }
        let doubts = self.links[link].probed.doubts;
        let probe = self.probes.probes.len();
        self.probes.probes.push(Probe { connection, doubts, began, sent: self.now, told: None });
        let way = self.probes_way(link);
        let line = &mut self.connections[connection];
        line.last_arrival = line.last_arrival.max(self.now + way);
        let at = line.last_arrival;
        self.schedule(at, Event::ProbeArrives(probe));
    }

    /// Probes again if an invalidation is still unchecked, since the last probe may have been lost.
    pub fn probe_again(&mut self, link: usize) {
        self.links[link].probed.again = false;
        if self.is_doubted(link) {
            self.probe(link);
        }
    }

    fn is_doubted(&self, link: usize) -> bool {
        let link = &self.links[link];
        link.probed.doubts != link.judge.judgement().checked_doubts
    }

    fn probes_way(&mut self, link: usize) -> u64 {
        self.plan.latency * self.links[link].speed / 1_000 * self.probes.draw.between(500, 1_500)
            / 1_000
    }

    /// A probe reaches its node, which replies.
    pub fn probe_arrives(&mut self, probe: usize) {
        let connection = self.probes.probes[probe].connection;
        let line = &self.connections[connection];
        let Connection { client, node, server, .. } = *line;
        if line.closed || line.broken || line.mute || !self.servers[server].answers() {
            return;
        }
        let link = self.link_of(client, node);
        let known = self.links[link].probed.probe_counter.map(|counter| counter.run);
        let readings =
            self.servers[server].reading(self.now, self.probes.probes[probe].began, known);
        let raised = self.servers[server].raise_probe_counter();
        self.probes.probes[probe].told = Some((readings, raised));
        let way = self.probes_way(link);
        let at = self.reply_arrival(connection, way);
        self.schedule(at, Event::ProbeAnswered(probe));
    }

    /// The reply to a probe reaches its client.
    pub fn probe_answered(&mut self, probe: usize) {
        let Probe { connection, doubts, began, sent, ref mut told } = self.probes.probes[probe];
        let Some((readings, raised)) = told.take() else { return };
        let Connection { client, node, closed, .. } = self.connections[connection];
        if closed {
            return;
        }
        let link = self.link_of(client, node);
        let received = self.client_now(client);
        let readings = readings.map(|reading| Reading { sent: began, received, ..reading });
        self.judge_probe(link, ProbeReplies { readings, raised, is_first: false, doubts, sent });
        self.name_node(link, client);
        if self.is_doubted(link) {
            self.probe(link);
        }
    }

    /// Passes a probe to the client's judge.
    pub fn judge_probe(&mut self, link: usize, replies: ProbeReplies) {
        let ProbeReplies { readings: [first, second], raised, is_first, doubts, sent } = replies;
        let is_tracked = Some(self.probes.told);
        let observation = Observation { is_first, doubts, is_tracked, ..first.into() };
        self.judge_reading(link, observation);
        self.see_clock(link / self.plan.nodes, link % self.plan.nodes, sent);
        if first.marker == MarkerSeen::Absent {
            self.judge_reading(link, second.into());
        }

        if self.links[link].judge.handle_count(Some(raised.count), first.received).is_some() {
            self.counters.add(Seen::TooYoung);
        }
        self.links[link].probed.probe_counter = Some(raised);
    }

    fn judge_reading(&mut self, link: usize, mut observation: Observation) {
        let can_evict = Some(self.plan.evictions);
        observation.reading = self.falsify_reading(Reading { can_evict, ..observation.reading });
        if let Some(cause) = self.links[link].judge.handle_probe(&observation) {
            self.counters.add(Seen::TooYoung);
            let (client, node) = (link / self.plan.nodes, NodeId::new(link % self.plan.nodes));
            note!(self, "c{client}: {node} is too young: {cause}");
        }
    }

    /// A node sends an invalidation to all connected clients.
    fn tell_of_loss(&mut self, server: usize) {
        for connection in 0..self.connections.len() {
            let line = &self.connections[connection];
            if line.server != server || line.closed || line.broken || line.mute {
                continue;
            }
            let way = self.probes_way(self.link_of(line.client, line.node));
            let at = self.reply_arrival(connection, way);
            self.schedule(at, Event::ToldOfLoss(connection));
        }
    }

    /// A node's invalidation reaches a client.
    pub fn receive_invalidation(&mut self, connection: usize) {
        let line = &self.connections[connection];
        if line.closed || self.injected_bug == Some(Bug::FlushUnheard) {
            return;
        }
        let link = self.link_of(line.client, line.node);
        self.counters.add(Seen::ToldOfLoss);
        self.doubt(link);
    }

    /// Suspends a node's vote until a new probe has checked its marker.
    pub fn doubt(&mut self, link: usize) {
        self.links[link].probed.doubts += 1;
        self.probe(link);
    }

    /// Called before a command that creates a key. If the last probe is out of date, sends a new
    /// one first.
    pub fn probe_first(&mut self, client: usize, node: usize) {
        let link = self.link_of(client, node);
        let now = self.client_now(client);
        let late = |moment: Instant| now.since(moment) > self.probes.lasts();
        if self.server_verdict(client, node).for_grants() == Eligibility::UNSEEN
            && late(self.links[link].probed.began)
        {
            self.counters.add(Seen::ProbedFirst);
            self.probe(link);
        }
    }

    /// Whether a client's clock was paused, and the client has had no chance to notice yet.
    pub fn is_excused(&self, client: usize) -> bool {
        self.clients[client].unnoticed_pause.is_some()
    }

    /// Checks whether a probe that was sent at `sent` reveals a pause of the client's clock.
    fn see_clock(&mut self, client: usize, node: usize, sent: TrueTime) {
        let id = NodeId::new(node);
        let jump = self.links[self.link_of(client, node)].judge.memory().jump();
        let pause = jump.and_then(|jump| self.clients[client].client_clock.handle_jump(id, jump));
        let goes_on = self.injected_bug != Some(Bug::StandstillUnnoticed);
        if let (Some(pause), true) = (pause, goes_on) {
            note!(self, "c{client}: the clock stood still for {:?}", pause.by());
            self.counters.add(Seen::ClockPaused);
            self.clients[client].clock.step(pause.by().as_nanos() as i64);
            self.clients[client].clock_advanced = self.client_now(client);
            self.wake_all(client);
        }
        if let (Some(pause), true) = (self.clients[client].client_clock.paused(), goes_on) {
            for node in 0..self.plan.nodes {
                let link = self.link_of(client, node);
                self.links[link].judge.handle_pause(pause);
            }
        }
        if jump.is_some() && goes_on {
            // Each jump of a node's clock triggers probes of all nodes.
            let links =
                (0..self.plan.nodes).map(|node| self.link_of(client, node)).collect::<Vec<_>>();
            links.into_iter().for_each(|link| self.probe(link));
        }
        let quorum = self.plan.quorums[client];
        let Some((until, mut seen)) =
            self.clients[client].unnoticed_pause.filter(|(until, _)| *until <= sent)
        else {
            return;
        };
        // Without a probe from before the pause, a node cannot reveal it.
        if self.links[self.link_of(client, node)].probed.known_since < until {
            seen.insert(id);
        }
        self.clients[client].unnoticed_pause =
            (!quorum.is_reached_by(seen)).then_some((until, seen));
        if quorum.is_reached_by(seen) {
            for place in 0..self.holders.len() {
                let finding = invariants::mutual_exclusion(self, self.holders[place]);
                self.demand(Invariant::MutualExclusion, finding);
            }
        }
    }

    /// Fires the timers that were set before the clock was advanced, so that they are checked
    /// again.
    fn wake_all(&mut self, client: usize) {
        for driver in 0..self.drivers.len() {
            if self.drivers[driver].client == client && !self.drivers[driver].dropped {
                self.schedule(self.now, Event::LeaseTimer(driver));
            }
        }
        for task in 0..self.tasks.len() {
            if self.tasks[task].client == client {
                self.schedule(self.now, Event::RequestTimer(task));
            }
        }
        self.schedule(self.now, Event::CleanupTimer(client));
    }

    /// Sometimes injects one of this file's faults, alongside an ordinary one.
    pub fn befall_memory(&mut self) {
        if !self.probes.draw.chance(self.probes.share) {
            return;
        }
        let fault = match self.injected_bug {
            Some(Bug::FlushUnheard) => Fault::FlushAll,
            Some(Bug::OlderStateUnnoticed) => Fault::Restore,
            Some(Bug::ReplicaIsRestart | Bug::CopyUnnoticed) => Fault::Replace,
            Some(Bug::EligibilityNeverExpires) => Fault::StopAndFlush,
            Some(Bug::StandstillUnnoticed) => Fault::StandStill,
            _ if self.probes.told => {
                self.probes.draw.pick(&[Fault::FlushAll, Fault::Restore, Fault::Replace])
            }
            _ => self.probes.draw.pick(&[
                Fault::Restore,
                Fault::Replace,
                Fault::StopAndFlush,
                Fault::StandStill,
            ]),
        };
        let node = self.probes.draw.below(self.plan.nodes as u64) as usize;
        let client = self.probes.draw.below(self.clients.len() as u64) as usize;
        note!(self, "fault: {fault:?}, c{client}, {}", NodeId::new(node));
        match fault {
            Fault::FlushAll => self.flush_all(),
            Fault::Restore => {
                let server = self.find_primary(node);
                self.restore(server);
            }
            // A group has real failovers instead.
            Fault::Replace if self.plan.groups.contains(NodeId::new(node)) => {}
            Fault::Replace => self.replace(node),
            Fault::StopAndFlush => self.stop_and_flush(),
            Fault::StandStill => self.stand_still(client),
        }
    }

    /// Flushes every running node, which then sends invalidations if the history has them.
    pub fn flush_all(&mut self) {
        self.counters.add(Seen::FlushedTogether);
        for server in 0..self.servers.len() {
            self.flush(server);
        }
    }

    /// Flushes one server, if it runs as a primary.
    pub fn flush(&mut self, server: usize) {
        if self.servers[server].answers() && !self.servers[server].membership.is_replica {
            self.forget(server);
            if self.probes.told {
                self.tell_of_loss(server);
            }
        }
    }

    /// Deletes the node's keys, but not its marker or its probe counters.
    fn lose_keys(&mut self, server: usize) {
        self.servers[server].store.wipe();
        self.fencing.counters_lost();
        self.forget_queues(self.servers[server].node);
        self.servers[server].lost_memory = Some(self.now);
    }

    /// Restarts the node with data that is older than each client's last probe.
    fn restore(&mut self, server: usize) {
        if self.servers[server].presence == Presence::Down {
            return;
        }
        self.counters.add(Seen::Restored);
        let links =
            (0..self.clients.len()).map(|client| self.link_of(client, self.servers[server].node));
        let probed: Vec<_> =
            links.filter_map(|link| self.links[link].probed.probe_counter).collect();
        self.servers[server].lower_probe_counters(&probed);
        self.lose_keys(server);
        let down = self.probes.draw.below(10 * MILLI);
        self.crash(server, down, false);
    }

    /// Replaces the node with another server, which has been running and has copies of its marker
    /// and probe counters.
    fn replace(&mut self, node: usize) {
        if self.servers[node].presence != Presence::Up {
            return;
        }
        self.counters.add(Seen::Replaced);
        self.lose_keys(node);
        self.servers[node].is_another_run();
        self.servers[node].is_replaced_until = self.now + 2 * self.plan.restart_delay();
        for connection in 0..self.connections.len() {
            if self.connections[connection].node == node {
                self.break_connection(connection, false);
                self.unsubscribe(connection);
            }
        }
    }

    fn stop_and_flush(&mut self) {
        let lasts = self.probes.lasts().as_nanos() as u64;
        // A probe expires by its client's clock. A flush before that is one of the undetected cases
        // of `docs/safety.md`.
        let pauses = self.clients.iter().filter_map(|client| client.unnoticed_pause);
        let all_clocks_run = pauses.map(|(resumes, _)| resumes).fold(self.now, TrueTime::max);
        let stopped = all_clocks_run - self.now + lasts + lasts / 50 + 20 * self.plan.latency;
        for client in 0..self.clients.len() {
            self.pause(client, stopped);
        }
        self.schedule(self.now + stopped - 1, Event::FlushAll);
    }

    fn stand_still(&mut self, client: usize) {
        let actor = &mut self.clients[client];
        if actor.dead || actor.unnoticed_pause.is_some() || actor.paused_until > self.now {
            return;
        }
        // A pause of less than a second would not be detected as a jump.
        let still = self.probes.draw.between(1_200, 4_000) * MILLI;
        let resumes = self.now + still;
        self.pause(client, still);
        self.probes.has_paused_a_clock = true;
        let actor = &mut self.clients[client];
        // The time that its own clock would have shown.
        let missed = actor.clock.at(resumes).since(actor.clock.at(self.now));
        actor.clock.step(-(missed.as_nanos() as i64));
        actor.unnoticed_pause = Some((resumes, NodeSet::EMPTY));
    }
}
