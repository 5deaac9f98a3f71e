//! Loads the cold values of writes before the writer needs them.
//!
//! | who loads | when | a value cannot be read |
//! |---|---|---|
//! | the client's node | before it proposes | the client gets an error, and nothing is logged |
//! | each replica's readers | when the entry is appended, or replayed | nothing happens yet |
//! | the writer | before it changes anything | it is [blocked](super::Blocked) until repair |
//!
//! A plan looks at the records as they are before the first of its commands. So it may miss a page
//! that a later command reaches. The writer then loads that page in the middle of the entry.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::Store;
use super::fields::fields_per_key;
use super::load_limit::ENTRY_PART;
use super::loaded_values::LoadedValue;
use super::map::Map;
use super::slot::slot_of;
use super::swap::may_swap;
use crate::codec::Reader;
use crate::commands::{Command, EnvelopeKind, Need, Scope, Scripted};
use crate::types::groups::{Action, GroupStep};
use crate::types::{Database, Entry, Key, KeyState, Payload, Record, UnixTime};
use crate::values::CollectionRef;
use crate::values::cold::{self, Address, Unreadable};

/// A plan loads at most `maxmemory` divided by this. The log refuses a write that needs more.
const PLAN_PARTS: u64 = 4;

/// The values that wait for their entries take at most `maxmemory` divided by this.
const WAITING_PARTS: u64 = 16;

/// Stands for a `maxmemory` that is smaller, or not set.
const MEMORY_MIN: u64 = 64 << 20;

/// While a key is damaged, a consumer of a queue needs this many readable bytes ahead. The pops in
/// flight all see the same head of the queue, and one of them would reach the damage in the log.
const QUEUE_MARGIN_BYTES: usize = 1 << 20;

/// No valid command lies in more envelopes.
const DEPTH_MAX: usize = 4;

/// The cold values of some commands. Those that were loaded stay in memory while this exists.
#[derive(Default)]
pub struct Loads {
    pub(super) loads: Vec<Load>,
    bytes: u64,
}

/// A page that repair has found unreadable.
#[derive(Debug)]
pub struct DamagedPage {
    /// The stored name of its collection.
    pub key: Vec<u8>,
    /// Its block. A reference would keep the file.
    pub address: Address,
}

/// The reads of the disk for one key.
#[derive(Clone)]
pub(super) struct Load {
    /// A stub's key, or a copy: a share of a collection would end its edits in place.
    key: Key,
    target: Target,
}

#[derive(Clone)]
enum Target {
    /// The value of a stub, for a write.
    Value(Arc<LoadedValue>),
    /// The value of a stub, for a read among writes. That read reports a failure by itself.
    ValueToRead(Arc<LoadedValue>),
    /// The pages that this encoded command edits at this time. They stay in their tree.
    Pages(Arc<[u8]>, UnixTime),
    /// The pages that this encoded read among writes looks at. It reports a failure by itself.
    PagesToRead(Arc<[u8]>),
    /// The pages of this many fields that have expired at this time.
    ExpiredFields(usize, UnixTime),
    /// The pages of the elements with these numbers.
    Margin(Range<usize>),
    /// A block that has failed before, if the collection still needs it.
    Damaged(Address),
    /// All elements of a collection. Like the following targets, they are only checked.
    Elements,
    /// All stubs of a database.
    Database(Database),
    /// The values that the patterns of this encoded SORT name.
    Patterns(Arc<[u8]>),
}

impl Store {
    /// The loads for encoded commands that are about to be proposed, unless they need none. It
    /// reads no disk.
    #[inline]
    pub fn plan_loads(&self, commands: &[u8]) -> Option<Loads> {
        if !self.has_cold() {
            return None;
        }
        let mut planner = Planner::new(self, self.time(), false);
        if self.tiering.disk_max() > 0 {
            planner.entry_bytes_max = planner.bytes_max / ENTRY_PART;
        }
        planner.commands(commands);
        Some(planner.plan).filter(|plan| !plan.loads.is_empty())
    }

    /// Loads what the removal of a key's expired fields needs at `time`. Returns about the bytes.
    pub fn load_for_sweep(&self, key: &[u8], time: UnixTime) -> Result<u64, Unreadable> {
        let mut planner = Planner::new(self, time, false);
        planner.expired_fields(key, fields_per_key(1));
        let bytes = planner.plan.bytes;
        planner.plan.run(self).map(|_| bytes)
    }

    /// Says whether repair knows of a damaged key.
    pub fn set_damaged(&self, has_damage: bool) {
        self.has_damage.store(has_damage, Ordering::Relaxed);
    }

    /// Names one unreadable page of each damaged collection.
    pub fn set_damaged_pages(&self, pages: Vec<DamagedPage>) {
        *self.damaged_pages.write() = pages;
    }

    fn planned_bytes_max(&self) -> u64 {
        self.memory_max().max(MEMORY_MIN) / PLAN_PARTS
    }

    /// The most memory of values that are loaded for entries which are not applied yet.
    pub(super) fn waiting_bytes_max(&self) -> u64 {
        self.memory_max().max(MEMORY_MIN) / WAITING_PARTS
    }
}

impl Loads {
    /// The loads for the writes of an entry.
    pub(super) fn of_entry(store: &Store, entry: &Entry) -> Loads {
        let Payload::Batch { stamp, proposal } = &entry.payload else { return Loads::default() };
        let mut planner = Planner::new(store, store.time().max(stamp.time), true);
        planner.entry_bytes_max = stamp.memory.load_max() / ENTRY_PART;
        planner.commands(&proposal.commands);
        planner.plan
    }

    /// The memory of the whole values that it loads.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Reads the disk. The writer finds the values for as long as the result exists, unless too
    /// many wait for it already.
    pub fn run(self, store: &Store) -> Result<Loads, Unreadable> {
        self.loads.iter().try_for_each(|load| load.run(store))?;
        Ok(if store.loaded.bytes() > store.waiting_bytes_max() { Loads::default() } else { self })
    }

    /// Reads the disk, and returns the keys for which that has failed.
    pub(super) fn unreadable_keys(&self, store: &Store) -> Vec<Key> {
        let mut keys: Vec<Key> = Vec::new();
        for load in &self.loads {
            if !keys.contains(&load.key) && load.run(store).is_err() {
                keys.push(load.key[..].into());
            }
        }
        keys
    }
}

impl std::fmt::Debug for Loads {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Loads").field("bytes", &self.bytes).finish_non_exhaustive()
    }
}

impl Load {
    /// False if another thread has done it, or is doing it.
    pub fn is_missing(&self) -> bool {
        if let Target::Value(value) = &self.target { value.is_missing() } else { true }
    }

    pub fn run(&self, store: &Store) -> Result<(), Unreadable> {
        match &self.target {
            Target::Value(value) => value.get(store).map(drop),
            Target::ValueToRead(value) => value.get(store).map(drop).or(Ok(())),
            Target::PagesToRead(read) => {
                let view = store.applied_view(store.time());
                Command::decode_all(read).flatten().for_each(|it| _ = view.read_bounded(&it));
                Ok(())
            }
            Target::Database(database) => {
                let records =
                    store.applied_view(store.time()).live_records(*database, store.time());
                records.iter().try_for_each(|record| record.load().map(drop))
            }
            Target::Patterns(command) => cold::catch(|| check_patterns(store, command)),
            Target::Pages(..)
            | Target::Margin(_)
            | Target::Damaged(_)
            | Target::ExpiredFields(..)
            | Target::Elements => cold::catch(|| self.load_pages(store)),
        }
    }

    fn load_pages(&self, store: &Store) {
        let record = store.stored(&self.key).filter(Record::is_partly_cold);
        let Some(held) = record.as_ref().and_then(Record::collection) else { return };
        match &self.target {
            Target::Pages(command, now) => {
                let Some(Ok(command)) = Command::decode_all(command).next() else { return };
                command.needs(&mut |key, need| {
                    if let Need::Edit(edit) = need
                        && *key == *self.key
                        && edit.properties().kind == held.kind()
                        && edit.loaded_bytes_max(held) <= store.planned_bytes_max()
                    {
                        edit.load(held, *now, store.working_memory());
                    }
                });
            }
            Target::ExpiredFields(count, now) => {
                for (name, _) in held.deadlines_from(0).take(held.expired(now.0).min(*count)) {
                    held.has(name);
                }
            }
            Target::Damaged(address) => held.cold_blocks(&mut |block| {
                if block.address == *address
                    && let Err(failure) = block.read()
                {
                    cold::raise(failure);
                }
            }),
            Target::Margin(numbers) => {
                held.from(numbers.start.min(held.count())).take(numbers.len()).for_each(|_| ())
            }
            _ => held.windows(0..held.count(), false).for_each(drop),
        }
    }
}

/// Runs a SORT for its reads of the disk alone.
fn check_patterns(store: &Store, command: &[u8]) {
    let Some(Ok(Command::Sort(sort))) = Command::decode_all(command).next() else { return };
    let live = |key: &[u8]| store.stored(key).filter(|record| record.is_live(store.time()));
    // Any other failure is an outcome, which the log decides.
    let _ = sort.sorted(store.measured_headroom(), &mut |key, _| Ok(live(key).map(Record::loaded)));
}

/// Finds the loads of commands, without reading the disk.
struct Planner<'s> {
    store: &'s Store,
    /// A key that has expired by this time needs no load.
    now: UnixTime,
    /// True for an entry. Otherwise the commands can still be refused, and their client waits here.
    is_logged: bool,
    depth: usize,
    bytes_max: u64,
    /// After this many bytes the log sends a client's further writes back (`load_limit.rs`).
    entry_bytes_max: u64,
    /// The stubs that the plan has counted.
    counted: Map,
    plan: Loads,
}

impl<'s> Planner<'s> {
    fn new(store: &'s Store, now: UnixTime, is_logged: bool) -> Planner<'s> {
        let bytes_max = store.planned_bytes_max();
        let (depth, counted, plan) = Default::default();
        Planner {
            store,
            now,
            is_logged,
            depth,
            bytes_max,
            entry_bytes_max: u64::MAX,
            counted,
            plan,
        }
    }

    fn commands(&mut self, commands: &[u8]) {
        if self.depth > DEPTH_MAX {
            return;
        }
        self.depth += 1;
        // All commands are planned on the same records. So the pipeline of a queue's producer or
        // consumer needs the plan of its first command alone.
        let (mut rest, mut previous_end) = (commands, None);
        while !rest.is_empty() {
            let mut reader = Reader::new(rest);
            let Ok(command) = Command::decode(&mut reader) else { break };
            let end = match &command {
                Command::EditCollection(it) => it.edit.growing_end().map(|end| (it.key, end)),
                _ => None,
            };
            if end.is_none() || end != previous_end {
                self.command(&command);
            }
            let planned = &rest[..rest.len() - reader.rest().len()];
            (rest, previous_end) = (reader.rest(), end);
            while let Some(after_repetition) = rest.strip_prefix(planned) {
                rest = after_repetition;
            }
        }
        self.depth -= 1;
    }

    /// Plans commands that run at another time than their entry.
    fn commands_at(&mut self, commands: &[u8], time: UnixTime) {
        let now = std::mem::replace(&mut self.now, time);
        self.commands(commands);
        self.now = now;
    }

    fn command(&mut self, command: &Command<'_>) {
        self.undeclared(command);
        let is_sent_back = self.depth == 1 && self.plan.bytes > self.entry_bytes_max;
        match (command, command.scope()) {
            (Command::Exec(_), _) | (_, Scope::NamedKeys) if is_sent_back => {}
            (_, Scope::Envelope(EnvelopeKind::Transaction(inner))) => self.commands(inner),
            // Only the source expires keys.
            (_, Scope::Envelope(EnvelopeKind::Source(inner))) => {
                self.commands_at(inner, UnixTime(0))
            }
            (Command::Foreign(foreign), _) => self.commands(foreign.commands),
            (Command::Group(group), _) => self.group_step(&group.step),
            // Other replicas skip a read.
            _ if self.is_logged && !command.is_write() => {}
            _ => command.needs(&mut |key, need| self.need(command, key, need)),
        }
    }

    fn group_step(&mut self, step: &GroupStep) {
        let step = match step {
            GroupStep::Scripts { effects, .. } => return self.commands(effects),
            GroupStep::Transaction(step) => step,
            _ => return,
        };
        match &step.action {
            Action::Prepare { branch, .. } | Action::Commit { branch, .. } => {
                branch.read_set.iter().for_each(|(key, state)| self.state(key, *state));
                self.commands(&branch.effects);
            }
            // Nothing may refuse these, so only their entry needs a plan.
            Action::Finish { is_committed: true } | Action::Salvage if self.is_logged => {
                let prepared = self.store.hold_locks().prepared_effects(step.id);
                if let Some((effects, time)) = prepared {
                    self.commands_at(&effects, time);
                }
            }
            _ => {}
        }
    }

    /// Plans the loads that follow from the records, so that no command can declare them.
    fn undeclared(&mut self, command: &Command<'_>) {
        match command {
            Command::DeleteExpired(sweep) => {
                for key in &sweep.keys {
                    self.expired_fields(key, fields_per_key(sweep.keys.len()));
                }
            }
            Command::Watch(watch) => watch.keys.iter().for_each(|key| self.expired_fields(key, 0)),
            Command::Scripted(Scripted::Effects { watched, .. }) => {
                watched.iter().for_each(|(key, state)| self.state(key, *state));
            }
            // The following checks keep no value, so they would only slow the writer down.
            _ if self.is_logged => {}
            Command::SwapDb(swap) if may_swap(swap.databases.map(|it| self.store.stats_of(it))) => {
                swap.databases.iter().for_each(|it| self.push(b"", Target::Database(*it)));
            }
            Command::Sort(sort) if sort.has_patterns() && command.is_write() => {
                self.push(sort.key, Target::Patterns(encoded(command)));
            }
            _ => {}
        }
    }

    fn need(&mut self, command: &Command<'_>, key: &[u8], need: Need<'_>) {
        let Some(record) = self.cold(key) else { return };
        if record.is_stub() {
            let target = if command.is_write() { Target::Value } else { Target::ValueToRead };
            return self.stub(&record, target);
        }
        let Some(held) = record.collection() else { return };
        if !self.is_logged && self.store.has_damage.load(Ordering::Relaxed) {
            self.avoid_damage(command, key, need, held);
        }
        let needs_disk = || self.store.applied_view(self.now).read_resident(command).is_none();
        match need {
            // A bulk query keeps no page, so it would only run twice.
            Need::Query(_, query) if !query.properties().is_bulk && needs_disk() => {
                self.push(key, Target::PagesToRead(encoded(command)));
            }
            _ if !command.is_write() => {}
            Need::Edit(edit)
                if edit.properties().kind == held.kind()
                    && !(self.is_logged && edit.is_long_search(held))
                    && !edit.is_loaded(held, self.now, self.store.working_memory()) =>
            {
                self.push(key, Target::Pages(encoded(command), self.now));
            }
            Need::Value if !self.is_logged && held.cold_bytes() as u64 <= self.bytes_max => {
                self.push(key, Target::Elements);
            }
            _ => {}
        }
    }

    /// Makes a write fail now if it could reach a damaged page in the log, or lead others there.
    #[cold]
    fn avoid_damage(
        &mut self,
        command: &Command<'_>,
        key: &[u8],
        need: Need<'_>,
        held: CollectionRef<'_>,
    ) {
        match (need, command) {
            (Need::Edit(edit), _) if edit.has_predictable_pages(held) => {
                let next = edit.next_consumed(held, QUEUE_MARGIN_BYTES.div_ceil(held.mean_len()));
                if let Some(next) = next.filter(|next| !held.is_loaded(next.clone())) {
                    self.push(key, Target::Margin(next));
                }
            }
            (Need::Edit(_), _) | (_, Command::Move(_)) => {
                let store = self.store;
                for page in store.damaged_pages.read().iter().filter(|page| page.key == key) {
                    self.push(key, Target::Damaged(page.address));
                }
            }
            _ => {}
        }
    }

    /// Plans the comparison of a key with a state.
    fn state(&mut self, key: &[u8], state: KeyState) {
        if matches!(state, KeyState::Content(..))
            && let Some(stub) = self.cold(key).filter(Record::is_stub)
        {
            self.stub(&stub, Target::Value);
        }
    }

    /// Plans a look at the expired fields of a hash, and the removal of up to `count` of them.
    fn expired_fields(&mut self, key: &[u8], count: usize) {
        match self.cold(key).filter(|hash| hash.has_expired_fields(self.now)) {
            Some(stub) if stub.is_stub() => self.stub(&stub, Target::Value),
            Some(_) if count > 0 => self.push(key, Target::ExpiredFields(count, self.now)),
            _ => {}
        }
    }

    /// The record of a key that exists, if its value is cold.
    fn cold(&self, key: &[u8]) -> Option<Record> {
        let slot = self.store.slots[slot_of(key)].read();
        slot.base.get(key).filter(|it| it.is_cold() && it.is_live(self.now)).cloned()
    }

    fn stub(&mut self, stub: &Record, target: fn(Arc<LoadedValue>) -> Target) {
        let is_repeated = self.counted.contains(stub.key());
        let bytes = self.plan.bytes + if is_repeated { 0 } else { stub.value_weight() as u64 };
        if bytes <= self.bytes_max {
            self.plan.bytes = bytes;
            self.counted.put(stub.clone());
            let target = target(self.store.loaded.entry(stub));
            self.plan.loads.push(Load { key: stub.share_key(), target });
        }
    }

    fn push(&mut self, key: &[u8], target: Target) {
        self.plan.loads.push(Load { key: key.into(), target });
    }
}

fn encoded(command: &Command<'_>) -> Arc<[u8]> {
    let mut bytes = Vec::new();
    command.encode(&mut bytes);
    bytes.into()
}
