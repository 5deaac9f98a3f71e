//! A node keeps the states before flushes, at the same moments as `node/workers/flushes.rs`.

use std::io;

use nodesync_base::types::{Index, UnixTime};
use nodesync_persistence::archive::flushed::{KeptFlushes, NodeState};
use nodesync_raft::replica::LogRead;
use nodesync_raft::testing::MemoryDisk;

use super::threads::Threads;
use crate::state::node::SimNode;

impl Threads<'_> {
    /// A new process finds its kept states. They never expire, because clocks jump.
    pub(super) fn open_kept_flushes(&mut self) {
        let SimNode { process, disk, .. } = &mut *self.machine;
        if let Some(process) = process {
            let keep_seconds = if self.plan.keeps_flushes() { u64::MAX } else { 0 };
            let files = disk.files.clone();
            let relied_on = disk.synced.snapshot.index;
            process.storage.kept_flushes =
                KeptFlushes::open(files, disk.snapshots(), relied_on, keep_seconds).ok();
        }
    }

    /// The kept states of a running node.
    pub fn kept_flushes(&self) -> Option<(&KeptFlushes<MemoryDisk>, NodeState<'_, MemoryDisk>)> {
        let process = self.machine.process.as_ref()?;
        let kept = process.storage.kept_flushes.as_ref()?;
        let data_bytes = process.writer.store().stats().memory_with_tombstones();
        self.machine.disk.snapshots().volume.update(&process.shell.replica().status(), data_bytes);
        let state = NodeState {
            snapshots: self.machine.disk.snapshots(),
            relied_on: process.shell.replica().status().snapshot,
            now: UnixTime(self.wall() / 1000),
        };
        Some((kept, state))
    }

    /// The replica is about to learn of a snapshot at `covered`.
    pub(super) fn save_flushes(&self, covered: Index) {
        let SimNode { process: Some(process), disk, .. } = &*self.machine else { return };
        let Some((kept, state)) = self.kept_flushes() else { return };
        let logged = |first| match process.shell.replica().read_committed(first, 300) {
            LogRead::Cached(entries) => Ok(entries),
            LogRead::Stored(stored) => disk.read_entries(stored),
            LogRead::Dropped(_) => Err(io::ErrorKind::NotFound.into()),
        };
        let mut read = |first| {
            process.writer.store().damage.release(logged(first)?, &process.writer.store().published)
        };
        // A server only logs the error.
        let _ = kept.save(&state, covered, &mut read);
    }

    /// At a heartbeat: drops the states that must go.
    pub fn trim_flushes(&self) {
        if let Some((kept, state)) = self.kept_flushes() {
            let _ = kept.trim(&state);
        }
    }
}
