//! The bytes of a sketch: pages that its versions share, and a digest that follows each write.

use std::fmt;
use std::ops::Range;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::codec::{Malformed, StreamReader};
use crate::values::{Chunks, PageSink, PageSource, steps};

/// An item changes bytes far apart, so pages are small.
pub const PAGE_LEN: usize = 2 << 10;
const GROUP_LEN: usize = 128;

/// The most bytes that a clone copies to change one word: a page and the pointers of its group.
pub const COPIED_PER_WORD: usize = PAGE_LEN + 8 * GROUP_LEN;

/// A table is a whole number of words, and the digest goes by words.
pub const WORD_LEN: usize = 8;

/// The bits, buckets or counters of a sketch. A position outside of the table is a bug, and panics.
#[derive(Clone, Default)]
pub struct Table {
    bytes: Chunks<PAGE_LEN, GROUP_LEN>,
    /// The sum of the digests of all words.
    digest: u64,
}

/// The digest of whole words that begin at the byte `at`. Zeros add nothing, so an empty table of
/// any size needs no pass.
fn digest_of(at: usize, words: &[u8]) -> u64 {
    steps::count_bytes(words.len());
    let numbered = words.as_chunks::<WORD_LEN>().0.iter().zip((at / WORD_LEN) as u64..);
    let set = numbered.filter(|(word, _)| **word != [0; WORD_LEN]);
    set.map(|(word, number)| xxh3_64_with_seed(word, number)).fold(0, u64::wrapping_add)
}

impl Table {
    /// Reads a table of `len` bytes.
    pub fn take(input: &mut StreamReader<'_>, len: usize) -> Result<Table, Malformed> {
        Chunks::take(input, len, "table of a sketch").map(Table::of)
    }

    /// Shows its bytes page by page.
    pub fn show_pages(&self, sink: &mut dyn PageSink) {
        self.bytes.show_pages(sink);
    }

    /// Reads the parts of [`Table::show_pages`], which have `len` bytes.
    pub fn load_pages(source: &mut dyn PageSource, len: usize) -> Result<Table, Malformed> {
        Chunks::load_pages(source, len).map(Table::of)
    }

    fn of(bytes: Chunks<PAGE_LEN, GROUP_LEN>) -> Table {
        let pages = bytes.pieces(0).enumerate();
        let digests = pages.map(|(number, page)| digest_of(number * PAGE_LEN, page));
        Table { digest: digests.fold(0, u64::wrapping_add), bytes }
    }

    /// The number of bytes.
    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    /// A hash of all bytes.
    pub fn digest(&self) -> u64 {
        self.digest
    }

    /// Sets the length. New pages share their zeros until they are written.
    pub fn resize(&mut self, len: usize) {
        let mut at = len;
        while at < self.len() {
            let dropped = self.piece(at);
            (at, self.digest) =
                (at + dropped.len(), self.digest.wrapping_sub(digest_of(at, dropped)));
        }
        self.bytes.truncate(len);
        self.bytes.grow(len);
    }

    /// The bytes from `at` to the end of their page.
    #[inline]
    pub fn piece(&self, at: usize) -> &[u8] {
        self.bytes.piece(at)
    }

    /// All bytes, page by page.
    pub fn pages(&self) -> impl Iterator<Item = &[u8]> {
        self.bytes.pieces(0)
    }

    /// The first position in a range that holds this byte.
    #[inline]
    pub fn find(&self, byte: u8, mut range: Range<usize>) -> Option<usize> {
        while range.start < range.end {
            let piece = self.piece(range.start);
            let piece = &piece[..piece.len().min(range.end - range.start)];
            steps::count_bytes(piece.len());
            // Most buckets have a few slots, too few to pay for a call.
            let found = match piece.len() {
                ..=WORD_LEN => piece.iter().position(|held| *held == byte),
                _ => memchr::memchr(byte, piece),
            };
            if let Some(offset) = found {
                return Some(range.start + offset);
            }
            range.start += piece.len();
        }
        None
    }

    /// A copy of up to `len` bytes from `at` on.
    pub fn copy(&self, at: usize, len: usize) -> Vec<u8> {
        let mut copy = vec![0; len.min(self.len() - at)];
        self.bytes.read(at, &mut copy);
        copy
    }

    /// A field that lies within one word.
    #[inline]
    pub fn get<const LEN: usize>(&self, at: usize) -> [u8; LEN] {
        *self.piece(at).first_chunk().expect("a page has whole words")
    }

    /// Overwrites a field that lies within one word.
    pub fn set(&mut self, at: usize, field: &[u8]) {
        let start = at - at % WORD_LEN;
        let old = self.get::<WORD_LEN>(start);
        let mut new = old;
        new[at - start..][..field.len()].copy_from_slice(field);
        // A write that changes nothing must not copy a shared page.
        if new != old {
            self.write(start, &new);
        }
    }

    /// Overwrites whole words.
    pub fn write(&mut self, mut at: usize, mut words: &[u8]) {
        while !words.is_empty() {
            let old = self.piece(at);
            let (new, rest) = words.split_at(words.len().min(old.len()));
            let change = digest_of(at, new).wrapping_sub(digest_of(at, &old[..new.len()]));
            self.digest = self.digest.wrapping_add(change);
            self.bytes.write(at, new);
            (at, words) = (at + new.len(), rest);
        }
    }
}

impl PartialEq for Table {
    fn eq(&self, other: &Table) -> bool {
        self.pages().eq(other.pages())
    }
}

impl Eq for Table {}

impl fmt::Debug for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Table").field("len", &self.len()).field("digest", &self.digest).finish()
    }
}
