//! Client constructors for the tests on real servers, and helpers that read locks from the servers.
//!
//! Tests read a lock's holder over the harness's own connections, instead of trusting what the
//! library reports.

use std::future::IntoFuture;
use std::time::Duration;

use redquorum::{IntoNode, LockGuard, NodeVote, Outcome, Redlock, RedlockBuilder, Report};

use harness::{PREFIX, Poller, Server, ServerSet, eventually};

/// A timeout that no test outlasts.
pub const NEVER: Duration = Duration::from_secs(600);

/// The deadline of every wait for an event. It only ends a test that would hang, and judges no
/// speed.
pub const SOON: Duration = Duration::from_secs(10);

/// How long [`votes`] waits for a node beyond the quorum, which may be silent on purpose.
const LATE_REPLY: Duration = Duration::from_secs(1);

/// The startup timeout of a client whose `build` is expected to fail.
pub const FAIL_FAST: Duration = Duration::from_secs(1);

/// The TTL of most locks here: far longer than any test, so that nothing is cleaned up by expiry.
pub const TTL: Duration = Duration::from_secs(30);

/// This number of milliseconds.
pub const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// Sleeps for a random time up to `longest` if REDQUORUM_RANDOM_MOMENTS is set, so that faults hit
/// different points of the clients' probe cycle. Otherwise returns at once.
pub async fn a_moment(longest: Duration) {
    if std::env::var_os("REDQUORUM_RANDOM_MOMENTS").is_some() {
        let pause = longest.mul_f64(rand::random());
        println!("a pause of {pause:?}");
        tokio::time::sleep(pause).await;
    }
}

/// A client's builder with the numbers above, and the restart delay that follows from them: a
/// minute. The harness's servers vote at once, but not after a restart or a flush.
///
/// It makes no address check. Those connections would disturb a test's counts, or use up the fault
/// that a proxy has ready for the next reply. `tests/servers/setups` has clients with the check.
pub fn builder<N: IntoNode>(nodes: impl IntoIterator<Item = N>) -> RedlockBuilder {
    Redlock::builder().nodes(nodes).prefix(PREFIX).ttl(TTL).max_ttl(2 * TTL).without_address_check()
}

/// A builder whose reply timeout and TTL are out of reach. A call that waits for a silent node then
/// does not end [`soon`].
pub fn without_timeouts<N: IntoNode>(nodes: impl IntoIterator<Item = N>) -> RedlockBuilder {
    Redlock::builder()
        .nodes(nodes)
        .prefix(PREFIX)
        .ttl(4 * NEVER)
        .reply_timeout(NEVER)
        .wait_forever()
        .without_address_check()
}

/// A client of these nodes, with all of them connected.
pub async fn client<N: IntoNode>(nodes: impl IntoIterator<Item = N>) -> Redlock {
    connected(builder(nodes)).await
}

/// Builds the client, and waits until all its nodes are connected.
pub async fn connected(builder: RedlockBuilder) -> Redlock {
    let redlock = builder.build().await.expect("a quorum of nodes");
    // `build` waits only a moment for the other nodes, which may not be enough on a busy machine.
    all_vote(&redlock).await;
    redlock
}

/// Builds the client, and waits until each node is connected or has failed to. For nodes that may
/// be down or may not vote.
pub async fn settled(builder: RedlockBuilder) -> Redlock {
    let redlock = builder.build().await.expect("a quorum of nodes");
    let have_tried =
        || redlock.nodes().iter().all(|node| node.health != redquorum::Health::Connecting);
    eventually(SOON, "each node's first connection attempt has ended", have_tried).await;
    redlock
}

/// Clients without a restart delay, for tests that make a node lose data for another purpose.
pub mod undelayed {
    use super::{IntoNode, Redlock, RedlockBuilder, connected};

    /// [`super::builder`] without the delay.
    pub fn builder<N: IntoNode>(nodes: impl IntoIterator<Item = N>) -> RedlockBuilder {
        super::builder(nodes).without_restart_delay()
    }

    /// [`super::client`] without the delay.
    pub async fn client<N: IntoNode>(nodes: impl IntoIterator<Item = N>) -> Redlock {
        connected(builder(nodes)).await
    }
}

/// Waits for the nodes that `build` did not wait for. A node's vote may be known before its
/// handshake has ended.
pub async fn all_connected(redlock: &Redlock) {
    let are_up = || redlock.nodes().iter().all(|node| node.health == redquorum::Health::Up);
    eventually(SOON, "every node is connected", are_up).await;
}

/// A lock that every node has. A lock may be held while its request is still on the way to some
/// nodes. Such a node would give its vote to the next client that asks, and that client would not
/// wait in the queue.
pub async fn held_on_all(redlock: &Redlock, key: &str) -> LockGuard {
    all_connected(redlock).await;
    let guard = redlock.acquire(key).await.expect("free");
    let carried = || guard.report().granted() == guard.report().nodes().len();
    eventually(SOON, "every node carries the lock", carried).await;
    guard
}

/// Extends a lock, and waits for every node's reply. The next extension would discard a late one,
/// which the client needs to heal that node.
pub async fn extend_on_all(guard: &mut LockGuard, ttl: Duration) {
    guard.extend(ttl).await.expect("a quorum carries it");
    let have_replied = || count(&guard.report(), |outcome| *outcome == Outcome::Pending) == 0;
    eventually(SOON, "every node has replied", have_replied).await;
}

/// Waits until this number of clients wait in the queue for a key, over all nodes.
pub async fn until_waiting(redlock: &Redlock, key: &str, count: u32) {
    let mut poller = Poller::new(Duration::from_secs(60));
    loop {
        let found = redlock.inspect(key).await.expect("a key");
        if found.waiting() == count {
            return;
        }
        assert!(poller.again().await, "not {count} wait: {found}");
    }
}

/// Waits until every node grants.
pub async fn all_vote(redlock: &Redlock) {
    until_votes(redlock, |outcomes| outcomes.iter().all(|outcome| *outcome == Outcome::Granted))
        .await;
}

/// Whether all these votes count.
pub fn all_count(votes: &[NodeVote]) -> bool {
    votes.iter().all(|vote| *vote == NodeVote::Counts)
}

/// Waits until the nodes' votes are as wanted, by what the client knows of them.
pub async fn until_status(
    redlock: &Redlock,
    within: Duration,
    what: &str,
    wanted: impl Fn(&[NodeVote]) -> bool,
) {
    let now = || redlock.nodes().iter().map(|node| node.vote).collect::<Vec<_>>();
    let mut poller = Poller::new(within);
    while !wanted(&now()) {
        assert!(poller.again().await, "not within {within:?}: {what}, but {:?}", now());
    }
}

/// Waits until the outcomes of a complete round satisfy `wanted`, and returns how long that took.
pub async fn until_votes(
    redlock: &Redlock,
    mut wanted: impl FnMut(&[Outcome]) -> bool,
) -> Duration {
    let mut poller = Poller::new(SOON);
    loop {
        let seen = votes(redlock).await;
        if wanted(&seen) {
            return poller.elapsed();
        }
        assert!(poller.again().await, "not within {SOON:?}, the nodes answer {seen:?}");
    }
}

/// Every node's outcome for an acquire of a new key, including late replies.
///
/// If all nodes grant, it also waits for the release to reach the nodes beyond the quorum.
pub async fn votes(redlock: &Redlock) -> Vec<Outcome> {
    static NEXT: std::sync::atomic::AtomicU64 = std::sync::atomic::AtomicU64::new(0);
    let next = NEXT.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
    let key = format!("votes-{}-{next}", std::process::id());
    let report = match redlock.try_acquire(&key).await {
        Ok(guard) => {
            // The round ends when a majority has replied.
            let is_pending = |outcome: &Outcome| *outcome == Outcome::Pending;
            let mut poller = Poller::new(LATE_REPLY);
            while count(&guard.report(), is_pending) > 0 && poller.again().await {}
            let report = guard.report();

            let _ = guard.release().await;
            // Of fewer than three nodes, the release has waited for all.
            if report.nodes().len() >= 3 && report.granted() == report.nodes().len() {
                until_free_on_all(redlock, &key).await;
            }
            report
        }
        Err(error) => error.report().cloned().unwrap_or_else(|| panic!("no report: {error}")),
    };
    report.nodes().iter().map(|node| node.outcome.clone()).collect()
}

/// Waits until each node shows `key` as free. A node may forbid inspections, or reply after the
/// client's timeout, so this gives up after [`LATE_REPLY`].
async fn until_free_on_all(redlock: &Redlock, key: &str) {
    let mut poller = Poller::new(LATE_REPLY);
    loop {
        let seen = soon(redlock.inspect(key)).await.expect("a key");
        let is_free = seen
            .nodes()
            .iter()
            .all(|node| node.state.as_ref().is_ok_and(|state| state.holder.is_none()));
        if is_free || !poller.again().await {
            return;
        }
    }
}

/// How many nodes' outcomes are of a kind.
pub fn count(report: &Report, kind: impl Fn(&Outcome) -> bool) -> usize {
    report.nodes().iter().filter(|node| kind(&node.outcome)).count()
}

/// Whether a request was sent and no usable reply came.
pub fn is_unknown(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Unknown(_))
}

/// The result of a future. Panics if that does not come within [`SOON`].
#[track_caller]
pub fn soon<T>(future: impl IntoFuture<Output = T>) -> impl Future<Output = T> {
    let caller = std::panic::Location::caller();
    let limited = tokio::time::timeout(SOON, future);
    async move { limited.await.unwrap_or_else(|_| panic!("not within {SOON:?}: {caller}")) }
}

/// The result of a future, and how long it took on Tokio's clock.
pub async fn timed<T>(future: impl IntoFuture<Output = T>) -> (T, Duration) {
    let started = tokio::time::Instant::now();
    let result = future.await;
    (result, started.elapsed())
}

/// Retries until the lock is acquired, and also returns how long that took.
pub async fn acquired(redlock: &Redlock, key: &str, within: Duration) -> (LockGuard, Duration) {
    let mut poller = Poller::new(within);
    loop {
        match redlock.try_acquire(key).await {
            Ok(guard) => return (guard, poller.elapsed()),
            Err(error) => assert!(poller.again().await, "not within {within:?}: {error}"),
        }
    }
}

/// Every key of a lock on a server: not the client's own helper keys.
pub fn lock_keys(server: &Server) -> Vec<String> {
    server.keys().into_iter().filter(|key| !key.contains("redquorum:")).collect()
}

/// How many locks the servers hold together.
pub fn keys_left(cluster: &ServerSet) -> usize {
    cluster.iter().map(|server| lock_keys(server).len()).sum()
}

/// How many set and script commands a server has executed: everything that a lock is made of.
pub fn lock_commands(server: &Server) -> u64 {
    sets(server) + scripts(server)
}

/// How many SETs a server has executed.
pub fn sets(server: &Server) -> u64 {
    server.commandstats("set")
}

/// How many scripts, or native commands in their place, a server has executed. Those of probes are
/// left out: each is sent together with one `CLIENT CACHING`, which Redis 6.2 counts as `CLIENT`.
pub fn scripts(server: &Server) -> u64 {
    let [probes, old_probes, scripts @ ..] =
        server.commandstats_of(["client|caching", "client", "evalsha", "eval", "delifeq", "delex"]);
    scripts.iter().sum::<u64>().saturating_sub(probes + old_probes)
}

/// The value that a majority of the servers has under a key, if there is one.
pub fn quorum_value(cluster: &ServerSet, key: &str) -> Option<String> {
    let values = cluster.values(key);
    let needed = values.len() / 2 + 1;
    let same = |value: &String| values.iter().flatten().filter(|other| *other == value).count();
    values.iter().flatten().find(|value| same(value) >= needed).cloned()
}

/// The memory that this process uses, in bytes. Zero on systems without Linux's `/proc`.
pub fn resident() -> u64 {
    harness::resident_bytes(std::process::id()).unwrap_or(0)
}
