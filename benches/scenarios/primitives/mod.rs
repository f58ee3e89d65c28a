//! The primitives beside the plain lock, on five nodes. Each scenario prints its figures beside their goals.

mod jobs;
mod queue_faults;
mod sharing;
mod turns;
pub mod worker;

use std::error::Error;
use std::time::{Duration, Instant};

use harness::{Mode, Proxy, ServerSet};
use redquorum::Redlock;
use redquorum_bench::nodes::N;
use redquorum_bench::table::Table;

pub use jobs::{election, list, once, revoke};
pub use queue_faults::queue_faults;
pub use sharing::{multi_key, rw_lock, semaphore};
pub use turns::turns;

type Fallible<T> = Result<T, Box<dyn Error>>;

/// What is measured, the result, and the goal.
type Figure<G = &'static str> = (&'static str, String, G);

/// The TTL where the time to its end is measured.
const SHORT_TTL: Duration = Duration::from_secs(3);

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// Runs a scenario on new servers, and prints its figures.
fn report(scenario: impl AsyncFnOnce(&ServerSet) -> Fallible<Vec<Figure>>) -> crate::Outcome {
    println!("{}", tabulate(scenario)?);
    Ok(())
}

/// Runs a scenario on new servers.
fn tabulate<G: Into<String>>(
    scenario: impl AsyncFnOnce(&ServerSet) -> Fallible<Vec<Figure<G>>>,
) -> Fallible<Table> {
    let cluster = ServerSet::start(N);
    let mut table = Table::new(["measure", "result", "goal"]);
    for (measure, result, goal) in tokio::runtime::Runtime::new()?.block_on(scenario(&cluster))? {
        table.push([measure.to_owned(), result, goal.into()]);
    }
    Ok(table)
}

async fn connect(urls: Vec<String>) -> Fallible<Redlock> {
    Ok(Redlock::builder().nodes(urls).build().await?)
}

/// A client at this round trip, which lasts as long as its proxies.
async fn distant(cluster: &ServerSet, round_trip: Duration) -> Fallible<(Redlock, Vec<Proxy>)> {
    let proxies = cluster.proxies();
    let redlock = connect(proxies.iter().map(Proxy::url).collect()).await?;
    for proxy in &proxies {
        proxy.requests(Mode::Delay(round_trip / 2));
        proxy.replies(Mode::Delay(round_trip / 2));
    }
    Ok((redlock, proxies))
}

/// How long a request takes. Its guard is released afterwards.
async fn latency(request: redquorum::LockRequest<impl redquorum::Guard>) -> Fallible<Duration> {
    let began = Instant::now();
    let guard = request.await?;
    let took = began.elapsed();
    guard.release().await?;
    Ok(took)
}

/// The median of `measure` over that of a plain acquire, which is one round trip. The two alternate.
async fn in_round_trips(
    redlock: &Redlock,
    runs: usize,
    mut measure: impl AsyncFnMut() -> Fallible<Duration>,
) -> Fallible<String> {
    let (mut measured, mut plain) = (Vec::new(), Vec::new());
    for _ in 0..runs {
        measured.push(measure().await?);
        plain.push(latency(redlock.lock("plain")).await?);
    }
    Ok(format!("{:.2}", percentile(measured, 50).div_duration_f64(percentile(plain, 50))))
}

fn percentile(mut times: Vec<Duration>, percent: usize) -> Duration {
    times.sort();
    times[(times.len() * percent).div_ceil(100) - 1]
}

async fn until_one_waits(redlock: &Redlock, key: &str) -> Fallible<()> {
    while redlock.inspect(key).await?.waiting() == 0 {
        tokio::time::sleep(ms(2)).await;
    }
    Ok(())
}
