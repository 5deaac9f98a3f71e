//! Members that are missing, new, slow or too few.

use std::fs;

use rustix::process::Signal;

use super::raised::{Ended, Raised, cluster, restart, say, started, succeed, write_kept};
use super::{Kind, WAIT};
use crate::backups::backup::for_node;
use crate::backups::flushes::outrun_log;
use crate::cluster::preload::{
    control_clock, control_syncs, delay_syncs, shift_clock, stall_syncs,
};
use crate::common::client::ask;
use crate::common::cluster::{Cluster, Node, patient_client};
use crate::common::{Port, SOON, eventually, tool};
use crate::storage::crash_loop::{self, crash, write_fatal_entry};
use crate::storage::damage::take_snapshot;

/// A cluster of three, whose disks the case can stall.
pub fn on_controlled_disks(flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::new(3, flags);
    cluster.nodes.iter_mut().for_each(control_syncs);
    cluster
}

fn await_answer(node: &Node) {
    eventually("the node answers", SOON, || (!node.readiness().is_empty()).then_some(()));
}

pub fn start_the_member(kind: Kind) -> Option<Ended> {
    let mut cluster = cluster(3, &[]);
    cluster.nodes[0].kill();
    let raised = Raised::at(&cluster.nodes[1], kind, "its process");
    cluster.start_all();
    raised.ends(&cluster.nodes[1])
}

pub fn start_the_majority(kind: Kind) -> Option<Ended> {
    let mut cluster = cluster(3, &[]);
    cluster.nodes[1..].iter_mut().for_each(Node::kill);
    let raised = Raised::at(&cluster.nodes[0], kind, "start them again");
    cluster.start_all();
    raised.ends(&cluster.nodes[0])
}

fn recover(survivor: &Node) {
    let (code, out, errors) = for_node(&["recover", "--yes"], survivor);
    assert_eq!(code, Some(0), "{out}{errors}");
}

fn start_empty(nodes: &mut [Node]) {
    for node in nodes {
        fs::remove_dir_all(&node.dir).unwrap();
        node.start();
    }
}

pub fn recover_from_a_lost_majority(kind: Kind) -> Option<Ended> {
    let mut cluster = cluster(3, &[]);
    cluster.nodes[..2].iter_mut().for_each(Node::kill);
    let raised = Raised::at(&cluster.nodes[2], kind, "are lost, see `nodesync recover`");
    cluster.nodes[2].stop();
    recover(&cluster.nodes[2]);
    start_empty(&mut cluster.nodes[..2]);
    cluster.start_all();
    raised.ends(&cluster.nodes[2])
}

/// A cluster whose first two nodes have started with empty directories.
fn without_two_directories() -> Cluster {
    let mut cluster = cluster(3, &[]);
    cluster.nodes.iter_mut().for_each(Node::kill);
    for node in &cluster.nodes[..2] {
        fs::rename(&node.dir, node.dir.with_extension("own")).unwrap();
    }
    cluster.start_all();
    cluster
}

pub fn recover_the_most_complete_directory(kind: Kind) -> Option<Ended> {
    let mut cluster = without_two_directories();
    let advice = if kind == Kind::Joining { "a majority first" } else { "among the former ones" };
    let raised = Raised::at(&cluster.nodes[2], kind, advice);
    let majority = Raised::at(&cluster.nodes[2], Kind::NoMajority, "stop all nodes");
    cluster.nodes.iter_mut().for_each(Node::stop);
    let [first, second, survivor] = [0, 1, 2].map(|at| cluster.nodes[at].dir.display());
    let dirs = format!("{survivor} {first}.own {second}.own");
    let page = majority.run("nodesync check", &[("DIRS", &dirs)]);
    let (_, named) = page.split_once("Most complete: ").expect(&page);
    let is_named = |node: &Node| named.starts_with(node.dir.to_str().unwrap());
    let best = cluster.nodes.iter().position(is_named).expect(&page);
    cluster.nodes.swap(best, 2);
    let dir = &cluster.nodes[2].dir;
    if dir.with_extension("own").exists() {
        fs::remove_dir_all(dir).unwrap();
        fs::rename(dir.with_extension("own"), dir).unwrap();
    }
    recover(&cluster.nodes[2]);
    start_empty(&mut cluster.nodes[..2]);
    cluster.start_all();
    raised.ends(&cluster.nodes[2])
}

pub fn empty_the_directories_beside_the_recovered_node(kind: Kind) -> Option<Ended> {
    let mut cluster = without_two_directories();
    // The new directories must have met the survivor, or they would simply join it later. Each
    // link has its own time, so the survivor may know of them before they know of it.
    Raised::at(&cluster.nodes[2], kind, "among the former ones");
    for node in &cluster.nodes[..2] {
        eventually("the new directory has heard all members", SOON, || {
            let info = ask(&mut node.resp(), "INFO").text();
            info.contains("raft_waits_for:none").then_some(())
        });
    }
    cluster.nodes[2].stop();
    recover(&cluster.nodes[2]);
    cluster.start_all();
    let raised = Raised::at(&cluster.nodes[0], kind, "start all others with empty directories");
    cluster.nodes[..2].iter_mut().for_each(Node::kill);
    start_empty(&mut cluster.nodes[..2]);
    raised.ends(&cluster.nodes[2])
}

pub fn start_all_new_members(kind: Kind) -> Option<Ended> {
    let mut cluster = Cluster::new(3, &[]);
    cluster.nodes[0].start();
    let raised = Raised::at(&cluster.nodes[0], kind, "start all members");
    raised.ends(&started(cluster).nodes[0])
}

pub fn mend_what_keeps_the_newcomer_out(kind: Kind) -> Option<Ended> {
    let cluster = cluster(3, &[]);
    let members = Vec::from_iter(cluster.nodes.iter().map(|node| node.port));
    let (mut new, absent) = (Cluster::new(1, &[]), Port::take());
    let newcomer = &mut new.nodes[0];
    newcomer.name_peers(&[&members[..], &[absent.number]].concat());
    newcomer.start();
    let raised = Raised::at(newcomer, kind, "mend that");
    assert!(raised.cause.contains("take it out of `peers` and restart"), "{}", raised.cause);
    newcomer.name_peers(&members);
    restart(newcomer);
    raised.ends(newcomer)
}

pub fn wait_for_the_first_leader(kind: Kind) -> Option<Ended> {
    let mut cluster = on_controlled_disks(&[]);
    for node in &mut cluster.nodes[..2] {
        node.start();
        await_answer(node);
        stall_syncs(node, "");
    }
    cluster.start_all();
    let raised = Raised::at(&cluster.nodes[2], kind, "wait");
    cluster.nodes.iter().for_each(|node| delay_syncs(node, 0));
    raised.ends(&started(cluster).nodes[2])
}

/// A member returns, and its disk stalls at the snapshot that it needs.
pub fn wait_for_a_returning_member(kind: Kind) -> Option<Ended> {
    let flags = ["--snapshot-log=64kb", "--segment-size=64kb", "--max-retained-log=0"];
    let mut cluster = started(on_controlled_disks(&flags));
    let [late, others @ ..] = &mut cluster.nodes[..] else { unreachable!() };
    say(late, "FT.CREATE index PREFIX 1 document: SCHEMA text TEXT");
    take_snapshot(late);
    late.stop();
    if kind == Kind::Joining {
        fs::remove_dir_all(&late.dir).unwrap();
    }
    outrun_log(&others[1]);
    others.iter().for_each(take_snapshot);
    // The start needs its disk too, so the stall must begin between the start and the snapshot.
    others.iter().for_each(|node| node.signal(Signal::STOP));
    late.start();
    await_answer(late);
    stall_syncs(late, "");
    others.iter().for_each(|node| node.signal(Signal::CONT));
    let raised = Raised::at(&others[1], kind, WAIT);
    delay_syncs(late, 0);
    raised.ends(late)
}

pub fn mend_the_slow_disks(kind: Kind) -> Option<Ended> {
    // The leader must outlast the stall.
    let cluster = started(on_controlled_disks(&["--election-timeout=3000"]));
    let leader = &cluster.nodes[2];
    let delay_ms = if kind == Kind::Lagging { 2_500 } else { 8_000 };
    cluster.nodes.iter().for_each(|node| delay_syncs(node, delay_ms));
    let write = || leader.resp().send(&["INCR", "late"]).unwrap();
    let raised = Raised::by(leader, kind, "check the members' disks", write);
    assert!(raised.cause.contains("behind the leader"), "{}", raised.cause);
    cluster.nodes.iter().for_each(|node| delay_syncs(node, 0));
    raised.ends(leader)
}

pub fn start_the_member_in_place_of_the_stranger(kind: Kind) -> Option<Ended> {
    let mut cluster = cluster(3, &[]);
    let [member, other, _] = &mut cluster.nodes[..] else { unreachable!() };
    member.stop();
    let dir = member.dir.with_extension("stranger");
    member.start_by(tool::command(&format!(
        "{} --cluster other --dir {}",
        member.port,
        dir.display()
    )));
    member.wait_until_ready();
    let raised = Raised::at(other, kind, "start it with its own data directory");
    restart(member);
    raised.ends(other)
}

pub fn synchronize_the_clocks(kind: Kind) -> Option<Ended> {
    let mut cluster = cluster(3, &[]);
    let [wrong, other, _] = &mut cluster.nodes[..] else { unreachable!() };
    control_clock(wrong);
    shift_clock(wrong, 60);
    restart(wrong);
    let raised = Raised::at(other, kind, "synchronize the clocks");
    assert!(raised.cause.starts_with(&wrong.port.to_string()), "{}", raised.cause);
    shift_clock(wrong, 0);
    raised.ends(other)
}

pub fn end_the_maintenance(kind: Kind) -> Option<Ended> {
    let cluster = cluster(3, &[]);
    say(&cluster.nodes[0], &format!("MEMBER MAINTENANCE {} ON", cluster.nodes[2].port));
    let raised = Raised::at(&cluster.nodes[0], kind, "end it");
    raised.run("nodesync member maintenance", &[]);
    raised.ends(&cluster.nodes[0])
}

pub fn add_a_third_voter(kind: Kind) -> Option<Ended> {
    let mut cluster = cluster(3, &[]);
    let [lost, other, _] = &mut cluster.nodes[..] else { unreachable!() };
    lost.kill();
    succeed(&format!("member replace {} --node {}", lost.port, other.port));
    let raised = Raised::at(other, kind, "start a node with");
    assert_eq!(
        crate::monitoring::health::condition(other, kind.as_str(), 0)["severity"],
        "warning"
    );
    let mut new = Cluster::new(1, &Vec::from_iter(raised.quoted("--join").split(' ')));
    new.start_all();
    raised.ends(other)
}

pub fn promote_the_standby(kind: Kind) -> Option<Ended> {
    let cluster = cluster(3, &[]);
    let (standby, leader) = (&cluster.nodes[0], &cluster.nodes[2]);
    succeed(&format!("member demote {} --node {}", standby.port, leader.port));
    let raised = Raised::at(standby, kind, "member promote");
    raised.run("nodesync member promote", &[]);
    raised.ends(standby)
}

pub fn give_the_crashing_member_memory(kind: Kind) -> Option<Ended> {
    let mut cluster = Cluster::start(3, crash_loop::FLAGS);
    let [small, others @ ..] = &mut cluster.nodes[..] else { unreachable!() };
    let client = &mut patient_client(&others[1]);
    write_fatal_entry(client);
    write_kept(client);
    patient_client(small).get("kept:0");
    small.kill();
    // Only a start that lives long enough answers `status`. Without its peers, this one does.
    others.iter().for_each(|node| node.signal(Signal::STOP));
    (0..2).for_each(|_| crash(small));
    small.start();
    let raised = Raised::at(small, kind, "give it more memory");
    assert!(small.log().contains("give it more memory"));
    others.iter().for_each(|node| node.signal(Signal::CONT));
    raised.ends_within(small, 6 * SOON)
}
