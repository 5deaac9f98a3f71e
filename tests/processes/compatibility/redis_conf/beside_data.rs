//! No new node serves empty beside data without saying so.

use std::fs;

use super::{DUMP, await_condition, await_end_of, by_file, outcome, start};
use crate::common::cluster::Cluster;
use crate::common::shared;
use crate::common::tool::{command, run};

#[test]
fn with_its_own_flags_it_starts_empty_and_names_the_file_until_that_is_gone() {
    let _shared = shared();
    // The image's variables name a directory inside of Redis's volume.
    for place in ["dump.rdb", "../dump.rdb"] {
        let mut cluster = Cluster::new(1, &[]);
        let node = &mut cluster.nodes[0];
        fs::create_dir(&node.dir).unwrap();
        fs::write(node.dir.join(place), DUMP).unwrap();
        node.start();
        node.wait_until_ready();
        node.kill();
        node.start();
        node.wait_until_ready();
        assert_eq!(node.resp().get("counter"), None);
        await_condition(node, &["data_not_loaded", "dump.rdb", "nodesync import"]);
        fs::remove_file(node.dir.join(place)).unwrap();
        await_end_of(node, "data_not_loaded");
    }
}

#[test]
fn a_dir_with_its_other_meaning_is_refused_with_a_command_that_works() {
    let _shared = shared();
    let mut cluster = Cluster::new(1, &[]);
    let (dir, port) = (cluster.scratch.path().display().to_string(), cluster.nodes[0].port);
    start(&mut cluster, "").set("counter", "100");
    assert_eq!(run(&format!("backup --node {port} {dir}/backup")).0, Some(0));
    cluster.nodes[0].stop();
    assert_eq!(run(&format!("restore {dir}/backup {port} --dir {dir}/restored")).0, Some(0));
    fs::write(format!("{dir}/node.toml"), format!("port = {port}\ndir = {dir:?}")).unwrap();
    fs::write(format!("{dir}/redis.conf"), format!("port {port}\ndir {dir}/restored")).unwrap();
    for line in [format!("--config {dir}/node.toml"), format!("{dir}/redis.conf")] {
        let (code, _, said) = run(&format!("config check {line}"));
        assert_eq!((code, run(&line).0), (Some(78), Some(78)), "{said}");
        let mut advised = command(&line);
        advised.envs(said.split(' ').filter_map(|word| word.split_once('=')));
        cluster.nodes[0].start_by(advised);
        cluster.nodes[0].wait_until_ready();
        assert_eq!(cluster.nodes[0].resp().get("counter").as_deref(), Some("100"));
        cluster.nodes[0].stop();
    }
}

#[test]
fn data_in_the_other_format_and_one_shard_of_several_are_refused() {
    let _shared = shared();
    let mut cluster = Cluster::new(1, &[]);
    let dir = cluster.scratch.path().to_owned();
    fs::write(dir.join("dump.rdb"), DUMP).unwrap();
    let (code, said) = outcome(by_file(&cluster, "appendonly yes"));
    assert!(code == Some(78) && said.contains("--preload dump.rdb"), "{said}");

    let nodes = |other: &str| {
        let own = "a 127.0.0.1:1@10001 myself,master - 0 0 1 connected 0-8191";
        let text =
            format!("{own}\nb 127.0.0.1:2@10002 {other}\nvars currentEpoch 2 lastVoteEpoch 0\n");
        fs::write(dir.join("nodes.conf"), text).unwrap();
    };
    nodes("master - 0 0 2 connected 8192-16383");
    let (code, said) = outcome(by_file(&cluster, "cluster-enabled yes"));
    assert!(code == Some(78) && said.contains("several masters"), "{said}");
    nodes("slave a 0 0 1 connected");
    assert_eq!(start(&mut cluster, "cluster-enabled yes").get("counter").as_deref(), Some("100"));
}

#[test]
fn a_dump_without_keys_is_no_data() {
    let _shared = shared();
    let mut cluster = Cluster::new(1, &[]);
    let dump = b"REDIS0009\xfa\x09redis-ver\x057.0.0\xff\0\0\0\0\0\0\0\0";
    fs::write(cluster.scratch.path().join("dump.rdb"), dump).unwrap();
    assert!(!super::health(&mut start(&mut cluster, "appendonly yes")).contains("data_not_loaded"));
}
