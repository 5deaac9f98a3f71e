//! The thread `apply`, which runs the Raft state machine. It applies committed entries to the store
//! in order, and sends each outcome to the client of this node that waits for it. A client is woken
//! once for its whole pipeline. The changes also go to subscribers, blocked clients and the feed.
//!
//! This thread is the only writer of the store's *base*, the state that the log defines. Eventual
//! writes, which are acknowledged before they are in the log, lie in an *overlay* that other
//! threads write. So all other work on the base is a job of this thread too: taking and restoring
//! snapshots, defragmentation, and *tiering*, which moves values to the disk (they are then *cold*)
//! and back. A linearizable read is *parked* here until its index is applied.
//!
//! If an entry needs a value that is damaged on the disk, the thread holds all later entries back.
//! It goes on when repair has healed the value, or has brought a peer's state.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use crossbeam_channel::Receiver;
use nodesync_base::types::{Entry, Evictable, Index, Level, Members, NodeId, Rejected, RequestId};
use nodesync_groups::GroupInput;
use nodesync_protocol::setting;
use nodesync_raft::replica::Input;
use nodesync_service::{
    Answer, Answers, AppliedEffect, ApplyWork, BlockedApplyQueue, ChangeSource, ParkedReads,
    consequence, other_proposer, own_request, stale_after,
};
use nodesync_store::{
    Applied, ApplyError, Change, GoodCopy, LookAhead, Snapshot, StateDigest, WaitFor, Writer,
};

use super::defrag::DefragDriver;
use super::flushes;
use super::residency::ResidencyDriver;
use super::running_snapshot::RunningSnapshots;
use crate::groups::news::LayoutWatch;
use crate::process::files::FileLogReader;
use crate::process::supervisor::WatchdogThread;
use crate::search::{cache, indexer};
use crate::server_commands::backup_writer;
use crate::server_commands::users::{EarlyLogins, UserChange};
use crate::state::pubsub;
use crate::state::queues::{ApplyJob, SnapshotHold, SnapshotWork};
use crate::state::shared::Shared;
use crate::threading::receiver::SleepingReceiver;
use crate::threading::stop::Fatal;

/// The store is measured at the latest after entries of `maxmemory` divided by this. With tiering
/// that is a sixteenth of the write buffer.
const UNMEASURED_PART: u64 = 128;

/// The warning about the writes that [`Counters::late`](nodesync_store::Counters::late) counts.
const LATE_WRITES: &str = "Eventual writes to missing keys were refused, because they are older \
    than a flush or than purged tombstones. INFO counts them as eventual_late_writes";

const SNAPSHOT_NEEDS_RESTART: &str =
    "the leader's snapshot takes too much memory beside the old data: the next start loads it";

/// Applies entries until the node ends. The thread takes over systemd's watchdog from `feeder`,
/// which has fed it during the start.
pub fn run(
    shared: &Shared,
    mut writer: Writer,
    jobs: &Receiver<ApplyJob>,
    feeder: Option<WatchdogThread>,
) {
    shared.store.timer.report_to(Arc::clone(&shared.executions) as _);
    cache::open(shared);
    writer.derive_indexes();
    writer.count_listeners_by(shared.pubsub.listener_count());
    indexer::note_backlogs(shared);
    let mut reads = ParkedReads::default();
    let mut applier = Applier::new(shared, writer);
    shared.store.memory.set_snapshot_wait(applier.snapshots.waiter());
    applier.note_evictable();
    pubsub::note_applied(shared, applier.writer.applied().index);
    applier.tend();
    drop(feeder);
    let mut watchdog = shared.supervisor.watchdog();
    // Also check the core's lock: if a thread held it for ever, no work would come, and this thread
    // would look idle.
    while let Some(job) = watchdog.next(jobs, || drop(shared.core.status())) {
        let mut answers = Answers::default();
        match job {
            ApplyJob::Stop => break,
            ApplyJob::RefuseReads => reads.refuse_all(&mut answers),
            ApplyJob::BackUp(reply_to) => _ = reply_to.send(applier.snapshot_for_backup()),
            ApplyJob::Appended(entries) => applier.load_ahead(&entries),
            ApplyJob::Tend => {}
            ApplyJob::Defragment => applier.defrag.begin(),
            ApplyJob::CollectGarbage => applier.collect_garbage(),
            ApplyJob::Heal(copies) => applier.heal(copies),
            ApplyJob::Barrier(reply_to) => _ = reply_to.send(()),
            // The state is incomplete, so take no snapshot. Without this group's part the backup
            // times out.
            ApplyJob::TakeSnapshot(_) if applier.writer.is_torn() => {}
            ApplyJob::TakeSnapshot(id) => {
                let snapshot = Box::new(applier.writer.snapshot());
                shared.groups.give(GroupInput::SnapshotTaken(id, snapshot));
            }
            ApplyJob::WriteSnapshot(snapshot) => {
                backup_writer::start_for_groups(shared, snapshot, applier.snapshots.begin_backup());
            }
            ApplyJob::Work(ApplyWork::Read(index, reply_to)) => {
                reads.park(shared.clock.now(), index, reply_to, &mut answers);
            }
            ApplyJob::Work(ApplyWork::RefuseReads(reason)) => reads.refuse(reason, &mut answers),
            ApplyJob::Work(work) => applier.apply_or_hold(work),
        }
        // The state will never reach the log's end, so no parked read can ever be granted.
        if applier.failed {
            reads.refuse_all(&mut answers);
        }
        // Do this after each job, because a read may wait for an index that is already applied.
        reads.wake(applier.writer.applied().index, &mut answers);
        answers.deliver();
        while applier.tend() && jobs.is_empty() {}
        applier.defragment_until_next(jobs);
    }
    // Refuse the parked reads, or their clients would wait until their time-out.
    let mut answers = Answers::default();
    reads.refuse_all(&mut answers);
    answers.deliver();
}

/// The store's writer, with the queues and caches that need the result of each entry.
struct Applier<'a> {
    shared: &'a Shared,
    writer: Writer,
    log: FileLogReader,
    /// The applied requests of this node's clients in the current piece of work.
    done: Vec<(RequestId, Answer)>,
    /// True after an entry could not be applied. The node is about to stop.
    failed: bool,
    /// The work that waits for the repair of a damaged value.
    held: BlockedApplyQueue,
    look_ahead: LookAhead,
    early_logins: EarlyLogins,
    /// The feature level (the version of the formats in use) that is recorded in the data
    /// directory.
    noted: Option<Level>,
    /// The latest digest that the snapshot thread still computes.
    digest: Weak<StateDigest>,
    snapshots: RunningSnapshots,
    residency: ResidencyDriver<'a>,
    defrag: DefragDriver<'a>,
    layout_news: LayoutWatch,
    /// Whether keys can be evicted, as last reported to the replica.
    evictable: Evictable,
    /// The bytes of the entries since `measure_if_due` last measured the store.
    unmeasured_bytes: u64,
}

/// The kinds of subscribers that wanted the changes when an entry began. The entry's changes are
/// not recorded for a subscriber that comes later.
#[derive(Clone, Copy)]
struct Subscribers {
    notifications: bool,
    feed: bool,
    caches: bool,
    blocked_clients: bool,
}

impl<'a> Applier<'a> {
    fn new(shared: &'a Shared, writer: Writer) -> Applier<'a> {
        Applier {
            shared,
            writer,
            log: shared.files.new_log_reader(),
            done: Vec::new(),
            failed: false,
            held: BlockedApplyQueue::default(),
            look_ahead: LookAhead::default(),
            early_logins: EarlyLogins::new(shared),
            noted: None,
            digest: Weak::new(),
            snapshots: RunningSnapshots::new(shared),
            residency: ResidencyDriver::new(shared),
            defrag: DefragDriver::new(shared),
            layout_news: LayoutWatch::default(),
            evictable: Evictable::Off,
            unmeasured_bytes: 0,
        }
    }

    fn apply_or_hold(&mut self, work: ApplyWork) {
        if let Some(work) = self.held.admit(work, &self.writer) {
            self.apply(work);
            indexer::note_backlogs(self.shared);
        }
    }

    /// Builds failed indexes again, and takes a step of tiering. True if there is further work.
    fn tend(&mut self) -> bool {
        if self.failed {
            return false;
        }
        if self.shared.store.indexes().awaits_rebuild() {
            self.writer.retry_indexes();
            indexer::note_backlogs(self.shared);
        }
        self.residency.tend(&mut self.writer, &mut self.snapshots)
    }

    /// Takes the turns of a running cycle of defragmentation, until a job waits.
    #[inline]
    fn defragment_until_next(&mut self, jobs: &Receiver<ApplyJob>) {
        while !self.failed
            && let Some(next_turn) = self.defrag.tend(&mut self.writer, &self.snapshots)
        {
            if SleepingReceiver::new(jobs).is_ready_by(next_turn) {
                return;
            }
        }
    }

    fn collect_garbage(&mut self) {
        if !self.failed {
            self.residency.collect_garbage(&mut self.writer, &mut self.snapshots);
        }
    }

    /// Replaces damaged values, and goes on with the work that has waited for them.
    fn heal(&mut self, copies: Vec<GoodCopy>) {
        copies.into_iter().for_each(|good| _ = self.writer.take_copy(good));
        while let Some(work) = self.held.retry(&self.writer) {
            self.apply(work);
            if self.writer.blocked().is_some() {
                break;
            }
        }
        indexer::note_backlogs(self.shared);
    }

    /// Lets the reader threads load the cold values of these entries, and the next pages of queues.
    fn load_ahead(&mut self, entries: &[Entry]) {
        if !self.shared.store.has_cold() {
            return;
        }
        let mut jobs = self.writer.take_read_ahead();
        jobs.append(&mut self.look_ahead.plan(&self.shared.store, entries));
        for job in jobs {
            self.shared.readers.submit(job, Box::new(|| ()));
        }
    }

    fn apply(&mut self, work: ApplyWork) {
        // Later entries must not be applied to a state that lacks an earlier one.
        if self.failed {
            return;
        }
        let core = &self.shared.core;
        match work {
            ApplyWork::Entries(entries) => match self.apply_entries(&entries) {
                Ok(took) => {
                    core.stages.apply.note(took);
                    // Do this before the answers: a client's write after CONFIG SET must not get
                    // OOM.
                    self.note_evictable();
                    self.measure_if_due(&entries);
                    core.applied(&mut self.done);
                    self.shared.sweep.applied(&self.shared.store);
                    core.waits.changed();
                    self.note_cluster();
                }
                Err(fatal) => {
                    self.failed = true;
                    self.shared.stop.fail(fatal);
                }
            },
            ApplyWork::Stored(wanted) => match self.log.read(wanted) {
                Ok(entries) => self.apply(ApplyWork::Entries(entries)),
                Err(error) => {
                    self.failed = true;
                    self.shared.stop.fail(Fatal::Io(format!("replaying the log: {error}")));
                }
            },
            // The snapshot was too large to load, so a restart loads it. The log relies on the
            // snapshot by now, and is written before the node ends.
            ApplyWork::Restore(snapshot) if snapshot.is_outline() => {
                self.failed = true;
                self.shared.boot.trace().complete();
                self.shared.stop.restart(Fatal::Io(SNAPSHOT_NEEDS_RESTART.into()));
            }
            ApplyWork::Restore(snapshot) => {
                let subscribers = self.subscribe();
                let freeing = self.snapshots.begin_freeing();
                let previous = self.writer.applied().index;
                let replaced = Box::new((self.writer.restore(*snapshot), freeing));
                self.early_logins.applied(self.shared, previous, false);
                self.held.clear().iter().for_each(|_| core.step([Input::SnapshotFailed]));
                self.look_ahead = LookAhead::default();
                self.residency.restored();
                // Freeing a large state takes long, so leave it to the snapshot thread.
                self.shared.files.submit(SnapshotWork::Discard(replaced));
                self.publish_changes(subscribers, None);
                self.send_messages(subscribers, None, false, false);
                self.tell_other_groups(false);
                pubsub::note_applied(self.shared, self.writer.applied().index);
                self.note_evictable();
                core.waits.changed();
                core.restored(self.writer.latest(), |id| self.writer.lost_result(id));
                self.note_cluster();
            }
            ApplyWork::Snapshot(meta) => {
                debug_assert_eq!(meta, self.writer.applied());
                self.defrag.take_turn(&mut self.writer, &self.snapshots);
                self.residency.begin_snapshot(&mut self.writer, &mut self.snapshots);
            }
            ApplyWork::Report => core.step([Input::Applied(self.writer.applied().index)]),
            ApplyWork::Read(..) | ApplyWork::RefuseReads(_) => {
                debug_assert!(false, "reads are parked, not applied");
            }
        }
    }

    /// Takes a snapshot, unless the state is incomplete.
    fn snapshot_for_backup(&mut self) -> Result<(Snapshot, SnapshotHold), Rejected> {
        if self.failed || self.writer.is_torn() {
            return Err(Rejected::Stopping);
        }
        if self.shared.store.following.is_copying() {
            return Err(Rejected::Copying);
        }
        Ok((self.writer.snapshot(), self.snapshots.begin_backup()))
    }

    /// Tells the replica if eviction has become possible, or impossible.
    fn note_evictable(&mut self) {
        let evictable = self.shared.store.eviction().evictable();
        if std::mem::replace(&mut self.evictable, evictable) != evictable {
            self.shared.core.step([self.shared.measure_store()]);
        }
    }

    /// Measures the store after many bytes of entries, so that fast writers need not wait for the
    /// next heartbeat's measurement.
    ///
    /// The replica counts each unmeasured byte as new data, even if it only overwrites a key. It
    /// would refuse writes as OOM, or hold them back once they fill the indexes' write window.
    fn measure_if_due(&mut self, entries: &[Entry]) {
        let store = &self.shared.store;
        let for_memory = Some(store.memory.max() / UNMEASURED_PART).filter(|bytes| *bytes > 0);
        let window = self.writer.has_indexes().then(|| store.index_write_window()).flatten();
        let for_indexes = window.map(|window| window.bytes / 4);
        let Some(bytes_max) = [for_memory, for_indexes].into_iter().flatten().min() else { return };
        self.unmeasured_bytes +=
            entries.iter().map(|entry| entry.encoded_len() as u64).sum::<u64>();
        if self.unmeasured_bytes >= bytes_max {
            self.unmeasured_bytes = 0;
            self.shared.core.step([self.shared.measure_store()]);
        }
    }

    /// Writes the cluster id and the feature level into the directory's identity, once they are
    /// applied. Also reports changes of the layout, the table of Raft groups and slot owners.
    fn note_cluster(&mut self) {
        self.layout_news.look(self.shared, self.writer.applied().term);
        let level = self.writer.members().map_or(Level::FIRST, Members::level);
        if self.noted == Some(level) {
            return;
        }
        let Some(founding) = self.writer.founding() else { return };
        // This write is rare. It may fail on a full disk, because the log has both values already.
        match self.shared.boot.record_cluster(founding, level) {
            Ok(true) => self.noted = Some(level),
            Ok(false) => {}
            Err(error) => self.shared.stop.fail(Fatal::Io(error.to_string())),
        }
    }

    /// Tells the writer which changes to record for the present subscribers, and returns those.
    #[inline(always)]
    fn subscribe(&mut self) -> Subscribers {
        let Shared { core, pubsub, feed, store, groups, .. } = self.shared;
        let wanted = Subscribers {
            notifications: pubsub.wants_changes(),
            feed: feed.is_on(),
            caches: core.caches.are_used(),
            blocked_clients: core.pops.are_there(),
        };
        let is_heard_elsewhere = groups.wants_changes.load(Ordering::SeqCst);
        let is_heard = wanted.notifications || is_heard_elsewhere;
        // Another group names its classes of events only when it fetches them, so record subkeys
        // too.
        self.writer.want_subkeys(is_heard_elsewhere || is_heard && pubsub.wants_subkeys());
        self.writer.want_changes(is_heard || wanted.feed || wanted.caches);
        self.writer.want_deltas(wanted.feed && feed.wants_deltas());
        // Another group's watch may begin while the entry is applied.
        self.writer.want_filled(wanted.blocked_clients || store.has_groups());
        wanted
    }

    /// Passes on the changes of the latest entry or snapshot. `proposer` is the other node that has
    /// proposed the entry.
    fn publish_changes(&self, wanted: Subscribers, proposer: Option<NodeId>) {
        let (writer, index) = (&self.writer, self.writer.applied().index);
        let (caches, pops) = (&self.shared.core.caches, &self.shared.core.pops);
        if caches.are_used() {
            match stale_after(writer.changes(), writer.hidden()).filter(|_| wanted.caches) {
                None => caches.all_changed(index),
                Some(keys) if keys.is_empty() => {}
                Some(keys) => caches.changed(&keys, ChangeSource::Entry(index)),
            }
        }
        pops.note_role(&self.shared.store);
        if pops.are_there() {
            if wanted.blocked_clients && !writer.has_cleared() {
                pops.changed(writer, proposer);
            } else {
                pops.all_changed();
            }
        }
        if wanted.feed {
            let old = self.shared.feed.append_entry(writer);
            if old.iter().any(Change::has_object) {
                self.shared.files.submit(SnapshotWork::Discard(Box::new(old)));
            }
        } else {
            self.shared.feed.skip_entry(&self.shared.store);
        }
    }

    /// Sends the notifications and messages of the latest entry.
    ///
    /// `proposer` is the other node that has proposed the entry. `is_news` is false while the node
    /// catches up after its start: messages of other nodes' entries are then not delivered.
    fn send_messages(
        &self,
        wanted: Subscribers,
        proposer: Option<NodeId>,
        is_own: bool,
        is_news: bool,
    ) {
        let writer = &self.writer;
        if wanted.notifications && writer.has_lost_notifications() {
            pubsub::close_keyspace_listeners(self.shared);
        }
        // A message keeps its place among the notifications of its client's writes.
        let mut notified = 0;
        let mut notify_until = |end: usize| {
            if wanted.notifications {
                pubsub::tell_changes(self.shared, writer, notified..end);
            }
            notified = end;
        };
        if writer.published().is_empty() {
            return notify_until(writer.changes().len());
        }
        let index = writer.applied().index;
        // `Scripted::Relay`: the client may have sent direct messages (PUBLISH without the log)
        // before this one. A marker among those tells the other members where this entry belongs.
        let follows_direct = writer.published_after().iter().any(|(_, is_relayed)| *is_relayed);
        let level = writer.members().map_or(Level::FIRST, Members::level);
        let needs_marker = follows_direct && level.rules().orders_messages;
        if is_own {
            pubsub::mark_entry(self.shared, index, needs_marker);
        } else if needs_marker
            && is_news
            && let Some(proposer) = proposer.filter(|node| *node != self.shared.id)
        {
            pubsub::await_marker(self.shared, proposer, index);
        }
        for (message, &(after, is_relayed)) in
            writer.published().iter().zip(writer.published_after())
        {
            notify_until(after);
            // Older members know no markers, and expect such a message on the direct path.
            let is_direct = is_relayed && !needs_marker;
            if is_direct && is_own {
                pubsub::publish_in_group(self.shared, message);
            } else if !is_direct && (is_news || is_own) {
                pubsub::deliver(self.shared, message);
            }
        }
        notify_until(writer.changes().len());
        pubsub::note_applied(self.shared, index);
    }

    /// Passes the latest entry's changes and messages to the other Raft groups that wait for them.
    /// `is_own` is true if this node has proposed the entry.
    fn tell_other_groups(&self, is_own: bool) {
        let (groups, filled) = (&self.shared.groups, self.writer.filled());
        // A watch sets the flag and then reads the slot, whose lock this thread has just held.
        if !filled.is_empty() && groups.wants_filled.load(Ordering::SeqCst) {
            groups.give(GroupInput::Filled(filled.to_vec()));
        }
        if self.writer.has_cleared() && groups.wants_filled.load(Ordering::SeqCst) {
            groups.give(GroupInput::Cleared);
        }
        // A reader sets this flag and then looks at the feed, which has these changes already.
        let changes = self.writer.changes();
        if !changes.is_empty() && groups.wants_changes.load(Ordering::SeqCst) {
            let changes = self.writer.notifications();
            groups.give(GroupInput::Changed(self.writer.applied().index, changes));
        }
        for publication in self.writer.published().iter().filter(|_| is_own) {
            pubsub::tell_other_groups(self.shared, publication);
        }
    }

    /// Passes the digest of the state at a checkpoint entry to the Raft replica. Its heartbeats
    /// carry the digest, so that members can compare their states.
    fn tell_digest(&mut self, index: Index, digest: StateDigest) {
        if digest.is_known() {
            let digest = digest.get();
            return self.shared.core.step([Input::CheckpointApplied { index, digest }]);
        }
        // A pending digest keeps the long values of its checkpoint in memory. So while the snapshot
        // thread still computes an earlier digest, skip this checkpoint.
        if self.digest.upgrade().is_none() {
            let digest = Arc::new(digest);
            self.digest = Arc::downgrade(&digest);
            self.shared.files.submit(SnapshotWork::Digest(index, digest));
        }
    }

    /// Applies the entries. Returns the time that it took.
    fn apply_entries(&mut self, entries: &[Entry]) -> Result<Duration, Fatal> {
        let begun = Instant::now();
        let Shared { id, boot, server_info, .. } = self.shared;
        let start_trace = boot.trace();
        self.writer.let_changes_take(server_info.config.read(setting::FEED_MEMORY) as usize);
        start_trace.note_entry(entries.first().map(|entry| entry.index));
        let notes_each_entry = start_trace.wants_each_entry();
        for entry in entries {
            if notes_each_entry {
                start_trace.note_entry(Some(entry.index));
            }
            self.residency.await_write_buffer(&mut self.writer, &mut self.snapshots);
            self.load_ahead(entries);
            let (own, subscribers) = (own_request(entry, *id, boot.id()), self.subscribe());
            let users = UserChange::begin(self.shared, entry);
            // After a start, the index that the store must reach before the node serves.
            let awaited = self.shared.core.awaited();
            // The node serves after this entry, and its memory limits depend on the replayed data.
            if awaited == Some(entry.index) {
                self.shared.core.step([self.shared.measure_store()]);
            }
            // Listeners may have heard the messages of older entries before this node started.
            let is_news = awaited.is_none();
            self.snapshots.forget_ended();
            let throttle = |reason: WaitFor<'_>| self.snapshots.throttle(self.shared, &reason);
            // Outcomes cost memory, so collect them only for requests of this process.
            let applied = self.writer.apply_throttled(entry, own.is_some(), Some(&throttle));
            self.early_logins.applied(self.shared, entry.index - 1, own.is_some());
            if let Err(ApplyError::Unreadable { .. }) = applied {
                self.held.put_back(entries, &self.writer);
                self.shared.repair.wake();
                break;
            }
            let applied = applied.map_err(|broken| Fatal::Bug(broken.to_string()))?;
            if is_news && matches!(applied, Applied::Merged { late: 1.., .. }) {
                self.shared.log_limiter.warn(LATE_WRITES);
            }
            if !self.writer.mass_deletions().is_empty() {
                flushes::note(self.shared, &self.writer, is_news);
            }
            // Free garbage after each entry, not each batch: a starting node gets much of its log
            // at once.
            if let Some(garbage) = self.writer.take_garbage() {
                let hold = garbage.is_large().then(|| self.snapshots.begin_freeing());
                self.shared.files.submit(SnapshotWork::Free(garbage));
                if let Some(hold) = hold {
                    self.shared.files.submit(SnapshotWork::Discard(Box::new(hold)));
                }
            }
            // Publish the changes before the client that has made them gets its answer.
            let proposer = other_proposer(entry, own);
            self.publish_changes(subscribers, proposer);
            self.send_messages(subscribers, proposer, own.is_some(), is_news);
            self.tell_other_groups(own.is_some());
            users.iter().for_each(|change| change.log(self.shared));
            match consequence(entry.index, own, applied) {
                Ok(Some(AppliedEffect::Answer(id, answer))) => self.done.push((id, answer)),
                Ok(Some(AppliedEffect::Digest(index, digest))) => self.tell_digest(index, digest),
                Ok(None) => {}
                // A later process uses this node's identity. From now on, the state machine refuses
                // every request of this process, because its boot number is older.
                Err(_) => {
                    start_trace.note_entry(None);
                    return Err(Fatal::Config(format!(
                        "a later process of node {id} has been in this cluster: is the clock of \
                         this machine behind, or is the node running twice?"
                    )));
                }
            }
        }
        self.load_ahead(&[]);
        // Only a panic or a malformed entry skips this, and so leaves its index for the next start.
        start_trace.note_entry(None);
        Ok(begun.elapsed())
    }
}
