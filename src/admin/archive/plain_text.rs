//! Finds the objects of an archive that are plain text although their cluster encrypted.

use std::collections::BTreeMap;
use std::sync::Arc;

use nodesync_base::types::{Encryption, Index, counted};
use nodesync_persistence::archive::history::{ObjectForm, Replay};

/// The cluster's keys from each index on, as a replay has found them.
#[derive(Default)]
pub struct KeyHistory(BTreeMap<Index, Arc<Encryption>>);

/// A sentence on the plain objects of one log.
pub enum PlainText {
    /// The cluster has encrypted at their time.
    Leaked(String),
    /// They follow encrypted ones. Below feature level 11 no log says whether that was meant.
    Unexplained(String),
}

impl KeyHistory {
    /// Takes the keys of a replay's present state.
    pub fn note(&mut self, replay: &Replay<'_>) {
        let keys = replay.writer.store().metadata().encryption();
        if self.0.last_key_value().is_none_or(|(_, latest)| *latest != keys) {
            self.0.insert(replay.index(), keys);
        }
    }

    /// Judges the objects of the log, which ascend by index.
    pub fn judge(&self, objects: &[ObjectForm]) -> Option<PlainText> {
        // A snapshot does not show when encryption began: it may be uploaded long after its index.
        let encrypted = || objects.iter().filter(|it| it.is_encrypted && !it.is_snapshot);
        let first = encrypted().next().map_or(Index::MAX, |it| it.index);
        let last = encrypted().next_back().map_or(0, |it| it.index);
        // After a removal of the key, the members also upload their backlog as plain text.
        let removal = self.0.iter().rfind(|(_, keys)| ***keys == Encryption::Off);
        let excused_until = removal.map_or(0, |(index, _)| self.end_of(*index));
        let suspects: Vec<&ObjectForm> = objects
            .iter()
            .filter(|it| !it.is_encrypted && it.index >= excused_until)
            .filter(|it| self.is_on_at(it.index) || it.index > first)
            .collect();
        let oldest = suspects.first()?;
        let count = counted(suspects.len(), "object is", "objects are");
        let text = format!("{count} plain text, from {} on", oldest.location);
        Some(if oldest.index < last || suspects.iter().any(|it| self.is_on_at(it.index)) {
            PlainText::Leaked(format!("{text}, although the cluster encrypted"))
        } else {
            PlainText::Unexplained(format!("{text}, after encrypted ones"))
        })
    }

    fn is_on_at(&self, index: Index) -> bool {
        self.0.range(..=index).next_back().is_some_and(|(_, keys)| keys.is_on())
    }

    /// The index of the next change after this one.
    fn end_of(&self, change: Index) -> Index {
        self.0.range(change + 1..).next().map_or(Index::MAX, |(index, _)| *index)
    }
}
