//! A node that has its maximum of clients. The refused clients cause little load, and are back soon
//! after there is room.

use std::time::Duration;

use clients::{SOON, acquired, builder, ms};
use futures::future::join_all;
use harness::{Server, ServerSet, eventually};
use redquorum::{Health, Redlock};

fn rejected(server: &Server) -> u64 {
    server
        .info("stats", "rejected_connections")
        .and_then(|count| count.parse().ok())
        .expect("a number")
}

/// A node that refuses connections gets one connection per attempt, and in the end one attempt in
/// two seconds from each client. The client names the node, and locks go on without it. Every
/// client is back once there is room.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_at_maxclients_is_retried_with_backoff() {
    full_of_clients(5, Duration::from_secs(15)).await;
}

/// The same with as many clients as a service would have processes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "a minute"]
async fn a_node_at_maxclients_is_retried_with_backoff_by_many_clients() {
    full_of_clients(20, Duration::from_secs(harness::soak_size::<u64>(60).max(10))).await;
}

async fn full_of_clients(number: u64, time: Duration) {
    let cluster = ServerSet::start(5);
    let full = &cluster[0];
    let clients = join_all((0..number).map(|_| clients::client(cluster.urls()))).await;
    let trouble = |redlock: &Redlock| redlock.nodes()[0].health.to_string();

    let began = tokio::time::Instant::now();
    full.command(&["CONFIG", "SET", "maxclients", "1"]);
    full.command(&["CLIENT", "KILL", "TYPE", "normal"]);
    full.command(&["CLIENT", "KILL", "TYPE", "pubsub"]);
    eventually(SOON, "each is told why", || {
        clients.iter().all(|redlock| trouble(redlock).contains("max number of clients"))
    })
    .await;
    while began.elapsed() < time {
        let (guard, _) = acquired(&clients[0], "k", SOON).await;
        // On a busy machine the confirmation may come late.
        let _ = guard.release().await;
        tokio::time::sleep(ms(100)).await;
    }

    let count = rejected(full);
    // After six attempts the rate is one in two seconds. A pause is then at least 1.8 s.
    let most = 6 + began.elapsed().as_secs() * 10 / 18;
    println!("{count} rejected connections in {time:?} of {number} clients");
    assert!(count <= most * number, "{count} rejected connections, {} at most", most * number);
    full.command(&["CONFIG", "SET", "maxclients", "1000"]);
    let up = || clients.iter().all(|redlock| redlock.nodes()[0].health == Health::Up);
    eventually(SOON, "all are back", up).await;
    assert_eq!(full.connected_clients(), number, "one connection each");
}

/// An error that cannot be a reply to HELLO causes no second connection, whatever its text. After
/// an error that can be one, the client tries the old protocol once.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_possible_hello_error_causes_a_second_connection() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("redis://{}", listener.local_addr().expect("bound"));
    let redlock = builder([url]).build_lazy().expect("lazy");
    let (mut accepted, began) = (0, tokio::time::Instant::now());
    while let Ok(Ok((mut stream, _))) =
        tokio::time::timeout_at(began + ms(6_000), listener.accept()).await
    {
        accepted += 1;
        tokio::spawn(async move {
            let mut bytes = [0; 1_024];
            let _ = stream.read(&mut bytes).await;
            let _ = stream.write_all(b"-ERR out of order today\r\n").await;
            let _ = stream.shutdown().await;
        });
    }
    // Pauses of 0.3 s, 0.6 s, 1.2 s, then 1.8 s and more, and one connection for the old protocol:
    // a slow machine makes fewer.
    assert!(accepted <= 8, "{accepted} connections in 6 s");
    eventually(SOON, "it is told why", || {
        redlock.nodes()[0].health.to_string().contains("out of order")
    })
    .await;
}
