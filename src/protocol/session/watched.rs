//! The keys of WATCH, each with its state at that time.

use std::collections::BTreeMap;

use crate::types::KeyState;

/// The memory of a watched key besides its name.
const KEY_BYTES: usize = 96;

/// Watched keys. A client may watch millions, so their memory is counted as they are added.
#[derive(Debug, Default)]
pub(super) struct Watched {
    states: BTreeMap<Vec<u8>, KeyState>,
    bytes: usize,
}

impl Watched {
    /// Adds a key. A key that is already watched keeps its first state.
    pub fn add(&mut self, key: &[u8], state: KeyState) {
        if !self.states.contains_key(key) {
            self.states.insert(key.to_vec(), state);
            self.bytes += key.len() + KEY_BYTES;
        }
    }

    /// Forgets all keys.
    pub fn clear(&mut self) {
        if !self.is_empty() {
            *self = Watched::default();
        }
    }

    /// True if no key is watched.
    pub fn is_empty(&self) -> bool {
        self.states.is_empty()
    }

    /// The keys with their states.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], KeyState)> {
        self.states.iter().map(|(key, state)| (&key[..], *state))
    }

    /// Their memory.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The memory that further keys would take.
    pub fn bytes_of<'k>(keys: impl Iterator<Item = &'k [u8]>) -> usize {
        keys.map(|key| key.len() + KEY_BYTES).sum()
    }
}
