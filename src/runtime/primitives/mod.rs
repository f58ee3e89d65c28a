//! Acquires that are composed of several leases. They carry out what [`protocol::primitives`](crate::protocol::primitives)
//! decides. Dropping one of them at any `await` drops its drivers and waiters, which undo everything.

pub(crate) mod multi;
pub(crate) mod rw_lock;
pub(crate) mod slots;

use std::sync::Arc;

use super::acquire::acquire;
use super::attempt::{NotAcquired, Request};
use super::driver::Driver;
use super::shared::{Counted, Shared};
use crate::protocol::acquire::Wait;
use crate::protocol::lease::Failure;
use crate::protocol::time::Instant;

/// A held lease that has no guard yet.
pub(crate) type Member = (Driver, Counted);

/// Why an acquire failed, and the index of the request that did.
pub(crate) type Refusal = (usize, NotAcquired);

/// One attempt, whatever the request's wait.
async fn try_once(shared: &Arc<Shared>, request: &Request) -> Result<Member, NotAcquired> {
    acquire(shared, &Request { wait: Wait::No, ..request.clone() }, shared.clock.now()).await
}

impl NotAcquired {
    fn is_contention(&self) -> bool {
        matches!(self, Self::Failed(end) if end.last.failure == Failure::Contended)
    }

    /// Whether waiting does not help.
    fn is_final(&self) -> bool {
        !matches!(self, Self::Failed(end) if !end.last.is_final())
    }

    /// The same as a timeout, if the request had a wait and that is over.
    fn after_wait(mut self, wait: Wait, started: Instant, now: Instant) -> Self {
        let timed_out = wait != Wait::No && now >= wait.deadline(started) && !self.is_final();
        if let (Self::Failed(end), true) = (&mut self, timed_out) {
            end.waited = Some(now.since(started));
        }
        self
    }
}
