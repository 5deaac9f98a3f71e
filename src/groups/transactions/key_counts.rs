//! The coordinator must know whether any transaction attempt uses a key, and several attempts may
//! use the same key. So it keeps the keys in a multiset.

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
