//! The transport of each judge's actions, and of a node's invalidations. Also how a client notices
//! a pause of its own clock.
//!
//! It has random numbers of its own, so that histories without probes stay the same.

use std::time::Duration;

use redquorum::protocol::lock::{Drift, NodeId};
use redquorum::protocol::nodes::judge::{Action, Rules};
use redquorum::protocol::nodes::restart::RestartDelay;

use crate::simulation::checks::counters::Seen;
use crate::simulation::checks::invariants::{self, Invariant};
use crate::simulation::engine::clock::TrueTime;
use crate::simulation::engine::draw::Draw;
use crate::simulation::engine::plan::Plan;
use crate::simulation::engine::trace::note;
use crate::simulation::engine::world::{Event, World};
use crate::simulation::injection::bugs::Bug;
use crate::simulation::node_client::{Increment, NodeClient, Response, UsedBefore};
use crate::simulation::nodes::network::{Connection, Link};
use crate::simulation::nodes::server::Presence;
use crate::simulation::server_side::ProbeCount;
use crate::simulation::workload::task::Task;

/// How clients watch their nodes in one history.
#[derive(Debug)]
pub struct Probes {
    pub draw: Draw,
    /// Whether a node sends its connected clients an invalidation when it loses data. Otherwise
    /// only regular probes show it.
    pub told: bool,
    /// The time between two probes, on the client's clock.
    every: u64,
    /// Per mille of ordinary faults that are accompanied by one of `nodes/data_loss.rs`.
    pub share: u64,
    /// A node that hides its replicas until all faults end, so that clients refuse it.
    pub refused_node: Option<usize>,
    jobs: Vec<Job>,
    pub has_paused_a_clock: bool,
}

/// One action in flight, with its response.
#[derive(Clone, Copy, Debug)]
struct Job {
    connection: usize,
    number: u64,
    action: Action,
    sent: TrueTime,
    /// The server's process that has responded.
    run: u64,
    response: Response,
}

/// What the world knows of a client's probes of one node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Probed {
    /// Since when the client has kept its evidence about the node's present server.
    pub known_since: TrueTime,
    /// The node's last known run.
    pub run: Option<u64>,
    pub probe_counter: Option<ProbeCount>,
    next_tick: TrueTime,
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
        let share =
            if plan.calm || plan.has_short_delays || injected_bug.is_some_and(Bug::is_about_groups)
            {
                0
            } else {
                draw.pick(&[0, 50, 200])
            };
        let share = if injected_bug.is_some_and(Bug::is_about_probes) { 500 } else { share };
        Self {
            draw,
            told,
            every: if plan.has_short_delays {
                plan.ttls[0].duration().as_nanos() as u64 / 3
            } else {
                plan.restart_delay() / 16
            },
            share,
            refused_node: draw_refused_node(seed, plan, injected_bug),
            jobs: Vec::new(),
            has_paused_a_clock: false,
        }
    }

    /// The connection of an action.
    pub fn connection(&self, job: usize) -> usize {
        self.jobs[job].connection
    }

    /// The task of a client that has not probed a node yet.
    pub fn new_task(
        &self,
        plan: &Plan,
        client: usize,
        node: usize,
        injected_bug: Option<Bug>,
    ) -> NodeClient {
        let is_too_short = injected_bug == Some(Bug::RestartDelayTooShort);
        let longest = plan.ttls_of(client)[if is_too_short { 0 } else { 2 }];
        // Regular probes would only slow down the histories in which they can find nothing.
        let are_regular = (!self.told && self.share > 0) || plan.has_short_delays;
        let expires = are_regular && injected_bug != Some(Bug::EligibilityNeverExpires);
        let repeats = are_regular || self.refused_node == Some(node);
        NodeClient::new(Rules {
            probe_validity: if expires { self.validity() } else { Duration::MAX },
            probe_interval: if repeats { Duration::from_nanos(self.every) } else { Duration::MAX },
            is_group: plan.groups.contains(NodeId::new(node)),
            ..Rules::new(Some(RestartDelay::new(longest, Drift::default())))
        })
    }

    pub fn validity(&self) -> Duration {
        Duration::from_nanos(2 * self.every)
    }
}

/// The histories that check order, survival or admission assume that every node can grant.
fn draw_refused_node(seed: u64, plan: &Plan, injected_bug: Option<Bug>) -> Option<usize> {
    let mut draw = Draw::new(seed ^ 0x7265_6675_7365);
    let is_drawn = injected_bug.map_or(draw.chance(100), |bug| bug == Bug::CountsOnRefusedNode);
    let is_special = plan.calm
        || plan.only_a_minority_fails
        || plan.has_short_delays
        || plan.attempt_limit.is_some();
    (is_drawn && !is_special && plan.nodes >= 3 && plan.groups.is_empty() && !plan.changes_nodes())
        .then(|| draw.below(plan.nodes as u64) as usize)
}

impl World {
    /// Carries out a new connection's handshake, which takes no time here. Sometimes the client
    /// first forgets its earlier evidence, like a client that was just started.
    pub fn shake_hands(&mut self, link: usize, connection: usize) {
        let Connection { client, node, .. } = self.connections[connection];
        // A new process holds no lock, which matters only where rivals rely on its tombstones.
        if self.draw.chance(100) && !self.plan.has_short_delays {
            self.links[link].task =
                self.probes.new_task(&self.plan, client, node, self.injected_bug);
            // As in the real client, an earlier pause is applied before any reading of the
            // corrected clock.
            if let Some(pause) = self.clients[client].client_clock.paused() {
                self.links[link].task.judge.handle_pause(pause);
            }
            self.links[link].probed = Probed { known_since: self.now, ..Probed::default() };
        }

        let now = self.client_now(client);
        self.links[link].task.connect(now);
        self.links[link].connected_at = self.now;
        while let Some(job) = self.next_job(link) {
            self.serve(job);
            self.apply(job);
        }
        self.drive_judge(link);
    }

    /// Sends the judge's next action, in order with the requests on its connection, or awaits its
    /// next tick. Returns whether there was an action.
    pub fn drive_judge(&mut self, link: usize) -> bool {
        let Some(job) = self.next_job(link) else {
            self.schedule_tick(link);
            return false;
        };
        match self.arrival_in_order(self.probes.jobs[job].connection) {
            Some(at) => self.schedule(at, Event::ProbeArrives(job)),
            None => self.fail_later(job),
        }
        true
    }

    fn next_job(&mut self, link: usize) -> Option<usize> {
        let connection = self.links[link].connection?;
        let now = self.client_now(link / self.plan.nodes);
        let task = &mut self.links[link].task;
        let action = task.poll(&mut UsedBefore, now)?;
        let (number, sent, response) = (task.actions, self.now, Response::Failed);
        self.probes.jobs.push(Job { connection, number, action, sent, run: 0, response });
        Some(self.probes.jobs.len() - 1)
    }

    /// Probes end with the last task, so that the history does.
    fn schedule_tick(&mut self, link: usize) {
        let Link { ref task, probed, connected_at, .. } = self.links[link];
        let is_over = !task.is_doubted() && self.tasks.iter().all(Task::is_done);
        let now = self.client_now(link / self.plan.nodes);
        if probed.next_tick > self.now || is_over || task.is_dormant(now) {
            return;
        }

        let interval = self.plan.timeouts().tick_interval().as_nanos() as u64;
        let at = connected_at + (self.now - connected_at + 1).next_multiple_of(interval);
        self.links[link].probed.next_tick = at;
        self.schedule(at, Event::Tick(link));
    }

    pub fn tick(&mut self, link: usize) {
        self.links[link].task.tick();
        self.drive_judge(link);
    }

    /// When a message that is no call reaches the server. `None` if it is lost.
    pub fn arrival_in_order(&mut self, connection: usize) -> Option<TrueTime> {
        if self.connections[connection].stalled || self.connections[connection].broken {
            return None;
        }
        let way = self.probes_way(connection);
        let line = &mut self.connections[connection];
        line.last_arrival = line.last_arrival.max(self.now + way);
        Some(line.last_arrival)
    }

    /// Whether the server executes such a message, and its reply can return.
    pub fn reaches_server(&self, connection: usize) -> bool {
        let line = &self.connections[connection];
        !(line.closed || line.broken || line.mute) && self.servers[line.server].answers()
    }

    fn probes_way(&mut self, connection: usize) -> u64 {
        let Connection { client, node, .. } = self.connections[connection];
        let mean = self.plan.latency * self.links[self.link_of(client, node)].speed / 1_000;
        mean * self.probes.draw.between(500, 1_500) / 1_000
    }

    fn fail_later(&mut self, job: usize) {
        self.schedule(self.now + self.probes.every, Event::ProbeAnswered(job));
    }

    /// An action reaches its node, which responds.
    pub fn probe_arrives(&mut self, job: usize) {
        let connection = self.probes.jobs[job].connection;
        if !self.reaches_server(connection) {
            return self.fail_later(job);
        }
        self.serve(job);
        let way = self.probes_way(connection);
        let at = self.reply_arrival(connection, way);
        self.schedule(at, Event::ProbeAnswered(job));
    }

    fn serve(&mut self, job: usize) {
        let Job { connection, action, .. } = self.probes.jobs[job];
        let Connection { client, node, server, .. } = self.connections[connection];
        let known = self.links[self.link_of(client, node)].probed.run;
        let mut response = self.servers[server].serve(action, known, self.plan.evictions, self.now);

        if let Response::Observed(seen) = &mut response {
            seen.is_tracked = Some(self.probes.told);
            seen.reading = self.falsify_reading(seen.reading);
            self.show_replicas(node, seen);
        }
        let job = &mut self.probes.jobs[job];
        (job.run, job.response) = (self.servers[server].run, response);
    }

    /// The response to an action reaches its client.
    pub fn probe_answered(&mut self, job: usize) {
        let Job { connection, number, .. } = self.probes.jobs[job];
        let Connection { client, node, closed, .. } = self.connections[connection];
        let link = self.link_of(client, node);
        if !closed && self.links[link].task.awaits(number) {
            self.apply(job);
            self.drive_judge(link);
            self.watch_for_loss(client, node);
        }
    }

    fn apply(&mut self, job: usize) {
        let Job { connection, action, sent, run, response, .. } = self.probes.jobs[job];
        let Connection { client, node, server, .. } = self.connections[connection];
        let (link, now) = (self.link_of(client, node), self.client_now(client));
        if let Some(cause) = self.links[link].task.handle_response(response, now) {
            self.counters.add(Seen::TooYoung);
            note!(self, "c{client}: {} is too young: {cause}", NodeId::new(node));
        }

        let probed = &mut self.links[link].probed;
        match response {
            Response::Observed(seen) => {
                // After a flush, the client goes on from the lower count that it has read.
                if let (Some(known), Some(read)) =
                    (&mut probed.probe_counter, seen.reading.probe_count)
                    && probed.run == Some(known.run)
                {
                    known.count = known.count.min(read);
                }
                probed.run = if action == Action::Probe { Some(run) } else { probed.run };
                self.name_node(link, client);
                self.see_clock(client, node, sent);
            }
            Response::FollowedUp { count: Increment::Done(count), .. } => {
                probed.probe_counter = Some(ProbeCount { run, count });
                if self.servers[server].presence == Presence::Down
                    || self.servers[server].run != run
                {
                    note!(
                        self,
                        "c{client}: {} has counted a probe in its last run",
                        NodeId::new(node)
                    );
                }
            }
            _ => {}
        }
    }

    /// A node sends an invalidation to all connected clients.
    pub fn tell_of_loss(&mut self, server: usize) {
        for connection in 0..self.connections.len() {
            if self.connections[connection].server == server && self.reaches_server(connection) {
                let way = self.probes_way(connection);
                let at = self.reply_arrival(connection, way);
                self.schedule(at, Event::ToldOfLoss(connection));
            }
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
        self.links[link].task.doubt();
        self.drive_judge(link);
    }

    /// Called before each request, so that a probe can precede it.
    pub fn probe_first(&mut self, client: usize, node: usize) {
        let (link, now) = (self.link_of(client, node), self.client_now(client));
        self.links[link].task.before_requests(now);
        if self.drive_judge(link) {
            self.counters.add(Seen::ProbedFirst);
        }
    }

    /// Whether a client's clock was paused, and the client has had no chance to notice yet.
    pub fn is_excused(&self, client: usize) -> bool {
        self.clients[client].unnoticed_pause.is_some()
    }

    /// Checks whether a probe that was sent at `sent` reveals a pause of the client's clock.
    fn see_clock(&mut self, client: usize, node: usize, sent: TrueTime) {
        let id = NodeId::new(node);
        let jump = self.links[self.link_of(client, node)].task.judge.jump();
        let pause = jump.and_then(|jump| self.clients[client].client_clock.handle_jump(id, jump));
        let goes_on = self.injected_bug != Some(Bug::StandstillUnnoticed);
        if let (Some(pause), true) = (pause, goes_on) {
            note!(self, "c{client}: the clock stood still for {:?}", pause.by());
            self.counters.add(Seen::ClockPaused);
            self.clients[client].clock.step(pause.by().as_nanos() as i64);
            self.clients[client].clock_advanced = self.client_now(client);
            self.correct_confirmations(client, pause.by());
            self.wake_all(client);
        }
        if let (Some(pause), true) = (self.clients[client].client_clock.paused(), goes_on) {
            for node in 0..self.plan.nodes {
                let link = self.link_of(client, node);
                self.links[link].task.judge.handle_pause(pause);
            }
        }
        if jump.is_some() && goes_on {
            // Each jump of a node's clock triggers probes of all nodes.
            for node in 0..self.plan.nodes {
                let link = self.link_of(client, node);
                self.links[link].task.judge.request_probe();
                self.schedule(self.now, Event::Tick(link));
            }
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
                self.set_check_timer(driver);
            }
        }
        for task in 0..self.tasks.len() {
            if self.tasks[task].client == client {
                self.schedule(self.now, Event::RequestTimer(task));
            }
        }
        self.schedule(self.now, Event::CleanupTimer(client));
    }
}
