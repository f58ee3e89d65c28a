//! Replicated groups with two live primaries: the shipped `Confirmer` and `Lease`, model-checked and simulated.
//!
//! The restart delay's own evidence is left out. It only postpones votes, and would mask mistakes in the group rules.

mod checker;
mod simulation;
mod world;

use std::time::Duration;

use redquorum::protocol::answer::Answer;
use redquorum::protocol::lease::{Lease, Options, Resumed, Terms};
use redquorum::protocol::message::{ConnectionId, Key, Owner, Reply};
use redquorum::protocol::quorum::{NodeId, Quorum};
use redquorum::protocol::restart::Eligibility;
use redquorum::protocol::time::Instant;
use redquorum::protocol::timeout::Timeouts;
use redquorum::protocol::validity::{Drift, Ttl};

use self::checker::{Scope, search};
use self::world::{Action, Bug, Route, TTL, World};

const PROMOTE: Action = Action::Promote { node: 0, server: 1 };

const fn follow(server: usize, primary: usize) -> Action {
    Action::Follow { node: 0, server, primary }
}

const FAILOVER: Scope = Scope {
    name: "failover",
    changes: &[PROMOTE, follow(2, 1)],
    any_changes: 0,
    slow_confirmations: false,
    slow_calls: false,
};
const SLOW_CONFIRMATIONS: Scope = Scope { name: "slow confirmations", slow_confirmations: true, ..FAILOVER };
const SLOW_CALLS: Scope = Scope { name: "slow calls", slow_calls: true, ..FAILOVER };
const ANY_THREE: Scope = Scope { name: "any three changes", changes: &[], any_changes: 3, ..FAILOVER };
const AFTER_FAILOVER: Scope = Scope { name: "failover, any two more", any_changes: 2, ..FAILOVER };

/// Each bug of a single group, with the scope in which the checker finds it.
const BUGS: [(Bug, Scope); 8] = [
    (Bug::NoConfirmation, FAILOVER),
    (Bug::ConfirmationCountedFromReply, SLOW_CONFIRMATIONS),
    (Bug::ConfirmationCheckedAtRoundStart, SLOW_CALLS),
    (Bug::DelayWithoutConfirmationValidity, FAILOVER),
    (Bug::EarlyExtension, FAILOVER),
    (Bug::TermWithoutLinks, AFTER_FAILOVER),
    (Bug::ConfirmTakenFromServer, FAILOVER),
    (Bug::TermKeptWhileConfirmed, AFTER_FAILOVER),
];

#[test]
fn no_order_of_events_gives_two_holders() {
    for scope in [SLOW_CONFIRMATIONS, SLOW_CALLS, ANY_THREE, AFTER_FAILOVER] {
        let found = search(scope, None);
        println!("{:<20} {:>8} states", scope.name, found.states);
        assert!(found.violation.is_none(), "{}: {:#?}", scope.name, found.violation);
        assert!(found.saw_grant_by_successor && found.saw_lock_survive, "{}: {found:?}", scope.name);
    }
}

#[test]
fn the_checker_catches_each_bug() {
    for (bug, scope) in BUGS {
        let found = search(scope, Some(bug));
        println!("{bug:?}: {:?}", found.violation);
        assert!(found.violation.is_some(), "{bug:?} was not caught in {} states", found.states);
    }
}

#[test]
fn random_histories_have_one_holder_and_recover() {
    let seeds =
        std::env::var("REDQUORUM_GROUP_SEEDS").map_or(2_000, |seeds| seeds.parse().expect("a number"));
    for (seed, nodes) in (0..seeds).flat_map(|seed| [(seed, 1), (seed, 3)]) {
        let violation = simulation::run(seed, nodes, None);
        assert!(violation.is_none(), "seed {seed}, {nodes} nodes: {violation:#?}");
    }
}

#[test]
fn the_simulation_catches_each_bug() {
    for (bug, _) in BUGS {
        // These two need a rare coincidence, so their search starts at a seed that is known to have it.
        let first = match bug {
            Bug::ConfirmationCheckedAtRoundStart => 47_925,
            Bug::TermKeptWhileConfirmed => 15_508,
            _ => 0,
        };
        let seed = (first..200_000).find(|seed| simulation::run(*seed, 1, Some(bug)).is_some());
        println!("{bug:?}: seed {seed:?}");
        assert!(seed.is_some(), "{bug:?} was not caught");
    }
}

/// In a quorum, a successor with a slow clock may keep a key that its predecessor has already given to another client.
#[test]
fn a_successor_in_a_quorum_extends_nothing_until_it_may_grant() {
    let has_two_holders = |bug| {
        let mut world = World::new(3, 2, bug);
        world.groups[0][0].clock_ahead = Duration::from_secs(5);
        let [holder, rival] = [0, 1].map(|client| [0, 1, 2].map(|node| Route { client, node }));
        let confirm = |routes: &[Route]| routes.iter().copied().map(Action::Confirm).collect::<Vec<_>>();
        let call = |route| vec![Action::StepCall(route); 2];
        let wait = |millis| vec![Action::Wait(Duration::from_millis(millis))];
        let history = [
            // The holder acquires on all nodes, but renews only on the second and third.
            [confirm(&holder), vec![Action::Acquire(0)], call(holder[0]), call(holder[1]), call(holder[2])]
                .concat(),
            [wait(2_000), vec![Action::Cut { node: 0, server: 1 }, Action::Extend(0)]].concat(),
            [call(holder[1]), call(holder[2]), wait(1_000), confirm(&rival[..1])].concat(),
            // The first node fails over. Its old primary, still confirmed, gives the expired key to the rival.
            vec![PROMOTE, follow(2, 1), Action::Connect(holder[0], 1), Action::Confirm(holder[0])],
            [wait(2_000), vec![Action::Acquire(1)], call(rival[0]), wait(1_100), confirm(&holder)].concat(),
            // The holder renews on the successor and the second node; the third expires and votes for the rival.
            [vec![Action::Extend(0)], call(holder[0]), call(holder[1])].concat(),
            [wait(500), confirm(&rival[2..]), call(rival[2])].concat(),
        ];
        history.concat().into_iter().for_each(|action| world.apply(action));
        assert!(world.holds(1), "the rival has a quorum");
        world.has_two_holders()
    };
    assert!(!has_two_holders(None));
    assert!(has_two_holders(Some(Bug::EarlyExtensionInQuorum)));
}

/// Another machine does not know the old deadline, so a successor's copy of the key is no proof that the lock never expired.
#[test]
fn a_successor_resumes_a_lock_early_only_before_a_known_deadline() {
    let (now, ttl, quorum) = (Instant::default(), Ttl::unchecked(TTL), Quorum::of(1).expect("one node"));
    let terms = Terms {
        quorum,
        ttl,
        drift: Drift::default(),
        min_validity: Duration::ZERO,
        timeouts: Timeouts::fixed(TTL),
    };
    let counts = |before| {
        let (key, resumed) =
            (Key::new(&b"lock"[..]), Resumed { longest: ttl, before, owed: false, was_queued: false });
        let lease = Lease::resume(terms, key, Owner::from_bytes([1; 16]), resumed, Options::default(), now);
        let answer = Answer {
            node: NodeId::new(0),
            call: lease.call(),
            connection: ConnectionId(1),
            creates: false,
            reply: Reply::Granted,
            eligibility: Eligibility::Confirmed { from: now.after(TTL), extends_from: now },
            read: now,
        };
        lease.weighed(&answer).is_granted()
    };
    assert_eq!([now.after(TTL), Instant::FAR_FUTURE].map(counts), [true, false]);
}
