//! The current version and the previous release on a server that evicts their locks.

use std::time::Duration;

use harness::{Server, eventually_blocking};

use crate::releases::BOTH_WAYS;
use crate::{redquorum, stdout};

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
            let mut command = redquorum(version);
            command.env("REDQUORUM_NODES", server.url()).current_dir(&folder);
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
