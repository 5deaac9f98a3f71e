//! The archive's threads of a node, with the real uploaders: `node/workers/archive.rs` does the
//! same with threads that wait. Calls fail, lose their replies, and are late.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use nodesync_base::types::{Entry, Index, UnixTime};
use nodesync_persistence::Pinned;
use nodesync_persistence::archive::upload::{
    EntryUploader, LocalData, Location, MemberView, Next, SnapshotUploader,
};
use nodesync_persistence::archive::{LogFolder, Recipients};
use nodesync_raft::replica::{Input, LogRead, Replica};
use nodesync_service::{Answer, ReplyTo, Request};
use nodesync_store::Store;

use super::handle::Node;
use crate::oracle::archive::{check_archived_entries, check_errors};
use crate::state::archive::ArchiveThreads;
use crate::state::node::SimNode;
use crate::state::{LoopInbox, SimDisk, SimEvent};

/// A node during one step of its uploaders.
struct Member<'a> {
    replica: &'a Replica,
    disk: &'a SimDisk,
    store: Arc<Store>,
    /// For the replica, after the step.
    inputs: Vec<Input>,
}

impl LocalData for Member<'_> {
    fn read_committed(&mut self, first: Index, bytes_max: usize) -> Option<Vec<Entry>> {
        let entries = match self.replica.read_committed(first, bytes_max) {
            LogRead::Cached(entries) => Some(entries),
            LogRead::Stored(stored) => self.disk.read_entries(stored).ok(),
            LogRead::Dropped(_) => None,
        };
        self.store.damage.release(entries?, &self.store.published).ok()
    }

    fn hold_log(&mut self, after: Index) {
        self.inputs.push(Input::HoldLog(after));
    }

    fn take_snapshot(&mut self) {
        self.inputs.push(Input::TakeSnapshot);
    }

    fn pin(&mut self, index: Index) -> io::Result<Arc<Pinned>> {
        self.disk.snapshots().pin(self.disk.snapshots().find(index)?)
    }

    fn retention_space(&mut self) -> u64 {
        self.replica.retention_space()
    }

    /// Real keys would need randomness that no seed decides.
    fn recipients(&self) -> Option<Recipients> {
        Some(Recipients::default())
    }

    fn location(&self) -> Location {
        // An id stands for an address, so a run may replace all of them, one at a time.
        let own = self.replica.status().id;
        let peers = self.replica.members().ids().filter(|id| *id != own);
        let addresses: Vec<String> = peers.chain([own]).map(|id| id.to_string()).collect();
        let proven = addresses.clone();
        Location { directory: own.0.into(), addresses, proven, ..Location::default() }
    }
}

impl Node<'_> {
    /// A new process keeps its log until the archive has answered.
    pub(super) fn start_archiving(&mut self) {
        if let Some(life) = self.machine.life().filter(|_| self.archive.is_some()) {
            self.step(vec![Input::HoldLog(0)]);
            self.scheduler.at_once(SimEvent::Archive { node: self.position, life });
        }
    }

    /// Both threads of a node make a step.
    pub fn work_for_archive(&mut self) {
        self.disturb_archive();
        let is_busy = self.step_uploaders().unwrap_or(false);
        // A failed removal is repeated by the next one.
        let _ = self.machine.disk.snapshots().remove_unpinned();
        let Some(archive) = self.archive.as_deref_mut() else { return };
        let now = self.scheduler.now();
        if self.oracle.archive.take_turn(now, self.nemesis.is_calm())
            && let Some(catalog) = archive.catalog()
        {
            self.journal.check(self.oracle.archive.check_restores(
                &catalog,
                archive.schedule.keep,
                now,
                &mut archive.rng,
                self.coverage,
            ));
        }
        let Some(life) = self.machine.life() else { return };
        let round_micros = archive.schedule.round.as_micros() as u64;
        // A late step writes a head or deletes an object by outdated knowledge.
        let is_late = is_busy && !self.nemesis.is_calm() && archive.rng.chance(1, 200);
        let usual_max = if is_busy { round_micros / 20 } else { round_micros };
        let delay_max = if is_late { 20 * round_micros } else { usual_max };
        let delay = Duration::from_micros(1 + archive.rng.below(delay_max));
        self.scheduler.after(delay, SimEvent::Archive { node: self.position, life });
    }

    /// Decides how the store treats the next calls of a node.
    fn disturb_archive(&mut self) {
        let node = self.position;
        let Some(archive) = self.archive.as_deref_mut() else { return };
        let rng = &mut archive.rng;
        if self.scheduler.now() >= archive.outage.0
            && rng.chance(1, 200 * self.peers.group_size() as u64)
        {
            let end = self.scheduler.now() + Duration::from_millis(rng.below(3_000));
            archive.outage = (end, rng.chance(1, 2).then_some(node));
        }
        let is_down =
            self.scheduler.now() < archive.outage.0 && archive.outage.1.is_none_or(|it| it == node);
        archive.objects.set_down(is_down && !self.nemesis.is_calm());
        archive.objects.set_lock(self.scheduler.now(), archive.lock);
        archive.objects.set_failures(
            rng.bits(),
            if self.nemesis.is_calm() { 0 } else { archive.failure_percent },
        );
    }

    /// The view of a node that belongs to the cluster, and knows its id.
    fn member_view(&self) -> Option<MemberView> {
        let process = self.machine.process.as_ref()?;
        let replica = process.shell.replica();
        // A retention of seconds means nothing to a clock that jumps by more.
        let wall = self.machine.clock.without_jumps().wall(self.scheduler.now());
        // The founding of a foreign directory has no time, and its entries are made up.
        let founding = replica.greeting().founding.filter(|founding| founding.at_ms > 0)?;
        let wall = UnixTime(wall / 1000);
        let store = process.writer.store();
        let view = MemberView::new(self.local(), wall, founding, &replica.status(), &store);
        Some(MemberView { is_stopping: process.stopping, written: wall, ..view })
    }

    /// Returns true if either uploader has more to do.
    fn step_uploaders(&mut self) -> Option<bool> {
        let is_reading = self.await_archive_read().is_some();
        let view = self.member_view()?;
        let archive = self.archive.as_deref_mut()?;
        let SimNode { process, disk, .. } = &mut *self.machine;
        let process = process.as_mut()?;
        let log = view.identity.founding.id;
        let threads = process.archive.get_or_insert_with(|| {
            let folder = LogFolder::new(Arc::new(archive.objects.clone()), log);
            Box::new(ArchiveThreads {
                entries: EntryUploader::new(folder.clone(), archive.schedule),
                snapshots: SnapshotUploader::new(folder, archive.schedule),
                read: None,
            })
        });
        let mut member = Member {
            replica: process.shell.replica(),
            disk,
            store: process.writer.store(),
            inputs: Vec::new(),
        };
        let before = threads.entries.head();
        let bytes = archive.objects.uploaded_bytes();
        let next = if is_reading { Next::Step } else { threads.entries.step(&view, &mut member) };
        let head = threads.entries.head();
        let has_uploaded = archive.objects.uploaded_bytes() > bytes;
        let other =
            head.map_or(Next::Pause, |head| threads.snapshots.step(&view, &head, &mut member));
        archive.has_reported_gap |= head.is_some_and(|head| head.gap_time.is_some())
            || threads.snapshots.progress().loss.is_some();
        let inputs = member.inputs;
        self.journal.check(check_errors(threads));
        if has_uploaded {
            archive.log = Some(log);
            let after = before.map_or(0, |head| head.last);
            self.journal.check(check_archived_entries(
                archive,
                after,
                &self.oracle.log,
                &self.oracle.states,
            ));
            self.note([60, view.commit, 0], || format!("uploads after {before:?}"));
        }
        if !inputs.is_empty() {
            self.step(inputs);
        }
        if next == Next::Read {
            self.begin_archive_read();
        }
        Some(next != Next::Pause || other != Next::Pause)
    }

    fn begin_archive_read(&mut self) {
        self.turn(|process, now| {
            let inbox = Arc::<LoopInbox>::default();
            let deadline = now + Duration::from_millis(40);
            let reply_to = ReplyTo { inbox: Arc::clone(&inbox) as _, ticket: 0, deadline };
            let handle = process.shell.ask(now, Request::Read, reply_to);
            if let Some(threads) = &mut process.archive {
                threads.read = Some((handle, deadline, inbox));
            }
        });
    }

    /// Passes on the answer to a node's read. `Some` while the node still waits for it.
    fn await_archive_read(&mut self) -> Option<()> {
        let now = self.local();
        let process = self.machine.process.as_mut()?;
        let threads = process.archive.as_mut()?;
        let (handle, deadline, inbox) = threads.read.take()?;
        let answer = inbox.0.lock().pop();
        match answer {
            Some((_, Answer::MayRead)) => {
                threads.entries.read_granted(process.shell.replica().status().commit);
            }
            Some(_) => {}
            None if now < deadline => {
                threads.read = Some((handle, deadline, inbox));
                return Some(());
            }
            None => _ = self.turn(|process, now| process.shell.cancel(now, handle)),
        }
        None
    }
}
