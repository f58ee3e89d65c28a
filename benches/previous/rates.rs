//! Calls a second on loopback, as multiples of rslock's better rate.

use comparison::rslock::{Rslock, Tcp};
use redquorum_bench::goal::Goal;
use redquorum_bench::locker::Locker;
use redquorum_bench::measure::{Entrant, interleave};
use redquorum_bench::nodes::Nodes;
use redquorum_bench::results::{HEALTHY, RUNTIMES, ratio};
use redquorum_bench::settings::{Settings, step};
use redquorum_bench::table::{Table, client, count};

use crate::Result;
use crate::releases::{Call, Current, Previous, Release};

struct Load {
    nodes: usize,
    has_fsync: bool,
    tasks: usize,
    goal: Option<f64>,
}

const LOADS: [Load; 6] = [
    Load { nodes: 1, has_fsync: false, tasks: 1, goal: Some(0.6) },
    Load { nodes: 1, has_fsync: false, tasks: 64, goal: Some(1.05) },
    Load { nodes: 5, has_fsync: false, tasks: 1, goal: Some(1.05) },
    Load { nodes: 5, has_fsync: false, tasks: 64, goal: Some(2.1) },
    Load { nodes: 5, has_fsync: true, tasks: 1, goal: None },
    Load { nodes: 5, has_fsync: true, tasks: 64, goal: None },
];

pub async fn compare(volatile: &Nodes, settings: &Settings) -> Result<Table> {
    let durable = Nodes::start_durable();
    let mut table =
        Table::new(["nodes", "tasks", "rslock, calls/s", Current::NAME, "goal", Previous::NAME]);
    for load in LOADS {
        let (nodes, suffix) =
            if load.has_fsync { (&durable, ", with fsync") } else { (volatile, "") };
        let name = format!("{}{suffix}", load.nodes);
        step(&format!("loopback: {} tasks, nodes: {name}", load.tasks));
        let entrants = connect(&nodes.urls(load.nodes)).await?;
        let rows = interleave(nodes, RUNTIMES[0], &entrants, load.tasks, settings).await;
        if let Some(row) = rows.iter().find(|row| row.stuck || row.failures > 0) {
            return Err(client(row).into());
        }

        let [default, nodelay, previous, current] = &rows[..] else {
            return Err("a client was not measured".into());
        };
        let rslock = if default.rate >= nodelay.rate { default } else { nodelay };
        let [previous, current] =
            [previous, current].map(|row| ratio(row, rslock, |round| round.rate));

        table.push([
            name,
            load.tasks.to_string(),
            count(rslock.rate),
            format!("{current:.2}"),
            load.goal.map_or_default(|least| Goal::AtLeast(least).judge(&[current])),
            format!("{previous:.2}"),
        ]);
    }
    Ok(table)
}

async fn connect(urls: &[String]) -> Result<Vec<Entrant>> {
    let nodes = urls.len();
    let mut entrants = Vec::new();
    for tcp in Tcp::BOTH {
        let rslock = WholeCall(Rslock::connect_with(urls, tcp)?);
        entrants.push(Entrant::new("rslock", HEALTHY, nodes, rslock));
    }
    let previous = Previous::connect(urls, Call::Run).await?;
    entrants.push(Entrant::new(Previous::NAME, HEALTHY, nodes, previous));
    let current = Current::connect(urls, Call::Run).await?;
    entrants.push(Entrant::new(Current::NAME, HEALTHY, nodes, current));
    Ok(entrants)
}

/// The call that a [`Release`] makes, with rslock.
#[derive(Clone)]
pub struct WholeCall(pub Rslock);

impl Locker for WholeCall {
    type Held = ();

    async fn acquire(&self, key: &str) -> Option<()> {
        let held = self.0.acquire(key).await?;
        tokio::task::yield_now().await;
        self.0.release(held).await;
        Some(())
    }

    async fn release(&self, (): ()) {}
}
