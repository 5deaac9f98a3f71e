//! The table of a stream, and the byte forms of its keys and values: a part of the formats.
//!
//! A number is its length and then its bytes, the highest first, so keys sort as their numbers do.
//! An id is two numbers, with [`ENTRY`] added to the first length.

use std::ops::{Deref, Range};

use super::{STREAM_NAME_LEN_MAX, StreamId, StreamMut, StreamRef};
use crate::values::digest;
use crate::values::page::{Entries, Entry, Width, put_field, take_field};
use crate::values::tree::{ENTRY_MARK_MIN, Found, Order, Tree};

pub const HEAD: u8 = 0;
pub const SHAPE: u8 = 1;
pub const GROUP: u8 = 2;
pub const CONSUMER: u8 = 3;
pub const PENDING: u8 = 4;
pub const OWNED: u8 = 5;
pub const ONCE: u8 = 6;
pub const ONCE_BY_NAME: u8 = 7;
pub const ONCE_BY_PRODUCER: u8 = 8;
/// No key of an entry begins with a lower byte.
pub const ENTRY: u8 = 0xf0;

const _: () = assert!(ENTRY_MARK_MIN == (ENTRY as u64) << 56);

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

    /// A value with room for one byte and these names. A huge one must not double as it grows.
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
    (number > 0 || row.first == [HEAD]) && is_sound(row)
}

/// True if a row is an entry, or short.
fn is_sound(row: Entry<'_>) -> bool {
    row.first >= &[ENTRY][..] || row.first.len() + row.second.len() <= 3 * STREAM_NAME_LEN_MAX
}

impl<'a> StreamRef<'a> {
    /// The value of the row with this key.
    pub(super) fn get(self, key: &[u8]) -> Option<&'a [u8]> {
        let Found { page, .. } = self.0.entries.around(mark(key), key);
        page.find(Width::Two, |row| row.first == key).map(|(.., row)| row.second)
    }

    /// The number of rows with lower keys.
    pub(super) fn rank(self, key: &[u8]) -> usize {
        let Found { page, before, .. } = self.0.entries.around(mark(key), key);
        before + page.find(Width::Two, |row| row.first >= key).map_or(page.count, |found| found.0)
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
        self.change(key, Some(Entry::two(key, value)));
    }

    /// Removes a row; true if there was one.
    pub(super) fn remove(&mut self, key: &[u8]) -> bool {
        self.change(key, None)
    }

    /// Puts or removes a row of a peer. `None` if a snapshot could not load the result.
    pub(in crate::values) fn patch_row(&mut self, key: &[u8], value: Option<&[u8]>) -> Option<()> {
        let row = value.map(|value| Entry::two(key, value));
        let head_stays_first = !key.is_empty() && (row.is_some() || key != [HEAD]);
        (head_stays_first && row.is_none_or(is_sound)).then(|| _ = self.change(key, row))
    }

    /// Puts `new` in the place of a key; true if there was a row.
    fn change(&mut self, key: &[u8], new: Option<Entry<'_>>) -> bool {
        let stream = &mut *self.0;
        let (Found { page, path, .. }, start) = locate(&stream.entries, key, new.is_some());
        let mut rest = Entries::new(&page.bytes[start..], Width::Two);
        let (place, old) = match rest.next() {
            Some(row) if row.first == key => {
                (start..page.bytes.len() - rest.rest_len(), Some(digest(row)))
            }
            _ if new.is_none() => return false,
            _ => (start..start, None),
        };
        let sum = stream.digest.wrapping_add(new.map_or(0, digest));
        stream.digest = sum.wrapping_sub(old.unwrap_or(0));
        stream.len = stream.len + new.map_or(0, |row| row.packed_len(Width::Two)) - place.len();
        stream.entries.splice(&path, place, usize::from(old.is_some()), new);
        stream.entries.spread_if_long();
        old.is_some()
    }

    /// Removes the rows with these numbers.
    pub fn remove_rows(&mut self, numbers: Range<usize>) {
        let stream = &mut *self.0;
        if stream.entries.cold_bytes() > 0 {
            let removed = stream.entries.discard(numbers);
            stream.digest = stream.digest.wrapping_sub(removed.digest);
            stream.len -= removed.len;
            return;
        }
        stream.entries.remove(numbers.start, numbers.len(), &mut |row| {
            stream.digest = stream.digest.wrapping_sub(digest(row));
            stream.len -= row.packed_len(Width::Two);
        });
    }

    /// Removes the rows whose keys begin with `prefix`.
    pub(super) fn remove_beginning(&mut self, prefix: &[u8]) {
        self.remove_rows(self.as_ref().beginning(prefix));
    }
}

/// The page of a key, and the place in it at which its row stands or belongs.
fn locate<'t>(rows: &'t Tree, key: &[u8], is_put: bool) -> (Found<'t>, usize) {
    // XADD changes the first row and appends a last one. Neither needs a search.
    if key == [HEAD] {
        return (rows.at(0), 0);
    }
    let is_after = |row: Entry<'_>| row.first >= key;
    if is_put && key.first() >= Some(&ENTRY) {
        let found = rows.at(rows.count());
        let last = found.page.entries_from(found.page.count.saturating_sub(1), Width::Two).next();
        if last.is_some_and(|row| !is_after(row)) {
            return (found, found.page.bytes.len());
        }
    }
    let found = rows.around(mark(key), key);
    let page = found.page;
    if is_put {
        return (found, page.partition_place(Width::Two, is_after));
    }
    // The rows that a trim removes stand first, where skipping only costs.
    (found, page.find(Width::Two, is_after).map_or(page.bytes.len(), |(_, place, _)| place.start))
}

fn mark(key: &[u8]) -> u64 {
    Order::Bytes.mark(Entry::one(key))
}
