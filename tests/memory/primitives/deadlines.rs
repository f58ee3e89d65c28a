//! No path that sends a release frees a key inside a deadline that a living guard has shown.

use redquorum::Lost;

use super::*;

for_each_primitive!(
    close_leaves_the_keys_of_a_living_guard
    close_frees_the_lock_of_work_that_stops_when_told
    max_hold_frees_no_key_before_the_shown_deadline
    a_change_of_nodes_frees_no_key_of_a_living_guard
    dropping_the_client_frees_no_key_of_a_living_guard
);

/// A rival asks for the guard's last key. Returns when it got it, and the latest deadline that the
/// guard has shown.
async fn succession<G: Guard>(guard: &G, rival: &Redlock) -> (Instant, Instant) {
    let key = guard.locks().last().unwrap().key();
    let request = rival.lock(key).wait(10 * TTL);
    let next = tokio::spawn(async { request.await.map(|_| Instant::now()) });
    let mut shown = Instant::now();
    while !next.is_finished() {
        if guard.is_valid() {
            shown = shown.max(Instant::now() + guard.remaining());
        }
        sleep(ms(100)).await;
    }
    (next.await.unwrap().unwrap(), shown)
}

async fn close_leaves_the_keys_of_a_living_guard<G: Guard>(make: Make<G>) {
    let (_cluster, [redlock, rival]) = start().await;
    let guard = make(&redlock).await.unwrap();

    let (is_clean, (next, shown)) =
        tokio::join!(redlock.close(TTL / 2), succession(&guard, &rival));

    assert!(!is_clean && guard.lost().await == Lost::Closed);
    assert!(next >= shown && next < shown + ms(200), "{next:?} for {shown:?}");
}

async fn close_frees_the_lock_of_work_that_stops_when_told<G: Guard>(make: Make<G>) {
    let (cluster, [redlock]) = start().await;
    let guard = make(&redlock).await.unwrap();
    let work = async move {
        guard.lost().await;
        sleep(ms(100)).await;
    };

    let ((is_clean, took), ()) = tokio::join!(timed(redlock.close(TTL / 2)), work);

    assert!(is_clean && took < TTL / 2 + ms(300), "{took:?}");
    assert_eq!(keys(&cluster), [""; 0]);
}

async fn max_hold_frees_no_key_before_the_shown_deadline<G: Guard>(make: Make<G>) {
    for max_hold in [TTL / 4, 2 * TTL] {
        let (_cluster, [redlock, rival]) = start().await;
        let guard = make(&redlock).max_hold(max_hold).await.unwrap();

        let (next, shown) = succession(&guard, &rival).await;

        assert_eq!(guard.lost().await, Lost::MaxHoldReached);
        assert!(next >= shown && next < shown + ms(200), "{next:?} for {shown:?}");
    }
}

async fn a_change_of_nodes_frees_no_key_of_a_living_guard<G: Guard>(make: Make<G>) {
    let cluster = MemoryCluster::new(6);
    let (old, new) = cluster.nodes().split_at(3);
    let build =
        async || Redlock::builder().nodes(old).without_restart_delay().build().await.unwrap();
    let (redlock, rival) = (build().await, build().await);
    let guard = make(&redlock).await.unwrap();
    let close = async {
        sleep(2 * TTL).await;
        assert!(guard.is_valid());
        redlock.close(Duration::ZERO).await;
    };

    let (changed, (), (next, shown)) =
        tokio::join!(redlock.change_nodes(old, new), close, succession(&guard, &rival));

    assert!(changed.is_err() && next >= shown, "{changed:?}, {next:?} for {shown:?}");
}

async fn dropping_the_client_frees_no_key_of_a_living_guard<G: Guard>(make: Make<G>) {
    let (_cluster, [redlock, rival]) = start().await;
    let guard = make(&redlock).max_hold(2 * TTL).await.unwrap();
    drop(redlock);

    let (next, shown) = succession(&guard, &rival).await;

    assert!(next >= shown, "{next:?} for {shown:?}");
}
