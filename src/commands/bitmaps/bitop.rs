//! BITOP.

use nodesync_base::types::{CHUNKED_LEN_MIN, Chunks, Content};
use nodesync_base::values::steps;

use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    spec("bitop", -4, "write denyoom", &[key(2, "OW update"), keys_from(3, "RO access")],
        Store(bitop), "bitmap",
        "Performs bitwise operations on multiple strings, and stores the result.")
        .syntax("<AND|OR|XOR|NOT|DIFF|DIFF1|ANDOR|ONE> destkey key..."),
];

/// BITOP works on pieces of this length, which stay in the processor's cache.
const PIECE_LEN: usize = 64 << 10;

fn bitop(args: Args<'_>) -> Parsed<'_> {
    let hows = [
        ("and", Combine::And),
        ("or", Combine::Or),
        ("xor", Combine::Xor),
        ("not", Combine::Not),
        ("diff", Combine::Diff),
        ("diff1", Combine::Diff1),
        ("andor", Combine::AndOr),
        ("one", Combine::One),
    ];
    let &(name, how) = hows.iter().find(|(name, _)| args.is(1, name)).ok_or_else(syntax_error)?;
    if matches!(how, Combine::Diff | Combine::Diff1 | Combine::AndOr) && args.count() < 5 {
        let name = name.to_ascii_uppercase();
        let text = format!("ERR BITOP {name} must be called with at least two source keys.");
        return Err(Reply::error(text));
    }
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
    /// The bits of the first value that no other one has.
    Diff,
    /// The bits of the other values that the first one lacks.
    Diff1,
    /// The bits of the first value that another one has too.
    AndOr,
    /// The bits that exactly one value has.
    One,
}

scope!(BitOp<'a> = keys { to, from });
encoding!(BitOp<'a> = 34 { from, to, how });
bindings!(BitOp<'_> {});
borrowed_form!(enum Combine { 0 And, 1 Or, 2 Xor, 3 Not, 4 Diff, 5 Diff1, 6 AndOr, 7 One });

impl<'a> Operation<'a> for BitOp<'a> {
    access!(Write);
    needs!(Value of from);

    fn properties(&self) -> Properties {
        let level = match self.how {
            Combine::And | Combine::Or | Combine::Xor | Combine::Not => Level::FIRST,
            Combine::Diff | Combine::Diff1 | Combine::AndOr | Combine::One => Level::NEWER_OPTIONS,
        };
        Properties::new(level, STORES)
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
    // The bits that any of the other values has so far.
    let needs_union = matches!(how, Combine::Diff1 | Combine::AndOr | Combine::One);
    let mut union = vec![0_u8; if needs_union { result.len() } else { 0 }];
    for at in (0..len).step_by(PIECE_LEN) {
        let piece_len = PIECE_LEN.min(len - at);
        let (result, other) = (&mut result[..piece_len], &mut other[..piece_len]);
        let read = values[0].read(at, result);
        result[read..].fill(0);
        union.fill(0);
        // Only the bytes that a value has cost work: a request may name a long value beside a
        // million short ones. The zeros after a value matter only in AND.
        others.retain(|value| value.len() > at);
        for value in &others {
            let read = value.read(at, other);
            let pairs = result.iter_mut().zip(&other[..read]);
            steps::count_bytes(pairs.len());
            match how {
                Combine::And => pairs.for_each(|(to, byte)| *to &= byte),
                Combine::Or => pairs.for_each(|(to, byte)| *to |= byte),
                Combine::Xor => pairs.for_each(|(to, byte)| *to ^= byte),
                Combine::Diff => pairs.for_each(|(to, byte)| *to &= !byte),
                // A bit stays cleared once two values have had it.
                Combine::One => {
                    for ((to, byte), seen) in pairs.zip(&union) {
                        *to = (*to ^ byte) & !(seen & byte);
                    }
                }
                Combine::Not | Combine::Diff1 | Combine::AndOr => {}
            }
            union.iter_mut().zip(&other[..read]).for_each(|(to, byte)| *to |= byte);
        }
        match how {
            Combine::And => result[shortest_len.saturating_sub(at).min(piece_len)..].fill(0),
            Combine::Not => result.iter_mut().for_each(|byte| *byte = !*byte),
            Combine::Diff1 => result.iter_mut().zip(&union).for_each(|(to, any)| *to = !*to & any),
            Combine::AndOr => result.iter_mut().zip(&union).for_each(|(to, any)| *to &= any),
            Combine::Or | Combine::Xor | Combine::Diff | Combine::One => {}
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
            let newer = [Combine::Diff, Combine::Diff1, Combine::AndOr, Combine::One];
            for how in [Combine::And, Combine::Or, Combine::Xor].into_iter().chain(newer) {
                let byte = |at: usize| {
                    let [a, b, c] = values.each_ref().map(|it| it.get(at).copied().unwrap_or(0));
                    match how {
                        Combine::And => a & b & c,
                        Combine::Or => a | b | c,
                        Combine::Diff => a & !(b | c),
                        Combine::Diff1 => !a & (b | c),
                        Combine::AndOr => a & (b | c),
                        Combine::One => (a ^ b ^ c) & !(a & b & c),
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
