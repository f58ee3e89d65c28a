//! The client's clock, which both tells the time and sleeps.
//!
//! | Clock | Time | Sleeping |
//! | --- | --- | --- |
//! | System | `CLOCK_BOOTTIME` on Linux and `CLOCK_MONOTONIC` on other Unix systems, which include suspend on Linux and macOS; elsewhere `std::time::Instant` | Tokio's timer, rereading the clock every 250 ms (queued waiters every 5 s); the timer thread for the end of a lock and in other executors |
//! | Tokio | Tokio's clock, which tests can pause | Tokio's timer |
//! | Manual | Set by the test | Until the test advances it |
//!
//! Deadlines never use the wall clock, which administrators and NTP step (rule 1). It only proposes
//! fencing tokens, numbers the periods of a timer, and triggers probes.
//!
//! The monotonic clock itself stops in a paused virtual machine, or across a restore from a
//! snapshot. The nodes' clocks reveal that, and the client's is then
//! [put forward](Clock::put_forward).

mod alarm;
#[cfg(test)]
mod tests;
mod timer;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::task::AbortHandle;

use self::timer::Timer;
use crate::protocol::lock::Instant;
use crate::sync::RwLock;

/// The longest sleep before the clock is reread, since timers stop during suspend.
const RECHECK_INTERVAL: Duration = Duration::from_millis(250);

/// How long a caller waits for the client's runtime to poll its sockets. It may be stalled.
const MAX_WAIT_FOR_IO: Duration = Duration::from_millis(50);

/// One client's clock.
#[derive(Clone, Debug)]
pub(crate) enum Clock {
    /// The machine's monotonic clock.
    System(Arc<Steady>),
    /// Tokio's clock, counted from this moment.
    #[cfg_attr(
        not(feature = "testing"),
        allow(dead_code, reason = "chosen by the testing builder only")
    )]
    Tokio(tokio::time::Instant),
    /// A clock that a test moves by hand.
    #[cfg(feature = "testing")]
    Manual(ManualClock),
}

/// The machine's monotonic clock, plus the correction that a client and its clones share.
#[derive(Debug)]
pub(crate) struct Steady {
    runtime: RuntimeTimers,
    forward: Correction,
    /// The process that has the client's own thread. A client on the caller's runtime can go on in
    /// a forked child.
    home_process: Option<u32>,
}

/// What a wait knows about its process. A forked child needs a timer thread of its own, or its
/// waits would never end. But to find out whether this is one takes a system call.
#[derive(Clone, Copy)]
pub(crate) enum Process {
    MayHaveForked,
    /// The client's tasks have just delivered a reply here, and none of the caller's code has run
    /// since.
    HasClientTasks,
}

/// The client's runtime, and whether its timers still work. A thread in `Handle::block_on` counts
/// as inside the runtime even after shutdown, when Tokio's timers panic. A sentinel task detects
/// the shutdown, because a runtime drops its tasks before it stops its timers.
#[derive(Debug)]
struct RuntimeTimers {
    handle: Handle,
    /// Read-locked while a timer is polled, so the runtime does not stop its timers meanwhile.
    runs: Arc<RwLock<bool>>,
    sentinel: Option<AbortHandle>,
}

struct ShutdownSentinel(Arc<RwLock<bool>>);

impl RuntimeTimers {
    fn new(handle: Handle) -> Self {
        let runs = Arc::new(RwLock::new(true));
        let end = ShutdownSentinel(runs.clone());
        let task = crate::task::spawn(
            &handle,
            Box::pin(async move {
                let _end = end;
                std::future::pending::<()>().await;
            }),
        );
        Self { handle, runs, sentinel: Some(task.abort_handle()) }
    }

    /// Runs `poll` if the calling thread is inside the runtime and its timers still work.
    fn inside<T>(&self, poll: impl FnOnce() -> T) -> Option<T> {
        let is_inside = Handle::try_current().is_ok_and(|here| here.id() == self.handle.id());
        let runs = is_inside.then(|| self.runs.read())?;
        runs.then(poll)
    }
}

impl Drop for RuntimeTimers {
    fn drop(&mut self) {
        self.sentinel.iter().for_each(AbortHandle::abort);
    }
}

impl Drop for ShutdownSentinel {
    fn drop(&mut self) {
        *self.0.write() = false;
    }
}

#[derive(Debug, Default)]
struct Correction {
    nanos: AtomicU64,
    times: AtomicU64,
}

impl Steady {
    fn now(&self) -> Instant {
        system_now().after(self.forward())
    }

    fn forward(&self) -> Duration {
        Duration::from_nanos(self.forward.nanos.load(Ordering::Acquire))
    }
}

/// Test clocks start in November 2023, so that their fencing tokens have a realistic size.
const TEST_CLOCK_START: Instant = Instant::from_nanos(1_700_000_000_000_000_000);

impl Clock {
    /// The machine's clock, without a correction.
    pub(crate) fn system(runtime: Handle) -> Self {
        Self::steady(RuntimeTimers::new(runtime), None)
    }

    /// The same for a client's own runtime. Nobody is inside that one when it ends, so it needs no
    /// sentinel task, which would delay its end for as long as a future holds the clock.
    pub(crate) fn system_on_own_thread(handle: Handle) -> Self {
        let timers = RuntimeTimers { handle, runs: Arc::new(RwLock::new(true)), sentinel: None };
        Self::steady(timers, Some(std::process::id()))
    }

    fn steady(runtime: RuntimeTimers, home_process: Option<u32>) -> Self {
        Self::System(Arc::new(Steady { runtime, forward: Correction::default(), home_process }))
    }

    /// Corrects for a pause of the clock, which moves every existing deadline closer by `by`. Test
    /// clocks ignore it.
    pub(crate) fn put_forward(&self, by: Duration) {
        if let Self::System(steady) = self {
            let forward = &steady.forward;
            let nanos = u64::try_from(by.as_nanos()).unwrap_or(u64::MAX);
            let sum = |before: u64| Some(before.saturating_add(nanos));
            let _ = forward.nanos.try_update(Ordering::AcqRel, Ordering::Acquire, sum);
            // Count after adding, so that a thread which sees the new count also sees the
            // correction.
            forward.times.fetch_add(1, Ordering::AcqRel);
            Timer::current().inspect(|timer| timer.wake_all());
        }
    }

    /// By how much the clock has been put forward in all.
    pub(crate) fn correction(&self) -> Duration {
        match self {
            Self::System(steady) => steady.forward(),
            _ => Duration::ZERO,
        }
    }

    /// Converts a time to the machine's uncorrected clock, which all processes share.
    pub(crate) fn to_machine(&self, moment: Instant) -> Instant {
        moment.before(self.correction())
    }

    /// The inverse of [`Clock::to_machine`].
    pub(crate) fn of_machine(&self, moment: Instant) -> Instant {
        moment.after(self.correction())
    }

    /// How often the clock has been put forward.
    pub(crate) fn times_put_forward(&self) -> u64 {
        match self {
            Self::System(steady) => steady.forward.times.load(Ordering::Acquire),
            _ => 0,
        }
    }

    pub(crate) fn now(&self) -> Instant {
        match self {
            Self::System(steady) => steady.now(),
            // Tokio's clock may be read outside a runtime.
            Self::Tokio(origin) => TEST_CLOCK_START.after(origin.elapsed()),
            #[cfg(feature = "testing")]
            Self::Manual(manual) => manual.now(),
        }
    }

    /// Like [`Clock::sleep_until`], but rereads the clock only every 5 s. For the many waiters that
    /// need not notice a suspend promptly.
    pub(crate) fn doze_until(&self, deadline: Instant) -> impl Future<Output = ()> {
        self.wait_until(deadline, Duration::from_secs(5))
    }

    /// Waits until `deadline`. It may be late by a few milliseconds, never early. Dropping the
    /// future ends the wait.
    pub(crate) fn sleep_until(&self, deadline: Instant) -> impl Future<Output = ()> {
        self.wait_until(deadline, RECHECK_INTERVAL)
    }

    /// Like [`Clock::sleep_until`], but on time, also after a suspend or a correction of the clock.
    pub(crate) async fn wake_at(&self, deadline: Instant, process: Process) {
        let Some(timer) = self.timer_thread(process) else {
            // Boxed, because all work under a lock carries this future.
            return Box::pin(self.sleep_until(deadline)).await;
        };
        loop {
            let at = self.to_machine(deadline);
            // A correction wakes every sleep, and this is polled after the sleep has registered.
            let corrected =
                || if self.to_machine(deadline) == at { Poll::Pending } else { Poll::Ready(()) };
            tokio::select! {
                biased;
                () = timer.sleep_until(at) => return,
                () = std::future::poll_fn(|_| corrected()) => {}
            }
        }
    }

    fn timer_thread(&self, process: Process) -> Option<&'static Timer> {
        let Self::System(steady) = self else { return None };
        match (process, steady.home_process) {
            (Process::HasClientTasks, Some(home)) => Timer::of(home),
            _ => Timer::current(),
        }
    }

    async fn wait_until(&self, deadline: Instant, recheck_interval: Duration) {
        loop {
            let now = self.now();
            let left = deadline.since(now);
            if left.is_zero() {
                return;
            }
            match self {
                Self::System(steady) => {
                    sleep_on(&steady.runtime, self.to_machine(now), left.min(recheck_interval))
                        .await
                }
                Self::Tokio(_) => tokio::time::sleep(left).await,
                #[cfg(feature = "testing")]
                Self::Manual(manual) => manual.reached(deadline).await,
            }
        }
    }
}

impl Clock {
    /// The wall clock, in microseconds since 1970. It may be wrong or step, so use it only for
    /// fencing tokens and periods. Test clocks return their own time, as the in-memory nodes do.
    pub(crate) fn wall_micros(&self) -> u64 {
        match self {
            Self::System(_) => {
                let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
                since.map_or(0, |since| u64::try_from(since.as_micros()).unwrap_or(u64::MAX))
            }
            _ => self.now().as_nanos() / 1_000,
        }
    }

    /// Gives the node tasks time to read and write their sockets. A plain yield would not do: they
    /// may run on other threads.
    pub(crate) async fn yield_to_io(&self) {
        let Self::System(steady) = self else { return };
        // In the client's runtime, a timer fires only after the sockets have been polled. Other
        // timers prove nothing.
        let turn = crate::task::spawn(
            &steady.runtime.handle,
            Box::pin(async {
                tokio::time::sleep(Duration::from_millis(1)).await;
                tokio::task::yield_now().await;
            }),
        );
        tokio::select! {
            biased;
            _ = turn => {}
            () = sleep_on(&steady.runtime, system_now(), MAX_WAIT_FOR_IO) => {}
        }
    }

    /// Sleeps between polls. Unlike [`Clock::sleep_until`], it uses real time on a manual clock.
    pub(crate) async fn pause(&self, duration: Duration) {
        match self {
            Self::System(steady) => sleep_on(&steady.runtime, system_now(), duration).await,
            _ => tokio::time::sleep(duration).await,
        }
    }
}

impl Clock {
    /// Identifies this clock's machine and boot; `None` if the platform cannot. Clocks with the
    /// same identity show the same time.
    pub(crate) fn identity(&self) -> Option<String> {
        match self {
            Self::System(_) => system_identity(),
            Self::Tokio(origin) => Some(format!("tokio {origin:?}")),
            #[cfg(feature = "testing")]
            Self::Manual(manual) => {
                Some(format!("manual {:p}", std::sync::Arc::as_ptr(&manual.now)))
            }
        }
    }
}

/// The boot ID and the time namespace, since a container may have shifted clocks.
#[cfg(target_os = "linux")]
fn system_identity() -> Option<String> {
    let start = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
    // Kernels without such namespaces have one clock for all.
    let namespace = std::fs::read_link("/proc/self/ns/time").unwrap_or_default();
    Some(format!("{} {}", start.trim(), namespace.display()))
}

#[cfg(not(target_os = "linux"))]
fn system_identity() -> Option<String> {
    None
}

/// A sleep for a future that any executor may poll. In the client's own runtime it uses tokio's
/// timer, which costs less. `now` is on the machine's clock.
async fn sleep_on(runtime: &RuntimeTimers, now: Instant, duration: Duration) {
    let mut sleep = std::pin::pin!(None);
    let mut poll_sleep = |cx: &mut Context<'_>| {
        if sleep.is_none() {
            sleep.set(Some(tokio::time::sleep(duration)));
        }
        sleep.as_mut().as_pin_mut().map_or(Poll::Pending, |sleep| sleep.poll(cx).map(|()| true))
    };
    // If the future moves to another executor or outlives the runtime, continue on the timer
    // thread.
    if std::future::poll_fn(move |cx| {
        runtime.inside(|| poll_sleep(cx)).unwrap_or(Poll::Ready(false))
    })
    .await
    {
        return;
    }
    sleep.set(None);
    let end = now.after(duration);
    match Timer::current() {
        Some(timer) => timer.sleep_until(end).await,
        None => Box::pin(in_runtime(&runtime.handle, end.since(system_now()))).await,
    }
}

/// The fallback if the timer thread cannot be started.
fn in_runtime(runtime: &Handle, duration: Duration) -> tokio::time::Sleep {
    let _inside = runtime.enter();
    tokio::time::sleep(duration)
}

#[cfg(any(target_os = "linux", target_os = "android"))]
fn system_now() -> Instant {
    unix_now(rustix::time::ClockId::Boottime)
}

#[cfg(all(unix, not(any(target_os = "linux", target_os = "android"))))]
fn system_now() -> Instant {
    unix_now(rustix::time::ClockId::Monotonic)
}

#[cfg(unix)]
fn unix_now(clock: rustix::time::ClockId) -> Instant {
    let time = rustix::time::clock_gettime(clock);
    let nanos =
        (time.tv_sec as u64).saturating_mul(1_000_000_000).saturating_add(time.tv_nsec as u64);
    Instant::from_nanos(nanos)
}

#[cfg(not(unix))]
fn system_now() -> Instant {
    use std::sync::LazyLock;
    static ORIGIN: LazyLock<std::time::Instant> = LazyLock::new(std::time::Instant::now);
    Instant::from_nanos(1_000_000_000).after(ORIGIN.elapsed())
}

/// A clock that moves only when a test advances it, for simulating suspend and testing exact
/// deadlines.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use std::time::Duration;
///
/// use redquorum::testing::{ManualClock, MemoryCluster};
///
/// let clock = ManualClock::new();
/// let redlock = MemoryCluster::with_clock(3, clock.clone()).builder().build().await?;
/// let guard = redlock.lock("order:1").ttl(Duration::from_secs(5)).await?;
/// let before = guard.remaining();
///
/// clock.advance(Duration::from_secs(1));
///
/// assert_eq!(before - guard.remaining(), Duration::from_secs(1));
/// # Ok(())
/// # }
/// ```
#[cfg(feature = "testing")]
#[derive(Clone, Debug)]
pub struct ManualClock {
    now: std::sync::Arc<tokio::sync::watch::Sender<Instant>>,
}

#[cfg(feature = "testing")]
impl ManualClock {
    /// Creates a clock that shows a fixed time in 2023.
    pub fn new() -> Self {
        Self { now: std::sync::Arc::new(tokio::sync::watch::Sender::new(TEST_CLOCK_START)) }
    }

    /// Advances the clock in one step, as a machine sees it on waking from suspend. All timers up
    /// to the new time fire.
    pub fn advance(&self, by: Duration) {
        self.now.send_modify(|now| *now = now.after(by));
    }

    fn now(&self) -> Instant {
        *self.now.borrow()
    }

    async fn reached(&self, deadline: Instant) {
        // The sender lives in `self`, so waiting cannot fail.
        let _ = self.now.subscribe().wait_for(|now| *now >= deadline).await;
    }
}

#[cfg(feature = "testing")]
impl Default for ManualClock {
    fn default() -> Self {
        Self::new()
    }
}
