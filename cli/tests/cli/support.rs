//! Helpers that run the CLI and wait for its effects.

use std::collections::BTreeSet;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;
use tempfile::TempDir;

pub use harness::{PREFIX, prefixed};
use harness::{Poller, Server, ServerBuilder, ServerSet};

pub(crate) use crate::exit;
use crate::schema::assert_as;

/// The timeout for conditions that only have to hold eventually.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// How long a process may take to print a text or to end. It may have to wait for a failover first,
/// but the test must show its output before nextest kills the test.
const PROCESS_TIMEOUT: Duration = Duration::from_secs(150);

/// For a `bench` whose slowed node must connect. Its proxy first looks up the peer in the kernel's
/// socket table, which takes seconds beside the other tests and their thousands of sockets.
pub const PROXY_TIMEOUT: [&str; 2] = ["--connect-timeout", "30s"];

/// The CLI with these nodes, the tests' prefix, and none of the user's configuration.
pub fn cli(cluster: &ServerSet, args: &[&str]) -> Command {
    cli_with(&cluster.urls(), args)
}

pub fn cli_with(urls: &[String], args: &[&str]) -> Command {
    let mut command = cli_without_nodes(args);
    command.env("REDQUORUM_NODES", urls.join(","));
    command
}

/// The CLI without nodes.
pub fn cli_without_nodes(args: &[&str]) -> Command {
    cli_at(env!("CARGO_BIN_EXE_redquorum"), args)
}

/// Like [`cli_without_nodes`], for the executable at this path.
pub fn cli_at(program: &str, args: &[&str]) -> Command {
    // Reset signal dispositions as an interactive shell would, because the CLI keeps ignoring
    // signals that are ignored at its start.
    let mut command = Command::new(if cfg!(target_os = "linux") { "env" } else { program });
    if cfg!(target_os = "linux") {
        command.args(["--default-signal", program]);
    }
    let settings = std::env::vars_os()
        .map(|(name, _)| name)
        .filter(|name| name.to_string_lossy().starts_with("REDQUORUM_"));
    for name in settings.chain(["RUST_LOG", "NO_COLOR", "COLUMNS"].map(Into::into)) {
        command.env_remove(name);
    }
    command.env("REDQUORUM_PREFIX", PREFIX).env("XDG_CONFIG_HOME", "/nonexistent");
    command.args(args).stdin(Stdio::null());
    command
}

/// Appends the command line of `inner` to a wrapper such as a shell, and gives the wrapper its
/// environment.
pub fn wrap(wrapper: &mut Command, inner: &Command) {
    wrapper.arg(inner.get_program()).args(inner.get_args());
    for (name, value) in inner.get_envs() {
        match value {
            Some(value) => wrapper.env(name, value),
            None => wrapper.env_remove(name),
        };
    }
}

/// The exit code as a shell reports it. SIGINT and SIGQUIT are the only signals that the CLI may
/// die of.
pub fn code(output: &Output) -> i32 {
    use std::os::unix::process::ExitStatusExt as _;

    let typed = [Signal::SIGINT, Signal::SIGQUIT].map(|signal| signal as i32);
    let by_signal = output
        .status
        .signal()
        .filter(|signal| typed.contains(signal))
        .map(|signal| exit::SIGNALLED + signal);
    output.status.code().or(by_signal).unwrap_or_else(|| panic!("ended by a signal: {output:?}"))
}

pub fn out(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned()
}

pub fn err(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// Runs it to completion.
#[track_caller]
pub fn run_to_end(mut command: Command) -> Output {
    command.output().expect("the tool runs")
}

/// Spawns it with its output captured.
pub fn spawn(mut command: Command) -> Running {
    let mut child =
        command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the tool runs");
    let stdout = Capture::start(child.stdout.take().expect("a pipe"));
    let stderr = Capture::start(child.stderr.take().expect("a pipe"));
    Running { child, stdout, stderr }
}

/// A pipe that a thread reads, so that waiting for it can have a deadline.
struct Capture {
    chunks: Receiver<Vec<u8>>,
    bytes: Vec<u8>,
}

impl Capture {
    fn start(mut pipe: impl Read + Send + 'static) -> Self {
        let (sender, chunks) = mpsc::channel();
        std::thread::spawn(move || {
            let mut buffer = [0; 4096];
            while let Ok(length @ 1..) = pipe.read(&mut buffer) {
                if sender.send(buffer[..length].to_vec()).is_err() {
                    break;
                }
            }
        });
        Self { chunks, bytes: Vec::new() }
    }

    fn read_more(&mut self, deadline: Instant) -> Result<(), RecvTimeoutError> {
        let left = deadline.saturating_duration_since(Instant::now());
        self.bytes.extend(self.chunks.recv_timeout(left)?);
        Ok(())
    }

    /// Returns false if the pipe is still open at the deadline.
    fn read_to_end(&mut self, deadline: Instant) -> bool {
        loop {
            if let Err(error) = self.read_more(deadline) {
                return error == RecvTimeoutError::Disconnected;
            }
        }
    }

    fn text(&self) -> String {
        String::from_utf8_lossy(&self.bytes).into_owned()
    }
}

/// A running CLI process, killed if the test ends first.
pub struct Running {
    child: Child,
    stdout: Capture,
    stderr: Capture,
}

impl Running {
    pub fn pid(&self) -> Pid {
        Pid::from_raw(i32::try_from(self.child.id()).expect("a process id"))
    }

    pub fn signal(&self, signal: Signal) {
        kill(self.pid(), signal).expect("send a signal");
    }

    /// Whether it ends within this time.
    pub fn ends_within(&mut self, time: Duration) -> bool {
        Poller::new(time).block_until(|| !matches!(self.child.try_wait(), Ok(None)))
    }

    /// Waits until a condition holds. If the process ends first, fails with its messages.
    #[track_caller]
    pub fn wait_until(&mut self, what: &str, mut so: impl FnMut() -> bool) {
        eventually(what, || {
            let has_ended = self.ends_within(Duration::ZERO);
            let is_so = so();
            if has_ended && !is_so {
                self.stderr.read_to_end(Instant::now() + PROCESS_TIMEOUT);
                panic!("it ended before \"{what}\": {}", self.stderr.text());
            }
            is_so
        });
    }

    /// Reads standard error until it has this text.
    #[track_caller]
    pub fn wait_for_stderr(&mut self, text: &str) {
        let deadline = Instant::now() + PROCESS_TIMEOUT;
        while !self.stderr.text().contains(text) {
            match self.stderr.read_more(deadline) {
                Ok(()) => {}
                Err(RecvTimeoutError::Disconnected) => {
                    panic!("it ended without {text:?}: {}", self.stderr.text())
                }
                Err(RecvTimeoutError::Timeout) => {
                    panic!("no {text:?} within {PROCESS_TIMEOUT:?}: {}", self.stderr.text())
                }
            }
        }
    }

    /// Its output, when it has ended and its descendants have closed its pipes.
    #[track_caller]
    pub fn end(mut self) -> Output {
        drop(self.child.stdin.take());
        let deadline = Instant::now() + PROCESS_TIMEOUT;
        let stdout_closed = self.stdout.read_to_end(deadline);
        let stderr_closed = self.stderr.read_to_end(deadline);
        assert!(
            stdout_closed && stderr_closed && self.ends_within(TIMEOUT),
            "it does not end\nstdout: {}\nstderr: {}",
            self.stdout.text(),
            self.stderr.text()
        );

        Output {
            status: self.child.wait().expect("it has ended"),
            stdout: std::mem::take(&mut self.stdout.bytes),
            stderr: std::mem::take(&mut self.stderr.bytes),
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The CLI's watchdog process.
pub fn watchdog(cli: Pid) -> Option<Pid> {
    let children = std::fs::read_to_string(format!("/proc/{cli}/task/{cli}/children")).ok()?;
    let is_watchdog = |pid: &&str| {
        let line = std::fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        line.split('\0').nth(1) == Some("guardian")
    };
    children.split_whitespace().find(is_watchdog)?.parse().ok().map(Pid::from_raw)
}

/// Whether a process exists and is not a zombie.
pub fn is_alive(pid: Pid) -> bool {
    let stat = std::fs::read(format!("/proc/{pid}/stat")).unwrap_or_default();
    let stat = String::from_utf8_lossy(&stat);
    stat.rsplit_once(')').is_some_and(|(_, rest)| !rest.trim().starts_with('Z'))
}

/// Waits until a condition holds.
#[track_caller]
pub fn eventually(what: &str, so: impl FnMut() -> bool) {
    harness::eventually_blocking(TIMEOUT, what, so);
}

/// The events that `run --json` wrote to standard error, in order.
pub fn events(output: &Output) -> Vec<Value> {
    err(output).lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
}

/// The first event of a name.
#[track_caller]
pub fn event(output: &Output, name: &str) -> Value {
    let found = events(output).into_iter().find(|event| event["event"] == name);
    found.unwrap_or_else(|| panic!("no event {name:?}: {}", err(output)))
}

/// A directory for what commands leave behind.
pub struct Scratch {
    dir: TempDir,
}

impl Scratch {
    pub fn new() -> Self {
        Self { dir: TempDir::with_prefix("redquorum-cli-").expect("a directory") }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// What is in a file; nothing if there is none yet.
    pub fn read(&self, name: &str) -> String {
        std::fs::read_to_string(self.path(name)).unwrap_or_default()
    }

    /// The process id that a command wrote to a file.
    pub fn pid(&self, name: &str) -> Pid {
        let text = self.read(name);
        Pid::from_raw(
            text.trim().parse().unwrap_or_else(|_| panic!("no number in {name}: {text:?}")),
        )
    }
}

/// One node with an append-only file, about which a job has nothing to warn.
pub fn durable_node() -> ServerSet {
    ServerSet::durable(1)
}

/// A server configured as `docs/operations.md` recommends.
pub fn good() -> ServerBuilder {
    Server::builder().aof().args(["--aof-load-truncated", "no"])
}

/// Runs the CLI with these words, and checks its exit code.
#[track_caller]
pub fn call(cluster: &ServerSet, words: &str, expected: i32) -> Output {
    let output = run_to_end(cli(cluster, &words.split(' ').collect::<Vec<_>>()));
    assert_eq!(code(&output), expected, "{words}: {output:?}");
    output
}

/// The output of a successful call with `--json`, checked against the schema.
#[track_caller]
pub fn json(cluster: &ServerSet, words: &str) -> Value {
    let value = serde_json::from_str(&out(&call(cluster, &format!("--json {words}"), 0))).unwrap();
    assert_as(words.split(' ').next().unwrap(), &value);
    value
}

/// A `run` whose command has started.
pub fn holding(cluster: &ServerSet, flags: &str) -> Running {
    let command =
        ["--", "sh", "-c", "echo slot=$REDQUORUM_SLOT started >&2; exec sleep 600", "hunter2"];
    let mut running = spawn(cli(
        cluster,
        &["run"].into_iter().chain(flags.split(' ')).chain(command).collect::<Vec<_>>(),
    ));
    running.wait_for_stderr("started");
    running
}

/// Ends it with SIGTERM.
pub fn stop(running: Running) -> Output {
    running.signal(Signal::SIGTERM);
    running.end()
}

/// Runs `doctor`, and returns its exit code, the names of its findings, and its JSON output.
pub fn diagnose(urls: &[String], args: &[&str]) -> (i32, BTreeSet<String>, Value) {
    let mut command = cli_without_nodes(&["--json", "doctor"]);
    if !args.contains(&"--clocks") {
        command.args(["--clocks", "100ms"]);
    }
    command.args(args).env("REDQUORUM_NODES", urls.join(","));
    let output = run_to_end(command);
    let value: Value =
        serde_json::from_str(&out(&output)).unwrap_or_else(|error| panic!("{error}: {output:?}"));
    let findings = value["findings"].as_array().expect("findings").clone();
    for finding in &findings {
        for field in ["what", "why"] {
            assert!(finding[field].as_str().is_some_and(|text| !text.is_empty()), "{finding}");
        }
        let commands = finding["commands"].as_array().expect("commands");
        assert!(finding["mend"] != "" || !commands.is_empty(), "{finding}");
    }
    let names = findings.iter().filter_map(|finding| Some(finding["fault"].as_str()?.to_owned()));
    let names: BTreeSet<_> = names.collect();
    assert_agrees(urls, args, code(&output), &value);
    (code(&output), names, value)
}

/// Invariant: `doctor` and `nodes` agree. If `nodes` finds no quorum, `doctor` reports a danger.
///
/// Skipped during a restart delay: servers report their uptime in whole seconds, so two clients may
/// see it end a second apart.
#[track_caller]
fn assert_agrees(urls: &[String], args: &[&str], ended: i32, value: &Value) {
    let mut command = cli_without_nodes(&["--json", "nodes"]);
    // Nodes in their restart delay may have become eligible since `doctor` ran.
    if value["findings"]
        .as_array()
        .is_some_and(|findings| findings.iter().any(|it| it["fault"] == "too-young"))
    {
        return;
    }
    let mut args = args.iter();
    while let Some(arg) = args.next() {
        match *arg {
            "--only" | "--ignore" => return,
            "--clocks" | "--ttl" => drop(args.next()),
            "--no-restart-delay" => drop(command.arg(arg)),
            _ => drop(command.arg(arg).arg(args.next().expect("a value"))),
        }
    }
    let output = run_to_end({
        command.env("REDQUORUM_NODES", urls.join(","));
        command
    });
    // The same address twice is refused by the library.
    match code(&output) {
        exit::NO_QUORUM => assert_eq!(ended, exit::DANGER, "{output:?}: {value:#}"),
        exit::CONFIG => {}
        code => assert_eq!(code, 0, "{output:?}"),
    }
}
