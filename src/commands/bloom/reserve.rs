//! BF.RESERVE.

use nodesync_base::values::Score;
use nodesync_base::values::bloom::{Bloom, BloomOptions};

use super::filter::*;
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    row("bf.reserve", -4, WRITE, CHANGED, reserve, "Creates an empty Bloom filter.")
        .syntax("key error_rate capacity [EXPANSION expansion] [NONSCALING]"),
];

fn reserve(args: Args<'_>) -> Parsed<'_> {
    let refuse = |text| Err(Reply::error(text));
    if args.count() > 7 {
        return Err(wrong_count("bf.reserve"));
    }
    let error_rate = match Score::parse(args.at(2)).map(Score::get) {
        None => return refuse("ERR bad error rate"),
        Some(rate) if rate > 0.0 && rate < 1.0 => rate.to_bits(),
        Some(_) => return refuse("ERR (0 < error rate range < 1) "),
    };
    let capacity = match parse_integer(args.at(3)) {
        None => return refuse("ERR bad capacity"),
        Some(..=0) => return refuse("ERR (capacity should be larger than 0)"),
        Some(capacity) => capacity.cast_unsigned(),
    };
    // Redis ignores the words that it does not know.
    let position = |option| (4..args.count()).find(|index| args.is(*index, option));
    let is_scaling = position("nonscaling").is_none();
    let expansion = match position("expansion").map(|at| args.rest(at + 1).next()) {
        None if is_scaling => BloomOptions::DEFAULT.expansion,
        None => 0,
        Some(_) if !is_scaling => return refuse("Nonscaling filters cannot expand"),
        Some(None) => return refuse("ERR no expansion"),
        Some(Some(word)) => match parse_integer(word) {
            Some(..=0) => return refuse("ERR expansion should be greater or equal to 1"),
            Some(factor) if let Ok(factor) = u32::try_from(factor) => factor,
            _ => return refuse("ERR bad expansion"),
        },
    };
    plain(BfReserve { key: args.at(1), options: BloomOptions { error_rate, capacity, expansion } })
}

pub type BfReserve<'a> = Reserve<'a, Bloom>;

scope!(BfReserve<'a> = keys { key });
encoding!(BfReserve<'a> = BLOOM {} 0 { key, options });
bindings!(BfReserve<'_> {});
