//! An error reply that the client does not know ends a node's vote only if the node gives it no
//! locks.

use std::time::{Duration, Instant};

use clients::{SOON, builder, connected, ms, settled};
use harness::{LogCapture, PREFIX, Quirk, StandIn, eventually};
use redquorum::{Redlock, RedlockBuilder};

/// For how long locks must fail before a vote ends.
const FAILING: Duration = Duration::from_secs(6);
const NOTICED: Duration = FAILING.saturating_add(SOON);

/// A proxy that blocks the trial write and one lock, with the same error.
const FILTER: &[Quirk] = &[Quirk::Rejects(&["XX", "locks:blocked"], "ERR not allowed")];

/// Such a client keeps a probe counter. Its restart delay is short, because the server is new.
fn with_delay(hosted: &StandIn) -> RedlockBuilder {
    Redlock::builder()
        .nodes([hosted.url()])
        .prefix(PREFIX)
        .ttl(ms(3_000))
        .probe_interval(ms(200))
        .without_address_check()
}

fn without_delay(hosted: &StandIn) -> RedlockBuilder {
    builder([hosted.url()]).probe_interval(ms(200)).without_restart_delay()
}

/// Waits until the client has handled two more probes, each of which sends `INFO` twice.
async fn assert_keeps_vote(redlock: &Redlock, hosted: &StandIn) {
    let before = hosted.server.commandstats("info");
    let mut own_reads = 0;
    eventually(SOON, "more probes follow", || {
        assert!(redlock.has_quorum(), "{:?}", redlock.nodes());
        own_reads += 1;
        hosted.server.commandstats("info") > before + own_reads + 6
    })
    .await;
}

async fn ask_until_vote_ends(redlock: &Redlock) {
    tokio::select! {
        result = redlock.lock("refused").wait_forever().into_future() => panic!("{result:?}"),
        _ = eventually(NOTICED, "it is noticed", || !redlock.has_quorum()) => {}
    }
}

/// Lets locks fail for longer than a quota takes to be noticed.
async fn ask_in_vain(redlock: &Redlock, key: &str) {
    let began = Instant::now();
    while began.elapsed() < FAILING + ms(1_000) {
        redlock.try_acquire(key).await.expect_err("blocked");
        tokio::time::sleep(ms(100)).await;
    }
}

#[tokio::test]
async fn an_unknown_error_ends_the_vote_and_is_logged_although_callers_give_up() {
    const QUOTA: &str = "ERR max requests limit exceeded";
    for is_fenced in [false, true] {
        let hosted = StandIn::start(&[]);
        let (logs, _listening) = LogCapture::start();
        let redlock = connected(without_delay(&hosted)).await;
        let request = || if is_fenced { redlock.lock("k").fenced() } else { redlock.lock("k") };

        hosted.set_profile(&[Quirk::RejectsAll(QUOTA)]);
        tokio::select! {
            result = request().wait_forever().into_future() => panic!("{result:?}"),
            _ = eventually(NOTICED, "it is noticed", || !redlock.has_quorum()) => {}
        }
        let logs = logs.text();
        assert!(logs.lines().any(|line| line.contains("WARN") && line.contains(QUOTA)), "{logs}");

        hosted.set_profile(&[]);
        eventually(SOON, "it votes again", || redlock.has_quorum()).await;
        drop(request().await.expect("granted"));
    }
}

#[tokio::test]
async fn a_node_that_rejects_only_the_trial_write_keeps_its_vote() {
    const STRICT: &[Quirk] = &[Quirk::Rejects(&["XX"], "ERR each key needs a TTL")];
    let hosted = StandIn::start(STRICT);
    let redlock = connected(without_delay(&hosted)).await;
    assert!(redlock.has_quorum());

    hosted.set_profile(&[Quirk::Rejects(&["SET"], "ERR capacity exceeded")]);
    ask_until_vote_ends(&redlock).await;

    hosted.set_profile(STRICT);
    let _held = redlock.try_acquire("granted").await.expect("granted");
    eventually(SOON, "it votes again", || redlock.has_quorum()).await;
}

#[tokio::test]
async fn a_blocked_lock_leaves_the_vote_to_a_node_that_accepts_the_probe_counter() {
    for at_first in [FILTER, &[]] {
        let hosted = StandIn::start(at_first);
        let redlock = connected(with_delay(&hosted)).await;

        hosted.set_profile(FILTER);
        ask_in_vain(&redlock, "blocked").await;

        assert_keeps_vote(&redlock, &hosted).await;
    }
}

#[tokio::test]
async fn a_blocked_lock_leaves_the_vote_to_a_node_that_has_granted_another() {
    let hosted = StandIn::start(FILTER);
    let redlock = connected(without_delay(&hosted)).await;

    drop(redlock.try_acquire("allowed").await.expect("granted"));
    ask_in_vain(&redlock, "blocked").await;

    assert_keeps_vote(&redlock, &hosted).await;
}

#[tokio::test]
async fn a_key_that_an_acl_forbids_is_no_sign_of_a_quota() {
    let hosted = StandIn::start(FILTER);
    hosted.server.command(&[
        "ACL",
        "SETUSER",
        "default",
        "resetkeys",
        "~locks:allowed*",
        "~locks:redquorum:*",
    ]);
    // `connected` would take a lock.
    let redlock = settled(without_delay(&hosted)).await;

    ask_in_vain(&redlock, "forbidden").await;

    assert_keeps_vote(&redlock, &hosted).await;
}

#[tokio::test]
async fn failed_probes_leave_the_vote_to_a_node_whose_grants_count() {
    for builder in [with_delay, without_delay] {
        let hosted = StandIn::start(&[]);
        let redlock = connected(builder(&hosted)).await;

        hosted.set_profile(&[Quirk::Rejects(&["TIME"], "THROTTLED try later")]);

        assert_keeps_vote(&redlock, &hosted).await;
        let _held = redlock.try_acquire("k").await.expect("granted");
    }
}

#[tokio::test]
async fn a_quota_is_noticed_behind_a_proxy_that_blocks_the_trial_write() {
    let hosted = StandIn::start(FILTER);
    let redlock = connected(with_delay(&hosted)).await;
    drop(redlock.try_acquire("allowed").await.expect("granted"));
    assert_keeps_vote(&redlock, &hosted).await;

    hosted.set_profile(&[Quirk::Rejects(&["SET", "HINCRBY"], "ERR capacity exceeded")]);
    ask_until_vote_ends(&redlock).await;

    hosted.set_profile(FILTER);
    eventually(SOON, "it votes again, without a request", || redlock.has_quorum()).await;
}

#[tokio::test]
async fn an_error_that_only_locks_get_is_logged_once() {
    const ERROR: &str = "ERR too many keys";
    let hosted = StandIn::start(&[]);
    let (logs, _listening) = LogCapture::start();
    let redlock = connected(without_delay(&hosted)).await;

    hosted.set_profile(&[Quirk::Rejects(&["NX"], ERROR)]);
    for key in ["a", "b", "c"] {
        redlock.try_acquire(key).await.expect_err("refused");
    }

    assert_keeps_vote(&redlock, &hosted).await;
    let logs = logs.text();
    assert_eq!(
        logs.lines().filter(|line| line.contains("WARN") && line.contains(ERROR)).count(),
        1,
        "{logs}"
    );
}

#[tokio::test]
async fn one_blocked_lock_ends_no_vote_even_if_no_write_has_worked_since() {
    let hosted = StandIn::start(&[]);
    let redlock = connected(without_delay(&hosted)).await;

    hosted.set_profile(FILTER);
    redlock.try_acquire("blocked").await.expect_err("blocked");

    assert_keeps_vote(&redlock, &hosted).await;
}

/// To a new connection, this looks like a server without scripts.
#[tokio::test]
async fn a_new_client_quotes_a_quota_that_stops_scripts_too() {
    const QUOTA: &str = "ERR capacity exceeded";
    let hosted = StandIn::start(&[Quirk::Rejects(&["SET", "HINCRBY", "EVAL", "EVALSHA"], QUOTA)]);
    let (logs, _listening) = LogCapture::start();
    let redlock = settled(builder([hosted.url()]).without_restart_delay()).await;

    let error = redlock.try_acquire("k").await.expect_err("full");

    assert!(format!("{error:#}").contains(QUOTA), "{error:#}");
    assert_eq!(redlock.nodes()[0].refusal.as_deref(), Some(QUOTA));
    let logs = logs.text();
    assert!(logs.lines().any(|line| line.contains("WARN") && line.contains(QUOTA)), "{logs}");
    hosted.set_profile(&[]);
    eventually(SOON, "it votes", || redlock.has_quorum()).await;
}
