//! `Redlock::connect` with no option at all: every primitive, as the first request after each kind
//! of disturbance.

use std::time::{Duration, Instant};

use clients::{SOON, all_count, ms};
use harness::{Mode, PREFIX, Proxy, ServerSet, eventually};
use redquorum::{AcquireError, Once, Redlock};

const DEFAULT_TTL: Duration = Duration::from_secs(10);

const PRIMITIVES: [&str; 10] = [
    "try",
    "run",
    "fenced",
    "multi-key",
    "semaphore",
    "read",
    "write",
    "election",
    "once",
    "revoke",
];

/// Uses one primitive on free keys. Nothing waits that need not: a wait would hide a first attempt
/// that failed.
async fn exercise(redlock: &Redlock, primitive: &str) -> anyhow::Result<()> {
    let key = &format!("{primitive}:{}", rand::random::<u64>());
    match primitive {
        "try" => {
            let mut guard = redlock.try_acquire(key).await?;
            guard.extend(DEFAULT_TTL).await?;
            guard.release().await?;
        }
        "run" => redlock.run(key, async |_| anyhow::Ok(())).await?,
        "fenced" => redlock.lock(key).fenced().without_waiting().await?.release().await?,
        "multi-key" => {
            redlock.lock_all([key, &format!("{key}:2")]).without_waiting().await?.release().await?
        }
        "semaphore" => redlock.semaphore(key, 3).try_acquire().await?.release().await?,
        "read" => redlock.rw_lock(key).try_read().await?.release().await?,
        "write" => redlock.rw_lock(key).try_write().await?.release().await?,
        "election" => {
            let election = redlock.election(key);
            let leadership = election.campaign("me").without_waiting().await?;
            assert_eq!(election.leader().await?.map(|leader| leader.term), Some(leadership.term()));
        }
        // These servers are as a package installs them, without an append-only file.
        "once" => {
            let job = || {
                redlock
                    .lock(key)
                    .once_per("today", DEFAULT_TTL * 10)
                    .allow_volatile_records()
                    .run(async |_| anyhow::Ok(()))
            };
            assert!(matches!(job().await?, Once::Ran { recorded: true, .. }));
            assert!(matches!(job().await?, Once::AlreadyDone));
        }
        "revoke" => {
            let mut guard = redlock.try_acquire(key).await?;
            assert_eq!(redlock.list(key).await?.locks.len(), 1);
            redlock.revoke(key, &guard.value().expect("a value")).await?;
            assert!(guard.extend(DEFAULT_TTL).await.is_err());
        }
        other => panic!("unknown primitive {other}"),
    }
    Ok(())
}

/// Runs `disturb` before each primitive.
async fn each_after(redlock: &Redlock, mut disturb: impl AsyncFnMut()) {
    for primitive in PRIMITIVES {
        disturb().await;
        exercise(redlock, primitive)
            .await
            .unwrap_or_else(|error| panic!("{primitive}: {error:#?}"));
    }
}

/// Starts all primitives at once, so that each is the first request after what happened before.
async fn all_at_once(redlock: &Redlock) {
    let results =
        futures::future::join_all(PRIMITIVES.map(|primitive| exercise(redlock, primitive))).await;
    for (primitive, result) in PRIMITIVES.iter().zip(results) {
        result.unwrap_or_else(|error| panic!("{primitive}: {error:#?}"));
    }
}

async fn connect(urls: impl IntoIterator<Item = String>) -> Redlock {
    Redlock::connect(urls.into_iter().collect::<Vec<_>>().join(","), PREFIX)
        .await
        .expect("connected")
}

async fn until_all_vote(redlock: &Redlock) {
    let ready = || {
        let nodes = redlock.nodes();
        nodes.iter().all(|node| node.health == redquorum::Health::Up)
            && all_count(&nodes.iter().map(|node| node.vote).collect::<Vec<_>>())
    };
    eventually(DEFAULT_TTL + SOON, "all nodes vote", ready).await;
}

/// The first lock on new servers waits for the restart delay. After that, closed connections cost
/// no request.
#[tokio::test]
async fn defaults_work_on_new_servers_and_after_a_reconnect() {
    let cluster = ServerSet::just_started(5);
    let redlock = connect(cluster.urls()).await;
    assert!(matches!(redlock.try_acquire("k").await, Err(AcquireError::NodesTooYoung { .. })));
    exercise(&redlock, "run").await.expect("the default wait covers the restart delay");
    // Uptimes are whole seconds, so a new connection may count up to two less than the old one.
    eventually(SOON, "the servers are old enough", || {
        cluster.iter().all(|server| server.uptime() >= ms(13_000))
    })
    .await;

    // The runtime has one thread, so the client notices nothing before the request.
    each_after(&redlock, async || {
        until_all_vote(&redlock).await;
        cluster.command(&["CLIENT", "KILL", "TYPE", "pubsub"]);
    })
    .await;
}

/// A restarted minority costs nothing. A restarted majority delays new locks until the forgotten
/// ones have ended.
#[tokio::test]
async fn defaults_work_after_a_restart() {
    let cluster = ServerSet::start(5);
    let redlock = connect(cluster.urls()).await;
    until_all_vote(&redlock).await;
    each_after(&redlock, async || cluster[..2].iter().for_each(harness::Server::restart)).await;

    let forgotten = redlock.try_acquire("k").await.expect("free");
    let valid_until = Instant::now() + forgotten.remaining();
    cluster.iter().for_each(harness::Server::restart);
    let _next = redlock.acquire("k").await.expect("the default wait covers the restart delay");
    assert!(Instant::now() >= valid_until, "two holders");
    until_all_vote(&redlock).await;
    all_at_once(&redlock).await;
}

/// Neither idle time nor a pause that outlasts the validity of a probe costs a request.
#[tokio::test]
async fn defaults_work_after_an_idle_period() {
    let cluster = ServerSet::start(5);
    // Blocking the runtime then pauses the client.
    let redlock = Redlock::builder()
        .nodes(cluster.urls())
        .prefix(PREFIX)
        .on_current_runtime()
        .build()
        .await
        .expect("a quorum");
    until_all_vote(&redlock).await;
    tokio::time::sleep(ms(11_000)).await;
    all_at_once(&redlock).await;

    std::thread::sleep(ms(11_000));
    all_at_once(&redlock).await;
}

#[tokio::test]
async fn defaults_work_on_a_slow_link() {
    let cluster = ServerSet::start(5);
    let proxies = cluster.proxies();
    for proxy in &proxies {
        proxy.slow_connect(ms(100));
        proxy.replies(Mode::Delay(ms(100)));
    }
    let redlock = connect(proxies.iter().map(Proxy::url)).await;
    all_at_once(&redlock).await;

    until_all_vote(&redlock).await;
    cluster.command(&["CLIENT", "KILL", "TYPE", "pubsub"]);
    all_at_once(&redlock).await;
}
