//! A client that caches keys gets an invalidation for each key that has changed since its script
//! has read it. With NOLOOP, the script's own writes must not count as such changes. So its job has
//! a log entry of its own, and this file replaces the states that the script has found with those
//! that the entry has left.
//!
//! A job that another group has forwarded returns both versions of its keys instead, because only
//! the client's node knows what the client has cached.

use std::collections::BTreeMap;

use nodesync_base::types::{Key, KeyState, Version};
use nodesync_protocol::{JobEnd, KeyVersions};
use nodesync_store::{StagedWrites, Store};

use super::requests::{LaunchedUnit, TentativeResult};

/// A forwarded job returns the versions of at most this many keys.
const VERSIONS_MAX: usize = 128;

/// Updates the results of a job whose entry, with these writes and this read set, is applied.
#[cold]
pub(super) fn note(
    store: &Store,
    staged: &StagedWrites,
    read_set: &[(Key, KeyState)],
    ran: &mut [LaunchedUnit],
) {
    // An entry that was done only in part has no version, so its client hears of its writes.
    let Some(version) = store.completions.version_of(staged.id) else { return };
    let mut left = BTreeMap::new();
    for write in &staged.records {
        let exists = write.record.is_live(store.time());
        let state = if exists { KeyState::Present(version) } else { KeyState::Absent(version) };
        left.insert(write.record.key(), state);
    }
    let after = |key: &Key, before: KeyState| left.get(&key[..]).copied().unwrap_or(before);
    for unit in ran {
        match &mut unit.result {
            TentativeResult::Staged(JobEnd::Done { read, .. }) => {
                read.iter_mut().for_each(|(key, state)| *state = after(key, *state));
            }
            TentativeResult::Staged(JobEnd::Forwarded(end)) => {
                let versions = read_set.iter().filter_map(|(key, state)| {
                    let before = version_in(store, *state).unwrap_or_default();
                    let after = version_in(store, after(key, *state))?;
                    Some(KeyVersions { key: key.clone(), before, after })
                });
                *end = KeyVersions::prepend(versions.take(VERSIONS_MAX).collect(), end);
            }
            _ => {}
        }
    }
}

/// The version of the value that a key has in this state, if it has one.
fn version_in(store: &Store, state: KeyState) -> Option<Version> {
    match state {
        KeyState::WrittenBy(id, true) => store.completions.version_of(id),
        state => state.version_of_value(),
    }
}
