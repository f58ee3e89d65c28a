//! The main job on five real servers, with the default options: clients take turns on one lock
//! while nodes fail.
//!
//! This is the quick suite's sample of `servers/`, which takes minutes to build and run.

use std::cell::Cell;
use std::time::Instant;

use clients::{connected, held_on_all, ms};
use futures::future::join_all;
use harness::{Mode, PREFIX, Proxy, Server, ServerSet};
use redquorum::Redlock;

const KEY: &str = "counter";
const CLIENTS: u32 = 3;
const UPDATES_PER_CLIENT: u32 = 10;

async fn client(urls: &[String]) -> Redlock {
    connected(Redlock::builder().nodes(urls.to_vec()).prefix(PREFIX)).await
}

/// Lets clients increment a counter under the lock, and injects `fault` in the middle of the tenth
/// update. Two holders would lose an update.
async fn assert_no_update_is_lost(urls: &[String], fault: impl Fn()) {
    let clients = join_all((0..CLIENTS).map(|_| client(urls))).await;
    let counter = Cell::new(0);
    let increment = async || {
        let next = counter.get() + 1;
        if next == 10 {
            fault();
        }
        tokio::time::sleep(ms(10)).await;
        counter.set(next);
        anyhow::Ok(())
    };

    join_all(clients.iter().map(async |redlock| {
        for _ in 0..UPDATES_PER_CLIENT {
            redlock.run(KEY, async |_| increment().await).await.expect("the work is done");
        }
    }))
    .await;

    assert_eq!(counter.get(), CLIENTS * UPDATES_PER_CLIENT);
}

#[tokio::test]
async fn locking_continues_while_a_node_hangs() {
    let servers = ServerSet::start(5);
    assert_no_update_is_lost(&servers.urls(), || servers[0].freeze()).await;
}

/// The two nodes go on granting the lock, without the clients' knowledge.
#[tokio::test]
async fn locking_continues_while_replies_are_lost() {
    let servers = ServerSet::start(5);
    let links = servers.proxies();
    let urls: Vec<_> = links.iter().map(Proxy::url).collect();

    let lose_replies = || links[..2].iter().for_each(|link| link.replies(Mode::Drop));
    assert_no_update_is_lost(&urls, lose_replies).await;
}

#[tokio::test]
async fn locking_continues_while_a_node_restarts() {
    let servers = ServerSet::start(5);
    assert_no_update_is_lost(&servers.urls(), || servers[0].restart()).await;
}

/// A majority has forgotten the lock, and would grant it again at once.
#[tokio::test]
async fn a_restarted_majority_does_not_create_a_second_holder() {
    let servers = ServerSet::start(5);
    let holder = client(&servers.urls()).await;
    let rival = client(&servers.urls()).await;
    let guard = held_on_all(&holder, KEY).await;
    let valid_until = Instant::now() + guard.remaining();

    servers[..3].iter().for_each(Server::restart);
    let _next = rival.acquire(KEY).await.expect("the default wait covers the restart delay");

    assert!(Instant::now() >= valid_until, "two holders");
}
