//! Interning: each distinct client, node, call and wire is stored once and named by a number.
//!
//! A global state is then a few numbers. Millions of states share some ten thousand parts, so each
//! transition of a part is computed once. Parts are compared by their derived `Eq`, so a new field
//! of the protocol tells states apart.

use std::hash::Hash;
use std::rc::Rc;

use crate::search::Map;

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
