//! Coverage counters. A run of many seeds must see each of these events, or its success proves
//! nothing.

macro_rules! counters {
    ($($(#[doc = $what:literal])+ $name:ident,)+) => {
        /// One kind of event that must be covered.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Seen { $($(#[doc = $what])+ $name,)+ }

        /// All of them, with their descriptions.
        const ALL: &[(Seen, &str)] = &[$((Seen::$name, concat!($($what),+)),)+];
    };
}

pub(crate) use counters;

counters! {
    /// A lease was acquired.
    Granted,
    /// A lease was extended.
    Extended,
    /// A round was held up by another holder or a split vote.
    Contended,
    /// No contender had a quorum, and none was seen to have one.
    SplitVote,
    /// Too few nodes replied.
    Unavailable,
    /// Enough grants came, but less than the minimum validity was left.
    Exhausted,
    /// A lease was held while a node had not replied.
    HeldWithSilentNode,
    /// A grant came after the verdict.
    StragglingGrant,
    /// A set was executed, its reply lost, and its undo sent.
    LostReplyUndone,
    /// An owner was set on one node over two connections.
    SetOnTwoConnections,
    /// A request was executed after its connection had ended for the client.
    LateExecution,
    /// A set of a lease that was already over created a key.
    LateSetOfDeadOwner,
    /// A set was granted in a batch.
    BatchGranted,
    /// A batch set nothing, and one of its sets was repeated alone.
    BatchRefusedAndRepeated,
    /// A batch set nothing, and the lease of one of its sets had ended, so that set was not
    /// repeated.
    BatchRefusedAfterRelease,
    /// A server's error left open whether it had executed a batched set.
    BatchInDoubt,
    /// The ledger's script followed a batch.
    BatchRecorded,
    /// A release was sent again, after its entry had been removed.
    ReleaseResent,
    /// A connection ended before the reply to a batched set.
    BatchReplyLost,
    /// An acquire was abandoned before its verdict.
    AbandonedMidRound,
    /// An acquire or extension was abandoned with some nodes not yet asked.
    AbandonedMidFanOut,
    /// A client was paused with some nodes not yet asked.
    PausedMidFanOut,
    /// A client was paused while its lease expired.
    PausedBeyondValidity,
    /// A release was not answered yet when its caller went away.
    ReleaseAbandoned,
    /// An extension set the key again on a node that had lost it.
    HealedByExtension,
    /// An extension that was not confirmed set the key again.
    HealedUnconfirmed,
    /// A holder entered a node's queue to get its key back there.
    HolderQueued,
    /// A renewed lock was won against a rival, and only a minority failed.
    RaceWon,
    /// A request got its turn after a wait in the backlog.
    AdmittedFromBacklog,
    /// The same, while the oldest request had waited so long that the newest went first.
    AdmittedUnderOverload,
    /// A request failed because of its own client's load.
    FailedByOverload,
    /// All callers of a client gave up at once.
    MassCancellation,
    /// A waiter gave up, and a later one of its client took its place.
    PlaceInherited,
    /// A waiter gave up in its turn, and the newest waiter got that turn.
    TurnDonated,
    /// An extension restored an evicted key from the ledger.
    RestoredByHolder,
    /// A grant was refused for an entry in the ledger, and restored that holder's key.
    RestoredByRival,
    /// A valid lock was released while its key was evicted.
    EvictedLockReleased,
    /// A holder went on working after its lock was reported lost.
    WorkedAfterLoss,
    /// An extension's quorum came after the old deadline.
    ExtensionTooLate,
    /// An extension was not confirmed, and the old validity remained.
    ExtensionUnconfirmed,
    /// An extension found the quorum gone, since keys had been deleted.
    ExtensionLost,
    /// An extension asked for more than its TTL, since more was left.
    AskedForWhatIsLeft,
    /// An extension was replaced before its verdict.
    ExtensionReplaced,
    /// A node's reply to a release settled its cleanup at once.
    CleanupSettledByRelease,
    /// A cleanup was settled by the reply to a repeated release.
    CleanupSettledByRepetition,
    /// A cleanup was settled on another connection than that of its set.
    CleanupSettledElsewhere,
    /// "Not yours" on another connection left a cleanup open.
    CleanupKeptOpen,
    /// A cleanup was left to the TTL.
    CleanupEndedByTtl,
    /// A release was not sent, and its cleanup went to the cleanup queue.
    ReleaseNotSent,
    /// Nothing was sent: too many requests were waiting.
    RefusedByBacklog,
    /// Nothing was sent: the node was suspect.
    RefusedAsSuspect,
    /// Nothing was sent: there was no connection.
    RefusedAsDown,
    /// Q nodes confirmed a release.
    ReleaseConfirmed,
    /// A release found the key gone.
    ReleaseGone,
    /// A release found another holder on a quorum.
    ReleaseTakenOver,
    /// Too few nodes replied to a release.
    ReleaseUnconfirmed,
    /// A server refused before executing.
    ServerRefused,
    /// A server's error left open whether it had executed.
    ServerInDoubt,
    /// Another kind of client held the key.
    ForeignHolder,
    /// A node came back without its memory.
    MemoryLost,
    /// A node came back with its memory.
    Restarted,
    /// A node's grants did not count for a while.
    TooYoung,
    /// A grant did not count.
    Uncounted,
    /// An acquire failed by the restart delay alone.
    FailedByRestartDelay,
    /// A frozen node came back and read the waiting requests.
    ThawedWithBacklog,
    /// A node reported that it had closed a client's earlier connections.
    EarlierForgotten,
    /// Nobody listened at a node's address.
    NobodyListened,
    /// A connection ended with replies outstanding.
    ConnectionLost,
    /// A silent connection was closed by the client.
    ConnectionClosed,
    /// A client's wall clock stepped.
    WallClockStepped,
    /// A client's process was killed.
    Killed,
    /// A node was flushed while it ran.
    Flushed,
    /// A server has evicted a lock's key.
    Evicted,
    /// A client has learnt of an eviction from the reading behind a grant.
    EvictionSeenBehindGrant,
    /// All nodes were flushed at the same moment.
    FlushedTogether,
    /// A client received an invalidation of a node's marker.
    ToldOfLoss,
    /// A probe was sent before a command, since the last one was out of date.
    ProbedFirst,
    /// A reply waited for the readings of a later write.
    ReplyHeldBack,
    /// A request for a lock was not sent to a node that its client has refused.
    RefusedAsUnsafe,
    /// An attempt failed because only a refused node could have replaced a young one.
    FailedBesideRefusedNode,
    /// A node came back with an older state of itself.
    Restored,
    /// Another server took a node's place.
    Replaced,
    /// Clients knew different lists of nodes, one step of a change apart.
    NodesChanged,
    /// A client detected a pause of its clock.
    ClockPaused,
    /// An acquire waited in the queue.
    WaitedInQueue,
    /// An acquire waited in the queue at once, since the last release had found a waiter.
    HintedIntoQueue,
    /// A try gave up a key that it had won, and asked the queue.
    TryYielded,
    /// No queue could be used, and the waiter polled.
    NoQueue,
    /// A waiter waited for its turn to enter a queue.
    WaitedForTurn,
    /// A key was handed over.
    HandedOver,
    /// A release that checked for waiters found one.
    ReleaseAwaited,
    /// A hand-over was sent in place of an unbatched release.
    HandOverReplacedRelease,
    /// A poll found the key free, and reserved it for an earlier waiter.
    HandedOverByPoll,
    /// A waiter's claim was granted.
    HandOverClaimed,
    /// A node that had refused a claim granted its retry within the round.
    GrantedAfterAll,
    /// The undo of a failed attempt handed over.
    UndoHandedOver,
    /// A client that was dead was skipped.
    DeadClientSkipped,
    /// A client that hung was skipped.
    HungClientSkipped,
    /// A waiter was not polled for some time.
    Unpolled,
    /// A waiter was never polled again.
    Leaked,
    /// A reservation expired unclaimed.
    VoteRanOut,
    /// A wake-up was lost.
    WakeUpLost,
    /// A poll made up for a lost wake-up.
    LostWakeUpMadeUpFor,
    /// A wake-up came twice.
    WakeUpTwice,
    /// A waiter was told that it was woken, although it was not.
    WokenFalsely,
    /// A wake-up came for an owner without a listener, and was passed on by a release.
    StaleWakeUpAnswered,
    /// An owner that was already released entered the queue again, by a poll that was executed
    /// late.
    DeadOwnerInQueue,
    /// The first waiter kept its reservation after a failed claim.
    VoteKept,
    /// The first waiter left the key free, so that the holder could restore it.
    Yielded,
    /// A waiter stayed out of the queue, because its client lacked a quorum.
    StoodAside,
    /// A new owner took over the entry and the reservation, and no trace of the earlier one was
    /// left.
    TakenOver,
    /// A new owner took over on another connection, so that the earlier one was released as well.
    TakenOverElsewhere,
    /// The first waiter gave up its reservation, since a better-ranked node had replied.
    VoteGivenBack,
    /// The first waiter gave up its reservation after a failed claim.
    GaveWay,
    /// Two nodes kept a queue for one key at once.
    TwoQueues,
    /// A waiter moved to a better node.
    MovedToBetterNode,
    /// A waiter restored its position on a node that had dropped its entry.
    PlaceGivenBack,
    /// A newcomer got the lock while the key was reserved for a waiter.
    NewcomerWon,
    /// A wait ended.
    TimedOut,
    /// An acquire slept until the nodes' restart delays were over.
    GuardSleptOut,
    /// An acquire failed at once, since the restart delay outlasts its wait.
    GuardOutlastsWait,
    /// An acquire that may not wait made its one attempt and failed.
    AskedOnceInVain,
    /// A wait ended while its wake-up was in flight.
    WaitOverAtHandOver,
    /// A waiter was dropped.
    DroppedInQueue,
    /// A waiter was dropped while its wake-up was in flight.
    DroppedAtHandOver,
    /// A waiter was dropped during its claim.
    DroppedWhileClaiming,
    /// A waiter that polls was handed the key.
    PollerHandedTo,
    /// A client of another kind held the key at the queue's node.
    ForeignWaitedFor,
    /// A waiter polled its queue.
    Polled,
    /// Another of a client's waiters became its leader.
    LeadPassedOn,
    /// A fencing token was issued.
    TokenHandedOut,
    /// The nodes' counters differed, and had to be raised.
    RaiseNeeded,
    /// A raise failed, and the attempt was undone.
    RaiseFailed,
    /// A client's clock was too far ahead of the nodes' clocks, so its candidate was capped.
    CandidateCapped,
    /// A node's counter had an impossible value.
    CounterForged,
    /// A fenced set returned its candidate as the node's counter.
    CandidateTaken,
    /// A fenced set found a counter as high as its candidate, and a claim followed.
    CandidateTooLow,
    /// A fenced set was refused, and raised the counter all the same.
    RaisedByRefused,
    /// A healed node was given the counter.
    CounterHealed,
    /// An acquire found the fencing counters exhausted.
    TokensExhausted,
    /// A token rose although a node had lost its counters.
    TokenAfterLoss,
    /// An attempt that lacked connections was repeated at once.
    RetriedAtOnce,
    /// A release woke the next waiter of its own client.
    HandedOverWithinClient,
    /// A lease was released because its extension was confirmed after its loss had been reported.
    ExtendedAfterLoss,
    /// A client closed during a minimum hold.
    MinimumHold,
    /// A lock was revoked.
    Revoked,
    /// A request acquired several leases.
    SeveralKeysHeld,
    /// A request renewed an early key.
    EarlyKeyExtended,
    /// Two readers held a key together.
    TwoReaders,
    /// A reader was woken behind another one.
    ReadersWokenTogether,
    /// A semaphore's queue offered a slot.
    SlotOffered,
    /// A request without a queue probed a semaphore's slots.
    SlotsProbed,
    /// The loser of a split vote checked whether the winner is alive, or a waiter whether there is
    /// a holder.
    RivalsChecked,
    /// A waiter for a permit waited in a slot's own queue.
    WaitedInSlotQueue,
    /// An unconfirmed extension was repeated at once.
    ExtensionRetried,
    /// A release was confirmed by its repetition.
    ReleaseConfirmedByRepetition,
    /// A revoked holder deleted its tombstone.
    TombstoneCleared,
    /// A holder checked its lease before a transfer, to heal it.
    CheckedForTransfer,
    /// A node without scripts executed a giver's command while the next holder relied on the key.
    OverwrittenAfterTransfer,
    /// A holder removed its queue entry before a transfer.
    LeftQueueForTransfer,
    /// A lock ended at its `max_hold`.
    MaxHoldReached,
    /// A lock was checked, or its tombstones were written, after a node may have lost it.
    CheckedAfterLoss,
    /// A lost lock left a tombstone.
    TombstoneWritten,
    /// A lost read lock joined the readers again.
    ReaderRejoined,
    /// The write of a lost lock found its key taken.
    TombstoneMetKey,
    /// The deletion of a tombstone had to be repeated.
    ClearingRetried,
    /// An operator deleted the keys.
    Deleted,
    /// A portable lock was resumed.
    Resumed,
    /// A lock was resumed while a write or a queue entry of its giver was outstanding.
    ResumedInDoubt,
    /// Too few nodes replied to a resume.
    ResumeUnconfirmed,
    /// A resume found its lock expired or lost.
    ResumeRefused,
    /// A wake-up came for a lock that had been transferred.
    WokenAfterTransfer,
    /// A job's work started.
    JobStarted,
    /// A job skipped a period that had succeeded.
    JobAlreadyDone,
    /// A job skipped a period whose attempts were used up.
    JobExhausted,
    /// A job asked for its lock again after a split vote.
    RetriedAfterSplit,
    /// A job's record had to wait because a replica was missing.
    JobAwaitedMissingReplica,
    /// A job acquired its lock again because a group had not recorded its attempt.
    JobRelocked,
    /// A replica was promoted that lacked some of its primary's writes.
    PromotedWithLag,
    /// A replica connected to its primary again.
    ReplicaReconnected,
    /// A grant of a replaced primary counted, since it was still confirmed.
    ReplacedPrimaryCounted,
    /// A grant did not count, since its primary was not confirmed.
    PrimaryUnconfirmed,
    /// A client left a primary that was not confirmed.
    LeftUnconfirmedPrimary,
    /// A grant of a promoted replica counted.
    SuccessorCounted,
    /// A lock on a single group was extended by the successor of the primary that had granted it.
    SurvivedFailover,
}

/// How often each was seen.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Counters([u64; ALL.len()]);

impl Default for Counters {
    fn default() -> Self {
        Self([0; ALL.len()])
    }
}

impl Counters {
    pub fn add(&mut self, seen: Seen) {
        self.0[seen as usize] += 1;
    }

    pub fn get(&self, seen: Seen) -> u64 {
        self.0[seen as usize]
    }

    pub fn merge(&mut self, other: &Counters) {
        for (total, more) in self.0.iter_mut().zip(other.0) {
            *total += more;
        }
    }

    /// The descriptions of the events that were never seen.
    pub fn missing(&self) -> Vec<&'static str> {
        ALL.iter().filter(|(seen, _)| self.get(*seen) == 0).map(|(_, what)| what.trim()).collect()
    }

    /// One line for each event, with its count.
    pub fn table(&self) -> String {
        ALL.iter()
            .map(|(seen, what)| format!("{:>12}  {}\n", self.get(*seen), what.trim()))
            .collect()
    }
}
