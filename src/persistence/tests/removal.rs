//! Which files stay, also during a transfer.

use std::io::{ErrorKind, Read};
use std::iter;

use nodesync_base::types::NodeId;
use nodesync_raft::replica::Chunk;
use nodesync_raft::wal::snapshot_name;
use nodesync_store::Snapshot;
use nodesync_store::testing::requests::run;

use super::{Limits, Node, TINY, image_of};
use crate::testing::cold::ALL_VALUES;
use crate::{IncomingSnapshot, load};

#[test]
fn a_pinned_snapshot_outlives_its_replacement_and_goes_with_its_pin() {
    let mut node = Node::with_history();
    let (meta, image) = (node.meta(), node.image());
    let pinned = node.snapshots.pin(meta).unwrap();
    // Snapshots of the same index replace its root file, until the lap has passed its key files.
    (0..30).for_each(|_| _ = node.save());
    run(&mut node.writer, "FLUSHALL");
    node.save();
    assert_eq!(node.snapshots.list().unwrap(), [meta, node.meta()]);
    assert!(image_of(load(pinned, meta).unwrap()) == image);
    node.snapshots.remove_unpinned().unwrap();
    assert_eq!(node.names(), [snapshot_name(node.meta())]);
    assert_eq!(node.snapshots.pin(meta).unwrap_err().kind(), ErrorKind::NotFound);
}

#[test]
fn a_snapshot_stays_readable_while_it_is_sent() {
    for mut node in [Node::with_history(), Node::new(Limits::default())] {
        node.save();
        let image = node.image();
        let mut outgoing = node.snapshots.open_to_send(node.meta(), 77).unwrap();
        run(&mut node.writer, "FLUSHALL");
        node.save();
        let chunks = iter::from_fn(|| outgoing.next(1).unwrap());
        let sent: Vec<u8> = chunks.flat_map(|chunk| chunk.data).collect();
        assert!(image_of(Snapshot::read(&mut &sent[..]).unwrap()) == image);
    }
}

#[test]
fn a_start_keeps_its_snapshot_and_those_beyond_its_log() {
    let mut node = Node::with_history();
    let [kept, redundant, beyond] = [(); 3].map(|()| {
        node.set(0..40, 40);
        node.write().unwrap();
        node.meta()
    });
    node.snapshots.remove_redundant(kept, redundant.index).unwrap();
    assert_eq!(node.snapshots.list().unwrap(), [kept, beyond]);
    for meta in [kept, beyond] {
        load(node.disk.clone(), meta).unwrap();
    }
}

#[test]
fn no_file_goes_while_a_manifest_is_unreadable() {
    let node = Node::with_history();
    let names = node.names();
    node.disk.flip_bit(&snapshot_name(node.meta()), 20);
    node.snapshots.remove_older(node.meta()).unwrap();
    assert_eq!(node.names(), names);
}

#[test]
fn chunks_make_the_same_snapshot_and_misplaced_ones_are_dropped() {
    let mut node = Node::new(Limits::default());
    let len = node.save();
    let mut outgoing = node.snapshots.open_to_send(node.meta(), len.div_ceil(3)).unwrap();
    let chunks: Vec<_> = iter::from_fn(|| outgoing.next(3).unwrap()).collect();
    assert!(chunks.iter().all(|chunk| chunk.total == len), "older peers demand it");
    let mut incoming = None;
    let mut take = |chunk: &Chunk| {
        IncomingSnapshot::take(&mut incoming, &node.snapshots, NodeId(9), chunk).unwrap()
    };
    assert!(take(&chunks[1]).is_none(), "nothing has begun");
    assert!(take(&chunks[0]).is_none());
    assert!(take(&chunks[2]).is_none(), "one is missing");
    assert!(take(&chunks[0]).is_none(), "a first chunk begins a new snapshot");
    assert!(take(&chunks[1]).is_none());
    let (part, mut bytes) = (take(&chunks[2]).expect("complete"), Vec::new());
    part.read().unwrap().read_to_end(&mut bytes).unwrap();
    assert_eq!(bytes, node.image());
    drop(part);
    assert_eq!(node.names(), [snapshot_name(node.meta())]);
}

#[test]
fn a_start_on_an_image_takes_the_space_of_earlier_spills_and_leaves_none_if_it_fails() {
    let mut node = Node::new(Limits { lap_bytes_min: u64::MAX, ..TINY });
    node.set(0..60, 400);
    node.save();
    let crashed = node.restarted_with(node.meta(), Some(ALL_VALUES));
    let (before, after) = (node.disk.used_bytes(), crashed.disk.used_bytes());
    crashed.disk.set_capacity(Some(after));
    assert_eq!(crashed.restarted(node.meta()).image(), node.image());

    node.disk.set_capacity(Some(before.midpoint(after)));
    node.snapshots.set_tiering(Some(ALL_VALUES));
    assert!(node.snapshots.resume(node.meta(), Ok).unwrap_err().lacks_space());
    assert_eq!(node.disk.used_bytes(), before);
}
