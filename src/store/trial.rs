//! A trial: commands that run beside the writer and change nothing. Scripts use the store so.
//!
//! When a command first names a key, the trial notes the key's state, as WATCH does, and copies its
//! record into a stage. The commands then run on the stage, by the writer's own code. In the end
//! the states and the writes become one command for the log ([`Scripted::Effects`]). If all states
//! still hold where that is applied, the same writes meet the same records, and so have the effects
//! that the trial has seen.
//!
//! **One moment.** The writer goes on meanwhile. A record that is newer than the trial's *horizon*
//! moves the horizon, if all keys so far are unchanged. Otherwise the trial is [`Outdated`]. The
//! names of the store (KEYS, DBSIZE) are not watched: any new key would be a conflict.
//!
//! **Libraries** of functions count as one more key, whose state is their digest.
//!
//! **Time.** The trial has the node's clock, its entry will have the leader's. No decision may
//! depend on the difference:
//!
//! - Whether a key has expired is decided by the log's time, as for every strong read.
//! - A deadline that has passed in the trial is logged as 0, which has passed everywhere. Another
//!   one stays ahead while its entry is applied (`apply::keep_ahead`).
//! - A condition on deadlines (`EXPIRE … GT`) is logged as its result.
//! - A change of a stream is logged with the trial's time, so that it makes the same ids.
//! - The entry holds only as long as the fields that the trial has seen (`trial_fields.rs`).

use std::collections::HashSet;
use std::sync::Arc;

use super::Store;
use super::apply::Batch;
use super::changes::Changes;
use super::groups::{Verdict, verdict_on_whole};
use super::ledger::Ledger;
use super::slot::slot_of;
use super::stage::Stage;
use super::trial_fields::TimedHashes;
use crate::commands::{Command, DbSize, Merge, Restore, Scripted, Sort, unless_expired};
use crate::types::libraries::{Libraries, LibraryChange, LibraryEffects};
use crate::types::{
    Database, Expiry, Failure, Key, KeyState, Outcome, Record, UnixTime, Value, Version,
};

/// About the memory of a touched key beside its name: its state and its place in the stage.
const KEY_BYTES: usize = 200;

/// The store has changed a key of the trial, or is changing it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outdated;

/// Commands on a stage of their own, and what the log needs to repeat them.
pub struct Trial {
    store: Arc<Store>,
    /// True if it sees this node's eventual writes that the log has not applied.
    is_newest: bool,
    stage: Option<Stage>,
    /// The account of the stage alone.
    ledger: Ledger,
    changes: Changes,
    /// The bytes of the records that came from the store, …
    copied_bytes: u64,
    /// … and their number in each database.
    copied: Vec<u64>,
    /// All states have held when the log had reached this version.
    horizon: Version,
    watched: Vec<(Key, KeyState)>,
    watched_bytes: usize,
    timed: TimedHashes,
    /// The eventual writes that it has seen.
    merged: Vec<Record>,
    /// The encoded writes.
    commands: Vec<u8>,
    /// The keys of these writes.
    written: Vec<Key>,
    /// The scripts that it has loaded, by SHA-1.
    loaded: Vec<(Key, Value)>,
    /// True if it has forgotten the scripts of the store.
    has_flushed: bool,
    /// From their first use on: the libraries with its own changes, and what the log needs.
    libraries: Option<(Arc<Libraries>, LibraryEffects)>,
}

/// A moment of a trial, see [`Trial::cut`].
#[derive(Clone, Copy, Debug)]
pub struct Mark {
    watched: usize,
    merged: usize,
    commands: usize,
    written: usize,
    library_changes: usize,
}

/// What a trial has found and done.
#[derive(Debug)]
pub struct Tried {
    /// The keys that it has touched, with their states.
    pub watched: Vec<(Key, KeyState)>,
    /// The keys that it has written.
    pub written: Vec<Key>,
    /// The encoded commands that do its writes in the log. Empty if it has none.
    pub effects: Vec<u8>,
    /// The highest version of the eventual writes among them.
    pub newest: Option<Version>,
    /// The digest of the libraries that it has found, if it has used them.
    pub libraries: Option<u64>,
}

impl Trial {
    /// The most memory that a trial may take. Its caller checks that between commands, and a SORT
    /// while it touches keys.
    pub const BYTES_MAX: usize = 128 << 20;

    /// Begins a trial at a node whose clock shows `clock`. With `is_newest` it sees what an
    /// eventual session sees.
    pub fn new(store: Arc<Store>, clock: UnixTime, is_newest: bool) -> Trial {
        let mut ledger = Ledger::default();
        let time = store.time();
        (ledger.totals.time, ledger.trial_time) = (clock.max(time), Some(time));
        let horizon = store.latest();
        // For OBJECT IDLETIME of its own writes.
        ledger.version = Version::at(ledger.time());
        Trial {
            store,
            is_newest,
            stage: Some(Stage::default()),
            ledger,
            changes: Changes::default(),
            copied_bytes: 0,
            copied: Vec::new(),
            horizon,
            watched: Vec::new(),
            watched_bytes: 0,
            timed: TimedHashes::default(),
            merged: Vec::new(),
            commands: Vec::new(),
            written: Vec::new(),
            loaded: Vec::new(),
            has_flushed: false,
            libraries: None,
        }
    }

    /// What this group does with a command. As in a transaction, groups cannot share its work.
    pub fn verdict(&self, command: &Command<'_>) -> Verdict {
        self.store.hold_layout().map_or(Verdict::Here, |layout| verdict_on_whole(&layout, command))
    }

    /// Performs a command of a session. It must be one that a transaction may hold.
    ///
    /// # Errors
    /// The command is not done, and the trial is of no further use.
    pub fn run(&mut self, mut command: Command<'_>) -> Result<Outcome, Outdated> {
        if matches!(command, Command::SwapDb(_)) {
            return Ok(Outcome::Failed(Failure::SwapInTrial));
        }
        if command.concerns_all_keys() {
            match self.verdict(&command) {
                Verdict::Here => {}
                Verdict::Refused(failure) => return Ok(Outcome::Failed(failure)),
                // The slots have left since the caller has asked.
                Verdict::Elsewhere => return Err(Outdated),
            }
        }
        let (mut touched, mut names_keys) = (Ok(()), false);
        command.for_each_key(&mut |key| {
            names_keys = true;
            if touched.is_ok() {
                touched = self.touch(key);
            }
        });
        touched?;
        if !self.timed.is_empty() {
            let fields = command.fields();
            command.for_each_key(&mut |key| self.meet_fields(key, fields.as_deref()));
        }
        if let Command::Sort(sort) = &command
            && sort.has_patterns()
        {
            // Only sorting finds the keys that the patterns name. A STORE sorts them again, on the
            // stage and by the writer's code.
            let sorted = self.sort(sort)?;
            if !command.is_write() || matches!(sorted, Outcome::Failed(_)) {
                return Ok(sorted);
            }
        }
        if let Some(Expiry::At(deadline)) = command.expiry_mut()
            && *deadline <= self.ledger.time()
        {
            *deadline = UnixTime(0);
        }
        command.fix_time(self.ledger.time());
        let mut batch = Batch::new(&self.store, &mut self.ledger, &mut self.changes, true);
        (batch.stage, batch.trial_writes, batch.layout) = (self.stage.take(), Some(0), None);
        batch.headroom = self.store.headroom();
        let outcome = batch.run(&command);
        // A write that has left its keys alone needs no entry: scripts often look for work in vain.
        let has_effect = batch.trial_writes > Some(0) || command.is_write() && !names_keys;
        self.stage = batch.stage.take();
        let outcome = outcome.ok().flatten().expect("only the log has commands without outcomes");
        if let ((database, Command::DbSize(DbSize)), Outcome::Integer(staged)) =
            (command.without_database(), &outcome)
        {
            return Ok(Outcome::Integer(staged + self.others(database)));
        }
        if has_effect {
            if let Command::Restore(Restore { key, .. }) = command {
                self.meet_restored(key);
            }
            command.resolve_conditions(&outcome);
            self.note_write(command);
        }
        Ok(outcome)
    }

    /// Notes the expiries of these fields of the hash at `key`, or of all its fields.
    fn meet_fields(&mut self, key: &[u8], fields: Option<&[&[u8]]>) {
        let staged = self.stage.as_ref().and_then(|stage| stage.get(key));
        let time = self.ledger.time_of_fields();
        if let Some(end) = staged.and_then(|staged| self.timed.meet(fields, staged, time)) {
            self.note_state(key, KeyState::Until(end));
        }
    }

    /// The same for a hash that RESTORE has made: the log must not drop other fields of it.
    fn meet_restored(&mut self, key: &[u8]) {
        let staged = self.stage.as_ref().and_then(|stage| stage.get(key));
        let first = staged.and_then(Record::timed_hash).and_then(|hash| hash.first_deadline());
        if let Some(end) = first.and_then(|first| self.timed.rely_on(first)) {
            self.note_state(key, KeyState::Until(end));
        }
    }

    /// The outcome of a SORT without its STORE. It touches the keys that the patterns name.
    fn sort(&mut self, sort: &Sort<'_>) -> Result<Outcome, Outdated> {
        let mut touched = Ok(());
        let sorted = sort.sorted(self.store.headroom(), &mut |name, field| {
            touched = self.touch(name);
            if touched.is_err() || self.watched_bytes > Trial::BYTES_MAX {
                return Err(Failure::TooMuchToSort);
            }
            if let Some(field) = field.filter(|_| !self.timed.is_empty()) {
                self.meet_fields(name, Some(&[field]));
            }
            let (now, of_fields) = (self.ledger.time(), self.ledger.time_of_fields());
            let staged = self.stage.as_ref().and_then(|stage| stage.get(name));
            Ok(unless_expired(staged.filter(|it| it.is_live_at(now, of_fields)), field, of_fields))
        });
        touched.map(|()| sorted.unwrap_or_else(Outcome::Failed))
    }

    /// The number of a database's keys that are not in the stage.
    fn others(&self, database: Database) -> i64 {
        let copied = self.copied.get(usize::from(database.0)).copied().unwrap_or(0);
        let others = self.store.stats_of(database).keys.saturating_sub(copied);
        if self.has_cleared(database) { 0 } else { others.cast_signed() }
    }

    fn has_cleared(&self, database: Database) -> bool {
        self.stage.as_ref().is_some_and(|stage| stage.has_cleared(database))
    }

    fn note_write(&mut self, command: Command<'_>) {
        command.encode(&mut self.commands);
        command.for_each_key(&mut |key| self.written.push(key.into()));
    }

    /// Logs a command that concerns no key.
    pub fn add(&mut self, scripted: Scripted<'_>) {
        match scripted {
            Scripted::Load { sha, text, .. } => self.loaded.push((sha.into(), text.into())),
            Scripted::Flush => (self.loaded, self.has_flushed) = (Vec::new(), true),
            _ => {}
        }
        Command::Scripted(scripted).encode(&mut self.commands);
    }

    /// See [`Store::serves_key`].
    pub fn serves(&self, key: &[u8]) -> bool {
        self.store.serves_key(key)
    }

    /// The text of the script with this SHA-1.
    pub fn script(&self, sha: &[u8]) -> Option<Value> {
        match self.loaded.iter().find(|(name, _)| name[..] == *sha) {
            Some((_, text)) => Some(text.clone()),
            None if self.has_flushed => None,
            None => self.store.script(sha),
        }
    }

    /// The libraries of functions. From now on the trial depends on them.
    pub fn libraries(&mut self) -> Arc<Libraries> {
        Arc::clone(&self.use_libraries().0)
    }

    fn use_libraries(&mut self) -> &mut (Arc<Libraries>, LibraryEffects) {
        self.libraries.get_or_insert_with(|| {
            let libraries = self.store.libraries();
            let found = libraries.digest();
            (libraries, LibraryEffects { found, changes: Vec::new(), allows_oom: false })
        })
    }

    /// Logs changes of the libraries, which have this result.
    pub fn change_libraries(&mut self, changes: Vec<LibraryChange>, result: Libraries) {
        let (libraries, effects) = self.use_libraries();
        // Many programs load their library at each start. That needs no entry.
        if result.digest() != libraries.digest() {
            *libraries = Arc::new(result);
            effects.changes.extend(changes);
        }
    }

    /// Lets its entry add data although memory is full.
    pub fn allow_oom(&mut self) {
        self.use_libraries().1.allows_oom = true;
    }

    fn library_changes(&self) -> &[LibraryChange] {
        self.libraries.as_ref().map_or(&[], |(_, effects)| &effects.changes)
    }

    /// True if a key is as WATCH has found it. Then the trial depends on that.
    pub fn watch(&mut self, key: &Key, state: KeyState) -> bool {
        let is_written = self.has_cleared(Database::of(key)) || self.written.contains(key);
        let holds =
            !is_written && self.store.is_unchanged(key, state) && !self.store.has_moved(key, state);
        if holds {
            self.note_state(key, state);
        }
        holds
    }

    /// Brings a key into the stage, unless it is there.
    fn touch(&mut self, key: &[u8]) -> Result<(), Outdated> {
        let database = Database::of(key);
        if self.has_cleared(database) || self.stage.iter().any(|stage| stage.get(key).is_some()) {
            return Ok(());
        }
        // Version 0 matches no record: the key counts among those that have changed.
        let changed = KeyState::Present(Version::default());
        let record = self.copy(key).inspect_err(|_| self.note_state(key, changed))?;
        let record = record.filter(|record| record.is_live(self.store.time()));
        let (record, now) = (record.as_ref(), self.ledger.time());
        if let Some(hash) = record.filter(|record| record.timed_hash().is_some()) {
            self.timed.add(hash);
            // Fields go by the log's latest time, unless a field that was seen would vanish.
            let time = self.store.time().min(now);
            if self.timed.end.is_none_or(|end| time <= end) {
                self.ledger.trial_time = Some(time);
            }
        }
        let staged = match record {
            // Only the log's time ends a key, and this node's clock may be ahead of it.
            Some(held) if held.deadline().is_some_and(|deadline| deadline < now) => {
                Record::with_value_of(held, held.version(), key, Some(now))
            }
            Some(held) => held.clone(),
            None => Record::new(Version::default(), key, None),
        };
        let newest = self.merged.last().filter(|write| write.key() == key).map(Record::version);
        let absent = KeyState::Absent(self.horizon.max(newest.unwrap_or_default()));
        self.note_state(key, record.map_or(absent, |held| KeyState::Present(held.version())));
        let before = self.ledger.totals.stats;
        self.ledger.add(&staged);
        self.copied_bytes += self.ledger.totals.stats.bytes - before.bytes;
        if staged.has_value() {
            let place = usize::from(database.0);
            self.copied.resize(self.copied.len().max(place + 1), 0);
            self.copied[place] += 1;
        }
        self.stage.iter_mut().for_each(|stage| stage.put(staged.clone()));
        Ok(())
    }

    fn note_state(&mut self, key: &[u8], state: KeyState) {
        self.watched_bytes += key.len() + KEY_BYTES;
        // A share of the record's key would keep its value, and the writer would have to copy it.
        self.watched.push((key.into(), state));
    }

    /// The store's record of a key, of the same moment as all earlier ones.
    fn copy(&mut self, key: &[u8]) -> Result<Option<Record>, Outdated> {
        let slot = &self.store.slots[slot_of(key)];
        let floor = || self.store.floor_of(Database::of(key));
        if self.is_newest
            && let Some(write) = slot.read().undrained(key, floor())
        {
            self.watched_bytes += write.encoded_len();
            self.merged.push(write.clone());
            return Ok(Some(write.clone()));
        }
        let look = |horizon| {
            let slot = slot.read();
            let record = slot.base.get(key);
            let version = record.map_or_else(floor, Record::version);
            (version <= horizon).then(|| record.cloned()).ok_or(Outdated)
        };
        if let Ok(record) = look(self.horizon) {
            return Ok(record);
        }
        // The version comes first: a batch under way may write a key again with the same version,
        // and that version lies beyond it.
        let horizon = self.store.latest();
        if !self.is_current() {
            return Err(Outdated);
        }
        self.horizon = horizon;
        look(horizon)
    }

    /// True if the log has left all keys as the trial has found them. Eventual writes are not in
    /// the log yet, and belong to no moment.
    pub fn is_current(&self) -> bool {
        let merged: HashSet<&[u8]> = self.merged.iter().map(Record::key).collect();
        let mut logged = self.watched.iter().filter(|(key, _)| !merged.contains(&key[..]));
        logged.all(|(key, state)| self.store.is_unchanged(key, *state))
    }

    /// About the memory that the trial has taken.
    pub fn bytes(&self) -> usize {
        let made = self.ledger.totals.stats.bytes.saturating_sub(self.copied_bytes);
        let loaded = self.library_changes().iter().map(|change| match change {
            LibraryChange::Put(library) => library.bytes(),
            LibraryChange::Delete(_) | LibraryChange::Flush => 0,
        });
        let logged = self.commands.len() + loaded.sum::<usize>();
        made as usize + logged + self.watched_bytes + self.written.len() * KEY_BYTES
    }

    /// The keys that it has touched, with their states.
    pub fn watched(&self) -> &[(Key, KeyState)] {
        &self.watched
    }

    /// The present moment.
    pub fn mark(&self) -> Mark {
        let (watched, merged) = (self.watched.len(), self.merged.len());
        let (commands, written) = (self.commands.len(), self.written.len());
        Mark { watched, merged, commands, written, library_changes: self.library_changes().len() }
    }

    /// True if it has written anything since `mark`.
    pub fn has_written_since(&self, mark: Mark) -> bool {
        self.commands.len() > mark.commands || self.library_changes().len() > mark.library_changes
    }

    /// Ends the trial as if it had ended at `mark`.
    pub fn cut(mut self, mark: Mark) -> Tried {
        self.watched.truncate(mark.watched);
        self.merged.truncate(mark.merged);
        self.written.truncate(mark.written);
        let (commands, mut effects) = (&self.commands[..mark.commands], Vec::new());
        let newest = self.merged.iter().map(Record::version).max();
        let mut libraries = self.libraries.map(|(_, effects)| Box::new(effects));
        libraries.iter_mut().for_each(|effects| effects.changes.truncate(mark.library_changes));
        let found = libraries.as_ref().map(|effects| effects.found);
        // What a script has seen of eventual writes must come true, also if it has not written.
        if !commands.is_empty() || mark.library_changes > 0 || newest.is_some() {
            self.merged
                .into_iter()
                .for_each(|write| Command::Merge(Merge { write }).encode(&mut effects));
            let watched = self.watched.iter().map(|(key, state)| (&key[..], *state)).collect();
            Command::Scripted(Scripted::Effects { watched, commands, libraries })
                .encode(&mut effects);
        }
        Tried { watched: self.watched, written: self.written, effects, newest, libraries: found }
    }
}

impl Store {
    /// True if the log has left a key as it was found. Versions only grow: so if this holds for
    /// several keys, one after the other, there was a moment at which all had their states.
    pub fn is_unchanged(&self, key: &[u8], state: KeyState) -> bool {
        let holds = state.holds(self.slots[slot_of(key)].read().base.get(key), self.time());
        // Behind the look: a key that has gone with its slot looks absent.
        holds && self.serves_key(key)
    }
}
