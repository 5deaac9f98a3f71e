//! Undoing a flush without an archive, `archive log`, and the selection of keys.

use std::fs;
use std::path::PathBuf;

use nodesync::archive::flushed::FlushFile;
use nodesync::types::Level;
use nodesync::wal::snapshot_name;

use crate::backups::undo::{assert_fails, exported, wait_until_archived};
use crate::common::client::{Resp, ask};
use crate::common::cluster::{Cluster, Node, run_to_end};
use crate::common::groups::Groups;
use crate::common::tool::run;
use crate::common::{SOON, eventually, shared};
use crate::storage::key_files::await_level;

const SMALL_LOG: [&str; 3] =
    ["--snapshot-log=256kb", "--segment-size=64kb", "--max-retained-log=0"];

/// Sends commands, which semicolons separate.
#[track_caller]
fn send(client: &mut Resp, lines: &str) {
    for line in lines.split("; ") {
        assert_eq!(ask(client, line).error(), None, "{line}");
    }
}

fn client_of_ops(node: &Node) -> Resp {
    let mut client = node.resp();
    send(&mut client, "ACL SETUSER ops on nopass ~* +@all");
    eventually("the node knows the user", SOON, || {
        ask(&mut client, "AUTH ops x").is_ok().then_some(())
    });
    client
}

/// Writes until the node has dropped all present entries, and the segment after them.
pub fn outrun_log(node: &Node) {
    let is_segment = |path: &PathBuf| path.to_string_lossy().contains("/wal-");
    let (mut client, value) = (node.resp(), "x".repeat(30_000));
    (0..5).for_each(|_| client.set("filler", &value));
    let segments: Vec<_> = files_of(node).into_iter().filter(is_segment).collect();
    let index = node.info_number("raft_applied_index");
    eventually("the log is dropped", SOON, || {
        client.set("filler", &value);
        let is_covered = node.info_number("snapshot_index") > index;
        (is_covered && !segments.iter().any(|path| path.exists())).then_some(())
    });
}

fn files_of(node: &Node) -> Vec<PathBuf> {
    fs::read_dir(&node.dir).unwrap().map(|file| file.unwrap().path()).collect()
}

fn flush_file(node: &Node) -> Option<PathBuf> {
    files_of(node)
        .into_iter()
        .find(|it| it.file_name().unwrap().to_string_lossy().starts_with("flush-"))
}

/// The index of each event of `archive log`, and its user with its text, newest first.
#[track_caller]
fn events(arguments: &str) -> (Vec<String>, Vec<String>) {
    let (code, page, errors) = run(&format!("archive log {arguments}"));
    assert!(code == Some(0) && page.contains("restorable from"), "{page}{errors}");
    let rows = page.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    rows.filter(|row| row[0].ends_with('Z'))
        .map(|row| (row[1].to_owned(), row[2..].join(" ")))
        .unzip()
}

/// Waits until a directory shows this many events: its commit index lags.
fn await_events(node: &Node, count: usize) -> (Vec<String>, Vec<String>) {
    let dir = node.dir.display().to_string();
    eventually("the events are listed", SOON, || {
        Some(events(&dir)).filter(|it| it.0.len() >= count)
    })
}

#[test]
fn the_state_before_a_flush_outlasts_snapshots_and_a_restart_until_it_is_purged() {
    let _shared = shared();
    let mut cluster = Cluster::start(1, &SMALL_LOG);
    let (scratch, node) = (cluster.scratch.path().display(), &mut cluster.nodes[0]);
    await_level(node, 9);
    let (mut client, dir) = (client_of_ops(node), node.dir.display().to_string());
    send(&mut client, "SET shop:old 1; RPUSH shop:jobs a b; SET other 1");
    outrun_log(node);
    send(&mut client, "SET shop:new 1 EX 9999; SELECT 1; SET shop:elsewhere 1");
    let before = exported(&format!("--node {}", node.port));
    // An export may cause a snapshot. The last write is for the log.
    send(&mut client, "SET shop:elsewhere 1; FLUSHALL");
    eventually("the log names the user", SOON, || node.log().find("FLUSHALL by user ops"));
    outrun_log(node);
    node.kill();
    node.start();
    node.wait_until_ready();
    outrun_log(node);

    let (indexes, texts) = events(&dir);
    assert_eq!(texts, ["ops FLUSHALL: 7 keys"]);
    let past = format!("--archive {dir} --before {}", indexes[0]);
    assert_eq!(exported(&past), before);
    let (code, page, errors) = run(&format!("restore {past} 1 --dir {scratch}/new"));
    assert!(code == Some(0) && page.contains("Restored 7 keys"), "{page}{errors}");
    assert_eq!(run(&format!("archive verify {dir}")).0, Some(0));
    let later = indexes[0].parse::<u64>().unwrap() + 2;
    assert_fails(&format!("export --archive {dir} --before {later} -"), 1, "is gone");

    send(&mut node.resp(), "SET shop:old 2; RPUSH shop:jobs c");
    assert_eq!(
        run(&format!("export {past} --match shop:* --database 0 {scratch}/shop")).0,
        Some(0)
    );
    let (_, _, report) = run(&format!("import --node {} --keep {scratch}/shop", node.port));
    for text in ["imported 1 of 3", "database 0: \"shop:old\"", "database 0: \"shop:jobs\""] {
        assert!(report.contains(text) && !report.contains("shop:new"), "{report}");
    }

    let file = flush_file(node).unwrap();
    fs::write(&file, "cut").unwrap();
    let after_flush = format!("export --archive {dir} --before {} -", later - 1);
    assert_fails(&after_flush, 65, file.to_str().unwrap());
    assert_fails(&format!("archive log {dir}"), 65, file.to_str().unwrap());
    assert!(node.info_number("kept_flushes_bytes") > 0);
    send(&mut node.resp(), "CONFIG SET keep-flushed 0; CONFIG SET keep-flushed 3600");
    eventually("it is purged", SOON, || {
        (node.info_number("kept_flushes_bytes") == 0).then_some(())
    });
    assert_fails(&format!("export {past} -"), 1, "history begins");
}

#[test]
fn a_start_that_cannot_open_a_kept_snapshot_names_it_and_keeps_the_state() {
    let _shared = shared();
    let mut cluster = Cluster::start(1, &SMALL_LOG);
    let (away, node) = (cluster.scratch.path().join("away"), &mut cluster.nodes[0]);
    await_level(node, 9);
    outrun_log(node);
    send(&mut node.resp(), "FLUSHALL");
    outrun_log(node);
    node.stop();

    let file = flush_file(node).unwrap();
    let kept = FlushFile::parse(&file.file_name().unwrap().to_string_lossy()).unwrap();
    let base = node.dir.join(snapshot_name(kept.base));
    fs::rename(&base, &away).unwrap();
    // Not even root can open a link to itself.
    std::os::unix::fs::symlink(&base, &base).unwrap();
    let (code, said) = run_to_end(node.command(), SOON);
    assert!(code == Some(74) && said.contains(&snapshot_name(kept.base)), "{code:?}: {said}");

    fs::rename(&away, &base).unwrap();
    node.start();
    node.wait_until_ready();
    assert_eq!(await_events(node, 1).1, ["default FLUSHALL: 2 keys"]);
}

#[test]
fn no_state_is_kept_if_that_is_disabled_or_a_downgrade_is_possible() {
    let _shared = shared();
    for (flag, level, user) in [("--keep-flushed=0", 9, "default"), ("--feature-level=8", 8, "-")] {
        let cluster = Cluster::start(1, &[&SMALL_LOG[..], &[flag]].concat());
        let node = &cluster.nodes[0];
        await_level(node, level);
        send(&mut node.resp(), "FLUSHALL; SET later 1");
        assert_eq!(await_events(node, 1).1, [format!("{user} FLUSHALL: 1 key")]);
        outrun_log(node);
        assert_eq!(flush_file(node), None);
    }
}

/// Creates 300 keys, and deletes them by one command.
fn delete_many(client: &mut Resp) {
    let keys: Vec<String> = (0..300).map(|number| format!("k{number}")).collect();
    send(client, &format!("MSET {} v; UNLINK {}", keys.join(" v "), keys.join(" ")));
}

#[test]
fn the_log_lists_each_executed_mass_deletion_with_its_user_and_the_history_of_a_key() {
    let _shared = shared();
    let cluster = Cluster::start(2, &["--segment-size=1mb"]);
    let follower = &cluster.nodes[0];
    await_level(follower, 9);
    let client = &mut client_of_ops(follower);
    delete_many(client);
    send(client, "SELECT 1; SET k7 other; MULTI; FLUSHDB; EXEC; SELECT 0");
    send(client, "WATCH k7; SET k7 again; MULTI; FLUSHALL; EXEC");
    send(client, "FT.CREATE i PREFIX 1 doc SCHEMA f TAG; HSET doc f x; FT.DROPINDEX i DD");
    send(client, "EVAL return(redis.call('FLUSHALL')) 0; FLUSHALL");
    let expected = [
        "ops FLUSHALL: 2 keys",
        "ops DEL: 1 key",
        "ops FLUSHDB of database 1: 1 key",
        "ops DEL: 300 keys",
    ];
    assert_eq!(await_events(follower, 4).1, expected);
    let key = format!("{} --key k7", follower.dir.display());
    assert_eq!(events(&key).1, ["ops FLUSHALL", "- set \"again\"", "ops del", "- set \"v\""]);
    assert_eq!(events(&format!("{key} --database 1 --limit 1")).1, ["ops FLUSHDB of database 1"]);
}

#[test]
fn each_group_lists_its_part_in_the_archive_and_in_its_directory() {
    check_parts_of_groups(Level::NEWEST);
}

#[test]
fn groups_that_await_an_upgrade_still_list_the_users_of_their_parts() {
    check_parts_of_groups(Level::UNDO);
}

fn check_parts_of_groups(level: Level) {
    let (_shared, scratch) = (shared(), tempfile::tempdir().unwrap());
    let archive = scratch.path().display().to_string();
    let flags =
        ["--archive", &archive, "--feature-level", &level.to_string(), "--segment-size=1mb"];
    let groups = Groups::halved([1, 1], &flags);
    groups.nodes().for_each(|node| await_level(node, 9));
    let client = &mut client_of_ops(groups.node(1));
    let [a, b] = [1, 2].map(|group| groups.key_of(group, "key"));
    // The first group must have heard of the level of the second one.
    eventually("the second group takes level 9", SOON, || {
        ask(client, &format!("BITOP ONE {b} {b}")).number()
    });
    delete_many(client);
    send(client, &format!("SET {a} 1; SET {b} 2"));
    let before = exported(&format!("--node {}", groups.node(1).port));
    send(client, "FLUSHALL");
    groups.nodes().for_each(wait_until_archived);

    let (indexes, texts) = events(&archive);
    let commands: Vec<_> = texts.iter().filter_map(|text| text.split(':').next()).collect();
    assert_eq!(commands, ["ops FLUSHALL", "ops DEL", "ops FLUSHALL", "ops DEL"]);
    assert_eq!(exported(&format!("--archive {archive} --before {}", indexes[2])), before);
    let parts = groups.nodes().flat_map(|node| {
        exported(&format!(
            "--archive {} --before {}",
            node.dir.display(),
            await_events(node, 2).0[0]
        ))
    });
    assert_eq!(before, parts.collect());
    assert_eq!(await_events(groups.node(2), 2).0, indexes[2..]);
}

#[test]
fn status_and_the_page_show_a_flush_while_it_can_be_undone() {
    let _shared = shared();
    let cluster = Cluster::start(1, &[]);
    let (node, mut client) = (&cluster.nodes[0], cluster.nodes[0].resp());
    client.set("key", "value");
    for line in ["FLUSHALL", "BGREWRITEAOF"] {
        assert_eq!(ask(&mut client, line).error(), None);
        let cause =
            crate::monitoring::health::condition(node, "flush_undoable", 0)["cause"].to_string();
        assert!(cause.contains("a flush of 2 keys until"), "{cause}");
    }
    assert!(ask(&mut client, "CONFIG SET keep-flushed 0").is_ok());
    eventually("its end", SOON, || (client.info("undoable_flush_keys") == "0").then_some(()));
}
