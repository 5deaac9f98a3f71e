//! One node's scheduled backups, among those of other nodes and clusters in the same place.
//! `backup_names.rs` has the rules that tell them apart.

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
const RECORD: &str = "backup-series";

/// Its last line if the series may inherit. Release 0.4.0 takes that for a further address.
const INHERITS: &str = "inherits";

/// The pause between two looks at the links, and the number of looks while there is a leader.
const LINK_PAUSE: Duration = Duration::from_millis(100);
const LINK_LOOKS: u32 = 100;

/// The backups of this node.
pub struct Series<'a> {
    shared: &'a Shared,
    plan: &'a BackupPlan,
    pub store: Arc<dyn ObjectStore>,
    founding: Founding,
    id: u64,
    /// False from a move until its confirmation.
    may_inherit: bool,
    /// The lines after the id in its record.
    recorded: Vec<String>,
    /// In the order of their deletion: the inherited ones, and then its own from the oldest on.
    files: Vec<Object>,
    /// True if the place has backups of a predecessor.
    has_predecessor: bool,
    /// The names without ids whose content is of this cluster.
    verified: BTreeSet<String>,
    /// True if they share the volume of the data directory.
    is_local: bool,
}

impl<'a> Series<'a> {
    /// Finds the backups, and removes those that an earlier process has left unfinished.
    pub fn open(
        shared: &'a Shared,
        plan: &'a BackupPlan,
        store: Arc<dyn ObjectStore>,
        founding: Founding,
    ) -> io::Result<Series<'a>> {
        let record = FileDisk::new(&shared.config.dir).read(RECORD).unwrap_or_default();
        let LocationRecord { number, addresses: recorded } = LocationRecord::parse(&record);
        let id = number.unwrap_or(founding.id);
        let addresses = recorded.strip_suffix(&[INHERITS.to_owned()]).unwrap_or(&recorded);
        let has_moved = has_moved(shared, addresses)?;
        let may_inherit = !has_moved && (id == founding.id || addresses.len() < recorded.len());
        let (files, has_predecessor, verified, is_local) = Default::default();
        let mut series = Series {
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
        // A bucket that only takes uploads still gets its backups. `add` reports this.
        if series.list().is_err() {
            series.publish();
        }
        series.update_record();
        Ok(series)
    }

    /// True if another directory has written backups under this node's id.
    fn is_id_taken(&self) -> io::Result<bool> {
        let names = self.names();
        let is_taken = |name: &String| names.writer_of(name).is_some_and(|it| it.0 == names.node);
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

    /// Looks at the files again.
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
        // A new directory has no former addresses, but its archive may know that it is in a copy.
        let archive = self.shared.archive.as_ref().map(|it| it.progress.lock().move_status);
        let may_inherit = self.may_inherit && archive.is_none_or(|it| it == MoveStatus::None);
        earlier.retain(|_, it| may_inherit && has_ended(it, &own, self.plan.every, now));
        self.files = earlier.into_values().flatten().collect();
        self.files.sort_by(|one, other| one.name.cmp(&other.name));
        // A file from a clock that was ahead must not outlive the later ones.
        let latest = self.next_name();
        own.sort_by_key(|file| file.name <= latest);
        self.files.append(&mut own);
        self.publish();
        Ok(())
    }

    /// The backups of all nodes, by name. The place may also hold an archive, which is not listed.
    fn objects(&self) -> io::Result<Vec<Object>> {
        let children = self.store.children("")?;
        let backups = children.iter().filter(|name| series_of(name).is_some());
        let years: BTreeSet<&str> =
            backups.filter_map(|it| it.split_inclusive('-').next()).collect();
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
        let groups = layout.iter().flat_map(|it| it.groups.values()).map(|group| group.founding);
        read().is_some_and(|found| groups.chain([self.founding]).any(|own| own.id == found.id))
    }

    /// The age of the newest backup. Without any, it is that of the cluster.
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
        // Ids may repeat between groups. The node in the later group then adds its group.
        let has_namesake = |layout: &Arc<Layout>| {
            let mut members = layout.groups.range(..layout.own).flat_map(|(_, it)| &it.members);
            members.any(|(other, _)| *other == node)
        };
        let group = self.shared.store.layout().filter(has_namesake).map(|layout| layout.own);
        let members = self.shared.core.latest_members().ids().collect();
        BackupNames { log: self.founding.id, series: self.id, node, group, members }
    }

    /// Takes in a new backup, and removes those beyond `--backup-keep`. If one must stay, as under
    /// a retention lock, so do the younger ones until the next backup.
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

    /// Removes the unfinished files of its own series, and of those that it has inherited.
    fn remove_unfinished(&self) -> io::Result<()> {
        if objects::is_s3(&self.plan.dir) {
            return Ok(());
        }
        let (disk, own) = (FileDisk::new(&self.plan.dir), self.names().own_end());
        // Another cluster may be writing under a name without ids.
        let with_ids = self.files.iter().filter(|file| !self.verified.contains(&file.name));
        let mut ends: BTreeSet<&str> = with_ids.filter_map(|it| series_of(&it.name)).collect();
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
        let must_go = |it: &Self| {
            it.is_local
                && it.files.len() > 1
                && files.snapshots().volume.must_give_way(Expendable::OldBackups)
        };
        // The operator may have moved the newest one away.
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
        self.shared
            .files
            .snapshots()
            .volume
            .set_held(Expendable::OldBackups, local.clone().skip(1).sum());
        let last_time = self.files.last().map_or(0, |file| file.modified.0 / 1000);
        self.shared.backups.note_files(local.sum(), last_time);
    }
}

/// True if the node has none of these addresses any more. It first waits for the links that may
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
