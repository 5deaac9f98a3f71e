//! CF.INFO and CF.DEBUG.

use nodesync_base::values::cuckoo::Cuckoo;

use super::filter::*;
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    row("cf.info", 2, READ, ACCESSED, info, "Returns the sizes of a cuckoo filter.")
        .syntax("key"),
    row("cf.debug", 2, READ, ACCESSED, debug, "Returns the sizes of a cuckoo filter as text.")
        .syntax("key"),
];

/// The figures in the order of the outcome.
const FIGURES: [&str; 8] = [
    "Size",
    "Number of buckets",
    "Number of filters",
    "Number of items inserted",
    "Number of items deleted",
    "Bucket size",
    "Expansion rate",
    "Max iterations",
];

fn info(args: Args<'_>) -> Parsed<'_> {
    formatted(CfInfo { key: args.at(1) }, |outcome| figures(&FIGURES, outcome))
}

fn debug(args: Args<'_>) -> Parsed<'_> {
    formatted(CfInfo { key: args.at(1) }, |outcome| {
        let Outcome::All(figures) = outcome else { return Reply::of(outcome) };
        let [_, buckets, filters, items, deleted, size, expansion, iterations] =
            std::array::from_fn(|at| {
                if let Some(Outcome::Integer(it)) = figures.get(at) { *it } else { 0 }
            });
        Reply::text(format!(
            "bktsize:{size} buckets:{buckets} items:{items} deletes:{deleted} filters:{filters} \
             max_iterations:{iterations} expansion:{expansion}"
        ))
    })
}

/// CF.INFO → `All` with its eight figures.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CfInfo<'a> {
    pub key: &'a [u8],
}

scope!(CfInfo<'a> = keys { key });
encoding!(CfInfo<'a> = CUCKOO {} 3 { key });
bindings!(CfInfo<'_> {});

impl<'a> Operation<'a> for CfInfo<'a> {
    access!(Read);
    needs!(Value);

    fn properties(&self) -> Properties {
        Properties::new(LEVEL, CHEAP)
    }

    fn cost(&self, _: &mut Estimate<'a, impl Sizes>) -> Cost {
        Cost::BY_LENGTH
    }

    fn read(&self, keys: &impl Records) -> Ran {
        read_sketch(keys, self.key, false, |filter: &Cuckoo| {
            let (layout, options) = (filter.layout(), filter.layout().options());
            Outcome::All(vec![
                // The size that the filter has in Redis. MEMORY USAGE tells its memory here.
                Outcome::count(40 + 16 * layout.filter_count() + layout.slots()),
                Outcome::count(layout.buckets()),
                Outcome::count(layout.filter_count()),
                Outcome::Integer(layout.items().try_into().unwrap_or(i64::MAX)),
                Outcome::Integer(layout.deleted().try_into().unwrap_or(i64::MAX)),
                Outcome::Integer(options.bucket_size.into()),
                Outcome::Integer(layout.expansion().into()),
                Outcome::Integer(options.max_iterations.into()),
            ])
        })
    }
}
