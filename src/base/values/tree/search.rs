//! The search for an element in a partly cold list. It keeps no page in memory, and reads none that
//! a recent search has found without a match (`match_counts.rs`).

use std::cell::OnceCell;
use std::ops::Range;

use super::cold::walk;
use super::{Node, Tree};
use crate::values::match_counts::ElementHash;
use crate::values::page::Entries;
use crate::values::paging::Tracked;

/// The first step searches this many bytes, because a match is often near the end. Each further
/// step searches twice as many, …
const STEP_LEN_MIN: usize = 1 << 10;

/// … up to this length.
const STEP_LEN_MAX: usize = 1 << 20;

/// The numbers of the elements that equal a given one, in the direction of the search.
#[derive(Debug)]
pub struct ColdMatches<'a> {
    tree: &'a Tree,
    element: &'a [u8],
    element_hash: OnceCell<ElementHash>,
    /// The elements that are not searched yet.
    rest: Range<usize>,
    is_reversed: bool,
    step_len: usize,
    /// The matches of the latest step, the next one last.
    found: Vec<usize>,
}

impl Tree {
    /// Searches the elements with these numbers.
    pub fn matches<'a>(
        &'a self,
        element: &'a [u8],
        numbers: Range<usize>,
        is_reversed: bool,
    ) -> ColdMatches<'a> {
        ColdMatches {
            tree: self,
            element,
            element_hash: OnceCell::new(),
            rest: numbers.start..numbers.end.min(self.count),
            is_reversed,
            step_len: STEP_LEN_MIN,
            found: Vec::new(),
        }
    }
}

impl ColdMatches<'_> {
    /// The number of the matches, up to a limit. It reads no page whose count is known.
    pub fn count_up_to(mut self, limit: usize) -> usize {
        let mut count = self.found.len();
        while count < limit && !self.rest.is_empty() {
            count += self.step(true);
        }
        count.min(limit)
    }

    fn element_hash(&self) -> ElementHash {
        *self.element_hash.get_or_init(|| ElementHash::of(self.element))
    }

    /// Searches the next pages, and returns the number of their matches. With `only_counts`, some
    /// of those are missing from `found`.
    fn step(&mut self, only_counts: bool) -> usize {
        let (tree, wanted) = (self.tree, self.rest.clone());
        let (mut pages, mut unread, mut len, mut counted) = (Vec::new(), Vec::new(), 0, 0);
        tree.walk(wanted.clone(), self.is_reversed, &mut |leaf, own| {
            if self.is_reversed {
                self.rest.end = own.start;
            } else {
                self.rest.start = own.end;
            }
            len += leaf.len();
            let is_whole = wanted.start <= own.start && own.end <= wanted.end;
            let cold = leaf.as_cold();
            match cold.and_then(|cold| cold.page.block().match_count(self.element_hash())) {
                Some(count) if count == 0 || only_counts && is_whole => counted += count,
                _ => {
                    let content = cold.map_or(Some(leaf), |cold| cold.loaded());
                    unread.extend(cold.filter(|_| content.is_none()));
                    pages.push((cold, content, own));
                }
            }
            len < self.step_len
        });
        self.step_len = STEP_LEN_MAX.min(2 * self.step_len);
        self.found.clear();
        let read = tree.layout().read(&unread);
        let mut read = read.iter();
        for (cold, content, own) in pages {
            let content = content.or_else(|| read.next()).expect("each other page was read");
            let count = self.search_page(content, own);
            if let Some(cold) = cold {
                cold.page.block().note_match_count(self.element_hash(), count);
            }
        }
        self.found.retain(|number| wanted.contains(number));
        self.found.reverse();
        counted + self.found.len()
    }

    /// Appends the matches of a whole page to `found`, and returns their number.
    fn search_page(&mut self, content: &Tracked<Node>, numbers: Range<usize>) -> usize {
        let before = self.found.len();
        walk(content, numbers.clone(), &numbers, false, &mut |leaf, own| {
            for (entry, number) in Entries::new(leaf.packed(), self.tree.width).zip(own) {
                if entry.first == self.element {
                    self.found.push(number);
                }
            }
            true
        });
        if self.is_reversed {
            self.found[before..].reverse();
        }
        self.found.len() - before
    }
}

impl Iterator for ColdMatches<'_> {
    type Item = usize;

    fn next(&mut self) -> Option<usize> {
        while self.found.is_empty() && !self.rest.is_empty() {
            self.step(false);
        }
        self.found.pop()
    }
}
