//! A server that lacks a held key proves the lock's loss only once it is confirmed as the primary.

use clients::SOON;
use harness::{Group, Proxy, Server, eventually};
use redquorum::{ExtendError, Health, Lost, Redlock, ReleaseError};

use super::{TIMEOUT, builder, confirmed};

async fn client(url: String) -> Redlock {
    builder(confirmed(url)).ttl(TIMEOUT).without_restart_delay().build().await.expect("connected")
}

async fn redirect(proxy: &Proxy, server: &Server, redlock: &Redlock) {
    let run_id = server.info("server", "run_id");
    proxy.leads_to(server);
    proxy.reset();
    eventually(TIMEOUT, "the client reconnects", || {
        let node = redlock.nodes().remove(0);
        node.health == Health::Up && node.run_id.as_deref() == run_id.as_deref()
    })
    .await;
}

/// A proxy that asks each server for its role also lists one that has restarted empty, as a
/// primary.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_survives_a_connection_to_a_stray_primary() {
    let (group, stray) = (Group::start(2, 0), Server::start());
    let proxy = Proxy::start(&group[0]);
    let redlock = client(proxy.url()).await;
    let mut guard = redlock.acquire("k").await.expect("free");

    redirect(&proxy, &stray, &redlock).await;
    let mut attempts = harness::Poller::new(TIMEOUT);
    // The client keeps leaving an unconfirmed server, so an extension may also find no connection.
    loop {
        let error = guard.extend(TIMEOUT).await.expect_err("the stray primary lacks the key");
        assert!(matches!(error, ExtendError::Unconfirmed { .. }) && guard.is_valid(), "{error:#}");
        if format!("{error:#}").contains("lacks the key") {
            break;
        }
        assert!(attempts.again().await, "the stray primary never replied: {error:#}");
    }

    redirect(&proxy, &group[0], &redlock).await;
    while let Err(error) = guard.extend(TIMEOUT).await {
        assert!(guard.is_valid() && attempts.again().await, "{error:#}");
    }
}

/// Nothing renews this lock, so only the check at the first confirmation can find the loss.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_primary_that_restarts_empty_ends_the_lock_at_its_first_confirmation() {
    let group = Group::start(2, 0);
    let redlock = client(group[0].url()).await;
    let guard = redlock.acquire("k").await.expect("free");
    let is_confirmed = || super::group_of(&redlock).unconfirmed.is_none();

    group[1].kill9();
    group[0].restart();
    eventually(TIMEOUT, "the client finds no replica", || !is_confirmed()).await;
    group.rejoin(1, 0);

    assert_eq!(tokio::time::timeout(2 * SOON, guard.lost()).await, Ok(Lost::Forgotten));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_release_that_meets_a_stray_primary_is_no_loss_and_reaches_the_true_one() {
    let (group, stray) = (Group::start(2, 0), Server::start());
    let proxy = Proxy::start(&group[0]);
    let redlock = client(proxy.url()).await;
    let guard = redlock.acquire("k").await.expect("free");

    redirect(&proxy, &stray, &redlock).await;
    let error = guard.release().await.expect_err("the stray primary lacks the key");
    assert!(matches!(error, ReleaseError::Unconfirmed { .. }), "{error:#}");
    let releases = clients::scripts(&stray);
    eventually(SOON, "the release is repeated", || clients::scripts(&stray) > releases + 1).await;
    redirect(&proxy, &group[0], &redlock).await;

    eventually(SOON, "the key is deleted", || !group[0].exists("locks:k")).await;
}

/// The key stands for a standby's attempt, whose grant cannot count yet.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn anothers_key_on_a_restarted_primary_is_not_reported_as_a_takeover() {
    let group = Group::start(2, 0);
    let redlock = builder(confirmed(group[0].url()))
        .ttl(3 * SOON)
        .restart_delay(3 * SOON)
        .build()
        .await
        .expect("connected");
    let guard = redlock.acquire("k").await.expect("free");

    group[1].kill9();
    group[0].restart();
    group[0].command(&["SET", "locks:k", &"5".repeat(32)]);
    eventually(TIMEOUT, "the client finds no replica", || {
        super::group_of(&redlock).unconfirmed.is_some()
    })
    .await;
    group.rejoin(1, 0);

    assert_eq!(tokio::time::timeout(2 * SOON, guard.lost()).await, Ok(Lost::Forgotten));
    assert!(matches!(guard.release().await, Err(ReleaseError::Expired { .. })));
}
