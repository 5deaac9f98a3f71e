//! Replays a past state into the form of a backup, which `restore` and `export` read as usual.

use std::io::{self, Cursor, Read, Seek, Write};

use nodesync_base::clock::wall_micros;
use nodesync_base::types::{Record, UnixTime, counted_keys};
use nodesync_storage::archive::history::{
    CLOCK_SKEW_MS, Cut, History, RestorePoint, missing_group,
};
use nodesync_store::{Manifest, ManifestEntry, Snapshot};

use super::time;
use crate::admin::progress::{Metered, Progress};
use crate::admin::{Failure, scratch};

/// A past state of one cluster.
pub struct Choice {
    /// At least one, by group.
    pub logs: Vec<Box<dyn History>>,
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
}

impl Choice {
    /// The number of groups with a history.
    pub fn groups(&self) -> usize {
        self.logs.chunk_by(|a, b| a.outline().identity.group == b.outline().identity.group).count()
    }

    /// Describes the state to the operator, and returns its backup.
    pub fn into_backup(self) -> Result<Box<dyn Read + Send>, Failure> {
        let mut file = scratch::create()?;
        let Written { head, report, expired } = self.write(&mut file).map_err(Failure::history)?;
        eprintln!("{report}");
        if expired > 0 {
            eprintln!("{} of that state will expire at once.", counted_keys(expired));
        }
        let len = file.stream_position()?;
        file.rewind()?;
        Ok(Box::new(Cursor::new(head).chain(Metered::new(file, "reading the state".into(), len))))
    }

    /// Writes the snapshots of the groups, one after the other.
    pub fn write(mut self, out: &mut dyn Write) -> io::Result<Written> {
        if let Some(loss) = self.lost_head.as_ref().filter(|_| self.point == RestorePoint::Latest) {
            let text = format!("{loss}; so the latest state is unknown: use --at or --before");
            return Err(io::Error::new(io::ErrorKind::InvalidData, text));
        }
        let Cut(shares) = Cut::find(&mut self.logs, self.point, CLOCK_SKEW_MS)?;
        let (mut entries, mut expired, mut report) = (Vec::new(), 0, self.title());
        for share in &shares {
            let snapshot = share.restore(&mut self.logs)?.detached();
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
        let head = if entries.is_empty() { Vec::new() } else { Manifest(entries).head(None) };
        Ok(Written { head, report, expired })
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

/// Fails if the only group with a history needs another one.
fn check_is_whole(snapshot: &Snapshot) -> io::Result<()> {
    let Some(layout) = snapshot.layout() else { return Ok(()) };
    let owners = layout.owners.runs().map(|(_, owner)| owner.group);
    let deciders = snapshot.open_transactions().into_iter().map(|open| open.decider.group);
    let mut needed = owners.chain(deciders.filter(|group| !layout.is_removed(*group)));
    let Some(group) = needed.find(|group| *group != layout.own) else { return Ok(()) };
    Err(missing_group(layout, group))
}
