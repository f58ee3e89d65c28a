//! The time for which a holder may act: never longer than a quorum of the nodes keeps its key.

use std::future::IntoFuture;
use std::time::{Duration, Instant};

use clients::{SOON, TTL, acquired, builder, client, connected, ms, quorum_value, scripts, sets};
use harness::{Server, ServerSet, eventually, prefixed};
use redquorum::{AcquireError, ExtendError, InvalidRequest, Lost, ReleaseError};

/// The Q-th largest remaining TTL of a key: how long a quorum keeps it.
fn quorum_life(cluster: &ServerSet, key: &str) -> Duration {
    let mut lives: Vec<_> =
        cluster.iter().map(|server| server.pttl(prefixed(key)).unwrap_or_default()).collect();
    lives.sort_unstable_by(|one, other| other.cmp(one));
    lives[cluster.len() / 2]
}

/// Validity is the TTL less the time since the request was sent, less 1 % and 2 ms, and never
/// outlasts the keys.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn validity_ends_before_the_keys_expire() {
    let cluster = ServerSet::start(3);
    let redlock = client(cluster.urls()).await;
    for (ttl, most) in [(10_000, 9_898), (30_000, 29_698)] {
        let started = Instant::now();
        let guard = redlock.lock("k").ttl(ms(ttl)).await.expect("acquired");
        let remaining = guard.remaining();
        let elapsed = started.elapsed();

        assert!(remaining <= ms(most), "{remaining:?} of {ttl} ms");
        assert!(
            remaining + elapsed >= ms(most),
            "more than the allowance was taken: {remaining:?}, {elapsed:?}"
        );
        for _ in 0..20 {
            let kept = quorum_life(&cluster, "k");
            let remaining = guard.remaining();
            assert!(remaining <= kept, "valid for {remaining:?}, kept for {kept:?}");
            tokio::time::sleep(ms(5)).await;
        }
        guard.release().await.expect("released");
    }
}

/// The drift allowance has the value that was set.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_drift_allowance_is_subtracted_from_the_ttl() {
    let cluster = ServerSet::start(1);
    let redlock = builder(cluster.urls()).drift_ppm(100_000).build().await.expect("nodes");

    let started = Instant::now();
    let guard = redlock.lock("k").ttl(ms(10_000)).await.expect("acquired");

    let remaining = guard.remaining();
    assert!(remaining <= ms(8_998) && remaining + started.elapsed() >= ms(8_998), "{remaining:?}");
}

/// The nodes get exactly the TTL of each acquire and extension, whatever TTLs the client used
/// before.
#[tokio::test]
async fn nodes_get_the_ttl_of_each_request_in_milliseconds() {
    let server = Server::start();
    let redlock = client([server.url()]).await;
    let check = |ttl: Duration, sent: Instant| {
        let left = server.pttl("locks:k").expect("a key");
        assert!(left <= ttl && left + sent.elapsed() + ms(2) >= ttl, "{left:?} of {ttl:?}");
    };

    for ttl in [ms(45_500), ms(25_500)] {
        let sent = Instant::now();
        let mut guard = redlock.lock("k").ttl(ttl).await.expect("acquired");
        check(ttl, sent);
        guard.extend(ttl + ms(9_000)).await.expect("extended");
        assert!(guard.remaining() + sent.elapsed() > ttl + ms(8_000));
        check(ttl + ms(9_000), sent);
        guard.release().await.expect("released");
    }
}

/// An extension never makes a lock shorter, neither in the client nor on the nodes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn extend_never_shortens_the_validity() {
    let cluster = ServerSet::start(3);
    let redlock = client(cluster.urls()).await;
    let mut guard = redlock.try_acquire("k").await.expect("acquired");
    cluster.key_on_all("locks:k", SOON).await;

    guard.extend(ms(1_000)).await.expect("extended");

    assert!(guard.remaining() > TTL / 2, "{:?}", guard.remaining());
    for server in cluster.iter() {
        assert!(server.pttl("locks:k") > Some(TTL / 2), "{:?}", server.pttl("locks:k"));
    }
}

/// If the drift allowance leaves nothing of a TTL, the TTL is refused at once, without an attempt,
/// however long the caller would wait.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_ttl_within_the_drift_allowance_is_refused_before_sending() {
    let cluster = ServerSet::start(3);
    let redlock = client(cluster.urls()).await;
    let before = sets(&cluster[0]);

    let result = tokio::time::timeout(SOON, redlock.lock("k").ttl(ms(2)).wait_forever())
        .await
        .expect("no wait");

    let Err(AcquireError::Invalid(InvalidRequest::TtlWithinDrift { ttl, allowance })) = result
    else {
        panic!("{result:?}");
    };
    assert_eq!((ttl, allowance), (ms(2), Duration::from_micros(2_020)));
    assert_eq!(sets(&cluster[0]), before);
}

/// Validity is checked after the last needed reply was read. So a caller that was paused meanwhile
/// gets no lock, although every node granted it. The grants are undone.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn grants_read_after_expiry_give_no_lock() {
    let cluster = ServerSet::start(3);
    let redlock = connected(builder(cluster.urls()).min_validity(TTL - ms(3_000))).await;
    // On a busy machine the nodes may reply before the first poll is over. Then the test tries
    // again.
    let mut request = loop {
        let mut request = redlock.lock("k").without_waiting().into_future();
        tokio::select! {
            biased;
            result = &mut request => result.expect("held").release().await.expect("released"),
            () = std::future::ready(()) => break request,
        }
    };
    // Other threads receive the nodes' replies. This one reads nothing until it wakes up.
    cluster.key_on_all("locks:k", SOON).await;
    std::thread::sleep(ms(3_000));

    let result = (&mut request).await;

    let Err(AcquireError::TooSlow { remaining, needed, report, .. }) = result else {
        panic!("{result:?}")
    };
    assert!(remaining < needed && needed == TTL - ms(3_000), "{remaining:?} of {needed:?}");
    assert!(report.granted() >= 2, "{report}");
    cluster.no_key("locks:k", SOON).await;
}

/// If one node forgets the key early, the next extension heals it, and no other client gets a
/// quorum meanwhile.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn extending_restores_the_key_on_a_node_that_lost_it() {
    let cluster = ServerSet::start(5);
    let (redlock, rival) = (client(cluster.urls()).await, client(cluster.urls()).await);
    for server in &cluster[3..] {
        server.command(&["SET", "locks:k", "rival", "PX", "60000"]);
    }
    let mut guard = redlock.try_acquire("k").await.expect("three nodes grant");
    for server in &cluster[3..] {
        server.command(&["DEL", "locks:k"]);
    }

    // If the node's reply came after those of the quorum, the extension after the next repairs it.
    let deadline = Instant::now() + SOON;
    while cluster.values("locks:k").iter().any(Option::is_none) {
        assert!(Instant::now() < deadline, "not healed: {:?}", cluster.values("locks:k"));
        guard.extend(TTL).await.expect("three nodes still carry it");
        tokio::time::sleep(ms(20)).await;
    }
    let mine = quorum_value(&cluster, "locks:k");
    assert!(
        cluster.values("locks:k").iter().all(|value| *value == mine),
        "{:?}",
        cluster.values("locks:k")
    );

    cluster[2].command(&["DEL", "locks:k"]);
    let refused = rival.try_acquire("k").await;
    assert!(matches!(refused, Err(AcquireError::Held { .. })), "{refused:?}");
    eventually(SOON, "the rival's vote is undone", || !cluster[2].exists("locks:k")).await;
    assert_eq!(quorum_value(&cluster, "locks:k"), mine);
    guard.release().await.expect("released");
    cluster.no_key("locks:k", SOON).await;
}

/// An extension after the end of validity does not bring the lock back, whether another client held
/// it meanwhile or not.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_expired_lock_is_never_revived() {
    let cluster = ServerSet::start(3);
    let rival = client(cluster.urls()).await;
    for rival_in_the_gap in [false, true] {
        let redlock = client(cluster.urls()).await;
        let mut guard =
            redlock.lock("k").ttl(ms(500)).without_keep_alive().await.expect("acquired");
        tokio::time::sleep(ms(600)).await;
        assert!(!guard.is_valid());
        if rival_in_the_gap {
            let (theirs, _) = acquired(&rival, "k", SOON).await;
            theirs.release().await.expect("released");
        }

        let extended = guard.extend(ms(1_000)).await;

        assert!(matches!(extended, Err(ExtendError::Expired { .. })), "{extended:?}");
        cluster.no_key("locks:k", SOON).await;
        let again = guard.extend(ms(1_000)).await;
        assert!(matches!(again, Err(ExtendError::Expired { .. })), "{again:?}");
        assert!(!guard.is_valid() && guard.remaining().is_zero());
        drop(guard);
        assert!(redlock.close(SOON).await, "the nodes have executed all that it sent");
        cluster.no_key("locks:k", ms(0)).await;
    }
}

/// An extension after the end of validity does not affect the next holder.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_extension_leaves_the_next_holder_alone() {
    let cluster = ServerSet::start(3);
    let (redlock, rival) = (client(cluster.urls()).await, client(cluster.urls()).await);
    let mut guard = redlock.lock("k").ttl(ms(1_000)).without_keep_alive().await.expect("acquired");
    let (theirs, _) = acquired(&rival, "k", SOON).await;
    let value = quorum_value(&cluster, "locks:k");

    let extended = guard.extend(ms(1_000)).await;

    assert!(matches!(extended, Err(ExtendError::Expired { .. })), "{extended:?}");
    drop(guard);
    assert!(redlock.close(SOON).await, "the nodes have executed all that it sent");
    assert_eq!(quorum_value(&cluster, "locks:k"), value);
    assert!(theirs.is_valid());
}

/// The release of a lock that is known to be lost is not repeated. It still sends one release to
/// every node.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn releasing_a_lost_lock_takes_one_round() {
    let cluster = ServerSet::start(3);
    let redlock = client(cluster.urls()).await;
    let guard = redlock.lock("k").ttl(ms(3_000)).without_keep_alive().await.expect("acquired");
    assert_eq!(guard.lost().await, Lost::Expired);
    cluster.no_key("locks:k", SOON).await;
    let before: Vec<_> = cluster.iter().map(scripts).collect();

    let released = guard.release().await;

    assert!(matches!(released, Err(ReleaseError::Expired { .. })), "{released:?}");
    assert!(redlock.close(SOON).await);
    for (server, before) in cluster.iter().zip(before) {
        // A native delete cannot distinguish an absent key from a revoked one, so a script checks
        // that.
        let is_native = server.commandstats_of(["delifeq", "delex"]) != [0, 0];
        assert_eq!(scripts(server) - before, 1 + u64::from(is_native));
    }
}

/// At a release, tasks that watch the lock learn of its end before the nodes do.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_resolves_on_release_and_on_drop() {
    let cluster = ServerSet::start(3);
    let redlock = client(cluster.urls()).await;
    let guard = redlock.try_acquire("k").await.expect("acquired");
    let lost = guard.lost();
    guard.release().await.expect("released");
    assert_eq!(tokio::time::timeout(SOON, lost).await, Ok(Lost::Released));

    let guard = redlock.try_acquire("k").await.expect("acquired");
    let lost = guard.lost();
    drop(guard);
    assert_eq!(tokio::time::timeout(SOON, lost).await, Ok(Lost::Released));
}
