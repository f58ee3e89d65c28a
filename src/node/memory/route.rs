//! One client's way to an in-memory server.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use crate::node::store::Store;
use crate::protocol::lock::Instant;
use crate::protocol::lock::message::{Holder, Operation, Reply};

/// What a route does with its messages. Not part of the stable API.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Link {
    /// It delivers them.
    #[default]
    Open,
    /// It resets and refuses connections.
    Reset,
    /// It holds them back, and loses them when their connection ends.
    Silent,
}

/// Is told each operation that the server has executed, and who has its key afterwards.
type Observer = Box<dyn Fn(&Operation, Option<Holder>) + Send + Sync>;

#[derive(Default)]
pub(crate) struct Route {
    conditions: Mutex<Conditions>,
    /// The mutex keeps the public types that contain a route `UnwindSafe`.
    observer: Mutex<Option<Observer>>,
}

#[derive(Clone, Copy, Default)]
pub(crate) struct Conditions {
    /// The time that a message takes, in each direction.
    pub(crate) distance: Duration,
    pub(crate) link: Link,
}

impl Route {
    pub(crate) fn conditions(&self) -> MutexGuard<'_, Conditions> {
        self.conditions.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn observer(&self) -> MutexGuard<'_, Option<Observer>> {
        self.observer.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Executes an operation that has come over this route.
    pub(super) fn execute(&self, store: &mut Store, operation: &Operation, now: Instant) -> Reply {
        let reply = store.execute(operation, now);
        if let Some(observer) = &*self.observer() {
            observer(operation, store.holder(operation.key(), now));
        }
        reply
    }
}
