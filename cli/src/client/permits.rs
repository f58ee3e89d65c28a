//! Finds the permits of a semaphore that are in use. The total number of permits is not stored on
//! the nodes.

use redquorum::{QueryError, Redlock};

use super::lock_view::{Expiry, LockView, State};
use super::waiters::Waiters;
use crate::exit::Failure;
use crate::output::format::count;
use crate::output::json;
use crate::output::table::{Table, plain};

/// One permit that is, or may be, in use.
#[derive(Clone, Debug)]
pub struct Permit {
    pub slot: usize,
    /// The name of the slot's lock.
    pub name: String,
    pub lock: LockView,
}

/// The slots of a semaphore that are not free. Empty if the name is not used as a semaphore.
#[derive(Clone, Debug)]
pub struct Permits {
    pub held: Vec<Permit>,
    /// Slots whose key exists on some node, but for which no majority shows whether they are held
    /// or free.
    pub unknown: Vec<Permit>,
    /// Why the permits could not be read, if so.
    pub error: Option<QueryError>,
}

impl Permits {
    pub async fn fetch(redlock: &Redlock, name: &str) -> Result<Self, Failure> {
        let (slots, error) = match redlock.inspect_permits(name).await {
            Ok(slots) => (slots, None),
            Err(QueryError::Invalid(error)) => return Err(Failure::usage(error.to_string())),
            Err(error) => (Vec::new(), Some(error)),
        };
        let nodes = redlock.nodes();
        let permits = slots.into_iter().map(|(slot, lock)| Permit {
            slot,
            name: format!("{name}:slot:{slot}"),
            lock: LockView::new(lock, &nodes),
        });
        let (held, unknown) = permits
            .filter(|permit| permit.lock.votes() > 0 && permit.lock.state() != State::Free)
            .partition(|permit| permit.lock.state() == State::Held);
        Ok(Self { held, unknown, error })
    }

    /// The combined state of these permits and the plain lock of the same name.
    pub fn state_with(&self, lock: &LockView) -> State {
        match lock.state() {
            _ if !self.is_empty() => State::Held,
            State::Free if self.may_be_more() => State::Unknown,
            state => state,
        }
    }

    /// Whether no permit is known to be in use.
    pub fn is_empty(&self) -> bool {
        self.held.is_empty()
    }

    /// The number of waiters for the semaphore. Every slot reports that same number, so this is a
    /// maximum and not a sum.
    pub fn waiters(&self) -> Waiters {
        let reports = || self.held.iter().map(|permit| permit.lock.waiters());
        Waiters {
            seen: reports().map(|waiters| waiters.seen).max().unwrap_or_default(),
            // This also holds if no permit is in use, since the queue was then not read.
            may_be_more: reports().all(|waiters| waiters.may_be_more),
        }
    }

    /// Whether permits may be in use beyond those that are known to be.
    pub fn may_be_more(&self) -> bool {
        !self.unknown.is_empty() || self.error.is_some()
    }

    pub fn in_use(&self) -> String {
        match self.held.len() {
            0 if self.may_be_more() => "permits not known".to_owned(),
            held if self.may_be_more() => format!("at least {} in use", count(held, "permit")),
            held => format!("{} in use", count(held, "permit")),
        }
    }

    pub fn summary(&self) -> String {
        // The queue is read only through a permit that is in use.
        if self.is_empty() && !self.may_be_more() {
            return self.in_use();
        }
        format!("{}, {}", self.in_use(), self.waiters())
    }

    pub fn table(&self) -> Table {
        let mut table = Table::new(&["permit", "remaining", "holder"]);
        for Permit { name, lock, .. } in &self.held {
            let remaining = lock.remaining().map_or("-".to_owned(), Expiry::describe);
            table.row([name.clone(), remaining, lock.who().unwrap_or_default()].map(plain));
        }
        table
    }

    pub fn values(&self) -> Vec<json::Permit> {
        let value = |Permit { slot, name, lock }: &Permit| json::Permit {
            slot: *slot,
            key: name.clone(),
            holder: lock.shown_value().map(str::to_owned),
            details: lock.details(),
            remaining_ms: lock.remaining().and_then(Expiry::millis),
        };
        self.held.iter().map(value).collect()
    }
}

/// The warning about a name that is held both as a plain lock and as a semaphore.
pub fn namesake_warning(name: &str) -> String {
    format!(
        "warning: \"{name}\" is in use both as a lock and as a semaphore, and these do not \
         exclude each other: give all runs --permits, or none"
    )
}
