//! Ends a closed-loop run early, after a signal or when the nodes grant no more locks.
//!
//! A failed or slow request proves no outage: it may wait for a contender, or for the node that the
//! benchmark has slowed. So the monitor asks for a free lock of its own.

use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use redquorum::{AcquireError, Redlock};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::exit::Failure;

const SIGNAL_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The nodes are checked only after this time without a grant, so that no check disturbs a
/// measurement.
const CHECK_AFTER: Duration = Duration::from_secs(1);

/// How long the nodes may refuse a free lock before the run ends.
const MAX_OUTAGE: Duration = Duration::from_secs(10);

/// Why a run has ended early.
#[derive(Clone)]
pub enum Cause {
    Signal,
    Failure(Failure),
}

pub struct Monitor {
    redlock: Redlock,
    key: String,
    has_new_grant: AtomicBool,
    cause: watch::Sender<Option<Cause>>,
}

impl Monitor {
    pub fn new(redlock: &Redlock, key: &str) -> Self {
        Self {
            redlock: redlock.clone(),
            key: key.to_owned(),
            has_new_grant: AtomicBool::new(false),
            cause: watch::Sender::new(None),
        }
    }

    /// Runs `work`, which must end soon once the monitor has stopped.
    pub async fn supervise<T>(&self, work: impl Future<Output = T>) -> T {
        static IS_SIGNALLED: AtomicBool = AtomicBool::new(false);
        #[cfg(unix)]
        crate::signals::startup::wind_down_on_termination(&IS_SIGNALLED);

        tokio::select! {
            biased;
            done = work => done,
            never = self.watch_signals(&IS_SIGNALLED) => match never {},
            never = self.watch_grants() => match never {},
        }
    }

    async fn watch_signals(&self, is_signalled: &AtomicBool) -> Infallible {
        while !is_signalled.load(Ordering::Relaxed) {
            sleep(SIGNAL_POLL_INTERVAL).await;
        }
        self.stop(Cause::Signal);
        std::future::pending().await
    }

    async fn watch_grants(&self) -> Infallible {
        loop {
            sleep(CHECK_AFTER).await;
            if !self.has_new_grant.swap(false, Ordering::Relaxed) {
                self.check_nodes().await;
            }
        }
    }

    pub fn record_grant(&self) {
        self.has_new_grant.store(true, Ordering::Relaxed);
    }

    /// Stops the run unless the nodes grant a free lock within [`MAX_OUTAGE`]. Nodes that are back
    /// by then also get the time for their restart delay.
    pub async fn check_nodes(&self) {
        let key = format!("{}:check-{:08x}", self.key, rand::random::<u32>());
        let check = async {
            match self.redlock.lock(&key).wait(MAX_OUTAGE).await {
                Err(error) if is_restart_delay(&error) => self.redlock.acquire(&key).await,
                result => result,
            }
        };

        if let Some(Err(error)) = self.until_stopped(check).await {
            self.stop(Cause::Failure(error.into()));
        }
    }

    /// Stops the run. The first cause is kept.
    pub fn stop(&self, cause: Cause) {
        self.cause.send_modify(|first| _ = first.get_or_insert(cause));
    }

    pub fn is_stopped(&self) -> bool {
        self.cause.borrow().is_some()
    }

    pub fn cause(&self) -> Option<Cause> {
        self.cause.borrow().clone()
    }

    /// Awaits `step`, or drops it when the run is stopped.
    pub async fn until_stopped<T>(&self, step: impl IntoFuture<Output = T>) -> Option<T> {
        let mut cause = self.cause.subscribe();
        tokio::select! {
            biased;
            () = async { drop(cause.wait_for(Option::is_some).await) } => None,
            done = step.into_future() => Some(done),
        }
    }
}

fn is_restart_delay(error: &AcquireError) -> bool {
    match error {
        AcquireError::TimedOut { last, .. } => is_restart_delay(last),
        _ => matches!(error, AcquireError::NodesTooYoung { .. }),
    }
}
