//! A leader and a timer on two instances, while their group fails over.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use clients::ms;
use harness::{Group, eventually};
use redquorum::{Leadership, OnceGuard, Redlock};
use tokio::time::sleep;

use super::{TIMEOUT, builder, client, until_primary_is};

/// The term of each step, or the period of each run, of all instances.
#[derive(Clone, Default)]
struct Journal {
    numbers: Arc<Mutex<Vec<u64>>>,
}

impl Journal {
    async fn record(&self, number: u64) -> anyhow::Result<()> {
        sleep(ms(50)).await;
        self.numbers.lock().expect("no panic").push(number);
        Ok(())
    }

    fn numbers(&self) -> Vec<u64> {
        self.numbers.lock().expect("no panic").clone()
    }

    async fn until_more(&self, count: usize) {
        let wanted = self.numbers().len() + count;
        eventually(TIMEOUT, "the work goes on", || self.numbers().len() >= wanted).await;
    }
}

async fn crash_the_primary(group: &Group, instances: &[Redlock]) {
    group[0].kill9();
    eventually(TIMEOUT, "Sentinel names the successor", || group.primary() != 0).await;
    for redlock in instances {
        until_primary_is(redlock, &group[group.primary()]).await;
    }
}

/// A leader that resigned would leave nobody to lead during the restart delay.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leaders_term_survives_a_failover() {
    const TTL: Duration = Duration::from_secs(30);
    /// So long that a slow failover leaves too little time for a step.
    const STEP_LIMIT: Duration = Duration::from_millis(19_900);

    let group = Group::with_defaults(3, 1);
    let connect = async || builder(group.url()).ttl(TTL).restart_delay(TTL).build().await;
    let instances = [connect().await.expect("connected"), connect().await.expect("connected")];
    let journal = Journal::default();
    let loops = instances.each_ref().map(|redlock| {
        let journal = journal.clone();
        let step = async move |leadership: Arc<Leadership>| journal.record(leadership.term()).await;
        tokio::spawn(redlock.election("leader").campaign("host").lead(STEP_LIMIT, step))
    });
    journal.until_more(1).await;

    crash_the_primary(&group, &instances).await;
    sleep(TTL).await;
    journal.until_more(10).await;

    let mut terms = journal.numbers();
    terms.dedup();
    assert_eq!(terms.len(), 1, "{terms:?}");
    for (redlock, leader) in instances.iter().zip(loops) {
        redlock.close(TIMEOUT).await;
        leader.await.expect("no panic").expect("a valid campaign");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_timer_goes_on_after_a_failover_and_repeats_no_recorded_period() {
    let group = Group::start(3, 1);
    let instances = [client(group.url()).await, client(group.url()).await];
    let journal = Journal::default();
    let loops = instances.each_ref().map(|redlock| {
        let journal = journal.clone();
        let work = async move |guard: Arc<OnceGuard>| journal.record(guard.period().parse()?).await;
        tokio::spawn(redlock.lock("job").every(Duration::from_secs(3), work))
    });
    journal.until_more(2).await;

    crash_the_primary(&group, &instances).await;
    journal.until_more(3).await;

    // The crash may have come between one run and its record.
    let periods = journal.numbers();
    let repeats = periods.array_windows().filter(|[period, next]| period == next).count();
    assert!(periods.is_sorted() && repeats <= 1, "{periods:?}");
    for (redlock, timer) in instances.iter().zip(loops) {
        redlock.close(TIMEOUT).await;
        timer.await.expect("no panic").expect("the group keeps records");
    }
}
