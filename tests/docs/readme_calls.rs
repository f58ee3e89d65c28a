//! The calls in the README's tables, with each of the error types that it promises.

use std::sync::Arc;
use std::time::Duration;

use redquorum::testing::MemoryNode;
use redquorum::{BuildError, Error, HolderInfo, LockGuard, Redlock};

macro_rules! lock_calls {
    ($name:ident, $error:ty) => {
        async fn $name(redlock: Redlock, key: &str, duration: Duration) -> Result<(), $error> {
            let work = async |guard: &LockGuard| -> Result<u64, $error> {
                Ok(guard.fencing_token().expect("fenced").as_u64())
            };
            let _output: u64 = redlock.run(key, work).await?;
            let _output: Option<u64> = redlock.try_run(key, work).await?;
            let _output: Option<u64> = redlock.lock(key).wait(duration).try_run(work).await?;
            let _output: u64 = redlock.lock(key).fenced().run(work).await?;

            let owned = key.to_owned();
            let work = async move |_guard: Arc<LockGuard>| -> Result<String, $error> { Ok(owned) };
            let _output: String = redlock.lock(key).run_to_completion(work).await?;

            let _guard: LockGuard = redlock.lock(key).keep_alive().await.map_err(Error::from)?;
            let _request = redlock.lock(key).metadata("worker-3");
            let inspection = redlock.inspect(key).await.map_err(Error::from)?;
            let _holder: Option<&HolderInfo> = inspection.holder_info();
            let _is_ready: bool = redlock.has_quorum();
            let _is_clean: bool = redlock.close(duration).await;
            Ok(())
        }
    };
}

lock_calls!(with_anyhow_error, anyhow::Error);
lock_calls!(with_io_error, std::io::Error);

/// These rows have no `?`, so they do not depend on the caller's error type.
async fn clients(nodes: &str, duration: Duration, client: redis::Client) -> Result<(), BuildError> {
    Redlock::builder().node_list(nodes).prefix("locks:").ttl(duration).build().await?;
    Redlock::builder().node(&client).build().await?;
    redquorum::blocking::Redlock::connect(nodes)?;
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn the_readmes_test_recipe_loses_a_lock() {
    let cluster = redquorum::testing::MemoryCluster::new(3);
    let redlock = cluster.builder().build().await.expect("a client");
    let guard = redlock.lock("key").keep_alive().await.expect("a free lock");

    cluster.majority().iter().for_each(MemoryNode::hang);
    tokio::time::sleep(Duration::from_secs(10)).await;

    assert!(!guard.is_valid());
}
