//! One address that leads to several independent servers.

use std::net::Ipv4Addr;

use clients::{SOON, all_count, ms, until_status};
use futures::future::join_all;
use harness::{Mode, Network, PREFIX, Proxy, Server, ServerSet, Sharded, eventually};
use redquorum::{Health, NodeVote, Settings};
use serde_json::json;

use super::*;

#[tokio::test]
async fn a_balancer_before_two_servers_is_refused_also_on_their_first_day() {
    for servers in [ServerSet::start(2), ServerSet::just_started(2)] {
        let balancer = Proxy::balancer(&[&servers[0], &servers[1]]);
        let reason = refusal(builder([balancer.url()])).await;
        assert!(reason.contains("several independent servers"), "{reason}");
        assert!(reason.contains("`without_address_check`"), "{reason}");

        assert_serves(&client(servers.urls()).await).await;
        let settings =
            json!({ "nodes": balancer.url(), "ttl": "2s", "without_address_check": true });
        let settings: Settings = serde_json::from_value(settings).expect("settings");
        assert_serves(&settings.builder().prefix(PREFIX).build().await.expect("accepted")).await;
    }
}

#[tokio::test]
async fn a_refused_client_notices_that_the_second_server_has_gone() {
    let (first, second) = (Server::start(), Server::start());
    let balancer = Proxy::start(&first);
    // Only the last connection of the check reaches the second server.
    balancer.leads_to_after(16, &second);
    let lazy = builder([balancer.url()]).probe_interval(ms(200)).build_lazy().expect("valid");
    until_status(&lazy, SOON, "it is refused", |votes| votes == [NodeVote::Unsafe]).await;

    balancer.leads_to(&first);
    until_status(&lazy, SOON, "it votes", all_count).await;
    assert_serves(&lazy).await;
}

#[tokio::test]
async fn a_server_that_has_passed_keeps_its_vote_when_a_second_one_joins() {
    let (first, second) = (Server::start(), Server::start());
    let balancer = Proxy::start(&first);
    let running = client([balancer.url()]).await;

    balancer.leads_to_after(1, &second);
    assert_serves_at_once(&client([balancer.url()]).await).await;
    assert_serves_at_once(&running).await;

    balancer.leads_to_after(1, &first);
    let error = builder([balancer.url()]).build().await.expect_err("on the second server");
    assert!(matches!(error, BuildError::UnsafeNodes { .. }), "{error:#}");
}

#[tokio::test]
async fn a_refused_client_leaves_a_server_that_the_balancer_has_dropped() {
    let (first, second) = (Server::start(), Server::start());
    let balancer = Proxy::start(&first);
    balancer.leads_to_after(8, &second);
    let lazy = builder([balancer.url()]).probe_interval(ms(200)).build_lazy().expect("valid");
    until_status(&lazy, SOON, "it is refused", |votes| votes == [NodeVote::Unsafe]).await;

    until_status(&lazy, 2 * SOON, "it votes", all_count).await;
    let _guard = lazy.acquire("k").await.expect("on the server that is left");
    assert!(second.exists("locks:k"));
}

/// The check's connections get no reply, so it takes as long as it may.
#[tokio::test]
async fn a_holder_renews_during_the_check_that_follows_a_restart() {
    let servers = ServerSet::durable(1);
    let hung = Server::start();
    hung.freeze();
    let proxy = Proxy::start(&servers[0]);
    let holder = builder([proxy.url()]).ttl(NEVER).max_ttl(NEVER).without_restart_delay();
    let holder = holder.build().await.expect("connected");
    let mut guard = holder.acquire("k").await.expect("free");

    proxy.refuse();
    servers[0].stop();
    servers[0].restart();
    let before = proxy.traffic().accepted;
    proxy.leads_to_after(1, &hung);
    proxy.accept();
    eventually(SOON, "the check begins", || proxy.traffic().accepted > before + 1).await;

    assert_eq!(holder.nodes()[0].health, Health::Up);
    guard.extend(NEVER).await.expect("renewals go on");
    until_status(&holder, SOON, "the check ends", all_count).await;
}

#[tokio::test]
async fn a_server_that_is_replaced_by_two_is_refused_by_a_running_client() {
    let (first, second) = (Server::start(), Server::start());
    let balancer = Proxy::balancer(&[&first, &second]);
    let old = Server::start();
    let endpoint = Proxy::start(&old);
    let running = builder([endpoint.url()]).without_restart_delay().build().await.expect("healthy");

    endpoint.leads_through(&balancer);
    endpoint.reset();
    let is_refused = || running.nodes()[0].vote == NodeVote::Unsafe;
    let mut poller = harness::Poller::new(SOON);
    while !is_refused() {
        running.try_acquire("k").await.expect_err("the check has not passed");
        assert!(poller.again().await, "the node is not refused");
    }
}

#[tokio::test]
async fn the_shards_of_a_cluster_are_told_the_address_of_a_cluster() {
    let Some(cluster) = Sharded::start() else { return };
    let primaries: Vec<_> = cluster.iter().filter(|server| server.is_primary()).collect();
    let balancer = Proxy::balancer(&primaries);
    let url = format!("{}?confirm=0", balancer.url());

    let mut poller = harness::Poller::new(SOON);
    // The client gets as far as its check only on the shard that has its keys.
    let reason = loop {
        match builder([&url]).prefix("{locks}:").build().await {
            Err(BuildError::UnsafeNodes { reason, .. }) => break reason,
            other => assert!(poller.again().await, "{other:?}"),
        }
    };
    assert!(reason.contains("redis+cluster://") && !reason.contains("list them"), "{reason}");

    let advised = builder([url.replace("redis://", "redis+cluster://")]).prefix("{locks}:");
    assert_serves(&advised.restart_delay(TTL).build().await.expect("connected")).await;
}

#[tokio::test]
async fn a_name_is_refused_only_if_its_records_lead_to_two_servers() {
    let Some(network) = Network::enter() else { return };
    let first = Server::builder().args(["--bind", "127.0.0.1", "127.0.0.3"]).start();
    let port = first.port().to_string();
    let _second =
        Server::builder().just_started().args(["--bind", "127.0.0.2", "--port", &port]).start();
    let url = format!("redis://node.redquorum.test:{port}");
    let records =
        |hosts: &[u8]| hosts.iter().map(|host| Ipv4Addr::new(127, 0, 0, *host)).collect::<Vec<_>>();

    network.resolve("node.redquorum.test", &records(&[1, 2]));
    let reason = refusal(builder([&url])).await;
    assert!(reason.contains("several independent servers"), "{reason}");

    network.resolve("node.redquorum.test", &records(&[1, 3, 4]));
    assert_serves(&client([&url]).await).await;
}

#[tokio::test]
async fn only_the_first_client_of_an_hour_opens_further_connections() {
    let server = Server::start();
    let proxy = Proxy::start(&server);
    let first = client([proxy.url()]).await;
    assert_eq!(proxy.traffic().accepted, 1 + 16);
    client([proxy.url()]).await.close(SOON).await;
    assert_eq!(proxy.traffic().accepted, 2 + 16);

    let field = format!("alone:127.0.0.1:{}", proxy.port());
    let run = server.info("server", "run_id").expect("a run ID");
    server.command(&["HSET", "locks:redquorum:beat", &field, &format!("{run}:1")]);
    proxy.reset();
    assert_serves(&first).await;
    assert_eq!(proxy.traffic().accepted, 3 + 16, "a reconnection to the same server");

    let _later = client([proxy.url()]).await;
    assert_eq!(proxy.traffic().accepted, 4 + 2 * 16);
}

fn beat_fields(server: &Server) -> u64 {
    redis::from_redis_value(server.command(&["HLEN", "locks:redquorum:beat"])).expect("a number")
}

#[tokio::test]
async fn clients_under_ever_new_addresses_leave_few_fields_and_cost_no_restart_delay() {
    let server = Server::start();
    let running = builder([server.url()]).probe_interval(ms(100)).build().await.expect("healthy");
    let tunnels: Vec<_> = (0..70).map(|_| Proxy::start(&server)).collect();
    for tunnel in &tunnels {
        client([tunnel.url()]).await.close(SOON).await;
        assert!(beat_fields(&server) <= 34, "{} fields", beat_fields(&server));
    }
    assert_serves_at_once(&running).await;
}

#[tokio::test]
async fn a_hash_that_has_grown_locks_nobody_out_and_is_pruned() {
    let server = Server::start();
    let fields = (0..5_000).flat_map(|port| [format!("alone:127.0.0.1:{port}"), "run:1".into()]);
    let command = ["HSET".to_owned(), "locks:redquorum:beat".to_owned()].into_iter().chain(fields);
    server.command(&command.collect::<Vec<_>>());

    assert_serves(&client([server.url()]).await).await;
    assert!(beat_fields(&server) <= 34, "{} fields", beat_fields(&server));
}

#[tokio::test]
async fn twenty_clients_start_on_a_server_with_room_for_just_them() {
    // The harness has a connection too.
    let server = Server::builder().args(["--maxclients", "21"]).start();
    for redlock in join_all((0..20).map(|_| client([server.url()]))).await {
        assert_serves(&redlock).await;
    }
}

fn with_max_clients(limit: u32) -> Server {
    Server::builder().args(["--maxclients", &limit.to_string()]).start()
}

fn rejected(server: &Server) -> u64 {
    server.info("stats", "rejected_connections").expect("reported").parse().expect("a number")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn twelve_starts_at_once_leave_room_for_the_application_on_a_plan_of_30_connections() {
    let server = with_max_clients(30);
    let proxy = Proxy::start(&server);
    // At a distance, the checks overlap.
    proxy.replies(Mode::Delay(ms(20)));
    let starts = tokio::spawn(join_all([(); 12].map(|()| client([proxy.url()]))));

    let application = redis::Client::open(server.url()).expect("an address");
    while !starts.is_finished() {
        let mut connection = application.get_connection().expect("the application is refused");
        redis::cmd("QUIT").exec(&mut connection).expect("the application is refused");
        tokio::time::sleep(ms(5)).await;
    }

    for redlock in starts.await.expect("each has started") {
        assert_serves(&redlock).await;
    }
    assert_eq!(rejected(&server), 0);
    assert!(proxy.traffic().accepted >= 12 + 16, "no client has checked the address");
}

#[tokio::test]
async fn a_server_without_room_for_a_sample_passes() {
    // The harness has a connection too.
    let server = with_max_clients(2);

    assert_serves(&client([server.url()]).await).await;

    assert!((1..=16).contains(&rejected(&server)), "{}", rejected(&server));
}

#[tokio::test]
async fn a_balancer_by_least_connections_is_refused_also_before_small_servers() {
    let (first, second) = (with_max_clients(30), with_max_clients(30));
    let balancer = Proxy::overflowing(&first, 4, &second);
    // At a distance, the samples of one round overlap.
    balancer.replies(Mode::Delay(ms(20)));

    let error = builder([balancer.url()]).build().await.expect_err("two servers");

    assert!(format!("{error:#}").contains("several independent servers"), "{error:#}");
}

#[tokio::test]
async fn a_full_server_behind_a_balancer_hides_no_other() {
    let (first, full, second) = (with_max_clients(30), with_max_clients(1), with_max_clients(30));
    let balancer = Proxy::balancer(&[&first, &full, &second]);

    let error = builder([balancer.url()]).build().await.expect_err("two servers");

    assert!(format!("{error:#}").contains("several independent servers"), "{error:#}");
}

#[tokio::test]
async fn a_balancer_is_refused_also_if_its_servers_have_room_for_only_one_sample() {
    let (first, second) = (with_max_clients(3), with_max_clients(3));
    let balancer = Proxy::start(&first);
    // Only the last connection of the check reaches the second server.
    balancer.leads_to_after(16, &second);

    let error = builder([balancer.url()]).build().await.expect_err("two servers");

    assert!(format!("{error:#}").contains("several independent servers"), "{error:#}");
}

#[tokio::test]
async fn a_check_that_would_outlast_the_connect_timeout_is_cut_short() {
    let server = Server::start();
    let proxy = Proxy::start(&server);
    proxy.slow_connect(ms(1_000));
    let distant = builder([proxy.url()]).connect_timeout(ms(4_000));
    assert_serves(&distant.build().await.expect("connected")).await;
}
