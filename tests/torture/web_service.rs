//! Two instances of a web service hold renewed locks on five servers. Their workers block for
//! longer than the TTL, requests come in bursts, callers hang up, and a minority of the servers
//! fails, all at once. No lock may be lost.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use axum::Router;
use axum::extract::{Path, State};
use axum::routing::post;
use clients::{SOON, keys_left};
use harness::{PREFIX, ServerSet, eventually};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use redquorum::{Error, LockGuard, NodeVote, Redlock};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;

use crate::{ms, settings};

/// The worker threads of each instance.
const WORKERS: u64 = 2;

/// The keys that both instances compete for.
const SHARED_KEYS: u64 = 4;

/// The pause between two steady requests.
const PACE: Duration = ms(50);

/// How long a caller waits for its response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);

#[test]
fn a_web_service_loses_no_lock_in_a_short_torture_run() {
    torture(Plan { length: Duration::from_secs(16), ttl: Duration::from_secs(3), burst: 100 });
}

/// The same with the default TTL and larger bursts.
#[test]
#[ignore = "ten minutes"]
fn a_web_service_loses_no_lock_in_ten_minutes() {
    torture(Plan { length: settings::seconds(600), ttl: Duration::from_secs(10), burst: 400 });
}

struct Plan {
    length: Duration,
    ttl: Duration,
    /// The number of requests that arrive together.
    burst: u64,
}

/// What the handlers of both instances have seen.
#[derive(Debug, Default)]
struct Witness {
    working: Mutex<BTreeSet<String>>,
    violations: Mutex<Vec<String>>,
    finished: AtomicU64,
    /// Work that was dropped because its caller had hung up.
    cancelled: AtomicU64,
    /// Work that took longer than the TTL, and so depended on renewal.
    renewed: AtomicU64,
}

/// One piece of work under a lock. It checks that it is alone when it begins, and that it has the
/// lock when it ends.
struct Work<'a> {
    service: &'a Service,
    guard: &'a LockGuard,
    began: Instant,
    is_finished: bool,
}

impl<'a> Work<'a> {
    fn begin(service: &'a Service, guard: &'a LockGuard) -> Self {
        if !service.witness.working.lock().unwrap().insert(guard.key().to_string()) {
            service.report(format!("two holders of {}", guard.key()));
        }
        Self { service, guard, began: Instant::now(), is_finished: false }
    }

    fn finish(mut self) {
        self.is_finished = true;
    }
}

impl Drop for Work<'_> {
    fn drop(&mut self) {
        let Self { service, guard, .. } = *self;
        let witness = &service.witness;
        witness.working.lock().unwrap().remove(&guard.key().to_string());
        if !guard.is_valid() {
            service.report(format!("{} was lost: {:?}", guard.key(), guard.extension_failure()));
        }
        if self.is_finished { &witness.finished } else { &witness.cancelled }
            .fetch_add(1, Ordering::Relaxed);
        witness.renewed.fetch_add(u64::from(self.began.elapsed() > service.ttl), Ordering::Relaxed);
    }
}

#[derive(Clone)]
struct Service {
    redlock: Redlock,
    witness: Arc<Witness>,
    ttl: Duration,
}

impl Service {
    fn report(&self, violation: String) {
        self.witness.violations.lock().unwrap().push(violation);
    }

    async fn work(&self, style: &str, key: String, takes: Duration) -> Result<(), Error> {
        let request = self.redlock.lock(key);
        if style == "thread" {
            let guard = request.await?;
            let service = self.clone();
            let work = tokio::task::spawn_blocking(move || {
                let work = Work::begin(&service, &guard);
                thread::sleep(takes);
                work.finish();
            });
            work.await.expect("no panic");
            return Ok(());
        }
        let blocks = style == "block";
        let service = self.clone();
        let work = async move |guard: &LockGuard| {
            let work = Work::begin(&service, guard);
            if blocks {
                thread::sleep(takes);
            } else {
                tokio::time::sleep(takes).await;
            }
            work.finish();
            Ok(())
        };
        request.run(work).await
    }
}

async fn handle(
    State(service): State<Service>,
    Path((style, key, millis)): Path<(String, String, u64)>,
) -> &'static str {
    if let Err(error) = service.work(&style, key, ms(millis)).await {
        service.report(format!("{error:#}"));
    }
    "done"
}

struct Instance {
    runtime: Runtime,
    service: Service,
    address: SocketAddr,
}

impl Instance {
    fn start(servers: &ServerSet, ttl: Duration, witness: &Arc<Witness>) -> Self {
        let runtime = Builder::new_multi_thread()
            .worker_threads(WORKERS as usize)
            .enable_all()
            .build()
            .unwrap();
        let redlock = runtime.block_on(
            Redlock::builder().nodes(servers.urls()).prefix(PREFIX).ttl(ttl).wait_forever().build(),
        );
        let service =
            Service { redlock: redlock.expect("a quorum"), witness: witness.clone(), ttl };
        let app = Router::new()
            .route("/{style}/{key}/{millis}", post(handle))
            .with_state(service.clone());
        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
        let address = listener.local_addr().unwrap();
        runtime.spawn(axum::serve(listener, app).into_future());
        Self { runtime, service, address }
    }
}

/// Sends a request. The caller hangs up after `hangs_up`, or else expects a response.
async fn call(address: SocketAddr, path: String, hangs_up: Option<Duration>) {
    let exchange = async {
        let mut stream = TcpStream::connect(address).await?;
        let request = format!(
            "POST {path} HTTP/1.1\r\nHost: test\r\nConnection: close\r\nContent-Length: 0\r\n\r\n"
        );
        stream.write_all(request.as_bytes()).await?;
        let mut response = String::new();
        stream.read_to_string(&mut response).await.map(|_| response)
    };
    let response = tokio::time::timeout(hangs_up.unwrap_or(RESPONSE_TIMEOUT), exchange).await;
    if hangs_up.is_none() {
        assert!(
            matches!(&response, Ok(Ok(text)) if text.ends_with("done")),
            "{path}: {response:?}"
        );
    }
}

/// Sends requests until the plan's time is over, and waits for their responses.
async fn send_load(plan: &Plan, addresses: [SocketAddr; 2], mut random: StdRng) {
    let long = (plan.ttl + plan.ttl / 2).as_millis();
    let steps_per_ttl = plan.ttl.div_duration_f64(PACE) as u64;
    let mut calls = JoinSet::new();
    let mut pace = tokio::time::interval(PACE);
    for step in 0..plan.length.div_duration_f64(PACE) as u64 {
        pace.tick().await;
        let address = addresses[random.random_range(0..2)];
        let shared = format!("shared-{}", random.random_range(0..SHARED_KEYS));
        let hangs_up = Some(ms(random.random_range(1..300)));
        calls.spawn(match random.random_range(0..10) {
            0 => call(address, format!("/await/own-{step}/{long}"), None),
            1 => call(address, format!("/thread/{shared}/100"), hangs_up),
            2 | 3 => call(address, format!("/await/{shared}/1000"), hangs_up),
            4 | 5 => call(address, format!("/await/own-{step}/1000"), hangs_up),
            _ => call(address, format!("/await/{shared}/10"), None),
        });
        // The instances take turns to block one worker or all of them.
        if step % (2 * steps_per_ttl) == steps_per_ttl / 4 {
            let turn = step / (2 * steps_per_ttl);
            for worker in 0..=turn % WORKERS {
                let address = addresses[(turn + turn / WORKERS) as usize % 2];
                calls.spawn(call(address, format!("/block/blocking-{step}-{worker}/{long}"), None));
            }
        }
        if step % steps_per_ttl == steps_per_ttl / 2 {
            for number in 0..plan.burst {
                calls.spawn(call(address, format!("/await/burst-{step}-{number}/200"), None));
            }
        }
        while let Some(ended) = calls.try_join_next() {
            ended.expect("a response");
        }
    }
    calls.join_all().await;
}

/// Freezes or kills two servers at a time, until the plan's time is over. Returns how often it did.
fn fail_minorities(
    plan: &Plan,
    servers: &ServerSet,
    instances: &[Instance],
    mut random: StdRng,
) -> u64 {
    let started = Instant::now();
    let mut faults = 0;
    while started.elapsed() < plan.length {
        thread::sleep(plan.ttl.mul_f64(random.random_range(0.1..0.4)));
        let first = random.random_range(0..5);
        let frozen = &servers[first];
        let killed = &servers[(first + random.random_range(1..5)) % 5];
        frozen.freeze();
        killed.kill9();
        thread::sleep(plan.ttl.mul_f64(random.random_range(0.5..1.3)));
        frozen.thaw();
        killed.restart();
        faults += 1;
        // A server that has restarted is part of the failing minority until it votes again.
        let all_vote = |instance: &Instance| {
            let nodes = instance.service.redlock.nodes();
            nodes
                .iter()
                .all(|node| node.health == redquorum::Health::Up && node.vote == NodeVote::Counts)
        };
        let restarted = Instant::now();
        while !instances.iter().all(all_vote) {
            assert!(restarted.elapsed() < 2 * plan.ttl + 2 * SOON, "the servers do not vote again");
            thread::sleep(ms(50));
        }
    }
    faults
}

fn torture(plan: Plan) {
    settings::validate(&[]);
    let seed = settings::seed();
    println!("seed {seed}");
    let servers = ServerSet::start(5);
    let witness = Arc::<Witness>::default();
    let instances = [(); 2].map(|()| Instance::start(&servers, plan.ttl, &witness));
    let callers = Builder::new_current_thread().enable_all().build().unwrap();
    let leader =
        callers.block_on(instances[0].service.redlock.lock("leader").into_future()).unwrap();

    let faults = thread::scope(|scope| {
        let faults = scope
            .spawn(|| fail_minorities(&plan, &servers, &instances, StdRng::seed_from_u64(seed)));
        let addresses = instances.each_ref().map(|instance| instance.address);
        callers.block_on(send_load(&plan, addresses, StdRng::seed_from_u64(!seed)));
        faults.join().expect("no panic")
    });

    assert!(
        leader.is_valid(),
        "the lock of the whole run was lost: {:?}",
        leader.extension_failure()
    );
    drop(leader);
    for Instance { runtime, service, .. } in &instances {
        runtime.block_on(service.redlock.close(SOON));
    }
    println!("{faults} faults, {witness:?}");
    assert_eq!(*witness.violations.lock().unwrap(), [""; 0]);
    let counts = [&witness.finished, &witness.cancelled, &witness.renewed]
        .map(|count| count.load(Ordering::Relaxed));
    assert!(faults > 0 && counts.iter().all(|count| *count > 0), "the run exercised too little");
    callers.block_on(eventually(plan.ttl + SOON, "no key is left", || keys_left(&servers) == 0));
}
