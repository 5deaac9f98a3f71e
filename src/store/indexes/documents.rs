//! Indexed documents stay resident: queries return their fields, and a removal needs the old ones.
//!
//! A builder meets cold documents after FT.CREATE, a start or a move of slots. It loads them, and
//! the writer then promotes those very records. So the store and all indexes share one copy.

use std::collections::BTreeSet;
use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use nodesync_base::types::{Consumer, Database, KeyType, NoMemory, Record, Replicated};
use nodesync_base::values::cold;
use nodesync_base::values::{Kind, ObjectType};
use nodesync_search::schema::Source;
use nodesync_search::{Catalog, Definition, Index};
use parking_lot::{Mutex, RwLock};

use crate::Store;
use crate::records::map::Map;

/// Why a cold document was not loaded.
pub(super) enum LoadError {
    NoMemory(NoMemory),
    Damaged,
}

/// True if a record has the type and the prefix of an index's documents. It may be a stub.
pub(super) fn is_document_of(definition: &Definition, record: &Record) -> bool {
    let object_type = match definition.source {
        Source::Hash => ObjectType::Collection(Kind::Hash),
        Source::Json => ObjectType::Json,
    };
    record.key_type() == Some(KeyType::Object(object_type))
        && definition.covers(record.key())
        && !definition.skips(record.version())
}

/// Decides which records stay in memory for the indexes, and brings cold ones back.
///
/// Invariant: a loaded document that must stay resident remains here until the writer takes it.
#[derive(Default)]
pub struct ResidentDocuments {
    catalog: Arc<Replicated<Catalog>>,
    /// The cold documents that builders have loaded. This lock comes before those of slots.
    loaded: Mutex<Map>,
    /// The names of the discarded indexes. No other lock is taken under this one.
    released: RwLock<BTreeSet<Bytes>>,
    /// True if that set has grown since [`ResidentDocuments::take_release`].
    has_release: AtomicBool,
}

impl ResidentDocuments {
    pub(super) fn new(catalog: Arc<Replicated<Catalog>>) -> ResidentDocuments {
        ResidentDocuments { catalog, ..ResidentDocuments::default() }
    }

    /// True if an index may share the value of this record, so that a demotion would free nothing.
    pub fn must_stay_resident(&self, record: &Record) -> bool {
        let holds = |it: &Definition| {
            is_document_of(it, record)
                && !self.released.read().contains(&it.name)
                && !Index::filters_out(it, record)
        };
        !record.is_text()
            && !record.is_cold()
            && Database::of(record.key()) == Database::ZERO
            && self.catalog.get().covering(record.key()).any(|it| holds(it))
    }

    /// Lets the documents of a discarded index go cold. Call it under the lock of the backlogs.
    pub(super) fn release(&self, index: &Bytes) {
        if self.released.write().insert(index.clone()) {
            self.has_release.store(true, Ordering::Release);
        }
    }

    /// Ends the release of an index that is dropped or replaced, because a new one gets its name.
    pub(super) fn forget_release(&self, index: &[u8]) {
        self.released.write().remove(index);
    }

    /// True if documents were released since the latest call. Only the writer's thread may ask.
    #[inline]
    pub(crate) fn take_release(&self) -> bool {
        self.has_release.load(Ordering::Relaxed) && self.has_release.swap(false, Ordering::Acquire)
    }

    /// Hands over the documents that builders have loaded. `promote` puts them into the store.
    pub(crate) fn drain_loaded(&self, promote: &mut dyn FnMut(Record)) {
        // The lock lasts, so that a builder finds each document here or in the store.
        let mut loaded = self.loaded.lock();
        for document in mem::take(&mut *loaded).into_records() {
            promote(document);
        }
    }
}

impl Store {
    /// The resident record of a cold document.
    pub(super) fn load_document(&self, document: &Record) -> Result<Record, LoadError> {
        let documents = &self.indexes.documents;
        // Another builder may have loaded it, and a repair may have replaced its block.
        let key = document.key();
        let loaded = documents.loaded.lock();
        let mut known = [loaded.get(key).cloned(), self.slots.stored(key)].into_iter().flatten();
        drop(loaded);
        let best = known.find(|it| it.is_same(document)).unwrap_or_else(|| document.clone());
        if !best.is_cold() {
            return Ok(best);
        }
        // `maxmemory` does not tell: other work may have taken the memory that cold values left.
        let reserved = self.working_memory().try_reserve(Consumer::Index, best.cold_bytes());
        let _reserved = reserved.map_err(LoadError::NoMemory)?;
        let resident = cold::catch(|| best.fully_loaded()).map_err(|_| LoadError::Damaged)?;
        if documents.must_stay_resident(&resident) {
            documents.loaded.lock().put(resident.clone());
        }
        Ok(resident)
    }
}
