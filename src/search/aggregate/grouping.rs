//! GROUPBY.

use std::hash::{BuildHasher, Hash, Hasher};

use bytes::Bytes;
use foldhash::fast::RandomState;
use hashbrown::HashTable;
use nodesync_base::codec::byte_form;

use super::reducer::{Accumulator, Reducer};
use super::rows::{Column, Rank, Row, Values, foreign_partial};
use crate::expression::Datum;
use crate::{Budget, Error};

/// About the bytes of a bucket beside its values and states.
const BUCKET_BYTES: usize = 96;

/// One GROUPBY. Its rows have the properties that it groups by, and then one for each reducer.
#[derive(Clone, Debug)]
pub struct Grouping {
    pub by: Vec<Column>,
    pub reducers: Vec<Reducer>,
    /// The columns of its rows, with those that later steps fill.
    pub width: usize,
}

impl Grouping {
    /// The values of each group of a row. A row with a list is in the group of each element, as in
    /// Redis.
    pub fn groups_of<'v>(
        &'v self,
        row: &'v Values,
    ) -> Result<impl Iterator<Item = impl Iterator<Item = &'v Datum> + Clone>, Error> {
        let lists = self.by.iter().map(move |column| match &row[*column] {
            Some(Datum::List(items)) if !items.is_empty() => &items[..],
            Some(Datum::List(_)) | None => &[Datum::Null],
            Some(value) => std::slice::from_ref(value),
        });
        let combinations = (lists.clone())
            .try_fold(1_usize, |product, list| product.checked_mul(list.len()))
            .ok_or_else(|| Error::new("GROUPBY puts one row into too many groups"))?;
        // The digits of a combination's number choose one element of each list.
        Ok((0..combinations).map(move |combination| {
            lists.clone().scan(combination, |rest, list| match list {
                [only] => Some(only),
                _ => Some(&list[std::mem::replace(rest, *rest / list.len()) % list.len()]),
            })
        }))
    }
}

/// For each combination of values, these values and the states of the reducers. One bucket follows
/// the other, in the order of their first rows, which differs between nodes.
#[derive(Clone, Debug, Default)]
pub struct Buckets {
    pub count: u64,
    values: Vec<Datum>,
    states: Vec<Accumulator>,
}

byte_form!(struct Buckets { count, values, states });

/// A GROUPBY while it takes rows.
pub struct Grouper<'a> {
    grouping: &'a Grouping,
    buckets: Buckets,
    /// The hash of each bucket's values, and its position. Nothing iterates over it.
    positions: HashTable<(u64, usize)>,
    /// It has a random seed, because clients choose the values.
    hasher: RandomState,
}

impl<'a> Grouper<'a> {
    /// A grouper before the first row.
    pub fn new(grouping: &'a Grouping) -> Grouper<'a> {
        let (buckets, positions, hasher) = Default::default();
        Grouper { grouping, buckets, positions, hasher }
    }

    /// Adds a row to its buckets.
    pub fn add(
        &mut self,
        row: &Values,
        rank: Rank<'_, '_>,
        budget: &mut Budget<'_>,
    ) -> Result<(), Error> {
        let grouping @ Grouping { reducers, .. } = self.grouping;
        for values in grouping.groups_of(row)? {
            for (reducer, state) in reducers.iter().zip(self.states(values, budget)?) {
                reducer.add(state, row, rank, budget)?;
            }
        }
        Ok(())
    }

    /// Adds the buckets of a partial result.
    pub fn merge(&mut self, more: Buckets, budget: &mut Budget<'_>) -> Result<(), Error> {
        let Grouping { by, reducers, .. } = self.grouping;
        let (mut values, mut others) = (&more.values[..], more.states.into_iter());
        // Without properties there is one bucket at most, and with them each bucket has a value.
        if more.count > values.len().max(1) as u64 {
            return Err(foreign_partial());
        }
        for _ in 0..more.count {
            let own = values.split_off(..by.len()).ok_or_else(foreign_partial)?;
            for (reducer, state) in reducers.iter().zip(self.states(own.iter(), budget)?) {
                reducer.merge(state, others.next().ok_or_else(foreign_partial)?, budget)?;
            }
        }
        Ok(())
    }

    /// The buckets, for a partial result.
    pub fn into_buckets(self) -> Buckets {
        self.buckets
    }

    /// One row for each bucket, in the order of their values.
    pub fn into_rows(self, budget: &mut Budget<'_>) -> Result<Vec<Row>, Error> {
        let Grouping { by, reducers, width } = self.grouping;
        let (mut own, mut states) =
            (self.buckets.values.into_iter(), self.buckets.states.into_iter());
        let mut rows = budget.list(self.buckets.count as usize)?;
        for _ in 0..self.buckets.count {
            budget.spend(10 + *width as u64)?;
            budget.hold(width * size_of::<Option<Datum>>())?;
            let mut values = Vec::with_capacity(*width);
            values.extend(own.by_ref().take(by.len()).map(Some));
            for (reducer, state) in reducers.iter().zip(&mut states) {
                values.push(Some(reducer.finish(state, budget)?));
            }
            values.resize(*width, None);
            rows.push(Row { rank: Bytes::new(), values });
        }
        budget.sort(&mut rows, &|a, b| a.values[..by.len()].cmp(&b.values[..by.len()]))?;
        for (position, row) in (0_u64..).zip(&mut rows) {
            row.rank = Bytes::copy_from_slice(&position.to_be_bytes());
        }
        Ok(rows)
    }

    /// The states in the bucket of these values, which is new if no row has had them.
    fn states<'v>(
        &mut self,
        values: impl Iterator<Item = &'v Datum> + Clone,
        budget: &mut Budget<'_>,
    ) -> Result<&mut [Accumulator], Error> {
        let (Grouping { by, reducers, .. }, buckets) = (self.grouping, &mut self.buckets);
        let (mut hasher, mut size) = (self.hasher.build_hasher(), 0);
        for value in values.clone() {
            value.hash(&mut hasher);
            size += value.size();
        }
        budget.spend(3 + size as u64 / 16)?;
        let hash = hasher.finish();
        let found = self.positions.find(hash, |&(own_hash, position)| {
            own_hash == hash
                && values.clone().eq(&buckets.values[position * by.len()..][..by.len()])
        });
        let position = found.map_or(self.positions.len(), |found| found.1);
        if found.is_none() {
            budget.hold(BUCKET_BYTES + size)?;
            if self.positions.try_reserve(1, |entry| entry.0).is_err() {
                budget.refuse_block()?;
            }
            budget.allocate(&mut buckets.values, by.len())?;
            budget.allocate(&mut buckets.states, reducers.len())?;
            self.positions.insert_unique(hash, (hash, position), |entry| entry.0);
            buckets.count += 1;
            buckets.values.extend(values.cloned());
            for reducer in reducers {
                buckets.states.push(reducer.start(budget)?);
            }
        }
        Ok(&mut buckets.states[position * reducers.len()..][..reducers.len()])
    }
}
