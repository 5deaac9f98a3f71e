//! Bounds the pages of a large value that one write copies.
//!
//! A process has memory for its data and for a copy of it. But a running snapshot may keep a third
//! version, and a write of scattered elements can copy every page before the next measurement. So
//! a write whose copies may not fit waits for the snapshots first: alone, in a transaction, in a
//! dry run and in a script. No wait changes a result.

use nodesync_base::types::{CHUNKED_LEN_MIN, KeyType, Record, WorkingMemory};
use nodesync_base::values::Kind;

use super::keyspace::BatchKeyspace;
use super::replies::Replies;
use super::throttle::WaitFor;
use crate::records::slot::slot_of;

/// A copy of pages that exceeds the free memory of the process.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum OversizedCopy {
    /// The write does not know its pages, and the whole value would not fit.
    Possible,
    /// The pages of its elements would not fit.
    Expected,
}

impl OversizedCopy {
    /// Judges a write that changes this many scattered elements, or an unknown number of them.
    pub fn of(
        held: &Record,
        elements: Option<usize>,
        memory: &WorkingMemory,
    ) -> Option<OversizedCopy> {
        let weight = held.value_weight();
        let (bytes, copy) = match elements {
            // Memory stays free for a copy of the longest element (`accounting/huge_values.rs`).
            Some(0 | 1) => return None,
            // No other version shares the pages that it is loaded into.
            _ if held.is_stub() => return None,
            Some(count) => {
                let each = held.object().map_or(CHUNKED_LEN_MIN, |object| {
                    object.copied_per_element() + weight / object.count().max(1)
                });
                (count.saturating_mul(each).min(weight), OversizedCopy::Expected)
            }
            None => (weight, OversizedCopy::Possible),
        };
        // Pages take more than their elements, and the allocator rounds them up.
        let fits = bytes <= memory.small_bytes() || memory.may_overdraw(bytes + bytes / 4);
        (!fits).then_some(copy)
    }
}

impl BatchKeyspace<'_> {
    /// Frees memory for a write that copies the value of this record, if replies hold that memory.
    #[inline]
    pub(super) fn before_copy(&mut self, held: &Record) {
        if self.replies.shared_bytes() > 0 {
            self.trim_replies(held);
        }
    }

    #[cold]
    fn trim_replies(&mut self, held: &Record) {
        // The versions of a long value share their pages, so no write copies it whole.
        let len = if held.is_chunked() || held.is_large_object() { 0 } else { held.value_weight() };
        let mut replies = std::mem::replace(&mut self.replies, Replies::unlimited(false));
        let is_replaced =
            |kept: &Record| self.raw(kept.key()).is_none_or(|now| now.address() != kept.address());
        replies.before_copy(len, self.store.working_memory(), &is_replaced);
        self.replies = replies;
    }

    /// Waits for running snapshots if the pages that such a write copies may not fit.
    pub(crate) fn before_scattered_change(&self, key: &[u8], elements: Option<usize>) {
        let memory = self.store.memory.working();
        if self.raw(key).and_then(|held| OversizedCopy::of(&held, elements, memory)).is_some() {
            self.process().wait_for_snapshots();
        }
    }

    /// Waits until the other versions of a collection are freed. The caller must not hold it.
    #[cold]
    pub(crate) fn wait_before_copy(&self, key: &[u8], copy: OversizedCopy, is_bulk: bool) {
        self.process().wait_for_snapshots();
        // No client is closed on suspicion. A transaction copies the pages even without readers.
        if copy == OversizedCopy::Expected && is_bulk && self.stage.is_none() {
            self.wait_for_readers(key);
        }
    }

    fn wait_for_readers(&self, key: &[u8]) {
        let Some(throttle) = self.throttle else { return };
        let Some(held) = self.raw(key) else { return };
        let store = self.store;
        let bytes = held.value_weight();
        // An index keeps its documents however long the writer waits.
        let may_be_indexed = held.key_type() == Some(KeyType::Object(Kind::Hash.into()))
            && self.purpose.changes().is_some_and(|changes| changes.indexes.is_active());
        // From now on its readers count as those of a replaced value.
        store.memory.begin_replacing(held.address());
        drop(held);
        let slot = &store.slots[slot_of(key)];
        let is_read =
            &|| !may_be_indexed && slot.read().base.get(key).is_some_and(Record::is_shared);
        throttle(WaitFor::Readers { bytes, is_read });
        store.memory.end_replacing();
    }
}
