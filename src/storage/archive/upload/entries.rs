//! Uploads committed entries. A round reads the head, uploads one object, and replaces the head.
//!
//! Entries come from the replica, never from copies of the log's segments: those hold uncommitted
//! tails, and are recycled.

use std::io::{self, ErrorKind};
use std::mem;

use nodesync_base::clock::Now;
use nodesync_base::types::{Entry, Index, NodeId, Payload, UnixTime};

use super::audit::unless_lost;
use super::member::{LocalData, MemberView, Next, Schedule};
use crate::archive::folder::LogFolder;
use crate::archive::format::{Head, Preamble, entry_time};
use crate::archive::names;

/// After this many rounds without progress a follower uploads. The leader may lack the entries, the
/// setting, or access to the archive.
const TAKEOVER_ROUNDS: u32 = 5;

/// A member that lacks the next entry waits this long for another one to upload it.
const GAP_ROUNDS: u32 = 2 * TAKEOVER_ROUNDS;

const FORKED: &str = "it holds entries that this cluster never committed, so the cluster runs on \
    old or copied directories: move this folder away, or choose another archive";

/// The next call of a round, with the head that the round will write.
#[derive(Clone, Copy)]
enum Stage {
    ReadHead,
    PutEntries(Head),
    PutHead(Head),
}

/// One member's part in the upload of entries.
pub struct EntryUploader {
    folder: LogFolder,
    schedule: Schedule,
    stage: Stage,
    /// The most progress that the archive's head has shown.
    head: Option<Head>,
    /// The head that this round has read.
    stored: Option<Head>,
    next_round: Now,
    /// The leader at the beginning of the latest round, …
    leader: Option<NodeId>,
    /// … and the time.
    round_time: Option<UnixTime>,
    /// The snapshot whose successor was being written at that round.
    replaced_snapshot: Option<Index>,
    /// All writes that were acknowledged before this time are at or before this index.
    mark: (Index, UnixTime),
    /// The latest entry that this process has uploaded, or compared with the archive's.
    verified: Index,
    stalled_rounds: u32,
    lacking_rounds: u32,
    has_backlog: bool,
    is_forked: bool,
    error: Option<String>,
}

impl EntryUploader {
    /// An uploader that knows nothing of the archive yet.
    pub fn new(folder: LogFolder, schedule: Schedule) -> EntryUploader {
        EntryUploader {
            folder,
            schedule,
            stage: Stage::ReadHead,
            head: None,
            stored: None,
            next_round: Now(0),
            leader: None,
            round_time: None,
            replaced_snapshot: None,
            mark: (0, UnixTime(0)),
            verified: 0,
            stalled_rounds: 0,
            lacking_rounds: 0,
            has_backlog: false,
            is_forked: false,
            error: None,
        }
    }

    /// The progress of the archive, as far as this member knows it.
    pub fn head(&self) -> Option<Head> {
        self.head.filter(|_| !self.is_forked)
    }

    /// The failure of the latest round.
    pub fn error(&self) -> Option<&str> {
        self.error.as_deref()
    }

    /// Takes in that the read of [`Next::Read`] is granted, and the commit index after it.
    pub fn read_granted(&mut self, commit: Index) {
        // The head was read first, so its entries were committed before the read began.
        self.is_forked |= self.head.is_some_and(|head| commit < head.last);
        self.mark = (commit, self.round_time.unwrap_or_default());
    }

    /// Makes the next call to the archive, if one is due.
    pub fn step(&mut self, view: &MemberView, local: &mut dyn LocalData) -> Next {
        let result = match mem::replace(&mut self.stage, Stage::ReadHead) {
            Stage::ReadHead if !self.is_round_due(view) => return Next::Pause,
            Stage::ReadHead => self.begin_round(view, local),
            Stage::PutEntries(head) => self.put_entries(head, view, local),
            Stage::PutHead(head) => self.put_head(head, local),
        };
        if matches!(self.stage, Stage::ReadHead) {
            self.error = result.as_ref().err().map(io::Error::to_string);
            self.has_backlog &= matches!(result, Ok(Next::Step));
        }
        result.unwrap_or(Next::Pause)
    }

    fn is_round_due(&self, view: &MemberView) -> bool {
        let is_last_call = view.is_stopping && self.head.is_none_or(|it| it.last < view.commit);
        // A member that is short of memory or disk space loses entries with that snapshot.
        let is_compacting =
            view.is_taking_snapshot && self.replaced_snapshot != Some(view.snapshot);
        // Early rounds must not shorten the waits for other members.
        if is_compacting && view.is_leader() && self.lacking_rounds == 0 {
            return true;
        }
        // The former leader may have died just before its round.
        view.now >= self.next_round
            || view.leader != self.leader
            || self.has_backlog
            || is_last_call
    }

    fn begin_round(&mut self, view: &MemberView, local: &mut dyn LocalData) -> io::Result<Next> {
        self.next_round = view.now + self.schedule.round;
        (self.leader, self.round_time) = (view.leader, view.wall);
        self.replaced_snapshot = view.is_taking_snapshot.then_some(view.snapshot);
        self.stored = self.read_head()?;
        self.stalled_rounds = self.stalled_rounds.saturating_add(1);
        match self.stored {
            Some(stored) => self.learn(stored, local),
            // The operator has moved the other history away.
            None if self.is_forked => (self.head, self.is_forked) = (None, false),
            None => {}
        }
        if !self.is_writer(view) {
            return Ok(Next::Pause);
        }
        let mut head = self.head.unwrap_or_else(|| first_head(view));
        (head.writer, head.checkpoint) = (view.id, view.checkpoint.max(head.checkpoint));
        // A member that still replays its log may not know yet that its group has joined others.
        if view.identity.cluster != self.folder.log {
            head.identity = view.identity;
        }
        // Readers need a head in each folder, so the first one precedes all other objects.
        if self.head.is_none() {
            (self.stage, self.has_backlog) = (Stage::PutHead(head), true);
            return Ok(Next::Step);
        }
        self.stage = Stage::PutEntries(head);
        let may_read = view.leader.is_some() && !view.is_stopping && !self.has_backlog;
        Ok(if may_read { Next::Read } else { Next::Step })
    }

    /// The stored head. A damaged one is replaced like a missing one, and an audit finds any gap.
    fn read_head(&self) -> io::Result<Option<Head>> {
        if let Some(head) = unless_lost(self.folder.head())? {
            return Ok(Some(head));
        }
        // This fails if the whole directory or bucket is missing. That may also just have returned.
        self.folder.store.children("")?;
        unless_lost(self.folder.head())
    }

    fn is_writer(&self, view: &MemberView) -> bool {
        // Without a leader every survivor saves what it has. But a member that lags must not choose
        // the archive's beginning, because the others may have dropped those entries.
        if view.leader.is_none() {
            return self.head.is_some();
        }
        let has_taken_over = self.stored.is_some_and(|head| head.writer == view.id);
        let is_needed = self.stalled_rounds > TAKEOVER_ROUNDS || view.is_stopping;
        view.is_leader() || has_taken_over || is_needed || self.is_forked
    }

    /// Takes in a head that the archive has held.
    fn learn(&mut self, stored: Head, local: &mut dyn LocalData) {
        let head = self.head.map_or(stored, |known| merge(known, stored));
        if self.head.is_none_or(|known| (known.last, known.time) != (head.last, head.time)) {
            (self.stalled_rounds, self.lacking_rounds) = (0, 0);
        }
        self.head = Some(head);
        // One entry more, for its fingerprint.
        local.hold_log(head.last - u64::from(head.last > head.after));
    }

    fn put_entries(
        &mut self,
        mut head: Head,
        view: &MemberView,
        local: &mut dyn LocalData,
    ) -> io::Result<Next> {
        self.check_history(&head, local)?;
        let Some(entries) = self.gather(head.last + 1, view.commit, local) else {
            return Ok(self.lack_entries(head, view, local));
        };
        if let Some(last) = entries.last() {
            let preamble = Preamble { previous: head.newest, checkpoint: view.checkpoint };
            head.newest = Some(self.folder.put_entries(&preamble, &entries)?);
            (head.last, head.fingerprint) = (last.index, Some(fingerprint(last)));
            // A write that was acknowledged before an entry got its stamp precedes that entry.
            let stamped = entries.iter().rfind(|it| matches!(it.payload, Payload::Batch { .. }));
            head.time = head.time.max(stamped.and_then(entry_time).unwrap_or_default());
            self.verified = head.last;
        }
        if self.mark.0 <= head.last {
            head.time = head.time.max(self.mark.1);
        }
        self.has_backlog = head.last < view.commit && !entries.is_empty();
        // A member that is cut off has no news, and would only overwrite those of the others.
        let has_news = self.stored.is_none_or(|it| (it.last, it.time) != (head.last, head.time));
        if !has_news && (!view.is_leader() || self.stored == Some(head)) {
            return Ok(Next::Pause);
        }
        self.stage = Stage::PutHead(head);
        Ok(Next::Step)
    }

    /// Refuses to continue the entries of another history with the same log id.
    fn check_history(&mut self, head: &Head, local: &mut dyn LocalData) -> io::Result<()> {
        if let Some(archived) = head.fingerprint.filter(|_| self.verified != head.last)
            && let Some(own) = local.read_committed(head.last, 1).unwrap_or_default().first()
        {
            self.is_forked |= fingerprint(own) != archived;
            self.verified = head.last;
        }
        if self.is_forked {
            let path = names::in_log(self.folder.log, "");
            return Err(self.folder.error(ErrorKind::InvalidData, &path, &FORKED));
        }
        Ok(())
    }

    /// The entries of the next object; `None` if this member lacks the first one.
    fn gather(&self, first: Index, commit: Index, local: &mut dyn LocalData) -> Option<Vec<Entry>> {
        let (mut entries, mut free) = (Vec::new(), self.schedule.object_bytes);
        let mut more = local.read_committed(first, free)?;
        while let Some(last) = more.last().map(|entry| entry.index) {
            free = free.saturating_sub(more.iter().map(Entry::encoded_len).sum());
            entries.append(&mut more);
            if free > 0 && last < commit {
                more = local.read_committed(last + 1, free).unwrap_or_default();
            }
        }
        Some(entries)
    }

    /// Waits for another member, and then records a gap up to this member's snapshot.
    fn lack_entries(&mut self, head: Head, view: &MemberView, local: &mut dyn LocalData) -> Next {
        self.lacking_rounds = self.lacking_rounds.saturating_add(1);
        if self.lacking_rounds <= GAP_ROUNDS || view.is_stopping {
            return Next::Pause;
        }
        // The entry is damaged, and no snapshot covers it yet.
        if view.snapshot <= head.last {
            local.take_snapshot();
            return Next::Pause;
        }
        // If the archive refuses this head, it has refused the others' entries too. So wait again.
        self.lacking_rounds = 0;
        local.hold_log(view.snapshot);
        let Head { identity, time, .. } = head;
        let head = Head { identity, time, gap_time: Some(view.time()), ..first_head(view) };
        (self.stage, self.has_backlog) = (Stage::PutHead(head), true);
        Next::Step
    }

    fn put_head(&mut self, head: Head, local: &mut dyn LocalData) -> io::Result<Next> {
        self.folder.put_head(&head)?;
        self.learn(head, local);
        Ok(if self.has_backlog { Next::Step } else { Next::Pause })
    }
}

/// The head of an archive whose entries begin after the member's snapshot.
fn first_head(view: &MemberView) -> Head {
    Head {
        identity: view.identity,
        writer: view.id,
        after: view.snapshot,
        last: view.snapshot,
        time: UnixTime(0),
        newest: None,
        fingerprint: None,
        checkpoint: view.checkpoint,
        gap_time: None,
    }
}

/// The progress that two heads show together.
fn merge(known: Head, stored: Head) -> Head {
    let (behind, ahead) = if stored.last >= known.last { (known, stored) } else { (stored, known) };
    let overlaps = ahead.after <= behind.last;
    Head {
        after: if overlaps { ahead.after.min(behind.after) } else { ahead.after },
        time: ahead.time.max(behind.time),
        gap_time: ahead.gap_time.max(behind.gap_time),
        ..ahead
    }
}

/// Two clusters that go on from copies of one log can reach equal terms, but hardly at equal times.
fn fingerprint(entry: &Entry) -> u64 {
    let time = match entry.payload {
        Payload::Checkpoint { floor, .. } => floor.time(),
        _ => entry_time(entry).unwrap_or_default(),
    };
    entry.term.rotate_right(16) ^ time.0
}
