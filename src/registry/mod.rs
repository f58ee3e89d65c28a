//! State that a client's node tasks and callers share.
//!
//! | Type | Content |
//! | --- | --- |
//! | [`NodeTable`] | Each node's server info and vote eligibility |
//! | [`WaiterHints`] | The keys that have or may have waiters, and the nodes that their queues avoid |
//! | [`AttemptCounts`] | The number of direct attempts in flight for each key |
//! | [`Backlog`] | The attempts in flight, and the requests that wait to make one |
//! | [`Wakeups`] | The client's waiters, and the routing of wake-ups to them |
//! | [`CleanupChannel`] | Unsettled releases on their way to the janitor |
//! | [`ListsInUse`] | The node lists that other clients use |
//! | [`Standbys`] | The periods of jobs for which the client has a standby |
//! | [`Mailbox`] | The replies for one caller |
//!
//! These types add synchronization to the state machines of [`protocol`](crate::protocol), which
//! make the decisions.

mod attempts;
mod backlog;
mod cleanups;
mod lists_in_use;
mod mailbox;
mod node_table;
mod standbys;
mod waiter_hints;
mod wakeups;

pub(crate) use attempts::{Attempt, AttemptCounts};
pub(crate) use backlog::Backlog;
pub(crate) use cleanups::{CleanupChannel, Notice};
pub(crate) use lists_in_use::ListsInUse;
pub(crate) use mailbox::{Answers, Mailbox};
pub(crate) use node_table::{GroupInfo, NodeTable, Remembered, Replica, ServerInfo};
pub use node_table::{Scripts, can_evict};
pub(crate) use standbys::{Duty, Standbys};
pub(crate) use waiter_hints::WaiterHints;
pub(crate) use wakeups::{Listening, Wakeups};

#[cfg(test)]
mod tests;
#[cfg(test)]
pub(crate) mod warnings;
