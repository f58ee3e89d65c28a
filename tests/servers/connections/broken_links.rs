//! Faults of the connections: silence, black holes, refused and slow connections. Also what a client leaves behind when it
//! ends.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use clients::fixed_timeout::{builder, client};
use clients::{REPLY, SLACK, SOON, keys_left, ms, resident, sets, timed, until_votes};
use harness::{Proxy, Server, ServerSet, alone, eventually};
use redquorum::{AcquireError, Outcome, Redlock};

/// A node that is back is used again within this time.
const BACK: Duration = Duration::from_secs(1);

/// One frozen node of three costs no time, two cost one reply timeout. Thousands of calls to a frozen node use no more
/// memory. After the thaw it votes again, and no key is left of the requests that were sent meanwhile.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_frozen_node_adds_no_latency() {
    if !alone("connections::broken_links::one_frozen_node_adds_no_latency") {
        return;
    }
    let cycles: usize = harness::repeats(2_000, 20_000);
    let cluster = ServerSet::start(3);
    let redlock = client(cluster.urls()).await;
    let before = resident();
    cluster[0].freeze();

    let mut slow = 0;
    for i in 0..cycles {
        let (guard, took) = timed(redlock.lock(format!("k{i}")).wait(SOON)).await;
        // A call that waited for the frozen node would take at least a reply timeout.
        slow += usize::from(took >= REPLY);
        guard.expect("two nodes grant").release().await.expect("two nodes confirm");
    }
    assert!(slow <= cycles / 500, "{slow} of {cycles} acquires took as long as a reply timeout");
    let grown = resident().saturating_sub(before);
    assert!(grown < 20 << 20, "{grown} bytes more");

    cluster[1].freeze();
    let (refused, took) = timed(redlock.try_acquire("k")).await;
    assert!(matches!(refused, Err(AcquireError::NoQuorum { .. })), "{refused:?}");
    assert!(took < REPLY + SLACK, "{took:?}");

    cluster[0].thaw();
    cluster[1].thaw();
    let back = until_votes(&redlock, |outcomes| outcomes[0] == Outcome::Granted).await;
    assert!(back < BACK + SLACK, "{back:?}");
    eventually(BACK + SLACK, "no key is left", || keys_left(&cluster) == 0).await;
}

/// A node behind a black hole costs no time, also if it was unreachable from the beginning. It votes soon after it can be
/// reached.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_black_holed_node_adds_no_latency() {
    let cluster = ServerSet::start(3);
    let proxy = Proxy::start(&cluster[0]);
    proxy.black_hole();
    let nodes = [proxy.url(), cluster[1].url(), cluster[2].url()];
    let patient = builder(nodes.clone()).connect_timeout(6 * SOON).build();
    tokio::time::timeout(SOON, patient).await.expect("no wait for the third node").expect("a quorum");
    let redlock = builder(nodes).build().await.expect("two nodes are enough");

    for round in 0..2 {
        let mut slow = 0;
        for i in 0..200 {
            let (guard, took) = timed(redlock.lock(format!("k{i}")).wait(SOON)).await;
            slow += usize::from(took >= REPLY);
            guard.expect("two nodes grant").release().await.expect("two nodes confirm");
        }
        assert!(slow <= 3, "round {round}: {slow} acquires took as long as a reply timeout");
        proxy.pass();
        let back = until_votes(&redlock, |outcomes| outcomes[0] == Outcome::Granted).await;
        assert!(back < BACK + SLACK, "round {round}: {back:?}");
        // The second time the fault comes while the node is connected.
        proxy.black_hole();
    }
    proxy.pass();
    eventually(SOON, "no key is left", || keys_left(&cluster) == 0).await;
}

/// While a node is unusable, the client reconnects at a bounded rate, and the other nodes are not slowed. The
/// node votes again soon after it recovers.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reconnect_attempts_are_rate_limited() {
    let cluster = ServerSet::start_with(5, |_| Server::builder().args(["--requirepass", "one"]));
    let hole = Proxy::start(&cluster[1]);
    let mut nodes: Vec<_> = cluster.iter().map(|server| server.url_with(None, Some("one"), 0)).collect();
    nodes[1] = cluster[1].url_at(hole.port(), None, Some("one"), 0);
    let redlock = client(nodes).await;
    let fault = Duration::from_secs(3);
    let received = cluster[0].total_connections_received();

    // One refuses the password, one the connection.
    cluster[0].command(&["CONFIG", "SET", "requirepass", "another"]);
    cluster[0].command(&["CLIENT", "KILL", "TYPE", "pubsub"]);
    hole.refuse();
    hole.reset();
    let accepted = hole.traffic().accepted;
    let (started, mut slow) = (Instant::now(), 0);
    while started.elapsed() < fault {
        let (guard, took) = timed(redlock.lock("k").wait(SOON)).await;
        slow += usize::from(took >= REPLY);
        guard.expect("three nodes grant").release().await.expect("three nodes confirm");
        tokio::time::sleep(ms(5)).await;
    }

    assert!(slow <= 3, "{slow} acquires took as long as a reply timeout");
    let attempts = cluster[0].total_connections_received() - received;
    // The attempts become rarer, down to one in two seconds.
    let most = 6 + started.elapsed().as_secs() / 2;
    // After this error to HELLO, the client does not try the old protocol, so each attempt is one connection.
    assert!((3..=most).contains(&attempts), "{attempts} attempts in {:?}", started.elapsed());
    assert_eq!(hole.traffic().accepted, accepted);
    cluster[0].command(&["CONFIG", "SET", "requirepass", "one"]);
    hole.accept();
    let back =
        until_votes(&redlock, |outcomes| outcomes[..2].iter().all(|vote| *vote == Outcome::Granted)).await;
    assert!(back < Duration::from_secs(2) + BACK, "{back:?}");
    // A connection that is up stays up.
    let received = cluster[0].total_connections_received();
    tokio::time::sleep(ms(500)).await;
    assert_eq!(cluster[0].total_connections_received(), received);
}

/// A server that takes connections, but is too slow to serve them in time, does work for each. So the attempts become rarer, and
/// many clients together do not keep each other out.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reconnects_to_an_overloaded_server_back_off() {
    let server = Server::start();
    let slow = Proxy::start(&server);
    slow.black_hole();
    let redlock = builder([slow.url()]).connect_timeout(ms(400)).lazy().build().await.expect("a client");

    tokio::time::sleep(ms(6_000)).await;

    let attempts = slow.traffic().accepted;
    assert!((3..=10).contains(&attempts), "{attempts} attempts in 6 s");
    slow.pass();
    clients::all_vote(&redlock).await;
}

/// Dropped clients leave no connection and no task, in whatever state their nodes are. A runtime ends without waiting for
/// them.
#[test]
fn dropped_clients_leak_no_resources() {
    let cluster = ServerSet::start(3);
    let dead = Proxy::start(&cluster[0]);
    dead.refuse();
    let hole = Proxy::start(&cluster[0]);
    hole.black_hole();
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    let tasks = runtime.metrics().num_alive_tasks();

    runtime.block_on(async {
        for i in 0..200 {
            let first = match i % 4 {
                0 => dead.url(),
                1 => hole.url(),
                _ => cluster[0].url(),
            };
            let nodes = [first, cluster[1].url(), cluster[2].url()];
            let building = builder(nodes);
            let redlock = if i % 4 < 2 { building.lazy() } else { building };
            let redlock = redlock.build().await.expect("a quorum");
            match i % 3 {
                0 => drop(redlock.try_acquire("k").await),
                1 => {
                    if let Ok(guard) = redlock.lock("k").wait(SOON).await {
                        // A task watches for the loss when the client ends.
                        drop(tokio::time::timeout(ms(1), guard.lost()).await);
                    }
                }
                _ => {}
            }
        }
        let gone = || cluster.iter().all(|server| server.connected_clients() == 0);
        eventually(BACK + SLACK, "no connection is left", gone).await;
        let ended = || runtime.metrics().num_alive_tasks() <= tasks;
        eventually(BACK + SLACK, "no task is left", ended).await;
        eventually(SOON, "no key is left", || keys_left(&cluster) == 0).await;
    });
    let redlock = runtime.block_on(client(cluster.urls()));
    let started = Instant::now();
    drop(runtime);

    assert!(started.elapsed() < BACK, "{:?}", started.elapsed());
    drop(redlock);
    let patience = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let gone = || cluster.iter().all(|server| server.connected_clients() == 0);
    patience.block_on(eventually(BACK, "no connection is left", gone));
}

/// One client has one connection per node, however many tasks use it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_connection_per_node_and_client() {
    let cluster = ServerSet::start(3);
    let before: Vec<_> = cluster.iter().map(Server::total_connections_received).collect();
    let redlock = client(cluster.urls()).await;

    let tasks = (0..32).map(|task| {
        let redlock = redlock.clone();
        tokio::spawn(async move {
            for i in 0..32 {
                let guard = redlock.try_acquire(format!("{task}-{i}")).await.expect("acquired");
                guard.release().await.expect("released");
            }
        })
    });
    for task in tasks.collect::<Vec<_>>() {
        task.await.expect("no panic");
    }

    for (server, before) in cluster.iter().zip(before) {
        assert_eq!(server.total_connections_received() - before, 1);
    }
}

/// The timeout for connecting is longer than that for a reply. So a node with slow connections votes in the end, and delays
/// no call meanwhile.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_reply_timeout_does_not_apply_to_connecting() {
    let cluster = ServerSet::start(3);
    let proxy = Proxy::start(&cluster[0]);
    proxy.slow_connect(ms(500));
    let nodes = [proxy.url(), cluster[1].url(), cluster[2].url()];
    let redlock = builder(nodes).reply_timeout(ms(100)).build().await.expect("two nodes are enough");
    let started = Instant::now();
    let before = sets(&cluster[0]);

    let mut voted = None;
    let mut slow = 0;
    for i in 0.. {
        let (guard, took) = timed(redlock.lock(format!("k{i}")).wait(SOON)).await;
        slow += usize::from(took >= ms(100));
        guard.expect("two nodes grant").release().await.expect("two nodes confirm");
        if voted.is_none() && sets(&cluster[0]) > before {
            voted = Some(started.elapsed());
        }
        if started.elapsed() > ms(1_500) {
            break;
        }
        tokio::time::sleep(ms(10)).await;
    }

    assert!(voted.is_some_and(|voted| voted > ms(100) && voted < BACK + SLACK), "{voted:?}");
    assert!(slow <= 3, "{slow} acquires took as long as a reply timeout");
}

/// A node dies and comes back again and again, under load. No acquire hangs, and no key is left.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarts_under_load_leave_no_key() {
    use clients::fixed_timeout::undelayed::client;
    let cluster = Arc::new(ServerSet::start(3));
    let redlock = client(cluster.urls()).await;
    let over = Arc::new(AtomicBool::new(false));
    let tasks: Vec<_> = (0..8)
        .map(|task| {
            let (redlock, over) = (redlock.clone(), over.clone());
            tokio::spawn(async move {
                let (mut i, mut acquired) = (0, 0);
                while !over.load(Ordering::Relaxed) {
                    if let Ok(guard) = redlock.try_acquire(format!("{task}-{i}")).await {
                        acquired += 1;
                        drop(guard.release().await);
                    }
                    i += 1;
                }
                acquired
            })
        })
        .collect();

    for round in 0..3 {
        let victim = cluster.clone();
        let restarting = tokio::task::spawn_blocking(move || {
            victim[round].kill9();
            std::thread::sleep(ms(100));
            victim[round].restart();
        });
        restarting.await.expect("restarted");
        tokio::time::sleep(ms(300)).await;
    }
    over.store(true, Ordering::Relaxed);

    for task in tasks {
        let acquired: usize = tokio::time::timeout(SOON, task).await.expect("no hang").expect("no panic");
        assert!(acquired > 0);
    }
    eventually(SOON, "no key is left", || keys_left(&cluster) == 0).await;
    clients::all_vote(&redlock).await;
}

/// A runtime of one thread serves as well as many, also while it is busy with other work.
#[tokio::test]
async fn locks_work_on_a_busy_single_threaded_runtime() {
    let cluster = ServerSet::start(3);
    let redlock: Redlock = client(cluster.urls()).await;
    let busy = tokio::spawn(async {
        loop {
            std::thread::sleep(ms(2));
            tokio::task::yield_now().await;
        }
    });

    for i in 0..50 {
        let guard = redlock.try_acquire(format!("k{i}")).await.expect("acquired");
        guard.release().await.expect("released");
    }

    busy.abort();
    eventually(SOON, "no key is left", || keys_left(&cluster) == 0).await;
}
