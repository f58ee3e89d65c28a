//! Why a release came too late or was not confirmed.

use std::fmt;

use thiserror::Error;

use super::{with_answers, with_observation};
use crate::client::report::replies::Report;
use crate::protocol::lock::holder_view::Lost;
use crate::protocol::lock::lease::Released;
use crate::protocol::lock::message::Key;
use crate::runtime::lease::cause::CauseKind;

/// The lock had ended before its release, or the nodes have not confirmed the release. After a
/// loss, check the work's result. Do not retry the release in either case.
///
/// `{error}` is one sentence without addresses; `{error:#}` adds each node's reply.
///
/// ```no_run
/// # async fn example(redlock: redquorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
/// use redquorum::ReleaseError;
///
/// match redlock.acquire("report").await?.release().await {
///     Err(ReleaseError::TakenOver { .. } | ReleaseError::Expired { .. }) => {
///         println!("the work took too long")
///     }
///     Err(error) => println!("{error}"),
///     Ok(()) => {}
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum ReleaseError {
    /// The lock had ended before the release: it had expired or reached `max_hold`, the nodes had
    /// lost it, or `close` had ended its renewal. The work may have overlapped with another
    /// holder's. The client reports this even if no node replies.
    Expired {
        /// The key on the servers.
        key: Key,
        /// Each node's reply.
        #[source]
        report: Report,
    },
    /// The lock was revoked, or another client holds it now. That client's keys were not touched.
    /// Redis 8.4+ and Valkey 9.0+ cannot distinguish this case, and report [`Self::Expired`].
    TakenOver {
        /// The key on the servers.
        key: Key,
        /// Each node's reply.
        #[source]
        report: Report,
    },
    /// The guard was still valid, but the client was closed, or its runtime had shut down, before
    /// the release was confirmed. It is not retried; the lock expires with its TTL.
    Closed {
        /// The key on the servers.
        key: Key,
        /// Each node's reply.
        #[source]
        report: Report,
    },
    /// The guard was still valid, but too few nodes replied, not counting an unconfirmed primary
    /// that lacks the key. The client retries in the background until they do or the lock expires.
    Unconfirmed {
        /// The key on the servers.
        key: Key,
        /// Each node's reply.
        #[source]
        report: Report,
    },
}

impl fmt::Display for ReleaseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Expired { key, .. } => {
                write!(f, "lock \"{key}\" had expired or been lost before it was released")?
            }
            Self::TakenOver { key, .. } => {
                write!(f, "lock \"{key}\" was taken over or revoked before it was released")?
            }
            Self::Closed { key, .. } => {
                write!(
                    f,
                    "lock \"{key}\" is left to its TTL: the client was closed or its runtime has \
                     ended"
                )?;
            }
            Self::Unconfirmed { key, .. } => {
                write!(
                    f,
                    "release of lock \"{key}\" not confirmed yet, it goes on in the background"
                )?;
            }
        }

        with_observation(f, self.report())?;
        with_answers(f, Some(self.report()))
    }
}

impl ReleaseError {
    /// The error of a release that no quorum has confirmed. `loss` is what the client knew before
    /// it sent the release.
    pub(crate) fn new(
        key: Key,
        mut report: Report,
        released: Released,
        loss: Option<Lost>,
        is_closed: bool,
    ) -> Self {
        if matches!(
            loss,
            Some(Lost::Expired | Lost::MaxHoldReached | Lost::StepLimitReached | Lost::Closed)
        ) {
            report.set_cause_kind(CauseKind::RanOut);
        }
        match (released, loss) {
            (Released::TakenOver, _) => Self::TakenOver { key, report },
            (Released::Gone, _) => Self::Expired { key, report },
            // Missing replies must not hide a known loss.
            (_, Some(Lost::TakenOver)) => Self::TakenOver { key, report },
            (_, Some(_)) => Self::Expired { key, report },
            (_, None) if is_closed => Self::Closed { key, report },
            (_, None) => Self::Unconfirmed { key, report },
        }
    }

    /// Each node's reply.
    pub fn report(&self) -> &Report {
        match self {
            Self::Expired { report, .. }
            | Self::TakenOver { report, .. }
            | Self::Closed { report, .. }
            | Self::Unconfirmed { report, .. } => report,
        }
    }
}
