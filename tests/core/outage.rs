//! A write that reaches a leader which hears no majority.

use std::time::Duration;

use nodesync::replica::detector::Liveness;
use nodesync::replica::{Alarm, HardState, Input, Recovered, Standing};
use nodesync::types::{Index, Rejected};

use super::test_replica::{PEER, TestReplica, VOTER};

/// That leader, and the end of its log before the write.
fn leader_with_a_waiting_write() -> (TestReplica, Index) {
    let hard =
        HardState { standing: Standing::Voter { founders: [].into() }, ..HardState::default() };
    let mut node = TestReplica::leader(Recovered { hard, ..Recovered::default() });
    for peer in [VOTER, PEER] {
        node.step(Input::Peer { peer, liveness: Liveness::Suspected });
    }
    let (id, last) = (node.replica.next_request(), node.replica.status().last);
    node.step(Input::Propose { id, commands: vec![0].into() });
    assert!(node.replica.is_leader() && node.refused.is_empty());
    (node, last)
}

#[test]
fn it_is_certainly_not_done_if_the_silence_lasts() {
    let (mut node, _) = leader_with_a_waiting_write();
    node.now += Duration::from_secs(10);
    node.raise(Alarm::Heartbeat);
    assert_eq!(node.refused, [Rejected::NoQuorum.into()]);
}

#[test]
fn it_enters_the_log_once_a_majority_is_heard_again() {
    let (mut node, last) = leader_with_a_waiting_write();
    node.step(Input::Peer { peer: VOTER, liveness: Liveness::Alive });
    assert_eq!(node.replica.status().last, last + 1);
}
