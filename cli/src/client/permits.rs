//! Finds the permits of a semaphore that are in use. The total number of permits is not stored on the nodes.

use redquorum::{QueryError, Redlock};

use super::lock_view::{Expiry, LockView, State};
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
    /// Slots whose key exists on some node, but for which no majority shows whether they are held or free.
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
            State::Free if !self.unknown.is_empty() || self.error.is_some() => State::Unknown,
            state => state,
        }
    }

    /// Whether no permit is known to be in use.
    pub fn is_empty(&self) -> bool {
        self.held.is_empty()
    }

    /// The number of waiters for the semaphore. Every slot reports that same number, so this is a maximum and not a
    /// sum.
    pub fn waiting(&self) -> u32 {
        self.held.iter().map(|permit| permit.lock.waiting()).max().unwrap_or_default()
    }

    pub fn in_use(&self) -> String {
        format!("{} in use", count(self.held.len(), "permit"))
    }

    pub fn summary(&self) -> String {
        match self.waiting() {
            0 => format!("{}, none waiting", self.in_use()),
            waiting => format!("{}, {waiting} waiting", self.in_use()),
        }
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
            holder: lock.value().map(str::to_owned),
            details: lock.details(),
            remaining_ms: lock.remaining().and_then(Expiry::millis),
        };
        self.held.iter().map(value).collect()
    }
}

/// The warning about a name that is held both as a plain lock and as a semaphore.
pub fn namesake_warning(name: &str) -> String {
    format!(
        "warning: \"{name}\" is in use both as a lock and as a semaphore, and these do not exclude each other: give all runs \
         --permits, or none"
    )
}
