//! The buckets of HeavyKeeper, which estimate the counts of frequent items.

use super::heap::SLOT_BYTES;
use crate::codec::{ByteForm, Malformed, byte_form, owned_form};
use crate::rng::mix;
use crate::values::sketch::{Dimensions, ItemHash, Layout, Sketch, header_of, table_memory};

/// The most leading items.
pub const K_MAX: u32 = 100_000;

/// The most draws by which one increment decays one bucket. They suffice for 100,000 decays.
pub const DRAWS_MAX: u32 = 64;

const MAGIC: &[u8] = b"NSTK";

/// A fingerprint and a count.
const BUCKET_LEN: usize = 4 + 4;

/// The arguments of TOPK.RESERVE.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TopKOptions {
    /// The number of leading items.
    pub k: u32,
    /// Those of the buckets.
    pub dimensions: Dimensions,
    /// The bits of an `f64` above 0 and up to 1. Another item lowers a bucket's count with the
    /// probability `decay ^ count`.
    pub decay: u64,
}

byte_form!(struct TopKOptions { k, dimensions, decay });
owned_form!(TopKOptions);

/// All of a top-k but its buckets and items.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopKLayout {
    options: TopKOptions,
    /// The number of additions so far. It seeds the draws of the next one.
    additions: u64,
}

impl TopKLayout {
    /// The options with which it was created.
    pub fn options(&self) -> TopKOptions {
        self.options
    }
}

impl Layout for TopKLayout {
    type Options = TopKOptions;

    const NAME: &'static str = "TopK-TYPE";
    const TAG: u8 = 9;
    const LOAD_COMMAND: &'static str = "TOPK.LOADCHUNK";
    const HEADER_LEN: usize = MAGIC.len() + 4 + 8 + 8 + 8 + 8;
    const OWN_MEMORY_MAX: u64 = K_MAX as u64 * SLOT_BYTES as u64;

    fn new(options: TopKOptions) -> Option<TopKLayout> {
        let decay = f64::from_bits(options.decay);
        let is_valid = (1..=K_MAX).contains(&options.k) && decay > 0.0 && decay <= 1.0;
        (is_valid && options.dimensions.are_valid(BUCKET_LEN))
            .then_some(TopKLayout { options, additions: 0 })
    }

    fn of_header(bytes: &[u8]) -> Result<TopKLayout, Malformed> {
        let malformed = Malformed("header of a top-k");
        let (options, additions) =
            ByteForm::from_bytes(bytes.strip_prefix(MAGIC).ok_or(malformed)?)?;
        TopKLayout::new(options).map(|empty| TopKLayout { additions, ..empty }).ok_or(malformed)
    }

    fn header(&self) -> Vec<u8> {
        header_of(MAGIC, &(self.options, self.additions))
    }

    fn table_len(&self) -> usize {
        self.options.dimensions.table_len(BUCKET_LEN)
    }

    fn count(&self) -> usize {
        self.options.dimensions.depth as usize
    }

    fn words_per_item(&self) -> usize {
        self.count()
    }

    fn memory(&self) -> usize {
        table_memory(self.table_len() as u64) as usize + self.options.k as usize * SLOT_BYTES
    }
}

#[derive(Clone, Copy)]
pub(super) struct Bucket {
    pub fingerprint: u32,
    /// 0 for a free bucket.
    pub count: u32,
}

impl Bucket {
    /// The bucket after `increment` occurrences of an item. Each occurrence of another item than
    /// the bucket's own may lower the count by one, and takes the bucket over at 0.
    ///
    /// A draw for each occurrence would take milliseconds. So a draw tells after how many
    /// occurrences the next decay comes, which is geometrically distributed. In a long fall one
    /// draw serves several decays.
    pub fn after(
        self,
        fingerprint: u32,
        increment: u32,
        decay: f64,
        draws: impl Iterator<Item = u64>,
    ) -> Bucket {
        if self.count == 0 || self.fingerprint == fingerprint {
            return Bucket { fingerprint, count: self.count.saturating_add(increment) };
        }
        let (mut count, mut left) = (self.count, increment);
        for draw in draws.take(DRAWS_MAX as usize) {
            let uniform = ((draw >> 12) as f64 + 0.5) / (1_u64 << 52) as f64;
            let probability = libm::pow(decay, count.into());
            // The quotient is 0 for the probability 1, and infinite for 0: the cast saturates.
            let wait = (1.0 + libm::log(uniform) / libm::log1p(-probability)) as u32;
            // The first decays take longest, so each of them gets a draw of its own.
            let decays_per_draw = ((self.count - count) / 4).max(1);
            let decays = (left / wait.max(1)).min(decays_per_draw).min(count);
            (count, left) = (count - decays, left - decays * wait);
            if count == 0 {
                // The occurrence that has freed the bucket counts too.
                return Bucket { fingerprint, count: left + 1 };
            }
            if decays < decays_per_draw || left == 0 {
                break;
            }
        }
        Bucket { count, ..self }
    }
}

pub(super) type Keeper = Sketch<TopKLayout>;

fn fingerprint_of(hash: ItemHash) -> u32 {
    (hash.0 >> 96) as u32
}

impl Keeper {
    fn bucket(&self, at: usize) -> Bucket {
        let word = u64::from_le_bytes(self.table.get(at));
        Bucket { fingerprint: word as u32, count: (word >> 32) as u32 }
    }

    /// The highest count among the buckets that an item holds.
    pub(super) fn highest_count(&self, hash: ItemHash) -> u32 {
        let buckets =
            self.layout.options.dimensions.cells(hash, BUCKET_LEN).map(|at| self.bucket(at));
        let own = buckets.filter(|bucket| bucket.fingerprint == fingerprint_of(hash));
        own.map(|bucket| bucket.count).max().unwrap_or(0)
    }

    /// Counts occurrences of an item, at least one. Returns its highest count.
    pub(super) fn occur(&mut self, hash: ItemHash, increment: u32) -> u32 {
        let TopKOptions { dimensions, decay, .. } = self.layout.options;
        self.layout.additions = self.layout.additions.wrapping_add(1);
        // Chance follows from the value's own state, so each replica draws the same numbers.
        let mut draws = hash.numbers(mix(self.layout.additions));
        let (fingerprint, mut highest) = (fingerprint_of(hash), 0);
        for at in dimensions.cells(hash, BUCKET_LEN) {
            let new =
                self.bucket(at).after(fingerprint, increment, f64::from_bits(decay), &mut draws);
            let word = u64::from(new.count) << 32 | u64::from(new.fingerprint);
            self.table.set(at, &word.to_le_bytes());
            if new.fingerprint == fingerprint {
                highest = highest.max(new.count);
            }
        }
        highest
    }
}
