//! The compression of up to 32 samples: their number, their [`Scale`], and two columns with the
//! differences of their timestamps and of their values.
//!
//! Clients send decimals, and 21.7 differs from 21.8 in some 45 bits. So a block stores 217 and 218
//! if that gives back the same bits for all its values.

use super::column;
use super::sample::{Float, Sample};

/// The most samples of a block.
pub const BLOCK_SAMPLES: usize = column::COUNT_MAX;

/// The factors of the decimal scales. The tag of such a scale is its position here.
const POWERS: [f64; 13] = [1.0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12];

/// The tag of the binary scale that drops no bit.
const BINARY: u8 = 64;

/// Stands for the scale in a block of packed samples.
const UNCOMPRESSED: u8 = 128;

/// A flag in the number of samples: the second column has the values, and not their differences.
/// That saves a bit of each if they are noise.
const ABSOLUTE: u8 = 0x80;

/// A shorter column of differences is not worth that attempt.
const NOISE_LEN_MIN: usize = 4 * BLOCK_SAMPLES;

/// A mapping of values to integers.
#[derive(Clone, Copy)]
enum Scale {
    /// The value times this factor.
    Decimal(f64),
    /// The bits of the value without this many zeros at their end, as a float of 32 bits has them.
    Binary(u8),
}

impl Scale {
    /// The shortest scale that loses nothing of these values, and its tag.
    fn choose(samples: &[Sample]) -> (u8, Scale) {
        for (tag, scale) in (0..).zip(POWERS.map(Scale::Decimal)) {
            let is_exact = |it: f64| scale.value(scale.integer(it)).to_bits() == it.to_bits();
            if samples.iter().all(|sample| is_exact(sample.value)) {
                return (tag, scale);
            }
        }
        let used = samples.iter().fold(1_u64 << 63, |used, it| used | Float(it.value).bits());
        let zeros = used.trailing_zeros() as u8;
        (BINARY + zeros, Scale::Binary(zeros))
    }

    fn of_tag(tag: u8) -> Option<Scale> {
        match tag {
            BINARY..UNCOMPRESSED => Some(Scale::Binary(tag - BINARY)),
            _ => POWERS.get(usize::from(tag)).copied().map(Scale::Decimal),
        }
    }

    #[inline]
    fn integer(self, value: f64) -> i64 {
        match self {
            // `round` would be a call into the C library.
            Scale::Decimal(factor) => (value * factor + 0.5_f64.copysign(value)) as i64,
            Scale::Binary(zeros) => (Float(value).bits() >> zeros).cast_signed(),
        }
    }

    #[inline]
    fn value(self, integer: i64) -> f64 {
        match self {
            Scale::Decimal(factor) => integer as f64 / factor,
            Scale::Binary(zeros) => f64::from_bits(integer.cast_unsigned() << zeros),
        }
    }
}

/// Appends the block of the samples that follow `previous`.
pub fn put(out: &mut Vec<u8>, previous: Sample, samples: &[Sample], is_compressed: bool) {
    let start = out.len();
    out.push(samples.len() as u8);
    if !is_compressed {
        out.push(UNCOMPRESSED);
        return samples.iter().for_each(|sample| out.extend_from_slice(&sample.pack()));
    }
    let (tag, scale) = Scale::choose(samples);
    let [mut gaps, mut changes, mut integers] = [[0; BLOCK_SAMPLES]; 3];
    let (mut timestamp, mut integer) = (previous.timestamp, scale.integer(previous.value));
    for (at, sample) in samples.iter().enumerate() {
        let next = scale.integer(sample.value);
        gaps[at] = sample.timestamp.wrapping_sub(timestamp).cast_signed();
        (changes[at], integers[at]) = (next.wrapping_sub(integer), next);
        (timestamp, integer) = (sample.timestamp, next);
    }
    out.push(tag);
    column::put(out, &gaps[..samples.len()]);
    let changes_start = out.len();
    column::put(out, &changes[..samples.len()]);
    let of_changes = changes_start..out.len();
    if of_changes.len() >= NOISE_LEN_MIN {
        column::put(out, &integers[..samples.len()]);
        if out.len() - of_changes.end < of_changes.len() {
            out.drain(of_changes);
            out[start] |= ABSOLUTE;
        } else {
            out.truncate(of_changes.end);
        }
    }
}

/// Fills `samples` from blocks. `None` unless the blocks are sound, and the timestamps rise.
pub fn take_all(mut input: &[u8], first: Sample, mut samples: &mut [Sample]) -> Option<()> {
    let [mut gaps, mut changes] = [[0_i64; BLOCK_SAMPLES]; 2];
    let (mut previous, mut rises, total) = (first, 0, samples.len());
    while !samples.is_empty() {
        let (head, tag) = (*input.split_off_first()?, *input.split_off_first()?);
        let count = usize::from(head & !ABSOLUTE);
        let (gaps, changes) = (gaps.get_mut(..count)?, changes.get_mut(..count)?);
        let block = samples.split_off_mut(..count)?;
        if tag == UNCOMPRESSED {
            for sample in block {
                *sample = Sample::unpack(input.split_off(..Sample::LEN)?.first_chunk()?);
                rises += usize::from(previous.timestamp < sample.timestamp);
                previous = *sample;
            }
            continue;
        }
        let (scale, interval) = (Scale::of_tag(tag)?, column::take_constant(&mut input));
        if interval.is_none() {
            column::take(&mut input, gaps)?;
        }
        column::take(&mut input, changes)?;
        if let Some(interval) = interval {
            if let (1.., 0, Scale::Decimal(factor)) = (interval, head & ABSOLUTE, scale)
                && let (Some(block), Some(changes)) =
                    (block.first_chunk_mut(), changes.first_chunk())
            {
                fill_regular(block, previous, interval, changes, factor)?;
                (previous, rises) = (block[BLOCK_SAMPLES - 1], rises + count);
                continue;
            }
            gaps.fill(interval);
        }
        let mut integer = scale.integer(previous.value);
        let kept = if head & ABSOLUTE == 0 { !0 } else { 0 };
        for (at, sample) in block.iter_mut().enumerate() {
            let timestamp = previous.timestamp.wrapping_add_signed(gaps[at]);
            rises += usize::from(previous.timestamp < timestamp);
            integer = changes[at].wrapping_add(integer & kept);
            previous = Sample { timestamp, value: scale.value(integer) };
            *sample = previous;
        }
    }
    // The first sample follows itself.
    (rises + 1 == total).then_some(())
}

/// Fills the usual block: decimals at one positive interval. `None` if a timestamp overflows.
#[inline]
fn fill_regular(
    block: &mut [Sample; BLOCK_SAMPLES],
    previous: Sample,
    interval: i64,
    changes: &[i64; BLOCK_SAMPLES],
    factor: f64,
) -> Option<()> {
    let scale = Scale::Decimal(factor);
    let (mut timestamp, mut integer) = (previous.timestamp, scale.integer(previous.value));
    timestamp.checked_add_signed(interval.checked_mul(BLOCK_SAMPLES as i64)?)?;
    for (sample, change) in block.iter_mut().zip(changes) {
        (timestamp, integer) =
            (timestamp + interval.cast_unsigned(), integer.wrapping_add(*change));
        *sample = Sample { timestamp, value: scale.value(integer) };
    }
    Some(())
}
