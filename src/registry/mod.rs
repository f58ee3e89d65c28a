//! What one client knows beside its nodes: shared by all of them, and by all who call them.
//!
//! | part | what it knows |
//! | --- | --- |
//! | [`NodeTable`] | the nodes together: which of them are one server, and what their grants are worth |
//! | [`ContendedKeys`] | which keys were contended of late |
//! | [`Wakeups`] | who waits, and to whom a wake-up goes |
//! | [`CleanupChannel`] | the way of open outcomes to the task that settles them |
//! | [`ListsInUse`] | which lists of nodes other clients use |
//! | [`Mailbox`] | the answers to one caller |
//!
//! Nothing here decides. The decisions about waiting are in [`wait_queue`](crate::protocol::wait_queue); here they are
//! behind a lock.

mod cleanups;
mod contended_keys;
mod lists_in_use;
mod mailbox;
mod node_table;
mod wakeups;

pub(crate) use cleanups::{CleanupChannel, Notice};
pub(crate) use contended_keys::ContendedKeys;
pub(crate) use lists_in_use::ListsInUse;
pub(crate) use mailbox::{Mailbox, News};
pub(crate) use node_table::{NodeTable, Remembered, ScriptUse, ServerInfo};
pub(crate) use wakeups::{Listening, Seat, Wakeups};

#[cfg(test)]
mod tests;
#[cfg(test)]
pub(crate) mod warnings;
