//! GETBIT and SETBIT, and the offsets of bits.

use nodesync_base::types::{Content, VALUE_LEN_MAX};

use crate::prelude::*;
use crate::strings::{NewValue, Patch, edit_string};

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    spec("getbit", 3, READ, &[key(1, "RO access")], Store(getbit), "bitmap",
        "Returns a bit value by offset.")
        .syntax("key offset"),
    spec("setbit", 4, "write denyoom", &[key(1, "RW access update")], Store(setbit), "bitmap",
        "Sets or clears a bit of the string value. Creates the key if it doesn't exist.")
        .syntax("key offset value"),
];

/// The longest value has this many bits, so every offset fits `u32`.
const BITS_MAX: u64 = VALUE_LEN_MAX as u64 * 8;

/// A bit offset that lies within the longest possible value.
pub fn bit_offset(number: Option<i64>) -> Result<u32, Reply> {
    let offset = number.and_then(|offset| u32::try_from(offset).ok());
    let offset = offset.filter(|offset| u64::from(*offset) < BITS_MAX);
    offset.ok_or_else(|| Reply::error("ERR bit offset is not an integer or out of range"))
}

/// The bit at `offset`.
pub fn bit_at(value: Content<'_>, offset: usize) -> bool {
    value.byte(offset / 8) & mask(offset) != 0
}

/// The bit of its byte that `offset` names.
pub fn mask(offset: usize) -> u8 {
    0x80 >> (offset % 8)
}

fn getbit(args: Args<'_>) -> Parsed<'_> {
    plain(GetBit { offset: bit_offset(parse_integer(args.at(2)))?, key: args.at(1) })
}

/// GETBIT → `Integer`, 0 or 1.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GetBit<'a> {
    pub key: &'a [u8],
    pub offset: u32,
}

scope!(GetBit<'a> = keys { key });
encoding!(GetBit<'a> = STRING_READ { key } 5 { offset });
bindings!(GetBit<'_> {});

impl<'a> Operation<'a> for GetBit<'a> {
    access!(Read);
    needs!(Value);

    fn properties(&self) -> Properties {
        Properties::new(Level::FIRST, CHEAP)
    }

    fn cost(&self, _: &mut Estimate<'a, impl Sizes>) -> Cost {
        Cost::BY_LENGTH
    }

    fn read(&self, keys: &impl Records) -> Ran {
        let held = keys.find_string(self.key)?;
        let value = held.as_ref().and_then(Record::content).unwrap_or_default();
        Ok(Outcome::Integer(bit_at(value, self.offset as usize).into()))
    }
}

fn setbit(args: Args<'_>) -> Parsed<'_> {
    let offset = bit_offset(parse_integer(args.at(2)))?;
    let bit = match args.at(3) {
        b"0" => false,
        b"1" => true,
        _ => return Err(Reply::error("ERR bit is not an integer or out of range")),
    };
    plain(SetBit { key: args.at(1), offset, bit })
}

/// SETBIT → `Integer`, the old bit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SetBit<'a> {
    pub key: &'a [u8],
    pub offset: u32,
    pub bit: bool,
}

scope!(SetBit<'a> = keys { key });
encoding!(SetBit<'a> = STRING_EDIT { key } 2 { offset, bit });
bindings!(SetBit<'_>, |it, visit| visit(Binding::StringLen(it.len_min())));

impl<'a> Operation<'a> for SetBit<'a> {
    access!(Write);
    needs!(Value);

    fn properties(&self) -> Properties {
        // Zeros fill the value up to the offset.
        Properties::new(Level::FIRST, GROWS | AMPLIFIES)
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        estimate.lengthen(self.key, self.len_min() as u64)
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        edit_string(keys, Event::SetBit, self.key, |old| Ok(self.change(old.unwrap_or_default())))
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::ONE_ELEMENT
    }
}

impl SetBit<'_> {
    /// The least length of the value afterwards.
    fn len_min(&self) -> usize {
        self.offset as usize / 8 + 1
    }

    /// The new value, unless it equals the old one, and the outcome.
    fn change(&self, old: Content<'_>) -> (Option<NewValue<'static>>, Outcome) {
        let (at, mask) = (self.offset as usize / 8, mask(self.offset as usize));
        let byte = old.byte(at);
        let new = if self.bit { byte | mask } else { byte & !mask };
        let patch = Patch { len: old.len().max(self.len_min()), at, bytes: vec![new].into() };
        let changes = new != byte || patch.len > old.len();
        (changes.then_some(NewValue::Patched(patch)), Outcome::Integer((byte & mask != 0).into()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bit_that_is_set_already_changes_nothing() {
        let changes = |offset, bit, old: &[u8]| {
            SetBit { key: b"k", offset, bit }.change(Content::Whole(old)).0.is_some()
        };
        assert!(!changes(0, true, b"\x80") && !changes(1, false, b"\x80"));
        assert!(changes(0, false, b"\x80") && changes(8, false, b"\x80") && changes(0, false, b""));
    }
}
