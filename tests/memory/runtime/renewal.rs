//! Auto-renewed locks are held across TTLs, their loss is reported in time, and no request is sent
//! for them once they are over.

use std::time::Duration;

use redquorum::testing::{MemoryCluster, MemoryNode};
use redquorum::{
    AcquireError, BuildError, ExtendError, InvalidRequest, LockGuard, Lost, Redlock, ReleaseError,
};
use tokio::time::{Instant, sleep};

use super::support::{
    KEY, TTL, WEATHERS, Weather, cancelled_after, client, heal, holders, nothing_is_left,
    spawn_close, start, start_with_ttl,
};

const TICK: Duration = Duration::from_millis(1);

/// After this time no cleanup is pending for a lock with the default TTL, even after a connection
/// was abandoned.
const SETTLED: Duration = Duration::from_secs(15);

async fn acquire_renewed(redlock: &Redlock) -> LockGuard {
    redlock.lock(KEY).await.unwrap()
}

/// The renewal task learns of new locks late, and several at once. The first lock here must not set
/// the time for the second.
#[tokio::test(start_paused = true)]
async fn a_very_short_lock_is_renewed_in_time_beside_a_long_one() {
    let redlock = MemoryCluster::new(3).builder().build().await.unwrap();
    let _long = acquire_renewed(&redlock).await;
    let short = redlock.lock("short").ttl(60 * TICK).await.unwrap();

    sleep(1_000 * TICK).await;

    assert!(short.is_valid());
}

#[tokio::test(start_paused = true)]
async fn a_report_shows_when_a_late_grant_arrived() {
    let cluster = MemoryCluster::new(3);
    let redlock = cluster.builder().build().await.unwrap();
    cluster.node(2).delay(20 * TICK);
    let guard = acquire_renewed(&redlock).await;

    sleep(1_000 * TICK).await;

    assert_eq!(guard.report().nodes()[2].elapsed, 20 * TICK);
}

/// The near node's denial fails each renewal long before the distant node's reply, without which
/// the holder may not heal.
#[tokio::test(start_paused = true)]
async fn a_lock_on_a_bare_quorum_survives_although_its_last_key_is_on_a_distant_node() {
    for round_trip in [100, 300, 600, 900].map(Duration::from_millis) {
        let cluster = MemoryCluster::new(3);
        let guard = acquire_renewed(&cluster.builder().build().await.unwrap()).await;
        sleep(TICK).await;
        assert!(cluster.node(0).forget(KEY));
        cluster.node(1).crash();
        cluster.node(2).delay(round_trip);

        sleep(SETTLED).await;

        assert!(guard.is_valid(), "at {round_trip:?}: {}", guard.report());
    }
}

/// A manual extension returns its own result, not that of a renewal that is in flight. So whenever
/// it succeeds, the guard has the requested validity.
#[tokio::test(start_paused = true)]
async fn a_manual_extension_grants_the_requested_validity() {
    for millis in 100..400 {
        let cluster = MemoryCluster::new(3);
        let redlock = cluster.builder().ttl(TTL).max_ttl(20 * TTL).build().await.unwrap();
        let mut guard = acquire_renewed(&redlock).await;
        cluster.nodes().iter().for_each(|node| node.delay(Duration::from_millis(10)));
        sleep(Duration::from_millis(millis)).await;

        guard.extend(20 * TTL).await.unwrap();

        assert!(guard.remaining() > 10 * TTL, "asked after {millis} ms: {:?}", guard.remaining());
        guard.release().await.unwrap();
    }
}

/// Repeated manual extensions to less than the TTL do not stop the lock's auto-renewal.
#[tokio::test(start_paused = true)]
async fn short_manual_extensions_do_not_stop_renewal() {
    let (_cluster, [redlock]) = start_with_ttl(3).await;
    let mut guard = acquire_renewed(&redlock).await;
    for step in 0..50 {
        sleep(TTL / 5).await;
        let extended = guard.extend(TTL / 10).await;
        assert!(
            extended.is_ok() && guard.remaining() > TTL / 4,
            "step {step}: {extended:?}, {guard:?}"
        );
    }
}

fn executed(cluster: &MemoryCluster) -> Vec<u64> {
    cluster.nodes().iter().map(MemoryNode::executed).collect()
}

/// For three TTLs, nothing is sent to any node.
async fn nothing_is_sent(cluster: &MemoryCluster, what: &str) {
    // Requests that were sent before are executed first.
    sleep(TICK).await;
    let before = executed(cluster);
    sleep(3 * TTL).await;
    assert_eq!(executed(cluster), before, "{what}");
}

/// An auto-renewed lock is held across any number of TTLs, on a quorum at every moment; a plain one
/// is not.
#[tokio::test(start_paused = true)]
async fn a_renewed_lock_is_held_across_many_ttls() {
    let (cluster, [redlock]) = start_with_ttl(3).await;
    let guard = acquire_renewed(&redlock).await;
    let plain = redlock.lock("plain").without_keep_alive().await.unwrap();

    for _ in 0..300 {
        sleep(TTL / 10).await;
        assert!(guard.is_valid() && holders(&cluster) >= 2);
        assert!(guard.remaining() > TTL / 2, "{:?}", guard.remaining());
        assert!(guard.remaining() <= cluster.node(0).remaining(KEY).unwrap());
    }

    assert!(!plain.is_valid());
    assert!(guard.report().granted() >= 2, "{}", guard.report());
    guard.release().await.unwrap();
    nothing_is_left(&cluster, &redlock, "released").await;
    nothing_is_sent(&cluster, "released").await;
}

/// An extension that fails is tried again within the validity, so the lock survives an outage of
/// half a TTL.
#[tokio::test(start_paused = true)]
async fn a_renewed_lock_survives_an_outage_shorter_than_its_validity() {
    for fault in [MemoryNode::hang, MemoryNode::lose_replies, MemoryNode::crash] {
        let (cluster, [redlock]) = start_with_ttl(5).await;
        let guard = acquire_renewed(&redlock).await;
        for outage in 0..20 {
            sleep(TTL + outage * TTL / 37).await;
            cluster.nodes()[..4].iter().for_each(fault);
            sleep(TTL / 2).await;
            heal(&cluster);
        }
        sleep(TTL).await;
        assert!(guard.is_valid());
    }
}

/// Invariant (rule 8): with all nodes hung, the loss is reported by the end of the last confirmed
/// validity, and at most 5 ms before it.
#[tokio::test(start_paused = true)]
async fn loss_is_reported_no_later_than_the_last_confirmed_expiry() {
    for moment in (0..1_000).step_by(37) {
        let (cluster, [redlock]) = start_with_ttl(3).await;
        let guard = acquire_renewed(&redlock).await;
        let lost = tokio::spawn(guard.lost());
        sleep(TTL + Duration::from_millis(moment)).await;
        cluster.nodes().iter().for_each(MemoryNode::hang);
        let (hung, remaining) = (Instant::now(), guard.remaining());

        assert_eq!(lost.await.unwrap(), Lost::Expired);

        let told = hung.elapsed();
        assert!(
            told <= remaining && told + Duration::from_millis(5) >= remaining,
            "{told:?} of {remaining:?}, hung at {moment} ms"
        );
        sleep(5 * TICK).await;
        assert!(!guard.is_valid());
        drop(guard);
        nothing_is_left(&cluster, &redlock, "after the loss").await;
    }
}

/// If a majority lacks the holder's value, the next renewal reports the loss and its reason. The
/// release deletes the remaining keys, and does not touch another client's.
#[tokio::test(start_paused = true)]
async fn a_key_missing_or_replaced_on_a_majority_is_a_loss_at_the_next_renewal() {
    for (rival, reason) in [(false, Lost::Forgotten), (true, Lost::TakenOver)] {
        let (cluster, [redlock]) = start_with_ttl(3).await;
        let guard = acquire_renewed(&redlock).await;
        sleep(2 * TTL).await;
        let changed = Instant::now();
        for node in &cluster.nodes()[..2] {
            node.forget(KEY);
            if rival {
                node.put(KEY, b"rival", None);
            }
        }

        assert_eq!(guard.lost().await, reason);

        assert!(changed.elapsed() <= TTL / 3 + TICK, "{:?}", changed.elapsed());
        assert!(!guard.is_valid());
        sleep(TICK).await;
        assert!(cluster.node(2).holder(KEY).is_some());
        nothing_is_sent(&cluster, "lost").await;
        // Which of the two errors is returned depends on which replies arrive first.
        let released = guard.release().await;
        assert!(matches!(
            released,
            Err(ReleaseError::TakenOver { .. } | ReleaseError::Expired { .. })
        ));
        assert_eq!(cluster.node(0).holder(KEY).is_some(), rival);
    }
}

/// An extension that cannot be confirmed waits for the reply that decides between healing and a
/// loss.
#[tokio::test(start_paused = true)]
async fn the_last_reply_to_an_extension_can_prove_a_loss() {
    let (cluster, [redlock]) = start_with_ttl(3).await;
    let mut guard = redlock.acquire(KEY).await.unwrap();
    cluster.node(0).crash();
    cluster.node(2).delay(Duration::from_millis(5));
    sleep(TICK).await;
    cluster.node(1).forget(KEY);
    cluster.node(2).forget(KEY);

    let error = guard.extend(TTL).await.unwrap_err();
    assert!(matches!(error, ExtendError::Lost { .. }), "{error}");
}

/// One renewal restores the key on nodes that lost it, or on which another client held it at first.
#[tokio::test(start_paused = true)]
async fn renewal_restores_missing_keys() {
    let (cluster, [redlock]) = start_with_ttl(5).await;
    cluster.nodes()[3..].iter().for_each(|node| node.put(KEY, b"rival", None));
    let guard = acquire_renewed(&redlock).await;
    cluster.nodes()[3..].iter().for_each(|node| assert!(node.forget(KEY)));

    sleep(TTL / 3 + TICK).await;
    assert_eq!(holders(&cluster), 5);

    cluster.node(2).wipe();
    sleep(TTL / 3 + TICK).await;
    assert_eq!(holders(&cluster), 5);
    assert!(guard.is_valid());
}

#[tokio::test(start_paused = true)]
async fn a_lost_lock_can_be_acquired_and_renewed_again() {
    let (cluster, [redlock]) = start_with_ttl(3).await;
    let lost = acquire_renewed(&redlock).await;
    cluster.nodes().iter().for_each(MemoryNode::crash);
    assert_eq!(lost.lost().await, Lost::Expired);
    heal(&cluster);

    let guard = redlock.lock(KEY).await.unwrap();
    for _ in 0..50 {
        sleep(TTL / 10).await;
        assert!(guard.is_valid() && holders(&cluster) >= 2);
    }
    assert!(!lost.is_valid(), "the old guard does not come back to life");
    drop(lost);
    sleep(TTL).await;
    assert!(guard.is_valid() && holders(&cluster) == 3, "nor does its end touch the new one");
}

/// A loss is reported slightly before expiry. A last-moment extension does not revive the lock, and
/// others can acquire it.
#[tokio::test(start_paused = true)]
async fn a_reported_loss_is_final() {
    // In each run the renewal task tries at other moments, at times within the last four
    // milliseconds.
    for _ in 0..60 {
        let (cluster, [redlock]) = start_with_ttl(3).await;
        let (renewed, mut own) =
            (acquire_renewed(&redlock).await, redlock.lock("own").await.unwrap());
        cluster.nodes().iter().for_each(MemoryNode::crash);
        assert_eq!(tokio::join!(renewed.lost(), own.lost()), (Lost::Expired, Lost::Expired));
        heal(&cluster);

        assert!(matches!(own.extend(TTL).await, Err(ExtendError::Expired { .. })));
        for _ in 0..20 {
            sleep(TTL / 10).await;
            assert!(!renewed.is_valid() && !own.is_valid());
        }
        drop(redlock.try_acquire(KEY).await.expect("a lock without a holder is free"));
        drop(redlock.try_acquire("own").await.expect("a lock that was not extended is free"));
    }
}

/// A stuck holder loses its lock at the maximum hold. The loss is reported by then, and the lock is
/// free for others at once.
#[tokio::test(start_paused = true)]
async fn max_hold_ends_a_renewed_lock() {
    for on_builder in [false, true] {
        let cluster = MemoryCluster::new(3);
        let builder = cluster.builder().ttl(TTL);
        let builder = if on_builder { builder.max_hold(3 * TTL) } else { builder };
        let redlock = builder.build().await.unwrap();
        let started = Instant::now();
        let request = redlock.lock(KEY);
        let guard =
            if on_builder { request.await } else { request.max_hold(3 * TTL).await }.unwrap();

        assert_eq!(guard.lost().await, Lost::MaxHoldReached);

        let told = started.elapsed();
        assert!(told <= 3 * TTL && told + Duration::from_millis(5) >= 3 * TTL, "{told:?}");
        sleep(Duration::from_millis(5)).await;
        assert!(!guard.is_valid());
        assert_eq!(holders(&cluster), 0, "not left to the TTL");
        nothing_is_sent(&cluster, "held out").await;
    }
}

/// The client's maximum hold applies to every auto-renewed lock, whatever the order of the
/// request's options.
#[tokio::test(start_paused = true)]
async fn the_clients_max_hold_applies_regardless_of_the_order_of_request_options() {
    let cluster = MemoryCluster::new(3);
    let redlock = cluster.builder().ttl(TTL).max_hold(3 * TTL).build().await.unwrap();

    let guard = redlock.lock(KEY).without_keep_alive().await.unwrap();
    assert_eq!(guard.lost().await, Lost::Expired);
    drop(guard);
    let guard = redlock.lock(KEY).without_keep_alive().keep_alive().await.unwrap();
    let lost = tokio::time::timeout(4 * TTL, guard.lost()).await;
    assert_eq!(lost, Ok(Lost::MaxHoldReached));
}

#[tokio::test(start_paused = true)]
async fn settings_that_prevent_renewal_are_refused() {
    let cluster = MemoryCluster::new(3);
    let redlock = cluster.builder().ttl(TTL).build().await.unwrap();
    let demanding = cluster.builder().ttl(TTL).min_validity(TTL / 10).build().await.unwrap();
    let before = executed(&cluster);

    let error = redlock.lock(KEY).ttl(Duration::from_millis(3)).await.unwrap_err();
    assert!(
        matches!(error, AcquireError::Invalid(InvalidRequest::NoRoomToExtend { .. })),
        "{error}"
    );
    let error = demanding.lock(KEY).max_hold(TTL / 10).await.unwrap_err();
    assert!(
        matches!(error, AcquireError::Invalid(InvalidRequest::MaxHoldTooShort { .. })),
        "{error}"
    );

    assert_eq!(executed(&cluster), before);
}

/// The acquire gets the whole timeout. A renewal without a reply gives up in time for another.
#[tokio::test(start_paused = true)]
async fn a_long_reply_timeout_leaves_time_to_repeat_a_renewal() {
    let cluster = MemoryCluster::new(1);
    let builder = cluster.builder().ttl(TTL).reply_timeout(TTL * 8 / 10);
    let redlock = builder.build().await.unwrap();
    cluster.node(0).delay(TTL * 4 / 10);
    let slow = redlock.lock("slow").without_waiting().await;
    cluster.node(0).delay(Duration::ZERO);
    drop(slow.unwrap());

    let guard = redlock.acquire(KEY).await.unwrap();
    sleep(TTL / 10).await;
    cluster.node(0).lose_replies();
    sleep(TTL * 4 / 10).await;
    cluster.node(0).heal();
    sleep(5 * TTL).await;

    assert!(guard.is_valid());
}

/// Nothing is sent for a lock whose guard was dropped. The drop may come at any moment of an
/// extension, whatever the nodes do.
#[tokio::test(start_paused = true)]
async fn nothing_is_sent_after_the_guard_is_dropped() {
    for millis in (0..700).step_by(7) {
        for fault in [None, Some(0), Some(2)] {
            let (cluster, [redlock]) = start_with_ttl(3).await;
            cluster.nodes().iter().for_each(|node| node.delay(Duration::from_millis(4)));
            let guard = acquire_renewed(&redlock).await;
            sleep(Duration::from_millis(millis)).await;
            if let Some(node) = fault {
                cluster.node(node).hang();
            }

            drop(guard);

            let what = format!("{fault:?} after {millis} ms");
            sleep(Duration::from_millis(20)).await;
            let sound = |i: &usize| Some(*i) != fault;
            let left =
                (0..3).filter(sound).filter(|i| cluster.node(*i).holder(KEY).is_some()).count();
            assert_eq!(left, 0, "{what}");
            nothing_is_left(&cluster, &redlock, &what).await;
            nothing_is_sent(&cluster, &what).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_thousand_lost_guards_leak_no_task_or_cleanup() {
    let (cluster, [redlock]) = start_with_ttl(3).await;
    let tasks = || tokio::runtime::Handle::current().metrics().num_alive_tasks();
    let baseline = tasks();
    let guards = futures::future::join_all(
        (0..1_000).map(|key| redlock.lock(format!("k{key}")).into_future()),
    )
    .await;
    let guards: Vec<_> = guards.into_iter().map(Result::unwrap).collect();
    assert_eq!(tasks(), baseline, "no task of its own for an auto-renewed lock");
    cluster.nodes().iter().for_each(MemoryNode::wipe);
    for (i, guard) in guards.into_iter().enumerate() {
        if i % 2 == 0 {
            assert!(guard.release().await.is_err());
        }
    }
    sleep(TTL).await;

    nothing_is_sent(&cluster, "all gone").await;
    assert_eq!(redlock.pending_cleanups(), 0);
    assert_eq!(tasks(), baseline);
    assert!(redlock.close(TTL).await, "nothing is waited for");
}

#[tokio::test(start_paused = true)]
async fn an_acquire_cancelled_at_any_await_is_not_renewed() {
    for weather in WEATHERS {
        for polls in 0..20 {
            let (cluster, [redlock]) = start(5).await;
            weather.set(&cluster);

            let guard = cancelled_after(polls, redlock.lock(KEY).into_future()).await;
            drop(guard);

            let what = format!("{weather:?} after {polls} polls");
            nothing_is_left(&cluster, &redlock, &what).await;
            sleep(SETTLED).await;
            nothing_is_sent(&cluster, &what).await;
        }
    }
}

/// If the release of an auto-renewed lock is dropped at any await, the lock is released all the
/// same, and no longer extended.
#[tokio::test(start_paused = true)]
async fn a_renewed_locks_release_cancelled_at_any_await_still_releases() {
    for weather in WEATHERS.into_iter().filter(|weather| *weather != Weather::Contended) {
        for polls in 0..20 {
            let (cluster, [redlock]) = start(5).await;
            let guard = redlock.lock(KEY).await.unwrap();
            sleep(4 * TTL).await;
            weather.set(&cluster);
            let lost = guard.lost();

            let released = cancelled_after(polls, guard.release()).await;

            assert_eq!(lost.await, Lost::Released);
            let what = format!("{weather:?} after {polls} polls");
            nothing_is_left(&cluster, &redlock, &what).await;
            sleep(SETTLED).await;
            nothing_is_sent(&cluster, &what).await;
            if released.is_some() {
                break;
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn renewal_continues_after_an_extension_is_cancelled_at_any_await() {
    for polls in 0..6 {
        let cluster = MemoryCluster::new(5);
        let redlock = cluster.builder().ttl(TTL).max_ttl(10 * TTL).build().await.unwrap();
        let mut guard = acquire_renewed(&redlock).await;

        let extended = cancelled_after(polls, guard.extend(10 * TTL)).await;

        if let Some(extended) = extended {
            extended.unwrap();
            assert!(guard.remaining() > 9 * TTL, "{:?}", guard.remaining());
        }
        sleep(20 * TTL).await;
        assert!(guard.is_valid() && holders(&cluster) >= 3, "after {polls} polls");
    }
}

/// When the client closes, auto-renewed locks are renewed until its deadline. Then their holders
/// are notified, and the keys stay until they expire.
#[tokio::test(start_paused = true)]
async fn close_keeps_renewing_locks_until_its_deadline_and_then_lets_them_expire() {
    let (cluster, [redlock]) = start_with_ttl(3).await;
    let mut guard = acquire_renewed(&redlock).await;
    let lost = tokio::spawn(guard.lost());
    let closing = spawn_close(&redlock, 5 * TTL);

    sleep(5 * TTL - TICK).await;
    assert!(guard.is_valid() && !lost.is_finished());
    assert!(!closing.await.unwrap(), "it was held to the end");

    assert_eq!(lost.await.unwrap(), Lost::Closed);
    assert!(!guard.is_valid() && holders(&cluster) == 3);
    sleep(TTL).await;
    assert_eq!(holders(&cluster), 0);
    // The lock has ended, so the error is final.
    let refused = guard.extend(TTL).await.unwrap_err();
    assert!(matches!(refused, ExtendError::Expired { .. }), "{refused}");
    assert!(guard.release().await.is_err());
    nothing_is_sent(&cluster, "closed").await;
}

/// If the last auto-renewed lock is released while the client closes, the client closes at once,
/// with nothing open.
#[tokio::test(start_paused = true)]
async fn close_returns_when_the_last_renewed_lock_is_released() {
    let (_cluster, [redlock]) = start_with_ttl(3).await;
    let guard = acquire_renewed(&redlock).await;
    let closing = spawn_close(&redlock, 10 * TTL);
    sleep(2 * TTL).await;
    let released = Instant::now();

    drop(guard);

    assert!(closing.await.unwrap());
    assert!(released.elapsed() < TTL / 4, "{:?}", released.elapsed());
}

/// A client whose last auto-renewed guard is dropped ends, and so do its tasks.
#[tokio::test(start_paused = true)]
async fn dropping_the_last_guard_of_a_dropped_client_ends_its_tasks() {
    let cluster = MemoryCluster::new(3);
    let tasks = || tokio::runtime::Handle::current().metrics().num_alive_tasks();
    let before = tasks();
    let redlock = client(&cluster).await;
    let guard = acquire_renewed(&redlock).await;
    drop(redlock);
    sleep(3 * TTL).await;
    assert!(guard.is_valid() && holders(&cluster) == 3);

    drop(guard);

    sleep(TTL).await;
    assert_eq!(holders(&cluster), 0);
    assert_eq!(tasks(), before);
}

/// When its guard ends, an auto-renewed lock goes to the first in the queue, whether the next
/// holder auto-renews it or not. Until then it is extended, also while others wait.
#[tokio::test(start_paused = true)]
async fn a_renewed_lock_passes_to_the_first_waiter_on_release() {
    for released in [false, true] {
        let (cluster, [here, there]) = start_with_ttl(5).await;
        let guard = acquire_renewed(&here).await;
        let waiting = tokio::spawn(async move {
            let guard = there.lock(KEY).await.unwrap();
            (Instant::now(), guard)
        });
        sleep(5 * TTL).await;
        assert!(guard.is_valid() && !waiting.is_finished());
        assert_eq!(cluster.nodes().iter().map(|node| node.waiting(KEY)).sum::<usize>(), 1);

        let let_go = Instant::now();
        if released {
            guard.release().await.unwrap();
        } else {
            drop(guard);
        }

        let (had, next) = waiting.await.unwrap();
        assert!(
            had.duration_since(let_go) < Duration::from_millis(20),
            "{:?}",
            had.duration_since(let_go)
        );
        sleep(5 * TTL).await;
        assert!(next.is_valid() && holders(&cluster) >= 3);
    }
}

/// A guard's report includes replies that arrived after the acquire returned, whether or not the
/// lock is auto-renewed.
#[tokio::test(start_paused = true)]
async fn late_replies_appear_in_the_report() {
    let (cluster, [redlock]) = start_with_ttl(3).await;
    cluster.node(2).delay(Duration::from_millis(5));
    for keeps in [true, false] {
        let request = redlock.lock(if keeps { "kept" } else { "plain" });
        let guard = if keeps { request } else { request.without_keep_alive() }.await.unwrap();
        assert_eq!(guard.report().granted(), 2);
        sleep(Duration::from_millis(6)).await;
        assert_eq!(guard.report().granted(), 3, "{}", guard.report());
    }
}

/// A manual extension that no node accepts fails at once, not after the reply timeout.
#[tokio::test(start_paused = true)]
async fn an_extension_that_no_node_accepts_fails_at_once() {
    let cluster = MemoryCluster::new(3);
    let redlock = cluster.builder().reply_timeout(TTL).build().await.unwrap();
    let mut guard = acquire_renewed(&redlock).await;
    cluster.nodes().iter().for_each(MemoryNode::crash);
    sleep(Duration::from_millis(1)).await;
    let began = Instant::now();

    let failed = guard.extend(TTL).await;

    assert!(matches!(failed, Err(ExtendError::Unconfirmed { .. })), "{failed:?}");
    assert!(began.elapsed() <= Duration::from_millis(51), "{:?}", began.elapsed());
}

/// An extension between the report of the loss and the end of validity is refused, instead of
/// hanging.
#[tokio::test(start_paused = true)]
async fn an_extension_after_the_loss_is_refused() {
    for (fault, millis) in [MemoryNode::hang, MemoryNode::crash, MemoryNode::lose_replies]
        .into_iter()
        .flat_map(|fault: fn(&MemoryNode)| [0, 1, 2, 3, 5, 50].map(|millis| (fault, millis)))
    {
        let (cluster, [redlock]) = start_with_ttl(3).await;
        let mut guard = acquire_renewed(&redlock).await;
        cluster.nodes().iter().for_each(fault);
        assert_eq!(guard.lost().await, Lost::Expired);
        sleep(Duration::from_millis(millis)).await;

        let refused = tokio::time::timeout(10 * TTL, guard.extend(TTL)).await.expect("an answer");

        assert!(
            matches!(refused, Err(ExtendError::Expired { .. })),
            "after {millis} ms: {refused:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn many_locks_are_renewed_in_constant_memory() {
    if !harness::alone("runtime::renewal::many_locks_are_renewed_in_constant_memory") {
        return;
    }
    let locks: u64 = harness::repeats(300, 20_000);
    let (cluster, [redlock]) = start(3).await;
    let ttl = Duration::from_secs(10);
    let mut guards = Vec::new();
    for key in 0..locks {
        guards.push(redlock.lock(format!("k{key}")).await.unwrap());
    }
    // Buffers grow to their size first.
    sleep(ttl).await;
    let (memory, requests) = (clients::resident(), cluster.node(0).executed());

    sleep(6 * ttl).await;

    assert!(guards.iter().all(LockGuard::is_valid));
    // The interval is between two ninths and a third of the TTL.
    let extensions = (cluster.node(0).executed() - requests) / locks;
    assert!((18..=27).contains(&extensions), "{extensions} extensions of each lock");
    let grown = clients::resident().saturating_sub(memory);
    assert!(grown < (3 << 20) + 250 * locks, "{grown} bytes more");
}

/// A TTL that is raised for a failover must not break a request that limits its hold.
#[tokio::test(start_paused = true)]
async fn a_short_max_hold_works_with_a_long_ttl() {
    let cluster = MemoryCluster::new(3);
    let max_hold = Duration::from_secs(2);
    let builder = || cluster.builder().ttl(Duration::from_secs(30));
    let redlock = builder().build().await.unwrap();
    let limited = builder().max_hold(max_hold).build().await.unwrap();

    let guard = redlock.lock(KEY).max_hold(max_hold).await.unwrap();
    let began = Instant::now();
    assert_eq!(guard.lost().await, Lost::MaxHoldReached);
    assert!(began.elapsed() <= max_hold, "{:?}", began.elapsed());

    limited.lock("a").run(async |_| Ok::<_, redquorum::Error>(())).await.unwrap();
    limited.lock_all(["b", "c"]).await.unwrap().release().await.unwrap();
    let refused = builder().min_validity(max_hold).max_hold(max_hold).build().await;
    assert!(matches!(refused, Err(BuildError::Invalid(InvalidRequest::MaxHoldTooShort { .. }))));
}
