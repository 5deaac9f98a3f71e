//! Lets a tool work on more data than its memory holds.
//!
//! A tool keeps all values in memory until its process has reached a bound. Further ones go into
//! temporary files, so data that fits needs no disk space. Only the keys must always fit.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use nodesync_base::types::{Record, Spill};
use nodesync_base::values::cold::{Address, BlockReader, BlockRef, Unreadable, ValueFile};
use nodesync_node::config::Config;
use nodesync_node::{process_bytes, process_used_bytes};
use parking_lot::Mutex;

use super::scratch;

/// A tool that holds one value at a time may run beside a node, and takes at most this much.
const STREAMING_BYTES_MAX: u64 = 256 << 20;

/// The process is measured again after this many bytes.
const MEASURED_STEP_BYTES: usize = 1 << 20;

/// A file ends at this length, and is freed with the last of its values. It takes a descriptor.
const FILE_BYTES: u64 = 1 << 30;

/// For a tool that reads a backup value by value.
pub fn for_streaming() -> Arc<dyn Spill> {
    spill_above(STREAMING_BYTES_MAX, std::env::temp_dir())
}

/// For a tool that builds a whole state.
pub fn for_state() -> Arc<dyn Spill> {
    spill_above(u64::MAX, std::env::temp_dir())
}

/// For a tool that makes the directory of this node. The files lie on the same volume.
pub fn for_node(config: &Config) -> Arc<dyn Spill> {
    let existing = config.dir.ancestors().find(|dir| dir.is_dir()).unwrap_or(Path::new("."));
    let memory_max = config.memory_max.filter(|max| *max > 0 && config.disk_max > 0);
    spill_above(memory_max.map_or(u64::MAX, |max| max as u64 / 2), existing.into())
}

fn spill_above(bytes: u64, dir: PathBuf) -> Arc<dyn Spill> {
    // The other half is for the keys, and for one whole value.
    let used_max = bytes.min(process_bytes() / 2);
    Arc::new(LazySpill(Blocks { dir, used_max, state: Mutex::default() }))
}

/// Leaves records as they are while the memory lasts.
struct LazySpill(Blocks);

impl Spill for LazySpill {
    fn put_block(&self, content: &[u8]) -> io::Result<BlockRef> {
        self.0.put_block(content)
    }

    fn spill(&self, record: &Record) -> io::Result<Record> {
        // Any cold page may be loaded.
        let bytes = record.value_weight() + Record::OVERHEAD_BYTES as usize;
        if self.0.uses_disk(bytes) { self.0.spill(record) } else { Ok(record.clone()) }
    }
}

/// Keeps blocks in memory or in files.
struct Blocks {
    dir: PathBuf,
    used_max: u64,
    state: Mutex<BlocksState>,
}

#[derive(Default)]
struct BlocksState {
    unmeasured_bytes: usize,
    /// It stays true: the allocator may keep the memory that is freed later.
    is_memory_short: bool,
    has_disk_failed: bool,
    /// The current file, its handle and its length.
    file: Option<(Arc<File>, ValueFile, u64)>,
    files: u32,
}

impl Blocks {
    /// True if these further bytes go to the disk.
    fn uses_disk(&self, bytes: usize) -> bool {
        let mut state = self.state.lock();
        state.unmeasured_bytes += bytes;
        if !state.is_memory_short && state.unmeasured_bytes >= MEASURED_STEP_BYTES {
            state.unmeasured_bytes = 0;
            state.is_memory_short = process_used_bytes() > self.used_max;
        }
        state.is_memory_short && !state.has_disk_failed
    }

    fn append(&self, content: &[u8], address: Address) -> io::Result<BlockRef> {
        let mut state = self.state.lock();
        let (file, handle, len) = match state.file.take() {
            Some(current @ (_, _, ..FILE_BYTES)) => current,
            _ => {
                let file = Arc::new(scratch::create_in(&self.dir)?);
                state.files += 1;
                let handle = ValueFile::new(state.files, Box::new(Medium::File(Arc::clone(&file))));
                (file, handle, 0)
            }
        };
        file.write_all_at(content, len)?;
        state.file = Some((file, handle.clone(), len + content.len() as u64));
        Ok(BlockRef { file: handle, address: Address { offset: len as u32, ..address } })
    }
}

impl Spill for Blocks {
    fn put_block(&self, content: &[u8]) -> io::Result<BlockRef> {
        let len = u32::try_from(content.len()).map_err(io::Error::other)?;
        let address =
            Address { offset: 0, len, plain_len: len, checksum: crc32fast::hash(content) };
        if self.uses_disk(content.len()) {
            match self.append(content, address) {
                Ok(block) => return Ok(block),
                // The memory may suffice after all.
                Err(error) => {
                    let dir = self.dir.display();
                    eprintln!("warning: {dir}: {error}; further values stay in memory");
                    self.state.lock().has_disk_failed = true;
                }
            }
        }
        Ok(BlockRef { file: ValueFile::new(0, Box::new(Medium::Memory(content.into()))), address })
    }
}

enum Medium {
    File(Arc<File>),
    /// One block.
    Memory(Box<[u8]>),
}

impl BlockReader for Medium {
    fn read(&self, address: Address) -> Result<Vec<u8>, String> {
        let file = match self {
            Medium::File(file) => file,
            Medium::Memory(content) => return Ok(content.to_vec()),
        };
        let mut content = vec![0; address.len as usize];
        match file.read_exact_at(&mut content, address.offset.into()) {
            Ok(()) if crc32fast::hash(&content) == address.checksum => Ok(content),
            Ok(()) => Err("wrong checksum in a temporary file".into()),
            Err(error) => Err(format!("{error}, in a temporary file")),
        }
    }

    fn read_part(&self, offset: u32, len: usize) -> Option<Vec<u8>> {
        let Medium::File(file) = self else { return None };
        let mut part = vec![0; len];
        file.read_exact_at(&mut part, offset.into()).is_ok().then_some(part)
    }

    fn count_loaded(&self, _: i64) {}

    fn report(&self, _: &Unreadable) {}

    fn count_blocking_read(&self) {}
}
