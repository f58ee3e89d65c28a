//! Clients that come and go must leave nothing on a server. It remembers who has tracked the marker
//! until that key is written.

use clients::{SOON, TTL, all_vote, builder, connected, without_timeouts};
use harness::{Group, Mode, Proxy, Server, eventually};
use redquorum::{AcquireError, RedlockBuilder};

const MARKER: &str = "locks:redquorum:node";

fn statistic(server: &Server, section: &str, field: &str) -> u64 {
    server.info(section, field).expect("reported").parse().expect("a number")
}

fn tracking_entries(server: &Server) -> u64 {
    statistic(server, "stats", "tracking_total_items")
}

async fn take_one_lock(builder: RedlockBuilder) {
    let redlock = builder.build().await.expect("connected");
    redlock.acquire("job").await.expect("free").release().await.expect("released");
    redlock.close(SOON).await;
}

#[tokio::test]
async fn a_rewrite_of_the_marker_makes_the_server_forget_closed_connections() {
    let server = Server::start();
    for _ in 0..5 {
        take_one_lock(builder([server.url()])).await;
    }
    let marker = server.get(MARKER);

    take_one_lock(builder([server.url()]).always_rewrite_marker()).await;

    assert_eq!(tracking_entries(&server), 1);
    assert_eq!(server.get(MARKER), marker);
    assert_eq!(
        server.pttl(MARKER),
        Some(std::time::Duration::MAX),
        "an expiry would look like a flush"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_rewrite_all_clients_notice_a_loss_before_the_next_grant() {
    for loss in [&["FLUSHALL"][..], &["DEL", MARKER]] {
        let server = Server::start();
        let proxy = Proxy::start(&server);
        let bystander = connected(without_timeouts([proxy.url()])).await;
        let writer = connected(without_timeouts([proxy.url()]).always_rewrite_marker()).await;
        eventually(SOON, "both track the marker", || tracking_entries(&server) == 2).await;
        all_vote(&bystander).await;

        proxy.replies(Mode::Hold);
        server.command(loss);
        let deliver = async {
            eventually(SOON, "both keys are set", || {
                server.exists("locks:a") && server.exists("locks:b")
            })
            .await;
            proxy.pass();
        };
        let (first, second, ()) =
            tokio::join!(bystander.try_acquire("a"), writer.try_acquire("b"), deliver);

        for tried in [first, second] {
            assert!(
                matches!(tried, Err(AcquireError::NodesTooYoung { .. })),
                "{loss:?}: {tried:?}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rewrite_fails_no_try_and_ends_no_lock() {
    let server = Server::start();
    let proxy = Proxy::start(&server);
    let bystander = connected(without_timeouts([proxy.url()])).await;
    let mut held = bystander.try_acquire("held").await.expect("free");

    proxy.replies(Mode::Hold);
    take_one_lock(builder([server.url()]).always_rewrite_marker()).await;
    let deliver = async {
        eventually(SOON, "the key is set", || server.exists("locks:k")).await;
        proxy.pass();
    };
    let (tried, extended, ()) = tokio::join!(bystander.try_acquire("k"), held.extend(TTL), deliver);

    assert!(tried.is_ok() && extended.is_ok(), "{tried:?}, {extended:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rewrite_keeps_a_groups_term_and_also_clears_its_replicas() {
    let group = Group::start(2, 0);
    let on_primary = builder([group[0].url() + "?confirm=1"]);
    let records =
        || [MARKER, "locks:redquorum:term"].map(|key| group[0].get(key).expect("written"));
    let connect_once =
        async |builder: RedlockBuilder| builder.build().await.expect("connected").close(SOON).await;
    connect_once(on_primary.clone()).await;
    eventually(SOON, "the marker is replicated", || group[1].exists(MARKER)).await;
    connect_once(builder([group[1].url()]).always_rewrite_marker()).await;
    assert_eq!(tracking_entries(&group[1]), 1);
    let before = records();

    connect_once(on_primary.always_rewrite_marker()).await;

    assert_eq!(tracking_entries(&group[0]), 1);
    assert_eq!(records(), before);
    eventually(SOON, "the replica forgets too", || tracking_entries(&group[1]) == 0).await;
}

/// Memory rises and falls with the rewrites, so this judges its lowest value among the last
/// clients.
#[tokio::test]
#[ignore = "takes minutes; part of make soak"]
async fn a_servers_memory_levels_off_under_short_lived_clients() {
    /// So many connections in a row draw no rewrite with a probability of one in six million.
    const WINDOW: u64 = 16_000;
    const WARM_UP: u64 = 4_000;
    const MAX_GROWTH_BYTES: u64 = 100_000;
    let server = Server::start();
    let memory = || statistic(&server, "memory", "used_memory");
    let lowest_memory_during = async |clients: u64| {
        let mut lowest = u64::MAX;
        for _ in 0..clients / 100 {
            for _ in 0..100 {
                // TCP would run out of ports.
                take_one_lock(builder([server.unix_url()])).await;
            }
            assert!(tracking_entries(&server) < WINDOW, "the server holds {} bytes", memory());
            lowest = lowest.min(memory());
        }
        lowest
    };

    let first = lowest_memory_during(WARM_UP).await;
    lowest_memory_during(harness::soak_size(200_000)).await;
    let last = lowest_memory_during(WINDOW).await;

    println!("the server's memory went from {first} to {last} bytes");
    assert!(last < first + MAX_GROWTH_BYTES);
}
