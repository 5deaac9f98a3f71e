//! The table of a stream, and the byte forms of its keys and values: a part of the formats.
//!
//! A number is its length and then its bytes, the highest first, so keys sort as their numbers do.
//! An id is two numbers, with [`ENTRY`] added to the first length.

use std::ops::{Deref, Range};

use super::{STREAM_NAME_LEN_MAX, StreamId, StreamMut, StreamRef};
use crate::values::page::{Entry, put_field, take_field};
use crate::values::table;

pub const HEAD: u8 = table::HEAD;
pub const SHAPE: u8 = 1;
pub const GROUP: u8 = 2;
pub const CONSUMER: u8 = 3;
pub const PENDING: u8 = 4;
pub const OWNED: u8 = 5;
pub const ONCE: u8 = 6;
pub const ONCE_BY_NAME: u8 = 7;
pub const ONCE_BY_PRODUCER: u8 = 8;
/// No key of an entry begins with a lower byte.
pub const ENTRY: u8 = table::ENTRY;

/// The longest byte form of a number.
pub const NUMBER_LEN_MAX: usize = 9;

/// A key or a value that is being written.
#[derive(Clone, Debug)]
pub struct Row(Vec<u8>);

impl Row {
    pub fn key(table: u8) -> Row {
        Row::value().rest(&[table])
    }

    pub fn value() -> Row {
        Row(Vec::with_capacity(64))
    }

    /// A value with capacity for one byte and these names. A huge one must not double as it grows.
    pub fn for_names(names: &[&[u8]]) -> Row {
        const LENGTH_LEN_MAX: usize = 5;
        Row(Vec::with_capacity(names.iter().fold(1, |len, name| len + LENGTH_LEN_MAX + name.len())))
    }

    pub fn number(self, number: u64) -> Row {
        self.marked(0, number)
    }

    /// `None` is 0, and a number is one more.
    pub fn optional(self, number: Option<u64>) -> Row {
        self.number(number.map_or(0, |number| number.saturating_add(1)))
    }

    pub fn id(self, id: StreamId) -> Row {
        self.marked(ENTRY, id.ms).number(id.seq)
    }

    /// A name behind its length.
    #[inline]
    pub fn name(mut self, name: &[u8]) -> Row {
        put_field(&mut self.0, name);
        self
    }

    /// Bytes up to the end of the row. Keys that end so sort by them.
    pub fn rest(mut self, bytes: &[u8]) -> Row {
        self.0.extend_from_slice(bytes);
        self
    }

    fn marked(mut self, mark: u8, number: u64) -> Row {
        let (bytes, len) = pack_number(mark, number);
        // A copy of a fixed length needs no call of `memcpy`.
        self.0.extend_from_slice(&bytes);
        self.0.truncate(self.0.len() - NUMBER_LEN_MAX + len);
        self
    }
}

/// The byte form of a number with `mark` added to its first byte, and the length of that form.
#[inline]
fn pack_number(mark: u8, number: u64) -> ([u8; NUMBER_LEN_MAX], usize) {
    let zeros = number.leading_zeros() as usize / 8;
    let mut bytes = [mark + 8 - zeros as u8; NUMBER_LEN_MAX];
    bytes[1..].copy_from_slice(&number.unbounded_shl(8 * zeros as u32).to_be_bytes());
    (bytes, NUMBER_LEN_MAX - zeros)
}

/// Writes ids and then numbers like a [`Row`], but allocates nothing. `buffer` must have
/// [`NUMBER_LEN_MAX`] bytes for each number.
#[inline]
pub fn pack_into<'b>(buffer: &'b mut [u8], ids: &[StreamId], numbers: &[u64]) -> &'b [u8] {
    let mut end = 0;
    let mut put = |mark, number| {
        let (bytes, len) = pack_number(mark, number);
        buffer[end..end + NUMBER_LEN_MAX].copy_from_slice(&bytes);
        end += len;
    };
    for id in ids {
        put(ENTRY, id.ms);
        put(0, id.seq);
    }
    for number in numbers {
        put(0, *number);
    }
    &buffer[..end]
}

impl Deref for Row {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.0
    }
}

/// The rest of a key or a value that is being read.
#[derive(Clone, Copy, Debug)]
pub struct RowReader<'a>(pub &'a [u8]);

impl<'a> RowReader<'a> {
    /// The key of a row from the byte `start` on.
    pub fn of_key(row: Entry<'a>, start: usize) -> RowReader<'a> {
        RowReader(row.first.get(start..).unwrap_or_default())
    }

    pub fn number(&mut self) -> u64 {
        let Some((len, rest)) = self.0.split_first() else { return 0 };
        let bytes;
        (bytes, self.0) = rest.split_at(rest.len().min(usize::from(len % 16)));
        bytes.iter().fold(0, |number, byte| number << 8 | u64::from(*byte))
    }

    pub fn optional(&mut self) -> Option<u64> {
        self.number().checked_sub(1)
    }

    pub fn id(&mut self) -> StreamId {
        StreamId { ms: self.number(), seq: self.number() }
    }

    pub fn name(&mut self) -> &'a [u8] {
        take_field(&mut self.0).unwrap_or_default()
    }
}

/// Checks a row of a disk, a peer or a client: the first is the head, and only entries are long.
pub fn is_sound_at(number: usize, row: Entry<'_>) -> bool {
    table::may_stand_at(number, row) && is_sound(row)
}

/// True if a row is an entry, or short.
fn is_sound(row: Entry<'_>) -> bool {
    row.first >= &[ENTRY][..] || row.first.len() + row.second.len() <= 3 * STREAM_NAME_LEN_MAX
}

impl<'a> StreamRef<'a> {
    /// The value of the row with this key.
    pub(super) fn get(self, key: &[u8]) -> Option<&'a [u8]> {
        self.0.row(key)
    }

    /// The number of rows with lower keys.
    pub(super) fn rank(self, key: &[u8]) -> usize {
        self.0.row_rank(key)
    }

    /// The numbers of the rows whose keys begin with `prefix`, which begins with its table.
    pub(super) fn beginning(self, prefix: &[u8]) -> Range<usize> {
        let last = prefix.iter().rposition(|byte| *byte < u8::MAX).unwrap_or_default();
        let behind = Row::value().rest(&prefix[..last]).rest(&[prefix[last] + 1]);
        self.rank(prefix)..self.rank(&behind)
    }

    /// The numbers of the rows whose keys are `prefix` and an id from `start` to `end`.
    pub(super) fn between(self, prefix: &Row, start: StreamId, end: StreamId) -> Range<usize> {
        let first = self.rank(&prefix.clone().id(start));
        first..self.rank(&prefix.clone().id(end).rest(&[0])).max(first)
    }

    /// The rows with these numbers.
    pub fn rows(self, numbers: Range<usize>) -> impl Iterator<Item = Entry<'a>> + Clone + use<'a> {
        self.0.from(numbers.start).take(numbers.len())
    }
}

impl StreamMut<'_> {
    /// Adds or replaces a row.
    pub(super) fn put(&mut self, key: &[u8], value: &[u8]) {
        self.0.put_row(key, value);
    }

    /// Removes a row; true if there was one.
    pub(super) fn remove(&mut self, key: &[u8]) -> bool {
        self.0.remove_row(key)
    }

    /// Puts or removes a row of a peer. `None` if a snapshot could not load the result.
    pub(in crate::values) fn patch_row(&mut self, key: &[u8], value: Option<&[u8]>) -> Option<()> {
        let row = value.map(|value| Entry::two(key, value));
        row.is_none_or(is_sound).then(|| self.0.patch_row(key, value))?
    }

    /// Removes the rows with these numbers.
    pub fn remove_rows(&mut self, numbers: Range<usize>) {
        self.0.remove_rows(numbers);
    }

    /// Removes the rows whose keys begin with `prefix`.
    pub(super) fn remove_beginning(&mut self, prefix: &[u8]) {
        self.remove_rows(self.as_ref().beginning(prefix));
    }
}
