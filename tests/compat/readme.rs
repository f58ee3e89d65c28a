//! The README's program, compiled as it stands, on real servers and beside the README's command
//! lines.

use std::fs;
use std::io::{self, BufRead, BufReader};
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Stdio};
use std::time::Duration;

use harness::{Group, Poller, ServerSet};
use regex::Regex;
use tempfile::TempDir;

use crate::releases::CURRENT;
use crate::samples::{README, compile, first_program};
use crate::{Running, redquorum, stdout};

/// A stand-in for `sleep`, which says that it has started, and ends when its input is closed.
const SLEEP: &str = "#!/bin/sh\necho started\nread -r line || true\n";

/// A reader's folder with the compiled program, and that reader's `REDQUORUM_NODES`.
struct QuickStart {
    folder: TempDir,
    nodes: String,
}

impl QuickStart {
    fn new(nodes: String) -> Self {
        let folder = compile(first_program(README));
        let sleep = folder.path().join("sleep");
        fs::write(&sleep, SLEEP).expect("written");
        fs::set_permissions(sleep, fs::Permissions::from_mode(0o755)).expect("executable");
        Self { folder, nodes }
    }

    fn start_program(&self) -> Running {
        let mut program = Command::new(self.folder.path().join("main"));
        Running(
            program
                .env("REDQUORUM_NODES", &self.nodes)
                .env("REDQUORUM_PREFIX", prefix())
                .stdout(Stdio::piped())
                .spawn()
                .expect("started"),
        )
    }

    /// Each of the README's command lines with this subcommand.
    fn command_lines(&self, subcommand: &str) -> Vec<Command> {
        let line = Regex::new(&format!(r"(?m)^(?:\$ )?redquorum ({subcommand} [^#&\n]*)"))
            .expect("a pattern");
        let mut commands = Vec::new();
        for found in line.captures_iter(README) {
            let mut command = redquorum(CURRENT);
            command.args(found[1].split_whitespace());
            command.env("REDQUORUM_NODES", &self.nodes).env("PATH", self.folder.path());
            command.env("REDQUORUM_PREFIX", prefix());
            commands.push(command);
        }
        assert!(!commands.is_empty(), "the README has no `redquorum {subcommand}`");
        commands
    }
}

/// The prefix that the README exports.
fn prefix() -> &'static str {
    README.lines().find_map(|line| line.strip_prefix("export REDQUORUM_PREFIX=")).expect("a prefix")
}

fn has_ended(program: &mut Running) -> bool {
    program.0.try_wait().expect("a status").is_some()
}

#[track_caller]
fn assert_pays(mut program: Running) {
    let printed = io::read_to_string(program.0.stdout.take().expect("a pipe")).expect("text");
    assert!(program.0.wait().expect("a status").success());
    assert_eq!(printed, "paid invoice 4711\n");
    assert!(README.contains(&format!("$ cargo run\n{printed}```")));
}

/// Starts a `redquorum run`, and returns once it holds its lock.
fn hold(mut run: Command) -> Running {
    let mut holder =
        Running(run.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("started"));
    let mut line = String::new();
    BufReader::new(holder.0.stdout.as_mut().expect("a pipe")).read_line(&mut line).expect("text");
    assert_eq!(line, "started\n", "{run:?}");
    holder
}

/// The line of `status` about the lock, without the holder's random value and remaining time.
fn status_line(text: &str) -> String {
    let line =
        text.lines().find(|line| line.starts_with("lock \"")).expect("a line about the lock");
    Regex::new(r"[0-9A-F]{16}…|[0-9.]+ m?s").expect("a pattern").replace_all(line, "_").into_owned()
}

/// All samples take the same lock: the program waits for each `run`, and each `status` shows that.
#[test]
#[ignore = "make compat"]
fn the_readme_program_waits_for_the_readmes_command_lines() {
    for node_count in [1, 5] {
        let servers = ServerSet::with_prefix(node_count, prefix());
        let quick_start = QuickStart::new(servers.urls().join(","));
        for run in quick_start.command_lines("run") {
            let mut holder = hold(run);
            let mut program = quick_start.start_program();

            for mut status in quick_start.command_lines("status") {
                let mut shown = String::new();
                let shows_waiter = Poller::new(Duration::from_secs(60)).block_until(|| {
                    shown = status_line(&stdout(&mut status));
                    assert!(
                        !has_ended(&mut program),
                        "the program ended while `run` held its lock: {shown}"
                    );
                    shown == status_line(README)
                });
                assert!(shows_waiter, "{status:?}: {shown}");
            }

            drop(holder.0.stdin.take());
            assert!(holder.0.wait().expect("a status").success());
            assert_pays(program);
        }
    }
}

/// The servers are new, and keep closing its connections.
#[test]
#[ignore = "make compat"]
fn the_readme_program_runs_on_real_servers() {
    let servers = ServerSet::just_started(5);
    let quick_start = QuickStart::new(servers.urls().join(","));

    let mut program = quick_start.start_program();
    while !has_ended(&mut program) {
        std::thread::sleep(Duration::from_millis(1_500));
        servers.command(&["CLIENT", "KILL", "TYPE", "pubsub"]);
    }

    assert_pays(program);
}

#[test]
#[ignore = "make compat"]
fn the_readme_program_runs_on_a_sentinel_group() {
    let group = Group::start(3, 3);
    let quick_start = QuickStart::new(group.url());
    assert_pays(quick_start.start_program());
}

#[test]
#[ignore = "make compat"]
fn the_readme_program_is_refused_on_a_hosted_server_until_its_address_has_confirm() {
    let group = Group::stable(2, 0);
    group[0].command(&["CONFIG", "SET", "maxmemory", "1gb"]);
    group[0].command(&["CONFIG", "SET", "maxmemory-policy", "volatile-lru"]);
    let folder = compile(first_program(README));

    let run = |url: String| {
        let mut program = Command::new(folder.path().join("main"));
        program.env("REDQUORUM_NODES", url).env("REDQUORUM_PREFIX", prefix());
        let output = program.output().expect("started");
        (output.stdout, String::from_utf8_lossy(&output.stderr).into_owned())
    };

    let (printed, error) = run(group[0].url());
    assert!(printed.is_empty() && error.contains("add ?confirm=0"), "{error}");

    let (printed, warnings) = run(group[0].url() + "?confirm=0");
    assert_eq!(printed, b"paid invoice 4711\n");
    assert!(!warnings.contains("evict"), "a safe cache draws no alarm: {warnings}");
}
