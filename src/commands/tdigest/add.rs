//! TDIGEST.ADD.

use nodesync_base::values::tdigest::{Refused, TDigest};
use nodesync_base::values::{Score, ValueType};

use super::family::*;
use super::info::invalid;
use crate::collections::{BULK_MIN, in_parts};
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    row("tdigest.add", -3, "write denyoom", CHANGED, add, "Adds values to a t-digest.")
        .syntax("key value..."),
];

/// The work for each new value: its share of the merges, which sort the centroids too.
const VALUE_WORK: u64 = NODE_WORK * 3 / 2;

/// The most bytes of a value in CHANGES: its length, and the text of an `f64`.
const PROPAGATED_LEN_MAX: usize = 4 + 26;

fn add(args: Args<'_>) -> Parsed<'_> {
    let value = |word| match Score::parse(word) {
        None => Err("ERR T-Digest: error parsing val parameter"),
        Some(value) if value.get().is_infinite() => Err(refusal(Refused::Infinite)),
        Some(value) => Ok(value),
    };
    match args.rest(2).map(value).collect() {
        Ok(values) => plain(TDigestAdd { key: args.at(1), values }),
        Err(error) => invalid(args, error),
    }
}

/// TDIGEST.ADD → `Done`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TDigestAdd<'a> {
    pub key: &'a [u8],
    pub values: Vec<Score>,
}

scope!(TDigestAdd<'a> = keys { key });
encoding!(TDigestAdd<'a> = TDIGEST {} 2 { key, values });
bindings!(TDigestAdd<'_> {});

impl<'a> Operation<'a> for TDigestAdd<'a> {
    access!(Write);
    needs!(Value);

    fn properties(&self) -> Properties {
        // One value may find the buffer full.
        Properties::new(LEVEL, GROWS | LONG)
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        let (key, count) = (self.key, self.values.len());
        let vacancies = estimate.measure(key, |it: &TDigest| it.vacancies() as u64);
        let may_merge = vacancies.is_none_or(|vacancies| vacancies < count as u64);
        // Only the first merge sorts older nodes. The new values pay for all later ones.
        let is_first_merge = may_merge && estimate.takes_deferred_work(key);
        let merge = cost_to_compress(if is_first_merge { nodes_max(key, estimate) } else { 0 });
        let added = Size { len: 0, count: count as u64, weight: TDigest::growth(count) };
        merge + Cost::of_work(count as u64 * VALUE_WORK) + estimate.grow(key, added)
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        let count = self.values.len();
        let older_nodes_to_merge = |held: Option<&Record>| {
            let full = typed::<TDigest>(held)?.filter(|digest| digest.vacancies() < count);
            Ok(full.map_or(0, TDigest::count))
        };
        let nodes = keys.see::<Result<_, Failure>>(self.key, older_nodes_to_merge)?;
        // The earlier adds have paid for this merge only once, and each COPY can repeat it.
        keys.count_work(count as u64 * VALUE_WORK + nodes as u64 * NODE_WORK);
        // Readers of the slot must not wait for a merge.
        let is_bulk = count > BULK_MIN || nodes > 0;
        keys.modify::<TDigest>(self.key, is_bulk, |held, propagation| {
            let Held::Present(digest) = held else { return Ok(error(NOT_FOUND)) };
            if let Err(refused) = digest.add(&self.values) {
                return Ok(error(refusal(refused)));
            }
            let propagate = |part: Vec<Score>| {
                propagation.command(
                    "tdigest.add",
                    "TDIGEST.ADD",
                    part.iter().map(Score::to_string),
                );
            };
            in_parts(&self.values, |_| PROPAGATED_LEN_MAX, propagate);
            Ok(Outcome::Done)
        })
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::ONE_ELEMENT
    }
}
