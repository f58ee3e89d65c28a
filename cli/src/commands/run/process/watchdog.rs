//! A separate process that kills the command if `run` cannot, because it was killed or paused.
//!
//! `run` sends the kill deadline through a pipe, which closes when `run` dies. The watchdog waits
//! for the deadline or for end of file. A parent-death signal would need unsafe code, and would not
//! cover a paused parent.

use crate::output::json::Event;
use std::io::Write;
use std::process::{Child, ChildStdin, ChildStdout, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::time::{Duration, Instant};

use nix::sys::signal::{SigSet, Signal, kill, killpg};
use nix::unistd::{Pid, getpgid};
use rustix::event::{PollFd, PollFlags, poll};
use rustix::time::Timespec;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::deadlines::{Moment, now};
use super::launch::{self_command, spawn_in_new_group};
use super::marked::{Marked, Reach};
use super::procfs::{group_members, is_pid_reused};
use crate::exit;
use crate::output::format::escape_controls;
use crate::output::stderr;

/// How often the watchdog checks whether the command has exited after the stop signal.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// How long `run` waits for a finished watchdog to report or exit.
const EXIT_TIMEOUT: Duration = Duration::from_millis(100);

/// The first argument that makes this executable run as the watchdog.
pub const NAME: &str = "guardian";

/// The watchdog's nice value, which gives it priority over ordinary processes.
const NICE_VALUE: i32 = -15;

/// Upper bound on one sleep, because the `poll` timeout does not advance while the machine is
/// suspended.
const MAX_SLEEP: Duration = Duration::from_secs(1);

/// How long to keep killing processes that left the group, which may fork before they die.
const KILL_TIMEOUT: Duration = Duration::from_secs(1);

/// The watchdog scans for processes that left the command's group at least this long before the
/// kill deadline.
const MIN_SCAN_LEAD_TIME: Duration = Duration::from_millis(50);

/// Identifies the command to the watchdog, and says how to stop it.
///
/// If an upgrade has replaced the executable, it can come from the previous release's `run`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct Target {
    pub group: i32,
    /// The command's own process, until it is reaped. It may yet make a group of its own.
    #[serde(default)]
    pub leader: Option<i32>,
    /// The leader's start time. `None` once the leader has been reaped and its PID may be reused.
    #[serde(rename = "began")]
    pub leader_start: Option<u64>,
    /// The marker in the command's environment, used to find processes that left the group.
    pub mark: String,
    /// The signal for a graceful stop.
    pub signal: i32,
    /// Whether only the leader gets that signal.
    pub signals_leader_only: bool,
    /// Whether the processes that have left the session go on, because the command has succeeded.
    pub spares_detached: bool,
    /// The other sessions that are not spared, because `run` has begun to stop work in them.
    pub claimed_sessions: Vec<i32>,
    /// The time between that signal and SIGKILL.
    pub grace: Duration,
    /// The lock's key if events are to be written as JSON, `None` for plain text.
    pub key: Option<String>,
}

/// The handle through which `run` controls its watchdog process.
pub struct Watchdog {
    process: Child,
    control: Option<ChildStdin>,
    /// The pipe on which the watchdog reports when it killed the command.
    reports: Option<ChildStdout>,
}

impl Watchdog {
    /// Spawns a watchdog in its own process group, where signals from the terminal do not reach it.
    pub fn start() -> std::io::Result<Self> {
        let mut command = self_command();
        command.arg(NAME).env_clear().current_dir("/").stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = spawn_in_new_group(&mut command)?;
        let control = process.stdin.take();
        let reports = process.stdout.take();
        Ok(Self { process, control, reports })
    }

    pub fn pid(&self) -> Pid {
        Pid::from_raw(i32::try_from(self.process.id()).unwrap_or(i32::MAX))
    }

    pub fn set_target(&mut self, target: &Target) {
        self.send(format!("guard {}", json!(target)));
    }

    /// Makes the watchdog kill the command at `moment`, unless a new deadline arrives first.
    pub fn set_deadline(&mut self, moment: Moment) {
        self.send(format!("until {}", moment.as_nanos()));
    }

    /// Tells the watchdog to exit without killing anything.
    pub fn disarm(&mut self) {
        self.send("gone".to_owned());
        self.control = None;
    }

    /// When the watchdog killed the command, if it did. Call this only after the command has
    /// exited.
    pub fn killed_at(&mut self) -> Option<Moment> {
        let reports = self.reports.take()?;
        let mut bytes = [0; 64];
        let ready =
            poll(&mut [PollFd::new(&reports, PollFlags::IN)], Some(&timespec(EXIT_TIMEOUT)));
        let length = if matches!(ready, Ok(1..)) {
            rustix::io::read(&reports, &mut bytes).ok()?
        } else {
            0
        };
        let report = std::str::from_utf8(bytes.get(..length)?).ok()?;
        report.strip_prefix("killed ")?.trim_end().parse().ok().map(Duration::from_nanos)
    }

    fn send(&mut self, message: String) {
        let sent = self
            .control
            .as_mut()
            .map(|control| control.write_all(format!("{message}\n").as_bytes()));
        if !matches!(sent, Some(Ok(()))) {
            self.control = None;
        }
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        // Closing the pipe makes the watchdog kill any remaining processes, unless it was disarmed.
        self.control = None;
        // Reap the watchdog here, which takes about a millisecond. If it were orphaned, PID 1 of a
        // container might never reap it.
        let started = Instant::now();
        while matches!(self.process.try_wait(), Ok(None)) && started.elapsed() < EXIT_TIMEOUT {
            std::thread::sleep(Duration::from_micros(250));
        }
    }
}

/// The watchdog's state, built from the lines that `run` sends.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct State {
    target: Option<Target>,
    deadline: Option<Moment>,
    disarmed: bool,
}

impl State {
    /// Applies one line. Unknown messages and malformed deadlines are ignored, and an invalid
    /// target clears the target.
    fn apply(&mut self, line: &str) {
        match line.split_once(' ').unwrap_or((line, "")) {
            ("guard", target) => {
                // Signalling group 0 or 1 would hit the watchdog's own group or every process.
                let is_valid =
                    |target: &Target| target.group > 1 && target.leader.is_none_or(|pid| pid > 1);
                self.target = serde_json::from_str(target).ok().filter(is_valid);
            }
            ("until", moment) => {
                self.deadline = moment.parse().ok().map(Duration::from_nanos).or(self.deadline);
            }
            ("gone", _) => self.disarmed = true,
            _ => {}
        }
    }
}

/// The watchdog's main function. Runs until it is disarmed, the deadline passes or the pipe closes.
pub fn run() -> u8 {
    // Block all signals. One that is sent by process name, as with `pkill redquorum`, is meant for
    // `run`, and must not kill the watchdog.
    let _ = SigSet::all().thread_block();
    // The watchdog mostly sleeps, but must run promptly at the deadline even on a busy machine.
    // Raising the priority needs privileges, so failure is ignored.
    let _ = rustix::process::setpriority_process(None, NICE_VALUE);

    let mut state = State::default();
    let mut scan: Option<Scan> = None;
    let mut line = Vec::new();
    let mut bytes = [0; 256];
    loop {
        if let Some(target) = &mut state.target {
            target.follow_leader();
        }
        if let (Some(target), Some(deadline)) = (&state.target, state.deadline)
            && now() >= deadline
        {
            if let Some(halted_at) = target.kill(scan.take().unwrap_or_default()) {
                // Tell `run` when the command was killed, so that it can report this when it
                // resumes.
                let _ = writeln!(std::io::stdout(), "killed {}", halted_at.as_nanos());
                let text = "redquorum was paused, and its watchdog killed the command";
                target.report(&Event::GuardianKilled, text);
            }
            return exit::LOST;
        }

        let mut timeout = MAX_SLEEP;
        if let (Some(target), Some(deadline)) = (&state.target, state.deadline) {
            let left = deadline.saturating_sub(now());
            let lead_time = target.grace.max(MIN_SCAN_LEAD_TIME);
            if scan.is_none() && left <= lead_time {
                scan = Some(Scan::start(target));
            }
            timeout = timeout.min(if scan.is_some() { left } else { left - lead_time });
        }

        let ready =
            poll(&mut [PollFd::new(&std::io::stdin(), PollFlags::IN)], Some(&timespec(timeout)));
        if !matches!(ready, Ok(1..)) {
            continue;
        }

        // Bypass the standard library's buffer, whose contents `poll` cannot see.
        let length = rustix::io::read(std::io::stdin(), &mut bytes).unwrap_or(0);
        if length == 0 {
            break;
        }

        // A new message has probably moved the deadline, so discard the early scan and start
        // another one later.
        scan = None;
        for byte in bytes.iter().take(length) {
            match byte {
                b'\n' => state.apply(&String::from_utf8_lossy(&std::mem::take(&mut line))),
                byte => line.push(*byte),
            }
        }
        if state.disarmed {
            return exit::OK;
        }
    }

    if let Some(target) = &mut state.target {
        target.follow_leader();
        target.stop_orphan(state.deadline);
    }
    exit::LOST
}

/// A scan for processes that left the group. It runs on its own thread, so that a slow `/proc` on a
/// busy system cannot delay halting the group.
#[derive(Default)]
struct Scan {
    pending: Option<Receiver<Marked>>,
    found: Option<Marked>,
}

impl Scan {
    fn start(target: &Target) -> Self {
        let (found, pending) = mpsc::channel();
        let target = target.clone();
        // If no thread can be spawned, `kill` still scans by itself.
        let _ = std::thread::Builder::new()
            .spawn(move || found.send(target.find_marked(&target.reach())));
        Self { pending: Some(pending), found: None }
    }

    /// Waits for its result, at most for `timeout`.
    fn wait(&mut self, timeout: Duration) -> Option<&Marked> {
        if self.found.is_none() {
            self.found = self.pending.as_ref()?.recv_timeout(timeout).ok();
        }
        self.found.as_ref()
    }
}

impl Target {
    /// Switches to the group that the leader has made for itself, as `setsid` does.
    fn follow_leader(&mut self) {
        if let Some(leader) = self.leader().filter(|pid| getpgid(Some(*pid)) == Ok(*pid)) {
            self.group = leader.as_raw();
        }
    }

    /// Stops the command after `run` has died and no longer renews the lock: the stop signal first,
    /// then SIGKILL.
    fn stop_orphan(&self, deadline: Option<Moment>) {
        let mut scan = Scan::start(self);
        let deadline = deadline.unwrap_or(now() + self.grace);

        // Only its parent reveals a process without the marker, or tells work in another session
        // from a service. The signal may end that parent, so it follows the scan, and is left out
        // if that lasts as long as the lock.
        if scan.wait(deadline.saturating_sub(now())).is_none() {
            if self.kill(scan).is_some() {
                let text = "redquorum was killed, and its watchdog killed the command";
                self.report(&Event::ToolKilled, text);
            }
            return;
        }

        if self.signal(None) {
            let signal = Signal::try_from(self.signal).unwrap_or(Signal::SIGTERM);
            if !self.signals_leader_only || !self.signal_leader(signal) {
                self.signal(signal);
            }
            self.signal(Signal::SIGCONT);
            self.report(&Event::ToolKilled, "redquorum was killed; its command is asked to stop");
        }
        let kill_at = deadline.min(now() + self.grace);
        while now() < kill_at && self.signal(None) {
            std::thread::sleep(POLL_INTERVAL);
        }
        self.kill(scan);
    }

    fn reach(&self) -> Reach {
        if !self.spares_detached {
            return Reach::All;
        }
        Reach::Sessions(self.claimed_sessions.iter().copied().map(Pid::from_raw).collect())
    }

    fn find_marked(&self, reach: &Reach) -> Marked {
        let is_reused = is_pid_reused(self.group(), self.leader_start);
        let members = if is_reused { Vec::new() } else { group_members(self.group()) };
        Marked::find(&self.mark, self.group(), &members, reach)
    }

    /// Kills the group and the processes that left it. Returns when the last of them was halted, or
    /// `None` if nothing was running.
    fn kill(&self, mut scan: Scan) -> Option<Moment> {
        // Suspend what is known. That halts it as SIGKILL does, but orphans none of its children.
        let mut reach = self.reach();
        let mut halted_at = self.signal(Signal::SIGSTOP).then(now);
        let known = scan.wait(KILL_TIMEOUT);
        if let Some(known) = known {
            known.extend_reach(&mut reach);
            if known.suspend() {
                halted_at = Some(now());
            }
        }

        // Find what it has started since `scan`, while the parents are still there.
        let mut found = self.find_marked(&reach);
        let mut killed = Vec::new();
        self.signal(Signal::SIGKILL);
        if let Some(known) = known {
            known.kill(&mut killed);
        }

        // Repeat the scan, since a process that was not suspended may have forked.
        let started = Instant::now();
        while found.kill(&mut killed) && started.elapsed() < KILL_TIMEOUT {
            halted_at = Some(now());
            found.extend_reach(&mut reach);
            found = self.find_marked(&reach);
        }
        halted_at
    }

    /// Signals the group, or only probes it if `signal` is `None`. Returns false if the group is
    /// empty or its ID has been reused.
    fn signal(&self, signal: impl Into<Option<Signal>>) -> bool {
        if is_pid_reused(self.group(), self.leader_start) {
            return false;
        }
        let signal = signal.into();
        // `setsid` may have left the group just now.
        killpg(self.group(), signal).is_ok()
            || self.leader_start.is_some() && self.signal_leader(signal)
    }

    fn signal_leader(&self, signal: impl Into<Option<Signal>>) -> bool {
        self.leader().is_some_and(|leader| kill(leader, signal).is_ok())
    }

    /// The command's own process, unless its PID has been reused.
    fn leader(&self) -> Option<Pid> {
        let leader = self.leader.map_or(self.group(), Pid::from_raw);
        (!is_pid_reused(leader, self.leader_start)).then_some(leader)
    }

    fn group(&self) -> Pid {
        Pid::from_raw(self.group)
    }

    /// Reports an event without blocking: stderr is shared with `run`, and may be a pipe that
    /// nobody reads.
    fn report(&self, event: &Event, text: &str) {
        match &self.key {
            Some(key) => stderr::event(event, Some(key), text),
            None => stderr::enqueue(format!("redquorum: {}\n", escape_controls(text)).as_bytes()),
        }
    }
}

fn timespec(time: Duration) -> Timespec {
    Timespec { tv_sec: time.as_secs() as _, tv_nsec: time.subsec_nanos().into() }
}

pub fn no_watchdog_message(error: &std::io::Error) -> String {
    format!(
        "there is no watchdog ({error}): if this process is killed, its command continues without \
         the lock"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Later messages override earlier ones, and malformed lines are ignored.
    #[test]
    fn watchdog_applies_the_latest_message_and_ignores_malformed_ones() {
        let target = |group| Target {
            group,
            leader: Some(8),
            leader_start: Some(7),
            mark: "4C4CBB5B".to_owned(),
            signal: 2,
            signals_leader_only: true,
            spares_detached: true,
            claimed_sessions: vec![9],
            grace: Duration::from_nanos(5_000),
            key: Some("two\nlines".to_owned()),
        };
        let mut state = State::default();
        let named = format!("guard {}", json!(target(i32::MAX)));
        for line in [&named, "until 100", "until x", "nonsense", "", "until 200"] {
            state.apply(line);
        }
        let expected = State {
            target: Some(target(i32::MAX)),
            deadline: Some(Duration::from_nanos(200)),
            disarmed: false,
        };
        assert_eq!(state, expected);
        state.apply(&format!("guard {}", json!(target(1))));
        assert_eq!(state.target, None, "that would be everybody");
    }

    /// After an upgrade, the previous release's `run` can start this watchdog.
    #[test]
    fn a_target_without_a_leader_is_led_by_the_process_with_the_groups_id() {
        let mut state = State::default();

        state.apply(concat!(
            r#"guard {"group":2147483647,"began":7,"mark":"4C","signal":15,"key":null,"#,
            r#""signals_leader_only":true,"spares_detached":false,"claimed_sessions":[],"#,
            r#""grace":{"secs":2,"nanos":0}}"#
        ));

        assert_eq!(state.target.and_then(|target| target.leader()), Some(Pid::from_raw(i32::MAX)));
    }
}
