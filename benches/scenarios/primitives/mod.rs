//! The primitives beside the plain lock, on five nodes. Each scenario prints its figures beside their goals.

mod queue_faults;
mod turns;

use std::error::Error;
use std::time::{Duration, Instant};

use harness::{Mode, Proxy, ServerSet};
use redquorum::Redlock;
use redquorum_bench::nodes::N;
use redquorum_bench::table::Table;

pub use queue_faults::queue_faults;
pub use turns::turns;

type Fallible<T> = Result<T, Box<dyn Error>>;

/// What is measured, the result, and the goal.
type Figure = (&'static str, String, String);

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// Runs a scenario on new servers.
fn tabulate(scenario: impl AsyncFnOnce(&ServerSet) -> Fallible<Vec<Figure>>) -> Fallible<Table> {
    let cluster = ServerSet::start(N);
    let mut table = Table::new(["measure", "result", "goal"]);
    for (measure, result, goal) in tokio::runtime::Runtime::new()?.block_on(scenario(&cluster))? {
        table.push([measure.to_owned(), result, goal]);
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
