//! What one client knows beside its nodes, as it is, but for what its nodes are worth.

use std::time::Duration;

use crate::protocol::lock::message::Operation;
use crate::protocol::lock::verdict::{UnsafeSetup, Verdict};
use crate::protocol::lock::{Instant, NodeId, RoundTrip};
use crate::protocol::nodes::restart::Eligibility;

#[path = "../../src/registry/cleanups.rs"]
mod cleanups;
#[path = "../../src/registry/mailbox.rs"]
mod mailbox;
#[path = "../../src/registry/waiter_hints.rs"]
mod waiter_hints;
#[path = "../../src/registry/wakeups.rs"]
mod wakeups;

pub(crate) use cleanups::{CleanupChannel, Notice};
pub(crate) use mailbox::Mailbox;
pub(crate) use waiter_hints::WaiterHints;
pub(crate) use wakeups::Wakeups;

/// All nodes count.
#[derive(Debug)]
pub(crate) struct NodeTable;

impl NodeTable {
    pub(crate) fn eligibility_for(&self, _: NodeId, _: &Operation, _: Instant) -> Eligibility {
        Eligibility::COUNTS
    }

    pub(crate) fn refusal(&self, _: NodeId) -> Option<UnsafeSetup> {
        None
    }

    pub(crate) fn last_verdict(&self, _: NodeId) -> Verdict {
        Eligibility::COUNTS.into()
    }

    pub(crate) fn note_round_trip(&self, _: NodeId, _: Duration) {}

    pub(crate) fn note_stall(&self, _: NodeId, _: Instant) {}

    pub(crate) fn quorum_round_trip(&self) -> Duration {
        Duration::ZERO
    }

    pub(crate) fn round_trip(&self, _: NodeId) -> RoundTrip {
        RoundTrip::default()
    }
}
