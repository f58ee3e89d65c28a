//! What all kinds of guards share. Each is one or more [`LockGuard`]s that end together.

use std::time::Duration;

use futures::future::join_all;

use super::guard::enclosing::HeldLocks;
use super::guard::{LockGuard, any_lost};
use crate::client::error::{ExtendError, ReleaseError};
use crate::clock::Process;
use crate::protocol::lock::message::Key;
use crate::runtime::epoch::watched::Lost;
use crate::runtime::lease::cause::CauseKind;

/// Any kind of held lock, for code that is generic over them. Only this crate implements it.
///
/// Each guard has these methods itself, except for `locks`, so other code need not import the
/// trait.
pub trait Guard: Sealed + std::fmt::Debug + Send + Sync + Sized + 'static {
    /// The lock of each key, sorted by key. There is at least one.
    fn locks(&self) -> &[LockGuard];

    /// The remaining validity: the smallest [`LockGuard::remaining`] of all keys.
    fn remaining(&self) -> Duration {
        self.locks().iter().map(LockGuard::remaining).min().unwrap_or_default()
    }

    /// Whether every key is still held. Sends nothing.
    fn is_valid(&self) -> bool {
        !self.remaining().is_zero()
    }

    /// Resolves as soon as any key is lost. See [`LockGuard::lost`].
    fn lost(&self) -> impl Future<Output = Lost> + Send + Sync + 'static + use<Self> {
        any_lost(self.locks(), Process::MayHaveForked)
    }

    /// Extends every key, as [`LockGuard::extend`] does.
    fn extend(&mut self, ttl: Duration) -> impl Future<Output = Result<(), ExtendError>> + Send;

    /// Releases every key, as [`LockGuard::release`] does.
    fn release(self) -> impl Future<Output = Result<(), ReleaseError>> + Send;
}

/// Keeps other crates from implementing [`Guard`].
pub trait Sealed {}

impl Sealed for LockGuard {}

impl Guard for LockGuard {
    fn locks(&self) -> &[LockGuard] {
        std::slice::from_ref(self)
    }

    fn extend(&mut self, ttl: Duration) -> impl Future<Output = Result<(), ExtendError>> + Send {
        self.extend(ttl)
    }

    fn release(self) -> impl Future<Output = Result<(), ReleaseError>> + Send {
        self.release()
    }
}

impl<G: Guard> HeldLocks for G {
    fn held_locks(&self) -> &[LockGuard] {
        self.locks()
    }
}

/// One of these keys that is no longer held, and why.
pub(crate) fn first_loss(locks: &[LockGuard]) -> Option<(&Key, Lost)> {
    locks.iter().find_map(|lock| Some((lock.key(), lock.lost_now()?)))
}

/// Extends all locks at once. A loss outranks other errors.
pub(crate) async fn extend_all(locks: &mut [LockGuard], ttl: Duration) -> Result<(), ExtendError> {
    let errors = join_all(locks.iter_mut().map(|lock| lock.extend(ttl)))
        .await
        .into_iter()
        .filter_map(Result::err);
    let remaining = |error: &ExtendError| match error {
        ExtendError::Unconfirmed { remaining, .. } | ExtendError::Closed { remaining, .. } => {
            Some(*remaining)
        }
        _ => None,
    };
    errors.min_by_key(remaining).map_or(Ok(()), Err)
}

/// Releases all locks at once. A loss outranks other errors.
pub(crate) async fn release_all(locks: Vec<LockGuard>) -> Result<(), ReleaseError> {
    let errors = join_all(locks.into_iter().map(LockGuard::release))
        .await
        .into_iter()
        .filter_map(Result::err);
    let was_held = |error: &ReleaseError| {
        !matches!(error, ReleaseError::Expired { .. } | ReleaseError::TakenOver { .. })
    };
    let had_run_out = |error: &ReleaseError| error.report().cause_kind() == CauseKind::RanOut;
    errors.min_by_key(|error| (was_held(error), had_run_out(error))).map_or(Ok(()), Err)
}

/// Which losses are known to have come after a job's work.
#[derive(Clone, Copy)]
pub(crate) enum Leniency {
    None,
    /// The lock may have run out while the job's success was being recorded.
    RunningOut,
    /// A failover has come between the job's success and its record.
    AnyLoss,
}

impl Leniency {
    pub(crate) fn apply(self, released: Result<(), ReleaseError>) -> Result<(), ReleaseError> {
        let Err(ReleaseError::Expired { key, report } | ReleaseError::TakenOver { key, report }) =
            &released
        else {
            return released;
        };
        match self {
            Self::AnyLoss => Ok(()),
            Self::RunningOut if report.cause_kind() == CauseKind::RanOut => {
                Err(ReleaseError::Unconfirmed { key: key.clone(), report: report.clone() })
            }
            Self::RunningOut | Self::None => released,
        }
    }
}

/// Implements [`Guard`], and its methods as inherent ones, for a struct with the field
/// `locks: Vec<LockGuard>`. `leniency` tells for a guard which losses its release need not report.
macro_rules! impl_guard {
    ($name:ident) => {
        impl_guard!($name, leniency: |_| $crate::client::lock::guard_trait::Leniency::None);
    };
    ($name:ident, leniency: $leniency:expr) => {
        impl $name {
            /// The remaining validity, or zero once the lock is lost. See [`LockGuard::remaining`].
            pub fn remaining(&self) -> std::time::Duration {
                $crate::Guard::remaining(self)
            }

            /// Whether the lock is still held. Sends nothing.
            pub fn is_valid(&self) -> bool {
                $crate::Guard::is_valid(self)
            }

            /// Resolves when the holder must stop working. See [`LockGuard::lost`].
            pub fn lost(&self) -> impl Future<Output = $crate::Lost> + Send + Sync + use<> {
                $crate::Guard::lost(self)
            }

            /// Extends the lock to `ttl` from now. Errors and cancellation are those of
            /// [`LockGuard::extend`].
            pub async fn extend(&mut self, ttl: std::time::Duration) -> Result<(), $crate::ExtendError> {
                $crate::client::lock::guard_trait::extend_all(&mut self.locks, ttl).await
            }

            /// Releases the lock. Errors and cancellation are those of [`LockGuard::release`].
            pub async fn release(self) -> Result<(), $crate::ReleaseError> {
                let leniency: fn(&Self) -> $crate::client::lock::guard_trait::Leniency = $leniency;
                let leniency = leniency(&self);
                leniency.apply($crate::client::lock::guard_trait::release_all(self.locks).await)
            }
        }

        impl $crate::client::lock::guard_trait::Sealed for $name {}

        impl $crate::Guard for $name {
            fn locks(&self) -> &[LockGuard] {
                &self.locks
            }

            async fn extend(&mut self, ttl: std::time::Duration) -> Result<(), $crate::ExtendError> {
                self.extend(ttl).await
            }

            async fn release(self) -> Result<(), $crate::ReleaseError> {
                self.release().await
            }
        }
    };
}
pub(crate) use impl_guard;
