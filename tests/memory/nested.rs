//! Work that `run_to_completion` starts inside other work keeps the locks of that work, and ends
//! with them.

use std::future::pending;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Result, anyhow};
use futures::FutureExt;
use futures::future::BoxFuture;
use harness::LogCapture;
use redquorum::testing::{MemoryCluster, MemoryNode};
use redquorum::{Error, Guard, LockRequest, Lost, Once, Redlock};
use tokio::runtime::Builder;
use tokio::sync::oneshot;
use tokio::task::{spawn_blocking, yield_now};
use tokio::time::{Instant, sleep, timeout};

use crate::runtime::support::start;

const SECOND: Duration = Duration::from_secs(1);
const TTL: Duration = Duration::from_secs(10);
const WORK: Duration = Duration::from_secs(60);
const MAX_HOLD: Duration = Duration::from_secs(20);
const DAY: Duration = Duration::from_secs(86_400);
const OUTLASTS: &str = "inner work outlasts its outer call";

type Work = BoxFuture<'static, Result<()>>;

#[derive(Clone, Copy, Debug)]
enum Outer {
    Run,
    TryRun,
    RunToCompletion,
    TryRunToCompletion,
    WithLock,
    With,
    WithBoxed,
    SeveralKeys,
    Job,
    ReportingJob,
    JobToCompletion,
    Leader,
}

impl Outer {
    const ALL: [Self; 12] = [
        Self::Run,
        Self::TryRun,
        Self::RunToCompletion,
        Self::TryRunToCompletion,
        Self::WithLock,
        Self::With,
        Self::WithBoxed,
        Self::SeveralKeys,
        Self::Job,
        Self::ReportingJob,
        Self::JobToCompletion,
        Self::Leader,
    ];

    /// Runs the work under the lock `outer`.
    async fn call(self, redlock: &Redlock, max_hold: Duration, work: Work) -> Result<()> {
        let request = redlock.lock("outer").max_hold(max_hold);
        match self {
            Self::Run => request.run(async |_| work.await).await,
            Self::TryRun => request.try_run(async |_| work.await).await.map(Option::unwrap),
            Self::RunToCompletion => request.run_to_completion(|_| work).await,
            Self::TryRunToCompletion => {
                request.try_run_to_completion(|_| work).await.map(Option::unwrap)
            }
            Self::WithLock => {
                redlock.with_lock("outer", async |_| work.await).await.map_err(Error::from)?
            }
            Self::With => request.with(async |_| work.await).await.map_err(Error::from)?,
            Self::WithBoxed => request.with_boxed(|_| work).await.map_err(Error::from)?,
            Self::SeveralKeys => {
                let request = redlock.lock_all(["outer", "outer-2"]).max_hold(max_hold);
                request.run(async |_| work.await).await
            }
            Self::Job => request.once_per("today", DAY).run(async |_| work.await).await.map(drop),
            Self::ReportingJob => {
                request.once_per("today", DAY).run_reporting(async |_| work.await).await.map(drop)
            }
            Self::JobToCompletion => {
                request.once_per("today", DAY).run_to_completion(|_| work).await.map(drop)
            }
            Self::Leader => {
                let request = redlock.election("outer").campaign("me").max_hold(max_hold);
                request.run_to_completion(|_| work).await
            }
        }
    }

    fn survives_its_caller(self) -> bool {
        matches!(
            self,
            Self::RunToCompletion | Self::TryRunToCompletion | Self::JobToCompletion | Self::Leader
        )
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Inner {
    Lock,
    Permit,
    OfAnotherClient,
    InsideRun,
    InsideRunToCompletion,
}

impl Inner {
    const ALL: [Self; 5] = [
        Self::Lock,
        Self::Permit,
        Self::OfAnotherClient,
        Self::InsideRun,
        Self::InsideRunToCompletion,
    ];

    fn shares_the_outer_nodes(self) -> bool {
        matches!(self, Self::Lock | Self::Permit)
    }

    fn has_middle_lock(self) -> bool {
        matches!(self, Self::InsideRun | Self::InsideRunToCompletion)
    }
}

/// How the inner work has ended.
#[derive(Clone, Copy, Debug)]
struct End {
    after: Duration,
    is_finished: bool,
    /// Whether a majority of the nodes had the outer key at that moment.
    had_outer_lock: bool,
    was_told_of_loss: bool,
}

/// Records the [`End`] when the inner work finishes or is dropped.
struct Witness {
    scene: Arc<Scene>,
    is_finished: bool,
    was_told_of_loss: bool,
}

impl Drop for Witness {
    fn drop(&mut self) {
        *self.scene.end.lock().unwrap() = Some(End {
            after: self.scene.began.elapsed(),
            is_finished: self.is_finished,
            had_outer_lock: is_held(&self.scene.cluster, "outer"),
            was_told_of_loss: self.was_told_of_loss,
        });
    }
}

/// Two clients, each with nodes of its own.
struct Scene {
    cluster: MemoryCluster,
    redlock: Redlock,
    other_cluster: MemoryCluster,
    other: Redlock,
    began: Instant,
    end: Mutex<Option<End>>,
}

impl Scene {
    async fn new() -> Arc<Self> {
        let (cluster, [redlock]) = start(3).await;
        let (other_cluster, [other]) = start(3).await;
        let began = Instant::now();
        Arc::new(Self { cluster, redlock, other_cluster, other, began, end: Mutex::default() })
    }

    /// A call whose work takes [`WORK`].
    fn inner_call(self: &Arc<Self>, inner: Inner) -> Work {
        let middle = self.other.lock("middle");
        let innermost = || self.work_under(self.other.lock("inner"));
        match inner {
            Inner::Lock => self.work_under(self.redlock.lock("inner")),
            Inner::Permit => self.work_under(self.redlock.semaphore("inner", 2).acquire()),
            Inner::OfAnotherClient => innermost(),
            Inner::InsideRun => {
                let call = innermost();
                middle.run(async |_| call.await).boxed()
            }
            Inner::InsideRunToCompletion => {
                let call = innermost();
                middle.run_to_completion(|_| call).boxed()
            }
        }
    }

    fn work_under<G: Guard>(self: &Arc<Self>, request: LockRequest<G>) -> Work {
        let scene = self.clone();
        let work = async move |guard: Arc<G>| {
            let mut witness = Witness { scene, is_finished: false, was_told_of_loss: false };
            let listening = async {
                guard.lost().await;
                witness.was_told_of_loss = !guard.is_valid() && guard.remaining().is_zero();
                pending().await
            };
            let _: Result<(), _> = timeout(WORK, listening).await;
            witness.is_finished = true;
            Ok(())
        };
        request.run_to_completion(work).boxed()
    }

    fn end(&self) -> Option<End> {
        *self.end.lock().unwrap()
    }

    /// The names of the locks that some node has, out of the three.
    fn held(&self) -> Vec<&'static str> {
        let nodes = self.cluster.nodes().iter().chain(self.other_cluster.nodes());
        let keys: Vec<_> = nodes.flat_map(held_keys).collect();
        let names = ["outer", "middle", "inner"].into_iter();
        names.filter(|name| keys.iter().any(|key| key.contains(name))).collect()
    }
}

/// The keys of locks and permits, without records and counters.
fn held_keys(node: &MemoryNode) -> Vec<String> {
    let keys =
        node.keys().into_iter().filter(|key| node.remaining(key).is_some_and(|ttl| ttl <= TTL));
    keys.map(|key| String::from_utf8(key).unwrap()).collect()
}

fn is_held(cluster: &MemoryCluster, key: &str) -> bool {
    cluster.nodes().iter().filter(|node| node.holder(key).is_some()).count() >= 2
}

fn lines_with(logs: &LogCapture, text: &str) -> Vec<String> {
    logs.text().lines().filter(|line| line.contains(text)).map(str::to_owned).collect()
}

/// How the outer call comes to drop the inner one, after a second.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Abandonment {
    Timeout,
    FailedJoin,
    Panic,
    HangUp,
}

impl Abandonment {
    const ALL: [Self; 4] = [Self::Timeout, Self::FailedJoin, Self::Panic, Self::HangUp];

    async fn around(self, call: Work) -> Result<()> {
        match self {
            Self::Timeout => timeout(SECOND, call).await.unwrap_or(Ok(())),
            Self::FailedJoin => {
                let failing = sleep(SECOND).map(|()| Err::<(), _>(anyhow!("failed")));
                tokio::try_join!(call, failing).map(drop)
            }
            Self::Panic => {
                let _ = timeout(SECOND, call).await;
                std::panic::resume_unwind(Box::new("the outer work panics"))
            }
            Self::HangUp => call.await,
        }
    }
}

async fn abandoned_work_keeps_its_locks(outer: Outer, inner: Inner, how: Abandonment) {
    let row = format!("{outer:?}, {inner:?}, {how:?}");
    let (logs, _capturing) = LogCapture::start();
    let scene = Scene::new().await;
    let work = how.around(scene.inner_call(inner)).boxed();

    let call = AssertUnwindSafe(outer.call(&scene.redlock, DAY, work)).catch_unwind();
    let has_returned = timeout(2 * SECOND, call).await.is_ok();
    assert_eq!(has_returned, how != Abandonment::HangUp, "{row}");

    sleep(WORK - 4 * SECOND).await;
    let all = if inner.has_middle_lock() {
        vec!["outer", "middle", "inner"]
    } else {
        vec!["outer", "inner"]
    };
    assert_eq!(scene.held(), all, "{row}");

    sleep(5 * SECOND).await;
    let end = scene.end().expect(&row);
    assert!(end.is_finished && end.had_outer_lock && !end.was_told_of_loss, "{row}: {end:?}");
    assert_eq!(scene.held(), [""; 0], "{row}");

    let mut warnings = lines_with(&logs, OUTLASTS);
    warnings.retain(|line| line.contains("key=outer"));
    if how == Abandonment::HangUp && outer.survives_its_caller() {
        assert_eq!(warnings, [""; 0], "{row}");
    } else {
        let kept_by = if inner == Inner::InsideRunToCompletion { "middle" } else { "inner" };
        let [warning] = &warnings[..] else { panic!("{row}: {warnings:?}") };
        assert!(warning.split_once("inner_key=").unwrap().1.contains(kept_by), "{row}: {warning}");
    }
}

#[tokio::test(start_paused = true)]
async fn inner_work_keeps_every_enclosing_lock_until_it_has_ended() {
    for outer in Outer::ALL {
        for inner in Inner::ALL {
            for how in Abandonment::ALL {
                abandoned_work_keeps_its_locks(outer, inner, how).await;
            }
        }
    }
}

/// What ends the outer lock.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Loss {
    Outage,
    MaxHold,
    Deletion,
    Close,
}

async fn work_ends_with_the_outer_lock(outer: Outer, inner: Inner, how: Abandonment, loss: Loss) {
    let row = format!("{outer:?}, {inner:?}, {how:?}, {loss:?}");
    let (logs, _capturing) = LogCapture::start();
    let scene = Scene::new().await;
    let work = how.around(scene.inner_call(inner)).boxed();
    let max_hold = if loss == Loss::MaxHold { MAX_HOLD } else { DAY };
    let fault = async {
        sleep(2 * SECOND).await;
        match loss {
            Loss::Outage => scene.cluster.nodes().iter().for_each(MemoryNode::hang),
            Loss::MaxHold => {}
            Loss::Deletion => {
                scene.cluster.nodes().iter().for_each(|node| assert!(node.forget("outer")))
            }
            Loss::Close => assert!(!scene.redlock.close(Duration::ZERO).await),
        }
    };
    let dropped = async {
        while scene.end().is_none() {
            sleep(SECOND / 10).await;
        }
        sleep(SECOND).await;
        scene.held()
    };

    let (_, (), held) = tokio::join!(outer.call(&scene.redlock, max_hold, work), fault, dropped);

    // The work has had all of the outer lock's last validity, and no more.
    let end = scene.end().unwrap();
    let limit = if loss == Loss::MaxHold { MAX_HOLD } else { TTL };
    assert!(
        !end.is_finished && limit - SECOND < end.after && end.after < limit + SECOND,
        "{row}: {end:?}"
    );
    assert!(end.had_outer_lock || loss == Loss::Deletion, "{row}: {end:?}");
    assert!(end.was_told_of_loss || matches!(loss, Loss::Outage | Loss::MaxHold), "{row}: {end:?}");

    // A write may be on its way, so the locks within the lost one are left to expire.
    assert!(
        held.contains(&"inner") && held.contains(&"middle") == inner.has_middle_lock(),
        "{row}: {held:?}"
    );
    let failures = lines_with(&logs, "failed after its caller had left");
    assert!(
        failures.iter().any(|line| line.contains("lock \"outer\" was lost")),
        "{row}: {failures:?}"
    );
    sleep(TTL).await;
    assert_eq!(scene.held(), [""; 0], "{row}");
}

#[tokio::test(start_paused = true)]
async fn inner_work_is_dropped_when_an_enclosing_lock_ends() {
    for outer in Outer::ALL {
        for inner in Inner::ALL {
            for loss in [Loss::Outage, Loss::MaxHold, Loss::Deletion, Loss::Close] {
                // `with_lock` takes no options.
                let is_possible = !(matches!(outer, Outer::WithLock) && loss == Loss::MaxHold);
                let ends_the_inner_lock_too =
                    inner.shares_the_outer_nodes() && matches!(loss, Loss::Outage | Loss::Close);
                if is_possible && !ends_the_inner_lock_too {
                    // Without a caller that leaves, `HangUp` awaits the inner call.
                    for how in [Abandonment::Timeout, Abandonment::HangUp] {
                        work_ends_with_the_outer_lock(outer, inner, how, loss).await;
                    }
                }
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_ordinary_nested_call_has_freed_every_lock_when_it_returns() {
    let (logs, _capturing) = LogCapture::start();
    for outer in Outer::ALL {
        for inner in Inner::ALL {
            let scene = Scene::new().await;
            let nodes = scene.cluster.nodes().iter().chain(scene.other_cluster.nodes());
            nodes.for_each(|node| node.delay(SECOND / 50));

            outer.call(&scene.redlock, DAY, scene.inner_call(inner)).await.unwrap();

            assert_eq!(scene.held(), [""; 0], "{outer:?}, {inner:?}");
        }
    }
    assert_eq!(lines_with(&logs, OUTLASTS), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn an_inner_call_that_fails_or_panics_keeps_no_outer_lock() {
    let (cluster, [redlock]) = start(1).await;
    cluster.node(0).delay(SECOND / 50);
    let failing = redlock.lock("a").run_to_completion(async |_| Err::<(), _>(anyhow!("failed")));
    let panicking =
        redlock.lock("b").run_to_completion(async |_| -> Result<()> { panic!("on purpose") });
    let losing = redlock.lock("c").max_hold(5 * SECOND).run_to_completion(|_| sleep(WORK).map(Ok));

    for call in [failing.boxed(), panicking.boxed(), losing.boxed()] {
        let work = async |_: &_| AssertUnwindSafe(call).catch_unwind().await;
        let result = redlock.with_lock("outer", work).await.unwrap();

        assert!(!matches!(result, Ok(Ok(()))));
        assert_eq!(cluster.node(0).holder("outer"), None);
    }
}

#[tokio::test(start_paused = true)]
async fn a_spawned_inner_call_keeps_no_outer_lock() {
    for outer in Outer::ALL {
        let scene = Scene::new().await;
        let call = scene.inner_call(Inner::Lock);
        let work = async {
            tokio::spawn(call);
            sleep(SECOND).await;
            Ok(())
        };

        outer.call(&scene.redlock, DAY, work.boxed()).await.unwrap();

        assert_eq!(scene.held(), ["inner"], "{outer:?}");
        sleep(WORK).await;
        assert!(scene.end().unwrap().is_finished, "{outer:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_beside_the_outer_one_in_the_same_task_keeps_no_outer_lock() {
    let scene = Scene::new().await;
    let outer = async {
        scene.redlock.with_lock("outer", async |_| sleep(SECOND).await).await.unwrap();
        assert_eq!(scene.held(), ["inner"]);
    };
    let beside = sleep(SECOND / 2).then(|()| scene.inner_call(Inner::Lock));

    tokio::join!(outer, beside).1.unwrap();
}

#[tokio::test(start_paused = true)]
async fn close_waits_for_inner_work_of_any_client() {
    for inner in Inner::ALL {
        let scene = Scene::new().await;
        let work = Abandonment::Timeout.around(scene.inner_call(inner)).boxed();
        Outer::Run.call(&scene.redlock, DAY, work).await.unwrap();

        assert!(scene.redlock.close(2 * WORK).await, "{inner:?}");

        assert!(scene.end().is_some_and(|end| end.is_finished && end.had_outer_lock), "{inner:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_inner_guard_shows_the_earliest_deadline_and_the_outer_reason() {
    let (_cluster, [redlock]) = start(3).await;
    let (tell, told) = oneshot::channel();
    let inner = redlock.lock("inner").run_to_completion(async |guard| {
        assert!(SECOND < guard.remaining() && guard.remaining() <= 2 * SECOND);
        tell.send(guard.lost()).ok().unwrap();
        pending::<Result<()>>().await
    });

    let outer = redlock.lock("outer").max_hold(2 * SECOND).run(async |_| inner.await);
    let (_, reason) = tokio::join!(outer, async { told.await.unwrap().await });

    assert_eq!(reason, Lost::MaxHoldReached);
}

#[tokio::test(start_paused = true)]
async fn the_inner_error_names_the_enclosing_lock() {
    let scene = Scene::new().await;
    let mut inner = scene.inner_call(Inner::Lock);
    let work = async |_: &_| timeout(SECOND, &mut inner).await.is_err();
    assert!(scene.redlock.lock("outer").max_hold(MAX_HOLD).with(work).await.unwrap());

    let error = inner.await.unwrap_err().downcast().unwrap();

    let Error::Lost { key: Some(key), reason, .. } = error else { panic!("{error}") };
    assert_eq!((key.to_string().as_str(), reason), ("outer", Lost::MaxHoldReached));
}

/// A step that has begun in time must not be cut in half because it takes a second lock.
#[tokio::test(start_paused = true)]
async fn short_inner_work_still_finishes_after_the_outer_loss() {
    let (cluster, [redlock]) = start(1).await;
    let (finish, finished) = oneshot::channel();
    let inner = redlock.lock("inner").run_to_completion(|_| sleep(SECOND).map(anyhow::Ok));

    let outer = redlock.lock("outer").run_to_completion(async move |guard| {
        cluster.node(0).forget("outer");
        guard.lost().await;
        inner.await.map(|()| finish.send(()))
    });

    assert!(matches!(outer.await.unwrap_err().downcast().unwrap(), Error::Lost { .. }));
    finished.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_lock_outside_the_lost_one_is_released_as_usual() {
    let scene = Scene::new().await;
    let inner = scene.inner_call(Inner::Lock);
    let middle = scene.redlock.lock("middle").max_hold(MAX_HOLD).run(async |_| inner.await);

    Outer::Run.call(&scene.redlock, DAY, middle.boxed()).await.unwrap_err();

    sleep(SECOND).await;
    assert_eq!(scene.held(), ["inner"]);
}

#[tokio::test(start_paused = true)]
async fn a_clone_of_the_inner_guard_keeps_the_outer_lock_too() {
    let scene = Scene::new().await;
    let inner = scene.redlock.lock("inner").run_to_completion(async |guard| anyhow::Ok(guard));
    let clone = scene.redlock.lock("outer").run(async |_| inner.await).await.unwrap();

    sleep(WORK).await;
    assert!(clone.is_valid() && scene.held() == ["outer", "inner"]);

    drop(clone);
    sleep(SECOND).await;
    assert_eq!(scene.held(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn the_outer_options_hold_when_the_inner_work_ends_last() {
    let (cluster, [redlock]) = start(3).await;
    let abandoning = || {
        let inner = redlock.lock("inner").run_to_completion(|_| sleep(2 * SECOND).map(Ok));
        Abandonment::Timeout.around(inner.boxed())
    };

    // The minimum hold outlasts the inner work.
    let request = redlock.lock("outer").hold_at_least(5 * SECOND);
    request.run(async |_| abandoning().await).await.unwrap();
    sleep(3 * SECOND).await;
    assert!(is_held(&cluster, "outer") && !is_held(&cluster, "inner"));
    sleep(2 * SECOND).await;
    assert!(!is_held(&cluster, "outer"));

    // A release in the background waits for it too.
    let request = redlock.lock("outer").release_in_background();
    request.run(async |_| abandoning().await).await.unwrap();
    sleep(SECOND / 2).await;
    assert!(is_held(&cluster, "outer"));
    sleep(SECOND).await;
    assert!(!is_held(&cluster, "outer"));

    // A job is recorded by what its own work has returned.
    let job = || redlock.lock("outer").once_per("today", DAY);
    let ran = job().run(async |_| abandoning().await).await.unwrap();
    assert!(matches!(ran, Once::Ran { recorded: true, .. }) && is_held(&cluster, "outer"));
    assert!(matches!(job().run(async |_| anyhow::Ok(())).await.unwrap(), Once::AlreadyDone));
}

#[tokio::test]
async fn a_runtime_that_drops_inner_work_leaves_every_lock_to_expire() {
    let (cluster, [redlock]) = start(1).await;
    let doomed = Builder::new_current_thread().enable_time().build().unwrap();
    let (begin, begun) = oneshot::channel();
    let mut inner = Box::pin(redlock.lock("inner").run_to_completion(async |_| {
        begin.send(()).unwrap();
        pending::<Result<(), Error>>().await
    }));
    let work = async |_: &_| {
        while doomed.metrics().num_alive_tasks() == 0 {
            yield_now().await;
            let _entered = doomed.enter();
            assert!(inner.as_mut().now_or_never().is_none());
        }
        spawn_blocking(move || doomed.block_on(begun)).await.unwrap().unwrap();
        inner.await
    };

    let result = redlock.lock("outer").run(work).await;

    assert!(matches!(result, Err(Error::Interrupted { .. })), "{result:?}");
    assert!(!redlock.close(SECOND).await);
    assert!(cluster.node(0).holder("outer").is_some() && cluster.node(0).holder("inner").is_some());
}

#[test]
fn inner_work_keeps_the_lock_of_blocking_work() {
    type Blocking = redquorum::blocking::Redlock;
    type Call = fn(&Blocking, &dyn Fn());
    let calls: [Call; 3] = [
        |client, work| client.with_lock("outer", |_| work()).unwrap(),
        |client, work| client.lock("outer").run(|_| anyhow::Ok(()).map(|()| work())).unwrap(),
        |client, work| {
            let job = client.lock("outer").once_per("today", DAY);
            let ran = job.run(|_| anyhow::Ok(()).map(|()| work())).unwrap();
            assert!(matches!(ran, Once::Ran { .. }));
        },
    ];
    for call in calls {
        let cluster = MemoryCluster::new(3);
        let blocking = cluster.builder().build_blocking().unwrap();
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let redlock = runtime.block_on(cluster.builder().build()).unwrap();
        let stop = tokio_util::sync::CancellationToken::new();

        call(&blocking, &|| {
            let (begin, begun) = oneshot::channel();
            let stopped = stop.clone().cancelled_owned();
            let inner = redlock.lock("inner").run_to_completion(async |_| {
                begin.send(()).unwrap();
                stopped.map(anyhow::Ok).await
            });
            runtime.block_on(async { drop(futures::future::select(inner.boxed(), begun).await) });
        });
        assert!(is_held(&cluster, "outer"));

        stop.cancel();
        assert!(blocking.close(WORK) && !is_held(&cluster, "outer"));
    }
}

#[test]
fn a_task_of_a_runtime_that_blocking_work_drives_keeps_no_outer_lock() {
    let cluster = MemoryCluster::new(1);
    let blocking = cluster.builder().build_blocking().unwrap();
    let runtime = Builder::new_current_thread().enable_time().build().unwrap();
    let redlock = runtime.block_on(cluster.builder().build()).unwrap();
    let (begin, begun) = oneshot::channel();
    let (finish, finished) = oneshot::channel();
    let task = runtime.spawn(redlock.lock("inner").run_to_completion(async |_| {
        begin.send(()).unwrap();
        anyhow::Ok(finished.await?)
    }));

    blocking.with_lock("outer", |_| runtime.block_on(begun).unwrap()).unwrap();

    assert_eq!(held_keys(cluster.node(0)), ["inner"]);
    finish.send(()).unwrap();
    runtime.block_on(task).unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_local_task_that_the_work_polls_keeps_no_outer_lock() {
    let (cluster, [redlock]) = start(1).await;
    let tasks = tokio::task::LocalSet::new();
    tasks.spawn_local(redlock.lock("inner").run_to_completion(|_| pending::<Result<()>>()));

    redlock.with_lock("outer", async |_| tasks.run_until(sleep(SECOND)).await).await.unwrap();

    assert_eq!(held_keys(cluster.node(0)), ["inner"]);
}
