//! An optimistic transaction: the commands of scripts run beside the writer, and change nothing.
//!
//! When a command first names a key, the transaction adds the key's state to its read set, as WATCH
//! does, and copies its record into a stage. The commands then run on the stage, by the writer's
//! own code. In the end the states and the writes become one command for the log
//! ([`Scripted::Effects`]). If all states still hold where that is applied, the same writes meet
//! the same records, and so have the effects that the transaction has seen.
//!
//! **Isolation.** The writer goes on meanwhile. A record that is newer than the transaction's
//! *horizon* moves the horizon, if all keys so far are unchanged. Otherwise the transaction has a
//! conflict. The names of the store (KEYS, DBSIZE) are not watched: any new key would be a
//! conflict.
//!
//! **Rounds in flight.** A key that an unapplied entry writes comes from that entry's stage
//! (`optimistic/staged.rs`). Plain commands may stand between the effects (`optimistic/entry.rs`).
//!
//! **Libraries** of functions count as one more key, whose state is their digest.
//!
//! **Time.** The transaction has the node's clock, its entry will have the leader's. No decision
//! may depend on the difference:
//!
//! - Whether a key has expired is decided by the log's time, as for every strong read.
//! - A deadline that has passed in the transaction is logged as 0, which has passed everywhere.
//!   Another one stays ahead while its entry is applied (`keep_ahead`).
//! - A condition on deadlines (`EXPIRE … GT`) is logged as its result.
//! - A change of a stream is logged with the transaction's time, so that it makes the same ids.
//! - The entry holds only as long as the fields that the transaction has seen
//!   (`fields.rs`).
//! - A TTL whose end a script has read is logged as that point in time (`shown_expiries.rs`).
//! - An inherited expiry is neither shown nor compared before the log has confirmed it.

mod entry;
mod fields;
mod loading;
mod prediction;
mod shown_expiries;
mod staged;

pub use entry::ReadWriteSet;
pub use loading::{ColdMiss, PrefetchedValues};
pub use shown_expiries::ShownExpiries;
pub use staged::StagedWrites;

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use nodesync_base::types::libraries::{Libraries, LibraryChange, LibraryEffects};
use nodesync_base::types::{
    Database, ExpireWhen, Expiry, Failure, Key, KeyState, Level, Metadata, Outcome, Record,
    RequestId, UnixTime, Value, Version,
};
use nodesync_commands::{
    Command, DbSize, Put, PutStaged, Restore, Scope, Scripted, Sort, Sorted, error, unless_expired,
};

use self::entry::EntryDraft;
use self::fields::TimedHashes;
use crate::Store;
use crate::accounting::keyspace::Accounting;
use crate::apply::batch::Batch;
use crate::apply::capacity::COPIES_MIN;
use crate::apply::copy_limit::CopyAccount;
use crate::apply::effects::STAGE_KEYS;
use crate::apply::purpose::Purpose;
use crate::apply::throttle::ProcessMemory;
use crate::groups::{Verdict, verdict_on_whole};
use crate::metadata::script_bound::NewText;
use crate::read::prefetch::GROUP;
use crate::records::entropy::key_hash;
use crate::records::slot::slot_of;
use crate::records::stage::{Stage, StagedRecord};

/// About the memory of a touched key beside its name: its state and its place in the stage.
const KEY_BYTES: usize = 200;

/// The buffer of its writes preallocates up to this many bytes.
const RESERVED_BYTES_MAX: usize = 32 << 10;

/// Why a command of an [`OptimisticTransaction`] is not done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Abort {
    /// The log has changed a key of the read set, or is changing it.
    Conflict,
    /// The command may need any key, and another group has some, or a slot is frozen.
    Elsewhere,
    /// The command needs the result of a write in flight, which no stage shows.
    Unsettled,
    /// The process has no memory for the pages that the transaction's writes copy.
    OutOfMemory,
    /// The cold values that the transaction needs at once exceed the working memory.
    TooMuchToLoad,
    /// A cold value is damaged.
    Unreadable,
}

/// Commands on a stage of their own, and what the log needs to repeat them.
pub struct OptimisticTransaction {
    store: Arc<Store>,
    /// True if it sees this node's eventual writes that the log has not applied.
    is_newest: bool,
    stage: Option<Box<Stage>>,
    /// The account of the stage alone.
    accounting: Accounting,
    /// The pages that its writes have copied.
    copies: CopyAccount,
    /// The bytes of the records that came from the store, …
    copied_bytes: u64,
    /// … and their number in each database.
    copied: Vec<u64>,
    /// True if one of them was a stub.
    has_stubs: bool,
    loaded_bytes: usize,
    /// All states have held when the log had reached this version.
    horizon: Version,
    read_set: Vec<(Key, KeyState)>,
    read_set_bytes: usize,
    timed: TimedHashes,
    /// The work of its latest command.
    work: u64,
    /// The eventual writes that it has seen.
    merged: Vec<Record>,
    /// The encoded writes.
    commands: Vec<u8>,
    entry: EntryDraft,
    /// The writes of the proposals before it, the oldest first, …
    in_flight: Vec<Arc<StagedWrites>>,
    /// … and those proposals whose records it has inherited.
    sources: Vec<RequestId>,
    /// The digests of the collections among those records.
    inherited: Vec<(Key, u64)>,
    /// The expiries that the log computes anew by its own time: those that it has set, …
    own_expiries: BTreeSet<UnixTime>,
    /// … and those that it has inherited. They go by value, because RENAME and COPY pass them on.
    inherited_expiries: BTreeSet<UnixTime>,
    shown_expiries: ShownExpiries,
    /// A staged record with a lower version is none of its writes.
    first_version: Version,
    /// True if it has read the names of the store.
    has_listed: bool,
    /// The number of its writes, with one for each key of a command.
    writes: u32,
    /// The scripts that it has loaded, by SHA-1.
    loaded: BTreeMap<Key, Value>,
    /// The length of those that the store lacks, with their names.
    added_script_bytes: usize,
    /// True if it has forgotten the scripts of the store.
    has_flushed: bool,
    has_listed_overdue: bool,
    /// From their first use on: the libraries with its own changes, and what the log needs.
    libraries: Option<(Arc<Libraries>, LibraryEffects)>,
}

/// A moment of a transaction, at which [`OptimisticTransaction::finish_at`] can end it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Savepoint {
    read_set: usize,
    merged: usize,
    commands: usize,
    writes: u32,
    library_changes: usize,
}

impl OptimisticTransaction {
    /// The most memory that a transaction may take. Its caller checks that between commands, and a
    /// SORT while it touches keys.
    pub const BYTES_MAX: usize = 128 << 20;

    /// Begins a transaction at a node whose clock shows `clock`. With `is_newest` it sees what an
    /// eventual session sees.
    pub fn new(store: Arc<Store>, clock: UnixTime, is_newest: bool) -> OptimisticTransaction {
        let mut accounting = Accounting::default();
        let time = store.time();
        accounting.totals.time = clock.max(time);
        accounting.log_time = Some(time);
        let horizon = store.latest();
        // For OBJECT IDLETIME of its own writes.
        accounting.version = Version::at(accounting.time());
        OptimisticTransaction {
            store,
            is_newest,
            stage: Some(Box::default()),
            accounting,
            copies: CopyAccount::default(),
            copied_bytes: 0,
            copied: Vec::new(),
            has_stubs: false,
            loaded_bytes: 0,
            horizon,
            read_set: Vec::new(),
            read_set_bytes: 0,
            timed: TimedHashes::default(),
            work: 0,
            merged: Vec::new(),
            commands: Vec::new(),
            entry: EntryDraft::default(),
            in_flight: Vec::new(),
            sources: Vec::new(),
            inherited: Vec::new(),
            own_expiries: BTreeSet::new(),
            inherited_expiries: BTreeSet::new(),
            shown_expiries: ShownExpiries::default(),
            first_version: Version::default(),
            has_listed: false,
            writes: 0,
            loaded: BTreeMap::new(),
            added_script_bytes: 0,
            has_flushed: false,
            has_listed_overdue: false,
            libraries: None,
        }
    }

    /// Begins one group's branch of a transaction across groups. Each run of a branch has the same
    /// `time`, so that its commands have the same outcomes.
    pub fn at(store: Arc<Store>, time: UnixTime) -> OptimisticTransaction {
        let mut transaction = OptimisticTransaction::new(store, time, false);
        let accounting = &mut transaction.accounting;
        accounting.totals.time = time;
        accounting.version = Version::at(time);
        accounting.log_time = accounting.log_time.min(Some(time));
        transaction
    }

    /// Lets a new transaction run on the writes of these proposals, the oldest first.
    pub fn build_on(&mut self, in_flight: Vec<Arc<StagedWrites>>) {
        // The versions tell its own writes from the records that it finds.
        let records = in_flight.iter().filter_map(|writes| writes.records.first());
        let found = records.map(|staged| staged.record.version()).fold(self.horizon, Version::max);
        self.accounting.version = self.accounting.version.max(found.next_of_log());
        self.first_version = self.accounting.version;
        self.in_flight = in_flight;
    }

    /// Reserves capacity for twice the keys and writes that another transaction had at `end`.
    /// Rounds that follow each other have about the same size, so its buffers need not grow.
    pub fn reserve_like(&mut self, end: Savepoint) {
        let keys = (2 * end.read_set).min(STAGE_KEYS);
        if let Some(stage) = &mut self.stage {
            stage.reserve(keys);
        }
        self.read_set.reserve(keys);
        self.commands.reserve((2 * end.commands).min(RESERVED_BYTES_MAX));
    }

    /// True if it has seen writes that may never be applied.
    pub fn has_inherited(&self) -> bool {
        !self.sources.is_empty()
    }

    /// True if a key is on its stage, or on that of a proposal before it.
    pub fn is_staged(&self, key: &[u8]) -> bool {
        self.has_touched(key) || self.in_flight(key_hash(key), key).is_some()
    }

    fn has_touched(&self, key: &[u8]) -> bool {
        let database = Database::of(key);
        self.stage.as_ref().is_some_and(|it| it.has_cleared(database) || it.get(key).is_some())
    }

    /// The latest write to a key with this hash, among the proposals before it.
    fn in_flight(&self, hash: u64, key: &[u8]) -> Option<(RequestId, &StagedRecord)> {
        self.in_flight.iter().rev().find_map(|writes| {
            Some((writes.id, &writes.records[StagedRecord::find(&writes.records, hash, key)?]))
        })
    }

    /// The encoded writes, as the log would hold them.
    pub fn written(&self) -> &[u8] {
        &self.commands
    }

    /// The encoded writes since `savepoint`.
    pub fn written_since(&self, savepoint: Savepoint) -> &[u8] {
        &self.commands[savepoint.commands..]
    }

    /// True if its writes may add data although memory is full.
    pub fn allows_oom(&self) -> bool {
        self.libraries.as_ref().is_some_and(|(_, effects)| effects.allows_oom)
    }

    /// Performs a command of a connection. It must be one that MULTI may hold. The caller
    /// [follows its links](Command::follow_links).
    ///
    /// # Errors
    /// The command is not done. After a conflict the transaction is of no further use.
    #[inline]
    pub fn run(&mut self, command: Command<'_>) -> Result<Outcome, Abort> {
        if self.store.has_cold() { self.run_loading(command) } else { self.perform(command) }
    }

    fn perform(&mut self, mut command: Command<'_>) -> Result<Outcome, Abort> {
        if let Some(refusal) = self.refusal(&command)? {
            return Ok(refusal);
        }
        let names_keys = self.touch_keys(&command)?;
        if !names_keys && !command.is_write() {
            // The names of the store lack the other keys of the writes that it follows.
            if self.has_inherited() || self.entry.has_any_unstaged() {
                return Err(Abort::Unsettled);
            }
            self.has_listed = true;
        }
        self.has_listed_overdue |=
            !names_keys && self.store.overdue().is_found_by(&command, self.accounting.time());
        // After the keys are read: a full copy may have begun meanwhile.
        if let Some(rejected) = self.store.following.refusal(&command) {
            return Ok(rejected.into());
        }
        if let Command::Watch(watch) = &command {
            return Ok(self.stored_states(&watch.keys));
        }
        if self.has_stubs {
            self.load_needed(&command)?;
        }
        if !self.timed.is_empty() {
            let fields = command.fields();
            command.for_each_key(&mut |key| self.track_field_expiries(key, fields.as_deref()));
        }
        // Only sorting finds the keys that the patterns name.
        let sorted = match &command {
            Command::Sort(sort) if sort.has_patterns() => Some(self.sort(sort)?),
            _ => None,
        };
        // An expiry that has passed is logged as 0, which `keep_ahead` leaves in the past.
        let mut sets_expiry = false;
        command.change_expiries(|expiry| {
            sets_expiry |= matches!(expiry, Expiry::At(_) | Expiry::After(_));
            if matches!(*expiry, Expiry::At(at) if at <= self.accounting.time()) {
                *expiry = Expiry::At(UnixTime(0));
            }
        });
        command.fix_time(self.accounting.time());
        let (outcome, has_written) = self.run_on_stage(&command, sorted)?;
        // A write that has left its keys alone needs no entry: scripts often look for work in vain.
        let has_effect = has_written || command.is_write() && !names_keys;
        if let ((database, Command::DbSize(DbSize)), Outcome::Integer(staged)) =
            (command.without_database(), &outcome)
        {
            return Ok(Outcome::Integer(staged + self.others(database)));
        }
        if has_effect {
            if let Command::Restore(Restore { key, .. }) | Command::Put(Put { key, .. }) = command {
                self.track_restored_hash(key);
            }
            if let Command::PutStaged(put) = &command {
                self.track_staged_value(put);
            }
            if let Some(stage) = self.stage.as_ref().filter(|_| sets_expiry) {
                let expiries = &mut self.own_expiries;
                command.for_each_key(&mut |key| {
                    expiries.extend(stage.get(key).and_then(Record::deadline))
                });
            }
            command.resolve_conditions(&outcome);
            self.note_write(&command);
        }
        Ok(outcome)
    }

    /// Returns the outcome of a command, and whether it has changed a key.
    #[inline(always)] // its only caller runs for each call of a script
    fn run_on_stage(
        &mut self,
        command: &Command<'_>,
        sorted: Option<Result<Sorted, Failure>>,
    ) -> Result<(Outcome, bool), Abort> {
        let purpose = Purpose::Evaluate { lists_overlay: self.is_newest };
        let mut batch = Batch::new(&self.store, &mut self.accounting, purpose);
        let may_copy_much = self.copied_bytes > COPIES_MIN && command.is_write();
        if may_copy_much {
            let process = ProcessMemory::new(&self.store.memory, None);
            if !self.copies.begin_measured_write(self.copied_bytes, process) {
                return Err(Abort::OutOfMemory);
            }
            batch.keys.copies = Some(&mut self.copies);
        }
        batch.keys.stage = self.stage.take();
        batch.keys.headroom = self.store.memory.headroom();
        let outcome = match (command, sorted) {
            (_, Some(Err(failure))) => Some(Outcome::Failed(failure)),
            (Command::Sort(sort), Some(Ok(sorted))) => Some(sort.finish(sorted, &mut batch.keys)),
            _ => batch.run(command).ok().flatten(),
        };
        self.stage = batch.keys.stage.take();
        self.work = batch.keys.work.get();
        let has_written = batch.keys.has_written();
        let outcome = outcome.expect("only the log has commands without outcomes");
        // The log refuses a transaction whole for its copies, so no part may take effect here.
        if may_copy_much && self.copies.is_short() && outcome == Outcome::OUT_OF_MEMORY {
            return Err(Abort::OutOfMemory);
        }
        Ok((outcome, has_written))
    }

    /// The outcome of a WATCH. The versions on the stage are not the log's, so these states are the
    /// store's: a staged write counts as a change after the WATCH.
    #[cold]
    fn stored_states(&self, keys: &[&[u8]]) -> Outcome {
        let now = self.store.time();
        let state = |key: &&[u8]| match self.store.stored(key) {
            Some(record) if record.is_live(now) => KeyState::of(&record, now),
            _ => KeyState::Absent(self.horizon),
        };
        Outcome::States(keys.iter().map(state).collect())
    }

    /// Brings the keys of a command into the stage. Returns whether it names any.
    ///
    /// # Errors
    /// The command cannot run on the stage.
    pub fn touch_keys(&mut self, command: &Command<'_>) -> Result<bool, Abort> {
        // Job queues delete several keys of each job, and none of them is in the cache.
        if let Command::Del(del) = command {
            self.store.prefetcher().prefetch_keys(&del.keys[..del.keys.len().min(GROUP)]);
        }
        let mut touched = Ok(());
        let mut names_keys = false;
        command.for_each_key(&mut |key| {
            names_keys = true;
            if touched.is_ok() {
                touched = self.touch(key);
            }
        });
        touched?;
        if !self.inherited_expiries.is_empty() && self.meets_unconfirmed_expiry(command) {
            return Err(Abort::Unsettled);
        }
        Ok(names_keys)
    }

    /// True if a command shows or compares an inherited expiry that the log may not have.
    fn meets_unconfirmed_expiry(&self, command: &Command<'_>) -> bool {
        let key = match command {
            Command::Ttl(ttl) => ttl.key,
            Command::Expire(expire)
                if matches!(
                    expire.when,
                    ExpireWhen::Later | ExpireWhen::Earlier | ExpireWhen::SetAndEarlier
                ) =>
            {
                expire.key
            }
            _ => return false,
        };
        let staged = self.stage.as_ref().and_then(|stage| stage.get(key)?.deadline());
        staged.is_some_and(|expiry| self.inherited_expiries.contains(&expiry))
    }

    /// The outcome of a command that no script may run in this group.
    fn refusal(&self, command: &Command<'_>) -> Result<Option<Outcome>, Abort> {
        let layout = command.concerns_all_keys().then(|| self.store.layout()).flatten();
        Ok(match layout.map_or(Verdict::Here, |layout| verdict_on_whole(&layout, command)) {
            Verdict::Elsewhere => return Err(Abort::Elsewhere),
            _ if matches!(command, Command::SwapDb(_)) => {
                Some(Outcome::Failed(Failure::SwapInScript))
            }
            // The entry would not notice changed metadata. Only changes of indexes can get here.
            _ if matches!(command.scope(), Scope::Metadata) => {
                Some(error("ERR indexes cannot be changed inside a MULTI with a script"))
            }
            // The patterns of a SORT may name the keys of any group.
            Verdict::Refused(failure) if failure.needs_transaction() => {
                return Err(Abort::Elsewhere);
            }
            Verdict::Refused(failure) => Some(Outcome::Failed(failure)),
            Verdict::Here if command.drops_indexes() => {
                self.store.metadata.flush_refusal(self.store.layout(), &command.to_vec())
            }
            Verdict::Here => None,
        })
    }

    /// The work that its latest command has done.
    pub fn latest_work(&self) -> u64 {
        self.work
    }

    /// Notes the expiries of these fields of the hash at `key`, or of all its fields.
    fn track_field_expiries(&mut self, key: &[u8], fields: Option<&[&[u8]]>) {
        let staged = self.stage.as_ref().and_then(|stage| stage.get(key));
        let time = self.accounting.time_of_fields();
        if let Some(end) = staged.and_then(|staged| self.timed.meet(fields, staged, time)) {
            self.note_state(key, KeyState::Until(end));
        }
    }

    /// Notes the first expiry of a restored hash: the log must not drop other fields of it.
    fn track_restored_hash(&mut self, key: &[u8]) {
        let staged = self.stage.as_ref().and_then(|stage| stage.get(key));
        let first = staged.and_then(Record::first_field_expiry);
        if let Some(end) = first.and_then(|first| self.timed.rely_on(first.0)) {
            self.note_state(key, KeyState::Until(end));
        }
    }

    /// Treats a staged value like one that has come from the store, with which it is shared.
    fn track_staged_value(&mut self, put: &PutStaged<'_>) {
        self.copied_bytes = self.copied_bytes.saturating_add(put.weight);
        let record = self.stage.as_ref().and_then(|stage| stage.get(put.key));
        if let Some(hash) = record.filter(|record| record.has_field_expiries()) {
            self.timed.add(hash);
        }
    }

    /// Sorts, and touches the keys that the patterns name.
    fn sort(&mut self, sort: &Sort<'_>) -> Result<Result<Sorted, Failure>, Abort> {
        let mut touched = Ok(());
        let sorted = sort.sorted(self.store.memory.headroom(), &mut |name, field| {
            touched = self.touch(name);
            if touched.is_err() || self.read_set_bytes > OptimisticTransaction::BYTES_MAX {
                return Err(Failure::TooMuchToSort);
            }
            if let Some(field) = field.filter(|_| !self.timed.is_empty()) {
                self.track_field_expiries(name, Some(&[field]));
            }
            let now = self.accounting.time();
            let of_fields = self.accounting.time_of_fields();
            let staged = self.stage.as_ref().and_then(|stage| stage.get(name));
            let live = staged.filter(|it| it.is_live_at(now, of_fields)).cloned();
            Ok(unless_expired(live.map(Record::loaded).as_ref(), field, of_fields))
        });
        touched.map(|()| sorted)
    }

    /// The number of a database's keys that are not in the stage.
    fn others(&self, database: Database) -> i64 {
        let copied = self.copied.get(usize::from(database.0)).copied().unwrap_or(0);
        let keys = self.store.overlays().count_keys(database, self.is_newest);
        let others = keys.saturating_sub(copied);
        if self.has_cleared(database) { 0 } else { others.cast_signed() }
    }

    fn has_cleared(&self, database: Database) -> bool {
        self.stage.as_ref().is_some_and(|stage| stage.has_cleared(database))
    }

    fn note_write(&mut self, command: &Command<'_>) {
        command.encode(&mut self.commands);
        let Some(stage) = &mut self.stage else { return };
        command.for_each_key(&mut |key| {
            self.writes += 1;
            stage.note_write(key, self.writes);
        });
    }

    /// Logs a command that concerns no key.
    pub fn add(&mut self, scripted: Scripted<'_>) {
        match scripted {
            Scripted::Load { sha, text, .. } => {
                if self.script(sha).is_none() {
                    self.added_script_bytes += sha.len() + text.len();
                }
                self.loaded.insert(sha.into(), text.into());
            }
            Scripted::Flush => {
                self.loaded.clear();
                self.added_script_bytes = 0;
                self.has_flushed = true;
            }
            _ => {}
        }
        Command::Scripted(scripted).encode(&mut self.commands);
    }

    /// True while the cluster follows a source or is fenced, as far as this node knows.
    pub fn refuses_writes(&self) -> bool {
        self.store.following.refuses_writes()
    }

    /// True if a transaction across groups has locked a key.
    pub fn is_locked(&self, key: &[u8]) -> bool {
        self.store.groups.locks.is_locked(key)
    }

    /// True if this group serves a key.
    pub fn serves(&self, key: &[u8]) -> bool {
        self.store.groups.serves_key(key)
    }

    /// The text of the script with this SHA-1.
    pub fn script(&self, sha: &[u8]) -> Option<Value> {
        match self.loaded.get(sha) {
            Some(text) => Some(text.clone()),
            None if self.has_flushed => None,
            None => self.store.scripts.get(sha),
        }
    }

    /// True if a text fits into `maxmemory-scripts` after its changes so far.
    pub fn admits_script(&self, text: NewText<'_>) -> bool {
        if text.bytes_max == 0 {
            return true;
        }
        let stored = if self.has_flushed { 0 } else { self.store.scripts.read().bytes() };
        let libraries = match &self.libraries {
            Some((own, _)) => own.memory(),
            None => self.store.libraries().memory(),
        };
        self.store.scripts.authors.admit(text, stored + self.added_script_bytes + libraries)
    }

    /// The libraries of functions. From now on the transaction depends on them.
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
    pub fn change_libraries(&mut self, changes: Vec<LibraryChange>, result: Arc<Libraries>) {
        let (libraries, effects) = self.use_libraries();
        // Many programs load their library at each start. That needs no entry.
        if result.digest() != libraries.digest() {
            *libraries = result;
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

    /// True if a key is as WATCH has found it. Then the transaction depends on that.
    pub fn watch(&mut self, key: &Key, state: KeyState, level: Level) -> bool {
        let row = self.stage.as_ref().and_then(|stage| stage.row(key));
        // An earlier script of the round may have deleted the key without finding it.
        let is_still_absent = level.rules().marks_tombstones
            && row.and_then(|row| row.record.as_ref()).is_some_and(|it| it.last_change().is_none());
        let is_written = self.has_cleared(Database::of(key))
            || row.is_some_and(|row| row.last_write > 0) && !is_still_absent;
        // WATCH may have looked at another group. Later checks compare with this log's versions.
        let noted = match state {
            KeyState::Absent(seen) => {
                KeyState::Absent(self.store.groups.local_version(key, seen, self.store.latest()))
            }
            state => state,
        };
        let state = self
            .store
            .groups
            .watched_state(key, state, level, || self.store.deletions.purged_elsewhere());
        let floor = self.store.published.floor_of(Database::of(key));
        let undrained = self.store.slots[slot_of(key)].read().undrained(key, floor).cloned();
        // An eventual WATCH sees the overlay, so the entry brings that write before its check.
        if let Some(write) = undrained.filter(|_| self.is_newest) {
            let holds = !is_written && state.holds(Some(&write), self.store.time());
            if holds {
                self.read_set_bytes += write.encoded_len();
                self.merged.push(write);
                self.note_state(key, state);
            }
            return holds;
        }
        let holds = !is_written
            && self.store.is_unchanged(key, state)
            && !self.store.deletions.may_be_deleted_since(key, state, &self.store.groups);
        if holds {
            self.note_state(key, noted);
        }
        holds
    }

    /// Brings a key into the stage, unless it is there.
    fn touch(&mut self, key: &[u8]) -> Result<(), Abort> {
        if self.entry.has_unstaged(key) {
            return Err(Abort::Unsettled);
        }
        match self.stage.as_ref().map(|stage| stage.position(key)) {
            Some(Err(hash)) if !self.has_cleared(Database::of(key)) => self.add_key(hash, key),
            _ => Ok(()),
        }
    }

    /// Brings a new key with this hash into the stage and the read set.
    fn add_key(&mut self, hash: u64, key: &[u8]) -> Result<(), Abort> {
        // Version 0 matches no record: the key counts among those that have changed.
        let changed = KeyState::Present(Version::default());
        let (source, record) = match self.inherit(hash, key)? {
            Some((source, record)) => (Some(source), Some(record)),
            None => (None, self.copy(key).inspect_err(|_| self.note_state(key, changed))?),
        };
        let record = match record.filter(|record| record.is_live(self.store.time())) {
            Some(stub) if stub.is_stub() => Some(self.admit_stub(stub)?),
            record => record,
        };
        let record = record.as_ref();
        let now = self.accounting.time();
        if let Some(hash) = record.filter(|record| record.has_field_expiries()) {
            self.timed.add(hash);
            // Fields go by the log's latest time, unless a field that was seen would vanish.
            let time = self.store.time().min(now);
            if self.timed.end.is_none_or(|end| time <= end) {
                self.accounting.log_time = Some(time);
            }
        }
        let staged = match record {
            // Only the log's time ends a key, and this node's clock may be ahead of it.
            Some(held) if held.deadline().is_some_and(|deadline| deadline < now) => {
                self.own_expiries.insert(now);
                Record::with_value_of(held, held.version(), key, Some(now))
            }
            Some(held) => held.clone(),
            None => Record::new(Version::default(), key, None),
        };
        let newest = self.merged.last().filter(|write| write.key() == key).map(Record::version);
        let absent = KeyState::Absent(self.horizon.max(newest.unwrap_or_default()));
        let state = match source {
            Some(prediction::SOURCE) => {
                let is_exact = self.in_flight(hash, key).is_some_and(|(_, it)| it.has_exact_expiry);
                KeyState::of_content(record, is_exact).unwrap_or(changed)
            }
            Some(source) => KeyState::WrittenBy(source, record.is_some()),
            None => record.map_or(absent, |held| KeyState::Present(held.version())),
        };
        // A tombstone has no value that a share would keep.
        self.note_read(if record.is_some() { key.into() } else { staged.share_key() }, state);
        let before = self.accounting.totals.stats;
        self.accounting.add(&staged);
        self.copied_bytes += self.accounting.totals.stats.bytes - before.bytes;
        if staged.has_value() {
            let place = usize::from(Database::of(key).0);
            self.copied.resize(self.copied.len().max(place + 1), 0);
            self.copied[place] += 1;
        }
        if let Some(stage) = &mut self.stage {
            stage.put_at(Err(hash), staged);
        }
        Ok(())
    }

    /// The record that a proposal in flight gives to a key, if one does.
    fn inherit(&mut self, hash: u64, key: &[u8]) -> Result<Option<(RequestId, Record)>, Abort> {
        let Some((source, staged)) = self.in_flight(hash, key) else { return Ok(None) };
        let record = staged.record.clone();
        let unconfirmed = record.deadline().filter(|_| !staged.has_exact_expiry);
        // Only the log knows whether an eventual write is newer than that proposal.
        let floor = || self.store.published.floor_of(Database::of(key));
        let is_undrained =
            || self.store.slots[slot_of(key)].read().undrained(key, floor()).is_some();
        if self.has_listed || self.is_newest && is_undrained() {
            return Err(Abort::Unsettled);
        }
        self.inherited.extend(record.collection().map(|it| (Key::from(key), it.digest())));
        if !self.sources.contains(&source) {
            self.sources.push(source);
        }
        // The stage keeps a key alive up to this node's time.
        self.inherited_expiries
            .extend(unconfirmed.map(|expiry| expiry.max(self.accounting.time())));
        // Even a reply without writes counts only if that proposal does.
        self.require_entry();
        Ok(Some((source, record)))
    }

    fn note_state(&mut self, key: &[u8], state: KeyState) {
        // A share of the record's key would keep its value, and the writer would have to copy it.
        self.note_read(key.into(), state);
    }

    fn note_read(&mut self, key: Key, state: KeyState) {
        self.read_set_bytes += key.len() + KEY_BYTES;
        self.read_set.push((key, state));
    }

    /// The store's record of a key, of the same moment as all earlier ones.
    fn copy(&mut self, key: &[u8]) -> Result<Option<Record>, Abort> {
        let slot = &self.store.slots[slot_of(key)];
        let floor = || self.store.published.floor_of(Database::of(key));
        if self.is_newest
            && let Some(write) = slot.read().undrained(key, floor())
        {
            self.read_set_bytes += write.encoded_len();
            self.merged.push(write.clone());
            return Ok(Some(write.clone()));
        }
        let look = |horizon| {
            let slot = slot.read();
            let record = slot.base.get(key);
            let version = record.map_or_else(floor, Record::version);
            (version <= horizon).then(|| record.cloned()).ok_or(Abort::Conflict)
        };
        if let Ok(record) = look(self.horizon) {
            return Ok(record);
        }
        // The version comes first: a batch under way may write a key again with the same version,
        // and that version lies beyond it.
        let horizon = self.store.latest();
        if !self.is_current() {
            return Err(Abort::Conflict);
        }
        self.horizon = horizon;
        look(horizon)
    }

    /// True if the log has left all keys as the transaction has found them. Eventual writes and
    /// inherited records are not in the log yet, and belong to no moment.
    pub fn is_current(&self) -> bool {
        let merged: HashSet<&[u8]> = self.merged.iter().map(Record::key).collect();
        let mut logged = self.read_set.iter().filter(|(key, _)| !merged.contains(&key[..]));
        logged.all(|(key, state)| state.is_inherited() || self.store.is_unchanged(key, *state))
    }

    /// About the memory that the transaction has taken.
    pub fn bytes(&self) -> usize {
        let made = self.accounting.totals.stats.bytes.saturating_sub(self.copied_bytes);
        let loaded = self.library_changes().iter().map(|change| match change {
            LibraryChange::Put(library) => library.bytes(),
            LibraryChange::Delete(_) | LibraryChange::Flush => 0,
        });
        let logged = self.commands.len() + self.entry.bytes.len() + loaded.sum::<usize>();
        made as usize + logged + self.read_set_bytes + self.writes as usize * KEY_BYTES
    }

    /// Grows the buffer of its writes shortly before it is full. False if the allocator fails,
    /// which within a write would end the process.
    pub fn reserve_writes(&mut self) -> bool {
        self.commands.try_reserve(self.commands.len() / 16).is_ok()
    }

    /// Allocates the entry for its writes so far. False if the allocator fails.
    pub fn reserve_entry(&mut self) -> bool {
        self.entry.bytes.try_reserve(self.commands.len() + self.read_set_bytes).is_ok()
    }

    /// The store that it reads.
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// The keys that it has touched, with their states.
    pub fn read_set(&self) -> &[(Key, KeyState)] {
        &self.read_set
    }

    /// The present moment.
    pub fn savepoint(&self) -> Savepoint {
        let read_set = self.read_set.len();
        let merged = self.merged.len();
        let commands = self.commands.len();
        let writes = self.writes;
        Savepoint {
            read_set,
            merged,
            commands,
            writes,
            library_changes: self.library_changes().len(),
        }
    }

    /// True if it has written anything since `savepoint`.
    pub fn has_written_since(&self, savepoint: Savepoint) -> bool {
        self.commands.len() > savepoint.commands
            || self.library_changes().len() > savepoint.library_changes
    }
}
