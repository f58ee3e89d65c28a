//! The plan that a seed draws before its history begins: the clients and nodes, their settings, and
//! the kinds of faults.

use std::time::Duration;

use redquorum::protocol::lock::lease::Params;
use redquorum::protocol::lock::message::Key;
use redquorum::protocol::lock::{Drift, NodeId, NodeSet, Quorum, Timeouts, Ttl};

use super::clock::{MILLI, Nanos};
use super::draw::{Draw, PerMille};
use crate::simulation::injection::bugs::Bug;
use crate::simulation::nodes::faults::Fault;
use crate::simulation::nodes::steps;
use crate::simulation::workload::primitives::Primitive;

/// The shape of one history.
#[derive(Clone, Debug)]
pub struct Plan {
    pub nodes: usize,
    /// The nodes that are replicated groups.
    pub groups: NodeSet,
    /// The node lists and quorum of each client.
    pub quorums: Vec<Quorum>,
    pub clients: usize,
    /// Tasks of each client.
    pub tasks: Vec<usize>,
    pub primitive: Primitive,
    pub keys: Vec<Key>,
    /// The TTLs that tasks ask for, the longest last.
    pub ttls: [Ttl; 3],
    pub reply_timeout: Duration,
    /// The mean one-way latency of a message.
    pub latency: Nanos,
    /// The share of messages that take much longer.
    pub slow: PerMille,
    /// Most unanswered calls of one client on one node.
    pub backlog: usize,
    /// Longest time between two locks of one task.
    pub think: Nanos,
    /// The share of acquires that are abandoned at a random moment.
    pub impatience: PerMille,
    /// Longest pause between two attempts.
    pub backoff: Duration,
    /// The faults of this history. Each history has its own choice, since faults may hide each
    /// other.
    pub faults: Vec<Fault>,
    /// Whether there are no faults and all waiters use the queue. Only then is the order of the
    /// queue checked.
    pub calm: bool,
    /// Whether it is a history of `workload/minority.rs`.
    pub only_a_minority_fails: bool,
    /// Whether it is a history of `workload/short_delays.rs`.
    pub has_short_delays: bool,
    /// Whether it is a history of `nodes/no_scripts.rs`.
    pub without_scripts: bool,
    /// Whether holders heal soon after a refusal, and before a transfer. Some rare histories
    /// replay only without that.
    pub heals_early: bool,
    /// Whether a waiter notices that its client lacks a quorum before its wait is over. Some
    /// rare histories replay only without that.
    pub stands_aside: bool,
    /// Whether holders check their locks after a loss of data. Some rare histories replay only
    /// without that.
    pub checks_locks: bool,
    /// The most attempts that a client has in flight, in a history of `workload/overload.rs`.
    pub attempt_limit: Option<u32>,
    /// The share of clients that use the queue, and of their acquires that wait at all.
    pub in_queue: PerMille,
    pub waits: PerMille,
    /// Longest wait of an acquire.
    pub wait: Nanos,
    /// The share of clients that no node can wake, and of nodes that wake no client.
    pub deaf: PerMille,
    pub forbidden: PerMille,
    /// The share of wake-ups that are lost, late or doubled.
    pub wake_faults: PerMille,
    /// The share of nodes that a client knows under a marker of its own, as after a marker was lost
    /// while some of the clients were connected.
    pub other_markers: PerMille,
    /// The share of hand-overs at which the waiter is dropped, or its wait ends.
    pub bad_timing: PerMille,
    /// The share of nodes that fsync every write, and so vote at once after a crash.
    pub durable: PerMille,
    /// The servers can evict the keys of locks, and are flushed while they run.
    pub evictions: bool,
    /// They are flushed, but have no ledger that would show it.
    pub only_flushes: bool,
    /// The share of releases beside a ledger whose script the server lacks.
    pub missing_scripts: PerMille,
    /// The share of sets whose connection has a fault at that moment.
    pub ambush: PerMille,
    /// Mean time between two faults.
    pub fault_pause: Nanos,
    /// The most faults of a history.
    pub most_faults: u64,
    /// The number of node operations after which all faults end.
    pub operations: u64,
    /// The share of held locks that are transferred, and of requests that are for a job.
    pub transfers: PerMille,
    pub jobs: PerMille,
    /// The longest time for which a lock is held, however often it is extended.
    pub max_hold: Option<Duration>,
    /// The most attempts in a job's period.
    pub max_attempts: Option<u32>,
    /// How many free keys a connection needs before it batches sets. `None` if it never does.
    pub free_sets: Option<u32>,
}

pub fn ttl(millis: u64) -> Ttl {
    let duration = Duration::from_millis(millis);
    Ttl::new(duration, Drift::default(), duration)
        .expect("the drawn TTLs exceed the drift allowance")
}

/// The share of opportunities at which a history uses a feature. With an injected bug, it does so
/// only if the bug `needs` it.
fn share(draw: &mut Draw, injected_bug: Option<Bug>, needs: fn(Bug) -> bool) -> PerMille {
    let any = draw.pick(&[0, 0, 0, 150, 500]);
    PerMille(injected_bug.map_or(any, |bug| if needs(bug) { 500 } else { 0 }))
}

/// Draws the nodes that are groups, from a stream of its own. Returns the number of nodes too,
/// since a group is often the only one.
fn draw_groups(draw: &Draw, nodes: usize, injected_bug: Option<Bug>) -> (usize, NodeSet) {
    let mut draw = Draw::new(draw.clone().next() ^ 0x6772_6f75_7073);
    if !injected_bug.map_or(draw.chance(100), Bug::is_about_groups) {
        return (nodes, NodeSet::EMPTY);
    }
    let nodes = if injected_bug.is_some() { 1 } else { draw.pick(&[1, 1, nodes.min(3), nodes]) };
    let share = draw.pick(&[300, 1_000]);
    (nodes, (0..nodes).filter(|node| *node == 0 || draw.chance(share)).map(NodeId::new).collect())
}

impl Plan {
    pub fn draw(draw: &mut Draw, injected_bug: Option<Bug>) -> Self {
        let primitive = Primitive::draw(draw, injected_bug);
        let nodes = draw.pick(&[1, 2, 3, 3, 3, 4, 5, 5, 5, 6, 7]);
        let (nodes, groups) = draw_groups(draw, nodes, injected_bug);
        let clients = draw.between(1, 5) as usize;
        let latency = draw.spread(50_000, 8 * MILLI);
        let longest = draw.spread(12 * latency / MILLI + 20, 2_000);
        let shorter = draw.between(longest / 2, longest);
        let shortest = draw.between(longest / 4 + 5, longest / 2 + 5);
        let mut plan = Self {
            nodes,
            groups,
            quorums: vec![Quorum::of(nodes).expect("at least one node"); clients],
            clients,
            tasks: (0..clients).map(|_| draw.pick(&[1, 1, 1, 1, 2, 3])).collect(),
            primitive,
            keys: primitive.keys(draw.pick(&[1, 1, 2, 3])),
            ttls: [ttl(shortest), ttl(shorter), ttl(longest)],
            reply_timeout: Duration::from_nanos(
                draw.between(4 * latency, 40 * latency).max(2 * MILLI),
            ),
            latency,
            slow: PerMille(draw.pick(&[0, 20, 100])),
            backlog: draw.pick(&[1, 2, 6, 100]),
            think: draw.spread(MILLI, 100 * MILLI),
            impatience: PerMille(draw.pick(&[0, 50, 250])),
            backoff: Duration::from_millis(draw.pick(&[60, 250, 500])),
            faults: Fault::draw_choice(draw),
            evictions: draw.chance(50),
            only_flushes: false,
            missing_scripts: PerMille(100),
            durable: PerMille(draw.pick(&[0, 500, 1_000, 1_000])),
            ambush: PerMille(draw.pick(&[0, 10, 50, 200])),
            fault_pause: draw.spread(5 * MILLI, 300 * MILLI),
            most_faults: draw.between(3, 40),
            operations: draw.between(150, 350),
            calm: false,
            only_a_minority_fails: false,
            has_short_delays: false,
            without_scripts: false,
            heals_early: true,
            stands_aside: true,
            checks_locks: true,
            attempt_limit: None,
            in_queue: PerMille(draw.pick(&[0, 0, 500, 900, 1_000])),
            waits: PerMille(draw.pick(&[1_000, 900, 600])),
            wait: draw.spread(20 * MILLI, 8_000 * MILLI),
            deaf: PerMille(draw.pick(&[0, 0, 200])),
            forbidden: PerMille(draw.pick(&[0, 0, 0, 200])),
            wake_faults: PerMille(draw.pick(&[0, 100, 400])),
            bad_timing: PerMille(draw.pick(&[0, 50, 200])),
            other_markers: PerMille(draw.pick(&[0, 0, 0, 300])),
            transfers: share(draw, injected_bug, Bug::is_about_transfers),
            jobs: share(draw, injected_bug, Bug::is_about_jobs),
            max_attempts: draw.pick(&[None, Some(1), Some(2)]),
            max_hold: None,
            free_sets: None,
        };
        if injected_bug.is_some_and(|bug| bug.is_about_moving() || bug == Bug::HeadsNeverGiveWay) {
            plan.in_queue = PerMille(1_000);
        }
        let is_drawn = Draw::new(draw.clone().next() ^ 0x0073_686f_7274).chance(50);
        if injected_bug.map_or(is_drawn, Bug::is_about_tombstones) {
            return plan.with_short_delays(draw, injected_bug);
        }
        if injected_bug.map_or(draw.chance(30), Bug::is_about_a_minority) {
            return plan.with_failing_minority(draw);
        }
        if injected_bug.map_or(groups.is_empty() && draw.chance(80), Bug::is_about_overload) {
            return plan.overloaded(draw);
        }
        if injected_bug.is_none() && groups.is_empty() && Draw::new(draw.clone().next()).chance(40)
        {
            plan = plan.with_a_hot_key();
        }
        if draw.chance(120)
            || matches!(
                injected_bug,
                Some(Bug::NewestWaiterFirst | Bug::SlotIsNotOffered | Bug::AsksBeforeDeleting)
            )
        {
            return plan.calmed(draw);
        }
        let is_drawn = groups.is_empty() && Draw::new(!draw.clone().next()).chance(40);
        if injected_bug.map_or(is_drawn, |bug| bug == Bug::OverwritesWithRemainder) {
            return plan.without_scripts();
        }
        let plan = Self { quorums: steps::draw(draw, nodes, plan.clients), ..plan };
        if groups.is_empty() { plan.with_max_hold(draw, injected_bug) } else { plan.slowed(draw) }
    }

    /// The same, but at times with a `max_hold`, which is drawn from a stream of its own.
    fn with_max_hold(self, draw: &Draw, injected_bug: Option<Bug>) -> Self {
        let mut draw = Draw::new(draw.clone().next() ^ 0x686f_6c64);
        let is_limited = injected_bug.map_or(draw.chance(100), |bug| bug == Bug::MaxHoldIgnored);
        let max_hold = self.longest_ttl().duration() * draw.pick(&[1, 2]);
        Self { max_hold: is_limited.then_some(max_hold), ..self }
    }

    /// The same on the time scale of a failover, which takes seconds.
    fn slowed(mut self, draw: &mut Draw) -> Self {
        let longest = draw.spread(1_500, 12_000);
        self.ttls = [longest / 2, longest * 3 / 4, longest].map(ttl);
        self.think = draw.spread(200 * MILLI, 3_000 * MILLI);
        self.fault_pause = draw.spread(300 * MILLI, 10_000 * MILLI);
        self.backoff = Duration::from_millis(500);
        self.operations *= 2;
        self
    }

    /// The same without faults, and with TTLs that are long enough for a hand-over.
    fn calmed(mut self, draw: &mut Draw) -> Self {
        self.calm = true;
        self.slow = PerMille(0);
        self.ambush = PerMille(0);
        self.most_faults = 0;
        self.backlog = 100;
        self.in_queue = PerMille(1_000);
        self.deaf = PerMille(0);
        self.forbidden = PerMille(0);
        self.wake_faults = PerMille(0);
        self.evictions = false;
        self.other_markers = PerMille(0);
        // Both may let a lock expire, which disturbs the order.
        self.transfers = PerMille(0);
        self.jobs = PerMille(0);
        let longest = draw.spread(16 * self.latency / MILLI + 200, 2_000);
        self.ttls = [longest / 2, longest * 3 / 4, longest].map(ttl);
        self
    }

    /// The same with independent nodes of which only a minority fails, and a TTL that is long
    /// against the timeouts.
    fn with_failing_minority(self, draw: &mut Draw) -> Self {
        let nodes = draw.pick(&[3, 5]);
        let latency = self.latency.min(4 * MILLI);
        Self {
            only_a_minority_fails: true,
            nodes,
            groups: NodeSet::EMPTY,
            quorums: vec![Quorum::of(nodes).expect("at least one node"); self.clients],
            ttls: [ttl(draw.between(3_000, 4_000)); 3],
            latency,
            reply_timeout: Duration::from_nanos(
                draw.between(8 * latency, 40 * latency).max(2 * MILLI),
            ),
            slow: PerMille(0),
            backlog: 100,
            think: draw.spread(50 * MILLI, 500 * MILLI),
            faults: Vec::new(),
            evictions: false,
            ambush: PerMille(0),
            operations: 3_000,
            other_markers: PerMille(0),
            transfers: PerMille(0),
            jobs: PerMille(0),
            ..self
        }
    }

    /// The same with many clients, whose only task gives up after a few round trips and soon asks
    /// again.
    fn with_a_hot_key(self) -> Self {
        let clients = 12;
        Self {
            clients,
            quorums: vec![self.quorums[0]; clients],
            tasks: vec![1; clients],
            keys: self.primitive.keys(1),
            in_queue: PerMille(1_000),
            waits: PerMille(1_000),
            wait: 2 * MILLI + 12 * self.latency,
            think: MILLI,
            operations: 3 * self.operations,
            ..self
        }
    }

    /// The same with few clients that have many more tasks than turns.
    fn overloaded(mut self, draw: &mut Draw) -> Self {
        self.attempt_limit = Some(draw.between(1, 3) as u32);
        self.clients = self.clients.min(2);
        self.quorums.truncate(self.clients);
        self.tasks = (0..self.clients).map(|_| draw.between(4, 8) as usize).collect();
        self.operations *= 2;
        self
    }

    /// Whether clients read anything behind their writes. The other histories show that probes and
    /// invalidations suffice there.
    pub fn has_readings(&self) -> bool {
        self.evictions || self.only_flushes || self.has_short_delays
    }

    /// Whether the nodes are being changed, so that some client has two lists, or not all nodes.
    pub fn changes_nodes(&self) -> bool {
        self.quorums.iter().any(|quorum| quorum.is_joint() || quorum.all().len() < self.nodes)
    }

    /// The parameters of one attempt.
    pub fn params(&self, client: usize, ttl: Ttl) -> Params {
        Params {
            quorum: self.quorums[client],
            ttl,
            drift: Drift::default(),
            min_validity: ttl.duration() / 10,
            timeouts: self.timeouts(),
        }
    }

    /// Fixed in half of the histories, adaptive in the others.
    pub fn timeouts(&self) -> Timeouts {
        Timeouts {
            reply: self.reply_timeout,
            limit: self
                .reply_timeout
                .subsec_nanos()
                .is_multiple_of(2)
                .then(|| 3 * self.reply_timeout),
        }
    }

    /// The longest TTL of all tasks.
    pub fn longest_ttl(&self) -> Ttl {
        self.ttls[2]
    }

    /// The TTLs that a client's tasks ask for, the longest last. Its restart delay covers those.
    pub fn ttls_of(&self, client: usize) -> [Ttl; 3] {
        match (self.has_short_delays, client) {
            (false, _) => self.ttls,
            (true, 0) => [self.longest_ttl(); 3],
            (true, _) => [self.ttls[0]; 3],
        }
    }

    /// The longest restart delay: the longest TTL × (1 + drift) + 2 ms.
    pub fn restart_delay(&self) -> Nanos {
        let longest = self.longest_ttl();
        (longest.duration() + Drift::default().allowance(longest)).as_nanos() as u64
    }

    /// A node that was silent for this long gets no new requests.
    pub fn suspect_after(&self) -> Nanos {
        3 * self.reply_timeout.as_nanos() as u64
    }

    /// A connection whose reply has been outstanding for this long is closed.
    pub fn close_after(&self) -> Nanos {
        self.timeouts().close_after().as_nanos() as u64
    }
}
