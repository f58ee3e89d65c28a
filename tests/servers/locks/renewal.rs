//! Auto-renewed locks on real servers, and the figures that the documents promise for many of them.
//!
//! The full sizes are ignored by default, and run by `make soak`.

use std::time::{Duration, Instant};

use clients::{
    SLACK, SOON, acquired, connected, keys_left, lock_commands, lock_keys, ms, quorum_value, scripts,
};
use futures::FutureExt;
use futures::future::join_all;
use harness::{Proxy, Server, ServerBuilder, ServerSet, eventually};
use redquorum::{LockGuard, Lost, Redlock, ReleaseError, WithLockError};

/// Long enough for a busy machine to extend in time, and short enough for a test of many TTLs.
const TTL: Duration = Duration::from_secs(2);

async fn client(urls: Vec<String>) -> Redlock {
    connected(Redlock::builder().nodes(urls).ttl(TTL)).await
}

async fn acquire_renewed(redlock: &Redlock, key: &str) -> LockGuard {
    redlock.lock(key).keep_alive().await.expect("acquired")
}

/// A quorum has an auto-renewed lock's key at every check, over several TTLs. After the release the key is
/// gone, and no more requests are sent.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_renewed_locks_key_always_exists_on_a_quorum() {
    let cluster = ServerSet::start(3);
    let redlock = client(cluster.urls()).await;
    let guard = acquire_renewed(&redlock, "k").await;
    let owner = quorum_value(&cluster, "k").expect("held");
    let until = Instant::now() + 3 * TTL;
    while Instant::now() < until {
        assert_eq!(quorum_value(&cluster, "k").as_ref(), Some(&owner));
        assert!(guard.is_valid());
        tokio::time::sleep(ms(50)).await;
    }

    guard.release().await.expect("released");

    cluster.no_key("k", SOON).await;
    let before: Vec<_> = cluster.iter().map(scripts).collect();
    tokio::time::sleep(TTL).await;
    assert_eq!(cluster.iter().map(scripts).collect::<Vec<_>>(), before);
}

/// At its deadline `close` releases the auto-renewed locks, and returns only after that.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn close_returns_after_it_has_ended_renewed_locks() {
    let cluster = ServerSet::start(3);
    for round in 0..5 {
        let redlock = client(cluster.urls()).await;
        let keys: Vec<_> = (0..200).map(|key| format!("k{round}:{key}")).collect();
        let guards = join_all(keys.iter().map(|key| acquire_renewed(&redlock, key))).await;
        // Lets the slower node reply, so that no call is open when the client closes.
        tokio::time::sleep(ms(50)).await;

        assert!(!redlock.close(Duration::ZERO).await);

        assert_eq!(guards.iter().filter(|guard| guard.is_valid()).count(), 0);
    }
}

/// After an outage that lost the lock, the same client takes and keeps the same lock again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_lock_can_be_acquired_and_renewed_again() {
    let cluster = ServerSet::start(3);
    let redlock = client(cluster.urls()).await;
    let guard = acquire_renewed(&redlock, "k").await;
    cluster.iter().for_each(Server::stop);
    assert_eq!(guard.lost().await, Lost::Expired);
    drop(guard);
    cluster.iter().for_each(Server::restart);

    let (plain, _) = acquired(&redlock, "k", SOON).await;
    plain.release().await.expect("released");
    let guard = acquire_renewed(&redlock, "k").await;
    for _ in 0..50 {
        assert!(quorum_value(&cluster, "k").is_some() && guard.is_valid());
        tokio::time::sleep(ms(100)).await;
    }
}

/// The next renewal restores the key on one node that lost it. If two lost it, the renewal reports the loss.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn renewal_repairs_an_eviction_or_reports_the_loss() {
    let cluster = ServerSet::start(3);
    let redlock = client(cluster.urls()).await;
    let guard = acquire_renewed(&redlock, "k").await;
    cluster.key_on_all("k", SOON).await;

    cluster[0].command(&["DEL", "k"]);
    eventually(TTL / 3 + SLACK, "healed", || cluster[0].exists("k")).await;
    assert!(guard.is_valid());

    let evicted = Instant::now();
    cluster[0].command(&["DEL", "k"]);
    cluster[1].command(&["SET", "k", "rival"]);
    let lost = guard.lost().await;
    assert!(matches!(lost, Lost::Forgotten), "{lost}");
    assert!(evicted.elapsed() < TTL / 3 + SLACK, "{:?}", evicted.elapsed());
    assert!(matches!(
        guard.release().await,
        Err(ReleaseError::Expired { .. } | ReleaseError::TakenOver { .. })
    ));
    assert_eq!(cluster[1].get("k").as_deref(), Some("rival"));
}

/// Acquires of auto-renewed locks are dropped at random moments, while replies are on the way. None of these
/// locks is renewed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dropped_acquires_are_not_renewed() {
    let cluster = ServerSet::start(3);
    let proxies = cluster.proxies();
    let redlock = client(proxies.iter().map(Proxy::url).collect()).await;
    for proxy in &proxies {
        proxy.replies(harness::Mode::Delay(ms(40)));
    }
    let attempts = (0..200).map(|i| {
        let attempt = redlock.lock(format!("k{i}")).keep_alive().into_future();
        let moment = ms(rand::random_range(0..100));
        tokio::spawn(async move { drop(tokio::time::timeout(moment, attempt).await) })
    });
    for attempt in attempts.collect::<Vec<_>>() {
        attempt.await.expect("no panic");
    }

    eventually(SOON, "no key is left", || keys_left(&cluster) == 0).await;
    tokio::time::sleep(ms(200)).await;
    let before: Vec<_> = cluster.iter().map(lock_commands).collect();
    tokio::time::sleep(2 * TTL).await;
    assert_eq!(cluster.iter().map(lock_commands).collect::<Vec<_>>(), before, "nothing is extended");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_lock_returns_the_work_error_when_no_node_replies() {
    let cluster = ServerSet::start(3);
    let proxies = cluster.proxies();
    let reply = ms(50);
    let urls = proxies.iter().map(Proxy::url);
    let redlock = connected(Redlock::builder().nodes(urls).reply_timeout(reply)).await;
    let mut failed = None;

    let result: Result<Result<(), &str>, WithLockError<_>> = redlock
        .with_lock("k", async |_| {
            proxies.iter().for_each(Proxy::black_hole);
            failed = Some(Instant::now());
            Err("disk full")
        })
        .await;

    assert_eq!(result.expect("the work was done"), Err("disk full"));
    let took = failed.expect("begun").elapsed();
    assert!(took < reply + SLACK, "{took:?}");
}

/// One server in cluster mode, with all slots.
async fn in_cluster_mode() -> ServerSet {
    let cluster = ServerSet::start_with(1, |_| ServerBuilder::default().args(["--cluster-enabled", "yes"]));
    let server = &cluster[0];
    // One by one, since 6.2 takes no range of slots.
    let slots = (0..16_384).map(|slot: u32| slot.to_string());
    server
        .command(&["CLUSTER".to_owned(), "ADDSLOTS".to_owned()].into_iter().chain(slots).collect::<Vec<_>>());
    eventually(SOON, "the slots are served", || server.try_command(&["GET", "k"]).is_ok()).await;
    cluster
}

/// In cluster mode, the queue of some keys would lie in another slot than the key. Such a key is released all the same, also by a
/// client that waited for it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_with_a_brace_are_released_in_cluster_mode() {
    let cluster = in_cluster_mode().await;
    let redlock = client(cluster.urls()).await;
    for key in ["user:{}", "a}b"] {
        let guard = redlock.try_acquire(key).await.expect("free");
        let waiting = tokio::spawn({
            let redlock = redlock.clone();
            async move { redlock.lock(key).wait(SOON).await }
        });
        tokio::time::sleep(Duration::from_millis(100)).await;
        guard.release().await.unwrap_or_else(|error| panic!("{key}: {error:#}"));
        let next = waiting.await.expect("no panic").unwrap_or_else(|error| panic!("{key}: {error:#}"));
        next.release().await.unwrap_or_else(|error| panic!("{key}: {error:#}"));
        eventually(SOON, "no key is left", || keys_left(&cluster) == 0).await;
    }
}

/// A server in cluster mode takes only one slot in a command. The client learns this from INFO or from a refusal, and sends
/// a command for each key. The locks are renewed all the same.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn servers_in_cluster_mode_get_one_command_per_key() {
    let cluster = in_cluster_mode().await;
    let server = &cluster[0];
    for hidden in [false, true] {
        if hidden {
            server.command(&["ACL", "SETUSER", "default", "-info"]);
        }
        let redlock = client(cluster.urls()).await;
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
    server.command(&["ACL", "SETUSER", "me", "resetkeys", "~k*"]);

    assert_eq!(forbidden.lost().await, Lost::Expired);

    tokio::time::sleep(TTL).await;
    assert!(guards.iter().all(LockGuard::is_valid));
}

/// How early holders were notified of their loss, in milliseconds before the end of validity, and how many
/// only after the next holder's grant.
struct Told {
    early: Vec<f64>,
    after_rival: usize,
}

/// The holder of auto-renewed locks can reach no node, while another client reaches all of them.
async fn lose(locks: usize) -> Told {
    let cluster = ServerSet::start(5);
    let proxies = cluster.proxies();
    let redlock = client(proxies.iter().map(Proxy::url).collect()).await;
    let rival = Redlock::builder()
        .nodes(cluster.urls())
        .ttl(TTL)
        .retry_delay(ms(1), ms(20))
        .build()
        .await
        .expect("nodes");
    let mut guards = Vec::new();
    for i in 0..locks {
        guards.push(acquire_renewed(&redlock, &format!("k{i}")).await);
    }
    tokio::time::sleep(TTL).await;
    let watching: Vec<_> = guards
        .iter()
        .map(|guard| {
            let lost = guard.lost();
            tokio::spawn(async move { (lost.await, Instant::now()) })
        })
        .collect();
    // All tasks watch for the loss before it happens.
    tokio::time::sleep(ms(20)).await;

    proxies.iter().for_each(Proxy::black_hole);
    // Earlier replies are read, and no later extension can be confirmed.
    tokio::time::sleep(ms(100)).await;
    let ends: Vec<_> = guards.iter().map(|guard| Instant::now() + guard.remaining()).collect();
    let contended: Vec<_> = (0..locks)
        .step_by(locks.div_ceil(50))
        .map(|i| {
            let rival = rival.clone();
            tokio::spawn(async move {
                let guard = rival.acquire(format!("k{i}")).await.expect("free once it expires");
                (i, Instant::now(), guard)
            })
        })
        .collect();
    let mut told = Vec::new();
    for watch in watching {
        let (reason, moment) = watch.await.expect("no panic");
        assert_eq!(reason, Lost::Expired);
        told.push(moment);
    }
    let mut after_rival = 0;
    for contender in contended {
        let (i, granted, _guard) = contender.await.expect("no panic");
        after_rival += usize::from(told[i] >= granted);
    }
    let early = ends.iter().zip(&told).map(|(end, told)| {
        let early = end.saturating_duration_since(*told).as_secs_f64();
        (early - told.saturating_duration_since(*end).as_secs_f64()) * 1e3
    });
    let mut early: Vec<_> = early.collect();
    early.sort_unstable_by(f64::total_cmp);
    Told { early, after_rival }
}

/// Whether the signals came in time. A share of them may be late, since the machine is busy. But none may ever come after
/// the other client's grant.
fn in_time(Told { early, after_rival }: Told, share: usize) -> bool {
    let locks = early.len();
    // The latest hundredth, and the earliest.
    let (late, soon) = (early[locks / 100], early[locks - 1 - locks / 100]);
    println!(
        "{locks} auto-renewed locks with all nodes out of reach: told {:.2} ms before the end of validity in the median, 99 in 100 not \
         later than {late:.2} ms and not earlier than {soon:.2} ms before it, at worst {:.2} ms; {after_rival} after a rival's \
         grant",
        early[locks / 2],
        early[0]
    );
    assert_eq!(after_rival, 0);
    early[share] >= 0.0 && soon <= 5.0
}

/// By the time another client holds the lock, a holder that is cut off from all nodes sees the loss. How
/// early it is notified is tested under paused time, in `memory/runtime/loss.rs`.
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

/// On an idle machine, 99 % of 1,000 holders are woken before their validity ends.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "full size"]
async fn a_thousand_holders_are_notified_before_expiry() {
    let locks = harness::soak_size::<usize>(1_000).max(200);
    assert!(in_time(lose(locks).await, locks / 100));
}

mod in_memory {
    use super::*;
    use redquorum::testing::{MemoryCluster, MemoryNode};

    /// Keeps locks on five nodes in memory for three TTLs.
    async fn keep(locks: usize, ttl: Duration) {
        let cluster = MemoryCluster::new(5);
        let redlock = cluster.builder().ttl(ttl).build().await.expect("nodes");
        let mut guards = Vec::with_capacity(locks);
        let started = Instant::now();
        for i in 0..locks {
            guards.push(redlock.lock(format!("k{i}")).keep_alive().await.expect("acquired"));
        }
        let taken = started.elapsed();
        tokio::time::sleep(ttl / 2).await;
        let before: Vec<_> = cluster.nodes().iter().map(MemoryNode::executed).collect();
        for _ in 0..3 {
            tokio::time::sleep(ttl).await;
            let lost = guards.iter().filter(|guard| !guard.is_valid()).count();
            assert_eq!(lost, 0, "of {locks} locks");
        }
        let executed = cluster.nodes().iter().zip(before).map(|(node, before)| node.executed() - before);
        let per_ttl = executed.max().unwrap_or_default() as f64 / (3 * locks) as f64;
        println!(
            "{locks} locks taken in {taken:.1?}, none lost in three TTLs of {ttl:?}: {per_ttl:.1} extensions per TTL"
        );
        // The interval is between two ninths and a third of the TTL.
        assert!((3.0..=4.5).contains(&per_ttl), "{per_ttl}");
    }

    /// Keeps thousands of locks, and none is lost.
    #[tokio::test(start_paused = true)]
    async fn thousands_of_locks_are_renewed() {
        keep(harness::repeats(2_500, 20_000), Duration::from_secs(4)).await;
    }

    /// The same in real time, with 100 000 locks and TTLs of 10 s.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "full size"]
    async fn a_hundred_thousand_locks_are_renewed() {
        keep(harness::soak_size(100_000), Duration::from_secs(10)).await;
    }
}
