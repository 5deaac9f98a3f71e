//! Patches that turn one version of a collection into another, so that a large one can travel in
//! parts, and its later changes alone.
//!
//! Versions share the pages that no write has touched, and a diff skips those unread. A patch is a
//! row of steps: a tag u8, and two packed fields. The collection is valid and not empty after each
//! step, so a snapshot may hold it between two patches.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::Range;

use super::page::{Entry, Page, Width, put_field, take_field};
use super::pages::Pages;
use super::tree::{Order, Tree};
use super::{Collection, CollectionRef, Kind, Score};
use crate::codec::Malformed;

/// A field with its value, a member of a set, a member with its packed score, or a table's row.
const PUT: u8 = 0;
const REMOVE: u8 = 1;
/// A field, and its deadline as a packed score.
const EXPIRE: u8 = 2;
const PERSIST: u8 = 3;
/// The numbers u64 of the elements that a list loses at its front and at its back.
const TRIM: u8 = 4;
const PUSH_FRONT: u8 = 5;
const PUSH_BACK: u8 = 6;

/// The most bytes of cold pages that a diff holds in memory.
const WINDOW_LEN_MAX: usize = 1 << 20;

/// The steps from one version to another that are not written yet.
#[derive(Debug)]
pub struct Diff {
    /// The first step.
    first: Vec<u8>,
    rest: Rest,
}

#[derive(Debug)]
enum Rest {
    /// The entries of a hash, set, sorted set or table, and then the deadlines of fields.
    Names { entries: Merge, deadlines: Merge },
    /// The elements of a list before `front`, and from `back` on.
    List { new: Tree, front: usize, back: usize },
}

/// Two trees in the same order, and the numbers of their next entries.
#[derive(Debug)]
struct Merge {
    old: Tree,
    new: Tree,
    next: (usize, usize),
}

fn put_step(out: &mut Vec<u8>, tag: u8, entry: Entry<'_>) {
    out.push(tag);
    put_field(out, entry.first);
    put_field(out, entry.second);
}

impl Diff {
    /// The diff between two versions. `None` unless both are lists that share a page, tables, or
    /// large hashes, sets or sorted sets.
    pub fn between(old: CollectionRef<'_>, new: CollectionRef<'_>) -> Option<Diff> {
        let (old, new) = (old.to_owned(), new.to_owned());
        match (old.kind, new.kind) {
            (Kind::List, Kind::List) => {
                let (kept, from) = longest_shared_run(&old.entries, &new.entries)?;
                let ends = [kept.start, old.entries.count() - kept.end];
                let [front, back] = ends.map(|count| (count as u64).to_le_bytes());
                let mut first = Vec::new();
                put_step(&mut first, TRIM, Entry::two(&front, &back));
                let rest = Rest::List { new: new.entries, front: from, back: from + kept.len() };
                Some(Diff { first, rest })
            }
            // Both have a head, so the removals never leave nothing.
            (one, other) if one == other && one.is_table() => {
                let entries = Merge { old: old.entries, new: new.entries, next: (0, 0) };
                let rest = Rest::Names { entries, deadlines: Merge::of(None, None) };
                Some(Diff { first: Vec::new(), rest })
            }
            (one, other) if one == other && old.as_ref().is_indexed() => {
                // An entry that stays comes first: the removals must not leave nothing.
                let mut first = Vec::new();
                put_step(
                    &mut first,
                    PUT,
                    new.as_ref().get(0).filter(|_| new.as_ref().is_indexed())?,
                );
                let entries = Merge::of(Some(&old), Some(&new));
                let deadlines = Merge::of(old.deadlines.as_deref(), new.deadlines.as_deref());
                Some(Diff { first, rest: Rest::Names { entries, deadlines } })
            }
            _ => None,
        }
    }

    /// A collection with the first entry of this one, and the diff that brings the others. `None`
    /// for a small hash, set or sorted set.
    pub fn from_first_entry(new: CollectionRef<'_>) -> Option<(Collection, Diff)> {
        let (entry, mut packed) = (new.get(0)?, Vec::new());
        (new.kind.is_queue() || new.is_indexed()).then_some(())?;
        put_field(&mut packed, entry.first);
        if new.kind.width() == Width::Two {
            put_field(&mut packed, entry.second);
        }
        let seed = Collection::decode_entries(new.kind, &packed, new.is_indexed()).ok()?;
        let diff = match new.kind {
            Kind::List => {
                let rest = Rest::List { new: new.to_owned().entries, front: 0, back: 1 };
                Diff { first: Vec::new(), rest }
            }
            _ => Diff::between(seed.as_ref(), new)?,
        };
        Some((seed, diff))
    }

    /// Appends steps until `out` has about this length. True after the last one.
    pub fn write(&mut self, out: &mut Vec<u8>, len: usize) -> bool {
        out.append(&mut self.first);
        // Each call makes progress.
        let len = len.max(out.len() + 1);
        match &mut self.rest {
            Rest::Names { entries, deadlines } => {
                entries.write(out, len, PUT, REMOVE) && deadlines.write(out, len, EXPIRE, PERSIST)
            }
            Rest::List { new, front, back } => {
                while out.len() < len {
                    let is_front = *front > 0;
                    let rest = if is_front { 0..*front } else { *back..new.count() };
                    if rest.is_empty() {
                        return true;
                    }
                    let window_len = WINDOW_LEN_MAX.min(len - out.len());
                    let (window, mut numbers) = new.window(rest, is_front, window_len, false);
                    let pages = Pages::Tree(&window);
                    let (mut before, mut after) = (pages.back_from(*front), pages.from(*back));
                    while out.len() < len && numbers.next().is_some() {
                        if let Some(entry) = before.next() {
                            put_step(out, PUSH_FRONT, entry);
                            *front -= 1;
                        } else if let Some(entry) = after.next() {
                            put_step(out, PUSH_BACK, entry);
                            *back += 1;
                        }
                    }
                }
                false
            }
        }
    }
}

impl Merge {
    fn of(old: Option<&Collection>, new: Option<&Collection>) -> Merge {
        let by_hash = |collection: Option<&Collection>| match collection {
            None => Tree::of_page(Page::default(), Width::Two, Order::Hash),
            Some(Collection { members: Some(members), .. }) => members.clone(),
            Some(it) if it.entries.order() == Order::Hash => it.entries.clone(),
            Some(small) => small.entries.by_hash(),
        };
        Merge { old: by_hash(old), new: by_hash(new), next: (0, 0) }
    }

    /// Appends steps with these tags, page by page. True after the last one.
    fn write(&mut self, out: &mut Vec<u8>, len: usize, put: u8, remove: u8) -> bool {
        let (old, new, next) = (&self.old, &self.new, &mut self.next);
        let mut windows = (old.clone(), new.clone());
        while *next != (old.count(), new.count()) {
            if out.len() >= len {
                return false;
            }
            if old.cold_bytes() + new.cold_bytes() > 0 {
                let equal = old.equal_cold_entries(next.0, new, next.1);
                if let Some(count) = equal.or_else(|| new.equal_cold_entries(next.1, old, next.0)) {
                    *next = (next.0 + count, next.1 + count);
                    continue;
                }
                // Once one tree has ended, each page of the other is needed.
                let is_rest = next.0 == old.count() || next.1 == new.count();
                let window_len = if is_rest { WINDOW_LEN_MAX.min(len - out.len()) } else { 1 };
                move_window(&mut windows.0, old, next.0, window_len);
                move_window(&mut windows.1, new, next.1, window_len);
            }
            let (one, other) = (windows.0.at(next.0), windows.1.at(next.1));
            let ends = (one.before + one.page.count, other.before + other.page.count);
            let is_aligned = ends.0 - next.0 == ends.1 - next.1;
            if is_aligned && std::ptr::eq(one.page.bytes, other.page.bytes) {
                *next = ends;
                continue;
            }
            let mut olds = one.page.entries(old.width()).skip(next.0 - one.before).peekable();
            let mut news = other.page.entries(new.width()).skip(next.1 - other.before).peekable();
            loop {
                let order = match (olds.peek(), news.peek()) {
                    (Some(a), Some(b)) if a.first == b.first => Ordering::Equal,
                    (Some(a), Some(b)) => {
                        (new.order().mark(*a), a.first).cmp(&(new.order().mark(*b), b.first))
                    }
                    (Some(_), None) if next.1 == new.count() => Ordering::Less,
                    (None, Some(_)) if next.0 == old.count() => Ordering::Greater,
                    _ => break,
                };
                let (a, b) = (olds.next_if(|_| order.is_le()), news.next_if(|_| order.is_ge()));
                *next = (next.0 + usize::from(a.is_some()), next.1 + usize::from(b.is_some()));
                match (a, b) {
                    (Some(a), Some(b)) if a.second == b.second => {}
                    (_, Some(entry)) => put_step(out, put, entry),
                    (Some(entry), None) => put_step(out, remove, Entry::one(entry.first)),
                    (None, None) => unreachable!("the order has chosen one"),
                }
            }
        }
        true
    }
}

/// Makes `window` a copy of `tree` that has the page of [`Tree::at`] in memory.
fn move_window(window: &mut Tree, tree: &Tree, number: usize, len: usize) {
    let number = number.min(tree.count().saturating_sub(1));
    if !window.is_loaded(number..number + 1) {
        (*window, _) = tree.window(number..tree.count(), false, len, false);
    }
}

/// The longest row of pages that two versions of a list share: the numbers of its elements in the
/// old one, and that of its first element in the new one. A queue changes only at its ends.
fn longest_shared_run(old: &Tree, new: &Tree) -> Option<(Range<usize>, usize)> {
    let mut places = BTreeMap::new();
    old.for_each_page(&mut |address, numbers| _ = places.insert(address, numbers.start));
    let (mut run, mut longest) = ((0..0_usize, 0_usize), (0..0, 0));
    new.for_each_page(&mut |address, numbers| {
        let is_next = run.1 + run.0.len() == numbers.start;
        // A page that has gone cold since has another address, but still continues the run.
        let is_equal = || new.equal_cold_entries(numbers.start, old, run.0.end).is_some();
        match places.get(&address) {
            Some(&place) if is_next && place == run.0.end => {}
            Some(&place) => run = (place..place, numbers.start),
            None if is_next && is_equal() => {}
            None => return,
        }
        run.0.end += numbers.len();
        if run.0.len() > longest.0.len() {
            longest = run.clone();
        }
    });
    Some(longest).filter(|(kept, _)| !kept.is_empty())
}

impl Collection {
    /// Takes the steps of a [`Diff`].
    ///
    /// # Errors
    /// A step cannot be read, or does not fit this collection. The earlier ones are done.
    pub fn patch(&mut self, mut steps: &[u8]) -> Result<(), Malformed> {
        while let Some((&tag, mut rest)) = steps.split_first() {
            let fields = take_field(&mut rest).zip(take_field(&mut rest));
            let done = fields.and_then(|(first, second)| self.take_step(tag, first, second));
            done.filter(|()| !self.is_empty()).ok_or(Malformed("step of a patch"))?;
            steps = rest;
        }
        Ok(())
    }

    fn take_step(&mut self, tag: u8, first: &[u8], second: &[u8]) -> Option<()> {
        let score = || Score::is_packed(second).then(|| Score::unpack(second));
        let count = self.entries.count();
        match (self.kind, tag) {
            (Kind::Hash, PUT) => _ = self.put(Entry::two(first, second)),
            (Kind::Set, PUT) => _ = self.put(Entry::one(first)),
            (Kind::SortedSet, PUT) => _ = self.set_score(first, score()?),
            (Kind::Hash | Kind::Set, REMOVE) => _ = self.remove(first),
            (Kind::SortedSet, REMOVE) => _ = self.remove_member(first),
            (Kind::Hash, EXPIRE) if self.as_ref().has(first) => {
                self.set_deadline(first, Some(score()?.get() as u64));
            }
            (Kind::Hash, PERSIST) => _ = self.set_deadline(first, None),
            (Kind::Stream, PUT) => self.stream_mut().patch_row(first, Some(second))?,
            (Kind::Stream, REMOVE) => self.stream_mut().patch_row(first, None)?,
            (Kind::TimeSeries, PUT) => self.patch_row(first, Some(second))?,
            (Kind::TimeSeries, REMOVE) => self.patch_row(first, None)?,
            (Kind::List, TRIM) => {
                let number =
                    |bytes: &[u8]| usize::try_from(u64::from_le_bytes(bytes.try_into().ok()?)).ok();
                let (front, end) = (number(first)?, count.checked_sub(number(second)?)?);
                (front < end).then_some(())?;
                for range in [end..count, 0..front].into_iter().filter(|it| !it.is_empty()) {
                    self.remove_range(range);
                }
            }
            (Kind::List, PUSH_FRONT) => self.insert(0, first),
            (Kind::List, PUSH_BACK) => self.insert(count, first),
            _ => return None,
        }
        Some(())
    }
}
