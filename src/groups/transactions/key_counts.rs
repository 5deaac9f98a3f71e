//! A multiset of keys, for the node that coordinates transactions across Raft groups. That node
//! must know whether any of its attempts uses a key: to make other requests queue, or to keep a
//! read from missing a commit that is not applied yet. Several attempts may use the same key.

use std::collections::BTreeMap;

use nodesync_base::types::Key;

/// Keys, each with the number of attempts that have added it.
#[derive(Default)]
pub(super) struct KeyCounts(BTreeMap<Key, usize>);

impl KeyCounts {
    pub fn add<'a>(&mut self, keys: impl IntoIterator<Item = &'a Key>) {
        for key in keys {
            *self.0.entry(key.clone()).or_default() += 1;
        }
    }

    /// Undoes an [`KeyCounts::add`] of these keys.
    pub fn remove<'a>(&mut self, keys: impl IntoIterator<Item = &'a Key>) {
        for key in keys {
            let count = self.0.get_mut(key).expect("an attempt removes the keys that it has added");
            *count -= 1;
            if *count == 0 {
                self.0.remove(key);
            }
        }
    }

    pub fn contains(&self, key: &[u8]) -> bool {
        self.0.contains_key(key)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
