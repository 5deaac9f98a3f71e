//! Changes where a value lives: adoption, demotion, promotion and healing.
//!
//! The writer exchanges a key's record for the [same](Record::is_same) record in another form,
//! between two entries. So no total and no digest changes, and no event fires. Other threads have
//! prepared most of these records, and the key may have been written or flushed since. Then nothing
//! happens.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use nodesync_base::types::{Record, Spill, huge_loads};
use nodesync_base::values::cold::BlockRef;
use nodesync_base::values::{Collection, cold};

use crate::groups::SpillRule;
use crate::records::slot::slot_of;
use crate::writer::Writer;

/// A replay offers its values again once they have grown by this much, or by a quarter.
const SPILL_STEP_BYTES: u64 = 16 << 20;

/// A peer's copy of something that this node cannot read.
pub enum GoodCopy {
    /// A whole record.
    Record(Record),
    /// The key of a collection, the block of one of its pages, and the packed entries of that page.
    Page(Bytes, BlockRef, Bytes),
}

/// Bounds the memory of a tool that replays a log. It takes no snapshots, so it spills instead.
pub struct ReplaySpill {
    spill: Arc<dyn Spill>,
    /// The least resident bytes since the latest spill.
    resident_min: u64,
    /// The value of [`cold::charged_bytes`] at that spill.
    charged_bytes: u64,
}

impl ReplaySpill {
    /// `spill` decides which of the offered values leave the memory, also of arriving slots.
    pub fn new(writer: &Writer, spill: Arc<dyn Spill>) -> ReplaySpill {
        writer.store.groups.replay_rule.get_or_init(|| SpillRule::new(Arc::clone(&spill)));
        ReplaySpill { spill, resident_min: u64::MAX, charged_bytes: cold::charged_bytes() }
    }

    /// Call it after each entry, on the thread that has applied it.
    pub fn step(&mut self, writer: &mut Writer) -> io::Result<()> {
        let resident = writer.store.published.residency.resident_bytes();
        self.resident_min = self.resident_min.min(resident);
        // A write also loads pages that it leaves unchanged, and no record counts those.
        let loaded = cold::charged_bytes().saturating_sub(self.charged_bytes);
        if resident - self.resident_min + loaded < SPILL_STEP_BYTES.max(self.resident_min / 4) {
            return Ok(());
        }
        for slot in writer.store().slots.occupied() {
            let mut offered = Vec::new();
            writer.store.slots.visit(slot, &mut |record| {
                if record.may_go_cold() && !record.is_stub() {
                    offered.push(record.clone());
                }
            });
            for held in offered {
                let spilled = self.spill.spill(&held)?;
                if spilled.is_cold() {
                    writer.exchange(held, spilled);
                }
            }
        }
        self.resident_min = writer.store.published.residency.resident_bytes();
        self.charged_bytes = cold::charged_bytes();
        Ok(())
    }
}

impl Writer {
    /// Takes the stubs of the values that a snapshot has written or moved. Resident values stay in
    /// memory, and are clean from now on.
    pub fn adopt(&mut self, stubs: &[Record]) {
        for stub in stubs {
            let Some(held) = self.unchanged(stub) else { continue };
            let new = if held.is_cold() { stub.clone() } else { stub.with_resident(held.clone()) };
            self.exchange(held, new);
        }
    }

    /// Drops the value of a clean record from memory. Returns the bytes that this frees, once no
    /// snapshot and no reader holds the value.
    pub fn demote(&mut self, key: &[u8]) -> u64 {
        let Some(held) = self.store.stored(key).filter(Record::is_clean) else { return 0 };
        let block = held.block().filter(|it| {
            !it.is_in_damaged_file() && !self.store.indexes().documents.must_stay_resident(&held)
        });
        let Some(stub) = block.map(|block| held.to_stub(block.clone())) else { return 0 };
        let freed = (held.value_weight() + held.stub_bytes()).saturating_sub(stub.stub_bytes());
        self.exchange(held, stub);
        freed as u64
    }

    /// Keeps a value in memory that a reader has loaded. False unless its key still has its stub.
    pub fn promote(&mut self, loaded: Record) -> bool {
        let Some(stub) = self.unchanged(&loaded).filter(Record::is_stub) else { return false };
        let clean = stub.with_resident(loaded);
        self.exchange(stub, clean);
        true
    }

    /// Promotes the documents that the builders of indexes have loaded.
    pub fn promote_documents(&mut self) {
        self.store().indexes.documents.drain_loaded(&mut |document| {
            // A large hash has no stub, and a client's read may have promoted a second copy.
            if !self.promote(document.clone()) {
                self.heal(document);
            }
        });
    }

    /// Lets `change` demote or promote pages in a clone of a large collection, while no slot is
    /// locked. False if the key has no such value, or one that must stay resident.
    pub fn rearrange(&mut self, key: &[u8], change: &mut dyn FnMut(&mut Collection)) -> bool {
        let is_paged = |it: &Record| it.is_large_object() && !it.is_clean();
        let Some(held) = self.store.stored(key).filter(is_paged) else { return false };
        let mut new = held.clone();
        let is_collection = new.change_object(|it| it.collection_mut().map(change)).is_some();
        let is_demotion = new.cold_bytes() > held.cold_bytes();
        if !is_collection || is_demotion && self.store.indexes().documents.must_stay_resident(&held)
        {
            return false;
        }
        self.exchange(held, new);
        true
    }

    /// Replaces a damaged value by a peer's copy, which the next snapshot writes. False if the key
    /// has another version or another digest here.
    pub fn heal(&mut self, good: Record) -> bool {
        let Some(held) = self.unchanged(&good) else { return false };
        self.accounting.note_changed(&good);
        self.exchange(held, good);
        true
    }

    /// Heals a record or a page. The other pages of a collection may have changed meanwhile.
    pub fn take_copy(&mut self, copy: GoodCopy) -> bool {
        let (key, block, packed) = match copy {
            GoodCopy::Record(good) => return self.heal(good),
            GoodCopy::Page(key, block, packed) => (key, block, packed),
        };
        let Some(mut new) = self.store.stored(&key).filter(Record::is_partly_cold) else {
            return false;
        };
        new.change_object(|it| it.collection_mut().is_some_and(|it| it.mend_page(&block, &packed)))
            && self.heal(new)
    }

    /// The stored record of a key, if it is the same as this one.
    fn unchanged(&self, record: &Record) -> Option<Record> {
        self.store.stored(record.key()).filter(|held| held.has_value() && held.is_same(record))
    }

    fn exchange(&mut self, old: Record, new: Record) {
        new.copy_access_of(&old);
        huge_loads::hand_over(&old, &new);
        self.accounting.exchange(&old, &new);
        // Before a reader can find the record: see `Store::has_cold`.
        self.store.published.set_residency(&self.accounting);
        let mut freed = Vec::new();
        // Bypass `Slot::put`: no write has happened, so the overlay stays as it is.
        drop(self.store.slots[slot_of(old.key())].write().base.put(new, &mut freed));
    }
}
