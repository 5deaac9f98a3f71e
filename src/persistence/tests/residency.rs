//! The residency policy and the limit on loads, with a real store and real files in memory.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use nodesync_base::types::{
    COLD_LEN_MIN, Entry, Level, MemoryLimit, NodeId, Outcome, Payload, Proposal, Rejected,
    RequestId, Stamp, TieringMode, UnixTime, Version,
};
use nodesync_commands::{Command, Get};
use nodesync_raft::testing::MemoryDisk;
use nodesync_store::testing::requests::{encoded, raise_level};
use nodesync_store::{Advice, Applied, PolicyInput, ResidencyPolicy, Writer};

use crate::{Limits, Snapshots, Tiering};

const MEMORY: u64 = 4 << 20;

/// A limit with far more free memory than one write may load.
const LIMIT: MemoryLimit =
    MemoryLimit { load: 1 << 20, is_disk: true, ..MemoryLimit::new(1 << 40, 1 << 41) };

/// The apply thread and the snapshot thread of a node, in turns.
struct Node {
    writer: Writer,
    snapshots: Snapshots<MemoryDisk>,
    policy: ResidencyPolicy,
    clock: UnixTime,
    limit: MemoryLimit,
}

impl Node {
    fn new(mode: TieringMode) -> Node {
        let limits = Limits { lap_bytes_min: 16 << 10, ..Limits::default() };
        let snapshots = Snapshots::with_limits(Arc::new(MemoryDisk::new()), limits);
        snapshots.set_tiering(Some(Tiering { value_len_min: COLD_LEN_MIN, resident_bytes: 0 }));
        let (mut writer, policy) = (Writer::new(), ResidencyPolicy::default());
        raise_level(&mut writer, Level::TIERING);
        writer.store().memory.set_max(MEMORY);
        writer
            .store()
            .value_cache()
            .set_tiering(mode, if mode == TieringMode::Off { 0 } else { 1 << 40 });
        Node { writer, snapshots, policy, clock: UnixTime(1_800_000_000_000), limit: LIMIT }
    }

    /// Applies one entry, and follows the policy.
    fn apply(&mut self, requests: impl IntoIterator<Item = String>) -> Vec<Outcome> {
        let commands: Vec<u8> = requests.into_iter().flat_map(|it| encoded(&it)).collect();
        let index = self.writer.applied().index + 1;
        let id = RequestId { node: NodeId(1), boot: 1, seq: index };
        let proposal = Proposal { id, floor: index, commands: commands.into() };
        let stamp =
            Stamp { version: Version::at(self.clock), time: self.clock, memory: self.limit };
        let entry = Entry { index, term: 1, payload: Payload::Batch { stamp, proposal } };
        let Ok(Applied::Done(outcomes)) = self.writer.apply(&entry, true) else { panic!() };
        self.tend();
        outcomes
    }

    fn run(&mut self, request: &str) -> Outcome {
        self.apply([request.to_string()]).remove(0)
    }

    /// Lets 25 ms pass, and takes steps until the policy rests.
    fn tend(&mut self) {
        self.clock.0 += 25;
        let Node { writer, snapshots, policy, clock, .. } = self;
        let loaded = || snapshots.counters().loaded_page_bytes.load(Relaxed) as u64;
        for _ in 0..1_000 {
            if let Some(job) = policy.warming_job(&writer.store()) {
                job.run(&writer.store());
            }
            let pages = snapshots.stored_pages();
            let input = PolicyInput { pages: &*pages, loaded_page_bytes: &loaded, clock: *clock };
            match policy.step(writer, &input) {
                Advice::Rest => return assert!(!policy.must_wait(&writer.store())),
                Advice::Continue => {}
                Advice::Snapshot => {
                    policy.begin_snapshot(writer, &input);
                    snapshots.write(writer.snapshot_with_changes(), &|| Ok(())).unwrap();
                    policy.end_snapshot(writer, Some(&snapshots.take_stubs()));
                }
            }
        }
        panic!("the policy never rests");
    }

    /// Runs `prefix` with each number and a value of 4 KB.
    fn fill(&mut self, prefix: &str, numbers: Range<usize>) {
        let value = "v".repeat(4_000);
        for part in Vec::from_iter(numbers).chunks(50) {
            let outcomes = self.apply(part.iter().map(|it| format!("{prefix}{it} {value}")));
            let is_done = |it: &Outcome| matches!(it, Outcome::Done | Outcome::Integer(_));
            assert!(
                outcomes.iter().all(is_done),
                "{:?}",
                outcomes.iter().position(|it| !is_done(it))
            );
            assert!(self.writer.store().value_cache().data_memory() <= MEMORY / 4 * 3);
        }
    }

    fn read(&mut self, numbers: &[usize]) {
        let store = self.writer.store();
        for part in numbers.chunks(20) {
            for key in part.iter().map(|it| format!("k{it}")) {
                let get = Command::Get(Get { key: key.as_bytes() });
                store.access_tracker().note(&get, self.clock);
                assert!(matches!(store.read(&get), Outcome::Value(_)));
            }
            self.tend();
        }
    }

    fn cold_among(&self, numbers: &[usize]) -> Vec<usize> {
        let stored = |number| self.writer.store().stored(format!("k{number}").as_bytes()).unwrap();
        numbers.iter().copied().filter(|number| stored(*number).is_stub()).collect()
    }
}

#[test]
fn hot_values_come_back_and_outlast_a_scan_a_bulk_load_and_a_backlog() {
    let (mut node, all) = (Node::new(TieringMode::On), Vec::from_iter(0..2_000));
    node.fill("SET k", 0..2_000);
    let hot = &node.cold_among(&all)[..100];
    node.read(hot);
    assert_eq!(node.cold_among(hot), hot, "the first read promotes nothing");
    node.read(hot);
    assert_eq!(node.cold_among(hot).len(), 0, "after the second read");
    let cold = node.cold_among(&all);
    node.read(&cold);
    assert_eq!(node.cold_among(&all), cold, "after a scan");
    node.fill("SET k", 2_000..3_500);
    assert_eq!(node.cold_among(hot).len(), 0, "after a bulk load");
    node.fill("RPUSH queue ", 0..1_500);
    assert_eq!(node.cold_among(hot).len(), 0, "after a backlog");
    assert!(node.writer.store().stored(b"queue").unwrap().is_partly_cold());
}

#[test]
fn values_leave_all_parts_of_a_slot_that_takes_several_visits() {
    let mut node = Node::new(TieringMode::On);
    node.fill("SET {tag}", 0..4_000);
    assert!(node.writer.store().published.residency.counts().cold_keys > 3_300);
}

#[test]
fn a_busy_node_takes_fewer_samples_while_no_value_leaves() {
    let mut node = Node::new(TieringMode::On);
    node.fill("SET k", 0..1_000);
    let (store, get) = (node.writer.store(), Command::Get(Get { key: b"absent" }));
    let mut notes_after_step = || {
        node.tend();
        let mut notes = 0;
        while store.policies().wants_notes() {
            store.access_tracker().note(&get, node.clock);
            notes += 1;
        }
        notes
    };
    let notes = [(); 90].map(|()| notes_after_step());
    assert_eq!([notes[1], notes[89]], [25 * 32, 25 * 8]);
}

#[test]
fn the_reads_of_another_node_warm_this_one() {
    let [mut leader, mut follower] = [TieringMode::On; 2].map(Node::new);
    leader.fill("SET k", 0..1_200);
    follower.fill("SET k", 0..1_200);
    let cold = leader.cold_among(&Vec::from_iter(0..1_200));
    assert_eq!(follower.cold_among(&cold), cold, "the order of a map decides nothing");
    for expected in [20, 0] {
        leader.read(&cold[..20]);
        let hints = leader.writer.store().hints.take().concat();
        follower.writer.store().access_tracker().receive_hints(&hints, follower.clock);
        follower.tend();
        assert_eq!(follower.cold_among(&cold[..20]).len(), expected);
    }
}

#[test]
fn a_node_without_tiering_takes_notes_only_while_a_peer_has_it() {
    let mut node = Node::new(TieringMode::Off);
    node.fill("SET k", 0..3);
    let store = node.writer.store();
    for (number, has_tiered_peer) in [false, true, false].into_iter().enumerate() {
        store.value_cache().sample_for_peers(has_tiered_peer, node.clock);
        assert_eq!(store.policies().wants_notes(), has_tiered_peer);
        node.read(&[number]);
        assert_eq!(store.hints.take().len(), usize::from(has_tiered_peer));
    }
}

#[test]
fn values_that_cannot_leave_count_as_fixed_until_they_are_deleted() {
    let mut node = Node::new(TieringMode::On);
    // As if the files took none of these values.
    node.snapshots.set_tiering(Some(Tiering { value_len_min: 1 << 20, resident_bytes: 0 }));
    let (store, value) = (node.writer.store(), "v".repeat(4_000));
    node.apply((0..1_000).map(|it| format!("SET k{it} {value}")));
    let tier = store.measure_tier(0).unwrap();
    assert!(tier.fixed == tier.resident && tier.write_headroom > 0, "{tier:?}");
    node.snapshots.set_tiering(Some(Tiering { value_len_min: COLD_LEN_MIN, resident_bytes: 0 }));
    node.run("FLUSHALL");
    node.fill("SET k", 0..1_000);
    (0..20).for_each(|_| node.tend());
    assert!(store.fixed_memory() < MEMORY / 8, "{}", store.fixed_memory());
}

#[test]
fn the_cache_yields_quickly_while_the_process_is_too_large_and_grows_back_slowly() {
    let store = Node::new(TieringMode::On).writer.store();
    store.memory.set_max(1 << 30);
    let headroom_after = |heartbeats: usize, excess: u64| {
        (0..heartbeats).for_each(|_| store.value_cache().note_process_excess(excess << 20));
        store.measure_tier(0).unwrap().write_headroom >> 20
    };
    assert_eq!(
        [headroom_after(1, 0), headroom_after(1, 25), headroom_after(9, 25)],
        [896, 880, 796]
    );
    assert_eq!(
        [headroom_after(99, 9_000), headroom_after(20, 0), headroom_after(2_000, 0)],
        [320, 330, 896]
    );
}

#[test]
fn a_small_maxmemory_leaves_memory_for_the_program() {
    let headrooms_mb = [16, 64, 128, 256].map(|max_mb: u64| {
        let store = Node::new(TieringMode::On).writer.store();
        store.memory.set_max(max_mb << 20);
        [0, u64::MAX].map(|excess| {
            (0..64).for_each(|_| store.value_cache().note_process_excess(excess));
            store.measure_tier(0).unwrap().write_headroom >> 20
        })
    });
    assert_eq!(headrooms_mb, [[14, 14], [32, 20], [96, 36], [224, 80]]);
}

#[test]
fn entries_wait_for_a_snapshot_that_keeps_too_many_loaded_pages() {
    let Node { mut writer, snapshots, mut policy, clock, .. } = Node::new(TieringMode::On);
    let pages = snapshots.stored_pages();
    let input = PolicyInput { pages: &*pages, loaded_page_bytes: &|| 2 * MEMORY, clock };
    policy.begin_snapshot(&mut writer, &input);
    assert!(policy.must_wait(&writer.store()));
    // Now only a reply can keep them, and its client may never read it.
    policy.end_snapshot(&mut writer, Some(&[]));
    assert!(!policy.must_wait(&writer.store()));
}

#[test]
fn the_limit_on_loads_decides_alike_wherever_the_values_live() {
    let digests = [TieringMode::Off, TieringMode::Always].map(|mode| {
        let mut node = Node::new(mode);
        let value = "v".repeat(100_000);
        node.apply((0..12).map(|it| format!("SET k{it} {value}")));
        let is_sent_back = |it: &&Outcome| matches!(it, Outcome::Elsewhere(_));
        let is_refused = |it: Outcome| it.oom_reason() == Some(Rejected::TooMuchToLoad);
        let appends =
            |keys: usize| Vec::from_iter((0..12).map(|it| format!("APPEND k{} x", it % keys)));
        assert_eq!(node.apply(appends(12)).iter().filter(is_sent_back).count(), 10);
        assert_eq!(node.apply(appends(1)).iter().filter(is_sent_back).count(), 0);
        assert!(is_refused(node.run(&appends(12).join(";"))));
        assert!(matches!(node.run(&appends(9).join(";")), Outcome::All(_)));
        assert!(is_refused(node.run("SETRANGE new 2000000 x")));
        assert!(is_refused(node.run("SWAPDB 0 1")));
        // A queue may be far larger than the limit.
        node.apply((0..30).map(|_| format!("RPUSH queue {value}")));
        assert!(matches!(node.run("LPOP queue; RPUSH queue x; EXPIRE queue 99"), Outcome::All(_)));
        assert_eq!(node.run("RENAME queue other"), Outcome::Integer(1));
        node.limit.soft = 1;
        assert_eq!(node.run("SET new 1").oom_reason(), Some(Rejected::OutOfDisk));
        assert_eq!(node.run("DEL other k0"), Outcome::Integer(2));
        node.writer.digest()
    });
    assert_eq!(digests[0], digests[1]);
}
