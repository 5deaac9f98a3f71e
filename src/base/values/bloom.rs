//! Scalable Bloom filters (Almeida, Baquero, Preguiça and Hutchison, 2007).
//!
//! A filter is a row of sub-filters, and new items go into the last one. When that is full, the
//! next one gets `expansion` times its capacity and half its error rate. The first has half the
//! rate that was asked for, so the rates of all add up to less than that.
//!
//! The encoding is a header and then the bits of all sub-filters:
//!
//! | field | |
//! |---|---|
//! | magic | `NSBF` |
//! | error rate f64, capacity u64, expansion u32 | the [`BloomOptions`] |
//! | items u64 | the number of added items |
//!
//! The sub-filters follow from the header. **Their sizes and the hash functions are a part of the
//! format.** The one logarithm comes from `libm`, because C libraries round differently.

use std::f64::consts::LN_2;
use std::ops::Range;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::sketch::{
    ItemHash, Layout, Sketch, TABLE_LEN_MAX, WORD_LEN, below, header_of, table_memory,
};
use crate::codec::{ByteForm, Malformed, byte_form, owned_form};

/// The most hash functions of a sub-filter, for an error rate of 2^-128. Each sub-filter has one
/// more than the one before, so this also bounds their number.
pub const HASHES_MAX: usize = 128;

const MAGIC: &[u8] = b"NSBF";

/// The memory of a sub-filter beside its bits.
const SUB_FILTER_BYTES: usize = 64;

/// The arguments of BF.RESERVE.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BloomOptions {
    /// The bits of the error rate, an `f64` between 0 and 1.
    pub error_rate: u64,
    /// The items that the first sub-filter takes.
    pub capacity: u64,
    /// The factor from the capacity of one sub-filter to that of the next; 0 for NONSCALING.
    pub expansion: u32,
}

byte_form!(struct BloomOptions { error_rate, capacity, expansion });
owned_form!(BloomOptions);

impl BloomOptions {
    /// Those of a filter that BF.ADD creates, as in Redis.
    pub const DEFAULT: BloomOptions =
        BloomOptions { error_rate: 0.01_f64.to_bits(), capacity: 100, expansion: 2 };
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct SubFilter {
    /// Its place among the bytes of all sub-filters.
    bytes: Range<usize>,
    hashes: usize,
    own_capacity: u64,
    /// Its capacity together with that of the earlier ones.
    total_capacity: u64,
}

impl SubFilter {
    /// The bits of the item with this hash: for each the place of its byte, and its mask.
    fn probes(&self, hash: ItemHash) -> impl Iterator<Item = (usize, u8)> + use<> {
        let (start, bit_count) = (self.bytes.start, 8 * self.bytes.len() as u64);
        // With its place in the seed, no two sub-filters choose related bits.
        hash.numbers(start as u64).take(self.hashes).map(move |number| {
            let bit = below(number, bit_count);
            (start + (bit / 8) as usize, 1 << (bit % 8))
        })
    }
}

/// All of a filter but its bits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BloomLayout {
    options: BloomOptions,
    items: u64,
    /// At least one, and no more than `items` need.
    filters: Vec<SubFilter>,
}

impl Layout for BloomLayout {
    type Options = BloomOptions;

    const NAME: &'static str = "MBbloom--";
    const TAG: u8 = 5;
    const LOAD_COMMAND: &'static str = "BF.LOADCHUNK";
    const HEADER_LEN: usize = MAGIC.len() + 8 + 8 + 4 + 8;
    const OWN_MEMORY_MAX: u64 = (SUB_FILTER_BYTES * HASHES_MAX) as u64;

    fn new(options: BloomOptions) -> Option<BloomLayout> {
        let mut layout = BloomLayout { options, items: 0, filters: Vec::with_capacity(1) };
        layout.filters.push(layout.next_filter()?);
        Some(layout)
    }

    fn of_header(bytes: &[u8]) -> Result<BloomLayout, Malformed> {
        let malformed = Malformed("header of a Bloom filter");
        let (options, items) = ByteForm::from_bytes(bytes.strip_prefix(MAGIC).ok_or(malformed)?)?;
        let layout = BloomLayout::new(options).map(|empty| empty.after(items));
        layout.filter(|layout| layout.items == items).ok_or(malformed)
    }

    fn header(&self) -> Vec<u8> {
        header_of(MAGIC, &(self.options, self.items))
    }

    fn table_len(&self) -> usize {
        self.last().bytes.end
    }

    /// The hash functions of all sub-filters: the most bits that one look-up reads.
    fn count(&self) -> usize {
        self.filters.iter().map(|filter| filter.hashes).sum()
    }

    fn words_per_item(&self) -> usize {
        self.last().hashes
    }

    fn memory(&self) -> usize {
        table_memory(self.table_len() as u64) as usize + SUB_FILTER_BYTES * self.filters.len()
    }

    fn digest(&self, of_table: u64) -> u64 {
        let BloomOptions { error_rate, capacity, expansion } = self.options;
        let header = [error_rate, capacity, expansion.into(), self.items];
        xxh3_64_with_seed(header.map(u64::to_le_bytes).as_flattened(), of_table)
    }
}

impl BloomLayout {
    /// The sub-filter after the present ones. `None` if there may be no other.
    fn next_filter(&self) -> Option<SubFilter> {
        let (rate, expansion) = (f64::from_bits(self.options.error_rate), self.options.expansion);
        let (start, capacity, earlier) = match self.filters.last() {
            None => (0, self.options.capacity, 0),
            Some(last) => (
                last.bytes.end,
                last.own_capacity.checked_mul(expansion.into())?,
                last.total_capacity,
            ),
        };
        // An error rate of 2^-k needs k hash functions, and k / ln 2 bits for each item.
        let halvings = if expansion == 0 { 0 } else { self.filters.len() + 1 };
        let exponent = (halvings as f64 - libm::log2(rate)).max(1.0);
        let len = (capacity as f64 * exponent / LN_2 / 64.0).ceil() * WORD_LEN as f64;
        let is_valid = rate > 0.0 && rate < 1.0 && capacity > 0;
        let fits = exponent <= HASHES_MAX as f64 && len <= (TABLE_LEN_MAX - start) as f64;
        (is_valid && fits).then(|| SubFilter {
            bytes: start..start + len as usize,
            hashes: exponent.round() as usize,
            own_capacity: capacity,
            total_capacity: earlier + capacity,
        })
    }

    /// The layout after this many new items, or after as many of them as the limits allow.
    pub fn after(&self, count: u64) -> BloomLayout {
        let (mut layout, wanted) = (self.clone(), self.items.saturating_add(count));
        while layout.capacity() < wanted
            && let Some(next) = layout.next_filter()
        {
            layout.filters.push(next);
        }
        BloomLayout { items: wanted.min(layout.capacity()), ..layout }
    }

    /// The most memory that this many new items add.
    pub fn growth(&self, count: u64) -> u64 {
        let fits = count <= self.capacity() - self.items;
        if fits { 0 } else { (self.after(count).memory() - self.memory()) as u64 }
    }

    fn last(&self) -> &SubFilter {
        self.filters.last().expect("a filter has a sub-filter")
    }

    /// The options with which it was created.
    pub fn options(&self) -> BloomOptions {
        self.options
    }

    /// The number of items that were found to be new.
    pub fn items(&self) -> u64 {
        self.items
    }

    /// The number of items from which on it needs another sub-filter.
    pub fn capacity(&self) -> u64 {
        self.last().total_capacity
    }

    /// The number of sub-filters.
    pub fn filter_count(&self) -> usize {
        self.filters.len()
    }

    /// The figures of each sub-filter, for BF.DEBUG.
    pub fn sub_filters(&self) -> impl Iterator<Item = SubFilterInfo> {
        let is_scaling = self.options.expansion > 0;
        let mut error_rate = f64::from_bits(self.options.error_rate);
        self.filters.iter().map(move |filter| {
            error_rate /= if is_scaling { 2.0 } else { 1.0 };
            let earlier = filter.total_capacity - filter.own_capacity;
            SubFilterInfo {
                len: filter.bytes.len(),
                hashes: filter.hashes,
                capacity: filter.own_capacity,
                items: self.items.min(filter.total_capacity) - earlier,
                error_rate,
            }
        })
    }
}

/// The figures of one sub-filter.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct SubFilterInfo {
    /// Its bytes.
    pub len: usize,
    /// Its hash functions.
    pub hashes: usize,
    /// The items that it takes.
    pub capacity: u64,
    /// The items that it has.
    pub items: u64,
    /// Its error rate when it is full.
    pub error_rate: f64,
}

/// A Bloom filter.
pub type Bloom = Sketch<BloomLayout>;

/// The error for a new item if the last sub-filter is full and there may be no other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Full;

impl Bloom {
    /// False if the item was certainly never added.
    pub fn contains(&self, item: &[u8]) -> bool {
        self.has(ItemHash::of(item))
    }

    fn has(&self, hash: ItemHash) -> bool {
        let is_set = |(at, mask): (usize, u8)| self.table.piece(at)[0] & mask != 0;
        // The last sub-filters are the largest, so most items are there.
        self.layout.filters.iter().rev().any(|filter| filter.probes(hash).all(is_set))
    }

    /// Adds an item. False if it seems to be there already: then nothing changes.
    pub fn add(&mut self, item: &[u8]) -> Result<bool, Full> {
        let hash = ItemHash::of(item);
        if self.has(hash) {
            return Ok(false);
        }
        if self.layout.items == self.layout.capacity() {
            let next = self.layout.next_filter().ok_or(Full)?;
            self.table.resize(next.bytes.end);
            self.layout.filters.push(next);
        }
        self.layout.items += 1;
        for (at, mask) in self.layout.last().probes(hash) {
            self.table.set(at, &[self.table.piece(at)[0] | mask]);
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rng::Rng;
    use crate::values::ValueType;
    use crate::values::sketch::checks::*;
    use crate::values::sketch::{BadChunk, Loadable};

    fn layout(rate: f64, capacity: u64, expansion: u32) -> Option<BloomLayout> {
        BloomLayout::new(BloomOptions { error_rate: rate.to_bits(), capacity, expansion })
    }

    fn filled(rate: f64, capacity: u64, expansion: u32, count: u64) -> Bloom {
        let mut filter = Bloom::new(layout(rate, capacity, expansion).unwrap());
        (0..count).for_each(|item| _ = filter.add(&item.to_le_bytes()).unwrap());
        filter
    }

    #[test]
    fn no_item_is_lost_and_false_positives_keep_to_the_error_rate() {
        const TRIED: usize = 40_000;
        let mut rng = Rng::new(7);
        // The last filter is full after four sub-filters. In smaller ones chance would decide.
        for (rate, capacity, expansion, count) in
            [(0.01, 5_000, 0, 5_000), (0.3, 5_000, 0, 5_000), (0.02, 400, 2, 6_000)]
        {
            let mut filter = Bloom::new(layout(rate, capacity, expansion).unwrap());
            let items: Vec<_> = (0..count).map(|_| rng.bits().to_string()).collect();
            items.iter().for_each(|item| _ = filter.add(item.as_bytes()).unwrap());
            assert!(items.iter().all(|item| filter.contains(item.as_bytes())));
            let found = (0..TRIED).filter(|item| filter.contains(format!("x{item}").as_bytes()));
            let ratio = found.count() as f64 / TRIED as f64 / rate;
            // A much lower rate would mean that memory is wasted.
            assert!((0.7..1.15).contains(&ratio), "{ratio} times the rate {rate}");
        }
    }

    #[test]
    fn sizes_bits_and_digest_never_change() {
        let sizes = [(0.01, 100, 2), (0.001, 100_000, 2), (0.001, 100_000, 0), (1e-30, 1, 2)];
        let sizes = sizes.map(|(rate, capacity, by)| layout(rate, capacity, by).unwrap());
        let sizes = sizes.map(|layout| (layout.table_len(), layout.count()));
        assert_eq!(sizes, [(144, 8), (197_760, 11), (179_720, 10), (24, 101)]);
        assert_eq!(
            pinned(&filled(0.001, 3, 2, 100)),
            (568, 8_703_720_027_606_274_530, 3_126_047_974_788_475_712)
        );
        let logarithms = (1..2_000).map(|at| libm::log2(1.0 / f64::from(at * at + 1)).to_bits());
        assert_eq!(logarithms.fold(0, u64::wrapping_add), 14_656_664_289_950_758_856);
    }

    #[test]
    fn a_filter_comes_back_from_its_encoding_and_from_its_commands() {
        for filter in [filled(0.01, 10, 1, 0), filled(0.01, 10, 3, 500), filled(0.1, 700_000, 2, 9)]
        {
            assert_round_trips(&filter);
        }
    }

    #[test]
    fn a_damaged_encoding_is_refused_or_is_another_filter_that_works() {
        let works = |other: &mut Bloom| other.add(b"new").is_ok() && other.contains(b"new");
        assert_survives_damage(&filled(0.01, 4, 2, 9), works);
    }

    #[test]
    fn a_wrong_chunk_changes_nothing() {
        let mut filter = filled(0.01, 100, 2, 50);
        let before = filter.clone();
        for (iterator, len, error) in [
            (0, 8, BadChunk::Malformed),
            (8, 8, BadChunk::Malformed),
            (10, 8, BadChunk::Malformed),
            (8, 7, BadChunk::Malformed),
            (9, 0, BadChunk::Malformed),
            (153, 16, BadChunk::TooLong),
            (153, 8, BadChunk::Outside),
            (u64::MAX, 8, BadChunk::Outside),
        ] {
            assert_eq!(filter.load_chunk(iterator, &vec![255; len]), Err(error), "{iterator}");
        }
        assert_eq!(filter, before);
        filter.load_chunk(145, &[255; 16]).unwrap();
        assert_eq!(filter.digest(), Bloom::decode(&encoded(&filter)).unwrap().digest());
        assert_ne!(filter, before, "a clone keeps its own bits");
    }

    #[test]
    fn limits_hold_before_memory_is_taken() {
        for rate in [0.0, 1.0, -0.5, f64::NAN, f64::INFINITY, 1e-39] {
            assert_eq!(layout(rate, 10, 2), None, "{rate}");
        }
        assert!([0, 390_000_000, u64::MAX].iter().all(|it| layout(0.01, *it, 2).is_none()));
        assert!(layout(0.01, 389_000_000, 2).is_some());
        let last = |expansion| layout(0.01, 1, expansion).unwrap().after(u64::MAX);
        assert_eq!([0, 1, 2, u32::MAX].map(|by| last(by).filter_count()), [1, 121, 26, 1]);
        let mut filter = filled(1e-9, 2, u32::MAX, 2);
        assert_eq!((filter.add(b"new"), filter.layout.growth(1)), (Err(Full), 0));
    }
}
