//! Invalid settings and requests. An error about a contradiction quotes both values.

use std::time::Duration;

use thiserror::Error;

use crate::protocol::lock::TtlError;
use crate::protocol::lock::message::Key;

/// An invalid setting or request. Nothing was sent to the nodes.
///
/// ```
/// # use std::time::Duration;
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() {
/// use redquorum::{BuildError, InvalidRequest, Redlock};
///
/// let built = Redlock::builder().node("redis://10.0.0.1").ttl(Duration::ZERO).build().await;
/// assert!(matches!(built, Err(BuildError::Invalid(InvalidRequest::ZeroTtl))));
/// # }
/// ```
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[non_exhaustive]
pub enum InvalidRequest {
    /// The key is empty.
    #[error("the key is empty: a lock needs a name of at least one byte")]
    EmptyKey,
    /// The key, prefix included, is too long.
    #[error("the key has {length} bytes with its prefix, at most {maximum} are allowed")]
    KeyTooLong {
        /// The key's length in bytes, including the prefix.
        length: usize,
        /// The upper limit.
        maximum: usize,
    },
    /// The key ends in a suffix that is reserved for the client's own keys.
    #[error("the key ends in \"{suffix}\", which is reserved for the client's own keys")]
    ReservedKey {
        /// The suffix.
        suffix: &'static str,
    },
    /// The client name contains a space or a character outside printable ASCII, which servers
    /// reject.
    #[error(
        "the client's name {name:?} must consist of printable ASCII characters, without spaces"
    )]
    MalformedClientName {
        /// The name given.
        name: String,
    },
    /// The TTL is zero.
    #[error("the TTL is zero: the lock would never be held")]
    ZeroTtl,
    /// The TTL is less than a millisecond.
    #[error("the TTL {ttl:?} is less than a millisecond")]
    FractionalTtl {
        /// The TTL given.
        ttl: Duration,
    },
    /// The drift allowance uses up the whole TTL.
    #[error(
        "the TTL {ttl:?} is not longer than its drift allowance {allowance:?}: no validity would \
         be left"
    )]
    TtlWithinDrift {
        /// The TTL given.
        ttl: Duration,
        /// The drift allowance for this TTL.
        allowance: Duration,
    },
    /// The TTL is longer than the client allows.
    #[error(
        "the TTL {ttl:?} is above the maximum {maximum:?}: the client renews a lock, so long work \
         needs no long TTL. To allow one, first raise `max_ttl` on every client of the lock"
    )]
    TtlTooLong {
        /// The TTL given.
        ttl: Duration,
        /// The upper limit.
        maximum: Duration,
    },
    /// The restart delay is shorter than the longest TTL, so a node could lose a lock and vote
    /// again while it is still held.
    #[error(
        "the restart delay {delay:?} is shorter than the longest TTL {max_ttl:?}: a node could \
         forget a lock, and vote while it is still held"
    )]
    RestartDelayTooShort {
        /// The delay given.
        delay: Duration,
        /// The longest TTL.
        max_ttl: Duration,
    },
    /// The reply timeout does not fit into the TTL.
    #[error(
        "the reply timeout {reply_timeout:?} contradicts the TTL {ttl:?}: after drift \
         ({allowance:?}) and minimum validity ({min_validity:?}) only {left:?} are left for \
         replies"
    )]
    ReplyTimeoutTooLong {
        /// The reply timeout given.
        reply_timeout: Duration,
        /// The TTL given.
        ttl: Duration,
        /// The drift allowance for this TTL.
        allowance: Duration,
        /// The minimum validity of a new lock.
        min_validity: Duration,
        /// The time that remains for replies.
        left: Duration,
    },
    /// A timeout, interval or pause is zero.
    #[error("the {name} is zero: it must be a positive duration")]
    ZeroTimeout {
        /// The name of the setting.
        name: &'static str,
    },
    /// The TTL is so short that the lock would expire before its first renewal.
    #[error(
        "a TTL of {ttl:?} leaves no time to renew the lock: raise it, or use `without_keep_alive`"
    )]
    NoRoomToExtend {
        /// The reply timeout.
        reply_timeout: Duration,
        /// The TTL given.
        ttl: Duration,
        /// The longest reply timeout that this TTL allows.
        most: Duration,
    },
    /// The maximum hold is not longer than the minimum validity.
    #[error(
        "the maximum hold {max_hold:?} is not longer than the minimum validity {min_validity:?}"
    )]
    MaxHoldTooShort {
        /// The maximum hold given.
        max_hold: Duration,
        /// The minimum validity of a new lock.
        min_validity: Duration,
    },
    /// The fencing retention is shorter than the longest TTL, or too long for the servers'
    /// arithmetic.
    #[error(
        "the fencing retention {retention:?} is not between the longest TTL {least:?} and {most:?}"
    )]
    FencingRetention {
        /// The retention given.
        retention: Duration,
        /// The lower limit, which is the client's longest TTL.
        least: Duration,
        /// The upper limit.
        most: Duration,
    },
    /// The [`LockParts`](crate::LockParts) are corrupt.
    #[error("these `LockParts` are corrupt, or did not come from `into_parts`")]
    MalformedParts,
    /// The fencing token in the parts is implausibly far ahead of the nodes' clocks, and would
    /// exhaust the key's tokens.
    #[error(
        "the fencing token of these parts is too high for the clocks of the nodes: either it is \
         forged, or the clock of a node was set back. The lock ends with its TTL; acquire it again"
    )]
    TokenTooHigh,
    /// The parts are from a client with another prefix.
    #[error(
        "these parts are from a client with the prefix \"{theirs}\", but this client has \
         \"{ours}\""
    )]
    OtherPrefix {
        /// The prefix of the client that made the parts.
        theirs: String,
        /// The prefix of this client.
        ours: String,
    },
    /// The minimum validity exceeds the TTL minus the drift allowance, so no acquire could succeed.
    #[error(
        "the minimum validity {min_validity:?} must be below {most:?}, which is the TTL {ttl:?} \
         minus its drift allowance"
    )]
    MinValidityTooLong {
        /// The minimum validity given.
        min_validity: Duration,
        /// The TTL given.
        ttl: Duration,
        /// The TTL minus the drift allowance.
        most: Duration,
    },
    /// A multi-key request has no keys.
    #[error("no keys were given: at least one is needed")]
    NoKeys,
    /// A multi-key request has too many keys.
    #[error("too many keys: one request can lock at most {maximum}")]
    #[non_exhaustive]
    TooManyKeys {
        /// The upper limit.
        maximum: usize,
    },
    /// A semaphore has no permits, or too many.
    #[error("a semaphore needs 1 to {maximum} permits, not {permits}")]
    #[non_exhaustive]
    Permits {
        /// The number given.
        permits: usize,
        /// The upper limit.
        maximum: usize,
    },
    /// A read request has an option that needs a single holder.
    #[error("`{option}` needs a single holder, so a read lock cannot use it")]
    #[non_exhaustive]
    NotForReaders {
        /// The option.
        option: &'static str,
    },
    /// The work that makes the request holds the lock, and so would wait for itself.
    #[error(
        "lock \"{key}\" is held by the work that asks for it (locks are not reentrant): pass its \
         guard on instead"
    )]
    #[non_exhaustive]
    HeldByOwnWork {
        /// The key on the servers.
        key: Key,
    },
    /// The request of [`lead`](crate::LockRequest::lead) has a `max_hold`.
    #[error("`max_hold` would cut off a healthy step of a leader: rely on the step limit instead")]
    MaxHoldOfLeader,
    /// The interval of [`every`](crate::LockRequest::every) is zero, or has a fraction of a second.
    #[error("the interval {interval:?} must be a whole number of seconds, and at least one")]
    #[non_exhaustive]
    Interval {
        /// The interval given.
        interval: Duration,
    },
    /// The metadata is too long.
    #[error("the metadata has {length} bytes, at most {maximum} are allowed")]
    #[non_exhaustive]
    MetadataTooLong {
        /// The length given, in bytes.
        length: usize,
        /// The upper limit.
        maximum: usize,
    },
    /// The minimum hold does not fit within the TTL or the maximum hold.
    #[error(
        "the minimum hold {min_hold:?} is above the {maximum:?} that the TTL and the maximum hold \
         allow"
    )]
    #[non_exhaustive]
    MinHoldTooLong {
        /// The minimum hold given.
        min_hold: Duration,
        /// The upper limit.
        maximum: Duration,
    },
    /// The id of a period is empty or too long.
    #[error("the id of a period needs 1 to {maximum} bytes, not {length}")]
    #[non_exhaustive]
    PeriodLength {
        /// The length given, in bytes.
        length: usize,
        /// The upper limit.
        maximum: usize,
    },
    /// The retention of a period is zero or too long.
    #[error("the retention of a period must be between 1ms and {maximum:?}, not {retention:?}")]
    #[non_exhaustive]
    PeriodRetention {
        /// The retention given.
        retention: Duration,
        /// The upper limit.
        maximum: Duration,
    },
    /// A job's limit on attempts is zero.
    #[error("the limit on attempts is zero: the job would never run")]
    ZeroAttempts,
    /// [`max_in_flight`](crate::RedlockBuilder::max_in_flight) is zero or too high.
    #[error("max_in_flight is {limit}: it must be from 1 to {maximum}")]
    #[non_exhaustive]
    MaxInFlight {
        /// The value that was set.
        limit: u32,
        /// The highest value.
        maximum: u32,
    },
    /// The pattern of a listing is too long.
    #[error("the pattern has {length} bytes, at most {maximum} are allowed")]
    #[non_exhaustive]
    PatternTooLong {
        /// The length given, in bytes.
        length: usize,
        /// The upper limit.
        maximum: usize,
    },
    /// The prefix leaves no room for a lock's name.
    #[error("the prefix has {length} bytes, at most {maximum} are allowed")]
    #[non_exhaustive]
    PrefixTooLong {
        /// Its length in bytes.
        length: usize,
        /// What is allowed.
        maximum: usize,
    },
    /// A node is a Redis Cluster, but the prefix has no hash tag.
    #[error(
        "a redis+cluster:// node needs a prefix with a hash tag, such as \"{{locks}}:\", so that \
         all keys are in one slot"
    )]
    PrefixWithoutHashTag,
    /// The [`holder_name`](crate::RedlockBuilder::holder_name) is too long.
    #[error("holder_name has {length} bytes, at most {maximum} are allowed")]
    #[non_exhaustive]
    HolderNameTooLong {
        /// The length given, in bytes.
        length: usize,
        /// The upper limit.
        maximum: usize,
    },
    /// The client's name is too long.
    #[error("client_name has {length} bytes, at most {maximum} are allowed")]
    #[non_exhaustive]
    ClientNameTooLong {
        /// The name's length in bytes.
        length: usize,
        /// The longest name allowed.
        maximum: usize,
    },
}

impl InvalidRequest {
    pub(crate) fn from_ttl(ttl: Duration, error: TtlError) -> Self {
        match error {
            TtlError::Zero => Self::ZeroTtl,
            TtlError::BelowMillisecond => Self::FractionalTtl { ttl },
            TtlError::WithinDrift { allowance } => Self::TtlWithinDrift { ttl, allowance },
            TtlError::AboveMaximum { maximum } => Self::TtlTooLong { ttl, maximum },
        }
    }
}
