//! Resuming a lock that another process held.
//!
//! A resume that fails may still have extended some keys. Whoever resumes the lock next does not know their TTL, and may
//! stop retrying a failed release before they expire.

use std::sync::Arc;

use super::driver::Driver;
use crate::config::KeepAlive;
use crate::protocol::lock::fencing::{Carry, Fence};
use crate::protocol::lock::lease::{Event, Failure, Lease, Options, Params, Resumed};
use crate::protocol::lock::message::{Key, Owner};
use crate::protocol::lock::round::Round;
use crate::runtime::epoch::{Counted, Epoch};

/// A validated request to resume a lock.
pub(crate) struct Request {
    pub(crate) key: Key,
    pub(crate) owner: Owner,
    pub(crate) params: Params,
    pub(crate) keeping: KeepAlive,
    pub(crate) carry: Option<Carry>,
    /// The transferred state; `None` if the `LockParts` are from another machine and not portable.
    pub(crate) resumed: Option<Resumed>,
}

pub(crate) enum NotResumed {
    /// The client is closing.
    Closed,
    RuntimeEnded,
    /// The transferred `LockParts` cannot prove that the lock was held continuously.
    Unknowable,
    /// Its validity ended before it was resumed.
    Expired,
    /// Too few nodes replied. Nothing was released, so the lock is unchanged.
    Unconfirmed(Round),
    /// Too few nodes still hold its key. The remaining keys are released.
    Lost(Round),
}

/// Extends the key on all nodes that still have this owner, and returns the held lease.
///
/// # Cancellation safety
///
/// Dropping the future drops the driver, which releases the lock.
pub(crate) async fn resume(epoch: &Arc<Epoch>, request: Request) -> Result<Driver, NotResumed> {
    let counted = Counted::new(epoch.clone());
    if epoch.closing.is_cancelled() {
        return Err(NotResumed::Closed);
    }
    if epoch.has_ended() {
        return Err(NotResumed::RuntimeEnded);
    }
    let Request { key, owner, params, keeping, carry, resumed } = request;
    let resumed = resumed.ok_or(NotResumed::Unknowable)?;
    let queues = epoch.ranks(&key).map(|ranks| epoch.queues(&ranks));
    let now = epoch.clock.now();
    if now >= resumed.before {
        return Err(NotResumed::Expired);
    }
    let fence = carry.map(Fence::Carry);
    let contended = epoch.waiter_hints.is_contended(&key);
    let options = Options { max_hold: keeping.max_hold, queues, contended, fence, ..Options::default() };
    let lease = Lease::resume(params.adapted(epoch.slowest()), key, owner, resumed, options, now);
    let mut driver = Driver::start(lease, epoch.clone(), counted, None);
    match driver.event().await {
        Event::Failed(Failure::Unavailable) => {
            let round = driver.round();
            driver.transfer();
            Err(NotResumed::Unconfirmed(round))
        }
        // Dropping the driver releases the remaining keys.
        Event::Failed(Failure::Contended) => Err(NotResumed::Lost(driver.round())),
        Event::Failed(Failure::Exhausted { .. }) => Err(NotResumed::Expired),
        // A lease that is being resumed has no other events.
        _ => Ok(driver),
    }
}
