//! Rebuilding search indexes at each start is slow. So the thread `index-cache` saves them to
//! files, which the next start loads. `store/indexes/saver.rs` decides when to save; this file
//! gives it the disk and the time.

use std::cell::OnceCell;
use std::sync::Arc;
use std::time::{Duration, Instant};

use nodesync_persistence::IndexFiles;
use nodesync_raft::wal::{Crashes, FileDisk};
use nodesync_store::{CacheSaver, SaveContext};

use crate::state::shared::Shared;

/// The interval between two checks of the indexes and of the free disk space.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The longest time for which saving may delay the node's stop.
const STOP_DELAY_MAX: Duration = Duration::from_secs(2);

/// Gives the indexes their cache. Call it before any entry is applied.
pub fn open(shared: &Shared) {
    let files = IndexFiles(Arc::new(FileDisk::new(&shared.config.dir)));
    let is_suspect = shared.boot.trace().crashes().is_some_and(Crashes::disables_indexes);
    shared.store.indexes().open_cache(Box::new(files), is_suspect);
}

/// Saves indexes until the node stops.
pub fn run(shared: &Shared) {
    let (mut saver, stop_seen_at) = (CacheSaver::default(), OnceCell::new());
    let is_cancelled = || {
        let is_late = || stop_seen_at.get_or_init(Instant::now).elapsed() >= STOP_DELAY_MAX;
        shared.stop.has_failed() || shared.stop.wait_for(Duration::ZERO) && is_late()
    };
    loop {
        let is_stopping = shared.stop.wait_for(CHECK_INTERVAL) || shared.stop.is_set();
        let context = SaveContext {
            now: shared.clock.now(),
            disk_headroom: &|| shared.core.status().disk_headroom.unwrap_or(u64::MAX),
            is_stopping,
            is_cancelled: &is_cancelled,
        };
        while !is_cancelled() && saver.tend(&shared.store, &context) {}
        if is_stopping {
            return;
        }
    }
}
