//! Maintenance that leaves the primary in place.

use std::thread;
use std::time::Duration;

use harness::{Group, Network, Sharded};

use super::Drill;
use crate::support::{code, err, exit};

const SURPLUS_WARNING: &str = "more replicas than confirm is safe for";

/// Longer than the default TTL, so that a job survives only if it is renewed.
const OVER_A_TTL: Duration = Duration::from_secs(11);

fn start(group: &Group) -> Drill {
    Drill::start(vec![format!("{}?confirm=1", group[0].url())])
}

#[test]
fn replica_restarts_and_resetstat_do_not_pause_locks() {
    let group = Group::with_defaults(3, 3);
    let drill = Drill::start(vec![group.url()]);

    group[1].command(&["CLIENT", "KILL", "TYPE", "master"]);
    group[0].until_replicas(2);
    drill.assert_no_pause("a replica reconnects");
    group.rejoin(1, 0);
    drill.assert_no_pause("a replica restarts");
    group.rejoin(2, 0);
    group.rejoin(1, 0);
    drill.assert_no_pause("a rolling restart");
    group[0].command(&["CONFIG", "RESETSTAT"]);
    drill.assert_no_pause("the statistics are reset");

    assert_eq!(drill.finish(), "");
}

fn backups_and_reconnections(servers: usize) {
    let group = Group::with_defaults(servers, 0);
    let drill = start(&group);
    // The delay of 33 s, and what a client deducts from an uptime for rounding and drift.
    group.until_uptime(Duration::from_secs(35));

    for _ in 0..2 {
        group[0].command(&["CLIENT", "KILL", "TYPE", "replica"]);
        group[0].until_replicas(servers - 1);
        drill.assert_no_pause("the replicas reconnect");
        thread::scope(|scope| [(); 2].map(|()| drop(scope.spawn(|| group[0].download_snapshot()))));
        drill.assert_no_pause("two backups");
    }

    assert_eq!(drill.finish(), "");
}

#[test]
fn a_group_of_two_keeps_locking_through_backups_and_reconnects() {
    backups_and_reconnections(2);
}

#[test]
fn a_group_of_three_keeps_locking_through_backups_and_reconnects() {
    backups_and_reconnections(3);
}

#[test]
fn replacing_a_replica_does_not_pause_locks() {
    let Some(network) = Network::enter() else { return };
    let group = Group::in_pods(&network);
    let mut drill = Drill::start(vec![group.url()]);

    let _replacement = group.start_replica(0);
    group[0].until_replicas(3);
    // A new process cannot tell this from a group of four, unless its address has a `confirm`.
    let refused = drill.cron(&["--nonblock"]);
    assert_eq!(code(&refused), exit::CONFIG, "{}", err(&refused));
    assert!(err(&refused).contains("add &confirm=1"), "{}", err(&refused));
    drill.nodes[0] += "&confirm=1";
    drill.assert_no_pause("the replacement joins");
    thread::sleep(OVER_A_TTL);
    // The primary goes on listing a replica whose host is gone.
    network.unplug(group[2].host());
    group[2].freeze();
    drill.assert_no_pause("the old server leaves");

    assert_eq!(drill.finish().matches(SURPLUS_WARNING).count(), 1);
}

#[test]
fn replicas_gained_by_removing_a_shard_do_not_pause_locks() {
    let Some(mut cluster) = Sharded::start() else { return };
    cluster[0].delay_full_syncs();
    let nodes = vec![format!("{}?confirm=1", cluster.url())];
    let drill = Drill::start_with(nodes, &["--prefix", Sharded::PREFIX], |builder| {
        builder.prefix(Sharded::PREFIX)
    });

    cluster.absorb(3, 0);
    cluster[0].until_replicas(5);
    drill.assert_no_pause("three more replicas");
    thread::sleep(OVER_A_TTL);

    assert_eq!(drill.finish().matches(SURPLUS_WARNING).count(), 1);
}

#[test]
fn a_full_primary_refuses_locks_until_memory_is_free() {
    let group = Group::with_defaults(3, 0);
    let drill = start(&group);

    group[0].command(&["CONFIG", "SET", "maxmemory", "1"]);
    // This needs a new term record, too.
    group[0].command(&["CLIENT", "KILL", "TYPE", "replica"]);
    thread::sleep(OVER_A_TTL);

    let refused = drill.cron(&["--nonblock"]);
    assert!(
        code(&refused) == exit::NO_QUORUM && err(&refused).contains("n1 is full"),
        "{}",
        err(&refused)
    );
    assert!(drill.service.take_refusals().last().is_some_and(|error| error.contains("n1 is full")));
    group[0].command(&["CONFIG", "SET", "maxmemory", "0"]);
    drill.service.until_granted();
    drill.service.take_refusals();
    drill.assert_no_pause("memory is free again");
    drill.finish();
}
