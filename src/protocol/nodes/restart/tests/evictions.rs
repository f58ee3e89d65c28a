//! An eviction is a loss of data.

use super::*;

fn count(count: u64) -> EvictionCount {
    EvictionCount::undated(Some(count))
}

fn first_reading(evictions: EvictionCount) -> (Memory, Option<Evidence>) {
    let mut memory = Memory::new(Some(delay()));
    let (can_evict, evictions) = (Some(true), Some(evictions));
    let cause =
        memory.handle_reading(&Reading { can_evict, evictions, ..connect(0, b"run", DAY, true) });
    (memory, cause)
}

#[test]
fn a_new_client_waits_only_for_what_is_left_of_the_delay_after_an_eviction() {
    let recorded = |age| EvictionCount { unchanged_for: Duration::from_secs(age), ..count(7) };
    for (found, left) in [
        (count(0), None),
        (count(7), Some(MIN_AGE)),
        (recorded(4), Some(MIN_AGE - Duration::from_secs(4))),
        (recorded(60), None),
    ] {
        let (memory, cause) = first_reading(found);
        assert_eq!(memory.eligibility().remaining(at(0)), left, "{found:?}");
        assert_eq!(cause, left.map(|_| Evidence::Evicted));
    }
}

#[test]
fn a_count_that_has_risen_was_reset_or_is_hidden_starts_the_delay() {
    for changed in [Some(8), Some(0), None] {
        let (mut memory, _) = first_reading(EvictionCount { unchanged_for: DAY, ..count(7) });
        assert_eq!(memory.handle_evictions(count(7), at(1_000)), None);

        let cause = memory.handle_evictions(EvictionCount::undated(changed), at(2_000));
        assert_eq!(cause, Some(Evidence::Evicted));
        assert_eq!(memory.eligibility().remaining(at(2_000)), Some(MIN_AGE));
    }
}

/// Each new end has all held locks checked, so there must be few of them.
#[test]
fn steady_evictions_move_the_delay_in_steps_that_cover_each_of_them() {
    let (mut memory, _) = first_reading(count(0));
    let mut moves = 0;
    for number in 1..=2_000 {
        let now = at(10 * number);
        moves += u32::from(memory.handle_evictions(count(number), now).is_some());
        assert!(memory.eligibility().remaining(now) >= Some(MIN_AGE));
        assert_eq!(now < memory.evictions().persist_until(), number > 1_000, "{number}");
    }

    assert_eq!(moves, 9);
    assert!(memory.evictions().persist_until() <= at(40_000));
}

#[test]
fn a_restart_of_a_server_that_can_evict_is_a_loss_despite_its_append_only_file() {
    let (mut memory, _) = first_reading(count(0));
    memory.handle_count(COUNTER, at(0));
    assert_eq!(memory.handle_reading(&durable_restart(5_000)), Some(Evidence::Restarted));
}
