//! Keys and owners. A key may have any bytes within the rules, and other clients see exactly these.
//! No owner comes twice.

use std::collections::HashSet;

use clients::{SOON, builder, client, connected, keys_left, lock_commands, ms};
use harness::{PREFIX, Server, ServerSet, eventually};
use redis::Value;
use redquorum::{AcquireError, InvalidRequest};

fn exists(server: &Server, key: &[u8]) -> bool {
    server.command(&[&b"EXISTS"[..], key]) == Value::Int(1)
}

/// A lock on a key that an application uses is refused promptly, and the data stays as it
/// was.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn application_data_is_never_touched() {
    let cluster = ServerSet::start(3);
    let data: [&[&str]; 5] = [
        &["HSET", "locks:hash", "field", "data"],
        &["RPUSH", "locks:list", "data"],
        &["ZADD", "locks:sorted", "1", "data"],
        &["SET", "locks:string", "data"],
        &["SET", "locks:almost", "0123456789abcdef0123456789abcdef"],
    ];
    for server in cluster.iter() {
        data.iter().for_each(|command| drop(server.command(command)));
    }
    let dump =
        |key: &str| cluster.iter().map(|server| server.command(&["DUMP", key])).collect::<Vec<_>>();

    for command in data {
        let redlock = client(cluster.urls()).await;
        let (key, before) = (&command[1][PREFIX.len()..], dump(command[1]));
        let refused = redlock.try_acquire(key).await;
        assert!(
            matches!(refused, Err(AcquireError::Held { .. } | AcquireError::NotALock { .. })),
            "{key}: {refused:?}"
        );
        // An acquire of a held lock uses a script, which finds the same data.
        let waited = redlock.lock(key).wait(ms(150)).await;
        let error = waited.expect_err("taken");
        // The refusals of Redis 6.2 name no value.
        if cluster[0].version().at_least((7, 0), (0, 0)) {
            assert_eq!(error.is_contention(), key == "almost", "{key}: {error:#}");
        }
        assert!(redlock.close(SOON).await, "the nodes have executed all that it sent");
        assert_eq!(redlock.pending_cleanups(), 0, "{key}");
        assert_eq!(dump(command[1]), before, "{key}");
    }
}

/// If one node uses a key for other data, only that node's vote is lost.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn application_data_on_one_node_blocks_only_that_nodes_vote() {
    let cluster = ServerSet::start(3);
    let redlock = client(cluster.urls()).await;
    cluster[0].command(&["HSET", "locks:k", "field", "data"]);

    let mut guard = redlock.try_acquire("k").await.expect("two nodes grant");
    guard.extend(clients::TTL).await.expect("two nodes confirm");
    guard.release().await.expect("two nodes confirm");

    eventually(SOON, "the others are free", || keys_left(&cluster) == 1).await;
    assert_eq!(
        cluster[0].command(&["HGET", "locks:k", "field"]),
        Value::BulkString(b"data".into())
    );
}

/// A prefix keeps locks apart from data: the key on the servers is prefix and name, and nothing
/// more.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_prefix_keeps_a_lock_apart_from_data() {
    let cluster = ServerSet::with_prefix(3, "lock:");
    let redlock = connected(builder(cluster.urls()).prefix("lock:")).await;
    cluster.command(&["HSET", "k", "field", "data"]);

    let guard = redlock.try_acquire("k").await.expect("acquired");

    assert_eq!(guard.key(), b"lock:k");
    cluster.key_on_all("lock:k", SOON).await;
    guard.release().await.expect("released");
    cluster.no_key("lock:k", SOON).await;
    assert!(cluster.iter().all(|server| server.exists("k")));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn different_prefixes_give_independent_locks() {
    let cluster = ServerSet::with_prefix(1, "lock:");
    let plain = client(cluster.urls()).await;
    let prefixed = connected(builder(cluster.urls()).prefix("lock:")).await;

    let first = plain.try_acquire("k").await.expect("free");
    let _second = prefixed.try_acquire("k").await.expect("another lock");
    first.release().await.expect("released");

    assert_eq!(clients::lock_keys(&cluster[0]), ["lock:k"]);
}

/// The value under the key is only the owner, as 32 upper-case hex digits. Any other client can
/// compare it, and none uses this form itself.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_lock_keys_value_is_the_owner_id() {
    let cluster = ServerSet::start(3);
    let redlock = client(cluster.urls()).await;
    let guard = redlock.try_acquire("k").await.expect("acquired");
    cluster.key_on_all("locks:k", SOON).await;

    let values: HashSet<_> = cluster.values("locks:k").into_iter().flatten().collect();

    assert_eq!(values.len(), 1, "{values:?}");
    for value in values {
        let is_hex = |byte: u8| byte.is_ascii_digit() || (b'A'..=b'F').contains(&byte);
        assert!(value.len() == 32 && value.bytes().all(is_hex), "{value}");
    }
    drop(guard);
}

/// Keys of any bytes work in all operations, over RESP3 and over RESP2.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn binary_keys_round_trip() {
    let modern = ServerSet::start(3);
    let resp2 =
        ServerSet::start_with(3, |_| Server::builder().args(["--rename-command", "HELLO", ""]));
    let longest = vec![b'x'; 64 * 1024 - PREFIX.len()];
    let keys: [&[u8]; 9] = [
        b"\x00\xff\r\n",
        b"\0",
        b"*1\r\n$8\r\nFLUSHALL\r\n",
        b"{tag}:x",
        b"a b*?[",
        "\u{1f512}".as_bytes(),
        b"%s%n\x1b[31m",
        b" ",
        &longest,
    ];
    for cluster in [&modern, &resp2] {
        let redlock = client(cluster.urls()).await;
        for key in keys {
            let name = key[..key.len().min(20)].escape_ascii();
            let mut guard =
                redlock.try_acquire(key).await.unwrap_or_else(|error| panic!("{name}: {error}"));
            let key = &[PREFIX.as_bytes(), key].concat()[..];
            assert_eq!(guard.key(), key);
            let there = || cluster.iter().filter(|server| exists(server, key)).count();
            assert!(there() >= 2, "{name}");
            guard.extend(2 * clients::TTL).await.unwrap_or_else(|error| panic!("{name}: {error}"));
            guard.release().await.unwrap_or_else(|error| panic!("{name}: {error}"));
            eventually(SOON, "the key is gone", || there() == 0).await;
        }
        // A slow node may have received neither the claim nor the release at the last check.
        eventually(SOON, "nothing left", || keys_left(cluster) == 0).await;
    }
}

/// The rules for keys: an empty key, one above 64 KiB and the client's own keys are refused before
/// anything is sent.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_keys_are_refused_before_sending() {
    let cluster = ServerSet::start(3);
    let redlock = client(cluster.urls()).await;
    let before = lock_commands(&cluster[0]);

    let empty = redlock.try_acquire("").await.map(drop);
    let huge = redlock.acquire(vec![b'x'; 1024 * 1024]).await.map(drop);
    let above = redlock.acquire(vec![b'x'; 64 * 1024 + 1 - PREFIX.len()]).await.map(drop);
    let own = redlock.try_acquire("jobs:redquorum:line").await.map(drop);

    assert!(matches!(empty, Err(AcquireError::Invalid(InvalidRequest::EmptyKey))), "{empty:?}");
    for (result, given) in [(huge, 1024 * 1024 + PREFIX.len()), (above, 64 * 1024 + 1)] {
        let Err(AcquireError::Invalid(InvalidRequest::KeyTooLong { length, maximum })) = result
        else {
            panic!("{result:?}");
        };
        assert_eq!((length, maximum), (given, 64 * 1024));
    }
    let Err(AcquireError::Invalid(InvalidRequest::ReservedKey { suffix })) = own else {
        panic!("{own:?}")
    };
    assert_eq!(suffix, ":redquorum:line");
    assert_eq!(lock_commands(&cluster[0]), before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn no_owner_is_ever_used_twice() {
    let each = if cfg!(debug_assertions) { 150 } else { 1_500 };
    let cluster = ServerSet::start(1);
    let shared = client(cluster.urls()).await;
    let mut tasks = Vec::new();
    for task in 0..16 {
        // Half of the tasks share a client, the others have one each.
        let redlock = if task % 2 == 0 { shared.clone() } else { client(cluster.urls()).await };
        tasks.push(tokio::spawn(async move {
            for i in 0..each {
                std::mem::forget(
                    redlock.try_acquire(format!("{task}-{i}")).await.expect("acquired"),
                );
            }
        }));
    }
    for task in tasks {
        task.await.expect("no panic");
    }

    let keys = clients::lock_keys(&cluster[0]);
    let values = cluster[0].command(&[&["MGET".to_owned()], &keys[..]].concat());
    let owners: HashSet<String> = redis::from_redis_value(values).expect("no key has expired");

    assert_eq!((keys.len(), owners.len()), (16 * each, 16 * each));
    // Owners are random, not counted up: every digit comes at every position.
    for position in 0..32 {
        let digits: HashSet<_> = owners.iter().map(|owner| owner.as_bytes()[position]).collect();
        assert_eq!(digits.len(), 16, "position {position}");
    }
}

/// Locks with different names do not affect each other, in whatever order they are taken.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn locks_with_different_names_are_independent() {
    let cluster = ServerSet::start(3);
    let (redlock, rival) = (client(cluster.urls()).await, client(cluster.urls()).await);
    let one = redlock.try_acquire("one").await.expect("acquired");

    let other = rival.try_acquire("other").await.expect("acquired");
    let refused = rival.try_acquire("one").await;

    assert!(matches!(refused, Err(AcquireError::Held { .. })), "{refused:?}");
    other.release().await.expect("released");
    one.release().await.expect("released");
    eventually(SOON, "no key is left", || keys_left(&cluster) == 0).await;
}
