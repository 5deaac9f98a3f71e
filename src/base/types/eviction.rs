//! Eviction policies (Redis: `maxmemory-policy`), one for each database.
//!
//! The policies are replicated state, so the nodes of a cluster cannot differ. A flag or CONFIG SET
//! gives a list such as `noeviction,5:allkeys-lru`: a bare name sets all databases, and a name
//! after a number sets that database.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};

use xxhash_rust::xxh3::xxh3_64;

use super::database_list::{self, DatabaseList};
use super::{Database, Level, Metadata, Replicated};
use crate::codec::{ByteForm, Malformed, Reader, byte_form, owned_form};

/// The order in which a policy evicts keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum EvictionOrder {
    /// The least recently used key first.
    Lru,
    /// The least frequently used key first.
    Lfu,
    /// The least recently modified key first.
    Lrm,
    /// Any key.
    Random,
    /// The key with the earliest expiry first.
    Ttl,
}

/// The policies of Redis 8.8. A policy's position is its byte in the log.
const POLICIES: [(&str, Option<EvictionOrder>); 10] = [
    ("noeviction", None),
    ("volatile-lru", Some(EvictionOrder::Lru)),
    ("volatile-lfu", Some(EvictionOrder::Lfu)),
    ("volatile-random", Some(EvictionOrder::Random)),
    ("volatile-ttl", Some(EvictionOrder::Ttl)),
    ("volatile-lrm", Some(EvictionOrder::Lrm)),
    ("allkeys-lru", Some(EvictionOrder::Lru)),
    ("allkeys-lfu", Some(EvictionOrder::Lfu)),
    ("allkeys-random", Some(EvictionOrder::Random)),
    ("allkeys-lrm", Some(EvictionOrder::Lrm)),
];

/// The policy of one database. The default is `noeviction`.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct EvictionPolicy(u8);

impl EvictionPolicy {
    /// All policies.
    pub fn all() -> impl Iterator<Item = EvictionPolicy> + Clone {
        (0..POLICIES.len() as u8).map(EvictionPolicy)
    }

    /// Its name in Redis.
    pub fn name(self) -> &'static str {
        POLICIES[usize::from(self.0)].0
    }

    /// The order of its victims; `None` for `noeviction`.
    pub fn order(self) -> Option<EvictionOrder> {
        POLICIES[usize::from(self.0)].1
    }

    /// True unless it is `noeviction`.
    pub fn evicts(self) -> bool {
        self.order().is_some()
    }

    /// True if it may evict a key that has an expiry, or has none.
    pub fn allows(self, has_expiry: bool) -> bool {
        self.evicts() && (has_expiry || self.name().starts_with("allkeys"))
    }

    /// True if its order depends on reads.
    pub fn tracks_access(self) -> bool {
        matches!(self.order(), Some(EvictionOrder::Lru | EvictionOrder::Lfu))
    }
}

impl fmt::Debug for EvictionPolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ByteForm for EvictionPolicy {
    fn put(&self, out: &mut Vec<u8>) {
        out.push(self.0);
    }

    fn take(reader: &mut Reader<'_>) -> Result<EvictionPolicy, Malformed> {
        let position = usize::from(reader.u8("eviction policy")?);
        EvictionPolicy::all().nth(position).ok_or(Malformed("eviction policy"))
    }
}

/// A value of `maxmemory-policy`: policies for one database or for all, applied in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PolicyChange(DatabaseList<EvictionPolicy>);

byte_form!(PolicyChange(DatabaseList<EvictionPolicy>));
owned_form!(PolicyChange);

impl PolicyChange {
    /// True if any of its policies evicts.
    pub fn evicts(&self) -> bool {
        self.0.iter().any(|(_, policy)| policy.evicts())
    }

    /// Checks that it names none but the first `databases`.
    ///
    /// # Errors
    /// A sentence that names the database.
    pub fn check_databases(&self, databases: usize) -> Result<(), String> {
        database_list::check_databases(&self.0, databases)
    }
}

impl FromStr for PolicyChange {
    type Err = String;

    fn from_str(text: &str) -> Result<PolicyChange, String> {
        let policy =
            |name: &str| EvictionPolicy::all().find(|it| name.eq_ignore_ascii_case(it.name()));
        // These words are Redis's.
        let expected = || {
            let names: Vec<_> = EvictionPolicy::all().map(EvictionPolicy::name).collect();
            format!("argument(s) must be one of the following: {}", names.join(", "))
        };
        database_list::parse(text, "policies", policy, expected).map(PolicyChange)
    }
}

/// The policies of all databases.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EvictionPolicies {
    by_database: [EvictionPolicy; Database::COUNT_MAX],
    /// False until the first change, even one to `noeviction`.
    is_set: bool,
}

impl Default for EvictionPolicies {
    fn default() -> EvictionPolicies {
        let by_database = [EvictionPolicy::default(); Database::COUNT_MAX];
        EvictionPolicies { by_database, is_set: false }
    }
}

impl EvictionPolicies {
    /// The policies that a node's `maxmemory-policy` stands for.
    pub fn of(setting: Option<&PolicyChange>) -> EvictionPolicies {
        let mut policies = EvictionPolicies { is_set: true, ..EvictionPolicies::default() };
        if let Some(setting) = setting {
            policies.change(setting);
        }
        policies
    }

    /// Makes a change.
    pub fn change(&mut self, change: &PolicyChange) {
        self.is_set = true;
        database_list::apply(&change.0, &mut self.by_database);
    }

    /// True if some database has another policy in `other`.
    pub fn differ_from(&self, other: &EvictionPolicies) -> bool {
        self.by_database != other.by_database
    }
}

impl Metadata for EvictionPolicies {
    const LEVEL: Level = Level::BOUNDS;
    const TRIGGERS_GOSSIP: bool = true;

    type Local = AtomicPolicies;

    fn digest(&self) -> u64 {
        if self.is_set { xxh3_64(&self.to_bytes()) } else { 0 }
    }

    /// Their size is fixed.
    fn memory(&self) -> usize {
        0
    }

    fn publish(&self, local: &AtomicPolicies) {
        let all = &self.by_database;
        for (atomic, policy) in local.by_database.iter().zip(all) {
            atomic.store(policy.0, Ordering::Relaxed);
        }
        local.any_evicts.store(all.iter().any(|it| it.evicts()), Ordering::Relaxed);
        local.set_trackers(BY_POLICY, all.iter().any(|it| it.tracks_access()));
    }
}

/// One byte for each database.
impl ByteForm for EvictionPolicies {
    fn put(&self, out: &mut Vec<u8>) {
        self.by_database.iter().for_each(|policy| policy.put(out));
    }

    fn take(reader: &mut Reader<'_>) -> Result<EvictionPolicies, Malformed> {
        let mut policies = EvictionPolicies { is_set: true, ..EvictionPolicies::default() };
        for policy in &mut policies.by_database {
            *policy = EvictionPolicy::take(reader)?;
        }
        Ok(policies)
    }
}

/// The value of `maxmemory-policy` that sets them: the most common policy, then the others.
impl fmt::Display for EvictionPolicies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count =
            |policy: &EvictionPolicy| self.by_database.iter().filter(|it| *it == policy).count();
        let common = EvictionPolicy::all().max_by_key(count).unwrap_or_default();
        database_list::write(f, common.name(), self.by_database.map(EvictionPolicy::name))
    }
}

/// The policies as of the last applied entry, for all threads of a node.
pub type SharedPolicies = Arc<Replicated<EvictionPolicies>>;

/// The atomics repeat the policies for readers that must not take a lock. All accesses are relaxed:
/// only the writer decides by them, and it has stored them itself.
#[derive(Debug)]
pub struct AtomicPolicies {
    by_database: [AtomicU8; Database::COUNT_MAX],
    any_evicts: AtomicBool,
    /// The reasons to note the use of keys. They share one byte, so that a read pays for one load.
    trackers: AtomicU8,
}

/// The bits of those reasons: a policy depends on reads, …
const BY_POLICY: u8 = 1;

/// … this node or a peer has tiering, …
const TIERED: u8 = 2;

/// … and tiering takes a sample at present.
const SAMPLING: u8 = 4;

impl AtomicPolicies {
    fn set_trackers(&self, bits: u8, are_set: bool) {
        if are_set {
            self.trackers.fetch_or(bits, Ordering::Relaxed);
        } else {
            self.trackers.fetch_and(!bits, Ordering::Relaxed);
        }
    }

    #[inline]
    fn has_tracker(&self, bits: u8) -> bool {
        self.trackers.load(Ordering::Relaxed) & bits != 0
    }
}

impl Default for AtomicPolicies {
    fn default() -> AtomicPolicies {
        let (any_evicts, trackers) = Default::default();
        let by_database = [const { AtomicU8::new(0) }; Database::COUNT_MAX];
        AtomicPolicies { by_database, any_evicts, trackers }
    }
}

impl Replicated<EvictionPolicies> {
    /// The policy of a database.
    pub fn of(&self, database: Database) -> EvictionPolicy {
        EvictionPolicy(self.local.by_database[usize::from(database.0)].load(Ordering::Relaxed))
    }

    /// True if any database evicts.
    #[inline]
    pub fn any_evicts(&self) -> bool {
        self.local.any_evicts.load(Ordering::Relaxed)
    }

    /// True if the policy of any database depends on reads.
    #[inline]
    pub fn any_tracks_access(&self) -> bool {
        self.local.has_tracker(BY_POLICY)
    }

    /// True if a policy or tiering wants a note of the next command.
    #[inline]
    pub fn wants_notes(&self) -> bool {
        self.local.has_tracker(BY_POLICY | SAMPLING)
    }

    /// True if a write must pass the frequency of a key on to its new record.
    #[inline]
    pub fn keeps_frequency(&self) -> bool {
        self.local.has_tracker(BY_POLICY | TIERED)
    }

    /// True if tiering wants a note of the next command.
    pub fn is_sampling(&self) -> bool {
        self.local.has_tracker(SAMPLING)
    }

    /// Begins or ends a sample of this node's commands.
    pub fn set_sampling(&self, is_sampling: bool) {
        self.local.set_trackers(SAMPLING, is_sampling);
    }

    /// True if this node or a peer chooses its resident values by their use.
    pub fn is_tiered(&self) -> bool {
        self.local.has_tracker(TIERED)
    }

    /// Notes whether this node or a peer chooses its resident values by their use.
    pub fn set_tiered(&self, is_tiered: bool) {
        self.local.set_trackers(TIERED | SAMPLING, is_tiered);
    }
}

/// Whether eviction can free memory in a store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Evictable {
    /// No database evicts.
    #[default]
    Off,
    /// A database evicts, but none has a key that its policy allows.
    NoKeys,
    /// There are keys to evict.
    Keys,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(mut policies: EvictionPolicies, text: &str) -> EvictionPolicies {
        policies.change(&text.parse().unwrap());
        policies
    }

    #[test]
    fn a_number_sets_one_database_and_a_bare_name_all() {
        let mut policies = EvictionPolicies::default();
        for (change, expected) in [
            ("5:allkeys-lru", "noeviction,5:allkeys-lru"),
            ("0:Volatile-TTL", "noeviction,0:volatile-ttl,5:allkeys-lru"),
            ("allkeys-lfu, 3:noeviction", "allkeys-lfu,3:noeviction"),
            ("noeviction", "noeviction"),
        ] {
            policies = after(policies, change);
            assert_eq!(policies.to_string(), expected);
            assert_eq!(after(EvictionPolicies::default(), expected), policies);
            assert_eq!(EvictionPolicies::from_bytes(&policies.to_bytes()).as_ref(), Ok(&policies));
        }
    }

    #[test]
    fn wrong_values_are_refused() {
        let long = ["noeviction"; 258].join(",");
        for text in ["", "lru", "5:", ":noeviction", "256:allkeys-lru", "noeviction,", &long] {
            assert!(text.parse::<PolicyChange>().is_err(), "{text}");
        }
        let change: PolicyChange = "16:allkeys-lru".parse().unwrap();
        assert!(change.check_databases(16).is_err() && change.check_databases(17).is_ok());
        assert!(EvictionPolicy::from_bytes(&[10]).is_err());
    }
}
