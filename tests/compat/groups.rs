//! The current version and the previous release on one Sentinel group.

use std::process::{Command, Stdio};
use std::time::Duration;

use harness::{Group, Server, eventually};

use crate::releases::{BOTH_WAYS, CURRENT, PREVIOUS};
use crate::{Running, redquorum_on, stdout};

const TERM: &str = "locks:redquorum:term";

/// Enough for a failover on a loaded machine.
const TIMEOUT: Duration = Duration::from_secs(90);

/// `run` with a short TTL, because each new term waits for it.
fn run(version: &str, group: &Group, arguments: &[&str]) -> Command {
    let mut command = redquorum_on(version, &group.url());
    command.args(["run", "-q", "--ttl", "3s", "--restart-delay", "3s"]).args(arguments);
    command
}

/// The term's date, which is the record's third field.
fn term_date(primary: &Server) -> String {
    let record = primary.get(TERM).expect("a term record");
    record.split(':').nth(2).expect("a date").to_owned()
}

/// A release that could not read the other's record would start a new term, and pause all locks.
#[test]
#[ignore = "make compat"]
fn clients_of_different_versions_share_a_primarys_term_record() {
    for [first, second] in BOTH_WAYS {
        let group = Group::start(3, 1);
        stdout(&mut run(first, &group, &["job", "--", "true"]));
        let date = term_date(&group[0]);

        for version in [second, first] {
            stdout(&mut run(version, &group, &["--nonblock", "job", "--", "true"]));
            assert_eq!(term_date(&group[0]), date, "{first}, then {version}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "make compat"]
async fn clients_of_different_versions_exclude_each_other_across_a_failover() {
    let group = Group::start(3, 1);
    let log = tempfile::NamedTempFile::new().expect("a file");
    let read = || std::fs::read_to_string(&log).expect("the log");
    // Each turn writes one line in two halves, so overlapping holders garble the log.
    let turn = r#"printf "$0 $REDQUORUM_FENCING_TOKEN" >>"$1"; sleep 0.05; echo " end" >>"$1""#;
    let start = |version: &'static str| {
        let mut command =
            run(version, &group, &["--wait", "60s", "--fenced", "job", "--", "sh", "-c", turn]);
        Running(
            command.arg(version).arg(log.path()).stderr(Stdio::null()).spawn().expect("started"),
        )
    };
    let versions = [PREVIOUS, CURRENT];
    let mut contenders: Vec<_> =
        versions.iter().map(|version| (*version, start(version))).collect();
    let mut all_take_turns = async |from: usize| {
        eventually(TIMEOUT, "all versions take turns", || {
            for (version, running) in &mut contenders {
                if running.0.try_wait().expect("a status").is_some() {
                    *running = start(version);
                }
            }
            versions
                .iter()
                .all(|version| read()[from..].matches(&format!("{version} ")).count() >= 10)
        })
        .await;
    };

    all_take_turns(0).await;
    group.isolate(0);
    eventually(TIMEOUT, "the Sentinel promotes a replica", || group.primary() != 0).await;
    all_take_turns(read().len()).await;
    for (_, running) in &mut contenders {
        running.0.wait().expect("ended");
    }

    let token = |line: &str| match line.split(' ').collect::<Vec<_>>()[..] {
        [_, token, "end"] => token.parse::<u64>().expect("a token"),
        _ => panic!("two holders at once: {line}"),
    };
    assert!(read().lines().map(token).is_sorted_by(|earlier, later| earlier < later), "{}", read());
}
