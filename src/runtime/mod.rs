//! The runtime: tasks and futures that carry messages and timers between the protocol and the
//! nodes. It must not know the public API. Each folder imports only from those below it:
//!
//! | Folder | Job |
//! | --- | --- |
//! | [`tasks`] | Starts an epoch and its background tasks |
//! | [`request`] | Drives a request until it has its leases |
//! | [`lease`] | Drives a lease, from its first call to its release |
//! | [`query`] | Sends the calls that belong to no lease |
//! | [`epoch`] | Has what all of those share |
//! | [`executor`] | Has the thread or runtime on which the tasks run |

pub(crate) mod epoch;
pub(crate) mod executor;
pub(crate) mod lease;
pub(crate) mod query;
pub(crate) mod request;
pub(crate) mod tasks;
