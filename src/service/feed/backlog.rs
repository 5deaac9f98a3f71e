//! Older changes of keys that the command CHANGES can no longer return from the change feed, but
//! that Redis replicas can still get. A *position* is the index of a log entry.
//!
//! CHANGES returns the whole value of each change, so a few SETBITs on a long string fill the feed.
//! A replica needs only their deltas (the changed bytes), and the backlog keeps the changes in that
//! short form.

use std::collections::VecDeque;

use nodesync_base::types::Index;
use nodesync_store::Change;

/// The short forms of whole entries, up to the position at which CHANGES begins.
#[derive(Debug)]
pub struct Backlog {
    changes: VecDeque<Change>,
    bytes: usize,
    /// The earliest position from which no change is missing.
    oldest: Index,
}

impl Backlog {
    /// An empty backlog, which lacks the changes up to this entry.
    pub fn after(oldest: Index) -> Backlog {
        Backlog { changes: VecDeque::new(), bytes: 0, oldest }
    }

    pub fn changes(&self) -> &VecDeque<Change> {
        &self.changes
    }

    /// The memory of the kept changes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The earliest position from which no change is missing.
    pub fn oldest(&self) -> Index {
        self.oldest
    }

    /// Adds the next changes, without the values that a replica does not need.
    pub fn extend(&mut self, changes: &[Change]) {
        for change in changes.iter().filter(|change| !change.is_implied()) {
            let mut change = change.clone();
            change.shorten();
            self.bytes += change.bytes();
            self.changes.push_back(change);
        }
    }

    /// Moves the changes of the oldest entry to `old`. False if the backlog is empty.
    pub fn drop_entry(&mut self, old: &mut Vec<Change>) -> bool {
        let Some((index, bytes)) = move_oldest_entry(&mut self.changes, old) else { return false };
        self.bytes -= bytes;
        self.oldest = index;
        true
    }

    /// All changes, for a caller that frees them later.
    pub fn into_changes(self) -> VecDeque<Change> {
        self.changes
    }
}

/// Moves the changes of the oldest entry to `old`, and returns that entry's index and memory. An
/// entry goes as a whole, because its changes are only useful together.
pub fn move_oldest_entry(
    changes: &mut VecDeque<Change>,
    old: &mut Vec<Change>,
) -> Option<(Index, usize)> {
    let index = changes.front()?.index;
    let count = changes.iter().take_while(|change| change.index == index).count();
    let bytes = changes.range(..count).map(Change::bytes).sum();
    old.extend(changes.drain(..count));
    Some((index, bytes))
}
