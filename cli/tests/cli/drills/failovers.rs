//! Maintenance that replaces the primary. New locks resume after the delay.

use std::time::Duration;

use harness::Group;

use super::Drill;
use crate::support::eventually;

fn start_with_long_ttl(group: &Group) -> Drill {
    Drill::start_with(vec![group.url()], &["--ttl", "30s"], |builder| builder.ttl(Duration::from_secs(30)))
}

fn until_replaced(group: &Group, primary: usize) -> usize {
    eventually("a replica is promoted", || group.primary() != primary);
    group.primary()
}

/// Each pod has a server and a Sentinel. The primary's stop hook is that of `docs/failover.md`.
#[test]
fn locks_resume_after_sentinel_pods_restart_with_a_forced_failover() {
    let group = Group::with_defaults(3, 3);
    let drill = Drill::start(vec![group.url()]);

    for pod in [2, 1, 0] {
        let mut primary = group.primary();
        if pod == primary {
            group[pod].command(&["CONFIG", "SET", "repl-ping-replica-period", "3600"]);
            group[pod].command(&["CLIENT", "PAUSE", "22000", "WRITE"]);
            group.fail_over();
            primary = until_replaced(&group, pod);
            let ends = || group.sentinels()[0].log().contains("+failover-end");
            eventually("the failover ends", ends);
            group[pod].kill9();
        }
        group.sentinels()[pod].restart();
        group.rejoin(pod, primary);
    }

    drill.assert_locks_resume();
    drill.finish();
}

#[test]
#[ignore = "takes two restart delays of 30 s"]
fn locks_resume_after_a_failover_with_a_full_synchronisation() {
    let group = Group::with_defaults(3, 3);
    let drill = start_with_long_ttl(&group);

    group.fail_over();
    let successor = until_replaced(&group, 0);

    drill.assert_locks_resume();
    assert_ne!(group[successor].info("stats", "sync_full").as_deref(), Some("0"));
    drill.finish();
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
