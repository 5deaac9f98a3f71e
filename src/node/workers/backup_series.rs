//! One node's scheduled backups, among those of other nodes and clusters in the same place.
//!
//! A name is `<time>-<log id>-<node>.backup`. Earlier releases left the log id out, so only the
//! content of such a file tells its cluster. A copy of the directory at other addresses takes a
//! random id instead, or its backups would displace those of the original.

use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use nodesync_base::clock::wall_micros;
use nodesync_base::types::groups::Layout;
use nodesync_base::types::{Founding, UnixTime};
use nodesync_raft::wal::{Disk, FileDisk, UNFINISHED};
use nodesync_storage::Expendable;
use nodesync_storage::archive::objects::{self, Object, ObjectStore};
use nodesync_storage::archive::upload::LocationRecord;
use nodesync_store::BackupFile;

use crate::config::BackupPlan;
use crate::process::atomic_file::replace;
use crate::state::shared::Shared;

/// The file in the data directory with the id in the names, and then the latest addresses.
const RECORD: &str = "backup-series";

/// The backups of this node.
pub struct Series<'a> {
    shared: &'a Shared,
    plan: &'a BackupPlan,
    pub store: Arc<dyn ObjectStore>,
    founding: Founding,
    id: u64,
    /// The addresses in its record.
    addresses: Vec<String>,
    /// The oldest first.
    files: Vec<Object>,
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
        let LocationRecord { number, addresses } = LocationRecord::parse(&record);
        let mut id = number.unwrap_or(founding.id);
        if shared.location().has_left(&addresses) {
            log::warn!(target: "NodeSync", "This node has moved, and keeps its earlier backups");
            id = getrandom::u64().map_err(io::Error::other)?;
        }
        let mut series = Series {
            shared,
            plan,
            store,
            founding,
            id,
            addresses,
            files: Vec::new(),
            is_local: false,
        };
        if !objects::is_s3(&plan.dir) {
            let (disk, own) = (FileDisk::new(&plan.dir), series.name_end());
            for (name, _) in disk.list()? {
                if name.contains(&own) && name.ends_with(UNFINISHED) {
                    disk.remove(&name)?;
                }
            }
        }
        series.record_addresses();
        // A bucket that only takes uploads still gets its backups. `remove_oldest` reports this.
        let _ = series.list();
        Ok(series)
    }

    /// Records the addresses if they have changed. Otherwise the next start could look like a move.
    pub fn record_addresses(&mut self) {
        let addresses = self.shared.location().addresses;
        if addresses == self.addresses {
            return;
        }
        let path = self.shared.config.dir.join(RECORD);
        let record = LocationRecord::format(self.id, &addresses);
        // A full disk must not prevent a backup, so the next call tries again.
        if replace(&path, 0, 0o600, |file| file.write_all(record.as_bytes())).is_ok() {
            self.addresses = addresses;
        }
    }

    /// Looks at the files again.
    fn list(&mut self) -> io::Result<()> {
        let device = |path: &Path| path.metadata().ok().map(|it| it.dev());
        self.is_local = device(&self.plan.dir) == device(&self.shared.config.dir);
        let (own, released) = (self.name_end(), format!("UTC{}", self.node_part()));
        let mut files = Vec::new();
        for name in self.store.children("")? {
            if let Some(known) = self.files.iter().find(|it| it.name == name) {
                files.push(known.clone());
            } else if name.ends_with(&own) || name.ends_with(&released) && self.is_of_cluster(&name)
            {
                files.extend(self.store.list(&name, "")?.into_iter().find(|it| it.name == name));
            }
        }
        // A file from a clock that was ahead must not outlive the later ones.
        let now = self.next_name();
        files.sort_by_key(|file| file.name <= now);
        self.files = files;
        self.publish();
        Ok(())
    }

    fn is_of_cluster(&self, name: &str) -> bool {
        let read =
            || BackupFile::open(&mut self.store.get(name, 0).ok()?).ok()?.first_founding().ok()?;
        let layout = self.shared.store.layout();
        let groups = layout.iter().flat_map(|it| it.groups.values()).map(|group| group.founding);
        self.id == self.founding.id
            && read()
                .is_some_and(|found| groups.chain([self.founding]).any(|own| own.id == found.id))
    }

    /// The age of the newest backup. Without any, it is that of the cluster.
    pub fn age(&self) -> Duration {
        let since = self.files.last().map_or(self.founding.at_ms, |file| file.modified.0);
        // A time far ahead is wrong, and proves no recent backup either.
        Duration::from_millis((wall_micros() / 1000).abs_diff(since))
    }

    /// The name for a new backup. The time comes first, so that the names sort by it.
    pub fn next_name(&self) -> String {
        UnixTime(wall_micros() / 1000).to_string().replace([' ', ':'], "-") + &self.name_end()
    }

    fn name_end(&self) -> String {
        format!("-{:016x}{}", self.id, self.node_part())
    }

    fn node_part(&self) -> String {
        let id = self.shared.id;
        // Ids may repeat between groups. The node in the later group then adds its group.
        let has_namesake = |layout: &Arc<Layout>| {
            let mut members = layout.groups.range(..layout.own).flat_map(|(_, it)| &it.members);
            members.any(|(other, _)| *other == id)
        };
        let layout = self.shared.store.layout().filter(has_namesake);
        format!("-{id}{}.backup", layout.map(|it| format!("-group{}", it.own)).unwrap_or_default())
    }

    /// Removes the backups beyond `--backup-keep`.
    pub fn remove_oldest(&mut self) -> io::Result<()> {
        // Within the same second, the new backup has replaced this one.
        self.files.pop();
        self.list()?;
        if self.files.len() >= self.plan.keep {
            self.shared.backups.lock().dropped = 0;
        }
        (self.plan.keep..self.files.len()).try_for_each(|_| self.remove_first())
    }

    fn remove_first(&mut self) -> io::Result<()> {
        // A file that cannot be deleted must not count as free space either.
        let removed = self.store.delete(&self.files.remove(0).name);
        self.publish();
        removed
    }

    /// Deletes old backups while the node needs their space. The newest one always stays.
    pub fn give_way(&mut self) {
        let Shared { snapshots, backups, log_limiter, .. } = self.shared;
        let must_go = |it: &Self| {
            it.is_local
                && it.files.len() > 1
                && snapshots.volume.must_give_way(Expendable::OldBackups)
        };
        // The operator may have moved the newest one away.
        if must_go(self) && self.list().is_err() {
            self.files.clear();
            self.publish();
        }
        while must_go(self) {
            backups.lock().dropped += 1;
            match self.remove_first() {
                Ok(()) => log_limiter.warn("An old backup is deleted: the disk is short of space"),
                Err(error) => log_limiter.warn(&format!("Cannot delete an old backup: {error}")),
            }
        }
    }

    /// Fails unless the volume can afford `len` more bytes of a new backup.
    pub fn make_space(&mut self, len: u64) -> io::Result<()> {
        self.give_way();
        if self.is_local && !self.shared.snapshots.volume.has_space_for(len) {
            let dir = self.plan.dir.display();
            return Err(io::Error::other(format!("{dir}: the node needs the rest of this volume")));
        }
        Ok(())
    }

    fn publish(&self) {
        let local = self.files.iter().rev().filter(|_| self.is_local).map(|file| file.len);
        self.shared.snapshots.volume.set_held(Expendable::OldBackups, local.clone().skip(1).sum());
        let mut progress = self.shared.backups.lock();
        progress.local_bytes = local.sum();
        progress.last_time = self.files.last().map_or(0, |file| file.modified.0 / 1000);
    }
}
