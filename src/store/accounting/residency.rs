//! Counts where the values of this node live. These counts are in no snapshot and no digest.

use std::array;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use nodesync_base::types::{COLD_LEN_MIN, Database, Record};

/// Where the values of a store live. Bytes of values are their [weights](Record::value_weight).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Residency {
    /// The keys whose values are cold, whole or in part.
    pub cold_keys: u64,
    /// The bytes that are only on disk.
    pub cold_bytes: u64,
    /// The bytes of clean values, which can be demoted without a write.
    pub clean_bytes: u64,
    /// The bytes of whole values that can be demoted once a snapshot has written them.
    pub dirty_bytes: u64,
    /// The resident bytes of the large collections that are not clean.
    pub paged_bytes: u64,
    /// The memory that stubs and clean records take beyond that of plain records.
    pub stub_bytes: u64,
}

/// The fields of a [`Residency`], in their order.
type Counts = [u64; 6];

/// The counts of one record.
fn counts_of(record: &Record) -> Counts {
    if let Some(held) = record.paged_collection() {
        let cold = held.cold_bytes() as u64;
        return [cold.min(1), cold, 0, 0, (held.weight() as u64).saturating_sub(cold), 0];
    }
    let weight = record.value_weight() as u64;
    let stub = record.stub_bytes() as u64;
    if record.is_stub() {
        [1, weight, 0, 0, 0, stub]
    } else if record.is_clean() {
        [0, 0, weight, 0, 0, stub]
    } else {
        [0, 0, 0, if weight >= COLD_LEN_MIN as u64 { weight } else { 0 }, 0, 0]
    }
}

/// A record's part of the clean, dirty and paged bytes.
pub(crate) fn movable_bytes_of(record: &Record) -> u64 {
    let [_, _, clean, dirty, paged, _] = counts_of(record);
    clean + dirty + paged
}

/// The writer's counts. They wrap, because a dry run removes records that it has never added.
#[derive(Default)]
pub(crate) struct ResidencyAccount {
    /// Of database 0, which needs no allocation.
    first: Counts,
    /// Of the databases from 1 on.
    others: Vec<Counts>,
    /// False as long as all counts have been 0.
    is_used: bool,
}

impl ResidencyAccount {
    #[inline]
    pub fn add(&mut self, record: &Record) {
        if record.may_go_cold() {
            self.count(record, 1);
        }
    }

    #[inline]
    pub fn remove(&mut self, record: &Record) {
        if record.may_go_cold() {
            self.count(record, 1_u64.wrapping_neg());
        }
    }

    /// Adds or removes a record by which the bytes of the totals have changed by `delta`. Each edit
    /// passes here twice, also without tiering, so it does not weigh the value again.
    #[inline]
    pub fn follow(&mut self, record: &Record, delta: u64, sign: i64) {
        if record.may_go_cold() {
            self.count_weighed(record, delta, sign.cast_unsigned());
        }
    }

    #[inline(never)]
    fn count_weighed(&mut self, record: &Record, delta: u64, sign: u64) {
        let key = record.key();
        let paged = record.paged_collection();
        if record.block().is_some()
            || paged.is_some_and(|held| held.is_partly_cold())
            || Database::of(key) != Database::ZERO
        {
            return self.count(record, sign);
        }
        // The key of a tombstone is not in the totals.
        let weight = delta.saturating_sub(key.len() as u64);
        if paged.is_some() || weight >= COLD_LEN_MIN as u64 {
            let [.., dirty_bytes, paged_bytes, _] = &mut self.first;
            let sum = if paged.is_some() { paged_bytes } else { dirty_bytes };
            *sum = sum.wrapping_add(weight.wrapping_mul(sign));
            self.is_used = true;
        }
    }

    #[inline(never)]
    fn count(&mut self, record: &Record, sign: u64) {
        let sums = self.part(Database::of(record.key()));
        for (sum, count) in sums.iter_mut().zip(counts_of(record)) {
            *sum = sum.wrapping_add(count.wrapping_mul(sign));
        }
    }

    /// Forgets all records.
    pub fn clear(&mut self) {
        *self = ResidencyAccount { is_used: self.is_used, ..ResidencyAccount::default() };
    }

    /// Forgets the records of one database.
    pub fn clear_database(&mut self, database: Database) {
        *self.part(database) = Counts::default();
    }

    fn part(&mut self, database: Database) -> &mut Counts {
        self.is_used = true;
        let Some(at) = usize::from(database.0).checked_sub(1) else { return &mut self.first };
        if at >= self.others.len() {
            self.others.resize(at + 1, Counts::default());
        }
        &mut self.others[at]
    }
}

/// The counts for other threads. Relaxed: they only steer the policy, and show in INFO.
#[derive(Default)]
pub struct PublishedResidency {
    counts: [AtomicU64; 6],
    /// One number, because the logical size and the cold bytes of two entries may differ widely.
    resident_bytes: AtomicU64,
    /// The part of these that is neither clean, dirty nor paged. One number for the same reason.
    unmovable_bytes: AtomicU64,
    has_cold: AtomicBool,
}

impl PublishedResidency {
    /// Publishes the account of a state with this logical size.
    #[inline]
    pub(crate) fn update(&self, account: &ResidencyAccount, logical_bytes: u64) {
        if account.is_used {
            self.set(account, logical_bytes);
        } else {
            self.resident_bytes.store(logical_bytes, Ordering::Relaxed);
            self.unmovable_bytes.store(logical_bytes, Ordering::Relaxed);
        }
    }

    /// Publishes an account also if it is unused: it may replace one that was used.
    pub(crate) fn set(&self, account: &ResidencyAccount, logical_bytes: u64) {
        let add = |sum: Counts, part: &Counts| array::from_fn(|at| sum[at].wrapping_add(part[at]));
        let sums: Counts = account.others.iter().fold(account.first, add);
        let [cold_keys, cold_bytes, clean, dirty, paged, stub_bytes] = sums;
        let resident = logical_bytes.saturating_sub(cold_bytes).saturating_add(stub_bytes);
        self.resident_bytes.store(resident, Ordering::Relaxed);
        let unmovable = resident.saturating_sub(clean + dirty + paged);
        self.unmovable_bytes.store(unmovable, Ordering::Relaxed);
        for (count, sum) in self.counts.iter().zip(sums) {
            count.store(sum, Ordering::Relaxed);
        }
        if cold_keys > 0 {
            self.has_cold.store(true, Ordering::Relaxed);
        }
    }

    /// False if no value has been cold since the process started. A reader that races with the
    /// first cold value merely loads it on its own thread.
    #[inline]
    pub fn has_cold(&self) -> bool {
        self.has_cold.load(Ordering::Relaxed)
    }

    /// Makes [`PublishedResidency::has_cold`] true before any value is cold.
    pub fn expect_cold(&self) {
        self.has_cold.store(true, Ordering::Relaxed);
    }

    /// Where its values live, as of the latest entry or change of residency.
    pub fn counts(&self) -> Residency {
        let [cold_keys, cold_bytes, clean_bytes, dirty_bytes, paged_bytes, stub_bytes] =
            self.counts.each_ref().map(|count| count.load(Ordering::Relaxed));
        Residency { cold_keys, cold_bytes, clean_bytes, dirty_bytes, paged_bytes, stub_bytes }
    }

    /// The memory of keys, stubs, and the values that are too short to go cold.
    pub(crate) fn unmovable_bytes(&self) -> u64 {
        self.unmovable_bytes.load(Ordering::Relaxed)
    }

    /// About the memory of its records. Without tiering it is [`Stats::memory`].
    ///
    /// [`Stats::memory`]: crate::Stats::memory
    pub fn resident_bytes(&self) -> u64 {
        self.resident_bytes.load(Ordering::Relaxed)
    }

    /// The resident bytes of all values that are long enough to go cold.
    pub(crate) fn movable_bytes(&self) -> u64 {
        let residency = self.counts();
        residency.clean_bytes + residency.dirty_bytes + residency.paged_bytes
    }
}
