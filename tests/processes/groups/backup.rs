//! One backup of all groups, and clusters that come back at other addresses.

use std::fs;
use std::io::Read;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;

use rustix::process::Signal;
use serde_json::Value;

use super::{ask, assert_filled, expect, fill};
use crate::backups::backup::for_node;
use crate::common::client::{Reply, Resp};
use crate::common::cluster::{Cluster, Node};
use crate::common::groups::{Groups, LOWER, UPPER, extension_of, key_in, rows};
use crate::common::tool::{command, run, wait};
use crate::common::{SOON, busy, eventually, shared};

const LIBRARY: &str = "#!lua name=lib\nredis.register_function('one', function() return 1 end)";

#[track_caller]
fn back_up(node: &Node, file: &str) -> String {
    let (code, _, lines) = run(&format!("backup --node {} {file}", node.port));
    assert_eq!(code, Some(0), "{lines}");
    lines
}

#[track_caller]
fn restore(file: &str, flags: &str, node: &Node) -> String {
    let words: Vec<&str> = ["restore", file].into_iter().chain(flags.split_whitespace()).collect();
    let (code, page, lines) = for_node(&words, node);
    assert_eq!(code, Some(0), "{page}{lines}");
    page
}

/// Waits until a node hears this many groups, and all of them serve.
#[track_caller]
fn wait_for_groups(node: &Node, count: usize) {
    eventually(&format!("{} hears {count} groups", node.port), SOON, || {
        let client = &mut Resp::connect(node.port).ok()?;
        let serving = rows(client).into_iter().filter(|row| row.state == "serving").count();
        (serving == count && ask(client, "DBSIZE").number().is_some()).then_some(())
    });
}

/// Restores and starts a cluster whose groups have one node each.
fn restore_cluster(file: &str, count: usize) -> Vec<Cluster> {
    let mut groups = vec![Cluster::new(1, &[])];
    (1..count).for_each(|_| groups.push(extension_of(&groups[0], 1, &[])));
    for (number, group) in (1..).zip(&mut groups) {
        restore(file, &format!("--groups {count} --group {number}"), &group.nodes[0]);
        group.start_all();
    }
    groups.iter().for_each(|group| wait_for_groups(&group.nodes[0], count));
    groups
}

#[test]
fn a_backup_of_all_groups_is_restored_elsewhere_to_any_number_of_groups() {
    let _shared = shared();
    let mut groups = Groups::halved([1, 1], &[]);
    groups.move_slots(100..=199, 2);
    let client = &mut groups.node(1).resp();
    let keys = fill(client, 200);
    assert_eq!(client.call(&["FUNCTION", "LOAD", LIBRARY]).unwrap(), *"lib");
    expect(client, "ACL SETUSER reader on", "+OK");
    // Several pieces, in a database that only the second group uses.
    let (far, long) = (key_in(UPPER, "far"), "x".repeat(700_000));
    expect(client, "SELECT 3", "+OK");
    client.set(&far, &long);
    expect(client, &format!("EXPIRE {far} 100000"), ":1");
    let file = &groups.first.scratch.path().join("backup").display().to_string();
    let said = back_up(groups.node(1), file);
    assert!(said.contains("201 keys") && said.contains("of 2 groups at one instant"), "{said}");
    for tool in ["backup inspect", "check"] {
        let (code, page, _) = run(&format!("{tool} {file}"));
        assert!(code == Some(0) && page.contains("slots: 100-199,8192-16383\n"), "{page}");
    }

    for source in [format!("--backup {file}"), format!("--node {}", groups.node(2).port)] {
        let (code, _, lines) = run(&format!("export --form rdb {source} {file}.rdb"));
        assert!(code == Some(0) && lines.starts_with("exported 201 keys\nexported 1 "), "{lines}");
    }

    for count in 1..=3 {
        let restored = restore_cluster(file, count);
        let client = &mut restored[count - 1].nodes[0].resp();
        assert_filled(client, &keys);
        expect(client, "DBSIZE", ":200");
        expect(client, "FCALL one 0", ":1");
        expect(client, "ACL USERS", r#"["default", "reader"]"#);
        expect(client, "SELECT 3", "+OK");
        assert!(client.get(&far) == Some(long.clone()));
        assert!(ask(client, &format!("TTL {far}")).number() > Some(90_000));
        // The original still runs, and hears nothing of this.
        expect(client, "FLUSHALL", "+OK");
        assert!(count != 2 || rows(client)[1].owns(&(100..=199)), "the slots stay as they were");
    }
    assert_filled(&mut groups.node(1).resp(), &keys);
    assert_doubtful_restores_are_refused(file);

    // The same file replaces one lost group.
    let near = key_in(200..=8_191, "near");
    groups.node(1).resp().set(&near, "after the backup");
    groups.second = Cluster::new(1, &[]);
    assert!(restore(file, "--single-group 2", groups.node(2)).contains("the place of group 2"));
    groups.start_all();
    groups.wait_until_ready();
    assert_filled(&mut groups.node(1).resp(), &keys);
    assert_eq!(groups.node(2).resp().get(&near).as_deref(), Some("after the backup"));
}

#[test]
fn a_plain_restore_replaces_the_group_that_was_asked_for_the_backup() {
    let _shared = shared();
    let mut groups = Groups::halved([1, 1], &[]);
    let [near, far] = [LOWER, UPPER].map(|slots| key_in(slots, "key"));
    let both = format!("MGET {near} {far}");
    expect(&mut groups.node(1).resp(), &format!("MSET {near} old {far} old"), "+OK");
    let [first, second] = [1, 2].map(|group| {
        let file = format!("{}/{group}.backup", groups.first.scratch.path().display());
        back_up(groups.node(group), &file);
        let page = run(&format!("backup inspect {file}")).1;
        assert!(page.contains(&format!("\nmade at     group {group},")), "{page}");
        file
    });
    for (group, file, wrong_file, values) in
        [(2, &second, &first, r#"["new", "old"]"#), (1, &first, &second, r#"["old", "new"]"#)]
    {
        expect(&mut groups.node(1).resp(), &format!("MSET {near} new {far} new"), "+OK");
        // The read waits until both groups have finished that transaction.
        expect(&mut groups.node(1).resp(), &both, r#"["new", "new"]"#);
        let lost = if group == 1 { &mut groups.first } else { &mut groups.second };
        let node = &mut lost.nodes[0];
        node.kill();
        fs::remove_dir_all(&node.dir).unwrap();
        let (code, _, lines) = for_node(&["restore", wrong_file], node);
        assert!(code == Some(2) && lines.contains(&format!("belong to group {group}")), "{lines}");
        let page = restore(file, "", node);
        assert!(page.contains(&format!("takes the place of group {group}")), "{page}");
        assert!(page.contains(&format!("now founds group {group},")), "{page}");
        groups.start_all();
        groups.wait_until_ready();
        groups.nodes().for_each(|node| expect(&mut node.resp(), &both, values));
    }
    let page = restore(&second, "--alone", &Cluster::new(1, &[]).nodes[0]);
    assert!(page.starts_with("Restored 1 key ") && page.contains("owns all slots"), "{page}");
}

#[test]
fn a_backup_names_no_group_while_one_may_go_back_to_an_older_program() {
    let _shared = shared();
    let mut groups = Groups::new([1, 1], &[]);
    groups.first.nodes[0].flags.push("--feature-level=8".into());
    groups.start_all();
    groups.wait_until_ready();
    let file = &groups.first.scratch.path().join("backup").display().to_string();
    for node in groups.nodes() {
        back_up(node, file);
        let (code, _, lines) = for_node(&["restore", file], &Cluster::new(1, &[]).nodes[0]);
        assert!(code == Some(2) && lines.contains("holds 2 groups. For a new"), "{lines}");
    }
}

fn assert_doubtful_restores_are_refused(file: &str) {
    let (cluster, damaged) = (Cluster::new(1, &[]), &format!("{file}.damaged"));
    let assert_refused = |words: &[&str], code, text: &str| {
        let (found, _, lines) = for_node(&[&["restore"], words].concat(), &cluster.nodes[0]);
        assert!(found == Some(code) && lines.contains(text), "{words:?}: {found:?} {lines}");
        assert!(!cluster.nodes[0].dir.exists());
    };
    assert_refused(&[file, "--groups=2"], 2, "needs --group, from 1 to 2");
    assert_refused(&[file, "--groups=2", "--group=3"], 2, "needs --group, from 1 to 2");
    assert_refused(&[file, "--single-group=3"], 2, "lacks that group");
    let bytes = fs::read(file).unwrap();
    let flipped = |at: usize| [&bytes[..at], &[!bytes[at]], &bytes[at + 1..]].concat();
    let (cut, longer) = (bytes[..bytes.len() - 1].to_vec(), [&bytes[..], b"x"].concat());
    for bytes in [flipped(30), flipped(bytes.len() / 2), cut, longer] {
        fs::write(damaged, bytes).unwrap();
        assert_refused(&[damaged, "--groups=1"], 65, "damaged");
        assert_eq!(run(&format!("check {damaged}")).0, Some(65));
    }
}

/// Moves money between the accounts until `stop`, and counts the transfers that are done.
fn transfer(port: u16, accounts: &[String], done: &AtomicU64, stop: &AtomicBool) {
    let client = &mut Resp::connect(port).unwrap();
    for (from, to) in accounts.iter().zip(&accounts[1..]).cycle() {
        if stop.load(Ordering::Relaxed) {
            return;
        }
        let multi = [vec!["MULTI"], vec!["DECR", from], vec!["INCR", to], vec!["EXEC"]];
        let replies = client.pipeline(&multi).unwrap();
        done.fetch_add(u64::from(matches!(replies[3], Reply::Array(_))), Ordering::Relaxed);
    }
}

#[track_caller]
fn wait_for_transfer(done: &AtomicU64) {
    let before = done.load(Ordering::Relaxed);
    eventually("money moves", SOON, || (done.load(Ordering::Relaxed) > before).then_some(()));
}

/// The balances in an export.
#[track_caller]
fn balances(source: &str) -> Vec<i64> {
    let (code, export, lines) = run(&format!("export {source} -"));
    assert_eq!(code, Some(0), "{lines}");
    let lines = export.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let accounts =
        lines.filter(|it| it["key"].as_str().is_some_and(|it| it.starts_with("account")));
    accounts.map(|it| it["value"].as_str().unwrap().parse().unwrap()).collect()
}

/// Sets a flag when it is dropped, so that a failed test does not wait for its clients for ever.
struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
fn the_sum_is_constant_in_every_backup_while_slots_move_and_a_leader_is_killed() {
    let _busy = busy();
    let mut groups = Groups::halved([1, 3], &[]);
    let account = |nth: usize| key_in([LOWER, UPPER][nth % 2].clone(), &format!("account{nth}"));
    let accounts: Vec<String> = (0..8).map(account).collect();
    accounts.iter().for_each(|key| groups.node(1).resp().set(key, "100"));
    let file = groups.first.scratch.path().join("backup").display().to_string();
    let (done, stop) = (&AtomicU64::new(0), &AtomicBool::new(false));
    thread::scope(|scope| {
        let _stop = SetOnDrop(stop);
        for (group, accounts) in [(1, &accounts[..5]), (2, &accounts[3..]), (2, &accounts[..])] {
            let port = groups.node(group).port;
            scope.spawn(move || transfer(port, accounts, done, stop));
        }
        groups.order(4_096..=8_191, 2, &[]);
        for round in 0..8 {
            wait_for_transfer(done);
            let node = groups.node(1 + round % 2).port;
            let mut backup = command(&format!("backup --node {node} {file}")).spawn().unwrap();
            if round == 4 {
                groups.second.nodes[2].kill();
            }
            // Only a member that dies while it sends its snapshot fails a backup.
            if wait(&mut backup).success() {
                let found = balances(&format!("--backup {file}"));
                assert_eq!((found.len(), found.iter().sum()), (8, 800), "{found:?}");
                fs::remove_file(&file).unwrap();
            } else {
                assert!(round == 4 && !Path::new(&file).exists(), "round {round}");
            }
            let found = balances(&format!("--node {node}"));
            assert_eq!((found.len(), found.iter().sum()), (8, 800), "{found:?}");
        }
    });
}

#[test]
fn the_backup_of_a_single_group_names_transactions_in_doubt_and_alone_aborts_them() {
    let _busy = busy();
    let groups = Groups::halved([1, 1], &[]);
    let pair = |nth| [LOWER, UPPER].map(|slots| key_in(slots, &format!("account{nth}")));
    let pairs: Vec<[String; 2]> = (0..4).map(pair).collect();
    let file = &groups.first.scratch.path().join("backup").display().to_string();
    let (done, stop, mut group) = (&AtomicU64::new(0), &AtomicBool::new(false), 1);
    thread::scope(|scope| {
        let _stop = SetOnDrop(stop);
        for (accounts, node) in pairs.iter().zip([1, 2, 1, 2]) {
            let port = groups.node(node).port;
            scope.spawn(move || transfer(port, accounts, done, stop));
        }
        eventually("a backup has a transaction whose decider is stopped", 4 * SOON, || {
            wait_for_transfer(done);
            let other = groups.node(group);
            group = 3 - group;
            other.signal(Signal::STOP);
            let node = groups.node(group).port;
            let (_, _, lines) = run(&format!("backup --single-group --node {node} {file}"));
            other.signal(Signal::CONT);
            lines.contains(" in doubt.").then_some(())
        });
    });
    assert!(run(&format!("backup inspect {file}")).1.contains("\nin doubt "));
    let mut alone = Cluster::new(1, &[]);
    assert!(restore(file, "--alone", &alone.nodes[0]).contains("\nIt aborts "));
    alone.start_all();
    alone.wait_until_ready();
    // No key is locked.
    let client = &mut alone.nodes[0].resp();
    pairs.iter().flatten().for_each(|key| client.set(key, "0"));
}

#[test]
fn a_backup_fails_if_a_group_dies_before_it_has_sent_all() {
    let _shared = shared();
    let mut groups = Groups::halved([1, 1], &[]);
    // More than the pipe, the sockets and the node's queue hold together.
    let (client, long) = (&mut groups.node(2).resp(), "x".repeat(1 << 20));
    (0..24).for_each(|nth| client.set(&key_in(UPPER, &format!("long{nth}")), &long));
    let mut backup = command(&format!("backup --node {} -", groups.node(1).port)).spawn().unwrap();
    let (mut out, mut file) = (backup.stdout.take().unwrap(), vec![0]);
    out.read_exact(&mut file).unwrap();
    // No group is held while the file is sent.
    client.set(&key_in(UPPER, "later"), "value");
    groups.second.nodes[0].kill();
    out.read_to_end(&mut file).unwrap();
    assert_eq!(wait(&mut backup).code(), Some(74));
    groups.node(1).resp().set(&key_in(LOWER, "later"), "value");
}

#[test]
fn scheduled_backups_hold_all_groups() {
    let _shared = shared();
    let scratch = tempfile::tempdir().unwrap();
    let dir = format!("--backup-dir={}", scratch.path().display());
    let groups = Groups::halved([1, 1], &["--backup-every=1s", "--backup-keep=2", &dir]);
    fill(&mut groups.node(1).resp(), 50);
    for node in groups.nodes() {
        eventually("the node has written a backup of all keys", SOON, || {
            let mut files = fs::read_dir(&scratch).unwrap().flatten().map(|file| file.path());
            files.find(|file| {
                let page = || run(&format!("backup inspect {}", file.display())).1;
                file.to_string_lossy().ends_with(&format!("-{}.backup", node.port))
                    && ["groups      all 2", "keys        50\n"]
                        .iter()
                        .all(|it| page().contains(it))
            })
        });
    }
}

#[test]
fn groups_whose_nodes_all_have_new_addresses_find_each_other() {
    let _shared = shared();
    // Each start takes new ports. Only the second group is told one address of the first.
    let new_groups = || {
        let mut groups = Groups::new([2, 1], &[]);
        let ports = [1, 0].map(|other| groups.first.nodes[other].port);
        for (node, (id, peer)) in groups.first.nodes.iter_mut().zip([(1, 2), (2, 1)]) {
            node.forget_peers();
            node.flags.push(format!("--peers={peer}=127.0.0.1:{}", ports[id - 1]));
            node.flags.push(format!("--id={id}"));
        }
        groups.second.nodes[0].flags.push("--id=1".into());
        groups
    };
    let mut old = new_groups();
    old.start_all();
    old.nodes().for_each(|node| wait_for_groups(node, 2));
    old.move_slots(UPPER, 2);
    let keys = fill(&mut old.node(1).resp(), 50);
    let mut new = new_groups();
    let olds = old.first.nodes.iter_mut().chain(&mut old.second.nodes);
    for (old, new) in olds.zip(new.nodes()) {
        old.kill();
        fs::rename(&old.dir, &new.dir).unwrap();
    }
    let assert_served = |groups: &mut Groups| {
        groups.start_all();
        groups.nodes().for_each(|node| wait_for_groups(node, 2));
        groups.nodes().for_each(|node| assert_filled(&mut node.resp(), &keys));
    };
    assert_served(&mut new);

    // The logs have the new addresses now.
    super::wait_for_line(new.node(2), "Group 1 has moved");
    new.second.nodes[0].flags.retain(|flag| !flag.starts_with("--extend"));
    new.first.nodes.iter_mut().chain(&mut new.second.nodes).for_each(Node::kill);
    assert_served(&mut new);
}
