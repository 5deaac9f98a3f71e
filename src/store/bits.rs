//! Bits of a value: counting, finding, combining, and the integers of BITFIELD. Bits count from the
//! highest of the first byte, as in Redis. Functions of the values alone.

use crate::types::{BitAction, BitOperation, BitSpan, Combine, Content, Outcome, Overflow};
use crate::values::steps;

/// The most bytes that an operation of BITFIELD touches: 64 bits at any offset.
pub(super) const WINDOW_LEN: usize = 9;

/// BITOP works on pieces of this length, which stay in the processor's cache.
const PIECE_LEN: usize = 64 << 10;

/// The first and the last place of a range in `len` places, from ends that count from the end if
/// negative; `None` if the range is empty (Redis: GETRANGE, BITCOUNT, BITPOS).
pub(super) fn clip(len: usize, start: i64, end: i64) -> Option<(usize, usize)> {
    let len = i64::try_from(len).unwrap_or(i64::MAX);
    let place = |at: i64| if at < 0 { (len + at).max(0) } else { at };
    let (start, end) = (place(start), place(end).min(len - 1));
    (start <= end).then_some((start as usize, end as usize))
}

/// True if both ends count from the end, in the wrong order. GETRANGE and BITCOUNT find nothing
/// there, even if both are cut to the first place; BITPOS looks at that place.
pub(super) fn is_reversed(start: i64, end: i64) -> bool {
    start < 0 && end < 0 && start > end
}

/// The first and the last bit of a span.
fn bits_of(len: usize, span: BitSpan) -> Option<(usize, usize)> {
    let len = if span.in_bits { len * 8 } else { len };
    let (first, last) = clip(len, span.start, span.end.unwrap_or(i64::MAX))?;
    Some(if span.in_bits { (first, last) } else { (first * 8, last * 8 + 7) })
}

/// The bit at `offset`; a value ends in zeros without end.
pub(super) fn bit(value: Content<'_>, offset: usize) -> bool {
    value.byte(offset / 8) & mask(offset) != 0
}

/// The bit of its byte that `offset` names.
pub(super) fn mask(offset: usize) -> u8 {
    0x80 >> (offset % 8)
}

/// The bytes from `first` to `last`, piece by piece, each with its place.
fn pieces_of(
    value: Content<'_>,
    first: usize,
    last: usize,
) -> impl Iterator<Item = (usize, &[u8])> {
    let mut at = first;
    value.pieces(first).map_while(move |piece| {
        let (place, left) = (at, (last + 1).checked_sub(at).filter(|&left| left > 0)?);
        at += piece.len();
        Some((place, &piece[..piece.len().min(left)]))
    })
}

/// The number of set bits in a span.
pub(super) fn count(value: Content<'_>, span: BitSpan) -> i64 {
    if span.end.is_some_and(|end| is_reversed(span.start, end)) {
        return 0;
    }
    let Some((first, last)) = bits_of(value.len(), span) else { return 0 };
    let ones = |(_, bytes): (usize, &[u8])| {
        steps::count_bytes(bytes.len());
        let (eights, rest) = bytes.as_chunks();
        let long: i64 = eights.iter().map(|&eight| ones_of(u64::from_ne_bytes(eight))).sum();
        long + rest.iter().map(|&byte| ones_of(u64::from(byte))).sum::<i64>()
    };
    let before = (first / 8 * 8..first).filter(|&at| bit(value, at)).count();
    let behind = (last + 1..last / 8 * 8 + 8).filter(|&at| bit(value, at)).count();
    pieces_of(value, first / 8, last / 8).map(ones).sum::<i64>() - (before + behind) as i64
}

fn ones_of(word: u64) -> i64 {
    i64::from(word.count_ones())
}

/// The place of the first bit like `wanted` in a span, or -1. Behind a value without an end of the
/// span there are zeros without end.
pub(super) fn find(value: Content<'_>, wanted: bool, span: BitSpan) -> i64 {
    let Some((first, last)) = bits_of(value.len(), span) else { return -1 };
    let dull = if wanted { 0 } else { u8::MAX };
    for (place, bytes) in pieces_of(value, first / 8, last / 8) {
        // Whole bytes without such a bit are passed at once.
        let others = bytes.iter().enumerate().filter(|(_, byte)| **byte != dull);
        for (at, byte) in others {
            let bits = (place + at) * 8..(place + at) * 8 + 8;
            let mut bits = bits.filter(|bit| (first..=last).contains(bit));
            if let Some(bit) = bits.find(|&bit| (byte & mask(bit) != 0) == wanted) {
                steps::count_bytes(at);
                return bit as i64;
            }
        }
        steps::count_bytes(bytes.len());
    }
    if !wanted && span.end.is_none() { value.len() as i64 * 8 } else { -1 }
}

/// BITOP: calls `put` with the result, piece by piece, each with its place. A shorter value counts
/// as if it ended in zeros.
pub(super) fn combine(how: Combine, values: &[Content<'_>], mut put: impl FnMut(usize, &[u8])) {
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

/// The bytes that an operation of BITFIELD touches, with their place in the value, and the same
/// operation on them alone.
pub(super) fn window(
    value: Content<'_>,
    operation: &BitOperation,
) -> (usize, [u8; WINDOW_LEN], BitOperation) {
    let (at, offset) = (operation.offset as usize / 8, operation.offset % 8);
    let mut window = [0; WINDOW_LEN];
    value.read(at, &mut window);
    (at, window, BitOperation { offset, ..*operation })
}

/// The outcome of one operation of BITFIELD on `value`, which is long enough if the operation
/// writes.
pub(super) fn operate(value: &mut [u8], operation: &BitOperation) -> Outcome {
    let old = integer(Content::Whole(value), operation);
    let (wanted, overflow) = match operation.action {
        BitAction::Get => return Outcome::Integer(old),
        BitAction::Set(number, overflow) => (i128::from(number), overflow),
        BitAction::Increment(by, overflow) => (i128::from(old) + i128::from(by), overflow),
    };
    let Some(new) = fit(wanted, operation, overflow) else { return Outcome::Nil };
    for at in 0..usize::from(operation.bits) {
        let place = operation.offset as usize + at;
        let is_set = new >> (usize::from(operation.bits) - 1 - at) & 1 != 0;
        let byte = &mut value[place / 8];
        *byte = if is_set { *byte | mask(place) } else { *byte & !mask(place) };
    }
    let is_set = matches!(operation.action, BitAction::Set(..));
    Outcome::Integer(if is_set { old } else { new })
}

/// The integer that an operation names.
pub(super) fn integer(value: Content<'_>, operation: &BitOperation) -> i64 {
    let (_, window, BitOperation { offset, bits, signed, .. }) = window(value, operation);
    let window = Content::Whole(&window);
    let places = (0..usize::from(bits)).map(|at| bit(window, offset as usize + at));
    let number = places.fold(0_u64, |number, bit| number << 1 | u64::from(bit));
    let unused = 64 - u32::from(bits);
    // An arithmetic shift back repeats the sign.
    if signed { (number << unused).cast_signed() >> unused } else { number.cast_signed() }
}

/// The number that an operation writes; `None` if it must write none.
fn fit(number: i128, operation: &BitOperation, overflow: Overflow) -> Option<i64> {
    let bits = u32::from(operation.bits);
    let (least, greatest) = match operation.signed {
        true => (-(1_i128 << (bits - 1)), (1_i128 << (bits - 1)) - 1),
        false => (0, (1_i128 << bits) - 1),
    };
    if (least..=greatest).contains(&number) {
        return Some(number as i64);
    }
    match overflow {
        Overflow::Wrap => {
            let wrapped = number.rem_euclid(1 << bits);
            Some(if wrapped > greatest { wrapped - (1 << bits) } else { wrapped } as i64)
        }
        Overflow::Saturate => Some(number.clamp(least, greatest) as i64),
        Overflow::Fail => None,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn plain(value: &[u8]) -> Vec<bool> {
        (0..value.len() * 8).map(|at| value[at / 8] >> (7 - at % 8) & 1 == 1).collect()
    }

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

    #[test]
    fn integers_wrap_saturate_or_fail() {
        let mut value = vec![0; 9];
        let mut run = |signed, bits, offset, action| {
            operate(&mut value, &BitOperation { action, signed, bits, offset })
        };
        let (wrap, saturate, fail) = (Overflow::Wrap, Overflow::Saturate, Overflow::Fail);
        assert_eq!(run(true, 8, 0, BitAction::Set(255, wrap)), Outcome::Integer(0));
        assert_eq!(run(true, 8, 0, BitAction::Get), Outcome::Integer(-1));
        assert_eq!(run(false, 8, 0, BitAction::Get), Outcome::Integer(255));
        assert_eq!(run(false, 8, 0, BitAction::Increment(10, wrap)), Outcome::Integer(9));
        assert_eq!(run(false, 8, 0, BitAction::Increment(-10, saturate)), Outcome::Integer(0));
        assert_eq!(run(true, 8, 0, BitAction::Increment(200, saturate)), Outcome::Integer(127));
        assert_eq!(run(true, 8, 0, BitAction::Increment(1, fail)), Outcome::Nil);
        assert_eq!(run(true, 8, 0, BitAction::Increment(1, wrap)), Outcome::Integer(-128));
        assert_eq!(run(true, 64, 5, BitAction::Set(i64::MIN, wrap)), Outcome::Integer(0));
        assert_eq!(run(true, 64, 5, BitAction::Increment(-1, wrap)), Outcome::Integer(i64::MAX));
        assert_eq!(run(false, 63, 6, BitAction::Get), Outcome::Integer(i64::MAX));
    }

    proptest! {
        #[test]
        fn counting_and_finding_agree_with_a_list_of_bits(
            value in prop::collection::vec(prop_oneof![Just(0), Just(255), any::<u8>()], 0..30),
            start in -260..260_i64,
            end in prop::option::of(-260..260_i64),
            in_bits: bool,
        ) {
            let (span, bits) = (BitSpan { start, end, in_bits }, plain(&value));
            let places: Vec<usize> = match bits_of(value.len(), span) {
                Some((first, last)) => (first..=last).collect(),
                None => Vec::new(),
            };
            let is_none = end.is_some_and(|end| is_reversed(start, end));
            let ones = places.iter().filter(|&&at| bits[at] && !is_none).count();
            prop_assert_eq!(count(Content::Whole(&value), span), ones as i64);
            for wanted in [false, true] {
                let first = places.iter().find(|&&at| bits[at] == wanted);
                let behind = if wanted || end.is_some() || places.is_empty() {
                    -1
                } else {
                    bits.len() as i64
                };
                let expected = first.map_or(behind, |&at| at as i64);
                prop_assert_eq!(find(Content::Whole(&value), wanted, span), expected);
            }
        }

        #[test]
        fn what_is_written_is_read_back(
            before in prop::collection::vec(any::<u8>(), 20),
            signed: bool,
            bits in 1..=63_u8,
            offset in 0..90_u32,
            number: i64,
        ) {
            let mut value = before.clone();
            let set = BitAction::Set(number, Overflow::Wrap);
            let operation = BitOperation { action: set, signed, bits, offset };
            let old = integer(Content::Whole(&value), &operation);
            prop_assert_eq!(operate(&mut value, &operation), Outcome::Integer(old));
            let kept = |value: &[u8]| {
                let mut bits_of_value = plain(value);
                bits_of_value.drain(offset as usize..offset as usize + usize::from(bits));
                bits_of_value
            };
            prop_assert_eq!(kept(&value), kept(&before), "other bits stay");
            let read = integer(Content::Whole(&value), &operation);
            prop_assert_eq!((read ^ number) << (64 - u32::from(bits)), 0);
        }
    }
}
