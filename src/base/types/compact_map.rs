//! An ordered map for tables that hold very many maps, most of them with one entry.
//!
//! A `BTreeMap` allocates a node for eleven entries at its first insertion. So a table with one
//! such map for each channel or key would be mostly empty nodes.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::mem;

/// The most entries of a sorted list. An insertion copies the list.
const LIST_LEN_MAX: usize = 64;

/// The memory of `len` entries of type `T` in a large `BTreeMap` or `BTreeSet`. Its nodes are a
/// little more than half full after insertions in order, and two thirds after random ones.
pub const fn tree_bytes<T>(len: usize) -> usize {
    len * (size_of::<T>() * 9 / 5 + 4)
}

/// An ordered map whose memory is proportional to its length.
#[derive(Clone, Debug)]
pub struct CompactMap<K, V>(Entries<K, V>);

#[derive(Clone, Debug)]
enum Entries<K, V> {
    /// Ascending, and without spare capacity.
    List(Vec<(K, V)>),
    #[expect(clippy::box_collection, reason = "the map would be a third larger without the box")]
    Tree(Box<BTreeMap<K, V>>),
}

impl<K, V> Default for CompactMap<K, V> {
    fn default() -> CompactMap<K, V> {
        CompactMap(Entries::List(Vec::new()))
    }
}

impl<K: PartialEq, V: PartialEq> PartialEq for CompactMap<K, V> {
    fn eq(&self, other: &CompactMap<K, V>) -> bool {
        self.iter().eq(other.iter())
    }
}

impl<K, V> CompactMap<K, V> {
    /// The number of entries.
    pub fn len(&self) -> usize {
        match &self.0 {
            Entries::List(list) => list.len(),
            Entries::Tree(tree) => tree.len(),
        }
    }

    /// True if there are no entries.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The memory of its entries, without the memory that keys and values point to.
    pub fn own_bytes(&self) -> usize {
        match &self.0 {
            Entries::List(list) => size_of_val(&list[..]),
            // The root is nearly empty, and that matters in a small tree.
            Entries::Tree(tree) => tree_bytes::<(K, V)>(tree.len() + 8),
        }
    }

    /// The entries in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = (&K, &V)> + Clone {
        let (list, tree) = match &self.0 {
            Entries::List(list) => (&list[..], Default::default()),
            Entries::Tree(tree) => (&[][..], tree.iter()),
        };
        list.iter().map(|(key, value)| (key, value)).chain(tree)
    }

    /// The keys in ascending order.
    pub fn keys(&self) -> impl Iterator<Item = &K> {
        self.iter().map(|(key, _)| key)
    }

    /// The values in the order of their keys.
    pub fn values(&self) -> impl Iterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }
}

impl<K: Ord, V> CompactMap<K, V> {
    /// The value of a key.
    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        match &self.0 {
            Entries::List(list) => search(list, key).ok().map(|at| &list[at].1),
            Entries::Tree(tree) => tree.get(key),
        }
    }

    /// The value of a key, to change it.
    pub fn get_mut<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<&mut V>
    where
        K: Borrow<Q>,
    {
        match &mut self.0 {
            Entries::List(list) => search(list, key).ok().map(|at| &mut list[at].1),
            Entries::Tree(tree) => tree.get_mut(key),
        }
    }

    /// Sets the value of a key, and returns its former value.
    pub fn insert(&mut self, key: K, value: V) -> Option<V> {
        let list = match &mut self.0 {
            Entries::List(list) => list,
            Entries::Tree(tree) => return tree.insert(key, value),
        };
        let at = match search(list, &key) {
            Ok(at) => return Some(mem::replace(&mut list[at].1, value)),
            Err(at) => at,
        };
        list.reserve_exact(1);
        list.insert(at, (key, value));
        if list.len() > LIST_LEN_MAX {
            self.0 = Entries::Tree(Box::new(mem::take(list).into_iter().collect()));
        }
        None
    }

    /// Removes a key, and returns its value.
    pub fn remove<Q: Ord + ?Sized>(&mut self, key: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        match &mut self.0 {
            Entries::List(list) => {
                let (_, value) = list.remove(search(list, key).ok()?);
                list.shrink_to_fit();
                Some(value)
            }
            Entries::Tree(tree) => {
                let value = tree.remove(key);
                // Only at half of the bound, or a length near it would convert at each change.
                if tree.len() <= LIST_LEN_MAX / 2 {
                    self.0 = Entries::List(mem::take(&mut **tree).into_iter().collect());
                }
                value
            }
        }
    }
}

fn search<K: Borrow<Q>, V, Q: Ord + ?Sized>(list: &[(K, V)], key: &Q) -> Result<usize, usize> {
    list.binary_search_by(|(own, _)| own.borrow().cmp(key))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn it_equals_a_tree_while_it_grows_and_shrinks(
            added in prop::collection::vec(0..100u8, 0..300),
            removed in prop::collection::vec(0..100u8, 0..300),
        ) {
            let (mut map, mut model) = (CompactMap::default(), BTreeMap::new());
            for (value, key) in added.into_iter().enumerate() {
                prop_assert_eq!(map.insert(key, value), model.insert(key, value));
            }
            for key in removed {
                prop_assert!(map.iter().eq(&model));
                prop_assert_eq!(map.get(&key), model.get(&key));
                prop_assert_eq!(map.remove(&key), model.remove(&key));
            }
            prop_assert_eq!(map.len(), model.len());
        }
    }
}
