//! What one node replied to one request.

use std::fmt;
use std::time::Duration;

use crate::protocol::lock::Instant;
use crate::protocol::lock::message::{Holder, HolderValue, Reply, Uncounted};

/// The verb for a successful reply to an acquire.
pub(super) const GRANTED: &str = "granted";

/// The outcome of a request on one node.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Outcome {
    /// The node set, extended or deleted the key as requested.
    Granted,
    /// The key belongs to another holder.
    Held {
        /// The holder's value, if the server reported it: the first 16 of 32 hex digits for a
        /// redquorum lock, and only the length of any other value, which may be a secret.
        holder: Option<String>,
        /// The key's remaining TTL, if the server reported it.
        remaining: Option<Duration>,
    },
    /// The node replied, but does not vote because it is in its restart delay.
    TooYoung {
        /// The time from this reply until the node votes again, if known.
        remaining: Option<Duration>,
    },
    /// The node replied, but does not vote; the string gives the reason.
    NonVoting(String),
    /// An extension or release found the key missing, or with another holder's value.
    NotOurs,
    /// The server refused the command with this error, and executed nothing.
    Refused(String),
    /// The request was not sent; the string gives the reason.
    NotSent(String),
    /// The request was sent and may or may not have been executed; the string gives the reason.
    Unknown(String),
    /// The node had not replied when the other nodes decided the round.
    Pending,
}

impl Outcome {
    pub(super) fn new(reply: &Reply, answered: Instant) -> Self {
        match reply {
            Reply::Granted
            | Reply::Fenced(_)
            | Reply::Awaited
            | Reply::HandedOver
            | Reply::Reserved => Self::Granted,
            Reply::Uncounted(Uncounted::TooYoung { until }) => Self::TooYoung {
                remaining: (*until != Instant::FAR_FUTURE).then(|| until.since(answered)),
            },
            Reply::Uncounted(why) => Self::NonVoting(why.to_string()),
            Reply::Held(Holder { value, remaining })
            | Reply::HeldWithWaiters(Holder { value, remaining }) => {
                let holder = (*value != HolderValue::Unnamed).then(|| value.to_string());
                Self::Held { holder, remaining: *remaining }
            }
            Reply::Absent | Reply::NotOurs => Self::NotOurs,
            // No round asks for these.
            Reply::Queued(_)
            | Reply::Offered { .. }
            | Reply::SlotQueuesInUse
            | Reply::QueueFull
            | Reply::Found(_)
            | Reply::Data(_) => Self::Pending,
            Reply::CounterExhausted => Self::Refused(
                "the fencing counter has reached its maximum, or its key holds other data".into(),
            ),
            Reply::Refused(message) | Reply::Forbidden(message) => {
                Self::Refused(message.to_string())
            }
            Reply::NotSent(reason) => Self::NotSent(reason.to_string()),
            Reply::Unknown(reason) => Self::Unknown(reason.to_string()),
        }
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Granted => f.write_str(GRANTED),
            Self::Held { holder, remaining } => {
                write!(f, "held by {}", holder.as_deref().unwrap_or("another client"))?;
                remaining.map_or(Ok(()), |left| write!(f, " ({left:.1?} left)"))
            }
            Self::TooYoung { remaining: Some(left) } => {
                write!(f, "may have forgotten a lock (grants none for another {left:.1?})")
            }
            Self::TooYoung { remaining: None } => {
                f.write_str("may have forgotten a lock (grants none yet)")
            }
            Self::NonVoting(why) => write!(f, "does not vote ({why})"),
            Self::NotOurs => f.write_str("not ours"),
            Self::Refused(message) => write!(f, "refused: {message}"),
            Self::NotSent(reason) => f.write_str(reason),
            Self::Unknown(reason) => f.write_str(reason),
            Self::Pending => f.write_str("not waited for"),
        }
    }
}
