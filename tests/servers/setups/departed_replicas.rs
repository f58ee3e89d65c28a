//! A replica leaves a server for good, whose address has no `confirm`. A running client is served
//! again after 2 minutes, unless the address has moved.
//!
//! Each test waits those minutes in real time, since no setting shortens them.

use std::time::Instant;

use clients::{SOON, all_count, until_status};
use harness::Quirk::Omits;
use harness::{Proxy, ServerSet, StandIn, eventually};
use redquorum::{Health, NodeVote};

use super::*;

const MEMORY: Duration = Duration::from_secs(120);

/// The longest time until a client is served again, with room for a slow machine.
const RECOVERY: Duration = Duration::from_secs(180);

async fn until_replica_is_seen(redlock: &Redlock) {
    let is_in_sync = || {
        let group = redlock.nodes()[0].group.clone();
        group.is_some_and(|group| group.replicas.iter().any(|replica| replica.in_sync))
    };
    eventually(2 * SOON, "a probe finds the replica", is_in_sync).await;
}

/// Stops the replica. Returns a time at which it was still listed.
fn remove(replica: Server, primary: &Server) -> Instant {
    let before = Instant::now();
    replica.stop();
    primary.until_replicas(0);
    before
}

async fn assert_serves_again(redlock: &Redlock, left: Instant) {
    drop(redlock.lock("k").wait(RECOVERY).await.expect("the client recovers"));
    assert!(left.elapsed() >= MEMORY, "after only {:?}", left.elapsed());
}

#[tokio::test]
async fn a_service_outlasts_a_copy_of_its_only_server() {
    let primary = Server::start();
    let redlock = client([primary.url()]).await;
    let replica = add_replica(&primary, 1);
    until_replica_is_seen(&redlock).await;

    let left = remove(replica, &primary);
    let error = redlock.try_acquire("other").await.expect_err("it may have been promoted");
    assert!(format!("{error:#}").contains("resume 2 minutes after"), "{error:#}");
    assert_serves_again(&redlock, left).await;
}

#[tokio::test]
async fn so_does_one_whose_server_tells_no_run_id() {
    let node = StandIn::start(&[Omits("run_id")]);
    let redlock = client([node.url()]).await;
    let replica = add_replica(&node.server, 1);
    until_replica_is_seen(&redlock).await;

    let left = remove(replica, &node.server);
    assert_serves_again(&redlock, left).await;
}

#[tokio::test]
async fn a_lazy_client_that_started_beside_the_replica_is_accepted() {
    let primary = Server::start();
    let replica = add_replica(&primary, 1);
    let lazy = builder([primary.url()]).build_lazy().expect("valid settings");
    until_status(&lazy, SOON, "it is refused", |votes| votes == [NodeVote::Unsafe]).await;

    let left = remove(replica, &primary);
    until_status(&lazy, RECOVERY, "it votes", all_count).await;
    assert_serves_again(&lazy, left).await;
}

#[tokio::test]
async fn one_node_of_three_regains_its_vote() {
    let servers = ServerSet::start(3);
    let redlock = clients::connected(builder(servers.urls())).await;
    let replica = add_replica(&servers[0], 1);
    until_replica_is_seen(&redlock).await;

    let left = remove(replica, &servers[0]);
    let is_down = || matches!(redlock.nodes()[0].health, Health::Down(_));
    eventually(2 * SOON, "n1 is down", is_down).await;
    assert_serves(&redlock).await;

    eventually(RECOVERY, "n1 is up", || !is_down()).await;
    servers[1].stop();
    assert_serves_again(&redlock, left).await;
}

#[tokio::test]
async fn an_address_that_moves_to_the_promoted_replica_in_time_gives_no_second_holder() {
    let old = Server::start();
    let endpoint = Proxy::start(&old);
    let redlock = client([endpoint.url()]).await;
    let new = add_replica(&old, 1);
    until_replica_is_seen(&redlock).await;

    new.command(&["REPLICAOF", "NO", "ONE"]);
    old.until_replicas(0);
    let rival = client([new.url()]).await;
    let guard = rival.acquire("k").await.expect("on the new primary");
    redlock.lock("k").wait(MEMORY * 3 / 4).await.expect_err("on the old primary");

    endpoint.leads_to(&new);
    redlock.lock("k").wait(MEMORY / 2).await.expect_err("the rival holds it");
    guard.release().await.expect("held throughout");
    let _guard = redlock.acquire("k").await.expect("on the new primary");
    assert!(new.exists("locks:k") && !old.exists("locks:k"));
}

/// The old server follows the new one for a while, and is then removed.
async fn assert_outlasts_move(old: Server, new: &Server, fail_over: impl FnOnce(&Server)) {
    let endpoint = Proxy::start(&old);
    let redlock = builder([endpoint.url()]).prefix("{locks}:").build().await.expect("connected");
    fail_over(&old);
    endpoint.leads_to(new);
    endpoint.reset();
    drop(redlock.lock("k").wait(3 * SOON).await.expect("on the new server"));
    until_replica_is_seen(&redlock).await;

    let left = remove(old, new);
    assert_serves_again(&redlock, left).await;
}

#[tokio::test]
async fn a_providers_move_by_failover_is_outlasted() {
    let (old, new) = (Server::start(), Server::start());
    assert_outlasts_move(old, &new, |old| {
        old.command(&["CONFIG", "SET", "repl-diskless-sync-delay", "0"]);
        new.follow(old);
        old.until_replicas(1);
        old.command(&["FAILOVER"]);
        new.until_replicas(1);
    })
    .await;
}

#[tokio::test]
async fn a_providers_move_by_cluster_failover_is_outlasted() {
    if !Server::start().version().at_least((7, 0), (7, 2)) {
        return harness::skip_version("needs cluster-port (Redis 7.0)");
    }
    let buses = [(); 2].map(|()| harness::Port::reserve().expect("a port"));
    let [old_bus, new_bus] = buses.each_ref().map(|bus| bus.number().to_string());
    let start = |bus: &str| {
        Server::builder().args(["--cluster-enabled", "yes", "--cluster-port", bus]).start()
    };
    let (old, new) = (start(&old_bus), start(&new_bus));
    old.command(&["CLUSTER", "ADDSLOTSRANGE", "0", "16383"]);
    let is_up = || old.try_command(&["GET", "locks:k"]).is_ok();
    eventually(SOON, "the cluster is up", is_up).await;

    assert_outlasts_move(old, &new, |old| {
        old.command(&["CONFIG", "SET", "repl-diskless-sync-delay", "0"]);
        new.command(&["CLUSTER", "MEET", "127.0.0.1", &old.port().to_string(), &old_bus]);
        new.command(&["FLUSHALL"]);
        let id: String = redis::from_redis_value(old.command(&["CLUSTER", "MYID"])).expect("an ID");
        let follows = || new.try_command(&["CLUSTER", "REPLICATE", &id]).is_ok();
        harness::eventually_blocking(SOON, "the nodes have met", follows);
        old.until_replicas(1);
        let has_taken_over = || {
            let _ = new.try_command(&["CLUSTER", "FAILOVER"]);
            new.is_primary()
        };
        harness::eventually_blocking(3 * SOON, "the replica takes over", has_taken_over);
        new.until_replicas(1);
    })
    .await;
}
