//! Refuses the writes of an entry that would take a database past its quota.
//!
//! A quota follows the rules of the memory limit (`admission.rs`), which is checked first. A
//! command, a transaction or the effects of a script are judged whole, for each database that they
//! write:
//!
//! 1. At the quota, commands that add data are refused, unless the database has keys to evict.
//! 2. No write may pass [`Quota::size_max`]. Its length, its estimate or a dry run decides that.
//! 3. If eviction would make the write fit, it is sent back instead of refused. It waits at its
//!    client's node, and never in a queue at the leader, so it holds up no other client.
//!
//! The size of a database is that of its records, and the growth of its prepared transactions.
//! Writes that were promised are never judged here: merges of eventual writes, the writes of
//! prepared transactions, arriving slots, and the writes of the source of REPLICAOF.
//!
//! These rules decide the results of entries, so each change of them needs a new feature level.

use std::borrow::Borrow;
use std::collections::BTreeMap;

use nodesync_base::types::{Database, Quota, Rejected};
use nodesync_commands::{Command, Estimate};

use super::admission::{ESTIMATE_SLACK_BYTES, GROWTH_PER_BYTE, QuotaRefusal};
use super::capacity::COPIES_MIN;
use super::dry_run::dry_run_within;
use super::keep_ahead::as_applied;
use super::keyspace::BatchKeyspace;
use crate::Store;

/// A dry run stops at this multiple of the permitted growth. The memory in which a command gathers
/// its result counts there too.
const DRY_RUN_FACTOR: u64 = 4;

/// Eviction makes room for at most this many eighths of a quota. A larger write would empty its
/// database, and the evictor would then take the new key too, to regain its headroom.
const EVICTABLE_EIGHTHS: u64 = 7;

/// The bytes that writes add to each database.
pub(crate) type GrowthByDatabase = BTreeMap<Database, u64>;

/// A quota, and the state of its database.
#[derive(Clone, Copy)]
struct Usage {
    quota: Quota,
    used: u64,
    /// True if the policy allows to evict one of the database's keys.
    can_evict: bool,
}

impl Usage {
    fn refuses_growth(self) -> bool {
        self.used >= self.quota.0 && !self.can_evict
    }

    /// The bytes that a write may add now.
    fn free(self) -> u64 {
        self.quota.size_max().saturating_sub(self.used)
    }

    /// The bytes that a write may add now, or after evictions.
    fn growth_max(self) -> u64 {
        let evictable = if self.can_evict { self.quota.0 / 8 * EVICTABLE_EIGHTHS } else { 0 };
        self.free().max(evictable)
    }
}

impl BatchKeyspace<'_> {
    /// Judges writes by the quotas. `None` if no quota holds.
    #[inline]
    pub(crate) fn quotas(&self) -> Option<QuotaAdmission<'_>> {
        // A restored store begins at the first feature level, which counts its data differently.
        let holds = self.store.metadata.quotas.has_any()
            && self.level.rules().has_quotas
            && !self.store.following.is_following();
        holds.then_some(QuotaAdmission { keys: self })
    }
}

/// Judges writes before they run.
///
/// Invariant: it only reads the keyspace, and only its replicated state.
#[derive(Clone, Copy)]
pub(crate) struct QuotaAdmission<'b> {
    keys: &'b BatchKeyspace<'b>,
}

impl QuotaAdmission<'_> {
    /// Checks a single write of an entry that has `entry_len` bytes.
    #[inline(never)]
    pub fn admit(self, command: &Command<'_>, entry_len: usize) -> Result<(), QuotaRefusal> {
        self.admit_all(|| [command].into_iter(), entry_len, false)
    }

    /// Checks the encoded commands of a transaction.
    pub fn admit_transaction(self, commands: &[u8]) -> Result<(), QuotaRefusal> {
        let decoded = || Command::decode_all(commands).map_while(Result::ok);
        self.admit_all(decoded, commands.len(), false)
    }

    /// Checks the encoded effects of scripts. With `allows_oom` they may begin at the quota.
    pub fn admit_effects(self, effects: &[u8], allows_oom: bool) -> Result<(), QuotaRefusal> {
        let now = self.keys.accounting.time();
        self.admit_all(|| as_applied(effects, now), effects.len(), allows_oom)
    }

    /// Checks SWAPDB. A quota stays with its number, and the smaller database must take the other
    /// one's keys without evicting them.
    pub fn admit_swap(self, one: Database, other: Database) -> Result<(), Rejected> {
        for (to, from) in [(one, other), (other, one)] {
            let arriving = self.bytes_of(from);
            let quota = self.keys.store.metadata.quotas.of(to);
            if quota.is_some_and(|quota| arriving > quota.size_max().max(self.bytes_of(to))) {
                return Err(Rejected::OverQuota(to));
            }
        }
        Ok(())
    }

    /// The bytes to reserve in the databases with a quota, for encoded effects that are admitted
    /// now and written later.
    pub fn reservation_for(self, effects: &[u8]) -> GrowthByDatabase {
        let now = self.keys.accounting.time();
        let mut growth = self.estimate(as_applied(effects, now));
        growth.retain(|database, _| self.usage(*database).is_some());
        // An estimate may be far too high, and other writes would get OOM for it.
        if growth.values().any(|bytes| *bytes > effects.len() as u64 + ESTIMATE_SLACK_BYTES)
            && let Some(measured) = self.measure(as_applied(effects, now), &growth, u64::MAX)
        {
            growth = measured;
        }
        for (database, bytes) in &mut growth {
            *bytes = self.usage(*database).map_or(0, |usage| usage.free().min(*bytes));
        }
        growth.retain(|_, bytes| *bytes > 0);
        growth
    }

    fn bytes_of(self, database: Database) -> u64 {
        self.keys.accounting.sizes_of(database).bytes_at(self.keys.level)
    }

    fn usage(self, database: Database) -> Option<Usage> {
        let Store { metadata, groups, .. } = self.keys.store;
        let quota = metadata.quotas.of(database)?;
        let sizes = self.keys.accounting.sizes_of(database);
        Some(Usage {
            quota,
            used: sizes.bytes_at(self.keys.level) + groups.locks.reserved_in(database),
            can_evict: sizes.stats.evictable_by(metadata.policies.of(database)) > 0,
        })
    }

    /// `commands` yields the commands as they would be applied. Their byte form has at most `len`
    /// bytes.
    fn admit_all<'c, I: Iterator<Item: Borrow<Command<'c>>>>(
        self,
        commands: impl Fn() -> I,
        len: usize,
        allows_oom: bool,
    ) -> Result<(), QuotaRefusal> {
        let mut fits_by_length = true;
        for command in commands() {
            let command = command.borrow();
            // After SWAPDB a database has another size.
            fits_by_length &= !matches!(command, Command::SwapDb(_));
            let Some(database) = command.written_database() else { continue };
            let Some(usage) = self.usage(database) else { continue };
            let (flags, is_arrival) = (command.cost_flags(), moved_key(command).is_some());
            if usage.refuses_growth() && (flags.grows || is_arrival) && !allows_oom {
                return Err(QuotaRefusal::OverQuota(database));
            }
            fits_by_length &=
                !flags.amplifies && !is_arrival && len as u64 * GROWTH_PER_BYTE <= usage.free();
        }
        if fits_by_length { Ok(()) } else { self.admit_growth(commands) }
    }

    /// Checks commands by their estimate, or else by a dry run.
    fn admit_growth<'c, I: Iterator<Item: Borrow<Command<'c>>>>(
        self,
        commands: impl Fn() -> I,
    ) -> Result<(), QuotaRefusal> {
        let estimates = self.estimate(commands());
        let Some((suspect, ..)) = self.excesses(&estimates).next() else { return Ok(()) };
        let permitted = |(database, bytes): (&Database, &u64)| {
            self.usage(*database).map_or(*bytes, |usage| usage.growth_max().min(*bytes))
        };
        let permitted = estimates.iter().map(permitted).fold(0, u64::saturating_add);
        let growth_max = permitted.saturating_mul(DRY_RUN_FACTOR).saturating_add(COPIES_MIN);
        let owned = commands().map(|command| Command::clone(command.borrow()));
        let growth = self.measure(owned, &estimates, growth_max);
        let growth = growth.ok_or(QuotaRefusal::OverQuota(suspect))?;
        // No database may evict for a write that another one refuses.
        if let Some((database, ..)) =
            self.excesses(&growth).find(|(_, bytes, usage)| *bytes > usage.growth_max())
        {
            return Err(QuotaRefusal::OverQuota(database));
        }
        let mut result = Ok(());
        for (database, bytes, _) in self.excesses(&growth) {
            if self.keys.purpose.is_apply() {
                self.keys.store.metadata.quotas.want(database, bytes);
            }
            result = Err(QuotaRefusal::AwaitsEviction(database));
        }
        result
    }

    /// The databases into which their growth does not fit now.
    fn excesses(self, growth: &GrowthByDatabase) -> impl Iterator<Item = (Database, u64, Usage)> {
        growth.iter().filter_map(move |(&database, &bytes)| {
            let usage = self.usage(database).filter(|usage| bytes > usage.free())?;
            Some((database, bytes, usage))
        })
    }

    /// Upper bounds of the growth. A database that the commands cannot enlarge has no entry.
    fn estimate<'c>(self, commands: impl Iterator<Item: Borrow<Command<'c>>>) -> GrowthByDatabase {
        let (mut estimate, mut has_swapped) = (Estimate::new(self.keys), false);
        let mut growth = GrowthByDatabase::new();
        for command in commands {
            let command = command.borrow();
            has_swapped |= matches!(command, Command::SwapDb(_));
            // For the memory limit, MOVE adds only a name.
            let moved = moved_key(command).map_or(0, |key| estimate.size(key).weight);
            let bytes = estimate.next(command).growth.saturating_add(moved);
            if let Some(database) = command.written_database().filter(|_| bytes > 0) {
                let sum = growth.entry(database).or_default();
                *sum = if has_swapped { u64::MAX } else { sum.saturating_add(bytes) };
            }
        }
        growth
    }

    /// The real growth of the databases that have an estimate. `None` if the commands take more
    /// than `growth_max` bytes together.
    fn measure<'c>(
        self,
        commands: impl Iterator<Item = Command<'c>>,
        estimates: &GrowthByDatabase,
        growth_max: u64,
    ) -> Option<GrowthByDatabase> {
        let sizes = dry_run_within(self.keys, commands, growth_max, estimates.keys().copied());
        let growth_of = |(database, bytes): (Database, u64)| {
            (database, bytes.saturating_sub(self.bytes_of(database)))
        };
        Some(sizes.ok()?.into_iter().map(growth_of).collect())
    }
}

/// The key that a MOVE takes to another database.
fn moved_key<'c>(command: &Command<'c>) -> Option<&'c [u8]> {
    let Command::Move(it) = command else { return None };
    (!it.copy && Database::of(it.from) != Database::of(it.to)).then_some(it.from)
}
