//! What `confirm=1` adds to a cycle on one primary whose two replicas are 2 ms away.
//!
//! It should cost little, because a lock request does not wait for the replicas. The replicas run
//! on the client's cores, which slows all rows.

use std::time::Duration;

use harness::{Mode, PREFIX, Proxy, eventually};
use redquorum::Redlock;
use redquorum_bench::measure::{Entrant, interleave};
use redquorum_bench::nodes::Nodes;
use redquorum_bench::ours::Ours;
use redquorum_bench::results::{OURS, RUNTIMES};
use redquorum_bench::settings::Settings;
use redquorum_bench::table::{Table, count, time};

const ONE_WAY: Duration = Duration::from_millis(1);
const SETUP_TIMEOUT: Duration = Duration::from_secs(60);

/// A client confirms once a second, so a shorter round could miss the cost altogether.
const MIN_SECTION: Duration = Duration::from_secs(2);

#[tokio::main]
pub async fn run(settings: &Settings) -> crate::Outcome {
    let settings = Settings { section: settings.section.max(MIN_SECTION), rounds: 3, ..*settings };
    let nodes = Nodes::start()?;
    let (primary, link) = (&nodes.healthy()[0], Proxy::start(&nodes.healthy()[0]));
    link.requests(Mode::Delay(ONE_WAY));
    link.replies(Mode::Delay(ONE_WAY));
    for replica in &nodes.healthy()[1..3] {
        replica.command(&["REPLICAOF", "127.0.0.1", &link.port().to_string()]);
    }
    eventually(SETUP_TIMEOUT, "the replicas are in sync", || primary.synced_replicas() == 2).await;
    let mut entrants = Vec::new();
    for query in ["confirm=0", "confirm=1"] {
        let client = Redlock::connect(format!("{}?{query}", primary.url()), PREFIX).await?;
        eventually(SETUP_TIMEOUT, "the group's first term is old enough", || client.has_quorum())
            .await;
        entrants.push(Entrant::new(OURS, query, 1, Ours::from(client)));
    }
    let mut table = Table::new(["address", "tasks", "cycle p50", "cycle p99", "cycles/s"]);
    for tasks in [1, 64] {
        for row in interleave(&nodes, RUNTIMES[0], &entrants, tasks, &settings).await {
            table.push([
                row.situation,
                tasks.to_string(),
                time(row.cycle.p50),
                time(row.cycle.p99),
                count(row.rate),
            ]);
        }
    }
    println!("{table}");
    Ok(())
}
