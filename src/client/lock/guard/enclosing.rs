//! The locks around the work of a nested `run_to_completion`.
//!
//! That work has a task of its own, so it can outlast the work that started it. Its guard therefore
//! shares the guards around it, and they are released only when the last of their owners has ended.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use super::LockGuard;
use crate::protocol::lock::message::Key;

/// Any guard, whatever its type.
pub(crate) trait HeldLocks: Send + Sync + 'static {
    /// The lock of each key. There is at least one, and all have one client.
    fn held_locks(&self) -> &[LockGuard];
}

/// The guards that one inner call keeps.
pub(crate) struct Enclosing {
    inner_key: Key,
    /// The outermost first. Every guard is unwind-safe, but the trait does not say so.
    guards: AssertUnwindSafe<Vec<Arc<dyn HeldLocks>>>,
}

impl Enclosing {
    /// `callers` are the guards whose work is being polled, the outermost first. Each brings the
    /// guards that it keeps itself.
    pub(crate) fn new<'a>(
        inner_key: Key,
        callers: impl Iterator<Item = &'a Arc<dyn HeldLocks>>,
    ) -> Self {
        let mut guards = Vec::new();
        for caller in callers {
            guards.extend_from_slice(caller.held_locks()[0].enclosing_guards());
            guards.push(caller.clone());
        }
        Self { inner_key, guards: AssertUnwindSafe(guards) }
    }

    /// The first key of the inner call.
    pub(crate) fn inner_key(&self) -> &Key {
        &self.inner_key
    }
}

impl LockGuard {
    /// Makes this guard keep the enclosing ones, and show their deadlines. A guard gets them once,
    /// before its work starts.
    pub(crate) fn enclose_in(&self, enclosing: &Arc<Enclosing>) {
        self.enclosing.get_or_init(|| enclosing.clone());
    }

    /// The guards that this one keeps, the outermost first.
    pub(crate) fn enclosing_guards(&self) -> &[Arc<dyn HeldLocks>] {
        self.enclosing.get().map_or(&[], |enclosing| &enclosing.guards)
    }

    /// This lock, and then each lock that it keeps.
    pub(crate) fn with_enclosing(&self) -> impl Iterator<Item = &Self> {
        let enclosing = self.enclosing_guards().iter().flat_map(|guard| guard.held_locks());
        std::iter::once(self).chain(enclosing)
    }
}
