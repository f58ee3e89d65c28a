//! What the errors and the log say about a set-up, and to whom.

use clients::{NEVER, SOON, ms};
use harness::Quirk::{Lacks, Omits, Reports};
use harness::{LogCapture, StandIn, eventually};
use redquorum::{NodeVote, OnceStart};

use super::*;

async fn refused_job(redlock: &Redlock) -> AcquireError {
    redlock.lock("job").once_per("monday", NEVER).begin().await.expect_err("volatile records")
}

async fn assert_job_starts(redlock: &Redlock) {
    let start = redlock.lock("job").once_per("monday", NEVER).begin().await;
    assert!(matches!(start, Ok(OnceStart::Due(_))), "{start:?}");
}

/// What a reporter such as `anyhow` prints.
fn chain(error: &dyn std::error::Error) -> String {
    let sources = std::iter::successors(error.source(), |source| source.source());
    sources.fold(error.to_string(), |text, source| format!("{text}: {source}"))
}

#[tokio::test]
async fn a_refused_job_names_the_danger_and_the_steps_of_an_append_only_file() {
    let server = Server::start();

    let advice = format!("{:#}", refused_job(&client([server.url()]).await).await);

    assert!(advice.contains("loses all its data"), "{advice}");
    assert!(advice.contains("\"Change persistence\" in docs/operations.md"), "{advice}");
}

#[tokio::test]
async fn the_steps_that_a_refused_job_names_keep_the_servers_data() {
    let page = include_str!("../../../docs/operations.md");
    let steps =
        page.split("\n#").find(|part| part.contains("# Change persistence")).expect("steps");
    let lines = || steps.lines().map(str::trim);
    let server = Server::builder().config_file().start();
    server.command(&["SET", "cart", "full"]);
    let redlock = client([server.url()]).await;
    refused_job(&redlock).await;

    let configuration = server.info("server", "config_file").expect("a file");
    let is_written = || {
        let mut fields =
            lines().filter(|line| line.starts_with("aof_")).flat_map(|it| it.split_once(':'));
        fields.all(|(name, value)| server.info("persistence", name).as_deref() == Some(value))
    };
    for setting in lines().filter_map(|line| line.strip_prefix("redis-cli -e CONFIG SET ")) {
        let (name, value) = setting.split_once(' ').expect("a value");
        server.command(&["CONFIG", "SET", name, value]);
        eventually(3 * SOON, "the file is written", is_written).await;
        let earlier = std::fs::read_to_string(&configuration).expect("readable");
        std::fs::write(&configuration, format!("{earlier}\n{setting}\n")).expect("writable");
    }
    server.restart();

    assert_eq!(server.get("cart").as_deref(), Some("full"));
    assert_job_starts(&client([server.url()]).await).await;
}

#[tokio::test]
async fn a_hosted_server_that_supports_confirm_runs_jobs_with_a_replica() {
    let node = StandIn::start(&[Lacks("CONFIG")]);
    node.server.command(&["SET", "cart", "full"]);

    let advice = format!("{:#}", refused_job(&client([node.url()]).await).await);

    assert!(advice.contains("add a replica, then set confirm=1"), "{advice}");
    assert!(advice.contains("noeviction"), "{advice}");
    let _replica = add_replica(&node.server, 1);
    let grouped = builder([node.url() + "?confirm=1"]).restart_delay(TTL);
    assert_job_starts(&grouped.build().await.expect("a group")).await;
    assert_eq!(node.server.get("cart").as_deref(), Some("full"));
}

#[tokio::test]
async fn a_hosted_server_without_confirm_is_told_to_move_its_jobs() {
    let node = StandIn::start(&[Lacks("CONFIG"), Omits("master_replid")]);

    let advice = format!("{:#}", refused_job(&client([node.url()]).await).await);

    assert!(advice.contains("another server for jobs") && !advice.contains("confirm"), "{advice}");
}

#[tokio::test]
async fn a_handler_that_shows_an_error_gives_its_caller_no_cure() {
    let (server, primary, evicting, full) =
        (Server::start(), Server::start(), cache(), Server::start());
    let redlock = client([server.url()]).await;
    server.command(&["SET", "locks:cart", "{}"]);
    let _replica = add_replica(&primary, 1);
    let of_primary = builder([primary.url()]).build_lazy().expect("valid settings");
    let of_cache = builder([evicting.url()]).ttl(NEVER).build().await.expect("connected");
    evict(&evicting);
    let of_full = client([full.url()]).await;
    full.command(&["CONFIG", "SET", "maxmemory", "1"]);

    for (error, observed, cure) in [
        (refused_job(&redlock).await, "has appendonly no", "allow_volatile_records"),
        (redlock.acquire("cart").await.expect_err("data"), "not look like", "give locks a prefix"),
        (of_primary.acquire("k").await.expect_err("refused"), "has 1 replica", "?confirm=1"),
        (of_cache.try_acquire("k").await.expect_err("evicted"), "has evicted", "volatile-lru"),
        (of_full.try_acquire("k").await.expect_err("full"), "is full", "raise maxmemory"),
    ] {
        let short = error.to_string();
        assert!(short.contains(observed) && !short.contains(cure), "{short}");
        assert_eq!(format!("{error:#}").matches(cure).count(), 1, "{error:#}");
        assert_eq!(chain(&error), format!("{error:#}"));
    }
}

#[tokio::test]
async fn a_delay_that_an_eviction_began_has_its_true_time_and_cause() {
    let (logs, _capturing) = LogCapture::start();
    let server = cache();
    let redlock = builder([server.url()]).ttl(NEVER).build().await.expect("connected");
    evict(&server);

    redlock.lock("k").wait(ms(500)).await.expect_err("in the delay");

    let node = redlock.nodes().remove(0);
    let NodeVote::TooYoung { remaining: Some(remaining) } = node.vote else { panic!("{node}") };
    assert!(node.data_age.expect("an age") + remaining < NEVER * 11 / 10, "{node:?}");
    assert!(logs.text().contains("since a node has evicted keys"), "{}", logs.text());
    assert!(!logs.text().contains("normal on first use"), "{}", logs.text());
}

#[tokio::test]
async fn only_the_first_wait_on_a_local_server_names_the_test_mode() {
    let (logs, _capturing) = LogCapture::start();
    let server = Server::builder().just_started().start();
    let redlock = client([server.url()]).await;
    assert_serves(&redlock).await;

    server.command(&["FLUSHALL"]);
    eventually(SOON, "the flush is noticed", || !redlock.has_quorum()).await;
    assert_serves(&redlock).await;

    let text = logs.text();
    let naming: Vec<_> = text.lines().filter(|line| line.contains("?mode=test")).collect();
    assert!(matches!(naming[..], [line] if line.contains("two holders")), "{text}");
}

#[tokio::test]
async fn a_placeholder_for_a_replica_counts_as_hidden_replicas() {
    let node = StandIn::start(&[
        Reports("connected_slaves", "1\\r\\nslave0:ip=0.0.0.0,port=0,state=online,offset=9,lag=0"),
        Omits("master_replid"),
    ]);

    let reason = refusal(builder([node.url()])).await;

    assert!(reason.contains("its INFO hides") && !reason.contains("has 1 replica"), "{reason}");
    assert!(reason.contains("fencing tokens with confirm=0"), "{reason}");
    let accepted = client([as_advised(&node.url(), &reason, "confirm=0")]).await;
    let _guard = accepted.lock("k").fenced().await.expect("a fenced lock");
}
