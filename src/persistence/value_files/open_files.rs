//! Reads single blocks for any thread, through a bounded number of open files.
//!
//! The reads bypass the page cache where the file system allows it. A value that is read often
//! returns to memory, so a cached copy would only take memory that no limit counts.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};

use nodesync_base::clock::Clock;
use nodesync_base::values::cold::{Address, BlockReader, Unreadable};
use parking_lot::Mutex;

use super::compression::decode;
use super::counters::ReadCounters;
use crate::files::StoredFile;

/// The alignments of reads, in the order in which they are tried. The last means no direct I/O.
pub const ALIGNMENTS: [usize; 3] = [512, 4096, 1];

/// The descriptors that every node can spare.
const OPEN_FILES_DEFAULT: usize = 12;

/// The most failures that wait for repair. A block that is left out fails again at its next read.
const FAILURES_MAX: usize = 1 << 10;

/// Reads from an open file, as `Disk::read_at` does.
pub type ReadAt = Arc<dyn Fn(u64, &mut [u8]) -> io::Result<usize> + Send + Sync>;

/// Opens the file of this name, for direct I/O if the flag is true.
pub type Open = Box<dyn Fn(&str, bool) -> io::Result<ReadAt> + Send + Sync>;

/// What the files of one directory share. No other memory depends on its atomics.
pub struct OpenFiles {
    open: Open,
    /// The position in [`ALIGNMENTS`] of the first one that the file system has not refused.
    alignment: AtomicUsize,
    /// The latest files that were opened, in that order. All open ones are among them.
    opened: Mutex<VecDeque<Weak<Mutex<FileState>>>>,
    pub open_max: AtomicUsize,
    pub failures: Mutex<Vec<Unreadable>>,
    pub counters: ReadCounters,
    /// The buffer of the latest read of adjacent blocks, at most 1 MB. A new one must be zeroed.
    spare_buffer: Mutex<Vec<u8>>,
    clock: Clock,
}

impl OpenFiles {
    pub fn new(open: Open, tries_direct: bool) -> OpenFiles {
        let alignment = AtomicUsize::new(if tries_direct { 0 } else { ALIGNMENTS.len() - 1 });
        let (opened, failures, counters, spare_buffer) = Default::default();
        let (open_max, clock) = (AtomicUsize::new(OPEN_FILES_DEFAULT), Clock::start());
        OpenFiles { open, alignment, opened, open_max, failures, counters, spare_buffer, clock }
    }

    /// Notes a file that was just opened, and closes the oldest one if there are too many.
    fn note_opened(&self, file: &Arc<Mutex<FileState>>) {
        let mut opened = self.opened.lock();
        // A file that is gone or listed twice keeps its place: a search would take longer than
        // opening another file once more.
        let is_full = opened.len() >= self.open_max.load(Relaxed);
        let oldest = opened.pop_front_if(|_| is_full).filter(|it| it.as_ptr() != Arc::as_ptr(file));
        opened.push_back(Arc::downgrade(file));
        drop(opened);
        if let Some(oldest) = oldest.and_then(|it| it.upgrade()) {
            oldest.lock().open = None;
        }
    }
}

/// What a process knows about one value file.
#[derive(Default)]
pub struct FileState {
    pub number: u32,
    /// A file that is written again with the same content has a new number, and the same name.
    pub name: String,
    /// `None` until the file is durable under its final name.
    pub len: Option<u64>,
    /// The open file, and the position of its alignment.
    open: Option<(ReadAt, usize)>,
    /// True if a read or a check has failed. The garbage collection then gives the file up.
    pub is_damaged: bool,
    /// True once a snapshot has given it up. Later ones copy any block that they need from it.
    pub is_given_up: bool,
    /// True if a manifest or a pin named it at the latest removal of files.
    pub is_named: bool,
}

impl FileState {
    /// Takes the final name and length.
    pub fn finish(&mut self, file: &StoredFile) {
        (self.name, self.len, self.open) = (file.name.clone(), Some(file.len), None);
    }

    /// The file, if it is finished.
    pub fn stored(&self) -> Option<StoredFile> {
        Some(StoredFile { name: self.name.clone(), len: self.len? })
    }
}

/// The reader behind the handles of one file.
pub struct FileReader {
    pub state: Arc<Mutex<FileState>>,
    pub files: Arc<OpenFiles>,
}

impl FileReader {
    fn open(&self) -> io::Result<(ReadAt, usize)> {
        let (mut state, buffered) = (self.state.lock(), ALIGNMENTS.len() - 1);
        if let Some(open) = &state.open {
            return Ok(open.clone());
        }
        // The end of an unfinished file is in the page cache, and a direct read would flush it.
        let alignment = state.len.map_or(buffered, |_| self.files.alignment.load(Relaxed));
        let open = ((self.files.open)(&state.name, alignment < buffered)?, alignment);
        state.open = Some(open.clone());
        // No thread holds the locks of two files.
        drop(state);
        self.files.note_opened(&self.state);
        Ok(open)
    }

    fn read_range(&self, offset: u32, len: usize) -> io::Result<Vec<u8>> {
        let mut buffer = Vec::new();
        let start = self.read_into(&mut buffer, offset, len)?;
        buffer.truncate(start + len);
        buffer.drain(..start);
        Ok(buffer)
    }

    /// Returns the position of the range in the buffer, which grows if it must.
    fn read_into(&self, buffer: &mut Vec<u8>, offset: u32, len: usize) -> io::Result<usize> {
        let started = self.files.clock.now();
        loop {
            let (file, at) = self.open()?;
            let read = read_aligned(&file, buffer, offset as usize, len, ALIGNMENTS[at]);
            let is_refused = read.as_ref().is_err_and(|it| it.kind() == ErrorKind::InvalidInput);
            if !is_refused || at + 1 == ALIGNMENTS.len() {
                self.files.counters.count(len, self.files.clock.now().since(started));
                return read;
            }
            self.files.alignment.fetch_max(at + 1, Relaxed);
            self.state.lock().open = None;
        }
    }

    fn read_once(&self, address: Address) -> Result<Vec<u8>, String> {
        let bytes = self.read_range(address.offset, address.len as usize);
        let bytes = bytes.map_err(|error| error.kind().to_string())?;
        Ok(decode(address, bytes.into())?.into_owned())
    }
}

/// Reads a range, with offset, length and buffer at multiples of `alignment`.
fn read_aligned(
    file: &ReadAt,
    buffer: &mut Vec<u8>,
    offset: usize,
    len: usize,
    alignment: usize,
) -> io::Result<usize> {
    let skipped = offset % alignment;
    let span = (skipped + len).next_multiple_of(alignment);
    if buffer.len() < span + alignment - 1 {
        *buffer = vec![0; span + alignment - 1];
    }
    let (start, mut done) = (buffer.as_ptr().addr().wrapping_neg() % alignment, 0);
    while done < skipped + len {
        let read = file((offset - skipped + done) as u64, &mut buffer[start + done..start + span])?;
        done += read;
        // Only the end of a file cuts a direct read at an odd length.
        if done < skipped + len && (read == 0 || !done.is_multiple_of(alignment)) {
            return Err(ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(start + skipped)
}

impl BlockReader for FileReader {
    fn read(&self, address: Address) -> Result<Vec<u8>, String> {
        // The fault may have been on the way, or an operator may have put the file back.
        self.read_once(address).or_else(|_| {
            self.state.lock().open = None;
            self.read_once(address).map_err(|it| format!("{it} in {}", self.state.lock().name))
        })
    }

    fn read_adjacent(&self, addresses: &[Address], see: &mut dyn FnMut(Cow<'_, [u8]>)) {
        let [first, .., last] = addresses else { return };
        let len = (last.offset - first.offset) as usize + last.len as usize;
        let mut buffer = std::mem::take(&mut *self.files.spare_buffer.lock());
        let Ok(start) = self.read_into(&mut buffer, first.offset, len) else { return };
        for address in addresses {
            let at = start + (address.offset - first.offset) as usize;
            let bytes = Cow::Borrowed(&buffer[at..at + address.len as usize]);
            let Ok(content) = decode(*address, bytes) else { return };
            see(content);
        }
        *self.files.spare_buffer.lock() = buffer;
    }

    fn read_part(&self, offset: u32, len: usize) -> Option<Vec<u8>> {
        self.read_range(offset, len).ok()
    }

    fn report(&self, failure: &Unreadable) {
        self.state.lock().is_damaged = true;
        let mut failures = self.files.failures.lock();
        if failures.len() < FAILURES_MAX && !failures.contains(failure) {
            failures.push(failure.clone());
        }
    }

    fn is_damaged(&self) -> bool {
        self.state.lock().is_damaged
    }

    fn count_blocking_read(&self) {
        self.files.counters.blocking_reads.fetch_add(1, Relaxed);
    }

    fn count_loaded(&self, bytes: i64) {
        self.files.counters.loaded_page_bytes.fetch_add(bytes, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Readers of files whose direct reads need this alignment. Each open file clones `content`.
    fn readers(content: &Arc<Vec<u8>>, alignment: usize, count: usize) -> Vec<FileReader> {
        let content = Arc::downgrade(content);
        let open: Open = Box::new(move |_, is_direct| {
            let content = content.upgrade().unwrap();
            Ok(Arc::new(move |offset: u64, bytes: &mut [u8]| {
                let bits = offset as usize | bytes.len() | bytes.as_ptr().addr();
                if is_direct && !bits.is_multiple_of(alignment) {
                    return Err(ErrorKind::InvalidInput.into());
                }
                io::Read::read(&mut &content[offset as usize..], bytes)
            }))
        });
        let files = Arc::new(OpenFiles::new(open, true));
        let state = || Arc::new(Mutex::new(FileState { len: Some(0), ..FileState::default() }));
        (0..count).map(|_| FileReader { state: state(), files: Arc::clone(&files) }).collect()
    }

    #[test]
    fn reads_find_the_alignment_of_the_disk_and_keep_few_files_open() {
        let content = Arc::new((0..10_000).map(|at| (at % 251) as u8).collect::<Vec<u8>>());
        for (position, alignment) in [512, 4_096, 1 << 16].into_iter().enumerate() {
            let readers = readers(&content, alignment, 30);
            for reader in &readers {
                assert_eq!(reader.read_range(600, 9_400).unwrap(), content[600..]);
                let beyond = reader.read_range(9_999, 2).unwrap_err();
                assert_eq!(beyond.kind(), ErrorKind::UnexpectedEof);
            }
            assert_eq!(readers[0].files.alignment.load(Relaxed), position);
            assert_eq!(Arc::strong_count(&content), 1 + OPEN_FILES_DEFAULT);
        }
    }
}
