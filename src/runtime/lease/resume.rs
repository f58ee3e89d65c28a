//! Resuming a lock that another process held.
//!
//! A resume that fails may still have extended some keys. Whoever resumes the lock next does not
//! know their TTL, and may stop retrying a failed release before they expire.

use std::sync::Arc;

use super::driver::Driver;
use crate::config::KeepAlive;
use crate::protocol::lock::fencing::{Carry, Fence};
use crate::protocol::lock::lease::{Lease, Options, Params, Resumed};
use crate::protocol::lock::message::{Key, Owner};
use crate::runtime::epoch::{Counted, Epoch};

/// A validated request to resume a lock.
pub(crate) struct Request {
    pub(crate) key: Key,
    pub(crate) owner: Owner,
    pub(crate) params: Params,
    pub(crate) keeping: KeepAlive,
    pub(crate) carry: Option<Carry>,
    pub(crate) resumed: Resumed,
}

/// Starts to extend the key on all nodes that still have this owner. The driver's first event is
/// the result, and dropping the driver releases the lock. Returns `None`, and sends nothing, if the
/// lock's validity has ended.
pub(crate) fn start(epoch: &Arc<Epoch>, counted: Counted, request: Request) -> Option<Box<Driver>> {
    let Request { key, owner, params, keeping, carry, resumed } = request;
    let queues = epoch.ranks(&key).map(|ranks| epoch.queues(&ranks));
    let now = epoch.clock.now();
    if now >= resumed.before {
        return None;
    }
    let fence = carry.map(Fence::Carry);
    let contended = epoch.waiter_hints.is_contended(&key);
    let options =
        Options { max_hold: keeping.max_hold, queues, contended, fence, ..Options::default() };
    let lease = Lease::resume(params.adapted(epoch.slowest()), key, owner, resumed, options, now);
    Some(Driver::start(lease, epoch.clone(), counted, None))
}
