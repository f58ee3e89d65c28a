//! What `run` says if its wait is in vain.

use std::time::Duration;

use harness::Quirk::{self, Lacks, Omits};
use harness::StandIn;
use nix::sys::signal::Signal;

use crate::support::*;

#[test]
fn a_standby_warns_once_of_a_long_outage_with_its_cause() {
    let nodes = durable_node();
    nodes.command(&["SET", "locks:job", "another", "EX", "600"]);
    let mut standby = spawn(cli(&nodes, &["run", "--ttl", "1s", "job", "--", "true"]));
    standby.wait_for_stderr("waiting for lock");

    nodes[0].kill9();
    standby.wait_for_stderr("without a quorum");
    assert!(!standby.ends_within(Duration::from_millis(1_600)));

    standby.signal(Signal::SIGTERM);
    let text = err(&standby.end());
    let warnings: Vec<_> = text.lines().filter(|line| line.contains("without a quorum")).collect();
    assert!(
        matches!(warnings[..], [only] if only.contains("n1 127.0.0.1") && only.contains("refused")),
        "{text}"
    );
}

#[test]
fn a_wait_that_runs_out_names_its_flag() {
    let nodes = durable_node();
    for (key, kind) in
        [("lock", &[][..]), ("pool", &["--permits", "1"]), ("job", &["--once", "today"])]
    {
        let run = |rest: &[&str]| cli(&nodes, &[&["run", key], kind, rest].concat());
        let mut holder = spawn(run(&["--", "sh", "-c", "echo started >&2; exec sleep 600"]));
        holder.wait_for_stderr("started");

        for (wait, names_flag) in [("200ms", true), ("0", false)] {
            let output = run_to_end(run(&["--wait", wait, "--", "true"]));
            assert_eq!(
                (code(&output), err(&output).contains("--wait")),
                (exit::HELD, names_flag),
                "{output:?}"
            );
        }
    }
}

#[test]
fn a_job_that_waits_forever_fails_on_a_missing_permission() {
    let cluster = durable_node();
    cluster.command(&["ACL", "SETUSER", "app", "on", ">s3cret", "~*redquorum*", "&*", "+@all"]);
    let urls = cluster.urls_as("app", "s3cret");

    let arguments = ["run", "--once", "1", "--wait", "forever", "job", "--", "true"];
    let refused = run_to_end(cli_with(&urls, &arguments));

    assert_eq!(code(&refused), exit::NO_QUORUM, "{refused:?}");
    assert!(err(&refused).contains("NOPERM"), "{refused:?}");
}

/// The first run outlasts the 30 s that a plain lock waits.
#[test]
fn a_standby_takes_over_a_long_run_that_fails() {
    let cluster = durable_node();
    let first = holding(&cluster, "--once 2027-01-31 job");
    let mut standby =
        spawn(cli(&cluster, &["run", "--once", "2027-01-31", "job", "--", "echo", "ran"]));
    let other_period = spawn(cli(&cluster, &["run", "--once", "2027-02-01", "job", "--", "true"]));

    assert!(!standby.ends_within(std::time::Duration::from_secs(35)), "the standby has left");
    assert_eq!(code(&other_period.end()), exit::HELD);
    stop(first);

    let ended = standby.end();
    assert_eq!((code(&ended), out(&ended).trim()), (0, "ran"), "{ended:?}");
}

#[test]
fn no_command_prints_an_applications_value() {
    let cluster = durable_node();
    cluster.command(&["SET", "locks:session", "9f86d081884c7d659a2feaa0c55ad015", "EX", "600"]);
    cluster.command(&["SET", "locks:cart", r#"{"card":"9f86d081"}"#, "EX", "600"]);

    // The refusals of Redis 6.2 name no value, so a job's try cannot tell data from a lock.
    let names_values = cluster[0].version().at_least((7, 0), (0, 0));

    for (key, refused) in [("session", exit::HELD), ("cart", exit::CONFIG)] {
        let job_refused = if names_values { refused } else { exit::HELD };
        for (words, expected) in [
            (format!("run --nonblock {key} -- true"), refused),
            (format!("run --wait 2s {key} -- true"), refused),
            (format!("run --nonblock --once 1 {key} -- true"), job_refused),
            (format!("status {key}"), 0),
            (format!("list {key}"), 0),
            (format!("revoke {key}"), exit::USAGE),
        ] {
            for flag in ["-v", "--json"] {
                let ended = call(&cluster, &format!("{flag} {words}"), expected);
                assert!(!format!("{ended:?}").contains("9f86"), "{words}: {ended:?}");
            }
        }
    }
}

/// Each process begins a restart delay of its own there.
#[test]
fn nonblock_waits_out_a_short_delay_on_a_server_that_hides_its_uptime() {
    assert_nonblock_waits_out_a_short_delay(&[Omits("uptime_in_")]);
}

#[test]
fn so_it_does_on_one_that_hides_its_time() {
    assert_nonblock_waits_out_a_short_delay(&[Lacks("TIME")]);
}

fn assert_nonblock_waits_out_a_short_delay(profile: &'static [Quirk]) {
    let node = StandIn::before(good().start(), profile);
    let scratch = Scratch::new();
    let call =
        |words: &str| run_to_end(cli_with(&[node.url()], &words.split(' ').collect::<Vec<_>>()));

    for words in [
        "run --nonblock --ttl 2s job -- true",
        "run --nonblock --ttl 2s --once 1 job -- true",
        &format!("acquire --nonblock --ttl 2s k --parts {}", scratch.path("parts").display()),
    ] {
        let output = call(words);
        assert_eq!(code(&output), 0, "{words}: {output:?}");
    }

    for words in ["run --wait 0 --ttl 2s job -- true", "run --nonblock --ttl 1m job -- true"] {
        let output = call(words);
        assert!(code(&output) != 0 && err(&output).contains("with --wait "), "{words}: {output:?}");
    }
}
