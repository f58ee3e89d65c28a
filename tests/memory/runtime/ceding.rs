//! A caller that has won cedes the lock to one of its client's callers that began earlier. That
//! moves a lock between tasks.
//!
//! The test is the executor of three callers. It brings one to the point of ceding, and then runs
//! every short sequence of polls, drops and pauses. It does not interleave threads within a poll.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use futures::FutureExt;
use futures::future::LocalBoxFuture;
use redquorum::testing::MemoryCluster;
use redquorum::{AcquireError, LockGuard};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout_at};

use super::support::{KEY, TTL, holders, start_with_ttl};

const CALLERS: [usize; 3] = [0, 1, 2];
const MAX_STEPS: usize = 3;

/// Enough for any exchange with the nodes, and far below the timeouts.
const MOMENT: Duration = Duration::from_millis(5);
/// A fiftieth of the [`TTL`].
const CEDE_TIMEOUT: Duration = Duration::from_millis(20);

/// Callers are numbered in the order in which they began.
#[derive(Clone, Copy, PartialEq, Debug)]
enum Step {
    Poll(usize),
    Drop(usize),
    /// Time passes, and no caller is polled.
    Pause(Duration),
}

/// Every sequence of up to [`MAX_STEPS`] in which no caller is used after its drop.
fn scripts() -> Vec<Vec<Step>> {
    let pauses = [CEDE_TIMEOUT, TTL].map(Step::Pause);
    let steps = [&CALLERS.map(Step::Poll)[..], &CALLERS.map(Step::Drop), &pauses].concat();
    let (mut scripts, mut extended) = (vec![Vec::new()], 0);
    while let Some(script) =
        scripts.get(extended).filter(|script| script.len() < MAX_STEPS).cloned()
    {
        let is_possible = |step: &&Step| match **step {
            Step::Poll(caller) | Step::Drop(caller) => !script.contains(&Step::Drop(caller)),
            Step::Pause(_) => true,
        };
        scripts
            .extend(steps.iter().filter(is_possible).map(|step| [&script[..], &[*step]].concat()));
        extended += 1;
    }
    scripts
}

/// One caller's waker.
struct Task {
    is_woken: AtomicBool,
    executor: Arc<Notify>,
}

impl Wake for Task {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::SeqCst);
        self.executor.notify_one();
    }
}

struct Executor {
    cluster: MemoryCluster,
    /// `None` once the caller has ended.
    calls: Vec<Option<LocalBoxFuture<'static, Result<LockGuard, AcquireError>>>>,
    tasks: [Arc<Task>; 3],
    woken: Arc<Notify>,
    /// The callers that got the lock, in order, and the values of their guards.
    served: Vec<usize>,
    values: Vec<String>,
    case: String,
}

impl Executor {
    /// The callers enter the queue in this order. The first has won and ceded, and the others have
    /// not been polled since.
    async fn after_ceding(entries: [usize; 3], case: String) -> Self {
        let (cluster, [redlock, other]) = start_with_ttl(3).await;
        let held = other.acquire(KEY).await.unwrap();
        let woken = Arc::new(Notify::new());
        let tasks =
            CALLERS.map(|_| Arc::new(Task { is_woken: false.into(), executor: woken.clone() }));
        let mut executor = Self {
            cluster,
            calls: Vec::new(),
            tasks,
            woken,
            served: Vec::new(),
            values: Vec::new(),
            case,
        };
        for caller in CALLERS {
            executor.calls.push(Some(redlock.lock(KEY).wait_forever().into_future().boxed_local()));
            executor.poll(caller);
            sleep(MOMENT).await;
        }
        for entered in 1..=entries.len() {
            executor.run(&entries[..entered], MOMENT).await;
        }

        held.release().await.unwrap();
        executor.run(&entries[..1], MOMENT).await;
        assert_eq!(
            (holders(&executor.cluster), executor.served.len()),
            (3, 0),
            "{entries:?}: not ceded"
        );
        executor
    }

    /// Polls a caller. A lock that it gets must be its own on a quorum, and is released at once.
    fn poll(&mut self, caller: usize) {
        let Some(call) = &mut self.calls[caller] else { return };
        self.tasks[caller].is_woken.store(false, Ordering::SeqCst);
        let waker = Waker::from(self.tasks[caller].clone());
        let Poll::Ready(result) = call.poll_unpin(&mut Context::from_waker(&waker)) else { return };
        let guard = result.unwrap_or_else(|error| panic!("{}: {error}", self.case));
        let value = guard.value().unwrap();
        let held = self.cluster.nodes().iter().filter_map(|node| node.holder(KEY));
        let votes = held.filter(|holder| value.starts_with(holder.trim_end_matches('…'))).count();
        assert!(
            guard.is_valid() && votes >= 2,
            "{}: {caller} got a lock that has ended",
            self.case
        );
        assert!(!self.values.contains(&value), "{}: one lock was granted twice", self.case);
        self.values.push(value);
        self.served.push(caller);
        self.calls[caller] = None;
    }

    /// Polls these callers whenever they are woken, until all have ended or the time is up.
    async fn run(&mut self, callers: &[usize], limit: Duration) {
        let until = Instant::now() + limit;
        loop {
            for &caller in callers {
                if self.tasks[caller].is_woken.load(Ordering::SeqCst) {
                    self.poll(caller);
                }
            }
            let have_ended = callers.iter().all(|caller| self.calls[*caller].is_none());
            if have_ended || timeout_at(until, self.woken.notified()).await.is_err() {
                return;
            }
        }
    }
}

/// Runs a script, and then all callers that are left.
async fn check(entries: [usize; 3], script: &[Step]) {
    let case = format!("entries {entries:?}, then {script:?}");
    let mut executor = Executor::after_ceding(entries, case.clone()).await;
    for step in script {
        match *step {
            Step::Poll(caller) => executor.poll(caller),
            Step::Drop(caller) => executor.calls[caller] = None,
            Step::Pause(duration) => sleep(duration).await,
        }
    }
    // An earlier caller that is not polled does not keep the lock from the winner.
    if script.starts_with(&[Step::Pause(CEDE_TIMEOUT), Step::Poll(entries[0])]) {
        assert_eq!(executor.served.first(), Some(&entries[0]), "{case}");
    }

    // Without a pause, wake-ups alone must pass the lock on, before any timeout could.
    let has_paused = script.iter().any(|step| matches!(step, Step::Pause(_)));
    executor.run(&entries, if has_paused { 5 * TTL } else { CEDE_TIMEOUT / 2 }).await;
    let served = &executor.served;
    assert!(executor.calls.iter().all(Option::is_none), "{case}: only {served:?} were served");
    assert!(has_paused || served.is_sorted(), "{case}: served in the order {served:?}");

    sleep(MOMENT).await;
    let waiters: usize = executor.cluster.nodes().iter().map(|node| node.waiting(KEY)).sum();
    assert_eq!((holders(&executor.cluster), waiters), (0, 0), "{case}: keys and waiters left");
}

/// Each caller that is not dropped gets a valid lock of its own, and nothing is left on the nodes.
/// If no caller is slow, they get it in the order in which they began.
#[tokio::test(start_paused = true)]
async fn a_ceded_lock_reaches_one_caller_in_every_order_of_polls_drops_and_pauses() {
    // The winner has one earlier caller, or two that entered in the wrong order.
    for entries in [[1, 0, 2], [2, 1, 0]] {
        for script in scripts() {
            check(entries, &script).await;
        }
    }
}
