//! The primitives on real servers: their keys, permissions, and cleanup.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use clients::{SOON, TTL, all_vote, builder, client, held_on_all, ms, quorum_value, until_waiting};
use futures::future::join_all;
use harness::{Mode, ServerSet, eventually, eventually_blocking};
use redquorum::{AcquireError, ListError, Once, Redlock, RevokeError};

/// A client with the prefix `app:` and the ACL of the manual, changed by `more` rules.
async fn restricted(cluster: &ServerSet, more: &[&str]) -> Redlock {
    let manual = std::fs::read_to_string(harness::top().join("docs/acl.md")).unwrap();
    let manual = manual.replace("locks:billing:", "app:");
    let rules =
        manual.lines().find_map(|line| line.strip_prefix("user app ")).expect("the documented ACL");
    let command: Vec<_> = ["ACL", "SETUSER", "app", "reset"]
        .into_iter()
        .chain(rules.split(' '))
        .chain(more.iter().copied())
        .collect();
    cluster.command(&command);
    let urls = cluster.iter().map(|server| server.url_with(Some("app"), Some("secret"), 0));
    // A user who cannot store the marker takes no locks, but may still try to revoke one.
    let redlock = builder(urls).prefix("app:").build_lazy().expect("valid settings");
    clients::all_connected(&redlock).await;
    redlock
}

#[tokio::test]
async fn the_documented_acl_allows_every_primitive_except_listing() {
    let cluster = ServerSet::durable(3);
    let redlock = restricted(&cluster, &[]).await;
    all_vote(&redlock).await;

    let both = redlock.lock_all(["s:slot:0", "s:slot:2"]).fenced().await.unwrap();
    assert_eq!(redlock.semaphore("s", 3).try_acquire().await.unwrap().slot(), 1);
    both.release().await.unwrap();

    let lock = redlock.rw_lock("rw");
    let mut readers = [lock.read().await.unwrap(), lock.read().await.unwrap()];
    assert_eq!(quorum_value(&cluster, "app:rw").as_deref(), Some("redquorum:readers"));
    eventually(SOON, "all have a reader", || cluster.iter().all(|server| server.exists("app:rw")))
        .await;
    let writer = tokio::spawn(lock.write().into_future());
    until_waiting(&redlock, "rw", 1).await;
    assert!(lock.try_read().await.unwrap_err().is_contention());
    for reader in &mut readers {
        reader.extend(2 * TTL).await.unwrap();
    }
    assert_eq!(redlock.inspect("rw").await.unwrap().readers(), Some(2));
    drop(readers);
    writer.await.unwrap().unwrap().release().await.unwrap();
    cluster.no_key("app:{app:rw}:redquorum:gate", SOON).await;

    let job = || redlock.lock("job").once_per("1", 100 * TTL).run(async |_| anyhow::Ok(()));
    assert!(matches!(job().await.unwrap(), Once::Ran { recorded: true, .. }));
    assert_eq!(job().await.unwrap(), Once::AlreadyDone);
    assert!(cluster[0].pttl("app:{app:job}:31:redquorum:done") > Some(90 * TTL));

    let election = redlock.election("e");
    let mut leadership = election.campaign("me").await.unwrap();
    assert_eq!(election.leader().await.unwrap().unwrap().term, leadership.term());
    let value = quorum_value(&cluster, "app:e").unwrap();
    redlock.revoke("e", &value).await.unwrap();
    assert_eq!(quorum_value(&cluster, "app:e"), Some(format!("revoked:{value}")));
    assert!(cluster.iter().all(|server| server.pttl("app:e") >= Some(leadership.remaining())));
    assert!(leadership.extend(TTL).await.is_err() && election.leader().await.unwrap().is_none());

    assert!(matches!(redlock.list("*").await, Err(ListError::Forbidden { .. })));
    assert!(restricted(&cluster, &["+scan"]).await.list("e").await.unwrap().locks[0].is_revoked());
    let narrow = restricted(&cluster, &["+scan", "resetkeys", "~app:redquorum:*"]).await;
    assert!(narrow.list("*").await.expect("keys outside the pattern are skipped").locks.is_empty());
}

#[tokio::test]
async fn a_missing_permission_is_a_typed_error_and_changes_nothing() {
    let cluster = ServerSet::durable(3);
    cluster.iter().for_each(|server| server.set_old_marker("app:"));
    let holder = clients::connected(builder(cluster.urls()).prefix("app:")).await;
    let mut guard = held_on_all(&holder, "k").await;
    let value = guard.value().unwrap();

    for rules in [&["-set"][..], &["-eval", "-evalsha"], &["resetkeys", "~app:redquorum:*"]] {
        let refused = restricted(&cluster, rules).await.revoke("k", &value).await;
        assert!(
            matches!(
                refused,
                Err(RevokeError::Forbidden { .. } | RevokeError::NotRevocable { .. })
            ),
            "{rules:?}: {refused:?}"
        );
    }
    guard.extend(TTL).await.unwrap();

    let refused =
        restricted(&cluster, &["-getrange"]).await.lock("job").once_per("1", TTL).begin().await;
    assert!(matches!(refused, Err(AcquireError::PeriodUnknown { .. })), "{refused:?}");
    for rules in [&["-zadd"][..], &["-eval", "-evalsha"]] {
        let refused = restricted(&cluster, rules).await.rw_lock("rw").try_read().await;
        assert!(matches!(refused, Err(AcquireError::NoQuorum { .. })), "{refused:?}");
        assert_eq!(cluster.values("app:rw"), [None, None, None]);
    }
}

#[tokio::test]
async fn a_reader_whose_reply_was_lost_is_removed() {
    let cluster = ServerSet::start(3);
    let proxies = cluster.proxies();
    let redlock = client(proxies.iter().map(|proxy| proxy.url())).await;
    let _loads_script = redlock.rw_lock("other").read().await.unwrap();
    eventually(SOON, "the script is loaded", || cluster[0].exists("locks:other")).await;

    proxies[0].replies(Mode::Drop);
    let reader = redlock.rw_lock("k").read().await.unwrap();
    eventually(SOON, "the claim arrives", || cluster[0].exists("locks:k")).await;
    proxies[0].refuse();
    proxies[0].reset();
    reader.release().await.unwrap();
    proxies[0].pass();
    proxies[0].accept();

    cluster.no_key("locks:k", SOON).await;
    assert!(!cluster[0].exists("locks:{locks:k}:redquorum:readers"));
}

#[tokio::test]
async fn list_returns_exactly_the_held_locks_with_their_details() {
    let cluster = ServerSet::with_prefix(3, "[a]*");
    let others = "for i = 1, 3000 do redis.call('SET', '[a]*cache' .. i, i) end
        redis.call('LPUSH', '[a]*list', 1) redis.call('SET', 'a-other-prefix', string.rep('A', 32))";
    cluster.command(&["EVAL", others, "0"]);
    let redlock = clients::connected(
        builder(cluster.urls())
            .prefix("[a]*")
            .reply_timeout(ms(5_000))
            .ttl(clients::NEVER)
            .max_ttl(clients::NEVER)
            .wait_forever(),
    )
    .await;
    let odd = ["{k}", "{k}:", "a{b}c", "a{}c", "a}b", "a{}{b}", "[x]\\"].map(String::from);
    // Together these are too large for one reply.
    let long = (0..200).map(|number| format!("{number:5000}"));
    let held = redlock.lock_all(odd.into_iter().chain(long)).metadata("me").fenced().await.unwrap();
    let _reader = redlock.rw_lock("~rw").read().await.unwrap();
    // A node that still has to load the reader's script would reserve the key for the writer
    // instead of queueing it.
    eventually(SOON, "all have the reader", || {
        cluster.iter().all(|server| server.exists("[a]*~rw"))
    })
    .await;
    let _writer = tokio::spawn(redlock.rw_lock("~rw").write().into_future());
    let _waiter = tokio::spawn(redlock.lock("{k}").into_future());
    until_waiting(&redlock, "~rw", 1).await;
    until_waiting(&redlock, "{k}", 1).await;

    let examined = Arc::new(AtomicU64::new(0));
    let shown = examined.clone();
    let mut locks = redlock
        .list("*")
        .on_progress(move |keys| shown.store(keys, Ordering::Relaxed))
        .await
        .unwrap()
        .locks;

    assert_eq!(locks.pop().map(|lock| (lock.readers(), lock.waiting())), Some((Some(1), 1)));
    assert!(locks.iter().map(|lock| lock.key()).eq(held.keys()));
    for lock in &locks {
        assert!(
            lock.holder_info().is_some() && lock.waiting() == u32::from(lock.key() == "[a]*{k}"),
            "{lock}"
        );
    }
    assert!(examined.load(Ordering::Relaxed) >= 9_000);
    assert_eq!(redlock.list("[x]\\").await.unwrap().locks.len(), 1);
}

#[tokio::test]
async fn primitive_commands_work_on_kvrocks() {
    use clients::undelayed::client;
    let Some(server) = harness::Kvrocks::start() else {
        return harness::skip("needs Kvrocks (REDQUORUM_KVROCKS)");
    };
    let redlock = client([server.url()]).await;

    let lock = redlock.rw_lock("k");
    let (mut first, second) = tokio::try_join!(lock.read(), lock.read()).unwrap();
    first.extend(2 * TTL).await.unwrap();
    second.release().await.unwrap();
    assert_eq!(redlock.inspect("k").await.unwrap().readers(), Some(1));
    assert!(lock.try_write().await.unwrap_err().is_contention());
    first.release().await.unwrap();

    let writer = lock.try_write().metadata("me").await.unwrap();
    redlock.revoke("k", &writer.value().unwrap()).await.unwrap();
    let listed = redlock.list("*").await.unwrap().locks.remove(0);
    assert!(listed.is_revoked() && listed.holder_info().is_some(), "{listed}");
    assert!(listed.nodes()[0].state.as_ref().unwrap().remaining >= Some(writer.remaining()));

    let job = || redlock.lock("job").once_per("1", TTL).run(async |_| anyhow::Ok(()));
    assert!(matches!(
        (job().await.unwrap(), job().await.unwrap()),
        (Once::Ran { .. }, Once::AlreadyDone)
    ));
}

#[tokio::test]
async fn a_semaphore_finds_its_last_free_slot_without_the_exists_command() {
    let cluster = ServerSet::start(3);
    let redlock = restricted(&cluster, &["-exists"]).await;
    let _held = redlock.lock_all((1..20).map(|slot| format!("s:slot:{slot}"))).await.unwrap();
    assert_eq!(redlock.semaphore("s", 20).try_acquire().await.unwrap().slot(), 0);
}

/// A full node refuses new locks, and nothing else: what is held stays held, visible and revocable.
#[tokio::test]
async fn readers_leaders_and_job_records_work_on_a_node_at_maxmemory() {
    let cluster = ServerSet::durable(1);
    let redlock = client(cluster.urls()).await;
    let mut reader = redlock.rw_lock("rw").read().await.unwrap();
    let election = redlock.election("e");
    let mut leadership = election.campaign("me").await.unwrap();
    let revoked = redlock.acquire("k").await.unwrap();

    let fill = async |_: &_| {
        cluster.command(&["CONFIG", "SET", "maxmemory", "1"]);
        anyhow::Ok(())
    };
    let ran = redlock.lock("job").once_per("1", TTL).run(fill).await.unwrap();
    assert!(matches!(ran, Once::Ran { recorded: true, .. }), "{ran:?}");
    assert!(redlock.try_acquire("new").await.is_err());

    reader.extend(2 * TTL).await.unwrap();
    cluster.command(&["DEL", "locks:{locks:e}:redquorum:holder"]);
    leadership.extend(2 * TTL).await.unwrap();
    eventually(SOON, "the record is written", || {
        cluster[0].exists("locks:{locks:e}:redquorum:holder")
    })
    .await;
    assert_eq!(election.leader().await.unwrap().unwrap().term, leadership.term());
    redlock.revoke("k", &revoked.value().unwrap()).await.unwrap();
    assert!(cluster[0].get("locks:k").unwrap().starts_with("revoked:"));
    assert!(
        cluster[0].pttl("locks:k").is_some_and(|left| revoked.remaining() <= left && left <= TTL)
    );
}

/// The program cannot resend a release whose script the server lacks, so those scripts must already
/// be loaded.
#[test]
fn guards_that_are_dropped_at_the_end_of_main_are_released() {
    let cluster = ServerSet::start(3);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let redlock = client(cluster.urls()).await;
        let _permit = redlock.semaphore("s", 1).acquire().await.unwrap();
        let _writer = redlock.rw_lock("w").write().await.unwrap();
        let _reader = redlock.rw_lock("r").read().await.unwrap();
    });
    drop(runtime);

    let left = || {
        cluster
            .iter()
            .flat_map(|server| server.keys())
            .filter(|key| !key.starts_with("locks:redquorum:"))
    };
    eventually_blocking(SOON, "no key is left", || left().next().is_none());
}

/// The commands of simultaneous tries interleave on a real server.
#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn one_of_three_tries_wins_two_free_keys() {
    harness::no_late_replies("hundreds of round trips in a row");
    for nodes in [1, 3] {
        let servers = ServerSet::start(nodes);
        let clients = join_all((0..3).map(|_| client(servers.urls()))).await;
        let mut without_winner = 0;
        for round in 0..harness::repeats::<u32>(200, 1_000) {
            let start = Arc::new(tokio::sync::Barrier::new(clients.len()));
            let tries = clients.iter().map(|client| {
                let request =
                    client.lock_all([format!("a{round}"), format!("b{round}")]).without_waiting();
                let start = start.clone();
                tokio::spawn(async move {
                    start.wait().await;
                    request.await
                })
            });
            let results = join_all(tries).await;
            without_winner +=
                usize::from(results.into_iter().all(|result| result.unwrap().is_err()));
        }
        assert_eq!(without_winner, 0, "on {nodes} nodes");
    }
}
