//! Starts the harness's [`SIGNAL_LOG`] in each setting, and observes its processes.

use std::process::Command;

use harness::{SIGNAL_LOG, ServerSet};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::support::*;
use crate::terminal::Terminal;

/// The ways in which people start a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Setting {
    Terminal,
    Pipeline,
    Substitution,
    Background,
    /// A process group in its parent's session, without a terminal, as under supervisord.
    Supervisor,
    /// As under systemd.
    OwnSession,
}

impl Setting {
    pub fn has_terminal(self) -> bool {
        !matches!(self, Self::Supervisor | Self::OwnSession)
    }
}

/// The arguments of [`SIGNAL_LOG`].
pub const RECORDING: &str = "record record";
pub const PLAIN: &str = "default default";
/// A server that handles signals, with a subprocess that does not.
pub const SERVER: &str = "record default";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    Running,
    Suspended,
    Ended,
}

pub fn state(pid: Pid) -> State {
    match status(&format!("/proc/{pid}/status"), "State:").chars().next() {
        Some('T') => State::Suspended,
        None | Some('Z' | 'X') => State::Ended,
        Some(_) => State::Running,
    }
}

fn status(path: &str, field: &str) -> String {
    let text = std::fs::read_to_string(path).unwrap_or_default();
    text.lines().find_map(|line| line.strip_prefix(field)).unwrap_or_default().trim().to_owned()
}

/// Whether the process has dealt with the signals that it was sent. A signal wakes a thread before
/// `kill` returns, and each thread wakes the next before it sleeps again. `/proc` lists the main
/// thread first, which acts last.
pub fn is_idle(pid: Pid) -> bool {
    let threads = std::fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let mut paths = threads.map(|thread| format!("{}/status", thread.path().display()));
    let sleeps = |path: &str| !status(path, "State:").starts_with(['R', 'D']);
    paths.all(|path| sleeps(&path)) && sleeps(&format!("/proc/{pid}/status"))
}

/// One node, and an interactive shell if the setting has a terminal.
pub struct Host {
    pub setting: Setting,
    pub cluster: ServerSet,
    terminal: Option<Terminal>,
}

impl Host {
    /// `None` if the setting needs tmux, and there is none.
    pub fn new(setting: Setting) -> Option<Self> {
        let cluster = ServerSet::start(1);
        let terminal =
            if setting.has_terminal() { Some(interactive_shell(&cluster)?) } else { None };
        Some(Self { setting, cluster, terminal })
    }

    pub fn start_bare(&self, program: &str) -> Job {
        let job = self.start("", program);
        job.wait_for_command();
        job
    }

    pub fn start_holder(&self, flags: &str, program: &str) -> Job {
        let key = new_key();
        let mut job = self.start(&run(flags, &key), program);
        job.key = key;
        job.wait_for_command();
        job
    }

    pub fn start_standby(&self) -> Job {
        let key = new_key();
        self.cluster.command(&["SET", &prefixed(&key), "another"]);
        let mut job = self.start(&run("--wait forever", &key), PLAIN);
        eventually("it waits in the queue", || {
            self.cluster[0].exists(&format!("locks:{{locks:{key}}}:redquorum:line"))
        });
        job.key = key;
        job
    }

    fn start(&self, wrapper: &str, program: &str) -> Job {
        let scratch = Scratch::new();
        let dir = scratch.dir().display();
        let script = format!(
            "cd {dir}; ulimit -c 0; echo $$ > job.pid; exec {wrapper} {SIGNAL_LOG} {program}"
        );
        std::fs::write(scratch.path("job"), script).expect("write a file");
        let call = format!("sh {dir}/job");
        let line = match self.setting {
            Setting::Terminal => call,
            Setting::Pipeline => format!("{call} | cat"),
            Setting::Substitution => format!("output=$({call})"),
            Setting::Background => format!("{call} &"),
            Setting::Supervisor => format!("set -m; {call} & exec sleep 600"),
            Setting::OwnSession => format!("exec {call}"),
        };
        let session = match &self.terminal {
            Some(terminal) => {
                terminal.enter(&line);
                None
            }
            None => {
                let mut command = cli_at("setsid", &["bash", "-c", &line]);
                command.env("REDQUORUM_NODES", self.cluster.urls().join(","));
                Some(spawn(command))
            }
        };
        eventually("the job starts", || scratch.read("job.pid").ends_with('\n'));
        Job { pid: scratch.pid("job.pid"), key: String::new(), scratch, _session: session }
    }
}

/// bash in a terminal, with the CLI in `$RQ`. `None` if there is no tmux.
pub fn interactive_shell(cluster: &ServerSet) -> Option<Terminal> {
    let mut shell: Command = cli_at("bash", &["--norc", "-i"]);
    shell
        .env("REDQUORUM_NODES", cluster.urls().join(","))
        .env("RQ", env!("CARGO_BIN_EXE_redquorum"));
    shell.env("HISTFILE", "");
    let terminal = Terminal::open(shell);
    if terminal.is_none() {
        harness::skip("needs tmux");
    }
    terminal
}

/// A killed `run` leaves its lock behind, so each has its own.
fn new_key() -> String {
    format!("job-{:08x}", rand::random::<u32>())
}

fn run(flags: &str, key: &str) -> String {
    format!("{} run {flags} {key} --", env!("CARGO_BIN_EXE_redquorum"))
}

/// A started [`SIGNAL_LOG`], bare or under `run`. Its processes are killed when it is dropped.
pub struct Job {
    /// The process that the shell or supervisor has started.
    pub pid: Pid,
    pub key: String,
    scratch: Scratch,
    _session: Option<Running>,
}

/// What one process shows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Process {
    pub state: State,
    pub signals: Vec<Signal>,
}

impl Process {
    pub fn new(state: State, signals: &[Signal]) -> Self {
        Self { state, signals: signals.to_vec() }
    }
}

impl Job {
    pub fn wait_for_command(&self) {
        let is_ready = |name| self.scratch.read(name).ends_with('\n');
        eventually("the command is up", || is_ready("main.pid") && is_ready("child.pid"));
    }

    pub fn main_pid(&self) -> Pid {
        self.scratch.pid("main.pid")
    }

    pub fn child_pid(&self) -> Pid {
        self.scratch.pid("child.pid")
    }

    pub fn main(&self) -> Process {
        Process { state: state(self.main_pid()), signals: self.signals("main.signals") }
    }

    pub fn child(&self) -> Process {
        Process { state: state(self.child_pid()), signals: self.signals("child.signals") }
    }

    fn signals(&self, file: &str) -> Vec<Signal> {
        let numbers = self.scratch.read(file).into_bytes().into_iter();
        numbers.map(|number| Signal::try_from(i32::from(number)).expect("a signal")).collect()
    }

    /// Makes the next observation show only later signals.
    pub fn forget_signals(&self) {
        for file in ["main.signals", "child.signals"] {
            std::fs::write(self.scratch.path(file), "").expect("write a file");
        }
    }

    pub fn signal(&self, signal: Signal) {
        kill(self.pid, signal).expect("send a signal");
    }

    /// Waits until all signals have had their effect, so that a test can tell that one had none.
    pub fn settle(&self) {
        // Twice, since the command's suspension wakes `run` again.
        eventually("the job is idle", || self.pids().repeat(2).into_iter().all(is_idle));
    }

    fn pids(&self) -> Vec<Pid> {
        let files = ["job.pid", "main.pid", "child.pid"].into_iter();
        files
            .filter_map(|file| self.scratch.read(file).trim().parse().ok())
            .map(Pid::from_raw)
            .collect()
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        for pid in self.pids().into_iter().filter(|pid| is_alive(*pid)) {
            let _ = kill(pid, Signal::SIGKILL);
        }
    }
}
