//! Collections that are one table of rows, ordered by their keys: streams and time series.
//!
//! The first row is the head, so a table exists without any entry. Entries come last, and only
//! their pages go cold.

use std::ops::Range;

use super::page::{Entries, Entry, Width};
use super::tree::{ENTRY_MARK_MIN, Found, Order, Tree};
use super::{Collection, CollectionRef, digest};

/// The key of the first row.
pub const HEAD: u8 = 0;

/// No key of an entry begins with a lower byte.
pub const ENTRY: u8 = 0xf0;

const _: () = assert!(ENTRY_MARK_MIN == (ENTRY as u64) << 56);

/// False for a first row that is no head.
pub fn may_stand_at(number: usize, row: Entry<'_>) -> bool {
    number > 0 || row.first == [HEAD]
}

impl<'a> CollectionRef<'a> {
    /// The value of the row with this key.
    pub fn row(self, key: &[u8]) -> Option<&'a [u8]> {
        let Found { page, .. } = self.entries.around(mark(key), key);
        page.find(Width::Two, |row| row.first == key).map(|(.., row)| row.second)
    }

    /// The number of rows with lower keys.
    pub fn row_rank(self, key: &[u8]) -> usize {
        let Found { page, before, .. } = self.entries.around(mark(key), key);
        before + page.find(Width::Two, |row| row.first >= key).map_or(page.count, |found| found.0)
    }
}

impl Collection {
    /// Adds or replaces a row of a table.
    pub fn put_row(&mut self, key: &[u8], value: &[u8]) {
        self.change_row(key, Some(Entry::two(key, value)));
    }

    /// Removes a row of a table; true if there was one.
    pub fn remove_row(&mut self, key: &[u8]) -> bool {
        self.change_row(key, None)
    }

    /// Puts or removes a row of a peer. `None` if a snapshot could not load the result.
    pub(super) fn patch_row(&mut self, key: &[u8], value: Option<&[u8]>) -> Option<()> {
        let row = value.map(|value| Entry::two(key, value));
        let head_stays_first = !key.is_empty() && (row.is_some() || key != [HEAD]);
        head_stays_first.then(|| _ = self.change_row(key, row))
    }

    /// Puts `new` in the place of a key; true if there was a row.
    fn change_row(&mut self, key: &[u8], new: Option<Entry<'_>>) -> bool {
        let (Found { page, path, .. }, start) = locate(&self.entries, key, new.is_some());
        let mut rest = Entries::new(&page.bytes[start..], Width::Two);
        let (place, old) = match rest.next() {
            Some(row) if row.first == key => {
                (start..page.bytes.len() - rest.rest_len(), Some(digest(row)))
            }
            _ if new.is_none() => return false,
            _ => (start..start, None),
        };
        let sum = self.digest.wrapping_add(new.map_or(0, digest));
        self.digest = sum.wrapping_sub(old.unwrap_or(0));
        self.len = self.len + new.map_or(0, |row| row.packed_len(Width::Two)) - place.len();
        self.entries.splice(&path, place, usize::from(old.is_some()), new);
        self.entries.spread_if_long();
        old.is_some()
    }

    /// Removes the rows with these numbers.
    pub fn remove_rows(&mut self, numbers: Range<usize>) {
        if self.entries.cold_bytes() > 0 {
            let removed = self.entries.discard(numbers);
            self.digest = self.digest.wrapping_sub(removed.digest);
            self.len -= removed.len;
            return;
        }
        self.entries.remove(numbers.start, numbers.len(), &mut |row| {
            self.digest = self.digest.wrapping_sub(digest(row));
            self.len -= row.packed_len(Width::Two);
        });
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
