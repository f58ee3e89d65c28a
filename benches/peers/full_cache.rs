//! Free locks on a cache that keeps evicting, beside rslock and a server with `noeviction` (part of
//! `make bench`).
//!
//! An application writes pages to both servers at the same rate. On the cache, each page evicts
//! another, so redquorum keeps its ledger there. rslock does nothing about evictions.

use std::error::Error;
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::{Duration, Instant};

use comparison::rslock::Rslock;
use harness::Server;
use redquorum_bench::locker::Locker;
use redquorum_bench::measure::runtime;
use redquorum_bench::ours::{How, Ours};
use redquorum_bench::page::publish;
use redquorum_bench::results::median;
use redquorum_bench::settings::{Settings, step};
use redquorum_bench::table::{Table, count};

const TASKS: [usize; 2] = [1, 64];

/// The cache holds about a tenth of the pages.
const PAGES: u32 = 10_000;
const PAGE_LEN: usize = 10_000;
const CACHE_SIZE: &str = "12mb";
const PAGE_INTERVAL: Duration = Duration::from_millis(5);

type Fallible<T> = Result<T, Box<dyn Error>>;

fn main() -> ExitCode {
    redquorum_bench::ended("full-cache", run().map_err(|error| error.to_string()))
}

fn run() -> Fallible<()> {
    let settings =
        Settings::read(std::env::args().skip(1).filter(|argument| argument != "--bench"))?;
    println!("full-cache, on {}", redquorum_bench::nodes::version()?);
    let plain = Server::start();
    let cache = Server::builder()
        .args(["--maxmemory", CACHE_SIZE, "--maxmemory-policy", "volatile-lru"])
        .start();
    (0..PAGES / 5).for_each(|number| write_page(&cache, number));

    let is_over = AtomicBool::new(false);
    let table = thread::scope(|scope| {
        scope.spawn(|| {
            for number in (0..PAGES).cycle().take_while(|_| !is_over.load(Relaxed)) {
                write_page(&plain, number);
                write_page(&cache, number);
                thread::sleep(PAGE_INTERVAL);
            }
        });
        let table = runtime("multi-thread").block_on(compare(&plain, &cache, &settings));
        is_over.store(true, Relaxed);
        table
    })?;
    Ok(publish("full-cache", &table)?)
}

fn write_page(server: &Server, number: u32) {
    server.command(&["SET", &format!("page:{number}"), &"x".repeat(PAGE_LEN), "EX", "3600"]);
}

async fn compare(plain: &Server, cache: &Server, settings: &Settings) -> Fallible<Table> {
    let on_plain = Ours::connect(&[plain.url()], How::Plain).await?;
    let on_cache = Ours::connect(&[cache.url()], How::Plain).await?;
    let rslock = Rslock::connect(&[cache.url()], None);
    step("the restart delay of the first eviction");
    on_cache.release(on_cache.acquire("first").await.ok_or("no lock on the cache")?).await;

    let mut table = Table::new(["tasks", "locks a second", "against noeviction", "against rslock"]);
    for tasks in TASKS {
        step(&format!("{tasks} tasks"));
        let (mut rates, mut by_plain, mut by_rslock) = (Vec::new(), Vec::new(), Vec::new());
        for _ in 0..settings.rounds {
            let ours = rate(&on_cache, tasks, settings.section).await?;
            by_plain.push(ours / rate(&on_plain, tasks, settings.section).await?);
            by_rslock.push(ours / rate(&rslock, tasks, settings.section).await?);
            rates.push(ours);
        }
        let [by_plain, by_rslock] = [by_plain, by_rslock].map(|it| format!("{:.2}", median(it)));
        table.push([tasks.to_string(), count(median(rates)), by_plain, by_rslock]);
    }
    Ok(table)
}

/// Locks a second, if each task takes and releases a key of its own.
async fn rate<L: Locker>(locker: &L, tasks: usize, length: Duration) -> Fallible<f64> {
    let began = Instant::now();
    let spawn = |task| {
        let (locker, key) = (locker.clone(), format!("lock:{task}"));
        tokio::spawn(async move {
            let mut locks = 0_u32;
            while began.elapsed() < length {
                let Some(held) = locker.acquire(&key).await else { continue };
                locker.release(held).await;
                locks += 1;
            }
            locks
        })
    };

    let mut locks = 0;
    for task in (0..tasks).map(spawn).collect::<Vec<_>>() {
        locks += task.await?;
    }
    Ok(f64::from(locks) / began.elapsed().as_secs_f64())
}
