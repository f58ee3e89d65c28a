//! A cache that still has room, and the day on which it fills.

use clients::ms;
use futures::future::try_join_all;
use harness::Quirk::Omits;
use harness::StandIn;

use super::*;

const LEDGER: &str = "locks:redquorum:ledger";

async fn until_ledger_is_grown() {
    tokio::time::sleep(TTL + ms(200)).await;
}

/// A cache that has served locks before it got its policy, so that only its ledger will be new.
async fn used_server(policy: &str) -> Server {
    let server = Server::start();
    assert_serves(&client([server.url()]).await).await;
    server.command(&["CONFIG", "SET", "maxmemory", "1gb"]);
    server.command(&["CONFIG", "SET", "maxmemory-policy", policy]);
    server
}

#[tokio::test]
async fn the_first_eviction_loses_no_lock_and_pauses_none() {
    let server = cache();
    let (holder, rival) = (long_holder(server.url()).await, client([server.url()]).await);
    let locks = (0..42).map(|it| holder.acquire(format!("k{it}")).into_future());
    let mut guards = try_join_all(locks).await.expect("free");
    until_ledger_is_grown().await;

    evict(&server);

    drop(rival.try_acquire("a").await.expect("a running client"));
    drop(client([server.url()]).await.try_acquire("b").await.expect("a new client"));
    assert_held(rival.try_acquire("k0").await);
    try_join_all(guards.iter_mut().map(|guard| guard.extend(LONG))).await.expect("restored");
}

#[tokio::test]
async fn a_server_that_hides_its_evictions_gives_no_second_holder() {
    let node = StandIn::before(cache(), &[Omits("evicted_keys")]);
    let (holder, rival) = (long_holder(node.url()).await, client([node.url()]).await);
    assert_serves(&rival).await;
    let mut guard = holder.acquire("k").await.expect("free");

    evict(&node.server);

    assert_held(rival.try_acquire("k").await);
    guard.extend(LONG).await.expect("restored");
}

#[tokio::test]
async fn such_a_server_waits_once_for_its_ledger_and_says_so() {
    let node = StandIn::before(used_server("volatile-lru").await, &[Omits("evicted_keys")]);
    let first = client([node.url()]).await;

    let error = format!("{:#}", first.try_acquire("k").await.expect_err("a new ledger"));
    assert!(error.contains("n1 does not show whether it has evicted keys"), "{error}");
    assert_serves(&first).await;
    drop(client([node.url()]).await.try_acquire("k").await.expect("the ledger is old enough"));
}

#[tokio::test]
async fn a_sweep_that_matches_a_lock_gives_no_second_holder() {
    let server = cache();
    let (holder, rival) = (long_holder(server.url()).await, client([server.url()]).await);
    assert_serves(&rival).await;
    let mut guard = holder.acquire("order:1").await.expect("free");

    server.command(&["DEL", "locks:order:1"]);

    assert_held(rival.try_acquire("order:1").await);
    guard.extend(LONG).await.expect("restored");
}

#[tokio::test]
async fn nor_does_one_that_matches_the_ledger_too() {
    let server = cache();
    let (holder, rival) = (client([server.url()]).await, client([server.url()]).await);
    assert_serves(&rival).await;
    let guard = holder.acquire("k").await.expect("free");

    server.command(&["DEL", "locks:k", LEDGER]);

    let error = format!("{:#}", rival.try_acquire("k").await.expect_err("two holders"));
    assert!(!error.contains("has evicted"), "{error}");
    assert_no_second_holder(&guard, &rival).await;
}

#[tokio::test]
async fn the_count_protects_a_lock_from_before_the_ledger() {
    let server = used_server("volatile-lru").await;
    let rival = client([server.url()]).await;
    server.command(&["SET", "locks:k", "a holder without an entry", "PX", "60000"]);

    evict(&server);

    let error = rival.try_acquire("k").await.expect_err("two holders");
    assert!(matches!(error, AcquireError::NodesTooYoung { .. }), "{error:#}");
    assert_serves(&rival).await;
}

#[tokio::test]
async fn a_new_ledger_delays_no_lock_under_any_policy() {
    let kinds = ["lru", "lfu", "random"].into_iter();
    let policies = kinds.flat_map(|it| [format!("volatile-{it}"), format!("allkeys-{it}")]);
    let check = async |policy: String| {
        let server = used_server(&policy).await;
        drop(client([server.url()]).await.try_acquire("k").await.expect(&policy));
        assert!(server.exists(LEDGER), "{policy}");
    };
    futures::future::join_all(policies.chain(["volatile-ttl".into()]).map(check)).await;
}

#[tokio::test]
async fn nor_with_a_replica() {
    let server = Server::start();
    let _replica = add_replica(&server, 1);
    let group = builder([format!("{}?confirm=1", server.url())]).restart_delay(TTL);
    assert_serves(&group.clone().build().await.expect("connected")).await;
    server.command(&["CONFIG", "SET", "maxmemory-policy", "volatile-lru"]);

    drop(group.build().await.expect("connected").try_acquire("k").await.expect("no delay"));
    assert!(server.exists(LEDGER));
}

#[tokio::test]
async fn nor_with_the_user_of_the_manual() {
    let server = used_server("volatile-lru").await;
    let manual = include_str!("../../../docs/acl.md").replace("locks:billing:", PREFIX);
    let rule = manual.lines().find_map(|line| line.strip_prefix("user ")).expect("a rule");
    server.command(&[vec!["ACL", "SETUSER"], rule.split(' ').collect()].concat());

    let redlock = client([server.url_with(Some("app"), Some("secret"), 0)]).await;
    drop(redlock.try_acquire("k").await.expect("no delay"));
    assert!(server.exists(LEDGER));
}

#[tokio::test]
async fn nor_for_a_user_who_cannot_keep_it_whether_or_not_others_do() {
    let server = used_server("volatile-lru").await;
    for (user, lacks) in [("a", "-zadd"), ("b", "-zrange")] {
        server.command(&["ACL", "SETUSER", user, "on", ">secret", "~*", "&*", "+@all", lacks]);
    }

    for has_ledger in [false, true] {
        assert_eq!(server.exists(LEDGER), has_ledger);
        for user in ["a", "b"] {
            let redlock = client([server.url_with(Some(user), Some("secret"), 0)]).await;
            redlock.try_acquire("k").await.expect(user).release().await.expect("released");
            assert!(!redlock.nodes()[0].has_ledger);
        }
        assert_serves(&client([server.url()]).await).await;
    }
}

#[tokio::test]
async fn only_a_young_ledger_costs_a_reading_of_the_count_and_other_servers_pay_nothing() {
    let commands_per_lock = async |server: &Server, redlock: &Redlock| {
        let sent = || [server.commandstats("info"), server.commandstats("zadd")];
        let before = sent();
        for number in 0..100 {
            let guard = redlock.acquire(format!("k{number}")).await.expect("free");
            guard.release().await.expect("released");
        }
        // Probes and this test send a few of their own.
        let after = sent();
        [0, 1].map(|it| (after[it] - before[it]) / 100)
    };

    for (server, expected) in [(Server::start(), [0, 0]), (cache(), [1, 1])] {
        let redlock = builder([server.url()]).ttl(ms(60_000)).build().await.expect("connected");
        assert_serves(&redlock).await;
        assert_eq!(commands_per_lock(&server, &redlock).await, expected);
    }

    let server = cache();
    let redlock = client([server.url()]).await;
    until_ledger_is_grown().await;
    assert_eq!(commands_per_lock(&server, &redlock).await, [0, 1]);
}
