//! BF.RESERVE.

use super::filter::*;
use crate::commands::prelude::*;
use crate::values::Score;
use crate::values::bloom::{Bloom, BloomLayout, BloomOptions};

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

/// BF.RESERVE → `Done`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BfReserve<'a> {
    pub key: &'a [u8],
    pub options: BloomOptions,
}

keys!(BfReserve<'a> { key });
encoding!(BfReserve<'a> = BLOOM {} 0 { key, options });

impl<'a> Operation<'a> for BfReserve<'a> {
    fn properties(&self) -> Properties {
        Properties::write(LEVEL, GROWS | AMPLIFIES)
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        estimate.may_replace(self.key, size_of_filter(BloomLayout::new(self.options).as_ref()))
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        let mut headroom = keys.write_headroom();
        keys.modify::<Bloom>(self.key, false, |held, propagation| {
            let Held::Absent(place) = held else { return Ok(error("ERR item exists")) };
            let Some(layout) = BloomLayout::new(self.options) else {
                return Ok(error(BEYOND_LIMITS));
            };
            headroom.take(layout.memory() as u64)?;
            *place = Some(create(layout, propagation));
            Ok(Outcome::Done)
        })
    }
}

/// An empty filter. CHANGES gets its BF.RESERVE, not its zeros.
pub(super) fn create(layout: BloomLayout, propagation: &mut Propagation<'_>) -> Bloom {
    let BloomOptions { error_rate, capacity, expansion } = layout.options();
    // Rust prints the fewest digits that are read as the same number.
    let mut arguments = vec![f64::from_bits(error_rate).to_string(), capacity.to_string()];
    match expansion {
        0 => arguments.push("NONSCALING".into()),
        _ => arguments.extend(["EXPANSION".into(), expansion.to_string()]),
    }
    propagation.command("bf.reserve", "BF.RESERVE", &arguments);
    Bloom::new(layout)
}
