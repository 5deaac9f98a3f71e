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
//! | magic | `NSBF`, so that a chunk of Redis is refused: its hash functions are others |
//! | error rate f64, capacity u64, expansion u32 | the [`BloomOptions`] |
//! | items u64 | the number of added items |
//!
//! The sub-filters follow from the header. **Their sizes and the hash functions are a part of the
//! format.** The one logarithm comes from `libm`, because C libraries round differently.

use std::borrow::Cow;
use std::f64::consts::LN_2;
use std::fmt;
use std::ops::Range;

use xxhash_rust::xxh3::{xxh3_64_with_seed, xxh3_128};

use super::{Chunks, CommandWords, ValueType, steps};
use crate::codec::{ByteForm, Malformed, Reader, byte_form};

/// The most bytes of all sub-filters together, like those of a string.
pub const BITS_LEN_MAX: usize = 512 << 20;

/// The most hash functions of a sub-filter, for an error rate of 2^-128. Each sub-filter has one
/// more than the one before, so this also bounds their number.
pub const HASHES_MAX: usize = 128;

/// The most bytes in one reply of BF.SCANDUMP.
pub const DUMP_CHUNK_LEN: usize = 256 << 10;

/// An item sets bits far apart, so pages are small.
pub const PAGE_LEN: usize = 2 << 10;
const GROUP_LEN: usize = 128;

/// The most bytes that a clone copies to set one bit: a page and the pointers of its group.
pub const COPIED_PER_BIT: usize = PAGE_LEN + 8 * GROUP_LEN;

const MAGIC: &[u8] = b"NSBF";
const HEADER_LEN: usize = MAGIC.len() + 8 + 8 + 4 + 8;

/// A sub-filter is a whole number of words, and the digest goes by words.
const WORD_LEN: usize = 8;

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
    fn probes(&self, hash: u128) -> impl Iterator<Item = (usize, u8)> + use<> {
        let (start, bit_count) = (self.bytes.start, 8 * self.bytes.len() as u128);
        // With its place in the seed, no two sub-filters choose related bits.
        let (mut state, step) = (hash as u64 ^ start as u64, (hash >> 64) as u64 | 1);
        (0..self.hashes).map(move |_| {
            steps::count(1);
            // Plain double hashing would miss low error rates in small filters, where two items
            // often share both numbers modulo the size. So each number is mixed as in SplitMix64.
            state = state.wrapping_add(step);
            let mixed = (state ^ state >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
            let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
            let bit = ((u128::from(mixed ^ mixed >> 31) * bit_count) >> 64) as u64;
            (start + (bit / 8) as usize, 1 << (bit % 8))
        })
    }
}

/// All of a filter but its bits. It tells the memory of a filter before that is taken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BloomLayout {
    options: BloomOptions,
    items: u64,
    /// At least one, and no more than `items` need.
    filters: Vec<SubFilter>,
}

impl BloomLayout {
    /// The layout of an empty filter. `None` if the options are invalid or beyond the limits.
    pub fn new(options: BloomOptions) -> Option<BloomLayout> {
        let mut layout = BloomLayout { options, items: 0, filters: Vec::with_capacity(1) };
        layout.filters.push(layout.next_filter()?);
        Some(layout)
    }

    /// Reads a header that fills `bytes`.
    pub fn of_header(bytes: &[u8]) -> Result<BloomLayout, Malformed> {
        let malformed = Malformed("header of a Bloom filter");
        let (options, items) = ByteForm::from_bytes(bytes.strip_prefix(MAGIC).ok_or(malformed)?)?;
        let layout = BloomLayout::new(options).map(|empty| empty.after(items));
        layout.filter(|layout| layout.items == items).ok_or(malformed)
    }

    fn header(&self) -> Vec<u8> {
        let mut header = MAGIC.to_vec();
        (self.options, self.items).put(&mut header);
        header
    }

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
        let fits = exponent <= HASHES_MAX as f64 && len <= (BITS_LEN_MAX - start) as f64;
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

    /// The hash functions of all sub-filters: the most bits that one look-up reads.
    pub fn hashes(&self) -> usize {
        self.filters.iter().map(|filter| filter.hashes).sum()
    }

    /// The bytes of all sub-filters.
    pub fn bits_len(&self) -> usize {
        self.last().bytes.end
    }

    /// About the memory of the filter.
    pub fn memory(&self) -> usize {
        memory(self.bits_len() as u64, self.filters.len()) as usize
    }
}

/// The bits, the heads of their pages, the sub-filters, and the fixed parts of the value.
fn memory(bits_len: u64, filter_count: usize) -> u64 {
    bits_len + bits_len / 32 + 64 * filter_count as u64 + 256
}

/// A Bloom filter.
#[derive(Clone)]
pub struct Bloom {
    /// On the heap, so that the value stays as small as a collection.
    layout: Box<BloomLayout>,
    bits: Chunks<PAGE_LEN, GROUP_LEN>,
    /// The sum of the digests of all words.
    digest: u64,
}

/// The error for a new item if the last sub-filter is full and there may be no other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Full;

/// Why a chunk was not loaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BadChunk {
    /// BF.SCANDUMP returns no chunk of this length with this iterator.
    Malformed,
    /// It begins after the end of the filter.
    Outside,
    /// It ends after the end of the filter.
    TooLong,
}

/// The digest of whole words that begin at the byte `at`. Zeros add nothing, so an empty filter of
/// any size needs no pass.
fn digest_of(at: usize, words: &[u8]) -> u64 {
    steps::count_bytes(words.len());
    let numbered = words.as_chunks::<WORD_LEN>().0.iter().zip((at / WORD_LEN) as u64..);
    let set = numbered.filter(|(word, _)| **word != [0; WORD_LEN]);
    set.map(|(word, number)| xxh3_64_with_seed(word, number)).fold(0, u64::wrapping_add)
}

fn hash(item: &[u8]) -> u128 {
    steps::count_bytes(item.len());
    xxh3_128(item)
}

impl Bloom {
    /// A filter without a set bit. Its pages share their zeros until they are written.
    pub fn new(layout: BloomLayout) -> Bloom {
        let mut bits = Chunks::default();
        bits.grow(layout.bits_len());
        Bloom { layout: Box::new(layout), bits, digest: 0 }
    }

    /// Its sizes.
    pub fn layout(&self) -> &BloomLayout {
        &self.layout
    }

    /// False if the item was certainly never added.
    pub fn contains(&self, item: &[u8]) -> bool {
        self.has(hash(item))
    }

    fn has(&self, hash: u128) -> bool {
        let is_set = |(at, mask): (usize, u8)| self.bits.piece(at)[0] & mask != 0;
        // The last sub-filters are the largest, so most items are there.
        self.layout.filters.iter().rev().any(|filter| filter.probes(hash).all(is_set))
    }

    /// Adds an item. False if it seems to be there already: then nothing changes.
    pub fn add(&mut self, item: &[u8]) -> Result<bool, Full> {
        let hash = hash(item);
        if self.has(hash) {
            return Ok(false);
        }
        if self.layout.items == self.layout.capacity() {
            let next = self.layout.next_filter().ok_or(Full)?;
            self.bits.grow(next.bytes.end);
            self.layout.filters.push(next);
        }
        self.layout.items += 1;
        for (at, mask) in self.layout.last().probes(hash) {
            let start = at - at % WORD_LEN;
            let word = self.bits.piece(start).first_chunk::<WORD_LEN>();
            let mut word = *word.expect("a page has whole words");
            // A bit that is set already must not copy a shared page.
            if word[at - start] & mask == 0 {
                word[at - start] |= mask;
                self.write(start, &word);
            }
        }
        Ok(true)
    }

    /// Overwrites whole words, and keeps the digest current.
    fn write(&mut self, mut at: usize, mut words: &[u8]) {
        while !words.is_empty() {
            let old = self.bits.piece(at);
            let (new, rest) = words.split_at(words.len().min(old.len()));
            let change = digest_of(at, new).wrapping_sub(digest_of(at, &old[..new.len()]));
            self.digest = self.digest.wrapping_add(change);
            self.bits.write(at, new);
            (at, words) = (at + new.len(), rest);
        }
    }

    /// The reply to BF.SCANDUMP: the next iterator and a chunk; `None` at the end. The iterator 0
    /// gets the header. All others are one more than the number of bytes that were dumped.
    pub fn dump_chunk(&self, iterator: u64) -> Option<(u64, Vec<u8>)> {
        let Some(at) = iterator.checked_sub(1) else { return Some((1, self.layout.header())) };
        let at = usize::try_from(at).ok().filter(|at| *at < self.bits.len())?;
        let len = DUMP_CHUNK_LEN.min(self.bits.len() - at);
        let mut chunk = vec![0; len];
        self.bits.read(at, &mut chunk);
        Some((iterator + len as u64, chunk))
    }

    /// Overwrites bits by a reply of [`Bloom::dump_chunk`] other than the header.
    pub fn load_chunk(&mut self, iterator: u64, chunk: &[u8]) -> Result<(), BadChunk> {
        let at = iterator.checked_sub(1 + chunk.len() as u64).ok_or(BadChunk::Malformed)?;
        let at = usize::try_from(at).ok().filter(|at| *at < self.bits.len());
        let at = at.ok_or(BadChunk::Outside)?;
        if chunk.len() > self.bits.len() - at {
            return Err(BadChunk::TooLong);
        }
        if chunk.is_empty() || !(at | chunk.len()).is_multiple_of(WORD_LEN) {
            return Err(BadChunk::Malformed);
        }
        self.write(at, chunk);
        Ok(())
    }
}

impl ValueType for Bloom {
    const NAME: &'static str = "MBbloom--";
    const TAG: u8 = 5;
    const LEVEL: u8 = 8;
    const REWRITE_COMMANDS: &'static [&'static str] = &["BF.LOADCHUNK"];

    fn encoded_len(&self) -> usize {
        HEADER_LEN + self.bits.len()
    }

    fn encode(&self, put: &mut dyn FnMut(&[u8])) {
        put(&self.layout.header());
        self.bits.pieces(0).for_each(put);
    }

    fn decode(bytes: &[u8]) -> Result<Bloom, Malformed> {
        let mut reader = Reader::new(bytes);
        let layout = BloomLayout::of_header(reader.take(HEADER_LEN, "header of a Bloom filter")?)?;
        let bits = reader.take(layout.bits_len(), "bits of a Bloom filter")?;
        reader.finish("end of a Bloom filter")?;
        Ok(Bloom { layout: Box::new(layout), bits: bits.into(), digest: digest_of(0, bits) })
    }

    fn digest(&self) -> u64 {
        let BloomOptions { error_rate, capacity, expansion } = self.layout.options;
        let header = [error_rate, capacity, expansion.into(), self.layout.items];
        xxh3_64_with_seed(header.map(u64::to_le_bytes).as_flattened(), self.digest)
    }

    fn memory(&self) -> usize {
        self.layout.memory()
    }

    fn memory_bound(encoded_len: u64) -> u64 {
        memory(encoded_len, HASHES_MAX)
    }

    fn count(&self) -> usize {
        self.layout.hashes()
    }

    fn copied_per_element(&self) -> usize {
        self.layout.last().hashes * COPIED_PER_BIT
    }

    fn rewrite<'a>(&'a self, key: &'a [u8], from: usize) -> impl Iterator<Item = CommandWords<'a>> {
        // The header is command 0.
        let iterator_after =
            |chunks: usize| (chunks as u64).saturating_mul(DUMP_CHUNK_LEN as u64) | 1;
        let mut iterator = from.checked_sub(1).map_or(0, iterator_after);
        std::iter::from_fn(move || {
            let (next, chunk) = self.dump_chunk(iterator)?;
            iterator = next;
            let name = Cow::from(Bloom::REWRITE_COMMANDS[0].as_bytes());
            Some(vec![name, key.into(), next.to_string().into_bytes().into(), chunk.into()])
        })
    }

    fn replay(built: Option<Bloom>, command: &[Vec<u8>]) -> Result<Bloom, Malformed> {
        let malformed = Malformed("chunk of a Bloom filter");
        let [_, _, iterator, chunk] = command else { return Err(malformed) };
        let iterator = str::from_utf8(iterator).ok().and_then(|text| text.parse().ok());
        match (built, iterator.ok_or(malformed)?) {
            (None, 1) => BloomLayout::of_header(chunk).map(Bloom::new),
            (None, _) => Err(malformed),
            (Some(mut filter), iterator) => {
                filter.load_chunk(iterator, chunk).map(|()| filter).map_err(|_| malformed)
            }
        }
    }
}

impl PartialEq for Bloom {
    fn eq(&self, other: &Bloom) -> bool {
        self.layout == other.layout && self.bits.pieces(0).eq(other.bits.pieces(0))
    }
}

impl Eq for Bloom {}

impl fmt::Debug for Bloom {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = f.debug_struct("Bloom");
        shown.field("layout", &self.layout).field("digest", &self.digest).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rng::Rng;

    fn layout(rate: f64, capacity: u64, expansion: u32) -> Option<BloomLayout> {
        BloomLayout::new(BloomOptions { error_rate: rate.to_bits(), capacity, expansion })
    }

    fn filled(rate: f64, capacity: u64, expansion: u32, count: u64) -> Bloom {
        let mut filter = Bloom::new(layout(rate, capacity, expansion).unwrap());
        (0..count).for_each(|item| _ = filter.add(&item.to_le_bytes()).unwrap());
        filter
    }

    fn encoded(filter: &Bloom) -> Vec<u8> {
        let mut bytes = Vec::new();
        filter.encode(&mut |piece| bytes.extend_from_slice(piece));
        bytes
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

    /// Snapshots hold the bits, and replicas compare the digest.
    #[test]
    fn sizes_bits_and_digest_never_change() {
        let sizes = [(0.01, 100, 2), (0.001, 100_000, 2), (0.001, 100_000, 0), (1e-30, 1, 2)];
        let sizes = sizes.map(|(rate, capacity, by)| layout(rate, capacity, by).unwrap());
        let sizes = sizes.map(|layout| (layout.bits_len(), layout.hashes()));
        assert_eq!(sizes, [(144, 8), (197_760, 11), (179_720, 10), (24, 101)]);
        let filter = filled(0.001, 3, 2, 100);
        let bytes = encoded(&filter);
        assert_eq!(
            (bytes.len(), xxh3_64_with_seed(&bytes, 0), filter.digest()),
            (568, 8_703_720_027_606_274_530, 3_126_047_974_788_475_712)
        );
        let logarithms = (1..2_000).map(|at| libm::log2(1.0 / f64::from(at * at + 1)).to_bits());
        assert_eq!(logarithms.fold(0, u64::wrapping_add), 14_656_664_289_950_758_856);
    }

    #[test]
    fn a_filter_comes_back_from_its_encoding_and_from_its_commands() {
        for filter in [filled(0.01, 10, 1, 0), filled(0.01, 10, 3, 500), filled(0.1, 700_000, 2, 9)]
        {
            let bytes = encoded(&filter);
            assert_eq!(bytes.len(), filter.encoded_len());
            assert!(filter.memory() as u64 <= Bloom::memory_bound(bytes.len() as u64));
            let owned = |words: CommandWords<'_>| words.into_iter().map(Vec::from).collect();
            let commands: Vec<Vec<Vec<u8>>> = filter.rewrite(b"k", 0).map(owned).collect();
            for from in 0..=commands.len() {
                assert!(filter.rewrite(b"k", from).map(owned).eq(commands[from..].to_vec()));
            }
            let replay = |built, command: &Vec<_>| Some(Bloom::replay(built, command).unwrap());
            let replayed = commands.iter().fold(None, replay).unwrap();
            for copy in [Bloom::decode(&bytes).unwrap(), replayed] {
                assert_eq!((&copy, copy.digest()), (&filter, filter.digest()));
            }
        }
    }

    #[test]
    fn a_damaged_encoding_is_refused_or_is_another_filter_that_works() {
        let filter = filled(0.01, 4, 2, 9);
        let bytes = encoded(&filter);
        assert!((0..bytes.len()).all(|len| Bloom::decode(&bytes[..len]).is_err()));
        assert!(Bloom::decode(&[&bytes[..], &[0; 8]].concat()).is_err());
        for bit in 0..8 * bytes.len() {
            let mut damaged = bytes.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            let Ok(mut other) = Bloom::decode(&damaged) else { continue };
            assert_ne!(other.digest(), filter.digest(), "{bit}");
            assert_eq!(encoded(&other), damaged);
            assert!(other.add(b"new").is_ok() && other.contains(b"new"));
        }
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
