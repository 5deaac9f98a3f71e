//! One application can fill the memory that several share. A quota (`maxmemory-quota`) bounds the
//! records of one database in each Raft group.
//!
//! The quotas are replicated state, like the eviction policies, and have the same spelling: in
//! `1gb,5:200mb` a bare size sets all databases, and a size after a number sets that database. A
//! size of 0 is no quota. `store/apply/quota.rs` judges writes by them.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

use xxhash_rust::xxh3::xxh3_64;

use super::database_list::{self, DatabaseList};
use super::units::{Kilo, parse_size};
use super::{Database, Level, Metadata, Replicated};
use crate::codec::{ByteForm, Malformed, Reader, byte_form, owned_form};

/// The last write may pass a quota by the quota divided by this number. It decides the results of
/// entries, so a change needs a new feature level.
const EXCESS_PART: u64 = 16;

/// The quota of one database, in bytes. Never 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quota(pub u64);

impl Quota {
    fn of(bytes: u64) -> Option<Quota> {
        (bytes > 0).then_some(Quota(bytes))
    }

    /// The size that no write may pass. As at `maxmemory`, a write that begins below the quota may
    /// end above it.
    pub fn size_max(self) -> u64 {
        self.0.saturating_add(self.0 / EXCESS_PART)
    }
}

/// A value of `maxmemory-quota`: sizes for one database or for all, applied in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuotaChange(DatabaseList<u64>);

byte_form!(QuotaChange(DatabaseList<u64>));
owned_form!(QuotaChange);

impl QuotaChange {
    /// True if any of its sizes is a quota.
    pub fn limits(&self) -> bool {
        self.0.iter().any(|(_, bytes)| *bytes > 0)
    }

    /// Checks that it names none but the first `databases`.
    ///
    /// # Errors
    /// A sentence that names the database.
    pub fn check_databases(&self, databases: usize) -> Result<(), String> {
        database_list::check_databases(&self.0, databases)
    }
}

impl FromStr for QuotaChange {
    type Err = String;

    fn from_str(text: &str) -> Result<QuotaChange, String> {
        let size = |text: &str| parse_size(text, Kilo::Decimal).ok();
        let expected = || "argument must be a memory value such as 200mb".into();
        database_list::parse(text, "quotas", size, expected).map(QuotaChange)
    }
}

/// The quotas of all databases.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Quotas {
    by_database: [u64; Database::COUNT_MAX],
    /// False until the first change, even one to 0.
    is_set: bool,
}

impl Default for Quotas {
    fn default() -> Quotas {
        Quotas { by_database: [0; Database::COUNT_MAX], is_set: false }
    }
}

impl Quotas {
    /// The quotas that a node's `maxmemory-quota` stands for.
    pub fn of(setting: Option<&QuotaChange>) -> Quotas {
        let mut quotas = Quotas { is_set: true, ..Quotas::default() };
        if let Some(setting) = setting {
            quotas.change(setting);
        }
        quotas
    }

    /// Makes a change.
    pub fn change(&mut self, change: &QuotaChange) {
        self.is_set = true;
        database_list::apply(&change.0, &mut self.by_database);
    }
}

impl Metadata for Quotas {
    const LEVEL: Level = Level::QUOTAS;
    const TRIGGERS_GOSSIP: bool = true;

    type Local = QuotaGauges;

    fn digest(&self) -> u64 {
        if self.is_set { xxh3_64(&self.to_bytes()) } else { 0 }
    }

    /// Their size is fixed.
    fn memory(&self) -> usize {
        0
    }

    fn publish(&self, local: &QuotaGauges) {
        for (gauge, bytes) in local.by_database.iter().zip(self.by_database) {
            gauge.quota.store(bytes, Relaxed);
        }
        local.has_any.store(self.by_database.iter().any(|bytes| *bytes > 0), Relaxed);
    }
}

/// A size u64 for each database.
impl ByteForm for Quotas {
    fn put(&self, out: &mut Vec<u8>) {
        self.by_database.iter().for_each(|bytes| bytes.put(out));
    }

    fn take(reader: &mut Reader<'_>) -> Result<Quotas, Malformed> {
        let mut quotas = Quotas::of(None);
        for bytes in &mut quotas.by_database {
            *bytes = reader.u64("quota")?;
        }
        Ok(quotas)
    }
}

/// The value of `maxmemory-quota` that sets them: the most common size, then the others.
impl fmt::Display for Quotas {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut sizes = self.by_database;
        sizes.sort_unstable();
        let common = sizes.chunk_by(u64::eq).max_by_key(|equal| equal.len()).map_or(0, |it| it[0]);
        database_list::write(f, common, self.by_database)
    }
}

/// The quotas as of the last applied entry, and the size of each database, for all threads.
pub type SharedQuotas = Arc<Replicated<Quotas>>;

/// The figures of each database, for readers that must not take a lock. All accesses are relaxed.
/// The result of an entry depends only on `quota` and `has_any`, which the writer stores itself.
#[derive(Debug)]
pub struct QuotaGauges {
    by_database: [Gauge; Database::COUNT_MAX],
    has_any: AtomicBool,
}

#[derive(Debug, Default)]
struct Gauge {
    quota: AtomicU64,
    bytes: AtomicU64,
    undrained_bytes: AtomicU64,
    wanted_bytes: AtomicU64,
}

impl Default for QuotaGauges {
    fn default() -> QuotaGauges {
        let by_database = std::array::from_fn(|_| Gauge::default());
        QuotaGauges { by_database, has_any: AtomicBool::new(false) }
    }
}

impl Replicated<Quotas> {
    #[inline]
    fn gauge(&self, database: Database) -> &Gauge {
        &self.local.by_database[usize::from(database.0)]
    }

    /// True if any database has a quota.
    #[inline]
    pub fn has_any(&self) -> bool {
        self.local.has_any.load(Relaxed)
    }

    /// The quota of a database.
    #[inline]
    pub fn of(&self, database: Database) -> Option<Quota> {
        Quota::of(self.gauge(database).quota.load(Relaxed))
    }

    /// The size of a database's records, hot or cold, as of the last applied entry.
    pub fn bytes_of(&self, database: Database) -> u64 {
        self.gauge(database).bytes.load(Relaxed)
    }

    /// Publishes the size of a database. Only the store's writer calls it.
    #[inline]
    pub fn set_bytes(&self, database: Database, bytes: u64) {
        self.gauge(database).bytes.store(bytes, Relaxed);
    }

    /// Counts an eventual write that this node has answered, and that the log has yet to apply.
    #[inline]
    pub fn add_undrained(&self, database: Database, bytes: u64) {
        self.gauge(database).undrained_bytes.fetch_add(bytes, Relaxed);
    }

    /// Takes back [`add_undrained`](Self::add_undrained).
    #[inline]
    pub fn subtract_undrained(&self, database: Database, bytes: u64) {
        self.gauge(database).undrained_bytes.fetch_sub(bytes, Relaxed);
    }

    /// The bytes that a database has left of its quota, as far as this node knows. `None` without a
    /// quota. An undrained write counts beside the record that it will replace.
    pub fn headroom_of(&self, database: Database) -> Option<u64> {
        let undrained = self.gauge(database).undrained_bytes.load(Relaxed);
        Some(self.of(database)?.0.saturating_sub(self.bytes_of(database) + undrained))
    }

    /// Notes that a write of this many bytes waits until its database has evicted keys.
    pub fn want(&self, database: Database, bytes: u64) {
        self.gauge(database).wanted_bytes.fetch_max(bytes, Relaxed);
    }

    /// The largest write that has waited since the previous call. Each retry renews the demand.
    pub fn take_wanted(&self, database: Database) -> u64 {
        self.gauge(database).wanted_bytes.swap(0, Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(mut quotas: Quotas, text: &str) -> Quotas {
        quotas.change(&text.parse().unwrap());
        quotas
    }

    #[test]
    fn a_number_sets_one_database_and_a_bare_size_all() {
        let mut quotas = Quotas::default();
        for (change, expected) in [
            ("5:2kb", "0,5:2048"),
            ("0:1MB, 6:1k", "0,0:1048576,5:2048,6:1000"),
            ("5:0", "0,0:1048576,6:1000"),
            ("100,3:0", "100,3:0"),
            ("0", "0"),
        ] {
            quotas = after(quotas, change);
            assert_eq!(quotas.to_string(), expected);
            assert_eq!(after(Quotas::default(), expected), quotas);
            assert_eq!(Quotas::from_bytes(&quotas.to_bytes()).as_ref(), Ok(&quotas));
        }
    }

    #[test]
    fn wrong_values_are_refused() {
        let long = ["1"; 258].join(",");
        for text in ["", "much", "5:", ":1mb", "256:1mb", "1mb,", "5:-1", "5:10%", "1:2:3", &long] {
            assert!(text.parse::<QuotaChange>().is_err(), "{text}");
        }
        let change: QuotaChange = "16:1mb".parse().unwrap();
        assert!(change.check_databases(16).is_err() && change.check_databases(17).is_ok());
    }
}
