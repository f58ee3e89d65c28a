//! Semaphores.

use redquorum::SemaphorePermit;

use super::*;

async fn exhaust(redlock: &Redlock, permits: usize) -> Vec<SemaphorePermit> {
    let mut held = Vec::new();
    for _ in 0..permits {
        held.push(redlock.semaphore("s", permits).try_acquire().keep_alive().await.unwrap());
    }
    held.sort_by_key(SemaphorePermit::slot);
    held
}

#[tokio::test(start_paused = true)]
async fn every_slot_is_found_and_no_more() {
    for permits in [1, 5, 256] {
        let (_cluster, [redlock]) = start().await;
        let held = exhaust(&redlock, permits).await;

        assert!(held.iter().map(SemaphorePermit::slot).eq(0..permits));
        assert!(redlock.semaphore("s", permits).try_acquire().await.unwrap_err().is_contention());
        assert!(redlock.try_acquire("s:slot:0").await.unwrap_err().is_contention());
    }
}

#[tokio::test(start_paused = true)]
async fn waiters_are_woken_in_order() {
    let (_cluster, [holder, a, b]) = start().await;
    let mut held = exhaust(&holder, 5).await;
    let waiters =
        [waiting(a.semaphore("s", 5).acquire()).await, waiting(b.semaphore("s", 5).acquire()).await];

    for (waiter, slot) in waiters.into_iter().zip([3, 1]) {
        drop(held.remove(slot));
        let (permit, took) = timed(waiter).await;
        held.push(permit.unwrap());
        assert!(held[4].slot() == slot && took <= 3 * RTT, "{took:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiter_on_many_permits_has_a_bounded_cost_and_finds_any_slot() {
    let (cluster, [holder, redlock]) = start().await;
    let mut held = exhaust(&holder, 256).await;
    let waiter = waiting(redlock.semaphore("s", 256).acquire()).await;
    let is_queued =
        |slot: &usize| cluster.nodes().iter().any(|node| node.waiting(format!("s:slot:{slot}")) > 0);
    assert_eq!((0..256).filter(is_queued).count(), 8);

    let before = cluster.node(0).executed();
    sleep(ms(1_000)).await;
    assert!(cluster.node(0).executed() - before < 30);

    let slot = (0..256).find(|slot| !is_queued(slot)).unwrap();
    drop(held.remove(slot));
    let (permit, took) = timed(waiter).await;
    assert!(permit.unwrap().slot() == slot && took < ms(1_100), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn a_burst_fills_all_slots() {
    let (_cluster, [redlock]) = start().await;
    let burst = (0..100).map(|_| redlock.semaphore("s", 100).acquire().into_future());
    let (permits, took) = timed(futures::future::try_join_all(burst)).await;
    assert!(permits.is_ok() && took < ms(1_000), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn contended_permits_stay_in_use() {
    let (cluster, clients) = start::<4>().await;
    let (hold, turns) = (50 * RTT, 20);
    let task = async |redlock: &Redlock| {
        for _ in 0..turns {
            redlock.semaphore("s", 5).acquire().with(async |_| sleep(hold).await).await.unwrap();
        }
    };
    let (_, took) = timed(futures::future::join_all(clients.iter().cycle().take(16).map(task))).await;

    let in_use = (hold * turns * 16).div_duration_f64(took);
    let commands = cluster.nodes().iter().map(|node| node.executed()).sum::<u64>() / u64::from(turns * 16);
    println!("{in_use:.2} permits in use, {commands} commands a turn");
    assert!((4.5..=5.0).contains(&in_use) && commands < 30);
}

#[tokio::test(start_paused = true)]
async fn the_error_names_the_semaphore_instead_of_a_slot() {
    let (_cluster, [holder, other]) = start().await;
    let _held = exhaust(&holder, 2).await;
    for request in [holder.semaphore("s", 2).try_acquire(), other.semaphore("s", 2).acquire()] {
        let error = request.await.unwrap_err().to_string();
        assert!(error.ends_with("no permit of semaphore \"s\" is free"), "{error}");
    }
}
