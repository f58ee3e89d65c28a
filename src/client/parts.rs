//! A held lock as plain data, for transfer to another process.
//!
//! The receiver can use the deadline only if it has the same clock. It can never use the remaining
//! duration, because it does not know when that was measured.

use std::fmt;
use std::time::Duration;

use crate::config::{Config, InvalidRequest};
use crate::protocol::lock::fencing::{END, FencingToken};
use crate::protocol::lock::lease::{Lease, Resumed};
use crate::protocol::lock::message::{Key, Owner};
use crate::protocol::lock::{Instant, Ttl};
use crate::runtime::epoch::Epoch;

/// A held lock as plain data, for transfer to another process.
/// [`LockGuard::into_parts`](crate::LockGuard::into_parts) creates it, and
/// [`Redlock::resume`](crate::Redlock::resume) turns it back into a guard.
///
/// - Resume the parts exactly once. If two processes resume them, both hold the lock, and the
///   client cannot detect it.
/// - The lock is not renewed until it is resumed. If the parts are dropped, it expires with its
///   TTL.
/// - On the same machine and boot, the client knows the original deadline and rejects the parts
///   after it. That needs Linux with `/proc`; elsewhere, the same machine counts as another.
/// - Another machine relies on a quorum still having the key, and accepts only
///   [portable](LockParts::is_portable) parts. If you cannot resume them on the original machine,
///   let the lock expire and acquire it again.
/// - Both processes need the same node lists, or the resume may fail, and the lock then stays until
///   its TTL ends. So release transferred locks before each step of a
///   [change of nodes](crate::docs::operations#change-the-nodes).
/// - Do not cancel the resume. Dropping its future releases the lock, and the parts cannot be
///   resumed again.
/// - If the key was on just a majority, one node that fails before the resume ends the lock.
/// - Use the same TTL in both processes. If a server's ACL forbids scripts, each renewal overwrites
///   the key's expiry. The first process's last renewal could then arrive late, and shorten the
///   second one's lock.
///
/// So a resume can fail, and you must be ready to ask for the lock again. Do not transfer a lock by
/// `fork`, or by cloning a VM: both copies would hold it. Build a new client in the child.
///
/// With the `serde` feature the parts are serializable. They contain no password, but whoever has
/// them can hold or release the lock.
///
/// ```no_run
/// # async fn example(redlock: redquorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
/// let parts = redlock.acquire("invoice:4711").await?.into_parts().await?;
/// println!("{} was held for another {:?}", parts.key(), parts.remaining());
/// # Ok(())
/// # }
/// ```
#[must_use = "dropping the parts leaves the lock to its TTL"]
#[derive(Clone, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct LockParts {
    #[cfg_attr(feature = "serde", serde(with = "bytes"))]
    key: Key,
    /// The client's key prefix, which the names of the queue and the counter also need.
    prefix: Vec<u8>,
    /// 32 upper-case hex digits.
    owner: String,
    remaining: Duration,
    /// The longest TTL ever requested for the key.
    longest: Duration,
    /// See [`Lease::is_portable`].
    settled: bool,
    /// See [`Lease::may_be_rewritten`]. The field has this name in stored parts.
    #[cfg_attr(feature = "serde", serde(default, skip_serializing_if = "std::ops::Not::not"))]
    queued: bool,
    /// The fencing token, if the lock has one.
    #[cfg_attr(feature = "serde", serde(default))]
    token: Option<u64>,
    until: Option<Until>,
    /// See [`Resumed::has_uncounted_key`].
    #[cfg_attr(feature = "serde", serde(default, skip_serializing_if = "std::ops::Not::not"))]
    uncounted: bool,
}

/// A key as its bytes.
#[cfg(feature = "serde")]
mod bytes {
    use serde::{Deserialize as _, Deserializer, Serializer};

    use crate::protocol::lock::message::Key;

    pub(super) fn serialize<S: Serializer>(key: &Key, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(key.as_bytes())
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Key, D::Error> {
        Vec::deserialize(deserializer).map(|bytes: Vec<u8>| Key::new(bytes))
    }
}

/// The end of validity on one machine's clock.
#[derive(Clone, PartialEq, Eq)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
struct Until {
    /// Identifies the machine and its boot.
    clock: String,
    nanos: u64,
}

impl LockParts {
    /// Captures a held lease; `None` if it is no longer valid.
    pub(crate) fn of(lease: &Lease, epoch: &Epoch) -> Option<Self> {
        let now = epoch.clock.now();
        let validity = lease.validity().filter(|validity| validity.holds_at(now))?;
        epoch.open_work.note_transfer(validity.until());
        let until = epoch.clock.to_machine(validity.until());
        let until = |clock| Until { clock, nanos: until.as_nanos() };
        Some(Self {
            key: lease.key().clone(),
            prefix: epoch.config.prefix.clone(),
            owner: String::from_utf8_lossy(&lease.owner().to_hex()).into_owned(),
            remaining: validity.remaining(now),
            longest: lease.longest_ttl().duration(),
            settled: lease.is_portable(),
            queued: lease.may_be_rewritten() && !lease.is_portable(),
            token: lease.fencing_token().map(FencingToken::as_u64),
            until: epoch.clock.identity().map(until),
            uncounted: lease.has_uncounted_key(),
        })
    }

    /// The key on the servers, prefix included.
    pub fn key(&self) -> &Key {
        &self.key
    }

    /// The validity that was left when the parts were made. Use it only for logs, since the
    /// receiver does not know how long ago that was.
    pub fn remaining(&self) -> Duration {
        self.remaining
    }

    /// The fencing token, if the lock is fenced. The resumed lock has the same one.
    pub fn fencing_token(&self) -> Option<FencingToken> {
        self.token.map(FencingToken::new)
    }

    /// Whether another machine can resume the lock. It cannot if a node's reply was still
    /// outstanding when the parts were made.
    pub fn is_portable(&self) -> bool {
        self.settled
    }

    /// The conditions for resuming on this client's clock: before the original deadline if the
    /// clock is the same, or at any time if the parts are portable. `None` if neither holds.
    pub(crate) fn resumed(&self, epoch: &Epoch) -> Option<Resumed> {
        let here = epoch.clock.identity();
        let before = match &self.until {
            Some(until) if here.as_ref() == Some(&until.clock) => {
                epoch.clock.of_machine(Instant::from_nanos(until.nanos))
            }
            _ if self.settled => Instant::FAR_FUTURE,
            _ => return None,
        };
        Some(Resumed {
            longest_ttl: self.longest_ttl(),
            before,
            has_write_in_flight: !self.settled,
            may_be_rewritten: self.queued,
            has_uncounted_key: self.uncounted,
        })
    }

    /// The longest TTL ever requested for the key.
    pub(crate) fn longest_ttl(&self) -> Ttl {
        Ttl::unchecked(self.longest)
    }

    /// The key and the owner, checked against this client's settings.
    pub(crate) fn read(&self, config: &Config) -> Result<(Key, Owner), InvalidRequest> {
        let name =
            self.key.strip_prefix(self.prefix.as_slice()).ok_or(InvalidRequest::MalformedParts)?;
        if self.prefix != config.prefix {
            let [theirs, ours] =
                [&self.prefix, &config.prefix].map(|prefix| Key::new(&prefix[..]).to_string());
            return Err(InvalidRequest::OtherPrefix { theirs, ours });
        }
        let key = config.key(name)?;
        let owner = Owner::from_hex(self.owner.as_bytes()).ok_or(InvalidRequest::MalformedParts)?;
        if self.token.is_some_and(|token| token >= END) {
            return Err(InvalidRequest::MalformedParts);
        }
        Ok((key, owner))
    }
}

impl fmt::Debug for LockParts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LockParts")
            .field("key", &self.key)
            .field("remaining", &self.remaining)
            .field("portable", &self.settled)
            .finish_non_exhaustive()
    }
}
