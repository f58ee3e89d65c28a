//! A server tells its tracking clients of every flush, also of a database that has none of their keys.

use clients::{SOON, all_vote, builder, connected, ms};
use harness::{Mode, Proxy, ServerSet, eventually};
use redquorum::AcquireError;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_flush_of_the_locks_own_database_fails_a_try_in_flight() {
    for nodes in [1, 3] {
        let servers = ServerSet::start(nodes);
        let proxies = servers.proxies();
        let redlock = connected(builder(proxies.iter().map(Proxy::url)).reply_timeout(SOON)).await;
        let holds_request = |proxy: &Proxy| {
            let requests = proxy.traffic().requests;
            requests.received > requests.forwarded
        };
        let try_beside_flush = async |key: String| {
            // A try outlasts one flush, but not a series. So the client must have finished with the last one.
            all_vote(&redlock).await;
            proxies.iter().for_each(|proxy| proxy.requests(Mode::Hold));
            let tried = tokio::spawn(redlock.lock(key).without_waiting().into_future());
            eventually(SOON, "a request is on its way to every node", || proxies.iter().all(holds_request))
                .await;
            proxies.iter().for_each(Proxy::black_hole);
            for server in servers.iter() {
                let mut application = redis::Client::open(server.url()).unwrap();
                redis::pipe().cmd("SELECT").arg(1).cmd("FLUSHDB").exec(&mut application).unwrap();
            }
            for proxy in &proxies {
                // The delay lets the grant arrive well before the reply to the probe that the flush causes.
                proxy.requests(Mode::Delay(ms(100)));
                proxy.replies(Mode::Pass);
            }
            tried.await.unwrap()
        };

        for round in 0..5 {
            let tried = try_beside_flush(format!("k{round}")).await;
            assert!(tried.is_ok(), "round {round} on {nodes} nodes: {tried:?}");
        }

        servers.command(&["FLUSHDB"]);
        let tried = redlock.try_acquire("last").await;
        assert!(matches!(tried, Err(AcquireError::NodesTooYoung { .. })), "{tried:?}");
    }
}
