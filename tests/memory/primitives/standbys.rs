//! How long a job waits by default, and what it reports when it cannot run.

use std::io;

use redquorum::testing::MemoryNode;
use redquorum::{Once, OnceGuard, OnceRequest, OnceStart, QueryError};
use tokio::task::JoinHandle;

use super::*;

const DAY: Duration = Duration::from_secs(86_400);
const WAIT: Duration = Duration::from_secs(30);

fn job(redlock: &Redlock, period: &str) -> OnceRequest {
    redlock.lock("job").once_per(period, DAY)
}

async fn running(request: OnceRequest) -> OnceGuard {
    let OnceStart::Due(guard) = request.begin().await.unwrap() else { panic!("not due") };
    guard
}

fn standby(request: OnceRequest) -> JoinHandle<io::Result<Once<u32>>> {
    tokio::spawn(request.run(async |guard: &OnceGuard| Ok(guard.attempt())))
}

#[tokio::test(start_paused = true)]
async fn a_standby_takes_over_from_a_run_of_any_length() {
    for length in [WAIT + ms(10_000), 2 * WAIT, 100 * WAIT] {
        for dies in [false, true] {
            let (_cluster, [a, b, c]) = start().await;
            let first = running(job(&a, "1")).await;
            let standbys = [standby(job(&b, "1")), standby(job(&c, "1"))];

            sleep(length).await;
            if dies {
                a.close(Duration::ZERO).await;
            } else {
                first.mark_failed("no luck").await;
                drop(first);
            }

            let mut attempts = Vec::new();
            for standby in standbys {
                let ended = standby.await.unwrap().unwrap();
                assert_ne!(ended, Once::InProgress);
                attempts.extend(ended.into_output());
            }
            assert_eq!(attempts, [2], "{length:?}, {dies}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_standby_leaves_after_its_own_wait_or_behind_another_period() {
    let (cluster, [a, b]) = start().await;
    let impatient = cluster.builder().wait(ms(5_000)).build().await.unwrap();
    let _first = running(job(&a, "1")).await;

    for (request, expected) in [
        (job(&b, "2"), WAIT),
        (job(&b, "1").wait(ms(7_000)), ms(7_000)),
        (job(&impatient, "1"), ms(5_000)),
        (job(&b, "1").stand_by_at_most(ms(100_000)), ms(100_000)),
        (job(&b, "1").again().stand_by_at_most(ms(100_000)), ms(100_000)),
        (job(&b, "1").stand_by_at_most(ms(1_000)), WAIT),
    ] {
        let (ended, took) = timed(standby(request)).await;
        assert_eq!(ended.unwrap().unwrap(), Once::InProgress);
        assert!(took.abs_diff(expected) < ms(1_000), "{took:?}, not {expected:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn each_client_keeps_one_standby_for_a_period() {
    let (_cluster, clients): (_, [_; 10]) = start().await;
    let _first = running(job(&clients[0], "1")).await;
    let standbys = clients.each_ref().map(|client| standby(job(client, "1")));
    sleep(ms(1_000)).await;

    for client in &clients {
        let further = standby(job(client, "1"));
        sleep(WAIT + ms(1_000)).await;
        assert!(further.is_finished());
        assert_eq!(further.await.unwrap().unwrap(), Once::InProgress);
    }
    assert!(!standbys.iter().any(JoinHandle::is_finished));

    // The first replaces a standby that has gone, and the others ask for something else.
    standbys[1].abort();
    let same = || job(&clients[2], "1");
    let staying =
        [job(&clients[1], "1"), same().wait_forever(), same().again(), same().attempts(3)];
    let staying = staying.map(standby);
    sleep(10 * WAIT).await;
    assert!(!staying.iter().any(JoinHandle::is_finished));
}

#[tokio::test(start_paused = true)]
async fn a_failed_run_keeps_no_standby_behind_a_plain_lock() {
    let (_cluster, [a, b]) = start().await;
    running(job(&a, "1")).await.mark_failed("no luck").await;
    let _maintenance = a.acquire("job").await.unwrap();

    let (ended, took) = timed(standby(job(&b, "1"))).await;

    assert_eq!(ended.unwrap().unwrap(), Once::InProgress);
    assert!(took < 3 * WAIT, "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn a_standby_gives_each_outage_a_whole_wait() {
    for begins in [10, 25, 29, 55].map(Duration::from_secs) {
        for lasts in [WAIT - ms(5_000), 2 * WAIT] {
            let (cluster, [a, b]) = start().await;
            let _first = running(job(&a, "1")).await;
            let standby = standby(job(&b, "1"));

            sleep(begins).await;
            cluster.nodes().iter().for_each(MemoryNode::crash);
            let healing = tokio::spawn(async move {
                sleep(lasts).await;
                cluster.heal();
                cluster
            });
            let (ended, took) = timed(standby).await;

            let ended = ended.unwrap();
            assert_eq!(ended.is_ok(), lasts < WAIT, "{begins:?}, {lasts:?}: {ended:?}");
            assert!(took >= WAIT - ms(5_000) && took < WAIT + ms(3_000), "{begins:?}: {took:?}");
            if let Err(error) = ended {
                let whole_wait = (begins + took).as_secs_f64();
                let text = error.to_string();
                let told: f64 = text
                    .split("gave up after ")
                    .nth(1)
                    .unwrap()
                    .split('s')
                    .next()
                    .unwrap()
                    .parse()
                    .unwrap();
                assert!((told - whole_wait).abs() < 1.0, "{whole_wait}: {text}");
            }
            healing.abort();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_long_form_of_an_exhausted_job_shows_its_last_run() {
    let (_cluster, [redlock]) = start().await;
    let limited = job(&redlock, "1").attempts(1).metadata("pid 7 on web-1");
    let guard = running(limited.clone()).await;
    guard.mark_failed("card 4711 was declined").await;
    guard.release().await.unwrap();

    let error = redquorum::Error::from(limited.begin().await.unwrap_err());

    assert!(error.to_string().ends_with("has no attempt left"), "{error}");
    let details = "attempt 1 by pid 7 on web-1 failed: card 4711 was declined";
    assert_eq!(format!("{error:#}").matches(details).count(), 1);
    assert_eq!(format!("{:#}", anyhow::Error::new(error)).matches(details).count(), 1);
}

#[tokio::test(start_paused = true)]
async fn an_outage_does_not_deny_a_success() {
    let (cluster, [redlock]) = start().await;
    standby(job(&redlock, "1")).await.unwrap().unwrap().output().unwrap();
    assert_eq!(job(&redlock, "2").success().await.unwrap(), None);

    cluster.majority().iter().for_each(MemoryNode::hang);
    assert!(job(&redlock, "1").success().await.unwrap().is_some(), "one copy is proof");
    assert!(matches!(job(&redlock, "2").success().await, Err(QueryError::NoQuorum { .. })));

    cluster.nodes().iter().for_each(MemoryNode::hang);
    assert!(matches!(job(&redlock, "1").success().await, Err(QueryError::NoQuorum { .. })));
}

#[tokio::test(start_paused = true)]
async fn an_earlier_failure_does_not_lengthen_the_wait_behind_a_plain_lock() {
    let (_cluster, [a, b]) = start().await;
    let failing = async |_: &_| Err::<(), _>(std::io::Error::other("no disk"));
    job(&a, "1").run(failing).await.unwrap_err();
    let _plain = a.acquire("job").await.unwrap();

    let (ended, took) = timed(job(&b, "1").begin()).await;

    assert!(matches!(ended, Ok(OnceStart::InProgress)), "{ended:?}");
    assert!(took < WAIT + ms(3_000), "{took:?}");
}
