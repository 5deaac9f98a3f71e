//! Passes `maxmemory` and `maxdisk` on to the store and its files, at a start and by CONFIG SET.

use super::files::FileSnapshots;
use crate::config::Config;
use crate::storage::Tiering;
use crate::store::Store;
use crate::types::{COLD_LEN_MIN, TierMemory, TieringMode};

/// The value files that a node keeps open: enough for 8 GB. A read of another one opens it first.
const OPEN_FILES: usize = 128;

/// The descriptors that a start sets aside for value files. `None` without `--maxdisk`: clients may
/// have taken them by the time of a CONFIG SET, so only a few files stay open then.
pub fn open_files(config: &Config) -> Option<usize> {
    (config.disk_max > 0).then_some(OPEN_FILES)
}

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
    if let Some(files) = open_files(config) {
        snapshots.keep_open(files);
    }
    store.bound_memory(memory_max);
    store.set_tiering(mode, disk_max);
}
