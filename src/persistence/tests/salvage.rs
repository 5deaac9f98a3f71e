//! The rest of a damaged snapshot.

use nodesync_raft::wal::{VALUE_FILE, snapshot_name};
use nodesync_store::slot::slot_of;

use super::*;
use crate::{FileSource, LoadError, Losses, load_damaged};

fn rest_of(node: &Node, disk: MemoryDisk) -> Result<(Snapshot, Option<Losses>), LoadError> {
    let root = disk.read(&snapshot_name(node.meta())).unwrap();
    let source: Arc<dyn FileSource> = Arc::new(disk);
    load_damaged(&source, node.meta(), &root, Snapshots::new(Arc::new(MemoryDisk::new())).spill())
}

fn with_image(keys: u64, len: usize) -> Node {
    let mut node = Node::new(Limits::default());
    node.set(0..keys, len);
    (0..keys).for_each(|it| _ = run(&mut node.writer, &format!("RPUSH list {it:x<len$}")));
    node.save();
    node
}

#[test]
fn a_flipped_bit_in_a_root_file_or_a_key_file_costs_nothing() {
    for node in [Node::with_history(), with_image(5, 10)] {
        let image = node.image();
        for (name, len) in node.disk.list().unwrap().iter().filter(|it| !it.0.ends_with(VALUE_FILE))
        {
            for byte in
                (0..*len as usize).filter(|at| *at < 20 || at % (*len as usize / 50 + 1) == 0)
            {
                let disk = node.disk.fork();
                disk.flip_bit(name, 8 * byte + byte % 8);
                let (rest, losses) =
                    rest_of(&node, disk).unwrap_or_else(|it| panic!("{byte}: {it}"));
                assert!(losses.is_none() && image_of(rest) == image, "{name}: {byte}");
            }
        }
    }
}

#[test]
fn after_worse_damage_each_key_is_right_or_among_the_named_losses() {
    for (node, suffix) in [(Node::with_history(), ".keys"), (with_image(200, 4000), ".image")] {
        let sound = node.writer.snapshot();
        for (name, len) in node.disk.list().unwrap().iter().filter(|it| it.0.ends_with(suffix)) {
            for tenth in 2..10 {
                let (disk, offset) = (node.disk.fork(), len * tenth / 10);
                // A few bytes, or all up to the end.
                let junk = vec![0xee; if tenth % 3 == 0 { (len - offset) as usize } else { 3 }];
                disk.write_at(&disk.open(name).unwrap(), offset, &junk).unwrap();
                let (rest, losses) = rest_of(&node, disk).unwrap();
                let slots = losses.unwrap_or_default().slots;
                let trusted = |state: &Snapshot| {
                    let is_named = |key| slots.iter().any(|it| it.contains(&(slot_of(key) as u32)));
                    Vec::from_iter(
                        state
                            .sorted_records()
                            .filter(|it| !is_named(it.key()))
                            .map(|it| it.digest()),
                    )
                };
                assert_eq!(trusted(&rest), trusted(&sound), "{name}: {tenth}");
                assert!(trusted(&rest).len() > 10, "{name}: {tenth}: {slots:?}");
            }
        }
    }
}
