//! The CPU time for one extension among 20,000 auto-renewed locks. The client's is compared with that for a cycle of 64
//! tasks. The nodes' is compared with that for the general extension script, which a user without `MGET` gets.

use std::error::Error;
use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use redquorum::Redlock;
use redquorum_bench::goal::Goal;
use redquorum_bench::measure::{Entrant, interleave, processor_time, runtime};
use redquorum_bench::nodes::{N, Nodes};
use redquorum_bench::ours::{How, Ours};
use redquorum_bench::results::{HEALTHY, OURS, RUNTIMES};
use redquorum_bench::settings::Settings;
use redquorum_bench::table::Table;
use tokio::time::sleep;

pub fn run(settings: &Settings) -> crate::Outcome {
    let mut table = Table::new(["CPU time for an extension", "µs", "ratio", "goal"]);
    for kind in RUNTIMES {
        let tokio = runtime(kind);
        let nodes = Nodes::start()?;
        let cycling = tokio.block_on(Ours::connect(&nodes.urls(N), How::Plain))?;
        let entrants = [Entrant::new(OURS, HEALTHY, N, cycling)];
        let brief = Settings { section: settings.section / 4, ..*settings };
        let cycle = tokio.block_on(interleave(&nodes, kind, &entrants, 64, &brief))[0].cpu;
        let [client, served] = tokio.block_on(extension(&nodes, nodes.urls(N), settings))?;
        let [_, general] = tokio.block_on(extension(&nodes, nodes.urls_without(N, "mget"), settings))?;
        for (whose, micros, other, goal) in [
            ("client, to a cycle", client, cycle, 0.4),
            ("nodes, to the general script", served, general, 0.6),
        ] {
            let ratio = micros / other;
            let goal = Goal::AtMost(goal).judge(&[ratio]);
            table.push([format!("{whose}; {kind}"), format!("{micros:.1}"), format!("{ratio:.2}"), goal]);
        }
    }
    println!("{table}");
    Ok(())
}

/// The CPU time of this process and of all nodes for one extension, in microseconds.
async fn extension(
    nodes: &Nodes,
    urls: Vec<String>,
    settings: &Settings,
) -> Result<[f64; 2], Box<dyn Error>> {
    let (locks, ttl) =
        if settings.quick { (200, Duration::from_secs(2)) } else { (20_000, Duration::from_secs(10)) };
    let redlock = Redlock::builder().nodes(urls).ttl(ttl).build().await?;
    let requests =
        stream::iter(0..locks).map(|key| redlock.lock(format!("k{key}")).keep_alive().into_future());
    let guards: Vec<_> = requests.buffer_unordered(64).try_collect().await?;
    let used = || ([processor_time(), nodes.processor_time()], nodes.healthy()[0].commandstats("pexpire"));

    // The first extensions load the script.
    sleep(ttl / 3).await;
    let (before, earlier) = used();
    sleep(ttl / 2).await;
    let (after, extensions) = used();

    stream::iter(guards).map(|guard| guard.release()).buffer_unordered(64).try_collect::<()>().await?;
    redlock.close(ttl).await;
    Ok([0, 1].map(|whose| (after[whose] - before[whose]).as_secs_f64() * 1e6 / (extensions - earlier) as f64))
}
