//! Checks that the public types are thread-safe, and that errors are small.

use std::error::Error;
use std::fmt::{Debug, Display};
use std::time::Duration;

use redquorum::*;

#[test]
fn public_types_are_send_and_sync() {
    fn check<T: Send + Sync + Unpin + Debug + 'static>() {}
    check::<Redlock>();
    check::<RedlockBuilder>();
    check::<NodeAddress>();
    check::<LockRequest>();
    check::<ResumeRequest>();
    check::<LockGuard>();
    check::<LockParts>();
    check::<FencingToken>();
    check::<Report>();
    check::<NodeReport>();
    check::<Outcome>();
    check::<Inspection>();
    check::<NodeInspection>();
    check::<NodeState>();
    check::<NodeStatus>();
    check::<Health>();
    check::<NodeVote>();
    check::<NodeList>();
    check::<Role>();
    check::<Persistence>();
    check::<Lost>();
    check::<testing::MemoryCluster>();
    check::<testing::MemoryNode>();
    check::<testing::ManualClock>();
    check::<blocking::Redlock>();
    check::<blocking::LockRequest>();
    check::<blocking::ResumeRequest>();
    check::<blocking::LockGuard>();
}

/// Every future can be spawned. The signatures promise it, so that it stays true.
#[test]
fn all_futures_may_be_spawned() {
    fn send<F: Future + Send>(_: impl FnOnce(Redlock) -> F) {}
    fn owned<F: IntoFuture<IntoFuture: Send + 'static>>(_: impl FnOnce(Redlock) -> F) {}
    fn of_guard<F: Future + Send>(_: impl FnOnce(LockGuard) -> F) {}
    fn watch<F: Future<Output = Lost> + Send + Sync + 'static>(_: impl FnOnce(&LockGuard) -> F) {}

    owned(|redlock| redlock.lock("k"));
    owned(|redlock| {
        let parts: LockParts = unreachable();
        redlock.resume(parts)
    });
    send(|redlock| async move { redlock.acquire("k").await });
    send(|redlock| async move { redlock.try_acquire("k").await });
    send(|redlock| async move { redlock.inspect("k").await });
    send(|redlock| async move { redlock.close(Duration::ZERO).await });
    send(|redlock| async move { redlock.with_lock("k", async |_| ()).await });
    send(|redlock| redlock.lock("k").with_boxed(|_| Box::pin(async {})));
    send(|_| Redlock::builder().build());
    of_guard(|guard| guard.release());
    of_guard(|guard| guard.into_parts());
    of_guard(|mut guard| async move { guard.extend(Duration::ZERO).await });
    watch(|guard| guard.lost());

    fn unreachable<T>() -> T {
        unreachable!("nothing here is run")
    }
}

/// Every error can go through channels, boxes and threads, can be stored, and is small enough to be returned by value.
#[test]
fn errors_are_thread_safe_and_small() {
    fn check<T: Error + Send + Sync + Unpin + Clone + Display + 'static>() -> usize {
        size_of::<T>()
    }
    let sizes = [
        ("BuildError", check::<BuildError>()),
        ("ChangeError", check::<ChangeError>()),
        ("InvalidRequest", check::<InvalidRequest>()),
        ("AcquireError", check::<AcquireError>()),
        ("ExtendError", check::<ExtendError>()),
        ("ReleaseError", check::<ReleaseError>()),
        ("Lost", check::<Lost>()),
        ("ResumeError", check::<ResumeError>()),
        ("WithLockError", check::<WithLockError>()),
    ];
    for (name, size) in sizes {
        assert!(size <= 128, "{name}: {size} bytes");
    }
}
