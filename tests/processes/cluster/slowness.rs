//! Nodes that pause, with the default timeouts.

use std::thread::sleep;
use std::time::Duration;

use rustix::process::Signal;

use crate::common::cluster::{Cluster, Node};
use crate::common::counting::{Counter, Counting};
use crate::common::{SOON, eventually, shared};

const PAUSE: Duration = Duration::from_millis(600);

fn pause(node: &Node) {
    node.signal(Signal::STOP);
    sleep(PAUSE);
    node.signal(Signal::CONT);
}

fn election_timeout(node: &Node) -> Duration {
    Duration::from_millis(node.info_number("raft_current_election_timeout_ms"))
}

#[test]
fn clients_wait_through_the_pauses_of_a_needed_follower() {
    let _shared = shared();
    let mut cluster = Cluster::start(3, &[]);
    cluster.nodes[0].kill();
    let (follower, leader) = (&cluster.nodes[1], &cluster.nodes[2]);
    let first_term = leader.info_number("raft_current_term");
    let counting = Counting::start(leader, 2, &[Counter::STRING]);
    for _ in 0..6 {
        pause(follower);
        follower.resp().set("resumed", "yes");
    }
    counting.finish(leader);
    assert!(election_timeout(leader) > PAUSE);
    assert!(leader.info_number("raft_current_term") <= first_term + 4);
}

#[test]
fn a_given_election_timeout_does_not_grow_even_if_it_equals_the_default() {
    let _shared = shared();
    let mut cluster = Cluster::new(4, &[]);
    let file = cluster.scratch.path().join("nodesync.toml");
    std::fs::write(&file, "election-timeout = 300\n").unwrap();
    cluster.nodes[0].flags.push("--election-timeout=300".into());
    cluster.nodes[1].env.push(("NODESYNC_ELECTION_TIMEOUT", "300".into()));
    cluster.nodes[2].flags.push(format!("--config={}", file.display()));
    cluster.start_all();
    cluster.nodes.iter().for_each(Node::wait_until_ready);
    cluster.nodes.iter().for_each(pause);
    let has_grown = || (election_timeout(&cluster.nodes[3]) > PAUSE).then_some(());
    eventually("the default timeout grows", SOON, has_grown);
    for node in &cluster.nodes[..3] {
        assert_eq!(election_timeout(node), Duration::from_millis(300), "{:?}", node.flags);
    }
}
