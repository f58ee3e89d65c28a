//! The primitives beside the plain lock. All share [`LockRequest`](crate::LockRequest) and build on its guard.

pub(crate) mod election;
pub(crate) mod history;
pub(crate) mod multi;
pub(crate) mod once;
pub(crate) mod rw_lock;
pub(crate) mod semaphore;
