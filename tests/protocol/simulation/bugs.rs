//! Broken on purpose: one assumption or rule at a time, at the boundary between the protocol and its world.
//!
//! A checker that cannot fail proves nothing. Each injected bug falsifies what the protocol is told, or leaves undone what
//! it asks for; nothing inside the protocol knows of injected bugs. Each names the invariant whose checker must notice.

use super::invariants::Invariant;
use super::primitives::Primitive;

macro_rules! bugs {
    ($(#[doc = $what:literal] $name:ident => $invariant:ident,)+) => {
        /// One assumption or rule to break.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Bug { $(#[doc = $what] $name,)+ }

        /// Every bug, with its name in `REDQUORUM_BROKEN` and its description.
        pub const ALL: &[(Bug, &str, &str)] = &[$((Bug::$name, stringify!($name), $what.trim_ascii()),)+];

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
    /// A node without memory votes at once.
    MemoryLossUnguarded => MutualExclusion,
    /// The restart delay is for a shorter TTL than the longest in use.
    RestartDelayTooShort => MutualExclusion,
    /// A durable node with an older state is taken for the one it was.
    OlderStateUnnoticed => MutualExclusion,
    /// Another server in a node's place is taken for a restart.
    ReplicaIsRestart => MutualExclusion,
    /// New clients take a promoted replica for a server that they have used before.
    CopyUnnoticed => MutualExclusion,
    /// Clients do not hear that the nodes forgot.
    FlushUnheard => MutualExclusion,
    /// What a probe showed holds for ever.
    EligibilityNeverExpires => MutualExclusion,
    /// Clients that stood still, and their clock with them, do not notice.
    StandstillUnnoticed => MutualExclusion,
    /// Clients read the wall clock, which steps back.
    WallClock => MutualExclusion,
    /// Clients read a clock that stands still while they do.
    ClockSleeps => MutualExclusion,
    /// Validity counts from after the replies.
    ValidityFromReplies => ValidityIsCovered,
    /// The holder acts on until the release is answered.
    ValidAfterRelease => SilentBeforeRelease,
    /// Validity is not checked again after the last reply.
    ValidityUnchecked => MinimumValidity,
    /// The next attempt uses the owner that was undone.
    OwnerReused => OwnerIsRetired,
    /// A straggling "absent" is healed after the release.
    HealsAfterRelease => OwnerIsRetired,
    /// Undo and release go only to nodes that said yes.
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
    /// An extension counts a node that forgot the lock and got it back, whatever else the node forgot.
    HealedVotes => ForgottenVotesEnd,
    /// An extension revives an expired lease.
    ExpiredRevived => ExpiredIsNotExtended,
    /// A straggling "absent" is healed after the end of validity.
    HealsExpired => HealsOnlyWhileValid,
    /// An extension may end earlier than before.
    ExtensionShortens => ExtensionNeverShortens,
    /// Nodes set the life that is asked for, though more may be left.
    LivesAreSet => LivesOnlyGrow,
    /// An extension asks for less than what is left, of nodes that set what is asked for.
    AsksForLess => MutualExclusion,
    /// An extension heals before a quorum has confirmed it.
    HealsUnconfirmed => HealsAfterQuorum,
    /// A released lease is extended once more.
    ExtendsAfterRelease => NothingFollowsRelease,
    /// An extension's validity counts from after its replies.
    ExtensionFromReplies => ValidityIsCovered,
    /// Every send is made twice.
    AsksTwice => AskedOnce,
    /// An acquire waits for all nodes.
    WaitsForAll => DecidedAtOnce,
    /// Cleanups are kept for ever.
    CleanupsNeverEnd => CleanupsAreBounded,
    /// Cleanups end before the key must be gone.
    CleanupsEndEarly => CleanupsOutlastTheirKey,
    /// A cleanup for an unanswered set counts from the release, not from the node's answer.
    CleanupsEndInSilence => CleanupsOutlastTheirKey,
    /// A node is taken to have forgotten a connection as soon as there is another one.
    ForgottenTooSoon => SettledStaysClear,
    /// Nodes keep keys beyond their TTL.
    KeysOutliveTtl => NoLeftovers,
    /// A node that was suspect once is never used again.
    SuspectForEver => Progress,
    /// A full node turns releases away, and their cleanups wait as if it were down.
    FullNodeWaits => Progress,
    /// A woken waiter holds the lock without a claim of all nodes.
    WakeUpIsGrant => MutualExclusion,
    /// The vote of the queue's node counts as its grant.
    VoteIsGrant => OnlyGrantsCount,
    /// After a failed claim the undone owner waits in the queue again.
    HeadKeepsItsOwner => OwnerIsRetired,
    /// A waiter leaves the queue without a word.
    LeavesWithoutRelease => ReleaseReachesEveryWrite,
    /// A node hands over to an owner released before.
    HandsOverToReleased => HandedOnlyToTheQueue,
    /// Releases delete, whoever waits.
    ReleasesWithoutHandOver => ReleaseHandsOver,
    /// The undo of a failed attempt deletes, whoever waits.
    UndoWithoutHandOver => ReleaseHandsOver,
    /// A release asks whether a client waits, and then deletes the key.
    AsksBeforeDeleting => ReleaseHandsOver,
    /// Nothing follows on a release that found a waiter.
    HandOverForgotten => ReleaseHandsOver,
    /// A release does not hand over in the queue that its lock came from.
    OwnQueueForgotten => OwnQueueIsServed,
    /// A wake-up for an unknown owner is ignored.
    StaleWakeUpIgnored => StaleWakeUpIsAnswered,
    /// A waiter that stands aside still hears wake-ups of the owner it released.
    ListensAfterRelease => StaleWakeUpIsAnswered,
    /// Clients do not listen for wake-ups.
    WakeUpsUnheard => VotesAreUsed,
    /// Nobody is woken, and nobody polls.
    NeverWokenNorPolling => Progress,
    /// A head gives its vote back after each failed claim.
    HeadGivesUpItsVote => FirstComeFirstServed,
    /// Two heads keep the votes of two nodes for ever.
    HeadsNeverGiveWay => Progress,
    /// The queue is ordered by the clients' clocks.
    ClientsClockOrders => FirstComeFirstServed,
    /// Waiters do not give their place back to a node that lost it.
    PlaceNotGivenBack => PlaceIsKept,
    /// Every waiter of a client polls for itself.
    EverybodyPolls => OnePollsForAll,
    /// A waiter that left a node for its silence does not try it again.
    NeverReturns => StandsAtTheBestNode,
    /// A node keeps those in the queue who leave.
    QueuesAreNotLeft => NoLeftoversInQueue,
    /// A waiter does not leave at the end of its wait.
    WaitsOn => WaitEndsInTime,
    /// Of a client's waiters the one that polls for all never polls.
    LeadersNeverPoll => Progress,
    /// Nobody polls in place of a leader that is not polled.
    OverdueLeadersStay => Progress,
    /// Waiters are not told that a better node takes work again.
    NobodyIsMoved => StandsAtTheBestNode,
    /// A waiter does not learn that other nodes rank best now.
    RanksAreKept => StandsAtTheBestNode,
    /// A waiter that waits for its turn to enter a queue is not told of it.
    TurnsAreKept => TurnComes,
    /// A queue that could not be reached once is never tried again.
    UnreachedIsRefused => ContentionQueues,
    /// An acquire asks again although no token is left.
    GoesOnAfterTheEnd => AsksNoMore,
    /// Tokens are handed out without a quorum that stands at them.
    NoRaise => TokensRise,
    /// A fenced set takes its candidate for a number, although the counter is higher.
    CandidateAlwaysTaken => TokensRise,
    /// Nodes grant a fenced claim and stand at a token wherever the lock is.
    TokenOfAllNodes => TokenStandsAtQuorum,
    /// A client's clock advances counters as far as it likes.
    CandidateUncapped => TokensAreBounded,
    /// One node's number is taken, whatever it is.
    AnyNumberCounts => TokensAreBounded,
    /// Each node holds a client's clock back by its own, which may be an hour behind.
    CappedByEachNode => TokensRise,
    /// Nodes lose counters and vote on.
    CountersLost => TokensRise,
    /// Clients' clocks differ by more than the guard when counters are lost.
    ClocksApart => TokensRise,
    /// Extending and healing leave the counter behind.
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
    /// A reader extends the shared key although it is no member.
    ReaderExtendsWithoutMembership => StillHeldByQuorum,
    /// A reader counts a node in its restart delay.
    ReaderCountsRestartedNode => OnlyGrantsCount,
    /// The cleanup of a reader is a compare-and-delete.
    ReaderCleanupIsExclusive => SettledStaysClear,
    /// A semaphore serves its newest waiter first.
    NewestWaiterFirst => OvertakenRarely,
    /// A released slot is offered to nobody, so waiters find it only by polling.
    SlotIsNotOffered => FreePermitIsTaken,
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
            Self::WaitsHoldingLaterKey => Primitive::Multi,
            Self::NewestWaiterFirst | Self::SlotIsNotOffered => Primitive::Semaphore(2),
            _ if self.name().starts_with("Reader") => Primitive::ReadWrite,
            _ => Primitive::Lock,
        }
    }

    /// Whether it shows only where waiters stand at worse nodes for some time.
    pub fn is_about_moving(self) -> bool {
        self.invariant() == Invariant::StandsAtTheBestNode
    }

    /// Whether it shows only under the faults that looks notice.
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
