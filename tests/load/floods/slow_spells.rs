//! Free keys on nodes that are slow for another reason than this client's load. No request may
//! fail.

use tokio::task::JoinSet;

use super::traffic::scatter;
use super::*;

/// A client that has seen its nodes reply in 1 ms.
async fn warm_client() -> (MemoryCluster, Redlock) {
    let (cluster, mut clients) = nodes(1, ms(1), Duration::ZERO).await;
    clients[0].acquire("first").await.unwrap().release().await.unwrap();
    (cluster, clients.remove(0))
}

/// Starts `batch` requests at each interval, and returns the errors.
async fn errors(
    seconds: u32,
    interval: Duration,
    batch: usize,
    request: impl Fn(String) -> LockRequest,
) -> Vec<String> {
    let (began, mut calls) = (Instant::now(), JoinSet::new());
    while began.elapsed() < seconds * SECOND {
        for _ in 0..batch {
            let request = request(format!("k{}", calls.len()));
            calls.spawn(async { request.await.err().map(|error| error.to_string()) });
        }
        sleep(interval).await;
    }
    calls.join_all().await.into_iter().flatten().collect()
}

/// Every 50 ms, gives each node a delay from this range.
fn jitter(cluster: &MemoryCluster, millis: std::ops::Range<u64>) -> JoinSet<()> {
    let (cluster, mut task) = (cluster.clone(), JoinSet::new());
    task.spawn(async move {
        for (step, node) in cluster.nodes().iter().cycle().enumerate() {
            node.delay(ms(millis.start + scatter(step) as u64 % (millis.end - millis.start)));
            sleep(ms(50) / cluster.nodes().len() as u32).await;
        }
    });
    task
}

#[track_caller]
fn assert_none(errors: &[String]) {
    assert!(errors.is_empty(), "{} failed, as in: {}", errors.len(), errors[0]);
}

#[tokio::test(start_paused = true)]
async fn a_server_that_others_have_slowed_serves_a_light_load() {
    let (cluster, redlock) = warm_client().await;
    let _jitter = jitter(&cluster, 600..1_000);
    assert_none(&errors(60, ms(50), 1, |key| redlock.lock(key)).await);
}

#[tokio::test(start_paused = true)]
async fn batches_of_single_attempts_succeed_on_slow_nodes() {
    let (cluster, redlock) = warm_client().await;
    let _jitter = jitter(&cluster, 200..300);
    assert_none(&errors(30, 5 * SECOND, 50, |key| redlock.lock(key).without_waiting()).await);
}

#[tokio::test(start_paused = true)]
async fn a_busy_client_keeps_its_rate_through_a_step_in_latency() {
    for step in [50, 500] {
        let (cluster, redlock) = warm_client().await;
        let slow_down = async {
            sleep(2 * SECOND).await;
            cluster.nodes().iter().for_each(|node| node.delay(ms(step)));
        };
        let (errors, ()) =
            tokio::join!(errors(8, ms(1), 2, |key| redlock.lock(key).wait(SECOND)), slow_down);
        assert_none(&errors);
    }
}

#[tokio::test(start_paused = true)]
async fn single_attempts_that_start_during_jitter_succeed() {
    let (cluster, redlock) = warm_client().await;
    let _jitter = jitter(&cluster, 0..300);
    assert_none(&errors(20, ms(10), 1, |key| redlock.lock(key).without_waiting()).await);
}

#[tokio::test(start_paused = true)]
async fn a_slow_node_is_asked_while_a_quick_one_may_not_vote() {
    let cluster = MemoryCluster::new(3);
    cluster.nodes().iter().for_each(|node| node.set_age(100 * TTL));
    let redlock = cluster.builder().restart_delay(TTL).build().await.unwrap();
    redlock.acquire("first").await.unwrap().release().await.unwrap();

    cluster.node(0).wipe();
    cluster.node(1).delay(ms(500));

    assert_none(&errors(3, ms(20), 1, |key| redlock.lock(key).without_waiting()).await);
}

/// A quiet client cannot tell such a load from an overload, unless its user says so.
#[tokio::test(start_paused = true)]
async fn a_fixed_limit_lets_a_heavy_load_start_during_a_slow_spell() {
    let cluster = MemoryCluster::new(3);
    let redlock = cluster.builder().max_in_flight(1_000).build().await.unwrap();
    redlock.acquire("first").await.unwrap().release().await.unwrap();
    let _jitter = jitter(&cluster, 500..900);
    assert_none(&errors(10, ms(1), 1, |key| redlock.lock(key).without_waiting()).await);
}

#[tokio::test(start_paused = true)]
async fn a_fixed_limit_holds_requests_back_and_the_error_gives_the_delay() {
    let cluster = MemoryCluster::new(3);
    let redlock = cluster.builder().max_in_flight(2).build().await.unwrap();
    cluster.nodes().iter().for_each(|node| node.delay(ms(100)));

    let errors = errors(1, SECOND, 10, |key| redlock.lock(key).wait(ms(250))).await;

    assert_eq!(errors.len(), 4);
    assert!(
        errors[0].contains("overloaded") && errors[0].contains("take 100 ms to reply"),
        "{}",
        errors[0]
    );
}

#[tokio::test(start_paused = true)]
async fn callers_that_cancel_in_a_slow_spell_fail_no_others() {
    for (step, cancelling_of_ten) in [(600, 3), (800, 0)] {
        let (cluster, redlock) = warm_client().await;
        let mut calls = JoinSet::new();
        for number in 0..2_000 {
            if number == 300 {
                cluster.nodes().iter().for_each(|node| node.delay(ms(step)));
            }
            let patience = if scatter(number) % 10 < cancelling_of_ten { ms(500) } else { TTL };
            let request = redlock.lock(format!("k{number}")).without_waiting();
            calls.spawn(async move {
                Some(tokio::time::timeout(patience, request).await.ok()?.err()?.to_string())
            });
            sleep(ms(10)).await;
        }
        assert_none(&calls.join_all().await.into_iter().flatten().collect::<Vec<_>>());
    }
}
