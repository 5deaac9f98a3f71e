//! Each member of a group decides for itself which values it keeps in memory.

use super::helpers::{assert_filled, await_cold, fill};
use super::repair::stop_with_snapshots;
use crate::common::cluster::Cluster;
use crate::common::{SOON, eventually, shared};
use crate::storage::key_files::await_level;

#[test]
fn a_new_leader_is_warm_whether_the_old_one_had_tiering_or_not() {
    const KEYS: usize = 60;
    const HOT_KEYS: usize = 20;
    let _shared = shared();
    for tiered_members in [3, 2] {
        let mut cluster = Cluster::new(3, &["--maxmemory=256mb"]);
        for node in &mut cluster.nodes[..tiered_members] {
            node.flags.push("--maxdisk=1gb".into());
        }
        cluster.start_all();
        cluster.wait_until_ready();
        cluster.nodes.iter().for_each(|node| await_level(node, 9));
        fill(&cluster.nodes[2], 0..KEYS);
        // A start with tiering leaves all values on the disk.
        stop_with_snapshots(&mut cluster.nodes);
        cluster.start_all();
        cluster.wait_until_ready();
        await_cold(&cluster.nodes[1], KEYS);
        // A hint may be lost, so the reads go on.
        eventually("the follower has the hot values", SOON, || {
            assert_filled(&cluster.nodes[2], 0..HOT_KEYS);
            (cluster.nodes[1].info_number("cold_keys") == (KEYS - HOT_KEYS) as u64).then_some(())
        });

        cluster.nodes[2].kill();
        let successor = &cluster.nodes[1];
        cluster.wait_until_led_by(successor.port);
        successor.wait_until_ready();
        assert_filled(successor, 0..HOT_KEYS);
        assert_eq!(successor.info_number("tiering_misses"), 0);
        assert_filled(successor, HOT_KEYS..KEYS);
        assert_eq!(successor.info_number("tiering_misses"), (KEYS - HOT_KEYS) as u64);
    }
}
