//! A mesh that leads all addresses to one server for a moment.

use clients::{SOON, all_vote, client, until_status};
use harness::{LogCapture, Proxy, ServerSet};
use redquorum::{AcquireError, NodeVote};

#[tokio::test]
async fn without_a_quorum_of_distinct_servers_a_key_is_no_holder() {
    let (logs, _capturing) = LogCapture::start();
    let servers = ServerSet::start(3);
    let proxies = servers.proxies();
    let redlock = client(proxies.iter().map(Proxy::url)).await;
    all_vote(&redlock).await;
    redlock.acquire("first").await.expect("free").release().await.expect("released");
    // Stands for the keys of another client's attempt, which fails in the same way.
    servers.command(&["SET", "locks:k", "0123456789abcdef0123456789abcdef", "PX", "600000"]);
    let route = |to: [usize; 2]| {
        for (proxy, server) in proxies[1..].iter().zip(to) {
            proxy.leads_to(&servers[server]);
            proxy.reset();
        }
    };

    for (to, vote, cause) in [
        ([0, 0], NodeVote::SameServer { earlier: 1 }, "same server as n1"),
        ([1, 2], NodeVote::SeveralServers, "several servers"),
    ] {
        route(to);
        until_status(&redlock, SOON, "two nodes have no vote", |votes| {
            votes[1..].iter().all(|it| *it == vote)
        })
        .await;

        for key in ["k", "free"] {
            let tried = redlock.try_acquire(key).await.expect_err("no quorum");
            assert!(matches!(tried, AcquireError::NoQuorum { .. }), "{tried:#}");
            let waited = redlock.lock(key).wait(SOON / 10).await.expect_err("no quorum");
            for error in [tried, waited] {
                assert!(!error.is_contention() && error.to_string().contains(cause), "{error:#}");
            }
        }
    }
    assert!(!logs.text().contains("other lists of nodes"), "{}", logs.text());
}
