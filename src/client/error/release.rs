//! Why a release is not certain, or came too late.

use std::fmt;

use thiserror::Error;

use super::with_answers;
use crate::client::report::Report;
use crate::protocol::message::Key;

/// The lock had ended before its release, or the nodes have not confirmed the release. You need not release it again.
///
/// `{error}` is one sentence without addresses; `{error:#}` adds what each node answered.
///
/// ```no_run
/// # async fn example(redlock: redquorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
/// use redquorum::ReleaseError;
///
/// match redlock.acquire("report").await?.release().await {
///     Err(ReleaseError::TakenOver { .. } | ReleaseError::Expired { .. }) => println!("the work took too long"),
///     Err(error) => println!("{error}"),
///     Ok(()) => {}
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum ReleaseError {
    /// The lock had expired, or the nodes had lost it, before it was released. After that, another holder may have
    /// worked at the same time.
    Expired {
        /// The key on the servers.
        key: Key,
        /// What each node answered.
        #[source]
        report: Report,
    },
    /// The lock was revoked, or another client holds it now. Its keys were not touched. Servers with a compare-and-delete of
    /// their own (Redis 8.4, Valkey 9.0) do not say that there is another holder: they report [`Self::Expired`].
    TakenOver {
        /// The key on the servers.
        key: Key,
        /// What each node answered.
        #[source]
        report: Report,
    },
    /// The client was closed, or its runtime had ended, before the release was confirmed. The client does not repeat
    /// the release: the TTL frees the lock.
    Closed {
        /// The key on the servers.
        key: Key,
        /// What each node answered.
        #[source]
        report: Report,
    },
    /// Too few nodes answered. The release goes on in the background. At the latest the TTL frees the lock.
    Unconfirmed {
        /// The key on the servers.
        key: Key,
        /// What each node answered.
        #[source]
        report: Report,
    },
}

impl fmt::Display for ReleaseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Expired { key, .. } => write!(f, "lock \"{key}\" had expired before it was released")?,
            Self::TakenOver { key, .. } => {
                write!(f, "lock \"{key}\" was taken over or revoked before it was released")?
            }
            Self::Closed { key, .. } => {
                write!(
                    f,
                    "lock \"{key}\" is left to its TTL: the client was closed or its runtime has ended"
                )?;
            }
            Self::Unconfirmed { key, .. } => {
                write!(f, "release of lock \"{key}\" not confirmed yet, it goes on in the background")?;
            }
        }
        with_answers(f, Some(self.report()))
    }
}

impl ReleaseError {
    /// What each node answered.
    pub fn report(&self) -> &Report {
        match self {
            Self::Expired { report, .. }
            | Self::TakenOver { report, .. }
            | Self::Closed { report, .. }
            | Self::Unconfirmed { report, .. } => report,
        }
    }
}
