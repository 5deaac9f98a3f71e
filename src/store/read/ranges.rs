//! KEYRANGE: a page of keys in order.
//!
//! If the database has a [`KeyOrder`], the order names the candidates. Otherwise a page visits all
//! keys of its database, or of one slot if the prefix has a hash tag. Either way it reads each slot
//! atomically, and keeps the best keys in a heap.

use std::cmp::{Ordering, Reverse};
use std::collections::BinaryHeap;
use std::ops::Bound;
use std::sync::Arc;

use nodesync_base::codec::{BorrowedForm, Reader};
use nodesync_base::types::groups::{SlotRange, SlotSet, key_slot};
use nodesync_base::types::{Database, Index, Outcome, Record, Rejected, Value};
use nodesync_commands::{KeyRange, NameBound};

use super::cold_strings::{Form, capture};
use super::packed_names::try_take;
use crate::Store;
use crate::records::key_order::{KeyOrder, Name};
use crate::records::map::Map;
use crate::records::slot::{SLOTS, slot_number, slots_of};
use crate::records::view::View;

/// A page builds this many slots of an incomplete order. So a single page takes little longer than
/// its scan, and paging soon needs none.
const SLOTS_BUILT_MAX: usize = SLOTS / 8;

/// A page with a hash tag needs no order if its slot has at most this many records.
const SMALL_SLOT_LEN_MAX: usize = 4_096;

/// A page that needs more candidates than this scans instead: sorting them is one step.
const CANDIDATES_MAX: usize = 1 << 18;

/// The most names of one step. The writer may wait while they are copied from the order.
const STEP_NAMES_MAX: usize = 256;

/// A look-up or an insertion of a name takes as long as this many names of a scan.
const LOOKUP_COST: usize = 4;

/// The memory of a key while the page is chosen: in the heap and in the list of candidates, which
/// both double.
const CANDIDATE_BYTES: usize = 128;

/// The memory of a key on the page beside its name: the head of its copy, an outcome and a reply.
const ITEM_BYTES: usize = 128;

/// The page of a walk so far.
#[derive(Debug)]
pub(crate) struct Page {
    /// The byte form of its range, because a walk outlives its request.
    range: Vec<u8>,
    database: Database,
    /// The slots whose keys may be on it.
    slots: SlotSet,
    phase: Phase,
    /// The key that would end the page is on top.
    best: BinaryHeap<Ranked>,
}

#[derive(Debug)]
enum Phase {
    Begin,
    /// Adds the slots before `end` to an order. `names` are those that are left of `slot`.
    Build {
        order: Arc<KeyOrder>,
        slot: usize,
        names: Vec<Name>,
        end: usize,
    },
    /// Takes candidates from a complete order.
    Collect(Candidates),
    /// Reads the candidates in the slots from this one on.
    Read(Candidates, usize),
    /// Visits the slots from this one on.
    Scan(usize),
    Done,
    /// The process has no memory for the page.
    Refused,
}

/// The first names of a range.
#[derive(Debug)]
struct Candidates {
    order: Arc<KeyOrder>,
    /// The store had applied this entry before the first of them was taken.
    applied: Index,
    /// The number that is wanted.
    count: usize,
    /// With their slots. While they are read, they descend by slot.
    names: Vec<(usize, Name)>,
    /// The last name that was taken; `None` at the beginning, and at the end of the range.
    last: Option<Name>,
}

/// A record that is less than another one if it comes earlier on the page.
#[derive(Debug)]
struct Ranked {
    record: Record,
    is_reversed: bool,
}

/// The slots that may hold keys of a range.
pub fn slots_of_range(range: &KeyRange<'_>) -> SlotSet {
    // As a stored name, because a client's prefix could be taken for one.
    let slot = slot_number(&Database(1).qualify(range.prefix));
    let one = SlotRange::new(slot, slot).filter(|_| range.has_one_slot());
    SlotSet::of(one.unwrap_or(SlotRange::ALL))
}

impl Page {
    pub fn new(database: Database, range: &KeyRange<'_>) -> Page {
        let mut encoded = Vec::new();
        range.encode(&mut encoded);
        let slots = slots_of_range(range);
        let best = BinaryHeap::new();
        Page { range: encoded, database, slots, phase: Phase::Begin, best }
    }

    /// Keeps the keys of other slots off the page.
    pub fn restrict(&mut self, wanted: &SlotSet) {
        self.slots = self.slots.and(wanted);
    }

    pub fn is_done(&self) -> bool {
        matches!(self.phase, Phase::Done | Phase::Refused)
    }

    /// Does one step, and returns its cost in names of a scan. With `may_build` it may also work on
    /// the order of its database.
    pub fn step(&mut self, view: View<'_>, may_build: bool) -> usize {
        let (phase, cost) = match std::mem::replace(&mut self.phase, Phase::Done) {
            Phase::Begin => (self.begin(view, may_build), 0),
            Phase::Build { order, slot, mut names, end } => {
                let count = names.len().min(STEP_NAMES_MAX);
                names.drain(names.len() - count..).for_each(|name| order.insert(name));
                let orders = view.store.slots.key_orders();
                let is_ended =
                    count > 0 && !orders.keep(self.database, view.store.has_spare_memory(0));
                let phase = if is_ended {
                    Phase::Scan(0)
                } else if names.is_empty() {
                    order.finish_slot(slot);
                    self.build(view, order, end)
                } else {
                    Phase::Build { order, slot, names, end }
                };
                (phase, 1 + count * LOOKUP_COST)
            }
            Phase::Collect(candidates) => self.collect(candidates),
            Phase::Read(candidates, slot) => self.read(view, candidates, slot),
            Phase::Scan(slot) => self.scan(view, slot),
            ended @ (Phase::Done | Phase::Refused) => (ended, 0),
        };
        self.phase = phase;
        cost
    }

    fn begin(&self, view: View<'_>, may_build: bool) -> Phase {
        let store = view.store;
        let now = view.clock.max(view.store.time());
        let count = store.published.stats_of(self.database).keys;
        let count = count.min(decoded(&self.range).limit.into()) as usize;
        if !try_take(count * CANDIDATE_BYTES, store.working_memory()) {
            return Phase::Refused;
        }
        // The writes of a transaction are in no order yet.
        if view.stage.is_some() {
            return Phase::Scan(0);
        }
        let is_small = decoded(&self.range).has_one_slot()
            && self.len_of_first_slot(view) <= SMALL_SLOT_LEN_MAX;
        if is_small {
            return Phase::Scan(0);
        }
        let order = if may_build {
            let keys = store.published.stats_of(self.database).keys;
            store
                .slots
                .key_orders()
                .begin(self.database, now, keys, |it| store.has_spare_memory(it))
        } else {
            store.slots.key_orders().get(self.database, now)
        };
        let Some(order) = order else { return Phase::Scan(0) };
        let end = order.next_slot() + if may_build { SLOTS_BUILT_MAX } else { 0 };
        self.build(view, order, end)
    }

    fn len_of_first_slot(&self, view: View<'_>) -> usize {
        let len = |slot: u16| view.slot_maps(self.place(slot.into())).0.len();
        self.slots.slots().next().map_or(0, len)
    }

    /// The next phase of a page that builds an order up to the slot `end`.
    fn build(&self, view: View<'_>, order: Arc<KeyOrder>, end: usize) -> Phase {
        let slot = order.next_slot();
        if order.is_complete() {
            // Some candidates may have expired, or be deleted before they are read.
            let limit = decoded(&self.range).limit as usize;
            return Candidates::begin(view, order, limit + limit / 16 + 4);
        } else if slot >= end {
            return Phase::Scan(0);
        }
        let names = view.store.slots.names_in(self.place(slot));
        Phase::Build { order, slot, names, end }
    }

    fn collect(&self, mut candidates: Candidates) -> (Phase, usize) {
        let range = decoded(&self.range);
        let from = candidates.last.take().map_or_else(|| start_of(&range), Bound::Excluded);
        let count = STEP_NAMES_MAX.min(candidates.count - candidates.names.len());
        let mut names = candidates.order.names_from(from.as_ref(), range.is_reversed, count);
        // They begin within the range, so those outside of it are past its end.
        names.retain(|name| range.holds(name));
        candidates.last = names.last().filter(|_| names.len() == count).cloned();
        let placed = names.into_iter().map(|name| (usize::from(key_slot(&name)), name));
        candidates.names.extend(placed.filter(|(slot, _)| self.slots.get(*slot as u16)));
        if candidates.last.is_some() && candidates.names.len() < candidates.count {
            return (Phase::Collect(candidates), count);
        }
        candidates.names.sort_unstable_by_key(|(slot, _)| Reverse(*slot));
        (Phase::Read(candidates, 0), count)
    }

    /// Offers the keys of the first slot from `from` on that has candidates, or may have new keys.
    fn read(&mut self, view: View<'_>, mut candidates: Candidates, from: usize) -> (Phase, usize) {
        let Candidates { order, applied, names, .. } = &mut candidates;
        let has_changed = |slot| order.has_changed(slot, *applied) && self.slots.get(slot as u16);
        let named = names.last().map_or(SLOTS, |(slot, _)| *slot);
        let slot = (from..named).find(|slot| has_changed(*slot)).unwrap_or(named);
        if slot == SLOTS {
            return (self.end_reading(view, candidates), 0);
        }
        let (base, over) = view.slot_maps(self.place(slot));
        // After the slot is read: if its names are the same, the candidates are all that it has.
        let is_stale = has_changed(slot);
        let own = names.drain(names.partition_point(|(other, _)| *other > slot)..);
        if is_stale {
            drop(own);
            return (Phase::Read(candidates, slot + 1), self.offer_all(view, &base, &over));
        }
        let cost = own.len() * LOOKUP_COST;
        let database = self.database;
        let mut key = Vec::new();
        let records = own.filter_map(|(_, name)| {
            key.clear();
            database.qualify_into(&name, &mut key);
            over.get(&key).or_else(|| base.get(&key))
        });
        self.offer(view, records);
        (Phase::Read(candidates, slot + 1), cost)
    }

    /// Ends the page, unless it may lack keys beyond the candidates. Then it begins anew.
    fn end_reading(&mut self, view: View<'_>, candidates: Candidates) -> Phase {
        let Candidates { order, count, last, .. } = candidates;
        let range = decoded(&self.range);
        let is_current = view.store.slots.key_orders().get(self.database, view.clock);
        let is_current = is_current.is_some_and(|current| Arc::ptr_eq(&current, &order));
        let ends_before = |last: &[u8], worst: &Ranked| {
            let key = Database::split(worst.record.key()).1;
            if range.is_reversed { key >= last } else { key <= last }
        };
        let worst = self.best.peek().filter(|_| self.best.len() == range.limit as usize);
        if is_current && last.is_none_or(|last| worst.is_some_and(|it| ends_before(&last, it))) {
            return Phase::Done;
        }
        self.best.clear();
        // An order that has ended no longer notes changes.
        if is_current { Candidates::begin(view, order, 4 * count) } else { Phase::Scan(0) }
    }

    /// Offers the keys of the first wanted slot from `from` on.
    fn scan(&mut self, view: View<'_>, from: usize) -> (Phase, usize) {
        let Some(slot) = (from..SLOTS).find(|slot| self.slots.get(*slot as u16)) else {
            return (Phase::Done, 0);
        };
        let (base, over) = view.slot_maps(self.place(slot));
        (Phase::Scan(slot + 1), self.offer_all(view, &base, &over))
    }

    /// Offers all keys in the [`View::maps`] of a slot. Returns the cost.
    fn offer_all(&mut self, view: View<'_>, base: &Map, over: &Map) -> usize {
        self.offer(view, base.iter().filter(|it| !over.contains(it.key())).chain(over.iter()));
        // An empty slot takes time, too.
        1 + base.len() + over.len()
    }

    /// The place of a slot of its database among all slots.
    fn place(&self, slot: usize) -> usize {
        slots_of(self.database).start + slot
    }

    /// Keeps those of the records that belong on the page so far.
    fn offer<'r>(&mut self, view: View<'_>, records: impl Iterator<Item = &'r Record>) {
        let range = decoded(&self.range);
        let is_reversed = range.is_reversed;
        for record in records {
            if !range.holds(Database::split(record.key()).1) || !view.is_live(record) {
                continue;
            }
            if self.best.len() < range.limit as usize {
                self.best.push(Ranked { record: record.clone(), is_reversed });
            } else if let Some(mut last) = self.best.peek_mut()
                && last.compare(record).is_gt()
            {
                last.record = record.clone();
            }
        }
    }

    /// The outcome at the end of the walk. It is deferred if it has cold values.
    pub fn outcome(self, store: &Store) -> Outcome {
        let with_values = decoded(&self.range).with_values;
        let item_bytes = if with_values { 3 * ITEM_BYTES } else { ITEM_BYTES };
        let names_len: usize = self.best.iter().map(|it| it.record.key().len()).sum();
        // The allocator rounds the copies up.
        let bytes = names_len + names_len / 4 + self.best.len() * item_bytes;
        if matches!(self.phase, Phase::Refused) || !try_take(bytes, store.working_memory()) {
            return Rejected::OutOfMemory.into();
        }
        let page = self.best.into_sorted_vec();
        // Copies: a share of a key would keep a collection until the client has read it.
        let names = page.iter().map(|it| Value::from(Database::split(it.record.key()).1));
        if !with_values {
            return Outcome::All(names.map(Outcome::Value).collect());
        }
        let strings = page.iter().map(|it| capture(Some(&it.record))).collect();
        store.strings_outcome(Form::Pairs(names.collect()), strings)
    }
}

impl Candidates {
    /// The phase in which a page collects this many.
    fn begin(view: View<'_>, order: Arc<KeyOrder>, count: usize) -> Phase {
        if count > CANDIDATES_MAX {
            return Phase::Scan(0);
        }
        let applied = view.store.applied();
        Phase::Collect(Candidates { order, applied, count, names: Vec::new(), last: None })
    }
}

/// The bound at which a page begins: the tighter one of that of the range and that of its prefix.
fn start_of(range: &KeyRange<'_>) -> Bound<Name> {
    let prefix = range.prefix;
    if !range.is_reversed {
        return match range.min {
            NameBound::At(min, true) if min >= prefix => Bound::Excluded(min.into()),
            NameBound::At(min, false) if min >= prefix => Bound::Included(min.into()),
            _ => Bound::Included(prefix.into()),
        };
    }
    // The least name after all that begin with the prefix, if there is one.
    let last = prefix.iter().rposition(|byte| *byte < u8::MAX);
    let after = last.map(|last| [&prefix[..last], &[prefix[last] + 1]].concat());
    let is_tighter = |max: &[u8]| after.as_deref().is_none_or(|after| max < after);
    match range.max {
        NameBound::At(max, true) if is_tighter(max) => Bound::Excluded(max.into()),
        NameBound::At(max, false) if is_tighter(max) => Bound::Included(max.into()),
        _ => after.map_or(Bound::Unbounded, |after| Bound::Excluded(after[..].into())),
    }
}

fn decoded(range: &[u8]) -> KeyRange<'_> {
    KeyRange::decode(&mut Reader::new(range)).expect("the page has encoded it")
}

impl Ranked {
    fn compare(&self, other: &Record) -> Ordering {
        let order = self.record.key().cmp(other.key());
        if self.is_reversed { order.reverse() } else { order }
    }
}

impl Ord for Ranked {
    fn cmp(&self, other: &Ranked) -> Ordering {
        self.compare(&other.record)
    }
}

impl PartialOrd for Ranked {
    fn partial_cmp(&self, other: &Ranked) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Ranked {
    fn eq(&self, other: &Ranked) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Ranked {}
