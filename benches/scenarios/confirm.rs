//! What `confirm=1` adds to a cycle on one primary whose two replicas are 2 ms away.

use std::cell::RefCell;
use std::time::Duration;

use harness::{Mode, Proxy, eventually};
use redquorum::Redlock;
use redquorum_bench::measure::{Entrant, compare};
use redquorum_bench::ours::Ours;
use redquorum_bench::results::{OURS, Round, ratio};
use redquorum_bench::settings::Settings;
use redquorum_bench::table;

const ONE_WAY: Duration = Duration::from_millis(1);
const SETUP_TIMEOUT: Duration = Duration::from_secs(60);

/// A client confirms once a second, so a shorter round could miss the cost altogether.
const MIN_SECTION: Duration = Duration::from_secs(2);

pub fn run(settings: &Settings) -> crate::Outcome {
    let settings = Settings { section: settings.section.max(MIN_SECTION), ..*settings };
    let links = RefCell::new(Vec::new());
    let rows = compare(&[1, 64], &settings, async |nodes| {
        let (primary, link) = (&nodes.healthy()[0], Proxy::start(&nodes.healthy()[0]));
        link.requests(Mode::Delay(ONE_WAY));
        link.replies(Mode::Delay(ONE_WAY));
        for replica in &nodes.healthy()[1..3] {
            replica.command(&["REPLICAOF", "127.0.0.1", &link.port().to_string()]);
        }
        links.borrow_mut().push(link);
        eventually(SETUP_TIMEOUT, "the replicas are in sync", || primary.synced_replicas() == 2).await;
        let mut entrants = Vec::new();
        for query in ["confirm=0", "confirm=1"] {
            let client = Redlock::connect(format!("{}?{query}", primary.url())).await?;
            eventually(SETUP_TIMEOUT, "the group's first term is old enough", || client.has_quorum()).await;
            entrants.push(Entrant::new(OURS, query, 1, Ours::from(client)));
        }
        Ok(entrants)
    })?;
    println!("{}", table::cycles(&rows));
    for [without, with] in rows.as_chunks().0 {
        let figures: [fn(&Round) -> f64; 3] = [|it| it.cycle.p50, |it| it.cycle.p99, |it| it.cycle.p999];
        let [p50, p99, p999] = figures.map(|figure| ratio(with, without, figure));
        println!(
            "{}, {} tasks: confirm=1 to confirm=0, cycle p50 {p50:.2}, p99 {p99:.2}, p99.9 {p999:.2}",
            with.runtime, with.tasks
        );
    }
    Ok(())
}
