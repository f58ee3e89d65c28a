//! Auxiliary keys, and operations outside any lease. These operations never grant a lock, and they
//! free a lock only if it has been revoked or lost.

use std::sync::Arc;

use super::{ClientId, Key, Owner};
use crate::protocol::lock::Ttl;

/// The value of a key that readers share.
pub const READERS: &[u8] = b"redquorum:readers";

/// The prefix that a revocation puts in front of the key's value.
pub const TOMBSTONE: &[u8] = b"revoked:";

/// The value that keeps rivals out while a revoked or lost `owner` may still work.
pub fn tombstone(owner: Owner) -> Vec<u8> {
    [TOMBSTONE, &owner.to_hex()].concat()
}

pub const MAX_READERS: usize = 10_000;

/// The most bytes of a record that are read.
pub const MAX_RECORD: usize = 640;

/// The most bytes that [`Auxiliary::ReadLongRecord`] reads.
pub const MAX_LONG_RECORD: usize = 8_192;

/// A request outside any lease. Except for a tombstone, it needs no cleanup if its reply is lost. A
/// *record* is a string value with a TTL, stored under an auxiliary key.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum Auxiliary {
    /// Store a record, which must not be empty.
    WriteRecord { value: Arc<[u8]>, ttl: Ttl },
    /// Store a record unless one exists. The reply is a grant in both cases.
    RestoreRecord { value: Arc<[u8]>, ttl: Ttl },
    /// Store a decimal number as a record. Neither the number nor the TTL of an existing record is
    /// ever lowered.
    RaiseCount { count: u32, ttl: Ttl },
    /// Read a record.
    ReadRecord,
    /// Read a record of up to [`MAX_LONG_RECORD`] bytes.
    ReadLongRecord,
    /// Read a record's remaining TTL.
    ReadTtl,
    /// Wait briefly until the node's replicas have this value under the key. The reply is a grant
    /// if the value would survive a failover, and
    /// [`PartlyReplicated`](super::Data::PartlyReplicated) if that is not known yet. It is `Absent`
    /// if the primary itself does not have the value.
    AwaitReplicas { value: Arc<[u8]> },
    /// Count the readers of the key.
    CountReaders,
    /// Revoke a lock: if the key has this value, prefix it with [`TOMBSTONE`], and keep the key's
    /// expiry.
    Revoke(Arc<[u8]>),
    /// Set the key to this owner's tombstone if it is absent. Only the owner's lost lease may send
    /// this, and must clean up after it.
    SetTombstone { owner: Owner, ttl: Ttl },
    /// Delete the key if it is this owner's tombstone. Only that owner may send this, after it has
    /// stopped working.
    ClearTombstone(Owner),
    /// Remove this owner's entry from the key's queue, if it has one, and leave the key alone.
    LeaveQueue { owner: Owner, client: ClientId },
    /// Move the newest entry of the key's queue to `score`, unless it is this owner's or an entry
    /// is earlier than that. The reply is a grant if it was moved.
    DonateTurn { owner: Owner, client: ClientId, score: u64 },
    /// Tell which of these keys exist.
    Probe(Arc<[Key]>),
    /// Reply `Awaited` if the key's queue has waiters, or the one that it served last has not
    /// released the key. Otherwise reply `Absent`.
    ProbeQueue,
    /// The same for one slot in a semaphore's queue: `Awaited` if the slot has been offered to a
    /// waiter.
    ProbeOffer(u8),
    /// Find locks in one part of the database. The operation's key is the client's prefix.
    Scan {
        /// The pattern for the part of a key after the prefix, with the wildcards `*` and `?`.
        pattern: Arc<[u8]>,
        /// Where to continue; 0 at the start.
        cursor: u64,
        /// About how many keys to examine.
        count: u32,
    },
}

impl Auxiliary {
    /// Whether the request stores a record.
    pub fn writes_record(&self) -> bool {
        matches!(
            self,
            Self::WriteRecord { .. } | Self::RestoreRecord { .. } | Self::RaiseCount { .. }
        )
    }
}

/// The name of the auxiliary key of `key` with this suffix.
pub fn auxiliary_key(key: &Key, prefix: &[u8], suffix: &[u8]) -> Key {
    let mut name = Vec::new();
    write_auxiliary_key(key, prefix, suffix, |part| name.extend_from_slice(part));
    Key::new(name)
}

/// Writes the name of an auxiliary key in pieces, without allocating. `scan.lua` derives the same
/// names.
///
/// The name begins with the client's prefix, so that an ACL pattern for the prefix covers it. The
/// name is in the same cluster slot as `key`, unless `key` contains a `}` but no hash tag.
pub fn write_auxiliary_key(key: &[u8], prefix: &[u8], suffix: &[u8], mut write: impl FnMut(&[u8])) {
    if has_tag(key) {
        write(key);
        // The auxiliary keys of a lock `k` contain `{k}`. Add a colon for a lock whose own name is
        // `{k}`, so that the two locks do not share auxiliary keys.
        if key.iter().rfind(|byte| **byte != b':') == Some(&b'}') {
            write(b":");
        }
    } else {
        write(prefix);
        write(b"{");
        write(key);
        write(b"}");
    }
    write(suffix);
}

/// The inverse of [`auxiliary_key`].
pub fn key_of_auxiliary(name: &Key, prefix: &[u8], suffix: &[u8]) -> Option<Key> {
    let stem = name.strip_suffix(suffix)?;
    let braced =
        stem.strip_prefix(prefix).and_then(|rest| rest.strip_prefix(b"{")?.strip_suffix(b"}"));
    let mut keys =
        [braced, stem.strip_suffix(b":"), Some(stem)].into_iter().flatten().map(Key::new);
    keys.find(|key| auxiliary_key(key, prefix, suffix) == *name)
}

/// Whether the key has a hash tag: text between the first `{` and the next `}`.
pub fn has_tag(key: &[u8]) -> bool {
    let Some(open) = key.iter().position(|byte| *byte == b'{') else { return false };
    key[open + 1..].iter().position(|byte| *byte == b'}').is_some_and(|length| length > 0)
}
