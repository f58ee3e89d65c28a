//! The injected bugs. Each makes a client ignore one thing that its judge has said.

use redquorum::protocol::lock::verdict::Refusal;

use super::world::Violation::{self, JobRepeated, NoRecovery, TwoHolders};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Bug {
    AcceptsReplicas,
    AcceptsLargeSentinelGroup,
    AcceptsHiddenReplicas,
    AcceptsLeftReplica,
    AcceptsForbiddenMarker,
    AcceptsForbiddenTime,
    AcceptsSeveralServers,
    StaysWithDesertedPrimary,
    ReadsNoReplicasBehindWrites,
    ForgetsLongLocks,
    AcceptsVolatileRecords,
    GrantsDuringAddressCheck,
    ChecksAddressOnlyOnce,
    NeverLeavesRefusedServer,
}

/// Each bug, and what it must lead to.
pub const ALL: &[(Bug, Violation)] = &[
    (Bug::AcceptsReplicas, TwoHolders),
    (Bug::AcceptsLargeSentinelGroup, TwoHolders),
    (Bug::AcceptsHiddenReplicas, TwoHolders),
    (Bug::AcceptsLeftReplica, TwoHolders),
    (Bug::AcceptsForbiddenMarker, TwoHolders),
    (Bug::AcceptsForbiddenTime, TwoHolders),
    (Bug::AcceptsSeveralServers, TwoHolders),
    (Bug::StaysWithDesertedPrimary, TwoHolders),
    (Bug::ReadsNoReplicasBehindWrites, TwoHolders),
    (Bug::ForgetsLongLocks, TwoHolders),
    (Bug::AcceptsVolatileRecords, JobRepeated),
    (Bug::GrantsDuringAddressCheck, TwoHolders),
    (Bug::ChecksAddressOnlyOnce, NoRecovery),
    (Bug::NeverLeavesRefusedServer, NoRecovery),
];

impl Bug {
    /// The bug that ignores this refusal. A new refusal needs one.
    pub fn ignoring(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Replicas { .. } => Self::AcceptsReplicas,
            Refusal::TooManyReplicas { .. } => Self::AcceptsLargeSentinelGroup,
            Refusal::HiddenReplicas { .. } => Self::AcceptsHiddenReplicas,
            Refusal::ReplicaLeft => Self::AcceptsLeftReplica,
            Refusal::NoMarker => Self::AcceptsForbiddenMarker,
            Refusal::NoTime => Self::AcceptsForbiddenTime,
            Refusal::SeveralServers { .. } => Self::AcceptsSeveralServers,
        }
    }
}
