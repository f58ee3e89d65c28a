//! One client loses its quorum, while the servers stay healthy for all others.

use clients::{NEVER, SOON, connected, ms, until_waiting};
use harness::{PREFIX, Server, ServerSet, eventually};
use redquorum::{Health, Redlock};
use tokio::task::JoinSet;

const WAITERS: u32 = 8;

fn set_password(server: &Server, password: &str) {
    server.command(&[
        "ACL",
        "SETUSER",
        "app",
        "on",
        "resetpass",
        &format!(">{password}"),
        "~*",
        "&*",
        "+@all",
    ]);
}

#[tokio::test]
async fn a_client_with_an_outdated_password_on_a_majority_keeps_nobody_from_the_lock() {
    let servers = ServerSet::start(3);
    servers.iter().for_each(|server| set_password(server, "old"));
    let healthy = connected(Redlock::builder().nodes(servers.urls()).prefix(PREFIX)).await;
    let urls = servers.iter().map(|server| server.url_with(Some("app"), Some("old"), 0));
    let outdated = connected(Redlock::builder().nodes(urls).prefix(PREFIX)).await;
    let held = healthy.lock("k").await.unwrap();
    let mut waiters = JoinSet::new();
    for _ in 0..WAITERS {
        let request = outdated.lock("k").wait(NEVER);
        waiters.spawn(async { request.await.map(drop) });
    }
    until_waiting(&healthy, "k", WAITERS).await;
    let next = tokio::spawn(healthy.lock("k").into_future());
    until_waiting(&healthy, "k", WAITERS + 1).await;

    let queue_node =
        servers.iter().find(|server| server.exists("locks:{locks:k}:redquorum:line")).unwrap();
    let rotated: Vec<_> =
        servers.iter().filter(|server| server.port() != queue_node.port()).collect();
    for server in &rotated {
        set_password(server, "new");
        server.command(&["CLIENT", "KILL", "USER", "app"]);
    }
    eventually(SOON, "two nodes are down", || {
        outdated.nodes().iter().filter(|node| node.health != Health::Up).count() == 2
    })
    .await;
    held.release().await.unwrap();
    let held = next.await.unwrap().expect("the healthy client is served");

    let error = outdated.lock("k").wait(ms(500)).await.unwrap_err();
    let text = format!("{error:#}");
    assert!(!error.is_contention() && text.contains("no quorum"), "{text}");
    assert!(rotated.iter().all(|server| text.contains(&format!(":{}", server.port()))), "{text}");
    assert_eq!(
        healthy.inspect("k").await.unwrap().waiting(),
        0,
        "waiters without a quorum are first again"
    );

    drop(held);
    rotated.iter().for_each(|server| set_password(server, "old"));
    let served =
        tokio::time::timeout(3 * SOON, waiters.join_all()).await.expect("the waiters return");
    assert!(served.iter().all(Result::is_ok), "{served:?}");
}
