//! Lock loss during `run`: the command, its children and its daemons are gone before the validity
//! ends.
//!
//! The tests do not rely on the CLI's output. Every process keeps logging the time, and the servers
//! report when the holder's keys expire. The validity ends earlier than that by the drift
//! allowance.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use nix::sys::signal::{Signal, kill};

use crate::support::*;
use harness::{Server, ServerSet};

/// The TTL of the locks in these tests. With less, a busy machine would lose locks by itself.
const TTL: Duration = Duration::from_secs(5);

/// The drift allowance: 1 % of the TTL and 2 ms.
const ALLOWANCE: Duration = Duration::from_millis(52);

/// A command that ignores SIGTERM. It, a child in its process group and a daemon outside it all
/// keep logging the time. They use only builtins of bash, because a process for each line would
/// keep a core busy.
const DEAF: &str = "trap '' TERM
mkfifo $0/silent; exec 9<>$0/silent
beat() { while :; do echo ${EPOCHREALTIME/[.,]/}000 >> $1; read -t 0.02 -u 9; done; }
export -f beat
beat $0/child &
(setsid bash -c 'trap \"\" TERM; beat $0/daemon' $0 >/dev/null 2>&1 &)
beat $0/command";

/// The ways in which a lock is lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Loss {
    NodesHang,
    NodesDie,
    NodesShutDown,
    NodesForget,
    KeysDeleted,
    KeysTaken,
    Flushed,
    ToolKilled,
    ToolHangs,
}

const LOSSES: [Loss; 9] = [
    Loss::NodesHang,
    Loss::NodesDie,
    Loss::NodesShutDown,
    Loss::NodesForget,
    Loss::KeysDeleted,
    Loss::KeysTaken,
    Loss::Flushed,
    Loss::ToolKilled,
    Loss::ToolHangs,
];

/// When the key expires on each server, on its wall clock, which is this machine's.
fn expiries(servers: &[Server]) -> Vec<Option<Duration>> {
    let now = || SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970");
    servers.iter().map(|server| server.pttl("locks:job").map(|left| now() + left)).collect()
}

/// The time at which the key expires on a quorum. Read right after an extension, so that the next
/// one is not due soon.
fn fresh_expiry(cluster: &ServerSet) -> Duration {
    let needed = cluster.len() / 2 + 1;
    let newest = |known: &[Option<Duration>]| {
        let mut known: Vec<_> = known.iter().copied().flatten().collect();
        known.sort();
        known.len().checked_sub(needed).map(|index| known[index])
    };
    let before = newest(&expiries(cluster)).expect("a majority has the key");
    let mut after = before;
    eventually("the lock is extended", || {
        let known = expiries(cluster);
        after = newest(&known).expect("a majority has the key");
        // All servers must show the extension. The margin keeps sampling error from being mistaken
        // for one.
        let all = known.iter().flatten().filter(|at| **at > before + TTL / 6).count();
        all == cluster.len()
    });
    after
}

/// Causes one loss, optionally after killing the watchdog. Returns how long before the end of
/// validity the last process logged the time.
fn lose(loss: Loss, watchdog_too: bool) -> Duration {
    let (cluster, scratch) = (ServerSet::start(3), Scratch::new());
    let dir = scratch.dir().to_str().expect("a path").to_owned();
    let mut running = spawn(cli(
        &cluster,
        &["--json", "run", "--ttl", "5s", "job", "--", "bash", "-c", DEAF, &dir],
    ));
    let names = ["command", "child", "daemon"];
    eventually("all three are up", || {
        names.iter().all(|name| scratch.read(name).lines().count() > 2)
    });

    if watchdog_too {
        let first = watchdog(running.pid()).expect("a guardian");
        kill(first, Signal::SIGKILL).expect("it is there");
        eventually("it has a successor", || {
            watchdog(running.pid()).is_some_and(|pid| pid != first)
        });
    }
    let majority = &cluster[1..];
    let each = |command: &[&str]| majority.iter().for_each(|server| drop(server.command(command)));
    let expiry = loop {
        let expiry = fresh_expiry(&cluster);
        match loss {
            Loss::NodesHang => majority.iter().for_each(Server::freeze),
            Loss::NodesDie => majority.iter().for_each(Server::kill9),
            Loss::NodesShutDown => majority.iter().for_each(Server::stop),
            Loss::NodesForget => {
                majority.iter().for_each(Server::kill9);
                majority.iter().for_each(Server::restart);
            }
            Loss::KeysDeleted => each(&["DEL", "locks:job"]),
            Loss::KeysTaken => each(&["SET", "locks:job", "thief"]),
            Loss::Flushed => each(&["FLUSHALL"]),
            Loss::ToolKilled => running.signal(Signal::SIGKILL),
            Loss::ToolHangs => running.signal(Signal::SIGSTOP),
        }
        // An extension that comes between two nodes sets the key again on the first: then nothing
        // is lost.
        let is_gradual = matches!(loss, Loss::KeysDeleted | Loss::KeysTaken | Loss::Flushed);
        if !is_gradual || running.ends_within(3 * TTL) {
            break expiry;
        }
    };
    if matches!(loss, Loss::ToolKilled | Loss::ToolHangs) {
        eventually("the keys expire", || cluster.iter().all(|server| !server.exists("locks:job")));
        if loss == Loss::ToolHangs {
            running.signal(Signal::SIGCONT);
        }
    }
    let output = running.end();
    for server in majority.iter().filter(|_| loss == Loss::NodesHang) {
        server.thaw();
    }

    let message = format!("{loss:?}, guardian killed: {watchdog_too}: {output:?}");
    let last = names.iter().map(|name| last_beat(&scratch, name)).max().expect("three of them");
    let end = expiry - ALLOWANCE;
    assert!(last < end, "alive {:?} after the end: {message}", last.saturating_sub(end));
    crate::schema::assert_events(&output);
    match loss {
        Loss::ToolKilled => assert_eq!(event(&output, "tool_killed")["key"], "job", "{message}"),
        _ => assert_eq!(code(&output), exit::LOST, "{message}"),
    }
    if loss == Loss::ToolHangs {
        // The CLI was paused, so the watchdog killed the command.
        let gone = event(&output, "gone");
        assert_eq!((&gone["by"], &gone["late_ms"]), (&"guardian".into(), &0.0.into()), "{message}");
        assert!(err(&output).contains("Its watchdog killed the command"), "{message}");
    }
    end - last
}

/// The last whole line of one that was cut off while writing counts.
fn last_beat(scratch: &Scratch, name: &str) -> Duration {
    let text = scratch.read(name);
    let beats = text.lines().filter(|line| line.len() >= 19).filter_map(|line| line.parse().ok());
    Duration::from_nanos(beats.max().unwrap_or_else(|| panic!("{name} never was alive")))
}

/// However the lock is lost, no process of the command runs after the validity ends, not even a
/// daemon while the CLI is killed or paused.
#[test]
fn no_process_outlives_the_lock() {
    let cases = LOSSES.into_iter().enumerate().map(|(number, loss)| (loss, number % 2 == 1));
    let cases: Vec<_> = cases.chain([(Loss::ToolHangs, true)]).collect();
    // Each case mostly waits.
    std::thread::scope(|scope| {
        for share in cases.chunks(2) {
            scope.spawn(|| {
                share.iter().for_each(|&(loss, watchdog_too)| _ = lose(loss, watchdog_too))
            });
        }
    });
}

/// Kills the watchdog first in half of the runs, and prints the smallest margin for each kind of
/// loss.
#[test]
#[ignore = "takes minutes; part of make soak"]
fn no_process_outlives_the_lock_in_200_runs() {
    let mut shortest = [Duration::MAX; LOSSES.len()];
    for round in 0..harness::soak_size::<usize>(200).max(LOSSES.len()) {
        let index = round % LOSSES.len();
        shortest[index] = shortest[index].min(lose(LOSSES[index], round % 2 == 1));
    }
    for (loss, shortest) in LOSSES.iter().zip(shortest) {
        println!("{loss:?}: gone at least {} ms before the end of validity", shortest.as_millis());
    }
}

/// A command that handles the stop signal has until shortly before the end of validity to exit.
#[test]
fn the_stop_signal_precedes_sigkill() {
    let (cluster, scratch) = (ServerSet::start(3), Scratch::new());
    let trace = scratch.path("trace");
    // Not HUP: it is ignored if the tests run under `nohup`.
    let script =
        "trap 'echo asked >> $0; exit 0' USR1; echo up >> $0; while :; do sleep 0.01; done";
    let args = [
        "--json", "run", "--ttl", "8s", "--grace", "4s", "--signal", "USR1", "job", "--", "sh",
        "-c", script,
    ];
    let running = spawn(cli(&cluster, &[&args[..], &[trace.to_str().expect("a path")]].concat()));
    eventually("the command is up", || scratch.read("trace").contains("up"));
    fresh_expiry(&cluster);

    cluster[0].freeze();
    cluster[1].freeze();
    let output = running.end();
    cluster[0].thaw();
    cluster[1].thaw();

    assert_eq!(code(&output), exit::LOST, "{output:?}");
    assert!(scratch.read("trace").contains("asked"), "{output:?}");
    assert!(
        event(&output, "gone")["validity_ms"].as_f64() > Some(500.0),
        "it ended before the kill: {output:?}"
    );
}
