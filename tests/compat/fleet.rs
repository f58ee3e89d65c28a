//! Clients of the previous release and the current version on the same five servers.

use std::path::Path;
use std::process::Command;

use harness::ServerSet;
use tempfile::NamedTempFile;

use crate::releases::{BOTH_WAYS, CURRENT, PREVIOUS};
use crate::{program, redquorum_on, stdout};

const COUNTER: &str = "locks:{locks:job}:redquorum:fence";

fn client(version: &str, cluster: &ServerSet, command: &str, kind: &str, file: &Path) -> Command {
    let mut client = Command::new(program(version, "compat-client"));
    client.args([&cluster.urls().join(","), command, kind]).arg(file);
    client
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "make compat"]
async fn clients_of_different_versions_exclude_each_other_and_queue_fairly() {
    for kind in ["plain", "fenced"] {
        let (cluster, log) = (ServerSet::start(5), NamedTempFile::new().expect("a file"));
        let redlock =
            clients::connected(clients::undelayed::builder(cluster.urls()).prefix("")).await;
        let gate = clients::held_on_all(&redlock, "job").await;
        let start = |version| {
            client(version, &cluster, "contend", kind, log.path()).spawn().expect("started")
        };
        let mut contenders = [PREVIOUS, CURRENT].map(start);
        clients::until_waiting(&redlock, "job", 4).await;
        drop(gate);
        let ends =
            contenders.each_mut().map(|contender| contender.wait().expect("ended").success());
        assert_eq!(ends, [true; 2], "{kind}");

        let turn = |line: &str| match line.split_whitespace().collect::<Vec<_>>()[..] {
            [process, token, "end"] => {
                (process.parse().expect("an ID"), token.parse().expect("a token"))
            }
            _ => panic!("{kind}: two holders at once: {line}"),
        };
        let turns: Vec<(u32, u64)> =
            std::fs::read_to_string(&log).expect("the log").lines().map(turn).collect();
        assert!(kind == "plain" || turns.is_sorted_by(|a, b| a.1 < b.1), "tokens do not rise");
        let shares = contenders
            .map(|contender| turns.iter().filter(|turn| turn.0 == contender.id()).count());
        println!("{kind}: {shares:?} turns");
        assert!(shares.iter().all(|share| *share > turns.len() / 3), "{kind}: unfair: {shares:?}");
    }
}

#[test]
#[ignore = "make compat"]
fn lock_parts_can_be_resumed_by_another_version() {
    for [from, to] in BOTH_WAYS {
        for kind in ["plain", "fenced"] {
            let (cluster, parts) = (ServerSet::start(5), NamedTempFile::new().expect("a file"));
            let token = stdout(&mut client(from, &cluster, "export", kind, parts.path()));
            assert!(clients::quorum_value(&cluster, "job").is_some());

            assert_eq!(stdout(&mut client(to, &cluster, "resume", kind, parts.path())), token);
            assert_eq!(clients::quorum_value(&cluster, "job"), None, "{from} to {to}, {kind}");
        }
    }
}

#[test]
#[ignore = "make compat"]
fn fencing_tokens_increase_across_versions() {
    let cluster = ServerSet::start(5);
    let run = |version| -> u64 {
        let arguments = "run --fenced job -- printenv REDQUORUM_FENCING_TOKEN";
        let mut command = redquorum_on(version, &cluster.urls().join(","));
        command.args(arguments.split(' '));
        stdout(&mut command).trim().parse().expect("a token")
    };
    // Tokens follow the clock, so they would rise even if the counters were discarded. Put these a
    // day ahead.
    let ahead = run(PREVIOUS) + 86_400_000_000;
    for server in cluster.iter() {
        server.set_fencing_counter(COUNTER, ahead);
    }

    let tokens = [ahead, run(PREVIOUS), run(CURRENT), run(CURRENT), run(PREVIOUS)];

    assert!(tokens.is_sorted_by(|a, b| a < b), "{tokens:?}");
}
