//! Refuses the writes of an entry that would pass its [`MemoryLimit`].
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
//!    hard limit.
//!
//! Until a transaction ends, readers see the values that it replaces, so each changed value is in
//! memory twice. These copies count against the hard limit too. So does the working memory of a
//! JSON path. The growth of prepared transactions counts as data, because no limit can refuse their
//! writes later.
//!
//! With tiering, the memory of a write must also fit a third limit (`load_limit.rs`).
//!
//! The same dry run refuses a transaction that passes its [`WorkBudget`].
//!
//! A short command below the soft limit pays one comparison for this. These rules and their figures
//! decide the results of entries, so each change of them needs a new feature level.

use std::collections::{BTreeMap, BTreeSet};

use nodesync_base::types::{CHUNKED_LEN_MIN, Failure, MemoryLimit, Outcome, Rejected};
use nodesync_commands::{
    Command, CostFlags, Estimate, Headroom, Move, SMALL_LEN_MAX, Scope, Scripted, Size, Sizes,
};

use super::batch::{Batch, keep_ahead};
use super::work_budget::WorkBudget;
use crate::accounting::copy_account::CopyLimit;

/// The most growth for each byte of a command that does not amplify. An HSET of 20 bytes may make a
/// small hash of 64 kB a large one.
const GROWTH_PER_BYTE: u64 = 2 << 10;

/// The copies that a transaction may hold however full the store is: workers must drain their
/// queues.
pub(crate) const COPIES_MIN: u64 = 16 << 20;

/// The working memory that a command may take however full the store is.
const WORKING_BYTES_MIN: u64 = 16 << 20;

/// A JSON path does at least this much work for each byte of its working memory.
const WORK_PER_WORKING_BYTE: u64 = 8;

/// Effects reserve their estimated growth if it exceeds their length by no more than this.
const ESTIMATE_SLACK_BYTES: u64 = 4 << 10;

/// A leader may refuse the part of a long value already at the soft limit less this share, …
const FULL_MARGIN_PARTS: u64 = 16;

/// … or less this many bytes.
const FULL_MARGIN_MIN: u64 = 1 << 20;

/// The copied bytes for each change of a string: all of a short one, or a chunk of a long one.
pub(crate) const COPY_PER_EDIT: u64 = 32 << 10;
const _: () = assert!(CHUNKED_LEN_MIN as u64 <= COPY_PER_EDIT);

impl Batch<'_> {
    /// The size of the data.
    fn stored(&self) -> u64 {
        let stats = &self.accounting.totals.stats;
        if self.level.rules().has_deletion_history {
            stats.memory()
        } else {
            stats.memory_with_tombstones()
        }
    }

    /// The size that the limit bounds.
    fn used(&self) -> u64 {
        self.stored() + self.store.reserved_bytes()
    }

    /// The bytes that are left below the hard limit.
    fn room(&self) -> u64 {
        self.limit.hard.saturating_sub(self.used())
    }

    /// The part of these that one write may take.
    fn free(&self) -> u64 {
        self.room().min(self.limit.load_max())
    }

    /// The working memory of the current write.
    pub fn working_bytes_max(&self) -> u64 {
        if !self.level.rules().has_work_budgets {
            return u64::MAX;
        }
        // A transaction was judged whole, and must not fail halfway. Only its dry run has a bound.
        let bytes = if self.stage.is_some() { self.headroom.0 } else { self.free() };
        bytes.max(WORKING_BYTES_MIN)
    }

    /// True if a write may copy this many bytes of values that it does not name.
    pub fn admits_copies(&self, bytes: u64) -> bool {
        // The stage may hold an earlier copy of them.
        let bytes = if self.stage.is_some() { 2 * bytes } else { bytes };
        !self.level.rules().has_work_budgets
            || bytes <= self.working_bytes_max().min(self.copies_max())
    }

    /// The most bytes of copies that the limit allows now.
    pub fn copies_max(&self) -> u64 {
        self.free().max(COPIES_MIN)
    }

    /// True if writes have outrun eviction, so that a refused one may fit a moment later.
    pub fn awaits_eviction(&self) -> bool {
        // A leader that can evict logs no soft limit (`replica/eviction.rs`).
        let can_evict = self.limit.soft == u64::MAX;
        // Eviction frees only the reserve. A write that needs more would wait in vain.
        self.level.rules().retries_after_eviction
            && can_evict
            && self.room() < self.limit.least_reserve()
    }

    /// The outcome of a command or a transaction for which there is no memory.
    #[cold]
    pub fn memory_refusal(&mut self, command: &Command<'_>) -> Outcome {
        // The leader holds only a command that grows back until it has evicted.
        if std::mem::take(&mut self.is_deferred) || self.awaits_eviction() && command.grows() {
            return self.send_back(command);
        }
        self.oom_outcome()
    }

    /// True if only the bound on loads can have refused a write.
    fn has_room_for_any_load(&self) -> bool {
        self.limit.is_tiered()
            && self.used() < self.limit.soft
            && self.room() >= self.limit.load_max()
    }

    /// The outcome of refused writes, which names the limit that they have met.
    pub fn oom_outcome(&self) -> Outcome {
        if self.has_room_for_any_load() {
            Rejected::TooMuchToLoad.into()
        } else {
            self.limit.refusal().into()
        }
    }

    /// The outcome of the encoded effects of scripts for which there is no memory. They are not
    /// sent back: eviction may delete keys that the scripts have read.
    #[cold]
    pub fn effects_refusal(&self, commands: &[u8]) -> Outcome {
        let may_fit_later = self.awaits_eviction() && Command::any_grows(commands);
        if may_fit_later { Outcome::AWAITS_EVICTION } else { self.oom_outcome() }
    }

    /// True if a single write may run.
    #[inline]
    pub fn admits(&mut self, command: &Command<'_>) -> bool {
        if !self.limit.is_set() {
            return true;
        }
        let (flags, is_full) = (command.cost_flags(), self.used() >= self.limit.soft);
        if !is_full && !flags.amplifies {
            return !self.limit.is_tiered() || self.admits_loads(command, false);
        }
        !(is_full && flags.grows)
            && (!self.limit.is_tiered() || self.admits_loads(command, flags.amplifies))
            && self.has_memory_for(command)
    }

    /// True if a single write may load its values in this entry.
    #[inline(never)]
    fn admits_loads(&mut self, command: &Command<'_>, amplifies: bool) -> bool {
        let loads = self.loads_of(command);
        if loads.all > self.limit.load_max() {
            return false;
        }
        let built = if amplifies { Estimate::new(&*self).next(command).growth } else { 0 };
        let bytes = loads.new.saturating_add(built);
        self.is_deferred = bytes > 0 && self.has_loaded_its_share();
        self.count_load(bytes);
        !self.is_deferred
    }

    /// Frees this entry's garbage if the process could not hold it beside all the data that the
    /// limit allows now. Call it before commands that may add much data. It changes no result.
    pub fn free_garbage_if_short(&mut self) {
        // Twice, because the allocator rounds values up.
        if self.accounting.garbage.is_large()
            && self.limit.is_set()
            && self.free() > self.store.working_memory().free_in_process() as u64 / 2
        {
            std::mem::take(&mut self.accounting.garbage).free(&mut self.accounting.garbage);
        }
    }

    fn has_memory_for(&mut self, command: &Command<'_>) -> bool {
        self.free_garbage_if_short();
        self.fits(Estimate::new(&*self).next(command).memory())
            || self.dry_run([command.clone()].into_iter(), false).is_ok()
    }

    /// Checks that the encoded commands of a transaction may run.
    pub fn admit_transaction(&self, commands: &[u8], has_budget: bool) -> Result<(), Failure> {
        let decoded = Command::decode_all(commands).map_while(Result::ok);
        self.admit_all(commands, false, has_budget, decoded)
    }

    /// True if the encoded effects of scripts may run. With `allows_oom` only the hard limit holds.
    pub fn admits_effects(&self, commands: &[u8], allows_oom: bool) -> bool {
        // Their first run has bounded their work.
        !self.limit.is_set()
            || self.admit_all(commands, allows_oom, false, self.as_applied(commands)).is_ok()
    }

    /// True if the effects of scripts fit so well that they need neither estimate nor dry run.
    pub fn has_ample_room(&self, decoded: &[Command<'_>], encoded: &[u8]) -> bool {
        // The work of an edit such as LREM needs no working memory.
        let is_plain = |command: &Command<'_>| {
            let flags = command.cost_flags();
            !flags.amplifies && (!flags.takes_long || matches!(command, Command::EditCollection(_)))
        };
        self.level.rules().has_pipelines
            && self.used() < self.limit.soft
            && self.fits(self.used().saturating_add(encoded.len() as u64 * GROWTH_PER_BYTE))
            && decoded.iter().all(is_plain)
    }

    /// The memory to reserve for encoded effects that are admitted now, and written later.
    pub fn reservation_for(&self, effects: &[u8]) -> u64 {
        if !self.level.rules().has_reservations || !self.limit.is_set() {
            return 0;
        }
        let estimate = Estimate::new(self).all(effects).growth.min(self.free());
        if estimate <= effects.len() as u64 + ESTIMATE_SLACK_BYTES {
            return estimate;
        }
        // An estimate may be far too high, and other writes would get OOM for it.
        self.dry_run(self.as_applied(effects), false).unwrap_or(estimate)
    }

    /// Judges a long value before its first part is staged. Returns the room for it below the soft
    /// limit, unless it is refused. Other transfers have yet to bring `awaited` bytes, which count
    /// too: values that cannot all fit would only starve each other.
    pub fn admit_staging(&self, weight: u64, awaited: u64, allows_oom: bool) -> Option<u64> {
        let (MemoryLimit { soft, hard, .. }, all) = (self.limit, awaited.saturating_add(weight));
        let room = soft.saturating_sub(self.used().saturating_add(awaited));
        let is_admitted = if soft == u64::MAX {
            // A leader that logs no soft limit evicts while the parts come.
            all.saturating_add(self.store.reserved_bytes()) <= hard
        } else {
            // Like any write, the awaited bytes need their length again in the log. Without that
            // room all transfers would wait for snapshots halfway, and might all time out.
            (allows_oom || room > awaited) && self.fits(all.saturating_add(awaited))
        };
        is_admitted.then_some(room.saturating_sub((soft / FULL_MARGIN_PARTS).max(FULL_MARGIN_MIN)))
    }

    /// The limit for the writes of a transaction that has staged this many bytes. They were
    /// admitted and are reserved, so they must not count again.
    pub fn limit_beside(&self, staged: u64) -> MemoryLimit {
        let hard = self.limit.hard.max(self.used()).saturating_add(staged);
        MemoryLimit { soft: self.limit.soft.saturating_add(staged), hard, ..self.limit }
    }

    /// Decodes effects as they would be applied now.
    fn as_applied<'c>(&self, effects: &'c [u8]) -> impl Iterator<Item = Command<'c>> {
        Command::decode_all(effects).map_while(Result::ok).map(|mut command| {
            keep_ahead(&mut command, self.accounting.time());
            command
        })
    }

    /// `decoded` are the `commands` as they would be applied.
    fn admit_all<'c>(
        &self,
        commands: &[u8],
        allows_oom: bool,
        has_budget: bool,
        decoded: impl Iterator<Item = Command<'c>>,
    ) -> Result<(), Failure> {
        let flags = Command::cost_flags_of_all(commands);
        if flags.grows && !allows_oom && self.used() >= self.limit.soft {
            return Err(Failure::OUT_OF_MEMORY);
        }
        let certainly_fits = if self.limit.is_tiered() {
            let loads = self.loads_of_all(commands);
            if loads.all > self.limit.load_max() {
                return Err(Failure::OUT_OF_MEMORY);
            }
            let growth = self.growth_of(commands, flags);
            self.count_load(loads.new.saturating_add(if flags.amplifies { growth } else { 0 }));
            // A transaction copies no page that it has not loaded.
            self.fits(growth.saturating_add(loads.all))
        } else {
            !self.limit.is_set() || self.fits_by_estimate(commands, flags)
        };
        let needs_dry_run = !certainly_fits
            || flags.takes_long && self.may_pass_budgets(commands, has_budget)
            || flags.recomputes && has_budget && self.may_recompute_long(commands);
        if needs_dry_run { self.dry_run(decoded, has_budget).map(drop) } else { Ok(()) }
    }

    /// True if these encoded commands may have a write that needs too much working memory, or
    /// (with `has_budget`) one that finds the budget of work spent.
    fn may_pass_budgets(&self, commands: &[u8], has_budget: bool) -> bool {
        if !self.level.rules().has_work_budgets {
            return false;
        }
        let (mut estimate, mut budget) = (Estimate::new(self), WorkBudget::default());
        let mut writes =
            Command::decode_all(commands).map_while(Result::ok).filter(Command::is_write);
        writes.any(|write| {
            let is_refused = has_budget && budget.admit(&write).is_err();
            let work = estimate.next(&write).work;
            budget.spend(&write, work);
            // No estimate knows the copies of SWAPDB.
            let has_unknown_copies = self.limit.is_set() && matches!(write, Command::SwapDb(_));
            is_refused
                || has_unknown_copies
                || work / WORK_PER_WORKING_BYTE > self.working_bytes_max()
        })
    }

    /// The most memory that these encoded commands add, or need while they run.
    fn growth_of(&self, commands: &[u8], flags: CostFlags) -> u64 {
        let by_length = commands.len() as u64 * GROWTH_PER_BYTE;
        if !flags.amplifies && self.fits(by_length) {
            return by_length;
        }
        Estimate::new(self).all(commands).memory()
    }

    /// True if the growth and the copies of these encoded commands certainly fit.
    fn fits_by_estimate(&self, commands: &[u8], flags: CostFlags) -> bool {
        let growth = self.growth_of(commands, flags);
        // While all data could be copied, no key needs a look.
        self.fits(growth.saturating_add(self.used()))
            || self.fits(growth.saturating_add(self.weight_of_written(commands)))
    }

    /// The weight of the values that the writes among these encoded commands name, or reach by
    /// links. No transaction copies more.
    fn weight_of_written(&self, commands: &[u8]) -> u64 {
        let (mut keys, mut linked) = (BTreeSet::new(), 0);
        for command in Command::decode_all(commands).map_while(Result::ok).filter(Command::is_write)
        {
            command.for_each_key(&mut |key| _ = keys.insert(key));
            linked += self.linked_keys(&command).iter().map(|it| self.size(it).weight).sum::<u64>();
        }
        linked + keys.into_iter().map(|key| self.size(key).weight).sum::<u64>()
    }

    /// True if this many more bytes stay within the hard limit. No bytes always do.
    pub fn fits(&self, bytes: u64) -> bool {
        bytes <= self.free()
    }

    /// Runs the writes among `commands` on a stage and an account of their own. Returns their
    /// growth, unless one has passed the hard limit, or (with `has_budget`) the budget of work.
    fn dry_run<'c>(
        &self,
        commands: impl Iterator<Item = Command<'c>>,
        has_budget: bool,
    ) -> Result<u64, Failure> {
        let mut accounting = self.accounting.for_dry_run();
        let mut batch = Batch::new(self.store, &mut accounting, None, false);
        // Only a rehearsal has a stage here.
        batch.stage = Some(self.stage.clone().unwrap_or_default());
        (batch.throttle, batch.level) = (self.throttle, self.level);
        // Above the limit, a script that deletes a job may still add less than it has freed.
        let mut limit = self.used() + self.free();
        let (mut staged, mut budget) = (Staged::default(), WorkBudget::default());
        for command in commands {
            let before = batch.used();
            // The values that a transaction replaces stay in memory until its end.
            let taken = before.max(self.used() + staged.bytes);
            batch.headroom = Headroom(limit.saturating_sub(taken));
            if let Command::Scripted(Scripted::Load { text, .. }) = command {
                batch.headroom.take(text.len() as u64)?;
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
                    let may_grow = Estimate::new(&batch).next(&command).growth > 0;
                    (batch.accounting.rewritten, batch.accounting.unnamed_bytes) = (0, 0);
                    let copies_max = limit.saturating_sub(self.used()).max(COPIES_MIN);
                    let left = copies_max.saturating_sub(staged.bytes_beside(&command));
                    batch.accounting.copies.limit = if self.level.rules().has_work_budgets {
                        CopyLimit::Bytes(left)
                    } else if staged.knows_counts(&command, self, &batch) {
                        CopyLimit::Compatible(left)
                    } else {
                        CopyLimit::None
                    };
                    let is_refused = batch.write(&command) == Outcome::OUT_OF_MEMORY;
                    if is_refused || may_grow && batch.used() > limit.max(before) {
                        return Err(Failure::OUT_OF_MEMORY);
                    }
                    budget.spend(&command, batch.work.take());
                    staged.follow(&command, self, &batch);
                    if staged.bytes > copies_max {
                        return Err(Failure::OUT_OF_MEMORY);
                    }
                }
            }
        }
        Ok(batch.used().saturating_sub(self.used()))
    }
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
    fn knows_counts(&self, command: &Command<'c>, real: &Batch<'_>, dry_run: &Batch<'_>) -> bool {
        let mut knows_all = true;
        command.for_each_key(&mut |key| {
            let known = self.by_key.get(key).map_or_else(|| real.size(key).count, |it| it.count);
            knows_all &= known == dry_run.size(key).count;
        });
        knows_all
    }

    /// Counts the values that a command has just written in `dry_run`. `real` has not changed.
    fn follow(&mut self, command: &Command<'c>, real: &Batch<'_>, dry_run: &Batch<'_>) {
        let footprint = command.footprint();
        let (computed, mut changed) = (footprint.destination, footprint.elements as u64);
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
