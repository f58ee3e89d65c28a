//! What locks cost: commands and leftover keys on the nodes, and memory in the client.

use std::time::Instant;

use clients::{
    SOON, client, connected, keys_left, lock_keys, resident, scripts, sets, without_timeouts,
};
use futures::future::try_join_all;
use harness::{Server, ServerSet, alone, eventually};
use redis::FromRedisValue;

/// How often a server has executed each command that came over a connection. Commands of scripts
/// and of the harness do not count, nor does `PING`.
fn commands(server: &Server) -> Vec<(String, u64)> {
    let text = String::from_redis_value(server.command(&["INFO", "commandstats"])).expect("a text");
    let calls = text.lines().filter_map(|line| {
        let (command, stats) = line.strip_prefix("cmdstat_")?.split_once(':')?;
        let calls = stats.strip_prefix("calls=")?.split(',').next()?.parse().ok()?;
        (!["info", "get", "getrange", "del", "exists", "pttl", "keys", "ping"].contains(&command))
            .then(|| (command.to_owned(), calls))
    });
    calls.collect()
}

/// An uncontended lock costs each node two commands, the second one at its release, and no
/// connection of its own. Each write adds a `PING`, and a release can share its write with the next
/// set.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_uncontended_lock_costs_two_commands_and_their_pings_per_node() {
    const CYCLES: u64 = 100;
    let cluster = ServerSet::start(5);
    let redlock = connected(without_timeouts(cluster.urls())).await;
    let started = Instant::now();
    let connections: Vec<_> = cluster.iter().map(Server::total_connections_received).collect();
    eventually(SOON, "the first lock is released", || keys_left(&cluster) == 0).await;
    let sum = |server: &Server| commands(server).iter().map(|(_, calls)| calls).sum::<u64>();
    let pings = |server: &Server| server.commandstats("ping");
    let pings_before: Vec<_> = cluster.iter().map(pings).collect();
    let before: Vec<_> =
        cluster.iter().map(|server| (sum(server), sets(server), scripts(server))).collect();

    // In step with every node, because one that lags gets its releases in batches.
    for cycle in 0..CYCLES {
        let guard = redlock.try_acquire(format!("k{cycle}")).await.expect("acquired");
        for (server, (_, sets_before, scripts_before)) in cluster.iter().zip(&before) {
            eventually(SOON, "the set", || sets(server) > sets_before + cycle).await;
            assert!(
                cycle > 0 || scripts(server) == *scripts_before,
                "no script before the release"
            );
        }
        guard.release().await.expect("released");
    }

    for (index, server) in cluster.iter().enumerate() {
        let (all, sets_before, scripts_before) = before[index];
        eventually(SOON, "all of it has arrived", || {
            scripts(server) >= scripts_before + CYCLES && lock_keys(server).is_empty()
        })
        .await;
        // Probes go by time, not by locks: about ten commands every five seconds.
        let (extra, probes) = (sum(server) - all - 2 * CYCLES, 1 + started.elapsed().as_secs() / 5);
        assert!(
            extra <= 15 * probes,
            "{extra} more in {probes} probe intervals: {:?}",
            commands(server)
        );
        let pings = pings(server) - pings_before[index];
        assert!(pings <= 2 * CYCLES + 15 * probes, "{pings} in {probes} probe intervals");
        assert_eq!(sets(server) - sets_before, CYCLES);
        assert_eq!(server.total_connections_received(), connections[index]);
        assert_eq!(server.connected_clients(), 1);
        assert_eq!(lock_keys(server), Vec::<String>::new());
    }
}

#[tokio::test]
async fn a_refused_try_sends_one_set_per_node() {
    let cluster = ServerSet::start(3);
    let redlock = connected(without_timeouts(cluster.urls())).await;
    cluster.command(&["SET", "locks:k", "9f86d081884c7d659a2feaa0c55ad015", "EX", "600"]);
    let expected: Vec<_> = cluster.iter().map(|server| sets(server) + 1).collect();

    assert!(redlock.try_acquire("k").await.is_err_and(|error| error.is_contention()));

    assert!(redlock.close(SOON).await);
    assert_eq!(cluster.iter().map(sets).collect::<Vec<_>>(), expected);
}

/// `redquorum status` does this for every name.
#[tokio::test]
async fn few_commands_show_that_a_name_has_no_permits() {
    let server = Server::start();
    let redlock = connected(without_timeouts([server.url()])).await;
    let before = server.commandstats("exists");

    assert!(redlock.inspect_permits("k").await.expect("a reply").is_empty());
    assert_eq!(server.commandstats("exists") - before, 17);

    let misses = || -> u64 {
        server.info("stats", "keyspace_misses").expect("reported").parse().expect("a number")
    };
    let small = redlock.semaphore("small", 4).acquire().await.expect("free");
    let before = misses();
    assert_eq!(redlock.inspect_permits("small").await.expect("a reply").len(), 1);
    assert!(misses() - before < 300, "each slot is read once: {}", misses() - before);
    drop(small);

    let permit = redlock.semaphore("k", 256).acquire().await.expect("free");
    let permits = redlock.inspect_permits("k").await.expect("a reply");
    assert_eq!(Vec::from_iter(permits.iter().map(|(slot, _)| *slot)), [permit.slot()]);
}

/// Tasks try for shared keys, and release or drop what they get.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_cycles_leave_no_key_and_a_frozen_node_takes_no_memory() {
    if !alone("locks::costs::many_cycles_leave_no_key_and_a_frozen_node_takes_no_memory") {
        return;
    }
    const TASKS: u64 = 16;
    let cluster = ServerSet::start(3);
    let redlock = client(cluster.urls()).await;
    let run = async |cycles: u64, keys: u64| {
        let tasks = (0..TASKS).map(|task| {
            let redlock = redlock.clone();
            tokio::spawn(async move {
                let mut held = 0;
                while held < cycles / TASKS {
                    let key = format!("k{}", rand::random_range(0..keys));
                    let Ok(guard) = redlock.try_acquire(key).await else { continue };
                    held += 1;
                    if task % 2 == 0 {
                        drop(guard.release().await);
                    }
                }
            })
        });
        try_join_all(tasks).await.expect("no panic");
    };
    let is_clean = || keys_left(&cluster) == 0 && redlock.pending_cleanups() == 0;

    run(harness::repeats(500, 100_000), TASKS).await;
    eventually(SOON, "nothing is left", is_clean).await;

    let before = resident();
    cluster[2].freeze();
    run(harness::repeats(4_000, 200_000), u64::MAX).await;
    let grown = resident().saturating_sub(before);
    cluster[2].thaw();

    assert!(grown < 20 << 20, "{grown} bytes more");
    eventually(SOON, "no key is left after the thaw", || keys_left(&cluster) == 0).await;

    // Only a few cleanups are in flight at a time, so thousands take long on a distant node.
    while let pending @ 1.. = redlock.pending_cleanups() {
        eventually(SOON, "the cleanups go on", || redlock.pending_cleanups() < pending).await;
    }
    eventually(SOON, "nothing is left after the thaw", is_clean).await;
}
