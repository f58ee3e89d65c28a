//! A minority of the servers stops or restarts, and no holder notices.

use std::time::Duration;

use clients::{SOON, all_count, ms, until_status};
use harness::{Mode, PREFIX, Server, ServerSet};
use redquorum::{LockGuard, LockRequest, Lost, Redlock};
use tokio::task::JoinSet;
use tokio::time::sleep;

const TTL: Duration = Duration::from_secs(4);

/// A client with default settings but for the TTL, once all its nodes vote.
async fn client(urls: Vec<String>) -> Redlock {
    let redlock = Redlock::builder().nodes(urls).prefix(PREFIX).ttl(TTL).build().await.unwrap();
    until_status(&redlock, TTL + 2 * SOON, "all count", all_count).await;
    clients::all_connected(&redlock).await;
    redlock
}

/// Acquires on the first three of five servers only, like the winner of a race.
async fn on_a_bare_quorum(servers: &ServerSet, request: LockRequest) -> LockGuard {
    servers[3..].iter().for_each(|server| _ = server.command(&["SET", "locks:k", "rival"]));
    let before: Vec<_> = servers[3..].iter().map(clients::lock_commands).collect();
    let guard = request.await.unwrap();

    // The guard's report cannot show this, since each extension replaces it.
    for (server, before) in servers[3..].iter().zip(before) {
        harness::eventually(SOON, "it has refused", || clients::lock_commands(server) > before)
            .await;
    }
    servers[3..].iter().for_each(|server| _ = server.command(&["PEXPIRE", "locks:k", "700"]));
    guard
}

/// Restarts a server without blocking the test's tasks.
fn restart(server: &Server, how: fn(&Server)) {
    tokio::task::block_in_place(|| how(server));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_lock_excludes_rivals_for_the_time_that_it_promised() {
    let servers = ServerSet::start(5);
    // The holder knows of the loss only if its check gets the reply of every node.
    let redlock = clients::connected(
        Redlock::builder().nodes(servers.urls()).prefix(PREFIX).ttl(TTL).reply_timeout(TTL / 2),
    )
    .await;
    let rival = client(servers.urls()).await;
    let guard = on_a_bare_quorum(&servers, redlock.lock("k").without_keep_alive()).await;
    let promised = tokio::time::Instant::now() + guard.remaining();

    restart(&servers[0], Server::wipe);
    assert_ne!(guard.lost().await, Lost::Expired);
    let _next = rival.lock("k").wait(3 * TTL).await.unwrap();
    assert!(tokio::time::Instant::now() >= promised);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_renewed_lock_on_a_bare_quorum_survives_one_of_its_servers() {
    let servers = ServerSet::start(5);
    let redlock = client(servers.urls()).await;
    let guard = on_a_bare_quorum(&servers, redlock.lock("k")).await;

    servers[0].kill9();
    sleep(TTL + TTL / 4).await;
    assert!(guard.is_valid(), "{}", guard.lost().await);
    guard.release().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn renewed_locks_survive_reboots_of_durable_servers() {
    let servers = ServerSet::start_with(3, |_| Server::builder().aof());
    let redlock = client(servers.urls()).await;
    let mut guards = Vec::new();
    for key in 0..20 {
        guards.push(redlock.lock(format!("k{key}")).await.unwrap());
        sleep(TTL / 60).await;
    }

    for server in &servers[..2] {
        server.stop();
        sleep(TTL + ms(200)).await;
        restart(server, Server::restart);
        until_status(&redlock, SOON, "all count", all_count).await;
    }
    servers[2].stop();
    sleep(TTL).await;
    assert_eq!(guards.iter().filter(|guard| !guard.is_valid()).count(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn renewed_locks_survive_a_rolling_restart_beside_distant_rivals() {
    let servers = ServerSet::start(3);
    let proxies = servers.proxies();
    proxies.iter().for_each(|proxy| proxy.requests(Mode::Jitter(ms(30))));
    let redlock = client(servers.urls()).await;
    let rival = client(proxies.iter().map(|proxy| proxy.url()).collect()).await;
    let (mut guards, mut rivals) = (Vec::new(), JoinSet::new());
    for key in ["a", "b", "c", "a", "b", "c"] {
        if guards.len() < 3 {
            guards.push(redlock.lock(key).await.unwrap());
        }
        let rival = rival.clone();
        rivals.spawn(async move { while rival.try_acquire(key).await.is_err() {} });
    }

    for server in servers.iter() {
        restart(server, Server::wipe);
        sleep(TTL + ms(2_400)).await;
    }
    assert!(guards.iter().all(|guard| guard.is_valid()) && rivals.try_join_next().is_none());
}
