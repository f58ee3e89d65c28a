//! The wait for contended keys while one node is dead or half works, or one client is cut off,
//! beside rslock (`make bench PARTS=sick-node`).
//!
//! Free keys would hide such a fault, since they need only a quorum. Contended ones also need the
//! node that keeps their queue.

use std::collections::BTreeMap;
use std::error::Error;
use std::net::Ipv4Addr;
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::Duration;

use comparison::rslock::{Rslock, Tcp};
use harness::{Network, PREFIX, Server, ServerSet};
use redquorum_bench::goal::Goal;
use redquorum_bench::locker::Locker;
use redquorum_bench::measure::runtime;
use redquorum_bench::ours::{How, Ours};
use redquorum_bench::page::publish;
use redquorum_bench::settings::{Settings, step};
use redquorum_bench::table::{Table, time};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};

const CLIENTS: usize = 4;
const KEYS: usize = 10;
const CALLS_PER_SECOND: f64 = 10.0 * KEYS as f64;
const WORK: Duration = Duration::from_millis(20);
const RSLOCK_PAUSE_MS: u64 = 20;
const LOSS_PERCENT: u32 = 30;

/// This client connects to a second address of the servers, so that a firewall rule can single it
/// out.
const CUT_OFF_CLIENT: usize = 0;
const SECOND_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);

type Fallible<T> = Result<T, Box<dyn Error>>;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Fault {
    Dead,
    LosesPackets,
    Throttled,
    /// Only the calls of the other clients count.
    CutOffClient,
}

impl Fault {
    fn name(self) -> String {
        match self {
            Self::Dead => "one node is dead".to_owned(),
            Self::LosesPackets => format!("one node loses {LOSS_PERCENT} % of its packets"),
            Self::Throttled => "one node runs for 10 ms in 100".to_owned(),
            Self::CutOffClient => "another client reaches only one node".to_owned(),
        }
    }
}

#[derive(Clone, Copy)]
struct Case {
    fault: Fault,
    nodes: usize,
}

/// The table's rows, in groups that are measured at the same time for rslock. Its callers pile up
/// beside a node that half works, and their retries would take CPU time from the other groups.
const GROUPS: [&[Case]; 3] = [
    &[
        Case { fault: Fault::Dead, nodes: 3 },
        Case { fault: Fault::Dead, nodes: 5 },
        Case { fault: Fault::CutOffClient, nodes: 3 },
    ],
    &[Case { fault: Fault::LosesPackets, nodes: 3 }, Case { fault: Fault::LosesPackets, nodes: 5 }],
    &[Case { fault: Fault::Throttled, nodes: 3 }, Case { fault: Fault::Throttled, nodes: 5 }],
];

struct Waits {
    /// In microseconds.
    p99: f64,
    failures: usize,
}

struct Bench {
    network: Network,
    /// For how long after the fault calls do not count.
    settling: Duration,
    measured: Duration,
    /// When a caller gives up.
    limit: Duration,
}

fn main() -> ExitCode {
    redquorum_bench::ended("sick-node", run().map_err(|error| error.to_string()))
}

fn run() -> Fallible<()> {
    let settings =
        Settings::read(std::env::args().skip(1).filter(|argument| argument != "--bench"))?;
    let network = Network::enter_as_program()?;
    println!("sick-node, on {}", redquorum_bench::nodes::version()?);
    let unit = if settings.quick { Duration::from_millis(300) } else { Duration::from_secs(10) };
    let bench = Bench { network, settling: unit, measured: 2 * unit, limit: unit };
    let cases = GROUPS.concat();
    step("redquorum");
    let ours =
        bench.measure_together(&cases, async |urls| Ok(Ours::connect(urls, How::Plain).await?))?;
    let mut rslock = Vec::new();
    for group in GROUPS {
        step(&format!("rslock: {}", group[0].fault.name()));
        rslock.extend(bench.measure_together(group, async |urls| {
            Ok(Rslock::connect_with(urls, Tcp::NoDelay)?.with_endless_retries(RSLOCK_PAUSE_MS))
        })?);
    }

    let mut table =
        Table::new(["wait p99, if", "nodes", "redquorum", "rslock", "goal: redquorum ÷ dead"]);
    let mut beside_dead = BTreeMap::new();
    for ((case, ours), rslock) in cases.iter().zip(&ours).zip(&rslock) {
        // The first case of each size has the dead node.
        let ratio = ours.p99 / *beside_dead.entry(case.nodes).or_insert(ours.p99);
        let goal = format!("{ratio:.2} {}", Goal::AtMost(2.0).judge(&[ratio]));
        table.push([
            case.fault.name(),
            case.nodes.to_string(),
            bench.cell(ours),
            bench.cell(rslock),
            goal,
        ]);
    }
    Ok(publish("sick-node", &table)?)
}

impl Bench {
    fn cell(&self, waits: &Waits) -> String {
        if waits.p99.is_infinite() {
            format!("over {} s", self.limit.as_secs_f64())
        } else if waits.failures > 0 {
            format!("{}, {} failed", time(waits.p99), waits.failures)
        } else {
            time(waits.p99)
        }
    }

    /// Measures the cases at the same time, each on servers of its own.
    fn measure_together<L: Locker>(
        &self,
        cases: &[Case],
        connect: impl AsyncFn(&[String]) -> Fallible<L> + Sync,
    ) -> Result<Vec<Waits>, String> {
        let measure = |case| self.measure(case, &connect).map_err(|error| error.to_string());
        thread::scope(|scope| {
            let threads: Vec<_> =
                cases.iter().map(|&case| scope.spawn(move || measure(case))).collect();
            threads
                .into_iter()
                .map(|thread| thread.join().map_err(|_| "a measurement panicked")?)
                .collect()
        })
    }

    /// The waits of clients that have connected before the fault.
    fn measure<L: Locker>(
        &self,
        Case { fault, nodes }: Case,
        connect: impl AsyncFn(&[String]) -> Fallible<L>,
    ) -> Fallible<Waits> {
        let servers = ServerSet::start_with(nodes, |_| Server::builder().host("127.0.0.1"));
        let runtime = runtime("multi-thread");
        let keys = runtime.block_on(keys_that_cover(&servers))?;
        let mut clients = Vec::new();
        for number in 0..CLIENTS {
            let address =
                if number == CUT_OFF_CLIENT { SECOND_ADDRESS } else { Ipv4Addr::LOCALHOST };
            let urls: Vec<_> = servers
                .iter()
                .map(|server| format!("redis://{address}:{}", server.port()))
                .collect();
            let client = runtime.block_on(connect(&urls))?;
            let held = runtime
                .block_on(client.acquire("bench:first"))
                .ok_or("no lock on healthy nodes")?;
            runtime.block_on(client.release(held));
            clients.push(client);
        }
        let sick = &servers[0];
        let waits = || runtime.block_on(self.waits(&clients, &keys, fault));
        match fault {
            Fault::Dead => {
                sick.kill9();
                waits()
            }
            Fault::LosesPackets => {
                let _loss = self.network.lose_packets(sick.port(), LOSS_PERCENT)?;
                waits()
            }
            Fault::Throttled => while_throttled(sick, waits),
            Fault::CutOffClient => {
                let block = |server: &Server| self.network.block(SECOND_ADDRESS, server.port());
                let _blocked = servers[1..].iter().map(block).collect::<Result<Vec<_>, _>>()?;
                waits()
            }
        }
    }

    /// A call that fails or gives up has an infinite wait. Once those decide the result, the run
    /// ends.
    async fn waits<L: Locker>(
        &self,
        clients: &[L],
        keys: &[String],
        fault: Fault,
    ) -> Fallible<Waits> {
        let count = (CALLS_PER_SECOND * self.measured.as_secs_f64()) as usize;
        let mut due = Instant::now();
        let counts_from = due + self.settling;
        let mut calls = JoinSet::new();
        let mut waits = Vec::new();
        let mut failures = 0;
        while waits.len() + calls.len() < count {
            due += Duration::from_secs_f64(-(1.0 - rand::random::<f64>()).ln() / CALLS_PER_SECOND);
            sleep_until(due).await;
            let client = rand::random_range(0..clients.len());
            let call = call(
                clients[client].clone(),
                keys[rand::random_range(0..keys.len())].clone(),
                self.limit,
            );
            if due < counts_from || (fault == Fault::CutOffClient && client == CUT_OFF_CLIENT) {
                tokio::spawn(call);
            } else {
                calls.spawn(call);
            }
            while let Some(wait) = calls.try_join_next().transpose()? {
                failures += usize::from(wait.is_infinite());
                waits.push(wait);
            }
            if failures > count / 100 {
                return Ok(Waits { p99: f64::INFINITY, failures });
            }
        }
        waits.extend(calls.join_all().await);
        waits.sort_by(f64::total_cmp);
        let failures = waits.iter().filter(|wait| wait.is_infinite()).count();
        Ok(Waits { p99: waits[count - 1 - count / 100], failures })
    }
}

/// Works under the lock, and returns its wait in microseconds.
async fn call(client: impl Locker, key: String, limit: Duration) -> f64 {
    let began = Instant::now();
    let Ok(Some(held)) = timeout(limit, client.acquire(&key)).await else { return f64::INFINITY };
    let waited = began.elapsed();
    sleep(WORK).await;
    client.release(held).await;
    waited.as_secs_f64() * 1e6
}

/// Keys whose queues are on each server in turn. Otherwise the servers' random markers would decide
/// how much the fault matters.
async fn keys_that_cover(servers: &ServerSet) -> Fallible<Vec<String>> {
    let redlock =
        redquorum::Redlock::builder().nodes(servers.urls()).prefix(PREFIX).build().await?;
    let mut keys = Vec::new();
    for key in (0..1_000).map(|number| format!("bench:sick:{number}")) {
        let held = redlock.acquire(&key).await?;
        let waiter = tokio::spawn(redlock.lock(&key).into_future());
        while redlock.inspect(&key).await?.waiting() == 0 && !waiter.is_finished() {}
        if servers[keys.len() % servers.len()]
            .exists(&format!("locks:{{locks:{key}}}:redquorum:line"))
        {
            keys.push(key);
        }
        held.release().await?;
        waiter.await??.release().await?;
        if keys.len() == KEYS {
            return Ok(keys);
        }
    }
    Err("one of the servers keeps no queues".into())
}

fn while_throttled<T>(server: &Server, work: impl FnOnce() -> T) -> T {
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            while !is_over.load(Relaxed) {
                server.freeze();
                thread::sleep(Duration::from_millis(90));
                server.thaw();
                thread::sleep(Duration::from_millis(10));
            }
        });
        let result = work();
        is_over.store(true, Relaxed);
        result
    })
}
