//! Servers that send arbitrary replies. No reply makes a client panic, hang or use unbounded
//! memory, and locks keep working with a quorum of honest nodes.
//!
//! A proxy in front of a real server replaces its replies. It can do so at any stage, including the
//! handshake.

mod floods;
mod sanitizing;
mod streams;

use std::future::IntoFuture;
use std::panic;
use std::sync::Once;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use clients::{SOON, connected, ms, resident};
use harness::{Proxy, ServerSet, eventually, prefixed};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use redquorum::{AcquireError, IntoNode, Redlock, RedlockBuilder};
use tokio::sync::watch;

/// The reply timeout for servers that may never reply.
const REPLY_TIMEOUT: Duration = ms(200);

/// How many panics there were in this process, of any thread or task.
fn panics() -> usize {
    static ONCE: Once = Once::new();
    static PANICS: AtomicUsize = AtomicUsize::new(0);
    ONCE.call_once(|| {
        let usual = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            // A test that fails at the same time does not count here.
            let ours = info.location().is_some_and(|location| location.file().starts_with("tests"));
            PANICS.fetch_add(usize::from(!ours), Ordering::SeqCst);
            usual(info);
        }));
    });
    PANICS.load(Ordering::SeqCst)
}

fn builder<N: IntoNode>(nodes: impl IntoIterator<Item = N>) -> RedlockBuilder {
    clients::builder(nodes)
        .reply_timeout(REPLY_TIMEOUT)
        .ttl(ms(2_000))
        .max_ttl(ms(2_000))
        // A handshake takes several round trips, beside other tests that keep the machine busy.
        .connect_timeout(5 * REPLY_TIMEOUT)
        .startup_timeout(SOON)
}

/// A builder with longer timeouts, for a client that must succeed on a busy machine.
fn builder_with_long_timeouts<N: IntoNode>(nodes: impl IntoIterator<Item = N>) -> RedlockBuilder {
    builder(nodes).ttl(SOON).max_ttl(SOON).reply_timeout(5 * REPLY_TIMEOUT)
}

/// Asserts that an error is one that replies can cause, names its key, and has no control character
/// from a server.
fn assert_blames_the_nodes(error: &AcquireError, key: &str) {
    use AcquireError::{Held, NoQuorum, NodesTooYoung, TimedOut, TokensExhausted, TooSlow};
    let text = format!("{error:#}");
    println!("{text}");
    let last = if let TimedOut { last, .. } = error { last } else { error };
    let (Held { key: named, .. }
    | NoQuorum { key: named, .. }
    | NodesTooYoung { key: named, .. }
    | TooSlow { key: named, .. }
    | TokensExhausted { key: named, .. }) = last
    else {
        panic!("no reply can cause {error:?}");
    };
    assert_eq!(named.to_string(), prefixed(key));
    assert!(
        !text.contains(|character: char| character.is_control() && character != '\n'),
        "{text:?}"
    );
}

/// Does everything that a client can do, once. No call may hang, whatever its result. Returns
/// whether all calls succeeded.
async fn use_every_call(redlock: &Redlock, key: &str) -> bool {
    async fn soon<T>(what: &str, work: impl IntoFuture<Output = T>) -> T {
        tokio::time::timeout(SOON, work).await.unwrap_or_else(|_| panic!("{what} hangs"))
    }
    let mut succeeded = true;
    match soon("a plain lock", redlock.lock(key).without_waiting()).await {
        Ok(mut guard) => {
            succeeded &= soon("extending", guard.extend(ms(2_000)))
                .await
                .inspect_err(|error| println!("{error:#}"))
                .is_ok();
            let _ = soon("inspecting", redlock.inspect(key)).await.expect("a key");
            succeeded &= soon("releasing", guard.release())
                .await
                .inspect_err(|error| println!("{error:#}"))
                .is_ok();
        }
        Err(error) => {
            succeeded = false;
            assert_blames_the_nodes(&error, key);
        }
    }
    match soon("an auto-renewed, fenced lock", redlock.lock(key).fenced().wait(REPLY_TIMEOUT)).await
    {
        Ok(guard) => {
            succeeded &= soon("releasing", guard.release())
                .await
                .inspect_err(|error| println!("{error:#}"))
                .is_ok();
        }
        Err(error) => {
            succeeded = false;
            assert_blames_the_nodes(&error, key);
        }
    }
    let _ = format!("{:?}", redlock.nodes());
    succeeded
}

/// Well-formed replies of any kind and depth, with the words that real ones use.
fn any_value(random: &mut StdRng, depth: u32, into: &mut Vec<u8>) {
    const WORDS: [&str; 12] = [
        "OK",
        "",
        "PONG",
        "message",
        "1",
        "-1",
        "0",
        "9007199254740993",
        "redis_version:7.0.0\r\nrun_id:x",
        "master",
        "\u{1f512}",
        "0123456789abcdef0123456789abcdef",
    ];
    const ERRORS: [&str; 14] = [
        "ERR",
        "NOSCRIPT",
        "NOPERM",
        "MOVED 1 127.0.0.1:1",
        "ASK 1 ?",
        "LOADING",
        "MISCONF",
        "OOM",
        "READONLY",
        "BUSY",
        "NOAUTH",
        "CROSSSLOT",
        "TRYAGAIN",
        "é unheard of",
    ];
    const NUMBERS: [i64; 8] = [0, 1, -1, 2, i64::MAX, i64::MIN, 1 << 53, -2];
    let word = WORDS[random.random_range(0..WORDS.len())];
    let number = NUMBERS[random.random_range(0..NUMBERS.len())];
    let kinds = if depth == 0 { 9 } else { 14 };
    let mut line = |text: String| into.extend_from_slice(text.as_bytes());
    match random.random_range(0..kinds) {
        0 => line(format!("+{}\r\n", word.replace("\r\n", " "))),
        1 => line(format!("-{} because\r\n", ERRORS[random.random_range(0..ERRORS.len())])),
        2 => line(format!(":{number}\r\n")),
        3 => line(format!("${}\r\n{word}\r\n", word.len())),
        4 => line("$-1\r\n".to_owned()),
        5 => line("_\r\n".to_owned()),
        6 => line(format!("#{}\r\n", if number > 0 { 't' } else { 'f' })),
        7 => line(format!(
            ",{}\r\n",
            ["nan", "inf", "-inf", "1.5e300", "3"][random.random_range(0..5)]
        )),
        8 => line(format!("({number}{number}\r\n").replace("--", "-")),
        kind => {
            let count = random.random_range(0..4_u32);
            let (mark, values) = match kind {
                9 | 10 => ('*', count),
                11 => ('~', count),
                12 => ('%', 2 * count),
                _ => ('>', count + 1),
            };
            line(format!("{mark}{}\r\n", if mark == '%' { count } else { values }));
            for i in 0..values {
                if mark == '>' && i == 0 {
                    into.extend_from_slice(b"$7\r\nmessage\r\n");
                } else {
                    any_value(random, depth - 1, into);
                }
            }
        }
    }
}

/// Replaces this share of a proxy's replies with arbitrary ones.
fn send_arbitrary_replies(proxy: &Proxy, share: f64, seed: u64) {
    let mut random = StdRng::seed_from_u64(seed);
    proxy.replace_replies(move |_| {
        random.random_bool(share).then(|| {
            let mut bytes = Vec::new();
            any_value(&mut random, 4, &mut bytes);
            // Beside the reply, at times a message that no request asked for.
            if random.random_bool(0.1) {
                any_value(&mut random, 3, &mut bytes);
            }
            bytes
        })
    });
}

/// Inputs that are hard to parse.
fn crafted_replies() -> Vec<(&'static str, Vec<u8>)> {
    let text = |text: &str| text.as_bytes().to_vec();
    vec![
        ("nested a hundred thousand deep", b"*1\r\n".repeat(100_000)),
        ("nested deep in maps", b"%1\r\n+k\r\n".repeat(10_000)),
        ("an array without end", text("*9223372036854775807\r\n")),
        ("an array of a billion", text("*1000000000\r\n:1\r\n")),
        ("a map without end", text("%9223372036854775807\r\n")),
        ("a map of a negative size", text("%-5\r\n")),
        ("an array of a negative size", text("*-5\r\n")),
        ("a set of a negative size", text("~-5\r\n")),
        ("a push of a negative size", text(">-5\r\n")),
        ("a push of nothing", text(">0\r\n")),
        ("a string without end", text("$9223372036854775807\r\nabc")),
        ("a string of a negative size", text("$-5\r\n")),
        ("a blob of a negative size", text("=-1\r\n")),
        ("an error of a negative size", text("!-1\r\n")),
        ("a verbatim string without its format", text("=1\r\nx\r\n")),
        ("a string that is longer than it says", text("$1\r\nabcdef\r\n")),
        ("an attribute of nothing", text("|0\r\n+OK\r\n")),
        ("an attribute of a negative size", text("|-7\r\n+OK\r\n")),
        ("an empty error", text("-\r\n")),
        ("an error of blanks", text("-    \r\n")),
        ("an invalid number", text(":12a\r\n")),
        ("a number too large", text(":99999999999999999999\r\n")),
        ("an invalid double", text(",one\r\n")),
        ("an invalid boolean", text("#x\r\n")),
        ("an invalid big number", text("(1x\r\n")),
        ("an unknown type", text("@1\r\n")),
        ("a web page", text("HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\n\r\n")),
        ("half a reply", text("*3\r\n:1\r\n")),
        ("zeros", vec![0; 4_096]),
        ("invalid UTF-8", vec![b'+', 0xff, 0xfe, 0xc3, 0x28, b'\r', b'\n']),
        ("line feeds", text("\n\n\n\n")),
        ("carriage returns", text("\r\r\r\r")),
        ("a wake-up without payload", text(">2\r\n+message\r\n+c\r\n")),
        ("a wake-up with a short payload", text(">3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$3\r\nabc\r\n")),
        ("a wake-up with invalid UTF-8", {
            let mut bytes = text(">3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$33\r\n");
            bytes.extend_from_slice(&[0xc3; 33]);
            bytes.extend_from_slice(b"\r\n");
            bytes
        }),
    ]
}

/// One node that sends arbitrary replies, at any stage, costs at most its own vote.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_malicious_node_costs_at_most_one_vote() {
    panics();
    let cluster = ServerSet::start(3);
    let proxy = Proxy::start(&cluster[0]);
    let urls = [proxy.url(), cluster[1].url(), cluster[2].url()];
    for share in [0.1, 0.5, 1.0] {
        send_arbitrary_replies(&proxy, share, 1);
        let redlock = builder_with_long_timeouts(urls.clone()).build_lazy().expect("a client");
        clients::until_votes(&redlock, |votes| {
            votes[1..].iter().all(|vote| *vote == redquorum::Outcome::Granted)
        })
        .await;
        for round in 0..30 {
            assert!(
                use_every_call(&redlock, &format!("k{round}")).await,
                "share {share}, round {round}"
            );
        }
        redlock.close(SOON).await;
    }
    assert_eq!(panics(), 0);
}

/// Arbitrary replies from all nodes cause no hang or panic. The client recovers once they are
/// honest again, and keys that were left behind expire.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_client_recovers_after_all_nodes_misbehave() {
    panics();
    let cluster = ServerSet::start(3);
    let proxies: Vec<Proxy> = cluster.iter().map(Proxy::start).collect();
    let redlock = builder(proxies.iter().map(Proxy::url)).build_lazy().expect("a client");
    for share in [0.05, 0.3, 1.0] {
        proxies
            .iter()
            .zip(100..)
            .for_each(|(proxy, seed)| send_arbitrary_replies(proxy, share, seed));
        for round in 0..25 {
            use_every_call(&redlock, &format!("k{share}-{round}")).await;
        }
    }

    proxies.iter().for_each(Proxy::pass);

    let until = Instant::now() + SOON;
    while !use_every_call(&redlock, "k").await {
        assert!(Instant::now() < until, "never recovered: {:?}", redlock.nodes());
    }
    // So far only a quorum is back, and `close` does not wait for a node that has been unusable for
    // a TTL.
    eventually(2 * SOON, "every node has settled its cleanups", || redlock.pending_cleanups() == 0)
        .await;
    assert!(redlock.close(SOON).await, "cleanups are pending");
    eventually(SOON, "nothing left", || clients::keys_left(&cluster) == 0).await;
    assert_eq!(panics(), 0);
}

/// How long the tests generate replies, streams and floods. Longer under `make soak`.
fn generation_time() -> Duration {
    let seconds = std::env::var("REDQUORUM_HOSTILE_SECONDS");
    Duration::from_secs(
        seconds.map_or(2, |text| text.parse().expect("REDQUORUM_HOSTILE_SECONDS is a number")),
    )
}

/// Serialises the tests that measure this process's memory.
static MEMORY: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

/// Each crafted input, in place of any of the first replies, closes the connection or is handled as
/// a normal reply.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn crafted_replies_are_handled_or_close_the_connection() {
    let _alone = MEMORY.lock().await;
    panics();
    let cluster = ServerSet::start(1);
    let proxy = Proxy::start(&cluster[0]);
    let before = resident();
    for (name, bytes) in crafted_replies() {
        // In the handshake, and after it.
        for first in [0, 1, 5, 14, 18] {
            let bytes = bytes.clone();
            proxy.replace_replies(move |number| (number >= first).then(|| bytes.clone()));
            let redlock = builder([proxy.url()]).build_lazy().expect("a client");
            let counted = panics();
            use_every_call(&redlock, "k").await;
            redlock.close(Duration::ZERO).await;
            assert_eq!(panics(), counted, "{name}, from reply {first} on");
        }
    }
    proxy.pass();
    let redlock = builder([proxy.url()]).build_lazy().expect("a client");
    eventually(SOON, "connected", || redlock.nodes()[0].version.is_some()).await;
    assert!(resident() < before + (64 << 20), "{} bytes more", resident() - before);
}

/// A connection with a missing or extra reply is closed. It never times out, but every later reply
/// would be matched to the wrong request. The exception is an extra reply while no request is in
/// flight: it is discarded, and the connection stays in sync.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connection_with_out_of_sync_replies_is_closed() {
    for replacement in [Vec::new(), b":7\r\n:7\r\n".to_vec()] {
        let lost = replacement.is_empty();
        let cluster = ServerSet::start(1);
        let proxy = Proxy::start(&cluster[0]);
        let redlock = connected(builder_with_long_timeouts([proxy.url()])).await;
        let before = cluster[0].total_connections_received();
        let mut once = Some(replacement);
        proxy.replace_replies(move |_| once.take());

        // With this many tasks, at least one call is always under way.
        let (stop, stopped) = watch::channel(false);
        let tasks = (0..8).map(|task| {
            let (redlock, stopped) = (redlock.clone(), stopped.clone());
            tokio::spawn(async move {
                let mut round = 0;
                while !*stopped.borrow() {
                    if redlock.lock(format!("{task}-{round}")).without_waiting().await.is_err() {
                        // Calls are refused at once while there is no connection, so the other
                        // tasks need a turn.
                        tokio::time::sleep(ms(5)).await;
                    }
                    round += 1;
                }
            })
        });
        let tasks: Vec<_> = tasks.collect();
        // The harness has a connection of its own, made before.
        let replaced = || cluster[0].total_connections_received() > before;
        if lost {
            eventually(2 * SOON, "another connection", replaced).await;
        } else {
            // Two probes.
            let until = Instant::now() + Duration::from_secs(11);
            while Instant::now() < until && !replaced() {
                tokio::time::sleep(ms(20)).await;
            }
        }
        stop.send(true).expect("they listen");
        for task in tasks {
            task.await.expect("no panic");
        }

        clients::all_vote(&redlock).await;
        // In both cases every reply matches its own request from here on.
        for round in 0..10 {
            let key = format!("in sync {round}");
            let guard = redlock.lock(&key).without_waiting().await.expect("granted");
            assert!(cluster[0].exists(&prefixed(&key)), "{key} was said to be held");
            guard.release().await.expect("released");
            assert!(!cluster[0].exists(&prefixed(&key)), "{key} was said to be released");
        }
        assert!(use_every_call(&redlock, "k").await);
    }
}

/// An endless reply hits the silence timeout, and its memory is freed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_endless_reply_times_out_and_is_freed() {
    let _alone = MEMORY.lock().await;
    let cluster = ServerSet::start(3);
    let proxy = Proxy::start(&cluster[0]);
    let urls = [proxy.url(), cluster[1].url(), cluster[2].url()];
    let redlock = connected(builder_with_long_timeouts(urls)).await;
    let before = resident();
    // A mebibyte in place of each reply, without the end of a line.
    proxy.replace_replies(|_| Some([b"+".as_slice(), &vec![b'x'; 1 << 20]].concat()));

    let mut peak = 0;
    for round in 0..200 {
        assert!(use_every_call(&redlock, &format!("k{round}")).await, "round {round}");
        peak = peak.max(resident());
    }

    assert!(peak < before + (256 << 20), "{} MiB more", (peak - before) >> 20);
    proxy.pass();
    clients::all_vote(&redlock).await;
}
