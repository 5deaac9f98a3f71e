//! CF.RESERVE.

use std::ops::RangeInclusive;

use nodesync_base::values::cuckoo::{Cuckoo, CuckooOptions, EXPANSION_MAX};

use super::filter::*;
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    row("cf.reserve", -3, WRITE, CHANGED, reserve, "Creates an empty cuckoo filter.")
        .syntax("key capacity [BUCKETSIZE bucketsize] [MAXITERATIONS maxiterations] \
            [EXPANSION expansion]"),
];

fn reserve(args: Args<'_>) -> Parsed<'_> {
    if args.count().is_multiple_of(2) {
        return Err(wrong_count("cf.reserve"));
    }
    let capacity = parse_capacity(args.at(2))?;
    let default = CuckooOptions::DEFAULT;
    let max_iterations =
        option(args, "MAXITERATIONS", 1..=u16::MAX)?.unwrap_or(default.max_iterations);
    let bucket_size = option(args, "BUCKETSIZE", 1..=u8::MAX.into())?
        .map_or(default.bucket_size, |size| size as u8);
    let expansion = option(args, "EXPANSION", 0..=EXPANSION_MAX)?.unwrap_or(default.expansion);
    let options = CuckooOptions { capacity, bucket_size, max_iterations, expansion };
    plain(CfReserve { key: args.at(1), options: with_two_buckets(options)? })
}

/// The value of an option. Redis takes its first mention, and ignores words that it does not know.
fn option(args: Args<'_>, name: &str, range: RangeInclusive<u16>) -> Result<Option<u16>, Reply> {
    let Some(at) = (3..args.count()).find(|at| args.is(*at, name)) else { return Ok(None) };
    let Some(number) = args.rest(at + 1).next().and_then(parse_integer) else {
        return Err(Reply::error(format!("Couldn't parse {name}")));
    };
    let (min, max) = (range.start(), range.end());
    u16::try_from(number).ok().filter(|it| range.contains(it)).map(Some).ok_or_else(|| {
        Reply::error(format!(
            "{name}: value must be an integer between {min} and {max}, inclusive."
        ))
    })
}

/// A capacity. A negative one counts as 0, which is too small.
pub(super) fn parse_capacity(word: &[u8]) -> Result<u64, Reply> {
    Ok(parse_integer(word).ok_or(Reply::error("Bad capacity"))?.max(0).cast_unsigned())
}

/// The options, if their capacity suffices for an item's two buckets.
pub(super) fn with_two_buckets(options: CuckooOptions) -> Result<CuckooOptions, Reply> {
    if options.capacity < 2 * u64::from(options.bucket_size) {
        return Err(Reply::error("Capacity must be at least (BucketSize * 2)"));
    }
    Ok(options)
}

pub type CfReserve<'a> = Reserve<'a, Cuckoo>;

scope!(CfReserve<'a> = keys { key });
encoding!(CfReserve<'a> = CUCKOO {} 0 { key, options });
bindings!(CfReserve<'_> {});
