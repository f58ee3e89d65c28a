//! Sets that are ready together share an `MSETEX`, which sets all its keys or none. Rules 2 to 5
//! hold for each key.
//!
//! The clients run on the test's thread, so that which calls are ready together does not depend on
//! scheduling. Their limit of attempts in flight is fixed, since it would shrink on a busy machine.

use clients::{SOON, builder, connected, lock_keys, ms};
use futures::future::join_all;
use harness::{Mode, Proxy, Server, Version, eventually, server_where, skip};
use redquorum::protocol::nodes::set_batching::FREE_SETS_BEFORE_BATCHING;
use redquorum::{AcquireError, LockGuard, Redlock};

const LOCKS: usize = 20;

/// A Redis and a Valkey with the command, as far as they are installed.
fn servers(arguments: &[&str]) -> Vec<Server> {
    let has_command =
        |is_valkey| move |it: Version| it.is_valkey == is_valkey && it.at_least((8, 4), (9, 1));
    let programs =
        [false, true].into_iter().filter_map(|is_valkey| server_where(has_command(is_valkey)));
    let servers: Vec<_> = programs
        .map(|program| Server::builder().binary(program).args(arguments.iter().copied()).start())
        .collect();
    if servers.is_empty() {
        skip("needs Redis 8.4 or Valkey 9.1");
    }
    servers
}

/// A client that has found enough free keys to batch its sets.
async fn busy_client(url: String) -> Redlock {
    let redlock = connected(
        builder([url])
            .reply_timeout(SOON)
            .max_in_flight(FREE_SETS_BEFORE_BATCHING)
            .on_current_runtime(),
    )
    .await;
    lock_free_keys(&redlock).await;
    redlock
}

async fn lock_free_keys(redlock: &Redlock) {
    let keys = (0..FREE_SETS_BEFORE_BATCHING).map(|key| redlock.try_acquire(format!("free{key}")));
    let guards = join_all(keys).await.into_iter().map(|guard| guard.expect("free"));
    assert!(join_all(guards.map(LockGuard::release)).await.iter().all(Result::is_ok));
}

async fn try_many(redlock: &Redlock) -> Vec<Result<LockGuard, AcquireError>> {
    join_all((0..LOCKS).map(|key| redlock.try_acquire(format!("k{key}")))).await
}

/// How many commands for one key, and for several, the server executes for [`try_many`].
async fn sets_for_many(server: &Server, redlock: &Redlock) -> [u64; 2] {
    let before = server.commandstats_of(["set", "msetex"]);
    let guards = try_many(redlock).await;
    let after = server.commandstats_of(["set", "msetex"]);
    for guard in guards {
        guard.expect("free").release().await.expect("released");
    }
    [after[0] - before[0], after[1] - before[1]]
}

#[tokio::test]
async fn batched_sets_use_one_command_and_keep_their_own_owners_and_ttls() {
    for server in servers(&[]) {
        let redlock = connected(
            builder([server.url()])
                .reply_timeout(SOON)
                .max_in_flight(FREE_SETS_BEFORE_BATCHING)
                .on_current_runtime(),
        )
        .await;
        assert_eq!(
            sets_for_many(&server, &redlock).await,
            [LOCKS as u64, 0],
            "a new client does not batch"
        );
        lock_free_keys(&redlock).await;
        assert_eq!(sets_for_many(&server, &redlock).await, [0, 1]);

        let ttl = |key: usize| ms(if key.is_multiple_of(3) { 50_000 } else { 20_000 });
        let requests =
            (0..LOCKS).map(|key| redlock.lock(format!("k{key}")).ttl(ttl(key)).into_future());
        for (key, guard) in join_all(requests).await.into_iter().enumerate() {
            let guard = guard.expect("free");
            let left = server.pttl(format!("locks:k{key}")).expect("a TTL");
            assert!(guard.remaining() <= left && left <= ttl(key), "k{key}: {left:?}");
            guard.release().await.expect("the key has this guard's owner");
        }
    }
}

#[tokio::test]
async fn a_held_key_fails_only_its_own_set_and_pauses_batching() {
    for server in servers(&[]) {
        let redlock = busy_client(server.url()).await;
        server.command(&["SET", "locks:k0", "another's"]);
        server.command(&["LPUSH", "locks:k1", "no lock"]);
        let batches = server.commandstats("msetex");

        let results = try_many(&redlock).await;

        assert_eq!(server.commandstats("msetex"), batches + 1);
        assert!(
            results[..2].iter().all(|it| matches!(it, Err(AcquireError::NotALock { .. }))),
            "{results:?}"
        );
        assert!(results[2..].iter().all(Result::is_ok), "{results:?}");
        assert_eq!(server.get("locks:k0").as_deref(), Some("another's"));
        drop(results);
        server.command(&["DEL", "locks:k0", "locks:k1"]);
        assert_eq!(sets_for_many(&server, &redlock).await, [LOCKS as u64, 0]);
        lock_free_keys(&redlock).await;
        assert_eq!(sets_for_many(&server, &redlock).await, [0, 1]);
    }
}

#[tokio::test]
async fn a_key_that_is_requested_twice_has_one_holder() {
    for server in servers(&[]) {
        let redlock = busy_client(server.url()).await;

        let results =
            join_all((0..2 * LOCKS).map(|key| redlock.try_acquire(format!("k{}", key % LOCKS))))
                .await;

        assert_eq!(results.iter().filter(|result| result.is_ok()).count(), LOCKS);
    }
}

/// Runs [`try_many`] until the server has executed its batch, whose reply the proxy holds. Then
/// drops the requests.
async fn drop_during_batch(
    server: &Server,
    proxy: &Proxy,
    redlock: &Redlock,
    requests_after: Mode,
) {
    let batches = server.commandstats("msetex");
    proxy.replies(Mode::Hold);
    let executed = async {
        eventually(SOON, "the batch arrives", || server.commandstats("msetex") > batches).await;
        proxy.requests(requests_after);
    };
    tokio::select! {
        results = try_many(redlock) => panic!("{results:?}"),
        () = executed => {}
    }
}

/// Rule 2: these releases overtake the refusal of the batch, so a repeated set would leave its key
/// behind.
#[tokio::test]
async fn a_set_is_not_repeated_after_its_release() {
    for server in servers(&[]) {
        let proxy = Proxy::start(&server);
        let redlock = busy_client(proxy.url()).await;
        server.command(&["SET", "locks:k0", "another's"]);
        let sets = clients::sets(&server);

        drop_during_batch(&server, &proxy, &redlock, Mode::Pass).await;
        proxy.pass();

        assert!(redlock.close(SOON).await, "no cleanup is left");
        assert_eq!(
            (lock_keys(&server), clients::sets(&server)),
            (vec!["locks:k0".to_owned()], sets)
        );
    }
}

/// Rules 3 to 5: without a reply, each key of the batch may exist.
#[tokio::test]
async fn each_key_of_an_unanswered_batch_is_cleaned_up() {
    for server in servers(&[]) {
        let proxy = Proxy::start(&server);
        let redlock = busy_client(proxy.url()).await;

        drop_during_batch(&server, &proxy, &redlock, Mode::Drop).await;
        tokio::time::sleep(ms(50)).await;
        assert_eq!(lock_keys(&server).len(), LOCKS);
        proxy.reset();
        proxy.pass();

        eventually(SOON, "no key stays until its TTL", || lock_keys(&server).is_empty()).await;
    }
}

/// The permission is missing from the start, or withdrawn later. Only the earlier connection is
/// refused, and only once.
#[tokio::test]
async fn without_the_permission_sets_are_sent_alone() {
    for server in servers(&[]) {
        let earlier = busy_client(server.url()).await;
        server.command(&["ACL", "SETUSER", "default", "-msetex"]);

        for redlock in [&earlier, &earlier, &busy_client(server.url()).await] {
            assert_eq!(sets_for_many(&server, redlock).await, [LOCKS as u64, 0]);
            lock_free_keys(redlock).await;
        }

        assert_eq!(server.info("stats", "acl_access_denied_cmd").as_deref(), Some("1"));
    }
}

#[tokio::test]
async fn a_forbidden_key_fails_only_its_own_set() {
    for server in servers(&[]) {
        let redlock = busy_client(server.url()).await;
        server.command(&[
            "ACL",
            "SETUSER",
            "default",
            "resetkeys",
            "~locks:k[^0]*",
            "~*redquorum*",
        ]);

        let results = try_many(&redlock).await;

        assert!(format!("{:?}", results[0]).contains("NOPERM"), "{:?}", results[0]);
        assert!(results[1..].iter().all(Result::is_ok), "{results:?}");
    }
}

#[tokio::test]
async fn a_server_in_cluster_mode_gets_no_batch() {
    for server in servers(&["--cluster-enabled", "yes"]) {
        server.command(&["CLUSTER", "ADDSLOTSRANGE", "0", "16383"]);
        let state = || format!("{:?}", server.command(&["CLUSTER", "INFO"]));
        eventually(SOON, "the cluster is up", || state().contains("cluster_state:ok")).await;
        let redlock = busy_client(server.url()).await;

        assert_eq!(sets_for_many(&server, &redlock).await, [LOCKS as u64, 0]);
        assert_eq!(server.commandstats("msetex"), 0);
    }
}
