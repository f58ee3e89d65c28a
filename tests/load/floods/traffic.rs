//! Offers load at a fixed rate to nodes of a given capacity.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use futures::FutureExt;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::*;

/// The time for each request on the weakest supported node, which serves 2,000 locks a second.
pub(super) const SUPPORTED_SPACING: Duration = Duration::from_micros(250);

/// Nodes that serve 1,000 locks a second.
pub(super) async fn weak_nodes() -> (MemoryCluster, Redlock) {
    let (cluster, mut clients) = nodes(1, ms(1), Duration::from_micros(500)).await;
    (cluster, clients.remove(0))
}

/// Starts `rate` calls a second. Returns how many succeeded in each second.
pub(super) async fn offer<F>(rate: u32, seconds: u32, call: impl Fn(usize) -> F) -> Vec<u32>
where
    F: Future<Output = bool> + Send + 'static,
{
    let (began, mut calls) = (Instant::now(), JoinSet::new());
    let served: Arc<Vec<_>> = Arc::new((0..=seconds).map(|_| AtomicU32::new(0)).collect());
    for number in 0..rate * seconds {
        let due = began + SECOND * number / rate;
        if due > Instant::now() {
            tokio::time::sleep_until(due).await;
        }
        let (call, served) = (call(number as usize), served.clone());
        calls.spawn(async move {
            if call.await {
                served[began.elapsed().as_secs() as usize].fetch_add(1, Ordering::Relaxed);
            }
        });
    }
    calls.shutdown().await;
    served[..seconds as usize].iter().map(|count| count.load(Ordering::Relaxed)).collect()
}

/// A number that looks random, and is the same in every run.
pub(super) fn scatter(number: usize) -> usize {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(number) as usize
}

/// Acquires and releases. Returns whether the lock was granted.
pub(super) async fn cycle<G: Guard>(request: LockRequest<G>, patience: Duration) -> bool {
    let Ok(Ok(guard)) = timeout(patience, request).await else { return false };
    guard.release().await.is_ok()
}

/// The same, with 10 ms of work under the lock.
pub(super) async fn work<G: Guard>(request: LockRequest<G>, patience: Duration) -> bool {
    let Ok(Ok(guard)) = timeout(patience, request).await else { return false };
    sleep(ms(10)).await;
    guard.release().await.is_ok()
}

/// Runs an empty job. Returns whether it ran and was recorded.
pub(super) fn job(request: LockRequest) -> impl Future<Output = bool> {
    let ran = request.once_per("p", 100 * TTL).run(async |_| Ok::<_, redquorum::Error>(()));
    ran.map(|ran| matches!(ran, Ok(redquorum::Once::Ran { recorded: true, .. })))
}
