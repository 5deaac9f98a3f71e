//! The keys of WATCH, each with its state at that time.

use std::collections::BTreeMap;

use nodesync_base::codec::Reader;
use nodesync_base::types::{KeyState, Version, WatchId};
use nodesync_commands::{Command, Watch};

/// The memory of a watched key besides its name.
const KEY_BYTES: usize = 96;

/// The state of a key whose WATCH has failed. No record has version 0, so EXEC finds a conflict.
pub(crate) const CHANGED: KeyState = KeyState::Present(Version(0));

/// A WATCH in a run.
#[derive(Debug)]
pub(crate) struct PendingWatch {
    /// The number of commands before it.
    pub position: usize,
    /// The [`Watched::epoch`] of its keys.
    pub epoch: u64,
    /// The command, unless the run keeps it out of the log.
    pub encoded: Vec<u8>,
    /// True if it takes effect at the moment of the EXEC right after it, which checks no states.
    pub is_absorbed: bool,
}

impl PendingWatch {
    /// The command, unless the run keeps it out of the log.
    pub fn command(&self) -> Option<Watch<'_>> {
        match Command::decode(&mut Reader::new(&self.encoded)) {
            Ok(Command::Watch(watch)) => Some(watch),
            _ => None,
        }
    }
}

/// The answers to the WATCHes that were in flight when their EXEC joined a run.
#[derive(Debug)]
pub(crate) struct LateStates {
    /// The number of commands before the EXEC.
    pub position: usize,
    pub answers: Vec<(WatchId, Vec<KeyState>)>,
}

impl LateStates {
    /// Replaces a pending state by the one that its WATCH has found.
    pub fn fill_in(&self, state: &mut KeyState) {
        let KeyState::Pending(id, nth) = *state else { return };
        let answer = self.answers.iter().find(|(answered, _)| *answered == id);
        *state = answer.map_or(CHANGED, |(_, states)| states[nth as usize]);
    }
}

/// Watched keys. A client may watch millions, so their memory is counted as they are added.
#[derive(Debug, Default)]
pub(crate) struct Watched {
    states: BTreeMap<Vec<u8>, KeyState>,
    bytes: usize,
    /// Increases when all keys are forgotten. The late answer to an earlier WATCH adds none.
    pub epoch: u64,
}

impl Watched {
    /// Adds a key. A key that is already watched keeps its first state.
    pub fn add(&mut self, key: &[u8], state: KeyState) {
        if !self.states.contains_key(key) {
            self.states.insert(key.to_vec(), state);
            self.bytes += key.len() + KEY_BYTES;
        }
    }

    /// Watches a key that counts as changed. The empty name stands in for any number of keys.
    pub fn add_conflict(&mut self) {
        if self.states.insert(Vec::new(), CHANGED).is_none() {
            self.bytes += KEY_BYTES;
        }
    }

    /// Forgets all keys.
    pub fn clear(&mut self) {
        self.epoch += 1;
        if !self.is_empty() {
            self.states = BTreeMap::new();
            self.bytes = 0;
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
