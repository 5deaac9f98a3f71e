//! What the commands on Bloom filters share: their tag, rows, errors and measure of work.

use nodesync_base::values::bloom::{Bloom, BloomOptions, HASHES_MAX};
use nodesync_base::values::sketch::BadChunk;

use crate::prelude::*;
pub use crate::sketches::*;

pub const BLOOM: u8 = FAMILY_TAG_MIN;

/// The most bits that a look-up reads: those of the hash functions of all sub-filters.
const PROBES_MAX: u64 = (HASHES_MAX * (HASHES_MAX + 1) / 2) as u64;

family_row!("bf", "@bloom");

impl Family for Bloom {
    const NOT_FOUND: &'static str = "ERR not found";
    const EXISTS: &'static str = "ERR item exists";
    const BEYOND_LIMITS: &'static str =
        "ERR the filter would take more than 512 MB, or have an error rate below 2^-128";
    const BAD_HEADER: &'static str = "ERR received bad data";
    const LOAD_EVENT: &'static str = "bf.loadchunk";

    fn chunk_error(_: u64, bad: BadChunk) -> &'static str {
        match bad {
            BadChunk::Malformed => Bloom::BAD_HEADER,
            BadChunk::Outside => "ERR invalid offset - no link found",
            BadChunk::TooLong => "ERR invalid chunk - Too big for current filter",
        }
    }

    fn propagate_new(options: BloomOptions, propagation: &mut Propagation<'_>) {
        let BloomOptions { error_rate, capacity, expansion } = options;
        // Rust prints the fewest digits that are read as the same number.
        let mut arguments = vec![f64::from_bits(error_rate).to_string(), capacity.to_string()];
        match expansion {
            0 => arguments.push("NONSCALING".into()),
            _ => arguments.extend(["EXPANSION".into(), expansion.to_string()]),
        }
        propagation.command("bf.reserve", "BF.RESERVE", arguments);
    }
}

/// The most work to look up `count` items by this many hash functions.
pub fn work(count: usize, hashes: u64, estimate: &Estimate<'_, impl Sizes>) -> u64 {
    work_to_probe(count as u64 * hashes.min(PROBES_MAX), estimate)
}
