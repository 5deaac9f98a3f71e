//! TOPK.LIST and TOPK.INFO.

use nodesync_base::values::Score;
use nodesync_base::values::top_k::{K_MAX, SLOT_BYTES, TopK, TopKOptions};

use super::sketch::*;
use crate::prelude::*;

/// The memory of a listed item beside its name: the head of its string, and two outcomes.
const ITEM_BYTES: u64 = 128;

/// The memory of an item while all items are sorted.
const SORTED_BYTES: u64 = 64;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    row("topk.list", -2, "readonly", ACCESSED, list, "Returns the most frequent items of a top-k.")
        .syntax("key [WITHCOUNT]"),
    row("topk.info", 2, READ, ACCESSED, info, "Returns the options of a top-k.")
        .syntax("key"),
];

fn list(args: Args<'_>) -> Parsed<'_> {
    match args.count() {
        3 if !args.is(2, "withcount") => Err(Reply::error("WITHCOUNT keyword expected")),
        count @ (2 | 3) => plain(TopKList { key: args.at(1), with_counts: count == 3 }),
        _ => Err(wrong_count("topk.list")),
    }
}

/// TOPK.LIST → `All` with the leading items, each perhaps followed by its count.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopKList<'a> {
    pub key: &'a [u8],
    pub with_counts: bool,
}

scope!(TopKList<'a> = keys { key });
encoding!(TopKList<'a> = TOP_K {} 4 { key, with_counts });
bindings!(TopKList<'_> {});

impl<'a> Operation<'a> for TopKList<'a> {
    access!(Read);
    needs!(Value);

    fn properties(&self) -> Properties {
        // It goes through the free slots too, of which its reply shows nothing.
        Properties::new(LEVEL, LONG)
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        let slots = estimate.size(self.key).weight / SLOT_BYTES as u64;
        Cost::of_work(slots.min(K_MAX.into()) * SCAN_WORK)
    }

    fn read(&self, keys: &impl Records) -> Ran {
        let record = keys.find(self.key);
        let Some(top) = typed::<TopK>(record.as_ref())? else { return Ok(error(TopK::NOT_FOUND)) };
        let (mut headroom, mut answers) = (keys.headroom(), Vec::new());
        headroom.take(u64::from(top.options().k) * SORTED_BYTES)?;
        for (item, count) in top.leading() {
            headroom.take(item.len() as u64 + ITEM_BYTES)?;
            answers.push(Outcome::string(item));
            answers.extend(self.with_counts.then_some(Outcome::Integer(count.into())));
        }
        Ok(Outcome::All(answers))
    }
}

fn info(args: Args<'_>) -> Parsed<'_> {
    let format = |outcome| figures(&["k", "width", "depth", "decay"], outcome);
    formatted(TopKInfo { key: args.at(1) }, format)
}

/// TOPK.INFO → `All` with k, the width, the depth and the decay.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopKInfo<'a> {
    pub key: &'a [u8],
}

scope!(TopKInfo<'a> = keys { key });
encoding!(TopKInfo<'a> = TOP_K {} 3 { key });
bindings!(TopKInfo<'_> {});

impl<'a> Operation<'a> for TopKInfo<'a> {
    access!(Read);
    needs!(Value);

    fn properties(&self) -> Properties {
        Properties::new(LEVEL, CHEAP)
    }

    fn cost(&self, _: &mut Estimate<'a, impl Sizes>) -> Cost {
        Cost::BY_LENGTH
    }

    fn read(&self, keys: &impl Records) -> Ran {
        read_sketch(keys, self.key, false, |top: &TopK| {
            let TopKOptions { k, dimensions, decay } = top.options();
            Outcome::All(vec![
                Outcome::Integer(k.into()),
                Outcome::Integer(dimensions.width.cast_signed()),
                Outcome::Integer(dimensions.depth.cast_signed()),
                Score::new(f64::from_bits(decay)).map_or(Outcome::Nil, Outcome::Score),
            ])
        })
    }
}
