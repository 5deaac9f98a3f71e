//! Archives that look sound and are not: that of a copy, an outdated one, and one with wrong times.

use std::fs;
use std::process::Command;

use nodesync::archive::Note;
use nodesync::types::UnixTime;

use crate::common::cluster::{Cluster, Node};
use crate::common::groups::Groups;
use crate::common::tool::run;
use crate::common::{SOON, eventually, shared};
use crate::undo::{assert_fails, catalogs, exported, now_ms, rfc_3339, wait_until_archived};

fn start(node: &mut Node) {
    node.start();
    node.wait_until_ready();
}

fn await_error(node: &Node, part: &str) {
    eventually(part, SOON, || node.resp().info("archive_error").find(part));
}

/// A stopped node with an archive, and a second one with a copy of its directory.
fn original_and_copy(archive: &str) -> [Cluster; 2] {
    let mut both = [(); 2].map(|()| Cluster::new(1, &["--id=1", "--archive", archive]));
    let [original, copy] = both.each_mut().map(|it| &mut it.nodes[0]);
    start(original);
    original.resp().set("owner", "production");
    wait_until_archived(original);
    original.stop();
    assert!(
        Command::new("cp").arg("-a").args([&original.dir, &copy.dir]).status().unwrap().success()
    );
    both
}

#[test]
fn a_copy_at_another_address_refuses_the_archive_until_the_operator_says_that_it_has_moved() {
    let (_shared, scratch) = (shared(), tempfile::tempdir().unwrap());
    let archive = scratch.path().to_str().unwrap();
    let [_original, mut copy] = original_and_copy(archive);
    let (copy, before) = (&mut copy.nodes[0], exported(&format!("--archive {archive}")));
    start(copy);
    copy.resp().set("owner", "staging");
    await_error(copy, "copied directory");
    assert_eq!(exported(&format!("--archive {archive}")), before);
    assert_eq!(run(&format!("archive verify {archive}")).0, Some(0));

    fs::remove_file(copy.resp().info("archive_error").split_once(": ").unwrap().0).unwrap();
    wait_until_archived(copy);
    // Naming the host is no move.
    copy.stop();
    copy.flags.push("--advertise=localhost".into());
    start(copy);
    wait_until_archived(copy);
}

#[test]
fn a_copy_from_before_any_record_of_addresses_is_a_fork() {
    let (_shared, scratch) = (shared(), tempfile::tempdir().unwrap());
    let archive = scratch.path().to_str().unwrap();
    let [mut original, mut copy] = original_and_copy(archive);
    fs::remove_dir_all(format!(
        "{archive}/{:016x}/members",
        catalogs(scratch.path())[0].folder.log
    ))
    .unwrap();
    start(&mut copy.nodes[0]);
    wait_until_archived(&copy.nodes[0]);
    start(&mut original.nodes[0]);
    await_error(&original.nodes[0], "copied directory");
    assert_fails(&format!("archive verify {archive}"), 65, "notes/fork");
}

#[test]
fn a_fork_at_the_same_address_fails_verify_and_needs_confirmation() {
    let (_shared, scratch) = (shared(), tempfile::tempdir().unwrap());
    let archive = scratch.path().to_str().unwrap();
    let [mut original, copy] = original_and_copy(archive);
    let node = &mut original.nodes[0];
    let own = std::mem::replace(&mut node.dir, copy.nodes[0].dir.clone());
    start(node);
    node.resp().set("owner", "staging");
    wait_until_archived(node);
    node.stop();
    node.dir = own;
    start(node);
    await_error(node, "never committed");
    assert_fails(&format!("archive verify {archive}"), 65, "notes/fork");
    let restore = format!("restore --archive {archive} 1 --dir {archive}/new");
    assert_fails(&restore, 2, "add --yes");
    assert_eq!(run(&format!("{restore} --yes")).0, Some(0));
}

#[test]
fn verify_fails_for_a_time_after_the_end_and_at_fails_where_a_clock_was_wrong() {
    let (_shared, scratch) = (shared(), tempfile::tempdir().unwrap());
    let archive = scratch.path().to_str().unwrap();
    let mut cluster = Cluster::start(1, &["--archive", archive]);
    let times = ["first", "second"].map(|value| {
        wait_until_archived(&cluster.nodes[0]);
        let time = now_ms();
        cluster.nodes[0].resp().set("key", value);
        time
    });
    wait_until_archived(&cluster.nodes[0]);
    cluster.nodes[0].stop();
    let verify = |since| format!("archive verify {archive} --since {}", rfc_3339(since));
    assert_eq!(run(&verify(times[0])).0, Some(0));
    assert_fails(&verify(now_ms() + 600_000), 1, "before --since");

    // The unit tests of the uploader show that a member writes this note.
    let note = Note::Clock { wall: UnixTime(times[1] - 2), logged: UnixTime(now_ms()) };
    let folder = catalogs(scratch.path()).remove(0).folder;
    folder.store.put(&note.path(folder.log), &mut &b""[..]).unwrap();
    let [early, late] =
        times.map(|time| format!("--archive {archive} --at {}", rfc_3339(time - 1)));
    assert!(!exported(&early).iter().any(|line| line.contains("first")));
    assert_fails(&format!("export {late} -"), 1, "a clock was wrong");
}

#[test]
fn an_idle_group_raises_no_alert_and_cuts_no_write_of_another_one() {
    let (_shared, scratch) = (shared(), tempfile::tempdir().unwrap());
    let archive = format!("--archive={}", scratch.path().display());
    let groups = Groups::halved([1, 1], &[&archive]);
    let (key, idle) = (groups.key_of(1, "key"), groups.node(2));
    eventually("a long rest", 3 * SOON, || {
        let until = idle.info_number("archive_complete_until_ms");
        (until > 0 && until + 12_000 < now_ms() && idle.info_number("archive_lag_ms") < 5_000)
            .then_some(())
    });
    groups.node(1).resp().set(&key, "wanted");
    wait_until_archived(groups.node(1));
    let end = groups.node(1).info_number("archive_last_index") + 1;
    drop(groups);
    for point in [String::new(), format!("--before 1:{end}")] {
        assert!(exported(&format!("{archive} {point}")).iter().any(|line| line.contains("wanted")));
    }
}
