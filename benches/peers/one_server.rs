//! Free locks on a single server: `run` beside rslock's `lock` and `unlock`. Both set `TCP_NODELAY`.

use std::error::Error;
use std::process::ExitCode;
use std::time::Duration;

use comparison::rslock::Rslock;
use harness::{Mode, Proxy};
use redquorum_bench::measure::{Entrant, interleave};
use redquorum_bench::nodes::Nodes;
use redquorum_bench::ours::{How, Ours, WholeRun};
use redquorum_bench::page::publish;
use redquorum_bench::results::{RUNTIMES, Row, ratio};
use redquorum_bench::settings::{Settings, step};
use redquorum_bench::table::{Table, client, count, time};

const RSLOCK: &str = "rslock";

fn main() -> ExitCode {
    redquorum_bench::ended("one-server", compare().map_err(|error| error.to_string()))
}

#[tokio::main]
async fn compare() -> Result<(), Box<dyn Error>> {
    let settings = Settings::read(std::env::args().skip(1).filter(|argument| argument != "--bench"))?;
    let nodes = Nodes::start()?;
    let proxy = Proxy::start(&nodes.healthy()[0]);
    proxy.replies(Mode::Delay(Duration::from_millis(1)));

    let mut entrants = Vec::new();
    for (link, urls) in [("loopback", nodes.urls(1)), ("1 ms proxy", vec![proxy.url()])] {
        let on_thread = Ours::connect(&urls, How::Plain).await?;
        let on_runtime = Ours::connect_on_current_runtime(&urls).await?;
        entrants.extend([
            Entrant::new(RSLOCK, link, 1, Rslock::connect_with_nodelay(&urls)?),
            Entrant::new("`run`", link, 1, WholeRun(on_thread)),
            Entrant::new("`run` with `on_current_runtime`", link, 1, WholeRun(on_runtime)),
        ]);
    }
    step("one server");
    let one_task = interleave(&nodes, RUNTIMES[0], &entrants, 1, &settings).await;
    let many_tasks = interleave(&nodes, RUNTIMES[0], &entrants, 64, &settings).await;
    if let Some(row) = one_task.iter().chain(&many_tasks).find(|row| row.stuck || row.failures > 0) {
        return Err(client(row).into());
    }

    let mut table = Table::new([
        "one server",
        "cycle p50",
        "cycles/s",
        "ratio to rslock",
        "cycles/s, 64 tasks",
        "ratio, 64 tasks",
    ]);
    for (one, many) in one_task.iter().zip(&many_tasks) {
        table.push([
            client(one),
            time(one.cycle.p50),
            count(one.rate),
            relative_rate(one, &one_task)?,
            count(many.rate),
            relative_rate(many, &many_tasks)?,
        ]);
    }
    Ok(publish("one-server", &table)?)
}

/// The row's rate as a multiple of rslock's, on the same link and in the same rounds.
fn relative_rate(row: &Row, rows: &[Row]) -> Result<String, &'static str> {
    let rslock = rows.iter().find(|other| other.who == RSLOCK && other.situation == row.situation);
    Ok(format!("{:.2}", ratio(row, rslock.ok_or("rslock was not measured")?, |round| round.rate)))
}
