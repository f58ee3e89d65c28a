use super::*;
use crate::protocol::message::{Holder, Reply, Uncounted};
use crate::protocol::quorum::{NodeId, Quorum};

const GUARD: Duration = Duration::from_millis(10_102);
const LONG: Duration = Duration::from_secs(86_400);

fn delay() -> RestartDelay {
    let ttl = Ttl::new(Duration::from_secs(10), Drift::default(), Duration::from_secs(10)).unwrap();
    RestartDelay::new(ttl, Drift::default())
}

fn at(millis: u64) -> Instant {
    Instant::from_nanos(1_000_000_000_000).after(Duration::from_millis(millis))
}

/// A look at `millis` at a primary that has run for a day: its time is a day and that long.
fn probe(millis: u64) -> Reading {
    Reading {
        time: Some(LONG.as_micros() as u64 + millis * 1_000),
        replication: Some(Id::of(b"history")),
        role: Some(Role::Primary),
        marker: marker(b"marker", Duration::ZERO),
        ..Reading::nothing(at(millis), at(millis))
    }
}

fn marker(id: &[u8], since: Duration) -> MarkerSeen {
    MarkerSeen::Found(Marker { id: Id::of(id), since: since.as_micros() as u64 })
}

/// The same on a new connection.
fn connect(millis: u64, run: &[u8], uptime: Duration, durable: bool) -> Reading {
    Reading { run: Some(Run { id: Some(Id::of(run)), uptime: Some(uptime), durable }), ..probe(millis) }
}

fn known(durable: bool) -> Memory {
    let mut memory = Memory::new(Some(delay()));
    assert_eq!(memory.handle_reading(&connect(0, b"run", LONG, durable)), None);
    assert_eq!(memory.handle_count(POLL_INTERVAL, at(0)), None);
    assert_eq!(memory.eligibility().objection(at(0)), None);
    memory
}

/// The count of looks that a known node has.
const POLL_INTERVAL: u64 = 5;

/// A durable node that is back a second after it was started, with what it had at the last look.
fn back(millis: u64) -> Reading {
    let replication = Some(Id::of(b"another"));
    Reading {
        replication,
        kept: Some(POLL_INTERVAL),
        ..connect(millis, b"other", Duration::from_secs(1), true)
    }
}

fn young(until: Instant) -> Option<Uncounted> {
    Some(Uncounted::TooYoung { until })
}

/// The least memory age is delay × (1 + drift) + 2 ms, and counts at exactly that.
#[test]
fn the_guard_is_the_longest_ttl_with_its_drift() {
    assert_eq!(delay().least(), GUARD);
    let eligibility = Eligibility::CountsFrom(at(10));
    assert_eq!(eligibility.objection(at(9)), young(at(10)));
    assert_eq!(eligibility.objection(at(10)), None);
}

/// What is left is told if it is known, and only if time is all that has to pass.
#[test]
fn the_rest_of_a_delay_is_told() {
    let from = Eligibility::CountsFrom(at(10));
    assert_eq!(from.remaining(at(7)), Some(Duration::from_millis(3)));
    assert_eq!(from.remaining(at(10)), None);
    assert_eq!(from.remaining(at(11)), None);
    for unknown in
        [Eligibility::UNSEEN, Eligibility::Replica, Eligibility::Several, Eligibility::SameAs(NodeId::new(0))]
    {
        assert_eq!(unknown.remaining(at(7)), None, "{unknown:?}");
    }
}

/// Uptime counts less a second, which is how servers round it.
#[test]
fn a_young_node_is_guarded_for_what_its_uptime_lacks() {
    let mut memory = Memory::new(Some(delay()));
    let young = connect(0, b"run", Duration::from_secs(4), false);

    assert_eq!(memory.handle_reading(&young), Some(Evidence::Young));
    assert_eq!(memory.eligibility(), Eligibility::CountsFrom(at(10_102 - 3_000)));
    // Own time goes on, and later looks do not start it anew.
    assert_eq!(memory.handle_reading(&probe(5_000)), None);
    assert_eq!(memory.eligibility(), Eligibility::CountsFrom(at(7_102)));
}

/// A round that began before a reconnect counts if the node was old enough then, and only then.
#[test]
fn a_reconnect_does_not_bar_an_old_node() {
    let mut memory = known(false);
    assert_eq!(memory.handle_reading(&connect(20_000, b"run", LONG + Duration::from_secs(20), false)), None);
    assert_eq!(memory.eligibility().objection(at(19_000)), None);

    // 13 s less the rounding are 1,898 ms more than the delay, of which 1 % may be drift.
    let mut memory = Memory::new(Some(delay()));
    assert_eq!(memory.handle_reading(&connect(5_000, b"run", Duration::from_secs(13), false)), None);
    assert_eq!(memory.eligibility().objection(at(5_000 - 1_879)), None);
    assert!(memory.eligibility().objection(at(5_000 - 1_880)).is_some());
}

/// A marker younger than the server says that its memory was lost while it ran; one from its future dates nothing, and
/// own time counts instead, once.
#[test]
fn the_marker_dates_the_memory() {
    for (since, from) in [(LONG - Duration::from_secs(4), 6_102), (2 * LONG, 10_102)] {
        let mut memory = Memory::new(Some(delay()));
        let found = Reading { marker: marker(b"marker", since), ..connect(0, b"run", LONG, true) };

        assert_eq!(memory.handle_reading(&found), Some(Evidence::MarkedLately));
        assert_eq!(memory.eligibility(), Eligibility::CountsFrom(at(from)));
        let again = Reading { marker: marker(b"marker", since), ..probe(5_000) };
        assert_eq!(memory.handle_reading(&again), None);
        assert_eq!(memory.eligibility(), Eligibility::CountsFrom(at(from)));
    }
}

/// Every change that may go with lost memory starts own time, from when it was noticed.
#[test]
fn changes_start_the_guard() {
    let with = |change: fn(&mut Reading)| {
        let mut reading = probe(20_000);
        change(&mut reading);
        reading
    };
    let cases = [
        (connect(20_000, b"other", Duration::from_secs(1), false), Evidence::Restarted),
        (connect(20_000, b"other", LONG, false), Evidence::Replaced),
        (
            with(|probe| (probe.replication, probe.former) = (Some(Id::of(b"other")), probe.replication)),
            Evidence::RoleChanged,
        ),
        (with(|probe| probe.marker = MarkerSeen::Absent), Evidence::MarkerLost),
        (with(|probe| probe.marker = marker(b"other", Duration::ZERO)), Evidence::MarkerChanged),
        (with(|probe| probe.time = probe.time.map(|time| time + 1_300_000)), Evidence::ClockSet),
        (with(|probe| probe.time = probe.time.map(|time| time - 1_300_000)), Evidence::ClockSet),
        (with(|probe| probe.time = Some(0)), Evidence::ClockSet),
        (with(|probe| probe.run = Some(Run::default())), Evidence::Undated),
    ];
    for (reading, cause) in cases {
        let mut memory = known(false);

        assert_eq!(memory.handle_reading(&reading), Some(cause));
        assert!(memory.eligibility().objection(at(20_000 + 10_101)).is_some(), "{cause:?}");
    }
    let mut memory = known(false);
    assert_eq!(memory.handle_reading(&connect(20_000, b"run", LONG, false)), None, "the same run again");
    let first_replica = with(|probe| probe.replication = Some(Id::of(b"other")));
    assert_eq!(known(false).handle_reading(&first_replica), None, "its first replica connected");
    // A fiftieth of a second beside 20 s is drift.
    let drifted = with(|probe| probe.time = probe.time.map(|time| time + 1_190_000));
    assert_eq!(known(false).handle_reading(&drifted), None);
}

/// Without a marker nothing dates the memory; the date of the one that is set then does.
#[test]
fn an_unmarked_node_waits_for_its_marker() {
    let mut memory = Memory::new(Some(delay()));
    let unmarked = Reading { marker: MarkerSeen::Absent, ..connect(0, b"run", LONG, true) };
    memory.handle_reading(&unmarked);
    assert_eq!(memory.eligibility(), Eligibility::CountsFrom(Instant::FAR_FUTURE));

    let mut adopted = memory;
    assert_eq!(adopted.handle_reading(&probe(1)), None);
    assert_eq!(adopted.eligibility().objection(at(1)), None, "dated back to the start of the server");

    let now = Reading { marker: marker(b"marker", LONG + Duration::from_millis(1)), ..probe(1) };
    assert_eq!(memory.handle_reading(&now), Some(Evidence::MarkedLately));
    assert_eq!(memory.eligibility(), Eligibility::CountsFrom(at(10_103)));

    // No marker may be set: only the other evidence counts.
    let mut memory = Memory::new(Some(delay()));
    memory.handle_reading(&Reading { marker: MarkerSeen::Absent, ..connect(0, b"run", LONG, false) });
    memory.handle_reading(&Reading { marker: MarkerSeen::Unread, ..probe(1) });
    assert_eq!(memory.eligibility().objection(at(1)), None);
}

/// A restart is no evidence if every change was on disk before and after, and the marker shows that it was read back.
#[test]
fn a_node_that_writes_before_it_answers_remembers() {
    let young = Duration::from_secs(1);
    let restarted = back(20_000);
    assert_eq!(known(true).handle_reading(&restarted), None);

    // Who did not know the node goes by its uptime.
    let mut fresh = Memory::new(Some(delay()));
    assert_eq!(fresh.handle_reading(&connect(0, b"run", young, true)), Some(Evidence::Young));

    // But it is with another marker or none, and if one of the runs did not write so.
    let mut lost = restarted;
    lost.marker = MarkerSeen::Absent;
    assert_eq!(known(true).handle_reading(&lost), Some(Evidence::MarkerLost));
    assert_eq!(known(false).handle_reading(&restarted), Some(Evidence::Restarted));
    let lax = connect(20_000, b"other", young, false);
    assert_eq!(known(true).handle_reading(&lax), Some(Evidence::Restarted));
    // A promotion is none of its disk's business.
    let mut promoted = known(true);
    promoted.handle_reading(&Reading { role: Some(Role::Replica), ..probe(10_000) });
    assert_eq!(promoted.handle_reading(&probe(20_000)), Some(Evidence::RoleChanged));
}

/// A node that lacks what was written at the last look went back to an older state: after a restart, and in the same run as
/// well. If the settings are unknown, a restarted node goes by its uptime.
#[test]
fn an_older_state_is_no_memory() {
    let with = |kept| Reading { kept, ..back(20_000) };
    for (kept, cause) in [
        (Some(POLL_INTERVAL), None),
        (Some(POLL_INTERVAL + 3), None),
        (Some(POLL_INTERVAL - 1), Some(Evidence::WentBack)),
        (Some(0), Some(Evidence::WentBack)),
        (None, Some(Evidence::Restarted)),
    ] {
        let mut memory = known(true);
        assert_eq!(memory.handle_reading(&with(kept)), cause, "{kept:?}");
        let objection = cause.and(young(at(20_000 + 10_102)));
        assert_eq!(memory.eligibility().objection(at(20_000)), objection, "{kept:?}");
    }

    let mut memory = known(false);
    let older = Reading { kept: Some(POLL_INTERVAL - 1), ..probe(5_000) };
    assert_eq!(memory.handle_reading(&older), Some(Evidence::WentBack));
    assert_eq!(known(false).handle_count(POLL_INTERVAL, at(5_000)), Some(Evidence::WentBack));
    assert_eq!(known(false).handle_count(POLL_INTERVAL + 1, at(5_000)), None);

    let mut memory = known(false);
    memory.handle_refused_count();
    assert_eq!(memory.handle_reading(&older), None, "the node did not count since");
}

/// Another run may have begun before the last look at the known one, or continue its history. Then it is no restart of it:
/// marker and count of a replica are copies. Uptimes are off by up to a second, either way.
#[test]
fn another_server_in_its_place_is_no_restart() {
    let up = |uptime| {
        let mut reading = back(20_000);
        reading.run = reading.run.map(|run| Run { uptime: Some(Duration::from_secs(uptime)), ..run });
        reading
    };
    let known = |probed| {
        let mut memory = known(true);
        memory.handle_reading(&probe(probed));
        memory
    };
    assert_eq!(known(15_000).handle_reading(&up(5)), None, "started at the last look, perhaps");
    assert_eq!(known(15_000).handle_reading(&up(6)), None);
    assert_eq!(known(15_000).handle_reading(&up(7)), Some(Evidence::Replaced));
    assert_eq!(known(15_000).handle_reading(&up(1_000)), Some(Evidence::Replaced));

    // The known history may have ended when the first replica connected, after the last look.
    for former in [&b"history"[..], b"some other"] {
        let promoted = Reading { former: Some(Id::of(former)), ..back(20_000) };
        assert_eq!(known(15_000).handle_reading(&promoted), Some(Evidence::Replaced));
    }
}

/// A primary continues another history, and has the marker of clients that it never served. So it may be a promoted replica.
#[test]
fn a_copy_is_known_without_having_met_the_node() {
    let first = |change: fn(&mut Reading)| {
        let mut memory = Memory::new(Some(delay()));
        let (former, has_served) = (Some(Id::of(b"another")), Some(false));
        let mut reading = Reading { former, has_served, ..connect(0, b"run", LONG, true) };
        change(&mut reading);
        (memory.handle_reading(&reading), memory.is_marker_outdated())
    };
    assert_eq!(first(|_| {}), (Some(Evidence::RoleChanged), true));
    let others: [fn(&mut Reading); 5] = [
        |reading| reading.former = None,
        |reading| reading.has_served = Some(true),
        |reading| reading.has_served = None,
        |reading| reading.marker = MarkerSeen::Absent,
        |reading| reading.role = Some(Role::Replica),
    ];
    for (number, other) in others.into_iter().enumerate() {
        assert_eq!(first(other), (None, false), "{number}");
    }
}

/// If a client was away for over a minute before the restart, it goes by the uptime. The node may have lost what was written
/// after the client's last look.
#[test]
fn who_was_away_for_long_does_not_trust_a_restart() {
    for (millis, cause) in [(75_000, None), (75_001, Some(Evidence::Restarted))] {
        let mut memory = known(true);
        memory.handle_reading(&probe(15_000));
        assert_eq!(memory.handle_reading(&back(millis)), cause);
    }
    let mut memory = known(true);
    memory.handle_reading(&probe(15_000));
    let mut undated = back(75_001);
    undated.run = undated.run.map(|run| Run { uptime: None, ..run });
    assert!(memory.handle_reading(&undated).is_some(), "it may have begun a moment ago");
}

/// A run never returns. If one does, several servers answer in turn, and have no vote until a minute passed without a
/// change.
#[test]
fn runs_that_alternate_are_several_servers() {
    let mut memory = known(false);
    assert_eq!(memory.handle_reading(&connect(5_000, b"second", LONG, false)), Some(Evidence::Replaced));
    assert!(matches!(memory.eligibility(), Eligibility::CountsFrom(_)), "once is a restart");

    memory.handle_reading(&connect(10_000, b"run", LONG, false));

    assert_eq!(memory.eligibility().objection(at(100_000)), Some(Uncounted::SeveralServers));
    memory.handle_reading(&probe(69_999));
    assert_eq!(memory.eligibility(), Eligibility::Several);
    memory.handle_reading(&probe(70_000));
    assert_eq!(memory.eligibility().objection(at(70_000)), None);
}

/// A marker that was found missing and is there again shows nothing: a restart in between is one.
#[test]
fn a_marker_that_was_missing_proves_no_memory() {
    let mut memory = known(true);
    let gone = Reading { marker: MarkerSeen::Absent, ..probe(5_000) };
    assert_eq!(memory.handle_reading(&gone), Some(Evidence::MarkerLost));
    memory.handle_reading(&back(10_000));
    assert_eq!(memory.eligibility(), Eligibility::CountsFrom(at(10_000).after(GUARD)));
}

/// The last eight runs are remembered: more servers than two that answer in turn are noticed as well.
#[test]
fn many_runs_are_remembered() {
    for (others, noticed) in [(1, true), (2, true), (8, true), (9, false)] {
        let mut memory = known(false);
        for other in 0..others {
            let run = format!("other {other}");
            memory.handle_reading(&connect(5_000 * (other + 1), run.as_bytes(), LONG, false));
        }
        memory.handle_reading(&connect(100_000, b"run", LONG, false));
        assert_eq!(memory.eligibility() == Eligibility::Several, noticed, "{others} others");
    }
}

/// When the client's clock stood still, the nodes that showed it are not blamed, and what they told is told on the clock that
/// was put forward. A delay for another reason goes on.
#[test]
fn a_clock_that_stood_still_blames_nobody() {
    let minute = Duration::from_secs(60);
    let ahead = |millis| {
        let mut reading = probe(millis);
        reading.time = reading.time.map(|time| time + 60_000_000);
        reading
    };
    let mut clock = ClientClock::new(Quorum::of(3).unwrap());
    let mut memories = [known(false), known(false)];
    memories[0].handle_reading(&Reading { kept: Some(0), ..probe(1_000) });
    let stood = memories.iter_mut().enumerate().find_map(|(node, memory)| {
        assert_eq!(memory.handle_reading(&ahead(5_000)), Some(Evidence::ClockSet));
        assert!(memory.eligibility().objection(at(12_000)).is_some());
        clock.handle_jump(NodeId::new(node), memory.jump().expect("ahead by a minute"))
    });
    let stood = stood.expect("two of three");
    assert!(stood.by() >= minute && stood.by() < minute + Duration::from_secs(6), "{stood:?}");

    for (node, memory) in memories.iter_mut().enumerate() {
        assert!(memory.is_blamed() && !known(false).is_blamed());
        assert!(memory.handle_pause(stood) && !memory.handle_pause(stood));
        let lost = if node == 0 { Some(()) } else { None };
        let objection = memory.eligibility().objection(at(6_000));
        assert_eq!(objection.map(|_| ()), lost, "{objection:?}");
        // What is left of a delay that began before is as long as it was.
        assert_eq!(memory.eligibility().objection(at(11_000 + 60_000)).map(|_| ()), lost);
        // The next look, on the corrected clock.
        let next = Reading { time: ahead(10_000).time, ..probe(10_000 + stood.by().as_millis() as u64) };
        assert_eq!(memory.handle_reading(&next), None);
    }
}

/// A clock that was set ahead keeps its node from voting for the whole delay, although the client's own clock stands still
/// meanwhile. The marker is too old for new clients in any case.
#[test]
fn a_pause_of_the_client_excuses_no_earlier_jump() {
    let ahead = |millis: u64, by: u64| {
        let mut reading = probe(millis);
        reading.time = reading.time.map(|time| time + by * 1_000_000);
        reading
    };
    for pause in [5_500, 10_000] {
        let mut clock = ClientClock::new(Quorum::of(3).unwrap());
        let mut memories = [known(false), known(false), known(false)];
        assert_eq!(memories[1].handle_reading(&ahead(5_000, 60)), Some(Evidence::ClockSet));

        let stood = memories.iter_mut().enumerate().filter_map(|(node, memory)| {
            let earlier = if node == 1 { 60 } else { 0 };
            assert_eq!(memory.handle_reading(&ahead(pause, earlier + 20)), Some(Evidence::ClockSet));
            clock.handle_jump(NodeId::new(node), memory.jump().expect("ahead by 20 s"))
        });
        let stood = stood.last().expect("all three");

        let later = pause + stood.by().as_millis() as u64;
        for (node, memory) in memories.iter_mut().enumerate() {
            assert!(memory.handle_pause(stood));
            let barred = node == 1;
            assert_eq!(memory.eligibility().objection(at(15_101)).is_some(), barred, "n{node} after {pause}");
            let next = Reading {
                time: ahead(pause + 1_000, 20 + 60 * u64::from(barred)).time,
                ..probe(later + 1_000)
            };
            assert_eq!(memory.handle_reading(&next), None);
            assert_eq!(memory.is_marker_outdated(), barred, "n{node} after {pause}");
        }
    }
}

/// A replica does not count; once promoted it is too young from when that was noticed.
#[test]
fn replicas_do_not_count() {
    let mut memory = known(false);
    memory.handle_reading(&Reading { role: Some(Role::Replica), ..probe(1_000) });
    assert_eq!(memory.eligibility(), Eligibility::Replica);

    memory.handle_reading(&probe(2_000));
    assert_eq!(memory.eligibility(), Eligibility::CountsFrom(at(2_000 + 10_102)));
}

/// Switched off, nothing is too young; replicas do not count all the same.
#[test]
fn without_a_guard_every_memory_is_old_enough() {
    let mut memory = Memory::new(None);
    let unmarked = Reading { marker: MarkerSeen::Absent, ..connect(0, b"run", Duration::ZERO, false) };
    assert_eq!(memory.handle_reading(&unmarked), None);
    assert_eq!(memory.eligibility().objection(Instant::default()), None);

    memory.handle_reading(&Reading { role: Some(Role::Replica), ..probe(1) });
    assert_eq!(memory.eligibility().objection(at(1)), Some(Uncounted::Replica));
}

/// Only a grant is weighed: who holds the key is worth knowing from any node.
#[test]
fn only_grants_are_weighed() {
    let eligibility = Eligibility::CountsFrom(at(1));
    assert_eq!(
        eligibility.weigh(Reply::Granted, at(0)),
        Reply::Uncounted(Uncounted::TooYoung { until: at(1) })
    );
    assert_eq!(eligibility.weigh(Reply::Granted, at(1)), Reply::Granted);
    let held = Reply::Held(Holder::UNNAMED);
    assert_eq!(eligibility.weigh(held.clone(), at(0)), held);
    let same = Eligibility::SameAs(NodeId::new(0));
    assert_eq!(same.weigh(Reply::Granted, at(9)), Reply::Uncounted(Uncounted::SameServer(NodeId::new(0))));
}

/// A clock may be off by a second and the drift since the last look, to the microsecond, either way.
#[test]
fn clocks_may_be_off_by_a_second_and_their_drift() {
    for (micros, cause) in [
        (1_200_000, None),
        (1_200_001, Some(Evidence::ClockSet)),
        (-1_200_000, None),
        (-1_200_001, Some(Evidence::ClockSet)),
    ] {
        let probe = probe(20_000);
        let off = Reading { time: probe.time.and_then(|time| time.checked_add_signed(micros)), ..probe };
        assert_eq!(known(false).handle_reading(&off), cause, "{micros}");
    }
}

/// A run without its uptime dates nothing, and one that goes on from another replication history may have other data, however
/// well it writes.
#[test]
fn half_a_run_proves_nothing() {
    let run = Some(Run { id: Some(Id::of(b"run")), uptime: None, durable: false });
    let mut memory = Memory::new(Some(delay()));
    assert_eq!(memory.handle_reading(&Reading { run, ..probe(0) }), Some(Evidence::Undated));

    let (replication, former) = (Some(Id::of(b"other")), Some(Id::of(b"a third")));
    let other = Reading { replication, former, ..connect(20_000, b"run", LONG, true) };
    assert_eq!(known(true).handle_reading(&other), Some(Evidence::RoleChanged));
}

/// A cause is not reported again if another reading says the same.
#[test]
fn the_same_evidence_is_no_news() {
    let mut memory = Memory::new(Some(delay()));
    let young = |millis| connect(millis, b"run", Duration::from_millis(4_000 + millis), false);
    assert_eq!(memory.handle_reading(&young(0)), Some(Evidence::Young));
    assert_eq!(memory.handle_reading(&young(1_000)), None);
    assert_eq!(memory.eligibility(), Eligibility::CountsFrom(at(7_102)));
}

/// A look says what a grant is worth for two intervals, and no longer; what a replica or a double is worth it says for good.
#[test]
fn a_probe_goes_out_of_date() {
    let late = at(10_000).after(Duration::from_nanos(1));
    assert_eq!(Eligibility::COUNTS.as_seen(at(0), PROBE_VALIDITY, at(10_000)), Eligibility::COUNTS);
    assert_eq!(Eligibility::COUNTS.as_seen(at(0), PROBE_VALIDITY, late), Eligibility::UNSEEN);
    assert_eq!(Eligibility::Replica.as_seen(at(0), PROBE_VALIDITY, late), Eligibility::Replica);
    assert_eq!(Eligibility::UNSEEN.objection(late), young(Instant::FAR_FUTURE));
}

/// A client that notices a loss which a new client could not notice finds the marker too old. One that was set after its last
/// look was set by another client, for the same reason.
#[test]
fn a_loss_that_only_old_clients_notice_outdates_the_marker() {
    let other = |since| marker(b"other", LONG + Duration::from_millis(since));
    let promoted = Reading { former: Some(Id::of(b"history")), ..back(5_000) };
    let elsewhere = Reading { kept: Some(POLL_INTERVAL), ..connect(5_000, b"other", LONG, true) };
    let history = |former| Reading { replication: Some(Id::of(b"another")), former, ..probe(5_000) };
    for (what, reading, outdated) in [
        ("nothing", probe(5_000), false),
        ("its own restart", back(5_000), false),
        ("another server", promoted, true),
        ("one that ran before the last look", elsewhere, true),
        ("its first replica", history(None), false),
        ("a promotion", history(Some(Id::of(b"a third"))), true),
        ("an older state", Reading { kept: Some(POLL_INTERVAL - 1), ..probe(5_000) }, true),
        ("other data with an old marker", Reading { marker: other(0), ..probe(10_000) }, true),
        ("a marker of another client", Reading { marker: other(6_000), ..probe(10_000) }, false),
    ] {
        let mut memory = known(true);
        if reading.sent > at(5_000) {
            memory.handle_reading(&probe(5_000));
        }
        memory.handle_reading(&reading);
        assert_eq!(memory.is_marker_outdated(), outdated, "{what}");
    }

    let mut memory = known(true);
    memory.handle_count(POLL_INTERVAL, at(1));
    assert!(memory.is_marker_outdated(), "a count that did not rise");
}

/// A marker that this client has just set, or seen, is outdated by the next loss, however young it is. Each loss costs one
/// marker.
#[test]
fn each_loss_outdates_one_marker() {
    let mut memory = known(true);
    let older = |millis, kept| Reading { kept: Some(kept), ..probe(millis) };
    memory.handle_reading(&older(5_000, POLL_INTERVAL - 2));
    assert!(memory.is_marker_outdated());
    for (millis, kept) in [(5_001, POLL_INTERVAL - 2), (5_003, POLL_INTERVAL - 3), (5_005, POLL_INTERVAL - 4)]
    {
        let new = marker(&[millis as u8], LONG + Duration::from_millis(millis + 1_000));
        memory.handle_reading(&Reading { marker: new, kept: None, ..probe(millis) });
        assert!(!memory.is_marker_outdated(), "{millis}: renewed");
        memory.handle_count(kept + 1, at(millis));
        assert!(!memory.is_marker_outdated(), "{millis}: the count goes on from the older state");
        memory.handle_reading(&Reading { marker: new, ..older(millis + 1, kept - 1) });
        assert!(memory.is_marker_outdated(), "{millis}: another loss");
    }
}

/// A clock that was set ahead makes the marker look older than it is. First it has to be clear that it was the node's clock.
#[test]
fn a_clock_that_was_set_outdates_the_marker_once_it_is_the_nodes() {
    let ahead = |millis| Reading { time: probe(millis + 20_000).time, ..probe(millis) };
    let mut memory = known(true);
    memory.handle_reading(&ahead(5_000));
    assert!(memory.awaits_clock() && !memory.is_marker_outdated());
    memory.handle_reading(&ahead(5_999));
    assert!(memory.awaits_clock() && !memory.is_marker_outdated());
    memory.handle_reading(&ahead(6_000));
    assert!(!memory.awaits_clock() && memory.is_marker_outdated());

    let new = marker(b"new", LONG + Duration::from_millis(26_001));
    memory.handle_reading(&Reading { marker: new, ..ahead(6_002) });
    assert!(!memory.is_marker_outdated(), "renewed");
}
