//! The calls in the README's tables, with the types that it promises.

use std::time::Duration;

use redquorum::{LockGuard, Redlock};

async fn work<G>(_guard: &G) -> anyhow::Result<u32> {
    Ok(7)
}

async fn locks(redlock: Redlock, key: &str, duration: Duration) -> anyhow::Result<()> {
    let _output: u32 = redlock.run(key, work).await?;
    let _output: Option<u32> = redlock.try_run(key, work).await?;
    let _output: u32 = redlock.lock(key).wait(duration).run(work).await?;
    let _guard: LockGuard = redlock.lock(key).keep_alive().await?;
    let _is_clean: bool = redlock.close(duration).await;
    Ok(())
}

async fn clients(client: redis::Client) -> anyhow::Result<[Redlock; 3]> {
    Ok([
        redquorum::testing::MemoryCluster::new(3).builder().build().await?,
        Redlock::connect(std::env::var("REDIS_URL")?).await?,
        Redlock::builder().node(&client).build().await?,
    ])
}

fn blocking(nodes: &str) -> anyhow::Result<u32> {
    redquorum::blocking::Redlock::connect(nodes)?.run("key", |_guard| Ok(7))
}

async fn primitives(
    redlock: Redlock,
    name: &str,
    address: &str,
    period: &str,
    retention: Duration,
) -> anyhow::Result<()> {
    redlock.lock_all(["a", "b"]).run(work).await?;
    redlock.semaphore(name, 5).acquire().run(work).await?;
    redlock.rw_lock(name).read().run(work).await?;
    redlock.election(name).campaign(address).run(work).await?;
    let _outcome = redlock.lock(name).once_per(period, retention).run(work).await?;
    Ok(())
}
