//! The load generator: offers calls to one kind of client at a fixed rate, and counts those that
//! get their lock in time.
//!
//! Calls are spawned from outside the runtime, so that a busy runtime does not slow their arrival.

use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::thread;
use std::time::Duration;

use harness::{Mode, Proxy, ServerSet};
use tokio::runtime::Runtime;
use tokio::time::{Instant, sleep, timeout_at};

use crate::locker::Locker;
use crate::nodes::N;

/// The longest pause of a client without a queue between two attempts.
const MAX_RETRY_PAUSE: Duration = Duration::from_millis(20);

/// The limit of callers that leave it to the client to give up.
const PATIENT: Duration = Duration::from_secs(60);

/// What the callers ask for, and what limits the capacity.
#[derive(Clone, Copy)]
pub struct Workload {
    /// Its name in tables and plots.
    pub name: &'static str,
    /// Its conditions, for a plot.
    pub description: &'static str,
    /// What each link does to requests, and to replies. `None` for direct connections.
    pub links: Option<(Mode, Mode)>,
    /// How many clients the callers share.
    pub clients: usize,
    /// Whether all callers want the same key. Otherwise each has its own.
    pub has_one_key: bool,
    /// How long a caller holds its lock.
    pub work: Duration,
    /// When a caller gives up.
    pub limit: Duration,
    /// How long the load is offered before the count begins, so that a backlog can build up.
    pub warm_up: Duration,
    /// How many callers in a closed loop reach the capacity.
    pub saturating_callers: usize,
}

/// The links set the capacity, and not the processors. So offering ten times as much does not
/// starve the servers.
pub const THIN_LINKS: Workload = Workload {
    name: "Free keys",
    description: "links of 300 KB/s; callers give up after 500 ms",
    links: Some((Mode::Throttle(300_000), Mode::Pass)),
    clients: 1,
    has_one_key: false,
    work: Duration::ZERO,
    limit: Duration::from_millis(500),
    warm_up: Duration::from_millis(1_500),
    saturating_callers: 128,
};

/// Nothing sets the capacity but the cores, which the callers, the client and the servers share.
pub const LOOPBACK: Workload = Workload {
    description: "on loopback",
    links: None,
    limit: PATIENT,
    // Every further second of overload would pile up hundreds of thousands of calls.
    warm_up: Duration::ZERO,
    saturating_callers: 256,
    ..THIN_LINKS
};

/// The hand-over sets the capacity.
pub const HOT_KEY: Workload = Workload {
    name: "One hot key",
    description: "10 ms away, 10 ms of work; callers give up after 200 ms",
    links: Some((Mode::Delay(Duration::from_millis(5)), Mode::Delay(Duration::from_millis(5)))),
    clients: 3,
    has_one_key: true,
    work: Duration::from_millis(10),
    limit: Duration::from_millis(200),
    warm_up: Duration::from_millis(600),
    saturating_callers: 6,
};

/// The servers of one measurement, behind a workload's links.
pub struct LinkedNodes {
    /// The addresses for clients.
    pub urls: Vec<String>,
    _proxies: Vec<Proxy>,
    _servers: ServerSet,
}

impl Workload {
    /// Starts new servers, so that no measurement inherits a backlog.
    pub fn start_nodes(&self) -> LinkedNodes {
        let servers = ServerSet::start(N);
        let Some((requests, replies)) = self.links else {
            return LinkedNodes { urls: servers.urls(), _proxies: Vec::new(), _servers: servers };
        };
        let proxies = servers.proxies();
        for proxy in &proxies {
            proxy.requests(requests);
            proxy.replies(replies);
        }
        LinkedNodes {
            urls: proxies.iter().map(Proxy::url).collect(),
            _proxies: proxies,
            _servers: servers,
        }
    }
}

/// When calls start.
#[derive(Clone, Copy)]
pub enum Arrivals {
    /// At random times, this many a second.
    Random(f64),
    /// This many at once, at this interval.
    Bursts(usize, Duration),
}

/// The callers of some clients of one library, with their runtime. Dropping this ends their calls.
pub struct Callers<L> {
    runtime: Runtime,
    calls: Arc<Calls<L>>,
}

/// What the callers' tasks share.
struct Calls<L> {
    workload: Workload,
    clients: Vec<L>,
    /// Whether the client waits for a held key itself. Otherwise its callers retry.
    has_queue: bool,
    started: AtomicU64,
    completed: AtomicU64,
    ended: AtomicU64,
}

impl<L: Locker> Callers<L> {
    /// Connects the workload's clients on a new runtime.
    pub fn connect(
        workload: Workload,
        has_queue: bool,
        connect: impl AsyncFn() -> Result<L, Box<dyn Error>>,
    ) -> Result<Self, Box<dyn Error>> {
        let runtime = Runtime::new()?;
        let mut clients = Vec::new();
        for _ in 0..workload.clients {
            let client = runtime.block_on(connect())?;
            // Some clients connect on first use.
            let held = runtime
                .block_on(client.acquire("warm-up"))
                .ok_or("a client cannot acquire a free key")?;
            runtime.block_on(client.release(held));
            clients.push(client);
        }
        let [started, completed, ended] = [0; 3].map(AtomicU64::new);
        Ok(Self {
            runtime,
            calls: Arc::new(Calls { workload, clients, has_queue, started, completed, ended }),
        })
    }

    /// Completed locks a second, if each caller starts its next call when the last one has ended.
    pub fn capacity(&self, length: Duration) -> f64 {
        for _ in 0..self.calls.workload.saturating_callers {
            let calls = self.calls.clone();
            self.runtime.spawn(async move {
                loop {
                    calls.clone().call(Instant::now() + PATIENT).await;
                }
            });
        }
        self.completion_rate(length, thread::sleep)
    }

    /// Completed locks a second, if calls arrive at random at `rate`, whatever becomes of them.
    pub fn served_at(&self, rate: f64, length: Duration) -> f64 {
        self.completion_rate(length, |length| _ = self.offer(Arrivals::Random(rate), length))
    }

    /// The share of the calls that fail. Returns once all have ended.
    pub fn failed_share(&self, arrivals: Arrivals, length: Duration) -> f64 {
        let offered = self.offer(arrivals, length);
        wait_until(|| self.calls.ended.load(Relaxed) == offered);
        1.0 - self.calls.completed.load(Relaxed) as f64 / offered as f64
    }

    /// The heap that each open call takes, with its task, shortly after a burst of calls.
    pub fn bytes_per_call(&self, heap: fn() -> f64) -> f64 {
        const BURST: u64 = 10_000;
        let before = heap();
        for _ in 0..BURST {
            self.runtime.spawn(self.calls.clone().call(Instant::now() + PATIENT));
        }
        wait_until(|| self.calls.started.load(Relaxed) == BURST);
        thread::sleep(Duration::from_millis(100));
        (heap() - before) / (BURST - self.calls.ended.load(Relaxed)) as f64
    }

    /// Counts the completed calls while `load` runs for `length`, after the warm-up.
    fn completion_rate(&self, length: Duration, load: impl Fn(Duration)) -> f64 {
        load(self.calls.workload.warm_up.min(length));
        let (before, from) = (self.calls.completed.load(Relaxed), Instant::now());
        load(length);
        (self.calls.completed.load(Relaxed) - before) as f64 / from.elapsed().as_secs_f64()
    }

    /// Starts calls for this long, and returns their number.
    fn offer(&self, arrivals: Arrivals, length: Duration) -> u64 {
        let (mut next, mut offered) = (Instant::now(), 0);
        let end = next + length;
        while next < end {
            let (calls, gap) = match arrivals {
                Arrivals::Random(rate) => {
                    (1, Duration::from_secs_f64(-(1.0 - rand::random::<f64>()).ln() / rate))
                }
                Arrivals::Bursts(calls, interval) => (calls, interval),
            };
            for _ in 0..calls {
                // The limit counts from the arrival, even if this loop is late.
                self.runtime.spawn(self.calls.clone().call(next + self.calls.workload.limit));
                offered += 1;
            }
            next += gap;
            wait_until(|| Instant::now() >= next.min(end));
        }
        offered
    }
}

fn wait_until(condition: impl Fn() -> bool) {
    while !condition() {
        thread::sleep(Duration::from_millis(1));
    }
}

impl<L: Locker> Calls<L> {
    async fn call(self: Arc<Self>, deadline: Instant) {
        let number = self.started.fetch_add(1, Relaxed) as usize;
        let client = &self.clients[number % self.clients.len()];
        let key =
            if self.workload.has_one_key { "hot".to_owned() } else { format!("free:{number}") };
        if let Some(held) = self.acquire(client, &key, deadline).await {
            let is_in_time = Instant::now() <= deadline;
            if is_in_time && !self.workload.work.is_zero() {
                sleep(self.workload.work).await;
            }
            // Boxed, so that it does not count as memory for waiting.
            Box::pin(client.release(held)).await;
            self.completed.fetch_add(is_in_time.into(), Relaxed);
        }
        self.ended.fetch_add(1, Relaxed);
    }

    async fn acquire(&self, client: &L, key: &str, deadline: Instant) -> Option<L::Held> {
        if self.has_queue || !self.workload.has_one_key {
            return timeout_at(deadline, client.acquire(key)).await.ok().flatten();
        }
        // A cancelled attempt of these clients would block the key for a TTL, so their callers give
        // up only between attempts.
        while Instant::now() < deadline {
            if let Some(held) = client.acquire(key).await {
                return Some(held);
            }
            sleep(MAX_RETRY_PAUSE.mul_f64(rand::random())).await;
        }
        None
    }
}
