//! Adds up the memory of a store's parts, and derives how far each may still grow.

use nodesync_base::types::{
    Database, Discount, Evictable, Index, MemoryLimit, TierMemory, huge_loads,
};
use nodesync_raft::replica::{TombstoneMemory, full_mark};

use crate::Store;
use crate::indexes::{BuildLimits, WriteWindow};
use crate::metadata::script_bound::NewText;
use crate::records::slot::slot_of;

/// The result of [`Store::measure`], in bytes.
#[derive(Clone, Copy, Debug)]
pub struct StoreMemory {
    /// All of it.
    pub bytes: u64,
    /// The part that is records.
    pub data: u64,
    /// The part that the indexes of search take once they have followed the records.
    pub indexes: u64,
    /// Whether eviction can free a part of the data.
    pub evictable: Evictable,
    /// It includes the entries up to this one.
    pub applied: Index,
}

impl Store {
    /// About the memory of records, scripts and metadata, and of what other groups have sent,
    /// staged or prepared.
    pub fn memory(&self) -> u64 {
        let mut discount = self.published.discount();
        // Each tree of a sorted set that has been cold loads its own copy of a long member.
        if self.memory.disk_max() > 0 {
            discount.long_members = 0;
        }
        // Both are upper bounds: the cache counts no discount, and the data may be partly cold.
        self.value_cache().data_memory().min(self.bytes_less(discount))
            + self.memory_beside_records()
    }

    /// The part of [`Store::memory`] that is not in records.
    pub(crate) fn memory_beside_records(&self) -> u64 {
        let derived = self.indexes.memory() + self.slots.key_orders().memory();
        self.groups.locks.reserved_memory() + derived + self.memory_beside_data()
    }

    /// The size of all records, hot or cold, as the limit of an entry counts it.
    pub fn data_bytes(&self) -> u64 {
        self.bytes_less(self.published.discount())
    }

    /// The weight of all records, less the part of a discount that the feature level grants.
    fn bytes_less(&self, discount: Discount) -> u64 {
        // The figures may be of different entries.
        self.stats().memory().saturating_sub(discount.at(self.published.rules()))
    }

    /// The size that the limit of an entry bounds: also the growth of prepared transactions.
    pub fn bounded_bytes(&self) -> u64 {
        self.data_bytes() + self.groups.locks.reserved_bytes()
    }

    /// Its memory as `maxmemory` counts it. The orders of keys give way, so no write is refused and
    /// no key is evicted for their sake.
    pub fn measure(&self) -> StoreMemory {
        // Read `applied` first: an entry that is applied in between then counts twice, and never
        // zero times.
        let applied = self.applied();
        // Data without the keys that it has to evict would refuse writes. An entry may bring the
        // first of these keys meanwhile, or evict the last.
        let had_victims = self.eviction().evictable() == Evictable::Keys;
        let data = self.bounded_bytes();
        let evictable = if had_victims { Evictable::Keys } else { self.eviction().evictable() };
        // The indexes compare with an earlier size that had no discount.
        let discount = self.published.discount().at(self.published.rules());
        let indexes = self.indexes.memory_for(data + discount);
        StoreMemory {
            bytes: data + indexes + self.memory_beside_data(),
            data,
            indexes,
            evictable,
            applied,
        }
    }

    /// About the memory of all texts of scripts and functions.
    pub fn script_bytes(&self) -> usize {
        let bytes = self.scripts.read().bytes();
        bytes + self.metadata.libraries.memory()
    }

    /// True if a text fits into `maxmemory-scripts`, beside texts on their way to the log.
    pub fn admits_script(&self, text: NewText<'_>, pending_bytes: usize) -> bool {
        text.bytes_max == 0 || self.scripts.authors.admit(text, self.script_bytes() + pending_bytes)
    }

    /// The part of [`Store::memory`] that is neither in records nor derived from them.
    fn memory_beside_data(&self) -> u64 {
        (self.metadata.memory() + self.scripts.read().bytes()) as u64
            + self.groups.memory(self.memory.max(), self.published.rules())
    }

    /// The memory of the records that counts against `maxmemory`: with `maxdisk`, only the part
    /// that cannot leave.
    pub fn fixed_memory(&self) -> u64 {
        match self.memory.disk_max() {
            0 => self.data_bytes(),
            // The search for victims finds the documents only once the cache is full.
            _ => self.value_cache().budget().fixed.max(self.indexes().document_bytes()),
        }
    }

    /// Measures the data for the replica, if the node has a `maxdisk`. The cache makes way for the
    /// bytes `beside` the records: indexes, metadata and the latest changes.
    pub fn measure_tier(&self, beside: u64) -> Option<TierMemory> {
        let disk_max = Some(self.memory.disk_max()).filter(|max| *max > 0)?;
        let derived = self.slots.key_orders().memory() + self.tombstone_memory().bytes;
        let reserved = self.groups.locks.reserved_memory();
        self.value_cache().set_beside_bytes(beside + derived + reserved);
        let budget = self.value_cache().budget();
        let arriving = self.groups.arrived_cold_bytes();
        Some(TierMemory {
            disk_max: disk_max.saturating_sub(arriving).max(1),
            arriving,
            resident: self.value_cache().data_memory() + reserved,
            fixed: self.fixed_memory() + reserved,
            write_headroom: (budget.cache_max + budget.write_buffer).saturating_sub(budget.cached),
        })
    }

    /// The tombstones as of the last applied entry.
    pub fn tombstone_memory(&self) -> TombstoneMemory {
        let bytes = self.published.tombstone_bytes();
        let completions = self.completions.read().encoded_len_max();
        TombstoneMemory {
            bytes,
            snapshot_bytes: bytes + self.deletions.encoded_len_max() + completions,
            is_purge_unfinished: self.published.is_purge_unfinished(),
            latest: self.latest(),
        }
    }

    /// The bytes of `maxmemory` that stay free for a copy of the largest block. It is 0 if half of
    /// the working memory can hold that copy.
    pub fn copy_reserve(&self) -> u64 {
        let bytes = self.published.huge_copy_bytes();
        if bytes > self.working_memory().max() as u64 / 2 { bytes } else { 0 }
    }

    /// True if this many more bytes leave a third of `maxmemory` free. The log in memory takes up
    /// to a quarter.
    pub(crate) fn has_spare_memory(&self, bytes: u64) -> bool {
        let max = self.memory.max();
        // With tiering, cached values can be demoted, so they do not count.
        let cached = self.value_cache().data_memory().saturating_sub(self.fixed_memory());
        max == 0 || self.memory().saturating_sub(cached) + bytes <= max / 3 * 2
    }

    /// False while the indexes take all the memory that they may. Then they stop growing and
    /// queries fail: a definition of a few bytes can ask for gigabytes on every node, at every
    /// start.
    pub fn indexes_may_grow(&self) -> bool {
        self.index_headroom().is_some()
    }

    /// The most memory for indexing one document; `None` if the indexes may not grow.
    pub(crate) fn document_bytes_max(&self) -> Option<usize> {
        // An ordinary document may cross the limit, so that full indexes show as such.
        let bytes = self.index_headroom()?.saturating_add(MemoryLimit::RESERVE_MIN);
        let working = self.working_memory().max() as u64;
        let unused = match self.memory.max() {
            0 => u64::MAX,
            max => max.saturating_sub(self.fixed_memory() + self.indexes.memory()),
        };
        // About half of a document's bytes stay in the index, and may come from unused `maxmemory`.
        // Its removal needs the other half again, also on a full node.
        Some(bytes.min(working.saturating_add(unused.min(working))) as usize)
    }

    fn index_headroom(&self) -> Option<u64> {
        let max = self.memory.max();
        if max == 0 {
            return Some(u64::MAX);
        }
        // The indexes keep their reserve even if `maxmemory` was lowered below the data.
        let headroom = max.saturating_sub(self.fixed_memory());
        let reserve = MemoryLimit::reserve(max, self.indexes.reserve_min());
        headroom.saturating_add(reserve).checked_sub(self.indexes.memory())
    }

    /// How far writes may run ahead of the indexes. `None` if they need not wait for any.
    pub fn index_write_window(&self) -> Option<WriteWindow> {
        // Indexes without memory have stopped, so a wait for them would never end.
        self.indexes.write_window(self.index_headroom()?, self.data_bytes())
    }

    /// The memory of a node with `maxdisk` that stays in use without any index. The stuck values
    /// do not count, because they may be the documents of an index that was just dropped.
    pub(crate) fn memory_without_indexes(&self) -> u64 {
        self.published.residency.unmovable_bytes()
            + self.memory_beside_data()
            + self.copy_reserve()
            + self.indexes.labels.memory()
            + self.indexes.feed_bytes()
    }

    /// The limits of a build beside this much other memory. `None` unless the node has `maxdisk`
    /// and `maxmemory`.
    pub(crate) fn build_limits(&self, other_bytes: u64) -> Option<BuildLimits> {
        let max = self.memory.max();
        if max == 0 || self.memory.disk_max() == 0 {
            return None;
        }
        let reserve = MemoryLimit::reserve(max, self.indexes.reserve_min());
        Some(BuildLimits {
            writable: (full_mark(max) - TierMemory::write_buffer(max)).checked_sub(other_bytes),
            tolerated: max.saturating_add(max / 4).saturating_sub(other_bytes),
            hard: max.saturating_sub(other_bytes).saturating_add(reserve),
            evicts: self.eviction().evictable() == Evictable::Keys,
        })
    }

    /// True if the store keeps the record that a reply holds for this key, at this address. The
    /// largest loaded value in any reply counts as kept, so that clients can read any cold value.
    pub fn has_record_at(&self, key: &[u8], address: usize) -> bool {
        if self.memory.is_replacing(address) {
            return false;
        }
        let slot = self.slots[slot_of(key)].read();
        let held =
            [slot.base.get(key), slot.newest(key, self.published.floor_of(Database::of(key)))];
        held.iter()
            .flatten()
            .any(|it| it.address() == address || huge_loads::note_in_reply(it, address))
    }
}
