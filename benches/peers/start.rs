//! What a start and an idle client cost a small or shared server, beside rslock (part of
//! `make bench`). All figures are counts, so they need no idle machine.

use std::error::Error;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::Duration;

use comparison::rslock::Rslock;
use harness::{Mode, Proxy, Server};
use redquorum_bench::goal::Goal;
use redquorum_bench::locker::Locker;
use redquorum_bench::measure::runtime;
use redquorum_bench::ours::{How, Ours};
use redquorum_bench::results::median;
use redquorum_bench::settings::{Settings, step};
use redquorum_bench::table::{Table, count};
use redquorum_bench::usage::{Usage, full_cache};
use tokio::task::JoinSet;
use tokio::time::sleep;

const STARTS_AT_ONCE: usize = 12;
const PLAN_CONNECTIONS: &str = "30";

/// At this distance, the starts overlap.
const ROUND_TRIP: Duration = Duration::from_millis(20);

const PROBE_INTERVAL: Duration = Duration::from_secs(5);
const SECONDS_PER_DAY: f64 = 86_400.0;

type Fallible<T> = Result<T, Box<dyn Error + Send + Sync>>;

/// A client that a new process builds.
trait Client: Locker {
    fn start(url: String) -> impl Future<Output = Fallible<Self>> + Send;
    fn exit(self) -> impl Future<Output = ()> + Send;
}

impl Client for Ours {
    async fn start(url: String) -> Fallible<Self> {
        Ok(Self::connect(&[url], How::Plain).await?)
    }

    async fn exit(self) {
        self.close().await;
    }
}

impl Client for Rslock {
    async fn start(url: String) -> Fallible<Self> {
        Ok(Self::connect(&[url], None))
    }

    async fn exit(self) {}
}

/// One client's result in one row of the table.
struct Figure {
    name: &'static str,
    value: f64,
    /// The most that redquorum should need.
    goal: Option<f64>,
}

fn main() -> ExitCode {
    redquorum_bench::ended("start", run().map_err(|error| error.to_string()))
}

fn run() -> Fallible<()> {
    let settings =
        Settings::read(std::env::args().skip(1).filter(|argument| argument != "--bench"))?;
    println!("start, on {}", redquorum_bench::nodes::version()?);
    step("starts, and some probe intervals");
    let (ours, theirs) = runtime("multi-thread").block_on(async {
        tokio::try_join!(measure::<Ours>(&settings), measure::<Rslock>(&settings))
    })?;

    let mut table = Table::new(["cost to the server", "redquorum", "rslock", "goal"]);
    for (Figure { name, value, goal }, theirs) in ours.into_iter().zip(theirs) {
        let goal = goal.map(|most| Goal::AtMost(most).judge(&[value])).unwrap_or_default();
        table.push([name.to_owned(), count(value), count(theirs.value), goal]);
    }
    println!("{table}");
    Ok(())
}

async fn measure<C: Client>(settings: &Settings) -> Fallible<Vec<Figure>> {
    let (plain, cache) = (Server::start(), full_cache());
    let (start, on_cache) = tokio::try_join!(one_start::<C>(&plain), one_start::<C>(&cache))?;
    let burst = burst::<C>().await?;
    let intervals = if settings.quick { 1 } else { 5 };
    let (idle, idle_on_cache) =
        tokio::try_join!(idle::<C>(&plain, intervals), idle::<C>(&cache, intervals))?;

    let figure = |name, value, goal| Figure { name, value, goal };
    Ok(vec![
        figure("commands for a start with one lock", start.commands as f64, Some(58.0)),
        figure("the same on a full cache", on_cache.commands as f64, Some(66.0)),
        figure("cache misses of that start", start.misses as f64, Some(6.0)),
        figure("the same on a full cache", on_cache.misses as f64, Some(6.0)),
        figure("connections of 12 starts at once, on a plan with 30", burst.opened as f64, None),
        figure("those of them that are refused", burst.refused as f64, Some(12.0)),
        figure("refusals of the application", burst.application_refused as f64, Some(0.0)),
        figure("an idle client's commands in 5 s", idle.commands, Some(13.0)),
        figure("writes among them", idle.writes, Some(2.0)),
        figure("its traffic, in MB a day", idle.megabytes_a_day, None),
        figure("the same on a full cache", idle_on_cache.megabytes_a_day, Some(125.0)),
    ])
}

async fn start_and_lock<C: Client>(url: String, key: String) -> Fallible<C> {
    let client = C::start(url).await?;
    let held = client.acquire(&key).await.ok_or("a free lock was refused")?;
    client.release(held).await;
    Ok(client)
}

async fn one_start<C: Client>(server: &Server) -> Fallible<Usage> {
    // The first client loads the scripts, checks the address, and waits for a new ledger.
    start_and_lock::<C>(server.url(), "k".into()).await?.exit().await;

    let before = Usage::so_far(server);
    start_and_lock::<C>(server.url(), "k".into()).await?.exit().await;
    Ok(before.until_now(server))
}

struct Burst {
    /// The connections of the clients that start.
    opened: u64,
    refused: u64,
    application_refused: u64,
}

/// Starts many clients on a server that has no record of an address check, while an application
/// opens one short connection after another.
async fn burst<C: Client>() -> Fallible<Burst> {
    let server = Server::builder().args(["--maxclients", PLAN_CONNECTIONS]).start();
    let proxy = Proxy::start(&server);
    proxy.replies(Mode::Delay(ROUND_TRIP));
    let application = redis::Client::open(server.url())?;
    let before = Usage::so_far(&server);

    let mut starts = JoinSet::new();
    for number in 0..STARTS_AT_ONCE {
        starts.spawn(start_and_lock::<C>(proxy.url(), format!("job:{number}")));
    }
    let is_over = Arc::new(AtomicBool::new(false));
    let refusals = tokio::task::spawn_blocking({
        let is_over = is_over.clone();
        move || count_refusals(&application, &is_over)
    });
    let clients = starts.join_all().await;
    is_over.store(true, Relaxed);

    let application_refused = refusals.await?;
    let refused = before.until_now(&server).rejected.saturating_sub(application_refused);
    for client in clients {
        client?.exit().await;
    }
    Ok(Burst { opened: proxy.traffic().accepted, refused, application_refused })
}

fn count_refusals(application: &redis::Client, is_over: &AtomicBool) -> u64 {
    let mut refusals = 0;
    while !is_over.load(Relaxed) {
        let visit =
            application.get_connection().and_then(|mut it| redis::cmd("QUIT").exec(&mut it));
        refusals += u64::from(visit.is_err());
        thread::sleep(Duration::from_millis(5));
    }
    refusals
}

/// The medians of some probe intervals.
struct Idle {
    commands: f64,
    writes: f64,
    megabytes_a_day: f64,
}

/// Measures a client that has taken a lock before.
async fn idle<C: Client>(server: &Server, intervals: usize) -> Fallible<Idle> {
    let proxy = Proxy::start(server);
    let client = start_and_lock::<C>(proxy.url(), "k".into()).await?;
    // The first probe has more to do, and each interval should have a later one in its middle.
    sleep(PROBE_INTERVAL * 3 / 2).await;

    let bytes = || proxy.traffic().requests.received + proxy.traffic().replies.received;
    let (mut commands, mut writes, mut traffic) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..intervals {
        let (before, bytes_before) = (Usage::so_far(server), bytes());
        sleep(PROBE_INTERVAL).await;
        let usage = before.until_now(server);
        commands.push(usage.commands as f64);
        writes.push(usage.changes as f64);
        traffic.push((bytes() - bytes_before) as f64);
    }
    client.exit().await;

    let megabytes_a_day = median(traffic) * SECONDS_PER_DAY / PROBE_INTERVAL.as_secs_f64() / 1e6;
    Ok(Idle { commands: median(commands), writes: median(writes), megabytes_a_day })
}
