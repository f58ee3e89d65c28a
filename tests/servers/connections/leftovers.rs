//! Cleanup of the keys that a node sets when it resumes after a long pause.

use std::time::{Duration, Instant};

use clients::{NEVER, SOON, acquired, builder, client, connected, lock_keys, ms, sets, soon};
use harness::{ServerSet, eventually, prefixed};
use redquorum::{LockGuard, Redlock};

/// Long enough for a cleanup to come before the expiry of a leftover key.
const TTL: Duration = Duration::from_secs(5);

/// Longer than a pending cleanup would last if it counted from the set, or from the last extension
/// sent to the node.
const HELD: Duration = Duration::from_millis(10_500);

async fn extended_by_hand(guard: &mut LockGuard) {
    let started = Instant::now();
    while started.elapsed() < HELD {
        // On a busy machine a reply may come late. The next extension follows long before the lock
        // ends.
        let _ = guard.extend(TTL).await;
        assert!(guard.is_valid(), "two of three nodes are well");
        tokio::time::sleep(ms(500)).await;
    }
}

/// Takes a lock, holds it for long, and ends it in one of the ways in which a lock ends. A release
/// may be confirmed late.
async fn life(kind: &str, redlock: Redlock, other: Redlock, key: String) {
    let request = redlock.lock(&key).ttl(TTL);
    match kind {
        "released" => {
            let guard = request.await.expect("free");
            tokio::time::sleep(HELD).await;
            let _ = guard.release().await;
        }
        "dropped" => {
            let guard = request.await.expect("free");
            tokio::time::sleep(HELD).await;
            drop(guard);
        }
        "by hand" => {
            let mut guard = request.await.expect("free");
            extended_by_hand(&mut guard).await;
            let _ = guard.release().await;
        }
        "limited" => {
            let guard = request.max_hold(HELD).await.expect("free");
            guard.lost().await;
        }
        "resumed" => {
            let parts = request.await.expect("free").into_parts().await.expect("held");
            assert!(!parts.is_portable(), "a reply is outstanding");
            let mut guard = other.resume(parts).ttl(TTL).await.expect("resumed");
            extended_by_hand(&mut guard).await;
            let _ = guard.release().await;
        }
        _ => unreachable!("no such kind"),
    }
}

/// A set that a frozen node executes when it resumes is deleted, however long the lock was held and
/// however it ended. The lock can then be acquired with another node down.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_set_executed_after_a_node_unfreezes_is_cleaned_up() {
    let each: usize = harness::repeats(3, 50);
    const KINDS: [&str; 5] = ["released", "dropped", "by hand", "limited", "resumed"];
    let cluster = ServerSet::start(3);
    let client = || connected(builder(cluster.urls()).ttl(TTL).reply_timeout(TTL / 5));
    let (redlock, other) = (client().await, client().await);
    let keys: Vec<_> = KINDS
        .iter()
        .flat_map(|kind| (0..each).map(move |number| (*kind, format!("{kind} {number}"))))
        .collect();
    let before = sets(&cluster[0]);
    cluster[0].freeze();
    let lives: Vec<_> = keys
        .iter()
        .map(|(kind, key)| tokio::spawn(life(kind, redlock.clone(), other.clone(), key.clone())))
        .collect();
    for life in lives {
        life.await.expect("no panic");
    }
    // By now a pending cleanup that counted from the release would have expired too.
    tokio::time::sleep(TTL + ms(1_500)).await;

    cluster[0].thaw();

    eventually(SOON, "the sets are executed", || sets(&cluster[0]) >= before + keys.len() as u64)
        .await;
    // Unlike `KEYS`, `EXISTS` makes the server count a key that has expired.
    eventually(SOON, "no key is left", || {
        keys.iter().all(|(_, key)| !cluster[0].exists(&prefixed(key)))
    })
    .await;
    assert_eq!(
        cluster[0].info("stats", "expired_keys").as_deref(),
        Some("0"),
        "keys were left to their TTL"
    );
    // No cleanup is pending for longer than a TTL after the node resumed.
    eventually(TTL + SOON, "no cleanup is pending", || {
        redlock.pending_cleanups() + other.pending_cleanups() == 0
    })
    .await;
    cluster[1].kill9();
    for (_, key) in &keys {
        acquired(&redlock, key, SOON).await.0.release().await.expect("released");
    }
}

/// Acquires and releases a lock while n1 is frozen, which leaves its set without a reply.
async fn leave_a_set_unanswered(cluster: &ServerSet, redlock: &Redlock, ttl: Duration) {
    // The lock that checked the nodes' votes has a longer TTL, so its release must be answered
    // first. A server writes replies at the end of each turn of its event loop, so one more command
    // shows that it has.
    eventually(SOON, "n1 has no lock", || lock_keys(&cluster[0]).is_empty()).await;
    cluster[0].command(&["PING"]);
    eventually(SOON, "no cleanup is pending", || redlock.pending_cleanups() == 0).await;
    cluster[0].freeze();
    redlock
        .lock("ghost")
        .ttl(ttl)
        .await
        .expect("two of three nodes are well")
        .release()
        .await
        .expect("released");
    // The cleanup becomes pending once the client has abandoned the connection.
    eventually(2 * SOON, "the outcome is open", || redlock.pending_cleanups() > 0).await;
}

/// Once a node confirms that the earlier connection is closed, one reply completes the pending
/// cleanup, whatever the key's TTL.
#[tokio::test]
async fn one_reply_completes_a_cleanup_once_the_old_connection_is_closed() {
    let cluster = ServerSet::start(3);
    let redlock = client(cluster.urls()).await;
    leave_a_set_unanswered(&cluster, &redlock, Duration::from_secs(60)).await;

    cluster[0].thaw();

    eventually(SOON, "no cleanup is pending", || redlock.pending_cleanups() == 0).await;
    assert_eq!(lock_keys(&cluster[0]), Vec::<String>::new());
    assert!(soon(redlock.close(NEVER)).await);
}

/// `close` waits for a dead or silent node only until its key must have expired.
#[tokio::test]
async fn closing_does_not_wait_for_a_node_that_is_gone() {
    for is_killed in [true, false] {
        let cluster = ServerSet::start(3);
        let redlock = client(cluster.urls()).await;
        leave_a_set_unanswered(&cluster, &redlock, TTL).await;
        if is_killed {
            cluster[0].kill9();
        }
        let settled = tokio::time::timeout(TTL + SOON, redlock.close(NEVER)).await.expect("closed");
        assert!(!settled, "the key may come back with the process, or yet be made by it");
    }
}
