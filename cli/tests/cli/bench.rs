//! `bench`: what it measures and reports.

use std::time::Duration;

use nix::sys::signal::Signal;
use regex::Regex;
use serde_json::Value;

use crate::support::*;
use harness::{Mode, Proxy, Server, ServerSet};

#[track_caller]
fn number(value: &Value) -> f64 {
    value.as_f64().unwrap_or_else(|| panic!("no number: {value}"))
}

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn has_bench_keys(server: &Server) -> bool {
    server.keys().iter().any(|key| key.contains("bench"))
}

/// The result of `bench --rate`, checked against the schema.
#[track_caller]
fn load_result(output: &std::process::Output, expected: i32) -> Value {
    assert_eq!(code(output), expected, "{output:?}");
    let value = serde_json::from_slice(&output.stdout).expect("JSON");
    crate::schema::assert_as("bench_rate", &value);
    value
}

/// A benchmark measures each node, the quorum, contention and one slow node, and leaves nothing
/// behind.
#[test]
fn bench_measures_every_phase_and_leaves_no_keys() {
    let (cluster, scratch) = (ServerSet::start(3), Scratch::new());
    let page = scratch.path("bench.html");
    let args =
        ["--json", "bench", "--count", "40", "--contenders", "2", "--slow", "30ms", "--html"];
    let args = [&PROXY_TIMEOUT[..], &args, &[page.to_str().expect("a path")]].concat();
    let output = run_to_end(cli(&cluster, &args));
    assert_eq!(code(&output), 0, "{output:?}");
    let value: Value = serde_json::from_str(&out(&output)).expect("JSON");

    assert!(
        value["partial"].is_null() && !scratch.read("bench.html").contains("Partial"),
        "{value:#}"
    );
    let one = &value["one_client"];
    assert_eq!((&one["failed"], &one["quorum"]["count"]), (&0.into(), &40.into()), "{value:#}");
    assert!(
        number(&one["quorum"]["p50_ms"]) > 0.0
            && number(&one["quorum"]["p90_ms"]) >= number(&one["quorum"]["p50_ms"])
    );
    let slowed = &value["one_node_slowed"];
    let node =
        (0..3).find(|node| value["slowed_node"] == format!("n{}", node + 1)).expect("a node");
    assert!(number(&slowed["nodes"][node]["p50_ms"]) >= 30.0, "{value:#}");
    assert_eq!(slowed["quorum"]["count"], 40, "{value:#}");
    let contended = &value["contended"];
    let [first, second] = [0, 1].map(|contender| number(&contended["shares"][contender]));
    assert!(first + second == 40.0 && contended["failed"] == 0, "{contended:#}");
    let jains_index = 800.0 / (first * first + second * second);
    assert!((number(&contended["fairness"]) - jains_index).abs() < 0.01, "{contended:#}");
    assert!(number(&contended["hand_over"]["p50_ms"]) > 0.0);

    let drawn = std::fs::read_to_string(&page).expect("the page");
    assert!(drawn.starts_with("<!doctype html>") && drawn.matches("<svg").count() >= 8);
    for outside in ["src=", "href=", "http://", "https://", "url(", "@import"] {
        assert!(!drawn.contains(outside), "the page needs nothing else: {outside}");
    }
    for server in cluster.iter() {
        eventually("no lock is left", || !has_bench_keys(server));
    }

    let shown = run_to_end(cli(&cluster, &["bench", "--count", "20"]));
    assert!(
        out(&shown).contains("hand-over") && out(&shown).contains(" slowed by 50 ms"),
        "{shown:?}"
    );
    assert!(out(&shown).lines().all(|line| line.chars().count() <= 80), "{}", out(&shown));
    assert!(
        out(&shown).starts_with("An acquire takes "),
        "the answer comes first: {}",
        out(&shown)
    );
}

/// Without a queue, one contender takes the lock again and again while the others pause.
#[test]
fn bench_shows_that_waiters_without_a_queue_are_overtaken() {
    let (cluster, scratch) = (ServerSet::start(1), Scratch::new());
    cluster.command(&["ACL", "SETUSER", "default", "-@sortedset"]);
    std::fs::write(scratch.path("c"), "retry-delay = [\"5s\", \"5s\"]").expect("write a file");
    let mut command = cli(&cluster, &words("--json --config c bench --count 40 --html h"));
    command.current_dir(scratch.dir());

    let value: Value = serde_json::from_slice(&run_to_end(command).stdout).expect("JSON");

    let contended = &value["contended"];
    assert!(number(&contended["fairness"]) < 0.9, "{contended:#}");
    assert!(number(&contended["max_overtakes"]) >= 10.0, "{contended:#}");
    let page = scratch.read("h");
    assert!(
        page.contains(&format!("overtaken by at most {} others.", contended["max_overtakes"])),
        "{page}"
    );
}

/// If every lock needs the slow node, that phase stops after a few seconds and reports how many
/// locks it measured.
#[test]
fn bench_limits_the_time_it_spends_measuring_a_slow_node() {
    let cluster = ServerSet::start(2);
    let mut command = cli(&cluster, &PROXY_TIMEOUT);
    command.args(words("bench --count 30 --contenders 2 --slow 500ms"));

    let output = run_to_end(command);

    assert_eq!(code(&output), 0, "{output:?}");

    let message = Regex::new("n[12] slowed by 500 ms: ([0-9]+) locks in [0-9.]+ s, not 30")
        .expect("a pattern");
    let shown = out(&output);
    let count = message.captures(&shown).and_then(|found| found[1].parse::<u32>().ok());
    assert!(count.is_some_and(|count| (1..30).contains(&count)), "{shown}");
}

/// At two round trips for each lock, a thousand cannot fit into a part's time.
#[test]
fn a_default_run_takes_fewer_locks_on_a_distant_node_and_says_how_many() {
    let (cluster, scratch) = (ServerSet::start(1), Scratch::new());
    let proxy = Proxy::start(&cluster[0]);
    proxy.replies(Mode::Delay(Duration::from_millis(40)));
    let mut command = cli_with(&[proxy.url()], &words("bench --csv c --html h"));
    command.current_dir(scratch.dir());

    let output = run_to_end(command);

    assert!(code(&output) == 0 && !out(&output).contains("Partial"), "{output:?}");
    let csv = scratch.read("c");
    let granted =
        |part| csv.lines().filter(|row| row.starts_with(part) && row.contains("granted")).count();
    let [alone, contended] = ["one_client,", "contended,"].map(granted);
    assert!((1..400).contains(&alone) && (1..400).contains(&contended), "{alone}, {contended}");
    let counts = if alone == contended {
        format!("{alone} locks in each part")
    } else {
        format!("{alone} locks with one client, {contended} with contenders")
    };
    assert!(out(&output).contains(&counts) && scratch.read("h").contains(&counts), "{output:?}");
}

/// A node that replies after the round has ended still gets latency figures. One that is down is
/// reported as not voting.
#[test]
fn bench_reports_slow_and_unreachable_nodes() {
    let cluster = ServerSet::start(3);
    let bench = |cluster: &ServerSet, slow: &str| {
        let args = ["bench", "--count", "10", "--contenders", "2", "--slow", slow];
        let output = run_to_end(cli(cluster, &[&PROXY_TIMEOUT[..], &args].concat()));
        assert_eq!(code(&output), 0, "{output:?}");
        out(&output)
    };

    let shown = bench(&cluster, "300ms");
    let slow =
        Regex::new(r"(?m)^n[1-3] 127\.0\.0\.1:[0-9]+ +([0-9]{3} ms|[0-9.]+ s)").expect("a pattern");
    assert!(slow.is_match(&shown) && !shown.contains("in time"), "{shown}");

    cluster[0].kill9();
    let shown = bench(&cluster, "10ms");
    for part in ["one client", "n[23] slowed by 10 ms"] {
        let line =
            Regex::new(&format!("{part}: n1 voted in time for 0 of 10 locks")).expect("a pattern");
        assert!(line.is_match(&shown), "{shown}");
    }
}

/// A node in its restart delay would look like one that is lost already.
#[test]
fn bench_waits_until_every_connected_node_votes() {
    for (line, what_if) in [
        ("--json bench --count 20 --contenders 2", "/what_if"),
        ("--json bench --rate 20 --duration 1s", "/rates/0/what_if"),
    ] {
        let (old, new) = (ServerSet::start(3), ServerSet::just_started(2));
        let mut command = cli_with(&[old.urls(), new.urls()].concat(), &words(line));
        command.env("REDQUORUM_TTL", "5s");

        let value: Value = serde_json::from_slice(&run_to_end(command).stdout).expect("JSON");

        let scenarios =
            value.pointer(what_if).and_then(|it| it["without_each"].as_array()).expect("scenarios");
        assert!(
            scenarios.iter().all(|scenario| scenario["quorum"]["missing"] == 0),
            "{line}: {value:#}"
        );
    }
}

#[test]
fn an_unwritable_html_file_is_refused_before_measuring() {
    let cluster = ServerSet::just_started(1);
    let output = run_to_end(cli(&cluster, &["bench", "--html", "/nonexistent/bench.html"]));
    assert!(code(&output) == exit::SYSTEM && err(&output).contains("bench.html"), "{output:?}");
    assert!(!cluster[0].exists("locks:redquorum:node"), "it connected");
}

/// The node that is slowed is one that the quorum needs, and the prediction uses the next one.
#[test]
fn what_if_predicts_latency_without_each_node() {
    harness::no_late_replies("it sets the distance of each node itself");
    let (cluster, scratch) = (ServerSet::start(3), Scratch::new());
    let proxies = cluster.proxies();
    proxies[1].replies(Mode::Delay(Duration::from_millis(100)));
    proxies[2].replies(Mode::Delay(Duration::from_millis(300)));
    let urls: Vec<_> = proxies.iter().map(Proxy::url).collect();
    let mut command = cli_with(
        &urls,
        &words("--json bench --count 10 --contenders 2 --slow 10ms --csv c --html h"),
    );
    command.current_dir(scratch.dir());

    let output = run_to_end(command);

    assert_eq!(code(&output), 0, "{output:?}");
    let value: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    let what_if = &value["what_if"];
    let median = |node: usize| number(&what_if["without_each"][node]["quorum"]["p50_ms"]);
    assert!(median(0) >= 300.0 && median(1) >= 300.0 && median(2) < median(1), "{what_if:#}");
    assert!(
        number(&what_if["deciding_votes"][1]) > 5.0 && value["slowed_node"] == "n2",
        "{value:#}"
    );
    assert_eq!(what_if["without_worst_pair"]["quorum"]["missing"], 10);
    assert!(number(&what_if["suggested_ttl_ms"]) >= 1_500.0, "{what_if:#}");
    assert_eq!(scratch.read("c").lines().filter(|row| row.starts_with("one_client,")).count(), 10);
    assert!(scratch.read("h").contains("<td>without n3</td>"));
}

/// A closed loop would send one request into each stall. Here every request that was due during it
/// waits.
#[test]
fn fixed_rate_latency_includes_the_stall_of_a_frozen_majority() {
    let cluster = ServerSet::start(3);
    // Few enough in flight that the stall also holds back requests, whose wait must count.
    let mut bench =
        spawn(cli(&cluster, &words("--json bench --rate 200 --duration 3s --in-flight 10")));
    while !bench.ends_within(Duration::from_millis(500)) {
        cluster[..2].iter().for_each(Server::freeze);
        std::thread::sleep(Duration::from_millis(500));
        cluster[..2].iter().for_each(Server::thaw);
    }

    let rate = &load_result(&bench.end(), 0)["rates"][0];
    // A busy machine may start fewer than 100 requests before the schedule ends. Their 99th
    // percentile is their maximum, and is reported only as that.
    let p99 = if number(&rate["latency"]["count"]) < 100.0 { "max_ms" } else { "p99_ms" };
    assert!(
        number(&rate["latency"][p99]) >= 300.0 && number(&rate["held_back"]) > 50.0,
        "{rate:#}"
    );
    assert!(number(&rate["latency"]["p90_ms"]) >= 200.0, "{rate:#}");
    let failures = rate["failures"].as_object().expect("failures").values();
    assert_eq!(number(&rate["latency"]["count"]) + failures.map(number).sum::<f64>(), 600.0);
}

/// Each rate has its figures in the text, in JSON, on the page and in the CSV file.
#[test]
fn several_rates_appear_in_text_json_html_and_csv() {
    let (cluster, scratch) = (ServerSet::start(3), Scratch::new());
    let bench = |line: &str| {
        let mut command = cli(&cluster, &words(line));
        command.current_dir(scratch.dir());
        run_to_end(command)
    };

    let value = load_result(
        &bench("--json bench --rate 40,10 --duration 1s --wait 1m --csv c --html h"),
        0,
    );

    let (csv, page) = (scratch.read("c"), scratch.read("h"));
    assert!(
        csv.starts_with(
            "part,scheduled_ms,started_ms,latency_ms,outcome,n1_ms,n2_ms,n3_ms\nrate_10,0.000,"
        ),
        "{csv}"
    );
    for (step, rate) in value["rates"].as_array().expect("rates").iter().zip([10, 40]) {
        assert_eq!(
            (&step["per_second"], &step["latency"]["count"]),
            (&rate.into(), &rate.into()),
            "{step:#}"
        );
        let intervals = step["timeline"].as_array().expect("a timeline").iter();
        assert_eq!(
            intervals.map(|interval| number(&interval["granted"])).sum::<f64>(),
            f64::from(rate)
        );
        assert_eq!(
            csv.lines().filter(|row| row.starts_with(&format!("rate_{rate},"))).count(),
            rate as usize
        );
        assert!(page.contains(&format!("<h3>{rate} requests a second</h3>")));
    }
    assert!(
        page.contains("aria-label=\"latency against load\"")
            && page.contains("<td>without n1</td>")
    );
    assert!(value["cleaned_up"] == true && !cluster.iter().any(has_bench_keys));

    let shown = out(&bench("bench --rate 10 --duration 200ms"));
    assert!(
        shown.contains("what if, 10/s") && shown.contains("needs a TTL of at least"),
        "{shown}"
    );
    assert!(
        !shown.contains("safe") && !page.contains("safe"),
        "nothing shows that this TTL is safe"
    );
    assert!(shown.lines().all(|line| line.chars().count() <= 80), "{shown}");
}

#[test]
fn failures_are_counted_by_kind_and_make_the_rate_unsustained() {
    let cluster = ServerSet::start(3);
    let bench = spawn(cli(&cluster, &words("--json bench --rate 50 --duration 5s --wait 0")));
    eventually("it measures", || cluster[0].commandstats("set") > 20);
    cluster.command(&["CONFIG", "SET", "maxmemory", "1"]);

    let value = load_result(&bench.end(), 0);

    let rate = &value["rates"][0];
    assert!(
        number(&rate["failures"]["no_quorum"]) > 0.0 && number(&rate["achieved_per_second"]) < 50.0,
        "{rate:#}"
    );
    assert!(
        value["highest_sustained_per_second"].is_null()
            && rate["what_if"]["suggested_ttl_ms"].is_null()
    );
}

#[test]
fn a_very_short_benchmark_reports_no_more_than_the_requested_rate() {
    let cluster = ServerSet::start(3);

    let bench = spawn(cli_with(&cluster.urls(), &words("--json bench --rate 1 --duration 100ms")));

    let rate = &load_result(&bench.end(), 0)["rates"][0];
    assert_eq!(number(&rate["achieved_per_second"]), 1.0, "{rate:#}");
}

#[test]
fn the_last_request_of_a_schedule_waits_for_a_slow_node() {
    let cluster = ServerSet::start(3);
    let proxies = cluster.proxies();
    proxies[2].replies(Mode::Delay(Duration::from_millis(100)));
    let urls: Vec<_> = proxies.iter().map(Proxy::url).collect();

    let bench = spawn(cli_with(&urls, &words("--json bench --rate 1 --duration 100ms")));

    let rate = &load_result(&bench.end(), 0)["rates"][0];
    assert!(rate["what_if"].is_object(), "{rate:#}");
}

/// With requests in flight on every node.
#[test]
fn ctrl_c_reports_what_was_measured_and_leaves_no_key() {
    let cluster = ServerSet::start(3);
    let proxies = cluster.proxies();
    proxies.iter().for_each(|proxy| proxy.replies(Mode::Delay(Duration::from_millis(100))));
    let urls: Vec<_> = proxies.iter().map(Proxy::url).collect();
    let bench = spawn(cli_with(&urls, &words("--json bench --rate 50,60 --duration 1h")));
    eventually("it has released locks", || cluster[0].commandstats("set") > 60);

    bench.signal(Signal::SIGINT);

    let value = load_result(&bench.end(), exit::INTERRUPTED);
    assert!(value["interrupted"] == true && value["rates"][1].is_null(), "{value:#}");
    assert!(number(&value["rates"][0]["latency"]["count"]) > 0.0, "{value:#}");
    assert!(!cluster.iter().any(has_bench_keys));
}

#[test]
fn ctrl_c_during_an_outage_reports_pending_latency_and_suggests_no_ttl() {
    // With room for one request, the others wait before they start.
    for room in [1000, 1] {
        let cluster = ServerSet::start(3);
        let line = format!("--json bench --rate 50 --duration 1h --wait 1m --in-flight {room}");
        let bench = spawn(cli(&cluster, &words(&line)));
        eventually("it measures", || cluster[0].commandstats("set") > 20);
        cluster[..2].iter().for_each(Server::freeze);
        std::thread::sleep(Duration::from_secs(3));

        bench.signal(Signal::SIGINT);

        let rate = &load_result(&bench.end(), exit::INTERRUPTED)["rates"][0];
        assert!(number(&rate["latency"]["max_ms"]) >= 1_000.0, "{rate:#}");
        assert!(number(&rate["failures"]["interrupted"]) > 10.0, "{rate:#}");
        assert!(rate["what_if"]["suggested_ttl_ms"].is_null(), "{rate:#}");
    }
}

#[test]
fn what_if_reports_how_many_requests_it_excludes() {
    let cluster = ServerSet::start(3);
    let assert_says = |bench: Running, pattern: &str| {
        let shown = out(&bench.end()).replace('\n', " ");
        assert!(Regex::new(pattern).expect("a pattern").is_match(&shown), "{shown}");
    };
    let measuring = |wait: &str| {
        let before = cluster[1].commandstats("set");
        let bench =
            spawn(cli(&cluster, &words(&format!("bench --rate 50 --duration 4s --wait {wait}"))));
        eventually("it measures", || cluster[1].commandstats("set") > before + 20);
        cluster[1].command(&["CONFIG", "SET", "maxmemory", "1"]);
        bench
    };
    cluster[0].kill9();

    let bench = measuring("1m");
    std::thread::sleep(Duration::from_secs(1));
    cluster[1].command(&["CONFIG", "SET", "maxmemory", "0"]);
    assert_says(
        bench,
        "the time that [0-9]+ lost before.* [0-9]+ rounds, which had no quorum without n[23]",
    );

    assert_says(measuring("0"), "of 200 requests. It leaves out [0-9]+ not granted.*No TTL");
}

#[test]
fn absurd_rates_and_durations_are_refused_with_the_limit() {
    let many =
        format!("--rate {}", (1..=21).map(|rate| rate.to_string()).collect::<Vec<_>>().join(","));
    for (flags, limit) in [
        ("--rate 0", "from 1 to 1000000"),
        ("--rate -5", "from 1 to 1000000"),
        ("--rate 10,99999999999", "from 1 to 1000000"),
        ("--rate 10 --duration 0", "from 100ms to 24h"),
        ("--rate 10 --duration 25h", "from 100ms to 24h"),
        ("--rate 1000000 --duration 24h", "at most 2000000"),
        (&many, "at most 20"),
        ("--duration 5s", "--rate"),
        ("--csv same --html same", "the same file"),
        ("--rate 10 --count 10", "--count"),
    ] {
        let output = run_to_end(cli_without_nodes(&[&["bench"], &words(flags)[..]].concat()));
        assert!(
            code(&output) == exit::USAGE && err(&output).contains(limit),
            "{flags}: {output:?}"
        );
    }
}
