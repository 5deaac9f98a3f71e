//! The documents that a query has found, and the first of them in an order.

use std::borrow::Cow;
use std::cmp::{Ordering, Reverse};

use bytes::Bytes;
use nodesync_base::types::Record;
use nodesync_base::values::Score;
use roaring::RoaringBitmap;

use super::contents::Index;
use super::cursor::Node;
use super::explanation::Explanation;
use super::numbers::Cell;
use super::options::Options;
use super::scores::Scoring;
use super::table::RECORD_WORK;
use crate::document::{Document, SortKey};
use crate::expression::{Datum, MATCHED_TERMS_MAX};
use crate::schema::{FieldId, FieldKind};
use crate::shared::{DocumentId, Union};
use crate::vector::Neighbour;
use crate::{Budget, Error};

/// The rank of a document that lacks the value of the order. No number has this mark.
const UNRANKED: u64 = u64::MAX;

/// The candidates that a selection collects before it first drops the worse ones.
const CANDIDATES_MIN: usize = 256;

/// The result of [`Index::find`].
pub struct Matches<'a> {
    pub(super) index: &'a Index,
    pub(super) set: RoaringBitmap,
    /// In the order of the set; empty without a scorer.
    pub(super) scores: Vec<f64>,
    /// Under each name, in the order of the documents' numbers.
    pub(super) distances: Vec<(Bytes, Vec<Neighbour>)>,
    /// The evaluated query, if [`Options::keeps_terms`] asks for it.
    pub(super) root: Option<Node<'a>>,
    pub(super) shorter_keys_first: bool,
}

/// One document that a query has found.
#[derive(Clone, Copy)]
pub struct Match<'a> {
    /// Its record.
    pub record: &'a Record,
    /// Its score. It is never NaN.
    pub score: f64,
    matches: &'a Matches<'a>,
    id: DocumentId,
}

/// An order of matches. In both directions, those without the value come last, and ties are in
/// ascending order of their keys.
#[derive(Clone, Debug, PartialEq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum Order {
    Key,
    /// The highest first.
    Score,
    /// By [`Document::sort_key`].
    Field {
        field: FieldId,
        is_descending: bool,
    },
    /// By [`Match::distance`].
    Distance {
        name: Bytes,
        is_descending: bool,
    },
}

/// The rank of a value that is not known as a number.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Rank<'a> {
    Ascending(SortKey<'a>),
    Descending(Reverse<SortKey<'a>>),
    Unranked,
}

/// A place in an order: the lowest comes first.
trait Ranked: Ord {
    fn heap_bytes(&self) -> usize {
        0
    }
}

impl Ranked for u64 {}

impl Ranked for Rank<'_> {
    fn heap_bytes(&self) -> usize {
        let (Rank::Ascending(key) | Rank::Descending(Reverse(key))) = self else { return 0 };
        if let SortKey::String(Cow::Owned(copy)) = key { copy.len() } else { 0 }
    }
}

impl<'a> Match<'a> {
    /// Its key.
    pub fn key(&self) -> &'a [u8] {
        self.record.key()
    }

    /// The number of its document.
    pub fn id(&self) -> DocumentId {
        self.id
    }

    /// Its document.
    pub fn document(&self) -> Document<'a> {
        self.matches.index.document(self.id)
    }

    /// The value of a NUMERIC field, if the index holds exactly one. It does not read the record.
    pub fn number(&self, field: FieldId) -> Option<f64> {
        match self.matches.index.fields[field].numbers.cell(self.id) {
            Cell::One(mark) => Score::of_mark(mark).map(Score::get),
            Cell::Empty | Cell::Several => None,
        }
    }

    /// The distance that the query yields under this name. A document that is outside of a vector
    /// range has none.
    pub fn distance(&self, name: &[u8]) -> Option<f64> {
        self.matches.distance(self.id, name)
    }

    /// The list of the first terms that it matches, in the order of the query; `None` for no term.
    pub fn terms(&self, budget: &mut Budget<'_>) -> Result<Option<Datum>, Error> {
        let Some(root) = &self.matches.root else { return Ok(None) };
        budget.spend(10 * root.size())?;
        let (mut names, mut terms) = (Vec::new(), Vec::new());
        root.put_terms(self.id, &mut names, MATCHED_TERMS_MAX);
        budget.admit(names.iter().map(|name| 1 + name.text.len()).sum())?;
        for name in names {
            let mut term: Vec<u8> = budget.list(1 + name.text.len())?;
            term.extend(name.sign);
            term.extend_from_slice(name.text);
            terms.push(Datum::String(term.into()));
        }
        Ok((!terms.is_empty()).then(|| Datum::List(terms.into())))
    }
}

impl Matches<'_> {
    /// The number of matches.
    pub fn count(&self) -> usize {
        self.set.len() as usize
    }

    /// All matches, in an order that differs between nodes.
    pub fn iter(&self) -> impl Iterator<Item = Match<'_>> {
        self.set.iter().enumerate().map(|(position, id)| self.at(position, id))
    }

    /// The matches with keys above this one, or all, in the order of their keys.
    pub fn after(&self, key: Option<&[u8]>) -> impl Iterator<Item = Match<'_>> {
        let ids = self.index.table.after(key).filter(|id| self.set.contains(*id));
        ids.map(|id| self.with_id(id))
    }

    /// The match with this key.
    pub fn with_key(&self, key: &[u8]) -> Option<Match<'_>> {
        self.index.table.id(key).filter(|id| self.set.contains(*id)).map(|id| self.with_id(id))
    }

    /// The highest score, or 0.
    pub fn highest_score(&self) -> f64 {
        self.scores.iter().copied().fold(0.0, f64::max)
    }

    /// The lines that explain the score of the match with this key, before its normalization. Each
    /// has one tab more at its start than the line that it explains.
    pub fn explain(
        &mut self,
        key: &[u8],
        options: &Options,
        budget: &mut Budget<'_>,
    ) -> Result<Bytes, Error> {
        let found = self.with_key(key).map(|it| (it.id, it.score));
        let (Some((id, score)), Some(root), Some(scorer)) = (found, &mut self.root, options.scorer)
        else {
            return Ok(Bytes::new());
        };
        let scoring = Scoring::new(self.index, scorer, options);
        let norms = self.index.norms.get(id as usize).copied().unwrap_or_default();
        let mut explanation = Explanation { scoring, id, norms, budget, text: Vec::new() };
        explanation.write(root, score)?;
        Ok(explanation.text.into())
    }

    /// The first `k` matches in an order.
    pub fn first(
        &self,
        k: usize,
        order: &Order,
        budget: &mut Budget<'_>,
    ) -> Result<Vec<Match<'_>>, Error> {
        let ids = self.first_ids(k, order, budget)?;
        let (has_scores, mut first) = (!self.scores.is_empty(), budget.list(ids.len())?);
        for id in ids {
            budget.spend(if has_scores { 30 } else { 1 })?;
            first.push(self.with_id(id));
        }
        Ok(first)
    }

    pub(super) fn first_ids(
        &self,
        k: usize,
        order: &Order,
        budget: &mut Budget<'_>,
    ) -> Result<Vec<DocumentId>, Error> {
        let k = k.min(self.count());
        if k == 0 {
            return Ok(Vec::new());
        }
        budget.hold(k * size_of::<Match<'_>>())?;
        let (index, set) = (self.index, &self.set);
        match *order {
            Order::Score if !self.scores.is_empty() => select(self, k, budget, |at, _, _| {
                Ok(rank(Score::new(self.scores[at]).map(Score::mark), true))
            }),
            Order::Key | Order::Score => index.table.first_by_key(set, k, budget),
            Order::Distance { ref name, is_descending } => select(self, k, budget, |_, id, _| {
                Ok(rank(
                    self.distance(id, name).and_then(Score::new).map(Score::mark),
                    is_descending,
                ))
            }),
            Order::Field { field, is_descending } => self.by_field(k, field, is_descending, budget),
        }
    }

    fn by_field(
        &self,
        k: usize,
        field: FieldId,
        is_descending: bool,
        budget: &mut Budget<'_>,
    ) -> Result<Vec<DocumentId>, Error> {
        let (index, schema) = (self.index, &self.index.definition.fields[field]);
        if schema.kind == FieldKind::Numeric {
            return select(self, k, budget, |_, id, budget| {
                let mark = match index.fields[field].numbers.cell(id) {
                    Cell::One(mark) => Some(mark),
                    Cell::Empty if schema.is_indexed => None,
                    Cell::Empty | Cell::Several => {
                        match index.document(id).sort_key(field, budget)? {
                            Some(SortKey::Number(number)) => Some(number.mark()),
                            _ => None,
                        }
                    }
                };
                Ok(rank(mark, is_descending))
            });
        }
        select(self, k, budget, |_, id, budget| {
            budget.spend(RECORD_WORK)?;
            Ok(match index.document(id).sort_key(field, budget)? {
                Some(key) if is_descending => Rank::Descending(Reverse(key)),
                Some(key) => Rank::Ascending(key),
                None => Rank::Unranked,
            })
        })
    }

    fn with_id(&self, id: DocumentId) -> Match<'_> {
        // Only scores need the position, and in a dense set it costs a thousand additions.
        self.at(if self.scores.is_empty() { 0 } else { self.set.rank(id) as usize - 1 }, id)
    }

    fn at(&self, position: usize, id: DocumentId) -> Match<'_> {
        let score = self.scores.get(position).copied().unwrap_or_default();
        Match { record: self.index.table.record(id), score, matches: self, id }
    }

    fn distance(&self, id: DocumentId, name: &[u8]) -> Option<f64> {
        self.distances.iter().filter(|(own, _)| own == name).find_map(|(_, hits)| {
            hits.binary_search_by_key(&id, |hit| hit.document).ok().map(|at| hits[at].distance)
        })
    }
}

fn rank(mark: Option<u64>, is_descending: bool) -> u64 {
    mark.map_or(UNRANKED, |mark| if is_descending { !mark } else { mark })
}

/// The `k` matches with the lowest ranks, in order, with ties by key. `k` is from 1 to
/// the size of the set. `rank_of` gets a document's position in the set, and its number.
fn select<R: Ranked>(
    matches: &Matches<'_>,
    k: usize,
    budget: &mut Budget<'_>,
    mut rank_of: impl FnMut(usize, DocumentId, &mut Budget<'_>) -> Result<R, Error>,
) -> Result<Vec<DocumentId>, Error> {
    let (index, set) = (matches.index, &matches.set);
    // `better` has those that rank before `bound`, and `tied` those that have that rank. Ties may
    // be most of the set, so they stay bare numbers, and their keys are not read here.
    let (mut better, mut bound, mut tied) = (Vec::new(), None, Union::default());
    let capacity = (2 * k).max(CANDIDATES_MIN);
    budget.hold(capacity * size_of::<(R, DocumentId)>())?;
    for (position, id) in set.iter().enumerate() {
        budget.spend(1)?;
        let rank = rank_of(position, id, budget)?;
        match bound.as_ref().map(|bound| rank.cmp(bound)) {
            None | Some(Ordering::Less) => {
                budget.hold(rank.heap_bytes())?;
                budget.push(&mut better, (rank, id))?;
            }
            Some(Ordering::Equal) => tied.add(id),
            Some(Ordering::Greater) => {}
        }
        if better.len() == capacity {
            (bound, tied) = narrow(&mut better, k, budget);
        }
    }
    if better.len() >= k {
        (_, tied) = narrow(&mut better, k, budget);
    }

    let key = |id| {
        let key = index.table.record(id).key();
        (if matches.shorter_keys_first { key.len() } else { 0 }, key)
    };
    budget.sort(&mut better, &|a, b| a.0.cmp(&b.0).then_with(|| key(a.1).cmp(&key(b.1))))?;
    let (tied, missing) = (tied.finish(), k - better.len());
    let last = if matches.shorter_keys_first {
        index.table.first_by_key_len(&tied, missing, budget)?
    } else {
        index.table.first_by_key(&tied, missing, budget)?
    };
    budget.collect(better.into_iter().map(|(_, id)| id).chain(last))
}

/// Keeps the candidates that rank before the `k`-th. Returns its rank, and those that have it.
fn narrow<R: Ranked>(
    better: &mut Vec<(R, DocumentId)>,
    k: usize,
    budget: &mut Budget<'_>,
) -> (Option<R>, Union) {
    better.select_nth_unstable(k - 1);
    // Moved, not cloned: a rank may own a string of many megabytes.
    let (bound, id) = better.remove(k - 1);
    budget.release(bound.heap_bytes());
    let mut tied = Union::default();
    tied.add(id);
    better.retain(|(rank, id)| {
        if *rank == bound {
            tied.add(*id);
        }
        if *rank >= bound {
            budget.release(rank.heap_bytes());
        }
        *rank < bound
    });
    (Some(bound), tied)
}
