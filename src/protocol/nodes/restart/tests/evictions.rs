//! When a client keeps a server's ledger, and when evictions delay its vote.

use super::*;
use crate::protocol::nodes::ledger::{
    Birth, DatedCount, EvictionCheck, EvictionNews, EvictionSettings,
};
use EvictionNews::{Born, Count, ScriptRan, ScriptRefused};

const LEDGER: EvictionCheck = EvictionCheck { keeps_ledger: true, reads_count: false };
const COUNT: EvictionCheck = EvictionCheck { keeps_ledger: false, reads_count: true };
const BOTH: EvictionCheck = EvictionCheck { keeps_ledger: true, reads_count: true };

fn settings(policy: &str, max_memory: u64) -> Option<EvictionSettings> {
    Some(EvictionSettings::new(Some(policy), Some(max_memory)))
}

fn first_reading_of(eviction_settings: Option<EvictionSettings>, count: Option<u64>) -> Memory {
    let mut memory = Memory::new(Some(delay()));
    let reading =
        Reading { eviction_settings, evicted_keys: count, ..connect(0, b"run", DAY, true) };
    assert_eq!(memory.handle_reading(&reading), None);
    memory
}

fn first_reading(can_evict: bool, count: u64) -> Memory {
    let policy = if can_evict { "volatile-lru" } else { "noeviction" };
    first_reading_of(settings(policy, 1 << 30), Some(count))
}

/// A cache with room, whose ledger has begun at the time 0.
fn with_new_ledger() -> Memory {
    let mut memory = first_reading(true, 0);
    assert_eq!(memory.handle_evictions(ScriptRan(born(1, 0)), at(0)), None);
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
fn a_server_needs_a_ledger_if_it_may_evict_or_has_evicted() {
    for (can_evict, count, check) in
        [(false, 0, EvictionCheck::NONE), (true, 0, BOTH), (true, 7, BOTH), (false, 7, BOTH)]
    {
        assert_eq!(first_reading(can_evict, count).evictions().check(), check);
    }
    for unclear in [settings("volatile-lru", 0), Some(EvictionSettings::new(None, None))] {
        assert_eq!(first_reading_of(unclear, Some(0)).evictions().check(), BOTH);
    }
}

#[test]
fn a_ledger_that_was_found_outlasts_the_policy_and_a_reset_of_the_count() {
    let mut memory = first_reading(false, 0);
    for news in [Born(born(1, 60)), Count(Some(0))] {
        memory.handle_evictions(news, at(0));
        assert_eq!(memory.evictions().check(), LEDGER);
    }
}

#[test]
fn the_count_vouches_for_a_young_ledger_and_only_for_that() {
    let mut memory = with_new_ledger();
    let grown = MIN_AGE.as_millis() as u64;
    for (time, check) in [(0, BOTH), (grown - 1, BOTH), (grown, LEDGER)] {
        assert_eq!(memory.handle_evictions(Count(Some(0)), at(time)), None);
        assert_eq!(memory.evictions().check(), check, "{time} ms");
        assert_eq!(memory.eligibility().remaining(at(0)), None);
    }
}

#[test]
fn an_eviction_or_a_hidden_count_costs_what_is_left_of_the_ledgers_youth() {
    for (count, cause) in [(Some(1), Evidence::Evicted), (None, Evidence::NewLedger)] {
        let mut memory = with_new_ledger();

        assert_eq!(memory.handle_evictions(Count(count), at(4_000)), Some(cause));
        assert_eq!(memory.eligibility().remaining(at(0)), Some(MIN_AGE));
        assert_eq!(memory.evictions().check(), LEDGER);
    }
}

#[test]
fn a_later_eviction_delays_nothing_but_voids_the_grants_that_began_in_that_youth() {
    let mut memory = with_new_ledger();
    memory.handle_evictions(Count(Some(0)), at(60_000));

    assert_eq!(memory.handle_evictions(Count(Some(1)), at(60_000)), None);
    assert_eq!(memory.eligibility().counts_from(), Some(at(0).after(MIN_AGE)));
    assert!(!memory.evictions().are_delaying_grants(at(60_000)));
}

#[test]
fn the_count_does_not_vouch_for_a_second_ledger() {
    let mut memory = with_new_ledger();

    let cause = memory.handle_evictions(ScriptRan(born(2, 0)), at(4_000));
    assert_eq!(cause, Some(Evidence::NewLedger));
    assert_eq!(memory.eligibility().remaining(at(4_000)), Some(MIN_AGE));
    assert!(!memory.evictions().are_delaying_grants(at(4_000)), "nothing was evicted");
}

#[test]
fn a_server_that_hides_its_count_waits_for_its_ledger() {
    let mut memory = first_reading_of(settings("volatile-lru", 1 << 30), None);

    assert_eq!(memory.handle_evictions(ScriptRan(born(1, 0)), at(0)), Some(Evidence::NewLedger));
    assert_eq!(memory.eligibility().remaining(at(0)), Some(MIN_AGE));
    assert_eq!(memory.evictions().check(), LEDGER);
}

#[test]
fn a_refused_script_delays_nothing_before_an_eviction() {
    for (count, check) in [(Some(0), COUNT), (None, EvictionCheck::NONE)] {
        let mut memory = first_reading_of(settings("volatile-lru", 1 << 30), count);

        assert_eq!(memory.handle_evictions(ScriptRefused(None), at(0)), None);
        assert_eq!(memory.evictions().check(), check);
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

    assert_eq!(memory.evictions().check(), LEDGER);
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

#[test]
fn a_policy_without_a_limit_keeps_a_restart_durable_unless_that_ends_the_ledger() {
    let unlimited = settings("volatile-lru", 0);
    for (eviction_settings, cause) in
        [(unlimited, None), (None, None), (settings("noeviction", 0), Some(Evidence::Restarted))]
    {
        let mut memory = first_reading_of(unlimited, Some(0));
        memory.handle_count(COUNTER, at(0));

        let reading = Reading { eviction_settings, ..durable_restart(5_000) };
        assert_eq!(memory.handle_reading(&reading), cause);
        assert_eq!(memory.evictions().need_ledger(), cause.is_none());
    }
}
