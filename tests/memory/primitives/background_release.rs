//! With `release_in_background`, a call returns with its work, and the client completes the
//! release.

use metrics_exporter_prometheus::PrometheusBuilder;
use redquorum::testing::{ManualClock, MemoryNode};
use redquorum::{Error, Lost, Once};

use super::*;

for_each_primitive!(
    each_call_returns_with_its_work an_explicit_release_waits a_known_loss_is_an_error
    close_waits_for_a_release_that_must_be_repeated a_minimum_hold_applies
);

async fn end_of_work<G>(_guard: G) -> Result<Instant, Error> {
    Ok(Instant::now())
}

async fn each_call_returns_with_its_work<G: Guard>(make: Make<G>) {
    let (cluster, [redlock]) = start().await;
    assert_eq!(
        make(&redlock).run_to_completion(end_of_work).await.unwrap().elapsed(),
        RTT,
        "the default"
    );

    // The tries also show that a client's own release never refuses its next request.
    let request = || make(&redlock).release_in_background();
    let work = async |guard: &G| end_of_work(guard).await;
    assert_eq!(request().run(work).await.unwrap(), Instant::now());
    assert_eq!(request().try_run(work).await.unwrap(), Some(Instant::now()));
    assert_eq!(request().run_to_completion(end_of_work).await.unwrap(), Instant::now());
    assert_eq!(request().try_run_to_completion(end_of_work).await.unwrap(), Some(Instant::now()));
    assert_eq!(request().with(work).await.unwrap().unwrap(), Instant::now());

    sleep(2 * RTT).await;
    assert_eq!(keys(&cluster), [""; 0]);
}

async fn an_explicit_release_waits<G: Guard>(make: Make<G>) {
    let (_cluster, [redlock]) = start().await;
    let guard = make(&redlock).release_in_background().await.unwrap();

    assert_eq!(timed(guard.release()).await.1, RTT);
}

async fn a_known_loss_is_an_error<G: Guard>(make: Make<G>) {
    let (cluster, [redlock]) = start().await;
    let call = make(&redlock).release_in_background().run_to_completion(async move |guard| {
        cluster.majority().iter().for_each(MemoryNode::hang);
        Ok(guard.lost().await)
    });

    assert!(matches!(call.await, Err(Error::Lost { reason: Lost::Expired, .. })));
}

async fn close_waits_for_a_release_that_must_be_repeated<G: Guard>(make: Make<G>) {
    let (cluster, [redlock]) = start().await;
    let work = async |_: &G| cluster.nodes().iter().for_each(MemoryNode::crash);
    make(&redlock).release_in_background().with(work).await.unwrap();

    let closing = tokio::spawn(async move { redlock.close(TTL / 2).await });
    sleep(SECOND).await;
    assert!(!closing.is_finished() && !keys(&cluster).is_empty());

    cluster.heal();
    assert!(closing.await.unwrap());
    assert_eq!(keys(&cluster), [""; 0]);
}

async fn a_minimum_hold_applies<G: Guard>(make: Make<G>) {
    let (cluster, [redlock]) = start().await;
    make(&redlock)
        .release_in_background()
        .hold_at_least(2 * SECOND)
        .with(async |_| ())
        .await
        .unwrap();

    sleep(SECOND).await;
    assert_ne!(keys(&cluster), [""; 0]);
    sleep(2 * SECOND).await;
    assert_eq!(keys(&cluster), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_waiter_gets_the_lock_as_soon_as_after_an_awaited_release() {
    let hand_over = async |option: fn(LockRequest) -> LockRequest| {
        let (_cluster, [redlock, other]) = start().await;
        let work = async |_: &_| (waiting(other.lock("k")).await, Instant::now());
        let (waiter, work_ended) = option(redlock.lock("k")).with(work).await.unwrap();
        let _guard = waiter.await.unwrap();
        work_ended.elapsed()
    };

    assert_eq!(
        hand_over(LockRequest::release_in_background).await,
        hand_over(|request| request).await
    );
}

#[tokio::test(start_paused = true)]
async fn a_job_waits_for_its_record_but_not_for_its_release() {
    let (_cluster, [redlock]) = start().await;
    let job = |period| redlock.lock("k").once_per(period, 100 * TTL);
    let after_work =
        async |job: redquorum::OnceRequest| match job.run(async |_| end_of_work(()).await).await {
            Ok(Once::Ran { output, recorded: true, .. }) => output.elapsed(),
            other => panic!("{other:?}"),
        };

    assert_eq!(
        after_work(job("1").release_in_background()).await,
        after_work(job("2")).await - RTT
    );
    assert!(job("1").success().await.unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn each_outcome_is_counted_although_the_caller_does_not_learn_it() {
    let recorder = PrometheusBuilder::new().build_recorder();
    let _counting = metrics::set_default_local_recorder(&recorder);
    let (cluster, [redlock]) = start().await;
    let faults: [fn(&MemoryNode); 3] = [|_| (), |node| assert!(node.forget("k")), MemoryNode::hang];

    for (fault, outcome) in faults.into_iter().zip(["released", "expired", "unconfirmed"]) {
        let work = async |_: &_| cluster.nodes().iter().for_each(fault);
        redlock.lock("k").release_in_background().with(work).await.unwrap();
        sleep(TTL).await;

        let text = recorder.handle().render();
        assert!(
            text.contains(&format!("redquorum_releases_total{{outcome=\"{outcome}\"}} 1\n")),
            "{text}"
        );
        assert!(text.contains("redquorum_locks_held 0\n"), "{text}");
    }
}

/// Only a call that waited for its release would learn that the key is gone.
#[test]
fn blocking_calls_do_not_wait_for_the_release() -> Result<(), Error> {
    let cluster = MemoryCluster::with_clock(1, ManualClock::new());
    let redlock = cluster.builder().build_blocking()?;
    let request = || redlock.lock("k").release_in_background();
    let forget = || Ok::<_, Error>(cluster.node(0).forget("k"));

    assert!(request().run(|_| forget())?);
    assert!(request().with(|_| forget())??);
    let job = redlock.lock("k").once_per("1", TTL).release_in_background();
    assert_eq!(job.run(|_| forget())?.output(), Some(&true));

    let guard = request().acquire()?;
    assert!(forget()? && guard.release().is_err());
    Ok(())
}
