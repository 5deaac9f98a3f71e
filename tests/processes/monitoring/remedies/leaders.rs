//! Leaders that are missing, unsteady or distant.

use std::time::Duration;

use super::Kind;
use super::members::on_controlled_disks;
use super::raised::{Ended, Raised, cluster, started, succeed, write_kept};
use crate::cluster::links::{Way, command};
use crate::cluster::preload::{delay_syncs, stall_syncs};
use crate::common::cluster::Cluster;

pub fn mend_the_disks_that_stall_the_election(kind: Kind) -> Option<Ended> {
    let mut cluster = started(on_controlled_disks(&[]));
    let [one, other, leader] = &mut cluster.nodes[..] else { unreachable!() };
    // A vote counts only once it is durable.
    [&one, &other].into_iter().for_each(|node| stall_syncs(node, ""));
    leader.kill();
    let raised = Raised::at(one, kind, "check the disks");
    [&one, &other].into_iter().for_each(|node| delay_syncs(node, 0));
    leader.start();
    raised.ends(one)
}

pub fn let_the_member_stay_sound(kind: Kind) -> Option<Ended> {
    let mut cluster = cluster(3, &[]);
    let [middle, high] = [1, 2].map(|at| cluster.nodes[at].port);
    for _ in 0..2 {
        cluster.start_all();
        cluster.wait_until_led_by(high);
        cluster.nodes[2].kill();
        cluster.wait_until_led_by(middle);
    }
    let raised = Raised::at(&cluster.nodes[1], kind, "takes the lead by itself");
    let cause = format!("{middle} keeps the lead: {high} has lost it repeatedly");
    assert!(raised.cause.starts_with(&cause), "{}", raised.cause);
    cluster.start_all();
    cluster.wait_until_led_by(high);
    raised.ends(&cluster.nodes[1])
}

pub fn end_the_cause_of_the_elections(kind: Kind) -> Option<Ended> {
    let cluster = cluster(3, &[]);
    let [low, middle, high] = [0, 1, 2].map(|at| cluster.nodes[at].port);
    for (state, leader) in [("on", middle), ("off", high)].repeat(5) {
        succeed(&format!("member maintenance {high} {state} --node {low}"));
        cluster.wait_until_led_by(leader);
    }
    let raised = Raised::at(&cluster.nodes[0], kind, "ends once the elections are that old");
    raised.ends_within(&cluster.nodes[0], Duration::from_secs(11 * 60))
}

pub fn make_the_distant_leader_a_standby(kind: Kind) -> Option<Ended> {
    let mut cluster = Cluster::new(3, &[]);
    let ports: Vec<u16> = cluster.nodes.iter().map(|node| node.port).collect();
    let ways: Vec<Way> = ports.iter().map(|it| Way::to(*it, Duration::from_millis(50))).collect();
    for (at, node) in cluster.nodes.iter_mut().enumerate() {
        let distant = if at == 2 { 0..2 } else { 2..3 };
        node.start_by(command(node, &ports[distant.clone()], &ways[distant]));
    }
    cluster.wait_until_ready();
    let near = &cluster.nodes[0];
    write_kept(&mut near.resp());
    let raised = Raised::at(near, kind, "add a voter near");
    let mut new = Cluster::new(1, &["--id=1", &format!("--join=127.0.0.1:{}", near.port)]);
    new.start_all();
    succeed(&format!("member promote 1 --node {}", near.port));
    raised.run("nodesync member demote", &[]);
    raised.ends(near)
}
