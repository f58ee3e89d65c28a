//! Tags in the leading bits of an owner value, which tell the Lua scripts what kind of waiter a
//! queue entry is. Earlier releases write and read the same tags.
//!
//! Tags affect only the order of waiters. A random owner may match one by chance, which is
//! harmless.

use crate::protocol::lock::message::Owner;

/// The leading bytes of the owner of a queued reader, which `wake_readers.lua` tests. They do not
/// have [`WRITER_BIT`] set, so a reader cannot be mistaken for a writer.
const READER_MARK: [u8; 2] = [0x7e, 0xad];

/// The leading bytes of the owner of a semaphore's waiter, which `slot_queue.lua` tests.
/// `offer.lua` reads the waiter's highest slot number from the next byte.
const PERMIT_MARK: [u8; 2] = [0x51, 0x07];

/// Set in the first byte of the owner with which a writer holds the gate of a read-write lock.
/// `reader.lua` tests it.
const WRITER_BIT: u8 = 0x80;

/// What an owner is used for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OwnerKind {
    /// An owner without a tag. All 128 bits are random.
    Plain,
    /// A writer that holds or waits for the gate of a read-write lock. Its tag is a single bit,
    /// which half of all plain owners have too, so it is meaningful only under a gate's key.
    Writer,
    /// A reader that waits behind a writer, in the queue of the read-write lock's gate.
    QueuedReader,
    /// A waiter for a permit.
    QueuedForPermit {
        /// The highest slot number that the waiter accepts. Clients may disagree on the number of
        /// permits.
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
