//! The value files that a process knows in one directory, with the handles that keep them.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32};

use nodesync_base::values::cold::{Address, BlockRef, ValueFile};
use nodesync_base::values::{BlockCell, StoredPages};
use nodesync_raft::wal::{Disk, VALUE_FILE};
use parking_lot::Mutex;

use super::blocks::{BlockKind, BlockTable};
use super::open_files::{FileReader, FileState, Open, OpenFiles};
use crate::files::{FileSource, StoredFile, Tiering};

/// A value file. A clone counts as a user of the file.
#[derive(Clone)]
pub struct KnownFile {
    pub handle: ValueFile,
    pub state: Arc<Mutex<FileState>>,
}

/// The value files of a directory. No other memory depends on its atomics.
pub struct Directory {
    pub source: Arc<dyn FileSource>,
    pub open_files: Arc<OpenFiles>,
    pub tiering: Mutex<Option<Tiering>>,
    /// True if the next snapshot must not build on the previous one.
    pub must_start_over: AtomicBool,
    /// True while new garbage is no reason for a collection.
    pub postpones_garbage: AtomicBool,
    /// The blocks that the latest snapshot has given to resident pages.
    pub(super) pages: Mutex<BlockTable>,
    /// By ascending numbers. Only this lock gives a file without users a new one, so such a file
    /// can be removed once it has left the list. The lock comes before that of a file.
    files: Mutex<Vec<KnownFile>>,
    next_number: AtomicU32,
}

impl Directory {
    /// The directory of this node.
    pub fn on_disk<D: Disk + 'static>(disk: &Arc<D>) -> Directory {
        let shared = Arc::clone(disk);
        let open: Open = Box::new(move |name, is_direct| {
            let (disk, file) = (Arc::clone(&shared), shared.open_to_read(name)?);
            if is_direct {
                disk.bypass_cache(&file);
            }
            Ok(Arc::new(move |offset: u64, bytes: &mut [u8]| disk.read_at(&file, offset, bytes)))
        });
        Directory::new(disk.clone(), OpenFiles::new(open, true))
    }

    /// Files that are only read. Each handle keeps `source` alive.
    pub fn of_source(source: Arc<dyn FileSource>) -> Directory {
        let shared = Arc::clone(&source);
        let open: Open = Box::new(move |name, _| {
            let (source, name) = (Arc::clone(&shared), name.to_owned());
            Ok(Arc::new(move |at: u64, bytes: &mut [u8]| source.read_file(&name, at, bytes)))
        });
        Directory::new(source, OpenFiles::new(open, false))
    }

    fn new(source: Arc<dyn FileSource>, open_files: OpenFiles) -> Directory {
        let (tiering, must_start_over, postpones_garbage, pages, files, next_number) =
            Default::default();
        let open_files = Arc::new(open_files);
        Directory {
            source,
            open_files,
            tiering,
            must_start_over,
            postpones_garbage,
            pages,
            files,
            next_number,
        }
    }

    fn make(&self, number: u32) -> KnownFile {
        let (state, files) = (Arc::default(), Arc::clone(&self.open_files));
        let reader = FileReader { state: Arc::clone(&state), files };
        reader.state.lock().number = number;
        KnownFile { handle: ValueFile::new(number, Box::new(reader)), state }
    }

    /// Adds a file that is about to be written. No other file of this process has had its number.
    pub fn add_new(&self) -> KnownFile {
        let mut files = self.files.lock();
        let file = self.make(self.next_number.fetch_add(1, Relaxed));
        files.push(file.clone());
        file
    }

    /// The handle of a file that a manifest lists.
    pub fn add_listed(&self, number: u32, stored: &StoredFile) -> ValueFile {
        let (mut files, file) = (self.files.lock(), self.make(number));
        file.state.lock().finish(stored);
        self.next_number.fetch_max(number.saturating_add(1), Relaxed);
        match files.binary_search_by_key(&number, |it| it.handle.number()) {
            Ok(at) if files[at].state.lock().name == stored.name => {
                return files[at].handle.clone();
            }
            Ok(at) => files[at] = file.clone(),
            Err(at) => files.insert(at, file.clone()),
        }
        file.handle
    }

    /// The file with this number.
    pub fn get(&self, number: u32) -> Option<KnownFile> {
        let files = self.files.lock();
        let at = files.binary_search_by_key(&number, |it| it.handle.number()).ok()?;
        Some(files[at].clone())
    }

    /// True if `is_wanted` accepts a file. It also learns whether a reference in memory names it.
    pub fn has(&self, is_wanted: &dyn Fn(&FileState, bool) -> bool) -> bool {
        self.files.lock().iter().any(|it| is_wanted(&it.state.lock(), it.handle.handles() > 1))
    }

    /// Notes that a file of a snapshot is damaged or missing. Returns the number of a value file.
    pub fn condemn(&self, name: &str) -> Option<u32> {
        let mut number = None;
        for file in self.files.lock().iter() {
            let mut state = file.state.lock();
            if state.name == name {
                (state.is_damaged, number) = (true, Some(file.handle.number()));
            }
        }
        // With tiering, the garbage collection replaces a value file alone.
        if !name.ends_with(VALUE_FILE) || self.tiering.lock().is_none() {
            self.must_start_over.store(true, Relaxed);
        }
        number
    }

    /// Notes that a file is missing or cut. Repair learns of it once, if cold values need it.
    pub fn report_missing(&self, name: &str) {
        let files = self.files.lock();
        let is_news = |file: &&KnownFile| {
            let state = file.state.lock();
            state.name == name && !state.is_damaged && file.handle.handles() > 1
        };
        let file = files.iter().find(is_news).map(|file| file.handle.clone());
        drop(files);
        if let Some(file) = file {
            let address = Address { offset: 0, len: 0, plain_len: 0, checksum: 0 };
            BlockRef { file, address }.damaged(&format!("{name} is missing or cut"));
        }
        self.condemn(name);
    }

    /// Forgets the files that nothing names or uses. Returns the names of the used ones, and those
    /// of the forgotten ones.
    pub fn forget_unused(&self, is_named: &dyn Fn(&str) -> bool) -> (Vec<String>, Vec<String>) {
        let (mut used, mut forgotten) = (Vec::new(), Vec::new());
        self.files.lock().retain(|file| {
            let has_users = file.handle.handles() > 1;
            let mut state = file.state.lock();
            state.is_named = is_named(&state.name);
            if !state.is_named {
                let names = if has_users { &mut used } else { &mut forgotten };
                names.push(state.name.clone());
            }
            state.is_named || has_users
        });
        (used, forgotten)
    }
}

impl StoredPages for Directory {
    fn find(&self, cell: &BlockCell) -> Option<(BlockRef, Option<u64>)> {
        let (block, kind) = self.pages.lock().get(cell)?;
        let digest = match kind {
            BlockKind::Branch => return None,
            BlockKind::Leaf => None,
            BlockKind::Page(digest) => Some(digest),
        };
        let KnownFile { handle, state } = self.get(block.file)?;
        let state = state.lock();
        // The page in memory may be the only good copy.
        let is_sound = !state.is_damaged && !state.is_given_up;
        is_sound.then_some((BlockRef { file: handle, address: block.address }, digest))
    }
}
