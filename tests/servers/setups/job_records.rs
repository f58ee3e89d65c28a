//! Jobs on nodes that lose their records, and on nodes that keep them.

use std::time::Duration;

use harness::Quirk::{Adds, Lacks, Omits};
use harness::{LogCapture, PREFIX, Proxy, Server, ServerBuilder, ServerSet, StandIn, eventually};
use redquorum::{AcquireError, OnceRequest, OnceStart, Redlock, Settings};
use serde_json::json;

const RETENTION: Duration = Duration::from_secs(3_600);

fn stock() -> ServerBuilder {
    Server::builder()
}

fn durable() -> ServerBuilder {
    Server::builder().aof()
}

fn cache() -> ServerBuilder {
    durable().args(["--maxmemory", "1gb", "--maxmemory-policy", "volatile-lru"])
}

/// Without a limit, no policy evicts anything.
fn unlimited_cache() -> ServerBuilder {
    durable().args(["--maxmemory-policy", "allkeys-lru"])
}

async fn connect(urls: impl IntoIterator<Item = String>) -> Redlock {
    Redlock::builder().nodes(urls).prefix(PREFIX).build().await.expect("connected")
}

#[tokio::test]
async fn a_timer_fails_at_once_on_a_node_that_loses_records() {
    let server = stock().start();
    let redlock = connect([server.url()]).await;

    let ended = redlock.lock("job").every(RETENTION, async |_| anyhow::Ok(())).await;

    let is_refused =
        matches!(ended, Err(redquorum::Error::Acquire(AcquireError::VolatileRecords { .. })));
    assert!(is_refused, "{ended:?}");
}

/// It can start only if no refusal has counted as an attempt.
fn job(redlock: &Redlock, period: &str) -> OnceRequest {
    redlock.lock("job").once_per(period, RETENTION).attempts(1).wait_forever()
}

async fn assert_starts(job: OnceRequest) {
    let Ok(OnceStart::Due(guard)) = job.begin().await else { panic!("the job did not start") };
    assert!(guard.mark_done().await);
}

async fn refusal(job: OnceRequest) -> String {
    match job.begin().await {
        Err(error @ AcquireError::VolatileRecords { .. }) => format!("{error:#}"),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn a_job_is_refused_unless_a_majority_keeps_records() {
    type Case = (&'static [fn() -> ServerBuilder], Option<&'static str>);
    let cases: [Case; 8] = [
        (&[stock], Some("To get appendonly yes")),
        (&[stock, durable, stock], Some("To get appendonly yes")),
        (&[cache], Some("has maxmemory-policy volatile-lru")),
        (&[cache, durable, stock], Some("noeviction. To get appendonly yes")),
        (&[durable], None),
        (&[unlimited_cache], None),
        (&[durable, stock, durable], None),
        (&[durable, durable, cache], None),
    ];

    for (kinds, advice) in cases {
        let servers = ServerSet::start_with(kinds.len(), |node| kinds[node]());
        let redlock = connect(servers.urls()).await;
        let checked = redlock.check_job("job").await.map_err(|error| format!("{error:#}"));
        let Some(advice) = advice else {
            assert_eq!(checked, Ok(()));
            assert_starts(job(&redlock, "monday")).await;
            continue;
        };

        let error = refusal(job(&redlock, "monday")).await;
        assert!(error.contains(advice) && error.contains("allow_volatile_records"), "{error}");
        assert_eq!(checked, Err(error));
        assert_starts(job(&redlock, "monday").allow_volatile_records()).await;
    }
}

/// The success is on one node that keeps it, and on one that does not.
#[tokio::test]
async fn a_node_that_can_lose_records_does_not_make_a_period_due() {
    let kinds = [durable, durable, stock];
    let servers = ServerSet::start_with(3, |node| kinds[node]());
    let redlock = connect(servers.urls()).await;
    let work = async |_: &_| Ok::<_, std::io::Error>(());
    let ran = job(&redlock, "monday").run(work).await.expect("a run");
    assert!(matches!(ran, redquorum::Once::Ran { .. }), "{ran:?}");
    redlock.close(clients::SOON).await;
    for server in &servers[1..] {
        let records: Vec<String> =
            redis::from_redis_value(server.command(&["KEYS", "*:redquorum:done"])).expect("keys");
        assert!(!records.is_empty());
        records.iter().for_each(|record| drop(server.command(&["DEL", record])));
    }
    servers[0].kill9();

    let start = job(&connect(servers.urls()).await, "monday").begin().await;

    let error = start.expect_err("a second run");
    assert!(matches!(error, AcquireError::PeriodUnknown { .. }), "{error:#}");
    assert!(format!("{error:#}").contains("can lose one"), "{error:#}");
}

#[tokio::test]
async fn a_running_client_notices_that_the_server_was_corrected() {
    let server = stock().args(["--maxmemory", "1gb", "--maxmemory-policy", "allkeys-lru"]).start();
    let redlock = connect([server.url() + "?eviction=allow"]).await;
    refusal(job(&redlock, "monday")).await;

    server.command(&["CONFIG", "SET", "appendonly", "yes"]);
    assert!(!refusal(job(&redlock, "monday")).await.contains("appendonly"));

    server.command(&["CONFIG", "SET", "maxmemory-policy", "noeviction"]);
    assert_starts(job(&redlock, "monday")).await;
}

#[tokio::test]
async fn a_job_that_has_waited_for_its_node_is_refused_too() {
    let server = stock().start();
    let proxy = Proxy::start(&server);
    proxy.refuse();
    let redlock =
        Redlock::builder().node(proxy.url()).prefix(PREFIX).build_lazy().expect("valid settings");
    let refused = tokio::spawn(refusal(job(&redlock, "monday")));
    let is_down = || matches!(redlock.nodes()[0].health, redquorum::Health::Down(_));
    eventually(clients::SOON, "the first connection fails", is_down).await;
    redlock.check_job("job").await.expect("an outage is no refusal");

    proxy.accept();

    refused.await.expect("refused");
    assert!(!server.exists("locks:job"), "the lock is released");
}

#[tokio::test]
async fn a_node_that_hides_its_persistence_is_not_refused() {
    let node = StandIn::start(&[Omits("aof_enabled")]);

    assert_starts(job(&connect([node.url()]).await, "monday")).await;
}

#[tokio::test]
async fn a_job_is_refused_on_dragonfly_which_has_no_append_only_file() {
    let node = StandIn::start(&[Omits("aof_"), Adds("dragonfly_version", "df-v1.30.0")]);
    let redlock = connect([node.url()]).await;

    refusal(job(&redlock, "monday")).await;
    assert_starts(job(&redlock, "monday").allow_volatile_records()).await;
}

/// A primary without an append-only file, and its replica.
fn group_without_file() -> (Server, Server) {
    let primary = stock().start();
    let replica = super::add_replica(&primary, 1);
    (primary, replica)
}

async fn connect_to_group(url: String) -> Redlock {
    let builder = super::builder([url + "?confirm=1"]).restart_delay(super::TTL);
    builder.on_current_runtime().build().await.expect("connected")
}

/// If the primary restarts empty, its replica copies that.
#[tokio::test]
async fn a_group_without_an_append_only_file_refuses_only_a_single_attempt() {
    let (logs, _capturing) = LogCapture::start();
    let (primary, _replica) = group_without_file();
    let redlock = connect_to_group(primary.url()).await;

    let error = refusal(job(&redlock, "monday")).await;
    assert!(error.contains("one attempt") && error.contains("To get appendonly yes"), "{error}");
    assert!(error.contains("allow_volatile_records") && !error.contains("set confirm"), "{error}");
    redlock.check_job("job").await.expect("it does not know the limit");
    assert_eq!(logs.text().matches("one attempt").count(), 1, "{}", logs.text());

    assert_starts(job(&redlock, "monday").allow_volatile_records()).await;
    assert_starts(job(&redlock, "tuesday").attempts(2)).await;
    assert_starts(redlock.lock("job").once_per("wednesday", RETENTION)).await;

    primary.command(&["CONFIG", "SET", "appendonly", "yes"]);
    assert_starts(job(&redlock, "thursday")).await;
    redlock.check_job("job").await.expect("cured");
    assert_eq!(logs.text().matches("one attempt").count(), 1, "{}", logs.text());
}

/// Its provider replaces a failed primary, instead of restarting it.
#[tokio::test]
async fn a_hosted_group_accepts_a_single_attempt() {
    let (primary, _replica) = group_without_file();
    let node = StandIn::before(primary, &[Lacks("CONFIG")]);

    assert_starts(job(&connect_to_group(node.url()).await, "monday")).await;
}

#[test]
fn a_blocking_job_is_refused_unless_the_settings_allow_it() {
    let server = stock().start();
    let begin = |is_allowed: bool| {
        let settings = json!({ "nodes": server.url(), "allow_volatile_records": is_allowed });
        let settings: Settings = serde_json::from_value(settings).expect("valid settings");
        let redlock = settings.builder().prefix(PREFIX).build_blocking().expect("connected");
        assert_eq!(redlock.check_job("job").is_ok(), is_allowed);
        redlock.lock("job").once_per("monday", RETENTION).begin().map(drop)
    };

    assert!(matches!(begin(false), Err(AcquireError::VolatileRecords { .. })));
    begin(true).expect("started");
}
