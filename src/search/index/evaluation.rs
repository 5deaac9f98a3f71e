//! From a query to the set of its documents.
//!
//! Each part is evaluated within the documents that the parts before it have left, the most
//! selective first. So a posting list skips blocks, a wide range of numbers becomes a few looks
//! into a column, and distances are computed for candidates only.

use roaring::RoaringBitmap;

use super::contents::Index;
use super::cursor::{Condition, Node, Positions, Term, TermCursor, TermName};
use super::literals::has_literal;
use super::options::Options;
use super::patterns::expand;
use super::profiling::describe;
use super::table::RECORD_WORK;
use super::words::{self, occurs_in};
use crate::query::{ExpandedWord, Literal, Pattern, Query, TextFields, VectorRange};
use crate::schema::{FieldId, FieldKind};
use crate::shared::Union;
use crate::vector::{Neighbour, Vector, VectorIndex};
use crate::{Budget, Error, ProfileEntry, ProfileMark};

/// The candidates of a part of a query; `None` for all documents.
pub type Within<'a> = Option<&'a RoaringBitmap>;

/// The documents among the candidates that a part of a query matches, and the reasons.
type Found<'a> = (RoaringBitmap, Node<'a>);

/// The estimate of a part that computes distances of vectors. Such parts come last and keep their
/// order, so their candidates are the same on all nodes.
const LAST: usize = usize::MAX;

/// One query on one index.
pub struct Evaluation<'a, 'q, 'b> {
    pub index: &'a Index,
    pub options: &'q Options,
    /// The id of the log that has written the documents.
    pub log: u64,
    pub budget: &'q mut Budget<'b>,
    /// The vector ranges that yield their distances.
    pub yielding: Vec<Yielding<'q>>,
}

/// The distances that a vector range has found.
pub struct Yielding<'q> {
    pub range: &'q VectorRange,
    pub hits: Vec<Neighbour>,
    /// The documents that it has looked at.
    pub candidates: Option<RoaringBitmap>,
}

impl<'a, 'q> Evaluation<'a, 'q, '_> {
    pub fn evaluate(&mut self, query: &'q Query, within: Within<'_>) -> Result<Found<'a>, Error> {
        let mark = self.budget.mark();
        // Each part may copy or intersect a bitmap of all documents.
        self.budget.spend(10 + self.index.documents.len() as u64 / 512)?;
        let found = match query {
            Query::And(parts) => self.intersect(parts, None, false, within),
            Query::Near { parts, slop, in_order } => {
                self.intersect(parts, *slop, *in_order, within)
            }
            Query::Or(parts) => self.unite(parts, within),
            Query::Optional(part) | Query::Weighted(_, part) | Query::Not(part) => {
                self.unary(query, part, within)
            }
            _ => self.leaf(query, within),
        }?;
        if let Some(mark) = mark
            && let Some(entry) = describe(query, &found.1, found.0.len())
        {
            self.budget.add_iterator(mark, entry)?;
        }
        Ok(found)
    }

    /// `~`, a weight or `-`, with its operand.
    fn unary(
        &mut self,
        query: &Query,
        part: &'q Query,
        within: Within<'_>,
    ) -> Result<Found<'a>, Error> {
        let (set, node) = self.evaluate(part, within)?;
        Ok(match query {
            Query::Optional(_) => (self.all(within), Node::Optional(Box::new(node))),
            Query::Weighted(weight, _) => (set, Node::Weighted(*weight, Box::new(node))),
            _ => {
                let others = self.all(within) - set;
                (self.kept(&others)?, Node::Filter(others, Condition::Unscored))
            }
        })
    }

    /// A part that is no operator. Its large stack frame must stay out of the recursion.
    #[inline(never)]
    fn leaf(&mut self, query: &'q Query, within: Within<'_>) -> Result<Found<'a>, Error> {
        let index = self.index;
        let (set, condition) = match query {
            Query::And(_)
            | Query::Near { .. }
            | Query::Or(_)
            | Query::Optional(_)
            | Query::Weighted(..)
            | Query::Not(_) => unreachable!("the caller evaluates the operators"),
            Query::Text(fields, Pattern::Expanded(word)) => {
                return self.expanded(*fields, word, within);
            }
            Query::Text(fields, pattern) => {
                let terms = self.words(*fields, pattern, !self.options.is_verbatim)?;
                return self.any_term(terms, within);
            }
            Query::Phrase(fields, words) => return self.phrase(*fields, words, within),
            Query::Literal(literal) => return self.literal(literal, within),
            Query::Tags(field, patterns) => match &self.tags(*field, patterns)?[..] {
                // The commonest filter needs no postings for its score.
                [term @ Term::Tag(set, _)] if !self.options.keeps_terms => {
                    let (mark, selected) = (self.budget.mark(), set.select(within));
                    if let Some(mark) = mark {
                        self.profile_term(mark, *term, selected.len())?;
                    }
                    (selected, Condition::Tag(set.len()))
                }
                terms => {
                    let terms = self.budget.collect(terms.iter().copied())?;
                    return self.any_term(terms, within);
                }
            },
            Query::All => (self.all(within), Condition::Wildcard),
            Query::Nothing => (RoaringBitmap::new(), Condition::Unscored),
            Query::Missing(field) => {
                (index.fields[*field].missing.select(within), Condition::Unscored)
            }
            Query::Numeric(field, range) => (
                index.fields[*field].numbers.in_range(range, within, self.budget)?,
                Condition::Range,
            ),
            Query::Geo(field, circle) => (
                index.fields[*field].numbers.in_circle(circle, within, self.budget)?,
                Condition::Range,
            ),
            Query::Shape(field, relation, text) => (
                index.related_shapes(*field, *relation, text, within, self.budget)?,
                Condition::Range,
            ),
            Query::VectorRange(range) => (self.vector_range(range, within)?, Condition::Unscored),
            Query::Knn(_) => return Err(Error::new("KNN must be the outermost part of a query")),
        };
        Ok((self.kept(&set)?, Node::Filter(set, condition)))
    }

    /// The candidates within the radius of a range.
    pub fn hits_in(
        &mut self,
        range: &VectorRange,
        within: Within<'_>,
    ) -> Result<Vec<Neighbour>, Error> {
        let (vectors, vector) = self.vectors(range.field, &range.vector)?;
        vectors.within(&vector, range.radius, within, range.epsilon, self.budget)
    }

    /// The index of a VECTOR field, and a query's vector for it.
    pub fn vectors(&self, field: FieldId, blob: &[u8]) -> Result<(&'a VectorIndex, Vector), Error> {
        match (&self.index.fields[field].vectors, &self.index.definition.fields[field].kind) {
            (Some(vectors), FieldKind::Vector(options)) => {
                Ok((vectors, Vector::from_blob(options, blob)?))
            }
            _ => Err(Error::new("Expected a VECTOR field")),
        }
    }

    fn all(&self, within: Within<'_>) -> RoaringBitmap {
        within.cloned().unwrap_or_else(|| self.index.documents.to_bitmap())
    }

    /// A copy of a set that a node keeps.
    fn kept(&mut self, set: &RoaringBitmap) -> Result<RoaringBitmap, Error> {
        self.budget.hold(set.serialized_size())?;
        Ok(set.clone())
    }

    fn intersect(
        &mut self,
        parts: &'q [Query],
        slop: Option<u32>,
        in_order: bool,
        within: Within<'_>,
    ) -> Result<Found<'a>, Error> {
        let mut order = Vec::with_capacity(parts.len());
        for (at, part) in parts.iter().enumerate() {
            order.push((self.estimate(part)?, at));
        }
        order.sort_unstable();
        let (mut left, mut nodes) = (None, Vec::new());
        nodes.resize_with(parts.len(), || Node::Any(Vec::new()));
        for (_, at) in order {
            let (set, node) = self.evaluate(&parts[at], left.as_ref().or(within))?;
            (left, nodes[at]) = (Some(set), node);
        }
        let set = left.unwrap_or_else(|| self.all(within));
        self.near(set, nodes, slop.or(self.options.slop), in_order || self.options.in_order)
    }

    fn phrase(
        &mut self,
        fields: TextFields,
        words: &[bytes::Bytes],
        within: Within<'_>,
    ) -> Result<Found<'a>, Error> {
        let mut terms = Vec::new();
        for word in words {
            terms.push(self.words(fields, &Pattern::Word(word.clone()), false)?);
        }
        let mut rarest_first: Vec<_> = terms.iter().collect();
        rarest_first.sort_by_key(|terms| terms.first().map(|term| term.document_count()));
        let mut left = None;
        for terms in rarest_first {
            self.budget.spend(self.index.documents.len() as u64 / 512)?;
            left = Some(self.any_term(terms.clone(), left.as_ref().or(within))?.0);
        }
        let nodes = terms.into_iter().map(|terms| Node::Terms(TermCursor::new(terms))).collect();
        self.near(left.unwrap_or_default(), nodes, Some(0), true)
    }

    fn literal(&mut self, literal: &'q Literal, within: Within<'_>) -> Result<Found<'a>, Error> {
        let (candidates, mut node) = self.evaluate(&literal.candidates, within)?;
        let (index, mut confirmed) = (self.index, Union::default());
        for id in &candidates {
            if has_literal(index.document(id), &index.definition, literal, self.budget)? {
                confirmed.add(id);
            }
        }
        let confirmed = confirmed.finish();
        // Under `~` and `|`, the other candidates must get no score from it.
        if let Node::All(set, _) = &mut node {
            set.clone_from(&confirmed);
        }
        Ok((confirmed, node))
    }

    /// The documents of an intersection in which its parts are as near as they must be.
    fn near(
        &mut self,
        mut set: RoaringBitmap,
        mut parts: Vec<Node<'a>>,
        slop: Option<u32>,
        in_order: bool,
    ) -> Result<Found<'a>, Error> {
        if slop.is_some() || in_order {
            parts.iter_mut().try_for_each(|part| part.load(&set, self.budget))?;
            let work = parts.iter().map(Node::size).sum();
            let (mut positions, mut near) = (Positions::default(), Union::default());
            for id in &set {
                self.budget.spend(work)?;
                positions.read(&mut parts, id, self.budget)?;
                if positions.are_near(slop.unwrap_or(u32::MAX), in_order, self.budget)? {
                    near.add(id);
                }
            }
            set = near.finish();
        }
        Ok((self.kept(&set)?, Node::All(set, parts)))
    }

    fn unite(&mut self, parts: &'q [Query], within: Within<'_>) -> Result<Found<'a>, Error> {
        let (mut union, mut nodes) = (RoaringBitmap::new(), Vec::new());
        for part in parts {
            let (set, node) = self.evaluate(part, within)?;

            union |= set;
            nodes.push(node);
        }
        Ok((union, Node::Any(nodes)))
    }

    fn any_term(&mut self, terms: Vec<Term<'a>>, within: Within<'_>) -> Result<Found<'a>, Error> {
        let mut union = Union::default();
        for term in &terms {
            let (mark, mut count) = (self.budget.mark(), 0);
            match *term {
                Term::Word(postings, fields, _) => {
                    postings.for_each(within, self.budget, |id, occurrences| {
                        if occurs_in(occurrences, fields) {
                            union.add(id);
                            count += 1;
                        }
                    })?;
                }
                Term::Tag(set, _) => {
                    self.budget.spend(2 + set.len() as u64 / 4)?;
                    union.add_set(set);
                    count = set.len() as u64;
                }
            }
            if let Some(mark) = mark {
                self.profile_term(mark, *term, count)?;
            }
        }
        Ok((union.finish_within(within), Node::Terms(TermCursor::new(terms))))
    }

    #[cold]
    fn profile_term(&mut self, mark: ProfileMark, term: Term<'_>, count: u64) -> Result<(), Error> {
        let kind = if matches!(term, Term::Word(..)) { "TEXT" } else { "TAG" };
        let entry = ProfileEntry::new(kind, term.name().shown(), count);
        let size = Some(term.document_count() as u64);
        self.budget.add_iterator(mark, ProfileEntry { size, ..entry })
    }

    fn words(
        &mut self,
        fields: TextFields,
        pattern: &Pattern,
        stems: bool,
    ) -> Result<Vec<Term<'a>>, Error> {
        let (index, mut terms) = (&self.index.words, Vec::new());
        expand(&index.words, pattern, self.budget, &mut terms, &|word, postings| {
            Term::Word(postings, fields, TermName::plain(word))
        })?;
        if stems && let Pattern::Word(word) = pattern {
            self.budget.spend(100)?;
            let language = self.options.language.unwrap_or(self.index.definition.language);
            let stem = words::stem(word, language);
            let inflected = index.stems.get_key_value(&stem.as_deref().unwrap_or(word).into());
            terms.extend(inflected.map(|(text, postings)| {
                Term::Word(postings, fields, TermName { sign: Some(b'+'), text })
            }));
            // A word that is its own stem is only among the words, as are those of NOSTEM fields.
            let stemmed = TextFields(fields.0 & !index.unstemmed.0);
            let bare = stem.and_then(|stem| index.words.get_key_value(&stem[..].into()));
            terms.extend(
                bare.map(|(word, postings)| Term::Word(postings, stemmed, TermName::plain(word))),
            );
        }
        Ok(terms)
    }

    /// As in Redis, a group of synonyms scores as one term, to which the word itself belongs too.
    /// So the word ranks above its synonyms.
    fn expanded(
        &mut self,
        fields: TextFields,
        expanded: &ExpandedWord,
        within: Within<'_>,
    ) -> Result<Found<'a>, Error> {
        let (index, word) = (self.index, Pattern::Word(expanded.word.clone()));
        let mut terms = self.words(fields, &word, !self.options.is_verbatim)?;
        let alike = expanded
            .sound
            .as_deref()
            .and_then(|code| index.words.stems.get_key_value(&code.into()));
        terms.extend(alike.map(|(code, it)| Term::Word(it, fields, TermName::plain(code))));
        let (mut union, node) = self.any_term(terms, within)?;
        let mut nodes = vec![node];
        for group in expanded.groups() {
            let (set, node) = self.synonym_group(fields, expanded, group)?;
            union |= if let Some(within) = within { set & within } else { set };
            nodes.push(node);
        }
        Ok((union, Node::Any(nodes)))
    }

    /// All documents of a group of synonyms: a score must not depend on the candidates.
    fn synonym_group(
        &mut self,
        fields: TextFields,
        expanded: &ExpandedWord,
        group: &[u8],
    ) -> Result<Found<'a>, Error> {
        let (index, mut all, mut cursor) =
            (self.index, RoaringBitmap::new(), TermCursor::default());
        for member in expanded.members(group, self.budget)? {
            let word = Pattern::Word(member.to_vec().into());
            let Some(term) = self.words(fields, &word, false)?.pop() else { continue };
            self.budget
                .spend((index.documents.len() / 512 + expanded.late_synonyms.len()) as u64)?;
            let (mut set, _) = self.any_term(vec![term], None)?;
            let mut skipped = RoaringBitmap::new();
            if let Some(cutoff) = expanded.cutoff(member, group, self.log) {
                self.budget.spend(RECORD_WORK * set.len())?;
                skipped.extend(set.iter().filter(|id| index.table.record(*id).version() <= cutoff));
                set -= &skipped;
            }
            all |= set;
            cursor.terms.push(term);
            cursor.skipped.push(self.kept(&skipped)?);
        }
        cursor.group_count = Some((all.len() as usize).max(1));
        Ok((all, Node::Terms(cursor)))
    }

    fn tags(&mut self, field: FieldId, patterns: &[Pattern]) -> Result<Vec<Term<'a>>, Error> {
        let (tags, mut terms) = (&self.index.fields[field].tags, Vec::new());
        for pattern in patterns {
            expand(tags, pattern, self.budget, &mut terms, &|tag, set| {
                Term::Tag(set, TermName::plain(tag))
            })?;
        }
        Ok(terms)
    }

    fn vector_range(
        &mut self,
        range: &'q VectorRange,
        within: Within<'_>,
    ) -> Result<RoaringBitmap, Error> {
        let (hits, mut union) = (self.hits_in(range, within)?, Union::default());
        hits.iter().for_each(|hit| union.add(hit.document));
        if range.distance_name.is_some() {
            let candidates = within.map(|set| self.kept(set)).transpose()?;
            self.yielding.push(Yielding { range, hits, candidates });
        }
        Ok(union.finish())
    }

    /// About the cost of evaluating a part of an intersection first. No result depends on it.
    fn estimate(&mut self, query: &Query) -> Result<usize, Error> {
        let (index, all) = (self.index, self.index.documents.len());
        let word_count = |word: &[u8]| index.words.words.get(&word.into()).map_or(0, |it| it.len());
        self.budget.spend(20)?;
        let (mut least, mut sum) = (all, 0_usize);
        for part in query.children() {
            let estimate = self.estimate(part)?;
            (least, sum) = (least.min(estimate), sum.saturating_add(estimate));
        }
        Ok(match query {
            _ if sum == LAST => LAST,
            Query::VectorRange(_) | Query::Knn(_) => LAST,
            Query::And(_) | Query::Near { .. } | Query::Weighted(..) => least,
            Query::Or(_) => sum,
            // It reads each candidate, which costs far more than a posting.
            Query::Literal(_) => least.saturating_mul(16).min(all),
            // Their sets exist already, and a copy costs far less than a decoded list.
            Query::Nothing | Query::Tags(..) | Query::Missing(_) => 0,
            Query::Text(_, Pattern::Word(word)) => word_count(word),
            Query::Text(_, Pattern::Expanded(expanded)) => word_count(&expanded.word),
            Query::Phrase(_, words) => {
                words.iter().take(4).map(|it| word_count(it)).min().unwrap_or(0)
            }
            Query::Numeric(field, range) => index.fields[*field].numbers.estimate(range),
            Query::Text(..) | Query::Geo(..) => all / 2,
            Query::All | Query::Not(_) | Query::Optional(_) | Query::Shape(..) => all,
        })
    }
}
