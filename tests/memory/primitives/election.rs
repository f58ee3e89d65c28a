//! Leader election.

use redquorum::LeaderError;

use super::*;

#[tokio::test(start_paused = true)]
async fn resigning_hands_over_with_a_higher_term() {
    let (_cluster, [a, b, observer]) = start().await;
    let mut changes = observer.election("e").observe(ms(500));
    let mut next =
        async || changes.next().await.unwrap().unwrap().map(|leader| (leader.value, leader.term));
    assert_eq!(next().await, None);

    let first = a.election("e").campaign("a").await.unwrap();
    let (term, second) = (first.term(), waiting(b.election("e").campaign("b")).await);
    // A refused fenced attempt raises the counter, but not the term.
    b.lock("e").fenced().without_waiting().await.unwrap_err();
    sleep(10 * TTL).await;
    assert_eq!(next().await, Some(("a".into(), term)));
    assert!(tokio::time::timeout(TTL, next()).await.is_err(), "nothing has changed");

    let ((resigned, second), took) = timed(async { tokio::join!(first.resign(), second) }).await;
    let second = second.unwrap();
    assert!(resigned.is_ok() && second.term() > term && took <= 3 * RTT, "{took:?}");
    assert_eq!(next().await, Some(("b".into(), second.term())));
}

#[tokio::test(start_paused = true)]
async fn an_unreachable_quorum_is_not_reported_as_no_leader() {
    let (cluster, [redlock]) = start().await;
    let mut changes = redlock.election("e").observe(ms(100));
    drop(redlock.election("e").campaign("earlier").await.unwrap());
    let _plain = redlock.acquire("e").await.unwrap();
    assert!(matches!(changes.next().await, Some(Err(LeaderError::Unidentified { .. }))));

    cluster.majority().iter().for_each(|node| node.crash());
    assert!(matches!(changes.next().await, Some(Err(LeaderError::NoQuorum { .. }))));

    redlock.close(Duration::ZERO).await;
    assert!(matches!(changes.next().await, Some(Err(LeaderError::Closed))));
    assert!(changes.next().await.is_none() && changes.next().await.is_none());
}

#[tokio::test(start_paused = true)]
async fn the_clients_max_hold_does_not_end_leadership() {
    let redlock = MemoryCluster::new(3).builder().max_hold(TTL).build().await.unwrap();
    let leadership = redlock.election("e").campaign("me").await.unwrap();
    sleep(3 * TTL).await;
    assert!(leadership.is_valid());
}
