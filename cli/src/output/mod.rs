//! What goes to standard output and standard error, and how: for people or for machines, with colours or without.
//!
//! Knows the terminal. A reader that has gone is a [`Failure`] of its own, and never a panic.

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

use crate::exit::Failure;
use format::escape_controls;
use json::Event;
use style::{Colours, Tone, painted, width};
use table::Table;

/// How much a caller wants to read on standard error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verbosity {
    /// Faults only. The exit code tells that another client has the lock.
    Quiet,
    Normal,
    /// Also what each node answered, and how a run began and ended.
    Verbose,
}

/// The way to the caller of the tool.
#[derive(Clone, Copy, Debug)]
pub struct Output {
    /// For machines: one JSON value on standard output, errors as JSON on standard error.
    pub json: bool,
    pub verbosity: Verbosity,
    colours: Colours,
}

impl Output {
    pub fn new(json: bool, verbosity: Verbosity, colours: Colours) -> Self {
        Self { json, verbosity, colours }
    }

    /// Writes a text and a line's end to standard output.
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

    /// Says something beside the output: on standard error, which `run` shares with its command. Never waits.
    pub fn remark(&self, event: &Event, key: Option<&str>, text: &str) {
        match self.json {
            true => stderr::event(event, key, text),
            false => self.say(Tone::Faint, &escape_controls(text)),
        }
    }

    /// Says why the tool ends.
    pub fn failure(&self, failure: &Failure, key: Option<&str>) {
        if failure.what.is_empty() {
            return;
        }
        if self.json {
            return print_json_error(failure, key);
        }
        // A held lock is no fault: one line says it, and with --quiet the exit code alone.
        let is_fault = failure.kind != "held";
        if !is_fault && self.verbosity == Verbosity::Quiet {
            return;
        }
        let verbose = self.verbosity == Verbosity::Verbose;
        let mut text = escape_controls(&failure.what);
        if let Some(nodes) = failure.nodes.as_ref().filter(|_| verbose) {
            text += &format!("\n{} {}", self.paint_error(Tone::Strong, "  nodes:"), nodes);
        }
        if let Some(next) = failure.next.as_ref().filter(|_| is_fault || verbose) {
            text += &format!("\n{} {}", self.paint_error(Tone::Strong, "  next:"), escape_controls(next));
        }
        self.say(if is_fault { Tone::Bad } else { Tone::Faint }, &text);
    }

    fn say(&self, tone: Tone, text: &str) {
        stderr::enqueue(format!("{} {text}\n", self.paint_error(tone, "redquorum:")).as_bytes());
    }

    /// A text for standard output, in colour if colours are wanted.
    pub fn paint(&self, tone: Tone, text: &str) -> String {
        painted(self.colours.on(io::stdout().is_terminal()), tone, text)
    }

    fn paint_error(&self, tone: Tone, text: &str) -> String {
        painted(self.colours.on(io::stderr().is_terminal()), tone, text)
    }

    /// Shows a table, as wide as the terminal at most.
    pub fn show(&self, table: &Table) -> Result<(), Failure> {
        self.show_within(table, width())
    }

    /// The same for rows that scripts search: outside a terminal, each stays on one line.
    pub fn show_records(&self, table: &Table) -> Result<(), Failure> {
        self.show_within(table, if io::stdout().is_terminal() { width() } else { u16::MAX })
    }

    fn show_within(&self, table: &Table, width: u16) -> Result<(), Failure> {
        let lines = table.lines(width, self.colours.on(io::stdout().is_terminal()));
        lines.into_iter().try_for_each(|line| self.line(line))
    }
}

/// Tells machines why the tool ends.
pub fn print_json_error(failure: &Failure, key: Option<&str>) {
    stderr::event(&Event::error(failure), key, &failure.what);
}
