//! `run --schedule` and `--every` on hosts with their own clocks and time zones.

use std::process::Output;

use harness::Cluster;
use jiff::{SignedDuration, Timestamp};

use crate::support::*;

struct Hosts {
    cluster: Cluster,
    scratch: Scratch,
    faketime: std::path::PathBuf,
}

impl Hosts {
    fn start() -> Option<Self> {
        let Some(faketime) = harness::faketime() else {
            harness::skip("needs libfaketime");
            return None;
        };
        Some(Self { cluster: Cluster::start(1), scratch: Scratch::new(), faketime })
    }

    /// Starts a job that prints its period, on a host in `zone` whose clock shows `now`.
    fn run(&self, zone: &str, now: &str, flags: &[&str]) -> Output {
        let clock = self.scratch.path("clock");
        harness::set_clock(&clock, Timestamp::now().duration_until(now.parse().unwrap()).as_secs_f64());
        let mut command =
            cli(&self.cluster, &[&["run"], flags, &["job", "--", "printenv", "REDQUORUM_PERIOD"]].concat());
        harness::with_clock_in(&mut command, &self.faketime, &clock).env("TZ", zone);
        let output = run_to_end(command);
        assert_eq!(code(&output), 0, "{output:?}");
        output
    }
}

#[test]
fn a_monthly_job_runs_once_a_month_whatever_the_zones_of_its_hosts() {
    const ZONES: [&str; 4] = ["Europe/Berlin", "Europe/London", "America/New_York", "Australia/Lord_Howe"];
    for (index, zone) in ZONES.into_iter().enumerate() {
        let Some(hosts) = Hosts::start() else { return };
        let flags = ["--schedule", "0 1 1 * *", "--zone", zone];
        for month in 1..=12 {
            let due = jiff::civil::date(2027, month, 1).at(1, 0, 0, 0).in_tz(zone).unwrap().timestamp();
            let late = due + SignedDuration::from_hours(27 * 24);
            let on_time = hosts.run("UTC", &due.to_string(), &flags);
            let catching_up = hosts.run(ZONES[(index + 1) % 4], &late.to_string(), &flags);
            assert_eq!([out(&on_time), out(&catching_up)], [format!("{due}\n"), String::new()], "{zone}");
            assert!(
                !(err(&on_time) + &err(&catching_up)).contains("time zone"),
                "{on_time:?} {catching_up:?}"
            );
        }
    }
}

#[test]
fn a_host_that_catches_up_does_not_take_the_next_run() {
    let Some(hosts) = Hosts::start() else { return };
    let run = |now| out(&hosts.run("Europe/London", now, &["--schedule", "30 20 * * *"]));
    assert_eq!(run("2027-07-02T08:00+01:00"), "2027-07-01T19:30:00Z\n");
    assert_eq!(run("2027-07-02T20:30+01:00"), "2027-07-02T19:30:00Z\n");
    assert_eq!(run("2027-07-03T08:00+01:00"), "");
}

#[test]
fn every_warns_of_a_skip_for_an_old_success_and_of_a_wrong_clock() {
    let Some(hosts) = Hosts::start() else { return };
    let run = |now| err(&hosts.run("UTC", now, &["-q", "--every", "month"]));
    assert!(run("2099-03-01T00:00Z").contains("ahead of the nodes'"));
    assert!(!run("2099-03-01T00:01Z").contains("whole period"));
    assert!(run("2099-03-31T23:00Z").contains("31 d ago, nearly a whole period"));
    assert!(run("2020-03-01T00:00Z").contains("behind the nodes'"));
}

#[test]
fn every_warns_of_another_zone_unless_the_hosts_name_one() {
    let cluster = Cluster::start(1);
    let run = |zone: &str, words: &str| {
        let mut command = cli(&cluster, &words.split(' ').collect::<Vec<_>>());
        command.env("TZ", zone);
        run_to_end(command)
    };
    assert_eq!(err(&run("UTC", "run --every hour a -- true")), "");
    let other = err(&run("CET-1", "run --every hour a -- true"));
    assert!(other.contains("another time zone (UTC+00, pid") && other.contains("here (UTC+01)"), "{other}");

    let named = "run --every hour --zone Asia/Kolkata --again b -- printenv REDQUORUM_PERIOD";
    for output in ["UTC", "CET-1"].map(|zone| run(zone, named)) {
        assert!(out(&output).ends_with("+05:30\n") && err(&output).is_empty(), "{output:?}");
    }
}
