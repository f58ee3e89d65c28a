//! `run --schedule` and `--every` on hosts with their own clocks and time zones.

use std::process::Output;

use harness::{Server, ServerSet};
use jiff::{SignedDuration, Timestamp};

use crate::support::*;

/// Hosts and their node, at a time that the test sets.
struct Hosts {
    cluster: ServerSet,
    scratch: Scratch,
    faketime: std::path::PathBuf,
}

impl Hosts {
    fn start() -> Option<Self> {
        let Some(faketime) = harness::faketime() else {
            harness::skip("needs libfaketime");
            return None;
        };
        let scratch = Scratch::new();
        let clock = scratch.path("node-clock");
        harness::set_clock(&clock, 0.0);
        let cluster =
            ServerSet::start_with(1, |_| Server::builder().aof().clock_in(&faketime, &clock));
        Some(Self { cluster, scratch, faketime })
    }

    fn set_clock(&self, name: &str, now: &str) {
        let offset = Timestamp::now().duration_until(now.parse().unwrap());
        harness::set_clock(&self.scratch.path(name), offset.as_secs_f64());
    }

    /// Starts a job that prints its period, on a host in `zone` whose clock shows `now`. The node's
    /// clock stays as it is.
    fn run_with_own_clock(&self, zone: &str, now: &str, flags: &[&str]) -> Output {
        self.set_clock("clock", now);
        // A step of the node's clock looks like a restart.
        let run = ["run", "--no-restart-delay"];
        let command = ["job", "--", "printenv", "REDQUORUM_PERIOD"];
        let mut command = cli(&self.cluster, &[&run[..], flags, &command].concat());
        let clock = self.scratch.path("clock");
        harness::with_clock_in(&mut command, &self.faketime, &clock).env("TZ", zone);
        run_to_end(command)
    }

    /// Like [`Self::run_with_own_clock`], with the same time on the node.
    fn try_run(&self, zone: &str, now: &str, flags: &[&str]) -> Output {
        self.set_clock("node-clock", now);
        self.run_with_own_clock(zone, now, flags)
    }

    #[track_caller]
    fn run(&self, zone: &str, now: &str, flags: &[&str]) -> Output {
        let output = self.try_run(zone, now, flags);
        assert_eq!(code(&output), 0, "{output:?}");
        output
    }
}

/// What becomes of one start of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Start {
    Runs,
    Skips,
    Refused,
}

use Start::{Refused, Runs, Skips};

impl Start {
    #[track_caller]
    fn of(output: &Output) -> Self {
        match (code(output), out(output).is_empty()) {
            (0, false) => Runs,
            (0, true) => Skips,
            (exit::CONFIG, true) if err(output).contains("--again") => Refused,
            _ => panic!("{output:?}"),
        }
    }
}

/// The starts of one job: the host's zone, the time, the flags separated by `|`, and the result.
type Story = &'static [(&'static str, &'static str, &'static str, Start)];

const BERLIN: &str = "Europe/Berlin";
const LONDON: &str = "Europe/London";
const NEW_YORK: &str = "America/New_York";
const AT_THREE: &str = "--schedule|0 3 * * *";

fn play(stories: &[(&str, Story)]) {
    for (name, starts) in stories {
        let Some(hosts) = Hosts::start() else { return };
        for (zone, now, flags, expected) in *starts {
            let flags: Vec<_> = ["-q"].into_iter().chain(flags.split('|')).collect();
            let output = hosts.try_run(zone, now, &flags);
            assert_eq!(Start::of(&output), *expected, "{name}, at {now}: {output:?}");
        }
    }
}

#[test]
fn a_start_that_a_mistake_would_skip_or_repeat_is_refused() {
    play(&[
        (
            "hosts in two zones",
            &[
                (BERLIN, "2030-01-10T03:00+01:00", AT_THREE, Runs),
                ("UTC", "2030-01-10T03:00Z", AT_THREE, Refused),
                ("UTC", "2030-01-10T03:01Z", "--schedule|0 3 * * *|--again", Runs),
                ("UTC", "2030-01-10T03:02Z", AT_THREE, Skips),
            ],
        ),
        (
            "the hours of two zones",
            &[
                (BERLIN, "2030-01-10T03:00Z", "--every|hour", Runs),
                ("UTC", "2030-01-10T03:00Z", "--every|hour", Refused),
            ],
        ),
        (
            "two spellings of one time",
            &[
                ("UTC", "2030-01-10T03:00Z", AT_THREE, Runs),
                ("UTC", "2030-01-10T09:00Z", "--once|2030-01-10T04:00+01:00", Refused),
            ],
        ),
        (
            "two schedules under one name",
            &[
                ("UTC", "2030-01-10T00:00Z", "--schedule|@hourly", Runs),
                ("UTC", "2030-01-10T00:00Z", "--schedule|@daily", Refused),
                ("UTC", "2030-01-10T00:01Z", "--schedule|@daily|--again", Runs),
            ],
        ),
        (
            "TZ=UTC in a London crontab, when summer time begins",
            &[
                ("UTC", "2030-03-30T03:00Z", AT_THREE, Runs),
                ("UTC", "2030-03-31T03:00+01:00", AT_THREE, Refused),
                (
                    "UTC",
                    "2030-03-31T03:01+01:00",
                    "--schedule|0 3 * * *|--zone|Europe/London",
                    Runs,
                ),
            ],
        ),
    ]);
}

#[test]
fn ordinary_changes_and_starts_by_hand_are_not_refused() {
    const IN_THE_CHANGE: &str = "--schedule|30 2 * * *";
    play(&[
        (
            "summer time begins",
            &[
                (BERLIN, "2030-03-30T02:30+01:00", IN_THE_CHANGE, Runs),
                (BERLIN, "2030-03-31T03:00+02:00", IN_THE_CHANGE, Runs),
                (BERLIN, "2030-03-31T03:30+02:00", IN_THE_CHANGE, Skips),
                (BERLIN, "2030-04-01T02:30+02:00", IN_THE_CHANGE, Runs),
            ],
        ),
        (
            "summer time ends",
            &[
                (BERLIN, "2030-10-26T02:30+02:00", IN_THE_CHANGE, Runs),
                (BERLIN, "2030-10-27T02:30+02:00", IN_THE_CHANGE, Runs),
                (BERLIN, "2030-10-27T02:30+01:00", IN_THE_CHANGE, Skips),
                (BERLIN, "2030-10-28T02:30+01:00", IN_THE_CHANGE, Runs),
            ],
        ),
        (
            "an hourly job in the repeated hour",
            &[
                (BERLIN, "2030-10-27T02:00+02:00", "--schedule|@hourly", Runs),
                (BERLIN, "2030-10-27T02:00+01:00", "--schedule|@hourly", Runs),
            ],
        ),
        (
            "an hourly job in two zones",
            &[
                (BERLIN, "2030-01-10T03:00+01:00", "--schedule|@hourly", Runs),
                (LONDON, "2030-01-10T02:00Z", "--schedule|@hourly", Skips),
                (LONDON, "2030-01-10T03:00Z", "--schedule|@hourly", Runs),
            ],
        ),
        (
            "a move to another zone, and back",
            &[
                (BERLIN, "2030-01-10T03:00+01:00", AT_THREE, Runs),
                (NEW_YORK, "2030-01-11T03:00-05:00", AT_THREE, Runs),
                (BERLIN, "2030-01-12T03:00+01:00", AT_THREE, Runs),
            ],
        ),
        (
            "a new schedule",
            &[
                ("UTC", "2030-01-10T03:00Z", AT_THREE, Runs),
                ("UTC", "2030-01-10T15:00Z", "--schedule|0 3,15 * * *", Runs),
                ("UTC", "2030-01-11T03:00Z", "--schedule|0 3,15 * * *", Runs),
                ("UTC", "2030-01-11T04:00Z", "--schedule|0 4 * * *", Runs),
            ],
        ),
        (
            "a backfill and a rerun",
            &[
                ("UTC", "2030-01-10T03:00Z", AT_THREE, Runs),
                ("UTC", "2030-01-10T09:00Z", "--once|2030-01-09T03:00:00Z", Runs),
                ("UTC", "2030-01-10T09:01Z", "--once|2030-01-10T03:00:00Z", Skips),
                ("UTC", "2030-01-10T09:02Z", "--once|2030-01-10T03:00:00Z|--again", Runs),
                ("UTC", "2030-01-10T15:00Z", AT_THREE, Skips),
                ("UTC", "2030-01-11T03:00Z", AT_THREE, Runs),
            ],
        ),
        (
            "yesterday's run of --every, made up for in the morning",
            &[
                ("UTC", "2030-01-09T20:30Z", "--every|day", Runs),
                ("UTC", "2030-01-11T09:00Z", "--once|2030-01-10", Runs),
                ("UTC", "2030-01-11T20:30Z", "--every|day", Runs),
            ],
        ),
        (
            "a late start by hand, with the zone",
            &[
                ("UTC", "2030-01-10T03:00Z", "--schedule|0 3 * * *|--zone|UTC", Runs),
                ("UTC", "2030-01-11T02:00Z", "--schedule|0 3 * * *|--zone|UTC", Skips),
            ],
        ),
        (
            "a start by hand at the weekend",
            &[
                ("UTC", "2030-01-11T03:00Z", "--schedule|0 3 * * 1-5", Runs),
                ("UTC", "2030-01-12T12:00Z", "--schedule|0 3 * * 1-5", Skips),
            ],
        ),
    ]);
}

#[test]
fn a_wrong_clock_is_refused_only_if_it_gives_another_period() {
    let Some(hosts) = Hosts::start() else { return };
    hosts.set_clock("node-clock", "2030-01-10T23:57Z");
    let start = |now, flags: &[&str]| {
        let output =
            hosts.run_with_own_clock("UTC", now, &[&["-q", "--every=day"], flags].concat());
        assert!(err(&output).contains("this host's clock is"), "{output:?}");
        Start::of(&output)
    };

    assert_eq!(start("2030-01-11T23:57Z", &[]), Refused);
    assert_eq!(start("2030-01-09T23:57Z", &[]), Refused);
    assert!(
        !hosts.cluster[0].exists("locks:{locks:job}:redquorum:history"),
        "a refusal is no attempt"
    );

    assert_eq!(start("2030-01-10T20:00Z", &[]), Runs, "the same period");
    assert_eq!(start("2030-01-11T00:02Z", &[]), Runs, "only five minutes early");
    assert_eq!(start("2030-01-09T23:57Z", &["--again"]), Runs);
}

#[test]
fn a_standby_is_refused_if_the_run_ahead_of_it_succeeds_under_another_id() {
    let (cluster, scratch) = (durable_node(), Scratch::new());
    let start = |id, script| {
        let flags = ["run", "--wait=forever", "--once", id, "job", "--", "sh", "-c", script];
        let mut command = cli(&cluster, &flags);
        command.current_dir(scratch.dir());
        spawn(command)
    };
    let work = "echo started >&2; : > busy; while [ -e busy ]; do sleep 0.02; done";
    let mut first = start("2020-01-01T00:00:00Z", work);
    first.wait_for_stderr("started");
    let mut standby = start("2020-01-01T01:00+01:00", "echo ran");
    standby.wait_for_stderr("waiting for");

    std::fs::remove_file(scratch.path("busy")).expect("remove a file");

    let output = standby.end();
    assert_eq!(Start::of(&output), Refused);
    assert!(err(&output).contains("--once 2020-01-01T00:00:00Z"), "{output:?}");
    assert!(!cluster[0].exists("locks:job"));
}

#[test]
fn a_monthly_job_runs_once_a_month_whatever_the_zones_of_its_hosts() {
    const ZONES: [&str; 4] =
        ["Europe/Berlin", "Europe/London", "America/New_York", "Australia/Lord_Howe"];
    for (index, zone) in ZONES.into_iter().enumerate() {
        let Some(hosts) = Hosts::start() else { return };
        let flags = ["--schedule", "0 1 1 * *", "--zone", zone];
        for month in 1..=12 {
            let due =
                jiff::civil::date(2027, month, 1).at(1, 0, 0, 0).in_tz(zone).unwrap().timestamp();
            let late = due + SignedDuration::from_hours(27 * 24);
            let on_time = hosts.run("UTC", &due.to_string(), &flags);
            let catching_up = hosts.run(ZONES[(index + 1) % 4], &late.to_string(), &flags);
            assert_eq!(
                [out(&on_time), out(&catching_up)],
                [format!("{due}\n"), String::new()],
                "{zone}"
            );
            assert!(
                !(err(&on_time) + &err(&catching_up)).contains("time zone"),
                "{on_time:?} {catching_up:?}"
            );
        }
    }
}

#[test]
fn a_late_catch_up_run_does_not_suppress_the_next_scheduled_run() {
    let Some(hosts) = Hosts::start() else { return };
    let run = |now| out(&hosts.run("Europe/London", now, &["--schedule", "30 20 * * *"]));
    assert_eq!(run("2027-07-02T08:00+01:00"), "2027-07-01T19:30:00Z\n");
    assert_eq!(run("2027-07-02T20:30+01:00"), "2027-07-02T19:30:00Z\n");
    assert_eq!(run("2027-07-03T08:00+01:00"), "");
}

#[test]
fn a_job_with_a_zone_is_warned_of_a_skip_long_after_the_last_run() {
    let Some(hosts) = Hosts::start() else { return };
    let run = |now| err(&hosts.run("UTC", now, &["-q", "--every=month", "--zone=UTC"]));
    assert_eq!(run("2030-03-01T00:00Z"), "");
    assert_eq!(run("2030-03-01T00:01Z"), "");
    assert!(run("2030-03-31T23:00Z").contains("31 d ago. That is about one period or more"));
}

#[test]
fn the_advice_on_zones_allows_for_a_change_on_the_only_host() {
    let Some(hosts) = Hosts::start() else { return };
    let run = |zone, now| hosts.try_run(zone, now, &["-q", "--schedule", "0 3 * * *"]);
    run(BERLIN, "2030-01-10T03:00+01:00");

    let (same_day, next_day) = (run("UTC", "2030-01-10T03:00Z"), run("UTC", "2030-01-11T03:00Z"));

    assert_eq!([&same_day, &next_day].map(Start::of), [Refused, Runs]);
    for output in [same_day, next_day] {
        assert!(err(&output).contains("unless you have just changed the zone"), "{output:?}");
    }
    assert_eq!(err(&run("UTC", "2030-01-12T03:00Z")), "");
}

/// Runs a job with these flags at noon on 28 January 2027, and again at `later`, when it must be
/// skipped. Returns whether that draws a warning.
fn warns_of_skip(flags: &str, later: &str) -> Option<bool> {
    let hosts = Hosts::start()?;
    let flags: Vec<_> = ["-q"].into_iter().chain(flags.split(' ')).collect();
    assert_eq!(Start::of(&hosts.run("UTC", "2027-01-28T12:00Z", &flags)), Runs);

    let output = hosts.run("UTC", later, &flags);

    assert_eq!(Start::of(&output), Skips, "{flags:?}");
    Some(err(&output).contains("come round again"))
}

#[test]
fn a_skip_for_an_old_success_warns_if_the_id_may_recur() {
    const NEXT_DAY: &str = "2027-01-29T12:00Z";
    for (flags, later, expected) in [
        ("--once backup-Tue", NEXT_DAY, true),
        ("--once week-01", NEXT_DAY, true),
        ("--once 0300", NEXT_DAY, true),
        ("--once release-42", NEXT_DAY, true),
        // Another host starts late.
        ("--once backup-Tue", "2027-01-29T07:00Z", false),
        // The warning names this way out.
        ("--once release-42 --retention 1098d", NEXT_DAY, false),
        ("--once 9fceb02", NEXT_DAY, false),
        ("--once backup-2027-01-28", NEXT_DAY, false),
        // A monthly job may start every day.
        ("--once 27-01", "2027-02-27T12:00Z", false),
        ("--once 27-01", "2027-03-02T12:00Z", true),
    ] {
        let Some(warns) = warns_of_skip(flags, later) else { return };
        assert_eq!(warns, expected, "{flags}, at {later}");
    }
}

#[test]
fn a_day_that_may_be_a_month_runs_again_next_year() {
    for id in ["01-28", "28/01", "Jan-28"] {
        let Some(hosts) = Hosts::start() else { return };
        let start = |now| Start::of(&hosts.run("UTC", now, &["--once", id]));

        let starts = ["2027-01-28T03:00Z", "2027-04-28T03:00Z", "2028-01-28T03:00Z"].map(start);

        assert_eq!(starts, [Runs, Skips, Runs], "{id}");
    }
}

#[test]
fn differing_host_time_zones_cause_a_warning_without_the_zone_flag() {
    let cluster = durable_node();
    let run = |zone: &str, words: &str| {
        let mut command = cli(&cluster, &words.split(' ').collect::<Vec<_>>());
        command.env("TZ", zone);
        run_to_end(command)
    };
    assert_eq!(err(&run("UTC", "run --every month a -- true")), "");
    let other = err(&run("CET-1", "run --every day a -- true"));
    assert!(
        other.contains("another time zone (UTC+00, pid") && other.contains("here (UTC+01)"),
        "{other}"
    );

    let named = "run --every hour --zone Asia/Kolkata --again b -- printenv REDQUORUM_PERIOD";
    for output in ["UTC", "CET-1"].map(|zone| run(zone, named)) {
        assert!(out(&output).ends_with("+05:30\n") && err(&output).is_empty(), "{output:?}");
    }
}

#[test]
fn time_zones_that_yield_the_same_periods_cause_no_warning() {
    let Some(hosts) = Hosts::start() else { return };
    let warns = |month: u8, schedule, zone| {
        let run = |day, zone| {
            hosts.run(zone, &format!("2027-0{month}-{day}T12:41Z"), &["--schedule", schedule])
        };
        run(10, "UTC");
        err(&run(11, zone)).contains("another time zone")
    };
    assert!(!warns(1, "*/5 * * * *", "Europe/Berlin"));
    assert!(warns(2, "*/5 9-17 * * *", "Europe/Berlin"));
    assert!(warns(3, "@hourly", "Asia/Kolkata"));
}

#[test]
fn cron_tz_without_the_zone_flag_causes_a_warning() {
    let cluster = durable_node();
    let run = |cron_zone: &str, words: &str| {
        let mut command = cli(&cluster, &words.split(' ').collect::<Vec<_>>());
        command.env("TZ", "UTC").env("CRON_TZ", cron_zone);
        err(&run_to_end(command))
    };
    assert!(run("Europe/Berlin", "run -q --schedule @daily a -- true").contains("CRON_TZ"));
    assert_eq!(run("Europe/Berlin", "run --schedule @daily --zone UTC b -- true"), "");
    assert_eq!(run("Etc/UTC", "run --schedule @daily c -- true"), "");
}

#[test]
fn a_schedule_that_kubernetes_interprets_differently_causes_a_warning() {
    let Some(hosts) = Hosts::start() else { return };
    let warns = |now| {
        err(&hosts.run("UTC", now, &["-q", "--schedule", "0 3 */2 * mon"])).contains("Kubernetes")
    };
    let starts =
        ["2027-03-01T03:00Z", "2027-03-02T03:00Z", "2027-03-03T03:00Z", "2027-03-08T03:00Z"];
    assert_eq!(starts.map(warns), [false, false, true, true]);
}

#[test]
fn monthly_periods_with_timestamp_ids_are_retained_for_three_years() {
    let cluster = ServerSet::durable(1);
    // A mistyped year is no gap.
    run_once(&cluster, "job", "2999-01-01T00:00:00Z", "false");
    for month in 1..=10 {
        run_once(&cluster, "job", &format!("2020-{month:02}-01T00:00:00Z"), "true");
    }

    let records = cluster[0].keys().into_iter().filter(|key| key.ends_with(":done"));
    let mut days: Vec<_> =
        records.map(|key| cluster[0].pttl(&key).unwrap().as_secs().div_ceil(86_400)).collect();
    days.sort();
    assert_eq!(days, [3 * 366; 10]);
}

/// Ten consecutive days do not show that the schedule pauses for the rest of the month.
#[test]
fn periods_with_timestamp_ids_are_retained_for_a_hundred_times_their_interval() {
    let cluster = ServerSet::durable(1);
    (6..=15)
        .for_each(|day| run_once(&cluster, "job", &format!("2020-01-{day:02}T09:00:00Z"), "true"));

    let records = cluster[0].keys().into_iter().filter(|key| key.ends_with(":done"));
    let days = records.map(|key| cluster[0].pttl(&key).unwrap().as_secs().div_ceil(86_400));
    assert_eq!(days.min(), Some(100));
}

/// Runs a command for one period of `job`.
fn run_once(cluster: &ServerSet, job: &str, period: &str, command: &str) {
    let output = run_to_end(cli(cluster, &["run", "--once", period, job, "--", command]));
    assert_eq!(code(&output), i32::from(command == "false"), "{output:?}");
}

fn monitor(cluster: &ServerSet, job: &str) -> Output {
    run_to_end(cli(cluster, &["status", "--succeeded-within", "1h", job]))
}

#[test]
fn monitoring_is_not_misled_by_a_repeat_of_an_earlier_period() {
    let cluster = ServerSet::durable(1);
    for [earlier, latest] in [
        ["2020-01-01T03:00:00Z", "2020-01-02T03:00:00Z"],
        ["2020-10-25T02+02:00", "2020-10-25T02+01:00"],
        ["2020-01-01", "2020-01-02"],
        ["2020-W53", "2021-W01"],
        ["2020-12", "2021-01"],
        ["v2-report-2020-01-01", "v2-report-2020-01-02"],
        ["2020/01/01", "2020/01/02"],
    ] {
        for (command, repeat, expected) in [("false", "true", exit::OVERDUE), ("true", "false", 0)]
        {
            let job = format!("{latest}-{command}");
            run_once(&cluster, &job, latest, command);
            run_once(&cluster, &job, earlier, repeat);
            let output = monitor(&cluster, &job);
            assert!(
                code(&output) == expected && out(&output).contains(&format!("\"{latest}\"")),
                "{output:?}"
            );
        }
    }
}

#[test]
fn monitoring_is_not_misled_by_a_backfill_longer_than_the_history() {
    let cluster = ServerSet::durable(1);
    for (command, backfill, expected) in [("false", "true", exit::OVERDUE), ("true", "false", 0)] {
        run_once(&cluster, command, "2999-01-01", "true");
        run_once(&cluster, command, "2020-02-01", command);
        for day in 10..22 {
            run_once(&cluster, command, &format!("2020-01-{day}"), backfill);
        }
        let output = monitor(&cluster, command);
        assert!(code(&output) == expected && out(&output).contains("2020-02-01"), "{output:?}");
    }
}

/// The job last ran on time six days ago. Catching up on the day after that leaves it overdue.
#[test]
fn backfilling_an_old_period_leaves_a_job_overdue() {
    let cluster = ServerSet::durable(1);
    let today = Timestamp::now().as_second() / 86_400;
    let day = |ago: i64| Timestamp::from_second((today - ago) * 86_400).unwrap();
    run_once(&cluster, "job", &day(6).to_string(), "true");
    let history = cluster[0].keys().into_iter().find(|key| key.ends_with(":history")).unwrap();
    let stored = cluster[0].get(&history).unwrap();
    let mut fields: Vec<_> = stored.split('\t').map(str::to_owned).collect();
    fields[3..5].fill(day(6).as_millisecond().to_string());
    cluster[0].command(&["SET", &history, &fields.join("\t")]);
    let monitor = || run_to_end(cli(&cluster, &["status", "--succeeded-within", "26h", "job"]));

    run_once(&cluster, "job", &day(5).to_string(), "true");
    let output = monitor();
    assert!(code(&output) == exit::OVERDUE && out(&output).contains("late"), "{output:?}");

    run_once(&cluster, "job", &day(0).to_string(), "true");
    assert_eq!(code(&monitor()), 0);
}

#[test]
fn monitoring_ignores_period_ids_that_are_off_schedule_or_in_the_future() {
    let cluster = ServerSet::durable(1);
    let soon = format!("{:.0}", Timestamp::now() + SignedDuration::from_hours(1));
    for (command, other, expected) in [("false", "true", exit::OVERDUE), ("true", "false", 0)] {
        run_to_end(cli(
            &cluster,
            &["run", "--schedule", "@daily", "--zone", "UTC", command, "--", command],
        ));
        for id in ["test", "2020-01-01", &soon] {
            run_once(&cluster, command, id, other);
            assert_eq!(code(&monitor(&cluster, command)), expected, "{id}");
        }
    }
}

#[test]
fn monitoring_follows_a_change_of_schedule_or_flag() {
    let Some(hosts) = Hosts::start() else { return };
    let latest = || out(&monitor(&hosts.cluster, "job"));
    hosts.run("UTC", "2020-01-15T00:00Z", &["--schedule", "@daily"]);

    hosts.run("UTC", "2020-01-16T00:00Z", &["--schedule", "@monthly"]);
    assert!(latest().contains("\"2020-01-01T00:00:00Z\""), "{}", latest());
    hosts.run("UTC", "2020-01-17T00:00Z", &["--once", "2020-01-17"]);
    assert!(latest().contains("\"2020-01-17\""), "{}", latest());
}

/// The job's zone is chosen so that it is early afternoon there, and the next day has begun further
/// east.
#[test]
fn monitoring_of_a_daily_job_ignores_the_next_day() {
    let cluster = ServerSet::durable(1);
    let hours = 13 - i8::try_from(Timestamp::now().as_second() / 3_600 % 24).unwrap();
    let mut today = cli(&cluster, &["run", "--every", "day", "job", "--", "false"]);
    today.env("TZ", format!("AAA{}", -hours));
    assert_eq!(code(&run_to_end(today)), 1);

    let local = jiff::tz::offset(hours).to_datetime(Timestamp::now());
    run_once(&cluster, "job", &local.date().tomorrow().unwrap().to_string(), "true");

    assert_eq!(code(&monitor(&cluster, "job")), exit::OVERDUE);
}

#[test]
fn monitoring_keeps_failing_while_a_failed_period_is_retried() {
    let cluster = ServerSet::durable(1);
    run_once(&cluster, "job", "a", "true");
    let check = [
        "--pass-nodes",
        "job",
        "--",
        env!("CARGO_BIN_EXE_redquorum"),
        "status",
        "--succeeded-within",
        "1h",
        "job",
    ];
    let check_while_running = |period| {
        code(&run_to_end(cli(&cluster, &[&["run", "--once", period], &check[..]].concat())))
    };

    assert_eq!(check_while_running("b"), 0, "a first attempt is passed over");
    run_once(&cluster, "job", "c", "false");
    assert_eq!(check_while_running("c"), exit::OVERDUE);
}

#[test]
fn monitoring_uses_the_last_run_if_period_ids_are_not_comparable() {
    let cluster = ServerSet::durable(1);
    for [first, last] in [["b", "a"], ["2020-01-20", "2020-01"], ["2999-01-01", "2020-01-01"]] {
        run_once(&cluster, first, first, "true");
        run_once(&cluster, first, last, "false");
        assert_eq!(code(&monitor(&cluster, first)), exit::OVERDUE, "{first}");
    }
}

#[test]
fn monitoring_still_reports_success_while_a_successful_period_is_rerun() {
    let cluster = ServerSet::durable(1);
    run_once(&cluster, "job", "a", "false");
    run_once(&cluster, "job", "b", "true");
    let status = cli(&cluster, &["status", "--succeeded-within", "1h", "job"]);
    let mut again = cli(&cluster, &["run", "--once", "b", "--again", "--pass-nodes", "job", "--"]);
    again.arg(status.get_program()).args(status.get_args());
    let output = run_to_end(again);
    assert!(out(&output).contains("\"b\" succeeded"), "{output:?}");
}

#[test]
fn monitoring_detects_an_overdue_job_despite_a_wrong_clock() {
    let Some(hosts) = Hosts::start() else { return };
    hosts.run_with_own_clock("UTC", "2099-01-01T00:00Z", &["--once", "ahead"]);
    let output = monitor(&hosts.cluster, "job");
    assert!(code(&output) == exit::OVERDUE && out(&output).contains("in the future"), "{output:?}");

    // The monitor's clock stands at the time of an old success.
    hosts.run_with_own_clock("UTC", "2020-01-01T00:00Z", &["--once", "old"]);
    let mut status = cli(&hosts.cluster, &["status", "--succeeded-within", "1h", "job"]);
    harness::with_clock_in(&mut status, &hosts.faketime, &hosts.scratch.path("clock"));
    assert_eq!(code(&run_to_end(status)), exit::OVERDUE);
}

/// Cron starts the job at nine to five in UTC, but the crontab's `TZ` reaches only the command.
#[test]
fn each_run_that_is_skipped_because_cron_uses_another_zone_warns() {
    let Some(hosts) = Hosts::start() else { return };
    let mut skipped = 0;
    for hour in 9..=17 {
        let now = format!("2027-01-05T{hour:02}:00:01Z");
        let output = hosts.run("America/New_York", &now, &["-q", "--schedule", "0 9-17 * * *"]);
        let is_skipped = out(&output).is_empty();
        assert_eq!(err(&output).contains("skipped by mistake"), is_skipped, "{now}: {output:?}");
        assert_eq!(err(&output).contains("TZ"), is_skipped, "{now}: {output:?}");
        skipped += u32::from(is_skipped);
    }
    assert_eq!(skipped, 4);

    let second_host =
        hosts.run("America/New_York", "2027-01-05T17:05Z", &["--schedule", "0 9-17 * * *"]);
    assert!(!err(&second_host).contains("skipped by mistake"), "{second_host:?}");
}

#[test]
fn a_run_that_is_skipped_for_another_schedule_of_its_name_is_refused() {
    let Some(hosts) = Hosts::start() else { return };
    let reason = "x".repeat(400);
    let is_refused = |now, schedule| {
        let output =
            hosts.try_run("UTC", now, &["-q", "--reason", &reason, "--schedule", schedule]);
        Start::of(&output) == Refused && err(&output).contains("give each job its own name")
    };
    assert!(!is_refused("2027-01-05T00:00Z", "@hourly"));
    assert!(is_refused("2027-01-05T00:00Z", "@daily"));
    assert!(
        !is_refused("2027-01-05T00:00Z", "0 0-23 * * *"),
        "another spelling is the same schedule"
    );

    assert!(!is_refused("2027-01-06T00:00Z", "@daily"), "nothing was skipped");
    assert!(is_refused("2027-01-06T00:00Z", "@hourly"));

    hosts.run("UTC", "2027-01-07T00:00Z", &["--once", "2027-01-07T00:00:00Z"]);
    assert!(!is_refused("2027-01-07T00:00Z", "@daily"), "that run had no schedule");
}

#[test]
fn another_schedule_that_is_running_or_has_used_up_the_attempts_causes_a_refusal() {
    let cluster = durable_node();
    // The latest time of both schedules was two hours ago.
    let hour = Timestamp::now().as_second() / 3_600;
    let [past, future] = [hour - 2, hour + 6].map(|hour| hour % 24);
    let run = |hours: &str| {
        let mut command =
            cli(&cluster, &["run", "-q", "--nonblock", "--attempts=1", "--zone=UTC", "--schedule"]);
        command.arg(format!("0 {hours} * * *"));
        command.args(["job", "--", "sh", "-c", "echo started >&2; exec sleep 60"]);
        command
    };
    let mut first = spawn(run(&past.to_string()));
    first.wait_for_stderr("started");

    let in_progress = run_to_end(run(&format!("{past},{future}")));
    stop(first);
    let exhausted = run_to_end(run(&format!("{past},{future}")));

    for output in [in_progress, exhausted] {
        assert!(
            code(&output) == exit::CONFIG && err(&output).contains("its own name"),
            "{output:?}"
        );
    }
}

#[test]
fn years_quarters_and_compact_months_are_retained_for_three_years() {
    let cluster = ServerSet::durable(1);
    for id in ["2020", "2020-Q1", "202001"] {
        run_once(&cluster, id, id, "true");
    }

    let records = cluster[0].keys().into_iter().filter(|key| key.ends_with(":done"));
    let days: Vec<_> =
        records.map(|key| cluster[0].pttl(&key).unwrap().as_secs().div_ceil(86_400)).collect();
    assert_eq!(days, [3 * 366; 3]);
}
