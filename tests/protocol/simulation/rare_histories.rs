//! Histories that are too rare for the fixed seeds, and that a check could mistake for a broken
//! promise.
//!
//! If a change has altered one, `find_a_history` finds its situation again.

use super::checks::invariants::Invariant;
use super::engine::draw::{Draw, PerMille};
use super::engine::runner::env_number;
use super::engine::trace::Trace;
use super::engine::world::World;

fn world(seed: u64) -> World {
    World::new(seed, None, Trace::new(true))
}

/// The same plan with other random choices. When a change alters a history, these find its
/// situation again far sooner than new seeds do.
fn redrawn(mut world: World, choices: u64) -> World {
    world.draw = Draw::new(choices);
    world
}

/// For a history that is known only with holders that heal when they extend. Any further command
/// would alter it.
fn without_early_healing(mut world: World) -> World {
    world.plan.heals_early = false;
    world
}

/// For a history that is known only with waiters that keep asking without a quorum.
fn without_standing_aside(mut world: World) -> World {
    world.plan.stands_aside = false;
    world
}

/// For a history that is known only with holders that never check their locks.
fn without_checks(mut world: World) -> World {
    world.plan.checks_locks = false;
    world
}

fn assert_passes(seed: u64, steps: &[&str]) {
    assert_world_passes(world(seed), steps);
}

/// A change to the code can alter a seed's history, so these steps must still occur.
fn assert_world_passes(mut world: World, steps: &[&str]) {
    assert_eq!(world.run(), None);
    let missing = first_missing(&world, steps);
    assert_eq!(missing, None, "the history has lost its situation");
}

/// The first of the steps that the trace does not have, in this order.
fn first_missing<'a>(world: &World, steps: &[&'a str]) -> Option<&'a str> {
    let mut lines = world.trace.lines().iter();
    steps.iter().copied().find(|step| !lines.any(|line| line.contains(step)))
}

/// Prints the first history with the steps of `REDQUORUM_STEPS`, which `|` separates. It tries each
/// seed, or other choices for the plan of `REDQUORUM_SEED`.
#[test]
#[ignore = "a tool"]
fn find_a_history() {
    let steps = std::env::var("REDQUORUM_STEPS").expect("REDQUORUM_STEPS");
    let steps: Vec<_> = steps.split('|').collect();
    let plan = env_number("REDQUORUM_SEED");
    let has_steps = |number: &u64| {
        let mut world = plan.map_or_else(|| world(*number), |seed| redrawn(world(seed), *number));
        world.run();
        first_missing(&world, &steps).is_none()
    };

    let first = env_number("REDQUORUM_FROM").unwrap_or(0);
    let found = (first..first + 100_000).find(has_steps).expect("a history with these steps");
    println!("found: {found}");
}

/// One of two granting nodes loses its data before the first renewal, while the third has only
/// reserved the key.
#[test]
fn a_stray_reservation_does_not_widen_a_bare_quorum() {
    assert_world_passes(
        without_early_healing(world(401_395_741_920_948)),
        &["Amnesia", "n2 for o33 has run out", "o33: NotExtended(Lost)"],
    );
}

#[test]
fn a_resume_that_is_read_after_its_expiry_was_still_continuous() {
    assert_world_passes(
        without_early_healing(world(201_294_738_014_239)),
        &["resumes o23", "c3 stands still", "o36: Held(Validity", "o23: Held(Validity"],
    );
}

#[test]
fn a_lock_that_was_granted_during_an_unnoticed_clock_pause_can_be_resumed() {
    let mut world = without_checks(redrawn(world(356_452_466_549_972), 163));
    world.probes.draw = Draw::new(163);
    assert_world_passes(
        world,
        &["o0: Held(Validity", "o1: Held(Validity", "clock stood still", "resumes o1 "],
    );
}

/// The client reads the reply to a probe after the node has been restored.
#[test]
fn a_late_probe_reply_hides_no_rollback() {
    for (seed, fault, prober) in
        [(30, "Restore, c2, n3", "c1: n3"), (1_857, "Restore, c0, n1", "c1: n1")]
    {
        let late = format!("{prober} has counted a probe in its last run");
        let noticed = format!("{prober} is too young: it went back");
        assert_world_passes(without_checks(world(seed)), &[fault, &late, &noticed]);
    }
}

/// The nodes' young ledgers have recorded the extension before its key is evicted.
#[test]
fn an_eviction_during_an_extension_leaves_its_votes_valid() {
    let mut world = without_checks(redrawn(world(39_504_272_733_936), 55));
    (world.plan.free_sets, world.plan.missing_scripts) = (None, PerMille(0));
    assert_world_passes(
        world,
        &["s1 executes extend o6: Granted", "495.256259 ms  fault: Evict", "c4 o6: Extended"],
    );
}

#[test]
fn a_release_skips_a_client_whose_reservation_has_expired() {
    assert_passes(
        364_755_613_400_062,
        &["w5 is 2.", "n7 for o7 has run out", "s6 executes hand over o30: Granted"],
    );
}

/// A failover has brought back the giver's queue entry.
#[test]
fn the_release_of_a_transferred_lock_may_reserve_the_key_for_its_own_owner() {
    let mut world = redrawn(world(356_452_466_525_855), 14_856);
    world.plan.transfers = PerMille(1_000);
    assert_world_passes(world, &["Promote", "resumes o", "key to its own owner"]);
}

#[test]
fn a_request_that_is_admitted_after_its_wait_yields_like_a_try() {
    assert_passes(
        372_896_265_647_113,
        &["o22: Held(Validity", "task 9 waits in the queue", "task 9 asks for k1 as o37"],
    );
}

#[test]
fn a_waiter_returns_to_the_best_node_after_failovers_to_earlier_clocks() {
    assert_world_passes(
        without_checks(redrawn(world(82_796_937_310_663), 1_734)),
        &["n2: Promote", "c0: connected to n2 (s8)", "is o34 at n1", "w2 (task 0) is o58 at n2"],
    );
}

/// In the first, two clients disagree on the queue node. In the second, one waits for a slot and
/// one for any permit.
#[test]
fn waiters_that_keep_waking_each_other_still_get_the_lock() {
    let untraced = |seed| World::new(seed, None, Trace::default());
    let two_nodes = redrawn(untraced(118_844_791_315_972), 239);
    let two_queues = without_checks(redrawn(untraced(21_646_575_146_193), 457));
    for (name, mut world) in [("two nodes", two_nodes), ("two queues", two_queues)] {
        let violation = world.run();

        assert_eq!(
            violation.map(|it| it.invariant),
            Some(Invariant::SplitQueuesStayQuiet),
            "{name}"
        );
    }
}

#[test]
fn a_cleanup_outlasts_a_poll_that_was_sent_together_with_its_release() {
    let steps =
        ["#11: queue o24", "#11: hand over o24", "hand over o24: Absent", "executes queue o24"];
    assert_world_passes(without_standing_aside(world(216_883_159_110_835)), &steps);
}

#[test]
fn a_correction_of_the_clock_is_no_wait_for_the_pacer() {
    let steps = ["w197 (task 0) is o1487", "c0: the clock stood still"];
    assert_world_passes(without_standing_aside(redrawn(world(274_025_191_022_332), 434)), &steps);
}

/// A holder's own key is evicted, and a hand-over reserves it for the entry that this holder has
/// left in the queue. The node has forgotten no rival, so the extension may count.
#[test]
fn a_hand_over_returns_an_evicted_key_to_its_holder() {
    let steps = ["o3: Held(Validity", "fault: Evict", "wake-up of o3", "o3: Extended"];
    assert_world_passes(redrawn(world(36_195_300_835_760), 4_639), &steps);
}

/// The wait after a reconnection ends later than the flush's restart delay.
#[test]
fn a_tombstone_returns_after_a_flush_during_a_groups_longer_wait() {
    let (flush, written) = ("fault: Flush", "s0 executes revoke o1: Granted");
    assert_passes(10_074_845_242_887, &[flush, "c0: connected to n1", written, flush, written]);
}

/// The successor of a primary still has the holder's entry in the queue, and hands the key to it.
#[test]
fn a_tombstone_follows_a_reservation_for_its_own_stale_entry() {
    assert_passes(
        423_695_200_921_109,
        &[
            "c0 o21: NotExtended(Lost)",
            "c0 ⇐ n1: wake-up of o21",
            "executes revoke o21: Held(Holder { value: 0000000000000015",
        ],
    );
}

/// The release of an evicted lock removes its entry and meets `NOSCRIPT`. Its caller's follow-up is
/// answered before the repeated release.
#[test]
fn a_follow_up_does_not_take_the_entry_of_a_release_that_is_sent_again() {
    assert_passes(
        150_568_341_121_265,
        &[
            "o0: Released(Unconfirmed)",
            "#2 repeats the release of o0",
            "n3: release o0: Absent",
            "n3: release o0: Granted",
        ],
    );
}
