//! Finds the indexes that cover a key. Each write of a document asks, so the answer must not take a
//! comparison with every index.

use std::iter;
use std::sync::Arc;

use bytes::Bytes;
use nodesync_base::values::steps;

use crate::Definition;

/// Each prefix with the name of its index, ascending. It follows from the definitions, so it has no
/// byte form. A clone shares it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Prefixes(Arc<Vec<(Bytes, Bytes)>>);

impl Prefixes {
    pub fn add(&mut self, definition: &Definition) {
        let entries = Arc::make_mut(&mut self.0);
        for prefix in definition.distinct_prefixes() {
            let entry = (prefix.clone(), definition.name.clone());
            entries.insert(entries.partition_point(|other| *other < entry), entry);
        }
    }

    pub fn remove(&mut self, index: &[u8]) {
        Arc::make_mut(&mut self.0).retain(|(_, name)| name != index);
    }

    /// The names of the indexes that cover a key, each once.
    pub fn covering<'a>(&'a self, key: &'a [u8]) -> impl Iterator<Item = &'a Bytes> {
        let up_to = |entries: &'a [(Bytes, Bytes)], bound: &[u8]| {
            &entries[..entries.partition_point(|(prefix, _)| **prefix <= *bound)]
        };
        // No prefix of a key sorts after the key.
        let mut rest = up_to(&self.0[..], key);
        iter::from_fn(move || {
            loop {
                let ((prefix, name), before) = rest.split_last()?;
                if key.starts_with(prefix) {
                    rest = before;
                    return Some(name);
                }
                steps::count(1);
                // The key's remaining prefixes sort before this one, so it begins with them too.
                let shared = iter::zip(key, &prefix[..]).take_while(|(own, other)| own == other);
                rest = up_to(before, &key[..shared.count()]);
            }
        })
    }

    /// The most indexes that cover one key.
    pub fn overlap_max(&self) -> usize {
        let distinct = self.0.chunk_by(|one, other| one.0 == other.0);
        distinct.map(|same| self.covering(&same[0].0).count()).max().unwrap_or(0)
    }
}
