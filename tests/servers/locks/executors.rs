//! Runs the client's futures on every kind of executor, and after the client's runtime has ended.

use std::pin::Pin;
use std::thread;
use std::time::{Duration, Instant};

use clients::{NEVER, SOON, without_timeouts};
use harness::{PREFIX, ends, eventually_blocking, prefixed};
use redquorum::{
    AcquireError, BuildError, ChangeError, ExtendError, Lost, Redlock, RedlockBuilder,
    ReleaseError, ResumeError,
};
use tokio::runtime::{Builder, Runtime};

const KEY: &str = "k";

type Work = Pin<Box<dyn Future<Output = ()> + Send>>;

/// An executor's name, and how it runs a future to its end.
type Executor = (&'static str, fn(Work));

fn executors() -> [Executor; 7] {
    [
        ("tokio, current thread, all", |work| {
            Builder::new_current_thread().enable_all().build().unwrap().block_on(work)
        }),
        ("tokio, current thread, bare", |work| {
            Builder::new_current_thread().build().unwrap().block_on(work)
        }),
        ("tokio, threads, all", |work| {
            in_a_task(
                &Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap(),
                work,
            )
        }),
        ("tokio, threads, bare", |work| {
            in_a_task(&Builder::new_multi_thread().worker_threads(1).build().unwrap(), work)
        }),
        ("futures", |work| futures::executor::block_on(work)),
        ("smol", |work| smol::block_on(work)),
        ("pollster", |work| pollster::block_on(work)),
    ]
}

fn in_a_task(runtime: &Runtime, work: Work) {
    runtime.block_on(runtime.spawn(work)).unwrap();
}

fn home() -> Runtime {
    Builder::new_multi_thread().enable_all().worker_threads(1).build().unwrap()
}

/// A client that runs on the caller's runtime, and ends with it.
async fn client(server: &harness::Server) -> Redlock {
    builder(server).on_current_runtime().build().await.unwrap()
}

fn builder(server: &harness::Server) -> RedlockBuilder {
    Redlock::builder().node(server.url()).prefix(PREFIX).without_restart_delay()
}

/// Every public async function, with the lock free and with the lock held by another client.
async fn every_call(redlock: Redlock, server: &str) {
    // The same server with a user is another address, so the client connects anew.
    redlock.change_nodes([server.replace("redis://", "redis://default@")], []).await.unwrap();
    let wait = Duration::from_millis(100);
    let mut guard = redlock.acquire(KEY).await.unwrap();
    assert!(matches!(redlock.lock(KEY).wait(wait).await, Err(AcquireError::TimedOut { .. })));
    assert!(redlock.try_acquire(KEY).await.is_err());
    assert!(redlock.inspect(KEY).await.unwrap().holder().is_some());
    guard.extend(Duration::from_secs(10)).await.unwrap();
    let parts = guard.into_parts().await.unwrap();
    redlock.resume(parts).await.unwrap().release().await.unwrap();
    let short = redlock.lock(KEY).max_hold(Duration::from_millis(1_200)).await.unwrap();
    assert_eq!(short.lost().await, Lost::MaxHoldReached);
    drop(short);
    assert_eq!(redlock.with_lock(KEY, async |_| 7).await.unwrap(), 7);
    assert_eq!(redlock.lock(KEY).with_boxed(|_| Box::pin(async { 8 })).await.unwrap(), 8);
    let mut renewed = redlock.lock(KEY).await.unwrap();
    renewed.extend(Duration::from_secs(10)).await.unwrap();
    renewed.release().await.unwrap();
}

/// Rule 10: every executor may poll a client's futures, also one without timers, and each call
/// ends. The futures use the timers of the client's runtime.
#[test]
fn every_async_method_works_on_any_executor() {
    let (home, server) = (home(), harness::Server::start());
    for (name, run) in executors() {
        let (on_home, building, url) =
            (home.block_on(client(&server)), builder(&server), server.url());
        ends(name, move || {
            run(Box::pin(async move {
                every_call(on_home.clone(), &url).await;
                assert!(on_home.close(SOON).await);
                let redlock = building.build().await.unwrap();
                every_call(redlock.clone(), &url).await;
                assert!(redlock.close(SOON).await);
            }));
        });
    }
}

/// After the client's runtime has ended, each call ends on every executor, with an error that says
/// so.
#[test]
fn a_client_outlives_its_runtime_on_every_executor() {
    let server = harness::Server::start();
    for (name, run) in executors() {
        for in_background in [false, true] {
            let home = home();
            let (redlock, mut guard, other, parts) = home.block_on(async {
                let redlock = client(&server).await;
                let guard = redlock.acquire(format!("{name} {in_background} 1")).await.unwrap();
                let other = redlock.lock(format!("{name} {in_background} 2")).await.unwrap();
                let parts = redlock.acquire(format!("{name} {in_background} 3")).await.unwrap();
                (redlock, guard, other, parts.into_parts().await.unwrap())
            });
            if in_background {
                home.shutdown_background()
            } else {
                drop(home)
            }
            eventually_blocking(SOON, "the tasks end", || !redlock.has_quorum());
            let url = server.url();
            ends(name, move || {
                run(Box::pin(async move {
                    let forever = redlock.lock(KEY).wait_forever().await;
                    assert!(matches!(forever, Err(AcquireError::RuntimeEnded)), "{forever:?}");
                    let once = redlock.try_acquire(KEY).await;
                    assert!(matches!(once, Err(AcquireError::RuntimeEnded)), "{once:?}");
                    assert!(redlock.with_lock(KEY, async |_| ()).await.is_err());
                    assert_eq!(redlock.inspect(KEY).await.unwrap().holder(), None);
                    let resumed = redlock.resume(parts).await;
                    assert!(matches!(resumed, Err(ResumeError::RuntimeEnded)), "{resumed:?}");
                    let changed = redlock
                        .change_nodes([url.replace("redis://", "redis://default@")], [])
                        .await;
                    assert!(matches!(changed, Err(ChangeError::RuntimeEnded)), "{changed:?}");
                    let extended = guard.extend(Duration::from_secs(10)).await;
                    assert!(matches!(extended, Err(ExtendError::Closed { .. })), "{extended:?}");
                    let released = guard.release().await;
                    assert!(matches!(released, Err(ReleaseError::Closed { .. })), "{released:?}");
                    drop(other.lost());
                    drop(other);
                    assert!(!redlock.close(NEVER).await, "locks were left to their TTL");
                }));
            });
        }
    }
}

/// The error says that the runtime in which the client was built has ended. Waiters get it as soon
/// as that happens.
#[test]
fn using_a_client_from_an_ended_runtime_explains_the_error() {
    let server = harness::Server::start();
    let first = home();
    let redlock = first.block_on(client(&server));
    let guard = first.block_on(redlock.acquire(KEY)).unwrap();
    let waiting = redlock.clone();
    let waiter =
        thread::spawn(move || pollster::block_on(async { waiting.lock(KEY).wait_forever().await }));
    first.block_on(clients::until_waiting(&redlock, KEY, 1));
    drop(first);

    let said = home().block_on(redlock.acquire("other")).unwrap_err();

    assert!(said.to_string().contains("runtime that the client was built in has ended"), "{said}");
    ends("a waiter", move || {
        let ended = waiter.join().unwrap();
        assert!(matches!(ended, Err(AcquireError::RuntimeEnded)), "{ended:?}");
    });
    drop(guard);
}

/// When the client's runtime ends, all waiters end at once: those in the queue, and those that wait
/// until the nodes are old enough to vote.
#[test]
fn waiters_end_with_the_runtime_of_the_client() {
    const WAITERS: usize = 100;
    let server = harness::Server::builder().just_started().start();
    for old_enough in [true, false] {
        let home = home();
        let builder = without_timeouts([server.url()]).on_current_runtime();
        let builder = match old_enough {
            true => builder.without_restart_delay(),
            false => builder.restart_delay(Duration::from_secs(3_600)),
        };
        let redlock = home.block_on(builder.build()).unwrap();
        let held = old_enough.then(|| home.block_on(redlock.acquire(KEY)).unwrap());
        let waits = (0..WAITERS)
            .map(|_| redlock.lock(KEY).wait_forever().into_future())
            .collect::<Vec<_>>();
        let waiter =
            thread::spawn(move || futures::executor::block_on(futures::future::join_all(waits)));
        thread::sleep(Duration::from_millis(500));
        assert!(!waiter.is_finished());

        drop(home);

        eventually_blocking(SOON, "the waiters end", || waiter.is_finished());
        for outcome in waiter.join().unwrap() {
            assert!(matches!(outcome, Err(AcquireError::RuntimeEnded)), "{outcome:?}");
        }
        drop(held);
    }
}

/// A thread may be in `block_on` on the client's runtime handle while that runtime shuts down.
/// Tokio's own timers would panic.
#[test]
fn block_on_during_runtime_shutdown_returns_an_error() {
    let server = harness::Server::start();
    for round in 0..20 {
        let home = home();
        let redlock = home.block_on(client(&server));
        // The last one is left to its TTL.
        let key = format!("{KEY} {round}");
        let held = home.block_on(redlock.acquire(&key)).unwrap();
        let waits =
            [redlock.lock(&key).wait_forever(), redlock.lock(&key).wait(Duration::from_secs(60))];
        let waiters = waits.map(|lock| {
            let handle = home.handle().clone();
            thread::spawn(move || handle.block_on(lock.into_future()))
        });
        home.block_on(clients::until_waiting(&redlock, &key, 2));
        let connections = server.total_connections_received();
        let handle = home.handle().clone();
        let changing = redlock.clone();
        let url = server.url().replace("redis://", "redis://default@");
        let changer = thread::spawn(move || handle.block_on(changing.change_nodes([url], [])));
        eventually_blocking(SOON, "the change has begun", || {
            server.total_connections_received() > connections
        });

        drop(home);

        for waiter in waiters {
            let ended = waiter.join().expect("no panic");
            assert!(matches!(ended, Err(AcquireError::RuntimeEnded)), "{ended:?}");
        }
        let changed = changer.join().expect("no panic");
        assert!(matches!(changed, Err(ChangeError::RuntimeEnded)), "{changed:?}");
        drop(held);
    }
}

#[test]
fn a_runtime_shutdown_while_new_nodes_connect_is_reported_as_such() {
    let server = harness::Server::start();
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let home = home();
    let redlock = home.block_on(client(&server));
    let handle = home.handle().clone();
    let present = server.url();
    let next = format!("redis://{}", silent.local_addr().unwrap());
    let changer = thread::spawn(move || handle.block_on(redlock.change_nodes([present], [next])));
    let _connection = silent.accept().unwrap();

    drop(home);

    let changed = changer.join().expect("no panic");
    assert!(matches!(changed, Err(ChangeError::RuntimeEnded)), "{changed:?}");
}

/// A runtime that exists but is not driven blocks no guard call. The remaining work is done when it
/// resumes.
#[test]
fn a_stalled_runtime_does_not_block_guard_calls() {
    let server = harness::Server::start();
    let home = Builder::new_current_thread().enable_all().build().unwrap();
    let (redlock, [mut renewed, transferred, own]) = home.block_on(async {
        let redlock = client(&server).await;
        let renewed = redlock.lock(KEY).await.unwrap();
        let transferred = redlock.lock("transferred").ttl(NEVER).await.unwrap();
        let own = redlock.acquire("own").await.unwrap();
        (redlock, [renewed, transferred, own])
    });

    ends("the calls of guards", move || {
        pollster::block_on(async {
            let extended = renewed.extend(Duration::from_secs(10)).await;
            assert!(matches!(extended, Err(ExtendError::Unconfirmed { .. })), "{extended:?}");
            for guard in [renewed, own] {
                let released = guard.release().await;
                assert!(matches!(released, Err(ReleaseError::Unconfirmed { .. })), "{released:?}");
            }
            drop(transferred.into_parts().await.unwrap());
        });
    });

    home.block_on(async {
        assert!(redlock.close(SOON).await);
    });
    assert_eq!(
        [KEY, "own", "transferred"].map(|key| server.exists(&prefixed(key))),
        [false, false, true]
    );
}

#[test]
fn a_runtime_without_timers_or_io_is_refused() {
    let server = harness::Server::start();
    let bare = Builder::new_current_thread;
    let runtimes = [bare().build(), bare().enable_time().build(), bare().enable_io().build()];
    for runtime in runtimes {
        let built = runtime.unwrap().block_on(builder(&server).on_current_runtime().build());
        assert!(matches!(built, Err(BuildError::NoRuntime)), "{built:?}");
    }
    let built = bare()
        .enable_all()
        .build()
        .unwrap()
        .block_on(builder(&server).on_current_runtime().build());
    assert!(built.is_ok(), "{built:?}");
}

/// After close, extensions and releases end at once, and their errors say so, even before any task
/// has noticed the close.
#[tokio::test]
async fn extend_and_release_fail_at_once_after_close() {
    let server = harness::Server::start();
    let redlock = client(&server).await;
    let (mut guard, mut renewed) =
        (redlock.lock("a").without_keep_alive().await.unwrap(), redlock.lock("b").await.unwrap());

    assert!(!redlock.close(Duration::from_millis(10)).await);

    let extended = guard.extend(Duration::from_secs(10)).await;
    assert!(matches!(extended, Err(ExtendError::Closed { .. })), "{extended:?}");
    assert!(matches!(
        renewed.extend(Duration::from_secs(10)).await,
        Err(ExtendError::Expired { .. })
    ));
    tokio::time::sleep(Duration::from_millis(50)).await;
    let released = guard.release().await;
    assert!(matches!(released, Err(ReleaseError::Closed { .. })), "{released:?}");
}

/// Otherwise a client on the same runtime could never reconnect.
#[tokio::test]
async fn a_loop_of_calls_that_fail_at_once_lets_other_tasks_run() {
    let server = harness::Server::start();
    let redlock = client(&server).await;
    server.kill9();
    for inspects in [false, true] {
        // Calls wait for one attempt to reconnect.
        redlock.try_acquire(KEY).await.expect_err("the node is down");
        let other = tokio::spawn(async {});
        for _ in 0..200 {
            match inspects {
                true => drop(redlock.inspect(KEY).await),
                false => drop(redlock.try_acquire(KEY).await),
            }
        }
        assert!(other.is_finished(), "inspects: {inspects}");
    }
}

/// A loop of extensions while the nodes are down does not use up the processor.
#[tokio::test]
async fn extending_in_a_tight_loop_is_rate_limited() {
    let server = harness::Server::start();
    let redlock = client(&server).await;
    let (mut guard, mut renewed) =
        (redlock.acquire("a").await.unwrap(), redlock.lock("b").await.unwrap());
    server.kill9();
    harness::eventually(clients::SOON, "the server is missed", || !redlock.has_quorum()).await;

    let (began, mut calls) = (Instant::now(), 0);
    while began.elapsed() < Duration::from_secs(1) {
        assert!(matches!(
            guard.extend(Duration::from_secs(10)).await,
            Err(ExtendError::Unconfirmed { .. })
        ));
        assert!(matches!(
            renewed.extend(Duration::from_secs(10)).await,
            Err(ExtendError::Unconfirmed { .. })
        ));
        calls += 2;
    }

    assert!(calls <= 22, "{calls} calls in a second");
}
