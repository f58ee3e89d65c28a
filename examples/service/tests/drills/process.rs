//! A child process whose output goes to a file, and is shown if the drill fails.

use std::process::{Child, Command, Stdio};

use harness::{Poller, eventually};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::NamedTempFile;

use crate::DEADLINE;

pub struct Process {
    child: Child,
    log: NamedTempFile,
    /// Sent on drop. A process with children of its own must get one that it can handle.
    last_signal: Signal,
}

impl Process {
    pub fn start(command: &mut Command, last_signal: Signal) -> Self {
        let log = NamedTempFile::new().expect("a log");
        let output = || log.as_file().try_clone().expect("a descriptor");
        let child = command
            .stdin(Stdio::null())
            .stdout(output())
            .stderr(output())
            .spawn()
            .expect("it starts");
        Self { child, log, last_signal }
    }

    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).expect("the process exists");
    }

    /// Waits until the process has printed `text`, and returns the rest of that line.
    pub async fn prints(&mut self, text: &str) -> String {
        let mut poller = Poller::new(DEADLINE);
        loop {
            let was_running = self.is_running();
            if let Some((rest, _)) =
                self.output().split_once(text).and_then(|(_, rest)| rest.split_once('\n'))
            {
                return rest.to_owned();
            }
            assert!(was_running, "the process ended before it printed {text:?}");
            assert!(poller.again().await, "the process does not print {text:?}");
        }
    }

    pub async fn exits_cleanly(&mut self) {
        eventually(DEADLINE, "the process exits", || !self.is_running()).await;
        let status = self.child.wait().expect("a status");
        assert!(status.success(), "{status}");
    }

    fn is_running(&mut self) -> bool {
        self.child.try_wait().expect("a status").is_none()
    }

    fn output(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(&self.log).expect("the log")).into_owned()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if self.is_running() {
            self.signal(self.last_signal);
            self.child.wait().expect("a status");
        }
        println!("--- process {}\n{}", self.child.id(), self.output());
    }
}
