//! A full cache evicts a held lock, and its entry in the ledger brings it back.

use clients::{SOON, ms, scripts, until_waiting};
use futures::future::{select_all, try_join_all};
use harness::eventually;
use redquorum::{Lost, ReleaseError, RevokeError};

use super::every_kind::{hold_every_kind, rivals_of_every_kind};
use super::*;

#[tokio::test]
async fn a_lock_of_any_kind_outlasts_its_evictions_beside_a_waiting_rival() {
    const HOLDERS_TTL: Duration = Duration::from_secs(6);
    let server = cache();
    evict(&server);
    let builder = builder([server.url()]).ttl(HOLDERS_TTL);
    let holder = builder.clone().build().await.expect("connected");
    let rival = builder.build().await.expect("connected");
    let guards = hold_every_kind(&holder).await;
    let mut rivals = rivals_of_every_kind(&rival);

    let evicting = async {
        for _ in 0..2 * HOLDERS_TTL.as_millis() / 500 {
            evict(&server);
            tokio::time::sleep(ms(500)).await;
        }
        evict(&server);
    };
    tokio::select! {
        (_, index, _) = select_all(&mut rivals) => panic!("rival {index} did not wait"),
        () = evicting => {}
    }

    for guard in guards {
        assert!(guard.locks().iter().all(LockGuard::is_valid), "{:?}", guard.locks());
        guard.release().await.expect("held until its release");
    }
    soon(try_join_all(rivals)).await.expect("released");
}

#[tokio::test]
async fn an_evicted_lock_can_be_extended_transferred_and_released() {
    let (server, _, rival) = full_cache().await;
    let holder = long_holder(server.url()).await;
    let mut guard = holder.acquire("k").await.expect("free");
    let value = server.get("locks:k");

    evict(&server);
    server.command(&["SCRIPT", "FLUSH"]);
    guard.extend(2 * LONG).await.expect("restored");
    assert_eq!(server.get("locks:k"), value);
    assert!(server.pttl("locks:k") > Some(LONG));

    let parts = guard.into_parts().await.expect("held");
    evict(&server);
    let guard = holder.resume(parts).await.expect("restored");

    // The release is sent twice, and only the first finds the entry.
    server.command(&["SCRIPT", "FLUSH"]);
    evict(&server);
    guard.release().await.expect("nobody else has had it");
    drop(rival.try_acquire("k").await.expect("released"));
}

#[tokio::test]
async fn an_entry_that_has_expired_confirms_no_release() {
    let (server, holder, _) = full_cache().await;
    let guard = holder.lock("k").without_keep_alive().await.expect("free");
    eventually(SOON, "the lock expires", || !server.exists("locks:k")).await;

    let error = guard.release().await.expect_err("expired");
    assert!(matches!(error, ReleaseError::Expired { .. }), "{error:#}");
}

#[tokio::test]
async fn no_eviction_undoes_a_revocation() {
    let (server, _, rival) = full_cache().await;
    let holder = long_holder(server.url()).await;

    for is_evicted_first in [false, true] {
        let mut guard = holder.acquire("k").await.expect("free");
        let value = server.get("locks:k").expect("held");
        if is_evicted_first {
            evict(&server);
        }
        assert!(rival.revoke("k", &value).await.expect("revoked").free_in > LONG / 2);

        evict(&server);
        assert!(rival.inspect("k").await.expect("a reply").is_revoked());
        assert_held(rival.try_acquire("k").await);
        evict(&server);
        guard.extend(LONG).await.expect_err("revoked");
        assert_eq!(guard.lost().await, Lost::TakenOver);

        assert_held(rival.try_acquire("k").await);
        guard.release().await.expect_err("revoked");
        rival.try_acquire("k").await.expect("released").release().await.expect("released");
    }
}

/// Evicts the key, and reserves it as a waiter's poll does. A real reservation would soon be
/// claimed or expire. Returns its value.
fn evict_and_reserve(server: &Server, key: &str) -> &'static str {
    const WAITER: &str = "0123456789ABCDEF0123456789ABCDEF";
    server.command(&["SET", &harness::prefixed(key), WAITER, "PX", &LONG.as_millis().to_string()]);
    WAITER
}

#[tokio::test]
async fn a_revocation_stops_the_holder_of_an_evicted_key_that_a_waiter_has_reserved() {
    let (server, _, operator) = full_cache().await;
    let mut guard = long_holder(server.url()).await.acquire("k").await.expect("free");
    let value = server.get("locks:k").expect("held");
    let waiter = evict_and_reserve(&server, "k");

    assert_eq!(operator.inspect("k").await.expect("a reply").value(), Some(&*value));
    let error = operator.revoke("k", waiter).await.expect_err("the waiter holds nothing");
    assert!(matches!(error, RevokeError::HolderChanged { .. }), "{error:#}");

    operator.revoke("k", &value).await.expect("revoked");
    assert!(operator.inspect("k").await.expect("a reply").is_revoked());
    guard.extend(LONG).await.expect_err("revoked");
    assert_eq!(guard.lost().await, Lost::TakenOver);
}

#[tokio::test]
async fn a_leader_is_known_while_a_standby_has_reserved_its_evicted_key() {
    let (server, _, observer) = full_cache().await;
    let candidate = long_holder(server.url()).await;
    let leadership = candidate.election("e").campaign("host-a").await.expect("free");
    let election = observer.election("e");
    let leader = election.leader().await.expect("a reply").expect("a leader");
    assert_eq!(leader.term, leadership.term());

    evict_and_reserve(&server, "e");
    assert_eq!(election.leader().await.expect("a reply"), Some(leader));
}

#[tokio::test]
async fn a_release_reports_a_revocation_whose_tombstone_was_evicted() {
    let (server, _, rival) = full_cache().await;
    let guard = long_holder(server.url()).await.acquire("k").await.expect("free");
    rival.revoke("k", &server.get("locks:k").expect("held")).await.expect("revoked");
    evict(&server);

    let error = guard.release().await.expect_err("revoked");
    assert!(matches!(error, ReleaseError::TakenOver { .. }), "{error:#}");
    drop(rival.try_acquire("k").await.expect("released"));
}

#[tokio::test]
async fn a_flush_or_another_librarys_value_still_ends_the_lock() {
    let (server, _, _) = full_cache().await;
    let holder = long_holder(server.url()).await;
    let mut overwritten = holder.acquire("overwritten").await.expect("free");
    let mut flushed = holder.acquire("flushed").await.expect("free");

    server.command(&["SET", "locks:overwritten", "another-librarys-token"]);
    overwritten.extend(LONG).await.expect_err("overwritten");
    assert_eq!(overwritten.lost().await, Lost::TakenOver);
    assert_eq!(server.get("locks:overwritten").as_deref(), Some("another-librarys-token"));

    server.command(&["FLUSHALL"]);
    flushed.extend(LONG).await.expect_err("flushed");
    assert_eq!(flushed.lost().await, Lost::Forgotten);
}

#[tokio::test]
async fn a_waiter_queues_behind_an_evicted_lock_as_behind_any_other() {
    let (server, _, _) = full_cache().await;
    let (holder, rival) = (long_holder(server.url()).await, long_holder(server.url()).await);
    let guard = holder.acquire("k").await.expect("free");
    evict(&server);

    let count_scripts = async {
        eventually(SOON, "the key is back", || server.exists("locks:k")).await;
        until_waiting(&holder, "k", 1).await;
        let (before, began) = (scripts(&server), std::time::Instant::now());
        tokio::time::sleep(2 * TTL).await;
        let count = scripts(&server) - before;

        // One poll a second, and the probes of four clients.
        assert!(count <= 3 * began.elapsed().as_secs(), "{count} scripts");
        guard.release().await.expect("held");
    };
    let (granted, ()) = tokio::join!(rival.acquire("k").into_future(), count_scripts);
    drop(granted.expect("handed over"));
}
