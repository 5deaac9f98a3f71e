//! What the commands on cuckoo filters share: their tag, rows, errors and measure of work.

use nodesync_base::values::cuckoo::{Cuckoo, CuckooOptions, FILTERS_MAX, SEARCHED_MAX};
use nodesync_base::values::sketch::{BadChunk, HEADER_ITERATOR};

use crate::prelude::*;
pub use crate::sketches::*;

pub const CUCKOO: u8 = FAMILY_TAG_MIN + 5;

family_row!("cf", "@cuckoo");

impl Family for Cuckoo {
    const NOT_FOUND: &'static str = "ERR not found";
    const EXISTS: &'static str = "ERR item exists";
    const BEYOND_LIMITS: &'static str = "ERR the filter would take more than 512 MB";
    const BAD_HEADER: &'static str = "Invalid header";
    const LOAD_EVENT: &'static str = "cf.loadchunk";

    fn chunk_error(iterator: u64, _: BadChunk) -> &'static str {
        if iterator == HEADER_ITERATOR { Cuckoo::EXISTS } else { "Couldn't load chunk!" }
    }

    fn propagate_new(options: CuckooOptions, propagation: &mut Propagation<'_>) {
        let CuckooOptions { capacity, bucket_size, max_iterations, expansion } = options;
        let arguments = format!(
            "{capacity} BUCKETSIZE {bucket_size} MAXITERATIONS {max_iterations} \
             EXPANSION {expansion}"
        );
        propagation.command("cf.reserve", "CF.RESERVE", arguments.split(' '));
    }
}

/// Bounds for the sub-filters of a filter and for their bucket size, whose product is its `count`.
fn shape_max(count: u64) -> (u64, u64) {
    (count.min(FILTERS_MAX.into()), count.min(u8::MAX.into()))
}

/// The work to look an item up in a filter of this `count`, with this much for reaching a bucket.
pub fn look_up_work(count: u64, bucket_work: u64) -> u64 {
    let (filters, bucket_size) = shape_max(count);
    2 * (filters * bucket_work + count.min(filters * bucket_size))
}

/// The most work to find a slot there. In a full filter each search goes to its end.
pub fn insert_work(count: u64, bucket_work: u64) -> u64 {
    let (_, bucket_size) = shape_max(count);
    look_up_work(count, bucket_work) + SEARCHED_MAX as u64 * (bucket_work + bucket_size)
}
