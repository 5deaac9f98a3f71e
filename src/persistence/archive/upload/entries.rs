//! Uploads committed entries. A round reads the head, uploads one object, and writes a new head.
//! From feature level 10 on, an idle group writes only one head a minute.
//!
//! Entries come from the replica, never from copies of the log's segments: those hold uncommitted
//! tails, and are recycled.

use std::io::{self, ErrorKind};
use std::mem;

use nodesync_base::clock::Now;
use nodesync_base::types::{Entry, Index, NodeId, Payload, UnixTime};

use super::copies::AddressRecord;
use super::heads::{HeadCursor, fingerprint, is_foreign};
use super::member::{LocalData, MemberView, MoveStatus, Next, Schedule};
use crate::archive::folder::LogFolder;
use crate::archive::format::{Head, Preamble, entry_time};
use crate::archive::names::{self, Note};

/// After this many rounds without progress a follower uploads. The leader may lack the entries, the
/// setting, or access to the archive.
const TAKEOVER_ROUNDS: u32 = 5;

/// A member that lacks the next entry waits this long for another one to upload it.
const GAP_ROUNDS: u32 = 2 * TAKEOVER_ROUNDS;

/// The rounds between two heads of an idle group, …
const IDLE_ROUNDS: u32 = 60;

/// … and between two reads of each member.
const IDLE_READ_ROUNDS: u32 = 10;

const FORKED: &str = "it holds entries that this cluster never committed, so this cluster or \
                      another runs on old or copied directories: stop any copy, and move this \
                      folder away or choose another archive";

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
    heads: HeadCursor,
    /// This member's latest progress, even if the archive has refused its head.
    uploaded: Option<Head>,
    addresses: AddressRecord,
    /// The latest note that this process has written.
    note: Option<Note>,
    /// An idle group needs its next head at this moment, …
    next_idle_head: Now,
    /// … and this member reads again at this one.
    next_idle_read: Now,
    /// The time of the latest idle round.
    idle_until: UnixTime,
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
            heads: HeadCursor::default(),
            uploaded: None,
            addresses: AddressRecord::default(),
            note: None,
            next_idle_head: Now(0),
            next_idle_read: Now(0),
            idle_until: UnixTime(0),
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

    /// The latest time at which the archive had all that this member knew to be committed.
    pub fn current_until(&self) -> UnixTime {
        self.head().map_or(UnixTime(0), |head| head.time.max(self.idle_until))
    }

    /// True if the archive is complete for longer than its head says. A stop then writes another.
    pub fn has_unsaved_mark(&self) -> bool {
        self.head().is_some_and(|head| self.mark.0 <= head.last && self.mark.1 > head.time)
    }

    /// Whether the member keeps out of the archive because all its addresses are new.
    pub fn move_status(&self) -> MoveStatus {
        self.addresses.status
    }

    /// The failure of the latest round.
    pub fn error(&self) -> Option<&str> {
        self.error.as_deref()
    }

    /// Takes in that the read of [`Next::Read`] is granted, and the commit index after it.
    pub fn read_granted(&mut self, commit: Index) {
        // The head was read first, so its entries were committed before the read began.
        self.is_forked |= self.head.is_some_and(|head| commit < head.last);
        self.addresses.read_granted(commit);
        self.mark = (commit, self.round_time.unwrap_or_default());
    }

    /// Makes the next call to the archive, if one is due.
    pub fn step(&mut self, view: &MemberView, local: &mut dyn LocalData) -> Next {
        self.folder.level = view.level;
        let result = match mem::replace(&mut self.stage, Stage::ReadHead) {
            Stage::ReadHead if !self.is_round_due(view) => return Next::Pause,
            Stage::ReadHead => self.begin_round(view, local),
            Stage::PutEntries(head) => self.put_entries(head, view, local),
            Stage::PutHead(head) => self.put_head(head, view, local),
        };
        if matches!(self.stage, Stage::ReadHead) {
            self.error = result.as_ref().err().map(io::Error::to_string);
            self.has_backlog &= matches!(result, Ok(Next::Step));
        }
        result.unwrap_or(Next::Pause)
    }

    fn is_round_due(&self, view: &MemberView) -> bool {
        let has_news = self.head.is_none_or(|it| it.last < view.commit) || self.has_unsaved_mark();
        let is_last_call = view.is_stopping && has_news;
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
        if !self.addresses.check(&self.folder, view, local)? {
            let may_read =
                self.addresses.needs_read() && view.leader.is_some() && !view.is_stopping;
            return Ok(if may_read { Next::Read } else { Next::Pause });
        }
        if !self.is_idle(view) || view.now >= self.next_idle_read || self.error.is_some() {
            self.read_head(view, local)?;
        }
        if self.is_idle(view) {
            (self.stalled_rounds, self.idle_until) = (0, view.wall.unwrap_or(view.written));
            // The read finds a fork, and gives the time for the last head before a stop.
            return Ok(if view.is_leader() { Next::Read } else { Next::Pause });
        }
        if !self.is_writer(view) || local.recipients().is_none() {
            return Ok(Next::Pause);
        }
        let mut head = self.head.unwrap_or_else(|| first_head(view));
        if let Some(uploaded) = self.uploaded.filter(|it| it.last > head.last) {
            head = merge(head, uploaded);
        }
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

    fn read_head(&mut self, view: &MemberView, local: &mut dyn LocalData) -> io::Result<()> {
        if self.error.is_some() {
            self.heads.distrust();
        }
        self.heads.advance(&self.folder, &self.schedule, view.now)?;
        self.next_idle_read = view.now + IDLE_READ_ROUNDS * self.schedule.round;
        self.stalled_rounds = self.stalled_rounds.saturating_add(1);
        if let Some(stored) = self.heads.stored {
            self.learn(stored.head, view, local);
            return self.addresses.update(&self.folder, local);
        }
        self.addresses.forget();
        // The operator has moved the other history away.
        if self.is_forked {
            (self.head, self.uploaded, self.note, self.is_forked) = (None, None, None, false);
        }
        Ok(())
    }

    /// True if the archive needs neither entries nor a new head.
    fn is_idle(&self, view: &MemberView) -> bool {
        let has_all = self.heads.stored.is_some_and(|it| it.is_idle && it.head.last >= view.commit);
        let is_calm = view.leader.is_some() && !view.is_stopping && !self.is_forked;
        has_all && is_calm && view.now < self.next_idle_head
    }

    /// The time for a head. One from a wrong clock would hide all progress until it has come.
    fn plausible(&self, time: UnixTime, view: &MemberView) -> UnixTime {
        // Earlier releases expect the time of a head to follow that of the log.
        let is_wrong = view.is_in_future(time) && self.heads.is_numbered(&self.folder);
        if is_wrong { UnixTime(0) } else { time }
    }

    fn is_writer(&self, view: &MemberView) -> bool {
        // Without a leader every survivor saves what it has. But a member that lags must not choose
        // the archive's beginning, because the others may have dropped those entries.
        if view.leader.is_none() {
            return self.head.is_some();
        }
        let has_taken_over = self.heads.stored.is_some_and(|it| it.head.writer == view.id);
        let is_needed = self.stalled_rounds > TAKEOVER_ROUNDS || view.is_stopping;
        view.is_leader() || has_taken_over || is_needed || self.is_forked
    }

    /// Takes in a head that the archive has held.
    fn learn(&mut self, stored: Head, view: &MemberView, local: &mut dyn LocalData) {
        // Two clusters may each have uploaded their own entry of this index.
        if self
            .head
            .is_some_and(|it| it.last == stored.last && it.fingerprint != stored.fingerprint)
        {
            self.verified = 0;
        }
        let corrected = |head: Head| Head { time: self.plausible(head.time, view), ..head };
        let head = merge(corrected(self.head.unwrap_or(stored)), corrected(stored));
        if self.head.is_none_or(|known| (known.last, known.time) != (head.last, head.time)) {
            (self.stalled_rounds, self.lacking_rounds) = (0, 0);
            let rounds = IDLE_ROUNDS + if view.is_leader() { 0 } else { IDLE_READ_ROUNDS };
            self.next_idle_head = view.now + rounds * self.schedule.round;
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
        self.check_clock(view)?;
        let Some(recipients) = local.recipients() else { return Ok(Next::Pause) };
        self.folder.recipients = recipients;
        let end = view.commit.min(view.applied);
        let Some(mut entries) = self.gather(head.last + 1, end, local) else {
            return Ok(self.lack_entries(head, view, local));
        };
        entries.retain(|entry| entry.index <= view.applied);
        if let Some(last) = entries.last() {
            let preamble = Preamble { previous: head.newest, checkpoint: view.checkpoint };
            head.newest = Some(self.folder.put_entries(&preamble, &entries)?);
            (head.last, head.fingerprint) = (last.index, Some(fingerprint(last)));
            // A write that was acknowledged before an entry got its stamp precedes that entry.
            let stamped = entries.iter().rfind(|it| matches!(it.payload, Payload::Batch { .. }));
            let stamped = stamped.and_then(entry_time).unwrap_or_default();
            head.time = head.time.max(self.plausible(stamped, view));
            (self.verified, self.uploaded) = (head.last, Some(head));
        }
        if self.mark.0 <= head.last {
            head.time = head.time.max(self.plausible(self.mark.1, view));
        }
        self.has_backlog = head.last < end && !entries.is_empty();
        // A member that is cut off has no news, and would only overwrite those of the others.
        let stored = self.heads.stored.map(|it| it.head);
        let has_news = stored.is_none_or(|it| (it.last, it.time) != (head.last, head.time));
        if !has_news && (!view.is_leader() || stored == Some(head)) {
            return Ok(Next::Pause);
        }
        self.stage = Stage::PutHead(head);
        Ok(Next::Step)
    }

    /// Refuses to continue the entries of another history with the same log id.
    fn check_history(&mut self, head: &Head, local: &mut dyn LocalData) -> io::Result<()> {
        if self.verified != head.last
            && let Some(is_foreign) = is_foreign(head, local)
        {
            self.is_forked |= is_foreign;
            self.verified = head.last;
        }
        if self.is_forked {
            // The other cluster may notice nothing, and a reader cannot tell which is the copy.
            self.put_note(Note::Fork)?;
            let path = names::in_log(self.folder.log, "");
            return Err(self.folder.error(ErrorKind::InvalidData, &path, &FORKED));
        }
        Ok(())
    }

    /// Warns readers before the upload of entries whose time is ahead of the clock.
    fn check_clock(&mut self, view: &MemberView) -> io::Result<()> {
        let (wall, logged) = (view.wall.unwrap_or_default(), view.written);
        let is_noted = matches!(self.note, Some(Note::Clock { logged: it, .. }) if it >= logged);
        // A clock that shows a time before the founding has simply not been set yet.
        if view.is_in_future(logged) && wall.0 >= view.identity.founding.at_ms && !is_noted {
            // The time of the log creeps on, and each note must last for a while.
            self.put_note(Note::Clock {
                wall,
                logged: UnixTime(logged.0 + (logged.0 - wall.0) / 8),
            })?;
        }
        Ok(())
    }

    fn put_note(&mut self, note: Note) -> io::Result<()> {
        if self.note != Some(note) {
            self.folder.put(&note.path(self.folder.log), &[])?;
            self.note = Some(note);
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

    fn put_head(
        &mut self,
        head: Head,
        view: &MemberView,
        local: &mut dyn LocalData,
    ) -> io::Result<Next> {
        let is_idle = head.last >= view.commit && self.head.is_some_and(|it| it.last == head.last);
        let stored = self.heads.put(&self.folder, head, is_idle)?;
        self.learn(stored, view, local);
        // The head of another member may show less, so begin the next round at once.
        self.has_backlog |= stored != head;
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
