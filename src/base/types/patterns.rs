//! Many globs at once: which of them match a name.
//!
//! Most patterns in use begin with plain text, such as `cache:*`. They are kept by this beginning,
//! so a name is compared with those patterns alone that it begins like, however many there are. A
//! pattern that begins with a star is compared with every name.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};

use super::compact_map::{CompactMap, tree_bytes};
use super::glob::{Glob, Place};

/// Patterns, each once, and what belongs to each. Two of them are equal if they have the same
/// patterns with equal items: the order of the additions does not count.
#[derive(Clone, Debug)]
pub struct Patterns<T> {
    /// By the plain text that they begin with, then by their own text.
    by_beginning: BTreeMap<Box<[u8]>, SameBeginning<T>>,
    len: usize,
    /// The number of patterns that were ever added.
    added: usize,
    /// The memory of the maps in `by_beginning`, and of all texts and globs.
    bytes: usize,
}

/// By their own text.
type SameBeginning<T> = CompactMap<Box<[u8]>, Entry<T>>;

#[derive(Clone, Debug)]
struct Entry<T> {
    glob: Glob,
    /// Smaller than that of any pattern that was added later.
    number: usize,
    item: T,
}

impl<T: PartialEq> PartialEq for Patterns<T> {
    fn eq(&self, other: &Patterns<T>) -> bool {
        self.by_beginning == other.by_beginning
    }
}

impl<T: Eq> Eq for Patterns<T> {}

/// Entries are compared only under the same text, so their globs are the same.
impl<T: PartialEq> PartialEq for Entry<T> {
    fn eq(&self, other: &Entry<T>) -> bool {
        self.item == other.item
    }
}

impl<T> Default for Patterns<T> {
    fn default() -> Patterns<T> {
        Patterns { by_beginning: BTreeMap::new(), len: 0, added: 0, bytes: 0 }
    }
}

impl<T> Patterns<T> {
    /// The number of patterns.
    pub fn len(&self) -> usize {
        self.len
    }

    /// True if there are none.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Its memory, without the memory that the items point to.
    pub fn own_bytes(&self) -> usize {
        self.bytes + tree_bytes::<(Box<[u8]>, SameBeginning<T>)>(self.by_beginning.len())
    }

    /// The memory that one pattern takes if no other has the same beginning.
    pub fn bytes_of(text: &[u8]) -> usize {
        let glob = Glob::new(text);
        let entries =
            tree_bytes::<(Box<[u8]>, SameBeginning<T>)>(1) + size_of::<(Box<[u8]>, Entry<T>)>();
        entries + glob.beginning().len() + text.len() + glob.own_bytes()
    }

    /// Removes all patterns.
    pub fn clear(&mut self) {
        *self = Patterns::default();
    }

    /// The item of the pattern `text`.
    pub fn get(&self, text: &[u8]) -> Option<&T> {
        let same_beginning = self.by_beginning.get(&*Glob::new(text).beginning())?;
        same_beginning.get(text).map(|entry| &entry.item)
    }

    /// The same, to be changed.
    pub fn get_mut(&mut self, text: &[u8]) -> Option<&mut T> {
        let same_beginning = self.by_beginning.get_mut(&*Glob::new(text).beginning())?;
        same_beginning.get_mut(text).map(|entry| &mut entry.item)
    }

    /// The item of the pattern `*`.
    pub fn of_all_names(&self) -> Option<&T> {
        self.by_beginning.get(&b""[..])?.get(&b"*"[..]).map(|entry| &entry.item)
    }

    /// The item of the pattern `text`, which is added with a new item if it is missing.
    pub fn get_or_add(&mut self, text: &[u8], new: impl FnOnce() -> T) -> &mut T {
        let glob = Glob::new(text);
        let same_beginning =
            self.by_beginning.entry(glob.beginning().into()).or_insert_with_key(|beginning| {
                self.bytes += beginning.len();
                CompactMap::default()
            });
        if same_beginning.get(text).is_none() {
            (self.len, self.added) = (self.len + 1, self.added + 1);
            self.bytes = self.bytes + text.len() + glob.own_bytes() - same_beginning.own_bytes();
            same_beginning.insert(text.into(), Entry { glob, number: self.added, item: new() });
            self.bytes += same_beginning.own_bytes();
        }
        &mut same_beginning.get_mut(text).expect("it was there, or has been added").item
    }

    /// Removes the pattern `text`.
    pub fn remove(&mut self, text: &[u8]) {
        let beginning = Glob::new(text).beginning();
        let Some(same_beginning) = self.by_beginning.get_mut(&*beginning) else { return };
        let map_bytes = same_beginning.own_bytes();
        let Some(Entry { glob, .. }) = same_beginning.remove(text) else { return };
        self.len -= 1;
        self.bytes += same_beginning.own_bytes();
        self.bytes -= map_bytes + text.len() + glob.own_bytes();
        if same_beginning.is_empty() {
            self.by_beginning.remove(&*beginning);
            self.bytes -= beginning.len();
        }
    }

    /// All patterns in the order in which they were added.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &T)> {
        let mut all: Vec<_> = self.by_beginning.values().flat_map(CompactMap::iter).collect();
        all.sort_unstable_by_key(|(_, entry)| entry.number);
        all.into_iter().map(|(text, entry)| (&**text, &entry.item))
    }

    /// Visits the patterns that match `name`, until `visit` breaks. A pattern that takes more than
    /// `steps_max` steps matches nothing: clients choose names, and some choose patterns, too.
    pub fn for_each_match<'p, B>(
        &'p self,
        name: &[u8],
        steps_max: u64,
        mut visit: impl FnMut(&'p [u8], &'p T) -> ControlFlow<B>,
    ) -> ControlFlow<B> {
        for_each_prefix(&self.by_beginning, name, |_, same_beginning| {
            for (text, Entry { glob, item, .. }) in same_beginning.iter() {
                let mut steps = steps_max;
                if glob.resume(name, &mut Place::default(), &mut steps) == Some(true) {
                    visit(text, item)?;
                }
            }
            ControlFlow::Continue(())
        })
    }
}

/// Visits the entries of `map` whose keys `text` begins with, the longest first, until `visit`
/// breaks. The other entries cost nothing.
pub fn for_each_prefix<'m, K: Borrow<[u8]> + Ord, V, B>(
    map: &'m BTreeMap<K, V>,
    text: &[u8],
    mut visit: impl FnMut(&'m K, &'m V) -> ControlFlow<B>,
) -> ControlFlow<B> {
    let mut rest = text;
    loop {
        // Between a prefix of the text and the text itself, nothing sorts but what begins with it.
        let range = (Bound::Unbounded, Bound::Included(rest));
        let Some((prefix, value)) = map.range::<[u8], _>(range).next_back() else {
            return ControlFlow::Continue(());
        };
        let own = prefix.borrow();
        let common = own.iter().zip(rest).take_while(|(own, other)| own == other).count();
        let is_prefix = common == own.len();
        if is_prefix {
            visit(prefix, value)?;
        }
        let Some(shorter) = common.checked_sub(usize::from(is_prefix)) else {
            return ControlFlow::Continue(());
        };
        rest = &rest[..shorter];
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn matching<'p>(patterns: &'p Patterns<()>, name: &str, visited: &mut usize) -> Vec<&'p str> {
        let mut found = Vec::new();
        let _: ControlFlow<()> = patterns.for_each_match(name.as_bytes(), u64::MAX, |text, ()| {
            found.push(std::str::from_utf8(text).expect("the tests use text"));
            ControlFlow::Continue(())
        });
        let _: ControlFlow<()> =
            for_each_prefix(&patterns.by_beginning, name.as_bytes(), |_, same_beginning| {
                *visited += same_beginning.len();
                ControlFlow::Continue(())
            });
        found.sort_unstable();
        found
    }

    #[test]
    fn a_name_is_compared_with_the_patterns_that_it_begins_like() {
        let mut patterns = Patterns::default();
        for number in 0..10_000 {
            patterns.get_or_add(format!("user:{number}:*").as_bytes(), || ());
        }
        patterns.get_or_add(b"*:name", || ());
        let mut visited = 0;
        assert_eq!(matching(&patterns, "user:77:name", &mut visited), ["*:name", "user:77:*"]);
        assert!(visited <= 3, "{visited} of {}", patterns.len());
    }

    #[test]
    fn the_order_of_additions_makes_no_difference() {
        let with = |texts: &[&str]| {
            let mut patterns = Patterns::default();
            for text in texts {
                patterns.get_or_add(text.as_bytes(), || 1);
            }
            patterns
        };
        let mut patterns = with(&["b*", "c*", "a*"]);
        patterns.remove(b"c*");
        assert_eq!(patterns, with(&["a*", "b*"]));
        assert_ne!(patterns, with(&["a*", "c*"]));
        *patterns.get_mut(b"a*").expect("it was added") = 2;
        assert!(patterns.get_mut(b"c*").is_none());
        assert_ne!(patterns, with(&["a*", "b*"]));
    }

    proptest! {
        #[test]
        fn the_same_patterns_match_as_one_by_one(
            texts in prop::collection::vec("[ab*?\\\\\\[\\]]{0,4}", 0..12),
            removed in prop::collection::vec("[ab*]{0,2}", 0..4), name in "[ab\\\\]{0,5}",
        ) {
            let mut patterns = Patterns::default();
            texts.iter().for_each(|text| *patterns.get_or_add(text.as_bytes(), || ()) = ());
            removed.iter().for_each(|text| patterns.remove(text.as_bytes()));
            let mut left: Vec<&str> = Vec::new();
            for text in texts.iter().filter(|text| !removed.contains(text)) {
                if !left.contains(&&**text) {
                    left.push(text);
                }
            }
            let all: Vec<&[u8]> = patterns.iter().map(|(text, ())| text).collect();
            prop_assert_eq!(&all, &left.iter().map(|text| text.as_bytes()).collect::<Vec<_>>());
            prop_assert_eq!(patterns.len(), left.len());
            left.retain(|text| Glob::new(text.as_bytes()).matches(name.as_bytes()));
            left.sort_unstable();
            prop_assert_eq!(matching(&patterns, &name, &mut 0), left);
        }
    }
}
