//! What the commands on Bloom filters share: their tag, rows, errors and measure of work.

use crate::commands::prelude::*;
use crate::values::ValueType;
use crate::values::bloom::{Bloom, BloomLayout, BloomOptions, HASHES_MAX};

pub const BLOOM: u8 = FAMILY_TAG_MIN;

pub const LEVEL: Level = Level(Bloom::LEVEL);

/// The keys of a command that adds to a filter, and of one that reads it.
pub const CHANGED: &[KeySpec] = &[key(1, "RW access update")];
pub const ACCESSED: &[KeySpec] = &[key(1, "RO access")];

pub const NOT_FOUND: &str = "ERR not found";

pub const BEYOND_LIMITS: &str =
    "ERR the filter would take more than 512 MB, or have an error rate below 2^-128";

/// The work to read a bit that is in the cache, and the further work if it is not.
const PROBE_WORK: u64 = 16;
const CACHE_MISS_WORK: u64 = 48;

/// The most bits that a look-up reads: those of the hash functions of all sub-filters.
const PROBES_MAX: u64 = (HASHES_MAX * (HASHES_MAX + 1) / 2) as u64;

/// A command with more items needs an estimate of its work.
const SHORT_COUNT_MAX: usize = 16;

owned_form!(BloomOptions);

/// A row of this family.
pub const fn row(
    name: &'static str,
    arity: i8,
    flags: &'static str,
    keys: &'static [KeySpec],
    parse: for<'a> fn(Args<'a>) -> Parsed<'a>,
    summary: &'static str,
) -> Row {
    spec(name, arity, flags, keys, Store(parse), "bf", summary).categories("@bloom")
}

/// The cost flags for looking up these items.
pub fn flags_of(items: &[&[u8]]) -> CostFlags {
    if items.len() > SHORT_COUNT_MAX { LONG } else { CHEAP }
}

/// The most work to look up `count` items by this many hash functions.
pub fn work(count: usize, hashes: u64, estimate: &Estimate<'_, impl Sizes>) -> u64 {
    count as u64 * hashes.min(PROBES_MAX) * (PROBE_WORK + estimate.at_worst(CACHE_MISS_WORK))
}

/// The work that looking up `count` items in this filter counts toward the next snapshot.
pub fn work_done(count: usize, filter: &Bloom) -> u64 {
    (count * filter.count()) as u64 * PROBE_WORK
}

/// The size of a filter; zero for one that cannot be created.
pub fn size_of_filter(layout: Option<&BloomLayout>) -> Size {
    let size =
        |it: &BloomLayout| Size { len: 0, count: it.hashes() as u64, weight: it.memory() as u64 };
    layout.map_or(Size::default(), size)
}

/// A format for one answer for each item: 1 or 0, in RESP3 true or false.
pub fn booleans(outcome: Outcome) -> Reply {
    match outcome {
        Outcome::Integer(answer) => Reply::Boolean(answer == 1),
        outcome => Reply::of_nested(outcome, booleans),
    }
}

/// A format for the answer for the only item.
pub fn boolean(outcome: Outcome) -> Reply {
    match outcome {
        Outcome::All(mut answers) => answers.pop().map_or(Reply::Null, booleans),
        outcome => Reply::of(outcome),
    }
}
