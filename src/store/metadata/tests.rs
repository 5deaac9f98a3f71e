//! The rules of the list of kinds, and the released formats for every combination of kinds.

use std::collections::BTreeSet;

use bytes::Bytes;
use nodesync_base::codec::ByteForm;
use nodesync_base::types::libraries::{Library, LibraryChange};
use nodesync_search::Definition;

use super::*;
use crate::{Snapshot, Writer};

/// One writer for each subset of the released kinds. Bit 0 of its position stands for the users.
fn combinations() -> impl Iterator<Item = Writer> {
    (0..16).map(|bits| {
        let writer = Writer::new();
        let shared = &writer.store().metadata;
        if bits & 1 != 0 {
            shared.users.change(|it| it.change("u", [&b"on"[..]])).unwrap();
        }
        if bits & 2 != 0 {
            let code = Bytes::from("code");
            let sha = Bytes::from("sha");
            let library = Library { name: "l".into(), code, sha, functions: Vec::new() };
            shared.libraries.change(|it| it.change(&LibraryChange::Put(library)));
        }
        if bits & 4 != 0 {
            // The initial policy: the state must still show that it was set.
            shared.policies.change(|it| it.change(&"noeviction".parse().unwrap()));
        }
        if bits & 8 != 0 {
            let definition = Definition::parse(&[b"i", b"SCHEMA", b"f", b"TAG"]).unwrap();
            shared.catalog.change(|it| it.create(definition)).unwrap();
        }
        writer
    })
}

#[test]
fn kinds_are_ordered_by_level_and_have_numbers_of_their_own() {
    assert!(KINDS.is_sorted_by_key(|kind| kind.level));
    let sections: BTreeSet<_> = KINDS.iter().map(|kind| kind.section).collect();
    assert_eq!(sections.len(), KINDS.len());
    for (kind, expected) in KINDS[1..].iter().zip((0..=u8::MAX).rev()) {
        assert!(matches!(kind.framing, Marked(mark) | Delimited(mark) if mark == expected));
        assert_eq!((kind.digest)(&SharedMetadata::default()), 0, "section {}", kind.section);
    }
}

#[test]
fn a_copy_has_the_released_layout_at_each_level() {
    for (bits, writer) in combinations().enumerate() {
        let all = writer.store().metadata.snapshot();
        let parts = [
            all.users.to_bytes().to_vec(),
            [&[0xff; 8], &all.libraries.to_bytes()[..]].concat(),
            [&[0xfe; 8], &all.policies.to_bytes()[..]].concat(),
            [&[0xfd; 8], &all.catalog.to_bytes().to_bytes()[..]].concat(),
        ];
        let oldest = |count: usize| -> Bytes {
            let present = (0..count).rev().filter(|bit| bits >> bit & 1 != 0);
            present.flat_map(|bit| parts[bit].clone()).collect()
        };
        for (level, sent, logged) in [(1, 2, 1), (6, 2, 1), (7, 2, 2), (8, 4, 4)] {
            assert_eq!(all.encode_copy(Level(level)), oldest(sent), "{bits} {level}");
            assert_eq!(downgrade_metadata(&oldest(4), Level(level)), oldest(logged));
            let receiver = SharedMetadata::default();
            receiver.restore(MetadataSnapshot::decode_copy(&oldest(sent)).unwrap());
            let digest = writer.store().metadata.copy_digest(Level(level));
            assert_eq!(receiver.copy_digest(Level::NEWEST), digest, "{bits} {level}");
        }
    }
}

#[test]
fn a_snapshot_replaces_every_kind_and_each_kind_counts_in_the_digest() {
    let mut restored = Writer::new();
    let mut digests = BTreeSet::new();
    for writer in combinations() {
        let mut bytes = Vec::new();
        writer.snapshot().write(&mut bytes).unwrap();
        drop(restored.restore(Snapshot::read(&mut &bytes[..]).unwrap()));
        assert_eq!(restored.store().metadata.snapshot(), writer.store().metadata.snapshot());
        assert_eq!(restored.digest(), writer.digest());
        assert!(digests.insert(writer.digest()));
    }
}
