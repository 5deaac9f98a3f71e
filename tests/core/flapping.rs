//! The penalty of a node that keeps losing the lead.

use std::time::Duration;

use nodesync::replica::{Alarm, HardState, Heartbeat, Message, Recovered, Standing};
use nodesync::types::NodeId;

use super::test_replica::{LEADER, PEER, TestReplica, VOTER};

fn follow(node: &mut TestReplica, leader: NodeId) {
    let heartbeat = Heartbeat { leader: Some(leader), ..Heartbeat::default() };
    node.hear(leader, node.replica.status().term + 1, Message::Heartbeat(heartbeat));
}

/// The penalty of the highest node, in seconds. The one that makes way for it never has any.
fn penalty(node: &TestReplica) -> u64 {
    let peers = node.replica.status().peers;
    assert_eq!(peers[0].takeover_penalty, Duration::ZERO);
    peers[1].takeover_penalty.as_secs()
}

#[test]
fn the_penalty_doubles_from_the_second_loss_on_up_to_a_bound_and_decays() {
    let standing = Standing::Voter { founders: [].into() };
    let hard = HardState { standing, ..HardState::default() };
    let mut node = TestReplica::new(VOTER, Recovered { hard, ..Recovered::default() });
    let growing = [(); 9].map(|()| {
        follow(&mut node, LEADER);
        follow(&mut node, PEER);
        penalty(&node)
    });
    assert_eq!(growing, [0, 4, 8, 16, 32, 64, 128, 128, 128]);
    assert_eq!(node.replica.status().recent_elections, 18);
    let decaying = [255, 1, 256, 256, 256, 256, 256].map(|seconds| {
        node.now += Duration::from_secs(seconds);
        node.raise(Alarm::Heartbeat);
        penalty(&node)
    });
    assert_eq!(decaying, [128, 64, 32, 16, 8, 4, 0]);
    assert_eq!(node.replica.status().recent_elections, 0);
}
