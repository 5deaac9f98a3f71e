//! `--aclfile`, `--acl-user`, ACL LOAD and ACL SAVE.

use std::fs;

use super::{allowed, denied};
use crate::cluster::users::log_in;
use crate::common::client::{Reply, Resp, ask};
use crate::common::cluster::{Cluster, Node, run_to_end};
use crate::common::groups::Groups;
use crate::common::{SOON, eventually, shared};
use crate::groups::{assert_error, expect};

/// Gives a node a file with `admin`, a disabled `default` and one more user, as Windows saves it.
fn declare(node: &mut Node, user: &str) {
    let text = format!(
        "\u{FEFF}# Users\r\nuser default off\r\n\r\nuser admin on >secret ~* &* +@all -psync\r\n\
         user {user} on >secret ~own:* +@all (%R~all:* +get)\r\n"
    );
    let path = node.dir.with_extension("acl");
    fs::write(&path, text).unwrap();
    node.env.push(("NODESYNC_ACLFILE", path.display().to_string()));
}

fn admin(node: &Node) -> Resp {
    log_in(node, "admin", "secret")
}

fn further_users(node: &Node) -> String {
    let names = ask(&mut admin(node), "ACL USERS");
    Vec::from_iter(names.items()[2..].iter().map(Reply::text)).join(" ")
}

fn wait_for_users(nodes: &[Node], names: &str) {
    for node in nodes {
        eventually(names, SOON, || (further_users(node) == names).then_some(()));
    }
}

/// Restarts a node with this user in its file. Returns the first users that it serves.
fn restart(node: &mut Node, user: &str) -> String {
    node.kill();
    declare(node, user);
    node.start();
    further_users(node)
}

#[test]
fn a_node_serves_nothing_before_its_file_holds() {
    let _shared = shared();
    let mut cluster = Cluster::new(2, &[]);
    declare(&mut cluster.nodes[0], "one");
    cluster.nodes[0].start();
    let mut early = eventually("it listens", SOON, || Resp::connect(cluster.nodes[0].port).ok());
    for line in ["PING", "INFO", "AUTH default any", "HELLO 2", "WITH eventual GET key"] {
        assert_error(&ask(&mut early, line), &["LOADING"]);
    }
    assert!(cluster.nodes[0].readiness().starts_with("HTTP/1.1 503 "));
    cluster.start_all();
    eventually("the file holds", SOON, || {
        let replies = early.pipeline(&vec![vec!["PING"]; 100]).unwrap();
        assert!(replies.iter().all(|reply| reply.error().is_some()), "{replies:?}");
        replies[0].error()?.starts_with("NOAUTH").then_some(())
    });
    let mut one = log_in(&cluster.nodes[1], "one", "secret");
    allowed(&mut one, "SET own:1 v; GET all:1");
    denied(&mut one, "SET all:1 v; GET other");
}

#[test]
fn a_restart_loads_an_edited_file_and_no_other() {
    let _shared = shared();
    let mut cluster = Cluster::new(3, &[]);
    cluster.nodes.iter_mut().for_each(|node| declare(node, "one"));
    cluster.start_all();
    let nodes = &mut cluster.nodes;
    wait_for_users(nodes, "one");
    nodes.iter().for_each(Node::wait_until_ready);
    allowed(&mut admin(&nodes[0]), "ACL SETUSER typed; BGREWRITEAOF");
    assert_eq!(restart(&mut nodes[0], "one"), "one typed");
    eventually("it warns", SOON, || nodes[0].log().contains("stay as they are").then_some(()));

    assert_eq!(restart(&mut nodes[0], "two"), "two");
    wait_for_users(nodes, "two");
    assert_eq!(restart(&mut nodes[1], "one"), "two", "a stale file");
    allowed(&mut admin(&nodes[1]), "ACL SETUSER typed");
    assert_eq!(restart(&mut nodes[1], "two"), "two typed", "the rest of a rolling restart");
    assert_eq!(restart(&mut nodes[1], "one"), "one", "a rollback");
}

#[test]
fn load_and_save_work_through_another_group() {
    let _shared = shared();
    let mut groups = Groups::new([1, 1], &[]);
    declare(&mut groups.first.nodes[0], "one");
    declare(&mut groups.second.nodes[0], "one");
    groups.start_all();
    let node = &mut groups.second.nodes[0];
    let (mut client, mut one) = (admin(node), log_in(node, "one", "secret"));
    let path = node.dir.with_extension("acl");
    fs::write(&path, "user good on\nuser bad on hunter2\n").unwrap();
    assert_error(&ask(&mut client, "ACL LOAD"), &["line 2: rule 2: Syntax error"]);
    assert_eq!(further_users(node), "one");

    declare(node, "two");
    expect(&mut client, "ACL LOAD", "+OK");
    assert_eq!(further_users(&groups.first.nodes[0]), "two");
    eventually("the deleted user is cut off", SOON, || one.call(&["PING"]).err());

    allowed(&mut client, "ACL SETUSER saved on >hunter2; ACL SAVE; ACL SETUSER typed");
    let text = fs::read_to_string(&path).unwrap();
    assert!(text.contains("user saved on #") && !text.contains("hunter2"), "{text}");
    node.kill();
    node.start();
    wait_for_users(&groups.second.nodes, "saved two typed");
    expect(&mut admin(groups.node(2)), "ACL LOAD", "+OK");
    wait_for_users(&groups.second.nodes, "saved two");
}

#[test]
fn users_in_flags_leave_the_password_of_default_alone() {
    let _shared = shared();
    let flags = ["--acl-user=app on >own +ping", "--acl-user=idle", "--requirepass=secret"];
    let mut cluster = Cluster::new(1, &flags);
    cluster.start_all();
    let mut client = log_in(&cluster.nodes[0], "app", "own");
    denied(&mut client, "GET key");
    assert_error(&ask(&mut client, "AUTH wrong"), &["WRONGPASS"]);
    allowed(&mut client, "AUTH secret; GET key");
    assert_error(&ask(&mut client, "ACL LOAD"), &["no ACL file"]);
}

#[test]
fn a_wrong_file_stops_the_start_with_all_its_mistakes_and_no_secret() {
    let _shared = shared();
    let mut cluster = Cluster::new(1, &[]);
    let node = &mut cluster.nodes[0];
    declare(node, "one");
    node.password = Some("hunter2".into());
    let wrong = "hunter2\nuser a on\nuser a off\nuser b -flushal\nuser c (>hunter2\n";
    for (text, parts) in [
        (wrong.to_owned(), &["line 1:", "line 3:", "line 4: rule 1: Unknown", "line 5:"][..]),
        (format!("\u{FEFF}{}", "\n".repeat(5 << 20)), &["more than 4 MB"]),
        ("user default on nopass ~* &* +@all".to_owned(), &["`nopass`", "--requirepass"]),
    ] {
        fs::write(node.dir.with_extension("acl"), text).unwrap();
        let (code, errors) = run_to_end(node.command(), SOON);
        assert!(code == Some(78) && parts.iter().all(|it| errors.contains(it)), "{errors}");
        assert!(!errors.contains("hunter2") && !node.dir.exists(), "{errors}");
    }
}

#[test]
fn the_empty_input_of_a_daemon_does_not_pass_for_a_file_without_users() {
    let _shared = shared();
    let cluster = Cluster::new(1, &["--aclfile", "/dev/stdin"]);
    let (code, errors) = run_to_end(cluster.nodes[0].command(), SOON);
    assert!(code == Some(78) && errors.contains("/dev/stdin is not a regular file"), "{errors}");
}

#[test]
fn a_failed_save_brings_no_deleted_user_back() {
    let _shared = shared();
    let mut cluster = Cluster::new(3, &[]);
    cluster.nodes.iter_mut().for_each(|node| declare(node, "one"));
    cluster.start_all();
    let nodes = &mut cluster.nodes;
    wait_for_users(nodes, "one");
    nodes.iter().for_each(Node::wait_until_ready);
    let mut client = admin(&nodes[0]);
    allowed(&mut client, "ACL SETUSER saved; MULTI; ACL SAVE");
    assert!(ask(&mut client, "EXEC").items()[0].is_ok());
    allowed(&mut client, "ACL SETUSER typed");
    wait_for_users(nodes, "one saved typed");
    nodes[1..].iter_mut().for_each(Node::kill);
    assert!(ask(&mut client, "ACL SAVE").error().is_some());
    nodes[0].kill();

    nodes[1..].iter_mut().for_each(Node::start);
    let mut client = admin(&nodes[2]);
    eventually("the others delete the users", SOON, || {
        ask(&mut client, "ACL DELUSER saved typed").error().is_none().then_some(())
    });
    nodes[0].start();
    wait_for_users(nodes, "one");
}
