//! Set-ups that could give a lock two holders, repeat a job or leak a password, and the healthy
//! ones that look like them.
//!
//! Clients here have the default settings, apart from a short TTL. A case that uses an opt-out
//! names it. Each refusal is followed by the cure that its message gives.

mod advice;
mod common_node;
mod departed_replicas;
mod every_kind;
mod evictions;
mod faulty_set_ifeq;
mod first_day;
mod full_caches;
mod group_delay;
mod healthy;
mod io_threads;
mod job_records;
mod ledger;
mod long_locks;
mod markers;
mod migration_tools;
mod missing_prefix;
mod plain_login;
mod replicas;
mod restored_locks;
mod restored_records;
mod several_servers;
mod test_mode;
mod tombstones;

use std::time::Duration;

use clients::{NEVER, soon};
use harness::{PREFIX, Server};
use redquorum::{AcquireError, BuildError, IntoNode, LockGuard, Redlock, RedlockBuilder};

/// The TTL, and so the restart delay.
const TTL: Duration = Duration::from_secs(2);

fn builder<N: IntoNode>(nodes: impl IntoIterator<Item = N>) -> RedlockBuilder {
    Redlock::builder().nodes(nodes).prefix(PREFIX).ttl(TTL)
}

async fn client<N: IntoNode>(nodes: impl IntoIterator<Item = N>) -> Redlock {
    builder(nodes).build().await.expect("a healthy set-up")
}

/// Takes and releases a lock, within the default wait.
async fn assert_serves(redlock: &Redlock) {
    let guard = redlock.acquire("served").await.expect("a healthy set-up");
    drop(guard);
}

/// Takes and releases a lock, without a restart delay.
async fn assert_serves_at_once(redlock: &Redlock) {
    let guard = redlock.lock("served").wait(TTL / 2).await.expect("no delay");
    drop(guard);
}

/// The rival gets the lock `k` in the end, but not while `guard` is valid.
async fn assert_no_second_holder(guard: &LockGuard, rival: &Redlock) {
    let _second = rival.acquire("k").await.expect("the lock ends");
    assert!(!guard.is_valid(), "two holders");
}

/// The reason for which a client does not start. A lazy one fails its requests for the same reason,
/// whatever their wait.
async fn refusal(builder: RedlockBuilder) -> String {
    let error = builder.clone().build().await.expect_err("an unsafe set-up");
    let BuildError::UnsafeNodes { reason, .. } = error else { panic!("{error:#}") };

    let lazy = builder.wait(NEVER).build_lazy().expect("valid settings");
    let errors = [
        soon(lazy.acquire("k")).await.expect_err("a lock"),
        soon(lazy.lock("k").fenced()).await.expect_err("a fenced lock"),
        soon(lazy.semaphore("s", 2).acquire()).await.expect_err("a permit"),
        soon(lazy.rw_lock("rw").read()).await.expect_err("a read lock"),
    ];
    for error in errors {
        assert!(matches!(error, AcquireError::NoQuorum { .. }), "{error:#}");
        assert!(error.to_string().contains("is refused: "), "{error:#}");
    }
    assert!(!lazy.has_quorum());
    reason
}

/// The address with the option that `advice` tells to add, exactly as it is written there.
#[track_caller]
fn as_advised(url: &str, advice: &str, option: &str) -> String {
    let word = advice.split(' ').find(|word| word.get(1..) == Some(option));
    format!("{url}{}", word.unwrap_or_else(|| panic!("no {option} in: {advice}")))
}

/// Starts a replica of `primary`, and waits until that has `count` of them in sync.
fn add_replica(primary: &Server, count: usize) -> Server {
    let replica = Server::start();
    primary.command(&["CONFIG", "SET", "repl-diskless-sync-delay", "0"]);
    replica.follow(primary);
    primary.until_replicas(count);
    replica
}

#[track_caller]
fn assert_held<G>(result: Result<G, AcquireError>) {
    let error = result.err().expect("two holders");
    assert!(error.is_contention(), "{error:#}");
}

/// Longer than any test, so that nothing expires by itself.
const LONG: Duration = Duration::from_secs(300);

/// A server with a ledger, and two clients that have waited for it.
async fn full_cache() -> (Server, Redlock, Redlock) {
    let server = cache();
    evict(&server);
    let (holder, rival) = (client([server.url()]).await, client([server.url()]).await);
    assert_serves(&holder).await;
    assert_serves(&rival).await;
    (server, holder, rival)
}

/// A client whose locks outlast the test. It writes entries like any other.
async fn long_holder(url: String) -> Redlock {
    Redlock::builder()
        .node(url)
        .prefix(PREFIX)
        .ttl(LONG)
        .without_restart_delay()
        .build()
        .await
        .expect("connected")
}

/// A server that can evict, and has room.
fn cache() -> Server {
    Server::builder().args(["--maxmemory", "1gb", "--maxmemory-policy", "volatile-lru"]).start()
}

/// Makes a [`cache`] evict every key that has a TTL, and then gives it room again.
fn evict(server: &Server) {
    server.command(&["SET", "cached", "page", "EX", "600"]);
    server.command(&["CONFIG", "SET", "maxmemory", "1"]);
    let is_empty = || server.info("keyspace", "db0").is_none_or(|db| db.contains("expires=0"));
    harness::eventually_blocking(clients::SOON, "the keys are evicted", is_empty);
    server.command(&["CONFIG", "SET", "maxmemory", "1gb"]);
}
