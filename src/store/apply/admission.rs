//! Refuses the writes of an entry that would pass its memory limit.
//!
//! The decision depends on the entry and on the replicated state alone, so all replicas refuse the
//! same commands, and again at each start. A command, a transaction or the effects of a script are
//! judged whole, before the first write:
//!
//! 1. At the soft limit, commands that add data are refused. As in Redis, a command that begins
//!    below it may end above it.
//! 2. If the estimate of their memory ([`Estimate`]) stays within the hard limit, the commands run.
//! 3. The estimate is an upper bound, and a union of equal sets is far below it. So the commands
//!    get a dry run on a stage that is thrown away. They run if the dry run has stayed within the
//!    hard limit. Pushes and pops that it would certainly admit skip it (`queue_bound.rs`).
//!
//! Until a transaction ends, readers see the values that it replaces, so each changed value is in
//! memory twice. These copies count against the hard limit too. So does the working memory of a
//! JSON path. The growth of prepared transactions counts as data, because no limit can refuse their
//! writes later.
//!
//! From feature level 10 on, the limit also has the size at which the process of a member is full.
//! No write may pass that either. Copies and working memory may pass the hard limit, by up to half
//! of the memory that the process has left.
//!
//! With tiering, the memory of a write must also fit a third limit (`load_limit.rs`).
//!
//! The same dry run refuses a transaction that passes its [`WorkBudget`].
//!
//! A short command below the soft limit pays one comparison for this. These rules and their figures
//! decide the results of entries, so each change of them needs a new feature level.

use std::collections::BTreeSet;

use nodesync_base::types::{Database, Failure, Outcome, Rejected};
use nodesync_commands::{Command, CostFlags, Estimate, Sizes};

use super::capacity::Capacity;
use super::dry_run::dry_run;
use super::entry_limits::EntryLimits;
use super::keep_ahead::as_applied;
use super::keyspace::BatchKeyspace;
use super::linked_keys::may_recompute_long;
use super::load_limit::LoadBytes;
use super::queue_bound::queue_bound;
use super::work_budget::WorkBudget;

/// The most growth for each byte of a command that does not amplify. An HSET of 20 bytes may make a
/// small hash of 64 kB a large one.
pub(super) const GROWTH_PER_BYTE: u64 = 2 << 10;

/// A JSON path does at least this much work for each byte of its working memory.
const WORK_PER_WORKING_BYTE: u64 = 8;

/// Effects reserve their estimated growth if it exceeds their length by no more than this.
pub(super) const ESTIMATE_SLACK_BYTES: u64 = 4 << 10;

/// The figures that admission needs, and that some writes ask for while they run.
impl BatchKeyspace<'_> {
    /// The size of the data.
    fn stored(&self) -> u64 {
        let totals = &self.accounting.totals;
        if self.level.rules().has_deletion_history {
            totals.bytes_at(self.level)
        } else {
            totals.stats.memory_with_tombstones()
        }
    }

    /// The size that the limit bounds.
    pub(super) fn used(&self) -> u64 {
        self.stored() + self.store.groups.locks.reserved_bytes()
    }

    /// The limit of the entry, beside the present size of the data.
    #[inline]
    pub fn capacity(&self) -> Capacity {
        Capacity::new(self.memory_limit, self.used())
    }

    /// The working memory of the current write.
    pub fn working_bytes_max(&self) -> u64 {
        if !self.level.rules().has_work_budgets {
            return u64::MAX;
        }
        // A transaction was judged whole, and must not fail halfway. Only its dry run has a bound.
        match self.stage {
            Some(_) => self.headroom.0.max(self.peak_headroom),
            None => self.capacity().copies_max(),
        }
    }

    /// True if a write may copy this many bytes of values that it does not name.
    pub fn admits_copies(&self, bytes: u64) -> bool {
        // Level 9 assumes an earlier copy on the stage, although the dry run counts each one.
        let counts_twice = self.stage.is_some() && !self.level.rules().swaps_in_place;
        let bytes = if counts_twice { 2 * bytes } else { bytes };
        !self.level.rules().has_work_budgets
            || bytes <= self.working_bytes_max().min(self.capacity().copies_max())
    }

    /// Frees this entry's garbage if the process could not hold it beside all the data that the
    /// limit allows now. Call it before commands that may add much data. It changes no result.
    pub fn free_garbage_if_short(&mut self) {
        // Twice, because the allocator rounds values up.
        if self.accounting.garbage.is_large()
            && self.memory_limit.is_set()
            && self.capacity().free() > self.store.working_memory().overdraft() as u64 / 2
        {
            std::mem::take(&mut self.accounting.garbage).free(&mut self.accounting.garbage);
        }
    }
}

/// Why a write may not run in its entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// It would pass a limit on memory or on loads.
    OutOfMemory,
    /// It needs only an entry that has loaded less.
    EntryIsFull,
    /// It would pass the quota of a database.
    Quota(QuotaRefusal),
}

/// Why a quota keeps a write from running.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum QuotaRefusal {
    OverQuota(Database),
    /// The write fits once this database has evicted keys.
    AwaitsEviction(Database),
}

impl QuotaRefusal {
    /// The outcome of refused effects. `retry` is the outcome that makes their node run them again.
    pub fn outcome_or(self, retry: Outcome) -> Outcome {
        match self {
            QuotaRefusal::OverQuota(database) => Rejected::OverQuota(database).into(),
            QuotaRefusal::AwaitsEviction(_) => retry,
        }
    }
}

/// Whether a write stays within the hard limit, as far as its kind tells.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fit {
    Certain,
    /// [`WriteAdmission::measure`] must decide.
    Unknown,
}

/// Judges writes before they run.
///
/// Invariant: it only reads the keyspace, so a refusal leaves no trace there. It counts the loads
/// of the judged writes against their entry.
#[derive(Clone, Copy)]
pub(crate) struct WriteAdmission<'b> {
    keys: &'b BatchKeyspace<'b>,
    limits: &'b EntryLimits,
}

impl<'b> WriteAdmission<'b> {
    #[inline]
    pub fn new(keys: &'b BatchKeyspace<'b>, limits: &'b EntryLimits) -> WriteAdmission<'b> {
        WriteAdmission { keys, limits }
    }

    /// True if writes have outrun eviction, so that a refused one may fit a moment later.
    pub fn awaits_eviction(self) -> bool {
        self.keys.level.rules().retries_after_eviction && self.keys.capacity().is_eviction_behind()
    }

    /// The outcome of the encoded effects of scripts for which there is no memory. They are not
    /// sent back: eviction may delete keys that the scripts have read.
    #[cold]
    pub fn effects_refusal(self, commands: &[u8]) -> Outcome {
        let may_fit_later = self.awaits_eviction() && Command::any_grows(commands);
        if may_fit_later { Outcome::AWAITS_EVICTION } else { self.keys.capacity().oom_outcome() }
    }

    /// Checks a single write against the soft limit and the limit on loads.
    #[inline]
    pub fn check(self, command: &Command<'_>) -> Result<Fit, Refusal> {
        if !self.keys.memory_limit.is_set() {
            return Ok(Fit::Certain);
        }
        let flags = command.cost_flags();
        let is_full = self.keys.capacity().is_full();
        if is_full && flags.grows {
            return Err(Refusal::OutOfMemory);
        }
        if self.keys.memory_limit.is_tiered() {
            self.admit_loads(command, flags.amplifies)?;
        }
        Ok(if is_full || flags.amplifies { Fit::Unknown } else { Fit::Certain })
    }

    /// Checks that a single write may load its values in this entry.
    #[inline(never)]
    fn admit_loads(self, command: &Command<'_>, amplifies: bool) -> Result<(), Refusal> {
        let limit = self.keys.memory_limit;
        let loads = LoadBytes::of(self.keys, command);
        if loads.all > limit.load_max() {
            return Err(Refusal::OutOfMemory);
        }
        let built = if amplifies { Estimate::new(self.keys).next(command).growth } else { 0 };
        let bytes = loads.new.saturating_add(built);
        if self.limits.try_load(bytes, limit) { Ok(()) } else { Err(Refusal::EntryIsFull) }
    }

    /// Checks a single write against the hard limit: by its estimate, or else by a dry run.
    pub fn measure(self, command: &Command<'_>) -> Result<(), Refusal> {
        let fits = self.keys.capacity().fits(Estimate::new(self.keys).next(command).memory())
            || dry_run(self.keys, [command.clone()].into_iter(), false).is_ok();
        if fits { Ok(()) } else { Err(Refusal::OutOfMemory) }
    }

    /// Checks that the encoded commands of a transaction may run.
    pub fn admit_transaction(self, commands: &[u8], has_budget: bool) -> Result<(), Failure> {
        let decoded = Command::decode_all(commands).map_while(Result::ok);
        self.admit_all(commands, false, has_budget, decoded)
    }

    /// True if the encoded effects of scripts may run. With `allows_oom` only the hard limit holds.
    pub fn admits_effects(self, commands: &[u8], allows_oom: bool) -> bool {
        // No budget of work applies: the scripts have met their own limit when they ran.
        !self.keys.memory_limit.is_set()
            || self.admit_all(commands, allows_oom, false, self.as_applied(commands)).is_ok()
    }

    /// True if the effects of scripts fit so well that they need neither estimate nor dry run.
    pub fn obviously_fits(self, decoded: &[Command<'_>], encoded: &[u8]) -> bool {
        // The work of an edit such as LREM needs no working memory.
        let is_plain = |command: &Command<'_>| {
            let flags = command.cost_flags();
            !flags.amplifies && (!flags.takes_long || matches!(command, Command::EditCollection(_)))
        };
        let capacity = self.keys.capacity();
        let growth_max = encoded.len() as u64 * GROWTH_PER_BYTE;
        self.keys.level.rules().has_pipelines
            && !capacity.is_full()
            // Even a copy of all data fits beside that growth.
            && capacity.fits(self.keys.used().saturating_add(growth_max))
            && decoded.iter().all(is_plain)
    }

    /// The memory to reserve for encoded effects that are admitted now, and written later.
    pub fn reservation_for(self, effects: &[u8]) -> u64 {
        if !self.keys.level.rules().has_reservations || !self.keys.memory_limit.is_set() {
            return 0;
        }
        let estimate =
            Estimate::new(self.keys).all(effects).growth.min(self.keys.capacity().free());
        if estimate <= effects.len() as u64 + ESTIMATE_SLACK_BYTES {
            return estimate;
        }
        // An estimate may be far too high, and other writes would get OOM for it.
        dry_run(self.keys, self.as_applied(effects), false).unwrap_or(estimate)
    }

    /// Decodes effects as they would be applied now.
    fn as_applied<'c>(self, effects: &'c [u8]) -> impl Iterator<Item = Command<'c>> {
        as_applied(effects, self.keys.accounting.time())
    }

    /// `decoded` are the `commands` as they would be applied.
    fn admit_all<'c>(
        self,
        commands: &[u8],
        allows_oom: bool,
        has_budget: bool,
        decoded: impl Iterator<Item = Command<'c>>,
    ) -> Result<(), Failure> {
        let flags = Command::cost_flags_of_all(commands);
        if flags.grows && !allows_oom && self.keys.capacity().is_full() {
            return Err(Failure::OUT_OF_MEMORY);
        }
        let certainly_fits = if self.keys.memory_limit.is_tiered() {
            let loads = LoadBytes::of_all(self.keys, commands);
            if loads.all > self.keys.memory_limit.load_max() {
                return Err(Failure::OUT_OF_MEMORY);
            }
            let growth = self.growth_of(commands, flags);
            let built = if flags.amplifies { growth } else { 0 };
            self.limits.count_load(loads.new.saturating_add(built), self.keys.memory_limit);
            // A transaction copies no page that it has not loaded.
            self.keys.capacity().fits(growth.saturating_add(loads.all))
        } else {
            !self.keys.memory_limit.is_set() || self.fits_by_estimate(commands, flags)
        };
        let needs_dry_run = !certainly_fits
            || flags.takes_long && self.may_pass_budgets(commands, has_budget)
            || flags.recomputes && has_budget && may_recompute_long(self.keys, commands);
        if needs_dry_run { dry_run(self.keys, decoded, has_budget).map(drop) } else { Ok(()) }
    }

    /// True if these encoded commands may have a write that needs too much working memory, or
    /// (with `has_budget`) one that finds the budget of work spent.
    fn may_pass_budgets(self, commands: &[u8], has_budget: bool) -> bool {
        if !self.keys.level.rules().has_work_budgets {
            return false;
        }
        let mut estimate = Estimate::new(self.keys);
        let mut budget = WorkBudget::default();
        let mut writes =
            Command::decode_all(commands).map_while(Result::ok).filter(Command::is_write);
        writes.any(|write| {
            let is_refused = has_budget && budget.admit(&write).is_err();
            let work = estimate.next(&write).work;
            budget.spend(&write, work);
            // No estimate knows the copies of SWAPDB.
            let has_unknown_copies =
                self.keys.memory_limit.is_set() && matches!(write, Command::SwapDb(_));
            is_refused
                || has_unknown_copies
                || work / WORK_PER_WORKING_BYTE > self.keys.working_bytes_max()
        })
    }

    /// The most memory that these encoded commands add, or need while they run.
    fn growth_of(self, commands: &[u8], flags: CostFlags) -> u64 {
        let by_length = commands.len() as u64 * GROWTH_PER_BYTE;
        if !flags.amplifies && self.keys.capacity().fits(by_length) {
            return by_length;
        }
        Estimate::new(self.keys).all(commands).memory()
    }

    /// True if the growth and the copies of these encoded commands certainly fit.
    fn fits_by_estimate(self, commands: &[u8], flags: CostFlags) -> bool {
        let growth = self.growth_of(commands, flags);
        // If a copy of all data would fit, the written keys need not be weighed.
        self.keys.capacity().fits(growth.saturating_add(self.keys.used()))
            || self.keys.capacity().fits(growth.saturating_add(self.weight_of_written(commands)))
            || queue_bound(self.keys, commands, flags)
                .is_some_and(|bytes| self.keys.capacity().fits(bytes))
    }

    /// The weight of the values that the writes among these encoded commands name, or reach by
    /// links. No transaction copies more.
    fn weight_of_written(self, commands: &[u8]) -> u64 {
        let weight = |key: &[u8]| self.keys.size(key).weight;
        let mut named = BTreeSet::new();
        let mut linked = 0;
        for command in Command::decode_all(commands).map_while(Result::ok).filter(Command::is_write)
        {
            command.for_each_key(&mut |key| _ = named.insert(key));
            linked += self.keys.linked_keys(&command).iter().map(|key| weight(key)).sum::<u64>();
        }
        linked + named.into_iter().map(weight).sum::<u64>()
    }
}

#[cfg(test)]
mod tests {
    use nodesync_base::types::{MemoryLimit, Record, Version};

    use super::*;
    use crate::Writer;
    use crate::accounting::keyspace::Accounting;
    use crate::apply::purpose::Purpose;
    use crate::testing::requests::encoded;

    #[test]
    fn at_the_soft_limit_only_a_write_that_adds_data_is_refused() {
        let store = Writer::new().store();
        let mut accounting = Accounting::default();
        accounting.add(&Record::new(Version(1), b"old", Some(&[0; 100])));
        let mut keys = BatchKeyspace::new(&store, &mut accounting, Purpose::DryRun);
        let used = keys.used();
        let limits = EntryLimits::default();
        for (soft, request, expected) in [
            (used + 1, "SET k v", Ok(Fit::Certain)),
            (used, "SET k v", Err(Refusal::OutOfMemory)),
            (used, "DEL k", Ok(Fit::Unknown)),
        ] {
            keys.memory_limit = MemoryLimit { soft, hard: 1 << 20, ..MemoryLimit::NONE };
            let bytes = encoded(request);
            let command = Command::decode_all(&bytes).next().unwrap().unwrap();
            assert_eq!(WriteAdmission::new(&keys, &limits).check(&command), expected, "{request}");
        }
    }
}
