//! A server evicts a held lock.

use clients::{SOON, ms, until_status};
use harness::Quirk::{KeysInOneSlot, Reports};
use harness::{Server, ServerBuilder, ServerSet, StandIn, eventually};
use redis::Value;
use redquorum::{NodeVote, ResumeError};

use super::io_threads::vote_after_crash;
use super::*;

#[tokio::test]
async fn an_evicted_lock_gets_no_second_holder() {
    let server = cache();
    let (holder, rival) = (client([server.url()]).await, client([server.url()]).await);
    let guard = holder.lock("k").without_keep_alive().await.expect("free");

    evict(&server);
    assert!(!server.exists("locks:k"));
    assert_no_second_holder(&guard, &rival).await;
}

#[tokio::test]
async fn a_resume_that_fails_after_an_eviction_frees_nothing() {
    let server = cache();
    evict(&server);
    let builder = builder([server.url()]).ttl(30 * TTL).without_restart_delay();
    let redlock = builder.build().await.expect("connected");
    let parts = redlock.acquire("k").await.expect("free").into_parts().await.expect("held");

    redlock.revoke("k", &server.get("locks:k").expect("held")).await.expect("revoked");
    evict(&server);
    let error = redlock.resume(parts.clone()).await.expect_err("revoked");
    assert!(matches!(error, ResumeError::Lost { .. }), "{error:#}");
    assert!(redlock.lock("k").wait(ms(500)).await.expect_err("held").is_contention());

    evict(&server);
    assert!(redlock.release_revoked(&parts).await);
    drop(redlock.try_acquire("k").await.expect("released"));
}

#[tokio::test]
async fn a_loss_is_blamed_on_an_eviction_that_the_client_sees_only_afterwards() {
    let server = cache();
    let guard = client([server.url()]).await.acquire("k").await.expect("free");
    // This stands for an eviction without an entry that a renewal finds before any probe does.
    let delete = "redis.call('ZREMRANGEBYSCORE', KEYS[1], 0, '+inf') redis.call('DEL', KEYS[2])";
    server.command(&["EVAL", delete, "2", "locks:redquorum:ledger", "locks:k"]);
    guard.lost().await;

    evict(&server);
    let is_named = || guard.extension_failure().is_some_and(|cause| cause.contains("evicted"));
    eventually(SOON, "the cause is named", is_named).await;
}

#[tokio::test]
async fn an_evicted_lock_gets_no_second_holder_that_has_just_started() {
    let servers = [(); 3].map(|()| cache());
    let urls = servers.each_ref().map(Server::url);
    let guard = client(&urls).await.lock("k").without_keep_alive().await.expect("free");

    servers.iter().for_each(evict);
    assert_no_second_holder(&guard, &client(&urls).await).await;
}

#[tokio::test]
async fn an_evicted_permit_or_read_lock_is_not_given_away() {
    let server = cache();
    let (holder, rival) = (client([server.url()]).await, client([server.url()]).await);
    let permit = holder.semaphore("s", 1).acquire().without_keep_alive().await.expect("free");
    let reader = holder.rw_lock("rw").read().without_keep_alive().await.expect("free");

    evict(&server);
    tokio::join!(
        async {
            let _second = rival.semaphore("s", 1).acquire().await.expect("the permit ends");
            assert!(!permit.is_valid());
        },
        async {
            let _writer = rival.rw_lock("rw").write().await.expect("the read lock ends");
            assert!(!reader.is_valid());
        }
    );
}

#[tokio::test]
async fn a_restart_does_not_hide_an_eviction_on_a_durable_server() {
    let server = Server::builder()
        .aof()
        .args(["--maxmemory", "1gb", "--maxmemory-policy", "volatile-lru"])
        .start();
    let rival = builder([server.url()]).ttl(4 * TTL).build().await.expect("connected");
    assert_serves(&rival).await;

    evict(&server);
    server.restart();
    let run = server.info("server", "run_id");
    eventually(SOON, "it reconnects", || rival.nodes()[0].run_id.as_deref() == run.as_deref())
        .await;
    assert!(matches!(rival.nodes()[0].vote, NodeVote::TooYoung { .. }));
}

#[tokio::test]
async fn a_server_that_begins_to_evict_while_the_client_runs_is_watched() {
    let server = Server::start();
    let (holder, rival) = (client([server.url()]).await, client([server.url()]).await);

    server.command(&["CONFIG", "SET", "maxmemory-policy", "volatile-lru"]);
    server.command(&["CONFIG", "SET", "maxmemory", "1gb"]);
    let policy = || rival.nodes()[0].eviction_policy.clone();
    eventually(SOON, "a probe", || policy().as_deref() == Some("volatile-lru")).await;

    let guard = holder.lock("k").without_keep_alive().await.expect("free");
    evict(&server);
    assert_no_second_holder(&guard, &rival).await;
}

/// A server that evicts as soon as it gets a `maxmemory`.
fn without_limit() -> ServerBuilder {
    Server::builder().args(["--maxmemory-policy", "volatile-lru"])
}

#[tokio::test]
async fn a_limit_that_is_set_between_two_probes_gives_no_second_holder() {
    let server = without_limit().start();
    let (holder, rival) = (client([server.url()]).await, client([server.url()]).await);
    let guard = holder.lock("k").without_keep_alive().await.expect("free");

    evict(&server);
    assert_no_second_holder(&guard, &rival).await;
}

#[tokio::test]
async fn a_policy_without_a_limit_delays_no_durable_restart() {
    assert_eq!(vote_after_crash(without_limit().aof().start()).await, NodeVote::Counts);
}

#[tokio::test]
async fn the_error_names_a_ledger_that_is_no_sorted_set() {
    let server = cache();
    server.command(&["SET", "app:redquorum:ledger", "other data"]);
    evict(&server);
    let redlock = builder([server.url()]).prefix("app:").build().await.expect("connected");

    let advice = format!("{:#}", redlock.try_acquire("k").await.expect_err("an eviction"));
    assert!(advice.contains("RENAME") && advice.contains("app:redquorum:ledger"), "{advice}");
    assert!(!advice.contains("ZADD") && !advice.contains("eviction=allow"), "{advice}");

    server.command(&["RENAME", "app:redquorum:ledger", "elsewhere"]);
    eventually(SOON, "the ledger begins", || server.exists("app:redquorum:ledger")).await;
    assert_serves(&redlock).await;
    evict(&server);
    assert_serves_at_once(&redlock).await;
}

#[tokio::test]
async fn an_evicted_marker_is_blamed_on_any_policy_that_takes_keys_without_a_ttl() {
    let node = StandIn::before(cache(), &[Reports("maxmemory_policy", "optimistic-volatile")]);
    evict(&node.server);
    assert_serves(&client([node.url()]).await).await;

    node.server.command(&["DEL", "locks:redquorum:node"]);
    let error = client([node.url()]).await.try_acquire("k").await.expect_err("a new marker");

    assert!(error.to_string().contains("after an eviction"), "{error:#}");
}

#[tokio::test]
async fn a_client_that_cannot_keep_the_ledger_gets_nothing_while_a_cache_evicts() {
    let server = cache();
    server.command(&["ACL", "SETUSER", "app", "on", ">secret", "~*", "&*", "+@all", "-zadd"]);
    let url = format!("{}?confirm=0", server.url_with(Some("app"), Some("secret"), 0));
    let redlock = client([&url]).await;
    evict(&server);

    let evicting = async {
        loop {
            tokio::time::sleep(ms(100)).await;
            evict(&server);
        }
    };
    let error = tokio::select! {
        result = redlock.lock("k").wait(2 * TTL).into_future() => result.expect_err("evictions"),
        () = evicting => unreachable!(),
    };
    let advice = format!("{error:#}");
    assert!(advice.contains("n1 has evicted keys") && advice.contains("ZADD"), "{advice}");
    assert!(!format!("{error:#}").contains("normal on first use"), "{error:#}");

    let allowing = client([as_advised(&url, &advice, "eviction=allow")]).await;
    evict(&server);
    assert_serves_at_once(&allowing).await;

    server.command(&["CONFIG", "SET", "maxmemory-policy", "noeviction"]);
    assert_serves(&redlock).await;

    server.command(&["ACL", "SETUSER", "app", "+zadd"]);
    eventually(SOON, "the ledger begins", || server.exists("locks:redquorum:ledger")).await;
    assert_serves(&redlock).await;
}

#[tokio::test]
async fn only_the_first_client_of_a_cache_that_has_evicted_waits() {
    let server = cache();
    evict(&server);

    let first = client([server.url()]).await;
    assert!(matches!(first.nodes()[0].vote, NodeVote::TooYoung { .. }));
    assert_serves(&first).await;
    first.close(SOON).await;

    assert_serves_at_once(&client([server.url()]).await).await;
}

#[tokio::test]
async fn without_the_ledger_a_new_client_waits_only_after_a_new_eviction() {
    let node = StandIn::before(cache(), &[KeysInOneSlot]);
    let try_as_new_client = async || client([node.url()]).await.try_acquire("k").await.map(drop);

    for _ in 0..2 {
        evict(&node.server);
        // The first client dates the eviction. The second finds it too recent.
        for _ in 0..2 {
            let error = try_as_new_client().await.expect_err("a lock may have been evicted");
            assert!(matches!(error, AcquireError::NodesTooYoung { .. }), "{error:#}");
        }

        tokio::time::sleep(TTL + ms(200)).await;
        try_as_new_client().await.expect("no new eviction");
    }
}

#[tokio::test]
async fn a_running_client_without_the_ledger_dates_an_eviction_for_new_ones() {
    let node = StandIn::before(cache(), &[KeysInOneSlot]);
    let _running = builder([node.url()]).probe_interval(ms(200)).build().await.expect("connected");

    evict(&node.server);
    let is_dated =
        || node.server.command(&["HEXISTS", "locks:redquorum:beat", "evicted"]) == Value::Int(1);
    eventually(SOON, "the eviction is dated", is_dated).await;
    tokio::time::sleep(TTL + ms(200)).await;

    drop(client([node.url()]).await.try_acquire("k").await.expect("no new eviction"));
}

#[tokio::test]
async fn a_reset_of_the_statistics_costs_one_delay_at_most() {
    let server = cache();
    evict(&server);
    let redlock = client([server.url()]).await;
    assert_serves(&redlock).await;

    server.command(&["CONFIG", "RESETSTAT"]);
    assert_serves(&redlock).await;
    assert_serves_at_once(&client([server.url()]).await).await;
}

#[tokio::test]
async fn one_full_node_of_three_or_five_costs_only_its_own_vote() {
    for others in [2, 4] {
        let (full, others) = (cache(), ServerSet::start(others));
        evict(&full);
        let redlock = client([full.url()].into_iter().chain(others.urls())).await;

        assert_serves_at_once(&redlock).await;
        let has_no_vote = |votes: &[NodeVote]| matches!(votes[0], NodeVote::TooYoung { .. });
        until_status(&redlock, SOON, "the full node waits", has_no_vote).await;
    }
}

#[tokio::test]
async fn a_held_lock_is_renewed_while_other_keys_are_evicted() {
    let server = Server::builder()
        .args(["--maxmemory", "8mb", "--maxmemory-policy", "volatile-ttl"])
        .start();
    let redlock = client([server.url()]).await;
    let guard = redlock.lock("k").await.expect("free");

    // The policy evicts the key that expires first.
    server.command(&["PEXPIRE", "locks:k", "600000"]);
    server.command(&["SET", "cached", &"x".repeat(1 << 20), "PX", "60000"]);
    let used: u64 = server.info("memory", "used_memory").expect("INFO").parse().expect("bytes");
    server.command(&["CONFIG", "SET", "maxmemory", &(used - (1 << 18)).to_string()]);
    eventually(SOON, "the page is evicted", || !server.exists("cached")).await;
    server.command(&["CONFIG", "SET", "maxmemory", "8mb"]);

    let _other = redlock.acquire("other").await.expect("free");
    assert!(guard.is_valid());
}
