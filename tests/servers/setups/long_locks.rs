//! Another client's lock that outlasts this client's restart delay.

use clients::until_waiting;
use harness::Server;

use super::*;

#[tokio::test]
async fn the_delay_covers_a_longer_lock_that_the_client_has_met() {
    let server = Server::start();
    let holder = builder([server.url()]).ttl(4 * TTL).build().await.expect("connected");
    let guard = holder.acquire("k").await.expect("free");
    let rival = client([server.url()]).await;
    let waiting = tokio::spawn(rival.lock("k").into_future());
    until_waiting(&holder, "k", 1).await;
    // This reply follows the waiter's.
    let _ = rival.inspect("other").await;

    // A holder that is cut off relies on its validity.
    let valid_until = tokio::time::Instant::now() + guard.remaining();
    server.wipe();
    assert_serves(&rival).await;
    assert!(!waiting.is_finished(), "other locks wait only for the usual delay");

    let _second = waiting.await.expect("no panic").expect("the lock ends");
    assert!(tokio::time::Instant::now() >= valid_until, "two holders");
}
