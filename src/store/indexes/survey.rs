//! Adds up the cold documents of a build before it loads any.
//!
//! Indexed documents stay resident. A build that found out by loading them that they do not fit
//! would fill the node first, and writes would get OOM meanwhile, also after each start.

use nodesync_base::types::Record;
use nodesync_search::Definition;

use super::documents::is_document_of;
use crate::Store;
use crate::records::base::Base;

/// A turn ends with the slot in which it has passed this many records.
const TURN_RECORDS: usize = 8 << 10;

/// The progress through the slots that a build has yet to read.
#[derive(Default)]
pub(super) struct Survey {
    slots: usize,
    /// The least memory that the cold documents of those slots take once they are loaded.
    pub cold_bytes: u64,
}

impl Survey {
    /// Works for one turn. False if it has nothing more to add.
    pub fn work(&mut self, store: &Store, definition: &Definition, bases: &[(u16, Base)]) -> bool {
        // Only its value tells whether a document passes a FILTER.
        let is_known = definition.filter.is_none();
        let may_exceed = store.memory.disk_max() > 0
            && store.stats().memory() > store.indexes.small_build_bytes();
        if !is_known || !may_exceed {
            return false;
        }
        let time = store.time();
        let is_document = |it: &&Record| is_document_of(definition, it) && it.is_live(time);
        let mut visited = 0;
        while visited < TURN_RECORDS {
            let Some((_, base)) = bases.get(self.slots) else { return false };
            let documents = base.iter().inspect(|_| visited += 1).filter(is_document);
            self.cold_bytes += documents.map(|it| it.cold_bytes() as u64).sum::<u64>();
            self.slots += 1;
        }
        true
    }
}
