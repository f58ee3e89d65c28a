//! Executors that run a woken task at once, inside `wake`. The task may then use any guard, so the
//! client must not wait for a mutex that the waking thread holds.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Wake, Waker};

use futures::FutureExt;
use harness::ends;
use redquorum::{LockGuard, Lost};
use tokio::runtime::Builder;

use super::support::{KEY, start_with_ttl};

/// Passes a guard to `action` inside the first wake-up after its lock has ended.
struct Inline {
    guard: Mutex<Option<LockGuard>>,
    action: Box<dyn Fn(LockGuard) + Send + Sync>,
    task: Waker,
}

impl Wake for Inline {
    fn wake(self: Arc<Self>) {
        let ended = self.guard.lock().unwrap().take_if(|guard| !guard.is_valid());
        ended.into_iter().for_each(&self.action);
        self.task.wake_by_ref();
    }
}

/// Awaits `future` with an [`Inline`] waker.
async fn with_inline<F: IntoFuture>(
    future: F,
    guard: LockGuard,
    action: impl Fn(LockGuard) + Send + Sync + 'static,
) -> F::Output {
    let task = poll_fn(|cx| cx.waker().clone().into()).await;
    let inline =
        Arc::new(Inline { guard: Mutex::new(Some(guard)), action: Box::new(action), task });
    let waker = Waker::from(inline.clone());
    let mut future = pin!(future.into_future());
    let output = poll_fn(|_| future.as_mut().poll(&mut Context::from_waker(&waker))).await;
    assert!(inline.guard.lock().unwrap().is_none(), "the action did not run");
    output
}

fn does_not_hang(test: impl Future<Output = ()> + Send + 'static) {
    let runtime = Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
    ends("an inline waker", move || runtime.block_on(test));
}

#[test]
fn an_inline_waker_may_drop_a_write_guard_without_deadlock() {
    does_not_hang(async {
        let (_cluster, [redlock]) = start_with_ttl(3).await;
        let lock = redlock.rw_lock(KEY);
        let expiring = lock.write().without_keep_alive().await.unwrap();

        let next = with_inline(lock.write(), expiring, drop).await.unwrap();

        next.release().await.unwrap();
    });
}

#[test]
fn an_inline_waker_may_use_a_lost_guard_without_deadlock() {
    does_not_hang(async {
        let (cluster, [redlock]) = start_with_ttl(3).await;
        let guard = redlock.lock(KEY).await.unwrap();
        let value = guard.value();
        let (sender, releases) = std::sync::mpsc::channel();
        cluster.nodes().iter().for_each(|node| assert!(node.forget(KEY)));

        let lost = with_inline(guard.lost(), guard, move |guard| {
            assert_eq!((guard.value(), guard.report().nodes().len()), (value.clone(), 3));
            let mut release = Box::pin(guard.release());
            assert!(release.as_mut().now_or_never().is_none());
            sender.send(release).unwrap();
        });

        assert_eq!(lost.await, Lost::Forgotten);
        let release = releases.try_recv().unwrap();
        assert!(release.await.is_err());
    });
}
