//! Transferring locks between clients as parts.

use std::time::Duration;

use redquorum::testing::{MemoryCluster, MemoryNode};
use redquorum::{InvalidRequest, LockParts};
use redquorum::{Lost, ResumeError};
use tokio::time::{Instant, sleep};

use super::support::{
    KEY, TTL, cancelled_after, client, heal, holders, nothing_is_left, start, start_with_ttl,
};

/// A lock is never free during a transfer, whether or not either side auto-renews it. The transfer
/// ends the first guard.
#[tokio::test(start_paused = true)]
async fn a_lock_is_never_free_during_a_transfer() {
    for (renewed_before, renewed_after) in
        [(false, false), (false, true), (true, false), (true, true)]
    {
        let (cluster, [here, there, rival]) = start_with_ttl(3).await;
        let request = here.lock(KEY);
        let guard =
            if renewed_before { request } else { request.without_keep_alive() }.await.unwrap();
        let lost = guard.lost();
        if renewed_before {
            sleep(5 * TTL).await;
        }
        let owner = cluster.node(0).holder(KEY);

        let parts = guard.into_parts().await.unwrap();

        assert_eq!(lost.await, Lost::Released);
        assert!(parts.remaining() > TTL / 2 && parts.is_portable());
        sleep(TTL / 4).await;
        assert!(rival.try_acquire(KEY).await.is_err());
        assert_eq!(holders(&cluster), 3, "nothing was released");
        assert_eq!(cluster.node(0).holder(KEY), owner);

        let request = there.resume(parts);
        let guard =
            if renewed_after { request } else { request.without_keep_alive() }.await.unwrap();
        let alone = Instant::now();
        assert!(guard.remaining() > TTL * 9 / 10);
        assert_eq!(cluster.node(0).holder(KEY), owner);
        drop(here);
        if renewed_after {
            sleep(5 * TTL).await;
            assert!(guard.is_valid() && rival.try_acquire(KEY).await.is_err());
        } else {
            assert_eq!(guard.lost().await, Lost::Expired);
            assert!(alone.elapsed() < TTL);
        }
        drop(guard);
        nothing_is_left(&cluster, &there, "released by the other").await;
    }
}

/// Invariant (rule 7): parts that come after the end of validity are refused, although the nodes
/// may still have the keys, and nothing is sent.
#[tokio::test(start_paused = true)]
async fn expired_parts_are_refused() {
    let (cluster, [here, there]) = start_with_ttl(3).await;
    let parts = here.acquire(KEY).await.unwrap().into_parts().await.unwrap();
    sleep(parts.remaining()).await;
    assert_eq!(holders(&cluster), 3, "the keys outlive the validity");
    let before = cluster.node(0).executed();

    let refused = there.resume(parts).await.unwrap_err();

    assert!(matches!(refused, ResumeError::Expired { .. }), "{refused}");
    assert_eq!(cluster.node(0).executed(), before);
}

/// A confirmation that comes after the end of the old validity does not count.
#[tokio::test(start_paused = true)]
async fn a_resume_confirmed_after_expiry_does_not_count() {
    let (cluster, [here, there]) = start_with_ttl(3).await;
    let parts = here.acquire(KEY).await.unwrap().into_parts().await.unwrap();
    sleep(parts.remaining() - Duration::from_millis(5)).await;
    cluster.nodes().iter().for_each(|node| node.delay(Duration::from_millis(5)));

    let refused = there.resume(parts).await.unwrap_err();

    assert!(matches!(refused, ResumeError::Expired { .. }), "{refused}");
    nothing_is_left(&cluster, &there, "refused").await;
}

/// If a majority has lost the lock or given it to another client, the other process cannot resume
/// it. The other client's key is not touched.
#[tokio::test(start_paused = true)]
async fn resuming_a_lock_that_was_lost_in_transfer_fails() {
    let (cluster, [here, there]) = start_with_ttl(3).await;
    let parts = here.acquire(KEY).await.unwrap().into_parts().await.unwrap();
    cluster.node(0).put(KEY, b"rival", None);
    cluster.node(1).forget(KEY);

    let refused = there.resume(parts).await.unwrap_err();

    assert!(matches!(refused, ResumeError::Lost { .. }), "{refused}");
    sleep(Duration::from_millis(1)).await;
    assert_eq!(cluster.node(0).holder(KEY).as_deref(), Some("\"rival\""));
    assert_eq!(cluster.node(2).holder(KEY), None, "the rest of it is released");
}

/// An outage gives the parts back and releases nothing. With them the lock can be resumed
/// afterwards.
#[tokio::test(start_paused = true)]
async fn a_resume_during_an_outage_returns_the_parts() {
    let (cluster, [here, there]) = start_with_ttl(3).await;
    let parts = here.acquire(KEY).await.unwrap().into_parts().await.unwrap();
    cluster.nodes().iter().for_each(MemoryNode::crash);

    let ResumeError::Unconfirmed { parts, .. } = there.resume(parts).await.unwrap_err() else {
        panic!("an outage is no loss");
    };
    heal(&cluster);
    sleep(TTL / 2).await;

    let guard = there.resume(*parts).await.unwrap();
    assert!(guard.is_valid() && holders(&cluster) == 3);
}

/// A lost lock has no parts, nor has a lock that is lost while it is taken apart.
#[tokio::test(start_paused = true)]
async fn into_parts_fails_for_a_lost_lock() {
    let (cluster, [redlock]) = start_with_ttl(3).await;
    let guard = redlock.lock(KEY).without_keep_alive().await.unwrap();
    sleep(TTL).await;
    assert_eq!(guard.into_parts().await, Err(Lost::Expired));

    let guard = redlock.lock(KEY).max_hold(TTL / 2).await.unwrap();
    sleep(TTL).await;
    assert_eq!(guard.into_parts().await, Err(Lost::MaxHoldReached));
    nothing_is_left(&cluster, &redlock, "no parts").await;
}

/// `into_parts` and `resume` may be cancelled at any await. The lock is then released or in the
/// parts, and never renewed without an owner.
#[tokio::test(start_paused = true)]
async fn a_transfer_cancelled_at_any_await_leaves_no_key() {
    for polls in 0..8 {
        for hung in [false, true] {
            let (cluster, [redlock]) = start(3).await;
            if hung {
                cluster.node(1).hang();
            }
            let guard = redlock.lock(KEY).await.unwrap();

            let parts = cancelled_after(polls, guard.into_parts()).await;
            if let Some(parts) = parts {
                let parts = parts.unwrap();
                assert_eq!(parts.is_portable(), !hung, "a hung node has not replied");
                let resumed = cancelled_after(polls, redlock.resume(parts).into_future()).await;
                if polls == 0 {
                    drop(resumed);
                    continue;
                }
                drop(resumed);
            }

            nothing_is_left(&cluster, &redlock, &format!("hung {hung} after {polls} polls")).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn into_parts_waits_only_for_outstanding_replies() {
    for millis in [0, 5] {
        let cluster = MemoryCluster::new(3);
        cluster.node(2).delay(Duration::from_millis(millis));
        let guard = client(&cluster).await.acquire(KEY).await.unwrap();
        let began = Instant::now();

        let parts = guard.into_parts().await.unwrap();

        assert!(parts.is_portable() && began.elapsed() <= Duration::from_millis(millis + 1));
    }
}

/// If a reply was outstanding when a lock was first taken apart, the parts are good on this machine
/// only. That stays so through any number of owners.
#[tokio::test(start_paused = true)]
async fn non_portable_parts_stay_non_portable_across_transfers() {
    let (cluster, [here, there]) = start_with_ttl(3).await;
    cluster.node(2).hang();
    let parts = here.acquire(KEY).await.unwrap().into_parts().await.unwrap();
    assert!(!parts.is_portable());

    let mut parts = there.resume(parts).await.unwrap().into_parts().await.unwrap();
    assert!(!parts.is_portable(), "a set of the first holder may still be on its way");
    cluster.node(2).heal();
    for _ in 0..3 {
        parts = there.resume(parts).await.unwrap().into_parts().await.unwrap();
        assert!(!parts.is_portable());
    }
    drop(there.resume(parts).await.unwrap());
    nothing_is_left(&cluster, &there, "released by the last").await;
}

/// Parts can be serialised. On another machine they are good only if no reply was outstanding.
#[tokio::test(start_paused = true)]
async fn parts_can_be_serialised() {
    for hung in [false, true] {
        let (cluster, [here, there]) = start_with_ttl(3).await;
        if hung {
            cluster.node(1).hang();
        }
        let parts = here.acquire(KEY).await.unwrap().into_parts().await.unwrap();

        let mut text = serde_json::to_value(&parts).unwrap();
        assert_eq!(serde_json::from_value::<LockParts>(text.clone()).unwrap(), parts);
        text["until"]["clock"] = "another machine".into();
        // The time of this clock means nothing on another machine.
        text["until"]["nanos"] = 1.into();
        let parts: LockParts = serde_json::from_value(text.clone()).unwrap();
        let resumed = there.resume(parts).await;

        match hung {
            false => assert!(resumed.unwrap().is_valid()),
            true => assert!(matches!(resumed, Err(ResumeError::NotPortable { .. })), "{resumed:?}"),
        }
        text["owner"] = "nonsense".into();
        let parts: LockParts = serde_json::from_value(text.clone()).unwrap();
        let refused = there.resume(parts).await;
        assert!(
            matches!(refused, Err(ResumeError::Invalid(InvalidRequest::MalformedParts))),
            "{refused:?}"
        );
        text["key"] = serde_json::json!([]);
        let parts: LockParts = serde_json::from_value(text.clone()).unwrap();
        let refused = there.resume(parts).await;
        assert!(
            matches!(refused, Err(ResumeError::Invalid(InvalidRequest::EmptyKey))),
            "{refused:?}"
        );
    }
}

/// A task that gets the lock from another task of its client may keep its queue entry, through
/// which the node could later write its owner again. The parts are portable only once that entry is
/// gone.
#[tokio::test(start_paused = true)]
async fn parts_are_portable_only_without_a_queue_entry() {
    for is_reachable in [true, false] {
        let (cluster, [here]) = start(3).await;
        cluster.nodes().iter().for_each(|node| node.delay(Duration::from_millis(1)));
        let first = here.acquire(KEY).await.unwrap();
        let second = tokio::spawn(here.lock(KEY).into_future());
        sleep(TTL / 10).await;
        drop(first);
        let second = second.await.unwrap().unwrap();
        sleep(TTL / 10).await;
        let queue_node = cluster.nodes().iter().find(|node| node.waiting(KEY) == 1).unwrap();
        if !is_reachable {
            queue_node.hang();
        }

        let parts = second.into_parts().await.unwrap();

        assert_eq!(
            (parts.is_portable(), queue_node.waiting(KEY) == 0),
            (is_reachable, is_reachable)
        );
    }
}
