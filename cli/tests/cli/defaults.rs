//! The CLI with nothing but its nodes: every kind of lock on new servers, after restarts,
//! reconnects and on a slow link.

use std::time::Duration;

use harness::{Mode, Proxy, Server, ServerSet};

use crate::support::{Scratch, cli_with, code, eventually, run_to_end, spawn};

const KINDS: [&[&str]; 7] = [
    &[],
    &["--fenced"],
    &["--also", "second"],
    &["--permits", "2"],
    &["--shared"],
    &["--writer"],
    // These servers are as a package installs them, without an append-only file.
    &["--once", "1", "--allow-volatile-records"],
];

/// Runs a command under each kind of lock, all at once, and calls `disturb` while they hold their
/// locks.
fn run_each_kind(urls: &[String], disturb: impl FnOnce()) {
    let scratch = Scratch::new();
    let start = |(index, kind): (usize, &&[&str])| {
        let key = format!("{}:{index}", scratch.dir().display());
        let script = format!("echo > {index}; until [ -e done ]; do sleep 0.5; done");
        let mut command =
            cli_with(urls, &[&["run"], *kind, &[&key, "--", "sh", "-c", &script]].concat());
        command.current_dir(scratch.dir());
        spawn(command)
    };
    let mut runs: Vec<_> = KINDS.iter().enumerate().map(start).collect();
    for (index, run) in runs.iter_mut().enumerate() {
        let has_begun =
            || scratch.path(&index.to_string()).exists() || run.ends_within(Duration::ZERO);
        eventually("the command runs", has_begun);
    }
    disturb();
    std::fs::write(scratch.path("done"), "").expect("written");
    for (kind, run) in KINDS.iter().zip(runs) {
        let output = run.end();
        assert_eq!(code(&output), 0, "{kind:?}: {output:?}");
    }
}

#[test]
fn defaults_work_on_new_servers_and_after_a_reconnect() {
    let cluster = ServerSet::just_started(5);
    run_each_kind(&cluster.urls(), || cluster.command(&["CLIENT", "KILL", "TYPE", "pubsub"]));
    // Servers report their uptime in whole seconds, so a new process may find them too young for a
    // little longer.
    let uptime = |server: &Server| server.info("server", "uptime_in_seconds")?.parse::<u64>().ok();
    eventually("any client counts the servers", || {
        cluster.iter().all(|server| uptime(server) >= Some(13))
    });

    let scratch = Scratch::new();
    // On a busy machine, several commands in a row outlast the TTL.
    let extend = "extend --parts p";
    for line in [
        "acquire job --ttl 10s --parts p",
        extend,
        "status job",
        extend,
        "list",
        extend,
        "release --parts p",
        "nodes",
    ] {
        let mut command = cli_with(&cluster.urls(), &line.split(' ').collect::<Vec<_>>());
        command.current_dir(scratch.dir());
        let output = run_to_end(command);
        assert_eq!(code(&output), 0, "{line}: {output:?}");
    }
}

/// The commands outlast a TTL after a minority has restarted, and new ones start after all nodes
/// have.
#[test]
fn defaults_work_after_a_restart() {
    let cluster = ServerSet::start(5);
    run_each_kind(&cluster.urls(), || {
        // A lock may start on a bare majority. Its first extension writes it to the other nodes.
        let locks = |server: &Server| {
            server
                .keys()
                .into_iter()
                .filter(|key| !key.contains("redquorum:") || key.ends_with(":gate"))
                .count()
        };
        eventually("every node has every lock", || {
            cluster.iter().all(|server| locks(server) == KINDS.len() + 2)
        });
        cluster[..2].iter().for_each(Server::restart);
        std::thread::sleep(Duration::from_secs(11));
    });
    cluster.iter().for_each(Server::restart);
    run_each_kind(&cluster.urls(), || {});
}

#[test]
fn defaults_work_on_a_slow_link() {
    let cluster = ServerSet::start(5);
    let proxies = cluster.proxies();
    proxies.iter().for_each(|proxy| proxy.replies(Mode::Delay(Duration::from_millis(100))));
    run_each_kind(&proxies.iter().map(Proxy::url).collect::<Vec<_>>(), || {});
}
