//! Multi-key locks.

use std::sync::Arc;

use redquorum::protocol::lock::message::Operation;
use redquorum::testing::MemoryNode;
use redquorum::testing::hooks::Link;
use tokio::sync::Notify;

use super::*;

#[tokio::test(start_paused = true)]
async fn lock_all_takes_one_round_trip_if_all_keys_are_free() {
    let (cluster, [redlock]) = start().await;
    let (guard, took) = timed(redlock.lock_all((0..600).map(|key| (key % 256).to_string()))).await;

    assert_eq!((took, cluster.node(0).executed(), guard.unwrap().keys().len()), (RTT, 256, 256));
}

#[tokio::test(start_paused = true)]
async fn lock_all_gives_each_key_its_own_fencing_token() {
    let redlock = MemoryCluster::new(3).builder().prefix("app:").build().await.unwrap();
    let earlier = redlock.lock("b").fenced().await.unwrap().fencing_token();
    let guard = redlock.lock_all(["b", "a"]).fenced().await.unwrap();

    assert!(guard.fencing_token("a").is_some() && guard.fencing_token("b") > earlier);
    assert_eq!(guard.fencing_token("app:a"), None);
}

#[tokio::test(start_paused = true)]
async fn a_waiting_lock_all_renews_earlier_keys_and_holds_no_later_one() {
    let (cluster, [redlock, other]) = start().await;
    let held = other.lock("b").await.unwrap();
    let waiter =
        waiting(redlock.lock_all(["c", "b", "a"]).wait_forever().without_keep_alive()).await;
    let first = cluster.node(0).holder("a");

    sleep(3 * TTL).await;
    assert_eq!(
        (keys(&cluster), cluster.node(0).holder("a")),
        (vec!["a".into(), "b".into()], first)
    );
    drop(held);
    let guard = waiter.await.unwrap();
    assert!(guard.remaining() > TTL * 88 / 100, "{guard:?}");

    sleep(TTL + RTT).await;
    assert_eq!(keys(&cluster), [""; 0], "the renewal ends with the wait");
}

#[tokio::test(start_paused = true)]
async fn a_key_lost_during_the_wait_is_acquired_again() {
    let (cluster, [redlock, other]) = start().await;
    let held = other.lock("b").await.unwrap();
    let waiter = waiting(redlock.lock_all(["a", "b"])).await;
    cluster.nodes().iter().for_each(|node| node.put("a", b"rival", Some(TTL)));
    sleep(TTL / 2).await;
    drop(held);

    let (guard, took) = timed(waiter).await;
    assert!(took >= TTL / 2, "{took:?}");
    guard.unwrap().release().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn lock_all_in_opposite_orders_does_not_deadlock() {
    let (_cluster, clients) = start::<4>().await;
    let orders = [["a", "b"], ["b", "a"], ["b", "c"], ["c", "a"]];
    let in_use = std::cell::RefCell::new(std::collections::BTreeSet::new());
    let task = async |(redlock, keys): (&Redlock, [&'static str; 2])| {
        for _ in 0..30 {
            let _guard = redlock.lock_all(keys).wait(ms(3_000)).await.unwrap();
            assert!(keys.iter().all(|key| in_use.borrow_mut().insert(*key)));
            sleep(RTT).await;
            in_use.borrow_mut().retain(|key| !keys.contains(key));
        }
    };
    futures::future::join_all(clients.iter().zip(orders).map(task)).await;
}

#[tokio::test(start_paused = true)]
async fn lock_all_sends_a_linear_number_of_requests_as_keys_become_free() {
    let (cluster, [redlock, other]) = start().await;
    let names: Vec<_> = (0..256).map(|key| format!("{key:03}")).collect();
    let held =
        futures::future::try_join_all(names.iter().map(|name| other.lock(name).into_future()));
    let held = held.await.unwrap();
    let before = cluster.node(0).executed();
    let waiter = waiting(redlock.lock_all(&names).wait_forever()).await;

    for guard in held {
        guard.release().await.unwrap();
        sleep(4 * RTT).await;
    }
    let _all = waiter.await.unwrap();
    let commands = cluster.node(0).executed() - before;
    assert!(commands < 20 * 256, "{commands} commands");
}

#[tokio::test(start_paused = true)]
async fn the_wait_for_a_later_key_does_not_cancel_the_work() {
    let ms = Duration::from_millis;
    for busy in (100..=5_000).step_by(100) {
        let redlock = MemoryCluster::new(3).builder().ttl(ms(30_000)).build().await.unwrap();
        let held = redlock.acquire("b").await.unwrap();
        tokio::spawn(async move {
            sleep(ms(busy)).await;
            drop(held);
        });

        let work = async |_: &_| {
            sleep(ms(2_000)).await;
            anyhow::Ok(())
        };
        let result = redlock.lock_all(["a", "b"]).max_hold(ms(5_000)).run(work).await;

        assert!(result.is_ok(), "busy for {busy} ms: {result:?}");
    }
}

/// A request that started over would lose its place in the queue each time.
#[tokio::test(start_paused = true)]
async fn a_request_with_max_hold_gets_a_later_key_that_always_has_waiters() {
    let seconds = Duration::from_secs;
    for (rivals, turn) in [(1, seconds(3)), (2, seconds(2)), (4, seconds(1))] {
        let cluster = MemoryCluster::new(3);
        let connect = async || cluster.builder().ttl(seconds(30)).build().await.unwrap();
        for _ in 0..rivals {
            let rival = connect().await;
            tokio::spawn(async move {
                while rival.with_lock("b", async |_| sleep(turn).await).await.is_ok() {}
            });
        }
        sleep(turn / 10).await;

        let guard = connect().await.lock_all(["a", "b"]).max_hold(seconds(5)).await;

        assert!(guard.is_ok(), "{rivals} rivals: {guard:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn max_hold_counts_from_the_last_key_and_then_frees_all() {
    let seconds = Duration::from_secs;
    for (ttl, max_hold) in [(seconds(30), seconds(5)), (seconds(10), seconds(40))] {
        let cluster = MemoryCluster::new(3);
        let redlock = cluster.builder().ttl(ttl).build().await.unwrap();
        let held = redlock.lock("b").await.unwrap();
        let waiter = waiting(redlock.lock_all(["a", "b"]).max_hold(max_hold)).await;
        sleep(max_hold * 3 / 5).await;
        drop(held);
        let guard = waiter.await.unwrap();

        let (lost, took) = timed(guard.lost()).await;

        assert_eq!(lost, redquorum::Lost::MaxHoldReached);
        assert!(max_hold * 99 / 100 < took && took <= max_hold, "{took:?}");
        sleep(seconds(1)).await;
        assert_eq!(keys(&cluster), [""; 0]);
    }
}

/// Loses the reply to the node's next extension, and refuses connections for `duration`.
async fn cut_off_after_an_extension(node: MemoryNode, duration: Duration) {
    let extended = Arc::new(Notify::new());
    let observed = extended.clone();
    node.set_distance(RTT / 2);
    node.observe(move |operation, _| {
        if matches!(operation, Operation::Extend { .. }) {
            observed.notify_one();
        }
    });

    extended.notified().await;
    node.set_link(Link::Reset);
    sleep(duration).await;
    node.set_link(Link::Open);
}

/// The extension that gives the first key its new limit is executed, but not confirmed.
#[tokio::test(start_paused = true)]
async fn max_hold_frees_the_first_key_although_its_last_extension_fails() {
    let max_hold = ms(4_000);
    // A brief fault costs the work nothing. One that outlasts the old limit ends the lock there.
    for (ttl, fault, held_for, reason) in [
        (TTL, ms(200), max_hold, redquorum::Lost::MaxHoldReached),
        (6 * TTL, ms(200), max_hold, redquorum::Lost::MaxHoldReached),
        (TTL, ms(3_000), max_hold / 2, redquorum::Lost::Expired),
    ] {
        let cluster = MemoryCluster::new(3);
        let connect = async || cluster.builder().ttl(ttl).build().await.unwrap();
        let (redlock, other) = (connect().await, connect().await);
        let held = other.lock("b").await.unwrap();
        let waiter = waiting(redlock.lock_all(["a", "b"]).max_hold(max_hold)).await;
        sleep(max_hold / 2 - 10 * RTT).await;
        for node in cluster.nodes() {
            tokio::spawn(cut_off_after_an_extension(node.clone(), fault));
        }
        sleep(RTT).await;

        let began = Instant::now();
        drop(held);
        let guard = waiter.await.unwrap();
        let lost = guard.lost().await;

        assert_eq!(lost, reason, "{ttl:?}, {fault:?}");
        assert!(began.elapsed().abs_diff(held_for) < ms(200), "{fault:?}: {:?}", began.elapsed());
        tokio::time::sleep_until(began + max_hold + 2 * SECOND).await;
        assert_eq!(keys(&cluster), [""; 0], "{fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn max_hold_also_limits_how_long_a_waiting_request_keeps_an_earlier_key() {
    let max_hold = Duration::from_secs(5);
    let (_cluster, [redlock, other]) = start().await;
    let _held = other.lock("b").await.unwrap();
    let _waiter = waiting(redlock.lock_all(["a", "b"]).max_hold(max_hold).wait_forever()).await;

    let (guard, took) = timed(other.lock("a")).await;

    assert!(guard.is_ok() && took < 3 * max_hold, "after {took:?}: {guard:?}");
}

#[tokio::test(start_paused = true)]
async fn max_hold_costs_free_keys_no_round_trip() {
    let (_cluster, [redlock]) = start().await;

    let (guard, took) = timed(redlock.lock_all(["a", "b"]).max_hold(TTL / 2)).await;

    assert_eq!((guard.is_ok(), took), (true, RTT));
}
