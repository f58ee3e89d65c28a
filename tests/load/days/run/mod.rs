//! Plays a plan through the public API, with its faults.

mod calls;
mod journal;
mod stalls;

use std::cell::Cell;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use redquorum::Redlock;
use redquorum::testing::hooks::Link;
use redquorum::testing::{MemoryCluster, MemoryNode};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use self::journal::Journal;
use super::history::*;
use super::plan::{Bug, Plan, Request, SlowSpell};

/// No plan needs so long, so a call that is open then has hung.
const LONGEST_DAY: Duration = Duration::from_secs(1_800);

/// No plan needs so many. A client that asks without a pause keeps the paused clock from ever
/// reaching [`LONGEST_DAY`].
const MAX_COMMANDS: u64 = 1_000_000;

const JITTER_INTERVAL: Duration = ms(50);

thread_local! {
    /// For the log of a replay, whose times must match those of the calls.
    pub static DAY_BEGAN: Cell<Option<Instant>> = const { Cell::new(None) };
}

#[derive(Clone)]
struct Day {
    seed: u64,
    bug: Option<Bug>,
    began: Instant,
    history: Arc<Mutex<History>>,
    journal: Arc<Mutex<Journal>>,
}

/// One client's way to one node, and its usual distance.
type Route = (MemoryNode, Duration);

pub fn run(plan: Plan) -> History {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.unwrap().block_on(play(plan))
}

async fn play(plan: Plan) -> History {
    let cluster = MemoryCluster::with_seed(plan.distances[0].len(), plan.seed);
    cluster.nodes().iter().for_each(|node| node.set_age(100 * TTL));
    let (mut clients, mut routes) = (Vec::new(), Vec::new());
    for (client, distances) in plan.distances.iter().enumerate() {
        let own: Vec<Route> =
            cluster.nodes().iter().map(MemoryNode::route).zip(distances.clone()).collect();
        clients.push(connect(&own, plan.ttls.get(&client).copied().unwrap_or(TTL)).await);
        routes.extend(own);
    }
    let is_equidistant =
        |client: &usize| plan.distances[*client].windows(2).all(|pair| pair[0] == pair[1]);
    let history = History {
        nodes: cluster.nodes().len(),
        round_trip: 2 * routes.iter().map(|(_, distance)| *distance).max().unwrap(),
        equidistant: (0..clients.len()).filter(is_equidistant).collect(),
        slow_spell: plan.slow_spell.clone().map(|spell| (spell.during, 2 * spell.extra)),
        faults: plan.faults.clone(),
        ttls: plan.ttls.clone(),
        queues_moved_by: plan.queues_moved_by,
        kill: plan.kill.clone(),
        closes: plan.closes.clone(),
        ..History::default()
    };
    let day = Day {
        seed: plan.seed,
        bug: plan.bug,
        began: Instant::now(),
        history: Arc::new(Mutex::new(history)),
        journal: Arc::default(),
    };
    DAY_BEGAN.set(Some(day.began));
    let routes_of: Vec<Vec<_>> = routes
        .chunks(cluster.nodes().len())
        .map(|own| own.iter().map(|(route, _)| route.clone()).collect())
        .collect();
    routes_of.iter().enumerate().for_each(|(client, routes)| day.observe(client, routes));
    day.observe(clients.len(), cluster.nodes());

    let mut events = JoinSet::new();
    // Each with the client whose kill ends it.
    let mut tasks = Vec::new();
    if let Some(spell) = plan.slow_spell {
        events.spawn(day.clone().slow_down(spell, routes, plan.seed));
    }
    for fault in plan.faults {
        if let Failure::Stalls(stalls) = fault.failure {
            events.spawn(day.clone().stall(fault, stalls, routes_of.clone()));
            continue;
        }
        let nodes = fault.client.map_or(cluster.nodes(), |client| &routes_of[client]).to_vec();
        tasks.push((fault.client, events.spawn(day.clone().inject(fault, nodes))));
    }
    for (index, close) in plan.closes.into_iter().enumerate() {
        events.spawn(day.clone().close(clients[close.client].clone(), index, close));
    }
    for inspector in plan.inspectors {
        events.spawn(day.clone().inspect(clients[inspector.client].clone(), inspector));
    }
    let mut last_requests: Vec<Request> = Vec::new();
    let mut callers = JoinSet::new();
    for caller in plan.callers {
        for request in &caller.requests {
            if last_requests.len() < 10
                && last_requests.iter().all(|last| last.target != request.target)
            {
                last_requests.push(Request {
                    patience: Patience::SingleAttempt,
                    hold: ms(1),
                    ..request.clone()
                });
            }
        }
        tasks.push((
            Some(caller.client),
            callers.spawn(day.clone().call_in_turn(clients[caller.client].clone(), caller)),
        ));
    }
    if let Some(kill) = plan.kill {
        let routes = routes_of[kill.client].clone();
        callers.spawn(day.clone().kill(kill, routes, tasks));
    }
    let all_ended = async {
        while let Some(ended) = callers.join_next().await {
            assert!(
                ended.err().is_none_or(|error| error.is_cancelled()),
                "day {} has panicked",
                plan.seed
            );
        }
    };
    if timeout(LONGEST_DAY, all_ended).await.is_ok() {
        // What has ended must hold nothing, so a newcomer gets each lock at once.
        let healed = day.history().outages(clients.len()).last().unwrap_or_default().end;
        sleep_until(day.began + healed).await;
        let newcomer = cluster.builder().restart_delay(TTL).build().await.unwrap();
        for request in last_requests {
            sleep(5 * SECOND).await;
            day.call(&newcomer, clients.len(), &request).await;
        }
        // The last releases must reach the nodes.
        sleep(2 * SECOND).await;
    }
    let journal = day.journal.lock().unwrap();
    History {
        keys: journal.keys.clone(),
        tombstones: journal.tombstones.clone(),
        polls: journal.polls.clone(),
        commands: journal.commands,
        ..std::mem::take(&mut day.history())
    }
}

/// A client with otherwise default settings. Like a real one after its handshake, it has measured
/// each node once.
async fn connect(routes: &[Route], ttl: Duration) -> Redlock {
    routes.iter().for_each(|(route, distance)| route.set_distance(*distance));
    let client = Redlock::builder()
        .nodes(routes.iter().map(|(route, _)| route))
        .ttl(ttl)
        .build()
        .await
        .unwrap();
    client.inspect("first").await.unwrap();
    client
}

impl Day {
    fn now(&self) -> Time {
        self.began.elapsed()
    }

    fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap()
    }

    fn observe(&self, client: usize, routes: &[MemoryNode]) {
        for (node, route) in routes.iter().enumerate() {
            let day = self.clone();
            route.observe(move |operation, holder| {
                let mut journal = day.journal.lock().unwrap();
                journal.record(client, node, operation, holder, day.now());
                assert!(
                    journal.commands < MAX_COMMANDS,
                    "day {} does not get past {:?}",
                    day.seed,
                    day.now()
                );
            });
        }
    }

    async fn slow_down(self, spell: SlowSpell, routes: Vec<Route>, seed: u64) {
        let mut random = StdRng::seed_from_u64(seed);
        sleep_until(self.began + spell.during.start).await;
        while self.now() < spell.during.end {
            for (route, distance) in &routes {
                let most = spell.extra.as_millis() as u64;
                route.set_distance(
                    *distance
                        + ms(if spell.jitters { random.random_range(0..=most) } else { most }),
                );
            }
            sleep((spell.during.end - self.now()).min(if spell.jitters {
                JITTER_INTERVAL
            } else {
                LONGEST_DAY
            }))
            .await;
        }
        routes.iter().for_each(|(route, distance)| route.set_distance(*distance));
    }

    /// `nodes` are all nodes, or the routes of the fault's client.
    async fn inject(self, fault: Fault, nodes: Vec<MemoryNode>) {
        sleep_until(self.began + fault.during.start).await;
        for node in fault.nodes.iter().map(|node| &nodes[*node]) {
            match fault.failure {
                Failure::Hang if fault.client.is_some() => node.set_link(Link::Silent),
                _ if fault.client.is_some() => node.set_link(Link::Reset),
                Failure::Crash | Failure::DataLoss => node.crash(),
                Failure::Hang => node.hang(),
                Failure::LostReplies => node.lose_replies(),
                Failure::Stalls(_) => unreachable!("`Day::stall` injects these"),
            }
        }
        sleep_until(self.began + fault.during.end).await;
        for node in fault.nodes {
            if fault.failure == Failure::DataLoss {
                nodes[node].wipe();
                self.journal.lock().unwrap().wipe(node, self.now());
            }
            if fault.client.is_some() {
                nodes[node].set_link(Link::Open)
            } else {
                nodes[node].heal()
            }
        }
    }

    /// Cuts the client off before its tasks end, so that no release gets out.
    async fn kill(
        self,
        kill: Kill,
        routes: Vec<MemoryNode>,
        tasks: Vec<(Option<usize>, AbortHandle)>,
    ) {
        sleep_until(self.began + kill.at).await;
        routes.iter().for_each(|route| route.set_link(Link::Reset));
        tasks
            .iter()
            .filter(|(client, _)| *client == Some(kill.client))
            .for_each(|(_, task)| task.abort());
        for call in self.history().calls.iter_mut().filter(|call| call.client == kill.client) {
            call.ended = call.ended.min(kill.at);
            match &mut call.outcome {
                Outcome::Pending => call.outcome = Outcome::Cancelled,
                Outcome::Granted(hold) => hold.dropped = hold.dropped.min(kill.at),
                _ => {}
            }
        }
    }

    async fn close(self, client: Redlock, index: usize, close: Close) {
        sleep_until(self.began + close.at).await;
        let is_clean = Some(client.close(close.deadline).await);
        self.history().closes[index] = Close { ended: self.now(), is_clean, ..close };
    }
}
