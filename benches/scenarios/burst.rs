//! Overload in a process that is short of processor time, with default settings.
//!
//! Starting and cancelling the callers' tasks takes processor time that no client can save. So each load also has a
//! *ceiling*: the rate of a closed loop beside as many tasks that only sleep.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use futures::future::try_join_all;
use harness::{Mode, Proxy, ServerSet};
use redquorum::{Error, Redlock};
use redquorum_bench::goal::Goal;
use redquorum_bench::nodes::N;
use redquorum_bench::settings::Settings;
use redquorum_bench::table::{Table, count};
use tokio::time::{Instant, sleep, timeout_at};

/// How many callers in a closed loop reach the capacity.
const SATURATING_CALLERS: usize = 256;
const HELD_LOCKS: usize = 100;
/// Shorter than a measurement, so that the held locks need their renewals.
const HELD_TTL: Duration = Duration::from_secs(2);

/// What sets the capacity.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Bottleneck {
    /// Links of 300 KB/s, while two other threads for each core never sleep.
    Links,
    /// Nothing but the cores, which the callers, the client and the servers share.
    Processors,
}

/// Calls that arrive at a fixed rate, whatever becomes of them.
#[derive(Clone, Copy)]
struct Arrivals {
    rate: f64,
    /// When a caller cancels.
    limit: Duration,
}

#[derive(Clone, Copy)]
enum Load {
    ClosedLoop,
    ClosedLoopBesideSleepers(Arrivals),
    Open(Arrivals),
}

struct Served {
    rate: f64,
    lost_locks: usize,
}

struct Callers {
    redlock: Redlock,
    started: AtomicU64,
    completed: AtomicU64,
}

pub fn run(settings: &Settings) -> crate::Outcome {
    let length = settings.contention.min(Duration::from_secs(3));
    compare(Bottleneck::Processors, length)?;
    // These end with the scenario's process.
    for _ in 0..2 * std::thread::available_parallelism()?.get() {
        std::thread::spawn(|| {
            loop {
                std::hint::spin_loop()
            }
        });
    }
    compare(Bottleneck::Links, length)
}

fn compare(bottleneck: Bottleneck, length: Duration) -> crate::Outcome {
    let measure = |load| measure(bottleneck, load, length);
    let title = format!("{bottleneck:?} set the capacity");
    let mut table = Table::new([
        &*title,
        "capacity",
        "locks/s",
        "of capacity",
        "of the ceiling",
        "goal",
        "held locks lost",
    ]);
    for limit in [Duration::from_secs(60), Duration::from_millis(500)] {
        for factor in [2.0, 10.0] {
            let capacity = measure(Load::ClosedLoop)?.rate;
            let arrivals = Arrivals { rate: factor * capacity, limit };
            let ceiling = measure(Load::ClosedLoopBesideSleepers(arrivals))?.rate;
            let Served { rate, lost_locks } = measure(Load::Open(arrivals))?;
            table.push(vec![
                format!("{factor}×, callers cancel after {limit:?}"),
                count(capacity),
                count(rate),
                format!("{:.2}", rate / capacity),
                format!("{:.2}", rate / ceiling),
                Goal::AtLeast(if limit > length { 0.9 } else { 0.8 }).judge(&[rate / capacity]),
                format!("{lost_locks} of {HELD_LOCKS}"),
            ]);
        }
    }
    println!("{table}");
    Ok(())
}

/// Takes one measurement with new servers, client and runtime.
fn measure(
    bottleneck: Bottleneck,
    load: Load,
    length: Duration,
) -> Result<Served, Box<dyn std::error::Error>> {
    let servers = ServerSet::start(N);
    let mut urls = servers.urls();
    let proxies = servers.proxies();
    if bottleneck == Bottleneck::Links {
        proxies.iter().for_each(|proxy| proxy.requests(Mode::Throttle(300_000)));
        urls = proxies.iter().map(Proxy::url).collect();
    }
    let runtime = tokio::runtime::Runtime::new()?;
    let redlock = runtime.block_on(Redlock::builder().nodes(urls).build())?;
    let hold = |key| redlock.lock(format!("held:{key}")).ttl(HELD_TTL).keep_alive().into_future();
    let held = runtime.block_on(try_join_all((0..HELD_LOCKS).map(hold)))?;
    let callers = Arc::new(Callers { redlock, started: 0.into(), completed: 0.into() });
    let _inside = runtime.enter();
    let began = Instant::now();
    match load {
        Load::ClosedLoop => {
            callers.start_closed_loop();
            std::thread::sleep(length);
        }
        Load::ClosedLoopBesideSleepers(arrivals) => {
            callers.start_closed_loop();
            arrivals.offer(length, || sleep(Duration::MAX));
        }
        Load::Open(arrivals) => arrivals.offer(length, || callers.clone().call()),
    }
    Ok(Served {
        rate: callers.completed.load(Relaxed) as f64 / began.elapsed().as_secs_f64(),
        lost_locks: held.iter().filter(|guard| !guard.is_valid()).count(),
    })
}

impl Arrivals {
    /// Spawns the calls from outside the runtime, so that a busy runtime does not slow their arrival.
    fn offer<F: Future<Output = ()> + Send + 'static>(self, length: Duration, call: impl Fn() -> F) {
        let began = Instant::now();
        for number in 0..(self.rate * length.as_secs_f64()) as u64 {
            let due = began + Duration::from_secs_f64(number as f64 / self.rate);
            while Instant::now() < due {
                std::thread::sleep(Duration::from_millis(1));
            }
            tokio::spawn(timeout_at(due + self.limit, call()));
        }
    }
}

impl Callers {
    fn start_closed_loop(self: &Arc<Self>) {
        for _ in 0..SATURATING_CALLERS {
            let this = self.clone();
            tokio::spawn(async move {
                loop {
                    this.clone().call().await;
                }
            });
        }
    }

    async fn call(self: Arc<Self>) {
        let key = format!("free:{}", self.started.fetch_add(1, Relaxed));
        if self.redlock.run(key, async |_| Ok::<_, Error>(())).await.is_ok() {
            self.completed.fetch_add(1, Relaxed);
        }
    }
}
