//! Open-loop load: requests start on a fixed schedule, whether or not earlier ones have finished.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use redquorum::Redlock;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

use super::sample::{Ending, Sample, is_complete, votes};
use super::series::Series;
use crate::config::duration::Wait;

/// How long after the end of the schedule a late request may still start.
const CATCH_UP: Duration = Duration::from_secs(1);

/// How long each lock is held at most to measure the replies that arrive after its quorum.
const STRAGGLER_TIMEOUT: Duration = Duration::from_millis(500);

/// The interval at which waits check for an interruption.
const TICK: Duration = Duration::from_millis(50);

/// A constant request rate and how long to sustain it.
#[derive(Clone, Copy, Debug)]
pub struct Schedule {
    /// Requests per second.
    pub rate: u32,
    pub duration: Duration,
    pub max_in_flight: u32,
    /// How long a request may retry, from its scheduled start.
    pub wait: Wait,
}

impl Schedule {
    /// The number of requests that are due before the end.
    pub fn requests(&self) -> u64 {
        u64::try_from((self.duration.as_nanos() * u128::from(self.rate)).div_ceil(1_000_000_000))
            .unwrap_or(u64::MAX)
    }

    fn due(&self, request: u64) -> Duration {
        Duration::from_secs(request) / self.rate
    }
}

/// The raw results of one schedule.
pub struct Run {
    pub schedule: Schedule,
    /// In the order of the schedule.
    pub samples: Vec<Sample>,
    /// How late each request started, excluding time spent waiting for the in-flight limit.
    pub lag: Series,
    /// The number of requests delayed by the in-flight limit.
    pub held_back: u64,
    pub failed_releases: u64,
    /// The time at which a signal interrupted the run.
    pub interrupted: Option<Duration>,
}

/// The state shared by the thread that starts requests and the request tasks.
struct Shared {
    redlock: Redlock,
    key: String,
    schedule: Schedule,
    began: Instant,
    in_flight: Arc<Semaphore>,
    stop: watch::Sender<bool>,
    samples: Mutex<Vec<Sample>>,
    failed_releases: AtomicU64,
}

/// Runs a schedule to its end, or until `must_end` is set. Each request uses its own key, prefixed
/// with `key`. `progress` is called with the elapsed time.
pub async fn run(
    redlock: &Redlock,
    key: String,
    schedule: Schedule,
    must_end: &AtomicBool,
    mut progress: impl FnMut(Duration),
) -> std::io::Result<Run> {
    let shared = Arc::new(Shared {
        redlock: redlock.clone(),
        key,
        schedule,
        began: Instant::now(),
        in_flight: Arc::new(Semaphore::new(schedule.max_in_flight as usize)),
        stop: watch::Sender::new(false),
        samples: Mutex::default(),
        failed_releases: AtomicU64::new(0),
    });

    let pacer = shared.clone();
    let runtime = Handle::current();
    let finished = async {
        // Pace on a blocking thread, because the runtime's timers would add up to a millisecond to
        // every latency.
        let paced = tokio::task::spawn_blocking(move || pacer.pace(&runtime)).await;
        // Acquiring all slots would make them look used, and the last requests would stop waiting
        // for slow nodes.
        while shared.in_flight.available_permits() < schedule.max_in_flight as usize {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        paced
    };
    tokio::pin!(finished);

    let mut interrupted = None;
    let (lag, held_back) = loop {
        if let Ok(paced) = tokio::time::timeout(TICK, &mut finished).await {
            break paced?;
        }
        progress(shared.began.elapsed());
        if must_end.load(Ordering::Relaxed) && !shared.stop.send_replace(true) {
            interrupted = Some(shared.began.elapsed());
        }
    };

    let mut samples =
        std::mem::take(&mut *shared.samples.lock().unwrap_or_else(PoisonError::into_inner));
    samples.sort_unstable_by_key(|sample| sample.scheduled);
    let failed_releases = shared.failed_releases.load(Ordering::Relaxed);
    Ok(Run { schedule, samples, lag, held_back, failed_releases, interrupted })
}

impl Shared {
    /// Starts each request when it is due. Returns the start lags, and the number of requests
    /// delayed by the in-flight limit.
    fn pace(self: &Arc<Self>, runtime: &Handle) -> (Series, u64) {
        let mut lag = Series::new("start lag");
        let mut held_back = 0;
        // The time at which the in-flight limit last let a blocked request start. A request that
        // was due before then is late because of that limit, not because the client is slow.
        let mut unblocked = Duration::ZERO;

        for number in 0..self.schedule.requests() {
            let due = self.schedule.due(number);
            while let Some(left) =
                due.checked_sub(self.began.elapsed()).filter(|_| !self.is_stopped())
            {
                std::thread::sleep(left.min(TICK));
            }

            let mut permit = None;
            while permit.is_none()
                && !self.is_stopped()
                && self.began.elapsed() < self.schedule.duration + CATCH_UP
            {
                permit = self.in_flight.clone().try_acquire_owned().ok().or_else(|| {
                    let waited = runtime.block_on(async {
                        tokio::time::timeout(TICK, self.in_flight.clone().acquire_owned()).await
                    });
                    unblocked = self.began.elapsed();
                    waited.ok()?.ok()
                });
            }

            let now = self.began.elapsed();
            if self.is_stopped() {
                // After an interruption, also record the requests that were due but had not
                // started, so that their waiting time is reported.
                let rest =
                    (number..self.schedule.requests()).map(|number| self.schedule.due(number));
                for scheduled in rest.take_while(|due| *due < now) {
                    self.record(Sample { scheduled, ..Sample::new(now, now, Ending::Interrupted) });
                }
                break;
            }

            held_back += u64::from(due < unblocked);
            lag.add(due, now.saturating_sub(due.max(unblocked)));
            match permit {
                Some(permit) => drop(runtime.spawn(self.clone().request(number, permit))),
                None => self
                    .record(Sample { scheduled: due, ..Sample::new(now, now, Ending::NotStarted) }),
            }
        }

        (lag, held_back)
    }

    /// One acquire and its release.
    async fn request(self: Arc<Self>, number: u64, _permit: OwnedSemaphorePermit) {
        let scheduled = self.schedule.due(number);
        let started = self.began.elapsed();
        let request = self.redlock.lock(format!("{}:{number}", self.key));
        let mut stop = self.stop.subscribe();
        let acquired = tokio::select! {
            biased;
            acquired = self.schedule.wait.of(request, self.began + scheduled) => acquired.map_err(|error| Ending::of(&error)),
            () = async { drop(stop.wait_for(|stop| *stop).await) } => Err(Ending::Interrupted),
        };

        let outcome = acquired.as_ref().map_or_else(|kind| *kind, |_| Ending::Granted);
        let mut sample =
            Sample { scheduled, ..Sample::new(started, self.began.elapsed(), outcome) };

        if let Ok(guard) = acquired {
            // Stop waiting for slow nodes once half of the in-flight slots are in use, so that new
            // requests are not delayed.
            let may_wait = || {
                self.in_flight.available_permits() >= self.schedule.max_in_flight as usize / 2
                    && !self.is_stopped()
            };
            let mut pause = Duration::from_millis(1);
            let mut waited = Duration::ZERO;
            while !is_complete(&guard.report()) && waited < STRAGGLER_TIMEOUT && may_wait() {
                tokio::time::sleep(pause).await;
                (waited, pause) = (waited + pause, TICK.min(2 * pause));
            }

            let report = guard.report();
            if is_complete(&report) || waited >= STRAGGLER_TIMEOUT {
                sample.votes = votes(&report);
            }
            self.failed_releases
                .fetch_add(u64::from(guard.release().await.is_err()), Ordering::Relaxed);
        }

        self.record(sample);
    }

    fn is_stopped(&self) -> bool {
        *self.stop.borrow()
    }

    fn record(&self, sample: Sample) {
        self.samples.lock().unwrap_or_else(PoisonError::into_inner).push(sample);
    }
}
