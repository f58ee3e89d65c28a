//! The metadata that a holder publishes.

use std::fmt;
use std::time::{Duration, SystemTime};

use super::printable::Printable;
use crate::protocol::lock::fencing::FencingToken;
use crate::protocol::lock::message::HolderValue;
use crate::protocol::primitives::holder::HolderRecord;

/// The description that a holder published with
/// [`LockRequest::metadata`](crate::LockRequest::metadata), or else its client's
/// [`holder_name`](crate::RedlockBuilder::holder_name).
///
/// `Display` shows the metadata on one line, with control and invisible characters escaped.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HolderInfo {
    /// The holder's text, unescaped. Anyone who can write to the nodes can set it.
    pub metadata: String,
    /// When the lock was acquired, by the holder's clock.
    pub acquired_at: SystemTime,
    /// The holder's fencing token, if it has one.
    pub fencing_token: Option<FencingToken>,
    /// Whether the holder is a [`lock_all`](crate::Redlock::lock_all) request that still waits for
    /// another key. Such a request is described even if it has no metadata.
    pub is_waiting: bool,
}

impl HolderInfo {
    /// Decodes a stored record if it belongs to `holder`. For a revoked lock, that is the owner
    /// named in the tombstone.
    pub(crate) fn decode(stored: &[u8], holder: &HolderValue) -> Option<Self> {
        let HolderValue::Owner(owner) = holder.revoked().unwrap_or_else(|| holder.clone()) else {
            return None;
        };
        let HolderRecord { token, acquired, metadata, is_waiting } =
            HolderRecord::decode(stored, owner)?;
        let acquired_at = SystemTime::UNIX_EPOCH.checked_add(Duration::from_millis(acquired))?;
        Some(Self { metadata, acquired_at, fencing_token: token, is_waiting })
    }
}

impl fmt::Display for HolderInfo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_waiting {
            f.write_str(if self.metadata.is_empty() {
                "(waiting for another key)"
            } else {
                "(waiting for another key) "
            })?;
        }
        Printable(&self.metadata).fmt(f)
    }
}
