//! The password of clients, changed by commands and by edits of the settings.

use std::fs;

use super::peer_secret::give_secret;
use super::{await_sound, await_status, restart};
use crate::cluster::users::log_in;
use crate::common::client::Resp;
use crate::common::cluster::{Cluster, Node};
use crate::common::groups::Groups;
use crate::common::tool::run;
use crate::common::{SOON, eventually, shared};

/// The reply to AUTH, as soon as the node knows its users.
fn accepts(node: &Node, password: &str) -> bool {
    eventually("the node judges logins", SOON, || {
        let mut client = Resp::connect(node.port).ok()?;
        match client.call(&["AUTH", password]).ok()?.error() {
            Some(error) => error.starts_with("WRONGPASS").then_some(false),
            // Until then, the node's own password allows only questions about its health.
            None => client.call(&["DBSIZE"]).ok()?.error().is_none().then_some(true),
        }
    })
}

#[track_caller]
fn await_only(node: &Node, valid: &str, withdrawn: &[&str]) {
    eventually(&format!("{} accepts only {valid}", node.port), SOON, || {
        (accepts(node, valid) && !withdrawn.iter().any(|it| accepts(node, it))).then_some(())
    });
}

fn edit(node: &mut Node, password: &str) {
    node.password = Some(password.into());
    restart(node);
}

fn started(size: usize, password: &str) -> Cluster {
    let mut cluster = Cluster::new(size, &[]);
    for node in &mut cluster.nodes {
        node.password = Some(password.into());
        give_secret(node, "of-peers");
    }
    cluster.start_all();
    cluster.wait_until_ready();
    await_declared(&cluster.nodes);
    cluster
}

/// Waits until the log has the first password of each node. Only a later one is an edit.
fn await_declared<'a>(nodes: impl IntoIterator<Item = &'a Node>) {
    for node in nodes {
        eventually("the node has declared its password", SOON, || {
            let info = node.resp().call(&["INFO"]).ok()?.text();
            (info.contains("node_id") && !info.contains("settings_declared:no")).then_some(())
        });
    }
}

#[test]
fn the_remedy_after_a_change_by_commands_works_without_a_peer_secret_file() {
    let _shared = shared();
    let mut cluster = Cluster::new(3, &[]);
    cluster.nodes.iter_mut().for_each(|node| node.password = Some("old".into()));
    cluster.start_all();
    cluster.wait_until_ready();
    let mut admin = cluster.nodes[2].resp();
    for rule in [">new", ">spare", "<old"] {
        assert!(admin.call(&["ACL", "SETUSER", "default", rule]).unwrap().is_ok());
    }
    cluster.nodes[2].password = Some("new".into());
    await_status(&cluster.nodes[2], "the remedy is an edit", |page| {
        page.contains("; write the cluster's present password into the setting, and restart\n")
    });
    for node in &mut cluster.nodes {
        edit(node, "new");
        await_status(node, "all links work", |page| page.starts_with("healthy"));
    }
    await_sound(&cluster.nodes[0]);
    cluster.nodes.iter().for_each(|node| await_only(node, "spare", &["old"]));
}

#[test]
fn an_edit_in_any_group_replaces_the_password_also_after_a_command() {
    let _shared = shared();
    let mut groups = Groups::new([1, 1], &[]);
    for node in groups.first.nodes.iter_mut().chain(&mut groups.second.nodes) {
        node.password = Some("first".into());
    }
    groups.start_all();
    groups.wait_until_ready();
    await_declared(groups.nodes());
    assert!(
        groups.node(1).resp().call(&["CONFIG", "SET", "requirepass", "typed"]).unwrap().is_ok()
    );
    restart(&mut groups.first.nodes[0]);
    groups.nodes().for_each(|node| await_only(node, "typed", &["first"]));
    // The other group has its users from a copy in its log.
    restart(&mut groups.second.nodes[0]);
    assert!(!accepts(groups.node(2), "first"));
    edit(&mut groups.second.nodes[0], "edited");
    groups.nodes().for_each(|node| await_only(node, "edited", &["first", "typed"]));
}

#[test]
fn an_old_file_revives_no_password_at_a_restarted_or_emptied_member() {
    let _shared = shared();
    let mut cluster = started(3, "old");
    edit(&mut cluster.nodes[0], "new");
    assert!(accepts(&cluster.nodes[0], "new"), "the edit holds for the node's first client");
    cluster.nodes.iter().for_each(|node| await_only(node, "new", &["old"]));
    restart(&mut cluster.nodes[1]);
    assert!(!accepts(&cluster.nodes[1], "old"));
    await_only(&cluster.nodes[1], "new", &["old"]);

    cluster.nodes[1].stop();
    fs::remove_dir_all(&cluster.nodes[1].dir).unwrap();
    cluster.nodes[1].start();
    log_in(&cluster.nodes[1], "default", "new");
    cluster.nodes[1].password = Some("new".into());
    await_declared(&cluster.nodes[1..2]);
    cluster.nodes.iter().for_each(|node| await_only(node, "new", &["old"]));
}

#[test]
fn an_edit_that_the_cluster_has_overtaken_changes_nothing_and_says_so() {
    let _shared = shared();
    let mut cluster = started(3, "first");
    for (password, withdrawn) in [("second", "first"), ("first", "second")] {
        edit(&mut cluster.nodes[0], password);
        cluster.nodes.iter().for_each(|node| await_only(node, password, &[withdrawn]));
    }
    let advice = "restart with one that the cluster has never had";
    assert!(!cluster.nodes[0].log().contains(advice));
    let late = &mut cluster.nodes[1];
    edit(late, "second");
    eventually("the node warns", SOON, || late.log().find(advice));
    await_only(late, "first", &["second"]);
    edit(late, "third");
    cluster.nodes.iter().for_each(|node| await_only(node, "third", &["first", "second"]));
}

#[test]
fn a_restore_takes_a_newer_password_from_the_files_but_no_older_one() {
    let _shared = shared();
    let mut cluster = started(1, "oldest");
    let backup = cluster.scratch.path().join("backup").display().to_string();
    let node = &mut cluster.nodes[0];
    edit(node, "saved");
    await_only(node, "saved", &["oldest"]);
    let (code, _, said) = run(&format!("backup --node {} --requirepass saved {backup}", node.port));
    assert_eq!(code, Some(0), "{said}");
    for (given, valid, withdrawn) in [("oldest", "saved", "oldest"), ("newer", "newer", "saved")] {
        node.stop();
        fs::remove_dir_all(&node.dir).unwrap();
        let (code, _, said) =
            run(&format!("restore {backup} {} --dir {}", node.port, node.dir.display()));
        assert_eq!(code, Some(0), "{said}");
        node.password = Some(given.into());
        node.start();
        assert!(!accepts(node, withdrawn), "with {given} in the file");
        node.password = Some(valid.into());
        await_declared([&*node]);
        await_only(node, valid, &[withdrawn]);
    }
}

#[test]
fn an_edited_password_ends_when_all_files_lack_it() {
    let _shared = shared();
    let mut cluster = started(1, "old");
    let node = &mut cluster.nodes[0];
    edit(node, "new");
    await_only(node, "new", &["old"]);
    node.password = None;
    restart(node);
    eventually("the node serves everybody", SOON, || {
        Resp::connect(node.port).ok()?.call(&["SET", "k", "v"]).ok()?.is_ok().then_some(())
    });
    eventually("the node warns", SOON, || node.log().find(OPEN_WARNING));
}

const OPEN_WARNING: &str = "serves all clients without a password";

#[test]
fn a_node_that_has_lost_its_password_says_so_and_the_tools_name_it() {
    let _shared = shared();
    let mut cluster = started(3, "secret");
    let [open, closed] = [0, 1].map(|at| cluster.nodes[at].port);
    cluster.nodes[0].password = None;
    restart(&mut cluster.nodes[0]);
    eventually("the node warns", SOON, || cluster.nodes[0].log().find(OPEN_WARNING));
    let cause = format!("{open} serves clients without a password, while other nodes demand one");
    await_status(&cluster.nodes[0], "the node itself reports it", |page| page.contains(&cause));
    let doctor = format!("doctor --dir {}", cluster.scratch.path().display());
    for (tool, port) in [("status", open), ("status", closed), (&doctor, closed)] {
        eventually(tool, SOON, || {
            let (code, page, _) = run(&format!("{tool} --node {port} --requirepass secret"));
            assert!(!page.contains("omit --requirepass-file"), "{page}");
            (code == Some(3) && page.contains(&cause)).then_some(())
        });
    }

    // A member that has never had the password learns of it from the others.
    let node = &mut cluster.nodes[0];
    node.stop();
    fs::remove_dir_all(&node.dir).unwrap();
    node.start();
    eventually("the new node warns", SOON, || node.log().find("although other members have one"));
}

#[test]
fn a_whole_cluster_without_its_password_warns_unless_it_was_opened_on_purpose() {
    let _shared = shared();
    let mut cluster = started(1, "secret");
    let node = &mut cluster.nodes[0];
    node.password = None;
    restart(node);
    eventually("the node warns", SOON, || node.log().find(OPEN_WARNING));
    node.wait_until_ready();
    assert!(node.resp().call(&["ACL", "SETUSER", "default", "nopass"]).unwrap().is_ok());
    let logged = node.log().len();
    restart(node);
    node.wait_until_ready();
    await_sound(node);
    assert!(!node.log()[logged..].contains(OPEN_WARNING), "{}", node.log());
}
