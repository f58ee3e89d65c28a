//! A client's `holder_name`: which locks show it, from when, and what it costs.

use std::time::{Duration, SystemTime};

use redquorum::testing::MemoryCluster;
use redquorum::{Error, Redlock, RedlockBuilder, Settings};
use tokio::time::sleep;

const NAME: &str = "pid 7 on web-1";
const TTL: Duration = Duration::from_secs(10);
/// Long enough for exactly one renewal of a new lock.
const ONE_RENEWAL: Duration = Duration::from_secs(4);

async fn named(cluster: &MemoryCluster, name: &str) -> Redlock {
    cluster.builder().holder_name(name).build().await.unwrap()
}

async fn shown(redlock: &Redlock, key: &str) -> Option<String> {
    redlock.inspect(key).await.unwrap().holder_info().map(ToString::to_string)
}

/// The present time on the client's paused clock.
async fn wall_time(redlock: &Redlock) -> SystemTime {
    let _guard = redlock.lock("clock").metadata("now").await.unwrap();
    redlock.inspect("clock").await.unwrap().holder_info().expect("described").acquired_at
}

#[tokio::test(start_paused = true)]
async fn a_lock_is_named_from_its_first_renewal_with_the_time_of_its_grant() {
    let cluster = MemoryCluster::new(3);
    let redlock = named(&cluster, NAME).await;
    let start = wall_time(&redlock).await;
    sleep(TTL).await;
    let guard = redlock.lock("k").fenced().await.unwrap();
    assert_eq!(shown(&redlock, "k").await, None);

    for pause in [ONE_RENEWAL, 5 * TTL] {
        sleep(pause).await;
        let listing = redlock.list("*").await.unwrap();
        let info = listing.locks[0].holder_info().expect("named");
        assert_eq!((&*info.metadata, info.fencing_token), (NAME, guard.fencing_token()));
        let since = info.acquired_at.duration_since(start).unwrap();
        assert_eq!(since.as_secs(), TTL.as_secs());
    }

    guard.release().await.unwrap();
    let _next = redlock.lock("k").await.unwrap();
    assert_eq!(shown(&redlock, "k").await, None, "the record is the last holder's");
}

/// How many more commands a node executes for this work if the client has a name.
async fn added_commands(work: impl AsyncFn(&Redlock)) -> u64 {
    let count = async |configure: fn(RedlockBuilder) -> RedlockBuilder| {
        let cluster = MemoryCluster::new(3);
        let redlock = configure(cluster.builder()).build().await.unwrap();
        work(&redlock).await;
        sleep(TTL).await;
        cluster.node(0).executed()
    };
    count(|builder| builder.holder_name(NAME)).await - count(|builder| builder).await
}

async fn hold<G>(
    request: impl IntoFuture<Output = Result<G, redquorum::AcquireError>>,
    time: Duration,
) {
    let _guard = request.await.unwrap();
    sleep(time).await;
}

#[tokio::test(start_paused = true)]
async fn a_name_adds_no_command_to_a_short_lock_and_one_to_a_renewal() {
    for (time, added) in [(Duration::from_secs(2), 0), (ONE_RENEWAL, 1)] {
        let plain = added_commands(async |it| hold(it.lock("k"), time).await).await;
        let permit =
            added_commands(async |it| hold(it.semaphore("k", 2).acquire(), time).await).await;
        let writer = added_commands(async |it| hold(it.rw_lock("k").write(), time).await).await;
        let two_keys = added_commands(async |it| hold(it.lock_all(["a", "b"]), time).await).await;
        assert_eq!([plain, permit, writer, two_keys], [added, added, added, 2 * added]);

        let reader = added_commands(async |it| hold(it.rw_lock("k").read(), time).await).await;
        let described =
            added_commands(async |it| hold(it.lock("k").metadata("m"), time).await).await;
        assert_eq!([reader, described], [0, 0]);
    }
}

#[tokio::test(start_paused = true)]
async fn each_exclusive_lock_is_named_unless_it_describes_itself() {
    let redlock = named(&MemoryCluster::new(3), NAME).await;
    let _permit = redlock.semaphore("pool", 1).acquire().await.unwrap();
    let _writer = redlock.rw_lock("catalog").write().await.unwrap();
    let _slow = redlock.lock("slow").hold_at_least(TTL / 2).await.unwrap();
    let _described = redlock.lock("report").metadata("nightly").await.unwrap();
    let _leader = redlock.election("outbox").campaign("10.0.0.1").await.unwrap();

    sleep(TTL).await;

    for key in ["pool:slot:0", "catalog", "slow"] {
        assert_eq!(shown(&redlock, key).await.as_deref(), Some(NAME), "{key}");
    }
    assert_eq!(shown(&redlock, "report").await.as_deref(), Some("nightly"));
    assert_eq!(redlock.election("outbox").leader().await.unwrap().unwrap().value, "10.0.0.1");
}

/// The CLI takes a job for dead if its lock names somebody else than its history.
#[tokio::test(start_paused = true)]
async fn a_job_is_named_only_by_the_runner_in_its_history() {
    let redlock = named(&MemoryCluster::new(3), NAME).await;

    for (key, lock) in [("plain", redlock.lock("plain")), ("rw", redlock.rw_lock("rw").write())] {
        let job = lock.once_per("today", 100 * TTL).run(async |_guard| {
            sleep(ONE_RENEWAL).await;
            assert_eq!(shown(&redlock, key).await, None, "{key}");
            Ok::<_, Error>(())
        });
        assert!(matches!(job.await, Ok(redquorum::Once::Ran { .. })));

        let history = format!("{:?}", redlock.history(key).await.unwrap());
        assert!(history.contains(&format!("pid {} on", std::process::id())), "{history}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_for_several_keys_is_named_while_it_waits_and_afterwards() {
    let redlock = named(&MemoryCluster::new(3), NAME).await;
    let start = wall_time(&redlock).await;
    let blocker = redlock.lock("b").await.unwrap();
    let both = tokio::spawn(redlock.lock_all(["a", "b"]).into_future());

    sleep(TTL).await;
    assert_eq!(shown(&redlock, "a").await, Some(format!("(waiting for another key) {NAME}")));

    drop(blocker);
    let _both = both.await.unwrap().unwrap();
    sleep(ONE_RENEWAL).await;
    for (key, granted) in [("a", 0), ("b", TTL.as_secs())] {
        let info = redlock.inspect(key).await.unwrap().holder_info().cloned().expect("named");
        let since = info.acquired_at.duration_since(start).unwrap();
        assert_eq!((info.to_string().as_str(), since.as_secs()), (NAME, granted));
    }
}

#[tokio::test(start_paused = true)]
async fn a_transfer_passes_metadata_on_but_never_the_givers_name() {
    let cluster = MemoryCluster::new(3);
    let giver = named(&cluster, "giver").await;
    let taker = named(&cluster, "taker").await;
    let plain = giver.lock("plain").await.unwrap();
    let described = giver.lock("described").metadata("nightly").await.unwrap();
    sleep(ONE_RENEWAL).await;

    let _plain = taker.resume(plain.into_parts().await.unwrap()).keep_metadata().await.unwrap();
    let _described =
        taker.resume(described.into_parts().await.unwrap()).keep_metadata().await.unwrap();
    assert_eq!(shown(&taker, "plain").await, None);

    sleep(ONE_RENEWAL).await;
    assert_eq!(shown(&taker, "plain").await.as_deref(), Some("taker"));
    assert_eq!(shown(&taker, "described").await.as_deref(), Some("nightly"));
}

#[test]
fn a_blocking_client_takes_its_name_from_the_settings() {
    let settings: Settings = serde_json::from_str(r#"{ "holder-name": "web\n1" }"#).unwrap();
    let server = harness::Server::start();
    let redlock =
        settings.builder().node(server.url()).prefix(harness::PREFIX).build_blocking().unwrap();
    let mut guard = redlock.acquire("k").unwrap();

    guard.extend(TTL).unwrap();

    let inspection = redlock.inspect("k").unwrap();
    assert_eq!(inspection.holder_info().expect("named").to_string(), r"web\n1");
}

#[tokio::test(start_paused = true)]
async fn an_empty_name_is_none_and_a_long_one_is_refused() {
    for (name, is_shown) in [(String::new(), false), ("x".repeat(512), true)] {
        let redlock = named(&MemoryCluster::new(1), &name).await;
        let _guard = redlock.lock("k").fenced().await.unwrap();
        sleep(ONE_RENEWAL).await;
        assert_eq!(shown(&redlock, "k").await, is_shown.then_some(name));
    }

    let builder = MemoryCluster::new(1).builder().holder_name("x".repeat(513));
    let error = builder.build().await.unwrap_err().to_string();
    assert!(error.contains("holder_name has 513 bytes"), "{error}");
}

/// The node can serve 100 requests a second, and the renewals alone need all of that.
#[tokio::test(start_paused = true)]
async fn names_cost_no_lock_on_a_node_that_can_only_just_renew() {
    let cluster = MemoryCluster::new(1);
    let redlock = named(&cluster, NAME).await;
    let mut guards = Vec::new();
    for index in 0..280 {
        guards.push(redlock.lock(format!("k{index}")).await.unwrap());
        sleep(Duration::from_millis(10)).await;
    }

    cluster.node(0).space_requests(Duration::from_millis(10));
    sleep(4 * TTL).await;
    assert_eq!(guards.iter().filter(|guard| guard.is_valid()).count(), guards.len());

    cluster.node(0).space_requests(Duration::ZERO);
    sleep(TTL).await;
    assert_eq!(shown(&redlock, "k0").await.as_deref(), Some(NAME));
}
