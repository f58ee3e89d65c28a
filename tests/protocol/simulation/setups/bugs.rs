//! The injected bugs. Each makes a client ignore one thing that the protocol has said.

use redquorum::protocol::lock::verdict::UnsafeSetup;

use super::world::Violation;

macro_rules! bugs {
    ($($name:ident => $violation:ident,)+) => {
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Bug { $($name,)+ }

        /// Each bug, and what it must lead to.
        pub const ALL: &[(Bug, Violation)] = &[$((Bug::$name, Violation::$violation),)+];
    };
}

bugs! {
    AcceptsReplicas => TwoHolders,
    AcceptsLargeSentinelGroup => TwoHolders,
    AcceptsHiddenReplicas => TwoHolders,
    AcceptsLeftReplica => TwoHolders,
    AcceptsForbiddenMarker => TwoHolders,
    AcceptsForbiddenTime => TwoHolders,
    AcceptsSeveralServers => TwoHolders,
    StaysWithDesertedPrimary => TwoHolders,
    ReadsNoReplicasBehindWrites => TwoHolders,
    ForgetsLongLocks => TwoHolders,
    AcceptsVolatileRecords => JobRepeated,
    GrantsDuringAddressCheck => TwoHolders,
    ChecksAddressOnlyOnce => NoRecovery,
    NeverLeavesRefusedServer => NoRecovery,
    IgnoresRivalEntries => TwoHolders,
    IgnoresEvictedGrant => TwoHolders,
    IgnoresLedgersAge => TwoHolders,
    ReadsNoCountBehindGrants => TwoHolders,
    IgnoresLostLedger => TwoHolders,
    TrustsHiddenCount => TwoHolders,
    EndsLedgerWithEviction => TwoHolders,
    CountsGrantBehindProbe => TwoHolders,
    TrustsDurableCache => TwoHolders,
    IgnoresPolicyWithoutLimit => TwoHolders,
    IgnoresCountWithoutScript => TwoHolders,
    TrustsOutdatedCount => TwoHolders,
    KeepsNoTokens => TokenFalls,
    ReleaseLeavesEntry => EntryLeft,
    ProbeNeverExpires => UnsafeGrant,
    ReplicaVotes => UnsafeGrant,
    AlternatingServersVote => UnsafeGrant,
    NewRulesForgetEvidence => TwoHolders,
    AssumesConfirmSupport => WrongAdvice,
    TrustsIoThreads => TwoHolders,
    IgnoresRefusedCounter => TwoHolders,
    TrustsHiddenPolicy => TwoHolders,
    AwaitsForbiddenScript => NoRecovery,
    IgnoresWaitersKey => UnsafeGrant,
    InspectionIgnoresLedger => WrongInspection,
    NoWriteBack => JobRepeated,
    FailedWriteIsFinal => JobRepeated,
    ReadsAreForgotten => JobRepeated,
    OwnAttemptIsForgotten => JobRepeated,
    ForgetsByReadWithoutLock => JobRepeated,
    LostRunWritesNothing => JobRepeated,
    WritesBackAfterAnyRestart => DeletedRecordReturned,
    RemembersDeletedRecord => DeletedRecordReturned,
}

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
