//! Log capture for unit tests.

use std::fmt;
use std::sync::{Arc, Mutex};

use tracing::field::{Field, Visit};
use tracing::subscriber::{DefaultGuard, set_default};
use tracing::{Dispatch, Event, Level, Subscriber};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};

/// The warnings logged on this thread, one per line, with their fields.
#[derive(Clone, Default)]
pub(crate) struct Warnings(Arc<Mutex<String>>);

impl Warnings {
    /// Captures warnings until the second value is dropped. A dummy second subscriber is needed:
    /// with only one, `tracing` caches a call site's interest from the first thread that reaches
    /// it, which may belong to another test.
    pub(crate) fn listen() -> (Self, (DefaultGuard, Dispatch)) {
        let warnings = Self::default();
        let another = Dispatch::new(tracing_subscriber::registry().with(Self::default()));
        let listening = set_default(tracing_subscriber::registry().with(warnings.clone()));
        (warnings, (listening, another))
    }

    /// The number of warnings that contain `text`.
    pub(crate) fn count(&self, text: &str) -> usize {
        self.0.lock().unwrap().lines().filter(|line| line.contains(text)).count()
    }
}

impl Visit for Warnings {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        *self.0.lock().unwrap() += &format!("{field}={value:?} ");
    }
}

impl<S: Subscriber> Layer<S> for Warnings {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        if *event.metadata().level() == Level::WARN {
            event.record(&mut self.clone());
            self.0.lock().unwrap().push('\n');
        }
    }
}
