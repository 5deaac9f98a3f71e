//! Measures the memory of writes by running them on a stage that is thrown away.

use std::collections::BTreeMap;

use nodesync_base::allocations;
use nodesync_base::types::{Database, Failure, Outcome};
use nodesync_commands::{
    Command, Estimate, Headroom, Move, SMALL_LEN_MAX, Scope, Scripted, Size, Sizes,
};

use super::allocation_check::admit_command;
use super::copy_limit::{COPY_PER_EDIT, CopyAccount, CopyLimit};
use super::entry_limits::EntryLimits;
use super::keyspace::BatchKeyspace;
use super::purpose::{Origin, Purpose};
use super::work_budget::WorkBudget;
use crate::accounting::keyspace::Accounting;

/// Runs the writes among `commands` on a stage and an account of their own. Returns their growth,
/// unless one has passed the hard limit, or (with `has_budget`) the budget of work.
pub(super) fn dry_run<'c>(
    real: &BatchKeyspace<'_>,
    commands: impl Iterator<Item = Command<'c>>,
    has_budget: bool,
) -> Result<u64, Failure> {
    allocations::temporarily(|| {
        let mut accounting = real.accounting.for_dry_run();
        run_on_own_stage(real, &mut accounting, commands, has_budget, u64::MAX)
    })
}

/// A [`dry_run`] that also fails once the data has grown by more than `growth_max`. Returns the
/// size of each of these databases after the commands.
pub(super) fn dry_run_within<'c>(
    real: &BatchKeyspace<'_>,
    commands: impl Iterator<Item = Command<'c>>,
    growth_max: u64,
    databases: impl Iterator<Item = Database>,
) -> Result<Vec<(Database, u64)>, Failure> {
    allocations::temporarily(|| {
        let mut accounting = real.accounting.for_dry_run();
        run_on_own_stage(real, &mut accounting, commands, false, growth_max)?;
        Ok(databases.map(|it| (it, accounting.sizes_of(it).bytes_at(real.level))).collect())
    })
}

fn run_on_own_stage<'c>(
    real: &BatchKeyspace<'_>,
    accounting: &mut Accounting,
    commands: impl Iterator<Item = Command<'c>>,
    has_budget: bool,
    growth_max: u64,
) -> Result<u64, Failure> {
    let mut copies = CopyAccount::default();
    let mut keys = BatchKeyspace::new(real.store, accounting, Purpose::DryRun);
    // Only a rehearsal has a stage here.
    keys.stage = Some(real.stage.clone().unwrap_or_default());
    keys.throttle = real.throttle;
    keys.level = real.level;
    keys.copies = Some(&mut copies);
    // Above the limit, a script that deletes a job may still add less than it has freed.
    let free = real.capacity().free().min(growth_max);
    let mut limit = real.used() + free;
    let above_limit = real.capacity().peak_max() - free;
    let copies_min = real.capacity().copies_min();
    let mut staged = Staged::default();
    let mut budget = WorkBudget::default();
    for command in commands {
        if allocations::is_checked() {
            admit_command(&keys, &command);
        }
        let before = keys.used();
        // The values that a transaction replaces stay in memory until its end.
        let taken = before.max(real.used() + staged.bytes);
        let peak_limit = limit + above_limit;
        let peak_headroom = peak_limit.saturating_sub(taken);
        keys.headroom = Headroom(limit.saturating_sub(before).min(peak_headroom));
        keys.peak_headroom = peak_headroom.max(copies_min);
        if let Command::Scripted(Scripted::Load { text, .. }) = command {
            keys.headroom.take(text.len() as u64)?;
            limit -= text.len() as u64;
        }
        match command.scope() {
            // A dry run must change nothing beside its stage.
            Scope::Metadata | Scope::Cleanup | Scope::Control | Scope::Preamble => {}
            // The real run reports these as malformed.
            Scope::Envelope(_) => {}
            Scope::NamedKeys | Scope::AllKeys(_) if !command.is_write() => {}
            Scope::NamedKeys | Scope::AllKeys(_) => {
                if has_budget {
                    budget.admit(&command)?;
                }
                let may_grow = Estimate::new(&keys).next(&command).growth > 0;
                keys.accounting.rewritten = 0;
                keys.accounting.unnamed_bytes = 0;
                let copies_max = peak_limit.saturating_sub(real.used()).max(copies_min);
                let left = copies_max.saturating_sub(staged.bytes_beside(&command));
                let copy_limit = if real.level.rules().has_work_budgets {
                    CopyLimit::Bytes(left)
                } else if staged.knows_counts(&command, real, &keys) {
                    CopyLimit::Compatible(left)
                } else {
                    CopyLimit::None
                };
                keys.copies.as_mut().expect("it was set above").begin_write(copy_limit);
                keys.wait_for_memory();
                let outcome = keys.write(&command, Origin::Client, &mut EntryLimits::default());
                let is_refused = outcome == Outcome::OUT_OF_MEMORY;
                if is_refused || may_grow && keys.used() > limit.max(before) {
                    return Err(Failure::OUT_OF_MEMORY);
                }
                budget.spend(&command, keys.work.take());
                staged.follow(&command, real, &keys);
                if staged.bytes > copies_max {
                    return Err(Failure::OUT_OF_MEMORY);
                }
            }
        }
    }
    Ok(keys.used().saturating_sub(real.used()))
}

/// The memory of the values on the stage of a dry run, as far as the store does not share it.
///
/// The real figure depends on a node's pages and chunks, which differ after a restart. This one
/// follows from the sizes alone, so all replicas count alike.
#[derive(Default)]
struct Staged<'c> {
    by_key: BTreeMap<&'c [u8], StagedValue>,
    /// The sum of their bytes, and of the copies of values that no command names.
    bytes: u64,
}

#[derive(Clone, Copy)]
struct StagedValue {
    /// The number of its elements.
    count: u64,
    /// The bytes that the store does not share.
    bytes: u64,
}

impl<'c> Staged<'c> {
    /// The bytes of the values that a command does not name.
    fn bytes_beside(&self, command: &Command<'c>) -> u64 {
        let mut bytes = self.bytes;
        command.for_each_key(&mut |key| {
            bytes = bytes.saturating_sub(self.by_key.get(key).map_or(0, |value| value.bytes));
        });
        bytes
    }

    /// True if [`Staged::follow`] will see each element that a command removes. After SWAPDB it
    /// compares with the count of another value.
    fn knows_counts(
        &self,
        command: &Command<'c>,
        real: &BatchKeyspace<'_>,
        dry_run: &BatchKeyspace<'_>,
    ) -> bool {
        let mut knows_all = true;
        command.for_each_key(&mut |key| {
            let known = self.by_key.get(key).map_or_else(|| real.size(key).count, |it| it.count);
            knows_all &= known == dry_run.size(key).count;
        });
        knows_all
    }

    /// Counts the values that a command has just written in `dry_run`. `real` has not changed.
    fn follow(
        &mut self,
        command: &Command<'c>,
        real: &BatchKeyspace<'_>,
        dry_run: &BatchKeyspace<'_>,
    ) {
        let footprint = command.footprint();
        let computed = footprint.destination;
        let mut changed = footprint.elements as u64;
        // Older programs go by the footprint alone, and all replicas must refuse the same writes.
        if real.level.rules().has_work_budgets {
            changed = changed.max(dry_run.accounting.rewritten);
            self.bytes += dry_run.accounting.unnamed_bytes;
        }
        let moved = match command {
            Command::Move(Move { from, .. }) => self.by_key.get(from).copied(),
            _ => None,
        };
        command.for_each_key(&mut |key| {
            let Some(staged) = dry_run.stage.as_ref().and_then(|stage| stage.get(key)) else {
                return;
            };
            let Size { count, weight, .. } = dry_run.size(key);
            let discount = staged.weight_discount().at(real.level.rules());
            // A value that has expired has no weight.
            let weight = weight.saturating_sub(discount);
            // The first change copies all of a small collection.
            let (first, each) = match staged.object().filter(|_| count > 0) {
                None => (0, COPY_PER_EDIT),
                Some(object) => (SMALL_LEN_MAX, object.copied_per_element() as u64),
            };
            let copied = match command {
                _ if computed == Some(key) => weight,
                Command::Move(_) => moved.map_or(first + each, |moved| moved.bytes),
                _ => {
                    let unchanged = || StagedValue { count: real.size(key).count, bytes: first };
                    let before = self.by_key.get(key).copied().unwrap_or_else(unchanged);
                    before.bytes + changed.max(count.abs_diff(before.count)) * each
                }
            };
            let after = StagedValue { count, bytes: copied.min(weight) };
            self.bytes += after.bytes;
            self.bytes -= self.by_key.insert(key, after).map_or(0, |before| before.bytes);
        });
    }
}
