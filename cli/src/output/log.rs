//! Shows the library's log on standard error: all of it on request, and by default the warnings that matter to a user.

use std::fmt::{Debug, Write as _};
use std::io;

use tracing::field::Field;
use tracing::{Metadata, Subscriber};
use tracing_subscriber::filter::filter_fn;
use tracing_subscriber::layer::Context;
use tracing_subscriber::prelude::*;
use tracing_subscriber::{EnvFilter, Layer};

use super::format::{escape_controls, with_flag_names};
use crate::output::json::Event;
use crate::output::stderr;

/// The tracing field that marks a library warning about a possible second holder, or about a lasting loss of fault
/// tolerance.
pub const SAFETY: &str = "safety";
/// The tracing field that marks the library's warning about address options that have no effect.
pub const IGNORED_OPTIONS: &str = "ignored_options";
/// The tracing field that marks the library's warning about a list that gives only some nodes a setting.
pub const DIFFERENCES: &str = "differences";

/// The tracing field that marks the library's warning about a restart delay that is too short. That warning is shown
/// only by commands that take locks.
const RESTART_DELAY: &str = "delay";

/// The tracing field that marks the library's warning about stray text in the prefix. The CLI gives that warning itself.
const PREFIX: &str = "prefix";

/// Installs the tracing subscriber. Events with one of the `shown` fields are printed as warnings regardless
/// of `verbose` and RUST_LOG.
pub fn init(json: bool, verbose: u8, shown: &'static [&'static str], takes_locks: bool) {
    let is_warning = move |event: &Metadata<'_>| {
        let has = |name: &&str| event.fields().field(name).is_some();
        shown.iter().any(has) && !has(&PREFIX) && (takes_locks || !has(&RESTART_DELAY))
    };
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
        .with(lines.with_filter(filter).with_filter(filter_fn(move |event| !is_warning(event))))
        .with(Warnings { json }.with_filter(filter_fn(is_warning)))
        .try_init();
}

/// Prints a warning, whatever the verbosity.
pub fn warn(json: bool, event: &Event, text: &str) {
    match json {
        true => stderr::event(event, None, text),
        false => stderr::enqueue(format!("redquorum: warning: {}\n", escape_controls(text)).as_bytes()),
    }
}

struct Warnings {
    json: bool,
}

impl<S: Subscriber> Layer<S> for Warnings {
    fn on_event(&self, event: &tracing::Event<'_>, _: Context<'_, S>) {
        let mut text = String::new();
        let mut details = Vec::new();
        event.record(&mut |field: &Field, value: &dyn Debug| match field.name() {
            "message" => text = with_flag_names(&format!("{value:?}")),
            SAFETY => {}
            name => details.push(format!("{name}={value:?}")),
        });
        if !details.is_empty() {
            let _ = write!(text, " ({})", details.join(" "));
        }
        warn(self.json, &Event::Warning, &text);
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
