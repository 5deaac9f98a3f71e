//! Runs the writes of an entry on a stage that is thrown away, for their reads of the disk alone.
//!
//! A read that fails in the middle of an entry leaves a torn state, which only a peer can replace.
//! After a rehearsal the entry finds its pages in memory, or the writer has changed nothing. No
//! result depends on it: it follows the refusals of the real run only to reach the same pages.

use nodesync_base::types::groups::{Action, GroupStep};
use nodesync_base::types::{Entry, Key, Level, Payload, UnixTime};
use nodesync_base::values::cold;
use nodesync_commands::{Command, EnvelopeKind, Headroom, Scope, Scripted};

use super::load_plan::DEPTH_MAX;
use crate::Store;
use crate::accounting::keyspace::Accounting;
use crate::apply::batch::Batch;
use crate::apply::purpose::{Origin, Purpose};
use crate::apply::throttle::Throttle;

/// Rehearses the next entry.
///
/// # Errors
/// A read has failed. The list has the key of its block, if the entry names that.
pub(crate) fn rehearse(
    store: &Store,
    accounting: &Accounting,
    level: Level,
    entry: &Entry,
    throttle: Option<Throttle<'_>>,
) -> Result<(), Vec<Key>> {
    let Payload::Batch { stamp, proposal } = &entry.payload else { return Ok(()) };
    let mut accounting = accounting.for_dry_run();
    accounting.begin(*stamp);
    let mut batch = Batch::new(store, &mut accounting, Purpose::DryRun);
    batch.keys.level = level;
    batch.keys.memory_limit = stamp.memory;
    batch.commands = &proposal.commands;
    batch.proposal = Some(proposal.id);
    batch.keys.stage = Some(Box::default());
    batch.keys.throttle = throttle;
    let mut rehearsal = Rehearsal { store, batch };
    let Err(failure) = cold::catch(|| rehearsal.rehearse_each(&proposal.commands, 0)) else {
        return Ok(());
    };
    let mut damaged = None;
    let mut previous = None;
    for command in Command::decode_all(&proposal.commands).map_while(Result::ok) {
        command.for_each_key(&mut |key| {
            let is_new = damaged.is_none() && previous.replace(key) != Some(key);
            let Some(record) = store.stored(key).filter(|_| is_new) else { return };
            record.cold_blocks(&mut |block| {
                if (block.file.number(), block.address.offset) == (failure.file, failure.offset) {
                    damaged = Some(Key::from(key));
                }
            });
        });
    }
    Err(Vec::from_iter(damaged))
}

/// Leads a batch through the writes of an entry.
///
/// Invariant: it runs only writes to keys, and those stay on the stage. No reader sees a change.
struct Rehearsal<'a> {
    store: &'a Store,
    batch: Batch<'a>,
}

impl Rehearsal<'_> {
    /// Rehearses encoded commands of which each is admitted by itself.
    fn rehearse_each(&mut self, commands: &[u8], depth: usize) {
        for command in Command::decode_all(commands).map_while(Result::ok) {
            // Hide the stage: `refusal` skips its checks for the commands of a transaction.
            let stage = self.batch.keys.stage.take();
            let is_refused = self.batch.refusal(&command).is_some()
                || self.store.following.refuses_writes()
                    && self.batch.refusal_while_following(&command).is_some();
            self.batch.keys.stage = stage;
            if !is_refused && command.is_write() && depth <= DEPTH_MAX {
                self.batch.keys.headroom = Headroom(self.batch.keys.capacity().copies_max());
                self.rehearse(&command, depth);
            }
        }
    }

    fn rehearse(&mut self, command: &Command<'_>, depth: usize) {
        let batch = &mut self.batch;
        let now = batch.keys.accounting.time();
        let limit = batch.keys.memory_limit;
        batch.origin = match command {
            Command::Scripted(_) | Command::Group(_) => Origin::Effects,
            _ => Origin::Client,
        };
        match (command, command.scope()) {
            (Command::Boundary(_), _) => batch.parts.end(),
            (Command::After(after), _) => {
                let may_follow = |own| self.store.completions.is_complete(own, after.predecessor);
                if !batch.proposal.is_some_and(may_follow) {
                    batch.parts.interrupt();
                }
            }
            (Command::Exec(exec), _) if batch.are_as_watched(&exec.watched) == Some(false) => {}
            (Command::Exec(_), _) if batch.limits.has_loaded_its_share(limit) => {
                batch.parts.interrupt()
            }
            (Command::Exec(exec), _)
                if batch.admission().admit_transaction(exec.commands, true).is_ok()
                    && batch
                        .keys
                        .quotas()
                        .is_none_or(|it| it.admit_transaction(exec.commands).is_ok()) =>
            {
                self.rehearse_writes(exec.commands, now);
            }
            (Command::Scripted(Scripted::Effects { watched, commands, libraries }), _) => {
                let allows_oom = libraries.as_ref().is_some_and(|it| it.allows_oom);
                if watched.iter().all(|(key, state)| batch.keys.is_unchanged(key, *state))
                    && batch.admission().admits_effects(commands, allows_oom)
                    && batch
                        .keys
                        .quotas()
                        .is_none_or(|it| it.admit_effects(commands, allows_oom).is_ok())
                {
                    self.rehearse_writes(commands, now);
                } else {
                    batch.parts.interrupt();
                }
            }
            (Command::Foreign(foreign), _)
                if self.store.groups.foreign_outcome(foreign.id).is_none() =>
            {
                self.rehearse_each(foreign.commands, depth + 1);
            }
            (Command::Group(group), _) => self.rehearse_step(&group.step, depth),
            // Only the source expires keys.
            (_, Scope::Envelope(EnvelopeKind::Source(writes))) => {
                self.rehearse_writes(writes, UnixTime(0));
            }
            (_, Scope::NamedKeys | Scope::AllKeys(_)) => {
                _ = match batch.admit(command) {
                    Ok(()) => batch.write(command),
                    Err(refusal) => batch.refuse(command, refusal),
                };
            }
            _ => {}
        }
    }

    fn rehearse_step(&mut self, step: &GroupStep, depth: usize) {
        let step = match step {
            GroupStep::Scripts { effects, .. } => return self.rehearse_each(effects, depth + 1),
            GroupStep::Transaction(step) => step,
            _ => return,
        };
        match &step.action {
            Action::Prepare { branch, .. } | Action::Commit { branch, .. }
                if self.batch.admission().admits_effects(&branch.effects, true) =>
            {
                self.rehearse_writes(&branch.effects, self.batch.keys.accounting.time());
            }
            Action::Finish { is_committed: true } | Action::Salvage => {
                let prepared = self.store.groups.locks.read().prepared_effects(step.id);
                if let Some((effects, time)) = prepared {
                    self.rehearse_writes(&effects, time);
                }
            }
            _ => {}
        }
    }

    /// Rehearses encoded commands that are admitted together, and run at this time.
    fn rehearse_writes(&mut self, commands: &[u8], time: UnixTime) {
        let outer = std::mem::replace(&mut self.batch.keys.accounting.totals.time, time);
        for command in Command::decode_all(commands).map_while(Result::ok) {
            // All other writes would change the store beside the stage.
            if command.is_write() && matches!(command.scope(), Scope::NamedKeys | Scope::AllKeys(_))
            {
                _ = self.batch.write(&command);
            }
        }
        self.batch.keys.accounting.totals.time = outer;
    }
}
