//! What clients learn of their nodes' memories after they connected: by looks, by a node's message that it may have
//! forgotten, and by clocks that stood still. Also the faults that only these show.
//!
//! It has random numbers of its own, so that histories without these faults stay the same.

use std::time::Duration;

use redquorum::protocol::quorum::{NodeId, NodeSet};
use redquorum::protocol::restart::{Eligibility, MarkerSeen, Reading};
use redquorum::protocol::time::Instant;

use super::bugs::Bug;
use super::clock::{MILLI, TrueTime};
use super::counters::Seen;
use super::draw::Draw;
use super::invariants::{self, Invariant};
use super::node::Presence;
use super::plan::Plan;
use super::trace::note;
use super::world::{Event, World};

/// How clients watch their nodes in one history.
#[derive(Debug)]
pub struct Probes {
    draw: Draw,
    /// A node tells its connected clients when it forgets. Otherwise only regular looks show it.
    pub told: bool,
    /// The time between two looks, on the client's clock.
    every: u64,
    /// Per mille of faults that come together with one of these.
    share: u64,
    probes: Vec<Probe>,
}

/// One look at a node, on its way there and back.
#[derive(Debug)]
struct Probe {
    connection: usize,
    doubts: u64,
    began: Instant,
    sent: TrueTime,
    /// What the node told, and the count that it raised.
    told: Option<([Reading; 2], u64)>,
}

/// What a client knows of a node from its looks.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Probed {
    /// When the last answered look began, and the last look of all.
    pub at: Instant,
    began: Instant,
    /// How often the node said that it may have forgotten, and how many of these messages a look has settled.
    doubts: u64,
    settled: u64,
    /// The client looks again for as long as one of them is not settled.
    again: bool,
    /// The time since which the client has remembered what the node told.
    pub known_since: TrueTime,
    /// The known run of the node, and the count that was raised in it.
    pub probe_counter: Option<(u64, u64)>,
}

impl Probed {
    /// The look was made on a new connection, with all questions.
    pub fn settle(&mut self, read: Instant) {
        (self.at, self.began, self.settled) = (read, read, self.doubts);
    }
}

/// A fault that only looks show.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Fault {
    /// All nodes forget at the same moment.
    FlushAll,
    /// A node comes back with an older state of itself.
    Restore,
    /// Another server takes a node's place: its replica, which has everything except the latest keys.
    Replace,
    /// All clients are stopped for so long that their looks are too old, and the nodes forget just before the clients go on.
    StopAndFlush,
    /// A client stands still, and its clock with it.
    StandStill,
}

impl Probes {
    pub fn draw(seed: u64, plan: &Plan, broken: Option<Bug>) -> Self {
        let mut draw = Draw::new(seed ^ 0x6c6f_6f6b_7321);
        let told = match broken {
            Some(Bug::FlushUnheard) => true,
            Some(Bug::EligibilityNeverExpires | Bug::StandstillUnnoticed) => false,
            _ => draw.chance(700),
        };
        let share = if plan.calm { 0 } else { draw.pick(&[0, 50, 200]) };
        let share = if broken.is_some_and(Bug::is_about_probes) { 500 } else { share };
        let every = plan.guard() / 16;
        Self { draw, told, every, share, probes: Vec::new() }
    }

    /// The connection of a look.
    pub fn connection(&self, probe: usize) -> usize {
        self.probes[probe].connection
    }

    fn lasts(&self) -> Duration {
        Duration::from_nanos(2 * self.every)
    }
}

impl World {
    /// At the beginning: plans the first regular look of each client at each node.
    pub fn begin_probes(&mut self) {
        if !self.probes.told && self.probes.share > 0 {
            for link in 0..self.links.len() {
                let first = self.probes.draw.below(self.probes.every);
                self.schedule(first, Event::Probe(link));
            }
        }
    }

    /// A regular look, and the moment of the next, for as long as a task may want a lock.
    pub fn probe_regularly(&mut self, link: usize) {
        self.probe(link);
        if !self.tasks.iter().all(super::task::Task::is_done) {
            self.schedule(self.now + self.probes.every, Event::Probe(link));
        }
    }

    /// A client looks at a node, on its connection and in order.
    fn probe(&mut self, link: usize) {
        let client = link / self.nodes.len();
        let Some(connection) = self.links[link].connection else { return };
        let began = self.client_now(client);
        let probed = &mut self.links[link].probed;
        probed.began = began;
        if probed.doubts != probed.settled && !std::mem::replace(&mut probed.again, true) {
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

    /// A look may have got lost.
    pub fn probe_again(&mut self, link: usize) {
        let probed = &mut self.links[link].probed;
        probed.again = false;
        if probed.doubts != probed.settled {
            self.probe(link);
        }
    }

    fn probes_way(&mut self, link: usize) -> u64 {
        self.plan.latency * self.links[link].speed / 1_000 * self.probes.draw.between(500, 1_500) / 1_000
    }

    /// A look reaches its node, which answers.
    pub fn probe_arrives(&mut self, probe: usize) {
        let connection = self.probes.probes[probe].connection;
        let line = &self.connections[connection];
        let (client, node) = (line.client, line.node);
        if line.closed || line.broken || line.mute || !self.nodes[node].answers() {
            return;
        }
        let link = self.link_of(client, node);
        let known = self.links[link].probed.probe_counter.map(|(run, _)| run);
        let [mut first, second] = self.nodes[node].reading(self.now, self.probes.probes[probe].began, known);
        // On an old connection the run cannot have changed.
        first.run = None;
        let raised = self.nodes[node].raise_probe_counter();
        self.probes.probes[probe].told = Some(([first, second], raised));
        let way = self.probes_way(link);
        let at = self.reply_arrival(connection, way);
        self.schedule(at, Event::ProbeAnswered(probe));
    }

    /// The answer to a look reaches its client.
    pub fn probe_answered(&mut self, probe: usize) {
        let Probe { connection, doubts, began, sent, ref mut told } = self.probes.probes[probe];
        let Some((readings, raised)) = told.take() else { return };
        let (client, node) = (self.connections[connection].client, self.connections[connection].node);
        if self.connections[connection].closed {
            return;
        }
        let link = self.link_of(client, node);
        let received = self.client_now(client);
        let readings = readings.map(|reading| Reading { sent: began, received, ..reading });
        self.take_readings(link, readings, sent);
        self.take_probe_counter(link, raised, received);
        let probed = &mut self.links[link].probed;
        (probed.at, probed.settled) = (began, probed.settled.max(doubts));
        let again = probed.settled != probed.doubts;
        self.name_node(link, client, node);
        if again {
            self.probe(link);
        }
    }

    /// The first facts about a node reach the client, with a new marker if the node had none.
    pub fn take_readings(&mut self, link: usize, [first, second]: [Reading; 2], sent: TrueTime) {
        self.take_reading(link, &first);
        self.see_clock(link / self.nodes.len(), link % self.nodes.len(), sent);
        if first.marker == MarkerSeen::Absent {
            self.take_reading(link, &second);
        }
    }

    fn take_reading(&mut self, link: usize, reading: &Reading) {
        let reading = self.falsify_reading(*reading);
        let memory = &mut self.links[link].memory;
        if let Some(cause) = memory.handle_reading(&reading) {
            self.counters.add(Seen::TooYoung);
            note!(
                self,
                "c{}: {} is too young: {cause}",
                link / self.nodes.len(),
                NodeId::new(link % self.nodes.len())
            );
        }
    }

    /// A client raised a node's count of looks.
    pub fn take_probe_counter(&mut self, link: usize, raised: u64, now: Instant) {
        let run = self.nodes[link % self.nodes.len()].run();
        if self.links[link].memory.handle_count(raised, now).is_some() {
            self.counters.add(Seen::TooYoung);
        }
        self.links[link].probed.probe_counter = Some((run, raised));
    }

    /// A node tells all connected clients that it may have forgotten.
    fn tell_of_loss(&mut self, node: usize) {
        for connection in 0..self.connections.len() {
            let line = &self.connections[connection];
            if line.node != node || line.closed || line.broken || line.mute {
                continue;
            }
            let way = self.probes_way(self.link_of(line.client, node));
            let at = self.reply_arrival(connection, way);
            self.schedule(at, Event::ToldOfLoss(connection));
        }
    }

    /// A node's message that it may have forgotten reaches a client.
    pub fn hear_of_loss(&mut self, connection: usize) {
        let line = &self.connections[connection];
        if line.closed || self.broken == Some(Bug::FlushUnheard) {
            return;
        }
        let link = self.link_of(line.client, line.node);
        self.links[link].probed.doubts += 1;
        self.counters.add(Seen::ToldOfLoss);
        self.probe(link);
    }

    /// Whether a look still counts: the node has sent no message since, and the look is not too old.
    pub fn seen(&self, client: usize, node: usize, eligibility: Eligibility) -> Eligibility {
        let probed = &self.links[self.link_of(client, node)].probed;
        if probed.doubts != probed.settled {
            return Eligibility::UNSEEN;
        }
        let regular = !self.probes.told && self.probes.share > 0;
        if !regular || self.broken == Some(Bug::EligibilityNeverExpires) {
            return eligibility;
        }
        eligibility.as_seen(probed.at, self.probes.lasts(), self.client_now(client))
    }

    /// Before a command that creates a key: if the last look is out of date, a new look is sent first.
    pub fn probe_first(&mut self, client: usize, node: usize) {
        let link = self.link_of(client, node);
        let now = self.client_now(client);
        let late = |moment: Instant| now.since(moment) > self.probes.lasts();
        if self.eligibility(client, node) == Eligibility::UNSEEN && late(self.links[link].probed.began) {
            self.counters.add(Seen::ProbedFirst);
            self.probe(link);
        }
    }

    /// Whether a client's clock stood still, and the client could not notice it yet.
    pub fn is_excused(&self, client: usize) -> bool {
        self.clients[client].stood.is_some()
    }

    /// A look at a node that was sent at `sent` may show a client that its clock stood still.
    fn see_clock(&mut self, client: usize, node: usize, sent: TrueTime) {
        let id = NodeId::new(node);
        let jump = self.links[self.link_of(client, node)].memory.jump();
        let stood = jump.and_then(|jump| self.clients[client].client_clock.handle_jump(id, jump));
        let goes_on = self.broken != Some(Bug::StandstillUnnoticed);
        if let (Some(stood), true) = (stood, goes_on) {
            note!(self, "c{client}: the clock stood still for {:?}", stood.by());
            self.counters.add(Seen::ClockPaused);
            self.clients[client].clock.step(stood.by().as_nanos() as i64);
            self.wake_all(client);
        }
        if let (Some(stood), true) = (self.clients[client].client_clock.paused(), goes_on) {
            for node in 0..self.nodes.len() {
                let link = self.link_of(client, node);
                self.links[link].memory.handle_pause(stood);
            }
        }
        if jump.is_some() && goes_on {
            // The client looks at all nodes, once for each node that shows it.
            let links = (0..self.nodes.len()).map(|node| self.link_of(client, node)).collect::<Vec<_>>();
            links.into_iter().for_each(|link| self.probe(link));
        }
        let quorum = self.plan.quorums[client];
        let Some((until, mut seen)) = self.clients[client].stood.filter(|(until, _)| *until <= sent) else {
            return;
        };
        // A node without a remembered look shows nothing.
        if self.links[self.link_of(client, node)].probed.known_since < until {
            seen.insert(id);
        }
        self.clients[client].stood = (!quorum.is_reached_by(seen)).then_some((until, seen));
        if quorum.is_reached_by(seen) {
            for place in 0..self.holders.len() {
                let finding = invariants::mutual_exclusion(self, self.holders[place]);
                self.demand(Invariant::MutualExclusion, finding);
            }
        }
    }

    /// Checks timers that were set before the clock was put forward.
    fn wake_all(&mut self, client: usize) {
        for tenure in 0..self.tenures.len() {
            if self.tenures[tenure].client == client && !self.tenures[tenure].dropped {
                self.schedule(self.now, Event::LeaseTimer(tenure));
            }
        }
        for task in 0..self.tasks.len() {
            if self.tasks[task].client == client {
                self.schedule(self.now, Event::RequestTimer(task));
            }
        }
        self.schedule(self.now, Event::CleanupTimer(client));
    }

    /// Beside an ordinary fault: one of these.
    pub fn befall_memory(&mut self) {
        if !self.probes.draw.chance(self.probes.share) {
            return;
        }
        let fault = match self.broken {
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
        let node = self.probes.draw.below(self.nodes.len() as u64) as usize;
        let client = self.probes.draw.below(self.clients.len() as u64) as usize;
        note!(self, "fault: {fault:?}, c{client}, {}", NodeId::new(node));
        match fault {
            Fault::FlushAll => self.flush_all(),
            Fault::Restore => self.restore(node),
            Fault::Replace => self.replace(node),
            Fault::StopAndFlush => self.stop_and_flush(),
            Fault::StandStill => self.stand_still(client),
        }
    }

    /// Every running node forgets, and says so.
    pub fn flush_all(&mut self) {
        self.counters.add(Seen::FlushedTogether);
        for node in 0..self.nodes.len() {
            if self.nodes[node].presence == Presence::Up {
                self.forget(node);
                if self.probes.told {
                    self.tell_of_loss(node);
                }
            }
        }
    }

    /// The node's keys are gone, but not its marker and its counts of looks.
    fn lose_keys(&mut self, node: usize) {
        self.nodes[node].store.wipe();
        self.fencing.counters_lost();
        self.forget_queues(node);
        self.nodes[node].lost_memory = Some(self.now);
    }

    /// The node is started with a state that is older than the last look of each client.
    fn restore(&mut self, node: usize) {
        if self.nodes[node].presence == Presence::Down {
            return;
        }
        self.counters.add(Seen::Restored);
        let links = (0..self.clients.len()).map(|client| self.link_of(client, node));
        let probed: Vec<_> = links.filter_map(|link| self.links[link].probed.probe_counter).collect();
        self.nodes[node].lower_probe_counters(&probed);
        self.lose_keys(node);
        let down = self.probes.draw.below(10 * MILLI);
        self.crash(node, down, false);
    }

    /// Another server takes the node's place at once. It has been running, and has the marker and the counts.
    fn replace(&mut self, node: usize) {
        if self.nodes[node].presence != Presence::Up {
            return;
        }
        self.counters.add(Seen::Replaced);
        self.lose_keys(node);
        self.nodes[node].is_another_run();
        self.nodes[node].is_replaced_until = self.now + 2 * self.plan.guard();
        for connection in 0..self.connections.len() {
            if self.connections[connection].node == node {
                self.break_connection(connection, false);
                self.unsubscribe(connection);
            }
        }
    }

    fn stop_and_flush(&mut self) {
        let lasts = self.probes.lasts().as_nanos() as u64;
        let stopped = lasts + lasts / 50 + 20 * self.plan.latency;
        for client in 0..self.clients.len() {
            self.pause(client, stopped);
        }
        self.schedule(self.now + stopped - 1, Event::FlushAll);
    }

    fn stand_still(&mut self, client: usize) {
        let actor = &mut self.clients[client];
        if actor.dead || actor.stood.is_some() || actor.paused_until > self.now {
            return;
        }
        // Less than a second is no jump.
        let still = self.probes.draw.between(1_200, 4_000) * MILLI;
        let resumes = self.now + still;
        self.pause(client, still);
        let actor = &mut self.clients[client];
        // The time that its own clock would have shown.
        let missed = actor.clock.at(resumes).since(actor.clock.at(self.now));
        actor.clock.step(-(missed.as_nanos() as i64));
        actor.stood = Some((resumes, NodeSet::EMPTY));
    }
}
