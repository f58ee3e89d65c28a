//! One history: a queue of events in true time, drawn from one seed. Faults come first, then a time
//! without faults, in which all must make progress.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

use redquorum::protocol::load::admission::Ticket;
use redquorum::protocol::lock::message::{Key, ServerMessage};
use redquorum::protocol::lock::{Instant, NodeId};
use redquorum::protocol::nodes::restart::LossWatch;

use super::clock::{Clock, MILLI, TrueTime, draw_clock};
use super::draw::{Draw, PerMille};
use super::plan::Plan;
use super::trace::{Trace, note};
use crate::features::Features;
use crate::simulation::checks::counters::{Counters, Seen};
use crate::simulation::checks::invariants::{self, Finding, Invariant, Violation};
use crate::simulation::checks::queue_invariants;
use crate::simulation::checks::queue_witness::QueueWitness;
use crate::simulation::checks::witness::OwnerWitness;
use crate::simulation::client::batches::{self, Batch};
use crate::simulation::client::broadcast::Broadcast;
use crate::simulation::client::fencing::Fencing;
use crate::simulation::client::host::Queued;
use crate::simulation::client::leases::{Client, Driver};
use crate::simulation::client::probes::{Probed, Probes};
use crate::simulation::client::wakeups::Publication;
use crate::simulation::injection::bugs::Bug;
use crate::simulation::nodes::groups::Groups;
use crate::simulation::nodes::network::{Call, Connection, Link};
use crate::simulation::nodes::server::Server;
use crate::simulation::nodes::steps;
use crate::simulation::workload::jobs::{PERIODS, PeriodWitness};
use crate::simulation::workload::task::Task;

/// Indices into the world's `tasks`, `drivers`, `owners` and `clients`.
pub type TaskId = usize;
pub type DriverId = usize;
pub type OwnerIndex = usize;
pub type ClientIndex = usize;

/// An event at a moment.
#[derive(Clone, Copy, Debug)]
pub enum Event {
    /// A request reaches its node.
    Arrive(usize),
    /// A node is asked whether it has closed the connections before this one. The query is repeated
    /// after `pause`.
    AskedOfEarlier {
        connection: usize,
        pause: u64,
    },
    /// A stalled connection flows again.
    Flow(usize),
    /// The network cuts a connection.
    Break(usize),
    Thaw(usize),
    Restart(usize),
    /// A node handles commands normally again.
    Recover(usize),
    /// A node notices that no client listens on a connection.
    Deafen(usize),
    Fault,
    /// All idle tasks set out at once, or all callers of a client give up.
    Surge,
    /// All nodes are flushed.
    FlushAll,
    /// A node executes the second of two commands that were sent in one write.
    SecondCommand(usize),
    /// A judge's action reaches its node.
    ProbeArrives(usize),
    /// The readings for a reply that was held back reach their node.
    CoverArrives(usize),
    GroupFault,
    /// A server of a group is told to follow the current primary.
    Rejoin(usize),
    /// A round trip of a confirmation reaches its server.
    ConfirmationArrives {
        connection: usize,
        serial: u32,
    },
    /// The tombstones of this owner must be gone.
    ClearingEnds(OwnerIndex),
    /// The time for progress is over.
    Deadline,
    // The following events are for a client. They are delayed while the client is paused.
    /// A reply reaches its client.
    Answer(usize),
    /// A client learns that a node has closed the connections before this one.
    ToldOfEarlier(usize),
    /// A client learns that its connection is gone.
    Lost(usize),
    Watch(usize),
    Connect(usize),
    /// A link's task asks its judge for an action.
    Tick(usize),
    ProbeAnswered(usize),
    /// A client receives a node's invalidation.
    ToldOfLoss(usize),
    /// A client checks whether a connection to a group is due for a confirmation, or should be
    /// replaced.
    ConfirmationTimer(usize),
    ConfirmationAnswered {
        connection: usize,
        serial: u32,
    },
    LeaseTimer(usize),
    /// A lease is due for a check, or for its tombstones.
    CheckTimer(DriverId),
    CleanupTimer(usize),
    /// An interrupted fan-out goes on.
    Drain(usize),
    /// A wake-up reaches its client.
    WakeUp(usize),
    /// A leader is overdue, or a paced request is due.
    Cohorts(usize),
    /// A waiter reads its mailbox.
    Signal(usize),
    RequestTimer(usize),
    /// A request in the backlog has been admitted.
    Admitted {
        client: ClientIndex,
        ticket: Ticket,
    },
    AdmissionTimer(usize),
    QueryAnswered(usize),
    /// A client stops waiting for the replies to a broadcast.
    BroadcastEnds(usize),
    /// A holder is told that its lock is about to end.
    LossAlarm(DriverId),
    Task {
        task: TaskId,
        alarm: u32,
    },
}

/// The events to come, by time and then in the order of their scheduling.
#[derive(Debug, Default)]
struct Events {
    /// The time in the upper half, and the index in `scheduled` in the lower. Plain numbers keep
    /// the heap fast.
    order: BinaryHeap<Reverse<u128>>,
    scheduled: Vec<Event>,
}

impl Events {
    fn push(&mut self, at: TrueTime, event: Event) {
        self.order.push(Reverse((u128::from(at) << 64) | self.scheduled.len() as u128));
        self.scheduled.push(event);
    }

    fn pop(&mut self) -> Option<(TrueTime, Event)> {
        let Reverse(next) = self.order.pop()?;
        Some(((next >> 64) as u64, self.scheduled[next as u64 as usize]))
    }
}

/// The latest end of all faults.
const LONGEST_SAFETY_PHASE: TrueTime = 30_000 * MILLI;

/// A history with more events than this is stuck in a loop. Probes before
/// [`Event::Deadline`] do not count, since their number depends only on the history's length.
const MOST_EVENTS: u64 = 200_000;

/// The same limit if a lock has queues on two nodes, whose first waiters can wake each other
/// without a pause.
const MOST_EVENTS_WITH_SPLIT_QUEUES: u64 = 10 * MOST_EVENTS;

/// After the last fault, every task must get its lock within the settling time plus this time,
/// which is for many tasks that retry in random order.
const RETRY_ALLOWANCE: TrueTime = 3_000 * MILLI;

/// Like `RETRY_ALLOWANCE`, for tasks that wait in the queue. A hung waiter or a lost wake-up costs
/// one reservation and one poll interval. If the first waiters of two nodes block each other, one
/// of them gives way after eight claims.
const QUEUE_ALLOWANCE: TrueTime = 6_000 * MILLI;

/// The error messages for replies, allocated once.
#[derive(Debug)]
pub struct Messages {
    pub lost: ServerMessage,
    pub refused: ServerMessage,
    pub failed: ServerMessage,
    pub no_script: ServerMessage,
}

/// The whole world of a history.
#[derive(Debug)]
pub struct World {
    pub now: TrueTime,
    queue: Events,
    pub draw: Draw,
    pub plan: Plan,
    pub fencing: Fencing,
    pub probes: Probes,
    pub keys: Vec<Key>,
    /// Each node's first server has the number of the node. The further servers of groups follow.
    pub servers: Vec<Server>,
    pub groups: Groups,
    pub clients: Vec<Client>,
    pub tasks: Vec<Task>,
    pub links: Vec<Link>,
    pub connections: Vec<Connection>,
    pub calls: Vec<Call>,
    pub batches: Vec<Batch>,
    pub drivers: Vec<Driver>,
    pub waiters: Vec<Queued>,
    pub publications: Vec<Publication>,
    /// What happened in the queues, by key and node.
    pub queue_records: Vec<QueueWitness>,
    /// When an idle waiter last polled, for each client, key and node.
    pub idle_polls: BTreeMap<(usize, usize, usize), Instant>,
    /// When a waiter last left a node that had given it no position, for each client, key and node.
    pub failed_entries: BTreeMap<(usize, usize, usize), Instant>,
    /// Leases whose holder may act, or believes that it may.
    pub holders: Vec<DriverId>,
    /// Leases that were lost before their deadline.
    pub lost_early: Vec<DriverId>,
    pub owners: Vec<OwnerWitness>,
    pub broadcasts: Vec<Broadcast>,
    /// By key: the owner that acquired it last, the periods of its job, and the features that have
    /// acted on it.
    pub last_holders: Vec<Option<usize>>,
    pub periods: Vec<[PeriodWitness; PERIODS]>,
    pub features: Vec<Features>,
    /// Since when a permit has been free while a task waits, and the number of grants until then.
    pub permit_idle_since: Option<(TrueTime, u64)>,
    pub healed: bool,
    pub healed_at: TrueTime,
    /// When the last task got what it waited for.
    pub all_in_at: TrueTime,
    pub operations: u64,
    pub faults: u64,
    pub last_fault: TrueTime,
    pub counters: Counters,
    pub trace: Trace,
    pub messages: Messages,
    pub injected_bug: Option<Bug>,
    violation: Option<Violation>,
    /// The first shortfall. It does not end the history, so that it cannot hide a broken promise.
    shortfall: Option<Violation>,
}

impl World {
    /// The world that `seed` draws, with an injected bug or none.
    pub fn new(seed: u64, injected_bug: Option<Bug>, trace: Trace) -> Self {
        let mut draw = Draw::new(seed);
        let mut plan = Plan::draw(&mut draw, injected_bug);
        if let Some(bug) = injected_bug.filter(|_| !plan.has_short_delays) {
            plan.evictions = bug.is_about_the_ledger() || bug == Bug::OnlyProbesSeeEvictions;
            plan.only_flushes = bug == Bug::OnlyProbesSeeFlushes;
        }
        plan.free_sets = batches::draw_free_sets(seed, injected_bug);
        if injected_bug == Some(Bug::HeadsNeverGiveWay) {
            plan.other_markers = PerMille(500);
        }
        if injected_bug == Some(Bug::StepSkipped) {
            plan.quorums = steps::draw_skipped(&draw, plan.nodes, plan.clients);
        }
        let node = |number| {
            Server::new(
                node_clock(&mut draw, injected_bug),
                number,
                draw.happens(plan.forbidden),
                draw.happens(plan.durable),
            )
        };
        let mut servers: Vec<Server> = (0..plan.nodes).map(node).collect();
        let mut fencing = Fencing::draw(seed, &plan, injected_bug);
        let probes = Probes::draw(seed, &plan, injected_bug);
        if fencing.is_on() {
            servers.iter_mut().for_each(|it| it.clock = it.clock.begun_at(fencing.node_origin()));
        }
        let groups = Groups::draw(seed, &plan, &mut servers, injected_bug);
        let client = |number| {
            let (in_queue, deaf) = (draw.happens(plan.in_queue), draw.happens(plan.deaf));
            Client::new(draw_clock(&mut draw), number, in_queue, deaf, plan.quorums[number])
        };
        let clients = (0..plan.clients).map(client).collect();
        let tasks = plan.tasks.iter().enumerate();
        let tasks =
            tasks.flat_map(|(client, count)| (0..*count).map(move |_| Task::new(client))).collect();
        let link = |draw: &mut Draw, client, node| Link {
            connection: None,
            connected_at: 0,
            server: node,
            suspect: false,
            usable_since: Instant::default(),
            name: None,
            other_marker: draw.happens(plan.other_markers),
            speed: draw.between(300, 1_200),
            task: probes.new_task(&plan, client, node, injected_bug),
            probed: Probed::default(),
            left: false,
            loss_watch: LossWatch::default(),
            has_missed_lock: false,
        };
        let links = (0..plan.clients * plan.nodes)
            .map(|number| link(&mut draw, number / plan.nodes, number % plan.nodes))
            .collect();
        let mut world = Self {
            now: 0,
            queue: Events::default(),
            keys: plan.keys.clone(),
            servers,
            groups,
            clients,
            tasks,
            links,
            connections: Vec::with_capacity(64),
            calls: Vec::with_capacity(1_024),
            batches: Vec::new(),
            drivers: Vec::with_capacity(128),
            waiters: Vec::with_capacity(64),
            publications: Vec::new(),
            queue_records: vec![QueueWitness::default(); plan.keys.len() * plan.nodes],
            idle_polls: BTreeMap::new(),
            failed_entries: BTreeMap::new(),
            holders: Vec::new(),
            lost_early: Vec::new(),
            owners: Vec::with_capacity(128),
            broadcasts: Vec::new(),
            last_holders: vec![None; plan.keys.len()],
            periods: vec![Default::default(); plan.keys.len()],
            features: vec![Features::default(); plan.keys.len()],
            permit_idle_since: None,
            healed: false,
            healed_at: 0,
            all_in_at: 0,
            operations: 0,
            faults: 0,
            last_fault: 0,
            counters: Counters::default(),
            trace,
            messages: Messages {
                lost: "reset".into(),
                refused: "READONLY".into(),
                failed: "ERR in script".into(),
                no_script: "NOSCRIPT".into(),
            },
            injected_bug,
            violation: None,
            shortfall: None,
            draw,
            plan,
            fencing,
            probes,
        };
        world.begin();
        world
    }

    fn begin(&mut self) {
        note!(self, "{:?}", self.plan);
        for link in 0..self.links.len() {
            let (client, node) = (link / self.plan.nodes, NodeId::new(link % self.plan.nodes));
            if self.plan.quorums[client].all().contains(node) {
                self.schedule(0, Event::Connect(link));
            }
        }
        if self.plan.changes_nodes() {
            self.counters.add(Seen::NodesChanged);
        }
        for task in 0..self.tasks.len() {
            self.think(task);
        }
        if self.plan.only_a_minority_fails {
            self.occupy_minority();
        }
        self.begin_overload();
        self.schedule_group_fault();
        let first = self.draw.below(2 * self.plan.fault_pause);
        self.schedule(first, Event::Fault);
    }

    pub fn schedule(&mut self, at: TrueTime, event: Event) {
        self.queue.push(at, event);
    }

    /// Records a checker's violation, if its invariant applies. While a bug is injected, only that
    /// bug's invariant applies.
    pub fn demand(&mut self, invariant: Invariant, finding: Finding) {
        let Err(detail) = finding else { return };
        // A successor may have a key or a queue entry whose deletion was not replicated, and may
        // lack a revocation.
        let is_lost_in_failover = self.groups.has_failed_over
            && matches!(
                invariant,
                Invariant::SettledStaysClear
                    | Invariant::CleanupsOutlastTheirKey
                    | Invariant::HandedOnlyToTheQueue
                    | Invariant::PlaceIsKept
                    | Invariant::RevokedIsNotExtended
            );
        let counts =
            self.injected_bug.map_or(!is_lost_in_failover, |bug| bug.invariant() == invariant);
        if counts && self.violation.is_none() {
            note!(self, "VIOLATION of {invariant:?}: {detail}");
            let goes_on = invariant.is_shortfall() && self.injected_bug.is_none();
            let first = if goes_on { &mut self.shortfall } else { &mut self.violation };
            first.get_or_insert(Violation { invariant, at: self.now, detail });
        }
    }

    /// Plays the history to its end, or to the first violation.
    pub fn run(&mut self) -> Option<Violation> {
        let mut events = 0;
        let mut most_events = MOST_EVENTS;
        let mut is_overdue = false;
        while let Some((at, event)) = self.queue.pop() {
            self.now = at;
            is_overdue |= matches!(event, Event::Deadline);
            let is_probe =
                matches!(event, Event::Tick(_) | Event::ProbeArrives(_) | Event::ProbeAnswered(_));
            events += u64::from(is_overdue || !is_probe);
            if events > most_events {
                let detail = format!("no end after {most_events} events; the next is {event:?}");
                if most_events > MOST_EVENTS || !self.has_split_queues() {
                    self.demand(Invariant::Progress, Err(detail));
                    break;
                }
                self.demand(Invariant::SplitQueuesStayQuiet, Err(detail));
                most_events = MOST_EVENTS_WITH_SPLIT_QUEUES;
            }
            self.happen(event);
            self.see_free_permits();
            self.see_backlogs();
            if self.violation.is_some() {
                return self.violation.take();
            }
            let enough =
                self.operations >= self.plan.operations || self.now >= LONGEST_SAFETY_PHASE;
            if enough && !self.healed {
                self.heal();
                let crowd = if self.plan.in_queue > PerMille(0) {
                    QUEUE_ALLOWANCE
                } else {
                    RETRY_ALLOWANCE
                };
                // Pauses and the signs of a replaced server outlast the healing.
                let pauses = self.clients.iter().map(|client| client.paused_until);
                let replacements = self.servers.iter().map(|server| server.is_replaced_until);
                let all_there = pauses.chain(replacements).fold(self.now, TrueTime::max);
                self.schedule(all_there + self.settling_time() + crowd, Event::Deadline);
            }
        }
        self.end();
        self.violation.take().or(self.shortfall.take())
    }

    fn happen(&mut self, event: Event) {
        if let Some(client) = self.client_of(event) {
            let resumes = self.clients[client].paused_until;
            if self.clients[client].dead {
                return;
            }
            if resumes > self.now {
                return self.schedule(resumes, event);
            }
        }
        match event {
            Event::Arrive(call) => self.arrive(call),
            Event::AskedOfEarlier { connection, pause } => self.asked_of_earlier(connection, pause),
            Event::Flow(connection) => self.release_stuck(connection, false),
            Event::Break(connection) => self.break_connection(connection, true),
            Event::Thaw(server) => self.thaw(server),
            Event::Restart(server) => self.restart(server),
            Event::Recover(server) => self.recover(server),
            Event::Deafen(connection) => self.unsubscribe(connection),
            Event::Fault => self.strike(),
            Event::Deadline => {
                let finding = invariants::progress(self);
                self.demand(Invariant::Progress, finding);
            }
            Event::Answer(call) => self.answer(call),
            Event::ToldOfEarlier(connection) => self.told_of_earlier(connection),
            Event::Lost(connection) => self.lose_connection(connection),
            Event::Watch(connection) => self.look_at(connection),
            Event::Connect(link) => self.connect(link),
            Event::LeaseTimer(driver) => self.lease_timer(driver),
            Event::CheckTimer(driver) => self.check_timer(driver),
            Event::ClearingEnds(owner) => self.see_cleared(owner),
            Event::CleanupTimer(client) => self.drive_cleanup_queue(client),
            Event::Drain(driver) => self.drain(driver),
            Event::WakeUp(publication) => self.hear(publication),
            Event::Cohorts(client) => self.cohorts_timer(client),
            Event::Signal(waiter) => self.drive(self.waiters[waiter].task, |_, _| {}),
            Event::RequestTimer(task) => self.request_timer(task),
            Event::Admitted { client, ticket } => self.give_pass(client, ticket),
            Event::AdmissionTimer(client) => self.admission_timer(client),
            Event::Surge => self.surge(),
            Event::QueryAnswered(task) => self.answer_query(task),
            Event::LossAlarm(driver) => self.report_loss(driver),
            Event::BroadcastEnds(number) => self.end_broadcast(number),
            Event::Task { task, alarm } => self.wake(task, alarm),
            Event::GroupFault => self.strike_group(),
            Event::Rejoin(server) => self.rejoin(server),
            Event::ConfirmationTimer(connection) => self.confirmation_timer(connection),
            Event::ConfirmationArrives { connection, serial } => {
                self.confirmation_arrives(connection, serial)
            }
            Event::ConfirmationAnswered { connection, serial } => {
                self.confirmation_answered(connection, serial)
            }
            Event::FlushAll => self.flush_all(),
            Event::SecondCommand(call) => self.second_command(call),
            Event::ProbeArrives(probe) => self.probe_arrives(probe),
            Event::CoverArrives(call) => self.cover_arrives(call),
            Event::Tick(link) => self.tick(link),
            Event::ProbeAnswered(probe) => self.probe_answered(probe),
            Event::ToldOfLoss(connection) => self.receive_invalidation(connection),
        }
    }

    fn client_of(&self, event: Event) -> Option<usize> {
        match event {
            Event::Answer(call) => Some(self.connections[self.calls[call].connection].client),
            Event::Lost(connection)
            | Event::Watch(connection)
            | Event::ConfirmationTimer(connection)
            | Event::ConfirmationAnswered { connection, .. }
            | Event::ToldOfEarlier(connection)
            | Event::ToldOfLoss(connection) => Some(self.connections[connection].client),
            Event::ProbeAnswered(probe) => {
                Some(self.connections[self.probes.connection(probe)].client)
            }
            Event::Connect(link) | Event::Tick(link) => Some(link / self.plan.nodes),
            Event::LeaseTimer(driver)
            | Event::CheckTimer(driver)
            | Event::Drain(driver)
            | Event::LossAlarm(driver) => Some(self.drivers[driver].client),
            Event::CleanupTimer(client)
            | Event::Cohorts(client)
            | Event::AdmissionTimer(client)
            | Event::Admitted { client, .. } => Some(client),
            Event::WakeUp(number) => {
                Some(self.connections[self.publications[number].connection].client)
            }
            Event::BroadcastEnds(number) => Some(self.broadcasts[number].client),
            Event::Signal(waiter) => Some(self.waiters[waiter].client),
            Event::Task { task, .. } | Event::RequestTimer(task) | Event::QueryAnswered(task) => {
                Some(self.tasks[task].client)
            }
            _ => None,
        }
    }

    /// All events are over: every lease and every cleanup has ended.
    fn end(&mut self) {
        let finding = invariants::progress(self);
        self.demand(Invariant::Progress, finding);
        let finding = invariants::all_cleanups_end(self);
        self.demand(Invariant::CleanupsAreBounded, finding);
        let finding = invariants::no_leftovers(self, false);
        self.demand(Invariant::NoLeftovers, finding);
        let finding = queue_invariants::no_leftovers_in_queue(self, false);
        self.demand(Invariant::NoLeftoversInQueue, finding);
        self.now += self.settling_time();
        let finding = invariants::no_leftovers(self, true);
        self.demand(Invariant::NoLeftovers, finding);
        self.now += queue_invariants::QUEUE_TTL_WITH_DRIFT;
        let finding = queue_invariants::no_leftovers_in_queue(self, true);
        self.demand(Invariant::NoLeftoversInQueue, finding);
        note!(self, "the end");
    }

    /// One restart delay for nodes that come back late, one for keys that no client can delete, and
    /// what groups need.
    fn settling_time(&self) -> TrueTime {
        2 * self.plan.restart_delay() + self.groups.settling_time()
    }

    /// How long after the last fault the last task got its lock, beyond the settling time.
    pub fn recovery(&self) -> TrueTime {
        self.all_in_at.saturating_sub(self.healed_at + self.settling_time())
    }

    /// Grants so far.
    pub fn grants(&self) -> u64 {
        self.counters.get(Seen::Granted)
    }
}

/// A node's clock, with a rate within the bound unless an injected bug exceeds it.
fn node_clock(draw: &mut Draw, injected_bug: Option<Bug>) -> Clock {
    let clock = draw_clock(draw);
    match injected_bug {
        Some(Bug::DriftBeyondBound) => {
            Clock::new(clock.origin(), draw.between(1_020_000, 1_100_000))
        }
        _ => clock,
    }
}
