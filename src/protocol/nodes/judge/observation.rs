//! What one probe has found, in the protocol's terms and before any judgement.

use std::time::Duration;

use super::Persistence;
use crate::protocol::nodes::replicas::Replicas;
use crate::protocol::nodes::restart::Reading;

/// The input of [`Judge::handle_probe`](super::Judge::handle_probe).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Observation {
    /// The judge sets [`Run::durable`](crate::protocol::nodes::restart::Run) from `persistence`.
    pub reading: Reading,
    pub persistence: Persistence,
    /// Whether this is the first probe of its connection, which reads everything.
    pub is_first: bool,
    /// How many doubts the driver had counted when it sent the probe, which checks only those.
    pub doubts: u64,
    /// Whether the server has agreed to report a change of the marker; `None` if it was not asked.
    pub is_tracked: Option<bool>,
    pub replicas: Replicas,
    pub is_cluster_node: bool,
    pub forbidden: Forbidden,
    /// How long ago this server process passed the check of this address, by its own record.
    pub pass_age: Option<Duration>,
}

/// The commands of a probe that the server has refused to this user.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Forbidden {
    pub info: bool,
    pub time: bool,
    pub marker_write: bool,
}

/// A periodic probe of a server that lists no replicas and forbids nothing.
impl From<Reading> for Observation {
    fn from(reading: Reading) -> Self {
        Self {
            reading,
            persistence: Persistence::default(),
            is_first: false,
            doubts: 0,
            is_tracked: None,
            replicas: Replicas::default(),
            is_cluster_node: false,
            forbidden: Forbidden::default(),
            pass_age: None,
        }
    }
}
