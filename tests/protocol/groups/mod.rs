//! Replicated groups with two live primaries: the shipped `Confirmer` and `Lease`, model-checked.
//!
//! The restart delay's own evidence is left out. It only postpones votes, and would mask mistakes
//! in the group rules.

mod checker;
pub mod monitor;
pub mod servers;
mod world;

use std::time::Duration;

use redquorum::protocol::lock::answer::Answer;
use redquorum::protocol::lock::lease::{Lease, Options, Params, Resumed};
use redquorum::protocol::lock::message::{ConnectionId, Key, Owner, Reply};
use redquorum::protocol::lock::{Drift, Instant, NodeId, Quorum, Timeouts, Ttl};
use redquorum::protocol::nodes::restart::Eligibility;

use self::checker::{Scope, search};
use self::monitor::{Bug, Setup};
use self::servers::Change::{Backup, Cut, Follow, Join, Promote, Prune, Restore, Synchronise};
use self::world::{Action, Route, TTL, World};

const FAILOVER: Scope = Scope {
    name: "failover",
    setup: Setup::THREE,
    changes: &[Promote(1), Follow(2, 1)],
    any_changes: 0,
    has_maintenance: false,
    slow_confirmations: false,
    slow_calls: false,
};
const SLOW_CONFIRMATIONS: Scope =
    Scope { name: "slow confirmations", slow_confirmations: true, ..FAILOVER };
const SLOW_CALLS: Scope = Scope { name: "slow calls", slow_calls: true, ..FAILOVER };
const ANY_THREE: Scope =
    Scope { name: "any three changes", changes: &[], any_changes: 3, ..FAILOVER };
const AFTER_FAILOVER: Scope = Scope { name: "failover, any two more", any_changes: 2, ..FAILOVER };

/// A replica returns to the first primary, which still lists the dead link of the other.
const RETURN: Scope = Scope {
    name: "return",
    setup: Setup { keeps_dead_links: true, ..Setup::THREE },
    changes: &[Cut(2), Prune(0), Promote(1), Follow(2, 1), Follow(2, 0)],
    ..FAILOVER
};
const BACK_AND_FORTH: Scope = Scope {
    name: "back and forth",
    changes: &[Promote(1), Follow(2, 1), Follow(2, 0), Follow(2, 1)],
    ..FAILOVER
};
const NO_PERMISSIONS: Scope = Scope {
    name: "no permissions",
    setup: Setup { has_permissions: false, ..RETURN.setup },
    ..RETURN
};
const OLD_SNAPSHOT: Scope = Scope {
    name: "old snapshot",
    changes: &[Promote(1), Follow(2, 1), Restore(2), Follow(2, 0)],
    ..FAILOVER
};
/// A replica abandons one full synchronisation for the successor, and returns with another.
const SLOW_SYNC: Scope = Scope {
    name: "slow synchronisation",
    changes: &[Join(2, 0), Promote(1), Follow(2, 1), Join(2, 0), Synchronise(2)],
    ..FAILOVER
};
const FIVE: Scope = Scope {
    name: "five servers",
    setup: Setup::FIVE,
    changes: &[Promote(1), Follow(2, 1), Follow(3, 1), Follow(3, 0)],
    ..FAILOVER
};
/// Four servers break T1, but a primary that still lists the others needs a majority of them.
const SURPLUS: Scope =
    Scope { name: "surplus", setup: Setup { servers: 4, ..RETURN.setup }, ..FAILOVER };

/// Each bug of a single group, with the scope in which the checker finds it.
const BUGS: [(Bug, Scope); 16] = [
    (Bug::NoConfirmation, FAILOVER),
    (Bug::ConfirmationCountedFromReply, SLOW_CONFIRMATIONS),
    (Bug::ConfirmationCheckedAtRoundStart, SLOW_CALLS),
    (Bug::DelayWithoutConfirmationValidity, FAILOVER),
    (Bug::EarlyExtension, FAILOVER),
    (Bug::TermWithoutLinks, RETURN),
    (Bug::ConfirmTakenFromServer, FAILOVER),
    (Bug::TermKeptWhileConfirmed, BACK_AND_FORTH),
    (Bug::OneAckSuffices, FIVE),
    (Bug::NoVerification, NO_PERMISSIONS),
    (Bug::VerificationAlwaysPasses, NO_PERMISSIONS),
    (Bug::OldestLinkAcknowledged, RETURN),
    (Bug::EveryLinkVerified, RETURN),
    (Bug::FullSyncIgnored, RETURN),
    (Bug::RestartIgnored, OLD_SNAPSHOT),
    (Bug::SurplusIgnored, SURPLUS),
];

fn check(scopes: impl IntoIterator<Item = Scope>) {
    for scope in scopes {
        let found = search(scope, None);
        println!("{:<24} {:>8} states", scope.name, found.states);
        assert!(found.violation.is_none(), "{scope:?}: {:#?}", found.violation);
        assert!(found.saw_grant_by_successor && found.saw_lock_survive, "{scope:?}: {found:?}");
    }
}

#[test]
fn failovers_never_give_two_holders() {
    check([
        SLOW_CONFIRMATIONS,
        SLOW_CALLS,
        RETURN,
        NO_PERMISSIONS,
        OLD_SNAPSHOT,
        SLOW_SYNC,
        SURPLUS,
    ]);
}

#[test]
fn topology_changes_never_give_two_holders() {
    check([ANY_THREE, AFTER_FAILOVER, FIVE]);
}

#[test]
#[ignore = "millions of states"]
fn maintenance_during_a_failover_never_gives_two_holders() {
    let five = Scope { any_changes: 1, ..FIVE };
    check([ANY_THREE, AFTER_FAILOVER, five].map(|scope| Scope { has_maintenance: true, ..scope }));
    check([Scope { name: "slow return", slow_confirmations: true, ..RETURN }]);
}

/// A client that arrives after the maintenance gets the lock at its first attempt, if it has the
/// permissions.
#[test]
fn replica_maintenance_does_not_pause_locking() {
    let two = Setup { servers: 2, ..Setup::THREE };
    let wait = Action::Wait(Duration::from_secs(8));
    let witness = Action::Confirm(Route { client: 0, node: 0 });
    let change = |change| Action::Change(0, change);
    for (setup, events) in [
        (two, vec![change(Backup(0))]),
        (two, vec![change(Follow(1, 0))]),
        (Setup::THREE, vec![change(Backup(0)), change(Backup(0)), change(Follow(1, 0))]),
        (Setup::THREE, vec![change(Follow(1, 0)), change(Follow(2, 0))]),
        (
            Setup::THREE,
            vec![change(Join(1, 0)), witness, change(Synchronise(1)), change(Join(2, 0))],
        ),
        (
            Setup::THREE,
            vec![
                change(Restore(1)),
                change(Follow(1, 0)),
                wait,
                change(Restore(2)),
                change(Follow(2, 0)),
            ],
        ),
        (
            Setup::FIVE,
            vec![change(Restore(1)), change(Follow(1, 0)), change(Backup(0)), change(Follow(2, 0))],
        ),
    ] {
        let acquires = |has_permissions| {
            let mut world = World::new(Setup { has_permissions, ..setup }, 1, 2, None);
            world.apply(witness);
            events.iter().for_each(|event| world.apply(*event));
            world.apply(Action::Confirm(Route { client: 1, node: 0 }));
            world.apply_at_once(1, Action::Acquire(1));
            world.holds(1)
        };
        assert_eq!([true, false].map(acquires), [true, false], "{setup:?}, {events:?}");
    }
}

#[test]
fn the_model_checker_catches_every_injected_bug() {
    for (bug, scope) in BUGS {
        let found = search(scope, Some(bug));
        println!("{bug:?}: {:?}", found.violation);
        assert!(found.violation.is_some(), "{bug:?} was not caught in {} states", found.states);
    }
}

/// In a quorum, a successor with a slow clock may keep a key that its predecessor has already given
/// to another client.
#[test]
fn a_new_primary_in_a_quorum_confirms_no_extension_during_its_delay() {
    let has_two_holders = |bug| {
        let mut world = World::new(Setup::THREE, 3, 2, bug);
        world.group_mut(0).servers[0].clock_ahead = Duration::from_secs(5);
        let [holder, rival] = [0, 1].map(|client| [0, 1, 2].map(|node| Route { client, node }));
        let confirm =
            |routes: &[Route]| routes.iter().copied().map(Action::Confirm).collect::<Vec<_>>();
        let call = |route| vec![Action::StepCall(route); 2];
        let wait = |millis| vec![Action::Wait(Duration::from_millis(millis))];
        let history = [
            // The holder acquires on all nodes, but renews only on the second and third.
            [
                confirm(&holder),
                vec![Action::Acquire(0)],
                call(holder[0]),
                call(holder[1]),
                call(holder[2]),
            ]
            .concat(),
            [wait(2_000), vec![Action::Change(0, Cut(1)), Action::Extend(0)]].concat(),
            [call(holder[1]), call(holder[2]), wait(1_000), confirm(&rival[..1])].concat(),
            // The first node fails over. Its old primary, still confirmed, gives the expired key to
            // the rival.
            vec![Action::Change(0, Promote(1)), Action::Change(0, Follow(2, 1))],
            vec![Action::Connect(holder[0], 1), Action::Confirm(holder[0])],
            [wait(2_000), vec![Action::Acquire(1)], call(rival[0]), wait(1_100), confirm(&holder)]
                .concat(),
            // The holder renews on the successor and the second node; the third expires and votes
            // for the rival.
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

/// Another machine does not know the old deadline, so a successor's copy of the key is no proof
/// that the lock never expired.
#[test]
fn a_resume_during_a_new_primarys_delay_counts_only_with_a_known_deadline() {
    let (now, ttl, quorum) =
        (Instant::default(), Ttl::unchecked(TTL), Quorum::of(1).expect("one node"));
    let params = Params {
        quorum,
        ttl,
        drift: Drift::default(),
        min_validity: Duration::ZERO,
        timeouts: Timeouts::fixed(TTL),
    };
    let counts = |before| {
        let (key, resumed) = (
            Key::new(&b"lock"[..]),
            Resumed {
                longest_ttl: ttl,
                before,
                has_write_in_flight: false,
                may_be_rewritten: false,
                has_uncounted_key: false,
            },
        );
        let lease = Lease::resume(
            params,
            key,
            Owner::from_bytes([1; 16]),
            resumed,
            Options::default(),
            now,
        );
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
