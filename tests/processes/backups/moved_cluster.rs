//! The archive and the scheduled backups of a cluster at other addresses: moved, or copied.

#![expect(deprecated, reason = "X25519 keys are the default of `age-keygen`")]

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use age::secrecy::ExposeSecret;
use age::x25519::Identity;
use tempfile::TempDir;

use crate::backups::scheduled_backups::names;
use crate::backups::undo::{assert_fails, exported, wait_until_archived};
use crate::common::cluster::{Cluster, Node, contents};
use crate::common::groups::{Groups, extension_of};
use crate::common::tool::run;
use crate::common::{SOON, eventually, shared};

/// The places of a cluster's archive and backups.
struct Stores {
    archive: PathBuf,
    backups: PathBuf,
    flags: Vec<String>,
    scratch: TempDir,
}

impl Stores {
    fn new() -> Stores {
        let scratch = tempfile::tempdir().unwrap();
        let [archive, backups] = ["archive", "backups"].map(|name| scratch.path().join(name));
        [&archive, &backups].into_iter().for_each(|dir| fs::create_dir(dir).unwrap());
        let flags = vec![
            format!("--archive={}", archive.display()),
            format!("--backup-dir={}", backups.display()),
            "--backup-every=1s".into(),
            "--backup-keep=2".into(),
        ];
        Stores { archive, backups, flags, scratch }
    }

    fn flags(&self) -> Vec<&str> {
        self.flags.iter().map(String::as_str).collect()
    }

    /// Waits until the node has written this many further backups.
    fn await_backups(&self, node: &Node, count: usize) {
        let written = || node.log().matches("Backup written").count();
        let wanted = written() + count;
        eventually("further backups", 2 * SOON, || (written() >= wanted).then_some(()));
    }

    #[track_caller]
    fn assert_kept(&self, earlier: &[String]) {
        let present = names(&self.backups);
        assert!(earlier.iter().all(|name| present.contains(name)), "{earlier:?}: {present:?}");
    }

    /// Waits until none of the `earlier` backups is left, and only those of this many nodes.
    #[track_caller]
    fn await_expiry(&self, earlier: &[String], nodes: usize) {
        eventually("the earlier backups expire", 2 * SOON, || {
            let present = names(&self.backups);
            let is_new = present.iter().all(|name| !earlier.contains(name));
            (is_new && present.len() == 2 * nodes).then_some(())
        });
    }
}

fn copy(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
}

/// Gives the nodes of `new` the ids of the stopped nodes of `old`, and copies of their directories.
pub fn take_over(new: &mut Cluster, old: &Cluster) {
    let peers: Vec<_> =
        old.nodes.iter().zip(new.addresses()).map(|(it, at)| (it.port, at)).collect();
    for (node, former) in new.nodes.iter_mut().zip(&old.nodes) {
        copy(&former.dir, &node.dir);
        node.forget_peers();
        let others = peers.iter().filter(|(id, _)| *id != former.port);
        node.flags.extend(others.map(|(id, address)| format!("{id}={address}")));
        node.flags.push(format!("--id={}", former.port));
    }
}

/// Waits until `status` has this text, and returns its page on one line.
#[track_caller]
fn await_status(node: &Node, text: &str) -> String {
    eventually(text, 2 * SOON, || {
        let page = run(&format!("status --node {}", node.port)).1;
        let page = page.split_whitespace().collect::<Vec<_>>().join(" ");
        page.contains(text).then_some(page)
    })
}

#[track_caller]
fn await_health(node: &Node) {
    eventually("the archive and the backups have no condition", SOON, || {
        let (code, page, _) = run(&format!("status --node {} -o json", node.port));
        let kinds = ["archive_", "backup_", "move_unconfirmed"];
        (code == Some(0) && !kinds.iter().any(|kind| page.contains(kind))).then_some(())
    });
}

/// Runs the command that `status` names.
#[track_caller]
fn follow_remedy(node: &Node) {
    let page = await_status(node, "if the cluster has moved, run `nodesync ");
    let (command, _) = page.split_once("moved, run `nodesync ").unwrap().1.split_once('`').unwrap();
    let (code, said, errors) = run(&command.replace("NODE", &node.port.to_string()));
    assert!(code == Some(0) && said.contains("continues"), "{said}{errors}");
    await_health(node);
}

#[test]
fn moved_groups_keep_an_encrypted_archive_and_their_backups_after_one_step() {
    let (_shared, mut stores) = (shared(), Stores::new());
    let identity = Identity::generate();
    stores.flags.push(format!("--encrypt-to={}", identity.to_public()));
    // Members that have joined stand in the log with their addresses.
    let first = Cluster::growing(3, &stores.flags());
    let mut old = Groups { second: extension_of(&first, 1, &stores.flags()), first };
    old.start_all();
    old.wait_until_ready();
    old.node(1).resp().set("before", "move");
    await_health(old.node(1));
    old.nodes().for_each(|node| stores.await_backups(node, 1));
    old.nodes().for_each(wait_until_archived);
    old.first.nodes.iter_mut().chain(&mut old.second.nodes).for_each(Node::kill);
    let (archived, earlier) = (contents(&stores.archive), names(&stores.backups));

    let mut new = Groups::new([3, 1], &stores.flags());
    take_over(&mut new.first, &old.first);
    take_over(&mut new.second, &old.second);
    new.start_all();
    new.nodes().for_each(Node::wait_until_ready);
    new.nodes().for_each(|node| stores.await_backups(node, 2));
    new.node(1).resp().set("after", "move");
    stores.assert_kept(&earlier);
    assert!(contents(&stores.archive) == archived, "a possible copy has written to the archive");

    follow_remedy(new.node(2));
    new.nodes().for_each(wait_until_archived);
    stores.await_expiry(&earlier, 4);
    let key = stores.scratch.path().join("key");
    fs::write(&key, identity.to_string().expose_secret()).unwrap();
    let source = format!("{} --decrypt-with {}", stores.archive.display(), key.display());
    let lines = exported(&format!("--archive {source}"));
    assert_eq!(lines.iter().filter(|line| line.contains("move")).count(), 2, "{lines:?}");
    let (code, said, errors) = run(&format!("archive verify {source}"));
    assert!(code == Some(0) && said.matches("index 0 to").count() == 2, "{said}{errors}");
}

#[test]
fn a_move_stays_confirmed_and_the_old_directory_harms_nothing() {
    let (_shared, stores) = (shared(), Stores::new());
    let mut old = Cluster::start(1, &stores.flags());
    stores.await_backups(&old.nodes[0], 1);
    old.nodes[0].stop();
    let from_old_address = names(&stores.backups);
    let mut new = Cluster::new(1, &stores.flags());
    take_over(&mut new, &old);
    let (old, new) = (&mut old.nodes[0], &mut new.nodes[0]);
    new.start();
    follow_remedy(new);
    new.stop();
    new.start();
    new.wait_until_ready();
    new.resp().set("owner", "new");
    wait_until_archived(new);
    stores.await_backups(new, 1);
    await_health(new);
    new.stop();
    let (archived, mut earlier) = (contents(&stores.archive), names(&stores.backups));
    earlier.retain(|name| !from_old_address.contains(name));
    assert!(!earlier.is_empty());

    old.start();
    await_status(old, "stop this copy");
    assert_fails(&format!("member confirm-move --node {}", old.port), 1, "never committed");
    stores.await_backups(old, 5);
    stores.assert_kept(&earlier);
    assert!(contents(&stores.archive) == archived, "the old directory has written to the archive");
}

#[test]
fn without_an_archive_the_same_step_continues_the_backups() {
    let (_shared, stores) = (shared(), Stores::new());
    let mut old = Cluster::start(1, &stores.flags()[1..]);
    stores.await_backups(&old.nodes[0], 1);
    old.nodes[0].stop();
    let earlier = names(&stores.backups);
    let mut new = Cluster::new(1, &stores.flags()[1..]);
    take_over(&mut new, &old);
    new.start_all();
    stores.await_backups(&new.nodes[0], 4);
    // A restart is no confirmation.
    new.nodes[0].stop();
    new.start_all();
    stores.await_backups(&new.nodes[0], 1);
    stores.assert_kept(&earlier);
    follow_remedy(&new.nodes[0]);
    stores.await_expiry(&earlier, 1);
}

#[test]
fn members_that_are_replaced_one_at_a_time_need_no_step() {
    let (_shared, stores) = (shared(), Stores::new());
    let mut cluster = Cluster::new(3, &stores.flags());
    // The third node takes the id of the first, as after `member replace`.
    let ids = [0, 1].map(|at| cluster.nodes[at].port);
    cluster.nodes[0].forget_peers();
    cluster.nodes[1].join(ids[0]);
    cluster.nodes[2].join(ids[1]);
    cluster.nodes[2].flags.push(format!("--id={}", ids[0]));
    cluster.nodes[0].start();
    for (next, former_id) in [1, 2].into_iter().zip(ids) {
        stores.await_backups(&cluster.nodes[next - 1], 1);
        let node = &mut cluster.nodes[next];
        node.start();
        node.wait_until_ready();
        for change in [format!("promote {}", ids[next % 2]), format!("remove {former_id}")] {
            let (code, _, errors) = run(&format!("member {change} --node {}", node.port));
            assert_eq!(code, Some(0), "{errors}");
        }
        node.resp().set("owner", &format!("node {next}"));
        wait_until_archived(node);
        cluster.nodes[next - 1].wait(SOON);
        let (earlier, node) = (names(&stores.backups), &mut cluster.nodes[next]);
        node.stop();
        node.start();
        stores.await_expiry(&earlier, 1);
        await_health(node);
    }
    let lines = exported(&stores.flags[0]);
    assert!(lines.iter().any(|line| line.contains("node 2")), "{lines:?}");
}

#[test]
fn a_new_member_of_a_copy_leaves_the_archive_and_the_backups_of_the_original() {
    let (_shared, stores) = (shared(), Stores::new());
    let mut original = Cluster::start(1, &stores.flags());
    wait_until_archived(&original.nodes[0]);
    stores.await_backups(&original.nodes[0], 1);
    original.nodes[0].stop();
    let mut staging = Cluster::new(1, &stores.flags());
    take_over(&mut staging, &original);
    let (archived, earlier) = (contents(&stores.archive), names(&stores.backups));
    staging.start_all();
    let mut joined = Cluster::new(1, &stores.flags());
    let node = &mut joined.nodes[0];
    node.join(staging.nodes[0].port);
    node.start();
    node.wait_until_ready();
    // The original's node is a former member from now on.
    for change in [format!("promote {}", node.port), format!("remove {}", original.nodes[0].port)] {
        let (code, _, errors) = run(&format!("member {change} --node {}", node.port));
        assert_eq!(code, Some(0), "{errors}");
    }
    node.resp().set("owner", "staging");
    eventually("it refuses the archive", 2 * SOON, || {
        assert!(contents(&stores.archive) == archived, "the copy has written to the archive");
        node.resp().info("archive_error").find("copied directory")
    });
    stores.await_backups(node, 3);
    stores.assert_kept(&earlier);
}
