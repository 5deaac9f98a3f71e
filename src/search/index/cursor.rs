//! What each part of a query matches in one document, for scores and for phrases.
//!
//! An evaluation leaves a tree of [`Node`]s. [`Node::load`] reads the posting lists again for the
//! documents in question only. Then the tree is asked for one document after another, in ascending
//! order.

use std::ops::Range;

use roaring::RoaringBitmap;

use super::postings::Postings;
use super::words::{occurs_in, unpack};
use crate::query::TextFields;
use crate::shared::{CompactBytes, DocumentId, DocumentSet};
use crate::words::quoted;
use crate::{Budget, Error};

/// A part of an evaluated query. Its sets are right for the documents that its parent asks about.
pub enum Node<'a> {
    /// A condition without terms.
    Filter(RoaringBitmap, Condition),
    /// Any of some words or tags.
    Terms(TermCursor<'a>),
    /// An intersection, with its documents.
    All(RoaringBitmap, Vec<Node<'a>>),
    Any(Vec<Node<'a>>),
    Optional(Box<Node<'a>>),
    Weighted(f64, Box<Node<'a>>),
}

/// The kinds of conditions that scorers tell apart.
#[derive(Clone, Copy)]
pub enum Condition {
    /// `*`.
    Wildcard,
    /// A range of numbers, or a circle.
    Range,
    /// One tag that this many documents have.
    Tag(usize),
    /// A negation, `ismissing`, or a distance of vectors.
    Unscored,
}

/// A word or a tag of the index.
#[derive(Clone, Copy)]
pub enum Term<'a> {
    /// It matches only in these fields.
    Word(&'a Postings, TextFields, TermName<'a>),
    Tag(&'a DocumentSet, TermName<'a>),
}

/// A term as replies name it.
#[derive(Clone, Copy)]
pub struct TermName<'a> {
    /// The sign of its dictionary, such as `+` for the stems.
    pub sign: Option<u8>,
    pub text: &'a CompactBytes,
}

impl<'a> TermName<'a> {
    /// The name of a word or a tag.
    pub fn plain(text: &'a CompactBytes) -> TermName<'a> {
        TermName { sign: None, text }
    }

    /// Its start, as a part of one line.
    pub fn shown(self) -> String {
        quoted(self.sign.as_slice()) + &quoted(self.text).replace(char::is_control, " ")
    }
}

/// A term in a document.
#[derive(Clone, Copy)]
pub struct Posting<'a> {
    id: DocumentId,
    /// Its position in [`TermCursor::terms`].
    pub term: u32,
    /// A tag has none.
    pub occurrences: &'a [u8],
}

/// The postings of some terms, by document.
#[derive(Default)]
pub struct TermCursor<'a> {
    pub terms: Vec<Term<'a>>,
    /// The scorer's weight of each term.
    pub idfs: Vec<f64>,
    /// For a group of synonyms, the number of documents with any of them. It weighs each term.
    pub group_count: Option<usize>,
    /// For each term of such a group, the documents that SKIPINITIALSCAN leaves out.
    pub skipped: Vec<RoaringBitmap>,
    postings: Vec<Posting<'a>>,
    next: usize,
}

impl<'a> Term<'a> {
    pub fn name(self) -> TermName<'a> {
        let (Term::Word(_, _, name) | Term::Tag(_, name)) = self;
        name
    }

    /// The number of documents that have it in any field.
    pub fn document_count(self) -> usize {
        match self {
            Term::Word(postings, ..) => postings.len(),
            Term::Tag(set, _) => set.len(),
        }
    }
}

impl<'a> TermCursor<'a> {
    pub fn new(terms: Vec<Term<'a>>) -> TermCursor<'a> {
        TermCursor { terms, ..TermCursor::default() }
    }

    pub fn has_words(&self) -> bool {
        matches!(self.terms.first(), Some(Term::Word(..)))
    }

    /// The postings of a document, in the order of the terms.
    #[inline]
    pub fn seek(&mut self, id: DocumentId) -> Range<usize> {
        self.next += self.postings[self.next..].iter().take_while(|it| it.id < id).count();
        self.next
            ..self.next + self.postings[self.next..].iter().take_while(|it| it.id == id).count()
    }

    #[inline]
    pub fn postings(&self, range: Range<usize>) -> &[Posting<'a>] {
        &self.postings[range]
    }

    /// Lets the next `seek` ask for this document, also after a higher one.
    pub fn jump_to(&mut self, id: DocumentId) {
        self.next = self.postings.partition_point(|it| it.id < id);
    }

    /// The postings of any document, in the order of the terms.
    pub fn postings_of(&self, id: DocumentId) -> &[Posting<'a>] {
        let rest = &self.postings[self.postings.partition_point(|it| it.id < id)..];
        &rest[..rest.partition_point(|it| it.id == id)]
    }

    fn load(&mut self, within: &RoaringBitmap, budget: &mut Budget<'_>) -> Result<(), Error> {
        self.postings.clear();
        self.next = 0;
        for (term, source) in (0..).zip(&self.terms) {
            let newer = self.skipped.get(term as usize).map(|skipped| within - skipped);
            let within = newer.as_ref().unwrap_or(within);
            let held = self.postings.capacity();
            let mut lacks_block = false;
            let mut see = |id, occurrences| {
                lacks_block = lacks_block || self.postings.try_reserve(1).is_err();
                if !lacks_block {
                    self.postings.push(Posting { id, term, occurrences });
                }
            };
            match *source {
                Term::Word(postings, fields, _) => {
                    postings.for_each(Some(within), budget, |id, occurrences| {
                        if occurs_in(occurrences, fields) {
                            see(id, occurrences);
                        }
                    })?;
                }
                Term::Tag(set, _) => {
                    budget.spend(10 + set.len() as u64 / 4)?;
                    set.select(Some(within)).into_iter().for_each(|id| see(id, &[]));
                }
            }
            if lacks_block {
                return budget.refuse_block().and(Err(Budget::OUT_OF_MEMORY));
            }
            budget.hold((self.postings.capacity() - held) * size_of::<Posting<'_>>())?;
        }
        // Each document's score is summed in the order of the terms. The stable sort is faster on
        // sorted runs, but allocates a copy.
        if size_of_val(&self.postings[..]) < Budget::LONG_BLOCK_BYTES {
            self.postings.sort_by_key(|posting| posting.id);
        } else {
            self.postings.sort_unstable_by_key(|posting| (posting.id, posting.term));
        }
        budget.spend(self.postings.len() as u64)
    }
}

impl<'a> Node<'a> {
    /// Calls `see` for each leaf with terms.
    pub fn for_each_cursor(
        &mut self,
        see: &mut dyn FnMut(&mut TermCursor<'a>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        match self {
            Node::Filter(..) => Ok(()),
            Node::Terms(cursor) => see(cursor),
            Node::All(_, parts) | Node::Any(parts) => {
                parts.iter_mut().try_for_each(|part| part.for_each_cursor(see))
            }
            Node::Optional(part) | Node::Weighted(_, part) => part.for_each_cursor(see),
        }
    }

    /// Prepares it for questions about these documents.
    pub fn load(&mut self, within: &RoaringBitmap, budget: &mut Budget<'_>) -> Result<(), Error> {
        self.for_each_cursor(&mut |cursor| cursor.load(within, budget))
    }

    /// True if it is one set of conditions that all of its documents satisfy alike.
    pub fn is_uniform(&self) -> bool {
        match self {
            Node::Filter(..) => true,
            Node::All(_, parts) => parts.iter().all(Node::is_uniform),
            Node::Weighted(_, part) => part.is_uniform(),
            Node::Terms(_) | Node::Any(_) | Node::Optional(_) => false,
        }
    }

    /// The number of its nodes.
    pub fn size(&self) -> u64 {
        1 + match self {
            Node::Filter(..) | Node::Terms(_) => 0,
            Node::All(_, parts) | Node::Any(parts) => parts.iter().map(Node::size).sum(),
            Node::Optional(part) | Node::Weighted(_, part) => part.size(),
        }
    }

    /// Appends the terms that it matches in a document, until the list has `len_max`.
    pub fn put_terms(&self, id: DocumentId, terms: &mut Vec<TermName<'a>>, len_max: usize) {
        match self {
            Node::Terms(cursor) => {
                let postings = cursor.postings_of(id).iter().take(len_max - terms.len());
                terms.extend(postings.map(|it| cursor.terms[it.term as usize].name()));
            }
            Node::Filter(..) => {}
            Node::All(set, _) if !set.contains(id) => {}
            Node::All(_, parts) | Node::Any(parts) => {
                parts.iter().for_each(|part| part.put_terms(id, terms, len_max));
            }
            Node::Optional(part) | Node::Weighted(_, part) => part.put_terms(id, terms, len_max),
        }
    }

    /// Appends the positions of the words that it matches in a document.
    fn put_positions(
        &mut self,
        id: DocumentId,
        positions: &mut Vec<u32>,
        budget: &mut Budget<'_>,
    ) -> Result<(), Error> {
        match self {
            Node::Terms(cursor) if cursor.has_words() => {
                let range = cursor.seek(id);
                for posting in cursor.postings(range) {
                    let Term::Word(_, fields, _) = cursor.terms[posting.term as usize] else {
                        break;
                    };
                    let matched = unpack(posting.occurrences).filter(|it| fields.contains(it.1));
                    for (position, _) in matched {
                        // Ask before the list doubles: one word may occur millions of times.
                        if positions.len() == positions.capacity() {
                            let additional = positions.len().max(4);
                            budget.hold(additional * size_of::<u32>())?;
                            budget.allocate(positions, additional)?;
                        }
                        positions.push(position);
                    }
                    budget.spend(1 + posting.occurrences.len() as u64)?;
                }
                Ok(())
            }
            Node::Filter(..) | Node::Terms(_) => Ok(()),
            Node::All(set, _) if !set.contains(id) => Ok(()),
            Node::All(_, parts) | Node::Any(parts) => {
                parts.iter_mut().try_for_each(|part| part.put_positions(id, positions, budget))
            }
            Node::Optional(part) | Node::Weighted(_, part) => {
                part.put_positions(id, positions, budget)
            }
        }
    }
}

/// The positions of each part of a query in one document. Parts without positions are left out.
#[derive(Default)]
pub struct Positions {
    /// The first `len` lists count. The others keep their memory for the next document.
    lists: Vec<Vec<u32>>,
    len: usize,
    /// For each list, the number of positions that a search has passed.
    passed: Vec<usize>,
}

impl Positions {
    /// Reads the positions of the parts in a document.
    pub fn read(
        &mut self,
        parts: &mut [Node<'_>],
        id: DocumentId,
        budget: &mut Budget<'_>,
    ) -> Result<(), Error> {
        self.lists.resize_with(parts.len(), Vec::new);
        self.len = 0;
        for part in parts {
            let list = &mut self.lists[self.len];
            list.clear();
            part.put_positions(id, list, budget)?;
            if !list.is_sorted() {
                budget.sort(list, &Ord::cmp)?;
            }
            self.len += usize::from(!list.is_empty());
        }
        Ok(())
    }

    /// True if one position of each part can be chosen with at most `slop` other words among them.
    pub fn are_near(
        &mut self,
        slop: u32,
        in_order: bool,
        budget: &mut Budget<'_>,
    ) -> Result<bool, Error> {
        let (lists, passed) = (&self.lists[..self.len], &mut self.passed);
        if lists.len() < 2 {
            return Ok(true);
        }
        let span_max = slop.saturating_add(lists.len() as u32 - 1);
        passed.clear();
        passed.resize(lists.len(), 0);
        loop {
            budget.spend(1 + lists.len() as u64 / 4)?;
            let (mut lowest, mut low, mut high) = (0, u32::MAX, 0);
            for (part, list) in lists.iter().enumerate() {
                if in_order && part > 0 {
                    // The earliest position after the previous part leaves the most positions for
                    // the later parts.
                    passed[part] +=
                        list[passed[part]..].iter().take_while(|it| **it <= high).count();
                }
                let Some(&position) = list.get(passed[part]) else { return Ok(false) };
                if position < low {
                    (lowest, low) = (part, position);
                }
                high = high.max(position);
            }
            if high - low <= span_max {
                return Ok(true);
            }
            // No narrower window begins at the lowest position.
            passed[lowest] += 1;
        }
    }

    /// The penalty of TFIDF and BM25: the root of the sum of the squared least distances between
    /// neighbouring parts, rounded down to at least 1.
    pub fn slop(&self) -> u64 {
        let pairs = self.lists[..self.len].windows(2);
        let squares = pairs.map(|pair| u64::from(least_distance(&pair[0], &pair[1])).pow(2));
        squares.fold(0, u64::saturating_add).isqrt().max(1)
    }
}

fn least_distance(mut left: &[u32], mut right: &[u32]) -> u32 {
    let mut least = u32::MAX;
    while let ([a, after_a @ ..], [b, after_b @ ..]) = (left, right) {
        least = least.min(a.abs_diff(*b));
        (left, right) = if a < b { (after_a, right) } else { (left, after_b) };
    }
    least
}
