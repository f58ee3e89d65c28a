//! Semaphores.

use redquorum::SemaphorePermit;

use super::*;

async fn exhaust(redlock: &Redlock, permits: usize) -> Vec<SemaphorePermit> {
    let mut held = Vec::new();
    for _ in 0..permits {
        held.push(redlock.semaphore("s", permits).try_acquire().await.unwrap());
    }
    held.sort_by_key(SemaphorePermit::slot);
    held
}

#[tokio::test(start_paused = true)]
async fn all_slots_can_be_acquired_and_no_more() {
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
    let waiters = [
        waiting(a.semaphore("s", 5).acquire()).await,
        waiting(b.semaphore("s", 5).acquire()).await,
    ];

    for (waiter, slot) in waiters.into_iter().zip([3, 1]) {
        drop(held.remove(slot));
        let (permit, took) = timed(waiter).await;
        held.push(permit.unwrap());
        assert!(held[4].slot() == slot && took <= 3 * RTT, "{took:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn idle_waiters_share_one_poll_and_get_any_slot_in_order() {
    let (cluster, [holder, redlock]) = start().await;
    let mut held = exhaust(&holder, 256).await;
    let mut waiters = Vec::new();
    for _ in 0..40 {
        waiters.push(waiting(redlock.semaphore("s", 256).acquire()).await);
    }

    let executed = || cluster.nodes().iter().map(|node| node.executed()).collect::<Vec<_>>();
    let before = executed();
    sleep(ms(3_000)).await;
    // Renewals reach all nodes alike, so the difference between the nodes is the polls.
    let commands: Vec<_> =
        executed().iter().zip(before).map(|(after, before)| after - before).collect();
    assert!(commands.iter().max().unwrap() - commands.iter().min().unwrap() <= 3, "{commands:?}");

    for (number, waiter) in waiters.into_iter().enumerate() {
        let slot = held.remove(number * 5).slot();
        let (permit, took) = timed(waiter).await;
        held.push(permit.unwrap());
        assert!(held[255].slot() == slot && took <= 2 * RTT, "waiter {number}: {took:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiter_gets_no_slot_above_its_own_permit_count() {
    let (_cluster, [holder, few, many]) = start().await;
    let mut held = exhaust(&holder, 4).await;
    let few = waiting(few.semaphore("s", 2).acquire()).await;
    let many = waiting(many.semaphore("s", 4).acquire()).await;

    held.pop();
    let (permit, took) = timed(many).await;
    assert!(
        took <= 2 * RTT && permit.as_ref().unwrap().slot() == 3 && !few.is_finished(),
        "{took:?}"
    );
    drop(held.remove(1));
    assert_eq!(few.await.unwrap().slot(), 1);
}

/// Plain locks wait in the queues of single slots.
#[tokio::test(start_paused = true)]
async fn waiters_for_one_slot_and_waiters_for_any_slot_do_not_starve_each_other() {
    let (_cluster, clients) = start::<8>().await;
    let end = Instant::now() + ms(60_000);
    let task = async |(number, redlock): (usize, &Redlock)| {
        let mut turns = 0;
        while Instant::now() < end {
            if number < 4 {
                redlock
                    .lock(format!("s:slot:{}", number % 2))
                    .with(async |_| sleep(20 * RTT).await)
                    .await
                    .unwrap();
            } else {
                redlock
                    .semaphore("s", 2)
                    .acquire()
                    .with(async |_| sleep(20 * RTT).await)
                    .await
                    .unwrap();
            }
            turns += 1;
        }
        turns
    };
    let turns = futures::future::join_all(clients.iter().enumerate().map(task)).await;
    assert!(turns.iter().all(|turns| *turns >= 40), "about 68 each: {turns:?}");
}

#[tokio::test(start_paused = true)]
async fn a_slot_that_is_free_only_on_the_queue_node_does_not_hold_up_a_waiter() {
    for forgetful in 0..5 {
        let (cluster, [holder, redlock]) = start().await;
        let _first = holder.lock("s:slot:0").await.unwrap();
        let second = holder.semaphore("s", 2).acquire().await.unwrap();
        cluster.node(forgetful).forget("s:slot:0");
        let waiter = waiting(redlock.semaphore("s", 2).acquire()).await;
        sleep(ms(2_000)).await;

        drop(second);
        let (permit, took) = timed(waiter).await;
        assert!(permit.unwrap().slot() == 1 && took <= 7 * RTT, "node {forgetful}: {took:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_short_wait_ends_on_time_despite_many_waiters() {
    for queues in [true, false] {
        let (cluster, [holder]) = start().await;
        let builder = cluster.builder();
        let redlock =
            if queues { builder } else { builder.without_wait_queue() }.build().await.unwrap();
        let _held = holder.lock_all((0..100).map(|slot| format!("s:slot:{slot}"))).await.unwrap();
        let crowd =
            (0..500).map(|_| redlock.semaphore("s", 256).acquire().wait(10 * RTT).into_future());

        let (permits, took) = timed(futures::future::join_all(crowd)).await;
        assert!(
            took <= 13 * RTT && permits.iter().any(Result::is_ok),
            "queues: {queues}, {took:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_wait_shorter_than_a_round_trip_finds_a_free_permit() {
    let (_cluster, [holder, redlock]) = start().await;
    let _held = holder.lock_all((1..20).map(|slot| format!("s:slot:{slot}"))).await.unwrap();
    assert_eq!(redlock.semaphore("s", 20).acquire().wait(ms(1)).await.unwrap().slot(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_burst_of_acquires_fills_all_semaphore_slots() {
    let (_cluster, [redlock]) = start().await;
    let burst = (0..100).map(|_| redlock.semaphore("s", 100).acquire().into_future());
    let (permits, took) = timed(futures::future::try_join_all(burst)).await;
    assert!(permits.is_ok() && took < ms(1_000), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn a_contended_semaphore_keeps_its_permits_in_use() {
    let (cluster, clients) = start::<4>().await;
    let (hold, turns) = (50 * RTT, 20);
    let task = async |redlock: &Redlock| {
        for _ in 0..turns {
            redlock.semaphore("s", 5).acquire().with(async |_| sleep(hold).await).await.unwrap();
        }
    };
    let (_, took) =
        timed(futures::future::join_all(clients.iter().cycle().take(16).map(task))).await;

    let in_use = (hold * turns * 16).div_duration_f64(took);
    let commands =
        cluster.nodes().iter().map(|node| node.executed()).sum::<u64>() / u64::from(turns * 16);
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

#[tokio::test(start_paused = true)]
async fn a_semaphore_on_unreachable_nodes_is_not_reported_as_free() {
    let (cluster, [redlock]) = start().await;
    assert!(redlock.inspect_permits("s").await.unwrap().is_empty());

    cluster.majority().iter().for_each(|node| node.crash());
    let result = redlock.inspect_permits("s").await;

    assert!(matches!(result, Err(redquorum::QueryError::NoQuorum { .. })), "{result:?}");
    redlock.close(std::time::Duration::ZERO).await;
    assert!(matches!(redlock.inspect_permits("s").await, Err(redquorum::QueryError::Closed)));
}

#[tokio::test(start_paused = true)]
async fn a_client_gets_the_last_free_permit_again_in_one_round_trip() {
    let (_cluster, [holder, redlock]) = start().await;
    let mut held = exhaust(&holder, 256).await;
    held.remove(77).release().await.unwrap();
    let semaphore = redlock.semaphore("s", 256);
    semaphore.acquire().await.unwrap().release().await.unwrap();

    for _ in 0..3 {
        sleep(RTT).await;
        let (permit, took) = timed(semaphore.acquire().into_future()).await;
        let permit = permit.unwrap();
        assert!(permit.slot() == 77 && took <= RTT, "{took:?}");
        permit.release().await.unwrap();
    }
}
