use super::*;
use crate::protocol::lock::message::{Holder, Reply, Uncounted};
use crate::protocol::lock::{NodeId, Quorum};

mod evictions;
mod late_clients;
mod markers;

const MIN_AGE: Duration = Duration::from_millis(10_102);
const DAY: Duration = Duration::from_secs(86_400);

fn delay() -> RestartDelay {
    let ttl = Ttl::new(Duration::from_secs(10), Drift::default(), Duration::from_secs(10)).unwrap();
    RestartDelay::new(ttl, Drift::default())
}

fn at(millis: u64) -> Instant {
    Instant::from_nanos(1_000_000_000_000).after(Duration::from_millis(millis))
}

/// A probe at `millis` of a primary whose clock started a day before the client's origin.
fn probe(millis: u64) -> Reading {
    Reading {
        time: Some(DAY.as_micros() as u64 + millis * 1_000),
        replication: Some(Id::of(b"history")),
        role: Some(Role::Primary),
        marker: marker(b"marker", Duration::ZERO),
        ..Reading::nothing(at(millis), at(millis))
    }
}

fn marker(id: &[u8], since: Duration) -> MarkerSeen {
    MarkerSeen::Found(Marker { id: Id::of(id), since: since.as_micros() as u64 })
}

/// A probe on a new connection, which also reports the server's run ID, uptime and durability.
fn connect(millis: u64, run: &[u8], uptime: Duration, durable: bool) -> Reading {
    Reading {
        run: Some(Run { id: Some(Id::of(run)), uptime: Some(uptime), durable }),
        ..probe(millis)
    }
}

fn known(durable: bool) -> Memory {
    let mut memory = Memory::new(Some(delay()));
    assert_eq!(memory.handle_reading(&connect(0, b"run", DAY, durable)), None);
    assert_eq!(memory.handle_count(COUNTER, at(0)), None);
    assert_eq!(memory.eligibility().objection(at(0)), None);
    memory
}

/// The probe counter of the node that `known` returns.
const COUNTER: u64 = 5;

/// A node that fsyncs every write, one second after a restart, with its probe counter intact.
fn durable_restart(millis: u64) -> Reading {
    let replication = Some(Id::of(b"another"));
    Reading {
        replication,
        probe_count: Some(COUNTER),
        ..connect(millis, b"other", Duration::from_secs(1), true)
    }
}

fn young(until: Instant) -> Option<Uncounted> {
    Some(Uncounted::TooYoung { until })
}

/// A node must have lost no data for delay × (1 + drift) + 2 ms. Its grants count from exactly that
/// moment.
#[test]
fn the_restart_delay_includes_the_drift_allowance() {
    assert_eq!(delay().min_age(), MIN_AGE);
    let eligibility = Eligibility::CountsFrom(at(10));
    assert_eq!(eligibility.objection(at(9)), young(at(10)));
    assert_eq!(eligibility.objection(at(10)), None);
}

/// The remaining time is reported only for a running restart delay with a known end.
#[test]
fn the_remaining_restart_delay_is_reported() {
    let from = Eligibility::CountsFrom(at(10));
    assert_eq!(from.remaining(at(7)), Some(Duration::from_millis(3)));
    assert_eq!(from.remaining(at(10)), None);
    assert_eq!(from.remaining(at(11)), None);
    for unknown in [
        Eligibility::UNSEEN,
        Eligibility::Replica,
        Eligibility::Several,
        Eligibility::SameAs(NodeId::new(0)),
    ] {
        assert_eq!(unknown.remaining(at(7)), None, "{unknown:?}");
    }
}

/// Uptime counts towards the restart delay, less one second because servers round their uptime.
#[test]
fn uptime_counts_towards_the_restart_delay() {
    let mut memory = Memory::new(Some(delay()));
    let young = connect(0, b"run", Duration::from_secs(4), false);

    assert_eq!(memory.handle_reading(&young), Some(Evidence::Young));
    assert_eq!(memory.eligibility(), Eligibility::CountsFrom(at(10_102 - 3_000)));
    // Later probes do not start the restart delay again.
    assert_eq!(memory.handle_reading(&probe(5_000)), None);
    assert_eq!(memory.eligibility(), Eligibility::CountsFrom(at(7_102)));
}

/// After a reconnect, a node's grant counts even in a round that began earlier, provided that the
/// node's restart delay had ended by then.
#[test]
fn reconnecting_to_a_long_running_node_starts_no_restart_delay() {
    let mut memory = known(false);
    assert_eq!(
        memory.handle_reading(&connect(20_000, b"run", DAY + Duration::from_secs(20), false)),
        None
    );
    assert_eq!(memory.eligibility().objection(at(19_000)), None);

    // An uptime of 13 s, less 1 s for rounding, exceeds the restart delay by 1,898 ms. So the delay
    // ended that long ago, less 1 % for drift.
    let mut memory = Memory::new(Some(delay()));
    assert_eq!(
        memory.handle_reading(&connect(5_000, b"run", Duration::from_secs(13), false)),
        None
    );
    assert_eq!(memory.eligibility().objection(at(5_000 - 1_879)), None);
    assert!(memory.eligibility().objection(at(5_000 - 1_880)).is_some());
}

/// A recent marker shows that the running server lost data, and the restart delay counts from the
/// marker's timestamp. A timestamp in the future starts one full restart delay.
#[test]
fn the_restart_delay_counts_from_the_timestamp_in_the_marker_key() {
    for (since, from) in [(DAY - Duration::from_secs(4), 6_102), (2 * DAY, 10_102)] {
        let mut memory = Memory::new(Some(delay()));
        let found = Reading { marker: marker(b"marker", since), ..connect(0, b"run", DAY, true) };

        assert_eq!(memory.handle_reading(&found), Some(Evidence::MarkedLately));
        assert_eq!(memory.eligibility(), Eligibility::CountsFrom(at(from)));
        let again = Reading { marker: marker(b"marker", since), ..probe(5_000) };
        assert_eq!(memory.handle_reading(&again), None);
        assert_eq!(memory.eligibility(), Eligibility::CountsFrom(at(from)));
    }
}

/// Every sign of data loss starts the restart delay at the time of its detection.
#[test]
fn signs_of_data_loss_start_the_restart_delay() {
    let with = |change: fn(&mut Reading)| {
        let mut reading = probe(20_000);
        change(&mut reading);
        reading
    };
    let cases = [
        (connect(20_000, b"other", Duration::from_secs(1), false), Evidence::Restarted),
        (connect(20_000, b"other", DAY, false), Evidence::Replaced),
        (
            with(|probe| {
                (probe.replication, probe.former) = (Some(Id::of(b"other")), probe.replication)
            }),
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
    assert_eq!(
        memory.handle_reading(&connect(20_000, b"run", DAY, false)),
        None,
        "the same run again"
    );
    let first_replica = with(|probe| probe.replication = Some(Id::of(b"other")));
    assert_eq!(known(false).handle_reading(&first_replica), None, "its first replica connected");
    // A clock that gains 1.19 s in 20 s is within the step threshold plus drift.
    let drifted = with(|probe| probe.time = probe.time.map(|time| time + 1_190_000));
    assert_eq!(known(false).handle_reading(&drifted), None);
}

/// A node without a marker does not vote until it has one. The restart delay then counts from the
/// new marker's timestamp.
#[test]
fn a_node_does_not_vote_until_it_has_a_marker_key() {
    let mut memory = Memory::new(Some(delay()));
    let unmarked = Reading { marker: MarkerSeen::Absent, ..connect(0, b"run", DAY, true) };
    memory.handle_reading(&unmarked);
    assert_eq!(memory.eligibility(), Eligibility::CountsFrom(Instant::FAR_FUTURE));

    let mut adopted = memory;
    assert_eq!(adopted.handle_reading(&probe(1)), None);
    assert_eq!(
        adopted.eligibility().objection(at(1)),
        None,
        "dated back to the start of the server"
    );

    let now = Reading { marker: marker(b"marker", DAY + Duration::from_millis(1)), ..probe(1) };
    assert_eq!(memory.handle_reading(&now), Some(Evidence::MarkedLately));
    assert_eq!(memory.eligibility(), Eligibility::CountsFrom(at(10_103)));

    // If the client is not permitted to use the marker, only the other evidence counts.
    let mut memory = Memory::new(Some(delay()));
    memory
        .handle_reading(&Reading { marker: MarkerSeen::Absent, ..connect(0, b"run", DAY, false) });
    memory.handle_reading(&Reading { marker: MarkerSeen::Unread, ..probe(1) });
    assert_eq!(memory.eligibility().objection(at(1)), None);
}

/// A restart causes no restart delay if the server fsyncs every write before and after it, and the
/// marker survived.
#[test]
fn a_durable_restart_starts_no_delay() {
    let young = Duration::from_secs(1);
    let restarted = durable_restart(20_000);
    assert_eq!(known(true).handle_reading(&restarted), None);

    // A new client has not seen the previous run, so it relies on the uptime.
    let mut fresh = Memory::new(Some(delay()));
    assert_eq!(fresh.handle_reading(&connect(0, b"run", young, true)), Some(Evidence::Young));

    // The restart delay does start if the marker is lost, or if either run does not fsync every
    // write.
    let mut lost = restarted;
    lost.marker = MarkerSeen::Absent;
    assert_eq!(known(true).handle_reading(&lost), Some(Evidence::MarkerLost));
    assert_eq!(known(false).handle_reading(&restarted), Some(Evidence::Restarted));
    let lax = connect(20_000, b"other", young, false);
    assert_eq!(known(true).handle_reading(&lax), Some(Evidence::Restarted));
    // A promotion starts the restart delay even on a server that fsyncs every write.
    let mut promoted = known(true);
    promoted.handle_reading(&Reading { role: Some(Role::Replica), ..probe(10_000) });
    assert_eq!(promoted.handle_reading(&probe(20_000)), Some(Evidence::RoleChanged));
}

/// A lower probe counter shows a rollback, with or without a restart. If the counter cannot be
/// read, a restart counts as data loss.
#[test]
fn a_rollback_starts_the_restart_delay() {
    let with = |probe_count| Reading { probe_count, ..durable_restart(20_000) };
    for (probe_count, cause) in [
        (Some(COUNTER), None),
        (Some(COUNTER + 3), None),
        (Some(COUNTER - 1), Some(Evidence::WentBack)),
        (Some(0), Some(Evidence::WentBack)),
        (None, Some(Evidence::Restarted)),
    ] {
        let mut memory = known(true);
        assert_eq!(memory.handle_reading(&with(probe_count)), cause, "{probe_count:?}");
        let objection = cause.and(young(at(20_000 + 10_102)));
        assert_eq!(memory.eligibility().objection(at(20_000)), objection, "{probe_count:?}");
    }

    let mut memory = known(false);
    let older = Reading { probe_count: Some(COUNTER - 1), ..probe(5_000) };
    assert_eq!(memory.handle_reading(&older), Some(Evidence::WentBack));
    assert_eq!(known(false).handle_count(COUNTER, at(5_000)), Some(Evidence::WentBack));
    assert_eq!(known(false).handle_count(COUNTER + 1, at(5_000)), None);

    let mut memory = known(false);
    memory.handle_refused_count();
    assert_eq!(memory.handle_reading(&older), None, "the node did not count since");
}

/// A process that started before the last probe, or reports a previous replication ID, is another
/// server and not a restart. Uptimes are accurate to one second.
#[test]
fn a_replaced_server_is_distinguished_from_a_restarted_one() {
    let up = |uptime| {
        let mut reading = durable_restart(20_000);
        reading.run =
            reading.run.map(|run| Run { uptime: Some(Duration::from_secs(uptime)), ..run });
        reading
    };
    let known = |probed| {
        let mut memory = known(true);
        memory.handle_reading(&probe(probed));
        memory
    };
    assert_eq!(known(15_000).handle_reading(&up(5)), None, "started at the last probe, perhaps");
    assert_eq!(known(15_000).handle_reading(&up(6)), None);
    assert_eq!(known(15_000).handle_reading(&up(7)), Some(Evidence::Replaced));
    assert_eq!(known(15_000).handle_reading(&up(1_000)), Some(Evidence::Replaced));

    // Any previous replication ID counts. The old server's ID may have changed after the last
    // probe, when its first replica connected.
    for former in [&b"history"[..], b"some other"] {
        let promoted = Reading { former: Some(Id::of(former)), ..durable_restart(20_000) };
        assert_eq!(known(15_000).handle_reading(&promoted), Some(Evidence::Replaced));
    }
}

/// A new client recognises a promoted replica: it reports a previous replication ID, and lacks the
/// canary script.
#[test]
fn a_new_client_detects_a_promoted_replica() {
    let first = |change: fn(&mut Reading)| {
        let mut memory = Memory::new(Some(delay()));
        let former = Some(Id::of(b"another"));
        let has_served = Some(false);
        let mut reading = Reading { former, has_served, ..connect(0, b"run", DAY, true) };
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

/// A restart more than a minute after the last probe is not trusted: later writes may have been
/// lost unnoticed.
#[test]
fn a_durable_restart_long_after_the_last_probe_starts_the_restart_delay() {
    for (millis, cause) in [(75_000, None), (75_001, Some(Evidence::Restarted))] {
        let mut memory = known(true);
        memory.handle_reading(&probe(15_000));
        assert_eq!(memory.handle_reading(&durable_restart(millis)), cause);
    }
    let mut memory = known(true);
    memory.handle_reading(&probe(15_000));
    let mut undated = durable_restart(75_001);
    undated.run = undated.run.map(|run| Run { uptime: None, ..run });
    assert!(memory.handle_reading(&undated).is_some(), "it may have begun a moment ago");
}

/// If an earlier run ID reappears, several servers take turns behind one address. That node does
/// not vote until its run ID has stayed the same for a minute.
#[test]
fn servers_that_alternate_behind_one_address_do_not_vote() {
    let mut memory = known(false);
    assert_eq!(
        memory.handle_reading(&connect(5_000, b"second", DAY, false)),
        Some(Evidence::Replaced)
    );
    assert!(matches!(memory.eligibility(), Eligibility::CountsFrom(_)), "once is a restart");

    memory.handle_reading(&connect(10_000, b"run", DAY, false));

    assert_eq!(memory.eligibility().objection(at(100_000)), Some(Uncounted::SeveralServers));
    memory.handle_reading(&probe(69_999));
    assert_eq!(memory.eligibility(), Eligibility::Several);
    memory.handle_reading(&probe(70_000));
    assert_eq!(memory.eligibility().objection(at(70_000)), None);
}

/// If a marker disappears and is back after a restart, the restart still counts as data loss.
#[test]
fn a_restart_counts_as_data_loss_even_if_a_missing_marker_reappears() {
    let mut memory = known(true);
    let gone = Reading { marker: MarkerSeen::Absent, ..probe(5_000) };
    assert_eq!(memory.handle_reading(&gone), Some(Evidence::MarkerLost));
    memory.handle_reading(&durable_restart(10_000));
    assert_eq!(memory.eligibility(), Eligibility::CountsFrom(at(10_000).after(MIN_AGE)));
}

/// A reappearing run ID is recognised if it is among the last eight.
#[test]
fn a_reappearing_run_id_is_recognised_among_the_last_eight() {
    for (others, noticed) in [(1, true), (2, true), (8, true), (9, false)] {
        let mut memory = known(false);
        for other in 0..others {
            let run = format!("other {other}");
            memory.handle_reading(&connect(5_000 * (other + 1), run.as_bytes(), DAY, false));
        }
        memory.handle_reading(&connect(100_000, b"run", DAY, false));
        assert_eq!(memory.eligibility() == Eligibility::Several, noticed, "{others} others");
    }
}

/// Once clock jumps turn out to be a pause of the client, the restart delays that they caused are
/// withdrawn. Restart delays with other causes continue.
#[test]
fn a_client_pause_starts_no_restart_delay() {
    let minute = Duration::from_secs(60);
    let ahead = |millis| {
        let mut reading = probe(millis);
        reading.time = reading.time.map(|time| time + 60_000_000);
        reading
    };
    let mut clock = ClientClock::new(Quorum::of(3).unwrap());
    let mut memories = [known(false), known(false)];
    memories[0].handle_reading(&Reading { probe_count: Some(0), ..probe(1_000) });
    let pause = memories.iter_mut().enumerate().find_map(|(node, memory)| {
        assert_eq!(memory.handle_reading(&ahead(5_000)), Some(Evidence::ClockSet));
        assert!(memory.eligibility().objection(at(12_000)).is_some());
        clock.handle_jump(NodeId::new(node), memory.jump().expect("ahead by a minute"))
    });
    let pause = pause.expect("two of three");
    assert!(pause.by() >= minute && pause.by() < minute + Duration::from_secs(6), "{pause:?}");

    for (node, memory) in memories.iter_mut().enumerate() {
        assert!(memory.has_unexplained_jump() && !known(false).has_unexplained_jump());
        assert!(memory.handle_pause(pause) && !memory.handle_pause(pause));
        let lost = if node == 0 { Some(()) } else { None };
        let objection = memory.eligibility().objection(at(6_000));
        assert_eq!(objection.map(|_| ()), lost, "{objection:?}");
        // Advancing the client's clock after the pause must not shorten a restart delay that was
        // already running.
        assert_eq!(memory.eligibility().objection(at(11_000 + 60_000)).map(|_| ()), lost);
        // The next probe is timed on the corrected clock.
        let next =
            Reading { time: ahead(10_000).time, ..probe(10_000 + pause.by().as_millis() as u64) };
        assert_eq!(memory.handle_reading(&next), None);
    }
}

/// A step of a node's clock starts a restart delay and flags the marker for replacement. A later
/// pause of the client's clock must cancel neither.
#[test]
fn a_client_pause_does_not_cancel_the_delay_for_an_earlier_clock_step() {
    let ahead = |millis: u64, by: u64| {
        let mut reading = probe(millis);
        reading.time = reading.time.map(|time| time + by * 1_000_000);
        reading
    };
    for paused_at in [5_500, 10_000] {
        let mut clock = ClientClock::new(Quorum::of(3).unwrap());
        let mut memories = [known(false), known(false), known(false)];
        assert_eq!(memories[1].handle_reading(&ahead(5_000, 60)), Some(Evidence::ClockSet));

        let pause = memories.iter_mut().enumerate().filter_map(|(node, memory)| {
            let earlier = if node == 1 { 60 } else { 0 };
            assert_eq!(
                memory.handle_reading(&ahead(paused_at, earlier + 20)),
                Some(Evidence::ClockSet)
            );
            clock.handle_jump(NodeId::new(node), memory.jump().expect("ahead by 20 s"))
        });
        let pause = pause.last().expect("all three");

        let later = paused_at + pause.by().as_millis() as u64;
        for (node, memory) in memories.iter_mut().enumerate() {
            assert!(memory.handle_pause(pause));
            let is_delayed = node == 1;
            assert_eq!(
                memory.eligibility().objection(at(15_101)).is_some(),
                is_delayed,
                "n{node} after {paused_at}"
            );
            let next = Reading {
                time: ahead(paused_at + 1_000, 20 + 60 * u64::from(is_delayed)).time,
                ..probe(later + 1_000)
            };
            assert_eq!(memory.handle_reading(&next), None);
            assert_eq!(memory.is_marker_outdated(), is_delayed, "n{node} after {paused_at}");
        }
    }
}

/// A replica does not vote, and its restart delay starts when its promotion is detected.
#[test]
fn replicas_do_not_vote() {
    let mut memory = known(false);
    memory.handle_reading(&Reading { role: Some(Role::Replica), ..probe(1_000) });
    assert_eq!(memory.eligibility(), Eligibility::Replica);

    memory.handle_reading(&probe(2_000));
    assert_eq!(memory.eligibility(), Eligibility::CountsFrom(at(2_000 + 10_102)));
}

/// Without a restart delay every primary votes at once, but replicas still do not.
#[test]
fn without_a_restart_delay_primaries_vote_at_once() {
    let mut memory = Memory::new(None);
    let unmarked =
        Reading { marker: MarkerSeen::Absent, ..connect(0, b"run", Duration::ZERO, false) };
    assert_eq!(memory.handle_reading(&unmarked), None);
    assert_eq!(memory.eligibility().objection(Instant::default()), None);

    memory.handle_reading(&Reading { role: Some(Role::Replica), ..probe(1) });
    assert_eq!(memory.eligibility().objection(at(1)), Some(Uncounted::Replica));
}

/// Vote eligibility applies only to grants. A reply that names another holder is passed on
/// unchanged, even from an ineligible node.
#[test]
fn vote_eligibility_affects_only_grants() {
    let eligibility = Eligibility::CountsFrom(at(1));
    assert_eq!(
        eligibility.weigh(Reply::Granted, at(0)),
        Reply::Uncounted(Uncounted::TooYoung { until: at(1) })
    );
    assert_eq!(eligibility.weigh(Reply::Granted, at(1)), Reply::Granted);
    let held = Reply::Held(Holder::UNNAMED);
    assert_eq!(eligibility.weigh(held.clone(), at(0)), held);
    let same = Eligibility::SameAs(NodeId::new(0));
    assert_eq!(
        same.weigh(Reply::Granted, at(9)),
        Reply::Uncounted(Uncounted::SameServer(NodeId::new(0)))
    );
}

/// The threshold for a clock step is one second plus drift, in both directions.
#[test]
fn a_clock_step_is_detected_beyond_one_second_plus_drift() {
    for (micros, cause) in [
        (1_200_000, None),
        (1_200_001, Some(Evidence::ClockSet)),
        (-1_200_000, None),
        (-1_200_001, Some(Evidence::ClockSet)),
    ] {
        let probe = probe(20_000);
        let off =
            Reading { time: probe.time.and_then(|time| time.checked_add_signed(micros)), ..probe };
        assert_eq!(known(false).handle_reading(&off), cause, "{micros}");
    }
}

/// The restart delay starts if a node reports no uptime. It also starts if the node reports a new
/// replication ID together with a previous one, as a promoted replica does.
#[test]
fn a_missing_uptime_or_a_promotion_starts_the_restart_delay() {
    let run = Some(Run { id: Some(Id::of(b"run")), uptime: None, durable: false });
    let mut memory = Memory::new(Some(delay()));
    assert_eq!(memory.handle_reading(&Reading { run, ..probe(0) }), Some(Evidence::Undated));

    let replication = Some(Id::of(b"other"));
    let former = Some(Id::of(b"a third"));
    let other = Reading { replication, former, ..connect(20_000, b"run", DAY, true) };
    assert_eq!(known(true).handle_reading(&other), Some(Evidence::RoleChanged));
}

/// Evidence that does not postpone the vote further is not reported again.
#[test]
fn repeated_evidence_of_data_loss_is_reported_once() {
    let mut memory = Memory::new(Some(delay()));
    let young = |millis| connect(millis, b"run", Duration::from_millis(4_000 + millis), false);
    assert_eq!(memory.handle_reading(&young(0)), Some(Evidence::Young));
    assert_eq!(memory.handle_reading(&young(1_000)), None);
    assert_eq!(memory.eligibility(), Eligibility::CountsFrom(at(7_102)));
}

#[test]
fn an_unprobed_node_counts_as_too_young() {
    assert_eq!(Eligibility::UNSEEN.objection(at(10_000)), young(Instant::FAR_FUTURE));
}

/// The marker is flagged for replacement after a data loss that new clients cannot detect, unless
/// another client has already replaced it.
#[test]
fn data_loss_that_new_clients_cannot_detect_requires_a_new_marker() {
    let other = |since| marker(b"other", DAY + Duration::from_millis(since));
    let promoted = Reading { former: Some(Id::of(b"history")), ..durable_restart(5_000) };
    let elsewhere = Reading { probe_count: Some(COUNTER), ..connect(5_000, b"other", DAY, true) };
    let history =
        |former| Reading { replication: Some(Id::of(b"another")), former, ..probe(5_000) };
    for (what, reading, outdated) in [
        ("nothing", probe(5_000), false),
        ("its own restart", durable_restart(5_000), false),
        ("another server", promoted, true),
        ("one that ran before the last probe", elsewhere, true),
        ("its first replica", history(None), false),
        ("a promotion", history(Some(Id::of(b"a third"))), true),
        ("an older state", Reading { probe_count: Some(COUNTER - 1), ..probe(5_000) }, true),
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
    memory.handle_count(COUNTER, at(1));
    assert!(memory.is_marker_outdated(), "a count that did not rise");
}

/// Each data loss flags the current marker for replacement once, however recent that marker is.
#[test]
fn each_data_loss_requires_one_new_marker() {
    let mut memory = known(true);
    let older = |millis, probe_count| Reading { probe_count: Some(probe_count), ..probe(millis) };
    memory.handle_reading(&older(5_000, COUNTER - 2));
    assert!(memory.is_marker_outdated());
    for (millis, probe_count) in [(5_001, COUNTER - 2), (5_003, COUNTER - 3), (5_005, COUNTER - 4)]
    {
        let new = marker(&[millis as u8], DAY + Duration::from_millis(millis + 1_000));
        memory.handle_reading(&Reading { marker: new, probe_count: None, ..probe(millis) });
        assert!(!memory.is_marker_outdated(), "{millis}: renewed");
        memory.handle_count(probe_count + 1, at(millis));
        assert!(!memory.is_marker_outdated(), "{millis}: the count goes on from the older state");
        memory.handle_reading(&Reading { marker: new, ..older(millis + 1, probe_count - 1) });
        assert!(memory.is_marker_outdated(), "{millis}: another loss");
    }
}

/// A forward step of the node's clock makes the marker look older than it is, which would shorten
/// new clients' restart delay. So the marker is replaced, once a pause of the client has been ruled
/// out.
#[test]
fn the_marker_is_replaced_after_a_forward_step_of_the_nodes_clock() {
    let ahead = |millis| Reading { time: probe(millis + 20_000).time, ..probe(millis) };
    let mut memory = known(true);
    memory.handle_reading(&ahead(5_000));
    assert!(memory.awaits_clock() && !memory.is_marker_outdated());
    memory.handle_reading(&ahead(5_999));
    assert!(memory.awaits_clock() && !memory.is_marker_outdated());
    memory.handle_reading(&ahead(6_000));
    assert!(!memory.awaits_clock() && memory.is_marker_outdated());

    let new = marker(b"new", DAY + Duration::from_millis(26_001));
    memory.handle_reading(&Reading { marker: new, ..ahead(6_002) });
    assert!(!memory.is_marker_outdated(), "renewed");
}

/// After 100 s, the uptime may be off by 2 s for rounding and by 1 s for drift.
#[test]
fn without_a_run_id_an_uptime_that_does_not_fit_the_elapsed_time_shows_a_restart() {
    for (id, grown_by, restarted) in [
        (None, 96, true),
        (None, 97, false),
        (None, 103, false),
        (None, 104, true),
        (Some(Id::of(b"run")), 96, false),
    ] {
        let reading = |millis, uptime| Reading {
            run: Some(Run { id, uptime: Some(uptime), durable: false }),
            ..probe(millis)
        };
        let mut memory = Memory::new(Some(delay()));
        memory.handle_reading(&reading(0, DAY));
        let evidence =
            memory.handle_reading(&reading(100_000, DAY + Duration::from_secs(grown_by)));
        assert_eq!(evidence.is_some(), restarted, "{id:?}, {grown_by} s");
    }
}

#[test]
fn a_group_that_fails_back_to_its_old_primary_votes_after_the_restart_delay() {
    let mut memory = known(false);
    memory.expect_failovers();
    memory.handle_reading(&connect(1_000, b"other", DAY, false));
    memory.handle_reading(&connect(2_000, b"run", DAY, false));
    assert_eq!(memory.eligibility(), Eligibility::CountsFrom(at(2_000).after(MIN_AGE)));
}

#[test]
fn a_probe_counter_that_could_not_be_raised_does_not_prove_a_restart_durable() {
    let mut memory = known(true);
    memory.handle_refused_count();
    assert_eq!(memory.handle_reading(&durable_restart(5_000)), Some(Evidence::Restarted));
}

/// A pause of the client between 1 s and 5 s, which all of its nodes showed. It lasted at most a
/// minute, and may have been shorter by `within` milliseconds.
fn pause_of_a_minute(nodes: usize, within: u64) -> Paused {
    let within = Duration::from_millis(within);
    let jump = Jump { by: Duration::from_secs(60), within, after: at(1_000), before: at(5_000) };
    let mut clock = ClientClock::new(Quorum::of(nodes).unwrap());
    (0..nodes).find_map(|node| clock.handle_jump(NodeId::new(node), jump)).unwrap()
}

#[test]
fn the_uncertainty_of_a_client_pause_prolongs_a_running_restart_delay_once() {
    let mut memory = Memory::new(Some(delay()));
    memory.handle_reading(&connect(0, b"run", Duration::ZERO, false));
    for _ in 0..2 {
        assert!(!memory.handle_pause(pause_of_a_minute(3, 300)));
        assert_eq!(memory.eligibility(), Eligibility::CountsFrom(at(300).after(MIN_AGE)));
    }
}

/// The node shows no jump if it is new or hides its time, and another one if its own clock was
/// stepped too.
#[test]
fn a_restart_delay_that_began_before_a_pause_was_noticed_keeps_its_length() {
    let restarted = connect(5_000, b"other", Duration::ZERO, false);
    for (mut memory, reading) in [
        (Memory::new(Some(delay())), restarted),
        (known(false), Reading { time: None, ..restarted }),
        (known(false), Reading { time: probe(200_000).time, ..probe(5_000) }),
    ] {
        memory.handle_reading(&reading);
        memory.handle_pause(pause_of_a_minute(3, 0));
        assert_eq!(memory.eligibility(), Eligibility::CountsFrom(at(65_000).after(MIN_AGE)));
    }
}

/// The node's only probe came before the pause, or after it and before the client's clock was
/// corrected.
#[test]
fn after_a_client_pause_only_a_real_step_is_detected_on_a_node_that_showed_no_jump() {
    for (sent, node_time) in [(0, 0), (5_000, 65_000)] {
        for (step, evidence) in [(0, None), (20_000, Some(Evidence::ClockSet))] {
            let mut memory = Memory::new(Some(delay()));
            memory.handle_reading(&Reading { time: probe(node_time).time, ..probe(sent) });
            memory.handle_pause(pause_of_a_minute(3, 0));
            let next = Reading { time: probe(70_000 + step).time, ..probe(70_000) };
            assert_eq!(memory.handle_reading(&next), evidence, "probed at {sent}");
        }
    }
}

/// The marker is replaced only if other nodes show that this node's clock was stepped as well.
#[test]
fn a_jump_that_a_client_pause_does_not_fully_explain_keeps_its_whole_restart_delay() {
    for (nodes, jump, replaces_marker) in [(1, 60_000, false), (3, 62_000, true)] {
        let mut memory = known(false);
        memory.handle_reading(&Reading { time: probe(5_000 + jump).time, ..probe(5_000) });
        assert!(!memory.handle_pause(pause_of_a_minute(nodes, 0)));
        assert_eq!(memory.eligibility(), Eligibility::CountsFrom(at(65_000).after(MIN_AGE)));
        assert_eq!(memory.awaits_clock(), replaces_marker);
    }
}

#[test]
fn a_restart_delay_that_has_just_ended_is_not_reported() {
    let reading = Reading { marker: marker(b"marker", DAY - MIN_AGE), ..probe(0) };
    assert_eq!(Memory::new(Some(delay())).handle_reading(&reading), None);
}
