//! Tests of single parts. `tests/core` and the simulator test the whole `Replica`.

use std::time::Duration;

use bytes::Bytes;
use nodesync_base::rng::Rng;
use nodesync_base::types::{
    Level, MemberChange, NodeId, Payload, Proposal, Rejected, RequestId, Stamp, Unchangeable,
    Version, Write,
};

use super::admission::catch_up::Lag;
use super::admission::disk_space::{DiskLoad, DiskMeter};
use super::admission::disk_watch::DiskWatch;
use super::admission::eviction::EvictionQueue;
use super::admission::memory::{MemoryBudget, MemoryMeter, NodeCondition, StoreSize};
use super::classifier::tests::WordClassifier;
use super::compaction::Compaction;
use super::compaction::entry_cache::CachePolicy;
use super::compaction::retention::LogRetention;
use super::compaction::snapshot_schedule::{SnapshotPace, SnapshotSchedule, SpaceOutlook};
use super::detector::Liveness;
use super::eventual::Eventual;
use super::leadership::election_timer::{Candidacy, ElectionTimer};
use super::leadership::succession::{Succession, rank};
use super::members::greeting::Greetings;
use super::members::joining::Joining;
use super::members::member_changes::ChangePlanner;
use super::peers::Peers;
use super::peers::timeouts::Timeouts;
use super::raft::Raft;
use super::raft::tests::{NOW, OWN, THREE, TWO, follower, leader, settings, start, voter};
use super::requests::accepted::AcceptedProposals;
use super::requests::delegation::{DELEGATION_TIMEOUT, Delegations};
use super::requests::outage::OutageWatch;
use super::requests::tick::Tick;
use super::{
    Append, DiskSpace, Effects, Greeting, HardState, Heartbeat, Input, ReadId, Recovered, Replica,
    Settings,
};

const SECOND: Duration = Duration::from_secs(1);

/// The peers of a node, each of which has sent this heartbeat.
fn peers_of(raft: &Raft, heartbeat: &Heartbeat) -> Peers {
    let mut peers = Peers::default();
    peers.follow(NOW, raft);
    for id in [TWO, THREE] {
        peers.get_mut(id).unwrap().hear(NOW, heartbeat, u64::MAX, SECOND);
    }
    peers
}

fn proposal(node: NodeId, seq: u64) -> Proposal {
    Proposal { id: RequestId { node, boot: 1, seq }, floor: 0, commands: Bytes::new() }
}

#[test]
fn only_live_higher_nodes_campaign_first() {
    let raft = voter(&[1]);
    let mut peers = peers_of(&raft, &Heartbeat { fit: true, ..Heartbeat::default() });
    assert_eq!(rank(&raft, &peers, true), 2);
    peers.note_gone(THREE);
    assert_eq!(rank(&raft, &peers, true), 1);
    assert_eq!(rank(&raft, &peers, false), 3, "an unfit node comes last");
}

#[test]
fn no_news_postpones_the_campaign_once_the_leader_is_gone() {
    let timeouts = Timeouts { election: SECOND, ..Timeouts::default() };
    let candidacy = Candidacy { rank: 0, is_alone: false, timeouts };
    let mut timer = ElectionTimer::new(NOW, &settings(), false, &mut Rng::new(1));
    assert!(!timer.fire(NOW, Some(NOW), candidacy));
    assert!(timer.deadline() >= NOW + SECOND);
    timer.note_leader_gone(NOW, candidacy);
    timer.reset(NOW, NOW, candidacy);
    assert_eq!(timer.deadline(), NOW);
    assert!(timer.fire(NOW, Some(NOW), candidacy));
}

#[test]
fn the_takeover_penalty_doubles_from_the_second_loss_up_to_a_bound() {
    let peers = peers_of(&voter(&[1]), &Heartbeat::default());
    let mut succession = Succession::new(NOW, &settings());
    for seconds in [0, 4, 8, 16, 32, 64, 128, 128] {
        succession.note_leader(NOW, THREE, &peers);
        succession.note_leader(NOW, TWO, &peers);
        assert_eq!(succession.takeover_penalty(THREE), seconds * SECOND);
    }
    assert_eq!(succession.takeover_penalty(TWO), Duration::ZERO, "it has only made way");
}

#[test]
fn silence_may_be_a_pause_but_refused_connections_are_an_outage() {
    let raft = voter(&[1]);
    let mut peers = peers_of(&raft, &Heartbeat::default());
    let mut outage = OutageWatch::default();
    peers.note_gone(TWO);
    peers.set_liveness(THREE, Liveness::Suspected);
    outage.note(NOW, SECOND, &raft, &peers);
    assert!(outage.has_begun() && !outage.is_lasting());
    peers.note_gone(THREE);
    outage.note(NOW, SECOND, &raft, &peers);
    assert!(outage.is_lasting());
}

#[test]
fn a_read_that_arrives_after_a_tick_needs_the_next_one() {
    let mut tick = Tick::new(proposal(OWN, 1).id, NOW + SECOND, vec![ReadId(1)]);
    tick.add(ReadId(2));
    assert_eq!(tick.take_overdue(NOW), []);
    assert_eq!(tick.finish(), (vec![ReadId(1)], vec![ReadId(2)]));
}

#[test]
fn a_new_leader_accepts_no_copy_of_an_uncommitted_request() {
    let mut raft = leader(&[1]);
    let payload = Payload::Batch { stamp: Stamp::default(), proposal: proposal(TWO, 1) };
    raft.append(payload, &mut Effects::default());
    let mut accepted = AcceptedProposals::new(OWN, &WordClassifier);
    accepted.inherit(&raft);
    assert!(!accepted.insert(proposal(TWO, 1).id));
    assert!(accepted.insert(proposal(TWO, 2).id));
}

#[test]
fn the_scripts_get_a_delegated_proposal_once() {
    let mut delegations = Delegations::default();
    let effects = &mut Effects::default();
    assert!(delegations.accept(NOW, OWN, proposal(TWO, 1), effects).is_none());
    assert!(delegations.take_overdue(NOW).is_none());
    assert!(delegations.take_overdue(NOW + DELEGATION_TIMEOUT).is_some());
    assert!(delegations.accept(NOW, OWN, proposal(TWO, 1), effects).is_some());
    assert_eq!(effects.delegated.len(), 1);
}

#[test]
fn a_write_must_fit_twice_and_into_each_live_member() {
    let raft = voter(&[]);
    let mut meter = MemoryMeter::new(&Settings { memory_max: 1000, ..settings() });
    meter.note_size(StoreSize { bytes: 700, data: 600, indexes: 0, applied: 0 }, raft.log(), 0);
    let node = NodeCondition { outbox_bytes: 100, ..NodeCondition::default() };
    let mut peers = peers_of(&raft, &Heartbeat { memory_full: true, ..Heartbeat::default() });
    peers.note_gone(TWO);
    assert!(MemoryBudget::new(&meter, &raft, &peers, node).lacks_memory_for(1));
    peers.note_gone(THREE);
    let budget = MemoryBudget::new(&meter, &raft, &peers, node);
    assert!(!budget.lacks_memory_for(100));
    assert!(budget.lacks_memory_for(101));
}

#[test]
fn a_member_is_full_only_of_the_data_that_its_replay_leaves() {
    let raft = voter(&[1, 1, 1]);
    let peers = peers_of(&raft, &Heartbeat::default());
    let mut meter = MemoryMeter::new(&Settings { memory_max: 1000, ..settings() });
    // The second leader lacks an entry of the first one, and the third has appended more.
    for (leader_last, applied, is_full) in [(4, 1, false), (3, 2, false), (9, 3, true)] {
        meter.note_leader_log(leader_last);
        meter.note_size(StoreSize { bytes: 2000, data: 2000, indexes: 0, applied }, raft.log(), 0);
        let node = NodeCondition { lag: Lag::InStep, ..NodeCondition::default() };
        let budget = MemoryBudget::new(&meter, &raft, &peers, node);
        assert_eq!(budget.announces_full(), is_full, "at {applied}");
    }
}

#[test]
fn a_member_that_has_joined_since_the_start_hears_of_a_new_bound_at_once() {
    let settings = Settings::new(OWN, vec![OWN, TWO]);
    let mut replica =
        Replica::new(NOW, settings, Recovered::default(), Rng::new(1), &WordClassifier);
    let address = "127.0.0.1:5003".into();
    let added = MemberChange::Add { id: THREE, directory: 3, address, is_standby: false };
    let raised = replica.members().after(&MemberChange::Raise(Level::NEWEST)).unwrap();
    let members = raised.after(&added).unwrap();
    let greeting = Greeting { members, ..replica.greeting() };
    let effects = &mut Effects::default();
    replica.step(NOW, Input::Greeted { peer: TWO, greeting }, effects);
    replica.step(NOW, Input::MemoryBound(1 << 30), effects);
    let told: Vec<NodeId> = effects.send.iter().map(|envelope| envelope.to).collect();
    assert_eq!(told, [TWO, THREE]);
}

#[test]
fn proposals_wait_for_memory_in_order_and_not_for_ever() {
    let mut queue = EvictionQueue::default();
    queue.push(NOW, proposal(OWN, 1), false);
    queue.push(NOW, proposal(OWN, 2), false);
    assert_eq!(queue.pop(NOW, true), None);
    assert_eq!(queue.pop(NOW, false), Some(proposal(OWN, 1)));
    assert_eq!(queue.pop(NOW + 8 * SECOND, true), Some(proposal(OWN, 2)));
}

#[test]
fn the_headroom_leaves_out_the_next_snapshot_and_the_segments_filled_since() {
    let space = DiskSpace {
        free: 5000,
        for_snapshot: 5000,
        usable: 5000,
        without_data: 5000,
        sealed: 0,
        snapshot: 0,
        segment: 100,
    };
    let mut meter = DiskMeter::new();
    let load = DiskLoad { state: 1600, ..DiskLoad::default() };
    assert_eq!(meter.headroom(load), None);
    meter.measure(Some(space), &voter(&[]));
    assert_eq!(meter.headroom(load), Some(3200));
    assert_eq!(meter.headroom(DiskLoad { logged: 250, ..load }), Some(3000));
    assert_eq!(meter.headroom(DiskLoad { is_full: true, ..load }), Some(0));
}

#[test]
fn a_follower_is_cut_off_once_it_has_been_stuck_for_the_timeout() {
    let raft = follower(&[1]);
    let peers = peers_of(&raft, &Heartbeat { commit: 5, ..Heartbeat::default() });
    let mut watch = DiskWatch::default();
    let full = Some(Rejected::DiskFull);
    let reports =
        [0, 1, 2].map(|at| watch.watch_progress(NOW + at * SECOND, full, SECOND, &raft, &peers));
    assert_eq!(reports, [None, full, None]);
    assert_eq!(watch.cut_off(), full);
    watch.watch_progress(NOW + 3 * SECOND, None, SECOND, &raft, &peers);
    assert_eq!(watch.cut_off(), None);
}

#[test]
fn a_long_snapshot_needs_more_log_and_a_failed_one_a_pause() {
    let mut schedule = SnapshotSchedule::new(SECOND);
    let pace = SnapshotPace { log_bytes_min: 100, arriving: 0, needs_gap: false };
    schedule.note_begun();
    assert!(!schedule.may_begin());
    schedule.note_taken(800);
    schedule.add_log(199);
    assert!(!schedule.is_due(pace));
    schedule.add_log(1);
    assert!(schedule.is_due(pace));
    schedule.note_begun();
    schedule.note_failed(NOW);
    assert!(!schedule.take_retry(NOW) && !schedule.may_begin());
    assert!(schedule.take_retry(NOW + SECOND) && schedule.may_begin());
}

#[test]
fn a_process_near_its_limit_gets_a_gap_between_two_snapshots() {
    let pace = |needs_gap| SnapshotPace { log_bytes_min: 100, arriving: 0, needs_gap };
    // A short snapshot leaves a gap anyway, and the log that a start replays stays bounded.
    for (during, gap) in [(30, 70), (300, 300), (5_000, 800)] {
        let mut schedule = SnapshotSchedule::new(SECOND);
        schedule.note_begun();
        schedule.add_log(during);
        schedule.note_taken(0);
        assert_eq!(schedule.is_due(pace(false)), during >= 100);
        schedule.add_log(gap - 1);
        assert!(!schedule.is_due(pace(true)), "{during}");
        schedule.add_log(1);
        assert!(schedule.is_due(pace(true)), "{during}");
    }
}

#[test]
fn deletions_bring_one_early_snapshot_on_a_disk_without_headroom() {
    let mut raft = follower(&[1]);
    let effects = &mut Effects::default();
    let append = Append { prev_index: 1, prev_term: 1, commit: 1, entries: Vec::new() };
    raft.receive_append(TWO, append, true, effects);
    assert!(raft.learn_commit(1).is_some());
    let peers = peers_of(&raft, &Heartbeat::default());
    let mut compaction = Compaction::new(&settings(), raft.log());
    let requests = [1000, 950, 900, 0].map(|state| {
        let outlook =
            SpaceOutlook { snapshot_fits: true, headroom: 0, sealed: 0, state, gain_min: 100 };
        compaction.reclaim_space(Some(outlook), &raft, &peers, effects);
        effects.apply.len()
    });
    assert_eq!(requests, [0, 0, 1, 1]);
}

#[test]
fn entries_before_a_snapshot_stay_for_a_slow_peer() {
    let raft = voter(&[1; 9]);
    let settings = Settings { log_retain_bytes: 0, retained_log_max: None, ..settings() };
    let in_memory =
        |needed| CachePolicy::new(&settings, usize::MAX, needed).retain_after(8, raft.log());
    assert_eq!([None, Some(3)].map(in_memory), [7, 3]);

    let peers = peers_of(&raft, &Heartbeat { commit: 3, last: 3, ..Heartbeat::default() });
    let mut retention = LogRetention::new(&settings, raft.log());
    let on_disk = |space| retention.lowest_hold(8, retention.bounds(0, space), &raft, &peers);
    assert_eq!([1000, 1].map(on_disk), [Some(3), None]);
}

#[test]
fn a_blank_node_founds_only_if_no_member_relies_on_it() {
    for is_relied_on in [false, true] {
        let mut raft = start(HardState::default(), &[]);
        let effects = &mut Effects::default();
        let mut joining = Joining::new(&settings(), 7);
        let blank = Heartbeat { answers: Some(7), ..Heartbeat::default() };
        let mut peers = peers_of(&raft, &blank);
        assert!(!joining.hear(TWO, 0, &blank, &mut raft, effects));
        let last = Heartbeat { admitted: is_relied_on, ..blank };
        assert!(joining.hear(THREE, 4, &last, &mut raft, effects));
        let greetings = &mut Greetings::new(NOW, &settings());
        assert!(joining.join(NOW, greetings, &mut raft, &mut peers, effects));
        assert_eq!(raft.is_voter(), !is_relied_on);
        // It may have voted in term 4, and forgotten that.
        assert_eq!(raft.term(), if is_relied_on { 4 } else { 0 });
    }
}

#[test]
fn a_removal_must_leave_a_live_majority() {
    let raft = leader(&[1]);
    let mut peers = peers_of(&raft, &Heartbeat::default());
    peers.note_gone(THREE);
    let planner = ChangePlanner::new(&raft, &peers, settings().level_max);
    let plan = planner.plan(&MemberChange::Remove(TWO), &|_| None, |_| false);
    assert_eq!(plan, Err(Unchangeable::NoMajority(TWO)));
}

#[test]
fn an_eventual_write_leaves_only_after_the_bound_on_its_version_is_durable() {
    let raft = follower(&[1]);
    let peers = peers_of(&raft, &Heartbeat::default());
    let effects = &mut Effects::default();
    let mut eventual = Eventual::new(NOW, &settings(), &[], Version(0), Stamp::default(), 1);
    let writes = [Write::new(Version(0), b"key", None)];
    eventual.stamp_forwarded(NOW, proposal(THREE, 1).id, writes.into(), None, effects).unwrap();
    eventual.schedule_outbox(NOW, &raft, &peers, effects);
    assert!(eventual.pull_spread(NOW, TWO, &raft).is_none());
    eventual.persisted(NOW, raft.durability().next_job(), &raft, &peers, effects);
    assert!(eventual.pull_spread(NOW, TWO, &raft).is_some());
}
