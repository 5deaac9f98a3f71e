//! A client may block on a key that another Raft group owns, and this node does not see that key
//! change. So the node asks the owner to *watch* the key, and the owner *reports* once when the key
//! has elements. A report is only a hint: a wrong one costs a pop that finds nothing.

use std::collections::BTreeMap;

use nodesync_base::clock::Now;
use nodesync_base::types::{Awaited, Key};

/// The kinds of elements that clients await at a key, each with the time at which its first client
/// blocked.
pub type Wants = Vec<(Awaited, Now)>;

/// An owner's report on a key: the number of elements, for some of the kinds that clients await.
pub type ElementCounts = Vec<(Awaited, u64)>;

/// The watches that this node has asked for, and the reports that it has not used yet.
#[derive(Debug, Default)]
pub(super) struct RemoteKeys {
    /// A report ends a watch, and empties its wants. The key stays here, because a change of the
    /// wants may have crossed the report and begun another watch.
    watched: BTreeMap<Key, Wants>,
    reports: BTreeMap<Key, ElementCounts>,
}

impl RemoteKeys {
    /// True if the owner of a key may be watching it for this node.
    pub fn is_watched(&self, key: &Key) -> bool {
        self.watched.contains_key(key)
    }

    /// Stores a report. False if no client waits for the key any more.
    pub fn add_report(&mut self, key: &Key, counts: ElementCounts) -> bool {
        let Some(wants) = self.watched.get_mut(key) else { return false };
        wants.clear();
        self.reports.insert(key.clone(), counts);
        true
    }

    /// Takes out the latest report on a key.
    pub fn take_report(&mut self, key: &Key) -> Option<ElementCounts> {
        self.reports.remove(key)
    }

    /// Sets the wants at a key; empty wants end the watch. Returns them if they have changed,
    /// because the owner must then be told.
    pub fn set_wants(&mut self, key: &Key, wants: Wants) -> Option<(Key, Wants)> {
        let has_changed = if wants.is_empty() {
            self.watched.remove(key).is_some()
        } else {
            self.watched.insert(key.clone(), wants.clone()).as_ref() != Some(&wants)
        };
        has_changed.then(|| (key.clone(), wants))
    }
}
