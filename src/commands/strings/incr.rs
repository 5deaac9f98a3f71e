//! INCR, DECR, INCRBY, DECRBY and INCRBYFLOAT. A missing key counts as 0.

use std::borrow::Cow;

use nodesync_base::types::{Content, FLOAT_LEN_END, INTEGER_LEN_MAX, float};

use super::patch::{NewValue, edit_string};
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    spec("incr", 2, WRITE, &[key(1, "RW access update")], Store(incr), "string",
        "Increments the integer value of a key by one. Uses 0 if the key doesn't exist.")
        .syntax("key"),
    spec("decr", 2, WRITE, &[key(1, "RW access update")], Store(decr), "string",
        "Decrements the integer value of a key by one. Uses 0 if the key doesn't exist.")
        .syntax("key"),
    spec("incrby", 3, WRITE, &[key(1, "RW access update")], Store(incrby), "string",
        "Increments the integer value of a key by a number. Uses 0 if the key doesn't exist.")
        .syntax("key increment"),
    spec("decrby", 3, WRITE, &[key(1, "RW access update")], Store(decrby), "string",
        "Decrements the integer value of a key by a number. Uses 0 if the key doesn't exist.")
        .syntax("key decrement"),
    spec("incrbyfloat", 3, WRITE, &[key(1, "RW access update")],
        Store(incrbyfloat), "string",
        "Adds to the floating point value of a key. Uses 0 if the key doesn't exist.")
        .syntax("key increment"),
];

fn incr(args: Args<'_>) -> Parsed<'_> {
    plain(IncrBy { key: args.at(1), by: 1 })
}

fn decr(args: Args<'_>) -> Parsed<'_> {
    plain(IncrBy { key: args.at(1), by: -1 })
}

fn incrby(args: Args<'_>) -> Parsed<'_> {
    plain(IncrBy { key: args.at(1), by: integer(args.at(2))? })
}

fn decrby(args: Args<'_>) -> Parsed<'_> {
    // i64::MIN has no negation.
    let by = integer(args.at(2))?.checked_neg();
    let by = by.ok_or_else(|| Reply::error("ERR decrement would overflow"))?;
    plain(IncrBy { key: args.at(1), by })
}

/// Adds to an integer → `Integer`, the sum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IncrBy<'a> {
    pub key: &'a [u8],
    pub by: i64,
}

scope!(IncrBy<'a> = keys { key });
encoding!(IncrBy<'a> = 19 { key, by });
bindings!(IncrBy<'_> {});

impl<'a> Operation<'a> for IncrBy<'a> {
    access!(Write);
    needs!(Value);

    fn properties(&self) -> Properties {
        Properties::new(Level::FIRST, GROWS)
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        estimate.lengthen(self.key, INTEGER_LEN_MAX as u64)
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        let mut buffer = itoa::Buffer::new();
        edit_string(keys, Event::Increment, self.key, |old| {
            let number = match old {
                None => Some(0),
                Some(Content::Whole(old)) => parse_integer(old),
                // Longer than any integer.
                Some(Content::Chunked(_)) => None,
            };
            let sum = number.ok_or(Failure::NotAnInteger)?.checked_add(self.by);
            let sum = sum.ok_or(Failure::Overflow)?;
            let digits = buffer.format(sum).as_bytes();
            Ok((Some(NewValue::whole(digits.into())), Outcome::Integer(sum)))
        })
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::ONE_ELEMENT
    }
}

fn incrbyfloat(args: Args<'_>) -> Parsed<'_> {
    plain(IncrByFloat { key: args.at(1), by: args.at(2), is_long: true })
}

/// INCRBYFLOAT → `Value`, the sum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IncrByFloat<'a> {
    pub key: &'a [u8],
    pub by: &'a [u8],
    /// True if a sum beyond 10^21 has 80 bits, as in Redis. The first release had 64.
    pub is_long: bool,
}

/// The subtags without and with `is_long`.
const SHORT_FLOAT: u8 = 0;
const LONG_FLOAT: u8 = 8;

scope!(IncrByFloat<'a> = keys { key });
opcodes!(IncrByFloat<'a> = opcode(STRING_EDIT, SHORT_FLOAT), opcode(STRING_EDIT, LONG_FLOAT));
bindings!(IncrByFloat<'_> {});

impl<'a> BorrowedForm<'a> for IncrByFloat<'a> {
    fn encode(&self, out: &mut Vec<u8>) {
        let subtag = if self.is_long { LONG_FLOAT } else { SHORT_FLOAT };
        ((STRING_EDIT, self.key), (subtag, self.by)).encode(out);
    }

    fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        let ((_tag, key), (subtag, by)) = <((u8, _), (u8, _))>::decode(reader)?;
        Ok(IncrByFloat { key, by, is_long: subtag == LONG_FLOAT })
    }
}

impl<'a> Operation<'a> for IncrByFloat<'a> {
    access!(Write);
    needs!(Value);

    fn properties(&self) -> Properties {
        Properties::new(if self.is_long { Level::SECOND_RELEASE } else { Level::FIRST }, GROWS)
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        estimate.lengthen(self.key, FLOAT_LEN_END as u64)
    }

    fn downgrade(&self, log: Level) -> Option<Command<'a>> {
        let needs_doubles = self.is_long && !log.rules().has_long_doubles;
        needs_doubles.then(|| IncrByFloat { is_long: false, ..self.clone() }.into())
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        edit_string(keys, Event::IncrementFloat, self.key, |old| {
            let sum = float::add(&number(old, self.is_long), self.by, self.is_long)?;
            let outcome = Outcome::string(sum.as_bytes());
            Ok((Some(NewValue::whole(sum.into_bytes().into())), outcome))
        })
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::ONE_ELEMENT
    }
}

/// The text of a key's number; empty if the value is too long for one.
pub(super) fn number(value: Option<Content<'_>>, is_long: bool) -> Cow<'_, [u8]> {
    let Some(value) = value else { return Cow::Borrowed(b"0") };
    let is_digit = |byte: &u8| byte.is_ascii_digit() || b"+-.eE".contains(byte);
    match value {
        _ if is_long && value.len() >= FLOAT_LEN_END => Cow::Borrowed(&[]),
        // Entries of the first release may hold numbers of any length, and must keep their meaning.
        // As a rule the first byte decides, so nothing is copied.
        Content::Chunked(_) if !value.pieces(0).flatten().all(is_digit) => Cow::Borrowed(&[]),
        value => value.join(),
    }
}

#[cfg(test)]
mod tests {
    use nodesync_base::types::{CHUNKED_LEN_MIN, Chunks};

    use super::*;

    #[test]
    fn no_endless_text_is_a_float() {
        let sum = |len, is_long| {
            let digits = vec![b'0'; len];
            let chunks = Chunks::from(&digits[..]);
            let [whole, chunked] = [Content::Whole(&digits), Content::Chunked(&chunks)]
                .map(|old| float::add(&number(Some(old), is_long), b"1", is_long));
            assert_eq!(whole, chunked);
            whole
        };
        assert_eq!(sum(FLOAT_LEN_END - 1, true), Ok("1".into()));
        assert_eq!(sum(FLOAT_LEN_END, true), Err(Failure::NotAFloat));
        assert_eq!(sum(CHUNKED_LEN_MIN, false), Ok("1".into()));
    }

    #[test]
    fn floats_take_the_form_that_the_log_may_hold() {
        for log in [Level::USERS, Level::SECOND_RELEASE] {
            let increment = |is_long| Command::from(IncrByFloat { key: b"k", by: b"1", is_long });
            let mut command = increment(true);
            command.downgrade(log);
            let bytes = command.to_vec();
            assert!(Command::decode_all(&bytes).eq([Ok(increment(log == Level::SECOND_RELEASE))]));
            assert!(command.level() <= log);
        }
    }
}
