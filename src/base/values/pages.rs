//! The entries of a collection for reading, wherever they are: in one page that a record holds, or
//! in a tree.

use super::hash;
use super::page::{Entries, Entry, PageRef, Width};
use super::tree::{Found, LowEntries, LowSearch, Order, Path, Tree};

/// Entries in order.
#[derive(Clone, Copy, Debug)]
pub enum Pages<'a> {
    /// In one page.
    One {
        /// The page.
        page: PageRef<'a>,
        /// The number of fields of each entry.
        width: Width,
        /// The order of the entries.
        order: Order,
    },
    /// In a tree.
    Tree(&'a Tree),
}

/// An entry that was found, and its place.
#[derive(Clone, Debug)]
pub struct Spot<'a> {
    /// The entry.
    pub entry: Entry<'a>,
    /// The way to its page.
    pub path: Path,
    /// Its place in the page.
    pub place: std::ops::Range<usize>,
}

impl<'a> Pages<'a> {
    /// The number of entries.
    pub fn count(self) -> usize {
        match self {
            Pages::One { page, .. } => page.count,
            Pages::Tree(tree) => tree.count(),
        }
    }

    /// The number of fields of each entry.
    pub fn width(self) -> Width {
        match self {
            Pages::One { width, .. } => width,
            Pages::Tree(tree) => tree.width(),
        }
    }

    /// The order of the entries.
    pub fn order(self) -> Order {
        match self {
            Pages::One { order, .. } => order,
            Pages::Tree(tree) => tree.order(),
        }
    }

    /// See [`Tree::at`].
    pub fn at(self, number: usize) -> Found<'a> {
        match self {
            Pages::One { page, .. } => Found { page, before: 0, path: Path::default() },
            Pages::Tree(tree) => tree.at(number),
        }
    }

    /// See [`Tree::around`].
    pub fn around(self, mark: u64, first: &[u8]) -> Found<'a> {
        match self {
            Pages::One { page, .. } => Found { page, before: 0, path: Path::default() },
            Pages::Tree(tree) => tree.around(mark, first),
        }
    }

    /// The numbers of the entries with low values.
    pub fn low_entries(self, search: LowSearch) -> LowEntries<'a> {
        match self {
            Pages::One { page, width, .. } => LowEntries::of_page(page, width, search),
            Pages::Tree(tree) => LowEntries::of_tree(tree, search),
        }
    }

    /// The entry with this number.
    pub fn get(self, number: usize) -> Option<Entry<'a>> {
        self.from(number).next()
    }

    /// The entry with this first field. Entries must be in no order, and then in one page, or in
    /// that of their hashes.
    pub fn find(self, first: &[u8]) -> Option<Spot<'a>> {
        let mark = if self.order() == Order::Hash { hash(first) } else { 0 };
        let (page, path) = match self {
            Pages::One { page, .. } => (page, Path::default()),
            Pages::Tree(tree) => tree.page_around(mark, first),
        };
        let (place, entry) = page.find_named(self.width(), first)?;
        Some(Spot { entry, path, place })
    }

    /// The number of entries before the first one whose mark and first field are not below these:
    /// the place at which such an entry belongs.
    pub fn rank(self, mark: u64, first: &[u8]) -> usize {
        let Found { page, before, .. } = self.around(mark, first);
        let order = self.order();
        let is_behind = |entry: Entry<'a>| (order.mark(entry), entry.first) >= (mark, first);
        before + page.find(self.width(), is_behind).map_or(page.count, |(number, ..)| number)
    }

    /// The entries from this number on.
    pub fn from(self, number: usize) -> Forward<'a> {
        Forward { pages: self, entries: Entries::new(&[], self.width()), next: number }
    }

    /// The entries before this number, the last one first.
    pub fn back_from(self, number: usize) -> Backward<'a> {
        Backward { pages: self, entries: Vec::new(), next: number.min(self.count()) }
    }
}

/// Entries from some number on.
#[derive(Clone, Debug)]
pub struct Forward<'a> {
    pages: Pages<'a>,
    /// The rest of a page.
    entries: Entries<'a>,
    /// The number of the first entry behind them.
    next: usize,
}

impl<'a> Iterator for Forward<'a> {
    type Item = Entry<'a>;

    #[inline]
    fn next(&mut self) -> Option<Entry<'a>> {
        if let Some(entry) = self.entries.next() {
            return Some(entry);
        }
        if self.next >= self.pages.count() {
            return None;
        }
        // The way down is taken once for each page.
        let Found { page, before, .. } = self.pages.at(self.next);
        self.entries = page.entries_from(self.next - before, self.pages.width());
        self.next = before + page.count;
        self.entries.next()
    }
}

/// Entries before some number, the last one first.
#[derive(Clone, Debug)]
pub struct Backward<'a> {
    pages: Pages<'a>,
    /// The rest of a page, in order.
    entries: Vec<Entry<'a>>,
    /// The number of entries before them.
    next: usize,
}

impl<'a> Iterator for Backward<'a> {
    type Item = Entry<'a>;

    fn next(&mut self) -> Option<Entry<'a>> {
        if self.entries.is_empty() && self.next > 0 {
            let Found { page, before, .. } = self.pages.at(self.next - 1);
            self.entries.reserve(self.next - before);
            self.entries.extend(page.entries(self.pages.width()).take(self.next - before));
            self.next = before;
        }
        self.entries.pop()
    }
}
