//! Broken on purpose: one assumption or rule at a time, at the boundary between the protocol and its world.
//!
//! A checker that cannot fail proves nothing. Each injected bug falsifies what the protocol is told, or leaves undone what
//! it asks for; nothing inside the protocol knows of injected bugs. Each names the invariant whose checker must notice.

use super::invariants::Invariant;

/// One assumption or rule to break.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Bug {
    QuorumLessOne,
    StepSkipped,
    DriftBeyondBound,
    ServerClockSteps,
    MemoryLossUnguarded,
    RestartDelayTooShort,
    OlderStateUnnoticed,
    ReplicaIsRestart,
    CopyUnnoticed,
    FlushUnheard,
    EligibilityNeverExpires,
    StandstillUnnoticed,
    WallClock,
    ClockSleeps,
    ValidityFromReplies,
    ValidAfterRelease,
    ValidityUnchecked,
    OwnerReused,
    HealsAfterRelease,
    UndoOnlyGrants,
    CleanupForgottenAtDoor,
    DenialSettles,
    OrderNotKept,
    BlindDelete,
    UnknownCounts,
    AbsentCounts,
    HealedCounts,
    HealedVotes,
    ExpiredRevived,
    HealsExpired,
    ExtensionShortens,
    LivesAreSet,
    AsksForLess,
    HealsUnconfirmed,
    ExtendsAfterRelease,
    ExtensionFromReplies,
    AsksTwice,
    WaitsForAll,
    CleanupsNeverEnd,
    CleanupsEndEarly,
    CleanupsEndInSilence,
    ForgottenTooSoon,
    KeysOutliveTtl,
    SuspectForEver,
    FullNodeWaits,
    WakeUpIsGrant,
    VoteIsGrant,
    HeadKeepsItsOwner,
    LeavesWithoutRelease,
    HandsOverToReleased,
    ReleasesWithoutHandOver,
    UndoWithoutHandOver,
    AsksBeforeDeleting,
    HandOverForgotten,
    OwnQueueForgotten,
    StaleWakeUpIgnored,
    ListensAfterRelease,
    WakeUpsUnheard,
    NeverWokenNorPolling,
    HeadGivesUpItsVote,
    HeadsNeverGiveWay,
    ClientsClockOrders,
    PlaceNotGivenBack,
    EverybodyPolls,
    NeverReturns,
    QueuesAreNotLeft,
    WaitsOn,
    LeadersNeverPoll,
    OverdueLeadersStay,
    NobodyIsMoved,
    RanksAreKept,
    TurnsAreKept,
    UnreachedIsRefused,
    GoesOnAfterTheEnd,
    NoRaise,
    CandidateAlwaysTaken,
    TokenOfAllNodes,
    CandidateUncapped,
    AnyNumberCounts,
    CappedByEachNode,
    CountersLost,
    ClocksApart,
    CounterLeftBehind,
}

/// Every injected bug, with its name on the command line and what it breaks.
pub const ALL: &[(Bug, &str, &str)] = &[
    (Bug::QuorumLessOne, "quorum-less-one", "an acquire succeeds at Q − 1 grants"),
    (
        Bug::StepSkipped,
        "step-skipped",
        "some clients know the old nodes only and others the new ones, and none knows both",
    ),
    (Bug::DriftBeyondBound, "drift-beyond-bound", "node clocks run 2 to 10 % fast"),
    (Bug::ServerClockSteps, "server-clock-steps", "node clocks jump ahead"),
    (Bug::MemoryLossUnguarded, "memory-loss-unguarded", "a node without memory votes at once"),
    (
        Bug::RestartDelayTooShort,
        "guard-too-short",
        "the restart delay is for a shorter TTL than the longest in use",
    ),
    (
        Bug::OlderStateUnnoticed,
        "older-state-unnoticed",
        "a durable node with an older state is taken for the one it was",
    ),
    (Bug::ReplicaIsRestart, "replica-is-restart", "another server in a node's place is taken for a restart"),
    (
        Bug::CopyUnnoticed,
        "copy-unnoticed",
        "new clients take a promoted replica for a server that they have used before",
    ),
    (Bug::FlushUnheard, "flush-unheard", "clients do not hear that the nodes forgot"),
    (Bug::EligibilityNeverExpires, "standing-goes-on", "what a look showed holds for ever"),
    (
        Bug::StandstillUnnoticed,
        "standstill-unnoticed",
        "clients that stood still, and their clock with them, do not notice",
    ),
    (Bug::WallClock, "wall-clock", "clients read the wall clock, which steps back"),
    (Bug::ClockSleeps, "clock-sleeps", "clients read a clock that stands still while they do"),
    (Bug::ValidityFromReplies, "validity-from-replies", "validity counts from after the replies"),
    (Bug::ValidAfterRelease, "valid-after-release", "the holder acts on until the release is answered"),
    (Bug::ValidityUnchecked, "validity-unchecked", "validity is not checked again after the last reply"),
    (Bug::OwnerReused, "owner-reused", "the next attempt uses the owner that was undone"),
    (Bug::HealsAfterRelease, "heals-after-release", "a straggling \"absent\" is healed after the release"),
    (Bug::UndoOnlyGrants, "undo-only-grants", "undo and release go only to nodes that said yes"),
    (Bug::CleanupForgottenAtDoor, "debt-forgotten-at-door", "a release that could not be sent is forgotten"),
    (Bug::DenialSettles, "denial-settles", "\"not yours\" on another connection settles a debt"),
    (Bug::OrderNotKept, "order-not-kept", "a connection delivers out of order"),
    (Bug::BlindDelete, "blind-delete", "a release deletes whatever is there"),
    (Bug::UnknownCounts, "unknown-counts", "an unknown outcome counts as a grant"),
    (Bug::AbsentCounts, "absent-counts", "an extension counts nodes that lost the key"),
    (Bug::HealedCounts, "healed-counts", "an extension sets missing keys and counts them"),
    (
        Bug::HealedVotes,
        "healed-votes",
        "an extension counts a node that forgot the lock and got it back, whatever else the node forgot",
    ),
    (Bug::ExpiredRevived, "expired-revived", "an extension revives an expired lease"),
    (Bug::HealsExpired, "heals-expired", "a straggling \"absent\" is healed after the end of validity"),
    (Bug::ExtensionShortens, "extension-shortens", "an extension may end earlier than before"),
    (Bug::LivesAreSet, "lives-are-set", "nodes set the life that is asked for, though more may be left"),
    (
        Bug::AsksForLess,
        "asks-for-less",
        "an extension asks for less than what is left, of nodes that set what is asked for",
    ),
    (Bug::HealsUnconfirmed, "heals-unconfirmed", "an extension heals before a quorum has confirmed it"),
    (Bug::ExtendsAfterRelease, "extends-after-release", "a released lease is extended once more"),
    (
        Bug::ExtensionFromReplies,
        "extension-from-replies",
        "an extension's validity counts from after its replies",
    ),
    (Bug::AsksTwice, "asks-twice", "every send is made twice"),
    (Bug::WaitsForAll, "waits-for-all", "an acquire waits for all nodes"),
    (Bug::CleanupsNeverEnd, "debts-never-end", "debts are kept for ever"),
    (Bug::CleanupsEndEarly, "debts-end-early", "debts end before the key must be gone"),
    (
        Bug::CleanupsEndInSilence,
        "debts-end-in-silence",
        "a debt for an unanswered set counts from the release, not from the node's answer",
    ),
    (
        Bug::ForgottenTooSoon,
        "forgotten-too-soon",
        "a node is taken to have forgotten a connection as soon as there is another one",
    ),
    (Bug::KeysOutliveTtl, "keys-outlive-ttl", "nodes keep keys beyond their TTL"),
    (Bug::SuspectForEver, "suspect-for-ever", "a node that was suspect once is never used again"),
    (
        Bug::FullNodeWaits,
        "full-node-waits",
        "a full node turns releases away, and their debts wait as if it were down",
    ),
    (Bug::WakeUpIsGrant, "wake-up-is-grant", "a woken waiter holds the lock without a claim of all nodes"),
    (Bug::VoteIsGrant, "vote-is-grant", "the vote of the queue's node counts as its grant"),
    (
        Bug::HeadKeepsItsOwner,
        "head-keeps-its-owner",
        "after a failed claim the undone owner waits in the queue again",
    ),
    (Bug::LeavesWithoutRelease, "leaves-without-release", "a waiter leaves the queue without a word"),
    (Bug::HandsOverToReleased, "hands-over-to-released", "a node hands over to an owner released before"),
    (Bug::ReleasesWithoutHandOver, "releases-without-hand-over", "releases delete, whoever waits"),
    (
        Bug::UndoWithoutHandOver,
        "undo-without-hand-over",
        "the undo of a failed attempt deletes, whoever waits",
    ),
    (
        Bug::AsksBeforeDeleting,
        "asks-before-deleting",
        "a release asks whether a client waits, and then deletes the key",
    ),
    (Bug::HandOverForgotten, "hand-over-forgotten", "nothing follows on a release that found a waiter"),
    (
        Bug::OwnQueueForgotten,
        "own-queue-forgotten",
        "a release does not hand over in the queue that its lock came from",
    ),
    (Bug::StaleWakeUpIgnored, "stale-wake-up-ignored", "a wake-up for an unknown owner is ignored"),
    (
        Bug::ListensAfterRelease,
        "listens-after-release",
        "a waiter that stands aside still hears wake-ups of the owner it released",
    ),
    (Bug::WakeUpsUnheard, "wake-ups-unheard", "clients do not listen for wake-ups"),
    (Bug::NeverWokenNorPolling, "never-woken-nor-looking", "nobody is woken, and nobody looks"),
    (Bug::HeadGivesUpItsVote, "head-gives-up-its-vote", "a head gives its vote back after each failed claim"),
    (Bug::HeadsNeverGiveWay, "heads-never-give-way", "two heads keep the votes of two nodes for ever"),
    (Bug::ClientsClockOrders, "clients-clock-orders", "the queue is ordered by the clients' clocks"),
    (
        Bug::PlaceNotGivenBack,
        "place-not-given-back",
        "waiters do not give their place back to a node that lost it",
    ),
    (Bug::EverybodyPolls, "everybody-looks", "every waiter of a client looks for itself"),
    (Bug::NeverReturns, "never-returns", "a waiter that left a node for its silence does not try it again"),
    (Bug::QueuesAreNotLeft, "lines-are-not-left", "a node keeps those in the queue who leave"),
    (Bug::WaitsOn, "waits-on", "a waiter does not leave at the end of its wait"),
    (
        Bug::LeadersNeverPoll,
        "leaders-never-look",
        "of a client's waiters the one that looks for all never looks",
    ),
    (Bug::OverdueLeadersStay, "overdue-leaders-stay", "nobody looks in place of a leader that is not polled"),
    (Bug::NobodyIsMoved, "nobody-is-moved", "waiters are not told that a better node takes work again"),
    (Bug::RanksAreKept, "ranks-are-kept", "a waiter does not learn that other nodes rank best now"),
    (
        Bug::TurnsAreKept,
        "turns-are-kept",
        "a waiter that waits for its turn to enter a queue is not told of it",
    ),
    (
        Bug::UnreachedIsRefused,
        "unreached-is-refused",
        "a queue that could not be reached once is never tried again",
    ),
    (Bug::GoesOnAfterTheEnd, "goes-on-after-the-end", "an acquire asks again although no token is left"),
    (Bug::NoRaise, "no-raise", "tokens are handed out without a quorum that stands at them"),
    (
        Bug::CandidateAlwaysTaken,
        "candidate-always-taken",
        "a fenced set takes its candidate for a number, although the counter is higher",
    ),
    (
        Bug::TokenOfAllNodes,
        "token-of-all-nodes",
        "nodes grant a fenced claim and stand at a token wherever the lock is",
    ),
    (Bug::CandidateUncapped, "candidate-uncapped", "a client's clock advances counters as far as it likes"),
    (Bug::AnyNumberCounts, "any-number-counts", "one node's number is taken, whatever it is"),
    (
        Bug::CappedByEachNode,
        "capped-by-each-node",
        "each node holds a client's clock back by its own, which may be an hour behind",
    ),
    (Bug::CountersLost, "counters-lost", "nodes lose counters and vote on"),
    (
        Bug::ClocksApart,
        "clocks-apart",
        "clients' clocks differ by more than the guard when counters are lost",
    ),
    (Bug::CounterLeftBehind, "counter-left-behind", "extending and healing leave the counter behind"),
];

impl Bug {
    /// The injected bug of this name.
    pub fn named(name: &str) -> Option<Self> {
        ALL.iter().find(|(_, known, _)| *known == name).map(|(bug, _, _)| *bug)
    }

    pub fn name(self) -> &'static str {
        ALL[self as usize].1
    }

    /// The invariant whose checker must find it.
    pub fn invariant(self) -> Invariant {
        match self {
            Self::QuorumLessOne
            | Self::StepSkipped
            | Self::DriftBeyondBound
            | Self::ServerClockSteps
            | Self::MemoryLossUnguarded
            | Self::RestartDelayTooShort
            | Self::OlderStateUnnoticed
            | Self::ReplicaIsRestart
            | Self::CopyUnnoticed
            | Self::FlushUnheard
            | Self::EligibilityNeverExpires
            | Self::StandstillUnnoticed
            | Self::WallClock
            | Self::ClockSleeps
            | Self::AsksForLess => Invariant::MutualExclusion,
            Self::ValidityFromReplies => Invariant::ValidityIsCovered,
            Self::ValidAfterRelease => Invariant::SilentBeforeRelease,
            Self::ValidityUnchecked => Invariant::MinimumValidity,
            Self::OwnerReused | Self::HealsAfterRelease => Invariant::OwnerIsRetired,
            Self::UndoOnlyGrants | Self::CleanupForgottenAtDoor => Invariant::ReleaseReachesEveryWrite,
            Self::DenialSettles | Self::OrderNotKept | Self::ForgottenTooSoon => Invariant::SettledStaysClear,
            Self::BlindDelete => Invariant::OthersAreUntouched,
            Self::UnknownCounts => Invariant::OnlyGrantsCount,
            Self::AbsentCounts | Self::HealedCounts => Invariant::StillHeldByQuorum,
            Self::HealedVotes => Invariant::ForgottenVotesEnd,
            Self::ExpiredRevived => Invariant::ExpiredIsNotExtended,
            Self::HealsExpired => Invariant::HealsOnlyWhileValid,
            Self::ExtensionShortens => Invariant::ExtensionNeverShortens,
            Self::LivesAreSet => Invariant::LivesOnlyGrow,
            Self::HealsUnconfirmed => Invariant::HealsAfterQuorum,
            Self::ExtendsAfterRelease => Invariant::NothingFollowsRelease,
            Self::ExtensionFromReplies => Invariant::ValidityIsCovered,
            Self::AsksTwice => Invariant::AskedOnce,
            Self::WaitsForAll => Invariant::DecidedAtOnce,
            Self::CleanupsNeverEnd => Invariant::CleanupsAreBounded,
            Self::CleanupsEndEarly | Self::CleanupsEndInSilence => Invariant::CleanupsOutlastTheirKey,
            Self::KeysOutliveTtl => Invariant::NoLeftovers,
            Self::SuspectForEver
            | Self::FullNodeWaits
            | Self::NeverWokenNorPolling
            | Self::HeadsNeverGiveWay => Invariant::Progress,
            Self::WakeUpIsGrant => Invariant::MutualExclusion,
            Self::VoteIsGrant => Invariant::OnlyGrantsCount,
            Self::HeadKeepsItsOwner => Invariant::OwnerIsRetired,
            Self::LeavesWithoutRelease => Invariant::ReleaseReachesEveryWrite,
            Self::HandsOverToReleased => Invariant::HandedOnlyToTheQueue,
            Self::ReleasesWithoutHandOver
            | Self::UndoWithoutHandOver
            | Self::AsksBeforeDeleting
            | Self::HandOverForgotten => Invariant::ReleaseHandsOver,
            Self::OwnQueueForgotten => Invariant::OwnQueueIsServed,
            Self::StaleWakeUpIgnored | Self::ListensAfterRelease => Invariant::StaleWakeUpIsAnswered,
            Self::WakeUpsUnheard => Invariant::VotesAreUsed,
            Self::HeadGivesUpItsVote | Self::ClientsClockOrders => Invariant::FirstComeFirstServed,
            Self::PlaceNotGivenBack => Invariant::PlaceIsKept,
            Self::EverybodyPolls => Invariant::OnePollsForAll,
            Self::NeverReturns => Invariant::StandsAtTheBestNode,
            Self::QueuesAreNotLeft => Invariant::NoLeftoversInQueue,
            Self::WaitsOn => Invariant::WaitEndsInTime,
            Self::LeadersNeverPoll | Self::OverdueLeadersStay => Invariant::Progress,
            Self::NobodyIsMoved | Self::RanksAreKept => Invariant::StandsAtTheBestNode,
            Self::TurnsAreKept => Invariant::TurnComes,
            Self::UnreachedIsRefused => Invariant::ContentionQueues,
            Self::GoesOnAfterTheEnd => Invariant::AsksNoMore,
            Self::NoRaise
            | Self::CandidateAlwaysTaken
            | Self::CappedByEachNode
            | Self::CountersLost
            | Self::ClocksApart => Invariant::TokensRise,
            Self::CandidateUncapped | Self::AnyNumberCounts => Invariant::TokensAreBounded,
            Self::TokenOfAllNodes | Self::CounterLeftBehind => Invariant::TokenStandsAtQuorum,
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

/// The table and the enumeration are in the same order.
#[test]
fn every_bug_is_listed() {
    for (place, (bug, name, _)) in ALL.iter().enumerate() {
        assert_eq!(*bug as usize, place, "{name}");
        assert_eq!(Bug::named(name), Some(*bug));
    }
}
