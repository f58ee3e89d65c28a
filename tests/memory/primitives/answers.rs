//! A refusal is as true as a grant: every answer rests on current replies from enough nodes.

use futures::future::{join_all, try_join_all};
use redquorum::testing::MemoryNode;
use redquorum::testing::hooks::Link;
use redquorum::{LockState, OnceStart, ResumeError};

use super::*;

macro_rules! for_a_plain_lock_and_each_primitive {
    ($($check:ident)*) => {
        for_each_primitive!($($check)*);
        mod plain { $(
            #[tokio::test(start_paused = true)]
            async fn $check() {
                super::$check(|redlock| redlock.lock("k")).await;
            }
        )* }
    };
}

for_a_plain_lock_and_each_primitive!(
    failed_attempt_is_undone_where_replies_are_lost guard_is_released_on_a_suspect_node
    key_that_a_release_missed_refuses_nobody killed_waiters_refuse_no_single_attempt
    tick_has_a_winner_beside_a_dead_clients_key hung_node_delays_a_refusal_by_one_timeout
    timeout_names_the_holder_and_not_an_earlier_outage timeout_names_an_outage_and_not_an_earlier_holder
    close_waits_for_a_minimum_hold_that_ends_in_time close_counts_a_release_after_its_deadline
);

/// The keys that block every primitive here.
const BLOCKING: [&str; 3] = ["k", "k:slot:0", "k:slot:1"];

/// Gives the blocking keys on these nodes to a client that does nothing more for a TTL.
async fn plant(nodes: &[MemoryNode]) {
    let redlock = Redlock::builder().nodes(nodes).without_restart_delay().build().await.unwrap();
    for key in BLOCKING {
        let _parts = redlock.try_acquire(key).await.unwrap().into_parts().await.unwrap();
    }
}

/// A client that is next to the node of its zone, and one [`RTT`] from the others.
async fn in_zone(cluster: &MemoryCluster, zone: usize) -> (Redlock, Vec<MemoryNode>) {
    let routes: Vec<_> = cluster.nodes().iter().map(MemoryNode::route).collect();
    for (node, route) in routes.iter().enumerate() {
        route.set_distance(if node % 3 == zone { Duration::ZERO } else { RTT / 2 });
    }
    let redlock = Redlock::builder().nodes(&routes).without_restart_delay().build().await.unwrap();
    redlock.inspect("first").await.unwrap();
    (redlock, routes)
}

async fn failed_attempt_is_undone_where_replies_are_lost<G: Guard>(make: Make<G>) {
    for (first, silent_for) in (0..5).flat_map(|first| [(first, 0), (first, 500)]) {
        let (cluster, [redlock]) = start().await;
        let mut nodes = cluster.nodes().to_vec();
        nodes.rotate_left(first);
        plant(&nodes[2..4]).await;
        nodes[..2].iter().for_each(MemoryNode::lose_replies);
        drop(redlock.try_acquire("earlier").await.unwrap());
        sleep(ms(silent_for)).await;

        make(&redlock).without_waiting().await.unwrap_err();

        sleep(2 * RTT).await;
        assert!(nodes[..2].iter().all(|node| node.keys().is_empty()), "from node {first}");
    }
}

async fn guard_is_released_on_a_suspect_node<G: Guard>(make: Make<G>) {
    let (cluster, [redlock]) = start().await;
    cluster.minority().iter().for_each(MemoryNode::lose_replies);
    let guard = make(&redlock).await.unwrap();
    sleep(SECOND).await;

    let (released, took) = timed(guard.release()).await;

    assert!(released.is_ok() && took <= 2 * RTT, "{released:?} after {took:?}");
    sleep(2 * RTT).await;
    assert_eq!(keys(&cluster), [""; 0]);
}

async fn key_that_a_release_missed_refuses_nobody<G: Guard>(make: Make<G>) {
    for (missed, wait) in (0..3).flat_map(|node| [(node, Duration::ZERO), (node, 2 * SECOND)]) {
        let cluster = MemoryCluster::new(3);
        let ((redlock, _), (holder, routes)) =
            (in_zone(&cluster, 0).await, in_zone(&cluster, 1).await);
        let held = holder.lock_all(BLOCKING).await.unwrap();
        // This tells the client of a queue.
        make(&redlock).wait(10 * RTT).await.unwrap_err();
        routes[missed].set_link(Link::Reset);
        held.release().await.unwrap();
        // The release returns at a quorum.
        sleep(RTT).await;

        let granted = make(&redlock).wait(wait).await;

        assert!(granted.is_ok(), "node {missed}, a wait of {wait:?}: {granted:?}");
    }
}

async fn killed_waiters_refuse_no_single_attempt<G: Guard>(make: Make<G>) {
    let cluster = MemoryCluster::new(3);
    let ((redlock, _), (killed, routes)) = (in_zone(&cluster, 0).await, in_zone(&cluster, 1).await);
    let held = redlock.lock_all(BLOCKING).await.unwrap();
    let _waiters: Vec<_> = (0..200).map(|_| tokio::spawn(make(&killed).into_future())).collect();
    sleep(SECOND).await;
    make(&redlock).wait(10 * RTT).await.unwrap_err();
    routes.iter().for_each(|route| route.set_link(Link::Reset));
    // A request in steps has held its first keys.
    sleep(TTL + SECOND).await;
    drop(held);

    make(&redlock).without_waiting().await.unwrap();
}

/// Three clients in three zones, and a dead client's keys on one node.
async fn beside_a_dead_client(nodes: usize, dead: usize) -> Vec<Redlock> {
    let cluster = MemoryCluster::new(nodes);
    plant(&cluster.nodes()[dead..=dead]).await;
    join_all((0..3).map(async |zone| in_zone(&cluster, zone).await.0)).await
}

fn each_dead_node() -> impl Iterator<Item = (usize, usize)> {
    [3, 5].into_iter().flat_map(|nodes| (0..nodes).map(move |dead| (nodes, dead)))
}

async fn tick_has_a_winner_beside_a_dead_clients_key<G: Guard>(make: Make<G>) {
    for (nodes, dead) in each_dead_node() {
        let clients = beside_a_dead_client(nodes, dead).await;
        for tick in 0..8 {
            let request =
                |client| make(client).without_waiting().hold_at_least(ms(300)).into_future();
            let has_winner = join_all(clients.iter().map(request)).await.iter().any(Result::is_ok);
            assert!(has_winner, "tick {tick}, node {dead} of {nodes}");
            sleep(ms(500)).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_runs_on_each_tick_beside_a_dead_clients_key() {
    for (nodes, dead) in each_dead_node() {
        let clients = beside_a_dead_client(nodes, dead).await;
        for tick in 0..8 {
            let begin = async |client: &Redlock| {
                let job = client.lock("k").without_waiting().once_per(tick.to_string(), TTL);
                job.allow_volatile_records().begin().await.unwrap()
            };
            let starts = join_all(clients.iter().map(begin)).await;
            let runs =
                starts.into_iter().filter(|start| matches!(start, OnceStart::Due(_))).count();
            assert_eq!(runs, 1, "tick {tick}, node {dead} of {nodes}");
            sleep(ms(500)).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_losers_of_a_split_vote_do_not_take_the_lock_in_turn() {
    let cluster = MemoryCluster::new(3);
    let clients = join_all((0..3).map(|zone| in_zone(&cluster, zone))).await;
    for key in 0..30 {
        let tries =
            clients.iter().map(async |(client, _)| client.try_acquire([key]).await.map(drop));
        assert_eq!(join_all(tries).await.iter().flatten().count(), 1, "key {key}");
    }
}

/// The client that waits for the hung node keeps its vote for longer than the other's quick retries
/// take.
#[tokio::test(start_paused = true)]
async fn a_tick_has_a_winner_if_only_one_client_knows_of_a_hung_node() {
    for key in 0..30 {
        let cluster = MemoryCluster::new(3);
        let ((knowing, _), (other, _)) = (in_zone(&cluster, 0).await, in_zone(&cluster, 1).await);
        cluster.node(2).hang();
        knowing.inspect("first").await.unwrap();
        sleep(ms(500)).await;

        let (one, other) = tokio::join!(knowing.try_acquire([key]), other.try_acquire([key]));

        assert_ne!(one.is_ok(), other.is_ok(), "key {key}");
    }
}

async fn hung_node_delays_a_refusal_by_one_timeout<G: Guard>(make: Make<G>) {
    for first in 0..3 {
        let cluster = MemoryCluster::new(3);
        let (redlock, _) = in_zone(&cluster, 0).await;
        let mut nodes = cluster.nodes().to_vec();
        nodes.rotate_left(first);
        plant(&nodes[..2]).await;
        nodes[0].hang();
        // By the later ones, the node is suspect.
        for _ in 0..4 {
            let (refused, took) = timed(make(&redlock).without_waiting()).await;
            assert!(
                refused.unwrap_err().is_contention() && took < ms(650),
                "node {first}: {took:?}"
            );
        }
    }
}

async fn timeout_names_the_holder_and_not_an_earlier_outage<G: Guard>(make: Make<G>) {
    let cluster = MemoryCluster::new(1);
    let clients =
        try_join_all((0..8).map(|_| cluster.builder().restart_delay(TTL).build())).await.unwrap();
    cluster.node(0).delay(RTT);
    let holder = cluster.builder().build().await.unwrap();
    let requests = clients.iter().map(|client| make(client).wait(3 * TTL).into_future());
    let hold = async {
        sleep(TTL / 2).await;
        holder.lock_all(BLOCKING).await.unwrap()
    };

    let (results, _held) = tokio::join!(join_all(requests), hold);

    for error in results.into_iter().map(Result::unwrap_err) {
        assert!(error.is_contention(), "{error}");
    }
}

async fn timeout_names_an_outage_and_not_an_earlier_holder<G: Guard>(make: Make<G>) {
    for survivor in 0..3 {
        let (cluster, clients) = nodes(3, RTT, Duration::ZERO).await;
        plant(cluster.nodes()).await;
        let requests = clients.iter().map(|client| make(client).wait(5 * SECOND).into_future());
        let outage = async {
            sleep(SECOND).await;
            (1..3).for_each(|step| cluster.node((survivor + step) % 3).crash());
        };

        let (results, ()) = tokio::join!(join_all(requests), outage);

        for error in results.into_iter().map(Result::unwrap_err) {
            assert!(!error.is_contention(), "node {survivor} is left: {error}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn one_key_beside_a_silent_majority_proves_no_holder() {
    let (cluster, clients) = nodes(1, RTT, Duration::ZERO).await;
    plant(cluster.minority()).await;
    cluster.majority().iter().for_each(MemoryNode::hang);
    let attempt = tokio::spawn(clients[0].lock("k").without_waiting().into_future());
    sleep(SECOND).await;

    cluster.node(2).crash();

    assert!(matches!(attempt.await.unwrap(), Err(AcquireError::NoQuorum { .. })));
}

#[tokio::test(start_paused = true)]
async fn an_inspection_says_when_it_cannot_tell() {
    let cluster = MemoryCluster::new(3);
    cluster.nodes().iter().for_each(|node| node.set_age(10 * TTL));
    let redlock = cluster.builder().restart_delay(TTL).build().await.unwrap();
    let inspect = async || redlock.inspect("k").await.unwrap();
    assert_eq!(inspect().await.state(), LockState::Free);
    plant(&cluster.nodes()[..2]).await;
    assert_eq!(inspect().await.state(), LockState::Held);

    for fail in [MemoryNode::hang, MemoryNode::wipe] {
        fail(cluster.node(0));
        let seen = inspect().await;
        assert_eq!(seen.state(), LockState::Unknown);
        assert!(seen.to_string().starts_with("lock \"k\": holder unknown"), "{seen}");
        assert_eq!(redlock.list("k").await.unwrap().locks[0].state(), LockState::Unknown);
        assert_eq!(redlock.inspect_permits("k").await.unwrap()[0].1.state(), LockState::Unknown);
        cluster.heal();
        sleep(RTT).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_a_rival_has_taken_is_lost_although_a_node_is_down() {
    let cluster = MemoryCluster::new(3);
    let (redlock, _) = in_zone(&cluster, 0).await;
    let parts = redlock.try_acquire("k").await.unwrap().into_parts().await.unwrap();
    let mut extended = redlock.try_acquire("k:slot:0").await.unwrap();
    let released = redlock.try_acquire("k:slot:1").await.unwrap();
    cluster.node(2).crash();
    cluster
        .nodes()
        .iter()
        .for_each(|node| BLOCKING.iter().for_each(|key| assert!(node.forget(key))));
    plant(&cluster.nodes()[..2]).await;

    assert!(matches!(extended.extend(TTL).await, Err(redquorum::ExtendError::Lost { .. })));
    assert!(matches!(released.release().await, Err(redquorum::ReleaseError::TakenOver { .. })));
    let resumed = redlock.resume(parts).await;
    assert!(matches!(resumed, Err(ResumeError::Lost { .. })), "{resumed:?}");
}

async fn close_waits_for_a_minimum_hold_that_ends_in_time<G: Guard>(make: Make<G>) {
    for (hold, is_clean, waits) in [(SECOND, true, SECOND), (6 * SECOND, false, Duration::ZERO)] {
        let (cluster, [redlock]) = start().await;
        drop(make(&redlock).hold_at_least(hold).await.unwrap());

        let (closed, took) = timed(redlock.close(5 * SECOND)).await;

        assert_eq!((closed, keys(&cluster).is_empty()), (is_clean, is_clean));
        assert!(waits <= took && took <= waits + 10 * RTT, "{took:?}");
    }
}

async fn close_counts_a_release_after_its_deadline<G: Guard>(make: Make<G>) {
    let (cluster, [redlock]) = start().await;
    let guard = make(&redlock).await.unwrap();
    tokio::spawn(async move { guard.lost().await });

    assert!(redlock.close(SECOND).await);
    assert_eq!(keys(&cluster), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_held_key_without_waiters_refuses_on_time() {
    let (_cluster, [redlock, other]) = start().await;
    let _held = other.try_acquire("k").await.unwrap();
    // The first tells the client of a queue.
    for wait in [ms(300), ms(300), ms(2_500), Duration::ZERO] {
        let (refused, took) = timed(redlock.lock("k").wait(wait)).await;
        assert!(
            refused.unwrap_err().is_contention() && took == wait.max(RTT),
            "{wait:?}: {took:?}"
        );
    }
}

/// A waiter's claim can reach the queue node before the others. A try that took it for a stray key
/// would win those.
#[tokio::test(start_paused = true)]
async fn single_attempts_do_not_take_the_key_from_a_claiming_waiter() {
    for (zone, after) in (0..3).flat_map(|zone| (0..40).map(move |step| (zone, step * RTT / 10))) {
        let cluster = MemoryCluster::new(3);
        let (waiter, _) = in_zone(&cluster, zone).await;
        let other = cluster.builder().build().await.unwrap();
        let held = other.try_acquire("k").await.unwrap();
        // This tells the client of a queue.
        other.lock("k").wait(10 * RTT).await.unwrap_err();
        let claim = waiting(waiter.lock("k")).await;
        held.release().await.unwrap();
        sleep(after).await;

        let tried = other.try_acquire("k").await;

        assert!(tried.is_err_and(|error| error.is_contention()), "zone {zone}, after {after:?}");
        assert!(claim.await.unwrap().is_valid());
    }
}

#[tokio::test(start_paused = true)]
async fn a_loop_of_single_attempts_starves_no_waiter_with_slower_routes() {
    for zone in 0..3 {
        let cluster = MemoryCluster::new(3);
        let (waiter, _) = in_zone(&cluster, zone).await;
        let near = cluster.builder().build().await.unwrap();
        let tries = tokio::spawn(async move {
            loop {
                if let Ok(guard) = near.try_acquire("k").await {
                    sleep(2 * RTT).await;
                    guard.release().await.unwrap();
                }
                sleep(ms(1)).await;
            }
        });
        sleep(ms(233)).await;

        let granted = waiter.lock("k").wait(20 * RTT).await;

        assert!(granted.is_ok(), "zone {zone}: {granted:?}");
        tries.abort();
    }
}
