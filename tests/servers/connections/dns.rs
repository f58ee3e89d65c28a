//! Host names that get another address, or have several.

#![cfg(target_os = "linux")]

use std::net::Ipv4Addr;

use clients::{connected, ms, sets, until_votes};
use harness::{Network, Server, ServerSet, prefixed};
use redquorum::Outcome;

const NAME: &str = "node.redquorum.test";

/// The name is resolved for each connection. After it moved, the server at the new address votes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_client_follows_a_dns_change() {
    let Some(network) = Network::enter() else { return };
    network.resolve(NAME, &[Ipv4Addr::LOCALHOST]);
    let cluster = ServerSet::start(3);
    let port = cluster[0].port().to_string();
    let second =
        Server::builder().just_started().args(["--bind", "127.0.0.2", "--port", &port]).start();
    let nodes = [format!("redis://{NAME}:{port}"), cluster[1].url(), cluster[2].url()];
    let redlock = connected(clients::undelayed::builder(nodes)).await;
    assert_eq!(sets(&second), 0);

    network.resolve(NAME, &[Ipv4Addr::new(127, 0, 0, 2)]);
    cluster[0].kill9();
    until_votes(&redlock, |outcomes| outcomes[0] == Outcome::Granted && sets(&second) > 0).await;
    second.kill9();
}

/// One Sentinel behind a name is not enough to mislead or block a client, even if it is the first.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_ip_address_of_a_host_name_is_used_as_a_seed() {
    let Some(network) = Network::enter() else { return };
    let (ours, theirs) = (Server::start(), Server::start());
    let first = Server::builder().sentinel().start();
    let port = first.port().to_string();
    let others = ["127.0.0.2", "127.0.0.3"]
        .map(|ip| Server::builder().sentinel().args(["--bind", ip, "--port", &port]).start());
    for (sentinel, primary) in [(&first, &theirs), (&others[0], &ours), (&others[1], &ours)] {
        sentinel.command(&[
            "SENTINEL",
            "MONITOR",
            "locks",
            "127.0.0.1",
            &primary.port().to_string(),
            "9",
        ]);
    }
    network.resolve(NAME, &[1, 2, 3].map(|host| Ipv4Addr::new(127, 0, 0, host)));
    let url = format!("redis+sentinel://{NAME}:{port}/locks?confirm=0");

    for key in ["stale", "hung"] {
        let redlock = connected(clients::undelayed::builder([url.clone()])).await;
        let _guard = redlock.acquire(key).await.expect("free");
        assert!(ours.exists(&prefixed(key)), "{key}");
        if key == "stale" {
            first.freeze();
        }
    }
}

#[tokio::test]
async fn build_waits_for_a_name_that_resolves_seconds_later() {
    let Some(network) = Network::enter() else { return };
    let server = Server::start();
    let publish = async {
        tokio::time::sleep(ms(3_000)).await;
        network.resolve(NAME, &[Ipv4Addr::LOCALHOST]);
    };

    let (built, ()) = tokio::join!(
        clients::builder([format!("redis://{NAME}:{}", server.port())]).build(),
        publish
    );

    built.expect("connected");
}
