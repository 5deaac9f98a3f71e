//! EXEC must fail if a watched key has changed since its WATCH. So the connection keeps each
//! watched key with the state (mainly the version) that WATCH has read, and EXEC sends those states
//! along for the store to compare.
//!
//! In a pipeline, EXEC may be sent before its WATCH is answered. The key then has a *pending*
//! state, which names that WATCH.

use std::collections::BTreeMap;

use nodesync_base::codec::Reader;
use nodesync_base::types::{KeyState, Version, WatchId};
use nodesync_commands::{Command, Watch};

/// The memory of a watched key besides its name.
const KEY_BYTES: usize = 96;

/// The state of a key whose WATCH has failed. No record has version 0, so EXEC finds a conflict.
pub(crate) const CHANGED: KeyState = KeyState::Present(Version(0));

/// An unanswered WATCH in a run (batch of commands).
#[derive(Debug)]
pub(crate) struct PendingWatch {
    /// The number of the run's commands before the WATCH.
    pub position: usize,
    /// The [`Watched::epoch`] of its keys.
    pub epoch: u64,
    /// The encoded command, unless the run keeps the WATCH out of the log.
    pub encoded: Vec<u8>,
    /// True if the WATCH takes effect atomically with the EXEC right after it. That EXEC then
    /// checks no states.
    pub is_absorbed: bool,
}

impl PendingWatch {
    /// The decoded command, unless the run keeps the WATCH out of the log.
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
    /// Replaces a pending state by the state that its WATCH has read, or else by [`CHANGED`].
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
    /// Increases when all keys are forgotten, so that the late answer to an earlier WATCH adds no
    /// key.
    pub epoch: u64,
}

impl Watched {
    /// Stores the result of a WATCH. A key that is already watched keeps its first state.
    pub fn add(&mut self, keys: &[&[u8]], states: &[KeyState]) {
        for (&key, &state) in keys.iter().zip(states) {
            if !self.states.contains_key(key) {
                self.states.insert(key.to_vec(), state);
                self.bytes += key.len() + KEY_BYTES;
            }
        }
    }

    /// Makes the next EXEC find a conflict. The empty name stands in for any number of keys.
    pub fn add_conflict(&mut self) {
        if self.states.insert(Vec::new(), CHANGED).is_none() {
            self.bytes += KEY_BYTES;
        }
    }

    /// Forgets all keys, and begins a new epoch.
    pub fn clear(&mut self) {
        self.epoch += 1;
        if !self.is_empty() {
            self.states = BTreeMap::new();
            self.bytes = 0;
        }
    }

    pub fn is_empty(&self) -> bool {
        self.states.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = (&[u8], KeyState)> {
        self.states.iter().map(|(key, state)| (&key[..], *state))
    }

    /// The memory of the watched keys.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The memory that further keys would take.
    pub fn bytes_of<'k>(keys: impl Iterator<Item = &'k [u8]>) -> usize {
        keys.map(|key| key.len() + KEY_BYTES).sum()
    }
}
