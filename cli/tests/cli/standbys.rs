//! Which starts of a job stand by while its period runs elsewhere.
#![cfg(target_os = "linux")]

use std::process::Command;
use std::time::Duration;

use harness::Server;

use crate::support::*;

/// Runs `inner` under another host name.
fn on_host(name: &str, inner: &Command) -> Command {
    let mut command = Command::new("unshare");
    command.args(["--user", "--map-root-user", "--uts", "sh", "-c", "hostname $0 && exec \"$@\""]);
    wrap(command.arg(name), inner);
    command
}

#[test]
fn each_of_ten_hosts_keeps_one_standby_and_further_starts_leave() {
    if !on_host("web", &Command::new("true")).status().is_ok_and(|status| status.success()) {
        return harness::skip("no containers here");
    }
    let cluster = durable_node();
    let start = |host: usize, flags: &[&str]| {
        let args = [&["run", "--once", "1"], flags, &["job", "--", "echo", "ran"]].concat();
        let mut running = spawn(on_host(&format!("web-{host}"), &cli(&cluster, &args)));
        running.wait_for_stderr("waiting for");
        running
    };
    let hanging = holding(&cluster, "--once 1 job");
    let mut standbys: Vec<_> = (0..10).map(|host| start(host, &[])).collect();
    standbys.push(start(0, &["--wait", "1h"]));

    for further in [start(0, &[]), start(9, &[])] {
        let output = further.end();
        assert_eq!(code(&output), exit::HELD, "{output:?}");
        assert!(err(&output).contains("already stands by"), "{output:?}");
    }

    stop(hanging);
    let outputs: Vec<_> = standbys.into_iter().map(Running::end).collect();
    assert!(outputs.iter().all(|output| code(output) == 0), "{outputs:?}");
    assert_eq!(outputs.iter().map(out).collect::<String>(), "ran\n");
}

#[test]
fn a_standby_outlasts_a_departed_replica() {
    let cluster = durable_node();
    let hanging = holding(&cluster, "job");
    let mut standby = spawn(cli(&cluster, &["run", "--wait=forever", "job", "--", "echo", "ran"]));
    standby.wait_for_stderr("waiting for");

    let replica = Server::start();
    replica.follow(&cluster[0]);
    cluster[0].until_replicas(1);
    // Its probes find the replica meanwhile.
    assert!(!standby.ends_within(Duration::from_secs(15)), "it stands by");
    replica.stop();
    stop(hanging);

    assert!(!standby.ends_within(Duration::from_secs(100)), "the replica may have been promoted");
    assert!(standby.ends_within(Duration::from_secs(100)), "it is never served again");
    assert_eq!(out(&standby.end()), "ran\n");
}
