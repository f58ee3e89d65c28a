//! What one client knows beside its nodes, as it is, but for what its nodes are worth.

use std::time::Duration;

use crate::protocol::quorum::NodeId;
use crate::protocol::restart::Standing;
use crate::protocol::time::Instant;

#[path = "../../src/registry/contended_keys.rs"]
mod contended_keys;
#[path = "../../src/registry/debts.rs"]
mod debts;
#[path = "../../src/registry/mailbox.rs"]
mod mailbox;
#[path = "../../src/registry/wakeups.rs"]
mod wakeups;

pub(crate) use contended_keys::ContendedKeys;
pub(crate) use debts::{Debts, Notice};
pub(crate) use mailbox::Mailbox;
pub(crate) use wakeups::Wakeups;

/// All nodes count.
#[derive(Debug)]
pub(crate) struct NodeTable;

impl NodeTable {
    pub(crate) fn standing(&self, _: NodeId, _: Instant) -> Standing {
        Standing::COUNTS
    }

    pub(crate) fn note_round_trip(&self, _: NodeId, _: Duration) {}
}
