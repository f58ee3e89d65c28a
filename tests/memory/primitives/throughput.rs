//! The round trips of a turn under contention. Time is paused, so they are exact.

use std::cell::RefCell;

use futures::future::join_all;

use super::*;

const TURNS: u32 = 40;

/// The mean time of a turn in round trips, with one task for each entry of `clients`. Also returns the tasks in the order of
/// their turns.
async fn turns<G: Guard>(
    clients: &[&Redlock],
    hold: Duration,
    request: impl Fn(usize, &Redlock) -> LockRequest<G>,
) -> (f64, Vec<usize>) {
    let order = RefCell::new(Vec::new());
    let task = async |(task, redlock): (usize, &&Redlock)| {
        for _ in 0..TURNS {
            let guard = request(task, redlock).await.unwrap();
            order.borrow_mut().push((task, Instant::now()));
            if !hold.is_zero() {
                sleep(hold).await;
            }
            guard.release().await.unwrap();
        }
    };
    join_all(clients.iter().enumerate().map(task)).await;
    // The middle half, in which all tasks contend.
    let order = order.into_inner();
    let steady = &order[order.len() / 4..order.len() * 3 / 4];
    let took = steady[steady.len() - 1].1 - steady[0].1;
    (took.div_duration_f64(RTT) / (steady.len() - 1) as f64, steady.iter().map(|(task, _)| *task).collect())
}

/// Whether no task has a second turn before `others` other turns.
fn rotates(order: &[usize], others: usize) -> bool {
    order.windows(others + 1).all(|window| !window[1..].contains(&window[0]))
}

#[tokio::test(start_paused = true)]
async fn a_turn_takes_two_round_trips_for_every_primitive() {
    let (_cluster, clients) = start::<12>().await;
    let (clients, none) = (clients.each_ref(), Duration::ZERO);
    let plain = turns(&clients, none, |_, redlock| redlock.lock("plain")).await;
    let writer = turns(&clients, none, |_, redlock| redlock.rw_lock("rw").write()).await;
    let pair = turns(&clients, none, |_, redlock| redlock.lock_all(["a", "b"])).await;
    let (permit, order) = turns(&clients, none, |_, redlock| redlock.semaphore("s", 3).acquire()).await;

    for (name, (round_trips, order)) in [("plain", plain), ("writer", writer), ("pair", pair)] {
        assert!(round_trips <= 2.05 && rotates(&order, 11), "{name}: {round_trips}, {order:?}");
    }
    assert!(3.0 * permit <= 2.05 && rotates(&order, 8), "{permit}, {order:?}");
}

#[tokio::test(start_paused = true)]
async fn a_turn_within_a_client_takes_one_round_trip() {
    let (_cluster, [redlock]) = start().await;
    let (round_trips, order) = turns(&[&redlock; 12], Duration::ZERO, |_, redlock| redlock.lock("k")).await;
    assert!(round_trips <= 1.05 && rotates(&order, 11), "{round_trips}, {order:?}");
}

#[tokio::test(start_paused = true)]
async fn turns_within_a_client_overtake_no_other_client() {
    let (_cluster, [busy, other]) = start().await;
    let clients = [&busy, &busy, &busy, &busy, &busy, &other];
    let (round_trips, order) = turns(&clients, Duration::ZERO, |_, redlock| redlock.lock("k")).await;
    assert!(round_trips <= 1.4 && rotates(&order, 5), "{round_trips}, {order:?}");
}

#[tokio::test(start_paused = true)]
async fn permits_serve_as_many_holders_as_plain_locks_do() {
    for permits in [8, 100] {
        let (_cluster, clients) = start::<12>().await;
        let tasks: Vec<_> = clients.iter().cycle().take(3 * permits).collect();
        let (plain, _) =
            turns(&tasks, 2 * RTT, |task, redlock| redlock.lock(format!("k{}", task % permits))).await;
        let (permit, order) =
            turns(&tasks, 2 * RTT, |_, redlock| redlock.semaphore("s", permits).acquire()).await;
        assert!(plain / permit >= 0.95 && rotates(&order, permits), "{permits} permits: {plain}, {permit}");
    }
}
