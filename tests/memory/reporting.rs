//! What the library says about locks that have ended, and about its own errors.

use std::time::Duration;

use harness::LogCapture;
use redquorum::testing::{ManualClock, MemoryCluster, MemoryNode};
use redquorum::{Error, Redlock, ReleaseError};
use tokio::time::sleep;

const TTL: Duration = Duration::from_secs(10);

async fn start() -> (MemoryCluster, Redlock) {
    let cluster = MemoryCluster::new(3);
    let redlock = cluster.builder().build().await.unwrap();
    (cluster, redlock)
}

fn warnings(logs: &LogCapture, text: &str) -> usize {
    logs.text().lines().filter(|line| line.starts_with("WARN") && line.contains(text)).count()
}

#[tokio::test(start_paused = true)]
async fn guards_that_are_dropped_after_their_expiry_warn_once_a_minute() {
    let (_cluster, redlock) = start().await;
    let (logs, _listening) = LogCapture::start();
    drop(redlock.acquire("in time").await.unwrap());
    redlock.lock("renewed").with(async |_| sleep(2 * TTL).await).await.unwrap();
    assert_eq!(warnings(&logs, ""), 0, "{}", logs.text());

    let pool = redlock.semaphore("pool", 3);
    let permit = || pool.acquire().without_keep_alive();
    let permits = tokio::try_join!(permit(), permit(), permit()).unwrap();
    let reader = redlock.rw_lock("data").read().without_keep_alive().await.unwrap();
    sleep(TTL).await;
    drop(permits);
    assert_eq!(warnings(&logs, "remove `without_keep_alive`"), 1, "{}", logs.text());
    sleep(7 * TTL).await;
    assert_eq!(warnings(&logs, "count=2"), 1, "{}", logs.text());
    drop(reader);
    assert_eq!(warnings(&logs, "remove `without_keep_alive`"), 2, "{}", logs.text());
}

#[tokio::test(start_paused = true)]
async fn a_lock_lost_during_scoped_work_is_logged_once() {
    let faults: [(fn(&MemoryNode), _); 4] = [
        (MemoryNode::crash, 9 * TTL),
        (MemoryNode::hang, 9 * TTL),
        (MemoryNode::wipe, 9 * TTL),
        (MemoryNode::wipe, TTL / 10),
    ];
    for (fault, takes) in faults {
        let (cluster, redlock) = start().await;
        let (logs, _listening) = LogCapture::start();
        let work = async |_: &_| {
            cluster.majority().iter().for_each(fault);
            sleep(takes).await;
        };
        redlock.with_lock("report", work).await.unwrap_err();
        sleep(TTL).await;
        assert_eq!(
            (warnings(&logs, "lock lost"), warnings(&logs, "keep_alive")),
            (1, 0),
            "{}",
            logs.text()
        );
    }
}

/// The locks end at different points of their renewal schedule.
#[tokio::test(start_paused = true)]
async fn every_loss_in_an_outage_is_logged_with_its_cause() {
    for fault in [MemoryNode::crash, MemoryNode::hang] {
        let (cluster, redlock) = start().await;
        let (logs, _listening) = LogCapture::start();
        let mut runs = Vec::new();
        for key in 0..50 {
            let work = async |_: &_| std::future::pending::<Result<(), Error>>().await;
            runs.push(tokio::spawn(redlock.lock(format!("k{key}")).run(work)));
            sleep(TTL / 37).await;
        }

        cluster.majority().iter().for_each(fault);

        for run in runs {
            let error = run.await.unwrap().unwrap_err().to_string();
            assert!(
                error.ends_with(
                    "the lock expired (only 1 of 3 nodes replies: no reply from n2, n3)"
                ),
                "{error}"
            );
        }
        let lost = (
            warnings(&logs, "lock lost"),
            warnings(&logs, "cause=\"only 1 of 3 nodes replies: no reply from n2, n3"),
        );
        assert_eq!(lost, (50, 50), "{}", logs.text());
    }
}

/// The process is paused for a TTL, and the holder runs before the renewal task does.
#[tokio::test]
async fn a_loss_is_logged_even_if_no_renewal_was_sent() {
    let clock = ManualClock::new();
    let redlock = MemoryCluster::with_clock(3, clock.clone()).builder().build().await.unwrap();
    let (logs, _listening) = LogCapture::start();
    let (dropped, released) = tokio::try_join!(redlock.acquire("a"), redlock.acquire("b")).unwrap();

    clock.advance(TTL);
    drop(dropped);
    let _ = released.release().await;

    let lost = (warnings(&logs, "lock lost"), warnings(&logs, "no renewal was sent"));
    assert_eq!(lost, (2, 2), "{}", logs.text());
}

/// The process is paused until less validity is left than a round trip takes.
#[tokio::test(start_paused = true)]
async fn a_renewal_that_was_sent_too_late_does_not_blame_the_nodes() {
    let (cluster, redlock) = start().await;
    let (logs, _listening) = LogCapture::start();
    let work = async |_: &_| -> Result<(), Error> {
        sleep(TTL / 100).await;
        cluster.nodes().iter().for_each(|node| node.delay(TTL / 20));
        tokio::time::advance(TTL * 94 / 100).await;
        std::future::pending().await
    };

    let error = redlock.run("k", work).await.unwrap_err().to_string();

    assert!(error.contains("no renewal was sent in time"), "{error}");
    assert_eq!(warnings(&logs, "no renewal was sent in time"), 1, "{}", logs.text());
}

#[tokio::test(start_paused = true)]
async fn revoke_reaches_a_lock_on_the_old_nodes_during_reconfiguration() {
    let cluster = MemoryCluster::new(6);
    let (old, new) = cluster.nodes().split_at(3);
    let build = |next: &[MemoryNode]| {
        Redlock::builder().without_restart_delay().nodes(old).next_nodes(next).build()
    };
    let (holder, operator) = (build(&[]).await.unwrap(), build(new).await.unwrap());
    let mut guard = holder.acquire("report").await.unwrap();

    operator.revoke("report", &guard.value().unwrap()).await.unwrap();
    assert!(guard.extend(TTL).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn only_its_own_holder_can_release_a_revoked_lock() {
    let (_cluster, redlock) = start().await;
    let stale = redlock.acquire("report").await.unwrap().into_parts().await.unwrap();
    sleep(2 * TTL).await;
    let mut guard = redlock.acquire("report").await.unwrap();
    redlock.revoke("report", &guard.value().unwrap()).await.unwrap();
    guard.extend(TTL).await.unwrap_err();
    assert!(!redlock.release_revoked(&stale).await);
    assert!(redlock.try_acquire("report").await.unwrap_err().is_contention());

    assert!(matches!(guard.release().await, Err(ReleaseError::TakenOver { .. })));
    redlock.try_acquire("report").await.unwrap().release().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn errors_name_the_nodes_that_are_missing() {
    let (cluster, redlock) = start().await;
    cluster.nodes()[1..].iter().for_each(MemoryNode::crash);
    sleep(TTL).await;
    let refused = redlock.try_acquire("k").await.unwrap_err().to_string();
    assert_eq!(
        refused,
        "no quorum for lock \"k\": need 2 of 3 nodes, but n2 and n3 are not connected"
    );

    let errors: [Error; 4] = [
        redlock.election("k").leader().await.unwrap_err().into(),
        redlock.list("*").await.unwrap_err().into(),
        redlock.revoke("k", "v").await.unwrap_err().into(),
        redlock.history("k").await.unwrap_err().into(),
    ];
    for error in errors {
        assert!(format!("{error:#}").contains("n3 memory-3 not connected"), "{error:#}");
        assert!(!error.to_string().contains("memory-"), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_impl_from_errors_macro_converts_every_error_type() {
    struct AppError(Error);
    impl From<Error> for AppError {
        fn from(error: Error) -> Self {
            Self(error)
        }
    }
    redquorum::impl_from_errors!(AppError);

    let (_cluster, redlock) = start().await;
    let work = async || -> Result<(), AppError> {
        redlock.with_lock("k", async |_| ()).await?;
        let guard = redlock.acquire("k").await?;
        redlock.try_acquire("k").await?.release().await?;
        Ok(guard.release().await?)
    };
    assert!(work().await.is_err_and(|AppError(error)| error.is_contention()));
}

#[tokio::test]
async fn the_builder_parses_node_lists_from_strings() {
    let text = Redlock::builder().node_list(String::from("a:1, b:2")).next_node_list("c:3\n");
    assert_eq!(
        format!("{text:?}"),
        format!("{:?}", Redlock::builder().nodes(["a:1", "b:2"]).next_nodes(["c:3"]))
    );
    let error = Redlock::builder()
        .node_list("a:1,redis://:Zebra@b:x")
        .build()
        .await
        .unwrap_err()
        .to_string();
    assert!(error.matches("node 2").count() == 1 && !error.contains("Zebra"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn metadata_is_shown_verbatim_and_survives_a_resume() {
    let (_cluster, redlock) = start().await;
    let mut parts =
        redlock.lock("k").metadata("नमस्ते \"é\"\u{202e}").await.unwrap().into_parts().await.unwrap();
    for _ in 0..3 {
        sleep(TTL / 2).await;
        parts = redlock.resume(parts).keep_metadata().await.unwrap().into_parts().await.unwrap();
    }
    assert_eq!(
        redlock.inspect("k").await.unwrap().holder_info().unwrap().to_string(),
        "नमस्ते \"é\"\\u{202e}"
    );
}
