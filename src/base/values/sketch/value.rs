//! A header and a table as a [`ValueType`], and the chunks in which it travels.

use std::borrow::Cow;
use std::fmt::Debug;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::table::{COPIED_PER_WORD, Table, WORD_LEN};
use crate::codec::pieces::{self, Pieces};
use crate::codec::{ByteForm, Malformed, StreamReader};
use crate::values::{CommandWords, PageSink, PageSource, ValueType};

/// The most bytes of a table, like those of a string.
pub const TABLE_LEN_MAX: usize = 512 << 20;

/// The most bytes of a table in one chunk.
pub const DUMP_CHUNK_LEN: usize = 256 << 10;

/// The iterator that comes with the header. Each other one is 1 more than the bytes dumped so far.
pub const HEADER_ITERATOR: u64 = 1;

/// A header with these fields. Each write needs one for the digest, so it is allocated only once.
pub fn header_of(magic: &[u8], fields: &impl ByteForm) -> Vec<u8> {
    const CAPACITY: usize = 64;
    let mut header = Vec::with_capacity(CAPACITY);
    header.extend_from_slice(magic);
    fields.put(&mut header);
    header
}

/// All of a sketch but its table. It tells the memory of a sketch before that is taken.
pub trait Layout: Clone + Debug + Eq {
    /// The arguments of the command that creates a sketch.
    type Options: Copy + Debug + Eq;

    /// The reply to TYPE.
    const NAME: &'static str;

    /// The type's [tag](ValueType::TAG).
    const TAG: u8;

    /// The command that loads a chunk.
    const LOAD_COMMAND: &'static str;

    /// The length of the header.
    const HEADER_LEN: usize;

    /// The most by which [`Layout::memory`] exceeds [`table_memory`].
    const OWN_MEMORY_MAX: u64;

    /// The layout of an empty sketch. `None` if the options are invalid or beyond the limits.
    fn new(options: Self::Options) -> Option<Self>;

    /// Reads a header that fills `bytes`.
    fn of_header(bytes: &[u8]) -> Result<Self, Malformed>;

    /// Its encoding. It begins with a magic of four letters, so that a chunk of Redis is refused:
    /// the hash functions differ.
    fn header(&self) -> Vec<u8>;

    /// The bytes of the table: whole words, and at most [`TABLE_LEN_MAX`].
    fn table_len(&self) -> usize;

    /// The sketch's [count](ValueType::count): a measure of the work of one look-up.
    fn count(&self) -> usize;

    /// The most words of the table that one item changes.
    fn words_per_item(&self) -> usize;

    /// About the memory of the sketch.
    fn memory(&self) -> usize {
        table_memory(self.table_len() as u64) as usize
    }

    /// The digest of a sketch whose table has this one.
    fn digest(&self, of_table: u64) -> u64 {
        xxh3_64_with_seed(&self.header(), of_table)
    }
}

/// The memory of a table with the heads of its pages, and of the fixed parts of a value.
pub fn table_memory(table_len: u64) -> u64 {
    table_len + table_len / 32 + 256
}

/// Why a chunk was not loaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BadChunk {
    /// No dump has such a chunk with this iterator.
    Malformed,
    /// It begins after the end of the table.
    Outside,
    /// It ends after the end of the table.
    TooLong,
}

/// A value that is built from its header, and then chunk by chunk.
pub trait Loadable: ValueType {
    /// Its header.
    type Layout: Layout;

    /// A value whose table is all zeros.
    fn new(layout: Self::Layout) -> Self;

    /// Loads a chunk other than the header. An error changes nothing.
    fn load_chunk(&mut self, iterator: u64, chunk: &[u8]) -> Result<(), BadChunk>;

    /// The most memory that a chunk of this length adds.
    fn growth_by_chunk(_len: usize) -> u64 {
        0
    }
}

/// The command that loads a chunk.
pub fn load_command<L: Layout>(key: &[u8], iterator: u64, chunk: Vec<u8>) -> CommandWords<'_> {
    let name = Cow::from(L::LOAD_COMMAND.as_bytes());
    vec![name, key.into(), iterator.to_string().into_bytes().into(), chunk.into()]
}

/// [`ValueType::replay`] for the commands of [`load_command`].
pub fn replay_chunk<T: Loadable>(built: Option<T>, command: &[Vec<u8>]) -> Result<T, Malformed> {
    let malformed = Malformed("chunk of a sketch");
    let [_, _, iterator, chunk] = command else { return Err(malformed) };
    let iterator = str::from_utf8(iterator).ok().and_then(|text| text.parse().ok());
    match (built, iterator.ok_or(malformed)?) {
        (None, HEADER_ITERATOR) => T::Layout::of_header(chunk).map(T::new),
        (None, _) => Err(malformed),
        (Some(mut sketch), iterator) => {
            sketch.load_chunk(iterator, chunk).map(|()| sketch).map_err(|_| malformed)
        }
    }
}

/// A sketch. Its encoding is the header, and then the table.
///
/// A client can load any bytes into the table. They may cause wrong answers, but never a panic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sketch<L> {
    /// On the heap, so that the value stays as small as a collection.
    pub(in crate::values) layout: Box<L>,
    pub(in crate::values) table: Table,
}

impl<L: Layout> Sketch<L> {
    /// Its sizes.
    pub fn layout(&self) -> &L {
        &self.layout
    }

    /// Reads an encoding, after which more bytes may follow.
    pub(in crate::values) fn take(input: &mut StreamReader<'_>) -> Result<Sketch<L>, Malformed> {
        let layout = L::of_header(input.take(L::HEADER_LEN, "header of a sketch")?)?;
        let table = Table::take(input, layout.table_len())?;
        Ok(Sketch { layout: Box::new(layout), table })
    }

    /// The reply to SCANDUMP: the next iterator and a chunk; `None` at the end. The iterator 0 gets
    /// the header.
    pub fn dump_chunk(&self, iterator: u64) -> Option<(u64, Vec<u8>)> {
        let Some(at) = iterator.checked_sub(HEADER_ITERATOR) else {
            return Some((HEADER_ITERATOR, self.layout.header()));
        };
        let at = usize::try_from(at).ok().filter(|at| *at < self.table.len())?;
        let chunk = self.table.copy(at, DUMP_CHUNK_LEN);
        Some((iterator + chunk.len() as u64, chunk))
    }
}

impl<L: Layout> Loadable for Sketch<L> {
    type Layout = L;

    fn new(layout: L) -> Sketch<L> {
        let mut table = Table::default();
        table.resize(layout.table_len());
        Sketch { layout: Box::new(layout), table }
    }

    fn load_chunk(&mut self, iterator: u64, chunk: &[u8]) -> Result<(), BadChunk> {
        let at = iterator.checked_sub(HEADER_ITERATOR + chunk.len() as u64);
        let at = usize::try_from(at.ok_or(BadChunk::Malformed)?).ok();
        let at = at.filter(|at| *at < self.table.len()).ok_or(BadChunk::Outside)?;
        if chunk.len() > self.table.len() - at {
            return Err(BadChunk::TooLong);
        }
        if chunk.is_empty() || !(at | chunk.len()).is_multiple_of(WORD_LEN) {
            return Err(BadChunk::Malformed);
        }
        self.table.write(at, chunk);
        Ok(())
    }
}

impl<L: Layout> ValueType for Sketch<L> {
    const NAME: &'static str = L::NAME;
    const TAG: u8 = L::TAG;
    const LEVEL: u8 = 8;
    const REWRITE_COMMANDS: &'static [&'static str] = &[L::LOAD_COMMAND];

    fn encoded_len(&self) -> usize {
        L::HEADER_LEN + self.table.len()
    }

    fn pieces(&self) -> Pieces<'_> {
        pieces::with_header(self.layout.header(), self.table.pages())
    }

    fn read(input: &mut StreamReader<'_>) -> Result<Sketch<L>, Malformed> {
        let sketch = Sketch::take(input)?;
        input.finish("end of a sketch").map(|()| sketch)
    }

    fn show_pages(&self, sink: &mut dyn PageSink) {
        sink.bytes(&self.layout.header());
        self.table.show_pages(sink);
    }

    fn load_pages(source: &mut dyn PageSource) -> Result<Sketch<L>, Malformed> {
        let layout = L::of_header(&source.bytes()?)?;
        let table = Table::load_pages(source, layout.table_len())?;
        Ok(Sketch { layout: Box::new(layout), table })
    }

    fn digest(&self) -> u64 {
        self.layout.digest(self.table.digest())
    }

    fn memory(&self) -> usize {
        self.layout.memory()
    }

    fn memory_bound(encoded_len: u64) -> u64 {
        table_memory(encoded_len) + L::OWN_MEMORY_MAX
    }

    fn count(&self) -> usize {
        self.layout.count()
    }

    fn copied_per_element(&self) -> usize {
        self.layout.words_per_item() * COPIED_PER_WORD
    }

    fn rewrite<'a>(&'a self, key: &'a [u8], from: usize) -> impl Iterator<Item = CommandWords<'a>> {
        // The header is command 0.
        let iterator_after =
            |chunks: usize| (chunks as u64).saturating_mul(DUMP_CHUNK_LEN as u64) | HEADER_ITERATOR;
        let mut iterator = from.checked_sub(1).map_or(0, iterator_after);
        std::iter::from_fn(move || {
            let (next, chunk) = self.dump_chunk(iterator)?;
            iterator = next;
            Some(load_command::<L>(key, next, chunk))
        })
    }

    fn replay(built: Option<Sketch<L>>, command: &[Vec<u8>]) -> Result<Sketch<L>, Malformed> {
        replay_chunk(built, command)
    }
}
