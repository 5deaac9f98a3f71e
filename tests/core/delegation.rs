//! A leader's own claims, and the proposals that followers delegate to it.

use bytes::Bytes;
use nodesync::commands::{Command, Scripted};
use nodesync::replica::delegation::DELEGATION_TIMEOUT;
use nodesync::replica::{
    Alarm, AppendAck, DelegatedResult, HardState, Heartbeat, Input, Message, ReadId, Recovered,
    Standing, VoteReply, WalRecord,
};
use nodesync::types::{Entry, Payload, Proposal, RequestId, control};

use super::test_replica::{PEER, TestReplica, VOTER};

const READ: ReadId = ReadId(7);

fn leader() -> TestReplica {
    let standing = Standing::Voter { founders: Default::default() };
    let hard = HardState { term: 1, standing, ..HardState::default() };
    TestReplica::leader(Recovered { hard, ..Recovered::default() })
}

fn id(seq: u64) -> RequestId {
    RequestId { node: PEER, boot: 1, seq }
}

fn forward(node: &mut TestReplica, seq: u64, commands: &[u8]) {
    let proposal = Proposal { id: id(seq), floor: 1, commands: commands.to_vec().into() };
    node.hear(PEER, 2, Message::Forward(vec![proposal]));
}

fn commit(node: &mut TestReplica) {
    node.hear(VOTER, 2, Message::AppendAck(AppendAck::Matched(node.replica.status().last)));
}

fn claim(node: &mut TestReplica, keys: &[&[u8]]) {
    let commands = Command::Scripted(Scripted::Claim { keys: keys.to_vec() }).to_vec().into();
    let id = node.replica.next_request();
    node.step(Input::Propose { id, commands });
}

fn replies() -> Vec<u8> {
    Command::Scripted(Scripted::Replies(b"reply")).to_vec()
}

fn finish(node: &mut TestReplica, seq: u64) {
    let result = DelegatedResult { id: id(seq), commands: replies().into(), read: READ };
    node.step(Input::FinishDelegated(Box::new(result)));
}

/// The proposals that the node has appended since the last call.
fn appended(node: &mut TestReplica) -> Vec<(RequestId, Vec<u8>)> {
    let proposal = |record| match record {
        WalRecord::Entry(Entry { payload: Payload::Batch { proposal, .. }, .. }) => {
            Some((proposal.id, proposal.commands.to_vec()))
        }
        _ => None,
    };
    node.persisted.drain(..).filter_map(proposal).collect()
}

#[test]
fn a_leaders_claim_has_no_entry_and_waits_only_for_writes_to_its_keys() {
    let (node, set) = (&mut leader(), |key: &[u8]| Command::set(key, b"v").to_vec());
    forward(node, 1, &set(b"cold"));
    claim(node, &[b"hot"]);
    assert_eq!(node.claimed.len(), 1);
    forward(node, 2, &set(b"hot"));
    assert_eq!(appended(node), [(id(1), set(b"cold"))]);
    claim(node, &[]);
    assert_eq!(appended(node), [(id(2), set(b"hot"))]);

    let write = node.replica.status().last;
    node.claimed.clear();
    claim(node, &[b"hot"]);
    forward(node, 3, &set(b"cold"));
    assert!(node.claimed.is_empty());
    commit(node);
    assert_eq!(node.replica.index_for_claim(&node.claimed[0], 0), write);
    assert_eq!(node.replica.status().pending.0, 0);
}

#[test]
fn delegated_calls_run_once_and_only_their_result_is_logged() {
    let node = &mut leader();
    for copy in [control::DELEGATED, control::DELEGATED, control::RETURNED] {
        forward(node, 1, &copy);
    }
    assert!(appended(node).is_empty());
    finish(node, 1);
    assert_eq!(appended(node), [(id(1), replies())]);
    assert!(node.reads.is_empty());
    commit(node);
    assert_eq!(node.reads, [(READ, node.replica.status().last)]);
    forward(node, 1, &control::DELEGATED);
    assert_eq!(appended(node), [(id(1), control::RETURNED.to_vec())]);
    assert_eq!(node.delegated, [id(1)]);
}

#[test]
fn a_leader_whose_scripts_are_busy_returns_delegated_calls() {
    let node = &mut leader();
    forward(node, 1, &control::DELEGATED);
    node.now += DELEGATION_TIMEOUT;
    // The acknowledgement keeps the leader in office.
    commit(node);
    node.raise(Alarm::Heartbeat);
    finish(node, 1);
    assert_eq!(appended(node), [(id(1), control::RETURNED.to_vec())]);
    assert_eq!(node.reads.len(), 1);
}

#[test]
fn the_scripts_of_a_deposed_leader_do_not_wait_for_their_entries() {
    let node = &mut leader();
    forward(node, 1, &control::DELEGATED);
    forward(node, 2, &control::DELEGATED);
    finish(node, 1);
    node.hear(VOTER, 3, Message::Heartbeat(Heartbeat::default()));
    finish(node, 2);
    assert_eq!((appended(node).len(), node.reads.len()), (1, 2));
}

#[test]
fn a_leader_does_not_run_the_calls_of_its_former_term_again() {
    let node = &mut leader();
    forward(node, 1, &control::DELEGATED);
    finish(node, 1);
    node.hear(VOTER, 3, Message::Heartbeat(Heartbeat::default()));
    node.raise(Alarm::Election);
    node.hear(VOTER, 3, Message::VoteReply(VoteReply { pre: true, granted: true }));
    node.hear(VOTER, 4, Message::VoteReply(VoteReply { pre: false, granted: true }));
    node.hear(VOTER, 4, Message::AppendAck(AppendAck::Matched(node.replica.status().last)));
    assert!(node.replica.is_leader());
    forward(node, 1, &control::DELEGATED);
    assert_eq!(node.delegated, [id(1)]);
}

#[test]
fn the_writes_that_a_claim_holds_back_do_not_keep_out_its_end() {
    let node = &mut leader();
    claim(node, &[b"hot"]);
    let commands: Bytes = Command::set(b"hot", &vec![0; 1 << 20]).to_vec().into();
    while node.refused.is_empty() {
        let id = node.replica.next_request();
        node.step(Input::Propose { id, commands: commands.clone() });
    }
    claim(node, &[]);
    assert_eq!((node.refused.len(), node.claimed.len()), (1, 2));
}
