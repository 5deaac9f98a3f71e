//! The indexes of a store as all threads see them.
//!
//! A thread that holds the lock of a builder may take that of the backlogs. The writer takes only
//! the latter, and no other thread indexes or frees anything while it holds that.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::{mem, ptr};

use bytes::Bytes;
use nodesync_base::clock::Now;
use nodesync_base::types::{GroupId, MemoryLimit, Replicated, WorkingMemory};
use nodesync_base::values::steps;
use nodesync_search::{Catalog, Definition, Index, IndexFailure};
use parking_lot::{Mutex, MutexGuard};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::activity::{Activity, RestingIndex};
use super::backlog::{Backlog, LogPosition};
use super::build_limit::{BuildVerdict, FitHistory, IndexSize, used_bytes};
use super::builder::{Builder, IndexVersion, Lag, TurnLimits};
use super::cache::{CacheFiles, CacheStats, IndexCache};
use super::documents::ResidentDocuments;
use super::growth::GrowthRate;
use super::labels::SharedLabels;
use super::retry::RetryCondition;
use crate::Store;

const PANICKED: &str = "a bug has stopped its indexing; restart the node, or create the index anew";

const UNREMOVABLE: &str = "there is no memory to remove a document from it; it is being built anew";

/// A build below the least reserve divided by this never fails, since that would free little.
const SMALL_BUILD_PARTS: u64 = 16;

/// From this much free memory on, no write waits for an index.
const UNLIMITED_BYTES: u64 = 1 << 59;

/// Gets the name of an index: with true before a turn of work on it, and with false afterwards.
type TurnObserver = Box<dyn Fn(&[u8], bool) + Send + Sync>;

/// The indexes of a store.
#[derive(Default)]
pub struct Indexes {
    /// The definitions, which are a part of the metadata.
    catalog: Arc<Replicated<Catalog>>,
    pub(super) backlogs: Mutex<Backlogs>,
    /// True if the writer has added to a backlog since [`Indexes::take_news`].
    pub(super) has_news: AtomicBool,
    /// False only if no index has failed for lack of memory.
    pub(super) has_unfit: AtomicBool,
    /// The sum of the memory of all indexes.
    memory: Arc<AtomicU64>,
    /// That sum when the pool last had memory for the process.
    admitted_at: AtomicU64,
    /// The size of data and indexes that all members had memory for at the latest entry; 0 before
    /// the first one.
    group_bytes_max: AtomicU64,
    /// The memory of the node's latest changes, which are no part of the store.
    feed_bytes: AtomicU64,
    pub(super) has_short_turns: AtomicBool,
    reserve_min: OnceLock<u64>,
    pub(crate) labels: Arc<SharedLabels>,
    /// The failure with which new indexes begin.
    disabled: Mutex<Option<IndexFailure>>,
    observer: OnceLock<TurnObserver>,
    /// For some temporary indexes: the time at which this node has proposed its latest renewal.
    renewals: Mutex<Vec<(Bytes, Now)>>,
    pub(super) cache: OnceLock<IndexCache>,
    /// The records that the indexes keep in memory.
    pub documents: ResidentDocuments,
}

/// How far writes may run ahead of the indexes.
#[derive(Clone, Copy, Debug)]
pub struct WriteWindow {
    /// The bytes of entries that may be applied beyond the present state.
    pub bytes: u64,
    /// True if it at least doubles once the indexes have caught up.
    pub is_narrowed: bool,
}

/// What the writer hands to the builders.
#[derive(Default)]
pub(super) struct Backlogs {
    /// The end of all backlogs. It stands still while there is no index.
    pub position: LogPosition,
    /// The catalog at that position.
    pub catalog: Arc<Catalog>,
    /// The most indexes that cover one key.
    pub overlap_max: u64,
    /// By the name of the index. Only the methods below change it, so that `activity` follows.
    pub indexes: BTreeMap<Bytes, (Arc<DerivedIndex>, Backlog)>,
    activity: Activity,
    /// Indexes without a definition. Freeing them takes too long for the writer.
    pub dropped: Vec<(Arc<DerivedIndex>, Backlog)>,
}

impl Backlogs {
    /// Adds an index. Returns the one that has had its name.
    pub fn insert(
        &mut self,
        index: DerivedIndex,
        backlog: Backlog,
    ) -> Option<(Arc<DerivedIndex>, Backlog)> {
        let name = index.definition.name.clone();
        self.activity.wake(&name);
        self.indexes.insert(name, (Arc::new(index), backlog))
    }

    pub fn remove(&mut self, name: &Bytes) -> Option<(Arc<DerivedIndex>, Backlog)> {
        self.activity.forget(name);
        self.indexes.remove(name)
    }

    /// Makes an index active, and returns its backlog.
    pub fn wake(&mut self, name: &Bytes) -> Option<&mut Backlog> {
        let (index, backlog) = self.indexes.get_mut(name)?;
        if self.activity.wake(name) {
            // No entry has concerned it while it rested, so it has followed the records up to here.
            index.data_bytes.store(self.position.data_bytes, Ordering::Relaxed);
        }
        Some(backlog)
    }

    /// The indexes that have work or have failed, in the order of their names.
    pub fn active(&self) -> impl Iterator<Item = &(Arc<DerivedIndex>, Backlog)> {
        self.activity.active().map(|name| &self.indexes[name])
    }

    /// The backlog of an index, unless that was dropped. Another index may have its name by then.
    fn backlog_of(&self, index: &DerivedIndex) -> Option<&Backlog> {
        let (held, backlog) = self.indexes.get(&index.definition.name)?;
        ptr::eq(&**held, index).then_some(backlog)
    }
}

/// One index of a store.
pub struct DerivedIndex {
    definition: Arc<Definition>,
    pub(super) builder: Mutex<Builder>,
    /// Its part of the sum, and the sum.
    memory: (AtomicU64, Arc<AtomicU64>),
    /// A digest of its type and its prefixes. Indexes with the same one share their documents.
    scope: u64,
    /// The memory of its documents' values.
    document_bytes: AtomicU64,
    /// The builder's `pinned_bytes` and `surveyed_bytes`.
    pinned_bytes: AtomicU64,
    surveyed_bytes: AtomicU64,
    /// [`Store::memory_without_indexes`] when its latest build began.
    other_bytes: AtomicU64,
    /// The size of all records when the slots of that build were shared.
    build_data_bytes: AtomicU64,
    /// Its history when it was made.
    history: FitHistory,
    /// True once the writer waits for the end of its versions.
    pub(super) is_abandoned: AtomicBool,
    /// Set once it has failed for lack of memory. No other lock is taken under this one.
    pub(super) retry: Mutex<Option<RetryCondition>>,
    /// The id of its file in the cache.
    pub(super) file_id: u64,
    /// The memory of the records that this memory stems from.
    data_bytes: AtomicU64,
    /// The builder's `added_bytes`.
    added_bytes: AtomicU64,
    /// True while the builder waits for working memory.
    is_starved: AtomicBool,
    /// No other lock is taken under this one.
    growth: Mutex<GrowthRate>,
    /// True if the builder has changes that are not in the index yet.
    is_behind: AtomicBool,
    /// False only if the builder is complete, and no document has an expiry.
    may_have_expiries: AtomicBool,
    /// True from the moment at which the builder takes slots to read until it is complete.
    is_building: AtomicBool,
    /// The last entry of the latest complete version.
    completed: AtomicU64,
    /// It changes only under the lock of the builder. No other lock is taken under this one.
    failure: Mutex<Option<IndexFailure>>,
}

impl DerivedIndex {
    pub(super) fn new(
        definition: Arc<Definition>,
        history: FitHistory,
        all: &Indexes,
    ) -> DerivedIndex {
        let builder = Builder::new(Arc::clone(&definition));
        let memory = (AtomicU64::new(0), Arc::clone(&all.memory));
        let (data_bytes, is_behind, is_building, completed) = Default::default();
        let failure = Mutex::new(all.disabled.lock().clone());
        let mix = |seed, prefix: &Bytes| xxh3_64_with_seed(prefix, seed);
        DerivedIndex {
            scope: definition.prefixes.iter().fold(definition.source as u64, mix),
            definition,
            file_id: builder.file_id(),
            builder: Mutex::new(builder),
            memory,
            document_bytes: AtomicU64::new(0),
            pinned_bytes: AtomicU64::new(0),
            surveyed_bytes: AtomicU64::new(0),
            other_bytes: AtomicU64::new(0),
            build_data_bytes: AtomicU64::new(0),
            history,
            is_abandoned: AtomicBool::new(false),
            retry: Mutex::default(),
            data_bytes,
            added_bytes: AtomicU64::new(0),
            is_starved: AtomicBool::new(false),
            growth: Mutex::default(),
            is_behind,
            may_have_expiries: AtomicBool::new(true),
            is_building,
            completed,
            failure,
        }
    }

    /// Its definition.
    pub fn definition(&self) -> &Arc<Definition> {
        &self.definition
    }

    /// Why it answers no query, if it has failed.
    pub fn failure(&self) -> Option<IndexFailure> {
        self.failure.lock().clone()
    }

    /// True if the node has given up its copy.
    pub(super) fn is_discarded(&self) -> bool {
        self.failure.lock().as_ref().is_some_and(IndexFailure::is_discarded)
    }

    /// Returns a version that has reached `wanted`, after at most this many turns of work.
    ///
    /// # Errors
    /// The reason why there is none yet.
    pub fn catch_up(
        &self,
        store: &Store,
        wanted: &LogPosition,
        turns: usize,
    ) -> Result<IndexVersion, Lag> {
        // A node may serve reads although it cannot commit the rest of its log.
        store.indexes.end_replay();
        let mut builder = self.builder.lock();
        for _ in 0..turns {
            if let Some(version) = builder.version(wanted) {
                return Ok(version);
            }
            let has_worked = self.turn(store, &mut builder);
            self.rest_if_idle(store, &builder);
            if !has_worked {
                break;
            }
            // Other queries may need no more than the index has already.
            MutexGuard::bump(&mut builder);
        }
        builder.version(wanted).ok_or_else(|| match builder.note_miss() {
            _ if let Some(failure) = self.failure() => Lag::Failed(failure),
            _ if !store.indexes_may_grow() => Lag::OutOfMemory,
            lag => lag,
        })
    }

    /// The index as it is, which may be a part of it. Only its statistics are for clients.
    pub fn unfinished(&self) -> IndexVersion {
        self.builder.lock().current()
    }

    /// Works for one turn: on the backlog, else on a graph of vectors. Returns false if there was
    /// nothing to do.
    pub fn work(&self, store: &Store) -> bool {
        let mut builder = self.builder.lock();
        let mut has_worked = self.turn(store, &mut builder);
        // Removed vectors may hold the very memory that the index waits for.
        let has_graph_work = |builder: &mut Builder| {
            if store.indexes_may_grow() {
                builder.is_complete() && builder.rest()
            } else {
                builder.has_removed_vectors()
            }
        };
        if !has_worked && has_graph_work(&mut builder) {
            self.change(store, &mut builder, &Builder::work_in_background);
            has_worked = true;
        }
        if !has_worked {
            self.rest_if_idle(store, &builder);
        }
        // A waiting query goes before the next turn.
        MutexGuard::unlock_fair(builder);
        has_worked
    }

    /// Ends the turns of the background thread for this index, until it gets a change.
    fn rest_if_idle(&self, store: &Store, builder: &Builder) {
        if !builder.is_idle() || self.failure.lock().is_some() {
            return;
        }
        let figures = RestingIndex {
            index_bytes: self.memory.0.load(Ordering::Relaxed),
            rate: self.growth.lock().ceiling(),
            scope: self.scope,
            document_bytes: self.document_bytes.load(Ordering::Relaxed),
        };
        let mut backlogs = store.indexes.backlogs.lock();
        // Under the lock: the writer either has added its change, or will wake the index for it.
        if backlogs.backlog_of(self).is_some_and(|it| it.is_empty() && it.moves.records.is_empty())
        {
            backlogs.activity.rest(&self.definition.name, figures);
        }
    }

    /// Brings changes into the index for one turn. Returns false if there was nothing to do, or no
    /// memory for it.
    fn turn(&self, store: &Store, builder: &mut Builder) -> bool {
        steps::count(1);
        let document_bytes = store.document_bytes_max().filter(|bytes| {
            self.judge_build(store, builder) != BuildVerdict::Wait
                && store.indexes.process_has_memory(store.working_memory())
                && builder.resume(*bytes)
        });
        let may_grow = document_bytes.is_some();
        // An index that took changes all the time would never be complete. But a reload saves work,
        // and deletions save memory.
        let is_wanted = |backlog: &Backlog| {
            (!backlog.reloads.is_empty() || !may_grow || builder.wants_cache())
                && !builder.is_loading()
        };
        let is_complete = builder.is_complete();
        let mut backlogs = store.indexes.backlogs.lock();
        if backlogs.backlog_of(self).is_none() {
            return false;
        }
        let position = backlogs.position.clone();
        // A query gives a resting index a turn too, in which documents may expire.
        let backlog = backlogs.wake(&self.definition.name).expect("its backlog was just found");
        let moved = mem::take(&mut backlog.moves).records;
        let taken = (is_complete || is_wanted(backlog)).then(|| (mem::take(backlog), position));
        let has_reload = taken.as_ref().is_some_and(|(backlog, _)| !backlog.reloads.is_empty());
        self.is_behind.store(true, Ordering::Relaxed);
        // Under the lock: a reader finds a change either in the backlog or in this flag.
        let has_news = taken.as_ref().is_some_and(|(backlog, _)| !backlog.is_empty());
        self.may_have_expiries.fetch_or(has_news, Ordering::Relaxed);
        self.is_building.fetch_or(has_reload, Ordering::Relaxed);
        let added_bytes = taken.as_ref().map_or(0, |(backlog, _)| backlog.added_bytes());
        self.added_bytes.fetch_add(added_bytes, Ordering::Relaxed);
        let is_discarded = self.is_discarded();
        if is_discarded {
            store.indexes.documents.release(&self.definition.name);
        }
        drop(backlogs);
        if is_discarded {
            // Its empty builder is complete and has taken the backlog, which must not pin records.
            self.is_behind.store(false, Ordering::Relaxed);
            return false;
        }
        if !moved.is_empty() {
            self.change(store, builder, &|builder| builder.take_moved(&moved));
        }
        if let Some((backlog, position)) = taken {
            self.note_reloads(store, &backlog);
            if !may_grow {
                builder.remove(&backlog.changed);
            }
            builder.take(backlog, position);
        }
        let has_work = has_news || !builder.is_complete();
        if has_work {
            let is_short = store.indexes.has_short_turns();
            let limits =
                TurnLimits { store, cache: store.indexes.cache.get(), document_bytes, is_short };
            self.change(store, builder, &|builder| builder.work(&limits));
        }
        if self.judge_build(store, builder) == BuildVerdict::Fail {
            self.give_up(store, builder);
            // The next turn releases its documents.
            return true;
        }
        if builder.needs_rebuild() {
            self.discard(builder, IndexFailure::Discarded(UNREMOVABLE.into()));
            self.request_rebuild(store, RetryCondition::AnyMargin);
            return true;
        }
        self.publish(builder, has_reload || !may_grow);
        has_news || has_work && may_grow && !builder.is_starved()
    }

    /// Notes the state of the node, if a build begins with this backlog.
    fn note_reloads(&self, store: &Store, backlog: &Backlog) {
        if let Some(reload) = backlog.reloads.last() {
            self.other_bytes.store(store.memory_without_indexes(), Ordering::Relaxed);
            self.build_data_bytes.store(reload.data_bytes, Ordering::Relaxed);
        }
    }

    /// Ends a build that does not fit. The writer begins another one once it may fit.
    fn give_up(&self, store: &Store, builder: &mut Builder) {
        self.discard(builder, IndexFailure::DocumentsDoNotFit);
        // Deletions during the build are news to it, so they count toward the next one.
        let margin = self.margin(store, self.build_data_bytes.load(Ordering::Relaxed));
        self.request_rebuild(store, RetryCondition::after_failure(margin));
    }

    fn request_rebuild(&self, store: &Store, condition: RetryCondition) {
        *self.retry.lock() = Some(condition);
        store.indexes.has_unfit.store(true, Ordering::Release);
    }

    /// The memory that the other indexes leave to its next build, minus the size of all records.
    /// Only its changes have a meaning. `None` if builds have no limit.
    pub(super) fn margin(&self, store: &Store, data_bytes: u64) -> Option<i128> {
        let limits = store.build_limits(store.memory_without_indexes())?;
        let free = limits.limit_for(self.history_of_retry(store));
        Some(i128::from(free) - i128::from(used_bytes(&sizes(store))) - i128::from(data_bytes))
    }

    /// An index that has failed must not come back to fill the node, unless it has worked before.
    pub(super) fn history_of_retry(&self, store: &Store) -> FitHistory {
        match self.history(store) {
            FitHistory::Fitted => FitHistory::Fitted,
            FitHistory::Unknown | FitHistory::NeverFitted => FitHistory::NeverFitted,
        }
    }

    /// True if it has read the existing keys at this node, at least once.
    pub(super) fn has_completed(&self) -> bool {
        self.completed.load(Ordering::Relaxed) > 0
    }

    pub(super) fn history(&self, store: &Store) -> FitHistory {
        // Releases before 0.5.0 keep no record, but give only a complete index a file.
        let has_file =
            || store.indexes.cache.get().is_some_and(|it| it.file_len(self.file_id).is_some());
        match store.catalog().has_fitted(&self.definition.name, store.own_group()) {
            _ if self.has_completed() => FitHistory::Fitted,
            Some(true) => FitHistory::Fitted,
            None if has_file() => FitHistory::Fitted,
            Some(false) if self.history == FitHistory::Unknown => FitHistory::NeverFitted,
            Some(false) | None => self.history,
        }
    }

    /// Shows the builder's progress to the threads that do not take its lock.
    fn publish(&self, builder: &Builder, has_new_base: bool) {
        let is_complete = builder.is_complete();
        if is_complete || has_new_base {
            self.data_bytes.store(builder.data_bytes(), Ordering::Relaxed);
        }
        if is_complete {
            self.is_building.store(false, Ordering::Relaxed);
            self.may_have_expiries.store(builder.has_expiries(), Ordering::Relaxed);
            self.completed.store(builder.applied(), Ordering::Relaxed);
        }
        self.is_behind.store(!is_complete, Ordering::Relaxed);
        self.added_bytes.store(builder.added_bytes(), Ordering::Relaxed);
        self.is_starved.store(builder.is_starved(), Ordering::Relaxed);
    }

    /// Decides whether its build, if it has one, may load further documents.
    fn judge_build(&self, store: &Store, builder: &Builder) -> BuildVerdict {
        let work = || builder.document_work().max(builder.surveyed_bytes());
        if !self.is_building.load(Ordering::Relaxed) || work() < store.indexes.small_build_bytes() {
            return BuildVerdict::Proceed;
        }
        // Later writes must not fail an index that has fitted when it was created.
        let other_bytes =
            store.memory_without_indexes().min(self.other_bytes.load(Ordering::Relaxed));
        let Some(limits) = store.build_limits(other_bytes) else { return BuildVerdict::Proceed };
        limits.judge(&self.size(store), &sizes(store))
    }

    fn size(&self, store: &Store) -> IndexSize {
        // Its first turn may be yet to come.
        let is_unfinished = !self.has_completed() || self.is_building.load(Ordering::Relaxed);
        IndexSize {
            definition: Arc::clone(&self.definition),
            index_bytes: self.memory.0.load(Ordering::Relaxed),
            pinned_bytes: self.pinned_bytes.load(Ordering::Relaxed),
            surveyed_bytes: self.surveyed_bytes.load(Ordering::Relaxed),
            is_building: is_unfinished && self.failure.lock().is_none(),
            history: self.history(store),
        }
    }

    /// At least the memory of the cold documents that its build has yet to load.
    fn unloaded_bytes(&self) -> u64 {
        let surveyed_bytes = self.surveyed_bytes.load(Ordering::Relaxed);
        surveyed_bytes.saturating_sub(self.document_bytes.load(Ordering::Relaxed))
    }

    /// True if it reads existing keys, or is about to.
    pub(super) fn has_build(&self, backlog: &Backlog) -> bool {
        !backlog.reloads.is_empty() || self.is_building.load(Ordering::Relaxed)
    }

    /// About the bytes by which the changes that it lacks enlarge its documents.
    fn unindexed_bytes(&self, backlog: &Backlog) -> u64 {
        // A failed index takes no documents, so it must hold up no write. Neither may a starved
        // one: the held writes may have the working memory that it waits for.
        if self.failure.lock().is_some() || self.is_starved.load(Ordering::Relaxed) {
            return 0;
        }
        self.added_bytes.load(Ordering::Relaxed) + backlog.added_bytes()
    }

    /// Runs work that changes the index. A panic in it fails this index, and not the node.
    fn change(&self, store: &Store, builder: &mut Builder, work: &dyn Fn(&mut Builder)) {
        let observe = |begins| {
            if let Some(observer) = store.indexes.observer.get() {
                observer(&self.definition.name, begins);
            }
        };
        let result = catch_unwind(AssertUnwindSafe(|| {
            observe(true);
            work(builder);
        }));
        if result.is_err() {
            // The index may be half changed.
            self.discard(builder, IndexFailure::Discarded(PANICKED.into()));
        } else {
            self.set_failure(builder.failure());
            self.note_size(builder);
        }
        observe(false);
    }

    /// Frees the index for good. Running queries keep their own versions of it.
    fn discard(&self, builder: &mut Builder, failure: IndexFailure) {
        *builder = Builder::new(Arc::clone(&self.definition));
        self.set_failure(Some(failure));
        self.note_size(builder);
    }

    /// Frees an index that the writer has taken out of the backlogs. Returns the version that
    /// queries and the saver may still share.
    pub(super) fn abandon(&self) -> Weak<Index> {
        self.is_abandoned.store(true, Ordering::Relaxed);
        let mut builder = self.builder.lock();
        let share = Arc::downgrade(&builder.current().index);
        *builder = Builder::new(Arc::clone(&self.definition));
        self.note_size(&builder);
        share
    }

    fn note_size(&self, builder: &Builder) {
        let (bytes, document_bytes) = (builder.memory() as u64, builder.document_bytes() as u64);
        let former_document_bytes = self.document_bytes.swap(document_bytes, Ordering::Relaxed);
        if document_bytes > former_document_bytes {
            let growth = bytes.saturating_sub(self.memory.0.load(Ordering::Relaxed));
            self.growth.lock().note(document_bytes - former_document_bytes, growth);
        }
        self.pinned_bytes.store(builder.pinned_bytes() as u64, Ordering::Relaxed);
        self.surveyed_bytes.store(builder.surveyed_bytes(), Ordering::Relaxed);
        self.note_memory(bytes);
    }

    fn set_failure(&self, failure: Option<IndexFailure>) {
        let former = mem::replace(&mut *self.failure.lock(), failure.clone());
        if let Some(failure) = failure.filter(|it| former.as_ref() != Some(it)) {
            let name = self.definition.name.escape_ascii();
            log::error!(target: "FAILURE", "The index {name} has failed: {failure}");
        }
    }

    fn note_memory(&self, bytes: u64) {
        let (own, sum) = &self.memory;
        // Relaxed: a figure that no other memory depends on.
        sum.fetch_add(bytes.wrapping_sub(own.swap(bytes, Ordering::Relaxed)), Ordering::Relaxed);
    }
}

impl Drop for DerivedIndex {
    fn drop(&mut self) {
        self.note_memory(0);
    }
}

/// The figures of all indexes.
pub(super) fn sizes(store: &Store) -> Vec<IndexSize> {
    Vec::from_iter(store.indexes.all().iter().map(|it| it.size(store)))
}

/// An index is a function of its definition and the data, so it serves an equal definition too.
pub(super) fn is_same(one: &Arc<Definition>, other: &Arc<Definition>) -> bool {
    Arc::ptr_eq(one, other) || one == other || one.indexes_like(other)
}

impl Indexes {
    pub(crate) fn new(catalog: Arc<Replicated<Catalog>>) -> Indexes {
        let documents = ResidentDocuments::new(Arc::clone(&catalog));
        Indexes { catalog, documents, ..Indexes::default() }
    }

    /// The index with this definition. `None` if the writer has not made it yet, or has dropped it.
    pub fn get(&self, definition: &Arc<Definition>) -> Option<Arc<DerivedIndex>> {
        let index = Arc::clone(&self.backlogs.lock().indexes.get(&definition.name)?.0);
        is_same(&index.definition, definition).then_some(index)
    }

    /// False if no document of an index has an expiry after the entry `applied`.
    pub(crate) fn may_have_expiries(&self, definition: &Definition, applied: u64) -> bool {
        let backlogs = self.backlogs.lock();
        backlogs.position.applied < applied
            || backlogs.indexes.get(&definition.name).is_none_or(|(index, backlog)| {
                !backlog.is_empty() || index.may_have_expiries.load(Ordering::Relaxed)
            })
    }

    /// All indexes.
    pub fn all(&self) -> Vec<Arc<DerivedIndex>> {
        self.backlogs.lock().indexes.values().map(|(index, _)| Arc::clone(index)).collect()
    }

    /// The indexes that have work or have failed.
    pub(super) fn active(&self) -> Vec<Arc<DerivedIndex>> {
        self.backlogs.lock().active().map(|(index, _)| Arc::clone(index)).collect()
    }

    /// True if a builder has changes left. After [`Store::work_on_indexes`] has found nothing to
    /// do, these wait for memory.
    pub fn has_work_left(&self) -> bool {
        self.backlogs.lock().active().any(|(index, _)| index.is_behind.load(Ordering::Relaxed))
    }

    /// False only if no index has failed for lack of memory.
    #[inline]
    pub fn awaits_rebuild(&self) -> bool {
        self.has_unfit.load(Ordering::Relaxed)
    }

    /// The name of each failed index, with the reason.
    pub fn failures(&self) -> Vec<(Bytes, String)> {
        let failure = |(index, _): &(Arc<DerivedIndex>, Backlog)| {
            Some((index.definition.name.clone(), index.failure()?.to_string()))
        };
        self.backlogs.lock().active().filter_map(failure).collect()
    }

    /// Fails each index that the writer makes from now on, for this reason.
    pub fn disable(&self, reason: &str) {
        *self.disabled.lock() = Some(IndexFailure::Discarded(reason.into()));
    }

    /// Ends [`Indexes::disable`]. The failed indexes stay failed.
    pub fn enable(&self) {
        *self.disabled.lock() = None;
    }

    /// Sets the function that gets the name of an index: with true before each turn of work on it,
    /// and with false afterwards. Only the first call counts.
    pub fn observe(&self, observer: TurnObserver) {
        self.observer.get_or_init(|| observer);
    }

    /// About the memory of all indexes, without the records that they share with the store.
    pub fn memory(&self) -> u64 {
        self.memory.load(Ordering::Relaxed) + self.labels.memory()
    }

    /// At most the memory of the values that the indexes keep resident. Indexes with the same
    /// prefixes share their documents.
    pub fn document_bytes(&self) -> u64 {
        let backlogs = self.backlogs.lock();
        let mut by_scope: BTreeMap<u64, u64> = BTreeMap::new();
        for (index, _) in backlogs.active() {
            let most = by_scope.entry(index.scope).or_default();
            *most = index.document_bytes.load(Ordering::Relaxed).max(*most);
        }
        let resting = &backlogs.activity;
        let beyond_resting =
            |(scope, bytes): (u64, u64)| bytes.saturating_sub(resting.document_bytes_of(scope));
        resting.document_bytes() + by_scope.into_iter().map(beyond_resting).sum::<u64>()
    }

    /// About their memory once they have followed the records, which take `data_bytes` now. Without
    /// this estimate, eviction would go on until the indexes have caught up with it, and a member
    /// whose indexes lag would report too late that it is full.
    pub(crate) fn memory_for(&self, data_bytes: u64) -> u64 {
        let estimate = |(index, backlog): &(Arc<DerivedIndex>, Backlog)| {
            let bytes = index.memory.0.load(Ordering::Relaxed);
            let former = index.data_bytes.load(Ordering::Relaxed);
            let lags = !backlog.is_empty() || index.is_behind.load(Ordering::Relaxed);
            if lags && data_bytes < former {
                return (u128::from(bytes) * u128::from(data_bytes) / u128::from(former)) as u64;
            }
            let added = index.unindexed_bytes(backlog).min(data_bytes.saturating_sub(former));
            let growth = *index.growth.lock();
            // A wrong prediction causes OOM or evictions. One long unindexed field is enough.
            let trusted = if growth.is_measured { MemoryLimit::RESERVE_MIN } else { 0 };
            bytes + growth.index_bytes_for(added).min(bytes.max(trusted))
        };
        let backlogs = self.backlogs.lock();
        let active_bytes: u64 = backlogs.active().map(estimate).sum();
        active_bytes + backlogs.activity.index_bytes() + self.labels.memory()
    }

    /// Takes in the limit of an entry, which is the lowest of all members.
    pub(crate) fn note_entry_limit(&self, limit: MemoryLimit) {
        let bytes = limit.hard.saturating_add(self.memory.load(Ordering::Relaxed));
        self.group_bytes_max.store(bytes, Ordering::Relaxed);
    }

    /// Takes in the memory of the node's latest changes, which counts against `maxmemory` too.
    pub fn note_feed_bytes(&self, bytes: u64) {
        self.feed_bytes.store(bytes, Ordering::Relaxed);
    }

    pub(crate) fn feed_bytes(&self) -> u64 {
        self.feed_bytes.load(Ordering::Relaxed)
    }

    /// The bytes by which data and indexes may grow at the member with the least memory.
    fn group_headroom(&self, data_bytes: u64) -> u64 {
        let used = data_bytes + self.memory.load(Ordering::Relaxed);
        match self.group_bytes_max.load(Ordering::Relaxed) {
            0 => u64::MAX,
            // A member without its reserve is full, and has writes refused by itself.
            max => max.saturating_sub(used).max(self.reserve_min()),
        }
    }

    /// The bytes of further documents that fit with their parts of the indexes, after the documents
    /// that these lack already. `None` if no index takes documents, or no member has a limit.
    pub(crate) fn write_window(&self, own_headroom: u64, data_bytes: u64) -> Option<WriteWindow> {
        let backlogs = self.backlogs.lock();
        let working = backlogs.active().filter(|(index, _)| index.failure.lock().is_none());
        let mut rate_sum = backlogs.activity.rate_sum();
        let mut rate_max = backlogs.activity.rate_max();
        let mut owed = 0_u64;
        let mut unloaded = 0;
        let mut is_building = false;
        for (index, backlog) in working {
            let growth = *index.growth.lock();
            rate_sum += growth.ceiling();
            rate_max = growth.ceiling().max(rate_max);
            owed = owed.saturating_add(growth.index_bytes_for(index.unindexed_bytes(backlog)));
            unloaded = index.unloaded_bytes().max(unloaded);
            is_building |= index.is_building.load(Ordering::Relaxed);
        }
        // A document may go into all indexes that cover its key.
        let rate = rate_sum.min(rate_max.saturating_mul(backlogs.overlap_max));
        // The limit of a replayed entry has counted the index that this node is building again.
        let headroom = if is_building {
            own_headroom.saturating_sub(unloaded)
        } else {
            own_headroom.min(self.group_headroom(data_bytes))
        };
        // The other half is for a wrong prediction.
        let planned = Some(headroom).filter(|it| *it < UNLIMITED_BYTES)? / 2;
        // Indexes that lack nothing cannot catch up, so then one write may always pass.
        let bytes = (planned.saturating_sub(owed) / (1 + rate)).max(u64::from(owed == 0));
        (rate > 0).then_some(WriteWindow { bytes, is_narrowed: owed > planned / 2 })
    }

    /// Lets each turn take one document, so that the few of a simulated node make a long build.
    pub fn shorten_turns(&self) {
        self.has_short_turns.store(true, Ordering::Relaxed);
    }

    /// Replaces [`MemoryLimit::RESERVE_MIN`], so that a simulated node reaches the limits of its
    /// indexes with little data. Only the first call counts.
    pub fn lower_reserve(&self, bytes: u64) {
        self.reserve_min.get_or_init(|| bytes);
    }

    /// The least memory that the indexes may take above `maxmemory`.
    pub(crate) fn reserve_min(&self) -> u64 {
        self.reserve_min.get().copied().unwrap_or(MemoryLimit::RESERVE_MIN)
    }

    pub(super) fn small_build_bytes(&self) -> u64 {
        self.reserve_min() / SMALL_BUILD_PARTS
    }

    pub(super) fn has_short_turns(&self) -> bool {
        self.has_short_turns.load(Ordering::Relaxed)
    }

    /// Gives the indexes a cache. Its files are removed if they may have caused a crash loop. Only
    /// the first call counts.
    pub fn open_cache(&self, files: Box<dyn CacheFiles>, is_suspect: bool) {
        let cache = self.cache.get_or_init(|| IndexCache::open(files));
        cache.retain(&|_| !is_suspect);
        // The files of dropped indexes must go, also if no index is left.
        self.has_news.fetch_or(cache.is_replaying(), Ordering::Relaxed);
    }

    /// True while the indexes that have files wait for [`Indexes::end_replay`].
    pub fn awaits_replay(&self) -> bool {
        self.cache.get().is_some_and(IndexCache::is_replaying)
    }

    /// Notes that the node has caught up after its start.
    pub fn end_replay(&self) {
        if let Some(cache) = self.cache.get().filter(|cache| cache.is_replaying()) {
            cache.is_replaying.store(false, Ordering::Relaxed);
        }
    }

    /// The figures of the cache.
    pub fn cache_stats(&self) -> CacheStats {
        let Some(cache) = self.cache.get() else { return CacheStats::default() };
        let bytes = cache.listed.lock().iter().map(|(_, len)| len).sum();
        CacheStats { bytes, ..*cache.stats.lock() }
    }

    /// True if the writer has left work for [`Store::work_on_indexes`] since the latest call. Only
    /// the writer's thread may ask.
    #[inline]
    pub fn take_news(&self) -> bool {
        self.has_news.load(Ordering::Relaxed) && self.has_news.swap(false, Ordering::Relaxed)
    }

    /// Notes that the log has renewed a temporary index, as this node has proposed at this time.
    pub fn note_renewal(&self, index: Bytes, proposed_at: Now) {
        let catalog = self.catalog.get();
        let mut renewals = self.renewals.lock();
        renewals.retain(|(name, _)| *name != index && catalog.lease(name).is_some());
        renewals.push((index, proposed_at));
    }

    /// The time of the latest such proposal for an index.
    pub fn renewed_at(&self, index: &[u8]) -> Option<Now> {
        self.renewals.lock().iter().find(|(name, _)| name == index).map(|(_, at)| *at)
    }

    /// The number of indexes that read existing keys.
    pub fn count_building(&self) -> usize {
        let catalog = self.catalog.get();
        let backlogs = self.backlogs.lock();
        let is_building = |(index, backlog): &(Arc<DerivedIndex>, Backlog)| {
            index.has_build(backlog) && index.failure().is_none()
        };
        let has_all_builders = Arc::ptr_eq(&catalog, &backlogs.catalog)
            && catalog.definitions().len() == backlogs.indexes.len();
        if has_all_builders {
            return backlogs.active().filter(|it| is_building(it)).count();
        }
        // A new index is in the catalog before it has a builder.
        let indexes = catalog.definitions().map(|it| backlogs.indexes.get(&it.name));
        indexes.filter(|index| index.is_none_or(is_building)).count()
    }

    /// The number of indexes that lack writes up to this entry and have not failed. It waits for no
    /// builder.
    pub fn count_behind(&self, applied: u64) -> usize {
        let catalog = self.catalog.get();
        let backlogs = self.backlogs.lock();
        let has_reached = |(index, backlog): &(Arc<DerivedIndex>, Backlog)| {
            // A builder gets no turn for entries that do not concern it.
            let is_idle = backlog.is_empty() && !index.is_behind.load(Ordering::Relaxed);
            is_idle && backlogs.position.applied >= applied
                || index.completed.load(Ordering::Relaxed) >= applied
                || index.failure().is_some()
        };
        let indexes = catalog.definitions().map(|it| backlogs.indexes.get(&it.name));
        indexes.filter(|index| !index.is_some_and(has_reached)).count()
    }

    /// False if the process is full. The pool refuses no small document, but many would end the
    /// process. Small growth always passes, so that an index follows HDEL on a full node.
    pub(super) fn process_has_memory(&self, memory: &WorkingMemory) -> bool {
        let bytes = self.memory();
        let admitted_at = self.admitted_at.fetch_min(bytes, Ordering::Relaxed);
        if bytes.saturating_sub(admitted_at) <= memory.small_bytes() as u64 {
            return true;
        }
        // Writers stop once the process is short. Their last documents must still go in.
        let has_memory = memory.may_overdraw(memory.small_bytes());
        if has_memory {
            self.admitted_at.store(bytes, Ordering::Relaxed);
        }
        has_memory
    }
}

impl Store {
    /// The group under whose id the catalog records what fits here.
    pub(super) fn own_group(&self) -> GroupId {
        self.layout().map_or(GroupId::FIRST, |layout| layout.own)
    }

    /// Gives each active index one turn, and frees dropped ones. False if there was nothing to do.
    pub fn work_on_indexes(&self) -> bool {
        let dropped = mem::take(&mut self.indexes.backlogs.lock().dropped);
        let mut has_worked = !dropped.is_empty();
        drop(dropped);
        has_worked |= self.indexes.labels.work(self);
        for index in self.indexes.active() {
            has_worked |= index.work(self);
        }
        has_worked
    }
}
