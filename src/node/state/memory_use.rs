//! Adds up the memory of a node's parts, for the Raft replica's admission of writes and for INFO.
//!
//! The store, the log, the clients and the change feed each count their own bytes. Only the node as
//! a whole can sum them up, and compare the sum with the size of the process. The file also takes
//! the periodic samples for INFO and for the charts of the live web page.

use std::time::Instant;

use nodesync_base::types::ProcessSize;
use nodesync_protocol::setting;
use nodesync_raft::replica::{Input, Status};
use nodesync_store::{HeapUse, StoreMemory};

use super::shared::Shared;
use crate::monitoring::samples::ChartSample;
use crate::process::memory::{MemoryLimits, MemoryParts};

impl Shared {
    /// Measures the memory of the store, as an input for the replica.
    pub fn measure_store(&self) -> Input {
        let StoreMemory { bytes, data, indexes, evictable, applied } = self.store.measure();
        let feed_bytes = self.feed.bytes();
        self.store.indexes().note_feed_bytes(feed_bytes);
        let bytes = bytes + feed_bytes;
        let tier = self.store.measure_tier(bytes - data);
        let tombstones = self.store.tombstone_memory();
        let copy_reserve = self.store.copy_reserve();
        Input::StoreMeasured {
            bytes,
            data,
            indexes,
            index_window: self.store.index_write_window().map(|window| window.bytes),
            tombstones,
            copy_reserve,
            tier,
            evictable,
            applied,
        }
    }

    /// The present bounds on memory.
    pub fn memory_limits(&self) -> MemoryLimits {
        let clients = self.clients.memory.max();
        MemoryLimits {
            process: self.gauge.limit(),
            data: self.store.memory.max(),
            clients: if clients == usize::MAX { 0 } else { clients as u64 },
        }
    }

    /// The present `maxmemory` and `maxdisk` in bytes, with their names.
    pub fn data_limits(&self) -> [(&'static str, u64); 2] {
        let memory = &self.store.memory;
        [(setting::MAXMEMORY.name(), memory.max()), (setting::MAXDISK.name(), memory.disk_max())]
    }

    /// The present use of memory. `status` is the replica's.
    pub fn memory_parts(&self, status: &Status) -> MemoryParts {
        // Space within `maxmemory` that stays free for a copy of the store's largest block.
        let copy_reserve = self.store.copy_reserve().saturating_sub(status.log_bytes as u64);
        MemoryParts {
            dataset: self.store.memory() + copy_reserve,
            log: status.log_bytes as u64,
            pending: (status.pending.1 + status.backlog.1) as u64,
            clients: self.clients.memory.bytes() as u64,
            feed: self.feed.bytes(),
            tracking: self.core.caches.counts().bytes as u64,
        }
    }

    /// The size of the process, as the pool of working memory measures it.
    pub fn process_size(&self) -> ProcessSize {
        self.store.working_memory().process_size()
    }

    /// The counted memory, the resident memory and the process's limit, for defragmentation.
    pub fn heap_use(&self, status: &Status) -> HeapUse {
        let parts = self.memory_parts(status);
        HeapUse {
            resident: self.process_size().resident,
            limit: self.gauge.limit(),
            used: parts.total(),
            data: parts.dataset,
        }
    }

    /// Takes samples for INFO and the live page: the use of memory, the lag, the rate of commands,
    /// and once a second the figures of the charts.
    pub fn take_samples(&self, status: &Status) {
        let now = Instant::now();
        let memory_bytes = self.memory_parts(status).total();
        self.samples.memory_peak.note(memory_bytes);
        self.lag(status);
        self.statistics.sample();
        self.samples.history.note(now, || ChartSample {
            at: now,
            commands: self.statistics.total().distribution(),
            sync: self.core.stages.sync.distribution(),
            quorum: self.core.stages.quorum.distribution(),
            keys: self.store.stats().keys,
            memory_bytes,
            groups_known: self.store.layout().map_or(1, |layout| layout.groups.len()),
            last: status.last,
            applied: self.store.applied(),
            term: status.term,
            leader: status.leader,
        });
    }
}
