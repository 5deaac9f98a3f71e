//! The files in which a node caches its indexes, one for each definition.

use std::io::{self, Write};
use std::sync::atomic::{AtomicBool, Ordering};

use nodesync_search::Definition;
use parking_lot::Mutex;

/// Writes the content of a file.
pub type FillFile<'a> = &'a mut dyn FnMut(&mut dyn Write) -> io::Result<()>;

/// A directory of cache files. The id of a file is the digest of its definition.
pub trait CacheFiles: Send + Sync {
    /// The id and the length of each file.
    fn list(&self) -> io::Result<Vec<(u64, u64)>>;

    /// Fills `bytes` from `offset` on.
    fn read(&self, id: u64, offset: u64, bytes: &mut [u8]) -> io::Result<()>;

    /// Replaces a file, and returns its length. After an error the former file is still there.
    fn write(&self, id: u64, fill: FillFile<'_>) -> io::Result<u64>;

    /// Removes a file.
    fn remove(&self, id: u64) -> io::Result<()>;
}

/// The figures of the cache for INFO. The counts begin at the start of the process.
#[derive(Clone, Copy, Debug, Default)]
pub struct CacheStats {
    /// The length of all files.
    pub bytes: u64,
    /// The indexes that wait to be saved.
    pub pending: u64,
    /// The files that were written.
    pub saves: u64,
    /// The files that were loaded.
    pub loads: u64,
    /// The documents that these loads have not had to index.
    pub reused_documents: u64,
    /// The files that could not be loaded.
    pub rejections: u64,
}

/// The cache of one node. No other lock is taken under its locks.
pub(super) struct IndexCache {
    pub files: Box<dyn CacheFiles>,
    /// The id and the length of each file.
    pub listed: Mutex<Vec<(u64, u64)>>,
    pub stats: Mutex<CacheStats>,
    /// True while a starting node applies its log. A file may be newer than the snapshot, and would
    /// lose its newest documents if it were loaded now.
    pub is_replaying: AtomicBool,
}

impl IndexCache {
    pub fn open(files: Box<dyn CacheFiles>) -> IndexCache {
        let listed = files.list().unwrap_or_default();
        let is_replaying = AtomicBool::new(!listed.is_empty());
        IndexCache { files, listed: Mutex::new(listed), stats: Mutex::default(), is_replaying }
    }

    pub fn is_replaying(&self) -> bool {
        self.is_replaying.load(Ordering::Relaxed)
    }

    /// The length of a file, if it exists.
    pub fn file_len(&self, id: u64) -> Option<u64> {
        self.listed.lock().iter().find(|file| file.0 == id).map(|file| file.1)
    }

    pub fn note_saved(&self, id: u64, len: u64) {
        let mut listed = self.listed.lock();
        listed.retain(|file| file.0 != id);
        listed.push((id, len));
        drop(listed);
        self.stats.lock().saves += 1;
    }

    /// Removes the other files. Returns their number.
    pub fn retain(&self, keeps: &dyn Fn(u64) -> bool) -> usize {
        let leaving: Vec<_> = self.listed.lock().extract_if(.., |file| !keeps(file.0)).collect();
        for (id, _) in &leaving {
            // The next start finds the file, and tries again.
            if let Err(error) = self.files.remove(*id)
                && error.kind() != io::ErrorKind::NotFound
            {
                log::warn!(target: "NodeSync", "Cannot remove the cache of an index: {error}");
            }
        }
        leaving.len()
    }

    /// Notes that a file was not loaded. It may serve the next start, if that has more memory or no
    /// failed read, and the rebuilt index replaces it.
    pub fn reject(&self, definition: &Definition, reason: &str) {
        let name = definition.name.escape_ascii();
        log::warn!(target: "NodeSync", "Rebuilding the index {name} without its cache: {reason}");
        self.stats.lock().rejections += 1;
    }
}
