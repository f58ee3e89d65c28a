//! What a state is made of, each part kept once and named by a number.
//!
//! A state of the whole world is then a few numbers, and two of them are the same if their numbers are. Millions of
//! states share some ten thousand clients, nodes and wires, so what the protocol does to each of these is worked
//! out once.

use std::collections::HashMap;
use std::fmt::{self, Debug, Write};
use std::hash::{BuildHasherDefault, DefaultHasher, Hash, Hasher};

/// A map with a hash that is quick for numbers. Nobody chooses the keys here to do harm.
pub type Map<K, V> = HashMap<K, V, BuildHasherDefault<Mix>>;

/// The hash of a [`Map`].
#[derive(Default)]
pub struct Mix(u64);

impl Hasher for Mix {
    fn finish(&self) -> u64 {
        self.0 ^ (self.0 >> 32)
    }

    fn write(&mut self, bytes: &[u8]) {
        for eight in bytes.chunks(8) {
            let mut word = [0; 8];
            word[..eight.len()].copy_from_slice(eight);
            self.write_u64(u64::from_le_bytes(word));
        }
    }

    fn write_u8(&mut self, number: u8) {
        self.write_u64(number.into());
    }

    fn write_u32(&mut self, number: u32) {
        self.write_u64(number.into());
    }

    fn write_usize(&mut self, number: usize) {
        self.write_u64(number as u64);
    }

    fn write_u64(&mut self, number: u64) {
        self.0 = (self.0.rotate_left(5) ^ number).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    }
}

/// All values of one kind, numbered in the order in which they were first seen. Values with the same key `K` are equal.
#[derive(Debug)]
pub struct Parts<T, K = u128> {
    values: Vec<T>,
    numbers: Map<K, u32>,
    key: fn(&T) -> K,
}

impl<T: Debug> Default for Parts<T> {
    fn default() -> Self {
        Self::by(Digest::of)
    }
}

impl<T, K: Eq + Hash> Parts<T, K> {
    pub fn by(key: fn(&T) -> K) -> Self {
        Self { values: Vec::new(), numbers: Map::default(), key }
    }

    pub fn number(&mut self, value: T) -> u32 {
        let next = self.values.len() as u32;
        let number = *self.numbers.entry((self.key)(&value)).or_insert(next);
        if number == next {
            self.values.push(value);
        }
        number
    }

    pub fn get(&self, number: u32) -> &T {
        &self.values[number as usize]
    }
}

/// Fields that tell how long a node took to vote. Nothing but the length of a hand-over depends on them, and states
/// that differ in them alone would always be two.
const TIMES: [&str; 2] = ["micros", "round_trip"];

/// The text that `Debug` makes of a value, as 128 bits. The types of the protocol derive `Debug`, so it shows each of
/// their fields; those that write it themselves (owners, keys, moments, nodes) show all that tells two of them apart
/// here.
///
/// [`TIMES`] are left out. So is what follows the cause in a `Failed`: the votes and time of a request's last attempt decide
/// only its error message and the length of its pause.
#[derive(Debug)]
struct Digest {
    halves: [DefaultHasher; 2],
    skips: bool,
    /// The open braces of a `Failed`, and whether its cause has been written.
    failed: Option<(usize, bool)>,
}

impl Digest {
    fn of(value: &impl Debug) -> u128 {
        let mut halves = [DefaultHasher::new(), DefaultHasher::new()];
        halves[1].write_u8(1);
        let mut digest = Self { halves, skips: false, failed: None };
        // Writing to a hasher cannot fail.
        let _ = write!(digest, "{value:?}");
        let [high, low] = digest.halves.map(|half| half.finish());
        u128::from(high) << 64 | u128::from(low)
    }
}

impl Write for Digest {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        // The next field begins with a comma, and the end of all with a brace.
        self.skips &= !matches!(text, ", " | " }");
        self.skips |= TIMES.contains(&text);
        self.failed = match (self.failed, text) {
            (_, "failure") => Some((1, false)),
            (Some((1, _)), " }") => None,
            (Some((depth, past)), " }") => Some((depth - 1, past)),
            (Some((depth, past)), " { ") => Some((depth + 1, past)),
            (Some((depth, _)), "round") => Some((depth, true)),
            (failed, _) => failed,
        };
        if !self.skips && !self.failed.is_some_and(|(_, past)| past) {
            self.halves.iter_mut().for_each(|half| half.write(text.as_bytes()));
        }
        Ok(())
    }
}
