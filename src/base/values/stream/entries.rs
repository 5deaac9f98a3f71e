//! The entries of a stream. Most streams have the same fields in all entries, and the names often
//! take more memory than the values. So the first lists of names become *shapes*, which entries
//! name by a number. The value of an entry is that number and its values, or 0, names and values.

use std::ops::Range;

use super::rows::{ENTRY, NUMBER_LEN_MAX, Row, RowReader, SHAPE, pack_into};
use super::{StreamId, StreamMut, StreamRef};
use crate::values::page::{Entries, Entry, Width, take_field};

/// The most shapes of a stream. XADD looks at all of them, and they stay for ever.
const SHAPES_MAX: usize = 16;

/// The longest shape, in bytes.
const SHAPE_LEN_MAX: usize = 1 << 10;

/// The shapes of a stream, to read its entries.
#[derive(Clone, Copy, Debug, Default)]
pub struct Shapes<'a> {
    names: [&'a [u8]; SHAPES_MAX],
    count: usize,
}

/// The fields of an entry with their values.
#[derive(Clone, Debug)]
pub struct Fields<'a> {
    /// `None` if the names stand among the values.
    names: Option<Entries<'a>>,
    values: Entries<'a>,
}

impl<'a> Iterator for Fields<'a> {
    type Item = [&'a [u8]; 2];

    fn next(&mut self) -> Option<Self::Item> {
        let name = self.names.as_mut().unwrap_or(&mut self.values).next()?;
        Some([name.first, self.values.next()?.first])
    }
}

/// The packed names of each shape among the first of these rows.
fn shapes_in<'a>(rows: impl Iterator<Item = Entry<'a>>) -> impl Iterator<Item = &'a [u8]> {
    let rows = rows.take_while(|row| row.first.first() <= Some(&SHAPE));
    rows.filter(|row| row.first.first() == Some(&SHAPE)).take(SHAPES_MAX).map(|row| row.second)
}

impl<'a> Shapes<'a> {
    /// The shapes among the first of these rows.
    pub fn of(rows: impl Iterator<Item = Entry<'a>>) -> Shapes<'a> {
        let mut shapes = Shapes::default();
        for names in shapes_in(rows) {
            shapes.names[shapes.count] = names;
            shapes.count += 1;
        }
        shapes
    }

    /// Rows from which [`Shapes::of`] reads the same shapes.
    pub fn rows(self) -> impl ExactSizeIterator<Item = Entry<'a>> {
        self.names.into_iter().take(self.count).map(|names| Entry::two(&[SHAPE], names))
    }

    /// The id and the fields of the entry in this row.
    pub fn read(&self, row: Entry<'a>) -> (StreamId, Fields<'a>) {
        let (shape, values) = row.second.split_first().unwrap_or((&0, &[]));
        let names = usize::from(*shape).checked_sub(1).and_then(|shape| self.names.get(shape));
        let names = names.map(|names| Entries::new(names, Width::One));
        (RowReader(row.first).id(), Fields { names, values: Entries::new(values, Width::One) })
    }
}

impl<'a> StreamRef<'a> {
    /// Its shapes.
    pub fn shapes(self) -> Shapes<'a> {
        Shapes::of(self.first_rows())
    }

    /// The rows from the head on, as far as they may be shapes. The next one may be cold.
    fn first_rows(self) -> impl Iterator<Item = Entry<'a>> {
        let count = if self.0.is_partly_cold() { self.rank(&[SHAPE + 1]) } else { usize::MAX };
        self.0.from(0).take(count)
    }

    /// The numbers of the rows of all entries.
    pub fn entries(self) -> Range<usize> {
        self.rank(&[ENTRY])..self.0.count()
    }

    /// The numbers of the rows of the entries from `start` to `end`.
    pub fn entries_between(self, start: StreamId, end: StreamId) -> Range<usize> {
        self.between(&Row::value(), start, end)
    }

    /// The numbers of the rows of the entries with higher ids.
    pub fn entries_behind(self, id: StreamId) -> Range<usize> {
        self.rank(&Row::value().id(id).rest(&[0]))..self.0.count()
    }

    /// The ids of the entries in these rows.
    pub fn ids(self, numbers: Range<usize>) -> impl Iterator<Item = StreamId> + use<'a> {
        self.rows(numbers).map(|row| RowReader(row.first).id())
    }

    /// The same for a long range, whose cold pages do not stay in memory.
    pub fn scan_ids(self, numbers: Range<usize>) -> Box<dyn Iterator<Item = StreamId> + 'a> {
        if !self.0.is_partly_cold() {
            return Box::new(self.ids(numbers));
        }
        Box::new(self.0.windows(numbers, false).growing().flat_map(|window| {
            Vec::from_iter(window.entries().map(|row| RowReader(row.first).id()))
        }))
    }

    /// The ids of the first entry and of the last one.
    pub fn ends(self) -> Option<(StreamId, StreamId)> {
        let all = self.entries();
        let first = self.ids(all.clone()).next()?;
        Some((first, self.ids(all.end - 1..all.end).next()?))
    }

    /// The fields of an entry.
    pub fn fields(self, id: StreamId) -> Option<Fields<'a>> {
        let value = self.get(&Row::value().id(id))?;
        Some(self.shapes().read(Entry::two(&[], value)).1)
    }

    /// True if it has this entry.
    pub fn has(self, id: StreamId) -> bool {
        self.get(&Row::value().id(id)).is_some()
    }
}

impl StreamMut<'_> {
    /// Adds an entry, with names and values in turn. The head is the caller's to change.
    pub fn add(&mut self, id: StreamId, words: &[&[u8]]) {
        let shape = self.shape(words);
        let mut value = Row::for_names(words).rest(&[shape as u8]);
        for (at, word) in words.iter().enumerate() {
            if shape == 0 || at % 2 == 1 {
                value = value.name(word);
            }
        }
        self.put(pack_into(&mut [0; 2 * NUMBER_LEN_MAX], &[id], &[]), &value);
    }

    /// The number of the shape with the names among these words, which may be new. 0 if no further
    /// shape fits.
    fn shape(&mut self, words: &[&[u8]]) -> usize {
        let names = || words.chunks(2).map(|pair| pair[0]);
        if names().map(|name| name.len() + 2).sum::<usize>() > SHAPE_LEN_MAX {
            return 0;
        }
        let len: usize = names().map(|name| Entry::one(name).packed_len(Width::One)).sum();
        let mut count = 0;
        for mut known in shapes_in(self.as_ref().first_rows()) {
            count += 1;
            if known.len() == len && names().all(|name| take_field(&mut known) == Some(name)) {
                return count;
            }
        }
        if count == SHAPES_MAX {
            return 0;
        }
        self.put(&Row::key(SHAPE).number(count as u64), &names().fold(Row::value(), Row::name));
        count + 1
    }

    /// Removes an entry; true if there was one. The head is the caller's to change.
    pub fn remove_entry(&mut self, id: StreamId) -> bool {
        self.remove(&Row::value().id(id))
    }
}
