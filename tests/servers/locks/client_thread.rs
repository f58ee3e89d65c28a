//! The client's own thread: it keeps locks while the caller's runtime is blocked, and stays out of
//! the application's way.

use std::sync::{Arc, LazyLock, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use clients::{SOON, all_connected, builder, client, keys_left, ms};
use harness::{LogCapture, Mode, PREFIX, Proxy, Server, ServerSet, eventually};
use redquorum::{Credentials, Redlock};
use tokio::runtime::{Builder, Runtime};

const TTL: Duration = Duration::from_secs(4);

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

/// The recipe of `Election::campaign`. A default client would keep leading, as above.
#[test]
fn a_leader_on_the_current_runtime_is_replaced_while_that_is_stuck() {
    let cluster = ServerSet::start(3);
    let standby = builder(cluster.urls()).ttl(TTL).build_blocking().unwrap();

    current_thread().block_on(async {
        let redlock = builder(cluster.urls()).ttl(TTL).on_current_runtime().build().await.unwrap();
        let stuck = redlock.election("scheduler").campaign("stuck").await.unwrap();

        // This call blocks the leader's runtime.
        let next = standby.election("scheduler").campaign("standby").wait(SOON).acquire().unwrap();

        assert!(!stuck.is_valid() && next.term() > stuck.term());
    });
}

/// Each `#[tokio::test]` has a runtime of its own, and the first one initializes the `static`.
#[test]
fn a_lazily_built_client_serves_one_runtime_after_another() {
    let cluster = ServerSet::start(1);
    let redlock = LazyLock::new(|| builder(cluster.urls()).build_lazy().unwrap());
    for runtime in [current_thread, multi_thread, current_thread] {
        runtime().block_on(async {
            let _guard =
                redlock.try_acquire("k").await.expect("the first call waits for the connections");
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
    let guard = pollster::block_on(redlock.lock("k").into_future()).unwrap();
    drop(redlock);
    drop(guard);

    assert!(!server.exists("locks:k"), "the last drop waits for the release");
}

/// The thread of a dropped client waits 500 ms for a frozen node. If the task waited too, no drop
/// could be quicker.
#[tokio::test]
async fn dropping_a_client_in_a_task_does_not_wait_for_the_network() {
    let mut shortest = Duration::MAX;
    for _ in 0..5 {
        let server = Server::start();
        let redlock = client([server.url()]).await;
        let guard = redlock.acquire("k").await.unwrap();
        server.freeze();

        let started = Instant::now();
        drop((redlock, guard));
        shortest = shortest.min(started.elapsed());
    }
    assert!(shortest < ms(400), "{shortest:?}");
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
        let names =
            names.filter_map(|thread| std::fs::read_to_string(thread.path().join("comm")).ok());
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

/// An application may hold the lock of the stream that its log is written to, which would block the
/// thread.
#[tokio::test]
async fn a_healthy_client_logs_only_at_debug_level() {
    let cluster = ServerSet::start(3);
    let far = Proxy::start(&cluster[2]);
    far.requests(Mode::Delay(ms(50)));
    let (logs, _listening) = LogCapture::start();

    let redlock = builder([cluster[0].url(), cluster[1].url(), far.url()]).build().await.unwrap();
    all_connected(&redlock).await;
    redlock.with_lock("k", async |_| ()).await.unwrap();
    assert!(redlock.close(SOON).await);

    let text = logs.text();
    let is_loud =
        |line: &&str| ["INFO ", "WARN ", "ERROR "].iter().any(|level| line.starts_with(level));
    assert_eq!(text.lines().filter(is_loud).collect::<Vec<_>>(), [""; 0]);
    assert_eq!(text.matches("message=connected").count(), 3, "{text}");
}

/// The first lock on new servers is granted when their restart delay ends, and its work may hold
/// the log's stream at once.
#[tokio::test]
async fn the_first_vote_of_a_new_server_is_logged_at_debug_level() {
    let cluster = ServerSet::just_started(1);
    let (logs, _listening) = LogCapture::start();
    let _redlock =
        Redlock::builder().nodes(cluster.urls()).prefix(PREFIX).ttl(TTL).build().await.unwrap();
    let vote =
        || logs.text().lines().find(|line| line.contains("this node votes")).map(str::to_owned);

    eventually(2 * SOON, "the vote is logged", || vote().is_some()).await;

    assert!(vote().unwrap().starts_with("DEBUG "), "{}", logs.text());
}

#[tokio::test]
async fn the_end_of_an_outage_is_logged_at_info_level() {
    let server = Server::start();
    let (logs, _listening) = LogCapture::start();
    let _redlock = client([server.url()]).await;

    server.command(&["CLIENT", "KILL", "TYPE", "pubsub"]);

    let is_recovery = |line: &str| line.starts_with("INFO ") && line.contains("message=connected");
    eventually(SOON, "the recovery is logged", || logs.text().lines().any(is_recovery)).await;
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
