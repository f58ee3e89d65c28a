//! A request without waiting behaves like `try_lock` on a fair mutex, also if the nodes are in
//! three zones.

use futures::FutureExt;
use futures::future::join_all;
use redquorum::testing::MemoryNode;
use tokio::task::JoinSet;

use super::traffic::scatter;
use super::*;

const TICKS: usize = 400;

/// The time that a message takes between two zones.
const DISTANCE: Duration = ms(20);
const ROUND_TRIP: Duration = ms(40);

/// Each client is next to the nodes of its own zone.
async fn zones(nodes: usize, clients: usize) -> (MemoryCluster, Vec<Redlock>) {
    let cluster = MemoryCluster::with_seed(nodes, 1);
    cluster.nodes().iter().for_each(|node| node.set_age(10 * TTL));
    let mut built = Vec::new();
    for client in 0..clients {
        let routes: Vec<_> = cluster.nodes().iter().map(MemoryNode::route).collect();
        for (node, route) in routes.iter().enumerate() {
            route.set_distance(if node % 3 == client % 3 { Duration::ZERO } else { DISTANCE });
        }
        let redlock = Redlock::builder().nodes(&routes).build().await.unwrap();
        redlock.inspect("first").await.unwrap();
        built.push(redlock);
    }
    (cluster, built)
}

/// All clients try within half the distance. Returns how many won, and requires that the others
/// read "held" in time.
async fn tick<G: Guard>(
    number: usize,
    clients: &[Redlock],
    make: impl Fn(&Redlock) -> LockRequest<G>,
) -> usize {
    let attempts = clients.iter().enumerate().map(|(index, client)| {
        let request = make(client).without_waiting();
        async move {
            sleep(ms(scatter(number * 64 + index) as u64 % 10)).await;
            timed(request).await
        }
    });
    let results = join_all(attempts).await;
    for (result, took) in &results {
        assert!(result.as_ref().err().is_none_or(AcquireError::is_contention), "{result:?}");
        assert!(*took <= 12 * ROUND_TRIP, "an attempt took {took:?}");
    }
    let winners = results.iter().filter(|(result, _)| result.is_ok()).count();
    drop(results);
    sleep(10 * ROUND_TRIP).await;
    winners
}

#[derive(Clone, Copy, Debug)]
enum FirstNode {
    Up,
    Down,
    Restarted,
}

async fn somebody_wins<G: Guard>(
    permits: usize,
    make: impl Fn(&Redlock, String) -> LockRequest<G>,
) {
    for (nodes, clients) in
        [(3, 3), (5, 3), (3, 9), (5, 9)].into_iter().filter(|(_, clients)| *clients > permits)
    {
        for first_node in [FirstNode::Up, FirstNode::Down, FirstNode::Restarted] {
            let (cluster, clients) = zones(nodes, clients).await;
            let mut missed = 0;
            for number in 0..TICKS {
                match first_node {
                    FirstNode::Down if number == 0 => cluster.node(0).crash(),
                    FirstNode::Restarted if number % 10 == 0 => cluster.node(0).wipe(),
                    _ => {}
                }
                // Several names, so that each node is the best for some.
                let winners =
                    tick(number, &clients, |client| make(client, format!("k{}", number % 7))).await;
                assert!(winners <= permits);
                missed += usize::from(winners < permits);
            }
            let case = format!("{nodes} nodes, {} clients, {first_node:?}", clients.len());
            assert!(missed <= TICKS / 200, "{missed} of {TICKS} ticks left the lock free: {case}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn somebody_wins_a_lock_on_a_common_tick() {
    somebody_wins(1, |client, name| client.lock(name)).await;
}

#[tokio::test(start_paused = true)]
async fn somebody_wins_a_lock_with_a_minimum_hold_on_a_common_tick() {
    somebody_wins(1, |client, name| client.lock(name).hold_at_least(ms(200))).await;
}

#[tokio::test(start_paused = true)]
async fn somebody_wins_a_write_lock_on_a_common_tick() {
    somebody_wins(1, |client, name| client.rw_lock(name).write()).await;
}

#[tokio::test(start_paused = true)]
async fn somebody_wins_several_keys_on_a_common_tick() {
    somebody_wins(1, |client, name| client.lock_all([format!("{name}a"), format!("{name}b")]))
        .await;
}

#[tokio::test(start_paused = true)]
async fn every_permit_is_won_on_a_common_tick() {
    somebody_wins(5, |client, name| client.semaphore(name, 5).acquire()).await;
}

/// The worker tries again as soon as it has dropped its guard.
async fn a_looping_worker_starves_no_waiter<G: Guard>(make: Make<G>) {
    for distance in [ms(1), ms(20)] {
        let (_cluster, clients) = nodes(2, distance, Duration::ZERO).await;
        let (worker, mut task) = (clients[0].clone(), JoinSet::new());
        task.spawn(async move {
            loop {
                let guard = make(&worker).without_waiting().await;
                sleep(ms(if guard.is_ok() { 50 } else { 1 })).await;
            }
        });
        for round in 0..20 {
            sleep(ms(500 + 7 * round)).await;
            let (guard, took) = timed(make(&clients[1]).wait(30 * SECOND)).await;
            assert!(
                guard.is_ok() && took <= 4 * (ms(50) + 3 * distance),
                "{guard:?} after {took:?}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_worker_that_tries_in_a_loop_starves_no_waiter() {
    a_looping_worker_starves_no_waiter(|client| client.lock("k")).await;
    a_looping_worker_starves_no_waiter(|client| client.lock_all(["a", "k"])).await;
    a_looping_worker_starves_no_waiter(|client| client.semaphore("k", 1).acquire()).await;
    a_looping_worker_starves_no_waiter(|client| client.rw_lock("k").write()).await;
}

async fn a_key_that_was_contended_is_granted<G: Guard>(make: Make<G>) {
    for wait in [Duration::ZERO, ms(1)] {
        let (_cluster, [redlock, other]) = start().await;
        let guard = make(&redlock).await.unwrap();
        let waiter = waiting(make(&other)).await;
        drop(guard);
        drop(waiter.await.unwrap());
        sleep(3 * SECOND).await;
        make(&redlock).wait(wait).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_wait_below_the_round_trip_gets_a_free_key_that_was_contended() {
    a_key_that_was_contended_is_granted(|client| client.lock("k")).await;
    a_key_that_was_contended_is_granted(|client| client.lock_all(["a", "k"])).await;
    a_key_that_was_contended_is_granted(|client| client.semaphore("k", 1).acquire()).await;
    a_key_that_was_contended_is_granted(|client| client.rw_lock("k").write()).await;
}

#[tokio::test(start_paused = true)]
async fn a_free_key_and_a_held_one_each_cost_one_round_trip() {
    let (_cluster, clients) = zones(3, 2).await;
    let (guard, took) = timed(clients[0].try_acquire("k")).await;
    assert!(guard.is_ok() && took == ROUND_TRIP, "{guard:?} after {took:?}");
    let (refused, took) = timed(clients[1].try_acquire("k")).await;
    assert!(
        refused.as_ref().is_err_and(AcquireError::is_contention) && took == ROUND_TRIP,
        "{refused:?} after {took:?}"
    );
}

/// An attempt costs each node a write, and at most an undo.
#[tokio::test(start_paused = true)]
async fn retries_do_not_multiply_the_traffic_of_a_hot_key() {
    const ATTEMPTS: usize = 3_000;
    let (cluster, clients) = zones(3, 9).await;
    let executed = || cluster.nodes().iter().map(MemoryNode::executed).sum::<u64>() as usize;
    let (before, mut calls) = (executed(), JoinSet::new());
    for attempt in 0..ATTEMPTS {
        let request = clients[scatter(attempt) % clients.len()].lock("k").without_waiting();
        calls.spawn(async {
            let guard = request.await;
            sleep(ms(50)).await;
            guard.is_ok()
        });
        sleep(ms(5)).await;
    }
    let grants = calls.join_all().await.into_iter().filter(|is_granted| *is_granted).count();
    let commands = executed() - before;
    println!("{grants} grants, {commands} commands");
    assert!(grants > 50 && commands <= 2 * 3 * ATTEMPTS, "{grants} grants, {commands} commands");
}

/// It has no turn to donate, since it takes its entry out of the queue at once.
#[tokio::test(start_paused = true)]
async fn a_refused_attempt_costs_no_more_beside_a_long_queue() {
    let mut costs = Vec::new();
    for waiters in [1, 8] {
        let (cluster, [redlock, other]) = start().await;
        let executed = || cluster.nodes().iter().map(MemoryNode::executed).sum::<u64>();
        let _guard = other.lock("k").await.unwrap();
        let mut calls = Vec::new();
        for _ in 0..waiters {
            calls.push(waiting(other.lock("k")).await);
        }
        // This tells the client of the queue.
        redlock.lock("k").wait(ms(100)).await.unwrap_err();
        sleep(ms(100)).await;

        let cost = async || {
            let before = executed();
            assert!(redlock.try_acquire("k").await.unwrap_err().is_contention());
            sleep(ms(50)).await;
            executed() - before
        };
        // One of the two may coincide with the waiters' poll.
        costs.push(cost().await.min(cost().await));
    }
    assert_eq!(costs[0], costs[1]);
}

#[tokio::test(start_paused = true)]
async fn a_holder_is_no_split_vote_if_one_of_its_nodes_fails_after_its_reply() {
    // Each key has another best node.
    for key in ["a", "b", "c", "d", "e", "f"] {
        let (cluster, clients) = zones(3, 2).await;
        let _guard = clients[0].lock(key).await.unwrap();
        cluster.node(0).forget(key);
        let crash = async {
            sleep(DISTANCE / 2).await;
            cluster.node(1).crash();
        };

        let ((refused, took), ()) = tokio::join!(timed(clients[1].try_acquire(key)), crash);

        assert!(refused.unwrap_err().is_contention());
        assert_eq!(took, 2 * ROUND_TRIP, "{key}: one attempt and its undo");
    }
}

#[tokio::test(start_paused = true)]
async fn a_short_wait_that_comes_from_the_queue_settles_a_split_vote_too() {
    for key in ["a", "b", "c", "d", "e", "f"] {
        let (cluster, clients) = zones(3, 2).await;
        cluster.node(1).crash();
        let guard = clients[1].lock(key).await.unwrap();
        // This tells the client of a queue.
        clients[0].lock(key).wait(5 * ROUND_TRIP).await.unwrap_err();
        drop(guard);
        sleep(2 * SECOND).await;

        let (short, single) =
            tokio::join!(clients[0].lock(key).wait(ms(1)), clients[1].try_acquire(key));

        assert_ne!(short.is_ok(), single.is_ok(), "{key}: {short:?}, {single:?}");
    }
}

/// The clients' timeouts still fit the earlier latency.
#[tokio::test(start_paused = true)]
async fn somebody_wins_the_first_tick_after_a_step_in_latency() {
    for number in 0..1_000 {
        let cluster = MemoryCluster::with_seed(5, 1);
        cluster.nodes().iter().for_each(|node| node.set_age(10 * TTL));
        let mut clients = Vec::new();
        for client in 0..5 {
            let routes: Vec<_> = cluster.nodes().iter().map(MemoryNode::route).collect();
            let redlock = Redlock::builder().nodes(&routes).build().await.unwrap();
            redlock.inspect("first").await.unwrap();
            for (node, route) in routes.iter().enumerate() {
                route.set_distance(ms(125 + scatter(number * 25 + client * 5 + node) as u64 % 50));
            }
            clients.push(redlock);
        }
        let attempts = clients.iter().map(|client| client.try_acquire(format!("k{number}")));

        let results = join_all(attempts).await;

        assert_eq!(results.iter().flatten().count(), 1, "k{number}");
    }
}

#[tokio::test(start_paused = true)]
async fn somebody_wins_a_tick_of_short_waits_after_all_have_queued() {
    for (number, wait) in (0..600).zip([1, 20, 60].into_iter().cycle()) {
        let key = format!("k{number}");
        let (cluster, clients) = zones(3, 3 + number % 4).await;
        cluster.node(2).crash();
        let guard = clients[number % 3].lock(&key).await.unwrap();
        let mut turns = JoinSet::new();
        for client in &clients {
            let request = client.lock(&key).wait_forever();
            turns.spawn(async { request.await.unwrap().release().await.unwrap() });
        }
        sleep(5 * ROUND_TRIP).await;
        drop(guard);
        turns.join_all().await;
        sleep(2 * SECOND).await;

        let attempts = clients.iter().enumerate().map(|(index, client)| {
            let request = client.lock(&key).wait(ms(wait));
            sleep(ms(scatter(number * 64 + index) as u64 % 3)).then(|()| request.into_future())
        });
        let results = join_all(attempts).await;

        assert_eq!(
            results.iter().flatten().count(),
            1,
            "{key} with a wait of {wait} ms: {results:?}"
        );
    }
}

/// A distant waiter's reservation lasts longer than the worker's own would.
#[tokio::test(start_paused = true)]
async fn a_near_worker_that_tries_in_a_loop_starves_no_distant_waiter() {
    for distance in [ms(50), ms(150)] {
        let (cluster, mut clients) = nodes(1, ms(1), Duration::ZERO).await;
        let routes: Vec<_> = cluster.nodes().iter().map(MemoryNode::route).collect();
        routes.iter().for_each(|route| route.set_distance(distance));
        let distant =
            Redlock::builder().nodes(&routes).without_restart_delay().build().await.unwrap();
        distant.inspect("first").await.unwrap();
        let (worker, mut task) = (clients.remove(0), JoinSet::new());
        task.spawn(async move {
            loop {
                let guard = worker.try_acquire("k").await;
                sleep(ms(if guard.is_ok() { 50 } else { 1 })).await;
                drop(guard);
                sleep(ms(10)).await;
            }
        });
        for round in 0..100 {
            sleep(ms(500 + 7 * round)).await;
            let (guard, took) = timed(distant.lock("k")).await;
            assert!(guard.is_ok() && took <= 24 * distance, "{guard:?} after {took:?}");
        }
    }
}
