//! Entries packed one after the other: the form of small collections, and of the pages of large
//! ones.
//!
//! An entry has one field (an element of a list, a member of a set) or two (a field of a hash and
//! its value, a member of a sorted set and its score). A field stands behind its length: seven bits
//! a byte, the lowest first, the highest bit set if more follow. So a short field costs one byte
//! beside its own.

use std::ops::Range;

use super::path_copy::relocatable;
use super::relocation::Relocation;
use super::steps;
use crate::codec::Malformed;

/// A packed field of this length or more has a longer length.
const SHORT_LEN_END: usize = 1 << 7;

/// The memory of a page grows by steps: one for each new entry would move its bytes each time.
const CAPACITY_STEP: usize = 64;

/// The entries between two that a search in order tests first: about the root of a page's count.
const SKIPPED_ENTRIES: usize = 5;

/// The number of fields of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Width {
    /// An element or a member.
    One,
    /// A field with its value, or a member with its score.
    Two,
}

/// An entry. Of one that has a single field the second one is empty.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry<'a> {
    /// The element, the member or the field.
    pub first: &'a [u8],
    /// The value or the score.
    pub second: &'a [u8],
}

impl<'a> Entry<'a> {
    /// An entry with one field.
    pub fn one(first: &'a [u8]) -> Entry<'a> {
        Entry { first, second: &[] }
    }

    /// An entry with two fields.
    pub fn two(first: &'a [u8], second: &'a [u8]) -> Entry<'a> {
        Entry { first, second }
    }

    /// The length of its packed form.
    pub fn packed_len(self, width: Width) -> usize {
        match width {
            Width::One => packed_len(self.first),
            Width::Two => packed_len(self.first) + packed_len(self.second),
        }
    }
}

fn packed_len(field: &[u8]) -> usize {
    let mut len = field.len() + 1;
    let mut rest = field.len() / SHORT_LEN_END;
    while rest > 0 {
        len += 1;
        rest /= SHORT_LEN_END;
    }
    len
}

/// Appends a packed field.
pub fn put_field(out: &mut Vec<u8>, field: &[u8]) {
    put_len(field.len(), |byte| out.push(byte));
    out.extend_from_slice(field);
}

/// Calls `put` with each byte of the length of a field.
#[inline]
fn put_len(mut len: usize, mut put: impl FnMut(u8)) {
    while len >= SHORT_LEN_END {
        put(((len % SHORT_LEN_END) | SHORT_LEN_END) as u8);
        len /= SHORT_LEN_END;
    }
    put(len as u8);
}

/// Takes a field off the front. `None` if the bytes end before it does.
#[inline]
pub fn take_field<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (&first, rest) = bytes.split_first()?;
    let (len, rest) = match usize::from(first) {
        len @ ..SHORT_LEN_END => (len, rest),
        low => take_long_len(low % SHORT_LEN_END, rest)?,
    };
    let (field, rest) = rest.split_at_checked(len)?;
    *bytes = rest;
    Some(field)
}

/// The length whose lowest seven bits are `len`. Only the shortest form is one.
#[cold]
fn take_long_len(mut len: usize, mut rest: &[u8]) -> Option<(usize, &[u8])> {
    for place in (7..u32::BITS).step_by(7) {
        let (&byte, behind) = rest.split_first()?;
        rest = behind;
        len |= (usize::from(byte) % SHORT_LEN_END) << place;
        if byte < SHORT_LEN_END as u8 {
            return (byte > 0).then_some((len, rest));
        }
    }
    None
}

/// Packed entries in order.
#[derive(Clone, Debug)]
pub struct Entries<'a> {
    rest: &'a [u8],
    width: Width,
}

impl<'a> Entries<'a> {
    /// The entries in `bytes`.
    pub fn new(bytes: &'a [u8], width: Width) -> Entries<'a> {
        Entries { rest: bytes, width }
    }

    /// The number of bytes of the entries that are left.
    pub fn rest_len(&self) -> usize {
        self.rest.len()
    }

    /// The next entry, or `None` if the bytes end before it does. Bytes of this process never do.
    #[inline]
    fn take_entry(&mut self) -> Option<Entry<'a>> {
        steps::count(1);
        let first = take_field(&mut self.rest)?;
        let second = match self.width {
            Width::One => &[],
            Width::Two => take_field(&mut self.rest)?,
        };
        Some(Entry { first, second })
    }

    /// Checks bytes of a disk or a peer; returns the number of their entries.
    pub fn check(bytes: &[u8], width: Width) -> Result<usize, Malformed> {
        let (mut entries, mut count) = (Entries::new(bytes, width), 0);
        while !entries.rest.is_empty() {
            entries.take_entry().ok_or(Malformed("entry of a collection"))?;
            count += 1;
        }
        Ok(count)
    }
}

impl<'a> Iterator for Entries<'a> {
    type Item = Entry<'a>;

    #[inline]
    fn next(&mut self) -> Option<Entry<'a>> {
        self.take_entry()
    }
}

/// Packed entries that someone else owns.
#[derive(Clone, Copy, Debug)]
pub struct PageRef<'a> {
    /// The packed entries.
    pub bytes: &'a [u8],
    /// Their number.
    pub count: usize,
}

impl<'a> PageRef<'a> {
    /// The entries in order.
    pub fn entries(self, width: Width) -> Entries<'a> {
        Entries::new(self.bytes, width)
    }

    /// The place of the entry with this number among the bytes; the end if there are fewer.
    pub fn place(self, number: usize, width: Width) -> usize {
        if number >= self.count {
            return self.bytes.len();
        }
        steps::count(number);
        let mut at = 0;
        // RPOP and XADD pass a whole page, so this reads nothing but the lengths.
        for _ in 0..if width == Width::Two { 2 * number } else { number } {
            at += match usize::from(self.bytes[at]) {
                len @ ..SHORT_LEN_END => 1 + len,
                _ => take_field(&mut &self.bytes[at..]).map_or(0, packed_len),
            };
        }
        at
    }

    /// The entries from this number on.
    pub fn entries_from(self, number: usize, width: Width) -> Entries<'a> {
        Entries::new(&self.bytes[self.place(number, width)..], width)
    }

    /// The number of entries before a place among the bytes, at which an entry begins.
    pub fn number_at(self, place: usize, width: Width) -> usize {
        Entries::new(&self.bytes[..place], width).count()
    }

    /// The place of the first entry for which `is_after` holds, or else the end. It must hold for
    /// all later entries too. To skip an entry costs less than its hash or its score, so most are
    /// not tested.
    pub fn partition_place(self, width: Width, is_after: impl Fn(Entry<'a>) -> bool) -> usize {
        let mut rest = self.entries(width);
        for skipped in [SKIPPED_ENTRIES, 0] {
            let mut ahead = rest.clone();
            while ahead.nth(skipped).is_some_and(|entry| !is_after(entry)) {
                rest = ahead.clone();
            }
        }
        self.bytes.len() - rest.rest_len()
    }

    /// The place of the entry with this first field, and the entry.
    pub fn find_named(self, width: Width, name: &[u8]) -> Option<(Range<usize>, Entry<'a>)> {
        // Names often share length and prefix. Their last bytes spare most calls of `memcmp`.
        let is_named = |entry: Entry<'_>| entry.first.last() == name.last() && entry.first == name;
        self.find(width, is_named).map(|(_, place, entry)| (place, entry))
    }

    /// The number and the place of the first entry for which `is_wanted` holds, and the entry.
    pub fn find(
        self,
        width: Width,
        mut is_wanted: impl FnMut(Entry<'a>) -> bool,
    ) -> Option<(usize, Range<usize>, Entry<'a>)> {
        let (mut entries, mut number, mut start) = (self.entries(width), 0, 0);
        loop {
            let entry = entries.next()?;
            let end = self.bytes.len() - entries.rest_len();
            if is_wanted(entry) {
                return Some((number, start..end, entry));
            }
            (number, start) = (number + 1, end);
        }
    }
}

/// Packed entries.
#[derive(Clone, Debug, Default)]
pub struct Page {
    bytes: Vec<u8>,
    count: usize,
}

relocatable!(struct Page { bytes });

impl Page {
    /// A page of this many packed entries.
    pub fn of_packed(bytes: Vec<u8>, count: usize) -> Page {
        Page { bytes, count }
    }

    /// A copy of packed entries.
    pub fn copy_of(page: PageRef<'_>) -> Page {
        Page { bytes: page.bytes.to_vec(), count: page.count }
    }

    /// A copy with capacity for a short entry, which would otherwise move it again.
    pub fn copy_for_edit(page: PageRef<'_>) -> Page {
        let mut bytes = Vec::with_capacity(page.bytes.len() + CAPACITY_STEP);
        bytes.extend_from_slice(page.bytes);
        Page { bytes, count: page.count }
    }

    /// Shows its allocation.
    pub fn relocate(&mut self, relocation: &mut Relocation<'_>) {
        relocation.vec(&mut self.bytes);
    }

    /// The entries, to read them.
    pub fn as_ref(&self) -> PageRef<'_> {
        PageRef { bytes: &self.bytes, count: self.count }
    }

    /// The length of the packed entries.
    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    /// The number of entries.
    pub fn count(&self) -> usize {
        self.count
    }

    /// Appends an entry.
    pub fn push(&mut self, entry: Entry<'_>, width: Width) {
        let end = self.len();
        self.splice(end..end, 0, Some(entry), width);
    }

    /// Replaces the `removed` entries at `place` by `entry`, if there is one.
    pub fn splice(
        &mut self,
        place: Range<usize>,
        removed: usize,
        entry: Option<Entry<'_>>,
        width: Width,
    ) {
        let added = entry.map_or(0, |entry| entry.packed_len(width));
        let (old_len, tail) = (self.len(), self.len() - place.end);
        let len = old_len - place.len() + added;
        steps::count_bytes(added + tail);
        if len > self.bytes.capacity() {
            // An eighth more, so that a long page is not moved for each entry. Long entries earn
            // no more than short ones: few will follow, and the allocator ignores a small trim.
            let spare = old_len.min(self.count * CAPACITY_STEP) / 8;
            let capacity = (len + spare).next_multiple_of(CAPACITY_STEP);
            self.bytes.reserve_exact(capacity - old_len);
        }
        let tail_at = place.start + added;
        if len > old_len {
            self.bytes.resize(len, 0);
        }
        if tail > 0 && len != old_len {
            self.bytes.copy_within(place.end..place.end + tail, tail_at);
        }
        self.bytes.truncate(len);
        if let Some(entry) = entry {
            let mut at = place.start;
            self.write_field(&mut at, entry.first);
            if width == Width::Two {
                self.write_field(&mut at, entry.second);
            }
        }
        self.count = self.count - removed + usize::from(entry.is_some());
    }

    /// Writes a packed field over the bytes at `at`, and moves `at` behind it.
    fn write_field(&mut self, at: &mut usize, field: &[u8]) {
        put_len(field.len(), |byte| {
            self.bytes[*at] = byte;
            *at += 1;
        });
        self.bytes[*at..*at + field.len()].copy_from_slice(field);
        *at += field.len();
    }

    /// Grows, unless `added` more bytes fit: by these, and by as many as it then has, up to
    /// `len_max` in all.
    pub fn double_for(&mut self, added: usize, len_max: usize) {
        let len = self.len() + added;
        if len > self.bytes.capacity() {
            self.bytes.reserve_exact(added + len.min(len_max.saturating_sub(self.len())));
        }
    }

    /// Gives unused memory back.
    pub fn trim(&mut self) {
        self.bytes.shrink_to_fit();
    }

    /// Moves to a shorter allocation if twice as much is unused as growth leaves. The allocator
    /// would ignore a [trim](Page::trim) of less than half.
    #[inline]
    pub fn shrink_if_sparse(&mut self) {
        let len = self.len();
        if self.bytes.capacity() > len + len / 4 + CAPACITY_STEP {
            self.bytes = self.bytes.clone();
        }
    }

    /// Cuts off the entries from `number` on, which stand at `place`.
    pub fn split_off(&mut self, number: usize, place: usize) -> Page {
        let rest = Page { bytes: self.bytes[place..].to_vec(), count: self.count - number };
        self.bytes.truncate(place);
        self.bytes.shrink_to(place.next_multiple_of(CAPACITY_STEP));
        self.count = number;
        rest
    }

    /// Appends the entries of another page.
    pub fn append(&mut self, other: PageRef<'_>) {
        self.bytes.reserve_exact(other.bytes.len());
        self.bytes.extend_from_slice(other.bytes);
        self.count += other.count;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn packed(fields: &[&[u8]]) -> Vec<u8> {
        let mut page = Page::default();
        fields.iter().for_each(|field| page.push(Entry::one(field), Width::One));
        page.bytes
    }

    #[test]
    fn fields_of_any_length_come_back() {
        for len in [0, 1, 127, 128, 129, 16_383, 16_384, 70_000] {
            let field = vec![7; len];
            let bytes = packed(&[&field, b"next"]);
            assert_eq!(packed_len(&field) + packed_len(b"next"), bytes.len());
            let entry = Entries::new(&bytes, Width::Two).next();
            assert_eq!(entry, Some(Entry::two(&field, b"next")));
            assert_eq!(Entries::check(&bytes, Width::One), Ok(2));
        }
    }

    #[test]
    fn a_long_entry_gets_no_spare_capacity() {
        assert!(packed(&[&[7; 4_000]]).capacity() < 4_000 + CAPACITY_STEP);
        assert!(packed(&[&[7; 4_000], &[7; 40]]).capacity() < 4_040 + 2 * CAPACITY_STEP);
    }

    #[test]
    fn a_search_in_order_finds_each_place() {
        let mut page = Page::default();
        for count in 0..20_u8 {
            for wanted in 0..=count {
                let place = page.as_ref().partition_place(Width::One, |it| it.first[0] >= wanted);
                assert_eq!(place, 2 * usize::from(wanted));
            }
            page.push(Entry::one(&[count]), Width::One);
        }
    }

    #[test]
    fn damaged_bytes_are_no_entries() {
        let bytes = packed(&[b"field", &[1; 200]]);
        for end in 1..bytes.len() {
            assert!(Entries::check(&bytes[..end], Width::Two).is_err(), "{end}");
        }
        // A length has one form: no zeros at its end, and no more than 32 bits.
        for bytes in [&b"\x81\0x"[..], b"\xff\xff\xff\xff\xff\x01"] {
            assert!(Entries::check(bytes, Width::One).is_err(), "{bytes:?}");
        }
    }

    proptest! {
        #[test]
        fn a_page_is_a_list(steps in prop::collection::vec(
            (any::<prop::sample::Index>(), 0..3_usize, prop::option::of(0..300_usize)), 0..40,
        )) {
            let (mut page, mut list) = (Page::default(), Vec::<Vec<u8>>::new());
            for (step, (at, removed, added)) in steps.into_iter().enumerate() {
                let at = at.index(list.len() + 1);
                let removed = removed.min(list.len() - at);
                let added = added.map(|len| vec![step as u8; len]);
                let start = page.as_ref().place(at, Width::One);
                let end = page.as_ref().place(at + removed, Width::One);
                page.splice(start..end, removed, added.as_deref().map(Entry::one), Width::One);
                list.splice(at..at + removed, added);
                let held: Vec<_> = page.as_ref().entries(Width::One).map(|it| it.first).collect();
                prop_assert_eq!(&held, &list);
                prop_assert_eq!(page.count(), list.len());
            }
        }
    }
}
