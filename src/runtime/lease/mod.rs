//! Drives the leases of [`protocol::lock`](crate::protocol::lock). A [`driver`] carries one lease's
//! calls and replies. Once the lease is held, its guard has the driver through a [`handle`], with
//! or without [`renewal`].
//!
//! This folder knows a lease from its first call to its release. It must not know how a request
//! waits or tries again.

pub(crate) mod cause;
pub(crate) mod driver;
pub(crate) mod gate;
pub(crate) mod handle;
pub(crate) mod release;
pub(crate) mod renewal;
pub(crate) mod resume;
