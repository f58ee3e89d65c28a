//! More requests than the nodes or a key can serve. Load is offered at a fixed rate, by callers
//! that give up.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::task::Poll;

use futures::FutureExt;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::traffic::{SUPPORTED_SPACING, cycle, job, offer, scatter, weak_nodes, work};
use super::*;

for_each_primitive!(
    a_hot_key_is_served_at_capacity_when_callers_cancel
    a_hot_key_is_served_when_each_client_has_one_caller
    callers_with_different_waits_end_in_time_and_leave_no_place_asleep
);

/// The locks a second that so many patient callers get.
async fn closed_loop<G: Guard>(
    callers: usize,
    request: impl Fn(usize) -> LockRequest<G> + Send + Sync + 'static,
) -> u32 {
    let (request, served, mut tasks) =
        (Arc::new(request), Arc::new(AtomicU32::new(0)), JoinSet::new());
    for caller in 0..callers {
        let (request, served) = (request.clone(), served.clone());
        tasks.spawn(async move {
            while cycle(request(caller), 100 * TTL).await {
                served.fetch_add(1, Ordering::Relaxed);
            }
        });
    }
    sleep(SECOND).await;
    let before = served.load(Ordering::Relaxed);
    sleep(2 * SECOND).await;
    let rate = (served.load(Ordering::Relaxed) - before) / 2;
    tasks.shutdown().await;
    sleep(SECOND).await;
    rate
}

#[tokio::test(start_paused = true)]
async fn a_burst_of_single_attempts_on_free_keys_succeeds() {
    let (_cluster, [redlock]) = start().await;
    let attempts = (0..5_000)
        .map(|key| tokio::spawn(cycle(redlock.lock(format!("k{key}")).without_waiting(), TTL)));
    let results = futures::future::try_join_all(attempts).await.unwrap();
    assert_eq!(results.iter().filter(|is_granted| !**is_granted).count(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_burst_of_runs_costs_no_more_requests_than_one_after_the_other() {
    let (cluster, clients) = nodes(1, ms(1), Duration::from_micros(200)).await;
    let before = cluster.node(0).executed();
    let runs = (0..12_000).map(|key| {
        let request = clients[0].lock(format!("k{key}"));
        tokio::spawn(async { request.run(async |_| Ok::<_, std::io::Error>(())).await.is_ok() })
    });
    let results = futures::future::try_join_all(runs).await.unwrap();
    assert_eq!(results.iter().filter(|is_granted| !**is_granted).count(), 0);
    let requests = cluster.node(0).executed() - before;
    assert!(requests < 25_000, "{requests} requests");
}

#[tokio::test(start_paused = true)]
async fn free_keys_are_served_at_capacity_and_held_locks_stay_held() {
    for (rate, patience) in [(2_000, ms(500)), (6_000, 100 * TTL)] {
        let (_cluster, redlock) = weak_nodes().await;
        let held =
            (0..20).map(|key| redlock.lock(format!("held{key}")).ttl(2 * SECOND).into_future());
        let held = futures::future::try_join_all(held).await.unwrap();

        let served = offer(rate, 3, |key| cycle(redlock.lock(format!("k{key}")), patience)).await;
        assert!(
            served[0] >= 700 && served[1..].iter().all(|count| *count >= 800),
            "{served:?} of {rate}"
        );
        assert!(held.iter().all(|guard| guard.is_valid()));
    }
}

/// Floods the weakest supported nodes with calls that are cancelled after `patience`. That must
/// cost neither a held lock, nor for long the locks of a few ordinary callers.
async fn survives_a_flood<F>(patience: Duration, call: impl Fn(Redlock, String) -> F)
where
    F: Future<Output = ()> + Send + 'static,
{
    let (_cluster, clients) = nodes(1, ms(1), SUPPORTED_SPACING).await;
    let redlock = &clients[0];
    let held = redlock.lock("held").ttl(2 * SECOND).await.unwrap();
    let flood = offer(16_000, 3, |key| {
        timeout(patience, call(redlock.clone(), format!("f{key}"))).map(|_| true)
    });
    let others = offer(20, 3, |key| cycle(redlock.lock(format!("k{key}")), SECOND));
    let (_, served) = tokio::join!(flood, others);
    assert!(held.is_valid(), "lost beside callers that wait {patience:?}");
    assert!(served[2] >= 17, "{served:?} beside callers that wait {patience:?}");
}

/// Such callers come from a runtime that has fallen behind, or from deadlines that were mostly
/// spent elsewhere.
#[tokio::test(start_paused = true)]
async fn callers_that_cancel_before_the_reply_do_not_flood_the_nodes() {
    for patience in [ms(0), ms(2), ms(20)] {
        survives_a_flood(patience, async |redlock, key| drop(redlock.acquire(key).await)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn queries_do_not_flood_the_nodes() {
    survives_a_flood(ms(0), async |redlock, key| drop(redlock.inspect(key).await)).await;
    survives_a_flood(TTL, async |redlock, key| drop(redlock.inspect(key).await)).await;
    survives_a_flood(ms(200), async |redlock, key| drop(redlock.inspect_permits(key).await)).await;
    survives_a_flood(ms(200), async |redlock, _| drop(redlock.election("e").leader().await)).await;
    survives_a_flood(ms(200), async |redlock, key| drop(redlock.history(key).await)).await;
    survives_a_flood(ms(200), async |redlock, key| {
        drop(redlock.lock(key).once_per("p", TTL).success().await)
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn queries_are_answered_while_locks_overload_the_client() {
    let (_cluster, redlock) = weak_nodes().await;
    let locks = offer(5_000, 2, |key| cycle(redlock.lock(format!("k{key}")), TTL));
    let queries = async {
        sleep(SECOND).await;
        for _ in 0..20 {
            let (leader, took) = timed(redlock.election("e").leader()).await;
            assert!(leader.is_ok() && took < ms(300), "{leader:?} after {took:?}");
        }
    };
    tokio::join!(locks, queries);
}

#[tokio::test(start_paused = true)]
async fn a_query_that_gets_no_turn_says_so_and_does_not_call_the_key_free() {
    let (_cluster, redlock) = weak_nodes().await;
    let _leadership = redlock.election("e").campaign("me").await.unwrap();
    let ask = |election: redquorum::Election| async move { election.leader().await };
    let queries: JoinSet<_> = (0..10_000).map(|_| ask(redlock.election("e"))).collect();
    let (answered, refused): (Vec<_>, Vec<_>) =
        queries.join_all().await.into_iter().partition(Result::is_ok);

    assert!(answered.len() > 1_000 && answered.iter().all(|leader| matches!(leader, Ok(Some(_)))));
    assert!(!refused.is_empty());
    for error in refused.into_iter().filter_map(Result::err) {
        assert!(error.to_string().contains("overloaded"), "{error:#}");
    }
}

#[tokio::test(start_paused = true)]
async fn callers_that_cancel_before_the_reply_do_not_cap_a_distant_client() {
    let (_cluster, clients) = nodes(1, ms(100), Duration::ZERO).await;
    let patience = |key| if scatter(key).is_multiple_of(2) { ms(50) } else { SECOND };
    let served =
        offer(2_000, 4, |key| cycle(clients[0].lock(format!("k{key}")), patience(key))).await;
    assert!(served[1..].iter().all(|count| *count >= 900), "{served:?}");
}

/// These have no error for it, so a refusal would look like a free key or a job that never ran.
#[tokio::test(start_paused = true)]
async fn inspect_and_success_wait_for_their_turn() {
    let (_cluster, redlock) = weak_nodes().await;
    let _held = redlock.lock("k").await.unwrap();
    assert!(job(redlock.lock("job")).await);
    let ask = |call: usize, redlock: Redlock| async move {
        if call.is_multiple_of(2) {
            redlock.inspect("k").await.unwrap().holder().is_some()
        } else {
            redlock.lock("job").once_per("p", 100 * TTL).success().await.unwrap().is_some()
        }
    };
    let queries: JoinSet<_> = (0..4_000).map(|call| ask(call, redlock.clone())).collect();
    assert!(queries.join_all().await.iter().all(|is_found| *is_found));
}

/// The edge of the supported conditions: 2,000 locks a second on each node, and 100 for each
/// client.
#[tokio::test(start_paused = true)]
async fn ten_times_the_capacity_costs_no_lock_and_little_of_the_rate() {
    for (count, wait, patience) in
        [(1, TTL, ms(500)), (20, TTL, ms(500)), (20, ms(500), TTL), (20, TTL, TTL)]
    {
        let (_cluster, clients) = nodes(count, ms(1), SUPPORTED_SPACING).await;
        let held = clients[0].lock("held").await.unwrap();
        let call = |key: usize| {
            cycle(clients[scatter(key) % count].lock(format!("k{key}")).wait(wait), patience)
        };
        let served = offer(20_000, 12, call).await;
        let rate = served[4..].iter().sum::<u32>() / 8;
        assert!(
            held.is_valid() && rate >= 1_600,
            "{served:?} for {count} clients, {wait:?}, {patience:?}"
        );
    }
}

/// The fleet's minimums alone would make the nodes' queue longer than these callers wait.
#[tokio::test(start_paused = true)]
async fn twice_the_capacity_wastes_little_on_callers_that_cancel_soon() {
    let (_cluster, clients) = nodes(20, ms(1), SUPPORTED_SPACING).await;
    let call = |key: usize| cycle(clients[scatter(key) % 20].lock(format!("k{key}")), ms(200));
    let served = offer(4_000, 12, call).await;
    assert!(served[4..].iter().sum::<u32>() / 8 >= 1_940, "{served:?} of 2,000");
}

/// All clients return at once, each with a backlog and with cleanups for the attempts that were in
/// flight.
#[tokio::test(start_paused = true)]
async fn an_overloaded_fleet_keeps_its_locks_and_its_rate_through_an_outage() {
    for fail in [redquorum::testing::MemoryNode::crash, redquorum::testing::MemoryNode::hang] {
        let (cluster, clients) = nodes(20, ms(1), SUPPORTED_SPACING).await;
        let held = clients[0].lock("held").await.unwrap();
        let outage = async {
            sleep(4 * SECOND).await;
            cluster.nodes()[..2].iter().for_each(fail);
            sleep(3 * SECOND).await;
            cluster.heal();
            cluster.nodes().iter().for_each(|node| node.space_requests(SUPPORTED_SPACING));
        };
        let call = |key: usize| {
            cycle(clients[scatter(key) % 20].lock(format!("k{key}")).wait(SECOND), TTL)
        };
        let ((), served) = tokio::join!(outage, offer(8_000, 20, call));
        assert!(served[9] >= 1_000, "no recovery within 3 s: {served:?}");
        assert!(held.is_valid() && served[12..].iter().sum::<u32>() / 8 >= 1_600, "{served:?}");
    }
}

/// A job that is done needs no lock, so only its first read can be limited.
#[tokio::test(start_paused = true)]
async fn a_job_that_is_done_does_not_flood_the_nodes() {
    survives_a_flood(TTL, async |redlock, key| {
        if key != "f0" {
            sleep(ms(100)).await;
        }
        let job = redlock.lock("job").once_per("p", TTL);
        drop(timeout(ms(200), job.run(async |_| Ok::<_, redquorum::Error>(()))).await);
    })
    .await;
}

/// Most of a job's commands follow its attempt.
#[tokio::test(start_paused = true)]
async fn too_many_jobs_cost_no_held_lock_and_some_are_recorded() {
    for count in [1, 20] {
        let (_cluster, clients) = nodes(count, ms(1), SUPPORTED_SPACING).await;
        let held = clients[0].lock("held").await.unwrap();
        let call = |key: usize| job(clients[key % count].lock(format!("k{key}")).wait(ms(500)));
        let served = offer(3_200, 15, call).await;
        assert!(
            held.is_valid() && served[5..].iter().sum::<u32>() >= 1_600,
            "{served:?} with {count} clients"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_quorum_that_needs_a_distant_node_is_not_mistaken_for_congestion() {
    let (cluster, clients) = nodes(1, ms(1), Duration::ZERO).await;
    cluster.node(2).delay(ms(180));
    let load = offer(100, 4, |key| cycle(clients[0].lock(format!("k{key}")), ms(300)));
    let (served, ()) = tokio::join!(load, sleep(SECOND).map(|()| cluster.node(0).crash()));
    assert!(served[2..].iter().all(|count| *count >= 98), "{served:?}");
}

#[tokio::test(start_paused = true)]
async fn an_outage_costs_little_traffic_and_the_full_rate_returns_with_the_quorum() {
    for fail in [redquorum::testing::MemoryNode::crash, redquorum::testing::MemoryNode::hang] {
        let (cluster, redlock) = weak_nodes().await;
        let outage = async {
            cluster.nodes()[..2].iter().for_each(fail);
            sleep(8 * SECOND).await;
            cluster.nodes()[..2].iter().for_each(|node| {
                node.heal();
                node.space_requests(Duration::from_micros(500));
            });
            cluster.node(2).executed()
        };
        let load = offer(500, 13, |key| cycle(redlock.lock(format!("k{key}")), 100 * TTL));
        let (requests, served) = tokio::join!(outage, load);
        assert!(requests < 16_500, "{requests} requests for 4,000 calls");
        assert!(served[10..].iter().all(|count| *count >= 490), "{served:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_limit_does_not_cap_a_distant_client() {
    let (_cluster, mut clients) = nodes(1, ms(100), Duration::ZERO).await;
    let redlock = clients.remove(0);
    let rate = closed_loop(1_500, move |caller| redlock.lock(format!("k{caller}"))).await;
    assert!(rate >= 7_000, "{rate} of 7,500 locks a second");
}

/// Polls a future only `lag` after each wake-up, as a busy runtime does.
async fn lagging<T>(lag: Duration, future: impl Future<Output = T>) -> T {
    let mut future = std::pin::pin!(future);
    loop {
        if let Poll::Ready(output) =
            std::future::poll_fn(|cx| Poll::Ready(future.as_mut().poll(cx))).await
        {
            return output;
        }
        let mut polls = [Poll::Pending].into_iter();
        std::future::poll_fn(|_| polls.next().unwrap_or(Poll::Ready(()))).await;
        sleep(lag).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_busy_runtime_is_not_mistaken_for_saturated_nodes() {
    let (_cluster, clients) = nodes(1, ms(1), Duration::ZERO).await;
    let call = |key| {
        lagging(ms(scatter(key) as u64 % 100), cycle(clients[0].lock(format!("k{key}")), TTL))
    };
    let served = offer(2_000, 3, call).await;
    assert!(served[1..].iter().all(|count| *count >= 1_900), "{served:?}");
}

#[tokio::test(start_paused = true)]
async fn a_wait_in_the_backlog_ends_on_time_or_with_the_client() {
    let (_cluster, redlock) = weak_nodes().await;
    let spawn = |key, wait| tokio::spawn(timed(redlock.lock(format!("k{key}")).wait(wait)));
    let patient: Vec<_> = (0..3_000).map(|key| spawn(key, Duration::MAX)).collect();
    sleep(ms(1)).await;

    let (result, took) = spawn(3_000, ms(30)).await.unwrap();
    assert!(result.unwrap_err().is_overload() && (ms(30)..ms(33)).contains(&took), "{took:?}");

    redlock.close(Duration::ZERO).await;
    for (result, took) in futures::future::try_join_all(patient).await.unwrap().split_off(1_000) {
        assert!(
            matches!(result, Err(AcquireError::Closed)) && took < ms(40),
            "{result:?} after {took:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn long_waits_in_the_backlog_end_on_time() {
    let (_cluster, redlock) = weak_nodes().await;
    let call = |key| {
        let wait = ms(900 + scatter(key) as u64 % 1_500);
        timed(redlock.lock(format!("k{key}")).wait(wait))
            .map(move |(result, took)| result.err().map(|_| (wait, took)))
    };
    let calls: JoinSet<_> = (0..7_000).map(call).collect();
    let failed: Vec<_> = calls.join_all().await.into_iter().flatten().collect();
    assert!(failed.len() > 1_000, "{}", failed.len());
    for (wait, took) in failed {
        assert!((wait..wait + ms(3)).contains(&took), "{took:?} for a wait of {wait:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn requests_in_the_backlog_follow_a_node_change() {
    let cluster = MemoryCluster::new(6);
    let (old, new) = cluster.nodes().split_at(3);
    let redlock = Redlock::builder().nodes(old).without_restart_delay().build().await.unwrap();
    old.iter().for_each(|node| node.space_requests(Duration::from_micros(500)));
    let calls: JoinSet<_> =
        (0..2_000).map(|key| cycle(redlock.lock(format!("k{key}")), TTL)).collect();
    sleep(ms(10)).await;

    redlock.change_nodes(old, new).await.unwrap();
    assert!(calls.join_all().await.iter().all(|is_granted| *is_granted));
    assert!(new[0].executed() > 2_000, "{}", new[0].executed());
}

#[tokio::test(start_paused = true)]
async fn a_request_that_runs_out_of_time_in_the_client_says_so() {
    for waits in [false, true] {
        let (_cluster, redlock) = weak_nodes().await;
        let shape = |request: LockRequest| {
            if waits { request.wait(ms(300)) } else { request.without_waiting() }
        };
        let calls = (0..7_000)
            .map(|key| tokio::spawn(shape(redlock.lock(format!("k{key}"))).into_future()));
        let results = futures::future::try_join_all(calls).await.unwrap();
        let errors: Vec<_> = results.into_iter().filter_map(Result::err).collect();
        assert!(errors.len() > 1_000, "{}", errors.len());
        for error in errors {
            assert!(error.is_overload() && !error.is_contention(), "{error:?}");
            assert_eq!(matches!(error, AcquireError::NoQuorum { .. }), !waits);
            assert!(error.to_string().contains("overloaded"), "{error}");
        }
    }
}

/// The percentages of its capacity that a hot key serves if callers give up after 200 ms: by
/// `wait`, and by a timeout.
async fn hot_key_percentages<G: Guard>(request: impl Fn(usize) -> LockRequest<G>) -> [u32; 2] {
    let served = async |rate, wait, patience| -> u32 {
        sleep(SECOND).await;
        offer(rate, 4, |call| work(request(call).wait(wait), patience)).await[1..].iter().sum()
    };
    let overloaded = [served(400, ms(200), TTL).await, served(400, TTL, ms(200)).await];
    // Last, because a client that is new to the key can slip in between two turns, which no steady
    // load does.
    let capacity = served(100, TTL, TTL).await;
    overloaded.map(|count| 100 * count / capacity)
}

#[tokio::test(start_paused = true)]
async fn a_hot_key_is_served_at_capacity_by_any_number_of_clients() {
    for count in [1, 3, 50, 300] {
        let (_cluster, clients) = nodes(count, RTT, Duration::ZERO).await;
        let served = hot_key_percentages(|call| clients[scatter(call) % count].lock("k")).await;
        assert!(served.iter().all(|percent| *percent >= 90), "{served:?} with {count} clients");
    }
}

/// Behind a round-robin balancer, no client has a second caller that could take over a place.
async fn a_hot_key_is_served_when_each_client_has_one_caller<G: Guard>(make: Make<G>) {
    let (_cluster, clients) = nodes(100, RTT, Duration::ZERO).await;
    let served = hot_key_percentages(|call| make(&clients[call % 100])).await;
    assert!(served.iter().all(|percent| *percent >= 90), "{served:?}");
}

#[tokio::test(start_paused = true)]
async fn a_hot_key_is_served_when_each_request_has_another_ttl() {
    let (_cluster, clients) = nodes(3, RTT, Duration::ZERO).await;
    let served =
        hot_key_percentages(|call| clients[call % 3].lock("k").ttl(TTL - ms(call as u64))).await;
    assert!(served.iter().all(|percent| *percent >= 90), "{served:?}");
}

async fn a_hot_key_is_served_at_capacity_when_callers_cancel<G: Guard>(make: Make<G>) {
    let (_cluster, [redlock]) = start().await;
    let client = redlock.clone();
    let capacity = closed_loop(4, move |_| make(&client)).await;
    let served = offer(400, 4, |_| cycle(make(&redlock), ms(200))).await;
    assert!(served[1..].iter().sum::<u32>() * 10 >= 3 * capacity * 9, "{served:?} of {capacity}");
}

#[tokio::test(start_paused = true)]
async fn waiters_for_a_hot_key_do_not_hold_up_other_keys() {
    let (_cluster, [redlock]) = start().await;
    let _held = redlock.acquire("k").await.unwrap();
    let mut waiters = JoinSet::new();
    for _ in 0..5_000 {
        waiters.spawn(cycle(redlock.lock("k"), TTL));
    }
    sleep(5 * RTT).await;
    let (other, took) = timed(redlock.acquire("other")).await;
    assert!(other.is_ok() && took < 3 * RTT, "{other:?} after {took:?}");
}

#[tokio::test(start_paused = true)]
async fn patient_waiters_are_served_in_order_among_callers_that_give_up() {
    let (_cluster, clients) = nodes(3, RTT, Duration::ZERO).await;
    let order = Arc::new(Mutex::new(Vec::new()));
    offer(400, 4, |call| {
        let (request, order) = (clients[call % 3].lock("k"), order.clone());
        let is_patient = call % 90 == 0 && call < 900;
        async move {
            let guard = timeout(if is_patient { TTL } else { ms(200) }, request).await;
            if is_patient {
                order.lock().unwrap().push((call, guard.is_ok_and(|guard| guard.is_ok())));
            }
            true
        }
    })
    .await;
    assert_eq!(*order.lock().unwrap(), (0..10).map(|call| (90 * call, true)).collect::<Vec<_>>());
}

/// Nor does a donated turn pass from one newcomer to the next, if all of them give up before they
/// can use it.
#[tokio::test(start_paused = true)]
async fn donated_turns_starve_no_patient_waiter() {
    let (_cluster, clients) = nodes(100, RTT, Duration::ZERO).await;
    let served = offer(400, 4, |call| {
        let is_patient = (400..800).contains(&call) && call % 20 == 0;
        let patience = if call < 450 { ms(200) } else { ms(12) };
        let work = work(clients[call % 100].lock("k"), if is_patient { SECOND } else { patience });
        async move { work.await && is_patient }
    });
    assert_eq!(served.await.iter().sum::<u32>(), 20);
}

/// Waits that differ end at any moment, also just when their place has news or a claim under way.
async fn callers_with_different_waits_end_in_time_and_leave_no_place_asleep<G: Guard>(
    make: Make<G>,
) {
    let (_cluster, clients) = nodes(2, RTT, Duration::ZERO).await;
    let mut calls = JoinSet::new();
    for call in 0..1_600 {
        let is_patient = call % 40 == 0;
        let wait = if is_patient { 3 * TTL } else { ms(150 + scatter(call) as u64 % 100) };
        let request = make(&clients[scatter(call + 1) % 2]).wait(wait);
        calls.spawn(async move {
            let (guard, took) = timed(request).await;
            sleep(ms(10)).await;
            assert!(guard.is_ok() || !is_patient, "call {call}: {:?}", guard.err());
            assert!(
                took < if is_patient { ms(1_500) } else { wait + 10 * RTT },
                "call {call}: {took:?}"
            );
        });
        // With pauses, in which nobody else would wake a place.
        sleep(if call % 80 == 79 { 2 * SECOND } else { ms(2) }).await;
    }
    calls.join_all().await;
}

#[tokio::test(start_paused = true)]
async fn a_restart_delay_is_not_reported_as_overload() {
    let cluster = MemoryCluster::new(3);
    let redlock = cluster.builder().restart_delay(TTL).build().await.unwrap();
    cluster.nodes().iter().for_each(|node| node.delay(ms(900)));
    let attempts = (0..6_000)
        .map(|key| tokio::spawn(redlock.lock(format!("k{key}")).without_waiting().into_future()));
    for result in futures::future::try_join_all(attempts).await.unwrap() {
        assert!(matches!(result, Err(AcquireError::NodesTooYoung { .. })), "{result:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_caller_that_runs_late_leaves_its_news_to_the_next_one() {
    let (_cluster, [redlock, holder]) = start().await;
    let held = holder.acquire("k").await.unwrap();
    let first = waiting(redlock.lock("k")).await;
    let mut late = Box::pin(redlock.lock("k").wait(ms(250)).into_future());
    assert!(timeout(ms(100), &mut late).await.is_err());
    let patient = waiting(redlock.lock("k")).await;

    // The second place now leads, but its caller is not polled before its wait is over.
    drop(held);
    let first = first.await.unwrap();
    sleep(ms(100)).await;
    assert!(late.await.is_err());

    drop(first);
    let (guard, took) = timed(patient).await;
    assert!(guard.is_ok() && took < 5 * RTT, "{took:?}");
}

/// Callers on several threads move between places while others use them.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn no_caller_is_left_asleep_on_several_threads() {
    let (_cluster, clients) = nodes(1, ms(1), Duration::ZERO).await;
    for _ in 0..10 {
        let mut calls = JoinSet::new();
        for call in 0..200 {
            let wait = if call % 50 == 49 { 100 * TTL } else { ms(5 + scatter(call) as u64 % 30) };
            let request = clients[0].lock("k").wait(wait);
            calls.spawn(async move { request.await.is_ok() || wait < TTL });
        }
        let served = timeout(3 * TTL, calls.join_all()).await.expect("a caller hangs");
        assert!(served.iter().all(|is_served| *is_served));
    }
}
