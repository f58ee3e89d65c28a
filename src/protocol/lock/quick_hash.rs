//! A cheap hash for hints, and for the tables that every lock passes through.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};

/// A table for keys that this process makes, such as counters and owners. Keys from outside could
/// be chosen to collide.
pub type QuickMap<K, V> = HashMap<K, V, BuildHasherDefault<QuickHasher>>;

/// One multiplication for each eight bytes.
#[derive(Debug, Default)]
pub struct QuickHasher(u64);

impl Hasher for QuickHasher {
    fn write(&mut self, bytes: &[u8]) {
        let (words, rest) = bytes.as_chunks();
        for word in words {
            self.write_u64(u64::from_le_bytes(*word));
        }
        self.write_u64(rest.iter().fold(0, |word, byte| (word << 8) | u64::from(*byte)));
    }

    fn write_u64(&mut self, word: u64) {
        self.0 = (self.0 ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(17);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}
