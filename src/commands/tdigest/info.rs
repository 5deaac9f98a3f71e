//! TDIGEST.INFO, TDIGEST.MIN and TDIGEST.MAX: the reads that need no merge.

use nodesync_base::values::ValueType;
use nodesync_base::values::tdigest::{TDigest, capacity};

use super::family::*;
use crate::prelude::*;
use crate::sketches;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    row("tdigest.info", 2, READ, ACCESSED, info, "Returns the sizes of a t-digest.").syntax("key"),
    row("tdigest.min", 2, READ, ACCESSED, min, "Returns the lowest value of a t-digest.")
        .syntax("key"),
    row("tdigest.max", 2, READ, ACCESSED, max, "Returns the highest value of a t-digest.")
        .syntax("key"),
];

/// The names of the figures, in the order of the outcome.
const FIGURES: [&str; 9] = [
    "Compression",
    "Capacity",
    "Merged nodes",
    "Unmerged nodes",
    "Merged weight",
    "Unmerged weight",
    "Observations",
    "Total compressions",
    "Memory usage",
];

fn info(args: Args<'_>) -> Parsed<'_> {
    let info = TDigestInfo { key: args.at(1), wanted: Wanted::Figures };
    formatted(info, |outcome| sketches::figures(&FIGURES, outcome))
}

fn min(args: Args<'_>) -> Parsed<'_> {
    formatted(TDigestInfo { key: args.at(1), wanted: Wanted::Min }, nil_as_nan)
}

fn max(args: Args<'_>) -> Parsed<'_> {
    formatted(TDigestInfo { key: args.at(1), wanted: Wanted::Max }, nil_as_nan)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wanted {
    Figures,
    Min,
    Max,
}

borrowed_form!(enum Wanted { 0 Figures, 1 Min, 2 Max });

/// TDIGEST.INFO → `All` with its figures. TDIGEST.MIN and MAX → `Score`, or `Nil` without values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TDigestInfo<'a> {
    pub key: &'a [u8],
    pub wanted: Wanted,
}

scope!(TDigestInfo<'a> = keys { key });
encoding!(TDigestInfo<'a> = TDIGEST {} 4 { key, wanted });
bindings!(TDigestInfo<'_> {});

impl<'a> Operation<'a> for TDigestInfo<'a> {
    access!(Read);
    needs!(Value);

    fn properties(&self) -> Properties {
        Properties::new(LEVEL, CHEAP)
    }

    fn cost(&self, _: &mut Estimate<'a, impl Sizes>) -> Cost {
        Cost::BY_LENGTH
    }

    fn read(&self, keys: &impl Records) -> Ran {
        keys.read_value(self.key, false, |digest: Option<&TDigest>| {
            let Some(digest) = digest else { return error(NOT_FOUND) };
            match self.wanted {
                Wanted::Figures => figures(digest),
                Wanted::Min => number(digest.extremes().map(|(min, _)| min)),
                Wanted::Max => number(digest.extremes().map(|(_, max)| max)),
            }
        })
    }
}

/// The command for an invalid argument. Redis reads it only after it has found the t-digest.
pub(super) fn invalid<'a>(args: Args<'a>, error: &'static str) -> Parsed<'a> {
    sketches::invalid(TDigestInfo { key: args.at(1), wanted: Wanted::Figures }, error)
}

fn figures(digest: &TDigest) -> Outcome {
    let (capacity, buffered) = (capacity(digest.compression()) as u64, digest.buffered() as u64);
    let figures: [u64; FIGURES.len()] = [
        digest.compression().into(),
        capacity,
        digest.count() as u64 - buffered,
        buffered,
        digest.observations() - buffered,
        buffered,
        digest.observations(),
        digest.compressions(),
        // The size that the t-digest has in Redis. MEMORY USAGE tells its memory here.
        16 * capacity + 8,
    ];
    Outcome::All(figures.map(|figure| Outcome::Integer(figure.cast_signed())).into())
}
