//! The files hold the state, whatever has changed it.

use nodesync_base::rng::Rng;
use nodesync_base::testing::rounds;
use nodesync_base::types::{Database, Entry, Level, Payload, Purge, Record, Version};
use nodesync_raft::wal::{Disk, snapshot_name};
use nodesync_store::testing::large_values::{ALL_TYPES, edit};
use nodesync_store::testing::requests::{raise_level, run};

use super::{Limits, Node, TINY};

impl Node {
    fn apply(&mut self, payload: Payload) {
        let entry = Entry { index: self.meta().index + 1, term: 1, payload };
        self.writer.apply(&entry, false).unwrap();
    }

    fn purge(&mut self) {
        let floor = self.writer.latest().version;
        self.apply(Payload::Checkpoint { floor, purge: Purge::Bounded(1_000) });
    }

    pub(super) fn change_at_random(&mut self, rng: &mut Rng) {
        let [key, other] = [(); 2].map(|()| format!("{{{}}}{}", rng.below(20), rng.below(5)));
        let requests = match rng.below(400) {
            0 => format!("FLUSHALL; SET {key} after"),
            1 => "FLUSHDB".into(),
            2 => format!("SET {key} before; FLUSHDB; SET {other} after"),
            3..8 => "SWAPDB 0 255".into(),
            8..20 => return self.purge(),
            20..60 => {
                // Often older than the latest snapshot, and still the newest write of its key.
                let version = Version(rng.below(self.writer.latest().version.0 + 1));
                let write = Record::new(version, key.as_bytes(), Some(b"merged"));
                return self.apply(Payload::Merge([write].into()));
            }
            60..100 => return self.set_key(&Database(255).qualify(key.as_bytes()), 30),
            100..105 => return self.set_key(b"", 3),
            105..160 => format!("DEL {key}"),
            160..180 => format!("RENAME {key} {other}"),
            180..200 => format!("PEXPIREAT {key} {}", 1_u64 << 45),
            200..300 => edit(rng, "large", ALL_TYPES, 100),
            _ => format!("MSET {key} {} {other} 1 {key} 2", rng.bits()),
        };
        run(&mut self.writer, &requests);
    }
}

#[test]
fn random_changes_survive_restarts_and_failed_snapshots() {
    for seed in 0..rounds(12) {
        println!("seed {seed}");
        let mut rng = Rng::new(seed);
        let mut node = Node::new(Limits { file_bytes: 1 << (10 + seed % 3 * 4), ..TINY });
        for _ in 0..40 {
            (0..rng.below(40)).for_each(|_| node.change_at_random(&mut rng));
            if rng.chance(1, 20) {
                drop(node.writer.snapshot_with_changes());
                continue;
            }
            node.save();
            node.assert_saved();
            if rng.chance(1, 8) {
                node = node.restarted(node.meta());
            }
        }
    }
}

#[test]
fn a_purged_key_stays_away_while_an_older_file_has_its_value() {
    let mut node = Node::new(TINY);
    node.set(0..200, 400);
    let all = node.save();
    run(&mut node.writer, "DEL key:000000000001 key:000000000002 key:000000000003");
    node.save();
    node.purge();
    assert!(node.save() < all / 2);
    assert_eq!(node.writer.store().stats().tombstones, 0);
    node.assert_saved();
}

#[test]
fn keys_and_values_may_end_anywhere_in_a_block() {
    let mut node = Node::new(Limits { lap_bytes_min: 1, ..Limits::default() });
    // This slot is the first, and holds up the lap. So the readers must skip the older values.
    node.set_key(b"", 4 << 20);
    for len in (65_490..65_510).chain([131_035, 200_000]) {
        node.set_key(b"{t}a", len);
        node.set_key(b"{t}b", 1);
        node.save();
    }
    node.set_key(&vec![b'k'; 70_000], 0);
    run(&mut node.writer, "SETRANGE chunked 400000 x; SETRANGE chunked 5 y; EXPIRE chunked 99");
    run(&mut node.writer, &format!("RPUSH list{}; EXPIRE list 99", " element".repeat(50_000)));
    node.save();
    node.assert_saved();
}

#[test]
fn too_many_changed_keys_give_a_complete_snapshot() {
    let mut node = Node::with_history();
    (0..20).for_each(|byte| node.set_key(&vec![b'a' + byte; 60_000], 1));
    let before = node.names();
    node.save();
    assert!(node.names().iter().all(|name| !before.contains(name)));
    node.assert_saved();
}

#[test]
fn an_older_level_little_data_and_a_short_disk_get_one_image() {
    let is_image = |node: &mut Node| {
        node.save();
        node.assert_saved();
        node.disk.read(&snapshot_name(node.meta())).unwrap() == node.image()
    };
    let mut node = Node::at(Level(8), TINY);
    node.set(0..100, 1_000);
    assert!(is_image(&mut node));
    raise_level(&mut node.writer, Level::KEY_FILES);
    assert!(!is_image(&mut node));
    node.disk.set_capacity(Some(300_000));
    assert!(is_image(&mut node));
    node.disk.heal();
    assert!(!is_image(&mut node));
    run(&mut node.writer, "FLUSHALL; SET one key");
    assert!(is_image(&mut node));
}
