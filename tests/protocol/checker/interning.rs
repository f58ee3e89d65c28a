//! Interning: each distinct client, node, call and wire is stored once and named by a number.
//!
//! A global state is then a few numbers. Millions of states share some ten thousand parts, so each transition of a part
//! is computed once. Parts are compared by their derived `Eq`, so a new field of the protocol tells states apart.

use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hash, Hasher};
use std::rc::Rc;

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

/// Distinct values of one type, numbered in the order in which they were first seen.
#[derive(Debug)]
pub struct Parts<T> {
    values: Vec<Rc<T>>,
    numbers: Map<Rc<T>, u32>,
}

impl<T> Default for Parts<T> {
    fn default() -> Self {
        Self { values: Vec::new(), numbers: Map::default() }
    }
}

impl<T: Eq + Hash> Parts<T> {
    pub fn number(&mut self, value: T) -> u32 {
        if let Some(number) = self.numbers.get(&value) {
            return *number;
        }
        let number = self.values.len() as u32;
        let value = Rc::new(value);
        self.values.push(Rc::clone(&value));
        self.numbers.insert(value, number);
        number
    }

    pub fn get(&self, number: u32) -> &T {
        &self.values[number as usize]
    }
}
