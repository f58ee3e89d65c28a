//! `doctor` fails wherever a new client is refused, and messages name the true cause of a refusal.

use std::time::Duration;

use harness::Quirk::{Lacks, Omits, Reports};
use harness::{Group, Mode, Proxy, Server, ServerSet, StandIn};

use crate::support::*;

/// Runs the CLI with these nodes and words, and returns its exit code and all of its output.
fn outcome(urls: &[String], words: &[&str]) -> (i32, String) {
    let output = run_to_end(cli_with(urls, words));
    let text = out(&output) + &err(&output);
    (code(&output), text.split_whitespace().collect::<Vec<_>>().join(" "))
}

fn user(server: &Server, rules: &[&str]) -> String {
    server.command(&[&["ACL", "SETUSER", "app", "on", ">secret", "allchannels"], rules].concat());
    server.url_with(Some("app"), Some("secret"), 0)
}

#[test]
fn doctor_fails_wherever_a_new_client_is_refused() {
    let plain = ServerSet::start(5);
    let (pair, large) = (Group::stable(2, 0), Group::stable(4, 1));
    let hiding = StandIn::start(&[Omits("connected_slaves")]);
    let placeholder = StandIn::start(&[Reports(
        "connected_slaves",
        "1\\r\\nslave0:ip=0.0.0.0,port=0,state=online,offset=9,lag=0",
    )]);
    let without_wait = StandIn::start(&[Lacks("WAIT")]);
    let balanced = ServerSet::start(2);
    let balancer = Proxy::balancer(&[&balanced[0], &balanced[1]]);
    let (restricted, new) = (Server::start(), Server::builder().just_started().start());
    let sentinel = format!("127.0.0.1:{}", large.sentinels()[0].port());
    let holder = spawn(cli_with(&plain.urls()[..3], &["run", "k", "--", "sleep", "600"]));
    eventually("the service holds its lock", || plain[2].exists("locks:k"));
    let twice = vec![plain[4].url(), format!("redis://localhost:{}", plain[4].port())];

    let cases: [(&str, Vec<String>, &[&str]); 13] = [
        ("has-replicas", vec![pair[0].url()], &[]),
        ("has-replicas", vec![hiding.url()], &[]),
        ("has-replicas", vec![placeholder.url()], &[]),
        ("too-many-replicas", vec![format!("redis+sentinel://{sentinel}/{}", Group::NAME)], &[]),
        ("several-servers", vec![balancer.url()], &[]),
        ("no-majority", vec![user(&restricted, &["~locks:k", "+@all"])], &[]),
        ("no-majority", vec![user(&new, &["~*", "+@all", "-time"])], &[]),
        ("no-primary", vec![format!("redis://{sentinel}")], &[]),
        ("no-primary", vec![pair[0].url(), pair[1].url()], &[]),
        ("no-primary", vec![without_wait.url() + "?confirm=1"], &[]),
        ("same-server", twice, &[]),
        ("unusual-prefix", vec![plain[4].url()], &["--prefix", "\"app:\""]),
        ("conflicting-list", plain.urls()[2..].to_vec(), &[]),
    ];
    for (check, urls, flags) in cases {
        let (code, text) =
            outcome(&urls, &[flags, &["run", "--nonblock", "other", "--", "true"]].concat());
        assert_eq!(code, exit::CONFIG, "{check}: {text}");

        let (code, text) =
            outcome(&urls, &[flags, &["--json", "doctor", "--clocks", "0s"]].concat());
        assert!(code == exit::DANGER && text.contains(&format!("\"{check}\"")), "{check}: {text}");
    }

    // The service's own list, and each opt-out, pass.
    let only = ["doctor", "--clocks", "0s", "--only", "conflicting-list,unusual-prefix"];
    for (urls, flags) in [
        (&plain.urls()[..3], &[][..]),
        (&plain.urls()[2..], &["--allow-other-lists"]),
        (&plain.urls()[4..], &["--prefix", "\"app:\"", "--allow-unusual-prefix"]),
    ] {
        let (code, text) = outcome(urls, &[flags, &only].concat());
        assert_eq!(code, 0, "{text}");
    }
    stop(holder);
}

#[test]
fn a_server_that_is_listed_twice_is_named_although_one_address_is_distant() {
    let server = Server::builder().just_started().start();
    let distant = Proxy::start(&server);
    distant.replies(Mode::Delay(Duration::from_millis(200)));

    let urls = [server.url(), distant.url()];
    let (code, text) = outcome(&urls, &["run", "--nonblock", "k", "--", "true"]);

    assert!(code == exit::CONFIG && text.contains("are the same server"), "{code}: {text}");
}

#[test]
fn doctor_says_that_jobs_are_refused_only_where_they_are() {
    let (stock, durable) = (ServerSet::start(1), ServerSet::durable(2));
    let cache = good().args(["--maxmemory", "1gb", "--maxmemory-policy", "allkeys-lru"]).start();

    for (urls, is_refused) in [
        (stock.urls(), true),
        (vec![cache.url()], true),
        ([stock.urls(), durable.urls()].concat(), false),
        (vec![stock[0].url() + "?mode=test"], false),
    ] {
        let (_, text) = outcome(&urls, &["doctor", "--clocks", "0s"]);
        assert_eq!(text.contains(", so scheduled jobs are refused ["), is_refused, "{text}");

        let (code, text) = outcome(&urls, &["run", "--once", "1", "job", "--", "true"]);
        assert_eq!(code, if is_refused { exit::CONFIG } else { 0 }, "{text}");
    }
}

#[test]
fn doctor_names_a_replica_for_jobs_only_where_confirm_works() {
    for (node, supports_confirm) in [
        (StandIn::start(&[Lacks("CONFIG")]), true),
        (StandIn::start(&[Lacks("CONFIG"), Lacks("WAIT")]), false),
        (StandIn::start(&[Lacks("CONFIG"), Omits("master_replid")]), false),
    ] {
        let only = ["doctor", "--clocks", "0s", "--only", "no-append-only-file"];
        let (_, text) = outcome(&[node.url()], &only);

        assert_eq!(text.contains("add a replica, then set confirm=1"), supports_confirm, "{text}");
        assert_eq!(text.contains("confirm"), supports_confirm, "{text}");
        assert!(text.contains("another server for jobs"), "{text}");
    }
}

#[test]
fn the_test_mode_that_a_first_wait_names_ends_the_wait_and_is_a_danger() {
    let new = ServerSet::just_started(1);
    let mut waiting = spawn(cli(&new, &["run", "--ttl", "5m", "k", "--", "true"]));
    waiting.wait_for_stderr("?mode=test");
    waiting.wait_for_stderr("two holders");
    stop(waiting);

    let urls = [new[0].url() + "?mode=test"];
    for words in [&["k"][..], &["--once", "1", "job"]] {
        let (code, text) =
            outcome(&urls, &[&["run", "--wait", "0"], words, &["--", "true"]].concat());
        assert!(code == 0 && text.contains("hazard=test-mode"), "{text}");
    }

    let (code, text) = outcome(&urls, &["doctor", "--clocks", "0s"]);
    assert!(code == exit::DANGER && text.contains("[test-mode]"), "{text}");
}

#[test]
fn a_long_ttl_is_named_as_the_cause_of_a_long_delay() {
    let (new, scratch) = (ServerSet::just_started(1), Scratch::new());
    let parts = scratch.path("parts");
    let parts = parts.to_str().expect("UTF-8");

    let (code, text) =
        outcome(&new.urls(), &["acquire", "--nonblock", "--ttl", "30m", "--parts", parts, "k"]);

    assert_eq!(code, exit::NO_QUORUM, "{text}");
    assert!(text.contains("because the TTL is") && text.contains("use a short TTL"), "{text}");
}

#[test]
fn the_status_on_a_replica_says_first_that_it_is_one() {
    let group = Group::stable(2, 0);

    let (_, text) = outcome(&[group[1].url()], &["status", "k"]);

    assert!(text.contains("not known: n1 is a replica") && !text.contains("agrees"), "{text}");
}
