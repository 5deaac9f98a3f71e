//! The consumer groups of a stream. Times are milliseconds since 1970.

use std::iter;
use std::ops::{Range, RangeInclusive};

use super::rows::{CONSUMER, GROUP, OWNED, PENDING, Row, RowReader};
use super::{StreamId, StreamMut, StreamRef};
use crate::codec::borrowed_form;
use crate::values::tree::LowSearch;

/// The place of a group in its stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Group {
    /// The id of the last entry that it has delivered.
    pub last: StreamId,
    /// The number of entries that were ever added up to that one, if it is known.
    pub read: Option<u64>,
}

borrowed_form!(struct Group { last, read });

/// A consumer of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Consumer {
    /// The time at which it has last asked for entries.
    pub seen: u64,
    /// The time at which it has last got one.
    pub active: Option<u64>,
}

/// An entry that a group has delivered, and that is not acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pending<'a> {
    /// The consumer that has it. `None` after XNACK.
    pub owner: Option<&'a [u8]>,
    /// The time of its last delivery.
    pub time: u64,
    /// The number of its deliveries.
    pub count: u64,
}

borrowed_form!(struct Pending<'a> { owner, time, count });

/// The order of the results of [`StreamRef::idle_pending`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PendingOrder {
    /// The lowest id first.
    Id,
    /// The oldest delivery first, and among those of one time the lowest id.
    Time,
}

impl Group {
    pub(super) fn read(value: &[u8]) -> Group {
        let mut value = RowReader(value);
        Group { last: value.id(), read: value.optional() }
    }
}

impl Consumer {
    fn read(value: &[u8]) -> Consumer {
        let mut value = RowReader(value);
        Consumer { seen: value.number(), active: value.optional() }
    }
}

impl Pending<'_> {
    pub(super) fn read(value: &[u8]) -> Pending<'_> {
        let mut value = RowReader(value);
        let (time, count) = (value.number(), value.number());
        Pending { owner: (!value.0.is_empty()).then(|| value.name()), time, count }
    }
}

/// The beginning of the keys of a group's pending entries, or of those of one consumer.
fn pending_of(group: &[u8], owner: Option<&[u8]>) -> Row {
    match owner {
        None => Row::key(PENDING).name(group),
        Some(owner) => Row::key(OWNED).name(group).name(owner),
    }
}

fn consumers_of(group: &[u8]) -> Row {
    Row::key(CONSUMER).name(group)
}

impl<'a> StreamRef<'a> {
    /// The group with this name.
    pub fn group(self, name: &[u8]) -> Option<Group> {
        self.get(&Row::key(GROUP).rest(name)).map(Group::read)
    }

    /// All groups by their names.
    pub fn groups(self) -> impl Iterator<Item = (&'a [u8], Group)> + Send + use<'a> {
        let rows = self.rows(self.beginning(&[GROUP]));
        rows.map(|row| (RowReader::of_key(row, 1).0, Group::read(row.second)))
    }

    /// The number of groups.
    pub fn group_count(self) -> usize {
        self.beginning(&[GROUP]).len()
    }

    /// The consumer with this name.
    pub fn consumer(self, group: &[u8], name: &[u8]) -> Option<Consumer> {
        self.get(&consumers_of(group).rest(name)).map(Consumer::read)
    }

    /// All consumers of a group by their names.
    pub fn consumers(
        self,
        group: &[u8],
    ) -> impl Iterator<Item = (&'a [u8], Consumer)> + Send + use<'a> {
        let prefix = consumers_of(group);
        let rows = self.rows(self.beginning(&prefix));
        rows.map(move |row| (RowReader::of_key(row, prefix.len()).0, Consumer::read(row.second)))
    }

    /// The number of a group's consumers.
    pub fn consumer_count(self, group: &[u8]) -> usize {
        self.beginning(&consumers_of(group)).len()
    }

    /// A pending entry.
    pub fn pending(self, group: &[u8], id: StreamId) -> Option<Pending<'a>> {
        self.get(&pending_of(group, None).id(id)).map(Pending::read)
    }

    /// The number of a group's pending entries, or of those of one consumer.
    pub fn pending_count(self, group: &[u8], owner: Option<&[u8]>) -> usize {
        self.beginning(&pending_of(group, owner)).len()
    }

    /// True if an entry has been deleted or trimmed, and is still pending in a group.
    pub fn has_deleted_pending(self) -> bool {
        self.groups().any(|(group, _)| {
            let mut pending = self.pending_within(group, None, StreamId::MIN..=StreamId::MAX);
            pending.any(|(id, _)| !self.has(id))
        })
    }

    /// The pending entries of a group with these ids, or those of one consumer.
    pub fn pending_within<'g>(
        self,
        group: &'g [u8],
        owner: Option<&[u8]>,
        ids: RangeInclusive<StreamId>,
    ) -> impl Iterator<Item = (StreamId, Pending<'a>)> + Send + use<'a, 'g> {
        let (prefix, is_index) = (pending_of(group, owner), owner.is_some());
        self.rows(self.between(&prefix, *ids.start(), *ids.end())).filter_map(move |row| {
            let id = RowReader::of_key(row, prefix.len()).id();
            Some((id, if is_index { self.pending(group, id)? } else { Pending::read(row.second) }))
        })
    }

    /// The pending entries of a group with these ids that have been idle for `idle_min` at `now`.
    /// The search skips the others by whole pages.
    pub fn idle_pending(
        self,
        group: &[u8],
        ids: RangeInclusive<StreamId>,
        now: u64,
        idle_min: u64,
        order: PendingOrder,
    ) -> impl Iterator<Item = (StreamId, Pending<'a>)> + use<'a> {
        let prefix = pending_of(group, None);
        // A delivery that seems to lie in the future has been idle for 0 ms.
        let time_max = if idle_min == 0 { Some(u64::MAX) } else { now.checked_sub(idle_min) };
        let search = time_max.map(|value_max| LowSearch {
            numbers: self.between(&prefix, *ids.start(), *ids.end()),
            value_of: |row| RowReader(row.second).number(),
            value_max,
            is_by_value: order == PendingOrder::Time,
        });
        let numbers = search.map(|search| self.0.entries.low_entries(search));
        let rows = numbers.into_iter().flatten().filter_map(move |number| self.0.get(number));
        rows.map(move |row| (RowReader::of_key(row, prefix.len()).id(), Pending::read(row.second)))
    }

    /// The consumers of a group that have pending entries, each with their number, in no order.
    pub fn owners<'g>(
        self,
        group: &'g [u8],
    ) -> impl Iterator<Item = (&'a [u8], usize)> + use<'a, 'g> {
        let prefix = Row::key(OWNED).name(group);
        let mut rest = self.beginning(&prefix);
        let owners = iter::from_fn(move || {
            let owner = RowReader::of_key(self.rows(rest.clone()).next()?, prefix.len()).name();
            let owned = self.beginning(&pending_of(group, Some(owner)));
            // RESTORE can bring a row whose key names no consumer.
            let is_sound = owned.contains(&rest.start) && self.consumer(group, owner).is_some();
            rest.start = if is_sound { owned.end } else { rest.start + 1 };
            Some(is_sound.then_some((owner, owned.len())))
        });
        owners.flatten()
    }

    /// The lowest and the highest id of a group's pending entries.
    pub fn pending_ends(self, group: &[u8]) -> Option<(StreamId, StreamId)> {
        let prefix = pending_of(group, None);
        let id = |numbers: Range<usize>| {
            self.rows(numbers).next().map(|row| RowReader::of_key(row, prefix.len()).id())
        };
        let all = self.beginning(&prefix);
        Some((id(all.clone())?, id(all.end - 1..all.end)?))
    }
}

impl StreamMut<'_> {
    /// Makes or changes a group.
    pub fn set_group(&mut self, name: &[u8], group: Group) {
        self.put(&Row::key(GROUP).rest(name), &Row::value().id(group.last).optional(group.read));
    }

    /// Removes a group with all that it has; true if there was one.
    pub fn remove_group(&mut self, name: &[u8]) -> bool {
        for table in [CONSUMER, PENDING, OWNED] {
            self.remove_beginning(&Row::key(table).name(name));
        }
        self.remove(&Row::key(GROUP).rest(name))
    }

    /// Makes or changes a consumer.
    pub fn set_consumer(&mut self, group: &[u8], name: &[u8], consumer: Consumer) {
        let value = Row::value().number(consumer.seen).optional(consumer.active);
        self.put(&consumers_of(group).rest(name), &value);
    }

    /// Removes a consumer with its pending entries; returns their number if there was one.
    pub fn remove_consumer(&mut self, group: &[u8], name: &[u8]) -> Option<usize> {
        let owned = self.as_ref().pending_within(group, Some(name), StreamId::MIN..=StreamId::MAX);
        let ids: Vec<StreamId> = owned.map(|(id, _)| id).collect();
        ids.iter().for_each(|id| _ = self.remove(&pending_of(group, None).id(*id)));
        self.remove_beginning(&pending_of(group, Some(name)));
        self.remove(&consumers_of(group).rest(name)).then_some(ids.len())
    }

    /// Makes an entry pending, or changes what is known of it.
    pub fn set_pending(&mut self, group: &[u8], id: StreamId, pending: Pending<'_>) {
        let key = pending_of(group, None).id(id);
        self.disown(group, id, &key);
        let mut value = Row::value().number(pending.time).number(pending.count);
        if let Some(owner) = pending.owner {
            value = value.name(owner);
            self.put(&pending_of(group, Some(owner)).id(id), &[]);
        }
        self.put(&key, &value);
    }

    /// Acknowledges an entry; true if it was pending.
    pub fn remove_pending(&mut self, group: &[u8], id: StreamId) -> bool {
        let key = pending_of(group, None).id(id);
        self.disown(group, id, &key);
        self.remove(&key)
    }

    /// Takes the pending entry in the row `key` from its consumer.
    fn disown(&mut self, group: &[u8], id: StreamId, key: &[u8]) {
        if let Some(owner) = self.as_ref().get(key).and_then(|value| Pending::read(value).owner) {
            self.remove(&pending_of(group, Some(owner)).id(id));
        }
    }
}
