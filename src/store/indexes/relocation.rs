//! Lets defragmentation move the documents of indexes, and the indexes themselves.
//!
//! The writer replaces a document by a copy, and adds the copy to the backlogs. Each builder then
//! exchanges its own share, which needs no indexing and no working memory. The original is freed
//! with the last version of an index that holds it, so running queries are not affected.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use nodesync_base::types::{Database, Record};
use nodesync_base::values::{PathCopy, Relocatable, Relocation};
use nodesync_search::{Catalog, Definition};

use super::documents::is_document_of;
use super::shared::Indexes;

/// The walk waits while one index keeps more bytes of moved documents.
const MOVED_BYTES_MAX: usize = 4 << 20;

/// The longest wait for a builder: about one turn. A busy builder is never free otherwise.
const BUILDER_WAIT: Duration = Duration::from_millis(1);

/// The documents that one step of a walk moves.
pub(crate) struct DocumentMoves {
    catalog: Arc<Catalog>,
    /// The names of the discarded indexes, which hold no documents. Ascending.
    discarded: Vec<Bytes>,
    /// Those of the indexes that read existing keys. They may take an original after it has moved.
    building: Vec<Bytes>,
    /// Each copy, with the bytes that have moved.
    moved: Vec<(Record, usize)>,
}

impl DocumentMoves {
    /// True if a record moves as a document. Any other one moves only if it is not shared.
    pub fn covers(&self, record: &Record) -> bool {
        let is_building = |it: &Arc<Definition>| self.building.binary_search(&it.name).is_ok();
        !self.catalog.is_empty()
            && self.holders(record).next().is_some()
            && !self.holders(record).any(is_building)
            && !record.is_cold()
            && Database::of(record.key()) == Database::ZERO
    }

    /// The indexes that hold a record, or are about to.
    fn holders<'a>(&'a self, record: &'a Record) -> impl Iterator<Item = &'a Arc<Definition>> {
        self.catalog.covering(record.key()).filter(move |it| {
            is_document_of(it, record) && self.discarded.binary_search(&it.name).is_err()
        })
    }

    /// Notes the copy that has replaced a document.
    pub fn note(&mut self, copy: Record, moved_bytes: usize) {
        self.moved.push((copy, moved_bytes));
    }
}

impl Indexes {
    /// Begins a step over the slots. `None` while an index keeps too many originals.
    pub(crate) fn begin_moves(&self) -> Option<DocumentMoves> {
        let backlogs = self.backlogs.lock();
        let (discarded, building, moved) = Default::default();
        let catalog = Arc::clone(&backlogs.catalog);
        let mut moves = DocumentMoves { catalog, discarded, building, moved };
        for (index, backlog) in backlogs.active() {
            if backlog.moves.bytes > MOVED_BYTES_MAX {
                return None;
            }
            let name = &index.definition().name;
            if index.is_discarded() {
                moves.discarded.push(name.clone());
            } else if index.has_build(backlog) {
                moves.building.push(name.clone());
            }
        }
        Some(moves)
    }

    /// Ends that step, and hands its copies to the indexes.
    pub(crate) fn end_moves(&self, moves: DocumentMoves) {
        if moves.moved.is_empty() {
            return;
        }
        let mut backlogs = self.backlogs.lock();
        for (copy, bytes) in &moves.moved {
            for definition in moves.holders(copy) {
                if let Some(backlog) = backlogs.wake(&definition.name) {
                    backlog.put_moved(copy.clone(), *bytes);
                }
            }
        }
        self.has_news.store(true, Ordering::Relaxed);
    }

    /// Takes a [step](PathCopy::step) through the index with this number. The indexes of labels
    /// come last. Returns false if the index is busy, and `None` after the last one.
    pub(crate) fn relocate(
        &self,
        number: usize,
        path: &mut Vec<usize>,
        relocation: &mut Relocation<'_>,
    ) -> Option<bool> {
        let backlogs = self.backlogs.lock();
        let count = backlogs.indexes.len();
        let index = backlogs.indexes.values().nth(number).map(|(index, _)| Arc::clone(index));
        drop(backlogs);
        if let Some(index) = index {
            let Some(mut builder) = index.builder.try_lock_for(BUILDER_WAIT) else {
                return Some(false);
            };
            PathCopy::step(relocation, path, |walk| builder.relocate(walk));
            return Some(true);
        }
        // The writer takes this lock for each entry too.
        let mut state = self.labels.state.write();
        let labels = &mut state.databases.get_mut(number - count)?.index;
        if let Some(moved) = PathCopy::step(relocation, path, |walk| labels.relocated(walk)) {
            *labels = moved;
        }
        Some(true)
    }
}
