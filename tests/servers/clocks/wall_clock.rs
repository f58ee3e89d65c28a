//! Validity, waiting and tokens do not depend on a process's wall clock, which here jumps or is
//! wrong.
//!
//! libfaketime shifts the clock of a child process. `scripts/faketime.sh` installs it; without it,
//! these tests are skipped.

#![cfg(target_os = "linux")]

use std::fs::{File, OpenOptions};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use clients::{SOON, acquired, all_vote, builder, connected, ms, soon};
use harness::{PREFIX, ServerSet, eventually, faketime, set_clock, with_clock_in};
use redquorum::{AcquireError, IntoNode, Lost, Redlock};
use rustix::fs::{FlockOperation, flock};
use rustix::time::{ClockId, clock_gettime};

const HOUR: i64 = 3_600;
const YEAR: i64 = 365 * 24 * HOUR;

/// Long enough to be renewed on a busy machine, and short enough to wait for its expiry.
const TTL: Duration = Duration::from_secs(4);

/// Starts this program again, as the child that the test `role` needs. If there is a library for
/// it, the child's clock is in a file.
fn child(
    role: &str,
    nodes: &[String],
    folder: &Path,
    library: Option<&Path>,
    seconds: i64,
) -> Child {
    let mut command = Command::new(std::env::current_exe().expect("this program"));
    command
        .args(["--exact", &format!("clocks::wall_clock::{role}"), "--ignored", "--nocapture"])
        .stdout(Stdio::null());
    command.env("REDQUORUM_CHILD_NODES", nodes.join(",")).env("REDQUORUM_CHILD_FOLDER", folder);
    if let Some(library) = library {
        let clock = folder.join(format!("clock{seconds}"));
        set_clock(&clock, seconds as f64);
        with_clock_in(&mut command, library, &clock);
    }
    command.spawn().expect("another process")
}

fn ended_well(mut child: Child) {
    let status = child.wait().expect("the child ends");
    assert!(status.success(), "the child failed: {status}");
}

/// The nodes and the folder of a child. `None` in the test run itself.
fn told() -> Option<(Vec<String>, PathBuf)> {
    let nodes = std::env::var("REDQUORUM_CHILD_NODES").ok()?;
    let folder = std::env::var_os("REDQUORUM_CHILD_FOLDER")?;
    Some((nodes.split(',').map(str::to_owned).collect(), folder.into()))
}

/// The time of day as this process sees it, in seconds.
fn seen() -> i64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970");
    i64::try_from(now.as_secs()).expect("a date")
}

/// The true time of day in microseconds. It comes directly from the kernel, which libfaketime does
/// not change.
fn real_micros() -> u64 {
    let now = clock_gettime(ClockId::Realtime);
    u64::try_from(now.tv_sec * 1_000_000 + now.tv_nsec / 1_000).expect("after 1970")
}

/// The wall clock jumps an hour ahead or back. No lock ends early or late, extensions and waits
/// work, and there is never a second holder.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wall_clock_step_does_not_affect_locks() {
    let Some(library) = faketime() else { return harness::skip("libfaketime is not installed") };
    let cluster = ServerSet::start(3);
    let folder = tempfile::tempdir().expect("a folder");
    let child = child(
        "child_process_steps_its_wall_clock",
        &cluster.urls(),
        folder.path(),
        Some(&library),
        0,
    );
    tokio::task::spawn_blocking(move || ended_well(child)).await.expect("a thread");
    eventually(SOON, "nothing left", || clients::keys_left(&cluster) == 0).await;
}

/// Not a test, but the process that `a_wall_clock_step_does_not_affect_locks` starts.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "the child process of another test"]
async fn child_process_steps_its_wall_clock() {
    let Some((nodes, folder)) = told() else { return };
    let redlock = connected(builder(nodes).ttl(TTL).max_ttl(TTL)).await;
    for step in [HOUR, -HOUR] {
        let started = Instant::now();
        let plain = redlock.lock("plain").without_keep_alive().await.expect("free");
        let renewed = redlock.lock("kept").fenced().await.expect("free");
        let (before, left) = (seen(), plain.remaining());

        set_clock(&folder.join("clock0"), step as f64);

        let stepped = seen() - before;
        assert!(
            (stepped - step).abs() < 60,
            "stepped by {stepped} s instead of {step} s: nothing is tested"
        );
        assert!(
            plain.is_valid()
                && plain.remaining() <= left
                && plain.remaining() + started.elapsed() > left,
            "{left:?}"
        );
        let waited = Instant::now();
        let refused = soon(redlock.lock("kept").wait(ms(700))).await.expect_err("it is held");
        assert!(matches!(refused, AcquireError::TimedOut { .. }), "{refused}");
        assert!(waited.elapsed() >= ms(699), "{:?}", waited.elapsed());
        assert_eq!(soon(plain.lost()).await, Lost::Expired);
        let held = started.elapsed();
        assert!(!plain.is_valid() && held + ms(50) > TTL, "lost after {held:?}");
        let (rival, _) = acquired(&redlock, "plain", SOON).await;
        assert!(started.elapsed() + ms(50) > TTL, "two hold: {:?}", started.elapsed());
        rival.release().await.expect("held");
        while started.elapsed() < 2 * TTL {
            assert!(
                renewed.is_valid(),
                "the auto-renewed lock ended after {:?}",
                started.elapsed()
            );
            tokio::time::sleep(ms(20)).await;
        }
        let first = renewed.fencing_token().expect("fenced");
        renewed.release().await.expect("held");
        let next = redlock.lock("kept").fenced().await.expect("free");
        assert!(next.fencing_token().expect("fenced") > first, "{next:?} after {first}");
        next.release().await.expect("held");
        set_clock(&folder.join("clock0"), 0.0);
    }
    assert!(redlock.close(SOON).await, "all debts settled");
}

/// Four processes take the lock in turn, while the nodes lose their data one after the other. Each
/// token is greater than all earlier ones.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fencing_tokens_increase_across_processes_while_nodes_are_wiped() {
    tokens_rise(300, 2, None).await;
}

/// The same with one process's clock ten years ahead. Tokens are never more than ten seconds ahead
/// of the time.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_process_clock_ten_years_ahead_advances_tokens_by_at_most_ten_seconds() {
    let Some(library) = faketime() else { return harness::skip("libfaketime is not installed") };
    tokens_rise(300, 2, Some(&library)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a minute"]
async fn fencing_tokens_increase_across_processes_while_nodes_are_wiped_long_run() {
    tokens_rise(harness::soak_size(10_000), 10, None).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a minute"]
async fn a_process_clock_ten_years_ahead_advances_tokens_by_at_most_ten_seconds_long_run() {
    tokens_rise(
        harness::soak_size(10_000),
        10,
        Some(&faketime().expect("libfaketime is installed")),
    )
    .await;
}

/// Four processes take the same fenced lock until there were `count` holders and `wipes` nodes lost
/// their data.
///
/// Each holder appends its token to one file while it holds the lock. So the order in the file is
/// the order of holders.
async fn tokens_rise(count: usize, wipes: usize, library: Option<&Path>) {
    const PROCESSES: usize = 4;
    let cluster = ServerSet::start(5);
    let folder = tempfile::tempdir().expect("a folder");
    let mut children: Vec<_> = (0..PROCESSES)
        .map(|number| match library {
            Some(library) if number == 0 => child(
                "child_process_takes_fencing_tokens",
                &cluster.urls(),
                folder.path(),
                Some(library),
                10 * YEAR,
            ),
            _ => {
                child("child_process_takes_fencing_tokens", &cluster.urls(), folder.path(), None, 0)
            }
        })
        .collect();
    let written = || {
        std::fs::metadata(folder.path().join("tokens")).map_or(0, |file| file.len()) as usize
            / LINE_BYTES
    };
    let watcher = delayed(cluster.urls()).await;

    let (mut wiped, mut progress) = (0, (Instant::now(), 0));
    while written() < count || wiped < wipes {
        let due = count * (wiped + 1) / (wipes + 1);
        if wiped < wipes && written() >= due {
            cluster[wiped % cluster.len()].wipe();
            wiped += 1;
            // The next node is wiped only after this one votes again: the promise is for the loss
            // of one node at a time.
            tokio::time::sleep(YOUNG).await;
            all_vote(&watcher).await;
        }
        if written() > progress.1 {
            progress = (Instant::now(), written());
        }
        assert!(progress.0.elapsed() < SOON, "no new holder after {}", progress.1);
        assert!(
            children.iter_mut().all(|child| child.try_wait().expect("a child").is_none()),
            "a child has ended"
        );
        tokio::time::sleep(ms(10)).await;
    }
    File::create(folder.path().join("enough")).expect("a file");
    tokio::task::spawn_blocking(move || children.into_iter().for_each(ended_well))
        .await
        .expect("a thread");

    let file = std::fs::read_to_string(folder.path().join("tokens")).expect("tokens");
    let mut last = 0;
    let (mut foremost, mut by) = (0_i64, [0; PROCESSES]);
    let mut processes = Vec::new();
    for line in file.lines() {
        let numbers: Vec<u64> =
            line.split_whitespace().map(|word| word.parse().expect("a number")).collect();
        let [token, at, process] = numbers[..] else { panic!("{line}") };
        assert!(token > last, "{token} after {last}: {line}");
        last = token;
        foremost = foremost.max(token as i64 - at as i64);
        let known = processes.iter().position(|known| *known == process);
        by[known.unwrap_or_else(|| {
            processes.push(process);
            processes.len() - 1
        })] += 1;
    }
    println!(
        "{} holders, {by:?} by process, {wiped} nodes wiped, foremost token {foremost} µs ahead",
        by.iter().sum::<usize>()
    );
    assert!(by.iter().all(|held| *held > count / 20), "one process hardly took part: {by:?}");
    // The node's clock and the file's time are both this machine's. One round may lie between them.
    assert!(foremost <= 10_000_000, "{foremost} µs ahead");
    if library.is_some() {
        assert!(foremost > 5_000_000, "the clock that is ahead was never heard: {foremost} µs");
    }
}

/// The longest TTL of clients with a restart delay. A wiped node does not vote for about as long.
const YOUNG: Duration = Duration::from_secs(4);

/// A client with the restart delay on.
async fn delayed<N: IntoNode>(nodes: impl IntoIterator<Item = N>) -> Redlock {
    clients::settled(Redlock::builder().nodes(nodes).prefix(PREFIX).ttl(YOUNG).max_ttl(YOUNG)).await
}

/// Bytes of a line in the file of tokens.
const LINE_BYTES: usize = 52;

/// Not a test, but the process that `tokens_rise` starts.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "the child process of another test"]
async fn child_process_takes_fencing_tokens() {
    let Some((nodes, folder)) = told() else { return };
    let redlock = delayed(nodes).await;
    let mut tokens =
        OpenOptions::new().append(true).create(true).open(folder.join("tokens")).expect("a file");
    let witness = File::create(folder.join("witness")).expect("a file");
    while !folder.join("enough").exists() {
        let guard = match redlock.lock("tokens").fenced().wait(ms(2_000)).await {
            Ok(guard) => guard,
            Err(AcquireError::TimedOut { .. }) => continue,
            Err(error) => panic!("{error}"),
        };
        flock(&witness, FlockOperation::NonBlockingLockExclusive).expect("the only holder");
        let token = guard.fencing_token().expect("fenced").as_u64();
        let line = format!("{token:>20} {:>20} {:>9}\n", real_micros(), std::process::id());
        debug_assert_eq!(line.len(), LINE_BYTES);
        tokens.write_all(line.as_bytes()).expect("written");
        tokio::time::sleep(ms(1)).await;
        // A token that was written after the lock ended says nothing about the order of holders.
        assert!(guard.is_valid(), "the TTL was not enough to write a line");
        flock(&witness, FlockOperation::Unlock).expect("held");
        let _ = guard.release().await;
        tokio::time::sleep(ms(5)).await;
    }
    assert!(redlock.close(SOON).await, "all debts settled");
}
