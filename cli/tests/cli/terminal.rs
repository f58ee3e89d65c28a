//! A tmux terminal that tests can type into and read.

use std::process::{Command, Output};
use std::thread;
use std::time::{Duration, Instant};

use crate::support::*;

/// A terminal of 80 columns, by tmux; ended with the test.
pub struct Terminal {
    socket: String,
}

impl Terminal {
    /// `None` if there is no tmux.
    pub fn open(mut command: Command) -> Option<Self> {
        // A test's name can be too long for the path of a socket.
        let socket = format!("redquorum-{:016x}", rand::random::<u64>());
        let args = command
            .get_args()
            .map(|arg| format!("'{}'", arg.to_string_lossy()))
            .collect::<Vec<_>>()
            .join(" ");
        let program = command.get_program().to_string_lossy();
        let line = format!("{program} {args}; echo ended $?; sleep 60");
        let set = command
            .get_envs()
            .filter_map(|(name, value)| Some((name.to_owned(), value?.to_owned())));
        let variables: Vec<_> = set.collect();
        command = Command::new("tmux");
        command.args([
            "-L",
            &socket,
            "-f",
            "/dev/null",
            "new-session",
            "-d",
            "-x",
            "80",
            "-y",
            "24",
            &line,
        ]);
        let status = command.env_remove("TMUX").envs(variables).status().ok()?;
        assert!(status.success(), "tmux failed: {status}");
        Some(Self { socket })
    }

    pub fn tmux(&self, args: &[&str]) -> Output {
        Command::new("tmux").args(["-L", &self.socket]).args(args).output().expect("tmux runs")
    }

    pub fn screen(&self) -> String {
        out(&self.tmux(&["capture-pane", "-p"]))
    }

    /// Waits until the screen has this text.
    #[track_caller]
    pub fn shows(&self, text: &str) {
        let deadline = Instant::now() + TIMEOUT;
        while !self.screen().contains(text) {
            assert!(Instant::now() < deadline, "no {text:?} on the screen:\n{}", self.screen());
            thread::sleep(Duration::from_millis(10));
        }
    }

    pub fn type_in(&self, keys: &str) {
        self.tmux(&["send-keys", keys]);
    }

    /// Types a line and presses Enter.
    pub fn enter(&self, line: &str) {
        self.tmux(&["send-keys", "-l", &format!("{line}\r")]);
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        self.tmux(&["kill-server"]);
    }
}
