//! What real connections count as a stall, and what they log of it.

use clients::{SOON, client, ms};
use harness::{LogCapture, Mode, Proxy, Server, ServerSet, eventually};

/// The time between two locks is no silence of the node.
#[tokio::test]
async fn a_mostly_idle_client_does_not_find_a_distant_node_erratic() {
    let servers = ServerSet::start(3);
    let proxies = servers.proxies();
    let redlock = client(proxies.iter().map(Proxy::url)).await;
    proxies[0].replies(Mode::Delay(ms(30)));

    for _ in 0..12 {
        redlock.acquire("k").await.expect("free").release().await.expect("released");
        tokio::time::sleep(ms(300)).await;
    }

    assert!(redlock.nodes().iter().all(|node| !node.is_erratic), "{:?}", redlock.nodes());
}

#[tokio::test]
async fn stalls_that_end_connections_are_logged_once_but_hide_no_outage() {
    let (logs, _capturing) = LogCapture::start();
    let server = Server::start();
    let proxy = Proxy::start(&server);
    let redlock = client([proxy.url()]).await;
    let warnings = |cause: &str| {
        let is_wanted =
            |line: &&str| line.contains("not connected, trying again") && line.contains(cause);
        logs.text().lines().filter(is_wanted).count()
    };

    for key in ["a", "b"] {
        proxy.hold_open_connections();
        let _guard = redlock.acquire(key).await.expect("granted on a new connection");
    }
    assert_eq!(warnings("connection given up"), 1);

    proxy.refuse();
    proxy.hold_open_connections();
    redlock.try_acquire("c").await.expect_err("no reply");
    eventually(SOON, "the outage is logged", || warnings("refused") == 1).await;
}
