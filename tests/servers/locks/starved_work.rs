//! Work that blocks the runtime of a client without its own thread, so that the renewal task cannot
//! run. The lock ends in the middle of the work, another process gets it, and the caller gets an
//! error.

use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::thread;
use std::time::{Duration, Instant};

use clients::{SOON, builder, ms};
use harness::{Server, ServerSet};
use redquorum::{Lost, WithLockError};

const KEY: &str = "k";
const TTL: Duration = Duration::from_secs(3);
/// Longer than the lock lasts, and long enough for another process to notice.
const STARVED: Duration = Duration::from_millis(4_500);

/// This program again, as a process that waits for the lock.
fn rival(cluster: &ServerSet, folder: &Path) -> Child {
    let mut command = Command::new(std::env::current_exe().expect("this program"));
    command.args([
        "--exact",
        "locks::starved_work::child_process_waits_for_the_lock",
        "--ignored",
        "--nocapture",
    ]);
    command
        .env("REDQUORUM_CHILD_NODES", cluster.urls().join(","))
        .env("REDQUORUM_CHILD_FOLDER", folder);
    command.spawn().expect("another process")
}

/// Not a test, but the other process, which waits for the lock.
#[tokio::test]
#[ignore = "the child process of another test"]
async fn child_process_waits_for_the_lock() {
    let Ok(nodes) = std::env::var("REDQUORUM_CHILD_NODES") else { return };
    let folder = PathBuf::from(std::env::var_os("REDQUORUM_CHILD_FOLDER").expect("a folder"));
    let redlock = builder(nodes.split(',')).build().await.expect("nodes");
    let guard = redlock.lock(KEY).ttl(ms(5_000)).wait(6 * SOON).await.expect("it is free some day");
    assert!(guard.is_valid());
    std::fs::write(folder.join("held"), "").expect("a file");
    guard.release().await.expect("a quorum confirms");
}

/// Waits until there is a waiter in the queue.
async fn until_waited_for(cluster: &ServerSet) {
    let line = |server: &Server| server.exists("locks:{locks:k}:redquorum:line");
    harness::eventually(2 * SOON, "the rival waits in the queue", || cluster.iter().any(line))
        .await;
}

/// Work that waits until the other process is in the queue, and then blocks its thread. Returns
/// whether the other process held the lock before the work ended.
async fn starves(cluster: &ServerSet, folder: &Path, mut others: impl FnMut()) -> bool {
    until_waited_for(cluster).await;
    others();
    thread::sleep(STARVED);
    let (held, until) = (folder.join("held"), Instant::now() + SOON);
    while !held.exists() && Instant::now() < until {
        thread::sleep(ms(5));
    }
    held.exists()
}

/// Runs that work under the lock. `others` blocks the runtime's other threads.
async fn starved_work_is_told(others: impl FnMut()) {
    let (cluster, folder) = (ServerSet::start(3), tempfile::tempdir().expect("a folder"));
    let redlock =
        builder(cluster.urls()).ttl(TTL).on_current_runtime().build().await.expect("nodes");
    let mut child = None;

    let outcome = redlock
        .with_lock(KEY, async |_| {
            child = Some(rival(&cluster, folder.path()));
            starves(&cluster, folder.path(), others).await
        })
        .await;

    let Err(WithLockError::Lost { key, reason, output }) = outcome else { panic!("{outcome:?}") };
    assert_eq!((key.as_bytes(), reason), (harness::prefixed(KEY).as_bytes(), Lost::Expired));
    assert_eq!(output, Some(true), "another process held the lock before the work had ended");
    assert!(child.expect("begun").wait().expect("it ends").success());
}

/// On a runtime with one thread, work may block the thread for longer than its lock lasts. The
/// caller gets an error with the work's output.
#[tokio::test(flavor = "current_thread")]
async fn work_that_blocks_its_only_thread_reports_the_loss() {
    starved_work_is_told(|| {}).await;
}

/// The same on a runtime of many threads, if all of them are blocked.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn work_that_blocks_all_threads_reports_the_loss() {
    // More tasks than there are threads, each for longer than the lock lasts, so that all threads
    // are blocked.
    let others = || (0..4).for_each(|_| drop(tokio::spawn(async { thread::sleep(STARVED) })));
    starved_work_is_told(others).await;
}

/// The blocking interface returns the same error. Here the lock ends at its maximum hold.
#[test]
fn blocking_work_that_exceeds_max_hold_reports_the_loss() {
    let cluster = ServerSet::start(3);
    let redlock = builder(cluster.urls()).ttl(TTL).build_blocking().expect("nodes");

    let outcome = redlock.lock(KEY).max_hold(TTL).with(|_| {
        thread::sleep(STARVED);
        42
    });

    let Err(WithLockError::Lost { key, reason, output }) = outcome else { panic!("{outcome:?}") };
    assert_eq!(
        (key.as_bytes(), reason, output),
        (harness::prefixed(KEY).as_bytes(), Lost::MaxHoldReached, Some(42))
    );
}
