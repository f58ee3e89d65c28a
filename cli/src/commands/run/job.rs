//! The settings of one `run`, and how it reports events.

use crate::output::json::Event;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;

use super::args::Args;
use super::calendar::period::Period;
use super::process::deadlines::Deadlines;
use crate::config::Config;
use crate::output::{Output, Verbosity};

/// The arguments, settings and progress of one invocation of `run`.
pub struct Job<'a> {
    pub args: &'a Args,
    pub output: &'a Output,
    pub config: Config,
    pub ttl: Duration,
    pub deadlines: Deadlines,
    pub signal: Signal,
    pub period: Option<Period>,
    /// How long it took to get the lock.
    pub waited: Cell<Option<Duration>>,
    /// The number of the scheduled job's current attempt. It is set when the lock is acquired, and
    /// cleared when the attempt succeeds.
    pub open_attempt: Cell<Option<u32>>,
    /// Whether that attempt has used up all others, whatever their limit.
    pub is_period_closed: Cell<bool>,
    /// Whether that attempt has lost its lock, so that the nodes may have lost its records too.
    pub has_lost_lock: Cell<bool>,
    /// Whether the job has ended its wait because another start on this host stands by.
    pub has_other_standby: Cell<bool>,
    /// When the work or the wait was over, and the client began to close.
    pub ended: Cell<Option<Instant>>,
    /// The lasting hazards that were present just before the client closed.
    pub hazards: Cell<BTreeMap<&'static str, i64>>,
}

impl Job<'_> {
    /// Reports an event. `--quiet` suppresses the text form.
    pub fn event(&self, event: Event, text: &str) {
        if self.output.json || !self.args.quiet {
            self.alert(event, text);
        }
    }

    /// Reports an event that `--quiet` must not hide.
    pub fn alert(&self, event: Event, text: &str) {
        self.output.remark(&event, Some(&self.args.key), text);
    }

    /// Prints a job's warning even with `--quiet`, since nothing else reveals a job that is skipped
    /// or repeated by mistake.
    pub fn warn(&self, text: &str) {
        self.alert(Event::WARNING, &format!("warning: {text}"));
    }

    /// Reports a routine event, only with `--json` or `--verbose`.
    pub fn progress(&self, event: Event, text: &str) {
        if self.output.json || self.output.verbosity == Verbosity::Verbose {
            self.event(event, text);
        }
    }
}
