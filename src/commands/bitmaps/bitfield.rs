//! BITFIELD and BITFIELD_RO.

use std::ops::Range;

use nodesync_base::types::{CHUNKED_LEN_MIN, Content};

use super::bit::bit_offset;
use super::integers::{BitAction, BitOperation, Overflow, WINDOW_LEN};
use crate::prelude::*;
use crate::strings::{NewValue, edit_ranges};

/// Without one of these options, BITFIELD changes nothing.
const BITFIELD_KEY: &[KeySpec] = &[key(1, "RW access update")
    .by_option(2, &[(&["set", "incrby"], usage("RW access update")), (&[], usage("RO access"))])];

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    spec("bitfield", -2, "write denyoom", BITFIELD_KEY, Store(bitfield), "bitmap",
        "Performs arbitrary bitfield integer operations on strings.")
        .syntax("key [GET encoding offset|[OVERFLOW <WRAP|SAT|FAIL>] <SET encoding \
            offset value|INCRBY encoding offset increment>]..."),
    spec("bitfield_ro", -2, READ, &[key(1, "RO access")], Store(bitfield_ro), "bitmap",
        "Performs arbitrary read-only bitfield integer operations on strings.")
        .syntax("key [GET encoding offset]..."),
];

fn bitfield(args: Args<'_>) -> Parsed<'_> {
    let operations = parse_operations(args)?;
    if !operations.is_empty() && !operations.iter().any(BitOperation::is_write) {
        return plain(BitFieldRo { key: args.at(1), operations });
    }
    plain(BitField { key: args.at(1), operations })
}

fn bitfield_ro(args: Args<'_>) -> Parsed<'_> {
    let operations = parse_operations(args)?;
    if operations.iter().any(BitOperation::is_write) {
        return Err(Reply::error("ERR BITFIELD_RO only supports the GET subcommand"));
    }
    plain(BitFieldRo { key: args.at(1), operations })
}

fn parse_operations(args: Args<'_>) -> Result<Vec<BitOperation>, Reply> {
    let (mut operations, mut overflow, mut index) = (Vec::new(), Overflow::default(), 2);
    while index < args.count() {
        let left = args.count() - index - 1;
        if args.is(index, "overflow") && left >= 1 {
            overflow = match args.at(index + 1).to_ascii_lowercase().as_slice() {
                b"wrap" => Overflow::Wrap,
                b"sat" => Overflow::Saturate,
                b"fail" => Overflow::Fail,
                _ => return Err(Reply::error("ERR Invalid OVERFLOW type specified")),
            };
            index += 2;
            continue;
        }
        let is_get = args.is(index, "get") && left >= 2;
        let is_set = args.is(index, "set") && left >= 3;
        let is_increment = args.is(index, "incrby") && left >= 3;
        if !(is_get || is_set || is_increment) {
            return Err(syntax_error());
        }
        let (signed, bits) = width(args.at(index + 1))?;
        let offset = match args.at(index + 2) {
            // `#n` counts in integers of this width.
            [b'#', nth @ ..] => parse_integer(nth).and_then(|nth| nth.checked_mul(bits.into())),
            offset => parse_integer(offset),
        };
        let offset = bit_offset(offset)?;
        let number = if is_get { None } else { Some(integer(args.at(index + 3))?) };
        let action = match number {
            None => BitAction::Get,
            Some(by) if is_increment => BitAction::Increment(by, overflow),
            // For an unsigned field, Redis treats a negative number as one that is too large.
            Some(..0) if !signed && overflow == Overflow::Saturate => {
                BitAction::Set(i64::MAX, overflow)
            }
            Some(number) => BitAction::Set(number, overflow),
        };
        operations.push(BitOperation { action, signed, bits, offset });
        index += if is_get { 3 } else { 4 };
    }
    Ok(operations)
}

/// The type of an integer, such as `i16` or `u8`.
fn width(word: &[u8]) -> Result<(bool, u8), Reply> {
    let invalid = || {
        Reply::error(
            "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported \
             but i64 is.",
        )
    };
    let (signed, bits) = match word {
        [b'i', bits @ ..] => (true, bits),
        [b'u', bits @ ..] => (false, bits),
        _ => return Err(invalid()),
    };
    let bits = parse_integer(bits).and_then(|bits| u8::try_from(bits).ok());
    let is_valid = |bits: &u8| (1..=63 + u8::from(signed)).contains(bits);
    bits.filter(is_valid).map(|bits| (signed, bits)).ok_or_else(invalid)
}

/// BITFIELD_RO, and a BITFIELD that only gets → `All` of `Integer`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BitFieldRo<'a> {
    pub key: &'a [u8],
    pub operations: Vec<BitOperation>,
}

scope!(BitFieldRo<'a> = keys { key });
encoding!(BitFieldRo<'a> = STRING_READ { key } 3 { operations });
bindings!(BitFieldRo<'_> {});

impl<'a> Operation<'a> for BitFieldRo<'a> {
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
        Ok(get_all(&self.operations, held.as_ref().and_then(Record::content).unwrap_or_default()))
    }
}

fn get_all(operations: &[BitOperation], value: Content<'_>) -> Outcome {
    Outcome::All(operations.iter().map(|it| Outcome::Integer(it.get(value))).collect())
}

/// BITFIELD → `All`, the outcome of each operation. Each sees the changes of those before it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BitField<'a> {
    pub key: &'a [u8],
    pub operations: Vec<BitOperation>,
}

scope!(BitField<'a> = keys { key });
encoding!(BitField<'a> = STRING_EDIT { key } 3 { operations });
bindings!(BitField<'_>, |it, visit| visit(Binding::StringLen(it.len_min())));

impl<'a> Operation<'a> for BitField<'a> {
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
        if self.operations.len() > 1 {
            keys.admit_clone(self.key, self.operations.len(), true)?;
        }
        edit_ranges(keys, Event::SetBit, self.key, Some(self.written()), |old| {
            Ok(self.change(old.unwrap_or_default()))
        })
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::elements(self.operations.len())
    }
}

impl BitField<'_> {
    /// The least length of the value afterwards; 0 if no operation writes.
    fn len_min(&self) -> usize {
        self.written().map(|range| range.end).max().unwrap_or(0)
    }

    /// The range of bytes of each operation that writes.
    fn written(&self) -> impl Iterator<Item = Range<usize>> {
        self.operations.iter().filter(|it| it.is_write()).map(|it| {
            let first_bit = it.offset as usize;
            first_bit / 8..(first_bit + usize::from(it.bits)).div_ceil(8)
        })
    }

    /// The new value, unless it equals the old one, and the outcome.
    fn change(&self, old: Content<'_>) -> (Option<NewValue<'static>>, Outcome) {
        let len = match self.len_min() {
            0 => return (None, get_all(&self.operations, old)),
            len_min => old.len().max(len_min),
        };
        if len < CHUNKED_LEN_MIN {
            let mut value = vec![0; len];
            old.read(0, &mut value);
            let outcomes = self.operations.iter().map(|it| it.run(&mut value)).collect();
            let changes = Content::Whole(&value) != old;
            return (changes.then_some(NewValue::whole(value.into())), Outcome::All(outcomes));
        }
        // A long value shares its chunks with the old one, so only the changed bytes are written.
        let mut value = old.to_chunks();
        value.grow(len);
        let mut written = Vec::new();
        let run = |operation: &BitOperation| {
            let (at, mut window, operation) = operation.window(Content::Chunked(&value));
            let before = window;
            let outcome = operation.run(&mut window);
            if window != before {
                value.write(at, &window[..window.len().min(len - at)]);
                written.push(at);
            }
            outcome
        };
        let outcomes = Outcome::All(self.operations.iter().map(run).collect());
        // Compare the bytes: one operation may have undone another.
        let differs = |at: &usize| {
            (*at..at + WINDOW_LEN).any(|at| Content::Chunked(&value).byte(at) != old.byte(at))
        };
        let changes = len > old.len() || written.iter().any(differs);
        (changes.then_some(NewValue::Chunked(value)), outcomes)
    }
}
