//! The main job on the nodes in `REDQUORUM_TEST_NODES`, using nothing that is specific to one
//! platform.
//!
//! `scripts/portable.sh` starts the nodes and runs these tests. Under an emulator,
//! `REDQUORUM_TEST_RUNNER` is the command that starts a child process.

use std::error::Error;
use std::process::{Command, Output};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};
use std::{env, thread};

use redquorum::{AcquireError, NodeVote, Redlock, blocking};
use tokio::time::sleep;

type TestResult = Result<(), Box<dyn Error>>;

/// Half of the default TTL. A lock that becomes free within this time was released, and has not
/// expired.
const BEFORE_EXPIRY: Duration = Duration::from_secs(5);

fn nodes() -> String {
    env::var("REDQUORUM_TEST_NODES").expect("REDQUORUM_TEST_NODES lists the nodes")
}

/// A client with the default options, once the restart delay of new servers is over.
async fn client() -> Redlock {
    let redlock = Redlock::connect(nodes(), "portable:").await.expect("a quorum");
    eventually("all nodes vote", async || {
        redlock.nodes().iter().all(|node| node.vote == NodeVote::Counts)
    })
    .await;
    redlock
}

async fn eventually(what: &str, condition: impl AsyncFn() -> bool) {
    let started = Instant::now();
    while !condition().await {
        assert!(started.elapsed() < Duration::from_secs(60), "not within a minute: {what}");
        sleep(Duration::from_millis(100)).await;
    }
}

fn run_program(program: &str, arguments: &[&str]) -> Output {
    let runner = env::var("REDQUORUM_TEST_RUNNER").unwrap_or_default();
    let words: Vec<&str> = runner.split_whitespace().chain([program]).collect();
    let mut command = Command::new(words[0]);
    command.args(&words[1..]).args(arguments).env("REDQUORUM_NODES", nodes());
    command.env("REDQUORUM_PREFIX", "portable:");
    command.output().expect("the program starts")
}

#[tokio::test]
#[ignore = "needs nodes: scripts/portable.sh"]
async fn the_program_of_the_readme_works_and_releases_its_lock() -> TestResult {
    let next = client().await;

    let output = run_program(env!("CARGO_BIN_EXE_portable-readme"), &[]);

    assert!(output.status.success(), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stdout).contains("paid"), "{output:?}");
    Ok(next.lock("invoice:4711").wait(BEFORE_EXPIRY).await?.release().await?)
}

#[tokio::test]
#[ignore = "needs nodes: scripts/portable.sh"]
async fn a_renewed_lock_outlasts_its_ttl() -> TestResult {
    let (holder, rival) = tokio::join!(client(), client());
    let guard = holder.lock("renewal").await?;

    sleep(guard.remaining() + Duration::from_secs(1)).await;

    let refused = rival.try_acquire("renewal").await;
    assert!(matches!(refused, Err(AcquireError::Held { .. })), "{refused:?}");
    assert!(guard.is_valid());
    Ok(guard.release().await?)
}

#[tokio::test]
#[ignore = "needs nodes: scripts/portable.sh"]
async fn a_waiter_gets_the_lock_after_its_release() -> TestResult {
    let key = "waiting";
    let (holder, waiter) = tokio::join!(client(), client());
    let guard = holder.lock(key).await?;
    eventually("all nodes have the lock", async || {
        guard.report().granted() == holder.nodes().len()
    })
    .await;
    let waiting = tokio::spawn(waiter.lock(key).into_future());
    eventually("the waiter is queued", async || {
        holder.inspect(key).await.expect("a key").waiting() > 0
    })
    .await;
    assert!(!waiting.is_finished(), "two holders");

    guard.release().await?;

    Ok(waiting.await??.release().await?)
}

#[test]
#[ignore = "needs nodes: scripts/portable.sh"]
fn blocking_clients_lose_no_update() {
    let counter = AtomicU32::new(0);
    let increment = |_: &blocking::LockGuard| -> TestResult {
        let read = counter.load(Ordering::SeqCst);
        thread::sleep(Duration::from_millis(200));
        counter.store(read + 1, Ordering::SeqCst);
        Ok(())
    };

    thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(|| {
                let redlock = blocking::Redlock::connect(nodes(), "portable:").expect("a quorum");
                for _ in 0..5 {
                    redlock.run("counter", increment).expect("the work is done");
                }
            });
        }
    });

    assert_eq!(counter.into_inner(), 15);
}

#[tokio::test]
#[ignore = "needs nodes: scripts/portable.sh"]
async fn a_process_that_returns_from_main_releases_its_dropped_guard() -> TestResult {
    let next = client().await;
    for api in ["async", "blocking"] {
        let output = run_program(env!("CARGO_BIN_EXE_portable-exit"), &[api, "exit"]);

        assert_eq!(output.status.code(), Some(1), "{output:?}");
        assert!(String::from_utf8_lossy(&output.stderr).contains("the work failed"), "{output:?}");
        next.lock("exit").wait(BEFORE_EXPIRY).await.expect(api).release().await?;
    }
    Ok(())
}
