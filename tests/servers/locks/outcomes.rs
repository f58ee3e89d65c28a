//! The results of a release: each has a type, and none harms the next holder.

use std::time::{Duration, Instant};

use clients::{
    NEVER, SOON, acquired, builder, client, connected, count, ms, quorum_value, soon,
    without_timeouts,
};
use harness::{Proxy, Server, ServerSet, eventually, prefixed};
use redquorum::{AcquireError, Health, Outcome, ReleaseError};

const SHORT: Duration = Duration::from_secs(2);

/// Whether a release reports a takeover. The native compare-and-delete of newer servers cannot
/// distinguish that from expiry.
fn is_taken_over(server: &Server, released: &Result<(), ReleaseError>) -> bool {
    match released {
        Err(ReleaseError::TakenOver { .. }) => true,
        Err(ReleaseError::Expired { .. }) => server.version().at_least((8, 4), (9, 0)),
        _ => false,
    }
}

/// A release within validity is confirmed. A second release of the same lock does not compile: it
/// consumes the guard.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_release_in_time_is_confirmed() {
    let cluster = ServerSet::start(3);
    let redlock = client(cluster.urls()).await;
    let guard = redlock.lock("k").await.expect("acquired");

    guard.release().await.expect("released");

    cluster.no_key("locks:k", SOON).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_release_reports_expired() {
    let cluster = ServerSet::start(3);
    let redlock = client(cluster.urls()).await;
    let guard = redlock.lock("k").ttl(SHORT).without_keep_alive().await.expect("acquired");
    cluster.no_key("locks:k", SOON).await;

    let released = guard.release().await;

    let Err(ReleaseError::Expired { key, report }) = &released else { panic!("{released:?}") };
    assert_eq!(
        (key.as_bytes(), count(report, |outcome| *outcome == Outcome::NotOurs) >= 2),
        (&b"locks:k"[..], true),
        "{report}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_release_after_a_takeover_reports_it_and_keeps_the_new_holders_key() {
    let cluster = ServerSet::start(3);
    let (redlock, rival) = (client(cluster.urls()).await, client(cluster.urls()).await);
    let guard = redlock.lock("k").ttl(SHORT).without_keep_alive().await.expect("acquired");
    cluster.no_key("locks:k", SOON).await;
    let (theirs, _) = acquired(&rival, "k", SOON).await;
    cluster.key_on_all("locks:k", SOON).await;
    let values = cluster.values("locks:k");

    let released = guard.release().await;

    assert!(is_taken_over(&cluster[0], &released), "{released:?}");
    assert_eq!(cluster.values("locks:k"), values);
    assert!(theirs.is_valid());
    theirs.release().await.expect("released");
}

/// A holder may release or drop its guard after its TTL. That never shortens the next holder's
/// time.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_release_and_drop_leave_the_next_holder_alone() {
    let cluster = ServerSet::start(5);
    let (redlock, rival) = (client(cluster.urls()).await, client(cluster.urls()).await);
    let (released, dropped) = tokio::join!(
        redlock.lock("released").ttl(SHORT).without_keep_alive(),
        redlock.lock("dropped").ttl(SHORT).without_keep_alive()
    );
    let (released, dropped) = (released.expect("acquired"), dropped.expect("acquired"));
    let mut theirs = Vec::new();
    for key in ["released", "dropped"] {
        // Waits until the key has expired on every node. Otherwise the next holder may get only a
        // quorum of them.
        cluster.no_key(&prefixed(key), SOON).await;
        theirs.push(acquired(&rival, key, SOON).await.0);
        cluster.key_on_all(&prefixed(key), SOON).await;
    }
    let seen = Instant::now();
    let view = || {
        let lives = cluster
            .iter()
            .flat_map(|server| [server.pttl("locks:released"), server.pttl("locks:dropped")]);
        (
            cluster.values("locks:released"),
            cluster.values("locks:dropped"),
            lives.collect::<Vec<_>>(),
        )
    };
    let before = view();

    let outcome = released.release().await;
    drop(dropped);
    tokio::time::sleep(ms(200)).await;

    assert!(is_taken_over(&cluster[0], &outcome), "{outcome:?}");
    let after = view();
    assert_eq!((before.0, before.1), (after.0, after.1));
    let passed = seen.elapsed() + ms(5);
    for (before, after) in before.2.iter().zip(&after.2) {
        let (before, after) = (before.expect("a key"), after.expect("a key"));
        assert!(
            after + passed >= before && after <= before,
            "{before:?} became {after:?} in {passed:?}"
        );
    }
}

/// A failed release leaves nothing behind in the client: the same key is acquired again at once.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failed_release_does_not_block_the_same_client() {
    let cluster = ServerSet::start(3);
    let redlock = client(cluster.urls()).await;
    let late = redlock.lock("k").ttl(SHORT).without_keep_alive().await.expect("acquired");
    cluster.no_key("locks:k", SOON).await;
    let guard = redlock.try_acquire("k").await.expect("free at the first attempt");

    let released = late.release().await;
    assert!(released.is_err(), "{released:?}");
    assert!(guard.is_valid() && quorum_value(&cluster, "locks:k").is_some());
    guard.release().await.expect("released");
}

/// Contention and an outage are different errors. Both can summarise the nodes' replies in one
/// line.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn contention_and_outage_are_different_errors() {
    let cluster = ServerSet::start(3);
    let (redlock, rival) = (client(cluster.urls()).await, client(cluster.urls()).await);
    let guard = redlock.try_acquire("k").await.expect("acquired");

    let contended = rival.try_acquire("k").await.expect_err("held");
    let in_vain = rival.lock("k").wait(ms(200)).await.expect_err("held for long");
    cluster[0].kill9();
    cluster[1].kill9();
    eventually(SOON, "both are missed", || {
        rival.nodes()[..2].iter().all(|node| matches!(node.health, Health::Down(_)))
    })
    .await;
    let outage = rival.try_acquire("other").await.expect_err("two of three are dead");

    assert!(
        matches!(contended, AcquireError::Held { .. }) && contended.is_contention(),
        "{contended:?}"
    );
    let AcquireError::TimedOut { waited, last } = &in_vain else { panic!("{in_vain:?}") };
    assert!(*waited >= ms(200) && matches!(**last, AcquireError::Held { .. }), "{in_vain:?}");
    assert!(in_vain.is_contention());
    assert!(
        matches!(outage, AcquireError::NoQuorum { .. }) && !outage.is_contention(),
        "{outage:?}"
    );
    for error in [&contended, &in_vain, &outage] {
        let (short, long) = (error.to_string(), format!("{error:#}"));
        assert!(!short.contains("127.0.0.1") && short.len() < 100, "{short}");
        assert!(
            !long.contains('\n') && long.starts_with(&short) && long.contains("2 needed"),
            "{long}"
        );
        for server in cluster.iter() {
            assert!(long.contains(&format!("127.0.0.1:{}", server.port())), "{long}");
        }
    }
    drop(guard);
}

/// If most nodes do not reply, a release is unconfirmed after one reply timeout. Its cleanup
/// completes once they do.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_release_without_a_quorum_of_replies_is_unconfirmed() {
    let cluster = ServerSet::start(3);
    let redlock = connected(builder(cluster.urls()).reply_timeout(SOON / 4)).await;
    let guard = redlock.try_acquire("k").await.expect("acquired");
    cluster.key_on_all("locks:k", SOON).await;
    cluster[0].freeze();
    cluster[1].freeze();

    let released = soon(guard.release()).await;

    let Err(ReleaseError::Unconfirmed { report, .. }) = &released else { panic!("{released:?}") };
    assert_eq!(report.granted(), 1, "{report}");
    cluster[0].thaw();
    cluster[1].thaw();
    cluster.no_key("locks:k", SOON).await;
    eventually(SOON, "no outcome is open", || redlock.pending_cleanups() == 0).await;
}

/// `close` waits for guards and pending requests, leaves no key or connection, and returns whether
/// all cleanups completed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn close_waits_for_guards_and_pending_requests() {
    let cluster = ServerSet::start(3);
    let proxies = cluster.proxies();
    let redlock = client(proxies.iter().map(Proxy::url)).await;
    let guard = redlock.try_acquire("k").await.expect("acquired");
    let mut closing = std::pin::pin!(redlock.close(NEVER));
    tokio::time::timeout(ms(200), &mut closing).await.expect_err("a guard is held");
    guard.release().await.expect("released");

    assert!(soon(closing).await);
    cluster.no_key("locks:k", ms(0)).await;
    let gone = || cluster.iter().all(|server| server.connected_clients() == 0);
    eventually(SOON, "no connection is left", gone).await;
    let closed = redlock.try_acquire("k").await;
    assert!(matches!(closed, Err(AcquireError::Closed)), "{closed:?}");
}

/// If a node with an outstanding reply stays silent, `close` returns false at its deadline.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn close_ends_at_its_deadline() {
    let cluster = ServerSet::start(3);
    let redlock = connected(without_timeouts(cluster.urls())).await;
    cluster[2].freeze();
    drop(redlock.try_acquire("k").await.expect("two nodes grant"));

    assert!(!soon(redlock.close(ms(300))).await);

    cluster[2].thaw();
    // Commands that were sent before the end are executed. The release was sent on the same
    // connection as the set.
    cluster.no_key("locks:k", SOON).await;
    eventually(SOON, "no connection is left", || {
        cluster.iter().all(|server: &Server| server.connected_clients() == 0)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_release_is_confirmed_although_its_connections_close() {
    // The connections close before the nodes get the release, or before the client gets their
    // replies.
    for lose in [Proxy::requests, Proxy::replies] {
        let cluster = ServerSet::start(3);
        let proxies = cluster.proxies();
        let redlock = clients::client(proxies.iter().map(Proxy::url)).await;
        let guard = clients::held_on_all(&redlock, "k").await;
        proxies.iter().for_each(|proxy| lose(proxy, harness::Mode::Drop));

        let dropped = |proxy: &Proxy| {
            let harness::Traffic { requests, replies, .. } = proxy.traffic();
            requests.received + replies.received > requests.forwarded + replies.forwarded
        };
        let close = async {
            eventually(SOON, "each release or its reply is lost", || proxies.iter().all(dropped))
                .await;
            for proxy in &proxies {
                proxy.pass();
                proxy.reset();
            }
        };
        tokio::join!(guard.release(), close).0.expect("released");
        assert_eq!(quorum_value(&cluster, "locks:k"), None);
    }
}
