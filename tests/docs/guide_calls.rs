//! The calls in the guide's tables.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use redquorum::{LockGuard, Once, OnceGuard, Redlock};

async fn grid(redlock: Redlock, key: &str) -> Result<()> {
    let work = async move |guard: Arc<LockGuard>| -> Result<_> { Ok(guard.is_valid()) };
    let _output: bool = redlock.lock(key).run_to_completion(work).await?;
    let _output: Option<bool> = redlock.lock(key).try_run_to_completion(work).await?;

    let work = async move |guard: &LockGuard| -> std::io::Result<_> { Ok(guard.is_valid()) };
    let _output: bool = redlock.lock(key).run(work).await?;
    let _output: Option<bool> = redlock.lock(key).try_run(work).await?;

    let _guard: LockGuard = redlock.lock(key).await?;
    let _guard: LockGuard = redlock.lock(key).without_waiting().await?;
    Ok(())
}

async fn primitives(redlock: Redlock, [key, a, b]: [&str; 3], retention: Duration) -> Result<()> {
    redlock.lock_all([a, b]).try_run_to_completion(async |_| anyhow::Ok(())).await?;
    redlock.semaphore(key, 5).acquire().try_run_to_completion(async |_| anyhow::Ok(())).await?;
    redlock.rw_lock(key).read().try_run(async |_| anyhow::Ok(())).await?;
    redlock.rw_lock(key).write().run(async |_| anyhow::Ok(())).await?;
    redlock.election(key).campaign("host-1").run_to_completion(async |_| anyhow::Ok(())).await?;

    let work = async |_guard: &OnceGuard| anyhow::Ok(());
    let outcome =
        redlock.lock(key).once_per("2027-01-31", retention).wait_forever().run(work).await?;
    match outcome {
        Once::Ran { output, .. } => output,
        Once::AlreadyDone | Once::InProgress => {}
    }
    Ok(())
}

async fn other_calls(key: &str, duration: Duration) -> Result<()> {
    let redlock =
        redquorum::testing::MemoryCluster::new(3).builder().without_restart_delay().build_lazy()?;
    let _request = redlock.lock(key).wait(duration);
    let guard = redlock.lock(key).fenced().await?;
    let parts = guard.into_parts().await?;
    let _guard: LockGuard = redlock.resume(parts).await?;
    if let Some(holder) = redlock.inspect(key).await?.value() {
        redlock.revoke(key, holder).await?;
    }
    let _no_key_remains: bool = redlock.close(duration).await;
    Ok(())
}

fn errors(error: &redquorum::AcquireError) -> bool {
    error.is_contention() || error.is_overload() || error.is_retryable()
}

fn losses(error: &redquorum::Error) -> bool {
    error.is_lost()
}

fn configured(settings: redquorum::Settings) {
    let _builder = settings.builder();
}

fn synchronous(nodes: &str, key: &str) -> Result<()> {
    let work = |_guard: &redquorum::blocking::LockGuard| Ok(());
    Redlock::builder().node_list(nodes).prefix("locks:").build_blocking()?.lock(key).run(work)
}
