//! Makes values cold right after their writes. A snapshot for each entry would take far longer.

use std::sync::Arc;

use nodesync_base::rng::Rng;
use nodesync_base::types::Spill;
use nodesync_raft::testing::MemoryDisk;
use nodesync_store::Writer;

use crate::{Limits, Snapshots, Tiering};

/// The settings with which even the shortest values go to value files.
pub const ALL_VALUES: Tiering = Tiering { value_len_min: 0, resident_bytes: 0 };

/// Letters that differ for each seed, and that LZ4 cannot shorten.
pub fn noise(seed: usize, len: usize) -> String {
    let mut rng = Rng::new(seed as u64).fork();
    (0..len).map(|_| char::from(b'a' + rng.below(26) as u8)).collect()
}

/// Value files on a disk in memory. Each collection of several pages goes there page by page.
pub fn spill_in_memory() -> Arc<dyn Spill> {
    let limits = Limits { file_bytes: 1 << 20, ..Limits::default() };
    let snapshots = Snapshots::with_limits(Arc::new(MemoryDisk::new()), limits);
    snapshots.set_tiering(Some(ALL_VALUES));
    snapshots.spill()
}

/// Spills the values that the latest entry has written, as far as the disk takes them. The writer
/// must [note its changes](Writer::want_changes).
pub fn spill_changed(writer: &mut Writer, spill: &dyn Spill) {
    let store = writer.store();
    for key in Vec::from_iter(writer.changes().iter().map(|change| change.key.clone())) {
        if let Some(record) = store.stored(&key)
            && record.has_value()
            && !store.indexes().documents.must_stay_resident(&record)
            && let Ok(cold) = spill.spill(&record)
        {
            // It swaps in any form of the same record, and has the next snapshot name its blocks.
            writer.heal(cold);
        }
    }
}
