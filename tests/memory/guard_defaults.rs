//! With default settings, every kind of guard keeps its lock, and no work outlasts one.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use harness::LogCapture;
use redquorum::testing::{ManualClock, MemoryCluster, MemoryNode};
use redquorum::{Error, Guard, LockRequest, Lost, Redlock};
use tokio::runtime::Builder;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use crate::runtime::support::{holders, start};

const TTL: Duration = Duration::from_secs(10);
const SECOND: Duration = Duration::from_secs(1);

/// Calls `check` with each kind of request, and with a request that it excludes.
macro_rules! for_each_kind {
    ($check:ident) => {
        $check(|client| client.lock("k"), |rival| rival.lock("k")).await;
        $check(|client| client.lock("k").fenced(), |rival| rival.lock("k")).await;
        $check(|client| client.lock_all(["a", "k"]), |rival| rival.lock("k")).await;
        $check(|client| client.rw_lock("k").read(), |rival| rival.rw_lock("k").write()).await;
        $check(|client| client.rw_lock("k").write(), |rival| rival.rw_lock("k").read()).await;
        $check(|client| client.election("k").campaign("a"), |rival| rival.lock("k")).await;
        let permit = |client: &Redlock| client.semaphore("k", 1).acquire();
        $check(permit, permit).await;
    };
}

type Request<G> = fn(&Redlock) -> LockRequest<G>;

async fn is_held<G: Guard>(rival: LockRequest<G>) -> bool {
    rival.without_waiting().await.is_err_and(|error| error.is_contention())
}

/// Whether some work exists, which its drop ends.
#[derive(Clone, Default)]
struct AtWork(Arc<AtomicBool>);

impl AtWork {
    /// Work that takes this long.
    fn lasting(&self, time: Duration) -> impl Future<Output = Result<(), Error>> + use<> {
        struct Ends(AtWork);
        impl Drop for Ends {
            fn drop(&mut self) {
                self.0.0.store(false, Ordering::SeqCst);
            }
        }
        self.0.store(true, Ordering::SeqCst);
        let ends = Ends(self.clone());
        async move {
            let _ends = ends;
            sleep(time).await;
            Ok(())
        }
    }

    fn spawn<G: Guard>(
        &self,
        request: LockRequest<G>,
        time: Duration,
    ) -> tokio::task::JoinHandle<Result<(), Error>> {
        let at_work = self.clone();
        tokio::spawn(request.run_to_completion(move |_| at_work.lasting(time)))
    }

    fn is_at_work(&self) -> bool {
        self.0.load(Ordering::SeqCst)
    }
}

#[tokio::test(start_paused = true)]
async fn a_guard_is_renewed_until_it_is_dropped() {
    async fn check<G: Guard, R: Guard>(request: Request<G>, excluded: Request<R>) {
        for ttl in [None, Some(TTL / 5)] {
            let (_cluster, [client, rival]) = start(3).await;
            let guard = ttl.into_iter().fold(request(&client), LockRequest::ttl).await.unwrap();
            drop(client);

            sleep(5 * TTL).await;
            assert!(guard.is_valid() && is_held(excluded(&rival)).await, "{guard:?}");

            drop(guard);
            excluded(&rival).wait(SECOND).await.unwrap();
        }
    }
    for_each_kind!(check);
}

#[tokio::test(start_paused = true)]
async fn without_keep_alive_a_guard_expires() {
    async fn check<G: Guard, R: Guard>(request: Request<G>, excluded: Request<R>) {
        let (_cluster, [client, rival]) = start(3).await;
        let guard = request(&client).without_keep_alive().await.unwrap();

        excluded(&rival).wait(TTL + SECOND).await.unwrap();

        assert_eq!(guard.lost().await, Lost::Expired);
    }
    for_each_kind!(check);
}

#[tokio::test(start_paused = true)]
async fn a_resumed_lock_is_renewed() {
    let (_cluster, [here, there, rival]) = start(3).await;
    let parts = here.acquire("k").await.unwrap().into_parts().await.unwrap();
    let guard = there.resume(parts).await.unwrap();

    sleep(5 * TTL).await;

    assert!(guard.is_valid() && is_held(rival.lock("k")).await);
}

#[test]
fn a_blocking_guard_is_renewed() {
    let clock = ManualClock::new();
    let cluster = MemoryCluster::with_clock(1, clock.clone());
    let client = cluster.builder().build_blocking().unwrap();
    let lock = client.acquire("k").unwrap();
    let permit = client.semaphore("pool", 1).acquire().unwrap();

    for _ in 0..6 {
        clock.advance(TTL / 2);
        harness::eventually_blocking(TTL, "both are renewed", || {
            lock.remaining().min(permit.remaining()) > TTL * 9 / 10
        });
    }
}

#[tokio::test(start_paused = true)]
async fn a_change_of_nodes_names_the_guard_that_it_waits_for() {
    let (logs, _capturing) = LogCapture::start();
    let cluster = MemoryCluster::new(2);
    let [old, new] = [&cluster.nodes()[..1], &cluster.nodes()[1..]];
    let client = Redlock::builder().nodes(old).without_restart_delay().build().await.unwrap();
    let _guard = client.acquire("forgotten").await.unwrap();

    assert!(tokio::time::timeout(3 * TTL, client.change_nodes(old, new)).await.is_err());

    let text = logs.text();
    let waits = text.lines().find(|line| line.contains("a change of nodes waits"));
    assert!(waits.is_some_and(|line| line.contains("locks=forgotten")), "{text}");
}

/// What ends a lock under its work.
#[derive(Clone, Copy, Debug)]
enum Fault {
    EmptyRestart,
    Outage,
    Close,
}

#[tokio::test(start_paused = true)]
async fn work_ends_before_the_next_holder_begins() {
    async fn check<G: Guard, R: Guard>(request: Request<G>, excluded: Request<R>) {
        for fault in [Fault::EmptyRestart, Fault::Outage, Fault::Close] {
            let cluster = MemoryCluster::new(1);
            let node = cluster.node(0);
            node.set_age(10 * TTL);
            let connect = async || cluster.builder().restart_delay(TTL).build().await.unwrap();
            let (client, rival) = (connect().await, connect().await);
            let work = AtWork::default();
            let call = work.spawn(request(&client), 10 * TTL);
            sleep(2 * TTL).await;

            let began = Instant::now();
            match fault {
                Fault::EmptyRestart => {
                    node.crash();
                    node.wipe();
                    node.heal();
                }
                Fault::Outage => node.hang(),
                Fault::Close => assert!(!client.close(Duration::ZERO).await),
            }
            sleep(TTL / 2).await;
            assert!(work.is_at_work(), "{fault:?}: its last validity is not used up");
            if let Fault::Outage = fault {
                sleep(TTL / 2).await;
                node.heal();
            }
            let _next = excluded(&rival).await.unwrap();

            assert!(!work.is_at_work(), "{fault:?}: two at work after {:?}", began.elapsed());
            assert!(matches!(call.await.unwrap(), Err(Error::Lost { .. })), "{fault:?}");
            if !matches!(fault, Fault::Close) {
                assert!(client.close(TTL).await, "{fault:?}");
            }
        }
    }
    for_each_kind!(check);
}

#[tokio::test(start_paused = true)]
async fn short_work_finishes_after_a_loss_but_is_no_success() {
    let (_cluster, [client, operator]) = start(3).await;
    let (finished, has_finished) = oneshot::channel();

    let call = client.lock("k").run_to_completion(async move |guard| {
        operator.revoke("k", &guard.value().unwrap()).await.unwrap();
        guard.lost().await;
        sleep(TTL / 2).await;
        finished.send(()).unwrap();
        Ok(())
    });

    assert!(matches!(call.await, Err(Error::Lost { reason: Lost::TakenOver, .. })));
    has_finished.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn work_survives_an_outage_of_under_half_a_ttl() {
    async fn check<G: Guard, R: Guard>(request: Request<G>, _: Request<R>) {
        let (cluster, [client]) = start(1).await;
        let call = AtWork::default().spawn(request(&client), 5 * TTL);

        sleep(TTL + 3 * SECOND).await;
        cluster.node(0).hang();
        sleep(4 * SECOND).await;
        cluster.nodes().iter().for_each(MemoryNode::heal);

        call.await.unwrap().unwrap();
    }
    for_each_kind!(check);
}

/// The process wakes with its work ready to go on, and before any timer has fired.
#[tokio::test]
async fn work_takes_no_step_after_a_pause_that_outlasts_its_lock() {
    let clock = ManualClock::new();
    let cluster = MemoryCluster::with_clock(1, clock.clone());
    let client = cluster.builder().build().await.unwrap();

    let call = client.lock("k").run_to_completion(async move |_| -> Result<(), Error> {
        clock.advance(TTL);
        tokio::task::yield_now().await;
        panic!("a step without the lock")
    });

    assert!(matches!(call.await, Err(Error::Lost { reason: Lost::Expired, .. })));
}

#[tokio::test(start_paused = true)]
async fn work_that_its_runtime_drops_leaves_its_lock_to_expire() {
    async fn check<G: Guard, R: Guard>(request: Request<G>, excluded: Request<R>) {
        for thread_panics in [false, true] {
            let (cluster, [client, rival]) = start(3).await;
            let (start, started) = oneshot::channel();
            let call = request(&client).run_to_completion(async move |_| {
                start.send(()).unwrap();
                std::future::pending::<Result<(), Error>>().await
            });
            let worker = tokio::task::spawn_blocking(move || {
                let runtime = Builder::new_current_thread().enable_time().build().unwrap();
                runtime.block_on(futures::future::select(Box::pin(call), started));
                assert!(!thread_panics, "something else than the work panics");
            });
            assert_eq!(worker.await.is_err(), thread_panics);

            assert!(!client.close(SECOND).await);
            sleep(TTL / 2).await;
            assert!(is_held(excluded(&rival)).await);
            sleep(TTL).await;
            assert_eq!(holders(&cluster), 0);
            assert!(!is_held(excluded(&rival)).await);
        }
    }
    for_each_kind!(check);
}
