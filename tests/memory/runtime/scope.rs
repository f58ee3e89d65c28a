//! Scoped work under a lock: every way in which it can end, and every context from which it can be
//! started.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use redquorum::testing::{ManualClock, MemoryCluster};
use redquorum::{AcquireError, LockGuard, Lost, Redlock, WithLockError};

use super::support::{
    KEY, TTL, WEATHERS, Weather, cancelled_after, client, heal, holders, nothing_is_left, start,
    start_with_ttl,
};

/// The lock is held for as long as the work takes, for any number of TTLs, and released when the
/// result is there.
#[tokio::test(start_paused = true)]
async fn the_lock_is_held_during_the_work_and_released_after_it() {
    let (cluster, [redlock]) = start_with_ttl(3).await;

    let result = redlock
        .with_lock(KEY, async |guard| {
            for _ in 0..100 {
                tokio::time::sleep(TTL / 10).await;
                assert!(guard.is_valid() && holders(&cluster) >= 2);
            }
            4711
        })
        .await;

    assert_eq!(result.unwrap(), 4711);
    assert!(holders(&cluster) <= 1, "a quorum confirmed the release");
    nothing_is_left(&cluster, &redlock, "afterwards").await;
}

/// The work's own error comes back untouched and in time, with all nodes hung when the lock is
/// released.
#[tokio::test(start_paused = true)]
async fn with_lock_returns_the_work_error_even_if_the_release_fails() {
    let cluster = MemoryCluster::new(3);
    let redlock = cluster.builder().ttl(TTL).reply_timeout(TTL / 50).build().await.expect("nodes");
    let started = tokio::time::Instant::now();

    let result: Result<Result<(), &str>, _> = redlock
        .with_lock(KEY, async |_| {
            cluster.nodes().iter().for_each(|node| node.hang());
            Err("disk full")
        })
        .await;

    assert_eq!(result.unwrap(), Err("disk full"));
    assert!(started.elapsed() <= Duration::from_millis(120), "{:?}", started.elapsed());
    nothing_is_left(&cluster, &redlock, "afterwards").await;
}

/// If the nodes lost the lock during short work, only the release shows it. Then the work did not
/// succeed: the error has its output, and says what happened.
#[tokio::test(start_paused = true)]
async fn a_loss_detected_at_release_is_reported() {
    for (rival, wanted) in [(false, Lost::Forgotten), (true, Lost::TakenOver)] {
        let (cluster, [redlock]) = start_with_ttl(3).await;

        let result = redlock
            .with_lock(KEY, async |_| {
                for node in cluster.nodes() {
                    node.forget(KEY);
                    if rival {
                        node.put(KEY, b"rival", None);
                    }
                }
                "four pages"
            })
            .await;

        let Err(WithLockError::Lost { reason, output: Some("four pages"), .. }) = result else {
            panic!("{result:?}")
        };
        assert_eq!(reason, wanted);
    }
}

/// If the lock is not acquired, the error is that of the acquire, and the work does not begin.
#[tokio::test(start_paused = true)]
async fn work_does_not_start_without_the_lock() {
    let (_cluster, [redlock]) = start_with_ttl(3).await;
    let _held = redlock.acquire(KEY).await.unwrap();

    let result = redlock.lock(KEY).without_waiting().with(async |_| panic!("begun")).await;

    let Err(WithLockError::Acquire(AcquireError::Held { .. })) = result else {
        panic!("{result:?}")
    };
}

/// Invariant (rule 8): with all nodes hung, the work is dropped by the end of validity, and the
/// error gives the reason.
#[tokio::test(start_paused = true)]
async fn with_lock_cancels_the_work_before_a_lost_lock_expires() {
    struct Dropped(Arc<AtomicBool>);
    impl Drop for Dropped {
        fn drop(&mut self) {
            self.0.store(true, Ordering::SeqCst);
        }
    }
    let (cluster, [redlock]) = start_with_ttl(3).await;
    let dropped = Arc::new(AtomicBool::new(false));
    let mut hung = None;

    let result = redlock
        .with_lock(KEY, async |guard| {
            let _dropped = Dropped(dropped.clone());
            tokio::time::sleep(3 * TTL).await;
            cluster.nodes().iter().for_each(|node| node.hang());
            hung = Some((tokio::time::Instant::now(), guard.remaining()));
            std::future::pending::<()>().await;
        })
        .await;

    let Err(WithLockError::Lost { reason: Lost::Expired, key, output: None }) = result else {
        panic!("{result:?}")
    };
    let (hung, remaining) = hung.unwrap();
    let told = hung.elapsed();
    assert!(
        told <= remaining && told + Duration::from_millis(5) >= remaining,
        "{told:?} of {remaining:?}"
    );
    assert!(dropped.load(Ordering::SeqCst));
    assert_eq!(key.as_bytes(), KEY.as_bytes());
    nothing_is_left(&cluster, &redlock, "afterwards").await;
}

/// Work that holds the lock for longer than the maximum is dropped at that time.
#[tokio::test(start_paused = true)]
async fn with_lock_cancels_the_work_at_max_hold() {
    let (cluster, [redlock]) = start_with_ttl(3).await;
    let started = tokio::time::Instant::now();

    let result = redlock
        .lock(KEY)
        .max_hold(3 * TTL)
        .with(async |_| std::future::pending::<()>().await)
        .await;

    let Err(WithLockError::Lost { reason: Lost::MaxHoldReached, .. }) = result else {
        panic!("{result:?}")
    };
    assert!(started.elapsed() <= 3 * TTL, "{:?}", started.elapsed());
    nothing_is_left(&cluster, &redlock, "afterwards").await;
}

/// Work may block its thread beyond the end of its lock, so that nothing can stop it. The caller
/// then learns that the lock was lost, and finds the work's output in the error, also if that
/// output is an error itself. Work that ends exactly at the end of validity is too late; one
/// nanosecond earlier is in time.
#[tokio::test(flavor = "current_thread")]
async fn work_that_outlasts_its_lock_returns_an_error() {
    for (beyond, in_time) in [(-1_i64, true), (0, false), (1, false), (3_600_000_000_000, false)] {
        let clock = ManualClock::new();
        let cluster = MemoryCluster::with_clock(3, clock.clone());
        let redlock = client(&cluster).await;
        let until = move |guard: &LockGuard| {
            Duration::from_nanos((guard.remaining().as_nanos() as i64 + beyond) as u64)
        };

        let plain = redlock.with_lock(KEY, async |guard| clock.advance(until(guard))).await;
        let failed: Result<Result<u32, &str>, _> = redlock
            .lock("another")
            .with(async |guard| {
                clock.advance(until(guard));
                Err("disk full")
            })
            .await;
        let boxed = redlock.lock("a third").with_boxed(|guard| {
            let clock = clock.clone();
            Box::pin(async move {
                clock.advance(until(guard));
                42
            })
        });
        let boxed = boxed.await;

        if in_time {
            assert!(plain.is_ok(), "{plain:?}");
            assert_eq!(failed.expect("held"), Err("disk full"));
            assert_eq!(boxed.expect("held"), 42);
            continue;
        }
        let Err(WithLockError::Lost { reason: Lost::Expired, key, output: Some(()) }) = plain
        else {
            panic!("{beyond} ns beyond the end: {plain:?}")
        };
        assert_eq!(key.as_bytes(), KEY.as_bytes());
        assert_eq!(failed.map_err(WithLockError::into_output), Err(Some(Err("disk full"))));
        assert_eq!(boxed.map_err(WithLockError::into_output), Err(Some(42)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_panic_in_the_work_releases_the_lock() {
    let (cluster, [redlock]) = start_with_ttl(3).await;

    let work = tokio::spawn(redlock.lock(KEY).with(async |_| {
        tokio::time::sleep(TTL).await;
        panic!("on purpose");
    }));

    assert!(work.await.unwrap_err().is_panic());
    tokio::time::sleep(Duration::from_millis(1)).await;
    assert_eq!(holders(&cluster), 0);
}

/// If the call is dropped at any await, under any fault, the work is gone and no key is left.
#[tokio::test(start_paused = true)]
async fn with_lock_cancelled_at_any_await_leaves_no_key() {
    for weather in WEATHERS {
        for polls in 0..30 {
            let (cluster, [redlock]) = start(5).await;
            weather.set(&cluster);

            let work = redlock.with_lock(KEY, async |_| {
                for _ in 0..3 {
                    tokio::time::sleep(TTL).await;
                }
            });
            let ended = cancelled_after(polls, work).await;

            nothing_is_left(&cluster, &redlock, &format!("{weather:?} after {polls} polls")).await;
            if ended.is_some() && weather != Weather::Contended {
                break;
            }
            heal(&cluster);
        }
    }
}

/// Closing the client cancels the work with `Lost::Closed`, and releases the lock.
#[tokio::test(start_paused = true)]
async fn closing_the_client_cancels_the_work_of_with_lock() {
    let (cluster, [redlock]) = start_with_ttl(3).await;
    let work = tokio::spawn(redlock.lock(KEY).with(async |_| std::future::pending::<()>().await));
    tokio::time::sleep(2 * TTL).await;
    let closing = tokio::time::Instant::now();

    assert!(redlock.close(3 * TTL).await, "the lock is released after the deadline");

    let took = closing.elapsed();
    assert!(took >= 3 * TTL && took < 4 * TTL, "{took:?}");
    let result = work.await.unwrap();
    assert!(matches!(result, Err(WithLockError::Lost { reason: Lost::Closed, .. })), "{result:?}");
    tokio::time::sleep(Duration::from_millis(1)).await;
    assert_eq!(holders(&cluster), 0);
}

// The following functions mainly have to compile. They are the places from which real programs
// start work.

struct Service {
    redlock: Redlock,
    name: String,
}

impl Service {
    /// From a method, with `self` borrowed by the work.
    async fn method(&self) -> Result<usize, WithLockError<usize>> {
        self.redlock.with_lock(&self.name, async |guard| guard.key().len() + self.name.len()).await
    }

    /// From a method whose caller spawns what it returns.
    fn spawned(self: Arc<Self>) -> tokio::task::JoinHandle<Result<usize, WithLockError<usize>>> {
        tokio::spawn(async move { self.method().await })
    }

    /// From a method that says itself that its future can be spawned.
    fn sendable(&self) -> impl Future<Output = Result<usize, WithLockError<usize>>> + Send {
        self.redlock.lock(&self.name).with(async |guard| {
            tokio::task::yield_now().await;
            guard.key().len()
        })
    }
}

/// From a trait, with a future that can be spawned.
trait Job {
    fn run(&self, redlock: &Redlock) -> impl Future<Output = Result<u32, WithLockError>> + Send;
}

struct Count(u32);

impl Job for Count {
    async fn run(&self, redlock: &Redlock) -> Result<u32, WithLockError> {
        let mut sum = 0;
        redlock
            .with_lock(KEY, async |guard| {
                for step in 0..self.0 {
                    tokio::task::yield_now().await;
                    sum += step * u32::from(guard.is_valid());
                }
            })
            .await?;
        Ok(sum)
    }
}

/// From a trait that is used as an object.
trait BoxedJob: Send + Sync {
    fn run<'a>(
        &'a self,
        redlock: &'a Redlock,
    ) -> Pin<Box<dyn Future<Output = Result<u32, WithLockError>> + Send + 'a>>;
}

impl BoxedJob for Count {
    fn run<'a>(
        &'a self,
        redlock: &'a Redlock,
    ) -> Pin<Box<dyn Future<Output = Result<u32, WithLockError>> + Send + 'a>> {
        Box::pin(async move { Job::run(self, redlock).await })
    }
}

/// In a function that is generic over the work and awaits it.
async fn generic<T>(
    redlock: &Redlock,
    work: impl AsyncFnOnce(&LockGuard) -> T,
) -> Result<T, WithLockError<T>> {
    redlock.lock(KEY).ttl(TTL).with(async |guard| work(guard).await).await
}

type Work<'g, T> = Pin<Box<dyn Future<Output = T> + Send + 'g>>;

/// In a function that is generic over the work and spawns it.
fn generic_spawned<T, F>(
    redlock: &Redlock,
    work: F,
) -> tokio::task::JoinHandle<Result<T, WithLockError<T>>>
where
    F: for<'g> FnOnce(&'g LockGuard) -> Work<'g, T> + Send + 'static,
    T: Send + 'static,
{
    tokio::spawn(redlock.lock(KEY).with_boxed(work))
}

/// In a function that is generic over a future.
fn generic_future<F>(
    redlock: &Redlock,
    work: F,
) -> tokio::task::JoinHandle<Result<F::Output, WithLockError<F::Output>>>
where
    F: Future<Output: Send> + Send + 'static,
{
    tokio::spawn(redlock.lock(KEY).with(async move |_| work.await))
}

/// Work under a lock can be started, and spawned, from methods, traits, trait objects and generic
/// functions.
#[tokio::test(start_paused = true)]
async fn scoped_work_compiles_in_methods_traits_and_generics() {
    let (_cluster, [redlock]) = start_with_ttl(3).await;
    let service = Arc::new(Service { redlock: redlock.clone(), name: KEY.to_owned() });

    assert_eq!(service.method().await.unwrap(), 2 * KEY.len());
    assert_eq!(service.clone().spawned().await.unwrap().unwrap(), 2 * KEY.len());
    assert_eq!(service.sendable().await.unwrap(), KEY.len());
    let job = tokio::spawn({
        let redlock = redlock.clone();
        async move { Job::run(&Count(4), &redlock).await }
    });
    assert_eq!(job.await.unwrap().unwrap(), 6);
    let jobs: Vec<Box<dyn BoxedJob>> = vec![Box::new(Count(3)), Box::new(Count(2))];
    for (job, sum) in jobs.iter().zip([3, 1]) {
        assert_eq!(job.run(&redlock).await.unwrap(), sum);
    }
    assert!(generic(&redlock, async |guard| guard.is_valid()).await.unwrap());
    let owned = String::from("moved in");
    let lent =
        generic_spawned(&redlock, |guard| Box::pin(async move { (guard.is_valid(), owned) }));
    assert_eq!(lent.await.unwrap().unwrap(), (true, "moved in".to_owned()));
    assert_eq!(generic_future(&redlock, async { 3 }).await.unwrap().unwrap(), 3);
}
