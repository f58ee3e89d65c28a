//! Identifiers: keys, owners, clients, connections and calls.

use std::fmt;
use std::hash::Hasher;
use std::ops::Deref;
use std::sync::Arc;

use crate::protocol::lock::QuickHasher;

/// Defines a constant for each kind of helper key, and [`RESERVED_SUFFIXES`] with all of them.
macro_rules! helper_keys {
    ($($(#[$doc:meta])* $name:ident = $suffix:literal;)*) => {
        $($(#[$doc])* pub const $name: &[u8] = $suffix.as_bytes();)*

        /// The suffixes of the client's own keys. A lock whose name ends in one of them could be
        /// overwritten or deleted while it is held.
        pub const RESERVED_SUFFIXES: &[&str] = &[$($suffix),*];
    };
}

// Every helper key takes its name from this list. Stored data has these names, so they stay.
helper_keys! {
    /// The sorted set that is a key's wait queue.
    QUEUE_SUFFIX = ":redquorum:line";
    /// The hash that stores when each client last polled a key's wait queue.
    POLLS_SUFFIX = ":redquorum:lives";
    /// A key's fencing counter.
    COUNTER_SUFFIX = ":redquorum:fence";
    /// The sorted set of a key's readers.
    READERS_SUFFIX = ":redquorum:readers";
    /// The lock that orders the readers and writers of a key.
    GATE_SUFFIX = ":redquorum:gate";
    /// The key name from which a semaphore's queue keys are derived. This key itself is never
    /// written.
    PERMITS_SUFFIX = ":redquorum:permits";
    /// The record that describes a key's holder.
    HOLDER_SUFFIX = ":redquorum:holder";
    /// The record that a scheduled job has succeeded in one period.
    DONE_SUFFIX = ":redquorum:done";
    /// The number of attempts of a scheduled job in one period.
    ATTEMPTS_SUFFIX = ":redquorum:attempts";
    /// The record of a job's latest periods.
    HISTORY_SUFFIX = ":redquorum:history";
    /// The key of the node's marker, without the client's prefix.
    MARKER_KEY = "redquorum:node";
    /// The key of the hash of probe counters, without the client's prefix. The hash has one field
    /// per server run.
    PROBE_COUNTERS_KEY = "redquorum:beat";
    /// The key of the sorted set of node lists in use, without the client's prefix.
    LISTS_KEY = "redquorum:lists";
    /// The key of the ledger on a server that may evict, without the client's prefix.
    LEDGER_KEY = "redquorum:ledger";
    /// The key of a replicated group's term record, without the client's prefix.
    TERM_KEY = "redquorum:term";
    /// The key on which ACL permissions are tested, without the client's prefix. It never exists.
    ABSENT_KEY = "redquorum:none";
}

/// A lock's key as it is on the servers, including the prefix. It may contain any bytes.
///
/// It dereferences to `[u8]`. `Display` escapes unprintable bytes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key(Arc<[u8]>);

/// Separates a semaphore's name from the number of a slot.
pub const SLOT_INFIX: &[u8] = b":slot:";

impl Key {
    /// The semaphore's name and the slot's number, if this is a slot.
    pub(crate) fn as_slot(&self) -> Option<(&[u8], u8)> {
        let digits = self.iter().rev().take_while(|byte| byte.is_ascii_digit()).count();
        let (stem, number) = self.split_at(self.len() - digits);
        let name = stem.strip_suffix(SLOT_INFIX).filter(|_| !matches!(number, [b'0', _, ..]))?;
        Some((name, std::str::from_utf8(number).ok()?.parse().ok()?))
    }

    /// A cheap hash for hints within one process.
    #[doc(hidden)]
    pub fn quick_hash(&self) -> u64 {
        let mut hasher = QuickHasher::default();
        hasher.write(self.as_bytes());
        hasher.finish()
    }

    /// Wraps these bytes without validating them.
    pub fn new(bytes: impl Into<Arc<[u8]>>) -> Self {
        Self(bytes.into())
    }

    /// The bytes on the server.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }
}

impl Deref for Key {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0
    }
}

impl AsRef<[u8]> for Key {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl PartialEq<[u8]> for Key {
    fn eq(&self, bytes: &[u8]) -> bool {
        *self.0 == *bytes
    }
}

impl PartialEq<str> for Key {
    fn eq(&self, text: &str) -> bool {
        *self.0 == *text.as_bytes()
    }
}

impl PartialEq<&str> for Key {
    fn eq(&self, text: &&str) -> bool {
        *self.0 == *text.as_bytes()
    }
}

impl<const N: usize> PartialEq<[u8; N]> for Key {
    fn eq(&self, bytes: &[u8; N]) -> bool {
        *self.0 == *bytes
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{self}\"")
    }
}

/// The random value that one attempt writes under the key: 128 bits from the operating system. Once
/// a release of an owner has been sent, that owner is never written again (rule 2).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Owner([u8; 16]);

/// An owner on the wire: 32 upper-case hex digits. Several other libraries use lower case, so the
/// format tells a waiter whether the holder is a redquorum client, which will hand the lock over.
pub type OwnerHex = [u8; 32];

impl Owner {
    pub const fn from_bytes(bytes: [u8; 16]) -> Self {
        Self(bytes)
    }

    pub const fn to_bytes(self) -> [u8; 16] {
        self.0
    }

    /// All 32 hex digits. `Display` shows only the first 16.
    pub fn whole(self) -> String {
        String::from_utf8_lossy(&self.to_hex()).into_owned()
    }

    /// The value on the server: 32 upper-case hex digits.
    pub fn to_hex(self) -> OwnerHex {
        let mut hex = [0; 32];
        for (byte, pair) in self.0.iter().zip(hex.as_chunks_mut().0) {
            *pair = [byte >> 4, byte & 15];
        }
        // Unlike a table of digits, this compiles to a few vector instructions.
        for digit in &mut hex {
            *digit += if *digit < 10 { b'0' } else { b'A' - 10 };
        }
        hex
    }

    /// Parses an owner; `None` for a value in any other format.
    pub fn from_hex(hex: &[u8]) -> Option<Self> {
        let digit = |byte: u8| match byte {
            b'0'..=b'9' => Some(byte - b'0'),
            b'A'..=b'F' => Some(byte - b'A' + 10),
            _ => None,
        };
        let hex: &OwnerHex = hex.try_into().ok()?;
        let mut bytes = [0; 16];
        for (byte, &[high, low]) in bytes.iter_mut().zip(hex.as_chunks().0) {
            *byte = digit(high)? * 16 + digit(low)?;
        }
        Some(Self(bytes))
    }
}

/// An owner is not secret, but its first half is enough to identify it in a log.
impl fmt::Debug for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&String::from_utf8_lossy(&self.to_hex()[..16]))?;
        f.write_str("…")
    }
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// Identifies a client in the queues, and names its wake-up channel. It is a UUID, the same on all
/// nodes and connections.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct ClientId([u8; 16]);

impl ClientId {
    pub const fn from_bytes(bytes: [u8; 16]) -> Self {
        Self(bytes)
    }

    /// The ID as stored on the server: 32 upper-case hex digits.
    pub fn to_hex(self) -> OwnerHex {
        Owner(self.0).to_hex()
    }
}

impl fmt::Debug for ClientId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&Owner(self.0), f)
    }
}

/// Numbers the connections to one node, from 1. A node executes one connection's commands in order,
/// but the order across connections is unknown.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct ConnectionId(pub u64);

/// The caller's ID for a call, which the reply carries back.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct CallId(pub u64);
