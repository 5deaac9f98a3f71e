//! References to blocks on disk, which load themselves.
//!
//! A [`BlockRef`] keeps its file from being removed. So any thread that holds a value can load its
//! cold parts, whatever has happened to the key since. `persistence` implements the
//! [`BlockReader`].
//!
//! Most methods of a value cannot return an error. If one of them fails to load a page, it unwinds
//! by [`raise`] to the nearest [`catch`]. That is no panic: it runs no hook, and prints nothing.

use std::borrow::Cow;
use std::cell::Cell;
use std::panic::{self, AssertUnwindSafe};
use std::{fmt, io};

use parking_lot::Mutex;
use triomphe::Arc;

use super::match_counts::{ElementHash, MatchCounts};
use crate::codec::StreamReader;

/// Blocks are read together if at most this many bytes lie between them, …
const GAP_LEN_MAX: u64 = 16 << 10;

/// … up to this length of one read.
const SPAN_LEN_MAX: u64 = 1 << 20;

/// The place of a block in its file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Address {
    /// The offset of its first byte.
    pub offset: u32,
    /// Its length in the file.
    pub len: u32,
    /// The length of its content. The block is compressed if this differs from `len`.
    pub plain_len: u32,
    /// The CRC32 of its bytes in the file.
    pub checksum: u32,
}

/// A block that could not be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot read the block at offset {offset} of value file {file}: {cause}")]
pub struct Unreadable {
    /// The number of its file.
    pub file: u32,
    /// Its offset there.
    pub offset: u32,
    /// The error of the disk, or the failed check.
    pub cause: Box<str>,
}

impl From<Unreadable> for io::Error {
    fn from(failure: Unreadable) -> io::Error {
        io::Error::new(io::ErrorKind::InvalidData, failure)
    }
}

/// Reads the blocks of one value file. It is dropped with the last [`ValueFile`], on any thread.
pub trait BlockReader: Send + Sync {
    /// The content of a block, checked and decompressed, or the cause of the failure.
    fn read(&self, address: Address) -> Result<Vec<u8>, String>;

    /// Shows the contents of blocks that lie close together in ascending order, by one read. It may
    /// stop at any block. The rest is then read one by one, which tells the damaged one.
    fn read_adjacent(&self, _addresses: &[Address], _see: &mut dyn FnMut(Cow<'_, [u8]>)) {}

    /// A range of the file, unchecked. After `None` its block is read whole.
    fn read_part(&self, _offset: u32, _len: usize) -> Option<Vec<u8>> {
        None
    }

    /// Counts the memory of a cold page that a collection keeps loaded, or with a negative number
    /// has dropped.
    fn count_loaded(&self, bytes: i64);

    /// Gets each failure: that of a read, and that of content which cannot be decoded.
    fn report(&self, failure: &Unreadable);

    /// True if a read or a check of the file has failed.
    fn is_damaged(&self) -> bool {
        false
    }

    /// Counts a read on a thread that [must not wait](forbid_reads).
    fn count_blocking_read(&self);
}

/// A counted handle of a value file. It takes 8 bytes.
#[derive(Clone)]
pub struct ValueFile(Arc<SharedFile>);

struct SharedFile {
    number: u32,
    reader: Box<dyn BlockReader>,
    /// No other lock is taken while this one is held.
    matches: Mutex<MatchCounts>,
}

impl ValueFile {
    /// The first handle of the file with this number.
    pub fn new(number: u32, reader: Box<dyn BlockReader>) -> ValueFile {
        ValueFile(Arc::new(SharedFile { number, reader, matches: Mutex::default() }))
    }

    /// The number of the file.
    pub fn number(&self) -> u32 {
        self.0.number
    }

    /// The number of handles, this one included.
    pub fn handles(&self) -> usize {
        Arc::count(&self.0)
    }

    pub(super) fn count_loaded(&self, bytes: i64) {
        self.0.reader.count_loaded(bytes);
    }

    /// Applies the rules of this thread to a read.
    fn begin_read(&self) -> &dyn BlockReader {
        if ARE_READS_FORBIDDEN.get() {
            self.0.reader.count_blocking_read();
        }
        &*self.0.reader
    }
}

/// Handles are equal if one is a clone of the other. Files of two states may share a number.
impl PartialEq for ValueFile {
    fn eq(&self, other: &ValueFile) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for ValueFile {}

impl fmt::Debug for ValueFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "value file {}", self.number())
    }
}

/// A reference to a block. It takes 24 bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlockRef {
    /// Its file.
    pub file: ValueFile,
    /// Its place there.
    pub address: Address,
}

impl BlockRef {
    /// Reads the content from the disk. A failure has been reported when this returns.
    pub fn read(&self) -> Result<Vec<u8>, Unreadable> {
        if declines_read() {
            let (file, offset) = (self.file.number(), self.address.offset);
            return Err(Unreadable { file, offset, cause: Box::default() });
        }
        self.file.begin_read().read(self.address).map_err(|cause| self.damaged(&cause))
    }

    /// Lets `read` take the content of a long block in parts, before it is checked. True if `read`
    /// has taken all, and that was sound. A failure is not reported.
    pub fn stream(&self, read: &mut dyn FnMut(&mut StreamReader<'_>)) -> bool {
        let Address { offset, len, plain_len, checksum } = self.address;
        if u64::from(len) <= SPAN_LEN_MAX || len != plain_len || declines_read() {
            return false;
        }
        let (file, mut hasher, mut done) = (self.file.begin_read(), crc32fast::Hasher::new(), 0);
        let refill = |buffer: &mut Vec<u8>| -> Result<bool, ()> {
            if done == len {
                return Ok(false);
            }
            let part_len = u32::min(len - done, SPAN_LEN_MAX as u32);
            let start = offset.checked_add(done).ok_or(())?;
            let part = file.read_part(start, part_len as usize).ok_or(())?;
            hasher.update(&part);
            buffer.extend_from_slice(&part);
            done += part_len;
            Ok(true)
        };
        let has_ended = StreamReader::over(refill, |input| {
            read(input);
            input.has_ended()
        });
        has_ended == Ok(true) && done == len && hasher.finalize() == checksum
    }

    /// Fails as [`BlockRef::read`] does, but holds only a part of a long block that is sound.
    pub fn check(&self) -> Result<(), Unreadable> {
        let is_sound = self.stream(&mut |input| {
            while let len @ 1.. = input.peek(1).len() {
                let _ = input.take(len, "block");
            }
        });
        if is_sound { Ok(()) } else { self.read().map(drop) }
    }

    /// True if its file is damaged somewhere. A copy in memory may then be the only good one.
    pub fn is_in_damaged_file(&self) -> bool {
        self.file.0.reader.is_damaged()
    }

    /// The number of times that this page of a list has an element, if a search has noted it.
    pub(super) fn match_count(&self, element: ElementHash) -> Option<usize> {
        self.file.0.matches.lock().get(element, self.address.offset.into())
    }

    pub(super) fn note_match_count(&self, element: ElementHash, count: usize) {
        let start = u64::from(self.address.offset);
        let bytes = start..start + u64::from(self.address.len);
        self.file.0.matches.lock().insert(element, bytes, count);
    }

    /// Reports that the block is of no use, as when its content cannot be decoded.
    #[cold]
    pub fn damaged(&self, cause: &str) -> Unreadable {
        let (file, offset) = (self.file.number(), self.address.offset);
        let failure = Unreadable { file, offset, cause: cause.into() };
        self.file.0.reader.report(&failure);
        failure
    }
}

/// The contents of blocks, by as few reads as their places allow.
pub fn read_all(blocks: &[BlockRef]) -> Result<Vec<Vec<u8>>, Unreadable> {
    let mut contents = vec![Vec::new(); blocks.len()];
    read_each(blocks, &mut |at, content| contents[at] = content.into_owned())?;
    Ok(contents)
}

/// Shows the position and the content of each block as soon as it is read, in any order.
pub fn read_each(
    blocks: &[BlockRef],
    see: &mut dyn FnMut(usize, Cow<'_, [u8]>),
) -> Result<(), Unreadable> {
    let place = |it: &BlockRef| u64::from(it.file.number()) << 32 | u64::from(it.address.offset);
    let mut places: Vec<(u64, usize)> = blocks.iter().map(place).zip(0..).collect();
    places.sort_unstable();
    let mut rest = &places[..];
    while let Some(&(start, first)) = rest.first() {
        let (file, mut end, mut addresses) = (&blocks[first].file, start, Vec::new());
        for &(place, at) in rest {
            let is_near = blocks[at].file == *file && (end..=end + GAP_LEN_MAX).contains(&place);
            end = place + u64::from(blocks[at].address.len);
            if at != first && (!is_near || end - start > SPAN_LEN_MAX) {
                break;
            }
            addresses.push(blocks[at].address);
        }
        let mut shown = 0;
        if addresses.len() > 1 && !declines_read() {
            file.begin_read().read_adjacent(&addresses, &mut |content| {
                see(rest[shown].1, content);
                shown += 1;
            });
        }
        for &(_, at) in &rest[shown..addresses.len()] {
            see(at, blocks[at].read()?.into());
        }
        rest = &rest[addresses.len()..];
    }
    Ok(())
}

/// Unwinds to the nearest [`catch`].
#[cold]
pub fn raise(failure: Unreadable) -> ! {
    panic::resume_unwind(Box::new(failure))
}

/// Runs `work`, which may load cold values. After a failure, drop each value that `work` has
/// changed: the change may be half done. A panic passes.
pub fn catch<T>(work: impl FnOnce() -> T) -> Result<T, Unreadable> {
    panic::catch_unwind(AssertUnwindSafe(work)).map_err(failure_of)
}

#[cold]
fn failure_of(payload: Box<dyn std::any::Any + Send>) -> Unreadable {
    *payload.downcast().unwrap_or_else(|other| panic::resume_unwind(other))
}

thread_local! {
    static ARE_READS_FORBIDDEN: Cell<bool> = const { Cell::new(false) };
    /// Within [`without_reads`]: true once a read was declined.
    static HAS_DECLINED: Cell<Option<bool>> = const { Cell::new(None) };
    /// The bytes of cold pages that this thread may still load and keep.
    static BUDGET: Cell<u64> = const { Cell::new(u64::MAX) };
}

/// Runs `work` on resident values alone: each read fails at once, and is not reported. `None` if
/// `work` has tried one.
#[inline]
pub fn without_reads<T>(work: impl FnOnce() -> T) -> Option<T> {
    let outer = HAS_DECLINED.replace(Some(false));
    let result = catch(work);
    if HAS_DECLINED.replace(outer) == Some(true) { None } else { result.ok() }
}

/// True within [`without_reads`], which then drops its result. So the caller may go on without the
/// value, which is cheaper than unwinding.
pub fn declines_read() -> bool {
    HAS_DECLINED.replace(HAS_DECLINED.get().map(|_| true)).is_some()
}

/// True if [`without_reads`] will drop its result.
pub fn has_declined() -> bool {
    HAS_DECLINED.get() == Some(true)
}

/// The payload that unwinds to [`within`].
struct OverBudget;

/// Runs `work` until it keeps more bytes of cold pages than these. The pages of windows do
/// not count. It must change nothing that outlives a result of `None`.
#[inline]
pub fn within<T>(bytes: usize, work: impl FnOnce() -> T) -> Option<T> {
    let withheld = BUDGET.get().saturating_sub(bytes as u64);
    BUDGET.set(BUDGET.get() - withheld);
    let result = panic::catch_unwind(AssertUnwindSafe(work));
    BUDGET.set(BUDGET.get() + withheld);
    result.map_err(pass_unless_over_budget).ok()
}

#[cold]
fn pass_unless_over_budget(payload: Box<dyn std::any::Any + Send>) {
    if !payload.is::<OverBudget>() {
        panic::resume_unwind(payload);
    }
}

/// The bytes of all cold pages that this thread has loaded and kept. Call it outside of [`within`].
pub fn charged_bytes() -> u64 {
    u64::MAX - BUDGET.get()
}

/// Takes bytes from the budget of [`within`], or unwinds there.
pub(super) fn charge(bytes: usize) {
    match BUDGET.get().checked_sub(bytes as u64) {
        _ if declines_read() => {}
        Some(left) => BUDGET.set(left),
        None => panic::resume_unwind(Box::new(OverBudget)),
    }
}

/// Restores the thread's previous rule for reads when it is dropped.
#[derive(Debug)]
#[must_use = "the rule ends when this is dropped"]
pub struct ReadRule {
    were_forbidden: bool,
}

/// Declares that others wait for this thread: it is a client loop, or holds a slot's lock. A read
/// still succeeds, but is counted as a bug.
pub fn forbid_reads() -> ReadRule {
    ReadRule { were_forbidden: ARE_READS_FORBIDDEN.replace(true) }
}

/// Suspends [`forbid_reads`], for the simulator: it runs a reader's job on its only thread.
pub fn allow_reads() -> ReadRule {
    ReadRule { were_forbidden: ARE_READS_FORBIDDEN.replace(false) }
}

impl Drop for ReadRule {
    fn drop(&mut self) {
        ARE_READS_FORBIDDEN.set(self.were_forbidden);
    }
}
