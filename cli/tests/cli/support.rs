//! Helpers that run the CLI and wait for its effects.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;
use tempfile::TempDir;

use harness::{Poller, ServerSet};

/// The timeout for conditions that only have to hold eventually.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// The CLI with these nodes and none of the user's configuration.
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
    // Reset signal dispositions as an interactive shell would, because the CLI keeps ignoring signals that
    // are ignored at its start.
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
    command.args(args).env("XDG_CONFIG_HOME", "/nonexistent").stdin(Stdio::null());
    command
}

/// Appends the command line of `inner` to a wrapper such as a shell, and gives the wrapper its environment.
pub fn wrap(wrapper: &mut Command, inner: &Command) {
    wrapper.arg(inner.get_program()).args(inner.get_args());
    for (name, value) in inner.get_envs() {
        match value {
            Some(value) => wrapper.env(name, value),
            None => wrapper.env_remove(name),
        };
    }
}

/// The exit code as a shell reports it. SIGINT and SIGQUIT are the only signals that the CLI may die of.
pub fn code(output: &Output) -> i32 {
    use std::os::unix::process::ExitStatusExt as _;

    let typed = [Signal::SIGINT, Signal::SIGQUIT].map(|signal| signal as i32);
    let by_signal = output.status.signal().filter(|signal| typed.contains(signal)).map(|signal| 128 + signal);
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
    let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the tool runs");
    Running { child: Some(child), stderr: Vec::new() }
}

/// A running CLI process, killed if the test ends first.
pub struct Running {
    child: Option<Child>,
    /// What has been read of standard error.
    stderr: Vec<u8>,
}

impl Running {
    pub fn pid(&self) -> Pid {
        let id = self.child.as_ref().expect("it runs").id();
        Pid::from_raw(i32::try_from(id).expect("a process id"))
    }

    pub fn signal(&self, signal: Signal) {
        kill(self.pid(), signal).expect("send a signal");
    }

    /// Whether it ends within this time.
    pub fn ends_within(&mut self, time: Duration) -> bool {
        let child = self.child.as_mut().expect("it runs");
        Poller::new(time).block_until(|| !matches!(child.try_wait(), Ok(None)))
    }

    /// Reads standard error until it has this text.
    #[track_caller]
    pub fn wait_for_stderr(&mut self, text: &str) {
        let pipe = self.child.as_mut().and_then(|child| child.stderr.as_mut()).expect("a pipe");
        while !String::from_utf8_lossy(&self.stderr).contains(text) {
            let mut bytes = [0; 1024];
            let length = std::io::Read::read(pipe, &mut bytes).expect("standard error");
            assert!(length > 0, "it ended without {text:?}: {}", String::from_utf8_lossy(&self.stderr));
            self.stderr.extend(&bytes[..length]);
        }
    }

    /// Its output, when it has ended.
    pub fn end(mut self) -> Output {
        let output = self.child.take().expect("it runs").wait_with_output().expect("wait for the tool");
        Output { stderr: [&self.stderr[..], &output.stderr].concat(), ..output }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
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
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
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
        Pid::from_raw(text.trim().parse().unwrap_or_else(|_| panic!("no number in {name}: {text:?}")))
    }
}

/// One node with an append-only file, about which a job has nothing to warn.
pub fn durable_node() -> ServerSet {
    ServerSet::start_with(1, |_| harness::Server::builder().aof())
}
