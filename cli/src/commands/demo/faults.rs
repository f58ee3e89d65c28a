//! The demo steps that inject node failures.

use std::time::{Duration, Instant};

use redquorum::{AcquireError, Health, Outcome, Redlock};

use super::nodes::Node;
use super::steps::{Demo, Result, before, eventually, release};
use crate::output::format::{count, time};

/// The number of acquires from which a median is taken.
const SAMPLES: usize = 20;

pub async fn hung_node(demo @ Demo { console, nodes, a, .. }: &Demo) -> Result {
    console.step("One node hangs");
    let (healthy, _) = sample(a).await?;
    demo.settle().await?;
    nodes.last(1).iter().for_each(Node::hang);
    let (hung, skipped) = sample(a).await?;
    console.say(format!(
        "The median acquire takes {} before, and {} while n{} hangs.",
        time(healthy),
        time(hung),
        nodes.len()
    ));
    demo.check(skipped, "worker-a does not wait for that node")?;
    demo.settle().await
}

pub async fn lost_replies(demo @ Demo { console, nodes, a, .. }: &Demo) -> Result {
    console.step("Replies get lost");
    let lossy = nodes.last(nodes.len() - nodes.quorum());
    lossy.iter().for_each(Node::lose_replies);
    let guard = a.acquire("payment").await?;
    let key = guard.key().clone();
    let expiry = Instant::now() + guard.remaining();
    demo.check(
        eventually(async || Ok(nodes.count(&key).await? == nodes.len())).await?,
        format!(
            "all nodes grant \"payment\", but worker-a hears nothing from {} of them",
            lossy.len()
        ),
    )?;

    disconnect(a, lossy).await?;
    release(guard).await?;
    demo.check(
        eventually(async || {
            Ok(a.pending_cleanups() >= lossy.len() && nodes.count(&key).await? == lossy.len())
        })
        .await?,
        format!(
            "the network fails, so the release leaves the key on {}",
            count(lossy.len(), "node")
        ),
    )?;

    let healed = Instant::now();
    demo.settle().await?;
    let is_deleted = before(expiry, async || Ok(nodes.count(&key).await? == 0)).await?;
    demo.check(
        is_deleted && eventually(async || Ok(a.pending_cleanups() == 0)).await?,
        format!("{} after the network is back, worker-a has cleaned up", time(healed.elapsed())),
    )
}

pub async fn no_quorum(demo @ Demo { console, nodes, a, .. }: &Demo) -> Result {
    console.step("The quorum is lost");
    disconnect(a, nodes.last(nodes.len() - nodes.quorum() + 1)).await?;
    let error = a.try_acquire("backup").await.err();
    demo.check(
        matches!(error, Some(AcquireError::NoQuorum { .. })),
        "the error reports an outage, not contention",
    )?;
    error.iter().for_each(|error| console.quote(error));

    demo.settle().await?;
    let guard = a.acquire("backup").await?;
    demo.check(guard.is_valid(), "locking resumes when the nodes are back")?;
    release(guard).await
}

/// Returns the median acquire time, and whether any acquire returned before the last node had
/// replied or timed out.
async fn sample(client: &Redlock) -> Result<(Duration, bool)> {
    let mut times = [Duration::ZERO; SAMPLES];
    let mut skipped = false;
    for took in &mut times {
        let began = Instant::now();
        let guard = client.acquire("order").await?;
        *took = began.elapsed();
        skipped |=
            guard.report().nodes().last().is_some_and(|node| node.outcome == Outcome::Pending);
        release(guard).await?;
    }
    times.sort();
    Ok((times[SAMPLES / 2], skipped))
}

/// Takes nodes down, and waits until the client has noticed.
async fn disconnect(client: &Redlock, nodes: &[Node]) -> Result {
    nodes.iter().for_each(Node::go_down);
    let down =
        || client.nodes().iter().filter(|node| matches!(node.health, Health::Down(_))).count();
    let noticed = eventually(async || Ok(down() >= nodes.len())).await?;
    if noticed { Ok(()) } else { Err("the client did not notice the outage".into()) }
}
