//! The header of a cuckoo filter, and the sub-filters that follow from it.

use std::ops::Range;

use crate::codec::{ByteForm, Malformed, byte_form, owned_form};
use crate::values::sketch::{Layout, TABLE_LEN_MAX, WORD_LEN, header_of};

/// The most sub-filters, as in Redis. Each adds to the error rate and to the work of a look-up.
pub const FILTERS_MAX: u8 = 32;

/// The highest expansion, as in Redis.
pub const EXPANSION_MAX: u16 = 1 << 15;

/// The most buckets that the search for a free slot reads.
pub const SEARCHED_MAX: usize = 500;

/// The most fingerprints that one item displaces. The search goes on from both of its buckets.
pub const MOVES_MAX: usize = SEARCHED_MAX / 2;

const MAGIC: &[u8] = b"NSCF";

/// The arguments of CF.RESERVE.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CuckooOptions {
    /// The slots of the first sub-filter, before its buckets are rounded up to a power of two.
    pub capacity: u64,
    /// The slots of a bucket.
    pub bucket_size: u8,
    /// The most fingerprints that a new item may displace.
    pub max_iterations: u16,
    /// The factor from one sub-filter to the next, before it is rounded up to a power of two; 0 for
    /// a filter that does not grow.
    pub expansion: u16,
}

byte_form!(struct CuckooOptions { capacity, bucket_size, max_iterations, expansion });
owned_form!(CuckooOptions);

impl CuckooOptions {
    /// Those of a filter that CF.ADD creates, as in Redis.
    pub const DEFAULT: CuckooOptions =
        CuckooOptions { capacity: 1024, bucket_size: 2, max_iterations: 20, expansion: 1 };
}

/// The place of a sub-filter in the table. It is padded to whole words.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SubFilter {
    pub start: usize,
    /// A power of two.
    pub buckets: usize,
    pub bucket_size: usize,
}

impl SubFilter {
    /// The slots of the bucket that the low bits of `index` choose.
    pub fn bucket(self, index: usize) -> Range<usize> {
        let start = self.start + (index & (self.buckets - 1)) * self.bucket_size;
        start..start + self.bucket_size
    }

    pub fn slots(self) -> Range<usize> {
        self.start..self.start + self.buckets * self.bucket_size
    }

    fn end(self) -> usize {
        self.slots().end.next_multiple_of(WORD_LEN)
    }
}

/// All of a filter but its fingerprints.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CuckooLayout {
    pub(super) options: CuckooOptions,
    /// At least one.
    pub(super) filters: Vec<SubFilter>,
    pub(super) items: u64,
    pub(super) deleted: u64,
}

impl Layout for CuckooLayout {
    type Options = CuckooOptions;

    const NAME: &'static str = "MBbloomCF";
    const TAG: u8 = 7;
    const LOAD_COMMAND: &'static str = "CF.LOADCHUNK";
    const HEADER_LEN: usize = MAGIC.len() + 8 + 1 + 2 + 2 + 1 + 8 + 8;
    const OWN_MEMORY_MAX: u64 = 0;

    fn new(options: CuckooOptions) -> Option<CuckooLayout> {
        let buckets = options.capacity.checked_div(options.bucket_size.into())?;
        if buckets < 2 || options.max_iterations == 0 || options.expansion > EXPANSION_MAX {
            return None;
        }
        let mut layout = CuckooLayout { options, filters: Vec::new(), items: 0, deleted: 0 };
        layout.push_filter(0, buckets.checked_next_power_of_two()?).then_some(layout)
    }

    fn of_header(bytes: &[u8]) -> Result<CuckooLayout, Malformed> {
        let malformed = Malformed("header of a cuckoo filter");
        let ((options, filters), (items, deleted)): ((_, u8), _) =
            ByteForm::from_bytes(bytes.strip_prefix(MAGIC).ok_or(malformed)?)?;
        let empty = CuckooLayout::new(options).ok_or(malformed)?;
        let layout =
            CuckooLayout { items, deleted, ..empty.after(filters.saturating_sub(1).into()) };
        if layout.filters.len() == usize::from(filters) { Ok(layout) } else { Err(malformed) }
    }

    fn header(&self) -> Vec<u8> {
        header_of(MAGIC, &((self.options, self.filters.len() as u8), (self.items, self.deleted)))
    }

    fn table_len(&self) -> usize {
        self.last().end()
    }

    /// The slots of one bucket in each sub-filter. A look-up reads twice as many.
    fn count(&self) -> usize {
        self.filters.len() * usize::from(self.options.bucket_size)
    }

    fn words_per_item(&self) -> usize {
        1 + MOVES_MAX.min(self.options.max_iterations.into())
    }
}

impl CuckooLayout {
    /// Appends a sub-filter. False if the table would be too long.
    fn push_filter(&mut self, start: usize, buckets: u64) -> bool {
        let bucket_size = usize::from(self.options.bucket_size);
        let fits = buckets <= ((TABLE_LEN_MAX - start) / bucket_size) as u64;
        self.filters.extend(fits.then_some(SubFilter {
            start,
            buckets: buckets as usize,
            bucket_size,
        }));
        fits
    }

    /// Appends the next sub-filter. False if there may be no other.
    pub(super) fn expand(&mut self) -> bool {
        let buckets = self.last().buckets as u64 * u64::from(self.expansion());
        let may_expand = buckets > 0 && self.filters.len() < usize::from(FILTERS_MAX);
        may_expand && self.push_filter(self.table_len(), buckets)
    }

    /// The largest layout after this many new items: each may find its buckets full.
    pub fn after(&self, count: usize) -> CuckooLayout {
        let mut layout = self.clone();
        (0..count).all(|_| layout.expand());
        layout
    }

    /// The most memory that this many new items add.
    pub fn growth(&self, count: usize) -> u64 {
        (self.after(count).memory() - self.memory()) as u64
    }

    pub(super) fn last(&self) -> SubFilter {
        *self.filters.last().expect("a filter has a sub-filter")
    }

    /// The options with which it was created.
    pub fn options(&self) -> CuckooOptions {
        self.options
    }

    /// The buckets of the first sub-filter.
    pub fn buckets(&self) -> usize {
        self.filters[0].buckets
    }

    /// The slots of all sub-filters.
    pub fn slots(&self) -> usize {
        self.filters.iter().map(|filter| filter.slots().len()).sum()
    }

    /// The factor from one sub-filter to the next: a power of two, or 0.
    pub fn expansion(&self) -> u16 {
        if self.options.expansion == 0 { 0 } else { self.options.expansion.next_power_of_two() }
    }

    /// The number of sub-filters.
    pub fn filter_count(&self) -> usize {
        self.filters.len()
    }

    /// The number of items that it holds.
    pub fn items(&self) -> u64 {
        self.items
    }

    /// The number of deletions since the latest compaction.
    pub fn deleted(&self) -> u64 {
        self.deleted
    }
}
