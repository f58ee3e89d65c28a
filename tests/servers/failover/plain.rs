//! `confirm` on a plain address, with failovers made by hand.

use clients::{SOON, ms};
use harness::{Group, Mode, Proxy, eventually};
use redquorum::{AcquireError, LeaderError, NodeVote};

use super::contender::Contenders;
use super::{TIMEOUT, TTL, builder, client, confirmed, endpoint, group_of};

/// Promotes server 1 and moves server 2 to it. Server 0 remains a primary too.
fn promote(group: &Group) {
    group[1].command(&["REPLICAOF", "NO", "ONE"]);
    group[2].follow(&group[1]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_behind_a_proxy_leaves_a_primary_that_was_cut_off() {
    let group = Group::start(3, 0);
    let proxy = Proxy::start(&group[0]);
    let mut contenders = Contenders::default();
    let first = client(confirmed(proxy.url())).await;
    contenders.add(&first);
    contenders.until_acquired_by(0).await;

    promote(&group);
    proxy.leads_to(&group[1]);
    contenders.add(&client(confirmed(proxy.url())).await);

    let successor = group[1].info("server", "run_id");
    eventually(TIMEOUT, "the client moves", || {
        first.nodes()[0].run_id.as_deref() == successor.as_deref()
    })
    .await;
    let _other = first.acquire("other").await.expect("new locks resume");
    tokio::time::sleep(ms(1_000)).await;
    assert!(group[1].exists("locks:k") && !contenders.overlapped());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_returning_primary_grants_nothing_until_its_successors_locks_expire() {
    let group = Group::start(3, 0);
    let old = client(confirmed(group[0].url())).await;
    let _guard = old.acquire("other").await.expect("the first term is old enough");
    promote(&group);
    let mut contenders = Contenders::default();
    contenders.add(&client(confirmed(group[1].url())).await);
    contenders.until_acquired_by(0).await;

    contenders.add(&old);
    group[2].follow(&group[0]);

    contenders.until_acquired_by(1).await;
    tokio::time::sleep(ms(200)).await;
    assert!(!contenders.overlapped());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_primary_confirms_no_extension_while_the_old_one_may_grant() {
    let group = Group::start(3, 0);
    let proxy = Proxy::start(&group[0]);
    let connect = async |url| {
        builder(confirmed(url))
            .ttl(ms(1_500))
            .restart_delay(ms(1_500))
            .build()
            .await
            .expect("connected")
    };
    let mut contenders = Contenders::default();
    contenders.add(&connect(proxy.url()).await);
    contenders.until_acquired_by(0).await;
    contenders.add(&connect(group[0].url()).await);

    promote(&group);
    proxy.leads_to(&group[1]);
    proxy.reset();

    tokio::time::sleep(2 * TTL).await;
    assert!(!contenders.overlapped());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_grant_read_after_the_primarys_confirmation_expired_does_not_count() {
    let group = Group::start(3, 0);
    let patient = builder(confirmed(group[0].url())).ttl(10 * TTL).reply_timeout(5 * TTL);
    let redlock = patient.without_restart_delay().build().await.expect("connected");
    let _guard = redlock.acquire("other").await.expect("free");

    group[0].freeze();
    promote(&group);
    let resume = async {
        tokio::time::sleep(TTL + ms(200)).await;
        group[0].thaw();
    };
    let (late, ()) = tokio::join!(redlock.try_acquire("k"), resume);

    assert!(matches!(late, Err(AcquireError::NoQuorum { .. })), "{late:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarting_one_of_two_replicas_does_not_pause_locks() {
    let group = Group::start(3, 0);
    let redlock = client(confirmed(group[0].url())).await;
    let _guard = redlock.acquire("other").await.expect("the first term is old enough");
    let term = || group[0].get("locks:redquorum:term").expect("a record");
    let before = term();

    group[2].restart();
    group[2].follow(&group[0]);

    let started = std::time::Instant::now();
    while term() == before {
        assert!(started.elapsed() < TIMEOUT, "the new link was not recorded");
        redlock.try_acquire("k").await.expect("no pause").release().await.expect("released");
        tokio::time::sleep(ms(10)).await;
    }
    assert_eq!(term().split(':').nth(2), before.split(':').nth(2), "the term's date");
    let _guard = client(confirmed(group[0].url()))
        .await
        .try_acquire("k")
        .await
        .expect("no pause for a new client");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_of_two_grants_nothing_while_one_server_is_down() {
    let group = Group::start(2, 0);
    let redlock = builder(confirmed(group[0].url()))
        .without_restart_delay()
        .build()
        .await
        .expect("connected");
    let guard = redlock.acquire("held").await.expect("free");
    assert_eq!(&*group_of(&redlock).replicas[0].address, endpoint(&group[1]));

    group[1].kill9();

    eventually(SOON, "the confirmation ends", || group_of(&redlock).unconfirmed.is_some()).await;
    assert!(redlock.nodes()[0].vote == NodeVote::Unconfirmed && !redlock.has_quorum());
    let error = redlock.try_acquire("k").await.expect_err("unconfirmed");
    let error = format!("{error:#}");
    for part in
        ["0 of the 1 required replicas", "slow or missing", "restore it", "needs 2 running servers"]
    {
        assert!(error.contains(part), "{error}");
    }
    drop(guard);

    group[1].restart();
    group[1].follow(&group[0]);
    let _guard = redlock.acquire("k").await.expect("confirmed again");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_primary_with_surplus_replicas_needs_a_majority_of_them() {
    let group = Group::start(4, 0);
    let connect = async || {
        builder(confirmed(group[0].url())).without_restart_delay().build().await.expect("connected")
    };
    let _guard = connect().await.try_acquire("k").await.expect("four of four");

    group[2].freeze();
    group[3].freeze();

    let error = connect().await.try_acquire("other").await.expect_err("two of four").to_string();
    assert!(error.contains("1 of its 3 replicas"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_primary_is_confirmed_periodically_and_not_per_lock() {
    let group = Group::start(2, 0);
    let cycles = async |url: String| {
        let (started, waits) = (std::time::Instant::now(), group[0].commandstats("wait"));
        let redlock = builder(url).without_restart_delay().build().await.expect("connected");
        for _ in 0..200 {
            redlock.acquire("k").await.expect("free").release().await.expect("released");
        }
        (group[0].commandstats("wait") - waits, started.elapsed().as_secs())
    };
    assert_eq!(cycles(format!("{}?confirm=0", group[0].url())).await.0, 0);
    assert!(!group[0].exists("locks:redquorum:term"));
    let (waits, seconds) = cycles(confirmed(group[0].url())).await;
    assert!((2..=seconds + 3).contains(&waits), "{waits} in {seconds} s");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idle_client_confirms_the_primary_before_its_next_request() {
    let group = Group::start(2, 0);
    let proxy = Proxy::start(&group[0]);
    proxy.replies(Mode::Delay(ms(20)));
    let idle =
        builder(confirmed(proxy.url())).probe_interval(TIMEOUT).build().await.expect("connected");
    let waits = group[0].commandstats("wait");

    tokio::time::sleep(2 * TTL + ms(1_000)).await;

    assert_eq!(group[0].commandstats("wait"), waits, "no traffic while idle");
    let _guard = idle.try_acquire("k").await.expect("counted at the first attempt");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_query_on_a_replaced_primary_fails_with_no_quorum() {
    let group = Group::start(3, 0);
    let old = client(confirmed(group[0].url())).await;
    old.acquire("k")
        .await
        .expect("the first term is old enough")
        .release()
        .await
        .expect("released");
    assert!(matches!(old.election("e").leader().await, Ok(None)));

    promote(&group);
    // The last confirmation ends before a successor may grant.
    let _guard =
        client(confirmed(group[1].url())).await.acquire("k").await.expect("the successor's term");

    let leader = old.election("e").leader().await;
    assert!(matches!(leader, Err(LeaderError::NoQuorum { .. })), "{leader:?}");
}
