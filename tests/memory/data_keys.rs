//! A lock's key that holds an application's data is an error, and no message shows that data.

use std::time::Duration;

use harness::LogCapture;
use redquorum::testing::MemoryCluster;
use redquorum::{AcquireError, Redlock};
use tokio::time::timeout;

const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3_600);
const HINT: &str = "if the key holds data, give locks a prefix, or names of their own";
const DELAY_ADVICE: &str = "set `restart_delay`";
const DATA: &[u8] = br#"{"card":4711}"#;

fn nodes_with(value: &[u8]) -> MemoryCluster {
    let cluster = MemoryCluster::new(3);
    for node in cluster.nodes() {
        node.set_age(HOUR);
        node.put("cache", value, Some(HOUR));
    }
    cluster
}

async fn client(cluster: &MemoryCluster) -> Redlock {
    cluster.builder().restart_delay(10 * SECOND).build().await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_refusal_by_data_is_no_contention() {
    let redlock = client(&nodes_with(DATA)).await;

    for request in [redlock.lock("cache").without_waiting(), redlock.lock("cache").wait(5 * SECOND)]
    {
        let error = request.await.unwrap_err();
        assert!(
            !error.is_contention() && format!("{error:#}").matches(HINT).count() == 1,
            "{error:#}"
        );
    }
    let job = redlock.lock("cache").once_per("1", HOUR).without_waiting().allow_volatile_records();
    assert!(matches!(job.begin().await, Err(AcquireError::NotALock { .. })));
}

#[tokio::test(start_paused = true)]
async fn each_client_warns_once_and_without_the_data() {
    let (logs, _capturing) = LogCapture::start();
    let cluster = nodes_with(DATA);

    let is_warning = |line: &&str| line.contains(HINT) && !line.starts_with("DEBUG");
    for clients in 1..=2 {
        let redlock = client(&cluster).await;
        assert!(redlock.try_run("cache", async |_| anyhow::Ok(())).await.is_err());
        redlock.change_nodes(cluster.nodes(), cluster.majority()).await.unwrap();
        assert!(redlock.try_run("cache", async |_| anyhow::Ok(())).await.is_err());

        assert_eq!(logs.text().lines().filter(is_warning).count(), clients);
    }
    assert!(!logs.text().lines().any(|line| line.contains(HINT) && line.contains("card")));
    for warning in logs.text().lines().filter(is_warning) {
        assert!(
            warning.starts_with("WARN")
                && warning.ends_with("key=cache")
                && !warning.contains("card")
        );
    }
}

/// A session's token may be another library's lock, so it gets neither warning.
#[tokio::test(start_paused = true)]
async fn an_endless_wait_warns_of_data_or_of_a_long_ttl_but_not_of_both() {
    let (owner, token) = (b"9F86D081884C7D659A2FEAA0C55AD015", b"9f86d081884c7d659a2feaa0c55ad015");
    for (value, expected) in [(DATA, Some(HINT)), (owner, Some(DELAY_ADVICE)), (token, None)] {
        let (logs, _capturing) = LogCapture::start();
        let redlock = client(&nodes_with(value)).await;

        timeout(5 * SECOND, redlock.lock("cache").wait_forever()).await.unwrap_err();
        redlock.inspect("cache").await.unwrap();

        for warning in [HINT, DELAY_ADVICE] {
            assert_eq!(logs.text().contains(warning), expected == Some(warning), "{warning}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn holders_readers_and_revoked_locks_are_not_taken_for_data() {
    let (logs, _capturing) = LogCapture::start();
    let redlock = client(&nodes_with(b"n4bQgYhMfWWaL+qgxVrQFQ==")).await;
    let _held = redlock.acquire("held").await.unwrap();
    let _read = redlock.rw_lock("read").read().await.unwrap();
    let revoked = redlock.acquire("revoked").await.unwrap();
    redlock.revoke("revoked", &revoked.value().unwrap()).await.unwrap();

    for key in ["cache", "held", "read", "revoked"] {
        let error = redlock.lock(key).wait(SECOND).await.unwrap_err();
        assert!(error.is_contention() && !format!("{error:#}").contains(HINT), "{error}");
    }
    assert!(!logs.text().contains(HINT));
}

#[tokio::test(start_paused = true)]
async fn data_on_a_minority_does_not_hide_a_holder() {
    for node in 0..3 {
        let cluster = MemoryCluster::new(3);
        cluster.node(node).put("cache", DATA, Some(HOUR));
        let redlock = cluster.builder().build().await.unwrap();
        let _held = redlock.acquire("cache").await.unwrap();

        for wait in [Duration::ZERO, 5 * SECOND] {
            let error = redlock.lock("cache").wait(wait).await.unwrap_err();
            assert!(error.is_contention(), "{error:#}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn messages_show_only_the_length_of_a_foreign_value() {
    for value in ["9f86d081884c7d659a2feaa0c55ad015", r#"{"token":"9f86d081"}"#] {
        let (logs, _capturing) = LogCapture::start();
        let redlock = client(&nodes_with(value.as_bytes())).await;
        let length = format!("a foreign value of {} bytes", value.len());

        for wait in [Duration::ZERO, 5 * SECOND] {
            let error = redlock.lock("cache").wait(wait).await.unwrap_err();
            let text = format!("{error:#} {error:?}");
            assert!(text.contains(&length) && !text.contains("9f86"), "{text}");
        }
        let seen = redlock.inspect("cache").await.unwrap();
        assert_eq!(seen.holder(), Some(length.as_str()));
        assert!(!seen.to_string().contains("9f86"), "{seen}");
        assert!(seen.value().unwrap().contains("9f86"), "a program can ask for it");

        redlock.revoke("cache", seen.value().unwrap()).await.unwrap();
        assert!(!redlock.inspect("cache").await.unwrap().to_string().contains("9f86"));
        assert!(!logs.text().contains("9f86"), "{}", logs.text());
    }
}

#[tokio::test(start_paused = true)]
async fn foreign_values_of_one_length_are_not_one_holder() {
    let cluster = MemoryCluster::new(3);
    for (node, value) in cluster.nodes().iter().zip(["a", "b", "c"]) {
        node.put("cache", value.as_bytes(), Some(HOUR));
    }
    let redlock = cluster.builder().build().await.unwrap();

    assert_eq!(redlock.inspect("cache").await.unwrap().holder(), None);
}

#[tokio::test(start_paused = true)]
async fn an_inspection_shows_data_only_to_who_asks_for_it() {
    let inspection = client(&nodes_with(DATA)).await.inspect("cache").await.unwrap();

    assert!(!format!("{inspection} {inspection:?}").contains("card"), "{inspection:?}");
    assert!(inspection.value().unwrap().contains("card"));
}
