//! A server forgets a lock whose TTL is longer than a rival's restart delay. The holder keeps that
//! rival out until it has stopped.

use clients::{SOON, ms};
use futures::future::{select_all, try_join_all};
use harness::{PREFIX, ServerSet, Version, eventually, server_where};
use redquorum::Lost;

use super::every_kind::{hold_every_kind, rivals_of_every_kind};
use super::*;

/// Unlike [`long_holder`], it watches for lost data. The servers are old enough for its delay.
async fn watchful_holder<N: IntoNode>(nodes: impl IntoIterator<Item = N>) -> Redlock {
    builder(nodes).ttl(LONG).build().await.expect("connected")
}

fn has_tombstone(server: &Server) -> bool {
    server.get("locks:k").is_some_and(|value| value.starts_with("revoked:"))
}

fn flush(server: &Server) {
    server.command(&["FLUSHALL"]);
}

#[tokio::test]
async fn a_lost_lock_of_any_kind_keeps_a_waiting_rival_out_until_its_guard_ends() {
    let losses = [(Server::wipe as fn(&Server), 1), (flush, 1), (Server::wipe, 3)];
    for (index, (lose, nodes)) in losses.into_iter().enumerate() {
        let servers = ServerSet::start(nodes);
        let (holder, rival) = (watchful_holder(servers.urls()).await, client(servers.urls()).await);
        clients::all_connected(&holder).await;
        let guards = hold_every_kind(&holder).await;

        servers.iter().for_each(lose);
        for lock in guards.iter().flat_map(|guard| guard.locks()) {
            assert_eq!(soon(lock.lost()).await, Lost::Forgotten);
        }
        let mut rivals = rivals_of_every_kind(&rival);
        let outlast_delay = async {
            assert_serves(&rival).await;
            tokio::time::sleep(TTL).await;
        };
        tokio::select! {
            (_, index, _) = select_all(&mut rivals) => panic!("rival {index} did not wait"),
            () = outlast_delay => {}
        }

        for guard in guards {
            if index == 0 {
                drop(guard);
            } else {
                guard.release().await.expect_err("lost");
            }
        }
        soon(try_join_all(rivals)).await.expect("no tombstone outlasts its guard");
    }
}

#[tokio::test]
async fn a_tombstone_returns_after_a_further_loss_and_ends_with_the_last_validity() {
    let server = Server::start();
    let guard = watchful_holder([server.url()]).await.lock("k").ttl(LONG / 2).await.expect("free");

    for _ in 0..2 {
        let validity = server.pttl("locks:k").expect("held");
        flush(&server);
        eventually(SOON, "the tombstone", || has_tombstone(&server)).await;
        let left = server.pttl("locks:k").expect("a TTL");
        assert!(left > validity / 2 && left < validity + TTL, "{left:?} of {validity:?}");
    }
    assert!(!guard.is_valid());
}

#[tokio::test]
async fn a_default_writer_waits_for_a_lost_reader_only_until_it_has_stopped() {
    let server = Server::start();
    let readers = builder([server.url()]).ttl(ms(60_000)).build().await.expect("connected");
    let reader = readers.rw_lock("k").read().await.expect("free");

    flush(&server);
    eventually(SOON, "the reader has joined again", || server.exists("locks:k")).await;
    let writers =
        Redlock::builder().node(server.url()).prefix(PREFIX).build().await.expect("connected");
    // It meets the reader during its restart delay.
    writers.inspect("k").await.expect("a reply");
    let mut writer = writers.rw_lock("k").write().into_future();
    // Longer than the writer's restart delay, and than the reader joins for.
    let early = tokio::time::timeout(ms(13_000), &mut writer).await;
    assert!(early.is_err(), "the writer did not wait: {early:?}");

    drop(reader);
    drop(soon(writer).await.expect("long before the reader's TTL ends"));
}

#[tokio::test]
async fn a_tombstone_overwrites_nothing_and_waits_for_the_key() {
    let server = Server::start();
    let guard = watchful_holder([server.url()]).await.acquire("k").await.expect("free");

    let script = "redis.call('FLUSHALL') redis.call('SET', 'locks:k', 'another-librarys-token')";
    server.command(&["EVAL", script, "0"]);
    soon(guard.lost()).await;
    tokio::time::sleep(ms(300)).await;
    assert_eq!(server.get("locks:k").as_deref(), Some("another-librarys-token"));

    server.command(&["DEL", "locks:k"]);
    eventually(SOON, "the tombstone", || has_tombstone(&server)).await;
}

#[tokio::test]
async fn a_tombstone_on_a_full_cache_outlasts_its_own_eviction() {
    let server = cache();
    let guard = watchful_holder([server.url()]).await.acquire("k").await.expect("free");
    let rival = client([server.url()]).await;

    // As if an `allkeys` policy had evicted both.
    server.command(&["DEL", "locks:redquorum:ledger"]);
    evict(&server);
    soon(guard.lost()).await;
    eventually(SOON, "the tombstone", || has_tombstone(&server)).await;
    assert_serves(&rival).await;
    evict(&server);
    assert_held(rival.try_acquire("k").await);

    drop(guard);
    drop(rival.acquire("k").await.expect("long before the entry expires"));
}

#[tokio::test]
async fn a_user_without_scripts_clears_its_tombstone_too() {
    let Some(program) = server_where(Version::locks_without_scripts) else {
        return harness::skip("needs Redis 8.12 or Valkey 8.1");
    };
    let server = Server::builder().binary(program).start();
    server.command(&["ACL", "SETUSER", "app", "on", ">secret", "~*", "&*", "+@all", "-@scripting"]);
    let holder = watchful_holder([server.url_with(Some("app"), Some("secret"), 0)]).await;
    let guard = holder.acquire("k").await.expect("free");

    flush(&server);
    eventually(SOON, "the tombstone", || has_tombstone(&server)).await;
    drop(guard);
    eventually(SOON, "it is cleared", || !server.exists("locks:k")).await;
}

#[tokio::test]
async fn a_deleted_key_and_a_flush_in_a_test_free_the_lock_at_once() {
    for (options, command) in [("", &["DEL", "locks:k"][..]), ("?mode=test", &["FLUSHALL"])] {
        let server = Server::start();
        let url = format!("{}{options}", server.url());
        let mut guard = watchful_holder([&url]).await.acquire("k").await.expect("free");

        server.command(command);
        guard.extend(LONG).await.expect_err("lost");
        tokio::time::sleep(ms(300)).await;
        drop(client([&url]).await.try_acquire("k").await.expect("free"));
    }
}
