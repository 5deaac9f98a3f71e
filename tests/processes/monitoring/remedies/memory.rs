//! Memory that is full or nearly full, the limit `maxdisk`, and the quotas of databases.

use super::Kind;
use super::raised::{Ended, Raised, cluster, restart_with, say, started, write_kept};
use crate::cluster::standby::voter_and_standby;
use crate::common::cluster::{Cluster, Node};
use crate::storage::damage::value;

/// Writes keys with a TTL, of about this size together.
fn fill(node: &Node, megabytes: usize) {
    let mut client = node.resp();
    for key in 0..megabytes * 16 {
        let value = value(key, 0).repeat(16);
        let reply = client.call(&["SET", &format!("filler:{key}"), &value, "EX", "3600"]).unwrap();
        assert!(reply.is_ok(), "{reply:?}");
    }
}

fn delete_fillers(node: &Node) {
    let keys = say(node, "KEYS filler:*");
    keys.items().iter().for_each(|key| drop(say(node, &format!("DEL {}", key.text()))));
}

fn say_to_all(cluster: &Cluster, line: &str) {
    cluster.nodes.iter().for_each(|node| drop(say(node, line)));
}

/// Raises the condition with 24 MB of data, by lowering a limit of all members.
fn beyond(flags: &[&str], limit: &str, kind: Kind, advice: &str) -> (Cluster, Raised) {
    let cluster = cluster(3, flags);
    fill(&cluster.nodes[2], 24);
    say_to_all(&cluster, &format!("CONFIG SET {limit}"));
    let raised = Raised::at(&cluster.nodes[0], kind, advice);
    (cluster, raised)
}

pub fn delete_keys(kind: Kind) -> Option<Ended> {
    let (cluster, raised) = beyond(&[], "maxmemory 16mb", kind, "delete keys");
    delete_fillers(&cluster.nodes[0]);
    raised.ends(&cluster.nodes[0])
}

pub fn raise_maxmemory(kind: Kind) -> Option<Ended> {
    let (cluster, raised) = beyond(&[], "maxmemory 16mb", kind, "raise maxmemory");
    say_to_all(&cluster, "CONFIG SET maxmemory 128mb");
    raised.ends(&cluster.nodes[0])
}

pub fn set_maxdisk(kind: Kind) -> Option<Ended> {
    let (cluster, raised) = beyond(&[], "maxmemory 16mb", kind, "set maxdisk at all members");
    say_to_all(&cluster, "CONFIG SET maxdisk 1gb");
    raised.ends(&cluster.nodes[0])
}

/// Raises a condition with a megabyte of data in database 0, by setting a quota.
fn with_quota(quota: &str, kind: Kind, advice: &str) -> (Cluster, Raised) {
    let cluster = cluster(3, &["--maxmemory=64mb"]);
    fill(&cluster.nodes[2], 1);
    say(&cluster.nodes[0], &format!("CONFIG SET maxmemory-quota {quota}"));
    let raised = Raised::at(&cluster.nodes[0], kind, advice);
    (cluster, raised)
}

pub fn delete_keys_of_the_database(kind: Kind) -> Option<Ended> {
    let (cluster, raised) = with_quota("0:800kb", kind, "delete keys there");
    delete_fillers(&cluster.nodes[0]);
    raised.ends(&cluster.nodes[0])
}

pub fn raise_the_quota(kind: Kind) -> Option<Ended> {
    let (cluster, raised) = with_quota("0:800kb", kind, "CONFIG SET");
    say(&cluster.nodes[0], &raised.filled("CONFIG SET", &[("0:SIZE", "0:8mb")]));
    raised.ends(&cluster.nodes[0])
}

pub fn give_the_database_a_policy(kind: Kind) -> Option<Ended> {
    let (cluster, raised) = with_quota("0:800kb", kind, "give it an eviction policy");
    say(&cluster.nodes[0], "CONFIG SET maxmemory-policy 0:volatile-lru");
    raised.ends(&cluster.nodes[0])
}

pub fn lower_the_quotas(kind: Kind) -> Option<Ended> {
    let (cluster, raised) = with_quota("1:40mb,2:40mb", kind, "lower them");
    say(&cluster.nodes[0], &raised.filled("CONFIG SET", &[("LIST", "1:10mb")]));
    raised.ends(&cluster.nodes[0])
}

pub fn raise_maxmemory_for_the_quotas(kind: Kind) -> Option<Ended> {
    let (cluster, raised) = with_quota("1:40mb,2:40mb", kind, "raise maxmemory at all members");
    say_to_all(&cluster, "CONFIG SET maxmemory 128mb");
    raised.ends(&cluster.nodes[0])
}

pub fn set_an_eviction_policy(kind: Kind) -> Option<Ended> {
    let (cluster, raised) = beyond(&[], "maxmemory 16mb", kind, "set an eviction policy");
    say(&cluster.nodes[0], "CONFIG SET maxmemory-policy volatile-lru");
    raised.ends(&cluster.nodes[0])
}

fn near_maxdisk(kind: Kind, advice: &str) -> (Cluster, Raised) {
    let limit = if kind == Kind::MaxdiskLow { "maxdisk 26mb" } else { "maxdisk 20mb" };
    beyond(&["--maxmemory=16mb", "--maxdisk=1gb"], limit, kind, advice)
}

pub fn delete_keys_on_disk(kind: Kind) -> Option<Ended> {
    let (cluster, raised) = near_maxdisk(kind, "delete keys, or raise maxdisk");
    delete_fillers(&cluster.nodes[0]);
    raised.ends(&cluster.nodes[0])
}

pub fn raise_maxdisk(kind: Kind) -> Option<Ended> {
    let (cluster, raised) = near_maxdisk(kind, "raise maxdisk at all members");
    say_to_all(&cluster, "CONFIG SET maxdisk 1gb");
    raised.ends(&cluster.nodes[0])
}

/// A node whose data take more than its process may use.
fn in_a_small_process(kind: Kind, advice: &str) -> (Cluster, Raised) {
    let cluster = cluster(1, &["--maxmemory=1gb"]);
    fill(&cluster.nodes[0], 200);
    say(&cluster.nodes[0], "CONFIG SET process-memory 200mb");
    let raised = Raised::at(&cluster.nodes[0], kind, advice);
    (cluster, raised)
}

pub fn give_the_process_memory(kind: Kind) -> Option<Ended> {
    let (cluster, raised) = in_a_small_process(kind, "give its process more memory");
    say(&cluster.nodes[0], "CONFIG SET process-memory 2gb");
    raised.ends(&cluster.nodes[0])
}

pub fn delete_keys_of_the_small_process(kind: Kind) -> Option<Ended> {
    let (cluster, raised) = in_a_small_process(kind, "give its process more memory");
    delete_fillers(&cluster.nodes[0]);
    raised.ends(&cluster.nodes[0])
}

/// A node refuses a write for this limit, which leaves it far from full.
fn raise_the_limit_of_a_refusal(kind: Kind, flags: &[&str], advice: &str) -> Option<Ended> {
    let mut cluster = cluster(1, flags);
    let node = &mut cluster.nodes[0];
    let write = |node: &Node| node.resp().call(&["SET", "large", &"x".repeat(3 << 20)]).unwrap();
    assert!(write(node).error().is_some_and(|error| error.starts_with("OOM ")));
    let raised = Raised::at(node, kind, advice);
    say(node, "CONFIG SET maxmemory 64mb");
    raised.send(node, "CONFIG RESETSTAT");
    assert!(write(node).is_ok());
    raised.ends(node)
}

pub fn raise_maxmemory_after_a_refusal(kind: Kind) -> Option<Ended> {
    raise_the_limit_of_a_refusal(kind, &["--maxmemory=4mb"], "raise maxmemory")
}

pub fn raise_the_limit_that_the_error_named(kind: Kind) -> Option<Ended> {
    let flags = ["--maxmemory=4mb", "--maxdisk=1gb"];
    raise_the_limit_of_a_refusal(kind, &flags, "raise maxdisk or maxmemory")
}

pub fn give_the_standby_the_limits_of_the_voters(kind: Kind) -> Option<Ended> {
    let mut cluster = voter_and_standby(&["--maxmemory=8mb"]);
    let [voter, standby] = &mut cluster.nodes[..] else { unreachable!() };
    write_kept(&mut voter.resp());
    fill(voter, 24);
    let raised = Raised::at(voter, kind, "the maxmemory and maxdisk of the voters");
    restart_with(standby, &format!("--maxmemory={}", voter.info_number("maxmemory")));
    raised.ends(voter)
}

pub fn start_all_with_the_same_limits(kind: Kind) -> Option<Ended> {
    let mut cluster = Cluster::new(3, &["--maxmemory=256mb", "--maxdisk=1gb"]);
    cluster.nodes[0].flags[..2]
        .clone_from_slice(&["--maxmemory=64mb".into(), "--maxdisk=0".into()]);
    let mut cluster = started(cluster);
    let [small, other, _] = &mut cluster.nodes[..] else { unreachable!() };
    let advice = "start all members with the same value: the lowest one limits the group";
    let first = Raised::at(other, kind, advice);
    assert!(first.cause.contains("has `0` for maxdisk, but"), "{}", first.cause);
    restart_with(small, "--maxdisk=1gb");
    let raised = Raised::at(other, kind, advice);
    assert!(raised.cause.contains("for maxmemory"), "{}", raised.cause);
    restart_with(small, "--maxmemory=256mb");
    raised.ends(other)
}
