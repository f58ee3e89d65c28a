//! Closing a client, and using it after its runtime has ended.

use std::time::Duration;

use harness::LogCapture;
use redquorum::testing::MemoryCluster;
use redquorum::{AcquireError, BuildError, InvalidRequest, ResumeError};

use super::support::{KEY, cancelled_after, holders, spawn_close, start};

/// `close` returns true only if all cleanups are done, including pending ones that no task has
/// started yet.
#[tokio::test(start_paused = true)]
async fn close_counts_cleanups_that_have_not_started() {
    let (cluster, [redlock]) = start(3).await;
    let guard = redlock.acquire(KEY).await.unwrap();
    cluster.nodes().iter().for_each(|node| node.crash());
    tokio::time::sleep(Duration::from_millis(10)).await;
    let healer = tokio::spawn({
        let cluster = cluster.clone();
        async move {
            tokio::time::sleep(Duration::from_millis(300)).await;
            cluster.nodes().iter().for_each(|node| node.heal());
        }
    });

    drop(guard);
    let settled = redlock.close(Duration::from_secs(3)).await;

    healer.await.unwrap();
    assert!(settled, "there was time enough");
    assert_eq!(holders(&cluster), 0, "settled means deleted");
}

#[tokio::test(start_paused = true)]
async fn close_names_a_bounded_number_of_the_locks_that_keep_it_waiting() {
    // The warning comes after 5 s, or at an earlier deadline.
    for (deadline, warned_after) in [(20, 5), (2, 2)] {
        let (logs, _capture) = LogCapture::start();
        let (_cluster, [redlock]) = start(3).await;
        let names = (0..100).map(|number| format!("room:{number:02}"));
        let _guards = redlock.lock_all(names).await.unwrap();

        let closing = spawn_close(&redlock, Duration::from_secs(deadline));
        tokio::time::sleep(Duration::from_millis(1_000 * warned_after + 100)).await;

        let text = logs.text();
        let warnings: Vec<_> = text.lines().filter(|line| line.contains("`close`")).collect();
        let [warning] = warnings[..] else { panic!("{warnings:#?}") };
        assert!(warning.starts_with("WARN") && warning.contains("count=100"), "{warning}");
        assert!(warning.contains("room:00"), "{warning}");
        assert!(warning.matches("room:").count() <= 10, "{warning}");
        closing.await.unwrap();
        assert_eq!(logs.text().matches(warning).count(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn an_ordinary_close_names_no_lock() {
    let (logs, _capture) = LogCapture::start();
    let (cluster, [redlock]) = start(3).await;
    let guard = redlock.lock(KEY).await.unwrap();

    // The work ends within seconds. Only its cleanup on a hung node takes longer.
    let closing = spawn_close(&redlock, Duration::from_secs(9));
    tokio::time::sleep(Duration::from_secs(4)).await;
    cluster.node(2).hang();
    drop(guard);
    closing.await.unwrap();

    assert!(!logs.text().contains("`close`"), "{}", logs.text());
}

/// A closing client serves no new requests, so it is not ready, although its nodes are healthy.
#[tokio::test(start_paused = true)]
async fn has_quorum_is_false_while_the_client_closes() {
    let (cluster, [redlock]) = start(3).await;
    let guard = redlock.acquire(KEY).await.unwrap();
    assert!(redlock.has_quorum());
    // The release is under way for as long as a node hangs.
    cluster.node(2).hang();
    drop(guard);
    let closing = spawn_close(&redlock, Duration::from_secs(9));
    tokio::time::sleep(Duration::from_millis(50)).await;

    assert!(!closing.is_finished() && !redlock.has_quorum());
}

/// A client that is closing grants no lock, at whatever point its acquire was, and leaves no key of
/// it.
#[tokio::test(start_paused = true)]
async fn a_closing_client_grants_no_lock() {
    for polls in 1..10 {
        let (cluster, [redlock]) = start(3).await;
        let mut acquire = Box::pin(redlock.acquire(KEY));
        let early = cancelled_after(polls, &mut acquire).await;
        if let Some(guard) = early {
            assert!(guard.is_ok());
            break;
        }
        // The acquiring task is not polled while its replies arrive and the client closes.
        let closing = spawn_close(&redlock, Duration::from_secs(1));
        tokio::time::sleep(Duration::from_millis(100)).await;

        let outcome = acquire.await;

        assert!(matches!(outcome, Err(AcquireError::Closed)), "{outcome:?}");
        assert!(closing.await.unwrap(), "after {polls} polls: the undo was written before the end");
        assert_eq!(holders(&cluster), 0);
    }
}

/// A client that is closing resumes no lock. The parts stay good for another client.
#[tokio::test(start_paused = true)]
async fn a_closing_client_refuses_to_resume_a_lock() {
    let (_cluster, [here, there]) = start(3).await;
    let parts = here.acquire(KEY).await.unwrap().into_parts().await.unwrap();
    let held = there.acquire("another").await.unwrap();
    let closing = spawn_close(&there, Duration::from_secs(1));
    tokio::time::sleep(Duration::from_millis(10)).await;

    let refused = there.resume(parts.clone()).await;

    assert!(matches!(refused, Err(ResumeError::Closed)), "{refused:?}");
    drop(here.resume(parts).await.unwrap());
    drop(held);
    assert!(closing.await.unwrap());
}

/// A client whose runtime has ended fails at once, instead of waiting for replies that cannot
/// arrive.
#[test]
fn client_of_an_ended_runtime_is_closed() {
    let build = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let first = build();
    let redlock = first.block_on(async { MemoryCluster::new(3).builder().build().await.unwrap() });
    drop(first);

    let outcome = build().block_on(async { redlock.lock(KEY).wait_forever().await });

    assert!(matches!(outcome, Err(AcquireError::RuntimeEnded)), "{outcome:?}");
}

#[test]
fn close_returns_false_if_the_runtime_ended_while_a_renewed_lock_was_held() {
    let build = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let first = build();
    let (redlock, guard) = first.block_on(async {
        let redlock = MemoryCluster::new(3).builder().build().await.unwrap();
        let guard = redlock.lock(KEY).await.unwrap();
        (redlock, guard)
    });
    drop(first);

    assert!(!build().block_on(redlock.close(Duration::from_secs(60))));

    assert!(guard.is_valid());
}

/// A client name that servers would reject is refused at once. Otherwise its connections would be
/// unnamed, and `doctor` would miss the client during a node change.
#[tokio::test(start_paused = true)]
async fn an_invalid_client_name_is_refused() {
    let cluster = MemoryCluster::new(3);
    for name in ["billing service", "bill\ning", "Abrechnung für März"] {
        let built = cluster.builder().client_name(name).build().await;
        let refused =
            matches!(&built, Err(BuildError::Invalid(InvalidRequest::MalformedClientName { .. })));
        assert!(refused, "{name}: {built:?}");
    }
    let redlock = cluster.builder().client_name("billing-1.example:eu/west").build().await.unwrap();
    assert!(redlock.client_name().starts_with("billing-1.example:eu/west@"));
}

/// If foreign code panics in one of the client's tasks, the client closes instead of running
/// without that task.
#[tokio::test(start_paused = true)]
async fn a_panic_in_a_task_closes_the_client() {
    let (cluster, [redlock]) = start(3).await;
    let guard = redlock.lock(KEY).await.unwrap();
    let _log = tracing::subscriber::set_default(LogCapture::full());

    // The renewal warns of the loss.
    cluster.nodes().iter().for_each(|node| _ = node.forget(KEY));
    guard.lost().await;
    tokio::time::sleep(Duration::from_secs(1)).await;

    assert!(!redlock.has_quorum());
    assert!(matches!(redlock.acquire(KEY).await, Err(AcquireError::Closed)));
}

/// A pause of zero is refused, since the other tasks of the thread would never run. With the
/// shortest pause they run.
#[tokio::test(start_paused = true)]
async fn retry_delays_always_yield_to_other_tasks() {
    let cluster = MemoryCluster::new(3);
    let zero =
        cluster.builder().retry_delay(Duration::ZERO, Duration::from_millis(1)).build().await;
    let expected = InvalidRequest::ZeroTimeout { name: "first retry pause" };
    assert!(matches!(zero, Err(BuildError::Invalid(error)) if error == expected));

    let shortest = Duration::from_nanos(1);
    let redlock = cluster.builder().retry_delay(shortest, shortest).build().await.unwrap();
    cluster.nodes().iter().for_each(|node| node.crash());
    tokio::time::sleep(Duration::from_millis(1)).await;
    let others = tokio::spawn(async {
        for _ in 0..20 {
            tokio::task::yield_now().await;
        }
    });

    let outcome = redlock.lock(KEY).wait(Duration::from_secs(2)).await;

    assert!(matches!(outcome, Err(AcquireError::TimedOut { .. })));
    assert!(others.is_finished());
}
