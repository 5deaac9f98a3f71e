//! `nodesync import` of the RDB and AOF files that real servers have written.

use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};

use super::sample::{
    KEYS, LATER, LIBRARY, assert_ends, assert_equal, empty_cluster, expire_fields, fill, say,
};
use crate::common::client::{Reply, ask, request};
use crate::common::cluster::Cluster;
use crate::common::groups::{Groups, LOWER, UPPER, key_in};
use crate::common::tool::{command, output_of, result_of, wait};
use crate::common::{SOON, eventually, shared};
use crate::compatibility::real_redis::{Program, Redis};
use crate::subcommands::terminal::terminal;

/// The commands in these lines, which are separated by commas, as an AOF has them.
fn commands(lines: &str) -> Vec<u8> {
    lines.split(", ").flat_map(|line| request(&line.split(' ').collect::<Vec<_>>())).collect()
}

/// Lets a Redis save its data, and returns the file.
fn saved(redis: &Redis) -> PathBuf {
    redis.call("SAVE");
    redis.dir.path().join("dump.rdb")
}

fn import(port: u16, path: &Path) -> String {
    format!("import --node {port} {}", path.display())
}

#[test]
fn the_rdb_file_of_each_server_is_imported_whatever_its_name() {
    let _shared = shared();
    let cluster = empty_cluster(1, &["--max-value-size", "64kb"]);
    let (port, path) = (cluster.nodes[0].port, cluster.scratch.path().join("all.jsonl"));
    for program in Program::all() {
        let redis = program.start(&["--enable-debug-command", "yes"]);
        fill(&mut redis.resp());
        if program.has_field_expiries() {
            expire_fields(&mut redis.resp());
        }
        say(&mut redis.resp(), "DEBUG SET-ACTIVE-EXPIRE 0, SET gone 1 PX 1");
        fs::copy(saved(&redis), &path).unwrap();
        let node = &mut cluster.nodes[0].resp();
        say(node, "FLUSHALL, FUNCTION FLUSH, SET string own");
        let counts = format!("imported {} of {KEYS} keys\n1 key existed already", KEYS - 1);
        assert_ends(&format!("{} --keep", import(port, &path)), 0, &[&counts, "1 of 1 library"]);
        assert_eq!(node.get("string").as_deref(), Some("own"));

        let mut from_pipe = command(&format!("import --to 127.0.0.1:{port} -"));
        let ended =
            result_of(output_of(from_pipe.stdin(File::open(&path).unwrap()).spawn().unwrap()));
        assert!(ended.0 == Some(0) && ended.2.contains("1 more key had expired"), "{ended:?}");
        assert_equal(port, redis.port.number);
    }
}

#[test]
fn an_import_names_what_it_leaves_out_and_where_a_file_is_damaged() {
    let _shared = shared();
    let Some(redis) = Redis::start(&["--databases", "300"]) else { return };
    let cluster = empty_cluster(1, &["--max-value-size", "16kb"]);
    let (port, node) = (cluster.nodes[0].port, &mut cluster.nodes[0].resp());
    say(&mut redis.resp(), "SET short 1, SETRANGE long 20000 x, SELECT 299, SET far 1");
    let path = saved(&redis);
    let named = [
        "not imported: far (database 299): ",
        "not imported: the value of 'long' has 20001 bytes",
        "imported 1 of 2 keys",
        "1 key was refused: not imported; 1 part of the source was left out",
    ];
    assert_ends(&import(port, &path), 1, &named);
    assert_eq!(node.get("short").as_deref(), Some("1"));

    let mut bytes = fs::read(&path).unwrap();
    fs::write(&path, &bytes[..bytes.len() - 12]).unwrap();
    assert_ends(&import(port, &path), 65, &["dump.rdb: byte ", "cut off", "2 keys before"]);
    let last = bytes.len() - 1;
    bytes[last] ^= 0x80;
    fs::write(&path, &bytes).unwrap();
    assert_ends(&import(port, &path), 65, &["checksum is wrong"]);
    assert_ends(&import(port, redis.dir.path()), 2, &["has no manifest", "dump.rdb"]);
}

#[test]
fn many_keys_are_imported_through_an_election_with_progress() {
    const COUNT: i64 = 30_000;
    let _shared = shared();
    let Some(redis) = Redis::start(&["--enable-debug-command", "yes"]) else { return };
    redis.call(&format!("DEBUG POPULATE {COUNT}"));
    let mut cluster = empty_cluster(3, &[]);
    let ports: Vec<u16> = cluster.nodes.iter().map(|node| node.port).collect();
    let (screen, program_end) = terminal();
    // The leader comes first in the list, and dies with the batches that it has under way.
    let nodes = format!("--node {},{}", ports[2], ports[0]);
    let mut importing = command(&format!("import {nodes} {}", saved(&redis).display()));
    let mut child = importing.stderr(program_end).spawn().unwrap();
    drop(importing);
    let client = &mut cluster.nodes[0].resp();
    eventually("the import has begun", SOON, || {
        ask(client, "DBSIZE").number().filter(|it| *it > 0)
    });
    cluster.nodes[2].kill();
    let mut shown = Vec::new();
    // A terminal reports an error once its program has gone.
    let _ = File::from(screen).read_to_end(&mut shown);
    let shown = String::from_utf8(shown).unwrap();
    assert_eq!(wait(&mut child).code(), Some(0), "{shown}");
    assert!(shown.contains(" % of ") && shown.contains("imported 30000 of 30000 keys"), "{shown}");
    assert_eq!(ask(client, "DBSIZE"), Reply::Integer(COUNT));
}

/// Writes whose replay needs keys that have expired by then. Time stands still in a transaction.
const OUTLIVING: &str = "MULTI, SET saved a PX 50, APPEND saved b, PERSIST saved, \
    RPUSH source 1, PEXPIRE source 50, COPY source copy, PEXPIRE copy 9000000, \
    SET gone 1 PX 50, INCR gone, EXEC";

#[test]
fn the_aof_of_each_server_is_replayed_as_a_directory_and_as_one_file() {
    let _shared = shared();
    let groups = Groups::halved([1, 1], &["--max-value-size", "64kb"]);
    let (port, node) = (groups.node(1).port, &mut groups.node(1).resp());
    let (lower, upper) = (key_in(LOWER, "from"), key_in(UPPER, "to"));
    let programs = Program::all().into_iter().map(|program| (program, "yes"));
    for (program, preamble) in programs.chain(Program::on_path().map(|program| (program, "no"))) {
        let options = ["--appendonly", "yes", "--appendfsync", "always"];
        let more = ["--aof-use-rdb-preamble", preamble, "--aof-timestamp-enabled", "yes"];
        let redis = program.start(&[options, more].concat());
        let source = &mut redis.resp();
        fill(source);
        say(source, &format!("SET {lower} moved, BGREWRITEAOF"));
        redis.wait_for("INFO persistence", "aof_rewrite_in_progress:0");
        say(source, OUTLIVING);
        let changes = "INCR expiring, LPOP long:list, SPOP set, XADD stream MAXLEN ~ 9 * c 4, \
                       XREADGROUP GROUP group bob STREAMS stream >, PFCOUNT counter, MOVE zset 3, \
                       XACK long:stream g 5-0, FUNCTION DELETE lib";
        say(source, &format!("{changes}, RENAME {lower} {upper}"));
        source.call(&["FUNCTION", "LOAD", &LIBRARY.replace("lib", "other")]).unwrap();
        if program.has_field_expiries() {
            expire_fields(source);
            say(source, "MULTI, HSETEX hash PX 50 FIELDS 1 c 3, HPERSIST hash FIELDS 1 c, EXEC");
        }
        say(source, "SET last 1 PX 50");
        eventually("the time has passed", SOON, || source.get("last").is_none().then_some(()));
        let dir = redis.dir.path().join("appendonlydir");
        let mut names: Vec<_> = fs::read_dir(&dir).unwrap().map(|it| it.unwrap().path()).collect();
        names.retain(|name| name.to_str().unwrap().contains(".2."));
        names.sort();
        let joined = redis.dir.path().join("appendonly.aof");
        fs::write(&joined, names.iter().flat_map(|it| fs::read(it).unwrap()).collect::<Vec<_>>())
            .unwrap();
        for path in [&dir, &joined] {
            say(node, "FLUSHALL, FUNCTION FLUSH");
            assert_ends(&import(port, path), 0, &[]);
            assert_eq!(node.get("saved").as_deref(), Some("ab"));
            assert_equal(port, redis.port.number);
        }
    }
}

#[test]
fn an_aof_touches_no_other_keys_and_its_incomplete_end_is_named() {
    let _shared = shared();
    let cluster = empty_cluster(1, &[]);
    let (port, node) = (cluster.nodes[0].port, &mut cluster.nodes[0].resp());
    let path = cluster.scratch.path().join("appendonly.aof");
    say(node, "SET own 1, RPUSH list old");
    let whole = commands(&format!(
        "SELECT 0, SET flushed 1, FLUSHALL, RPUSH list a, SETEX relative 9000 x, SELECT 1, \
         SET swapped 1 PXAT {LATER}, SWAPDB 1 2, SELECT 0"
    ));
    let tail = commands("MULTI, RPUSH list b, EXEC");
    for cut in [tail.len() - 1, 20] {
        fs::write(&path, [&whole, &tail[..cut]].concat()).unwrap();
        assert_ends(
            &import(port, &path),
            1,
            &[&format!("the last {cut} bytes of "), "3 of 3 keys"],
        );
        assert_eq!(ask(node, "LRANGE list 0 -1").items(), [Reply::Bulk("a".into())]);
    }
    assert!((8_000..=9_000).contains(&ask(node, "TTL relative").number().unwrap()));
    assert_eq!((node.get("own").as_deref(), node.get("flushed")), (Some("1"), None));
    say(node, "SELECT 2");
    assert_eq!(ask(node, "PEXPIRETIME swapped").number(), Some(LATER));

    let unknown = commands("ARSET array 0 secret, EVAL return 0, SET after 1");
    fs::write(&path, [whole.clone(), unknown].concat()).unwrap();
    let named =
        ["not imported: ARSET array: NodeSync has no such", "not imported: EVAL ", "4 of 4 keys"];
    assert!(!assert_ends(&import(port, &path), 1, &named).contains("secret"));
    fs::write(&path, [&whole[..], b"garbage\r\n"].concat()).unwrap();
    assert_ends(&import(port, &path), 65, &[&format!("byte {} of the commands", whole.len())]);
}

#[test]
fn a_manifest_decides_which_files_count() {
    let _shared = shared();
    let Some(redis) = Redis::start(&[]) else { return };
    let cluster = empty_cluster(1, &[]);
    let (port, node) = (cluster.nodes[0].port, &mut cluster.nodes[0].resp());
    let (dir, first) = (redis.dir.path(), commands("SELECT 0, FLUSHDB, RPUSH list a"));
    redis.call("SET flushed 1");
    saved(&redis);
    fs::write(dir.join("first one"), &first).unwrap();
    fs::write(dir.join("second"), commands("SELECT 0, RPUSH list b")).unwrap();
    let manifest = dir.join("my.manifest");
    let lines = "file old seq 1 type h\nfile \"first one\" seq 2 type i\nfile second seq 3 type i\n\
                 file dump.rdb seq 2 type b\n";
    fs::write(&manifest, lines).unwrap();
    assert_ends(&import(port, &manifest), 0, &["imported 1 of 1 key"]);
    assert_eq!(ask(node, "LRANGE list 0 -1").items(), ["a", "b"].map(|it| Reply::Bulk(it.into())));

    fs::write(dir.join("first one"), &first[..first.len() - 1]).unwrap();
    assert_ends(&import(port, dir), 65, &["first one is cut off", "the 0 keys before"]);
    fs::remove_file(dir.join("second")).unwrap();
    assert_ends(&import(port, dir), 74, &["second: "]);
    fs::write(&manifest, "file ../dump.rdb seq 1 type b\n").unwrap();
    assert_ends(&import(port, dir), 65, &["line 1 "]);
}

#[test]
fn a_new_node_says_how_to_import_the_dump_that_it_finds() {
    let _shared = shared();
    let Some(redis) = Redis::start(&[]) else { return };
    redis.call("SET theirs 1");
    let mut cluster = Cluster::new(1, &[]);
    fs::create_dir(&cluster.nodes[0].dir).unwrap();
    fs::copy(saved(&redis), cluster.nodes[0].dir.join("dump.rdb")).unwrap();
    for _ in 0..2 {
        cluster.start_all();
        cluster.wait_until_ready();
        let log = cluster.nodes[0].log();
        let hint = log.split('`').find_map(|text| text.strip_prefix("nodesync import "));
        assert_ends(&format!("import {}", hint.expect(&log)), 0, &["imported 1 of 1 key"]);
        cluster.nodes[0].stop();
    }
    assert_eq!(cluster.nodes[0].log().matches("is data of Redis").count(), 1);
}

#[test]
fn an_aof_needs_no_select_however_long_it_looks_like_an_export() {
    let _shared = shared();
    let cluster = empty_cluster(1, &[]);
    let (port, node) = (cluster.nodes[0].port, &mut cluster.nodes[0].resp());
    let path = cluster.scratch.path().join("made.aof");
    let import = format!("import --node {port} {}", path.display());
    let long = format!("SET gone {}, SET k 1, INCR k, DEL gone", "x".repeat(2000));
    for (lines, question, code_from_pipe) in [
        ("HMSET k f 2", "HGET k f", 0),
        ("select 0, set k 1, incr k", "GET k", 0),
        ("SET k 2, SET gone 1, DEL gone", "GET k", 0),
        ("DEL k, JSON.SET k $ [1], JSON.SET k $[0] 2", "JSON.GET k [0]", 0),
        (long.as_str(), "GET k", 65),
    ] {
        say(node, "FLUSHALL");
        fs::write(&path, commands(lines)).unwrap();
        assert_ends(&import, 0, &["imported 1 of 1 key"]);
        assert_eq!(ask(node, question).text(), "2", "{lines}");
        let mut from_pipe = command(&format!("import --node {port} -"));
        let child = from_pipe.stdin(File::open(&path).unwrap()).spawn().unwrap();
        assert_eq!(result_of(output_of(child)).0, Some(code_from_pipe), "{lines}");
    }
    // A cut-off export is damaged, and no AOF.
    fs::write(&path, &commands(&long)[..1500]).unwrap();
    assert_ends(&import, 65, &["an argument without its end"]);
}
