//! Closed-loop measurements: a single client, with or without a slow node, and several contending
//! clients.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use indicatif::ProgressBar;
use redquorum::{LockGuard, Redlock};

use super::monitor::{Cause, Monitor};
use super::sample::{Ending, Sample, is_complete, votes};
use super::series::Series;

/// After a lock is acquired, how long to wait for the slower nodes' replies so that they are
/// measured too. Any injected delay is added to this.
const STRAGGLER_TIMEOUT: Duration = Duration::from_millis(500);

/// The most locks that are kept held at once while waiting for the slower nodes' replies.
const MAX_OPEN_LOCKS: usize = 64;

/// How long a contender holds the lock.
pub const HOLD: Duration = Duration::from_millis(1);

/// The results of one client that acquires and releases without contention.
pub struct Uncontended {
    pub nodes: Vec<Series>,
    pub quorum: Series,
    pub release: Series,
    pub samples: Vec<Sample>,
    pub failed: u64,
    pub last_error: Option<String>,
    pub took: Duration,
}

/// The results of several clients that contend for one lock.
pub struct Contended {
    /// The time from calling `acquire` to holding the lock.
    pub wait: Series,
    /// Hand-over latency: from one holder's call to `release` until the next holds the lock.
    pub gaps: Series,
    /// The number of acquisitions by each contender.
    pub shares: Vec<u64>,
    /// The most requests that began after one request, but were granted before it.
    pub max_overtakes: usize,
    pub took: Duration,
    pub failed: u64,
}

impl Contended {
    /// The results of a part that has not begun.
    pub fn empty() -> Self {
        Self {
            wait: Series::new("wait"),
            gaps: Series::new("hand-over"),
            shares: Vec::new(),
            max_overtakes: 0,
            took: Duration::ZERO,
            failed: 0,
        }
    }

    /// Whether each contender could have had a turn. Fewer locks would always look unfair.
    pub fn has_enough_grants(&self) -> bool {
        !self.shares.is_empty() && self.wait.len() >= self.shares.len()
    }

    /// Acquisitions per second.
    pub fn rate(&self) -> f64 {
        self.wait.len() as f64 / self.took.as_secs_f64().max(1e-9)
    }

    /// Jain's fairness index: 1 if all contenders acquired equally often, 1/n if only one did, and
    /// 0 if none did.
    pub fn fairness(&self) -> f64 {
        let sum: f64 = self.shares.iter().map(|share| *share as f64).sum();
        let squares: f64 = self.shares.iter().map(|share| (*share as f64).powi(2)).sum();
        if squares == 0.0 { 0.0 } else { sum * sum / (self.shares.len() as f64 * squares) }
    }
}

/// The parameters of a measurement.
#[derive(Clone, Copy)]
pub struct Pace {
    /// The number of locks to acquire.
    pub count: u32,
    /// The measurement ends early after this time.
    pub limit: Duration,
    /// The delay injected into one node's replies.
    pub slowed_by: Duration,
}

/// A lock that stays held until all nodes have replied or `until` has passed.
struct OpenLock {
    guard: LockGuard,
    sample: Sample,
    until: Instant,
}

/// Measures sequential acquires by one client.
///
/// Replies that arrive after the quorum are measured too, which needs the guard to stay alive.
/// Waiting for them before each next acquire would take too long with a slow node, so several locks
/// with different keys are held at once.
pub async fn uncontended(
    redlock: &Redlock,
    key: &str,
    pace: Pace,
    bar: &ProgressBar,
    monitor: &Monitor,
) -> Uncontended {
    let names = redlock.nodes().into_iter().enumerate();
    let nodes = names
        .map(|(index, node)| Series::new(format!("n{} {}", index + 1, node.address)))
        .collect();
    let mut measured = Uncontended {
        nodes,
        quorum: Series::new("quorum"),
        release: Series::new("release"),
        samples: Vec::new(),
        failed: 0,
        last_error: None,
        took: Duration::ZERO,
    };

    let began = Instant::now();
    let mut open = VecDeque::with_capacity(MAX_OPEN_LOCKS + 1);
    for number in 0..pace.count {
        if began.elapsed() >= pace.limit || monitor.is_stopped() {
            break;
        }

        let key = format!("{key}:{number}");
        let at = began.elapsed();
        match monitor.until_stopped(redlock.try_acquire(&key)).await {
            None => measured.samples.push(Sample::new(at, began.elapsed(), Ending::Interrupted)),
            Some(Ok(guard)) => {
                let sample = Sample::new(at, began.elapsed(), Ending::Granted);
                monitor.record_grant();
                measured.quorum.add(at, sample.latency());
                open.push_back(OpenLock {
                    guard,
                    sample,
                    until: Instant::now() + STRAGGLER_TIMEOUT + pace.slowed_by,
                });
            }
            Some(Err(error)) => {
                measured.failed += 1;
                measured.samples.push(Sample::new(at, began.elapsed(), Ending::of(&error)));
                measured.last_error = Some(error.to_string());
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        }

        while open.len() > MAX_OPEN_LOCKS || open.front().is_some_and(OpenLock::has_all_replies) {
            let Some(first) = open.pop_front() else { break };
            measured.end(first, began, monitor).await;
        }
        bar.inc(1);
    }

    for left in open {
        measured.end(left, began, monitor).await;
    }
    measured.took = began.elapsed();
    measured.samples.sort_by_key(|sample| sample.started);
    measured
}

impl OpenLock {
    fn has_all_replies(&self) -> bool {
        is_complete(&self.guard.report())
    }
}

impl Uncontended {
    /// The number of attempted acquires.
    pub fn locks(&self) -> u64 {
        self.quorum.len() as u64 + self.failed
    }

    /// Waits for the remaining replies, records each node's latency, and releases the lock.
    async fn end(&mut self, open: OpenLock, began: Instant, monitor: &Monitor) {
        while !open.has_all_replies() && Instant::now() < open.until {
            if monitor.is_stopped() {
                // The slower nodes have not missed their time, so this round gives no node a
                // figure.
                return self.samples.push(open.sample);
            }
            tokio::time::sleep(Duration::from_micros(500)).await;
        }

        let sample = Sample { votes: votes(&open.guard.report()), ..open.sample };
        for (vote, series) in sample.votes.iter().zip(&mut self.nodes) {
            match vote {
                Some(took) => series.add(sample.started, *took),
                None => series.missing += 1,
            }
        }
        self.samples.push(sample);

        let requested = began.elapsed();
        if let Some(Ok(())) = monitor.until_stopped(open.guard.release()).await {
            self.release.add(requested, began.elapsed() - requested);
        }
    }
}

/// The timeline of one acquisition: when it was requested, when it was granted, and when its
/// release began.
#[derive(Clone, Copy)]
struct Hold {
    requested: Duration,
    held: Duration,
    released: Duration,
}

/// Measures contention between `clients`.
pub async fn contended(
    clients: &[Redlock],
    key: &str,
    pace: Pace,
    bar: &ProgressBar,
    monitor: &Arc<Monitor>,
) -> Contended {
    let began = Instant::now();
    let contenders = clients.len() as u32;
    // All draw from one total, which they can share evenly. With a quota for each, the shares would
    // be even in any order.
    let total = (pace.count / contenders).max(1) * contenders;
    let drawn = Arc::new(AtomicU32::new(0));

    let contending = clients.iter().map(|client| {
        let client = client.clone();
        let key = key.to_owned();
        let bar = bar.clone();
        let drawn = drawn.clone();
        let monitor = monitor.clone();
        tokio::spawn(async move {
            let mut holds = Vec::new();
            let mut failed = 0;
            while drawn.fetch_add(1, Ordering::Relaxed) < total && began.elapsed() < pace.limit {
                let requested = began.elapsed();
                let Some(acquired) = monitor.until_stopped(client.acquire(&key)).await else {
                    // A wait that an outage has ended has failed, unlike one that was interrupted.
                    failed += u64::from(matches!(monitor.cause(), Some(Cause::Failure(_))));
                    break;
                };

                match acquired {
                    Ok(guard) => {
                        let held = began.elapsed();
                        monitor.record_grant();
                        tokio::time::sleep(HOLD).await;
                        let released = began.elapsed();
                        monitor.until_stopped(guard.release()).await;
                        holds.push(Hold { requested, held, released });
                    }
                    Err(_) => failed += 1,
                }
                bar.inc(1);
            }
            (holds, failed)
        })
    });
    let ended = futures::future::join_all(contending.collect::<Vec<_>>()).await;
    let elapsed = began.elapsed();

    let ended: Vec<_> = ended.into_iter().flatten().collect();
    let mut all: Vec<_> = ended.iter().flat_map(|(holds, _)| holds.iter().copied()).collect();
    all.sort_by_key(|hold| hold.held);
    // The time for which an outage has lasted is no part of the rate.
    let took = match all.last() {
        Some(last) if monitor.is_stopped() => last.released,
        _ => elapsed,
    };

    let Contended { mut wait, mut gaps, .. } = Contended::empty();
    for hold in &all {
        wait.add(hold.held, hold.held - hold.requested);
    }
    for (before, next) in all.iter().zip(all.iter().skip(1)) {
        gaps.add(next.held, next.held.saturating_sub(before.released));
    }
    Contended {
        wait,
        gaps,
        shares: ended.iter().map(|(holds, _)| holds.len() as u64).collect(),
        max_overtakes: max_overtakes(&all),
        took,
        failed: ended.iter().map(|(_, failed)| failed).sum(),
    }
}

/// See [`Contended::max_overtakes`]. `holds` must be in the order of their grants.
fn max_overtakes(holds: &[Hold]) -> usize {
    let overtakes = holds.iter().enumerate().map(|(index, hold)| {
        let during_its_wait =
            holds[..index].iter().rev().take_while(|other| other.held > hold.requested);
        during_its_wait.filter(|other| other.requested > hold.requested).count()
    });
    overtakes.max().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_later_requests_that_are_granted_sooner_overtake() {
        let hold = |times: [u64; 2]| {
            let [requested, held] = times.map(Duration::from_millis);
            Hold { requested, held, released: held }
        };
        assert_eq!(max_overtakes(&[[0, 10], [1, 20], [2, 30], [11, 40]].map(hold)), 0);
        assert_eq!(max_overtakes(&[[0, 10], [11, 20], [21, 30], [1, 40]].map(hold)), 2);
    }
}
