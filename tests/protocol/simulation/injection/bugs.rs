//! The injected bugs. Each breaks one assumption or rule, at the boundary between the protocol and
//! its environment.
//!
//! A checker that cannot fail proves nothing. Each bug gives the protocol false input, or does not
//! carry out its commands; the protocol itself knows nothing of them. Each names the invariant that
//! must catch it.

use crate::groups::monitor;
use crate::simulation::checks::invariants::Invariant;
use crate::simulation::workload::primitives::Primitive;

macro_rules! bugs {
    ($($(#[doc = $what:literal])+ $name:ident => $invariant:ident,)+) => {
        /// One assumption or rule to break.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Bug { $($(#[doc = $what])+ $name,)+ }

        /// Every bug, with its name in `REDQUORUM_BROKEN` and its description.
        pub const ALL: &[(Bug, &str, &str)] =
            &[$((Bug::$name, stringify!($name), concat!($($what),+).trim_ascii()),)+];

        impl Bug {
            /// The invariant whose checker must find it.
            pub fn invariant(self) -> Invariant {
                match self { $(Self::$name => Invariant::$invariant,)+ }
            }
        }
    };
}

bugs! {
    /// An acquire succeeds at Q − 1 grants.
    QuorumLessOne => MutualExclusion,
    /// Some clients know the old nodes only and others the new ones, and none knows both.
    StepSkipped => MutualExclusion,
    /// Node clocks run 2 to 10 % fast.
    DriftBeyondBound => MutualExclusion,
    /// Node clocks jump ahead.
    ServerClockSteps => MutualExclusion,
    /// A node that lost its data votes at once.
    MemoryLossUnguarded => MutualExclusion,
    /// The restart delay is for a shorter TTL than the longest in use.
    RestartDelayTooShort => MutualExclusion,
    /// A durable node that was rolled back is treated as intact.
    OlderStateUnnoticed => MutualExclusion,
    /// A different server at a node's address is treated as a restart.
    ReplicaIsRestart => MutualExclusion,
    /// New clients take a promoted replica for a server that they have used before.
    CopyUnnoticed => MutualExclusion,
    /// Clients ignore the invalidation that a flush sends.
    FlushUnheard => MutualExclusion,
    /// Clients do not read the count of evictions behind a grant.
    OnlyProbesSeeEvictions => MutualExclusion,
    /// An extension leaves an evicted key away, although its entry is live.
    RenewalRestoresNothing => EvictionCostsNoLock,
    /// A grant that an entry refuses leaves the key free.
    RefusalRestoresNothing => EvictionCostsNoLock,
    /// The release of an evicted lock counts as a loss.
    ReleaseIgnoresEntry => EvictionCostsNoLock,
    /// A release that is sent again forgets that it has found its entry.
    ResendForgetsEntry => EvictionCostsNoLock,
    /// An extension restores a key that has no entry.
    RestoresWithoutEntry => StillHeldByQuorum,
    /// An extension restores its key over another value.
    RestoreOverwrites => OthersAreUntouched,
    /// A revocation leaves only a tombstone, which can be evicted.
    RevocationLeavesNoMark => RevokedIsNotExtended,
    /// Clients without invalidations do not read the marker behind a grant.
    OnlyProbesSeeFlushes => MutualExclusion,
    /// A waiter expects a refused node to complete its quorum.
    CountsOnRefusedNode => SleepsBesideRefusedNode,
    /// The result of a probe never expires.
    EligibilityNeverExpires => MutualExclusion,
    /// Clients do not notice that they were paused together with their clock.
    StandstillUnnoticed => MutualExclusion,
    /// Clients read the wall clock, which steps back.
    WallClock => MutualExclusion,
    /// Clients read a clock that stops while they are paused.
    ClockSleeps => MutualExclusion,
    /// Validity counts from after the replies.
    ValidityFromReplies => ValidityIsCovered,
    /// The holder keeps working until the reply to its release.
    ValidAfterRelease => SilentBeforeRelease,
    /// Validity is not checked again after the last reply.
    ValidityUnchecked => MinimumValidity,
    /// The next attempt uses the owner that was undone.
    OwnerReused => OwnerIsRetired,
    /// A late "absent" reply is healed after the release.
    HealsAfterRelease => OwnerIsRetired,
    /// A set of a refused batch is repeated after its owner's release.
    SetRepeatedAfterRelease => OwnerIsRetired,
    /// Undo and release go only to nodes that granted.
    UndoOnlyGrants => ReleaseReachesEveryWrite,
    /// A release that could not be sent is forgotten.
    CleanupForgottenAtDoor => ReleaseReachesEveryWrite,
    /// "not yours" on another connection settles a cleanup.
    DenialSettles => SettledStaysClear,
    /// A connection delivers out of order.
    OrderNotKept => SettledStaysClear,
    /// A release deletes whatever is there.
    BlindDelete => OthersAreUntouched,
    /// An unknown outcome counts as a grant.
    UnknownCounts => OnlyGrantsCount,
    /// An extension counts nodes that lost the key.
    AbsentCounts => StillHeldByQuorum,
    /// An extension sets missing keys and counts them.
    HealedCounts => StillHeldByQuorum,
    /// An extension counts a healed node during its restart delay.
    HealedVotes => ForgottenVotesEnd,
    /// An extension revives an expired lease.
    ExpiredRevived => ExpiredIsNotExtended,
    /// A late "absent" reply is healed after the validity has ended.
    HealsExpired => HealsOnlyWhileValid,
    /// A lock is extended beyond its `max_hold`.
    MaxHoldIgnored => HoldIsLimited,
    /// An extension may end earlier than before.
    ExtensionShortens => ExtensionNeverShortens,
    /// Nodes set the requested TTL, even if more is left.
    LivesAreSet => LivesOnlyGrow,
    /// An extension requests less than the remaining validity, from nodes that overwrite the TTL.
    AsksForLess => MutualExclusion,
    /// Nodes without scripts are sent only the remaining validity, which can arrive after a
    /// transfer.
    OverwritesWithRemainder => TransferKeepsKey,
    /// An extension heals before a quorum has replied to it.
    HealsAtOnce => HealsAfterQuorum,
    /// Every request attempts at once.
    AdmitsAll => AttemptsAreBounded,
    /// A cancelled request does not return its turn.
    CancelKeepsTurn => PassesAreUsed,
    /// Only a confirmed extension heals.
    HealsOnlyIfConfirmed => RenewedLockSurvives,
    /// The nodes that refused a lock are healed only by its first regular renewal.
    RaceWinnerHealsLate => RenewedLockSurvives,
    /// A lock that is lost before its deadline is released at once.
    LossReleasesKeys => ShownDeadlineHolds,
    /// A lost lock leaves no tombstone.
    NoTombstone => ShownDeadlineHolds,
    /// A tombstone is not written again after a waiter's key was in its way.
    RefusalIsFinal => ShownDeadlineHolds,
    /// A tombstone is not written again after a further loss of data.
    FurtherLossIgnored => ShownDeadlineHolds,
    /// A tombstone expires before the deadline that its guard has shown.
    TombstoneEndsEarly => ShownDeadlineHolds,
    /// A tombstone gets no entry in the ledger.
    TombstoneHasNoEntry => ShownDeadlineHolds,
    /// A lost lock writes its own value instead of a tombstone.
    TombstoneIsOwnKey => LostLockStaysLost,
    /// A tombstone replaces whatever is there.
    TombstoneOverwrites => OthersAreUntouched,
    /// A release leaves the tombstones.
    TombstoneIsNotCleared => TombstoneIsCleared,
    /// A tombstone's deletion is not repeated after a failure.
    FailedClearingIsForgotten => TombstoneIsCleared,
    /// A key that an operator has deleted counts as a loss of data.
    DeletionCountsAsLoss => DeletionIsFinal,
    /// A lost read lock joins the readers again only once.
    RejoinIsNotRenewed => ShownDeadlineHolds,
    /// A lost read lock joins the readers again for its whole validity.
    RejoinIsLong => TombstoneIsNoLongLock,
    /// A released lease is extended once more.
    ExtendsAfterRelease => NothingFollowsRelease,
    /// An extension's validity counts from after its replies.
    ExtensionFromReplies => ValidityIsCovered,
    /// Every send is made twice.
    AsksTwice => AskedOnce,
    /// An acquire waits for all nodes.
    WaitsForAll => DecidedAtOnce,
    /// Cleanups are kept forever.
    CleanupsNeverEnd => CleanupsAreBounded,
    /// Cleanups end before the key must be gone.
    CleanupsEndEarly => CleanupsOutlastTheirKey,
    /// A cleanup for an unanswered set counts from the release, not from the node's reply.
    CleanupsEndInSilence => CleanupsOutlastTheirKey,
    /// A node is assumed to have closed a connection as soon as a newer one exists.
    ForgottenTooSoon => SettledStaysClear,
    /// Nodes keep keys beyond their TTL.
    KeysOutliveTtl => NoLeftovers,
    /// A node that was suspect once is never used again.
    SuspectForEver => Progress,
    /// A node with a full backlog rejects releases, and their cleanups wait as if it were down.
    FullNodeWaits => Progress,
    /// A woken waiter holds the lock without a claim of all nodes.
    WakeUpIsGrant => MutualExclusion,
    /// The queue node's reservation counts as its grant.
    VoteIsGrant => OnlyGrantsCount,
    /// After a failed claim the undone owner waits in the queue again.
    HeadKeepsItsOwner => OwnerIsRetired,
    /// A waiter leaves the queue without sending a release.
    LeavesWithoutRelease => ReleaseReachesEveryWrite,
    /// A node hands over to an owner released before.
    HandsOverToReleased => HandedOnlyToTheQueue,
    /// Releases only delete the key, even if there are waiters.
    ReleasesWithoutHandOver => ReleaseHandsOver,
    /// The undo of a failed attempt only deletes the key, even if there are waiters.
    UndoWithoutHandOver => ReleaseHandsOver,
    /// A release checks for waiters before it deletes the key, instead of after.
    AsksBeforeDeleting => ReleaseHandsOver,
    /// No hand-over follows a release that found a waiter.
    HandOverForgotten => ReleaseHandsOver,
    /// A release does not hand over in the queue that its lock came from.
    OwnQueueForgotten => OwnQueueIsServed,
    /// A wake-up for an unknown owner is ignored.
    StaleWakeUpIgnored => StaleWakeUpIsAnswered,
    /// A waiter that backs off still listens for wake-ups of the owner that it released.
    ListensAfterRelease => StaleWakeUpIsAnswered,
    /// Clients do not listen for wake-ups.
    WakeUpsUnheard => ReservationsAreUsed,
    /// Nobody is woken, and nobody polls.
    NeverWokenNorPolling => Progress,
    /// The first waiter gives up its reservation after each failed claim.
    HeadGivesUpItsVote => FirstComeFirstServed,
    /// The first waiters of two nodes keep their reservations forever.
    HeadsNeverGiveWay => Progress,
    /// The queue is ordered by the clients' clocks.
    ClientsClockOrders => FirstComeFirstServed,
    /// Waiters do not restore their position on a node that dropped their entry.
    PlaceNotGivenBack => PlaceIsKept,
    /// Every waiter of a client polls for itself.
    EverybodyPolls => OnePollsForAll,
    /// A waiter that left an unresponsive node never tries it again.
    NeverReturns => QueuesAtTheBestNode,
    /// A node keeps the queue entries of waiters that leave.
    QueuesAreNotLeft => NoLeftoversInQueue,
    /// A waiter does not leave at the end of its wait.
    WaitsOn => WaitEndsInTime,
    /// The leader of a client's waiters never polls.
    LeadersNeverPoll => Progress,
    /// Nobody replaces a leader whose future is not polled.
    OverdueLeadersStay => Progress,
    /// Waiters are not told that a better node accepts calls again.
    NobodyIsMoved => QueuesAtTheBestNode,
    /// A waiter does not learn that other nodes rank best now.
    RanksAreKept => QueuesAtTheBestNode,
    /// A waiter that the pacer delayed is never told to enter the queue.
    TurnsAreKept => TurnComes,
    /// A queue that could not be reached once is never tried again.
    UnreachedIsRefused => ContentionQueues,
    /// An acquire retries although the fencing counters are exhausted.
    GoesOnAfterTheEnd => AsksNoMore,
    /// Tokens are issued before a quorum of counters has reached them.
    NoRaise => TokensRise,
    /// A fenced set returns its candidate as the token, although the counter is higher.
    CandidateAlwaysTaken => TokensRise,
    /// Nodes grant a fenced acquire and confirm its token, whoever holds the key.
    TokenOfAllNodes => TokenStandsAtQuorum,
    /// A client's clock may advance counters without limit.
    CandidateUncapped => TokensAreBounded,
    /// One node's counter is accepted, however implausible.
    AnyNumberCounts => TokensAreBounded,
    /// Each node caps the candidate by its own clock, which may be an hour behind.
    CappedByEachNode => TokensRise,
    /// Nodes lose their counters and keep voting.
    CountersLost => TokensRise,
    /// Clients' clocks differ by more than the restart delay when counters are lost.
    ClocksApart => TokensRise,
    /// Extending and healing do not raise the counter.
    CounterLeftBehind => TokenStandsAtQuorum,
    /// An attempt that lost its connections is not repeated.
    NoImmediateRetry => LostConnectionIsRetried,
    /// A client does not notice that many of its tasks are attempting one key.
    CrowdUnnoticed => CrowdQueues,
    /// A request fails before its undo is answered.
    UndoNotAwaited => FailureAwaitsUndo,
    /// An extension that is confirmed late takes back a reported loss.
    LossIsTakenBack => LossIsFinal,
    /// A client that closes releases a lock during its minimum hold.
    CloseReleasesMinimumHold => MutualExclusion,
    /// A revocation deletes the key.
    RevocationDeletesKey => OthersAreUntouched,
    /// A request for several keys keeps a later one while it waits.
    WaitsHoldingLaterKey => NoDeadlock,
    /// A reader sets the shared key's TTL to its own.
    ReaderShortensKey => OthersAreUntouched,
    /// A reader that leaves deletes the shared key.
    ReaderDeletesSharedKey => OthersAreUntouched,
    /// A reader extends the shared key although it is not among its readers.
    ReaderExtendsWithoutMembership => StillHeldByQuorum,
    /// A reader counts a node in its restart delay.
    ReaderCountsRestartedNode => OnlyGrantsCount,
    /// The cleanup of a reader is a compare-and-delete.
    ReaderCleanupIsExclusive => SettledStaysClear,
    /// A reader is admitted although a writer has the gate.
    ReaderIgnoresGate => GateRefusesReaders,
    /// A slot that a probe found free counts as acquired.
    FreeSlotIsGrant => MutualExclusion,
    /// A semaphore serves its newest waiter first.
    NewestWaiterFirst => OvertakenRarely,
    /// A released slot is offered to nobody, so waiters find it only by polling.
    SlotIsNotOffered => FreePermitIsTaken,
    /// A client passes on a late wake-up for a lock that it has transferred.
    TransferredOwnerIsRetired => TransferKeepsKey,
    /// A lock counts as portable although a write or a queue entry is outstanding.
    WritesInFlightIgnored => SettledStaysClear,
    /// A resume sets missing keys and counts them.
    ResumeSetsKeys => TransferIsContinuous,
    /// A revocation asks only one node.
    OneTombstoneSuffices => RevokedIsNotExtended,
    /// A repeated release is confirmed whatever the replies are.
    RepetitionAlwaysConfirms => ConfirmedReleaseReachedQuorum,
    /// A job goes on although another client has its lock.
    JobRunsWithoutLock => JobStartsOnlyIfDue,
    /// A primary votes although no replica acknowledges its writes.
    GroupIsNotConfirmed => MutualExclusion,
    /// A primary that lists no replicas needs no acknowledgement.
    GroupSizeTakenFromServer => MutualExclusion,
    /// One replica confirms the primary of five servers.
    GroupNeedsOneAck => MutualExclusion,
    /// A new primary waits only the restart delay, and not for its predecessor's confirmations to
    /// end.
    GroupDoesNotAwaitPredecessor => MutualExclusion,
    /// A new primary confirms extensions at once.
    GroupExtendsAtOnce => MutualExclusion,
    /// A job's record counts before any replica has it.
    JobIgnoresReplicas => JobStartsOnlyIfDue,
    /// A job's record counts at once although a replica is missing.
    JobIgnoresMissingReplica => JobStartsOnlyIfDue,
}

impl Bug {
    /// The injected bug of this name.
    pub fn named(name: &str) -> Option<Self> {
        ALL.iter().find(|(_, known, _)| *known == name).map(|(bug, _, _)| *bug)
    }

    pub fn name(self) -> &'static str {
        ALL[self as usize].1
    }

    /// The primitive whose histories show it.
    pub fn primitive(self) -> Primitive {
        match self {
            Self::WaitsHoldingLaterKey | Self::SetRepeatedAfterRelease => Primitive::Multi,
            Self::NewestWaiterFirst | Self::SlotIsNotOffered | Self::FreeSlotIsGrant => {
                Primitive::Semaphore(2)
            }
            Self::RejoinIsNotRenewed | Self::RejoinIsLong => Primitive::ReadWrite,
            _ if self.name().starts_with("Reader") => Primitive::ReadWrite,
            _ => Primitive::Lock,
        }
    }

    /// Whether it shows only if waiters stay on lower-ranked nodes for some time.
    pub fn is_about_moving(self) -> bool {
        self.invariant() == Invariant::QueuesAtTheBestNode
    }

    /// Whether it shows only under the faults that probes detect.
    pub fn is_about_probes(self) -> bool {
        matches!(
            self,
            Self::OlderStateUnnoticed
                | Self::ReplicaIsRestart
                | Self::CopyUnnoticed
                | Self::FlushUnheard
                | Self::EligibilityNeverExpires
                | Self::StandstillUnnoticed
        )
    }

    /// Whether it shows only on a server with a ledger.
    pub fn is_about_the_ledger(self) -> bool {
        self.invariant() == Invariant::EvictionCostsNoLock
            || matches!(
                self,
                Self::RestoresWithoutEntry | Self::RestoreOverwrites | Self::RevocationLeavesNoMark
            )
    }

    /// Whether it shows only beside rivals whose restart delay is too short.
    pub fn is_about_tombstones(self) -> bool {
        (Self::NoTombstone as usize..=Self::RejoinIsLong as usize).contains(&(self as usize))
    }

    pub fn is_about_a_minority(self) -> bool {
        matches!(
            self,
            Self::HealsOnlyIfConfirmed | Self::RaceWinnerHealsLate | Self::LossReleasesKeys
        )
    }

    pub fn is_about_overload(self) -> bool {
        matches!(self, Self::AdmitsAll | Self::CancelKeepsTurn)
    }

    pub fn is_about_transfers(self) -> bool {
        matches!(
            self,
            Self::TransferredOwnerIsRetired | Self::WritesInFlightIgnored | Self::ResumeSetsKeys
        )
    }

    pub fn is_about_groups(self) -> bool {
        self.in_confirmation().is_some()
            || matches!(self, Self::JobIgnoresReplicas | Self::JobIgnoresMissingReplica)
    }

    /// The same bug in the model checker for groups, which has the code that injects it.
    pub fn in_confirmation(self) -> Option<monitor::Bug> {
        Some(match self {
            Self::GroupIsNotConfirmed => monitor::Bug::NoConfirmation,
            Self::GroupSizeTakenFromServer => monitor::Bug::ConfirmTakenFromServer,
            Self::GroupNeedsOneAck => monitor::Bug::OneAckSuffices,
            Self::GroupDoesNotAwaitPredecessor => monitor::Bug::DelayWithoutConfirmationValidity,
            Self::GroupExtendsAtOnce => monitor::Bug::EarlyExtension,
            _ => return None,
        })
    }

    pub fn is_about_jobs(self) -> bool {
        self.invariant() == Invariant::JobStartsOnlyIfDue
    }

    /// Whether it shows only where locks are fenced.
    pub fn is_about_tokens(self) -> bool {
        let of_tokens = [
            Invariant::TokensRise,
            Invariant::TokensAreBounded,
            Invariant::TokenStandsAtQuorum,
            Invariant::AsksNoMore,
        ];
        of_tokens.contains(&self.invariant())
    }
}
