//! Entries that are found by their names: the fields of hashes and the members of sets.

use super::page::{Entry, PageRef};
use super::pages::{Pages, Spot};
use super::tree::{Order, Tree};
use super::{COPIED_SLICE_LEN_MAX, Collection, CollectionRef, Kind, digest, hash};

/// A small set or sorted set has at most this many entries (Redis: `set-max-listpack-entries`).
pub(super) const SMALL_COUNT_MAX: usize = 128;

/// A small hash has more (`hash-max-listpack-entries`).
const SMALL_HASH_COUNT_MAX: usize = 512;

/// Names and values of a small one have at most this many bytes (`hash-max-listpack-value`).
pub(super) const SMALL_LEN_MAX: usize = 64;

/// A small set of integers has more (`set-max-intset-entries`).
pub(super) const SMALL_INTEGERS_MAX: usize = 512;

/// If one in this many members of a shared set goes at once, the rest is built anew: their removal
/// would copy all pages at their full length.
const REBUILT_PARTS: usize = 8;

impl Collection {
    /// A set of these members, which may repeat.
    pub fn of_members(members: &[&[u8]]) -> Collection {
        let mut sorted = Vec::new();
        if members.len() > SMALL_INTEGERS_MAX {
            sorted.extend(members.iter().map(|member| (hash(member), *member)));
            sorted.sort_unstable();
            sorted.dedup();
        }
        if sorted.len() <= SMALL_INTEGERS_MAX {
            let mut set = Collection::new(Kind::Set);
            members.iter().for_each(|member| _ = set.put(Entry::one(member)));
            return set;
        }
        Collection::of_hashed(sorted.into_iter().map(|(_, member)| member))
    }

    /// A large set of members that are in the order of their hashes.
    fn of_hashed<'m>(members: impl Iterator<Item = &'m [u8]>) -> Collection {
        let mut set = Collection::new(Kind::Set);
        let mut entries = members.map(Entry::one).inspect(|entry| {
            set.digest = set.digest.wrapping_add(digest(*entry));
            set.len += entry.packed_len(Kind::Set.width());
        });
        let tree = Tree::build(&mut entries, Kind::Set.width(), Order::Hash);
        set.entries = tree;
        set
    }

    /// Puts a field with its value, or a member, in. True if its name is new. A field keeps its
    /// deadline.
    pub fn put(&mut self, entry: Entry<'_>) -> bool {
        let held = Pages::Tree(&self.entries).find(entry.first);
        let is_new = held.is_none();
        self.digest = self.digest.wrapping_add(digest(entry));
        self.len += entry.packed_len(self.kind.width());
        match held {
            Some(Spot { entry: old, path, place, .. }) => {
                self.digest = self.digest.wrapping_sub(digest(old));
                self.len -= place.len();
                self.entries.splice(&path, place, 1, Some(entry));
            }
            None if self.entries.order() == Order::Hash => {
                self.entries.insert_in_order(entry, None)
            }
            None => self.entries.insert(self.entries.count(), entry),
        }
        if self.entries.order() == Order::Place {
            if !self.stays_small(entry) {
                self.order_by_hash();
            }
        } else if !self.kind.keeps_one_page(self.len, self.entries.count()) {
            self.entries.spread_if_long();
        }
        is_new
    }

    /// Removes an entry. False if there is none of this name.
    pub fn remove(&mut self, name: &[u8]) -> bool {
        let Some(Spot { entry, path, place, .. }) = Pages::Tree(&self.entries).find(name) else {
            return false;
        };
        self.digest = self.digest.wrapping_sub(digest(entry));
        self.len -= place.len();
        self.entries.splice(&path, place, 1, None);
        self.set_deadline(name, None);
        true
    }

    /// Removes a member of a set by its number in the order of hashes, which all nodes share.
    pub fn take_one<T>(&mut self, number: usize, see: impl FnOnce(&[u8]) -> T) -> T {
        if self.as_ref().huge_len() > 0 {
            // The former version lends the name, so that no huge one is copied here.
            let former = self.clone();
            let name = former.as_ref().get(number).expect("the set has this number").first;
            self.remove(name);
            return see(name);
        }
        let names = self.as_ref().names_by_hash(&[number]);
        self.remove(&names[0]);
        see(&names[0])
    }

    /// Removes members of a set by such numbers, which all differ. Returns them
    /// [listed](Collection::listed) in the order of `numbers`.
    pub fn take_by_hash(&mut self, numbers: &[usize]) -> Collection {
        let (held, order) = (self.as_ref(), &mut numbers.iter().copied());
        if !held.is_indexed() {
            let names = held.names_by_hash(numbers);
            names.iter().for_each(|name| _ = self.remove(name));
            return Collection::listed(Kind::Set, &mut names.iter().map(|name| Entry::one(name)));
        }
        if numbers.len() <= held.count() / REBUILT_PARTS {
            return self.take_each(order);
        }
        let mut is_chosen = vec![false; held.count()];
        numbers.iter().for_each(|number| is_chosen[*number] = true);
        self.take_chosen(&is_chosen, order)
    }

    /// Removes many members of a large set, and returns them in the order of `numbers`. `is_chosen`
    /// is true for those numbers. A set may fill the memory, so this copies only its smaller part,
    /// beside the pages that another version keeps.
    pub fn take_chosen(
        &mut self,
        is_chosen: &[bool],
        numbers: &mut dyn Iterator<Item = usize>,
    ) -> Collection {
        let (mut count, mut len, mut sum) = (0, 0, 0_u64);
        for (entry, _) in self.as_ref().from(0).zip(is_chosen).filter(|(_, is_chosen)| **is_chosen)
        {
            (count, len) = (count + 1, len + entry.packed_len(Kind::Set.width()));
            sum = sum.wrapping_add(digest(entry));
        }
        // A reply that keeps the pages costs its numbers, and a copy of the rest. A shared set
        // needs that copy anyway. Still the members must be many: a client pays only for them.
        let is_shared = self.seems_shared();
        let cost = (self.len - len + count * size_of::<u32>()) / if is_shared { 2 } else { 1 };
        let keeps_pages =
            len > cost.max(COPIED_SLICE_LEN_MAX) && u32::try_from(is_chosen.len()).is_ok();
        let is_rebuilt = keeps_pages || is_shared && count > is_chosen.len() / REBUILT_PARTS;
        if !is_rebuilt {
            return self.take_each(numbers);
        }
        let rest = self.entries.without(is_chosen);
        let former = std::mem::replace(&mut self.entries, rest);
        (self.len, self.digest) = (self.len - len, self.digest.wrapping_sub(sum));
        if !keeps_pages {
            return Collection::of_taken(former.gather(numbers), len);
        }
        let mut picked = Vec::with_capacity(count);
        picked.extend(numbers.map(|number| number as u32));
        Collection::of_taken(former.into_picks(picked), len)
    }

    /// True if another version probably shares most pages. Replicas differ in this.
    pub fn seems_shared(&self) -> bool {
        self.entries.seems_shared()
    }

    /// Copies members of a large set, and removes them one by one.
    fn take_each(&mut self, numbers: &mut dyn Iterator<Item = usize>) -> Collection {
        let (taken, len_before) = (self.entries.gather(numbers), self.len);
        Pages::Tree(&taken).from(0).for_each(|entry| _ = self.remove(entry.first));
        Collection::of_taken(taken, len_before - self.len)
    }

    fn of_taken(entries: Tree, len: usize) -> Collection {
        Collection { kind: Kind::Set, digest: 0, len, entries, members: None, deadlines: None }
    }

    /// True if a small collection is still one, after this entry has been put in.
    fn stays_small(&self, entry: Entry<'_>) -> bool {
        let count = self.entries.count();
        if count <= small_count_max(self.kind) && is_short(entry) {
            return true;
        }
        // From one more on, all others are known to be integers.
        self.kind == Kind::Set
            && count <= SMALL_INTEGERS_MAX
            && is_integer(entry.first)
            && (count > SMALL_COUNT_MAX + 1 || self.as_ref().are_integers())
    }

    /// Makes a small collection a large one.
    pub(super) fn order_by_hash(&mut self) {
        self.entries = self.entries.by_hash();
        if self.kind.keeps_one_page(self.len, self.entries.count()) {
            self.entries.join(self.len);
        }
    }
}

/// The positions of names in the order of a large collection's pages. Equal names keep their order.
///
/// A removal in this order joins each page as soon as it is nearly empty. In any other order it
/// first copies all pages that another version shares, however few entries stay.
pub fn page_order(names: &[&[u8]]) -> Vec<usize> {
    let mut hashed: Vec<(u64, usize)> = names.iter().map(|name| hash(name)).zip(0..).collect();
    hashed.sort_unstable();
    hashed.into_iter().map(|(_, position)| position).collect()
}

fn small_count_max(kind: Kind) -> usize {
    if kind == Kind::Hash { SMALL_HASH_COUNT_MAX } else { SMALL_COUNT_MAX }
}

fn is_short(entry: Entry<'_>) -> bool {
    entry.first.len().max(entry.second.len()) <= SMALL_LEN_MAX
}

/// True for an integer as Redis writes it.
fn is_integer(name: &[u8]) -> bool {
    let digits = name.strip_prefix(b"-").unwrap_or(name);
    let is_short = !digits.is_empty() && digits.len() < 20 && digits.iter().all(u8::is_ascii_digit);
    let is_canonical = digits[..1.min(digits.len())] != *b"0" || name == b"0";
    is_short
        && is_canonical
        && std::str::from_utf8(name).is_ok_and(|text| text.parse::<i64>().is_ok())
}

impl<'a> CollectionRef<'a> {
    /// The value of a field; an empty one for a member of a set.
    pub fn value(self, name: &[u8]) -> Option<&'a [u8]> {
        self.entries.find(name).map(|spot| spot.entry.second)
    }

    /// True if it has an entry of this name.
    pub fn has(self, name: &[u8]) -> bool {
        self.entry(name).is_some()
    }

    /// The entry of this name.
    #[inline]
    pub fn entry(self, name: &[u8]) -> Option<Entry<'a>> {
        self.members.map_or(self.entries, Pages::Tree).find(name).map(|spot| spot.entry)
    }

    /// The number of the entry with this name, which a [large](CollectionRef::is_indexed) hash, set
    /// or sorted set has.
    pub fn number_of(self, name: &[u8]) -> usize {
        match self.kind {
            Kind::SortedSet => self.rank(name).map_or(0, |(number, _)| number),
            _ => self.entries.rank(hash(name), name),
        }
    }

    /// The names with these numbers in the order of hashes.
    fn names_by_hash(self, numbers: &[usize]) -> Vec<Vec<u8>> {
        if self.entries.order() == Order::Hash {
            let name = |number: &usize| self.get(*number).map(|entry| entry.first.to_vec());
            return numbers.iter().filter_map(name).collect();
        }
        let mut names: Vec<&[u8]> = self.from(0).map(|entry| entry.first).collect();
        names.sort_unstable_by_key(|name| (hash(name), *name));
        numbers.iter().filter_map(|number| names.get(*number)).map(|name| name.to_vec()).collect()
    }

    /// True if all names are integers.
    pub fn are_integers(self) -> bool {
        self.from(0).all(|entry| is_integer(entry.first))
    }

    /// A part of a walk over a hash, a set or a sorted set: about `count` entries from `cursor` on,
    /// and the cursor to go on with, 0 at the end. An entry that is there during the whole walk is
    /// seen, whatever changes meanwhile and whichever node serves each part.
    ///
    /// A cursor has 48 bits: some clients hold it in a float.
    pub fn scan(self, cursor: u64, count: usize, see: &mut dyn FnMut(Entry<'a>)) -> u64 {
        const LOW_BITS: u32 = 16;
        let names = self.members.map_or(self.entries, Pages::Tree);
        if names.order() != Order::Hash {
            names.from(0).for_each(see);
            return 0;
        }
        let (mut seen, mut last) = (0, 0);
        for entry in names.from(names.rank(cursor << LOW_BITS, &[])) {
            let place = hash(entry.first) >> LOW_BITS;
            // Entries of one place come together: the next part begins behind them.
            if seen >= count.max(1) && place != last {
                return place;
            }
            see(entry);
            (seen, last) = (seen + 1, place);
        }
        0
    }
}

/// True if the keys of all entries ascend.
pub(super) fn are_ascending<'a, K: Ord>(
    entries: impl Iterator<Item = Entry<'a>>,
    key: impl Fn(Entry<'a>) -> K,
) -> bool {
    entries.map(key).is_sorted_by(|a, b| a < b)
}

/// True if a page can be a small hash, set or sorted set.
pub(super) fn is_small(page: PageRef<'_>, kind: Kind) -> bool {
    let entries = || page.entries(kind.width());
    if page.count > SMALL_INTEGERS_MAX.max(SMALL_HASH_COUNT_MAX) {
        return false;
    }
    let mut names: Vec<&[u8]> = entries().map(|it| it.first).collect();
    names.sort_unstable();
    let are_distinct = names.windows(2).all(|pair| pair[0] != pair[1]);
    are_distinct
        && match page.count <= small_count_max(kind) {
            true => entries().all(is_short),
            false => kind == Kind::Set && names.iter().all(|name| is_integer(name)),
        }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn integers_are_those_that_redis_packs() {
        for name in ["0", "7", "-1", "9223372036854775807", "-9223372036854775808"] {
            assert!(is_integer(name.as_bytes()), "{name}");
        }
        for name in ["", "-", "-0", "00", "01", "+1", "1.0", "9223372036854775808", "a"] {
            assert!(!is_integer(name.as_bytes()), "{name}");
        }
    }
}
