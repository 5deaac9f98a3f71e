//! Long messages, which are under way for longer than any time-out.

use std::time::Duration;

use nodesync::replica::{
    Alarm, HardState, Heartbeat, Input, Message, Recovered, RoleName, Standing,
};
use nodesync::types::NodeId;

use super::test_replica::{LEADER, PEER, TestReplica, VOTER};

/// A full member in term 1.
fn member() -> Recovered {
    let standing = Standing::Voter { founders: Default::default() };
    Recovered {
        hard: HardState { term: 1, standing, ..HardState::default() },
        ..Recovered::default()
    }
}

/// Lets 3 s pass, in which only bytes of unfinished messages come from `peer`.
fn hear_bytes(node: &mut TestReplica, peer: NodeId) {
    for _ in 0..60 {
        node.now += Duration::from_millis(50);
        node.step(Input::Heard(peer));
        node.step(Input::Alarm(Alarm::Election));
        node.step(Input::Alarm(Alarm::Heartbeat));
    }
}

#[test]
fn a_follower_waits_for_the_rest_of_a_long_message_and_does_not_campaign() {
    for (peer, role) in [(LEADER, RoleName::Follower), (PEER, RoleName::Candidate)] {
        let mut node = TestReplica::new(VOTER, member());
        let heartbeat = Heartbeat { leader: Some(LEADER), ..Heartbeat::default() };
        node.hear(LEADER, 1, Message::Heartbeat(heartbeat));
        hear_bytes(&mut node, peer);
        assert_eq!(node.replica.status().role, role, "bytes came from {peer}");
    }
}

#[test]
fn the_bytes_of_a_restarted_leader_delay_no_election() {
    // It has lost its directory, or the end of its log. So its heartbeat looks like a late one from
    // before its election.
    for term in [0, 1] {
        let mut node = TestReplica::new(VOTER, member());
        let heartbeat = Heartbeat { leader: Some(LEADER), ..Heartbeat::default() };
        node.hear(LEADER, 1, Message::Heartbeat(heartbeat));
        node.hear(LEADER, term, Message::Heartbeat(Heartbeat::default()));
        hear_bytes(&mut node, LEADER);
        assert_eq!(node.replica.status().role, RoleName::Candidate, "it is in term {term}");
    }
}

#[test]
fn a_leader_counts_a_follower_whose_long_message_is_under_way() {
    let mut leader = TestReplica::leader(member());
    hear_bytes(&mut leader, VOTER);
    assert_eq!(leader.replica.status().role, RoleName::Leader);
}
