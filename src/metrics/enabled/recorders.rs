//! Passes each update to the recorder of every enabled version. A version is named by its index in
//! [`VERSIONS`].
//!
//! It keeps the handles of the metrics that every lock touches. Looking one up by name and labels
//! costs more than using it.
//!
//! Only the handles of the process's recorder are kept. One that is set for a thread may be
//! replaced by another at the same address, which nothing would reveal. Handles are looked up again
//! each second, because an exporter may remove an idle series, and would not see later updates
//! through the old handle.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use super::series::{Series, SeriesId, Update};
use super::versions::{Handle, VERSIONS};

/// Seconds since the first [`tick`].
static SECOND: AtomicU64 = AtomicU64::new(0);

/// The address of the recorder of threads that have none of their own, and the [`SECOND`] in which
/// it was last checked.
static DEFAULT_RECORDER: [AtomicUsize; VERSIONS.len()] =
    [const { AtomicUsize::new(0) }; VERSIONS.len()];
static CHECKED_IN: [AtomicU64; VERSIONS.len()] =
    [const { AtomicU64::new(u64::MAX) }; VERSIONS.len()];

thread_local! {
    static CACHES: [RefCell<Cache>; VERSIONS.len()] = Default::default();
}

#[derive(Default)]
struct Cache {
    recorder: usize,
    second: u64,
    handles: BTreeMap<(SeriesId, Update), CachedHandle>,
}

/// A handle with its node's name, which must stay allocated while its address is part of a key.
type CachedHandle = (Handle, Option<Arc<str>>);

/// The address of each version's recorder.
pub(super) type Recorders = [usize; VERSIONS.len()];

impl Series<'_> {
    pub(super) fn record(self, duration: Duration) {
        self.sample(duration.as_secs_f64());
    }

    pub(super) fn sample(self, value: f64) {
        self.update(Update::Sample, value);
    }

    pub(super) fn count(self, count: u64) {
        self.update(Update::Count, count as f64);
    }

    pub(super) fn add(self, change: f64) {
        self.update(Update::Add, change);
    }

    pub(super) fn set(self, value: f64) {
        self.update(Update::Set, value);
    }

    fn update(self, update: Update, value: f64) {
        for (version, recorder) in current().into_iter().enumerate() {
            let register = || (VERSIONS[version].register)(self, update);
            let update_cached = |caches: &[RefCell<Cache>; VERSIONS.len()]| {
                // The cache is borrowed if the recorder itself uses a client.
                let Ok(mut cache) = caches[version].try_borrow_mut() else { return false };
                let second = SECOND.load(Ordering::Relaxed);
                if cache.recorder != recorder || cache.second != second {
                    *cache = Cache { recorder, second, handles: BTreeMap::new() };
                }
                let entry = cache.handles.entry((self.id(), update));
                let (handle, _) = entry.or_insert_with(|| (register(), self.node.cloned()));
                handle(value);
                true
            };
            if !(is_default(version, recorder) && CACHES.try_with(update_cached).unwrap_or(false)) {
                register()(value);
            }
        }
    }
}

/// Lets the kept handles expire. Call it regularly while metrics are recorded; not every update
/// needs to read the clock.
pub(super) fn tick() {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    let second = START.elapsed().as_secs();
    if SECOND.load(Ordering::Relaxed) != second {
        SECOND.store(second, Ordering::Relaxed);
    }
}

/// The recorders that this thread reports to.
pub(super) fn current() -> Recorders {
    std::array::from_fn(|version| (VERSIONS[version].recorder_address)())
}

/// Whether a recorder is set for this thread only.
pub(crate) fn has_local_recorder() -> bool {
    // Read twice, since a global recorder may be installed meanwhile.
    current().into_iter().enumerate().any(|(version, before)| {
        before != DEFAULT_RECORDER[version].load(Ordering::Relaxed)
            && find_default_recorder(version).is_some_and(|default| default != before)
            && before == current()[version]
    })
}

/// Whether this is the process's recorder. One that was installed within the last second may not be
/// recognized yet.
fn is_default(version: usize, recorder: usize) -> bool {
    if recorder == DEFAULT_RECORDER[version].load(Ordering::Relaxed) {
        return true;
    }
    let second = SECOND.load(Ordering::Relaxed);
    CHECKED_IN[version].swap(second, Ordering::Relaxed) != second
        && find_default_recorder(version) == Some(recorder)
}

/// Asks a new thread, the only kind that certainly has no recorder of its own. There is no plainer
/// way: `metrics` shows only the recorder in effect. It does not tell whether that one is local,
/// and cannot suspend a local one.
fn find_default_recorder(version: usize) -> Option<usize> {
    let recorder =
        std::thread::Builder::new().spawn(VERSIONS[version].recorder_address).ok()?.join().ok()?;
    DEFAULT_RECORDER[version].store(recorder, Ordering::Relaxed);
    Some(recorder)
}
