//! A server with replicas, whose address does not provide for them.

use clients::{SOON, all_count, until_status};
use harness::Quirk::{Lacks, Omits, Reports};
use harness::{Group, Proxy, Server, ServerSet, Sharded, StandIn, eventually};
use redquorum::{ExtendError, Health, NodeVote};

use super::*;

/// A client for the advice `confirm=N`. A group's default delay would only slow the test down.
async fn confirming(url: String) -> Redlock {
    builder([url]).restart_delay(TTL).build().await.expect("connected")
}

#[tokio::test]
async fn a_server_with_replicas_is_refused_with_the_right_confirm() {
    let primary = Server::start();
    let mut replicas = Vec::new();
    for (count, confirm) in [(1, "confirm=1"), (2, "confirm=1"), (3, "confirm=2")] {
        replicas.push(add_replica(&primary, count));
        let reason = refusal(builder([primary.url()])).await;
        assert!(reason.contains(&format!("n1 is refused: it has {count} replica")), "{reason}");

        assert_serves(&client([as_advised(&primary.url(), &reason, "confirm=0")]).await).await;
        assert_serves(&confirming(as_advised(&primary.url(), &reason, confirm)).await).await;
    }
}

/// A primary that is cut off still lists the replica that has replaced it.
#[tokio::test]
async fn a_silent_replica_counts_and_so_does_one_without_an_address() {
    const SILENT: &str = r"1\r\nslave0:ip=10.0.0.2,port=6379,state=online,offset=9,lag=40";
    const HOSTED: &str = r"1\r\nslave0:ip=0.0.0.0,port=0,state=online,offset=0,lag=0";
    for (profile, observed) in [
        (&[Reports("connected_slaves", SILENT)], "it has 1 replica,"),
        (&[Reports("connected_slaves", HOSTED)], "its INFO hides"),
    ] {
        let node = StandIn::start(profile);
        let reason = refusal(builder([node.url()])).await;
        assert!(reason.contains(observed), "{reason}");
    }
}

#[tokio::test]
async fn a_server_that_hides_its_replicas_needs_confirm_0() {
    for (profile, seen) in
        [(&[Omits("connected_slaves")], "its INFO hides"), (&[Lacks("INFO")], "it forbids INFO")]
    {
        let node = StandIn::start(profile);
        let reason = refusal(builder([node.url()])).await;
        assert!(reason.contains(seen), "{reason}");
        assert_serves(&client([as_advised(&node.url(), &reason, "confirm=0")]).await).await;
    }
}

#[tokio::test]
async fn a_sentinel_address_needs_a_written_confirm_for_four_servers() {
    let group = Group::stable(3, 3);
    let running = confirming(group.url()).await;

    let _fourth = group.start_replica(0);
    group[0].until_replicas(3);
    let reason = refusal(builder([group.url()])).await;
    assert!(reason.contains("3 replicas"), "{reason}");

    assert_serves(&running).await;
    for confirm in ["confirm=2", "confirm=1"] {
        assert_serves(&confirming(as_advised(&group.url(), &reason, confirm)).await).await;
    }
}

#[tokio::test]
async fn a_cluster_address_needs_confirm_too() {
    let Some(cluster) = Sharded::start() else { return };
    let url = cluster.url();
    let reason = refusal(builder([&url]).prefix("{locks}:")).await;

    let accepting = builder([as_advised(&url, &reason, "confirm=0")]).prefix("{locks}:");
    assert_serves(&accepting.restart_delay(TTL).build().await.expect("connected")).await;
}

#[tokio::test]
async fn one_node_of_three_with_a_replica_loses_only_its_own_vote() {
    let servers = ServerSet::start(3);
    let _replica = add_replica(&servers[0], 1);
    let redlock = client(servers.urls()).await;
    until_status(&redlock, SOON, "n1 is refused", |votes| votes[0] == NodeVote::Unsafe).await;

    let _guard = redlock.acquire("k").await.expect("two nodes remain");
    assert!(!servers[0].exists("locks:k"));
    assert!(redlock.nodes()[0].refusal.as_ref().is_some_and(|why| why.contains("confirm=1")));
}

/// The quorum needs n3, which has just been flushed.
#[tokio::test]
async fn a_waiter_sleeps_through_a_restart_delay_beside_a_refused_node_as_beside_a_dead_one() {
    for is_dead in [true, false] {
        let servers = ServerSet::start(3);
        let _replica = add_replica(&servers[0], 1);
        if is_dead {
            servers[0].stop();
        }
        let redlock = builder(servers.urls()).ttl(3 * TTL).build().await.expect("two nodes");
        let is_out = |vote: NodeVote| is_dead || vote == NodeVote::Unsafe;
        until_status(&redlock, SOON, "n1 is out", |votes| is_out(votes[0])).await;
        servers[2].command(&["FLUSHALL"]);
        until_status(&redlock, SOON, "n3 is young", |votes| votes[2] != NodeVote::Counts).await;

        let before = clients::sets(&servers[1]);
        assert_serves(&redlock).await;
        let attempts = clients::sets(&servers[1]) - before;
        assert!(attempts <= 6, "{attempts} SETs, with n1 dead: {is_dead}");
    }
}

#[tokio::test]
async fn two_refused_nodes_of_three_end_a_request_although_the_third_is_down() {
    let servers = ServerSet::start(3);
    let _replicas = [1, 2].map(|index| add_replica(&servers[index], 1));
    servers[0].stop();

    let reason = refusal(builder(servers.urls())).await;
    assert!(reason.starts_with("each of n2, n3 is refused"), "{reason}");
}

#[tokio::test]
async fn a_replica_that_joins_later_and_replaces_the_server_gives_no_second_holder() {
    let primary = Server::start();
    let holder = client([primary.url()]).await;
    let replica = add_replica(&primary, 1);
    eventually(SOON, "a probe finds the replica", || holder.nodes()[0].group.is_some()).await;
    let guard = holder.lock("k").await.expect("the client goes on");

    replica.command(&["REPLICAOF", "NO", "ONE"]);
    assert_no_second_holder(&guard, &client([replica.url()]).await).await;

    let error = holder.try_acquire("other").await.expect_err("no replica follows");
    let named = format!("its replica 127.0.0.1:{} no longer follows it", replica.port());
    assert!(format!("{error:#}").contains(&named), "{error:#}");
}

/// A rival's restart delay may begin at the switchover, which is before the holder's next probe.
#[tokio::test]
async fn no_renewal_counts_on_a_primary_that_has_become_a_writable_replica() {
    let primary = Server::builder().args(["--replica-read-only", "no"]).start();
    let holder = builder([primary.url()]).ttl(3 * TTL).build().await.expect("connected");
    let replica = add_replica(&primary, 1);
    eventually(SOON, "a probe finds the replica", || holder.nodes()[0].group.is_some()).await;
    let mut guard = holder.lock("k").without_keep_alive().await.expect("a lock");
    guard.extend(3 * TTL).await.expect("a replica follows");

    // The replica has yet to be promoted, so the old primary keeps its data.
    primary.command(&["REPLICAOF", "127.0.0.1", &replica.port().to_string()]);
    let error = guard.extend(3 * TTL).await.expect_err("the server is a replica");
    assert!(matches!(error, ExtendError::Unconfirmed { .. }), "{error:#}");
    assert!(format!("{error:#}").contains("is a replica"), "{error:#}");

    primary.command(&["REPLICAOF", "NO", "ONE"]);
    assert_serves(&holder).await;
}

#[tokio::test]
async fn requests_wait_for_a_lost_replica_to_return_also_after_a_change_of_nodes() {
    let (primary, next) = (Server::start(), Server::start());
    let redlock = client([primary.url()]).await;
    let replica = add_replica(&primary, 1);
    eventually(SOON, "a probe finds the replica", || redlock.nodes()[0].group.is_some()).await;
    redlock.change_nodes([primary.url()], [next.url()]).await.expect("the node is kept");

    replica.command(&["REPLICAOF", "NO", "ONE"]);
    primary.until_replicas(0);
    let waiting = tokio::spawn(redlock.lock("k").into_future());
    eventually(SOON, "an outage", || matches!(redlock.nodes()[0].health, Health::Down(_))).await;
    assert!(!waiting.is_finished());

    replica.follow(&primary);
    let _guard = waiting.await.expect("no panic").expect("the replica is back");
}

#[tokio::test]
async fn a_providers_move_to_a_larger_server_is_followed() {
    let old = Server::start();
    let endpoint = Proxy::start(&old);
    let redlock = client([endpoint.url()]).await;
    let new = add_replica(&old, 1);
    eventually(SOON, "a probe finds the replica", || redlock.nodes()[0].group.is_some()).await;

    new.command(&["REPLICAOF", "NO", "ONE"]);
    old.until_replicas(0);
    endpoint.leads_to(&new);
    let _guard = redlock.acquire("k").await.expect("on the new server");
    assert!(new.exists("locks:k"));
}

#[tokio::test]
async fn a_pair_with_confirm_0_serves_without_its_replica() {
    let primary = Server::start();
    let replica = add_replica(&primary, 1);
    let redlock = client([format!("{}?confirm=0", primary.url())]).await;

    replica.stop();
    primary.until_replicas(0);
    assert_serves_at_once(&redlock).await;
}

#[tokio::test]
async fn a_backup_is_no_replica() {
    const BACKUP: &str = r"1\r\nslave0:ip=10.0.0.2,port=0,state=wait_bgsave,offset=0,lag=0";
    let node = StandIn::start(&[Reports("connected_slaves", BACKUP)]);
    assert_serves(&client([node.url()]).await).await;

    let server = Server::start();
    let redlock = client([server.url()]).await;
    server.download_snapshot();
    assert_serves_at_once(&redlock).await;
    until_status(&redlock, SOON, "it votes", all_count).await;
}

/// Valkey lists a replica twice while it gets the snapshot over a second connection.
#[tokio::test]
async fn a_replica_that_synchronises_over_two_channels_counts_once() {
    let Some(valkey) = harness::server_where(|version| version.at_least((u32::MAX, 0), (8, 0)))
    else {
        return harness::skip("needs Valkey 8");
    };
    let start = || {
        let dual = ["--dual-channel-replication-enabled", "yes", "--repl-diskless-sync-delay", "0"];
        Server::builder().binary(&valkey).args(dual).start()
    };
    let (primary, replica) = (start(), start());
    // The snapshot takes a minute for each key.
    primary.command(&["MSET", "a", "1", "b", "2", "c", "3"]);
    primary.command(&["CONFIG", "SET", "rdb-key-save-delay", "60000000"]);
    replica.command(&["REPLICAOF", "127.0.0.1", &primary.port().to_string()]);
    let is_listed_twice = || primary.info("replication", "slave1").is_some();
    harness::eventually(clients::SOON, "both channels are open", is_listed_twice).await;

    let reason = refusal(builder([primary.url()])).await;

    assert!(reason.contains("it has 1 replica,"), "{reason}");
    let status = client([primary.url() + "?confirm=0"]).await.nodes().remove(0);
    assert_eq!(status.group.expect("a replica").replicas.len(), 1);
    // The snapshot's process would outlive the server.
    primary.command(&["FLUSHALL"]);
}
