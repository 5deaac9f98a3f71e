//! The operations of lists.

use std::ops::Range;

use super::list_digest::{FACTOR, INVERSE, moved_digest, power};
use super::page::{Entries, Entry};
use super::pages::Pages;
use super::tree::Found;
use super::{COPIED_SLICE_LEN_MAX, Collection, CollectionRef, digest};

/// A list in one page may have this many bytes: a change copies all of them.
pub(super) const PAGE_LEN_MAX: usize = 2 << 10;

impl Collection {
    /// The digest of these elements as a list of their own.
    #[inline]
    fn digest_of(&self, numbers: Range<usize>) -> u64 {
        if numbers.is_empty() { 0 } else { self.entries.totals(numbers).digest }
    }

    /// The digest of the elements before `number`. Reads those on its shorter side.
    fn digest_before(&self, number: usize) -> u64 {
        let count = self.entries.count();
        if number <= count / 2 {
            return self.digest_of(0..number);
        }
        self.digest.wrapping_sub(moved_digest(self.digest_of(number..count), number))
    }

    /// Puts an element before the one with this number, or at the end.
    pub fn insert(&mut self, number: usize, element: &[u8]) {
        let entry = Entry::one(element);
        self.count_inserted(number, entry);
        self.entries.insert(number, entry);
        self.spread_if_long();
    }

    /// The same for the first element of another list. Both lists share a long one.
    #[cold]
    pub fn insert_first_of(&mut self, number: usize, other: CollectionRef<'_>) {
        let Some(entry) = other.get(0) else { return };
        let single = if let Pages::Tree(tree) = other.entries { tree.first_single() } else { None };
        let Some(single) = single else { return self.insert(number, entry.first) };
        self.count_inserted(number, entry);
        self.entries.insert_single(number, entry, &single);
    }

    /// Adds an element to digest and length, before it is put in.
    #[inline(always)] // a call would cost each push
    fn count_inserted(&mut self, number: usize, entry: Entry<'_>) {
        let before = self.digest_before(number);
        let here = digest(entry).wrapping_mul(power(FACTOR, number));
        let behind = self.digest.wrapping_sub(before).wrapping_mul(FACTOR);
        self.digest = before.wrapping_add(here).wrapping_add(behind);
        self.len += entry.packed_len(self.kind.width());
    }

    /// Replaces an element.
    pub fn replace(&mut self, number: usize, element: &[u8]) {
        let (entry, width) = (Entry::one(element), self.kind.width());
        let Found { page, before, path } = self.entries.at(number);
        let start = page.place(number - before, width);
        let mut entries = Entries::new(&page.bytes[start..], width);
        let old = entries.next().map_or(0, digest);
        let place = start..page.bytes.len() - entries.rest_len();
        let change = digest(entry).wrapping_sub(old).wrapping_mul(power(FACTOR, number));
        self.digest = self.digest.wrapping_add(change);
        self.len = self.len + entry.packed_len(width) - place.len();
        self.entries.splice(&path, place, 1, Some(entry));
        self.spread_if_long();
    }

    fn spread_if_long(&mut self) {
        if self.entries.as_page().is_some_and(|page| page.bytes.len() > PAGE_LEN_MAX) {
            self.entries.spread();
        }
    }

    /// Removes the last element, and shows it to `see`. To find it takes a pass over its page, so
    /// this costs half as much as a read and a removal. False if the element is long, and stays.
    pub fn pop_short_last(&mut self, see: &mut dyn FnMut(&[u8])) -> bool {
        let (width, last) = (self.kind.width(), self.entries.count().saturating_sub(1));
        let Found { page, before, path } = self.entries.at(last);
        let place = page.place(last - before, width)..page.bytes.len();
        let entry = Entries::new(&page.bytes[place.start..], width).next();
        let Some(entry) = entry.filter(|_| place.len() <= COPIED_SLICE_LEN_MAX) else {
            return false;
        };
        see(entry.first);
        self.digest = self.digest.wrapping_sub(digest(entry).wrapping_mul(power(FACTOR, last)));
        self.len -= place.len();
        self.entries.splice(&path, place, 1, None);
        true
    }

    /// Removes elements.
    pub fn remove_range(&mut self, range: Range<usize>) {
        let width = self.kind.width();
        // What is left is read instead if that is less: LTRIM often leaves little of a long list.
        let is_read_anew = range.len() > self.entries.count() / 2;
        let is_at_end = range.end == self.entries.count();
        let before = if is_read_anew || is_at_end { 0 } else { self.digest_before(range.start) };
        let (mut removed, mut factor) = (0_u64, power(FACTOR, range.start));
        let mut len = 0;
        if self.entries.cold_bytes() > 0 && range.len() > 1 {
            let totals = self.entries.discard(range.clone());
            (removed, len) = (totals.digest.wrapping_mul(factor), totals.len);
        } else {
            self.entries.remove(range.start, range.len(), &mut |entry| {
                len += entry.packed_len(width);
                if !is_read_anew {
                    removed = removed.wrapping_add(digest(entry).wrapping_mul(factor));
                    factor = factor.wrapping_mul(FACTOR);
                }
            });
        }
        self.len -= len;
        self.digest = match is_read_anew {
            true => self.digest_of(0..self.entries.count()),
            false if is_at_end => self.digest.wrapping_sub(removed),
            false => {
                let behind = self.digest.wrapping_sub(before).wrapping_sub(removed);
                before.wrapping_add(behind.wrapping_mul(power(INVERSE, range.len())))
            }
        };
    }

    /// Removes the elements with these numbers, which ascend. Reads the list from its nearer end to
    /// the farthest of them, as the search for them has.
    pub fn remove_each(&mut self, mut numbers: impl DoubleEndedIterator<Item = usize>) {
        let Some(first) = numbers.next() else { return };
        let Some(last) = numbers.next_back() else { return self.remove_range(first..first + 1) };
        let before = self.digest_before(first);
        let after = self.digest.wrapping_sub(self.digest_before(last + 1));
        let (width, mut len, mut count) = (self.kind.width(), 0, 0);
        for number in [last].into_iter().chain(numbers.rev()).chain([first]) {
            count += 1;
            self.entries.remove(number, 1, &mut |entry| len += entry.packed_len(width));
        }
        self.len -= len;
        let between = self.digest_of(first..last + 1 - count);
        self.digest = before
            .wrapping_add(between.wrapping_mul(power(FACTOR, first)))
            .wrapping_add(after.wrapping_mul(power(INVERSE, count)));
    }
}

impl CollectionRef<'_> {
    /// The number of an element that clients name from either end, if there is one.
    pub fn place(self, index: i64) -> Option<usize> {
        let count = self.count() as i64;
        let number = if index < 0 { index.checked_add(count)? } else { index };
        (0..count).contains(&number).then_some(number as usize)
    }

    /// The numbers from `start` to `end`, both counted from the end if negative.
    pub fn range(self, start: i64, end: i64) -> Range<usize> {
        let count = self.count() as i64;
        let place = |index: i64| if index < 0 { index.saturating_add(count) } else { index };
        let (start, end) = (place(start).clamp(0, count), place(end).clamp(-1, count - 1) + 1);
        start as usize..end.max(start) as usize
    }
}
