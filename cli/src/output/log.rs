//! Shows the library's log on standard error: all of it on request, and by default the warnings
//! that matter to a user.

use std::fmt::{Debug, Write as _};
use std::io;

use redquorum::Hazard;
use tracing::field::Field;
use tracing::{Metadata, Subscriber};
use tracing_subscriber::filter::{FilterExt, filter_fn};
use tracing_subscriber::layer::{Context, Filter};
use tracing_subscriber::prelude::*;
use tracing_subscriber::{EnvFilter, Layer};

use super::format::escape_controls;
use crate::output::json::Event;
use crate::output::stderr;

/// The tracing field that marks a library warning about a possible second holder, or about a
/// lasting loss of fault tolerance.
pub const SAFETY: &str = "safety";
/// The tracing field that marks the library's warning about address options that have no effect.
pub const IGNORED_OPTIONS: &str = "ignored_options";
/// The tracing field that marks the library's warning about a list that gives only some nodes a
/// setting.
pub const DIFFERENCES: &str = "differences";

/// The tracing field with the name of a [`Hazard`].
const HAZARD: &str = "hazard";

/// The tracing field that marks the library's refusal of a node. A command reports that itself,
/// either as its error or as a warning.
const REFUSED: &str = "refused";

/// Which events a command prints as warnings.
#[derive(Clone, Copy)]
struct Selection {
    fields: &'static [&'static str],
    takes_locks: bool,
}

impl Selection {
    fn has_field(self, event: &Metadata<'_>) -> bool {
        self.fields.iter().any(|name| event.fields().field(name).is_some())
    }

    fn includes(self, event: &tracing::Event<'_>) -> bool {
        if !self.has_field(event.metadata()) || event.metadata().fields().field(REFUSED).is_some() {
            return false;
        }

        match hazard_of(event) {
            Some(Hazard::ShortRestartDelay) => self.takes_locks,
            _ => true,
        }
    }
}

fn hazard_of(event: &tracing::Event<'_>) -> Option<Hazard> {
    let mut name = String::new();
    event.record(&mut |field: &Field, value: &dyn Debug| {
        if field.name() == HAZARD {
            name = format!("{value:?}");
        }
    });
    Hazard::ALL.iter().copied().find(|hazard| hazard.name() == name)
}

/// Keeps the warnings out of the log, where they would appear a second time.
struct Except(Selection);

impl<S> Filter<S> for Except {
    fn enabled(&self, _: &Metadata<'_>, _: &Context<'_, S>) -> bool {
        true
    }

    fn event_enabled(&self, event: &tracing::Event<'_>, _: &Context<'_, S>) -> bool {
        !self.0.includes(event)
    }
}

/// Installs the tracing subscriber. Events with one of the `shown` fields are printed as warnings
/// regardless of `verbose` and RUST_LOG.
pub fn init(json: bool, verbose: u8, shown: &'static [&'static str], takes_locks: bool) {
    let selection = Selection { fields: shown, takes_locks };
    let directives = match verbose {
        0 => std::env::var("RUST_LOG").unwrap_or_default(),
        1 => "redquorum=info".to_owned(),
        2 => "redquorum=debug".to_owned(),
        _ => "trace".to_owned(),
    };
    // `parse_lossy` would print errors to stderr itself, and panic if stderr is closed.
    let filter = EnvFilter::builder().parse(directives).unwrap_or_else(|error| {
        warn(json, &Event::NotLogged, &format!("RUST_LOG is not valid: {error}"));
        EnvFilter::default()
    });
    let lines = tracing_subscriber::fmt::layer().with_writer(move || Log { json }).with_ansi(false);
    // The JSON envelope already has a timestamp.
    let lines = if json { lines.without_time().boxed() } else { lines.boxed() };
    let _ = tracing_subscriber::registry()
        .with(lines.with_filter(filter.and(Except(selection))))
        .with(
            Warnings { json, selection }
                .with_filter(filter_fn(move |event| selection.has_field(event))),
        )
        .try_init();
}

/// Prints a warning, whatever the verbosity.
pub fn warn(json: bool, event: &Event, text: &str) {
    match json {
        true => stderr::event(event, None, text),
        false => {
            stderr::enqueue(format!("redquorum: warning: {}\n", escape_controls(text)).as_bytes())
        }
    }
}

struct Warnings {
    json: bool,
    selection: Selection,
}

impl<S: Subscriber> Layer<S> for Warnings {
    fn on_event(&self, event: &tracing::Event<'_>, _: Context<'_, S>) {
        if !self.selection.includes(event) {
            return;
        }

        let mut text = String::new();
        let mut details = Vec::new();
        event.record(&mut |field: &Field, value: &dyn Debug| match field.name() {
            "message" => text = format!("{value:?}"),
            SAFETY => {}
            name => details.push(format!("{name}={value:?}")),
        });
        if !details.is_empty() {
            let _ = write!(text, " ({})", details.join(" "));
        }
        let hazard = hazard_of(event).map(Hazard::name);
        warn(self.json, &Event::Warning { hazard }, &text);
    }
}

/// Writes log entries to the stderr queue. The subscriber passes each entry in a single `write`.
struct Log {
    json: bool,
}

impl io::Write for Log {
    fn write(&mut self, entry: &[u8]) -> io::Result<usize> {
        match self.json {
            true => stderr::event(&Event::Log, None, String::from_utf8_lossy(entry).trim()),
            false => stderr::enqueue(entry),
        }
        Ok(entry.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
