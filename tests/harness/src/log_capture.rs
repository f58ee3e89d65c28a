//! A `tracing` subscriber that records all log lines.

use std::fmt::{self, Write as _};
use std::sync::{Arc, LazyLock, Mutex, PoisonError};

use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::DefaultGuard;
use tracing::{Dispatch, Event, Level, Metadata, Subscriber};

/// All log lines, of every level.
#[derive(Clone)]
pub struct LogCapture {
    text: Arc<Mutex<String>>,
    is_full: bool,
}

/// With a single subscriber, `tracing` caches whether a callsite is enabled from the first thread
/// that reaches it. If that is another test's thread without a subscriber, the callsite stays
/// disabled for all threads. A permanent second subscriber prevents this.
static ANOTHER: LazyLock<Dispatch> =
    LazyLock::new(|| Dispatch::new(LogCapture { text: Arc::default(), is_full: false }));

impl Default for LogCapture {
    fn default() -> Self {
        LazyLock::force(&ANOTHER);
        Self { text: Arc::default(), is_full: false }
    }
}

impl LogCapture {
    /// Captures the log of this thread until the guard is dropped.
    pub fn start() -> (Self, DefaultGuard) {
        let logs = Self::default();
        (logs.clone(), tracing::subscriber::set_default(logs))
    }

    /// A subscriber that panics on each warning or error, like one whose output cannot be written.
    pub fn full() -> Self {
        Self { is_full: true, ..Self::default() }
    }

    /// Adds a line.
    pub fn note(&self, line: impl fmt::Display) {
        let mut text = self.text.lock().unwrap_or_else(PoisonError::into_inner);
        writeln!(text, "{line}").expect("write to a string");
    }

    /// All lines so far.
    pub fn text(&self) -> String {
        self.text.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

struct Fields(String);

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        write!(self.0, " {field}={value:?}").expect("write to a string");
    }
}

impl Subscriber for LogCapture {
    fn enabled(&self, _: &Metadata<'_>) -> bool {
        true
    }

    fn new_span(&self, span: &Attributes<'_>) -> Id {
        let mut fields = Fields(span.metadata().name().to_owned());
        span.record(&mut fields);
        self.note(fields.0);
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, values: &Record<'_>) {
        let mut fields = Fields(String::new());
        values.record(&mut fields);
        self.note(fields.0);
    }

    fn event(&self, event: &Event<'_>) {
        assert!(
            !self.is_full || *event.metadata().level() > Level::WARN,
            "no space left on device"
        );
        let mut fields =
            Fields(format!("{} {}", event.metadata().level(), event.metadata().target()));
        event.record(&mut fields);
        self.note(fields.0);
    }

    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}
