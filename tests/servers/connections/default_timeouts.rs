//! Default timeouts on distant nodes, closed connections and processes that exit at once.

use std::time::Duration;

use clients::{SOON, all_connected, held_on_all, keys_left, ms};
use harness::{Mode, PREFIX, Proxy, ServerSet, eventually};
use redquorum::{AcquireError, BuildError, Health, Redlock, RedlockBuilder};

fn defaults(urls: impl IntoIterator<Item = String>) -> RedlockBuilder {
    Redlock::builder().nodes(urls).prefix(PREFIX)
}

fn distant(cluster: &ServerSet, round_trips: &[u64]) -> Vec<Proxy> {
    let proxies = cluster.proxies();
    for (proxy, round_trip) in proxies.iter().zip(round_trips) {
        proxy.slow_connect(ms(*round_trip));
        proxy.replies(Mode::Delay(ms(*round_trip)));
    }
    proxies
}

async fn all_up(builder: RedlockBuilder) -> Redlock {
    let redlock = builder.build().await.expect("connected");
    all_connected(&redlock).await;
    redlock
}

fn runtimes() -> [tokio::runtime::Runtime; 2] {
    use tokio::runtime::Builder;
    [Builder::new_current_thread(), Builder::new_multi_thread()]
        .map(|mut builder| builder.enable_all().build().expect("a runtime"))
}

/// Distant new nodes connect, grant, extend, hand over and release, with the restart delay on.
#[tokio::test]
async fn locks_work_on_distant_nodes() {
    let at = async |round_trip: u64| {
        let cluster = ServerSet::start(3);
        let proxies = distant(&cluster, &[round_trip; 3]);
        let redlock = all_up(
            Redlock::builder().nodes(proxies.iter().map(Proxy::url)).prefix(PREFIX).ttl(ms(3_000)),
        )
        .await;
        let mut guard = redlock.lock("k").wait(SOON).await.expect("granted");
        guard.extend(ms(3_000)).await.expect("extended");
        assert!(redlock.try_acquire("k").await.is_err_and(|error| error.is_contention()));
        let (next, released) = tokio::join!(redlock.acquire("k"), guard.release());
        released.expect("released");
        next.expect("handed over").release().await.expect("released");
    };
    tokio::join!(at(70), at(180), at(300));
}

/// If a near node refuses, the round waits for the distant one.
#[tokio::test]
async fn an_acquire_waits_for_a_distant_node_if_a_near_one_refuses() {
    let cluster = ServerSet::start(3);
    let proxies = distant(&cluster, &[0, 0, 300]);
    let redlock = all_up(defaults(proxies.iter().map(Proxy::url))).await;
    cluster[0].command(&["SET", "locks:k", "left over"]);

    drop(redlock.try_acquire("k").await.expect("granted by two nodes"));
}

/// A renewed lock survives a network that becomes slow, also with one node down.
#[tokio::test]
async fn renewal_survives_a_slowdown() {
    let cluster = ServerSet::start(3);
    let proxies = cluster.proxies();
    let redlock = all_up(defaults(proxies.iter().map(Proxy::url)).ttl(ms(3_000))).await;
    let guard = held_on_all(&redlock, "k").await;

    proxies.iter().for_each(|proxy| proxy.replies(Mode::Delay(ms(250))));
    cluster[0].kill9();

    tokio::time::timeout(ms(5_000), guard.lost()).await.expect_err("still held");
    guard.release().await.expect("released");
}

/// Replies that arrived while the runtime was blocked are read before a timeout is declared.
#[tokio::test]
async fn replies_received_while_the_runtime_is_blocked_do_not_time_out() {
    let cluster = ServerSet::start(1);
    let proxies = cluster.proxies();
    let redlock =
        all_up(defaults([proxies[0].url()]).reply_timeout(ms(1_000)).on_current_runtime()).await;
    proxies[0].replies(Mode::Hold);
    let block = async {
        eventually(SOON, "the key is set", || cluster[0].exists("locks:k")).await;
        proxies[0].pass();
        std::thread::sleep(ms(1_500));
    };
    drop(tokio::join!(redlock.try_acquire("k"), block).0.expect("granted"));
}

/// Requests wait for one reconnect, whether or not the client has noticed that the connections
/// ended.
#[tokio::test]
async fn requests_wait_for_a_reconnect() {
    let cluster = ServerSet::start(3);
    let redlock = all_up(defaults(cluster.urls())).await;
    let kill = || cluster.command(&["CLIENT", "KILL", "TYPE", "pubsub"]);
    let up = || redlock.nodes().iter().filter(|node| node.health == Health::Up).count();

    kill();
    let mut guard = redlock.try_acquire("k").await.expect("granted");

    eventually(SOON, "reconnected", || up() == 3).await;
    kill();
    guard.extend(ms(10_000)).await.expect("extended");

    eventually(SOON, "reconnected", || up() == 3).await;
    kill();
    tokio::time::sleep(ms(20)).await;
    guard.release().await.expect("released");
}

/// A failed acquire has deleted its keys when it returns.
#[tokio::test]
async fn a_failed_acquire_releases_its_grants_before_returning() {
    let cluster = ServerSet::just_started(1);
    let proxies = cluster.proxies();
    proxies[0].requests(Mode::Delay(ms(100)));
    let ttl = Duration::from_secs(300);
    let redlock =
        all_up(Redlock::builder().node(proxies[0].url()).prefix(PREFIX).max_ttl(ttl)).await;

    let error = redlock.lock("k").ttl(ttl).wait(SOON).await.expect_err("the node is new");

    assert!(matches!(error, AcquireError::NodesTooYoung { .. }), "{error:#}");
    assert_eq!(keys_left(&cluster), 0);
}

/// A guard that is dropped at the end of `main` is released, renewed or not.
#[test]
fn deletes_are_flushed_at_runtime_shutdown() {
    let cluster = ServerSet::start(3);
    for (round, runtime) in (0..8).flat_map(|_| runtimes()).enumerate() {
        runtime.block_on(async {
            let builder = defaults(cluster.urls()).ttl(Duration::from_secs(300));
            let redlock = all_up(builder).await;
            let _guard = redlock.acquire(format!("k{round}")).await.expect("granted");
        });
    }
    runtimes()[0].block_on(eventually(SOON, "no key stays", || keys_left(&cluster) == 0));
}

/// `build` does not wait for nodes that have rejected the password.
#[tokio::test]
async fn a_wrong_password_fails_at_once() {
    let cluster = ServerSet::start(3);
    cluster.command(&["CONFIG", "SET", "requirepass", "right"]);
    for password in [Some("mistyped"), None] {
        let urls = cluster.iter().map(|server| server.url_with(None, password, 0));
        let building = defaults(urls).connect_timeout(Duration::from_secs(3_600)).build();

        let error =
            tokio::time::timeout(SOON, building).await.expect("no waiting").expect_err("rejected");

        assert!(matches!(error, BuildError::NotConnected { .. }), "{error:#}");
        assert!(format!("{error:#}").to_lowercase().contains("password"), "{error:#}");
    }
}

/// An error that distance causes names the round trip and the setting to change.
#[tokio::test]
async fn timeout_errors_name_the_round_trip_time_and_the_setting() {
    let cluster = ServerSet::start(1);
    let proxies = distant(&cluster, &[400]);
    let builder = || defaults([proxies[0].url()]);
    for (builder, setting) in
        [(builder().reply_timeout(ms(20)), "reply timeout"), (builder().ttl(ms(50)), "TTL")]
    {
        let error = all_up(builder).await.try_acquire(setting).await.expect_err("too far");
        let error = format!("{error:#}");
        assert!(
            error.contains("round trip") && error.contains(&format!("{setting} of at least")),
            "{error}"
        );
    }
}
