//! Simultaneous single attempts, whose commands interleave on a real server.

use std::sync::Arc;

use clients::client;
use futures::future::join_all;
use harness::ServerSet;
use tokio::sync::Barrier;

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn one_of_three_tries_wins_two_free_keys() {
    for nodes in [1, 3] {
        let servers = ServerSet::start(nodes);
        let clients = join_all((0..3).map(|_| client(servers.urls()))).await;
        let mut without_winner = 0;
        for round in 0..1_000 {
            let start = Arc::new(Barrier::new(clients.len()));
            let tries = clients.iter().map(|client| {
                let request = client.lock_all([format!("a{round}"), format!("b{round}")]).without_waiting();
                let start = start.clone();
                tokio::spawn(async move {
                    start.wait().await;
                    request.await
                })
            });
            let results = join_all(tries).await;
            without_winner += usize::from(results.into_iter().all(|result| result.unwrap().is_err()));
        }
        assert_eq!(without_winner, 0, "on {nodes} nodes");
    }
}
