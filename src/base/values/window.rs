//! Scans that keep no cold page in memory.
//!
//! An iterator of a collection lends its entries for as long as the collection lives, so each page
//! that it loads must stay. A *window* is a copy of the collection that has a stretch of its pages
//! in memory. They are freed with it.

use std::iter;
use std::ops::Range;

use super::pages::Pages;
use super::tree::Tree;
use super::{CollectionRef, Entry};

/// A window ends with the page that brings it to this many bytes.
const WINDOW_LEN: usize = 1 << 20;

/// The first window of a search has this length, and each further one twice that of the previous.
const SEARCH_LEN_MIN: usize = 1 << 10;

/// A collection with a stretch of its entries in memory.
#[derive(Clone, Debug)]
pub struct Window<'a> {
    /// The numbers of those entries.
    pub numbers: Range<usize>,
    is_reversed: bool,
    source: CollectionRef<'a>,
    /// `None` if the source has no cold entries.
    copy: Option<Tree>,
}

impl Window<'_> {
    /// The whole collection. Its entries have the numbers that they have in the original.
    pub fn collection(&self) -> CollectionRef<'_> {
        match &self.copy {
            Some(tree) => CollectionRef { entries: Pages::Tree(tree), ..self.source },
            None => self.source,
        }
    }

    /// The entries of the stretch, in the direction of the scan.
    pub fn entries(&self) -> impl Iterator<Item = Entry<'_>> + Send {
        let (all, is_reversed) = (self.collection(), self.is_reversed);
        let (mut forward, mut backward) =
            (all.from(self.numbers.start), all.back_from(self.numbers.end));
        let next = move || if is_reversed { backward.next() } else { forward.next() };
        iter::from_fn(next).take(self.numbers.len())
    }
}

/// The windows that cover a range of entries.
#[derive(Clone, Debug)]
pub struct Windows<'a> {
    source: CollectionRef<'a>,
    rest: Range<usize>,
    is_reversed: bool,
    /// The length of the next window.
    len: usize,
}

impl<'a> Windows<'a> {
    /// The same with short windows at first, for a search that may end soon.
    pub fn growing(self) -> Windows<'a> {
        Windows { len: SEARCH_LEN_MIN, ..self }
    }

    fn open(&self, promotes: bool) -> Window<'a> {
        let Windows { source, is_reversed, len, .. } = *self;
        let Some(tree) = source.cold_entries() else {
            return Window { numbers: self.rest.clone(), is_reversed, source, copy: None };
        };
        let (copy, numbers) = tree.window(self.rest.clone(), is_reversed, len, promotes);
        Window { numbers, is_reversed, source, copy: Some(copy) }
    }
}

impl<'a> Iterator for Windows<'a> {
    type Item = Window<'a>;

    fn next(&mut self) -> Option<Window<'a>> {
        let window = (!self.rest.is_empty()).then(|| self.open(false))?;
        if self.is_reversed {
            self.rest.end = window.numbers.start;
        } else {
            self.rest.start = window.numbers.end;
        }
        self.len = WINDOW_LEN.min(2 * self.len);
        Some(window)
    }
}

impl<'a> CollectionRef<'a> {
    /// The windows over these entries. One is enough if no entry of the collection is cold.
    pub fn windows(self, numbers: Range<usize>, is_reversed: bool) -> Windows<'a> {
        let rest = numbers.start..numbers.end.min(self.count());
        Windows { source: self, rest, is_reversed, len: WINDOW_LEN }
    }

    /// The first of those windows, for a client's reply. If it covers all the entries, their pages
    /// stay in memory from the second read on.
    pub fn window(self, numbers: Range<usize>, is_reversed: bool) -> Window<'a> {
        self.windows(numbers, is_reversed).open(true)
    }

    /// True if both have equal entries in the same order. They must have equally many.
    pub(super) fn has_entries_of(self, other: CollectionRef<'_>) -> bool {
        self.windows(0..self.count(), false).all(|own| {
            let mut entries = own.entries();
            let mut others = other.windows(own.numbers.clone(), false);
            others.all(|other| other.entries().all(|entry| entries.next() == Some(entry)))
        })
    }
}
