//! What real connections count as a stall.

use clients::{client, ms};
use harness::{Mode, Proxy, ServerSet};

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
