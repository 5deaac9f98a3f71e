//! Crashes, full disks and damage.

use std::io::ErrorKind;

use nodesync_base::rng::Rng;
use nodesync_base::types::Level;
use nodesync_raft::wal::{Disk, KEY_FILE, VALUE_FILE, snapshot_name};
use nodesync_store::Snapshot;
use nodesync_store::testing::requests::{raise_level, run};

use super::{Node, TINY, image_of};
use crate::{Limits, load};

/// Cuts the power at each change of the disk, in the snapshot after `change` and in the removals.
fn crash_everywhere(origin: &Node, change: &dyn Fn(&mut Node)) {
    let before = (origin.meta(), origin.image());
    for changes in 0.. {
        let mut node = origin.restarted(before.0);
        change(&mut node);
        node.disk.stop_after(node.disk.changes() + changes);
        // The log records the snapshot between these two steps.
        let is_recorded = node.write().is_ok();
        let has_ended = is_recorded && node.snapshots.remove_older(node.meta()).is_ok();
        node.disk.power_cut(&mut Rng::new(changes));
        let (meta, image) = if is_recorded { (node.meta(), node.image()) } else { before.clone() };
        let next = node.restarted(meta);
        assert!(next.image() == image, "another state after {changes} changes");
        next.assert_saved();
        if has_ended {
            return;
        }
    }
}

#[test]
fn a_crash_in_the_conversion_loses_nothing() {
    let mut node = Node::at(Level(8), TINY);
    node.set(0..60, 40);
    node.save();
    crash_everywhere(&node, &|node| raise_level(&mut node.writer, Level::KEY_FILES));
}

#[test]
fn a_crash_in_an_incremental_snapshot_loses_nothing() {
    crash_everywhere(&Node::with_history(), &|node| {
        node.set(10..40, 45);
        run(&mut node.writer, "LPOP list");
    });
}

#[test]
fn a_crash_in_a_collection_of_garbage_loses_nothing() {
    let mut node = Node::new(Limits { file_bytes: 8 << 10, ..TINY });
    for number in 0..24 {
        run(&mut node.writer, &format!("RPUSH list {number:x<1000}"));
    }
    node.save();
    // Each file keeps a few live pages, which two keys share.
    let change = |node: &mut Node| {
        for number in (0..24).filter(|number| number % 8 > 0) {
            run(&mut node.writer, &format!("LSET list {number} {number:y<1000}"));
        }
        run(&mut node.writer, "COPY list copy");
    };
    crash_everywhere(&node, &change);
    let old = node.names();
    change(&mut node);
    node.save();
    assert!(!node.names().iter().any(|name| name.ends_with(VALUE_FILE) && old.contains(name)));
}

#[test]
fn a_crash_in_a_second_snapshot_of_one_index_loses_nothing() {
    crash_everywhere(&Node::with_history(), &|_| {});
}

#[test]
fn a_disk_that_fills_up_gets_its_space_back_and_the_next_snapshot_has_all_changes() {
    let mut node = Node::with_history();
    let (names, used) = (node.names(), node.disk.used_bytes());
    node.set(30..90, 100);
    let fill_up = || {
        node.disk.set_capacity(Some(used + 5_000));
        Ok(())
    };
    let error = node.snapshots.write(node.writer.snapshot_with_changes(), &fill_up).unwrap_err();
    assert_eq!((error.kind(), node.names()), (ErrorKind::StorageFull, names));
    node.disk.heal();
    node.save();
    node.assert_saved();
}

#[test]
fn a_flipped_bit_is_found_with_its_file_unless_no_load_needs_it() {
    let (node, mut rng) = (Node::with_history(), Rng::new(1));
    let (image, pinned) = (node.image(), node.snapshots.pin(node.meta()).unwrap());
    for file in pinned.files() {
        for bit in [0, 65, 100, rng.below(file.len * 8), file.len * 8 - 1] {
            node.disk.flip_bit(&file.name, bit as usize);
            match load(node.disk.clone(), node.meta()) {
                Ok(loaded) => assert!(image_of(loaded) == image, "{file:?}, bit {bit}"),
                Err(error) => assert_eq!(error.file, file.name, "{error}"),
            }
            assert!(bit >= file.len * 8 || pinned.verify(file).is_err(), "{file:?}, bit {bit}");
            node.disk.flip_bit(&file.name, bit as usize);
        }
    }
}

#[test]
fn a_missing_cut_or_rotten_file_is_named_and_the_next_snapshot_does_without_it() {
    for (suffix, harm) in
        [KEY_FILE, VALUE_FILE].into_iter().flat_map(|it| [(it, 0), (it, 1), (it, 2)])
    {
        let mut node = Node::with_history();
        let name = node.names().into_iter().rfind(|name| name.ends_with(suffix)).unwrap();
        match harm {
            0 => node.disk.remove(&name).unwrap(),
            1 => _ = node.disk.begin(&name).unwrap(),
            _ => {
                node.disk.flip_bit(&name, 3);
                assert!(node.sent(100).is_none());
            }
        }
        let error = load(node.disk.clone(), node.meta()).unwrap_err();
        assert_eq!((error.is_missing(), error.file), (harm == 0, name));
        node.save();
        node.assert_saved();
    }
}

#[test]
fn a_sound_key_file_of_another_state_fails_the_digest() {
    let [one, other] = ["one", "two"].map(|value| {
        let mut node = Node::new(TINY);
        run(&mut node.writer, &format!("SET key {value:x<300}"));
        node.save();
        node
    });
    let key_file =
        |node: &Node| node.names().into_iter().find(|it| it.ends_with(KEY_FILE)).unwrap();
    let foreign = other.disk.read(&key_file(&other)).unwrap();
    one.disk.write_at(&one.disk.open(&key_file(&one)).unwrap(), 0, &foreign).unwrap();
    let error = load(one.disk.clone(), one.meta()).unwrap_err().to_string();
    assert!(error.ends_with("digest of the state"), "{error}");
}

#[test]
fn a_manifest_is_not_taken_for_a_backup() {
    let node = Node::with_history();
    let root = node.disk.read(&snapshot_name(node.meta())).unwrap();
    let error = Snapshot::read(&mut &root[..]).unwrap_err().to_string();
    assert!(error.ends_with("needs its whole data directory"), "{error}");
}
