//! A second process that ends the command if the tool cannot, because it was killed or stands still.
//!
//! A pipe tells it until when the lock is valid, and closes with the tool. It waits for the deadline or the end of the pipe.
//! A signal that the system sends when a parent dies would need unsafe code here, and would not come from a parent that
//! stands still.

use crate::output::json::Event;
use std::io::Write;
use std::os::unix::process::CommandExt;
use std::process::{Child, ChildStdin, ChildStdout, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::time::{Duration, Instant};

use nix::sys::signal::{SigSet, Signal, killpg};
use nix::unistd::Pid;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::time::Timespec;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::deadlines::{Moment, now};
use super::group::{Marked, is_pid_reused};
use super::launch::self_command;
use crate::exit;
use crate::output::format::escape_controls;
use crate::output::stderr;

/// How often a watchdog looks whether the command has ended that it has asked to.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// How long the tool waits for a watchdog that has nothing more to do.
const ENDED_WITHIN: Duration = Duration::from_millis(100);

/// The first argument of the program that makes it one.
pub const NAME: &str = "guardian";

/// A priority above that of all usual processes.
const FIRST: i32 = -15;

/// How long it sleeps at most: its timer stands still while the machine is suspended.
const NAP: Duration = Duration::from_secs(1);

/// How long it goes on to kill what left the group: a process may start another one before it ends.
const GONE_WITHIN: Duration = Duration::from_secs(1);

/// At least so long before it has to kill, it begins to look for what left the group.
const SEARCH_LEAD: Duration = Duration::from_millis(50);

/// What a watchdog has to end, and how.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub struct Target {
    pub group: i32,
    /// When the system started the group's leader; nothing once the leader has ended, so that its number may be another's.
    pub began: Option<u64>,
    /// In the environment of the command's processes. It finds those that left the group.
    pub mark: String,
    /// What asks the command to stop.
    pub signal: i32,
    /// The time from then until it is killed.
    pub grace: Duration,
    /// The lock, if the watchdog has to speak JSON.
    pub key: Option<String>,
}

/// The tool's way to its watchdog.
pub struct Watchdog {
    process: Child,
    orders: Option<ChildStdin>,
    /// The pipe in which it says what it did.
    reports: Option<ChildStdout>,
}

impl Watchdog {
    /// Starts one. It is out of reach of what a terminal sends.
    pub fn start() -> std::io::Result<Self> {
        let mut process = self_command()
            .arg(NAME)
            .env_clear()
            .current_dir("/")
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let (orders, reports) = (process.stdin.take(), process.stdout.take());
        Ok(Self { process, orders, reports })
    }

    pub fn pid(&self) -> Pid {
        Pid::from_raw(i32::try_from(self.process.id()).unwrap_or(i32::MAX))
    }

    /// Names the command.
    pub fn guard(&mut self, target: &Target) {
        self.order(format!("guard {}", json!(target)));
    }

    /// Whatever happens, the command is killed then, unless a later moment is named before.
    pub fn until(&mut self, moment: Moment) {
        self.order(format!("until {}", moment.as_nanos()));
    }

    /// There is nothing more to guard.
    pub fn gone(&mut self) {
        self.order("gone".to_owned());
        self.orders = None;
    }

    /// When it killed the command, if it did. To be asked once the command is gone.
    pub fn killed_at(&mut self) -> Option<Moment> {
        let reports = self.reports.take()?;
        let mut bytes = [0; 64];
        let ready = poll(&mut [PollFd::new(&reports, PollFlags::IN)], Some(&timespec(ENDED_WITHIN)));
        let length = if matches!(ready, Ok(1..)) { rustix::io::read(&reports, &mut bytes).ok()? } else { 0 };
        let told = std::str::from_utf8(bytes.get(..length)?).ok()?;
        told.strip_prefix("killed ")?.trim_end().parse().ok().map(Duration::from_nanos)
    }

    fn order(&mut self, order: String) {
        let sent = self.orders.as_mut().map(|orders| orders.write_all(format!("{order}\n").as_bytes()));
        if !matches!(sent, Some(Ok(()))) {
            self.orders = None;
        }
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        // One that was not told that all are gone sees its pipe end, and kills who is left.
        self.orders = None;
        // Fetched here, which takes a millisecond: the first process of a container may not fetch orphans.
        let started = Instant::now();
        while matches!(self.process.try_wait(), Ok(None)) && started.elapsed() < ENDED_WITHIN {
            std::thread::sleep(Duration::from_micros(250));
        }
    }
}

/// What a watchdog has been told.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Orders {
    target: Option<Target>,
    until: Option<Moment>,
    gone: bool,
}

impl Orders {
    /// Takes one line in. What it does not understand changes nothing.
    fn take(&mut self, line: &str) {
        match line.split_once(' ').unwrap_or((line, "")) {
            ("guard", target) => {
                // Numbers below 2 name all processes, or the first one.
                self.target = serde_json::from_str(target).ok().filter(|target: &Target| target.group > 1);
            }
            ("until", moment) => {
                self.until = moment.parse().ok().map(Duration::from_nanos).or(self.until);
            }
            ("gone", _) => self.gone = true,
            _ => {}
        }
    }
}

/// Guards, until it is told that there is nothing more to guard.
pub fn guard() -> u8 {
    // A signal for all processes of this name is meant for the tool, which ends its command first.
    let _ = SigSet::all().thread_block();
    // It sleeps until it has to be the first, also beside a command that was given little of the processor. Only an
    // administrator may ask for that.
    let _ = rustix::process::setpriority_process(None, FIRST);
    let mut told = Orders::default();
    let mut search = None;
    let (mut line, mut bytes) = (Vec::new(), [0; 256]);
    loop {
        if let (Some(target), Some(until)) = (&told.target, told.until)
            && now() >= until
        {
            if let Some(gone) = target.kill(search.take()) {
                // The tool tells of it when it goes on.
                let _ = writeln!(std::io::stdout(), "killed {}", gone.as_nanos());
                let text =
                    "redquorum was paused, and its watchdog killed the command before the lock could end";
                target.say(&Event::GuardianKilled, text);
            }
            return exit::LOST;
        }
        let mut nap = NAP;
        if let (Some(target), Some(until)) = (&told.target, told.until) {
            let (left, before) = (until.saturating_sub(now()), target.grace.max(SEARCH_LEAD));
            if search.is_none() && left <= before {
                search = Some(target.search());
            }
            nap = nap.min(if search.is_some() { left } else { left - before });
        }
        let ready = poll(&mut [PollFd::new(&std::io::stdin(), PollFlags::IN)], Some(&timespec(nap)));
        if !matches!(ready, Ok(1..)) {
            continue;
        }
        // Past the buffer of the standard library, which `poll` would know nothing of.
        let length = rustix::io::read(std::io::stdin(), &mut bytes).unwrap_or(0);
        if length == 0 {
            break;
        }
        // The lock was probably extended.
        search = None;
        for byte in bytes.iter().take(length) {
            match byte {
                b'\n' => told.take(&String::from_utf8_lossy(&std::mem::take(&mut line))),
                byte => line.push(*byte),
            }
        }
        if told.gone {
            return exit::OK;
        }
    }
    if let Some(target) = &told.target {
        target.orphaned(told.until);
    }
    exit::LOST
}

impl Target {
    /// The tool has gone without a word, and no longer extends the lock.
    fn orphaned(&self, until: Option<Moment>) {
        let search = self.search();
        let asked = now() + self.grace;
        let until = until.map_or(asked, |until| until.min(asked));
        if self.signal(None) {
            self.signal(Signal::try_from(self.signal).unwrap_or(Signal::SIGTERM));
            self.signal(Signal::SIGCONT);
            self.say(&Event::ToolKilled, "redquorum was killed; its command is asked to stop");
        }
        while now() < until && self.signal(None) {
            std::thread::sleep(POLL_INTERVAL);
        }
        self.kill(Some(search));
    }

    /// Looks for what left the group. It has a thread of its own, because a busy system may take long to show its processes. The
    /// group is killed in time all the same.
    fn search(&self) -> Receiver<Marked> {
        let (found, search) = mpsc::channel();
        let (mark, group) = (self.mark.clone(), self.group());
        // Without a thread it is looked for after the group is killed.
        let _ = std::thread::Builder::new().spawn(move || found.send(Marked::find(&mark, group)));
        search
    }

    /// Kills the command: its group, and what left the group as daemons do. When the last of it was there, if anything was.
    fn kill(&self, search: Option<Receiver<Marked>>) -> Option<Moment> {
        let mut killed = Vec::new();
        let was_group = self.signal(Signal::SIGKILL);
        let found = search.and_then(|search| search.recv_timeout(GONE_WITHIN).ok());
        let was_found = found.is_some_and(|found| found.kill(&mut killed));
        let mut gone = (was_group || was_found).then(now);
        // A process may have started another one before it was killed.
        let started = Instant::now();
        while Marked::find(&self.mark, self.group()).kill(&mut killed) && started.elapsed() < GONE_WITHIN {
            gone = Some(now());
        }
        gone
    }

    /// Sends a signal to the group, or none. Whether a process of it is left: its number may have passed to a stranger.
    fn signal(&self, signal: impl Into<Option<Signal>>) -> bool {
        !is_pid_reused(self.group(), self.began) && killpg(self.group(), signal).is_ok()
    }

    fn group(&self) -> Pid {
        Pid::from_raw(self.group)
    }

    /// Its standard error is the tool's, and may not be read.
    fn say(&self, event: &Event, text: &str) {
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
        "there is no watchdog ({error}): if this process is killed, its command continues without the lock"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A watchdog knows what it was told last, and nothing that it did not understand.
    #[test]
    fn orders_are_taken_in() {
        let target = |group| Target {
            group,
            began: Some(7),
            mark: "4C4CBB5B".to_owned(),
            signal: 2,
            grace: Duration::from_nanos(5_000),
            key: Some("two\nlines".to_owned()),
        };
        let mut told = Orders::default();
        let named = format!("guard {}", json!(target(i32::MAX)));
        for line in [&named, "until 100", "until x", "nonsense", "", "until 200"] {
            told.take(line);
        }
        let expected =
            Orders { target: Some(target(i32::MAX)), until: Some(Duration::from_nanos(200)), gone: false };
        assert_eq!(told, expected);
        told.take(&format!("guard {}", json!(target(1))));
        assert_eq!(told.target, None, "that would be everybody");
    }
}
