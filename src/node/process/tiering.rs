//! Passes `maxmemory` and `maxdisk` on to the store and its files, at a start and by CONFIG SET.

use super::files::FileSnapshots;
use crate::config::Config;
use crate::storage::Tiering;
use crate::store::Store;
use crate::types::{COLD_LEN_MIN, TierMemory, TieringMode};

/// Sets both limits. 0 means no bound on the memory, and no tiering.
pub fn set_limits(
    config: &Config,
    store: &Store,
    snapshots: &FileSnapshots,
    memory_max: u64,
    disk_max: u64,
) {
    let mode = config.tiering(disk_max);
    let resident_bytes =
        if memory_max == 0 { u64::MAX } else { TierMemory::write_buffer(memory_max) };
    // The files first: the store counts on stubs from each snapshot that begins in its new mode.
    snapshots.set_tiering(match mode {
        TieringMode::Off => None,
        TieringMode::On => Some(Tiering { value_len_min: COLD_LEN_MIN, resident_bytes }),
        TieringMode::Always => Some(Tiering { value_len_min: 0, resident_bytes: 0 }),
    });
    store.bound_memory(memory_max);
    store.set_tiering(mode, disk_max);
}
