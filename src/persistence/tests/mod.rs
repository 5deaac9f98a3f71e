//! A store and its snapshots on a disk in memory.

mod costs;
mod failures;
mod index_cache;
mod invariants;
mod removal;
mod residency;
mod salvage;
mod states;
mod tiering;

use std::io;
use std::ops::Range;
use std::sync::Arc;

use nodesync_base::types::{Level, MemoryLimit, NodeId, SnapshotMeta};
use nodesync_commands::Command;
use nodesync_raft::testing::MemoryDisk;
use nodesync_raft::wal::Disk;
use nodesync_store::testing::requests::{apply, raise_level, run};
use nodesync_store::{Snapshot, Writer};

use super::{IncomingSnapshot, Limits, Snapshots, Tiering, load};

const TINY: Limits = Limits { file_bytes: 2 << 10, lap_bytes_min: 256 };

/// The part of a node that takes snapshots.
struct Node {
    writer: Writer,
    disk: Arc<MemoryDisk>,
    snapshots: Snapshots<MemoryDisk>,
    limits: Limits,
}

impl Node {
    fn new(limits: Limits) -> Node {
        Node::at(Level::KEY_FILES, limits)
    }

    fn at(level: Level, limits: Limits) -> Node {
        let (mut writer, disk) = (Writer::new(), Arc::new(MemoryDisk::new()));
        raise_level(&mut writer, level);
        Node { writer, snapshots: Snapshots::with_limits(Arc::clone(&disk), limits), disk, limits }
    }

    /// A node whose latest snapshot has key files of several earlier ones, and value files.
    fn with_history() -> Node {
        let mut node = Node::new(TINY);
        node.set(0..60, 40);
        for round in 0..3 {
            node.set(round..round + 2, 50);
            run(&mut node.writer, &format!("RPUSH list {round:x<9000} more"));
            node.save();
        }
        node
    }

    /// A new process on a copy of the disk, which starts from this snapshot.
    fn restarted(&self, meta: SnapshotMeta) -> Node {
        self.restarted_with(meta, self.snapshots.tiering())
    }

    fn restarted_with(&self, meta: SnapshotMeta, tiering: Option<Tiering>) -> Node {
        let (mut writer, disk, limits) = (Writer::new(), Arc::new(self.disk.fork()), self.limits);
        disk.kill();
        let snapshots = Snapshots::with_limits(Arc::clone(&disk), limits);
        snapshots.set_tiering(tiering);
        drop(writer.restore(snapshots.resume(meta, Ok).unwrap()));
        writer.note_changed_keys();
        snapshots.remove_unfinished().unwrap();
        snapshots.remove_redundant(meta, u64::MAX).unwrap();
        Node { writer, disk, snapshots, limits }
    }

    fn meta(&self) -> SnapshotMeta {
        self.writer.applied()
    }

    fn set(&mut self, numbers: Range<u64>, len: usize) {
        for number in numbers {
            self.set_key(format!("key:{number:012}").as_bytes(), len);
        }
    }

    fn set_key(&mut self, key: &[u8], len: usize) {
        let value = vec![self.meta().index as u8; len];
        apply(&mut self.writer, Command::set(key, &value).to_vec(), MemoryLimit::NONE);
    }

    fn write(&mut self) -> io::Result<u64> {
        self.snapshots.write(self.writer.snapshot_with_changes(), &|| Ok(()))
    }

    /// Writes a snapshot and removes the older ones. Returns the bytes written.
    fn save(&mut self) -> u64 {
        let bytes = self.write().unwrap();
        self.snapshots.remove_older(self.meta()).unwrap();
        bytes
    }

    fn names(&self) -> Vec<String> {
        self.disk.list().unwrap().into_iter().map(|(name, _)| name).collect()
    }

    fn image(&self) -> Vec<u8> {
        image_of(self.writer.snapshot())
    }

    /// The latest snapshot as a peer gets it; `None` if it never becomes complete there.
    fn sent(&self, chunk_bytes: u64) -> Option<Snapshot> {
        let mut outgoing = self.snapshots.open_to_send(self.meta(), chunk_bytes).unwrap();
        let (peer, mut incoming) = (Snapshots::new(Arc::new(MemoryDisk::new())), None);
        while let Some(chunk) = outgoing.next(1).unwrap() {
            let taken = IncomingSnapshot::take(&mut incoming, &peer, NodeId(1), &chunk).unwrap();
            if let Some(part) = taken {
                assert!(outgoing.next(1).unwrap().is_none(), "a chunk after the last");
                return Some(Snapshot::read(&mut part.read().unwrap()).unwrap());
            }
        }
        None
    }

    /// A start and a peer get the present state from the files, and there is no other file.
    #[track_caller]
    fn assert_saved(&self) {
        let (image, loaded) = (self.image(), load(self.disk.clone(), self.meta()).unwrap());
        assert!(image_of(loaded) == image, "the loaded state differs");
        assert!(image_of(self.sent(50_000).unwrap()) == image, "the sent state differs");
        let pinned = self.snapshots.pin(self.meta()).unwrap();
        for name in self.names() {
            let file = pinned.files().iter().find(|file| file.name == name);
            pinned.verify(file.unwrap_or_else(|| panic!("{name} is left over"))).unwrap();
        }
    }
}

fn image_of(snapshot: Snapshot) -> Vec<u8> {
    let mut bytes = Vec::new();
    snapshot.write(&mut bytes).unwrap();
    bytes
}
