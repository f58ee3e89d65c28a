//! An `Option` that is read for every reply, and is nearly always `None`.

use std::sync::atomic::Ordering;

use crate::sync::{AtomicBool, Mutex};

/// Reading it takes the mutex only if there is a value.
#[derive(Debug)]
pub(super) struct Rare<T> {
    is_set: AtomicBool,
    value: Mutex<Option<T>>,
}

impl<T> Default for Rare<T> {
    fn default() -> Self {
        Self { is_set: AtomicBool::new(false), value: Mutex::new(None) }
    }
}

impl<T: Clone> Rare<T> {
    pub(super) fn set(&self, value: Option<T>) {
        let mut stored = self.value.lock();
        self.is_set.store(value.is_some(), Ordering::Release);
        *stored = value;
    }

    #[inline]
    pub(super) fn is_set(&self) -> bool {
        self.is_set.load(Ordering::Acquire)
    }

    #[inline]
    pub(super) fn get(&self) -> Option<T> {
        if self.is_set() { self.value.lock().clone() } else { None }
    }
}
