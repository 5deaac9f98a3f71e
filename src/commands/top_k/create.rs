//! TOPK.RESERVE, and TOPK.LOADCHUNK, which Redis does not have.

use nodesync_base::values::Score;
use nodesync_base::values::sketch::Dimensions;
use nodesync_base::values::top_k::{TopK, TopKOptions};

use super::sketch::*;
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    row("topk.reserve", -3, WRITE, CHANGED, reserve, "Creates an empty top-k.")
        .syntax("key topk [width depth decay]"),
    row("topk.loadchunk", 4, "write denyoom", CHANGED,
        |args| load_chunk::<TopK>(args, NOT_AN_INTEGER),
        "Restores a chunk of a top-k from an export or from CHANGES.")
        .syntax("key iterator data"),
];

/// The defaults of Redis.
const DIMENSIONS: Dimensions = Dimensions { width: 8, depth: 7 };
const DECAY: f64 = 0.9;

const BAD_DECAY: &str = "TopK: invalid decay value. must be '<= 1' & '> 0'";

fn reserve(args: Args<'_>) -> Parsed<'_> {
    if !matches!(args.count(), 3 | 6) {
        return Err(wrong_count("topk.reserve"));
    }
    let k = u32::try_from(positive(args.at(2), "TopK: invalid k")?).unwrap_or(u32::MAX);
    let mut options = TopKOptions { k, dimensions: DIMENSIONS, decay: DECAY.to_bits() };
    if args.count() == 6 {
        options.dimensions.width = positive(args.at(3), "TopK: invalid width")?;
        options.dimensions.depth = positive(args.at(4), "TopK: invalid depth")?;
        let decay = Score::parse(args.at(5)).map(Score::get).filter(|it| *it > 0.0 && *it <= 1.0);
        options.decay = decay.ok_or(Reply::error(BAD_DECAY))?.to_bits();
    }
    let format = |outcome| Reply::of(wrong_type_as(TopK::EXISTS, outcome));
    formatted(TopKReserve { key: args.at(1), options }, format)
}

pub type TopKReserve<'a> = Reserve<'a, TopK>;

scope!(TopKReserve<'a> = keys { key });
encoding!(TopKReserve<'a> = TOP_K {} 0 { key, options });
bindings!(TopKReserve<'_> {});

pub type TopKLoadChunk<'a> = LoadChunk<'a, TopK>;

scope!(TopKLoadChunk<'a> = keys { key });
encoding!(TopKLoadChunk<'a> = TOP_K {} 5 { key, iterator, chunk, family });
bindings!(TopKLoadChunk<'_> {});
