//! Metadata, listing and revocation.

use redquorum::{ListError, Lost, RevokeError};

use super::*;

#[tokio::test(start_paused = true)]
async fn metadata_lasts_as_long_as_its_holder_and_is_shown_escaped() {
    let (_cluster, [redlock]) = start().await;
    let text = "é \"x\"\n\x1b[2J\u{202e}";
    let guard = redlock.lock("k").metadata(text).fenced().await.unwrap();
    sleep(3 * TTL).await;

    let seen = redlock.inspect("k").await.unwrap();
    let info = seen.holder_info().unwrap();
    assert_eq!((&*info.metadata, info.fencing_token), (text, guard.fencing_token()));
    assert!(seen.to_string().contains(r#"(é "x"\n\u{1b}[2J\u{202e})"#), "{seen}");

    guard.release().await.unwrap();
    let _next = redlock.acquire("k").await.unwrap();
    assert_eq!(redlock.inspect("k").await.unwrap().holder_info(), None);
}

#[tokio::test(start_paused = true)]
async fn extra_commands_are_sent_only_for_metadata() {
    let (cluster, [redlock]) = start().await;
    for (request, total) in [(redlock.lock("k"), 2), (redlock.lock("k").metadata("me"), 5)] {
        let (released, took) = timed(async { request.await.unwrap().release().await }).await;
        assert_eq!((released.is_ok(), took, cluster.node(0).executed()), (true, 2 * RTT, total));
    }
}

#[tokio::test(start_paused = true)]
async fn revocation_frees_the_lock_only_after_the_holders_validity() {
    let (_cluster, [a, b]) = start().await;
    for (request, expected) in
        [(a.lock("k").without_keep_alive(), Lost::Expired), (a.lock("k"), Lost::TakenOver)]
    {
        let guard = request.metadata("hung").await.unwrap();
        let value = guard.value().unwrap();
        b.revoke("k", &value).await.unwrap();
        let seen = b.inspect("k").await.unwrap();
        assert!(seen.is_revoked() && seen.holder_info().is_some());
        b.revoke("k", seen.value().unwrap()).await.unwrap();
        let free_in = b.revoke("k", &value).await.unwrap().free_in;
        assert!(free_in >= guard.remaining());

        let (next, took) = timed(b.acquire("k")).await;
        assert!(
            next.is_ok() && !guard.is_valid() && took >= free_in && took < free_in + ms(200),
            "{took:?}"
        );
        assert_eq!(guard.lost().await, expected);
    }
}

/// The other nodes may have missed the revocation or be down. The holder would restore its key once
/// the tombstone expires.
#[tokio::test(start_paused = true)]
async fn one_tombstone_ends_a_renewed_lock() {
    for delay in [Duration::ZERO, 5 * RTT] {
        let (cluster, [redlock]) = start().await;
        let guard = redlock.lock("k").await.unwrap();
        let on_one_node = Redlock::builder().nodes(&cluster.nodes()[..1]).without_restart_delay();
        on_one_node.build().await.unwrap().revoke("k", &guard.value().unwrap()).await.unwrap();
        cluster.node(0).delay(delay);

        let lost = tokio::time::timeout(TTL / 2, guard.lost()).await;

        assert_eq!(lost, Ok(Lost::TakenOver), "with the tombstone {delay:?} away");
    }
}

/// The first tombstone then decides each round, before a quorum has replied.
#[tokio::test(start_paused = true)]
async fn a_revoked_holder_frees_its_lock_while_a_minority_is_down() {
    let (cluster, [holder, other]) = start().await;
    cluster.minority().iter().for_each(|node| node.crash());
    sleep(TTL).await;
    let guard = holder.acquire("k").await.unwrap();
    other.revoke("k", &guard.value().unwrap()).await.unwrap();
    assert_eq!(guard.lost().await, Lost::TakenOver);
    let cause = guard.extension_failure();

    let released = guard.release().await;

    assert!(matches!(released, Err(redquorum::ReleaseError::TakenOver { .. })), "{released:?}");
    other.try_acquire("k").await.expect("free").release().await.unwrap();
    assert_eq!(cause, None, "the nodes that are down did not cause the loss");
}

#[tokio::test(start_paused = true)]
async fn a_refused_revocation_changes_nothing() {
    let (cluster, [redlock]) = start().await;
    let earlier = redlock.acquire("k").await.unwrap().value().unwrap();
    assert!(matches!(redlock.revoke("k", &earlier).await, Err(RevokeError::NotHeld { .. })));
    let mut guard = redlock.acquire("k").await.unwrap();
    assert!(matches!(redlock.revoke("k", &earlier).await, Err(RevokeError::HolderChanged { .. })));

    let _reader = redlock.rw_lock("shared").read().await.unwrap();
    for node in cluster.nodes() {
        node.put("endless", b"data", None);
        node.put("long", &[b'x'; 56], Some(TTL));
    }
    for key in ["shared", "endless", "long"] {
        let seen = redlock.inspect(key).await.unwrap();
        assert!(matches!(
            redlock.revoke(key, seen.value().unwrap()).await,
            Err(RevokeError::NotRevocable { .. })
        ));
        assert_eq!(redlock.inspect(key).await.unwrap().value(), seen.value());
    }
    guard.extend(TTL).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_revocation_that_reaches_only_a_minority_is_unconfirmed() {
    let (cluster, [redlock]) = start().await;
    let guard = redlock.acquire("k").await.unwrap();
    let value = guard.value().unwrap();
    let revoked = tokio::spawn(async move { redlock.revoke("k", &value).await });
    sleep(RTT + RTT / 2).await;
    cluster.majority().iter().for_each(|node| node.crash());
    assert!(matches!(revoked.await.unwrap(), Err(RevokeError::Unconfirmed { .. })));
}

#[tokio::test(start_paused = true)]
async fn listing_needs_a_quorum_and_flags_keys_held_on_a_minority() {
    let (cluster, [redlock]) = start().await;
    let _held = redlock.lock_all(["a1", "a22", "b"]).await.unwrap();
    cluster.majority().iter().for_each(|node| assert!(node.forget("b")));
    cluster.node(0).crash();
    let list = async |pattern, limit| {
        let listing = redlock.list(pattern).limit(limit).await.unwrap();
        let locks: Vec<_> = listing
            .locks
            .iter()
            .map(|lock| format!("{} {}", lock.key(), lock.holder().is_some()))
            .collect();
        (locks.join(", "), listing.truncated)
    };

    assert_eq!(list("*", 3).await, ("a1 true, a22 true, b false".into(), false));
    assert_eq!(list("a?", 3).await, ("a1 true".into(), false));
    assert_eq!(list("*2", 3).await, ("a22 true".into(), false));
    assert_eq!(list("*", 1).await, ("a1 true".into(), true));
    cluster.majority().iter().for_each(|node| node.crash());
    assert!(matches!(redlock.list("*").await, Err(ListError::NoQuorum { .. })));
}

#[tokio::test(start_paused = true)]
async fn a_listing_says_when_too_few_nodes_vote_to_rule_out_a_lock() {
    for (young, crashed, may_miss_locks) in
        [(0, 1, false), (1, 0, false), (1, 1, true), (2, 0, true)]
    {
        let cluster = redquorum::testing::MemoryCluster::new(3);
        cluster.nodes()[young..].iter().for_each(|node| node.set_age(10 * TTL));
        let redlock = cluster.builder().restart_delay(2 * TTL).build().await.unwrap();
        cluster.nodes()[3 - crashed..].iter().for_each(|node| node.crash());

        let listing = redlock.list("*").await.unwrap();
        assert_eq!(
            (listing.may_miss_locks, listing.non_voting.is_some()),
            (may_miss_locks, young > 0)
        );

        sleep(3 * TTL).await;
        let listing = redlock.list("*").await.unwrap();
        assert!(!listing.may_miss_locks && listing.non_voting.is_none(), "{listing:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_partly_acquired_multi_key_lock_is_described_as_waiting() {
    let (_cluster, [redlock, other]) = start().await;
    let last = other.acquire("b").await.unwrap();
    let both = waiting(redlock.lock_all(["a", "b"])).await;
    let info = async || other.inspect("a").await.unwrap().holder_info().cloned();
    assert!(info().await.is_some_and(|info| info.is_waiting));

    drop(last);
    let _both = both.await.unwrap();
    sleep(2 * RTT).await;
    assert_eq!(info().await, None);
}

#[tokio::test(start_paused = true)]
async fn a_waiting_writer_is_listed_for_any_key_name() {
    for (name, gate) in [("k", "{k}"), ("a{b}c", "a{b}c"), ("{k}", "{k}:")] {
        let (cluster, [redlock]) = start().await;
        cluster
            .nodes()
            .iter()
            .for_each(|node| node.put(format!("{gate}:redquorum:gate"), &[b'F'; 32], Some(TTL)));
        let lock = redlock.list("*").await.unwrap().locks.remove(0);
        assert!(*lock.key() == name && lock.is_writer_waiting() && lock.waiting() == 1, "{lock}");
    }
}
