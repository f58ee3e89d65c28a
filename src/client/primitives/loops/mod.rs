//! The loops that run until their client closes. This file has what they share: how they survive a
//! failure, and which errors end them.

mod every;
mod lead;

use std::fmt::Display;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;

use crate::client::error::{AcquireError, Error};
use crate::client::{LockRequest, Redlock};
use crate::protocol::lock::message::Key;
use crate::protocol::primitives::loops::WarningPace;

/// Why a term or a run has ended badly.
#[derive(Debug, thiserror::Error)]
enum Failure {
    /// An error of the loop's own lock.
    #[error("{0:#}")]
    Lock(#[from] Error),
    /// The work's error, as text. So an error of an inner lock never ends the loop.
    #[error("{0}")]
    Work(String),
    #[error("it panicked")]
    Panic,
}

/// Runs the work, and catches its error or its panic.
async fn attempt<G, E: Display, F: Future<Output = Result<(), E>>>(
    work: impl FnOnce(Arc<G>) -> F,
    guard: Arc<G>,
) -> Result<(), Failure> {
    let work = async { work(guard).await.map_err(|error| Failure::Work(format!("{error:#}"))) };
    AssertUnwindSafe(work).catch_unwind().await.unwrap_or(Err(Failure::Panic))
}

/// One call of a loop.
struct Loop {
    redlock: Redlock,
    key: Key,
    /// The call's name, for the log.
    call: &'static str,
    warnings: WarningPace,
}

impl Loop {
    fn of<G>(request: &LockRequest<G>, call: &'static str) -> Self {
        let redlock = request.redlock.clone();
        let key = request.target.key_for_log(&redlock.epochs);
        Self { redlock, key, call, warnings: WarningPace::default() }
    }

    /// Logs the error that ends the loop, since nobody may read the result of a spawned task.
    fn fatal(&self, error: impl Into<Error>) -> Error {
        let Self { key, call, .. } = self;
        let error = error.into();
        tracing::error!(%key, error = format!("{error:#}"), "`{call}` cannot run, and has ended");
        error
    }

    /// Logs an error of the loop's own lock, and returns it if no retry can cure it.
    fn survive(&mut self, error: Error) -> Result<(), Error> {
        match error {
            // The client logs each loss itself.
            Error::Lost { .. } | Error::Acquire(AcquireError::Closed) => {}
            Error::Acquire(AcquireError::Invalid(_) | AcquireError::RuntimeEnded)
            | Error::NoRuntime
            | Error::Interrupted { .. } => return Err(self.fatal(error)),
            error if self.should_warn() => tracing::warn!(
                key = %self.key, error = format!("{error:#}"),
                "`{}` has not got its lock, and goes on asking. Logged at most once a minute",
                self.call
            ),
            _ => {}
        }
        Ok(())
    }

    fn should_warn(&mut self) -> bool {
        self.warnings.should_warn(self.redlock.epochs.clock().now())
    }

    /// Sleeps, unless the client closes first.
    async fn pause(&self, duration: Duration) {
        let epochs = &self.redlock.epochs;
        let clock = epochs.clock();
        tokio::select! {
            biased;
            () = epochs.closing() => {}
            () = clock.doze_until(clock.now().after(duration)) => {}
        }
    }
}
