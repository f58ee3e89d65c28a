//! The advice of `docs/service-tests.md`, followed on new servers and on in-memory nodes.
//!
//! The page's two samples run as a doctest and as `tests/compose.rs`.

use std::time::Duration;

use harness::{Mode, ServerSet};
use redquorum::testing::{MemoryCluster, MemoryNode};
use redquorum::{AcquireError, Error, InvalidRequest, Once, Redlock, RedlockBuilder};
use tokio::time::{sleep, timeout};

const PAGE: &str = include_str!("../../docs/service-tests.md");
const HOUR: Duration = Duration::from_secs(3600);

/// A client of the server at `url`, with the option that the page's sample gives its address.
fn test_builder(url: &str, prefix: &str) -> RedlockBuilder {
    let export = PAGE.lines().find(|line| line.starts_with("export REDQUORUM_NODES="));
    let (_, option) = export.and_then(|line| line.split_once('?')).expect("an address option");
    Redlock::builder().node(format!("{url}?{}", option.trim_end_matches('\''))).prefix(prefix)
}

async fn test_client(servers: &ServerSet, prefix: &str) -> Redlock {
    test_builder(&servers[0].url(), prefix).build().await.expect("connected")
}

async fn is_free(redlock: &Redlock) -> bool {
    let ran = redlock.lock("order").try_run(async |_guard| Ok::<_, Error>(())).await;
    ran.expect("a quorum").is_some()
}

async fn refuses_a_long_ttl(redlock: &Redlock) -> bool {
    let result = redlock.lock("report").ttl(Duration::from_secs(30)).await;
    matches!(result, Err(AcquireError::Invalid(InvalidRequest::TtlTooLong { .. })))
}

#[tokio::test]
async fn new_flushed_and_restarted_servers_grant_at_once() {
    let servers = ServerSet::just_started(1);
    assert!(is_free(&test_client(&servers, "a:").await).await);

    servers.command(&["FLUSHALL"]);
    assert!(is_free(&test_client(&servers, "a:").await).await);

    servers[0].restart();
    assert!(is_free(&test_client(&servers, "a:").await).await);
}

#[tokio::test]
async fn a_test_client_refuses_the_ttl_that_production_refuses() {
    let servers = ServerSet::start(1);
    let production = Redlock::connect(servers[0].url(), harness::PREFIX).await.expect("connected");
    let in_memory = MemoryCluster::new(1).builder().build().await.expect("connected");

    assert!(refuses_a_long_ttl(&production).await);
    assert!(refuses_a_long_ttl(&in_memory).await);
    assert!(refuses_a_long_ttl(&test_client(&servers, "a:").await).await);
}

#[tokio::test]
async fn a_job_runs_again_only_under_another_prefix() {
    let servers = ServerSet::just_started(1);
    let bill = async |prefix| {
        let redlock = test_client(&servers, prefix).await;
        let job = redlock.lock("billing").once_per("2027-01-31", HOUR);
        job.run(async |_guard| Ok::<_, Error>(())).await.expect("a quorum")
    };

    assert!(matches!(bill("a:").await, Once::Ran { .. }));
    assert!(matches!(bill("a:").await, Once::AlreadyDone));
    assert!(matches!(bill("b:").await, Once::Ran { .. }));
}

#[tokio::test]
async fn only_an_awaited_release_frees_the_lock_before_the_next_try() {
    let servers = ServerSet::just_started(1);
    let proxies = servers.proxies();
    let holder = test_builder(&proxies[0].url(), "a:").build().await.expect("connected");
    let other = test_client(&servers, "a:").await;

    proxies[0].requests(Mode::Delay(Duration::from_millis(20)));
    holder.lock("order").await.expect("free").release().await.expect("released");
    assert!(is_free(&other).await);

    let guard = holder.lock("order").await.expect("free");
    proxies[0].requests(Mode::Hold);
    drop(guard);
    assert!(!is_free(&other).await);
}

#[tokio::test(start_paused = true)]
async fn on_a_paused_clock_the_client_works_in_real_time() {
    let servers = ServerSet::just_started(1);
    let proxies = servers.proxies();
    // The test is idle during each round trip, so its clock jumps to any timer that it has.
    proxies[0].replies(Mode::Delay(Duration::from_millis(20)));
    let redlock = test_builder(&proxies[0].url(), "a:").build().await.expect("connected");

    let guard = redlock.lock("order").await.expect("free");
    sleep(HOUR).await;
    assert!(guard.is_valid() && !is_free(&redlock).await, "sleeping expires no lock");

    let (next, released) = tokio::join!(redlock.lock("order"), guard.release());
    released.expect("released");
    let _next = next.expect("handed over");

    assert!(timeout(HOUR, redlock.lock("order")).await.is_err(), "an hour ends before the wait");
}

#[tokio::test(start_paused = true)]
async fn an_idle_client_in_memory_notices_a_crash_but_no_hang() {
    let cluster = MemoryCluster::new(3);
    let redlock = cluster.builder().build().await.expect("connected");
    let has_quorum_after = async |fault: fn(&MemoryNode)| {
        cluster.majority().iter().for_each(fault);
        sleep(Duration::from_secs(60)).await;
        redlock.has_quorum()
    };

    assert!(has_quorum_after(MemoryNode::hang).await);
    assert!(!has_quorum_after(MemoryNode::crash).await);
    assert!(has_quorum_after(MemoryNode::heal).await);
}

#[test]
fn a_client_in_memory_stops_with_its_runtime() {
    let runtime =
        || tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let build = async || MemoryCluster::new(1).builder().build().await.expect("connected");
    let redlock = runtime().block_on(build());

    let result = runtime().block_on(async { redlock.lock("order").await });

    assert!(matches!(result, Err(AcquireError::RuntimeEnded)), "{result:?}");
}
