//! Nodes that replicate each other for a while, and names that lead to another server of the list.
//! They lose their own vote, and no other node loses its vote.

use std::time::Duration;

use clients::{SOON, all_count, builder, connected, held_on_all, ms};
use harness::{PREFIX, Proxy, Server, ServerSet, eventually};
use redquorum::{Health, NodeVote, Redlock, RedlockBuilder, ResumeError};

/// Short, so that restart delays are short.
const TTL: Duration = Duration::from_secs(2);

fn delayed(urls: impl IntoIterator<Item = String>) -> RedlockBuilder {
    Redlock::builder().nodes(urls).prefix(PREFIX).ttl(TTL)
}

/// Waits until all votes are as wanted. Meanwhile the nodes of `keep` must have their votes, and
/// locks must be granted.
async fn until(
    redlock: &Redlock,
    what: &str,
    keep: &[usize],
    wanted: impl Fn(&[NodeVote]) -> bool,
) {
    let now = || redlock.nodes().iter().map(|node| node.vote).collect::<Vec<_>>();
    let mut poller = harness::Poller::new(2 * SOON);
    // A client can compare only the nodes that it has reached.
    let all_are_up = || redlock.nodes().iter().all(|node| node.health == Health::Up);
    while !(all_are_up() && wanted(&now())) {
        for node in keep {
            assert_eq!(now()[*node], NodeVote::Counts, "n{} {what}: {:?}", node + 1, now());
        }
        if !keep.is_empty() {
            let guard = redlock
                .lock("k")
                .wait(SOON)
                .await
                .unwrap_or_else(|error| panic!("{what}: {error}"));
            guard.release().await.expect("released");
        }
        assert!(poller.again().await, "not in time: {what}, but {:?}", now());
    }
}

async fn aged(cluster: &ServerSet) {
    eventually(TTL + SOON, "the servers are old enough", || {
        cluster.iter().all(|server| server.uptime() >= TTL + ms(3_100))
    })
    .await;
}

/// If a node becomes another's replica, only its own vote is lost. Clients can be built meanwhile.
/// After its promotion it gets a marker of its own and votes again, for clients that saw it as a
/// replica and for others.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_becomes_a_replica_loses_only_its_own_vote() {
    let cluster = ServerSet::start(3);
    aged(&cluster).await;
    let marker = |server: &Server| server.get("locks:redquorum:node");
    // The second node is about to gain a replica, and to lose it again.
    let mut urls = cluster.urls();
    urls[1] += "?confirm=0";
    for seen in [true, false] {
        let redlock = delayed(urls.clone()).build().await.expect("nodes");
        until(&redlock, "all count", &[], all_count).await;
        // If no client saw it as a replica, the client learns it from the server's replication
        // history.
        let redlock = seen.then_some(redlock);
        cluster[0].command(&["REPLICAOF", "127.0.0.1", &cluster[1].port().to_string()]);
        eventually(SOON, "in step", || marker(&cluster[0]) == marker(&cluster[1])).await;

        if let Some(redlock) = &redlock {
            let is_replica = |votes: &[NodeVote]| votes[0] == NodeVote::Replica;
            until(redlock, "the replica has no vote", &[1, 2], is_replica).await;
            let new = delayed(urls.clone()).build().await.expect("two nodes are a quorum");
            until(&new, "as the new client sees it", &[1, 2], is_replica).await;
        }
        cluster[0].command(&["REPLICAOF", "NO", "ONE"]);
        let new = delayed(urls.clone()).build().await.expect("two nodes are a quorum");
        until(&new, "all count again", &[1, 2], all_count).await;
        if let Some(redlock) = &redlock {
            until(redlock, "all count again for those who saw it", &[1, 2], all_count).await;
        }
        let has_its_own = || ![None, marker(&cluster[1])].contains(&marker(&cluster[0]));
        harness::eventually(SOON, "a marker of its own", has_its_own).await;
    }
}

/// A node that gets its first replica keeps its vote, although it begins another replication
/// history. Clients probe a node every 5 s.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_keeps_its_vote_when_it_gets_its_first_replica() {
    let (cluster, replica) = (ServerSet::start(3), Server::start());
    aged(&cluster).await;
    let redlock = delayed(cluster.urls()).build().await.expect("nodes");
    until(&redlock, "all count", &[], all_count).await;
    replica.command(&["REPLICAOF", "127.0.0.1", &cluster[1].port().to_string()]);
    eventually(SOON, "in step", || replica.get("locks:redquorum:node").is_some()).await;

    let in_step = std::time::Instant::now();
    until(&redlock, "a look has passed", &[0, 1, 2], |_| in_step.elapsed() > ms(6_000)).await;
}

/// If a name leads to another server of the list, only the name's own vote is lost. Clients can be
/// built as long as the other servers are a quorum. Otherwise the error says why not.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_host_name_that_resolves_to_another_listed_node_has_no_vote() {
    let cluster = ServerSet::start(4);
    aged(&cluster).await;
    let mut urls = cluster.urls();
    urls.push(cluster[3].url().replace("127.0.0.1", "localhost"));
    for _ in 0..10 {
        let redlock = delayed(urls.clone()).build().await.expect("four of five servers");
        let doubled = |votes: &[NodeVote]| {
            all_count(&votes[..4]) && votes[4] == NodeVote::SameServer { earlier: 4 }
        };
        until(&redlock, "the later has no vote", &[], doubled).await;
        let guard = redlock.acquire("k").await.expect("free");
        cluster.key_on_all("locks:k", SOON).await;
        guard.release().await.expect("released");
    }

    cluster[0].kill9();
    let redlock = delayed(urls.clone()).build().await.expect("three of five servers");
    redlock.acquire("k").await.expect("free").release().await.expect("released");
    cluster[1].kill9();
    let refused = delayed(urls).build().await.map(|_| ()).expect_err("two of five servers");
    let refused = format!("{refused:#}");
    assert!(
        refused.contains("connected to 2 of 5") && refused.contains("same server as n4"),
        "{refused}"
    );
}

/// If a name leads to another server of the list, that server confirms a held lock once. So after
/// the holder has lost another node, its lock ends before the next client gets it. And no such host
/// takes over another client's lock.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_duplicate_server_confirms_an_extension_only_once() {
    let cluster = ServerSet::start(3);
    let proxies = cluster.proxies();
    let misled = builder(proxies.iter().map(Proxy::url)).ttl(TTL).build().await.expect("nodes");
    let rival = clients::client(cluster.urls()).await;
    clients::all_vote(&misled).await;
    let guard = misled.lock("k").await.expect("free");
    cluster.key_on_all("locks:k", SOON).await;
    let parts = held_on_all(&rival, "other").await.into_parts().await.expect("held");

    proxies[2].leads_to(&cluster[0]);
    proxies[2].reset();
    until(&misled, "the third is the first", &[], |votes| {
        votes[2] == NodeVote::SameServer { earlier: 1 }
    })
    .await;
    assert!(guard.is_valid());
    proxies[1].refuse();
    proxies[1].reset();

    let next = rival.lock("k").wait(SOON).await.expect("free on two servers after its TTL");
    assert!(!guard.is_valid(), "two holders");
    let resumed = misled.resume(parts).await;
    assert!(matches!(resumed, Err(ResumeError::Unconfirmed { .. })), "{resumed:?}");
    next.release().await.expect("released");
}

/// After a planned failover behind one name, a running client finds the new primary. The old one is
/// still there, as a replica, so no connection ends by itself.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_client_leaves_a_demoted_primary() {
    use clients::undelayed::builder;
    let (cluster, next) = (ServerSet::start(3), Server::start());
    let name = Proxy::start(&cluster[0]);
    let nodes = [name.url(), cluster[1].url(), cluster[2].url()];
    let redlock = connected(builder(nodes)).await;

    name.leads_to(&next);
    cluster[0].command(&["REPLICAOF", "127.0.0.1", &next.port().to_string()]);

    until(&redlock, "the client sees the replica", &[], |votes| votes[0] == NodeVote::Replica)
        .await;
    until(&redlock, "the new primary votes", &[1, 2], all_count).await;
}
