//! Requests for several keys, read-write locks and permits.

use super::*;
use crate::protocol::lock::message::ReaderAction;
use crate::protocol::primitives::slots::Semaphore;
use crate::protocol::waiting::SILENT_AFTER;

const SLOTS: [&str; 3] = ["s:slot:0", "s:slot:1", "s:slot:2"];
const PERMITS: &str = "s:redquorum:permits";

/// A request for one key per letter.
fn all(letters: &str, wait: Wait) -> Spec {
    spec(Target::All(letters.bytes().map(|letter| Key::new([letter])).collect()), wait)
}

fn read() -> Spec {
    spec(Target::Read { key: key("a"), gate: key("gate") }, Wait::Unlimited)
}

fn write() -> Spec {
    spec(Target::Write { key: key("a"), gate: key("gate") }, Wait::Unlimited)
}

fn permit(permits: usize, wait: Wait) -> Spec {
    spec(Target::Permit(Semaphore::new(b"s", permits).unwrap()), wait)
}

#[test]
fn free_keys_are_acquired_in_one_round_trip() {
    let mut run = Client::new(&[]).start(all("abc", Wait::Unlimited));
    assert_eq!(run.asked(), ["set a", "set b", "set c"]);
    run.round_trip();
    assert!(run.is_acquired() && run.client.calls.is_empty());
}

#[test]
fn a_request_that_waits_for_a_key_holds_only_the_keys_before_it() {
    let mut run = Client::new(&["b"]).start(all("abc", Wait::Unlimited));
    run.round_trip();
    assert_eq!(run.asked(), ["queue b"]);
    assert!(run.request.holds_early_keys() && run.client.leases.keys().eq(&[0]));

    run.settle();
    run.request.abandon(&mut run.client);
    assert_eq!(run.released(), ["b", "a"]);
    assert_eq!((run.timeout(), run.failure(), run.client.listening), (None, None, None));
}

#[test]
fn a_key_that_failed_without_a_holder_is_attempted_again_instead_of_queued_for() {
    let mut run = Client::new(&[]).start(all("ab", Wait::Unlimited));
    run.reply(|call, usual| Some(if *call.operation.key() == "b" { busy() } else { usual }));
    assert_eq!(run.asked(), ["set b"]);
    assert!(!run.request.holds_early_keys());
}

#[test]
fn known_waiters_are_not_overtaken() {
    for wait in [Wait::No, Wait::Unlimited] {
        let mut run =
            Client { contended: vec!["b"], ..Client::new(&["b"]) }.start(all("abc", wait));
        assert_eq!(run.asked(), ["set a"]);
        run.round_trip();
        assert_eq!(run.asked()[0], "queue b");
    }
}

/// Each claim also tries the following keys, within a budget of two attempts per key. An acquired
/// key adds two more, and a request that starts again gets a new budget.
#[test]
fn the_parallel_attempts_of_a_request_are_limited() {
    for starts_again in [false, true] {
        let mut run =
            waiting(all("abcdef", Wait::Unlimited), if starts_again { &["b"] } else { &["a"] });
        run.client.taken.push("a");
        run.run_until(4_000);
        for following in [5, 1, 0] {
            run.signal(Signal::Woken);
            assert_eq!(run.client.leases.len(), 1 + following);
            run.reply(|call, usual| {
                Some(if *call.operation.key() == "a" { busy() } else { usual })
            });
            run.settle();
            assert!(run.client.leases.is_empty());
        }
        run.hand_over();
        run.round_trip();
        assert_eq!(run.asked(), ["set b", "set c"]);
    }
}

#[test]
fn a_failure_waits_for_the_other_keys_attempts_and_releases() {
    let mut run = Client::new(&["a"]).start(all("ab", Wait::AtMost(ms(5))));
    run.tick(at(5));
    run.reply(|call, usual| (*call.operation.key() == "a").then_some(usual));
    assert_eq!((run.failure(), run.released()), (None, vec!["a".into()]));
    run.round_trip();
    assert_eq!((run.failure(), run.released()), (None, vec!["b".into()]));
    run.round_trip();
    assert_eq!(run.failure(), Some((0, Failure::Contended, Some(ms(5)))));
}

#[test]
fn a_failure_reports_the_time_waited_only_if_the_wait_ran_out() {
    let forbidden = Reply::Forbidden("NOPERM".into());
    for (reply, now, waited) in
        [(&busy(), 100, Some(ms(100))), (&forbidden, 100, None), (&forbidden, 0, None)]
    {
        let mut run = Client::new(&[]).start(all("ab", at_most(100)));
        run.client.now = at(now);
        run.reply(|call, usual| {
            Some(if *call.operation.key() == "b" { reply.clone() } else { usual })
        });
        assert!(run.asked().is_empty());
        run.round_trip();
        assert_eq!(run.failure(), Some((1, Failure::Unavailable, waited)));
    }
}

#[test]
fn held_keys_are_renewed_during_the_wait_one_extension_at_a_time() {
    let mut run = waiting(all("ab", Wait::Unlimited), &["b"]);
    run.run_until(3_300);
    run.tick(at(3_400));
    run.tick(at(3_401));
    assert_eq!((run.asked(), run.client.calls.len()), (vec!["extend a".into()], 3));

    run.run_until(20_000);
    assert!(valid_until(0, &run.client) > at(25_000));
}

#[test]
fn a_key_that_lags_by_more_than_a_tenth_of_the_ttl_is_extended_before_the_request_succeeds() {
    for (waited, lags) in [(1_000, false), (1_001, true), (3_000, true)] {
        let mut run = waiting(all("ab", Wait::Unlimited), &["b"]);
        run.run_until(waited);
        run.hand_over();
        run.round_trip();
        assert_eq!((run.asked() == ["extend a"], run.is_acquired()), (lags, !lags), "{waited}");
        run.round_trip();
        assert_eq!(run.is_acquired(), lags);
    }
}

/// The first key is valid until 9,898 ms, and cannot be extended.
#[test]
fn a_request_succeeds_only_with_the_minimum_validity_on_each_key() {
    let finish = |now, wait| {
        let mut run = waiting(all("ab", wait), &["b"]);
        run.client.now = at(now);
        run.hand_over();
        run.round_trip();
        run.reply_all(&busy());
        run
    };
    assert!(finish(8_898, Wait::Unlimited).is_acquired());
    assert_eq!(finish(8_899, Wait::Unlimited).asked(), ["set a", "set b"]);

    let mut late = finish(8_899, at_most(8_899));
    late.settle();
    assert_eq!(
        late.failure(),
        Some((0, Failure::Exhausted { remaining: ms(999) }, Some(ms(8_899))))
    );
}

#[test]
fn the_last_key_may_fall_below_the_minimum_validity_while_others_are_extended() {
    let mut spec = all("ab", Wait::Unlimited);
    spec.params.min_validity = ms(9_000);
    let mut run = waiting(spec, &["b"]);
    run.run_until(2_000);
    run.hand_over();
    run.round_trip();
    run.client.now = at(4_000);
    run.round_trip();
    assert!(run.is_acquired());
}

#[test]
fn a_key_that_is_lost_at_the_deadline_fails_the_request_and_ends_its_wait() {
    let mut run = waiting(all("ab", at_most(3_500)), &["b"]);
    run.run_until(3_300);
    run.tick(at(3_400));
    run.client.now = at(3_500);
    run.reply_all(&Reply::Absent);
    assert_eq!(run.released(), ["a", "b"]);
    run.settle();
    assert_eq!(run.failure(), Some((0, Failure::Exhausted { remaining: ms(0) }, Some(ms(3_500)))));
}

#[test]
fn only_a_restart_delay_postpones_the_deadline_for_the_remaining_keys() {
    let wait = Wait::AfterDelay { limit: ms(1_000), for_delays: ms(10_000) };
    let young = Client { eligibility: Eligibility::CountsFrom(at(2_000)), ..Client::new(&[]) };
    let mut run = young.start(all("ab", wait));
    run.run_until(1_999);
    run.client.taken = vec!["b"];
    run.run_until(5_000);
    assert_eq!(run.failure(), Some((1, Failure::Contended, Some(ms(3_000)))));

    let mut run = waiting(all("ab", wait), &["a"]);
    run.hand_over();
    run.round_trip();
    assert_eq!((run.is_acquired(), run.request.spec().wait), (true, wait));
}

#[test]
fn a_writer_holds_the_gate_while_it_waits_but_does_not_depend_on_its_renewal() {
    for (waited, in_flight) in [(500, &[][..]), (1_000, &["extend gate"])] {
        let mut run = waiting(write(), &["a"]);
        let gate = &run.client.leases[&0];
        assert_eq!((gate.key(), OwnerKind::of(gate.owner())), (&key("gate"), OwnerKind::Writer));
        assert!(!run.request.holds_early_keys());

        run.tick(at(waited));
        run.hand_over();
        run.reply(|call, usual| (*call.operation.key() == "a").then_some(usual));
        assert!(run.is_acquired());
        assert_eq!(run.asked(), in_flight);
    }
}

#[test]
fn the_gate_has_a_short_ttl_that_leaves_time_to_renew_it() {
    let slow = RoundTrip::default().with_sample(ms(400));
    let short = SILENT_AFTER.as_millis() as u64;
    for (asked, slowest, expected) in [
        (10_000, RoundTrip::default(), (SILENT_AFTER, SILENT_AFTER / 10)),
        (10_000, slow, (slow.timeout() * 6, ms(720))),
        (short, RoundTrip::default(), (SILENT_AFTER, ms(1_000))),
        (2_000, RoundTrip::default(), (ms(2_000), ms(1_000))),
    ] {
        let mut spec = write();
        spec.params.ttl = ttl(asked);
        let client = Client { slowest, ..Client::new(&[]) };
        let [gate, key] = [0, 1].map(|index| spec.params(spec.target.role(index), &client));
        assert_eq!(((gate.ttl.duration(), gate.min_validity), key.ttl), (expected, ttl(asked)));
    }
}

#[test]
fn fencing_and_the_hold_limit_apply_to_a_writers_key_but_not_to_its_gate() {
    for (fenced, index, expected) in
        [(true, 0, (false, None)), (true, 1, (true, Some(ms(5)))), (false, 1, (false, Some(ms(5))))]
    {
        let spec = Spec { fenced, max_hold: Some(ms(5)), ..write() };
        let options = spec.options(spec.target.role(index), &mut Client::new(&[]));
        assert_eq!((options.near, options.max_hold), expected);
    }
}

#[test]
fn a_release_looks_for_waiters_where_they_queue() {
    for (spec, best, nodes, hands_over) in [
        (lock(Wait::No), 2, 2, false),
        (read(), 2, 2, false),
        (write(), 0, 2, true),
        (permit(3, Wait::No), 2, 3, true),
    ] {
        let mut client = Client { on_last_node: vec!["a", SLOTS[0]], ..Client::new(&[]) };
        let options = spec.options(spec.target.role(0), &mut client);
        let queues = options.queues.unwrap();
        assert_eq!(
            (queues.best.index(), queues.nodes.len(), options.contended),
            (best, nodes, hands_over)
        );
    }
}

#[test]
fn a_reader_yields_to_a_writer_until_its_turn_in_the_gates_queue() {
    let gate_of = |run: &Run| match &run.last_call().operation {
        Operation::Reader { action: ReaderAction::Claim { gate, .. }, .. } => gate.clone(),
        other => panic!("{other:?}"),
    };
    let mut run = Client { contended: vec!["gate"], ..Client::new(&["a", "gate"]) }.start(read());
    assert_eq!(gate_of(&run), Some(key("gate")));
    run.settle();
    assert_eq!(run.client.listening.map(OwnerKind::of), Some(OwnerKind::QueuedReader));

    run.hand_over();
    assert_eq!((run.asked(), gate_of(&run)), (vec!["claim a".into()], None));
    assert!(run.client.leases[&0].retries_refusals());
    run.round_trip();
    assert!(run.is_acquired());
    assert_eq!(run.released(), ["gate"]);
}

#[test]
fn a_semaphore_allows_as_many_direct_attempts_as_it_has_slots() {
    for (attempts_in_flight, first) in [(99, "set"), (100, "queue")] {
        let run =
            Client { attempts_in_flight, ..Client::new(&[]) }.start(permit(100, Wait::Unlimited));
        assert_eq!(run.last_call().operation.name(), first);
    }
}

#[test]
fn free_slots_are_searched_for_unless_the_request_will_queue() {
    for (permits, wait, queues, now, probes) in [
        (3, Wait::No, true, 0, true),
        (1, Wait::No, true, 0, false),
        (3, at_most(100), true, 99, false),
        (3, at_most(100), true, 100, true),
        (3, at_most(100), false, 99, true),
    ] {
        let mut run = Client::new(&SLOTS).start(Spec { queues, ..permit(permits, wait) });
        run.client.now = at(now);
        run.round_trip();
        assert_eq!(!run.client.probed.is_empty(), probes, "{permits} {wait:?} {queues} {now}");
    }
}

#[test]
fn free_slots_are_not_searched_for_again_after_the_deadline() {
    for (now, probes) in [(499, true), (500, false)] {
        let mut run = Client::new(&SLOTS).start(Spec { queues: false, ..permit(3, at_most(500)) });
        run.settle();
        run.report_slots(&[true; 3]);
        run.tick(at(now));
        run.settle();
        assert_eq!((run.client.probed == SLOTS, run.failure().is_none()), (probes, probes));
    }
}

#[test]
fn each_slot_that_seemed_free_is_tried_once_unless_a_longer_wait_is_over() {
    for (wait, slots) in [(Wait::No, &[1, 2][..]), (at_most(30), &[1, 2]), (at_most(100), &[1])] {
        let mut run = Client::new(&SLOTS).start(permit(3, wait));
        run.client.slowest = RoundTrip::default().with_sample(ms(10));
        run.client.now = at(100);
        run.settle();
        run.report_slots(&[true, false, false]);
        for slot in slots {
            assert_eq!(run.asked(), [format!("set s:slot:{slot}")]);
            run.round_trip();
        }
        assert!(matches!(run.failure(), Some((0, Failure::Contended, _))));
    }
}

#[test]
fn a_waiter_for_a_permit_claims_the_slot_that_it_is_offered() {
    let mut run = waiting(permit(3, Wait::Unlimited), &[SLOTS[0], PERMITS]);
    run.signal(Signal::Offered(3));
    assert!(run.asked().is_empty(), "there is no such slot");
    run.signal(Signal::Offered(2));
    run.round_trip();
    assert!(run.is_acquired());
    assert_eq!(*run.client.leases[&0].key(), SLOTS[2]);
}

#[test]
fn a_waiter_keeps_its_position_during_a_stay_in_a_single_slots_queue() {
    let poll = |run: &Run| match &run.last_call().operation {
        Operation::Queue { key, score, .. } => (key.to_string(), *score),
        other => panic!("{other:?}"),
    };
    let mut run = waiting(permit(3, Wait::Unlimited), &[SLOTS[0], PERMITS]);
    run.run_until(1_000);
    run.signal(Signal::Nudged);
    run.reply_all(&Reply::SlotQueuesInUse);
    assert_eq!(poll(&run), (SLOTS[0].into(), Some(SCORE)));

    run.run_until(2_999);
    assert_eq!(
        (run.request.waiter().unwrap().key(), run.timeout()),
        (&key(SLOTS[0]), Some(at(3_000)))
    );
    run.tick(at(3_000));
    assert_eq!(poll(&run), (PERMITS.into(), Some(SCORE)));
}
