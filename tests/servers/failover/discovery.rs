//! The client stays with the configured group, although seeds fail and other groups reuse its
//! addresses.

use clients::{SOON, ms};
use harness::{Group, Mode, Proxy, Server, Sharded, eventually};
use redquorum::{Health, Redlock, RedlockBuilder};

use super::{builder, endpoint, group_of, until_primary_is};

/// A Sentinel that names this server for ever.
fn sentinel_naming(primary: &Server) -> Server {
    let sentinel = Server::builder().sentinel().start();
    sentinel.command(&[
        "SENTINEL",
        "MONITOR",
        Group::NAME,
        "127.0.0.1",
        &primary.port().to_string(),
        "9",
    ]);
    sentinel
}

fn sentinel_builder(seeds: &[Server], confirm: u8) -> RedlockBuilder {
    let others: String =
        seeds[1..].iter().map(|seed| format!("&addr={}", endpoint(seed))).collect();
    let url = format!(
        "redis+sentinel://{}/{}?confirm={confirm}{others}",
        endpoint(&seeds[0]),
        Group::NAME
    );
    builder(url).without_restart_delay()
}

async fn cluster_client(url: String) -> Redlock {
    builder(url).prefix(Sharded::PREFIX).without_restart_delay().build().await.expect("connected")
}

/// Ends `ours`, and gives its address to `theirs`.
fn reuse_address(ours: &Server, theirs: &Server) {
    theirs.command(&["CONFIG", "SET", "cluster-announce-port", &theirs.port().to_string()]);
    ours.kill9();
    theirs.command(&["CONFIG", "SET", "port", &ours.port().to_string()]);
}

/// Waits until the client has tried `server` several times, or has written its marker to the other
/// cluster.
async fn assert_stays_away(server: &Server, theirs: &Sharded) {
    let before = server.total_connections_received();
    let has_marker = || theirs[0].exists(&format!("{}redquorum:node", Sharded::PREFIX));
    eventually(3 * SOON, "the client tries the address", || {
        has_marker() || server.total_connections_received() > before + 2
    })
    .await;
    assert!(!has_marker(), "the client uses the other cluster");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stale_sentinel_is_outvoted() {
    let (ours, theirs) = (Group::start(2, 0), Group::start(2, 0));
    let seeds = [&theirs[0], &ours[0], &ours[0]].map(sentinel_naming);

    let redlock = sentinel_builder(&seeds, 1).build().await.expect("connected");

    let _guard = redlock.acquire("k").await.expect("free");
    assert!(ours[0].exists("locks:k") && theirs[0].dbsize() == 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_client_leaves_another_groups_primary_and_does_not_return() {
    let (ours, theirs) = (Group::start(2, 0), Group::start(2, 0));
    let seeds = [&theirs[0], &ours[0], &ours[0]].map(sentinel_naming);
    for confirm in [1, 0] {
        seeds[1..].iter().for_each(Server::kill9);
        let redlock = sentinel_builder(&seeds, confirm).build().await.expect("connected");
        assert_eq!(group_of(&redlock).primary.as_deref(), Some(&*endpoint(&theirs[0])));

        seeds[1..].iter().for_each(Server::restart);
        tokio::time::timeout(SOON, until_primary_is(&redlock, &ours[0]))
            .await
            .expect("the client leaves");

        seeds[1..].iter().for_each(Server::kill9);
        let before = seeds[0].total_connections_received();
        eventually(SOON, "the seeds are asked again", || {
            seeds[0].total_connections_received() > before + 1
        })
        .await;
        assert_eq!(group_of(&redlock).primary.as_deref(), Some(&*endpoint(&ours[0])));
        seeds[1..].iter().for_each(Server::restart);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tie_between_sentinels_selects_no_primary() {
    let servers = [Server::start(), Server::start()];
    let seeds = servers.each_ref().map(sentinel_naming);

    let error = sentinel_builder(&seeds, 0)
        .startup_timeout(clients::FAIL_FAST)
        .build()
        .await
        .expect_err("no verdict");

    let text = format!("{error:#}");
    assert!(
        text.contains(&format!("{} names {}", endpoint(&seeds[1]), endpoint(&servers[1]))),
        "{text}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hung_minority_of_seeds_is_not_awaited() {
    let server = Server::start();
    let seeds = [&server; 3].map(sentinel_naming);
    seeds[0].freeze();

    let building = sentinel_builder(&seeds, 0).connect_timeout(10 * SOON).build();

    tokio::time::timeout(SOON, building)
        .await
        .expect("no wait for the timeout")
        .expect("connected");
}

/// The password is also part of the primary's host name, and the two Sentinels spell that host
/// differently.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_announced_host_name_is_used_unchanged() {
    let server = Server::builder().args(["--requirepass", "local"]).start();
    let seeds = [Server::builder().sentinel().start(), sentinel_naming(&server)];
    for setting in ["resolve-hostnames", "announce-hostnames"] {
        seeds[0].command(&["SENTINEL", "CONFIG", "SET", setting, "yes"]);
    }
    seeds[0].command(&[
        "SENTINEL",
        "MONITOR",
        Group::NAME,
        "localhost",
        &server.port().to_string(),
        "9",
    ]);
    seeds[0].command(&["ACL", "SETUSER", "default", ">local"]);
    let url = format!("redis+sentinel://:local@{}/{}?confirm=0", endpoint(&seeds[0]), Group::NAME);

    for url in [url.clone(), format!("{url}&addr={}", endpoint(&seeds[1]))] {
        builder(url).build().await.expect("connected");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unreachable_announced_address_is_explained() {
    let server = Server::start();
    let seeds = [sentinel_naming(&server)];
    server.kill9();

    let error = sentinel_builder(&seeds, 1)
        .startup_timeout(clients::FAIL_FAST)
        .build()
        .await
        .expect_err("unreachable");

    let text = format!("{error:#}");
    let announced = format!("{}, announced by {}", endpoint(&server), endpoint(&seeds[0]));
    for part in [&*announced, "replica-announce-ip", "redis://HOST:PORT?confirm=1"] {
        assert!(text.contains(part), "{text}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_address_proposed_for_an_unreachable_primary_keeps_the_database() {
    let server = Server::start();
    let sentinel = sentinel_naming(&server);
    server.kill9();
    let url = format!("redis+sentinel://{}/{}/3", endpoint(&sentinel), Group::NAME);

    let builder = builder(url).startup_timeout(clients::FAIL_FAST);
    let text = format!("{:#}", builder.build().await.expect_err("unreachable"));

    assert!(text.contains("redis://HOST:PORT/3?confirm=1"), "{text}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_announced_ip_address_may_present_the_seeds_certificate() {
    if !Server::supports_tls() {
        return harness::skip("this server program was built without TLS");
    }
    for (certificate, is_valid) in
        [(harness::Certificate::NameOnly, true), (harness::Certificate::OtherName, false)]
    {
        let server = Server::builder().tls_with(certificate).start();
        let sentinel = Server::builder().tls().sentinel().start();
        sentinel.command(&[
            "SENTINEL",
            "MONITOR",
            Group::NAME,
            "127.0.0.1",
            &server.port().to_string(),
            "9",
        ]);
        let ca = |server: &Server| std::fs::read(server.ca()).expect("the authority");
        let url =
            format!("rediss+sentinel://localhost:{}/{}?confirm=0", sentinel.port(), Group::NAME);

        let built =
            builder(url).tls_root_certificates([ca(&sentinel), ca(&server)].concat()).build().await;

        match built {
            Ok(_) => assert!(is_valid, "another name was accepted"),
            Err(error) => {
                assert!(!is_valid && format!("{error:#}").contains("certificate"), "{error:#}")
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_remembered_replica_of_another_cluster_is_ignored() {
    let (Some(ours), Some(theirs)) = (Sharded::start(), Sharded::start()) else { return };
    // The check must also work for a user who may not ask for node IDs.
    for server in ours.iter().chain(theirs.iter()) {
        server
            .command(&["ACL", "SETUSER", "app", "on", ">secret", "~*", "&*", "+@all", "-cluster"]);
    }
    let _redlock =
        cluster_client(format!("redis+cluster://app:secret@{}?confirm=1", endpoint(&ours[0])))
            .await;

    ours[2].kill9();
    reuse_address(&ours[1], &theirs[1]);
    ours[0].kill9();

    assert_stays_away(&theirs[1], &theirs).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_redirect_to_another_cluster_is_refused() {
    // Their primary serves the slot, and their replica redirects to it.
    for foreign in [0, 1] {
        let (Some(ours), Some(theirs)) = (Sharded::start(), Sharded::start()) else { return };
        ours[3].command(&["CONFIG", "SET", "cluster-node-timeout", "60000"]);
        let url = format!("{}?confirm=1", ours.url());
        let _connected = cluster_client(url.clone()).await;

        reuse_address(&ours[0], &theirs[foreign]);

        assert_stays_away(&theirs[foreign], &theirs).await;
        let error = builder(url)
            .prefix(Sharded::PREFIX)
            .startup_timeout(clients::FAIL_FAST)
            .build()
            .await
            .expect_err("a new client");
        assert!(format!("{error:#}").contains("another cluster"), "{error:#}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_seed_whose_address_was_reused_is_ignored() {
    let (Some(ours), Some(theirs)) = (Sharded::start(), Sharded::start()) else { return };
    let url =
        format!("redis+cluster://{}?addr={}&confirm=1", endpoint(&ours[0]), endpoint(&ours[1]));
    let _redlock = cluster_client(url).await;

    ours[2].kill9();
    reuse_address(&ours[1], &theirs[1]);
    ours[0].kill9();

    assert_stays_away(&theirs[1], &theirs).await;
}

/// A client that started while only a wrong seed replied has no reason to prefer that one's
/// cluster.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_primary_chosen_from_a_minority_of_seeds_does_not_win_a_later_tie() {
    let (Some(ours), Some(theirs)) = (Sharded::start(), Sharded::start()) else { return };
    let seed = Proxy::start(&ours[3]);
    seed.replies(Mode::Delay(SOON));
    let redlock =
        cluster_client(format!("{},127.0.0.1:{}?confirm=1", theirs.url(), seed.port())).await;
    assert_eq!(group_of(&redlock).primary.as_deref(), Some(&*endpoint(&theirs[0])));

    seed.replies(Mode::Pass);

    let has_left =
        || matches!(&redlock.nodes()[0].health, Health::Down(why) if why.contains("do not agree"));
    eventually(SOON, "the client leaves", has_left).await;
}

/// Other clusters must not be mistaken for a failover, nor the reverse.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_promoted_replica_is_found_without_the_cluster_command() {
    let Some(cluster) = Sharded::start() else { return };
    for server in cluster.iter() {
        server
            .command(&["ACL", "SETUSER", "app", "on", ">secret", "~*", "&*", "+@all", "-cluster"]);
    }
    let redlock =
        cluster_client(format!("redis+cluster://app:secret@{}?confirm=0", endpoint(&cluster[0])))
            .await;

    cluster[2].command(&["CONFIG", "SET", "cluster-replica-no-failover", "yes"]);
    cluster[0].kill9();
    tokio::time::sleep(ms(100)).await;
    cluster[1].command(&["CLUSTER", "FAILOVER", "TAKEOVER"]);

    until_primary_is(&redlock, &cluster[1]).await;
}
