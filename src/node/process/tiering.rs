//! Passes `maxmemory` and `maxdisk` on to the store and its files, at a start and by CONFIG SET.
//!
//! With `maxdisk`, cold (rarely used) values live in value files on the disk (*tiering*), and
//! memory holds only stubs for them. The files need descriptors, so this file also decides how many
//! stay open.

use nodesync_base::types::{COLD_LEN_MIN, TierMemory, TieringMode};
use nodesync_persistence::Tiering;
use nodesync_store::Store;
use rustix::process::{Resource, getrlimit};

use super::files::FileSnapshots;
use crate::config::Config;

/// The least number of value files that may stay open. A read of any other file opens it first.
const OPEN_FILES_MIN: u64 = 128;

/// The most value files that stay open. Each snapshot adds a file, so a few GB have hundreds.
const OPEN_FILES_MAX: u64 = 4 << 10;

/// The descriptors that a start sets aside for value files. `None` without `--maxdisk`: clients may
/// have taken them by the time of a CONFIG SET, so only a few files stay open then.
pub fn open_files(config: &Config) -> Option<usize> {
    let limit = getrlimit(Resource::Nofile).maximum;
    (config.disk_max > 0).then(|| open_files_within(limit, config.maxclients))
}

/// A quarter of the descriptors that the hard limit leaves beside the clients.
fn open_files_within(limit: Option<u64>, maxclients: usize) -> usize {
    // macOS reports no hard limit, and still refuses a high soft one.
    let spare = limit.unwrap_or(0).saturating_sub(maxclients as u64);
    (spare / 4).clamp(OPEN_FILES_MIN, OPEN_FILES_MAX) as usize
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
    // Configure the files first: the store expects stubs from each snapshot that begins in its new
    // mode.
    snapshots.set_tiering(match mode {
        TieringMode::Off => None,
        TieringMode::On => Some(Tiering { value_len_min: COLD_LEN_MIN, resident_bytes }),
        TieringMode::Always => Some(Tiering { value_len_min: 0, resident_bytes: 0 }),
    });
    if let Some(files) = open_files(config) {
        snapshots.keep_open(files);
    }
    store.memory.set_max(memory_max);
    store.value_cache().set_tiering(mode, disk_max);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn further_value_files_stay_open_only_with_descriptors_that_no_client_needs() {
        let limits = [None, Some(1_024), Some(10_400), Some(14_000), Some(524_288)];
        assert_eq!(
            limits.map(|limit| open_files_within(limit, 10_000)),
            [128, 128, 128, 1_000, 4_096]
        );
    }
}
