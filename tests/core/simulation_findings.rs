//! Bugs that the simulator found in the consensus core, each reproduced in a few steps. Seeds would
//! not preserve them: any change of the simulator changes the run behind a seed.

use nodesync::commands::{ChangeMembers, Command, FlushAll};
use nodesync::replica::{
    Alarm, Append, AppendAck, Apply, DiskSpace, Envelope, HardState, Heartbeat, Input, Message,
    Pull, Recovered, RoleName, Settings, Standing, TombstoneMemory, WalRecord,
};
use nodesync::types::{
    Entry, Evictable, MemberChange, Members, Payload, Proposal, RequestId, SnapshotMeta, Stamp,
    Version, Write,
};

use super::test_replica::{LEADER, PEER, TestReplica, VOTER};

const SNAPSHOT: SnapshotMeta = SnapshotMeta { index: 10, term: 1 };

/// Leader in term 2 that started with a snapshot and these eventual writes on its disk.
fn leader(held: Vec<Write>) -> TestReplica {
    let standing = Standing::Voter { founders: Default::default() };
    let hard = HardState { term: 1, standing, ..HardState::default() };
    let recovered = Recovered { hard, snapshot: SNAPSHOT, held, ..Recovered::default() };
    TestReplica::leader(recovered)
}

/// Leader whose peer needs the snapshot.
fn leader_with_a_snapshot() -> TestReplica {
    let mut node = leader(Vec::new());
    let probe = node.replica.pull(node.now, PEER, 1_000);
    let Some(Pull::Message(Envelope { message: Message::Append(append), .. })) = probe else {
        panic!("{probe:?}")
    };
    let prev_index = append.prev_index;
    let missing = AppendAck::Missing { prev_index, hint_index: 0, hint_term: 0 };
    node.hear(PEER, 2, Message::AppendAck(missing));
    node
}

fn fetches_the_snapshot(node: &mut TestReplica) -> bool {
    node.replica.pull(node.now, PEER, 1_000) == Some(Pull::Snapshot(SNAPSHOT))
}

#[test]
fn a_node_that_has_caught_up_is_a_member_again_without_new_writes() {
    let standing = Standing::CatchingUp;
    let hard = HardState { term: 2, vote: Some(VOTER), standing, ..HardState::default() };
    let entries = vec![Entry { index: 1, term: 2, payload: Payload::Noop }];
    let recovered = Recovered { hard, entries, ..Recovered::default() };
    let mut node = TestReplica::new(VOTER, recovered);
    let append = Append { prev_index: 1, prev_term: 2, commit: 1, entries: Vec::new() };
    node.hear(LEADER, 2, Message::Append(append));
    let heartbeat = Heartbeat { leader: Some(LEADER), commit: 1, last: 1, ..Heartbeat::default() };
    node.hear(LEADER, 2, Message::Heartbeat(heartbeat.clone()));
    assert_eq!(node.replica.status().role, RoleName::Joining);
    node.hear(LEADER, 2, Message::Heartbeat(Heartbeat { answers: Some(7), ..heartbeat }));
    assert_eq!(node.replica.status().role, RoleName::Follower);
}

#[test]
fn a_leader_probes_whether_an_unacknowledged_snapshot_was_installed() {
    let mut node = leader_with_a_snapshot();
    assert!(fetches_the_snapshot(&mut node));
    node.step(Input::SnapshotSent { to: PEER, sent: true });
    node.sent.clear();
    node.raise(Alarm::Heartbeat);
    let asks = |sent: &Envelope| {
        let Message::Append(append) = &sent.message else { return false };
        sent.to == PEER && append.prev_index == SNAPSHOT.index && append.entries.is_empty()
    };
    assert!(node.sent.iter().any(asks), "{:?}", node.sent);
    node.hear(PEER, 2, Message::AppendAck(AppendAck::Matched(SNAPSHOT.index)));
    assert_eq!(node.progress(), Some((SNAPSHOT.index, "replicate")));
}

#[test]
fn a_leader_takes_another_snapshot_if_a_follower_never_installs_the_first() {
    let mut node = leader_with_a_snapshot();
    assert!(fetches_the_snapshot(&mut node));
    node.step(Input::SnapshotSent { to: PEER, sent: true });
    let end = node.now + 60 * Settings::new(LEADER, Vec::new()).election_timeout;
    let takes_one = |node: &TestReplica| node.apply.iter().any(|a| matches!(a, Apply::Snapshot(_)));
    while node.now < end && !takes_one(&node) {
        // The other follower is healthy, so the leader keeps its majority (check-quorum).
        node.hear(
            VOTER,
            2,
            Message::Heartbeat(Heartbeat { leader: Some(LEADER), ..Heartbeat::default() }),
        );
        node.raise(Alarm::Heartbeat);
    }
    assert!(node.replica.is_leader() && takes_one(&node), "{:?}", node.apply);
}

#[test]
fn a_node_that_is_not_admitted_is_sent_no_snapshot_and_an_earlier_one_does_not_count() {
    let blank = Heartbeat { admitted: false, ..Heartbeat::default() };
    let mut node = leader_with_a_snapshot();
    node.hear(PEER, 0, Message::Heartbeat(blank.clone()));
    assert!(!fetches_the_snapshot(&mut node));
    node.hear(PEER, 2, Message::Heartbeat(Heartbeat { admitted: true, ..blank.clone() }));
    assert!(fetches_the_snapshot(&mut node));
    node.step(Input::SnapshotSent { to: PEER, sent: true });
    assert_eq!(node.progress(), Some((0, "snapshot")));
    node.hear(PEER, 0, Message::Heartbeat(blank));
    assert_eq!(node.progress(), Some((0, "probe")));
}

#[test]
fn a_heartbeat_corrects_an_acknowledgement_from_before_a_lost_disk() {
    let mut node = leader_with_a_snapshot();
    node.hear(PEER, 2, Message::AppendAck(AppendAck::Matched(SNAPSHOT.index + 1)));
    assert_eq!(node.progress(), Some((SNAPSHOT.index + 1, "replicate")));
    let heartbeat = Heartbeat { leader: Some(LEADER), admitted: true, ..Heartbeat::default() };
    node.hear(PEER, 2, Message::Heartbeat(heartbeat));
    assert_eq!(node.progress(), Some((0, "probe")));
}

/// Write that the leader itself stamped before its restart.
fn own_write() -> Write {
    Write::new(Version::new(1_000, 2), b"k", Some(b"v"))
}

#[test]
fn a_write_that_comes_back_to_a_node_with_a_new_directory_is_drained() {
    let mut node = leader(Vec::new());
    let last = node.replica.status().last;
    node.hear(PEER, 2, Message::Spread(vec![own_write()].into()));
    node.raise(Alarm::Drain);
    assert_eq!(node.replica.status().last, last + 1);
}

#[test]
fn a_write_that_is_found_on_the_disk_is_drained() {
    let mut node = leader(vec![own_write()]);
    let last = node.replica.status().last;
    node.raise(Alarm::Drain);
    assert_eq!(node.replica.status().last, last + 1);
    assert_eq!(node.replica.status().unsynced, 0);
}

#[test]
fn a_node_announces_as_drained_only_versions_that_its_disk_covers() {
    let mut node = leader(Vec::new());
    let mut claims = Vec::new();
    for _ in 0..400 {
        node.sent.clear();
        node.hear(PEER, 2, Message::Spread(vec![own_write()].into()));
        node.raise(Alarm::Drain);
        node.hear(PEER, 2, Message::AppendAck(AppendAck::Matched(node.replica.status().last)));
        node.raise(Alarm::Heartbeat);
        for envelope in &node.sent {
            let Message::Heartbeat(heartbeat) = &envelope.message else { continue };
            assert!(
                heartbeat.drained.tick() <= node.clock.tick(),
                "{:?} {:?}",
                heartbeat.drained,
                node.clock
            );
            claims.push(heartbeat.drained);
        }
    }
    claims.dedup();
    assert!(claims.is_sorted() && claims.len() > 3, "{claims:?}");
}

fn propose(node: &mut TestReplica) {
    let (id, commands) =
        (node.replica.next_request(), Command::FlushAll(FlushAll::default()).to_vec().into());
    node.step(Input::Propose { id, commands });
}

/// The payloads that the node has written, the latest first.
fn payloads(node: &TestReplica) -> impl Iterator<Item = &Payload> {
    node.persisted.iter().rev().filter_map(|record| match record {
        WalRecord::Entry(entry) => Some(&entry.payload),
        _ => None,
    })
}

#[test]
fn entries_are_newer_than_a_checkpoint_after_the_leaders_clock_is_set_back() {
    let mut node = leader(Vec::new());
    propose(&mut node);
    // While nobody writes, only the floor follows the wall clock.
    node.now += 2 * Settings::new(LEADER, Vec::new()).tombstone_horizon;
    node.hear(VOTER, 2, Message::AppendAck(AppendAck::Matched(node.replica.status().last)));
    node.raise(Alarm::Heartbeat);
    // The clock of a peer confirms the jump.
    node.hear(VOTER, 2, Message::Heartbeat(Heartbeat { clock: 0, ..Heartbeat::default() }));
    node.step(Input::Clock(0));
    propose(&mut node);
    let mut payloads = payloads(&node);
    match [payloads.next(), payloads.next()] {
        [Some(Payload::Batch { stamp, .. }), Some(Payload::Checkpoint { floor, .. })] => {
            assert!(stamp.version > *floor, "{stamp:?} {floor:?}");
        }
        last => panic!("{last:?}"),
    }
}

#[test]
fn the_claim_of_a_node_that_is_being_removed_does_not_stand_for_that_of_a_member() {
    let members = Members::founders(&[VOTER, PEER, LEADER]).after(&MemberChange::Remove(PEER));
    let commands =
        Command::ChangeMembers(ChangeMembers { members: members.unwrap() }).to_vec().into();
    let proposal = Proposal { id: RequestId { node: VOTER, boot: 1, seq: 1 }, floor: 1, commands };
    let payload = Payload::Batch { stamp: Stamp::default(), proposal };
    let standing = Standing::Voter { founders: Default::default() };
    let hard = HardState { term: 1, standing, ..HardState::default() };
    let entries = vec![Entry { index: 1, term: 1, payload }];
    let mut node = TestReplica::leader(Recovered { hard, entries, ..Recovered::default() });
    for _ in 0..300 {
        let (clock, drained) = (node.now.0 - 10_000_000, Version::new(1 << 40, Version::LOG));
        let heartbeat = Heartbeat { leader: Some(LEADER), clock, drained, ..Heartbeat::default() };
        node.hear(PEER, 2, Message::Heartbeat(heartbeat));
        // This keeps the leader in office, and claims nothing.
        node.hear(VOTER, 2, Message::AppendAck(AppendAck::Matched(0)));
        propose(&mut node);
        node.raise(Alarm::Heartbeat);
    }
    let floor = |payload: &Payload| match payload {
        Payload::Checkpoint { floor, .. } => Some(floor.0),
        _ => None,
    };
    assert_eq!(payloads(&node).filter_map(floor).max(), Some(0));
}

fn measure_tombstones(node: &mut TestReplica, tombstones: TombstoneMemory) {
    node.step(Input::StoreMeasured {
        bytes: 0,
        data: 0,
        indexes: 0,
        index_window: None,
        tombstones,
        copy_reserve: 0,
        tier: None,
        evictable: Evictable::Off,
        applied: SNAPSHOT.index,
    });
}

#[test]
fn the_reserve_of_the_disk_has_space_for_the_history_of_deletions() {
    const HISTORY_BYTES: u64 = 800_000;
    let (mut node, free) = (leader(Vec::new()), 10_000_000);
    let space = DiskSpace {
        free,
        for_snapshot: free,
        usable: free,
        without_data: free,
        sealed: 0,
        snapshot: 0,
        segment: 1_000,
    };
    node.step(Input::DiskMeasured(Some(space)));
    let [without, with] = [0, HISTORY_BYTES].map(|snapshot_bytes| {
        measure_tombstones(&mut node, TombstoneMemory { snapshot_bytes, ..Default::default() });
        node.replica.status().disk_headroom.unwrap()
    });
    assert!(with + HISTORY_BYTES <= without, "{with} {without}");
}

#[test]
fn the_drained_claim_reaches_a_tombstone_that_is_ahead_of_the_clock() {
    let (mut node, latest) = (leader(Vec::new()), Version::new(1 << 40, Version::LOG));
    let [before, after] = [Version::default(), latest].map(|latest| {
        let tombstones = TombstoneMemory { bytes: 2 << 20, latest, ..Default::default() };
        measure_tombstones(&mut node, tombstones);
        // The claim follows the ticks a second late.
        for _ in 0..30 {
            propose(&mut node);
            node.hear(VOTER, 2, Message::AppendAck(AppendAck::Matched(node.replica.status().last)));
            node.raise(Alarm::Heartbeat);
        }
        let claims = node.sent.iter().filter_map(|sent| match &sent.message {
            Message::Heartbeat(heartbeat) => Some(heartbeat.drained),
            _ => None,
        });
        claims.max().unwrap()
    });
    assert!(before < latest && latest <= after, "{before:?} {after:?}");
}

#[test]
fn a_restarted_follower_is_probed_although_its_killed_process_has_acknowledged_all() {
    let mut node = leader(Vec::new());
    propose(&mut node);
    let last = node.replica.status().last;
    node.hear(PEER, 2, Message::AppendAck(AppendAck::Matched(last)));
    node.now += 2 * Settings::new(LEADER, Vec::new()).election_timeout;
    // Only the new process has verified nothing.
    for (matched, expected) in [(last, (last, "replicate")), (0, (0, "probe"))] {
        let heartbeat =
            Heartbeat { leader: Some(LEADER), admitted: true, last, matched, ..Default::default() };
        node.hear(PEER, 2, Message::Heartbeat(heartbeat));
        assert_eq!(node.progress(), Some(expected));
    }
}
