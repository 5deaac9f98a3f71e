//! RedisShake's scan copies a cluster to Redis with the settings that the manual gives. No package
//! registry has the program, so the tests need a `redis-shake` in `PATH`.

use std::fs;
use std::process::{Command, Stdio};

use super::real_redis::Redis;
use crate::common::client::ask;
use crate::common::cluster::{Cluster, Node};
use crate::common::groups::Groups;
use crate::common::{shared, skip, tool};

const DATABASES: [u8; 3] = [0, 1, 5];

const WRITES: [&str; 6] = [
    "SET string v EX 3600",
    "HSET hash f v",
    "RPUSH list a b",
    "SADD set a b",
    "ZADD zset 1 a",
    "XADD stream * f v",
];

/// Starts the target of the copies, if Redis and RedisShake are both there.
fn start_target() -> Option<Redis> {
    // Without a configuration the program only complains.
    if Command::new("redis-shake").output().is_err() {
        skip("redis-shake");
        return None;
    }
    Redis::start(&[])
}

fn fill(source: &Node) {
    let mut client = source.resp();
    for database in DATABASES {
        assert!(ask(&mut client, &format!("SELECT {database}")).is_ok());
        for write in WRITES {
            assert_eq!(ask(&mut client, write).error(), None, "{write}");
        }
    }
}

/// Empties the target, and scans the source into it. `options` are further lines of `scan_reader`.
fn scan(source: &Node, target: &Redis, options: &str) {
    target.call("FLUSHALL");
    let (from, to) = (source.port, target.port.number);
    let settings = format!(
        "[scan_reader]\naddress = '127.0.0.1:{from}'\n{options}\n\
         [redis_writer]\naddress = '127.0.0.1:{to}'\n"
    );
    let scratch = tempfile::tempdir().unwrap();
    fs::write(scratch.path().join("scan.toml"), settings).unwrap();
    let mut command = Command::new("redis-shake");
    command.arg("scan.toml").current_dir(&scratch).stdout(Stdio::piped()).stderr(Stdio::piped());
    let (code, log, errors) = tool::result_of(tool::output_of(command.spawn().unwrap()));
    assert_eq!(code, Some(0), "{log}{errors}");
}

#[track_caller]
fn assert_equal(source: &Node, target: &Redis) {
    let (from, to) = (source.port, target.port.number);
    let (code, report, errors) = tool::run(&format!("compare --node {from} --with 127.0.0.1:{to}"));
    assert_eq!(code, Some(0), "{report}{errors}");
}

#[test]
fn a_scan_with_dbs_copies_all_databases_of_two_groups() {
    let _shared = shared();
    let Some(target) = start_target() else { return };
    let groups = Groups::halved([1, 1], &[]);
    let source = groups.node(1);
    fill(source);

    // The manual warns of this: after `cluster_enabled:1` the program assumes one database.
    scan(source, &target, "");
    let keyspace = target.call("INFO keyspace").text();
    assert!(keyspace.contains("db0:") && !keyspace.contains("db1:"), "{keyspace}");

    scan(source, &target, &format!("dbs = {DATABASES:?}"));
    assert_equal(source, &target);
}

#[test]
fn without_cluster_mode_a_scan_finds_the_databases_itself() {
    let _shared = shared();
    let Some(target) = start_target() else { return };
    let cluster = Cluster::start(1, &["--cluster-enabled=no"]);
    fill(&cluster.nodes[0]);
    scan(&cluster.nodes[0], &target, "");
    assert_equal(&cluster.nodes[0], &target);
}
