//! When a client keeps a server's ledger, and when evictions delay its vote.

use super::*;
use crate::protocol::nodes::ledger::{
    Birth, DatedCount, EvictionCheck, EvictionNews, EvictionSettings,
};
use EvictionNews::{Born, Count, Ledger, ScriptRan, ScriptRefused};

fn first_reading(can_evict: bool, count: u64) -> Memory {
    let mut memory = Memory::new(Some(delay()));
    let policy = if can_evict { "volatile-lru" } else { "noeviction" };
    let eviction_settings = Some(EvictionSettings::new(Some(policy), Some(1 << 30)));
    let evicted_keys = Some(count);
    let reading = Reading { eviction_settings, evicted_keys, ..connect(0, b"run", DAY, true) };
    assert_eq!(memory.handle_reading(&reading), None);
    memory
}

fn born(at: u64, seconds_ago: u64) -> Birth {
    Birth { at, age: Duration::from_secs(seconds_ago) }
}

fn without_script() -> Memory {
    let mut memory = first_reading(true, 7);
    assert_eq!(memory.handle_evictions(ScriptRefused(None), at(0)), Some(Evidence::Evicted));
    memory
}

#[test]
fn the_ledger_begins_with_the_first_eviction_whatever_the_policy_is_by_then() {
    for (can_evict, count, check) in [
        (false, 0, EvictionCheck::None),
        (true, 0, EvictionCheck::BirthAndCount),
        (true, 7, EvictionCheck::Ledger),
        (false, 7, EvictionCheck::Ledger),
    ] {
        assert_eq!(first_reading(can_evict, count).evictions().check(), check);
    }
}

#[test]
fn a_ledger_that_was_found_outlasts_a_reset_of_the_count() {
    let mut memory = first_reading(true, 0);
    for news in [Ledger, Count(Some(0))] {
        memory.handle_evictions(news, at(0));
        assert_eq!(memory.evictions().check(), EvictionCheck::Ledger);
    }
}

#[test]
fn a_client_waits_only_until_the_ledger_is_one_delay_old() {
    for (age, left) in [(0, Some(MIN_AGE)), (4, Some(MIN_AGE - Duration::from_secs(4))), (60, None)]
    {
        let mut memory = first_reading(true, 7);
        let cause = memory.handle_evictions(Born(born(1, age)), at(0));
        assert_eq!(memory.eligibility().remaining(at(0)), left, "{age} s");
        assert_eq!(cause, left.map(|_| Evidence::Evicted));
    }
}

#[test]
fn only_the_loss_of_the_ledger_starts_another_delay() {
    let mut memory = first_reading(true, 7);
    memory.handle_evictions(Born(born(1, 60)), at(0));

    let news = [Count(Some(900)), Count(None), ScriptRan(born(1, 61)), ScriptRan(born(2, 0))];
    let causes = news.map(|news| memory.handle_evictions(news, at(1_000)));
    assert_eq!(causes, [None, None, None, Some(Evidence::Evicted)]);
}

#[test]
fn without_the_script_a_count_that_has_risen_was_reset_or_is_hidden_starts_the_delay() {
    for changed in [Some(8), Some(0), None] {
        let mut memory = without_script();
        assert_eq!(memory.handle_evictions(Count(Some(7)), at(19_000)), None);

        let cause = memory.handle_evictions(Count(changed), at(20_000));
        assert_eq!(cause, Some(Evidence::Evicted));
        assert_eq!(memory.eligibility().remaining(at(20_000)), Some(MIN_AGE));
    }
}

#[test]
fn without_the_script_only_a_record_of_the_present_count_shortens_the_delay() {
    let seconds = Duration::from_secs;
    for (count, age, left) in
        [(7, 60, None), (7, 4, Some(MIN_AGE - seconds(4))), (6, 60, Some(MIN_AGE))]
    {
        let mut memory = first_reading(true, 7);
        memory
            .handle_evictions(ScriptRefused(Some(DatedCount { count, age: seconds(age) })), at(0));
        assert_eq!(memory.eligibility().remaining(at(0)), left, "{count}, {age} s ago");
    }
}

#[test]
fn a_client_that_may_run_the_script_again_waits_for_its_own_locks() {
    let mut memory = without_script();
    memory.handle_evictions(ScriptRan(born(1, 60)), at(20_000));

    assert_eq!(memory.evictions().check(), EvictionCheck::Ledger);
    assert_eq!(memory.eligibility().remaining(at(20_000)), Some(MIN_AGE));
}

/// Each new end has all held locks checked, so there must be few of them.
#[test]
fn without_the_script_steady_evictions_move_the_delay_in_steps_that_cover_each_of_them() {
    let mut memory = without_script();
    let mut moves = 0;
    for number in 1..=2_000 {
        let now = at(20_000 + 10 * number);
        moves += u32::from(memory.handle_evictions(Count(Some(7 + number)), now).is_some());
        assert!(memory.eligibility().remaining(now) >= Some(MIN_AGE));
        assert_eq!(now < memory.evictions().persist_until(), number > 1_000, "{number}");
    }

    assert_eq!(moves, 9);
    assert!(memory.evictions().persist_until() <= at(60_000));
}

#[test]
fn a_restart_is_a_loss_despite_an_append_only_file_if_the_server_could_or_did_evict() {
    for (can_evict, count) in [(true, 0), (false, 7)] {
        let mut memory = first_reading(can_evict, count);
        memory.handle_count(COUNTER, at(0));
        assert_eq!(memory.handle_reading(&durable_restart(5_000)), Some(Evidence::Restarted));
        assert!(!memory.evictions().have_begun());
    }
}
