//! The demo steps that show a plain lock on healthy nodes.

use std::time::{Duration, Instant};

use redquorum::Lost;

use super::steps::{Demo, Result, before, eventually, release};
use crate::output::format::time;

pub async fn uncontended(demo @ Demo { console, nodes, a, .. }: &Demo) -> Result {
    console.step("Acquire and release");
    demo.settle().await?;
    let guard = a.acquire("invoice").await?;
    let report = guard.report();
    let key = guard.key().clone();
    let left = guard.remaining();
    console.say("worker-a locks \"invoice\", and waits only for a majority:");
    console.votes(&report);
    demo.check(
        report.granted() >= nodes.quorum() && !left.is_zero(),
        format!("it is valid for {}: the TTL, less latency and a drift allowance", time(left)),
    )?;

    let expiry = Instant::now() + guard.remaining();
    release(guard).await?;
    let is_gone = before(expiry, async || Ok(nodes.count(&key).await? == 0)).await?;
    demo.check(is_gone, "after the release, no node has the key")
}

pub async fn contended(demo @ Demo { console, a, b, .. }: &Demo) -> Result {
    console.step("Contention");
    let guard = a.acquire("report").await?;
    // Let worker-a's lock reach all nodes first. If worker-b arrived at the queue node before it,
    // worker-b would get a reservation there instead of being queued.
    demo.settle().await?;
    demo.check_refused(
        b.try_acquire("report").await,
        "while worker-a holds \"report\", worker-b is refused",
    )?;

    let waiter = tokio::spawn(b.lock("report").into_future());
    if demo.has_scripts_for("the wait queue") {
        let is_queued = eventually(async || Ok(a.inspect("report").await?.waiting() > 0)).await?;
        demo.check(is_queued && !waiter.is_finished(), "worker-b waits in the queue")?;
    }

    let released = Instant::now();
    let until_expiry = guard.remaining();
    release(guard).await?;
    let next = waiter.await??;
    demo.check(
        next.is_valid() && released.elapsed() < until_expiry,
        format!("worker-b has the lock {} after the release", time(released.elapsed())),
    )?;
    release(next).await
}

pub async fn expiry(demo @ Demo { console, a, b, .. }: &Demo) -> Result {
    console.step("A worker outlives its lock");
    let stale = a.lock("export").ttl(Duration::from_secs(1)).without_keep_alive().await?;
    console.say("worker-a locks \"export\" for 1 s, without renewal, and stalls.");
    let next = b.acquire("export").await?;
    demo.check(
        !stale.is_valid() && stale.lost().await == Lost::Expired,
        "worker-b gets the lock only after worker-a's guard has expired",
    )?;

    // If this process is paused, the release can fail with a timeout instead of reporting the lost
    // lock.
    let late = stale.release().await.err();
    demo.check(late.is_some(), "worker-a's late release fails")?;
    late.iter().for_each(|error| console.quote(error));
    let is_kept =
        eventually(async || Ok(a.inspect("export").await?.value() == next.value().as_deref()))
            .await?;
    demo.check(is_kept && next.is_valid(), "worker-b still holds the lock")?;
    release(next).await
}
