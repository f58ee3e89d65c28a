//! What the caller is told when a lock has ended: a known loss is never reported as harmless, and
//! work that ended in time stays a success.

use std::sync::Arc;

use redquorum::testing::MemoryNode;
use redquorum::{Error, Lost, Once, OnceStart, ReleaseError};

use super::*;

const MAX_HOLD: Duration = ms(1_500);
const RETENTION: Duration = Duration::from_secs(3_600);

/// What becomes of the lock during the work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Ending {
    StaysValid,
    Expires,
    IsForgotten,
    IsTakenOver,
    ReachesMaxHold,
    ClientCloses,
}

/// The state of the nodes when the work ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Nodes {
    Reachable,
    Refusing,
    Silent,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Told {
    Success,
    Unconfirmed,
    Loss,
}

impl Told {
    fn by_release(result: Result<(), ReleaseError>) -> Self {
        match result {
            Ok(()) => Self::Success,
            Err(ReleaseError::Expired { .. } | ReleaseError::TakenOver { .. }) => Self::Loss,
            Err(_) => Self::Unconfirmed,
        }
    }

    fn by_work<T>(result: Result<T, Error>) -> Self {
        match result {
            Ok(_) => Self::Success,
            Err(Error::Lost { .. }) => Self::Loss,
            Err(error) => panic!("the work did not start: {error:#}"),
        }
    }
}

/// One row of the table, on nodes of its own.
#[derive(Clone)]
struct Case {
    ending: Ending,
    nodes: Nodes,
    cluster: MemoryCluster,
}

impl Case {
    fn all() -> impl Iterator<Item = Self> {
        use Ending::*;
        let endings = [StaysValid, Expires, IsForgotten, IsTakenOver, ReachesMaxHold, ClientCloses];
        endings.into_iter().flat_map(|ending| {
            [Nodes::Reachable, Nodes::Refusing, Nodes::Silent].map(|nodes| Self {
                ending,
                nodes,
                cluster: MemoryCluster::new(3),
            })
        })
    }

    fn max_hold(&self) -> Duration {
        if self.ending == Ending::ReachesMaxHold { MAX_HOLD } else { RETENTION }
    }

    /// Does to the nodes what ends the lock.
    fn begin(&self, keys: &[Vec<u8>]) {
        for node in self.cluster.nodes() {
            match self.ending {
                Ending::Expires => node.crash(),
                Ending::IsForgotten => node.wipe(),
                Ending::IsTakenOver => {
                    node.wipe();
                    keys.iter().for_each(|key| node.put(key, b"rival", Some(RETENTION)));
                }
                Ending::StaysValid | Ending::ReachesMaxHold | Ending::ClientCloses => {}
            }
        }
    }

    fn set_nodes(&self) {
        self.cluster.nodes().iter().for_each(match self.nodes {
            Nodes::Reachable => MemoryNode::heal,
            Nodes::Refusing => MemoryNode::crash,
            Nodes::Silent => MemoryNode::hang,
        });
    }

    async fn work(&self, redlock: &Redlock, guard: &impl Guard) -> Result<(), Error> {
        self.begin(&self.cluster.node(0).keys());
        if self.ending == Ending::ClientCloses {
            redlock.close(Duration::ZERO).await;
        }
        if self.ending != Ending::StaysValid {
            guard.lost().await;
        }
        if self.ending == Ending::Expires {
            // Time for the keys to expire on the nodes too.
            sleep(TTL).await;
        }

        self.set_nodes();
        // Time to notice that, or to reconnect.
        sleep(2 * SECOND).await;
        Ok(())
    }

    fn blocking_work<G: Guard>(
        &self,
        redlock: &redquorum::blocking::Redlock,
        guard: &redquorum::blocking::LockGuard<G>,
    ) -> Result<(), Error> {
        self.begin(&self.cluster.node(0).keys());
        if self.ending == Ending::ClientCloses {
            redlock.close(Duration::ZERO);
        }
        if self.ending != Ending::StaysValid {
            assert!(guard.lost(Duration::from_secs(60)).is_some());
        }
        // A quorum would confirm the release of a key that is still there.
        if matches!(self.ending, Ending::Expires | Ending::ReachesMaxHold | Ending::ClientCloses) {
            self.cluster.nodes().iter().for_each(MemoryNode::wipe);
        }

        self.set_nodes();
        Ok(())
    }

    #[track_caller]
    fn check_release(&self, result: Result<(), ReleaseError>) {
        let expected = match (self.ending, self.nodes) {
            (Ending::StaysValid, Nodes::Reachable) => Told::Success,
            (Ending::StaysValid, _) => Told::Unconfirmed,
            _ => Told::Loss,
        };
        assert_eq!(Told::by_release(result), expected, "{:?}, {:?}", self.ending, self.nodes);
    }

    #[track_caller]
    fn check_work<T>(&self, result: Result<T, Error>) {
        let expected = if self.ending == Ending::StaysValid { Told::Success } else { Told::Loss };
        assert_eq!(Told::by_work(result), expected, "{:?}, {:?}", self.ending, self.nodes);
    }

    async fn client(&self) -> Redlock {
        self.cluster.builder().build().await.unwrap()
    }
}

async fn each_call_tells_how_the_lock_has_ended<G: Guard>(make: Make<G>) {
    for case in Case::all() {
        let redlock = case.client().await;
        let guard = make(&redlock).max_hold(case.max_hold()).await.unwrap();
        case.work(&redlock, &guard).await.unwrap();
        case.check_release(guard.release().await);
    }

    for case in Case::all() {
        let redlock = case.client().await;
        let request = make(&redlock).max_hold(case.max_hold());
        case.check_work(request.run(async |guard| case.work(&redlock, guard).await).await);
    }

    for case in Case::all() {
        let redlock = case.client().await;
        let request = make(&redlock).max_hold(case.max_hold());
        let moved = case.clone();
        let work = async move |guard: Arc<G>| moved.work(&redlock, &*guard).await;
        case.check_work(request.run_to_completion(work).await);
    }
}

for_each_primitive!(each_call_tells_how_the_lock_has_ended);

#[tokio::test(start_paused = true)]
async fn each_call_tells_how_a_plain_lock_has_ended() {
    each_call_tells_how_the_lock_has_ended(|redlock| redlock.lock("k")).await;
}

#[tokio::test(start_paused = true)]
async fn each_call_tells_how_a_jobs_lock_has_ended() {
    let job = |case: &Case, redlock: &Redlock| {
        redlock.lock("job").once_per("today", RETENTION).max_hold(case.max_hold())
    };

    for case in Case::all() {
        let redlock = case.client().await;
        let Ok(OnceStart::Due(guard)) = job(&case, &redlock).begin().await else { panic!() };
        case.work(&redlock, &guard).await.unwrap();
        case.check_release(guard.release().await);
    }

    // If the nodes are away, the success record outlasts the lock.
    for case in Case::all() {
        let redlock = case.client().await;
        let work = async |guard: &_| case.work(&redlock, guard).await;
        case.check_work(job(&case, &redlock).run(work).await);
    }
}

/// In real time, since the client's thread has a clock of its own.
#[test]
fn each_blocking_call_tells_how_the_lock_has_ended() {
    let client = |case: &Case| {
        let ttl = if case.ending == Ending::StaysValid { TTL } else { TTL / 2 };
        case.cluster.builder().ttl(ttl).build_blocking().unwrap()
    };
    let release = |case: Case| {
        let redlock = client(&case);
        let guard = redlock.lock("k").max_hold(case.max_hold()).acquire().unwrap();
        case.blocking_work(&redlock, &guard).unwrap();
        case.check_release(guard.release());
    };
    let run = |case: Case| {
        let redlock = client(&case);
        let request = redlock.lock("k").max_hold(case.max_hold());
        case.check_work(request.run(|guard| case.blocking_work(&redlock, guard)));
    };
    let job = |case: Case| {
        let redlock = client(&case);
        let request = redlock.lock("job").once_per("today", RETENTION).max_hold(case.max_hold());
        case.check_work(request.run(|guard| case.blocking_work(&redlock, guard)));
    };

    std::thread::scope(|scope| {
        for call in [&release as &(dyn Fn(Case) + Sync), &run, &job] {
            for case in Case::all() {
                scope.spawn(move || call(case));
            }
        }
    });
}

#[tokio::test(start_paused = true)]
async fn a_job_stays_a_success_if_its_lock_ends_while_reachable_nodes_record_it() {
    let (cluster, [redlock]) = start().await;
    let job = redlock.lock("job").once_per("today", RETENTION).max_hold(MAX_HOLD);

    let ran = job.run(async |guard| {
        sleep(guard.remaining() - 2 * RTT).await;
        cluster.nodes().iter().for_each(|node| node.delay(4 * RTT));
        Ok::<_, Error>(guard.lost())
    });

    let Ok(Once::Ran { output: lost, recorded: true, .. }) = ran.await else {
        panic!("no success")
    };
    assert_eq!(lost.await, Lost::MaxHoldReached);
}

#[tokio::test(start_paused = true)]
async fn a_jobs_guard_reports_no_loss_if_only_its_record_has_outlasted_the_lock() {
    // The nodes fail before or after the record, and the caller goes on for a while.
    for (is_recorded, work_before, expected) in [
        (false, Duration::ZERO, Told::Unconfirmed),
        (false, 2 * TTL, Told::Loss),
        (true, Duration::ZERO, Told::Loss),
    ] {
        let (cluster, [redlock]) = start().await;
        let job = redlock.lock("job").once_per("today", RETENTION);
        let Ok(OnceStart::Due(guard)) = job.begin().await else { panic!("not due") };

        if !is_recorded {
            cluster.nodes().iter().for_each(MemoryNode::crash);
        }
        sleep(work_before).await;
        assert_eq!(guard.mark_done().await, is_recorded);
        cluster.nodes().iter().for_each(MemoryNode::crash);
        guard.lost().await;

        let told = Told::by_release(guard.release().await);
        assert_eq!(told, expected, "{is_recorded}, {work_before:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_valid_guard_of_a_closed_client_is_left_to_its_ttl() {
    let (_cluster, [redlock]) = start().await;
    let guard = redlock.lock("k").without_keep_alive().await.unwrap();
    redlock.close(Duration::ZERO).await;

    assert!(matches!(guard.release().await, Err(ReleaseError::Closed { .. })));
}
