//! Writes results to stdout and diagnostics to stderr, as text or as JSON.
//!
//! A closed stdout results in a [`Failure`], never in a panic.

pub mod advice;
pub mod file;
pub mod format;
pub mod json;
pub mod log;
pub mod metrics;
pub mod stderr;
pub mod style;
pub mod table;

use std::io::{self, IsTerminal, Write};

use serde::Serialize;
use serde_json::json;

use crate::exit::{Failure, Kind};
use format::escape_controls;
use json::Event;
use style::{Colours, Tone, painted, width};
use table::Table;

/// How much is written to stderr.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verbosity {
    /// Errors only. A lock held by another client is reported by the exit code alone.
    Quiet,
    Normal,
    /// Also shows each node's reply and the progress of `run`.
    Verbose,
}

/// The output settings, and methods that print according to them.
#[derive(Clone, Copy, Debug)]
pub struct Output {
    /// Whether to write one JSON value to stdout and JSON events to stderr.
    pub json: bool,
    pub verbosity: Verbosity,
    colours: Colours,
}

impl Output {
    pub fn new(json: bool, verbosity: Verbosity, colours: Colours) -> Self {
        Self { json, verbosity, colours }
    }

    /// Writes `text` and a newline to stdout.
    pub fn line(&self, text: impl AsRef<str>) -> Result<(), Failure> {
        self.raw(format!("{}\n", text.as_ref()).as_bytes())
    }

    /// Writes bytes to standard output.
    pub fn raw(&self, bytes: &[u8]) -> Result<(), Failure> {
        let mut out = io::stdout().lock();
        out.write_all(bytes)?;
        Ok(out.flush()?)
    }

    /// Writes a value to standard output as JSON.
    pub fn value(&self, value: &impl Serialize) -> Result<(), Failure> {
        self.line(format!("{:#}", json!(value)))
    }

    /// Queues a diagnostic for stderr, which `run` shares with its command. Never blocks.
    pub fn remark(&self, event: &Event, key: Option<&str>, text: &str) {
        match self.json {
            true => stderr::event(event, key, text),
            false => self.say(Tone::Faint, &escape_controls(text)),
        }
    }

    /// Reports the error that ends the CLI.
    pub fn failure(&self, failure: &Failure, key: Option<&str>) {
        if failure.what.is_empty() {
            return;
        }
        if self.json {
            return print_json_error(failure, key);
        }

        // Contention is not a fault, so it gets one line without advice, or nothing with --quiet.
        let is_fault = failure.kind != Kind::Held;
        if !is_fault && self.verbosity == Verbosity::Quiet {
            return;
        }

        let verbose = self.verbosity == Verbosity::Verbose;
        let mut text = escape_controls(&failure.what);
        if let Some(nodes) = failure.nodes.as_ref().filter(|_| verbose) {
            text += &format!("\n{} {}", self.paint_error(Tone::Strong, "  nodes:"), nodes);
        }
        if let Some(next) = failure.next.as_ref().filter(|_| is_fault || verbose) {
            text += &format!(
                "\n{} {}",
                self.paint_error(Tone::Strong, "  next:"),
                escape_controls(next)
            );
        }
        self.say(if is_fault { Tone::Bad } else { Tone::Faint }, &text);
    }

    fn say(&self, tone: Tone, text: &str) {
        stderr::enqueue(format!("{} {text}\n", self.paint_error(tone, "redquorum:")).as_bytes());
    }

    /// Styles `text` for stdout if colours are enabled.
    pub fn paint(&self, tone: Tone, text: &str) -> String {
        painted(self.colours.on(io::stdout().is_terminal()), tone, text)
    }

    fn paint_error(&self, tone: Tone, text: &str) -> String {
        painted(self.colours.on(io::stderr().is_terminal()), tone, text)
    }

    /// Prints a table, wrapped to the terminal's width.
    pub fn show(&self, table: &Table) -> Result<(), Failure> {
        self.show_within(table, width())
    }

    /// Like [`Self::show`], but does not wrap rows if stdout is redirected, so that scripts can
    /// grep them.
    pub fn show_records(&self, table: &Table) -> Result<(), Failure> {
        self.show_within(table, if io::stdout().is_terminal() { width() } else { u16::MAX })
    }

    fn show_within(&self, table: &Table, width: u16) -> Result<(), Failure> {
        let lines = table.lines(width, self.colours.on(io::stdout().is_terminal()));
        lines.into_iter().try_for_each(|line| self.line(line))
    }
}

/// Reports the error that ends the CLI as a JSON event.
pub fn print_json_error(failure: &Failure, key: Option<&str>) {
    stderr::event(&Event::error(failure), key, &failure.what);
}
