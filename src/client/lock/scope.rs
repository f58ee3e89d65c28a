//! Which locks the work that is being polled runs under, so that a nested `run_to_completion` can
//! keep them, and a request can tell that it is a part of such work.
//!
//! A scope is on its thread's stack only during a poll. So an inner call finds the locks of whoever
//! polls it, and a future that moves to another task takes none along.

use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Weak};

use tokio::task;

use super::guard::LockGuard;
use super::guard::enclosing::{Enclosing, HeldLocks};
use crate::protocol::lock::message::Key;
use crate::runtime::epoch::Epoch;

thread_local! {
    /// The outermost first.
    static ENTERED: RefCell<Vec<Frame>> = const { RefCell::new(Vec::new()) };
}

/// One call's work under its guard. Drop it after the work, and before the guard is released.
pub(crate) struct Scope {
    /// `None` while it is in [`ENTERED`].
    frame: Option<Frame>,
}

struct Frame {
    guard: Arc<dyn HeldLocks>,
    /// The task that polls the work. Work that drives a runtime polls other tasks too, which do not
    /// run under its lock.
    task: Option<task::Id>,
    /// The inner calls that have started here. Those that have not ended keep the guard.
    inner_calls: Vec<Weak<Enclosing>>,
}

impl Scope {
    pub(crate) fn new(guard: Arc<dyn HeldLocks>) -> Self {
        Self { frame: Some(Frame { guard, task: None, inner_calls: Vec::new() }) }
    }

    /// Runs one poll of the work, or all of a blocking work.
    pub(crate) fn enter<T>(&mut self, step: impl FnOnce() -> T) -> T {
        let _entered = Entered::new(self);
        step()
    }
}

impl Drop for Scope {
    fn drop(&mut self) {
        if let Some(frame) = &self.frame
            && !frame.inner_calls.is_empty()
        {
            frame.warn_of_remaining_work();
        }
    }
}

/// Takes the frame back, also after a panic.
struct Entered<'a>(&'a mut Scope);

impl<'a> Entered<'a> {
    fn new(scope: &'a mut Scope) -> Self {
        if let Some(frame) = &mut scope.frame {
            frame.task = task::try_id();
        }
        // This fails only in a thread that is ending, which starts no inner call either.
        let _ = ENTERED.try_with(|frames| frames.borrow_mut().extend(scope.frame.take()));
        Self(scope)
    }
}

impl Drop for Entered<'_> {
    fn drop(&mut self) {
        if self.0.frame.is_none() {
            self.0.frame = ENTERED.try_with(|frames| frames.borrow_mut().pop()).ok().flatten();
        }
    }
}

impl Frame {
    fn add_inner_call(&mut self, call: &Arc<Enclosing>) {
        // A leader may make inner calls for years.
        if self.inner_calls.len() == self.inner_calls.capacity() {
            self.inner_calls.retain(|call| call.strong_count() > 0);
            self.inner_calls.reserve(self.inner_calls.len());
        }
        self.inner_calls.push(Arc::downgrade(call));
    }

    /// Nothing else shows why a lock stays held after its call has ended. A lost lock has its own
    /// warning.
    fn warn_of_remaining_work(&self) {
        let locks = self.guard.held_locks();
        let Some(inner) = self.inner_calls.iter().find_map(Weak::upgrade) else { return };
        if !locks.iter().all(LockGuard::is_valid) {
            return;
        }

        // The outer work may have panicked. A subscriber's panic would then abort the process.
        let _ = catch_unwind(AssertUnwindSafe(|| {
            tracing::warn!(
                key = %locks[0].key(), inner_key = %inner.inner_key(),
                "inner work outlasts its outer call, and keeps the outer lock until it ends"
            );
        }));
    }
}

/// Calls `visit` with the frames of the task that is being polled, the outermost first. `None` if
/// that task runs under no lock.
///
/// `visit` must wake nothing, since a waker may poll other work on this thread.
fn with_own_frames<T>(visit: impl FnOnce(&mut [Frame]) -> T) -> Option<T> {
    let visit_own = |entered: &RefCell<Vec<Frame>>| {
        let mut frames = entered.borrow_mut();
        let own = frames.iter().rev().take_while(|frame| frame.task == task::try_id()).count();
        let first = frames.len() - own;
        (own > 0).then(|| visit(&mut frames[first..]))
    };
    ENTERED.try_with(visit_own).ok().flatten()
}

/// The key of the outermost lock that the polled work runs under, that the client of `epoch` holds,
/// and that `matches`.
pub(super) fn enclosing_key(epoch: &Epoch, matches: impl Fn(&LockGuard) -> bool) -> Option<Key> {
    with_own_frames(|frames| {
        let callers = frames.iter().map(|frame| &frame.guard);
        let guards = callers
            .flat_map(|caller| caller.held_locks()[0].enclosing_guards().iter().chain([caller]));
        let mut locks = guards.flat_map(|guard| guard.held_locks());
        let lock = locks.find(|lock| lock.epoch().is_of_same_client(epoch) && matches(lock))?;
        Some(lock.key().clone())
    })?
}

/// Makes the new guard of an inner call keep the guards of the work that is being polled.
pub(super) fn keep_enclosing_locks(locks: &[LockGuard]) {
    with_own_frames(|frames| {
        let callers = frames.iter().map(|frame| &frame.guard);
        let enclosing = Arc::new(Enclosing::new(locks[0].key().clone(), callers));
        frames.iter_mut().for_each(|frame| frame.add_inner_call(&enclosing));
        locks.iter().for_each(|lock| lock.enclose_in(&enclosing));
    });
}
