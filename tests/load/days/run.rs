//! Plays a plan through the public API, and records what each caller sees.

use std::cell::Cell;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use redquorum::testing::{MemoryCluster, MemoryNode};
use redquorum::{AcquireError, Guard, LockRequest, OnceStart, Redlock};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::history::{
    Call, Close, History, Hold, NEVER, Outcome, Patience, Restart, SECOND, TTL, Target, Time, ms,
};
use super::plan::{Caller, Form, Plan, Request, SlowSpell};

/// No plan needs so long, so a call that is open then has hung.
const LONGEST_DAY: Duration = Duration::from_secs(1_800);

const JITTER_INTERVAL: Duration = ms(50);

thread_local! {
    /// For the log of a replay, whose times must match those of the calls.
    pub static DAY_BEGAN: Cell<Option<Instant>> = const { Cell::new(None) };
}

#[derive(Clone)]
struct Day {
    began: Instant,
    calls: Arc<Mutex<Vec<Call>>>,
}

/// One client's way to one node, and its usual distance.
type Route = (MemoryNode, Duration);

pub fn run(plan: Plan) -> History {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.unwrap().block_on(play(plan))
}

async fn play(plan: Plan) -> History {
    let cluster = MemoryCluster::with_seed(plan.distances[0].len(), plan.seed);
    cluster.nodes().iter().for_each(|node| node.set_age(100 * TTL));
    let (mut clients, mut routes) = (Vec::new(), Vec::new());
    for distances in &plan.distances {
        let own: Vec<Route> = cluster.nodes().iter().map(MemoryNode::route).zip(distances.clone()).collect();
        clients.push(connect(&own).await);
        routes.extend(own);
    }
    let day = Day { began: Instant::now(), calls: Arc::default() };
    DAY_BEGAN.set(Some(day.began));
    let mut history = History {
        round_trip: 2 * routes.iter().map(|(_, distance)| *distance).max().unwrap(),
        has_slow_node: plan.distances.iter().any(|distances| has_slow_node(distances)),
        slow_spell: plan.slow_spell.clone().map(|spell| (spell.during, 2 * spell.extra)),
        restarts: plan.restarts.iter().map(|(restart, _)| restart.clone()).collect(),
        closes: plan.closes.clone(),
        calls: Vec::new(),
    };

    let mut events = JoinSet::new();
    if let Some(spell) = plan.slow_spell {
        events.spawn(day.clone().slow_down(spell, routes, plan.seed));
    }
    for (restart, nodes) in plan.restarts {
        let nodes = nodes.into_iter().map(|node| cluster.node(node).clone()).collect();
        events.spawn(day.clone().restart(restart, nodes));
    }
    for close in plan.closes {
        events.spawn(day.clone().close(clients[close.client].clone(), close));
    }
    let mut last_requests: Vec<Request> = Vec::new();
    let mut callers = JoinSet::new();
    for caller in plan.callers {
        for request in &caller.requests {
            if last_requests.len() < 10 && last_requests.iter().all(|last| last.target != request.target) {
                last_requests.push(Request {
                    patience: Patience::SingleAttempt,
                    hold: ms(1),
                    ..request.clone()
                });
            }
        }
        callers.spawn(day.clone().call_in_turn(clients[caller.client].clone(), caller));
    }
    if timeout(LONGEST_DAY, callers.join_all()).await.is_ok() {
        // What has ended must hold nothing, so a newcomer gets each lock at once.
        let newcomer = cluster.builder().restart_delay(TTL).build().await.unwrap();
        for request in last_requests {
            sleep(5 * SECOND).await;
            day.call(&newcomer, clients.len(), &request).await;
        }
    }
    history.calls = std::mem::take(&mut day.calls.lock().unwrap());
    history
}

/// By the rule of `docs/design/waiting.md`, for one client's distances.
fn has_slow_node(distances: &[Duration]) -> bool {
    let mut round_trips: Vec<_> = distances.iter().map(|distance| 2 * *distance).collect();
    round_trips.sort();
    let of_majority = round_trips[round_trips.len() / 2];
    round_trips.iter().any(|round_trip| *round_trip > of_majority * 3 / 2 + ms(15))
}

/// A client with the default settings. Like a real one after its handshake, it has measured each node once.
async fn connect(routes: &[Route]) -> Redlock {
    routes.iter().for_each(|(route, distance)| route.set_distance(*distance));
    let client = Redlock::builder().nodes(routes.iter().map(|(route, _)| route)).build().await.unwrap();
    client.inspect("first").await.unwrap();
    client
}

impl Day {
    fn now(&self) -> Time {
        self.began.elapsed()
    }

    async fn slow_down(self, spell: SlowSpell, routes: Vec<Route>, seed: u64) {
        let mut random = StdRng::seed_from_u64(seed);
        sleep_until(self.began + spell.during.start).await;
        while self.now() < spell.during.end {
            for (route, distance) in &routes {
                let most = spell.extra.as_millis() as u64;
                route.set_distance(
                    *distance + ms(if spell.jitters { random.random_range(0..=most) } else { most }),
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

    async fn restart(self, restart: Restart, nodes: Vec<MemoryNode>) {
        sleep_until(self.began + restart.down.start).await;
        nodes.iter().for_each(MemoryNode::crash);
        sleep_until(self.began + restart.down.end).await;
        if restart.loses_data {
            nodes.iter().for_each(MemoryNode::wipe);
        }
        nodes.iter().for_each(MemoryNode::heal);
    }

    async fn close(self, client: Redlock, close: Close) {
        sleep_until(self.began + close.at).await;
        client.close(close.deadline).await;
    }

    async fn call_in_turn(self, client: Redlock, caller: Caller) {
        sleep_until(self.began + caller.starts).await;
        for request in &caller.requests {
            if !self.call(&client, caller.client, request).await {
                sleep(caller.pause).await;
            }
        }
    }

    /// Makes one call, and holds what it gets. Returns whether it got the lock.
    async fn call(&self, client: &Redlock, number: usize, request: &Request) -> bool {
        let index = {
            let mut calls = self.calls.lock().unwrap();
            calls.push(Call {
                client: number,
                target: request.target.clone(),
                patience: request.patience,
                is_job: request.form == Form::Job,
                started: self.now(),
                ended: NEVER,
                outcome: Outcome::Pending,
            });
            calls.len() - 1
        };
        let (ended, outcome) = match (&request.target, request.form) {
            (Target::Keys(keys), _) if keys.len() > 1 => self.lock(client.lock_all(keys), request).await,
            (Target::Keys(keys), Form::Lock) => self.lock(client.lock(&keys[0]), request).await,
            (Target::Keys(keys), Form::Fenced) => self.lock(client.lock(&keys[0]).fenced(), request).await,
            (Target::Keys(keys), Form::Election) => {
                self.lock(client.election(&keys[0]).campaign("me"), request).await
            }
            (Target::Keys(keys), Form::Job) => {
                let job =
                    with_patience(client.lock(&keys[0]), request).once_per(index.to_string(), 100 * TTL);
                let begin = async {
                    match job.allow_volatile_records().begin().await {
                        Ok(OnceStart::Due(guard)) => Ok(guard),
                        Ok(OnceStart::InProgress) => Err(Outcome::Held),
                        Ok(OnceStart::AlreadyDone) => Err(Outcome::Failed("a new period is done".to_owned())),
                        Err(error) => Err(outcome_of(error)),
                    }
                };
                self.acquire_and_hold(begin, request).await
            }
            (Target::Permit { name, permits }, _) => {
                self.lock(client.semaphore(name, *permits).acquire(), request).await
            }
            (Target::Read(name), _) => self.lock(client.rw_lock(name).read(), request).await,
            (Target::Write(name), _) => self.lock(client.rw_lock(name).write(), request).await,
        };
        let call = &mut self.calls.lock().unwrap()[index];
        call.ended = ended;
        call.outcome = outcome;
        call.hold().is_some()
    }

    async fn lock<G: Guard>(&self, lock: LockRequest<G>, request: &Request) -> (Time, Outcome) {
        let lock = with_patience(lock, request).keep_alive();
        self.acquire_and_hold(async { lock.await.map_err(outcome_of) }, request).await
    }

    /// Returns when the acquire ended, and its outcome.
    async fn acquire_and_hold<G: Guard>(
        &self,
        acquire: impl Future<Output = Result<G, Outcome>>,
        request: &Request,
    ) -> (Time, Outcome) {
        let acquired = match request.patience {
            Patience::Cancels(limit) => timeout(limit, acquire).await.unwrap_or(Err(Outcome::Cancelled)),
            _ => acquire.await,
        };
        let ended = self.now();
        match acquired {
            Ok(guard) => (ended, Outcome::Granted(self.hold(guard, request).await)),
            Err(outcome) => (ended, outcome),
        }
    }

    async fn hold(&self, guard: impl Guard, request: &Request) -> Hold {
        let done = self.now() + request.hold;
        let (mut shown, mut lost) = (self.now(), None);
        while self.now() < done && lost.is_none() {
            shown = shown.max(self.now() + guard.remaining());
            if let Ok(reason) = timeout(SECOND.min(done - self.now()), guard.lost()).await {
                lost = Some((self.now(), reason.to_string()));
            }
        }
        if lost.is_some() && request.ignores_loss {
            sleep_until(self.began + shown.min(done)).await;
        }
        let dropped = self.now();
        if request.releases
            && let Err(error) = guard.release().await
        {
            lost.get_or_insert((self.now(), format!("{error:#}")));
        }
        Hold { shown, dropped, lost }
    }
}

fn with_patience<G: Guard>(lock: LockRequest<G>, request: &Request) -> LockRequest<G> {
    match request.patience {
        Patience::SingleAttempt => lock.without_waiting(),
        Patience::Waits(limit) => lock.wait(limit),
        Patience::Cancels(_) | Patience::Forever => lock.wait_forever(),
    }
}

fn outcome_of(error: AcquireError) -> Outcome {
    match error {
        AcquireError::Closed => Outcome::Closed,
        error if error.is_overload() => Outcome::Overloaded,
        error if error.is_contention() => Outcome::Held,
        error => match last_failure(&error) {
            AcquireError::NoQuorum { .. } | AcquireError::NodesTooYoung { .. } => {
                Outcome::NoQuorum(format!("{error:#}"))
            }
            AcquireError::TooSlow { .. } => Outcome::TooSlow(format!("{error:#}")),
            _ => Outcome::Failed(format!("{error:#}")),
        },
    }
}

fn last_failure(error: &AcquireError) -> &AcquireError {
    if let AcquireError::TimedOut { last, .. } = error { last } else { error }
}
