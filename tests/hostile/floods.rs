//! Another user with access to a client's channel can publish any message on it. The client still
//! touches only its own keys, loses no lock, and does a bounded amount of work.

use std::time::Instant;

use clients::{SOON, connected, ms};
use harness::{Server, ServerSet, eventually};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use redis::Value;
use redquorum::Redlock;

use super::{MEMORY, builder_with_long_timeouts, generation_time};

const PREFIX: &str = "app:";

async fn client(cluster: &ServerSet) -> Redlock {
    connected(builder_with_long_timeouts(cluster.urls()).prefix(PREFIX)).await
}

/// The channels that clients listen on.
fn channels(server: &Server) -> Vec<String> {
    match server.command(&["PUBSUB", "CHANNELS", "*redquorum:wake:*"]) {
        Value::Array(channels) => channels
            .into_iter()
            .map(|name| redis::from_redis_value(name).expect("a name"))
            .collect(),
        other => panic!("{other:?}"),
    }
}

/// The bytes that wait in the server's output buffers.
fn unsent_bytes(server: &Server) -> usize {
    let clients: String =
        redis::from_redis_value(server.command(&["CLIENT", "LIST"])).expect("a text");
    let sizes = clients.split_whitespace().filter_map(|field| field.strip_prefix("omem="));
    sizes.map(|size| size.parse::<usize>().expect("a number")).sum()
}

fn digits(random: &mut StdRng) -> String {
    (0..32).map(|_| char::from(b"0123456789ABCDEF"[random.random_range(0..16)])).collect()
}

fn scripts_and_deletes(cluster: &ServerSet) -> u64 {
    let commands = ["eval", "evalsha", "del", "delex", "delifeq"];
    cluster.iter().flat_map(|server| commands.map(|command| server.commandstats(command))).sum()
}

/// Wake-ups that name a key and its value delete nothing, neither outside the prefix nor under it,
/// and cause no command at all.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forged_wake_ups_delete_no_keys() {
    let cluster = ServerSet::with_prefix(3, PREFIX);
    let redlock = client(&cluster).await;
    let mut random = StdRng::seed_from_u64(19);
    let keys = ["other:session:42", "app:work", "other", "app:redquorum:node-of-another", "{x}y"];
    let values: Vec<String> = keys.iter().map(|_| digits(&mut random)).collect();
    for server in cluster.iter() {
        for (key, value) in keys.iter().zip(&values) {
            server.command(&["SET", key, value]);
        }
    }
    eventually(SOON, "it listens", || cluster.iter().all(|server| channels(server).len() == 1))
        .await;
    let before = scripts_and_deletes(&cluster);

    let (until, mut sent) = (Instant::now() + generation_time(), 0_u64);
    while Instant::now() < until {
        for server in cluster.iter() {
            let channel = channels(server).remove(0);
            for (key, value) in keys.iter().zip(&values) {
                let owner =
                    if random.random_bool(0.9) { value.clone() } else { digits(&mut random) };
                server.command(&["PUBLISH", &channel, &format!("{owner}{key}")]);
                sent += 1;
            }
        }
        tokio::task::yield_now().await;
    }
    let guard = redlock.lock("after").wait(SOON).await.expect("acquired");
    guard.release().await.expect("released");

    let made = scripts_and_deletes(&cluster) - before;
    println!("{sent} wake-ups, {made} scripts and deletes");
    for server in cluster.iter() {
        for (key, value) in keys.iter().zip(&values) {
            assert_eq!(server.get(key).as_deref(), Some(value.as_str()), "{key}");
        }
    }
    // The commands of the one lock that follows.
    assert!(made <= 20, "{made} scripts and deletes for {sent} wake-ups");
    redlock.close(SOON).await;
}

/// A flood of wake-ups, many or large, costs no held lock and no connection, and the client's
/// memory does not grow.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_flood_of_wake_ups_does_not_affect_held_locks() {
    let _alone = MEMORY.lock().await;
    let cluster = ServerSet::with_prefix(3, PREFIX);
    let redlock = client(&cluster).await;
    eventually(SOON, "it listens", || cluster.iter().all(|server| channels(server).len() == 1))
        .await;
    let mut held = Vec::new();
    for number in 0..20 {
        let lock = redlock.lock(format!("held{number}")).ttl(ms(5_000));
        held.push(lock.wait(SOON).await.expect("acquired"));
    }
    let owner = cluster[0].get("app:held0").expect("it is held");
    let waits = tokio::spawn({
        let redlock = redlock.clone();
        async move { redlock.lock("held1").wait_forever().await.map(drop) }
    });
    let connections = |cluster: &ServerSet| -> u64 {
        cluster.iter().map(Server::total_connections_received).sum()
    };
    let (before, connected, made) =
        (clients::resident(), connections(&cluster), scripts_and_deletes(&cluster));

    let large = "x".repeat(6_000_000);
    let (until, mut peak, mut sent) = (Instant::now() + generation_time().max(ms(8_000)), 0, 0_u64);
    while Instant::now() < until {
        for server in cluster.iter() {
            // A server closes a subscriber that falls 32 MB behind, as one can on a busy machine.
            eventually(SOON, "the client reads", || unsent_bytes(server) < large.len()).await;
            let channel = channels(server).remove(0);
            for _ in 0..100 {
                server.command(&["PUBLISH", &channel, &format!("{owner}app:held0")]);
            }
            server.command(&["PUBLISH", &channel, &large]);
            sent += 101;
        }
        peak = peak.max(clients::resident());
        tokio::task::yield_now().await;
    }

    let lost = held.iter().filter(|guard| !guard.is_valid()).count();
    let made = scripts_and_deletes(&cluster) - made;
    println!(
        "{sent} wake-ups: {made} scripts and deletes, {} KiB more",
        peak.saturating_sub(before) >> 10
    );
    assert_eq!(lost, 0, "locks were lost");
    assert_eq!(connections(&cluster), connected, "a connection was closed");
    // The payload itself is in this process as well.
    assert!(peak < before + (64 << 20), "{} MiB more", (peak - before) >> 20);
    for guard in held {
        guard.release().await.expect("released");
    }
    waits.await.expect("no panic").expect("acquired when it is free");
    redlock.close(SOON).await;
}
