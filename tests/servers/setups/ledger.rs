//! A server that has evicted keys, and whose ledger is older than the restart delay.

use std::time::{SystemTime, UNIX_EPOCH};

use clients::SOON;
use futures::future::{join_all, try_join_all};
use harness::Quirk::Omits;
use harness::{Mode, PREFIX, Proxy, StandIn, eventually};
use redquorum::{Guard, LockRequest, LockState, NodeVote};

use super::*;

fn members(server: &Server) -> u64 {
    redis::from_redis_value(server.command(&["ZCARD", "locks:redquorum:ledger"])).expect("a number")
}

#[tokio::test]
async fn further_evictions_delay_no_client() {
    let (server, running, _) = full_cache().await;
    evict(&server);

    drop(running.try_acquire("a").await.expect("a running client"));
    drop(client([server.url()]).await.try_acquire("b").await.expect("a new client"));
}

#[tokio::test]
async fn an_evicted_lock_stays_held_until_its_holder_has_stopped() {
    let (server, _, rival) = full_cache().await;
    let holder = long_holder(server.url()).await;
    let guard = holder.acquire("k").await.expect("free");
    evict(&server);

    let inspection = rival.inspect("k").await.expect("a reply");
    assert_eq!(inspection.state(), LockState::Held, "{inspection}");
    assert_held(rival.try_acquire("k").await);

    evict(&server);
    drop(guard);
    drop(rival.acquire("k").await.expect("long before the entry expires"));
}

#[tokio::test]
async fn so_does_each_other_kind_of_lock() {
    let (server, _, rival) = full_cache().await;
    let holder = long_holder(server.url()).await;
    let guards = (
        holder.lock("fenced").fenced().await.expect("free"),
        holder.lock_all(["a", "b"]).await.expect("free"),
        holder.semaphore("s", 1).acquire().await.expect("free"),
        holder.rw_lock("read").read().await.expect("free"),
        holder.rw_lock("written").write().await.expect("free"),
    );
    let batch = try_join_all((0..40).map(|it| holder.acquire(format!("batch{it}")).into_future()));
    let batch = batch.await.expect("free");
    evict(&server);

    // A passing reader must not free the key.
    let passing = rival.rw_lock("read").read().without_waiting().await.expect("readers share it");
    passing.release().await.expect("released");

    assert_held(rival.lock("fenced").fenced().without_waiting().await);
    assert_held(rival.lock_all(["b", "c"]).without_waiting().await);
    assert_held(rival.semaphore("s", 1).acquire().without_waiting().await);
    assert_held(rival.rw_lock("read").write().without_waiting().await);
    assert_held(rival.rw_lock("written").read().without_waiting().await);
    join_all((0..40).map(|it| rival.try_acquire(format!("batch{it}")).into_future()))
        .await
        .into_iter()
        .for_each(assert_held);

    drop((guards, batch));
    // The birth remains, and the token with its deadline.
    eventually(SOON, "the entries are removed", || members(&server) <= 3).await;
}

#[tokio::test]
async fn turning_eviction_off_or_resetting_its_count_frees_no_evicted_lock() {
    let (server, _, _) = full_cache().await;
    let holder = long_holder(server.url()).await;
    let _guard = holder.acquire("k").await.expect("free");
    evict(&server);

    server.command(&["CONFIG", "SET", "maxmemory-policy", "noeviction"]);
    server.command(&["CONFIG", "RESETSTAT"]);
    assert_held(client([server.url()]).await.try_acquire("k").await);
}

#[tokio::test]
async fn a_lock_from_before_the_policy_gets_its_entry_with_its_next_extension() {
    let server = Server::start();
    let holder = long_holder(server.url()).await;
    let mut guard = holder.acquire("k").await.expect("free");
    server.command(&["CONFIG", "SET", "maxmemory-policy", "volatile-lru"]);
    eventually(2 * SOON, "a probe finds the policy", || holder.nodes()[0].has_ledger).await;
    let rival = client([server.url()]).await;

    guard.extend(LONG).await.expect("extended");
    evict(&server);
    assert_serves(&rival).await;
    assert_held(rival.try_acquire("k").await);
}

#[tokio::test]
async fn a_server_that_hides_its_policy_gives_no_second_holder() {
    let node = StandIn::start(&[Omits("maxmemory")]);
    node.server.command(&["CONFIG", "SET", "maxmemory-policy", "volatile-lru"]);
    let (holder, rival) = (client([node.url()]).await, client([node.url()]).await);
    let guard = holder.lock("k").without_keep_alive().await.expect("free");

    evict(&node.server);
    assert_no_second_holder(&guard, &rival).await;
}

#[tokio::test]
async fn the_loss_of_the_ledger_costs_one_delay() {
    let (server, holder, rival) = full_cache().await;
    let guard = holder.acquire("k").await.expect("free");
    server.command(&["DEL", "locks:redquorum:ledger", "locks:k"]);

    assert_no_second_holder(&guard, &rival).await;
    assert_serves_at_once(&rival).await;
}

#[tokio::test]
async fn a_token_does_not_fall_when_its_counter_is_evicted() {
    const COUNTER: &str = "locks:{locks:k}:redquorum:fence";
    let (server, holder, rival) = full_cache().await;
    // As if a client with a fast clock had been there.
    let ahead = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970") + TTL / 2;
    server.set_fencing_counter(COUNTER, ahead.as_micros() as u64);
    let guard = holder.lock("k").fenced().await.expect("free");
    let first = guard.fencing_token();
    assert!(first.is_some_and(|token| u128::from(token.as_u64()) > ahead.as_micros()));
    guard.release().await.expect("released");

    evict(&server);
    assert_eq!(server.fencing_counter(COUNTER), None);
    assert!(rival.lock("k").fenced().await.expect("free").fencing_token() > first);
}

#[tokio::test]
async fn a_flushed_script_fails_no_try() {
    let (server, holder, rival) = full_cache().await;
    server.command(&["SCRIPT", "FLUSH"]);
    let _guard = holder.try_acquire("k").await.expect("the script is sent again");

    server.command(&["DEL", "locks:k"]);
    assert_held(rival.try_acquire("k").await);
}

#[tokio::test]
async fn permits_are_inspected_without_the_probe_that_would_miss_an_evicted_one() {
    let (server, _, rival) = full_cache().await;
    let holder = long_holder(server.url()).await;
    let permit = holder.semaphore("s", 8).acquire().await.expect("free");
    evict(&server);
    let before = server.commandstats("exists");

    let permits = rival.inspect_permits("s").await.expect("a reply");

    assert_eq!(Vec::from_iter(permits.iter().map(|(slot, _)| *slot)), [permit.slot()]);
    assert_eq!(server.commandstats("exists"), before);
}

/// A request sends the script's text after a failure, so a probe must not vouch for its digest.
#[tokio::test]
async fn a_client_that_loses_eval_goes_on_without_the_ledger() {
    let (server, _, _) = full_cache().await;
    let redlock = builder([server.url()]).probe_interval(clients::ms(100));
    let redlock = redlock.build().await.expect("connected");
    let probes = server.commandstats("hincrby");
    eventually(SOON, "some probes", || server.commandstats("hincrby") > probes + 6).await;

    server.command(&["ACL", "SETUSER", "default", "-eval"]);

    drop(redlock.lock("k").wait(2 * SOON).await.expect("after a restart delay"));
    assert!(!redlock.nodes()[0].has_ledger);
}

#[tokio::test]
async fn a_lock_takes_no_further_round_trip() {
    let (server, _, _) = full_cache().await;
    let proxy = Proxy::start(&server);
    let redlock = long_holder(proxy.url()).await;
    assert_serves(&redlock).await;

    proxy.replies(Mode::Delay(clients::ms(1)));
    for _ in 0..100 {
        redlock.acquire("k").await.expect("free").release().await.expect("released");
    }
    // Probes take a few of their own.
    let round_trips = proxy.round_trips();
    assert!((200..250).contains(&round_trips), "{round_trips}");
}

/// The round trips of both clients from a release to the waiter's grant. It is the median of
/// several, since probes and polls fall into some.
async fn round_trips_of_a_hand_over(server: &Server) -> u64 {
    let proxy = Proxy::start(server);
    let clients = [long_holder(proxy.url()).await, long_holder(proxy.url()).await];
    let observer = long_holder(server.url()).await;
    let mut guard = clients[0].acquire("hot").await.expect("free");
    proxy.replies(Mode::Delay(clients::ms(10)));

    let mut counts = Vec::new();
    for waiter in clients.iter().cycle().skip(1).take(21) {
        let release = async {
            clients::until_waiting(&observer, "hot", 1).await;
            eventually(SOON, "the waiter is idle", || is_idle(&proxy)).await;
            let before = proxy.round_trips();
            drop(guard);
            before
        };
        let (next, before) = tokio::join!(waiter.acquire("hot").into_future(), release);
        counts.push(proxy.round_trips() - before);
        guard = next.expect("handed over");
    }
    counts.sort_unstable();
    counts[counts.len() / 2]
}

fn is_idle(proxy: &Proxy) -> bool {
    let before = proxy.round_trips();
    std::thread::sleep(clients::ms(30));
    proxy.round_trips() == before
}

#[tokio::test]
async fn nor_does_a_hand_over() {
    let (server, _, _) = full_cache().await;
    let without_ledger = round_trips_of_a_hand_over(&Server::start()).await;

    assert_eq!(without_ledger, 2, "the release and the claim");
    assert_eq!(round_trips_of_a_hand_over(&server).await, without_ledger);
}

#[tokio::test]
async fn a_release_needs_no_reply_to_remove_its_entry() {
    let (server, _, rival) = full_cache().await;
    let proxy = Proxy::start(&server);
    let holder = long_holder(proxy.url()).await;
    let guard = holder.acquire("k").await.expect("free");

    proxy.replies(Mode::Hold);
    drop((guard, holder));
    drop(rival.acquire("k").await.expect("long before the entry expires"));
}

#[tokio::test]
async fn a_release_that_is_cut_off_leaves_no_entry() {
    let (server, _, rival) = full_cache().await;
    let proxy = Proxy::start(&server);
    let holder = long_holder(proxy.url()).await;
    let guard = holder.acquire("k").await.expect("free");
    evict(&server);

    proxy.black_hole();
    let _ = guard.release().await;
    assert_held(rival.try_acquire("k").await);
    proxy.pass();
    proxy.reset();
    drop(rival.acquire("k").await.expect("the cleanup removes the entry"));
}

#[tokio::test]
async fn crashed_holders_leave_a_bounded_ledger() {
    let (server, _, _) = full_cache().await;
    let builder = Redlock::builder().node(server.url()).prefix(PREFIX).without_restart_delay();
    let redlock = builder.ttl(TTL).build().await.expect("connected");
    let crash = async |wave: u32, count: u32| {
        for chunk in 0..count / 50 {
            let lock = |it| redlock.lock(format!("{wave}:{chunk}:{it}")).without_keep_alive();
            let guards = try_join_all((0..50).map(|it| lock(it).into_future())).await;
            guards.expect("free").into_iter().for_each(std::mem::forget);
        }
    };

    for wave in 0..10 {
        crash(wave, 10_000).await;
        // Each holder has two members. Those of the wave before have expired and gone.
        assert!(members(&server) <= 2 * 10_000 + 20, "{} members", members(&server));
        eventually(SOON, "the wave expires", || !server.exists(&format!("locks:{wave}:199:49")))
            .await;
    }
}

/// Takes these locks as a process that then crashes, and waits until their entries have expired.
async fn crash_with<G: Guard>(
    server: &Server,
    count: usize,
    request: impl Fn(&Redlock, usize) -> LockRequest<G>,
) {
    let builder = Redlock::builder().node(server.url()).prefix(PREFIX).without_restart_delay();
    let redlock = builder.ttl(LONG).build().await.expect("connected");
    for chunk in 0..count / 50 {
        let lock = |it| request(&redlock, 50 * chunk + it).without_keep_alive().into_future();
        try_join_all((0..50).map(lock)).await.expect("free").into_iter().for_each(std::mem::forget);
    }
    redlock.close(Duration::ZERO).await;

    evict(server);
    let expire = "for _, member in ipairs(redis.call('ZRANGE', KEYS[1], 1, 2^45 - 1, 'BYSCORE')) do \
                  redis.call('ZADD', KEYS[1], 1, member) end";
    server.command(&["EVAL", expire, "1", "locks:redquorum:ledger"]);
}

/// A client that will not probe again, so that only its requests prune the ledger.
async fn unprobing_client(server: &Server) -> Redlock {
    let builder = Redlock::builder().node(server.url()).prefix(PREFIX).without_restart_delay();
    let redlock = builder.probe_interval(LONG).build().await.expect("connected");
    assert!(redlock.nodes()[0].has_ledger);
    redlock
}

#[tokio::test]
async fn one_script_reads_only_some_of_ten_thousand_crashed_readers() {
    let server = cache();
    evict(&server);
    crash_with(&server, 10_000, |redlock, _| redlock.rw_lock("k").read()).await;
    let rival = unprobing_client(&server).await;

    let before = members(&server);
    drop(rival.inspect("k").await.expect("a reply"));
    let deleted = before - members(&server);
    // A script deletes 1,000 entries at most, and each has two members.
    assert!((1..=2_000).contains(&deleted), "one script has deleted {deleted} members");

    drop(rival.acquire("k").await.expect("the entries are gone in the end"));
}

#[tokio::test]
async fn one_script_prunes_only_some_entries_with_long_names() {
    let server = cache();
    evict(&server);
    let name = "n".repeat(60_000);
    crash_with(&server, 150, |redlock, number| redlock.lock(format!("{name}{number}"))).await;

    // The script of a client's start would prune 100 short entries.
    let before = members(&server);
    let rival = unprobing_client(&server).await;
    drop(rival.inspect("other").await.expect("a reply"));
    let deleted = before - members(&server);
    assert!((1..=32).contains(&deleted), "{deleted} members were deleted at once");

    for _ in 0..200 {
        assert_serves(&rival).await;
    }
    assert!(members(&server) < 10, "{} members", members(&server));
}

#[tokio::test]
async fn many_locks_are_renewed_on_a_server_that_is_out_of_memory() {
    let (server, _, _) = full_cache().await;
    let holder = long_holder(server.url()).await;
    let mut guards = Vec::new();
    for chunk in 0..10 {
        let locks = (0..1_000).map(|it| holder.acquire(format!("k{chunk}:{it}")).into_future());
        guards.extend(try_join_all(locks).await.expect("free"));
    }
    server.command(&["CONFIG", "SET", "maxmemory-policy", "noeviction"]);
    server.command(&["CONFIG", "SET", "maxmemory", "1"]);

    // On a busy machine, all at once could keep the server from replying for a whole timeout.
    for chunk in guards.chunks_mut(500) {
        try_join_all(chunk.iter_mut().map(|guard| guard.extend(LONG))).await.expect("renewed");
    }
    assert!(!matches!(holder.nodes()[0].vote, NodeVote::TooYoung { .. }));
}
