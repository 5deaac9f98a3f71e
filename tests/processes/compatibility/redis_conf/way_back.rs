//! The way back to the server that a node has replaced, and a second move after it.

use std::fs;

use tempfile::TempDir;

use super::{await_condition, by_file, health, outcome, start};
use crate::common::client::ask;
use crate::common::cluster::Cluster;
use crate::common::tool::run;
use crate::common::{SOON, eventually, shared};
use crate::compatibility::real_redis::{Program, Redis};
use crate::compatibility::transfer::sample::{LATER, LIBRARY, assert_equal, say};

/// Ends a server. Returns its directory, and the line of a redis.conf that names it.
fn end(redis: Redis) -> (TempDir, String) {
    drop(redis.process);
    let line = format!("dir {:?}\n", redis.dir.path());
    (redis.dir, line)
}

/// Runs a server in this directory for some commands.
fn run_in(dir: TempDir, program: &Program, lines: &str) -> (TempDir, String) {
    let redis = program.start_in(dir, &[]);
    say(&mut redis.resp(), lines);
    end(redis)
}

#[test]
fn the_replaced_server_loads_the_saved_file_or_the_log_warns() {
    let _shared = shared();
    for program in Program::all().into_iter().chain(Program::before_7()) {
        let (dir, text) = run_in(tempfile::tempdir().unwrap(), &program, "HSET h f 1, SAVE");
        let mut cluster = Cluster::new(1, &[]);
        let client = &mut start(&mut cluster, &text);
        let node = &mut cluster.nodes[0];
        // The second save no longer finds the server's file under its first name.
        say(client, "SAVE, XADD s 1 a 1, XGROUP CREATE s g 0, XREADGROUP GROUP g c STREAMS s >");
        let expire = format!("HPEXPIREAT h {LATER} FIELDS 1 f");
        if program.has_field_expiries() {
            say(client, &expire);
        }
        say(client, "SAVE");
        let copy = tempfile::tempdir().unwrap();
        fs::copy(dir.path().join("dump.rdb"), copy.path().join("dump.rdb")).unwrap();
        assert_equal(node.port, program.start_in(copy, &[]).port.number);
        assert!(!node.log().contains("the saved file"), "{}", node.log());

        let cause = if program.has_field_expiries() {
            say(client, "JSON.SET document $ 1");
            "in the saved file: a server without their modules refuses it"
        } else if program.is_at_least(7, 0) {
            say(client, &expire);
            "replaced server refuses the saved file: it has version 12 because of h: the expiries"
        } else {
            assert_eq!(client.call(&["FUNCTION", "LOAD", LIBRARY]).unwrap(), *"lib");
            "replaced server refuses the saved file: it has version 10 because of the library lib"
        };
        say(client, "SAVE");
        node.stop();
        assert!(node.log().contains(cause), "{}", node.log());
    }
}

#[test]
fn an_aof_without_rdb_data_shows_a_redis_before_7_by_its_layout() {
    let _shared = shared();
    let set = "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n";
    let mut cluster = Cluster::new(1, &[]);
    fs::write(cluster.scratch.path().join("appendonly.aof"), set).unwrap();
    say(&mut start(&mut cluster, "appendonly yes"), "SAVE");
    assert!(fs::read(cluster.scratch.path().join("dump.rdb")).unwrap().starts_with(b"REDIS0009"));
}

#[test]
fn a_node_that_knows_no_server_warns_until_it_gets_a_file_of_it() {
    let _shared = shared();
    let mut cluster = Cluster::new(1, &[]);
    let client = &mut start(&mut cluster, "save 60 1");
    say(client, &format!("HSET h f 1, HPEXPIREAT h {LATER} FIELDS 1 f, SAVE"));
    for program in Program::all().into_iter().filter(Program::has_field_expiries) {
        let (dir, _) = run_in(tempfile::tempdir().unwrap(), &program, "SAVE");
        let (dump, own) = (dir.path().join("dump.rdb"), cluster.scratch.path().join("dump.rdb"));
        fs::copy(&dump, own.with_added_extension("redis")).unwrap();
        say(client, "SAVE");
        fs::copy(own, dump).unwrap();
        assert_equal(cluster.nodes[0].port, program.start_in(dir, &[]).port.number);
    }
    cluster.nodes[0].stop();
    assert!(cluster.nodes[0].log().contains("--rdb-for valkey-9"), "{}", cluster.nodes[0].log());
}

#[test]
fn a_node_serves_its_data_only_on_request_once_redis_has_run_in_its_place_again() {
    let _shared = shared();
    let Some(program) = Program::on_path() else { return };
    let (dir, text) = run_in(tempfile::tempdir().unwrap(), &program, "SET key first, SAVE");
    let mut cluster = Cluster::new(1, &[]);
    say(&mut start(&mut cluster, &text), "SET key node, SAVE");
    cluster.nodes[0].stop();
    let (dir, _) = run_in(dir, &program, "APPEND key +redis, SAVE");

    let (code, said) = outcome(by_file(&cluster, &text));
    assert!(code == Some(78) && said.contains("after this node's last write"), "{said}");
    let (file, port) = (cluster.scratch.path().join("redis.conf"), cluster.nodes[0].port);
    let check = format!("config check {} --port {port}", file.display());
    assert_eq!(run(&check).0, Some(78));
    let (code, said, _) = run(&format!("{check} --preload="));
    assert!(code == Some(0) && said.contains("It lacks the data in"), "{said}");

    let mut client = start(&mut cluster, &format!("{text}preload \"\""));
    assert_eq!(client.get("key").as_deref(), Some("node"));
    await_condition(&cluster.nodes[0], &["data_not_loaded", "dump.rdb.unloaded"]);
    assert!(!health(&mut client).contains("dump_stale"));
    cluster.nodes[0].stop();

    fs::remove_dir_all(dir.path().join("nodesync-data")).unwrap();
    assert_eq!(start(&mut cluster, &text).get("key").as_deref(), Some("node+redis"));
}

#[test]
fn a_later_aof_raises_a_condition() {
    let _shared = shared();
    let mut cluster = Cluster::new(1, &[]);
    let aof = cluster.scratch.path().join("appendonly.aof");
    let set = "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n";
    fs::write(&aof, set).unwrap();
    assert!(ask(&mut start(&mut cluster, "appendonly yes"), "SET k node").is_ok());
    cluster.nodes[0].stop();
    let stopped_at = std::time::SystemTime::now();
    // The clock of the file system is coarse.
    eventually("a later time", SOON, || {
        fs::write(&aof, set.repeat(2)).unwrap();
        (aof.metadata().unwrap().modified().unwrap() > stopped_at).then_some(())
    });
    start(&mut cluster, "appendonly yes");
    await_condition(&cluster.nodes[0], &["data_not_loaded", "appendonly.aof"]);
}
