//! The bytes that snapshots write and keep. All sizes but those of values are a server's, divided
//! by 256: 2,000 keys of 1 KiB stand for 500 MB.

use nodesync_base::rng::Rng;
use nodesync_base::types::Database;
use nodesync_store::testing::requests::run;

use super::{Limits, Node};

const LIMITS: Limits = Limits { file_bytes: 256 << 10, lap_bytes_min: 16 << 10 };
const VALUE_LEN: usize = 1 << 10;

/// The writes between two snapshots.
const WRITES: u64 = 240;

/// The bytes of log for each byte of value, with some zeros of new segments.
const LOG: f64 = 1.1;

fn filled(keys: u64) -> Node {
    let mut node = Node::new(LIMITS);
    node.set(0..keys, VALUE_LEN);
    node.save();
    node
}

/// The bytes written for each byte of value, while the first `hot` keys are updated at random.
fn amplification(node: &mut Node, hot: u64, snapshots: u64) -> f64 {
    let (mut rng, mut written) = (Rng::new(1), 0);
    for _ in 0..snapshots {
        for _ in 0..WRITES {
            let number = rng.below(hot);
            node.set(number..number + 1, VALUE_LEN);
        }
        written += node.save();
        // The manifest is left out: it has as many extents as that of a server.
        written -= node.snapshots.pin(node.meta()).unwrap().files().last().unwrap().len;
        let (used, data) = (node.disk.used_bytes(), node.writer.store().stats().bytes);
        assert!(used <= data * 5 / 2, "{used} bytes of files for {data} of data");
    }
    LOG + written as f64 / (snapshots * WRITES * VALUE_LEN as u64) as f64
}

#[test]
fn a_snapshot_costs_what_has_changed() {
    for (keys, snapshots, bounds) in [(2_000, 24, [1.4, 3.2]), (20_000, 3, [2.5, 3.2])] {
        let mut node = filled(keys);
        for (hot, bound) in [keys / 100, keys].into_iter().zip(bounds) {
            let found = amplification(&mut node, hot, snapshots);
            println!("{hot} of {keys} keys: {found:.2}");
            assert!(found <= bound, "{found:.2} with updates to {hot} of {keys} keys");
        }
    }
}

#[test]
fn neither_a_restart_nor_the_flush_of_another_database_rewrites_the_data() {
    let mut node = Node::new(LIMITS);
    for number in 0..1_000 {
        node.set_key(&Database(1).qualify(number.to_string().as_bytes()), VALUE_LEN);
    }
    node.set(0..10, VALUE_LEN);
    let all = node.save();
    let mut node = node.restarted(node.meta());
    run(&mut node.writer, "FLUSHDB");
    assert!(node.save() < all / 10);
    node.assert_saved();
}

#[test]
fn deleted_keys_leave_the_disk() {
    let mut node = filled(1_000);
    let before = node.disk.used_bytes();
    (100..1_000).for_each(|number| _ = run(&mut node.writer, &format!("DEL key:{number:012}")));
    node.save();
    assert!(node.disk.used_bytes() < before / 4);
}

#[test]
fn a_slot_with_all_keys_is_rewritten_when_its_changes_have_paid_for_it() {
    let mut node = Node::new(LIMITS);
    let mut update = |count: u64| {
        (0..count)
            .for_each(|number| node.set_key(format!("{{tag}}{number}").as_bytes(), VALUE_LEN));
        node.save()
    };
    let all = update(500);
    assert_eq!((0..25).filter(|_| update(50) > all / 2).count(), 2);
    assert!(node.disk.used_bytes() < 2 * all);
    node.assert_saved();
}
