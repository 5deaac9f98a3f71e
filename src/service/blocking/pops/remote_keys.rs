//! The keys of other groups that this node's clients wait for. Their owners watch them, and report
//! their elements. A report is a hint: a wrong one costs a pop that finds nothing.

use std::collections::BTreeMap;

use nodesync_base::clock::Now;
use nodesync_base::types::{Awaited, Key};

/// What clients wait for at a key, each with the moment at which the first of them came.
pub type Wants = Vec<(Awaited, Now)>;

/// The number of elements that the owner of a key has reported for some of its wants.
pub type Counts = Vec<(Awaited, u64)>;

/// The watches and the reports.
#[derive(Debug, Default)]
pub(super) struct RemoteKeys {
    /// The wants are empty after a report, which ends a watch. A change that has crossed the report
    /// may have begun another one.
    watched: BTreeMap<Key, Wants>,
    reports: BTreeMap<Key, Counts>,
}

impl RemoteKeys {
    /// True if the owner of a key may watch it.
    pub fn is_watched(&self, key: &Key) -> bool {
        self.watched.contains_key(key)
    }

    /// Takes a report. False if no client waits for it any more.
    pub fn add_report(&mut self, key: &Key, counts: Counts) -> bool {
        let Some(wants) = self.watched.get_mut(key) else { return false };
        wants.clear();
        self.reports.insert(key.clone(), counts);
        true
    }

    /// Takes out the latest report on a key.
    pub fn take_report(&mut self, key: &Key) -> Option<Counts> {
        self.reports.remove(key)
    }

    /// Sets the wants at a key; none end its watch. Returns them if the owner must hear of it.
    pub fn set_wants(&mut self, key: &Key, wants: Wants) -> Option<(Key, Wants)> {
        let has_changed = if wants.is_empty() {
            self.watched.remove(key).is_some()
        } else {
            self.watched.insert(key.clone(), wants.clone()).as_ref() != Some(&wants)
        };
        has_changed.then(|| (key.clone(), wants))
    }
}
