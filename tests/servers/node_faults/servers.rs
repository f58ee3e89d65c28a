//! Servers that refuse: full, read-only, loading, busy, in cluster mode, or without the lock's key.
//! The other nodes decide, the error names the cause, and the client need not be built again.

use std::io::Write;
use std::net::TcpStream;

use clients::{SOON, TTL, builder, client, ms, quorum_value, until_votes};
use harness::{Server, ServerBuilder, ServerSet, eventually};
use redis::Value;
use redquorum::{AcquireError, ExtendError, Outcome, Redlock, ReleaseError};

/// Whether an outcome names this cause.
fn names(outcome: &Outcome, cause: &str) -> bool {
    match outcome {
        Outcome::Refused(text) | Outcome::NotSent(text) | Outcome::Unknown(text) => {
            text.contains(cause)
        }
        _ => false,
    }
}

/// Waits until the node at `index` replies with this cause.
async fn until_cause(redlock: &Redlock, index: usize, cause: &str) {
    until_votes(redlock, |outcomes| names(&outcomes[index], cause)).await;
}

/// Refusals that a command can cause, each with the command that ends it.
const REFUSALS: [(&str, &[&str], &[&str]); 3] = [
    ("READONLY", &["REPLICAOF", "127.0.0.1", "1"], &["REPLICAOF", "NO", "ONE"]),
    (
        "NOREPLICAS",
        &["CONFIG", "SET", "min-replicas-to-write", "1"],
        &["CONFIG", "SET", "min-replicas-to-write", "0"],
    ),
    ("OOM", &["CONFIG", "SET", "maxmemory", "1"], &["CONFIG", "SET", "maxmemory", "0"]),
];

/// A node that refuses costs its own vote. If a quorum of nodes refuses, that is an outage: the
/// error names the cause, and the grants of the others are undone.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn refusals_are_reported_and_partial_grants_undone() {
    use clients::undelayed::client;
    let cluster = ServerSet::start(3);
    let redlock = client(cluster.urls()).await;
    for (code, begin, end) in REFUSALS {
        cluster[0].command(begin);
        redlock
            .try_acquire("one")
            .await
            .expect("two nodes grant")
            .release()
            .await
            .expect("two nodes confirm");
        cluster[1].command(begin);
        let refused = redlock.try_acquire("k").await;

        let Err(error @ AcquireError::NoQuorum { report, .. }) = &refused else {
            panic!("{code}: {refused:?}")
        };
        assert!(names(&report.nodes()[0].outcome, code), "{report}");
        assert!(names(&report.nodes()[1].outcome, code), "{report}");
        assert!(format!("{error:#}").contains(code), "{error:#}");
        cluster.no_key("locks:k", SOON).await;

        cluster[0].command(end);
        cluster[1].command(end);
        clients::all_vote(&redlock).await;
    }
}

/// A server with full memory refuses new holders. Present holders extend and release as before.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_at_maxmemory_refuses_acquires_but_allows_extend_and_release() {
    let cluster = ServerSet::start(3);
    let redlock = client(cluster.urls()).await;
    let mut guard = redlock.try_acquire("k").await.expect("acquired");
    cluster.command(&["CONFIG", "SET", "maxmemory", "1"]);

    let refused = redlock.try_acquire("other").await;
    let waited = redlock.lock("other").wait(ms(200)).await;
    guard.extend(2 * TTL).await.expect("extended");

    assert!(matches!(refused, Err(AcquireError::NoQuorum { .. })), "{refused:?}");
    assert!(waited.as_ref().is_err_and(|error| format!("{error:#}").contains("OOM")), "{waited:?}");
    assert!(guard.remaining() > TTL, "{:?}", guard.remaining());
    guard.release().await.expect("released");
    cluster.no_key("locks:k", SOON).await;
}

/// A server whose background save fails refuses every write. The release is unconfirmed and names
/// the cause, and another client is refused. After the repair, the same clients work again, and the
/// open release is settled.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acquire_and_release_are_refused_while_background_saves_fail() {
    let cluster = ServerSet::start(3);
    let (redlock, rival) = (client(cluster.urls()).await, client(cluster.urls()).await);
    let guard = redlock.try_acquire("k").await.expect("acquired");
    cluster.key_on_all("locks:k", SOON).await;
    let obstacles: Vec<_> = cluster[..2].iter().map(block_saves).collect();
    for server in &cluster[..2] {
        save_until(server, "err").await;
    }

    let released = guard.release().await;
    let refused = rival.try_acquire("other").await;

    let Err(ReleaseError::Unconfirmed { report, .. }) = &released else { panic!("{released:?}") };
    assert!(report.granted() <= 1, "{report}");
    assert_eq!(
        report.nodes().iter().filter(|node| names(&node.outcome, "MISCONF")).count(),
        2,
        "{report}"
    );
    let Err(AcquireError::NoQuorum { report, .. }) = &refused else { panic!("{refused:?}") };
    assert!(report.to_string().contains("MISCONF"), "{report}");
    eventually(SOON, "the third node has the release", || !cluster[2].exists("locks:k")).await;
    eventually(SOON, "the third node is rolled back", || !cluster[2].exists("locks:other")).await;
    assert!(cluster[0].exists("locks:k") && !cluster[2].exists("locks:k"));

    for (server, obstacle) in cluster.iter().zip(obstacles) {
        std::fs::remove_dir_all(obstacle).expect("remove the obstacle");
        save_until(server, "ok").await;
    }
    cluster.no_key("locks:k", SOON).await;
    for redlock in [&redlock, &rival] {
        clients::all_vote(redlock).await;
    }
}

/// Puts a directory in the place of the server's file for saving, and switches saving on.
fn block_saves(server: &Server) -> std::path::PathBuf {
    let Value::Array(answer) = server.command(&["CONFIG", "GET", "dir"]) else {
        panic!("no directory")
    };
    let Some(Value::BulkString(dir)) = answer.get(1) else { panic!("{answer:?}") };
    let obstacle = std::path::Path::new(std::str::from_utf8(dir).expect("a path")).join("dump.rdb");
    std::fs::create_dir_all(obstacle.join("in the way")).expect("make the obstacle");
    server.command(&["CONFIG", "SET", "save", "3600 1000000"]);
    obstacle
}

async fn save_until(server: &Server, status: &str) {
    eventually(SOON, "the save ends", || {
        // If a save is already under way, the command fails, which is as good.
        let _ = server.try_command(&["BGSAVE"]);
        server.info("persistence", "rdb_last_bgsave_status").as_deref() == Some(status)
    })
    .await;
}

/// Extensions restore a key that one node evicted. If a quorum evicts it, the next extension
/// reports the lock as lost.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_evicted_key_is_restored_on_a_minority_and_is_a_loss_on_a_majority() {
    use clients::undelayed::client;
    let cluster = ServerSet::start(3);
    let (redlock, rival) = (client(cluster.urls()).await, client(cluster.urls()).await);
    let mut guard = redlock.try_acquire("k").await.expect("acquired");
    cluster.key_on_all("locks:k", SOON).await;
    let value = quorum_value(&cluster, "locks:k");

    evict(&cluster[0]);
    assert!(!cluster[0].exists("locks:k"));
    for _ in 0..100 {
        clients::extend_on_all(&mut guard, TTL).await;
        tokio::time::sleep(ms(5)).await;
        if cluster[0].exists("locks:k") {
            break;
        }
    }
    assert_eq!(cluster[0].get("locks:k"), value, "healed with the same owner");

    evict(&cluster[0]);
    evict(&cluster[1]);
    let lost = guard.lost();
    let extended = guard.extend(TTL).await;
    assert!(matches!(extended, Err(ExtendError::Lost { .. })), "{extended:?}");
    assert!(!guard.is_valid());
    assert_eq!(tokio::time::timeout(SOON, lost).await, Ok(redquorum::Lost::Forgotten));
    assert_eq!(cluster[2].get("locks:k"), value, "the last key stays until the guard is dropped");
    let theirs = rival.try_acquire("k").await.expect("a majority has evicted the key");
    drop(guard);
    assert!(redlock.close(SOON).await, "the nodes have executed all that it sent");
    assert!(quorum_value(&cluster, "locks:k").is_some() && theirs.is_valid());
}

/// Makes a server evict all its keys.
fn evict(server: &Server) {
    server.command(&["CONFIG", "SET", "maxmemory-policy", "allkeys-random"]);
    server.command(&["CONFIG", "SET", "maxmemory", "1"]);
    // Only a command that may need memory makes the server evict. That command is then refused.
    let _ = server.try_command(&["SET", "filler", "x"]);
    server.command(&["CONFIG", "SET", "maxmemory", "0"]);
    server.command(&["CONFIG", "SET", "maxmemory-policy", "noeviction"]);
}

/// A node comes back empty, like a replica that never saw the key. The holder keeps its quorum, no
/// other client gets one, and the holder's extensions heal the node.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_comes_back_empty_is_repaired_by_the_holder() {
    let cluster = ServerSet::start(3);
    let (redlock, rival) = (client(cluster.urls()).await, client(cluster.urls()).await);
    let mut guard = redlock.try_acquire("k").await.expect("acquired");
    cluster.key_on_all("locks:k", SOON).await;
    let value = quorum_value(&cluster, "locks:k");

    cluster[0].kill9();
    cluster[0].restart();
    assert!(!cluster[0].exists("locks:k"));
    let refused = rival.try_acquire("k").await;
    assert!(matches!(refused, Err(AcquireError::Held { .. })), "{refused:?}");

    let healed = || cluster[0].get("locks:k") == value;
    for _ in 0..500 {
        clients::extend_on_all(&mut guard, TTL).await;
        tokio::time::sleep(ms(5)).await;
        if healed() {
            break;
        }
    }
    assert!(healed(), "{:?}", cluster.values("locks:k"));
    guard.release().await.expect("released");
    cluster.no_key("locks:k", SOON).await;
}

/// After a server has loaded its data, the handshake is complete: the client is logged in, and in
/// the right database.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_loading_server_votes_once_it_is_ready() {
    let Some(program) = harness::server_where(|version| version.at_least((7, 0), (0, 0))) else {
        return harness::skip("needs Redis 7");
    };
    let server = Server::builder()
        .binary(program)
        .just_started()
        .args(["--enable-debug-command", "yes"])
        .start();
    let mut admin = TcpStream::connect(("127.0.0.1", server.port())).expect("a connection");
    server.command(&["DEBUG", "POPULATE", "5000", "filler", "1024"]);
    server.command(&[
        "CONFIG",
        "SET",
        "requirepass",
        "secret",
        "rdbcompression",
        "no",
        "key-load-delay",
        "20000",
    ]);
    server.command(&["CONFIG", "SET", "loading-process-events-interval-bytes", "1024"]);
    writeln!(admin, "AUTH secret\nDEBUG RELOAD").expect("sent");
    eventually(SOON, "it loads", || server.info("persistence", "loading").as_deref() == Some("1"))
        .await;

    let redlock = clients::undelayed::builder([server.url_with(None, Some("secret"), 3)])
        .build_lazy()
        .expect("valid");
    until_cause(&redlock, 0, "LOADING").await;
    server.command(&["CONFIG", "SET", "key-load-delay", "0"]);

    let _guard = redlock.acquire("k").await.expect("acquired");
    assert!(server.info("keyspace", "db3").is_some());
    assert_eq!(server.dbsize(), 5_000, "nothing new in database 0");
}

/// A server that is busy with a script is silent at first, and then replies BUSY.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_busy_with_a_script_is_left_without_keys() {
    let cluster = ServerSet::start_with(3, |_| Server::builder().args(["--lua-time-limit", "600"]));
    let redlock = client(cluster.urls()).await;
    let mut other = TcpStream::connect(("127.0.0.1", cluster[0].port())).expect("a connection");
    writeln!(other, "EVAL 'while true do end' 0").expect("sent");

    let mut poller = harness::Poller::new(SOON);
    while !redlock.nodes()[0].to_string().contains("BUSY") {
        redlock
            .acquire("k")
            .await
            .expect("two nodes grant")
            .release()
            .await
            .expect("two nodes confirm");
        assert!(poller.again().await, "{}", redlock.nodes()[0]);
    }
    cluster[0].command(&["SCRIPT", "KILL"]);

    clients::all_vote(&redlock).await;
    eventually(SOON, "nothing is left", || clients::keys_left(&cluster) == 0).await;
}

/// A node in cluster mode does not vote, and the report says why. The client does not follow its
/// redirect.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_in_cluster_mode_refuses_with_a_reason() {
    let plain = ServerSet::start(2);
    let (without_slots, elsewhere) = (cluster_mode(), cluster_mode());
    let nodes = [plain[0].url(), plain[1].url(), without_slots.url()];
    let redlock = client_of_two(nodes).await;

    until_cause(&redlock, 2, "CLUSTERDOWN").await;
    redlock
        .try_acquire("k")
        .await
        .expect("two nodes grant")
        .release()
        .await
        .expect("two nodes confirm");

    // All slots are on another server, so every command gets a redirect.
    let slots: Vec<_> = (0..16_384).map(|slot| slot.to_string()).collect();
    let mut command = vec!["CLUSTER", "ADDSLOTS"];
    command.extend(slots.iter().map(String::as_str));
    elsewhere.command(&command);
    without_slots.command(&["CLUSTER", "MEET", "127.0.0.1", &elsewhere.port().to_string()]);
    until_cause(&redlock, 2, "MOVED").await;
    redlock
        .try_acquire("k")
        .await
        .expect("two nodes grant")
        .release()
        .await
        .expect("two nodes confirm");
    assert_eq!(elsewhere.connected_clients(), 0, "the redirect was not followed");
}

async fn client_of_two(nodes: [String; 3]) -> Redlock {
    builder(nodes).build().await.expect("two nodes are enough")
}

/// A server in cluster mode. Its second port is the first plus 10 000. That port may be taken or
/// too high.
fn cluster_mode() -> Server {
    let start = || -> Result<Server, String> {
        let builder: ServerBuilder = Server::builder();
        builder.args(["--cluster-enabled", "yes"]).try_start()
    };
    (0..100).find_map(|_| start().ok()).expect("a server in cluster mode")
}

/// Replies nil to `SET … NX GET`, whether the key was free or not, as one version of Garnet does.
fn without_holders(words: Vec<Vec<u8>>) -> Vec<Vec<u8>> {
    let [set, key, value, nx, get, px, ttl] = &words[..] else { return words };
    if [set, nx, get, px].map(|word| &word[..]) != [&b"SET"[..], b"NX", b"GET", b"PX"] {
        return words;
    }
    let script = b"redis.call('SET', KEYS[1], ARGV[1], 'NX', 'PX', ARGV[2]) return false";
    [&b"EVAL"[..], script, b"1", key, value, ttl].map(<[u8]>::to_vec).into()
}

/// A held lock is never granted again, not even by a server that reports a version whose
/// `SET … NX GET` it does not have.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_misreported_version_never_grants_a_held_lock() {
    let cluster = ServerSet::start(1);
    let url = harness::command_proxy(&cluster[0], without_holders);
    for in_queue in [true, false] {
        let building = builder([url.clone()]);
        let building = if in_queue { building } else { building.without_wait_queue() };
        let redlock = building.build().await.expect("a node");
        let guard = redlock.try_acquire("k").await.expect("free");

        let refused = redlock.try_acquire("k").await;

        assert!(
            refused.as_ref().is_err_and(AcquireError::is_contention),
            "in queue: {in_queue}: {refused:?}"
        );
        // A new client sends its first request before it knows the result of the check.
        for fenced in [false, true] {
            let first = async |key| {
                let request = builder([url.clone()])
                    .build()
                    .await
                    .expect("a node")
                    .lock(key)
                    .without_waiting();
                if fenced { request.fenced().await } else { request.await }
            };
            let refused = first("k").await;
            assert!(refused.as_ref().is_err_and(AcquireError::is_contention), "{refused:?}");
            first("free").await.expect("free").release().await.expect("released");
        }
        guard.release().await.expect("released");
    }
}
