//! APPEND and SETRANGE.
//!
//! The longest value is a setting of the node that proposes, and nodes may differ. So it travels
//! with the operation, and all replicas decide alike.

use nodesync_base::types::{Content, VALUE_LEN_MAX};

use super::patch::{NewValue, Patch, edit_string};
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    spec("append", 3, WRITE, &[key(1, "RW insert")], Store(append), "string",
        "Appends a string to the value of a key. Creates the key if it doesn't exist.").rest_at(2)
        .syntax("key value"),
    spec("setrange", 4, "write denyoom", &[key(1, "RW update")], Store(setrange), "string",
        "Overwrites a part of a string value. Creates the key if it doesn't exist.")
        .rest_at(3)
        .syntax("key offset value"),
];

fn append(args: Args<'_>) -> Parsed<'_> {
    plain(Append { key: args.at(1), value: args.at(2), len_max: u32::MAX })
}

/// APPEND → `Integer`, the new length.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Append<'a> {
    pub key: &'a [u8],
    pub value: &'a [u8],
    pub len_max: u32,
}

/// The tag without a limit, which then is [`VALUE_LEN_MAX`], and the tag with any other one.
const APPEND: u8 = 18;
const APPEND_WITHIN: u8 = 25;

scope!(Append<'a> = keys { key });
opcodes!(Append<'a> = APPEND, APPEND_WITHIN);
bindings!(Append<'_> { len_max: StringLenMax });

impl<'a> BorrowedForm<'a> for Append<'a> {
    fn encode(&self, out: &mut Vec<u8>) {
        match self.len_max as usize {
            VALUE_LEN_MAX => (APPEND, (self.key, self.value)).encode(out),
            _ => ((APPEND_WITHIN, (self.key, self.value)), self.len_max).encode(out),
        }
    }

    fn decode(reader: &mut Reader<'a>) -> Result<Self, Malformed> {
        let (tag, (key, value)) = <(u8, _)>::decode(reader)?;
        let len_max = if tag == APPEND { VALUE_LEN_MAX as u32 } else { reader.u32("limit")? };
        // Each operation has one encoding.
        if tag != APPEND && len_max as usize == VALUE_LEN_MAX {
            return Err(Malformed("limit"));
        }
        Ok(Append { key, value, len_max })
    }
}

impl<'a> Operation<'a> for Append<'a> {
    access!(Write);
    needs!(Value);

    fn properties(&self) -> Properties {
        Properties::new(Level::FIRST, GROWS)
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        let len = estimate.size(self.key).len + self.value.len() as u64;
        if len > self.len_max.into() { Cost::BY_LENGTH } else { estimate.lengthen(self.key, len) }
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        edit_string(keys, Event::Append, self.key, |old| {
            let at = old.map_or(0, Content::len);
            let len = joined_len(at, self.value.len(), self.len_max as usize)?;
            let patch = Patch { len, at, bytes: self.value.into() };
            Ok((Some(NewValue::Patched(patch)), Outcome::count(len)))
        })
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::ONE_ELEMENT
    }
}

fn setrange(args: Args<'_>) -> Parsed<'_> {
    let offset = integer(args.at(2))?;
    if offset < 0 {
        return Err(Reply::error("ERR offset is out of range"));
    }
    // Any offset beyond the format's limit fails like the highest offset.
    let offset = u32::try_from(offset).unwrap_or(u32::MAX);
    plain(SetRange { key: args.at(1), offset, value: args.at(3), len_max: u32::MAX })
}

/// SETRANGE → `Integer`, the new length. An empty value changes nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SetRange<'a> {
    pub key: &'a [u8],
    pub offset: u32,
    pub value: &'a [u8],
    pub len_max: u32,
}

scope!(SetRange<'a> = keys { key });
encoding!(SetRange<'a> = STRING_EDIT { key } 1 { offset, value, len_max });
bindings!(SetRange<'_> { len_max: StringLenMax });

impl<'a> Operation<'a> for SetRange<'a> {
    access!(Write);
    needs!(Value);

    fn properties(&self) -> Properties {
        // Zeros fill the value up to the offset.
        Properties::new(Level::FIRST, GROWS | AMPLIFIES)
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        let len = u64::from(self.offset) + self.value.len() as u64;
        if len > self.len_max.into() { Cost::BY_LENGTH } else { estimate.lengthen(self.key, len) }
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        edit_string(keys, Event::SetRange, self.key, |old| {
            let (at, old_len) = (self.offset as usize, old.map_or(0, Content::len));
            if self.value.is_empty() {
                return Ok((None, Outcome::count(old_len)));
            }
            let len = joined_len(at, self.value.len(), self.len_max as usize)?.max(old_len);
            let patch = Patch { len, at, bytes: self.value.into() };
            Ok((Some(NewValue::Patched(patch)), Outcome::count(len)))
        })
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::ONE_ELEMENT
    }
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
}
