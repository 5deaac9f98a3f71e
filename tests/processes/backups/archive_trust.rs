//! Archives that look sound and are not: that of a copy, an outdated one, and one with wrong times.

use std::fs;
use std::path::Path;
use std::process::Command;

use nodesync::archive::history::{FIRST_SKEW_MS, IDLE_MS_MAX};
use nodesync::archive::{Catalog, LogFolder, Note, StoredHead, objects};
use nodesync::types::UnixTime;

use crate::backups::backup::for_node;
use crate::backups::undo::{
    assert_fails, catalogs, exported, now_ms, rfc_3339, wait_until_archived,
};
use crate::common::cluster::{Cluster, Node};
use crate::common::groups::Groups;
use crate::common::tool::run;
use crate::common::{SOON, eventually, shared};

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

/// Waits until the last head of each group is idle and 4 s old. Returns a past time after them all.
fn time_after_idle_heads(archive: &Path) -> u64 {
    eventually("all groups rest", 2 * SOON, || {
        let (time, all) = (now_ms() - 3_500, catalogs(archive));
        let is_resting = |it: &Catalog| it.is_idle && it.head.time.0 + 500 < time;
        all.iter().all(|it| is_resting(it) && !it.snapshots.is_empty()).then_some(time)
    })
}

/// The command succeeds without waiting for a report, and warns about this many groups.
#[track_caller]
fn assert_presumes(line: &str, groups: usize) -> String {
    let (code, lines, errors) = run(line);
    assert!(code == Some(0) && !errors.contains("waiting"), "{line}: {errors}");
    assert_eq!(errors.matches("warning: idle at").count(), groups, "{line}: {errors}");
    lines
}

#[test]
fn a_time_just_before_an_idle_node_was_lost_has_its_last_state_and_a_warning() {
    let (_shared, scratch) = (shared(), tempfile::tempdir().unwrap());
    let archive = format!("--archive={}", scratch.path().display());
    let mut cluster = Cluster::start(1, &[&archive]);
    cluster.nodes[0].resp().set("key", "wanted");
    wait_until_archived(&cluster.nodes[0]);
    let time = time_after_idle_heads(scratch.path());
    cluster.nodes[0].kill();
    let export = |time| format!("export {archive} --at {} -", rfc_3339(time));
    assert!(assert_presumes(&export(time), 1).contains("wanted"));
    let dir = cluster.scratch.path().join("new");
    assert_presumes(
        &format!("restore 1 --dir {} {archive} --at @{}", dir.display(), time / 1000 + 1),
        1,
    );

    // The folder of the restored cluster makes no choice necessary.
    let mut catalog = catalogs(scratch.path()).remove(0);
    let node = &mut cluster.nodes[0];
    node.dir = dir;
    node.flags.push("--id=1".into());
    start(node);
    wait_until_archived(node);
    assert!(assert_presumes(&export(time), 1).contains("wanted"));
    let export = |time| format!("{} --from-cluster {:016x}", export(time), catalog.folder.log);
    assert!(assert_presumes(&export(catalog.head.time.0), 0).contains("wanted"));
    assert_fails(&export(now_ms() + 30_000), 1, "history ends");
    // A group that has missed its next report may have done anything since.
    catalog.head.time.0 -= IDLE_MS_MAX;
    let late = StoredHead { head: catalog.head, number: 1_000, is_idle: true };
    catalog.folder.put_head(&late).unwrap();
    assert_fails(&export(time), 1, "history ends");
}

#[test]
fn a_time_just_before_several_idle_groups_were_lost_has_their_last_states() {
    let (_shared, scratch) = (shared(), tempfile::tempdir().unwrap());
    let archive = format!("--archive={}", scratch.path().display());
    let groups = Groups::halved([1, 1], &[&archive]);
    for group in [1, 2] {
        groups.node(group).resp().set(&groups.key_of(group, "key"), "wanted");
    }
    groups.nodes().for_each(wait_until_archived);
    let at = format!("{archive} --at {}", rfc_3339(time_after_idle_heads(scratch.path())));
    drop(groups);
    assert_eq!(assert_presumes(&format!("export {at} -"), 2).matches("wanted").count(), 2);
    let new = tempfile::tempdir().unwrap();
    let restore = format!("restore 1 {at} --dir {}", new.path().display());
    assert_presumes(&format!("{restore}/all --groups 1"), 2);
    assert_presumes(&format!("{restore}/one --single-group 2"), 1);
}

#[test]
fn no_command_waits_for_the_report_of_a_replaced_log() {
    let (_shared, scratch) = (shared(), tempfile::tempdir().unwrap());
    let location = scratch.path().display();
    let archive = format!("--archive={location}");
    let mut groups = Groups::halved([1, 1], &[&archive]);
    let key = groups.key_of(2, "key");
    groups.node(2).resp().set(&key, "wanted");
    groups.nodes().for_each(wait_until_archived);
    let before = time_after_idle_heads(scratch.path());
    let node = &mut groups.second.nodes[0];
    node.kill();
    assert_eq!(for_node(&["recover", "--yes"], node).0, Some(0));
    node.start();
    groups.wait_until_ready();
    wait_until_archived(groups.node(2));
    eventually("a cut can pass the snapshot of the new log", SOON, || {
        let late = catalogs(scratch.path()).into_iter().find(|it| it.head.after > 0)?;
        (late.snapshots.first()?.time.0 + FIRST_SKEW_MS < now_ms()).then_some(())
    });
    groups.nodes().for_each(wait_until_archived);
    for point in [format!("--at {}", rfc_3339(before)), String::new()] {
        let (code, lines, errors) = run(&format!("export {archive} {point} -"));
        assert!(code == Some(0) && lines.contains("wanted"), "{point}: {errors}");
        assert!(!errors.contains("waiting"), "{point}: {errors}");
    }
}

/// Copies the folder of the resting group 1. The result puts the copy in the folder's place, as if
/// no later upload had arrived.
fn save_first_history(archive: &Path) -> impl FnOnce() {
    let folder = archive.join(format!("{:016x}", catalogs(archive)[0].folder.log));
    let aside = tempfile::tempdir().unwrap();
    let copy = Command::new("cp").arg("-r").arg(&folder).arg(aside.path().join("copy")).status();
    assert!(copy.unwrap().success());
    move || {
        fs::remove_dir_all(&folder).unwrap();
        fs::rename(aside.path().join("copy"), folder).unwrap();
    }
}

#[test]
fn a_removed_group_archives_its_last_entries_and_limits_no_later_state() {
    let (_shared, scratch) = (shared(), tempfile::tempdir().unwrap());
    let location = scratch.path().display();
    let archive = format!("--archive={location}");
    let mut groups = Groups::halved([1, 1], &[&archive]);
    let key = groups.key_of(1, "key");
    groups.node(1).resp().set(&key, "early");
    groups.nodes().for_each(wait_until_archived);
    let before_removal = rfc_3339(time_after_idle_heads(scratch.path()));
    let lose_later_uploads = save_first_history(scratch.path());
    for step in ["drain", "remove"] {
        let (code, _, errors) = run(&format!("slots {step} 1 --node {}", groups.node(2).port));
        assert_eq!(code, Some(0), "{errors}");
    }
    let commit = groups.node(1).info_number("raft_commit_index");
    eventually("the removal is archived", SOON, || {
        (groups.node(1).info_number("archive_last_index") >= commit).then_some(())
    });
    groups.first.nodes[0].kill();
    groups.node(2).resp().set(&key, "late");
    let after_removal = rfc_3339(now_ms() + 1);
    // The second wait ends clearly after that time.
    (0..2).for_each(|_| wait_until_archived(groups.node(2)));
    let end = groups.node(2).info_number("archive_last_index") + 1;
    drop(groups);
    lose_later_uploads();

    for point in [String::new(), format!("--at {after_removal}"), format!("--before 2:{end}")] {
        let lines = assert_presumes(&format!("export {archive} {point} -"), 0);
        assert!(lines.contains("late"), "{point}: {lines}");
    }
    let early = exported(&format!("{archive} --at {before_removal}"));
    assert!(early.iter().any(|line| line.contains("early")), "{early:?}");
    assert_presumes(&format!("archive verify {location} --since {after_removal}"), 0);
    let new = tempfile::tempdir().unwrap();
    let restore = format!("restore 1 {archive} --dir {}", new.path().display());
    assert_fails(&format!("{restore} --at {before_removal}"), 2, "holds 2 groups");
    assert!(assert_presumes(&restore, 0).contains("a cluster of one group"));
}

#[test]
fn a_history_that_takes_another_group_back_gives_a_warning_and_fails_verify() {
    let (_shared, scratch) = (shared(), tempfile::tempdir().unwrap());
    let location = scratch.path().display();
    let groups = Groups::halved([1, 1], &[&format!("--archive={location}")]);
    groups.nodes().for_each(wait_until_archived);
    time_after_idle_heads(scratch.path());
    let lose_later_uploads = save_first_history(scratch.path());
    let key = groups.key_of(2, "key");
    groups.move_slots(0..=9, 2);
    let moved = now_ms();
    eventually("more than moments have passed", 2 * SOON, || {
        (now_ms() > moved + 5_500).then_some(())
    });
    groups.node(2).resp().set(&key, "late");
    wait_until_archived(groups.node(2));
    drop(groups);
    lose_later_uploads();

    let warning = "the writes of group 2 from";
    let (code, lines, errors) = run(&format!("export --archive {location} -"));
    assert!(code == Some(0) && !lines.contains("late") && errors.contains(warning), "{errors}");
    assert_fails(&format!("archive verify {location}"), 65, warning);
}

#[test]
fn an_abandoned_restore_is_no_fault_of_the_archive() {
    let (_shared, scratch) = (shared(), tempfile::tempdir().unwrap());
    let archive = scratch.path().to_str().unwrap();
    let live = Cluster::start(1, &["--archive", archive]);
    wait_until_archived(&live.nodes[0]);
    let mut attempt = Cluster::new(1, &["--archive", archive]);
    let (code, _, errors) = for_node(&["restore", "--groups=2", "--group=1"], &attempt.nodes[0]);
    assert_eq!(code, Some(0), "{errors}");
    attempt.nodes[0].start();
    let abandoned = eventually("the group is in the archive", SOON, || {
        let folders = LogFolder::all(&objects::open(scratch.path(), None).unwrap()).unwrap();
        let mut all = folders.into_iter().filter_map(|folder| Catalog::read(folder).ok());
        all.find(|it| it.head.after > 0 && !it.snapshots.is_empty())
    });
    attempt.nodes[0].stop();
    let reason = "has never served: it has not met group 2";
    for action in ["verify", "log"] {
        let (code, _, errors) = run(&format!("archive {action} {archive}"));
        assert!(code == Some(0) && errors.contains(reason), "{action}: {errors}");
    }
    let only = format!("{archive} --from-cluster {:016x}", abandoned.folder.log);
    assert_fails(&format!("archive verify {only}"), 65, reason);
    assert_fails(&format!("export --archive {only} -"), 1, reason);
}
