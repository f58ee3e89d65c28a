//! Releases, extensions and fencing counters that are ready together share a script, and each keeps
//! its own outcome.
//!
//! The clients run on the test's thread, so that which calls are ready together does not depend on
//! scheduling.

use clients::{SOON, builder, connected, keys_left, ms, scripts};
use futures::future::{join_all, try_join_all};
use harness::{Mode, PREFIX, Server, ServerSet, eventually};
use redquorum::{ExtendError, LockGuard, Redlock, ReleaseError};

const LOCKS: usize = 20;

async fn connect(url: String) -> Redlock {
    connected(builder([url]).reply_timeout(2 * SOON).on_current_runtime()).await
}

async fn lock_many(redlock: &Redlock, fenced: bool) -> Vec<LockGuard> {
    let requests = (0..LOCKS).map(|key| redlock.lock(format!("k{key}")).without_waiting());
    try_join_all(requests.map(|it| if fenced { it.fenced() } else { it }.into_future()))
        .await
        .expect("granted")
}

async fn release_all(guards: Vec<LockGuard>) -> Vec<Result<(), ReleaseError>> {
    join_all(guards.into_iter().map(LockGuard::release)).await
}

async fn extend_all(guards: &mut [LockGuard]) -> Vec<Result<(), ExtendError>> {
    join_all(guards.iter_mut().map(|guard| guard.extend(ms(10_000)))).await
}

#[tokio::test]
async fn each_extension_in_a_batch_has_its_own_outcome() {
    let server = Server::start();
    let redlock = connect(server.url()).await;
    let mut guards = lock_many(&redlock, true).await;
    server.command(&["DEL", "locks:k0", "locks:{locks:k2}:redquorum:fence"]);
    server.command(&["SET", "locks:k1", "another's"]);
    server.command(&["LPUSH", "locks:{locks:k2}:redquorum:fence", "no counter"]);
    let before = scripts(&server);

    let results = extend_all(&mut guards).await;

    assert!(
        results[..2].iter().all(|it| matches!(it, Err(ExtendError::Lost { .. }))),
        "{results:?}"
    );
    let Err(ExtendError::Unconfirmed { report, .. }) = &results[2] else { panic!("{results:?}") };
    assert!(report.to_string().contains("WRONGTYPE"), "{report}");
    assert!(results[3..].iter().all(Result::is_ok), "{results:?}");
    let sent = scripts(&server) - before;
    assert!(
        (2..=4).contains(&sent),
        "{sent} scripts for one batch, k2 alone, and the releases of k0 and k1"
    );
}

/// The script for locks without a token skips `PTTL` where it can, and still shortens no TTL.
#[tokio::test]
async fn each_plain_extension_has_its_own_outcome() {
    let server = Server::start();
    let redlock = connect(server.url()).await;
    let mut guards = lock_many(&redlock, false).await;
    server.command(&["DEL", "locks:k0", "locks:k2"]);
    server.command(&["SET", "locks:k1", "another's", "PX", "7000"]);
    server.command(&["LPUSH", "locks:k2", "no lock"]);
    server.command(&["PEXPIRE", "locks:k3", "900000"]);
    server.command(&["PERSIST", "locks:k4"]);
    (5..LOCKS).for_each(|key| _ = server.command(&["PEXPIRE", &format!("locks:k{key}"), "7000"]));
    let ttl_reads = server.commandstats("pttl");

    let results = extend_all(&mut guards).await;

    assert!(
        results[..3].iter().all(|it| matches!(it, Err(ExtendError::Lost { .. }))),
        "{results:?}"
    );
    assert!(results[3..].iter().all(Result::is_ok), "{results:?}");
    if server.version().at_least((7, 0), (0, 0)) {
        assert_eq!(server.commandstats("pttl") - ttl_reads, 2, "only for k3 and k4");
    }
    let left = |key: usize| server.pttl(format!("locks:k{key}"));
    assert!(
        left(1) <= Some(ms(7_000))
            && left(2) == Some(std::time::Duration::MAX)
            && left(3) > Some(ms(800_000))
    );
    assert!((4..LOCKS).all(|key| (Some(ms(7_001))..=Some(clients::TTL)).contains(&left(key))));
}

/// The counter has its TTL even if the client never reads the reply.
#[tokio::test]
async fn a_new_fencing_counter_gets_a_ttl_even_if_the_reply_is_never_read() {
    let cluster = ServerSet::start(1);
    if !cluster[0].version().at_least((7, 0), (0, 0)) {
        return harness::skip_version("needs PEXPIRE NX");
    }
    let proxies = cluster.proxies();
    let redlock = connect(proxies[0].url()).await;
    let expires = |ttl| ttl < std::time::Duration::MAX;
    proxies[0].replies(Mode::Hold);

    tokio::select! {
        result = redlock.lock("k").fenced().into_future() => panic!("{result:?}"),
        () = eventually(SOON, "a TTL", || cluster[0].pttl("locks:{locks:k}:redquorum:fence").is_some_and(expires)) => {}
    }
}

#[tokio::test]
async fn each_release_in_a_batch_has_its_own_outcome() {
    let server = Server::start();
    let redlock = connect(server.url()).await;
    let guards = lock_many(&redlock, false).await;
    server.command(&["DEL", "locks:k0", "locks:k2"]);
    server.command(&["SET", "locks:k1", "another's"]);
    server.command(&["LPUSH", "locks:k2", "no lock"]);
    // As while a client waits for k3.
    server.command(&["HSET", "locks:{locks:k3}:redquorum:lives", "client", "w0"]);
    let before = scripts(&server);

    let results = release_all(guards).await;

    assert!(
        matches!(
            results[..3],
            [Err(ReleaseError::Expired { .. }), Err(ReleaseError::TakenOver { .. }), Err(_)]
        ),
        "{results:?}"
    );
    assert!(results[3..].iter().all(Result::is_ok), "{results:?}");
    eventually(SOON, "one batch and one hand-over", || scripts(&server) == before + 2).await;
    assert_eq!(clients::lock_keys(&server), ["locks:k1", "locks:k2"]);
}

/// A set is not sent ahead of the batched release of its key.
#[tokio::test]
async fn commands_for_a_key_keep_their_order() {
    let server = Server::start();
    let redlock = connect(server.url()).await;
    for fenced in [false, false, true, true, false] {
        drop(lock_many(&redlock, fenced).await);
    }
    assert!(server.commandstats("mget") > 4, "the releases were batched");
}

#[tokio::test]
async fn each_fencing_counter_in_a_batch_has_its_own_outcome() {
    let (server, counter) =
        (Server::start(), |key: usize| format!("locks:{{locks:k{key}}}:redquorum:fence"));
    let redlock = connect(server.url()).await;
    let token = |guard: &LockGuard| guard.fencing_token().expect("a token").as_u64();
    let before = scripts(&server);
    let guards = lock_many(&redlock, true).await;
    assert_eq!(scripts(&server), before + 1);
    assert!(
        (0..LOCKS)
            .all(|key| server.pttl(counter(key)).is_some_and(|ttl| ttl.as_secs() / 86_400 == 7))
    );
    let mut last: Vec<_> = guards.iter().map(token).collect();
    release_all(guards).await;
    last[..2].iter_mut().for_each(|number| *number += 600_000_000);
    server.set_fencing_counter(counter(0), last[0]);
    server.command(&["SET", &counter(1), &format!("{} {}", last[1], "A".repeat(32))]);
    server.command(&["PEXPIRE", &counter(2), "60000"]);
    server.command(&["DEL", &counter(3)]);
    server.command(&["EXPIRE", &counter(4), "900000"]);

    for (key, guard) in lock_many(&redlock, true).await.iter().enumerate() {
        assert!(token(guard) > last[key], "k{key}");
        assert_eq!(server.fencing_counter(counter(key)), Some(token(guard)));
        let days = server.pttl(counter(key)).expect("a counter").as_secs() / 86_400;
        assert_eq!(days, if key == 4 { 10 } else { 7 }, "k{key}");
    }
}

/// Without the scripts or `MGET`, from the start or from some moment on, single commands serve.
#[tokio::test]
async fn a_refused_batch_falls_back_to_single_commands() {
    for fault in [&["SCRIPT", "FLUSH"][..], &["ACL", "SETUSER", "default", "-mget"]] {
        let cluster = ServerSet::start(1);
        let earlier = connect(cluster[0].url()).await;
        let guards = lock_many(&earlier, true).await;
        release_all(guards).await;
        cluster[0].command(fault);

        let later = connect(cluster[0].url()).await;
        for (redlock, fenced) in
            [(&earlier, fault[0] == "SCRIPT"), (&earlier, true), (&earlier, false), (&later, true)]
        {
            let mut guards = lock_many(redlock, fenced).await;
            assert!(extend_all(&mut guards).await.iter().all(Result::is_ok), "{fault:?}");
            let results = release_all(guards).await;
            assert!(
                results.iter().all(Result::is_ok) && keys_left(&cluster) == 0,
                "{fault:?}: {results:?}"
            );
        }
    }
}

#[tokio::test]
async fn a_lost_batch_is_cleaned_up() {
    let cluster = ServerSet::start(1);
    let proxies = cluster.proxies();
    let redlock = connect(proxies[0].url()).await;
    let guards = lock_many(&redlock, false).await;
    proxies[0].requests(Mode::Drop);
    drop(guards);
    tokio::time::sleep(ms(50)).await;
    assert_eq!(keys_left(&cluster), LOCKS);

    proxies[0].reset();
    proxies[0].pass();

    eventually(SOON, "no key stays", || keys_left(&cluster) == 0).await;
}

/// This runtime would run the node's task after each single caller.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn releases_of_separate_tasks_share_a_script() {
    let server = Server::start();
    let redlock = connect(server.url()).await;
    let guards = lock_many(&redlock, false).await;
    let before = scripts(&server);

    let releases =
        async { try_join_all(guards.into_iter().map(|guard| tokio::spawn(guard.release()))).await };
    let results = tokio::spawn(releases).await.expect("no panic").expect("no panic");

    assert!(results.iter().all(Result::is_ok), "{results:?}");
    let sent = scripts(&server) - before;
    assert!((1..=LOCKS as u64 / 2).contains(&sent), "{sent} scripts");
}

/// A slower machine only makes the batches larger.
#[tokio::test]
async fn renewals_of_many_locks_share_scripts() {
    let server = Server::start();
    let redlock = connected(Redlock::builder().node(server.url()).prefix(PREFIX)).await;
    let _guards =
        try_join_all((0..500).map(|key| redlock.acquire(format!("k{key}")))).await.expect("free");
    let before = scripts(&server);

    eventually(2 * SOON, "each lock is renewed twice", || server.commandstats("pexpire") >= 1_000)
        .await;

    let (sent, extensions) = (scripts(&server) - before, server.commandstats("pexpire"));
    assert!(sent <= extensions / 10, "{sent} scripts for {extensions} extensions");
}
