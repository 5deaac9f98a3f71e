//! The state machine: the data that the replicated log adds up to.
//!
//! Begin with [`Writer::apply`], which takes one committed entry, and then with [`Store`].
//!
//! | folder | job |
//! |---|---|
//! | `records` | holds the records in slots |
//! | `accounting` | keeps their sizes and digests |
//! | `apply`, `read` | run the commands of an entry, and reads on any thread |
//! | `optimistic` | runs the commands of scripts beside the writer |
//! | `changes`, `indexes` | report what an entry has changed, and keep the search indexes |
//! | `removal` | expires keys, evicts keys and purges tombstones |
//! | `tiering`, `loading` | move values to the disk, and load them before an entry |
//! | `metadata`, `proposals`, `groups` | hold the replicated state that belongs to no key |
//! | `snapshot` | writes and reads the whole state |
//!
//! # Many readers, one writer
//! The key space is cut into 16384 [`slot`]s. A slot is its *base*, the records that the log has
//! applied, and its *overlay*, both behind one read-write lock. Any thread may read through
//! [`Store`]. Only the owner of the [`Writer`] changes records. A store has one writer, whose
//! methods take `&mut self`, so two replicas that apply the same entries hold the same data.
//!
//! # Versions
//! Every record of the base has a version, and a deletion leaves a record too: a tombstone. A batch
//! always takes effect: its writes are later than all writes that the log has held before, merged
//! ones included. A merged write counts only if it is later than its key's record, or, if there is
//! none, later than the *floor*. Merges therefore have the same result in any order and any number
//! of times. A checkpoint raises the floor and forgets the tombstones up to it; FLUSHALL raises the
//! floor to its own version. Writes that the floor refuses are counted: see [`Counters::late`]. For
//! WATCH, a bounded history of deletions outlives the tombstones (`removal/deletions.rs`). A DEL
//! that finds no key marks its tombstone, so that WATCH ignores it ([`Record::last_change`]).
//!
//! # Databases
//! A key's stored name says its [`Database`]. Each database has slots of its own, made at its first
//! use (`records/by_slot.rs`), its own totals, and its own floor, which FLUSHDB and eviction raise.
//!
//! # Time
//! The log brings time with it, in the stamps of batches ([`Stamp`](nodesync_base::types::Stamp)).
//! A key whose deadline lies before the latest time in the log is gone, for every reader of that
//! index and on all replicas alike, whether or not its record is still there. The leader finds such
//! records (`due`) and has them removed by the log, which makes tombstones of them. The tombstone
//! keeps the record's version: nothing was written, so writes win and lose against it as before.
//! Eventual reads and the remaining time of TTL also look at the node's own clock. Fields of a hash
//! expire in the same way (`apply/fields.rs`). A strong read of a key that has expired only by the
//! node's clock waits for a later entry (`removal/overdue.rs`).
//!
//! # The overlay
//! It holds the writes of eventual sessions on this node that the log has not applied yet. Any
//! thread adds to it ([`Store::put_overlay`]), and only eventual reads see it. Applying a write to
//! a key removes the overlay's record that it supersedes in the same moment, so to
//! [`Store::read_newest`] a write does not vanish on its way from the overlay to the base. The
//! overlay is local to the node: it is in no snapshot and no digest.
//!
//! # Visibility
//! - One key: always a whole value, the latest that was written.
//! - Several keys in one command: one point in time. A reader takes the locks of all slots
//!   concerned before it reads the first, a writer before it changes the first. An MSET is seen
//!   whole or not at all.
//! - KEYS and SCAN go slot by slot, so they show each slot at a moment of its own.
//! - A batch is not atomic: its commands become visible one by one, but no other batch's
//!   commands come between them. A transaction is atomic.
//! - [`Store::applied`]: a reader that has seen an index there sees all effects of the log up to
//!   it. The writer stores the index last (release); the reader loads it first (acquire).
//! - [`Store::put_overlay`]: each write becomes visible by itself. A session that has put a write
//!   in sees it, or a later one, in every newest read from then on.
//!
//! # Metadata and scripts
//! Users, libraries of functions, eviction policies and the definitions of indexes are a part of
//! the state, in snapshots and in the digest, but no keys (`metadata/`). So are the texts of
//! scripts (`metadata/scripts.rs`). Scripts and functions run beside the writer, in an
//! [`OptimisticTransaction`].
//!
//! # Groups
//! In a cluster of several groups a store holds only the slots that its group owns. A command for
//! another slot is not done, and has the outcome `Elsewhere` (`groups/`). So has a command on a key
//! that a transaction across groups has locked.
//!
//! # Following
//! While the cluster follows a Redis or Valkey, only that source writes and expires keys
//! (`apply/follow.rs`).
//!
//! # Commands
//! The store knows no command on data: it offers its records to the operations of `commands`
//! (`read/records.rs`, `apply/keyspace.rs`). It runs those of the cluster itself, such as
//! transactions (`apply/batch.rs`). An entry brings a memory limit, and writes that would pass it
//! are refused on all replicas alike (`apply/admission.rs`).
//!
//! # Eviction
//! The leader names victims in the log (`removal/eviction.rs`). The time and the frequency of reads
//! are no part of the state (`removal/access.rs`).
//!
//! # Cold values
//! With tiering, a record may be the stub of a value on disk. Each node decides that for itself,
//! between entries (`tiering/demotion.rs`), and no outcome and no digest depends on it. The writer
//! loads the values of an entry before it changes anything (`loading/preload.rs`). If it cannot, it
//! is [`Blocked`]: the failure of one node's disk must not become an outcome. Only all members
//! together can give an entry up (`loading/promises.rs`).
//!
//! # Indexes
//! The indexes of search follow the records beside the writer (`indexes/`).
//!
//! # Locks
//! A thread that holds several locks takes them in ascending order of slots and each one once, so
//! no cycle of waiting can form. Work that can be done before or after a lock is not done under it:
//! no computing, no long copies, no freeing.
//!
//! # Snapshots
//! A snapshot must show one index while writes go on. [`Writer::snapshot`] copies one pointer for
//! each slot with records. From then on writes gather in a delta beside a slot's map, until the
//! snapshot has released the map (`records/base.rs`). No thread is paused, no map is copied except
//! to forget a tombstone, and only new writes take memory.
//!
//! # Determinism
//! Outcomes depend on the log alone. Maps are seeded at random against chosen keys, so their order
//! is not part of any outcome: KEYS, SCAN and snapshots sort each slot by key. Two replicas at the
//! same index write byte for byte the same [`Snapshot`] and have the same [`Writer::digest`]. The
//! digest is kept with every write, so a fault that changes a record is found without a walk; only
//! a long value that was edited is read when the digest is asked for.
//!
//! # Memory
//! A key, its value and its version are one allocation, a [`Record`], copied once out of the log's
//! buffer, which could otherwise not be freed; a merged write has that form already and is not
//! copied again. A map is a table of pointers to records (`records/map.rs`). Records are counted,
//! which costs a key 8 bytes; in return, values leave the store without a copy, and copying a slot,
//! KEYS and SCAN allocate nothing per key. A value that has left the store keeps its record alive,
//! and a name keeps its value too.
//!
//! A long value is held in chunks from its first edit on
//! ([`Chunks`](nodesync_base::types::Chunks)), and so is a copy of it: an edit then costs the
//! chunks that it touches, and the versions that snapshots, clients and followers of the changes
//! keep share the others.
//!
//! With keys of 16 bytes and values of 64, a million keys take 149 bytes of resident memory each.
//! 80 of them are the key and the value, 32 stand before them, and the table takes 10 to 21 as it
//! fills up. The allocator rounds a record up by at most a quarter, here by nothing. A tombstone
//! costs as much as an empty value, and its place in the order of age. An overlay that is empty or
//! holds one record takes no memory beside its slot's 16 bytes.
//!
//! The names of keys have an order only while KEYRANGE uses it (`records/key_order.rs`). KEYS
//! visits every key, and so does SCAN within one slot, which matters where one hash tag holds very
//! many.

#![warn(clippy::unwrap_used)]

mod accounting;
mod apply;
mod changes;
mod counters;
mod groups;
mod indexes;
mod loading;
mod metadata;
mod node_memory;
mod optimistic;
mod proposals;
mod read;
mod records;
mod removal;
mod resolution;
mod snapshot;
#[cfg(any(test, feature = "test-support"))]
pub mod testing;
#[cfg(test)]
mod tests;
mod tiering;
mod timer;
mod writer;

use std::fmt;
use std::sync::{Arc, Weak};

use nodesync_base::types::libraries::Libraries;
use nodesync_base::types::{
    Database, Evictable, Index, Record, SharedUsers, UnixTime, Value, Version, WorkingMemory,
};
use parking_lot::RwLock;

use accounting::keyspace::Accounting;
use accounting::published::Published;
use accounting::residency::PublishedResidency;
use apply::follow::Following;
use groups::Groups;
use metadata::scripts::Scripts;
use node_memory::NodeMemory;
use proposals::completions::Completions;
use records::key_order::KeyOrders;
use records::loaded_values::LoadedValues;
use records::overlay_count::OverlayCount;
use records::slots::Slots;
use removal::access::Hints;
use removal::deletions::DeletionHistory;
use removal::due::Due;

pub use accounting::changed_keys::{ChangedKey, ChangedKeys};
pub use accounting::digest::StateDigest;
pub use accounting::residency::Residency;
pub use apply::install::StagedResults;
pub use apply::scratch::Scratch;
pub use apply::sizes::{AppliedSizes, ServedSizes};
pub use apply::throttle::{Throttle, WaitFor};
pub use apply::work_budget::WorkBudget;
pub use changes::hook::{Change, Handover};
pub use changes::mass_deletion::{DeletionScope, MassDeletion};
pub use changes::pop_attempts::{Found, PopAttempt};
pub use counters::Counters;
pub use groups::{
    CopyError, CopyStream, Locks, OpenTransaction, SlotCopy, Verdict, serves_all, verdict,
};
pub use indexes::{
    CacheFiles, CacheSaver, CacheStats, DerivedIndex, FillFile, IndexVersion, Indexes, Lag,
    LogPosition, SaveContext, SeriesSnapshot,
};
pub use loading::damage::{Blocked, Damage, DamagedPage};
pub use loading::look_ahead::LookAhead;
pub use loading::preload::Loads;
pub use loading::promises::{Promise, Promises};
pub use metadata::{MetadataSnapshot, SharedMetadata, completes_metadata, downgrade_metadata};
pub use optimistic::{
    Abort, ColdMiss, OptimisticTransaction, PrefetchedValues, ReadWriteSet, Savepoint,
    ShownExpiries, StagedWrites,
};
pub use proposals::requests::{Admission, AppliedRequests};
pub use read::captured::CapturedCommand;
pub use read::load_admission::ReadCounts;
pub use read::ranges::slots_of_range;
pub use read::reader_job::{Pending, ReaderJob};
pub use read::task::{INLINE_WORK_MAX, ReadPosition, ReadTask, RunningRead, TaskResult, read_work};
pub use read::walk::Walk;
pub use records::entropy::seed_entropy;
pub use records::garbage::Garbage;
pub use records::slot;
pub use records::stage::StagedRecord;
pub use records::view::View;
pub use removal::eviction::EvictingDatabase;
pub use resolution::Resolution;
pub use snapshot::{
    BackupFile, DamagedImage, Manifest, ManifestEntry, SlotRecords, Snapshot, SnapshotBuilder,
    SnapshotError, Summary, flipped_bit,
};
pub use tiering::demotion::{GoodCopy, ReplaySpill};
pub use tiering::{Advice, PolicyInput, ResidencyPolicy, TieringState};
pub use timer::{Execution, ExecutionObserver, ExecutionTimer};
pub use writer::{Applied, ApplyError, Writer};

/// The stored data, for reading. [`Writer::store`] returns it.
///
/// Each field is a part with its own locks and its own invariant. The methods of the store combine
/// several parts, or offer one to other crates.
pub struct Store {
    // Replicated state: equal on all members at the same index, but for the overlays in the slots.
    slots: Slots,
    metadata: SharedMetadata,
    scripts: RwLock<Arc<Scripts>>,
    /// Its lock comes before those of slots.
    deletions: DeletionHistory,
    /// No other lock is taken while this one is held.
    completions: RwLock<Completions>,
    groups: Groups,
    following: Following,

    // Derived from the records, so that readers need not scan them.
    published: Published,
    residency: PublishedResidency,
    overlay_count: OverlayCount,
    due: Due,
    indexes: Indexes,
    key_orders: KeyOrders,

    // Local to this node. No replicated state depends on these parts.
    /// For deferred reads. The store keeps some of them, so they must not keep the store.
    this: Weak<Store>,
    memory: NodeMemory,
    loaded: Arc<LoadedValues>,
    offers: apply::install::Offers,
    hints: Hints,
    /// The values that this node cannot read, and the entries that need them.
    pub damage: Damage,
    /// The events since the process started.
    pub counters: Counters,
    /// The settings and counters of tiering.
    pub tiering: TieringState,
    /// The hits and misses of tiering.
    pub read_counts: ReadCounts,
    stalled: read::load_admission::StalledMemory,
    /// Times the commands that may take long.
    pub timer: ExecutionTimer,
}

/// The size of a store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// Keys (Redis: DBSIZE).
    pub keys: u64,
    /// Bytes of all keys and values, without the memory around them.
    pub bytes: u64,
    /// Deletions that are remembered against older writes. They are not keys.
    pub tombstones: u64,
    /// Keys that have a deadline, passed ones included until the leader has them removed.
    pub expires: u64,
    /// The wrapping sum of these deadlines: see [`Stats::mean_ttl`].
    pub deadlines: u64,
}

impl Stats {
    /// About the memory that the keys take. The limit of an entry bounds this size, so the formula
    /// is frozen.
    pub fn memory(&self) -> u64 {
        self.bytes + self.keys * Record::OVERHEAD_BYTES + self.expires * 8
    }

    /// The size that the limit of an entry bounds at feature level 8.
    pub fn memory_with_tombstones(&self) -> u64 {
        self.memory() + self.tombstones * Record::OVERHEAD_BYTES
    }

    /// The mean time to live of the keys with a deadline, in milliseconds (Redis: `avg_ttl`).
    pub fn mean_ttl(&self, now: UnixTime) -> u64 {
        // Wrapped by as much as the sum, so the difference is right as long as it fits 63 bits.
        let passed = now.0.wrapping_mul(self.expires);
        let left = self.deadlines.wrapping_sub(passed).cast_signed().max(0).cast_unsigned();
        left.checked_div(self.expires).unwrap_or(0)
    }
}

/// The result of [`Store::measure`], in bytes.
#[derive(Clone, Copy, Debug)]
pub struct StoreMemory {
    /// All of it.
    pub bytes: u64,
    /// The part that is records.
    pub data: u64,
    /// The part that the indexes of search take once they have followed the records.
    pub indexes: u64,
    /// Whether eviction can free a part of the data.
    pub evictable: Evictable,
    /// It includes the entries up to this one.
    pub applied: Index,
}

impl Store {
    fn empty(this: &Weak<Store>) -> Store {
        Store {
            slots: Slots::default(),
            metadata: SharedMetadata::default(),
            scripts: RwLock::default(),
            deletions: DeletionHistory::default(),
            completions: RwLock::default(),
            groups: Groups::default(),
            following: Following::default(),
            published: Published::default(),
            residency: PublishedResidency::default(),
            overlay_count: OverlayCount::default(),
            due: Due::default(),
            indexes: Indexes::default(),
            key_orders: KeyOrders::default(),
            this: this.clone(),
            memory: NodeMemory::default(),
            loaded: Arc::default(),
            offers: apply::install::Offers::default(),
            hints: Hints::default(),
            damage: Damage::default(),
            counters: Counters::default(),
            tiering: TieringState::default(),
            read_counts: ReadCounts::default(),
            stalled: read::load_admission::StalledMemory::default(),
            timer: ExecutionTimer::default(),
        }
    }

    /// The last index whose effects every read that starts from now on will see.
    #[inline]
    pub fn applied(&self) -> Index {
        self.published.applied()
    }

    /// All metadata as of the last applied entry.
    pub fn metadata(&self) -> &SharedMetadata {
        &self.metadata
    }

    /// The users as of the last applied entry. The handle also shows later changes.
    pub fn users(&self) -> &SharedUsers {
        &self.metadata.users
    }

    /// The number of known scripts.
    pub fn scripts(&self) -> usize {
        self.scripts.read().count()
    }

    /// The text of the script with this SHA-1.
    pub fn script(&self, sha: &[u8]) -> Option<Value> {
        self.scripts.read().get(sha)
    }

    /// The text of each script, and true if SCRIPT LOAD has brought it.
    pub fn script_texts(&self) -> Vec<(Value, bool)> {
        self.scripts.read().texts()
    }

    /// The libraries of functions.
    pub fn libraries(&self) -> Arc<Libraries> {
        self.metadata.libraries.get()
    }

    /// About the memory of records, scripts and metadata, and of what other groups have sent,
    /// staged or prepared.
    pub fn memory(&self) -> u64 {
        let derived = self.indexes.memory() + self.key_orders.memory();
        self.data_memory() + self.reserved_memory() + derived + self.memory_beside_data()
    }

    /// Its memory as `maxmemory` counts it. The orders of keys give way, so no write is refused and
    /// no key is evicted for their sake.
    pub fn measure(&self) -> StoreMemory {
        // Read `applied` first: an entry that is applied in between then counts twice, and never
        // zero times.
        let applied = self.applied();
        // Data without the keys that it has to evict would refuse writes. An entry may bring the
        // first of these keys meanwhile, or evict the last.
        let had_victims = self.evictable() == Evictable::Keys;
        let data = self.stats().memory() + self.reserved_bytes();
        let evictable = if had_victims { Evictable::Keys } else { self.evictable() };
        let indexes = self.indexes.memory_for(data);
        StoreMemory {
            bytes: data + indexes + self.memory_beside_data(),
            data,
            indexes,
            evictable,
            applied,
        }
    }

    /// The part of [`Store::memory`] that is neither in records nor derived from them.
    fn memory_beside_data(&self) -> u64 {
        (self.metadata.memory() + self.scripts.read().bytes()) as u64
            + self.groups.memory(self.memory_max())
    }

    /// The size of all databases as of the last applied entry. Takes no lock.
    #[inline]
    pub fn stats(&self) -> Stats {
        self.published.stats()
    }

    /// The latest version that the log has held, as of the last applied entry.
    #[inline]
    pub fn latest(&self) -> Version {
        self.published.latest()
    }

    /// The latest time that the log has held. A key whose deadline lies before it is gone.
    #[inline]
    pub fn time(&self) -> UnixTime {
        self.published.time()
    }

    /// The number of keys with a write in the overlay, which the log has not applied yet.
    #[inline]
    pub fn overlaid(&self) -> u64 {
        self.overlay_count.get()
    }

    /// The floor of database 0: see [`Store::floor_of`].
    pub fn floor(&self) -> Version {
        self.floor_of(Database::ZERO)
    }

    /// The version of a key, as of the last applied entry: that of its record, or the floor.
    pub fn version(&self, key: &[u8]) -> Version {
        let slot = self.slots[slot::slot_of(key)].read();
        slot.base.get(key).map_or(self.floor_of(Database::of(key)), Record::version)
    }

    /// The version of every key of a database that has no record: writes up to it are too late.
    #[inline]
    pub fn floor_of(&self, database: Database) -> Version {
        self.published.floor_of(database)
    }

    /// The size of a database as of the last applied entry.
    pub fn stats_of(&self, database: Database) -> Stats {
        self.published.stats_of(database)
    }

    /// True if a database other than 0 has a key.
    #[cold]
    pub fn has_other_databases(&self) -> bool {
        self.slots.databases().skip(1).any(|database| self.stats_of(database).keys > 0)
    }

    /// The record that the log has applied to a key: also a stub, a tombstone or an expired one.
    pub fn stored(&self, key: &[u8]) -> Option<Record> {
        self.slots[slot::slot_of(key)].read().base.get(key).cloned()
    }

    /// The applied records of a slot that are `wanted`, in the order of their keys.
    pub fn sorted_slot(&self, slot: usize, wanted: &mut dyn FnMut(&Record) -> bool) -> Vec<Record> {
        let mut records = Vec::new();
        self.slots
            .visit(slot, &mut |record| records.extend(wanted(record).then(|| record.clone())));
        records.sort_unstable_by(|one, other| one.key().cmp(other.key()));
        records
    }

    /// The slots that may have applied records, in ascending order.
    pub fn occupied_slots(&self) -> impl Iterator<Item = usize> {
        self.slots.occupied()
    }

    /// The slots of the databases that are in use, in ascending order.
    pub fn used_slots(&self) -> impl Iterator<Item = usize> {
        self.slots.databases().flat_map(slot::slots_of)
    }

    /// The budget of the node that has this store. No replicated state depends on it.
    #[inline]
    pub fn working_memory(&self) -> &Arc<WorkingMemory> {
        self.memory.working()
    }

    /// Sets this node's `maxmemory`, which bounds its indexes and its orders of keys.
    pub fn bound_memory(&self, bytes: u64) {
        self.memory.set_max(bytes);
    }

    /// This node's `maxmemory`; 0 for no bound.
    pub fn memory_max(&self) -> u64 {
        self.memory.max()
    }

    /// Sets the function that blocks until the running snapshots have ended. Scripts call it,
    /// because they run beside the writer and its throttle. Only the first call counts.
    pub fn wait_for_snapshots_by(&self, wait: Box<dyn Fn() + Send + Sync>) {
        self.memory.set_snapshot_wait(wait);
    }

    fn publish_residency(&self, accounting: &Accounting) {
        self.residency.set(&accounting.residency, accounting.totals.stats.memory());
    }

    /// Publishes the totals and the index of an entry or a snapshot, after its slots have changed.
    #[inline]
    fn publish(&self, accounting: &Accounting, applied: Index) {
        self.residency.update(&accounting.residency, accounting.totals.stats.memory());
        self.published.end_entry(accounting, applied);
    }
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Store")
            .field("applied", &self.applied())
            .field("stats", &self.stats())
            .finish_non_exhaustive()
    }
}
