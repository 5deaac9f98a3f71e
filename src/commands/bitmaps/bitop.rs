//! BITOP.

use crate::commands::prelude::*;
use crate::types::{CHUNKED_LEN_MIN, Chunks, Content};
use crate::values::steps;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    spec("bitop", -4, "write denyoom", &[key(2, "OW update"), keys_from(3, "RO access")],
        Store(bitop), "bitmap",
        "Performs bitwise operations on multiple strings, and stores the result.")
        .syntax("<AND|OR|XOR|NOT> destkey key..."),
];

/// BITOP works on pieces of this length, which stay in the processor's cache.
const PIECE_LEN: usize = 64 << 10;

fn bitop(args: Args<'_>) -> Parsed<'_> {
    let hows =
        [("and", Combine::And), ("or", Combine::Or), ("xor", Combine::Xor), ("not", Combine::Not)];
    let &(_, how) = hows.iter().find(|(name, _)| args.is(1, name)).ok_or_else(syntax_error)?;
    if how == Combine::Not && args.count() != 4 {
        return Err(Reply::error("ERR BITOP NOT must be called with a single source key."));
    }
    plain(BitOp { how, from: args.rest(3).collect(), to: args.at(2) })
}

/// BITOP → `Integer`, the length of the result. An empty result deletes `to`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BitOp<'a> {
    pub how: Combine,
    pub to: &'a [u8],
    pub from: Vec<&'a [u8]>,
}

/// The operator of BITOP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Combine {
    And,
    Or,
    Xor,
    Not,
}

scope!(BitOp<'a> = keys { to, from });
encoding!(BitOp<'a> = 34 { from, to, how });
bindings!(BitOp<'_> {});
borrowed_form!(enum Combine { 0 And, 1 Or, 2 Xor, 3 Not });

impl<'a> Operation<'a> for BitOp<'a> {
    access!(Write);

    fn properties(&self) -> Properties {
        Properties::new(Level::FIRST, STORES)
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        let lens = self.from.iter().map(|key| estimate.size(key).len);
        let (work, len) = lens.fold((0, 0), |(sum, max), len| (sum + len, len.max(max)));
        Cost { work, ..estimate.replace(self.to, Size::of_string(len)) }
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        let held = keys.find_all(&self.from);
        if held.iter().flatten().any(|held| !held.is_text()) {
            return Err(Failure::WrongType);
        }
        let values = held.iter().map(|held| held.as_ref().and_then(Record::content));
        let values: Vec<_> = values.map(Option::unwrap_or_default).collect();
        let len = values.iter().map(|value| value.len()).max().unwrap_or(0);
        keys.write_headroom().take(len as u64)?;
        keys.count_work(values.iter().map(|value| value.len() as u64).sum());
        if len == 0 {
            keys.delete(&[self.to]);
            return Ok(Outcome::Integer(0));
        }
        let record = if len < CHUNKED_LEN_MIN {
            Record::filled(keys.version(), self.to, len, None, |result| {
                combine(self.how, &values, |at, piece| {
                    result[at..at + piece.len()].copy_from_slice(piece);
                });
            })
        } else {
            let mut result = Chunks::default();
            combine(self.how, &values, |at, piece| {
                result.grow(at + piece.len());
                result.write(at, piece);
            });
            Record::chunked(keys.version(), self.to, result, None)
        };
        keys.put(Event::Set, record);
        Ok(Outcome::count(len))
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::replaces(self.to)
    }
}

/// Calls `put` with the result, piece by piece, each with its offset. A shorter value counts as if
/// it ended in zeros.
fn combine(how: Combine, values: &[Content<'_>], mut put: impl FnMut(usize, &[u8])) {
    let len = values.iter().map(|value| value.len()).max().unwrap_or(0);
    let (mut result, mut other) = (vec![0; PIECE_LEN.min(len)], vec![0; PIECE_LEN.min(len)]);
    let shortest_len = values.iter().map(|value| value.len()).min().unwrap_or(0);
    let mut others = values.get(1..).unwrap_or_default().to_vec();
    for at in (0..len).step_by(PIECE_LEN) {
        let piece_len = PIECE_LEN.min(len - at);
        let (result, other) = (&mut result[..piece_len], &mut other[..piece_len]);
        let read = values[0].read(at, result);
        result[read..].fill(0);
        // Only the bytes that a value has cost work: a request may name a long value beside a
        // million short ones. The zeros after a value change nothing in OR and XOR.
        others.retain(|value| value.len() > at);
        for value in &others {
            let read = value.read(at, other);
            let pairs = result.iter_mut().zip(&other[..read]);
            steps::count_bytes(pairs.len());
            match how {
                Combine::And => pairs.for_each(|(to, byte)| *to &= byte),
                Combine::Or => pairs.for_each(|(to, byte)| *to |= byte),
                Combine::Xor => pairs.for_each(|(to, byte)| *to ^= byte),
                Combine::Not => {}
            }
        }
        if how == Combine::And {
            result[shortest_len.saturating_sub(at).min(piece_len)..].fill(0);
        }
        if how == Combine::Not {
            result.iter_mut().for_each(|byte| *byte = !*byte);
        }
        put(at, result);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shorter_values_are_combined_as_if_they_ended_in_zeros() {
        let value = |len: usize| (0..len).map(|at| (at * 31 + len) as u8).collect::<Vec<_>>();
        for lens in
            [[5, 2 * PIECE_LEN + 1, PIECE_LEN], [PIECE_LEN + 9, PIECE_LEN + 3, 0], [7, 3, 9]]
        {
            let values = lens.map(value);
            for how in [Combine::And, Combine::Or, Combine::Xor] {
                let byte = |at: usize| {
                    let [a, b, c] = values.each_ref().map(|it| it.get(at).copied().unwrap_or(0));
                    match how {
                        Combine::And => a & b & c,
                        Combine::Or => a | b | c,
                        _ => a ^ b ^ c,
                    }
                };
                let mut result = Vec::new();
                let contents = values.each_ref().map(|value| Content::Whole(value));
                combine(how, &contents, |_, piece| result.extend_from_slice(piece));
                let len = lens.into_iter().max().unwrap();
                assert!(result.into_iter().eq((0..len).map(byte)), "{how:?} of {lens:?}");
            }
        }
    }
}
