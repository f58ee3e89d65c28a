//! The order of one client's callers, when their requests do not reach the queue in order.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use futures::FutureExt;
use futures::future::BoxFuture;
use redquorum::LockGuard;
use tokio::time::timeout;

use super::traffic::{offer, scatter};
use super::*;

/// The callers that wait, by key and start, and how many grants have overtaken one.
#[derive(Default)]
struct Order {
    waiting: BTreeSet<(usize, Instant)>,
    overtakes: u32,
}

/// Offers patient calls for random keys, and checks that none overtakes another. Returns the rate
/// of the last second.
async fn rate_in_order<G: Guard>(
    rate: u32,
    keys: usize,
    request: impl Fn(String) -> LockRequest<G>,
) -> u32 {
    let order = Arc::new(Mutex::new(Order::default()));
    let call = |number| {
        let (key, order) = (scatter(number) % keys, order.clone());
        let request = request(format!("k{key}")).wait_forever();
        async move {
            let started = Instant::now();
            order.lock().unwrap().waiting.insert((key, started));
            let guard = request.await.unwrap();
            {
                let mut order = order.lock().unwrap();
                order.waiting.remove(&(key, started));
                // Permits that are granted together return in any order.
                let earlier = (key, started - TTL)..(key, started - ms(20));
                order.overtakes += u32::from(order.waiting.range(earlier).next().is_some());
            }
            sleep(ms(50)).await;
            guard.release().await.is_ok()
        }
    };
    sleep(TTL).await;
    let served = offer(rate, 5, call).await;
    assert_eq!(order.lock().unwrap().overtakes, 0, "{served:?}");
    served[4]
}

#[tokio::test(start_paused = true)]
async fn locks_keep_their_order_on_saturated_nodes() {
    let (_cluster, clients) = nodes(1, ms(20), ms(1)).await;
    let rate = rate_in_order(600, 200, |key| clients[0].lock(key)).await;
    assert!(rate >= 300, "{rate}");
}

#[tokio::test(start_paused = true)]
async fn writers_keep_their_order_on_saturated_nodes() {
    let (_cluster, clients) = nodes(1, ms(20), ms(1)).await;
    let rate = rate_in_order(250, 50, |key| clients[0].rw_lock(key).write()).await;
    assert!(rate >= 140, "{rate}");
}

#[tokio::test(start_paused = true)]
async fn permits_keep_their_order_on_saturated_nodes() {
    let (_cluster, clients) = nodes(1, ms(20), ms(1)).await;
    let rate = rate_in_order(600, 1, |key| clients[0].semaphore(key, 64).acquire()).await;
    assert!(rate >= 150, "{rate}");
}

#[tokio::test(start_paused = true)]
async fn distance_does_not_limit_the_rate_of_contended_keys() {
    let (_cluster, clients) = nodes(1, ms(160), Duration::ZERO).await;
    let rate = rate_in_order(900, 300, |key| clients[0].lock(key)).await;
    assert!(rate >= 810, "{rate}");
}

type Call = BoxFuture<'static, Result<LockGuard, AcquireError>>;

/// A call for "k" that is polled for five round trips, and has not ended by then.
async fn unpolled(redlock: &Redlock) -> Call {
    let mut call = redlock.lock("k").wait_forever().into_future().boxed();
    assert!(timeout(5 * RTT, &mut call).await.is_err());
    call
}

/// A call that has missed its turn, so that "k" is free.
async fn skipped(redlock: &Redlock, other: &Redlock) -> Call {
    let held = other.acquire("k").await.unwrap();
    let call = unpolled(redlock).await;
    drop(held);
    sleep(4 * SECOND).await;
    call
}

#[tokio::test(start_paused = true)]
async fn an_earlier_caller_that_is_not_polled_delays_one_grant() {
    let (_cluster, [redlock, other]) = start().await;
    let earlier = skipped(&redlock, &other).await;
    for expected in [ms(100)..=ms(100) + 3 * RTT, RTT..=2 * RTT] {
        let (guard, took) = timed(redlock.acquire("k")).await;
        assert!(expected.contains(&took), "{took:?}");
        guard.unwrap().release().await.unwrap();
    }
    assert!(earlier.await.unwrap().is_valid());
}

#[tokio::test(start_paused = true)]
async fn a_ceded_lock_outlasts_the_caller_that_it_was_ceded_to() {
    let (_cluster, [redlock, other]) = start().await;
    let earlier = skipped(&redlock, &other).await;
    let winner = unpolled(&redlock).await;
    drop(earlier);
    let (guard, took) = timed(winner).await;
    assert!(guard.unwrap().is_valid() && took <= 2 * RTT, "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn a_lock_that_expired_while_it_was_ceded_is_not_granted() {
    for resumed in 0..2 {
        let (_cluster, [redlock, other]) = start().await;
        let mut calls = [skipped(&redlock, &other).await, unpolled(&redlock).await];
        sleep(TTL).await;
        let held = other.acquire("k").await.unwrap();
        assert!(timeout(SECOND, &mut calls[resumed]).await.is_err());

        drop(held);
        assert!((&mut calls[resumed]).await.unwrap().is_valid());
    }
}

#[tokio::test(start_paused = true)]
async fn a_closing_client_releases_a_ceded_lock() {
    let (cluster, [redlock, other]) = start().await;
    let earlier = skipped(&redlock, &other).await;
    let winner = unpolled(&redlock).await;
    let (_, earlier, winner) = tokio::join!(redlock.close(SECOND), earlier, winner);
    assert!(matches!((earlier, winner), (Err(AcquireError::Closed), Err(AcquireError::Closed))));
    assert_eq!(cluster.node(0).holder("k"), None);
}
