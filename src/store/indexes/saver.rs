//! Decides when the cache of an index is written, and when it is removed. No answer depends on
//! that: an older file only leaves more documents to index.

use std::io::{self, Write};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_search::Index;

use super::cache::IndexCache;
use super::shared::DerivedIndex;
use crate::Store;

/// Less work, about 40 ms of it, is not worth a file. It counts as the turns of a builder do.
const WORK_MIN: u64 = 1 << 20;

/// A load takes about this part of the time to index the documents, also with a graph. A file is
/// written anew once the work that it lacks would take longer.
const STALE_PART: u64 = 32;

/// Smaller changes are saved at this interval, so that the words of deleted documents do not stay.
const REFRESH_INTERVAL: Duration = Duration::from_secs(3600);

/// The pause after a file is this long for each of its bytes: all files together take 1 MB/s.
const PAUSE_MICROS_PER_BYTE: u64 = 1;

/// The pause after a failed write.
const RETRY_PAUSE: Duration = Duration::from_secs(60);

/// The files go when the disk takes less data than this.
const HEADROOM_MIN: u64 = 64 << 20;

/// The state of a node, as far as its cache depends on it.
pub struct SaveContext<'a> {
    /// The time.
    pub now: Now,
    /// Returns the bytes that the disk still takes before it refuses writes.
    pub disk_headroom: &'a dyn Fn() -> u64,
    /// True if the node stops, so that no pause is left.
    pub is_stopping: bool,
    /// Returns true if a write must be given up.
    pub is_cancelled: &'a dyn Fn() -> bool,
}

/// Writes and removes the files of a store's cache.
#[derive(Debug, Default)]
pub struct CacheSaver {
    paused_until: Now,
    refresh_at: Option<Now>,
}

impl CacheSaver {
    /// Removes the files that must go, and writes at most one. Returns true if it has written one.
    pub fn tend(&mut self, store: &Store, context: &SaveContext<'_>) -> bool {
        let Some(cache) = store.indexes.cache.get() else { return false };
        let headroom = (context.disk_headroom)();
        let now = context.now;
        if headroom < HEADROOM_MIN && cache.retain(&|_| false) > 0 {
            log::warn!(target: "NodeSync", "The disk is nearly full: removed the index cache");
        }
        // The rest of the log may create the index of a file.
        if cache.is_replaying() {
            return false;
        }
        let refreshes = now >= *self.refresh_at.get_or_insert(now + REFRESH_INTERVAL);
        let due = survey(store, cache, refreshes);
        // Under steady writes a refresh would never end, so it only marks the indexes.
        self.refresh_at.take_if(|_| refreshes);
        cache.stats.lock().pending = due.len() as u64;
        if now < self.paused_until && !context.is_stopping {
            return false;
        }
        // A file is smaller than its index. The margin keeps files from coming and going.
        let fitting = due.iter().filter(|it| headroom / 2 >= HEADROOM_MIN + it.memory);
        let Some(Due { derived, .. }) = fitting.max_by_key(|it| it.unsaved) else { return false };
        match save(store, cache, derived, context) {
            Ok(len) => {
                self.paused_until = now + Duration::from_micros(len * PAUSE_MICROS_PER_BYTE);
                true
            }
            Err(error) => {
                let name = derived.definition().name.escape_ascii();
                log::warn!(target: "NodeSync", "The index {name} is not cached anew: {error}");
                self.paused_until = now + RETRY_PAUSE;
                false
            }
        }
    }
}

/// An index that is worth saving.
struct Due {
    derived: Arc<DerivedIndex>,
    /// The work that its file lacks.
    unsaved: u64,
    memory: u64,
}

/// Removes the files that no index needs. Returns the indexes that are worth saving.
fn survey(store: &Store, cache: &IndexCache, refreshes: bool) -> Vec<Due> {
    let work_min = if store.indexes.has_short_turns() { 1 } else { WORK_MIN };
    let mut needed = Vec::new();
    let mut due = Vec::new();
    for derived in store.indexes.all() {
        let id = derived.file_id;
        // Its file may be the cause of a panic.
        if derived.is_discarded() {
            continue;
        }
        let mut builder = derived.builder.lock();
        let whole = builder.whole_work();
        // The file may have more than an unfinished build has.
        if builder.is_building() {
            needed.push(id);
        } else if whole >= work_min {
            needed.push(id);
            if cache.file_len(id).is_none() || refreshes && builder.unsaved_work > 0 {
                builder.unsaved_work = builder.unsaved_work.max(whole);
            }
            let unsaved = builder.unsaved_work;
            let memory = builder.memory() as u64;
            if unsaved >= work_min.max(builder.document_work() / STALE_PART) {
                due.push(Due { derived: Arc::clone(&derived), unsaved, memory });
            }
        }
    }
    cache.retain(&|id| needed.contains(&id));
    due
}

/// Writes the file of an index from a share of it, without any lock. Returns its length.
fn save(
    store: &Store,
    cache: &IndexCache,
    derived: &DerivedIndex,
    context: &SaveContext<'_>,
) -> io::Result<u64> {
    let builder = derived.builder.lock();
    if builder.is_building() {
        return Ok(0);
    }
    let id = builder.file_id();
    let index = builder.current().index;
    let unsaved = builder.unsaved_work;
    drop(builder);
    let len = cache.files.write(id, &mut |file| {
        let mut out = YieldingWriter { file, store, derived, context };
        let save = || index.save(Index::stamp(index.definition()), &mut out);
        catch_unwind(AssertUnwindSafe(save)).unwrap_or_else(|_| Err(io::Error::other("a panic")))
    })?;
    let mut builder = derived.builder.lock();
    builder.unsaved_work = builder.unsaved_work.saturating_sub(unsaved);
    cache.note_saved(id, len);
    Ok(len)
}

/// Gives up a file when the node needs its space, its memory or its time.
struct YieldingWriter<'a> {
    file: &'a mut dyn Write,
    store: &'a Store,
    derived: &'a DerivedIndex,
    context: &'a SaveContext<'a>,
}

impl Write for YieldingWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let reason = if (self.context.is_cancelled)() {
            "the node is stopping"
        } else if (self.context.disk_headroom)() < HEADROOM_MIN {
            "the disk is nearly full"
        } else if self.store.working_memory().is_short()
            || self.derived.is_abandoned.load(Ordering::Relaxed)
        {
            // The share keeps the pages and the records that writes replace meanwhile.
            "memory is short"
        } else {
            return self.file.write(bytes);
        };
        Err(io::Error::other(reason))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}
