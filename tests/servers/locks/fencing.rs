//! Fencing tokens on real servers: they increase even if clocks are wrong and nodes lose their
//! data.

use std::future::IntoFuture;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use clients::{SOON, TTL, builder, client, lock_keys, ms};
use harness::{Proxy, Server, ServerSet, eventually};
use redquorum::{
    AcquireError, BuildError, ExtendError, FencingToken, InvalidRequest, LockGuard, Outcome,
    Redlock, ResumeError,
};

const YEAR: i64 = 365 * 86_400 * 1_000_000;

/// Close to 2^53.
const END: u64 = 9_000_000_000_000_000;

const COUNTER: &str = "locks:{locks:k}:redquorum:fence";

async fn take(redlock: &Redlock, key: &str) -> (LockGuard, FencingToken) {
    let guard = redlock.lock(key).fenced().await.expect("a quorum grants");
    let token = guard.fencing_token().expect("a fenced lock has a token");
    (guard, token)
}

/// Takes the lock, releases it, and returns the token.
async fn token(redlock: &Redlock, key: &str) -> FencingToken {
    let (guard, token) = take(redlock, key).await;
    guard.release().await.expect("a quorum confirms");
    token
}

fn now_micros() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).expect("a clock").as_micros() as u64
}

/// The counter of `k` on a server, and how long it is kept.
fn counter(server: &Server) -> Option<(u64, Duration)> {
    let number = server.fencing_counter(COUNTER)?;
    // It may expire between the two.
    Some((number, server.pttl(COUNTER)?))
}

/// The longest TTL of any counter of `k`. A new counter has no TTL until its client has seen that
/// it is new.
async fn longest_ttl(cluster: &ServerSet) -> Duration {
    let ttls = || cluster.iter().filter_map(counter).map(|(_, ttl)| ttl);
    eventually(SOON, "each counter has a TTL", || ttls().all(|ttl| ttl < Duration::MAX)).await;
    ttls().max().expect("a counter")
}

/// Many holders of several clients take the lock. Some wait in the queue, and some are killed in
/// the middle. Each token is greater than all earlier ones.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fencing_tokens_increase_with_each_holder() {
    let cluster = ServerSet::start(5);
    let seen = std::sync::Arc::new(std::sync::Mutex::new(Vec::new()));
    let mut tasks = Vec::new();
    for number in 0..4 {
        let redlock = client(cluster.urls()).await;
        let seen = seen.clone();
        tasks.push(tokio::spawn(async move {
            for round in 0..60 {
                if round % 7 == number {
                    let _ = tokio::time::timeout(ms(1), redlock.lock("k").fenced()).await;
                }
                let (guard, token) = take(&redlock, "k").await;
                seen.lock().unwrap().push(token);
                guard.release().await.expect("a quorum confirms");
            }
        }));
    }

    for task in tasks {
        task.await.expect("no task panics");
    }

    let seen = seen.lock().unwrap();
    assert_eq!(seen.len(), 240);
    assert!(seen.is_sorted_by(|earlier, later| earlier < later), "{seen:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fencing_tokens_increase_while_nodes_are_wiped_in_turn() {
    use clients::undelayed::client;
    let cluster = ServerSet::start(3);
    let clients = [client(cluster.urls()).await, client(cluster.urls()).await];

    let mut last = FencingToken::new(0);
    for round in 0..30 {
        // The lock is free meanwhile: this test is only about the counters.
        cluster[round % 3].command(&["FLUSHALL"]);
        for redlock in &clients {
            let next = token(redlock, "k").await;
            assert!(next > last, "round {round}: {next} after {last}");
            last = next;
        }
    }
}

/// Tokens rise while nodes are down in turn, so that their counters fall behind. The counter of
/// each node that grants is raised.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fencing_tokens_increase_while_nodes_are_down_in_turn() {
    let cluster = ServerSet::start(3);
    // From the second holder on, all clocks are behind, so that only the counters make tokens rise.
    let right = client(cluster.urls()).await;
    let proxies = cluster.proxies();
    let behind =
        builder(proxies.iter().map(Proxy::url)).wall_clock_off(-YEAR).build().await.expect("nodes");
    let mut last = token(&right, "k").await;

    for round in 0..6 {
        // The node is cut off, so that it does not receive the requests later.
        let proxy = &proxies[round % 3];
        proxy.refuse();
        proxy.reset();
        let is_cut_off =
            |votes: &[Outcome]| votes.iter().any(|vote| matches!(vote, Outcome::NotSent(_)));
        clients::until_votes(&behind, is_cut_off).await;

        for _ in 0..3 {
            let next = token(&behind, "k").await;
            assert!(next > last, "round {round}: {next} after {last}");
            last = next;
        }

        proxy.accept();
        clients::all_vote(&behind).await;
    }
}

/// A client whose clock is ten years ahead moves tokens by ten seconds. One whose clock is behind
/// does not move them. Tokens rise all the same.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_client_clock_advances_tokens_by_at_most_ten_seconds() {
    let cluster = ServerSet::start(3);
    let right = client(cluster.urls()).await;
    let ahead = builder(cluster.urls()).wall_clock_off(10 * YEAR).build().await.expect("nodes");
    let behind = builder(cluster.urls()).wall_clock_off(-10 * YEAR).build().await.expect("nodes");

    let before = now_micros();
    let mut last = token(&right, "k").await;
    assert!((before - 1_000_000..now_micros() + 1_000_000).contains(&last.as_u64()), "{last}");
    for _ in 0..5 {
        for redlock in [&ahead, &right, &behind] {
            let next = token(redlock, "k").await;
            assert!(next > last, "{next} after {last}");
            last = next;
            assert!(
                next.as_u64() < now_micros() + 10_000_000 + 1_000,
                "{next} at {}",
                now_micros()
            );
        }
    }
}

fn set_counters(cluster: &ServerSet, number: u64) {
    cluster.iter().for_each(|server| server.set_fencing_counter(COUNTER, number));
}

/// Close to 2^53, the acquire and each node's reply report that tokens are exhausted, and the
/// attempt leaves no key. The lock can still be acquired without a token.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn exhausted_counters_are_an_error() {
    let cluster = ServerSet::start(3);
    let redlock = client(cluster.urls()).await;

    for is_number in [true, false] {
        set_counters(&cluster, END - 1);
        if !is_number {
            cluster.command(&["SET", COUNTER, "no counter"]);
        }
        let refused = redlock.lock("k").fenced().without_waiting().await;
        let Err(AcquireError::TokensExhausted { key, report }) = refused else {
            panic!("{refused:?}")
        };
        assert!(key == "locks:k" && report.granted() == 0, "{report}");
        let names_counter =
            |outcome: &Outcome| matches!(outcome, Outcome::Refused(why) if why.contains("counter"));
        assert!(clients::count(&report, names_counter) >= 2, "{report}");
        eventually(SOON, "nothing is left", || {
            cluster.iter().all(|server| !server.exists("locks:k"))
        })
        .await;
    }

    // Waiting does not help, so the client does not wait, nor enter the queue.
    let holder = clients::held_on_all(&redlock, "k").await;
    let commands = || cluster.iter().map(clients::lock_commands).sum::<u64>();
    let before = commands();
    let waits = tokio::spawn(redlock.lock("k").fenced().wait_forever().into_future());
    eventually(SOON, "the waiter has asked", || commands() > before).await;
    holder.release().await.expect("a quorum confirms");
    for waited in [waits.await.expect("no panic"), redlock.lock("k").fenced().wait_forever().await]
    {
        assert!(matches!(waited, Err(AcquireError::TokensExhausted { .. })), "{waited:?}");
    }

    let unfenced = redlock.try_acquire("k").await.expect("without a token");
    unfenced.release().await.expect("a quorum confirms");

    // The last token can still be had.
    set_counters(&cluster, END - 2);
    assert_eq!(token(&redlock, "k").await, FencingToken::new(END - 1), "the last there is");
}

/// If one node's counter is set to any number, it costs at most that node's vote. Tokens go on, and
/// no other node's counter is raised by it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forged_counter_on_one_node_does_not_exhaust_tokens() {
    harness::no_late_replies("hundreds of round trips in a row");
    let cluster = ServerSet::start(5);
    let redlock = client(cluster.urls()).await;
    let mut last = token(&redlock, "k").await;
    // From an hour ahead to the end, and of each size.
    let sizes =
        (0..64).flat_map(|bits| [1 << bits, (1 << bits) | rand::random_range(0..1_u64 << bits)]);
    let ends =
        [last.as_u64() + 3_600_000_000, 5_000_000_000_000_000, END - 4, END - 1, END, u64::MAX];

    for number in sizes.chain(ends) {
        cluster[2].set_fencing_counter(COUNTER, number);
        for _ in 0..3 {
            let next = token(&redlock, "k").await;
            assert!(
                next > last && next.as_u64() < last.as_u64() + 1_000_000_000,
                "{next} after {last}, {number}"
            );
            last = next;
        }
        for (_, server) in cluster.iter().enumerate().filter(|(index, _)| *index != 2) {
            let stored = server.fencing_counter(COUNTER).expect("a counter");
            assert!(stored <= last.as_u64(), "raised to {stored} by {number}");
        }
    }

    // When the other nodes are down, there is no quorum without this node, and the error says why.
    cluster[0].kill9();
    cluster[1].kill9();
    cluster[2].set_fencing_counter(COUNTER, END - 4);
    let refused = redlock.lock("k").fenced().without_waiting().await;
    let Err(AcquireError::NoQuorum { report, .. }) = refused else { panic!("{refused:?}") };
    let names_counter =
        |outcome: &Outcome| matches!(outcome, Outcome::NonVoting(why) if why.contains("counter"));
    assert_eq!(clients::count(&report, names_counter), 1, "{report}");
}

/// Parts with a token that no lock can have are refused, and no counter is raised.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn parts_with_a_forged_token_are_refused() {
    let cluster = ServerSet::start(3);
    let redlock = client(cluster.urls()).await;
    let guard = redlock.lock("k").fenced().await.expect("free");
    let token = guard.fencing_token().expect("fenced");
    let parts = serde_json::to_string(&guard.into_parts().await.expect("portable")).expect("text");
    let forged = parts.replace(&token.to_string(), &(END - 4).to_string());
    assert_ne!(parts, forged);

    let refused = redlock.resume(serde_json::from_str(&forged).expect("parts")).await;
    assert!(
        matches!(refused, Err(ResumeError::Invalid(InvalidRequest::TokenTooHigh))),
        "{refused:?}"
    );
    let guard =
        redlock.resume(serde_json::from_str(&parts).expect("parts")).await.expect("still held");
    assert_eq!(guard.fencing_token(), Some(token));
}

/// If other data of any type has a counter's name, no fenced lock can be acquired, and the error
/// says so. A lock that is already held stays held for its validity.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn foreign_data_in_a_counter_key_blocks_only_new_fenced_locks() {
    let cluster = ServerSet::start(3);
    let redlock = client(cluster.urls()).await;
    for foreign in ["SET", "RPUSH"] {
        // In one step, because the slowest node may not have executed the last claim yet.
        let script = "redis.call('DEL', KEYS[1]) redis.call(ARGV[1], KEYS[1], 'no counter')";
        let replace = || cluster.command(&["EVAL", script, "1", COUNTER, foreign]);
        replace();
        let refused = redlock.lock("k").fenced().wait(SOON).await;
        assert!(
            matches!(refused, Err(AcquireError::TokensExhausted { .. })),
            "{foreign:?}: {refused:?}"
        );
        cluster.command(&["DEL", COUNTER]);

        let (mut guard, _) = take(&redlock, "k").await;
        replace();
        let refused = guard.extend(TTL).await;
        assert!(
            matches!(refused, Err(ExtendError::Unconfirmed { .. })),
            "{foreign:?}: {refused:?}"
        );
        assert!(guard.is_valid());
        guard.release().await.expect("a quorum confirms");
    }
}

/// A lock that is resumed in another client keeps its own counters, whose names come from the
/// prefix. Counters of a client with another prefix do not count.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_resume_with_a_different_prefix_is_refused() {
    let cluster = ServerSet::with_prefix(3, "app:");
    let here = builder(cluster.urls()).prefix("app:").build().await.expect("nodes");
    for prefix in ["", "app", "app:k", "b:"] {
        let there = builder(cluster.urls()).prefix(prefix).build().await.expect("nodes");
        let parts = take(&here, "k").await.0.into_parts().await.expect("held");
        let refused = there.resume(parts.clone()).await;
        assert!(matches!(refused, Err(ResumeError::Invalid(_))), "{prefix}: {refused:?}");
        here.resume(parts).await.expect("still held").release().await.expect("a quorum confirms");
    }

    let strays = |server: &Server| server.keys().into_iter().find(|key| key.starts_with('{'));
    assert_eq!(cluster.iter().find_map(strays), None);
}

/// A counter is kept for the retention and up to an eighth longer, counted from the later of two
/// times: the node's and the counter's own. Without a counter, tokens rise by the clock.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn counters_are_kept_for_their_retention() {
    let cluster = ServerSet::start(3);
    let week = client(cluster.urls()).await;
    let short = builder(cluster.urls()).ttl(ms(4_000)).max_ttl(ms(4_000));
    let short = short.fencing_retention(ms(4_100)).build().await.expect("nodes");
    let ahead = builder(cluster.urls()).wall_clock_off(YEAR).build().await.expect("nodes");
    let day = Duration::from_secs(86_400);

    token(&week, "k").await;
    let ttl = longest_ttl(&cluster).await;
    let (least, most) = (7 * day, 7 * day + 7 * day / 8 + ms(2_000));
    assert!(ttl > least && ttl <= most, "{ttl:?}");

    // A counter that is ahead of the node's clock is kept that much longer.
    token(&ahead, "k").await;
    // No request of these two clients may be under way now, since it would bring counters back.
    assert!(week.close(SOON).await && ahead.close(SOON).await, "all of it is answered");
    let ttl = longest_ttl(&cluster).await;
    assert!(ttl > most + ms(5_000) && ttl <= most + ms(10_000), "{ttl:?}, 10 s ahead");

    // Once a counter has expired, the clock takes over.
    cluster.command(&["DEL", COUNTER]);
    let first = token(&short, "k").await;
    eventually(2 * SOON, "the counters expire", || {
        cluster.iter().all(|server| counter(server).is_none())
    })
    .await;
    assert!(token(&short, "k").await > first);
}

/// Manual and automatic extensions keep the counter for as long as the lock is held. They also
/// restore a lost counter, whether or not the lock's key was lost too.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn extensions_renew_and_restore_the_counter() {
    let cluster = ServerSet::start(3);
    let ttl = ms(4_000);
    let redlock = builder(cluster.urls()).ttl(ttl).fencing_retention(ms(4_100)).max_ttl(ttl);
    let redlock = clients::settled(redlock).await;
    let is_on_all_nodes = |token: FencingToken| {
        let has_token =
            |server: &Server| counter(server).is_some_and(|(number, _)| number >= token.as_u64());
        cluster.iter().all(has_token)
    };

    let (mut guard, first) = take(&redlock, "k").await;
    cluster.key_on_all("locks:k", SOON).await;

    // One node loses the counter, and another the key too.
    cluster[0].command(&["DEL", COUNTER]);
    cluster[1].command(&["DEL", "locks:k", COUNTER]);
    // An extension returns with the second reply. A node that replies later is repaired by the next
    // one.
    let started = std::time::Instant::now();
    while !is_on_all_nodes(first) {
        assert!(started.elapsed() < SOON, "the counters are back");
        guard.extend(ttl).await.expect("two nodes confirm");
        tokio::time::sleep(ms(5)).await;
    }
    assert_eq!(guard.fencing_token(), Some(first));
    guard.release().await.expect("a quorum confirms");

    // Renewals do the same. More than one lock, so that their extensions share a request.
    let renewed = [redlock.lock("k").fenced(), redlock.lock("plain")];
    let [renewed, plain] = renewed.map(|request| async { request.await.expect("a quorum grants") });
    let (renewed, plain) = (renewed.await, plain.await);
    let second = renewed.fencing_token().expect("a fenced lock has a token");
    assert!(second > first && plain.fencing_token().is_none());

    cluster[2].command(&["DEL", COUNTER]);
    tokio::time::sleep(2 * ttl).await;
    assert!(
        renewed.is_valid() && plain.is_valid() && is_on_all_nodes(second),
        "longer than the retention"
    );
    let fences =
        |server: &Server| server.keys().iter().filter(|key| key.ends_with(":fence")).count();
    assert_eq!(fences(&cluster[0]), 1, "none for the plain lock");
}

/// Holders without a token do not touch the counters. The next holder with a token gets a greater
/// one than the last holder with a token.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unfenced_holders_leave_counters_alone() {
    let cluster = ServerSet::start(3);
    let redlock = client(cluster.urls()).await;
    for _ in 0..5 {
        let guard = redlock.try_acquire("k").await.expect("a quorum grants");
        assert_eq!(guard.fencing_token(), None);

        // A waiter is handed the lock.
        let waits = redlock.clone();
        let waiter = tokio::spawn(async move { waits.acquire("k").await });
        clients::until_waiting(&redlock, "k", 1).await;
        guard.release().await.expect("a quorum confirms");
        let guard = waiter.await.expect("no panic").expect("handed over");
        guard.release().await.expect("a quorum confirms");
    }
    assert!(cluster.iter().all(|server| counter(server).is_none()));

    // Nor do they change a counter that exists.
    let other = client(cluster.urls()).await;
    let first = token(&other, "k").await;
    assert!(other.close(SOON).await, "all that it sent is answered");
    let counters =
        || cluster.iter().map(|server| server.fencing_counter(COUNTER)).collect::<Vec<_>>();
    let before = counters();

    let mut guard = redlock.try_acquire("k").await.expect("a quorum grants");
    guard.extend(TTL).await.expect("a quorum confirms");
    guard.release().await.expect("a quorum confirms");
    assert_eq!(before, counters());
    assert!(token(&redlock, "k").await > first);
}

/// With contention, fenced and unfenced holders mixed and waiting in the queue, fenced tokens rise.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fencing_tokens_increase_across_queued_waiters() {
    let cluster = ServerSet::start(3);
    let seen = std::sync::Arc::new(std::sync::Mutex::new(Vec::new()));
    let mut tasks = Vec::new();
    for number in 0..6 {
        let off = if number == 0 { YEAR } else { -YEAR * number };
        let redlock = builder(cluster.urls()).wall_clock_off(off).build().await.expect("nodes");
        let seen = seen.clone();
        tasks.push(tokio::spawn(async move {
            for _ in 0..20 {
                let request = redlock.lock("k");
                let request = if number % 3 == 2 { request } else { request.fenced() };
                let guard = request.await.expect("handed over");
                seen.lock().unwrap().extend(guard.fencing_token());
                guard.release().await.expect("a quorum confirms");
            }
        }));
    }

    for task in tasks {
        task.await.expect("no task panics");
    }

    let seen = seen.lock().unwrap();
    assert_eq!(seen.len(), 80);
    assert!(seen.is_sorted_by(|earlier, later| earlier < later), "{seen:?}");
}

/// A lock that is resumed in another client keeps its token, and that client keeps its counters.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_resumed_lock_keeps_its_token() {
    let cluster = ServerSet::start(3);
    let (here, there) = (client(cluster.urls()).await, client(cluster.urls()).await);
    let (guard, token) = take(&here, "k").await;
    let parts = guard.into_parts().await.expect("held");
    assert_eq!(parts.fencing_token(), Some(token));
    cluster[0].command(&["DEL", COUNTER]);

    let guard = there.resume(parts).await.expect("still held");
    assert_eq!(guard.fencing_token(), Some(token));
    eventually(SOON, "the counter is restored", || {
        counter(&cluster[0]).is_some_and(|(number, _)| number == token.as_u64())
    })
    .await;
}

/// Without fencing, no key is left on the servers. With fencing, one counter for each name is left.
/// It expires, and has the prefix and the hash tag of the key.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fencing_leaves_one_expiring_counter_per_key() {
    let cluster = ServerSet::with_prefix(3, "app:");
    let redlock = clients::connected(builder(cluster.urls()).prefix("app:")).await;
    let names: Vec<_> =
        (0..20).map(|i| if i % 2 == 0 { format!("n{i}") } else { format!("{{n{i}}}x") }).collect();

    for name in &names {
        let guard = redlock.try_acquire(name).await.expect("a quorum grants");
        guard.release().await.expect("a quorum confirms");
    }
    eventually(SOON, "all are free", || cluster.iter().all(|server| lock_keys(server).is_empty()))
        .await;
    let counters = |server: &Server| {
        let keys = server.keys().into_iter();
        keys.filter(|key| key.ends_with(":redquorum:fence")).collect::<Vec<_>>()
    };
    assert!(cluster.iter().all(|server| counters(server).is_empty()));

    for name in &names {
        token(&redlock, name).await;
    }
    eventually(SOON, "all are counted", || {
        cluster.iter().all(|server| counters(server).len() == names.len())
    })
    .await;

    for server in cluster.iter() {
        for key in counters(server) {
            assert!(key.starts_with("app:"), "{key}");
            // A new counter gets its TTL right after the claim.
            let expires =
                || server.pttl(&key).is_some_and(|ttl| ttl <= Duration::from_secs(8 * 86_400));
            eventually(SOON, "it has a TTL", expires).await;
        }
        assert!(
            server.exists("app:{app:n0}:redquorum:fence")
                && server.exists("app:{n1}x:redquorum:fence")
        );
    }

    let reserved = redlock.try_acquire("x:redquorum:fence").await;
    assert!(matches!(reserved, Err(AcquireError::Invalid(InvalidRequest::ReservedKey { .. }))));
}

/// A retention is refused before anything is sent if a held lock's counter could expire, or if it
/// is too large for the servers.
#[tokio::test]
async fn impossible_retentions_are_refused() {
    for retention in
        [Duration::ZERO, ms(29_999), Duration::from_secs(101 * 365 * 86_400), Duration::MAX]
    {
        let built = builder(["redis://127.0.0.1:1"])
            .fencing_retention(retention)
            .max_ttl(TTL)
            .build()
            .await;
        let Err(BuildError::Invalid(InvalidRequest::FencingRetention { least, .. })) = built else {
            panic!("{retention:?}: {built:?}");
        };
        assert_eq!(least, TTL);
    }
}
