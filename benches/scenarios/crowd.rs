//! One client on a current-thread runtime starts all waits for one key at once.

use std::time::Instant;

use harness::ServerSet;
use redquorum::Redlock;
use redquorum_bench::settings::Settings;
use redquorum_bench::table::Table;
use tokio::task::JoinSet;

#[tokio::main(flavor = "current_thread")]
pub async fn run(settings: &Settings) -> crate::Outcome {
    let mut table = Table::new(["waiters", "seconds", "ratio", "peak MB above idle", "ratio"]);
    let redlock = |urls| Redlock::builder().nodes(urls).wait_forever().build();
    let cluster = ServerSet::start(5);
    let redlock = redlock(cluster.urls()).await?;
    let (idle, fewer, mut first) = (peak_megabytes(), if settings.quick { 200 } else { 2_000 }, None);
    for waiters in [fewer, 10 * fewer] {
        let began = Instant::now();
        let turn = |_| {
            let request = redlock.lock(format!("crowd:{waiters}")).into_future();
            async { Ok::<_, redquorum::Error>(request.await?.release().await?) }
        };
        (0..waiters)
            .map(turn)
            .collect::<JoinSet<_>>()
            .join_all()
            .await
            .into_iter()
            .collect::<Result<(), _>>()?;
        let (time, memory) = (began.elapsed().as_secs_f64(), peak_megabytes() - idle);
        let (first_time, first_memory) = *first.get_or_insert((time, memory));
        let figures = [time, time / first_time, memory, memory / first_memory];
        table.push([waiters.to_string()].into_iter().chain(figures.map(|figure| format!("{figure:.1}"))));
    }
    println!("{table}");
    Ok(())
}

/// The peak resident size of this process, so the scenario should run alone. NaN without Linux's `/proc`.
fn peak_megabytes() -> f64 {
    redquorum_bench::memory::peak() / 1_048_576.0
}
