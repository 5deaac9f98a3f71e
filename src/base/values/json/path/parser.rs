//! From the text of a path to its segments, by recursive descent. Blanks may part its tokens.

use std::borrow::Cow;

use super::{Child, Filter, Operator, Path, Segment, Selector, Term};
use crate::values::json::flat::Scalar;
use crate::values::json::number::Number;
use crate::values::{Content, steps};

/// The longest path. It can name a member with the longest name.
pub const PATH_LEN_MAX: usize = 128 << 10;

/// The most segments in a row, and the most filters and parentheses inside one another.
const SEGMENTS_MAX: usize = 256;
const NESTING_MAX: usize = 16;

/// Longer operators first, because shorter ones begin like them.
const OPERATORS: [(&str, Operator); 7] = [
    ("==", Operator::Equal),
    ("!=", Operator::NotEqual),
    ("=~", Operator::Regex),
    ("<=", Operator::LessOrEqual),
    (">=", Operator::GreaterOrEqual),
    ("<", Operator::Less),
    (">", Operator::Greater),
];

/// Why a text is no path. Each message is a whole error reply.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages say it")]
pub enum PathError {
    #[error("Error occurred on position {position}, \"{marked}\", expected {expected}.")]
    Syntax { position: usize, marked: String, expected: &'static str },
    #[error("ERR the path is longer than 128 KB")]
    TooLong,
    #[error("ERR the path has more than {SEGMENTS_MAX} segments, or {NESTING_MAX} nested filters")]
    TooDeep,
    #[error("ERR the path is not UTF-8")]
    NotUtf8,
}

type Parsed<T> = Result<T, PathError>;

/// The segments of a path of either kind.
pub fn segments(text: &[u8]) -> Parsed<Vec<Segment<'_>>> {
    if text.len() > PATH_LEN_MAX {
        return Err(PathError::TooLong);
    }
    if matches!(text, b"$" | b".") {
        return Ok(Vec::new());
    }
    steps::count_bytes(text.len());
    str::from_utf8(text).map_err(|_| PathError::NotUtf8)?;
    let mut parser = Parser { text, at: usize::from(!Path::is_legacy(text)), nesting: 0 };
    let mut first = Vec::with_capacity(4);
    if !matches!(text.get(parser.at), Some(b'.' | b'[')) {
        // A legacy path may leave out its first dot.
        first.push(Segment { descends: false, selector: parser.after_dot()? });
    }
    let segments = parser.segments(first)?;
    if parser.peek().is_some() { parser.fail("`.`, `[` or the end") } else { Ok(segments) }
}

/// True for the bytes of a name that needs no quotes. Redis allows these signs.
fn is_in_name(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || !byte.is_ascii() || b"_-$#%+/:^`~".contains(&byte)
}

struct Parser<'a> {
    text: &'a [u8],
    at: usize,
    /// The filters and parentheses that are open.
    nesting: usize,
}

impl<'a> Parser<'a> {
    /// The next byte that is no blank.
    fn peek(&mut self) -> Option<u8> {
        self.take_while(|byte| byte.is_ascii_whitespace());
        self.text.get(self.at).copied()
    }

    fn take_while(&mut self, is_wanted: impl Fn(u8) -> bool) -> &'a [u8] {
        let rest = &self.text[self.at..];
        let len = rest.iter().take_while(|byte| is_wanted(**byte)).count();
        self.at += len;
        &rest[..len]
    }

    /// Takes this token if it comes next.
    fn take(&mut self, token: &str) -> bool {
        let is_next = self.peek().is_some() && self.text[self.at..].starts_with(token.as_bytes());
        self.at += if is_next { token.len() } else { 0 };
        is_next
    }

    fn expect(&mut self, token: &str, expected: &'static str) -> Parsed<()> {
        if self.take(token) { Ok(()) } else { self.fail(expected) }
    }

    /// The error at this position, which shows the path as Redis does.
    #[cold]
    fn fail<T>(&self, expected: &'static str) -> Parsed<T> {
        const SHOWN_LEN: usize = 128;
        let whole = Path::normalized(self.text);
        let at = whole.floor_char_boundary(whole.len() - (self.text.len() - self.at));
        let before = &whole[whole.floor_char_boundary(at.saturating_sub(SHOWN_LEN))..at];
        let marked = match &whole[at..whole.floor_char_boundary(at + SHOWN_LEN)] {
            "" => format!("{before} <<<<----"),
            after => format!("{before} ---->>>> {after}"),
        };
        Err(PathError::Syntax { position: at + 1, marked, expected })
    }

    /// Appends segments to these, as long as there are any.
    fn segments(&mut self, mut segments: Vec<Segment<'a>>) -> Parsed<Vec<Segment<'a>>> {
        loop {
            let descends = self.take("..");
            let selector = if descends || self.take(".") {
                self.after_dot()?
            } else if self.take("[") {
                self.in_brackets()?
            } else {
                return Ok(segments);
            };
            if segments.len() == SEGMENTS_MAX {
                return Err(PathError::TooDeep);
            }
            segments.push(Segment { descends, selector });
        }
    }

    fn after_dot(&mut self) -> Parsed<Selector<'a>> {
        if self.take("*") {
            return Ok(Selector::Wildcard);
        }
        if self.take("[") {
            return self.in_brackets();
        }
        match self.take_while(is_in_name) {
            [] => self.fail("a name, `*` or `[`"),
            name => Ok(Selector::One(Child::Name(name.into()))),
        }
    }

    /// What follows `[`, with the `]`.
    fn in_brackets(&mut self) -> Parsed<Selector<'a>> {
        let selector = if self.take("*") {
            Selector::Wildcard
        } else if self.take("?") {
            Selector::Filter(Box::new(self.nested(Parser::any)?))
        } else {
            self.children_or_slice()?
        };
        self.expect("]", "`]`").map(|()| selector)
    }

    fn children_or_slice(&mut self) -> Parsed<Selector<'a>> {
        let first = self.child()?;
        let start = if let Some(Child::Index(start)) = first { Some(start) } else { None };
        if (first.is_none() || start.is_some()) && self.take(":") {
            let end = self.integer()?;
            let step = if self.take(":") { self.integer()?.unwrap_or(1) } else { 1 };
            return match usize::try_from(step) {
                Ok(step @ 1..) => Ok(Selector::Slice { start, end, step }),
                _ => self.fail("a step above 0"),
            };
        }
        let Some(first) = first else { return self.fail("a name in quotes, an index, `*` or `?`") };
        if self.peek() != Some(b',') {
            return Ok(Selector::One(first));
        }
        let mut children = vec![first];
        while self.take(",") {
            let Some(next) = self.child()? else {
                return self.fail("a name in quotes or an index");
            };
            children.push(next);
        }
        Ok(Selector::Union(children))
    }

    fn child(&mut self) -> Parsed<Option<Child<'a>>> {
        match self.string(false)? {
            Some(name) => Ok(Some(Child::Name(name))),
            None => Ok(self.integer()?.map(Child::Index)),
        }
    }

    /// An integer, if one comes next. One beyond 64 bits lies beyond every array anyway.
    fn integer(&mut self) -> Parsed<Option<i64>> {
        let sign = if self.take("-") { -1 } else { 1 };
        let next =
            |sum: i64, digit: &u8| sum.saturating_mul(10).saturating_add((digit & 15).into());
        match self.take_while(|byte| byte.is_ascii_digit()) {
            [] if sign < 0 => self.fail("a digit"),
            [] => Ok(None),
            digits => Ok(Some(sign * digits.iter().fold(0, next))),
        }
    }

    /// A string in single or double quotes, if one comes next.
    fn string(&mut self, is_pattern: bool) -> Parsed<Option<Cow<'a, [u8]>>> {
        let Some(quote @ (b'"' | b'\'')) = self.peek() else { return Ok(None) };
        self.at += 1;
        let is_plain = |byte| byte != quote && byte != b'\\';
        let mut string = Cow::from(self.take_while(is_plain));
        while self.text.get(self.at) == Some(&b'\\') {
            self.escape(string.to_mut(), is_pattern);
            string.to_mut().extend_from_slice(self.take_while(is_plain));
        }
        if self.at == self.text.len() {
            return self.fail("a closing quote");
        }
        self.at += 1;
        Ok(Some(string))
    }

    /// Appends the meaning of the backslash at this position. Before anything but the escapes of
    /// JSON and `'` it stays, so that a regular expression may have `\d`.
    fn escape(&mut self, out: &mut Vec<u8>, is_pattern: bool) {
        let rest = &self.text[self.at..];
        let unescaped = |len: usize| {
            let quoted = [b"\"", rest.get(..len)?, b"\""].concat();
            Some((serde_json::from_slice::<char>(&quoted).ok()?, len))
        };
        let (character, len) = match rest {
            [_, b'\'', ..] => ('\'', 2),
            // In a regular expression `\b` is the boundary of a word.
            [_, b'b', ..] if is_pattern => ('\\', 1),
            // A short escape, `\u` with four digits, or a pair of surrogates.
            _ => [2, 6, 12].into_iter().find_map(unescaped).unwrap_or(('\\', 1)),
        };
        out.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
        self.at += len;
    }

    fn nested(&mut self, parse: fn(&mut Self) -> Parsed<Filter<'a>>) -> Parsed<Filter<'a>> {
        if self.nesting == NESTING_MAX {
            return Err(PathError::TooDeep);
        }
        self.nesting += 1;
        let filter = parse(self)?;
        self.nesting -= 1;
        Ok(filter)
    }

    fn any(&mut self) -> Parsed<Filter<'a>> {
        self.joined("||", Parser::all, Filter::Any)
    }

    fn all(&mut self) -> Parsed<Filter<'a>> {
        self.joined("&&", Parser::test, Filter::All)
    }

    /// One or more operands with this operator between them.
    fn joined(
        &mut self,
        operator: &str,
        operand: fn(&mut Self) -> Parsed<Filter<'a>>,
        join: fn(Vec<Filter<'a>>) -> Filter<'a>,
    ) -> Parsed<Filter<'a>> {
        let mut operands = vec![operand(self)?];
        while self.take(operator) {
            operands.push(operand(self)?);
        }
        Ok(if operands.len() == 1 { operands.remove(0) } else { join(operands) })
    }

    fn test(&mut self) -> Parsed<Filter<'a>> {
        if self.take("!") {
            return Ok(Filter::Not(Box::new(self.nested(Parser::test)?)));
        }
        if self.take("(") {
            let filter = self.nested(Parser::any)?;
            return self.expect(")", "an operator or `)`").map(|()| filter);
        }
        let left = self.term(false)?;
        match OPERATORS.iter().find(|(token, _)| self.take(token)) {
            Some(&(_, operator)) => {
                Ok(Filter::Compare(left, operator, self.term(operator == Operator::Regex)?))
            }
            None => Ok(Filter::Exists(left)),
        }
    }

    fn term(&mut self, is_pattern: bool) -> Parsed<Term<'a>> {
        if self.take("@") {
            return self.segments(Vec::new()).map(Term::Current);
        }
        if self.take("$") {
            return self.segments(Vec::new()).map(Term::Root);
        }
        if let Some(string) = self.string(is_pattern)? {
            return Ok(Term::Literal(Scalar::String(Content::Whole(&string)).to_flat()));
        }
        let start = self.at;
        let word = self.take_while(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte));
        let Some(literal) = literal(str::from_utf8(word).unwrap_or_default()) else {
            self.at = start;
            return self.fail("`@`, `$`, a string, a number, true, false or null");
        };
        Ok(Term::Literal(literal.to_flat()))
    }
}

fn literal(word: &str) -> Option<Scalar<'static>> {
    let integer = word.parse().ok().and_then(Number::of_integer);
    match word {
        "null" => Some(Scalar::Null),
        "true" | "false" => Some(Scalar::Boolean(word == "true")),
        _ => integer.or_else(|| Number::of_float(word.parse().ok()?)).map(Scalar::Number),
    }
}
