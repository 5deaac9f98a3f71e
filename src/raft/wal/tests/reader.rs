//! Entries that are read back from a running log.

use super::*;
use crate::replica::StoredEntries;

fn commit(wal: &mut Wal<MemoryDisk>, records: &[WalRecord]) {
    wal.append(records);
    wal.commit().unwrap();
    while wal.drop_oldest().unwrap() {}
}

fn read(wal: &Wal<MemoryDisk>, first: Index, last: Index) -> Option<Vec<WalRecord>> {
    let entries = wal.reader().read(StoredEntries { first, last, term: 1 }).ok()?;
    Some(entries.into_iter().map(WalRecord::Entry).collect())
}

#[test]
fn every_entry_is_found_among_superseded_ones_in_recycled_segments() {
    for seed in 0..30 {
        let (mut wal, mut state) = open(&Arc::new(MemoryDisk::new()), 2_000);
        let mut rng = Rng::new(seed);
        for term in 1..40 {
            let replaced = rng.below(4).min(state.entries.len() as u64);
            let first = state.snapshot.index + state.entries.len() as Index + 1 - replaced;
            let mut records = vec![WalRecord::Stamped(writes(term, 0, 0))];
            records.extend((first..=first + rng.below(5)).map(|index| entry(index, term, 150)));
            if rng.chance(1, 8) {
                records.push(WalRecord::Snapshot(SnapshotMeta { index: first, term }));
            }
            records.iter().for_each(|record| apply(&mut state, record));
            commit(&mut wal, &records);
            let mut continuing = wal.reader();
            for run in state.entries.chunk_by(|one, next| one.term == next.term) {
                let (first, term) = (run[0].index, run[0].term);
                let wanted = StoredEntries { first, last: first + run.len() as Index - 1, term };
                assert_eq!(wal.reader().read(wanted).unwrap(), run, "seed {seed}");
                assert_eq!(continuing.read(wanted).unwrap(), run, "seed {seed}");
            }
        }
    }
}

#[test]
fn retained_entries_outlive_their_snapshot_until_they_are_released() {
    let (mut wal, _) = open(&Arc::new(MemoryDisk::new()), 2_000);
    let entries: Vec<_> = (1..=20).map(|index| entry(index, 1, 900)).collect();
    entries.chunks(1).for_each(|batch| commit(&mut wal, batch));
    let snapshot = WalRecord::Snapshot(SnapshotMeta { index: 18, term: 1 });
    commit(&mut wal, &[WalRecord::Retain(Some(5)), snapshot]);
    assert_eq!(read(&wal, 6, 20).unwrap(), entries[5..]);
    assert_eq!(read(&wal, 1, 20), None);
    commit(&mut wal, &[WalRecord::Retain(None)]);
    assert_eq!(read(&wal, 6, 20), None);
}

#[test]
fn a_damaged_entry_is_an_error_and_a_long_one_is_read() {
    let disk = Arc::new(MemoryDisk::new());
    let (mut wal, _) = open(&disk, 2_000);
    commit(&mut wal, &[entry(1, 1, 1_500)]);
    commit(&mut wal, &[entry(2, 1, 5 << 20), entry(3, 1, 100_000)]);
    assert!(read(&wal, 1, 1).is_some());
    disk.write_at(&disk.open(&segment::name(1)).unwrap(), 1_000, b"rot").unwrap();
    assert_eq!(read(&wal, 1, 1), None);
    assert!(read(&wal, 2, 2).unwrap() == [entry(2, 1, 5 << 20)]);
    assert_eq!(read(&wal, 3, 3).unwrap(), [entry(3, 1, 100_000)]);
}

#[test]
fn a_start_with_a_small_cache_finds_the_same_log_and_the_retained_entries() {
    let mut indexed = 0;
    for seed in 0..40 {
        let (disk, mut rng) = (Arc::new(MemoryDisk::new()), Rng::new(seed));
        let (mut wal, mut state) = open(&disk, 1_000);
        let (mut written, mut held) = (Vec::new(), 0);
        for _ in 0..80 {
            let records = random_records(&mut rng, &state);
            for record in &records {
                match record {
                    WalRecord::Entry(entry) => {
                        written.retain(|earlier: &Entry| earlier.index < entry.index);
                        written.push(entry.clone());
                    }
                    WalRecord::Snapshot(meta) => {
                        let is_own =
                            written.iter().any(|it| (it.index, it.term) == (meta.index, meta.term));
                        if !is_own || rng.chance(1, 6) {
                            held = meta.index;
                        }
                        written.retain(|_| is_own);
                    }
                    _ => {}
                }
                apply(&mut state, record);
            }
            wal.append(&[WalRecord::Retain(Some(held))]);
            commit(&mut wal, &records);
            let found;
            (wal, found) =
                Wal::open_with_cache(Arc::clone(&disk), options(1_000), Some(100), &mut |_| ())
                    .unwrap();
            assert_eq!(found.last_index(), state.last_index(), "seed {seed}");
            let evicted = found.stored.unwrap().evicted;
            assert!(evicted.base.index <= held, "seed {seed}: {:?} after {held}", evicted.base);
            assert!(evicted.last_index() <= found.commit, "seed {seed}");
            let (mut all, first) = (Vec::new(), evicted.base.index + 1);
            while let Some((run, _)) = evicted.stored_from(first + all.len() as Index, 500) {
                all.extend(wal.reader().read(run).unwrap());
            }
            all.extend(found.entries);
            assert!(all.iter().eq(written.iter().filter(|it| it.index >= first)), "seed {seed}");
            indexed += wal.segments.iter().filter(|segment| segment.is_indexed).count();
        }
    }
    assert!(indexed > 0);
}

#[test]
fn a_start_reads_no_retained_segment_that_has_a_sound_index() {
    let disk = Arc::new(MemoryDisk::new());
    let start = || Wal::open_with_cache(Arc::clone(&disk), options(2_000), Some(100), &mut |_| ());
    let (mut wal, _) = start().unwrap();
    let entries: Vec<_> = (1..=20).map(|index| entry(index, 1, 1_500)).collect();
    entries.chunks(1).for_each(|batch| commit(&mut wal, batch));
    let snapshot = WalRecord::Snapshot(SnapshotMeta { index: 18, term: 1 });
    commit(&mut wal, &[WalRecord::Retain(Some(0)), snapshot]);
    disk.flip_bit(&segment::name(2), 8_000);
    disk.flip_bit("retained-0000000000000009.index", 200);
    let (mut wal, found) = start().unwrap();
    assert_eq!(wal.segments.iter().filter(|segment| segment.is_indexed).count(), 8);
    let evicted = found.stored.unwrap().evicted;
    assert_eq!((evicted.base.index, evicted.last_index()), (0, 18));
    assert_eq!(read(&wal, 2, 2), None);
    assert_eq!(read(&wal, 3, 20).unwrap(), entries[2..]);
    commit(&mut wal, &[WalRecord::Retain(None)]);
    assert!(disk.list().unwrap().iter().all(|(name, _)| !name.ends_with(".index")));
}
