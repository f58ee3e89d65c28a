//! Changes in a running client's environment: ACL permissions and passwords are revoked and
//! restored, its process runs out of file descriptors, or the network delivers one byte at a time.

use std::process::Command;
use std::time::Instant;

use clients::{NEVER, SOON, acquired, builder, client, connected, ms, soon, without_timeouts};
use harness::{ServerSet, eventually, prefixed};
use redquorum::AcquireError;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

const KEY: &str = "surrounded";

/// While an ACL permission is revoked, operations that need it fail promptly with an error that
/// names it. They work again on the same client once it is restored. Revoking it on a single node
/// has no effect.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn permissions_can_be_revoked_and_restored_at_runtime() {
    let cluster = ServerSet::start(3);
    cluster.command(&["ACL", "SETUSER", "app", "on", ">s3cret", "~*", "&*", "+@all"]);
    let redlock = connected(builder(cluster.urls_as("app", "s3cret")).ttl(ms(5_000))).await;

    cluster[1].command(&["ACL", "SETUSER", "app", "-@all"]);
    let renewed = redlock.lock(KEY).await.expect("two nodes are enough");
    tokio::time::sleep(ms(5_500)).await;
    assert!(renewed.is_valid(), "it is renewed on two nodes");

    cluster.command(&["ACL", "SETUSER", "app", "-@all"]);
    cluster.no_key(&prefixed(KEY), 2 * SOON).await;
    assert!(!renewed.is_valid(), "valid after its keys have expired");
    soon(renewed.lost()).await;
    drop(renewed);
    let refused =
        soon(redlock.lock("another").wait_forever()).await.expect_err("waiting does not help");
    let told = format!("{refused:?}");
    let named = told.contains("EVALSHA") || told.contains("run the 'set' command");
    assert!(named && !told.contains("s3cret"), "{told}");

    cluster.command(&["ACL", "SETUSER", "app", "+@all"]);
    // The client reconnects once it may use scripts again, which would interrupt the release.
    let is_ready = |node: &redquorum::NodeStatus| {
        node.health == redquorum::Health::Up && node.scripts == Some(redquorum::Scripts::Allowed)
    };
    eventually(2 * SOON, "all nodes run scripts", || redlock.nodes().iter().all(is_ready)).await;
    let (guard, _) = acquired(&redlock, KEY, 2 * SOON).await;
    guard.release().await.expect("still ours");
    eventually(SOON, "no key is left", || clients::keys_left(&cluster) == 0).await;
    eventually(SOON, "no cleanup is pending", || redlock.pending_cleanups() == 0).await;
}

/// If the password is changed, the client cannot connect. The error says why, without the password.
/// When the old one is set again, the client connects by itself.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_client_reconnects_once_its_password_is_valid_again() {
    let cluster = ServerSet::start(3);
    cluster.command(&["ACL", "SETUSER", "app", "on", ">s3cret", "~*", "&*", "+@all"]);
    let redlock = connected(builder(cluster.urls_as("app", "s3cret"))).await;
    cluster.command(&["ACL", "SETUSER", "app", "resetpass", ">other"]);
    cluster.command(&["CLIENT", "KILL", "USER", "app"]);
    let names_it = async || {
        let error = redlock.try_acquire(KEY).await.expect_err("the password is wrong");
        let told = format!("{error:?}");
        assert!(!told.contains("s3cret"), "{told}");
        told.contains("WRONGPASS")
    };
    let started = Instant::now();
    while !names_it().await {
        assert!(started.elapsed() < SOON, "the reason is never told");
        tokio::time::sleep(ms(20)).await;
    }
    cluster.command(&["ACL", "SETUSER", "app", ">s3cret"]);
    let guard = redlock.lock(KEY).wait(SOON).await.expect("in again");
    guard.release().await.expect("still ours");
}

/// Two clients take two locks in opposite orders. They wait for each other only until the limits of
/// their waits.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn locking_in_opposite_orders_times_out() {
    let cluster = ServerSet::start(3);
    let (one, two) = (client(cluster.urls()).await, client(cluster.urls()).await);
    let (a, b) = (one.acquire("a").await.expect("free"), two.acquire("b").await.expect("free"));
    let (first, second) = tokio::join!(one.lock("b").wait(ms(500)), two.lock("a").wait(ms(500)));
    for error in [first.expect_err("held"), second.expect_err("held")] {
        assert!(matches!(error, AcquireError::TimedOut { .. }), "{error:?}");
    }
    a.release().await.expect("still ours");
    b.release().await.expect("still ours");
}

/// A client whose process has no descriptor left.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "the child process of another test"]
async fn child_process_exhausts_its_file_descriptors() {
    let Ok(nodes) = std::env::var("REDQUORUM_SURROUNDED_NODES") else { return };
    let redlock = connected(builder(nodes.split(','))).await;
    let mut administrators = Vec::new();
    for node in nodes.split(',') {
        let config = redis::AsyncConnectionConfig::new()
            .set_connection_timeout(None)
            .set_response_timeout(None);
        let client = redis::Client::open(node).expect("an address");
        administrators.push(
            client
                .get_multiplexed_async_connection_with_config(&config)
                .await
                .expect("a connection"),
        );
    }
    // The three standard streams use all numbers that are left. So no connection that ends makes
    // room for another.
    let before = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: Some(3), ..before }).expect("a lower limit");
    assert!(std::fs::File::open("/dev/null").is_err(), "there are descriptors left");
    // A connection that a server has not accepted yet cannot be killed: so each is asked until it
    // has no other client.
    for administrator in &mut administrators {
        loop {
            for kind in ["normal", "pubsub"] {
                let kill = redis::cmd("CLIENT").arg("KILL").arg("TYPE").arg(kind).clone();
                let _: i64 =
                    kill.query_async(administrator).await.expect("a number of connections");
            }
            let list: String =
                redis::cmd("CLIENT").arg("LIST").query_async(administrator).await.expect("a list");
            if list.lines().count() == 1 {
                break;
            }
        }
    }
    tokio::time::sleep(ms(300)).await;
    let error = redlock.lock(KEY).wait(ms(1_000)).await.expect_err("no connection can be made");
    println!("without descriptors: {error}");
    assert!(!error.is_contention(), "{error}");
    setrlimit(Resource::Nofile, before).expect("the limit as before");
    let guard = redlock.lock(KEY).wait(SOON).await.expect("connected again");
    guard.release().await.expect("still ours");
    println!("and with them again");
}

/// A process without a free file descriptor reports that no node is reachable, and recovers once it
/// has some.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_client_recovers_from_file_descriptor_exhaustion() {
    let cluster = ServerSet::start(3);
    let mut command = Command::new(std::env::current_exe().expect("this program"));
    command.args([
        "--exact",
        "connections::runtime_changes::child_process_exhausts_its_file_descriptors",
        "--ignored",
        "--nocapture",
    ]);
    command.env("REDQUORUM_SURROUNDED_NODES", cluster.urls().join(","));
    let output =
        tokio::task::spawn_blocking(move || command.output().expect("another process")).await;
    let output = output.expect("no panic");
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && said.contains("and with them again"), "{said}\n{output:?}");
    eventually(SOON, "no key is left", || clients::keys_left(&cluster) == 0).await;
}

/// A network that delivers bytes one by one makes the client slow, and has no other effect.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replies_may_arrive_one_byte_at_a_time() {
    let cluster = ServerSet::start(1);
    let proxy = harness::Proxy::start(&cluster[0]);
    proxy.requests(harness::Mode::ByteByByte);
    proxy.replies(harness::Mode::ByteByByte);
    // Another client loads the scripts, which would take a system call for each of their bytes.
    client(cluster.urls()).await;
    let redlock = connected(without_timeouts([proxy.url()]).connect_timeout(NEVER)).await;
    let holder = redlock.acquire(KEY).await.expect("free");
    let waiter = tokio::spawn(redlock.lock(KEY).into_future());
    clients::until_waiting(&redlock, KEY, 1).await;
    holder.release().await.expect("still ours");
    let guard = waiter.await.expect("no panic").expect("woken");
    guard.release().await.expect("still ours");
    eventually(SOON, "no key is left", || clients::keys_left(&cluster) == 0).await;
}
