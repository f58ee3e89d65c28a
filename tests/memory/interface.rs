//! Checks the auto traits of the public futures. `make compat` checks those of the named types.

use std::time::Duration;

use redquorum::*;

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
    send(|redlock| redlock.lock("k").every(Duration::MAX, async |_| Ok::<_, Error>(())));
    send(|redlock| {
        redlock.election("k").campaign("me").lead(Duration::MAX, async |_| Ok::<_, Error>(()))
    });
    send(|_| Redlock::builder().build());
    of_guard(|guard| guard.release());
    of_guard(|guard| guard.into_parts());
    of_guard(|mut guard| async move { guard.extend(Duration::ZERO).await });
    watch(|guard| guard.lost());

    fn unreachable<T>() -> T {
        unreachable!("nothing here is run")
    }
}

/// An `async fn` has these traits only as long as its body does, and no signature shows a change.
#[test]
fn futures_keep_their_released_auto_traits() {
    fn send(_: impl Future + Send) {}
    fn sync(_: impl Future + Send + Sync) {}
    fn any<T>() -> T {
        unreachable!("nothing here is run")
    }

    let _compiles = |redlock: Redlock, parts: LockParts| {
        sync(Redlock::connect("", ""));
        sync(Redlock::builder().build());
        sync(redlock.inspect("k"));
        sync(redlock.inspect_permits("k"));
        sync(redlock.history("k"));
        sync(redlock.revoke("k", "v"));
        sync(redlock.release_revoked(&parts));
        sync(redlock.change_nodes([""], [""]));
        sync(redlock.close(Duration::ZERO));
        sync(redlock.election("k").leader());
        sync(any::<LockGuard>().release());
        sync(any::<LockGuard>().extend(Duration::ZERO));
        sync(any::<LockGuard>().into_parts());
        sync(any::<MultiLockGuard>().release());
        sync(any::<MultiLockGuard>().extend(Duration::ZERO));
        sync(any::<SemaphorePermit>().release());
        sync(any::<SemaphorePermit>().extend(Duration::ZERO));
        sync(any::<ReadGuard>().release());
        sync(any::<ReadGuard>().extend(Duration::ZERO));
        sync(any::<Leadership>().release());
        sync(any::<Leadership>().resign());
        sync(any::<OnceGuard>().mark_done());
        sync(any::<OnceGuard>().mark_failed(""));
        sync(any::<OnceRequest>().success());
        sync(any::<OnceGuard>().release());
        sync(any::<OnceGuard>().extend(Duration::ZERO));
        sync(any::<Leadership>().extend(Duration::ZERO));
        sync(Guard::release(any::<LockGuard>()));
        sync(Guard::extend(&mut any::<LockGuard>(), Duration::ZERO));

        send(redlock.acquire("k"));
        send(redlock.try_acquire("k"));
        send(redlock.run("k", async |_| Ok::<_, redquorum::Error>(())));
        send(redlock.try_run("k", async |_| Ok::<_, redquorum::Error>(())));
        send(redlock.with_lock("k", async |_| ()));
        send(redlock.lock("k").run(async |_| Ok::<_, redquorum::Error>(())));
        send(redlock.lock("k").try_run(async |_| Ok::<_, redquorum::Error>(())));
        send(redlock.lock("k").run_to_completion(async |_| Ok::<_, redquorum::Error>(())));
        send(redlock.lock("k").try_run_to_completion(async |_| Ok::<_, redquorum::Error>(())));
        send(any::<OnceRequest>().begin());
        send(any::<LeaderStream>().next());
        send(redlock.lock("k").with(async |_| ()));
        send(any::<OnceRequest>().run(async |_| Ok::<_, redquorum::Error>(())));
        send(any::<OnceRequest>().run_reporting(async |_| Ok::<_, redquorum::Error>(())));
    };
}
