//! Default timeouts on five nodes behind delaying proxies.
//!
//! The first test checks that the default timeouts suit any distance. It tries six distances, with
//! round trips from 1 to 300 ms and 30 % jitter. The TTL is deliberately short: ten round trips,
//! and at least 100 ms.
//!
//! In the second, the nodes are at different distances. An acquire needs three grants, so it should
//! take the round trip to the third-nearest node: 70 ms here, or 1.57 times that if the nearest
//! node hangs.

use std::time::{Duration, Instant};

use futures::future::join_all;
use harness::{Mode, PREFIX, Proxy, ServerSet, eventually};
use redquorum::{Health, Redlock};
use redquorum_bench::settings::Settings;
use redquorum_bench::table::Table;

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

#[tokio::main(flavor = "current_thread")]
pub async fn run(settings: &Settings) -> crate::Outcome {
    let (cluster, rounds) = (ServerSet::start(5), if settings.quick { 2 } else { 20 });
    let mut failures = Vec::new();
    let attempts = 50 * rounds;
    for trip in [1, 10, 30, 70, 150, 300].map(ms) {
        let ttl = (10 * trip).max(ms(100));
        let (redlock, _proxies) = connect(&cluster, [Mode::Jitter(trip); 5], ttl).await?;
        let renewed = (0..20).map(|key| redlock.lock(format!("{trip:?}:{key}")).into_future());
        let renewed = futures::future::try_join_all(renewed).await?;
        let refused = attempts - acquire_times(&redlock, 50, rounds).await.len();
        tokio::time::sleep(2 * ttl).await;
        let lost = renewed.iter().filter(|guard| !guard.is_valid()).count();
        if refused + lost > 0 {
            failures.push(format!("{refused} were refused and {lost} lost at {trip:?}"));
        }
    }
    let result = if failures.is_empty() {
        "none was refused or lost".to_owned()
    } else {
        failures.join("; ")
    };
    println!("Of {attempts} free locks and 20 renewed ones at each distance, {result}.");

    let mut table = Table::new([
        "nodes at 2, 30, 70, 110, 150 ms",
        "acquire p50, as a multiple of 70 ms",
        "p99, as a multiple of the first row's",
    ]);
    let mut healthy = None;
    for (name, hung) in [("none hung", None), ("farthest hung", Some(4)), ("nearest hung", Some(0))]
    {
        let (redlock, proxies) =
            connect(&cluster, [2, 30, 70, 110, 150].map(ms).map(Mode::Delay), ms(10_000)).await?;
        hung.into_iter().for_each(|node| proxies[node].black_hole());
        let times = acquire_times(&redlock, 5, 3 * rounds).await;
        if times.len() < 15 * rounds {
            return Err(format!("{name}: a free lock was refused").into());
        }
        let (p50, p99) = (times[times.len() / 2], times[times.len() * 99 / 100]);
        let ratios =
            [p50.div_duration_f64(ms(70)), p99.div_duration_f64(*healthy.get_or_insert(p99))];
        table.push([name.to_owned()].into_iter().chain(ratios.map(|ratio| format!("{ratio:.2}"))));
    }
    println!("{table}");
    Ok(())
}

async fn connect(
    cluster: &ServerSet,
    links: [Mode; 5],
    ttl: Duration,
) -> Result<(Redlock, Vec<Proxy>), redquorum::BuildError> {
    let proxies = cluster.proxies();
    proxies.iter().zip(links).for_each(|(proxy, link)| proxy.replies(link));
    let redlock = Redlock::builder()
        .nodes(proxies.iter().map(Proxy::url))
        .prefix(PREFIX)
        .ttl(ttl)
        .build()
        .await?;
    eventually(ms(10_000), "all nodes connect", || {
        redlock.nodes().iter().all(|node| node.health == Health::Up)
    })
    .await;
    Ok((redlock, proxies))
}

/// The sorted times of the attempts on free keys that succeeded.
async fn acquire_times(redlock: &Redlock, tasks: usize, rounds: usize) -> Vec<Duration> {
    let task = async |_| {
        let mut times = Vec::new();
        for _ in 0..rounds {
            let began = Instant::now();
            let attempt = redlock.try_acquire(rand::random::<u64>().to_string()).await;
            times.extend(attempt.map(|_| began.elapsed()));
        }
        times
    };
    let mut times = join_all((0..tasks).map(task)).await.concat();
    times.sort();
    times
}
