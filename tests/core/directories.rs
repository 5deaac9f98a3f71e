//! Directories that are not what a node takes them for: foreign ones and older copies
//! (`replica/members/greeting.rs`), and a leader whose log contradicts what is committed here.

use nodesync::replica::greeting::{Objection, Proof};
use nodesync::replica::{
    Alarm, Append, Claim, Envelope, Event, Greeting, HardState, Heartbeat, Input, Message, Met,
    Recovered, RoleName, Standing, Unusable, WalRecord,
};
use nodesync::types::{
    Entry, Founding, Index, Level, MemberChange, Members, NodeId, Payload, Rejected, RequestId,
    SnapshotMeta, Term,
};

use super::test_replica::{LEADER, PEER, TestReplica, VOTER};

const OURS: Founding = Founding { id: 1, at_ms: 0 };
const THEIRS: Founding = Founding { id: 2, at_ms: 0 };

fn entries(terms: &[Term]) -> Vec<Entry> {
    let entry =
        |(index, term): (Index, &Term)| Entry { index, term: *term, payload: Payload::Noop };
    (1..).zip(terms).map(entry).collect()
}

/// Full member of a founded cluster, in `term`.
fn hard(term: Term) -> HardState {
    let standing = Standing::Voter { founders: Default::default() };
    HardState { term, standing, founding: Some(OURS), ..HardState::default() }
}

/// Follower with three entries of term 1, of which two are committed.
fn follower() -> TestReplica {
    let recovered = Recovered {
        hard: hard(1),
        entries: entries(&[1, 1, 1]),
        commit: 2,
        ..Recovered::default()
    };
    TestReplica::new(VOTER, recovered)
}

fn append(prev_index: Index, prev_term: Term, entries: Vec<Entry>) -> Message {
    Message::Append(Append { prev_index, prev_term, commit: 0, entries })
}

/// Leader in term 2 with `terms` in its log, and the first entry of its own behind them.
fn leader(terms: &[Term]) -> TestReplica {
    let recovered = Recovered { hard: hard(1), entries: entries(terms), ..Recovered::default() };
    TestReplica::leader(recovered)
}

fn greeting() -> Greeting {
    let boots = vec![10, 20];
    Greeting {
        founding: Some(OURS),
        directory: 5,
        boots,
        last: 100,
        claim: Claim::All,
        members: Members::default(),
        level_known: Level::NEWEST,
        level_max: Level::NEWEST,
    }
}

#[test]
fn what_was_committed_before_a_restart_is_committed_after_it() {
    let mut node = follower();
    node.raise(Alarm::Heartbeat);
    assert_eq!(node.replica.status().commit, 2);
}

#[test]
fn the_commit_index_rides_along_with_the_next_write_or_is_written_within_a_second() {
    let mut node = follower();
    node.hear(LEADER, 1, append(3, 1, Vec::new()));
    let heartbeat = Heartbeat { leader: Some(LEADER), commit: 3, last: 3, ..Heartbeat::default() };
    node.hear(LEADER, 1, Message::Heartbeat(heartbeat));
    assert_eq!(node.replica.status().commit, 3);
    assert!(!node.persisted.contains(&WalRecord::Commit(3)), "no sync of its own");
    let before = node.now;
    while !node.persisted.contains(&WalRecord::Commit(3)) {
        node.raise(Alarm::Heartbeat);
        assert!(node.now.since(before).as_millis() < 1_200);
    }
    let entry = Entry { index: 4, term: 1, payload: Payload::Noop };
    let append = Append { prev_index: 3, prev_term: 1, commit: 4, entries: vec![entry] };
    node.hear(LEADER, 1, Message::Append(append));
    assert_eq!(node.persisted.last(), Some(&WalRecord::Commit(4)));
}

#[test]
fn an_entry_that_contradicts_a_committed_one_stops_the_node_and_changes_nothing() {
    for (prev_index, prev_term, terms) in [
        // In the place of a committed entry, before it, and as the entry that all others follow.
        (1, 1, vec![(2, 2)]),
        (0, 0, vec![(1, 2), (2, 2), (3, 2)]),
        (2, 2, vec![(3, 2)]),
    ] {
        let mut node = follower();
        node.raise(Alarm::Heartbeat);
        node.persisted.clear();
        let entry = |(index, term)| Entry { index, term, payload: Payload::Noop };
        let entries = terms.into_iter().map(entry).collect();
        node.hear(LEADER, 2, append(prev_index, prev_term, entries));
        let stopped = matches!(
            node.unusable,
            Some(Unusable::Contradicted { leader: LEADER, ours: 1, theirs: 2, .. })
        );
        assert!(stopped, "{:?}", node.unusable);
        assert!(!node.persisted.iter().any(|r| matches!(r, WalRecord::Entry(_))));
    }
}

#[test]
fn a_snapshot_that_contradicts_a_committed_entry_stops_the_node() {
    let mut node = follower();
    let meta = SnapshotMeta { index: 2, term: 2 };
    node.step(Input::SnapshotArrived { from: LEADER, meta, founding: Some(OURS), members: None });
    let at = matches!(node.unusable, Some(Unusable::Contradicted { index: 2, .. }));
    assert!(at, "{:?}", node.unusable);
}

#[test]
fn an_entry_that_is_not_committed_gives_way_as_ever() {
    let mut node = follower();
    let entry = Entry { index: 3, term: 2, payload: Payload::Noop };
    node.hear(LEADER, 2, append(2, 1, vec![entry.clone()]));
    assert_eq!(node.unusable, None);
    assert!(node.persisted.contains(&WalRecord::Entry(entry)));
}

#[test]
fn a_leader_that_a_follower_has_outrun_gives_up_the_leadership_and_its_vote() {
    let mut node = leader(&[1]);
    let last = node.replica.status().last;
    let heartbeat = |commit| {
        let (leader, admitted, voter) = (Some(LEADER), true, true);
        Message::Heartbeat(Heartbeat { leader, commit, admitted, voter, ..Heartbeat::default() })
    };
    node.hear(PEER, 2, heartbeat(last));
    assert!(node.replica.is_leader());
    node.hear(PEER, 2, heartbeat(last + 1));
    assert_eq!(node.replica.status().role, RoleName::Joining);
    let rolled_back = |record: &WalRecord| match record {
        WalRecord::Hard(hard) => hard.standing == Standing::RolledBack,
        _ => false,
    };
    assert!(node.persisted.iter().any(rolled_back));
}

fn foreign_peer(peer: NodeId, founding: Founding) -> Input {
    Input::Foreign { peer, founding, counts_on_us: false }
}

#[test]
fn a_new_node_between_two_clusters_joins_neither() {
    let mut node = TestReplica::new(VOTER, Recovered::default());
    let (admitted, answers) = (true, Some(7));
    let heartbeat = || Message::Heartbeat(Heartbeat { admitted, answers, ..Heartbeat::default() });
    for (peer, founding) in [(PEER, OURS), (LEADER, THEIRS)] {
        let greeting = Greeting { founding: Some(founding), ..greeting() };
        node.step(Input::Greeted { peer, greeting });
        node.hear(peer, 1, heartbeat());
        node.hear(peer, 1, heartbeat());
    }
    let peers = vec![(PEER, OURS.id), (LEADER, THEIRS.id)];
    assert_eq!(node.events, [Event::ClustersMixed { peers }], "told once");
    // The operator has moved the wrong directory away.
    let greeting = Greeting { founding: Some(OURS), ..greeting() };
    node.step(Input::Greeted { peer: LEADER, greeting });
    node.hear(LEADER, 1, heartbeat());
    assert_eq!(node.events[1..], [Event::CatchingUp]);
}

#[test]
fn a_peer_of_another_founding_is_turned_away_and_a_majority_of_them_stops_the_node() {
    let mut node = follower();
    let foreign = Greeting { founding: Some(THEIRS), ..greeting() };
    let objection = node.replica.objection(PEER, &foreign);
    assert_eq!(objection, Some(Objection::Foreign { ours: OURS, theirs: THEIRS }));
    node.step(foreign_peer(PEER, THEIRS));
    assert_eq!(node.unusable, None, "one of the two may itself be the lost one");
    let third = Founding { id: 3, at_ms: 0 };
    node.step(foreign_peer(LEADER, third));
    assert_eq!(node.unusable, None, "the two do not agree");
    node.step(foreign_peer(LEADER, THEIRS));
    assert_eq!(node.unusable, Some(Unusable::Foreign { ours: OURS, theirs: THEIRS }));
    // A node that knows no cluster id yet is not turned away, and turns nobody away.
    let young = Greeting { founding: None, ..greeting() };
    assert_eq!(node.replica.objection(PEER, &young), None);
}

#[test]
fn a_node_stops_as_removed_only_if_the_list_without_it_cannot_be_from_before_its_addition() {
    let founders = Members::founders(&[VOTER, PEER, LEADER]);
    let without_it = founders.after(&MemberChange::Remove(VOTER)).unwrap();
    let stops = |node: &mut TestReplica, peer, members: &Members| {
        node.step(Input::Greeted {
            peer,
            greeting: Greeting { members: members.clone(), ..greeting() },
        });
        node.step(Input::Removed(peer));
        node.unusable == Some(Unusable::Removed(VOTER))
    };
    let node = &mut follower();
    assert!(!stops(node, PEER, &Members::founders(&[PEER, LEADER])), "the peer knows no more");
    assert!(stops(node, PEER, &without_it));

    let hard = HardState { standing: Standing::CatchingUp, ..hard(1) };
    let learner = &mut TestReplica::new(VOTER, Recovered { hard, ..Recovered::default() });
    assert!(!stops(learner, PEER, &without_it), "this peer may have missed a later addition");
    assert!(stops(learner, LEADER, &without_it));
}

#[test]
fn an_older_copy_is_recognised_by_what_a_peer_has_met_of_the_directory() {
    let met = Met { directory: 5, boot: 20, held: 100 };
    let copy = |change: fn(&mut Greeting)| {
        let mut greeting = greeting();
        change(&mut greeting);
        met.contradicts(&greeting)
    };
    assert_eq!(copy(|_| ()), None);
    assert_eq!(copy(|g| g.boots = vec![10, 20, 30]), None);
    assert_eq!(copy(|g| g.boots = vec![30, 40]), None, "20 may have been dropped from the list");
    assert_eq!(copy(|g| g.boots = vec![10, 30]), Some(Proof::Start(20)));
    assert_eq!(copy(|g| g.directory = 4), Some(Proof::Replaced));
    let shorter = Proof::Shorter { last: 99, held: 100 };
    assert_eq!(copy(|g| (g.boots, g.last) = (vec![10, 20, 30], 99)), Some(shorter));
    assert_eq!(copy(|g| g.last = 99), None, "a late greeting of the start that was met");
    // A new directory claims nothing about the one that was there before it; a copy of this one,
    // from before its first start as a member, does.
    let new = |g: &mut Greeting| (g.claim, g.directory, g.last) = (Claim::New, 4, 0);
    assert_eq!(copy(new), None);
    let blank_copy =
        |g: &mut Greeting| (g.claim, g.boots, g.last) = (Claim::New, vec![10, 20, 30], 0);
    assert_eq!(copy(blank_copy), Some(Proof::Shorter { last: 0, held: 100 }));
    let knows = |g: &mut Greeting| (g.claim, g.last) = (Claim::Nothing, 0);
    assert_eq!(copy(knows), None, "it knows that it has forgotten promises");
}

#[test]
fn a_start_that_was_met_is_durable_before_anything_that_follows() {
    let mut node = follower();
    node.step(Input::Greeted { peer: PEER, greeting: greeting() });
    let Some(WalRecord::Hard(hard)) = node.persisted.last() else { panic!("{:?}", node.persisted) };
    assert_eq!(hard.met.get(&PEER), Some(&Met { directory: 5, boot: 20, held: 1 }));
    let older = Greeting { boots: vec![10, 15], ..greeting() };
    let objection = node.replica.objection(PEER, &older);
    assert_eq!(objection, Some(Objection::RolledBack(Proof::Start(20))));
}

#[test]
fn an_older_copy_that_forgets_that_it_is_one_is_recognised_again() {
    let mut node = follower();
    node.step(Input::Greeted { peer: PEER, greeting: greeting() });
    let older = |boots: &[u64], claim| Greeting { boots: boots.into(), claim, ..greeting() };
    // It was told, and knows it until its process ends: its disk has failed.
    let knows = older(&[10, 30], Claim::Nothing);
    assert_eq!(node.replica.objection(PEER, &knows), None);
    node.step(Input::Greeted { peer: PEER, greeting: knows });
    let forgets = older(&[10, 30, 40], Claim::All);
    let objection = Objection::RolledBack(Proof::Start(20));
    assert_eq!(node.replica.objection(PEER, &forgets), Some(objection));
}

#[test]
fn a_foreign_directory_that_was_met_before_the_founding_does_not_accuse_the_right_one() {
    let hard = HardState { founding: None, ..hard(1) };
    let mut node = TestReplica::new(VOTER, Recovered { hard, ..Recovered::default() });
    let foreign = Greeting { founding: Some(THEIRS), directory: 9, ..greeting() };
    node.step(Input::Greeted { peer: PEER, greeting: foreign });
    node.step(Input::Greeted { peer: LEADER, greeting: greeting() });

    // Before it knows its cluster id and afterwards.
    assert_eq!(node.replica.objection(PEER, &greeting()), None);
    let founding = Entry { index: 1, term: 1, payload: Payload::Founding(OURS) };
    let append = Append { prev_index: 0, prev_term: 0, commit: 1, entries: vec![founding] };
    node.hear(LEADER, 1, Message::Append(append));
    assert_eq!(persisted_hard(&node).founding, Some(OURS));
    assert_eq!(node.replica.objection(PEER, &greeting()), None);

    // What was met of its own cluster counts.
    let met = Met { directory: 5, boot: 20, held: 1 };
    assert_eq!(persisted_hard(&node).met, [(LEADER, met)].into());
}

#[test]
fn a_node_that_was_rolled_back_neither_votes_nor_founds_until_it_has_caught_up() {
    let mut node = follower();
    node.step(Input::RolledBack(PEER));
    assert_eq!(node.replica.status().role, RoleName::Joining);
    assert_eq!(node.replica.greeting().claim, Claim::Nothing);
    let answered = hear_that_all_others_are_new(&mut node);
    assert_ne!(answered, 7, "answers from before count no longer");
    assert_eq!(persisted_hard(&node).standing, Standing::CatchingUp);
}

/// Every other member answers that its directory is new: for a blank node that means founding.
/// Returns the incarnation that they have answered.
fn hear_that_all_others_are_new(node: &mut TestReplica) -> u64 {
    node.sent.clear();
    node.raise(Alarm::Heartbeat);
    let own = node.sent.iter().find_map(|Envelope { message, .. }| match message {
        Message::Heartbeat(heartbeat) => Some(heartbeat.incarnation),
        _ => None,
    });
    let blank = Heartbeat { answers: own, ..Heartbeat::default() };
    node.hear(PEER, 0, Message::Heartbeat(blank.clone()));
    node.hear(LEADER, 0, Message::Heartbeat(blank));
    own.expect("a heartbeat was sent")
}

/// Hard state that recovery would find on the disk.
fn persisted_hard(node: &TestReplica) -> HardState {
    let hard = node.persisted.iter().rev().find_map(|record| match record {
        WalRecord::Hard(hard) => Some(hard.clone()),
        _ => None,
    });
    hard.expect("a hard state was written")
}

#[test]
fn a_late_heartbeat_of_a_lost_directory_says_nothing_of_the_new_one() {
    let mut node = follower();
    let new = Greeting { directory: 6, boots: vec![30], last: 0, claim: Claim::New, ..greeting() };
    node.step(Input::Greeted { peer: PEER, greeting: greeting() });
    node.step(Input::Greeted { peer: PEER, greeting: new.clone() });
    let heartbeat = |incarnation| {
        Message::Heartbeat(Heartbeat { incarnation, matched: 2, ..Heartbeat::default() })
    };
    node.hear(PEER, 1, heartbeat(5));
    assert_eq!(node.replica.objection(PEER, &new), None);
    node.hear(PEER, 1, heartbeat(6));
    let shorter = Objection::RolledBack(Proof::Shorter { last: 0, held: 2 });
    let restarted = Greeting { boots: vec![30, 40], ..new };
    assert_eq!(node.replica.objection(PEER, &restarted), Some(shorter));
}

#[test]
fn after_the_loss_of_most_directories_a_node_says_so_and_refuses_at_once() {
    let mut node = follower();
    let catching_up = Heartbeat { admitted: true, ..Heartbeat::default() };
    let id = RequestId { node: VOTER, boot: 1, seq: 1 };
    let propose = || Input::Propose { id, commands: Vec::new().into() };
    for peer in [PEER, LEADER] {
        node.hear(peer, 1, Message::Heartbeat(catching_up.clone()));
    }
    node.raise(Alarm::Heartbeat);
    node.step(propose());
    assert_eq!(node.refused, [], "a leader may be on its way");
    let lost = Event::DirectoriesLost { members: vec![PEER, LEADER] };
    let before = node.now;
    while !node.events.contains(&lost) {
        assert!(node.now.since(before).as_millis() < 2_000);
        node.raise(Alarm::Heartbeat);
    }
    assert_eq!(node.refused, [Rejected::NoQuorum.into()], "no leader is on its way");
    node.step(propose());
    assert_eq!(node.refused, [Rejected::NoQuorum.into(); 2]);
    assert!(!node.replica.status().quorum);
    // One of them gets its directory back.
    let full = Heartbeat { voter: true, ..catching_up };
    node.hear(PEER, 1, Message::Heartbeat(full));
    node.raise(Alarm::Heartbeat);
    assert!(node.replica.status().quorum);
}

#[test]
fn an_older_copy_does_not_accuse_a_peer_whose_directory_is_younger_than_its_memory() {
    let met = Met { directory: 5, boot: 20, held: 100 };
    let present = |boots: &[u64]| Greeting { directory: 6, boots: boots.into(), ..greeting() };
    assert_eq!(met.contradicts(&present(&[30, 40])), None);
    assert_eq!(met.contradicts(&present(&[10, 40])), Some(Proof::Replaced));
}

#[test]
fn an_older_copy_does_not_accuse_a_peer_that_has_caught_up_since() {
    // The directory was rolled back from start 20 to start 10.
    let recovered = |hard| Recovered { hard, ..Recovered::default() };
    let start = |boots: &[u64], hard| TestReplica::start(VOTER, boots, recovered(hard));
    let verdict = |boot, node: &TestReplica| {
        Met { directory: 5, boot, held: 100 }.contradicts(&node.replica.greeting())
    };
    let mut node = start(&[10, 30], hard(1));
    assert_eq!(verdict(20, &node), Some(Proof::Start(20)));
    node.step(Input::RolledBack(PEER));
    hear_that_all_others_are_new(&mut node);
    assert_eq!(node.replica.greeting().claim, Claim::All);
    assert_eq!(verdict(20, &node), None, "that witness has not met the node since");
    let caught_up = persisted_hard(&node);
    assert_eq!(verdict(20, &start(&[10, 30, 40], caught_up.clone())), None);
    // Copies from before and after the catching up are found by who has met a later start.
    assert_eq!(verdict(30, &start(&[10, 50], hard(1))), Some(Proof::Start(30)));
    assert_eq!(verdict(40, &start(&[10, 30, 50], caught_up)), Some(Proof::Start(40)));
}
