//! Offers calls to one kind of client at a fixed rate, and counts those that get their lock in time.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use harness::{Mode, Proxy, ServerSet};
use redquorum_bench::locker::Locker;
use redquorum_bench::nodes::N;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

/// The longest pause of a client without a queue between two attempts.
const MAX_RETRY_PAUSE: Duration = Duration::from_millis(20);

/// What the callers ask for, and what limits the capacity.
#[derive(Clone, Copy)]
pub struct Workload {
    pub name: &'static str,
    pub description: &'static str,
    /// What each link does to requests, and to replies.
    requests: Mode,
    replies: Mode,
    pub clients: usize,
    /// Whether all callers want the same key. Otherwise each has its own.
    has_one_key: bool,
    work: Duration,
    /// When a caller gives up.
    limit: Duration,
    /// How many callers in a closed loop reach the capacity.
    saturating_callers: usize,
}

/// The links set the capacity, and not the processors. So offering ten times as much does not starve the servers.
pub const FREE_KEYS: Workload = Workload {
    name: "Free keys",
    description: "links of 300 KB/s; callers give up after 500 ms",
    requests: Mode::Throttle(300_000),
    replies: Mode::Pass,
    clients: 1,
    has_one_key: false,
    work: Duration::ZERO,
    limit: Duration::from_millis(500),
    saturating_callers: 128,
};

pub const HOT_KEY: Workload = Workload {
    name: "One hot key",
    description: "10 ms away, 10 ms of work; callers give up after 200 ms",
    requests: Mode::Delay(Duration::from_millis(5)),
    replies: Mode::Delay(Duration::from_millis(5)),
    clients: 3,
    has_one_key: true,
    work: Duration::from_millis(10),
    limit: Duration::from_millis(200),
    saturating_callers: 6,
};

impl Workload {
    /// New servers behind this workload's links, so that no measurement inherits a backlog.
    pub fn start_nodes(&self) -> (ServerSet, Vec<Proxy>) {
        let servers = ServerSet::start(N);
        let proxies = servers.proxies();
        for proxy in &proxies {
            proxy.requests(self.requests);
            proxy.replies(self.replies);
        }
        (servers, proxies)
    }
}

/// The callers of some clients of one library.
pub struct Callers<L> {
    workload: Workload,
    clients: Vec<L>,
    /// Whether the client waits for a held key itself. Otherwise its callers retry.
    has_queue: bool,
    started: AtomicU64,
    completed: AtomicU64,
}

impl<L: Locker> Callers<L> {
    pub fn new(workload: Workload, clients: Vec<L>, has_queue: bool) -> Arc<Self> {
        Arc::new(Self { workload, clients, has_queue, started: 0.into(), completed: 0.into() })
    }

    /// Completed locks a second, if each caller starts its next call when the last one has ended.
    pub async fn capacity(self: Arc<Self>, length: Duration) -> f64 {
        let mut callers = JoinSet::new();
        for _ in 0..self.workload.saturating_callers {
            let this = self.clone();
            callers.spawn(async move {
                loop {
                    this.clone().call(Instant::now() + 2 * length).await;
                }
            });
        }
        self.completion_rate(length).await
    }

    /// Completed locks a second, if calls arrive at random at `rate`, whatever becomes of them.
    pub async fn served_at(self: Arc<Self>, rate: f64, length: Duration) -> f64 {
        let arrivals = async {
            let (mut calls, mut next) = (JoinSet::new(), Instant::now());
            loop {
                sleep_until(next).await;
                while next <= Instant::now() {
                    // The limit counts from the arrival, even if this loop is late.
                    calls.spawn(self.clone().call(next + self.workload.limit));
                    next += Duration::from_secs_f64(-(1.0 - rand::random::<f64>()).ln() / rate);
                }
                while calls.try_join_next().is_some() {}
            }
        };
        tokio::select! {
            rate = self.completion_rate(length) => rate,
            () = arrivals => unreachable!("calls arrive for ever"),
        }
    }

    /// The heap that each open call takes, with its task, shortly after a burst of calls.
    pub async fn bytes_per_call(self: Arc<Self>, heap: fn() -> f64) -> f64 {
        const BURST: usize = 10_000;
        let (before, mut calls) = (heap(), JoinSet::new());
        for _ in 0..BURST {
            calls.spawn(self.clone().call(Instant::now() + Duration::from_secs(60)));
        }
        while self.started.load(Relaxed) < BURST as u64 {
            sleep(Duration::from_millis(10)).await;
        }
        sleep(Duration::from_millis(100)).await;
        while calls.try_join_next().is_some() {}
        (heap() - before) / calls.len() as f64
    }

    async fn completion_rate(&self, length: Duration) -> f64 {
        // A backlog must build up first.
        sleep((3 * self.workload.limit).min(length)).await;
        let (before, from) = (self.completed.load(Relaxed), Instant::now());
        sleep(length).await;
        (self.completed.load(Relaxed) - before) as f64 / from.elapsed().as_secs_f64()
    }

    async fn call(self: Arc<Self>, deadline: Instant) {
        let number = self.started.fetch_add(1, Relaxed) as usize;
        let client = &self.clients[number % self.clients.len()];
        let key = if self.workload.has_one_key { "hot".to_owned() } else { format!("free:{number}") };
        let Some(held) = self.acquire(client, &key, deadline).await else { return };
        let is_in_time = Instant::now() <= deadline;
        if is_in_time && !self.workload.work.is_zero() {
            sleep(self.workload.work).await;
        }
        // Boxed, so that it does not count as memory for waiting.
        Box::pin(client.release(held)).await;
        self.completed.fetch_add(is_in_time.into(), Relaxed);
    }

    async fn acquire(&self, client: &L, key: &str, deadline: Instant) -> Option<L::Held> {
        if self.has_queue || !self.workload.has_one_key {
            return timeout_at(deadline, client.acquire(key)).await.ok().flatten();
        }
        // A cancelled attempt of these clients would block the key for a TTL, so their callers give up only between attempts.
        while Instant::now() < deadline {
            if let Some(held) = client.acquire(key).await {
                return Some(held);
            }
            sleep(MAX_RETRY_PAUSE.mul_f64(rand::random())).await;
        }
        None
    }
}
