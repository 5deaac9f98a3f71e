//! PFADD, PFMERGE and PFCOUNT.
//!
//! `hll-sparse-max-bytes` is a setting of the node that proposes, and nodes may differ. So it
//! travels with the operation, and all replicas decide alike.

use nodesync_base::values::hyperloglog::{Histogram, register_of};

use super::registers::{SOURCE_WORK, cost_to_store, store, union, with};
use crate::prelude::*;

#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    spec("pfadd", -2, WRITE, &[key(1, "RW insert")], Store(pfadd), "hyperloglog",
        "Adds elements to a HyperLogLog.").syntax("key [element...]"),
    spec("pfmerge", -2, "write denyoom", &[key(1, "RW access insert"), keys_from(2, "RO access")],
        Store(pfmerge), "hyperloglog", "Merges HyperLogLogs into the first one.")
        .syntax("destkey [sourcekey=key...]"),
    spec("pfcount", -2, "readonly", &[keys_from(1, "RW access")], Store(pfcount),
        "hyperloglog", "Estimates the number of distinct elements in HyperLogLogs.")
        .syntax("key..."),
];

fn pfadd(args: Args<'_>) -> Parsed<'_> {
    plain(PfAdd { key: args.at(1), elements: args.rest(2).collect(), sparse_len_max: u32::MAX })
}

/// PFADD → `Integer`, 1 if the HyperLogLog has changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PfAdd<'a> {
    pub key: &'a [u8],
    pub elements: Vec<&'a [u8]>,
    pub sparse_len_max: u32,
}

scope!(PfAdd<'a> = keys { key });
encoding!(PfAdd<'a> = COMPUTED { key as only_destination } 2 { elements, sparse_len_max });
bindings!(PfAdd<'_> { sparse_len_max: SparseLenMax });

impl<'a> Operation<'a> for PfAdd<'a> {
    access!(Write);
    needs!(Value);

    fn properties(&self) -> Properties {
        Properties::new(Level::STREAMS, GROWS | AMPLIFIES)
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        cost_to_store(self.key, estimate)
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        let (held, len_max) = (keys.find(self.key), self.sparse_len_max as usize);
        let values: Vec<_> = self.elements.iter().map(|element| register_of(element)).collect();
        let new = with(held.as_ref(), |counter| {
            let raised = if values.is_empty() { None } else { counter.raised(&values, len_max)? };
            // A missing key is created even without elements.
            Ok(raised.or_else(|| held.is_none().then(|| counter.stale())))
        })?;
        Ok(store(keys, self.key, held.as_ref(), new))
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::rebuilds(self.key)
    }
}

fn pfmerge(args: Args<'_>) -> Parsed<'_> {
    plain(PfMerge { from: args.rest(2).collect(), to: args.at(1), sparse_len_max: u32::MAX })
}

/// PFMERGE → `Done`. `to` keeps its own elements.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PfMerge<'a> {
    pub from: Vec<&'a [u8]>,
    pub to: &'a [u8],
    pub sparse_len_max: u32,
}

scope!(PfMerge<'a> = keys { from, to });
encoding!(PfMerge<'a> = COMPUTED { from, to as one_key } 3 { sparse_len_max });
bindings!(PfMerge<'_> { sparse_len_max: SparseLenMax });

impl<'a> Operation<'a> for PfMerge<'a> {
    access!(Write);
    needs!(Value);

    fn properties(&self) -> Properties {
        Properties::new(Level::STREAMS, CostFlags { takes_long: !self.from.is_empty(), ..STORES })
    }

    fn cost(&self, estimate: &mut Estimate<'a, impl Sizes>) -> Cost {
        Cost { work: self.from.len() as u64 * SOURCE_WORK, ..cost_to_store(self.to, estimate) }
    }

    fn write(&self, keys: &mut impl Keyspace) -> Ran {
        let held = keys.find(self.to);
        keys.count_work(self.from.len() as u64 * SOURCE_WORK);
        let (values, has_dense) =
            union(held.iter().chain(keys.find_all(&self.from).iter().flatten()))?;
        let values: Vec<_> = (0..).zip(values).filter(|(_, value)| *value > 0).collect();
        // As in Redis, the result is dense if one of the sources is.
        let len_max = if has_dense { 0 } else { self.sparse_len_max as usize };
        let new = with(held.as_ref(), |counter| {
            Ok(match counter.raised(&values, len_max)? {
                Some(raised) => raised,
                None if has_dense => counter.dense()?,
                None => counter.stale(),
            })
        })?;
        store(keys, self.to, held.as_ref(), Some(new));
        Ok(Outcome::Done)
    }

    fn footprint(&self) -> Footprint<'a> {
        Footprint::rebuilds(self.to)
    }
}

fn pfcount(args: Args<'_>) -> Parsed<'_> {
    plain(PfCount { keys: args.rest(1).collect() })
}

/// PFCOUNT → `Integer`, the estimated number of distinct elements in all keys together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PfCount<'a> {
    pub keys: Vec<&'a [u8]>,
}

scope!(PfCount<'a> = keys { keys });
encoding!(PfCount<'a> = COMPUTED { keys as only_sources } 4 {});
bindings!(PfCount<'_> {});

impl<'a> Operation<'a> for PfCount<'a> {
    access!(Read);
    needs!(Value);

    fn properties(&self) -> Properties {
        Properties::new(Level::STREAMS, LONG)
    }

    fn cost(&self, _: &mut Estimate<'a, impl Sizes>) -> Cost {
        Cost::of_work(self.keys.len() as u64 * SOURCE_WORK)
    }

    fn read(&self, keys: &impl Records) -> Ran {
        // Redis caches the result in the string. Here a read never writes, so it counts each time.
        let held = keys.find_all(&self.keys);
        if let [held] = &held[..] {
            return with(held.as_ref(), |counter| Ok(Outcome::Integer(counter.count()?)));
        }
        let mut histogram = Histogram::default();
        for value in union(held.iter().flatten())?.0 {
            histogram.add(value);
        }
        Ok(Outcome::Integer(histogram.estimate()))
    }
}

/// Encodes a key as no sources and one destination.
mod only_destination {
    use crate::prelude::*;

    pub fn encode(key: &[u8], out: &mut Vec<u8>) {
        0_u32.encode(out);
        one_key::encode(key, out);
    }

    pub fn decode<'a>(reader: &mut Reader<'a>) -> Result<&'a [u8], Malformed> {
        match reader.u32("sources")? {
            0 => one_key::decode(reader),
            _ => Err(Malformed("sources")),
        }
    }
}

/// Encodes keys as at least one source and no destination.
mod only_sources {
    use crate::prelude::*;

    pub fn encode(keys: &[&[u8]], out: &mut Vec<u8>) {
        nodesync_base::codec::put_count(out, keys.len());
        keys.iter().for_each(|key| key.encode(out));
        list_of_one::encode(&None, out);
    }

    pub fn decode<'a>(reader: &mut Reader<'a>) -> Result<Vec<&'a [u8]>, Malformed> {
        let (keys, to) = (Vec::<&[u8]>::decode(reader)?, list_of_one::decode(reader)?);
        if keys.is_empty() || to.is_some() { Err(Malformed("sources")) } else { Ok(keys) }
    }
}
