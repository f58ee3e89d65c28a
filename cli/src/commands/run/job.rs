//! The settings of one `run`, and how it reports events.

use std::cell::Cell;
use std::time::Duration;

use nix::sys::signal::Signal;
use serde_json::{Value, json};

use super::args::Args;
use super::deadlines::Deadlines;
use crate::config::Config;
use crate::output::{Output, Verbosity};

/// One call of `run`.
pub struct Job<'a> {
    pub args: &'a Args,
    pub output: &'a Output,
    pub config: Config,
    pub ttl: Duration,
    pub deadlines: Deadlines,
    pub signal: Signal,
    /// How long it took to get the lock.
    pub waited: Cell<Option<Duration>>,
}

impl Job<'_> {
    /// Tells machines what happened, and people if it is worth a line.
    pub fn event(&self, name: &'static str, text: Option<&str>, mut more: Value) {
        if self.output.json {
            if more.is_null() {
                more = json!({});
            }
            more["key"] = self.args.key.as_str().into();
            self.output.remark(name, text.unwrap_or(name), more);
        } else if let Some(text) = text.filter(|_| !self.args.quiet) {
            self.output.remark(name, text, more);
        }
    }

    /// Tells how it goes on: people only if they asked for more.
    pub fn progress(&self, name: &'static str, text: &str, more: Value) {
        if self.output.json || self.output.verbosity == Verbosity::Verbose {
            self.event(name, Some(text), more);
        }
    }
}
