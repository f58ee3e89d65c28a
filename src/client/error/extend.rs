//! Why a lock was not extended.

use std::fmt;
use std::time::Duration;

use thiserror::Error;

use super::{with_answers, with_observation};
use crate::client::report::replies::Report;
use crate::config::InvalidRequest;
use crate::protocol::lock::message::Key;

/// Why a lock was not extended. [`LockGuard::extend`](crate::LockGuard::extend) has an example.
///
/// `{error}` is one sentence without addresses; `{error:#}` adds each node's reply.
#[derive(Clone, Debug, Error)]
#[non_exhaustive]
pub enum ExtendError {
    /// Too few nodes confirmed the extension. The lock keeps its old validity; try again before
    /// that ends.
    Unconfirmed {
        /// The key on the servers.
        key: Key,
        /// What is left of the old validity.
        remaining: Duration,
        /// Each node's reply.
        #[source]
        report: Report,
    },
    /// Too few nodes still hold this lock's key. Stop working.
    Lost {
        /// The key on the servers.
        key: Key,
        /// Each node's reply.
        #[source]
        report: Report,
    },
    /// The validity ended before the extension was confirmed. Stop working.
    Expired {
        /// The key on the servers.
        key: Key,
    },
    /// The client was closed, or its runtime has shut down. Nothing was sent; the lock keeps its
    /// old validity and then expires.
    Closed {
        /// The key on the servers.
        key: Key,
        /// What is left of the old validity.
        remaining: Duration,
    },
    /// The TTL is invalid. Nothing was sent, and the lock keeps its old validity.
    Invalid(InvalidRequest),
}

impl fmt::Display for ExtendError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unconfirmed { key, remaining, report } => {
                write!(
                    f,
                    "lock \"{key}\" not extended, too few nodes confirmed; it is still held for \
                     {remaining:.1?}"
                )?;
                with_observation(f, report)?;
                with_answers(f, Some(report))
            }
            Self::Lost { key, report } => {
                write!(f, "lock \"{key}\" is lost: too few nodes still hold its key")?;
                with_observation(f, report)?;
                with_answers(f, Some(report))
            }
            Self::Expired { key } => write!(f, "lock \"{key}\" expired before it was extended"),
            Self::Closed { key, remaining } => write!(
                f,
                "lock \"{key}\" not extended, the client was closed or its runtime has ended; it \
                 is still held for {remaining:.1?}"
            ),
            Self::Invalid(why) => write!(f, "invalid request: {why}"),
        }
    }
}
