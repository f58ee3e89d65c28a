//! Ordinary set-ups, which no check may refuse.

use harness::{Group, Proxy, Server, ServerSet};

use super::*;

#[tokio::test]
async fn stock_servers_serve_also_on_their_first_day() {
    for count in [1, 3, 5] {
        let (used, new) = (ServerSet::start(count), ServerSet::just_started(count));
        assert_serves_at_once(&client(used.urls()).await).await;
        assert_serves(&client(new.urls()).await).await;
    }
}

#[tokio::test]
async fn a_client_serves_again_after_a_restart_or_a_flush() {
    for server in [Server::start(), Server::builder().aof().start()] {
        let redlock = client([server.url()]).await;
        server.restart();
        assert_serves(&redlock).await;
        server.command(&["FLUSHALL"]);
        assert_serves(&redlock).await;
    }
}

#[tokio::test]
async fn a_server_serves_through_a_proxy_or_a_socket() {
    let server = Server::start();
    let proxy = Proxy::start(&server);
    for url in [proxy.url(), server.unix_url()] {
        assert_serves_at_once(&client([url]).await).await;
    }
}

#[tokio::test]
async fn a_server_with_tls_serves() {
    if !Server::supports_tls() {
        return harness::skip("the server has no TLS");
    }
    let server = Server::builder().tls().start();
    let roots = std::fs::read(server.ca()).expect("the authority");
    let redlock =
        builder([server.url()]).tls_root_certificates(roots).build().await.expect("connected");
    assert_serves_at_once(&redlock).await;
}

#[tokio::test]
async fn the_user_of_the_manual_serves_on_a_cache_that_has_evicted() {
    let manual = include_str!("../../../docs/acl.md").replace("locks:billing:", "app:");
    let rule = manual.lines().find_map(|line| line.strip_prefix("user ")).expect("a rule");
    let server = cache();
    server.command(&[vec!["ACL", "SETUSER"], rule.split(' ').collect()].concat());
    evict(&server);
    let app = builder([server.url_with(Some("app"), Some("secret"), 0)]).prefix("app:");

    assert_serves(&app.clone().build().await.expect("connected")).await;
    let connections = server.total_connections_received();
    assert_serves_at_once(&app.build().await.expect("connected")).await;
    assert_eq!(server.total_connections_received(), connections + 1);
}

#[tokio::test]
async fn a_sentinel_group_of_three_serves_a_client_that_starts_during_a_failover() {
    let group = Group::start(3, 3);
    // A group's default delay would only slow the test down.
    let sentinel = builder([group.url()]).restart_delay(TTL);
    let running = sentinel.clone().build().await.expect("connected");

    group.fail_over();
    assert_serves(&sentinel.build().await.expect("connected")).await;
    assert_serves(&running).await;
}

#[tokio::test]
async fn the_nodes_can_be_changed_one_at_a_time_or_all_at_once() {
    let urls = ServerSet::start(7);
    let list = |indexes: [usize; 3]| indexes.map(|index| urls[index].url());
    let mut present = list([0, 1, 2]);
    let redlock = client(&present).await;

    for next in [list([0, 1, 3]), list([4, 5, 6])] {
        redlock.change_nodes(&present, &next).await.expect("both lists");
        redlock.change_nodes(&next, &next).await.expect("the next list");
        assert_serves_at_once(&redlock).await;
        present = next;
    }
}
