//! Keeps track of a node's scheduled backups, and deletes those beyond `--backup-keep` or whose
//! disk space the node needs. Other nodes and clusters, including a copy of this one, may write to
//! the same directory or bucket, and their backups must stay.
//!
//! The backups of one data directory form a *series*, whose id is in each file name
//! (`backup_names.rs`). The first series has the cluster's id. A node deletes only its own series,
//! and ended series of its predecessors (former members, or its own earlier series), which it
//! *inherits*. A node that finds itself at new addresses may be a copy. It begins a new series, and
//! inherits nothing until an operator confirms the move.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use nodesync_base::clock::wall_micros;
use nodesync_base::types::groups::Layout;
use nodesync_base::types::{Founding, UnixTime};
use nodesync_persistence::Expendable;
use nodesync_persistence::archive::objects::{self, Object, ObjectStore, is_refusal};
use nodesync_persistence::archive::upload::{LocationRecord, MoveStatus};
use nodesync_raft::wal::{Disk, FileDisk, UNFINISHED};
use nodesync_store::BackupFile;

use super::backup_names::{BackupNames, has_ended, series_of};
use crate::config::BackupPlan;
use crate::process::atomic_file::replace;
use crate::server_commands::backup_writer::stopping;
use crate::state::shared::Shared;

/// The file in the data directory with the id of the series, and then the latest addresses.
pub const RECORD: &str = "backup-series";

/// The record's last line if the series may inherit. Release 0.4.0 reads it as a further address.
const INHERITS: &str = "inherits";

/// The pause between two checks of the links in [`has_moved`].
const LINK_PAUSE: Duration = Duration::from_millis(100);
/// The most of those checks. Only the checks while there is a leader count.
const LINK_LOOKS: u32 = 100;

/// The backups of this node.
pub struct BackupSeries<'a> {
    shared: &'a Shared,
    plan: &'a BackupPlan,
    pub store: Arc<dyn ObjectStore>,
    founding: Founding,
    id: u64,
    /// False from a move until its confirmation.
    may_inherit: bool,
    /// The lines after the id in [`RECORD`].
    recorded: Vec<String>,
    /// The backups in the order of their deletion: the inherited ones, then its own from the oldest
    /// on.
    files: Vec<Object>,
    /// True if the destination has backups of a predecessor.
    has_predecessor: bool,
    /// The file names without ids whose content has shown that they are of this cluster.
    verified: BTreeSet<String>,
    /// True if the backups share the volume of the data directory.
    is_local: bool,
}

impl<'a> BackupSeries<'a> {
    /// Finds the backups, and removes those that an earlier process has left unfinished.
    pub fn open(
        shared: &'a Shared,
        plan: &'a BackupPlan,
        store: Arc<dyn ObjectStore>,
        founding: Founding,
    ) -> io::Result<BackupSeries<'a>> {
        let record = FileDisk::new(&shared.config.dir).read(RECORD).unwrap_or_default();
        let LocationRecord { number, addresses: recorded } = LocationRecord::parse(&record);
        let id = number.unwrap_or(founding.id);
        let addresses = recorded.strip_suffix(&[INHERITS.to_owned()]).unwrap_or(&recorded);
        let has_moved = has_moved(shared, addresses)?;
        let may_inherit = !has_moved && (id == founding.id || addresses.len() < recorded.len());
        let (files, has_predecessor, verified, is_local) = Default::default();
        let mut series = BackupSeries {
            shared,
            plan,
            store,
            founding,
            id,
            may_inherit,
            recorded,
            files,
            has_predecessor,
            verified,
            is_local,
        };
        if has_moved {
            log::warn!(target: "NodeSync", "This node has moved, and keeps its earlier backups");
        }
        if has_moved || number.is_none() && series.is_id_taken()? {
            series.id = getrandom::u64().map_err(io::Error::other)?;
        }
        series.remove_unfinished()?;
        // A bucket that allows uploads but no listing still gets its backups. `add` reports the
        // error.
        if series.list().is_err() {
            series.publish();
        }
        series.update_record();
        Ok(series)
    }

    /// True if another directory has written backups under this node's id.
    fn is_id_taken(&self) -> io::Result<bool> {
        let names = self.names();
        let is_taken =
            |name: &String| names.writer_of(name).is_some_and(|writer| writer.0 == names.node);
        match self.store.children("") {
            Err(error) if is_refusal(&error) => Ok(false),
            found => Ok(found?.iter().any(is_taken)),
        }
    }

    /// Records the addresses if they have changed, or the next start could look like a move. Also
    /// records the confirmation of a move.
    pub fn update_record(&mut self) {
        let may_inherit = self.may_inherit || self.shared.addresses.is_move_confirmed();
        let mut lines = self.shared.location().addresses;
        lines.extend((may_inherit && self.id != self.founding.id).then(|| INHERITS.into()));
        if lines == self.recorded {
            return;
        }
        let path = self.shared.config.dir.join(RECORD);
        let record = LocationRecord::format(self.id, &lines);
        // A full disk must not prevent a backup, so the next call tries again.
        if replace(&path, 0, 0o600, |file| file.write_all(record.as_bytes())).is_ok() {
            (self.recorded, self.may_inherit) = (lines, may_inherit);
            self.publish_move();
        }
    }

    /// Lists the destination again, and sorts out this node's own and inherited backups.
    fn list(&mut self) -> io::Result<()> {
        let device = |path: &Path| path.metadata().ok().map(|it| it.dev());
        self.is_local = device(&self.plan.dir) == device(&self.shared.config.dir);
        let (names, now) = (self.names(), UnixTime(wall_micros() / 1000));
        let (mut own, mut earlier) = (Vec::new(), BTreeMap::<String, Vec<Object>>::new());
        for file in self.objects()? {
            // Earlier releases left the ids out, so only the content of a file tells its cluster.
            let is_released = names.lacks_ids(&file.name)
                && (self.verified.contains(&file.name) || self.is_of_cluster(&file.name));
            self.verified.extend(is_released.then(|| file.name.clone()));
            if file.name.ends_with(&names.own_end()) || is_released && self.id == self.founding.id {
                own.push(file);
            } else if is_released || names.is_of_predecessor(&file.name) {
                earlier.entry(series_of(&file.name).unwrap_or("").into()).or_default().push(file);
            }
        }
        self.has_predecessor = !earlier.is_empty();
        // A new directory has no former addresses, but the archive may know that the cluster is a
        // copy.
        let archive =
            self.shared.archive.as_ref().map(|archive| archive.progress.lock().move_status);
        let may_inherit =
            self.may_inherit && archive.is_none_or(|status| status == MoveStatus::None);
        earlier.retain(|_, series| may_inherit && has_ended(series, &own, self.plan.every, now));
        self.files = earlier.into_values().flatten().collect();
        self.files.sort_by(|one, other| one.name.cmp(&other.name));
        // A file that is dated in the future, by a wrong clock, must be deleted before the later
        // backups.
        let latest = self.next_name();
        own.sort_by_key(|file| file.name <= latest);
        self.files.append(&mut own);
        self.publish();
        Ok(())
    }

    /// The backups of all nodes, by name. The destination may also hold an archive, which is not
    /// listed.
    fn objects(&self) -> io::Result<Vec<Object>> {
        let children = self.store.children("")?;
        let backups = children.iter().filter(|name| series_of(name).is_some());
        let years: BTreeSet<&str> =
            backups.filter_map(|name| name.split_inclusive('-').next()).collect();
        let mut objects = Vec::new();
        for year in years {
            objects.append(&mut self.store.list(year, "")?);
        }
        // A folder may hold copies that the operator wants to keep.
        objects.retain(|object| !object.name.contains('/'));
        Ok(objects)
    }

    fn is_of_cluster(&self, name: &str) -> bool {
        let read =
            || BackupFile::open(&mut self.store.get(name, 0).ok()?).ok()?.first_founding().ok()?;
        let layout = self.shared.store.layout();
        let groups =
            layout.iter().flat_map(|layout| layout.groups.values()).map(|group| group.founding);
        read().is_some_and(|found| groups.chain([self.founding]).any(|own| own.id == found.id))
    }

    /// The age of the newest backup, or of the cluster if there is no backup.
    pub fn age(&self) -> Duration {
        let since = self.files.last().map_or(self.founding.at_ms, |file| file.modified.0);
        // A time far ahead is wrong, and proves no recent backup either.
        Duration::from_millis((wall_micros() / 1000).abs_diff(since))
    }

    /// The name for a new backup.
    pub fn next_name(&self) -> String {
        self.names().at(UnixTime(wall_micros() / 1000))
    }

    fn names(&self) -> BackupNames {
        let node = self.shared.id;
        // Node ids may repeat between Raft groups. The node in the later group then adds its group.
        let has_namesake = |layout: &Arc<Layout>| {
            let mut members =
                layout.groups.range(..layout.own).flat_map(|(_, group)| &group.members);
            members.any(|(other, _)| *other == node)
        };
        let group = self.shared.store.layout().filter(has_namesake).map(|layout| layout.own);
        let members = self.shared.core.latest_members().ids().collect();
        BackupNames { log: self.founding.id, series: self.id, node, group, members }
    }

    /// Records a new backup, and removes those beyond `--backup-keep`. If a backup cannot be
    /// deleted, as under a retention lock, the younger ones also stay until the next backup.
    pub fn add(&mut self, name: String) {
        let error = self.remove_oldest(name).err().map(|error| error.to_string());
        let former = self.shared.backups.note_deletion(error.clone());
        if let (None, Some(error)) = (former, error) {
            log::warn!(target: "NodeSync", "Expired backups stay for now: {error}");
        }
    }

    fn remove_oldest(&mut self, newest: String) -> io::Result<()> {
        if let Err(error) = self.list() {
            let modified = UnixTime(wall_micros() / 1000);
            self.files = vec![Object { name: newest, len: 0, modified }];
            self.publish();
            return Err(error);
        }
        if self.files.len() >= self.plan.keep {
            self.shared.backups.note_complete();
        }
        self.remove_unfinished()?;
        (self.plan.keep..self.files.len()).try_for_each(|_| self.remove_first())
    }

    /// Removes the unfinished files of this series, and of the inherited ones.
    fn remove_unfinished(&self) -> io::Result<()> {
        if objects::is_s3(&self.plan.dir) {
            return Ok(());
        }
        let (disk, own) = (FileDisk::new(&self.plan.dir), self.names().own_end());
        // Another cluster may be writing under a name without ids.
        let with_ids = self.files.iter().filter(|file| !self.verified.contains(&file.name));
        let mut ends: BTreeSet<&str> = with_ids.filter_map(|file| series_of(&file.name)).collect();
        ends.insert(&own);
        for (name, _) in disk.list()? {
            if name.ends_with(UNFINISHED) && ends.iter().any(|end| name.contains(end)) {
                match disk.remove(&name) {
                    Err(error) if is_refusal(&error) => break,
                    removed => removed?,
                }
            }
        }
        Ok(())
    }

    fn remove_first(&mut self) -> io::Result<()> {
        // A file that cannot be deleted must not count as free space either.
        let removed = self.store.delete(&self.files.remove(0).name);
        self.publish();
        removed
    }

    /// Deletes old backups while the node needs their space. The newest one always stays.
    pub fn give_way(&mut self) {
        let Shared { files, backups, log_limiter, .. } = self.shared;
        let must_go = |series: &Self| {
            series.is_local
                && series.files.len() > 1
                && files.snapshots().volume.must_give_way(Expendable::OldBackups)
        };
        // List the files first: the operator may have moved the newest backup away.
        if must_go(self) && self.list().is_err() {
            self.files.clear();
            self.publish();
        }
        while must_go(self) {
            match self.remove_first() {
                Ok(()) => {
                    backups.note_dropped();
                    log_limiter.warn("An old backup is deleted: the disk is short of space");
                }
                Err(error) => log_limiter.warn(&format!("Cannot delete an old backup: {error}")),
            }
        }
    }

    /// Fails unless the volume can afford `len` more bytes of a new backup.
    pub fn make_space(&mut self, len: u64) -> io::Result<()> {
        // A long backup must not delay the confirmation of a move.
        if !self.may_inherit {
            self.update_record();
        }
        self.give_way();
        if self.is_local && !self.shared.files.snapshots().volume.has_space_for(len) {
            let dir = self.plan.dir.display();
            return Err(io::Error::other(format!("{dir}: the node needs the rest of this volume")));
        }
        Ok(())
    }

    fn publish_move(&self) {
        let is_waiting = self.has_predecessor && !self.may_inherit;
        let status = if is_waiting { MoveStatus::Unconfirmed } else { MoveStatus::None };
        self.shared.backups.note_move(status);
    }

    fn publish(&self) {
        self.publish_move();
        let local = self.files.iter().rev().filter(|_| self.is_local).map(|file| file.len);
        let volume = &self.shared.files.snapshots().volume;
        volume.set_held(Expendable::OldBackups, local.clone().skip(1).sum());
        let last_time = self.files.last().map_or(0, |file| file.modified.0 / 1000);
        self.shared.backups.note_files(local.sum(), last_time);
    }
}

/// True if the node has none of its `former` addresses any more. First waits for the links that may
/// still lead to one of them.
fn has_moved(shared: &Shared, former: &[String]) -> io::Result<bool> {
    let mut looks = 0;
    loop {
        let location = shared.location();
        if !location.has_left(former) || location.is_proven() || looks == LINK_LOOKS {
            return Ok(location.has_left(former));
        }
        if shared.stop.wait_for(LINK_PAUSE) {
            return Err(stopping());
        }
        looks += u32::from(shared.core.status().live_leader.is_some());
    }
}
