//! Servers that send endless data. The client's memory stays bounded, and the honest majority
//! decides.

use std::time::{Duration, Instant};

use clients::{SOON, all_vote, ms, resident};
use harness::{Proxy, ServerSet, eventually};
use redquorum::Health;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use super::{MEMORY, builder, builder_with_long_timeouts, generation_time, use_every_call};

/// The additional memory that a client with two such nodes may take.
const MAX_EXTRA_MEMORY: u64 = 64 << 20;

/// Each stream's prefix, and the bytes that it then repeats forever.
const STREAMS: [(&str, &[u8], &[u8]); 11] = [
    ("a line", b"+", b"xxxxxxxxxxxxxxxx"),
    ("a string", b"$9223372036854775807\r\n", b"xxxxxxxxxxxxxxxx"),
    ("a verbatim string", b"=100000000000\r\n", b"xxxxxxxxxxxxxxxx"),
    ("an array of numbers", b"*9223372036854775807\r\n", b":1\r\n"),
    ("an array of nulls", b"*1000000000\r\n", b"_\r\n"),
    ("arrays in arrays", b"", b"*2\r\n+\r\n"),
    ("a map", b"%1000000000\r\n", b"+k\r\n+v\r\n"),
    ("replies", b"", b"$-1\r\n"),
    ("pushes", b"", b">3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$1\r\np\r\n"),
    ("a push", b">3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$999999999999\r\n", b"xxxxxxxxxxxxxxxx"),
    ("attributes", b"", b"|1\r\n+k\r\n+v\r\n"),
];

/// A server that sends this on every connection, after the first bytes from the client. Returns its
/// address.
async fn streaming(prefix: &'static [u8], repeated: &'static [u8]) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("redis://{}", listener.local_addr().expect("an address"));
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            tokio::spawn(async move {
                let mut asked = [0; 1_024];
                let _ = client.read(&mut asked).await;
                // Small replies at a pace that leaves a busy machine time for the honest ones.
                let (piece, pace) = match repeated.len() {
                    16 => (repeated.repeat(4_096), Duration::ZERO),
                    length => (repeated.repeat(16_384 / length), ms(5)),
                };
                if client.write_all(prefix).await.is_ok() {
                    while client.write_all(&piece).await.is_ok() {
                        tokio::time::sleep(pace).await;
                    }
                }
            });
        }
    });
    url
}

/// Two of five nodes send without end, from the first byte on. The locks on the other three are as
/// good as always, and the client takes at most 64 MiB more.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn endless_streams_use_bounded_memory() {
    let _alone = MEMORY.lock().await;
    let cluster = ServerSet::start(3);
    for (what, prefix, repeated) in STREAMS {
        let (mut urls, before, mut peak) = (cluster.urls(), resident(), 0);
        for _ in 0..2 {
            urls.push(streaming(prefix, repeated).await);
        }
        let redlock = builder_with_long_timeouts(urls)
            .connect_timeout(SOON / 2)
            .build_lazy()
            .expect("a client");
        clients::until_votes(&redlock, |votes| {
            votes.iter().filter(|vote| **vote == redquorum::Outcome::Granted).count() >= 3
        })
        .await;
        let until = Instant::now() + generation_time();
        let (mut round, mut succeeded) = (0, 0);
        while Instant::now() < until || (succeeded == 0 && Instant::now() < until + SOON) {
            succeeded += u32::from(use_every_call(&redlock, &format!("k{round}")).await);
            peak = peak.max(resident());
            round += 1;
            tokio::time::sleep(ms(50)).await;
        }
        println!(
            "{what}: {succeeded} of {round} succeeded, {} KiB more",
            peak.saturating_sub(before) >> 10
        );
        assert!(succeeded > 0, "{what}");
        assert!(peak < before + MAX_EXTRA_MEMORY, "{what}: {} MiB more", (peak - before) >> 20);
        redlock.close(Duration::ZERO).await;
    }
}

/// An oversized reply, at any stage, closes the connection, and the node's status gives the reason.
/// An overlong string is truncated instead.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_oversized_reply_closes_the_connection_with_a_reason() {
    let cluster = ServerSet::start(1);
    let proxy = Proxy::start(&cluster[0]);
    for first in [0, 3, 40] {
        let redlock = builder([proxy.url()]).build_lazy().expect("a client");
        proxy.replace_replies(move |number| (number >= first).then(|| b"*100000\r\n".to_vec()));
        eventually(SOON, "the connection is closed", || {
            let asking = redlock.clone();
            tokio::spawn(async move { drop(asking.try_acquire("k").await) });
            matches!(&redlock.nodes()[0].health, Health::Down(why) if why.contains("more than 256 KiB"))
        })
        .await;
        proxy.pass();
        clients::all_vote(&redlock).await;
        redlock.close(SOON).await;
    }
}

/// A user with the same ACL permissions may put a value of any size under a lock's key. The client
/// treats it as a holder like any other. At most two connections end for it, if the server closes
/// them instead of sending such a value, and the client's other locks stay held.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_oversized_value_counts_as_a_holder() {
    let _alone = MEMORY.lock().await;
    let cluster = ServerSet::start(3);
    for (length, ended) in [("20000000", 0), ("50000000", 2)] {
        // A timeout would end a connection too, and copying the value takes a busy server long.
        let builder = builder_with_long_timeouts(cluster.urls())
            .ttl(3 * SOON)
            .max_ttl(3 * SOON)
            .reply_timeout(SOON / 2);
        let redlock = builder.connect_timeout(SOON).build_lazy().expect("a client");
        all_vote(&redlock).await;
        cluster.command(&["SETRANGE", "locks:k", length, "x"]);
        let connections = || -> Vec<u64> {
            cluster.iter().map(harness::Server::total_connections_received).collect()
        };
        let (before, connected) = (resident(), connections());
        let beside = redlock.lock("beside").wait(SOON).await.expect("acquired");

        let mut peak = 0;
        for _ in 0..6 {
            redlock.lock("k").wait(ms(400)).await.expect_err("it is held");
            peak = peak.max(resident());
            let _ = redlock.inspect("k").await.expect("a key");
        }
        clients::all_vote(&redlock).await;
        let found = redlock.inspect("k").await.expect("a key");
        assert!(found.to_string().len() < 4_000, "{found}");

        assert!(peak < before + (32 << 20), "{} MiB more", (peak - before) >> 20);
        for (after, before) in connections().iter().zip(&connected) {
            assert!(after - before <= ended, "{length}: {} connections ended", after - before);
        }
        assert!(beside.is_valid());
        beside.release().await.expect("released");
        redlock.close(SOON).await;
    }
}
