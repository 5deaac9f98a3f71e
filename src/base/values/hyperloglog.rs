//! HyperLogLogs: texts in Redis's format that estimate the number of distinct elements.
//!
//! The hash of an element chooses one of 16,384 registers, which keeps the longest run of zeros
//! that it has seen in the rest of a hash. A text has a head of 16 bytes: `HYLL`, the encoding,
//! three zeros, and a cached count whose highest bit marks it as stale. The registers follow:
//!
//! | encoding | bytes |
//! |---|---|
//! | dense | 6 bits for each register, the lowest bits first |
//! | sparse | runs: `00xxxxxx` or `01xxxxxx xxxxxxxx` of zeros, `1vvvvvxx` of a value; all less 1 |
//!
//! A client can SET any bytes, so nothing here trusts them.

/// The number of registers.
pub const REGISTERS: usize = 1 << INDEX_BITS;

/// The length of the head.
pub const HEAD_LEN: usize = 16;

/// No valid text is longer: a sparse one with two bytes for each register.
pub const LEN_MAX: usize = HEAD_LEN + 2 * REGISTERS;

const INDEX_BITS: u32 = 14;
const DENSE_LEN: usize = HEAD_LEN + REGISTERS * 6 / 8;

/// The place of the encoding in the head, and its values.
const ENCODING: usize = 4;
const DENSE: u8 = 0;
const SPARSE: u8 = 1;

/// The bit of the head's last byte that marks the cached count as stale.
const STALE: u8 = 0x80;

/// The highest value that the sparse encoding holds.
const SPARSE_VALUE_MAX: u8 = 32;

/// The text without any element: one run of zeros.
const EMPTY: &[u8] = b"HYLL\x01\0\0\0\0\0\0\0\0\0\0\0\x7f\xff";

/// The number of a register, and a value for it.
pub type Register = (u16, u8);

/// The runs of a sparse text do not cover the registers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Corrupt;

/// A text with the head of a HyperLogLog.
#[derive(Clone, Copy, Debug)]
pub struct HyperLogLog<'a>(&'a [u8]);

/// Neighbouring registers with the same value, in a sparse text.
#[derive(Clone, Copy, Debug)]
pub struct Run {
    /// The value.
    pub value: u8,
    /// The number of registers.
    pub len: usize,
    /// True if it takes two bytes.
    pub is_wide: bool,
}

impl Default for HyperLogLog<'_> {
    fn default() -> Self {
        HyperLogLog(EMPTY)
    }
}

impl<'a> HyperLogLog<'a> {
    /// The HyperLogLog in a text, if it has the head of one.
    pub fn of(text: &'a [u8]) -> Option<HyperLogLog<'a>> {
        let has_head = text.len() >= HEAD_LEN && text.starts_with(b"HYLL");
        let fits = |encoding| encoding == SPARSE || encoding == DENSE && text.len() == DENSE_LEN;
        (has_head && fits(text[ENCODING])).then_some(HyperLogLog(text))
    }

    /// True in the dense encoding.
    pub fn is_dense(self) -> bool {
        self.0[ENCODING] == DENSE
    }

    /// The runs of a sparse text. A run without its second byte is too long for any text.
    pub fn runs(self) -> impl Iterator<Item = Run> {
        let mut bytes = self.0[HEAD_LEN..].iter().map(|byte| usize::from(*byte));
        std::iter::from_fn(move || {
            let first = bytes.next()?;
            let (value, len) = match first >> 6 {
                0 => (0, first),
                1 => (0, bytes.next().map_or(REGISTERS, |low| (first & 63) << 8 | low)),
                _ => ((first >> 2 & 31) as u8 + 1, first & 3),
            };
            Some(Run { value, len: len + 1, is_wide: first >> 6 == 1 })
        })
    }

    /// Calls `see` with the number and value of each register that is not zero, in order.
    pub fn for_each(self, mut see: impl FnMut(usize, u8)) -> Result<(), Corrupt> {
        let mut index = 0;
        if self.is_dense() {
            // Three bytes hold four registers.
            for &[low, middle, high] in self.0[HEAD_LEN..].as_chunks().0 {
                let (mut bits, mut at) = (u32::from_le_bytes([low, middle, high, 0]), index);
                while bits > 0 {
                    if bits & 63 > 0 {
                        see(at, bits as u8 & 63);
                    }
                    (bits, at) = (bits >> 6, at + 1);
                }
                index += 4;
            }
            return Ok(());
        }
        for Run { value, len, .. } in self.runs() {
            if index + len > REGISTERS {
                return Err(Corrupt);
            }
            if value > 0 {
                (index..index + len).for_each(|at| see(at, value));
            }
            index += len;
        }
        if index == REGISTERS { Ok(()) } else { Err(Corrupt) }
    }

    /// The estimated number of elements. Like Redis, it believes a cached count.
    pub fn count(self) -> Result<i64, Corrupt> {
        let cached = self.0[8..HEAD_LEN].try_into().map(i64::from_le_bytes);
        if let Ok(count @ 0..) = cached {
            return Ok(count);
        }
        let mut histogram = Histogram::default();
        self.for_each(|_, value| histogram.add(value))?;
        Ok(histogram.estimate())
    }

    /// The text in which the registers have at least these values; `None` if they have them
    /// already. A sparse text becomes dense beyond `sparse_len_max` bytes.
    pub fn raised(
        self,
        values: &[Register],
        sparse_len_max: usize,
    ) -> Result<Option<Vec<u8>>, Corrupt> {
        if self.is_dense() {
            let is_higher = |&(index, value): &Register| value > dense_value(self.0, index);
            return Ok(values.iter().any(is_higher).then(|| dense_with(self.stale(), values)));
        }
        let mut all = self.registers()?;
        let is_higher = |&(index, value): &Register| {
            let at = all.binary_search_by_key(&index, |(index, _)| *index);
            !at.is_ok_and(|at| value <= all[at].1)
        };
        if !values.iter().any(is_higher) {
            return Ok(None);
        }
        all.extend_from_slice(values);
        // The stable sort makes use of the order that most of them have. The highest value stays.
        all.sort_by_key(|&(index, value)| (index, u8::MAX - value));
        all.dedup_by_key(|(index, _)| *index);
        let sparse = self.sparse_of(&all).filter(|text| text.len() <= sparse_len_max);
        Ok(Some(sparse.unwrap_or_else(|| self.dense_of(&all))))
    }

    /// The same registers in the dense encoding.
    pub fn dense(self) -> Result<Vec<u8>, Corrupt> {
        Ok(self.dense_of(&self.registers()?))
    }

    /// A copy whose cached count is marked as stale.
    pub fn stale(self) -> Vec<u8> {
        let mut text = self.0.to_vec();
        text[HEAD_LEN - 1] |= STALE;
        text
    }

    /// The registers that are not zero, in order.
    fn registers(self) -> Result<Vec<Register>, Corrupt> {
        let mut all = Vec::with_capacity(self.0.len());
        self.for_each(|index, value| all.push((index as u16, value))).map(|()| all)
    }

    /// The head of a changed text.
    fn head(self, encoding: u8) -> Vec<u8> {
        let mut head = HyperLogLog(&self.0[..HEAD_LEN]).stale();
        head[ENCODING] = encoding;
        head
    }

    fn dense_of(self, registers: &[Register]) -> Vec<u8> {
        let mut text = self.head(DENSE);
        text.resize(DENSE_LEN, 0);
        dense_with(text, registers)
    }

    /// The sparse text of registers in order; `None` if a value is too high for one.
    fn sparse_of(self, registers: &[Register]) -> Option<Vec<u8>> {
        let (mut text, mut next) = (self.head(SPARSE), 0);
        let put_zeros = |text: &mut Vec<u8>, len: usize| match len {
            0 => {}
            1..=64 => text.push(len as u8 - 1),
            _ => text.extend((0x4000 | (len as u16 - 1)).to_be_bytes()),
        };
        let are_one_run = |a: &Register, b: &Register| (a.0 + 1, a.1) == *b;
        for run in registers.chunk_by(are_one_run).flat_map(|run| run.chunks(4)) {
            let (index, value) = (usize::from(run[0].0), run[0].1);
            if value > SPARSE_VALUE_MAX {
                return None;
            }
            put_zeros(&mut text, index - next);
            text.push(0x80 | (value - 1) << 2 | (run.len() as u8 - 1));
            next = index + run.len();
        }
        put_zeros(&mut text, REGISTERS - next);
        Some(text)
    }
}

/// The place of the three bytes that hold a register in a dense text, and its place in them.
fn dense_place(index: u16) -> (usize, u16) {
    (HEAD_LEN + usize::from(index / 4) * 3, index % 4 * 6)
}

fn dense_value(text: &[u8], index: u16) -> u8 {
    let (at, shift) = dense_place(index);
    (u32::from_le_bytes([text[at], text[at + 1], text[at + 2], 0]) >> shift & 63) as u8
}

/// A dense text in which the registers have at least these values.
fn dense_with(mut text: Vec<u8>, values: &[Register]) -> Vec<u8> {
    for &(index, value) in values {
        let (old, (at, shift)) = (dense_value(&text, index), dense_place(index));
        let flipped = (u32::from(old ^ old.max(value)) << shift).to_le_bytes();
        text[at..at + 3].iter_mut().zip(flipped).for_each(|(byte, flipped)| *byte ^= flipped);
    }
    text
}

/// The register that an element chooses, and its value for it.
pub fn register_of(element: &[u8]) -> Register {
    let hash = murmur(element);
    let rest = hash >> INDEX_BITS | 1 << (64 - INDEX_BITS);
    ((hash % REGISTERS as u64) as u16, rest.trailing_zeros() as u8 + 1)
}

/// MurmurHash64A with Redis's seed.
fn murmur(bytes: &[u8]) -> u64 {
    const FACTOR: u64 = 0xc6a4_a793_5bd1_e995;
    let fold = |number: u64| number ^ number >> 47;
    let mut hash = 0xadc8_3b19 ^ (bytes.len() as u64).wrapping_mul(FACTOR);
    let (words, rest) = bytes.as_chunks();
    for word in words {
        let mixed = fold(u64::from_le_bytes(*word).wrapping_mul(FACTOR)).wrapping_mul(FACTOR);
        hash = (hash ^ mixed).wrapping_mul(FACTOR);
    }
    if !rest.is_empty() {
        let word = rest.iter().rev().fold(0, |word, byte| word << 8 | u64::from(*byte));
        hash = (hash ^ word).wrapping_mul(FACTOR);
    }
    fold(fold(hash).wrapping_mul(FACTOR))
}

/// The number of registers with each value.
#[derive(Debug)]
pub struct Histogram([u32; 64]);

impl Default for Histogram {
    fn default() -> Histogram {
        Histogram(std::array::from_fn(|value| if value == 0 { REGISTERS as u32 } else { 0 }))
    }
}

impl Histogram {
    /// Gives one of the empty registers this value.
    pub fn add(&mut self, value: u8) {
        self.0[0] -= 1;
        self.0[usize::from(value)] += 1;
    }

    /// The number of elements, by Ertl's estimator ("New cardinality estimation algorithms for
    /// HyperLogLog sketches", algorithm 6). It needs only operations that all machines round alike.
    pub fn estimate(&self) -> i64 {
        const HIGHEST: usize = 65 - INDEX_BITS as usize;
        let (all, count) = (REGISTERS as f64, |value: usize| f64::from(self.0[value]));
        let mut sum = all * tau((all - count(HIGHEST)) / all);
        for value in (1..HIGHEST).rev() {
            sum = (sum + count(value)) * 0.5;
        }
        sum += all * sigma(count(0) / all);
        (0.5 / std::f64::consts::LN_2 * all * all / sum).round() as i64
    }
}

/// Ertl's correction for the share of registers that are empty.
fn sigma(share: f64) -> f64 {
    if share == 1.0 {
        return f64::INFINITY;
    }
    let (mut power, mut factor, mut sum) = (share, 1.0, share);
    loop {
        power *= power;
        let next = sum + power * factor;
        if next == sum {
            return sum;
        }
        (sum, factor) = (next, factor * 2.0);
    }
}

/// Ertl's correction for the share of registers that are not full.
fn tau(share: f64) -> f64 {
    if share == 0.0 || share == 1.0 {
        return 0.0;
    }
    let (mut root, mut factor, mut sum) = (share, 1.0, 1.0 - share);
    loop {
        (root, factor) = (root.sqrt(), factor * 0.5);
        let next = sum - (1.0 - root) * (1.0 - root) * factor;
        if next == sum {
            return sum / 3.0;
        }
        sum = next;
    }
}

/// PFSELFTEST: true if both encodings count up to 100,000 elements alike, and within five standard
/// errors.
pub fn passes_self_test() -> bool {
    let counts = |count: u32, sparse_len_max| {
        let values: Vec<_> = (0..count).map(|at| register_of(&at.to_le_bytes())).collect();
        let text = HyperLogLog::default().raised(&values, sparse_len_max).ok()??;
        HyperLogLog::of(&text).filter(|it| it.is_dense() == (sparse_len_max == 0))?.count().ok()
    };
    [1, 10, 100, 1_000, 10_000, 100_000].into_iter().all(|count| {
        let is_near = |found: i64| found.abs_diff(count.into()) <= u64::from(count) / 25;
        let dense = counts(count, 0);
        dense.is_some_and(is_near) && dense == counts(count, LEN_MAX)
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_text_has_the_bytes_of_redis() {
        let values = [b"a", b"b", b"c"].map(|element| register_of(element));
        let text = HyperLogLog::default().raised(&values, 3000).unwrap().unwrap();
        assert_eq!(text, b"HYLL\x01\0\0\0\0\0\0\0\0\0\0\x80`\xf3\x80P\xb1\x84K\xfb\x80BZ");
        assert_eq!(HyperLogLog::of(&text).unwrap().count(), Ok(3));
        assert_eq!(HyperLogLog::of(&text).unwrap().raised(&values, 3000), Ok(None));
    }

    #[test]
    fn the_self_test_passes() {
        assert!(passes_self_test());
    }

    #[test]
    fn runs_must_cover_the_registers_exactly() {
        for runs in [&b""[..], b"\x7f", b"\x7f\xfe", b"\x7f\xff\0", b"\x7f\xfe\x81"] {
            let text = [&HyperLogLog::default().head(SPARSE), runs].concat();
            let corrupt = HyperLogLog::of(&text).unwrap();
            assert_eq!(corrupt.count(), Err(Corrupt));
            assert_eq!(corrupt.raised(&[(0, 1)], 3000), Err(Corrupt));
        }
    }

    #[test]
    fn registers_that_no_element_can_fill_have_some_count() {
        for byte in [0xff, 0xf3, 0xcf] {
            let mut text = HyperLogLog::default().head(DENSE);
            text.resize(DENSE_LEN, byte);
            assert!(HyperLogLog::of(&text).unwrap().count().is_ok());
        }
    }

    proptest! {
        #[test]
        fn both_encodings_keep_the_highest_values(
            rounds in prop::collection::vec(prop::collection::vec(
                (
                    prop_oneof![0..12_u16, 16_380..16_384_u16, 0..16_384_u16],
                    prop_oneof![9 => 1..3_u8, 1 => 1..40_u8],
                ),
                0..20,
            ), 1..4),
            sparse_len_max in 0..100_usize,
        ) {
            let (mut text, mut model) = (EMPTY.to_vec(), std::collections::BTreeMap::new());
            for values in rounds {
                let before = model.clone();
                for &(index, value) in &values {
                    model.insert(index, value.max(model.get(&index).copied().unwrap_or(0)));
                }
                let counter = HyperLogLog::of(&text).unwrap();
                let raised = counter.raised(&values, sparse_len_max).unwrap();
                prop_assert_eq!(raised.is_some(), model != before);
                text = raised.unwrap_or(text);
                let registers = HyperLogLog::of(&text).unwrap().registers().unwrap();
                prop_assert_eq!(registers, Vec::from_iter(model.clone()));
            }
        }
    }
}
