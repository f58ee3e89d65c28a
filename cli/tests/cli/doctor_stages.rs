//! `doctor` passes the stages of `docs/production.md`, and notes their prices.

use harness::{Group, Quirk, Server, StandIn};

use crate::support::*;

const CACHE: [[&str; 2]; 2] = [["maxmemory", "1gb"], ["maxmemory-policy", "volatile-lru"]];

fn configure(server: &Server, settings: &[[&str; 2]]) {
    for [name, value] in settings {
        server.command(&["CONFIG", "SET", name, value]);
    }
}

/// Returns the report. `prices` are the notes that fail a monitor that names them.
#[track_caller]
fn assert_passes(url: String, prices: &[&str]) -> String {
    let urls = [url];
    // A busy machine can disturb the measurements.
    let flags = ["--ttl", "2s", "--restart-delay", "2s", "--ignore", "clock-rate,slow"];
    let has_waited = || !diagnose(&urls, &flags).1.contains("too-young");
    eventually("new locks no longer wait", has_waited);

    let (code, found, report) = diagnose(&urls, &flags);

    assert_eq!(code, 0, "{report:#}");
    for price in prices {
        assert!(found.contains(*price), "{price}: {report:#}");
        assert_eq!(diagnose(&urls, &["--only", price]).0, exit::WARNING, "{price}");
    }
    report.to_string()
}

#[test]
fn a_server_of_ones_own_passes_with_or_without_a_file() {
    let stock = Server::start();
    assert_passes(stock.url(), &["one-node", "no-append-only-file"]);

    let with_file = Server::builder().aof().args(["--appendfsync", "everysec"]).start();
    assert_passes(with_file.url(), &["one-node", "fsync"]);
}

#[test]
fn a_hosted_server_passes() {
    let hosted = StandIn::start(&[Quirk::Lacks("CONFIG")]);
    assert_passes(hosted.url() + "?confirm=0", &["one-node"]);
}

#[test]
fn a_primary_with_one_replica_passes() {
    let group = Group::stable(2, 0);
    assert_passes(group[0].url() + "?confirm=0", &["one-node"]);
    assert_passes(group[0].url() + "?confirm=1", &["no-spare-replica"]);

    group.iter().for_each(|server| configure(server, &CACHE));
    assert_passes(group[0].url() + "?confirm=1", &["no-spare-replica"]);
}

#[test]
fn a_cache_passes_and_gets_no_advice_on_files() {
    let cache = Server::start();
    configure(&cache, &CACHE);

    let report = assert_passes(cache.url() + "?confirm=0", &["one-node"]);

    assert!(
        !report.contains("Change persistence") && !report.contains("use noeviction"),
        "{report}"
    );
}
