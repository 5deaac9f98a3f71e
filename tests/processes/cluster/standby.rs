//! Standbys: members that serve clients, and on which the voters do not depend.

use super::zones::fields;
use crate::common::client::ask;
use crate::common::cluster::{Cluster, Node, run_to_end};
use crate::common::counting::{Counter, Counting};
use crate::common::groups::{Groups, UPPER, key_in};
use crate::common::{SOON, eventually, shared, tool};
use crate::storage::damage::take_snapshot;

/// A voter, and a standby with a higher port and these flags.
pub fn voter_and_standby(flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::growing(2, &[]);
    cluster.nodes[1].flags.extend(flags.iter().chain(&["--standby=yes"]).map(ToString::to_string));
    cluster.start_all();
    cluster.nodes.iter().for_each(Node::wait_until_ready);
    cluster
}

#[track_caller]
fn change(verb: &str, member: &Node, asked: &Node) {
    let (code, _, err) = tool::run(&format!("member {verb} {} --node {}", member.port, asked.port));
    assert_eq!(code, Some(0), "{err}");
}

#[test]
fn a_standby_serves_its_clients_and_nothing_waits_for_it() {
    let _shared = shared();
    let mut cluster = voter_and_standby(&[]);
    let (mut near, mut far) = (cluster.nodes[0].resp(), cluster.nodes[1].resp());
    near.set("key", "1");
    assert_eq!(ask(&mut near, "WAIT 1 0").number(), Some(1));
    assert_eq!(ask(&mut far, "GET key"), *"1");
    assert!(ask(&mut far, "WITH eventual SET key 2").is_ok());
    assert_eq!(far.info("eventual_write_batches"), "0");
    assert_eq!(ask(&mut far, "EVAL return(redis.call('INCR','key')) 0").number(), Some(3));
    assert_eq!([far.info("raft_role"), far.info("raft_voter")], ["standby", "no"]);
    assert_eq!(ask(&mut near, "MEMBER LIST").items()[1].items()[1], *"standby");
    assert_eq!(fields(&ask(&mut near, "CLUSTER SHARDS"), "role"), ["master", "replica"]);
    let status = format!("status --node {}", cluster.nodes[0].port);
    eventually("it is healthy", SOON, || (tool::run(&status).0 == Some(0)).then_some(()));

    cluster.nodes[1].kill();
    assert_eq!(ask(&mut near, "DEL key").number(), Some(1));
    eventually("the tombstone goes", SOON, || {
        near.set("busy", "1");
        (near.info("tombstones") == "0").then_some(())
    });
    assert_eq!(fields(&ask(&mut near, "SENTINEL REPLICAS mymaster"), "slave-priority"), ["0"]);
    let [voter, standby] = [0, 1].map(|at| cluster.nodes[at].port);
    let (_, advice, _) = tool::run(&format!("member replace {standby} --node {voter}"));
    assert!(advice.ends_with(" --standby yes\n"), "{advice}");
}

#[test]
fn without_voters_a_standby_serves_only_eventual_reads() {
    let _shared = shared();
    let mut cluster = voter_and_standby(&[]);
    let mut far = cluster.nodes[1].resp();
    far.set("key", "1");
    cluster.nodes[0].kill();
    eventually("it notices", SOON, || (far.info("raft_quorum_alive") == "no").then_some(()));
    assert_eq!(ask(&mut far, "WITH eventual GET key"), *"1");
    for line in ["GET key", "SET key 2", "WITH eventual SET key 2"] {
        let reply = ask(&mut far, line);
        assert!(reply.error().is_some_and(|it| it.starts_with("CLUSTERDOWN ")), "{reply:?}");
    }
}

#[test]
fn a_recovered_standby_starts_with_its_usual_flags() {
    let _shared = shared();
    let mut cluster = voter_and_standby(&[]);
    cluster.nodes[1].resp().set("key", "1");
    cluster.nodes[0].kill();
    let standby = &mut cluster.nodes[1];
    standby.stop();
    let (code, _, err) =
        tool::run(&format!("recover --yes {} --dir {}", standby.port, standby.dir.display()));
    assert_eq!(code, Some(0), "{err}");
    standby.start();
    standby.wait_until_ready();
    assert_eq!(ask(&mut standby.resp(), "INCR key").number(), Some(2));
    assert!(standby.log().contains("Ignoring --join"), "{}", standby.log());
}

#[test]
fn a_small_standby_stops_no_write_and_follows_again_with_more_memory() {
    let _shared = shared();
    let cluster = voter_and_standby(&["--maxmemory=8mb"]);
    let (mut near, mut far) = (cluster.nodes[0].resp(), cluster.nodes[1].resp());
    let (value, mut count) = ("x".repeat(1 << 20), 0);
    eventually("the standby stops following", SOON, || {
        count += 1;
        near.set(&format!("key{count}"), &value);
        ask(&mut near, "WAIT 1 1000");
        (far.info("raft_standby_outgrown") == "yes").then_some(())
    });
    near.set("last", "1");
    let (_, status, _) = tool::run(&format!("status --node {}", cluster.nodes[0].port));
    assert!(status.contains("the data exceed its memory"), "{status}");
    eventually("clients avoid it", SOON, || {
        (fields(&ask(&mut near, "CLUSTER SHARDS"), "health") == ["loading", "online"]).then_some(())
    });
    let promoted = ask(&mut far, &format!("MEMBER PROMOTE {}", cluster.nodes[1].port));
    assert!(promoted.error().is_some_and(|it| it.contains("do not fit")), "{promoted:?}");
    assert!(ask(&mut far, "CONFIG SET maxmemory 1gb").is_ok());
    eventually("it follows", SOON, || (ask(&mut far, "GET last") == *"1").then_some(()));
}

#[test]
fn a_new_standby_gets_no_snapshot_that_exceeds_its_memory() {
    join_with_too_little_memory(None);
}

#[test]
fn a_leader_without_tiering_counts_all_data_against_the_memory_of_a_standby() {
    join_with_too_little_memory(Some("--maxdisk=1gb"));
}

fn join_with_too_little_memory(standby_flag: Option<&str>) {
    let _shared = shared();
    let mut cluster = Cluster::growing(2, &[]);
    cluster.nodes[0].start();
    cluster.nodes[0].wait_until_ready();
    let mut near = cluster.nodes[0].resp();
    (0..32).for_each(|number| near.set(&format!("key{number}"), &"x".repeat(1 << 20)));
    take_snapshot(&cluster.nodes[0]);
    cluster.nodes[1].flags.extend(standby_flag.map(String::from));
    cluster.nodes[1].flags.extend(["--standby=yes".into(), "--maxmemory=8mb".into()]);
    cluster.nodes[1].start();
    let status = format!("status --node {}", cluster.nodes[0].port);
    eventually("it says so", SOON, || {
        tool::run(&status).1.contains("the data exceed its memory").then_some(())
    });
    let standby = &mut cluster.nodes[1];
    assert_eq!(standby.resp().info("raft_commit_index"), "0");
    // Without the cluster's users it takes no CONFIG SET.
    standby.stop();
    standby.flags.pop();
    standby.start();
    standby.wait_until_ready();
    assert_eq!(ask(&mut standby.resp(), "DBSIZE").number(), Some(32));
}

#[test]
fn a_new_standby_with_tiering_gets_a_snapshot_only_if_the_fixed_data_fit_its_memory() {
    let _shared = shared();
    let mut cluster = Cluster::growing(3, &["--maxdisk=1gb"]);
    let [voter, early, late] = &mut cluster.nodes[..] else { panic!("three nodes") };
    let flags = ["--standby=yes", "--maxmemory=8mb"].map(String::from);
    voter.start();
    voter.wait_until_ready();
    let mut near = voter.resp();
    (0..32).for_each(|number| near.set(&format!("key{number}"), &"x".repeat(1 << 20)));
    take_snapshot(voter);
    early.flags.extend(flags.clone());
    early.start();
    early.wait_until_ready();
    assert_eq!(ask(&mut early.resp(), "DBSIZE").number(), Some(32));

    // The names of keys never leave the memory.
    let name = "k".repeat(32 << 10);
    (0..1_024).for_each(|number| near.set(&format!("{number}{name}"), "1"));
    take_snapshot(voter);
    early.kill();
    late.flags.extend(flags);
    late.start();
    let status = format!("status --node {}", voter.port);
    eventually("it says so", SOON, || {
        tool::run(&status).1.contains("the data exceed its memory").then_some(())
    });
    assert_eq!(late.resp().info("raft_commit_index"), "0");
}

#[test]
fn a_leader_is_demoted_and_promoted_while_its_clients_write() {
    let _shared = shared();
    // A leader declines its role for 15 election timeouts. The tool would not wait that long.
    let cluster = Cluster::start(3, &["--election-timeout=1500"]);
    let [low, middle, high] = &cluster.nodes[..] else { panic!("three nodes") };
    let counting = Counting::start(high, 4, &[Counter::STRING]);
    assert!(ask(&mut high.resp(), "WITH eventual SET held 1").is_ok());
    change("demote", high, high);
    assert_eq!(high.resp().info("raft_role"), "standby");
    cluster.wait_until_led_by(middle.port);
    assert_eq!(ask(&mut low.resp(), "GET held"), *"1");
    change("promote", high, low);
    cluster.wait_until_led_by(high.port);
    counting.finish(high);
}

#[test]
fn slots_move_while_a_standby_is_down() {
    let _shared = shared();
    let mut groups = Groups::start([2, 1], &[]);
    change("demote", &groups.first.nodes[0], &groups.first.nodes[1]);
    let key = key_in(UPPER, "key");
    groups.first.nodes[0].resp().set(&key, "old");
    groups.first.nodes[0].kill();
    let mut client = groups.second.nodes[0].resp();
    let (code, _, err) =
        tool::run(&format!("slots move 8192-16383 --to 2 --node {}", groups.second.nodes[0].port));
    assert_eq!(code, Some(0), "{err}");
    assert_eq!(client.info("slots_owned"), "8192");
    assert_eq!(ask(&mut client, &format!("SET {key} new GET")), *"old");
    groups.first.nodes[0].start();
    groups.first.nodes[0].wait_until_ready();
    assert_eq!(ask(&mut groups.first.nodes[0].resp(), &format!("WITH eventual GET {key}")), *"new");
}

#[test]
fn a_standby_backs_up_all_groups_although_it_gets_no_claim() {
    let _shared = shared();
    let groups = Groups::start([2, 1], &[]);
    let [standby, voter] = &groups.first.nodes[..] else { panic!("two nodes") };
    change("demote", standby, voter);
    // Without a hold, some write would come between the two entries of each attempt.
    let counting = Counting::start(voter, 4, &[Counter::STRING]);
    let file = groups.first.scratch.path().join("all.backup");
    let (code, _, err) = tool::run(&format!("backup --node {} {}", standby.port, file.display()));
    assert!(code == Some(0) && err.contains("of 2 groups at one instant"), "{err}");
    counting.finish(voter);
}

#[test]
fn a_standby_needs_a_cluster_to_join_and_the_feature_level() {
    let _shared = shared();
    let alone = Cluster::new(1, &["--standby=yes"]);
    let (_, text) = run_to_end(alone.nodes[0].command(), SOON);
    assert!(text.contains("--standby needs --join"), "{text}");

    let mut cluster = Cluster::growing(2, &["--feature-level=8"]);
    cluster.nodes[0].start();
    cluster.nodes[1].flags.push("--standby=yes".into());
    let (code, text) = run_to_end(cluster.nodes[1].command(), SOON);
    assert!(code == Some(78) && text.contains("need feature level 9"), "{text}");
    assert_eq!(ask(&mut cluster.nodes[0].resp(), "MEMBER LIST").items().len(), 1);
}
