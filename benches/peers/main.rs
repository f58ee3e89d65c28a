//! Compares redquorum with other lock clients (`make bench PARTS=peers`).

mod clients;
mod etcd;
mod leftovers;
mod machine;
mod plot;
mod run;
mod tables;

use std::error::Error;
use std::process::ExitCode;
use std::time::Duration;

use comparison::rslock::Rslock;
use harness::Server;
use redquorum_bench::baseline::{Baseline, RESPONSE_TIMEOUT};
use redquorum_bench::contention::{self, HOLD, PROCESSES, QUEUED, Retrying, Shift, TASKS, WORKER};
use redquorum_bench::measure::{self, Entrant, interleave};
use redquorum_bench::nodes::{self, N, Nodes};
use redquorum_bench::ours::{How, Ours};
use redquorum_bench::page::{self, publish};
use redquorum_bench::results::{BASELINE, DEAD, FENCED, HEALTHY, HUNG, OURS, RUNTIMES, Row};
use redquorum_bench::settings::{Settings, step};

use clients::{DISTRIBUTED_LOCK, DistributedLock, OldRedlock, REDLOCK, RSLOCK, RSLOCK_DEFAULT};
use machine::Machine;
use run::{Leftover, Run};

/// A situation beside those of the shared crate.
const DURABLE: &str = "fsync on every write";

fn main() -> ExitCode {
    let arguments: Vec<_> =
        std::env::args().skip(1).filter(|argument| argument != "--bench").collect();
    let result = match &arguments[..] {
        [first, rest @ ..] if first == WORKER => {
            contention::worker(rest, contend).map_err(Into::into)
        }
        _ => compare(arguments),
    };
    redquorum_bench::ended("peers", result.map_err(|error| error.to_string()))
}

async fn contend(who: &str, urls: &[String], shift: &Shift) -> Result<Vec<String>, String> {
    Ok(match who {
        RSLOCK => shift.work(Rslock::connect(urls, Some(20))).await,
        RSLOCK_DEFAULT => shift.work(Rslock::connect(urls, Some(200))).await,
        REDLOCK => shift.work(OldRedlock::connect(urls, Some(20))).await,
        DISTRIBUTED_LOCK => {
            let once = DistributedLock::connect(urls).await?;
            shift.work(Retrying { once, least_ms: 20, most_ms: 20 }).await
        }
        other => return Err(format!("unknown client {other}")),
    })
}

fn compare(arguments: Vec<String>) -> Result<(), Box<dyn Error>> {
    let settings = &Settings::read(arguments.into_iter())?;
    let machine = Machine::here(nodes::version()?);
    let tokio = measure::runtime(RUNTIMES[0]);
    step("quorum latency");
    let mut rows = tokio.block_on(latency(settings))?;
    step("one node hung or dead");
    rows.extend(tokio.block_on(faults(settings))?);
    step("etcd");
    rows.extend(tokio.block_on(etcd::compare(settings))?);
    step("leftover keys");
    let nodes = Nodes::start()?;
    let leftovers = tokio.block_on(left_behind(&nodes, settings))?;
    drop(tokio);
    step("contention");
    let clients = [QUEUED, RSLOCK, RSLOCK_DEFAULT, REDLOCK, DISTRIBUTED_LOCK]
        .map(|who| (who, PROCESSES, TASKS));
    let run = Run {
        machine,
        rounds: settings.rounds,
        section: settings.section.as_secs_f64(),
        contention_section: settings.contention.as_secs_f64(),
        rows,
        contention: contention::measure(&nodes, &clients, HOLD, settings)?,
        leftovers,
    };
    for (name, table) in tables::all(&run) {
        println!("\n{name}");
        publish(name, &table)?;
    }
    for (name, table) in tables::further(&run) {
        println!("\n{name}\n{table}");
    }
    plot::waits(&run, &page::folder()?.join("waits.svg"))?;
    println!("\nTables and plots are in target/bench/");
    Ok(())
}

/// Free locks on five healthy nodes of each kind.
async fn latency(settings: &Settings) -> Result<Vec<Row>, Box<dyn Error>> {
    let valkey = std::env::var_os("REDQUORUM_VALKEY")
        .ok_or("REDQUORUM_VALKEY is not set; use `make bench PARTS=peers`")?;
    let valkey = Nodes::start_with(|| Server::builder().binary(&valkey));
    let version = valkey.healthy()[0].version();
    let (plain, durable) = (Nodes::start()?, Nodes::start_durable());

    let everybody = Everybody::connect(&plain.urls(N), None).await?;
    let mut entrants = everybody.entrants(HEALTHY);
    for (situation, urls) in [
        (DURABLE, durable.urls(N)),
        (&format!("Valkey {}.{}", version.major, version.minor), valkey.urls(N)),
    ] {
        entrants.push(Entrant::new(OURS, situation, N, Ours::connect(&urls, How::Plain).await?));
    }
    entrants.push(Entrant::new(OURS, FENCED, N, everybody.ours.used(How::Fenced)));
    Ok(interleave(&plain, RUNTIMES[0], &entrants, 1, settings).await)
}

async fn faults(settings: &Settings) -> Result<Vec<Row>, String> {
    let nodes = Nodes::start()?;
    let hung = Everybody::connect(&nodes.urls_with_hung(N), Some(RESPONSE_TIMEOUT)).await?;
    let dead = Everybody::connect(&nodes.urls_with_dead(N), Some(RESPONSE_TIMEOUT)).await?;
    let entrants: Vec<Entrant> =
        hung.entrants(HUNG).into_iter().chain(dead.entrants(DEAD)).collect();
    // Some clients connect on first use.
    interleave(&nodes, RUNTIMES[0], &entrants, 1, &settings.brief()).await;
    nodes.strike();
    Ok(interleave(&nodes, RUNTIMES[0], &entrants, 1, settings).await)
}

/// All clients, connected to the same nodes.
struct Everybody {
    baseline: Baseline,
    ours: Ours,
    rslock: Rslock,
    redlock: OldRedlock,
    distributed_lock: DistributedLock,
}

impl Everybody {
    async fn connect(urls: &[String], response_timeout: Option<Duration>) -> Result<Self, String> {
        Ok(Self {
            baseline: Baseline::connect(urls, response_timeout)
                .await
                .map_err(|error| error.to_string())?,
            ours: Ours::connect(urls, How::Plain).await.map_err(|error| error.to_string())?,
            rslock: Rslock::connect(urls, None),
            redlock: OldRedlock::connect(urls, None),
            distributed_lock: DistributedLock::connect(urls).await?,
        })
    }

    fn entrants(&self, situation: &str) -> Vec<Entrant> {
        vec![
            Entrant::new(BASELINE, situation, N, self.baseline.clone()),
            Entrant::new(OURS, situation, N, self.ours.clone()),
            Entrant::new("rslock", situation, N, self.rslock.clone()),
            Entrant::new("redlock", situation, N, self.redlock),
            Entrant::new("distributed-lock", situation, N, self.distributed_lock.clone()),
        ]
    }
}

async fn left_behind(nodes: &Nodes, settings: &Settings) -> Result<Vec<Leftover>, String> {
    let everybody = Everybody::connect(&nodes.urls_with_hung(N), Some(RESPONSE_TIMEOUT)).await?;
    let Everybody { ours, rslock, redlock, distributed_lock, .. } = &everybody;
    let once = ours.used(How::Once);
    let mut all = leftovers::measure(nodes, OURS, ours, &once, settings).await;
    all.extend(leftovers::measure(nodes, "rslock", rslock, rslock, settings).await);
    all.extend(leftovers::measure(nodes, "redlock", redlock, redlock, settings).await);
    let once = distributed_lock;
    all.extend(
        leftovers::measure(nodes, "distributed-lock", distributed_lock, once, settings).await,
    );
    Ok(all)
}
