//! The `debug` log tells each request's story, and messages state only what the client has seen.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use harness::LogCapture;
use redquorum::Redlock;
use redquorum::testing::{ManualClock, MemoryCluster, MemoryNode};
use tokio::time::{sleep, timeout};

const TTL: Duration = Duration::from_secs(10);

async fn start() -> (MemoryCluster, Redlock) {
    let cluster = MemoryCluster::new(3);
    let redlock = cluster.builder().prefix("app:").build().await.unwrap();
    (cluster, redlock)
}

/// Checks that these messages come in this order, in lines that have all of `fields`.
#[track_caller]
fn assert_story(logs: &LogCapture, fields: &[&str], messages: &[&str]) {
    let text = logs.text();
    let mut lines = text.lines().filter(|line| fields.iter().all(|field| line.contains(field)));
    for message in messages {
        assert!(
            lines.any(|line| line.contains(&format!("message={message} "))),
            "{message}:\n{text}"
        );
    }
}

/// The log's field for the holder that `status` shows.
async fn holder_field(redlock: &Redlock) -> String {
    format!("holder={}", redlock.inspect("k").await.unwrap().holder().expect("held"))
}

#[tokio::test(start_paused = true)]
async fn a_request_is_logged_from_its_queueing_to_its_release() {
    let (logs, _listening) = LogCapture::start();
    let (cluster, redlock) = start().await;
    cluster.nodes().iter().for_each(|node| node.put("app:k", b"another", Some(TTL)));

    let guard = redlock.lock("k").await.unwrap();
    let holder = holder_field(&redlock).await;
    sleep(TTL).await;
    guard.release().await.unwrap();

    assert_story(&logs, &["key=app:k"], &["queued", "acquired"]);
    assert_story(&logs, &["key=app:k", &holder], &["acquired", "renewed", "releasing", "released"]);
}

#[tokio::test(start_paused = true)]
async fn each_other_end_of_a_lock_is_logged_with_its_holder() {
    let (logs, _listening) = LogCapture::start();
    let (cluster, redlock) = start().await;

    let guard = redlock.lock("k").await.unwrap();
    let holder = holder_field(&redlock).await;
    drop(redlock.resume(guard.into_parts().await.unwrap()).await.unwrap());
    assert_story(&logs, &["key=app:k", &holder], &["transferred", "resumed", "releasing"]);

    let guard = redlock.lock("k").await.unwrap();
    let holder = holder_field(&redlock).await;
    cluster.nodes().iter().for_each(MemoryNode::wipe);
    guard.lost().await;
    drop(guard);
    assert_story(&logs, &["key=app:k", &holder], &["acquired", "lock lost"]);
}

#[tokio::test(start_paused = true)]
async fn a_request_that_gets_no_lock_is_logged_once() {
    let (logs, _listening) = LogCapture::start();
    let (_cluster, redlock) = start().await;
    let _held = redlock.lock("k").await.unwrap();

    redlock.lock("k").await.unwrap_err();
    redlock.lock_all(["k", "l"]).ttl(2 * TTL).await.unwrap_err();
    timeout(TTL, redlock.lock("k")).await.unwrap_err();

    let story = ["queued", "request failed", "request failed", "queued", "request cancelled"];
    assert_story(&logs, &["key=app:k"], &story);
    assert_story(&logs, &["gave up after 30"], &["request failed"]);
    assert_eq!(logs.text().matches("message=request ").count(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_renewals_votes_are_in_the_span_extend() -> io::Result<()> {
    // Keeps other tests' threads from disabling the log's callsites.
    drop(LogCapture::default());
    let file = tempfile::NamedTempFile::new()?;
    let subscriber =
        tracing_subscriber::fmt().with_ansi(false).with_max_level(tracing::Level::DEBUG);
    let subscriber = subscriber.with_writer(Arc::new(file.reopen()?)).finish();
    let _listening = tracing::subscriber::set_default(subscriber);
    let (cluster, redlock) = start().await;
    cluster.node(2).delay(Duration::from_millis(20));

    let _guard = redlock.lock("k").await.unwrap();
    sleep(Duration::from_secs(4)).await;

    let text = std::fs::read_to_string(file.path())?;
    let in_span = || text.lines().filter(|line| line.contains("extend{key=app:k}"));
    let count = |message| in_span().filter(|line| line.contains(message)).count();
    assert_eq!((count(" vote "), count(" renewed ")), (3, 1), "{text}");
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_wait_that_times_out_makes_no_node_look_slow() {
    let (cluster, redlock) = start().await;
    cluster.nodes().iter().for_each(|node| node.delay(Duration::from_millis(2)));
    let other = cluster.builder().build().await.unwrap();
    let _held = other.lock("app:k").await.unwrap();

    let error = redlock.lock("k").await.unwrap_err();

    let text = format!("{error:#}");
    assert!(error.report().unwrap().nodes().iter().all(|node| node.elapsed < TTL / 100), "{text}");
    assert!(text.contains("at the last poll of its queue"), "{text}");
    assert!(text.contains("were received 30.0s ago"), "{text}");
}

#[tokio::test(start_paused = true)]
async fn an_inspection_does_not_count_the_waiters_of_a_silent_node_as_none() {
    let (cluster, redlock) = start().await;
    let _held = redlock.lock("k").await.unwrap();
    let _waiter = tokio::spawn(redlock.lock("k").into_future());
    sleep(TTL / 100).await;
    cluster.nodes().iter().find(|node| node.waiting("app:k") == 1).expect("a queue").hang();

    let text = redlock.inspect("k").await.unwrap().to_string();

    assert!(text.contains(", 0 waiting on the nodes that replied\n"), "{text}");
}

#[tokio::test]
async fn a_process_that_pauses_after_sending_its_renewal_is_not_said_to_have_sent_none() {
    let clock = ManualClock::new();
    let cluster = MemoryCluster::with_clock(1, clock.clone());
    let redlock = cluster.builder().build().await.unwrap();
    let guard = redlock.lock("k").await.unwrap();
    let pausing = clock.clone();
    cluster.node(0).observe(move |operation, _| {
        if operation.extends() {
            pausing.advance(TTL);
        }
    });

    clock.advance(TTL / 3);
    guard.lost().await;

    let cause = guard.extension_failure().expect("a cause");
    assert!(cause.starts_with("a renewal started in time"), "{cause}");
}
