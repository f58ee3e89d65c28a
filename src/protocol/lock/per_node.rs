//! A fixed-size array with one element per node. Up to five elements are stored inline, which saves
//! a lease an allocation.

use std::ops::{Deref, DerefMut};

/// Every lease reserves space for this many elements, even if it has fewer nodes.
const INLINE_NODES: usize = 5;

/// One value per node, in configured order.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) enum PerNode<T> {
    Few { values: [T; INLINE_NODES], nodes: u8 },
    Many(Box<[T]>),
}

impl<T: Copy + Default> PerNode<T> {
    pub(crate) fn new(nodes: usize) -> Self {
        match u8::try_from(nodes) {
            Ok(few) if nodes <= INLINE_NODES => {
                Self::Few { values: [T::default(); INLINE_NODES], nodes: few }
            }
            _ => Self::Many(vec![T::default(); nodes].into_boxed_slice()),
        }
    }
}

impl<T> Deref for PerNode<T> {
    type Target = [T];

    fn deref(&self) -> &[T] {
        match self {
            Self::Few { values, nodes } => &values[..usize::from(*nodes)],
            Self::Many(values) => values,
        }
    }
}

impl<T> DerefMut for PerNode<T> {
    fn deref_mut(&mut self) -> &mut [T] {
        match self {
            Self::Few { values, nodes } => &mut values[..usize::from(*nodes)],
            Self::Many(values) => values,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn per_node_storage_has_exactly_one_element_for_each_node() {
        for nodes in [1, INLINE_NODES, INLINE_NODES + 1, 64] {
            let mut places = PerNode::<usize>::new(nodes);
            places.iter_mut().enumerate().for_each(|(node, place)| *place = node);
            assert_eq!(places.to_vec(), (0..nodes).collect::<Vec<_>>());
            assert_eq!(places.get(nodes), None);
        }
    }
}
