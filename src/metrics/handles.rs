//! Keeps the handles of the metrics that every lock touches. Looking one up by name and labels costs more than using it.
//!
//! Only the handles of the process's recorder are kept. One that is set for a thread may be replaced by another at the same
//! address, which nothing would reveal. Handles are looked up again each second, because an exporter may remove an idle
//! series, and would not see later updates through the old handle.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Instant;

use metrics::{Counter, Gauge, Histogram, Key, Label, Level, Metadata, with_recorder};

static METADATA: Metadata<'static> = Metadata::new("redquorum::metrics", Level::INFO, Some(module_path!()));

/// Seconds since the first [`tick`].
static SECOND: AtomicU64 = AtomicU64::new(0);

/// The address of the recorder of threads that have none of their own, and the [`SECOND`] in which it was last checked.
static DEFAULT_RECORDER: AtomicUsize = AtomicUsize::new(0);
static CHECKED_IN: AtomicU64 = AtomicU64::new(u64::MAX);

thread_local! {
    static CACHE: RefCell<Cache> = RefCell::default();
}

/// A metric's name and labels.
#[derive(Clone, Copy)]
pub(super) struct Series<'a> {
    name: &'static str,
    node: Option<&'a Arc<str>>,
    labels: [Option<(&'static str, &'static str)>; 2],
}

/// The address and length of each string that identifies a series. Equal strings at two addresses only cost a second entry.
type SeriesId = [(usize, usize); 4];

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

    pub(super) fn count(self, count: u64) {
        let register = |key: &Key| with_recorder(|recorder| recorder.register_counter(key, &METADATA));
        self.update(|cache| &mut cache.counters, register, |counter| counter.increment(count));
    }

    pub(super) fn add(self, change: f64) {
        let register = |key: &Key| with_recorder(|recorder| recorder.register_gauge(key, &METADATA));
        self.update(|cache| &mut cache.gauges, register, |gauge| gauge.increment(change));
    }

    pub(super) fn record(self, duration: std::time::Duration) {
        let register = |key: &Key| with_recorder(|recorder| recorder.register_histogram(key, &METADATA));
        self.update(|cache| &mut cache.histograms, register, |histogram| histogram.record(duration));
    }

    fn update<H>(
        self,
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
            let entry = handles(&mut cache).entry(self.id());
            update(&entry.or_insert_with(|| (register(&self.key()), self.node.cloned())).0);
            true
        };
        if !(is_default(recorder) && CACHE.try_with(update_cached).unwrap_or(false)) {
            update(&register(&self.key()));
        }
    }

    fn id(&self) -> SeriesId {
        let place = |text: &str| (text.as_ptr().addr(), text.len());
        let [first, second] = self.labels.map(|label| label.map_or((0, 0), |(_, value)| place(value)));
        [place(self.name), self.node.map_or((0, 0), |node| place(node)), first, second]
    }

    fn key(&self) -> Key {
        let node = self.node.map(|node| Label::new("node", node.clone()));
        let others =
            self.labels.into_iter().flatten().map(|(name, value)| Label::from_static_parts(name, value));
        Key::from_parts(self.name, node.into_iter().chain(others).collect::<Vec<_>>())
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

/// Whether a recorder is set for this thread only.
pub(crate) fn has_local_recorder() -> bool {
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
