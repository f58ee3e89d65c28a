//! Auto-renewed locks on real servers.

use std::time::{Duration, Instant};

use clients::{SOON, connected, keys_left, lock_keys, ms, quorum_value, scripts};
use futures::FutureExt;
use futures::future::join_all;
use harness::{PREFIX, Proxy, ServerBuilder, ServerSet, eventually};
use redquorum::{LockGuard, Lost, Redlock, ReleaseError};

/// Long enough for a busy machine to extend in time, and short enough for a test of many TTLs.
const TTL: Duration = Duration::from_secs(4);

async fn client(urls: Vec<String>) -> Redlock {
    connected(Redlock::builder().nodes(urls).prefix(PREFIX).ttl(TTL)).await
}

async fn acquire_renewed(redlock: &Redlock, key: &str) -> LockGuard {
    redlock.lock(key).await.expect("acquired")
}

/// A quorum has an auto-renewed lock's key at every check, over several TTLs. After the release the
/// key is gone, and no more requests are sent.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_renewed_locks_key_always_exists_on_a_quorum() {
    let cluster = ServerSet::start(3);
    let redlock = client(cluster.urls()).await;
    let guard = acquire_renewed(&redlock, "k").await;
    let owner = quorum_value(&cluster, "locks:k").expect("held");
    let until = Instant::now() + 2 * TTL;
    while Instant::now() < until {
        assert_eq!(quorum_value(&cluster, "locks:k").as_ref(), Some(&owner));
        assert!(guard.is_valid());
        tokio::time::sleep(ms(50)).await;
    }

    guard.release().await.expect("released");

    cluster.no_key("locks:k", SOON).await;
    let before: Vec<_> = cluster.iter().map(scripts).collect();
    tokio::time::sleep(TTL).await;
    assert_eq!(cluster.iter().map(scripts).collect::<Vec<_>>(), before);
}

/// At its deadline `close` releases the auto-renewed locks, and returns only after that.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn close_returns_after_it_has_ended_renewed_locks() {
    let cluster = ServerSet::start(3);
    for round in 0..5 {
        let redlock = clients::client(cluster.urls()).await;
        let keys: Vec<_> = (0..200).map(|key| format!("k{round}:{key}")).collect();
        let guards = join_all(keys.iter().map(|key| acquire_renewed(&redlock, key))).await;
        // Lets the slower node reply, so that no call is open when the client closes.
        let has_all_replies = |guard: &LockGuard| {
            clients::count(&guard.report(), |outcome| *outcome == redquorum::Outcome::Pending) == 0
        };
        eventually(SOON, "each node has replied", || guards.iter().all(has_all_replies)).await;

        assert!(!redlock.close(Duration::ZERO).await);

        assert_eq!(guards.iter().filter(|guard| guard.is_valid()).count(), 0);
    }
}

/// The next renewal restores the key on one node that lost it. If two lost it, the renewal reports
/// the loss.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn renewal_repairs_an_eviction_or_reports_the_loss() {
    let cluster = ServerSet::start(3);
    let redlock = client(cluster.urls()).await;
    let guard = acquire_renewed(&redlock, "k").await;
    cluster.key_on_all("locks:k", SOON).await;

    cluster[0].command(&["DEL", "locks:k"]);
    eventually(SOON, "healed", || cluster[0].exists("locks:k")).await;
    assert!(guard.is_valid());

    // In the other order, a renewal in between would restore the key.
    cluster[1].command(&["SET", "locks:k", "rival"]);
    cluster[0].command(&["DEL", "locks:k"]);
    let lost = guard.lost().await;
    assert!(matches!(lost, Lost::Forgotten), "{lost}");
    assert!(matches!(
        guard.release().await,
        Err(ReleaseError::Expired { .. } | ReleaseError::TakenOver { .. })
    ));
    assert_eq!(cluster[1].get("locks:k").as_deref(), Some("rival"));
}

/// Acquires of auto-renewed locks are dropped at random moments, while replies are on the way. None
/// of these locks is renewed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dropped_acquires_are_not_renewed() {
    let cluster = ServerSet::start(3);
    let proxies = cluster.proxies();
    let redlock = client(proxies.iter().map(Proxy::url).collect()).await;
    for proxy in &proxies {
        proxy.replies(harness::Mode::Delay(ms(40)));
    }
    let attempts = (0..200).map(|i| {
        let attempt = redlock.lock(format!("k{i}")).into_future();
        let moment = ms(rand::random_range(0..100));
        tokio::spawn(async move { drop(tokio::time::timeout(moment, attempt).await) })
    });
    for attempt in attempts.collect::<Vec<_>>() {
        attempt.await.expect("no panic");
    }

    // A key that is renewed would outlast this.
    tokio::time::sleep(TTL).await;
    eventually(SOON, "no key is left", || keys_left(&cluster) == 0).await;
    assert!(redlock.close(SOON).await, "no lock is held");
}

/// One server in cluster mode, with all slots.
async fn in_cluster_mode() -> ServerSet {
    let cluster =
        ServerSet::start_with(1, |_| ServerBuilder::default().args(["--cluster-enabled", "yes"]));
    let server = &cluster[0];
    // One by one, since 6.2 takes no range of slots.
    let slots = (0..16_384).map(|slot: u32| slot.to_string());
    server.command(
        &["CLUSTER".to_owned(), "ADDSLOTS".to_owned()].into_iter().chain(slots).collect::<Vec<_>>(),
    );
    eventually(SOON, "the slots are served", || server.try_command(&["GET", "locks:k"]).is_ok())
        .await;
    cluster
}

/// In cluster mode, the queue of some keys would lie in another slot than the key. Such a key is
/// released all the same, also by a client that waited for it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_with_a_brace_are_released_in_cluster_mode() {
    let cluster = in_cluster_mode().await;
    let redlock = client(cluster.urls()).await;
    for key in ["user:{}", "a}b"] {
        let guard = redlock.try_acquire(key).await.expect("free");
        // Its request may be refused for its slots, which the server counts only as an error.
        let requests = || {
            (clients::lock_commands(&cluster[0]), cluster[0].info("stats", "total_error_replies"))
        };
        let before = requests();
        let waiting = tokio::spawn({
            let redlock = redlock.clone();
            async move { redlock.lock(key).wait(SOON).await }
        });
        eventually(SOON, "the waiter has asked", || requests() != before).await;
        guard.release().await.unwrap_or_else(|error| panic!("{key}: {error:#}"));
        let next =
            waiting.await.expect("no panic").unwrap_or_else(|error| panic!("{key}: {error:#}"));
        next.release().await.unwrap_or_else(|error| panic!("{key}: {error:#}"));
        eventually(SOON, "no key is left", || keys_left(&cluster) == 0).await;
    }
}

/// A server in cluster mode takes only one slot in a command. The client learns this from INFO or
/// from a refusal, and sends a command for each key. The locks are renewed all the same.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn servers_in_cluster_mode_get_one_command_per_key() {
    let cluster = in_cluster_mode().await;
    let server = &cluster[0];
    for hidden in [false, true] {
        if hidden {
            server.command(&["ACL", "SETUSER", "default", "-info"]);
        }
        let redlock = client(vec![server.url() + if hidden { "?confirm=0" } else { "" }]).await;
        let mut guards = Vec::new();
        for i in 0..40 {
            guards.push(acquire_renewed(&redlock, &format!("k{i}")).await);
        }

        tokio::time::sleep(2 * TTL).await;

        assert!(guards.iter().all(LockGuard::is_valid), "hidden: {hidden}");
        assert_eq!(lock_keys(server).len(), guards.len());
        drop(guards);
        eventually(SOON, "no key is left", || keys_left(&cluster) == 0).await;
    }
}

/// If the user may no longer touch one key, the extensions of the others still work.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forbidden_key_does_not_affect_other_renewals() {
    let cluster = ServerSet::start(1);
    let server = &cluster[0];
    server.command(&["ACL", "SETUSER", "me", "on", ">pw", "+@all", "~*", "&*"]);
    let redlock = client(vec![server.url_with(Some("me"), Some("pw"), 0)]).await;
    let mut guards = Vec::new();
    for i in 0..40 {
        guards.push(acquire_renewed(&redlock, &format!("k{i}")).await);
    }
    let forbidden = acquire_renewed(&redlock, "forbidden").await;
    server.command(&["ACL", "SETUSER", "me", "resetkeys", "~locks:k*"]);

    assert_eq!(forbidden.lost().await, Lost::Expired);

    tokio::time::sleep(TTL).await;
    assert!(guards.iter().all(LockGuard::is_valid));
}

/// By the time another client holds the lock, a holder that is cut off from all nodes sees the
/// loss. How early it is notified is tested under paused time, in `memory/runtime/loss.rs`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn holders_see_the_loss_before_the_next_grant() {
    let cluster = ServerSet::start(5);
    let proxies = cluster.proxies();
    let redlock = client(proxies.iter().map(Proxy::url).collect()).await;
    let rival = clients::client(cluster.urls()).await;
    let keys: Vec<_> = (0..50).map(|i| format!("k{i}")).collect();
    let guards = join_all(keys.iter().map(|key| acquire_renewed(&redlock, key))).await;
    tokio::time::sleep(TTL).await;
    assert!(guards.iter().all(LockGuard::is_valid));

    proxies.iter().for_each(Proxy::black_hole);

    let take_over = async |(key, guard): (&String, &LockGuard)| {
        let mut lost = Box::pin(tokio::task::unconstrained(guard.lost()));
        assert_eq!(lost.as_mut().now_or_never(), None);
        let _next = rival.acquire(key).await.expect("free once it expires");
        assert_eq!(lost.now_or_never(), Some(Lost::Expired));
        assert!(!guard.is_valid());
    };
    join_all(keys.iter().zip(&guards).map(take_over)).await;
}
