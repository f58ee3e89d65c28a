//! Clusters and helpers for the tests of all primitives. The load tests include this file too.

use std::time::Duration;

use redquorum::testing::MemoryCluster;
use redquorum::{Guard, LockRequest, Redlock};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

pub const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

pub const TTL: Duration = Duration::from_secs(10);
pub const RTT: Duration = ms(10);

/// Five nodes at a distance of one [`RTT`], and clients with default settings.
pub async fn start<const N: usize>() -> (MemoryCluster, [Redlock; N]) {
    let cluster = MemoryCluster::new(5);
    let clients =
        futures::future::try_join_all((0..N).map(|_| cluster.builder().build())).await.unwrap();
    cluster.nodes().iter().for_each(|node| node.delay(RTT));
    (cluster, clients.try_into().unwrap())
}

/// Starts a request, and lets it reach its queue.
pub async fn waiting<G: Guard>(request: LockRequest<G>) -> JoinHandle<G> {
    let task = tokio::spawn(async { request.await.unwrap() });
    sleep(10 * RTT).await;
    assert!(!task.is_finished(), "the request did not wait");
    task
}

pub async fn timed<T>(future: impl IntoFuture<Output = T>) -> (T, Duration) {
    let began = Instant::now();
    (future.await, began.elapsed())
}

pub const SECOND: Duration = ms(1_000);

/// Three nodes at this distance that take this long for each request, and clients with default
/// settings.
pub async fn nodes(
    clients: usize,
    distance: Duration,
    spacing: Duration,
) -> (MemoryCluster, Vec<Redlock>) {
    let cluster = MemoryCluster::new(3);
    let clients = futures::future::try_join_all((0..clients).map(|_| cluster.builder().build()))
        .await
        .unwrap();
    for node in cluster.nodes() {
        node.delay(distance);
        node.space_requests(spacing);
    }
    (cluster, clients)
}

pub type Make<G> = fn(&Redlock) -> LockRequest<G>;

/// Runs each check for each primitive.
macro_rules! for_each_primitive {
    ($($check:ident)*) => { $(
        mod $check {
            super::for_each_primitive!(@ $check,
                multi: |redlock| redlock.lock_all(["k", "a", "z"]),
                semaphore: |redlock| redlock.semaphore("k", 2).acquire(),
                read: |redlock| redlock.rw_lock("k").read(),
                write: |redlock| redlock.rw_lock("k").write(),
                election: |redlock| redlock.election("k").campaign("me"));
        }
    )* };
    (@ $check:ident, $($name:ident: $make:expr),*) => { $(
        #[tokio::test(start_paused = true)]
        async fn $name() {
            super::$check($make).await;
        }
    )* };
}
pub(crate) use for_each_primitive;
