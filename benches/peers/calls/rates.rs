//! How many calls a second complete on loopback with the options that trade something for speed.
//! `benches/previous` measures the defaults.

use std::error::Error;

use comparison::rslock::Tcp;
use redquorum_bench::goal::Goal;
use redquorum_bench::locker::Locker;
use redquorum_bench::measure::{Entrant, interleave};
use redquorum_bench::results::{HEALTHY, RUNTIMES, Row, ratio};
use redquorum_bench::settings::{Settings, step};
use redquorum_bench::table::{Table, client};

use crate::clients::{Client, Way};
use crate::servers::Persistence::{self, Fsync, Off};
use crate::servers::Servers;

const OUR_WAYS: [Way; 2] = [Way::OursInBackground, Way::OursOnCurrentRuntime];

struct Load {
    nodes: usize,
    persistence: Persistence,
    tasks: usize,
    /// The lowest multiple of rslock's better rate, with the release in the background.
    goal: Option<f64>,
}

const LOADS: [Load; 6] = [
    Load { nodes: 1, persistence: Off, tasks: 1, goal: None },
    Load { nodes: 1, persistence: Off, tasks: 64, goal: Some(0.75) },
    Load { nodes: 5, persistence: Off, tasks: 1, goal: Some(1.3) },
    Load { nodes: 5, persistence: Off, tasks: 64, goal: Some(1.95) },
    Load { nodes: 5, persistence: Fsync, tasks: 1, goal: None },
    Load { nodes: 5, persistence: Fsync, tasks: 64, goal: None },
];

pub async fn compare(servers: &Servers, settings: &Settings) -> Result<Table, Box<dyn Error>> {
    let heads = ["nodes", "tasks", "rslock, unlock spawned"];
    let heads = heads.into_iter().chain(OUR_WAYS.map(Way::name));
    let mut table = Table::new(heads.chain(["goal in the background"]));
    for load in LOADS {
        let nodes = servers.with(load.persistence);
        let name = load.persistence.label(&load.nodes.to_string());
        step(&format!("loopback: {} tasks, nodes: {name}", load.tasks));
        let mut entrants = Vec::new();
        let peers = [Tcp::BOTH.map(Way::Rslock), Tcp::BOTH.map(Way::RslockSpawned)];
        for way in peers.into_iter().flatten().chain(OUR_WAYS) {
            let client = way.connect(&nodes.urls(load.nodes)).await?;
            entrants.push(Entrant::new(way.name(), HEALTHY, load.nodes, WholeCall(client)));
        }
        let rows = interleave(nodes, RUNTIMES[0], &entrants, load.tasks, settings).await;
        if let Some(row) = rows.iter().find(|row| row.stuck || row.failures > 0) {
            return Err(client(row).into());
        }

        let [default, nodelay, spawned, spawned_nodelay, ours @ ..] = &rows[..] else {
            return Err("a client was not measured".into());
        };
        let to_rslock = |row| ratio(row, faster(default, nodelay), |round| round.rate);
        let ours: Vec<_> = ours.iter().map(to_rslock).collect();
        let spawned = to_rslock(faster(spawned, spawned_nodelay));

        let mut cells = vec![name, load.tasks.to_string()];
        cells.extend([spawned].iter().chain(&ours).map(|ratio| format!("{ratio:.2}")));
        cells.extend(load.goal.map(|least| Goal::AtLeast(least).judge(&ours[..1])));
        table.push(cells);
    }
    Ok(table)
}

fn faster<'a>(one: &'a Row, other: &'a Row) -> &'a Row {
    if one.rate >= other.rate { one } else { other }
}

/// A call whose work yields once, as real work does at least. All of it counts as the acquire.
#[derive(Clone)]
struct WholeCall(Client);

impl Locker for WholeCall {
    type Held = ();

    async fn acquire(&self, key: &str) -> Option<()> {
        self.0.call(key, tokio::task::yield_now()).await
    }

    async fn release(&self, (): ()) {}
}
