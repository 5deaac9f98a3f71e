//! TDIGEST.MERGE.

use nodesync_base::values::tdigest::{COMPRESSION_MAX, TDigest, capacity};
use nodesync_base::values::{Listed, ValueType};

use super::family::*;
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    row("tdigest.merge", -4, "write denyoom",
        &[key(1, "RW access update"), counted(2, "RO access")], merge,
        "Merges t-digests into a key. Creates the key if it doesn't exist.")
        .syntax("destination=key numkeys source=key... [COMPRESSION compression] [OVERRIDE]"),
];

/// The most nodes of all sources together. A script's merge meets no estimate, so each replica
/// checks this limit. It is frozen for feature level 8.
const NODES_MAX: u64 = 24 << 20;

fn merge(args: Args<'_>) -> Parsed<'_> {
    let too_few = || wrong_count("tdigest.merge");
    let count = match parse_integer(args.at(2)) {
        None => Err("ERR T-Digest: error parsing numkeys"),
        Some(..=0) => Err("ERR T-Digest: numkeys needs to be a positive integer"),
        Some(count) => Ok(usize::try_from(count).ok().filter(|it| *it <= args.count() - 3)),
    };
    let count = count.map_err(Reply::error)?.ok_or_else(too_few)?;
    let options = 3 + count..args.count();
    let position = |option| options.clone().find(|at| args.is(*at, option));
    let compression = position("compression")
        .map(|at| parse_compression(args.rest(at + 1).next().ok_or_else(too_few)?))
        .transpose()?;
    let overrides = position("override").is_some();
    // Beside an option that it knows, Redis ignores other words.
    if !options.is_empty() && compression.is_none() && !overrides {
        return Err(Reply::error(WRONG_KEYWORD));
    }
    let from = args.rest(3).take(count).collect();
    plain(TDigestMerge { to: args.at(1), from, compression, overrides })
}

/// TDIGEST.MERGE → `Done`. As in Redis, the result is a new value, which has no expiry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TDigestMerge<'a> {
    pub to: &'a [u8],
    pub from: Vec<&'a [u8]>,
    /// `None` for that of `to` if its values stay, and otherwise the highest of the sources.
    pub compression: Option<u32>,
    /// OVERRIDE: the values of `to` do not stay.
    pub overrides: bool,
}

scope!(TDigestMerge<'a> = keys { to, from });
encoding!(TDigestMerge<'a> = TDIGEST {} 3 { to, from, compression, overrides });
bindings!(TDigestMerge<'_> {});

impl<'a> Operation<'a> for TDigestMerge<'a> {
    access!(Write);
    needs!(Value);

    fn properties(&self) -> Properties {
        Properties::new(LEVEL, STORES)
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        let nodes: u64 = self.from.iter().chain([&self.to]).map(|it| nodes_max(it, estimate)).sum();
        let count = nodes.min(capacity(self.compression.unwrap_or(COMPRESSION_MAX)) as u64);
        // In the best case the result has a few centroids, however many values it has got.
        let merged = Size {
            len: 0,
            count: estimate.at_worst(count),
            weight: TDigest::memory_of_merged(count),
        };
        // At most two t-digests are sorted at once, and their centroids are sorted again.
        let at_once = cost_to_compress(nodes.min(2 * capacity(COMPRESSION_MAX) as u64));
        let work = nodes * NODE_WORK * 3 / 2;
        Cost { work, ..at_once } + estimate.may_replace(self.to, merged)
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        let (held, records) = (keys.find(self.to), keys.find_all(&self.from));
        let kept = typed::<TDigest>(held.as_ref())?.filter(|_| !self.overrides);
        let mut sources = Vec::from_iter(kept);
        for record in &records {
            let Some(source) = typed(record.as_ref())? else { return Ok(error(NOT_FOUND)) };
            sources.push(source);
        }
        let highest = sources.iter().map(|it| it.compression()).max().unwrap_or_default();
        let compression = self.compression.or(kept.map(TDigest::compression)).unwrap_or(highest);
        let nodes: u64 = sources.iter().map(|it| it.count() as u64).sum();
        if nodes > NODES_MAX {
            return Err(Failure::TooMuchWork);
        }
        keys.count_work(nodes * NODE_WORK);
        let merged = match TDigest::merged(compression, &sources) {
            Ok(merged) => merged,
            Err(refused) => return Ok(error(refusal(refused))),
        };
        keys.write_headroom().take(merged.memory() as u64)?;
        keys.count_built(merged.memory() as u64);
        let record = Record::of_object(keys.version(), self.to, merged.into_object(), None);
        keys.put(Event::Module("tdigest.merge"), record);
        Ok(Outcome::Done)
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::rebuilds(self.to)
    }
}
