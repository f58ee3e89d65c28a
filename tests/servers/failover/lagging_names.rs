//! A hosted primary fails over by DNS, and a client's cache still leads to the demoted server. A
//! proxy stands for that cache.

use clients::{SOON, ms};
use harness::{Group, Proxy, Server, eventually};
use redquorum::{Health, NodeVote, Redlock};

use super::{TIMEOUT, builder};

fn fail_over(group: &Group) {
    group[1].command(&["REPLICAOF", "NO", "ONE"]);
    group[0].follow(&group[1]);
}

fn marker(server: &Server) -> Option<String> {
    server.get("locks:redquorum:node")
}

async fn until_connected_to(redlock: &Redlock, server: &Server) {
    let run_id = server.info("server", "run_id");
    eventually(TIMEOUT, "the client follows the name", || {
        let node = redlock.nodes().remove(0);
        node.health == Health::Up && node.run_id.as_deref() == run_id.as_deref()
    })
    .await;
}

/// Each new marker starts a restart delay for all clients.
async fn a_late_client_keeps_the_new_marker(query: &str) {
    let group = Group::start(2, 0);
    let name = Proxy::start(&group[0]);
    // The client probes only when the marker changes, and so finds the new one on the replica.
    let late =
        builder(name.url() + query).probe_interval(TIMEOUT).build().await.expect("connected");
    let original = marker(&group[0]);
    eventually(SOON, "the marker is replicated", || marker(&group[1]) == original).await;

    fail_over(&group);
    let (seconds, micros): (u64, u64) =
        redis::from_redis_value(group[1].command(&["TIME"])).expect("a time");
    // Redis 6.2 hides a promotion from new clients, so the test writes the marker as a running
    // client would.
    group[1].command(&[
        "SET",
        "locks:redquorum:node",
        &format!("prompt:{}", seconds * 1_000_000 + micros),
    ]);
    let _prompt = builder(group[1].url() + "?confirm=0").build().await.expect("connected");
    let renewed = marker(&group[1]);
    eventually(SOON, "the new marker is replicated", || marker(&group[0]) == renewed).await;
    eventually(TIMEOUT, "the client meets the replica", || {
        let node = late.nodes().remove(0);
        node.vote == NodeVote::Replica || node.health != Health::Up
    })
    .await;
    name.leads_to(&group[1]);
    name.reset();
    until_connected_to(&late, &group[1]).await;

    assert_eq!(marker(&group[1]), renewed);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_client_causes_no_second_pause() {
    for query in ["?confirm=0", "?confirm=1"] {
        println!("with {query:?}");
        a_late_client_keeps_the_new_marker(query).await;
    }
}

/// The late client is the only one that knows of the demotion, so only it can warn new clients.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_failback_a_late_client_replaces_the_successors_marker() {
    let group = Group::start(2, 0);
    let name = Proxy::start(&group[0]);
    let late = builder(name.url() + "?confirm=0")
        .probe_interval(ms(200))
        .build()
        .await
        .expect("connected");
    fail_over(&group);
    let has_left =
        || matches!(&late.nodes()[0].health, Health::Down(why) if why.contains("must lead to"));
    eventually(TIMEOUT, "the client rejects the replica", has_left).await;
    name.refuse();
    name.reset();
    eventually(TIMEOUT, "the client cannot connect", || !has_left()).await;
    let (seconds, micros): (u64, u64) =
        redis::from_redis_value(group[1].command(&["TIME"])).expect("a time");
    group[1].command(&[
        "SET",
        "locks:redquorum:node",
        &format!("prompt:{}", seconds * 1_000_000 + micros),
    ]);
    let successors = marker(&group[1]);
    eventually(TIMEOUT, "the new marker is replicated", || marker(&group[0]) == successors).await;

    group[1].kill9();
    group[0].command(&["REPLICAOF", "NO", "ONE"]);
    name.accept();

    until_connected_to(&late, &group[0]).await;
    eventually(SOON, "the marker is replaced", || marker(&group[0]) != successors).await;
}

/// Failed attempts are at most 2 s apart, whereas a connection to a replica is kept for ever
/// longer.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_confirm_0_a_client_keeps_trying_the_name_and_keeps_its_lock() {
    let group = Group::start(2, 0);
    let name = Proxy::start(&group[0]);
    let builder = builder(name.url() + "?confirm=0").ttl(TIMEOUT).without_restart_delay();
    let holder = builder.clone().probe_interval(ms(200)).build().await.expect("connected");
    let mut guard = holder.try_acquire("k").await.expect("free");
    eventually(SOON, "the lock is replicated", || group[1].exists("locks:k")).await;

    fail_over(&group);
    let starting =
        builder.probe_interval(TIMEOUT).build().await.expect("a client can start on the replica");
    for client in [&holder, &starting] {
        let has_left = || matches!(&client.nodes()[0].health, Health::Down(why) if why.contains("must lead to"));
        eventually(SOON, "the client rejects the replica", has_left).await;
    }
    name.leads_to(&group[1]);

    until_connected_to(&starting, &group[1]).await;
    until_connected_to(&holder, &group[1]).await;
    guard.extend(TIMEOUT).await.expect("still held");
}
