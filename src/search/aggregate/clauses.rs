//! The arguments of FT.AGGREGATE that FT.SEARCH does not have. Properties are still names here.

use crate::Error;
use crate::expression::{Expression, LIST_DEPTH_MAX};
use crate::words::{Words, bad_arguments, is_keyword, keyword, quoted};

/// The most clauses of a pipeline.
pub const CLAUSES_MAX: usize = 100;

/// The most properties of a row, and so the most arguments of a clause.
pub const PROPERTIES_MAX: usize = 2048;

/// The most bytes in all expressions of a pipeline. No budget counts their trees, which take up to
/// thirty times as much.
pub const EXPRESSIONS_LEN_MAX: usize = 256 << 10;

// Each GROUPBY can put a list into a list, and a partial result must be able to carry that.
const _: () = assert!(CLAUSES_MAX < LIST_DEPTH_MAX);

/// The rows of one read of a cursor without COUNT, as in Redis.
const COUNT_DEFAULT: usize = 1000;

/// The longest time between two reads of a cursor, and that without MAXIDLE, as in Redis.
pub const IDLE_MS_MAX: u64 = 300_000;

/// The arguments of WITHCURSOR.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CursorOptions {
    /// COUNT: the rows of one read.
    pub count: usize,
    /// MAXIDLE: the cursor ends when nobody reads it for this long, or for five minutes.
    pub idle_ms: u64,
}

impl Default for CursorOptions {
    fn default() -> CursorOptions {
        CursorOptions { count: COUNT_DEFAULT, idle_ms: IDLE_MS_MAX }
    }
}

/// The clauses of a pipeline, as a client wrote them.
#[derive(Debug, Default)]
pub struct Clauses<'a> {
    pub(super) list: Vec<Clause<'a>>,
    pub(super) adds_scores: bool,
    pub(super) cursor: Option<CursorOptions>,
    expressions_len: usize,
    is_hybrid: bool,
    /// True for BM25STD.NORM.
    pub normalizes_scores: bool,
}

#[derive(Debug)]
pub enum Clause<'a> {
    LoadAll,
    /// Fields or paths, each with its name in the row.
    Load(Vec<(&'a [u8], &'a [u8])>),
    Apply(Expression, &'a [u8]),
    Filter(Expression),
    GroupBy(Vec<&'a [u8]>, Vec<Reduce<'a>>),
    /// Properties, each with true for DESC; and MAX.
    SortBy(Vec<(&'a [u8], bool)>, Option<usize>),
    Limit {
        offset: usize,
        count: usize,
    },
}

#[derive(Debug)]
pub struct Reduce<'a> {
    pub function: &'a [u8],
    pub arguments: &'a [&'a [u8]],
    pub alias: Option<&'a [u8]>,
}

impl<'a> Clauses<'a> {
    /// No clauses of FT.HYBRID yet.
    pub fn of_hybrid() -> Clauses<'a> {
        Clauses { is_hybrid: true, ..Clauses::default() }
    }

    /// Reads one clause or option. Returns false, and reads nothing, if the next word begins none.
    ///
    /// # Errors
    /// Its arguments are wrong, or the pipeline is too long.
    pub fn accept(&mut self, words: &mut Words<'a>) -> Result<bool, Error> {
        let mut rest = *words;
        let clause = match rest.next().map(keyword).unwrap_or_default().as_str() {
            "LOAD" if rest.accept("*") => Some(Clause::LoadAll),
            "LOAD" => Some(load(&mut rest)?),
            "APPLY" => {
                let text = rest.value("APPLY")?;
                Some(Clause::Apply(self.expression(text)?, alias(&mut rest)?.unwrap_or(text)))
            }
            "FILTER" => Some(Clause::Filter(self.expression(rest.value("FILTER")?)?)),
            "GROUPBY" => Some(group_by(&mut rest)?),
            "SORTBY" => Some(sort_by(&mut rest, self.is_hybrid)?),
            "LIMIT" => match (size(&mut rest, "LIMIT"), size(&mut rest, "LIMIT")) {
                (Ok(offset), Ok(count)) => Some(Clause::Limit { offset, count }),
                _ => return Err(Error::new("LIMIT needs two numeric arguments")),
            },
            "ADDSCORES" if !self.is_hybrid => {
                self.adds_scores = true;
                None
            }
            "WITHCURSOR" => {
                self.cursor = Some(cursor(&mut rest)?);
                None
            }
            _ => return Ok(false),
        };
        self.list.extend(clause);
        if self.list.len() > CLAUSES_MAX {
            return Err(Error::new(format!("A pipeline has at most {CLAUSES_MAX} clauses")));
        }
        *words = rest;
        Ok(true)
    }

    fn expression(&mut self, text: &[u8]) -> Result<Expression, Error> {
        let expression = Expression::parse_with(text, true)?;
        self.expressions_len += text.len();
        if self.expressions_len > EXPRESSIONS_LEN_MAX {
            return Err(Error::new(format!(
                "The expressions of a pipeline have at most {EXPRESSIONS_LEN_MAX} bytes together"
            )));
        }
        Ok(expression)
    }
}

/// A property's name without the `@` before it.
pub fn bare(name: &[u8]) -> &[u8] {
    name.strip_prefix(b"@").unwrap_or(name)
}

/// The error for more than [`PROPERTIES_MAX`] properties.
pub fn too_many_properties() -> Error {
    Error::new(format!("A clause of a pipeline has at most {PROPERTIES_MAX} properties"))
}

fn size(words: &mut Words<'_>, option: &str) -> Result<usize, Error> {
    words.unsigned(option).map(|number| usize::try_from(number).unwrap_or(usize::MAX))
}

/// A counted list, in which a property takes at most `words_each` words.
fn list<'a>(words: &mut Words<'a>, option: &str, words_each: usize) -> Result<Words<'a>, Error> {
    let list = words.list(option)?;
    if list.len() > words_each * PROPERTIES_MAX {
        return Err(too_many_properties());
    }
    Ok(Words::new(list))
}

fn alias<'a>(words: &mut Words<'a>) -> Result<Option<&'a [u8]>, Error> {
    words.accept("AS").then(|| words.value("AS")).transpose()
}

fn load<'a>(words: &mut Words<'a>) -> Result<Clause<'a>, Error> {
    let (mut list, mut fields) = (list(words, "LOAD", 3)?, Vec::new());
    while let Some(field) = list.next().map(bare) {
        let name = alias(&mut list)
            .map_err(|_| Error::new("LOAD path AS name - must be accompanied with NAME"))?;
        fields.push((field, name.unwrap_or(field)));
    }
    Ok(Clause::Load(fields))
}

fn group_by<'a>(words: &mut Words<'a>) -> Result<Clause<'a>, Error> {
    let (mut by, mut reducers) = (Vec::new(), Vec::new());
    for word in list(words, "GROUPBY", 1)? {
        by.push(word.strip_prefix(b"@").ok_or_else(|| {
            let name = quoted(word);
            bad_arguments("GROUPBY", &format!("Unknown property `{name}`. Did you mean `@{name}`?"))
        })?);
    }
    while words.accept("REDUCE") {
        if reducers.len() == PROPERTIES_MAX {
            return Err(too_many_properties());
        }
        let (function, arguments) = (words.value("REDUCE")?, words.list("REDUCE")?);
        reducers.push(Reduce { function, arguments, alias: alias(words)? });
    }
    Ok(Clause::GroupBy(by, reducers))
}

fn sort_by<'a>(words: &mut Words<'a>, is_hybrid: bool) -> Result<Clause<'a>, Error> {
    let mut keys: Vec<(&[u8], bool)> = Vec::new();
    for word in list(words, "SORTBY", 2)? {
        match (word.strip_prefix(b"@"), keys.last_mut()) {
            (Some(name), _) => keys.push((name, false)),
            (None, Some(last)) if is_keyword(word, "ASC") => last.1 = false,
            (None, Some(last)) if is_keyword(word, "DESC") => last.1 = true,
            // Redis's examples of FT.HYBRID sort by names without `@`.
            _ if is_hybrid => keys.push((word, false)),
            _ => {
                let word = quoted(word);
                return Err(Error::new(format!("MISSING ASC or DESC after sort field ({word})")));
            }
        }
    }
    let max = words.accept("MAX").then(|| size(words, "MAX")).transpose()?;
    // For Redis, MAX 0 is the same as no MAX.
    Ok(Clause::SortBy(keys, max.filter(|max| *max > 0)))
}

fn cursor(words: &mut Words<'_>) -> Result<CursorOptions, Error> {
    let positive = |words: &mut Words<'_>, option| match size(words, option)? {
        0 => Err(bad_arguments(option, "Value is outside acceptable bounds")),
        number => Ok(number),
    };
    let mut options = CursorOptions::default();
    loop {
        if words.accept("COUNT") {
            options.count = positive(words, "COUNT")?;
        } else if words.accept("MAXIDLE") {
            options.idle_ms = positive(words, "MAXIDLE")? as u64;
        } else {
            return Ok(options);
        }
    }
}
