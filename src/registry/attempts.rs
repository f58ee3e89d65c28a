//! Counts a client's direct attempts in flight for each key, without a mutex. Keys with the same
//! hash count together.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use crate::protocol::lock::message::Key;

const BUCKETS: usize = 1_024;

#[derive(Debug)]
pub(crate) struct AttemptCounts(Arc<[AtomicU32]>);

/// Counts one attempt as in flight until it is dropped.
pub(crate) struct Attempt {
    counts: Arc<[AtomicU32]>,
    bucket: usize,
}

impl AttemptCounts {
    pub(crate) fn new() -> Self {
        Self((0..BUCKETS).map(|_| AtomicU32::new(0)).collect())
    }

    pub(crate) fn begin(&self, key: &Key) -> Attempt {
        let bucket = bucket(key);
        self.0[bucket].fetch_add(1, Ordering::Relaxed);
        Attempt { counts: self.0.clone(), bucket }
    }

    pub(crate) fn in_flight(&self, key: &Key) -> u32 {
        self.0[bucket(key)].load(Ordering::Relaxed)
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        self.counts[self.bucket].fetch_sub(1, Ordering::Relaxed);
    }
}

fn bucket(key: &Key) -> usize {
    key.quick_hash() as usize % BUCKETS
}
