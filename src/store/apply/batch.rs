//! [`Batch`] decides for each command whether it runs, and dispatches it.

use std::time::Duration;

use nodesync_base::allocations;
use nodesync_base::codec::Malformed;
use nodesync_base::types::{
    Failure, Outcome, Rejected, ReplyBudget, RequestId, RuleError, StopReason, is_user_name,
};
use nodesync_commands::{ChangeUser, Command, Foreign, LoadUsers, Records, Scripted};

use super::admission::{Fit, QuotaRefusal, Refusal, WriteAdmission};
use super::allocation_check::admit_command;
use super::entry_limits::EntryLimits;
use super::keyspace::BatchKeyspace;
use super::purpose::{Origin, Purpose};
use super::settings::{declare_policy, declare_setting, set_policy, set_quotas};
use crate::Store;
use crate::accounting::keyspace::Accounting;
use crate::metadata::SharedMetadata;
use crate::proposals::completions::EntryParts;

/// Runs commands in their order: those of one entry, or others on a stage that is thrown away. It
/// opens the commands that hold others, and leaves each change of a record to its keyspace.
///
/// Invariant: a refused command has changed no record. If it must be sent again, it interrupts its
/// part of the entry, on every replica and whether or not its outcome is wanted.
pub(crate) struct Batch<'a> {
    pub store: &'a Store,
    pub keys: BatchKeyspace<'a>,
    pub proposal: Option<RequestId>,
    /// All encoded commands of the entry.
    pub commands: &'a [u8],
    pub limits: EntryLimits,
    pub parts: EntryParts,
    pub origin: Origin,
    /// The sum of the execution times that were reported so far.
    reported: Duration,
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
            keys: BatchKeyspace::new(store, accounting, purpose),
            proposal: None,
            commands: &[],
            limits: EntryLimits::default(),
            parts: EntryParts::default(),
            origin: if is_evaluation { Origin::Effects } else { Origin::Client },
            reported: Duration::ZERO,
        }
    }

    /// Performs a command; returns its outcome, if it has one and is wanted.
    ///
    /// # Errors
    /// A transaction holds a command that cannot be decoded, or another transaction.
    #[inline]
    pub fn run(&mut self, command: &Command<'_>) -> Result<Option<Outcome>, Malformed> {
        if allocations::is_checked() && self.keys.purpose.is_apply() {
            admit_command(&self.keys, command);
        }
        // The calls of a script are not timed one by one, and a dry run is not timed at all.
        let is_timed = self.keys.purpose.is_apply() && command.is_timed();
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
        let proposer = self.keys.purpose.changes().and_then(|changes| changes.proposer);
        if self.store.timer.report_command(command, took, proposer) {
            self.reported += took;
        }
        outcome
    }

    #[expect(clippy::too_many_lines, reason = "one flat match over the kinds of commands")]
    fn run_untimed(&mut self, command: &Command<'_>) -> Result<Option<Outcome>, Malformed> {
        // A single group serves every key, so it refuses only after an earlier refusal.
        if (self.keys.layout.is_some() || self.parts.is_interrupted())
            && let Some(refusal) = self.refusal(command)
        {
            // This may interrupt the part, so a replica that wants no outcome must do it too.
            let outcome = self.unexecuted(command, refusal);
            return Ok(self.keys.replies.are_wanted().then_some(outcome));
        }
        if self.store.following.refuses_writes()
            && let Some(refusal) = self.refusal_while_following(command)
        {
            // Refused effects end their part, like those that have met a changed key.
            if refusal == Outcome::Nil && self.keys.level.rules().has_pipelines {
                self.parts.interrupt();
            }
            let outcome = self.unexecuted(command, refusal);
            return Ok(self.keys.replies.are_wanted().then_some(outcome));
        }
        // The commands of a transaction share one part of the reply budget.
        if self.keys.stage.is_none() {
            self.keys.replies.begin_command(|| count_with_foreign(self.commands));
        }
        // Before the command: a record that it replaces passes its frequency on.
        if self.store.policies().wants_notes() && self.keys.replies.are_wanted() {
            self.store.access_tracker().note(command, self.keys.now());
        }
        if !command.is_write() {
            if let Command::Watch(watch) = command
                && self.keys.level.rules().has_pipelines
            {
                let states = self.watch(watch);
                return Ok(self.keys.replies.are_wanted().then_some(states));
            }
            // A skipped read changes nothing, so replicas that skip it stay equal to those that do
            // not.
            return Ok(self.keys.replies.are_wanted().then(|| self.allowed_read(command)));
        }
        let outcome = match command {
            Command::Merge(merge) => {
                let version = merge.write.version();
                self.keys.merge(merge.write.clone());
                // The commands after it have seen this write, so theirs must win against it.
                self.keys.accounting.rise_above(version);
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
                return Ok(self.keys.replies.are_wanted().then(|| Outcome::Value(replies.into())));
            }
            Command::Scripted(scripted) => {
                let outcome = self.scripted(scripted)?;
                let is_done = outcome == Outcome::Done || command.is_message();
                if !is_done && self.keys.level.rules().has_pipelines {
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
            _ if self.keys.stage.is_none()
                && let Err(refusal) = self.admit(command) =>
            {
                self.refuse(command, refusal)
            }
            Command::Del(del) if self.keys.layout.is_some() => {
                self.delete_among_groups(command, del)
            }
            command => {
                let outcome = self.write(command);
                return Ok(self.keys.replies.are_wanted().then(|| self.keep_outcome(outcome)));
            }
        };
        Ok(self.keys.replies.are_wanted().then_some(outcome))
    }

    /// Judges writes by the limits of this entry.
    #[inline]
    pub fn admission(&self) -> WriteAdmission<'_> {
        WriteAdmission::new(&self.keys, &self.limits)
    }

    /// Checks that a single write may run.
    #[inline]
    pub fn admit(&mut self, command: &Command<'_>) -> Result<(), Refusal> {
        if self.admission().check(command)? == Fit::Unknown {
            self.keys.free_garbage_if_short();
            self.admission().measure(command)?;
        }
        match self.keys.quotas() {
            Some(quotas) => quotas.admit(command, self.commands.len()).map_err(Refusal::Quota),
            None => Ok(()),
        }
    }

    /// The outcome of a command or a transaction that admission has refused.
    #[cold]
    pub fn refuse(&mut self, command: &Command<'_>, refusal: Refusal) -> Outcome {
        match refusal {
            Refusal::EntryIsFull => self.send_back(command, StopReason::BudgetSpent),
            // Retry only a command that adds data: the leader delays those until it has evicted.
            Refusal::OutOfMemory if self.admission().awaits_eviction() && command.grows() => {
                self.send_back(command, StopReason::AwaitsEviction)
            }
            Refusal::OutOfMemory => self.keys.capacity().oom_outcome(),
            Refusal::Quota(QuotaRefusal::AwaitsEviction(database)) => {
                self.send_back(command, StopReason::AwaitsQuota(database))
            }
            Refusal::Quota(QuotaRefusal::OverQuota(database)) => {
                Rejected::OverQuota(database).into()
            }
        }
    }

    /// True if a further write of samples must wait for another entry.
    pub(super) fn has_compacted_its_share(&self) -> bool {
        self.keys.stage.is_none() && self.limits.has_compacted_its_share()
    }

    fn allowed_read(&mut self, command: &Command<'_>) -> Outcome {
        // A transaction may have a million reads. Making and dropping all would stall the log.
        if self.keys.replies.is_budget_spent() && self.keys.stage.is_some() {
            return ReplyBudget::DROPPED;
        }
        if self.keys.purpose.is_apply()
            && command.may_take_long()
            && let Some(deferred) = self.defer_slow(command)
        {
            return deferred;
        }
        // Only in an entry may a disk error become the reply. A script could catch that error, and
        // then log writes that depend on this node's disk.
        let may_fail = self.store.has_cold() && self.keys.purpose.is_apply();
        let outcome = if may_fail { self.read_cold(command) } else { command.read(&self.keys) };
        self.keep_outcome(outcome)
    }

    /// Counts the memory of an outcome. Returns it, or its replacement if it does not fit.
    #[inline]
    pub(crate) fn keep_outcome(&mut self, outcome: Outcome) -> Outcome {
        if matches!(outcome, Outcome::Done | Outcome::Nil | Outcome::Integer(_)) {
            return outcome;
        }
        let memory = &self.store.memory;
        if let Some(bytes) = self.keys.replies.shared_by(&outcome) {
            let bytes_max = memory.successor_bytes_max(self.keys.capacity().copies_max() as usize);
            if !self.keys.replies.try_share(bytes.min(bytes_max), memory.working()) {
                return ReplyBudget::DROPPED;
            }
        }
        self.keys.replies.admit(outcome, memory.working())
    }

    /// Performs a write that holds no other commands.
    pub fn write(&mut self, command: &Command<'_>) -> Outcome {
        self.keys.wait_for_memory();
        match command {
            Command::DeleteExpired(sweep) => self.keys.sweep(&sweep.keys),
            Command::Evict(evict) => self.keys.evict(evict),
            Command::SetEvictionPolicy(set) => set_policy(&self.store.metadata, set),
            Command::EvictAtQuota(evict) => self.keys.evict_at_quota(evict),
            Command::SetQuotas(set) => set_quotas(&self.store.metadata, set),
            Command::DeclarePolicy(it) => declare_policy(&self.store.metadata, it),
            Command::DeclareSetting(it) => declare_setting(&self.store.metadata, &it.declared),
            Command::ChangeCatalog(it) => self.keys.catalog().change(it),
            // A list of members counts only in a batch of its own: see `Writer::apply`.
            Command::ChangeMembers(_) => Outcome::Nil,
            Command::LoadUsers(load) => load_users(&self.store.metadata, load),
            Command::ChangeUser(ChangeUser { name, rules, .. }) => {
                change_user(&self.store.metadata, name, rules.as_deref())
            }
            command => self.keys.write(command, self.origin, &mut self.limits),
        }
    }
}

/// Changes a user by rules, or deletes it.
fn change_user(metadata: &SharedMetadata, name: &[u8], rules: Option<&[&[u8]]>) -> Outcome {
    // Connections send no other names.
    let Some(name) = std::str::from_utf8(name).ok().filter(|name| is_user_name(name)) else {
        return Outcome::Failed(Failure::Rule(RuleError::Syntax));
    };
    metadata.users.change(|users| {
        let Some(rules) = rules else { return Outcome::Integer(users.delete(name).into()) };
        let former = users.get(name);
        if let Err((_, error)) = users.change(name, rules.iter().copied()) {
            return Outcome::Failed(Failure::Rule(error));
        }
        match (former, users.get(name)) {
            (Some(former), Some(user)) if !user.keeps_rights_of(&former) => {
                Outcome::Names(vec![name.as_bytes().into()])
            }
            _ => Outcome::Done,
        }
    })
}

#[cold]
fn load_users(metadata: &SharedMetadata, LoadUsers { node, usage, file }: &LoadUsers) -> Outcome {
    match metadata.users.change(|users| users.take_file(*node, file, *usage)) {
        Ok(true) => Outcome::Done,
        Ok(false) => Outcome::Nil,
        Err(error) => Outcome::Failed(Failure::Rule(error)),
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
