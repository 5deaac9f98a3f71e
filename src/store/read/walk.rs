//! KEYS, SCAN and KEYRANGE: walks over the names of the store, in parts. A store may have millions
//! of names, and one long name may take a second to match, so other clients are served between the
//! parts.

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use nodesync_base::types::glob::{Glob, Place};
use nodesync_base::types::groups::SlotSet;
use nodesync_base::types::{
    Database, KeyType, NoMemory, Outcome, Record, Rejected, Reserved, Shortage, UnixTime, Value,
    WorkingMemory,
};
use nodesync_commands::{Command, Keys, Scan};

use super::packed_names::{PackedNames, try_take};
use super::ranges::Page;
use crate::Store;
use crate::records::layers::Layers;
use crate::records::map::Map;
use crate::records::slot::{SLOTS, Slot, database_of, slots_of};
use crate::records::view::View;

/// The work of one step of a glob's match.
const STEP_WORK: u64 = 4;

/// The cost of a name beside its match, in such steps: mostly the way to its record.
const NAME_STEPS: u64 = 200;

/// The highest COUNT of SCAN in a cluster with several groups, whose pages are not packed.
const SHARED_PAGE_RECORDS_MAX: u64 = 100_000;

/// The first capacity of a list of names: enough for a usual page of SCAN.
const CAPACITY_MIN: usize = 16;

/// A walk under way.
#[derive(Debug)]
pub struct Walk {
    /// See [`View`].
    is_newest: bool,
    clock: UnixTime,
    pattern: Option<Glob>,
    /// The only type that it finds.
    only: Option<KeyType>,
    database: Database,
    /// The next slot, counted from the database's first.
    slot: usize,
    /// The number of records after which a page ends; `None` for KEYS.
    count: Option<u64>,
    /// The records of all slots up to here, matching or not.
    seen: u64,
    under_way: Option<SlotWalk>,
    names: Vec<Value>,
    /// The names before `names`, if they are many and the reader takes them packed.
    packed: Option<PackedNames>,
    /// For KEYRANGE, which walks by itself.
    page: Option<Box<Page>>,
    /// True if a page may build an order for later ones. No other client waits for a walk in parts.
    may_build: bool,
    /// Its encoded command and the time of its parts so far, for the timer.
    command: Vec<u8>,
    took: Duration,
}

/// The records of a slot at one moment.
#[derive(Debug)]
struct SlotWalk {
    base: Map,
    /// Records that replace those of the same keys in `base`.
    over: Map,
    /// The [position](Layers) of the next record, and the place of the match in its name.
    position: usize,
    place: Place,
    /// The number of names that were found in earlier slots.
    found_before: usize,
}

impl Walk {
    /// The work of one turn, after which other clients are served: about 2 ms.
    pub const TURN_WORK: u64 = 4_000_000;

    /// The walk of a command that reads the names of the store; `None` for all others. It sees what
    /// [`Store::newest_view`] sees if `is_newest`, and else what [`Store::applied_view`] sees.
    pub fn new(command: &Command<'_>, is_newest: bool, clock: UnixTime) -> Option<Walk> {
        let (database, read) = command.without_database();
        let mut page = None;
        let (pattern, only, slot, count) = match read {
            Command::KeyRange(range) => {
                page = Some(Box::new(Page::new(database, range)));
                (None, None, 0, None)
            }
            Command::Keys(Keys { pattern }) => (Some(*pattern), None, 0, None),
            Command::Scan(Scan { cursor, pattern, count, only }) => {
                let slot = usize::try_from(*cursor).map_or(SLOTS, |cursor| cursor.min(SLOTS));
                (*pattern, *only, slot, Some(*count))
            }
            _ => return None,
        };
        Some(Walk {
            is_newest,
            clock,
            pattern: pattern.map(Glob::new),
            only,
            database,
            slot,
            count,
            seen: 0,
            under_way: None,
            names: Vec::new(),
            packed: None,
            page,
            may_build: false,
            command: read.to_vec(),
            took: Duration::ZERO,
        })
    }

    /// Keeps the keys of other slots off a page of KEYRANGE, where they would take the place of
    /// wanted ones. Also bounds a page of SCAN.
    pub fn within(mut self, wanted: &SlotSet) -> Walk {
        self.page.iter_mut().for_each(|page| page.restrict(wanted));
        self.count = self.count.map(|count| count.min(SHARED_PAGE_RECORDS_MAX));
        self
    }

    /// True if the page is full. Empty slots cost little, so a page goes on until it has seen a
    /// record: a client that scans a small store does not make thousands of calls.
    fn is_page_full(&self) -> bool {
        self.seen > 0 && self.count.is_some_and(|count| self.seen >= count)
    }

    /// Packs the names of the finished slots, unless all names so far are few.
    fn pack(&mut self, memory: &Arc<WorkingMemory>) -> Result<(), NoMemory> {
        if self.packed.is_none() && !PackedNames::are_many(&self.names) {
            return Ok(());
        }
        let packed = self.packed.get_or_insert_with(|| PackedNames::new(memory));
        let sorted =
            self.under_way.as_mut().map_or(self.names.len(), |it| mem::take(&mut it.found_before));
        self.names.drain(..sorted).try_for_each(|name| packed.push(&name))
    }

    fn outcome(&mut self, store: &Store) -> Outcome {
        if let Some(page) = self.page.take() {
            return page.outcome(store);
        }
        let names = mem::take(&mut self.names);
        match self.count {
            None => Outcome::Names(names),
            Some(_) => Outcome::Page(if self.slot < SLOTS { self.slot as u64 } else { 0 }, names),
        }
    }

    /// Goes on for about this much [work](nodesync_commands::Cost::work). Returns the
    /// outcome of its command once it is over.
    pub fn advance(&mut self, store: &Store, work: u64) -> Option<Outcome> {
        self.may_build = true;
        let began = store.timer.now();
        let outcome = store.view(self.is_newest, self.clock).walk(self, work);
        self.took += store.timer.now().since(began);
        if outcome.is_some()
            && let Some(Ok(command)) = Command::decode_all(&self.command).next()
        {
            store.timer.report_command(&command, self.took, None);
        }
        outcome
    }

    /// Goes on for a reader that takes many names as `Elements`. These come with their
    /// working memory. After a shortage the walk has freed its names, and must begin anew.
    pub fn advance_packing(
        &mut self,
        store: &Store,
        work: u64,
    ) -> Option<Result<(Outcome, Reserved), Shortage>> {
        let memory = store.working_memory();
        let (cursor, names) = match self.advance(store, work) {
            None => return self.pack(memory).err().map(|refusal| self.give_up(refusal, memory)),
            Some(Outcome::Names(names)) => (None, names),
            Some(Outcome::Page(cursor, names)) => (Some(cursor), names),
            Some(range) => return Some(Ok((range, Reserved::default()))),
        };
        self.names = names;
        Some(match self.pack(memory).map(|()| self.packed.take()) {
            Ok(Some(packed)) => Ok(packed.finish(cursor)),
            Ok(None) => Ok((self.outcome(store), Reserved::default())),
            Err(refusal) => self.give_up(refusal, memory),
        })
    }

    /// Frees the names: two walks that hold half of theirs must not wait for each other.
    fn give_up(
        &mut self,
        refusal: NoMemory,
        memory: &WorkingMemory,
    ) -> Result<(Outcome, Reserved), Shortage> {
        let bytes = self.packed.take().map_or(0, |packed| packed.bytes());
        match refusal {
            NoMemory::Busy(_) => Err(Shortage::after_attempt(memory, bytes)),
            NoMemory::TooLarge => Ok((Rejected::OutOfMemory.into(), Reserved::default())),
        }
    }
}

/// The point at which the walk through one slot has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SlotProgress {
    Done,
    OutOfSteps,
    /// The list of names is full, and may need a measurement before it grows.
    ListIsFull,
}

/// Doubles a full list of names. False if the process lacks the memory.
fn try_double(names: &mut Vec<Value>, memory: &WorkingMemory) -> bool {
    // Outside database 0 the names are copies, and as many again will follow.
    let copies = names.iter().filter(|name| !name.is_key()).map(Value::record_bytes);
    let fits = try_take(2 * size_of_val(&names[..]) + copies.sum::<usize>(), memory);
    if fits {
        names.reserve_exact(names.len().max(CAPACITY_MIN));
    }
    fits
}

impl SlotWalk {
    /// Appends the names that match, in ascending order.
    fn advance(
        &mut self,
        view: View<'_>,
        (pattern, only): (Option<&Glob>, Option<KeyType>),
        names: &mut Vec<Value>,
        steps: &mut u64,
    ) -> SlotProgress {
        let layers = Layers::new(&self.base, Some(&self.over));
        for (position, record) in layers.range(self.position..layers.positions()) {
            self.position = position;
            // Without a pattern nothing else would end the turn in a large slot.
            if *steps == 0 {
                return SlotProgress::OutOfSteps;
            }
            if names.len() == names.capacity() {
                return SlotProgress::ListIsFull;
            }
            let (_, key) = Database::split(record.key());
            let matches = match pattern {
                _ if !view.is_live(record) || only.is_some() && record.key_type() != only => false,
                None => true,
                Some(glob) => match glob.resume(key, &mut self.place, steps) {
                    Some(matches) => matches,
                    None => return SlotProgress::OutOfSteps,
                },
            };
            self.place = Place::default();
            *steps = steps.saturating_sub(NAME_STEPS);
            if matches {
                names.push(Database::client_key(record.share_key()));
            }
        }
        names[self.found_before..].sort_unstable();
        SlotProgress::Done
    }
}

impl View<'_> {
    /// Goes on with a walk over this view, without timing it.
    pub(crate) fn walk(self, walk: &mut Walk, work: u64) -> Option<Outcome> {
        let mut steps = work.div_ceil(STEP_WORK);
        loop {
            if let Some(slot) = &mut walk.under_way {
                let filter = (walk.pattern.as_ref(), walk.only);
                match slot.advance(self, filter, &mut walk.names, &mut steps) {
                    SlotProgress::Done => walk.under_way = None,
                    SlotProgress::OutOfSteps => return None,
                    // A script or a transaction packs no names, and one slot may have millions.
                    SlotProgress::ListIsFull => {
                        if !try_double(&mut walk.names, self.store.working_memory()) {
                            return Some(Rejected::OutOfMemory.into());
                        }
                        continue;
                    }
                }
            }
            let has_page = walk.page.as_ref().is_some_and(|page| page.is_done());
            if walk.slot == SLOTS || walk.is_page_full() || has_page {
                return Some(walk.outcome(self.store));
            }
            if steps == 0 {
                return None;
            }
            if let Some(page) = &mut walk.page {
                steps = steps.saturating_sub(page.step(self, walk.may_build) as u64 * NAME_STEPS);
                continue;
            }
            let slot = self.slot_walk(slots_of(walk.database).start + walk.slot, walk.names.len());
            walk.seen += (slot.base.len() + slot.over.len()) as u64;
            walk.slot += 1;
            walk.under_way = Some(slot);
        }
    }

    /// The records of all keys of a database, in no certain order.
    pub(crate) fn live_records(self, database: Database, time: UnixTime) -> Vec<Record> {
        // Exact but for a stage. A list that doubles would take up to three times the memory.
        let slots = &self.store.slots;
        let keys: u64 = slots.occupied_in(database).map(|it| slots[it].read().base.keys()).sum();
        let mut records = Vec::with_capacity(keys as usize);
        for slot in slots_of(database) {
            let (base, over) = self.slot_maps(slot);
            let all = base.iter().filter(|record| !over.contains(record.key())).chain(over.iter());
            records.extend(all.filter(|record| record.is_live(time)).cloned());
        }
        records
    }

    /// The [`View::maps`] of a slot now. The lock is held only while some pointers are copied, so
    /// that a long walk makes no writer wait.
    pub(crate) fn slot_maps(self, place: usize) -> (Map, Map) {
        self.maps(place, &self.store.slots[place].read())
    }

    fn slot_walk(self, place: usize, found_before: usize) -> SlotWalk {
        let (base, over) = self.slot_maps(place);
        SlotWalk { base, over, position: 0, place: Place::default(), found_before }
    }

    /// A share of a slot's map, and the records that replace those of the same keys in it.
    pub(crate) fn maps(self, place: usize, slot: &Slot) -> (Map, Map) {
        let (mut base, delta) = slot.base.parts();
        let mut over: Map = delta.cloned().collect();
        if self.is_newest {
            let floor = self.store.published.floor_of(database_of(place));
            let overlaid = slot.overlay.iter();
            let counting = overlaid.filter_map(|record| slot.undrained(record.key(), floor));
            counting.for_each(|record| drop(over.put(record.clone())));
        }
        // A transaction's own writes come after the eventual ones.
        if let Some(stage) = self.stage {
            if stage.has_cleared(database_of(place)) {
                base = Map::default();
                over = Map::default();
            }
            stage.slot(place).for_each(|record| drop(over.put(record.clone())));
        }
        (base, over)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use nodesync_base::types::{Entry, Payload, Proposal, RequestId, Stamp};

    use super::*;
    use crate::Writer;

    /// A store with `keys`, each with a value.
    fn store(keys: &[Vec<u8>]) -> Arc<Store> {
        let mut commands = Vec::new();
        for key in keys {
            Command::set(key, b"v").encode(&mut commands);
        }
        let id = RequestId { node: Default::default(), boot: 1, seq: 1 };
        let proposal = Proposal { id, floor: 0, commands: commands.into() };
        let payload = Payload::Batch { stamp: Stamp::default(), proposal };
        let mut writer = Writer::new();
        writer.apply(&Entry { index: 1, term: 1, payload }, false).unwrap();
        writer.store()
    }

    #[test]
    fn a_walk_in_parts_finds_what_one_in_a_piece_finds() {
        let mut keys: Vec<Vec<u8>> = (0..500).map(|n| format!("key:{n}").into_bytes()).collect();
        keys.push(vec![b'a'; 3_000]);
        let store = store(&keys);
        let slow = [b"*".to_vec(), vec![b'a'; 1_500], b"b".to_vec()].concat();
        for command in [
            Command::Keys(Keys { pattern: b"*" }),
            Command::Keys(Keys { pattern: b"*[13]?" }),
            Command::Keys(Keys { pattern: &slow }),
            Command::Scan(Scan { cursor: 0, pattern: None, count: 100, only: None }),
            Command::Scan(Scan { cursor: 9_000, pattern: Some(b"*7"), count: 1_000, only: None }),
        ] {
            let mut walk = Walk::new(&command, true, UnixTime::default()).unwrap();
            let mut parts = 1;
            let outcome = loop {
                match walk.advance(&store, 1_000) {
                    Some(outcome) => break outcome,
                    None => parts += 1,
                }
            };
            assert_eq!(outcome, store.read(&command), "{parts} parts");
            assert!(parts > 10, "{parts}");
        }
    }
}
