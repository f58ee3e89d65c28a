//! Maintenance that replaces the primary. New locks resume after the delay.

use std::process::Command;
use std::time::Duration;

use harness::{Group, Network, Server};

use super::Drill;
use crate::support::{code, err, eventually, exit, run_to_end, spawn};

fn start_with_long_ttl(group: &Group) -> Drill {
    Drill::start_with(vec![group.url()], &["--ttl", "30s"], |builder| {
        builder.ttl(Duration::from_secs(30))
    })
}

fn until_replaced(group: &Group, primary: usize) -> usize {
    eventually("a replica is promoted", || group.primary() != primary);
    group.primary()
}

/// The shipped stop hook for a server of the group.
fn stop_hook(group: &Group, pod: usize) -> Command {
    // Versions of redis-cli differ in their handling of a refused password, so take the server's
    // own if there is one.
    let own = harness::server_binary().with_file_name("redis-cli");
    let program = if own.exists() { own.display().to_string() } else { "redis-cli".to_owned() };
    let client = |server: &Server| format!("{program} -h {} -p {}", server.host(), server.port());
    let mut hook = Command::new(harness::top().join("deploy/sentinel/stop-hook.sh"));
    hook.arg(Group::NAME).env("SERVER_CLI", client(&group[pod]));
    hook.env("SENTINEL_CLI", client(&group.sentinels()[0]));
    hook
}

/// Replaces each pod by one with a new address, after calling `before_stop` for it.
fn restart_pods(network: &Network, group: &Group, before_stop: impl Fn(usize)) {
    // Sentinels of Redis 6.2 do not follow a name to its new address, so their pods must keep
    // theirs.
    let changes_address = group[0].version().at_least((7, 0), (7, 2));
    for pod in [2, 1, 0] {
        before_stop(pod);
        let primary = group.primary();
        assert_ne!(primary, pod, "the primary was not handed over");
        let sentinel = &group.sentinels()[pod];
        group[pod].kill9();
        sentinel.stop();
        if changes_address {
            network.unplug(sentinel.host());
            std::thread::sleep(Duration::from_secs(2));
            network.plug_in(sentinel.host());
        }
        sentinel.restart();
        group.rejoin(pod, primary);
        eventually("the Sentinels have reconnected", || {
            group.sentinels().iter().all(is_connected_to_all)
        });
    }
}

fn is_connected_to_all(sentinel: &Server) -> bool {
    let peers =
        ["REPLICAS", "SENTINELS"].map(|kind| sentinel.command(&["SENTINEL", kind, Group::NAME]));
    let peers = format!("{peers:?}");
    !peers.contains("s_down") && !peers.contains("disconnected")
}

#[test]
fn a_job_with_the_advised_ttl_survives_a_rolling_restart_of_sentinel_pods() {
    let Some(network) = Network::enter() else { return };
    let group = Group::in_pods(&network);
    let drill = start_with_long_ttl(&group);

    restart_pods(&network, &group, |pod| {
        let hook = run_to_end(stop_hook(&group, pod));
        assert_eq!(code(&hook), 0, "{}", err(&hook));
    });

    drill.assert_locks_resume();
    drill.finish();
}

#[test]
fn the_stop_hook_restores_a_primary_that_has_no_successor() {
    let group = Group::stable(1, 1);

    let hook = run_to_end(stop_hook(&group, 0));

    assert!(code(&hook) == 1 && err(&hook).contains("NOGOODSLAVE"), "{}", err(&hook));
    // The harness gives up on a reply long before a pause of 22 s would end.
    group[0].command(&["SET", "key", "value"]);
    let setting = group[0].command(&["CONFIG", "GET", "repl-ping-replica-period"]);
    assert!(!format!("{setting:?}").contains("3600"), "{setting:?}");
}

fn assert_one_failover(group: &Group) {
    let log = group.sentinels()[0].log();
    assert_eq!(log.matches("+try-failover").count(), 1, "{log}");
}

/// An old primary keeps its role until a Sentinel demotes it, seconds after the failover.
#[test]
fn a_second_call_of_the_stop_hook_leaves_the_new_primary_alone() {
    let group = Group::stable(3, 1);
    assert_eq!(code(&run_to_end(stop_hook(&group, 0))), 0);
    std::thread::sleep(Duration::from_secs(2));

    let again = run_to_end(stop_hook(&group, 0));

    assert_eq!(code(&again), 0, "{}", err(&again));
    assert_one_failover(&group);
}

/// A call that failed would let the old primary accept writes again.
#[test]
fn a_second_call_of_the_stop_hook_waits_for_the_running_failover() {
    let group = Group::stable(3, 1);
    let mut first = spawn(stop_hook(&group, 0));
    first
        .wait_until("the failover begins", || group.sentinels()[0].log().contains("+try-failover"));

    let second = run_to_end(stop_hook(&group, 0));

    assert_eq!((code(&first.end()), code(&second)), (0, 0), "{}", err(&second));
    assert_one_failover(&group);
}

#[test]
fn the_stop_hook_sends_no_password_to_a_sentinel_that_has_none() {
    let group = Group::stable(2, 1);
    group[0].command(&["CONFIG", "SET", "requirepass", "secret"]);
    let mut hook = stop_hook(&group, 0);
    hook.env("REDISCLI_AUTH", "secret");

    let hook = run_to_end(hook);

    assert_eq!((code(&hook), err(&hook).as_str(), group.primary()), (0, "", 1));
}

/// Without the stop hook, a ping just after the promotion forces the other replica into a delayed
/// full synchronisation. At one ping a second, that is the usual case instead of a rare one.
#[test]
#[ignore = "takes two restart delays of 30 s"]
fn a_long_ttl_lock_survives_pod_restarts_that_force_a_full_synchronisation() {
    let Some(network) = Network::enter() else { return };
    let group = Group::in_pods(&network);
    let drill = start_with_long_ttl(&group);

    restart_pods(&network, &group, |pod| {
        if pod == group.primary() {
            group[pod].command(&["CONFIG", "SET", "repl-ping-replica-period", "1"]);
            group[pod].command(&["CLIENT", "PAUSE", "22000", "WRITE"]);
            group.fail_over();
            eventually("the failover ends", || {
                group.sentinels()[0].log().contains("+failover-end")
            });
            until_replaced(&group, pod);
        }
    });

    drill.assert_locks_resume();
    drill.finish();
}

#[test]
#[ignore = "takes two restart delays of 30 s"]
fn locks_resume_after_a_failover_with_a_full_synchronisation() {
    let group = Group::with_defaults(3, 3);
    let drill = start_with_long_ttl(&group);

    group.fail_over();
    let successor = &group[until_replaced(&group, 0)];
    // The old primary still grants locks until its last replica has left.
    eventually("a full synchronisation begins", || {
        successor.info("stats", "sync_full").is_some_and(|count| count != "0")
    });

    drill.assert_locks_resume();
    drill.finish();
}

#[test]
#[ignore = "takes a restart delay of 30 s"]
fn a_deletion_after_a_failover_is_blamed_on_neither_it_nor_a_flush() {
    let group = Group::with_defaults(3, 3);
    let drill = start_with_long_ttl(&group);
    group.fail_over();
    let successor = &group[until_replaced(&group, 0)];
    std::thread::sleep(Duration::from_secs(15));

    successor.command(&["DEL", "locks:job"]);

    let job = drill.job.end();
    assert!(
        code(&job) == exit::LOST && err(&job).contains("n1 no longer has the key"),
        "{}",
        err(&job)
    );
}

#[test]
#[ignore = "takes two restart delays of 30 s"]
fn locks_resume_after_the_primary_crashes() {
    let group = Group::with_defaults(3, 3);
    let drill = start_with_long_ttl(&group);

    group[0].kill9();
    until_replaced(&group, 0);

    drill.assert_locks_resume();
    drill.finish();
}

/// No connection is closed, and one seed is lost together with the primary.
#[test]
#[ignore = "takes two restart delays of 30 s"]
fn locks_resume_after_the_primarys_host_drops_off_the_network() {
    let Some(network) = Network::enter() else { return };
    let group = Group::in_pods(&network);
    let drill = start_with_long_ttl(&group);

    network.unplug(group[0].host());
    group[0].kill9();
    group.sentinels()[0].kill9();
    eventually("a replica is promoted", || group[1..].iter().any(Server::is_primary));

    drill.assert_locks_resume();
    drill.finish();
}
