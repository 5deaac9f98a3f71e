//! The text of an expression to its tree, by precedence climbing.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::datum::Datum;
use super::functions::{FIRST_TERMS, Function};
use crate::Error;
use crate::words::{parse_number, quoted};

/// The longest expression. RedisVL's router sends about 70 bytes for each route.
pub const LEN_MAX: usize = 64 << 10;

/// The most operands, brackets and calls inside one another.
pub const DEPTH_MAX: usize = 64;

/// The property with the terms that a document matches. No `@name` can spell it.
pub const MATCHED_TERMS: &[u8] = b"matched_terms()";

/// A node of the tree.
#[derive(Clone, Debug)]
pub enum Subexpression {
    Literal(Datum),
    /// A position in the list of the expression's properties.
    Property(usize),
    Not(Box<Subexpression>),
    Negative(Box<Subexpression>),
    /// Operators that apply from left to right. A list keeps `a || b || c || …` shallow.
    Chain(Box<Subexpression>, Vec<(Operator, Subexpression)>),
    Exists(Box<Subexpression>),
    /// A condition, the value if it is true, and the value otherwise.
    Case(Box<[Subexpression; 3]>),
    Call(&'static Function, Vec<Subexpression>),
}

/// An operator between two operands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operator {
    Or,
    And,
    Equal,
    Unequal,
    AtMost,
    AtLeast,
    Less,
    Greater,
    Add,
    Subtract,
    Multiply,
    Divide,
    Remainder,
    Power,
}

/// Each operator with its precedence. `<=` stands before `<`, since the first match counts.
const OPERATORS: [(&str, Operator, u8); 14] = [
    ("||", Operator::Or, 1),
    ("&&", Operator::And, 2),
    ("==", Operator::Equal, 3),
    ("!=", Operator::Unequal, 3),
    ("<=", Operator::AtMost, 3),
    (">=", Operator::AtLeast, 3),
    ("<", Operator::Less, 3),
    (">", Operator::Greater, 3),
    ("+", Operator::Add, 4),
    ("-", Operator::Subtract, 4),
    ("*", Operator::Multiply, 5),
    ("/", Operator::Divide, 5),
    ("%", Operator::Remainder, 5),
    ("^", Operator::Power, 6),
];

/// The operand of `!` takes in comparisons: in Redis `!@a == 1` means `!(@a == 1)`.
const NOT_PRECEDENCE: u8 = 3;

/// A sign binds tighter than any operator: in Redis `-2^2` is 4.
const SIGN_PRECEDENCE: u8 = 7;

/// The tree of an expression, and the names of its properties.
pub fn parse(text: &[u8], has_query: bool) -> Result<(Subexpression, Vec<Bytes>), Error> {
    if text.len() > LEN_MAX {
        return Err(Error::new(format!("Expression is longer than {LEN_MAX} bytes")));
    }
    let mut parser = Parser {
        text,
        has_query,
        at: 0,
        depth: 0,
        properties: Vec::new(),
        positions: BTreeMap::new(),
    };
    let root = parser.term(0)?;
    if parser.rest().is_empty() { Ok((root, parser.properties)) } else { Err(parser.unexpected()) }
}

struct Parser<'a> {
    text: &'a [u8],
    /// False in the FILTER of an index, which has no matched terms.
    has_query: bool,
    at: usize,
    depth: usize,
    properties: Vec<Bytes>,
    positions: BTreeMap<&'a [u8], usize>,
}

impl<'a> Parser<'a> {
    /// Skips blanks, and returns the text after them.
    fn rest(&mut self) -> &'a [u8] {
        self.run(|byte| byte.is_ascii_whitespace());
        &self.text[self.at..]
    }

    fn run(&mut self, belongs: fn(u8) -> bool) -> &'a [u8] {
        let rest = &self.text[self.at..];
        let len = rest.iter().take_while(|byte| belongs(**byte)).count();
        self.at += len;
        &rest[..len]
    }

    fn name(&mut self) -> &'a [u8] {
        self.run(|byte| byte.is_ascii_alphanumeric() || byte == b'_' || !byte.is_ascii())
    }

    fn eat(&mut self, byte: u8) -> bool {
        let is_next = self.rest().first() == Some(&byte);
        self.at += usize::from(is_next);
        is_next
    }

    fn unexpected(&mut self) -> Error {
        let rest = self.rest();
        let near = String::from_utf8_lossy(&rest[..rest.len().min(20)]);
        Error::new(format!("Syntax error at offset {} near '{near}'", self.at))
    }

    /// An operand, and the operators after it that have at least this precedence.
    fn term(&mut self, precedence_min: u8) -> Result<Subexpression, Error> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(Error::new(format!("Expression is nested deeper than {DEPTH_MAX} levels")));
        }
        let (first, mut others) = (self.operand()?, Vec::new());
        loop {
            let rest = self.rest();
            let next = OPERATORS.iter().find(|(sign, ..)| rest.starts_with(sign.as_bytes()));
            let Some(&(sign, operator, precedence)) = next.filter(|it| it.2 >= precedence_min)
            else {
                break;
            };
            self.at += sign.len();
            // Powers group to the right, all others to the left.
            let tighter = precedence + u8::from(operator != Operator::Power);
            others.push((operator, self.term(tighter)?));
        }
        self.depth -= 1;
        Ok(if others.is_empty() { first } else { Subexpression::Chain(Box::new(first), others) })
    }

    fn operand(&mut self) -> Result<Subexpression, Error> {
        if self.eat(b'(') {
            let inner = self.term(0)?;
            return if self.eat(b')') { Ok(inner) } else { Err(self.unexpected()) };
        }
        if self.eat(b'!') {
            return Ok(Subexpression::Not(Box::new(self.term(NOT_PRECEDENCE)?)));
        }
        if self.eat(b'-') {
            return Ok(Subexpression::Negative(Box::new(self.term(SIGN_PRECEDENCE)?)));
        }
        if self.eat(b'@') {
            return self.property();
        }
        match self.rest().first() {
            Some(quote @ (b'"' | b'\'')) => self.string(*quote),
            Some(b'0'..=b'9' | b'.' | b'+') => self.number(),
            _ => self.symbol(),
        }
    }

    fn property(&mut self) -> Result<Subexpression, Error> {
        let name = self.name();
        if name.is_empty() {
            return Err(self.unexpected());
        }
        Ok(self.property_named(name))
    }

    fn property_named(&mut self, name: &'a [u8]) -> Subexpression {
        let position = self.positions.entry(name).or_insert_with(|| {
            self.properties.push(Bytes::copy_from_slice(name));
            self.properties.len() - 1
        });
        Subexpression::Property(*position)
    }

    fn string(&mut self, quote: u8) -> Result<Subexpression, Error> {
        let (mut string, mut rest) = (Vec::new(), &self.text[self.at + 1..]);
        loop {
            match rest {
                // As in a query, a backslash escapes only punctuation and blanks.
                [b'\\', byte, after @ ..]
                    if byte.is_ascii_punctuation() || byte.is_ascii_whitespace() =>
                {
                    string.push(*byte);
                    rest = after;
                }
                [byte, after @ ..] if *byte == quote => {
                    self.at = self.text.len() - after.len();
                    return Ok(Subexpression::Literal(Datum::String(string.into())));
                }
                [byte, after @ ..] => {
                    string.push(*byte);
                    rest = after;
                }
                [] => return Err(self.unexpected()),
            }
        }
    }

    fn number(&mut self) -> Result<Subexpression, Error> {
        let start = self.at;
        self.eat(b'+');
        let digits = self.run(|byte| byte.is_ascii_alphanumeric() || byte == b'.');
        if matches!((digits.last(), self.text.get(self.at)), (Some(b'e' | b'E'), Some(b'+' | b'-')))
        {
            self.at += 1;
            self.name();
        }
        match parse_number(&self.text[start..self.at]) {
            Some(number) => Ok(Subexpression::Literal(Datum::Number(number))),
            None => {
                self.at = start;
                Err(self.unexpected())
            }
        }
    }

    fn symbol(&mut self) -> Result<Subexpression, Error> {
        let name = quoted(self.name());
        if name.is_empty() {
            return Err(self.unexpected());
        }
        if self.eat(b'(') {
            return self.call(&name);
        }
        match name.as_str() {
            "NULL" => Ok(Subexpression::Literal(Datum::Null)),
            "inf" => Ok(Subexpression::Literal(Datum::Number(f64::INFINITY))),
            _ => Err(Error::new(format!("Unknown symbol '{name}'"))),
        }
    }

    /// The arguments of a function, after its opening bracket.
    fn call(&mut self, name: &str) -> Result<Subexpression, Error> {
        let mut arguments = Vec::new();
        while !self.eat(b')') {
            if !arguments.is_empty() && !self.eat(b',') {
                return Err(self.unexpected());
            }
            arguments.push(self.term(0)?);
        }
        // These three are no ordinary functions: they have a value where an argument has none.
        let term = if name.eq_ignore_ascii_case("exists") {
            arguments
                .try_into()
                .ok()
                .map(|[argument]: [Subexpression; 1]| Subexpression::Exists(Box::new(argument)))
        } else if name.eq_ignore_ascii_case("case") {
            arguments.try_into().ok().map(Subexpression::Case)
        } else if self.has_query && name.eq_ignore_ascii_case("matched_terms") {
            let terms = self.property_named(MATCHED_TERMS);
            arguments.insert(0, terms.clone());
            FIRST_TERMS.takes(arguments.len()).then(|| {
                Subexpression::Case(Box::new([
                    Subexpression::Exists(Box::new(terms)),
                    Subexpression::Call(&FIRST_TERMS, arguments),
                    Subexpression::Literal(Datum::Null),
                ]))
            })
        } else {
            let function = Function::named(name)
                .ok_or_else(|| Error::new(format!("Unknown function name '{name}'")))?;
            function.takes(arguments.len()).then_some(Subexpression::Call(function, arguments))
        };
        term.ok_or_else(|| Error::new(format!("Invalid arguments for function '{name}'")))
    }
}
