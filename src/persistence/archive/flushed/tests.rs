//! Which kept states go first, and damage to their files.

use std::io::Cursor;

use nodesync_base::types::{Entry, Payload};
use nodesync_raft::testing::MemoryDisk;

use super::*;
use crate::archive::history::EntryFile;

fn noop(index: Index) -> Entry {
    Entry { index, term: 1, payload: Payload::Noop }
}

/// A directory that keeps states for a minute.
struct Directory {
    snapshots: Snapshots<MemoryDisk>,
    flushes: KeptFlushes<MemoryDisk>,
    relied_on: Index,
}

impl Directory {
    /// Entry n flushes the nth number of keys at second n, and a snapshot follows each.
    fn after_flushes(sizes: &[u64]) -> Directory {
        let (disk, mut writer) = (Arc::new(MemoryDisk::new()), Writer::new());
        let snapshots = Snapshots::new(Arc::clone(&disk));
        let flushes = KeptFlushes::open(disk, &snapshots, 0, 60).unwrap();
        let mut dir = Directory { snapshots, flushes, relied_on: 0 };
        for (index, &keys) in (1..).zip(sizes) {
            writer.apply(&noop(index), false).unwrap();
            dir.flushes.pending.lock().push(Flush { index, time: UnixTime(index * 1000), keys });
            dir.snapshots.write(writer.snapshot(), &|| Ok(())).unwrap();
            dir.flushes.save(&dir.at(index), index, &mut |first| Ok(vec![noop(first)])).unwrap();
            dir.snapshots.remove_older(writer.applied()).unwrap();
            dir.relied_on = index;
        }
        dir
    }

    fn at(&self, second: u64) -> NodeState<'_, MemoryDisk> {
        let (snapshots, now) = (&self.snapshots, UnixTime(second * 1000));
        NodeState { snapshots, relied_on: self.relied_on, now }
    }

    fn kept_at(&self, second: u64) -> Vec<Index> {
        self.flushes.trim(&self.at(second)).unwrap();
        let files = self.flushes.disk.list().unwrap();
        let mut kept: Vec<_> =
            files.iter().filter_map(|it| Some(FlushFile::parse(&it.0)?.last)).collect();
        kept.sort_unstable();
        kept
    }
}

#[test]
fn states_expire_and_free_the_bytes_that_were_counted() {
    let dir = Directory::after_flushes(&[9, 5, 1]);
    assert_eq!(dir.kept_at(60), [1, 2, 3]);
    let rest = dir.flushes.disk.used_bytes() - dir.flushes.bytes();
    assert_eq!(dir.kept_at(61), [2, 3]);
    assert!(dir.kept_at(63).is_empty());
    assert_eq!((dir.flushes.disk.used_bytes(), dir.flushes.bytes()), (rest, 0));
    assert_eq!(dir.snapshots.list().unwrap().len(), 1);
}

#[test]
fn the_largest_flush_is_the_last_to_give_way() {
    let dir = Directory::after_flushes(&[1, 500, 1, 1, 1, 1, 1, 1, 1, 1]);
    assert_eq!(dir.kept_at(10), [2, 4, 5, 6, 7, 8, 9, 10]);
    dir.flushes.disk.set_capacity(Some(dir.flushes.disk.used_bytes()));
    assert_eq!(dir.kept_at(10), [2]);
    assert!(dir.snapshots.volume.note_full());
    assert!(dir.kept_at(10).is_empty() && !dir.snapshots.volume.note_full());
}

#[test]
fn a_cut_or_damaged_file_never_gives_other_entries() {
    let mut sound = Vec::new();
    copy_entries(4, 9, &mut |first| Ok(vec![noop(first), noop(first + 1)]), &mut sound).unwrap();
    let read = |bytes: &[u8]| {
        let mut file = EntryFile::new(Cursor::new(bytes));
        Some([file.read(7).ok()?, file.read(9).ok()?, file.read(5).ok()?].concat())
    };
    let expected = [7, 8, 9, 5, 6].map(noop);
    assert_eq!(read(&sound).unwrap(), expected);
    for at in 0..sound.len() {
        let mut flipped = sound.clone();
        flipped[at] ^= 0x84;
        assert!(read(&sound[..at]).is_none() && read(&flipped).is_none_or(|it| it == expected));
    }
}
