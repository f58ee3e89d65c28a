//! Connections that break while the resolver is dead or slow.

#![cfg(target_os = "linux")]

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use clients::{
    NEVER, SOON, TTL, all_vote, builder, connected, held_on_all, ms, sets, undelayed, until_votes,
    without_timeouts,
};
use harness::{
    Group, Lookups, Mode, NameServer, Network, Proxy, Server, ServerSet, Sharded, eventually,
};
use redquorum::{Credentials, Health, Outcome, Redlock};

pub(super) const NAME: &str = "node.redquorum.test";

/// Where a name moves to.
pub(super) const NEW_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);

/// A name server that leads [`NAME`] to the local servers. `None` in the test's outer run, as for
/// [`Network::enter`].
pub(super) fn name_server() -> Option<NameServer> {
    let dns = NameServer::start(&Network::enter()?);
    dns.publish(NAME, Ipv4Addr::LOCALHOST);
    Some(dns)
}

pub(super) fn by_name(url: String) -> String {
    url.replace("127.0.0.1", NAME)
}

pub(super) fn break_connections(server: &Server) {
    for kind in ["normal", "pubsub"] {
        server.command(&["CLIENT", "KILL", "TYPE", kind]);
    }
}

/// Holds a lock, and breaks the connections to `servers` during each kind of outage.
async fn assert_lock_survives(dns: &NameServer, redlock: &Redlock, servers: &[Server]) {
    let mut guard = held_on_all(redlock, "k").await;
    for outage in [Lookups::Failed, Lookups::Failed, Lookups::Held, Lookups::Held] {
        dns.set(outage);
        servers.iter().for_each(break_connections);

        all_vote(redlock).await;
        guard.extend(TTL).await.expect("still held");
    }
}

/// Waits until the node is down, and the client has had several more chances to connect.
pub(super) async fn assert_stays_down(dns: &NameServer, redlock: &Redlock) {
    let is_down = || matches!(redlock.nodes()[0].health, Health::Down(_));
    eventually(SOON, "the node is down", is_down).await;
    let before = dns.failures();
    eventually(2 * SOON, "the client repeats its lookup", || dns.failures() >= before + 3).await;
    assert!(is_down(), "{:?}", redlock.nodes());
}

/// A server at [`NEW_ADDRESS`].
pub(super) fn successor(port: u16) -> Server {
    let args = ["--bind", &NEW_ADDRESS.to_string(), "--port", &port.to_string()];
    Server::builder().just_started().args(args).start()
}

async fn until_granted_by(redlock: &Redlock, server: &Server) {
    let before = sets(server);
    until_votes(redlock, |outcomes| outcomes == [Outcome::Granted] && sets(server) > before).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_survives_a_dead_resolver_and_broken_connections() {
    let Some(dns) = name_server() else { return };
    let cluster = ServerSet::start(3);
    let redlock = connected(builder(cluster.urls().into_iter().map(by_name))).await;

    assert_lock_survives(&dns, &redlock, &cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_survives_a_dead_resolver_over_tls() {
    if !Server::supports_tls() {
        return harness::skip("this server program was built without TLS");
    }
    let Some(dns) = name_server() else { return };
    dns.publish("localhost", Ipv4Addr::LOCALHOST);
    let server = Server::builder().tls_with(harness::Certificate::NameOnly).start();
    let url = server.url().replace("127.0.0.1", "localhost");
    let redlock = connected(builder([url]).tls_root_certificates_file(server.ca())).await;

    assert_lock_survives(&dns, &redlock, &[server]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_survives_a_dead_resolver_while_a_new_password_is_refused() {
    let Some(dns) = name_server() else { return };
    let server = Server::start();
    server.command(&["ACL", "SETUSER", "app", "on", ">old", "~*", "&*", "+@all"]);
    let is_rotated = Arc::<AtomicBool>::default();
    let seen = is_rotated.clone();
    let builder = builder([by_name(server.url())]).credentials_provider(move |_| {
        let password = if seen.load(Ordering::SeqCst) { "new" } else { "old" };
        std::future::ready(Ok::<_, String>(Credentials::new("app", password)))
    });
    let redlock = connected(builder).await;
    is_rotated.store(true, Ordering::SeqCst);

    assert_lock_survives(&dns, &redlock, &[server]).await;
}

/// The servers are healthy, so an error that only blamed them would send the operator the wrong
/// way.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_error_of_a_lock_that_is_lost_for_lack_of_names_says_so() {
    let Some(dns) = name_server() else { return };
    for count in [1, 3] {
        let servers = ServerSet::start(count);
        dns.publish(NAME, Ipv4Addr::LOCALHOST);
        let redlock = undelayed::client(servers.urls().into_iter().map(by_name)).await;
        let work = async |_: &_| {
            dns.delete(NAME);
            servers.iter().take(2).for_each(break_connections);
            std::future::pending::<Result<(), redquorum::Error>>().await
        };

        let error = redlock.lock("k").ttl(ms(3_000)).run(work).await.expect_err("lost").to_string();

        assert!(error.contains("n1 has a host name that was not resolved"), "{error}");
    }
}

/// The network returns, but the query that was sent during the cut never does.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_query_does_not_prolong_a_network_cut() {
    let Some(dns) = name_server() else { return };
    let server = Server::start();
    let link = Proxy::start(&server);
    let builder = builder([by_name(link.url())]).probe_interval(ms(200)).reply_timeout(ms(500));
    let redlock = connected(builder).await;
    let mut guard = held_on_all(&redlock, "k").await;

    dns.set(Lookups::Held);
    link.black_hole();
    let awaits_lookup =
        || matches!(&redlock.nodes()[0].health, Health::Down(why) if why.contains("lookup"));
    eventually(2 * SOON, "the client tries to reconnect", awaits_lookup).await;
    link.pass();

    all_vote(&redlock).await;
    guard.extend(TTL).await.expect("still held");
}

/// The client gives the connection up because its confirmations get no reply, which says nothing
/// against the server.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_confirmed_primary_is_found_again_after_a_network_cut() {
    let Some(dns) = name_server() else { return };
    let group = Group::stable(2, 1);
    let link = Proxy::start(&group[0]);
    let builder = without_timeouts([by_name(link.url()) + "?confirm=1"]).without_restart_delay();
    let redlock = connected(builder.probe_interval(ms(200))).await;
    all_vote(&redlock).await;

    dns.set(Lookups::Failed);
    link.black_hole();
    eventually(2 * SOON, "the client tries to reconnect", || dns.failures() > 0).await;
    link.pass();

    all_vote(&redlock).await;
}

/// Calls wait for an immediate reconnection, so each refusal at the last address must not prolong
/// that attempt.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_server_behind_a_lost_query_is_given_up_at_the_usual_timeout() {
    let Some(dns) = name_server() else { return };
    let server = Server::start();
    let redlock = connected(builder([by_name(server.url())])).await;

    dns.set(Lookups::Held);
    drop(server);

    let is_stall =
        |why: &str| why.contains("lookup has not returned") && !why.contains("within 10s");
    let has_stalled = || matches!(&redlock.nodes()[0].health, Health::Down(why) if is_stall(why));
    eventually(2 * SOON, "the attempt ends as stalled", has_stalled).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_server_at_the_last_address_is_not_used_and_starts_no_restart_delay() {
    let Some(dns) = name_server() else { return };
    let (ours, stranger) = (Server::start(), Server::builder().just_started().start());
    let address = Proxy::start(&ours);
    let redlock = connected(builder([by_name(address.url())])).await;
    let run_id = redlock.nodes().remove(0).run_id;
    let connections = stranger.total_connections_received();

    dns.set(Lookups::Failed);
    address.leads_to(&stranger);
    address.reset();
    assert_stays_down(&dns, &redlock).await;

    assert_eq!(
        stranger.total_connections_received(),
        connections + 1,
        "it is asked once who it is"
    );
    assert_eq!(stranger.commandstats_of(["set", "eval", "evalsha"]), [0; 3]);
    assert_eq!(redlock.nodes()[0].run_id, run_id);

    address.leads_to(&ours);
    dns.set(Lookups::Answered);
    all_vote(&redlock).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_hides_its_run_id_is_reached_only_by_its_name() {
    let Some(dns) = name_server() else { return };
    let server = Server::start();
    server.command(&["ACL", "SETUSER", "app", "on", ">secret", "~*", "&*", "+@all", "-info"]);
    let redlock =
        undelayed::client(
            [by_name(server.url_with(Some("app"), Some("secret"), 0)) + "?confirm=0"],
        )
        .await;
    let connections = server.total_connections_received();

    dns.set(Lookups::Failed);
    break_connections(&server);
    assert_stays_down(&dns, &redlock).await;

    assert_eq!(server.total_connections_received(), connections);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_client_does_not_return_to_a_server_that_it_has_left() {
    let Some(dns) = name_server() else { return };
    let (server, primary) = (Server::start(), Server::start());
    let url = by_name(server.url()) + "?confirm=0";
    let redlock = connected(undelayed::builder([url]).probe_interval(ms(200))).await;
    dns.set(Lookups::Failed);
    break_connections(&server);
    all_vote(&redlock).await;
    let connections = server.total_connections_received();

    server.follow(&primary);
    assert_stays_down(&dns, &redlock).await;

    assert_eq!(server.total_connections_received(), connections);
}

/// The regular check of a name would take a minute.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_answer_of_the_resolver_wins_over_the_last_address() {
    let Some(dns) = name_server() else { return };
    for outage in [Lookups::Failed, Lookups::Held] {
        let old = Server::start();
        let new = successor(old.port());
        dns.publish(NAME, Ipv4Addr::LOCALHOST);
        let redlock = undelayed::client([by_name(old.url())]).await;
        dns.set(outage);
        break_connections(&old);
        until_granted_by(&redlock, &old).await;

        dns.publish(NAME, NEW_ADDRESS);
        dns.set(Lookups::Answered);

        until_granted_by(&redlock, &new).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_silent_last_address_does_not_delay_a_failover_by_dns() {
    let Some(dns) = name_server() else { return };
    for outage in [Lookups::Failed, Lookups::Held] {
        let old = Server::start();
        let address = Proxy::start(&old);
        let new = successor(address.port());
        dns.publish(NAME, Ipv4Addr::LOCALHOST);
        let redlock =
            connected(undelayed::builder([by_name(address.url())]).connect_timeout(NEVER)).await;
        let connections = old.total_connections_received();
        dns.set(outage);
        address.replies(Mode::Hold);
        address.reset();
        let has_tried = || old.total_connections_received() > connections;
        eventually(SOON, "the client tries the last address", has_tried).await;

        dns.publish(NAME, NEW_ADDRESS);
        dns.set(Lookups::Answered);

        until_granted_by(&redlock, &new).await;
    }
}

/// A Sentinel that names this host and port as the primary.
fn sentinel_of(host: &str, primary: &Server) -> Server {
    let sentinel = Server::builder().sentinel().host(NAME).start();
    sentinel.command(&["SENTINEL", "MONITOR", "locks", host, &primary.port().to_string(), "9"]);
    sentinel
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_survives_a_dead_resolver_if_the_sentinel_and_the_primary_have_names() {
    let Some(dns) = name_server() else { return };
    let primary = Server::start();
    let sentinel = sentinel_of(NAME, &primary);
    let redlock =
        undelayed::client([format!("redis+sentinel://{NAME}:{}/locks?confirm=0", sentinel.port())])
            .await;
    let mut guard = held_on_all(&redlock, "k").await;

    // A held query would also stall the Sentinel, which resolves the primary's name.
    dns.set(Lookups::Failed);
    break_connections(&primary);

    all_vote(&redlock).await;
    guard.extend(TTL).await.expect("still held");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_sentinel_failover_is_followed_without_the_resolver() {
    let Some(dns) = name_server() else { return };
    let group = Group::stable(2, 1);
    let redlock = undelayed::client([by_name(group.url()) + "&confirm=0"]).await;
    assert_lock_survives(&dns, &redlock, &group[..1]).await;

    group.fail_over();

    let run_id = group[1].info("server", "run_id");
    let has_followed = || redlock.nodes()[0].run_id.as_deref() == run_id.as_deref();
    eventually(2 * SOON, "the client finds the new primary", has_followed).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_sentinel_at_the_last_address_has_no_vote() {
    let Some(dns) = name_server() else { return };
    let (ours, theirs) = (Server::start(), Server::start());
    let [sentinel, stranger] = [&ours, &theirs].map(|primary| sentinel_of("127.0.0.1", primary));
    let address = Proxy::start(&sentinel);
    let redlock =
        undelayed::client([format!("redis+sentinel://{NAME}:{}/locks?confirm=0", address.port())])
            .await;
    dns.set(Lookups::Failed);
    break_connections(&ours);
    all_vote(&redlock).await;

    address.leads_to(&stranger);
    break_connections(&ours);
    assert_stays_down(&dns, &redlock).await;

    assert_eq!(theirs.commandstats_of(["get", "eval", "evalsha"]), [0; 3]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_on_a_cluster_survives_a_dead_resolver() {
    let Some(dns) = name_server() else { return };
    let Some(cluster) = Sharded::start() else { return };
    // The client would remember the replicas' IP addresses, and find the primary through them.
    cluster[1..3].iter().for_each(Server::kill9);
    let has_no_replicas =
        || cluster[0].info("replication", "connected_slaves").as_deref() == Some("0");
    eventually(SOON, "the primary has lost its replicas", has_no_replicas).await;
    // The seed is the primary itself, so its name is also the primary's.
    let url = format!("redis+cluster://{NAME}:{}?confirm=0", cluster[0].port());
    let redlock = connected(undelayed::builder([url]).prefix(Sharded::PREFIX)).await;

    assert_lock_survives(&dns, &redlock, &cluster[..1]).await;
}
