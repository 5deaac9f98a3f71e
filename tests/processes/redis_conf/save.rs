//! The jobs that have backed up Redis: SAVE or BGSAVE, and a copy of the file.

use std::fs;

use super::{DUMP, await_condition, await_end_of, by_file, health, outcome, restart, start};
use crate::common::client::ask;
use crate::common::cluster::Cluster;
use crate::common::{SOON, eventually, shared};
use crate::real_redis::Program;

#[test]
fn redis_loads_what_save_and_bgsave_write_and_its_own_file_stays() {
    let _shared = shared();
    let mut cluster = Cluster::new(1, &[]);
    let dir = cluster.scratch.path().to_owned();
    fs::write(dir.join("dump.rdb"), DUMP).unwrap();
    let mut client = start(&mut cluster, "");
    await_condition(&cluster.nodes[0], &["dump_stale", "dump.rdb", "old"]);
    for lines in [&["SAVE"][..], &["BGSAVE"], &["MULTI", "BGSAVE", "EXEC"]] {
        let count = ask(&mut client, "INCR counter").number().unwrap().to_string();
        lines.iter().for_each(|line| assert_eq!(ask(&mut client, line).error(), None));
        eventually("its end", SOON, || {
            (client.info("rdb_bgsave_in_progress") == "0").then_some(())
        });
        assert_eq!(client.info("rdb_changes_since_last_save"), "0");
        let [own, name] = ["dir", "dbfilename"]
            .map(|it| ask(&mut client, &format!("CONFIG GET {it}")).items()[1].text());
        for program in Program::all() {
            let copy = tempfile::tempdir().unwrap();
            fs::copy(dir.join(&own).join(&name), copy.path().join("dump.rdb")).unwrap();
            program.start_in(copy, &[]).wait_for("GET counter", &count);
        }
    }
    await_end_of(&cluster.nodes[0], "dump_stale");
    assert!(ask(&mut restart(&mut cluster, ""), "SAVE").is_ok());
    assert_eq!(fs::read(dir.join("dump.rdb.redis")).unwrap(), DUMP);
    assert!(!dir.join("dump.rdb.redis-2").exists());
}

#[test]
fn bgsave_has_the_state_before_the_next_command_and_no_older_aof_replaces_it() {
    let _shared = shared();
    let mut cluster = Cluster::new(1, &[]);
    let (dir, mut client) = (cluster.scratch.path().to_owned(), start(&mut cluster, ""));
    client.set("key", "saved");
    // The save must wait for the node's own snapshot.
    client.pipeline(&[vec!["BGREWRITEAOF"], vec!["BGSAVE"], vec!["FLUSHALL"]]).unwrap();
    eventually("the file", SOON, || dir.join("dump.rdb").exists().then_some(()));
    cluster.nodes[0].kill();
    fs::remove_dir_all(dir.join("nodesync-data")).unwrap();
    fs::write(dir.join("appendonly.aof"), "").unwrap();
    let (code, said) = outcome(by_file(&cluster, "appendonly yes"));
    assert!(code == Some(78) && said.contains("may be outdated"), "{said}");
    assert_eq!(start(&mut cluster, "").get("key").as_deref(), Some("saved"));
}

#[test]
fn a_save_that_fails_says_so_and_leaves_the_former_file() {
    let _shared = shared();
    let mut cluster = Cluster::new(1, &[]);
    let (dump, mut client) = (cluster.scratch.path().join("dump.rdb"), start(&mut cluster, ""));
    assert!(ask(&mut client, "SAVE").is_ok());
    let before = (fs::read(&dump).unwrap(), ask(&mut client, "LASTSAVE"));
    // No RDB file holds a node's indexes.
    assert!(ask(&mut client, "FT.CREATE i SCHEMA t TAG").is_ok());
    assert_eq!(ask(&mut client, "BGSAVE"), *"Background saving started");
    await_condition(&cluster.nodes[0], &["save_failed", "cannot save dump.rdb"]);
    assert!(!health(&mut client).contains("snapshot_failed"));
    assert_eq!(client.info("rdb_last_bgsave_status"), "err");
    assert!(ask(&mut client, "SAVE").error().is_some());
    assert_eq!((fs::read(&dump).unwrap(), ask(&mut client, "LASTSAVE")), before);
    assert!(ask(&mut client, "FT.DROPINDEX i").is_ok() && ask(&mut client, "SAVE").is_ok());
    assert_eq!(client.info("rdb_last_bgsave_status"), "ok");
}

#[test]
fn a_follower_saves_each_acknowledged_write_and_needs_a_majority() {
    let _shared = shared();
    let dir = tempfile::tempdir().unwrap();
    let dump = dir.path().join("dump.rdb");
    let mut cluster = Cluster::start(2, &["--dump-file", dump.to_str().unwrap()]);
    cluster.nodes[1].resp().set("key", "latest");
    let mut follower = cluster.nodes[0].resp();
    assert!(ask(&mut follower, "CONFIG SET maxmemory 1").is_ok());
    assert_eq!(ask(&mut follower, "SAVE"), *"OK");
    assert!(String::from_utf8_lossy(&fs::read(&dump).unwrap()).contains("latest"));
    cluster.nodes[1].kill();
    assert!(ask(&mut follower, "SAVE").error().is_some());
}

#[test]
fn shutdown_save_writes_the_file_and_a_new_cluster_beside_it_keeps_and_names_it() {
    let _shared = shared();
    let mut cluster = Cluster::new(2, &[]);
    let (dir, mut client) = (cluster.scratch.path().to_owned(), start(&mut cluster, ""));
    let _ =
        client.pipeline(&[vec!["BGSAVE"], vec!["SET", "key", "latest"], vec!["SHUTDOWN", "SAVE"]]);
    let saved = fs::read(dir.join("dump.rdb")).unwrap();
    assert!(String::from_utf8_lossy(&saved).contains("latest"));
    let address = ("127.0.0.1", cluster.nodes[0].port);
    eventually("its end", SOON, || std::net::TcpStream::connect(address).err());
    cluster.nodes[0].kill();

    fs::remove_dir_all(dir.join("nodesync-data")).unwrap();
    cluster.nodes[1].start();
    let peers = format!("peers 127.0.0.1:{}", cluster.nodes[1].port);
    assert!(ask(&mut start(&mut cluster, &peers), "SAVE").is_ok());
    await_condition(&cluster.nodes[0], &["data_not_loaded", "dump.rdb.unloaded"]);
    assert_eq!(fs::read(dir.join("dump.rdb.unloaded")).unwrap(), saved);
}
