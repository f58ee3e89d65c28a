//! A server tells its tracking clients of every flush, also of a database that has none of their keys.

use clients::{client, ms};
use harness::{Mode, Proxy, ServerSet};
use redquorum::AcquireError;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_flush_of_the_locks_own_database_fails_a_try_in_flight() {
    for nodes in [1, 3] {
        let servers = ServerSet::start(nodes);
        let proxies = servers.proxies();
        let redlock = client(proxies.iter().map(Proxy::url)).await;
        proxies.iter().for_each(|proxy| proxy.requests(Mode::Delay(ms(100))));
        let try_beside_flush = async |key: String| {
            let tried = tokio::spawn(redlock.lock(key).without_waiting().into_future());
            tokio::time::sleep(ms(20)).await;
            for server in servers.iter() {
                let mut application = redis::Client::open(server.url()).unwrap();
                redis::pipe().cmd("SELECT").arg(1).cmd("FLUSHDB").exec(&mut application).unwrap();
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
