//! Snapshots with cold values.

use std::io::ErrorKind;
use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;

use nodesync_base::rng::Rng;
use nodesync_base::testing::rounds;
use nodesync_base::types::{Level, MemoryLimit, NodeId, Record};
use nodesync_base::values::Demotion;
use nodesync_commands::Command;
use nodesync_raft::wal::{Disk, VALUE_FILE};
use nodesync_store::Writer;
use nodesync_store::testing::requests::{apply, run};

use super::{Limits, Node, image_of};
use crate::{Tiering, load, visit};

const LIMITS: Limits = Limits { file_bytes: 64 << 10, lap_bytes_min: 256 };
const TIERING: Option<Tiering> = Some(Tiering { value_len_min: 16, resident_bytes: 1 << 20 });

/// A kilobyte that LZ4 cannot shorten.
fn noise(seed: u64) -> String {
    let mut rng = Rng::new(seed).fork();
    (0..1_000).map(|_| char::from(b'a' + rng.below(26) as u8)).collect()
}

/// True if both trees of a sorted set have each member at the same address.
fn shares_members(record: &Record) -> bool {
    let set = record.collection().unwrap();
    set.from(0).all(|entry| std::ptr::eq(entry.first, set.entry(entry.first).unwrap().first))
}

impl Node {
    fn tiered(limits: Limits) -> Node {
        let node = Node::new(limits);
        node.snapshots.set_tiering(TIERING);
        node
    }

    /// A node with this many cold strings.
    fn cold(keys: u64) -> Node {
        let mut node = Node::tiered(LIMITS);
        node.fill(0..keys);
        node.offload();
        node
    }

    fn fill(&mut self, numbers: Range<u64>) {
        for number in numbers {
            let (key, value) = (number.to_string(), noise(number));
            let set = Command::set(key.as_bytes(), value.as_bytes());
            apply(&mut self.writer, set.to_vec(), MemoryLimit::NONE);
        }
    }

    fn fill_collections(&mut self) {
        for (number, text) in (0..300).map(|it| (it, noise(it))) {
            run(&mut self.writer, &format!("RPUSH list {text}; ZADD scores {number} {text}"));
        }
    }

    fn delete(&mut self, numbers: impl Iterator<Item = u64>) {
        numbers.for_each(|number| _ = run(&mut self.writer, &format!("DEL {number}")));
    }

    fn records(&self) -> Vec<Record> {
        self.writer.snapshot().sorted_records().cloned().collect()
    }

    fn record(&self, key: &str) -> Record {
        self.writer.store().stored(key.as_bytes()).unwrap()
    }

    fn demote(&mut self, is_chosen: &mut dyn FnMut() -> bool) {
        let stored = self.snapshots.stored_pages();
        let all = || Demotion { stored: &*stored, bytes: usize::MAX, seed: 0, spares_hot: false };
        for record in self.records().iter().filter(|_| is_chosen()) {
            self.writer.demote(record.key());
            self.writer.rearrange(record.key(), &mut |held| _ = held.demote(all()));
        }
    }

    /// Takes a snapshot, and drops all values from memory. Returns the bytes written.
    fn offload(&mut self) -> u64 {
        let bytes = self.save();
        self.writer.adopt(&self.snapshots.take_stubs());
        self.demote(&mut || true);
        drop(self.writer.take_garbage());
        self.snapshots.remove_unpinned().unwrap();
        bytes
    }

    /// Takes the snapshots that an idle node takes. Returns the most bytes that one has written.
    fn settle(&mut self) -> u64 {
        let mut most = 0;
        for _ in 0..30 {
            if !self.snapshots.wants_snapshot(self.writer.store().stats().memory()) {
                return most;
            }
            most = most.max(self.offload());
        }
        panic!("an idle node takes snapshots for ever");
    }

    fn value_files(&self) -> Vec<String> {
        self.names().into_iter().filter(|name| name.ends_with(VALUE_FILE)).collect()
    }

    fn unreadable(&self) -> Vec<Record> {
        self.records().into_iter().filter(|record| record.load().is_err()).collect()
    }

    /// The latest snapshot has the present state, in files that its manifest lists.
    #[track_caller]
    fn assert_loadable(&self) {
        let loaded = load(self.disk.clone(), self.meta()).unwrap();
        assert!(image_of(loaded) == self.image(), "the loaded state differs");
    }
}

#[test]
fn random_changes_survive_late_adoption_failures_restarts_and_switches() {
    for seed in 0..rounds(6) {
        println!("seed {seed}");
        let mut rng = Rng::new(seed);
        let mut node = Node::tiered(Limits { file_bytes: 1 << (10 + seed % 3 * 3), ..LIMITS });
        let (mut twin, mut late) = (Node::new(LIMITS), Vec::new());
        for _ in 0..rounds(60) {
            for change in Vec::from_iter((0..rng.below(40)).map(|_| rng.bits())) {
                node.change_at_random(&mut Rng::new(change));
                twin.change_at_random(&mut Rng::new(change));
            }
            if rng.chance(1, 20) {
                drop(node.writer.snapshot_with_changes());
            }
            node.save();
            late.extend(node.snapshots.take_stubs());
            let adopted = if rng.chance(2, 3) { late.len() } else { late.len() / 2 };
            node.writer.adopt(&Vec::from_iter(late.drain(..adopted)));
            node.demote(&mut || rng.chance(1, 2));
            node.snapshots.remove_unpinned().unwrap();
            node.assert_loadable();
            assert!(image_of(node.sent(50_000).unwrap()) == twin.image(), "the sent state differs");
            let tiering = TIERING.filter(|_| rng.chance(3, 4));
            match rng.below(10) {
                0 => (node, late) = (node.restarted_with(node.meta(), tiering), Vec::new()),
                1 => node.snapshots.set_tiering(tiering),
                _ => {}
            }
        }
    }
}

#[test]
fn a_cold_value_takes_one_read_and_is_compressed_if_that_pays() {
    let mut node = Node::cold(1);
    for len in [10_000, 3 << 20] {
        node.set_key(len.to_string().as_bytes(), len);
    }
    let resident = node.records().iter().map(|it| it.load().unwrap()).collect::<Vec<_>>();
    node.offload();
    let stored = |key| node.record(key).block().unwrap().address.len;
    assert!(stored("0") == 1_000 && stored("10000") < 100 && stored("3145728") == 3 << 20);
    node.snapshots.counters().reads.store(0, Relaxed);
    assert!(node.records().iter().map(|it| it.load().unwrap()).eq(resident));
    assert_eq!(node.snapshots.counters().reads.load(Relaxed), 3);
    node.assert_saved();
}

#[test]
fn a_start_reads_no_value_and_a_missing_file_costs_only_its_keys() {
    let node = Node::cold(200);
    let name = &node.value_files()[0];
    node.disk.remove(name).unwrap();
    assert_eq!(visit(node.disk.clone(), node.meta(), &mut |_| true).unwrap_err().file, *name);
    let mut node = node.restarted(node.meta());
    assert!(node.snapshots.take_failures()[0].cause.contains(name.as_str()));
    let lost = node.unreadable().len();
    assert!((1..70).contains(&lost), "{lost}");
    node.settle();
    let mut node = node.restarted(node.meta());
    assert_eq!(node.unreadable().len(), lost);
    for record in node.unreadable() {
        run(&mut node.writer, &format!("DEL {}", record.key().escape_ascii()));
    }
    node.settle();
    node.assert_saved();
}

#[test]
fn a_damaged_block_keeps_its_file_until_its_key_is_healed() {
    for is_healed_at_once in [false, true] {
        let mut node = Node::cold(200);
        let good = Vec::from_iter(node.records().iter().map(|it| it.load().unwrap()));
        let name = node.value_files().remove(0);
        node.disk.flip_bit(&name, 3);
        let key = node.unreadable()[0].key().to_vec();
        if !is_healed_at_once {
            assert!(node.settle() < 100_000, "only that file is copied");
            assert!(node.names().contains(&name) && node.unreadable().len() == 1);
        }
        assert!(node.writer.heal(good.into_iter().find(|it| it.key() == key).unwrap()));
        node.settle();
        node.assert_saved();
    }
}

#[test]
fn a_value_stays_in_memory_until_it_has_left_a_damaged_file() {
    let mut node = Node::cold(1);
    let (loaded, name) = (node.record("0").load().unwrap(), node.value_files().remove(0));
    assert!(node.writer.promote(loaded));
    node.disk.flip_bit(&name, 3);
    node.snapshots.condemn(&name);
    assert_eq!(node.writer.demote(b"0"), 0);
    drop(node.writer.snapshot_with_changes());
    node.fill(1..2);
    node.offload();
    assert!(node.record("0").is_stub());
    node.assert_saved();
}

#[test]
fn deleted_values_leave_an_idle_disk_in_bounded_steps_but_stay_for_their_readers() {
    let mut node = Node::cold(1_000);
    let held = node.record("1");
    node.delete((0..1_000).filter(|number| number % 5 > 0));
    assert!(node.settle() < 2 * LIMITS.file_bytes);
    assert!(node.snapshots.counters().value_file_bytes.load(Relaxed) <= 300_000);
    node.assert_loadable();
    node.delete(0..1_000);
    node.settle();
    assert_eq!(held.load().unwrap().value(), Some(noise(1).as_bytes()));
    drop(held);
    node.snapshots.remove_unpinned().unwrap();
    assert!(node.value_files().is_empty());
}

#[test]
fn garbage_waits_for_the_end_of_a_drain_unless_space_is_short() {
    const MUCH: u64 = 1 << 40;
    for (drained, headroom) in [(0, MUCH), (MUCH, 0)] {
        let mut node = Node::cold(20);
        node.delete(0..20);
        node.snapshots.note_drain(MUCH, MUCH);
        node.offload();
        assert!(node.settle() == 0 && !node.value_files().is_empty());
        node.snapshots.note_drain(drained, headroom);
        node.settle();
        assert!(node.value_files().is_empty());
    }
}

#[test]
fn the_deletion_of_a_long_cold_value_rewrites_few_stubs() {
    let mut node = Node::cold(1_000);
    node.set_key(b"long", 60_000);
    node.offload();
    run(&mut node.writer, "DEL long");
    let written = node.offload();
    assert!(written < 20_000, "{written}");
}

#[test]
fn the_snapshot_after_a_failed_one_copies_no_cold_value() {
    let mut node = Node::cold(300);
    node.fill_collections();
    node.offload();
    node.fill(300..320);
    node.disk.set_capacity(Some(node.disk.used_bytes() + 5_000));
    assert_eq!(node.write().unwrap_err().kind(), ErrorKind::StorageFull);
    node.disk.heal();
    let written = node.offload();
    assert!(written < 200_000, "{written}");
    node.assert_loadable();
}

#[test]
fn a_crash_while_cold_values_move_loses_nothing() {
    let origin = Node::cold(150);
    let before = (origin.meta(), origin.image());
    for changes in 0.. {
        let mut node = origin.restarted(before.0);
        node.delete(10..150);
        let after = (node.meta(), node.image());
        node.disk.stop_after(node.disk.changes() + changes);
        let is_recorded = node.write().is_ok();
        node.writer.adopt(&node.snapshots.take_stubs());
        let has_ended = is_recorded && node.snapshots.remove_older(node.meta()).is_ok();
        node.disk.power_cut(&mut Rng::new(changes));
        let (meta, image) = if is_recorded { &after } else { &before };
        assert!(node.restarted(*meta).image() == *image, "another state after {changes} changes");
        if has_ended {
            return assert!(node.disk.used_bytes() < 50_000);
        }
    }
}

#[test]
fn a_start_turns_tiering_on_and_off() {
    for level in [Level(8), Level::KEY_FILES] {
        let mut node = Node::at(level, LIMITS);
        node.fill(0..100);
        node.fill_collections();
        node.save();
        let image = node.image();
        for tiering in [TIERING, TIERING, None, None] {
            node = node.restarted_with(node.meta(), tiering);
            assert!(node.records().iter().all(|it| it.is_cold() == tiering.is_some()), "{level:?}");
            let scores = node.record("scores");
            assert!(tiering.is_none() || scores.resident_weight() < scores.value_weight() / 2);
            assert!(tiering.is_some() || shares_members(&scores), "{level:?}");
            node.save();
            assert!(node.image() == image, "{level:?}, {tiering:?}");
        }
        node.assert_saved();
    }
}

#[test]
fn a_peers_image_arrives_cold_and_is_written_once() {
    let (mut leader, mut node) = (Node::new(LIMITS), Node::tiered(LIMITS));
    leader.fill(0..300);
    leader.fill_collections();
    let mut image = node.snapshots.begin_from(NodeId(2)).unwrap();
    leader.writer.snapshot().write(&mut image).unwrap();
    drop(node.writer.restore(node.snapshots.accept(image, leader.meta(), &|| Ok(())).unwrap()));
    assert!(node.records().iter().all(Record::is_cold));
    assert!(node.restarted(node.meta()).image() == leader.image());
    let written = node.offload();
    assert!(written < 200_000, "{written}");
}

#[test]
fn a_stub_that_is_adopted_after_a_restore_agrees_with_the_key_files() {
    let mut node = Node::tiered(LIMITS);
    node.fill(0..40);
    let image = node.image();
    let imported = node.snapshots.import(&mut &image[..], Vec::new(), node.meta(), &|| Ok(()));
    node.save();
    let late = node.snapshots.take_stubs();
    drop(node.writer.restore(imported.unwrap()));
    node.save();
    node.writer.adopt(&late);
    let place = |record: &Record| record.block().map(|it| (it.file.number(), it.address));
    let stored = load(node.disk.clone(), node.meta()).unwrap();
    assert!(stored.sorted_records().map(place).eq(node.records().iter().map(place)));
}

#[test]
fn an_import_reads_no_kept_value_and_refuses_a_missing_one() {
    let node = Node::cold(100);
    let mut rest = node.writer.snapshot();
    drop(rest.take_slots());
    let image = image_of(rest);
    let import = |kept| node.snapshots.import(&mut &image[..], kept, node.meta(), &|| Ok(()));
    assert!(import(node.records().split_off(1)).is_err());
    import(node.records()).unwrap();
    assert_eq!(node.snapshots.counters().reads.load(Relaxed), 0);
    node.assert_loadable();
}

#[test]
fn cold_values_of_another_directory_are_copied() {
    let (mut origin, mut node) = (Node::cold(100), Node::cold(100));
    origin.fill_collections();
    run(&mut origin.writer, "COPY list copy");
    origin.offload();
    // This snapshot finds its own stubs adopted, so none stands in for a value of the origin.
    node.offload();
    node.writer = Writer::new();
    drop(node.writer.restore(load(origin.disk.clone(), origin.meta()).unwrap()));
    node.offload();
    let image = origin.image();
    origin.value_files().iter().for_each(|name| origin.disk.remove(name).unwrap());
    assert!(node.image() == image);
    node.assert_saved();
}

#[test]
fn a_long_string_under_edits_costs_its_changes_and_goes_cold_once_they_end() {
    let mut node = Node::tiered(LIMITS);
    node.set_key(b"long", 500_000);
    let written = [1, 2, 3].map(|offset| {
        run(&mut node.writer, &format!("SETRANGE long {offset} x"));
        node.offload()
    });
    assert!(written[2] < 30_000 && !node.record("long").is_cold(), "{written:?}");
    node.offload();
    assert!(node.record("long").is_stub());
    node.assert_loadable();
}
