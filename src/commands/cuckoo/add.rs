//! CF.ADD, CF.ADDNX, CF.INSERT and CF.INSERTNX.

use nodesync_base::values::ValueType;
use nodesync_base::values::cuckoo::{Cuckoo, CuckooLayout, CuckooOptions, FILTERS_MAX, MOVES_MAX};
use nodesync_base::values::sketch::{Layout, Loadable, TABLE_LEN_MAX};

use super::filter::*;
use super::reserve::{parse_capacity, with_two_buckets};
use crate::collections::{BULK_MIN, in_parts};
use crate::prelude::*;

const INSERT_SYNTAX: &str = "key [CAPACITY capacity] [NOCREATE] ITEMS item...";

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    row("cf.add", 3, WRITE, CHANGED, |args| add(args, false),
        "Adds an item to a cuckoo filter. Creates the key if it doesn't exist.")
        .syntax("key item"),
    row("cf.addnx", 3, WRITE, CHANGED, |args| add(args, true),
        "Adds an item to a cuckoo filter, unless it seems to be there.")
        .syntax("key item"),
    row("cf.insert", -4, "write denyoom", CHANGED, insert,
        "Adds items to a cuckoo filter. Creates it with this capacity if it doesn't exist.")
        .syntax(INSERT_SYNTAX),
    row("cf.insertnx", -4, "write denyoom", CHANGED, insertnx,
        "Adds the items to a cuckoo filter that don't seem to be there.")
        .syntax(INSERT_SYNTAX),
];

fn add(args: Args<'_>, is_nx: bool) -> Parsed<'_> {
    let options = Some(CuckooOptions::DEFAULT);
    formatted(CfAdd { key: args.at(1), items: vec![args.at(2)], options, is_nx }, boolean)
}

fn insert(args: Args<'_>) -> Parsed<'_> {
    formatted(CfAdd::parse(args, "cf.insert", false)?, |outcome| {
        Reply::of_nested(outcome, |answer| match answer {
            Outcome::Error(_) => {
                Reply::ByProtocol(Box::new([Reply::Integer(-1), Reply::Boolean(false)]))
            }
            answer => booleans(answer),
        })
    })
}

fn insertnx(args: Args<'_>) -> Parsed<'_> {
    // It has three answers, so they are integers in RESP3 too.
    formatted(CfAdd::parse(args, "cf.insertnx", true)?, |outcome| {
        Reply::of_nested(outcome, |answer| match answer {
            Outcome::Error(_) => Reply::Integer(-1),
            answer => Reply::of(answer),
        })
    })
}

/// Adds items → `All`, for each item an `Integer` that is 1 if it was added, or an `Error` if it
/// has found no free slot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CfAdd<'a> {
    pub key: &'a [u8],
    pub items: Vec<&'a [u8]>,
    /// The options of the filter if the key is missing; `None` for NOCREATE.
    pub options: Option<CuckooOptions>,
    /// True if it leaves out the items that seem to be there.
    pub is_nx: bool,
}

scope!(CfAdd<'a> = keys { key });
encoding!(CfAdd<'a> = CUCKOO {} 1 { key, items, options, is_nx });
bindings!(CfAdd<'_> {});

impl<'a> CfAdd<'a> {
    fn parse(args: Args<'a>, name: &str, is_nx: bool) -> Result<CfAdd<'a>, Reply> {
        let (mut words, mut options, mut creates) = (args.rest(2), CuckooOptions::DEFAULT, true);
        while let Some(word) = words.next().filter(|word| !word.eq_ignore_ascii_case(b"items")) {
            if word.eq_ignore_ascii_case(b"nocreate") {
                creates = false;
            } else if word.eq_ignore_ascii_case(b"capacity") {
                let capacity = parse_capacity(words.next().ok_or_else(|| wrong_count(name))?)?;
                options = with_two_buckets(CuckooOptions { capacity, ..options })?;
            } else {
                return Err(Reply::error("Unknown argument received"));
            }
        }
        if words.len() == 0 {
            return Err(wrong_count(name));
        }
        Ok(CfAdd {
            key: args.at(1),
            items: words.collect(),
            options: creates.then_some(options),
            is_nx,
        })
    }

    /// Adds the items, or none of them if the filter would outgrow the headroom. A script must not
    /// log a command that has stopped halfway: the log would run it to its end.
    fn add_within(
        &self,
        filter: &mut Cuckoo,
        mut headroom: Headroom,
    ) -> Result<Vec<Outcome>, Failure> {
        if headroom.0 >= Cuckoo::memory_bound(TABLE_LEN_MAX as u64)
            || headroom.0 >= filter.layout().growth(self.items.len())
        {
            return Ok(self.add_to(filter));
        }
        // Only adding tells whether the filter grows, so a clone tries it. The pages of a new
        // sub-filter take no memory before they are written.
        let mut clone = filter.clone();
        let answers = self.add_to(&mut clone);
        headroom.take((clone.memory() - filter.memory()) as u64)?;
        *filter = clone;
        Ok(answers)
    }

    fn add_to(&self, filter: &mut Cuckoo) -> Vec<Outcome> {
        let is_scaling = filter.layout().expansion() > 0;
        let answer = |item: &&[u8]| {
            if self.is_nx && filter.contains(item) {
                Outcome::Integer(0)
            } else if filter.add(item) {
                Outcome::Integer(1)
            } else {
                error(if is_scaling { "Maximum expansions reached" } else { "Filter is full" })
            }
        };
        self.items.iter().map(answer).collect()
    }

    /// Reports the added items. The others have changed nothing.
    fn propagate(&self, answers: &[Outcome], propagation: &mut Propagation<'_>) {
        if !answers.iter().any(|answer| matches!(answer, Outcome::Integer(1))) {
            return;
        }
        let added = self.items.iter().zip(answers).filter(|(_, it)| **it == Outcome::Integer(1));
        let added: Vec<_> = added.map(|(item, _)| *item).collect();
        in_parts(
            &added,
            |item| item.len() + 4,
            |mut part| {
                part.insert(0, b"ITEMS");
                propagation.command("cf.add", "CF.INSERT", part);
            },
        );
    }
}

impl<'a> Operation<'a> for CfAdd<'a> {
    access!(Write);
    needs!(Value);

    fn properties(&self) -> Properties {
        // One item may search hundreds of buckets, and begin a sub-filter of any size.
        Properties::new(LEVEL, STORES)
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        let (key, count, before) = (self.key, self.items.len(), estimate.size(self.key));
        // The stored filter may have expired or been deleted when the command runs.
        let created = self.options.and_then(CuckooLayout::new).map(|it| it.after(count));
        let created = size_of_sketch(created.as_ref());
        // If an earlier command has written the filter, its next sub-filter may be of any size.
        let growth = estimate.measure(key, |it: &Cuckoo| it.layout().growth(count));
        let growth =
            estimate.at_worst(growth.unwrap_or(Cuckoo::memory_bound(TABLE_LEN_MAX as u64)));
        // Each new sub-filter adds one bucket size to the count.
        let new_filters = count.min(FILTERS_MAX.into()) as u64;
        let added_count =
            estimate.at_worst(created.count.max(new_filters * before.count.min(u8::MAX.into())));
        let each = insert_work(before.count + added_count, work_to_probe(1, estimate));
        let scratch = copied_by((count * (1 + MOVES_MAX)) as u64, before);
        let added = Size { len: 0, count: added_count, weight: growth.max(created.weight) };
        Cost { work: count as u64 * each, scratch, ..estimate.grow(key, added) }
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        keys.admit_copy(self.key, self.items.len())?;
        let (mut headroom, mut work) = (keys.write_headroom(), 0);
        let outcome =
            keys.modify::<Cuckoo>(self.key, self.items.len() > BULK_MIN, |held, propagation| {
                let (filter, created) = match held {
                    Held::Present(filter) => (filter, None),
                    Held::Absent(place) => {
                        let Some(options) = self.options else {
                            return Ok(error(Cuckoo::NOT_FOUND));
                        };
                        let Some(layout) = CuckooLayout::new(options) else {
                            return Ok(error(Cuckoo::BEYOND_LIMITS));
                        };
                        headroom.take(layout.memory() as u64)?;
                        (place.insert(Cuckoo::new(layout)), Some(options))
                    }
                };
                let answers = self.add_within(filter, headroom)?;
                if let Some(options) = created {
                    Cuckoo::propagate_new(options, propagation);
                }
                self.propagate(&answers, propagation);
                // Most items find a free slot at once, but a refused one has searched to the end.
                let refused = answers.iter().filter(|it| matches!(it, Outcome::Error(_))).count();
                work = answers.len() as u64 * look_up_work(filter.count() as u64, PROBE_WORK)
                    + refused as u64 * insert_work(filter.count() as u64, PROBE_WORK);
                Ok(Outcome::All(answers))
            });
        keys.count_work(work);
        outcome
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::elements(self.items.len())
    }
}
