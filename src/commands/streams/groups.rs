//! What the commands on consumer groups share: consumers, pending entries, and their cost.

use nodesync_base::types::ReplyBudget;
use nodesync_base::values::{Consumer, Fields, Group, Head, Pending, Step, StreamId, StreamRef};

use super::args::{ArgReader, name};
use super::edit::{Editor, REPLY_BUDGET, ROW_BYTES};
use super::outcomes::{entry, no_key_or_group};
use crate::prelude::*;

/// The weight of an entry and of each of its words, beside their bytes. So a command returns up to
/// about 100,000 short entries. All replicas must count alike.
const ENTRY_WEIGHT: u64 = 512;
const WORD_WEIGHT: u64 = 64;

/// The most entries that one command delivers or claims.
pub const DELIVERED_MAX: u64 = REPLY_BUDGET / ENTRY_WEIGHT;

/// The highest number of deliveries of an entry.
pub const DELIVERY_COUNT_MAX: u64 = i64::MAX as u64;

/// A consumer with its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupConsumer<'a> {
    pub group: &'a [u8],
    pub consumer: &'a [u8],
}

borrowed_form!(struct GroupConsumer<'a> { group, consumer });

impl<'a> GroupConsumer<'a> {
    /// Parses the group at word `at`, and the consumer after it.
    pub(super) fn parse(args: Args<'a>, at: usize) -> Result<GroupConsumer<'a>, Reply> {
        Ok(GroupConsumer { group: name(args.at(at))?, consumer: name(args.at(at + 1))? })
    }

    /// The size of the consumer with `count` pending entries. Each of these has a row for its group
    /// and one for its owner.
    pub(super) fn size(self, count: u64) -> Size {
        let row = 2 * (self.group.len() + self.consumer.len()) as u64 + 64;
        Size::of_elements(Kind::Stream, 2 * count + 1, count * row + row + ROW_BYTES)
    }

    /// The cost of giving it up to `count` entries of one stream.
    pub(super) fn delivery_cost<'k>(
        self,
        key: &'k [u8],
        count: u64,
        estimate: &mut Estimate<'k, impl Sizes>,
    ) -> Cost {
        let count = count.min(estimate.size(key).count).min(DELIVERED_MAX);
        let work = if_repeated(key, count * ELEMENT_WORK, estimate);
        Cost { work, ..estimate.add(key, Kind::Stream, self.size(count)) }
    }
}

/// The work of a command that has a bound of its own, and that mostly finds little to do. An
/// estimate knows only the size of the stream, and by that every poll of a long stream would wait
/// for a permit. So the first such command on a key is free, and further ones pay.
pub fn if_repeated(key: &[u8], work: u64, estimate: &Estimate<'_, impl Sizes>) -> u64 {
    if estimate.written.contains_key(key) { estimate.at_worst(work) } else { 0 }
}

/// How a deletion treats the groups that still need an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeleteStrategy {
    /// KEEPREF: the entry is deleted, and stays pending.
    KeepRef,
    /// DELREF: the entry is deleted, and is no longer pending.
    DelRef,
    /// ACKED: the entry stays until all groups have acknowledged it.
    Acked,
}

borrowed_form!(enum DeleteStrategy { 0 KeepRef, 1 DelRef, 2 Acked });

impl DeleteStrategy {
    /// Reads the next word if it names a strategy.
    pub(super) fn parse(words: &mut ArgReader<'_>) -> Option<DeleteStrategy> {
        let all = [("keepref", Self::KeepRef), ("delref", Self::DelRef), ("acked", Self::Acked)];
        all.into_iter().find(|(name, _)| words.flag(name)).map(|(_, strategy)| strategy)
    }

    /// True if it asks every group about an entry.
    pub(super) fn asks_groups(self) -> bool {
        self != DeleteStrategy::KeepRef
    }

    pub(super) fn flags(self) -> CostFlags {
        if self.asks_groups() { LONG } else { CHEAP }
    }

    /// Its work for one entry.
    pub(super) fn work(self, key: &[u8], estimate: &Estimate<'_, impl Sizes>) -> u64 {
        if !self.asks_groups() {
            return 0;
        }
        let group_count = |record: &Record| {
            let stream = record.collection().and_then(CollectionRef::stream);
            stream.map_or(0, |stream| stream.group_count() as u64)
        };
        // The owner of a key in another shard judges by the real number.
        let stored = estimate.stored.measure(key, &group_count).unwrap_or(0);
        (stored + estimate.new_consumer_groups) * (ELEMENT_WORK / 2)
    }
}

impl Editor<'_> {
    /// The group of a consumer's command. The error for a missing one ends with `addition`.
    pub fn group(&self, name: &[u8], addition: &str) -> Result<Group, Outcome> {
        self.held().group(name).ok_or_else(|| no_key_or_group(self.context.key, name, addition))
    }

    /// Notes that a consumer has asked, and perhaps got entries. A new consumer is created.
    pub fn touch_consumer(&mut self, by: GroupConsumer<'_>, has_got: bool, event: &'static str) {
        let GroupConsumer { group, consumer } = by;
        let known = self.held().consumer(group, consumer);
        let active = if has_got { Some(self.now) } else { known.and_then(|known| known.active) };
        self.stream.set_consumer(group, consumer, Consumer { seen: self.now, active });
        self.event = Some(if known.is_some() { event } else { "xgroup-createconsumer" });
        if known.is_none() {
            self.propagate(|| Step::AddConsumer { group, consumer });
        }
    }

    /// The entry with this id for the outcome: see [`charged_entry`].
    pub fn entry(&mut self, id: StreamId) -> Outcome {
        let fields = self.stream.as_ref().fields(id);
        charged_entry(id, fields, self.meter.as_mut(), &mut self.budget)
    }

    /// Makes an entry pending, or changes its owner, time and count.
    pub fn set_pending(&mut self, group: &[u8], id: StreamId, pending: Pending<'_>) {
        self.stream.set_pending(group, id, pending);
        self.rewritten += 1;
        self.propagate(|| Step::SetPending { group, id, pending });
    }

    /// Acknowledges one entry. Returns true if it was pending.
    pub fn acknowledge(&mut self, group: &[u8], id: StreamId) -> bool {
        let was_pending = self.stream.remove_pending(group, id);
        if was_pending {
            self.event = self.event.or(Some("(xack)"));
            self.propagate(|| Step::RemovePending { group, id });
        }
        was_pending
    }
}

/// An entry for an outcome. Its weight is taken from `budget` even if no client wants the outcome,
/// so that all replicas stop at the same entry.
pub fn charged_entry(
    id: StreamId,
    fields: Option<Fields<'_>>,
    meter: Option<&mut ReplyOverdraft<'_>>,
    budget: &mut u64,
) -> Outcome {
    let words = fields.clone().into_iter().flatten().flatten();
    let weight = words.map(|word| WORD_WEIGHT + word.len() as u64).sum::<u64>();
    *budget = budget.saturating_sub(ENTRY_WEIGHT + weight);
    match meter.map(|meter| meter.take((ENTRY_WEIGHT + weight) as usize)) {
        Some(Ok(())) => entry(id, fields),
        Some(Err(_)) => ReplyBudget::DROPPED,
        None => Outcome::Nil,
    }
}

/// True if XDEL may have deleted an entry from this id on, in a stream with entries.
pub fn has_gap_from(head: &Head, id: StreamId) -> bool {
    head.deleted != StreamId::MIN && id <= head.deleted
}

/// The number of entries that were ever added up to this id, if the stream can tell: at its ends,
/// unless there are gaps (Redis: `streamEstimateDistanceFromFirstEverEntry`).
pub fn read_through(stream: StreamRef<'_>, id: StreamId) -> Option<u64> {
    let (head, len) = (stream.head(), stream.entries().len() as u64);
    let first = stream.ends().map_or(StreamId::MIN, |(first, _)| first);
    match () {
        () if head.added == 0 || len == 0 && id <= head.last => Some(head.added),
        () if id != StreamId::MIN && id < head.deleted => None,
        () if id == head.last => Some(head.added),
        () if id > first || head.deleted != StreamId::MIN && head.deleted >= first => None,
        () => Some(head.added.saturating_sub(len).saturating_add((id == first).into())),
    }
}
