//! One step for each primitive other than the plain lock.

use std::time::{Duration, Instant};

use redquorum::{Once, Redlock};

use super::steps::{Demo, Result, before, eventually, release};

const ELECTION: &str = "scheduler";
const JOB: &str = "billing";
const PERIOD: &str = "2027-01";

/// The keys that these steps leave on the servers, as `docs/reference/keys.md` names them.
pub fn records(prefix: &str) -> [String; 5] {
    let period: String = PERIOD.bytes().map(|byte| format!("{byte:02x}")).collect();
    [
        format!("{prefix}{{{prefix}{ELECTION}}}:redquorum:fence"),
        format!("{prefix}{{{prefix}{ELECTION}}}:redquorum:holder"),
        format!("{prefix}{{{prefix}{JOB}}}:{period}:redquorum:done"),
        format!("{prefix}{{{prefix}{JOB}}}:{period}:redquorum:attempts"),
        format!("{prefix}{{{prefix}{JOB}}}:redquorum:history"),
    ]
}

pub async fn multi_key(demo @ Demo { console, nodes, a, b }: &Demo) -> Result {
    console.step("Several keys: all or none");
    let guard = a.lock_all(["account:1", "account:2"]).await?;
    let expiry = Instant::now() + guard.remaining();
    let overlapping = b.lock_all(["account:2", "account:3"]).without_waiting().await;
    demo.check_refused(
        overlapping,
        "worker-a holds accounts 1 and 2, so worker-b cannot lock 2 and 3",
    )?;

    let key = a.inspect("account:3").await?.key().clone();
    demo.check(
        before(expiry, async || Ok(nodes.count(&key).await? == 0)).await?,
        "account 3 stays free",
    )?;
    release(guard).await
}

pub async fn semaphore(demo @ Demo { console, a, b, .. }: &Demo) -> Result {
    console.step("Semaphore with two permits");
    let [a, b] = [a, b].map(|client| client.semaphore("licences", 2));
    let first = a.acquire().await?;
    let second = b.acquire().await?;
    demo.check(
        first.slot() != second.slot(),
        format!("worker-a has permit {}, and worker-b permit {}", first.slot(), second.slot()),
    )?;
    demo.check_refused(b.try_acquire().await, "a third request is refused")?;
    release(first).await?;
    release(second).await
}

pub async fn rw_lock(demo @ Demo { console, a, b, .. }: &Demo) -> Result {
    console.step("Read-write lock");
    if !demo.has_scripts_for("a read lock") {
        return Ok(());
    }
    let [a, b] = [a, b].map(|client| client.rw_lock("catalog"));
    let first = a.read().await?;
    let second = b.read().await?;
    demo.check(
        first.is_valid() && second.is_valid(),
        "both workers read \"catalog\" at the same time",
    )?;
    release(second).await?;
    demo.check_refused(b.try_write().await, "worker-b cannot write while worker-a still reads")?;

    release(first).await?;
    let writer = b.write().await?;
    demo.check(writer.is_valid(), "it can once the last reader has left")?;
    release(writer).await
}

pub async fn election(demo @ Demo { console, a, b, .. }: &Demo) -> Result {
    console.step("Leader election");
    if !demo.has_scripts_for("an election") {
        return Ok(());
    }
    let [a, b] = [a, b].map(|client| client.election(ELECTION));
    let first = a.campaign("worker-a").await?;
    let term = first.term();
    let standby = tokio::spawn(b.campaign("worker-b").into_future());
    let is_seen = eventually(async || {
        Ok(matches!(b.leader().await, Ok(Some(leader)) if leader.value == "worker-a"))
    })
    .await?;
    demo.check(
        is_seen && !standby.is_finished(),
        format!("worker-a leads in term {term}, and worker-b stands by"),
    )?;

    release(first).await?;
    let second = standby.await??;
    demo.check(
        second.term() > term,
        format!("worker-a resigns, and worker-b leads in the later term {}", second.term()),
    )?;
    release(second).await
}

pub async fn once(demo @ Demo { console, a, b, .. }: &Demo) -> Result {
    console.step("Run once per period");
    let retention = Duration::from_secs(3_600);
    let run = async |client: &Redlock| {
        client
            .lock(JOB)
            .once_per(PERIOD, retention)
            // The demo's record need not outlast a restart.
            .allow_volatile_records()
            .run(async |_| Ok::<_, redquorum::Error>(()))
            .await
    };
    demo.check(
        matches!(run(a).await?, Once::Ran { recorded: true, .. }),
        format!("worker-a runs \"{JOB}\" for {PERIOD}, and the nodes record that"),
    )?;
    demo.check(
        run(b).await? == Once::AlreadyDone,
        "worker-b finds the period done, and skips the job",
    )
}
