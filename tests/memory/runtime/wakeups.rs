//! How often a round wakes its caller.

use std::future::poll_fn;
use std::pin::pin;

use super::support::{KEY, Weather, start_with_ttl};

async fn with_wake_ups<F: IntoFuture>(future: F) -> (F::Output, usize) {
    let (mut future, mut polls) = (pin!(future.into_future()), 0);
    let counting = poll_fn(|cx| {
        polls += 1;
        future.as_mut().poll(cx)
    });
    (counting.await, polls - 1)
}

/// The nodes reply one after the other, and the report has the time of each.
#[tokio::test(start_paused = true)]
async fn only_the_grant_that_completes_the_quorum_wakes_the_caller() {
    let (cluster, [redlock]) = start_with_ttl(5).await;
    Weather::Slow.set(&cluster);

    let (guard, acquiring) = with_wake_ups(redlock.lock(KEY)).await;
    let guard = guard.unwrap();
    let times: Vec<_> = guard.report().nodes()[..3].iter().map(|node| node.elapsed).collect();
    let (released, releasing) = with_wake_ups(guard.release()).await;

    released.unwrap();
    assert_eq!((acquiring, releasing), (1, 1));
    assert!(times.is_sorted_by(|earlier, later| earlier < later), "{times:?}");
}
