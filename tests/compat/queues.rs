//! Tagged owners and holders in queues, between the current version and the previous release.

use std::process::Stdio;
use std::time::Duration;

use harness::{Mode, Proxy, Server, ServerSet, eventually_blocking};

use crate::peers::{KEY, Peer};
use crate::releases::{BOTH_WAYS, CURRENT, PREVIOUS};
use crate::{Running, redquorum_on, stdout};

/// Enough to measure a slow node, or for several renewals, on a loaded machine.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Where an owner's hex digits have its tag.
const TAG: std::ops::Range<usize> = 26..30;

/// Versions that tagged the same slow node differently would never move a queue away from it.
#[test]
#[ignore = "make compat"]
fn owners_have_the_same_tag_for_a_slow_node_across_versions() {
    let cluster = ServerSet::start(3);
    let proxies = cluster.proxies();
    proxies[2].replies(Mode::Delay(Duration::from_millis(200)));
    let urls: Vec<_> = proxies.iter().map(Proxy::url).collect();

    let tag_of = |version| {
        let mut peer = Peer::start(version, &urls);
        let mut tags = Vec::new();
        eventually_blocking(TIMEOUT, "three owners in a row have the same tag", || {
            peer.expect("wait plain", "held");
            let owner = clients::quorum_value(&cluster, KEY).expect("a holder");
            tags.push(owner[TAG].to_owned());
            peer.expect("release", "released");
            eventually_blocking(TIMEOUT, "it is free", || {
                !cluster.iter().any(|server| server.exists(KEY))
            });
            matches!(&tags[..], [.., first, second, third] if first == second && second == third)
        });
        tags.pop()
    };

    assert_eq!(tag_of(PREVIOUS), tag_of(CURRENT));
}

/// Whether the queue of `job` has an entry with score 0.
fn has_holder_in_queue(server: &Server) -> bool {
    server.command(&["ZCOUNT", "locks:{locks:job}:redquorum:line", "0", "0"])
        == redis::Value::Int(1)
}

/// A holder enters the queue of a node on which a rival has its key. The rival's release must hand
/// that key over.
#[test]
#[ignore = "make compat"]
fn a_holder_in_a_queue_gets_its_key_from_a_rival_of_another_version() {
    for [holder, rival] in BOTH_WAYS {
        let (cluster, folder) = (ServerSet::start(3), tempfile::tempdir().expect("a folder"));
        let cli = |version, urls: &[String], arguments: &str| {
            let mut command = redquorum_on(version, &urls.join(","));
            command.env("REDQUORUM_RESTART_DELAY", "5m");
            command.current_dir(&folder).arg("--allow-other-lists").args(arguments.split(' '));
            command
        };
        let (all, first) = (cluster.urls(), [cluster[0].url()]);
        stdout(&mut cli(rival, &first, "acquire job --ttl 5m --parts parts"));
        let mut run = cli(holder, &all, "run job -- sleep 600");
        let _run = Running(run.stderr(Stdio::null()).spawn().expect("started"));
        eventually_blocking(TIMEOUT, "the holder is in the queue", || {
            has_holder_in_queue(&cluster[0])
        });

        stdout(&mut cli(rival, &first, "release --parts parts"));

        let owner = cluster[1].get("locks:job").expect("the holder's key");
        assert_eq!(cluster[0].get("locks:job"), Some(owner), "{holder} holds, {rival} releases");
    }
}
