//! Scheduled jobs on a group: a start or success that has counted survives a failover.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use clients::ms;
use futures::future::join_all;
use harness::{Group, eventually};
use redquorum::{Once, Redlock};
use tokio::task::block_in_place;

use super::{TIMEOUT, builder, client, confirmed, until_primary_is};

/// A job, and how often its work has started.
#[derive(Clone)]
struct Job {
    name: String,
    attempts: Option<u32>,
    starts: Arc<AtomicU32>,
}

impl Job {
    fn new(name: impl ToString, attempts: Option<u32>) -> Self {
        Self { name: name.to_string(), attempts, starts: Arc::default() }
    }

    async fn run(self, redlock: Redlock) -> io::Result<Once<u32>> {
        let mut request = redlock.lock(&self.name).once_per("today", 10 * TIMEOUT);
        if self.attempts == Some(1) {
            // These groups have no append-only file, and no primary here restarts empty.
            request = request.allow_volatile_records();
        }
        let request =
            self.attempts.into_iter().fold(request, |request, limit| request.attempts(limit));
        request.run(async move |_| Ok(self.starts.fetch_add(1, Ordering::SeqCst))).await
    }

    async fn run_once(&self, redlock: &Redlock) {
        let first = self.clone().run(redlock.clone()).await;
        assert!(matches!(first, Ok(Once::Ran { recorded: true, .. })), "{}: {first:?}", self.name);
        assert_eq!(self.clone().run(redlock.clone()).await.expect("skipped"), Once::AlreadyDone);
    }

    fn starts(&self) -> u32 {
        self.starts.load(Ordering::SeqCst)
    }
}

async fn voting_client(url: String) -> Redlock {
    let redlock = client(url).await;
    redlock.acquire("first").await.expect("the group votes").release().await.expect("released");
    redlock
}

/// Starts a job every 40 ms, from before a `SENTINEL FAILOVER` until the old primary has lost its
/// replicas, and then requests each again. Returns how many there were, and how many never started.
async fn start_jobs_during_a_planned_failover(servers: usize) -> (usize, usize) {
    // Several of these share a runtime, whose other clients must not be starved.
    let group = block_in_place(|| Group::start(servers, 1));
    let url = format!("{}&confirm={}", group.url(), servers / 2);
    let redlock = voting_client(url.clone()).await;
    let jobs: Vec<_> =
        (0..50).map(|number| Job::new(number, (number % 4 != 0).then_some(1))).collect();
    let mut runs = Vec::new();
    for (number, job) in jobs.iter().enumerate() {
        if number == 5 {
            block_in_place(|| group.fail_over());
        }
        runs.push(tokio::spawn(job.clone().run(redlock.clone())));
        tokio::time::sleep(ms(40)).await;
    }
    eventually(TIMEOUT, "Sentinel names the successor", || group.primary() != 0).await;
    let firsts = join_all(runs).await;

    let other = client(url).await;
    until_primary_is(&other, &group[group.primary()]).await;
    join_all(jobs.iter().map(|job| job.clone().run(other.clone()))).await;
    for (job, first) in jobs.iter().zip(firsts) {
        let first = first.expect("no panic");
        let may_repeat =
            job.attempts.is_none() && !matches!(first, Ok(Once::Ran { recorded: true, .. }));
        assert!(job.starts() <= 1 || may_repeat, "job {} started twice, after {first:?}", job.name);
        assert!(
            job.starts() >= 1 || first.is_err(),
            "job {} was skipped in silence: {first:?}",
            job.name
        );
    }
    (jobs.len(), jobs.iter().filter(|job| job.starts() == 0).count())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_job_starts_twice_in_a_planned_failover() {
    join_all([3, 3, 5].map(|servers| tokio::spawn(start_jobs_during_a_planned_failover(servers))))
        .await
        .into_iter()
        .for_each(|run| _ = run.expect("no violation"));
}

/// `REDQUORUM_FAILOVER_RUNS` sets the number of failovers.
#[tokio::test(flavor = "multi_thread", worker_threads = 5)]
#[ignore = "takes minutes"]
async fn no_job_starts_twice_in_many_planned_failovers() {
    let count: usize = std::env::var("REDQUORUM_FAILOVER_RUNS")
        .map_or(harness::soak_size(20), |value| value.parse().expect("a number"));
    let mut runs = Vec::new();
    while runs.len() < count {
        let batch = (runs.len()..count)
            .take(4)
            .map(|_| tokio::spawn(start_jobs_during_a_planned_failover(3)));
        runs.extend(join_all(batch).await.into_iter().map(|run| run.expect("no violation")));
    }
    let jobs: usize = runs.iter().map(|(jobs, _)| jobs).sum();
    let unstarted: usize = runs.iter().map(|(_, unstarted)| unstarted).sum();
    println!(
        "{count} failovers, {jobs} jobs: none started twice, and {unstarted} failed without a start"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_job_moves_from_an_isolated_primary_to_the_new_one_without_using_an_attempt() {
    let group = Group::start(3, 1);
    let redlock = voting_client(group.url()).await;
    let job = Job::new("job", Some(1));

    group.isolate(0);
    job.run_once(&redlock).await;
    until_primary_is(&redlock, &group[group.primary()]).await;
    job.clone().run(client(group.url()).await).await.map(drop).expect("skipped");
    assert!(job.starts() == 1 && group.primary() != 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_jobs_success_reaches_the_new_primary_even_if_the_lock_ends() {
    let group = Group::start(3, 1);
    let redlock = voting_client(group.url()).await;
    let job = || redlock.lock("job").once_per("today", TIMEOUT);

    let ran = job().run(async |_| {
        group.isolate(0);
        io::Result::Ok(())
    });
    let ran = ran.await;
    assert!(matches!(ran, Ok(Once::Ran { recorded: true, .. })), "{ran:?}");
    assert!(group.primary() != 0 && job().success().await.expect("a quorum").is_some());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_job_runs_while_a_replica_is_hung_down_or_restarting() {
    let group = Group::start(3, 0);
    let redlock = voting_client(confirmed(group[0].url())).await;

    group[2].freeze();
    Job::new("hung", Some(1)).run_once(&redlock).await;
    group[2].thaw();

    group[2].command(&["REPLICAOF", "NO", "ONE"]);
    let reconnect = async {
        tokio::time::sleep(ms(700)).await;
        group[2].follow(&group[0]);
    };
    let job = Job::new("restarting", Some(1));
    tokio::join!(job.run_once(&redlock), reconnect);

    group[2].kill9();
    Job::new("down", Some(1)).run_once(&redlock).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_job_runs_in_a_group_of_two_with_a_short_ttl() {
    let group = Group::start(2, 0);
    let redlock = builder(confirmed(group[0].url()))
        .ttl(ms(2_000))
        .restart_delay(ms(2_000))
        .build()
        .await
        .expect("connected");
    Job::new("limited", Some(1)).run_once(&redlock).await;
    Job::new("unlimited", None).run_once(&redlock).await;
    assert!(group[1].keys().iter().filter(|key| key.ends_with(":done")).count() == 2);
}

/// No Sentinel ends this outage, so a second attempt would use up whatever wait it is given.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_deadline_covers_all_attempts_of_a_job() {
    let group = Group::start(3, 0);
    let redlock = voting_client(confirmed(group[0].url())).await;
    let wait = ms(12_000);
    let job = redlock.lock("job").once_per("today", TIMEOUT).attempts(2).wait(wait);
    let holder = redlock.lock("job").await.expect("free");
    // The primary grants the lock while it is still confirmed, but no replica gets it.
    let outage = async {
        tokio::time::sleep(wait * 3 / 4).await;
        group[1].kill9();
        group[2].kill9();
        drop(holder);
    };

    let ((started, took), ()) = tokio::join!(clients::timed(job.begin()), outage);

    // A second wait would begin at the outage.
    assert!(started.is_err() && took < wait * 3 / 4 + wait, "{started:?} after {took:?}");
}
