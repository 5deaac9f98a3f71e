//! One group is restored from its backup. No slot may get a second owner by that.

use std::fs;

use super::{ask, assert_error, expect, wait_for_line};
use crate::backups::backup::for_node;
use crate::common::cluster::Cluster;
use crate::common::groups::{ALL, Groups, LOWER, extension_of, key_in, rows};
use crate::common::tool::run;
use crate::common::{SOON, eventually, shared};
use crate::monitoring::web::get;

#[test]
fn a_restored_group_serves_only_the_slots_that_have_not_moved_since() {
    let _shared = shared();
    let mut groups = Groups::halved([1, 1], &[]);
    let (moved_slots, kept_slots) = (8_192..=9_000, 9_001..=16_383);
    let [moved, kept] = [&moved_slots, &kept_slots].map(|slots| key_in(slots.clone(), "key"));
    let (both, client) = (format!("MGET {moved} {kept}"), &mut groups.node(1).resp());
    expect(client, &format!("MSET {moved} old {kept} old"), "+OK");
    client.set(&key_in(LOWER, "first"), "value");
    let path = groups.first.scratch.path().join("backup");
    let file = path.to_str().unwrap();
    let (code, _, lines) =
        run(&format!("backup --single-group --from {} {file}", groups.second.addresses()[0]));
    assert_eq!(code, Some(0), "{lines}");
    groups.move_slots(moved_slots.clone(), 1);
    client.set(&moved, "new");

    // A separate cluster has the keys of that one group, and leaves the original alone.
    let mut separate = Cluster::new(1, &[]);
    let (code, page, lines) = for_node(&["restore", "--alone", file], &separate.nodes[0]);
    assert!(code == Some(0) && page.contains("owns all slots"), "{page}{lines}");
    separate.start_all();
    separate.wait_until_ready();
    let alone = &mut separate.nodes[0].resp();
    assert!(matches!(&rows(alone)[..], [only] if only.owns(&ALL)));
    expect(alone, &both, r#"["old", "old"]"#);
    expect(alone, "FLUSHALL", "+OK");
    expect(client, &both, r#"["new", "old"]"#);

    // The group comes back at another address, while the first one cannot answer.
    groups.first.nodes[0].kill();
    groups.second = Cluster::new(1, &["--request-timeout", "500"]);
    let (code, page, lines) = for_node(&["restore", file], groups.node(2));
    assert!(code == Some(0) && page.contains("the place of group 2"), "{page}{lines}");
    groups.second.start_all();
    groups.second.wait_until_led_by(groups.node(2).port);
    let restored = &mut groups.node(2).resp();
    let is_unconfirmed = || rows(restored).into_iter().find(|row| row.state == "unconfirmed");
    eventually("the group waits for the other one", SOON, is_unconfirmed);
    let refusal = eventually("the node has started", SOON, || {
        let reply = ask(restored, &format!("GET {moved}"));
        reply.error().is_none_or(|text| !text.starts_with("LOADING")).then_some(reply)
    });
    assert_error(&refusal, &["CLUSTERDOWN"]);

    groups.start_all();
    groups.wait_until_ready();
    groups.wait_until_owned(moved_slots, 1);
    assert_eq!(groups.row(2).slots, [kept_slots]);
    for node in groups.nodes() {
        expect(&mut node.resp(), &both, r#"["new", "old"]"#);
        expect(&mut node.resp(), "DBSIZE", ":4");
    }
}

fn assert_restores_that_end_the_report_say_so(backup: &str, loss: &str) {
    for flag in ["--alone", "--feature-level=7"] {
        let (_, page, lines) = for_node(&["restore", flag, backup], &Cluster::new(1, &[]).nodes[0]);
        assert!(page.contains(&format!("{loss} The new cluster does not report")), "{page}{lines}");
    }
}

/// Slots move after the backup of their destination and before that of their source, so that
/// neither backup has them.
#[test]
fn backups_name_their_slots_and_a_restored_cluster_those_that_came_back_empty() {
    let _shared = shared();
    let mut groups = Groups::halved([1, 1], &[]);
    let (lost, kept) = (key_in(8_000..=8_191, "lost"), key_in(0..=99, "kept"));
    groups.node(1).resp().set(&lost, "value");
    groups.node(1).resp().set(&kept, &"long".repeat(50_000));
    let scratch = tempfile::tempdir().unwrap();
    let file = |group: u32| scratch.path().join(group.to_string()).display().to_string();
    let back_up = |groups: &Groups, group| {
        let from = groups.node(group).port;
        let (code, _, lines) =
            run(&format!("backup --single-group --from 127.0.0.1:{from} {}", file(group)));
        assert_eq!(code, Some(0), "{lines}");
        lines + &run(&format!("backup inspect {}", file(group))).1
    };
    let said = back_up(&groups, 2);
    assert!(said.contains("It holds only group 2 of 2 (slots: 8192-16383).\n"), "{said}");
    assert!(said.contains("group       2 of 2\nslots       8192-16383\nindex"), "{said}");
    groups.move_slots(8_000..=8_191, 2);
    // At this rate the long value takes minutes.
    groups.order(0..=99, 2, &["RATE", "1000"]);
    let said = back_up(&groups, 1);
    assert!(said.contains("It was made during a move: slots 0-99 go to group 2."), "{said}");
    assert!(said.contains("slots       0-7999\nmove        slots 0-99 go to group 2\n"), "{said}");

    for (group, cluster) in [(1, &mut groups.first), (2, &mut groups.second)] {
        let node = &mut cluster.nodes[0];
        node.kill();
        fs::remove_dir_all(&node.dir).unwrap();
        let (code, page, lines) = for_node(&["restore", &file(group)], node);
        assert!(code == Some(0) && page.contains(&format!("group {group} of 2")), "{page}{lines}");
        // Only the first group keeps the users.
        assert_eq!(page.contains("deleted users can log in again"), group == 1, "{page}");
    }
    let first = groups.first.addresses().remove(0);
    let start_and_assert_reported = |groups: &mut Groups| {
        groups.start_all();
        groups.wait_until_ready();
        let concern = "- group 2: slots 8000-8191 came back empty";
        let code = eventually("status names the slots", SOON, || {
            let (code, page, _) = run(&format!("status {first}"));
            (page.contains(concern) && !page.contains("group 1: slots")).then_some(code)
        });
        assert_eq!(code, Some(3));
        let metrics = get(groups.node(2).port, "/metrics", "").1;
        assert!(metrics.contains("nodesync_slots_restored_empty 192\n"), "{metrics}");
    };
    start_and_assert_reported(&mut groups);
    wait_for_line(groups.node(2), "Slots 8000-8191 came back empty");
    expect(&mut groups.node(1).resp(), &format!("EXISTS {lost} {kept}"), ":1");

    // A backup makes a snapshot, so the restart does not apply the entries again.
    let loss = "Slots 8000-8191 came back empty in an earlier restore.";
    let said = eventually("the group has its level, and has logged the slots", SOON, || {
        Some(back_up(&groups, 2)).filter(|said| said.contains(loss))
    });
    assert!(said.contains("lost        slots 8000-8191 came"), "{said}");
    groups.second.nodes[0].stop();
    start_and_assert_reported(&mut groups);

    let backup = file(2);
    for command in [&["recover", "--yes"][..], &["restore", &backup]] {
        let node = &mut groups.second.nodes[0];
        node.kill();
        if command[0] == "restore" {
            fs::remove_dir_all(&node.dir).unwrap();
        }
        let (code, page, lines) = for_node(command, node);
        let is_named = page.contains(&format!("{loss} `nodesync status` names them"));
        assert!(code == Some(0) && is_named, "{page}{lines}");
        start_and_assert_reported(&mut groups);
    }
    assert_restores_that_end_the_report_say_so(&backup, loss);
    assert_eq!(run(&format!("slots accept --at {first}")).0, Some(0));
    eventually("all is well", SOON, || (run(&format!("status {first}")).0? == 0).then_some(()));
}

#[test]
fn a_group_that_becomes_a_whole_cluster_is_told_to_drop_extend() {
    let _shared = shared();
    let mut groups = Groups::halved([1, 1], &[]);
    groups.node(2).resp().set(&groups.key_of(2, "key"), "value");
    let node = &mut groups.second.nodes[0];
    assert_eq!(for_node(&["config", "check"], node).0, Some(0));
    node.stop();
    let (_, page, lines) = for_node(&["recover", "--yes"], node);
    assert!(page.contains("with the same --extend"), "{page}{lines}");
    assert_eq!(for_node(&["config", "check"], node).0, Some(0));

    let advice = "remove `extend` from the settings";
    let (_, page, lines) = for_node(&["recover", "--yes", "--alone"], node);
    assert!(page.contains(advice) && !page.contains("the same --extend"), "{page}{lines}");
    let (code, _, lines) = for_node(&["config", "check"], node);
    assert!(code == Some(78) && lines.contains(advice), "{lines}");
    node.flags.retain(|flag| !flag.starts_with("--extend"));
    assert_eq!(for_node(&["config", "check"], node).0, Some(0));
    node.start();
    node.wait_until_ready();
}

#[test]
fn nodes_with_one_id_keep_their_own_backups_in_a_shared_directory() {
    let _shared = shared();
    let scratch = tempfile::tempdir().unwrap();
    let dir = format!("--backup-dir={}", scratch.path().display());
    let flags = ["--id=1", "--backup-every=1s", "--backup-keep=1", &dir, "--feature-level=7"];
    let first = Cluster::new(1, &flags);
    let mut groups = Groups { second: extension_of(&first, 1, &flags), first };
    groups.start_all();
    eventually("each group has a backup", SOON, || {
        let inspect =
            |file: fs::DirEntry| run(&format!("backup inspect {}", file.path().display()));
        let pages: String =
            fs::read_dir(&scratch).unwrap().flatten().map(|it| inspect(it).1).collect();
        let files = ["-1.backup: sound", "-1-group2.backup: sound", " 1 of 2\n", " 2 of 2\n"];
        files.iter().all(|text| pages.contains(text)).then_some(())
    });
    // An older member could not read the entry.
    assert_error(&ask(&mut groups.node(2).resp(), "SLOTS ACCEPT"), &["all nodes are upgraded"]);
}
