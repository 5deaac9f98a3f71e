//! Commands and merged writes that change the base: work × state → outcome, the same on every
//! replica.
//!
//! The caller is the only writer of the base, so a value that it reads there before it takes a
//! write lock is still the same under the lock. Values are therefore copied, joined and digested
//! outside locks. Old values are freed after the lock is released: freeing half a gigabyte takes a
//! while.
//!
//! **Transactions.** The commands of a transaction write into a stage, which only they read. At its
//! end all records move into their slots in one moment. Nothing is ever taken back, so the ledger
//! is kept as in any other batch. So the memory limit is checked before the first write
//! (`admission.rs`).

use std::mem;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::Store;
use super::admission::Headroom;
use super::base::Base;
use super::bits;
use super::changes::{Changes, Event};
use super::cost::CLEAR_WORK;
use super::databases::{database_of, slots_of};
use super::edit::{NewValue, edit};
use super::ledger::Ledger;
use super::map::Map;
use super::read::{Records, View, answer};
use super::slot::{LockOrder, Maps, Replaced, SLOTS, slot_of};
use super::stage::Stage;
use super::trial::keep_ahead;
use super::walk::Walk;
use crate::codec::Malformed;
use crate::types::groups::Layout;
use crate::types::{
    Allowance, CHUNKED_LEN_MIN, Chunks, Combine, Command, Database, Edit, ExpireWhen, Expiry,
    Failure, KeyState, MemoryLimit, Outcome, Publication, Record, RuleError, Scripted, UnixTime,
    When, is_user_name,
};

/// The longest walk of KEYS or SCAN in a transaction: about a second, over some millions of names.
const NAMES_STEPS_MAX: u64 = 1_000_000_000;

/// The result of a merged write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Merged {
    /// The write is now its key's record.
    Taken,
    /// The key's record is newer, or is this write.
    Older,
    /// The key has no record, and the write is not above the floor.
    Late,
}

/// The one writer at work on a batch.
pub(super) struct Batch<'a> {
    pub store: &'a Store,
    pub ledger: &'a mut Ledger,
    /// False on the replicas whose clients do not wait for the outcomes: reads are skipped there.
    pub want_outcomes: bool,
    /// The memory that its further outcomes may take.
    pub allowance: Allowance,
    /// The encoded commands that share this allowance.
    pub commands: &'a [u8],
    /// The limit of the entry that is applied.
    pub limit: MemoryLimit,
    /// The memory that the current command may take for its result.
    pub headroom: Headroom,
    pub changes: &'a mut Changes,
    /// What the current command does to the keys that it gives a value.
    pub event: Event,
    /// While a transaction runs.
    pub stage: Option<Stage>,
    /// In a trial: the number of its writes, which the store must not count.
    pub trial_writes: Option<u64>,
    /// `None` in a cluster of one group, and in a trial, which judges each key itself.
    pub layout: Option<Arc<Layout>>,
    /// True once a command had the outcome `Elsewhere`.
    pub has_refused: bool,
    /// Called before each write while no slot is locked: see [`Writer::apply_throttled`].
    ///
    /// [`Writer::apply_throttled`]: super::Writer::apply_throttled
    pub throttle: Option<&'a dyn Fn()>,
}

/// The records as the batch's own commands see them. No lock is needed for one moment, because
/// nobody else changes a base.
impl Records for Batch<'_> {
    fn now(&self) -> UnixTime {
        self.ledger.time()
    }

    fn time_of_fields(&self) -> UnixTime {
        self.ledger.time_of_fields()
    }

    fn see<T>(&self, key: &[u8], see: impl FnOnce(Option<&Record>) -> T) -> T {
        see(self.find(key).as_ref())
    }

    fn see_all(&self, keys: &[&[u8]], mut see: impl FnMut(Option<&Record>)) {
        keys.iter().for_each(|key| see(self.find(key).as_ref()));
    }

    fn count(&self, database: Database) -> i64 {
        self.ledger.totals_of(database).stats.keys.cast_signed()
    }

    fn headroom(&self) -> Headroom {
        self.store.headroom()
    }
}

impl<'a> Batch<'a> {
    pub fn new(
        store: &'a Store,
        ledger: &'a mut Ledger,
        changes: &'a mut Changes,
        want_outcomes: bool,
    ) -> Batch<'a> {
        let (event, stage, trial_writes, has_refused) = Default::default();
        let layout = store.layout();
        Batch {
            store,
            ledger,
            want_outcomes,
            allowance: Allowance::UNLIMITED,
            commands: &[],
            limit: MemoryLimit::NONE,
            headroom: Headroom::UNLIMITED,
            changes,
            event,
            stage,
            trial_writes,
            layout,
            has_refused,
            throttle: None,
        }
    }

    /// Performs a command; returns its outcome, if it has one and is wanted.
    ///
    /// # Errors
    /// A transaction holds a command that cannot be decoded, or another transaction.
    pub fn run(&mut self, command: &Command<'_>) -> Result<Option<Outcome>, Malformed> {
        if self.layout.is_some()
            && let Some(refusal) = self.refusal(command)
        {
            return Ok(self.want_outcomes.then_some(refusal));
        }
        if self.stage.is_none() {
            self.allowance.begin(|| count_with_foreign(self.commands));
        }
        if !command.is_write() {
            // A skipped read changes nothing, so replicas that skip it stay equal to those that do
            // not.
            return Ok(self.want_outcomes.then(|| self.allowed_read(command)));
        }
        let outcome = match command {
            Command::Merge { write } => {
                let version = write.version();
                self.merge(write.clone());
                self.ledger.rise_above(version);
                return Ok(None);
            }
            Command::Transaction { watched, commands } => self.transaction(watched, commands)?,
            Command::Scripted(scripted) => self.scripted(scripted)?,
            Command::Foreign { id, commands } => self.foreign(*id, commands)?,
            Command::Group(step) => self.group_step(step)?,
            // The commands of a transaction were judged with it.
            command if self.stage.is_none() && !self.admits(command) => Outcome::OUT_OF_MEMORY,
            command => {
                let outcome = self.write(command);
                return Ok(self.want_outcomes.then(|| self.allowance.take(outcome)));
            }
        };
        Ok(self.want_outcomes.then_some(outcome))
    }

    fn allowed_read(&mut self, command: &Command<'_>) -> Outcome {
        // A transaction may have a million reads. Making and dropping all would stall the log.
        if self.allowance.is_spent() && self.stage.is_some() {
            return Allowance::DROPPED;
        }
        let outcome = self.read(command);
        self.allowance.take(outcome)
    }

    fn read(&self, command: &Command<'_>) -> Outcome {
        let clock = self.now();
        let view = View { store: self.store, is_newest: false, clock, stage: self.stage.as_ref() };
        match command.without_database() {
            (database, Command::RandomKey) => view.random_key(database),
            (_, Command::States { .. }) => view.read(command),
            _ => match Walk::new(command, false, clock) {
                // No other entry is applied meanwhile.
                Some(mut walk) => view
                    .walk(&mut walk, NAMES_STEPS_MAX)
                    .unwrap_or(Outcome::Failed(Failure::TooManyNames)),
                None => answer(self, command),
            },
        }
    }

    /// Performs a write that holds no other commands.
    pub fn write(&mut self, command: &Command<'_>) -> Outcome {
        if let Some(throttle) = self.throttle {
            throttle();
        }
        self.event = Event::of(command);
        match command {
            Command::Set { key, value, when, get, expiry } => {
                self.set(key, value, (*when, *expiry), *get)
            }
            Command::SetMany { pairs, only_new } => self.set_many(pairs, *only_new),
            Command::SetManyIf { pairs, when, expiry } => self.set_many_if(pairs, *when, *expiry),
            Command::CountWithin { key, counting } => self.count_within(key, counting),
            Command::Edit { key, edit } => self.edit(key, edit),
            Command::EditCollection { key, edit } => self.edit_collection(key, edit),
            Command::Across(across) => self.across(across),
            Command::Computed(computed) => self.compute(computed).unwrap_or_else(Outcome::Failed),
            Command::Restore { key, kind, value, replace, expiry } => {
                self.restore(key, (*kind, value), *replace, *expiry)
            }
            Command::Expire { key, expiry, when, get } => self.expire(key, *expiry, *when, *get),
            Command::Take { key } => match self.find(key) {
                Some(held) if held.is_text() => {
                    self.delete(&[key]);
                    value_of(Some(&held))
                }
                held => value_of(held.as_ref()),
            },
            Command::Delete { keys } => Outcome::Integer(self.delete(keys)),
            Command::DeleteIf { key, when } => {
                let held = self.find(key);
                match held.is_some().then(|| holds(*when, held.as_ref())) {
                    Some(Ok(true)) => Outcome::Integer(self.delete(&[key])),
                    Some(Ok(false)) | None => Outcome::Integer(0),
                    Some(Err(failure)) => Outcome::Failed(failure),
                }
            }
            Command::Move { from, to, replace, copy } => self.move_value(from, to, *replace, *copy),
            Command::CombineBits { how, to, from } => self.combine_bits(*how, to, from),
            Command::Clear => self.clear(),
            Command::ClearDatabase { database } => self.clear_database(*database),
            Command::Swap { databases: [one, other] } => self.swap(*one, *other),
            Command::Sweep { keys } => self.sweep(keys),
            // A list of members counts only in a batch of its own: see `Writer::apply`.
            Command::Members { .. } => Outcome::Nil,
            Command::User { name, rules, .. } => self.change_user(name, rules.as_deref()),
            _ => unreachable!("`run` serves reads, merges and transactions"),
        }
    }

    /// Runs the commands of a transaction as one moment for every reader, unless a watched key has
    /// changed.
    fn transaction(
        &mut self,
        watched: &[(&[u8], KeyState)],
        commands: &[u8],
    ) -> Result<Outcome, Malformed> {
        if self.stage.is_some() {
            return Err(Malformed("transaction within a transaction"));
        }
        let is_changed = |(key, state): &(&[u8], KeyState)| {
            !self.is_unchanged(key, *state) || self.store.has_moved(key, *state)
        };
        if watched.iter().any(is_changed) {
            return Ok(Outcome::Nil);
        }
        if !self.admits_transaction(commands) {
            return Ok(Outcome::OUT_OF_MEMORY);
        }
        self.at_once(|batch| {
            let mut outcomes = Vec::new();
            for command in Command::decode_all(commands) {
                outcomes.extend(batch.run(&command?)?);
            }
            Ok(Outcome::All(outcomes))
        })
    }

    /// Makes all changes of `work` one moment for every reader.
    pub fn at_once<T>(&mut self, work: impl FnOnce(&mut Self) -> T) -> T {
        if self.stage.is_some() {
            return work(self);
        }
        let was_empty = self.is_store_empty();
        self.stage = Some(Stage::default());
        let result = work(self);
        if let Some(stage) = self.stage.take() {
            self.publish(stage, was_empty);
        }
        result
    }

    /// True if a key is as WATCH has found it.
    fn is_unchanged(&self, key: &[u8], state: KeyState) -> bool {
        state.holds(self.raw(key).as_ref(), self.now())
    }

    /// Does what scripts have left in the log.
    fn scripted(&mut self, scripted: &Scripted<'_>) -> Result<Outcome, Malformed> {
        match scripted {
            Scripted::Effects { .. } if self.stage.is_some() => {
                return Err(Malformed("effects of scripts within a transaction"));
            }
            Scripted::Effects { watched, commands, libraries } => {
                let store = self.store;
                if !watched.iter().all(|(key, state)| self.is_unchanged(key, *state))
                    || libraries.as_ref().is_some_and(|it| it.found != store.libraries().digest())
                {
                    return Ok(Outcome::Nil);
                }
                if !self
                    .admits_effects(commands, libraries.as_ref().is_some_and(|it| it.allows_oom))
                {
                    return Ok(Outcome::OUT_OF_MEMORY);
                }
                // Locked until the keys have changed too: no function sees half of the entry.
                let _locked = libraries.as_ref().filter(|it| !it.changes.is_empty()).map(|it| {
                    let mut locked = store.libraries.write();
                    it.changes.iter().for_each(|change| Arc::make_mut(&mut locked).change(change));
                    locked
                });
                self.at_once(|batch| {
                    Command::decode_all(commands).try_for_each(|command| {
                        let mut command = command?;
                        keep_ahead(&mut command, batch.now());
                        batch.run(&command).map(drop)
                    })
                })?;
            }
            Scripted::Claim { .. } | Scripted::LongClaim { .. } => {}
            &Scripted::Publish { is_sharded, channel, message } => {
                let (channel, message) = (channel.into(), message.into());
                self.changes.published.push(Publication { is_sharded, channel, message });
            }
            Scripted::Load { sha, text, is_kept } => {
                Arc::make_mut(&mut self.store.scripts.write()).load(sha, text, *is_kept);
            }
            Scripted::Flush => *self.store.scripts.write() = Arc::default(),
        }
        Ok(Outcome::Done)
    }

    /// Moves the writes of a transaction into their slots, which `were_empty` before it or not.
    fn publish(&mut self, stage: Stage, were_empty: bool) {
        let cleared = match stage.is_cleared {
            true => self.store.used_databases(),
            false => stage.cleared_databases.iter().copied().collect(),
        };
        if !cleared.is_empty() && were_empty {
            self.store.publish_floors(self.ledger);
        }
        let records = stage.into_records();
        let replaced = match cleared.is_empty() || were_empty {
            true => self.store.put_all(&records),
            false => self.empty_slots(&cleared, &records),
        };
        // The ledger has them already.
        for (record, replaced) in records.iter().zip(&replaced) {
            self.changes.hide(replaced.overlay.as_ref(), !record.has_value());
        }
        let forgotten = replaced.iter().filter(|replaced| replaced.overlay.is_some()).count();
        self.store.count_forgotten(forgotten);
        for record in &records {
            self.store.due.note(slot_of(record.key()), record.first_deadline());
        }
    }

    /// Puts a write into the base if it is the newest of its key.
    pub fn merge(&mut self, record: Record) -> Merged {
        let (key, version) = (record.key(), record.version());
        self.ledger.observe(version);
        let (place, is_astray) = (slot_of(key), self.is_astray(&record));
        let mut slot = self.store.slots[place].write();
        let held = slot.base.get(key).map(Record::version);
        // Last writer wins: an older write, or a second copy of this one, changes nothing.
        if is_astray || version <= held.unwrap_or_else(|| self.ledger.floor_of(database_of(place)))
        {
            // The log has now ordered this write, so the overlay need not keep it or older ones.
            let settled = held.map_or(version, |held| held.max(version));
            let forgotten = slot.overlay.forget(key, settled);
            drop(slot);
            self.store.count_forgotten(usize::from(forgotten.is_some()));
            self.changes.hide(forgotten.as_ref(), held.is_none());
            if held.is_some() {
                return Merged::Older;
            }
            // No record and not above the floor: the key's tombstone may be forgotten, so the write
            // may be older than a deletion. Relaxed: a counter that no other memory depends on.
            self.store.late.fetch_add(1, Ordering::Relaxed);
            return Merged::Late;
        }
        let replaced = slot.put(record.clone());
        drop(slot);
        self.store.due.note(place, record.first_deadline());
        self.event = Event::of_merged(&record);
        self.settle(&record, replaced);
        Merged::Taken
    }

    /// The record of a key, a tombstone or one whose deadline has passed too.
    pub fn raw(&self, key: &[u8]) -> Option<Record> {
        if let Some(stage) = &self.stage {
            if let Some(record) = stage.get(key) {
                return Some(record.clone());
            }
            if stage.has_cleared(Database::of(key)) {
                return None;
            }
        }
        self.store.slots[slot_of(key)].read().base.get(key).cloned()
    }

    /// The record of a key that exists.
    pub fn find(&self, key: &[u8]) -> Option<Record> {
        self.raw(key).filter(|record| record.is_live_at(self.now(), self.time_of_fields()))
    }

    /// The record of a new value. A deadline in the past makes it a deletion.
    pub fn record(&self, key: &[u8], value: &[u8], deadline: Option<UnixTime>) -> Record {
        let is_live = deadline.is_none_or(|deadline| self.now() <= deadline);
        Record::expiring(self.ledger.version, key, is_live.then_some(value), deadline)
    }

    fn set(
        &mut self,
        key: &[u8],
        value: &[u8],
        (when, expiry): (When<'_>, Expiry),
        get: bool,
    ) -> Outcome {
        let depends = when != When::Always || expiry == Expiry::Keep || get;
        let held = if depends { self.find(key) } else { None };
        if get && held.as_ref().is_some_and(|held| !held.is_text()) {
            return Outcome::Failed(Failure::WrongType);
        }
        match holds(when, held.as_ref()) {
            Ok(true) => {}
            // SET … GET returns the old value, also when a condition kept it from being set.
            Ok(false) if get => return value_of(held.as_ref()),
            Ok(false) => return Outcome::Nil,
            Err(failure) => return Outcome::Failed(failure),
        }
        let deadline = expiry.deadline(self.now(), held.as_ref().and_then(Record::deadline));
        let old = self.put(self.record(key, value, deadline));
        if get { value_of(old.as_ref()) } else { Outcome::Done }
    }

    fn set_many(&mut self, pairs: &[(&[u8], &[u8])], only_new: bool) -> Outcome {
        if only_new && pairs.iter().any(|(key, _)| self.find(key).is_some()) {
            return Outcome::Integer(0);
        }
        let record = |&(key, value)| Record::new(self.ledger.version, key, Some(value));
        let records = pairs.iter().map(record).collect();
        self.put_all(records);
        if only_new { Outcome::Integer(1) } else { Outcome::Done }
    }

    fn set_many_if(&mut self, pairs: &[(&[u8], &[u8])], when: When<'_>, expiry: Expiry) -> Outcome {
        let mut records = Vec::with_capacity(pairs.len());
        for (key, value) in pairs {
            let held = self.find(key);
            if holds(when, held.as_ref()) != Ok(true) {
                return Outcome::Integer(0);
            }
            let deadline = expiry.deadline(self.now(), held.as_ref().and_then(Record::deadline));
            records.push(self.record(key, value, deadline));
        }
        self.put_all(records);
        Outcome::Integer(1)
    }

    fn edit(&mut self, key: &[u8], change: &Edit<'_>) -> Outcome {
        let held = self.find(key);
        if held.as_ref().is_some_and(|held| !held.is_text()) {
            return Outcome::Failed(Failure::WrongType);
        }
        let held = held.map(|held| self.shareable_on_stage(held));
        let old = held.as_ref().and_then(Record::content).unwrap_or_default();
        let (change, outcome) = match edit(change, old, held.is_some()) {
            Ok(edited) => edited,
            Err(failure) => return Outcome::Failed(failure),
        };
        let deadline = held.as_ref().and_then(Record::deadline);
        let version = self.ledger.version;
        match change {
            None => {}
            Some(NewValue::Short(patch)) => {
                let fill = |to: &mut [u8]| patch.write(old, to);
                self.put(Record::filled(version, key, patch.len, deadline, fill));
            }
            Some(NewValue::Long(value)) => {
                self.put(Record::chunked(version, key, value, deadline));
            }
        }
        outcome
    }

    fn expire(&mut self, key: &[u8], expiry: Expiry, when: ExpireWhen, get: bool) -> Outcome {
        let outcome = |held: Option<&Record>, done| match get {
            true => value_of(held),
            false => Outcome::Integer(i64::from(done)),
        };
        let Some(held) = self.find(key) else { return outcome(None, false) };
        if get && !held.is_text() {
            return Outcome::Failed(Failure::WrongType);
        }
        let (old, new) = (held.deadline(), expiry.deadline(self.now(), held.deadline()));
        if !when.holds(old, new) {
            return outcome(Some(&held), false);
        }
        if old != new {
            // Redis: a deadline that is now deletes the key at once.
            let is_over = new.is_some_and(|deadline| deadline <= self.now());
            let record = match is_over {
                true => Record::new(self.ledger.version, key, None),
                false => self.sharing_value_of(held.clone(), key, new),
            };
            self.put(record);
        }
        outcome(Some(&held), true)
    }

    fn move_value(&mut self, from: &[u8], to: &[u8], replace: bool, copy: bool) -> Outcome {
        let Some(held) = self.find(from) else {
            let is_rename = !copy && Database::of(from) == Database::of(to);
            return if is_rename {
                Outcome::Failed(Failure::NoSuchKey)
            } else {
                Outcome::Integer(0)
            };
        };
        if !replace && self.find(to).is_some() {
            return Outcome::Integer(0);
        }
        if from != to {
            let (version, deadline) = (self.ledger.version, held.deadline());
            let held = if copy { self.in_chunks(held) } else { held };
            let moved = self.sharing_value_of(held, to, deadline);
            // The old name goes first, as in Redis's notifications.
            let gone = (!copy).then(|| Record::new(version, from, None));
            self.put_all(gone.into_iter().chain([moved]).collect());
        }
        Outcome::Integer(1)
    }

    /// A new record with the value of `held`, for EXPIRE, RENAME and COPY.
    fn sharing_value_of(&mut self, held: Record, key: &[u8], deadline: Option<UnixTime>) -> Record {
        // Both records share all pages, so one of them is cheap to free. If it waited for another
        // thread, it would keep each page alive that later commands replace.
        if held.is_large_collection() {
            self.ledger.built += held.value_weight() as u64;
        }
        Record::with_value_of(&self.shareable_on_stage(held), self.ledger.version, key, deadline)
    }

    /// In a transaction the old version of a string stays until the end. In chunks, a long one
    /// shares its bytes with the new version.
    fn shareable_on_stage(&mut self, held: Record) -> Record {
        if self.stage.is_some() { self.in_chunks(held) } else { held }
    }

    /// The same record, with a long value in chunks, so that its copies share them. It also takes
    /// the record's place: the next copy must not have to make chunks again.
    fn in_chunks(&mut self, held: Record) -> Record {
        let is_long = held.content().is_some_and(|value| value.len() >= CHUNKED_LEN_MIN);
        if held.is_chunked() || !is_long {
            return held;
        }
        let chunked = Record::with_value_of(&held, held.version(), held.key(), held.deadline());
        match &mut self.stage {
            Some(stage) if stage.get(held.key()).is_some() => stage.put(chunked.clone()),
            _ => {
                let mut freed = Vec::new();
                let mut slot = self.store.slots[slot_of(held.key())].write();
                let old = slot.base.put(chunked.clone(), &mut freed);
                drop(slot);
                drop(old);
                self.ledger.garbage.add(freed);
            }
        }
        chunked
    }

    fn combine_bits(&mut self, how: Combine, to: &[u8], from: &[&[u8]]) -> Outcome {
        let held: Vec<_> = from.iter().map(|key| self.find(key)).collect();
        if held.iter().flatten().any(|held| !held.is_text()) {
            return Outcome::Failed(Failure::WrongType);
        }
        let values = held.iter().map(|held| held.as_ref().and_then(Record::content));
        let values: Vec<_> = values.map(Option::unwrap_or_default).collect();
        let len = values.iter().map(|value| value.len()).max().unwrap_or(0);
        if let Err(failure) = self.headroom.take(len as u64) {
            return Outcome::Failed(failure);
        }
        let version = self.ledger.version;
        self.store.count_effort(values.iter().map(|value| value.len() as u64).sum());
        if len == 0 {
            self.delete(&[to]);
        } else if len < CHUNKED_LEN_MIN {
            self.put(Record::filled(version, to, len, None, |result| {
                bits::combine(how, &values, |at, piece| {
                    result[at..at + piece.len()].copy_from_slice(piece);
                });
            }));
        } else {
            let mut result = Chunks::default();
            bits::combine(how, &values, |at, piece| {
                result.grow(at + piece.len());
                result.write(at, piece);
            });
            self.put(Record::chunked(version, to, result, None));
        }
        Outcome::Integer(len as i64)
    }

    /// Leaves a tombstone for every key, also for a missing one: an eventual write that is older
    /// than the deletion may still be on its way to the log. Returns how many keys existed.
    fn delete(&mut self, keys: &[&[u8]]) -> i64 {
        let tombstone = |key: &&[u8]| Record::new(self.ledger.version, key, None);
        let records = keys.iter().map(tombstone).collect();
        self.put_all(records)
    }

    /// Makes tombstones of records whose deadlines have passed. They keep their versions: a write
    /// that was newer than such a record still is. Of a hash that stays, expired fields go.
    fn sweep(&mut self, keys: &[&[u8]]) -> Outcome {
        let mut removed = 0;
        for key in keys {
            let is_over = |record: &Record| record.has_value() && !record.is_live(self.now());
            if let Some(record) = self.raw(key).filter(is_over) {
                self.put(Record::new(record.version(), key, None));
                removed += 1;
            } else {
                self.sweep_fields(key, keys.len());
            }
        }
        Outcome::Integer(removed)
    }

    /// Changes a user by rules, or deletes it.
    fn change_user(&mut self, name: &[u8], rules: Option<&[&[u8]]>) -> Outcome {
        // Sessions send no other names.
        let Some(name) = std::str::from_utf8(name).ok().filter(|name| is_user_name(name)) else {
            return Outcome::Failed(Failure::Rule(RuleError::Syntax));
        };
        self.store.users.change(|users| match rules {
            None => Outcome::Integer(users.delete(name).into()),
            Some(rules) => match users.change(name, rules.iter().copied()) {
                Ok(()) => Outcome::Done,
                Err((_, error)) => Outcome::Failed(Failure::Rule(error)),
            },
        })
    }

    /// True if there is nothing that FLUSHALL could remove, so that it need not visit every slot.
    /// Not while a transaction runs.
    fn is_store_empty(&self) -> bool {
        self.ledger.totals.are_empty() && self.store.overlaid() == 0
    }

    pub fn clear(&mut self) -> Outcome {
        let is_empty = self.is_store_empty();
        self.ledger.clear();
        match &mut self.stage {
            Some(stage) => *stage = Stage::cleared(),
            None if is_empty => self.store.publish_floors(self.ledger),
            None => _ = self.empty_slots(&self.store.used_databases(), &[]),
        }
        self.changes.clear(None);
        Outcome::Done
    }

    pub fn clear_database(&mut self, database: Database) -> Outcome {
        let is_empty = self.ledger.totals_of(database).are_empty() && self.store.overlaid() == 0;
        self.ledger.clear_database(database);
        match &mut self.stage {
            Some(stage) => stage.clear_database(database),
            None if is_empty => self.store.publish_floors(self.ledger),
            None => _ = self.empty_slots(&[database], &[]),
        }
        self.changes.clear(Some(database));
        Outcome::Done
    }

    /// Empties the slots of databases that the ledger has cleared, and puts records in the same
    /// moment; returns what these have replaced.
    fn empty_slots(&mut self, databases: &[Database], records: &[Record]) -> Vec<Replaced> {
        self.store.count_effort(CLEAR_WORK * databases.len() as u64);
        let empty = databases.iter().map(|database| (*database, empty_maps())).collect();
        let (old, replaced) = self.store.replace_all(empty, self.ledger, records, || {});
        self.ledger.garbage.add_slots(old);
        replaced
    }

    /// Puts records in one moment (MSET, DEL); returns how many of their keys existed.
    pub fn put_all(&mut self, records: Vec<Record>) -> i64 {
        if self.stage.is_some() {
            return records.into_iter().map(|record| i64::from(self.put(record).is_some())).sum();
        }
        let replaced = self.store.put_all(&records);
        let mut existed = 0;
        // In the order of the writes: of a key that is named twice, the first record is added
        // before the second one replaces it.
        for (record, replaced) in records.iter().zip(replaced) {
            self.store.due.note_record(record);
            existed += i64::from(self.settle(record, replaced).is_some());
        }
        existed
    }

    /// Puts a record; returns the key's old record if the key existed.
    pub fn put(&mut self, record: Record) -> Option<Record> {
        let replaced = if self.stage.is_some() {
            let base = self.raw(record.key());
            if let Some(stage) = &mut self.stage {
                stage.put(record.clone());
            }
            Replaced { base, ..Replaced::default() }
        } else {
            let place = slot_of(record.key());
            let replaced = self.store.slots[place].write().put(record.clone());
            self.store.due.note(place, record.first_deadline());
            replaced
        };
        self.settle(&record, replaced)
    }

    /// Brings a write into the totals, and takes out what it has replaced; returns the key's old
    /// record if the key existed.
    fn settle(&mut self, record: &Record, replaced: Replaced) -> Option<Record> {
        let Replaced { base, overlay, freed } = replaced;
        self.ledger.garbage.add(freed);
        self.note_write(record, overlay);
        // In this order: two deletions of a key in one batch have the same version.
        if let Some(old) = &base {
            self.ledger.remove(old);
            // The consumers of a stream that has gone get an error.
            if self.changes.want_filled && old.collection().is_some_and(|it| it.stream().is_some())
            {
                self.changes.fill(old);
            }
            if old.is_large_collection() {
                self.ledger.discard(old);
            }
        }
        self.ledger.add(record);
        let old = base.filter(Record::has_value);
        let (now, of_fields) = (self.now(), self.time_of_fields());
        let is_gone = old.as_ref().is_some_and(|old| !old.is_live_at(now, of_fields));
        // Otherwise it was a hash whose fields have all expired.
        let has_expired =
            is_gone && old.as_ref().and_then(Record::deadline).is_some_and(|end| end < now);
        if has_expired && self.trial_writes.is_none() {
            self.store.expired.fetch_add(1, Ordering::Relaxed);
        }
        if let Some(hash) = old.as_ref().filter(|_| is_gone && !has_expired) {
            self.end_hash(hash);
        }
        let old = old.filter(|_| !is_gone);
        if self.changes.are_wanted {
            self.changes.note(self.event, record, old.is_some(), has_expired);
        }
        old
    }
}

impl Batch<'_> {
    fn note_write(&mut self, record: &Record, overlay: Option<Record>) {
        self.changes.hide(overlay.as_ref(), !record.has_value());
        self.changes.fill(record);
        match &mut self.trial_writes {
            Some(writes) => *writes += 1,
            None => _ = self.store.changes.fetch_add(1, Ordering::Relaxed),
        }
        self.store.count_forgotten(usize::from(overlay.is_some()));
    }

    /// Notes that a collection that exists was changed in place.
    pub fn note_change(&mut self, record: &Record, overlay: Option<Record>) {
        self.note_write(record, overlay);
        if self.changes.are_wanted {
            self.changes.note(self.event, record, true, false);
        }
    }
}

impl Store {
    /// The databases that have slots.
    pub(super) fn used_databases(&self) -> Vec<Database> {
        self.slots.used().map(|(database, _)| database).collect()
    }

    /// Replaces the bases of the databases in `maps`, supersedes all writes up to the ledger's
    /// floors, and puts `records`; returns the old bases, and what the records have replaced. To
    /// all readers but KEYS and SCAN it is one moment: every lock is held from before the first
    /// slot changes until `publish` has run. A lock over the whole store would do as well, but
    /// every reader would pay for it all the time.
    pub(super) fn replace_all(
        &self,
        maps: Maps,
        ledger: &Ledger,
        records: &[Record],
        publish: impl FnOnce(),
    ) -> (Vec<Base>, Vec<Replaced>) {
        let mut forgotten = Vec::new();
        let mut order: Vec<usize> = maps.keys().copied().flat_map(slots_of).collect();
        order.extend(records.iter().map(|record| slot_of(record.key())));
        // Lock order: ascending, and each slot once.
        order.sort_unstable();
        order.dedup();
        let place = |slot| order.binary_search(&slot).expect("every slot was put in above");
        let mut slots: Vec<_> = order.iter().map(|&slot| self.slots[slot].write()).collect();
        self.publish_floors(ledger);
        let mut old = Vec::with_capacity(slots.len());
        for (database, maps) in maps {
            let (first, floor) = (place(slots_of(database).start), ledger.floor_of(database));
            for (slot, map) in slots[first..].iter_mut().zip(maps) {
                let slot = &mut **slot;
                old.push(mem::replace(&mut slot.base, map.into()));
                slot.overlay.prune(&slot.base, floor, &mut forgotten);
            }
        }
        let put = |record: &Record| slots[place(slot_of(record.key()))].put(record.clone());
        let replaced = records.iter().map(put).collect();
        publish();
        drop(slots);
        self.count_forgotten(forgotten.len());
        (old, replaced)
    }

    /// Puts records into their slots in one moment; returns what they have replaced.
    fn put_all(&self, records: &[Record]) -> Vec<Replaced> {
        let order = LockOrder::of(records.iter().map(Record::key));
        let mut replaced = Vec::with_capacity(records.len());
        // One moment for every reader: all locks are held before the first slot changes.
        let mut slots: Vec<_> = order.slots.iter().map(|&slot| self.slots[slot].write()).collect();
        for (record, &place) in records.iter().zip(&order.places) {
            replaced.push(slots[place].put(record.clone()));
        }
        drop(slots);
        replaced
    }

    /// Forgets the tombstones that the floor has made superfluous.
    pub(super) fn purge(&self, ledger: &mut Ledger) {
        // The floor rises before the first tombstone goes: at no moment may a reader take an
        // overlay's write, older than the deletion, for the newest. Relaxed: the removal's write
        // lock is released after this store, so a reader that misses the tombstone under that lock
        // sees the new floor.
        self.publish_floors(ledger);
        while let Some(key) = ledger.oldest_superfluous() {
            let mut freed = Vec::new();
            let removed = self.slots[slot_of(&key)].write().base.remove(&key, &mut freed);
            ledger.remove(&removed.expect("every tombstone of the ledger is in its slot"));
            ledger.garbage.add(freed);
        }
    }
}

/// The number of these encoded commands. Each command within another group's request counts.
fn count_with_foreign(commands: &[u8]) -> usize {
    let count = |command| match command {
        Command::Foreign { commands, .. } => Command::decode_all(commands).count(),
        _ => 1,
    };
    Command::decode_all(commands).map_while(Result::ok).map(count).sum()
}

/// The maps of a database without records.
pub(super) fn empty_maps() -> Vec<Map> {
    (0..SLOTS).map(|_| Map::default()).collect()
}

/// A text as an outcome, if there is one.
fn value_of(record: Option<&Record>) -> Outcome {
    match record {
        None => Outcome::Nil,
        Some(record) => {
            record.share_value().map_or(Outcome::Failed(Failure::WrongType), Outcome::Value)
        }
    }
}

/// True if a condition holds for the key of this record.
fn holds(when: When<'_>, held: Option<&Record>) -> Result<bool, Failure> {
    match (when, held) {
        (When::Always, _) => Ok(true),
        (When::Absent, held) => Ok(held.is_none()),
        (When::Present, held) => Ok(held.is_some()),
        (_, Some(held)) if !held.is_text() => Err(Failure::WrongType),
        // Redis looks at the digest only once it has a value to compare.
        (_, Some(_)) if when.digest().is_some_and(|it| it.len() != 16) => Err(Failure::NotADigest),
        (_, held) => Ok(when.holds(held.and_then(Record::content))),
    }
}
