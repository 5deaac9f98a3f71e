//! Scripts, groups, search and the tools give the same results on cold values as on resident ones.

use std::fs;
use std::process::Command;

use super::helpers::{
    assert_filled, assert_no_blocking_reads, await_cold, await_info, cold_cluster, fill,
    force_cold, noise, send_all, value,
};
use super::repair::{damage, stop_with_snapshots};
use crate::backups::undo::{exported, wait_until_archived};
use crate::common::client::{Reply, ask};
use crate::common::cluster::{Cluster, Node};
use crate::common::groups::{Groups, LOWER, UPPER};
use crate::common::tool::{command, limited, result_of, run};
use crate::common::{SOON, busy, eventually, shared};
use crate::groups::assert_error;
use crate::storage::key_files::await_level;

/// The keys of [`load`]. The tag `b` lies in the lower half of the slots, and `a` in the upper one.
const KEYS: [&str; 14] = [
    "{b}text",
    "{b}short",
    "{b}list",
    "{b}hash",
    "{b}set",
    "{b}zset",
    "{b}log",
    "{b}timed",
    "{b}json",
    "{b}bloom",
    "{b}cuckoo",
    "{b}cms",
    "{b}topk",
    "{b}digest",
];

/// The short values of [`load`].
const SHORT_VALUES: &str = "HSET {b}short f 1|HSETEX {b}timed EXAT 9000000000 FIELDS 1 f v|\
    JSON.SET {b}json $ [1,[2]]|BF.ADD {b}bloom a|CF.ADD {b}cuckoo a|CMS.INITBYDIM {b}cms 100 3|\
    CMS.INCRBY {b}cms a 2|TOPK.RESERVE {b}topk 3|TOPK.ADD {b}topk a|TDIGEST.CREATE {b}digest|\
    TDIGEST.ADD {b}digest 1 2 3";

/// A write to each of the [`KEYS`] whose reply or result depends on the old value.
const EDITS: &str = "APPEND {b}text x|HINCRBY {b}short f 1|LSET {b}list 200 x|HSETNX {b}hash 7 x|\
    SADD {b}set x|ZREMRANGEBYRANK {b}zset 200 201|XDEL {b}log 200-0|HSET {b}timed g v|\
    JSON.ARRAPPEND {b}json $ 3|BF.MADD {b}bloom a b|CF.ADDNX {b}cuckoo a|CMS.INCRBY {b}cms a 1|\
    TOPK.ADD {b}topk b|TDIGEST.ADD {b}digest 4";

/// Writes each type, and collections with pages. The list and the stream exceed one window.
fn load(node: &Node) {
    let mut lines = vec![format!("SET {{b}}text {}", value(0))];
    lines.extend(SHORT_VALUES.split('|').map(String::from));
    for number in 1..=400 {
        let (short, long) = (noise(number, 100), noise(number, 3_000));
        lines.push(format!("RPUSH {{b}}list {long}"));
        lines.push(format!("XADD {{b}}log {number}-0 f {long}"));
        lines.push(format!("HSET {{b}}hash {number} {short}"));
        lines.push(format!("SADD {{b}}set {short}"));
        lines.push(format!("ZADD {{b}}zset {number} {short}"));
    }
    send_all(node, lines);
}

/// A node without tiering that has the values of [`load`].
fn resident_twin() -> Cluster {
    let twin = Cluster::start(1, &[]);
    await_level(&twin.nodes[0], 9);
    load(&twin.nodes[0]);
    twin
}

#[track_caller]
fn assert_same(node: &Node, twin: &Node, line: &str) {
    let [reply, wanted] = [node, twin].map(|it| ask(&mut it.resp(), line));
    assert!(reply == wanted && reply.error().is_none(), "{line}: {:.200}", format!("{reply:?}"));
}

#[track_caller]
fn assert_same_dumps(node: &Node, twin: &Node) {
    for key in KEYS {
        assert_same(node, twin, &format!("DUMP {key}"));
    }
}

/// Runs a tool, and returns its output.
#[track_caller]
fn succeed(line: &str) -> String {
    let (code, output, errors) = run(line);
    assert_eq!(code, Some(0), "{line}: {errors}");
    output
}

#[test]
fn commands_and_scripts_reach_cold_values_through_groups_across_them_and_after_a_move() {
    let _shared = shared();
    let (mut groups, twin) =
        (Groups::new([1, 1], &["--request-timeout", "60000"]), resident_twin());
    force_cold(&mut groups.first.nodes[0]);
    force_cold(&mut groups.second.nodes[0]);
    groups.start_all();
    groups.wait_until_ready();
    groups.nodes().for_each(|node| await_level(node, 9));
    groups.move_slots(UPPER, 2);
    load(groups.node(1));
    await_cold(groups.node(1), KEYS.len());
    for line in [
        "MGET {b}text {b}short {a}none",
        "LRANGE {b}list 0 -1",
        "KEYRANGE [{b} + WITHVALUES",
        "APPEND {b}text x",
        "EVAL return{redis.call('GET',KEYS[1]),redis.call('LRANGE','{b}list',200,202)} 1 {b}text",
        "EVAL return{redis.call('TYPE',KEYS[1]),#redis.call('DUMP',KEYS[1])} 1 {b}set",
        "EVAL return(redis.call('SET',KEYS[2],redis.call('HGET',KEYS[1],7))) 2 {b}hash {a}field",
        "ZINTERSTORE {a}both 2 {b}zset {b}set",
        "COPY {b}log {a}log REPLACE",
        "DUMP {a}log",
    ] {
        groups.nodes().for_each(|node| assert_same(node, &twin.nodes[0], line));
    }
    groups.move_slots(LOWER, 2);
    await_cold(groups.node(2), KEYS.len());
    assert_same_dumps(groups.node(1), &twin.nodes[0]);
    groups.nodes().for_each(assert_no_blocking_reads);
}

#[test]
fn backup_export_recover_restore_and_migrate_keep_cold_values() {
    let _shared = shared();
    let (mut cluster, twin, dir) =
        (cold_cluster(1, &[]), resident_twin(), tempfile::tempdir().unwrap());
    let (backup, twin) = (dir.path().join("backup"), &twin.nodes[0]);
    load(&cluster.nodes[0]);
    await_cold(&cluster.nodes[0], KEYS.len());
    succeed(&format!("backup --node {} {}", cluster.nodes[0].port, backup.display()));
    stop_with_snapshots(&mut cluster.nodes);

    let node = &mut cluster.nodes[0];
    let export = |source: String| succeed(&format!("export {source} --match {{b}}* -"));
    let wanted = export(format!("--node {}", twin.port));
    assert!(export(format!("--archive {}", node.dir.display())) == wanted);
    succeed(&format!("recover --yes {} --dir {}", node.port, node.dir.display()));
    assert!(export(format!("--archive {}", node.dir.display())) == wanted);

    fs::remove_dir_all(&node.dir).unwrap();
    succeed(&format!("restore {} {} --dir {}", backup.display(), node.port, node.dir.display()));
    node.start();
    node.wait_until_ready();
    await_level(node, 9);
    await_cold(node, KEYS.len());
    assert_same_dumps(node, twin);
    send_all(twin, ["FLUSHALL".into()]);
    let migrate = format!("MIGRATE 127.0.0.1 {}  0 60000 COPY KEYS {}", twin.port, KEYS.join(" "));
    send_all(node, [migrate]);
    assert_same_dumps(node, twin);
    assert_no_blocking_reads(node);
}

#[test]
fn each_type_is_edited_cold_and_comes_back_from_the_archive_after_a_flush() {
    let (_shared, scratch) = (shared(), tempfile::tempdir().unwrap());
    let archive = scratch.path().to_str().unwrap();
    let (mut cluster, twin) = (cold_cluster(1, &[]), resident_twin());
    load(&cluster.nodes[0]);
    // So the archive begins with a snapshot of cold values, which the replay of the edits loads.
    stop_with_snapshots(&mut cluster.nodes);
    let (node, twin) = (&mut cluster.nodes[0], &twin.nodes[0]);
    node.flags.push(format!("--archive={archive}"));
    node.start();
    node.wait_until_ready();
    await_info(node, "archive_snapshot_index", 1);
    send_all(node, ["DEL synced".into()]);

    let edits = Vec::from_iter(EDITS.split('|').map(|it| Vec::from_iter(it.split(' '))));
    let calls = edits.iter().map(|words| format!("redis.call('{}'),", words.join("','")));
    let script = format!("return {{{}}}", calls.collect::<String>());
    let transaction = [vec![vec!["MULTI"]], edits, vec![vec!["EXEC"]]].concat();
    for requests in [transaction, vec![vec!["EVAL", &script, "0"]]] {
        await_cold(node, KEYS.len());
        let [replies, wanted] = [&*node, twin].map(|it| it.resp().pipeline(&requests).unwrap());
        assert_eq!(replies, wanted);
        assert!(replies.last().unwrap().items().iter().all(|it| it.error().is_none()));
    }
    assert_same_dumps(node, twin);

    let flush = node.info_number("raft_commit_index") + 1;
    send_all(node, ["FLUSHALL".into()]);
    wait_until_archived(node);
    assert_no_blocking_reads(node);
    node.stop();
    succeed(&format!("archive verify {archive}"));
    let wanted = exported(&format!("--node {} --match {{b}}*", twin.port));
    for source in [archive, node.dir.to_str().unwrap()] {
        assert!(exported(&format!("--archive {source} --before {flush}")) == wanted, "{source}");
    }
}

#[test]
fn cold_values_of_each_type_expire_and_are_evicted() {
    let _shared = shared();
    let cluster = cold_cluster(1, &[]);
    let node = &cluster.nodes[0];
    let expiry = KEYS.map(|key| format!("PEXPIRE {key} 300")).to_vec();
    let eviction =
        ["maxmemory-policy allkeys-lru", "maxdisk 1"].map(|it| format!("CONFIG SET {it}")).to_vec();
    for (lines, counter) in [(expiry, "expired_keys"), (eviction, "evicted_keys")] {
        load(node);
        await_cold(node, KEYS.len());
        send_all(node, lines);
        await_info(node, counter, KEYS.len() as u64);
        let left = || node.info_number("cold_keys") + node.info_number("cold_bytes");
        eventually("nothing is cold", SOON, || (left() == 0).then_some(()));
        assert_eq!(ask(&mut node.resp(), "DBSIZE"), Reply::Integer(0));
    }
    assert_no_blocking_reads(node);
}

#[test]
fn an_index_loads_cold_documents_and_keeps_only_those_resident() {
    let _shared = shared();
    let mut cluster = cold_cluster(1, &[]);
    send_all(&cluster.nodes[0], (0..50).map(|it| format!("HSET doc:{it} n {it} v {}", value(it))));
    fill(&cluster.nodes[0], 0..10);
    await_cold(&cluster.nodes[0], 60);
    send_all(&cluster.nodes[0], ["FT.CREATE docs PREFIX 1 doc: SCHEMA n NUMERIC".into()]);
    let check = |node: &Node| {
        let found = eventually("the index is built", SOON, || {
            let reply = node.resp().call(&["FT.SEARCH", "docs", "@n:[7 7]", "RETURN", "1", "v"]);
            reply.ok().filter(|reply| reply.error().is_none())
        });
        assert_eq!(found.items()[2].items()[1].text(), value(7));
        // The helpers have written up to two strings of their own.
        let are_promoted = || (10..=12).contains(&node.info_number("cold_keys")).then_some(());
        eventually("only the strings are cold", SOON, are_promoted);
        assert_no_blocking_reads(node);
    };
    check(&cluster.nodes[0]);
    stop_with_snapshots(&mut cluster.nodes);
    cluster.start_all();
    cluster.wait_until_ready();
    check(&cluster.nodes[0]);
}

#[test]
fn a_damaged_value_fails_a_whole_script_and_a_backup_names_it() {
    let _shared = shared();
    let (mut cluster, dir) = (cold_cluster(1, &[]), tempfile::tempdir().unwrap());
    fill(&cluster.nodes[0], 0..3);
    await_cold(&cluster.nodes[0], 3);
    stop_with_snapshots(&mut cluster.nodes);
    damage(&cluster.nodes[0], "values", 1..2);
    cluster.start_all();
    cluster.wait_until_ready();
    let (node, backup) = (&cluster.nodes[0], dir.path().join("backup"));
    let script = "EVAL redis.call('SET','done',1)redis.pcall('GET',KEYS[1]) 1 key:1";
    assert_error(&ask(&mut node.resp(), script), &["IOERR"]);
    assert_eq!(node.resp().get("done"), None);

    let back_up = format!("backup --node {} {}", node.port, backup.display());
    let (code, _, errors) = run(&back_up);
    assert!(code != Some(0) && errors.contains("'key:1'") && !backup.exists(), "{errors}");
    let deleted = ask(&mut node.resp(), "EVAL return(redis.call('DEL',KEYS[1])) 1 key:1");
    assert_eq!(deleted, Reply::Integer(1));
    succeed(&back_up);
}

#[test]
fn check_names_a_damaged_key_and_recover_saves_the_others_on_request() {
    let _shared = shared();
    let mut cluster = cold_cluster(1, &[]);
    fill(&cluster.nodes[0], 0..3);
    await_cold(&cluster.nodes[0], 3);
    stop_with_snapshots(&mut cluster.nodes);
    let node = &mut cluster.nodes[0];
    damage(node, "values", 0..1);
    let recover = format!("recover --yes {} --dir {}", node.port, node.dir.display());
    for line in [&format!("check {}", node.dir.display()), &recover] {
        let (code, output, errors) = run(line);
        let has_advice = output.contains("'key:0'") && errors.contains("--drop-damaged");
        assert!(code == Some(65) && has_advice, "{line}: {output}{errors}");
    }
    assert!(succeed(&format!("{recover} --drop-damaged")).contains("Dropped: 'key:0'"));
    node.start();
    node.wait_until_ready();
    assert_eq!(node.resp().get("key:0"), None);
    assert_filled(node, 1..3);
}

#[test]
#[ignore = "it moves 300 MB several times: .ci/release"]
fn a_slot_moves_and_the_tools_work_with_more_data_than_memory() {
    let _busy = busy();
    let flags = ["--maxmemory", "64mb", "--maxdisk", "2gb", "--request-timeout", "60000"];
    let (mut groups, dir) = (Groups::capped(250, &flags), tempfile::tempdir().unwrap());
    groups.nodes().for_each(|node| await_level(node, 9));
    let (long, mut client) = (noise(0, 10_000), groups.node(1).resp());
    let script = "for n = 1, 50 do redis.call('SET', '{b}' .. ARGV[1] .. ':' .. n, ARGV[2]) \
        redis.call('RPUSH', KEYS[1], ARGV[2], ARGV[2]) end";
    for batch in 0..200 {
        let words = ["EVAL", script, "1", "{b}list", &batch.to_string(), &long];
        assert_eq!(client.call(&words).unwrap(), Reply::Nil);
    }
    groups.order(LOWER, 2, &[]);
    eventually("the slots have arrived", 20 * SOON, || groups.row(2).owns(&LOWER).then_some(()));
    groups.wait_until_owned(LOWER, 2);
    let snapshots = groups.node(2).log().matches("with 0 keys written").count();
    assert!(snapshots < 18, "{snapshots} snapshots have copied the arriving slot");
    let (dir, node) = (dir.path().display(), &mut groups.second.nodes[0]);
    let (port, data) = (node.port, node.dir.display().to_string());
    let succeed_in_little_memory = |line: String| {
        let (code, _, errors) = result_of(limited(&command(&line), "-d", 150).output().unwrap());
        assert_eq!(code, Some(0), "{line}: {errors}");
    };
    // The log still has much of the move, unless a snapshot has been quick.
    node.kill();
    succeed_in_little_memory(format!("export --archive {data} --match none {dir}/none"));
    let copy = Command::new("cp").args(["-r", &data, &format!("{dir}/survivor")]).status();
    assert!(copy.unwrap().success());
    node.start();
    node.wait_until_ready();
    succeed_in_little_memory(format!("backup --node {port} {dir}/backup"));
    node.stop();
    for line in [
        format!("restore {dir}/backup --groups 1 {port} --dir {dir}/restored"),
        format!("check {dir}/restored"),
        format!("export --archive {dir}/restored --match {{b}}* --form rdb {dir}/one.rdb"),
        format!("check {dir}/survivor"),
        format!("recover --yes --alone {port} --dir {dir}/survivor"),
        format!("export --archive {dir}/survivor --match {{b}}* --form rdb {dir}/two.rdb"),
    ] {
        succeed_in_little_memory(line);
    }
    let [one, two] = ["one", "two"].map(|name| fs::read(format!("{dir}/{name}.rdb")).unwrap());
    assert!(one.len() > 300_000_000 && one == two);
}
