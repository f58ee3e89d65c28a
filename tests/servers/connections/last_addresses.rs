//! What a client must not do with a name's last address: outrank the resolver, or trust whoever is
//! there.

#![cfg(target_os = "linux")]

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use clients::{SOON, TTL, all_vote, builder, connected, held_on_all, ms, undelayed};
use harness::{Group, Lookups, NameServer, PREFIX, Proxy, Server, Sharded, eventually};
use redquorum::{Credentials, Health, Redlock};

use super::dns_outages::{
    NAME, NEW_ADDRESS, assert_stays_down, break_connections, by_name, name_server, successor,
};

/// Waits until the resolver has failed or denied several more lookups.
async fn after_more_lookups(dns: &NameServer) {
    let lookups = || dns.failures() + dns.denials();
    let before = lookups();
    eventually(3 * SOON, "the client repeats its lookup", || lookups() >= before + 4).await;
}

async fn until_unresolved(redlock: &Redlock) {
    let is_unresolved =
        || matches!(&redlock.nodes()[0].health, Health::Down(why) if why.contains("lookup"));
    eventually(SOON, "the node is down for lack of an address", is_unresolved).await;
}

fn is_connected_to(redlock: &Redlock, server: &Server) -> bool {
    let node = redlock.nodes().remove(0);
    node.health == Health::Up
        && node.run_id.as_deref() == server.info("server", "run_id").as_deref()
}

async fn cluster_client(seed_port: u16, confirm: usize) -> Redlock {
    let url = format!("redis+cluster://{NAME}:{seed_port}?confirm={confirm}");
    connected(undelayed::builder([url]).prefix(Sharded::PREFIX).probe_interval(ms(200))).await
}

async fn until_cluster_state(servers: &[Server], state: &str) {
    let has_state = |server: &Server| {
        let info: String =
            redis::from_redis_value(server.command(&["CLUSTER", "INFO"])).expect("a text");
        info.contains(&format!("cluster_state:{state}"))
    };
    eventually(3 * SOON, "the cluster's state changes", || servers.iter().all(has_state)).await;
}

/// With `confirm=0`, only the name tells a replaced primary from the present one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_holder_does_not_return_to_a_server_whose_name_is_deleted() {
    let Some(dns) = name_server() else { return };
    let server = Server::start();
    let redlock = undelayed::client([by_name(server.url()) + "?confirm=0"]).await;
    let mut guard = held_on_all(&redlock, "k").await;
    let connections = server.total_connections_received();

    dns.delete(NAME);
    break_connections(&server);

    until_unresolved(&redlock).await;
    guard.extend(TTL).await.expect_err("no server");
    assert_eq!(server.total_connections_received(), connections);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_address_of_a_deleted_name_gets_no_password_even_if_the_resolver_dies_later() {
    let Some(dns) = name_server() else { return };
    let [ours, stranger] = ["ours", "theirs"]
        .map(|password| Server::builder().args(["--requirepass", password]).start());
    let address = Proxy::start(&ours);
    let redlock =
        undelayed::client([by_name(ours.url_at(address.port(), None, Some("ours"), 0))]).await;
    let connections = address.traffic().accepted;

    dns.delete(NAME);
    address.leads_to(&stranger);
    address.reset();
    after_more_lookups(&dns).await;
    dns.set(Lookups::Failed);
    assert_stays_down(&dns, &redlock).await;

    assert_eq!(address.traffic().accepted, connections);
}

/// The C library then reports a system error in place of "no such name".
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_address_of_a_deleted_name_gets_no_password_if_the_last_source_of_names_is_not_installed()
 {
    let Some(dns) = name_server() else { return };
    dns.use_sources("files dns not_installed");
    let [ours, stranger] = ["ours", "theirs"]
        .map(|password| Server::builder().args(["--requirepass", password]).start());
    let address = Proxy::start(&ours);
    let redlock =
        undelayed::client([by_name(ours.url_at(address.port(), None, Some("ours"), 0))]).await;
    let connections = address.traffic().accepted;

    dns.delete(NAME);
    address.leads_to(&stranger);
    address.reset();
    after_more_lookups(&dns).await;

    assert_eq!(address.traffic().accepted, connections);
    until_unresolved(&redlock).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connection_without_an_answer_ends_once_the_name_is_known_to_be_deleted() {
    let Some(dns) = name_server() else { return };
    for outage in [Lookups::Failed, Lookups::Held] {
        let server = Server::start();
        dns.publish(NAME, Ipv4Addr::LOCALHOST);
        let redlock = undelayed::client([by_name(server.url())]).await;
        dns.set(outage);
        break_connections(&server);
        all_vote(&redlock).await;

        dns.delete(NAME);
        dns.set(Lookups::Answered);

        until_unresolved(&redlock).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connection_that_never_broke_outlasts_its_name_but_is_not_replaced() {
    let Some(dns) = name_server() else { return };
    let server = Server::start();
    let builder = redquorum::Redlock::builder()
        .node(by_name(server.url()))
        .prefix(PREFIX)
        .without_restart_delay();
    let redlock = clients::connected(builder).await;
    let connections = server.total_connections_received();

    dns.delete(NAME);
    eventually(6 * SOON, "the regular check of the name", || dns.denials() > 0).await;
    // The session reads the check's result at its next tick. Each probe takes one.
    let probes = server.commandstats("time");
    eventually(2 * SOON, "two more probes", || server.commandstats("time") >= probes + 2).await;
    all_vote(&redlock).await;
    dns.set(Lookups::Failed);
    break_connections(&server);

    assert_stays_down(&dns, &redlock).await;
    assert_eq!(server.total_connections_received(), connections);
}

/// The run ID shows the same process, but that process now speaks for another cluster.
async fn assert_seed_is_not_followed(dns: &NameServer, lose_name: impl FnOnce()) {
    let Some(cluster) = Sharded::start() else { return };
    let seed = &cluster[2];
    let redlock = cluster_client(seed.port(), 1).await;
    let mut guard = held_on_all(&redlock, "k").await;

    lose_name();
    seed.command(&["CLUSTER", "RESET", "HARD"]);
    seed.command(&["CLUSTER", "ADDSLOTSRANGE", "0", "16383"]);
    until_cluster_state(std::slice::from_ref(seed), "ok").await;
    after_more_lookups(dns).await;
    assert!(is_connected_to(&redlock, &cluster[0]), "{:?}", redlock.nodes());

    break_connections(&cluster[0]);
    all_vote(&redlock).await;
    guard.extend(TTL).await.expect("still held");
    assert_eq!(seed.dbsize(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_seed_whose_name_is_deleted_is_not_followed_into_another_cluster() {
    let Some(dns) = name_server() else { return };
    assert_seed_is_not_followed(&dns, || dns.delete(NAME)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_seed_at_its_last_address_is_not_followed_into_another_cluster() {
    let Some(dns) = name_server() else { return };
    assert_seed_is_not_followed(&dns, || dns.set(Lookups::Failed)).await;
}

/// A soft reset keeps the seed's node ID, so it still looks like a member of the client's cluster.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_seed_at_its_last_address_cannot_name_another_primary_while_the_shard_is_unreachable() {
    let Some(dns) = name_server() else { return };
    let Some(cluster) = Sharded::start() else { return };
    let (shard, seed) = (&cluster[..3], &cluster[3]);
    let redlock = cluster_client(seed.port(), 0).await;

    dns.set(Lookups::Failed);
    shard.iter().for_each(Server::kill9);
    seed.command(&["FLUSHALL"]);
    seed.command(&["CLUSTER", "RESET", "SOFT"]);
    seed.command(&["CLUSTER", "ADDSLOTSRANGE", "0", "16383"]);
    until_cluster_state(std::slice::from_ref(seed), "ok").await;

    let is_ignored = || match &redlock.nodes()[0].health {
        Health::Down(why) => why.contains("not trusted to name a new primary"),
        _ => false,
    };
    eventually(3 * SOON, "the client asks the seed", || is_ignored() || seed.dbsize() > 0).await;
    after_more_lookups(&dns).await;
    assert_eq!(seed.dbsize(), 0, "the client uses the other cluster");
}

/// Waits until `asked` redirects to the primary by this host and port.
async fn announce_primary_as(cluster: &Sharded, host: &str, port: u16, asked: &Server) {
    cluster[0].command(&["CONFIG", "SET", "cluster-announce-port", &port.to_string()]);
    cluster[0].command(&["CONFIG", "SET", "cluster-announce-hostname", host]);
    asked.command(&["CONFIG", "SET", "cluster-preferred-endpoint-type", "hostname"]);
    let redirect = || format!("{:?}", asked.try_command(&["GET", Sharded::PREFIX]));
    eventually(3 * SOON, "the cluster learns the name", || {
        redirect().contains(&format!("{host}:{port}"))
    })
    .await;
}

/// The seed names itself, and its replica names it differently. Without DNS, the client cannot see
/// that they agree.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_survives_a_dead_resolver_if_the_cluster_announces_another_name_for_the_only_seed() {
    const ANNOUNCED: &str = "pod.redquorum.test";
    let Some(dns) = name_server() else { return };
    let Some(cluster) = Sharded::start() else { return };
    dns.publish(ANNOUNCED, Ipv4Addr::LOCALHOST);
    announce_primary_as(&cluster, ANNOUNCED, cluster[0].port(), &cluster[1]).await;
    cluster[2].kill9();
    let has_one_replica =
        || cluster[0].info("replication", "connected_slaves").as_deref() == Some("1");
    eventually(SOON, "the primary has lost a replica", has_one_replica).await;
    let redlock = cluster_client(cluster[0].port(), 1).await;
    let mut guard = held_on_all(&redlock, "k").await;

    dns.set(Lookups::Failed);
    break_connections(&cluster[0]);

    all_vote(&redlock).await;
    guard.extend(TTL).await.expect("still held");
}

/// Whoever has the address could otherwise send the client, and its password, to any server.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_redirect_from_a_last_address_is_not_followed_before_the_run_id_is_shown() {
    let Some(dns) = name_server() else { return };
    let Some(cluster) = Sharded::start() else { return };
    // The client would find the primary through its replicas.
    cluster[1..3].iter().for_each(Server::kill9);
    let (address, target) = (Proxy::start(&cluster[0]), Proxy::start(&cluster[0]));
    announce_primary_as(&cluster, NAME, address.port(), &cluster[3]).await;
    let url = format!("{}?confirm=0", cluster.url());
    let _redlock = connected(undelayed::builder([url]).prefix(Sharded::PREFIX)).await;
    let connections = address.traffic().accepted;

    dns.set(Lookups::Failed);
    let redirect = format!("-MOVED 0 127.0.0.1:{}\r\n", target.port());
    address.replace_replies(move |_| Some(redirect.clone().into_bytes()));
    address.reset();

    let has_retried =
        || address.traffic().accepted >= connections + 3 || target.traffic().accepted > 0;
    eventually(3 * SOON, "the client tries the last address several times", has_retried).await;
    assert_eq!(target.traffic().accepted, 0);
}

/// The client disconnects from a primary that reports `CLUSTERDOWN`, but nothing speaks against
/// that server.
async fn assert_primary_is_used_again(dns: &NameServer, replicas: usize) {
    let Some(cluster) = Sharded::start() else { return };
    cluster[1 + replicas..3].iter().for_each(Server::kill9);
    let are_gone =
        || cluster[0].info("replication", "connected_slaves") == Some(replicas.to_string());
    eventually(SOON, "the primary has lost the other replicas", are_gone).await;
    let redlock = cluster_client(cluster[0].port(), replicas).await;

    dns.set(Lookups::Failed);
    cluster[3].freeze();
    until_cluster_state(&cluster[..1], "fail").await;
    eventually(2 * SOON, "the client disconnects", || redlock.nodes()[0].health != Health::Up)
        .await;
    cluster[3].thaw();
    until_cluster_state(&cluster[..=replicas], "ok").await;

    all_vote(&redlock).await;
}

/// Two replicas would decide a search before the seed has replied.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_primary_that_is_the_only_seed_is_used_again_after_another_shard_has_failed() {
    let Some(dns) = name_server() else { return };
    assert_primary_is_used_again(&dns, 1).await;
}

/// No replica names it by its IP address, as in a cluster that announces host names.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_primary_that_is_known_only_by_name_is_used_again_after_another_shard_has_failed() {
    let Some(dns) = name_server() else { return };
    assert_primary_is_used_again(&dns, 0).await;
}

/// A client may open several connections to a last address, and the address may change hands
/// between any two.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_connection_to_a_last_address_checks_the_run_id() {
    let Some(dns) = name_server() else { return };
    let Some(cluster) = Sharded::start() else { return };
    // The client would find the primary through its replicas.
    cluster[1..3].iter().for_each(Server::kill9);
    let has_no_replicas =
        || cluster[0].info("replication", "connected_slaves").as_deref() == Some("0");
    eventually(SOON, "the primary has lost its replicas", has_no_replicas).await;
    let stranger = Server::builder().just_started().start();
    for (scheme, most_connections) in [("redis", 2), ("redis+cluster", 4)] {
        for connections in 1..most_connections {
            let address = Proxy::start(&cluster[0]);
            dns.set(Lookups::Answered);
            let url = format!("{scheme}://{NAME}:{}?confirm=0", address.port());
            let redlock = connected(undelayed::builder([url]).prefix(Sharded::PREFIX)).await;
            let (accepted, strangers) =
                (address.traffic().accepted, stranger.total_connections_received());

            dns.set(Lookups::Failed);
            address.leads_to_after(connections, &stranger);
            address.reset();
            eventually(SOON, "the client reconnects or gives up", || {
                let is_back = address.traffic().accepted > accepted
                    && redlock.nodes()[0].health == Health::Up;
                let has_met_stranger = stranger.total_connections_received() > strangers;
                is_back
                    || (has_met_stranger && matches!(redlock.nodes()[0].health, Health::Down(_)))
            })
            .await;
            after_more_lookups(&dns).await;

            let writes = stranger.commandstats_of(["set", "eval", "evalsha"]);
            assert_eq!(writes, [0; 3], "{scheme}, after {connections} connections");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_client_does_not_return_to_a_primary_that_its_replicas_have_left() {
    let Some(dns) = name_server() else { return };
    let group = Group::start(2, 0);
    let address = Proxy::start(&group[0]);
    let url = by_name(address.url()) + "?confirm=1";
    let redlock = connected(undelayed::builder([url]).probe_interval(ms(200))).await;
    let connections = address.traffic().accepted;

    dns.set(Lookups::Failed);
    group[1].command(&["REPLICAOF", "NO", "ONE"]);
    eventually(2 * SOON, "the client leaves", || dns.failures() > 0).await;
    assert_stays_down(&dns, &redlock).await;

    assert_eq!(address.traffic().accepted, connections);
}

/// Another server's verdict says nothing about the open connection.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_credentials_are_tried_at_the_address_of_the_open_connection() {
    let Some(dns) = name_server() else { return };
    let server = Server::start();
    let other = successor(server.port());
    for user in ["old", "new"] {
        server.command(&["ACL", "SETUSER", user, "on", ">secret", "~*", "&*", "+@all"]);
    }
    let is_rotated = Arc::<AtomicBool>::default();
    let seen = is_rotated.clone();
    let builder = builder([by_name(server.url())])
        .credentials_interval(ms(20))
        .credentials_provider(move |_| {
            let user = if seen.load(Ordering::SeqCst) { "new" } else { "old" };
            std::future::ready(Ok::<_, String>(Credentials::new(user, "secret")))
        });
    let _redlock = connected(builder).await;
    let connections = other.total_connections_received();

    dns.publish(NAME, NEW_ADDRESS);
    is_rotated.store(true, Ordering::SeqCst);

    let has_switched = || format!("{:?}", server.command(&["CLIENT", "LIST"])).contains("user=new");
    eventually(SOON, "the client logs in", has_switched).await;
    assert_eq!(other.total_connections_received(), connections);
}
