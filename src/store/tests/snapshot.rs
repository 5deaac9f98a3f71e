//! The byte form of snapshots: it reads back as it was written, and all damage is found.

use std::io::{self, Read};

use nodesync_base::types::{Founding, SnapshotMeta};
use nodesync_commands::{Append, Del, FlushAll, Get, IncrBy};
use proptest::prelude::*;

use super::*;
use crate::records::slot::slot_of;
use crate::records::slots::SlotLock;
use crate::{Snapshot, SnapshotError, Store, Summary};

/// The length of a snapshot's head, in bytes.
const HEAD_LEN: usize = 49;

/// Values and tombstones.
fn small_writer() -> Writer {
    let pairs: Vec<_> = (0..5_u8).map(|i| (vec![b'k', i], vec![i; usize::from(i)])).collect();
    let mut writer = filled(&pairs);
    merge(&mut writer, &[write(b"gone", None, 900 << 8), write(b"k", Some(b"v"), 901 << 8)]);
    checkpoint(&mut writer, 77);
    writer
}

fn bytes_of(snapshot: &Snapshot) -> Vec<u8> {
    let mut bytes = Vec::new();
    let len = snapshot.clone().write(&mut bytes).unwrap();
    assert_eq!(len, bytes.len() as u64);
    bytes
}

/// Reads a snapshot. Verifying it without keeping it must have the same result.
fn read(bytes: &[u8]) -> Result<Snapshot, SnapshotError> {
    let read = Snapshot::read(&mut &bytes[..]);
    let verified = Snapshot::verify(&mut &bytes[..]);
    match (&read, &verified) {
        (Ok(snapshot), Ok(summary)) => {
            let Summary { meta, founding, stats, .. } = *summary;
            assert_eq!(
                (snapshot.meta(), snapshot.founding(), snapshot.stats()),
                (meta, founding, stats)
            );
        }
        (Err(read), Err(verified)) => assert_eq!(read.to_string(), verified.to_string()),
        _ => panic!("{read:?}, but {verified:?}"),
    }
    read
}

fn filled(pairs: &[(Vec<u8>, Vec<u8>)]) -> Writer {
    let mut writer = Writer::new();
    for (key, value) in pairs {
        apply(&mut writer, set(key, value));
    }
    writer
}

fn small() -> Vec<u8> {
    bytes_of(&small_writer().snapshot())
}

/// A section with its lengths and checksums.
fn section(kind: u8, content: &[u8]) -> Vec<u8> {
    let mut section = vec![kind];
    section.extend((content.len() as u32).to_le_bytes());
    section.extend(crc32fast::hash(content).to_le_bytes());
    section.extend(crc32fast::hash(&section).to_le_bytes());
    section.extend(content);
    section
}

/// Gives one byte at a time, as a slow pipe might.
struct Trickle<'a>(&'a [u8]);

impl Read for Trickle<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let len = out.len().min(1);
        self.0.read(&mut out[..len])
    }
}

#[test]
fn an_empty_store_has_a_snapshot_too() {
    let writer = Writer::new();
    let snapshot = Snapshot::read(&mut &bytes_of(&writer.snapshot())[..]).unwrap();
    assert_eq!(snapshot.meta(), SnapshotMeta::default());
    assert_eq!(snapshot.stats().keys, 0);
}

#[test]
fn a_snapshot_is_not_touched_by_later_writes() {
    let mut writer = filled(&[(b"a".into(), b"1".into()), (b"b".into(), b"2".into())]);
    let snapshot = writer.snapshot();
    let before = bytes_of(&snapshot);
    for command in [
        set(b"a", b"other"),
        set(b"new", b"new"),
        Command::Append(Append { key: b"b", value: b"2", len_max: u32::MAX }),
        Command::IncrBy(IncrBy { key: b"b", by: 1 }),
        Command::Del(Del { keys: vec![b"b"], by: None }),
        Command::FlushAll(FlushAll::default()),
    ] {
        apply(&mut writer, command);
        assert_eq!(bytes_of(&snapshot), before);
    }
    writer.restore(snapshot);
    assert_eq!(bytes_of(&writer.snapshot()), before);
    assert_eq!(
        writer.store().read(&Command::Get(Get { key: b"b" })),
        Outcome::Value((*b"2").into())
    );
}

#[test]
fn a_restored_store_goes_on_where_the_snapshot_ended() {
    let mut writer = filled(&[(b"n".into(), b"1".into())]);
    let duplicate = entry(&Writer::new(), &[set(b"n", b"1")]);
    let mut restored = Writer::new();
    let store = restored.store();
    restored.restore(Snapshot::read(&mut &bytes_of(&writer.snapshot())[..]).unwrap());
    assert_eq!(restored.applied(), SnapshotMeta { index: 1, term: 1 });
    assert_eq!((store.applied(), store.stats()), (1, writer.store().stats()));

    let again = Entry { index: 2, ..duplicate };
    assert_eq!(restored.apply(&again, true), Ok(Applied::Duplicate));
    assert_eq!(writer.apply(&again, true), Ok(Applied::Duplicate));
    assert_eq!(
        apply(&mut restored, Command::IncrBy(IncrBy { key: b"n", by: 1 })),
        Outcome::Integer(2)
    );
}

#[test]
fn every_flipped_byte_is_found() {
    let sound = small();
    for at in 0..sound.len() {
        for flip in [0x01, 0x80, 0xff] {
            let mut bytes = sound.clone();
            bytes[at] ^= flip;
            let error = read(&bytes).expect_err("a damaged snapshot was taken");
            match error {
                SnapshotError::NewerFormat(_) => assert_eq!(at, 8),
                SnapshotError::Corrupt { .. } => {}
                other => panic!("{other}"),
            }
        }
    }
}

#[test]
fn every_missing_tail_is_found_and_so_is_one_byte_too_many() {
    let mut bytes = small();
    for len in 0..bytes.len() {
        let error = read(&bytes[..len]).expect_err("half a snapshot was taken");
        assert!(matches!(error, SnapshotError::Corrupt { .. }));
    }
    bytes.push(0);
    let error = read(&bytes).expect_err("more than a snapshot was taken");
    let SnapshotError::Corrupt { offset, .. } = error else { panic!("{error}") };
    assert_eq!(offset, bytes.len() as u64 - 1);
}

/// The offsets of the sections of a snapshot, by their length fields; then the end of the last one.
fn section_starts(bytes: &[u8]) -> Vec<usize> {
    let mut starts = vec![HEAD_LEN];
    while let Some(&start) = starts.last()
        && start < bytes.len()
    {
        let len = u32::from_le_bytes(bytes[start + 1..start + 5].try_into().unwrap());
        starts.push(start + 13 + len as usize);
    }
    starts
}

#[test]
fn sections_that_are_missing_doubled_or_swapped_are_found() {
    let pairs: Vec<_> = (0..9_u8).map(|i| (vec![b'k', i], vec![i; 100_000])).collect();
    let bytes = bytes_of(&filled(&pairs).snapshot());
    let starts = section_starts(&bytes);
    let sections: Vec<&[u8]> = starts.windows(2).map(|ends| &bytes[ends[0]..ends[1]]).collect();
    assert_eq!(sections.len(), 7, "requests, two records a section, end");
    assert!(sections.iter().all(|section| section.len() <= 13 + (256 << 10)));

    let rebuilt = |order: &[usize]| {
        let parts = order.iter().map(|&number| sections[number]);
        let whole: Vec<u8> =
            [&bytes[..HEAD_LEN]].into_iter().chain(parts).flatten().copied().collect();
        read(&whole)
    };
    assert!(rebuilt(&[0, 1, 2, 3, 4, 5, 6]).is_ok());
    for order in [
        &[0, 1, 2, 4, 5, 6][..],
        &[0, 1, 2, 2, 3, 4, 5, 6],
        &[0, 2, 1, 3, 4, 5, 6],
        &[1, 2, 3, 4, 5, 6],
        &[0, 0, 1, 2, 3, 4, 5, 6],
        &[0, 6],
        &[6],
        &[],
    ] {
        assert!(matches!(rebuilt(order), Err(SnapshotError::Corrupt { .. })), "{order:?}");
    }
}

#[test]
fn a_record_longer_than_a_section_is_carried() {
    let pairs = [
        (b"a".to_vec(), vec![1; 10]),
        (vec![b'k'; 300_000], b"long key".to_vec()),
        (b"long value".to_vec(), vec![7; 3 << 20]),
    ];
    let bytes = bytes_of(&filled(&pairs).snapshot());
    let snapshot = read(&bytes).unwrap();
    assert_eq!(bytes_of(&snapshot), bytes);
}

#[test]
fn a_long_length_with_nothing_behind_it_allocates_little() {
    let mut bytes = small()[..HEAD_LEN].to_vec();
    let mut head = vec![2, 0xff, 0xff, 0xff, 0xff, 0, 0, 0, 0];
    head.extend(crc32fast::hash(&head).to_le_bytes());
    bytes.extend(head);
    let error = read(&bytes).expect_err("there is no such section");
    assert!(error.to_string().contains("cut off"), "{error}");
}

#[test]
fn a_failing_source_is_not_called_damage() {
    struct Broken;
    impl Read for Broken {
        fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
            Err(io::Error::other("the disk is on fire"))
        }
    }
    let bytes = small();
    for len in [0, HEAD_LEN, HEAD_LEN + 7, bytes.len()] {
        let error = Snapshot::read(&mut (&bytes[..len]).chain(Broken)).unwrap_err();
        assert!(matches!(error, SnapshotError::Io(_)), "{error}");
    }
}

#[test]
fn a_snapshot_keeps_versions_tombstones_floor_and_digest() {
    let writer = small_writer();
    let bytes = bytes_of(&writer.snapshot());
    let mut restored = Writer::new();
    restored.restore(read(&bytes).unwrap());
    assert_eq!(restored.digest(), writer.digest());
    assert_eq!(restored.latest().version, Version(901 << 8));
    assert_eq!(restored.store().published.floor_of(Database::ZERO), Version(77));
    assert_eq!(restored.store().stats(), writer.store().stats());
    assert_eq!(restored.store().stats().tombstones, 1);
    assert_eq!(merge(&mut restored, &[write(b"gone", Some(b""), 899 << 8)]), (0, 0));
    assert_eq!(merge(&mut restored, &[write(b"k", Some(b""), 902 << 8)]), (1, 0));
    assert_eq!(bytes_of(&writer.snapshot()), bytes);
}

#[test]
fn what_the_checksums_cannot_find_the_digest_does() {
    let bytes = small();
    let starts = section_starts(&bytes);
    assert_eq!(starts.len(), 4, "requests, records, end, and the end of that");
    let content = |number: usize| &bytes[starts[number] + 13..starts[number + 1]];
    let rebuilt = |records: &[u8], end: &[u8]| {
        let parts = [&bytes[..starts[1]], &section(2, records), &section(3, end)];
        Snapshot::read(&mut &parts.concat()[..]).map(drop)
    };
    let records = content(1);
    let end = content(2);
    rebuilt(records, end).unwrap();
    for at in 24..48 {
        let mut end = end.to_vec();
        end[at] ^= 1;
        let error = rebuilt(records, &end).unwrap_err().to_string();
        assert!(error.contains("digest"), "{at}: {error}");
    }
    // The last byte of the last value, and of its version.
    for back in [1, records.len() - 4] {
        let mut records = records.to_vec();
        let at = records.len() - back;
        records[at] ^= 1;
        assert!(rebuilt(&records, end).is_err(), "{at}");
    }
}

proptest! {
    // Each case walks the slots of several stores, which takes a debug build a while.
    #[test]
    fn snapshots_come_back_as_they_were(
        pairs in prop::collection::vec(
            (prop::collection::vec(any::<u8>(), 0..6), prop::collection::vec(any::<u8>(), 0..40)),
            0..60,
        ),
    ) {
        let writer = filled(&pairs);
        let bytes = bytes_of(&writer.snapshot());
        let snapshot = Snapshot::read(&mut Trickle(&bytes)).unwrap();
        prop_assert_eq!(snapshot.meta(), writer.applied());
        prop_assert_eq!(snapshot.requests(), writer.requests());
        prop_assert_eq!(snapshot.stats(), writer.store().stats());
        prop_assert_eq!(bytes_of(&snapshot), bytes);
        let mut restored = Writer::new();
        restored.restore(snapshot);
        for (key, _) in &pairs {
            let command = Command::Get(Get { key });
            prop_assert_eq!(restored.store().read(&command), writer.store().read(&command));
        }
    }
}

proptest! {
    #[test]
    fn arbitrary_bytes_are_refused_without_panic(
        mut mixed in Just(small()),
        keep in 0..400_usize,
        bytes in prop::collection::vec(any::<u8>(), 1..200),
    ) {
        mixed.truncate(keep);
        mixed.extend(&bytes);
        prop_assert!(Snapshot::read(&mut &mixed[..]).is_err());
    }

    /// With checksums made right, so that the fields behind them are met.
    #[test]
    fn sections_of_arbitrary_bytes_never_panic(
        mut bytes in Just(small()),
        sections in prop::collection::vec(
            (0..4_u8, prop::collection::vec(prop_oneof![Just(0), Just(1), any::<u8>()], 0..60)),
            0..4,
        ),
    ) {
        bytes.truncate(HEAD_LEN);
        let requests = (1, vec![0, 0, 0, 0]);
        for (kind, content) in [requests].iter().chain(&sections) {
            bytes.extend(section(*kind, content));
        }
        if let Ok(snapshot) = read(&bytes) {
            prop_assert_eq!(bytes_of(&snapshot), bytes);
        }
    }
}

/// Counts at each piece of a snapshot how many slots it still shares.
struct Shared<'a> {
    store: &'a Store,
    counts: Vec<usize>,
}

impl io::Write for Shared<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let is_shared = |slot: &&SlotLock| slot.read().base.is_shared();
        self.counts.push(self.store.slots.iter().filter(is_shared).count());
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn a_slot_that_is_written_is_not_shared_any_more() {
    let value = [7; 1_000];
    let pairs: Vec<_> =
        (0..2_000_u32).map(|i| (i.to_le_bytes().to_vec(), value.to_vec())).collect();
    let writer = filled(&pairs);
    let is_used = |slot: &&SlotLock| !slot.read().base.is_empty();
    let store = writer.store();
    let used = store.slots.iter().filter(is_used).count();
    let mut shared = Shared { store: &store, counts: Vec::new() };
    writer.snapshot().write(&mut shared).unwrap();
    let counts = shared.counts;
    assert_eq!(counts.first(), Some(&used));
    assert_eq!(counts.last(), Some(&0));
    assert!(counts.is_sorted_by(|earlier, later| earlier >= later), "{counts:?}");
    assert!(counts.iter().any(|count| (100..used - 100).contains(count)), "{counts:?}");
}

#[test]
fn what_was_replaced_during_a_snapshot_is_freed_after_it_without_another_write() {
    let mut writer = filled(&[(b"k".to_vec(), b"old".to_vec())]);
    let store = writer.store();
    let record = || store.slots[slot_of(b"k")].read().base.get(b"k").cloned().unwrap();
    let old = record();
    let snapshot = writer.snapshot();
    apply(&mut writer, set(b"k", b"new"));
    let has_delta = || store.slots[slot_of(b"k")].read().base.maps().1.is_some();
    assert!(
        store.slots.fold_deltas().is_empty() && has_delta(),
        "the snapshot's map is not copied"
    );
    drop(snapshot);
    assert!(old.is_shared());
    assert!(store.slots.fold_deltas().is_empty() && !has_delta() && !old.is_shared());
    assert_eq!(record().value(), Some(&b"new"[..]));
}

#[test]
fn a_snapshot_carries_the_founding_and_one_of_the_former_format_has_none() {
    let founding = Founding { id: 7, at_ms: 9 };
    let mut writer = Writer::new();
    let entry = |index, founding| Entry { index, term: 1, payload: Payload::Founding(founding) };
    writer.apply(&entry(1, founding), false).unwrap();
    // The first one in the log counts.
    writer.apply(&entry(2, Founding { id: 8, at_ms: 1 }), false).unwrap();
    let bytes = bytes_of(&writer.snapshot());
    let snapshot = read(&bytes).unwrap();
    assert_eq!(snapshot.founding(), Some(founding));
    let mut restored = Writer::new();
    drop(restored.restore(snapshot));
    assert_eq!(restored.founding(), Some(founding));

    let mut former = bytes[..29].to_vec();
    former[8] = 2;
    let crc = crc32fast::hash(&former);
    former.extend(crc.to_le_bytes());
    former.extend(&bytes[HEAD_LEN..]);
    let snapshot = Snapshot::read(&mut &former[..]).unwrap();
    assert_eq!((snapshot.founding(), snapshot.meta()), (None, writer.applied()));
}
