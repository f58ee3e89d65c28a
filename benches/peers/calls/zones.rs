//! How long a call takes at a steady, moderate rate, with the nodes in the zones of one region.

use std::error::Error;
use std::time::{Duration, Instant};

use comparison::rslock::Tcp;
use redquorum_bench::goal::Goal;
use redquorum_bench::nodes::Nodes;
use redquorum_bench::settings::{Settings, step};
use redquorum_bench::table::Table;
use tokio::task::JoinSet;

use crate::clients::{Client, Way};
use crate::network;
use crate::servers::{Persistence, Servers};

const CALL_INTERVAL: Duration = Duration::from_millis(2);

/// Without `TCP_NODELAY`, rslock's requests would wait for acknowledgements from distant nodes.
const WAYS: [Way; 5] = [
    Way::Baseline,
    Way::Rslock(Tcp::NoDelay),
    Way::RslockSpawned(Tcp::NoDelay),
    Way::Ours,
    Way::OursInBackground,
];

struct Layout {
    name: &'static str,
    round_trips_ms: &'static [f64],
    persistence: Persistence,
    /// For the median time of a call as a multiple of rslock's: by default, and with the release in
    /// the background.
    goals: Option<[Goal; 2]>,
}

const LAYOUTS: [Layout; 4] = [
    Layout {
        name: "one node: 1",
        round_trips_ms: &[1.0],
        persistence: Persistence::Off,
        goals: None,
    },
    Layout {
        name: "five: 0.3, 0.3, 1, 1, 2",
        round_trips_ms: &[0.3, 0.3, 1.0, 1.0, 2.0],
        persistence: Persistence::Off,
        goals: Some([Goal::AtMost(0.59), Goal::AtMost(0.33)]),
    },
    Layout {
        name: "five: 0.3, 0.3, 1, 1, 2",
        round_trips_ms: &[0.3, 0.3, 1.0, 1.0, 2.0],
        persistence: Persistence::Fsync,
        goals: None,
    },
    Layout {
        name: "five: 1 each",
        round_trips_ms: &[1.0; 5],
        persistence: Persistence::Off,
        goals: None,
    },
];

/// The times of one call, from its beginning.
struct Sample {
    work_started: Duration,
    returned: Duration,
}

pub async fn compare(servers: &Servers, settings: &Settings) -> Result<Table, Box<dyn Error>> {
    let mut table = Table::new(["round trips in ms", ""].into_iter().chain(WAYS.map(Way::name)));
    for layout in LAYOUTS {
        let name = layout.persistence.label(layout.name);
        step(&name);
        let samples = measure(servers.with(layout.persistence), &layout, settings).await?;
        for (name, percent) in [(name.as_str(), 50), ("", 99)] {
            let cells = samples.iter().map(|samples| {
                let work_started = percentile_ms(samples, percent, |sample| sample.work_started);
                let returned = percentile_ms(samples, percent, |sample| sample.returned);
                format!("{work_started:.2} / {returned:.2}")
            });
            table.push([name.to_owned(), format!("p{percent}")].into_iter().chain(cells));
        }
        let [_, rslock, _, ours @ ..] =
            samples.map(|all| percentile_ms(&all, 50, |sample| sample.returned));
        for (goal, time) in layout.goals.into_iter().flatten().zip(ours) {
            println!(
                "{:.2} of rslock's time, goal {}",
                time / rslock,
                goal.judge(&[time / rslock])
            );
        }
    }
    Ok(table)
}

/// The clients take turns, round after round. Each has a proxy of its own, which then watches only
/// that client's sockets.
async fn measure(
    nodes: &Nodes,
    layout: &Layout,
    settings: &Settings,
) -> Result<[Vec<Sample>; WAYS.len()], Box<dyn Error>> {
    let mut clients = Vec::new();
    for way in WAYS {
        let client = way.connect(&network::start(nodes.healthy(), layout.round_trips_ms)?).await?;
        // To warm up.
        calls(&client, settings.section / 2).await?;
        clients.push(client);
    }
    let mut samples = WAYS.map(|_| Vec::new());
    for _ in 0..2 * settings.rounds {
        for (client, samples) in clients.iter().zip(&mut samples) {
            samples.extend(calls(client, settings.section).await?);
        }
    }
    Ok(samples)
}

/// Starts calls with empty work at a fixed rate, without waiting for earlier ones.
async fn calls(client: &Client, time: Duration) -> Result<Vec<Sample>, &'static str> {
    let mut ticks = tokio::time::interval(CALL_INTERVAL);
    let mut tasks = JoinSet::new();
    for _ in 0..time.as_nanos().div_ceil(CALL_INTERVAL.as_nanos()) {
        let client = client.clone();
        let key = format!("bench:{:x}", rand::random::<u64>());
        ticks.tick().await;
        tasks.spawn(async move {
            let began = Instant::now();
            let work_started = client.call(&key, async { began.elapsed() }).await;
            Ok(Sample {
                work_started: work_started.ok_or("a free lock was refused")?,
                returned: began.elapsed(),
            })
        });
    }
    tasks.join_all().await.into_iter().collect()
}

fn percentile_ms(samples: &[Sample], percent: usize, time: fn(&Sample) -> Duration) -> f64 {
    let mut times: Vec<_> = samples.iter().map(time).collect();
    times.sort_unstable();
    times[times.len() * percent / 100].as_secs_f64() * 1e3
}
