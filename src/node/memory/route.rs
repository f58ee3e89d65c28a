//! One client's way to an in-memory server.

use std::time::Duration;

use crate::node::store::Store;
use crate::protocol::lock::Instant;
use crate::protocol::lock::message::{Holder, Operation, Reply};
use crate::protocol::nodes::ledger;
use crate::sync::Mutex;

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

/// The run under which an in-memory server keeps its ledger, since a restart wipes that anyway.
pub(super) const ONLY_RUN: u64 = 0;

/// Is told each operation that the server has executed, and who has its key afterwards.
pub(crate) type Observer = Box<dyn Fn(&Operation, Option<Holder>) + Send + Sync>;

#[derive(Default)]
pub(crate) struct Route {
    pub(crate) conditions: Mutex<Conditions>,
    /// The mutex keeps the public types that contain a route `UnwindSafe`.
    pub(crate) observer: Mutex<Option<Observer>>,
}

#[derive(Clone, Copy, Default)]
pub(crate) struct Conditions {
    /// The time that a message takes, in each direction.
    pub(crate) distance: Duration,
    pub(crate) link: Link,
}

impl Route {
    /// Executes an operation that has come over this route. `ends_valid_lock` is as in
    /// [`ledger::Call`].
    pub(super) fn execute(
        &self,
        store: &mut Store,
        operation: &Operation,
        ends_valid_lock: bool,
        now: Instant,
    ) -> Reply {
        let mut reply = store.execute(operation, now);
        if store.birth(ONLY_RUN, now).is_some() {
            let recorded = store.record(ONLY_RUN, operation, ledger::token_retention(None), now);
            if let Some(removed) = recorded.removed {
                reply = ledger::weigh_removal(operation, reply, removed, ends_valid_lock);
            }
            reply = ledger::weigh(operation, reply, &recorded.findings);
        }
        if let Some(observer) = &*self.observer.lock() {
            observer(operation, store.holder(operation.key(), now));
        }
        reply
    }
}
