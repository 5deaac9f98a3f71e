//! The right to change a store's base, of which each store has one. It belongs to the thread that
//! applies the log, in order and without a gap. It knows the last applied index and term and the
//! applied requests.

use std::fmt;
use std::mem;
use std::sync::Arc;

use nodesync_base::allocations;
use nodesync_base::codec::{Malformed, Reader};
use nodesync_base::types::{
    Entry, Founding, Index, Key, Level, LoggedWrites, Members, Metadata, Outcome, Payload,
    Publication, Purge, RequestId, SnapshotMeta, Stamp, Unknown, Version, control,
};
use nodesync_base::values::cold;
use nodesync_commands::Command;
use thiserror::Error;

use crate::Store;
use crate::accounting::changed_keys::ChangedKeys;
use crate::accounting::digest::StateDigest;
use crate::accounting::keyspace::Accounting;
use crate::apply::allocation_check;
use crate::apply::batch::Batch;
use crate::apply::keyspace::BatchKeyspace;
use crate::apply::merge::Merged;
use crate::apply::purpose::Purpose;
use crate::apply::throttle::Throttle;
use crate::changes::hook::{Change, Changes, Modification};
use crate::changes::mass_deletion::MassDeletion;
use crate::changes::pop_attempts::PopAttempt;
use crate::loading::damage::Blocked;
use crate::loading::preload::Loads;
use crate::loading::promises::voided;
use crate::loading::rehearsal::rehearse;
use crate::proposals::requests::{Admission, AppliedRequests};
use crate::read::prefetch;
use crate::read::reader_job::ReaderJob;
use crate::records::garbage::Garbage;
use crate::records::slot::database_of;
use crate::snapshot::Snapshot;

/// The right to change a store's base: one for each store.
pub struct Writer {
    pub(super) store: Arc<Store>,
    requests: AppliedRequests,
    applied: SnapshotMeta,
    founding: Option<Founding>,
    members: Option<Members>,
    pub(super) accounting: Accounting,
    changes: Changes,
    blocked: Option<Blocked>,
}

/// The result of an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Applied {
    /// The entry held no work for the store: a leader's first.
    Nothing,
    /// A second copy of a request that was applied before. Nothing was done.
    Duplicate,
    /// A request of an earlier process of its node. Nothing was done.
    Stale,
    /// No member could read a value that the request needs. Nothing was done.
    Void,
    /// Done. One outcome for each command of the batch that has one, if outcomes were wanted.
    Done(Vec<Outcome>),
    /// Versioned writes were merged. Those not counted here were older than their keys' records.
    Merged {
        /// The number of writes that were the newest of their keys.
        taken: u64,
        /// The number of writes that were too late: see [`Counters::late`](crate::Counters::late).
        late: u64,
    },
    /// The floor was raised, and tombstones up to it are forgotten.
    Checkpoint {
        /// The digest of the state after it: see [`Writer::digest`].
        digest: StateDigest,
    },
}

/// Why an entry cannot be applied. The store may have applied a part of it. Repair can mend an
/// unreadable value, and after the other errors the node has to stop.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
pub enum ApplyError {
    /// The entry is not the next one.
    #[error("entry {found} came where {expected} is next")]
    OutOfOrder {
        /// The index that is next.
        expected: Index,
        /// The index that came.
        found: Index,
    },
    /// A committed batch cannot be decoded.
    #[error("entry {index}: {malformed}")]
    Malformed {
        /// The entry.
        index: Index,
        /// The error of its decoding.
        malformed: Malformed,
    },
    /// The writer is [blocked](Writer::blocked).
    #[error("entry {index} needs a value that cannot be read from the disk")]
    Unreadable {
        /// The entry.
        index: Index,
    },
}

impl Writer {
    /// The writer of a new, empty store, which has applied nothing.
    pub fn new() -> Writer {
        let store = Arc::new_cyclic(Store::empty);
        Writer {
            requests: AppliedRequests::default(),
            applied: SnapshotMeta::default(),
            founding: None,
            members: None,
            accounting: Accounting::default(),
            changes: Changes::new(store.working_memory()),
            blocked: None,
            store,
        }
    }

    /// The store, which any thread may read.
    pub fn store(&self) -> Arc<Store> {
        Arc::clone(&self.store)
    }

    /// The last applied index and its term.
    pub fn applied(&self) -> SnapshotMeta {
        self.applied
    }

    /// The id of the cluster, once the founding is applied.
    pub fn founding(&self) -> Option<Founding> {
        self.founding
    }

    /// The members; `None` if they have not changed since the founding.
    pub fn members(&self) -> Option<&Members> {
        self.members.as_ref()
    }

    /// The applied requests.
    #[cfg(test)]
    pub fn requests(&self) -> &AppliedRequests {
        &self.requests
    }

    /// The answer to a request that a snapshot has covered; `None` if it is not applied.
    pub fn lost_result(&self, id: RequestId) -> Option<Unknown> {
        // An applied entry may have sent its commands back: among groups, and at any level that
        // keeps completions.
        let may_skip = !self.store.completions.read().is_empty();
        let is_done = !self.store.has_groups()
            && (!may_skip || self.store.completions.version_of(id).is_some());
        let lost = if is_done { Unknown::ResultLost } else { Unknown::Forgotten };
        self.requests.contains(id).then_some(lost)
    }

    /// The digest of the records, the floor, the latest version and the metadata. Replicas that
    /// have applied the same entries have the same. It is kept with every write; only long values
    /// that were edited have to be read for it.
    pub fn digest(&self) -> u64 {
        self.state_digest().get()
    }

    pub(super) fn state_digest(&self) -> StateDigest {
        let store = &self.store;
        let metadata = &self.store.metadata;
        // The users are the only kind that is older than scripts, and have a place of their own.
        let users = (!metadata.users.get().is_default()).then(|| metadata.users.digest());
        let scripts = store.scripts.read().digest();
        let deletions = store.deletions.share().digest();
        let others = scripts
            ^ deletions
            ^ metadata.digest(Level::SCRIPTS..)
            ^ store.groups.digest()
            ^ store.following.switchover().digest()
            ^ store.following.source().map_or(0, |source| source.digest());
        StateDigest { users, others, ..self.accounting.totals.digest(self.accounting.unread()) }
    }

    /// The latest version and time that the applied log has held. A write that a node stamps from
    /// now on needs a later version, or it may lose to a write that came before it.
    pub fn latest(&self) -> Stamp {
        Stamp::new(self.accounting.totals.latest, self.accounting.time())
    }

    /// Keeps the [indexes](Store::indexes) of the catalog from now on. Some thread must then call
    /// [`Store::work_on_indexes`]. Tools that only replay a log need none.
    pub fn derive_indexes(&mut self) {
        let lock = self.store.indexes.labels.begin_entry();
        self.changes.labels.start(&self.store);
        self.changes.labels.end_entry(lock, &self.store, &mut self.accounting.garbage);
        self.changes.indexes.start();
        self.changes.indexes.end_snapshot(&self.store, self.applied.index, &self.accounting);
    }

    /// Begins a new build of each index that has failed for lack of memory, and may fit now. Call
    /// it at each heartbeat while an index [awaits](crate::Indexes::awaits_rebuild) that.
    pub fn retry_indexes(&self) {
        if !self.is_torn() {
            self.store.retry_indexes();
        }
    }

    /// True if it keeps an index of search.
    #[inline]
    pub fn has_indexes(&self) -> bool {
        self.changes.indexes.is_active()
    }

    #[inline]
    fn feed_indexes(&mut self) {
        self.changes.indexes.end_entry(&self.store, self.applied.index, &self.accounting);
    }

    /// Starts or stops noting changes, from the next entry on.
    pub fn want_changes(&mut self, are_wanted: bool) {
        self.changes.are_wanted = are_wanted;
    }

    /// Sets whether the wanted changes also have their [deltas](Change::delta).
    pub fn want_deltas(&mut self, are_wanted: bool) {
        self.changes.deltas.are_wanted = are_wanted;
    }

    /// Sets whether the wanted changes also note the fields of hashes that they touch.
    pub fn want_subkeys(&mut self, are_wanted: bool) {
        self.changes.subkeys.are_wanted = are_wanted;
    }

    /// The encoded names of the fields that the change at this position has touched.
    pub fn subkeys(&self, position: usize) -> &[u8] {
        self.changes.subkeys.of(position).and_then(|names| names.value()).unwrap_or_default()
    }

    /// Copies of the changes for the notifications of other groups, with those names as `edits`.
    pub fn notifications(&self) -> Vec<Change> {
        let mut copies: Vec<Change> = self.changes().iter().map(Change::without_value).collect();
        for (position, copy) in copies.iter_mut().enumerate() {
            if let Some(names) = self.changes.subkeys.of(position) {
                copy.key = names.share_key();
                copy.edits = names.share_value();
            }
        }
        copies
    }

    /// Executes all effects of scripts from now on, and panics if their staged results differ. The
    /// simulator needs each change, so its nodes would never use those results.
    pub fn audit_installs(&mut self) {
        self.changes.audits_installs = true;
    }

    /// Changes of one entry may take this much memory, and 64 MB if the process has them.
    pub fn let_changes_take(&mut self, bytes: usize) {
        self.changes.bytes_max = bytes;
    }

    /// True if the changes of the latest entry lack their values: these would take too much memory,
    /// or a snapshot has brought them.
    pub fn changes_are_bare(&self) -> bool {
        self.changes.are_bare
    }

    /// True if the changes of the latest entry that have a delta lack their values.
    pub fn changes_are_shortened(&self) -> bool {
        self.changes.are_shortened
    }

    /// What the latest entry has changed, in order, if that was wanted. The next entry forgets it.
    pub fn changes(&self) -> &[Change] {
        &self.changes.list
    }

    /// True if the process had no memory for changes of the latest entry that have keyspace
    /// notifications. [`Writer::changes`] lacks them, and has an [`Event::Load`] instead.
    ///
    /// [`Event::Load`]: nodesync_commands::Event::Load
    pub fn has_lost_notifications(&self) -> bool {
        self.changes.has_lost_notifications
    }

    /// Keys whose eventual writes were readable on this node, and that the latest entry has deleted
    /// before the log had them. They are in no list of changes, because other nodes have no such
    /// writes. Noted if changes are wanted.
    pub fn hidden(&self) -> &[Key] {
        &self.changes.hidden
    }

    /// The messages of the latest entry, in order.
    pub fn published(&self) -> &[Publication] {
        &self.changes.published
    }

    /// For each of those messages, the number of [`Writer::changes`] before it, and true if only
    /// the proposer sends it.
    pub fn published_after(&self) -> &[(usize, bool)] {
        &self.changes.published_after
    }

    /// Sets the source of the reply to a PUBLISH in the log. Without one, the reply is 0.
    pub fn count_listeners_by(&mut self, count: Box<dyn Fn(&Publication) -> usize + Send + Sync>) {
        self.changes.listener_count = Some(crate::changes::hook::ListenerCount(count));
    }

    /// Starts or stops noting the keys of [`Writer::filled`], from the next entry on.
    pub fn want_filled(&mut self, are_wanted: bool) {
        self.changes.want_filled = are_wanted;
    }

    /// The keys to whose collections the latest entry has done anything, if these have entries now
    /// or had some in between. For clients that wait for elements: writes of strings pay nothing
    /// for it.
    pub fn filled(&self) -> &[Key] {
        &self.changes.filled
    }

    /// The pops of the latest entry, noted along with [`Writer::filled`].
    pub fn pop_attempts(&self) -> &[PopAttempt] {
        &self.changes.pop_attempts
    }

    /// True if the latest entry has cleared a database, or a snapshot has replaced all, or the
    /// process had no memory to list the changes. Then [`Writer::filled`] is incomplete.
    pub fn has_cleared(&self) -> bool {
        self.changes.has_cleared
    }

    /// The mass deletions of the latest entry, in order.
    #[inline]
    pub fn mass_deletions(&self) -> &[MassDeletion] {
        &self.changes.mass_deletions
    }

    /// What the latest entries have replaced and would take long to free: another thread should
    /// free it. `None` nearly always.
    pub fn take_garbage(&mut self) -> Option<Garbage> {
        let garbage = &mut self.accounting.garbage;
        (!garbage.is_empty()).then(|| mem::take(garbage))
    }

    /// Applies the next entry of the log. All commands of its batch run, in order, unless the
    /// request was applied before; a command that fails (INCR of a word) has no effect and stops
    /// nothing. Without `want_outcomes` its reads are skipped: only the node whose client waits
    /// needs them.
    pub fn apply(&mut self, entry: &Entry, want_outcomes: bool) -> Result<Applied, ApplyError> {
        self.apply_throttled(entry, want_outcomes, None)
    }

    /// Applies the next entry like [`Writer::apply`], and calls `throttle` before each write. One
    /// entry can replace all data, so the caller may have to wait for memory in the middle of it.
    pub fn apply_throttled(
        &mut self,
        entry: &Entry,
        want_outcomes: bool,
        throttle: Option<Throttle<'_>>,
    ) -> Result<Applied, ApplyError> {
        if self.is_torn() {
            return Err(ApplyError::Unreadable { index: entry.index });
        }
        // State Machine Safety (§5.4.3): every replica applies the same entry at each index.
        let expected = self.applied.index.saturating_add(1);
        if entry.index != expected {
            return Err(ApplyError::OutOfOrder { expected, found: entry.index });
        }
        if allocations::is_checked() {
            let store = self.store();
            let apply = || self.apply_next(entry, want_outcomes, throttle);
            return allocation_check::checked(&store, entry, apply);
        }
        self.apply_next(entry, want_outcomes, throttle)
    }

    #[inline(always)]
    fn apply_next(
        &mut self,
        entry: &Entry,
        want_outcomes: bool,
        throttle: Option<Throttle<'_>>,
    ) -> Result<Applied, ApplyError> {
        if self.store.has_cold() {
            self.apply_cold(entry, want_outcomes, throttle)
        } else {
            self.apply_loaded(entry, want_outcomes, throttle)
        }
    }

    #[inline(never)]
    fn apply_cold(
        &mut self,
        entry: &Entry,
        want_outcomes: bool,
        throttle: Option<Throttle<'_>>,
    ) -> Result<Applied, ApplyError> {
        let is_promised = self.store.damage.promise_for(entry.index).is_some();
        let _loads = if is_promised { Loads::default() } else { self.preload(entry, throttle)? };
        // Repair may have promised until `preload` has unblocked the writer.
        if let Some(promise) = self.store.damage.promise_for(entry.index) {
            if !promise.is_void {
                return Err(self.block(entry.index, Vec::new(), false));
            }
            self.unblock();
            return self.apply_loaded(&voided(entry), false, None).map(|_| Applied::Void);
        }
        cold::catch(|| self.apply_loaded(entry, want_outcomes, throttle))
            .unwrap_or_else(|_| Err(self.block(entry.index, Vec::new(), true)))
    }

    /// Loads the cold values that the writes of the next entry need.
    #[inline(never)]
    fn preload(
        &mut self,
        entry: &Entry,
        throttle: Option<Throttle<'_>>,
    ) -> Result<Loads, ApplyError> {
        self.changes.read_ahead.get_mut().clear();
        let mut loads = match &entry.payload {
            // A second copy of a proposal runs nothing, so no damage may block it.
            Payload::Batch { proposal, .. } if self.requests.is_settled(proposal.id) => {
                Loads::default()
            }
            _ => self.store.plan_entry(entry, false),
        };
        // The plan keeps to the entry's limit on loads, also if admission then refuses its writes.
        // The block of a value is in memory while it is decoded.
        allocations::admit(loads.bytes());
        allocations::admit_briefly(loads.bytes());
        if !loads.unreadable_keys(&self.store).is_empty() {
            loads = self.store.plan_entry(entry, true);
            let keys = loads.unreadable_keys(&self.store);
            if !keys.is_empty() {
                return Err(self.block(entry.index, keys, false));
            }
        }
        let level = self.members.as_ref().map(Members::level).unwrap_or_default();
        if loads.is_partial
            && let Err(keys) = rehearse(&self.store, &self.accounting, level, entry, throttle)
        {
            return Err(self.block(entry.index, keys, false));
        }
        self.unblock();
        Ok(loads)
    }

    /// The jobs that load the next pages of the queues that the latest entry has consumed.
    pub fn take_read_ahead(&mut self) -> Vec<ReaderJob> {
        let loads = self.changes.read_ahead.get_mut().drain(..);
        loads.map(|load| ReaderJob::new(|_| load.0()).0).collect()
    }

    /// The entry that it cannot apply, if there is one.
    pub fn blocked(&self) -> Option<&Blocked> {
        self.blocked.as_ref()
    }

    /// True if its records are the state at no index, so that no snapshot may show them.
    #[inline]
    pub fn is_torn(&self) -> bool {
        self.blocked.as_ref().is_some_and(|blocked| blocked.is_torn)
    }

    /// Applies nothing until [`Writer::restore`], because the state before this entry is lost.
    pub fn block_until_restore(&mut self, index: Index) {
        self.block(index, Vec::new(), true);
    }

    #[cold]
    fn block(&mut self, index: Index, keys: Vec<Key>, is_torn: bool) -> ApplyError {
        self.blocked = Some(Blocked { index, keys, is_torn });
        self.store.damage.set_blocked(self.blocked.clone());
        ApplyError::Unreadable { index }
    }

    fn unblock(&mut self) {
        if self.blocked.take().is_some() {
            self.store.damage.set_blocked(None);
        }
    }

    fn apply_loaded(
        &mut self,
        entry: &Entry,
        want_outcomes: bool,
        throttle: Option<Throttle<'_>>,
    ) -> Result<Applied, ApplyError> {
        let labels = Arc::clone(&self.store.indexes.labels);
        let lock = labels.begin_entry();
        self.changes.begin(entry.index);
        self.store.published.begin_entry(entry.index);
        let applied = match &entry.payload {
            Payload::Noop => Applied::Nothing,
            Payload::Founding(founding) => {
                self.founding.get_or_insert(*founding);
                Applied::Nothing
            }
            Payload::Batch { stamp, proposal } => {
                self.changes.proposer = Some(proposal.id.node);
                self.changes.expect_edits(proposal.commands.len());
                // A list of members counts even in a request that is dropped: replicas use it as
                // soon as it is in their logs.
                let members = control::members_in(&proposal.commands);
                let is_next = members.map(|members| self.change_members(members));
                // The log may hold a proposal twice; only its first copy runs: see
                // `proposals/requests.rs`.
                match self.requests.admit(proposal.id, proposal.floor) {
                    Admission::Duplicate => Applied::Duplicate,
                    Admission::Stale => Applied::Stale,
                    Admission::Fresh if let Some(is_next) = is_next => {
                        Applied::Done(vec![if is_next { Outcome::Done } else { Outcome::Nil }])
                    }
                    Admission::Fresh => self
                        .run(Some(proposal.id), *stamp, &proposal.commands, want_outcomes, throttle)
                        .map(Applied::Done)
                        .map_err(|malformed| ApplyError::Malformed {
                            index: entry.index,
                            malformed,
                        })?,
                }
            }
            Payload::Merge(writes) => self.merge(writes),
            Payload::Checkpoint { floor, purge } => self.checkpoint(*floor, *purge, throttle),
        };
        self.applied = SnapshotMeta { index: entry.index, term: entry.term };
        // Before the index is published: a query that has seen it then need not wait for this.
        self.feed_indexes();
        let level = self.members.as_ref().map(Members::level).unwrap_or_default();
        self.store.published.end_entry(&self.accounting, entry.index, level);
        self.store.metadata.users.applied(entry.index);
        self.changes.labels.end_entry(lock, &self.store, &mut self.accounting.garbage);
        let key_orders = self.store.slots.key_orders();
        if key_orders.are_used() {
            let has_memory = self.store.has_spare_memory(0);
            key_orders.tidy(has_memory, self.store.time(), &mut self.accounting.garbage);
        }
        Ok(applied)
    }

    /// Runs the commands of an entry.
    pub(super) fn run(
        &mut self,
        id: Option<RequestId>,
        stamp: Stamp,
        commands: &[u8],
        want_outcomes: bool,
        throttle: Option<Throttle<'_>>,
    ) -> Result<Vec<Outcome>, Malformed> {
        // Allocating at once is cheaper than growing from nothing, as the first push would.
        const FIRST_CAPACITY: usize = 4;
        self.accounting.begin(stamp);
        if self.has_indexes() {
            self.store.indexes.note_entry_limit(stamp.memory);
        }
        // Time passes first: a reader that finds a write of this entry must see its time too.
        self.store.published.advance_time(self.accounting.time());
        let mut batch =
            Batch::new(&self.store, &mut self.accounting, Purpose::Apply(&mut self.changes));
        batch.commands = commands;
        batch.keys.memory_limit = stamp.memory;
        batch.keys.level = self.members.as_ref().map(Members::level).unwrap_or_default();
        batch.keys.throttle = throttle;
        batch.proposal = id;
        batch.keys.replies.begin_entry(want_outcomes, self.store.working_memory());
        // A few commands at a time: what is prefetched for all of a long entry leaves the cache
        // again before its turn.
        let mut rest = Reader::new(commands);
        let mut group = Vec::with_capacity(FIRST_CAPACITY);
        while !rest.is_empty() {
            group.clear();
            while group.len() < prefetch::GROUP && !rest.is_empty() {
                group.push(Command::decode(&mut rest)?);
            }
            // The most frequent entries have a single key, whose waits overlap with nothing.
            if !matches!(group[..], [Command::Set(_) | Command::EditCollection(_)]) {
                self.store.prefetcher().prefetch_keys_of(group.iter());
            }
            for command in &group {
                if let Some(outcome) = batch.run(command)? {
                    batch.keys.replies.push(outcome);
                }
            }
        }
        batch.parts.end();
        let Batch { keys: BatchKeyspace { replies, level, .. }, parts, .. } = batch;
        if let Some(id) = id.filter(|_| level.rules().has_pipelines) {
            self.store.completions.write().insert(id, self.accounting.version, parts);
        }
        Ok(replies.into_outcomes())
    }

    /// Takes the next list of members. False if the list is not the next one: another change was
    /// faster.
    fn change_members(&mut self, members: Members) -> bool {
        let epoch = self.members.as_ref().map_or(0, Members::epoch);
        let is_next = members.epoch() == epoch + 1;
        if is_next {
            self.members = Some(members);
        }
        is_next
    }

    fn merge(&mut self, writes: &LoggedWrites) -> Applied {
        let mut taken = 0;
        let mut late = 0;
        let purpose = Purpose::Apply(&mut self.changes);
        let mut keys = BatchKeyspace::new(&self.store, &mut self.accounting, purpose);
        keys.merge_all(writes, |merged| match merged {
            Merged::Taken => taken += 1,
            Merged::Older | Merged::Deferred => {}
            Merged::Late => late += 1,
        });
        Applied::Merged { taken, late }
    }

    /// Raises the floor and forgets the tombstones up to it.
    fn checkpoint(
        &mut self,
        floor: Version,
        purge: Purge,
        throttle: Option<Throttle<'_>>,
    ) -> Applied {
        // Strong writes must stay above the floor too, so it counts as a version of the log.
        self.accounting.observe(floor);
        self.store.purger(throttle).purge(&mut self.accounting, floor, purge);
        self.accounting.note_digests();
        Applied::Checkpoint { digest: self.state_digest() }
    }

    /// The state as of the last applied entry, which later writes do not change. Copies one pointer
    /// a slot, and no thread waits longer than for one slot. While an earlier snapshot still
    /// exists, the slots that were written since that snapshot are copied.
    pub fn snapshot(&self) -> Snapshot {
        let mut freed = Vec::new();
        // Slot by slot, not under one lock: this is the only writer, so no base changes meanwhile.
        let share = |slot: usize| (slot, self.store.slots[slot].write().base.share(&mut freed));
        let slots = self.store.slots.occupied().map(share).collect();
        let parts = self.accounting.parts.clone();
        let requests = self.requests.clone();
        let totals = self.accounting.totals;
        let meta = self.applied;
        let founding = self.founding;
        let members = self.members.clone();
        let metadata = self.store.metadata.snapshot();
        let unread = self.accounting.unread();
        let scripts = Arc::clone(&self.store.scripts.read());
        let deletions = self.store.deletions.share();
        Snapshot {
            meta,
            founding,
            members,
            metadata,
            scripts,
            deletions,
            groups: self.store.groups.snapshot(),
            source: self.store.following.source().map(Arc::unwrap_or_clone),
            switchover: self.store.following.switchover(),
            requests,
            completions: self.store.completions.read().clone(),
            slots,
            totals,
            parts,
            unread,
            freed,
            changed_keys: None,
        }
    }

    /// A snapshot for the node's own disk, which knows the keys changed since the previous one.
    pub fn snapshot_with_changes(&mut self) -> Snapshot {
        assert!(!self.is_torn(), "no snapshot may hold half of an entry");
        let changed_keys = self.accounting.changed_keys.take();
        self.note_changed_keys();
        Snapshot { changed_keys, ..self.snapshot() }
    }

    /// Begins a new list of changed keys, because the disk has the present state.
    pub fn note_changed_keys(&mut self) {
        let latest = self.accounting.record_version_max;
        let data_bytes = self.accounting.totals.stats.memory();
        let memory = self.store.working_memory();
        let is_used = self.members.as_ref().is_some_and(|it| it.level().rules().has_key_files);
        self.accounting.changed_keys =
            is_used.then(|| ChangedKeys::new(self.applied, latest, data_bytes, memory));
    }

    /// Replaces the whole state by `snapshot`, which should be ahead of the applied index. Returns
    /// the old state, to be dropped: that takes half a second for each million keys, so another
    /// thread should do it. The overlay keeps the writes that the snapshot does not supersede.
    ///
    /// A concurrent reader sees the old state or the new one, also with several keys; only KEYS and
    /// SCAN can see some slots old and some new. A reader that has seen the snapshot's index in
    /// [`Store::applied`] reads the new state. The reverse can happen, new state while `applied` is
    /// still old, and is harmless to a reader that waits for an index.
    pub fn restore(&mut self, snapshot: Snapshot) -> impl Send + use<> {
        let Snapshot {
            meta,
            founding,
            members,
            metadata,
            scripts,
            deletions,
            groups,
            source,
            switchover,
            requests,
            completions,
            slots,
            totals,
            parts,
            unread,
            freed,
            changed_keys: _,
        } = snapshot;
        let accounting = mem::replace(&mut self.accounting, Accounting::of(totals, parts, unread));
        // A database that the snapshot lacks is empty now.
        let mut databases = self.store.slots.used_databases();
        for database in slots.iter().map(|(slot, _)| database_of(*slot)) {
            if let Err(at) = databases.binary_search(&database) {
                databases.insert(at, database);
            }
        }
        for database in accounting.databases().skip(1) {
            self.accounting.parts.totals.entry(database).or_default();
        }
        self.store.due.note_all(&slots, |record| {
            self.accounting.note_restored(record);
            self.changes.labels.note_reloaded(record);
        });
        let labels = Arc::clone(&self.store.indexes.labels);
        let lock = labels.begin_entry();
        self.store.published.set_residency(&self.accounting);
        // Before the locks are released: no reader takes a restored key for a live one.
        let publish = || {
            *self.store.scripts.write() = scripts;
            self.store.metadata.restore(metadata);
            self.store.metadata.users.applied(meta.index);
            let level = members.as_ref().map(Members::level).unwrap_or_default();
            self.store.published.end_entry(&self.accounting, meta.index, level);
        };
        // Before the slots: the newer history covers the tombstones that they lose.
        self.store.deletions.change(|history| *history = deletions);
        let replace = || {
            self.store.slot_writer().replace_all(&databases, slots, &self.accounting, &[], publish)
        };
        let replace = || self.store.groups.restore(groups, replace);
        *self.store.following.switchover.write() = switchover;
        let (slots, _) = self.store.following.replace(source, replace);
        self.applied = meta;
        self.founding = founding;
        self.members = members;
        *self.store.completions.write() = completions;
        self.unblock();
        self.changes.begin(meta.index);
        self.changes.notify(Modification::Load);
        self.changes.labels.end_entry(lock, &self.store, &mut self.accounting.garbage);
        self.changes.indexes.end_snapshot(&self.store, self.applied.index, &self.accounting);
        (slots, accounting, mem::replace(&mut self.requests, requests), freed)
    }
}

impl Default for Writer {
    fn default() -> Writer {
        Writer::new()
    }
}

impl fmt::Debug for Writer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Writer").field("applied", &self.applied).finish_non_exhaustive()
    }
}
