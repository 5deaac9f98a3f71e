//! The long values that transactions bring to this group in parts.
//!
//! A staged value is no part of the keyspace. It belongs to its transaction, which publishes it by
//! a [`PutStaged`] among its writes. The end of the transaction drops it, so the recovery of locks
//! also cleans up after a dead coordinator.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use nodesync_base::codec::{ByteForm, Malformed, Reader};
use nodesync_base::types::groups::{StagedId, TransactionId, ValuePart};
use nodesync_base::types::{Level, Record, Version};
use nodesync_commands::PutStaged;

use super::arrived::{Arrived, SpillRule};
use super::copy::SlotCopy;
use crate::records::map::Map;
use crate::records::slot::slot_of;

/// The staged values of all transactions.
#[derive(Clone, Debug, Default)]
pub(super) struct StagedValues(BTreeMap<StagedId, StagedValue>);

/// A value, as far as its parts have come.
#[derive(Clone, Debug, Default)]
pub(super) struct StagedValue {
    arrived: Arrived,
    /// The memory of its parts so far, …
    weight: u64,
    /// … and that of the whole value.
    total_weight: u64,
}

impl StagedValue {
    /// Takes the next part.
    pub fn add(
        &mut self,
        part: &ValuePart,
        version: Version,
        rule: Option<&SpillRule>,
    ) -> Result<(), Malformed> {
        self.arrived.received += part.bytes.len() as u64;
        self.weight = part.weight;
        self.total_weight = part.total_weight;
        self.arrived.take(&part.bytes, Some(version), rule)
    }

    /// Its record, which may lack the elements of later parts.
    pub fn record(&self) -> Option<&Record> {
        self.arrived.copy.0.values().flat_map(Map::iter).next()
    }
}

/// The byte form leaves out the records: [`StagedValues::write_pieces`] has them.
impl ByteForm for StagedValue {
    fn put(&self, out: &mut Vec<u8>) {
        (self.arrived.received, (self.weight, self.total_weight)).put(out);
    }

    fn take(reader: &mut Reader<'_>) -> Result<StagedValue, Malformed> {
        let (received, (weight, total_weight)) = ByteForm::take(reader)?;
        Ok(StagedValue { arrived: Arrived::after(received), weight, total_weight })
    }
}

impl ByteForm for StagedValues {
    fn put(&self, out: &mut Vec<u8>) {
        self.0.put(out);
    }

    fn take(reader: &mut Reader<'_>) -> Result<StagedValues, Malformed> {
        ByteForm::take(reader).map(StagedValues)
    }
}

impl StagedValues {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// About the memory of all parts, as measured here. The weights are the sources' estimates.
    pub fn memory(&self) -> u64 {
        self.0.values().map(|value| value.arrived.memory()).sum()
    }

    /// The part of [`StagedValues::memory`] that is spilled.
    pub fn cold_bytes(&self) -> u64 {
        self.0.values().map(|value| value.arrived.cold_bytes).sum()
    }

    /// The memory of a transaction's parts; 0 if it has none.
    pub fn weight_of(&self, transaction: TransactionId) -> u64 {
        self.0.range(all_of(transaction)).map(|(_, value)| value.weight).sum()
    }

    /// The memory of the parts that all transactions have yet to bring.
    pub fn awaited_weight(&self) -> u64 {
        let awaited = self.0.values().map(|it| it.total_weight.saturating_sub(it.weight));
        awaited.fold(0, u64::saturating_add)
    }

    /// The memory that a part adds; `None` unless it is the next one of its value.
    pub fn growth_by(&self, id: StagedId, part: &ValuePart) -> Option<u64> {
        let (offset, weight) =
            self.0.get(&id).map_or((0, 0), |it| (it.arrived.received, it.weight));
        part.weight.checked_sub(weight).filter(|_| part.offset == offset && part.weight > 0)
    }

    /// The value that a command publishes, if all its parts have come.
    pub fn whole(&self, put: &PutStaged<'_>) -> Option<Record> {
        self.0.get(&*put.id).filter(|it| it.arrived.received == put.len)?.record().cloned()
    }

    pub fn insert(&mut self, id: StagedId, value: StagedValue) {
        self.0.insert(id, value);
    }

    /// Takes the records of a value out, until [`StagedValues::insert`] brings them back.
    pub fn lend(&mut self, id: StagedId) -> StagedValue {
        let value = self.0.entry(id).or_default();
        StagedValue { arrived: std::mem::take(&mut value.arrived), ..*value }
    }

    /// Removes the values of a transaction.
    pub fn remove(&mut self, transaction: TransactionId) -> Vec<StagedValue> {
        self.0.extract_if(all_of(transaction), |_, _| true).map(|(_, value)| value).collect()
    }

    /// Calls `put` with the records, in pieces for [`StagedValues::take_piece`].
    pub fn write_pieces<E>(&self, mut put: impl FnMut(&[u8]) -> Result<(), E>) -> Result<(), E> {
        for (id, value) in &self.0 {
            value.arrived.write_pieces(Level::STAGED_VALUES, |piece| {
                put(&[&id.to_bytes()[..], piece].concat())
            })?;
        }
        Ok(())
    }

    pub fn take_piece(&mut self, piece: &[u8], rule: Option<&SpillRule>) -> Result<(), Malformed> {
        let mut reader = Reader::new(piece);
        let id: StagedId = ByteForm::take(&mut reader)?;
        self.0.get_mut(&id).ok_or(Malformed("staged value"))?.arrived.take(
            reader.rest(),
            None,
            rule,
        )
    }
}

fn all_of(transaction: TransactionId) -> RangeInclusive<StagedId> {
    StagedId { transaction, number: 0 }..=StagedId { transaction, number: u64::MAX }
}

impl SlotCopy {
    /// The copy that brings one value to another group.
    pub fn of_record(record: Record) -> SlotCopy {
        SlotCopy(BTreeMap::from([(slot_of(record.key()), [record].into_iter().collect())]))
    }
}
