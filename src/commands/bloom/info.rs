//! BF.INFO and BF.CARD.

use nodesync_base::values::bloom::Bloom;
use nodesync_base::values::sketch::Layout;

use super::filter::*;
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    row("bf.info", -2, READ, ACCESSED, info, "Returns the sizes of a Bloom filter.")
        .syntax("key [CAPACITY|SIZE|FILTERS|ITEMS|EXPANSION]"),
    row("bf.card", 2, READ, ACCESSED, card,
        "Returns the number of items that were new to a Bloom filter.")
        .syntax("key"),
];

/// The figures in the order of the outcome: the option that asks for one, and its name in a reply.
const FIGURES: [(&str, &str); 5] = [
    ("capacity", "Capacity"),
    ("size", "Size"),
    ("filters", "Number of filters"),
    ("items", "Number of items inserted"),
    ("expansion", "Expansion rate"),
];

const ITEMS: usize = 3;

fn info(args: Args<'_>) -> Parsed<'_> {
    // The last one is for an unknown option, which Redis reports only after it has found the key.
    const ONE: [fn(Outcome) -> Reply; 6] =
        [one::<0>, one::<1>, one::<2>, one::<3>, one::<4>, one::<5>];
    let format = match args.count() {
        2 => all,
        3 => ONE[FIGURES.iter().take_while(|(option, _)| !args.is(2, option)).count()],
        _ => return Err(wrong_count("bf.info")),
    };
    formatted(BfInfo { key: args.at(1) }, format)
}

fn all(outcome: Outcome) -> Reply {
    match outcome {
        Outcome::Nil => Reply::error(Bloom::NOT_FOUND),
        outcome => figures(&FIGURES.map(|(_, name)| name), outcome),
    }
}

fn one<const FIGURE: usize>(outcome: Outcome) -> Reply {
    match all(outcome) {
        Reply::Map(pairs) => match pairs.into_iter().nth(FIGURE) {
            Some((name, figure)) => {
                let both = [Reply::Array(vec![figure.clone()]), Reply::Map(vec![(name, figure)])];
                Reply::ByProtocol(Box::new(both))
            }
            None => Reply::error("Invalid information value"),
        },
        error => error,
    }
}

fn card(args: Args<'_>) -> Parsed<'_> {
    formatted(BfInfo { key: args.at(1) }, |outcome| match outcome {
        Outcome::Nil => Reply::Integer(0),
        Outcome::All(figures) => figures.into_iter().nth(ITEMS).map_or(Reply::Null, Reply::of),
        outcome => Reply::of(outcome),
    })
}

/// BF.INFO → `All` with its five figures, or `Nil` if the key is missing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BfInfo<'a> {
    pub key: &'a [u8],
}

scope!(BfInfo<'a> = keys { key });
encoding!(BfInfo<'a> = BLOOM {} 3 { key });
bindings!(BfInfo<'_> {});

impl<'a> Operation<'a> for BfInfo<'a> {
    access!(Read);
    needs!(Value);

    fn properties(&self) -> Properties {
        Properties::new(LEVEL, CHEAP)
    }

    fn cost(&self, _: &mut Estimate<'a, impl Sizes>) -> Cost {
        Cost::BY_LENGTH
    }

    fn read(&self, keys: &impl Records) -> Ran {
        keys.read_value(self.key, false, |filter: Option<&Bloom>| {
            let Some(layout) = filter.map(Bloom::layout) else { return Outcome::Nil };
            let (filters, expansion) = (layout.filter_count(), layout.options().expansion);
            Outcome::All(vec![
                Outcome::Integer(layout.capacity().cast_signed()),
                // The size that the filter has in Redis. MEMORY USAGE tells its memory here.
                Outcome::count(32 + 64 * filters + layout.table_len()),
                Outcome::count(filters),
                Outcome::Integer(layout.items().cast_signed()),
                if expansion == 0 { Outcome::Nil } else { Outcome::Integer(expansion.into()) },
            ])
        })
    }
}
