//! The injected bugs. Each makes a client ignore one thing that its judge has said.

use redquorum::protocol::lock::verdict::UnsafeSetup;

use super::world::Violation::{self, EntryLeft, JobRepeated, NoRecovery, TokenFalls, TwoHolders};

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
    IgnoresRivalEntries,
    IgnoresEvictedGrant,
    IgnoresLedgersAge,
    ReadsNoCountBehindGrants,
    ReadsNoBirthBehindWrites,
    EndsLedgerWithEviction,
    CountsGrantBehindProbe,
    TrustsDurableCache,
    IgnoresPolicyWithoutLimit,
    IgnoresCountWithoutScript,
    TrustsOutdatedCount,
    KeepsNoTokens,
    ReleaseLeavesEntry,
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
    (Bug::IgnoresRivalEntries, TwoHolders),
    (Bug::IgnoresEvictedGrant, TwoHolders),
    (Bug::IgnoresLedgersAge, TwoHolders),
    (Bug::ReadsNoCountBehindGrants, TwoHolders),
    (Bug::ReadsNoBirthBehindWrites, TwoHolders),
    (Bug::EndsLedgerWithEviction, TwoHolders),
    (Bug::CountsGrantBehindProbe, TwoHolders),
    (Bug::TrustsDurableCache, TwoHolders),
    (Bug::IgnoresPolicyWithoutLimit, TwoHolders),
    (Bug::IgnoresCountWithoutScript, TwoHolders),
    (Bug::TrustsOutdatedCount, TwoHolders),
    (Bug::KeepsNoTokens, TokenFalls),
    (Bug::ReleaseLeavesEntry, EntryLeft),
];

impl Bug {
    /// The bug that ignores this refusal. A new refusal needs one.
    pub fn ignoring(refusal: UnsafeSetup) -> Self {
        match refusal {
            UnsafeSetup::Replicas { .. } => Self::AcceptsReplicas,
            UnsafeSetup::TooManyReplicas { .. } => Self::AcceptsLargeSentinelGroup,
            UnsafeSetup::HiddenReplicas { .. } => Self::AcceptsHiddenReplicas,
            UnsafeSetup::ReplicaLeft => Self::AcceptsLeftReplica,
            UnsafeSetup::NoMarker => Self::AcceptsForbiddenMarker,
            UnsafeSetup::NoTime => Self::AcceptsForbiddenTime,
            UnsafeSetup::SeveralServers { .. } => Self::AcceptsSeveralServers,
        }
    }
}
