//! Paths into documents, in the dialect of Redis.
//!
//! A JSONPath begins with `$`. Any other path is a legacy path: it has the same syntax without the
//! `$`, and commands answer with one match instead of all.
//!
//! The crates for JSONPath do not fit. They follow RFC 9535, which refuses `$.a.[0]`, `$.x-y` and
//! `=~`, and orders a descent otherwise. They work on `serde_json::Value`, into which each command
//! would have to copy the document. And they cannot stop after a fixed amount of work.

mod parser;
mod search;

pub use parser::PathError;
pub use search::{Match, Search};

use std::borrow::Cow;

use super::limits::DEPTH_MAX;

/// A parsed path.
#[derive(Debug)]
pub struct Path<'a> {
    segments: Vec<Segment<'a>>,
}

/// One step from values to some of their children.
#[derive(Debug)]
struct Segment<'a> {
    /// True after `..`: the selector also applies to all descendants.
    descends: bool,
    selector: Selector<'a>,
}

#[derive(Debug)]
enum Selector<'a> {
    One(Child<'a>),
    Union(Vec<Child<'a>>),
    Slice { start: Option<i64>, end: Option<i64>, step: usize },
    Wildcard,
    Filter(Box<Filter<'a>>),
}

/// The name of a member, or the index of an element. A negative index counts from the end.
#[derive(Debug)]
enum Child<'a> {
    Name(Cow<'a, [u8]>),
    Index(i64),
}

#[derive(Debug)]
enum Filter<'a> {
    Any(Vec<Filter<'a>>),
    All(Vec<Filter<'a>>),
    Not(Box<Filter<'a>>),
    Exists(Term<'a>),
    Compare(Term<'a>, Operator, Term<'a>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operator {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
    Regex,
}

#[derive(Debug)]
enum Term<'a> {
    /// An encoded scalar.
    Literal(Vec<u8>),
    /// A path from `@`, the value that is tested.
    Current(Vec<Segment<'a>>),
    /// A path from `$`.
    Root(Vec<Segment<'a>>),
}

/// An index as a position, which may lie outside an array of `count` elements.
pub fn from_start(index: i64, count: usize) -> i64 {
    if index < 0 { index + count as i64 } else { index }
}

impl<'a> Segment<'a> {
    /// The only child that it can select.
    fn only_child(&self) -> Option<&Child<'a>> {
        match &self.selector {
            Selector::One(child) if !self.descends => Some(child),
            _ => None,
        }
    }
}

impl<'a> Path<'a> {
    /// Reads a path of either kind.
    pub fn parse(text: &'a [u8]) -> Result<Path<'a>, PathError> {
        parser::segments(text).map(|segments| Path { segments })
    }

    /// True if this text is a legacy path. `$a` is one: it names the member `$a`.
    pub fn is_legacy(text: &[u8]) -> bool {
        !matches!(text, [b'$'] | [b'$', b'.' | b'[', ..])
    }

    /// True if this text certainly has at most one match, and finds it without a search. It is
    /// asked of each command, so it parses nothing, and errs for some quoted names.
    pub fn looks_singular(text: &[u8]) -> bool {
        let mut previous = b'.';
        let is_plain = |&byte: &u8| {
            let descends = std::mem::replace(&mut previous, byte) == b'.' && byte == b'.';
            !descends && !matches!(byte, b'*' | b'?' | b',' | b':')
        };
        text.strip_prefix(b".").unwrap_or(text).iter().all(is_plain)
    }

    /// The text with the `$` that a legacy path leaves out. Redis's errors show it so.
    pub fn normalized(text: &[u8]) -> String {
        let prefix = match text {
            _ if !Path::is_legacy(text) => "",
            b"." => return "$".into(),
            [b'.', ..] => "$",
            _ => "$.",
        };
        format!("{prefix}{}", String::from_utf8_lossy(text))
    }

    /// True if it has only names and indexes.
    pub fn is_singular(&self) -> bool {
        is_singular(&self.segments)
    }

    /// The name in its last segment.
    pub fn last_name(&self) -> Option<&[u8]> {
        match self.segments.last()?.only_child()? {
            Child::Name(name) => Some(name),
            Child::Index(_) => None,
        }
    }

    /// About how often a search may visit one value of a document of `len` bytes, at worst.
    pub fn visits_per_value(&self, len: u64) -> u64 {
        visits_per_value(&self.segments, len)
    }

    /// True if one test of a filter may take far more work than the size of the tested value.
    pub fn has_costly_filter(&self) -> bool {
        has_costly_filter(&self.segments)
    }
}

fn has_costly_filter(segments: &[Segment<'_>]) -> bool {
    segments.iter().any(|it| matches!(&it.selector, Selector::Filter(filter) if filter.is_costly()))
}

fn visits_per_value(segments: &[Segment<'_>], len: u64) -> u64 {
    let (mut repeats, mut visits, mut has_descended) = (1_u64, 1_u64, false);
    for Segment { descends, selector } in segments {
        // A second descent visits a value once for each of its ancestors.
        if *descends && std::mem::replace(&mut has_descended, true) {
            repeats = repeats.saturating_mul(DEPTH_MAX as u64);
        }
        let mut tests = 1;
        match selector {
            Selector::Union(children) => repeats = repeats.saturating_mul(children.len() as u64),
            Selector::Filter(filter) => tests = filter.visits_per_value(len),
            _ => {}
        }
        // Without a descent, each segment visits another level of the document.
        let here = repeats.saturating_mul(tests);
        visits = if has_descended { visits.saturating_add(here) } else { visits.max(here) };
    }
    visits
}

impl Filter<'_> {
    fn is_costly(&self) -> bool {
        let is_costly = |term: &Term<'_>| match term {
            Term::Literal(_) => false,
            Term::Current(path) => has_costly_filter(path),
            // Each test reads this value again, and it may be most of the document.
            Term::Root(_) => true,
        };
        match self {
            Filter::Any(filters) | Filter::All(filters) => filters.iter().any(Filter::is_costly),
            Filter::Not(filter) => filter.is_costly(),
            Filter::Exists(term) => is_costly(term),
            // A short pattern may take long to compile.
            Filter::Compare(left, operator, right) => {
                *operator == Operator::Regex || is_costly(left) || is_costly(right)
            }
        }
    }

    fn visits_per_value(&self, len: u64) -> u64 {
        let of_term = |term: &Term<'_>| match term {
            Term::Literal(_) => 0,
            Term::Current(path) | Term::Root(path) if is_singular(path) => 1,
            Term::Current(path) => visits_per_value(path, len),
            // It searches the document again for each value that is tested.
            Term::Root(path) => visits_per_value(path, len).saturating_mul(len),
        };
        match self {
            Filter::Any(filters) | Filter::All(filters) => {
                filters.iter().map(|it| it.visits_per_value(len)).fold(0, u64::saturating_add)
            }
            Filter::Not(filter) => filter.visits_per_value(len),
            Filter::Exists(term) => of_term(term).max(1),
            Filter::Compare(left, operator, right) => {
                let of_operator = if *operator == Operator::Regex { 16 } else { 1 };
                of_term(left).saturating_add(of_term(right)).max(of_operator)
            }
        }
    }
}

fn is_singular(segments: &[Segment<'_>]) -> bool {
    segments.iter().all(|segment| segment.only_child().is_some())
}
