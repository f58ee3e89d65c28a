//! What a new client's first lock and first hand-over cost, in round trips and bytes.

use clients::{SOON, builder, client, ms};
use futures::future::{try_join, try_join_all};
use harness::{Mode, Proxy, Server, ServerSet, eventually};
use redquorum::{Health, LockGuard, ReadGuard, Redlock};

/// Long enough that a busy machine does not split one round trip in two.
fn distant(server: &Server) -> Proxy {
    let proxy = Proxy::start(server);
    proxy.replies(Mode::Delay(ms(500)));
    proxy
}

/// A client like the CLI's, whose connections end with the caller's runtime.
async fn start(url: String) -> Redlock {
    builder([url]).on_current_runtime().build().await.expect("connected")
}

/// On a node that was used before: `HELLO`, the handshake and the `SET`.
#[tokio::test]
async fn the_first_lock_takes_three_round_trips_and_8_kb() {
    let server = Server::start();
    client([server.url()]).await;
    let proxy = distant(&server);

    let guard = start(proxy.url()).await.try_acquire("k").await.expect("free");

    let (round_trips, bytes) = (proxy.round_trips(), proxy.traffic().requests.received);
    assert!(round_trips == 3 && bytes <= 8_000, "{round_trips} round trips, {bytes} bytes");
    guard.release().await.expect("released");
}

/// The two near nodes are a quorum, but one of them has just restarted.
#[tokio::test]
async fn a_new_client_waits_for_a_distant_node_whose_vote_it_needs() {
    let cluster = ServerSet::start(3);
    cluster[0].restart();
    let proxy = Proxy::start(&cluster[2]);
    proxy.replies(Mode::Delay(ms(200)));

    let redlock = builder([cluster[0].url(), cluster[1].url(), proxy.url()])
        .connect_timeout(SOON)
        .build()
        .await;

    let _guard = redlock.expect("connected").try_acquire("k").await.expect("two nodes vote");
}

/// Without scripts the client must know what replaces them before it sets a lock.
#[tokio::test]
async fn the_handshake_without_scripts_takes_three_round_trips() {
    let Some(program) = harness::server_where(|version| !version.has_faulty_set_ifeq()) else {
        return harness::skip("needs a server that starts a client without scripts");
    };
    let server = Server::builder().binary(program).start();
    server.command(&["ACL", "SETUSER", "default", "-@scripting"]);
    start(server.url()).await;
    let proxy = distant(&server);

    start(proxy.url()).await;

    assert_eq!(proxy.round_trips(), 3);
}

/// The checks that share a round trip with the first request still take effect.
#[tokio::test]
async fn checks_pipelined_with_the_first_request_take_effect() {
    let server = Server::start();
    let holder = client([server.url()]).await;
    let guard = holder.try_acquire("k").await.expect("free");
    let counts = server.commandstats("hincrby");

    let refused = start(server.url()).await.try_acquire("k").await.expect_err("held");

    assert!(server.commandstats("hincrby") > counts);
    if server.version().at_least((7, 0), (0, 0)) {
        let owner = server.get("locks:k").expect("an owner");
        assert!(format!("{refused:?}").contains(&owner[..8]), "{refused:?}");
    }
    guard.release().await.expect("released");
}

/// A process that exits cannot resend its release as text, so the handshake must notice the loss of
/// the scripts.
#[test]
fn a_release_at_exit_works_after_a_script_flush() {
    let cluster = ServerSet::start(1);
    for flushes in [false, true, false, true] {
        if flushes {
            cluster.command(&["SCRIPT", "FLUSH"]);
        }
        let runtime = || {
            tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime")
        };

        runtime().block_on(async {
            let redlock = start(cluster[0].url()).await;
            let lock = redlock.try_acquire("k").await.expect("free");
            let permit = redlock.semaphore("s", 2).acquire().await.expect("free");
            let reader = redlock.rw_lock("r").read().await.expect("free");
            let writer = redlock.rw_lock("w").write().await.expect("free");
            drop((lock, permit, reader, writer));
        });

        runtime()
            .block_on(eventually(SOON, "no key is left", || clients::keys_left(&cluster) == 0));
    }
}

/// One lock is released alone, and forty in a batch whose script the connection has used before.
#[test]
fn a_release_at_exit_works_if_scripts_were_flushed_while_the_lock_was_held() {
    let cluster = ServerSet::start(1);
    let runtime =
        || tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    for count in [1, 40] {
        runtime().block_on(async {
            let redlock = start(cluster[0].url()).await;
            let acquire =
                || try_join_all((0..count).map(|key| redlock.try_acquire(format!("k{key}"))));
            let guards = acquire().await.expect("free");
            try_join_all(guards.into_iter().map(LockGuard::release)).await.expect("released");
            let _guards = acquire().await.expect("free");
            cluster.command(&["SCRIPT", "FLUSH"]);
        });

        runtime()
            .block_on(eventually(SOON, "no key is left", || clients::keys_left(&cluster) == 0));
    }
}

/// A server drops a closed connection when it fails to write a reply, with all that it has not read
/// yet.
#[test]
fn many_permits_and_read_locks_are_released_at_exit_after_a_script_flush() {
    let cluster = ServerSet::start(1);
    let runtime =
        || tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime().block_on(async {
        let redlock = start(cluster[0].url()).await;
        let permits =
            (0..100).map(|key| redlock.semaphore(format!("s{key}"), 2).acquire().into_future());
        let readers = (0..100).map(|key| redlock.rw_lock(format!("r{key}")).read().into_future());
        let _guards = try_join(try_join_all(permits), try_join_all(readers)).await.expect("free");
        cluster.command(&["SCRIPT", "FLUSH"]);
    });

    runtime().block_on(eventually(SOON, "no key is left", || clients::keys_left(&cluster) == 0));
}

#[test]
fn a_frozen_server_delays_the_exit_only_briefly() {
    let server = Server::start();
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(async {
        let redlock = client([server.url()]).await;
        let _guards =
            try_join(redlock.try_acquire("a"), redlock.try_acquire("b")).await.expect("free");
        server.freeze();
    });
    let started = std::time::Instant::now();

    harness::ends("the runtime", || drop(runtime));

    assert!(started.elapsed() >= ms(400), "{:?}", started.elapsed());
}

/// Otherwise the texts would fill the socket, and an exit would cut them short.
#[tokio::test]
async fn a_lost_script_is_sent_once_for_the_calls_that_are_in_flight() {
    let server = Server::start();
    let redlock = start(server.url()).await;
    let readers = (0..40).map(|key| redlock.rw_lock(format!("r{key}")).read().into_future());
    let guards = try_join_all(readers).await.expect("free");
    server.command(&["SCRIPT", "FLUSH"]);
    let texts = server.commandstats("eval");

    try_join_all(guards.into_iter().map(ReadGuard::release)).await.expect("released");

    assert_eq!(server.commandstats("eval") - texts, 1);
}

#[tokio::test]
async fn a_client_that_is_dropped_while_it_reconnects_still_releases() {
    let server = Server::start();
    let proxy = Proxy::start(&server);
    let redlock = clients::connected(builder([proxy.url()]).on_current_runtime()).await;
    let guard = redlock.try_acquire("k").await.expect("free");
    proxy.reset();
    // This thread runs the client's tasks, so they can reconnect only in steps between the checks.
    let reset = std::time::Instant::now();
    while redlock.nodes()[0].health == Health::Up {
        assert!(reset.elapsed() < SOON, "the client has not noticed the reset");
        tokio::task::yield_now().await;
    }

    drop((guard, redlock));

    eventually(SOON, "the key is deleted", || !server.exists("locks:k")).await;
}

/// A holder that never waited wakes the first waiter without waiting for any reply.
#[tokio::test]
async fn the_first_hand_over_wakes_the_waiter_without_an_extra_round_trip() {
    let server = Server::start();
    let proxy = Proxy::start(&server);
    let holder = client([proxy.url()]).await;
    let waiter = client([server.url()]).await;
    let guard = holder.try_acquire("k").await.expect("free");
    let wake_ups = server.commandstats("publish");
    let release = async {
        clients::until_waiting(&waiter, "k", 1).await;
        proxy.replies(Mode::Hold);
        drop(guard);
    };

    let (next, ()) = tokio::join!(waiter.lock("k").wait(SOON).into_future(), release);

    next.expect("handed over").release().await.expect("released");
    assert_eq!(server.commandstats("publish"), wake_ups + 1);
}
