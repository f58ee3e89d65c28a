//! The CLI states only what it has seen, and its advice can be followed word for word.

use std::time::Duration;

use harness::{Group, Mode, Proxy, Server, ServerSet};
use serde_json::Value;

use crate::support::*;

/// Standard output and error as one line, so that wrapping does not matter.
fn text(urls: &[String], words: &str) -> String {
    let output = run_to_end(cli_with(urls, &Vec::from_iter(words.split(' '))));
    [out(&output), err(&output)].join(" ").split_whitespace().collect::<Vec<_>>().join(" ")
}

fn findings(url: &str, check: &str) -> Vec<Value> {
    let (.., report) = diagnose(&[url.to_owned()], &["--only", check]);
    report["findings"].as_array().expect("findings").clone()
}

fn with_option(server: &Server, option: &str) -> String {
    format!("{}?{option}", server.url())
}

/// A server that restarts with `appendonly yes` before that rewrite has ended comes back empty.
#[test]
fn an_append_only_file_counts_only_after_its_first_rewrite() {
    let server = Server::start();
    let is_rewriting =
        || server.info("persistence", "aof_rewrite_in_progress").as_deref() == Some("1");
    server.command(&["EVAL", "for i = 1, 1000 do redis.call('SET', i, i) end", "0"]);
    server.command(&["CONFIG", "SET", "rdb-key-save-delay", "900000"]);
    server.command(&["CONFIG", "SET", "appendonly", "yes"]);

    let found = findings(&server.url(), "no-append-only-file");

    assert!(is_rewriting());
    assert!(found.len() == 1 && found[0]["mend"].to_string().contains("not restart"), "{found:#?}");

    server.command(&["CONFIG", "SET", "appendonly", "no"]);
    server.command(&["CONFIG", "SET", "rdb-key-save-delay", "0"]);
    server.command(&["CONFIG", "SET", "appendonly", "yes"]);
    eventually("the file is written", || findings(&server.url(), "no-append-only-file").is_empty());
}

#[test]
fn replicas_are_examined_without_confirmation_too() {
    let group = Group::stable(2, 0);
    group[1].command(&["CONFIG", "SET", "maxmemory", "1gb"]);
    group[1].command(&["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"]);

    let found = findings(&with_option(&group[0], "confirm=0"), "eviction");

    let replica = format!("127.0.0.1:{}", group[1].port());
    assert!(found.len() == 1 && found[0]["what"].to_string().contains(&replica), "{found:#?}");
}

#[test]
fn each_server_of_a_group_needs_an_append_only_file() {
    let group = Group::stable(2, 0);

    let found = findings(&with_option(&group[0], "confirm=1"), "no-append-only-file");

    assert_eq!(found.len(), 2, "{found:#?}");
    // Clients accept jobs on such a group.
    assert!(!found[0]["why"].to_string().contains("refused"), "{found:#?}");
}

/// The data's age dates only the first client's visit.
#[test]
fn an_old_server_with_a_new_marker_is_not_said_to_have_lost_data() {
    let server = good().start();
    let delay = "--restart-delay 100h --prefix new:";

    for command in ["nodes", "status job", "doctor --clocks 10ms"] {
        server.command(&["SET", "new:redquorum:node", &new_marker(&server)]);
        let text = text(&[server.url()], &format!("{delay} {command}"));
        assert!(text.contains("first use") && !text.contains("seems to have been lost"), "{text}");
    }
}

/// A marker as the first client writes it on a server whose earlier data it cannot vouch for.
fn new_marker(server: &Server) -> String {
    let (seconds, _): (u64, u64) =
        redis::from_redis_value(server.command(&["TIME"])).expect("a time");
    format!("{:032x}:{seconds}000000", 7)
}

#[test]
fn the_log_names_a_failover_as_a_cause_of_a_new_marker() {
    let (primary, replica) = (Server::start(), Server::builder().just_started().start());
    primary.command(&["CONFIG", "SET", "repl-diskless-sync-delay", "0"]);
    replica.follow(&primary);
    primary.until_replicas(1);
    replica.command(&["REPLICAOF", "NO", "ONE"]);

    let mut run = spawn(cli_with(&[replica.url()], &["-v", "run", "job", "--", "sleep", "600"]));
    run.wait_for_stderr("the ID that clients store");
    let log = err(&stop(run));

    let mut causes = log.lines().filter_map(|line| line.split_once("cause=the ID"));
    assert!(causes.all(|(_, cause)| cause.contains("failover")), "{log}");
}

fn metrics_of_a_short_run(urls: &[String]) -> String {
    let scratch = Scratch::new();
    let mut run = cli_with(urls, &["--connect-timeout", "1m", "run", "--metrics"]);
    run.arg(scratch.path("job.prom")).args(["job", "--", "true"]);
    assert_eq!(code(&run_to_end(run)), 0);
    scratch.read("job.prom")
}

#[test]
fn the_metrics_of_a_run_deny_no_hazard() {
    let metrics = metrics_of_a_short_run(&ServerSet::start(1).urls());

    assert!(metrics.contains("redquorum_run_acquired"), "{metrics}");
    assert!(!metrics.contains("redquorum_lasting_hazards{"), "{metrics}");
}

/// `--metrics` waits two seconds for the silent node, after the release.
#[test]
fn the_time_held_ends_with_the_release() {
    let nodes = ServerSet::start(3);
    let silent = Proxy::start(&nodes[2]);
    silent.replies(Mode::Hold);

    let metrics = metrics_of_a_short_run(&[nodes[0].url(), nodes[1].url(), silent.url()]);

    let line = metrics.lines().find(|line| line.starts_with("redquorum_run_held_seconds"));
    let seconds = line.and_then(|line| line.rsplit_once(' ')?.1.parse().ok()).expect("a time");
    assert!(Duration::from_secs_f64(seconds) < Duration::from_secs(2), "{metrics}");
}

#[test]
fn an_advised_option_can_be_appended_with_and_without_a_query() {
    let group = Group::stable(2, 0);

    for url in [group[0].url(), with_option(&group[0], "eviction=allow")] {
        let advice = findings(&url, "has-replicas")[0]["mend"].to_string();
        let option = advice.split(' ').find(|word| word.ends_with("confirm=1")).expect(&advice);

        assert_eq!(findings(&format!("{url}{option}"), "has-replicas"), [Value::Null; 0]);
    }
}

#[test]
fn advice_on_a_tls_name_assumes_no_address_without_a_query() {
    if !cfg!(feature = "tls") || !Server::supports_tls() {
        return harness::skip("no TLS here");
    }
    let server = Server::builder().tls_with(harness::Certificate::OtherName).start();
    let urls = [with_option(&server, "confirm=0")];

    for command in ["run --nonblock job -- true", "nodes", "doctor --clocks 10ms"] {
        let text = text(&urls, &format!("--tls-roots {} {command}", server.ca().display()));
        assert!(text.contains("tls_name=NAME") && !text.contains("?tls_name"), "{text}");
    }
}

const SESSION_TOKEN: &str = "9f86d081884c7d659a2feaa0c55ad015";

#[test]
fn an_applications_key_is_not_described_as_a_held_lock() {
    let server = Server::start();
    let urls = [server.url()];

    server.command(&["SET", "locks:cart", "{\"items\":3}", "EX", "3600"]);
    let data = text(&urls, "status cart");
    assert!(data.contains("no lock") && !data.contains("held by"), "{data}");

    server.command(&["SET", "locks:session", SESSION_TOKEN, "EX", "86400"]);
    for command in ["status session", "run --wait 2s session -- true"] {
        let text = text(&urls, command);
        assert!(text.contains("redquorum did not write"), "{text}");
        assert!(!text.contains("restart-delay") && !text.contains(SESSION_TOKEN), "{text}");
    }
}

#[test]
fn revoke_repeats_no_foreign_value() {
    let server = Server::start();

    for format in ["--color=never", "--json"] {
        server.command(&["SET", "locks:session", SESSION_TOKEN, "EX", "60"]);
        let text =
            text(&[server.url()], &format!("{format} revoke session --holder {SESSION_TOKEN}"));

        assert_eq!(server.get("locks:session"), Some(format!("revoked:{SESSION_TOKEN}")), "{text}");
        assert!(!text.contains(SESSION_TOKEN), "{text}");
    }
}

#[test]
fn monitoring_counts_a_refused_node_as_not_voting() {
    let group = Group::stable(2, 0);
    let (without_info, without_marker) = (Server::start(), Server::start());
    without_info.command(&["ACL", "SETUSER", "default", "-info"]);
    without_marker.command(&["ACL", "SETUSER", "default", "resetkeys", "~locks:job*"]);
    let (first, second) = (Server::start(), Server::start());
    let balancer = Proxy::balancer(&[&first, &second]);
    let large = Group::stable(4, 1);

    for url in
        [group[0].url(), without_info.url(), without_marker.url(), balancer.url(), large.url()]
    {
        let urls = [url];
        let call = |args: &[&str]| run_to_end(cli_with(&urls, args));
        assert_eq!(code(&call(&["run", "job", "--", "true"])), exit::CONFIG, "{urls:?}");

        assert_eq!(code(&call(&["nodes", "--check"])), exit::NO_QUORUM, "{urls:?}");
        let nodes: Value = serde_json::from_str(&out(&call(&["--json", "nodes"]))).expect("JSON");
        assert_eq!(nodes["voting"], 0, "{nodes:#}");

        let (.., report) = diagnose(&urls, &["--only", "availability"]);
        let mut findings = report["findings"].as_array().expect("findings").iter();
        assert!(findings.any(|it| it["node"] == "n1" && it["level"] == "danger"), "{report:#}");
    }
}

#[test]
fn a_server_that_can_evict_but_has_room_gets_a_warning_that_names_jobs() {
    let server = good().args(["--maxmemory", "1gb", "--maxmemory-policy", "allkeys-lru"]).start();

    for url in [server.url(), with_option(&server, "eviction=allow")] {
        let found = findings(&url, "eviction");
        assert!(found[0]["level"] == "warning" && found[0].to_string().contains("jobs"));
        assert_eq!(diagnose(&[url], &["--only", "availability"]).0, 0);
    }
}

#[test]
fn a_wait_after_evictions_is_not_called_normal() {
    let server = good().args(["--maxmemory", "8mb", "--maxmemory-policy", "volatile-lru"]).start();
    let fill = "for i = 1, 100 do redis.call('SETEX', ARGV[1] .. i, 900, string.rep('x', 999)) end";
    for batch in 0..100 {
        server.command(&["EVAL", fill, "0", &format!("page:{batch}:")]);
    }

    for command in ["nodes", "doctor --clocks 10ms"] {
        let text = text(&[server.url()], &format!("--restart-delay 1h {command}"));
        assert!(text.contains("has evicted keys") && !text.contains("is normal"), "{text}");
    }
}

#[test]
fn a_short_password_does_not_change_the_settings_that_are_read() {
    let server = good().args(["--maxmemory", "1gb"]).start();

    for password in ["w", "o", "0"] {
        server.command(&["ACL", "SETUSER", "app", "reset", "on", "~*", "&*", "+@all"]);
        server.command(&["ACL", "SETUSER", "app", &format!(">{password}")]);
        let urls = [server.url_with(Some("app"), Some(password), 0)];

        let (code, _, report) = diagnose(&urls, &["--only", "fsync,eviction,few-clients-left"]);
        assert_eq!(code, 0, "{report:#}");
        let job = text(&urls, &format!("run --once id-{password}{password} job -- echo ran"));
        assert_eq!(job, "ran");
    }
}

#[test]
fn a_missing_password_is_named() {
    let server = Server::builder().args(["--requirepass", "s3cret"]).start();
    let misplaced = server.url().replace("://", "://s3cret@");

    for (url, what) in [(server.url(), "no password"), (misplaced, "needs a password")] {
        for command in ["run job -- true", "nodes", "doctor"] {
            let text = text(std::slice::from_ref(&url), command);
            assert!(text.contains(what) && text.contains("colon"), "{text}");
            assert!(!text.contains("HELLO") && !text.contains("s3cret"), "{text}");
        }
    }
}

#[test]
fn a_missing_replica_is_named_once() {
    let group = Group::stable(2, 0);
    group[1].kill9();

    let text = text(&[with_option(&group[0], "confirm=1")], "run --nonblock job -- true");

    assert_eq!(text.matches("lists no connected replica").count(), 1, "{text}");
    assert!(text.matches("not confirmed").count() <= 1, "{text}");
}

#[test]
fn no_wait_gets_the_name_of_the_right_flag() {
    let text = text(&[], "run --no-wait job -- true");

    assert!(text.contains("--nonblock") && !text.contains("as a value"), "{text}");
}
