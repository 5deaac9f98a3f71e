//! The log in memory, and the entries that the disk keeps although a snapshot covers them.

use std::time::Duration;

use nodesync::replica::detector::Liveness;
use nodesync::replica::{
    Alarm, Append, AppendAck, DiskSpace, HardState, Heartbeat, Input, LogRead, Message, Pull,
    Recovered, Settings, Standing, TombstoneMemory,
};
use nodesync::types::{Entry, Evictable, Index, NodeId, Payload, SnapshotMeta};

use crate::test_replica::{LEADER, PEER, TestReplica, VOTER};

const TERM: u64 = 2;
const BOUND: usize = 100_000;

fn start(id: NodeId) -> TestReplica {
    let settings = Settings {
        snapshot_log_bytes: 1_000,
        log_retain_bytes: 0,
        log_cache_bytes: 1_000,
        apply_backlog_bytes: 1_000,
        retained_log_max: Some(BOUND as u64),
        ..Settings::new(id, vec![VOTER, PEER, LEADER])
    };
    let standing = Standing::Voter { founders: [].into() };
    let hard = HardState { term: TERM - 1, standing, ..HardState::default() };
    TestReplica::with_settings(settings, Recovered { hard, ..Recovered::default() })
}

fn measure(node: &mut TestReplica, data: u64, applied: Index) {
    let (bytes, tombstones) = (data, TombstoneMemory::default());
    node.step(Input::StoreMeasured {
        tier: None,
        bytes,
        data,
        indexes: 0,
        index_window: None,
        tombstones,
        copy_reserve: 0,
        evictable: Evictable::Off,
        applied,
    });
}

/// A leader with this much data. `VOTER` keeps up with it, and `PEER` takes no entries.
struct Leader {
    node: TestReplica,
    data: u64,
}

impl Leader {
    fn new(data: u64) -> Leader {
        Leader { node: TestReplica::elected(start(LEADER)), data }
    }

    fn hear(&mut self, peer: NodeId, last: Index) {
        let heartbeat = Heartbeat {
            leader: Some(LEADER),
            commit: last,
            last,
            matched: last,
            admitted: true,
            voter: true,
            fit: true,
            ..Heartbeat::default()
        };
        self.node.hear(peer, TERM, Message::Heartbeat(heartbeat));
    }

    /// Commits and applies entries of this length. Returns the last index.
    fn write(&mut self, count: usize, len: usize) -> Index {
        for _ in 0..count {
            let id = self.node.replica.next_request();
            self.node.step(Input::Propose { id, commands: vec![0; len].into() });
        }
        assert!(self.node.refused.is_empty(), "{:?}", self.node.refused);
        let last = self.node.replica.status().last;
        self.hear(VOTER, last);
        measure(&mut self.node, self.data, last);
        last
    }

    /// Writes a little more than `bytes`, and takes a snapshot. Returns its index.
    fn snapshot_after(&mut self, bytes: usize) -> Index {
        let index = self.write(bytes / 1_000, 1_000);
        self.node.step(Input::SnapshotTaken { meta: SnapshotMeta { index, term: TERM }, bytes: 1 });
        index
    }

    fn suspect_peer(&mut self) {
        self.node.step(Input::Peer { peer: PEER, liveness: Liveness::Suspected });
    }

    fn pull(&mut self) -> Option<Pull> {
        self.node.replica.pull(self.node.now, PEER, 1_000)
    }

    /// `PEER` connects with a log up to `last`. Returns the first transmission after the probe.
    fn peer_returns(&mut self, last: Index) -> Option<Pull> {
        self.node.step(Input::LinkUp(PEER));
        let prev_index = self.node.replica.status().last;
        let missing = AppendAck::Missing { prev_index, hint_index: last, hint_term: TERM };
        self.node.hear(PEER, TERM, Message::AppendAck(missing));
        self.pull()
    }

    /// Sends all of a snapshot to `PEER`, and returns its index.
    fn send_snapshot(&mut self) -> Index {
        let index = self.snapshot_after(2 * BOUND);
        assert!(matches!(self.peer_returns(0), Some(Pull::Snapshot(_))));
        self.node.step(Input::SnapshotSent { to: PEER, sent: true });
        index
    }
}

#[test]
fn a_live_follower_that_lags_keeps_little_in_memory() {
    let mut leader = Leader::new(0);
    leader.write(1, 5 << 20);
    leader.write(100, 1_000);
    assert!(leader.node.replica.status().log_bytes < 10_000);
    assert!(matches!(leader.peer_returns(0), Some(Pull::Stored(_))));
}

#[test]
fn a_snapshot_replaces_an_entry_that_is_too_long_to_read_back() {
    let mut leader = Leader::new(0);
    leader.suspect_peer();
    let long = leader.write(1, 5 << 20);
    leader.write(1, 10);
    leader.node.step(Input::MemoryBound(8 << 20));
    assert_eq!(leader.peer_returns(long - 1), None);
    leader.snapshot_after(0);
    assert!(matches!(leader.pull(), Some(Pull::Snapshot(_))));
}

#[test]
fn an_absent_member_gets_the_log_while_that_is_much_shorter_than_the_data() {
    let mut leader = Leader::new(80_000);
    let left_at = leader.write(3, 1_000);
    leader.hear(PEER, left_at);
    leader.suspect_peer();
    leader.snapshot_after(30_000);
    assert_eq!(leader.node.replica.log_reach(), left_at);
    assert!(matches!(leader.peer_returns(left_at), Some(Pull::Stored(_))));
    leader.snapshot_after(20_000);
    assert_eq!(leader.node.replica.retained_bytes(), 0);
}

#[test]
fn the_log_after_a_sent_snapshot_stays_while_the_follower_is_silent() {
    let mut leader = Leader::new(0);
    let sent = leader.send_snapshot();
    leader.hear(PEER, sent);
    leader.suspect_peer();
    leader.snapshot_after(BOUND / 3);
    let last = leader.snapshot_after(BOUND / 3);
    assert!(matches!(leader.peer_returns(sent), Some(Pull::Stored(_))));
    leader.hear(PEER, last);
    leader.write(1, 10);
    assert_eq!(leader.node.replica.retained_bytes(), 0);
}

#[test]
fn a_follower_has_more_time_to_load_a_larger_snapshot() {
    let mut leader = Leader::new(1 << 30);
    let sent = leader.send_snapshot();
    for state in ["snapshot", "probe"] {
        leader.node.now += Duration::from_secs(60);
        leader.hear(VOTER, sent);
        leader.node.raise(Alarm::Heartbeat);
        assert_eq!(leader.node.progress(), Some((0, state)));
    }
}

#[test]
fn a_leader_soon_replaces_a_large_snapshot_that_it_cannot_read() {
    let mut leader = Leader::new(1 << 30);
    let sent = leader.snapshot_after(2 * BOUND);
    assert!(matches!(leader.peer_returns(0), Some(Pull::Snapshot(_))));
    leader.node.step(Input::SnapshotUnreadable(PEER));
    leader.node.now += Duration::from_secs(20);
    leader.hear(VOTER, sent);
    leader.node.raise(Alarm::Heartbeat);
    assert!(leader.node.replica.is_taking_snapshot());
}

#[test]
fn a_hold_ends_at_its_bound_and_makes_no_follower_replay_a_long_log() {
    let mut leader = Leader::new(0);
    leader.suspect_peer();
    leader.node.step(Input::HoldLog(5));
    leader.snapshot_after(BOUND / 2);
    assert_eq!(leader.node.replica.read_committed(5, 1), LogRead::Dropped(5));
    assert!(matches!(leader.node.replica.read_committed(6, 1), LogRead::Stored(_)));
    assert!(matches!(leader.peer_returns(5), Some(Pull::Snapshot(_))));
    let last = leader.snapshot_after(BOUND);
    assert_eq!(leader.node.replica.log_reach(), last);
}

#[test]
fn a_hold_ends_before_the_disk_refuses_a_write() {
    let mut leader = Leader::new(0);
    leader.node.step(Input::HoldLog(0));
    let last = leader.snapshot_after(BOUND / 2);
    for (free, reach) in [(1_000_000, 0), (100_000, last)] {
        let (for_snapshot, usable, without_data) = (free, free, free);
        let (sealed, snapshot, segment) = (0, 0, 1_000);
        let space =
            DiskSpace { free, for_snapshot, usable, without_data, sealed, snapshot, segment };
        leader.node.step(Input::DiskMeasured(Some(space)));
        leader.write(1, 10);
        assert_eq!(leader.node.replica.log_reach(), reach);
        assert!(leader.node.replica.status().disk_headroom > Some(0));
    }
}

#[test]
fn a_follower_that_catches_up_acknowledges_at_the_pace_of_its_store() {
    let mut node = start(VOTER);
    let far_ahead =
        Heartbeat { leader: Some(LEADER), commit: 9_000, last: 9_000, ..Heartbeat::default() };
    node.hear(LEADER, TERM, Message::Heartbeat(far_ahead));
    let entries = (1..=500).map(|index| Entry { index, term: TERM, payload: Payload::Noop });
    let append = Append { prev_index: 0, prev_term: 0, commit: 9_000, entries: entries.collect() };
    node.hear(LEADER, TERM, Message::Append(append));
    for (applied, acknowledged) in [(100, 100), (490, 500)] {
        measure(&mut node, 0, applied);
        node.raise(Alarm::Heartbeat);
        let told = node.sent.iter().map(|envelope| match &envelope.message {
            Message::Heartbeat(heartbeat) => heartbeat.matched,
            Message::AppendAck(AppendAck::Matched(index)) => *index,
            _ => 0,
        });
        assert_eq!(told.max(), Some(acknowledged));
    }
}
