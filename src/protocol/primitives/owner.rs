//! Marks in an owner's leading bits, which tell the scripts what a queue entry waits for. Because the marks are part of
//! the owner, older client versions store them and pass them on unchanged.
//!
//! Marks affect only the order of waiters. A random owner may bear one by chance, which is harmless.

use crate::protocol::message::Owner;

/// The owner prefix of a queued reader, which `wake_readers.lua` tests. [`WRITER_BIT`] is clear in the prefix, so a
/// reader cannot be mistaken for a writer.
const READER_MARK: [u8; 2] = [0x7e, 0xad];

/// The owner prefix of a waiter for a permit. `slot_queue.lua` tests the prefix, and `offer.lua` the byte after it.
const PERMIT_MARK: [u8; 2] = [0x51, 0x07];

/// `reader.lua` tests this bit of a gate's owner.
const WRITER_BIT: u8 = 0x80;

/// What an owner is used for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OwnerKind {
    /// An owner without a mark. All 128 bits are random.
    Plain,
    /// A writer at the gate of a read-write lock. The mark is a single bit that half of all plain owners have too, so
    /// it is meaningful only on a gate's key.
    Writer,
    /// A reader in the queue of the gate.
    QueuedReader,
    /// A waiter for a permit.
    QueuedForPermit {
        /// The highest slot number that the waiter accepts. Clients may disagree on the number of permits.
        last_slot: u8,
    },
}

impl OwnerKind {
    /// Builds an owner of this kind from random bytes.
    pub fn owner(self, mut random: [u8; 16]) -> Owner {
        match self {
            Self::Plain => {}
            Self::Writer => random[0] |= WRITER_BIT,
            Self::QueuedReader => random[..2].copy_from_slice(&READER_MARK),
            Self::QueuedForPermit { last_slot } => {
                random[..3].copy_from_slice(&[PERMIT_MARK[0], PERMIT_MARK[1], last_slot]);
            }
        }
        Owner::from_bytes(random)
    }

    /// The kind that an owner's leading bits indicate.
    pub fn of(owner: Owner) -> Self {
        let [first, second, last_slot, ..] = owner.to_bytes();
        match [first, second] {
            READER_MARK => Self::QueuedReader,
            PERMIT_MARK => Self::QueuedForPermit { last_slot },
            _ if first & WRITER_BIT != 0 => Self::Writer,
            _ => Self::Plain,
        }
    }
}
