//! `bench`: what it measures and reports.

use regex::Regex;
use serde_json::Value;

use crate::support::*;
use harness::Cluster;

/// A benchmark measures each node, the quorum, contention and one slow node, and leaves nothing behind.
#[test]
fn bench_measures_and_draws() {
    let (cluster, scratch) = (Cluster::start(3), Scratch::new());
    let page = scratch.path("bench.html");
    let args = ["--json", "bench", "--count", "40", "--contenders", "2", "--slow", "30ms", "--html"];
    let output = run_to_end(cli(&cluster, &[&args[..], &[page.to_str().expect("a path")]].concat()));
    assert_eq!(code(&output), 0, "{output:?}");
    let value: Value = serde_json::from_str(&out(&output)).expect("JSON");
    let number = |value: &Value| value.as_f64().unwrap_or_else(|| panic!("no number: {value}"));

    let one = &value["one_client"];
    assert_eq!((&one["failed"], &one["quorum"]["count"]), (&0.into(), &40.into()), "{value:#}");
    assert!(
        number(&one["quorum"]["p50_ms"]) > 0.0
            && number(&one["quorum"]["p90_ms"]) >= number(&one["quorum"]["p50_ms"])
    );
    let slowed = &value["one_node_slowed"];
    assert!(number(&slowed["nodes"][2]["p50_ms"]) >= 30.0, "{value:#}");
    assert_eq!(slowed["quorum"]["count"], 40, "{value:#}");
    let contended = &value["contended"];
    assert_eq!((&contended["shares"], &contended["failed"]), (&serde_json::json!([20, 20]), &0.into()));
    assert!(number(&contended["hand_over"]["p50_ms"]) > 0.0);

    let drawn = std::fs::read_to_string(&page).expect("the page");
    assert!(drawn.starts_with("<!doctype html>") && drawn.matches("<svg").count() >= 8);
    for outside in ["src=", "href=", "http://", "https://", "url(", "@import"] {
        assert!(!drawn.contains(outside), "the page needs nothing else: {outside}");
    }
    for server in cluster.iter() {
        eventually("no lock is left", || !server.keys().iter().any(|key| key.contains("bench")));
    }

    let shown = run_to_end(cli(&cluster, &["bench", "--count", "20"]));
    assert!(out(&shown).contains("hand-over") && out(&shown).contains("n3 slowed by 50 ms"), "{shown:?}");
    assert!(out(&shown).lines().all(|line| line.chars().count() <= 80), "{}", out(&shown));
}

/// If every lock needs the slow node, that part ends after some seconds, and tells how many locks it measured.
#[test]
fn bench_ends_where_each_lock_needs_the_slow_node() {
    let cluster = Cluster::start(2);

    let output = run_to_end(cli(&cluster, &["bench", "--count", "300", "--contenders", "2"]));

    assert_eq!(code(&output), 0, "{output:?}");

    let message = Regex::new("n2 slowed by 50 ms: ([0-9]+) locks in [0-9.]+ s, not 300").expect("a pattern");
    let shown = out(&output);
    let count = message.captures(&shown).and_then(|found| found[1].parse::<u32>().ok());
    assert!(count.is_some_and(|count| (1..300).contains(&count)), "{shown}");
}

/// Also a node that is slower than a round waits has its times; one that is away has none, and that is said.
#[test]
fn bench_shows_each_node_or_says_why_not() {
    let cluster = Cluster::start(3);
    let bench = |cluster: &Cluster, slow: &str| {
        let args = ["bench", "--count", "10", "--contenders", "2", "--slow", slow];
        let output = run_to_end(cli(cluster, &args));
        assert_eq!(code(&output), 0, "{output:?}");
        out(&output)
    };

    let shown = bench(&cluster, "300ms");
    let slow = Regex::new(r"(?m)^n3 127\.0\.0\.1:[0-9]+ +[0-9]{3} ms").expect("a pattern");
    assert!(slow.is_match(&shown) && !shown.contains("in time"), "{shown}");

    cluster[0].kill9();
    let shown = bench(&cluster, "10ms");
    for part in ["one client", "n3 slowed by 10 ms"] {
        assert!(shown.contains(&format!("{part}: n1 voted in time for 0 of 10 locks")), "{shown}");
    }
}

#[test]
fn an_unwritable_page_is_refused_before_measuring() {
    let cluster = Cluster::just_started(1);
    let output = run_to_end(cli(&cluster, &["bench", "--html", "/nonexistent/bench.html"]));
    assert!(code(&output) == 71 && err(&output).contains("bench.html"), "{output:?}");
    assert!(!cluster[0].exists("redquorum:node"), "it connected");
}
