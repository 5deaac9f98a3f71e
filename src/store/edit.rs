//! Changes of one value that depend on the value: functions of the value alone.
//!
//! All of a short value is copied into a new record. A value that is long afterwards is in chunks,
//! and a change copies only those that it touches.

use std::borrow::Cow;

use super::bits::{self, WINDOW_LEN};
use super::float;
use crate::types::{
    BitAction, BitOperation, CHUNKED_LEN_MIN, Chunks, Content, Edit, FLOAT_LEN_END, Failure,
    Outcome, VALUE_LEN_MAX, Value, parse_integer,
};

/// A new value, told by its difference from the old one. The old value is cut to `len` bytes, or
/// extended by zeros, and `bytes` are written at `at`.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Patch<'v> {
    pub len: usize,
    pub at: usize,
    pub bytes: Cow<'v, [u8]>,
}

/// A value after a change.
pub(super) enum NewValue<'v> {
    /// To be written into a new record.
    Short(Patch<'v>),
    /// It shares the chunks that have not changed with the old value.
    Long(Chunks),
}

/// The new value, `None` if it stays as it is, and the outcome.
pub(super) type Edited<'v> = Result<(Option<NewValue<'v>>, Outcome), Failure>;

impl Patch<'_> {
    /// A new value that keeps nothing of the old one.
    fn whole(value: String) -> Patch<'static> {
        Patch { len: value.len(), at: 0, bytes: Cow::Owned(value.into_bytes()) }
    }

    /// Writes the new value into `to`, which has `len` zeros.
    pub fn write(&self, old: Content<'_>, to: &mut [u8]) {
        let kept = old.len().min(self.len);
        let end = self.at + self.bytes.len();
        // Bytes that are written over are not copied: APPEND copies each byte once.
        old.read(0, &mut to[..kept.min(self.at)]);
        if end < kept {
            old.read(end, &mut to[end..kept]);
        }
        to[self.at..end].copy_from_slice(&self.bytes);
    }
}

impl<'v> NewValue<'v> {
    fn of(patch: Patch<'v>, old: Content<'_>) -> NewValue<'v> {
        if patch.len < CHUNKED_LEN_MIN {
            return NewValue::Short(patch);
        }
        // Only numbers cut a value, and they are short.
        let mut value = old.to_chunks();
        value.grow(patch.len);
        value.write(patch.at, &patch.bytes);
        NewValue::Long(value)
    }
}

/// Applies an edit to a value, which is empty if the key does not exist (`exists` tells).
pub(super) fn edit<'v>(edit: &Edit<'v>, old: Content<'_>, exists: bool) -> Edited<'v> {
    let (patch, outcome) = match edit {
        Edit::Append { value, len_max } => {
            let len = joined_len(old.len(), value.len(), *len_max as usize)?;
            let patch = Patch { len, at: old.len(), bytes: Cow::Borrowed(value) };
            (Some(patch), Outcome::Integer(len as i64))
        }
        Edit::Increment { by } => {
            let number = match old {
                _ if !exists => Some(0),
                Content::Whole(old) => parse_integer(old),
                // Longer than any integer.
                Content::Chunked(_) => None,
            };
            let number = number.ok_or(Failure::NotAnInteger)?;
            let sum = number.checked_add(*by).ok_or(Failure::Overflow)?;
            (Some(Patch::whole(sum.to_string())), Outcome::Integer(sum))
        }
        Edit::IncrementFloat { by, is_long } => {
            let number = if exists { number(old, *is_long) } else { Cow::Borrowed(&b"0"[..]) };
            let sum = float::add(&number, by, *is_long)?;
            let outcome = Outcome::Value(Value::from(sum.as_bytes()));
            (Some(Patch::whole(sum)), outcome)
        }
        Edit::Overwrite { value: [], .. } => (None, Outcome::Integer(old.len() as i64)),
        Edit::Overwrite { offset, value, len_max } => {
            let at = *offset as usize;
            let len = joined_len(at, value.len(), *len_max as usize)?.max(old.len());
            let patch = Patch { len, at, bytes: Cow::Borrowed(value) };
            (Some(patch), Outcome::Integer(len as i64))
        }
        Edit::SetBit { offset, bit } => {
            let (at, mask) = (*offset as usize / 8, bits::mask(*offset as usize));
            let byte = old.byte(at);
            let new = if *bit { byte | mask } else { byte & !mask };
            let patch = Patch { len: old.len().max(at + 1), at, bytes: Cow::Owned(vec![new]) };
            let changes = new != byte || patch.len > old.len();
            (changes.then_some(patch), Outcome::Integer(i64::from(byte & mask != 0)))
        }
        Edit::BitField { operations } => return Ok(bit_field(operations, old)),
    };
    Ok((patch.map(|patch| NewValue::of(patch, old)), outcome))
}

/// The text of a float; empty if the value is too long for one.
pub(super) fn number(value: Content<'_>, is_long: bool) -> Cow<'_, [u8]> {
    let is_digit = |byte: &u8| byte.is_ascii_digit() || b"+-.eE".contains(byte);
    match value {
        _ if is_long && value.len() >= FLOAT_LEN_END => Cow::Borrowed(&[]),
        // Entries of the first release may hold numbers of any length, and must keep their meaning.
        // As a rule the first byte decides, so nothing is copied.
        Content::Chunked(_) if !value.pieces(0).flatten().all(is_digit) => Cow::Borrowed(&[]),
        value => value.join(),
    }
}

/// Runs the operations of BITFIELD, each on the result of those before it.
fn bit_field<'v>(operations: &[BitOperation], old: Content<'_>) -> (Option<NewValue<'v>>, Outcome) {
    let writes = |operation: &&BitOperation| operation.action != BitAction::Get;
    let end = |operation: &BitOperation| {
        (operation.offset as usize + usize::from(operation.bits)).div_ceil(8)
    };
    let Some(written) = operations.iter().filter(writes).map(end).max() else {
        let integer = |operation| Outcome::Integer(bits::integer(old, operation));
        return (None, Outcome::All(operations.iter().map(integer).collect()));
    };
    let len = old.len().max(written);
    if len < CHUNKED_LEN_MIN {
        let mut value = vec![0; len];
        old.read(0, &mut value);
        let operate = |operation| bits::operate(&mut value, operation);
        let outcomes = Outcome::All(operations.iter().map(operate).collect());
        let changes = Content::Whole(&value) != old;
        let patch = Patch { len, at: 0, bytes: Cow::Owned(value) };
        return (changes.then_some(NewValue::Short(patch)), outcomes);
    }
    let mut value = old.to_chunks();
    value.grow(len);
    let mut written = Vec::new();
    let operate = |operation| {
        let (at, mut window, operation) = bits::window(Content::Chunked(&value), operation);
        let before = window;
        let outcome = bits::operate(&mut window, &operation);
        if window != before {
            value.write(at, &window[..window.len().min(len - at)]);
            written.push(at);
        }
        outcome
    };
    let outcomes = Outcome::All(operations.iter().map(operate).collect());
    // Compare the bytes: one operation may have undone another.
    let differs = |at: &usize| {
        (*at..at + WINDOW_LEN).any(|at| Content::Chunked(&value).byte(at) != old.byte(at))
    };
    let changes = len > old.len() || written.iter().any(differs);
    (changes.then_some(NewValue::Long(value)), outcomes)
}

/// The length of two joined values, if it is allowed.
fn joined_len(head_len: usize, tail_len: usize, len_max: usize) -> Result<usize, Failure> {
    let len = head_len.checked_add(tail_len).filter(|&len| len <= len_max.min(VALUE_LEN_MAX));
    len.ok_or(Failure::TooLong)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_shortest_notation_is_an_integer() {
        for (text, number) in [
            ("0", 0),
            ("-1", -1),
            ("10", 10),
            ("9223372036854775807", i64::MAX),
            ("-9223372036854775808", i64::MIN),
        ] {
            assert_eq!(parse_integer(text.as_bytes()), Some(number));
        }
        for text in [
            "",
            "-",
            "-0",
            "+1",
            "01",
            "-01",
            "00",
            " 1",
            "1 ",
            "1.0",
            "0x1",
            "1e3",
            "--1",
            "9223372036854775808",
            "-9223372036854775809",
            "99999999999999999999",
            "1\0",
        ] {
            assert_eq!(parse_integer(text.as_bytes()), None, "{text}");
        }
        assert_eq!(parse_integer(b"\xff"), None);
    }

    #[test]
    fn a_value_may_be_exactly_512_mebibytes_long() {
        let whole = |head, tail| joined_len(head, tail, usize::MAX);
        assert_eq!(whole(VALUE_LEN_MAX - 1, 1), Ok(VALUE_LEN_MAX));
        assert_eq!(whole(VALUE_LEN_MAX, 1), Err(Failure::TooLong));
        assert_eq!(whole(usize::MAX, 1), Err(Failure::TooLong));
    }

    #[test]
    fn a_value_grows_up_to_the_limit_that_its_command_brings() {
        assert_eq!(joined_len(5, 5, 10), Ok(10));
        assert_eq!(joined_len(5, 6, 10), Err(Failure::TooLong));
        assert_eq!(joined_len(50, 0, 10), Err(Failure::TooLong));
    }

    #[test]
    fn a_bit_that_is_set_already_changes_nothing() {
        let changes = |offset, bit, old: &[u8]| {
            let (changed, _) =
                edit(&Edit::SetBit { offset, bit }, Content::Whole(old), !old.is_empty()).unwrap();
            changed.is_some()
        };
        assert!(!changes(0, true, b"\x80") && !changes(1, false, b"\x80"));
        assert!(changes(0, false, b"\x80") && changes(8, false, b"\x80") && changes(0, false, b""));
    }

    #[test]
    fn no_endless_text_is_a_float() {
        let sum = |len, is_long| {
            let digits = vec![b'0'; len];
            let increment = Edit::IncrementFloat { by: b"1", is_long };
            let chunks = Chunks::from(&digits[..]);
            let [whole, chunked] = [Content::Whole(&digits), Content::Chunked(&chunks)]
                .map(|old| edit(&increment, old, true).map(|(_, outcome)| outcome));
            assert_eq!(whole, chunked);
            whole
        };
        let one = || Ok(Outcome::Value(Value::from(*b"1")));
        assert_eq!(sum(FLOAT_LEN_END - 1, true), one());
        assert_eq!(sum(FLOAT_LEN_END, true), Err(Failure::NotAFloat));
        assert_eq!(sum(CHUNKED_LEN_MIN, false), one());
    }

    #[test]
    fn a_patch_cuts_extends_and_overwrites() {
        let patched = |old: &[u8], len, at, bytes: &[u8]| {
            let mut to = vec![0; len];
            Patch { len, at, bytes: Cow::Borrowed(bytes) }.write(Content::Whole(old), &mut to);
            to
        };
        assert_eq!(patched(b"abc", 5, 3, b"de"), b"abcde");
        assert_eq!(patched(b"abcde", 5, 1, b"XY"), b"aXYde");
        assert_eq!(patched(b"abc", 6, 5, b"f"), b"abc\0\0f");
        assert_eq!(patched(b"abc", 4, 2, b"XY"), b"abXY");
        assert_eq!(patched(b"12345", 2, 0, b"67"), b"67");
        assert_eq!(patched(b"abc", 3, 0, b""), b"abc");
        assert_eq!(patched(b"", 2, 0, b"ab"), b"ab");
    }
}
