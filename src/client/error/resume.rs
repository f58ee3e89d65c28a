//! Why resuming a lock from its parts failed.

use std::fmt;

use thiserror::Error;

use super::{runtime_ended, with_answers};
use crate::client::parts::LockParts;
use crate::client::report::replies::Report;
use crate::config::InvalidRequest;
use crate::protocol::lock::message::Key;

/// Why resuming a lock from its parts failed.
///
/// `{error}` is one sentence without addresses; `{error:#}` adds each node's reply.
///
/// ```no_run
/// # async fn example(redlock: redquorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
/// # let parts = redlock.acquire("report").await?.into_parts().await?;
/// use redquorum::ResumeError;
///
/// let mut parts = parts;
/// let guard = loop {
///     match redlock.resume(parts).await {
///         Ok(guard) => break guard,
///         Err(ResumeError::Unconfirmed { parts: same, .. }) => {
///             parts = *same;
///             tokio::time::sleep(std::time::Duration::from_millis(100)).await;
///         }
///         Err(error) => return Err(error.into()),
///     }
/// };
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum ResumeError {
    /// Too few nodes replied. The lock may still be held: try again with the returned parts.
    Unconfirmed {
        /// The unchanged parts, for another attempt.
        parts: Box<LockParts>,
        /// Each node's reply.
        #[source]
        report: Report,
    },
    /// Too few nodes still hold this lock's key. The remaining keys are released, unless a node can
    /// evict keys. Rivals then stay out until the TTL ends, or until you call
    /// [`release_revoked`](crate::Redlock::release_revoked).
    Lost {
        /// The key on the servers.
        key: Key,
        /// Each node's reply.
        #[source]
        report: Report,
    },
    /// The validity ended before a quorum had confirmed.
    Expired {
        /// The key on the servers.
        key: Key,
    },
    /// The parts come from another machine or an earlier boot, and are not
    /// [portable](LockParts::is_portable). Only Linux with `/proc` can tell that a machine is the
    /// same.
    NotPortable {
        /// The key on the servers.
        key: Key,
    },
    /// The client was closed.
    Closed,
    /// The runtime of a client [without its own thread](crate::RedlockBuilder::on_current_runtime)
    /// has shut down, or this is a forked process. Build another client. The lock keeps its old
    /// validity.
    RuntimeEnded,
    /// The request is invalid. Nothing was sent, and the lock keeps its old validity.
    Invalid(InvalidRequest),
}

impl fmt::Display for ResumeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unconfirmed { report, .. } => {
                f.write_str(
                    "lock not resumed: too few nodes confirmed it, but it may still be held",
                )?;
                with_answers(f, Some(report))
            }
            Self::Lost { key, report } => {
                write!(f, "lock \"{key}\" is lost: too few nodes still hold its key")?;
                with_answers(f, Some(report))
            }
            Self::Expired { key } => write!(f, "lock \"{key}\" expired before it was resumed"),
            Self::NotPortable { key } => {
                write!(
                    f,
                    "lock \"{key}\" cannot be resumed here: a node had not replied when the lock \
                     was exported, so it can be resumed only on the Linux machine that acquired \
                     it, with /proc mounted, and before that machine restarts"
                )
            }
            Self::Closed => f.write_str("the client is closed"),
            Self::RuntimeEnded => runtime_ended(f),
            Self::Invalid(why) => write!(f, "invalid request: {why}"),
        }
    }
}
