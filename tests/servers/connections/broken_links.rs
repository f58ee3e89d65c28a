//! Faults of the connections: silence, black holes, refused and slow connections. Also what a
//! client leaves behind when it ends.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use clients::{
    NEVER, SOON, all_vote, builder, client, connected, keys_left, ms, soon, without_timeouts,
};
use harness::{Poller, Proxy, Server, ServerSet, eventually, eventually_blocking};
use redquorum::Redlock;

/// It votes again after the thaw, and no key is left of the requests that were sent meanwhile.
#[tokio::test]
async fn no_call_waits_for_a_frozen_node() {
    let cluster = ServerSet::start(3);
    let redlock = connected(without_timeouts(cluster.urls())).await;

    cluster[0].freeze();
    for key in 0..harness::repeats::<u32>(200, 20_000) {
        let guard = soon(redlock.acquire(format!("k{key}"))).await.expect("two nodes grant");
        soon(guard.release()).await.expect("two nodes confirm");
    }
    cluster[0].thaw();

    all_vote(&redlock).await;
    eventually(SOON, "no key is left", || keys_left(&cluster) == 0).await;
}

#[tokio::test]
async fn no_call_waits_for_a_node_that_is_still_connecting() {
    let cluster = ServerSet::start(3);
    let proxy = Proxy::start(&cluster[0]);
    proxy.black_hole();
    let building =
        without_timeouts([proxy.url(), cluster[1].url(), cluster[2].url()]).connect_timeout(NEVER);

    let redlock = soon(building.build()).await.expect("two nodes are enough");
    let guard = soon(redlock.acquire("k")).await.expect("two nodes grant");
    soon(guard.release()).await.expect("two nodes confirm");

    proxy.pass();
    all_vote(&redlock).await;
}

/// Calls go on meanwhile, and cause no further attempts.
#[tokio::test]
async fn reconnect_attempts_are_rate_limited() {
    let cluster = ServerSet::start_with(3, |_| Server::builder().args(["--requirepass", "one"]));
    let redlock = connected(without_timeouts(cluster.urls_as("default", "one"))).await;
    let (started, before) = (Instant::now(), cluster[0].total_connections_received());
    // After this error to HELLO, the client does not try the old protocol, so each attempt is one
    // connection.
    let attempts = || cluster[0].total_connections_received() - before;

    cluster[0].command(&["CONFIG", "SET", "requirepass", "another"]);
    cluster[0].command(&["CLIENT", "KILL", "TYPE", "pubsub"]);
    let mut poller = Poller::new(2 * SOON);
    while attempts() < 7 {
        soon(redlock.with_lock("k", async |_| ())).await.expect("two nodes grant");
        assert!(poller.again().await, "only {} attempts", attempts());
    }

    // The pauses start at 100 ms or more, and double up to about two seconds.
    assert!(started.elapsed() > ms(4_000), "seven attempts in {:?}", started.elapsed());
    cluster[0].command(&["CONFIG", "SET", "requirepass", "one"]);
    all_vote(&redlock).await;
}

/// A server that takes connections, but is too slow to serve them in time, does work for each. So
/// the attempts become rarer, and many clients together do not keep each other out.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reconnects_to_an_overloaded_server_back_off() {
    let server = Server::start();
    let slow = Proxy::start(&server);
    slow.black_hole();
    let started = Instant::now();
    let redlock = builder([slow.url()]).connect_timeout(ms(400)).build_lazy().expect("a client");

    eventually(2 * SOON, "seven attempts", || slow.traffic().accepted >= 7).await;

    assert!(started.elapsed() > ms(4_000), "seven attempts in {:?}", started.elapsed());
    slow.pass();
    clients::all_vote(&redlock).await;
}

/// Dropped clients leave no connection and no task, in whatever state their nodes are. A runtime
/// ends without waiting for them.
#[test]
fn dropped_clients_leak_no_resources() {
    let cluster = ServerSet::start(3);
    let dead = Proxy::start(&cluster[0]);
    dead.refuse();
    let hole = Proxy::start(&cluster[0]);
    hole.black_hole();
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    let tasks = runtime.metrics().num_alive_tasks();

    runtime.block_on(async {
        for i in 0..48 {
            let first = match i % 4 {
                0 => dead.url(),
                1 => hole.url(),
                _ => cluster[0].url(),
            };
            let nodes = [first, cluster[1].url(), cluster[2].url()];
            let building = builder(nodes);
            let redlock = if i % 4 < 2 { building.build_lazy() } else { building.build().await };
            let redlock = redlock.expect("a quorum");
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
        eventually(SOON, "no connection is left", gone).await;
        let ended = || runtime.metrics().num_alive_tasks() <= tasks;
        eventually(SOON, "no task is left", ended).await;
        eventually(SOON, "no key is left", || keys_left(&cluster) == 0).await;
    });
    let redlock = runtime.block_on(client(cluster.urls()));
    harness::ends("the runtime", || drop(runtime));
    drop(redlock);
    let gone = || cluster.iter().all(|server| server.connected_clients() == 0);
    eventually_blocking(SOON, "no connection is left", gone);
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

#[tokio::test]
async fn the_reply_timeout_does_not_apply_to_connecting() {
    let server = Server::start();
    let proxy = Proxy::start(&server);
    proxy.slow_connect(ms(500));

    builder([proxy.url()]).reply_timeout(ms(100)).build().await.expect("connected");
}

/// A node dies and comes back again and again, under load. No acquire hangs, and no key is left.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarts_under_load_leave_no_key() {
    use clients::undelayed::client;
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
        let acquired: usize =
            tokio::time::timeout(SOON, task).await.expect("no hang").expect("no panic");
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
