//! The order of readers and writers.
//!
//! A wait queue lives on one node, which cannot stop readers from winning the others. So there is a second ordinary lock,
//! the gate. A writer holds it from before it waits for the key until it has released the key. A new reader is refused
//! wherever a writer has the gate, and then queues for the gate itself. Losing the gate affects order, never exclusion.

use crate::protocol::message::Owner;

/// Who holds the gate. Readers that pass through it do not hold back new readers; otherwise its queue might never drain.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum GateHolder {
    /// A reader, until it has the key.
    Reader,
    /// A writer.
    Writer,
}

impl GateHolder {
    /// An owner of the gate. Its first bit is set for a writer, which `reader.lua` tests.
    pub fn owner(self, mut random: [u8; 16]) -> Owner {
        random[0] = random[0] & 0x7f | u8::from(self == Self::Writer) << 7;
        Owner::from_bytes(random)
    }

    /// Who uses this owner.
    pub fn of(owner: Owner) -> Self {
        if owner.to_hex()[0] >= b'8' { Self::Writer } else { Self::Reader }
    }
}
