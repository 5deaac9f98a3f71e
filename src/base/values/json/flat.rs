//! The encoding of a JSON value: in the log, in snapshots, and in memory while it is small.
//!
//! | first byte | value | then |
//! |---|---|---|
//! | 0, 1, 2 | null, false, true | |
//! | 3, 4 | a double; an integer above `i64::MAX` | 8 bytes |
//! | 5 to 12 | any other integer | 1 to 8 bytes, with a sign |
//! | 13 | a long string | length u32, UTF-8 |
//! | 14, 16 | a short array; a short object | length u8, count u8, children |
//! | 15, 17 | a long array; a long object | length u32, count u32, children |
//! | 32 to 127 | an integer from 0 to 95 | |
//! | from 128 | a string of up to 127 bytes | UTF-8 |
//!
//! The name of a member stands before its value, as a packed field. Only the shortest form is
//! valid, so equal values have equal bytes. A search skips a child by its length.

use super::limits::{DEPTH_MAX, DOCUMENT_LEN_MAX, NAME_LEN_MAX};
use super::number::Number;
use crate::codec::Malformed;
use crate::values::page::{put_field, take_field};
use crate::values::{Content, steps};

const NULL: u8 = 0;
const FALSE: u8 = 1;
const TRUE: u8 = 2;
const FLOAT: u8 = 3;
const UNSIGNED: u8 = 4;
const INTEGER: u8 = 5;
const LONG_STRING: u8 = 13;
const SHORT_ARRAY: u8 = 14;
const LONG_ARRAY: u8 = 15;
const SHORT_OBJECT: u8 = 16;
const LONG_OBJECT: u8 = 17;
const SMALL_INTEGER: u8 = 32;
const SHORT_STRING: u8 = 128;

/// No value begins with this byte.
pub const UNUSED_TAG: u8 = 18;

/// The length of the header of a long string, and those of containers.
pub const LONG_STRING_HEADER_LEN: usize = 5;
pub const LONG_HEADER_LEN: usize = 9;
pub const SHORT_HEADER_LEN: usize = 3;

/// The type of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are those of JSON.TYPE")]
pub enum JsonType {
    Null,
    Boolean,
    Integer,
    Number,
    String,
    Array,
    Object,
}

impl JsonType {
    /// The reply to JSON.TYPE.
    pub fn name(self) -> &'static str {
        ["null", "boolean", "integer", "number", "string", "array", "object"][self as usize]
    }

    /// True for arrays and objects.
    pub fn is_container(self) -> bool {
        matches!(self, JsonType::Array | JsonType::Object)
    }
}

/// A value without children.
#[derive(Clone, Copy, PartialEq)]
#[expect(missing_docs, reason = "the names are those of JSON")]
pub enum Scalar<'a> {
    Null,
    Boolean(bool),
    Number(Number),
    String(Content<'a>),
}

impl Scalar<'_> {
    /// Appends its encoding.
    pub fn put(self, out: &mut Vec<u8>) {
        match self {
            Scalar::Null => out.push(NULL),
            Scalar::Boolean(is_true) => out.push(if is_true { TRUE } else { FALSE }),
            Scalar::Number(Number::Float(number)) => put_word(out, FLOAT, number.to_bits()),
            Scalar::Number(Number::Unsigned(number)) => put_word(out, UNSIGNED, number),
            Scalar::Number(Number::Integer(number)) => match integer_len(number) {
                0 => out.push(SMALL_INTEGER + number as u8),
                len => {
                    out.push(INTEGER + len as u8 - 1);
                    out.extend_from_slice(&number.to_le_bytes()[..len]);
                }
            },
            Scalar::String(Content::Whole(text)) => {
                put_string_header(out, text.len());
                out.extend_from_slice(text);
            }
            Scalar::String(text) => {
                put_string_header(out, text.len());
                text.pieces(0).for_each(|piece| out.extend_from_slice(piece));
            }
        }
    }

    /// Its encoding.
    pub fn to_flat(self) -> Vec<u8> {
        let mut out = Vec::with_capacity(9);
        self.put(&mut out);
        out
    }
}

fn put_word(out: &mut Vec<u8>, tag: u8, word: u64) {
    out.push(tag);
    out.extend_from_slice(&word.to_le_bytes());
}

/// The bytes of an integer after its first one.
fn integer_len(number: i64) -> usize {
    if (0..i64::from(SHORT_STRING - SMALL_INTEGER)).contains(&number) {
        return 0;
    }
    let sign_bits = (number ^ number >> 63).leading_zeros();
    (65 - sign_bits).div_ceil(8) as usize
}

/// Appends the header of a string of `len` bytes.
pub fn put_string_header(out: &mut Vec<u8>, len: usize) {
    if len < usize::from(SHORT_STRING) {
        out.push(SHORT_STRING + len as u8);
    } else {
        out.push(LONG_STRING);
        out.extend_from_slice(&(len as u32).to_le_bytes());
    }
}

/// The header of a container whose children take `len` bytes, and the length of that header.
pub fn container_header(is_object: bool, len: usize, count: usize) -> ([u8; 9], usize) {
    let mut header = [0; LONG_HEADER_LEN];
    let short_tag = if is_object { SHORT_OBJECT } else { SHORT_ARRAY };
    if let Ok(len) = u8::try_from(len) {
        header[..SHORT_HEADER_LEN].copy_from_slice(&[short_tag, len, count as u8]);
        return (header, SHORT_HEADER_LEN);
    }
    header[0] = short_tag + 1;
    header[1..5].copy_from_slice(&(len as u32).to_le_bytes());
    header[5..].copy_from_slice(&(count as u32).to_le_bytes());
    (header, LONG_HEADER_LEN)
}

/// A container at the end of a buffer, while its children are appended.
pub struct OpenContainer {
    start: usize,
    is_object: bool,
    /// The number of its children so far.
    pub count: usize,
}

impl OpenContainer {
    /// Begins a container.
    pub fn new(out: &mut Vec<u8>, is_object: bool) -> OpenContainer {
        // The long header, so that only short containers are moved at their end.
        out.extend_from_slice(&[0; LONG_HEADER_LEN]);
        OpenContainer { start: out.len() - LONG_HEADER_LEN, is_object, count: 0 }
    }

    /// Begins a child, whose value the caller appends. An array ignores the name.
    pub fn next_child(&mut self, out: &mut Vec<u8>, name: &[u8]) {
        self.count += 1;
        if self.is_object {
            put_field(out, name);
        }
    }

    /// Its children so far.
    pub fn children<'o>(&self, out: &'o [u8]) -> FlatChildren<'o> {
        FlatChildren { rest: &out[self.start + LONG_HEADER_LEN..], is_object: self.is_object }
    }

    /// Replaces its children by a container that is complete.
    pub fn replace(self, out: &mut Vec<u8>, container: &[u8]) {
        out.truncate(self.start);
        out.extend_from_slice(container);
    }

    /// Ends it.
    pub fn close(self, out: &mut Vec<u8>) {
        let body = self.start + LONG_HEADER_LEN;
        let (header, len) = container_header(self.is_object, out.len() - body, self.count);
        out[self.start..self.start + len].copy_from_slice(&header[..len]);
        out.drain(self.start + len..body);
    }
}

/// The lengths of the header and of the body of the first value. `None` if it has no header.
#[inline]
fn lens(bytes: &[u8]) -> Option<(usize, usize)> {
    let long = || Some(u32::from_le_bytes(*bytes.get(1..)?.first_chunk()?) as usize);
    Some(match *bytes.first()? {
        tag @ SHORT_STRING.. => (1, usize::from(tag - SHORT_STRING)),
        SMALL_INTEGER.. | NULL | FALSE | TRUE => (1, 0),
        FLOAT | UNSIGNED => (1, 8),
        tag @ INTEGER..LONG_STRING => (1, usize::from(tag - INTEGER) + 1),
        LONG_STRING => (LONG_STRING_HEADER_LEN, long()?),
        SHORT_ARRAY | SHORT_OBJECT => (SHORT_HEADER_LEN, usize::from(*bytes.get(1)?)),
        LONG_ARRAY | LONG_OBJECT => (LONG_HEADER_LEN, long()?),
        UNUSED_TAG..SMALL_INTEGER => return None,
    })
}

/// What the first bytes of a value claim about it.
#[derive(Clone, Copy)]
pub struct Header {
    pub json_type: JsonType,
    /// The length of the header itself.
    pub len: usize,
    pub body_len: usize,
    /// The number of children.
    pub count: usize,
}

impl Header {
    /// The header with which `bytes` begin, if they do.
    #[inline]
    pub fn of(bytes: &[u8]) -> Option<Header> {
        let (len, body_len) = lens(bytes)?;
        let start = Flat(bytes.get(..len)?);
        Some(Header { json_type: start.json_type(), len, body_len, count: start.count() })
    }
}

/// The valid encoding of one value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Flat<'a>(&'a [u8]);

impl<'a> Flat<'a> {
    /// The integer `0`.
    pub const ZERO: Flat<'static> = Flat(&[SMALL_INTEGER]);

    /// The array `[]`.
    pub const EMPTY_ARRAY: Flat<'static> = Flat(&[SHORT_ARRAY, 0, 0]);

    /// The object `{}`.
    pub const EMPTY_OBJECT: Flat<'static> = Flat(&[SHORT_OBJECT, 0, 0]);

    /// An encoding that this module has made.
    pub(super) fn trusted(bytes: &'a [u8]) -> Flat<'a> {
        Flat(bytes)
    }

    /// Checks the bytes of a disk, a peer or a client.
    pub fn check(bytes: &'a [u8]) -> Result<Flat<'a>, Malformed> {
        Flat::check_nested(bytes, DEPTH_MAX)
    }

    /// Checks a value that may have only `depth_max` containers inside one another.
    pub(super) fn check_nested(bytes: &'a [u8], depth_max: usize) -> Result<Flat<'a>, Malformed> {
        steps::count_bytes(bytes.len());
        let is_whole = |value: &Flat<'_>| value.0.len() == bytes.len();
        let value = Flat::take(&mut &*bytes).filter(is_whole);
        let is_valid = |value: &Flat<'_>| value.is_valid(depth_max, &mut Vec::new());
        let value = value.filter(|_| bytes.len() <= DOCUMENT_LEN_MAX).filter(is_valid);
        value.ok_or(Malformed("JSON value"))
    }

    /// `names` is a stack with the names of the objects that are being checked.
    fn is_valid(self, depth_max: usize, names: &mut Vec<&'a [u8]>) -> bool {
        let (tag, body) = (self.0[0], self.body());
        match self.scalar() {
            Some(Scalar::Null | Scalar::Boolean(_)) => return true,
            Some(Scalar::Number(Number::Float(number))) => return number.is_finite(),
            Some(Scalar::Number(Number::Unsigned(number))) => return number > i64::MAX as u64,
            Some(Scalar::Number(Number::Integer(it))) => return integer_len(it) == body.len(),
            Some(Scalar::String(_)) => {
                return (tag != LONG_STRING || body.len() >= SHORT_STRING.into()) && is_utf8(body);
            }
            None if depth_max == 0 => return false,
            None => {}
        }
        let (mut children, mut count, first_name) = (self.children(), 0, names.len());
        while !children.rest.is_empty() {
            let Some((name, child)) = children.next() else { return false };
            if !is_name(name) || !child.is_valid(depth_max - 1, names) {
                return false;
            }
            names.extend(children.is_object.then_some(name));
            count += 1;
        }
        let has_duplicates = has_duplicates(&mut names[first_name..]);
        names.truncate(first_name);
        let (header, len) = container_header(children.is_object, body.len(), count);
        !has_duplicates && self.0.starts_with(&header[..len])
    }

    /// Takes a value off the front. `None` if the bytes end before it does.
    #[inline]
    fn take(bytes: &mut &'a [u8]) -> Option<Flat<'a>> {
        let (header, body) = lens(bytes)?;
        let (value, rest) = bytes.split_at_checked(header + body)?;
        *bytes = rest;
        Some(Flat(value))
    }

    /// Its bytes.
    pub fn bytes(self) -> &'a [u8] {
        self.0
    }

    /// Its bytes after the header.
    pub fn body(self) -> &'a [u8] {
        &self.0[lens(self.0).map_or(0, |(header, _)| header)..]
    }

    /// Its type.
    #[inline]
    pub fn json_type(self) -> JsonType {
        match self.0[0] {
            NULL => JsonType::Null,
            FALSE | TRUE => JsonType::Boolean,
            FLOAT => JsonType::Number,
            LONG_STRING | SHORT_STRING.. => JsonType::String,
            SHORT_ARRAY | LONG_ARRAY => JsonType::Array,
            SHORT_OBJECT | LONG_OBJECT => JsonType::Object,
            _ => JsonType::Integer,
        }
    }

    /// The value, unless it is a container.
    #[inline]
    pub fn scalar(self) -> Option<Scalar<'a>> {
        // The bytes go to the top of a word, so that a shift extends their sign.
        let word = || {
            let mut word = [0; 8];
            word[9 - self.0.len()..].copy_from_slice(&self.0[1..]);
            u64::from_le_bytes(word)
        };
        Some(Scalar::Number(match self.0[0] {
            NULL => return Some(Scalar::Null),
            tag @ (FALSE | TRUE) => return Some(Scalar::Boolean(tag == TRUE)),
            LONG_STRING | SHORT_STRING.. => {
                return Some(Scalar::String(Content::Whole(self.body())));
            }
            FLOAT => Number::Float(f64::from_bits(word())),
            UNSIGNED => Number::Unsigned(word()),
            INTEGER..LONG_STRING => Number::Integer(word() as i64 >> (8 * (9 - self.0.len()))),
            tag @ SMALL_INTEGER.. => Number::Integer((tag - SMALL_INTEGER).into()),
            _ => return None,
        }))
    }

    /// The number of its children.
    pub fn count(self) -> usize {
        match *self.0 {
            [SHORT_ARRAY | SHORT_OBJECT, _, count, ..] => count.into(),
            [LONG_ARRAY | LONG_OBJECT, _, _, _, _, a, b, c, d, ..] => {
                u32::from_le_bytes([a, b, c, d]) as usize
            }
            _ => 0,
        }
    }

    /// Its children; none for a scalar.
    pub fn children(self) -> FlatChildren<'a> {
        let json_type = self.json_type();
        let rest = if json_type.is_container() { self.body() } else { &[] };
        FlatChildren { rest, is_object: json_type == JsonType::Object }
    }

    /// The most containers inside one another; 0 for a scalar.
    pub fn depth(self) -> usize {
        let deepest = self.children().map(|(_, child)| child.depth()).max();
        usize::from(self.json_type().is_container()) + deepest.unwrap_or(0)
    }
}

/// True if a member may have this name.
pub fn is_name(name: &[u8]) -> bool {
    name.len() <= NAME_LEN_MAX && is_utf8(name)
}

fn is_utf8(text: &[u8]) -> bool {
    // Most texts are short and ASCII, and this test is several times faster for them.
    text.is_ascii() || str::from_utf8(text).is_ok()
}

/// True if two names are equal. It may reorder them.
pub fn has_duplicates(names: &mut [&[u8]]) -> bool {
    // Most names differ in length, so a few are compared sooner than they are sorted.
    if names.len() <= 16 {
        return (1..names.len()).any(|at| names[..at].contains(&names[at]));
    }
    names.sort_unstable_by_key(|name| (name.len(), *name));
    names.windows(2).any(|pair| pair[0] == pair[1])
}

/// The children of a flat container, each with its name. An element's name is empty.
#[derive(Clone, Debug)]
pub struct FlatChildren<'a> {
    rest: &'a [u8],
    is_object: bool,
}

impl<'a> Iterator for FlatChildren<'a> {
    type Item = (&'a [u8], Flat<'a>);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        steps::count(1);
        let name = if self.is_object { take_field(&mut self.rest)? } else { &[] };
        Some((name, Flat::take(&mut self.rest)?))
    }
}
