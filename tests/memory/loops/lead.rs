//! Each rule of `lead`.

use std::future::pending;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use anyhow::{Result, bail};
use futures::FutureExt;
use redquorum::testing::{MemoryCluster, MemoryNode};
use redquorum::{AcquireError, Error, InvalidRequest, Leadership, LockRequest, Lost, Redlock};
use tokio::task::JoinHandle;

use super::*;
use crate::runtime::support::start;

const LIMIT: Duration = Duration::from_secs(5);

fn candidate(redlock: &Redlock, host: &str) -> LockRequest<Leadership> {
    redlock.election("leader").campaign(host)
}

/// Starts an instance whose steps the journal records, and lets it reach the queue.
async fn spawn_leader<F: Future<Output = Result<()>> + Send + 'static>(
    redlock: &Redlock,
    host: &'static str,
    limit: Duration,
    journal: &Journal,
    step: impl FnOnce(Arc<Leadership>) -> F + Clone + Send + 'static,
) -> JoinHandle<Result<(), Error>> {
    let journal = journal.clone();
    let step = async move |leadership: Arc<Leadership>| {
        journal.record(host, leadership.term(), step(leadership)).await
    };
    let task = tokio::spawn(candidate(redlock, host).lead(limit, step));
    sleep(SECOND / 10).await;
    task
}

async fn one_second(_: Arc<Leadership>) -> Result<()> {
    sleep(SECOND).await;
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn one_instance_steps_until_its_close_and_then_the_standby() {
    let (logs, _capture) = LogCapture::start();
    let (_cluster, [a, b, c]) = start(3).await;
    let journal = Journal::default();
    let leader = spawn_leader(&a, "a", LIMIT, &journal, one_second).await;
    spawn_leader(&b, "b", LIMIT, &journal, one_second).await;
    let last_standby = spawn_leader(&c, "c", LIMIT, &journal, one_second).await;
    journal.until(100).await;

    assert!(c.close(DEADLINE).await && a.close(DEADLINE).await);
    leader.await.unwrap().unwrap();
    last_standby.await.unwrap().unwrap();

    let steps = journal.until(101).await;
    let (old, new) = (&steps[..100], &steps[100]);
    assert!(old.iter().all(|it| it.host == "a" && it.number == old[0].number && it.is_finished));
    assert!(new.host == "b" && new.number > old[0].number, "{new:?}");
    assert!(new.began - old[99].ended.unwrap() < SECOND / 10);
    assert_eq!(warnings(&logs), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_dropped_loop_finishes_its_step_and_resigns() {
    let (_cluster, [a, b]) = start(3).await;
    let journal = Journal::default();
    let leader = spawn_leader(&a, "a", LIMIT, &journal, one_second).await;
    spawn_leader(&b, "b", LIMIT, &journal, one_second).await;

    leader.abort();

    let steps = journal.until(2).await;
    assert!(steps[0].is_finished && steps[1].host == "b", "{steps:?}");
}

#[tokio::test(start_paused = true)]
async fn after_an_error_or_a_panic_a_standby_follows_and_the_leader_campaigns_again() {
    for (failure, logged) in [("error", "no database"), ("panic", "panicked"), ("closed", "closed")]
    {
        let (logs, _capture) = LogCapture::start();
        let (_cluster, [a, b]) = start(3).await;
        let journal = Journal::default();
        let step = async move |_| {
            sleep(SECOND / 4).await;
            match failure {
                "error" => bail!("no database"),
                "panic" => panic!("a bad record"),
                _ => Err(Error::from(AcquireError::Closed).into()),
            }
        };
        spawn_leader(&a, "a", LIMIT, &journal, step).await;
        spawn_leader(&b, "b", LIMIT, &journal, step).await;

        let steps = journal.until(4).await;

        assert_eq!(steps.iter().map(|it| it.host).collect::<String>(), "abab");
        assert!(steps[1].began - steps[0].ended.unwrap() < SECOND / 10, "the standby waits");
        assert_eq!((steps[2].began - steps[0].ended.unwrap()).as_millis() / 100, 10);
        let warnings = warnings(&logs);
        assert!(warnings.len() == 3 && warnings[0].contains(logged), "{warnings:#?}");
        assert!(a.close(DEADLINE).await && b.close(DEADLINE).await);
    }
}

#[tokio::test(start_paused = true)]
async fn a_hung_step_is_dropped_when_its_last_validity_ends_and_another_instance_leads() {
    for hangs_in_inner_call in [false, true] {
        let (logs, _capture) = LogCapture::start();
        let (_cluster, [a, b]) = start(3).await;
        let (journal, inner_journal) = (Journal::default(), Journal::default());
        let (inner, inner_work) = (a.lock("inner"), inner_journal.clone());
        let shown_at_loss = Arc::new(Mutex::new(None));
        let shown = shown_at_loss.clone();
        let step = async move |leadership: Arc<Leadership>| {
            let watch = async {
                sleep(LIMIT - SECOND / 100).await;
                let last_deadline = Instant::now() + leadership.remaining();
                let reason = leadership.lost().await;
                *shown.lock().unwrap() = Some((reason, Instant::now(), last_deadline));
            };
            let hang = async {
                if hangs_in_inner_call {
                    let work =
                        async move |_| inner_work.record("a", 0, pending::<Result<()>>()).await;
                    inner.run_to_completion(work).await?;
                }
                pending().await
            };
            tokio::join!(watch, hang).1
        };
        spawn_leader(&a, "a", LIMIT, &journal, step).await;
        spawn_leader(&b, "b", LIMIT, &journal, one_second).await;

        let steps = journal.until(2).await;

        let (reason, lost_at, last_deadline) = shown_at_loss.lock().unwrap().unwrap();
        assert_eq!((reason, lost_at), (Lost::StepLimitReached, steps[0].began + LIMIT));
        assert!(steps[0].ended.unwrap() + SECOND / 100 >= last_deadline, "freed early");
        assert!(steps[1].host == "b" && steps[1].began < lost_at + TTL, "{steps:?}");
        let inner = inner_journal.entries();
        assert_eq!(inner.len(), usize::from(hangs_in_inner_call));
        assert!(inner.iter().all(|it| it.ended.is_some_and(|end| end <= steps[1].began)));
        let warnings = warnings(&logs);
        assert!(warnings[0].contains("outlasted its time limit"), "{warnings:#?}");
        assert!(!logs.text().contains("max_hold"));
    }
}

/// The hung work's lock is left to expire, and the next step spends its limit on waiting for it.
#[tokio::test(start_paused = true)]
async fn one_hung_step_cuts_off_no_inner_work_of_later_steps() {
    // How long that wait takes depends on when the inner lock was last renewed.
    for hangs_after in (0..8).map(|quarters| quarters * SECOND / 4) {
        let (_cluster, [a, b]) = start(3).await;
        let (journal, inner_journal) = (Journal::default(), Journal::default());
        for (redlock, host) in [(&a, "a"), (&b, "b")] {
            let (inner, inner_journal) = (redlock.lock("inner"), inner_journal.clone());
            let step = async move |_| {
                let mut length = 2 * SECOND - SECOND / 10;
                if inner_journal.len() == 0 {
                    sleep(hangs_after).await;
                    length = 100 * TTL;
                }
                let work =
                    async move |_| inner_journal.record(host, 0, sleep(length).map(Ok)).await;
                inner.run_to_completion(work).await
            };
            spawn_leader(redlock, host, 2 * SECOND, &journal, step).await;
        }

        let inner = inner_journal.until(6).await;

        assert!(inner[1..5].iter().all(|it| it.is_finished), "{hangs_after:?}: {inner:#?}");
    }
}

#[tokio::test(start_paused = true)]
async fn inner_work_that_outlasts_the_term_keeps_the_leadership_only_up_to_the_limit() {
    let (_cluster, [a, b]) = start(3).await;
    let journal = Journal::default();
    let inner = a.lock("inner");
    let step = async |_| {
        tokio::time::timeout(SECOND, inner.run_to_completion(|_| pending::<Result<()>>())).await?
    };
    spawn_leader(&a, "a", LIMIT, &journal, step).await;
    spawn_leader(&b, "b", LIMIT, &journal, one_second).await;

    let steps = journal.until(2).await;

    let gap = steps[1].began - steps[0].ended.unwrap();
    assert!(steps[1].host == "b" && gap > LIMIT && gap < LIMIT + TTL, "{steps:?}");
}

#[test]
fn a_leader_whose_thread_is_stuck_is_replaced() {
    // Only a client of real servers has a thread of its own, unless it is built in another runtime.
    let clients_runtime = tokio::runtime::Runtime::new().unwrap();
    let cluster = MemoryCluster::new(3);
    let build = || clients_runtime.block_on(cluster.builder().ttl(2 * SECOND).build()).unwrap();
    let (stuck, standby) = (build(), build());
    let (begin, begun) = std::sync::mpsc::channel();
    let blocker = Arc::new(Mutex::new(()));
    let blocking = blocker.lock().unwrap();

    let blocker = blocker.clone();
    let step = async move |_| {
        _ = begin.send(());
        drop(blocker.lock());
        anyhow::Ok(())
    };
    let leading = candidate(&stuck, "stuck").lead(SECOND, step);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let thread = std::thread::spawn(move || runtime.block_on(leading));
    begun.recv().unwrap();

    let successor = candidate(&standby, "standby").wait(DEADLINE).into_future();
    let successor = clients_runtime.block_on(successor);

    drop(blocking);
    clients_runtime.block_on(stuck.close(DEADLINE));
    thread.join().unwrap().unwrap();
    assert!(successor.is_ok(), "{successor:?}");
}

#[tokio::test(start_paused = true)]
async fn no_step_is_cut_off_by_an_outage_and_the_leader_returns_after_it() {
    for tenths in 0..40 {
        let (cluster, [a]) = start(3).await;
        let journal = Journal::default();
        spawn_leader(&a, "a", LIMIT, &journal, |_| sleep(LIMIT - SECOND / 10).map(Ok)).await;
        sleep(TTL + tenths * SECOND / 10).await;

        cluster.nodes().iter().for_each(MemoryNode::hang);
        sleep(3 * TTL).await;
        let before = journal.entries();
        cluster.heal();

        assert!(before.iter().all(|step| step.is_finished), "{before:#?}");
        assert!(journal.until(before.len() + 1).await[before.len()].number > before[0].number);
    }
}

#[tokio::test(start_paused = true)]
async fn a_term_survives_an_outage_that_its_lock_survives() {
    for limit in [6 * SECOND, 2 * SECOND] {
        let (cluster, [a, b]) = start(3).await;
        let journal = Journal::default();
        spawn_leader(&a, "a", limit, &journal, |_| sleep(SECOND / 10).map(Ok)).await;
        spawn_leader(&b, "b", limit, &journal, one_second).await;

        cluster.nodes().iter().for_each(MemoryNode::hang);
        sleep(9 * SECOND).await;
        let steps_before = journal.len();
        cluster.heal();

        let steps = journal.until(steps_before + 200).await;
        assert!(steps.iter().all(|step| step.number == steps[0].number), "another term");
        let pause = steps[steps_before].began - steps[steps_before - 1].began;
        assert!(pause > limit - SECOND, "{pause:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn close_ends_a_leaders_wait_for_a_renewal() {
    let (cluster, [a]) = start(3).await;
    let journal = Journal::default();
    let leader = spawn_leader(&a, "a", 6 * SECOND, &journal, one_second).await;
    cluster.nodes().iter().for_each(MemoryNode::hang);
    sleep(5 * SECOND).await;

    let (_, ended) = tokio::join!(a.close(DEADLINE), tokio::time::timeout(3 * SECOND, leader));

    ended.unwrap().unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_consumer_without_a_limit_leads_until_it_sees_the_client_close() {
    let cluster = MemoryCluster::new(3);
    let a = cluster.builder().max_hold(2 * TTL).build().await.unwrap();
    let (journal, client) = (Journal::default(), a.clone());
    let step = move |_| client.closing().map(Ok);
    let leader = spawn_leader(&a, "a", Duration::MAX, &journal, step).await;
    sleep(100 * TTL).await;

    assert!(a.close(SECOND).await);

    leader.await.unwrap().unwrap();
    assert!(matches!(journal.entries()[..], [Entry { is_finished: true, .. }]));
}

#[tokio::test(start_paused = true)]
async fn a_step_gets_its_inner_lock_during_close() {
    let (_cluster, [a]) = start(3).await;
    let (journal, client) = (Journal::default(), a.clone());
    let step = async move |_| {
        client.closing().await;
        client.lock("inner").run_to_completion(async |_| Ok(())).await
    };
    spawn_leader(&a, "a", LIMIT, &journal, step).await;
    let (logs, _capture) = LogCapture::start();

    assert!(a.close(DEADLINE).await);

    assert_eq!((journal.len(), warnings(&logs)), (1, Vec::new()));
}

#[tokio::test(start_paused = true)]
async fn steps_that_never_wait_let_other_tasks_and_the_clock_go_on() {
    let (_cluster, [a]) = start(3).await;
    let steps = Arc::new(AtomicU32::new(0));
    let count = steps.clone();
    let step = async move |_| {
        assert!(count.fetch_add(1, Relaxed) < 20_000, "the clock stands still");
        anyhow::Ok(())
    };
    tokio::spawn(candidate(&a, "a").lead(SECOND / 200, step));
    while steps.load(Relaxed) == 0 {
        tokio::task::yield_now().await;
    }
    assert!(steps.load(Relaxed) < 10, "no other task runs between two steps");

    sleep(SECOND).await;

    assert!((9_000..=10_100).contains(&steps.load(Relaxed)), "{steps:?}");
}

#[tokio::test(start_paused = true)]
async fn a_campaign_with_a_wait_of_its_own_goes_on_in_silence() {
    let (logs, _capture) = LogCapture::start();
    let (_cluster, [a, b]) = start(3).await;
    let rival = candidate(&b, "b").await.unwrap();
    let (elect, mut elected) = tokio::sync::mpsc::channel(1);
    let step = async move |_| elect.send(()).await;
    tokio::spawn(candidate(&a, "a").wait(SECOND).lead(LIMIT, step));
    sleep(DEADLINE).await;

    drop(rival);

    assert!(elected.recv().await.is_some() && warnings(&logs).is_empty());
}

#[tokio::test(start_paused = true)]
async fn an_invalid_campaign_ends_the_loop_with_a_logged_error() {
    let (logs, _capture) = LogCapture::start();
    let (_cluster, [a]) = start(3).await;
    let refusal =
        async |request: LockRequest<Leadership>, limit| match request.lead(limit, one_second).await
        {
            Err(Error::Invalid(why) | Error::Acquire(AcquireError::Invalid(why))) => why,
            other => panic!("{other:?}"),
        };

    let with_max_hold = refusal(candidate(&a, "a").max_hold(DEADLINE), LIMIT).await;
    let without_time = refusal(candidate(&a, "a"), Duration::ZERO).await;
    let too_long = refusal(candidate(&a, &"a".repeat(600)), LIMIT).await;

    assert_eq!(with_max_hold, InvalidRequest::MaxHoldOfLeader);
    assert_eq!(without_time, InvalidRequest::ZeroTimeout { name: "step limit" });
    assert!(matches!(too_long, InvalidRequest::MetadataTooLong { .. }));
    let errors = warnings(&logs);
    let is_logged = |line: &String| line.starts_with("ERROR") && line.contains("key=leader");
    assert!(errors.len() == 3 && errors.iter().all(is_logged), "{errors:#?}");
}

#[test]
fn a_loop_outside_a_runtime_fails() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let a = runtime.block_on(MemoryCluster::new(1).builder().build()).unwrap();

    let ended = futures::executor::block_on(candidate(&a, "a").lead(LIMIT, one_second));

    assert!(matches!(ended, Err(Error::NoRuntime)), "{ended:?}");
}
