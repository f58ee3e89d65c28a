//! A server tells its tracking clients of every flush, also of a database that has none of their
//! keys.

use clients::{SOON, builder, connected, ms};
use futures::FutureExt;
use harness::{Mode, Proxy, ServerSet};
use redquorum::AcquireError;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_flush_of_the_locks_own_database_fails_a_try_in_flight() {
    for nodes in [1, 3] {
        let servers = ServerSet::start(nodes);
        let proxies = servers.proxies();
        let new_client = async || {
            proxies.iter().for_each(Proxy::pass);
            connected(builder(proxies.iter().map(Proxy::url)).reply_timeout(SOON)).await
        };
        let try_beside_flush = async |key: String| {
            // A flush causes up to two probes. If the second were still under way at the next
            // flush, that one's probe would have to wait, and the try could use up its attempts
            // first.
            let redlock = new_client().await;
            proxies.iter().for_each(Proxy::black_hole);
            let mut tried = redlock.lock(key).without_waiting().into_future();
            assert!((&mut tried).now_or_never().is_none(), "the try is in flight");
            for server in servers.iter() {
                let mut application = redis::Client::open(server.url()).unwrap();
                redis::pipe().cmd("SELECT").arg(1).cmd("FLUSHDB").exec(&mut application).unwrap();
            }
            for proxy in &proxies {
                // The delay lets the grant arrive well before the reply to the probe that the flush
                // causes.
                proxy.requests(Mode::Delay(ms(100)));
                proxy.replies(Mode::Pass);
            }
            tried.await
        };

        for round in 0..5 {
            let tried = try_beside_flush(format!("k{round}")).await;
            assert!(tried.is_ok(), "round {round} on {nodes} nodes: {tried:?}");
        }

        let redlock = new_client().await;
        proxies.iter().for_each(|proxy| proxy.requests(Mode::Delay(ms(100))));
        servers.command(&["FLUSHDB"]);
        let tried = redlock.try_acquire("last").await;
        assert!(matches!(tried, Err(AcquireError::NodesTooYoung { .. })), "{tried:?}");
    }
}
