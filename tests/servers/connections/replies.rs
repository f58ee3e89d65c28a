//! Replies that never come, commands that are executed late, and callers that do not wait: no key
//! is left behind.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use clients::{
    SOON, TTL, acquired, all_connected, builder, client, connected, count, held_on_all, is_unknown,
    keys_left, ms, quorum_value, scripts, sets, soon, without_timeouts,
};
use harness::{Mode, Proxy, ServerSet, eventually};
use redquorum::{AcquireError, Health, Redlock, ReleaseError};

/// The stages of a silent node: still trusted, suspect, and disconnected.
const STAGES: [fn(&Health) -> bool; 3] = [|_| true, |health| *health != Health::Up, is_down];

fn is_down(health: &Health) -> bool {
    matches!(health, Health::Down(_))
}

async fn until_health(redlock: &Redlock, node: usize, wanted: fn(&Health) -> bool) {
    eventually(3 * SOON, "the node's health changes", || wanted(&redlock.nodes()[node].health))
        .await;
}

fn urls(proxies: &[Proxy]) -> Vec<String> {
    proxies.iter().map(Proxy::url).collect()
}

/// A set whose reply is lost may have been executed. So a failed round undoes it everywhere.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lost_replies_leave_no_key() {
    let cluster = ServerSet::start(3);
    let proxies = cluster.proxies();
    let redlock = connected(builder(urls(&proxies)).reply_timeout(SOON / 4)).await;
    let before = sets(&cluster[0]);
    proxies[0].replies(Mode::Drop);
    proxies[1].replies(Mode::Drop);

    let result = redlock.try_acquire("k").await;

    let Err(AcquireError::NoQuorum { report, .. }) = result else { panic!("{result:?}") };
    assert_eq!((report.granted(), count(&report, is_unknown)), (1, 2), "{report}");
    assert!(report.to_string().contains("no answer within"), "{report}");
    assert_eq!(sets(&cluster[0]), before + 1, "the set arrived, only its reply did not");
    cluster.no_key("locks:k", SOON).await;
}

/// A release goes to every node that may have the key, also to one that does not reply. It waits
/// only for a quorum.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn release_reaches_the_node_whose_reply_was_lost() {
    let cluster = ServerSet::start(3);
    let proxies = cluster.proxies();
    let redlock = connected(without_timeouts(urls(&proxies))).await;
    proxies[2].replies(Mode::Drop);

    let guard = soon(redlock.try_acquire("k")).await.expect("two nodes grant");
    eventually(SOON, "the silent node has the key", || cluster[2].exists("locks:k")).await;
    soon(guard.release()).await.expect("two nodes confirm");
    cluster.no_key("locks:k", SOON).await;
}

/// While a client believes that it holds the lock, a quorum of the nodes has its value, and no
/// other client believes the same.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn releasing_a_failed_attempt_does_not_delete_the_next_attempts_key() {
    const CLIENTS: usize = 10;
    let rounds: usize = harness::repeats(12, 100);
    let cluster = Arc::new(ServerSet::start(5));
    // For each client, until when its present hold is valid. On a busy machine a hold may outlast
    // that.
    let holders = Arc::new(std::sync::Mutex::new([None; CLIENTS]));
    let held = Arc::new(AtomicU64::new(0));
    let mut tasks = Vec::new();
    for number in 0..CLIENTS {
        let redlock = builder(cluster.urls())
            .ttl(SOON)
            .retry_delay(ms(2), ms(15))
            .build()
            .await
            .expect("nodes");
        let (cluster, holders, held) = (cluster.clone(), holders.clone(), held.clone());
        tasks.push(tokio::spawn(async move {
            for _ in 0..rounds {
                let guard = redlock.lock("k").wait_forever().await.expect("acquired in the end");
                let valid = {
                    let mut holders = holders.lock().expect("no panic");
                    holders[number] = Some(std::time::Instant::now() + guard.remaining());
                    let now = std::time::Instant::now();
                    holders.iter().flatten().filter(|until| **until > now).count()
                };
                assert!(valid <= 1, "two holders at once");
                let first = quorum_value(&cluster, "locks:k");
                tokio::time::sleep(ms(5)).await;
                let second = quorum_value(&cluster, "locks:k");
                // Only values that were read while the lock was valid count.
                if guard.is_valid() {
                    assert!(
                        first.is_some(),
                        "no quorum carries the holder: {:?}",
                        cluster.values("locks:k")
                    );
                    assert_eq!(first, second, "another value in the middle of a hold");
                    held.fetch_add(1, Ordering::Relaxed);
                }
                holders.lock().expect("no panic")[number] = None;
                drop(guard);
            }
        }));
    }

    for task in tasks {
        task.await.expect("no violation");
    }

    let held = held.load(Ordering::Relaxed);
    assert!(held > (CLIENTS * rounds / 2) as u64, "only {held} holds were looked at");
    cluster.no_key("locks:k", SOON).await;
}

/// A grant may arrive long after the quorum was reached and the lock was released. It is undone.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn late_grant_is_released() {
    let cluster = ServerSet::start(5);
    let proxies = cluster.proxies();
    let redlock = connected(without_timeouts(urls(&proxies))).await;
    let before = sets(&cluster[4]);
    proxies[4].requests(Mode::Hold);

    let guard = soon(redlock.try_acquire("k")).await.expect("four nodes grant");
    soon(guard.release()).await.expect("four nodes confirm");

    assert_eq!(sets(&cluster[4]), before, "nothing has arrived at the slow node yet");
    proxies[4].pass();
    eventually(SOON, "the set arrives at the slow node", || sets(&cluster[4]) == before + 1).await;
    cluster.no_key("locks:k", SOON).await;
}

/// An acquire that is dropped at any moment leaves no key.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dropped_acquires_leave_no_key() {
    let cluster = ServerSet::start(3);
    let proxies = cluster.proxies();
    let redlock = client(urls(&proxies)).await;
    let before = sets(&cluster[0]);
    for proxy in &proxies {
        proxy.replies(Mode::Delay(ms(40)));
    }

    let attempts = (0..200_u64).map(|i| {
        let redlock = redlock.clone();
        tokio::spawn(async move {
            let _ = tokio::time::timeout(ms(i * 37 % 100), redlock.acquire(format!("k{i}"))).await;
        })
    });
    for attempt in attempts.collect::<Vec<_>>() {
        attempt.await.expect("no panic");
    }

    assert!(redlock.close(SOON).await, "no outcome is open");
    assert!(sets(&cluster[0]) > before, "no attempt was sent");
    assert_eq!(keys_left(&cluster), 0);
}

/// After a lost reply to a release, the error never says that the lock was expired or taken over.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_reply_to_a_release_is_unconfirmed_at_worst() {
    let cluster = ServerSet::start(3);
    let proxies = cluster.proxies();
    let redlock = connected(builder(urls(&proxies)).reply_timeout(SOON / 4)).await;
    let guard = held_on_all(&redlock, "k").await;
    // A native release can have two replies. Losing only one would reset the connection, and the
    // release would be repeated.
    proxies[..2].iter().for_each(|proxy| proxy.drop_next_replies(u64::MAX));

    let released = guard.release().await;

    let Err(ReleaseError::Unconfirmed { report, .. }) = &released else { panic!("{released:?}") };
    assert_eq!((report.granted(), count(report, is_unknown)), (1, 2), "{report}");
    proxies.iter().for_each(|proxy| proxy.drop_next_replies(0));
    cluster.no_key("locks:k", SOON).await;
    let (guard, _) = acquired(&redlock, "k", SOON).await;
    guard.release().await.expect("released");
}

/// A set that a frozen node executes after the thaw is undone, on the same connection or on the
/// next.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_set_executed_after_a_node_unfreezes_is_released() {
    for stage in STAGES {
        let cluster = ServerSet::start(3);
        let redlock = connected(builder(cluster.urls()).reply_timeout(ms(1_000))).await;
        let before = sets(&cluster[0]);
        cluster[0].freeze();
        cluster[1].freeze();

        let failed = redlock.try_acquire("k").await;
        until_health(&redlock, 0, stage).await;
        cluster[0].thaw();
        cluster[1].thaw();

        assert!(matches!(failed, Err(AcquireError::NoQuorum { .. })), "{failed:?}");
        eventually(SOON, "the set is executed late", || sets(&cluster[0]) > before).await;
        cluster.no_key("locks:k", SOON).await;
        drop(acquired(&redlock, "k", SOON).await);
        cluster.no_key("locks:k", SOON).await;
    }
}

/// A release is not skipped for a node that is known to be silent. It becomes a pending cleanup,
/// and reaches the node once that replies again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pending_release_reaches_a_node_that_recovers() {
    for stage in STAGES {
        let cluster = ServerSet::start(3);
        let redlock = client(cluster.urls()).await;
        let before = sets(&cluster[2]);
        cluster[2].freeze();

        let guard = redlock.try_acquire("k").await.expect("two nodes grant");
        until_health(&redlock, 2, stage).await;
        guard.release().await.expect("two nodes confirm");
        cluster[2].thaw();

        eventually(SOON, "the set is executed late", || sets(&cluster[2]) > before).await;
        cluster.no_key("locks:k", SOON).await;
    }
}

/// A set may still be in flight on an abandoned connection. It is undone when it arrives, although
/// the first undo on the new connection found no key.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_release_that_overtook_its_set_is_repeated() {
    let cluster = ServerSet::start(3);
    let slow = Proxy::start(&cluster[2]);
    let redlock = connected(builder([cluster[0].url(), cluster[1].url(), slow.url()])).await;
    let connections = slow.traffic().accepted;
    slow.hold_open_connections();
    let guard = redlock.try_acquire("k").await.expect("two nodes grant");
    eventually(3 * SOON, "another connection", || slow.traffic().accepted > connections).await;
    all_connected(&redlock).await;
    let before = (sets(&cluster[2]), scripts(&cluster[2]));

    guard.release().await.expect("two nodes confirm");

    eventually(SOON, "the undo arrives", || scripts(&cluster[2]) > before.1).await;
    assert_eq!(sets(&cluster[2]), before.0, "its set has not arrived yet");
    slow.pass();
    eventually(SOON, "the set arrives", || sets(&cluster[2]) > before.0).await;
    cluster.no_key("locks:k", SOON).await;
}

/// A connection breaks before the reply to a set. The next connection carries the undo, and an
/// attempt with a new owner.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reset_connection_leaves_no_key() {
    let cluster = ServerSet::start(3);
    let proxies = cluster.proxies();
    let redlock = connected(builder(urls(&proxies)).reply_timeout(SOON)).await;
    for proxy in &proxies[..2] {
        proxy.replies(Mode::Drop);
    }

    let attempt = tokio::spawn({
        let redlock = redlock.clone();
        async move { redlock.try_acquire("k").await }
    });
    eventually(SOON, "the set has arrived", || {
        cluster[0].exists("locks:k") && cluster[1].exists("locks:k")
    })
    .await;
    let first = cluster[0].get("locks:k");
    for proxy in &proxies[..2] {
        proxy.reset();
        proxy.pass();
    }

    let guard = attempt.await.expect("no panic").expect("granted after the reconnect");
    eventually(SOON, "the first owner is gone", || !cluster.values("locks:k").contains(&first))
        .await;
    guard.release().await.expect("released");
    cluster.no_key("locks:k", SOON).await;
}

#[test]
fn a_guard_dropped_on_a_plain_thread_releases() {
    let cluster = ServerSet::start(3);
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let (redlock, guard) = runtime.block_on(async {
        let redlock = client(cluster.urls()).await;
        let guard = redlock.try_acquire("k").await.expect("acquired");
        (redlock, guard)
    });
    assert!(quorum_value(&cluster, "locks:k").is_some());

    std::thread::spawn(move || drop(guard)).join().expect("no panic");

    runtime.block_on(cluster.no_key("locks:k", SOON));
    drop(redlock);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn guards_of_panicking_and_aborted_tasks_release() {
    let cluster = ServerSet::start(3);
    let redlock = client(cluster.urls()).await;
    let (panicking, aborted) = (redlock.clone(), redlock.clone());

    let unwound = tokio::spawn(async move {
        let _guard = panicking.try_acquire("unwound").await.expect("acquired");
        std::panic::resume_unwind(Box::new("the work failed"));
    });
    assert!(unwound.await.expect_err("it panicked").is_panic());
    let task = tokio::spawn(async move {
        let _guard = aborted.lock("aborted").ttl(TTL).await.expect("acquired");
        std::future::pending::<()>().await;
    });
    eventually(SOON, "held", || quorum_value(&cluster, "locks:aborted").is_some()).await;
    task.abort();

    cluster.no_key("locks:unwound", SOON).await;
    cluster.no_key("locks:aborted", SOON).await;
}

/// Calls that are sent together each get their own reply: granted, held by a named client, or an
/// error. If a server forgot its scripts, only the calls that need one are sent again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn pipelined_commands_get_their_own_replies() {
    const KEYS: usize = 120;
    // Errors show only the length of such a value, which tells these apart up to 63 bytes.
    let other_holder = |key: usize| format!("k3q9w1b7y2n8c4v6{}", "z".repeat(key / 3));
    let cluster = ServerSet::start(3);
    let redlock = client(cluster.urls()).await;
    for key in 0..KEYS {
        let (name, other) = (format!("locks:k{key}"), other_holder(key));
        for server in cluster.iter() {
            match key % 3 {
                0 => {}
                1 => drop(server.command(&["SET", &name, &other])),
                _ => drop(server.command(&["RPUSH", &name, "no lock"])),
            }
        }
    }

    // Servers before 7.0 do not name the holder in a refusal.
    let named = cluster[0].version().at_least((7, 0), (7, 2));
    // All calls come in one turn of the runtime, and are more than fit into one request.
    let attempts =
        (0..KEYS).map(|key| redlock.lock(format!("k{key}")).without_waiting().into_future());
    let mut guards = Vec::new();
    for (key, result) in futures::future::join_all(attempts).await.into_iter().enumerate() {
        match (key % 3, result) {
            (0, Ok(guard)) => {
                assert_eq!(guard.key(), format!("locks:k{key}").as_bytes());
                guards.push(guard);
            }
            (1, Err(error)) if named => {
                let shown = format!("a foreign value of {} bytes", other_holder(key).len());
                assert_eq!(error.holder(), Some(shown.as_str()), "{error}")
            }
            (1, Err(error)) => assert!(error.is_contention(), "{error}"),
            (2, Err(_)) => {}
            (_, other) => panic!("k{key}: {other:?}"),
        }
    }
    for guard in &guards {
        let name = String::from_utf8_lossy(guard.key()).into_owned();
        assert!(quorum_value(&cluster, &name).is_some(), "{name} is held");
    }

    cluster.command(&["SCRIPT", "FLUSH"]);
    for released in futures::future::join_all(guards.into_iter().map(|guard| guard.release())).await
    {
        released.expect("every node confirms, by text if the digest is unknown");
    }
    for key in 0..KEYS {
        let name = format!("locks:k{key}");
        match key % 3 {
            0 => cluster.no_key(&name, SOON).await,
            1 => assert!(cluster.iter().all(|server| server.get(&name) == Some(other_holder(key)))),
            _ => assert!(
                cluster.iter().all(|server| server.exists(&name)),
                "{name} is not ours to delete"
            ),
        }
    }
}
