//! The matches of a path in a document.
//!
//! A search takes one segment at a time for all matches so far. So only nested filters recurse,
//! however long the path and however deep the document is.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use regex_lite::{Regex, RegexBuilder};

use super::{Child, Filter, Operator, Path, Segment, Selector, Term, from_start};
use crate::allocations;
use crate::values::Content;
use crate::values::json::flat::{Flat, JsonType, Scalar};
use crate::values::json::limits::{LINK_BYTES, Limit, MATCH_BYTES, MATCH_STEPS, StepBudget};
use crate::values::json::node::JsonRef;

/// The sizes with which a regular expression is compiled, until one suffices. Matching takes time
/// in proportion to that size and to the text, and the library does not tell the size otherwise.
const REGEX_SIZES: [usize; 5] = [1 << 10, 4 << 10, 16 << 10, 64 << 10, 256 << 10];

/// For each byte of the text, a regular expression takes one step for this many of its bytes.
const REGEX_BYTES_PER_STEP: usize = 256;

/// The link of the root.
const NO_LINK: u32 = u32::MAX;

/// A value that a search has found.
#[derive(Clone, Copy, Debug)]
pub struct Match<'d> {
    /// The value.
    pub value: JsonRef<'d>,
    /// Its number among the links of the search.
    link: u32,
}

/// Where a value is. Matches with one parent share the links above it.
#[derive(Clone, Copy)]
struct Link {
    parent: u32,
    position: u32,
}

/// The searches of one command in one document.
pub struct Search<'d> {
    root: JsonRef<'d>,
    links: Vec<Link>,
    /// Patterns, each with its expression and size if it is valid.
    regexes: BTreeMap<Vec<u8>, Option<(Regex, usize)>>,
    /// The work of the command.
    pub budget: StepBudget,
    /// The working memory that the command may still take.
    bytes_left: u64,
}

impl<'d> Search<'d> {
    /// A search below this root that goes on with a budget.
    pub fn new(root: JsonRef<'d>, budget: StepBudget) -> Search<'d> {
        Search { root, links: Vec::new(), regexes: BTreeMap::new(), budget, bytes_left: u64::MAX }
    }

    /// Bounds the working memory of its matches, and of all that the command makes for them.
    pub fn within(self, bytes_left: u64) -> Search<'d> {
        Search { bytes_left, ..self }
    }

    /// Takes working memory, before it is allocated.
    pub fn reserve(&mut self, bytes: usize) -> Result<(), Limit> {
        self.bytes_left = self.bytes_left.checked_sub(bytes as u64).ok_or(Limit::Memory)?;
        allocations::admit(bytes as u64);
        Ok(())
    }

    /// The value below which it searches.
    pub fn root(&self) -> JsonRef<'d> {
        self.root
    }

    /// All matches of a path, in Redis's order.
    pub fn find(&mut self, path: &Path<'_>) -> Result<Vec<Match<'d>>, Limit> {
        self.follow(self.root, &path.segments)
    }

    /// All matches of a path without its last segment.
    pub fn find_parents(&mut self, path: &Path<'_>) -> Result<Vec<Match<'d>>, Limit> {
        self.follow(self.root, path.segments.split_last().map_or(&[], |(_, others)| others))
    }

    /// The match for a child that the caller has found at this position.
    pub fn child(
        &mut self,
        parent: Match<'d>,
        (position, value): (usize, JsonRef<'d>),
    ) -> Result<Match<'d>, Limit> {
        self.budget.spend(MATCH_STEPS)?;
        self.reserve(LINK_BYTES)?;
        self.links.push(Link { parent: parent.link, position: position as u32 });
        Ok(Match { value, link: self.links.len() as u32 - 1 })
    }

    /// The positions that lead from the root to a match.
    pub fn location(&self, found: Match<'d>) -> Vec<u32> {
        let link = |number: u32| self.links.get(number as usize);
        let upward = std::iter::successors(link(found.link), |below| link(below.parent));
        let mut positions: Vec<u32> = upward.map(|link| link.position).collect();
        positions.reverse();
        positions
    }

    fn follow(
        &mut self,
        start: JsonRef<'d>,
        segments: &[Segment<'_>],
    ) -> Result<Vec<Match<'d>>, Limit> {
        let (mut matches, mut next) = (vec![Match { value: start, link: NO_LINK }], Vec::new());
        for Segment { descends, selector } in segments {
            for parent in matches.drain(..) {
                self.select(parent, selector, &mut next)?;
                if *descends {
                    self.descend(parent, selector, &mut next)?;
                }
            }
            std::mem::swap(&mut matches, &mut next);
            if matches.is_empty() {
                break;
            }
        }
        Ok(matches)
    }

    /// Applies a selector to each container below `top`, parents first.
    fn descend(
        &mut self,
        top: Match<'d>,
        selector: &Selector<'_>,
        out: &mut Vec<Match<'d>>,
    ) -> Result<(), Limit> {
        let mut stack = vec![(top, top.value.children().enumerate())];
        while let Some((parent, children)) = stack.last_mut() {
            self.budget.spend(1)?;
            match children.next() {
                Some((position, (_, value))) if value.count() > 0 => {
                    let child = self.child(*parent, (position, value))?;
                    self.select(child, selector, out)?;
                    stack.push((child, value.children().enumerate()));
                }
                Some(_) => {}
                None => _ = stack.pop(),
            }
        }
        Ok(())
    }

    /// Appends the children that a selector selects.
    fn select(
        &mut self,
        parent: Match<'d>,
        selector: &Selector<'_>,
        out: &mut Vec<Match<'d>>,
    ) -> Result<(), Limit> {
        let (value, count) = (parent.value, parent.value.count());
        let (positions, step) = match selector {
            Selector::One(child) => {
                return self.select_each(parent, std::slice::from_ref(child), out);
            }
            Selector::Union(children) => return self.select_each(parent, children, out),
            // Unlike RFC 9535, Redis tests a scalar itself.
            Selector::Filter(filter) if !value.json_type().is_container() => {
                out.extend(self.holds(filter, value)?.then_some(parent));
                return Ok(());
            }
            Selector::Wildcard | Selector::Filter(_) => (0..count, 1),
            Selector::Slice { start, end, step } if value.json_type() == JsonType::Array => {
                let clamp = |index: i64| from_start(index, count).clamp(0, count as i64) as usize;
                (start.map_or(0, clamp)..end.map_or(count, clamp), *step)
            }
            Selector::Slice { .. } => return Ok(()),
        };
        self.budget.spend(value.lookup_steps() + positions.len() as u64)?;
        let children = positions.clone().zip(value.children_from(positions.start));
        for (position, (_, child)) in children.step_by(step) {
            if let Selector::Filter(filter) = selector
                && !self.holds(filter, child)?
            {
                continue;
            }
            self.reserve(MATCH_BYTES)?;
            out.push(self.child(parent, (position, child))?);
        }
        Ok(())
    }

    fn select_each(
        &mut self,
        parent: Match<'d>,
        children: &[Child<'_>],
        out: &mut Vec<Match<'d>>,
    ) -> Result<(), Limit> {
        for child in children {
            if let Some(found) = self.look_up(parent.value, child)? {
                self.reserve(MATCH_BYTES)?;
                out.push(self.child(parent, found)?);
            }
        }
        Ok(())
    }

    /// The position and the value of one child.
    fn look_up(
        &mut self,
        parent: JsonRef<'d>,
        child: &Child<'_>,
    ) -> Result<Option<(usize, JsonRef<'d>)>, Limit> {
        self.budget.spend(parent.lookup_steps())?;
        match child {
            Child::Name(name) => {
                self.budget.spend(name.len() as u64 / 64)?;
                Ok(parent.member(name))
            }
            Child::Index(index) if parent.json_type() == JsonType::Array => {
                let position = usize::try_from(from_start(*index, parent.count())).ok();
                Ok(position.and_then(|at| Some((at, parent.children_from(at).next()?.1))))
            }
            Child::Index(_) => Ok(None),
        }
    }

    fn holds(&mut self, filter: &Filter<'_>, current: JsonRef<'d>) -> Result<bool, Limit> {
        self.budget.spend(1)?;
        match filter {
            Filter::Any(filters) | Filter::All(filters) => {
                let decisive = matches!(filter, Filter::Any(_));
                for filter in filters {
                    if self.holds(filter, current)? == decisive {
                        return Ok(decisive);
                    }
                }
                Ok(!decisive)
            }
            Filter::Not(filter) => Ok(!self.holds(filter, current)?),
            Filter::Exists(term) => Ok(self.value_of(term, current)?.is_some()),
            Filter::Compare(left, operator, right) => {
                match (self.value_of(left, current)?, self.value_of(right, current)?) {
                    (Some(left), Some(right)) => self.compare(left, *operator, right),
                    _ => Ok(*operator == Operator::NotEqual),
                }
            }
        }
    }

    /// The value of a term. As in Redis, a path has one only if it has exactly one match.
    fn value_of<'t>(
        &mut self,
        term: &'t Term<'_>,
        current: JsonRef<'d>,
    ) -> Result<Option<JsonRef<'t>>, Limit>
    where
        'd: 't,
    {
        let (mut value, mut segments) = match term {
            Term::Literal(literal) => return Ok(Some(Flat::trusted(literal).into())),
            Term::Current(segments) => (current, &segments[..]),
            Term::Root(segments) => (self.root, &segments[..]),
        };
        // Most terms are `@.name`, and need no list of matches.
        while let Some(child) = segments.first().and_then(Segment::only_child) {
            let Some((_, found)) = self.look_up(value, child)? else { return Ok(None) };
            (value, segments) = (found, &segments[1..]);
        }
        if segments.is_empty() {
            return Ok(Some(value));
        }
        let (link_count, bytes_left) = (self.links.len(), self.bytes_left);
        let matches = self.follow(value, segments)?;
        self.links.truncate(link_count);
        allocations::release(bytes_left - self.bytes_left);
        self.bytes_left = bytes_left;
        Ok(if let [only] = matches[..] { Some(only.value) } else { None })
    }

    fn compare(
        &mut self,
        left: JsonRef<'_>,
        operator: Operator,
        right: JsonRef<'_>,
    ) -> Result<bool, Limit> {
        let order = match (left.scalar(), right.scalar()) {
            (Some(Scalar::String(text)), Some(Scalar::String(pattern)))
                if operator == Operator::Regex =>
            {
                return self.is_match(text, pattern);
            }
            (Some(Scalar::String(left)), Some(Scalar::String(right))) => {
                self.budget.spend_bytes(left.len() + right.len())?;
                Some(left.join().cmp(&right.join()))
            }
            (Some(Scalar::Number(left)), Some(Scalar::Number(right))) => left.compare(right),
            (Some(Scalar::Boolean(left)), Some(Scalar::Boolean(right))) => Some(left.cmp(&right)),
            (Some(Scalar::Null), Some(Scalar::Null)) => Some(Ordering::Equal),
            // Containers have no order.
            (None, None) if matches!(operator, Operator::Equal | Operator::NotEqual) => {
                left.equals(right, &mut self.budget)?.then_some(Ordering::Equal)
            }
            _ => None,
        };
        Ok(match operator {
            Operator::Equal => order.is_some_and(Ordering::is_eq),
            Operator::NotEqual => order.is_none_or(Ordering::is_ne),
            Operator::Less => order.is_some_and(Ordering::is_lt),
            Operator::LessOrEqual => order.is_some_and(Ordering::is_le),
            Operator::Greater => order.is_some_and(Ordering::is_gt),
            Operator::GreaterOrEqual => order.is_some_and(Ordering::is_ge),
            Operator::Regex => false,
        })
    }

    /// True if a part of the text matches. As in Redis, an invalid pattern matches nothing.
    fn is_match(&mut self, text: Content<'_>, pattern: Content<'_>) -> Result<bool, Limit> {
        self.budget.spend_bytes(pattern.len())?;
        let pattern = pattern.join();
        if !self.regexes.contains_key(&*pattern) {
            let regex = compile(&String::from_utf8_lossy(&pattern), &mut self.budget)?;
            self.regexes.insert(pattern.to_vec(), regex);
        }
        let Some(Some((regex, size))) = self.regexes.get(&*pattern) else { return Ok(false) };
        self.budget.spend(((1 + text.len()) * (size / REGEX_BYTES_PER_STEP)) as u64)?;
        Ok(regex.is_match(&String::from_utf8_lossy(&text.join())))
    }
}

/// A regular expression with its size; `None` if the pattern is invalid.
fn compile(pattern: &str, budget: &mut StepBudget) -> Result<Option<(Regex, usize)>, Limit> {
    // A pattern may come from the document, and its syntax tree takes many times its length.
    if pattern.len() > REGEX_SIZES[REGEX_SIZES.len() - 1] {
        return Err(Limit::Regex);
    }
    let groups = pattern.matches('(').count();
    for size in REGEX_SIZES {
        // A step for each byte bounds the memory of all expressions of a search. The matcher takes
        // the size again for each group, although nothing reads the captures.
        budget.spend((size * (1 + groups) + 4 * pattern.len()) as u64)?;
        match RegexBuilder::new(pattern).size_limit(size).build() {
            Ok(regex) => return Ok(Some((regex, size))),
            Err(error) if error.to_string().contains("size limit") => {}
            Err(_) => return Ok(None),
        }
    }
    Err(Limit::Regex)
}
