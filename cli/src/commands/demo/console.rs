//! The demo's output: wrapped lines, coloured on a terminal.

use std::cell::Cell;
use std::fmt;
use std::io::{IsTerminal, Write as _};

use redquorum::{Outcome, Report};

use crate::output::format::{time, wrap};

/// Prints a line, and ignores a closed pipe.
macro_rules! show {
    ($($text:tt)*) => {{
        let _ = writeln!(std::io::stdout(), $($text)*);
    }};
}
pub(super) use show;

/// Fits a terminal of 80 columns.
const WIDTH: usize = 78;

pub struct Console {
    colours: bool,
    step: Cell<usize>,
}

#[derive(Clone, Copy)]
pub enum Colour {
    Bold = 1,
    Dim = 2,
    Red = 31,
    Green = 32,
    Yellow = 33,
}

impl Console {
    pub fn new() -> Self {
        let wanted = std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
        let capable = std::env::var_os("TERM").is_none_or(|term| term != "dumb");
        let colours = wanted && capable && std::io::stdout().is_terminal();
        Self { colours, step: Cell::new(0) }
    }

    pub fn step_number(&self) -> usize {
        self.step.get()
    }

    /// Prints the heading of the next step.
    pub fn step(&self, title: &str) {
        self.step.set(self.step.get() + 1);
        show!("\n{}", self.paint(Colour::Bold, &format!("{}. {title}", self.step.get())));
    }

    pub fn say(&self, text: impl fmt::Display) {
        for line in wrap(&text.to_string(), WIDTH - 3) {
            show!("   {line}");
        }
    }

    /// Background information, dimmed.
    pub fn remark(&self, text: impl fmt::Display) {
        for line in wrap(&text.to_string(), WIDTH - 3) {
            show!("   {}", self.paint(Colour::Dim, &line));
        }
    }

    /// A message of the library, verbatim.
    pub fn quote(&self, text: impl fmt::Display) {
        for line in wrap(&text.to_string(), WIDTH - 8) {
            show!("      {} {}", self.paint(Colour::Yellow, "|"), line);
        }
    }

    /// Each node's reply.
    pub fn votes(&self, report: &Report) {
        for (index, node) in report.nodes().iter().enumerate() {
            let colour = match node.outcome {
                Outcome::Granted => Colour::Green,
                Outcome::Held { .. } | Outcome::NotOurs => Colour::Yellow,
                Outcome::Pending => Colour::Dim,
                _ => Colour::Red,
            };
            let name = format!("n{:<2}", index + 1);
            let outcome = node.outcome.to_string();
            let outcome = self.paint(colour, &format!("{outcome:<16}"));
            let after = match node.outcome {
                Outcome::Pending | Outcome::NotSent(_) => String::new(),
                _ => format!("after {}", time(node.elapsed)),
            };
            show!("   {name} {}", format!("{outcome} {after}").trim_end());
        }
    }

    /// The result of a check.
    pub fn verdict(&self, passed: bool, text: impl fmt::Display) {
        let mark =
            if passed { self.paint(Colour::Green, "ok") } else { self.paint(Colour::Red, "NO") };
        for (index, line) in wrap(&text.to_string(), WIDTH - 6).into_iter().enumerate() {
            show!("   {} {line}", if index == 0 { mark.as_str() } else { "  " });
        }
    }

    pub fn paint(&self, colour: Colour, text: &str) -> String {
        match self.colours {
            true => format!("\x1b[{}m{text}\x1b[0m", colour as u8),
            false => text.to_owned(),
        }
    }
}
