//! Failovers of the source, by real Sentinels and by FAILOVER. Neither may act on a node.

use std::fs;
use std::process::{Command, Stdio};

use super::migrate::{address, assert_ends, migrate, replica_of, switch_under_load};
use super::{AT_ONCE, assert_equal, assert_refused, catch_up, empty_cluster, field, follow};
use crate::common::client::{Reply, Resp, ask};
use crate::common::cluster::KillOnDrop;
use crate::common::{Port, SOON, eventually, long, shared};
use crate::compatibility::real_redis::{Program, Redis};

/// Starts a Sentinel. Its quorum is out of reach, so that a loaded machine causes no failover.
pub fn start_sentinel(program: &Program, master: &Redis, further_line: &str) -> Redis {
    let (dir, port) = (tempfile::tempdir().unwrap(), Port::take());
    let file = dir.path().join("sentinel.conf");
    let settings = format!(
        "bind 127.0.0.1\nport {}\nsentinel monitor main 127.0.0.1 {} 9\n\
         sentinel down-after-milliseconds main 1000\nsentinel failover-timeout main 5000\n\
         {further_line}\n",
        port.number, master.port.number
    );
    fs::write(&file, settings).unwrap();
    let mut command = Command::new(&program.path);
    command.arg(file).arg("--sentinel").current_dir(dir.path()).stdout(Stdio::null());
    let process = KillOnDrop(command.spawn().unwrap());
    eventually("the Sentinel listens", SOON, || Resp::connect(port.number).ok());
    let sentinel = Redis { process, port, bus: Port::take(), dir };
    sentinel.call("SENTINEL DEBUG INFO-PERIOD 500 PUBLISH-PERIOD 500 TILT-PERIOD 500");
    sentinel
}

/// `None` if a Sentinel has killed the connection, as it does whenever it reconfigures a server.
fn try_call(server: &Redis, line: &str) -> Option<String> {
    match server.resp().call(&line.split(' ').collect::<Vec<_>>()) {
        Ok(reply @ Reply::Bulk(_)) => Some(reply.text()),
        _ => None,
    }
}

#[track_caller]
fn wait_for_reply(server: &Redis, line: &str, part: &str) {
    eventually(part, SOON, || try_call(server, line).filter(|text| text.contains(part)));
}

fn wait_until_named(sentinels: &[Redis], master: &Redis) {
    for sentinel in sentinels {
        sentinel.wait_for("INFO sentinel", &format!("address={},", address(master)));
    }
}

/// Makes a Sentinel promote the only live replica. It may need several attempts.
fn promote(sentinel: &Redis, replica: &Redis) {
    eventually("the replica is promoted", SOON, || {
        if try_call(replica, "INFO replication")?.contains("role:master") {
            return Some(());
        }
        ask(&mut sentinel.resp(), "SENTINEL FAILOVER main");
        None
    });
}

#[test]
fn a_migration_survives_failovers_by_sentinels_which_never_touch_a_node() {
    let _shared = shared();
    let count = if long() { usize::MAX } else { 1 };
    Program::all().iter().take(count).for_each(migrate_beside_sentinels);
}

fn migrate_beside_sentinels(program: &Program) {
    let (first, cluster) = (program.start(&AT_ONCE), empty_cluster(3, &[]));
    // Sentinel prefers a low priority and assumes 100 for a node. It never promotes priority 0.
    let second = replica_of(&first, program, &["--replica-priority", "200"]);
    let third = replica_of(&first, program, &["--replica-priority", "0"]);
    let (node, mut client) = (&cluster.nodes[0], cluster.nodes[2].resp());
    first.call("RPUSH jobs one");
    follow(node, first.port.number);
    catch_up(node, &first);
    let sentinels = [(); 3].map(|()| start_sentinel(program, &first, ""));
    sentinels.iter().for_each(|it| it.wait_for("INFO sentinel", "slaves=3,sentinels=3"));
    assert!(!ask(&mut client, "CLIENT LIST").text().contains("name=sentinel"));
    second.wait_for("INFO keyspace", "keys=1");

    drop(first);
    sentinels[0].call("SENTINEL SET main quorum 2");
    wait_until_named(&sentinels, &second);
    sentinels[0].call("SENTINEL SET main quorum 9");
    second.call("RPUSH jobs two");
    assert_refused(&mut client, "DEL jobs", "READONLY");
    assert_ends(migrate(node, &second, ""), 0, "caught up");
    assert_equal(node, &second);

    // This time the source lives on as a replica, where a fence would stop no writer.
    wait_for_reply(&third, "LINDEX jobs 1", "two");
    third.call("CONFIG SET replica-priority 200");
    promote(&sentinels[1], &third);
    wait_until_named(&sentinels, &third);
    wait_for_reply(&second, "INFO replication", "master_link_status:up");
    let remedy = format!("use --from-redis {}", address(&third));
    assert_ends(migrate(node, &second, "--switch"), 1, &remedy);
    switch_under_load(node, &third, "");
    assert_eq!(ask(&mut client, "LLEN jobs"), Reply::Integer(2));

    // An empty cluster would obey a Sentinel's REPLICAOF.
    assert_eq!(ask(&mut client, "DEL jobs count"), Reply::Integer(2));
    promote(&sentinels[2], &second);
    wait_for_reply(&third, "INFO replication", "role:slave");
    assert_refused(&mut second.resp(), "RPUSH jobs lost", "NOREPLICAS");
    assert_eq!(ask(&mut client, "RPUSH jobs three"), Reply::Integer(1));
}

#[test]
fn a_sentinel_that_knows_the_port_of_a_node_cannot_use_it() {
    let _shared = shared();
    for program in Program::all() {
        let (source, cluster) = (program.start(&AT_ONCE), empty_cluster(1, &[]));
        let mut client = cluster.nodes[0].resp();
        let known = format!("sentinel known-replica main 127.0.0.1 {}", cluster.nodes[0].port);
        let sentinel = start_sentinel(&program, &source, &known);
        eventually("the Sentinel takes the node for down", SOON, || {
            let replicas = sentinel.call("SENTINEL REPLICAS main");
            replicas.items()[0].items().iter().any(|it| it.text().contains("s_down")).then_some(())
        });
        assert_refused(&mut sentinel.resp(), "SENTINEL FAILOVER main", "NOGOOD");
        assert!(ask(&mut client, "CLIENT SETNAME sentinel-observer-cmd").is_ok());
        assert!(ask(&mut client, "SET k 1").is_ok());
        assert_refused(&mut client, "CLIENT SETNAME sentinel-0123abcd-cmd", "may not manage");
        assert!(client.call(&["PING"]).is_err());
    }
}

#[test]
fn the_failover_command_chooses_a_real_replica() {
    let _shared = shared();
    for program in Program::all() {
        let (source, cluster) = (program.start(&AT_ONCE), empty_cluster(1, &[]));
        let node = &cluster.nodes[0];
        // FAILOVER looks at the replicas in the order in which they have connected.
        follow(node, source.port.number);
        catch_up(node, &source);
        let replica = replica_of(&source, &program, &[]);
        let mut writer = source.resp();
        assert!(ask(&mut writer, "SET k 1").is_ok());
        assert_eq!(ask(&mut writer, "WAIT 2 20000"), Reply::Integer(2));
        catch_up(node, &source);
        source.call("FAILOVER");
        source.wait_for("INFO replication", "no-failover");
        assert_eq!(field(&mut replica.resp(), "role"), "master");
        switch_under_load(node, &replica, "");
        assert_eq!(ask(&mut node.resp(), "GET k").text(), "1");
    }
}
