//! A running client moves to other nodes, while its held locks stay on the old ones.

use std::time::Duration;

use redquorum::testing::{MemoryCluster, MemoryNode};
use redquorum::{AcquireError, BuildError, ChangeError, ExtendError, Redlock, ReleaseError};
use tokio::task::JoinHandle;

use super::support::{KEY, TTL, cancelled_after, client, start_with_ttl};

/// The nodes to which a client of five nodes can move.
fn fewer(cluster: &MemoryCluster) -> &[MemoryNode] {
    &cluster.nodes()[..3]
}

/// Begins a step, and returns when new locks are on the new lists.
async fn begun(
    redlock: &Redlock,
    present: &[MemoryNode],
    next: &[MemoryNode],
) -> JoinHandle<Result<(), ChangeError>> {
    let (redlock, present, next) = (redlock.clone(), present.to_vec(), next.to_vec());
    let change = tokio::spawn(async move { redlock.change_nodes(&present, &next).await });
    tokio::time::sleep(Duration::from_millis(200)).await;
    change
}

/// A held lock stays on the old nodes until it ends, and the change completes only then.
#[tokio::test(start_paused = true)]
async fn a_node_change_completes_when_the_last_lock_on_the_old_nodes_ends() {
    let cluster = MemoryCluster::new(5);
    let (all, fewer) = (cluster.nodes(), fewer(&cluster));
    let redlock = client(&cluster).await;
    let renewed = redlock.lock(KEY).await.unwrap();

    let first = begun(&redlock, all, fewer).await;
    let again = redlock.try_acquire(KEY).await;
    assert!(again.as_ref().is_err_and(AcquireError::is_held_by_this_client), "{again:?}");
    let joint = redlock.lock("other").await.unwrap();
    assert_eq!(joint.report().nodes().len(), 5, "a node in both lists is asked once");
    assert!(!first.is_finished());
    first.abort();

    let second = begun(&redlock, fewer, &[]).await;
    tokio::time::sleep(10 * TTL).await;
    assert!(
        !second.is_finished() && renewed.is_valid(),
        "a lock of the step before the last is held"
    );
    assert_eq!(redlock.nodes().len(), 5);
    renewed.release().await.unwrap();
    tokio::time::sleep(TTL / 2).await;
    assert_eq!(redlock.nodes().len(), 3);
    assert!(!second.is_finished(), "a lock of the last step is held");
    joint.release().await.unwrap();
    second.await.unwrap().unwrap();
    assert!(cluster.nodes().iter().all(|node| node.holder("other").is_none()));
}

/// A change with no list in common with the current ones would allow two holders.
#[tokio::test(start_paused = true)]
async fn a_node_change_without_a_common_list_is_refused() {
    let (cluster, [redlock]) = start_with_ttl(5).await;

    let skipped = redlock.change_nodes(fewer(&cluster), []).await.unwrap_err();

    assert!(matches!(skipped, ChangeError::StepSkipped { .. }), "{skipped}");
    assert!(!format!("{skipped}").contains("memory-"), "{skipped}");
    assert!(format!("{skipped:#}").ends_with("given memory-1 memory-2 memory-3"), "{skipped:#}");
    assert_eq!(redlock.nodes().len(), 5);
}

/// A lock that left its guard for another process is held until its validity ends.
#[tokio::test(start_paused = true)]
async fn change_nodes_waits_for_a_lock_that_is_being_transferred() {
    let (cluster, [redlock]) = start_with_ttl(5).await;
    let parts = redlock.acquire(KEY).await.unwrap().into_parts().await.unwrap();
    let began = tokio::time::Instant::now();

    redlock.change_nodes(cluster.nodes(), fewer(&cluster)).await.unwrap();

    assert!(
        began.elapsed() >= parts.remaining() - Duration::from_millis(1),
        "{:?}",
        began.elapsed()
    );
}

/// A lock whose validity has ended is not waited for, although its guard exists. It does not come
/// back.
#[tokio::test(start_paused = true)]
async fn change_nodes_does_not_wait_for_an_expired_lock() {
    let (cluster, [redlock]) = start_with_ttl(5).await;
    let mut expired = redlock.lock(KEY).without_keep_alive().await.unwrap();
    std::mem::forget(redlock.lock("forgotten").without_keep_alive().await.unwrap());
    let began = tokio::time::Instant::now();

    let change = redlock.change_nodes(cluster.nodes(), fewer(&cluster));
    tokio::time::timeout(2 * TTL, change).await.expect("the locks have ended").unwrap();

    assert!(began.elapsed() > TTL * 9 / 10, "{:?}", began.elapsed());
    assert!(matches!(expired.extend(TTL).await, Err(ExtendError::Expired { .. })));
    assert!(matches!(expired.release().await, Err(ReleaseError::Expired { .. })));
}

/// An acquire that waits continues with the new lists, within its own limit.
#[tokio::test(start_paused = true)]
async fn waiting_acquires_switch_to_the_new_lists() {
    let (cluster, [redlock, rival]) = start_with_ttl(5).await;
    for queued in [true, false] {
        let redlock = if queued {
            redlock.clone()
        } else {
            cluster.builder().ttl(TTL).without_wait_queue().build().await.unwrap()
        };
        let held = rival.lock(KEY).await.unwrap();
        let waiting = |limit| {
            tokio::spawn({
                let lock = redlock.lock(KEY).wait(limit);
                async move { lock.await }
            })
        };
        let (short, long) = (waiting(3 * TTL), waiting(1_000 * TTL));
        tokio::time::sleep(TTL).await;

        redlock.change_nodes(cluster.nodes(), fewer(&cluster)).await.unwrap();

        let ended = short.await.unwrap().unwrap_err();
        let AcquireError::TimedOut { waited, .. } = ended else { panic!("{ended}") };
        assert!(waited >= 3 * TTL && waited < 4 * TTL, "{waited:?}");
        held.release().await.unwrap();
        long.await.unwrap().unwrap().release().await.unwrap();
        redlock.change_nodes(cluster.nodes(), []).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn the_maximum_connect_timeout_is_accepted() {
    let cluster = MemoryCluster::new(5);
    let redlock = cluster.builder().connect_timeout(Duration::MAX).build().await.unwrap();

    redlock.change_nodes(cluster.nodes(), fewer(&cluster)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn unreachable_new_nodes_leave_the_list_unchanged() {
    let cluster = MemoryCluster::new(5);
    let redlock = cluster.builder().connect_timeout(TTL).build().await.unwrap();
    cluster.minority().iter().for_each(MemoryNode::crash);

    let refused = redlock.change_nodes(cluster.nodes(), cluster.minority()).await.unwrap_err();

    assert!(matches!(refused, ChangeError::Unusable(BuildError::NotConnected { .. })), "{refused}");
    assert_eq!((redlock.nodes().len(), redlock.has_quorum()), (5, true));
    redlock.acquire(KEY).await.unwrap().release().await.unwrap();
}

/// A change may be cancelled at any await. The client keeps working, and the change can be
/// repeated.
#[tokio::test(start_paused = true)]
async fn change_nodes_can_be_cancelled_at_any_await() {
    for polls in 0.. {
        let (cluster, [redlock]) = start_with_ttl(5).await;
        let change = || redlock.change_nodes(cluster.nodes(), fewer(&cluster));
        let held = redlock.acquire("held").await.unwrap();
        tokio::spawn(async move {
            tokio::time::sleep(TTL / 2).await;
            drop(held);
        });

        let ended = cancelled_after(polls, change()).await;

        redlock.acquire(KEY).await.unwrap().release().await.unwrap();
        change().await.unwrap();
        redlock.change_nodes(fewer(&cluster), []).await.unwrap();
        assert!(redlock.close(TTL).await, "after {polls} polls");
        if ended.is_some() {
            assert!(polls > 3, "{polls}");
            return;
        }
    }
}

/// Closing aborts a change at any stage, and no lock is granted afterwards.
#[tokio::test(start_paused = true)]
async fn closing_aborts_a_reconfiguration() {
    let (cluster, [redlock]) = start_with_ttl(5).await;
    let held = redlock.acquire(KEY).await.unwrap();
    let change = begun(&redlock, cluster.nodes(), fewer(&cluster)).await;

    assert!(!redlock.close(Duration::ZERO).await, "a lock was held");

    assert!(matches!(change.await.unwrap(), Err(ChangeError::Closed)));
    assert!(matches!(redlock.try_acquire("other").await, Err(AcquireError::Closed)));
    let again = redlock.change_nodes(cluster.nodes(), []).await;
    assert!(matches!(again, Err(ChangeError::Closed)), "{again:?}");
    drop(held);
}

/// New nodes meet their first client in the change, and do not vote yet. Meanwhile locks are
/// acquired on the present ones, without a pause.
#[tokio::test(start_paused = true)]
async fn acquires_are_not_blocked_while_new_nodes_connect() {
    let cluster = MemoryCluster::new(4);
    cluster.nodes()[..3].iter().for_each(|node| node.set_age(1_000 * TTL));
    let redlock = cluster.builder().ttl(TTL).restart_delay(5 * TTL).build().await.unwrap();
    let started = tokio::time::Instant::now();

    let change = begun(&redlock, cluster.nodes(), &cluster.nodes()[3..]).await;
    while !change.is_finished() {
        redlock.try_acquire(KEY).await.unwrap().release().await.unwrap();
        tokio::time::sleep(Duration::from_millis(10)).await;
    }

    change.await.unwrap().unwrap();
    assert!(started.elapsed() >= 5 * TTL && started.elapsed() < 6 * TTL, "{:?}", started.elapsed());
    assert!(redlock.has_quorum());
}

#[tokio::test(start_paused = true)]
async fn a_thousand_reconfigurations_leak_no_task() {
    let (cluster, [redlock]) = start_with_ttl(5).await;
    let tasks = || tokio::runtime::Handle::current().metrics().num_alive_tasks();
    redlock.acquire(KEY).await.unwrap().release().await.unwrap();
    let before = tasks();
    for _ in 0..500 {
        redlock.change_nodes(cluster.nodes(), fewer(&cluster)).await.unwrap();
        drop(redlock.acquire(KEY).await.unwrap());
        redlock.change_nodes(cluster.nodes(), []).await.unwrap();
    }

    tokio::time::sleep(20 * TTL).await;

    assert!(tasks() <= before, "{} tasks instead of {before}", tasks());
}

/// A crowd that waits in the queue moves on, and each waiter gets the lock.
#[tokio::test(start_paused = true)]
async fn queued_waiters_all_get_the_lock_after_a_reconfiguration() {
    const WAITERS: usize = 300;
    let (cluster, [redlock]) = start_with_ttl(5).await;
    let held = redlock.lock(KEY).await.unwrap();
    let waiters: Vec<_> = (0..WAITERS)
        .map(|_| {
            let lock = redlock.lock(KEY).wait_forever();
            tokio::spawn(async move { lock.await.unwrap().release().await.unwrap() })
        })
        .collect();
    let change = begun(&redlock, cluster.nodes(), fewer(&cluster)).await;
    let waiting = async || redlock.inspect(KEY).await.unwrap().waiting();
    let mut poller = harness::Poller::new(Duration::from_secs(10));
    while waiting().await < 300 {
        assert!(poller.again().await, "the waiters have not moved to the new nodes");
    }

    held.release().await.unwrap();

    change.await.unwrap().unwrap();
    for waiter in waiters {
        waiter.await.unwrap();
    }
    assert_eq!(waiting().await, 0);
}

/// A new node is waited for even if the others are a majority: else the next loss of a node would
/// stop all locks.
#[tokio::test(start_paused = true)]
async fn change_nodes_waits_until_every_new_node_can_vote() {
    let cluster = MemoryCluster::new(4);
    let nodes = cluster.nodes();
    nodes.iter().for_each(|node| node.set_age(1_000 * TTL));
    let redlock = cluster.builder().ttl(TTL).restart_delay(5 * TTL).build().await.unwrap();
    redlock.change_nodes(nodes, &nodes[..3]).await.unwrap();
    redlock.change_nodes(&nodes[..3], []).await.unwrap();
    nodes[3].wipe();
    let started = tokio::time::Instant::now();

    redlock.change_nodes(&nodes[..3], &nodes[1..]).await.unwrap();

    assert!(started.elapsed() >= 5 * TTL, "{:?}", started.elapsed());
    nodes[2].crash();
    redlock.acquire(KEY).await.unwrap().release().await.unwrap();

    // A node that was down before is not waited for.
    let started = tokio::time::Instant::now();
    redlock.change_nodes(&nodes[1..], []).await.unwrap();
    assert!(started.elapsed() < TTL, "{:?}", started.elapsed());
}

/// Reverting a change does not wait for locks that were acquired on the original list. The reverted
/// change fails with `ChangedAgain`.
#[tokio::test(start_paused = true)]
async fn undoing_a_node_change_does_not_wait_for_locks_on_the_original_nodes() {
    let (cluster, [redlock]) = start_with_ttl(5).await;
    let held = redlock.lock(KEY).await.unwrap();
    let change = begun(&redlock, cluster.nodes(), fewer(&cluster)).await;

    redlock.change_nodes(cluster.nodes(), []).await.unwrap();

    assert!(held.is_valid());
    held.release().await.unwrap();
    let taken_back = change.await.unwrap();
    assert!(matches!(taken_back, Err(ChangeError::ChangedAgain { .. })), "{taken_back:?}");
}
