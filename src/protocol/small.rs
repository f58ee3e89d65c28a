//! A map and a sort for a few dozen elements, such as one for each node.
//!
//! `BTreeMap` and the sorts of `std` are compiled again for each type and each comparison, and every user of the library
//! waits for that. At this size they are no faster.

use std::cmp::Ordering;

/// A map that iterates in the order of its keys. Inserting and removing take linear time.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct SmallMap<K, V>(Vec<(K, V)>);

impl<K, V> Default for SmallMap<K, V> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<K: Ord, V> SmallMap<K, V> {
    fn search(&self, key: &K) -> Result<usize, usize> {
        self.0.binary_search_by(|(other, _)| other.cmp(key))
    }

    pub(crate) fn get(&self, key: &K) -> Option<&V> {
        self.search(key).ok().map(|index| &self.0[index].1)
    }

    pub(crate) fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        self.search(key).ok().map(|index| &mut self.0[index].1)
    }

    pub(crate) fn get_or_insert_with(&mut self, key: K, value: impl FnOnce() -> V) -> &mut V {
        let index = self.search(&key).unwrap_or_else(|index| {
            self.0.insert(index, (key, value()));
            index
        });
        &mut self.0[index].1
    }

    pub(crate) fn insert(&mut self, key: K, value: V) {
        match self.search(&key) {
            Ok(index) => self.0[index].1 = value,
            Err(index) => self.0.insert(index, (key, value)),
        }
    }

    pub(crate) fn remove(&mut self, key: &K) -> Option<V> {
        self.search(key).ok().map(|index| self.0.remove(index).1)
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &K> {
        self.0.iter().map(|(key, _)| key)
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &V> {
        self.0.iter().map(|(_, value)| value)
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (&K, &mut V)> {
        self.0.iter_mut().map(|(key, value)| (&*key, value))
    }
}

/// A stable sort. It takes quadratic time.
pub(crate) fn sort_few_by<T>(items: &mut [T], compare: impl Fn(&T, &T) -> Ordering) {
    for unsorted in 1..items.len() {
        let mut index = unsorted;
        while index > 0 && compare(&items[index - 1], &items[index]).is_gt() {
            items.swap(index - 1, index);
            index -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_sort_agrees_with_the_stable_sort_of_std(mut items in prop::collection::vec((0..5_u8, any::<u8>()), 0..30)) {
            let mut expected = items.clone();
            expected.sort_by_key(|item| item.0);
            sort_few_by(&mut items, |a, b| a.0.cmp(&b.0));
            prop_assert_eq!(items, expected);
        }

        #[test]
        fn the_map_agrees_with_a_btree_map(steps in prop::collection::vec((0..3, 0..8_u8, any::<u8>()), 0..40)) {
            let (mut map, mut expected) = (SmallMap::default(), BTreeMap::new());
            for (operation, key, value) in steps {
                match operation {
                    0 => {
                        map.insert(key, value);
                        expected.insert(key, value);
                    }
                    1 => prop_assert_eq!(map.remove(&key), expected.remove(&key)),
                    _ => prop_assert_eq!(map.get_or_insert_with(key, || value), expected.entry(key).or_insert(value)),
                }
                prop_assert_eq!(map.get(&key), expected.get(&key));
                prop_assert!(map.iter_mut().eq(expected.iter_mut()));
            }
        }
    }
}
