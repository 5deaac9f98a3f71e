//! Finds the entries of an unreadable page in a peer's version of the tree, and puts them back.
//!
//! That version may have other pages, and other entries before them. So the search rolls a digest
//! over its entries (Rabin-Karp), until that equals the digest in the page's summary.

use std::ops::Range;

use super::cold::walk;
use super::totals::Adder;
use super::{Order, Tree};
use crate::values::cold::{self, BlockRef};
use crate::values::cold_page::{ColdPage, Summary};
use crate::values::digest;
use crate::values::list_digest::{FACTOR, power};
use crate::values::page::{Entries, Entry, Width, put_field};
use crate::values::paging::Tracked;

impl Tree {
    /// The first cold page whose block `is_lost`, after the number of its first entry.
    pub fn lost_page(&self, is_lost: &dyn Fn(&BlockRef) -> bool) -> Option<(usize, ColdPage)> {
        let mut found = None;
        self.walk(0..self.count, false, &mut |leaf, numbers| {
            let lost = leaf.as_cold().filter(|child| is_lost(&child.page.block()));
            found = lost.map(|child| (numbers.start, child.page.clone()));
            found.is_none()
        });
        found
    }

    /// The packed entries with this summary, if they begin at one of `starts` and are readable.
    pub fn find_page(&self, summary: &Summary, starts: Range<usize>) -> Option<(usize, Vec<u8>)> {
        let count = summary.count as usize;
        let numbers = starts.start..self.count.min(starts.end.saturating_add(count - 1));
        let mut digests = vec![0_u64; numbers.len()];
        self.readable_entries(numbers, &mut |at, entry| digests[at] = digest(entry));
        let factor = if self.order == Order::Place { FACTOR } else { 1 };
        let (last_factor, mut sum) = (power(factor, count), 0_u64);
        // From the back, so that the entry which enters the sum has the place 0.
        for (at, entering) in digests.iter().enumerate().rev() {
            let leaving = digests.get(at + count).map_or(0, |it| it.wrapping_mul(last_factor));
            sum = sum.wrapping_mul(factor).wrapping_add(*entering).wrapping_sub(leaving);
            if sum == summary.digest && at + count <= digests.len() {
                let (first, mut packed) = (starts.start + at, Vec::new());
                self.readable_entries(first..first + count, &mut |_, entry| {
                    put_field(&mut packed, entry.first);
                    if self.width == Width::Two {
                        put_field(&mut packed, entry.second);
                    }
                });
                return (packed.len() == summary.len as usize).then_some((first, packed));
            }
        }
        None
    }

    /// Shows entries with their positions in `wanted`. It skips damaged pages, and keeps no page.
    fn readable_entries(&self, wanted: Range<usize>, see: &mut dyn FnMut(usize, Entry<'_>)) {
        self.walk(wanted.clone(), false, &mut |node, numbers| {
            let read = cold::catch(|| match node.as_unloaded() {
                Some(child) => self.layout().read(&[child]).swap_remove(0),
                None => Tracked::clone(self.content(node)),
            });
            let Ok(content) = read else { return true };
            walk(&content, numbers, &wanted, false, &mut |leaf, numbers| {
                for (number, entry) in numbers.zip(Entries::new(leaf.packed(), self.width)) {
                    if wanted.contains(&number) {
                        see(number - wanted.start, entry);
                    }
                }
                true
            })
        });
    }

    /// Replaces the cold child with this block by packed entries, if they match its summary.
    pub fn mend(&mut self, block: &BlockRef, packed: &[u8]) -> bool {
        let Some((first, page)) = self.lost_page(&|it| it == block) else { return false };
        let (layout, summary) = (self.layout(), page.summary());
        let count = summary.count as usize;
        let Ok(node) = layout.unpack(summary, packed.into()) else { return false };
        let content = Tracked::new(node);
        let is_sound = Adder::run(&content, count, layout, 0..count, true).digest == summary.digest;
        if is_sound {
            self.replace_cold(first, content);
        }
        is_sound
    }
}
