//! What every primitive inherits from the plain lock.

use redquorum::{Lost, WithLockError};

use super::*;
use crate::runtime::support::cancelled_after;

for_each_primitive!(
    expires_unless_extended closure_is_renewed_until_a_loss wait_times_out cancellation_leaves_nothing
    restart_delay_applies waiter_follows_a_node_change close_ends_the_wait minimum_hold_outlasts_the_guard
    started_work_outlives_its_caller
);

/// Plain locks that block every primitive here.
async fn block(redlock: &Redlock) -> impl Guard {
    redlock.lock_all(["k", "k:slot:0", "k:slot:1"]).await.unwrap()
}

async fn expires_unless_extended<G: Guard>(make: Make<G>) {
    let (cluster, [redlock]) = start().await;
    let mut guard = make(&redlock).ttl(ms(2_000)).without_keep_alive().await.unwrap();
    assert!(guard.remaining() < ms(2_000));
    guard.extend(ms(5_000)).await.unwrap();

    let (lost, took) = timed(guard.lost()).await;
    assert!(lost == Lost::Expired && took > ms(4_900) && took < ms(5_000), "{lost} after {took:?}");
    sleep(ms(100)).await;
    assert_eq!(keys(&cluster), [""; 0], "an expired guard keeps nothing alive");
}

async fn closure_is_renewed_until_a_loss<G: Guard>(make: Make<G>) {
    let (cluster, [redlock]) = start().await;
    let work = async |_: &G| {
        // Each node is healed before the next one forgets.
        for node in cluster.nodes() {
            node.wipe();
            sleep(TTL).await;
        }
    };
    make(&redlock).with(work).await.unwrap();
    assert_eq!(keys(&cluster), [""; 0]);

    let mut forgotten = None;
    let work = async |guard: &G| {
        let key = forgotten.insert(guard.locks().last().unwrap().key().clone());
        cluster.majority().iter().for_each(|node| assert!(node.forget(&key)));
        sleep(TTL).await;
    };
    let Err(WithLockError::Lost { key, reason, output }) = make(&redlock).with(work).await else {
        panic!("not lost")
    };
    assert_eq!((Some(key), reason, output), (forgotten, Lost::Forgotten, None));
}

async fn wait_times_out<G: Guard>(make: Make<G>) {
    let (cluster, [redlock, other]) = start().await;
    let _held = block(&other).await;
    let before = keys(&cluster);

    assert!(matches!(make(&redlock).without_waiting().await, Err(AcquireError::Held { .. })));
    for wait in [Duration::ZERO, 3 * TTL] {
        let (refused, took) = timed(make(&redlock).wait(wait)).await;
        let error = refused.unwrap_err();
        assert!(matches!(error, AcquireError::TimedOut { .. }) && error.is_contention(), "{error}");
        assert!(took >= wait && took <= wait + 5 * RTT, "{took:?}");
        assert_eq!(keys(&cluster), before);
    }
}

async fn cancellation_leaves_nothing<G: Guard>(make: Make<G>) {
    for (contended, silent) in [(false, 0), (true, 0), (false, 2), (true, 2), (false, 3)] {
        for polls in 0..25 {
            let (cluster, [redlock, other]) = start().await;
            let held = if contended { Some(block(&other).await) } else { None };
            cluster.nodes()[..silent].iter().for_each(|node| node.lose_replies());
            tokio::spawn(async move {
                sleep(ms(300)).await;
                drop(held);
            });
            let outcome =
                cancelled_after(polls, make(&redlock).wait(ms(1_500)).into_future()).await;
            // By now the client has closed the silent nodes' connections, so only the cleanup queue
            // reaches them.
            sleep(ms(2_000)).await;
            drop(outcome);

            cluster.heal();
            sleep(ms(3_000)).await;
            assert_eq!(
                keys(&cluster),
                [""; 0],
                "contended: {contended}, {silent} silent, {polls} polls"
            );
        }
    }
}

async fn restart_delay_applies<G: Guard>(make: Make<G>) {
    let cluster = MemoryCluster::new(3);
    let redlock = cluster.builder().restart_delay(TTL).build().await.unwrap();

    assert!(matches!(
        make(&redlock).without_waiting().await,
        Err(AcquireError::NodesTooYoung { .. })
    ));
    let (guard, took) = timed(make(&redlock)).await;
    assert!(guard.unwrap().is_valid() && took >= TTL && took < TTL + ms(1_000), "{took:?}");
}

async fn waiter_follows_a_node_change<G: Guard>(make: Make<G>) {
    let cluster = MemoryCluster::new(6);
    let (old, new) = cluster.nodes().split_at(3);
    let build =
        async || Redlock::builder().nodes(old).without_restart_delay().build().await.unwrap();
    let (redlock, other) = (build().await, build().await);
    let held = block(&other).await;
    let waiter = waiting(make(&redlock)).await;

    let (changed, took) = timed(redlock.change_nodes(old, new)).await;
    assert!(changed.is_ok() && took < ms(1_000), "the waiter must not pin the old nodes: {took:?}");
    drop(held);
    for lock in waiter.await.unwrap().locks() {
        assert!(new.iter().all(|node| node.holder(lock.key()).is_some()));
    }
}

async fn close_ends_the_wait<G: Guard>(make: Make<G>) {
    let (_cluster, [redlock, other]) = start().await;
    let _held = block(&other).await;
    let waiter = tokio::spawn(make(&redlock).into_future());
    sleep(ms(500)).await;

    assert!(redlock.close(ms(1_000)).await);
    assert!(matches!(waiter.await.unwrap(), Err(AcquireError::Closed)));
}

async fn minimum_hold_outlasts_the_guard<G: Guard>(make: Make<G>) {
    let (cluster, [redlock]) = start().await;
    let guard = make(&redlock).hold_at_least(ms(5_000)).await.unwrap();
    let (held, lost): (Vec<_>, _) =
        (guard.locks().iter().map(|lock| lock.key().to_string()).collect(), guard.lost());
    guard.release().await.unwrap();
    assert_eq!(lost.await, Lost::Released);

    sleep(ms(4_990)).await;
    assert_eq!(keys(&cluster), held);
    sleep(3 * RTT).await;
    assert_eq!(keys(&cluster), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn invalid_requests_send_nothing() {
    use InvalidRequest::*;
    let (cluster, [redlock]) = start().await;

    assert_eq!(invalid(redlock.lock_all([""; 0])).await, NoKeys);
    assert!(matches!(
        invalid(redlock.lock_all((0u64..).map(u64::to_be_bytes))).await,
        TooManyKeys { maximum: 256, .. }
    ));
    assert!(matches!(
        invalid(redlock.lock_all(["a", "z:redquorum:line"])).await,
        ReservedKey { .. }
    ));
    for permits in [0, 257, usize::MAX] {
        assert!(matches!(invalid(redlock.semaphore("k", permits).acquire()).await, Permits { .. }));
    }
    assert_eq!(invalid(redlock.semaphore("", 1).acquire()).await, EmptyKey);
    assert!(matches!(invalid(redlock.rw_lock("k").read().fenced()).await, NotForReaders { .. }));
    assert!(matches!(
        invalid(redlock.rw_lock("k").read().metadata("me")).await,
        NotForReaders { .. }
    ));
    assert!(matches!(
        invalid(redlock.election("k").campaign("x".repeat(513))).await,
        MetadataTooLong { .. }
    ));
    assert!(matches!(invalid(redlock.lock("k").hold_at_least(TTL)).await, MinHoldTooLong { .. }));
    assert!(matches!(
        invalid(redlock.lock("k").max_hold(TTL / 4).hold_at_least(TTL / 2)).await,
        MinHoldTooLong { .. }
    ));
    for (length, retention) in [(0, TTL), (129, TTL), (1, Duration::ZERO), (1, Duration::MAX)] {
        let refused = redlock.lock("k").once_per("x".repeat(length), retention).begin().await;
        assert!(matches!(
            refused,
            Err(AcquireError::Invalid(PeriodLength { .. } | PeriodRetention { .. }))
        ));
    }
    assert!(matches!(redlock.list("*".repeat(1_025)).await, Err(redquorum::ListError::Invalid(_))));
    sleep(TTL).await;
    assert_eq!(cluster.node(0).executed(), 0);
}

async fn started_work_outlives_its_caller<G: Guard>(make: Make<G>) {
    let (cluster, [redlock]) = start().await;
    let (sender, was_valid_at_the_end) = tokio::sync::oneshot::channel();
    let call = make(&redlock).run_to_completion(async move |guard| {
        sleep(3 * TTL).await;
        sender.send(guard.is_valid()).unwrap();
        anyhow::Ok(())
    });

    tokio::time::timeout(SECOND, call).await.unwrap_err();

    assert_eq!(was_valid_at_the_end.await, Ok(true));
    sleep(SECOND).await;
    assert_eq!(keys(&cluster), [""; 0]);
}
