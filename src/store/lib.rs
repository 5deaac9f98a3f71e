//! The state machine: the data that the replicated log adds up to.
//!
//! Begin with [`Writer::apply`], which takes one committed entry, and then with [`Store`].
//!
//! | module | job |
//! |---|---|
//! | `records` | holds the records in slots |
//! | `slot_writer`, `overlays` | put the log's writes there, and this node's eventual ones |
//! | `merges` | takes eventual writes into the log, in front of a command that must see them |
//! | `accounting` | keeps their sizes and digests |
//! | `node_memory`, `measure` | hold the limits of this process, and add up the memory in use |
//! | `apply`, `read` | run the commands of an entry, and reads on any thread |
//! | `optimistic` | runs the commands of scripts beside the writer |
//! | `changes`, `indexes` | report what an entry has changed, and keep the search indexes |
//! | `removal` | expires keys, evicts keys and purges tombstones |
//! | `tiering`, `loading` | move values to the disk, and load them before an entry |
//! | `defrag` | moves values out of the allocator's sparse pages |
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
//! A key's stored name says its database. Each database has slots of its own, made at its first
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
//! thread adds to it ([`Overlays::put`]), and only eventual reads see it. Applying a write to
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
//! - [`Overlays::put`]: each write becomes visible by itself. A connection that has put a write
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
//! are refused on all replicas alike (`apply/admission.rs`). So are writes that would pass the
//! quota of their database (`apply/quota.rs`).
//!
//! # Eviction
//! The leader names victims in the log (`removal/eviction.rs`). The time and the frequency of reads
//! are no part of the state (`access.rs`).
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

mod access;
mod accounting;
mod allocator_purge;
mod apply;
mod changes;
mod counters;
mod defrag;
mod following;
mod groups;
mod indexes;
mod loading;
mod measure;
mod merges;
mod metadata;
mod node_memory;
mod optimistic;
mod optional_memory;
mod overlays;
mod proposals;
mod read;
mod records;
mod removal;
mod resolution;
mod slot_writer;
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

use nodesync_base::types::groups::Layout;
use nodesync_base::types::libraries::Libraries;
use nodesync_base::types::{
    EvictionPolicy, Index, Level, Record, SharedPolicies, SharedQuotas, SharedUsers, UnixTime,
    Version, WorkingMemory,
};
use nodesync_search::Catalog;

use apply::throttle::ProcessMemory;
use records::loaded_values::LoadedValues;
use removal::purge::Purger;
use slot_writer::SlotWriter;

pub use access::{AccessTracker, Hints};
pub use accounting::changed_keys::{ChangedKey, ChangedKeys};
pub use accounting::digest::StateDigest;
pub use accounting::published::Published;
pub use accounting::residency::{PublishedResidency, Residency};
pub use allocator_purge::set_allocator_purge;
pub use apply::install::StagedResults;
pub use apply::scratch::Scratch;
pub use apply::sizes::{AppliedSizes, ServedSizes};
pub use apply::throttle::{Throttle, WaitFor};
pub use apply::work_budget::WorkBudget;
pub use changes::hook::{Change, Handover};
pub use changes::mass_deletion::{DeletionScope, MassDeletion};
pub use changes::pop_attempts::{Found, PopAttempt};
pub use counters::{Counters, ReadCounts};
pub use defrag::cursor::{DefragCounts, DefragCursor, DefragStep};
pub use defrag::occupancy::Occupancy;
pub use defrag::schedule::{DefragSchedule, HeapUse};
pub use following::{Following, Switchover};
pub use groups::{
    CopyError, CopyStream, Groups, Locks, OpenTransaction, SharedLocks, SlotCopy, Verdict,
    serves_all, verdict,
};
pub use indexes::{
    CacheFiles, CacheSaver, CacheStats, DerivedIndex, FillFile, FitReport, IndexVersion, Indexes,
    Lag, LogPosition, ResidentDocuments, SaveContext, SeriesSnapshot, WriteWindow,
};
pub use loading::damage::{Blocked, Damage, DamagedPage};
pub use loading::look_ahead::LookAhead;
pub use loading::preload::Loads;
pub use loading::promises::{Promise, Promises};
pub use measure::StoreMemory;
pub use merges::Merges;
pub use metadata::script_bound::NewText;
pub use metadata::scripts::SharedScripts;
pub use metadata::{
    MetadataSnapshot, SharedMetadata, brings_users, completes_metadata, downgrade_metadata,
};
pub use node_memory::NodeMemory;
pub use optimistic::{
    Abort, ColdMiss, OptimisticTransaction, PrefetchedValues, ReadWriteSet, Savepoint,
    ShownExpiries, StagedWrites,
};
pub use overlays::Overlays;
pub use proposals::completions::SharedCompletions;
pub use proposals::requests::{Admission, AppliedRequests};
pub use read::captured::CapturedCommand;
pub use read::prefetch::Prefetcher;
pub use read::ranges::slots_of_range;
pub use read::reader_job::{Pending, ReaderJob};
pub use read::task::{INLINE_WORK_MAX, ReadPosition, ReadTask, RunningRead, TaskResult, read_work};
pub use read::walk::Walk;
pub use records::entropy::seed_entropy;
pub use records::garbage::Garbage;
pub use records::slot;
pub use records::slots::Slots;
pub use records::stage::StagedRecord;
pub use records::view::View;
pub use removal::deletions::DeletionHistory;
pub use removal::due::Due;
pub use removal::eviction::{EvictingDatabase, Eviction};
pub use removal::overdue::Overdue;
pub use resolution::Resolution;
pub use snapshot::{
    BackupFile, DamagedImage, Manifest, ManifestEntry, SlotRecords, Snapshot, SnapshotBuilder,
    SnapshotError, Summary, flipped_bit,
};
pub use tiering::demotion::{GoodCopy, ReplaySpill};
pub use tiering::{Advice, PolicyInput, ResidencyPolicy, TieringState, ValueCache};
pub use timer::{Execution, ExecutionObserver, ExecutionTimer};
pub use writer::{Applied, ApplyError, Writer};

/// The stored data, for reading. [`Writer::store`] returns it.
///
/// Each field is a part with its own locks and its own invariant, and callers ask that part. A job
/// that needs several parts has a type that borrows only those, such as [`Overlays`]. The store
/// itself answers only the most frequent questions, runs reads (`read/`), plans loads (`loading/`)
/// and adds up its memory (`measure.rs`).
pub struct Store {
    // Replicated state: equal on all members at the same index, but for the overlays in the slots.
    /// The records.
    pub slots: Slots,
    metadata: SharedMetadata,
    /// The texts of scripts.
    pub scripts: SharedScripts,
    /// The deletions that WATCH may need. Its lock comes before those of slots.
    pub deletions: DeletionHistory,
    /// How the latest proposals have ended.
    pub completions: SharedCompletions,
    /// The layout, and the locks of transactions across groups.
    pub groups: Groups,
    /// The source of REPLICAOF.
    pub following: Following,

    // Derived from the records, so that readers need not scan them.
    /// The sizes, the floors and the applied index.
    pub published: Published,
    /// The earliest expiries.
    pub due: Due,
    indexes: Indexes,

    // Local to this node. No replicated state depends on these parts.
    /// For deferred reads. The store keeps some of them, so they must not keep the store.
    this: Weak<Store>,
    /// The limits of this process.
    pub memory: NodeMemory,
    loaded: Arc<LoadedValues>,
    offers: apply::install::Offers,
    /// The uses of keys that the other nodes have yet to hear of.
    pub hints: Hints,
    /// The values that this node cannot read, and the entries that need them.
    pub damage: Damage,
    /// The events since the process started.
    pub counters: Counters,
    /// The settings and counters of tiering.
    pub tiering: TieringState,
    /// The hits and misses of tiering.
    pub read_counts: ReadCounts,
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

    /// The number of keys that a policy allows to evict.
    pub fn evictable_by(&self, policy: EvictionPolicy) -> u64 {
        if policy.allows(false) {
            self.keys
        } else if policy.evicts() {
            self.expires
        } else {
            0
        }
    }

    /// The mean time to live of the keys with a deadline, in milliseconds (Redis: `avg_ttl`).
    pub fn mean_ttl(&self, now: UnixTime) -> u64 {
        // Wrapped by as much as the sum, so the difference is right as long as it fits 63 bits.
        let passed = now.0.wrapping_mul(self.expires);
        let left = self.deadlines.wrapping_sub(passed).cast_signed().max(0).cast_unsigned();
        left.checked_div(self.expires).unwrap_or(0)
    }
}

impl Store {
    fn empty(this: &Weak<Store>) -> Store {
        let metadata = SharedMetadata::default();
        let indexes = Indexes::new(metadata.shared_catalog());
        let published = Published::new(Arc::clone(&metadata.quotas));
        Store {
            slots: Slots::default(),
            metadata,
            scripts: SharedScripts::default(),
            deletions: DeletionHistory::default(),
            completions: SharedCompletions::default(),
            groups: Groups::default(),
            following: Following::default(),
            published,
            due: Due::default(),
            indexes,
            this: this.clone(),
            memory: NodeMemory::default(),
            loaded: Arc::default(),
            offers: apply::install::Offers::default(),
            hints: Hints::default(),
            damage: Damage::default(),
            counters: Counters::default(),
            tiering: TieringState::default(),
            read_counts: ReadCounts::default(),
            timer: ExecutionTimer::default(),
        }
    }

    /// This node's eventual writes.
    #[inline]
    pub fn overlays(&self) -> Overlays<'_> {
        Overlays::new(&self.slots, &self.published, &self.following)
    }

    /// The keys that have expired by this node's clock, but not by the log's time.
    #[inline]
    pub fn overdue(&self) -> Overdue<'_> {
        Overdue::new(&self.due, &self.slots, &self.published)
    }

    /// The keys that may be evicted.
    #[inline]
    pub fn eviction(&self) -> Eviction<'_> {
        Eviction::new(&self.slots, &self.published, &self.metadata.policies, &self.following)
    }

    /// The values that tiering keeps in memory.
    #[inline]
    pub fn value_cache(&self) -> ValueCache<'_> {
        ValueCache::new(&self.tiering, &self.memory, &self.published, &self.metadata.policies)
    }

    /// The recency and the frequency of keys.
    #[inline]
    pub fn access_tracker(&self) -> AccessTracker<'_> {
        AccessTracker::new(
            &self.slots,
            &self.hints,
            &self.metadata.policies,
            &self.tiering,
            &self.memory,
            &self.published,
        )
    }

    /// Prepares the look-ups of many keys.
    #[inline]
    pub fn prefetcher(&self) -> Prefetcher<'_> {
        Prefetcher::new(&self.slots, &self.published)
    }

    /// Only for the owner of the [`Writer`].
    #[inline]
    fn slot_writer(&self) -> SlotWriter<'_> {
        SlotWriter::new(&self.slots, &self.published)
    }

    /// Only for the owner of the [`Writer`].
    #[inline]
    fn purger<'a>(&'a self, throttle: Option<Throttle<'a>>) -> Purger<'a> {
        let process = ProcessMemory::new(&self.memory, throttle);
        Purger::new(&self.slots, &self.published, &self.groups.locks, &self.deletions, process)
    }

    /// The last index whose effects every read that starts from now on will see.
    #[inline]
    pub fn applied(&self) -> Index {
        self.published.applied()
    }

    /// The entry that is being applied. Reads may see a part of it.
    pub fn entry_under_way(&self) -> Option<Index> {
        Some(self.published.begun()).filter(|begun| *begun == self.applied() + 1)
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

    /// The size of all databases as of the last applied entry. Takes no lock.
    #[inline]
    pub fn stats(&self) -> Stats {
        self.published.stats()
    }

    /// The budget of the node that has this store. No replicated state depends on it.
    #[inline]
    pub fn working_memory(&self) -> &Arc<WorkingMemory> {
        self.memory.working()
    }

    /// All metadata as of the last applied entry.
    pub fn metadata(&self) -> &SharedMetadata {
        &self.metadata
    }

    /// The users as of the last applied entry. The handle also shows later changes.
    pub fn users(&self) -> &SharedUsers {
        &self.metadata.users
    }

    /// The libraries of functions.
    pub fn libraries(&self) -> Arc<Libraries> {
        self.metadata.libraries.get()
    }

    /// The definitions of indexes as of the last applied entry, or a later one.
    pub fn catalog(&self) -> Arc<Catalog> {
        self.metadata.catalog.get()
    }

    /// The eviction policies as of the last applied entry. The handle also shows later changes.
    pub fn policies(&self) -> &SharedPolicies {
        &self.metadata.policies
    }

    /// The quotas and the sizes of the databases. The handle also shows later changes.
    #[inline]
    pub fn quotas(&self) -> &SharedQuotas {
        &self.metadata.quotas
    }

    /// The feature level after the last applied entry.
    pub fn level(&self) -> Level {
        self.published.level()
    }

    /// True if a database has a quota, and the feature level lets the log enforce it.
    #[inline]
    pub fn has_quotas(&self) -> bool {
        self.quotas().has_any() && self.published.rules().has_quotas
    }

    /// The indexes of search.
    pub fn indexes(&self) -> &Indexes {
        &self.indexes
    }

    /// False if no value has been cold since the process started.
    #[inline]
    pub fn has_cold(&self) -> bool {
        self.published.residency.has_cold()
    }

    /// The record that the log has applied to a key: also a stub, a tombstone or an expired one.
    #[inline]
    pub fn stored(&self, key: &[u8]) -> Option<Record> {
        self.slots.stored(key)
    }

    /// Grows with each change of the layout; 0 while the cluster has one group.
    #[inline]
    pub fn layout_revision(&self) -> u64 {
        self.groups.layout_revision()
    }

    /// True in a cluster of several Raft groups. Only such a cluster has a layout of slots.
    #[inline]
    pub fn has_groups(&self) -> bool {
        self.layout_revision() > 0
    }

    /// The layout as of the last applied entry; `None` while the cluster has one group.
    #[inline]
    pub fn layout(&self) -> Option<Arc<Layout>> {
        self.groups.layout()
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
