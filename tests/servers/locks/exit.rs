//! The end of a program, of a runtime and of a client that was not closed.

use std::cell::RefCell;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, mpsc};
use std::time::Instant;
use std::{panic, thread};

use clients::{SOON, builder, client, lock_keys, ms};
use futures::future::try_join_all;
use harness::{LogCapture, Mode, Proxy, Server, ServerSet, alone};
use redquorum::{Credentials, LockGuard};
use tokio::runtime::{Builder, Runtime};

fn current_thread() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

fn multi_thread() -> Runtime {
    Builder::new_multi_thread().worker_threads(4).enable_all().build().unwrap()
}

/// Runs `work` on a thread with this name. A process would exit as soon as "main" has ended.
/// Returns what a `static` would keep.
fn on_thread<T: Send + 'static>(name: &str, work: impl FnOnce() -> T + Send + 'static) -> T {
    thread::Builder::new().name(name.into()).spawn(work).unwrap().join().unwrap()
}

/// Gives the guard to a task that ends only with its runtime.
fn hold_in_a_task(guard: LockGuard) {
    tokio::spawn(async move {
        let _guard = guard;
        std::future::pending::<()>().await;
    });
}

/// The runtime drops its tasks in no fixed order. Unless the main thread has used the client, a
/// process would exit as soon as that drop has returned.
#[test]
fn guards_in_tasks_are_released_before_the_program_ends() {
    harness::no_late_replies("the end of a program waits only 500 ms for its releases");
    let cluster = ServerSet::start(3);
    let links = cluster.proxies();
    links.iter().for_each(|link| link.requests(Mode::Delay(ms(20))));
    let without_timers = || Builder::new_multi_thread().worker_threads(2).build().unwrap();
    for (name, nodes_released) in [("main", 3), ("other", 2)] {
        for (runtime, keeps_client) in [
            (current_thread(), false),
            (multi_thread(), false),
            (multi_thread(), true),
            (without_timers(), true),
        ] {
            let building = builder(links.iter().map(Proxy::url));
            let _redlock = on_thread(name, move || {
                runtime.block_on(async {
                    let redlock = building.build().await.unwrap();
                    // Blocks, since one of the runtimes has no timers.
                    let are_up =
                        || redlock.nodes().iter().all(|node| node.health == redquorum::Health::Up);
                    harness::eventually_blocking(clients::SOON, "every node is connected", are_up);
                    let requests =
                        (0..300).map(|key| redlock.lock(format!("k{key}")).into_future());
                    futures::future::try_join_all(requests)
                        .await
                        .unwrap()
                        .into_iter()
                        .for_each(hold_in_a_task);
                    keeps_client.then_some(redlock)
                })
            });

            let released = cluster.iter().filter(|server| lock_keys(server).is_empty()).count();
            assert!(released >= nodes_released, "{name}: {released} nodes");
        }
    }
}

/// A runtime or a blocking client in a `static` is never dropped.
#[test]
fn the_end_of_the_main_thread_releases_dropped_guards() {
    let server = Server::start();
    let link = Proxy::start(&server);
    link.requests(Mode::Delay(ms(50)));

    let building = builder([link.url()]);
    let _runtime = on_thread("main", || {
        let runtime = current_thread();
        runtime
            .block_on(async { drop(building.build().await.unwrap().acquire("a").await.unwrap()) });
        runtime
    });
    let left_by_async = lock_keys(&server);

    let building = builder([link.url()]);
    let _redlock = on_thread("main", || {
        let redlock = building.build_blocking().unwrap();
        drop(redlock.lock("b").acquire().unwrap());
        redlock
    });

    assert_eq!([left_by_async, lock_keys(&server)].concat(), Vec::<String>::new());
}

#[test]
fn locks_that_cannot_be_released_at_exit_cause_one_warning() {
    if !alone("locks::exit::locks_that_cannot_be_released_at_exit_cause_one_warning") {
        return;
    }
    let logs = LogCapture::default();
    tracing::subscriber::set_global_default(logs.clone()).unwrap();
    for (earlier, cause) in ["leaked", "frozen", "on the runtime"].into_iter().enumerate() {
        let server = Arc::new(Server::start());
        let mut building = builder([server.url()]);
        if cause == "on the runtime" {
            building = building.on_current_runtime();
        }
        let node = server.clone();

        let guards = on_thread("main", move || {
            let runtime = current_thread();
            let mut guards = runtime.block_on(async {
                let redlock = building.build().await.unwrap();
                vec![redlock.acquire("a").await.unwrap(), redlock.acquire("b").await.unwrap()]
            });
            if cause == "frozen" {
                node.freeze();
                guards.clear();
            }
            guards
        });
        drop(guards);

        assert_eq!(
            logs.text().matches("call `close`").count(),
            earlier + 1,
            "{cause}: {}",
            logs.text()
        );
    }
}

/// The guard outlives the runtime in which it was acquired.
#[test]
fn the_end_of_a_runtime_does_not_warn_of_held_locks() {
    let server = Server::start();
    for name in ["main", "other"] {
        let building = builder([server.url()]);

        let logged = on_thread(name, || {
            let (logs, _listening) = LogCapture::start();
            let guard = current_thread()
                .block_on(async { building.build().await.unwrap().acquire("k").await });
            current_thread().block_on(guard.unwrap().release()).unwrap();
            logs.text()
        });

        assert!(!logged.contains("`close`"), "{name}: {logged}");
    }
}

/// If it waited for the hung node, no end could take less than 500 ms.
#[test]
fn the_end_of_a_runtime_does_not_wait_for_a_hung_minority() {
    let cluster = ServerSet::start(3);
    for (name, keeps_client) in [("main", true), ("main", false), ("other", true), ("other", false)]
    {
        let times = (0..5).map(|_| {
            let hung = Proxy::start(&cluster[2]);
            let urls = [cluster[0].url(), cluster[1].url(), hung.url()];

            on_thread(name, move || {
                let runtime = current_thread();
                let _redlock = runtime.block_on(async {
                    let redlock = client(urls).await;
                    hung.black_hole();
                    drop(redlock.acquire("k").await.unwrap());
                    keeps_client.then_some(redlock)
                });
                let started = Instant::now();
                drop(runtime);
                started.elapsed()
            })
        });
        let took = times.min().unwrap();

        assert!(took < ms(400), "{name}, keeps the client: {keeps_client}: {took:?}");
    }
}

/// A caught panic counts too, since it ends a program that is built with `panic = "abort"`.
#[test]
fn no_kind_of_runtime_panics_at_its_end() {
    static PANICS: AtomicUsize = AtomicUsize::new(0);
    thread_local! {
        static RUNTIME: RefCell<Option<Runtime>> = const { RefCell::new(None) };
    }
    if !alone("locks::exit::no_kind_of_runtime_panics_at_its_end") {
        return;
    }
    let report = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        PANICS.fetch_add(1, Ordering::SeqCst);
        report(panic);
    }));
    let server = Server::start();
    let link = Proxy::start(&server);
    link.requests(Mode::Delay(ms(20)));
    let without_timers = || Builder::new_current_thread().build().unwrap();
    for name in ["main", "other"] {
        // On the caller's runtime, the connection may end before a task that holds a guard.
        for (start, is_thread_local, building, end_guard) in [
            (
                without_timers as fn() -> Runtime,
                false,
                builder([link.url()]),
                hold_in_a_task as fn(LockGuard),
            ),
            (current_thread, true, builder([link.url()]), hold_in_a_task),
            (current_thread, true, builder([link.url()]).on_current_runtime(), drop),
        ] {
            let _redlock = on_thread(name, move || {
                RUNTIME.set(None);
                let runtime = start();
                let redlock = runtime.block_on(async {
                    let redlock = building.build().await.unwrap();
                    let guards =
                        try_join_all((0..10).map(|key| redlock.acquire(format!("k{key}")))).await;
                    guards.unwrap().into_iter().for_each(end_guard);
                    redlock
                });
                RUNTIME.set(is_thread_local.then_some(runtime));
                redlock
            });

            assert_eq!(lock_keys(&server), [""; 0], "{name}, in a thread-local: {is_thread_local}");
        }
    }
    assert_eq!(PANICS.load(Ordering::SeqCst), 0);
}

/// A blocking client calls the credentials provider on its thread, so that can block it as a log
/// writer can.
#[test]
fn dropping_a_blocking_client_returns_although_its_thread_is_blocked() {
    let server = Server::start();
    server.command(&["ACL", "SETUSER", "locks", "on", ">secret", "~*", "&*", "+@all"]);
    let gate = Arc::new(Mutex::new(()));
    let (called, calls) = mpsc::channel();
    let passing = gate.clone();
    let building = builder([server.url()]).credentials_provider(move |_| {
        called.send(()).unwrap();
        drop(passing.lock());
        async { Ok::<_, String>(Credentials::new("locks", "secret")) }
    });
    let redlock = building.build_blocking().unwrap();
    let _closed = gate.lock().unwrap();
    calls.try_iter().count();
    server.command(&["CLIENT", "KILL", "USER", "locks"]);
    calls.recv_timeout(SOON).expect("the client reconnects");

    let (dropped, has_dropped) = mpsc::channel();
    thread::spawn(move || {
        drop(redlock);
        dropped.send(())
    });

    assert_eq!(has_dropped.recv_timeout(SOON), Ok(()));
}
