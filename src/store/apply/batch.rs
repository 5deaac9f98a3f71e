//! Applies commands and merged writes to the base, with the same outcome on every replica.
//!
//! **Transactions.** The commands of a transaction write into a stage, which only they read. At its
//! end all records move into their slots in one moment. Nothing is ever taken back, so the
//! accounting is kept as in any other batch. So the memory limit is checked before the first write
//! (`admission.rs`).

use std::cell::Cell;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use nodesync_base::codec::Malformed;
use nodesync_base::types::groups::Layout;
use nodesync_base::types::{
    Database, Expiry, Failure, KeyState, Level, MemoryLimit, Metadata, Outcome, Publication,
    Record, ReplyBudget, RequestId, RuleError, UnixTime, Value, is_user_name,
};
use nodesync_commands::{
    CLEAR_WORK, ChangeUser, Command, Event, Exec, Foreign, Headroom, Keyspace, LoadUsers, Records,
    Scripted,
};

use super::throttle::{Throttle, WaitFor};
use super::work_budget::WorkBudget;
use crate::Store;
use crate::accounting::keyspace::Accounting;
use crate::changes::hook::{Changes, Modification};
use crate::proposals::completions::EntryParts;
use crate::records::base::Base;
use crate::records::loaded_values::LoadedValue;
use crate::records::slot::{LockOrder, Maps, Replaced, SLOTS, database_of, slot_of, slots_of};
use crate::records::stage::Stage;

/// Effects up to this length are decoded only once, and may be installed (`install.rs`). Their
/// admission depends on it, so a change needs a new feature level.
pub(crate) const SHORT_EFFECTS_BYTES: usize = 128 << 10;

/// About the length of a script's encoded command.
const EFFECT_BYTES: usize = 32;

/// The stage of a round of scripts begins with room for up to this many keys.
pub(crate) const STAGE_KEYS: usize = 200;

/// The result of a merged write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Merged {
    /// The write is now its key's record.
    Taken,
    /// The key's record is newer, or is this write.
    Older,
    /// The key has no record, and the write is not above the floor.
    Late,
    /// The key is locked. The write is merged when its transaction ends.
    Deferred,
}

/// The one writer at work on a batch.
pub(crate) struct Batch<'a> {
    pub store: &'a Store,
    pub accounting: &'a mut Accounting,
    /// False on the replicas whose clients do not wait for the outcomes: reads are skipped there.
    pub want_outcomes: bool,
    /// The outcomes of the entry's commands so far.
    pub outcomes: Vec<Outcome>,
    /// The length of the stored values that outcomes share (`old_values.rs`), …
    pub shared_len: usize,
    /// … and of the values that were copied since.
    pub copied_len: usize,
    /// The memory that its further outcomes may take.
    pub reply_budget: ReplyBudget,
    /// The encoded commands that share this reply budget.
    pub commands: &'a [u8],
    /// The feature level of the cluster.
    pub level: Level,
    /// The limit of the entry that is applied.
    pub limit: MemoryLimit,
    /// The bytes that its writes have loaded or built, if the limit bounds those (`load_limit.rs`).
    pub load_bytes: Cell<u64>,
    /// True if the latest refused write needs only an entry that has loaded less.
    pub is_deferred: bool,
    /// The memory that the current command may take for its result.
    pub headroom: Headroom,
    /// The work that commands have counted since a [`WorkBudget`] last took it.
    pub work: Cell<u64>,
    /// The sum of the execution times that it has reported.
    reported: Duration,
    /// `None` if the writes are thrown away: in a script's optimistic run, and in a dry run.
    pub changes: Option<&'a mut Changes>,
    /// While a transaction runs. Boxed, because each call of a script moves it in and out.
    pub stage: Option<Box<Stage>>,
    /// True in the run of an eventual session's script, whose listings see the overlay too.
    pub lists_newest: bool,
    /// The number of its writes.
    pub writes: u64,
    /// The record that the latest SET has replaced, for the next one of the same length. It is in
    /// the processor's cache, and a block from the allocator seldom is.
    pub spare: Option<Record>,
    /// The value of the latest stub, because a command looks its key up several times.
    pub last_loaded: Cell<Option<Arc<LoadedValue>>>,
    /// See [`EditContext::moved`](nodesync_commands::EditContext::moved).
    pub moved: Option<Value>,
    /// `None` in a cluster of one group, and in a script's run, which judges each key itself.
    pub layout: Option<Arc<Layout>>,
    /// True once the current part of the entry is incomplete. Its further commands are sent back.
    pub has_refused: bool,
    /// The parts before the current one.
    pub parts: EntryParts,
    /// The proposal that is applied.
    pub proposal: Option<RequestId>,
    /// True while the request of another group runs.
    pub is_foreign: bool,
    /// False where the steps on linked keys are commands of their own: on the stage of a script or
    /// a branch, and in their effects.
    pub follows_links: bool,
    /// The work of the commands that have followed links.
    pub linked_work: u64,
    /// Called before each write while no slot is locked: see [`Writer::apply_throttled`].
    ///
    /// [`Writer::apply_throttled`]: crate::Writer::apply_throttled
    pub throttle: Option<Throttle<'a>>,
}

impl<'a> Batch<'a> {
    #[inline]
    pub fn new(
        store: &'a Store,
        accounting: &'a mut Accounting,
        changes: Option<&'a mut Changes>,
        want_outcomes: bool,
    ) -> Batch<'a> {
        Batch::with_layout(store, store.layout(), accounting, changes, want_outcomes)
    }

    /// A batch with a given layout. Without one, it takes every key for one of this group.
    #[inline]
    pub fn with_layout(
        store: &'a Store,
        layout: Option<Arc<Layout>>,
        accounting: &'a mut Accounting,
        changes: Option<&'a mut Changes>,
        want_outcomes: bool,
    ) -> Batch<'a> {
        let (stage, writes, has_refused) = Default::default();
        Batch {
            store,
            accounting,
            want_outcomes,
            outcomes: Vec::new(),
            shared_len: 0,
            copied_len: 0,
            reply_budget: ReplyBudget::UNLIMITED,
            commands: &[],
            level: Level::NEWEST,
            limit: MemoryLimit::NONE,
            load_bytes: Cell::new(0),
            is_deferred: false,
            headroom: Headroom::UNLIMITED,
            work: Cell::new(0),
            reported: Duration::ZERO,
            changes,
            stage,
            writes,
            spare: None,
            last_loaded: Cell::new(None),
            moved: None,
            layout,
            has_refused,
            parts: EntryParts::default(),
            proposal: None,
            is_foreign: false,
            follows_links: true,
            linked_work: 0,
            lists_newest: false,
            throttle: None,
        }
    }

    /// Performs a command; returns its outcome, if it has one and is wanted.
    ///
    /// # Errors
    /// A transaction holds a command that cannot be decoded, or another transaction.
    #[inline]
    pub fn run(&mut self, command: &Command<'_>) -> Result<Option<Outcome>, Malformed> {
        // A script is timed as a whole.
        let is_timed = self.changes.is_some() && command.is_timed();
        if is_timed { self.run_timed(command) } else { self.run_untimed(command) }
    }

    #[cold]
    fn run_timed(&mut self, command: &Command<'_>) -> Result<Option<Outcome>, Malformed> {
        let (began, reported_before) = (self.store.timer.now(), self.reported);
        let outcome = self.run_untimed(command);
        // The long commands of a transaction have reports of their own.
        let inner = self.reported.saturating_sub(reported_before);
        let took = self.store.timer.now().since(began).saturating_sub(inner);
        let proposer = self.changes.as_ref().and_then(|changes| changes.proposer);
        if self.store.timer.report_command(command, took, proposer) {
            self.reported += took;
        }
        outcome
    }

    fn run_untimed(&mut self, command: &Command<'_>) -> Result<Option<Outcome>, Malformed> {
        if (self.layout.is_some() || self.has_refused)
            && let Some(refusal) = self.refusal(command)
        {
            return Ok(self.want_outcomes.then_some(self.unexecuted(command, refusal)));
        }
        if self.store.is_following()
            && let Some(refusal) = self.refusal_while_following(command)
        {
            // Refused effects end their part, like those that have met a changed key.
            self.has_refused |= refusal == Outcome::Nil && self.level.rules().has_pipelines;
            return Ok(self.want_outcomes.then_some(self.unexecuted(command, refusal)));
        }
        if self.stage.is_none() {
            self.reply_budget.begin(|| count_with_foreign(self.commands));
        }
        // Before the command: a record that it replaces passes its frequency on.
        if self.store.tracks_access() && self.want_outcomes {
            self.store.note_access(command, self.now());
        }
        if !command.is_write() {
            if let Command::Watch(watch) = command
                && self.level.rules().has_pipelines
            {
                let states = self.watch(watch);
                return Ok(self.want_outcomes.then_some(states));
            }
            // A skipped read changes nothing, so replicas that skip it stay equal to those that do
            // not.
            return Ok(self.want_outcomes.then(|| self.allowed_read(command)));
        }
        let outcome = match command {
            Command::Merge(merge) => {
                let version = merge.write.version();
                self.merge(merge.write.clone());
                self.accounting.rise_above(version);
                return Ok(None);
            }
            Command::Boundary(_) => {
                self.parts.end(mem::take(&mut self.has_refused));
                return Ok(None);
            }
            Command::After(after) => {
                let may_follow = |own| self.store.is_complete(own, after.predecessor);
                self.has_refused |= !self.proposal.is_some_and(may_follow);
                return Ok(None);
            }
            Command::Exec(exec) => match self.exec(command, exec)? {
                executed @ Outcome::All(_) => executed,
                outcome => self.unexecuted(command, outcome),
            },
            &Command::Scripted(Scripted::Replies(replies)) => {
                return Ok(self.want_outcomes.then(|| Outcome::Value(replies.into())));
            }
            Command::Scripted(scripted) => {
                let outcome = self.scripted(scripted)?;
                let is_done = outcome == Outcome::Done || command.is_message();
                self.has_refused |= !is_done && self.level.rules().has_pipelines;
                outcome
            }
            Command::Foreign(Foreign { id, commands }) => self.foreign(*id, commands)?,
            Command::Group(group) => self.group_step(&group.step)?,
            Command::Follow(follow) => self.follow(&follow.step)?,
            Command::TsWrite(_) | Command::TsMAdd(_) if self.has_compacted_its_share() => {
                self.send_back(command)
            }
            // The commands of a transaction were judged with it.
            _ if self.stage.is_none() && !self.admits(command) => self.memory_refusal(command),
            Command::Del(del) if self.layout.is_some() => self.delete_among_groups(command, del),
            command => {
                let outcome = self.write(command);
                return Ok(self.want_outcomes.then(|| self.keep_outcome(outcome)));
            }
        };
        Ok(self.want_outcomes.then_some(outcome))
    }

    fn allowed_read(&mut self, command: &Command<'_>) -> Outcome {
        // A transaction may have a million reads. Making and dropping all would stall the log.
        if self.reply_budget.is_spent() && self.stage.is_some() {
            return ReplyBudget::DROPPED;
        }
        // A script could catch an error, and log writes that depend on this node's disk.
        let may_fail = self.store.has_cold() && self.changes.is_some();
        let outcome = if may_fail { self.read_cold(command) } else { command.read(self) };
        self.keep_outcome(outcome)
    }

    /// Call it before the data grows.
    #[inline]
    pub fn wait_for_memory(&self) {
        if let Some(throttle) = self.throttle {
            throttle(WaitFor::Memory);
        }
    }

    /// Performs a write that holds no other commands.
    pub fn write(&mut self, command: &Command<'_>) -> Outcome {
        self.wait_for_memory();
        match command {
            Command::DeleteExpired(sweep) => self.sweep(&sweep.keys),
            Command::Evict(evict) => self.evict(evict),
            Command::PutStaged(put) => self.put_staged(put),
            Command::SetEvictionPolicy(set) => self.set_policy(set),
            Command::DeclarePolicy(it) => self.declare_policy(it),
            Command::ChangeCatalog(it) => self.change_catalog(it),
            // A list of members counts only in a batch of its own: see `Writer::apply`.
            Command::ChangeMembers(_) => Outcome::Nil,
            Command::LoadUsers(load) => self.load_users(load),
            Command::ChangeUser(ChangeUser { name, rules, .. }) => {
                self.change_user(name, rules.as_deref())
            }
            command if command.follows_links() && self.follows_links => self.write_linked(command),
            command => command.write(self),
        }
    }

    /// Runs the transaction of this command, unless a watched key has changed.
    fn exec(&mut self, command: &Command<'_>, exec: &Exec<'_>) -> Result<Outcome, Malformed> {
        if self.stage.is_some() {
            return Err(Malformed("transaction within a transaction"));
        }
        Ok(match self.are_as_watched(&exec.watched) {
            // Its session gets the states with the answer to the WATCH, and sends it again.
            None => self.send_back(command),
            Some(false) => Outcome::Nil,
            Some(true) if self.has_loaded_its_share() => self.send_back(command),
            Some(true) if self.has_compacted_its_share() && command.cost_flags().recomputes => {
                self.send_back(command)
            }
            Some(true) => match self.transaction(exec.commands)? {
                // Its dry run has done more work than the share of an entry.
                refusal @ Outcome::Failed(Failure::TooMuchWork)
                    if command.cost_flags().recomputes =>
                {
                    self.linked_work = u64::MAX;
                    refusal
                }
                Outcome::Failed(Failure::OUT_OF_MEMORY) => self.memory_refusal(command),
                outcome => outcome,
            },
        })
    }

    /// Runs the commands of a transaction as one moment for every reader.
    fn transaction(&mut self, commands: &[u8]) -> Result<Outcome, Malformed> {
        if self.level.rules().has_drained_groups
            && let Some(refusal) = self.store.flush_refusal(commands)
        {
            return Ok(refusal);
        }
        self.free_garbage_if_short();
        let has_budget = self.level.rules().has_work_budgets;
        if let Err(failure) = self.admit_transaction(commands, has_budget) {
            return Ok(Outcome::Failed(failure));
        }
        // Earlier commands of the entry have left their work here.
        self.work.set(0);
        self.atomically(|batch| {
            let (mut outcomes, mut budget) = (Vec::new(), WorkBudget::default());
            for command in Command::decode_all(commands) {
                let command = command?;
                match budget.admit(&command) {
                    Err(failure) if has_budget => outcomes.push(Outcome::Failed(failure)),
                    _ => outcomes.extend(batch.run(&command)?),
                }
                budget.spend(&command, batch.work.take());
            }
            Ok(Outcome::All(outcomes))
        })
    }

    /// True if a key is as an optimistic transaction has found it.
    pub fn is_unchanged(&self, key: &[u8], state: KeyState) -> bool {
        let state = self.store.resolved(state);
        let mut held = self.raw(key);
        if matches!(state, KeyState::Content(..)) {
            held = held.filter(|it| it.is_live(self.now())).map(|it| self.resident(it));
        }
        state.holds(held.as_ref(), self.now())
            && !self.store.deletions.was_deleted_since(key, state)
    }

    /// Does what scripts have left in the log.
    pub fn scripted(&mut self, scripted: &Scripted<'_>) -> Result<Outcome, Malformed> {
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
                self.free_garbage_if_short();
                let short = decode_short(commands)?;
                let allows_oom = libraries.as_ref().is_some_and(|it| it.allows_oom);
                let has_room = short.as_ref().is_some_and(|it| self.has_ample_room(it, commands));
                if !has_room && !self.admits_effects(commands, allows_oom) {
                    return Ok(self.effects_refusal(commands));
                }
                let write_keys = |batch: &mut Self| batch.run_effects(commands, short);
                match libraries.as_ref().filter(|it| !it.changes.is_empty()) {
                    // Locked until the keys have changed too: no function sees half of the entry.
                    Some(effects) => store.metadata.libraries.change(|libraries| {
                        effects.changes.iter().for_each(|change| libraries.change(change));
                        self.atomically(write_keys)
                    })?,
                    None => self.atomically(write_keys)?,
                }
            }
            Scripted::Claim { .. } | Scripted::LongClaim { .. } => {}
            Scripted::Replies(_) => {}
            Scripted::Returned => return Ok(Outcome::Nil),
            &Scripted::Publish { is_sharded, channel, message }
            | &Scripted::Relay { is_sharded, channel, message } => {
                let (channel, message) = (channel.into(), message.into());
                let is_relayed = matches!(scripted, Scripted::Relay { .. });
                if let Some(changes) = &mut self.changes {
                    let publication = Publication { is_sharded, channel, message };
                    return Ok(changes.publish(publication, is_relayed, self.want_outcomes));
                }
            }
            Scripted::Unchanged { watched } => {
                // As for an EXEC, the keys must be served here and not be locked.
                let exec = Command::Exec(Exec { watched: watched.clone(), commands: &[] });
                if self.refusal(&exec).is_some() || self.are_as_watched(watched) != Some(true) {
                    return Ok(Outcome::Nil);
                }
            }
            Scripted::Load { sha, text, is_kept } => {
                Arc::make_mut(&mut self.store.scripts.write()).load(sha, text, *is_kept);
            }
            Scripted::Flush => *self.store.scripts.write() = Arc::default(),
        }
        Ok(Outcome::Done)
    }

    /// Performs the admitted effects of scripts. `short` has them decoded, unless they are long.
    fn run_effects(
        &mut self,
        commands: &[u8],
        short: Option<Vec<Command<'_>>>,
    ) -> Result<(), Malformed> {
        if let (Some(stage), Some(decoded)) = (&mut self.stage, &short) {
            stage.reserve(decoded.len().min(STAGE_KEYS));
        }
        let mut plan = short.as_ref().and_then(|it| self.install_plan(commands, it));
        // The scripts have had the outcomes. But only a node that wants them notes the use of keys.
        let wanted_outcomes = self.want_outcomes;
        self.want_outcomes &= self.store.policies().any_tracks_access();
        self.follows_links = false;
        let mut write = |command: &mut Command<'_>| {
            if plan.as_mut().is_some_and(|plan| self.install(plan, command)) {
                return Ok(());
            }
            keep_ahead(command, self.now());
            self.run(command).map(drop)
        };
        let written = match short {
            Some(mut decoded) => decoded.iter_mut().try_for_each(write),
            None => Command::decode_all(commands).try_for_each(|command| write(&mut command?)),
        };
        (self.want_outcomes, self.follows_links) = (wanted_outcomes, true);
        if let Some(plan) = plan {
            self.end_install(plan);
        }
        written
    }

    /// Moves the writes of a transaction into their slots, which `were_empty` before it or not.
    pub fn publish(&mut self, stage: &mut Stage, were_empty: bool) {
        if let Some(catalog) = stage.catalog.take() {
            self.store.metadata.catalog.set(catalog);
        }
        let cleared = match stage.is_cleared {
            true => self.store.slots.used_databases(),
            false => stage.cleared_databases.iter().copied().collect(),
        };
        if !cleared.is_empty() && were_empty {
            self.store.published.set_floors(self.accounting);
        }
        if !stage.flushed_keys.is_empty() && self.level.rules().has_deletion_history {
            let version = self.accounting.version;
            self.store.deletions.extend(stage.flushed_keys.iter().map(|key| (&key[..], version)));
        }
        let records = stage.take_records();
        let replaced = if cleared.is_empty() || were_empty {
            self.store.put_sorted(&records)
        } else {
            let records: Vec<Record> = records.iter().map(|(_, record)| record.clone()).collect();
            self.empty_slots(&cleared, &records)
        };
        // The accounting has them already.
        for ((slot, record), replaced) in records.iter().zip(replaced) {
            self.supersede(replaced.overlay, !record.has_value());
            self.store.due.note(*slot, record.first_deadline());
        }
    }

    /// Puts a write into the base if it is the newest of its key.
    pub fn merge(&mut self, record: Record) -> Merged {
        self.defer(record).map_or(Merged::Deferred, |record| self.merge_now(record))
    }

    /// Merges a write although its key may be locked.
    pub fn merge_now(&mut self, record: Record) -> Merged {
        let (key, version) = (record.key(), record.version());
        self.accounting.observe(version);
        // While the cluster follows a source, only that writes.
        let (place, is_astray) =
            (slot_of(key), self.is_astray(&record) || self.store.is_following());
        let mut slot = self.store.slots[place].write();
        let held = slot.base.get(key).map(Record::version);
        // Last writer wins: an older write, or a second copy of this one, changes nothing.
        if is_astray
            || version <= held.unwrap_or_else(|| self.accounting.floor_of(database_of(place)))
        {
            // The log has now ordered this write, so the overlay need not keep it or older ones.
            let settled = held.map_or(version, |held| held.max(version));
            let forgotten = slot.overlay.forget(key, settled);
            if forgotten.is_some() && self.store.key_orders.are_used() {
                self.store.note_name(&slot, key);
            }
            drop(slot);
            self.supersede(forgotten, held.is_none());
            if held.is_some() {
                return Merged::Older;
            }
            // No record and not above the floor: the key's tombstone may be forgotten, so the write
            // may be older than a deletion.
            self.store.counters.count_late(1);
            return Merged::Late;
        }
        let replaced = self.store.put_into(place, &mut slot, &record);
        drop(slot);
        self.store.due.note(place, record.first_deadline());
        let event = if record.deadline().is_some() { Event::SetWithExpiry } else { Event::Set };
        self.settle(event, &record, replaced);
        Merged::Taken
    }

    /// The record of a key, also a stub, a tombstone or one whose deadline has passed.
    pub fn raw(&self, key: &[u8]) -> Option<Record> {
        let staged = self.stage.as_ref().and_then(|stage| stage.get(key));
        staged.cloned().or_else(|| self.unstaged(key))
    }

    /// Like [`Batch::raw`], for a key that is not on the stage.
    #[inline]
    pub fn unstaged(&self, key: &[u8]) -> Option<Record> {
        if self.stage.as_ref().is_some_and(|stage| stage.has_cleared(Database::of(key))) {
            return None;
        }
        self.store.slots[slot_of(key)].read().base.get(key).cloned()
    }

    /// Makes tombstones of records whose deadlines have passed. They keep their versions: a write
    /// that was newer than such a record still is. Of a hash that stays, expired fields go.
    fn sweep(&mut self, keys: &[&[u8]]) -> Outcome {
        let mut removed = 0;
        // A prepared transaction must find its keys as they were.
        let store = self.store;
        for key in keys.iter().filter(|key| !store.is_locked(key)) {
            let is_over = |record: &Record| record.has_value() && !record.is_live(self.now());
            if let Some(record) = self.raw(key).filter(is_over) {
                self.put(Event::Delete, Record::new(record.version(), key, None));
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
        self.store.metadata.users.change(|users| match rules {
            None => Outcome::Integer(users.delete(name).into()),
            Some(rules) => match users.change(name, rules.iter().copied()) {
                Ok(()) => Outcome::Done,
                Err((_, error)) => Outcome::Failed(Failure::Rule(error)),
            },
        })
    }

    #[cold]
    fn load_users(&self, LoadUsers { node, usage, file }: &LoadUsers) -> Outcome {
        match self.store.metadata.users.change(|users| users.take_file(*node, file, *usage)) {
            Ok(true) => Outcome::Done,
            Ok(false) => Outcome::Nil,
            Err(error) => Outcome::Failed(Failure::Rule(error)),
        }
    }

    /// True if there is nothing that FLUSHALL could remove, so that it need not visit every slot.
    /// Not while a transaction runs.
    pub fn is_store_empty(&self) -> bool {
        self.accounting.totals.are_empty() && self.store.overlaid() == 0
    }

    /// Empties the slots of databases that the accounting has cleared, and puts records in the same
    /// moment; returns what these have replaced.
    pub fn empty_slots(&mut self, databases: &[Database], records: &[Record]) -> Vec<Replaced> {
        self.store.counters.count_work(CLEAR_WORK * databases.len() as u64);
        // Locked before the slots, so that no reader misses a key both there and in the history.
        let (old, replaced) = self.store.deletions.change(|deletions| {
            let (old, replaced) =
                self.store.replace_all(databases, Maps::new(), self.accounting, records, || {});
            if self.level.rules().has_deletion_history {
                for (database, slots) in databases.iter().zip(&old) {
                    Arc::make_mut(deletions).insert_flushed(
                        *database,
                        slots,
                        self.accounting.version,
                    );
                }
            }
            (old, replaced)
        });
        old.into_iter().for_each(|slots| self.accounting.garbage.add_slots(slots));
        replaced
    }

    /// Brings a write into the totals, and takes out what it has replaced; returns the key's old
    /// record if the key existed.
    pub fn settle(&mut self, event: Event, record: &Record, replaced: Replaced) -> Option<Record> {
        let Replaced { base, overlay, freed } = replaced;
        if !freed.is_empty() {
            self.accounting.garbage.add(freed);
        }
        self.supersede(overlay, !record.has_value());
        // In this order: two deletions of a key in one batch have the same version.
        if let Some(old) = &base {
            self.accounting.remove(old);
            if old.is_large_object() {
                self.accounting.discard(old);
            }
            self.accounting.add_successor(record);
        } else {
            self.accounting.add(record);
        }
        let (now, of_fields) = (self.now(), self.time_of_fields());
        let mut old = base.filter(Record::has_value);
        if let Some(expired) = old.take_if(|old| !old.is_live_at(now, of_fields)) {
            let has_own_expiry = expired.deadline().is_some_and(|end| end < now);
            self.notify(if has_own_expiry {
                Modification::Expiry(&expired)
            } else {
                Modification::ExpiryOfAllFields(&expired)
            });
        }
        if let Some(old) = old.as_ref().filter(|_| self.store.policies().keeps_frequency()) {
            record.set_frequency(old.frequency(now));
        }
        let former = old.as_ref().and_then(Record::key_type);
        self.notify(Modification::Write { event, record, former });
        old
    }

    /// Passes a modification to the hook, and counts it.
    #[inline(always)]
    pub fn notify(&mut self, modification: Modification<'_>) {
        self.writes += u64::from(matches!(modification, Modification::Write { .. }));
        let Some(changes) = &mut self.changes else { return };
        match modification {
            Modification::Write { .. } => self.store.counters.count_change(),
            Modification::Expiry(_) => self.store.counters.count_expired(1),
            Modification::ExpiryOfAllFields(hash) => {
                let fields = hash.element_count();
                self.store.counters.count_expired_fields(fields as u64);
            }
            Modification::Flush(_) | Modification::Load | Modification::Slots { .. } => {}
        }
        changes.notify(modification);
    }

    /// The buffer for the edits of the next write, if CHANGES may need them.
    pub fn propagated(&mut self) -> Option<&mut Vec<u8>> {
        self.changes.as_deref_mut().and_then(Changes::propagated)
    }

    /// Reports that a write to the base has removed this eventual write from the overlay.
    #[inline]
    pub fn supersede(&mut self, eventual: Option<Record>, is_deletion: bool) {
        let Some(eventual) = eventual else { return };
        self.store.count_forgotten(1);
        if let Some(changes) = self.changes.as_mut().filter(|_| is_deletion) {
            changes.hide(&eventual);
        }
    }
}

impl Store {
    /// Replaces the bases of `databases` by `maps`, supersedes all writes up to the accounting's
    /// floors, and puts `records`. Returns the old bases of each database, and what the records
    /// have replaced.
    ///
    /// To all readers but KEYS and SCAN it is one moment: every lock is held from before the first
    /// slot changes until `publish` has run. A lock over the whole store would do as well, but
    /// every reader would pay for it all the time.
    pub(crate) fn replace_all(
        &self,
        databases: &[Database],
        maps: Maps,
        accounting: &Accounting,
        records: &[Record],
        publish: impl FnOnce(),
    ) -> (Vec<Vec<Base>>, Vec<Replaced>) {
        let (mut old, mut forgotten) = (Vec::new(), Vec::new());
        let mut order = Vec::with_capacity(databases.len() * SLOTS + records.len());
        databases.iter().for_each(|database| order.extend(slots_of(*database)));
        order.extend(records.iter().map(|record| slot_of(record.key())));
        // Lock order: ascending, and each slot once.
        order.sort_unstable();
        order.dedup();
        let place = |slot| order.binary_search(&slot).expect("every slot was put in above");
        // Before the locks, because a new base counts its keys.
        let mut bases: Vec<_> = maps.into_iter().map(|(at, map)| (at, Base::from(map))).collect();
        let mut slots: Vec<_> = order.iter().map(|&slot| self.slots[slot].write()).collect();
        self.published.set_floors(accounting);
        for &database in databases {
            self.key_orders.end(database);
            let range = slots_of(database);
            let slots = &mut slots[place(range.start)..][..SLOTS];
            old.push(self.slots.take_bases(database, slots));
            let first = bases.partition_point(|(at, _)| *at < range.start);
            for (at, base) in bases[first..].iter_mut().take_while(|(at, _)| *at < range.end) {
                self.slots.set_base(*at, &mut slots[*at % SLOTS], mem::take(base));
            }
            // A write is counted under the lock of its slot, so the count misses none of these.
            if self.overlaid() > 0 {
                let floor = accounting.floor_of(database);
                for slot in slots {
                    let slot = &mut **slot;
                    slot.overlay.prune(&slot.base, floor, &mut forgotten);
                }
            }
        }
        let put = |record: &Record| {
            let at = slot_of(record.key());
            self.put_into(at, &mut slots[place(at)], record)
        };
        let replaced = records.iter().map(put).collect();
        publish();
        drop(slots);
        self.count_forgotten(forgotten.len());
        (old, replaced)
    }

    /// Puts records into their slots in one moment; returns what they have replaced.
    pub(crate) fn put_all(&self, records: &[Record]) -> Vec<Replaced> {
        let order = LockOrder::of(records.iter().map(Record::key));
        let mut replaced = Vec::with_capacity(records.len());
        // One moment for every reader: all locks are held before the first slot changes.
        let mut slots: Vec<_> = order.slots.iter().map(|&slot| self.slots[slot].write()).collect();
        for (record, &place) in records.iter().zip(&order.places) {
            replaced.push(self.put_into(order.slots[place], &mut slots[place], record));
        }
        drop(slots);
        replaced
    }

    /// Like [`Store::put_all`], for records that come with their slots, in the order of those.
    fn put_sorted(&self, records: &[(usize, Record)]) -> Vec<Replaced> {
        let by_slot = || records.chunk_by(|one, other| one.0 == other.0);
        let mut replaced = Vec::with_capacity(records.len());
        let mut slots = Vec::with_capacity(records.len().min(SLOTS));
        // Lock order: ascending, and each slot once.
        slots.extend(by_slot().map(|same| self.slots[same[0].0].write()));
        for (same, slot) in by_slot().zip(&mut slots) {
            for (place, record) in same {
                replaced.push(self.put_into(*place, slot, record));
            }
        }
        drop(slots);
        replaced
    }
}

/// Decodes the effects of scripts, unless they are long.
fn decode_short(commands: &[u8]) -> Result<Option<Vec<Command<'_>>>, Malformed> {
    if commands.len() > SHORT_EFFECTS_BYTES {
        return Ok(None);
    }
    let mut decoded = Vec::with_capacity(commands.len() / EFFECT_BYTES);
    for command in Command::decode_all(commands) {
        decoded.push(command?);
    }
    Ok(Some(decoded))
}

/// The number of these encoded commands. Each command within another group's request counts.
fn count_with_foreign(commands: &[u8]) -> usize {
    let count = |command| match command {
        Command::Foreign(foreign) => Command::decode_all(foreign.commands).count(),
        _ => 1,
    };
    Command::decode_all(commands).map_while(Result::ok).map(count).sum()
}

/// Keeps the expiry of a script's command ahead of `now`, the time of its entry, if it was ahead
/// while the script ran. Later commands of the script have found the key.
pub(crate) fn keep_ahead(command: &mut Command<'_>, now: UnixTime) {
    command.change_expiries(|expiry| {
        if let Expiry::At(UnixTime(at @ 1..)) = expiry {
            *at = (*at).max(now.0.saturating_add(1));
        }
    });
}
