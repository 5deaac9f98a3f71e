//! CMS.MERGE.

use nodesync_base::values::count_min::CountMin;
use nodesync_base::values::{Listed, ValueType};

use super::query::CmsInfo;
use super::sketch::*;
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    row("cms.merge", -4, "write denyoom",
        &[key(1, "RW access update"), counted(2, "RO access")], merge,
        "Overwrites a count-min sketch with the weighted sum of others.")
        .syntax("destination=key numkeys source=key... [WEIGHTS weight...]"),
];

/// The work for each byte of a source, and for each byte of the result.
const BYTE_WORK: u64 = 2;

/// The most bytes of all sources together. A script's merge meets no estimate, so each replica
/// checks this limit. It is frozen for feature level 8.
const SOURCES_LEN_MAX: u64 = 4 << 30;

fn merge(args: Args<'_>) -> Parsed<'_> {
    match weighted_sources(args) {
        Ok(from) => plain(CmsMerge { to: args.at(1), from }),
        Err(error) => invalid(CmsInfo { key: args.at(1) }, error),
    }
}

fn weighted_sources(args: Args<'_>) -> Result<Vec<(&[u8], i64)>, &'static str> {
    let count = match parse_integer(args.at(2)).ok_or("CMS: invalid numkeys")? {
        ..=0 => return Err("CMS: Number of keys must be positive"),
        // A higher count fails like this one.
        count => count.min(args.count() as i64) as usize,
    };
    if args.count() == 3 + count {
        return Ok(args.rest(3).map(|key| (key, 1)).collect());
    }
    if args.count() == 4 + 2 * count && args.is(3 + count, "weights") {
        let weighted =
            |(key, word)| Ok((key, parse_integer(word).ok_or("CMS: invalid weight value")?));
        return args.rest(3).zip(args.rest(4 + count)).map(weighted).collect();
    }
    let has_weights = (3..args.count()).any(|at| args.is(at, "weights"));
    Err(if has_weights { "CMS: wrong number of keys/weights" } else { "CMS: wrong number of keys" })
}

/// CMS.MERGE → `Done`. The destination must exist, and keeps its expiry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CmsMerge<'a> {
    pub to: &'a [u8],
    /// Each source with its weight.
    pub from: Vec<(&'a [u8], i64)>,
}

scope!(CmsMerge<'a> = keys { to, from });
encoding!(CmsMerge<'a> = COUNT_MIN {} 4 { to, from });
bindings!(CmsMerge<'_> {});

impl CmsMerge<'_> {
    fn work(&self, memory: u64) -> u64 {
        memory.saturating_mul((1 + self.from.len() as u64) * BYTE_WORK)
    }
}

impl<'a> Operation<'a> for CmsMerge<'a> {
    access!(Write);
    needs!(Value);

    fn properties(&self) -> Properties {
        Properties::new(LEVEL, STORES)
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        // All sketches have the size of the destination, or nothing is done.
        let size = estimate.size(self.to);
        Cost { work: self.work(size.weight), scratch: size.weight, growth: 0 }
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        let held = keys.find(self.to);
        let Some(old) = typed::<CountMin>(held.as_ref())? else {
            return Ok(error(CountMin::NOT_FOUND));
        };
        let (dimensions, memory) = (old.layout().dimensions(), old.memory() as u64);
        if memory * self.from.len() as u64 > SOURCES_LEN_MAX {
            return Err(Failure::TooMuchWork);
        }
        let records = keys.find_all(&Vec::from_iter(self.from.iter().map(|(key, _)| *key)));
        let mut sources = Vec::with_capacity(records.len());
        for (record, (_, weight)) in records.iter().zip(&self.from) {
            match typed::<CountMin>(record.as_ref())? {
                None => return Ok(error(CountMin::NOT_FOUND)),
                Some(source) if source.layout().dimensions() != dimensions => {
                    return Ok(error("CMS: width/depth is not equal"));
                }
                Some(source) => sources.push((source, *weight)),
            }
        }
        keys.write_headroom().take(memory)?;
        keys.count_work(self.work(memory));
        let Some(merged) = CountMin::merged(dimensions, &sources) else {
            return Ok(error("CMS: MERGE overflow"));
        };
        keys.count_built(memory);
        let expiry = held.as_ref().and_then(Record::deadline);
        let record = Record::of_object(keys.version(), self.to, merged.into_object(), expiry);
        keys.put(Event::Module("cms.merge"), record);
        Ok(Outcome::Done)
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::rebuilds(self.to)
    }
}
