//! Collects the first rows or groups of a range, as many as fit into a batch.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use bytes::Bytes;
use nodesync_base::codec::byte_form;

use super::order::{OrderRange, for_each_key, separator};
use super::plan::Processor;
use super::reducer::Accumulator;
use super::rows::{Row, Values, foreign_partial};
use crate::{Budget, Error};

/// All rows or groups that were offered in a range. The range shrinks when they take too much
/// memory, and never grows: so no group in it lacks a row.
#[derive(Clone, Debug, Default)]
pub struct Collector {
    pub range: OrderRange,
    items: BTreeMap<Bytes, Collected>,
    /// The memory of the items, which a budget holds.
    bytes: u64,
}

/// A row of a window, or the values of a group with the states of its reducers.
#[derive(Clone, Debug)]
struct Collected {
    row: Row,
    states: Vec<Accumulator>,
    bytes: u64,
}

byte_form!(struct Collector { range, items, bytes });
byte_form!(struct Collected { row, states, bytes });

/// A barrier, and the size of its batches. A batch can take one row of any size.
#[derive(Clone, Copy)]
pub struct BatchShape<'a> {
    pub barrier: &'a Processor,
    pub bytes_max: usize,
    pub len_max: usize,
}

/// Completes a row, and lets the budget hold its new values.
type RowLoader<'a> = dyn Fn(&mut Row, &mut Budget<'_>) -> Result<(), Error> + 'a;

/// Changes the states of an item's reducers.
type StateUpdate<'a> = dyn FnMut(&mut [Accumulator], &mut Budget<'_>) -> Result<(), Error> + 'a;

impl Collector {
    pub fn new(range: OrderRange) -> Collector {
        Collector { range, ..Collector::default() }
    }

    /// Its bytes in memory.
    pub fn memory(&self) -> usize {
        self.bytes as usize
            + self.range.from.len()
            + self.range.until.as_ref().map_or(0, Bytes::len)
    }

    /// Takes a row that has reached the barrier.
    pub fn offer(
        &mut self,
        shape: BatchShape<'_>,
        values: &Values,
        rank: &[u8],
        budget: &mut Budget<'_>,
    ) -> Result<(), Error> {
        for_each_key(shape.barrier, values, rank, budget, &mut |key, group, budget| {
            if !self.range.contains(key) {
                return Ok(());
            }
            let is_window = shape.barrier.window().is_some();
            if is_window || !self.items.contains_key(key) {
                let key = budget.copy(key)?;
                let row = if is_window {
                    Row { rank: key.slice(key.len() - rank.len()..), values: values.to_vec() }
                } else {
                    // Unlike a position, this rank stays the same when other groups come and go.
                    let values = group.iter().copied().cloned().map(Some).collect();
                    Row { rank: key.clone(), values }
                };
                self.insert(shape, key, row, budget)?;
            }
            self.update(shape, key, budget, &mut |states, budget| {
                let mut pairs = shape.barrier.reducers().iter().zip(states);
                pairs.try_for_each(|(reducer, state)| reducer.add(state, values, &|| rank, budget))
            })
        })
    }

    /// Takes the items of another group of the cluster. Each must have `width` values.
    pub fn merge(
        &mut self,
        shape: BatchShape<'_>,
        other: Collector,
        width: usize,
        budget: &mut Budget<'_>,
    ) -> Result<(), Error> {
        // The other group's rows after its range are unknown.
        if let Some(until) = other.range.until.filter(|until| self.range.contains(until)) {
            self.end_at(until, budget);
        }
        for (key, Collected { row, states, .. }) in other.items {
            if row.values.len() != width {
                return Err(foreign_partial());
            }
            if !self.range.contains(&key) {
                break;
            }
            self.insert(shape, key.clone(), row, budget)?;
            let mut others = states.into_iter();
            self.update(shape, &key, budget, &mut |states, budget| {
                for (reducer, state) in shape.barrier.reducers().iter().zip(states) {
                    reducer.merge(state, others.next().ok_or_else(foreign_partial)?, budget)?;
                }
                Ok(())
            })?;
        }
        Ok(())
    }

    /// Completes the first rows, and drops those that then do not fit into the batch.
    pub fn load(
        &mut self,
        shape: BatchShape<'_>,
        budget: &mut Budget<'_>,
        load: &RowLoader<'_>,
    ) -> Result<(), Error> {
        let (mut bytes, mut until) = (0, None);
        for (key, item) in &mut self.items {
            if bytes > shape.bytes_max as u64 {
                until = Some(key.clone());
                break;
            }
            let before = item.row.size();
            load(&mut item.row, budget)?;
            let added = (item.row.size() - before) as u64;
            item.bytes += added;
            self.bytes += added;
            bytes += item.bytes;
        }
        if let Some(until) = until {
            self.end_at(until, budget);
        }
        Ok(())
    }

    /// Shortens the end of the range. It travels with the next query, and may hold a long value.
    pub fn shorten_end(&mut self, budget: &mut Budget<'_>) -> Result<(), Error> {
        if let (Some((last, _)), Some(until)) = (self.items.last_key_value(), &mut self.range.until)
        {
            *until = budget.copy(separator(last, until))?;
        }
        Ok(())
    }

    /// The rows after the barrier, in order.
    pub fn into_rows(
        self,
        barrier: &Processor,
        budget: &mut Budget<'_>,
    ) -> Result<Vec<Row>, Error> {
        let mut rows = budget.list(self.items.len())?;
        for Collected { mut row, states, bytes } in self.items.into_values() {
            if let Processor::Group(grouping) = barrier {
                for (reducer, state) in grouping.reducers.iter().zip(states) {
                    row.values.push(Some(reducer.finish(state, budget)?));
                }
                row.values.resize(grouping.width, None);
            }
            budget.release(bytes as usize);
            budget.hold(row.size())?;
            rows.push(row);
        }
        Ok(rows)
    }

    /// Adds an item, unless its key has one.
    fn insert(
        &mut self,
        shape: BatchShape<'_>,
        key: Bytes,
        row: Row,
        budget: &mut Budget<'_>,
    ) -> Result<(), Error> {
        let Entry::Vacant(entry) = self.items.entry(key) else { return Ok(()) };
        let before = budget.held();
        budget.hold(size_of::<(Bytes, Collected)>() + entry.key().len() + row.size())?;
        let mut states = Vec::with_capacity(shape.barrier.reducers().len());
        for reducer in shape.barrier.reducers() {
            states.push(reducer.start(budget)?);
        }
        let bytes = (budget.held() - before) as u64;
        self.bytes += bytes;
        entry.insert(Collected { row, states, bytes });
        budget.spend(bytes / 8)
    }

    /// Changes the states of an item, and then drops the last items while there are too many.
    fn update(
        &mut self,
        shape: BatchShape<'_>,
        key: &[u8],
        budget: &mut Budget<'_>,
        update: &mut StateUpdate<'_>,
    ) -> Result<(), Error> {
        if !shape.barrier.reducers().is_empty() {
            let item = self.items.get_mut(key).expect("the caller has inserted it");
            // Reducers report their memory only to the budget.
            let before = budget.held() as u64;
            update(&mut item.states, budget)?;
            item.bytes = item.bytes + budget.held() as u64 - before;
            self.bytes = self.bytes + budget.held() as u64 - before;
        }
        while self.items.len() > 1
            && (self.bytes > shape.bytes_max as u64 || self.items.len() > shape.len_max)
        {
            self.drop_last(budget);
        }
        budget.spend(10)
    }

    fn end_at(&mut self, until: Bytes, budget: &mut Budget<'_>) {
        while self.items.last_key_value().is_some_and(|(key, _)| *key >= until) {
            self.drop_last(budget);
        }
        self.range.until = Some(until);
    }

    fn drop_last(&mut self, budget: &mut Budget<'_>) {
        let Some((key, item)) = self.items.pop_last() else { return };
        budget.release(item.bytes as usize);
        self.bytes -= item.bytes;
        self.range.until = Some(key);
    }
}
