//! Replays a past state into the form of a backup, which `restore` and `export` read as usual.

use std::io::{self, Cursor, Read, Seek, Write};

use nodesync_base::clock::wall_micros;
use nodesync_base::types::groups::Layout;
use nodesync_base::types::{Entry, Index, Record, UnixTime, counted_keys};
use nodesync_persistence::archive::history::{
    CLOCK_SKEW_MS, Cut, FIRST_SKEW_MS, History, Limit, RestorePoint, Setback, flushes_in,
    missing_group,
};
use nodesync_persistence::archive::{Note, entry_time};
use nodesync_store::{Manifest, ManifestEntry, Snapshot};

use super::archived::is_outage;
use super::time;
use crate::admin::progress::{Metered, Progress};
use crate::admin::{Failure, scratch};

/// A past state of one cluster.
pub struct Choice {
    /// At least one, by group.
    pub logs: Vec<Box<dyn History>>,
    /// Their notes, each with the id of its log and the name of its object.
    pub notes: Vec<(u64, Note, String)>,
    pub point: RestorePoint,
    /// The error of a head that cannot be read. Only a head tells where a history ends.
    pub lost_head: Option<String>,
    /// False if the state of one group of several will do.
    pub needs_all_groups: bool,
}

/// The result of [`Choice::write`].
pub struct Written {
    /// The bytes of the backup before its snapshots.
    head: Vec<u8>,
    /// Lines that describe the state.
    pub report: String,
    /// The number of its keys whose TTLs have ended since.
    expired: usize,
    /// The history of each of its groups reaches this time.
    pub complete_until: UnixTime,
    /// The archived writes that it lacks, because another history ends early.
    pub setbacks: Vec<Setback>,
}

impl Choice {
    /// The number of groups with a history.
    pub fn groups(&self) -> usize {
        self.logs.chunk_by(|a, b| a.outline().identity.group == b.outline().identity.group).count()
    }

    /// Describes the state to the operator, and returns its backup. First `admit` gets the number
    /// of groups in that state.
    pub fn into_backup(
        mut self,
        admit: &dyn Fn(usize) -> Result<(), Failure>,
    ) -> Result<Box<dyn Read + Send>, Failure> {
        let mut file = scratch::create()?;
        let cut = self.find_cut().map_err(Failure::history)?;
        admit(cut.logs.len())?;
        let Written { head, report, expired, .. } =
            self.write(cut, &mut file).map_err(Failure::history)?;
        eprintln!("{report}");
        if expired > 0 {
            eprintln!("{} of that state will expire at once.", counted_keys(expired));
        }
        let len = file.stream_position()?;
        file.rewind()?;
        Ok(Box::new(Cursor::new(head).chain(Metered::new(file, "reading the state".into(), len))))
    }

    /// Writes the snapshots of the groups, one after the other.
    pub fn write(mut self, cut: Cut, out: &mut dyn Write) -> io::Result<Written> {
        let Cut { logs: shares, setbacks } = cut;
        let (mut entries, mut expired, mut report) = (Vec::new(), 0, self.title());
        for share in &shares {
            let snapshot = share.restore(&mut self.logs)?.detached();
            self.check_clock(share.place, snapshot.meta().index)?;
            let outline = self.logs[share.place].outline();
            if self.needs_all_groups && share.resolution.is_none() {
                check_is_whole(&snapshot)?;
            }
            let (group, index) = (outline.identity.group, snapshot.meta().index);
            let keys = counted_keys(snapshot.stats().keys);
            report += &format!("\n  group {group}: {keys} at index {index}");
            if snapshot.written().0 > 0 {
                report += &format!(", last write {}", time::exact(snapshot.written()));
            }
            if self.point == RestorePoint::Latest {
                report += &format!(", history until {}", time::exact(outline.complete_until));
            }
            if share.is_presumed {
                let since = time::exact(outline.complete_until);
                report += &format!(
                    "\n    warning: idle at {since}, its last report; any later write is missing"
                );
            }
            expired += self.count_expired(&snapshot);
            // The last group of a cluster has the backup of a cluster that never had others.
            let layout = snapshot.layout().filter(|it| shares.len() > 1 || it.groups.len() > 1);
            let is_listed = self.needs_all_groups || share.resolution.is_some();
            let slots = layout.filter(|_| is_listed).map(|layout| layout.held());
            let _line = Progress::with(&format!("group {group}: writing {keys}"));
            let len = snapshot.write(out).map_err(|error| match error.kind() {
                io::ErrorKind::InvalidData => error,
                _ => scratch::failed(error),
            })?;
            entries.extend(slots.map(|slots| ManifestEntry { group, index, slots, len }));
        }
        for setback in &setbacks {
            report += &format!("\n  warning: {setback}");
        }
        let head = if entries.is_empty() { Vec::new() } else { Manifest(entries).head(None) };
        let ends = shares.iter().map(|it| self.logs[it.place].outline().presumed_until(&self.logs));
        let complete_until = ends.min().unwrap_or_default();
        Ok(Written { head, report, expired, complete_until, setbacks })
    }

    /// A sentence on the fork, if a member has noted one.
    pub fn fork(&self) -> Option<String> {
        let (.., object) = self.notes.iter().find(|(_, note, _)| *note == Note::Fork)?;
        Some(format!(
            "{object}: two clusters have gone on from copies of one directory, so the later part \
             of this history may be that of a copy"
        ))
    }

    /// The end of each log. The time of a flush stands for the state before that flush.
    pub fn find_cut(&mut self) -> io::Result<Cut> {
        if let Some(loss) = self.lost_head.as_ref().filter(|_| self.point == RestorePoint::Latest) {
            let text = format!("{loss}; so the latest state is unknown: use --at or --before");
            return Err(io::Error::new(io::ErrorKind::InvalidData, text));
        }
        let cut = Cut::find(&mut self.logs, self.point, CLOCK_SKEW_MS)?;
        let RestorePoint::At(at) = self.point else { return Ok(cut) };
        // An idle group may yet write before a time that has not come.
        if let Some(share) = cut.logs.iter().find(|share| share.is_presumed)
            && at.0 > wall_micros() / 1000 + FIRST_SKEW_MS
            && self.logs.iter().all(|log| log.outline().complete_until < at)
        {
            return Err(self.logs[share.place].outline().ends_early());
        }
        for share in cut.logs.iter().filter(|share| share.resolution.is_some()) {
            let (log, Limit::Index(last)) = (&mut *self.logs[share.place], share.limit) else {
                continue;
            };
            // The groups flush one after another, so others may be empty already at this time.
            if let Some(index) = find_flush(log, last + 1, at)? {
                self.point = RestorePoint::Before(log.outline().identity.group, index);
                return Cut::find(&mut self.logs, self.point, CLOCK_SKEW_MS);
            }
        }
        Ok(cut)
    }

    /// Fails if a wrong clock has dated the write after `last`, which may then precede `--at`.
    fn check_clock(&mut self, place: usize, last: Index) -> io::Result<()> {
        let (RestorePoint::At(at), log) = (self.point, &mut self.logs[place]) else {
            return Ok(());
        };
        let Some((Entry { index, .. }, next)) = log.next_dated(last + 1)? else { return Ok(()) };
        let mut own = self.notes.iter().filter(|it| it.0 == log.outline().identity.founding.id);
        let is_noted = own.any(|(_, note, _)| {
            matches!(*note, Note::Clock { wall, logged } if at <= logged && next > wall)
        });
        if is_noted || next.0 > wall_micros() / 1000 + CLOCK_SKEW_MS {
            let text = format!(
                "a clock was wrong, so entry {index} may precede that time although it is dated \
                 {}: choose the state by --before",
                time::exact(next)
            );
            return Err(log.outline().error(io::ErrorKind::InvalidInput, &text));
        }
        Ok(())
    }

    fn title(&self) -> String {
        let point = match self.point {
            RestorePoint::Latest => "at the end of its history".into(),
            RestorePoint::At(at) => format!("at {}", time::exact(at)),
            RestorePoint::Before(_, index) if self.groups() == 1 => format!("before entry {index}"),
            RestorePoint::Before(group, index) => format!("before entry {group}:{index}"),
        };
        format!("Cluster {:016x} {point}:", self.logs[0].outline().identity.cluster)
    }

    /// The number of keys whose TTLs end between the state and now.
    fn count_expired(&self, snapshot: &Snapshot) -> usize {
        let then = if let RestorePoint::At(time) = self.point { time } else { snapshot.written() };
        let since = then..=UnixTime(wall_micros() / 1000);
        snapshot.records().filter_map(Record::deadline).filter(|end| since.contains(end)).count()
    }
}

/// The first entry from `next` on that has the time `at` and a part of a flush across groups.
fn find_flush(log: &mut dyn History, mut next: Index, at: UnixTime) -> io::Result<Option<Index>> {
    while next <= log.outline().last {
        let entries = match log.read(next) {
            Ok(batch) => batch.entries,
            Err(error) if is_outage(&error) => return Err(error),
            // A gap after the chosen time must not fail the restore.
            Err(_) => break,
        };
        for entry in entries.iter().filter(|entry| entry.index >= next) {
            match entry_time(entry) {
                Some(time) if time > at => return Ok(None),
                Some(time) if time == at && !flushes_in(entry).is_empty() => {
                    return Ok(Some(entry.index));
                }
                _ => {}
            }
        }
        next = entries.last().map_or(next, |entry| entry.index.max(next)) + 1;
    }
    Ok(None)
}

/// A sentence if `restore --groups` has founded this group, and it has not met all others since.
pub fn unfinished_restore(layout: &Layout) -> Option<String> {
    // Such a group knows only the numbers of the others, and not the ids of their logs.
    let (unmet, _) = layout.groups.iter().find(|(_, group)| group.founding.id == 0)?;
    Some(format!(
        "group {} of cluster {:016x} has never served: it has not met group {unmet} since its \
         restore",
        layout.own, layout.cluster
    ))
}

/// Fails if the only group with a history needs another one.
fn check_is_whole(snapshot: &Snapshot) -> io::Result<()> {
    let Some(layout) = snapshot.layout() else { return Ok(()) };
    if let Some(text) = unfinished_restore(layout) {
        return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
    }
    let owners = layout.owners.runs().map(|(_, owner)| owner.group);
    let deciders = snapshot.open_transactions().into_iter().map(|open| open.decider.group);
    let mut needed = owners.chain(deciders.filter(|group| !layout.is_removed(*group)));
    let Some(group) = needed.find(|group| *group != layout.own) else { return Ok(()) };
    Err(missing_group(layout, group))
}
