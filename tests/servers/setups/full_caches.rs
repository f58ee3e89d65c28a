//! Several clients take every kind of lock on a cache that an application keeps full, under each
//! eviction policy. Some holders crash.

use std::collections::HashMap;
use std::sync::Mutex;
use std::time::Instant;

use clients::ms;
use futures::future::join_all;
use harness::Poller;
use redquorum::{FencingToken, Guard};

use super::*;

const CLIENTS: usize = 3;
const KINDS: usize = 6;

/// What the holders of one cache have done.
#[derive(Default)]
struct Record {
    /// For each lock, who relies on it: a number, whether as a reader, and at most until when.
    holders: HashMap<&'static str, Vec<(u64, bool, Instant)>>,
    last_token: Option<FencingToken>,
    holds: u64,
    overlaps: u64,
    fallen_tokens: u64,
}

/// Relies on a lock for a moment. Every tenth holder crashes instead, and so counts until its
/// deadline.
async fn hold(record: &Mutex<Record>, name: &'static str, is_reader: bool, guard: impl Guard) {
    let now = Instant::now();
    let remaining = guard.locks().iter().map(LockGuard::remaining).min().unwrap_or_default();
    let number = {
        let mut record = record.lock().unwrap();
        record.holds += 1;
        let number = record.holds;
        let holders = record.holders.entry(name).or_default();
        holders.retain(|(_, _, until)| Instant::now() < *until);
        let overlaps = !remaining.is_zero() && holders.iter().any(|it| !(is_reader && it.1));
        holders.push((number, is_reader, now + remaining));
        record.overlaps += u64::from(overlaps);

        if let Some(token) = guard.locks()[0].fencing_token().filter(|_| !remaining.is_zero()) {
            record.fallen_tokens += u64::from(record.last_token.replace(token) >= Some(token));
        }
        number
    };

    if number % 10 == 0 {
        return std::mem::forget(guard);
    }
    tokio::time::sleep(ms(150)).await;
    let mut record = record.lock().unwrap();
    record.holders.entry(name).or_default().retain(|holder| holder.0 != number);
}

async fn take_one(redlock: &Redlock, kind: usize, record: &Mutex<Record>) -> Option<()> {
    macro_rules! acquire {
        ($request:expr) => {
            $request.without_keep_alive().wait(ms(200)).await.ok()?
        };
    }
    match kind {
        0 => hold(record, "plain", false, acquire!(redlock.lock("plain"))).await,
        1 => hold(record, "fenced", false, acquire!(redlock.lock("fenced").fenced())).await,
        2 => hold(record, "all", false, acquire!(redlock.lock_all(["a", "b"]))).await,
        3 => hold(record, "permit", false, acquire!(redlock.semaphore("s", 1).acquire())).await,
        4 => hold(record, "shared", true, acquire!(redlock.rw_lock("rw").read())).await,
        _ => hold(record, "shared", false, acquire!(redlock.rw_lock("rw").write())).await,
    }
    Some(())
}

/// Writes so much that the cache replaces all its pages about once a second.
async fn fill(server: &Server) {
    let page = "x".repeat(20_000);
    for number in 0.. {
        let _ = server.try_command(&["SET", &format!("page:{number}"), &page, "EX", "600"]);
        tokio::time::sleep(ms(10)).await;
    }
}

/// Runs until the record `is_done`, and for at least three restart delays.
async fn run(
    policy: &str,
    options: &str,
    is_full_at_first: bool,
    is_done: fn(&Record) -> bool,
) -> Record {
    let server = Server::builder().args(["--maxmemory-policy", policy]).start();
    let used: u64 = server.info("memory", "used_memory").expect("INFO").parse().expect("bytes");
    let limit = (used + 3_000_000).to_string();
    if is_full_at_first {
        evict(&server);
    }
    server.command(&["CONFIG", "SET", "maxmemory", &limit]);

    let url = format!("{}{options}", server.url());
    let clients = join_all((0..CLIENTS).map(|_| client([&url]))).await;
    let record = Mutex::new(Record::default());
    let work = join_all((0..CLIENTS * KINDS).map(async |task| {
        loop {
            take_one(&clients[task % CLIENTS], task / CLIENTS, &record).await;
            tokio::time::sleep(ms(20)).await;
        }
    }));
    let end = async {
        let mut poller = Poller::new(Duration::from_secs(90));
        let has_evicted = || server.info("stats", "evicted_keys").is_some_and(|it| it.len() > 2);
        while poller.elapsed() < 3 * TTL || !has_evicted() || !is_done(&record.lock().unwrap()) {
            assert!(poller.again().await, "{policy}: {} holds", record.lock().unwrap().holds);
        }
    };

    tokio::select! {
        _ = work => unreachable!(),
        () = fill(&server) => unreachable!(),
        () = end => {}
    }
    record.into_inner().unwrap()
}

/// In every other row, the cache fills while locks are held.
async fn assert_safe(policies: &[&str], is_done: fn(&Record) -> bool) {
    for (row, policy) in policies.iter().enumerate() {
        let record = run(policy, "", row % 2 == 0 && policy.starts_with("volatile"), is_done).await;
        assert_eq!((record.overlaps, record.fallen_tokens), (0, 0), "{policy}");
    }
}

#[tokio::test]
async fn a_cache_that_evicts_keys_with_a_ttl_keeps_granting_safely() {
    let policies =
        ["volatile-ttl", "volatile-ttl", "volatile-lru", "volatile-lfu", "volatile-random"];
    assert_safe(&policies, |record| record.holds >= 150).await;
}

/// At this rate it also evicts the marker and the ledger, so few locks may be granted.
#[tokio::test]
async fn a_cache_that_evicts_any_key_is_safe() {
    assert_safe(&["allkeys-lru", "allkeys-lfu", "allkeys-random"], |record| record.holds > 0).await;
}

#[tokio::test]
async fn the_same_work_gets_two_holders_with_eviction_allow() {
    let record = run("volatile-ttl", "?eviction=allow", true, |record| record.overlaps > 0).await;
    assert!(record.overlaps > 0);
}
