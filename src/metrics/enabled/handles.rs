//! Writes to the recorder of one version of the `metrics` crate, `super::facade`. This file is built once for each version.
//!
//! It keeps the handles of the metrics that every lock touches. Looking one up by name and labels costs more than using it.
//!
//! Only the handles of the process's recorder are kept. One that is set for a thread may be replaced by another at the same
//! address, which nothing would reveal. Handles are looked up again each second, because an exporter may remove an idle
//! series, and would not see later updates through the old handle.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use super::facade::{Counter, Gauge, Histogram, Key, Label, Level, Metadata, Unit, with_recorder};
use crate::metrics::enabled::recorders::Version;
use crate::metrics::enabled::series::{Instrument, SECOND, Series, SeriesId, Update};

static METADATA: Metadata<'static> = Metadata::new("redquorum::metrics", Level::INFO, Some(module_path!()));

/// The address of the recorder of threads that have none of their own, and the [`SECOND`] in which it was last checked.
static DEFAULT_RECORDER: AtomicUsize = AtomicUsize::new(0);
static CHECKED_IN: AtomicU64 = AtomicU64::new(u64::MAX);

thread_local! {
    static CACHE: RefCell<Cache> = RefCell::default();
}

/// Each handle with its node's name, which must stay allocated while its address is part of a key.
type Handles<H> = BTreeMap<SeriesId, (H, Option<Arc<str>>)>;

#[derive(Default)]
struct Cache {
    recorder: usize,
    second: u64,
    counters: Handles<Counter>,
    gauges: Handles<Gauge>,
    histograms: Handles<Histogram>,
}

pub(in super::super) const VERSION: Version =
    Version { describe, update, current_recorder, has_local_recorder };

fn describe(name: &'static str, instrument: Instrument, description: &'static str) {
    let (name, description) = (name.into(), description.into());
    with_recorder(|recorder| match instrument {
        Instrument::Counter => recorder.describe_counter(name, Some(Unit::Count), description),
        Instrument::Gauge => recorder.describe_gauge(name, Some(Unit::Count), description),
        Instrument::Histogram => recorder.describe_histogram(name, Some(Unit::Count), description),
        Instrument::Timer => recorder.describe_histogram(name, Some(Unit::Seconds), description),
    });
}

fn update(series: Series<'_>, update: Update) {
    let counter = |key: &Key| with_recorder(|recorder| recorder.register_counter(key, &METADATA));
    let gauge = |key: &Key| with_recorder(|recorder| recorder.register_gauge(key, &METADATA));
    let histogram = |key: &Key| with_recorder(|recorder| recorder.register_histogram(key, &METADATA));
    match update {
        Update::Count(count) => {
            with_handle(series, |cache| &mut cache.counters, counter, |handle| handle.increment(count))
        }
        Update::Add(change) => {
            with_handle(series, |cache| &mut cache.gauges, gauge, |handle| handle.increment(change))
        }
        Update::Set(value) => {
            with_handle(series, |cache| &mut cache.gauges, gauge, |handle| handle.set(value))
        }
        Update::Sample(value) => {
            with_handle(series, |cache| &mut cache.histograms, histogram, |handle| handle.record(value))
        }
    }
}

fn with_handle<H>(
    series: Series<'_>,
    handles: fn(&mut Cache) -> &mut Handles<H>,
    register: impl Fn(&Key) -> H,
    update: impl Fn(&H),
) {
    let recorder = current_recorder();
    let update_cached = |cache: &RefCell<Cache>| {
        // The cache is borrowed if the recorder itself uses a client.
        let Ok(mut cache) = cache.try_borrow_mut() else { return false };
        let second = SECOND.load(Ordering::Relaxed);
        if cache.recorder != recorder || cache.second != second {
            *cache = Cache { recorder, second, ..Cache::default() };
        }
        let entry = handles(&mut cache).entry(series.id());
        update(&entry.or_insert_with(|| (register(&key(series)), series.node.cloned())).0);
        true
    };
    if !(is_default(recorder) && CACHE.try_with(update_cached).unwrap_or(false)) {
        update(&register(&key(series)));
    }
}

fn key(series: Series<'_>) -> Key {
    let node = series.node.map(|node| Label::new("node", node.clone()));
    let others =
        series.labels.into_iter().flatten().map(|(name, value)| Label::from_static_parts(name, value));
    Key::from_parts(series.name, node.into_iter().chain(others).collect::<Vec<_>>())
}

/// Whether a recorder is set for this thread only.
fn has_local_recorder() -> bool {
    // Read twice, since a global recorder may be installed meanwhile.
    let before = current_recorder();
    before != DEFAULT_RECORDER.load(Ordering::Relaxed)
        && find_default_recorder().is_some_and(|default| default != before)
        && before == current_recorder()
}

/// Whether this is the process's recorder. One that was installed within the last second may not be recognized yet.
fn is_default(recorder: usize) -> bool {
    if recorder == DEFAULT_RECORDER.load(Ordering::Relaxed) {
        return true;
    }
    let second = SECOND.load(Ordering::Relaxed);
    CHECKED_IN.swap(second, Ordering::Relaxed) != second && find_default_recorder() == Some(recorder)
}

/// The address of the recorder that this thread reports to.
fn current_recorder() -> usize {
    with_recorder(|recorder| std::ptr::from_ref(recorder).addr())
}

/// Asks a new thread, which is the only one that certainly has no recorder of its own.
fn find_default_recorder() -> Option<usize> {
    let recorder = std::thread::Builder::new().spawn(current_recorder).ok()?.join().ok()?;
    DEFAULT_RECORDER.store(recorder, Ordering::Relaxed);
    Some(recorder)
}
