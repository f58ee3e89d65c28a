//! The round trips of a turn under contention. Time is paused, so they are exact.

use std::cell::{Cell, RefCell};

use futures::future::join_all;

use super::*;

const TURNS: u32 = 40;

/// The mean time of a turn in round trips, with one task for each entry of `clients`. Also returns
/// the tasks in the order of their turns.
async fn turns<G: Guard>(
    clients: &[&Redlock],
    hold: Duration,
    request: impl Fn(usize, &Redlock) -> LockRequest<G>,
) -> (f64, Vec<usize>) {
    turns_each(TURNS, clients, hold, request).await
}

/// Like [`turns`], with `count` turns for each task.
async fn turns_each<G: Guard>(
    count: u32,
    clients: &[&Redlock],
    hold: Duration,
    request: impl Fn(usize, &Redlock) -> LockRequest<G>,
) -> (f64, Vec<usize>) {
    let order = RefCell::new(Vec::new());
    let task = async |(task, redlock): (usize, &&Redlock)| {
        for _ in 0..count {
            let guard = request(task, redlock).await.unwrap();
            order.borrow_mut().push((task, Instant::now()));
            if !hold.is_zero() {
                sleep(hold).await;
            }
            guard.release().await.unwrap();
        }
    };
    join_all(clients.iter().enumerate().map(task)).await;
    // The middle half, in which all tasks contend. Turns come in bursts, so each task's cycles are
    // timed, not the whole half.
    let order = order.into_inner();
    let steady = &order[order.len() / 4..order.len() * 3 / 4];
    let mut last = vec![None; clients.len()];
    let cycles: Vec<_> =
        steady.iter().filter_map(|(task, at)| Some(*at - last[*task].replace(*at)?)).collect();
    let turn = cycles.iter().sum::<Duration>().div_duration_f64(RTT)
        / (cycles.len() * clients.len()) as f64;
    (turn, steady.iter().map(|(task, _)| *task).collect())
}

/// Whether no task has a second turn before `others` other turns.
fn rotates(order: &[usize], others: usize) -> bool {
    order.windows(others + 1).all(|window| !window[1..].contains(&window[0]))
}

#[tokio::test(start_paused = true)]
async fn a_hand_over_takes_two_round_trips_for_every_primitive() {
    let (_cluster, clients) = start::<12>().await;
    let (clients, none) = (clients.each_ref(), Duration::ZERO);
    let plain = turns(&clients, none, |_, redlock| redlock.lock("plain")).await;
    let writer = turns(&clients, none, |_, redlock| redlock.rw_lock("rw").write()).await;
    let pair = turns(&clients, none, |_, redlock| redlock.lock_all(["a", "b"])).await;
    let (permit, order) =
        turns(&clients, none, |_, redlock| redlock.semaphore("s", 3).acquire()).await;

    for (name, (round_trips, order)) in [("plain", plain), ("writer", writer), ("pair", pair)] {
        assert!(round_trips <= 2.05 && rotates(&order, 11), "{name}: {round_trips}, {order:?}");
    }
    assert!(3.0 * permit <= 2.05 && rotates(&order, 8), "{permit}, {order:?}");
}

#[tokio::test(start_paused = true)]
async fn a_hand_over_within_a_client_takes_one_round_trip() {
    let (_cluster, [redlock]) = start().await;
    let (round_trips, order) =
        turns(&[&redlock; 12], Duration::ZERO, |_, redlock| redlock.lock("k")).await;
    assert!(round_trips <= 1.05 && rotates(&order, 11), "{round_trips}, {order:?}");
}

/// Each node in turn is the late one, so in one case the lock is released before its queue's node
/// has voted.
#[tokio::test(start_paused = true)]
async fn a_hand_over_within_a_client_does_not_wait_for_a_late_queue_node() {
    for late in 0..5 {
        let (cluster, [redlock]) = start().await;
        cluster.node(late).delay(RTT + ms(1));
        let (round_trips, order) =
            turns(&[&redlock; 12], Duration::ZERO, |_, it| it.lock("k")).await;
        assert!(
            round_trips <= 1.05 && rotates(&order, 11),
            "node {late}: {round_trips}, {order:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn local_hand_overs_do_not_overtake_waiters_of_other_clients() {
    let (_cluster, [busy, other]) = start().await;
    let clients = [&busy, &busy, &busy, &busy, &busy, &other];
    let (round_trips, order) =
        turns(&clients, Duration::ZERO, |_, redlock| redlock.lock("k")).await;
    assert!(round_trips <= 1.4 && rotates(&order, 5), "{round_trips}, {order:?}");
}

async fn compare_with_separate_locks(permits: usize, count: u32) {
    let (_cluster, clients) = start::<12>().await;
    let tasks: Vec<_> = clients.iter().cycle().take(3 * permits).collect();
    let (plain, _) = turns_each(count, &tasks, 2 * RTT, |task, redlock| {
        redlock.lock(format!("k{}", task % permits))
    })
    .await;
    let (permit, order) =
        turns_each(count, &tasks, 2 * RTT, |_, redlock| redlock.semaphore("s", permits).acquire())
            .await;
    println!("{permits} permits: {permit:.4} round trips a turn, separate locks {plain:.4}");
    assert!(plain / permit >= 0.95 && rotates(&order, permits));
}

#[tokio::test(start_paused = true)]
async fn semaphore_throughput_matches_that_of_separate_locks() {
    compare_with_separate_locks(8, 12).await;
    compare_with_separate_locks(100, 4).await;
}

#[tokio::test(start_paused = true)]
#[ignore = "full size"]
async fn semaphore_throughput_matches_that_of_separate_locks_over_many_turns() {
    compare_with_separate_locks(8, TURNS).await;
    compare_with_separate_locks(100, TURNS).await;
}

#[tokio::test(start_paused = true)]
async fn a_burst_on_a_large_free_semaphore_mostly_skips_the_queue() {
    let (_cluster, [redlock]) = start().await;
    let semaphore = redlock.semaphore("s", 256);
    let permits = join_all((0..128).map(|_| timed(semaphore.acquire().wait(10 * RTT)))).await;

    assert!(permits.iter().all(|(permit, _)| permit.is_ok()));
    // Of 128 random slots about 100 are distinct.
    let at_once = permits.iter().filter(|(_, took)| *took < RTT * 3 / 2).count();
    assert!(at_once >= 64, "{at_once} took one round trip");
}

/// How often a task that asks again at once overtakes another client's waiter, at worst. Each node
/// in turn is the slow one, so in one case the release returns before the queue's node has replied.
async fn overtaken_by_the_last_holder<G: Guard, H: Guard>(
    looping: impl Fn(&Redlock) -> LockRequest<G>,
    waiting: impl Fn(&Redlock) -> LockRequest<H>,
) -> u32 {
    let mut worst = 0;
    for (slow, arrival) in (0..5).flat_map(|slow| [0, 7, 17].map(|arrival| (slow, arrival))) {
        let (cluster, [holder, other]) = start().await;
        cluster.nodes().iter().for_each(|node| node.delay(ms(1)));
        cluster.node(slow).delay(3 * RTT);
        let turns = Cell::new(0);
        let repeat = async {
            loop {
                let guard = looping(&holder).await.unwrap();
                turns.set(turns.get() + 1);
                sleep(20 * RTT).await;
                guard.release().await.unwrap();
            }
        };
        let wait = async {
            sleep(ms(5) + arrival * RTT).await;
            waiting(&other).await
        };
        tokio::select! {
            biased;
            () = repeat => {}
            _ = wait => worst = worst.max(turns.get() - 1),
        }
    }
    worst
}

#[tokio::test(start_paused = true)]
async fn a_holder_that_reacquires_at_once_starves_no_waiter() {
    let (lock, permit) =
        (|it: &Redlock| it.lock("k"), |it: &Redlock| it.semaphore("s", 1).acquire());
    let overtaken = [
        overtaken_by_the_last_holder(lock, lock).await,
        overtaken_by_the_last_holder(permit, permit).await,
        overtaken_by_the_last_holder(|it| it.rw_lock("k").write(), |it| it.rw_lock("k").read())
            .await,
    ];
    assert!(overtaken.iter().all(|times| *times <= 3), "{overtaken:?}");
}
