//! A caller can sort errors without listing their variants.

use std::time::Duration;

use redquorum::testing::MemoryNode;
use redquorum::{Error, LockGuard, Redlock};
use tokio::time::sleep;

use crate::runtime::support::start;

const SECOND: Duration = Duration::from_secs(1);
const TTL: Duration = Duration::from_secs(10);

/// The errors of an extension, a release and a resumption, each of a lock that has met `fault`.
async fn errors_after(fault: impl AsyncFn(&MemoryNode)) -> [Error; 3] {
    let (cluster, [redlock]) = start(1).await;
    let guard =
        async |name: &str| -> LockGuard { redlock.lock(name).without_keep_alive().await.unwrap() };
    let (mut extended, released) = (guard("a").await, guard("b").await);
    let parts = guard("c").await.into_parts().await.unwrap();

    fault(cluster.node(0)).await;

    [
        extended.extend(TTL).await.unwrap_err().into(),
        released.release().await.unwrap_err().into(),
        redlock.resume(parts).await.unwrap_err().into(),
    ]
}

#[tokio::test(start_paused = true)]
async fn each_call_reports_a_lost_lock_as_lost() {
    let names = ["a", "b", "c"];
    let expired = errors_after(async |_| sleep(2 * TTL).await).await;
    let deleted = errors_after(async |node| names.iter().for_each(|it| _ = node.forget(it))).await;
    let taken =
        errors_after(async |node| names.iter().for_each(|it| node.put(it, b"rival", Some(TTL))));

    for error in [expired, deleted, taken.await].concat() {
        assert!(error.is_lost(), "{error:?}");
    }

    let (_cluster, [redlock]) = start(1).await;
    let hanging = async |_: &_| std::future::pending::<Result<(), Error>>().await;
    assert!(redlock.lock("k").max_hold(TTL).run(hanging).await.unwrap_err().is_lost());
}

#[tokio::test(start_paused = true)]
async fn an_unconfirmed_call_reports_no_loss() {
    for error in errors_after(async |node| node.crash()).await {
        assert!(!error.is_lost(), "{error:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_refusal_is_retryable_if_it_can_end_by_itself() {
    let (cluster, [redlock, rival, closed]) = start(1).await;
    let node = cluster.node(0);
    let is_retryable = async |redlock: &Redlock, name: &str| {
        let tried = redlock.lock(name).without_waiting().await.unwrap_err();
        let waited = redlock.lock(name).wait(SECOND).await.unwrap_err();
        assert_eq!(tried.is_retryable(), waited.is_retryable(), "{tried:?}, but {waited:?}");
        assert!(!Error::from(waited).is_lost());
        tried.is_retryable()
    };
    let _held = rival.lock("held").await.unwrap();
    node.put("data", br#"{"name": "a page"}"#, None);
    closed.close(SECOND).await;
    let job = || redlock.lock("job").once_per("today", TTL).attempts(1).begin();
    drop(job().await.unwrap());

    assert!(is_retryable(&redlock, "held").await);
    assert!(is_retryable(&closed, "free").await);
    assert!(!is_retryable(&redlock, "").await);
    assert!(!is_retryable(&redlock, "data").await);
    assert!(!job().await.unwrap_err().is_retryable());
    node.crash();
    assert!(is_retryable(&redlock, "free").await);
}
