//! The first stage of a build: it takes from the cache all that still fits the records.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use nodesync_base::types::groups::SLOTS;
use nodesync_base::types::{Record, UnixTime};
use nodesync_search::index::{IndexLoader, LoadSource};
use nodesync_search::{Budget, Definition, Index, MemoryRefusal};

use super::cache::IndexCache;
use super::documents::is_document_of;
use crate::Store;
use crate::records::base::Base;
use crate::records::map::Map;
use crate::records::slot::slot_number;

/// The work of a turn, about a millisecond, …
const TURN_WORK: u64 = 100_000;

/// … that of a simulated one, …
const SHORT_TURN_WORK: u64 = 200;

/// … and that of a read of the disk, beside one unit for each byte.
const READ_WORK: u64 = 5_000;

/// The records that a build has to read. They must not change during a load.
pub(super) struct BuildRecords<'a> {
    pub bases: &'a [(u16, Base)],
    /// These replace the records of the bases.
    pub changed: &'a Map,
    pub time: UnixTime,
}

/// The result of a turn.
pub(super) enum LoadProgress {
    Unfinished,
    /// Other work holds the working memory.
    Starved,
    Rejected,
    Done,
}

/// A load under way.
pub(super) struct CacheLoad {
    pub loader: IndexLoader,
    file_id: u64,
    /// The position of each slot among the bases, or one beyond them.
    positions: Vec<u16>,
}

impl CacheLoad {
    pub fn new(definition: &Arc<Definition>, file_len: u64, bases: &[(u16, Base)]) -> CacheLoad {
        let mut positions = vec![u16::MAX; SLOTS.into()];
        for (at, (slot, _)) in bases.iter().enumerate() {
            positions[usize::from(*slot)] = at as u16;
        }
        let loader = IndexLoader::new(Arc::clone(definition), Index::stamp(definition), file_len);
        CacheLoad { loader, file_id: definition.digest(), positions }
    }

    /// Works for one turn.
    pub fn work(
        &mut self,
        store: &Store,
        cache: &IndexCache,
        records: &BuildRecords<'_>,
        is_short: bool,
        budget: &mut Budget<'_>,
    ) -> LoadProgress {
        let definition = &*Arc::clone(self.loader.index().definition());
        let find = |key: &[u8], budget: &mut Budget<'_>| -> Option<Record> {
            let base =
                records.bases.get(usize::from(self.positions[usize::from(slot_number(key))]));
            let record = records.changed.get(key).or_else(|| base?.1.get(key))?;
            if !record.is_cold() {
                return Some(record.clone());
            }
            // The rest of the build deals with a document that is too large, or damaged.
            let fits = record.cold_bytes() <= budget.bytes_max();
            budget.spend(READ_WORK + record.cold_bytes() as u64).ok()?;
            (fits && is_document_of(definition, record))
                .then(|| store.load_document(record).ok())?
        };
        let read = |offset: u64, bytes: &mut [u8]| cache.files.read(self.file_id, offset, bytes);
        let source = LoadSource { read: &read, find: &find, time: records.time };
        let work_max = if is_short { SHORT_TURN_WORK } else { TURN_WORK };
        let step = || self.loader.step(&source, work_max, budget);
        let reason = match catch_unwind(AssertUnwindSafe(step)) {
            Ok(Ok(false)) => return LoadProgress::Unfinished,
            Ok(Ok(true)) => return self.report(cache),
            Ok(Err(_)) if matches!(budget.refusal(), Some(MemoryRefusal::Busy(_))) => {
                return LoadProgress::Starved;
            }
            Ok(Err(error)) if error == Budget::OUT_OF_MEMORY => "memory is short".into(),
            Ok(Err(error)) => error.0,
            Err(_) => "a panic".into(),
        };
        cache.reject(definition, &reason);
        LoadProgress::Rejected
    }

    fn report(&self, cache: &IndexCache) -> LoadProgress {
        let index = self.loader.index();
        let stale = self.loader.stale_count();
        let name = index.definition().name.escape_ascii();
        let kept = index.record_count();
        log::info!(
            target: "NodeSync",
            "Loaded the index {name} from its cache: {kept} of {} documents are unchanged",
            kept + stale
        );
        let mut stats = cache.stats.lock();
        stats.loads += 1;
        stats.reused_documents += kept as u64;
        LoadProgress::Done
    }
}
