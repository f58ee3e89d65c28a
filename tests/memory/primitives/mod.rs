//! The primitives beside the plain lock, on in-memory nodes and paused time.

mod answers;
mod background_release;
mod blocking;
mod common;
mod deadlines;
mod election;
mod endings;
mod holders;
mod job_completion;
mod jobs;
mod leaving;
mod multi;
mod once;
mod rw_lock;
mod semaphore;
mod standbys;
mod support;
mod tries;

use std::time::Duration;

use redquorum::testing::MemoryCluster;
use redquorum::{AcquireError, Guard, InvalidRequest, LockRequest, Redlock};
use tokio::time::{Instant, sleep};

use self::support::*;

async fn invalid<G: Guard>(request: LockRequest<G>) -> InvalidRequest {
    match request.await {
        Err(AcquireError::Invalid(why)) => why,
        other => panic!("{other:?}"),
    }
}

/// The lock keys that any node has.
fn keys(cluster: &MemoryCluster) -> Vec<String> {
    let keys = cluster
        .nodes()
        .iter()
        .flat_map(|node| node.keys())
        .map(|key| String::from_utf8(key).unwrap());
    keys.collect::<std::collections::BTreeSet<_>>().into_iter().collect()
}
