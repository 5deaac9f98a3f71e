//! The two threads of `--archive`, which copy the log and the snapshots to an object store, so that
//! a lost cluster can be restored.
//!
//! The uploaders of [`nodesync_persistence::archive::upload`] make the decisions, and these threads
//! drive them. Entries have a thread of their own, so that they never wait for a snapshot. No other
//! thread waits for either, so an outage of the archive stops no write.

use std::sync::Arc;
use std::time::Duration;
use std::{io, thread};

use nodesync_base::types::{Entry, Founding, Index};
use nodesync_persistence::Pinned;
use nodesync_persistence::archive::upload::{
    EntryUploader, LocalData, Location, MemberView, Next, Schedule, SnapshotUploader,
};
use nodesync_persistence::archive::{LogFolder, Recipients};
use nodesync_raft::replica::Input;
use nodesync_service::{Answer, Request};

use crate::process::files::FileLogReader;
use crate::state::archive::{Archive, ArchiveProgress};
use crate::state::shared::Shared;
use crate::threading::waiter::Waiter;

/// The time between two uploads of entries. An entry should be archived within two seconds. The
/// other second is for the archive's latency, and for noticing that the leader is gone.
const ROUND: Duration = Duration::from_secs(1);

/// The interval at which the threads look for a new leader or a new snapshot.
const PAUSE: Duration = Duration::from_millis(50);

/// The bounds of an object's length. Longer ones need fewer requests, and more memory.
const OBJECT_BYTES: (u64, u64) = (1 << 20, 8 << 20);

/// Uploads entries until the node ends.
pub fn run_entries(shared: &Shared, archive: &Archive) {
    let Some(mut member) = LocalMember::await_founding(shared) else { return };
    let mut uploader = EntryUploader::new(member.folder(archive), schedule(shared, archive));
    // Wait until a new cluster has its feature level, the version of the formats that all members
    // understand. It would otherwise overwrite the archive's head (the object that says which
    // entries the archive has), which a store with an object lock refuses.
    while shared.core.awaits_level() && !shared.stop.wait_for(PAUSE) {}
    let (waiter, mut is_stopping) = (Arc::<Waiter>::default(), false);
    // The log of a node that has failed may be wrong.
    while !shared.stop.is_set() && !shared.stop.has_failed() {
        let next = uploader.step(&MemberView { is_stopping, ..member.view() }, &mut member);
        publish(shared, archive, &|progress| {
            progress.current_until = uploader.current_until();
            progress.move_status = uploader.move_status();
            progress.has_unsaved_mark = uploader.has_unsaved_mark();
            (progress.head, progress.error) = (uploader.head(), uploader.error().map(String::from));
        });
        match next {
            Next::Step => {}
            Next::Pause if is_stopping => thread::sleep(PAUSE / 5),
            Next::Pause => is_stopping = shared.stop.wait_for(PAUSE),
            Next::Read => {
                // No entry is uploaded during this read. A working cluster answers it well within
                // the reply timeout.
                let deadline = shared.clock.now() + shared.core.timeouts().reply;
                if let Answer::MayRead = shared.core.ask_and_wait(Request::Read, &waiter, deadline)
                {
                    uploader.read_granted(shared.core.status().commit);
                }
            }
        }
    }
}

/// Uploads snapshots and deletes old history until the node ends.
pub fn run_snapshots(shared: &Shared, archive: &Archive) {
    let Some(mut member) = LocalMember::await_founding(shared) else { return };
    let (mut uploader, mut next) = (None, Next::Pause);
    while !shared.stop.wait_for(if next == Next::Step { Duration::ZERO } else { 2 * PAUSE }) {
        let Some(head) = archive.progress.lock().head else {
            // Without a head, the archive may hold another history. Dropping the uploader releases
            // its files.
            (uploader, next) = (None, Next::Pause);
            continue;
        };
        let uploader = uploader.get_or_insert_with(|| {
            SnapshotUploader::new(member.folder(archive), schedule(shared, archive))
        });
        next = uploader.step(&member.view(), &head, &mut member);
        publish(shared, archive, &|progress| progress.snapshots = uploader.progress());
    }
}

fn schedule(shared: &Shared, archive: &Archive) -> Schedule {
    Schedule {
        round: ROUND,
        snapshot_every: archive.plan.snapshot_every,
        keep: archive.plan.keep,
        object_bytes: (shared.gauge.limit() / 256).clamp(OBJECT_BYTES.0, OBJECT_BYTES.1) as usize,
    }
}

/// Changes the progress that INFO shows, and logs failures, recoveries and new snapshots.
fn publish(shared: &Shared, archive: &Archive, change: &dyn Fn(&mut ArchiveProgress)) {
    let mut progress = archive.progress.lock();
    let old = progress.clone();
    change(&mut progress);
    let new = progress.clone();
    drop(progress);
    match (old.any_error(), new.any_error()) {
        // A stop interrupts the calls.
        (None, Some(error)) if !shared.stop.is_set() => {
            log::error!(target: "FAILURE", "The archive fails, and writes go on: {error}");
        }
        (Some(_), None) => log::info!(target: "RECOVERED", "The archive works again"),
        _ => {}
    }
    if let (Some(old), Some(new)) = (old.head, new.head)
        && new.gap_time > old.gap_time
    {
        let last = new.after;
        log::error!(target: "FAILURE", "Gap in the archive: no member had entries up to {last}");
    }
    let (old, new) = (old.snapshots, new.snapshots);
    if let Some((_, loss)) = new.loss.as_ref().filter(|_| new.loss != old.loss) {
        log::error!(target: "FAILURE", "The archive needs a new snapshot: {loss}");
    }
    if let (None, Some(reason)) = (old.refused_deletion, new.refused_deletion) {
        log::warn!(target: "NodeSync", "Expired objects stay in the archive for now: {reason}");
    }
    if let Some(name) = new.newest.filter(|name| name.node == shared.id && old.newest != new.newest)
    {
        log::info!(target: "NodeSync", "The archive has the snapshot at index {}", name.index);
    }
}

/// The uploaders' access to this node's log, snapshots and status.
struct LocalMember<'a> {
    shared: &'a Shared,
    founding: Founding,
    reader: FileLogReader,
}

impl LocalMember<'_> {
    /// Waits until the cluster is founded. `None` if the node stops first.
    fn await_founding(shared: &Shared) -> Option<LocalMember<'_>> {
        Some(LocalMember {
            shared,
            founding: shared.await_founding()?,
            reader: shared.files.new_log_reader(),
        })
    }

    fn folder(&self, archive: &Archive) -> LogFolder {
        LogFolder::new(Arc::clone(&archive.store), self.founding.id)
    }

    fn view(&self) -> MemberView {
        let Shared { clock, core, store, .. } = self.shared;
        MemberView::new(clock.now(), core.time(), self.founding, &core.status(), store)
    }
}

impl LocalData for LocalMember<'_> {
    fn read_committed(&mut self, first: Index, bytes_max: usize) -> Option<Vec<Entry>> {
        self.shared.core.read_committed(&mut self.reader, first, bytes_max).ok()
    }

    fn hold_log(&mut self, after: Index) {
        self.shared.core.step([Input::HoldLog(after)]);
    }

    fn take_snapshot(&mut self) {
        self.shared.core.step([Input::TakeSnapshot]);
    }

    fn pin(&mut self, index: Index) -> io::Result<Arc<Pinned>> {
        let snapshots = self.shared.files.snapshots();
        snapshots.pin(snapshots.find(index)?)
    }

    fn retention_space(&mut self) -> u64 {
        self.shared.core.retention_space()
    }

    fn recipients(&self) -> Option<Recipients> {
        self.shared.recipients()
    }

    fn location(&self) -> Location {
        self.shared.location()
    }
}
