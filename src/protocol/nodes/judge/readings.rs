//! What was read behind one write, and what the judge demands because of it.

use crate::protocol::nodes::ledger::EvictionReadings;
use crate::protocol::nodes::replicas::Replicas;
use crate::protocol::nodes::restart::{Evidence, MarkerSeen, Role};

/// The results of a [`Readback`](crate::protocol::nodes::ledger::Readback), each if it was asked
/// for.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Readings {
    pub evictions: EvictionReadings,
    pub marker: Option<MarkerSeen>,
    pub replication: Option<Replication>,
}

/// A reading of `INFO replication`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Replication {
    pub role: Option<Role>,
    pub replicas: Replicas,
}

/// What the driver must do about [`Readings`], before it counts their write's replies.
#[must_use]
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Demand {
    /// It must count a doubt, which suspends the node's vote until the next probe.
    pub doubts: bool,
    /// It must end the connection, and count no reply. See
    /// [`Departure::Deserted`](super::Departure::Deserted).
    pub leaves: bool,
    /// Why the node's vote has been postponed, for the log.
    pub cause: Option<Evidence>,
}
