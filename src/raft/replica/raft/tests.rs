//! The rules of the paper, each on one node of three. The tests of other parts use these nodes too.

mod schedules;

use nodesync_base::types::{Entry, Members, Payload, SnapshotMeta};

use super::*;
use crate::replica::{Append, AppendAck, Heartbeat, ReadId, Standing, VoteReply};

pub const NOW: Now = Now(0);
pub const OWN: NodeId = NodeId(1);
pub const TWO: NodeId = NodeId(2);
pub const THREE: NodeId = NodeId(3);

/// The term in which a voter starts.
const TERM: Term = 5;
const TIMEOUT: Duration = Settings::ELECTION_TIMEOUT;

pub fn settings() -> Settings {
    Settings::new(OWN, vec![OWN, TWO, THREE])
}

fn entries(first: Index, terms: &[Term]) -> Vec<Entry> {
    (first..)
        .zip(terms)
        .map(|(index, &term)| Entry { index, term, payload: Payload::Noop })
        .collect()
}

/// A node whose durable, uncommitted entries have these terms.
pub fn start(hard: HardState, terms: &[Term]) -> Raft {
    let log = Log::new(SnapshotMeta::default(), entries(1, terms));
    let membership = Membership::new(settings().members, Members::default());
    Raft::new(NOW, &settings(), hard, log, membership, 0)
}

/// A full member without a leader.
pub fn voter(terms: &[Term]) -> Raft {
    let standing = Standing::Voter { founders: BTreeMap::new() };
    start(HardState { term: TERM, standing, ..HardState::default() }, terms)
}

/// A follower of node two.
pub fn follower(terms: &[Term]) -> Raft {
    let mut raft = voter(terms);
    assert!(raft.hear_leader(NOW, TWO, &mut Effects::default()));
    raft
}

/// A new leader. Its no-op follows these entries, and is not durable yet.
pub fn leader(terms: &[Term]) -> Raft {
    let mut raft = voter(terms);
    let effects = &mut Effects::default();
    raft.become_candidate(false, [TWO, THREE].into_iter(), effects);
    raft.receive_vote_reply(TWO, VoteReply { pre: false, granted: true });
    assert_eq!(raft.count_votes(true), Some(Won::Election));
    raft.become_leader(NOW, Payload::Noop, effects);
    raft.start_disk_job(NOW, effects);
    raft
}

fn vote(last_index: Index, last_term: Term) -> VoteRequest {
    VoteRequest { pre: false, transfer: false, last_index, last_term }
}

fn append(raft: &mut Raft, prev_index: Index, prev_term: Term, terms: &[Term]) -> Option<Appended> {
    let effects = &mut Effects::default();
    let append =
        Append { prev_index, prev_term, commit: 0, entries: entries(prev_index + 1, terms) };
    let appended = raft.receive_append(TWO, append, true, effects);
    raft.start_disk_job(NOW, effects);
    appended
}

/// Takes in an answer of node two, and returns the commit index.
fn commit_after(raft: &mut Raft, ack: AppendAck) -> Index {
    let effects = &mut Effects::default();
    let _ = raft.receive_append_ack(NOW, TWO, ack, effects);
    raft.advance_commit(NOW, TIMEOUT, effects);
    raft.commit()
}

#[test]
fn one_complete_log_gets_the_vote_of_a_term_after_the_sync() {
    let mut raft = voter(&[1, 2, 2]);
    let effects = &mut Effects::default();
    let mut ask = |from, request| raft.receive_vote(NOW, from, request, TIMEOUT, effects);
    assert_eq!(ask(TWO, vote(9, 1)), Ballot::NotCast);
    assert_eq!(ask(TWO, vote(2, 2)), Ballot::NotCast);
    assert_eq!(ask(TWO, vote(3, 2)), Ballot::Cast);
    assert_eq!(ask(THREE, vote(9, 3)), Ballot::NotCast);
    assert_eq!(ask(TWO, vote(3, 2)), Ballot::Repeated);
    assert_eq!((effects.persist.len(), effects.after_persist.len()), (1, 2));
}

#[test]
fn neither_a_pre_vote_nor_the_vote_of_a_stranger_elects() {
    let mut raft = voter(&[1]);
    raft.become_candidate(false, [TWO, THREE].into_iter(), &mut Effects::default());
    raft.receive_vote_reply(TWO, VoteReply { pre: true, granted: true });
    raft.receive_vote_reply(THREE, VoteReply { pre: false, granted: false });
    raft.receive_vote_reply(NodeId(9), VoteReply { pre: false, granted: true });
    assert_eq!(raft.count_votes(true), None);
}

#[test]
fn a_candidate_of_a_newer_term_is_ignored_while_the_leader_is_heard() {
    let mut raft = follower(&[1]);
    let message = Message::Vote(vote(1, 1));
    let envelope = Envelope { from: THREE, to: OWN, term: TERM + 1, message };
    let mut receive = |now| raft.receive_term(now, &envelope, TIMEOUT, &mut Effects::default());
    assert_eq!(receive(NOW), MessageTerm::Disruptive);
    assert_eq!(receive(NOW + TIMEOUT), MessageTerm::Adopted);
    assert_eq!((raft.term(), raft.leader()), (TERM + 1, None));
}

#[test]
fn only_a_conflict_cuts_the_log_and_only_matched_entries_commit() {
    let mut raft = follower(&[1, 2, 2, 2]);
    assert_eq!(append(&mut raft, 3, 3, &[3]), None);
    assert_eq!(append(&mut raft, 1, 1, &[2]), Some(Appended::Stored { matched: 2, new: 0 }));
    raft.learn_commit(4);
    assert_eq!((raft.commit(), raft.log().last_index()), (2, 4));
    assert_eq!(append(&mut raft, 2, 2, &[3]), Some(Appended::Stored { matched: 3, new: 1 }));
    assert_eq!(raft.log().last_index(), 3);
    assert_eq!(append(&mut raft, 1, 1, &[4]), None, "a committed entry is never replaced");
}

#[test]
fn the_sync_of_a_replaced_entry_does_not_count_for_its_successor() {
    let mut raft = follower(&[1]);
    append(&mut raft, 1, 1, &[2]);
    append(&mut raft, 1, 1, &[3]);
    raft.persisted(1);
    assert_eq!(raft.durable(), 1);
    raft.persisted(2);
    assert_eq!(raft.durable(), 2);
}

#[test]
fn an_entry_of_a_former_term_commits_only_with_one_of_this_term() {
    let mut raft = leader(&[1, 2]);
    raft.persisted(1);
    assert_eq!(commit_after(&mut raft, AppendAck::Matched(2)), 0, "figure 8");
    assert_eq!(commit_after(&mut raft, AppendAck::Received(3)), 0, "it is only in memory");
    assert!(!raft.knows_commit_index());
    assert_eq!(commit_after(&mut raft, AppendAck::Matched(3)), 3);
    assert!(raft.knows_commit_index());
}

#[test]
fn the_leaders_own_copy_counts_only_after_its_sync() {
    let mut raft = leader(&[]);
    assert_eq!(commit_after(&mut raft, AppendAck::Matched(1)), 0);
    raft.persisted(1);
    assert_eq!(commit_after(&mut raft, AppendAck::Matched(1)), 1);
}

#[test]
fn a_read_waits_for_an_echo_of_a_round_that_began_after_it() {
    let mut raft = leader(&[]);
    let effects = &mut Effects::default();
    raft.reads_mut().receive_echo(TWO, 1, 0);
    raft.read(ReadId(1), effects);
    raft.start_read_round(NOW, TIMEOUT);
    raft.read(ReadId(2), effects);
    assert!(!raft.finish_read_round(effects));
    raft.reads_mut().receive_echo(TWO, 1, 0);
    assert!(raft.finish_read_round(effects));
    assert_eq!(effects.reads, [(ReadId(1), 0)]);
    raft.step_down(NOW, Cause::QuorumLost, effects);
    assert_eq!(raft.reads_mut().take_forwarded(), [ReadId(2)]);
}

#[test]
fn the_entries_after_a_snapshot_stay_only_if_the_log_matches_it() {
    for (term, last) in [(1, 3), (2, 2)] {
        let mut raft = follower(&[1, 1, 1]);
        raft.install_snapshot(SnapshotMeta { index: 2, term }, None);
        assert_eq!((raft.commit(), raft.log().last_index()), (2, last));
        assert_eq!(raft.check(), Ok(()));
    }
}

#[test]
fn a_late_heartbeat_does_not_restart_the_takeover_delay_but_a_lost_log_does() {
    let mut raft = leader(&[1, 2]);
    let last = raft.log().last_index();
    let later = NOW + TIMEOUT;
    let is_ready = |raft: &mut Raft| {
        raft.update_readiness(later, |_| true);
        raft.progress(TWO).unwrap().is_ready_for(later, TIMEOUT)
    };
    let hear_shorter_log = |raft: &mut Raft| {
        let heartbeat = Heartbeat { last: last - 1, matched: last - 1, ..Heartbeat::default() };
        let _ = raft.check_progress(later, TWO, &heartbeat, TIMEOUT, &mut Effects::default());
    };
    commit_after(&mut raft, AppendAck::Matched(last));
    raft.update_readiness(NOW, |_| true);

    hear_shorter_log(&mut raft);
    commit_after(&mut raft, AppendAck::Matched(last));
    assert!(is_ready(&mut raft), "the probe has found all entries");

    hear_shorter_log(&mut raft);
    assert!(!is_ready(&mut raft), "the probe has no answer");
}

#[test]
fn an_announcement_commits_only_synced_entries_of_its_own_term() {
    let mut raft = follower(&[1]);
    raft.receive_durable(3);
    append(&mut raft, 1, 1, &[2]);
    raft.persisted(1);
    assert_eq!(raft.durable_on_majority(), None, "figure 8");
    append(&mut raft, 2, 2, &[TERM, TERM]);
    assert_eq!(raft.durable_on_majority(), None, "it is not synced");
    raft.persisted(2);
    assert_eq!(raft.durable_on_majority(), Some(3));

    raft.adopt_term(NOW, TERM + 1, &mut Effects::default());
    append(&mut raft, 2, 2, &[TERM + 1]);
    raft.persisted(3);
    assert_eq!(raft.durable_on_majority(), None, "this leader has announced nothing");
}
