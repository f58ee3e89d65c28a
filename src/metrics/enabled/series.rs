//! A time series and its updates, in terms of no particular version of the `metrics` crate.

use std::sync::Arc;

#[derive(Clone, Copy)]
pub(super) enum Instrument {
    Counter,
    Gauge,
    /// A histogram of counts.
    Histogram,
    /// A histogram of seconds.
    Timer,
}

/// What a number does to a series.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Update {
    /// Raises a counter.
    Count,
    /// Changes a gauge.
    Add,
    /// Overwrites a gauge.
    Set,
    /// Adds a value to a histogram.
    Sample,
}

/// A metric's name and labels.
#[derive(Clone, Copy)]
pub(super) struct Series<'a> {
    pub(super) name: &'static str,
    pub(super) node: Option<&'a Arc<str>>,
    pub(super) labels: [Option<(&'static str, &'static str)>; 2],
}

/// The address and length of each string that identifies a series. Equal strings at two addresses
/// only cost a second entry.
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
        let free = self.labels.iter_mut().find(|label| label.is_none());
        debug_assert!(free.is_some(), "{} has no place for the label {name}", self.name);
        if let Some(free) = free {
            *free = Some((name, value));
        }
        self
    }

    /// Leaves out the labels' names, because a metric always has the same label in the same place.
    pub(super) fn id(&self) -> SeriesId {
        let place = |text: &str| (text.as_ptr().addr(), text.len());
        let [first, second] =
            self.labels.map(|label| label.map_or((0, 0), |(_, value)| place(value)));
        [place(self.name), self.node.map_or((0, 0), |node| place(node)), first, second]
    }
}
