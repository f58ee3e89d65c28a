//! The primitives beside the plain lock, on in-memory nodes and paused time.

mod blocking;
mod common;
mod congestion;
mod deadlines;
mod election;
mod holders;
mod jobs;
mod leaving;
mod load;
mod minority;
mod multi;
mod once;
mod order;
mod overload;
mod rw_lock;
mod semaphore;
mod throughput;

use std::time::Duration;

use clients::ms;
use redquorum::testing::MemoryCluster;
use redquorum::{AcquireError, Guard, InvalidRequest, LockRequest, Redlock};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

const TTL: Duration = Duration::from_secs(10);
const RTT: Duration = ms(10);

/// Five nodes at a distance of one [`RTT`], and clients with default settings.
async fn start<const N: usize>() -> (MemoryCluster, [Redlock; N]) {
    let cluster = MemoryCluster::new(5);
    let clients = futures::future::try_join_all((0..N).map(|_| cluster.builder().build())).await.unwrap();
    cluster.nodes().iter().for_each(|node| node.delay(RTT));
    (cluster, clients.try_into().unwrap())
}

/// Starts a request, and lets it reach its queue.
async fn waiting<G: Guard>(request: LockRequest<G>) -> JoinHandle<G> {
    let task = tokio::spawn(async { request.await.unwrap() });
    sleep(10 * RTT).await;
    assert!(!task.is_finished(), "the request did not wait");
    task
}

async fn timed<T>(future: impl IntoFuture<Output = T>) -> (T, Duration) {
    let began = Instant::now();
    (future.await, began.elapsed())
}

async fn invalid<G: Guard>(request: LockRequest<G>) -> InvalidRequest {
    match request.await {
        Err(AcquireError::Invalid(why)) => why,
        other => panic!("{other:?}"),
    }
}

/// The lock keys that any node has.
fn keys(cluster: &MemoryCluster) -> Vec<String> {
    let keys = cluster.nodes().iter().flat_map(|node| node.keys()).map(|key| String::from_utf8(key).unwrap());
    keys.collect::<std::collections::BTreeSet<_>>().into_iter().collect()
}
