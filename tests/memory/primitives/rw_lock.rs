//! Read-write locks.

use super::*;

#[tokio::test(start_paused = true)]
async fn uncontended_access_takes_one_round_trip() {
    let (_cluster, [redlock]) = start().await;
    let lock = redlock.rw_lock("k");
    for _ in 0..2 {
        assert_eq!(timed(async { drop(lock.try_read().await.unwrap()) }).await.1, RTT);
        assert_eq!(timed(async { drop(lock.try_write().await.unwrap()) }).await.1, RTT);
    }
}

#[tokio::test(start_paused = true)]
async fn the_key_stays_until_the_last_reader_has_left() {
    let (_cluster, [a, b]) = start().await;
    let long = a.rw_lock("k").read().await.unwrap();
    let _expires = b.rw_lock("k").read().ttl(ms(2_000)).without_keep_alive().await.unwrap();
    let leaves = b.rw_lock("k").read().await.unwrap();
    assert_eq!(a.inspect("k").await.unwrap().readers(), Some(3));

    leaves.release().await.unwrap();
    sleep(ms(3_000)).await;
    assert_eq!(a.inspect("k").await.unwrap().readers(), Some(1));
    assert_eq!(b.try_acquire("k").await.unwrap_err().to_string(), "lock \"k\" is held by readers");
    assert!(b.rw_lock("k").try_write().await.unwrap_err().is_contention());

    long.release().await.unwrap();
    assert!(b.try_acquire("k").await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_waiting_writer_holds_back_new_readers() {
    let (_cluster, [a, b, c]) = start().await;
    let first = a.rw_lock("k").read().await.unwrap();
    let writer = waiting(b.rw_lock("k").write()).await;
    let late = [waiting(c.rw_lock("k").read()).await, waiting(a.rw_lock("k").read()).await];
    sleep(2 * TTL).await;
    assert!(first.is_valid() && c.rw_lock("k").try_read().await.is_err());
    assert_eq!(a.inspect("k").await.unwrap().waiting(), 3);

    drop(first);
    let (writer, took) = timed(writer).await;
    assert!(took <= 3 * RTT && !late[0].is_finished(), "{took:?}");

    drop(writer.unwrap());
    let (readers, took) = timed(futures::future::try_join_all(late)).await;
    assert!(readers.unwrap().iter().all(Guard::is_valid) && took <= 8 * RTT, "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn a_hung_writer_blocks_nobody_after_revocation() {
    let (_cluster, [a, b]) = start().await;
    let writer = a.rw_lock("k").write().await.unwrap();
    b.revoke("k", &writer.value().unwrap()).await.unwrap();

    let (reader, took) = timed(b.rw_lock("k").read()).await;
    assert!(reader.is_ok() && !writer.is_valid() && took < TTL + ms(200), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn looping_readers_do_not_starve_a_writer() {
    let (_cluster, [writer, readers @ ..]) = start::<5>().await;
    let hold = 50 * RTT;
    for lock in readers.iter().cycle().take(16).map(|redlock| redlock.rw_lock("k")) {
        tokio::spawn(async move {
            while lock.read().with(async move |_| sleep(hold).await).await.is_ok() {}
        });
    }
    for pause in 0..50 {
        sleep(3 * pause * RTT).await;
        let (guard, took) = timed(writer.rw_lock("k").write()).await;
        assert!(guard.is_ok() && took < 3 * hold, "{took:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_waiting_readers_of_a_client_enter_together() {
    let (_cluster, [a, b]) = start().await;
    let writer = a.rw_lock("k").write().await.unwrap();
    let readers: Vec<_> =
        (0..100).map(|_| tokio::spawn(b.rw_lock("k").read().into_future())).collect();
    sleep(ms(500)).await;

    drop(writer);
    let (readers, took) = timed(futures::future::try_join_all(readers)).await;
    assert!(readers.unwrap().iter().all(Result::is_ok) && took <= 5 * RTT, "{took:?}");
    let (writer, took) = timed(a.rw_lock("k").write()).await;
    assert!(writer.is_ok() && took <= 5 * RTT, "the readers have left the gate: {took:?}");
}

#[tokio::test(start_paused = true)]
async fn all_readers_ahead_of_the_next_writer_enter_together() {
    let (_cluster, [first, second, readers @ ..]) = start::<103>().await;
    let writer = first.rw_lock("k").write().await.unwrap();
    let early: Vec<_> = readers[1..]
        .iter()
        .map(|each| tokio::spawn(each.rw_lock("k").read().into_future()))
        .collect();
    sleep(10 * RTT).await;
    let next = waiting(second.rw_lock("k").write()).await;
    let late = waiting(readers[0].rw_lock("k").read()).await;

    drop(writer);
    let (early, took) = timed(futures::future::try_join_all(early)).await;
    assert!(early.as_ref().unwrap().iter().all(Result::is_ok) && took < 3 * RTT, "{took:?}");
    sleep(10 * RTT).await;
    drop(early);
    let _next = next.await.unwrap();
    assert!(!late.is_finished());
}

#[tokio::test(start_paused = true)]
async fn a_read_lock_ends_with_its_last_live_reader() {
    let (cluster, [redlock]) = start().await;
    let long = redlock.rw_lock("k").read().await.unwrap();
    let _hangs = redlock.rw_lock("k").read().ttl(ms(1_000)).without_keep_alive().await.unwrap();
    long.release().await.unwrap();

    sleep(ms(900)).await;
    assert_eq!(keys(&cluster), ["k"]);
    sleep(ms(200)).await;
    assert_eq!(keys(&cluster), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_writer_that_dies_while_waiting_is_skipped() {
    let (_cluster, [a, b, c]) = start().await;
    let reader = a.rw_lock("k").read().await.unwrap();
    // A future that is no longer polled renews and releases nothing.
    let mut writer = b.rw_lock("k").write().into_future();
    assert!(tokio::time::timeout(10 * RTT, &mut writer).await.is_err());
    drop(reader);

    let (reader, took) = timed(c.rw_lock("k").read()).await;
    assert!(reader.is_ok() && took <= ms(3_100), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn a_writer_keeps_new_readers_out_while_it_holds_the_lock() {
    let (cluster, [redlock]) = start().await;
    let _writer = redlock.rw_lock("k").write().await.unwrap();
    sleep(TTL / 2).await;
    assert!(cluster.node(0).remaining("{k}:redquorum:gate") > Some(TTL / 2));
}
