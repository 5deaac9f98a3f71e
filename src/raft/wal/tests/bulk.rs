//! The change to bulk segments and back.

use super::*;

const SEGMENT_BYTES: u64 = 2 << 20;
const LONG: usize = 900 << 10;

/// Commits an entry of each length. Returns the log, and the number of commits that succeeded.
fn commit_all(disk: &Arc<MemoryDisk>, lens: &[usize]) -> (Wal<MemoryDisk>, usize) {
    let (mut wal, _) = open(disk, SEGMENT_BYTES);
    for (at, len) in lens.iter().enumerate() {
        wal.append(&[hard(1), entry(at as Index + 1, 1, *len)]);
        if wal.commit().is_err() {
            return (wal, at);
        }
        let _ = wal.spare_wanted().map(SpareJob::run);
    }
    (wal, lens.len())
}

fn disk_for(segments: u64) -> Arc<MemoryDisk> {
    let disk = Arc::new(MemoryDisk::new());
    disk.set_capacity(Some(segments * SEGMENT_BYTES));
    disk
}

fn which_are_bulk(wal: &Wal<MemoryDisk>) -> Vec<bool> {
    wal.segments.iter().map(|segment| segment.is_bulk).collect()
}

#[test]
fn long_batches_get_bulk_segments_until_short_ones_return() {
    let disk = disk_for(100);
    let (wal, count) = commit_all(&disk, &[&[LONG; 7][..], &[10; 60]].concat());
    assert_eq!(which_are_bulk(&wal), [false, false, true, true, false]);
    disk.power_cut(&mut Rng::new(1));
    assert_eq!((count, open(&disk, SEGMENT_BYTES).1.entries.len()), (67, 67));
}

#[test]
fn a_nearly_full_disk_and_one_huge_value_get_none() {
    assert_eq!(which_are_bulk(&commit_all(&disk_for(20), &[LONG; 7]).0), [false; 4]);
    assert_eq!(which_are_bulk(&commit_all(&disk_for(100), &[8 << 20, LONG]).0), [false; 2]);
}

#[test]
fn a_power_cut_at_any_step_into_a_bulk_segment_loses_no_commit() {
    let changes = |count: usize| {
        let disk = disk_for(100);
        commit_all(&disk, &[LONG; 5][..count]);
        disk.changes()
    };
    for stop in changes(4)..=changes(5) {
        let disk = disk_for(100);
        disk.stop_after(stop);
        let (_, committed) = commit_all(&disk, &[LONG; 5]);
        disk.power_cut(&mut Rng::new(stop));
        let recovered = open(&disk, SEGMENT_BYTES).1.entries.len();
        assert!(committed >= 4 && recovered >= committed, "stopped after {stop} changes");
    }
}

#[test]
fn a_batch_that_finds_no_space_in_a_bulk_segment_is_written_again() {
    // The fifth batch begins a bulk segment, and the sixth continues its partial block.
    for (count, shortage) in [4, 5].into_iter().flat_map(|it| Shortage::ALL.map(|kind| (it, kind)))
    {
        let disk = disk_for(100);
        let (mut wal, _) = commit_all(&disk, &[LONG; 5][..count]);
        disk.set_shortage(Some(shortage));
        disk.fill_after(disk.changes() + u64::from(count == 4) * 2);
        wal.append(&[entry(count as Index + 1, 1, LONG)]);
        assert!(matches!(wal.commit(), Err(WalError::Full)));
        disk.set_capacity(None);
        wal.commit().unwrap();
        assert_eq!(which_are_bulk(&wal), [false, false, true]);
        disk.power_cut(&mut Rng::new(1));
        assert_eq!(open(&disk, SEGMENT_BYTES).1.entries.len(), count + 1, "{shortage:?}");
    }
}

#[test]
fn a_real_file_has_all_flushed_bytes_and_then_zeros() {
    let dir = tempfile::tempdir().unwrap();
    let disk = FileDisk::new(dir.path());
    disk.reserve("a", 4 << 20).unwrap();
    let file = disk.open("a").unwrap();
    disk.bypass_cache(&file);
    let (mut blocks, mut expected, mut end) = (BlockWriter::new(), vec![0_u8; 4 << 20], 0_usize);
    for len in [4_095_usize, 1, 1 << 20, 0, 9, (2 << 20) + 5_000, 3] {
        let bytes: Vec<u8> = (end..end + len).map(|at| (at % 251) as u8).collect();
        blocks.append_and_sync(&disk, &file, [&bytes[..]].into_iter()).unwrap();
        expected[end..end + len].copy_from_slice(&bytes);
        end += len;
        assert!(disk.read("a").unwrap() == expected, "after {len} bytes");
    }
}
