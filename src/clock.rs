//! The time, and waiting for a moment: always both from the same clock.
//!
//! | clock | now | sleeping |
//! | --- | --- | --- |
//! | System | Linux: `CLOCK_BOOTTIME`, which counts time in suspend; other Unix: `CLOCK_MONOTONIC`, which does so on macOS; elsewhere: `std::time::Instant` | a timer thread of the process, which reads the clock again at least every 250 ms, or every 5 s for waiters in the queue |
//! | Tokio | tokio's clock | tokio's timer; for tests with a paused clock |
//! | Manual | set by the test | until the test moves it |
//!
//! Never the wall clock for a deadline: administrators and NTP step it (rule 1). It only suggests fencing tokens, and
//! when to look at the nodes.
//!
//! The machine's clock may stand still with the machine: in a paused virtual machine, or a process that is restored from
//! a snapshot. The nodes' clocks show that, and then this one is [put forward](Clock::put_forward).

mod timer;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};
use std::task::Poll;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::AbortHandle;

use crate::protocol::time::Instant;

/// How long a sleep on the system clock may rely on its timer alone, which stands still in suspend.
const RECHECK_INTERVAL: Duration = Duration::from_millis(250);

/// One client's clock.
#[derive(Clone, Debug)]
pub(crate) enum Clock {
    /// The machine's steady clock, with time in suspend if the platform counts it; and the client's runtime.
    System(Steady),
    /// Tokio's clock, counted from this moment.
    #[cfg_attr(not(feature = "testing"), allow(dead_code, reason = "chosen by the testing builder only"))]
    Tokio(tokio::time::Instant),
    /// A clock that a test moves by hand.
    #[cfg(feature = "testing")]
    Manual(ManualClock),
}

/// The machine's steady clock, and by how much it is put forward for a client and all its clones.
#[derive(Clone, Debug)]
pub(crate) struct Steady {
    runtime: Arc<Home>,
    forward: Arc<Forward>,
}

/// The client's runtime, and whether its timers can be used. A thread in `Handle::block_on` is inside the runtime even after
/// its end, and tokio's timers panic then. A task tells the end: a runtime drops its tasks before it stops its timers.
#[derive(Debug)]
struct Home {
    handle: Handle,
    /// Read-locked while a timer is polled, so the runtime does not stop its timers meanwhile.
    runs: Arc<RwLock<bool>>,
    task: AbortHandle,
}

struct TellEnd(Arc<RwLock<bool>>);

impl Home {
    fn new(handle: Handle) -> Self {
        let runs = Arc::new(RwLock::new(true));
        let end = TellEnd(runs.clone());
        let task = handle.spawn(async move {
            let _end = end;
            std::future::pending::<()>().await;
        });
        Self { handle, runs, task: task.abort_handle() }
    }

    /// Does this with tokio's timers, if the calling thread is inside the runtime and that still runs.
    fn inside<T>(&self, poll: impl FnOnce() -> T) -> Option<T> {
        let is_inside = Handle::try_current().is_ok_and(|here| here.id() == self.handle.id());
        let runs = is_inside.then(|| self.runs.read().unwrap_or_else(PoisonError::into_inner))?;
        runs.then(poll)
    }
}

impl Drop for Home {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Drop for TellEnd {
    fn drop(&mut self) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = false;
    }
}

#[derive(Debug)]
struct Forward {
    nanos: AtomicU64,
    times: AtomicU64,
    changed: watch::Sender<()>,
}

impl Steady {
    fn now(&self) -> Instant {
        system_now().after(self.forward())
    }

    fn forward(&self) -> Duration {
        Duration::from_nanos(self.forward.nanos.load(Ordering::Acquire))
    }
}

/// The clocks of tests begin in November 2023. Fencing tokens are microseconds since 1970, so they are as long as on real nodes.
const START: Instant = Instant::from_nanos(1_700_000_000_000_000_000);

impl Clock {
    /// The machine's clock, as it is.
    pub(crate) fn system(runtime: Handle) -> Self {
        let forward = Arc::new(Forward {
            nanos: AtomicU64::new(0),
            times: AtomicU64::new(0),
            changed: watch::Sender::new(()),
        });
        Self::System(Steady { runtime: Arc::new(Home::new(runtime)), forward })
    }

    /// The clock stood still for this time. From now on it shows that much more, so everything that began before ends that much
    /// earlier. The clocks of tests do not stand still.
    pub(crate) fn put_forward(&self, by: Duration) {
        if let Self::System(Steady { forward, .. }) = self {
            let nanos = u64::try_from(by.as_nanos()).unwrap_or(u64::MAX);
            let sum = |before: u64| Some(before.saturating_add(nanos));
            let _ = forward.nanos.fetch_update(Ordering::AcqRel, Ordering::Acquire, sum);
            // Afterwards: a thread that reads this number, and then the clock, reads a moment at least as far forward.
            forward.times.fetch_add(1, Ordering::AcqRel);
            forward.changed.send_replace(());
        }
    }

    /// This moment on the machine's own clock, which all processes share. It does not count corrections.
    pub(crate) fn to_machine(&self, moment: Instant) -> Instant {
        match self {
            Self::System(steady) => moment.before(steady.forward()),
            _ => moment,
        }
    }

    /// This moment of the machine's clock on the client's clock.
    pub(crate) fn of_machine(&self, moment: Instant) -> Instant {
        match self {
            Self::System(steady) => moment.after(steady.forward()),
            _ => moment,
        }
    }

    /// How often the clock has been put forward.
    pub(crate) fn times_put_forward(&self) -> u64 {
        match self {
            Self::System(steady) => steady.forward.times.load(Ordering::Acquire),
            _ => 0,
        }
    }

    /// Changes when the clock is put forward. `None` for a clock that never is.
    #[cfg(any(test, target_os = "linux", target_os = "android"))]
    pub(crate) fn corrections(&self) -> Option<watch::Receiver<()>> {
        match self {
            Self::System(steady) => Some(steady.forward.changed.subscribe()),
            _ => None,
        }
    }

    /// Now.
    pub(crate) fn now(&self) -> Instant {
        match self {
            Self::System(steady) => steady.now(),
            // Tokio's clock may be read outside a runtime.
            Self::Tokio(origin) => START.after(origin.elapsed()),
            #[cfg(feature = "testing")]
            Self::Manual(manual) => manual.now(),
        }
    }

    /// Like [`Clock::sleep_until`], for thousands of sleepers that need not notice a suspend at once. It reads the clock at
    /// least every 5 s.
    pub(crate) async fn doze_until(&self, deadline: Instant) {
        self.wait_until(deadline, Duration::from_secs(5)).await;
    }

    /// Waits until `deadline`. It may be late by a few milliseconds, never early. Dropping the future ends the wait.
    pub(crate) async fn sleep_until(&self, deadline: Instant) {
        self.wait_until(deadline, RECHECK_INTERVAL).await;
    }

    async fn wait_until(&self, deadline: Instant, recheck_interval: Duration) {
        loop {
            let left = deadline.since(self.now());
            if left.is_zero() {
                return;
            }
            match self {
                Self::System(steady) => sleep_on(&steady.runtime, left.min(recheck_interval)).await,
                Self::Tokio(_) => tokio::time::sleep(left).await,
                #[cfg(feature = "testing")]
                Self::Manual(manual) => manual.reached(deadline).await,
            }
        }
    }
}

impl Clock {
    /// The wall clock, in microseconds since 1970. Only for fencing tokens: it may be wrong, and it may step. The clocks of tests
    /// show their own time, as the nodes in memory do.
    pub(crate) fn wall_micros(&self) -> u64 {
        match self {
            Self::System(_) => {
                let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
                since.map_or(0, |since| u64::try_from(since.as_micros()).unwrap_or(u64::MAX))
            }
            _ => self.now().as_nanos() / 1_000,
        }
    }

    /// Gives the node tasks time to read and write their sockets. A plain yield would not do: they may run on other threads.
    pub(crate) async fn yield_to_io(&self) {
        if let Self::System(steady) = self {
            sleep_on(&steady.runtime, Duration::from_millis(1)).await;
            tokio::task::yield_now().await;
        }
    }

    /// A pause for looking again, which goes by in real time on every clock but a paused one of tokio's.
    pub(crate) async fn pause(&self, duration: Duration) {
        match self {
            Self::System(steady) => sleep_on(&steady.runtime, duration).await,
            _ => tokio::time::sleep(duration).await,
        }
    }
}

impl Clock {
    /// The identity of this clock: its machine, and which start of it. `None` if the platform does not tell. Two clocks with
    /// the same identity show the same time.
    pub(crate) fn identity(&self) -> Option<String> {
        match self {
            Self::System(_) => system_identity(),
            Self::Tokio(origin) => Some(format!("tokio {origin:?}")),
            #[cfg(feature = "testing")]
            Self::Manual(manual) => Some(format!("manual {:p}", std::sync::Arc::as_ptr(&manual.now))),
        }
    }
}

/// The start of the machine, and the namespace of its clocks: containers may shift them.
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

/// A sleep for a future that any executor may poll. In the client's own runtime it uses tokio's timer, which costs less.
async fn sleep_on(runtime: &Home, duration: Duration) {
    let mut left = duration;
    if let Some(sleep) = runtime.inside(|| tokio::time::sleep(duration)) {
        let began = std::time::Instant::now();
        let mut sleep = std::pin::pin!(sleep);
        // If it is now polled elsewhere, or after the runtime's end, it goes on with the other timer.
        let ended = std::future::poll_fn(|cx| match runtime.inside(|| sleep.as_mut().poll(cx)) {
            Some(polled) => polled.map(|()| true),
            None => Poll::Ready(false),
        });
        if ended.await {
            return;
        }
        left = duration.saturating_sub(began.elapsed());
    }
    match timer::sleep(left) {
        Some(sleep) => sleep.await,
        None => in_runtime(&runtime.handle, left).await,
    }
}

/// Tokio's sleep, if the process has no thread for a timer of its own.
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
    let nanos = (time.tv_sec as u64).saturating_mul(1_000_000_000).saturating_add(time.tv_nsec as u64);
    Instant::from_nanos(nanos)
}

#[cfg(not(unix))]
fn system_now() -> Instant {
    use std::sync::LazyLock;
    static ORIGIN: LazyLock<std::time::Instant> = LazyLock::new(std::time::Instant::now);
    Instant::from_nanos(1_000_000_000).after(ORIGIN.elapsed())
}

/// A clock that stands still until a test moves it: for suspend, steps and exact deadlines.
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
    /// A clock that shows a moment in 2023.
    pub fn new() -> Self {
        Self { now: std::sync::Arc::new(tokio::sync::watch::Sender::new(START)) }
    }

    /// Moves the clock forward, as time does, and as a machine that wakes from suspend sees it. Everything that waits
    /// for a moment up to then goes on.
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

#[cfg(test)]
mod tests {
    use super::*;

    /// A clock that stood still is put forward for all its clones, and goes on in step with the machine's.
    #[tokio::test]
    async fn put_forward_is_for_all_clones() {
        let clock = Clock::system(Handle::current());
        let clone = clock.clone();
        let (before, hour) = (clone.now(), Duration::from_secs(3_600));
        let mut corrections = clone.corrections().expect("a clock of the machine's");

        clock.put_forward(hour);

        let after = clone.now();
        assert!(after >= before.after(hour) && after < before.after(2 * hour));
        assert!(corrections.has_changed().expect("the clock lives"));
        corrections.borrow_and_update();
        assert_eq!(clone.to_machine(clone.of_machine(before)), before);
        assert_eq!(clone.of_machine(before), before.after(hour));
        clock.put_forward(Duration::MAX);
        assert_eq!(clone.now(), Instant::FAR_FUTURE, "nothing wraps");
    }
}
