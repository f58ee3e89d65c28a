//! The scopes that are searched, and where each injected bug is found.

use super::coverage::Seen;
use super::scope::{Asks, Clocks, Program, Scope};
use crate::simulation::injection::bugs::Bug;

/// How much of a scope is searched.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Size {
    /// Small enough for `make test-all`.
    Small,
    Full,
}

/// Two clients make one attempt each on one lock, within one step and without faults.
const CALM: Scope = Scope {
    name: "calm",
    clients: &[Program::tries(1), Program::tries(1)],
    steps: 1,
    life: 1,
    cuts: &[],
    crashing: 0,
    restarts: 0,
    wipes: 0,
    revokes: false,
    is_coarse: false,
    fenced: false,
    joint: false,
    queue: false,
    hands_over_at_once: false,
    is_unreduced: false,
    broken: None,
};

const ONCE: Program = Program::tries(1);
const TWICE: Program = Program::tries(2);
const RESUMES: Program = Program { resumes: true, ..ONCE };

const WAITS: Program = Program { waits: true, ..ONCE };
const WAITS_CUT_OFF: Program = Program { is_cut_off: true, ..WAITS };
const WAITS_AND_HANDS_ON: Program = Program { waits: true, ..TRANSFERS };

const READS: Program = Program { asks: Asks::Read, ..ONCE };
const READS_BRIEFLY: Program = Program { is_brief: true, ..READS };
const READS_AND_EXTENDS: Program = Program { extensions: 1, ..READS };

/// Two readers with different TTLs, and a plain lock.
const SHARED: Scope =
    Scope { clients: &[READS, READS_BRIEFLY, ONCE], steps: 0, life: 2, is_coarse: true, ..CALM };
const SHARED_AND_EXTENDED: Scope =
    Scope { clients: &[READS_AND_EXTENDS, READS_BRIEFLY, ONCE], ..SHARED };

const WRITES: Program = Program { asks: Asks::Write, ..TWICE };
const TAKES_BOTH: Program = Program { asks: Asks::Both, ..TWICE };
const TAKES_PERMIT: Program = Program { asks: Asks::Permit, ..ONCE };

const GATE: Scope = Scope { name: "a writer at the gate", clients: &[WRITES, READS], ..SHARED };
const PERMITS: Scope = Scope { name: "two permits", clients: &[TAKES_PERMIT; 2], ..SHARED };
const TWO_KEYS: Scope = Scope {
    name: "two keys, the first contended",
    clients: &[TAKES_BOTH, Program { asks: Asks::First, ..ONCE }],
    ..SHARED
};

const EXTENDS: Program = Program { extensions: 1, ..ONCE };
const CHECKS: Program = Program { checks: true, ..EXTENDS };
const EXTENDS_TWICE: Program = Program { extensions: 2, ..ONCE };
const EXTENDS_AND_HANDS_ON: Program = Program { extensions: 1, ..TRANSFERS };
const TRANSFERS: Program = Program { transfers: Some(Clocks::Same), ..ONCE };
const SENDS_AWAY: Program = Program { transfers: Some(Clocks::Different), ..ONCE };

/// A lock may be on two nodes of three when one of them restarts.
const BARE_QUORUM: Scope = Scope {
    name: "lost before its deadline",
    clients: &[CHECKS, TWICE],
    steps: 0,
    life: 2,
    wipes: 1,
    is_coarse: true,
    ..CALM
};

/// All scopes, each with the events that must occur in it.
pub fn scopes(size: Size) -> Vec<(Scope, Vec<Seen>)> {
    use Seen::*;
    let full = size == Size::Full;
    let either = |small: u8, large: u8| if full { large } else { small };
    let queue =
        Scope { clients: &[ONCE, WAITS, WAITS], steps: either(0, 1), life: 2, queue: true, ..CALM };
    vec![
        (Scope { name: "two lists", joint: true, ..CALM }, vec![Held, Contended]),
        (
            Scope { name: "a connection ends", steps: either(1, 2), cuts: &[(0, 0)], ..CALM },
            vec![Held, Contended, Unavailable, Exhausted, Expired, CleanupSettled, StraySet],
        ),
        (
            Scope {
                name: "a node is restarted",
                steps: either(1, 2),
                life: 2,
                restarts: either(0, 1),
                wipes: 1,
                ..CALM
            },
            vec![Held, Contended, YoungNode, CleanupSettled],
        ),
        (
            Scope {
                name: "three clients",
                clients: if full { &[ONCE, ONCE, ONCE] } else { &[TWICE, ONCE, ONCE] },
                steps: either(0, 1),
                ..CALM
            },
            if full {
                vec![Held, SplitVote, Contended]
            } else {
                vec![Held, SplitVote, HeldAfterSplit]
            },
        ),
        (
            Scope {
                name: "they ask again",
                clients: if full { &[TWICE, TWICE, ONCE] } else { &[TWICE, TWICE] },
                steps: either(1, 1),
                ..CALM
            },
            if full {
                vec![Held, SplitVote, HeldAfterSplit]
            } else {
                vec![Held, Contended, Expired]
            },
        ),
        (
            Scope {
                name: "fenced",
                clients: if full { &[TWICE, TWICE] } else { &[ONCE, TWICE] },
                steps: either(0, 1),
                fenced: true,
                ..CALM
            },
            vec![Held, Contended, Raised],
        ),
        (
            Scope {
                name: "extended at the end",
                clients: if full { &[EXTENDS_TWICE, ONCE] } else { &[EXTENDS, ONCE] },
                steps: either(2, 3),
                life: 2,
                ..CALM
            },
            vec![Held, Extended, Unconfirmed, ExtensionTooLate, Expired, Healed],
        ),
        (
            Scope {
                name: "transferred, same clock",
                clients: &[TRANSFERS, ONCE, RESUMES],
                steps: either(0, 1),
                life: 2,
                ..CALM
            },
            vec![Held, Transferred, Resumed, Healed, CleanupSettled],
        ),
        (
            Scope {
                name: "transferred, another machine",
                clients: &[SENDS_AWAY, ONCE, RESUMES],
                steps: either(1, 3),
                life: 2,
                ..CALM
            },
            vec![Held, Transferred, Resumed, Healed],
        ),
        (
            Scope {
                name: "extended, and cut off",
                clients: &[EXTENDS],
                steps: 1,
                life: 2,
                cuts: &[(0, 0)],
                ..CALM
            },
            vec![Held, Extended, Healed, StraySet, CleanupSettled],
        ),
        (
            Scope {
                name: "restarted, and cut off",
                clients: &[TWICE],
                steps: 0,
                cuts: &[(0, 0)],
                wipes: 1,
                ..CALM
            },
            vec![Held, YoungNode, CleanupSettled],
        ),
        (
            Scope { name: "extended twice", clients: &[EXTENDS_TWICE], steps: 2, life: 2, ..CALM },
            vec![Held, Extended, Healed],
        ),
        (
            Scope {
                name: "fenced, and restarted",
                clients: &[ONCE, ONCE],
                wipes: 1,
                steps: 0,
                fenced: true,
                ..CALM
            },
            vec![Held, Raised, YoungNode],
        ),
        (
            Scope { name: "silent for long", clients: &[ONCE], steps: 3, cuts: &[(0, 0)], ..CALM },
            vec![Held, StraySet, CleanupSettled, CleanupLeftToTtl],
        ),
        (
            Scope {
                name: "raised later",
                clients: &[ONCE, ONCE],
                steps: 2,
                life: 2,
                fenced: true,
                ..CALM
            },
            vec![Held, Raised, Expired],
        ),
        (
            Scope {
                name: "transferred at the end",
                clients: &[EXTENDS_AND_HANDS_ON, RESUMES],
                steps: 2,
                life: 2,
                ..CALM
            },
            vec![Transferred, Resumed, Exhausted],
        ),
        (BARE_QUORUM, vec![Held, ExtensionLost]),
        (
            Scope {
                name: "healed without a confirmation",
                clients: &[EXTENDS_TWICE, ONCE],
                ..BARE_QUORUM
            },
            vec![HealedUnconfirmed, Extended],
        ),
        (Scope { name: "in the queue", ..queue }, vec![HandedOver, VoteFound, DeadPassedOver]),
        (
            Scope {
                name: "the holder queues",
                clients: &[EXTENDS, WAITS],
                steps: 1,
                queue: true,
                ..BARE_QUORUM
            },
            vec![HolderQueued, Extended, HandedOver],
        ),
        (
            Scope { name: "hand-over in place of the release", hands_over_at_once: true, ..queue },
            vec![HandedOver, VoteFound, DeadPassedOver],
        ),
        (
            Scope { name: "a queued waiter yields", steps: 1, is_coarse: true, ..queue },
            vec![HandedOver, Yielded],
        ),
        (
            Scope {
                name: "a waiter stands aside",
                clients: &[ONCE, WAITS_CUT_OFF, WAITS],
                is_coarse: true,
                ..queue
            },
            vec![HandedOver, StoodAside],
        ),
        (
            Scope {
                name: "queued, then transferred",
                clients: &[ONCE, WAITS_AND_HANDS_ON, RESUMES],
                life: 2,
                queue: true,
                ..CALM
            },
            vec![HandedOver, VoteFound, Transferred, Resumed],
        ),
        (
            Scope {
                name: "a reader and a plain lock",
                clients: &[READS, ONCE],
                cuts: &[(0, 0)],
                ..CALM
            },
            vec![Held, Contended, Expired],
        ),
        (
            Scope { name: "readers expire", steps: 1, ..SHARED },
            vec![TwoReaders, Contended, Expired],
        ),
        (Scope { name: "readers, restarted", wipes: 1, ..SHARED }, vec![TwoReaders, YoungNode]),
        (Scope { name: "readers, revoked", revokes: true, ..SHARED }, vec![TwoReaders, Revoked]),
        (
            Scope {
                name: "readers, extended",
                steps: 1,
                wipes: either(0, 1),
                ..SHARED_AND_EXTENDED
            },
            vec![TwoReaders, Extended, Healed],
        ),
        (
            if full { Scope { clients: &[WRITES, READS, READS], ..GATE } } else { GATE },
            vec![RefusedAtGate, WaitedWithKey, BothKeys],
        ),
        (
            if full { Scope { clients: &[TAKES_PERMIT; 3], ..PERMITS } } else { PERMITS },
            vec![SlotsProbed, TwoPermits, Contended],
        ),
        (TWO_KEYS, vec![Contended, BothKeys]),
        (
            Scope {
                name: "two keys, the second contended",
                clients: if full {
                    &[TAKES_BOTH, Program { tries: 1, ..TAKES_BOTH }]
                } else {
                    &[TAKES_BOTH, ONCE]
                },
                ..TWO_KEYS
            },
            vec![WaitedWithKey, BothKeys],
        ),
    ]
}

/// The scope that catches each injected bug, for those that a scope can express.
pub fn bugs() -> Vec<(Bug, Scope)> {
    use Bug::*;
    let later = Scope { steps: 2, life: 2, ..CALM };
    let cut = Scope { cuts: &[(0, 0)], ..CALM };
    let wiped = Scope { wipes: 1, ..later };
    let extended = Scope { clients: &[EXTENDS_TWICE, ONCE], ..later };
    let alone = Scope { clients: &[EXTENDS], steps: 4, life: 3, ..CALM };
    let fenced = Scope { clients: &[ONCE, TWICE], steps: 0, fenced: true, ..CALM };
    let queue = Scope { clients: &[ONCE, WAITS, WAITS], life: 2, queue: true, steps: 0, ..CALM };
    let mut bugs = vec![
        (QuorumLessOne, CALM),
        (DriftBeyondBound, later),
        (ServerClockSteps, later),
        (MemoryLossUnguarded, wiped),
        (RestartDelayTooShort, wiped),
        (WallClock, CALM),
        (ClockSleeps, CALM),
        (ValidityFromReplies, later),
        (ValidAfterRelease, CALM),
        (ValidityUnchecked, CALM),
        (OwnerReused, Scope { clients: &[TWICE, ONCE], ..CALM }),
        (UndoOnlyGrants, cut),
        (CleanupForgottenAtDoor, cut),
        (DenialSettles, cut),
        (OrderNotKept, CALM),
        (BlindDelete, CALM),
        (UnknownCounts, CALM),
        (AbsentCounts, extended),
        (HealedCounts, extended),
        (ExpiredRevived, extended),
        (HealsExpired, extended),
        (ExtensionShortens, extended),
        (LivesAreSet, extended),
        (AsksForLess, extended),
        (HealsAtOnce, extended),
        (LossReleasesKeys, BARE_QUORUM),
        (ExtendsAfterRelease, CALM),
        (ExtensionFromReplies, alone),
        (AsksTwice, CALM),
        (WaitsForAll, CALM),
        (CleanupsEndEarly, cut),
        (KeysOutliveTtl, Scope { steps: 2, ..cut }),
        (NoRaise, fenced),
        (CountersLost, Scope { wipes: 1, steps: 0, clients: &[ONCE, ONCE], ..fenced }),
        (ReaderShortensKey, Scope { steps: 1, ..SHARED }),
        (ReaderDeletesSharedKey, SHARED),
        (ReaderExtendsWithoutMembership, Scope { steps: 2, ..SHARED_AND_EXTENDED }),
        (ReaderCountsRestartedNode, Scope { wipes: 1, ..SHARED }),
        (RevocationDeletesKey, Scope { revokes: true, ..SHARED }),
        (ReaderIgnoresGate, GATE),
        (FreeSlotIsGrant, PERMITS),
        (WaitsHoldingLaterKey, TWO_KEYS),
    ];
    let of_queues = [
        VoteIsGrant,
        HeadKeepsItsOwner,
        LeavesWithoutRelease,
        HandsOverToReleased,
        ReleasesWithoutHandOver,
        HandOverForgotten,
        StaleWakeUpIgnored,
        NeverWokenNorPolling,
        QueuesAreNotLeft,
    ];
    bugs.push((WakeUpIsGrant, Scope { steps: 1, ..queue }));
    bugs.extend(of_queues.map(|bug| (bug, queue)));
    bugs
}
