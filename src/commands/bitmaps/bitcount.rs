//! BITCOUNT and BITPOS.

use nodesync_base::types::Content;
use nodesync_base::values::steps;

use super::bit::{bit_at, mask};
use crate::prelude::*;
use crate::strings::{clip, is_reversed, work_in_range};

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    spec("bitcount", -2, "readonly", &[key(1, "RO access")], Store(bitcount), "bitmap",
        "Counts the number of set bits (population counting) in a string.")
        .syntax("key [start end [BYTE|BIT]]"),
    spec("bitpos", -3, "readonly", &[key(1, "RO access")], Store(bitpos), "bitmap",
        "Finds the first set (1) or clear (0) bit in a string.")
        .syntax("key bit [start [end [BYTE|BIT]]]"),
];

/// A range of a string. Negative offsets count from the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BitSpan {
    pub start: i64,
    /// The last offset; `None` is the end of the string.
    pub end: Option<i64>,
    /// True if the offsets count bits, and not bytes.
    pub in_bits: bool,
}

impl BitSpan {
    /// The whole string.
    pub const WHOLE: BitSpan = BitSpan { start: 0, end: None, in_bits: false };

    /// Its first and its last bit in a string of `len` bytes.
    fn bits(self, len: usize) -> Option<(usize, usize)> {
        let len = if self.in_bits { len * 8 } else { len };
        let (first, last) = clip(len, self.start, self.end.unwrap_or(i64::MAX))?;
        Some(if self.in_bits { (first, last) } else { (first * 8, last * 8 + 7) })
    }

    /// The cost of reading it in a string of `len` bytes.
    fn cost(self, len: u64) -> Cost {
        let offsets_per_byte = if self.in_bits { 8 } else { 1 };
        Cost::of_work(work_in_range(len, self.start, self.end.unwrap_or(-1), offsets_per_byte))
    }
}

impl BorrowedForm<'_> for BitSpan {
    fn encode(&self, out: &mut Vec<u8>) {
        let flags = u8::from(self.in_bits) | u8::from(self.end.is_some()) << 1;
        (flags, self.start).encode(out);
        if let Some(end) = self.end {
            end.encode(out);
        }
    }

    fn decode(reader: &mut Reader<'_>) -> Result<BitSpan, Malformed> {
        let (flags, start) = <(u8, i64)>::decode(reader)?;
        if flags > 3 {
            return Err(Malformed("flags of a span"));
        }
        let end = if flags & 2 != 0 { Some(i64::decode(reader)?) } else { None };
        Ok(BitSpan { start, end, in_bits: flags & 1 != 0 })
    }
}

/// True if word `index` is BIT; false if it is BYTE, or missing.
fn is_bit(args: Args<'_>, index: usize) -> Result<bool, Reply> {
    match args.rest(index).next() {
        Some(word) if word.eq_ignore_ascii_case(b"bit") => Ok(true),
        Some(word) if !word.eq_ignore_ascii_case(b"byte") => Err(syntax_error()),
        _ => Ok(false),
    }
}

/// The bytes from `first` to `last`, piece by piece, each with its offset.
fn pieces_of(
    value: Content<'_>,
    first: usize,
    last: usize,
) -> impl Iterator<Item = (usize, &[u8])> {
    let mut at = first;
    value.pieces(first).map_while(move |piece| {
        let (offset, left) = (at, (last + 1).checked_sub(at).filter(|&left| left > 0)?);
        at += piece.len();
        Some((offset, &piece[..piece.len().min(left)]))
    })
}

fn bitcount(args: Args<'_>) -> Parsed<'_> {
    let span = match args.count() {
        2 => BitSpan::WHOLE,
        4 | 5 => {
            let (start, end) = (integer(args.at(2))?, integer(args.at(3))?);
            BitSpan { start, end: Some(end), in_bits: is_bit(args, 4)? }
        }
        _ => return Err(syntax_error()),
    };
    plain(BitCount { key: args.at(1), span })
}

/// BITCOUNT → `Integer`, the number of set bits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BitCount<'a> {
    pub key: &'a [u8],
    pub span: BitSpan,
}

scope!(BitCount<'a> = keys { key });
encoding!(BitCount<'a> = STRING_READ { key } 6 { span });
bindings!(BitCount<'_> {});

impl<'a> Operation<'a> for BitCount<'a> {
    access!(Read);
    needs!(Value);

    fn properties(&self) -> Properties {
        Properties::new(Level::FIRST, LONG)
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        self.span.cost(estimate.size(self.key).len)
    }

    fn read(&self, keys: &impl Records) -> Ran {
        let held = keys.find_string(self.key)?;
        let value = held.as_ref().and_then(Record::content).unwrap_or_default();
        Ok(Outcome::Integer(count(value, self.span)))
    }
}

fn count(value: Content<'_>, span: BitSpan) -> i64 {
    if span.end.is_some_and(|end| is_reversed(span.start, end)) {
        return 0;
    }
    let Some((first, last)) = span.bits(value.len()) else { return 0 };
    let ones_of = |word: u64| i64::from(word.count_ones());
    let ones = |(_, bytes): (usize, &[u8])| {
        steps::count_bytes(bytes.len());
        let (eights, rest) = bytes.as_chunks();
        let long: i64 = eights.iter().map(|&eight| ones_of(u64::from_ne_bytes(eight))).sum();
        long + rest.iter().map(|&byte| ones_of(u64::from(byte))).sum::<i64>()
    };
    // Whole bytes are counted, so the bits outside the span are subtracted again.
    let before = (first / 8 * 8..first).filter(|&at| bit_at(value, at)).count();
    let after = (last + 1..last / 8 * 8 + 8).filter(|&at| bit_at(value, at)).count();
    pieces_of(value, first / 8, last / 8).map(ones).sum::<i64>() - (before + after) as i64
}

fn bitpos(args: Args<'_>) -> Parsed<'_> {
    let bit = match integer(args.at(2))? {
        0 => false,
        1 => true,
        _ => return Err(Reply::error("ERR The bit argument must be 1 or 0.")),
    };
    if args.count() > 6 {
        return Err(syntax_error());
    }
    let mut span = BitSpan::WHOLE;
    // Redis reads the unit before the end.
    if args.count() > 3 {
        span.start = integer(args.at(3))?;
        span.in_bits = is_bit(args, 5)?;
    }
    if args.count() > 4 {
        span.end = Some(integer(args.at(4))?);
    }
    plain(BitPos { key: args.at(1), bit, span })
}

/// BITPOS → `Integer`, the offset of the first bit that equals `bit`, or -1.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BitPos<'a> {
    pub key: &'a [u8],
    pub bit: bool,
    pub span: BitSpan,
}

scope!(BitPos<'a> = keys { key });
encoding!(BitPos<'a> = STRING_READ { key } 7 { bit, span });
bindings!(BitPos<'_> {});

impl<'a> Operation<'a> for BitPos<'a> {
    access!(Read);
    needs!(Value);

    fn properties(&self) -> Properties {
        Properties::new(Level::FIRST, LONG)
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        self.span.cost(estimate.size(self.key).len)
    }

    fn read(&self, keys: &impl Records) -> Ran {
        let held = keys.find_string(self.key)?;
        Ok(Outcome::Integer(match held.as_ref().and_then(Record::content) {
            Some(value) => find(value, self.bit, self.span),
            // A missing key is an endless row of zeros, whatever the span.
            None => -i64::from(self.bit),
        }))
    }
}

fn find(value: Content<'_>, wanted: bool, span: BitSpan) -> i64 {
    let Some((first, last)) = span.bits(value.len()) else { return -1 };
    let skipped = if wanted { 0 } else { u8::MAX };
    for (offset, bytes) in pieces_of(value, first / 8, last / 8) {
        for (at, byte) in bytes.iter().enumerate().filter(|(_, byte)| **byte != skipped) {
            let bits = (offset + at) * 8..(offset + at) * 8 + 8;
            let mut bits = bits.filter(|bit| (first..=last).contains(bit));
            if let Some(bit) = bits.find(|&bit| (byte & mask(bit) != 0) == wanted) {
                steps::count_bytes(at);
                return bit as i64;
            }
        }
        steps::count_bytes(bytes.len());
    }
    // A span without an end includes the zeros after the string.
    if !wanted && span.end.is_none() { value.len() as i64 * 8 } else { -1 }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::{BitSpan, Content, clip, count, find, is_reversed};

    #[test]
    fn ranges_count_from_both_ends() {
        for (start, end, expected) in [
            (0, -1, Some((0, 4))),
            (-3, -1, Some((2, 4))),
            (-5000, 10_000, Some((0, 4))),
            (3, 3, Some((3, 3))),
            (4, 3, None),
            (-1, -2, None),
            (-5, -6, Some((0, 0))),
            (5, 9, None),
            (-100, -90, Some((0, 0))),
        ] {
            assert_eq!(clip(5, start, end), expected, "{start} {end}");
        }
        assert_eq!(clip(0, 0, -1), None);
    }

    fn bits_of(value: &[u8]) -> Vec<bool> {
        (0..value.len() * 8).map(|at| value[at / 8] >> (7 - at % 8) & 1 == 1).collect()
    }

    proptest! {
        #[test]
        fn counting_and_finding_agree_with_a_list_of_bits(
            value in prop::collection::vec(prop_oneof![Just(0), Just(255), any::<u8>()], 0..30),
            start in -260..260_i64,
            end in prop::option::of(-260..260_i64),
            in_bits: bool,
        ) {
            let (span, bits) = (BitSpan { start, end, in_bits }, bits_of(&value));
            let offsets: Vec<usize> = match span.bits(value.len()) {
                Some((first, last)) => (first..=last).collect(),
                None => Vec::new(),
            };
            let is_none = end.is_some_and(|end| is_reversed(start, end));
            let ones = offsets.iter().filter(|&&at| bits[at] && !is_none).count();
            prop_assert_eq!(count(Content::Whole(&value), span), ones as i64);
            for wanted in [false, true] {
                let first = offsets.iter().find(|&&at| bits[at] == wanted);
                let after = if wanted || end.is_some() || offsets.is_empty() {
                    -1
                } else {
                    bits.len() as i64
                };
                let expected = first.map_or(after, |&at| at as i64);
                prop_assert_eq!(find(Content::Whole(&value), wanted, span), expected);
            }
        }
    }
}
