//! Multi-key locks.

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
    let held = other.lock("b").keep_alive().await.unwrap();
    let waiter = waiting(redlock.lock_all(["c", "b", "a"]).wait_forever()).await;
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
    let held = other.lock("b").keep_alive().await.unwrap();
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
    let held = futures::future::try_join_all(
        names.iter().map(|name| other.lock(name).keep_alive().into_future()),
    );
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

/// `max_hold` counts from the first key, so a request that has used up half of it starts over.
#[tokio::test(start_paused = true)]
async fn the_wait_for_a_later_key_leaves_the_work_its_share_of_max_hold() {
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
