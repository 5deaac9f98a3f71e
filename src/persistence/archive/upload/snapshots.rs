//! Decides when a snapshot is uploaded, and by whom.
//!
//! Files differ between members, so a successor would upload all data again. The member with the
//! newest snapshot therefore keeps its role across elections and restarts. Others step in only if a
//! snapshot is overdue and no pieces arrive: first the leader, then the rest.

use std::io::{self, ErrorKind};
use std::time::Duration;

use nodesync_base::clock::Now;
use nodesync_base::types::{Index, UnixTime};

use super::audit::{Audit, audit};
use super::files::FileUpload;
use super::member::{LocalData, MemberView, Next, Schedule};
use super::retention::Retention;
use crate::archive::folder::LogFolder;
use crate::archive::format::{ArchivedFile, Head};
use crate::archive::names::{PIECES, SnapshotName};

/// The rounds between two listings of the snapshots while none is due.
const LOOK_ROUNDS: u32 = 30;

/// The rounds for which a member waits for another one while the archive has no usable snapshot.
const URGENT_ROUNDS: u32 = 15;

/// What a member knows of the archive's snapshots.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotProgress {
    /// The newest one.
    pub newest: Option<SnapshotName>,
    /// True if the latest audit has found all that a restore of the latest state needs.
    pub is_restorable: bool,
    /// The latest loss that an audit has found: when, and what.
    pub loss: Option<(UnixTime, String)>,
    /// The latest failure, until that work succeeds or is not needed any more.
    pub error: Option<String>,
    /// The store's reason for keeping an expired object, such as a retention lock.
    pub refused_deletion: Option<String>,
}

/// A snapshot that is due.
#[derive(Clone, Copy)]
struct Due {
    /// The lowest index that is worth an upload.
    index_min: Index,
    /// The number of new pieces in the archive, and the moment at which it last changed.
    pieces: usize,
    since: Now,
    /// True once this member has taken the task.
    is_own: bool,
}

/// One member's part in the upload of snapshots, and in the retention.
pub struct SnapshotUploader {
    folder: LogFolder,
    schedule: Schedule,
    progress: SnapshotProgress,
    /// The moment at which this member first saw the newest snapshot.
    newest_seen: Now,
    audit: Audit,
    /// [`Head::after`] at the latest audit.
    audited_after: Index,
    /// The files that this member has uploaded since the newest snapshot.
    uploaded: Vec<ArchivedFile>,
    due: Option<Due>,
    upload: Option<FileUpload>,
    retention: Retention,
    next_look: Now,
    next_audit: Now,
    /// The failure of uploads, and that of deletions.
    errors: [Option<Failure>; 2],
}

/// A failure, and the end of the pause after it.
struct Failure {
    text: String,
    retry_at: Now,
}

impl SnapshotUploader {
    /// An uploader that knows nothing of the archive yet.
    pub fn new(folder: LogFolder, schedule: Schedule) -> SnapshotUploader {
        SnapshotUploader {
            folder,
            schedule,
            progress: SnapshotProgress::default(),
            newest_seen: Now(0),
            audit: Audit::default(),
            audited_after: 0,
            uploaded: Vec::new(),
            due: None,
            upload: None,
            retention: Retention::default(),
            next_look: Now(0),
            next_audit: Now(0),
            errors: [None, None],
        }
    }

    /// The state of the archive's snapshots.
    pub fn progress(&self) -> SnapshotProgress {
        let error = self.errors.iter().flatten().next().map(|failure| failure.text.clone());
        let refused_deletion = self.retention.refusal.clone();
        SnapshotProgress { error, refused_deletion, ..self.progress.clone() }
    }

    /// Does a little of the work that is due. `head` is that of the member's entry uploader.
    pub fn step(&mut self, view: &MemberView, head: &Head, local: &mut dyn LocalData) -> Next {
        self.folder.level = view.level;
        if self.upload.take_if(|upload| upload.takes_too_much_space(view, local)).is_some() {
            let text = "the disk has no space to keep a snapshot until it is uploaded".into();
            self.errors[0] = Some(Failure { text, retry_at: view.now + self.schedule.round });
        }
        // Neither task waits for the other: a full store needs deletions, and one that forbids
        // deletions still takes uploads.
        let mut next = Next::Pause;
        for (at, task) in [Self::upload, Self::delete].into_iter().enumerate() {
            if self.errors[at].as_ref().is_some_and(|failure| view.now < failure.retry_at) {
                continue;
            }
            let result = task(self, view, head, local);
            if matches!(result, Ok(true)) {
                next = Next::Step;
            }
            self.errors[at] = result.err().map(|error| {
                // Each attempt reads a damaged file again.
                let is_damage = error.kind() == ErrorKind::InvalidData;
                let pause = if is_damage { self.schedule.review() } else { self.schedule.round };
                Failure { text: error.to_string(), retry_at: view.now + pause }
            });
        }
        next
    }

    /// A step of the retention. True if there is more to do.
    fn delete(
        &mut self,
        view: &MemberView,
        head: &Head,
        _: &mut dyn LocalData,
    ) -> io::Result<bool> {
        if view.is_leader() || head.writer == view.id {
            self.retention.plan(&self.folder, &self.schedule, view)?;
        }
        self.retention.delete_next(&self.folder, &self.schedule, view.now)
    }

    /// A step towards the next snapshot. True if there is more to do.
    fn upload(
        &mut self,
        view: &MemberView,
        head: &Head,
        local: &mut dyn LocalData,
    ) -> io::Result<bool> {
        // The list waits for the entries up to its index. Otherwise readers would see a gap.
        let is_ready = |it: &FileUpload| it.is_complete() && it.list.name.index <= head.last;
        // Only the pieces of the newest snapshot are safe from deletion, so look before the list.
        if view.now >= self.next_look
            || head.after != self.audited_after
            || self.upload.as_ref().is_some_and(is_ready)
        {
            self.look(view, head, local)?;
        }
        let Some(recipients) = local.recipients() else { return Ok(false) };
        self.folder.recipients = recipients;
        // A list names one form for all pieces of a file, so other keys need a new beginning.
        self.upload.take_if(|it| it.encoding.recipients != self.folder.recipients.digest());
        if self.upload.is_none() {
            self.upload = self.begin(view, local)?;
        }
        let Some(upload) = &mut self.upload else { return Ok(false) };
        if is_ready(upload) {
            self.folder.put_file_list(&upload.list)?;
            (self.upload, self.due) = (None, None);
            (self.next_look, self.next_audit) = (view.now, view.now);
            return Ok(true);
        }
        if upload.is_complete() {
            return Ok(false);
        }
        match upload.read_next([&self.audit.files, &self.uploaded], self.schedule.object_bytes) {
            Ok(Some(piece)) => self.uploaded.extend(upload.put(&self.folder, piece)?),
            Ok(None) => {}
            Err(error) => {
                // A later snapshot may do without the unreadable file.
                self.upload = None;
                local.take_snapshot();
                return Err(error);
            }
        }
        Ok(true)
    }

    /// Lists the snapshots, audits the archive if it is time, and decides who uploads.
    fn look(
        &mut self,
        view: &MemberView,
        head: &Head,
        local: &mut dyn LocalData,
    ) -> io::Result<()> {
        let newest = self.folder.list_snapshots()?.pop();
        let has_changed = newest != self.progress.newest;
        if has_changed || view.now >= self.next_audit || head.after != self.audited_after {
            let found = audit(&self.folder, newest, head)?;
            if has_changed {
                self.newest_seen = view.now;
                (self.upload, self.due, self.uploaded) = (None, None, Vec::new());
            }
            if let Some(loss) = found.loss.clone().filter(|_| found.loss != self.audit.loss) {
                self.progress.loss = Some((view.time(), loss));
            }
            let has_base = newest.is_some() || found.entries_after == 0;
            self.progress.is_restorable = has_base && found.loss.is_none();
            (self.progress.newest, self.audit, self.audited_after) = (newest, found, head.after);
            self.next_audit = view.now + self.schedule.review();
        }
        self.due = self.find_due(view, head)?;
        if self.due.is_some_and(|due| due.is_own && view.snapshot < due.index_min) {
            local.take_snapshot();
        }
        let rounds = if self.due.is_some() { 1 } else { LOOK_ROUNDS };
        self.next_look = view.now + (rounds * self.schedule.round).min(self.schedule.review() / 2);
        Ok(())
    }

    fn find_due(&self, view: &MemberView, head: &Head) -> io::Result<Option<Due>> {
        let (newest, schedule) = (self.progress.newest, &self.schedule);
        let (index_min, delay_per_rank) = match newest.filter(|_| self.audit.loss.is_none()) {
            None => (self.audit.entries_after.max(1), URGENT_ROUNDS * schedule.round),
            Some(newest) => {
                // A wrong clock may have dated it far ahead, so the monotonic clock counts too.
                let age = Duration::from_millis(view.time().0.saturating_sub(newest.time.0));
                let age = age.max(view.now.since(self.newest_seen));
                if age < schedule.snapshot_every || head.last <= newest.index {
                    return Ok(None);
                }
                let index_min = self.due.map_or(head.last, |due| due.index_min);
                (index_min, schedule.review().max(URGENT_ROUNDS * schedule.round))
            }
        };
        let is_own = newest.is_some_and(|name| name.node == view.id);
        let mut due = self.due.unwrap_or(Due { index_min, pieces: 0, since: view.now, is_own });
        if !due.is_own {
            let first = newest.map_or(0, |name| name.index + 1);
            let pieces = self.folder.list(PIECES, first..Index::MAX)?.len();
            if pieces != due.pieces {
                (due.pieces, due.since) = (pieces, view.now);
            }
            let rank = u32::from(newest.is_some() || pieces > 0) + u32::from(!view.is_leader());
            due.is_own = view.now.since(due.since) >= rank * delay_per_rank;
        }
        Ok(Some(Due { index_min, ..due }))
    }

    /// Pins the member's snapshot, if that is the one to upload.
    fn begin(
        &self,
        view: &MemberView,
        local: &mut dyn LocalData,
    ) -> io::Result<Option<FileUpload>> {
        if !self.due.is_some_and(|due| due.is_own && view.snapshot >= due.index_min) {
            return Ok(None);
        }
        let pinned = match local.pin(view.snapshot) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            pinned => pinned.inspect_err(|_| local.take_snapshot())?,
        };
        // It must sort after a damaged snapshot of the same index, which it replaces.
        let replaced = self.progress.newest.filter(|name| name.index == view.snapshot);
        let time = view.time().max(UnixTime(replaced.map_or(0, |name| name.time.0 + 1)));
        let name = SnapshotName { index: view.snapshot, time, node: view.id };
        Ok(Some(FileUpload::new(pinned, name, self.folder.encoding())))
    }
}
