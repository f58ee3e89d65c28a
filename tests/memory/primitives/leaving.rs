//! A caller that gives up keeps nothing, and leaves no other waiter asleep.

use tokio::task::JoinSet;

use super::*;

for_each_primitive!(a_patient_waiter_behind_clients_that_give_up_gets_the_lock);

/// Starts the request twice a second, for as long as the result is kept.
fn keep_asking<G: Guard>(request: LockRequest<G>) -> JoinSet<()> {
    let mut asking = JoinSet::new();
    asking.spawn(async move {
        loop {
            tokio::spawn(request.clone().wait(SECOND).into_future());
            sleep(ms(500)).await;
        }
    });
    asking
}

#[tokio::test(start_paused = true)]
async fn a_multi_key_request_that_gives_up_frees_its_first_key() {
    let (_cluster, [redlock, other]) = start().await;
    let _held = other.lock("b").await.unwrap();
    let _asking = keep_asking(redlock.lock_all(["a", "b"]));
    sleep(ms(2_200)).await;

    let (first, took) = timed(other.lock("a")).await;

    assert!(first.is_ok() && took < SECOND + 10 * RTT, "{first:?} after {took:?}");
}

#[tokio::test(start_paused = true)]
async fn writers_that_give_up_let_new_readers_in() {
    let (_cluster, [redlock, other]) = start().await;
    let _reading = other.rw_lock("k").read().await.unwrap();
    let _asking = keep_asking(redlock.rw_lock("k").write());
    sleep(ms(2_200)).await;

    let (reader, took) = timed(other.rw_lock("k").read()).await;

    assert!(reader.is_ok() && took < SECOND + 10 * RTT, "{reader:?} after {took:?}");
}

#[tokio::test(start_paused = true)]
async fn max_hold_does_not_count_the_time_of_earlier_callers() {
    let (_cluster, [redlock, other]) = start().await;
    let held = other.lock("b").await.unwrap();
    let request = redlock.lock_all(["a", "b"]).max_hold(8 * SECOND);
    let asking = keep_asking(request.clone());
    sleep(ms(4_200)).await;
    drop(asking);
    let last = tokio::spawn(request.into_future());
    sleep(ms(1_500)).await;

    drop(held);
    let guard = last.await.unwrap().unwrap();

    assert!(guard.remaining() > 6 * SECOND, "{:?}", guard.remaining());
}

async fn a_patient_waiter_behind_clients_that_give_up_gets_the_lock<G: Guard>(make: Make<G>) {
    let (_cluster, clients) = nodes(14, ms(20), Duration::ZERO).await;
    let first_key = clients[0].lock("a").await.unwrap();
    let permit = async || clients[0].semaphore("k", 2).acquire().await.unwrap();
    let permits = [permit().await, permit().await];
    let writer = clients[0].rw_lock("k").write().await.unwrap();
    for client in &clients[2..] {
        tokio::spawn(make(client).wait(ms(300)).into_future());
        sleep(ms(5)).await;
    }
    let patient = tokio::spawn(make(&clients[1]).into_future());
    sleep(8 * SECOND).await;

    drop((first_key, permits, writer));
    let (guard, took) = timed(patient).await;

    assert!(guard.unwrap().is_ok() && took < ms(200), "{took:?}");
}
