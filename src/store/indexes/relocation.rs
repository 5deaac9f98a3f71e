//! Lets defragmentation move the documents of indexes, and the indexes themselves.
//!
//! The writer replaces a document by a copy, and adds the copy to the backlogs. Each builder then
//! exchanges its own share, which needs no indexing and no working memory. The original is freed
//! with the last version of an index that holds it, so running queries are not affected.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use nodesync_base::types::{Database, Record};
use nodesync_base::values::{PathCopy, Relocatable, Relocation};
use nodesync_search::Definition;

use super::documents::is_document_of;
use super::shared::Indexes;

/// The walk waits while one index keeps more bytes of moved documents.
const MOVED_BYTES_MAX: usize = 4 << 20;

/// The longest wait for a builder: about one turn. A busy builder is never free otherwise.
const BUILDER_WAIT: Duration = Duration::from_millis(1);

/// The documents that one step of a walk moves.
pub(crate) struct DocumentMoves {
    /// The indexes that can follow a move.
    following: Vec<Arc<Definition>>,
    /// The indexes that read existing keys. They may take an original after it has moved.
    building: Vec<Arc<Definition>>,
    /// Each copy, with the bytes that have moved.
    moved: Vec<(Record, usize)>,
}

impl DocumentMoves {
    /// True if a record moves as a document. Any other one moves only if it is not shared.
    pub fn covers(&self, record: &Record) -> bool {
        let is_in = |indexes: &[Arc<Definition>]| {
            indexes.iter().any(|definition| is_document_of(definition, record))
        };
        is_in(&self.following)
            && !is_in(&self.building)
            && !record.is_cold()
            && Database::of(record.key()) == Database::ZERO
    }

    /// Notes the copy that has replaced a document.
    pub fn note(&mut self, copy: Record, moved_bytes: usize) {
        self.moved.push((copy, moved_bytes));
    }
}

impl Indexes {
    /// Begins a step over the slots. `None` while an index keeps too many originals.
    pub(crate) fn begin_moves(&self) -> Option<DocumentMoves> {
        let (following, building, moved) = Default::default();
        let mut moves = DocumentMoves { following, building, moved };
        for (index, backlog) in self.backlogs.lock().indexes.values() {
            if backlog.moves.bytes > MOVED_BYTES_MAX {
                return None;
            }
            // A discarded index holds no documents.
            if !index.is_discarded() {
                let has_build = index.has_build(backlog);
                let list = if has_build { &mut moves.building } else { &mut moves.following };
                list.push(Arc::clone(index.definition()));
            }
        }
        Some(moves)
    }

    /// Ends that step, and hands its copies to the indexes.
    pub(crate) fn end_moves(&self, moves: DocumentMoves) {
        if moves.moved.is_empty() {
            return;
        }
        for (index, backlog) in self.backlogs.lock().indexes.values_mut() {
            let is_own = |(copy, _): &&(Record, usize)| is_document_of(index.definition(), copy);
            for (copy, bytes) in moves.moved.iter().filter(is_own) {
                backlog.put_moved(copy.clone(), *bytes);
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
        let all = self.all();
        if let Some(index) = all.get(number) {
            let Some(mut builder) = index.builder.try_lock_for(BUILDER_WAIT) else {
                return Some(false);
            };
            PathCopy::step(relocation, path, |walk| builder.relocate(walk));
            return Some(true);
        }
        // The writer takes this lock for each entry too.
        let mut state = self.labels.state.write();
        let labels = &mut state.databases.get_mut(number - all.len())?.index;
        if let Some(moved) = PathCopy::step(relocation, path, |walk| labels.relocated(walk)) {
            *labels = moved;
        }
        Some(true)
    }
}
