//! Failovers by real Sentinels, with one client that stays on the old primary and one that follows.

use std::time::{Duration, Instant};

use clients::ms;
use harness::{Group, PREFIX, Port, Server, ServerSet, eventually};
use redquorum::Redlock;

use super::contender::Contenders;
use super::{
    TIMEOUT, TTL, builder, client, endpoint, group_of, until_primary_is, use_every_primitive,
};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Fault {
    Partition,
    ForcedFailover,
    /// The primary resumes once its successor grants locks.
    Freeze,
    Crash,
}

#[derive(Debug)]
struct Run {
    overlapped: bool,
    /// From the promotion to the first grant by the new primary.
    pause: Duration,
    /// From the promotion until a replica had synchronised with the new primary.
    sync: Duration,
}

async fn fail_over(fault: Fault, confirm: u8, sentinels: usize, ttl: Duration) -> Run {
    let group = Group::start(3, sentinels);
    let connect = async |url: String| {
        builder(url).ttl(ttl).restart_delay(ttl).build().await.expect("connected")
    };
    let stayer = connect(format!("{}?confirm={confirm}", group[0].url())).await;
    let follower = connect(format!("{}&confirm={confirm}", group.url())).await;
    let mut contenders = Contenders::default();
    contenders.add(&stayer);
    contenders.until_acquired_by(0).await;
    contenders.add(&follower);

    match fault {
        Fault::Partition => group.isolate(0),
        Fault::ForcedFailover => group.fail_over(),
        Fault::Freeze => group[0].freeze(),
        Fault::Crash => group[0].kill9(),
    }
    let successor = || group[1..].iter().find(|server| server.is_primary());
    eventually(TIMEOUT, "a replica is promoted", || successor().is_some()).await;
    let (promoted, successor) = (Instant::now(), successor().expect("promoted"));
    let synced = async {
        let is_online =
            || successor.info("replication", "slave0").is_some_and(|line| line.contains("online"));
        eventually(TIMEOUT, "a replica follows", is_online).await;
        promoted.elapsed()
    };
    let granted = async {
        // Without confirmation, nothing makes a connected client leave a primary that still works.
        eventually(TIMEOUT, "Sentinel names the successor", || group.primary() != 0).await;
        let mover = if confirm == 0 {
            connect(format!("{}&confirm=0", group.url())).await
        } else {
            follower.clone()
        };
        until_primary_is(&mover, successor).await;
        let _other = mover.acquire("other").await.expect("new locks resume");
        (promoted.elapsed(), mover)
    };
    let (sync, (pause, mover)) = tokio::join!(synced, granted);
    contenders.add(&mover);
    if fault == Fault::Freeze {
        tokio::time::sleep(ms(200)).await;
        group[0].thaw();
        // Commands from its socket buffers may keep the key for one more TTL before the stayer can
        // take it.
        tokio::time::sleep(ttl).await;
    }
    tokio::time::sleep(TTL).await;
    // On a busy machine, an overlap that is expected can take longer.
    while confirm == 0
        && fault != Fault::Crash
        && !contenders.overlapped()
        && promoted.elapsed() < TIMEOUT
    {
        tokio::time::sleep(ms(100)).await;
    }
    Run { overlapped: contenders.overlapped(), pause, sync }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partitioned_primary_allows_two_holders_only_without_confirm() {
    assert!(!fail_over(Fault::Partition, 1, 1, TTL).await.overlapped);
    assert!(fail_over(Fault::Partition, 0, 1, TTL).await.overlapped);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forced_failover_allows_no_second_holder() {
    assert!(!fail_over(Fault::ForcedFailover, 1, 1, TTL).await.overlapped);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_frozen_primary_is_abandoned_and_grants_nothing_after_it_resumes() {
    assert!(!fail_over(Fault::Freeze, 1, 1, TTL).await.overlapped);
    assert!(fail_over(Fault::Freeze, 0, 1, TTL).await.overlapped);
}

/// Prints how often each kind of failover gives two holders, and how long locking pauses.
/// `REDQUORUM_FAILOVER_RUNS` and `REDQUORUM_FAILOVER_TTL` (seconds) set its size.
#[test]
#[ignore = "takes several minutes"]
fn failover_outcomes_are_measured_for_each_fault() {
    const PARALLEL: usize = 10;
    let setting = |name, default| {
        std::env::var(name).map_or(default, |value| value.parse().expect("a number"))
    };
    let (count, ttl) = (
        setting("REDQUORUM_FAILOVER_RUNS", harness::soak_size(20)),
        setting("REDQUORUM_FAILOVER_TTL", 3),
    );
    let ttl = Duration::from_secs(ttl as u64);
    for (confirm, fault) in [1, 0].into_iter().flat_map(|confirm| {
        [Fault::Partition, Fault::ForcedFailover, Fault::Freeze, Fault::Crash]
            .map(|fault| (confirm, fault))
    }) {
        let run = move || {
            let runtime =
                tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
            runtime.expect("a runtime").block_on(fail_over(fault, confirm, 3, ttl))
        };
        let mut runs = Vec::new();
        while runs.len() < count {
            let threads: Vec<_> =
                (0..PARALLEL.min(count - runs.len())).map(|_| std::thread::spawn(run)).collect();
            runs.extend(threads.into_iter().map(|thread| thread.join().expect("a finished run")));
        }
        let overlaps = runs.iter().filter(|run| run.overlapped).count();
        let mut pauses: Vec<_> =
            runs.iter().map(|run| run.pause.saturating_sub(run.sync + ttl)).collect();
        pauses.sort();
        println!(
            "confirm={confirm} {fault:?}: {overlaps} of {count} runs overlapped; pause beyond the restart delay and the \
             synchronisation: median {:.2?}, longest {:.2?}",
            pauses[count / 2],
            pauses[count - 1]
        );
        assert!(confirm == 0 || overlaps == 0, "two holders");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_with_a_long_ttl_survives_a_crash() {
    let (group, ttl) = (Group::start(3, 1), Duration::from_secs(30));
    // Taken over from a client without the restart delay, which saves the wait for the first term.
    let first =
        builder(group.url()).ttl(ttl).without_restart_delay().build().await.expect("connected");
    let holder = builder(group.url()).ttl(ttl).restart_delay(ttl).build().await.expect("connected");
    let parts = first.acquire("k").await.expect("free").into_parts().await.expect("held");
    // Extensions count only from a few seconds into the term.
    let mut poller = harness::Poller::new(ttl);
    let mut guard = loop {
        match holder.resume(parts.clone()).await {
            Err(error @ redquorum::ResumeError::Unconfirmed { .. }) => {
                assert!(poller.again().await, "{error:#}")
            }
            resumed => break resumed.expect("resumed"),
        }
    };

    group[0].kill9();

    while guard.extend(ttl).await.is_err() {
        assert!(guard.is_valid(), "the lock was lost");
    }
    assert_eq!(group_of(&holder).primary.as_deref(), Some(&*endpoint(&group[group.primary()])));
    assert!(holder.try_acquire("other").await.is_err(), "new locks still wait");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_and_stale_seeds_are_skipped() {
    let (group, dead) = (Group::start(3, 1), Port::reserve().expect("a port"));
    // A Sentinel that names the first primary for ever.
    let stale = Server::builder().sentinel().start();
    stale.command(&[
        "SENTINEL",
        "MONITOR",
        Group::NAME,
        "127.0.0.1",
        &group[0].port().to_string(),
        "9",
    ]);
    stale.command(&["SENTINEL", "SET", Group::NAME, "auth-user", "peer", "auth-pass", "peer"]);
    group.isolate(0);
    eventually(TIMEOUT, "a replica is promoted", || group.primary() != 0).await;

    let seeds = format!("addr={}&addr={}", endpoint(&stale), endpoint(&group.sentinels()[0]));
    let redlock =
        client(format!("redis+sentinel://127.0.0.1:{}/{}?{seeds}", dead.number(), Group::NAME))
            .await;

    let _guard = redlock.acquire("k").await.expect("granted by the successor");
    assert!(group[group.primary()].exists("locks:k"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_primitive_works_in_the_given_database() {
    let group = Group::start(3, 1);
    use_every_primitive(
        &builder(format!("{}&db=2", group.url()))
            .ttl(10 * TTL)
            .without_restart_delay()
            .build()
            .await
            .expect("connected"),
    )
    .await;
    assert!(group[0].info("keyspace", "db2").is_some() && group[0].dbsize() == 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sentinels_accept_their_own_password_or_that_of_the_servers() {
    let group = Group::start(2, 1);
    let sentinel = &group.sentinels()[0];
    group[0].command(&["ACL", "SETUSER", "default", ">Zebra"]);
    let url = group.url().replace("://", "://:Zebra@");
    let connect = async |url: String| {
        builder(url).build().await.map(drop).map_err(|error| format!("{error:#} {error:?}"))
    };

    assert_eq!(connect(url.clone()).await, Ok(()), "a Sentinel without a password");
    let needless = connect(format!("{url}&sentinel_pass=Quartz")).await.expect_err("rejected");
    assert!(needless.contains("remove them if it needs none"), "{needless}");
    sentinel.command(&["ACL", "SETUSER", "default", ">Zebra"]);
    assert_eq!(connect(url.clone()).await, Ok(()), "the same password");
    sentinel.command(&["ACL", "SETUSER", "default", "resetpass", ">Quartz"]);
    assert_eq!(connect(format!("{url}&sentinel_pass=Quartz")).await, Ok(()));
    for wrong in [url.clone(), format!("{url}&sentinel_user=app&sentinel_pass=Quartz")] {
        let error = connect(wrong).await.expect_err("rejected");
        assert!(
            error.contains("sentinel_pass")
                && !error.contains("Zebra")
                && !error.contains("Quartz"),
            "{error}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tls_applies_to_sentinels_and_servers() {
    if !Server::supports_tls() {
        return harness::skip("this server program was built without TLS");
    }
    let (server, sentinel) =
        (Server::builder().tls().start(), Server::builder().tls().sentinel().start());
    sentinel.command(&[
        "SENTINEL",
        "MONITOR",
        Group::NAME,
        "127.0.0.1",
        &server.port().to_string(),
        "9",
    ]);
    let ca = |server: &Server| std::fs::read(server.ca()).expect("the authority");
    let url = format!("rediss+sentinel://{}/{}?confirm=0", endpoint(&sentinel), Group::NAME);
    let builder = builder(url).without_restart_delay().tls_root_certificates(ca(&sentinel));

    let error = builder
        .clone()
        .startup_timeout(clients::FAIL_FAST)
        .build()
        .await
        .expect_err("the server's authority is unknown");
    assert!(format!("{error:#}").contains("certificate"), "{error:#}");
    let redlock = builder.tls_root_certificates(ca(&server)).build().await.expect("connected");
    let _guard = redlock.acquire("k").await.expect("free");
    assert!(server.exists("locks:k"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_can_be_changed_to_and_from_a_group() {
    let (group, nodes) = (Group::start(3, 1), ServerSet::start(3));
    let (independent, replicated, none) = (nodes.urls(), vec![group.url()], Vec::new());
    let redlock = Redlock::builder()
        .nodes(&independent)
        .prefix(PREFIX)
        .ttl(TTL)
        .build()
        .await
        .expect("connected");

    for (present, next, on_group, on_nodes) in [
        (&independent, &replicated, true, true),
        (&replicated, &none, true, false),
        (&replicated, &independent, true, true),
        (&independent, &none, false, true),
    ] {
        redlock.change_nodes(present, next).await.expect("changed");
        let guard = redlock.acquire("k").await.expect("free");
        let value = guard.value();
        assert_eq!(
            (group[0].get("locks:k") == value, clients::quorum_value(&nodes, "locks:k") == value),
            (on_group, on_nodes)
        );
        guard.release().await.expect("released");
    }
}
