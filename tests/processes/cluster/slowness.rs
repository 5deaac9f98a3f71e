//! Nodes that pause or keep crashing, with the default timeouts.

use std::thread::sleep;
use std::time::Duration;

use rustix::process::Signal;

use crate::common::cluster::{Cluster, Node};
use crate::common::counting::{Counter, Counting};
use crate::common::{SOON, eventually, shared, tool};
use crate::web::get;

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

#[test]
fn status_and_page_say_why_a_crashing_node_waits_for_the_lead() {
    let _shared = shared();
    let mut cluster = Cluster::start(3, &[]);
    let [middle, high] = [1, 2].map(|at| cluster.nodes[at].port);
    for _ in 0..2 {
        cluster.wait_until_led_by(high);
        cluster.nodes[2].kill();
        cluster.wait_until_led_by(middle);
        if cluster.nodes[1].resp().info(&format!("raft_node{high}")).contains("takeover_penalty") {
            break;
        }
        cluster.nodes[2].start();
    }
    let cause = format!("{middle} keeps the lead: {high} has lost it repeatedly");
    let status = tool::run(&format!("status --node 127.0.0.1:{middle}")).1;
    assert!(status.contains(&cause), "{status}");
    assert!(get(middle, "/api/status", "").1.contains(&cause));
    cluster.nodes[2].start();
    cluster.wait_until_ready();
    assert!(!get(middle, "/api/status", "").1.contains("takeover_delayed"));
}
