//! Incremental snapshots: the files hold the state, whenever the node may have to start from them.

use nodesync_base::types::SnapshotMeta;
use nodesync_raft::wal::{KEY_FILE, VALUE_FILE};

use crate::features::Feature;
use crate::world::World;

impl World {
    /// A node has written a snapshot. Until the log has its record, a start needs the earlier one.
    pub fn check_key_files(&mut self, node: usize, meta: SnapshotMeta) {
        if self.plan.snapshot_limits.is_none()
            || !self.plan.reads_back(meta.index)
            || self.nodes[node].has_flipped_bit()
        {
            return;
        }
        let (id, disk) = (self.nodes[node].id, &self.nodes[node].disk);
        let _observer = disk.files.observe();
        let verify = |meta| nodesync_storage::visit(disk.files.clone(), meta, &mut |_| true).err();
        let relied_on = Some(disk.synced.snapshot).filter(|it| it.index > 0);
        if let Some(error) = verify(meta) {
            self.fail("the files of a snapshot hold its state", format!("{id}: {error}"));
        } else if let Some(error) = relied_on.and_then(verify) {
            self.fail("the snapshot of the log stays whole", format!("{id}: {error}"));
        } else if let Ok(pinned) = disk.snapshots().pin(meta) {
            for (feature, suffix) in
                [(Feature::KeyFiles, KEY_FILE), (Feature::ValueFiles, VALUE_FILE)]
            {
                let has_file = pinned.files().iter().any(|file| file.name.ends_with(suffix));
                if has_file && self.plan.has(feature) {
                    self.coverage.exercise(feature);
                }
            }
        }
    }
}
