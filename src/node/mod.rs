//! One server each: the admission of calls, and the two kinds of task that serve them.
//!
//! A `Node` admits a call or refuses it at once, and says on which connection it will go. Behind it one task per node owns
//! every admitted call until it is answered. So a dropped future changes nothing on the wire. The task is either the Redis
//! one (`redis`) or the in-memory one (`memory`); nothing above can tell them apart.
//!
//! An answer goes to the caller's `Mailbox`. The answer to a release is also compared with the cleanup that travels with it.
//! What is not settled goes to the janitor, so no caller has to stay alive.

#[cfg(feature = "runtime")]
mod address;
#[cfg(feature = "runtime")]
mod handle;
#[cfg(feature = "testing")]
pub(crate) mod memory;
#[cfg(feature = "runtime")]
pub(crate) mod redis;
pub mod store;
#[cfg(feature = "runtime")]
pub(crate) mod url;

#[cfg(feature = "runtime")]
pub(crate) use address::Address;
#[cfg(feature = "runtime")]
pub(crate) use handle::{Call, Inbox, Limits, Node, Outgoing, State, node};
#[cfg(fuzzing)]
pub use redis::fuzz;
