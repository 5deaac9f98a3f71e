//! Value files that are written between snapshots, for values that must not stay in memory.
//!
//! They are ordinary value files, so the next snapshot lists them without a copy. Until then only
//! their handles keep them, and a start removes them.

use std::io::{self, Write};
use std::sync::Arc;

use nodesync_base::types::{Record, Spill};
use nodesync_base::values::cold::BlockRef;
use nodesync_raft::wal::{Disk, UNFINISHED, VALUE_FILE, data_file_name};
use parking_lot::Mutex;
use xxhash_rust::xxh3::Xxh3;

use super::compression::{BlockContent, BlockEncoder};
use super::directory::{Directory, KnownFile};
use super::placement::PlacementRules;
use crate::files::{Limits, StoredFile};

/// The bytes between two syncs. A sync of the log may have to wait for them at the disk.
const SYNC_BYTES: u64 = 4 << 20;

/// Spills values into a directory.
pub struct SpillFiles<D: Disk> {
    disk: Arc<D>,
    directory: Arc<Directory>,
    limits: Limits,
    /// A file ends near this length.
    file_bytes: u64,
    /// An error ends the file without a final name. Its blocks stay readable, and a snapshot copies
    /// them. This lock comes before those of the directory.
    current: Mutex<Option<(SpillFile<D>, BlockEncoder)>>,
}

struct SpillFile<D: Disk> {
    disk: Arc<D>,
    file: D::File,
    known: KnownFile,
    len: u64,
    synced: u64,
    hash: Box<Xxh3>,
}

impl<D: Disk> SpillFiles<D> {
    pub fn new(
        disk: Arc<D>,
        directory: Arc<Directory>,
        limits: Limits,
        file_bytes: u64,
    ) -> SpillFiles<D> {
        SpillFiles { disk, directory, limits, file_bytes, current: Mutex::new(None) }
    }

    /// Makes all blocks so far durable, so that a snapshot can list their files.
    pub fn end_file(&self) -> io::Result<()> {
        self.current.lock().take().map_or(Ok(()), |(file, _)| file.finish())
    }

    /// Abandons the current file if all its blocks are dead, so that it can be removed.
    pub fn release_if_unused(&self) {
        // The directory has the other handle.
        self.current.lock().take_if(|(file, _)| file.known.handle.handles() == 2);
    }

    fn begin(&self) -> io::Result<SpillFile<D>> {
        let (known, disk) = (self.directory.add_new(), Arc::clone(&self.disk));
        let name = format!("spill-{}{UNFINISHED}", known.handle.number());
        let file = disk.begin(&name)?;
        known.state.lock().name = name;
        Ok(SpillFile { disk, file, known, len: 0, synced: 0, hash: Box::default() })
    }

    fn append(&self, content: BlockContent<'_>) -> io::Result<BlockRef> {
        let mut current = self.current.lock();
        let (mut file, mut encoder) = match current.take() {
            Some(open) => open,
            None => (self.begin()?, BlockEncoder::default()),
        };
        let address = encoder.append(content, &mut file)?;
        let block = BlockRef { file: file.known.handle.clone(), address };
        if encoder.plain_bytes < self.file_bytes {
            *current = Some((file, encoder));
        } else {
            file.finish()?;
        }
        Ok(block)
    }
}

impl<D: Disk> SpillFile<D> {
    fn finish(mut self) -> io::Result<()> {
        // With its number at the end, it never takes the name of a file with the same blocks that
        // another thread is about to remove.
        let number = self.known.handle.number();
        self.write_all(&number.to_le_bytes())?;
        self.disk.sync(&self.file)?;
        self.disk.forget(&self.file, 0, self.len);
        let name = data_file_name(0, self.hash.digest(), VALUE_FILE);
        // Under the lock, so that neither a reader nor a removal goes by the old name.
        let mut state = self.known.state.lock();
        assert!(state.stored().is_none(), "no snapshot can list a spill file before its sync");
        self.disk.rename(&state.name, &name)?;
        state.finish(&StoredFile { name, len: self.len });
        Ok(())
    }
}

impl<D: Disk> Write for SpillFile<D> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.disk.write_at(&self.file, self.len, bytes)?;
        self.hash.update(bytes);
        self.len += bytes.len() as u64;
        if self.len - self.synced >= SYNC_BYTES {
            self.disk.sync(&self.file)?;
            self.synced = self.len;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl<D: Disk> Spill for SpillFiles<D> {
    fn value_len_min(&self) -> usize {
        self.directory.tiering.lock().unwrap_or_default().value_len_min
    }

    fn paged_len_min(&self) -> usize {
        PlacementRules::new(None, self.limits.file_bytes).paged_len_min as usize
    }

    fn put_value(&self, record: &Record) -> io::Result<BlockRef> {
        self.append(BlockContent::Value(record))
    }

    fn put_block(&self, content: &[u8]) -> io::Result<BlockRef> {
        self.append(BlockContent::Bytes(content))
    }
}
