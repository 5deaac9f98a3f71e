//! [`Batch`] decides for each command whether it runs, and dispatches it.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use nodesync_base::codec::Malformed;
use nodesync_base::types::groups::Layout;
use nodesync_base::types::{
    Database, Failure, Level, MemoryLimit, Outcome, Record, ReplyBudget, RequestId, RuleError,
    StopReason, Value, is_user_name,
};
use nodesync_commands::{
    ChangeUser, Command, Event, Foreign, Headroom, Keyspace, LoadUsers, Records, Scripted,
};

use super::entry_limits::EntryLimits;
use super::purpose::{Origin, Purpose};
use super::replies::Replies;
use super::throttle::{Throttle, WaitFor};
use crate::Store;
use crate::accounting::keyspace::Accounting;
use crate::changes::hook::{Changes, Modification};
use crate::proposals::completions::EntryParts;
use crate::records::loaded_values::LoadedValue;
use crate::records::slot::{Replaced, slot_of};
use crate::records::stage::Stage;

/// Runs commands on the records: those of one entry, or others on a stage that is thrown away.
pub(crate) struct Batch<'a> {
    pub store: &'a Store,
    pub accounting: &'a mut Accounting,
    pub purpose: Purpose<'a>,
    /// The feature level of the cluster.
    pub level: Level,
    /// `None` in a cluster of one group, and for [`Purpose::Evaluate`].
    pub layout: Option<Arc<Layout>>,
    /// Blocks while the process lacks memory. It is called only while no slot is locked.
    pub throttle: Option<Throttle<'a>>,

    // The entry.
    pub proposal: Option<RequestId>,
    pub commands: &'a [u8],
    pub limits: EntryLimits,
    pub parts: EntryParts,
    pub replies: Replies,
    /// The number of writes to keys so far.
    pub(super) writes: u64,
    /// The sum of the execution times that were reported so far.
    reported: Duration,

    // The current transaction or command.
    pub origin: Origin,
    /// The writes that no reader sees yet. Boxed, because each call of a script moves it.
    pub stage: Option<Box<Stage>>,
    /// The memory that the command may take for its result.
    pub headroom: Headroom,
    /// The work that commands have counted since a transaction's budget last took it.
    pub work: Cell<u64>,
    /// The long element that LMOVE pushes, which the destination shares instead of copying it.
    pub(super) moved: Option<Value>,

    // Caches.
    /// The record that the latest SET has replaced, for the next one of the same length. It is in
    /// the processor's cache, and a block from the allocator seldom is.
    pub(super) spare: Option<Record>,
    /// The value of the latest stub, because a command looks its key up several times.
    pub last_loaded: Cell<Option<Arc<LoadedValue>>>,
}

impl<'a> Batch<'a> {
    /// A batch at the newest feature level, without limits.
    #[inline(always)] // each call of a script makes one, for a purpose that is known there
    pub fn new(
        store: &'a Store,
        accounting: &'a mut Accounting,
        purpose: Purpose<'a>,
    ) -> Batch<'a> {
        let is_evaluation = matches!(purpose, Purpose::Evaluate { .. });
        Batch {
            store,
            accounting,
            purpose,
            level: Level::NEWEST,
            // The caller of an evaluation may hold the lock of the layout.
            layout: if is_evaluation { None } else { store.layout() },
            throttle: None,
            proposal: None,
            commands: &[],
            limits: EntryLimits::new(MemoryLimit::NONE),
            parts: EntryParts::default(),
            replies: Replies::unlimited(is_evaluation),
            writes: 0,
            reported: Duration::ZERO,
            origin: if is_evaluation { Origin::Effects } else { Origin::Client },
            stage: None,
            headroom: Headroom::UNLIMITED,
            work: Cell::new(0),
            moved: None,
            spare: None,
            last_loaded: Cell::new(None),
        }
    }

    /// True if a command has written a key.
    pub fn has_written(&self) -> bool {
        self.writes > 0
    }

    /// Performs a command; returns its outcome, if it has one and is wanted.
    ///
    /// # Errors
    /// A transaction holds a command that cannot be decoded, or another transaction.
    #[inline]
    pub fn run(&mut self, command: &Command<'_>) -> Result<Option<Outcome>, Malformed> {
        // The calls of a script are not timed one by one, and a dry run is not timed at all.
        let is_timed = self.purpose.is_apply() && command.is_timed();
        if is_timed { self.run_timed(command) } else { self.run_untimed(command) }
    }

    #[cold]
    fn run_timed(&mut self, command: &Command<'_>) -> Result<Option<Outcome>, Malformed> {
        let began = self.store.timer.now();
        let reported_before = self.reported;
        let outcome = self.run_untimed(command);
        // The long commands of a transaction have reports of their own.
        let inner = self.reported.saturating_sub(reported_before);
        let took = self.store.timer.now().since(began).saturating_sub(inner);
        let proposer = self.purpose.changes().and_then(|changes| changes.proposer);
        if self.store.timer.report_command(command, took, proposer) {
            self.reported += took;
        }
        outcome
    }

    #[expect(clippy::too_many_lines, reason = "one flat match over the kinds of commands")]
    fn run_untimed(&mut self, command: &Command<'_>) -> Result<Option<Outcome>, Malformed> {
        // A single group serves every key, so it refuses only after an earlier refusal.
        if (self.layout.is_some() || self.parts.is_interrupted())
            && let Some(refusal) = self.refusal(command)
        {
            return Ok(self.replies.are_wanted().then_some(self.unexecuted(command, refusal)));
        }
        if self.store.following.is_following()
            && let Some(refusal) = self.refusal_while_following(command)
        {
            // Refused effects end their part, like those that have met a changed key.
            if refusal == Outcome::Nil && self.level.rules().has_pipelines {
                self.parts.interrupt();
            }
            return Ok(self.replies.are_wanted().then_some(self.unexecuted(command, refusal)));
        }
        // The commands of a transaction share one part of the reply budget.
        if self.stage.is_none() {
            self.replies.begin_command(|| count_with_foreign(self.commands));
        }
        // Before the command: a record that it replaces passes its frequency on.
        if self.store.policies().wants_notes() && self.replies.are_wanted() {
            self.store.access_tracker().note(command, self.now());
        }
        if !command.is_write() {
            if let Command::Watch(watch) = command
                && self.level.rules().has_pipelines
            {
                let states = self.watch(watch);
                return Ok(self.replies.are_wanted().then_some(states));
            }
            // A skipped read changes nothing, so replicas that skip it stay equal to those that do
            // not.
            return Ok(self.replies.are_wanted().then(|| self.allowed_read(command)));
        }
        let outcome = match command {
            Command::Merge(merge) => {
                let version = merge.write.version();
                self.merge(merge.write.clone());
                // The commands after it have seen this write, so theirs must win against it.
                self.accounting.rise_above(version);
                return Ok(None);
            }
            Command::Boundary(_) => {
                self.parts.end();
                return Ok(None);
            }
            // A pipelined proposal must not overtake one that the log has lost or sent back.
            Command::After(after) => {
                let may_follow = |own| self.store.completions.is_complete(own, after.predecessor);
                if !self.proposal.is_some_and(may_follow) {
                    self.parts.interrupt();
                }
                return Ok(None);
            }
            Command::Exec(exec) => match self.exec(command, exec)? {
                executed @ Outcome::All(_) => executed,
                outcome => self.unexecuted(command, outcome),
            },
            &Command::Scripted(Scripted::Replies(replies)) => {
                return Ok(self.replies.are_wanted().then(|| Outcome::Value(replies.into())));
            }
            Command::Scripted(scripted) => {
                let outcome = self.scripted(scripted)?;
                let is_done = outcome == Outcome::Done || command.is_message();
                if !is_done && self.level.rules().has_pipelines {
                    self.parts.interrupt();
                }
                outcome
            }
            Command::Foreign(Foreign { id, commands }) => self.foreign(*id, commands)?,
            Command::Group(group) => self.group_step(&group.step)?,
            Command::Follow(follow) => self.follow(&follow.step)?,
            Command::TsWrite(_) | Command::TsMAdd(_) if self.has_compacted_its_share() => {
                self.send_back(command, StopReason::BudgetSpent)
            }
            // A transaction was checked as a whole, before its first command.
            _ if self.stage.is_none() && !self.admits(command) => self.memory_refusal(command),
            Command::Del(del) if self.layout.is_some() => self.delete_among_groups(command, del),
            command => {
                let outcome = self.write(command);
                return Ok(self.replies.are_wanted().then(|| self.keep_outcome(outcome)));
            }
        };
        Ok(self.replies.are_wanted().then_some(outcome))
    }

    fn allowed_read(&mut self, command: &Command<'_>) -> Outcome {
        // A transaction may have a million reads. Making and dropping all would stall the log.
        if self.replies.is_budget_spent() && self.stage.is_some() {
            return ReplyBudget::DROPPED;
        }
        if self.purpose.is_apply()
            && command.may_take_long()
            && let Some(deferred) = self.defer_slow(command)
        {
            return deferred;
        }
        // Only in an entry may a disk error become the reply. A script could catch that error, and
        // then log writes that depend on this node's disk.
        let may_fail = self.store.has_cold() && self.purpose.is_apply();
        let outcome = if may_fail { self.read_cold(command) } else { command.read(self) };
        self.keep_outcome(outcome)
    }

    /// Counts the memory of an outcome. Returns it, or its replacement if it does not fit.
    #[inline]
    pub(crate) fn keep_outcome(&mut self, outcome: Outcome) -> Outcome {
        if matches!(outcome, Outcome::Done | Outcome::Nil | Outcome::Integer(_)) {
            return outcome;
        }
        let memory = &self.store.memory;
        if let Some(bytes) = self.replies.shared_by(&outcome) {
            let bytes_max = memory.successor_bytes_max(self.capacity().copies_max() as usize);
            if !self.replies.try_share(bytes.min(bytes_max), memory.working()) {
                return ReplyBudget::DROPPED;
            }
        }
        self.replies.admit(outcome, memory.working())
    }

    /// Waits until the process has memory. Call it before the data grows.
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
            command if command.follows_links() && self.origin != Origin::Effects => {
                self.write_linked(command)
            }
            command => command.write(self),
        }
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
        for key in keys.iter().filter(|key| !store.groups.locks.is_locked(key)) {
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
        let now = self.now();
        let of_fields = self.time_of_fields();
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
        let Some(changes) = self.purpose.changes_mut() else { return };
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
        self.purpose.changes_mut().and_then(Changes::propagated)
    }

    /// Reports that a write to the base has removed this eventual write from the overlay.
    #[inline]
    pub fn supersede(&mut self, eventual: Option<Record>, is_deletion: bool) {
        let Some(eventual) = eventual else { return };
        self.store.slot_writer().count_forgotten(1);
        if let Some(changes) = self.purpose.changes_mut().filter(|_| is_deletion) {
            changes.hide(&eventual);
        }
    }
}

/// The number of these encoded commands. Each command within another group's request counts.
fn count_with_foreign(commands: &[u8]) -> usize {
    let count = |command| match command {
        Command::Foreign(foreign) => Command::decode_all(foreign.commands).count(),
        _ => 1,
    };
    Command::decode_all(commands).map_while(Result::ok).map(count).sum()
}
