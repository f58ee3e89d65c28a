//! The client's own thread: it keeps locks while the caller's runtime is blocked, and stays out of the application's way.

use std::sync::{Arc, LazyLock, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use clients::{SOON, builder, client, keys_left, lock_keys, ms};
use harness::{LogCapture, Mode, Proxy, Server, ServerSet, eventually};
use redquorum::{Credentials, Redlock};
use tokio::runtime::{Builder, Runtime};

const TTL: Duration = Duration::from_secs(2);

fn current_thread() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

fn multi_thread() -> Runtime {
    Builder::new_multi_thread().worker_threads(4).enable_all().build().unwrap()
}

/// The work blocks before its first `await`, in a spawned task.
#[test]
fn work_that_blocks_its_worker_keeps_the_lock() {
    let cluster = ServerSet::start(3);
    for runtime in [current_thread(), multi_thread()] {
        let redlock = runtime.block_on(builder(cluster.urls()).ttl(TTL).build()).unwrap();

        let work = runtime.spawn(redlock.lock("k").with(async |_| thread::sleep(TTL + TTL / 2)));

        runtime.block_on(work).unwrap().expect("renewed meanwhile");
    }
}

/// Each `#[tokio::test]` has a runtime of its own, and the first one initializes the `static`.
#[test]
fn a_lazily_built_client_serves_one_runtime_after_another() {
    let cluster = ServerSet::start(3);
    let redlock = LazyLock::new(|| builder(cluster.urls()).build_lazy().unwrap());
    for runtime in [current_thread, multi_thread, current_thread] {
        runtime().block_on(async {
            let _guard = redlock.try_acquire("k").await.expect("the first call waits for the connections");
        });

        assert_eq!(keys_left(&cluster), 0);
    }
}

#[test]
fn a_client_needs_no_tokio_runtime() {
    let server = Server::start();
    let link = Proxy::start(&server);
    link.requests(Mode::Delay(ms(20)));
    let redlock = builder([link.url()]).build_lazy().unwrap();

    assert!(pollster::block_on(redlock.inspect("k")).unwrap().nodes()[0].state.is_ok());
    let guard = pollster::block_on(redlock.lock("k").keep_alive().into_future()).unwrap();
    drop(redlock);
    drop(guard);

    assert!(!server.exists("k"), "the last drop waits for the release");
}

/// The runtime drops its tasks in no fixed order. A process would exit as soon as that drop has returned.
#[test]
fn a_runtime_shutdown_releases_the_guards_of_its_tasks() {
    let cluster = ServerSet::start(3);
    let links: Vec<_> = cluster.iter().map(Proxy::start).collect();
    links.iter().for_each(|link| link.requests(Mode::Delay(ms(20))));
    for (runtime, keeps_client) in
        [(current_thread(), false), (multi_thread(), false), (multi_thread(), true)]
    {
        let (logs, _listening) = LogCapture::start();
        let redlock = runtime.block_on(async {
            let redlock = client(links.iter().map(Proxy::url)).await;
            let requests = (0..300).map(|key| redlock.lock(format!("k{key}")).keep_alive().into_future());
            for guard in futures::future::try_join_all(requests).await.unwrap() {
                tokio::spawn(async move {
                    let _guard = guard;
                    std::future::pending::<()>().await;
                });
            }
            keeps_client.then_some(redlock)
        });

        drop(runtime);

        assert_eq!(keys_left(&cluster), 0);
        assert!(!logs.text().contains("`close`"), "{}", logs.text());
        drop(redlock);
    }
}

/// Runs `main` on a thread of that name. A process would exit as soon as it has ended. Returns what a `static` would keep.
fn as_main<T: Send + 'static>(main: impl FnOnce() -> T + Send + 'static) -> T {
    thread::Builder::new().name("main".into()).spawn(main).unwrap().join().unwrap()
}

/// A runtime or a blocking client in a `static` is never dropped.
#[test]
fn the_end_of_the_main_thread_releases_dropped_guards() {
    let server = Server::start();
    let link = Proxy::start(&server);
    link.requests(Mode::Delay(ms(50)));

    let building = builder([link.url()]);
    let _runtime = as_main(|| {
        let runtime = current_thread();
        runtime.block_on(async { drop(building.build().await.unwrap().acquire("a").await.unwrap()) });
        runtime
    });
    let left_by_async = lock_keys(&server);

    let building = builder([link.url()]);
    let _redlock = as_main(|| {
        let redlock = building.build_blocking().unwrap();
        drop(redlock.lock("b").keep_alive().acquire().unwrap());
        redlock
    });

    assert_eq!([left_by_async, lock_keys(&server)].concat(), Vec::<String>::new());
}

#[test]
fn locks_that_cannot_be_released_at_exit_cause_one_warning() {
    for cause in ["leaked", "frozen", "on the runtime"] {
        let server = Server::start();
        let (logs, _listening) = LogCapture::start();
        let runtime = current_thread();
        let mut building = builder([server.url()]);
        if cause == "on the runtime" {
            building = building.on_current_runtime();
        }
        let mut guards = runtime.block_on(async {
            let redlock = building.build().await.unwrap();
            vec![redlock.acquire("a").await.unwrap(), redlock.acquire("b").await.unwrap()]
        });
        if cause == "frozen" {
            server.freeze();
            guards.clear();
        }

        drop(runtime);
        drop(guards);

        assert_eq!(logs.text().matches("call `close`").count(), 1, "{cause}: {}", logs.text());
    }
}

/// The thread of a dropped client waits for a frozen node, and the worker does not.
#[tokio::test]
async fn dropping_a_client_in_a_task_does_not_wait_for_the_network() {
    let server = Server::start();
    let redlock = client([server.url()]).await;
    let guard = redlock.acquire("k").await.unwrap();
    server.freeze();
    let started = Instant::now();

    drop((redlock, guard));

    assert!(started.elapsed() < ms(400), "{:?}", started.elapsed());
}

/// Counts the threads of a process of its own, since other tests have clients too.
#[cfg(target_os = "linux")]
#[test]
fn dropped_clients_leave_no_thread() {
    let server = Server::start();
    let mut child = std::process::Command::new(std::env::current_exe().unwrap());
    child.args(["--exact", "locks::client_thread::child_process_counts_its_threads", "--ignored"]);
    let output = child.env("REDQUORUM_CHILD_NODES", server.url()).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && text.contains("1 passed"), "{text}");
}

#[cfg(target_os = "linux")]
#[tokio::test]
#[ignore = "the child process of another test"]
async fn child_process_counts_its_threads() {
    let Ok(node) = std::env::var("REDQUORUM_CHILD_NODES") else { return };
    let threads = || {
        let names = std::fs::read_dir("/proc/self/task").unwrap().flatten();
        let names = names.filter_map(|thread| std::fs::read_to_string(thread.path().join("comm")).ok());
        names.filter(|name| name.trim() == "redquorum").count()
    };
    for _ in 0..20 {
        let redlock = builder([&node]).build().await.unwrap();
        redlock.with_lock("k", async |_| assert!(threads() > 0)).await.unwrap();
    }

    eventually(SOON, "no thread is left", || threads() == 0).await;
    let runtime = tokio::runtime::Handle::current().metrics();
    eventually(SOON, "no task is left", || runtime.num_alive_tasks() == 0).await;
}

/// The first subscriber is set before the client is built, and the second one later.
#[tokio::test]
async fn background_events_reach_a_subscriber_that_is_set_for_one_thread() {
    let server = Server::start();
    let first = LogCapture::start();
    let redlock = builder([server.url()]).without_restart_delay().build().await.unwrap();
    let is_warned = |logs: &LogCapture| logs.text().contains("not connected, trying again");

    server.kill9();
    eventually(SOON, "the first warning", || is_warned(&first.0)).await;

    drop(first);
    server.restart();
    eventually(SOON, "connected again", || redlock.has_quorum()).await;
    let (second, _listening) = LogCapture::start();
    redlock.acquire("k").await.unwrap().release().await.unwrap();
    server.kill9();
    eventually(SOON, "the second warning", || is_warned(&second)).await;
}

#[tokio::test]
async fn node_metrics_reach_a_recorder_that_is_set_for_one_thread() {
    let server = Server::start();
    let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().build_recorder();
    let _counting = metrics::set_default_local_recorder(&recorder);

    let _redlock = client([server.url()]).await;

    assert!(recorder.handle().render().contains("redquorum_node_answers_total"));
}

/// Once that runtime has ended, the client's thread calls the provider.
#[test]
fn a_credentials_provider_runs_on_the_callers_runtime() {
    let server = Server::start();
    server.command(&["ACL", "SETUSER", "locks", "on", ">secret", "~*", "&*", "+@all"]);
    let callers = Arc::new(Mutex::new(Vec::new()));
    let seen = callers.clone();
    let building = builder([server.url()]).credentials_provider(move |_| {
        seen.lock().unwrap().push(tokio::runtime::Handle::current().id());
        async { Ok::<_, String>(Credentials::new("locks", "secret")) }
    });
    let runtime = current_thread();

    let redlock: Redlock = runtime.block_on(building.build()).unwrap();
    assert_eq!(*callers.lock().unwrap(), [runtime.handle().id()]);

    drop(runtime);
    server.command(&["CLIENT", "KILL", "USER", "locks"]);
    current_thread().block_on(async {
        eventually(SOON, "a second call", || callers.lock().unwrap().len() > 1).await;
        redlock.acquire("k").await.unwrap().release().await.unwrap();
    });
}
