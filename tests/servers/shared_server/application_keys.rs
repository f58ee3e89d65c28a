//! No request changes a key that is not a lock's, even with an empty prefix.

use clients::{SOON, TTL, builder, connected, ms};
use futures::future::{join_all, join3};
use harness::{ApplicationData, Server, ServerSet, server_binary, server_where};
use redquorum::{LockGuard, Redlock};

/// Runs the test with scripts, with the native commands of the newest servers, and with those
/// commands alone.
async fn on_each_kind_of_server(test: impl AsyncFn(&ServerSet, Redlock)) {
    let newest = [((8, 4), (u32::MAX, 0)), ((u32::MAX, 0), (9, 0))]
        .map(|(redis, valkey)| server_where(|version| version.at_least(redis, valkey)));
    let mut kinds = vec![(server_binary(), "+@all")];
    kinds.extend(newest.into_iter().flatten().map(|program| (program, "+@all")));
    let without_scripts = server_where(harness::Version::locks_without_scripts);
    kinds.extend(without_scripts.map(|program| (program, "-@scripting")));
    for (program, rule) in kinds {
        let servers = ServerSet::start_with(3, |_| Server::builder().binary(&program));
        servers.command(&["ACL", "SETUSER", "default", rule]);
        servers.iter().for_each(|server| server.set_old_marker(""));
        test(&servers, connected(builder(servers.urls()).prefix("").wait(ms(300))).await).await;
    }
}

/// Makes every kind of request for the name, and releases whatever it gets.
async fn use_name(redlock: &Redlock, name: &str) {
    let exclusive = join3(
        redlock.lock(name).metadata("test").hold_at_least(ms(10)).into_future(),
        redlock.lock(name).fenced().into_future(),
        redlock.lock_all([name, &format!("free:{name}")]).into_future(),
    );
    let shared = join3(
        redlock.rw_lock(name).read().into_future(),
        redlock.rw_lock(name).write().into_future(),
        redlock.semaphore(name, 1).acquire().into_future(),
    );
    let job = redlock.lock(name).once_per("today", TTL).attempts(1).begin();
    drop(join3(exclusive, shared, job).await);
    drop(redlock.inspect_permits(name).await);
    drop(redlock.history(name).await);
    drop(redlock.revoke(name, &"F".repeat(32)).await);
}

/// On all nodes the key refuses each request. On one, the request succeeds, and heals and releases
/// around it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_for_an_applications_key_leave_it_unchanged() {
    harness::no_late_replies("hundreds of round trips in a row");
    for nodes in [3, 1] {
        on_each_kind_of_server(async |servers, redlock| {
            let data = ApplicationData::fill(&servers[..nodes]);

            for name in data.names() {
                let acquired = redlock.try_acquire(name).await;
                assert_eq!(acquired.is_ok(), nodes == 1, "{name}: {acquired:?}");
                if let Ok(mut guard) = acquired {
                    guard.extend(TTL).await.expect("two nodes have it");
                    guard.release().await.expect("released");
                }
            }
            join_all(data.names().iter().map(|name| use_name(&redlock, name))).await;
            drop(redlock.list("*").await);
            redlock.close(ms(1_000)).await;

            data.assert_unchanged();
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_holder_leaves_its_key_alone_once_the_application_has_overwritten_it() {
    on_each_kind_of_server(async |servers, redlock| {
        let names = ApplicationData::fill(&[]).names().to_vec();
        let keys = names.iter().flat_map(|name| [name.clone(), format!("{name}:slot:0")]);
        let mut guards: Vec<_> =
            join_all(keys.map(|key| redlock.lock(key).wait(SOON).into_future()))
                .await
                .into_iter()
                .map(|guard| guard.expect("free"))
                .collect();
        for guard in &guards {
            servers.key_on_all(&guard.key().to_string(), SOON).await;
            servers.command(&["DEL", &guard.key().to_string()]);
        }
        let data = ApplicationData::fill(servers);

        let extensions =
            join_all(guards.iter_mut().step_by(3).map(|guard| guard.extend(TTL))).await;
        let releases = join_all(guards.into_iter().map(LockGuard::release)).await;
        redlock.close(ms(1_000)).await;

        assert!(extensions.iter().all(Result::is_err) && releases.iter().all(Result::is_err));
        data.assert_unchanged();
    })
    .await;
}

/// The request waits, because Redis 6.2 does not name the value when it refuses an attempt.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refusal_by_an_applications_key_has_a_hint() {
    let servers = ServerSet::start(3);
    servers.command(&["SET", "locks:text", "<html>"]);
    servers.command(&["HSET", "locks:hash", "field", "value"]);
    let redlock = connected(builder(servers.urls())).await;

    for name in ["text", "hash"] {
        let error = redlock.lock(name).wait(ms(1_000)).await.expect_err("taken");
        assert!(format!("{error:#}").contains("if the key holds data"), "{error:#}");
        // The refusals of Redis 6.2 name no value.
        if servers[0].version().at_least((7, 0), (0, 0)) {
            assert!(!error.is_contention(), "{error:#}");
        }
    }
}
