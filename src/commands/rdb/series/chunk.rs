//! The chunks of a time series in RDB.
//!
//! | chunk | integer fields before its bytes |
//! |---|---|
//! | uncompressed | first timestamp, count, length |
//! | compressed | length, count, used bits, first value, first timestamp, the final [`State`] |
//!
//! An uncompressed sample is a timestamp and a double, both little-endian. The compressed samples
//! after the first are Gorilla's (Pelkonen et al., 2015), with the lowest bit of each field first:
//!
//! | bits | meaning |
//! |---|---|
//! | up to six ones; a zero after fewer | the change of the interval follows: see [`WIDTHS`] |
//! | 0 | the value repeats |
//! | 1 0 | its XOR with the previous one follows, in the previous window |
//! | 1 1 | the same after a new window: leading zeros in 5 bits, its width less one in 6 |

use nodesync_base::values::time_series::Sample;

use crate::rdb::error::Error;
use crate::rdb::module_fields::{Field, Fields};

/// The bits of a signed change of the interval, by the number of ones before it.
const WIDTHS: [u32; 7] = [0, 5, 8, 11, 15, 32, 64];

/// Redis allows no lower CHUNK_SIZE.
const LEN_MIN: usize = 48;

/// The most bytes of a compressed sample.
const SAMPLE_LEN_MAX: usize = 19;

const BAD_CHUNK: Error = Error::Damaged("chunk of a time series");

/// The latest sample of a compressed chunk, and what else the next one refers to.
#[derive(Clone, Copy)]
struct State {
    timestamp: u64,
    interval: u64,
    value: u64,
    /// The bits above and below the window. At first the window is empty.
    leading: u32,
    trailing: u32,
}

impl State {
    fn first(timestamp: u64, value: u64) -> State {
        State { timestamp, interval: 0, value, leading: 32, trailing: 32 }
    }

    fn width(self) -> u32 {
        u64::BITS - self.leading - self.trailing
    }
}

/// The lowest `width` bits of a number as a signed one.
fn sign_extended(bits: u64, width: u32) -> u64 {
    let rest = u64::BITS - width;
    bits.unbounded_shl(rest).cast_signed().unbounded_shr(rest).cast_unsigned()
}

fn lowest(bits: u64, width: u32) -> u64 {
    bits & !u64::MAX.unbounded_shl(width)
}

#[derive(Default)]
struct Bits {
    bytes: Vec<u8>,
    position: usize,
}

impl Bits {
    fn take(&mut self, width: u32) -> Option<u64> {
        let start = self.position;
        self.position += width as usize;
        let bytes = self.bytes.get(start / 8..self.position.div_ceil(8))?;
        let word = bytes.iter().rfold(0, |word: u128, byte| word << 8 | u128::from(*byte));
        Some(lowest((word >> (start % 8)) as u64, width))
    }

    /// The bytes must have space for two more words.
    fn put(&mut self, bits: u64, width: u32) {
        let start = self.position;
        self.position += width as usize;
        let rest = &mut self.bytes[start / 8..];
        let word = u128::from(lowest(bits, width)) << (start % 8) | u128::from(rest[0]);
        rest[..size_of::<u128>()].copy_from_slice(&word.to_le_bytes());
    }

    fn take_sample(&mut self, state: &mut State) -> Option<()> {
        let mut ones = 0;
        while ones + 1 < WIDTHS.len() && self.take(1)? == 1 {
            ones += 1;
        }
        let change = sign_extended(self.take(WIDTHS[ones])?, WIDTHS[ones]);
        state.interval = state.interval.wrapping_add(change);
        state.timestamp = state.timestamp.wrapping_add(state.interval);
        if self.take(1)? == 1 {
            if self.take(1)? == 1 {
                state.leading = self.take(5)? as u32;
                state.trailing =
                    (u64::BITS - state.leading).checked_sub(self.take(6)? as u32 + 1)?;
            }
            state.value ^= self.take(state.width())? << state.trailing;
        }
        Some(())
    }

    fn put_sample(&mut self, state: &mut State, sample: Sample) {
        let interval = sample.timestamp.wrapping_sub(state.timestamp);
        let change = interval.wrapping_sub(state.interval);
        let ones =
            WIDTHS.iter().take_while(|width| sign_extended(change, **width) != change).count();
        self.put((1 << ones) - 1, (ones + 1).min(WIDTHS.len() - 1) as u32);
        self.put(change, WIDTHS[ones]);
        let xor = state.value ^ sample.value.to_bits();
        *state =
            State { timestamp: sample.timestamp, interval, value: state.value ^ xor, ..*state };
        self.put((xor != 0).into(), 1);
        if xor == 0 {
            return;
        }
        let own = State {
            leading: xor.leading_zeros().min(31),
            trailing: xor.trailing_zeros(),
            ..*state
        };
        let fits = own.leading >= state.leading && own.trailing >= state.trailing;
        // The description of a window takes 11 bits.
        let needs_window = !fits || own.width() + 11 < state.width();
        self.put(needs_window.into(), 1);
        if needs_window {
            *state = own;
            self.put(own.leading.into(), 5);
            self.put((own.width() - 1).into(), 6);
        }
        self.put(xor >> state.trailing, state.width());
    }
}

/// The samples of a chunk that are not read yet.
#[derive(Default)]
pub struct Chunk {
    bits: Bits,
    unread: u64,
    /// Of a compressed chunk: its next sample, and the used bits, timestamp and value at its end.
    compressed: Option<(State, [u64; 3])>,
}

impl Chunk {
    pub fn read(input: &mut dyn Fields, is_compressed: bool) -> Result<Chunk, Error> {
        let mut head = [0; 10];
        for number in &mut head[..if is_compressed { 10 } else { 3 }] {
            *number = input.integer()?;
        }
        let [_, unread, used, value, timestamp, last_timestamp, _, last_value, ..] = head;
        let ends = (State::first(timestamp, value), [used, last_timestamp, last_value]);
        let bits = Bits { bytes: input.text()?, position: 0 };
        Ok(Chunk { bits, unread, compressed: is_compressed.then_some(ends) })
    }

    pub fn next_sample(&mut self) -> Result<Option<Sample>, Error> {
        if self.unread == 0 {
            return Ok(None);
        }
        self.unread -= 1;
        let (timestamp, value) = self.take().ok_or(BAD_CHUNK)?;
        Ok(Some(Sample { timestamp, value: f64::from_bits(value) }))
    }

    fn take(&mut self) -> Option<(u64, u64)> {
        let Some((state, end)) = &mut self.compressed else {
            return self.bits.take(64).zip(self.bits.take(64));
        };
        let State { timestamp, value, .. } = *state;
        if self.unread > 0 {
            self.bits.take_sample(state)?;
        } else if *end != [self.bits.position as u64, timestamp, value] {
            // The format has no public description, so each chunk must prove our reading of it.
            return None;
        }
        Some((timestamp, value))
    }
}

/// The fields of a chunk with these samples, and without space for many more.
pub fn chunk_fields(samples: &[Sample], is_compressed: bool) -> Vec<Field> {
    let first = samples
        .first()
        .map_or(State::first(0, 0), |it| State::first(it.timestamp, it.value.to_bits()));
    let (mut bits, mut last) =
        (Bits { bytes: vec![0; (samples.len() + 1) * SAMPLE_LEN_MAX], position: 0 }, first);
    for (number, sample) in samples.iter().enumerate() {
        if !is_compressed {
            bits.put(sample.timestamp, 64);
            bits.put(sample.value.to_bits(), 64);
        } else if number > 0 {
            bits.put_sample(&mut last, *sample);
        }
    }
    // Redis works on whole words, or on whole samples.
    bits.bytes.resize((bits.position / 8 + 1).next_multiple_of(16).max(LEN_MIN), 0);
    let (len, count) = (bits.bytes.len() as u64, samples.len() as u64);
    let head = if is_compressed {
        let end =
            [last.timestamp, last.interval, last.value, last.leading.into(), last.trailing.into()];
        [[len, count, bits.position as u64, first.value, first.timestamp], end].concat()
    } else {
        vec![first.timestamp, count, len]
    };
    head.into_iter().map(Field::Integer).chain([Field::String(bits.bytes)]).collect()
}
