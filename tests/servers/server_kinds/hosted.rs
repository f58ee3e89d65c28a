//! One suite on hosted and compatible servers: real Kvrocks, and stand-ins for the rest. The
//! restart delay is on.

use std::time::Duration;

use clients::{SOON, ms};
use harness::Quirk::{self, *};
use harness::{Kvrocks, PREFIX, Server, ServerSet, StandIn};
use redquorum::{AcquireError, Redlock};

const TTL: Duration = Duration::from_secs(3);
const EVICTS: Quirk = Reports("maxmemory_policy", "volatile-lru");
const DRAGONFLY: [Quirk; 4] = [Omits("run_id"), BareHelloDowngrades, IntegerTime, DeclaredKeysOnly];

/// What a server supports beyond plain locks and waiting.
#[derive(Clone, Copy)]
struct Supports {
    uptime: bool,
    fencing: bool,
}

const ALL: Supports = Supports { uptime: true, fencing: true };

async fn suite(urls: &[String], supports: Supports) {
    let connect =
        async || clients::settled(Redlock::builder().nodes(urls).prefix(PREFIX).ttl(TTL)).await;
    let first = connect().await;
    let mut held = first.lock("k").await.expect("granted after the restart delay");
    held.extend(TTL).await.expect("extended");

    // Uptimes are rounded to seconds, so a new client may need two more.
    tokio::time::sleep(ms(2_500)).await;
    let second = connect().await;
    match second.try_acquire("free").await {
        Ok(_) => assert!(supports.uptime, "granted without evidence of the nodes' age"),
        Err(error) => {
            assert!(
                !supports.uptime && matches!(error, AcquireError::NodesTooYoung { .. }),
                "{error:#}"
            );
            let message = format!("{error:#}");
            assert!(message.contains("uptime") && message.contains("INFO"), "{message}");
        }
    }

    let refused = second.try_acquire("k").await.expect_err("held");
    assert!(refused.is_contention(), "{refused:#}");
    let (next, ()) = tokio::join!(second.acquire("k"), async {
        tokio::time::sleep(ms(200)).await;
        held.release().await.expect("released");
    });
    next.expect("the waiter's turn").release().await.expect("released");

    let mut last = None;
    for client in [&first, &second, &first] {
        match client.lock("fenced").fenced().await {
            Ok(mut guard) => {
                assert!(supports.fencing && guard.fencing_token() > last);
                last = guard.fencing_token();
                guard.extend(TTL).await.expect("a fenced lock is extended");
                guard.release().await.expect("released");
            }
            Err(error) => {
                assert!(
                    !supports.fencing && matches!(error, AcquireError::NoQuorum { .. }),
                    "{error:#}"
                );
                assert!(format!("{error:#}").contains("TIME"), "{error:#}");
            }
        }
    }
}

macro_rules! profiles {
    ($($name:ident: $quirks:expr, $supports:expr;)*) => {$(
        #[tokio::test]
        async fn $name() {
            let nodes = [(); 3].map(|()| StandIn::start(&$quirks));
            suite(&nodes.each_ref().map(StandIn::url), $supports).await;
        }
    )*};
}

profiles! {
    elasticache: [EVICTS, Lacks("CONFIG")], ALL;
    memorystore: [EVICTS, Lacks("CONFIG"), Lacks("CLIENT")], ALL;
    azure_cache: [EVICTS, Lacks("CONFIG"), Reports("redis_version", "6.0.14"), Omits("valkey_version")], ALL;
    dragonfly: DRAGONFLY, ALL;
    upstash: [Omits("run_id"), Omits("uptime"), Lacks("CONFIG")], Supports { uptime: false, ..ALL };
    elasticache_serverless:
        [Reports("run_id", "0"), Omits("uptime"), Omits("maxmemory"), Lacks("CONFIG"), NoTimeInScripts, ScriptsNeedKeys],
        Supports { uptime: false, fencing: false };
}

/// A flush does not free a held lock for a second client, and a listing fails rather than omit that
/// lock.
#[tokio::test]
async fn dragonfly_gets_a_marker_and_no_empty_listing() {
    let node = StandIn::start(&DRAGONFLY);
    let connect = async || {
        Redlock::builder()
            .node(node.url())
            .prefix(PREFIX)
            .ttl(TTL)
            .build()
            .await
            .expect("connected")
    };
    let first = connect().await;
    // Like a holder that is cut off, it leaves no tombstone.
    let _parts = first.acquire("k").await.expect("granted").into_parts().await.expect("held");
    assert!(node.server.exists("locks:redquorum:node"));

    let error = first.list("*").await.expect_err("the script may not read the keys");
    assert!(format!("{error:?}").contains("undeclared key"), "{error:?}");

    node.server.command(&["FLUSHALL"]);
    let refused = connect().await.try_acquire("k").await;
    assert!(matches!(refused, Err(AcquireError::NodesTooYoung { .. })), "{refused:?}");
}

/// A cluster's endpoint replies so to a read lock whose name has a stray `}`, unless the prefix has
/// a hash tag.
#[tokio::test]
async fn an_error_about_slots_advises_a_hash_tag() {
    let node = StandIn::start(&[Rejects(
        &["locks:a}b"],
        "CROSSSLOT Keys in request don't hash to the same slot",
    )]);
    let redlock = clients::undelayed::client([node.url()]).await;

    let error = redlock.rw_lock("a}b").try_read().await.expect_err("refused");

    let error = format!("{error:#}");
    assert!(error.contains("different slots") && error.contains("{locks}:"), "{error}");
}

#[tokio::test]
async fn locks_work_with_an_acl_that_denies_dangerous_commands() {
    let cluster = ServerSet::start(3);
    cluster.command(&["ACL", "SETUSER", "default", "+@all", "-@dangerous"]);
    let urls = Vec::from_iter(cluster.iter().map(|server| server.url() + "?confirm=0"));
    suite(&urls, Supports { uptime: false, ..ALL }).await;
}

#[tokio::test]
async fn locks_work_on_kvrocks() {
    let Some(server) = Kvrocks::start() else {
        return harness::skip("needs Kvrocks (REDQUORUM_KVROCKS)");
    };
    wake_ups_shift_no_reply(&server.url()).await;
    suite(&[server.url()], ALL).await;
}

#[tokio::test]
async fn wake_ups_sent_as_arrays_are_not_mistaken_for_replies() {
    wake_ups_shift_no_reply(&StandIn::start(&[MessagesAsArrays]).url()).await;
}

/// While two clients hand a lock back and forth, each reply reaches its own request.
async fn wake_ups_shift_no_reply(url: &str) {
    use clients::undelayed::builder;
    let mut raw =
        redis::Client::open(url).and_then(|client| client.get_connection()).expect("connected");
    redis::cmd("SET").arg("locks:held").arg("k3q9w1b7y2n8c4v6").exec(&mut raw).expect("set");
    let work = async |id: u32| {
        let redlock = builder([url]).reply_timeout(SOON).build().await.expect("connected");
        let turns = async {
            for _ in 0..30 {
                let guard = redlock.acquire("turns").await.expect("a turn");
                tokio::time::sleep(ms(2)).await;
                guard.release().await.expect("released");
            }
        };
        let attempts = async {
            for round in 0.. {
                let free = format!("free-{id}-{round}");
                let (free, held) =
                    tokio::join!(redlock.try_acquire(&free), redlock.try_acquire("held"));
                assert!(
                    free.is_ok() && matches!(held, Err(AcquireError::Held { .. })),
                    "{free:?} {held:?}"
                );
            }
        };
        tokio::select! {
            () = turns => {}
            () = attempts => {}
        }
    };
    tokio::join!(work(0), work(1));
}

/// A node whose clock matches its forged counter does not lift the counters of the others.
#[tokio::test]
async fn one_wrong_node_clock_does_not_exhaust_fencing_tokens() {
    use clients::undelayed::client;
    const FORGED: u64 = 8_999_999_999_999_996;
    let liar = StandIn::start(&[Time(FORGED / 1_000_000)]);
    liar.server.set_fencing_counter("locks:{locks:k}:redquorum:fence", FORGED);
    let honest = ServerSet::start(4);
    let proxies = honest.proxies();
    let redlock = client(proxies.iter().map(harness::Proxy::url).chain([liar.url()])).await;
    // The liar replies first.
    proxies.iter().for_each(|proxy| proxy.replies(harness::Mode::Delay(ms(20))));

    let mut last = 0;
    for _ in 0..6 {
        let guard = redlock.lock("k").fenced().await.expect("granted");
        let token = guard.fencing_token().expect("a token").as_u64();
        assert!(last < token && token < FORGED / 2, "{token} after {last}");
        last = token;
    }
}

/// A redirect is explained as a sharded cluster.
#[tokio::test]
async fn a_redirect_is_explained_as_a_sharded_cluster() {
    let ports = [(); 2].map(|()| harness::Port::reserve().expect("a port"));
    if !Server::start().version().at_least((7, 0), (7, 2)) {
        return harness::skip_version("needs cluster-port (Redis 7.0)");
    }
    let bus = |shard: usize| ports[shard].number().to_string();
    let shards = ServerSet::start_with(2, |shard| {
        Server::builder().args(["--cluster-enabled", "yes", "--cluster-port", &bus(shard)])
    });
    shards[0].command(&["CLUSTER", "ADDSLOTS", "0"]);
    shards[1].command(&["CLUSTER", "ADDSLOTSRANGE", "1", "16383"]);
    shards[0].command(&["CLUSTER", "MEET", "127.0.0.1", &shards[1].port().to_string(), &bus(1)]);
    let redirects = || {
        shards[0].try_command(&["GET", "locks:k"]).is_err_and(|error| error.code() == Some("MOVED"))
    };
    harness::eventually(3 * SOON, "the cluster is formed", redirects).await;

    let error = Redlock::builder()
        .node(shards[0].url())
        .prefix(PREFIX)
        .startup_timeout(clients::FAIL_FAST)
        .build()
        .await
        .expect_err("another shard's key");
    assert!(format!("{error:#}").contains("sharded cluster"), "{error:#}");
}

#[tokio::test]
async fn locks_work_behind_a_proxy_that_takes_the_argument_of_ping_for_a_server() {
    let proxy = StandIn::start(&[Quirk::PingNamesServer]);
    let redlock = clients::undelayed::client([proxy.url()]).await;

    let mut guard = redlock.try_acquire("k").await.expect("free");
    guard.extend(clients::TTL).await.expect("held");
    guard.release().await.expect("released");
}

/// The proxy of Redis Cloud reports an uptime of its own, and no replication ID.
#[tokio::test]
async fn a_proxys_uptime_does_not_spare_an_empty_server_the_restart_delay() {
    let node = StandIn::start(&[Reports("uptime_in_seconds", "864000"), Omits("master_replid")]);
    let redlock = Redlock::builder()
        .node(node.url())
        .prefix(PREFIX)
        .ttl(clients::TTL)
        .build()
        .await
        .expect("connected");

    let refused = redlock.try_acquire("k").await;

    assert!(matches!(refused, Err(AcquireError::NodesTooYoung { .. })), "{refused:?}");
}
