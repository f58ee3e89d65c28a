//! Whatever allows a second holder is reported without `--verbose`.

use crate::support::*;
use harness::{Proxy, Server, ServerSet};

/// Proxies that let all other nodes connect well before those in `last`. A job waits only briefly
/// for the nodes beyond its quorum, and does not compare its list on those that it has missed.
fn connecting_last(cluster: &ServerSet, last: &[usize]) -> Vec<Proxy> {
    let proxies = cluster.proxies();
    for node in last {
        proxies[*node].slow_connect(std::time::Duration::from_secs(1));
    }
    proxies
}

#[test]
fn run_and_acquire_warn_about_eviction() {
    let cluster = ServerSet::start_with(1, |_| {
        Server::builder().args(["--maxmemory", "100mb", "--maxmemory-policy", "allkeys-lru"])
    });
    let scratch = Scratch::new();
    let parts = scratch.path("parts");
    for args in [
        &["run", "job", "--", "true"][..],
        &["acquire", "--ttl=10s", "other", "--parts", parts.to_str().expect("a path")],
    ] {
        let output = run_to_end(cli(&cluster, args));
        assert!(
            code(&output) == 0 && err(&output).matches("volatile-lru").count() == 1,
            "{output:?}"
        );
    }
    assert_eq!(err(&run_to_end(cli(&cluster, &["run", "-q", "job", "--", "true"]))), "");

    cluster[0].command(&["CONFIG", "SET", "maxmemory-policy", "volatile-lru"]);
    assert_eq!(err(&run_to_end(cli(&cluster, &["run", "job", "--", "true"]))), "");
}

#[test]
fn the_error_names_eviction_as_the_cause_after_the_marker_is_evicted() {
    let server = Server::builder().args(["--maxmemory-policy", "allkeys-lru"]).start();
    let run = |args: &[&str]| {
        run_to_end(cli_without_nodes(
            &[&["-n", &server.url(), "run", "-q", "--ttl", "5s"], args, &["job", "--", "true"]]
                .concat(),
        ))
    };
    assert_eq!(code(&run(&[])), 0);
    server.command(&["CONFIG", "SET", "maxmemory", "1"]);
    eventually("the marker is evicted", || !server.exists("locks:redquorum:node"));
    server.command(&["CONFIG", "SET", "maxmemory", "100mb"]);

    let output = run(&["--wait", "1s"]);
    assert!(code(&output) == exit::NO_QUORUM && err(&output).contains("evict"), "{output:?}");
}

/// Runs a command that ends once the warning has appeared, and so outlasts the connection to every
/// node.
fn assert_run_warns(servers: &ServerSet, reason: &str) {
    let scratch = Scratch::new();
    let warned = scratch.path("warned");
    let script = format!("until [ -e '{}' ]; do sleep 0.05; done", warned.display());
    let mut run =
        spawn(cli(servers, &["run", "--max-hold", "30s", "job", "--", "sh", "-c", &script]));
    run.wait_for_stderr(reason);
    std::fs::write(warned, "").expect("create the file");
    let output = run.end();
    // If another node is late, the note on the wait quotes the reason too.
    let stderr = err(&output);
    let warnings = stderr.lines().filter(|line| line.contains("warning") && line.contains(reason));
    assert!(code(&output) == 0 && warnings.count() == 1, "{output:?}");
}

#[test]
fn run_warns_about_a_minority_with_full_memory() {
    let servers = ServerSet::start(3);
    servers[0].command(&["CONFIG", "SET", "maxmemory", "1"]);
    assert_run_warns(&servers, "OOM");
}

#[test]
fn run_warns_about_a_minority_with_an_unwritable_disk() {
    let servers = ServerSet::start(3);
    let (_, dir): (String, String) =
        redis::from_redis_value(servers[0].command(&["CONFIG", "GET", "dir"])).expect("a setting");
    std::fs::remove_dir_all(dir).expect("remove it");
    servers[0].command(&["CONFIG", "SET", "save", "3600 1"]);
    let _ = servers[0].try_command(&["BGSAVE"]);
    eventually("the server refuses writes", || servers[0].try_command(&["PING"]).is_err());
    assert_run_warns(&servers, "MISCONF");
}

#[test]
fn a_key_ttl_above_the_restart_delay_causes_a_warning() {
    let server = Server::start();
    server.command(&["SET", "locks:job", "9F86D081884C7D659A2FEAA0C55AD015", "EX", "3600"]);
    let call = |args: &[&str]| cli_without_nodes(&[&["-n", &server.url()], args].concat());
    assert_eq!(err(&run_to_end(call(&["status", "job"]))), "", "it takes no lock");
    spawn(call(&["run", "job", "--", "true"])).wait_for_stderr("set --restart-delay");
}

#[test]
fn an_outdated_node_list_is_refused_in_a_fleet_of_short_jobs() {
    let cluster = ServerSet::start(4);
    let proxies = connecting_last(&cluster, &[1, 2]);
    let urls: Vec<_> = proxies.iter().map(Proxy::url).collect();
    let run = |urls: &[String]| run_to_end(cli_with(urls, &["run", "job", "--", "true"]));
    assert_eq!(code(&run(&urls[1..])), 0);

    let short_job = || {
        assert_eq!(code(&run(&urls[1..])), 0);
        std::thread::sleep(std::time::Duration::from_millis(200));
    };
    let outdated = harness::while_repeating(short_job, || run(&urls[..3]));

    assert!(
        code(&outdated) == exit::CONFIG && err(&outdated).contains("--allow-other-lists"),
        "{outdated:?}"
    );
}

/// `nodes` takes a lock on each node alone. If that were recorded, other clients would warn about
/// it.
#[test]
fn nodes_check_flag_does_not_record_a_node_list() {
    let cluster = ServerSet::start(3);
    assert_eq!(code(&run_to_end(cli(&cluster, &["nodes", "--check"]))), 0);
    assert!(cluster.iter().all(|server| !server.exists("locks:redquorum:lists")));
}

#[test]
fn a_node_list_that_shares_one_node_with_a_running_job_is_refused() {
    let cluster = ServerSet::start(5);
    let urls = cluster.urls();
    let second = |args: &[&str]| run_to_end(cli_with(&urls[2..], args));
    // The first job runs until the shared node knows that it is connected to all of its nodes.
    let first = spawn(cli_with(&urls[..3], &["run", "job", "--", "sleep", "600"]));
    let all_named =
        regex::Regex::new("([0-9a-f]{16}@[0-9.:]+,){2}[0-9a-f]{16}@").expect("a pattern");
    let record =
        || format!("{:?}", cluster[2].command(&["ZRANGE", "locks:redquorum:lists", "0", "-1"]));
    eventually("its list is recorded", || all_named.is_match(&record()));

    // The second job's quorum needs the shared node.
    cluster[4].kill9();

    let refused = second(&["run", "job", "--", "echo", "working"]);

    assert_eq!((code(&refused), out(&refused).as_str()), (exit::CONFIG, ""), "{refused:?}");
    assert!(err(&refused).contains("--allow-other-lists"), "{refused:?}");
    assert_eq!(code(&second(&["list"])), 0);
    assert_eq!(err(&stop(first)), "");
    assert_eq!(code(&second(&["run", "job", "--", "true"])), 0);
}

#[test]
fn migrating_with_the_next_nodes_flag_causes_no_warning() {
    let cluster = ServerSet::start(5);
    let proxies = connecting_last(&cluster, &[0, 1, 3, 4]);
    let urls: Vec<_> = proxies.iter().map(Proxy::url).collect();
    let next = urls[2..].join(",");
    for (urls, flags) in
        [(&urls[..3], &[][..]), (&urls[..3], &["--next-nodes", &next]), (&urls[2..], &[])]
    {
        let output = run_to_end(cli_with(urls, &[flags, &["run", "job", "--", "true"]].concat()));
        assert_eq!((code(&output), err(&output).as_str()), (0, ""), "{flags:?}");
    }
}

#[test]
fn two_nodes_suffice_while_one_of_three_is_replaced() {
    let cluster = ServerSet::start(4);
    let urls = cluster.urls();
    let (current, next) = (urls[..3].join(","), urls[1..].join(","));
    for command in ["nodes", "status job"] {
        let shown = json(&cluster, &format!("{command} --nodes {current} --next-nodes {next}"));
        assert_eq!(shown["needed"], 2, "{shown}");
    }
}

#[test]
fn a_job_is_refused_if_a_restart_would_lose_its_record() {
    let job = |flags: &str| format!("run -q --attempts 1 {flags} job -- echo working");
    let servers = ServerSet::start(3);

    let refused = call(&servers, &job("--once 1"), exit::CONFIG);
    let shown = err(&refused);
    assert!(shown.contains("appendonly yes") && shown.contains("--allow-volatile-records"));
    assert!(shown.contains(&format!(":{} has appendonly no", servers[2].port())), "{shown}");
    assert_eq!(out(&refused), "");
    call(&servers, "status job", 0);

    let allowed = call(&servers, &job("--once 1 --allow-volatile-records"), 0);
    assert_eq!((out(&allowed).as_str(), err(&allowed).as_str()), ("working\n", ""));
    let mut by_variable = cli(&servers, &["run", "--once", "2", "job", "--", "true"]);
    by_variable.env("REDQUORUM_ALLOW_VOLATILE_RECORDS", "true");
    assert_eq!(code(&run_to_end(by_variable)), 0);

    servers.command(&["CONFIG", "SET", "appendonly", "yes"]);
    assert_eq!(out(&call(&servers, &job("--once 3"), 0)), "working\n");
}

/// Its success would make the scheduled run skip that period.
#[test]
fn a_job_warns_of_a_period_that_has_not_begun() {
    let cluster = durable_node();
    let run = |flags: &[&str]| {
        err(&run_to_end(cli(&cluster, &[&["run"], flags, &["job", "--", "true"]].concat())))
    };
    let from_now = |hours| jiff::Timestamp::now() + jiff::SignedDuration::from_hours(hours);

    for id in [&from_now(1).to_string(), "2999-01-31", "bill-2999-01", "2999-W04"] {
        assert!(run(&["--once", id]).contains("has not begun"), "{id}");
    }
    // A date can have begun in the job's time zone, up to 14 hours before it does in UTC.
    for id in [&from_now(0).to_string(), &from_now(13).to_string()[..10], "2020-01", "release-2999"]
    {
        assert_eq!(run(&["--once", id]), "", "{id}");
    }
    assert_eq!(
        run(&["-q", "--once", "2999-02-01"]),
        "",
        "a job may be named after the day that it prepares"
    );
}

#[test]
fn a_node_without_a_memory_limit_gets_no_eviction_warning() {
    let cluster = ServerSet::start_with(1, |_| {
        Server::builder().args(["--maxmemory-policy", "volatile-lru"])
    });

    let output = run_to_end(cli(&cluster, &["run", "job", "--", "true"]));

    assert!(code(&output) == 0 && !err(&output).contains("evict"), "{output:?}");
}

#[test]
fn a_list_that_gives_only_some_nodes_a_setting_gets_one_warning() {
    let cluster = ServerSet::start(2);
    let list = format!("127.0.0.1:{},127.0.0.1:{}/2", cluster[0].port(), cluster[1].port());
    for command in ["config", "nodes"] {
        let output =
            run_to_end(cli_without_nodes(&["--no-restart-delay", "--nodes", &list, command]));

        assert!(
            code(&output) == 0 && err(&output).matches("no database for").count() == 1,
            "{output:?}"
        );
    }
}
