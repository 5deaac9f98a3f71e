//! The jobs that have backed up Redis: SAVE or BGSAVE, and a copy of the file.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use super::{DUMP, await_condition, await_end_of, by_file, health, outcome, restart, start};
use crate::common::client::{Reply, Resp, ask};
use crate::common::cluster::{Cluster, run_to_end};
use crate::common::{SOON, eventually, shared};
use crate::compatibility::real_redis::{Program, Redis};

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
        assert_eq!((Path::new(&own), &*name), (&*dir.canonicalize().unwrap(), "dump.rdb"));
        for program in Program::all() {
            let copy = tempfile::tempdir().unwrap();
            fs::copy(Path::new(&own).join(&name), copy.path().join("dump.rdb")).unwrap();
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
    client.set("key", "unsaved");
    // No temporary file can have a longer name than the target of this link.
    let target = dump.with_file_name("x".repeat(255));
    fs::rename(&dump, &target).unwrap();
    symlink(&target, &dump).unwrap();
    assert_eq!(ask(&mut client, "BGSAVE"), *"Background saving started");
    await_condition(&cluster.nodes[0], &["save_failed", "cannot save dump.rdb"]);
    assert!(!health(&mut client).contains("snapshot_failed"));
    assert_eq!(client.info("rdb_last_bgsave_status"), "err");
    assert!(ask(&mut client, "SAVE").error().is_some());
    assert_eq!((fs::read(&dump).unwrap(), ask(&mut client, "LASTSAVE")), before);
    fs::rename(&target, &dump).unwrap();
    assert!(ask(&mut client, "SAVE").is_ok());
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

/// Lines that make data without a form of Redis, a line that reads it, and a part of the warning.
const OWN_DATA: [(&str, &str, &str); 8] = [
    (
        "BF.RESERVE k 0.0001 1000000|BF.ADD k a|PEXPIREAT k 4102444800000",
        "DUMP k|PEXPIRETIME k",
        "k:",
    ),
    ("SELECT 1|CF.ADD k a", "SELECT 1|DUMP k", "k (database 1):"),
    ("CMS.INITBYDIM k 9 3|CMS.INCRBY k a 7", "CMS.QUERY k a", "Redis refuses it"),
    ("TOPK.RESERVE k 3|TOPK.ADD k a a b", "TOPK.LIST k WITHCOUNT", "Redis refuses it"),
    ("TDIGEST.CREATE k|TDIGEST.ADD k 1 2 9", "TDIGEST.QUANTILE k 0.5 1", "Redis refuses it"),
    (
        "TS.CREATE k|TS.CREATE to|TS.CREATERULE k to AGGREGATION countAll 10|TS.ADD k 1 1",
        "TS.RANGE k - +|TS.RANGE to - + LATEST",
        "countAll",
    ),
    (
        "HSET k t big|FT.CREATE i SCHEMA t TEXT|FT.ALIASADD alias i|FT.SYNUPDATE i g big large",
        "FT.SEARCH alias large",
        "Redis skips its indexes",
    ),
    ("FT.DICTADD words one", "FT.DICTDUMP words", "and dictionaries"),
];

#[test]
fn a_new_node_loads_the_saved_data_that_redis_cannot_and_the_log_warns_of_it() {
    let _shared = shared();
    for (writes, reads, warning) in OWN_DATA {
        let mut cluster = Cluster::new(1, &[]);
        let replies = |client: &mut Resp, lines: &str| -> Vec<Reply> {
            lines.split('|').map(|line| ask(client, line)).collect()
        };
        let mut client = start(&mut cluster, "");
        let written = replies(&mut client, &format!("{writes}|SAVE"));
        assert!(written.iter().all(|reply| reply.error().is_none()), "{writes}: {written:?}");
        await_end_of(&cluster.nodes[0], "indexes_");
        let expected = replies(&mut client, reads);
        assert!(expected.iter().all(|reply| reply.error().is_none()), "{reads}: {expected:?}");
        cluster.nodes[0].stop();
        let log = cluster.nodes[0].log();
        let is_warning = |line: &str| line.contains("Only NodeSync") && line.contains(warning);
        assert!(log.lines().any(is_warning), "{log}");

        fs::remove_dir_all(cluster.scratch.path().join("nodesync-data")).unwrap();
        let mut client = start(&mut cluster, "");
        eventually(reads, SOON, || (replies(&mut client, reads) == expected).then_some(()));
    }
}

#[test]
fn redis_loads_the_keys_beside_an_index_and_refuses_a_file_with_a_filter() {
    let _shared = shared();
    let mut cluster = Cluster::new(1, &[]);
    let (dump, mut client) = (cluster.scratch.path().join("dump.rdb"), start(&mut cluster, ""));
    client.set("key", "saved");
    assert!(
        ask(&mut client, "FT.CREATE i SCHEMA t TAG").is_ok() && ask(&mut client, "SAVE").is_ok()
    );
    for program in Program::all() {
        let copy = tempfile::tempdir().unwrap();
        fs::copy(&dump, copy.path().join("dump.rdb")).unwrap();
        program.start_in(copy, &[]).wait_for("GET key", "saved");
    }
    assert_eq!(ask(&mut client, "BF.ADD filter a").number(), Some(1));
    assert!(ask(&mut client, "SAVE").is_ok());
    for program in Program::all() {
        let mut redis = Command::new(&program.path);
        redis.args(["--port", "0", "--unixsocket", "socket", "--logfile", "/dev/stderr"]);
        redis.current_dir(cluster.scratch.path());
        // Redis 7.0 ends with the exit code of its check of the file, which finds no damage.
        let (_, said) = run_to_end(redis, SOON);
        assert!(said.contains("no matching module type 'nodesync0'"), "{said}");
    }
}

#[test]
fn neither_a_string_of_a_disputed_length_nor_a_library_in_luau_stops_a_save() {
    let _shared = shared();
    let mut cluster = Cluster::new(1, &[]);
    let mut client = start(&mut cluster, "");
    let library =
        "#!lua name=l\nlocal n = 1\nn += 1\nredis.register_function('f', function() return n end)";
    assert_eq!(client.call(&["FUNCTION", "LOAD", library]).unwrap(), *"l");
    assert_eq!(ask(&mut client, &format!("XADD s 1-1 f {}", "x".repeat(16_378))), *"1-1");
    assert_eq!(ask(&mut client, "SAVE"), *"OK");
    cluster.nodes[0].stop();
    assert!(cluster.nodes[0].log().contains("Redis refuses it: the library l"));
    fs::remove_dir_all(cluster.scratch.path().join("nodesync-data")).unwrap();
    let mut client = start(&mut cluster, "");
    assert_eq!(["XLEN s", "FCALL f 0"].map(|it| ask(&mut client, it).number()), [Some(1), Some(2)]);
}

#[test]
fn a_condition_names_the_aof_for_which_bgrewriteaof_does_nothing() {
    let _shared = shared();
    let options = ["--appendonly", "yes", "--appenddirname", "logs"];
    let Some(redis) = Redis::start(&options) else { return };
    let mut cluster = Cluster::new(1, &[]);
    let text = format!("dir {:?}\nappendonly yes\nappenddirname logs", redis.dir.path());
    start(&mut cluster, &text);
    // A later start does not load the AOF, and names it all the same.
    let mut client = restart(&mut cluster, &text);
    eventually("the reply of Redis", SOON, || {
        let reply = ask(&mut client, "BGREWRITEAOF");
        (reply == *"Background append only file rewriting started").then_some(())
    });
    let dir = redis.dir.path().join("logs");
    await_condition(&cluster.nodes[0], &["aof_stale", &format!("{},", dir.display())]);
    fs::remove_file(dir.join("appendonly.aof.manifest")).unwrap();
    await_end_of(&cluster.nodes[0], "aof_stale");
}
