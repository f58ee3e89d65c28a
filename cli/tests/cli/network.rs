//! Default timeouts with distant, slow and hung nodes.

use std::time::Duration;

use crate::support::*;
use harness::{Mode, Proxy, ServerSet};

/// Sets the round trip of each proxy, and returns their addresses.
fn at_distance(proxies: &[Proxy], millis: u64) -> Vec<String> {
    for proxy in proxies {
        proxy.slow_connect(Duration::from_millis(millis));
        proxy.replies(Mode::Delay(Duration::from_millis(millis)));
    }
    proxies.iter().map(Proxy::url).collect()
}

#[test]
fn a_short_ttl_works_with_70_ms_latency() {
    let cluster = ServerSet::start(3);
    let proxies = cluster.proxies();
    let output = run_to_end(cli_with(
        &at_distance(&proxies, 70),
        &["--json", "run", "--ttl", "3s", "job", "--", "true"],
    ));
    assert_eq!(code(&output), 0, "{output:?}");
    assert!(
        event(&output, "acquired")["validity_ms"].as_f64().expect("a number") <= 2_900.0,
        "{output:?}"
    );
}

#[test]
fn a_job_survives_replies_that_slow_to_250_ms() {
    let cluster = ServerSet::start(3);
    let proxies = cluster.proxies();
    // Longer than the default TTL.
    let mut running =
        spawn(cli_with(&at_distance(&proxies, 0), &["--json", "run", "job", "--", "sleep", "12"]));
    running.wait_for_stderr("acquired");
    at_distance(&proxies, 250);
    let output = running.end();
    assert_eq!(code(&output), 0, "{output:?}");
}

#[test]
fn a_node_with_180_ms_latency_connects() {
    let cluster = ServerSet::start(3);
    let proxy = [Proxy::start(&cluster[2])];
    let urls = [&cluster.urls()[..2], &at_distance(&proxy, 180)].concat();
    let shown = out(&run_to_end(cli_with(&urls, &["nodes"])));
    assert_eq!(shown.matches("counts").count(), 3, "{shown}");

    // The near nodes disagree, so `status` has to wait for it.
    cluster[1..].iter().for_each(|server| drop(server.command(&["SET", "locks:job", "somebody"])));
    assert_eq!(code(&run_to_end(cli_with(&urls, &["status", "--free", "job"]))), exit::HELD);
}

#[test]
fn every_command_works_with_300_ms_latency() {
    let (cluster, scratch) = (ServerSet::start_with(3, |_| good()), Scratch::new());
    let proxies = cluster.proxies();
    let urls = at_distance(&proxies, 300);
    for call in [
        "run --nonblock --fenced --ttl 5s job -- sleep 6",
        "acquire --nonblock --ttl 1m job -p parts",
        "extend -p parts",
        "release -p parts",
        "status --free job",
        "nodes --check",
    ] {
        let mut command = cli_with(&urls, &call.split(' ').collect::<Vec<_>>());
        command.current_dir(scratch.dir());
        let output = run_to_end(command);
        assert_eq!(code(&output), 0, "{call}: {output:?}");
    }
    let (code, found, report) = diagnose(&urls, &[]);
    assert!(code == 0 && found.is_empty(), "{report:#}");
}

/// The timeouts are so long here that a command which waited for the node would not end.
#[test]
fn a_hung_node_is_not_waited_for() {
    let (cluster, scratch) = (ServerSet::start(3), Scratch::new());
    cluster[0].freeze();
    for call in ["acquire job -p parts", "status job", "release -p parts", "nodes --check"] {
        let mut command = cli(&cluster, &["--connect-timeout", "10m", "--reply-timeout", "10m"]);
        command.args(call.split(' ')).env("REDQUORUM_TTL", "1h").current_dir(scratch.dir());
        let mut running = spawn(command);
        assert!(running.ends_within(TIMEOUT), "{call}");
        let output = running.end();
        assert_eq!(code(&output), 0, "{call}: {output:?}");
    }
    cluster[0].thaw();
}
