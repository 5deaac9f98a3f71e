//! The operators of both dialects, and the words of TEXT fields.
//!
//! | query | dialect 1 | dialect 2 |
//! |---|---|---|
//! | `(a) (b) \| (c)` | `a (b \| c)` | `(a b) \| c` |
//! | `-a b` | `-(a b)` | `(-a) b` |
//! | `@f:a b \| c` | `@f:((a b) \| c)` | `((@f:a) b) \| c` |
//!
//! A function returns `None` for a part that has only bare stop words. As in Redis, its operator
//! leaves it out. Quotes and parameters hold an application's data, so those conditions stay.

use bytes::Bytes;

use super::phrases::{chinese_runs, phrase};
use super::scanner::{Scanner, is_word_byte, unescape, wildcard_as_glob, word_len};
use super::tree::{Pattern, Query, TextFields};
use super::{DEPTH_MAX, Syntax};
use crate::Error;
use crate::schema::{Definition, Field, FieldId, WEIGHT_MAX};
use crate::text::{self, Breaks, Token, fold, has_chinese, tokens};

/// A part of a query, or `None` if it has only bare stop words.
pub type Parsed = Result<Option<Query>, Error>;

/// The greatest distance of a fuzzy word, as in Redis.
const FUZZY_DISTANCE_MAX: u8 = 3;

/// A recursive descent through one query.
pub struct Parser<'a> {
    pub scanner: Scanner<'a>,
    pub definition: &'a Definition,
    pub syntax: &'a Syntax<'a>,
    /// The fields of the enclosing `@f:`.
    scope: Option<TextFields>,
    depth: usize,
    /// True once it has dropped a word outside of `-` and `~`.
    dropped_required_word: bool,
}

/// The way in which a query has written a word.
#[derive(Clone, Copy)]
struct Spelling {
    /// It is neither in quotes nor a parameter.
    is_bare: bool,
    is_suffix: bool,
    is_prefix: bool,
}

impl Query {
    /// Reads a query for the index with this definition.
    pub fn parse(
        text: &[u8],
        definition: &Definition,
        syntax: &Syntax<'_>,
    ) -> Result<Query, Error> {
        let scanner = Scanner::new(text, syntax)?;
        let mut parser = Parser {
            scanner,
            definition,
            syntax,
            scope: None,
            depth: 0,
            dropped_required_word: false,
        };
        if parser.scanner.peek().is_none() {
            return Ok(Query::Nothing);
        }
        let group = parser.group()?;
        let query = if syntax.dialect > 1 && parser.scanner.accept("=>") {
            // `~the` excludes no neighbour. Redis ignores `@owner:will` too, and finds all owners.
            let empty = if parser.dropped_required_word { Query::Nothing } else { Query::All };
            parser.knn(group.unwrap_or(empty))?
        } else {
            group.unwrap_or(Query::Nothing)
        };
        if parser.scanner.peek().is_some() {
            return Err(parser.scanner.syntax_error());
        }
        parser.check_distance_names(&query)?;
        check_weights(&query, 1.0)?;
        Ok(query)
    }
}

impl<'a> Parser<'a> {
    /// The whole query, or the content of parentheses.
    fn group(&mut self) -> Parsed {
        let may_be_all = self.scope.is_none() && (self.syntax.dialect > 1 || self.depth == 0);
        if self.scanner.peek() == Some(b'*') && may_be_all && !self.is_at_suffix() {
            self.scanner.accept("*");
            return Ok(Some(Query::All));
        }
        if self.syntax.dialect == 1 { self.intersection(b"") } else { self.union() }
    }

    fn is_at_suffix(&self) -> bool {
        let [b'*', next, ..] = self.scanner.rest() else { return false };
        is_word_byte(*next) || b"$\"".contains(next)
    }

    fn union(&mut self) -> Parsed {
        let mut parts = Vec::new();
        loop {
            let part = if self.syntax.dialect == 1 { self.unary() } else { self.intersection(b"") };
            parts.extend(part?);
            if !(self.scanner.peek() == Some(b'|') && self.scanner.accept("|")) {
                return Ok(joined(parts, Query::Or));
            }
        }
    }

    /// Parts side by side, up to one that starts with a byte of `stops`.
    fn intersection(&mut self, stops: &[u8]) -> Parsed {
        let mut parts = Vec::new();
        loop {
            parts.extend(if self.syntax.dialect == 1 { self.union()? } else { self.unary()? });
            let is_end = self.scanner.peek().is_none_or(|next| {
                b")|=".contains(&next) || (stops.contains(&next) && !self.is_at_word())
            });
            if is_end {
                return Ok(joined(parts, Query::And));
            }
        }
    }

    fn unary(&mut self) -> Parsed {
        let next = self.scanner.peek();
        if self.is_at_word() || !matches!(next, Some(b'-' | b'~' | b'@' | b'(')) {
            let words = self.words()?;
            return self.with_attributes(words);
        }
        if self.depth == DEPTH_MAX {
            return Err(Error::new(format!("A query is limited to a depth of {DEPTH_MAX}")));
        }
        self.depth += 1;
        let query = if self.scanner.accept("-") {
            self.operand(b"-~\"")?.map(|part| Query::Not(Box::new(part)))
        } else if self.scanner.accept("~") {
            self.operand(b"~")?.map(|part| Query::Optional(Box::new(part)))
        } else if self.scanner.accept("(") {
            let group = self.group()?;
            self.scanner.peek();
            self.scanner.expect(")")?;
            self.with_attributes(group)?
        } else {
            self.field()?
        };
        self.depth -= 1;
        Ok(query)
    }

    /// The part after `-` or `~`. In dialect 1 it runs up to a token that Redis ranks lower.
    fn operand(&mut self, stops: &[u8]) -> Parsed {
        let dropped_before = self.dropped_required_word;
        let part = if self.syntax.dialect == 1 { self.intersection(stops) } else { self.unary() };
        self.dropped_required_word = dropped_before;
        part
    }

    /// A part that starts with `@`.
    fn field(&mut self) -> Parsed {
        if self.syntax.dialect > 1 && self.scope.is_some() {
            return Err(self.scanner.syntax_error());
        }
        let mut names = vec![self.field_name()?];
        while self.scanner.accept("|") {
            self.scanner.accept("@");
            names.push(unescape(self.scanner.term(is_word_byte)?));
        }
        if let [name] = &names[..]
            && let Some(filter) = self.filter(name)?
        {
            return self.with_attributes(Some(filter));
        }
        if names.len() > 1 {
            self.scanner.expect(":")?;
        }
        let fields = TextFields::named(&names, self.definition).0;
        let outer = self.scope;
        self.scope = Some(TextFields(fields & outer.unwrap_or(TextFields::ALL).0));
        let query = if self.syntax.dialect == 1 { self.union() } else { self.unary() };
        self.scope = outer;
        query
    }

    /// Reads `@name`.
    pub fn field_name(&mut self) -> Result<Vec<u8>, Error> {
        self.scanner.expect("@")?;
        self.scanner.term(is_word_byte).map(unescape)
    }

    /// The field with this name, unless it is NOINDEX.
    pub fn indexed_field(&self, name: &[u8]) -> Option<(FieldId, &'a Field)> {
        indexed_field(self.definition, name)
    }

    fn is_at_word(&self) -> bool {
        word_len(self.scanner.rest()) > 0
    }

    /// One leaf. In dialect 1, plain words side by side bind more tightly than any operator.
    fn words(&mut self) -> Parsed {
        let is_at_plain_word = |parser: &mut Parser<'_>| {
            parser.scanner.peek();
            let rest = parser.scanner.rest();
            parser.is_at_word() && rest.get(word_len(rest)) != Some(&b'*')
        };
        if self.syntax.dialect > 1 || !is_at_plain_word(self) {
            return self.leaf();
        }
        let mut parts = Vec::new();
        while is_at_plain_word(self) {
            parts.extend(self.leaf()?);
        }
        Ok(joined(parts, Query::And))
    }

    fn leaf(&mut self) -> Parsed {
        let rest = self.scanner.rest();
        if self.syntax.dialect > 1 {
            let call = rest.split_at_checked("ismissing(".len());
            if call.is_some_and(|(name, _)| name.eq_ignore_ascii_case(b"ismissing(")) {
                return self.missing().map(Some);
            }
            if let Some(pattern) = self.wildcard()? {
                return Ok(Some(self.text(Pattern::Wildcard(fold(&pattern).into_owned().into()))));
            }
        }
        if rest.starts_with(b"%") {
            return self.fuzzy().map(Some);
        }
        let is_suffix = self.is_at_suffix() && self.scanner.accept("*");
        let is_quoted = matches!(self.scanner.rest(), [b'"' | b'\'', ..]);
        let is_bare = !is_quoted && !self.scanner.rest().starts_with(b"$");
        let before = self.scanner.behind().trim_ascii_end().last().copied();
        let raw = if is_quoted { self.scanner.string()? } else { self.word()? };
        let is_prefix = self.scanner.accept_adjacent("*");
        let is_cut = self.is_chinese() && has_chinese(raw);
        if is_quoted && (is_cut || !(is_prefix || is_suffix || raw.is_empty())) {
            return self.phrase(raw).map(Some);
        }
        let spelling = Spelling { is_bare, is_suffix, is_prefix };
        if !is_cut {
            return self.term(raw, spelling);
        }
        if chinese_runs(raw).next().is_some() {
            return self.chinese(raw, spelling);
        }
        // Punctuation beside a word only separates. As a condition of its own it matches nothing.
        let starts_text =
            before.is_none_or(|it| it == b'(') && word_len(self.scanner.skip_blanks()) > 0;
        let separates = is_bare && (before.is_some_and(is_word_byte) || starts_text);
        self.dropped_required_word |= separates;
        Ok((!separates).then_some(Query::Nothing))
    }

    fn term(&mut self, raw: &[u8], spelling: Spelling) -> Parsed {
        let pattern = Pattern::affixed(folded(raw), spelling.is_suffix, spelling.is_prefix);
        match &pattern {
            Pattern::Word(_) if raw.is_empty() => self.check_indexes_empty()?,
            // A lone backslash does not ask for the empty string.
            Pattern::Word(word) if word.is_empty() => return Ok(Some(Query::Nothing)),
            Pattern::Word(_) if self.drops(raw, spelling) => return Ok(None),
            _ => {}
        }
        Ok(Some(self.text(pattern)))
    }

    /// Chinese outside of quotes: a document must have each part between its punctuation.
    fn chinese(&mut self, raw: &[u8], spelling: Spelling) -> Parsed {
        let mut parts = Vec::new();
        for run in chinese_runs(raw) {
            let is_suffix = spelling.is_suffix && run.start == 0;
            let is_prefix = spelling.is_prefix && run.end == raw.len();
            let run = &raw[run];
            if !has_chinese(run) {
                self.scanner.count_term()?;
                parts.extend(self.term(run, Spelling { is_suffix, is_prefix, ..spelling })?);
            } else if is_suffix || is_prefix || !self.drops(run, spelling) {
                // Ideographs are found within any longer word, so `*` adds nothing.
                parts.push(self.phrase(run)?);
            }
        }
        Ok(joined(parts, Query::And))
    }

    /// A word, or a parameter. The value of a parameter is one word, whatever it holds.
    fn word(&mut self) -> Result<&'a [u8], Error> {
        if self.scanner.rest().starts_with(b"$") {
            self.scanner.parameter()
        } else {
            self.scanner.word()
        }
    }

    /// Reads `w'…'` if that is next. Returns it as a glob pattern.
    pub fn wildcard(&mut self) -> Result<Option<Vec<u8>>, Error> {
        if !matches!(self.scanner.rest(), [b'w', b'\'', rest @ ..] if rest.contains(&b'\'')) {
            return Ok(None);
        }
        self.scanner.accept("w");
        if !self.scanner.accept_adjacent("'$") {
            return self.scanner.string().map(|pattern| Some(wildcard_as_glob(pattern)));
        }
        let pattern = self.scanner.named_parameter()?;
        self.scanner.expect("'").map(|()| Some(wildcard_as_glob(pattern)))
    }

    fn fuzzy(&mut self) -> Result<Query, Error> {
        let mut distance = 0;
        while distance < FUZZY_DISTANCE_MAX && self.scanner.accept("%") {
            distance += 1;
        }
        self.scanner.skip_blanks();
        let word = folded(self.word()?);
        (0..distance).try_for_each(|_| self.scanner.expect("%"))?;
        Ok(self.text(Pattern::Fuzzy(word, distance)))
    }

    fn phrase(&mut self, text: &[u8]) -> Result<Query, Error> {
        let (mut words, mut breaks) = (Vec::new(), Breaks::default());
        for Token { word, span } in tokens(text, self.is_chinese()) {
            self.scanner.count_term()?;
            if self.is_chinese() && breaks.is_before(text, &span) {
                words.push(Bytes::new());
            }
            words.push(Bytes::copy_from_slice(&word));
        }
        Ok(self.in_fields(|fields| phrase(fields, &words, self.definition)))
    }

    fn is_chinese(&self) -> bool {
        self.syntax.language.unwrap_or(self.definition.language).is_chinese()
    }

    /// Decides whether to leave a word out as a stop word. Redis keeps one that has an escape.
    fn drops(&mut self, raw: &[u8], spelling: Spelling) -> bool {
        let may_drop = spelling.is_bare && !self.syntax.keeps_stop_words;
        let drops = may_drop && self.definition.is_stop_word(&fold(raw));
        self.dropped_required_word |= drops;
        drops
    }

    fn text(&self, pattern: Pattern) -> Query {
        let pattern = match pattern {
            Pattern::Word(word) => {
                self.syntax.expander.expand(word, self.fields(), self.definition)
            }
            pattern => pattern,
        };
        self.in_fields(|fields| Query::Text(fields, pattern))
    }

    fn in_fields(&self, leaf: impl FnOnce(TextFields) -> Query) -> Query {
        match self.fields() {
            TextFields(0) => Query::Nothing,
            fields => leaf(fields),
        }
    }

    fn fields(&self) -> TextFields {
        TextFields(self.scope.unwrap_or(TextFields::ALL).0 & self.syntax.fields.0)
    }

    fn check_indexes_empty(&self) -> Result<(), Error> {
        let is_asked =
            |field: &&Field| field.text().is_some_and(|it| self.fields().contains(it.ordinal));
        let mut asked = self.definition.fields.iter().filter(is_asked).peekable();
        if asked.peek().is_some() && !asked.any(|field| field.indexes_empty) {
            return Err(needs_index_empty());
        }
        Ok(())
    }
}

/// The field with this name, unless it is NOINDEX. As in Redis 7.4, a condition on another field
/// is no error: it matches nothing.
pub fn indexed_field<'a>(definition: &'a Definition, name: &[u8]) -> Option<(FieldId, &'a Field)> {
    let id = definition.field_id(name)?;
    Some((id, &definition.fields[id])).filter(|(_, field)| field.is_indexed)
}

/// The error for `""` in a field that does not index it.
pub fn needs_index_empty() -> Error {
    Error::new("Use `INDEXEMPTY` in field creation in order to index and query for empty strings")
}

/// Fails if the weights around a term multiply to more than one weight may be.
fn check_weights(query: &Query, mut product: f64) -> Result<(), Error> {
    if let Query::Weighted(weight, _) = query {
        product *= weight.max(1.0);
    }
    if product > WEIGHT_MAX {
        return Err(Error::new(format!("A query is limited to a weight of {WEIGHT_MAX}")));
    }
    query.children().iter().try_for_each(|child| check_weights(child, product))
}

fn folded(raw: &[u8]) -> Bytes {
    fold(&text::unescape(raw)).into_owned().into()
}

fn joined(mut parts: Vec<Query>, operator: fn(Vec<Query>) -> Query) -> Option<Query> {
    if parts.len() > 1 { Some(operator(parts)) } else { parts.pop() }
}
