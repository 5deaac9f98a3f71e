//! Brings a cold value back into memory at its second read, so that a scan displaces nothing.
//!
//! A hint of another node counts as a read (`access.rs`). So each member loads the values
//! that are hot anywhere, and a new leader is warm.

use std::mem;
use std::sync::atomic::Ordering::Relaxed;

use nodesync_base::types::{CHUNKED_LEN_MIN, Record};
use nodesync_base::values::cold;

use super::state::ValueCache;
use crate::Store;
use crate::read::reader_job::{Pending, ReaderJob};
use crate::writer::Writer;

/// The most values that wait to be loaded for hints. A hot key will be hinted again.
const HINTED_MAX: usize = 4 << 10;

/// True for a large list or stream, which is used at its ends as a rule.
pub(super) fn is_queue(record: &Record) -> bool {
    record.is_large_object() && record.collection().is_some_and(|it| it.kind().is_queue())
}

/// A copy of a short value in this thread's heap. It fills a gap that a demotion has left there,
/// which the allocator would give to no reader.
fn reallocated(loaded: Record) -> Record {
    if loaded.value_weight() >= CHUNKED_LEN_MIN || loaded.is_large_object() {
        return loaded;
    }
    Record::with_value_of(&loaded, loaded.version(), loaded.key(), loaded.deadline())
}

impl ValueCache<'_> {
    /// Notes that a client has loaded the value of a stub. The second read promotes it.
    pub(crate) fn note_load(&self, stub: &Record, loaded: &Record) {
        if self.is_second_read(stub) {
            self.offer_promotion(loaded.clone());
        }
    }

    /// Notes that a client of another node has used a value that is cold here.
    pub(crate) fn note_cold_hint(&self, record: &Record) {
        // A hint names no page, so only a collection that is small beside the cache is loaded.
        let fits = || record.value_weight() as u64 <= self.budget().cache_max / 8;
        if (record.is_stub() || !is_queue(record) && fits()) && self.is_second_read(record) {
            let hinted = &mut self.tiering.candidates.lock().hinted;
            if hinted.len() < HINTED_MAX {
                hinted.push(record.clone());
            }
        }
    }

    fn is_second_read(&self, record: &Record) -> bool {
        let residency = self.published.residency.counts();
        let cache_max = self.budget().cache_max;
        let mean_bytes = residency.cold_bytes / residency.cold_keys.max(1);
        let ghosts = &mut self.tiering.candidates.lock().ghosts;
        ghosts.fit(
            (cache_max / mean_bytes.max(1)).min(self.published.stats().keys.saturating_mul(4)),
        );
        // A longer value would displace most others, and leave again at once.
        record.value_weight() as u64 <= cache_max / 2 && ghosts.is_second_read(record.key())
    }

    fn offer_promotion(&self, loaded: Record) {
        let bytes_max = self.budget().promotion_buffer();
        let mut candidates = self.tiering.candidates.lock();
        if candidates.loaded_bytes <= bytes_max {
            candidates.loaded_bytes += loaded.value_weight() as u64;
            candidates.loaded.push(loaded);
        }
    }

    /// A job that loads hinted values, as many as can be promoted at once.
    pub(super) fn warming_job(&self) -> Option<(ReaderJob, Pending<()>)> {
        let budget = self.budget();
        let mut records = Vec::new();
        let mut bytes = 0;
        let hinted = &mut self.tiering.candidates.lock().hinted;
        while budget.excess() + bytes <= budget.promotion_buffer()
            && let Some(record) = hinted.pop()
        {
            bytes += record.cold_bytes() as u64;
            records.push(record);
        }
        if records.is_empty() {
            return None;
        }
        let (mut job, pending) = ReaderJob::new(move |store: &Store| {
            // An earlier job may have promoted a value since its hint.
            records
                .iter()
                .filter_map(|it| store.stored(it.key()))
                .for_each(|it| store.value_cache().warm(&it));
        });
        job.is_long = true;
        Some((job, pending))
    }

    /// No client waits for the value, and its file reports a failed read to repair.
    fn warm(&self, record: &Record) {
        if record.is_stub() {
            if let Ok(loaded) = record.load() {
                self.offer_promotion(loaded);
            }
        } else if let Some(held) = record.collection().filter(|_| record.is_partly_cold()) {
            // A page that was read stays in its tree.
            let _ = cold::catch(|| held.from(0).for_each(|_| ()));
        }
    }
}

impl Writer {
    /// Promotes the values that readers have offered, as far as there is memory for them.
    pub(super) fn promote_offered(&mut self) {
        let store = self.store();
        let mut candidates = store.tiering.candidates.lock();
        let loaded = mem::take(&mut candidates.loaded);
        candidates.loaded_bytes = 0;
        drop(candidates);
        for record in loaded {
            let budget = store.value_cache().budget();
            if budget.excess() <= budget.promotion_buffer() && self.promote(reallocated(record)) {
                store.tiering.promotions.fetch_add(1, Relaxed);
            }
        }
    }

    /// Loads the cold values of a slot for good, because tiering is off. False if it has none.
    pub(super) fn promote_slot(&mut self, slot: usize) -> bool {
        let store = self.store();
        let mut records = Vec::new();
        store.slots.visit(slot, &mut |it| records.extend(it.is_cold().then(|| it.clone())));
        for record in &records {
            // A damaged value stays cold until repair replaces it.
            let is_promoted = if record.is_stub() {
                record.load().is_ok_and(|loaded| self.promote(loaded))
            } else {
                cold::catch(|| self.rearrange(record.key(), &mut |it| it.promote()))
                    .unwrap_or(false)
            };
            store.tiering.promotions.fetch_add(is_promoted.into(), Relaxed);
        }
        !records.is_empty()
    }
}
