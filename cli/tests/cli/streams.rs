//! Invariant: the state of the standard streams affects neither the lock, the command, nor the exit
//! code.

use std::fs::File;
use std::io::{PipeReader, Write as _};
use std::process::{Command, Stdio};

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use crate::support::*;
use harness::ServerSet;

/// The possible states of a standard stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Well,
    Closed,
    /// There is no room, as on a full disk.
    Full,
    /// Its other end is closed.
    Gone,
    /// Its other end is open, and is not read.
    Unread,
}

const STATES: [State; 5] = [State::Well, State::Closed, State::Full, State::Gone, State::Unread];

/// The capacity of a pipe.
const PIPE: usize = 64 * 1024;

/// A stream in this state. The reader has to live as long as the CLI.
fn stream(state: State, readers: &mut Vec<PipeReader>) -> Stdio {
    match state {
        State::Well | State::Closed => {
            File::options().read(true).write(true).open("/dev/null").expect("a file").into()
        }
        State::Full => {
            File::options().read(true).write(true).open("/dev/full").expect("a file").into()
        }
        State::Gone => std::io::pipe().expect("a pipe").1.into(),
        State::Unread => {
            let (reader, mut writer) = std::io::pipe().expect("a pipe");
            writer.write_all(&vec![b'x'; PIPE]).expect("room");
            readers.push(reader);
            writer.into()
        }
    }
}

/// Runs the CLI with its streams in these states.
fn with(states: [State; 3], command: &Command) -> i32 {
    let closed: String = (0..3)
        .filter(|stream| states[*stream] == State::Closed)
        .map(|stream| format!(" {stream}>&-"))
        .collect();
    let mut shell = Command::new("sh");
    wrap(shell.args(["-c", &format!("exec \"$@\"{closed}"), "sh"]), command);
    let mut readers = Vec::new();
    let [input, output, error] = states.map(|state| stream(state, &mut readers));
    let mut child = shell.stdin(input).stdout(output).stderr(error).spawn().expect("the tool runs");
    // This process keeps no end of a pipe that should be closed.
    drop(shell);
    let status = child.wait().expect("it ends");
    status.code().unwrap_or_else(|| panic!("ended by a signal: {status}"))
}

/// Runs a command repeatedly, with random stream states, verbosity and duration.
fn streams_change_nothing(runs: u32) {
    let (cluster, scratch) = (ServerSet::start(1), Scratch::new());
    let trace = scratch.path("trace");
    let mut random = StdRng::seed_from_u64(7);
    for run in 0..runs {
        let mut draw = || *STATES.choose(&mut random).expect("a state");
        let states = [draw(), draw(), draw()];
        let volume = *["-q", "-v", "-vv", "-vvv", "--json", "--color=always"]
            .choose(&mut random)
            .expect("one");
        // Every tenth is extended meanwhile, which is logged.
        let seconds = if random.random_ratio(1, 10) { "1.2" } else { "0" };
        let script = "echo $0 > $1; sleep $2; exit 7";
        let (number, path) = (run.to_string(), trace.to_str().expect("a path"));
        let args =
            ["run", volume, "--ttl", "3s", "job", "--", "sh", "-c", script, &number, path, seconds];
        let mut command = cli(&cluster, &args);
        if random.random_ratio(1, 4) {
            command.env("RUST_LOG", *["debug", "no=such=filter"].choose(&mut random).expect("one"));
        }
        let message = format!("run {run} {states:?} {volume} {seconds}");
        assert_eq!(with(states, &command), 7, "{message}");
        assert_eq!(scratch.read("trace").trim(), number, "{message}: the command did not run");
        assert!(
            cluster.iter().all(|server| !server.exists("locks:job")),
            "{message}: the lock is left"
        );
    }
}

/// Forty runs with streams in random states.
#[test]
fn broken_streams_do_not_affect_the_lock() {
    streams_change_nothing(40);
}

/// The same a thousand times.
#[test]
#[ignore = "takes minutes; part of make soak"]
fn broken_streams_do_not_affect_the_lock_in_1000_runs() {
    streams_change_nothing(harness::soak_size(1_000));
}

#[test]
fn a_broken_stderr_does_not_change_exit_codes() {
    let cluster = ServerSet::start(3);
    for state in STATES {
        for args in [
            &["-v", "nodes"][..],
            &["-vvv", "status", "--free", "job"],
            &["-vv", "--json", "nodes"],
            &["-v", "acquire", "--ttl=10s", "job", "--parts", "/nonexistent/file"],
        ] {
            let expected = if args.contains(&"acquire") { exit::SYSTEM } else { 0 };
            let code = with([State::Well, State::Well, state], &cli(&cluster, args));
            assert_eq!(code, expected, "{state:?} {args:?}");
        }
    }
}

/// A lock that is passed on in a file is held, extended and released, whatever becomes of the
/// output.
#[test]
fn broken_streams_do_not_affect_a_parts_file_lock() {
    let (cluster, scratch) = (ServerSet::start(1), Scratch::new());
    let file = scratch.path("lock");
    let parts = ["--parts", file.to_str().expect("a path")];
    // A caller that asks for a token and does not read it blocks the CLI, as it would any program.
    for output in STATES.into_iter().filter(|state| *state != State::Unread) {
        for error in STATES {
            let is_held = || cluster[0].exists("locks:job");
            let step = |args: &[&str]| {
                let code =
                    with([State::Closed, output, error], &cli(&cluster, &[args, &parts].concat()));
                assert_eq!(code, 0, "{args:?} {output:?} {error:?}");
            };
            step(&["-vv", "acquire", "--ttl", "30s", "--fenced", "job"]);
            assert!(is_held() && file.exists());
            step(&["--json", "-v", "extend"]);
            assert!(is_held() && file.exists());
            step(&["--json", "release"]);
            assert!(!is_held() && !file.exists());
        }
    }
}
