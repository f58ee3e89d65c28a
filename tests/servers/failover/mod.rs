//! Replicated groups as nodes, on real primaries, replicas, Sentinels and clusters.
//!
//! To cut a server off, these tests withdraw the permissions with which the other servers reach it.
//! They drop no packets.

mod cluster;
mod contender;
mod discovery;
mod jobs;
mod lagging_names;
mod loops;
mod maintenance;
mod mistakes;
mod plain;
mod sentinel;
mod stray_primary;

use std::time::Duration;

use harness::{PREFIX, Server, eventually};
use redquorum::{GroupStatus, Redlock, RedlockBuilder};

/// Short, because each new term waits for it. The restart delay stays on, and is as short.
const TTL: Duration = Duration::from_secs(3);

/// Enough for a failover on a loaded machine.
const TIMEOUT: Duration = Duration::from_secs(90);

fn builder(url: impl Into<String>) -> RedlockBuilder {
    Redlock::builder().node(url.into()).prefix(PREFIX).ttl(TTL).restart_delay(TTL).wait(TIMEOUT)
}

async fn client(url: impl Into<String>) -> Redlock {
    builder(url).build().await.expect("connected")
}

fn confirmed(url: impl AsRef<str>) -> String {
    format!("{}?confirm=1", url.as_ref())
}

fn group_of(redlock: &Redlock) -> GroupStatus {
    redlock.nodes().remove(0).group.expect("a group")
}

fn endpoint(server: &Server) -> String {
    format!("127.0.0.1:{}", server.port())
}

async fn until_primary_is(redlock: &Redlock, server: &Server) {
    let expected = endpoint(server);
    eventually(TIMEOUT, "the client follows", || {
        group_of(redlock).primary.as_deref() == Some(&expected)
    })
    .await;
}

/// Uses each primitive once, and checks that it excludes.
async fn use_every_primitive(redlock: &Redlock) {
    let fenced = redlock.lock("fenced").fenced().await.expect("free");
    let waiter = tokio::spawn(redlock.lock("fenced").fenced().into_future());
    clients::until_waiting(redlock, "fenced", 1).await;
    let token = fenced.fencing_token();
    fenced.release().await.expect("released");
    assert!(waiter.await.expect("no panic").expect("handed over").fencing_token() > token);

    let _both = redlock.lock_all(["a", "b"]).await.expect("free");
    assert!(redlock.try_acquire("b").await.is_err_and(|error| error.is_contention()));

    let semaphore = redlock.semaphore("pool", 2);
    let _permits =
        [semaphore.acquire().await.expect("a permit"), semaphore.acquire().await.expect("another")];
    assert!(semaphore.try_acquire().await.is_err_and(|error| error.is_contention()));

    let lock = redlock.rw_lock("shared");
    let _readers = [lock.read().await.expect("a reader"), lock.read().await.expect("another")];
    assert!(lock.try_write().await.is_err_and(|error| error.is_contention()));

    let job = || redlock.lock("job").once_per("today", TIMEOUT).run(async |_| anyhow::Ok(()));
    assert!(matches!(job().await.expect("ran"), redquorum::Once::Ran { recorded: true, .. }));
    assert_eq!(job().await.expect("skipped"), redquorum::Once::AlreadyDone);

    let election = redlock.election("leader");
    let leadership = election.campaign("me").await.expect("elected");
    assert_eq!(election.leader().await.expect("read").expect("a leader").term, leadership.term());
    let listing = redlock.list("lead*").await.expect("listed");
    let revoked = redlock.revoke("leader", listing.locks[0].value().expect("held")).await;
    assert!(revoked.is_ok(), "{revoked:?}");
}
