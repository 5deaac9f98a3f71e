//! BF.ADD, BF.MADD and BF.INSERT.

use nodesync_base::values::bloom::{Bloom, BloomLayout, BloomOptions, Full, HASHES_MAX};
use nodesync_base::values::sketch::{Layout, Loadable, TABLE_LEN_MAX};
use nodesync_base::values::{Score, ValueType};

use super::filter::*;
use crate::collections::{BULK_MIN, in_parts};
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    row("bf.add", 3, WRITE, CHANGED, add,
        "Adds an item to a Bloom filter. Creates the key if it doesn't exist.")
        .syntax("key item"),
    row("bf.madd", -3, "write denyoom", CHANGED, madd,
        "Adds items to a Bloom filter. Creates the key if it doesn't exist.")
        .syntax("key item..."),
    row("bf.insert", -4, "write denyoom", CHANGED, insert,
        "Adds items to a Bloom filter. Creates it with these options if it doesn't exist.")
        .syntax("key [CAPACITY capacity] [ERROR error] [EXPANSION expansion] [NOCREATE] \
            [NONSCALING] ITEMS item..."),
];

fn add(args: Args<'_>) -> Parsed<'_> {
    formatted(BfAdd::from_word(args, 2, Some(BloomOptions::DEFAULT)), boolean)
}

fn madd(args: Args<'_>) -> Parsed<'_> {
    formatted(BfAdd::from_word(args, 2, Some(BloomOptions::DEFAULT)), booleans)
}

fn insert(args: Args<'_>) -> Parsed<'_> {
    let too_few = || wrong_count("bf.insert");
    let (mut options, mut creates, mut is_scaling) = (BloomOptions::DEFAULT, true, true);
    let (mut words, mut is_in_range) = (args.rest(2), true);
    loop {
        let word = words.next().ok_or_else(too_few)?;
        let is = |option: &str| word.eq_ignore_ascii_case(option.as_bytes());
        if is("items") {
            break;
        } else if is("nocreate") {
            creates = false;
        } else if is("nonscaling") {
            is_scaling = false;
        } else if is("error") {
            let rate = Score::parse(words.next().ok_or_else(too_few)?);
            let rate = rate.ok_or(Reply::error("Bad error rate"))?.get();
            options.error_rate = rate.to_bits();
            is_in_range &= rate > 0.0 && rate < 1.0;
        } else if is("capacity") {
            let capacity = parse_integer(words.next().ok_or_else(too_few)?);
            let capacity = capacity.ok_or(Reply::error("Bad capacity"))?;
            options.capacity = capacity.cast_unsigned();
            is_in_range &= capacity > 0;
        } else if is("expansion") {
            let factor = parse_integer(words.next().ok_or_else(too_few)?);
            let factor = factor.ok_or(Reply::error("Bad expansion"))?;
            options.expansion = u32::try_from(factor).unwrap_or(0);
            is_in_range &= options.expansion > 0;
        } else {
            return Err(Reply::error("Unknown argument received"));
        }
    }
    if words.len() == 0 {
        return Err(too_few());
    }
    if !is_in_range {
        return Err(Reply::error("Bad argument received"));
    }
    if !is_scaling {
        options.expansion = 0;
    }
    let first = args.count() - words.len();
    formatted(BfAdd::from_word(args, first, creates.then_some(options)), booleans)
}

/// Adds items → `All`, for each item an `Integer` that is 1 if it was new. An item that finds the
/// filter full ends the list with an `Error`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BfAdd<'a> {
    pub key: &'a [u8],
    pub items: Vec<&'a [u8]>,
    /// The options of the filter if the key is missing; `None` for NOCREATE.
    pub options: Option<BloomOptions>,
}

scope!(BfAdd<'a> = keys { key });
encoding!(BfAdd<'a> = BLOOM {} 1 { key, items, options });
bindings!(BfAdd<'_> {});

impl<'a> BfAdd<'a> {
    /// The operation whose items are the words from `first` on.
    fn from_word(args: Args<'a>, first: usize, options: Option<BloomOptions>) -> BfAdd<'a> {
        BfAdd { key: args.at(1), items: args.rest(first).collect(), options }
    }

    fn add_to(&self, filter: &mut Bloom, propagation: &mut Propagation<'_>) -> Outcome {
        let (mut answers, mut added) = (Vec::with_capacity(self.items.len()), Vec::new());
        for &item in &self.items {
            match filter.add(item) {
                Ok(is_new) => {
                    answers.push(Outcome::Integer(is_new.into()));
                    added.extend(is_new.then_some(item));
                }
                Err(Full) => {
                    let is_scaling = filter.layout().options().expansion > 0;
                    let full = "ERR non scaling filter is full";
                    answers.push(error(if is_scaling { Bloom::BEYOND_LIMITS } else { full }));
                    break;
                }
            }
        }
        // The other items have changed nothing. An empty item takes bytes in CHANGES, too.
        let len = |item: &&[u8]| item.len() + 4;
        in_parts(&added, len, |part| propagation.command("bf.add", "BF.MADD", part));
        Outcome::All(answers)
    }
}

impl<'a> Operation<'a> for BfAdd<'a> {
    access!(Write);
    needs!(Value);

    fn properties(&self) -> Properties {
        // One item may begin a sub-filter of any size.
        Properties::new(LEVEL, GROWS | AMPLIFIES | flags_of(self.items.len()))
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        let (key, count, before) = (self.key, self.items.len() as u64, estimate.size(self.key));
        // The stored filter may have expired or been deleted when the command runs.
        let created = self.options.and_then(BloomLayout::new).map(|it| it.after(count));
        let created = size_of_sketch(created.as_ref());
        let growth = estimate.measure(key, |it: &Bloom| it.layout().growth(count));
        let hashes = estimate.measure(key, |it: &Bloom| it.layout().after(count).count() as u64);
        // An earlier command has written the filter, so it may be full and of any size. New
        // sub-filters are half empty: a look-up reads two bits of each, and an add sets all.
        let growth = growth.unwrap_or(Bloom::memory_bound(TABLE_LEN_MAX as u64));
        let hashes = hashes.unwrap_or(before.count + estimate.at_worst(3 * HASHES_MAX as u64));
        let work = work(self.items.len(), hashes.max(created.count), estimate);
        let scratch = copied_by(count.saturating_mul(before.count), before);
        let added_hashes = created.count.saturating_sub(before.count);
        let added = Size { len: 0, count: added_hashes, weight: growth.max(created.weight) };
        Cost { work, scratch, ..estimate.grow(key, added) }
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        keys.admit_copy(self.key, self.items.len())?;
        let (count, mut headroom, mut work) = (self.items.len() as u64, keys.write_headroom(), 0);
        let is_bulk = self.items.len() > BULK_MIN;
        // Memory is taken for all items before the first one is added. A script must not log a
        // command that has stopped halfway: the log would run it to its end.
        let outcome = keys.modify::<Bloom>(self.key, is_bulk, |held, propagation| {
            let filter = match held {
                Held::Present(filter) => {
                    headroom.take(filter.layout().growth(count))?;
                    filter
                }
                Held::Absent(place) => {
                    let Some(options) = self.options else { return Ok(error(Bloom::NOT_FOUND)) };
                    let Some(layout) = BloomLayout::new(options) else {
                        return Ok(error(Bloom::BEYOND_LIMITS));
                    };
                    headroom.take(layout.memory() as u64 + layout.growth(count))?;
                    Bloom::propagate_new(options, propagation);
                    place.insert(Bloom::new(layout))
                }
            };
            let outcome = self.add_to(filter, propagation);
            work = count * filter.count() as u64 * PROBE_WORK;
            Ok(outcome)
        });
        keys.count_work(work);
        outcome
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::elements(self.items.len())
    }
}
