//! The current version and the previous release on a server that evicts their locks.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use harness::{Server, eventually_blocking};

use crate::peers::{KINDS, Peer};
use crate::releases::{BOTH_WAYS, CURRENT, PREVIOUS};
use crate::{redquorum_on, stdout};

const TIMEOUT: Duration = Duration::from_secs(60);

/// A server that can evict keys, and has room.
pub fn cache() -> Server {
    Server::builder().args(["--maxmemory", "1gb", "--maxmemory-policy", "volatile-lru"]).start()
}

/// Makes a [`cache`] evict all keys that have a TTL, and at least one.
pub fn evict(server: &Server) {
    server.command(&["SET", "cached", "page", "EX", "600"]);
    server.command(&["CONFIG", "SET", "maxmemory", "1"]);
    let is_empty = || server.info("keyspace", "db0").is_none_or(|db| db.contains("expires=0"));
    eventually_blocking(TIMEOUT, "the keys are evicted", is_empty);
    server.command(&["CONFIG", "SET", "maxmemory", "1gb"]);
}

#[test]
#[ignore = "make compat"]
fn an_evicted_lock_excludes_a_rival_of_another_version() {
    for [holder, rival] in BOTH_WAYS {
        let (server, folder) = (cache(), tempfile::tempdir().expect("a folder"));
        let cli = |version, arguments: &str| {
            let mut command = redquorum_on(version, &server.url());
            command.current_dir(&folder);
            command.arg("--no-restart-delay").args(arguments.split(' '));
            command
        };
        evict(&server);
        stdout(&mut cli(holder, "acquire evicted --ttl 1h --parts evicted"));
        stdout(&mut cli(holder, "acquire released --ttl 1h --parts released"));
        stdout(&mut cli(rival, "release --parts released"));

        evict(&server);

        for (key, code) in [("evicted", 75), ("released", 0)] {
            let output = cli(rival, &format!("run --wait 0 {key} -- true")).output();
            let output = output.expect("the CLI starts");
            assert_eq!(output.status.code(), Some(code), "{rival}, {key}: {output:?}");
        }
    }
}

#[test]
#[ignore = "make compat"]
fn no_primitive_overlaps_through_an_upgrade_a_first_eviction_and_a_rollback() {
    std::thread::scope(|scope| {
        for kind in KINDS {
            scope.spawn(move || upgrade_and_roll_back(kind));
        }
    });
}

fn upgrade_and_roll_back(kind: &str) {
    const TTL_SECONDS: u64 = 10;
    let server = cache();
    let start = |version| Peer::with_ttl(version, &[server.url()], TTL_SECONDS);
    let wait = format!("wait {kind}");

    let mut old = start(PREVIOUS);
    old.expect(&wait, "held");
    assert!(!server.exists("locks:redquorum:ledger"));
    let mut new = start(CURRENT);
    new.expect("try plain", "refused");

    // The old holder renews meanwhile, and so gets its entry.
    std::thread::sleep(Duration::from_secs(TTL_SECONDS + 2));
    evict(&server);
    new.expect("try plain", "refused");
    old.expect("release", "released");
    new.expect(&wait, "held");

    drop(old);
    evict(&server);
    let mut old = start(PREVIOUS);
    old.expect("try plain", "refused");
    new.expect("release", "released");
    old.expect(&wait, "held");
}

/// The CLI of a version, with these arguments and then the script, if there is one.
fn cli_on(server: &Server, folder: &Path, version: &str, arguments: &str, script: &str) -> Command {
    let mut command = redquorum_on(version, &server.url());
    command.current_dir(folder).args(arguments.split(' '));
    if !script.is_empty() {
        command.args(["--", "sh", "-c", script]);
    }
    command
}

#[test]
#[ignore = "make compat"]
fn a_fleet_of_two_versions_shares_one_ledger_and_no_lock() {
    const HOLD: &str =
        "touch held; trap 'rm held; exit' TERM; until [ -e end ]; do sleep 0.1; done";

    for [holder, rival] in BOTH_WAYS {
        let (server, folder) = (cache(), tempfile::tempdir().expect("a folder"));
        let cli = |version, words, script| cli_on(&server, folder.path(), version, words, script);
        evict(&server);
        // Its ledger is then old enough for the other version too.
        stdout(&mut cli(rival, "run --ttl 6s first", "true"));
        stdout(&mut cli(holder, "run --ttl 6s --wait 2s first", "true"));

        let mut holding = cli(holder, "run --ttl 6s job", HOLD).spawn().expect("the CLI starts");
        eventually_blocking(TIMEOUT, "the holder starts", || folder.path().join("held").exists());
        for _ in 0..8 {
            evict(&server);
            let output = cli(rival, "run --ttl 6s --wait 1s job", "[ ! -e held ]").output();
            let output = output.expect("the CLI starts");
            assert!(matches!(output.status.code(), Some(0 | 75)), "{rival}: {output:?}");
        }

        std::fs::write(folder.path().join("end"), "").expect("a file");
        let status = holding.wait().expect("it ends");
        assert!(status.success(), "{holder} did not restore its key: {status}");
    }
}

#[test]
#[ignore = "make compat"]
fn a_revoked_entry_keeps_rivals_out_until_a_holder_of_another_version_releases_it() {
    for [holder, operator] in BOTH_WAYS {
        let (server, folder) = (cache(), tempfile::tempdir().expect("a folder"));
        let code = |version, words: &str| {
            let words = format!("--no-restart-delay {words}");
            let output = cli_on(&server, folder.path(), version, &words, "").output();
            output.expect("the CLI starts").status.code()
        };
        evict(&server);
        assert_eq!(code(holder, "acquire k --ttl 1h --parts k"), Some(0));
        assert_eq!(code(operator, "revoke k"), Some(0));

        evict(&server);
        assert_eq!(code(holder, "run --wait 0 k -- true"), Some(75));
        assert_eq!(code(holder, "release --parts k"), Some(76));
        for version in [holder, operator] {
            assert_eq!(code(version, "run --wait 0 k -- true"), Some(0), "{version}");
        }
    }
}
