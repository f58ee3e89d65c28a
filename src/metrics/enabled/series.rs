//! A time series and its updates, in terms of no particular version of the `metrics` crate.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use super::recorders;

/// Seconds since the first [`tick`].
pub(super) static SECOND: AtomicU64 = AtomicU64::new(0);

#[derive(Clone, Copy)]
pub(super) enum Instrument {
    Counter,
    Gauge,
    /// A histogram of counts.
    Histogram,
    /// A histogram of seconds.
    Timer,
}

#[derive(Clone, Copy)]
pub(super) enum Update {
    /// Raises a counter.
    Count(u64),
    /// Changes a gauge.
    Add(f64),
    /// Overwrites a gauge.
    Set(f64),
    /// Adds a value to a histogram.
    Sample(f64),
}

/// A metric's name and labels.
#[derive(Clone, Copy)]
pub(super) struct Series<'a> {
    pub(super) name: &'static str,
    pub(super) node: Option<&'a Arc<str>>,
    pub(super) labels: [Option<(&'static str, &'static str)>; 2],
}

/// The address and length of each string that identifies a series. Equal strings at two addresses only cost a second entry.
pub(super) type SeriesId = [(usize, usize); 4];

impl<'a> Series<'a> {
    pub(super) fn of_node(name: &'static str, node: &'a Arc<str>) -> Self {
        Self { name, node: Some(node), labels: [None; 2] }
    }

    pub(super) fn of_kind(name: &'static str, kind: Option<&'static str>) -> Self {
        Self { name, node: None, labels: [None, kind.map(|kind| ("kind", kind))] }
    }

    /// Adds a label in the first free place. There are two, and `kind` takes the second.
    pub(super) fn label(mut self, name: &'static str, value: &'static str) -> Self {
        if let Some(free) = self.labels.iter_mut().find(|label| label.is_none()) {
            *free = Some((name, value));
        }
        self
    }

    pub(super) fn record(self, duration: Duration) {
        self.sample(duration.as_secs_f64());
    }

    pub(super) fn sample(self, value: f64) {
        recorders::update(self, Update::Sample(value));
    }

    pub(super) fn count(self, count: u64) {
        recorders::update(self, Update::Count(count));
    }

    pub(super) fn add(self, change: f64) {
        recorders::update(self, Update::Add(change));
    }

    pub(super) fn set(self, value: f64) {
        recorders::update(self, Update::Set(value));
    }

    pub(super) fn id(&self) -> SeriesId {
        let place = |text: &str| (text.as_ptr().addr(), text.len());
        let [first, second] = self.labels.map(|label| label.map_or((0, 0), |(_, value)| place(value)));
        [place(self.name), self.node.map_or((0, 0), |node| place(node)), first, second]
    }
}

/// Lets the kept handles expire. Call it regularly while metrics are recorded; not every update needs to read the clock.
pub(super) fn tick() {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    let second = START.elapsed().as_secs();
    if SECOND.load(Ordering::Relaxed) != second {
        SECOND.store(second, Ordering::Relaxed);
    }
}
