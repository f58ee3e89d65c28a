//! Scheduled jobs through the CLI: five short-lived processes per period, which are stopped and killed at random while a
//! minority of the nodes restarts empty. One of the five nodes is 60 ms away.

use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread::{scope, sleep};
use std::time::Duration;

use harness::{Mode, Proxy, ServerSet};
use rand::seq::IndexedRandom as _;
use redquorum_bench::nodes::N;
use redquorum_bench::settings::Settings;
use redquorum_bench::table::Table;
use rustix::process::{Pid, Signal, kill_process};

const PROCESSES: usize = 5;

/// Like many programs, it exits with 0 when it is stopped early.
const JOB: &str = "trap 'exit 0' TERM; echo start; sleep 0.2 & wait $! && echo end";

/// The exit code of a process that finds no attempt left.
const EXHAUSTED: i32 = 79;

/// What one process did.
struct Process {
    was_signalled: bool,
    started: bool,
    finished: bool,
    code: Option<i32>,
}

/// A figure's name and goal, and whether a period with these processes counts towards it.
type Measure = (&'static str, [&'static str; 2], fn(&[Process]) -> bool);

const MEASURES: [Measure; 5] = [
    ("finished", ["", ""], is_finished),
    ("with an interrupted attempt", ["", ""], |all| all.iter().any(|it| it.started && !it.finished)),
    ("lost while a process remained", ["0", "0"], |all| {
        !is_finished(all) && all.iter().any(|it| !it.was_signalled && it.code != Some(EXHAUSTED))
    }),
    ("started twice", ["", "0"], |all| all.iter().filter(|it| it.started).count() > 1),
    ("used up without a start", ["", ""], |all| {
        all.iter().all(|it| !it.started) && all.iter().any(|it| it.code == Some(EXHAUSTED))
    }),
];

fn is_finished(processes: &[Process]) -> bool {
    processes.iter().any(|process| process.finished)
}

pub fn run(settings: &Settings) -> crate::Outcome {
    let (cli, cluster) = (build_cli()?, ServerSet::start(N));
    let distant = Proxy::start(&cluster[0]);
    distant.requests(Mode::Delay(Duration::from_millis(30)));
    distant.replies(Mode::Delay(Duration::from_millis(30)));
    let nodes = [&[distant.url()], &cluster.urls()[1..]].concat().join(",");

    let periods = if settings.quick { 3 } else { 200 };
    let mut table = Table::new(["flags", &format!("of {periods} periods"), "result", "goal"]);
    for (mode, flags) in [&[][..], &["--attempts", "1"]].into_iter().enumerate() {
        let period = |period| {
            let id = format!("{mode}:{period}");
            let flags = [&["--nodes", &nodes, "--once", &id], flags].concat();
            scope(|scope| {
                let processes = [(); PROCESSES].map(|()| scope.spawn(|| process(&cli, &flags)));
                for node in rand::seq::index::sample(&mut rand::rng(), N, N / 2) {
                    if rand::random_ratio(1, 6) {
                        sleep(Duration::from_millis(rand::random_range(0..600)));
                        cluster[node].wipe();
                    }
                }
                processes.into_iter().map(|process| process.join().expect("no panic")).collect()
            })
        };
        let results: Vec<Vec<Process>> = (0..periods).map(period).collect::<io::Result<_>>()?;
        for (name, goals, counts) in MEASURES {
            let count = results.iter().filter(|processes| counts(processes)).count();
            table.push([flags.join(" "), name.to_owned(), count.to_string(), goals[mode].to_owned()]);
        }
    }
    println!("{table}");
    Ok(())
}

fn process(cli: &Path, flags: &[&str]) -> io::Result<Process> {
    let mut command = Command::new(cli);
    command.args(["run", "--ttl", "2s", "--wait", "60s"]).args(flags).args(["job", "--", "sh", "-c", JOB]);
    command.env_clear().env("PATH", "/usr/bin:/bin").stdin(Stdio::null()).stderr(Stdio::null());
    let child = command.stdout(Stdio::piped()).spawn()?;
    let signal =
        [Some(Signal::TERM), Some(Signal::KILL), None, None].choose(&mut rand::rng()).copied().flatten();
    if let Some(signal) = signal {
        sleep(Duration::from_millis(rand::random_range(0..1_000)));
        kill_process(Pid::from_child(&child), signal)?;
    }
    let output = child.wait_with_output()?;
    let printed = String::from_utf8_lossy(&output.stdout);
    let code = output.status.code();
    // A signal that came after the process had skipped the period changed nothing.
    let was_signalled = signal.is_some() && code != Some(0);
    Ok(Process { was_signalled, started: printed.contains("start"), finished: printed.contains("end"), code })
}

/// The CLI in this program's profile. Cargo gives a benchmark no path to the programs of another package.
pub fn build_cli() -> io::Result<PathBuf> {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["build", "--quiet", "--package", "redquorum-cli"]).current_dir(harness::top());
    cargo.args((!cfg!(debug_assertions)).then_some("--release"));
    // Build scripts would take the variables of this package for a change.
    for (name, _) in std::env::vars_os() {
        if ["CARGO_PKG_", "CARGO_MANIFEST_"].iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
            cargo.env_remove(name);
        }
    }
    let built = std::env::current_exe()?.ancestors().nth(2).map(|profile| profile.join("redquorum"));
    let succeeded = cargo.status()?.success();
    built.filter(|_| succeeded).ok_or_else(|| io::Error::other("the CLI could not be built"))
}
